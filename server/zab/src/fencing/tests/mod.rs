//! Whom a leader counts for its quorum, after reassignments of an id and edits of the voters. In most tests the only
//! server with a committed write is down, and the harness fails if an epoch begins without that write.

#![expect(clippy::disallowed_methods, reason = "the environment sets the number of seeds")]

mod foreign;

use crate::ensemble::Voter;
use crate::harness::{Cluster, RECONFIG, Run, Step, TICK, configuration};
use crate::roster::Credentials;
use crate::{Configuration, Ensemble, Membership, PeerOptions};
use corral_proto::ServerId;
use corral_proto::peer::PacketKind;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::cell::Cell;

/// The host that has the id of server 1, and its data from before the write.
const RESTORED: i64 = 9;
const EMPTY: i64 = 7;

/// Adds the host [`EMPTY`] with this id.
fn add_empty(cluster: &mut Cluster, voters: i64, id: i64) {
    let new = Cluster::new(&Vec::from_iter(1..=voters), &[], &[], PeerOptions::new(ServerId(0), TICK));
    cluster.members.insert(ServerId(EMPTY), new.members[&ServerId(id)].clone());
    cluster.identify(ServerId(EMPTY));
}

/// As [`Cluster::new`], but every server has credentials.
fn identified(voters: &[i64], observers: &[i64], spares: &[i64], options: PeerOptions) -> Cluster {
    let mut cluster = Cluster::new(voters, observers, spares, options);
    for id in Vec::from_iter(cluster.members.keys().copied()) {
        cluster.identify(id);
    }
    cluster
}

/// Adds `host`, which has the history of `original` and runs with `id`.
fn add_copy(cluster: &mut Cluster, original: i64, host: i64, id: i64) {
    cluster.duplicate(ServerId(original), ServerId(host));
    cluster.member(ServerId(host)).options.me = ServerId(id);
}

fn stored_credentials(cluster: &Cluster, host: i64) -> &Credentials {
    cluster.members[&ServerId(host)].disk.credentials.as_ref().unwrap()
}

fn take(cluster: &mut Cluster, step: Step) {
    cluster.take(step, &mut Run::default());
    cluster.check();
}

fn crash(cluster: &mut Cluster, ids: &[i64]) {
    for id in ids {
        take(cluster, Step::Crash(ServerId(*id), cluster.members[&ServerId(*id)].disk.durable));
    }
}

fn start(cluster: &mut Cluster, ids: &[i64]) {
    for id in ids {
        take(cluster, Step::Start(ServerId(*id), usize::MAX));
    }
}

/// Lets time pass, and returns the number of members that serve.
fn serving(cluster: &mut Cluster) -> usize {
    cluster.stabilize(TICK * 40, |_, _| true, take);
    cluster.peers().filter(|(_, peer)| peer.serves()).count()
}

/// Starts these servers, and returns the number of members that then serve.
fn serving_with(cluster: &mut Cluster, ids: &[i64]) -> usize {
    start(cluster, ids);
    serving(cluster)
}

/// Starts these servers while no other one serves, and checks that all of them come to serve.
#[track_caller]
fn start_serving(cluster: &mut Cluster, ids: &[i64]) {
    assert_eq!(serving_with(cluster, ids), ids.len());
}

/// Returns true if a learner begins its synchronization with this step.
fn is_history(cluster: &Cluster, step: Step) -> bool {
    let Step::Deliver(link, end) = step else { return false };
    matches!(cluster.links[&link].ends[end as usize].inbox[0].kind, PacketKind::Diff | PacketKind::Snap)
}

/// Stopped voters, of which only `current` have the last write. The highest id is among them.
fn after_a_write(current: &[i64], behind: &[i64]) -> Cluster {
    let all = [current, behind].concat();
    let mut cluster = identified(&all, &[], &[], PeerOptions::new(ServerId(0), TICK));
    start_serving(&mut cluster, &all);
    cluster.duplicate(ServerId(1), ServerId(RESTORED));
    crash(&mut cluster, behind);
    take(&mut cluster, Step::Propose(ServerId(all.len() as i64)));
    assert_eq!((serving(&mut cluster), cluster.committed.len()), (current.len(), 1));
    crash(&mut cluster, current);
    cluster
}

