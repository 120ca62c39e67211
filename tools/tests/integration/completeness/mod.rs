//! What the tools call complete must restore to what the server had, also when a log is empty or a snapshot is missing.
//!
//! **Not here**: corruption inside a log (`log_corruption.rs`), and backups of a running server (`backup.rs`).

mod copies;

use crate::common::*;
use corral_engine::Tree;
use corral_engine::disk::files::real;
use corral_engine::history::epochs::Epochs;
use corral_engine::history::from_backup;
use corral_engine::history::high_water_mark::HighWaterMark;
use corral_engine::history::identity::Identity;
use corral_engine::history::restore::restore;
use corral_engine::history::{DataLayout, History, adoption};
use corral_engine::snapshot::{self, format::Compression, writer::SnapshotOptions, writer::take};
use corral_engine::txnlog::segment;
use corral_proto::{TxnEntry, Zxid};
use corral_testkit::output::{Run, run};
use corral_testkit::temp_dir;
use parking_lot::RwLock;
use rustix::fs::inotify;
use std::fs;
use std::mem::MaybeUninit;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use tempfile::TempDir;

/// The directories of a server without any transaction, and places for a backup and a restore.
struct Rig {
    data: PathBuf,
    log: PathBuf,
    snapshots: SnapshotOptions,
    backup: PathBuf,
    new: PathBuf,
    _dir: TempDir,
}

impl Rig {
    fn new() -> Rig {
        let dir = temp_dir();
        let [data, backup, new] = ["data", "backup", "new"].map(|name| dir.path().join(name));
        fs::create_dir(&data).unwrap();

        let layout = DataLayout {
            data_dir: data.clone(),
            log_home: data.clone(),
            member: None,
            has_others: false,
            accept_loss: None,
        };
        let snapshots = SnapshotOptions {
            files: real(),
            dir: layout.snapshot_dir(),
            compression: Compression::None,
            rate_limit: 0,
        };

        let log = layout.log_dir();
        History::open(real(), layout, Identity(7)).unwrap();
        Rig { data, log, snapshots, backup, new, _dir: dir }
    }

    /// Replaces the history by a leader's snapshot, which leaves an empty log. Returns the path of the snapshot.
    fn adopt(&self, zxid: i64) -> PathBuf {
        adoption::adopt(&self.snapshots, &self.log, &tree(zxid), EPOCH_MS).unwrap();
        self.snapshots.dir.join(snapshot::file_name(Zxid(zxid)))
    }

    /// Writes a log of 40 transactions, 15 in each segment.
    fn write_log(&self) {
        write_log(&self.log, &(1..=40).map(|zxid| vec![set(zxid, 3000)]).collect::<Vec<_>>());
    }

    /// Flips a bit at this offset of the batch with this number, from 1.
    fn corrupt(&self, batch: u32, offset: u64) {
        flip(&file(&self.log, (batch - 1) / 15 + 1), 4096 * u64::from((batch - 1) % 15 + 1) + offset);
    }

    fn mark(&self, zxid: i64) {
        HighWaterMark { history: Identity(7), logged: Zxid(zxid) }.write(&*real(), &self.data).unwrap();
    }

    fn take_snapshot(&self, zxid: i64) -> PathBuf {
        take(&self.snapshots, &tree(zxid), EPOCH_MS, &AtomicBool::new(false)).unwrap().unwrap().path
    }

    /// A server with the whole log of 40 transactions, and a snapshot of the first 20.
    fn with_history() -> Rig {
        let rig = Rig::new();
        rig.write_log();
        rig.take_snapshot(20);
        rig.mark(40);
        rig
    }

    fn add_zookeeper_log(&self) {
        fs::create_dir(self.data.join("version-2")).unwrap();
        fs::write(self.data.join("version-2/log.100000001"), include_bytes!("../../golden/log.100000001")).unwrap();
    }

    fn make_member(&self) {
        Epochs::open(real(), &self.data, Zxid(40)).unwrap();
    }

    /// Runs every command that gives a verdict on the `dataDir`.
    fn verdicts(&self) -> [Run; 4] {
        [
            run_on_dir("verify", &self.data, &[]),
            corral_tool(&["snapshot", "verify", "--log"], &[&self.data, &self.data]),
            self.back_up(),
            corral_tool(&["export"], &[&self.data, &self.new]),
        ]
    }

