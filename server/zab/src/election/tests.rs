//! Tests each rule of an election, then whole elections over a network that delays, loses and repeats
//! messages.

use super::*;
use crate::ensemble::{Ensemble, Voter};
use rand::rngs::SmallRng;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};

const NOW: Duration = Duration::from_secs(1);

fn ensemble(voters: i64) -> Ensemble {
    Ensemble::of_equals((1..=voters).map(ServerId))
}

fn election_of(id: i64, ensemble: &Ensemble) -> Election {
    Election::new(ServerId(id), Membership::of(ensemble), ElectionTimeouts::default())
}

fn notification(state: PeerState, vote: Vote, round: i64) -> Notification<'static> {
    Notification { state, vote, round, version: VERSION, config: None }
}

/// Member 1 of three, which has started an election with zxid 10 of epoch 1.
fn looking() -> Election {
    let mut election = election_of(1, &ensemble(3));
    let mut out = vec![];
    election.start(NOW, Zxid(10), 1, &mut out);
    let sent: Vec<_> = out.iter().map(|(to, message)| (to.0, message.vote, message.round)).collect();
    let for_1 = Vote { leader: ServerId(1), zxid: Zxid(10), epoch: 1 };
    assert_eq!(sent, [(2, for_1, 1), (3, for_1, 1)]);
    election
}

/// Member 1 of three, which has started an election with an empty history.
fn without_data(is_declared_new: bool) -> Election {
    let mut election = election_of(1, &ensemble(3));
    if is_declared_new {
        election.declare_new();
    }
    election.start(NOW, Zxid::ZERO, 0, &mut vec![]);
    election
}

fn deliver(election: &mut Election, from: i64, message: Notification<'_>) -> (Option<Elected>, Vec<(i64, Vote)>) {
    let mut out = vec![];
    let ended = election.on_notification(NOW, ServerId(from), &message, &mut out);
    (ended, out.iter().map(|(to, message)| (to.0, message.vote)).collect())
}

use PeerState::{Following, Leading, Looking, Observing};

#[test]
fn a_member_that_is_no_candidate_supports_only_a_history_as_new_as_its_own() {
    let mut election = election_of(3, &ensemble(3));
    election.set_candidate(false);
    election.start(NOW, Zxid(10), 1, &mut vec![]);
    assert!(election.vote() < Vote { leader: ServerId(1), zxid: Zxid(0), epoch: 0 }, "nobody adopts its placeholder");
    for unfit in
        [Vote { leader: ServerId(1), zxid: Zxid(9), epoch: 1 }, Vote { leader: ServerId(3), zxid: Zxid(10), epoch: 1 }]
    {
        deliver(&mut election, 1, notification(Looking, unfit, 1));
        assert_eq!(election.tick(NOW * 2, &mut vec![]), None);
    }
    let for_2 = Vote { leader: ServerId(2), zxid: Zxid(10), epoch: 1 };
    deliver(&mut election, 2, notification(Looking, for_2, 1));
    assert_eq!(election.tick(NOW * 2, &mut vec![]), Some(Elected { state: Following, vote: for_2 }));
}

#[test]
fn a_better_vote_is_adopted_and_sent_on_and_a_worse_one_is_not() {
    let mut election = looking();
    // The other member may not know this vote yet, but it is told only once.
    for (worse, sent) in [
        (
            Vote { leader: ServerId(2), zxid: Zxid(9), epoch: 1 },
            vec![(2, Vote { leader: ServerId(1), zxid: Zxid(10), epoch: 1 })],
        ),
        (Vote { leader: ServerId(3), zxid: Zxid(99), epoch: 0 }, vec![]),
    ] {
        assert_eq!(deliver(&mut election, 2, notification(Looking, worse, 1)), (None, sent));
    }
    for better in [
        Vote { leader: ServerId(2), zxid: Zxid(10), epoch: 1 },
        Vote { leader: ServerId(2), zxid: Zxid(11), epoch: 1 },
        Vote { leader: ServerId(3), zxid: Zxid(1), epoch: 2 },
    ] {
        assert_eq!(deliver(&mut election, 2, notification(Looking, better, 1)).1, [(2, better), (3, better)]);
        assert_eq!(election.vote(), better);
    }
}

