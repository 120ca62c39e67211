//! Replays a log onto the tree of a snapshot, also while a server writes to the log.
//!
//! **Invariants**: corruption is detected by recovery itself ([`recover_after`]), as at server startup. Data that the
//! server writes during the replay is never mistaken for corruption.

use corral_engine::txnlog::{LiveLogReader, recover_after};
use corral_engine::{StorageError, Tree};
use corral_proto::Zxid;
use std::io::{self, ErrorKind};
use std::path::Path;

/// The most attempts to open all segments while a server deletes old ones.
const ATTEMPTS_MAX: usize = 5;

/// Applies the log in `dir` to the tree: up to transaction `upto`, or all that was durable when the replay began.
/// Returns the last transaction that was read, or zero if the log is empty.
pub fn replay(tree: &mut Tree, dir: &Path, upto: Option<Zxid>) -> Result<Zxid, StorageError> {
    let mut attempts = 0;
    loop {
        attempts += 1;
        let recovered = recover_after(dir, tree.last_applied(), |record| {
            if upto.is_none_or(|upto| record.entry.header.zxid <= upto) {
                tree.apply(&record.entry, None);
            }
        });

        return match recovered {
            Err(StorageError::Io { source, .. }) if is_deleted(&source) && attempts < ATTEMPTS_MAX => continue,
            // A segment that is recycled during the replay looks corrupt, but the next attempt does not find it.
            Err(StorageError::Corrupt { file, .. }) if !file.exists() && attempts < ATTEMPTS_MAX => continue,
            // Recovery stopped here because the next batch was not written yet, and then found a later one.
            Err(StorageError::Corrupt { .. }) if continues_after(dir, tree.last_applied()) => Ok(tree.last_applied()),
            other => other.map(|recovered| recovered.log_last),
        };
    }
}

/// Returns true if a file is gone, or is being truncated on its way out.
fn is_deleted(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof)
}

/// Returns true if the log has a readable transaction after `last`.
fn continues_after(dir: &Path, last: Zxid) -> bool {
    // If the log cannot be read here either, it is corrupt.
    let Ok(mut log) = LiveLogReader::open(dir, last) else { return false };

    let mut found = false;
    loop {
        let Ok(next) = log.next_batch(|record| found |= record.entry.header.zxid > last) else { return false };
        if found || next.is_break() {
            return found;
        }
    }
}