    fn back_up(&self) -> Run {
        corral_tool(&["backup"], &[&self.data, &self.backup])
    }

    fn restore(&self) -> Run {
        corral_tool(&["restore"], &[&self.backup, &self.new])
    }
}

/// A tree whose last transaction is `zxid`.
fn tree(zxid: i64) -> RwLock<Tree> {
    let mut tree = Tree::new(1);
    tree.apply(&TxnEntry::decode(&set(zxid, 1)).unwrap(), None);
    RwLock::new(tree)
}

/// Regression: the empty log seemed to continue the empty backup.
#[test]
fn an_empty_backup_gets_the_snapshot_that_the_server_has_adopted_since() {
    let rig = Rig::new();
    rig.back_up().expect_success();
    rig.adopt(9);
    let run = rig.back_up().expect_code(0);
    assert!(run.out.contains("a complete copy, up to transaction 0x9"), "{run:?}");
}

/// Regression: an empty base counted as a complete copy, and a restore took it for the newest state.
#[test]
fn a_corrupt_snapshot_with_an_empty_log_adds_nothing_to_a_backup() {
    let rig = Rig::new();
    rig.adopt(5);
    rig.back_up().expect_success();
    flip(&rig.adopt(9), 20);
    let run = rig.back_up().expect_code(1);
    assert!(run.err.contains("nothing was copied"), "{run:?}");
    assert!(rig.restore().expect_success().contains("up to transaction 0x5"));
}

/// Regression: it was restored as an empty tree.
#[test]
fn a_base_without_its_snapshot_is_neither_restored_nor_continued() {
    let rig = Rig::new();
    rig.adopt(5);
    rig.back_up().expect_success();
    let snapshots = rig.backup.join("base-000001-0000000000000005-v2/corral-snapshots");
    fs::remove_file(snapshots.join(snapshot::file_name(Zxid(5)))).unwrap();
    rig.restore().expect_message(1, "the snapshot of this base is missing");
    assert!(rig.back_up().out.contains("a complete copy"));
    rig.restore().expect_message(0, "this restore does not need it");
    assert_eq!(from_backup::read(&rig.new), Some(Zxid(5)));
}

#[test]
fn a_snapshot_whose_log_was_deleted_is_not_complete() {
    let rig = Rig::new();
    rig.adopt(5);
    for (_, path) in segment::list(&rig.log).unwrap() {
        fs::remove_file(path).unwrap();
    }
    for run in [rig.back_up(), run_on_dir("verify", &rig.data, &[]), corral_tool(&["export"], &[&rig.data, &rig.new])] {
        run.expect_message(1, "the log is missing from this directory");
    }
}

/// Regression: `verify` reported lost transactions, and `repair` dropped everything after the gap.
#[test]
fn missing_segments_are_no_loss_if_an_intact_snapshot_covers_them() {
    let rig = Rig::new();
    rig.write_log();
    fs::remove_file(file(&rig.log, 2)).unwrap();
    rig.take_snapshot(29);
    run_on_dir("verify", &rig.data, &[]).expect_exit(1);
    let covering = rig.take_snapshot(30);
    for dir in [&rig.data, &rig.log] {
        let out = run_on_dir("verify", dir, &[]).expect_success();
        assert!(out.starts_with("gap: "), "{out}");
        assert!(out.contains("recovers 10 transactions up to 0x28"), "{out}");
    }
    assert_eq!(read_back(repair(&rig.data, &[]).0.path(), 30).len(), 10);
    flip(&covering, 20);
    run_on_dir("verify", &rig.data, &[]).expect_exit(1);
}

/// Regression: both commands reported that a server starts with it.
#[test]
fn a_log_that_ends_before_the_snapshot_does_not_verify() {
    let rig = Rig::new();
    rig.write_log();
    run_on_dir("verify", &rig.data, &["--after", "40"]).expect_success();
    run_on_dir("verify", &rig.data, &["--after", "41"]).expect_message(1, "ends with transaction 0x28");
    rig.take_snapshot(41);
    run_on_dir("verify", &rig.data, &[]).expect_message(1, "ends with transaction 0x28");
    let run = corral_tool(&["snapshot", "verify", "--log"], &[&rig.data, &rig.data]).expect_code(1);
    assert!(run.out.contains("ends with transaction 0x28"), "{run:?}");
}

