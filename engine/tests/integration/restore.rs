//! How a server restores its tree from its directories: which snapshot it uses, which part of the log it needs,
//! and when it must refuse to serve.
//!
//! The tests create real snapshots and logs with the production code. Then they remove or corrupt files, as a disk or
//! an operator might.

use crate::common::{LogRun, flip_in_file, mode, plain_mode, restored, snapshots_in, tempdir, write_snapshot};
use corral_engine::disk::device::Device;
use corral_engine::disk::{LogIo, LogSync};
use corral_engine::history::restore::{NEWEST_BYTES, Progress, Restored, restore};
use corral_engine::mutation::{self, Mutation};
use corral_engine::snapshot::format::Footer;
use corral_engine::snapshot::writer::{Beginning, LogDependency, SnapshotOptions, take, write_from};
use corral_engine::tree::image::Builder;
use corral_engine::txnlog::SyncBarrier;
use corral_engine::txnlog::recovery::estimate_records_after;
use corral_engine::{StorageError, Tree};
use corral_proto::{SessionId, Txn, TxnEntry, TxnHeader, Xid, Zxid};
use parking_lot::RwLock;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use tempfile::TempDir;

/// The two directories of a server, and the tree that belongs to them.
struct Store {
    snapshots: TempDir,
    log: TempDir,
    life: LogRun<Device>,
    tree: RwLock<Tree>,
    applied: usize,
}

impl Store {
    fn new() -> Store {
        let snapshots = tempdir();
        let log = tempdir();
        let life = LogRun::on_device(log.path(), &plain_mode(), 16 << 10, 1);
        Store { snapshots, log, life, tree: RwLock::new(Tree::new(1)), applied: 0 }
    }

    /// Commits `count` txns. Each takes a block of its own, so that segments fill up soon.
    fn write(&mut self, count: usize) {
        self.life.commit_many(count, 3000);
        for bytes in &self.life.history[self.applied..] {
            self.tree.write().apply(&TxnEntry::decode(bytes).unwrap(), None);
        }
        self.applied = self.life.history.len();
    }

    fn snapshot(&mut self) -> PathBuf {
        write_snapshot(self.snapshots.path(), &self.tree)
    }

    fn restore(&self) -> Result<Restored, StorageError> {
        restore(self.snapshots.path(), self.log.path(), 2, |_| ())
    }

    fn segments(&self) -> Vec<PathBuf> {
        corral_engine::txnlog::segment::list(self.log.path()).unwrap().into_iter().map(|(_, path)| path).collect()
    }
}

fn corrupt(path: &Path) {
    flip_in_file(path, fs::metadata(path).unwrap().len() as usize / 2);
}

fn refused(result: Result<Restored, StorageError>, words: &[&str]) {
    let message = result.expect_err("the restore must fail").to_string();
    assert!(words.iter().all(|word| message.contains(word)), "not all of {words:?} are in: {message}");
}

#[test]
fn empty_directories_give_an_empty_tree() {
    let snapshots = tempdir();
    let log = tempdir();
    let restored = restored(snapshots.path(), log.path());
    assert_eq!((restored.tree.last_applied(), restored.snapshot), (Zxid::ZERO, None));
}

/// A snapshot is named after the last txn before its walk, so all later ones are replayed (ZOOKEEPER-1090).
#[test]
fn a_restore_uses_the_newest_snapshot_and_the_log_after_it_and_reports_its_progress() {
    let mut store = Store::new();
    store.write(10);
    store.snapshot();
    store.write(10);
    let newest = store.snapshot();
    store.write(5);
    let mut reports = Vec::new();
    let progress = |progress: Progress<'_>| match progress {
        Progress::Snapshot(path, done) => reports.push(format!("{} {}/{}", path == newest, done.bytes, done.of)),
        Progress::Replayed(records) => reports.push(records.to_string()),
    };
    let restored = restore(store.snapshots.path(), store.log.path(), 2, progress).unwrap();
    let size = fs::metadata(&newest).unwrap().len();
    assert_eq!(reports.first().map(String::as_str), Some("true 0/0"), "reported before the snapshot is read");
    assert!(reports.iter().any(|line| line.starts_with("true ") && line.ends_with(&format!("/{size}"))), "{reports:?}");
    assert_eq!(reports.last().map(String::as_str), Some("5"));
    assert_eq!((restored.tree.last_applied(), restored.recovered.records), (Zxid(25), 5));
    assert_eq!(restored.snapshot.unwrap().0, newest);
}