#[test]
fn a_quorum_decides_after_a_pause_without_a_better_vote() {
    let mut election = looking();
    deliver(&mut election, 2, notification(Looking, Vote { leader: ServerId(2), zxid: Zxid(10), epoch: 1 }, 1));
    let finish = NOW + ElectionTimeouts::default().finish;
    assert_eq!(election.deadline(), Some(finish));
    assert_eq!(election.tick(finish - Duration::from_millis(1), &mut vec![]), None);
    // The vote of member 3 is better. The wait starts again once another member agrees with it.
    let for_3 = Vote { leader: ServerId(3), zxid: Zxid(10), epoch: 1 };
    deliver(&mut election, 3, notification(Looking, for_3, 1));
    assert_eq!(election.tick(finish - Duration::from_millis(1), &mut vec![]), None);
    let mut out = vec![];
    let ended = election.tick(finish, &mut out);
    assert_eq!(ended, Some(Elected { state: Following, vote: for_3 }));
    // Otherwise its last vote would still count for others that hear it later.
    assert_eq!(out, [2, 3].map(|voter| (ServerId(voter), notification(Following, for_3, 1))));
    assert_eq!((election.state(), election.deadline()), (Following, None));
}

#[test]
fn a_member_waits_only_for_votes_that_can_still_come() {
    let for_2 = Vote { leader: ServerId(2), zxid: Zxid(10), epoch: 1 };
    let agrees = |election: &mut Election, from| drop(deliver(election, from, notification(Looking, for_2, 1)));
    let three = ServerId(3);
    let later = NOW + Duration::from_millis(7);
    let mut all = looking();
    agrees(&mut all, 2);
    agrees(&mut all, 3);
    let mut before = looking();
    before.has_gone(NOW, three);
    agrees(&mut before, 2);
    let mut after = looking();
    agrees(&mut after, 2);
    after.has_gone(later, three);
    assert_eq!([&all, &before, &after].map(Election::deadline), [Some(NOW), Some(NOW), Some(later)]);
    let mut back = looking();
    back.has_gone(NOW, three);
    deliver(&mut back, 3, notification(Looking, Vote { leader: ServerId(3), zxid: Zxid(1), epoch: 1 }, 1));
    agrees(&mut back, 2);
    assert_eq!(back.deadline(), Some(NOW + ElectionTimeouts::default().finish), "it runs again");
}

#[test]
fn a_sole_voter_elects_itself() {
    let voter = (ServerId(1), Voter { weight: 1, group: None });
    let ensemble = Ensemble::new([voter], [ServerId(2)]).unwrap();
    let mut election = election_of(1, &ensemble);
    election.start(NOW, Zxid(5), 1, &mut vec![]);
    let ended = election.tick(NOW + ElectionTimeouts::default().finish, &mut vec![]);
    assert_eq!(ended, Some(Elected { state: Leading, vote: Vote { leader: ServerId(1), zxid: Zxid(5), epoch: 1 } }));
}

/// One server has grown into three. The two new ones are a quorum, but the old one has all the data.
#[test]
fn members_without_data_elect_nobody_until_all_voters_take_part() {
    let finish = ElectionTimeouts::default().finish;
    let for_2 = Vote { leader: ServerId(2), zxid: Zxid(0), epoch: 0 };
    let empty = |is_declared_new: bool| {
        let mut election = without_data(is_declared_new);
        deliver(&mut election, 2, notification(Looking, for_2, 1));
        let ended = election.tick(NOW + finish, &mut vec![]);
        (election, ended)
    };
    assert_eq!(empty(true).1, Some(Elected { state: Following, vote: for_2 }));
    let (mut election, ended) = empty(false);
    assert_eq!((ended, election.missing_voters()), (None, vec![ServerId(3)]));
    // The one that has waited longest must hear soon that another member was declared new and leads.
    assert!(election.deadline().unwrap() <= NOW + 3 * finish);
    deliver(&mut election, 2, notification(Looking, for_2, 1));
    assert_eq!(election.finish_at, None, "a repeated vote is no news");
    let for_3_at_zxid_7 = Vote { leader: ServerId(3), zxid: Zxid(7), epoch: 0 };
    deliver(&mut election, 3, notification(Looking, for_3_at_zxid_7, 1));
    deliver(&mut election, 2, notification(Looking, for_3_at_zxid_7, 1));
    let ended = election.tick(NOW + finish, &mut vec![]);
    assert_eq!(ended, Some(Elected { state: Following, vote: for_3_at_zxid_7 }));
    assert_eq!(election.missing_voters(), []);

    let (mut election, _) = empty(false);
    let for_3_at_zxid_0 = Vote { leader: ServerId(3), zxid: Zxid(0), epoch: 0 };
    deliver(&mut election, 3, notification(Looking, for_3_at_zxid_0, 1));
    deliver(&mut election, 2, notification(Looking, for_3_at_zxid_0, 1));
    let ended = election.tick(NOW + 2 * finish, &mut vec![]);
    assert_eq!(ended, Some(Elected { state: Following, vote: for_3_at_zxid_0 }), "all three are new");
}

