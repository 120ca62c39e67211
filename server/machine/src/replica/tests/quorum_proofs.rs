//! What a leader of three does only when a quorum follows it: answer a `sync`, confirm a report, and end a session.

use super::one_of_three::{START, TestMember};
use super::*;
use crate::replica::sessions::activity::REPORTS_MAX;
use corral_proto::TxnEntry;
use corral_proto::peer::PacketKind;
use corral_proto::peer::learner::{ActiveSession, Revalidated};
use corral_zab::dialect::SessionNotice;

/// The session that is in the history of every [`TestMember`], with a timeout of two ticks.
const SESSION: SessionId = SessionId(7);
const HALF_A_TICK: Duration = Duration::from_millis(TICK_MS / 2);

/// Synchronizes a ZooKeeper learner.
fn join(leader: &mut TestMember, info: Message) -> LinkId {
    leader.connected_with([info].into_iter().chain(hostile::follower().into_iter().skip(1)))
}

fn observer(leader: &mut TestMember) -> LinkId {
    join(leader, Message { kind: PacketKind::ObserverInfo, ..hostile::info(9) })
}

fn count(leader: &TestMember, kind: PacketKind) -> usize {
    leader.sent.iter().filter(|message| message.kind == kind).count()
}

/// The zxid of the pings of the newest round.
fn newest_round(leader: &TestMember) -> Zxid {
    leader.sent.iter().rfind(|message| message.is_heartbeat()).expect("a round has begun").zxid
}

/// Lets half a tick pass, and returns the sessions that expire.
fn expire_later(leader: &mut TestMember) -> Vec<SessionId> {
    leader.pass(HALF_A_TICK);
    leader.expire()
}

/// Returns how many half ticks pass until [`SESSION`] expires.
fn half_ticks_until_expiry(leader: &mut TestMember) -> Option<usize> {
    (1..=20).find(|_| expire_later(leader) == [SESSION])
}

/// Asks on `link` to resume [`SESSION`], and returns the transactions that are then not applied.
fn resume(leader: &mut TestMember, link: LinkId, timeout_ms: i32) -> Vec<String> {
    let request = ActiveSession { session: SESSION, timeout_ms }.to_vec();
    leader.on_message(link, Message::with(PacketKind::Revalidate, Zxid(-1), request));
    leader.replica.order_resumptions(&leader.tree, &mut leader.log, Now { uptime: leader.now, wall_ms: 0 });

    // The log takes its batch with the next packet.
    leader.on_message(link, Message::about(PacketKind::Ping, START));
    let entries = leader.replica.proposals.iter().map(|logged| TxnEntry::decode(&logged.record).unwrap());
    entries.map(|entry| format!("{:?}", entry.txn)).collect()
}

fn commit_all(leader: &mut TestMember, follower: LinkId) {
    leader.on_message(follower, Message::about(PacketKind::Ack, leader.replica.epochs().last));
    leader.apply();
    leader.pass(Duration::ZERO);
}

#[test]
fn syncs_share_a_round_that_begins_after_them() {
    let (mut leader, follower) = hostile::leads(4);
    let observer = observer(&mut leader);
    leader.pass(HALF_A_TICK);
    let earlier = newest_round(&leader);

    for _ in 0..3 {
        leader.on_message(observer, hostile::forwarded(SESSION, OpCode::Sync, &[]));
    }
    leader.pass(Duration::ZERO);
    let round = newest_round(&leader);
    assert_eq!(round, Zxid(earlier.0 - 1));
    assert_eq!(leader.sent.iter().filter(|message| message.zxid == round).count(), 1, "the observer is not asked");

    // Neither an old answer, nor an observer's, nor one for a round that has not begun is a proof.
    for (link, zxid) in [(follower, earlier), (observer, round), (follower, Zxid(round.0 - 1))] {
        leader.on_message(link, Message::about(PacketKind::Ping, zxid));
    }
    assert_eq!(count(&leader, PacketKind::Sync), 0);

    leader.on_message(follower, Message::about(PacketKind::Ping, round));
    assert_eq!(count(&leader, PacketKind::Sync), 3);
    assert_eq!(leader.replica.outstanding(), 0, "nothing is logged");
}

#[test]
fn the_sync_of_a_voter_that_completes_the_quorum_needs_no_round() {
    let (mut leader, follower) = hostile::leads(4);
    leader.on_message(follower, hostile::forwarded(SESSION, OpCode::Sync, &[]));
    assert_eq!(count(&leader, PacketKind::Sync), 1);
}