#[test]
fn the_estimated_length_of_a_replay_lacks_at_most_one_segment() {
    let mut store = Store::new();
    store.write(40);
    // A segment holds at most four of these transactions.
    for (from, range) in [(0, 36..=40), (17, 19..=23), (40, 0..=0)] {
        let estimate = estimate_records_after(store.log.path(), Zxid(from)).unwrap();
        assert!(range.contains(&estimate), "{estimate} after {from}");
    }
}

#[test]
fn a_corrupt_snapshot_is_skipped_and_the_previous_one_is_used() {
    let mut store = Store::new();
    store.write(10);
    let older = store.snapshot();
    store.write(10);
    let newest = store.snapshot();
    store.write(5);
    corrupt(&newest);
    let restored = store.restore().unwrap();
    assert_eq!((restored.snapshot.unwrap().0, restored.tree.last_applied()), (older, Zxid(25)));
    assert_eq!(restored.unusable[0].file, newest);
}

#[test]
fn a_corrupt_snapshot_leaves_nothing_in_the_tree() {
    let mut store = Store::new();
    store.write(5);
    store.snapshot();
    store.write(1);
    // Only the corrupt snapshot has these sessions. They are at the beginning of the file, so they are read
    // before the corruption is found.
    let mut other = Builder::new(1);
    for id in 0..1000 {
        other.session(SessionId(id), 1000);
    }
    *store.tree.write() = other.finish(Zxid(6), Zxid(6), None);
    let newest = store.snapshot();
    flip_in_file(&newest, fs::metadata(&newest).unwrap().len() as usize - 1);
    let restored = store.restore().unwrap();
    assert!(restored.tree.sessions().is_empty());
    assert_eq!(restored.unusable.len(), 1);
}

/// The log is only too short because of the snapshots, so they are to blame.
#[test]
fn if_all_snapshots_are_corrupt_the_newest_of_them_is_named() {
    let mut store = Store::new();
    let mut snapshots = Vec::new();
    for _ in 0..2 {
        store.write(6);
        snapshots.push(store.snapshot());
    }
    store.write(1);
    for path in &store.segments()[..2] {
        fs::remove_file(path).unwrap();
    }
    for path in snapshots.iter() {
        corrupt(path);
    }
    refused(
        store.restore(),
        &[snapshots[1].to_str().unwrap(), "checksum", "newest of 2", "the log alone is not enough"],
    );
}

#[test]
fn zookeeper_2325_snapshots_that_are_gone_are_not_replaced_by_an_empty_tree() {
    let mut store = Store::new();
    store.write(10);
    let snapshot = store.snapshot();
    store.write(10);
    fs::remove_file(&store.segments()[0]).unwrap();
    assert_eq!(store.restore().unwrap().tree.last_applied(), Zxid(20), "the log reaches back to the snapshot");
    fs::remove_file(snapshot).unwrap();
    refused(store.restore(), &["the beginning of the log is missing", "there is no snapshot"]);
}

#[test]
fn a_gap_between_the_snapshot_and_the_log_is_refused() {
    let mut store = Store::new();
    store.write(3);
    store.snapshot();
    store.write(20);
    let segments = store.segments();
    for path in &segments[..3] {
        fs::remove_file(path).unwrap();
    }
    refused(store.restore(), &["log-", "but the snapshot holds only those up to 0x3"]);
}

#[test]
fn a_snapshot_that_needs_more_txns_than_the_log_has_is_refused() {
    let mut store = Store::new();
    store.write(3);
    // It takes a while to write these sessions, and the walk over the nodes begins only after that.
    let mut large = Builder::new(1);
    for id in 0..100_000 {
        large.session(SessionId(id), 1000);
    }
    *store.tree.write() = large.finish(Zxid(3), Zxid(3), None);
    let dir = store.snapshots.path().to_owned();
    let options = SnapshotOptions { rate_limit: 8 << 20, ..snapshots_in(&dir) };
    std::thread::scope(|scope| {
        let snapshot = scope.spawn(|| take(&options, &store.tree, 0, &AtomicBool::new(false)).unwrap().unwrap());
        while fs::read_dir(&dir).unwrap().next().is_none() {
            std::thread::yield_now();
        }
        // This txn is applied to the tree, but the log does not have it.
        let header = TxnHeader { session: SessionId(1), cxid: Xid(1), zxid: Zxid(9), time_ms: 1 };
        store.tree.write().apply(&TxnEntry { header, txn: Txn::Error(-101), digest: None }, None);
        let footer = snapshot.join().unwrap().footer;
        assert_eq!((footer.start, footer.end), (Zxid(3), Zxid(9)));
    });
    refused(store.restore(), &["snapshot-", "up to 0x9", "the log ends at 0x3"]);
}

