//! Restores the tree at startup: loads the newest valid snapshot and replays the log after it.
//!
//! **Invariant**: nothing is written or deleted here.
//!
//! **Not here**: which snapshot is loaded, and how far the log must reach ([`super::base_snapshot`]); what may be
//! deleted ([`crate::history::retention`]).

use super::base_snapshot::{Continuation, Selection, Snapshots};
use super::provenance::{LaterDigests, Provenance};
use crate::chunk::{Prefaulter, with_prefaulting};
use crate::coverage::Probe;
use crate::disk::thresholds::Thresholds;
use crate::error::{Corruption, StorageError};
use crate::snapshot::reader::{self, ReadProgress};
use crate::tree::Tree;
use crate::tree::replay::{Planner, Replayer, TxnBatch};
use crate::txnlog::{LogRecord, Recovered, recover_after};
use corral_proto::{TxnEntry, TxnHeader, Zxid};
use crossbeam::channel::bounded;
use std::collections::VecDeque;
use std::path::{Path, PathBuf};

/// A restored tree that may be served, and where it came from.
#[derive(Debug)]
pub struct Restored {
    pub tree: Tree,
    /// Where the log ends.
    pub recovered: Recovered,
    /// The snapshot that was loaded, and its number of nodes. `None` if there was none.
    pub snapshot: Option<(PathBuf, u64)>,
    /// Corrupt snapshots that were skipped.
    pub unusable: Vec<Corruption>,
    /// The newest log transactions that were applied. At least `NEWEST` of them, unless there are fewer or
    /// they take more than [`NEWEST_BYTES`].
    pub newest: Vec<(Zxid, Vec<u8>)>,
}

impl Restored {
    /// The corrupt files that this restore could do without: snapshots, and segments from before the snapshot.
    pub fn corruptions(&self) -> Vec<Corruption> {
        distinct_files(&self.unusable, &self.recovered.covered)
    }
}

/// The first corruption of each file.
pub(super) fn distinct_files(snapshots: &[Corruption], segments: &[Corruption]) -> Vec<Corruption> {
    let mut all = [snapshots, segments].concat();
    all.dedup_by(|later, earlier| later.file == earlier.file);
    all
}

/// Number of newest transactions that a restore keeps in memory for other members.
const NEWEST: usize = 500;

/// Upper bound for the memory of these transactions, in bytes. The last batch that was read is kept even if it
/// is larger.
pub const NEWEST_BYTES: usize = 8 << 20;

/// Progress of a restore, for people who wait for it.
#[derive(Clone, Copy, Debug)]
pub enum Progress<'a> {
    /// How much of a snapshot has been read. Reported before the first byte and after each block.
    Snapshot(&'a Path, ReadProgress),
    /// Number of log transactions applied so far.
    Replayed(u64),
}