#[test]
fn a_new_holder_gives_no_quorum_before_it_is_synchronized() {
    let cluster = &mut after_a_write(&[1, 3], &[2]);
    start(cluster, &[3, 2, RESTORED]);
    let is_holder = |cluster: &Cluster| stored_credentials(cluster, RESTORED).was_holder;
    cluster.stabilize(TICK * 40, |cluster, step| !is_holder(cluster) && !is_history(cluster, step), take);
    crash(cluster, &[3, 2, RESTORED]);
    assert!(is_holder(cluster));
    assert_eq!([2, RESTORED].map(|id| cluster.members[&ServerId(id)].disk.log.len()), [0, 0]);
    assert_eq!(serving_with(cluster, &[2, RESTORED]), 0);
    assert_eq!(serving_with(cluster, &[3]), 3);
}

#[test]
fn a_server_that_has_lost_writes_does_not_witness_a_reassignment() {
    let cluster = &mut after_a_write(&[1, 4, 5], &[2, 3]);
    add_copy(cluster, 2, 8, 4);
    assert_eq!(serving_with(cluster, &[2, 3, 8, RESTORED]), 0);
    assert_eq!(serving_with(cluster, &[5]), 5);
}

/// Three stopped voters. [`RESTORED`] has replaced server 1, and has then committed a second write with server 3 only.
fn after_a_replacement_and_a_write() -> Cluster {
    let mut cluster = after_a_write(&[1, 3], &[2]);
    start_serving(&mut cluster, &[3, 2, RESTORED]);
    crash(&mut cluster, &[2]);
    take(&mut cluster, Step::Propose(ServerId(3)));
    assert_eq!((serving(&mut cluster), cluster.committed.len()), (2, 2));
    crash(&mut cluster, &[3, RESTORED]);
    cluster
}

#[test]
fn a_replaced_host_does_not_stand_for_its_successor_when_all_ids_are_connected() {
    let cluster = &mut after_a_replacement_and_a_write();
    add_copy(cluster, 2, 8, 3);
    assert_eq!(serving_with(cluster, &[1, 2, 8]), 0);
}

#[test]
fn two_restored_members_join_after_an_interrupted_synchronization() {
    let cluster = &mut after_a_write(&[1, 3], &[2]);
    cluster.duplicate(ServerId(2), ServerId(8));
    start(cluster, &[3, 8, RESTORED]);
    cluster.stabilize(TICK * 5, |cluster, step| !is_history(cluster, step), take);
    crash(cluster, &[3, 8, RESTORED]);
    start_serving(cluster, &[3, 8, RESTORED]);
}

#[test]
fn a_replaced_host_that_has_its_id_back_does_not_stand_for_writes_that_it_never_received() {
    let cluster = &mut after_a_replacement_and_a_write();
    start(cluster, &[3, 2, 1]);
    let is_holder = |cluster: &Cluster| {
        let own = stored_credentials(cluster, 1);
        own.roster.is_holder(ServerId(1), own.incarnation)
            && own.roster.is_predecessor(ServerId(1), corral_proto::Zxid::new(2, 0))
    };
    cluster.stabilize(TICK * 40, |cluster, step| !is_holder(cluster) && !is_history(cluster, step), take);
    crash(cluster, &[3, 2, 1]);
    assert!(is_holder(cluster));
    add_copy(cluster, 2, 8, 3);
    assert_eq!(serving_with(cluster, &[1, 2, 8]), 0);
}

/// Stopped voters. `restored` hosts have taken the history of the ids in `originals` and were appointed, but only the
/// highest id has stored that. The `originals` have then committed a write with `others`.
fn after_an_interrupted_reassignment(voters: i64, originals: &[i64], restored: &[i64], others: &[i64]) -> Cluster {
    let mut cluster = after_a_write(&Vec::from_iter(1..=voters), &[]);
    for (original, host) in originals.iter().zip(restored) {
        cluster.duplicate(ServerId(*original), ServerId(*host));
        let incarnation = stored_credentials(&cluster, *host).incarnation;

        cluster.member(ServerId(voters)).disk.credentials.as_mut().unwrap().roster.appoint(
            ServerId(*original),
            incarnation,
            1,
        );
    }
    let quorum = [originals, others].concat();
    start_serving(&mut cluster, &quorum);
    let (leader, _) = cluster.peers().find(|(_, peer)| peer.accepts_proposals()).unwrap();
    take(&mut cluster, Step::Propose(leader));
    assert_eq!((serving(&mut cluster), cluster.committed.len()), (quorum.len(), 2));
    crash(&mut cluster, &quorum);
    cluster
}

