//! A failure at every single step of each operation that changes the history on a disk: the power fails, or the
//! system refuses a call. Afterwards the disk has either the old history or the new one.
//!
//! **Not here**: appends to the log (`power_loss.rs`), long sequences of events (the simulator).

use crate::common::{
    copy, log_options, memory_dir, plain_mode, restored, segment_factory, snapshots_in, tree_at, write_log,
    write_snapshot,
};
use corral_engine::disk::cold_read::Series;
use corral_engine::disk::files::{Files, RealFiles, real};
use corral_engine::disk::removal;
use corral_engine::disk::simulated::SimulatedDisk;
use corral_engine::disk::{BlockSize, WriteMode};
use corral_engine::history::adoption::{self, adopt};
use corral_engine::history::base_snapshot::is_before;
use corral_engine::history::compaction::compact;
use corral_engine::history::epochs::Epochs;
use corral_engine::history::high_water_mark::HighWaterMark;
use corral_engine::history::identity::Identity;
use corral_engine::history::retention::retain;
use corral_engine::history::truncation::truncate;
use corral_engine::snapshot::writer::{SnapshotOptions, take};
use corral_engine::txnlog::allocator::SegmentAllocator;
use corral_engine::txnlog::{LogOptions, recover, recover_after, segment};
use corral_engine::{StorageError, Tree, snapshot};
use corral_proto::Zxid;
use parking_lot::RwLock;
use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tempfile::TempDir;

const SEGMENT_BYTES: u64 = 32 << 10;
/// The number of random outcomes of a power loss that are tested for each step.
const DRAWS: u64 = 16;
/// The last zxid of the history with which every test begins.
const OLD: Zxid = Zxid(12);

/// The directories of a server, and the block size in which it writes its log.
struct Home(TempDir, BlockSize);

impl Home {
    fn log(&self) -> PathBuf {
        self.0.path().join("log")
    }

    fn snapshots(&self) -> PathBuf {
        self.0.path().join("snapshots")
    }

    fn snapshot_options(&self, files: Arc<dyn Files>) -> SnapshotOptions {
        SnapshotOptions { files, ..snapshots_in(&self.snapshots()) }
    }

    fn log_options(&self, files: Arc<dyn Files>) -> LogOptions {
        let mode = WriteMode { block: self.1, ..plain_mode() };
        LogOptions { files, mode, ..log_options(&self.log(), SEGMENT_BYTES) }
    }

    fn tree(&self) -> RwLock<Tree> {
        RwLock::new(restored(&self.snapshots(), &self.log()).tree)
    }

    /// Both directories without any files.
    fn empty() -> Home {
        let home = Home(memory_dir(), BlockSize::DEFAULT);
        for dir in [home.log(), home.snapshots()].iter() {
            fs::create_dir(dir).unwrap();
        }
        home
    }

    /// A history of 12 txns in three lives and several segments, with a snapshot after 3 txns and another after
    /// 6.
    fn new() -> Home {
        let home = Home::empty();
        for _ in 0..2 {
            write_log(&home.log(), SEGMENT_BYTES, 3, 6000);
            write_snapshot(&home.snapshots(), &home.tree());
        }
        write_log(&home.log(), SEGMENT_BYTES, 6, 6000);
        assert_eq!(home.end(), OLD);
        home
    }

    fn copy(&self) -> Home {
        Home(copy(self.0.path()), BlockSize::DEFAULT)
    }

    /// Restores the history as the start of a server does, and returns its last zxid.
    fn end(&self) -> Zxid {
        adoption::finish(&RealFiles, &self.snapshots(), &self.log()).unwrap();
        restored(&self.snapshots(), &self.log()).tree.last_applied()
    }
}

