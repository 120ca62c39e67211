//! Members that are given a backup or a copy: of another ensemble, of a clone, or of the only survivor.

use corral_engine::history::restore::restore;
use corral_testkit::ensemble::{Ensemble, Implementation};
use corral_testkit::{connect, create, dump, metric, temp_dir, wait_until};
use std::fs;
use std::path::Path;
use std::process::Command;

const CORRAL: Implementation = Implementation::Corral;

fn tool(command: &[&str], from: &Path, to: &Path) {
    let output = Command::new(env!("CARGO_BIN_EXE_corral-tool")).args(command).args([from, to]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Replaces the data of the stopped member `id` by a backup of `source`.
fn restore_member(ensemble: &mut Ensemble, id: usize, source: &Path, command: &[&str]) {
    let scratch = temp_dir();
    let backup = scratch.path().join("backup");
    let restored = scratch.path().join("restored");
    tool(&["backup", "--require-confirmed=false"], source, &backup);
    tool(command, &backup, &restored);

    ensemble.wipe(id);
    assert!(Command::new("cp").arg("-aT").args([&restored, ensemble.dir(id)]).status().unwrap().success());
}

/// Starts all members, and creates a node that member 1 has.
fn start_and_write(ensemble: &mut Ensemble, path: &str) {
    for id in 1..=3 {
        ensemble.start(id, &CORRAL);
    }
    ensemble.await_all();
    ensemble.await_log(1, "the cluster id is");
    create(&mut connect(&[ensemble.address(1)]), path, b"").unwrap();
}

fn stop(ensemble: &mut Ensemble) {
    for id in 1..=3 {
        ensemble.kill(id);
    }
}

/// An ensemble in which server 3 leads, and refuses server 1. That one has the backup of a staging copy, which
/// `command` has made before the write `/production`.
fn with_a_backup_from_staging(command: &[&str]) -> Ensemble {
    let mut production = Ensemble::new(3, 0);
    start_and_write(&mut production, "/shared");
    let mut staging = Ensemble::new(3, 0);
    for id in 1..=3 {
        restore_member(&mut staging, id, production.dir(1), command);
    }
    start_and_write(&mut staging, "/staging");
    create(&mut connect(&[production.address(2)]), "/production", b"").unwrap();

    assert_eq!(production.leader(), 3);
    let elections = metric(production.address(3), "zk_looking_count");
    production.kill(1);
    restore_member(&mut production, 1, staging.dir(1), &["restore"]);
    production.start(1, &CORRAL);
    wait_until("the leader refuses it", || metric(production.address(3), "zk_foreign_server_count") > 0.0);
    assert_eq!(metric(production.address(3), "zk_looking_count"), elections);
    production
}

fn copy_has_production(ensemble: &Ensemble, id: usize) -> bool {
    let [snapshots, log] =
        ["corral-snapshots", "corral-log"].map(|name| ensemble.dir(id).join(format!("{name}.given-up-1")));
    restore(&snapshots, &log, 1, |_| ()).unwrap().tree.find("/production").is_some()
}

#[test]
fn the_backup_of_another_ensemble_wins_no_election() {
    let mut ensemble = with_a_backup_from_staging(&["restore", "--new-cluster-id"]);
    ensemble.await_log(1, "it has the data of another ensemble");

    ensemble.restart(3, &CORRAL);
    assert!(dump(ensemble.address(3)).contains_key("/production"));
    assert_eq!(ensemble.mode(1), None);
}

/// Regression: one shared node counted as the same history, so the writes were deleted silently.
#[test]
fn members_keep_a_copy_of_the_writes_that_a_forked_clone_replaces() {
    let mut ensemble = with_a_backup_from_staging(&["restore"]);
    let commit_point = || {
        let mark = fs::read_to_string(ensemble.dir(3).join("corral-log-end")).ok()?;
        u64::from_str_radix(mark.lines().find_map(|line| line.strip_prefix("committed="))?, 16).ok()
    };
    wait_until("the leader records that the fourth transaction is committed", || commit_point() >= Some(0x1_0000_0004));

    ensemble.restart(3, &CORRAL);
    ensemble.await_all();
    assert!(dump(ensemble.address(2)).contains_key("/staging"));
    ensemble.await_log(2, "it lacks committed transactions");
    assert!(copy_has_production(&ensemble, 2));
    assert!(copy_has_production(&ensemble, 3));
}

#[test]
fn the_step_in_the_message_lets_a_survivor_and_its_copy_serve() {
    let mut ensemble = Ensemble::new(3, 0);
    start_and_write(&mut ensemble, "/kept");
    stop(&mut ensemble);
    let survivor = ensemble.dir(1).to_owned();
    restore_member(&mut ensemble, 2, &survivor, &["restore"]);
    ensemble.start(1, &CORRAL);
    ensemble.start(2, &CORRAL);
    ensemble.await_log(2, "create a file named initialize in the dataDir of server 2");

    fs::write(ensemble.dir(2).join("initialize"), "").unwrap();
    ensemble.restart(2, &CORRAL);
    assert!(dump(ensemble.address(2)).contains_key("/kept"));
    assert!(!ensemble.dir(2).join("initialize").exists(), "a copy of this directory would inherit it");
}

/// Regression: the copy was purged like that of an uncommitted tail.
#[test]
fn members_keep_a_copy_if_a_backup_without_a_cluster_id_wins() {
    let mut other = Ensemble::new(3, 0);
    for path in ["/first", "/second"] {
        start_and_write(&mut other, path);
        stop(&mut other);
    }
    let mut ensemble = Ensemble::new(3, 0);
    start_and_write(&mut ensemble, "/production");
    stop(&mut ensemble);

    restore_member(&mut ensemble, 2, other.dir(1), &["restore", "--new-cluster-id"]);
    ensemble.start(2, &CORRAL);
    ensemble.start(1, &CORRAL);
    ensemble.await_log(2, "is not admitted yet");
    ensemble.start(3, &CORRAL);
    ensemble.await_all();
    assert!(copy_has_production(&ensemble, 1));
}

/// Regression: the reused zxids counted as proof that the leader had these writes.
#[test]
fn a_member_keeps_a_copy_of_what_it_has_written_as_a_standalone_server() {
    let mut ensemble = Ensemble::new(3, 0);
    start_and_write(&mut ensemble, "/shared");
    ensemble.kill(1);
    for number in 0..5 {
        create(&mut connect(&[ensemble.address(2)]), &format!("/n{number}"), b"").unwrap();
    }

    let config = fs::read(ensemble.config(1)).unwrap();
    ensemble.unset(1, &["server."]);
    ensemble.set_for_member(1, "datadir.allowStandalone=true");
    ensemble.start(1, &CORRAL);
    create(&mut connect(&[ensemble.address(1)]), "/production", b"").unwrap();
    fs::write(ensemble.config(1), config).unwrap();
    ensemble.restart(1, &CORRAL);
    assert!(copy_has_production(&ensemble, 1));
}