/// The old server leads already, but the new ones came too late to vote for it.
#[test]
fn members_without_data_do_not_elect_each_other_beside_a_leader_with_data() {
    let for_3 = Vote { leader: ServerId(3), zxid: Zxid(7), epoch: 1 };
    for (is_declared_new, round) in [(false, 1), (false, 4), (true, 1), (true, 4)] {
        let mut election = without_data(is_declared_new);
        deliver(&mut election, 3, notification(Leading, for_3, round));
        deliver(&mut election, 2, notification(Looking, Vote { leader: ServerId(2), zxid: Zxid(0), epoch: 0 }, 1));
        let ended = election.tick(NOW + ElectionTimeouts::default().finish, &mut vec![]);
        assert_eq!((ended, election.missing_voters()), (None, vec![ServerId(3)]));
        // Nobody has followed it, so it looks again.
        deliver(&mut election, 3, notification(Looking, for_3, 5));
        deliver(&mut election, 2, notification(Looking, for_3, 5));
        let ended = election.tick(NOW + ElectionTimeouts::default().finish, &mut vec![]);
        assert_eq!(ended, Some(Elected { state: Following, vote: for_3 }));
    }
}

/// The disk of server 1 was replaced. What it had acknowledged with server 3 may be missing on server 2.
#[test]
fn a_member_without_data_does_not_help_an_old_history_while_a_voter_is_missing() {
    let finish = ElectionTimeouts::default().finish;
    let elect = |found: Vote, third: Option<Vote>| {
        let mut election = without_data(false);
        if let Some(vote) = third {
            deliver(&mut election, 3, notification(Looking, vote, 1));
        }
        deliver(&mut election, 2, notification(Looking, found, 1));
        let ended = election.tick(NOW + finish, &mut vec![]).map(|elected| elected.vote);
        (ended, election.may_count())
    };
    let old = Vote { leader: ServerId(2), zxid: Zxid::new(4, 7), epoch: 4 };
    assert_eq!(elect(old, None), (Some(old), false));
    assert_eq!(elect(old, Some(Vote { leader: ServerId(3), zxid: Zxid::new(4, 6), epoch: 4 })), (Some(old), true));
    let idle = Vote { leader: ServerId(2), zxid: Zxid(7), epoch: 1 };
    assert_eq!(elect(idle, None), (Some(idle), false), "server 2 has stopped before the first transaction of epoch 1");
    // A standalone server has become a member.
    let standalone = Vote { leader: ServerId(2), zxid: Zxid(7), epoch: 0 };
    assert_eq!(elect(standalone, None).0, None);
    let for_3 = Vote { leader: ServerId(3), zxid: Zxid(0), epoch: 0 };
    assert_eq!(elect(standalone, Some(for_3)), (Some(standalone), true));
}

#[test]
fn formerly_standalone_servers_wait_for_all_voters_only_in_their_first_election() {
    let waits = |declarations: &[fn(&mut Election)], other: Vote| {
        let mut election = election_of(1, &ensemble(3));
        for declare in declarations {
            declare(&mut election);
        }
        election.start(NOW, Zxid(5), 1, &mut vec![]);
        deliver(&mut election, 2, notification(Looking, other, 1));
        election.tick(NOW + ElectionTimeouts::default().finish, &mut vec![]).is_none()
    };

    let for_2_in_epoch_0 = Vote { leader: ServerId(2), zxid: Zxid(7), epoch: 0 };
    assert!(waits(&[Election::declare_founding], for_2_in_epoch_0));
    assert!(!waits(&[Election::declare_founding, Election::declare_new], for_2_in_epoch_0));
    let for_2_in_epoch_1 = Vote { leader: ServerId(2), zxid: Zxid(7), epoch: 1 };
    assert!(!waits(&[Election::declare_founding], for_2_in_epoch_1), "server 2 has had a leader");
    assert!(!waits(&[], for_2_in_epoch_1), "ZooKeeper has founded this ensemble, in epoch 1");
}

#[test]
fn a_founder_that_has_had_a_leader_votes_with_its_epoch() {
    let mut election = election_of(1, &ensemble(3));
    election.declare_founding();
    election.start(NOW, Zxid(5), 1, &mut vec![]);
    assert_eq!(election.vote(), Vote { leader: ServerId(1), zxid: Zxid(5), epoch: 0 });

    election.end_founding();
    election.start(NOW, Zxid(5), 1, &mut vec![]);
    assert_eq!(election.vote(), Vote { leader: ServerId(1), zxid: Zxid(5), epoch: 1 });
}