/// Regression: the repair ended at corruption that a snapshot covered, and advised moving that snapshot away.
#[test]
fn a_repair_loses_nothing_that_a_snapshot_covers() {
    // The offset is in the batch's header or in its record.
    for offset in [8, 200] {
        for (corrupt, last) in
            [(&[5][..], 40), (&[1, 16], 40), (&[5, 38], 37), (&[18, 25], 24), (&[19, 20, 21], 20), (&[25], 24)]
        {
            let rig = Rig::new();
            rig.write_log();
            rig.take_snapshot(20);
            for zxid in corrupt.iter() {
                rig.corrupt(*zxid, offset);
            }
            let (new, out) = repair(&rig.data, &[]);
            assert!(!out.contains("move away:"), "{out}");
            assert!(!out.contains("no snapshot fits"), "{out}");
            let restored = restore(&rig.snapshots.dir, new.path(), 1, |_| ()).expect(&out);
            assert_eq!(restored.tree.last_applied(), Zxid(last), "{out}");
        }
    }
}

#[test]
fn a_repair_keeps_the_intact_records_between_two_corrupt_batches() {
    let rig = Rig::new();
    write_log(&rig.log, &[1, 4, 7, 10].map(|first| (first..first + 3).map(|zxid| set(zxid, 1000)).collect()));
    rig.take_snapshot(3);
    for batch in [1, 2] {
        rig.corrupt(batch, 2800);
    }
    assert_eq!(read_back(repair(&rig.data, &[]).0.path(), 3), [set(4, 1000), set(5, 1000)]);
}

/// Regression: the server recommended a repair, which only copied the log.
#[test]
fn a_repair_drops_a_log_that_ends_before_the_snapshot_and_fails_without_a_snapshot() {
    let rig = Rig::new();
    rig.write_log();
    let snapshot = rig.take_snapshot(45);
    for options in [&[][..], &["--salvage"], &["--after", "45"]] {
        let (new, out) = repair(&rig.data, options);
        assert!(out.contains("but the server has logged 0x2d"), "{out}");
        assert_eq!(restore(&rig.snapshots.dir, new.path(), 1, |_| ()).unwrap().tree.last_applied(), Zxid(45));
    }
    flip(&snapshot, 20);
    fs::remove_file(file(&rig.log, 1)).unwrap();
    run_on_dir("repair", &rig.data, &["--to", rig.new.to_str().unwrap()]).expect_message(1, "no snapshot fits");
}

#[test]
fn a_log_on_its_own_disk_verifies_through_either_directory() {
    let data = temp_dir();
    let log = temp_dir();
    let _server = corral_testkit::Server::start(data.path(), &[&format!("dataLogDir={}", log.path().display())]);
    for (dir, is_alone) in [(&data, false), (&log, true)] {
        assert_eq!(run_on_dir("verify", dir.path(), &[]).expect_success().contains("only the log was read"), is_alone);
    }
}

#[test]
fn a_repair_names_the_snapshots_that_are_ahead_of_the_new_log() {
    let rig = Rig::new();
    rig.write_log();
    let [_, ahead] = [20, 35].map(|zxid| rig.take_snapshot(zxid));
    flip(&ahead, 20);
    rig.corrupt(25, 200);
    let (new, out) = repair(&rig.data, &[]);
    assert!(out.matches("move away:").count() == 1, "{out}");
    assert!(out.contains(ahead.to_str().unwrap()), "{out}");
    fs::remove_file(ahead).unwrap();
    assert_eq!(restore(&rig.snapshots.dir, new.path(), 1, |_| ()).unwrap().tree.last_applied(), Zxid(24));
}

