//! Runs the real binary on the files of a server that is running: it writes, takes snapshots, and deletes what it
//! no longer needs.

use crate::common::{self, corral_tool, run_on_dir};
use corral_engine::snapshot;
use corral_engine::txnlog::segment;
use corral_testkit::writers::Writers;
use corral_testkit::{temp_dir, wait_until};
use std::path::Path;

/// Runs of each command.
const RUNS: usize = 10;

/// Runs `check` with the data directory of a server while clients write to it. The server keeps `retained`
/// snapshots.
fn with_running_server(retained: usize, check: impl FnOnce(&Path)) {
    let dir = temp_dir();
    let retained = format!("autopurge.snapRetainCount={retained}");
    let server = common::embedded(dir.path(), &["snapCount=400", "preAllocSize=64", "log.sync=none", &retained]);

    let writers = Writers::start(&[server.address()], 2);

    let snapshots = dir.path().join("corral-snapshots");
    wait_until("there are two snapshots", || snapshot::list(&snapshots).unwrap().len() >= 2);
    check(dir.path());

    writers.finish();
    server.stop().unwrap();
}

#[test]
fn snapshot_verify_finds_no_damage_in_the_files_of_a_running_server() {
    with_running_server(2, |dir| {
        for _ in 0..RUNS {
            let out = corral_tool(&["snapshot", "verify", "--log"], &[dir, dir]).expect_success();
            assert!(out.contains("a server restores"), "{out}");
            assert!(!out.contains("no start was checked"), "{out}");
        }
    });
}

#[test]
fn snapshot_diff_compares_the_same_moment_of_a_running_server() {
    with_running_server(1_000_000, |dir| {
        for _ in 0..RUNS {
            let list = snapshot::list(&dir.join("corral-snapshots")).unwrap();
            let [new, old] = [0, 1].map(|at| list[at].1.as_path());
            let out = corral_tool(&["snapshot", "diff", "--log"], &[dir, old, new]).expect_success();
            assert_eq!(out, "");
        }
    });
}

/// The number of the log's oldest segment, which grows when the server purges the log.
fn oldest_segment(dir: &Path) -> u32 {
    let segments = segment::list(&dir.join("corral-log")).unwrap();
    segments.iter().map(|(number, _)| *number).min().expect("a log has a segment")
}

/// Every run must succeed, but only those during which the server has deleted a segment count.
#[test]
fn a_segment_that_the_server_deletes_meanwhile_is_no_failure() {
    with_running_server(2, |dir| {
        for what in ["ls", "verify"] {
            for _ in 0..RUNS {
                wait_until(&format!("the server deletes a segment during `log {what}`"), || {
                    let oldest = oldest_segment(dir);
                    let out = run_on_dir(what, dir, &[]).expect_success();
                    assert!(!out.contains("corrupt"), "{out}");
                    oldest_segment(dir) > oldest
                });
            }
        }
    });
}
