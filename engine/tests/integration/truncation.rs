//! Histories are truncated repeatedly, in the middle of batches, segments and lives. The remaining history must be
//! exact. Txns that were dropped must never come back, not even through a snapshot.

use crate::common::{
    LogRun, assert_same, contents, flip_in_file, is_closed_as_empty, log_options, memory_dir, open_log, plain_mode,
    read_back_after, restored, snapshots_in, write_snapshot,
};
use corral_engine::disk::device::Device;
use corral_engine::disk::simulated::SimulatedDisk;
use corral_engine::disk::{BlockSize, WriteMode};
use corral_engine::history::adoption::adopt;
use corral_engine::history::restore::Restored;
use corral_engine::history::truncation::{truncate, truncate_unapplied};
use corral_engine::txnlog::{LogOptions, recover_after, segment};
use corral_engine::{StorageError, Tree, snapshot};
use corral_proto::txn::CreateTxn;
use corral_proto::{AclList, SessionId, Txn, TxnEntry, TxnHeader, Xid, Zxid};
use parking_lot::RwLock;
use proptest::prelude::*;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

const SEGMENT_BYTES: u64 = 32 << 10;

/// The directories of a server, and the history that they must contain.
struct Store {
    snapshots: TempDir,
    log: TempDir,
    history: Vec<Vec<u8>>,
    /// The log begins after this many records. A snapshot has the earlier ones.
    from: usize,
    mode: WriteMode,
}

impl Store {
    fn new() -> Store {
        Store { snapshots: memory_dir(), log: memory_dir(), history: Vec::new(), from: 0, mode: plain_mode() }
    }

    fn options(&self) -> LogOptions {
        LogOptions { mode: self.mode.clone(), ..log_options(self.log.path(), SEGMENT_BYTES) }
    }

    /// Runs one life that writes these batches. Each pair has the number of records and the bytes of data in
    /// each. Every life uses another block size than the life before.
    fn write(&mut self, batches: &[(usize, usize)]) {
        self.mode.block = BlockSize::new(self.mode.block.bytes() as u32 / 4).unwrap_or(BlockSize::LARGEST);
        let device = Device::open(&self.mode).unwrap();
        let mut life = LogRun::after(self.log.path(), self.from, device, &self.mode, SEGMENT_BYTES, 1);
        assert_same(&life.history[self.from..], &self.history[self.from..], "at the start of a life");
        life.history = std::mem::take(&mut self.history);
        for (records, len) in batches {
            for _ in 0..*records {
                life.append(*len);
            }
            life.settle();
        }
        self.history = life.end();
    }

    fn tree(&self) -> Tree {
        let mut tree = Tree::new(1);
        for bytes in &self.history {
            drop(tree.apply(&TxnEntry::decode(bytes).unwrap(), None));
        }
        tree
    }

    fn snapshot(&self) {
        write_snapshot(self.snapshots.path(), &RwLock::new(self.tree()));
    }

    /// Replaces the snapshots and the log with a leader's tree.
    fn adopt(&self, tree: Tree) {
        adopt(&snapshots_in(self.snapshots.path()), self.log.path(), &RwLock::new(tree), 0).unwrap();
    }

    #[track_caller]
    fn assert_refused(&self, upto: Zxid) {
        let before = (contents(self.log.path()), self.snapshots());
        let refused = truncate(self.snapshots.path(), &self.options(), upto).unwrap_err();
        let expected = format!("truncated to {upto}");
        assert!(matches!(&refused, StorageError::Refused { why, .. } if why.contains(&expected)), "{refused}");
        assert_eq!((contents(self.log.path()), self.snapshots()), before, "nothing was changed");
    }

    fn truncate(&mut self, upto: usize) {
        let snapshots = self.snapshots();
        let cut = truncate(self.snapshots.path(), &self.options(), Zxid(upto as i64)).unwrap();
        assert_eq!(cut.records as usize, self.history.len().saturating_sub(upto));
        let (left, gone): (Vec<Zxid>, Vec<Zxid>) = snapshots.iter().partition(|start| start.0 as usize <= upto);
        assert_eq!(cut.snapshots.len(), gone.len());
        let is_empty = segment::list(self.log.path()).unwrap().iter().all(|(_, path)| is_closed_as_empty(path));
        if cut.records > 0 && is_empty {
            // Nothing of the log was kept, so a new snapshot has the whole history.
            self.from = upto;
            assert_eq!(self.snapshots(), [Zxid(upto as i64)]);
        } else {
            assert_eq!(self.snapshots(), left);
        }
        self.history.truncate(upto);
        self.check();
    }