#[test]
fn the_longest_standalone_history_wins_unless_an_epoch_is_established() {
    for (other, winner) in [
        (Vote { leader: ServerId(2), zxid: Zxid(3), epoch: 0 }, 1),
        (Vote { leader: ServerId(2), zxid: Zxid(7), epoch: 0 }, 2),
        (Vote { leader: ServerId(2), zxid: Zxid(3), epoch: 1 }, 2),
    ] {
        let mut election = election_of(1, &ensemble(3));
        election.declare_founding();
        election.start(NOW, Zxid(5), 1, &mut vec![]);
        deliver(&mut election, 2, notification(Looking, other, 1));
        assert_eq!(election.vote().leader, ServerId(winner));
    }
}

/// Regression: the third member had a newer history than the leader that it had just joined. The new one took this for
/// a sign that it had not.
#[test]
fn a_member_without_data_does_not_rely_on_a_follower() {
    let mut newcomer = without_data(false);
    let old = Vote { leader: ServerId(2), zxid: Zxid::new(4, 7), epoch: 4 };
    deliver(&mut newcomer, 3, notification(Following, old, 1));
    let (ended, _) = deliver(&mut newcomer, 2, notification(Leading, old, 1));
    assert_eq!(ended, Some(Elected { state: Following, vote: old }));
    assert!(!newcomer.may_count());
}

/// Regression: the last of two new servers never counted, so the leader of an edit waited for it in every round.
#[test]
fn a_member_without_data_counts_for_a_leader_that_needs_all_voters() {
    let mut newcomer = without_data(false);
    let old = Vote { leader: ServerId(2), zxid: Zxid::new(4, 7), epoch: 4 };
    deliver(&mut newcomer, 3, notification(Following, old, 1));
    newcomer.set_needs_all(ServerId(2), true);
    assert!(deliver(&mut newcomer, 2, notification(Leading, old, 1)).0.is_some());
    assert!(newcomer.may_count());
}

/// Regression: an ensemble that needed a new server for its quorum lost this race in one round after the other.
#[test]
fn a_member_without_data_remembers_the_vote_of_one_that_follows_it_first() {
    let mut newcomer = without_data(false);
    let old = Vote { leader: ServerId(2), zxid: Zxid::new(4, 7), epoch: 4 };
    for state in [Looking, Following, Following] {
        _ = deliver(&mut newcomer, 3, notification(state, old, 1))
    }
    assert!(deliver(&mut newcomer, 2, notification(Leading, old, 1)).0.is_some());
    assert!(newcomer.may_count());
}

/// Member 1 has a new disk. Member 3 has led since its vote of round 1, and member 2 was away then.
#[test]
fn a_member_without_data_does_not_rely_on_what_another_one_said_before_it_led() {
    let mut election = without_data(false);
    deliver(&mut election, 3, notification(Looking, Vote { leader: ServerId(3), zxid: Zxid(10), epoch: 2 }, 1));
    deliver(&mut election, 3, notification(Leading, Vote { leader: ServerId(3), zxid: Zxid(10), epoch: 3 }, 5));
    let for_2 = Vote { leader: ServerId(2), zxid: Zxid(12), epoch: 2 };
    deliver(&mut election, 2, notification(Looking, for_2, 1));
    let ended = election.tick(NOW + ElectionTimeouts::default().finish, &mut vec![]);
    assert_eq!(ended, Some(Elected { state: Following, vote: for_2 }));
    assert!(!election.may_count(), "member 3 may have more than member 2");
}

#[test]
fn an_elected_member_leads() {
    let mut election = looking();
    let for_1 = Vote { leader: ServerId(1), zxid: Zxid(10), epoch: 1 };
    deliver(&mut election, 2, notification(Looking, for_1, 1));
    let ended = election.tick(NOW + Duration::from_secs(1), &mut vec![]);
    assert_eq!(ended, Some(Elected { state: Leading, vote: for_1 }));
}

#[test]
fn a_member_moves_to_a_later_round_and_replies_to_members_in_an_earlier_one() {
    let mut election = looking();
    deliver(&mut election, 2, notification(Looking, Vote { leader: ServerId(2), zxid: Zxid(10), epoch: 1 }, 1));
    // In the new round the member starts with its own vote, and member 2's vote of the old round no longer
    // counts.
    let for_3_in_epoch_1 = Vote { leader: ServerId(3), zxid: Zxid(5), epoch: 1 };
    let (ended, sent) = deliver(&mut election, 3, notification(Looking, for_3_in_epoch_1, 7));
    let for_1 = Vote { leader: ServerId(1), zxid: Zxid(10), epoch: 1 };
    assert_eq!((ended, sent), (None, vec![(2, for_1), (3, for_1)]));
    assert_eq!((election.round(), election.finish_at), (7, None));
    let for_3_in_epoch_9 = Vote { leader: ServerId(3), zxid: Zxid(99), epoch: 9 };
    let (_, sent) = deliver(&mut election, 2, notification(Looking, for_3_in_epoch_9, 1));
    assert_eq!((sent, election.vote()), (vec![(2, for_1)], for_1));
}

