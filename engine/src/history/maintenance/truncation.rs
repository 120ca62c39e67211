//! Truncates this member's history. A member may have logged transactions that no quorum ever had. It drops
//! them when its leader says so.
//!
//! Nothing is overwritten. The log continues in a new segment. The first batch there holds the kept records of
//! the truncated batch, and names the batch *before* that one as its predecessor. Where two batches name the
//! same predecessor, recovery takes the one in the later segment. So once the new batch is durable, everything
//! after the cut is out of the chain for ever. Before that, nothing has changed.
//!
//! Snapshots that hold dropped transactions are deleted *first*: one that survived would bring them back.
//! (Apache ZooKeeper loads such a snapshot again after a truncation; the divergence was reproduced on 3.8.0 and
//! 3.9.5.) This is safe only if the rest restores to the requested zxid, so that is proved before anything is
//! touched. A readable log is no such proof: a member that has installed a leader's snapshot has an empty one, and that
//! snapshot may hold transactions that were never committed.
//!
//! A snapshot of the beginning of an epoch counts as one of the last transaction before that epoch. A server
//! that serves in an epoch has started with everything committed before it. A leader without any transaction of
//! that epoch or a later one ends exactly there.
//!
//! **Invariants**: a crash at any moment leaves the old history or the truncated one; dropped transactions
//! never come back; a restore afterwards ends at the last transaction up to the requested zxid.
//!
//! **Not here**: the decision to truncate, and the tree, which must be restored if it has a dropped transaction.

use crate::coverage::Probe;
use crate::disk::removal;
use crate::disk::replace_file::sync_dir;
use crate::error::{Corruption, StorageError};
use crate::history::adoption;
use crate::history::base_snapshot::{Snapshots, is_before};
use crate::mutation::{self, Mutation};
use crate::snapshot::format::Compression;
use crate::snapshot::reader::SnapshotItem;
use crate::snapshot::writer::SnapshotOptions;
use crate::snapshot::{self, reader};
use crate::tree::image::NodeImage;
use crate::tree::{CONFIG, Tree};
use crate::txnlog::format::{BatchHeader, RECORD_HEAD, first_batch};
use crate::txnlog::recovery::follow;
use crate::txnlog::segment_factory::SegmentFactory;
use crate::txnlog::{GroupCommit, LogOptions, Position, Recovered, recover_after, segment};
use corral_proto::Zxid;
use parking_lot::RwLock;
use std::path::{Path, PathBuf};
use std::time::Duration;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Truncated {
    /// Number of log transactions that were dropped.
    pub records: u64,
    /// Snapshots that were deleted.
    pub snapshots: Vec<PathBuf>,
    /// Zxid of the newest snapshot that remains, or zero if there is none. A restore ends at this zxid or
    /// later.
    pub base: Zxid,
}

/// The truncated batch: its predecessor, and the records that are kept.
struct TruncatedBatch {
    prev: Position,
    prev_crc: u32,
    prev_last: Zxid,
    kept: Vec<(Zxid, Vec<u8>)>,
}

impl TruncatedBatch {
    fn last(&self) -> Option<Zxid> {
        self.kept.last().map(|(zxid, _)| *zxid)
    }
}

/// The log, divided at the target of a truncation.
struct LogScan {
    recovered: Recovered,
    /// The batch with the last kept record.
    cut: Option<TruncatedBatch>,
    /// The number of records after the target.
    beyond: u64,
}