#[test]
fn a_new_holder_needs_the_writes_up_to_its_confirmation() {
    let cluster = &mut after_an_interrupted_reassignment(3, &[1], &[RESTORED], &[2]);
    start(cluster, &[2, 3, RESTORED]);
    cluster.stabilize(TICK * 5, |cluster, step| !is_history(cluster, step), take);
    crash(cluster, &[2, 3, RESTORED]);
    assert!(stored_credentials(cluster, RESTORED).was_holder);
    assert_eq!(serving_with(cluster, &[3, RESTORED]), 0);
    assert_eq!(serving_with(cluster, &[2]), 3);
}

#[test]
fn appointed_servers_do_not_witness_for_each_other() {
    let cluster = &mut after_an_interrupted_reassignment(5, &[1, 2], &[RESTORED, 8], &[3]);
    assert_eq!(serving_with(cluster, &[4, 5, 8, RESTORED]), 0);
    assert_eq!(serving_with(cluster, &[3]), 5);
}

/// Otherwise the old hosts would form a quorum with server 3.
#[test]
fn two_replacements_are_not_confirmed_while_a_voter_has_stored_neither() {
    for is_established in [false, true] {
        let cluster = &mut after_a_write(&[1, 2, 3, 4, 5], &[]);
        cluster.duplicate(ServerId(2), ServerId(8));
        start(cluster, &[3, 4, 5]);
        assert!(!is_established || serving(cluster) == 3);
        start(cluster, &[8, RESTORED]);
        let reaches_3 =
            |cluster: &Cluster, step| matches!(step, Step::Deliver(..)) && cluster.parties(step).0 == ServerId(3);
        cluster.stabilize(TICK * 2, |cluster, step| !reaches_3(cluster, step), take);
        let leaders = &stored_credentials(cluster, 5).roster;
        for (id, host) in [(ServerId(1), RESTORED), (ServerId(2), 8)] {
            let new = stored_credentials(cluster, host).incarnation;
            assert_eq!((leaders.appointed(id), leaders.is_holder(id, new)), (Some(new), false));
        }
        assert_eq!(serving(cluster), 5);
    }
}

#[test]
fn an_empty_holder_does_not_trust_the_vote_of_a_replaced_host() {
    let cluster = &mut after_a_replacement_and_a_write();
    add_empty(cluster, 3, 3);
    start(cluster, &[RESTORED, 2, EMPTY]);
    // Server 2 connects last, so that it stores the reassignment before its synchronization begins.
    cluster.stabilize(TICK, |_, step| !matches!(step, Step::Connect(ServerId(2), _)), take);
    cluster.stabilize(TICK * 5, |cluster, step| !is_history(cluster, step), take);
    crash(cluster, &[RESTORED, 2, EMPTY]);
    assert!(stored_credentials(cluster, EMPTY).was_holder);
    assert_eq!(serving_with(cluster, &[1, 2, EMPTY]), 0);
}

/// The other side may promote the old observer.
#[test]
fn a_leader_that_is_cut_off_confirms_no_observer() {
    for first in [&[1, 2, 3, 4][..], &[1, 2, 3]] {
        let cluster = &mut identified(&[1, 2, 3], &[4], &[], PeerOptions::new(ServerId(0), TICK));
        start_serving(cluster, first);
        crash(cluster, &first[3..]);
        cluster.duplicate(ServerId(4), ServerId(RESTORED));
        start(cluster, &[RESTORED]);
        let is_cut =
            |cluster: &Cluster, step| matches!(step, Step::Deliver(..)) && cluster.parties(step).0 < ServerId(3);
        cluster.stabilize(TICK * 2, |cluster, step| !is_cut(cluster, step), take);
        let is_holder = |cluster: &Cluster| stored_credentials(cluster, RESTORED).was_holder;
        assert!(cluster.peer(ServerId(RESTORED)).unwrap().serves());
        assert!(!is_holder(cluster));
        assert!(serving(cluster) == 4);
        assert!(is_holder(cluster));
    }
}