/// Before, a server whose snapshots were all corrupt, and whose log was empty after a truncation, served an
/// empty tree and voted with it.
#[test]
fn a_restore_that_ends_before_a_corrupt_snapshot_is_refused() {
    let mut store = Store::new();
    store.write(7);
    let snapshot = store.snapshot();
    store.write(1);
    corrupt(&snapshot);
    assert_eq!(store.restore().unwrap().tree.last_applied(), Zxid(8), "the log has the whole history");
    for path in store.segments() {
        fs::remove_file(path).unwrap();
    }
    refused(
        store.restore(),
        &["snapshot-0000000000000007", "without this snapshot the data ends with transaction 0x0"],
    );
}

/// Before, a wrong `chown` made a member give up its history.
#[test]
fn a_snapshot_that_cannot_be_opened_is_not_reported_as_corrupt() {
    let mut store = Store::new();
    store.write(7);
    store.snapshot();
    store.write(1);
    let newest = store.snapshot();
    // Unlike wrong permissions, a loop of symlinks stops root too.
    fs::rename(&newest, store.snapshots.path().join("elsewhere")).unwrap();
    std::os::unix::fs::symlink("snapshot-loop", &newest).unwrap();
    assert!(matches!(store.restore(), Err(StorageError::Io { path, .. }) if path == newest));
}

#[test]
fn files_of_a_newer_version_are_not_reported_as_corrupt() {
    let mut store = Store::new();
    store.write(7);
    store.snapshot();
    store.write(1);
    let snapshot = store.snapshot();
    let segment = store.segments()[0].clone();
    for (path, checked) in [(snapshot, 32), (segment, 36)] {
        let good = fs::read(&path).unwrap();
        let mut newer = good.clone();
        newer[11] += 1;
        let crc = crc32c::crc32c(&newer[..checked]);
        newer[checked..checked + 4].copy_from_slice(&crc.to_be_bytes());
        fs::write(&path, &newer).unwrap();
        assert!(matches!(store.restore(), Err(StorageError::Newer { file, .. }) if file == path));
        fs::write(&path, &good).unwrap();
        assert!(store.restore().is_ok());
    }
}

/// 500 txns of 1 MiB each would take 500 MiB of memory.
#[test]
fn the_txns_that_a_restore_keeps_in_memory_are_bounded_in_bytes() {
    let snapshots = tempdir();
    let log = tempdir();
    let mut life = LogRun::on_device(log.path(), &mode(LogIo::Pwrite, LogSync::None), 4 << 20, 1);
    life.commit_many(80, 1 << 20);
    drop(life);
    let restored = restored(snapshots.path(), log.path());
    let bytes: usize = restored.newest.iter().map(|(_, record)| record.len()).sum();
    assert!((NEWEST_BYTES - (2 << 20)..=NEWEST_BYTES).contains(&bytes), "{bytes}");
    assert_eq!(restored.newest.last().unwrap().0, restored.recovered.last);
}

/// Takes a snapshot during which `count` txns are committed and the next epoch begins. Returns its footer.
fn snapshot_across_an_election(store: &mut Store, count: usize) -> Footer {
    store.write(3);
    let beginning = Beginning::of(&store.tree.read()).unwrap();
    store.write(count);
    let next_epoch = store.tree.read().last_applied().epoch() + 1;
    store.tree.write().begin_epoch(Zxid::new(next_epoch, 0));

    let log = LogDependency { is_durable: |_| true, barrier: SyncBarrier::default() };
    let options = snapshots_in(store.snapshots.path());
    write_from(beginning, &options, &store.tree, 0, &AtomicBool::new(false), log).unwrap().unwrap().footer
}

/// Regression: the snapshot named the beginning of the epoch as its end. No log reaches that, so a restart before the
/// epoch's first transaction quarantined the history.
#[test]
fn a_snapshot_during_which_an_epoch_begins_ends_with_the_last_transaction() {
    for count in [0, 2] {
        let mut store = Store::new();
        let footer = snapshot_across_an_election(&mut store, count);
        assert_eq!(footer.end, store.tree.read().last_txn());
        assert_eq!(store.restore().unwrap().tree.last_applied(), footer.end);
    }
}

#[test]
fn a_snapshot_of_an_earlier_release_that_ends_with_an_epoch_is_restored() {
    let mut store = Store::new();
    mutation::set(Some(Mutation::SnapshotsEndWithAnEpoch));
    let footer = snapshot_across_an_election(&mut store, 2);
    mutation::set(None);
    assert_eq!(footer.end.counter(), 0);

    let restored = store.restore().unwrap().tree;
    assert_eq!(restored.last_applied(), store.tree.read().last_txn());
    assert_eq!(restored.check_whole(), Ok(()));
    assert_eq!(restored.difference(), None);
}