/// Truncates the snapshots in `snapshots` and the log of `options`, so that the last transaction is the last one up to
/// `upto`. Nothing else may use the directories during the call. The new segment holds at least the kept records. If
/// what would remain does not restore to `upto`, it changes nothing and returns [`StorageError::Refused`].
pub fn truncate(snapshots: &Path, options: &LogOptions, upto: Zxid) -> Result<Truncated, StorageError> {
    // An earlier attempt may have met a full disk after it had made a snapshot the whole history
    // ([`reset_to_snapshot`]). The next start would complete that, and delete everything that was logged since.
    adoption::finish(&*options.files, snapshots, &options.dir)?;

    let (base, dropped) = select_base(snapshots, upto)?;
    let LogScan { recovered, cut, beyond } = match scan_log(&options.dir, base, upto) {
        Err(StorageError::Corrupt { file, why, .. }) => return Err(refusal(file, upto, &why)),
        result => result?,
    };

    let end = cut.as_ref().and_then(TruncatedBatch::last).map_or(base, |last| last.max(base));
    let drops_anything = beyond > 0 || !dropped.is_empty();
    if drops_anything && !reaches(end, upto, beyond > 0) && !mutation::is_on(Mutation::TruncationNeedsNoProof) {
        let why = format!("the remaining data would end with transaction {end}");
        return Err(refusal(snapshots.to_owned(), upto, &why));
    }

    // A corrupt part of the log that the snapshot covers may have the last kept transactions.
    let cut = cut.filter(|cut| !cut.last().is_some_and(|last| is_before(last, base)));

    // An earlier attempt may have ended before its deletions were durable.
    sync_dir(&*options.files, snapshots)?;
    for path in &dropped {
        Probe::TruncationDeletedSnapshot.hit();
        removal::remove(&*options.files, path).map_err(StorageError::io("delete the snapshot", path))?;
        // Delete the newest first and make each deletion durable: an older snapshot alone is always valid.
        sync_dir(&*options.files, snapshots)?;
    }

    if beyond > 0 {
        match cut {
            Some(cut) => rewrite_kept_records(options, &recovered, cut)?,
            None => reset_to_snapshot(snapshots, options, base)?,
        }
    } else {
        // The same holds for the batch that has cut off the rest.
        SegmentFactory::new(options, rand::make_rng()).adopt(&Recovered { unused: Vec::new(), ..recovered })?;
    }
    Ok(Truncated { records: beyond, snapshots: dropped, base })
}

/// Truncates a log whose transactions after `upto` were never applied, so that no snapshot has a part of them. It reads
/// only the last segments, and no snapshot. Returns the number of dropped transactions and the remaining log, or `None`
/// if nothing was changed because this case needs [`truncate`].
pub fn truncate_unapplied(
    snapshots: &Path,
    options: &LogOptions,
    upto: Zxid,
) -> Result<Option<(u64, Recovered)>, StorageError> {
    let has_later_snapshot = snapshot::list(snapshots)?.first().is_some_and(|(start, _)| *start > upto);
    if upto.counter() == 0 || has_later_snapshot || adoption::is_unfinished(snapshots) {
        return Ok(None);
    }

    let Ok(LogScan { recovered, cut: Some(cut), beyond }) =
        Corruption::catch(scan_log(&options.dir, Zxid(upto.0 - 1), upto))?
    else {
        return Ok(None);
    };
    if cut.last() != Some(upto) || beyond == 0 || !recovered.covered.is_empty() {
        return Ok(None);
    }

    let bypassed = cut.prev.segment + 1..recovered.next_segment;
    rewrite_kept_records(options, &recovered, cut)?;

    // A recovery that begins with the new segment would take these for a part of the chain.
    for (_, path) in segment::list(&options.dir)?.iter().filter(|(number, _)| bypassed.contains(number)) {
        removal::remove(&*options.files, path).map_err(StorageError::io("delete the unused segment", path))?;
    }
    sync_dir(&*options.files, &options.dir)?;

    let remaining = recover_after(&options.dir, upto, |_| ())?;
    assert_eq!(remaining.log_last, upto, "the log ends where it was truncated");
    Ok(Some((beyond, remaining)))
}

/// Reads the log in `dir` after the snapshot of `base`, and finds the batch at which it is truncated.
fn scan_log(dir: &Path, base: Zxid, upto: Zxid) -> Result<LogScan, StorageError> {
    let mut cut: Option<TruncatedBatch> = None;
    let mut beyond = 0;

    let recovered = follow(dir, base, |batch, record| {
        let zxid = record.entry.header.zxid;
        if zxid > upto {
            beyond += 1;
            return;
        }

        let cut = match &mut cut {
            Some(cut) if cut.prev == batch.prev && cut.prev_last == batch.prev_last => cut,
            cut => cut.insert(TruncatedBatch {
                prev: batch.prev,
                prev_crc: batch.prev_crc,
                prev_last: batch.prev_last,
                kept: Vec::new(),
            }),
        };
        cut.kept.push((zxid, record.bytes.to_vec()));
    })?;
    Ok(LogScan { recovered, cut, beyond })
}

fn refusal(path: PathBuf, upto: Zxid, why: &str) -> StorageError {
    Probe::TruncationRefused.hit();
    StorageError::Refused { path, why: format!("the log cannot be truncated to {upto}: {why}") }
}

/// Returns true if a history that ends with `end` is the state at `upto`. `log_continues` says that the log has records
/// after `upto` which follow `end` without a gap.
///
/// No log holds the beginning of an epoch, but an Apache leader with nothing in memory names one as the target. Only a
/// log that continues across it shows that nothing is missing before it.
fn reaches(end: Zxid, upto: Zxid, log_continues: bool) -> bool {
    let is_later_epoch_start = end.counter() == 0 && end > upto;
    end == upto || is_later_epoch_start || upto.counter() == 0 && log_continues
}