/// Regression: the leader served stale reads for `initLimit` more, while the other two could elect a successor.
#[test]
fn a_joining_voter_that_is_silent_does_not_keep_its_leader_in_office() {
    let cluster = &mut after_a_write(&[1, 3], &[2]);
    start_serving(cluster, &[1, 3]);
    start(cluster, &[2]);
    cluster.stabilize(TICK, |cluster, step| !is_history(cluster, step), take);
    crash(cluster, &[1]);
    for (ticks, serves) in [(2, true), (5, false)] {
        cluster.stabilize(TICK * ticks, |cluster, step| !is_history(cluster, step), take);
        assert_eq!(cluster.peer(ServerId(3)).unwrap().serves(), serves);
    }
}

/// Regression: the leader stepped down, and the two could not elect another one.
#[test]
fn a_replacement_that_stalls_finishes_its_synchronization_after_the_other_follower_has_failed() {
    for host in [EMPTY, RESTORED] {
        let cluster = &mut after_a_write(&[1, 2, 3], &[]);
        add_empty(cluster, 3, 1);
        start_serving(cluster, &[2, 3]);
        start(cluster, &[host]);
        cluster.stabilize(TICK, |cluster, step| !is_history(cluster, step), take);
        crash(cluster, &[2]);
        cluster.stabilize(TICK * 7, |cluster, step| !is_history(cluster, step), take);
        let is_stale = |cluster: &Cluster| cluster.peer(ServerId(3)).unwrap().is_stale();
        assert!(is_stale(cluster), "the replacement may have finished behind a partition");
        assert_eq!((serving(cluster), is_stale(cluster)), (2, false), "host {host}");
    }
}

/// Regression: an observer master left when its lease ended, which cost the leader its quorum.
#[test]
fn a_follower_stays_with_a_leader_that_awaits_a_replacement() {
    for has_observer_masters in [false, true] {
        let all = [1, 2, 3, 4, 5];
        let options = PeerOptions { has_observer_masters, ..PeerOptions::new(ServerId(0), TICK) };
        let cluster = &mut identified(&all, &[], &[], PeerOptions { init_limit: 20, ..options });
        cluster.duplicate(ServerId(1), ServerId(EMPTY));
        cluster.identify(ServerId(EMPTY));
        assert_eq!(serving_with(cluster, &all), 5);
        crash(cluster, &[1]);
        start(cluster, &[EMPTY]);
        cluster.stabilize(TICK * 2, |cluster, step| !is_history(cluster, step), take);
        crash(cluster, &[2, 3]);
        cluster.stabilize(TICK * 14, |cluster, step| !is_history(cluster, step), take);
        assert_eq!([4, 5].map(|id| cluster.peer(ServerId(id)).unwrap().is_stale()), [!has_observer_masters, true]);
        assert_eq!(serving(cluster), 3);
    }
}

/// Three voters, of which the leader, server 3, has proposed to make `sole` a quorum by itself, with or without
/// weights. The host [`RESTORED`] is an earlier clone of `sole`.
fn shrinking_to(sole: i64, by_weight: bool) -> Cluster {
    let options = PeerOptions { reconfig: Some(RECONFIG), ..PeerOptions::new(ServerId(0), TICK) };
    let mut cluster = identified(&[1, 2, 3], &[], &[], options);
    start_serving(&mut cluster, &[1, 2, 3]);
    cluster.duplicate(ServerId(sole), ServerId(RESTORED));
    cluster.member(ServerId(RESTORED)).disk = cluster.members[&ServerId(sole)].disk.clone();
    let observers = Vec::from_iter((1..=3).filter(|id| *id != sole));
    let weighted = (1..=3).map(|id| (ServerId(id), Voter { weight: if id == sole { 3 } else { 1 }, group: Some(1) }));
    let next = if by_weight {
        Configuration::without_addresses(&Ensemble::new(weighted, []).unwrap())
    } else {
        configuration(&[sole], &observers)
    };
    cluster.reconfigure(ServerId(3), &next, &mut Run::default()).unwrap();
    cluster
}

/// Regression: it learned the configuration from an observer, and led beside its original.
#[test]
fn a_clone_does_not_become_the_only_voter() {
    for (by_weight, is_later_backup) in [(false, false), (true, false), (false, true), (true, true)] {
        let cluster = &mut shrinking_to(1, by_weight);
        assert_eq!(serving(cluster), 3);
        crash(cluster, &[1]);
        if is_later_backup {
            let configured = cluster.members[&ServerId(RESTORED)].disk.membership.clone();
            cluster.duplicate(ServerId(1), ServerId(RESTORED));
            cluster.member(ServerId(RESTORED)).disk.membership = configured;
        }
        assert_eq!(serving_with(cluster, &[RESTORED]), 0);
        crash(cluster, &[RESTORED]);
        assert_eq!(serving_with(cluster, &[1]), 3);
    }
}

