//! Tests leadership transfers in a whole ensemble.

use super::*;
use crate::dialect::Dialect;
use crate::harness::{Cluster, End, Step, TICK, take};
use crate::peer::{Role, ZabPeer};

const TARGET: ServerId = ServerId(1);
const OTHER: ServerId = ServerId(2);
const LEADER: ServerId = ServerId(3);
const OBSERVER: ServerId = ServerId(4);

/// An established ensemble, with these ZooKeeper members.
fn ensemble(zookeepers: &[ServerId]) -> Cluster {
    let mut cluster = Cluster::new(&[1, 2, 3], &[4], &[], PeerOptions::new(ServerId(0), TICK));
    for id in zookeepers {
        cluster.member(*id).options.dialect = Dialect::ZooKeeper;
    }
    play(&mut cluster, &[TARGET, OTHER, LEADER, OBSERVER].map(|id| Step::Start(id, 9)), TICK * 4);
    assert!(cluster.has_converged());
    cluster
}

fn play(cluster: &mut Cluster, steps: &[Step], duration: Duration) {
    for step in steps {
        take(cluster, *step);
    }
    cluster.stabilize(duration, |_, _| true, take);
}

fn peer(cluster: &mut Cluster, id: ServerId) -> &mut ZabPeer {
    cluster.member(id).peer.as_mut().expect("the member is up")
}

fn try_transfer(cluster: &mut Cluster, id: ServerId, target: Option<ServerId>) -> Result<ServerId, TransferError> {
    let now = cluster.now;
    peer(cluster, id).transfer_leadership(now, target, &mut vec![])
}

#[test]
fn all_members_follow_the_target_without_an_election_and_keep_their_contact() {
    for step in [Step::Transfer(LEADER, TARGET), Step::RequestLeadership(TARGET)] {
        let cluster = &mut ensemble(&[]);
        let round = peer(cluster, LEADER).election().round();
        play(cluster, &[Step::Propose(LEADER), step], Duration::ZERO);

        assert!(cluster.has_converged());
        assert_eq!(cluster.committed.len(), 1);
        for (_, peer) in cluster.peers() {
            assert_eq!(peer.leader(), Some(TARGET));
            assert_eq!(peer.election().round(), round);
            assert_eq!(peer.last_contact(), Some(cluster.now));
        }
    }
}

#[test]
fn only_a_follower_requests_the_leadership() {
    let cluster = &mut ensemble(&[]);
    let requests = [TARGET, LEADER, OBSERVER].map(|id| peer(cluster, id).request_leadership(&mut vec![]));
    assert_eq!(requests, [true, false, false]);
}

#[test]
fn a_transfer_that_cannot_begin_says_why() {
    let cluster = &mut ensemble(&[]);
    play(cluster, &[Step::Crash(TARGET, 0)], Duration::ZERO);

    assert_eq!(try_transfer(cluster, OTHER, None), Err(TransferError::NotLeader));
    assert_eq!(try_transfer(cluster, LEADER, Some(LEADER)), Err(TransferError::Ineligible(LEADER)));
    assert_eq!(try_transfer(cluster, LEADER, Some(OBSERVER)), Err(TransferError::Ineligible(OBSERVER)));
    assert_eq!(try_transfer(cluster, LEADER, Some(TARGET)), Err(TransferError::NotFollowing(TARGET)));
    assert_eq!(try_transfer(cluster, LEADER, None), Ok(OTHER));
    assert_eq!(try_transfer(cluster, LEADER, None), Err(TransferError::Busy));
}

/// Regression: it took over and exited, and the others tried to reach it for two seconds.
#[test]
fn a_member_that_is_stopping_declines_the_leadership() {
    let cluster = &mut ensemble(&[]);
    peer(cluster, TARGET).begin_shutdown();
    play(cluster, &[Step::Transfer(LEADER, TARGET)], Duration::ZERO);

    let leader = peer(cluster, LEADER);
    assert_eq!(leader.transfer_status(), TransferStatus::Failed(TransferError::NotFollowing(TARGET)));
    assert!(leader.accepts_proposals());
}