/// ZOOKEEPER-1818: a member that joins later cannot know the zxid and the round of the election that the
/// leader won.
#[test]
fn zookeeper_1818_an_established_leader_is_joined_whatever_its_zxid_and_round() {
    let mut election = looking();
    let for_3_at_zxid_5 = Vote { leader: ServerId(3), zxid: Zxid(5), epoch: 4 };
    assert_eq!(deliver(&mut election, 2, notification(Following, for_3_at_zxid_5, 9)).0, None);
    let for_3_at_zxid_2 = Vote { leader: ServerId(3), zxid: Zxid(2), epoch: 4 };
    let ended = deliver(&mut election, 3, notification(Leading, for_3_at_zxid_2, 8)).0;
    assert_eq!(ended, Some(Elected { state: Following, vote: for_3_at_zxid_2 }));
}

#[test]
fn a_leader_that_does_not_confirm_it_is_not_joined() {
    let mut election = election_of(1, &ensemble(5));
    election.start(NOW, Zxid(10), 1, &mut vec![]);
    let for_5 = Vote { leader: ServerId(5), zxid: Zxid(1), epoch: 1 };
    for from in [2, 3, 4] {
        // These members follow member 5, which is silent: it may be dead.
        assert_eq!(deliver(&mut election, from, notification(Following, for_5, 3)).0, None, "{from}");
    }
    assert_eq!(deliver(&mut election, 5, notification(Looking, for_5, 1)).0, None);
    assert_eq!(deliver(&mut election, 5, notification(Leading, for_5, 3)).0.map(|ended| ended.state), Some(Following));
}

#[test]
fn a_leader_is_joined_while_its_follower_synchronizes_but_not_on_an_outdated_vote() {
    let mut election = looking();
    deliver(&mut election, 2, notification(Following, Vote { leader: ServerId(3), zxid: Zxid(5), epoch: 4 }, 9));
    let for_3_in_epoch_3 = Vote { leader: ServerId(3), zxid: Zxid(5), epoch: 3 };
    assert_eq!(deliver(&mut election, 3, notification(Leading, for_3_in_epoch_3, 9)).0, None);
    let for_3_in_epoch_5 = Vote { leader: ServerId(3), zxid: Zxid(5), epoch: 5 };
    let ended = deliver(&mut election, 3, notification(Leading, for_3_in_epoch_5, 9)).0;
    assert_eq!(ended, Some(Elected { state: Following, vote: for_3_in_epoch_5 }));
}

#[test]
fn a_member_with_a_leader_replies_only_to_members_that_look_for_one() {
    let mut election = looking();
    let for_3_in_epoch_4 = Vote { leader: ServerId(3), zxid: Zxid(5), epoch: 4 };
    deliver(&mut election, 2, notification(Following, for_3_in_epoch_4, 9));
    deliver(&mut election, 3, notification(Leading, for_3_in_epoch_4, 9));
    election.established(6);
    let for_2 = Vote { leader: ServerId(2), zxid: Zxid(99), epoch: 99 };
    let for_3_in_epoch_6 = Vote { leader: ServerId(3), zxid: Zxid(5), epoch: 6 };
    assert_eq!(deliver(&mut election, 2, notification(Looking, for_2, 50)), (None, vec![(2, for_3_in_epoch_6)]));
    assert_eq!(deliver(&mut election, 3, notification(Leading, for_3_in_epoch_6, 9)), (None, vec![]));
    assert_eq!(
        (election.state(), election.round()),
        (Following, 9),
        "no notification makes it look for a leader again"
    );
}