#[test]
fn an_id_is_not_reassigned_while_its_holder_may_have_become_the_only_voter() {
    let cluster = &mut shrinking_to(3, false);
    let is_pending = |cluster: &Cluster, _| cluster.configurations.last().unwrap().ensemble().voters().len() == 3;
    cluster.stabilize(TICK, is_pending, take);
    crash(cluster, &[1, 2]);
    take(cluster, Step::Propose(ServerId(3)));
    assert_eq!((serving(cluster), cluster.committed.len()), (1, 2));
    crash(cluster, &[3]);
    cluster.identify(ServerId(RESTORED));
    assert_eq!(serving_with(cluster, &[1, 2, RESTORED]), 0);
    crash(cluster, &[RESTORED]);
    assert_eq!(serving_with(cluster, &[3]), 3);
}

/// Three voters and observer 4, which all serve.
fn with_an_observer(has_observer_masters: bool) -> Cluster {
    let options = PeerOptions { has_observer_masters, ..PeerOptions::new(ServerId(0), TICK) };
    let mut cluster = identified(&[1, 2, 3], &[4], &[], options);
    start_serving(&mut cluster, &[1, 2, 3, 4]);
    cluster
}

/// Writes these members into the configuration files of all hosts.
fn edit(cluster: &mut Cluster, members: &Configuration) {
    for host in Vec::from_iter(cluster.members.keys().copied()) {
        cluster.member(host).disk.membership = Membership::new(members.clone().into(), None);
    }
}

/// Regression: servers 2 and 3 each formed a quorum with another server 4.
#[test]
fn edited_voters_without_a_former_quorum_wait_for_each_other() {
    let cluster = &mut with_an_observer(false);
    crash(cluster, &[3, 4]);
    cluster.duplicate(ServerId(4), ServerId(RESTORED));
    assert_eq!(serving_with(cluster, &[RESTORED]), 3);
    crash(cluster, &[1, 2, RESTORED]);
    edit(cluster, &configuration(&[2, 3, 4], &[]));
    for (hosts, expected) in [([2, RESTORED], 0), ([3, 4], 0), ([2, 3], 2), ([2, RESTORED], 2), ([3, 4], 0)] {
        assert_eq!(serving_with(cluster, &hosts), expected, "{hosts:?}");
        crash(cluster, &hosts);
    }
}

#[test]
fn the_survivors_of_a_lost_quorum_serve_after_an_edit() {
    let cluster = &mut with_an_observer(false);
    crash(cluster, &[1, 2, 3, 4]);
    edit(cluster, &configuration(&[3, 4], &[]));
    start_serving(cluster, &[3, 4]);
}

/// Regression: server 2 was counted, lost its link, and elected a second leader with server 1.
#[test]
fn a_former_voter_counts_only_when_it_has_stored_the_edit() {
    let cluster = &mut identified(&[1, 2, 3], &[4, 5], &[], PeerOptions::new(ServerId(0), TICK));
    start_serving(cluster, &[1, 2, 3, 4, 5]);
    crash(cluster, &[1, 2, 3, 4, 5]);
    edit(cluster, &configuration(&[1, 2, 3, 4, 5], &[]));
    start(cluster, &[2, 3, 4, 5]);
    let reaches_2 =
        |cluster: &Cluster, step| matches!(step, Step::Deliver(..)) && cluster.parties(step).0 == ServerId(2);
    cluster.stabilize(TICK * 5, |cluster, step| !reaches_2(cluster, step), take);
    assert!(cluster.links.len() == 3);
    assert!(cluster.peers().all(|(_, peer)| !peer.serves()));
    assert_eq!(serving(cluster), 4);
}

