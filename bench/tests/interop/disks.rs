//! Runs `corral-bench disks` with Apache ZooKeeper as a peer.

use corral_testkit::bench::{bench, servers_below};
use corral_testkit::zookeeper::Release;
use corral_testkit::{Process, WAIT_MAX, eventually_within, succeed, temp_dir, wait_until};
use serde_json::Value;
use std::fs;
use std::path::Path;
use std::process::Command;

fn disks(dir: &Path, arguments: &str) -> Command {
    let mut command = bench(&format!("disks --log-io pwrite --log-sync dsync --duration 200ms --no-html {arguments}"));
    command.current_dir(dir).arg("--log-dir").arg(dir).arg(format!("--peer=apache={}", Release::V3_8.jars().display()));
    command
}

#[test]
fn apaches_server_is_measured_in_the_same_rounds() {
    let dir = temp_dir();
    let table = succeed(&mut disks(dir.path(), "--load 1x1,4x8 --rounds 1 --json report.json"));
    let report: Value = serde_json::from_slice(&fs::read(dir.path().join("report.json")).unwrap()).unwrap();
    assert!(table.contains("With 1 client, Corral "), "{table}");
    assert!(table.contains("With 4 clients × 8, Corral "), "{table}");
    assert_eq!(table.replace('\n', " ").matches(" times as fast as ZooKeeper").count(), 2, "{table}");
    let count = |name: &str| table.matches(name).count();
    assert_eq!([count("Corral  "), count("ZooKeeper  ")], [2, 2], "{table}");
    let rows = report["tables"][0]["rows"].as_array().unwrap();
    assert!(rows.len() == 2, "{table}");
    assert!(rows.iter().all(|row| row["rounds"]["p50_us"].as_array().unwrap().len() == 1), "{table}");
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "only the report is left");
}

#[test]
fn a_killed_run_leaves_no_jvm() {
    let dir = temp_dir();
    let servers = || servers_below(dir.path(), "QuorumPeerMain");
    let run = Process::spawn(&mut disks(dir.path(), "--rounds 1000"));
    eventually_within(4 * WAIT_MAX, "ZooKeeper runs", || (servers() == 1).then_some(()));
    drop(run);
    wait_until("ZooKeeper exits by itself", || servers() == 0);
}