#[test]
fn observers_follow_the_voters_and_never_count() {
    let voters = (1..=2).map(|id| (ServerId(id), Voter { weight: 1, group: None }));
    let ensemble = Ensemble::new(voters, [ServerId(8), ServerId(9)]).unwrap();
    let mut observer = election_of(9, &ensemble);
    let mut out = vec![];
    observer.start(NOW, Zxid(500), 50, &mut out);
    assert!(out.iter().all(|(to, message)| to.0 < 3 && message.vote == Vote::NONE), "{out:?}");
    deliver(&mut observer, 8, notification(Looking, Vote { leader: ServerId(8), zxid: Zxid(1), epoch: 1 }, 1));
    assert_eq!(observer.vote(), Vote::NONE);
    let for_2 = Vote { leader: ServerId(2), zxid: Zxid(7), epoch: 1 };
    deliver(&mut observer, 1, notification(Looking, for_2, 1));
    assert_eq!(observer.finish_at, None, "an observer's vote does not count");
    deliver(&mut observer, 2, notification(Looking, for_2, 1));
    let ended = observer.tick(NOW + Duration::from_secs(1), &mut vec![]);
    assert_eq!(ended, Some(Elected { state: Observing, vote: for_2 }));
    // A voter replies to an observer, but does not count it.
    let mut voter = election_of(1, &ensemble);
    voter.start(NOW, Zxid(1), 1, &mut vec![]);
    let for_1 = Vote { leader: ServerId(1), zxid: Zxid(1), epoch: 1 };
    assert_eq!(deliver(&mut voter, 9, notification(Looking, Vote::NONE, 1)).1, [(9, for_1)]);
    assert_eq!(voter.finish_at, None);
}

/// Regression: after a long outage, an observer learned of the new leader only a minute later.
#[test]
fn an_observer_asks_again_soon_while_the_voters_look_for_a_leader() {
    let voters = (1..=2).map(|id| (ServerId(id), Voter { weight: 1, group: None }));
    let timeouts = ElectionTimeouts::default();
    let mut observer =
        Election::new(ServerId(9), Membership::of(&Ensemble::new(voters, [ServerId(9)]).unwrap()), timeouts);
    // Voters that have restarted are in an earlier round.
    for _ in 0..2 {
        observer.start(NOW, Zxid(5), 1, &mut vec![]);
    }
    let mut now = NOW;
    let for_2 = Vote { leader: ServerId(2), zxid: Zxid(7), epoch: 1 };
    for _ in 0..20 {
        now = observer.deadline().unwrap();
        observer.tick(now, &mut vec![]);
        observer.on_notification(now, ServerId(2), &notification(Looking, for_2, 1), &mut vec![]);
    }
    assert_eq!(observer.deadline(), Some(now + timeouts.repeat_min));
}

#[test]
fn two_members_do_not_reply_to_each_other_forever() {
    let mut election = looking();
    let mut answers = 0;
    for ms in 0..500 {
        let mut out = vec![];
        election.on_notification(
            NOW + Duration::from_millis(ms),
            ServerId(7),
            &notification(Looking, Vote::NONE, 0),
            &mut out,
        );
        answers += out.len();
    }
    assert_eq!(answers, 10, "one reply every 50 ms");
}

#[test]
fn a_member_that_lost_its_history_neither_votes_nor_is_elected() {
    let mut election = looking();
    assert_eq!(
        deliver(&mut election, 2, notification(Looking, Vote { leader: ServerId(2), zxid: LOST_HISTORY, epoch: 9 }, 1)),
        (None, vec![])
    );
    let mut forgotten = election_of(1, &ensemble(3));
    forgotten.start(NOW, LOST_HISTORY, 0, &mut vec![]);
    let for_2 = Vote { leader: ServerId(2), zxid: Zxid(5), epoch: 1 };
    deliver(&mut forgotten, 2, notification(Looking, for_2, 1));
    deliver(&mut forgotten, 3, notification(Looking, for_2, 1));
    assert_eq!(forgotten.finish_at, None);
    deliver(&mut forgotten, 3, notification(Following, for_2, 1));
    assert!(deliver(&mut forgotten, 2, notification(Leading, for_2, 1)).0.is_some(), "it may join an existing leader");
    // Other members that elect will soon have a leader. This member must ask for it.
    forgotten.start(NOW, LOST_HISTORY, 0, &mut vec![]);
    let mut later = NOW;
    for _ in 0..8 {
        later = forgotten.deadline().unwrap();
        assert_eq!(forgotten.tick(later, &mut vec![]), None);
    }
    assert!(forgotten.deadline().unwrap() > later + Duration::from_secs(10), "the interval has grown");
    forgotten.on_notification(later, ServerId(2), &notification(Looking, for_2, 9), &mut vec![]);
    assert_eq!(forgotten.deadline(), Some(later + ElectionTimeouts::default().repeat_min));
    // Votes from before it lost its history do not make it leader.
    let own = Vote { leader: ServerId(1), zxid: Zxid(5), epoch: 1 };
    assert_eq!(deliver(&mut forgotten, 2, notification(Following, own, 9)).0, None);
    assert_eq!(deliver(&mut forgotten, 3, notification(Following, own, 9)).0, None);
}

