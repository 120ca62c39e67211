//! A base snapshot whose digest differs from the log's: the server and the tools tell a foreign snapshot from a
//! salvaged log, and keep a copy of the data if they cannot.
//!
//! **Not here**: foreign directories, which their identity reveals (`startup`).

use crate::common::{corral_tool, flip, run_on_dir};
use corral_engine::disk::files::real;
use corral_engine::history::epochs::Epochs;
use corral_engine::history::restore::restore;
use corral_engine::txnlog::segment;
use corral_proto::Zxid;
use corral_testkit::output::run;
use corral_testkit::{Server, assert_refused, create_nodes, get, succeed, temp_dir, write_snapshot};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

const NO_DIGESTS: &str = "digest.enabled=false";
const MIXED: &str = "the tree differs from the log's digests";

/// Runs a server that creates `count` nodes. Their paths begin with `prefix`.
fn write(dir: &Path, settings: &[&str], prefix: &str, count: usize) {
    let server = Server::start(dir, settings);
    let mut client = server.client();
    create_nodes(&mut client, &format!("/{prefix}-"), count, b"");
    server.kill();
}

/// Takes the snapshot that a server would take right after its start.
fn take_snapshot(dir: &Path, has_digests: bool) -> PathBuf {
    let mut tree = restore(&dir.join("corral-snapshots"), &dir.join("corral-log"), 1, |_| ()).unwrap().tree;
    if !has_digests {
        tree.stop_digests();
    }
    write_snapshot(dir, tree)
}

/// Corrupts the transaction that created `path`, and replaces the log by a salvaged one.
fn salvage_without(dir: &Path, path: &str) {
    let log = dir.join("corral-log");
    for (_, segment) in segment::list(&log).unwrap() {
        let bytes = fs::read(&segment).unwrap();
        if let Some(offset) = bytes.windows(path.len()).position(|window| window == path.as_bytes()) {
            flip(&segment, offset as u64);
        }
    }

    let into = temp_dir();
    let new = into.path().join("new");
    run_on_dir("repair", dir, &["--to", new.to_str().unwrap(), "--salvage"]).expect_code(0);

    fs::remove_dir_all(&log).unwrap();
    fs::rename(new, log).unwrap();
}

/// A server with `count` nodes, and another server's snapshot of ten nodes.
fn with_foreign_snapshot(count: usize) -> TempDir {
    let dir = temp_dir();
    write(dir.path(), &[], "own", count);
    add_foreign_snapshot(dir.path());
    dir
}

fn add_foreign_snapshot(dir: &Path) {
    let other = temp_dir();
    write(other.path(), &[], "foreign", 10);
    let snapshot = take_snapshot(other.path(), true);
    fs::copy(&snapshot, dir.join("corral-snapshots").join(snapshot.file_name().unwrap())).unwrap();
}

fn assert_serves(dir: &Path, path: &str) {
    let server = Server::start(dir, &[]);
    assert!(get(&mut server.client(), path).is_some(), "{path}");
}

/// Regression: the server served the other tree without a message, and purging would have deleted its own.
#[test]
fn a_foreign_snapshot_at_the_end_of_the_log_is_reported_and_the_log_is_kept() {
    let dir = with_foreign_snapshot(10);

    let verify = run_on_dir("verify", dir.path(), &[]);
    assert!(format!("{}{}", verify.out, verify.err).contains(MIXED), "{verify:#?}");

    let into = temp_dir();
    let export = corral_tool(&["export"], &[dir.path(), &into.path().join("zk")]);
    assert!(format!("{}{}", export.out, export.err).contains(MIXED), "{export:#?}");

    Server::start(dir.path(), &[]).kill();
    let copy = run_on_dir("dump", &dir.path().join("corral-log.given-up-1"), &[]);
    assert!(copy.out.contains("/own-9"), "{copy:#?}");
}

#[test]
fn the_tools_accept_mixed_data_once_the_server_has_continued_it() {
    let dir = with_foreign_snapshot(20);
    assert_refused(dir.path(), &[], 3, &["the digest of this snapshot differs", NO_DIGESTS]);
    assert_eq!(run_on_dir("verify", dir.path(), &[]).code, Some(1));

    write(dir.path(), &[NO_DIGESTS], "later", 1);

    run_on_dir("verify", dir.path(), &[]).expect_code(0);
    assert_serves(dir.path(), "/later-0");
}

