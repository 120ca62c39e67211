//! Members that synchronize with a leader from an awkward state: they must end with the leader's tree, and must never
//! hand on another one.

use corral_engine::Tree;
use corral_engine::disk::files;
use corral_engine::history::adoption::adopt;
use corral_engine::history::epochs::Epochs;
use corral_engine::history::restore::restore;
use corral_engine::snapshot::format::Compression;
use corral_engine::snapshot::fuzzy_range::{FuzzyEnd, FuzzyRange};
use corral_engine::snapshot::writer::SnapshotOptions;
use corral_proto::{SessionId, Txn, TxnEntry, TxnHeader, Xid, Zxid};
use corral_testkit::ensemble::{CORRAL, Ensemble};
use corral_testkit::{connect, create, get};
use parking_lot::RwLock;

/// Leaves member `id` as a crash does right after it has installed a snapshot from a leader that was never established.
/// That leader had the history of member `from` and one more transaction, which no quorum has.
fn install_uncommitted_snapshot(ensemble: &Ensemble, id: usize, from: usize) {
    let dirs_of = |id| (ensemble.dir(id).join("corral-snapshots"), ensemble.dir(id).join("corral-log"));
    let (snapshots, log) = dirs_of(from);
    let mut tree = restore(&snapshots, &log, 1, |_| ()).unwrap().tree;
    let zxid = tree.last_applied().next().unwrap();
    let header = TxnHeader { session: SessionId(7), cxid: Xid(0), zxid, time_ms: 1 };
    tree.apply(&TxnEntry { header, txn: Txn::CreateSession { timeout_ms: 4000 }, digest: None }, None);
    let mut epochs = Epochs::open(files::real(), ensemble.dir(id), Zxid::ZERO).unwrap();
    epochs.promise(zxid.epoch() + 1).unwrap();
    epochs.set_incomplete(true).unwrap();
    let (dir, log) = dirs_of(id);
    let options = SnapshotOptions { files: files::real(), dir, compression: Compression::None, rate_limit: 0 };
    adopt(&options, &log, &RwLock::new(tree), 0).unwrap();
}

/// Regression: the member deleted its only snapshot, served an empty tree, and later handed that tree to the others.
#[test]
fn a_truncation_below_the_only_snapshot_loses_nothing() {
    let mut ensemble = Ensemble::started_in_order(&[&CORRAL; 3], 0, "");
    ensemble.kill(1);
    // The others go on in a later epoch, so that either of them wins an election against member 1.
    ensemble.kill(3);
    ensemble.start(3, &CORRAL);
    ensemble.await_all();
    let mut client = connect(&[ensemble.address(2)]);
    create(&mut client, "/kept", b"acknowledged").unwrap();
    ensemble.kill(3);
    ensemble.kill(2);
    install_uncommitted_snapshot(&ensemble, 1, 2);
    ensemble.start(1, &CORRAL);
    ensemble.start(2, &CORRAL);
    ensemble.await_all();
    let log = ensemble.log_text(1);
    assert!(log.contains("cannot be truncated"), "{log}");
    assert!(!log.contains("was committed"), "{log}");
    assert_eq!(get(&mut connect(&[ensemble.address(1)]), "/kept").as_deref(), Some(&b"acknowledged"[..]));
}

/// Stops a new ensemble, and leaves member 3 as a crash does after it has acknowledged a snapshot from ZooKeeper. A
/// later deletion of `/kept`, which the others have lost, is part of it. `choose_start` gets their epoch and last zxid.
fn with_partial_snapshot(choose_start: fn(u32, Zxid) -> Zxid) -> Ensemble {
    let mut ensemble = Ensemble::started_in_order(&[&CORRAL; 3], 0, "");
    let mut client = connect(&[ensemble.address(1)]);
    create(&mut client, "/kept", b"acknowledged").unwrap();
    ensemble.kill_members(1..=3);
    ensemble.start_each(&[&CORRAL; 3]);
    ensemble.kill_members(1..=3);

    let dir = ensemble.dir(3).join("corral-snapshots");
    let log = ensemble.dir(3).join("corral-log");
    let last = restore(&dir, &log, 1, |_| ()).unwrap().tree.last_applied();
    let mut epochs = Epochs::open(files::real(), ensemble.dir(3), last).unwrap();
    let start = choose_start(epochs.current(), last);
    epochs.set_fuzzy_ranges(&[FuzzyRange { start, end: FuzzyEnd::InEpoch(epochs.current()) }]).unwrap();

    let mut tree = Tree::new(1);
    let header = TxnHeader { session: SessionId(7), cxid: Xid(0), zxid: start, time_ms: 1 };
    tree.apply(&TxnEntry { header, txn: Txn::CreateSession { timeout_ms: 4000 }, digest: None }, None);
    let options = SnapshotOptions { files: files::real(), dir, compression: Compression::None, rate_limit: 0 };
    adopt(&options, &log, &RwLock::new(tree), 0).unwrap();
    ensemble
}