#[test]
fn a_server_of_weight_zero_is_never_elected() {
    let voters = [(1, 1), (2, 1), (3, 0)].map(|(id, weight)| (ServerId(id), Voter { weight, group: Some(1) }));
    let mut election = election_of(1, &Ensemble::new(voters, []).unwrap());
    election.start(NOW, Zxid(1), 1, &mut vec![]);
    deliver(&mut election, 3, notification(Looking, Vote { leader: ServerId(3), zxid: Zxid(99), epoch: 9 }, 1));
    assert_eq!(election.vote(), Vote { leader: ServerId(1), zxid: Zxid(1), epoch: 1 });
}

/// Regression: it kept its own vote, so there was no joint quorum if a pending change gave it a weight.
#[test]
fn a_server_of_weight_zero_supports_another_one_with_an_older_history() {
    let voters = [(1, 1), (2, 0)].map(|(id, weight)| (ServerId(id), Voter { weight, group: Some(1) }));
    let mut election = election_of(2, &Ensemble::new(voters, []).unwrap());
    election.start(NOW, Zxid(9), 1, &mut vec![]);
    let for_1 = Vote { leader: ServerId(1), zxid: Zxid(8), epoch: 1 };
    assert_eq!(deliver(&mut election, 1, notification(Looking, for_1, 1)).1, [(1, for_1)]);
}

#[test]
fn a_vote_is_repeated_at_growing_intervals() {
    let mut election = looking();
    let mut pauses = vec![];
    let mut now = NOW;
    for _ in 0..10 {
        let at = election.deadline().unwrap();
        let mut out = vec![];
        assert_eq!(election.tick(at, &mut out), None);
        assert_eq!(out.len(), 2);
        pauses.push((at - now).as_millis());
        now = at;
    }
    assert_eq!(pauses, [200, 400, 800, 1600, 3200, 6400, 12_800, 25_600, 51_200, 60_000]);
}

/// Members and the messages in flight between them.
struct Network {
    random: SmallRng,
    now: Duration,
    members: Vec<Election>,
    histories: Vec<Vote>,
    /// Time of arrival, sender, receiver, message.
    wires: Vec<(Duration, ServerId, ServerId, Notification<'static>)>,
    /// The percentage of messages that are lost. The same percentage arrives twice.
    faults: u32,
}

impl Network {
    fn new(seed: u64, voters: i64, faults: u32) -> Network {
        let mut random = SmallRng::seed_from_u64(seed);
        let ensemble = ensemble(voters);
        let histories: Vec<Vote> = (1..=voters)
            .map(|id| Vote {
                leader: ServerId(id),
                zxid: Zxid(random.random_range(0..4)),
                epoch: random.random_range(0..3),
            })
            .collect();
        let members = ensemble.voters().map(|id| election_of(id.0, &ensemble)).collect();
        Network { random, now: NOW, members, histories, wires: vec![], faults }
    }

    fn start_election(&mut self, index: usize) {
        let mut out = vec![];
        let Vote { zxid, epoch, .. } = self.histories[index];
        self.members[index].start(self.now, zxid, epoch, &mut out);
        self.send(index, out);
    }

    fn send(&mut self, from: usize, out: Outbox) {
        for (to, message) in out {
            let copies = match self.random.random_range(0..100) {
                n if n < self.faults => 0,
                n if n < 2 * self.faults => 2,
                _ => 1,
            };
            for _ in 0..copies {
                let at = self.now + Duration::from_millis(self.random.random_range(1..150));
                self.wires.push((at, ServerId(from as i64 + 1), to, message));
            }
        }
    }

    /// Handles the next event, if there is one: a message that arrives, or a timer that expires.
    fn step(&mut self) {
        let wire = self.wires.iter().enumerate().min_by_key(|(_, (at, ..))| *at).map(|(index, (at, ..))| (*at, index));
        let timers = self.members.iter().enumerate();
        let timer = timers.filter_map(|(index, member)| Some((member.deadline()?, index))).min();
        let mut out = vec![];
        match (wire, timer) {
            (Some((at, index)), timer) if timer.is_none_or(|(due, _)| at <= due) => {
                self.now = self.now.max(at);
                let (_, from, to, message) = self.wires.swap_remove(index);
                let to = to.0 as usize - 1;
                let before = self.members[to].round();
                self.members[to].on_notification(self.now, from, &message, &mut out);
                assert!(self.members[to].round() >= before, "rounds never go back");
                self.send(to, out);
            }
            (_, Some((due, index))) => {
                self.now = self.now.max(due);
                self.members[index].tick(self.now, &mut out);
                self.send(index, out);
            }
            _ => {}
        }
        for (member, history) in self.members.iter().zip(&self.histories) {
            let is_worse = member.round() > 0 && member.state() == Looking && member.vote() < *history;
            assert!(!is_worse, "a vote is never worse than the member's own history");
        }
    }

