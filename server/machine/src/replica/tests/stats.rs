//! What a member counts for operators: how long it did not serve, and how old transactions are at each step.

use super::one_of_three::{START, TestMember, record};
use super::*;
use crate::stages::distribution::Distribution;
use corral_proto::peer::PacketKind;

fn at(uptime: Duration, wall_ms: i64) -> Now {
    Now { uptime, wall_ms }
}

/// Number and largest value in µs.
fn seen(distribution: &Distribution) -> (u64, u64) {
    (distribution.all().count, distribution.all().max)
}

#[test]
fn a_follower_counts_its_pauses_and_the_steps_of_transactions() {
    let mut member = TestMember::new();
    let link = member.follow(2, Message::about(PacketKind::Diff, START));
    let begun = member.now;
    member.now += Duration::from_millis(300);
    member.finish_sync(link, 2);
    let counters = &member.replica.stats().counters;
    let micros = |time: Duration| time.as_micros() as u64;
    assert_eq!((counters.unavailable.count, counters.unavailable.sum), (1, micros(member.now)));
    assert_eq!((counters.synchronized.sum, counters.unavailable_as_leader.count), (micros(member.now - begun), 0));
    assert!(member.replica.takes_clients());

    // Their leader has created them at the time 0 of its clock.
    let zxids = [Zxid::new(2, 1), Zxid::new(2, 2)];
    for zxid in zxids {
        member.on_message(link, Message::with(PacketKind::Proposal, zxid, record(zxid)));
    }
    member.replica.record_steps(at(member.now, 7));
    member.on_message(link, Message::about(PacketKind::Commit, zxids[0]));
    member.replica.record_steps(at(member.now, 9));
    member.apply();
    member.replica.record_applied(zxids[0], at(member.now + Duration::from_micros(40), 12));
    let times = &member.replica.stats().counters.times;
    assert_eq!([&times.proposal, &times.durable].map(seen), [(2, 7000); 2]);
    assert_eq!([&times.commit, &times.applied, &times.others].map(seen), [(1, 9000), (1, 12_000), (1, 40)]);
    assert_eq!((times.proposals_received, times.commits_received, seen(&times.quorum)), (2, 1, (0, 0)));

    member.replica.lost(member.now, link, "the link broke");
    assert!(!member.replica.takes_clients());
    member.replica.renew_session(at(member.now, 0), renewal(id(1), Some(FIRST), TIMEOUT_MS));
    assert_eq!(member.replica.stats().counters.sent_away, 0, "the handshake is held");

    member.pass(Duration::from_secs(1));
    member.replica.renew_session(at(member.now, 0), renewal(id(1), Some(FIRST), TIMEOUT_MS));
    let counters = &member.replica.stats().counters;
    assert_eq!((counters.sent_away, counters.resumed, counters.unavailable.count), (1, 0, 1));
}

#[test]
fn a_leader_counts_how_long_each_voter_takes() {
    let (mut member, link) = hostile::leads(4);
    assert_eq!(member.replica.stats().counters.unavailable_as_leader.count, 1);
    let first = member.replica.epochs().last;
    let now = at(member.now, -20);
    member.replica.open_session(&member.tree, &mut member.log, now, id(1), TIMEOUT_MS);
    let zxid = member.replica.epochs().last;
    assert!(zxid > first);
    member.on_message(link, Message::about(PacketKind::Ping, Zxid(0)));
    member.on_message(link, Message::about(PacketKind::Ack, zxid));
    member.replica.record_steps(at(member.now, 5));
    let times = &member.replica.stats().counters.times;
    assert_eq!(times.acknowledged.values().map(seen).collect::<Vec<_>>(), [(1, 20_000)], "its clock says 0");
    assert_eq!((seen(&times.quorum), seen(&times.commit)), ((1, 25_000), (0, 0)));
}

/// Clients that look for a server to write to must not choose this one.
#[test]
fn a_leader_may_serve_only_its_learners() {
    let (mut member, _) = hostile::leads(4);
    assert!(member.replica.takes_clients());
    member.replica.options.leader_serves = false;
    assert!(!member.replica.takes_clients());
    assert!(member.replica.is_serving());
}