    fn restore(&self) -> Restored {
        restored(self.snapshots.path(), self.log.path())
    }

    fn snapshots(&self) -> Vec<Zxid> {
        snapshot::list(self.snapshots.path()).unwrap().into_iter().map(|(start, _)| start).collect()
    }

    /// Checks the log alone, and then a restore from the newest snapshot and the log.
    fn check(&self) {
        let (found, _) = read_back_after(self.log.path(), self.from).unwrap();
        assert_same(&found[self.from..], &self.history[self.from..], "the log");
        assert_eq!(self.restore().tree.last_applied(), Zxid(self.history.len() as i64));
    }
}

/// Records that are appended after a cut can be read, and a cut may affect several files (ZOOKEEPER-1154 and
/// ZOOKEEPER-1156).
#[test]
fn zookeeper_1489_a_cut_in_a_batch_between_batches_and_between_segments_is_exact() {
    for upto in 0..=24 {
        let mut store = Store::new();
        // Eight batches of three records. Two batches fill a segment.
        store.write(&[(3, 4000); 8]);
        assert!(segment::list(store.log.path()).unwrap().len() >= 4);
        store.truncate(upto);
        // A second cut to the same zxid changes nothing.
        let before = contents(store.log.path());
        store.truncate(upto);
        assert_eq!(contents(store.log.path()), before);
        store.write(&[(2, 100); 3]);
        store.check();
    }
}

#[test]
fn an_unapplied_tail_is_cut_as_a_full_recovery_would_find_it() {
    for upto in 0..=24 {
        let mut store = Store::new();
        store.write(&[(3, 4000); 8]);
        let before = contents(store.log.path());
        let Some((records, rest)) = truncate_unapplied(store.snapshots.path(), &store.options(), Zxid(upto)).unwrap()
        else {
            assert!(matches!(upto, 0 | 24), "{upto}");
            assert_eq!(contents(store.log.path()), before);
            continue;
        };

        let whole = recover_after(store.log.path(), Zxid::ZERO, |_| ()).unwrap();
        assert_eq!((records as i64, rest.last), (24 - upto, Zxid(upto)));
        assert_eq!(
            (rest.end, rest.end_crc, rest.extents, rest.unused),
            (whole.end, whole.end_crc, whole.extents, whole.unused)
        );

        store.history.truncate(upto as usize);
        store.write(&[(2, 100); 3]);
        store.check();
    }
}

/// Apache's servers load a snapshot again although it has txns that were cut off. Their tracker has no issue for
/// this.
#[test]
fn what_was_cut_off_never_comes_back_through_a_snapshot() {
    let mut store = Store::new();
    store.write(&[(1, 100); 5]);
    store.snapshot();
    store.write(&[(1, 100); 5]);
    store.snapshot();
    store.truncate(7);
    assert_eq!(store.snapshots(), [Zxid(5)], "the snapshot with more txns is deleted");
    store.write(&[(1, 100); 5]);
    store.check();
}

/// The first cut leaves the old batch in its file and replaces it with a batch in a new segment. Before, the
/// second cut deleted only the new segment, and the old batch came back.
#[test]
fn txns_do_not_come_back_when_a_second_cut_removes_the_first_one() {
    let mut store = Store::new();
    store.write(&[(3, 100)]);
    store.snapshot();
    store.write(&[(3, 100)]);
    store.truncate(5);
    store.truncate(3);
    store.write(&[(2, 100)]);
    store.check();
}

