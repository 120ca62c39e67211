//! A history from the leader replaces the member's own history as a whole, or not at all.

use crate::common::{LogRun, copy, mode, restored, snapshots_in, tempdir, tree_at, write_snapshot};
use corral_engine::disk::files::RealFiles;
use corral_engine::disk::{LogIo, LogSync};
use corral_engine::history::adoption;
use corral_engine::txnlog::segment;
use corral_engine::{Tree, snapshot};
use corral_proto::Zxid;
use parking_lot::RwLock;
use std::path::Path;
use tempfile::TempDir;

/// The tree of the leader's history. Its only txn is older than the last txn of the member, but its epoch is
/// later.
fn theirs() -> RwLock<Tree> {
    let mut tree = tree_at(Zxid(3));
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
            write_snapshot(snapshots.path(), &RwLock::new(restored.tree));
        }
    }
    (snapshots, log)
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
    write_snapshot(&staging, &theirs());
    // First case: the new snapshot did not have its final name yet.
    let unfinished = copy(snapshots.path());
    let their_log = copy(log.path());
    let (_, path) = snapshot::list(&unfinished.path().join("adopted")).unwrap().remove(0);
    std::fs::rename(&path, path.with_file_name("half.new")).unwrap();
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
    write_snapshot(&staging, &Tree::new(1).into());
    adoption::adopt(&snapshots_in(snapshots.path()), log.path(), &theirs(), 0).unwrap();
    assert_eq!(adoption::finish(&RealFiles, snapshots.path(), log.path()).unwrap(), None);
}