#[test]
fn a_new_leader_expires_nothing_while_a_missing_member_may_serve() {
    let (mut complete, follower) = hostile::leads(4);
    complete.answers_pings = Some(follower);
    join(&mut complete, hostile::info(3));
    assert_eq!(half_ticks_until_expiry(&mut complete), Some(7));

    // `syncLimit` is five ticks.
    let (mut incomplete, follower) = hostile::leads(4);
    incomplete.answers_pings = Some(follower);
    assert_eq!(half_ticks_until_expiry(&mut incomplete), Some(13));
}

#[test]
fn a_leader_that_hears_nobody_expires_nothing() {
    let (mut leader, _) = hostile::leads(4);
    join(&mut leader, hostile::info(3));
    assert_eq!(half_ticks_until_expiry(&mut leader), None);
}

#[test]
fn nobody_is_told_of_an_expiry_before_it_is_committed() {
    let (mut leader, follower) = hostile::leads(4);
    leader.answers_pings = Some(follower);
    half_ticks_until_expiry(&mut leader).expect("its client is silent");
    let expiry = leader.replica.epochs().last;

    assert_eq!(resume(&mut leader, follower, 4000).len(), 2);
    assert_eq!(count(&leader, PacketKind::Revalidate), 0);

    commit_all(&mut leader, follower);
    let reply = leader.sent.iter().rfind(|message| message.kind == PacketKind::Revalidate).expect("it is committed");
    assert_eq!(Revalidated::decode(reply.bytes()), Ok(Revalidated { session: SESSION, valid: false }));

    // A member that has not applied the expiry yet must not renew the lease of that session.
    let active = ActiveSession { session: SESSION, timeout_ms: 4000 }.to_vec();
    let report = SessionNotice::Report.attach(Message { data: Some(active.into()), ..Message::NOTICE });
    leader.on_message(follower, report);
    assert_eq!(leader.sent.last().and_then(SessionNotice::of), Some(SessionNotice::Confirmation(expiry)));
}

/// The next leader takes the timeout from the history, and must keep the session for as long as its lease assumes.
#[test]
fn a_longer_timeout_is_logged_and_a_shorter_one_changes_nothing() {
    let (mut leader, follower) = hostile::leads(4);
    let moved = format!("Error({})", ErrorCode::BadArguments.code());
    assert_eq!(resume(&mut leader, follower, 4000), [moved.as_str()]);
    commit_all(&mut leader, follower);

    assert_eq!(resume(&mut leader, follower, 30_000), ["CreateSession { timeout_ms: 30000 }", moved.as_str()]);
    commit_all(&mut leader, follower);
    assert_eq!(leader.tree.sessions().get(&SESSION), Some(&30_000));

    assert_eq!(resume(&mut leader, follower, 4000), [moved.as_str()]);
    assert_eq!(leader.replica.leading().and_then(|it| it.sessions.timeout(SESSION)), Some(Duration::from_secs(30)));
}

/// Regression: each of these outages postponed all expiries again, so a dead client kept its lock for ever.
#[test]
fn sessions_expire_although_the_quorum_keeps_stalling() {
    let (mut leader, follower) = hostile::leads(4);
    join(&mut leader, hostile::info(3));
    let expires = |half_tick: &usize| {
        leader.answers_pings = half_tick.is_multiple_of(3).then_some(follower);
        expire_later(&mut leader) == [SESSION]
    };
    assert_eq!((1..40).find(expires), Some(15));
}

/// Regression: clients behind a load balancer waited here until their sessions had expired. With refusals for the whole
/// outage, their backoff outgrew their timeout instead.
#[test]
fn a_member_without_contact_refuses_handshakes_only_while_sessions_can_move() {
    let (mut leader, _) = hostile::leads(4);
    let observer = observer(&mut leader);
    let report = SessionNotice::Report.to_message();
    leader.on_message(observer, report);

    for (has_busy_links, from) in [(false, 2000), (true, 4000)] {
        leader.replica.set_busy_links(has_busy_links);
        let admits = |ms| leader.replica.admits(true, Some(6000), leader.now + Duration::from_millis(ms));
        assert_eq!([from - 1, from, 5999, 6000].map(admits), [true, false, false, true]);
    }
}

#[test]
fn a_learner_cannot_queue_reports_without_a_bound() {
    let (mut leader, _) = hostile::leads(4);
    let observer = observer(&mut leader);
    let report = SessionNotice::Report.to_message();
    let is_linked = |leader: &TestMember| leader.replica.zab().leadership().unwrap().learner(observer).is_some();

    for _ in 0..REPORTS_MAX {
        leader.replica.on_learner_report(observer, leader.now);
    }
    assert!(is_linked(&leader));

    leader.on_message(observer, report);
    assert!(!is_linked(&leader));
    assert_eq!(leader.replica.unconfirmed_reports(), REPORTS_MAX);
}