/// Finds the newest snapshot that holds nothing after `upto`. Returns its zxid (zero if there is none) and all
/// newer snapshots, newest first. Those hold more, or are corrupt.
fn select_base(snapshots: &Path, upto: Zxid) -> Result<(Zxid, Vec<PathBuf>), StorageError> {
    let selection = Snapshots::list(snapshots)?.select(|start, path| {
        if snapshot::holds_more(start, upto) {
            return Ok(None);
        }

        // The range of a leader's snapshot may not be recorded yet, but its nodes show later writes.
        let mut newest = Zxid::ZERO;
        let summary = reader::read(path, |item| {
            if let SnapshotItem::Node(path, NodeImage { stat, .. }) = item
                && path != CONFIG
            {
                newest = newest.max(stat.mzxid).max(stat.pzxid);
            }
            Ok(())
        })?;

        let is_usable = summary.footer.end.max(newest) <= upto.max(start);
        Ok(is_usable.then_some(summary.footer))
    })?;

    // Corrupt snapshots are dropped too. Another version might be able to read one, and would bring transactions back.
    Ok((selection.start(), selection.skipped))
}

/// Writes the kept records of the truncated batch into a new segment. The truncation takes effect when this
/// write is durable.
fn rewrite_kept_records(options: &LogOptions, recovered: &Recovered, cut: TruncatedBatch) -> Result<(), StorageError> {
    Probe::TruncatedWithinLog.hit();
    let mut factory = SegmentFactory::new(options, rand::make_rng());
    // The new segment continues the recovered log, so that must be durable first.
    factory.adopt(&Recovered { unused: Vec::new(), ..recovered.clone() })?;

    let mut group = GroupCommit::new(cut.prev_last, options.mode.block, Duration::ZERO);
    group
        .set_chunk_bytes(BatchHeader::LEN + cut.kept.iter().map(|(_, bytes)| RECORD_HEAD + bytes.len()).sum::<usize>());
    for (zxid, bytes) in &cut.kept {
        group.append_encoded(*zxid, bytes, Duration::ZERO);
    }
    let batch = group.take(Duration::ZERO).expect("a truncated batch keeps at least one record");
    assert!(group.is_empty(), "a part of a batch fits into one batch");

    let offset = first_batch(options.mode.block);
    let segment = factory.make_at_least(recovered.next_segment, offset as usize + batch.padded_len())?;
    let at = Position { segment: segment.header.number, offset };
    let placed = batch.place(segment.header.salt, at, cut.prev, cut.prev_crc, cut.prev);

    let io = StorageError::io("write the log", &segment.path);
    options.files.write(&segment.file, &placed.bytes, offset.into()).map_err(io)?;
    options.files.sync(&segment.file).map_err(io)
}

/// Replaces the whole history when no record of the log is needed: by the remaining snapshot, or by an empty
/// tree. Deleting the segments one by one is not safe. They may still hold batches that an earlier truncation
/// replaced, and these would come back. So the snapshot is adopted in one step, like one from a leader.
fn reset_to_snapshot(snapshots: &Path, log: &LogOptions, base: Zxid) -> Result<(), StorageError> {
    Probe::TruncatedWholeLog.hit();
    if base > Zxid::ZERO {
        return adoption::keep_only(&*log.files, snapshots, &log.dir, base);
    }

    let options = SnapshotOptions {
        files: log.files.clone(),
        dir: snapshots.to_owned(),
        compression: Compression::None,
        rate_limit: 0,
    };
    adoption::adopt(&options, &log.dir, &RwLock::new(Tree::new(0)), 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_history_may_end_before_the_beginning_of_an_epoch_but_not_before_a_transaction() {
        let z = Zxid::new;
        assert!(reaches(z(1, 7), z(1, 7), false));
        assert!(reaches(z(2, 0), z(1, 7), false));
        assert!(reaches(z(1, 7), z(2, 0), true));
        assert!(reaches(z(1, 7), z(3, 0), true));
        assert!(!reaches(z(1, 7), z(1, 8), true));
        assert!(!reaches(z(1, 7), z(2, 1), true));
        assert!(!reaches(Zxid::ZERO, z(1, 7), false));
        assert!(!reaches(Zxid::ZERO, z(2, 0), false));
    }
}