#[test]
fn a_voter_whose_weight_was_edited_to_zero_is_needed_and_must_not_be_ahead() {
    for (weights, hosts, expected) in
        [([0, 1, 1, 1], &[1, 2, 4][..], 0), ([0, 1, 0, 1], &[2, 4], 0), ([0, 0, 1, 1], &[1, 3, 4], 3)]
    {
        let cluster = &mut with_an_observer(false);
        crash(cluster, &[2, 4]);
        take(cluster, Step::Propose(ServerId(3)));
        assert_eq!((serving(cluster), cluster.committed.len()), (2, 1));
        crash(cluster, &[1, 3]);
        let voters = (1..).map(ServerId).zip(weights.map(|weight| Voter { weight, group: Some(1) }));
        edit(cluster, &Configuration::without_addresses(&Ensemble::new(voters, []).unwrap()));
        assert_eq!(serving_with(cluster, hosts), expected, "{weights:?}");
    }
}

#[test]
fn an_edit_that_could_not_elect_a_leader_can_be_undone() {
    let cluster = &mut identified(&[1, 2, 3], &[], &[4, 5], PeerOptions::new(ServerId(0), TICK));
    for (voters, hosts, expected) in [(3, &[1, 2, 3][..], 3), (5, &[1, 3, 4, 5], 0), (3, &[1, 3], 2)] {
        edit(cluster, &configuration(&Vec::from_iter(1..=voters), &[]));
        assert_eq!(serving_with(cluster, hosts), expected, "{hosts:?}");
        crash(cluster, hosts);
    }
}

/// Starts a stopped host with these voters in its configuration file, and leaves time for two elections.
fn restart_with(cluster: &mut Cluster, host: i64, voters: &[i64]) {
    cluster.member(ServerId(host)).disk.membership = Membership::new(configuration(voters, &[]).into(), None);
    start(cluster, &[host]);
    cluster.stabilize(TICK * 6, |_, _| true, take);
}

fn leader(cluster: &Cluster) -> Option<i64> {
    cluster.peers().find(|(_, peer)| peer.accepts_proposals()).map(|(host, _)| host.0)
}

/// Regression: the new server won each election, and waited `initLimit` for a voter that did not know it.
#[test]
fn a_rolling_edit_replaces_a_dead_member_without_waiting_for_a_timeout() {
    for [first, second] in [[2, 3], [3, 2]] {
        let options = PeerOptions { init_limit: 100, connect_limit: 100, ..PeerOptions::new(ServerId(0), TICK) };
        let cluster = &mut identified(&[1, 2, 3], &[], &[4], options);
        start_serving(cluster, &[1, 2, 3]);
        crash(cluster, &[1]);
        restart_with(cluster, 4, &[2, 3, 4]);

        for host in [first, second] {
            crash(cluster, &[host]);
            serving(cluster);
            restart_with(cluster, host, &[2, 3, 4]);
            assert!(leader(cluster).is_some(), "after server {host}, beginning with {first}");
        }
        assert_eq!(serving(cluster), 3);
    }
}

#[test]
fn a_list_that_shrinks_by_one_voter_at_a_time_always_has_a_leader() {
    let mut voters = vec![1, 2, 3, 4, 5];
    let cluster = &mut after_a_write(&voters, &[]);
    start(cluster, &voters);
    serving(cluster);

    for leaving in [5, 4] {
        if leader(cluster) == Some(leaving) {
            crash(cluster, &[leaving]);
            serving(cluster);
            restart_with(cluster, leaving, &voters);
        }
        voters.retain(|id| *id != leaving);
        voters.sort_by_key(|id| leader(cluster) == Some(*id));
        for host in &voters {
            crash(cluster, &[*host]);
            cluster.stabilize(TICK * 4, |_, _| true, take);
            assert!(leader(cluster).is_some(), "while server {host} of {voters:?} is down");
            restart_with(cluster, *host, &voters);
        }
        crash(cluster, &[leaving]);
    }
    assert_eq!(serving(cluster), 3);
}

#[test]
fn a_copy_of_the_only_survivor_counts_when_the_operator_says_so() {
    for (survivor, seeded) in [(1, 2), (2, 1)] {
        let cluster = &mut after_a_write(&[1, 2, 3], &[]);
        add_copy(cluster, survivor, RESTORED, seeded);
        for host in [survivor, RESTORED] {
            // The operator's step must not have to wait for this timeout.
            let options = &mut cluster.member(ServerId(host)).options;
            *options = PeerOptions { init_limit: 1000, connect_limit: 1000, ..*options };
        }
        assert_eq!(serving_with(cluster, &[survivor, RESTORED]), 0);

        crash(cluster, &[RESTORED]);
        start(cluster, &[RESTORED]);
        cluster.member(ServerId(RESTORED)).peer.as_mut().unwrap().declare_seeded();
        assert_eq!(serving(cluster), 2);
    }
}

