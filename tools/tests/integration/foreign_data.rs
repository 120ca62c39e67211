//! Members that are given a backup or a copy: of another ensemble, of a clone, of the only survivor, or of their own
//! past.

use crate::common::copy_dir;
use corral_engine::history::restore::restore;
use corral_proto::ServerId;
use corral_testkit::ensemble::{CORRAL, Ensemble};
use corral_testkit::local_ensemble::copy;
use corral_testkit::{connect, create, dump, metric, temp_dir, wait_until};
use corral_zab::floors::Floors;
use std::fs;
use std::path::Path;
use std::time::Duration;

/// Replaces the data of the stopped member `id` by a backup of `source`.
fn restore_member(ensemble: &mut Ensemble, id: usize, source: &Path, command: &str) {
    let scratch = temp_dir();
    let backup = scratch.path().join("backup");
    let restored = scratch.path().join("restored");
    copy("backup --require-confirmed=false", source, &backup);
    copy(command, &backup, &restored);
    replace_data(ensemble, id, &restored);
}

fn replace_data(ensemble: &mut Ensemble, id: usize, from: &Path) {
    ensemble.wipe(id);
    copy_dir(from, ensemble.dir(id));
}

/// Writes a node, and waits until the `members` have stored floors that include it.
fn commit(ensemble: &Ensemble, members: &[usize], path: &str) {
    let mut client = connect(&[ensemble.address(members[0])]);
    create(&mut client, path, b"").unwrap();
    let written = client.session().last_zxid_seen;

    for id in members {
        wait_until("the floors are stored", || {
            let mark = fs::read_to_string(ensemble.dir(*id).join("corral-log-end")).unwrap_or_default();
            let floors = Floors::parse(mark.lines().find_map(|line| line.strip_prefix("floors=")).unwrap_or_default());
            members.iter().all(|member| floors.of(ServerId(*member as i64)).1 >= written)
        });
    }
}

/// Starts all members, and creates a node that member 1 has.
fn start_and_write(ensemble: &mut Ensemble, path: &str) {
    ensemble.start_all(&CORRAL);
    ensemble.await_log(1, "the cluster id is");
    create(&mut connect(&[ensemble.address(1)]), path, b"").unwrap();
}

/// An ensemble in which server 3 leads, and refuses server 1. That one has the backup of a staging copy, which
/// `command` has made before the write `/production`.
fn with_a_backup_from_staging(command: &str) -> Ensemble {
    let mut production = Ensemble::new(3, 0);
    start_and_write(&mut production, "/shared");
    let mut staging = Ensemble::new(3, 0);
    for id in 1..=3 {
        restore_member(&mut staging, id, production.dir(1), command);
    }
    start_and_write(&mut staging, "/staging");
    commit(&production, &[2, 3], "/production");

    assert_eq!(production.leader(), 3);
    let elections = metric(production.address(3), "zk_looking_count");
    production.kill(1);
    restore_member(&mut production, 1, staging.dir(1), "restore");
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
    let mut ensemble = with_a_backup_from_staging("restore --new-cluster-id");
    ensemble.await_log(1, "it has the data of another ensemble");

    ensemble.restart(3, &CORRAL);
    assert!(dump(ensemble.address(3)).contains_key("/production"));
    assert_eq!(ensemble.mode(1), None);
}

/// Regression: the clone won the next rolling restart.
#[test]
fn a_clone_wins_no_election_even_after_the_other_members_have_restarted() {
    let mut ensemble = with_a_backup_from_staging("restore");
    ensemble.kill(2);
    ensemble.kill(3);
    ensemble.start(2, &CORRAL);
    ensemble.await_log(2, "it lacks writes that this server knows to be committed");

    ensemble.start(3, &CORRAL);
    ensemble.await_serving(2);
    assert!(dump(ensemble.address(2)).contains_key("/production"));
    assert_eq!(ensemble.mode(1), None);
}