/// Regression: `verify` reported that the server starts.
#[test]
fn corruption_that_a_snapshot_covers_does_not_hide_a_lost_end_of_the_log() {
    let rig = Rig::with_history();
    fs::remove_file(file(&rig.log, 1)).unwrap();
    run_on_dir("verify", &rig.data, &[]).expect_success();

    rig.corrupt(18, 200);
    rig.mark(41);
    run_on_dir("verify", &rig.data, &[]).expect_message(1, "previously reached 0x29");
}

/// Regression: an operator who compared members by this zxid could discard the newest one.
#[test]
fn a_snapshot_that_is_about_to_replace_the_history_counts() {
    let rig = Rig::new();
    let snapshot = rig.adopt(9);
    fs::rename(&snapshot, adoption::staging_dir(&rig.snapshots.dir).join(snapshot.file_name().unwrap())).unwrap();
    assert!(run_on_dir("verify", &rig.data, &[]).expect_success().ends_with(" up to 0x9\n"));
    run_on_dir("repair", &rig.data, &["--to", rig.new.to_str().unwrap()]).expect_message(1, "start the server");
}

/// Regression: the server started with an empty tree.
#[test]
fn restored_data_that_has_lost_its_snapshot_is_refused() {
    let rig = Rig::new();
    rig.adopt(9);
    rig.back_up().expect_success();
    rig.restore().expect_success();
    fs::remove_file(rig.new.join("corral-snapshots").join(snapshot::file_name(Zxid(9)))).unwrap();
    run_on_dir("verify", &rig.new, &[]).expect_exit(1);
    let server = run(&mut corral_testkit::command(&rig.new, &[]));
    assert!(server.err.contains("previously reached 0x9"), "{server:?}");
}

#[test]
fn every_tool_accepts_damage_that_the_server_survives() {
    let faults: [fn(&Rig); 5] = [
        |rig| fs::remove_dir_all(&rig.snapshots.dir).unwrap(),
        |rig| fs::remove_file(rig.data.join("corral-identity")).unwrap(),
        |rig| flip(&rig.data.join("corral-identity"), 10),
        |rig| fs::write(rig.log.join("corral-identity"), "corrupt").unwrap(),
        |rig| fs::write(rig.data.join("epochs"), "corrupt").unwrap(),
    ];

    for fault in faults {
        let rig = Rig::with_history();
        fault(&rig);

        let [log, snapshot, backup, export] = rig.verdicts().map(|run| run.expect_code(0));
        assert!(log.out.contains("the server starts"), "{log:?}");
        assert!(snapshot.out.contains("the server starts"), "{snapshot:?}");
        assert!(backup.out.contains("up to transaction 0x28"), "{backup:?}");
        assert!(export.out.contains("up to transaction 0x28"), "{export:?}");
    }
}

#[test]
fn every_tool_reports_a_refusal_with_its_remedy() {
    let fails = |remedy: &str, fault: fn(&Rig)| {
        let rig = Rig::with_history();
        fault(&rig);

        for run in rig.verdicts() {
            assert_ne!(run.code, Some(0), "{run:?}");
            assert!(run.err.contains("the server refuses"), "{run:?}");
            assert!(run.err.contains(remedy), "{run:?}");
        }
    };

    fails("log.acceptLoss=0000000000000007", |rig| rig.mark(41));
    fails("log.acceptLoss=0000000000000007", |rig| fs::remove_dir_all(&rig.log).unwrap());
    fails("log repair", |rig| rig.corrupt(25, 200));
    fails("ZooKeeper", Rig::add_zookeeper_log);
}