/// Regression: the member was elected, and handed on a tree that had never existed.
#[test]
fn a_member_that_may_have_a_partial_tree_is_no_candidate() {
    let mut ensemble = with_partial_snapshot(|epoch, _| Zxid::new(epoch, 100));
    ensemble.start(3, &CORRAL);
    ensemble.start(1, &CORRAL);
    ensemble.await_log(3, "is no candidate");

    ensemble.start(2, &CORRAL);
    ensemble.await_all();
    assert_eq!(get(&mut connect(&[ensemble.address(3)]), "/kept").as_deref(), Some(&b"acknowledged"[..]));
}

#[test]
fn a_snapshot_from_the_start_of_an_epoch_loses_against_any_member_in_that_epoch() {
    let starts: [fn(u32, Zxid) -> Zxid; 2] = [|_, last| last, |epoch, last| last.max(Zxid::new(epoch, 0))];
    for choose_start in starts {
        let mut ensemble = with_partial_snapshot(choose_start);
        ensemble.start(3, &CORRAL);
        ensemble.start(1, &CORRAL);
        ensemble.await_all();
        assert_eq!(get(&mut connect(&[ensemble.address(3)]), "/kept").as_deref(), Some(&b"acknowledged"[..]));
    }
}

/// Regression: the difference showed only at the next write, and until then the member served its own tree.
#[test]
fn a_wrong_tree_is_replaced_before_the_member_serves() {
    let mut ensemble = Ensemble::started_in_order(&[&CORRAL; 3], 0, "");
    let mut client = connect(&[ensemble.address(1)]);
    create(&mut client, "/node", b"right").unwrap();
    ensemble.kill(1);
    ensemble.alter_tree(1, "/node");
    ensemble.start(1, &CORRAL);
    ensemble.await_serving(1);
    let log = ensemble.log_text(1);
    assert!(
        log.rfind("tree had diverged from the leader's").is_some_and(|at| log[..at].matches("serving in").count() == 1),
        "{log}"
    );
    assert_eq!(get(&mut connect(&[ensemble.address(1)]), "/node").as_deref(), Some(&b"right"[..]));
}

/// Regression: the member was elected for its higher id, and the others took over its tree.
#[test]
fn a_member_that_knows_its_tree_is_wrong_votes_for_another_one() {
    let mut ensemble = Ensemble::started_in_order(&[&CORRAL; 3], 0, "");
    let mut client = connect(&[ensemble.address(3)]);
    create(&mut client, "/node", b"right").unwrap();
    ensemble.kill(1);
    create(&mut client, "/later", b"").unwrap();
    ensemble.kill(3);
    ensemble.kill(2);
    // Member 3 gets a wrong snapshot from before its last transaction, whose digest then shows the difference.
    let own = ensemble.dir(3).join("corral-snapshots");
    let older = ensemble.dir(1).join("corral-snapshots");
    ensemble.alter_tree(1, "/");
    let (_, snapshot) = corral_engine::snapshot::list(&older).unwrap().remove(0);
    std::fs::copy(&snapshot, own.join(snapshot.file_name().unwrap())).unwrap();
    ensemble.start(3, &CORRAL);
    ensemble.await_log(3, "This server will not lead");
    ensemble.start(2, &CORRAL);
    ensemble.await_all();
    assert_eq!(ensemble.leader(), 2);
    assert_eq!(get(&mut connect(&[ensemble.address(3)]), "/"), get(&mut connect(&[ensemble.address(2)]), "/"));
}