/// Regression: the member and an outdated one elected a leader, and the last writes were lost.
#[test]
fn a_member_that_has_gone_back_in_time_counts_like_an_empty_one() {
    let mut ensemble = Ensemble::new(3, 0);
    start_and_write(&mut ensemble, "/early");
    let old_volume = temp_dir();
    ensemble.kill(2);
    copy_dir(ensemble.dir(2), old_volume.path());
    ensemble.start(2, &CORRAL);
    ensemble.await_all();
    commit(&ensemble, &[1, 2], "/seen-by-all");
    ensemble.kill(1);
    create(&mut connect(&[ensemble.address(3)]), "/production", b"").unwrap();
    ensemble.kill_all();

    replace_data(&mut ensemble, 2, old_volume.path());
    ensemble.start(1, &CORRAL);
    ensemble.start(2, &CORRAL);
    ensemble.await_log(1, "server 2 has gone back in time");
    ensemble.assert_nobody_serves_for(Duration::from_millis(500));

    ensemble.start(3, &CORRAL);
    ensemble.await_all();
    assert!(dump(ensemble.address(2)).contains_key("/production"));
}

/// Regression: only the first one was reported.
#[test]
fn each_rollback_to_the_same_copy_is_counted() {
    let mut ensemble = Ensemble::new(3, 0);
    start_and_write(&mut ensemble, "/early");
    let old_volume = temp_dir();
    ensemble.kill(1);
    copy_dir(ensemble.dir(1), old_volume.path());
    ensemble.start(1, &CORRAL);

    for count in [1.0, 2.0] {
        ensemble.await_all();
        let leader = ensemble.leader();
        commit(&ensemble, &[leader, 1], &format!("/before-{count}"));
        ensemble.kill(1);
        replace_data(&mut ensemble, 1, old_volume.path());
        ensemble.start(1, &CORRAL);
        ensemble.await_all();
        assert_eq!(metric(ensemble.address(leader), "zk_rolled_back_member_count"), count);
    }
}

#[test]
fn a_member_keeps_the_writes_that_a_quorum_of_old_volumes_lacks() {
    let mut ensemble = Ensemble::new(3, 0);
    start_and_write(&mut ensemble, "/early");
    ensemble.kill_all();
    let old_volumes = [1, 2].map(|id| (id, temp_dir()));
    for (id, volume) in &old_volumes {
        copy_dir(ensemble.dir(*id), volume.path());
    }
    start_and_write(&mut ensemble, "/later");
    commit(&ensemble, &[3], "/production");
    ensemble.kill_all();

    for (id, volume) in &old_volumes {
        replace_data(&mut ensemble, *id, volume.path());
    }
    // They pass the epoch of the third.
    for _ in 0..2 {
        ensemble.kill_all();
        ensemble.start(1, &CORRAL);
        ensemble.start(2, &CORRAL);
        ensemble.await_all();
    }
    ensemble.start(3, &CORRAL);
    ensemble.await_all();
    assert_eq!(metric(ensemble.address(3), "zk_committed_writes_lost_count"), 1.0);
    assert!(copy_has_production(&ensemble, 3));
}

#[test]
fn the_step_in_the_message_lets_a_survivor_and_its_copy_serve() {
    let mut ensemble = Ensemble::new(3, 0);
    start_and_write(&mut ensemble, "/kept");
    ensemble.kill_all();
    let survivor = ensemble.dir(1).to_owned();
    restore_member(&mut ensemble, 2, &survivor, "restore");
    ensemble.start(1, &CORRAL);
    ensemble.start(2, &CORRAL);
    ensemble.await_log(2, "create a file named initialize in the dataDir of server 2");

    fs::write(ensemble.dir(2).join("initialize"), "").unwrap();
    ensemble.restart(2, &CORRAL);
    assert!(dump(ensemble.address(2)).contains_key("/kept"));
    assert!(!ensemble.dir(2).join("initialize").exists(), "a copy of this directory would inherit it");
}

#[test]
fn a_backup_without_a_cluster_id_wins_no_election() {
    let mut other = Ensemble::new(3, 0);
    for path in ["/first", "/second"] {
        start_and_write(&mut other, path);
        other.kill_all();
    }
    let mut ensemble = Ensemble::new(3, 0);
    start_and_write(&mut ensemble, "/production");
    ensemble.kill_all();

    restore_member(&mut ensemble, 2, other.dir(1), "restore --new-cluster-id");
    ensemble.start(2, &CORRAL);
    ensemble.start(1, &CORRAL);
    ensemble.await_log(1, "server 2 at");
    ensemble.start(3, &CORRAL);
    ensemble.await_serving(1);
    assert!(dump(ensemble.address(1)).contains_key("/production"));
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