/// Regression: a backup with the wrong `--log-dir` advised `log.acceptLoss` for a healthy member.
#[test]
fn no_tool_advises_discarding_the_data_of_a_running_server() {
    let faults: [fn(&Rig); 5] = [
        |rig| flip(&rig.snapshots.dir.join(snapshot::file_name(Zxid(20))), 40),
        |rig| rig.mark(41),
        |rig| fs::remove_dir_all(&rig.log).unwrap(),
        |rig| rig.corrupt(25, 200),
        Rig::add_zookeeper_log,
    ];

    for (fault, is_member) in faults.into_iter().flat_map(|fault| [(fault, false), (fault, true)]) {
        let rig = Rig::with_history();
        if is_member {
            rig.make_member();
        }
        fault(&rig);
        let lock = fs::File::create(rig.data.join("corral.lock")).unwrap();
        lock.lock().unwrap();

        let elsewhere = temp_dir();
        let mut runs = Vec::from(rig.verdicts());
        runs.push(run_on_dir("verify", &rig.data, &["--after", "20"]));
        runs.push(run_on_dir("dump", &rig.data, &[]));
        runs.push(corral_tool(&["snapshot", "stat"], &[&rig.data]));
        runs.push(corral_tool(&["snapshot", "verify"], &[&rig.data]));
        runs.push(corral_tool(&["backup", "--log-dir"], &[elsewhere.path(), &rig.data, &rig.backup]));
        runs.push(corral_tool(&["log", "repair", "--to"], &[&elsewhere.path().join("log"), &rig.data]));

        for run in runs {
            let text = format!("{}{}", run.out, run.err).to_lowercase();
            for remedy in ["acceptloss", " away", "delete ", " a backup", "log repair"] {
                assert!(!text.contains(remedy), "{remedy}: {run:?}");
            }
        }
    }
}

#[test]
fn every_tool_fails_on_data_that_a_member_quarantines() {
    let rig = Rig::with_history();
    rig.make_member();
    rig.mark(41);

    for run in rig.verdicts() {
        let error = run.expect_exit(1);
        assert!(error.contains("The member quarantines"), "{error}");
        assert!(error.contains("a standalone server or a sole voter, it would refuse"), "{error}");
    }
}

#[test]
fn a_leaders_snapshot_of_the_last_copied_transaction_starts_a_new_base() {
    let rig = Rig::with_history();
    rig.back_up().expect_success();
    rig.adopt(40);

    let run = rig.back_up();
    assert!(run.out.contains("a complete copy, up to transaction 0x28"), "{run:?}");
}

#[test]
fn a_repair_prints_the_setting_with_which_the_server_starts() {
    let rig = Rig::with_history();
    rig.corrupt(25, 200);

    let (new, out) = repair(&rig.data, &[]);
    let setting = out.split_whitespace().find(|word| word.starts_with("log.acceptLoss=")).expect(&out);

    fs::remove_dir_all(&rig.log).unwrap();
    fs::rename(new, &rig.log).unwrap();
    corral_testkit::Server::start(&rig.data, &[setting]).kill();
}

#[test]
fn a_repair_reads_each_snapshot_once() {
    let rig = Rig::new();
    rig.write_log();
    rig.take_snapshot(30);
    flip(&rig.take_snapshot(38), 20);
    fs::remove_file(file(&rig.log, 2)).unwrap();
    rig.corrupt(35, 200);

    // The kernel merges identical consecutive events, so the events for closing must separate them.
    let watcher = inotify::init(inotify::CreateFlags::NONBLOCK | inotify::CreateFlags::CLOEXEC).unwrap();
    let mask = inotify::WatchFlags::OPEN | inotify::WatchFlags::CLOSE_NOWRITE;
    inotify::add_watch(&watcher, &rig.snapshots.dir, mask).unwrap();

    repair(&rig.data, &[]);

    let mut buffer = [MaybeUninit::uninit(); 4096];
    let mut events = inotify::Reader::new(&watcher, &mut buffer);
    let mut opened = Vec::new();
    while let Ok(event) = events.next() {
        if event.events() == inotify::ReadFlags::OPEN {
            opened.extend(event.file_name().and_then(|name| snapshot::start(Path::new(name.to_str().unwrap()))));
        }
    }
    opened.sort();
    assert_eq!(opened, [Zxid(30), Zxid(38)]);
}

#[test]
fn restored_and_imported_data_has_a_high_water_mark_before_its_first_start() {
    let rig = Rig::with_history();
    let [exported, imported] = ["exported", "imported"].map(|name| rig.data.with_file_name(name));
    rig.back_up().expect_success();
    rig.restore().expect_success();
    corral_tool(&["export"], &[&rig.data, &exported]).expect_success();
    corral_tool(&["import"], &[&exported.join("version-2/snapshot.28"), &imported]);

    for dir in [&rig.new, &imported] {
        assert_eq!(HighWaterMark::read(dir).unwrap().unwrap().logged, Zxid(40));
    }
}