/// Restores the tree from the snapshots in `snapshots` and the log in `log`. Returns [`StorageError::Corrupt`] if
/// acknowledged transactions cannot be restored.
pub fn restore(
    snapshots: &Path,
    log: &Path,
    seed: u64,
    progress: impl FnMut(Progress<'_>),
) -> Result<Restored, StorageError> {
    let (restored, _) = restore_from(Thresholds::PRODUCTION, &Snapshots::list(snapshots)?, Some(log), seed, progress)?;
    Ok(restored)
}

/// Restores the tree from the newest usable one of `snapshots`, and also returns where that one comes from. Without a
/// `log`, the result is that of an empty one.
pub fn restore_from(
    thresholds: Thresholds,
    snapshots: &Snapshots,
    log: Option<&Path>,
    seed: u64,
    mut progress: impl FnMut(Progress<'_>),
) -> Result<(Restored, Provenance), StorageError> {
    let mut loaded = None;
    let selection = snapshots.select(|_, path| {
        progress(Progress::Snapshot(path, ReadProgress::default()));
        let (tree, summary) =
            reader::load_with(thresholds, path, seed, |done| progress(Progress::Snapshot(path, done)))?;
        loaded = Some(tree);
        Ok(Some(summary.footer))
    })?;
    Probe::CorruptSnapshotSkipped.hit_if(!selection.corrupt.is_empty());
    assert_eq!(loaded.is_some(), selection.base.is_some(), "a tree is loaded exactly if there is a base snapshot");

    let mut tree = loaded.unwrap_or_else(|| Tree::new(seed));
    let mut later = LaterDigests::new(selection.end());
    let report = |replayed| progress(Progress::Replayed(replayed));
    let (Continuation { log: recovered, contradicts_base }, newest) = match log {
        Some(log) => replay(&selection, log, &mut tree, &mut later, report)?,
        None => (selection.read_log(None, |_| ())?, Vec::new()),
    };
    Probe::TornTail.hit_if(recovered.torn.is_some());
    Probe::CoveredCorruptionSkipped.hit_if(!recovered.covered.is_empty());

    // No error names a log without transactions.
    let log_dir = log.unwrap_or(Path::new(""));
    selection.check_log(log_dir, &recovered)?;

    let snapshot = selection.base.map(|(path, footer)| (path, footer.nodes));
    tree.end_fuzzy_range_before_epoch();
    if let Err(partial) = tree.has_reached_fuzzy_end() {
        let file = snapshot.map_or_else(|| log_dir.to_owned(), |(path, _)| path);
        return Err(StorageError::Corrupt { file, offset: 0, why: partial.to_string() });
    }

    let provenance = later.provenance(contradicts_base);
    Ok((Restored { tree, recovered, snapshot, unusable: selection.corrupt, newest }, provenance))
}

/// The size in bytes at which the reader thread hands a batch over.
const BATCH_BYTES: usize = 256 << 10;

/// The number of batches by which the reader thread may be ahead of the replay.
const READ_AHEAD_BATCHES: usize = 8;

/// A log with fewer batches fills too few huge pages to be worth a thread that faults them in.
const PREFAULTED_BATCHES_MIN: usize = 64;

/// The newest applied transactions, encoded.
type Newest = Vec<(Zxid, Vec<u8>)>;

/// Replays the log onto the tree of the base snapshot.
fn replay(
    selection: &Selection,
    log: &Path,
    tree: &mut Tree,
    later: &mut LaterDigests,
    mut progress: impl FnMut(u64),
) -> Result<(Continuation, Newest), StorageError> {
    let mut replayed = 0;
    let mut newest = VecDeque::new();
    let keep = |batch: TxnBatch| {
        replayed += batch.len() as u64;
        progress(replayed);
        newest.push_back(batch);
        evict_old_batches(&mut newest);
    };
    let read = |each: EachRecord<'_>| selection.read_log(Some(log), each);
    let continuation = replay_batches(tree, log, read, |entry, tree| later.observe(entry, tree), keep)??;

    assert_eq!(replayed, continuation.log.records, "each transaction after the snapshot is applied once");
    let with_zxid = |record: &[u8]| (TxnHeader::peek(record).expect("it was decoded").zxid, record.to_vec());
    Ok((continuation, newest.iter().flat_map(TxnBatch::records).map(with_zxid).collect()))
}

pub type EachRecord<'a> = &'a mut dyn FnMut(LogRecord<'_>);

/// Applies the transactions that `read` passes on, as a start does. Returns the result of `read`, which runs on another
/// thread. `log` is only for errors.
pub fn replay_onto<R: Send>(
    tree: &mut Tree,
    log: &Path,
    read: impl FnOnce(EachRecord<'_>) -> R + Send,
) -> Result<R, StorageError> {
    replay_batches(tree, log, read, |_, _| (), drop)
}

/// Another thread reads, checks and prepares the transactions, while this one applies them.
fn replay_batches<R: Send>(
    tree: &mut Tree,
    log: &Path,
    read: impl FnOnce(EachRecord<'_>) -> R + Send,
    mut after_txn: impl FnMut(&TxnEntry<'_>, &Tree),
    mut after_batch: impl FnMut(TxnBatch),
) -> Result<R, StorageError> {
    let (sender, batches) = bounded(READ_AHEAD_BATCHES);
    let mut planner = Planner::new(tree);
    let prepare = move || {
        let mut batch = TxnBatch::default();
        let result = read(&mut |record| {
            planner.push(&mut batch, &record.entry, record.bytes);
            if batch.bytes() >= BATCH_BYTES {
                let _ = sender.send(std::mem::take(&mut batch));
            }
        });
        let _ = sender.send(batch);
        result
    };

    std::thread::scope(|scope| {
        let reader = std::thread::Builder::new().name("replay".to_owned()).spawn_scoped(scope, prepare);
        let reader = reader.map_err(StorageError::io("start the reader thread for", log))?;

        let mut replayer = Replayer::default();
        let mut apply = |batch: TxnBatch| {
            replayer.apply(tree, &batch, &mut after_txn);
            after_batch(batch);
        };
        let mut batches = batches.into_iter().peekable();
        for batch in batches.by_ref().take(PREFAULTED_BATCHES_MIN) {
            apply(batch);
        }
        with_prefaulting(batches.peek().is_some().then(Prefaulter::start).as_ref(), || {
            for batch in batches {
                apply(batch);
            }
        });
        Ok(reader.join().expect("the reader thread does not panic"))
    })
}

/// Drops the oldest batches as far as [`NEWEST`] allows, or [`NEWEST_BYTES`] requires.
fn evict_old_batches(batches: &mut VecDeque<TxnBatch>) {
    while batches.len() > 1 {
        let later_records: usize = batches.iter().skip(1).map(TxnBatch::len).sum();
        let bytes: usize = batches.iter().map(TxnBatch::bytes).sum();
        if later_records < NEWEST && bytes <= NEWEST_BYTES {
            break;
        }
        batches.pop_front();
    }
}

/// Finds the end of a snapshot's fuzzy range by replaying the whole log over its tree.
pub fn derive_fuzzy_end(mut tree: Tree, log: &Path) -> Result<Zxid, StorageError> {
    let newest = tree.newest_write();
    let start = tree.last_applied();
    replay_onto(&mut tree, log, |each| recover_after(log, start, each))??;

    // A snapshot that an early release has imported without its log may have later zxids than any log reaches.
    Ok(if newest > tree.last_applied() { tree.exact_from() } else { newest.max(tree.exact_from()) })
}