/// Regression: the leader went on, and the target waited for followers until its timeout.
#[test]
fn a_transfer_completes_if_a_reset_discards_the_targets_answer() {
    let cluster = &mut ensemble(&[]);
    play(cluster, &[Step::Propose(LEADER)], Duration::ZERO);

    let has_accepted = |cluster: &Cluster| cluster.peers().any(|(id, it)| id == TARGET && it.leader() == Some(id));
    let until_accepted = |cluster: &Cluster, _| !has_accepted(cluster);
    take(cluster, Step::Transfer(LEADER, TARGET));
    cluster.stabilize(Duration::ZERO, until_accepted, take);

    let Role::Leading(leading) = &peer(cluster, LEADER).role else { panic!("the answer has not arrived") };
    let link = leading.transfers.attempt.unwrap().link;
    play(cluster, &[Step::Close(link, End::Master)], Duration::ZERO);

    assert!(cluster.has_converged());
    assert!(cluster.peers().all(|(_, peer)| peer.leader() == Some(TARGET)));
}

/// Regression: the others dialled for `initLimit`.
#[test]
fn a_target_whose_quorum_port_drops_connections_costs_less_than_half_a_tick() {
    let options = PeerOptions::new(ServerId(0), Duration::from_secs(2));
    let cluster = &mut Cluster::new(&[1, 2, 3], &[], &[], options);
    play(cluster, &[TARGET, OTHER, LEADER].map(|id| Step::Start(id, 9)), options.tick);

    let is_possible = |cluster: &Cluster, step| match step {
        Step::Connect(..) => cluster.parties(step).1 != TARGET,
        _ => true,
    };
    take(cluster, Step::Transfer(LEADER, TARGET));
    cluster.stabilize(options.tick / 4, is_possible, take);

    assert!(cluster.has_converged());
    assert_eq!(cluster.established, [1, 2].into());
    assert_ne!(peer(cluster, TARGET).leader(), Some(TARGET));
}

#[test]
fn the_first_member_to_give_up_the_target_does_not_join_it_again() {
    let cluster = &mut ensemble(&[]);
    let is_no_dial = |_: &Cluster, step| !matches!(step, Step::Connect(..));
    for step in [Step::Transfer(LEADER, TARGET), Step::TimeOut(OTHER)] {
        take(cluster, step);
        cluster.stabilize(Duration::ZERO, is_no_dial, take);
    }
    assert_eq!(peer(cluster, OTHER).leader(), None);
}

#[test]
fn a_member_stops_waiting_for_a_target_that_votes_again() {
    let cluster = &mut ensemble(&[]);
    let is_no_dial = |_: &Cluster, step| !matches!(step, Step::Connect(..));
    take(cluster, Step::Transfer(LEADER, TARGET));
    cluster.stabilize(Duration::ZERO, is_no_dial, take);
    assert!(peer(cluster, OTHER).awaits_successor(TARGET));

    take(cluster, Step::TimeOut(TARGET));
    cluster.stabilize(Duration::ZERO, is_no_dial, take);
    assert!(!peer(cluster, OTHER).awaits_successor(TARGET));
}

#[test]
fn zookeeper_takes_no_part_in_a_transfer() {
    assert_eq!(try_transfer(&mut ensemble(&[LEADER]), LEADER, None), Err(TransferError::Unsupported(LEADER)));
    assert_eq!(try_transfer(&mut ensemble(&[TARGET, OTHER]), LEADER, None), Err(TransferError::NoTarget));

    let cluster = &mut ensemble(&[OTHER]);
    assert_eq!(try_transfer(cluster, LEADER, Some(OTHER)), Err(TransferError::Unsupported(OTHER)));

    // It finds the new leader through an election.
    play(cluster, &[Step::Transfer(LEADER, TARGET)], TICK * 4);
    assert!(cluster.has_converged());
    assert_eq!(peer(cluster, OTHER).leader(), Some(TARGET));
    assert_eq!(peer(cluster, OTHER).last_contact(), None);
}
