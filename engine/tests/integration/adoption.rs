//! A history from the leader replaces the member's own history as a whole, or not at all.

use crate::common::{LogRun, copy, mode, snapshots_in, tempdir};
use corral_engine::disk::files::RealFiles;
use corral_engine::disk::{LogIo, LogSync};
use corral_engine::history::adoption;
use corral_engine::history::restore::{Restored, restore};
use corral_engine::snapshot::writer::take;
use corral_engine::txnlog::segment;
use corral_engine::{Tree, snapshot};
use corral_proto::{SessionId, Txn, TxnEntry, TxnHeader, Xid, Zxid};
use parking_lot::RwLock;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use tempfile::TempDir;

/// The tree of the leader's history. Its only txn is older than the last txn of the member, but its epoch is
/// later.
fn theirs() -> RwLock<Tree> {
    let mut tree = Tree::new(1);
    let header = TxnHeader { session: SessionId(9), cxid: Xid(0), zxid: Zxid(3), time_ms: 1 };
    tree.apply(&TxnEntry { header, txn: Txn::CreateSession { timeout_ms: 9000 }, digest: None }, None);
    tree.begin_epoch(Zxid::new(7, 0));
    RwLock::new(tree)
}

/// A member with a log of 12 txns and a snapshot of the first 6.
fn own() -> (TempDir, TempDir) {
    let snapshots = tempdir();
    let log = tempdir();
    let mode = mode(LogIo::Pwrite, LogSync::None);
    for _ in 0..2 {
        let mut life = LogRun::on_device(log.path(), &mode, 32 << 10, 1);
        for _ in 0..6 {
            life.append(3000);
        }
        life.settle();
        drop(life);
        let restored = restored(snapshots.path(), log.path());
        if snapshot::list(snapshots.path()).unwrap().is_empty() {
            snapshot_of(snapshots.path(), &RwLock::new(restored.tree));
        }
    }
    (snapshots, log)
}

fn snapshot_of(dir: &Path, tree: &RwLock<Tree>) {
    take(&snapshots_in(dir), tree, 0, &AtomicBool::new(false)).unwrap();
}

fn restored(snapshots: &Path, log: &Path) -> Restored {
    restore(snapshots, log, 1, |_| ()).unwrap()
}

#[track_caller]
fn check_theirs(snapshots: &Path, log: &Path) {
    let restored = restored(snapshots, log);
    assert_eq!(restored.tree.last_applied(), Zxid::new(7, 0));
    assert_eq!((restored.tree.sessions(), restored.recovered.records), (theirs().read().sessions(), 0));
    let left: Vec<u64> =
        segment::list(log).unwrap().into_iter().map(|(_, path)| path.metadata().unwrap().len()).collect();
    assert_eq!(left, [4096], "the old log is deleted, and an empty one is not missing");
}

/// The name of a snapshot is the last zxid that its tree has applied, not the last zxid of the old log.
#[test]
fn zookeeper_582_a_history_that_was_taken_over_is_named_after_its_own_end() {
    let (snapshots, log) = own();
    adoption::adopt(&snapshots_in(snapshots.path()), log.path(), &theirs(), 0).unwrap();
    let named: Vec<Zxid> = snapshot::list(snapshots.path()).unwrap().into_iter().map(|(zxid, _)| zxid).collect();
    assert_eq!(named, [Zxid::new(7, 0)]);
    check_theirs(snapshots.path(), log.path());
    assert_eq!(
        adoption::finish(&RealFiles, snapshots.path(), log.path()).unwrap(),
        None,
        "there is nothing left to finish"
    );
}

/// Regression: no segment was left, so a start right after that gave up the vote.
#[test]
fn a_log_whose_headers_are_all_corrupt_is_replaced_by_an_empty_one() {
    let (snapshots, log) = own();
    for (_, path) in segment::list(log.path()).unwrap() {
        std::fs::write(path, [0xff; 8192]).unwrap();
    }
    adoption::adopt(&snapshots_in(snapshots.path()), log.path(), &theirs(), 0).unwrap();
    check_theirs(snapshots.path(), log.path());
}

/// The new history counts from the moment at which its snapshot is durable. A crash before that leaves the
/// complete old history.
#[test]
fn zookeeper_2872_a_crash_leaves_the_old_history_or_the_new_one() {
    let (snapshots, log) = own();
    let staging = snapshots.path().join("adopted");
    std::fs::create_dir(&staging).unwrap();
    snapshot_of(&staging, &theirs());
    // First case: the new snapshot did not have its final name yet.
    let unfinished = tempdir();
    let their_log = copy(log.path());
    for (_, path) in snapshot::list(snapshots.path()).unwrap() {
        std::fs::copy(&path, unfinished.path().join(path.file_name().unwrap())).unwrap();
    }
    std::fs::create_dir(unfinished.path().join("adopted")).unwrap();
    let (_, path) = snapshot::list(&staging).unwrap().remove(0);
    std::fs::copy(&path, unfinished.path().join("adopted/half.new")).unwrap();
    assert_eq!(adoption::finish(&RealFiles, unfinished.path(), their_log.path()).unwrap(), None);
    assert_eq!(restored(unfinished.path(), their_log.path()).tree.last_applied(), Zxid(12));
    // Second case: a part of the old log was already deleted.
    let (_, newest) = segment::list(log.path()).unwrap().pop().unwrap();
    std::fs::remove_file(newest).unwrap();
    assert_eq!(adoption::finish(&RealFiles, snapshots.path(), log.path()).unwrap(), Some(Zxid::new(7, 0)));
    check_theirs(snapshots.path(), log.path());
}

/// Regression: the earlier snapshot stayed staged, and replaced the whole history at the next start.
#[test]
fn an_adoption_after_an_interrupted_one_leaves_nothing_staged() {
    let (snapshots, log) = own();
    let staging = snapshots.path().join("adopted");
    std::fs::create_dir(&staging).unwrap();
    snapshot_of(&staging, &Tree::new(1).into());
    adoption::adopt(&snapshots_in(snapshots.path()), log.path(), &theirs(), 0).unwrap();
    assert_eq!(adoption::finish(&RealFiles, snapshots.path(), log.path()).unwrap(), None);
}
