//! Chooses the *base snapshot*, from which the log is replayed, and checks that the log completes it. Recovery,
//! truncation and all tools choose with [`Snapshots::select`].
//!
//! **Invariants**: nothing is written. Only a *corrupt* snapshot is skipped; one that cannot be read, or that a newer
//! version wrote, is an error.

use crate::error::{Corruption, StorageError};
use crate::snapshot::format::Footer;
use crate::snapshot::{self, reader};
use crate::tree::digest;
use crate::txnlog::recovery::follow;
use crate::txnlog::{LogRecord, Recovered};
use corral_proto::{Txn, Zxid};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The snapshots that were in a directory when it was listed. They are verified lazily, and clones share the results.
#[derive(Clone, Debug, Default)]
pub struct Snapshots {
    files: Vec<(Zxid, PathBuf)>,
    footers: Arc<Mutex<BTreeMap<PathBuf, Result<Footer, Corruption>>>>,
}

#[derive(Clone, Debug, Default)]
pub struct Selection {
    /// The base snapshot. Without one, the log is replayed onto an empty tree.
    pub base: Option<(PathBuf, Footer)>,
    /// All newer snapshots, newest first.
    pub skipped: Vec<PathBuf>,
    /// Those of them that are corrupt.
    pub corrupt: Vec<Corruption>,
}

/// The log after a base snapshot.
#[derive(Debug)]
pub(super) struct Continuation {
    pub(super) log: Recovered,
    /// The digest in the snapshot's footer differs from the one that was logged with the same transaction.
    pub(super) contradicts_base: bool,
}

impl Snapshots {
    /// Lists the snapshots in `dir`, without opening them.
    pub fn list(dir: &Path) -> Result<Snapshots, StorageError> {
        Ok(Snapshots { files: snapshot::list(dir)?, ..Snapshots::default() })
    }

    /// The zxid in the name of each snapshot, and its path, newest first.
    pub fn files(&self) -> &[(Zxid, PathBuf)] {
        &self.files
    }

    /// The zxid in the name of the newest snapshot, even if that is corrupt.
    pub fn newest(&self) -> Option<Zxid> {
        self.files.first().map(|(start, _)| *start)
    }

    /// The snapshots that remain when the files in `removed` are moved away.
    pub fn without(&self, removed: &[PathBuf]) -> Snapshots {
        let mut remaining = self.clone();
        remaining.files.retain(|(_, path)| !removed.contains(path));
        remaining
    }

    /// Shares the results of [`Snapshots::verify`] with another listing.
    pub fn share_cache(&mut self, other: &Snapshots) {
        self.footers = other.footers.clone();
    }

    /// Verifies a whole snapshot without building its tree, and returns its footer. Each file is read only once.
    pub fn verify(&self, path: &Path) -> Result<Footer, StorageError> {
        if let Some(known) = self.footers.lock().get(path) {
            return Ok(known.clone()?);
        }

        let footer = Corruption::catch(reader::read(path, |_| Ok(())))?.map(|summary| summary.footer);
        self.footers.lock().insert(path.to_owned(), footer.clone());
        Ok(footer?)
    }

    /// Chooses the newest intact snapshot for which `read` returns a footer. Any error of `read` other than corruption
    /// ends the search.
    pub fn select(
        &self,
        mut read: impl FnMut(Zxid, &Path) -> Result<Option<Footer>, StorageError>,
    ) -> Result<Selection, StorageError> {
        let mut selection = Selection::default();

        for (start, path) in &self.files {
            match Corruption::catch(read(*start, path))? {
                Ok(Some(footer)) => {
                    selection.base = Some((path.clone(), footer));
                    break;
                }
                Ok(None) => {}
                Err(corruption) => selection.corrupt.push(corruption),
            }
            selection.skipped.push(path.clone());
        }
        Ok(selection)
    }

    /// Like [`Snapshots::select`], but returns the oldest such snapshot.
    pub fn select_oldest(
        &self,
        read: impl FnMut(Zxid, &Path) -> Result<Option<Footer>, StorageError>,
    ) -> Result<Option<(PathBuf, Footer)>, StorageError> {
        let mut reversed = self.clone();
        reversed.files.reverse();
        Ok(reversed.select(read)?.base)
    }
}

impl Selection {
    /// The transaction after which the log is replayed.
    pub fn start(&self) -> Zxid {
        self.base.as_ref().map_or(Zxid::ZERO, |(_, footer)| footer.start)
    }

    /// The last transaction of which the base may hold parts.
    pub(super) fn end(&self) -> Zxid {
        self.base.as_ref().map_or(Zxid::ZERO, |(_, footer)| footer.end)
    }