/// Runs `work` on copies of `home`. First, the power fails at each of its steps, and after the last one. Then
/// the system refuses each step, and the power fails after that, or after another attempt. `check` gets the
/// directories, and whether `work` reported success.
fn at_every_step(
    home: &Home,
    work: impl Fn(&Home, Arc<dyn Files>) -> Result<(), StorageError>,
    check: impl Fn(&Home, bool),
) {
    let mut steps = 0;
    let mut is_done = false;
    while !is_done {
        for draw in 0..DRAWS {
            let mut home = home.copy();
            home.1 = BlockSize::SIZES[draw as usize % BlockSize::SIZES.len()];
            let sim_disk = SimulatedDisk::new(home.0.path(), draw);
            sim_disk.set_physical(home.1);
            sim_disk.cut_power_after(Some(steps));

            is_done = work(&home, Arc::new(sim_disk.clone())).is_ok();
            assert!(is_done || !sim_disk.has_power(), "only the power failure stops the work");
            sim_disk.lose_power();
            check(&home, is_done);
        }
        steps += 1;
    }
    assert!(steps > 3, "the work has too few steps");

    for step in 0..steps {
        for kind in [ErrorKind::Other, ErrorKind::StorageFull, ErrorKind::PermissionDenied] {
            let home = home.copy();
            let sim_disk = SimulatedDisk::new(home.0.path(), 1);
            sim_disk.set_fault(Some((step, kind)));

            let outcome = work(&home, Arc::new(sim_disk.clone()));
            if let Err(error) = &outcome {
                let is_full = matches!(error, StorageError::Full { .. });
                assert_eq!(is_full, kind == ErrorKind::StorageFull, "{error}");
                assert!(
                    is_full || matches!(error, StorageError::Io { .. }),
                    "a refused call is not corruption: {error}"
                );
            }
            check(&home, outcome.is_ok());

            // Then the power fails too.
            sim_disk.set_fault(None);
            sim_disk.lose_power();
            check(&home, outcome.is_ok());
        }

        // Another attempt finds what the first one has left, and that need not be durable.
        for draw in 0..DRAWS / 2 {
            let home = home.copy();
            let sim_disk = SimulatedDisk::new(home.0.path(), draw);
            sim_disk.set_fault(Some((step, ErrorKind::StorageFull)));

            let attempt = || work(&home, Arc::new(sim_disk.clone())).is_ok();
            let is_done = attempt() || attempt();
            sim_disk.lose_power();
            check(&home, is_done);
        }
    }
}

/// Checks that `work` changes the history from [`OLD`] to `new`. Until `work` is done, the disk may have either
/// history. After that it must have the new one.
fn changes(work: impl Fn(&Home, Arc<dyn Files>) -> Result<(), StorageError>, new: Zxid) {
    at_every_step(&Home::new(), work, |home, is_done| {
        let end = home.end();
        assert!(end == new || (!is_done && end == OLD), "the history ends with {end}, done: {is_done}");
        assert_eq!(home.end(), end, "another start gives the same end");
    });
}

#[test]
fn a_snapshot_does_not_change_the_history() {
    let snapshot =
        |home: &Home, files| take(&home.snapshot_options(files), &home.tree(), 0, &AtomicBool::new(false)).map(drop);
    changes(snapshot, OLD);
}

#[test]
fn a_compaction_does_not_change_the_history() {
    let home = Home::empty();
    write_log(&home.log(), SEGMENT_BYTES, OLD.0 as usize, 100);
    let oldest = |home: &Home| segment::list(&home.log()).unwrap().remove(0).1;
    let compaction = |home: &Home, files: Arc<dyn Files>| {
        compact(&*files, &oldest(home), &mut Series::new(0, Arc::default())).map(drop)
    };
    at_every_step(&home, compaction, |home, _| assert_eq!(home.end(), OLD));
    compaction(&home, real()).unwrap();
    assert!(oldest(&home).metadata().unwrap().len() < SEGMENT_BYTES / 8);
}

#[test]
fn retention_does_not_change_the_history() {
    let retention = |home: &Home, files: Arc<dyn Files>| {
        let log_dir = home.log();
        let failed = |source| StorageError::io("let go of", &log_dir)(source);
        let snapshots = snapshot::list(&home.snapshots())?;
        let (old, release_log_upto) = retain(&snapshots, &[], 1);
        for (_, path) in old {
            removal::remove(&*files, path).map_err(failed)?;
        }
        let recovered = recover(&home.log(), |_| ())?;
        let release_log_upto = release_log_upto.expect("a snapshot is kept");
        let segments =
            recovered.used.iter().filter(|(_, last)| *last <= release_log_upto).map(|(path, _)| path.clone());
        // `release` only logs a warning if a deletion fails. So the test looks at the files itself.
        let segments: Vec<PathBuf> = segments.collect();
        assert!(!segments.is_empty());
        let mut factory = segment_factory(&home.log_options(files.clone()));
        factory.release(segments.clone(), Vec::new());
        while factory.chore() {}
        if !segments.iter().any(|path| path.exists()) {
            files.sync_dir(&home.log()).map_err(failed)
        } else {
            Err(failed(ErrorKind::Other.into()))
        }
    };
    changes(retention, OLD);
}

