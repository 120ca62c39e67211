//! What the tools call complete must restore to what the server had, also when a log is empty or a snapshot is missing.
//!
//! **Not here**: corruption inside a log (`log_damage.rs`), and backups of a running server (`backup.rs`).

use crate::common::*;
use corral_engine::Tree;
use corral_engine::disk::files::real;
use corral_engine::history::identity::Identity;
use corral_engine::history::{DataLayout, History, adoption};
use corral_engine::snapshot::{self, format::Compression, writer::SnapshotOptions, writer::take};
use corral_engine::txnlog::segment;
use corral_proto::{TxnEntry, Zxid};
use corral_testkit::output::{Run, run};
use corral_testkit::temp_dir;
use parking_lot::RwLock;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::AtomicBool;
use tempfile::TempDir;

fn corral_tool(arguments: &[&str], paths: &[&Path]) -> Run {
    run(Command::new(env!("CARGO_BIN_EXE_corral-tool")).args(arguments).args(paths))
}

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

    fn take_snapshot(&self, zxid: i64) -> PathBuf {
        take(&self.snapshots, &tree(zxid), EPOCH_MS, &AtomicBool::new(false)).unwrap().unwrap().path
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
    let run = rig.back_up();
    assert!(run.code == Some(0) && run.out.contains("a complete copy, up to transaction 0x9"), "{run:?}");
}

/// Regression: an empty base counted as a complete copy, and a restore took it for the newest state.
#[test]
fn a_corrupt_snapshot_with_an_empty_log_adds_nothing_to_a_backup() {
    let rig = Rig::new();
    rig.adopt(5);
    rig.back_up().expect_success();
    flip(&rig.adopt(9), 20);
    let run = rig.back_up();
    assert!(run.code == Some(1) && run.err.contains("nothing was copied"), "{run:?}");
    assert!(rig.restore().expect_success().contains("up to transaction 0x5"));
}

/// Regression: it was restored as an empty tree.
#[test]
fn a_base_without_its_snapshot_is_neither_restored_nor_continued() {
    let rig = Rig::new();
    rig.adopt(5);
    rig.back_up().expect_success();
    let snapshots = rig.backup.join("base-000001-0000000000000005/corral-snapshots");
    fs::remove_file(snapshots.join(snapshot::file_name(Zxid(5)))).unwrap();
    assert!(rig.restore().expect_exit(1).contains("the snapshot of this base is missing"));
    assert!(rig.back_up().out.contains("a complete copy"));
    assert!(rig.restore().expect_success().contains("up to transaction 0x5"));
}

#[test]
fn a_snapshot_whose_log_was_deleted_is_not_complete() {
    let rig = Rig::new();
    rig.adopt(5);
    segment::list(&rig.log).unwrap().into_iter().for_each(|(_, path)| fs::remove_file(path).unwrap());
    for run in [rig.back_up(), run_on_dir("verify", &rig.data, &[]), corral_tool(&["export"], &[&rig.data, &rig.new])] {
        assert!(run.expect_exit(1).contains("has no segments"), "{run:?}");
    }
}

/// Regression: `verify` reported lost transactions, and `repair` dropped everything after the gap.
#[test]
fn missing_segments_are_no_loss_if_an_intact_snapshot_covers_them() {
    let (rig, into) = (Rig::new(), temp_dir());
    rig.write_log();
    fs::remove_file(file(&rig.log, 2)).unwrap();
    rig.take_snapshot(29);
    run_on_dir("verify", &rig.data, &[]).expect_exit(1);
    let covering = rig.take_snapshot(30);
    for dir in [&rig.data, &rig.log] {
        let out = run_on_dir("verify", dir, &[]).expect_success();
        assert!(out.starts_with("gap: ") && out.contains("recovers 10 transactions up to 0x28"), "{out}");
    }
    assert_eq!(read_back(&repair(&rig.data, &into, &[]).0, 30).len(), 10);
    flip(&covering, 20);
    run_on_dir("verify", &rig.data, &[]).expect_exit(1);
}

/// Regression: both commands said that a server starts with it.
#[test]
fn a_log_that_ends_before_the_snapshot_does_not_verify() {
    let rig = Rig::new();
    rig.write_log();
    run_on_dir("verify", &rig.data, &["--after", "40"]).expect_success();
    assert!(run_on_dir("verify", &rig.data, &["--after", "41"]).expect_exit(1).contains("ends with transaction 0x28"));
    rig.take_snapshot(41);
    assert!(run_on_dir("verify", &rig.data, &[]).expect_exit(1).contains("ends with transaction 0x28"));
    let run = corral_tool(&["snapshot", "verify", "--log"], &[&rig.data, &rig.data]);
    assert!(run.code == Some(1) && run.out.contains("ends with transaction 0x28"), "{run:?}");
}