    fn leader(&self) -> Option<ServerId> {
        let leader = self.members[0].vote().leader;
        let agrees = |member: &Election| member.state() != Looking && member.vote().leader == leader;
        self.members.iter().all(agrees).then_some(leader)
    }
}

#[test]
fn on_a_quiet_network_the_newest_history_is_elected() {
    for seed in 0..300 {
        let voters = 2 + seed as i64 % 4;
        let mut network = Network::new(seed, voters, 0);
        // All members start before the first one could have finished.
        for index in 0..voters as usize {
            network.start_election(index);
        }
        while network.leader().is_none() {
            network.step();
            assert!(network.now < NOW + Duration::from_secs(5), "seed {seed}");
        }
        let best = network.histories.iter().max().unwrap().leader;
        assert_eq!(network.leader(), Some(best), "seed {seed}");
    }
}

/// Members restart at any time while messages get lost. After that, one leader remains.
#[test]
fn after_all_faults_the_members_have_one_leader() {
    for seed in 0..1000 {
        let voters = 2 + seed as i64 % 4;
        let mut network = Network::new(seed, voters, 20);
        for index in 0..voters as usize {
            network.start_election(index);
        }
        for _ in 0..network.random.random_range(0..200) {
            if network.random.random_ratio(1, 30) {
                let restarted = (0..voters as usize).choose(&mut network.random).unwrap();
                network.start_election(restarted);
            }
            network.step();
        }
        network.faults = 0;
        let calm = network.now;
        // If two members were elected, one of them finds out later that no quorum follows it, and looks
        // again. So does a follower of a member that does not lead.
        let mut deadline = calm + Duration::from_secs(10);
        while network.leader().is_none_or(|leader| network.members[leader.0 as usize - 1].state() != Leading) {
            if network.now > deadline || network.members.iter().all(|member| member.state() != Looking) {
                deadline = network.now + Duration::from_secs(10);
                let leads = |leader: ServerId| {
                    let members = network.members.iter();
                    let following =
                        members.filter(|member| member.state() != Looking && member.vote().leader == leader);
                    let is_leading = network.members[leader.0 as usize - 1].state() == Leading;
                    is_leading && following.count() > voters as usize / 2
                };
                let lost = |member: &Election| member.state() != Looking && !leads(member.vote().leader);
                let lost: Vec<usize> = (0..voters as usize).filter(|index| lost(&network.members[*index])).collect();
                for index in lost {
                    network.start_election(index);
                }
            }
            network.step();
            assert!(network.now < calm + Duration::from_secs(600), "seed {seed}");
        }
    }
}

/// Regression: a candidate that was passed over seemed to have more history than the winner, because it had the higher
/// id.
#[test]
fn the_id_in_a_vote_says_nothing_about_the_history() {
    let ballot = |zxid| ReceivedVote {
        state: Looking,
        vote: Vote { leader: ServerId(5), zxid: Zxid(zxid), epoch: 1 },
        round: 1,
        version: VERSION,
    };
    let for_4 = Vote { leader: ServerId(4), zxid: Zxid(10), epoch: 1 };
    assert_eq!([10, 11].map(|zxid| ballot(zxid).has_no_more_than(for_4)), [true, false]);
}

/// Regression: server 2 counted server 4, which the candidate could not hear, and servers 1 and 2 passed over the
/// candidate in turns.
#[test]
fn a_candidate_that_another_voter_has_just_elected_is_no_longer_passed_over() {
    let best = Vote { leader: ServerId(5), zxid: Zxid(11), epoch: 1 };
    for (candidate, round, expected) in [(Looking, 1, 5), (Looking, 0, 1), (Leading, 1, 1)] {
        let mut election = election_of(1, &ensemble(5));
        election.pass_over([ServerId(5)].into());
        election.start(NOW, Zxid(10), 1, &mut vec![]);
        deliver(&mut election, 5, notification(candidate, best, 1));
        assert_eq!(election.vote().leader, ServerId(1));
        deliver(&mut election, 2, notification(Following, best, round));
        assert_eq!((election.vote().leader, election.round()), (ServerId(expected), 1));
        assert_eq!(election.tick(NOW * 2, &mut vec![]).is_some(), expected == 5);
    }
}
