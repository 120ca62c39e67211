//! Restores the tree at startup: loads the newest valid snapshot and replays the log after it.
//!
//! 1. Read the newest snapshot. If it is corrupt, try the one before it, and so on. Only a *corrupt* snapshot
//!    is skipped. One that cannot be read, or that a newer version wrote, is an error.
//! 2. Replay the log after the zxid in the snapshot's name. The log must reach back that far: a gap between
//!    snapshot and log is an error.
//! 3. The log must reach the transaction at which the snapshot's walk ended, because the image may hold parts
//!    of transactions up to there. The log must also not end before the zxid in the snapshot's name, unless it
//!    is empty: otherwise its end is missing.
//! 4. A snapshot starts only when the log holds everything up to the zxid in its name. So a restore that ends
//!    before the newest name, even that of a corrupt snapshot, has lost something.
//!
//! **Invariant**: nothing is written or deleted here.
//!
//! **Not here**: what may be deleted by these rules ([`super::retention`]).

use crate::coverage::Probe;
use crate::error::{Corruption, StorageError};
use crate::snapshot;
use crate::snapshot::reader::{self, ReadProgress};
use crate::tree::Tree;
use crate::txnlog::{Recovered, recover_after};
use corral_proto::{TxnEntry, Zxid};
use crossbeam::channel::bounded;
use std::collections::VecDeque;
use std::path::{Path, PathBuf};

/// A restored tree that may be served, and where it came from.
#[derive(Debug)]
pub struct Restored {
    /// The restored tree.
    pub tree: Tree,
    /// Where the log ends.
    pub recovered: Recovered,
    /// The snapshot that was loaded, and its number of nodes. `None` if there was none.
    pub snapshot: Option<(PathBuf, u64)>,
    /// Damaged snapshots that were skipped.
    pub unusable: Vec<Corruption>,
    /// The newest log transactions that were applied. At least [`NEWEST`] of them, unless there are fewer or
    /// they take more than [`NEWEST_BYTES`].
    pub newest: Vec<(Zxid, Vec<u8>)>,
}

impl Restored {
    /// The damaged files that this restore could do without: snapshots, and segments from before the snapshot.
    pub fn damage(&self) -> Vec<Corruption> {
        let mut damage: Vec<_> = self.unusable.iter().chain(&self.recovered.covered).cloned().collect();
        damage.dedup_by(|later, earlier| later.file == earlier.file);
        damage
    }
}

/// Number of newest transactions that a restore keeps in memory for other members.
pub const NEWEST: usize = 500;

/// Upper bound for the memory of these transactions, in bytes. The last piece that was read is kept even if it
/// is larger.
pub const NEWEST_BYTES: usize = 64 << 20;

/// Progress of a restore, for people who wait for it.
#[derive(Clone, Copy, Debug)]
pub enum Progress<'a> {
    /// How much of a snapshot has been read. Reported before the first byte and after each block.
    Snapshot(&'a Path, ReadProgress),
    /// Number of log transactions applied so far.
    Replayed(u64),
}