/// The simulator found this case. A learner had a snapshot of the beginning of epoch 5, and had then logged
/// txns that no quorum had. It had to cut them off, back to the last txn of epoch 4. But nothing on its disk
/// has the zxid of that txn.
#[test]
fn a_snapshot_of_the_beginning_of_an_epoch_covers_everything_before_it() {
    let mut store = Store::new();
    store.write(&[(1, 100); 4]);
    // The leader's history replaces the member's log. It has the same four txns, and then a new epoch without txns.
    let mut tree = store.tree();
    let beginning = Zxid::new(5, 0);
    tree.begin_epoch(beginning);
    store.adopt(tree);
    let recovered = recover_after(store.log.path(), beginning, |_| ()).unwrap();
    let device = Device::open(&store.mode).unwrap();
    let (mut log, ready) = open_log(&store.options(), device, &recovered);
    for counter in 1..=3 {
        let header = TxnHeader { session: SessionId(7), cxid: Xid(0), zxid: Zxid::new(5, counter), time_ms: 1 };
        log.group
            .append(&TxnEntry { header, txn: Txn::CreateSession { timeout_ms: 4000 }, digest: None }, Duration::ZERO);
    }
    log.flush_blocking(&ready).unwrap();
    drop(log);
    for (upto, records, end) in
        [(Zxid::new(5, 1), 2, Zxid::new(5, 1)), (Zxid(4), 1, beginning), (Zxid(4), 0, beginning)]
    {
        let cut = truncate(store.snapshots.path(), &store.options(), upto).unwrap();
        assert_eq!((cut.records, cut.snapshots, cut.base), (records, vec![], beginning));
        let restored = store.restore();
        assert_eq!((restored.tree.last_applied(), restored.recovered.last), (end, end));
    }
}

#[test]
fn a_log_without_its_beginning_is_cut_back_no_further_than_to_a_snapshot() {
    let mut store = Store::new();
    store.write(&[(1, 7000); 6]);
    store.snapshot();
    store.write(&[(1, 7000); 8]);
    store.snapshot();
    std::fs::remove_file(&segment::list(store.log.path()).unwrap()[0].1).unwrap();
    store.assert_refused(Zxid(5));
    truncate(store.snapshots.path(), &store.options(), Zxid(6)).unwrap();
    let restored = store.restore();
    assert_eq!((restored.tree.last_applied(), restored.recovered.records), (Zxid(6), 0));
}

/// Regression: an empty log counted as a log that reaches back to its beginning, so the only snapshot was deleted, and
/// the member went on with an empty tree.
#[test]
fn a_leaders_snapshot_is_not_deleted_by_a_truncation_below_it() {
    let mut store = Store::new();
    store.write(&[(1, 100); 4]);
    store.adopt(store.tree());
    store.assert_refused(Zxid(3));
    assert_eq!(store.restore().tree.last_applied(), Zxid(4));
}

/// Regression: the log then ended before the corruption, and the server refused it: the snapshot held more.
#[test]
fn a_cut_right_behind_corruption_that_a_snapshot_covers_keeps_the_snapshot() {
    let mut store = Store::new();
    store.write(&[(3, 100), (4, 100), (3, 100)]);
    let later = store.history.split_off(7);
    store.snapshot();
    store.history.extend(later);
    let (_, path) = segment::list(store.log.path()).unwrap().remove(0);
    let bytes = std::fs::read(&path).unwrap();
    let corrupt = &store.history[4];
    let at = bytes.windows(corrupt.len()).position(|part| part == corrupt).expect("the segment has the record");
    flip_in_file(&path, at);
    let cut = truncate(store.snapshots.path(), &store.options(), Zxid(7)).unwrap();
    assert_eq!((cut.records, cut.base), (3, Zxid(7)));
    assert_eq!(store.restore().tree.last_applied(), Zxid(7));
}

/// A server that continues after such an error would have a different history from its leader.
#[test]
fn zookeeper_3701_a_cut_that_cannot_be_made_is_an_error_and_changes_nothing() {
    let mut store = Store::new();
    store.write(&[(3, 500); 4]);
    let newest = segment::list(store.log.path()).unwrap().last().unwrap().0;
    // A directory has the name of the file that the cut must write.
    let blocked = store.log.path().join(format!("{}.new", segment::file_name(newest + 1)));
    std::fs::create_dir(&blocked).unwrap();
    let failed = truncate(store.snapshots.path(), &store.options(), Zxid(4)).unwrap_err();
    assert!(failed.to_string().contains(&segment::file_name(newest + 1)), "{failed}");
    std::fs::remove_dir(&blocked).unwrap();
    store.check();
    store.truncate(4);
    store.check();
}

