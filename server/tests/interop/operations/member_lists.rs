//! Operations that change the voters, by rolling edits of a static member list or by `reconfig`.

use super::trial::{Outcome, Trial};
use corral_testkit::ensemble::{Ensemble, Implementation};
use corral_testkit::membership::{reconfig, remove};
use corral_testkit::namespaces::ReadOnlyMount;
use corral_testkit::{connect, wait_until};

const FIVE: [usize; 5] = [1, 2, 3, 4, 5];

/// Restarts each of `ids` with a new member list. The others must serve while it is down.
fn roll_out(trial: &mut Trial, ids: &[usize], voters: &[usize]) {
    for &id in ids {
        trial.take_down(id);
        trial.set_voters(id, voters);
        trial.join(id);
    }
}

pub(super) fn grow(implementation: Implementation) -> Outcome {
    let mut trial = Trial::new(implementation, Ensemble::new(5, 0));
    trial.bootstrap(&[1, 2, 3]);
    let old_voters = trial.leader_last();

    for id in [4, 5] {
        trial.set_voters(id, &FIVE);
        trial.join(id);
    }
    roll_out(&mut trial, &old_voters, &FIVE);

    trial.finish()
}

/// The old voters have no quorum while a survivor restarts, so writes need to resume only after each restart.
pub(super) fn swap_dead_member(implementation: Implementation) -> Outcome {
    let mut trial = Trial::new(implementation, Ensemble::new(4, 0));
    trial.bootstrap(&[1, 2, 3]);
    let [follower, dead, leader] = trial.roles();
    let voters = [follower, leader, 4];

    trial.take_down(dead);
    trial.set_voters(4, &voters);
    trial.join(4);

    // A very fast restart would avoid the election, in which the new server is the preferred candidate.
    trial.kill(follower);
    wait_until("the leader has lost its quorum", || trial.ensemble.mode(leader).is_none());
    trial.set_voters(follower, &voters);
    trial.join(follower);

    trial.kill(leader);
    trial.set_voters(leader, &voters);
    trial.join(leader);

    trial.finish()
}

/// Removes the leader and then a follower, in the order that the manual gives.
pub(super) fn shrink_in_steps(implementation: Implementation) -> Outcome {
    let mut trial = Trial::new(implementation, Ensemble::new(5, 0));
    trial.bootstrap(&FIVE);

    let old_leader = trial.ensemble.leader();
    trial.take_down(old_leader);
    trial.join(old_leader);
    remove_follower(&mut trial, old_leader);

    // The follower with the highest id is the hardest case, because it wins ties in an election.
    let follower = trial.leader_last()[2];
    remove_follower(&mut trial, follower);

    trial.finish()
}

fn remove_follower(trial: &mut Trial, leaving: usize) {
    let mut remaining = trial.leader_last();
    remaining.retain(|&id| id != leaving);

    roll_out(trial, &remaining, &remaining);
    trial.take_down(leaving);
}

/// The old leader and the two dropped servers are a quorum of the old list, so Corral waits while that leader is down.
pub(super) fn shrink_at_once(implementation: Implementation) -> Outcome {
    let mut trial = Trial::new(implementation, Ensemble::new(5, 0));
    trial.bootstrap(&FIVE);
    let ids = trial.leader_last();
    let (dropped, remaining) = ids.split_at(2);
    let (&leader, followers) = remaining.split_last().unwrap();

    roll_out(&mut trial, followers, remaining);

    if trial.is_corral() {
        trial.kill(leader);
        trial.assert_writes_wait();
    } else {
        trial.take_down(leader);
    }
    trial.set_voters(leader, remaining);
    trial.join(leader);

    for &id in dropped {
        trial.take_down(id);
    }

    trial.finish()
}

/// Corral's `zoo.cfg` still lists three members at the restart, because it cannot be rewritten. ZooKeeper gets a
/// writable directory, because it does not start without one.
pub(super) fn restart_single_voter(implementation: Implementation) -> Outcome {
    let mut trial = Trial::new(implementation, Ensemble::reconfigurable(3));
    let voters = [1, 2, 3];

    let mut mounts = Vec::new();
    for id in voters {
        trial.set_voters(id, &voters);
        if trial.is_corral() {
            mounts.push(ReadOnlyMount::new(&trial.ensemble.config(id).with_file_name("")));
        }
        trial.start(id);
    }
    trial.await_writes_at(&voters);
    trial.reset_outages();

    let [first, second, leader] = trial.roles();
    let mut client = connect(&[trial.ensemble.address(leader)]);
    reconfig(&mut client, remove(&format!("{first},{second}"))).unwrap();
    trial.take_down(first);
    trial.take_down(second);

    trial.kill(leader);
    trial.join(leader);

    drop(mounts);
    trial.finish()
}

pub(super) fn standalone_joins_last(implementation: Implementation) -> Outcome {
    let mut trial = Trial::new(implementation, Ensemble::new(3, 0));
    trial.ensemble.unset(1, &["server."]);
    trial.join(1);
    let copy = trial.snapshot_volume(1);
    trial.await_writes_at(&[1]);
    trial.reset_outages();
    trial.kill(1);

    for id in 1..=3 {
        trial.set_voters(id, &[1, 2, 3]);
    }
    for id in [2, 3] {
        trial.install_volume(id, copy.path());
        trial.start(id);
    }
    if trial.is_corral() {
        trial.assert_writes_wait();
    } else {
        trial.await_writes_at(&[2, 3]);
    }

    trial.join(1);
    trial.finish()
}