#[test]
fn opening_the_log_does_not_change_the_history() {
    let resume = |home: &Home, files| {
        let mut recovered = recover(&home.log(), |_| ())?;
        let mut factory = segment_factory(&home.log_options(files));
        factory.resume(&mut recovered)?;
        factory.make(recovered.next_segment, SEGMENT_BYTES).map(drop)
    };
    changes(resume, OLD);
}

/// After an import, or in an idle member that has taken over a leader's history, the log is empty. It must not look
/// like one that is missing, whenever the next run ends.
#[test]
fn an_empty_log_is_never_without_a_segment() {
    let home = Home::empty();
    let mut tree = Tree::new(1);
    tree.begin_epoch(Zxid::new(7, 0));
    write_snapshot(&home.snapshots(), &RwLock::new(tree));
    segment_factory(&home.log_options(real())).make(1, SEGMENT_BYTES).unwrap();
    // On a full disk there is no next segment.
    for has_capacity in [true, false] {
        let resume = |home: &Home, files: Arc<dyn Files>| {
            let mut recovered = recover_after(&home.log(), Zxid::new(7, 0), |_| ())?;
            let mut factory = segment_factory(&home.log_options(files.clone()));
            factory.resume(&mut recovered)?;
            if has_capacity {
                factory.make(recovered.next_segment, SEGMENT_BYTES)?;
            }
            while factory.chore() {}
            // Errors in chores are only logged.
            files.sync_dir(&home.snapshots()).map_err(StorageError::io("sync", &home.snapshots()))
        };
        at_every_step(&home, resume, |home, _| {
            assert!(!segment::list(&home.log()).unwrap().is_empty());
            assert_eq!(home.end(), Zxid::new(7, 0));
        });
    }
}

/// A new run makes its first segments, of which the second is filled while the first is used. Meanwhile it frees the
/// space behind the old end, and releases segments of its own.
#[test]
fn segments_that_come_and_go_do_not_change_the_history() {
    let run = |home: &Home, files: Arc<dyn Files>| {
        let mut recovered = recover(&home.log(), |_| ())?;
        let mut factory = segment_factory(&home.log_options(files.clone()));
        factory.resume(&mut recovered)?;
        let (mut supply, maker) = SegmentAllocator::new(4 * SEGMENT_BYTES, recovered.next_segment);
        for _ in 0..3 {
            for used in 0..=8 {
                supply.record_usage(used, 8, 0);
                maker.step(&mut factory);
            }
            supply.poll(Duration::ZERO);
            let taken = supply.take(4096);
            supply.release(taken.into_iter().map(|segment| segment.path).collect(), Vec::new());
        }
        while maker.step(&mut factory) {}
        // Failures above are only logged or reported to the log.
        files.sync_dir(&home.log()).map_err(StorageError::io("sync", &home.log()))
    };
    changes(run, OLD);
}

#[test]
fn another_history_replaces_the_old_one_as_a_whole_or_not_at_all() {
    // First a shorter history: no txn of the old log may come back after its end. Then a history of a later
    // epoch.
    for end in [Zxid(3), Zxid::new(7, 0)] {
        let take_over = |home: &Home, files| {
            let mut tree = tree_at(Zxid(3));
            if end > Zxid(3) {
                tree.begin_epoch(end);
            }
            adopt(&home.snapshot_options(files), &home.log(), &RwLock::new(tree), 0)
        };
        changes(take_over, end);
    }
}

#[test]
fn a_history_is_cut_back_or_stays_as_it_was() {
    // Zxid 9 is in the middle of the log, 6 is the end of a snapshot, and 2 is before all snapshots.
    for upto in [9, 6, 2] {
        let cut = |home: &Home, files| truncate(&home.snapshots(), &home.log_options(files), Zxid(upto)).map(drop);
        changes(cut, Zxid(upto));
    }
}

/// A member on a full disk waits, tries again, and goes on. Regression: the next start completed the first attempt, and
/// deleted what was logged after the second one.
#[test]
fn a_cut_that_is_tried_again_leaves_nothing_for_the_next_start() {
    let whole = Home::new();
    for step in 0.. {
        let home = whole.copy();
        let sim_disk = SimulatedDisk::new(home.0.path(), 1);
        sim_disk.set_fault(Some((step, ErrorKind::StorageFull)));
        let log = home.log_options(Arc::new(sim_disk.clone()));
        let cut = || truncate(&home.snapshots(), &log, Zxid(6));
        cut().or_else(|_| cut()).unwrap_or_else(|error| panic!("after a failure at step {step}: {error}"));
        let left = adoption::finish(&RealFiles, &home.snapshots(), &home.log()).unwrap();
        assert_eq!((left, home.end()), (None, Zxid(6)), "after a failure at step {step}");
        if sim_disk.has_fault() {
            break;
        }
    }
}