#[test]
fn a_revert_follows_the_setting_that_accepts_mixed_data() {
    let dir = with_foreign_snapshot(20);

    let revert = run(corral_testkit::command(dir.path(), &[NO_DIGESTS]).args(["--revert", "--end-sessions"]));

    assert_eq!(revert.code, Some(0), "{revert:#?}");
    assert!(revert.err.contains(MIXED), "{revert:#?}");
}

/// Regression: both commands only warned of a tree that they had found to be wrong.
#[test]
fn a_tree_with_another_digest_fails_a_restore_and_a_verification() {
    let [dir, backup, new] = [(); 3].map(|()| temp_dir());
    write(dir.path(), &[], "first", 3);
    let snapshot = take_snapshot(dir.path(), true);
    write(dir.path(), &[], "second", 9);
    salvage_without(dir.path(), "/second-4");

    let verified = corral_tool(&["snapshot", "verify", "--log"], &[dir.path(), &snapshot]);
    assert!(verified.code == Some(1) && verified.out.contains("the log's digests differ"), "{verified:?}");

    corral_tool(&["backup"], &[dir.path(), backup.path()]).expect_code(0);
    let restore = |options: &[&str]| corral_tool(&[&["restore"], options].concat(), &[backup.path(), new.path()]);
    restore(&[]).expect_message(1, "some data was corrupted");
    assert_eq!(restore(&["--allow-incomplete"]).code, Some(0));
}

/// Regression: the digests then differ on both sides of the snapshot, which was taken for a foreign one.
#[test]
fn a_log_can_be_salvaged_twice() {
    let dir = temp_dir();
    write(dir.path(), &[], "first", 9);
    salvage_without(dir.path(), "/first-4");
    take_snapshot(dir.path(), true);

    write(dir.path(), &[], "second", 9);
    salvage_without(dir.path(), "/second-4");

    assert_serves(dir.path(), "/second-8");
}

/// Regression: the zero that such a snapshot stores was compared with the log's digest.
#[test]
fn a_snapshot_without_a_digest_does_not_contradict_the_log() {
    let dir = temp_dir();
    write(dir.path(), &[], "own", 9);
    take_snapshot(dir.path(), false);

    assert_serves(dir.path(), "/own-8");
    assert!(!dir.path().join("corral-log.given-up-1").exists());
}

#[test]
fn an_earlier_period_without_digests_does_not_excuse_a_foreign_snapshot() {
    let dir = temp_dir();
    write(dir.path(), &[], "own", 20);
    write(dir.path(), &[NO_DIGESTS], "without", 1);
    write(dir.path(), &[], "with", 1);
    add_foreign_snapshot(dir.path());

    assert_refused(dir.path(), &[], 3, &["the digest of this snapshot differs"]);
}

/// Regression: the tools approved a member's data that a sole voter refuses.
#[test]
fn the_tools_report_a_foreign_snapshot_in_a_members_data() {
    let dir = with_foreign_snapshot(20);
    Epochs::open(real(), dir.path(), Zxid(21)).unwrap();

    let verify = run_on_dir("verify", dir.path(), &[]);

    let output = format!("{}{}", verify.out, verify.err);
    assert!(output.contains("As a standalone server or a sole voter, it would refuse"), "{verify:#?}");
}

/// Regression: the link count decided, so a backup with hard links prevented the copy, and a copy without them was
/// repeated at every start.
#[test]
fn mixed_data_is_copied_once_whatever_the_link_counts() {
    let dir = with_foreign_snapshot(10);
    let backup = temp_dir();
    succeed(Command::new("cp").arg("-al").arg(dir.path()).arg(backup.path()));

    Server::start(dir.path(), &[]).kill();
    assert!(dir.path().join("corral-log.given-up-1").is_dir());

    drop(backup);
    for name in ["corral-log.given-up-1", "corral-snapshots.given-up-1"] {
        let copy = dir.path().join(name);
        let linked = dir.path().join("linked");
        fs::rename(&copy, &linked).unwrap();
        succeed(Command::new("cp").arg("-r").arg(&linked).arg(&copy));
        fs::remove_dir_all(linked).unwrap();
    }

    Server::start(dir.path(), &[]).kill();
    assert!(!dir.path().join("corral-log.given-up-2").exists());
}