#[test]
fn all_voters_learn_the_holder_of_an_id_behind_an_observer_master() {
    let cluster = &mut with_an_observer(true);
    let is_known = |cluster: &Cluster, host| {
        let stored = |id| stored_credentials(cluster, id);
        (1..=3).all(|voter| stored(voter).roster.is_holder(ServerId(4), stored(host).incarnation))
    };
    assert!(is_known(cluster, 4));
    crash(cluster, &[4]);
    cluster.duplicate(ServerId(4), ServerId(RESTORED));
    start(cluster, &[RESTORED]);
    assert!(serving(cluster) == 4);
    assert!(is_known(cluster, RESTORED));
    // The old host has taken the id through another master, and has stopped.
    let mut leaders = cluster.peer(ServerId(3)).unwrap().credentials().unwrap().clone();
    leaders.roster.appoint(ServerId(4), Credentials::new(4, None).incarnation, 1);
    cluster.member(ServerId(3)).peer.as_mut().unwrap().identify(leaders);
    assert!(serving(cluster) == 4);
    assert!(is_known(cluster, RESTORED));
}

/// The ids of a minority have several hosts each. Starts, crashes and partitions interrupt elections, reassignments and
/// synchronizations.
#[test]
fn writes_are_never_lost_while_hosts_take_turns() {
    let seeds = std::env::var("CORRAL_ZAB_SEEDS").map_or(40, |count| count.parse().unwrap());
    for seed in 0..seeds {
        println!("seed {seed}");
        let mut random = SmallRng::seed_from_u64(seed);
        let voters = if seed % 4 < 2 { 5 } else { 3 };
        let cluster = &mut if voters == 5 { after_a_write(&[1, 4, 5], &[2, 3]) } else { after_a_write(&[1, 3], &[2]) };
        if voters == 5 {
            add_copy(cluster, 2, 8, 5);
        }
        if seed % 3 == 0 {
            add_empty(cluster, voters, 1);
        }

        let hosts: Vec<i64> = cluster.members.keys().map(|id| id.0).collect();
        let switch = |cluster: &mut Cluster, host, is_up| match (cluster.peer(ServerId(host)).is_some(), is_up) {
            (false, true) => start(cluster, &[host]),
            (true, false) => crash(cluster, &[host]),
            _ => {}
        };

        for _ in 0..15 {
            for host in &hosts {
                let member = &cluster.members[&ServerId(*host)];
                if member.peer.is_none()
                    && !member.disk.credentials.as_ref().unwrap().was_holder
                    && random.random_bool(0.5)
                {
                    // It has acknowledged nothing, so it may be restored again, from a fresh backup.
                    let disk = cluster.members[&ServerId(random.random_range(1..=voters))].disk.clone();
                    let own = &mut cluster.member(ServerId(*host)).disk;
                    *own = disk;
                    own.durable = own.log.len();
                    own.credentials = Some(Credentials::new(random.random(), None));
                }
                if seed % 2 == 0 || random.random_bool(0.4) {
                    switch(cluster, *host, random.random_bool(0.65));
                }
            }

            for _ in 0..2 {
                let steps = Cell::new(random.random_range(0..voters * voters * 8));
                let partition: u16 = if random.random_bool(0.3) { random.random() } else { 0 };
                let is_reachable = |(a, b): (ServerId, ServerId)| (partition >> a.0) % 2 == (partition >> b.0) % 2;
                cluster.stabilize(
                    TICK * 3,
                    |cluster, step| steps.get() > 0 && is_reachable(cluster.parties(step)),
                    |cluster, step| {
                        steps.set(steps.get() - 1);
                        take(cluster, step);
                    },
                );
                if seed % 5 >= 2 {
                    cluster.votes.clear();
                }

                let leaders: Vec<ServerId> =
                    cluster.peers().filter(|(_, peer)| peer.accepts_proposals()).map(|(id, _)| id).collect();
                for leader in leaders {
                    take(cluster, Step::Propose(leader));
                }
            }
        }

        for host in &hosts {
            switch(cluster, *host, *host <= voters);
        }
        serving(cluster);
        assert_eq!(serving(cluster), voters as usize);
    }
}