    /// Passes the transactions after [`Selection::start`] to `each`. Without a `log_dir`, the log counts as empty.
    pub(super) fn read_log(
        &self,
        log_dir: Option<&Path>,
        mut each: impl FnMut(LogRecord<'_>),
    ) -> Result<Continuation, StorageError> {
        let start = self.start();
        let Some(log_dir) = log_dir else {
            return Ok(Continuation { log: Recovered::empty(start), contradicts_base: false });
        };

        let end = self.base.as_ref().map(|(_, footer)| footer.end);
        let mut last_digest = None;
        let mut digest_at_end = None;
        let log = follow(log_dir, start, |_, record| {
            // A failed request changes nothing, and has no digest.
            if !matches!(record.entry.txn, Txn::Error(_)) {
                last_digest = record.entry.digest;
            }

            let zxid = record.entry.header.zxid;
            if Some(zxid) == end {
                digest_at_end = last_digest;
            }
            if zxid > start {
                each(record);
            }
        });

        let log = log.map_err(|error| self.attribute(error))?;
        let stored = self.base.as_ref().and_then(|(_, footer)| digest::of_image(footer.digest));
        let contradicts_base = stored.zip(digest_at_end).is_some_and(|(stored, logged)| stored != logged);
        Ok(Continuation { log, contradicts_base })
    }

    /// Checks that the log in `log_dir`, recovered after [`Selection::start`], reaches every transaction of which the
    /// snapshots are evidence. The error names the file that proves a loss.
    pub(crate) fn check_log(&self, log_dir: &Path, log: &Recovered) -> Result<(), Corruption> {
        let start = self.start();
        let last = log.last;

        // A fuzzy snapshot may hold parts of any transaction up to the end of its walk. Releases up to 0.4.0
        // could name the beginning of an epoch as that end.
        if let Some((path, footer)) = &self.base
            && last < footer.end
            && is_before(last, footer.end)
        {
            let end = footer.end;
            let why = format!("the snapshot holds parts of transactions up to {end}, but the log ends at {last}");
            return Err(Corruption { file: path.clone(), offset: 0, why });
        }

        if log_ends_before(start, log.log_last, start) {
            let why = format!(
                "the log ends with transaction {}, but a snapshot covers transactions up to {start}: the end of the log \
                 is missing, including all writes acknowledged after that snapshot",
                log.log_last
            );
            return Err(log.corruption_at_end(log_dir, why));
        }

        // A snapshot starts only when the log is durable up to the zxid in its name.
        for corrupt in &self.corrupt {
            if snapshot::start(&corrupt.file).is_some_and(|named| log_ends_before(start, log.log_last, named)) {
                let why = format!("{}, and without this snapshot the data ends with transaction {last}", corrupt.why);
                return Err(Corruption { why, ..corrupt.clone() });
            }
        }
        Ok(())
    }

    /// Attributes a failed replay to the snapshots if all of them are corrupt, because a purged log cannot replace
    /// them.
    fn attribute(&self, error: StorageError) -> StorageError {
        if self.base.is_some() {
            return error;
        }
        let Some(newest) = self.corrupt.first() else { return error };
        let StorageError::Corrupt { file, why, .. } = &error else { return error };

        let which = match self.corrupt.len() {
            1 => "the only snapshot".to_owned(),
            count => format!("the newest of {count} corrupt snapshots"),
        };
        let why =
            format!("{}. This is {which}, and the log alone is not enough ({}: {why})", newest.why, file.display());
        Corruption { why, ..newest.clone() }.into()
    }
}

/// Returns true if a log that is replayed after `start` and ends with `log_last` does not reach the snapshot of
/// `snapshot`. The log is empty after a leader's snapshot; `log_last` is then zero, and the log ends where it starts.
pub fn log_ends_before(start: Zxid, log_last: Zxid, snapshot: Zxid) -> bool {
    let end = if log_last == Zxid::ZERO { start } else { log_last };
    is_before(end, snapshot)
}

/// Returns true if a history that ends with `last` is too short for a server that took a snapshot at `start`. A
/// snapshot of the beginning of an epoch (counter 0) stands for everything committed before. That may end
/// anywhere in earlier epochs, so only an empty history is too short for it.
pub fn is_before(last: Zxid, start: Zxid) -> bool {
    match start.counter() {
        0 => last == Zxid::ZERO && start > last,
        _ => last < start,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_shorter_history_ends_before_a_transaction() {
        let logged = Zxid::new(2, 5);
        assert!(is_before(Zxid::new(2, 4), logged));
        assert!(is_before(Zxid::ZERO, logged));
        assert!(!is_before(logged, logged));
        assert!(!is_before(Zxid::new(3, 0), logged));
        // The beginning of an epoch is no transaction.
        assert!(!is_before(logged, Zxid::new(3, 0)));
    }
}