/// A full data disk must not keep a member out of an election. And a copy that was made with hard links before an
/// upgrade is the way back.
#[test]
fn epochs_change_on_a_full_disk_and_never_in_a_copy() {
    let home = memory_dir();
    let [dir, copy] = ["data", "copy"].map(|name| home.path().join(name));
    for dir in [&dir, &copy].iter() {
        fs::create_dir(dir).unwrap();
    }
    let sim_disk = SimulatedDisk::new(home.path(), 1);
    let mut epochs = Epochs::open(Arc::new(sim_disk.clone()), &dir, Zxid::new(3, 1)).unwrap();
    let mut lead = |epoch| epochs.promise(epoch).and_then(|()| epochs.take_over(epoch));
    sim_disk.set_free_space(0);
    for epoch in 4..8 {
        lead(epoch).unwrap();
    }
    for entry in fs::read_dir(&dir).unwrap() {
        let entry = entry.unwrap();
        fs::hard_link(entry.path(), copy.join(entry.file_name())).unwrap();
    }
    sim_disk.settle();
    assert!(matches!(lead(8), Err(StorageError::Full { .. })), "the space belongs to the copy, too");
    sim_disk.set_free_space(u64::MAX);
    for epoch in 8..10 {
        lead(epoch).unwrap();
    }
    sim_disk.set_free_space(0);
    lead(10).expect("there is a spare again");
    let current = |dir| Epochs::open(real(), dir, Zxid::new(3, 1)).unwrap().current();
    assert_eq!((current(&dir), current(&copy)), (10, 7));
}

#[test]
fn a_promised_epoch_and_a_current_epoch_are_durable_or_unchanged_with_and_without_a_copy() {
    for has_copy in [false, true] {
        let home = Home::empty();
        let open = |home: &Home, files: Arc<dyn Files>| {
            let copy_dir = if has_copy { home.log() } else { home.0.path().to_owned() };
            Epochs::open_with_copy(files, home.0.path(), &copy_dir, Zxid::new(3, 1))
        };
        open(&home, real()).unwrap();
        let work = |home: &Home, files| {
            let mut epochs = open(home, files)?;
            epochs.promise(5)?;
            epochs.take_over(5)
        };
        at_every_step(&home, work, |home, is_done| {
            let epochs = open(home, real()).unwrap();
            let found = (epochs.accepted(), epochs.current());
            assert!(found == (5, 5) || (!is_done && [(3, 3), (5, 3)].contains(&found)), "{found:?}");
        });
    }
}

/// The high-water mark must never name more than the log has, whatever is left of the log.
#[test]
fn the_high_water_mark_is_deleted_before_the_history_is_cut_back() {
    let home = Home::new();
    HighWaterMark { history: Identity(7), logged: OLD }.write(&RealFiles, home.0.path()).unwrap();
    let cut = |home: &Home, files: Arc<dyn Files>| {
        HighWaterMark::forget(&*files, home.0.path())?;
        truncate(&home.snapshots(), &home.log_options(files.clone()), Zxid(9))?;
        HighWaterMark { history: Identity(7), logged: Zxid(9) }.write(&*files, home.0.path())
    };
    at_every_step(&home, cut, |home, _| {
        let known = HighWaterMark::read(home.0.path()).unwrap();
        let end = home.end();
        assert!(known.is_none_or(|known| !is_before(end, known.logged)), "{known:?}, but the history ends with {end}");
    });
}

#[test]
fn a_history_gets_another_identity_without_two_that_differ() {
    let home = Home::empty();
    let dirs = |home: &Home| [home.0.path().to_owned(), home.log(), home.snapshots()];
    for dir in dirs(&home).iter() {
        Identity(7).write(&RealFiles, dir).unwrap();
    }
    let work = |home: &Home, files: Arc<dyn Files>| {
        let [data, one, other] = dirs(home);
        Identity(8).write_all(&*files, &data, &[&one, &other])
    };
    at_every_step(&home, work, |home, is_done| {
        let found = dirs(home).map(|dir| Identity::read(&dir).unwrap().map(|identity| identity.0));
        let is_old = found == [Some(7); 3];
        assert!(found == [Some(8); 3] || (!is_done && (is_old || found[0].is_none())), "{found:?}");
    });
}
