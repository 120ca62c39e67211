//! Recovery from lost disks and hosts, with the ensemble's own data.

use super::trial::{Outcome, Trial};
use corral_net::client::{BlockingClient, Session};
use corral_proto::request::{PathWatch, Request};
use corral_testkit::ensemble::{Ensemble, Implementation};
use corral_testkit::{WAIT_MAX, wait_until};
use std::fs;
use std::time::Instant;

pub(super) fn wipe_member(implementation: Implementation) -> Outcome {
    let mut trial = Trial::with_three_voters(implementation);
    let [follower, _, leader] = trial.roles();

    trial.take_down(follower);
    trial.wipe(follower);
    trial.join(follower);

    // The failover shows that the member counts towards a quorum again.
    trial.take_down(leader);
    trial.finish()
}

pub(super) fn restore_one(implementation: Implementation) -> Outcome {
    let mut trial = Trial::with_three_voters(implementation);
    let [follower, _, leader] = trial.roles();
    let backup = trial.back_up(follower);
    trial.await_writes_at(&[follower]);

    trial.take_down(follower);
    trial.restore(follower, backup.path());
    trial.join(follower);

    // The failover shows that the member counts towards a quorum again.
    trial.take_down(leader);
    trial.finish()
}

pub(super) fn restore_all(implementation: Implementation) -> Outcome {
    let mut trial = Trial::with_three_voters(implementation);
    let ids = trial.roles();
    let source = ids[0];

    // Once the source has acknowledged later writes, it has all writes that any member acknowledged before this point.
    let restore_point = Instant::now();
    trial.await_writes_at(&[source]);
    let backup = trial.back_up(source);
    trial.await_writes_at(&ids);

    for id in ids {
        trial.kill(id);
    }
    trial.allow_loss_since(restore_point);

    for id in ids {
        trial.restore(id, backup.path());
    }
    for id in ids {
        trial.start(id);
    }

    let outcome = trial.finish();
    assert!(outcome.lost > 0, "the restore did not roll back the writes after the backup");
    outcome
}

pub(super) fn seed_from_survivor(implementation: Implementation) -> Outcome {
    let mut trial = Trial::with_three_voters(implementation);
    let (survivor, copy) = lose_two_hosts(&mut trial);

    trial.kill(survivor);
    trial.install_volume(copy, trial.ensemble.dir(survivor));
    if trial.is_corral() {
        fs::remove_file(trial.ensemble.dir(copy).join("epochs")).unwrap();
    }

    let earlier_hints = count_hints(&trial);
    trial.start(survivor);
    trial.start(copy);

    if trial.is_corral() {
        wait_until("a warning names the file initialize", || count_hints(&trial) > earlier_hints);
        trial.assert_writes_wait();
        initialize(&mut trial, copy);
    }

    trial.finish()
}

pub(super) fn replace_beside_read_only_survivor(implementation: Implementation) -> Outcome {
    let mut trial = Trial::new(implementation, Ensemble::new(3, 0));
    trial.ensemble.set("readonlymode.enabled=true");
    if !trial.is_corral() {
        // ZooKeeper opens only local sessions in read-only mode.
        trial.ensemble.set("localSessionsEnabled=true");
    }
    trial.bootstrap(&[1, 2, 3]);

    let (survivor, replacement) = lose_two_hosts(&mut trial);
    trial.ensemble.await_mode(survivor, "read-only");
    trial.measure_reads_at(survivor);

    let session = Session { read_only: true, ..Session::new(2 * WAIT_MAX) };
    let mut reader = BlockingClient::connect(trial.ensemble.address(survivor), session, WAIT_MAX).unwrap();

    let earlier_hints = count_hints(&trial);
    trial.wipe(replacement);
    trial.start(replacement);

    if trial.is_corral() {
        wait_until("a warning names the file initialize", || count_hints(&trial) > earlier_hints);
        trial.assert_writes_wait();

        // The longest outage alone would not reveal many short interruptions.
        let read = Request::GetData(PathWatch { path: "/", watch: false });
        reader.request(&read).expect("the survivor keeps its read-only clients while it waits");

        initialize(&mut trial, replacement);
    }

    trial.finish()
}

/// Kills the followers in turn, so that the survivor has every acknowledged write, although it cannot know that.
/// Returns the survivor and one of the lost servers.
fn lose_two_hosts(trial: &mut Trial) -> (usize, usize) {
    let [first, second, leader] = trial.roles();
    trial.take_down(first);
    trial.kill(second);
    (leader, second)
}

/// The number of warnings so far that name the file `initialize`, on all servers.
fn count_hints(trial: &Trial) -> usize {
    let logs: String = (1..=trial.ensemble.count()).map(|id| trial.ensemble.log_text(id)).collect();
    logs.lines().filter(|line| line.contains("WARN") && line.contains("initialize")).count()
}

/// The step that the warning names.
fn initialize(trial: &mut Trial, id: usize) {
    fs::write(trial.ensemble.dir(id).join("initialize"), "").unwrap();
    trial.kill(id);
    trial.start(id);
}
