//! Mistakes that give one follower of a healthy ensemble a different history, with a later epoch than the leader's.

use super::trial::{OBSERVATION, Outcome, Trial};
use corral_testkit::ensemble::{Ensemble, Implementation};
use corral_testkit::{connect, metric, poll, set, wait_until};
use std::time::Instant;

pub(super) fn foreign_backup(implementation: Implementation) -> Outcome {
    let mut trial = Trial::with_three_voters(implementation);
    let follower = restore_foreign_backup(&mut trial);

    repair(&mut trial, follower);
    trial.finish()
}

/// ZooKeeper elects the server with the latest epoch. Corral ignores it, because its cluster id differs.
pub(super) fn foreign_backup_and_election(implementation: Implementation) -> Outcome {
    let mut trial = Trial::with_three_voters(implementation);
    let follower = restore_foreign_backup(&mut trial);

    let leader = trial.ensemble.leader();
    trial.kill(leader);
    trial.join(leader);

    if trial.is_corral() {
        assert_stays_out(&trial, follower);
        repair(&mut trial, follower);
    }

    trial.finish()
}

pub(super) fn forked_clone(implementation: Implementation) -> Outcome {
    let mut trial = Trial::with_three_voters(implementation);
    let follower = install_forked_clone(&mut trial);

    repair(&mut trial, follower);
    trial.finish()
}

/// The clone wins ZooKeeper's election. Corral's members know that it lacks their writes.
pub(super) fn forked_clone_and_election(implementation: Implementation) -> Outcome {
    let mut trial = Trial::with_three_voters(implementation);
    let before_fork = Instant::now();
    trial.await_writes_at(&[1, 2, 3]);
    let follower = install_forked_clone(&mut trial);

    let leader = trial.ensemble.leader();
    trial.kill(leader);
    if trial.is_corral() {
        trial.join(leader);
        repair(&mut trial, follower);
    } else {
        trial.allow_loss_since(before_fork);
        trial.await_writes_at(&[follower]);
        trial.join(leader);
    }

    trial.finish()
}

/// Restores a follower from the backup of an unrelated ensemble, checks that it is refused, and returns its id.
fn restore_foreign_backup(trial: &mut Trial) -> usize {
    let [follower, _, leader] = trial.roles();
    await_cluster_id(trial);

    let mut other = Trial::with_three_voters(trial.implementation.clone());
    await_cluster_id(&other);
    advance_beyond(&mut other, current_epoch(trial));
    let backup = other.back_up(follower);
    drop(other);

    trial.reset_outages();
    trial.take_down(follower);
    trial.restore(follower, backup.path());
    start_and_assert_refusal(trial, follower, leader);
    follower
}

/// Runs a clone of the ensemble on other addresses. Then gives a follower the volume of its clone, checks that it is
/// refused, and returns its id.
fn install_forked_clone(trial: &mut Trial) -> usize {
    let [follower, _, leader] = trial.roles();
    await_cluster_id(trial);

    let mut clone = Trial::new(trial.implementation.clone(), Ensemble::new(3, 0));
    for id in 1..=3 {
        clone.install_volume(id, trial.snapshot_volume(id).path());
    }
    clone.bootstrap(&[1, 2, 3]);
    advance_beyond(&mut clone, current_epoch(trial));
    let volume = clone.snapshot_volume(follower);
    drop(clone);

    trial.reset_outages();
    trial.take_down(follower);
    trial.install_volume(follower, volume.path());
    start_and_assert_refusal(trial, follower, leader);
    follower
}

fn await_cluster_id(trial: &Trial) {
    if trial.is_corral() {
        for id in trial.ensemble.running() {
            trial.ensemble.await_log(id, "the cluster id is");
        }
    }
}

fn current_epoch(trial: &Trial) -> i64 {
    let mut client = connect(&[trial.ensemble.address(trial.ensemble.leader())]);
    set(&mut client, "/", b"").unwrap();
    client.session().last_zxid_seen.0 >> 32
}

/// Causes failovers until all members have writes of a later epoch than `epoch`.
fn advance_beyond(trial: &mut Trial, epoch: i64) {
    while current_epoch(trial) <= epoch {
        let leader = trial.ensemble.leader();
        trial.take_down(leader);
        trial.join(leader);
    }

    trial.await_writes_at(&[1, 2, 3]);
}

fn start_and_assert_refusal(trial: &mut Trial, follower: usize, leader: usize) {
    let epoch = current_epoch(trial);
    trial.start(follower);

    let ensemble = &trial.ensemble;
    if trial.is_corral() {
        wait_until("the leader logs the refusal", || {
            assert_eq!(ensemble.mode(follower), None, "the server with the wrong data serves");
            ensemble.log_text(leader).contains("is refused: ")
        });
        wait_until("the metric counts the refusal", || {
            metric(ensemble.address(leader), "zk_foreign_server_count") > 0.0
        });
    } else {
        ensemble.await_log(follower, "is less than accepted epoch");
    }

    assert_stays_out(trial, follower);
    assert_eq!(current_epoch(trial), epoch, "the server with the wrong data caused an election");
}

fn assert_stays_out(trial: &Trial, id: usize) {
    assert_eq!(poll(OBSERVATION, || trial.ensemble.mode(id)), None, "the server with the wrong data serves");
}

/// Corrects the mistake by restarting the server with an empty directory.
fn repair(trial: &mut Trial, id: usize) {
    trial.take_down(id);
    trial.wipe(id);
    trial.join(id);
}