#[derive(Clone, Debug)]
enum Step {
    Write(Vec<(usize, usize)>),
    Snapshot,
    /// Cut the history back to this many thousandths.
    Truncate(usize),
    Restart,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let batches = prop::collection::vec((1..5usize, 0..6000usize), 1..8);
    let step = prop_oneof![
        4 => batches.prop_map(Step::Write),
        1 => Just(Step::Snapshot),
        3 => (0..=1000usize).prop_map(Step::Truncate),
        1 => Just(Step::Restart),
    ];
    prop::collection::vec(step, 1..12)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 150, ..ProptestConfig::default() })]

    #[test]
    fn any_sequence_of_writes_restarts_snapshots_and_cuts_leaves_the_exact_history(steps in steps()) {
        let mut store = Store::new();
        for step in steps {
            match step {
                Step::Write(batches) => store.write(&batches),
                Step::Snapshot => store.snapshot(),
                // Not further back than `from`: the log has nothing before that.
                Step::Truncate(part) => store.truncate(store.from.max((store.history.len() * part).div_ceil(1000))),
                Step::Restart => store.write(&[]),
            }
            store.check();
        }
    }
}

/// Before, the cut linked the snapshot into the directory `adopted` and then deleted the old name piece by piece.
/// This truncated the file under both names. No log was left, and the next start served an empty tree.
#[test]
fn a_cut_back_to_a_large_snapshot_keeps_the_snapshot_complete() {
    let store = Store::new();
    let snapshots = store.snapshots.path();
    let log = store.log.path();
    let mut tree = Tree::new(1);
    let data = vec![7; 8000];
    for zxid in 1..=1500 {
        let path = format!("/{zxid}");
        let txn =
            CreateTxn { path: &path, data: Some(&data), acl: AclList::OPEN, ephemeral: false, parent_cversion: zxid };
        let header = TxnHeader { session: SessionId(1), cxid: Xid(1), zxid: Zxid(zxid.into()), time_ms: 1 };
        tree.apply(&TxnEntry { header, txn: Txn::Create(txn), digest: None }, None);
    }
    let nodes = tree.len();
    store.adopt(tree);
    let path = snapshot::list(snapshots).unwrap()[0].1.clone();
    assert!(path.metadata().unwrap().len() > 10 << 20);
    let device = Device::open(&store.mode).unwrap();
    let mut life = LogRun::after(log, 1500, device, &store.mode, SEGMENT_BYTES, 1);
    life.commit_many(3, 100);
    drop(life);
    let cut = truncate(snapshots, &store.options(), Zxid(1500)).unwrap();
    assert_eq!(cut.records, 3);
    let restored = restored(snapshots, log);
    assert_eq!((restored.tree.last_applied(), restored.tree.len()), (Zxid(1500), nodes));
}

#[test]
fn a_truncation_on_a_nearly_full_disk_needs_space_for_exactly_the_kept_batch() {
    struct Case {
        kept_bytes: usize,
        free_bytes: u64,
        fits: bool,
    }

    let cases = [
        Case { kept_bytes: 700_000, free_bytes: 900_000, fits: true },
        Case { kept_bytes: 700_000, free_bytes: 600_000, fits: false },
        Case { kept_bytes: 10, free_bytes: 20_000, fits: true },
    ];
    for Case { kept_bytes, free_bytes, fits } in cases {
        let mut store = Store::new();
        store.write(&[(1, kept_bytes), (1, 10)]);
        let upto = TxnEntry::decode(&store.history[0]).unwrap().header.zxid;

        let disk = SimulatedDisk::new(store.log.path(), 1);
        disk.set_free_space(free_bytes);
        let options = LogOptions { files: Arc::new(disk), segment_bytes: 4 << 20, ..store.options() };
        let result = truncate_unapplied(store.snapshots.path(), &options, upto);

        assert_eq!(result.is_ok(), fits, "{result:?}");
        let remaining = recover_after(store.log.path(), Zxid::ZERO, |_| ()).unwrap();
        assert_eq!(remaining.records, if fits { 1 } else { 2 });
    }
}