/// Restores the tree from the snapshots in `snapshots` and the log in `log`.
///
/// # Errors
/// [`StorageError::Corrupt`] when acknowledged transactions cannot be restored; [`StorageError::Io`] when a
/// system call fails; [`StorageError::Newer`] when a newer version wrote a file.
pub fn restore(
    snapshots: &Path,
    log: &Path,
    seed: u64,
    mut progress: impl FnMut(Progress<'_>),
) -> Result<Restored, StorageError> {
    let mut unusable: Vec<Corruption> = Vec::new();
    let mut found = None;
    for (_, path) in snapshot::list(snapshots)? {
        progress(Progress::Snapshot(&path, ReadProgress::default()));
        match reader::load(&path, seed, |done| progress(Progress::Snapshot(&path, done))) {
            Ok((tree, summary)) => {
                found = Some((tree, path, summary.footer.nodes));
                break;
            }
            Err(StorageError::Corrupt { file, offset, why }) => unusable.push(Corruption { file, offset, why }),
            Err(error) => return Err(error),
        }
    }
    let (mut tree, snapshot) = match found {
        Some((tree, path, nodes)) => (tree, Some((path, nodes))),
        None => (Tree::new(seed), None),
    };
    Probe::CorruptSnapshotSkipped.hit_if(!unusable.is_empty());
    let from = tree.last_applied();
    let replayed = replay(log, &mut tree, |replayed| progress(Progress::Replayed(replayed)));
    let (recovered, newest) = replayed.map_err(|error| match unusable.first().filter(|_| snapshot.is_none()) {
        Some(newest) => without_snapshots(newest, unusable.len(), error),
        None => error,
    })?;
    Probe::TornTail.hit_if(recovered.torn.is_some());
    Probe::CoveredCorruptionSkipped.hit_if(!recovered.covered.is_empty());
    if let Err(why) = tree.has_reached_fuzzy_end() {
        let file = snapshot.map_or_else(|| log.to_owned(), |(path, _)| path);
        return Err(StorageError::Corrupt { file, offset: 0, why });
    }
    if recovered.log_last > Zxid::ZERO && is_before(recovered.log_last, from) {
        let end = recovered.used.last().map_or_else(|| log.to_owned(), |(path, _)| path.clone());
        let why = format!(
            "the log ends with transaction {}, but a snapshot covers transactions up to {from}: the end of the log is \
             missing, including all writes acknowledged after that snapshot",
            recovered.log_last
        );
        return Err(StorageError::Corrupt { file: end, offset: recovered.end.offset.into(), why });
    }
    for damage in &unusable {
        if snapshot::start(&damage.file).is_some_and(|start| is_before(recovered.last, start)) {
            let last = recovered.last;
            let why = format!("{}, and without this snapshot the data ends with transaction {last}", damage.why);
            return Err(Corruption { why, ..damage.clone() }.into());
        }
    }
    Ok(Restored { tree, recovered, snapshot, unusable, newest })
}

/// The log does not reach back to its beginning, because there were snapshots. If all of them are damaged, that is the cause,
/// and not the log.
fn without_snapshots(newest: &Corruption, count: usize, error: StorageError) -> StorageError {
    let StorageError::Corrupt { file, why, .. } = error else { return error };
    let all =
        if count == 1 { "the only snapshot".to_owned() } else { format!("the newest of {count} corrupt snapshots") };
    let why = format!("{}. This is {all}, and the log alone is not enough ({}: {why})", newest.why, file.display());
    Corruption { why, ..newest.clone() }.into()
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

/// How far the reader thread may be ahead of the replay: bytes of a piece, and number of pieces.
const AHEAD: (usize, usize) = (256 << 10, 8);

/// The newest applied transactions, encoded.
type Newest = Vec<(Zxid, Vec<u8>)>;

/// Replays the log after the last transaction in the tree. Another thread reads and checks the log meanwhile.
fn replay(log: &Path, tree: &mut Tree, mut progress: impl FnMut(u64)) -> Result<(Recovered, Newest), StorageError> {
    let from = tree.last_applied();
    std::thread::scope(|scope| {
        let (ahead, pieces) = bounded::<TxnChunk>(AHEAD.1);
        let read = move || {
            let mut piece = TxnChunk::default();
            let recovered = recover_after(log, from, |record| {
                piece.bytes.extend_from_slice(record.bytes);
                piece.ends.push(piece.bytes.len());
                if piece.bytes.len() >= AHEAD.0 {
                    let _ = ahead.send(std::mem::take(&mut piece));
                }
            });
            let _ = ahead.send(piece);
            recovered
        };
        let reader = std::thread::Builder::new().name("replay".to_owned()).spawn_scoped(scope, read);
        let reader = reader.map_err(StorageError::io("start the reader thread for", log))?;
        let mut replayed = 0;
        let mut kept: VecDeque<TxnChunk> = VecDeque::new();
        for piece in pieces {
            let mut records = piece.records();
            while records.len() > 0 {
                let covered = tree.prefetch_txns(records.clone());
                for record in records.by_ref().take(covered) {
                    tree.apply(&TxnEntry::decode(record).expect("the reader has decoded it before"), None);
                }
            }
            drop(records);
            replayed += piece.ends.len() as u64;
            progress(replayed);
            kept.push_back(piece);
            while kept.len() > 1 {
                let others: usize = kept.iter().skip(1).map(|piece| piece.ends.len()).sum();
                let bytes: usize = kept.iter().map(|piece| piece.bytes.len()).sum();
                if others < NEWEST && bytes <= NEWEST_BYTES {
                    break;
                }
                kept.pop_front();
            }
        }
        let recovered = reader.join().expect("the reader thread does not panic")?;
        Ok((recovered, kept.iter().flat_map(TxnChunk::entries).collect()))
    })
}

/// Encoded transactions, one after the other, and the offset where each ends.
#[derive(Default)]
struct TxnChunk {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl TxnChunk {
    fn records(&self) -> impl ExactSizeIterator<Item = &[u8]> + Clone {
        let begin = |nth: usize| nth.checked_sub(1).map_or(0, |before| self.ends[before]);
        self.ends.iter().enumerate().map(move |(nth, end)| &self.bytes[begin(nth)..*end])
    }

    fn entries(&self) -> impl Iterator<Item = (Zxid, Vec<u8>)> + '_ {
        self.records().map(|bytes| {
            let entry = TxnEntry::decode(bytes).expect("the reader has decoded it before");
            (entry.header.zxid, bytes.to_vec())
        })
    }
}

/// Finds the end of a snapshot's fuzzy range by replaying the whole log over it.
///
/// # Errors
/// When a file is corrupt or cannot be read.
pub fn derive_fuzzy_end(snapshot: &Path, log: &Path) -> Result<Zxid, StorageError> {
    let (mut tree, _) = reader::load(snapshot, 0, |_| ())?;
    let newest = tree.newest_write();
    recover_after(log, tree.last_applied(), |record| _ = tree.apply(&record.entry, None))?;
    // A snapshot that an early release has imported without its log may have later zxids than any log reaches.
    Ok(if newest > tree.last_applied() { tree.exact_from() } else { newest.max(tree.exact_from()) })
}
