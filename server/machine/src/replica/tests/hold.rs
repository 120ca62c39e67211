//! A follower that holds a client through a change of leader, while a write of that client is unanswered.

use super::one_of_three::{START, TestMember, of_the_first_of};
use super::*;
use corral_proto::peer::PacketKind;
use corral_proto::peer::learner::ForwardedRequest;
use corral_zab::dialect::{Designation, Greeting};

/// The session in the tree of a [`TestMember`].
const SESSION: SessionId = SessionId(7);
const SESSION_TIMEOUT_MS: i32 = 4000;

fn new_leader(epoch: u32) -> Message {
    Greeting::corral(Duration::from_millis(TICK_MS)).attach(Message::about(PacketKind::NewLeader, Zxid::new(epoch, 0)))
}

/// Follows the leader of `epoch` until this member serves. That leader's history has these further transactions.
fn join(member: &mut TestMember, epoch: u32, history: &[Vec<u8>], new_leader: Message) -> LinkId {
    let link = member.follow(epoch, Message::about(PacketKind::Diff, START));
    for record in history {
        let zxid = TxnHeader::peek(record).unwrap().zxid;
        member.commit(link, zxid, record.clone());
    }
    member.on_message(link, new_leader);
    member.on_message(link, Message::about(PacketKind::UpToDate, Zxid(-1)));
    member.pass(Duration::ZERO);
    link
}

/// What the client's worker is told, except for the feature flags.
fn delivered(member: &mut TestMember) -> Vec<String> {
    let mut deliveries: Vec<_> = (0..CORES).map(|core| member.replica.take_delivery(core, None, member.now)).collect();
    let mut lines = lines(&deliveries.swap_remove(id(1).core.into()));
    lines.retain(|line| !line.starts_with("features"));
    lines
}

/// The numbers of the requests that were forwarded since the last call.
fn forwarded(member: &mut TestMember) -> Vec<Xid> {
    let requests = member.sent.drain(..).filter(|message| message.kind == PacketKind::Request);
    requests.map(|message| ForwardedRequest::decode(message.bytes()).unwrap().xid).collect()
}

/// A follower in epoch 2 whose client has resumed its session.
fn with_client() -> (TestMember, LinkId) {
    let mut member = TestMember::new();
    let link = join(&mut member, 2, &[], new_leader(2));

    member.resume_session(link, SESSION, SESSION_TIMEOUT_MS);
    delivered(&mut member);
    (member, link)
}

/// The client has sent a write, and the link has then broken after this `silence`. Returns the number of the write.
fn holding(silence: Duration) -> (TestMember, Xid) {
    let (mut member, link) = with_client();
    member.request(1, SESSION, 5, set("/missing"));
    member.pass(silence);
    let number = forwarded(&mut member)[0];

    member.replica.lost(member.now, link, "the link broke");
    assert_eq!(delivered(&mut member), ["hold"]);
    (member, number)
}

/// The transaction of a write of the session that has failed.
fn failed_write(cxid: Xid) -> Vec<u8> {
    txn_record(SESSION, cxid, Zxid::new(2, 1), Txn::Error(ErrorCode::NoNode.code()))
}

#[test]
fn a_write_that_the_history_lacks_is_sent_again_even_if_the_mark_of_its_session_is_lost() {
    let (mut member, number) = holding(Duration::ZERO);
    member.replica.clients.attachments.mark(SESSION);
    join(&mut member, 3, &[], new_leader(3));
    assert_eq!(forwarded(&mut member), [number]);
    assert_eq!(delivered(&mut member), ["resume"]);
}

/// Regression: its connection was closed, and its ephemeral nodes stayed until the session expired.
#[test]
fn a_truncated_close_is_sent_again() {
    let (mut member, link) = with_client();
    member.request(1, SESSION, 5, Request::CloseSession);
    member.pass(Duration::ZERO);
    let proposal = failed_write(forwarded(&mut member)[0]);
    member.on_message(link, Message::with(PacketKind::Proposal, Zxid::new(2, 1), proposal));
    member.replica.lost(member.now, link, "the link broke");
    assert_eq!(delivered(&mut member), ["hold"]);

    member.replica.truncated(START);
    join(&mut member, 3, &[], new_leader(3));
    assert_eq!((forwarded(&mut member).len(), delivered(&mut member)), (1, vec!["resume".into()]));
}

#[test]
fn a_write_that_the_history_has_is_answered_from_it() {
    let (mut member, number) = holding(Duration::ZERO);
    join(&mut member, 3, &[failed_write(number)], new_leader(3));
    assert_eq!(forwarded(&mut member), []);
    assert_eq!(delivered(&mut member), [format!("{}: 5 NoNode @{}", id(1).slot, Zxid::new(2, 1).0), "resume".into()]);
}

#[test]
fn a_write_is_dropped_if_its_session_has_written_elsewhere() {
    let (mut member, _) = holding(Duration::ZERO);
    join(&mut member, 3, &[failed_write(Xid(1))], new_leader(3));
    assert_eq!(forwarded(&mut member), []);
    assert_eq!(delivered(&mut member), ["release: SessionMoved", "resume"]);
}

#[test]
fn a_write_is_dropped_if_its_session_has_ended() {
    let (mut member, _) = holding(Duration::ZERO);
    let close = txn_record(SESSION, Xid(0), Zxid::new(2, 1), Txn::CloseSession { paths: None });
    join(&mut member, 3, &[close], new_leader(3));
    assert_eq!(forwarded(&mut member), []);
    assert_eq!(delivered(&mut member), ["release: SessionEnded", "resume"]);
}

#[test]
fn a_zookeeper_leader_is_sent_nothing_again() {
    let (mut member, _) = holding(Duration::ZERO);
    join(&mut member, 3, &[], Message::about(PacketKind::NewLeader, Zxid::new(3, 0)));
    assert_eq!(forwarded(&mut member), []);
    assert_eq!(delivered(&mut member), ["release: Incompatible"]);
}

/// Whoever replaces the tree must end the hold first. If that were forgotten, watches would silently miss changes.
#[test]
#[should_panic(expected = "watches would miss changes")]
fn clients_do_not_continue_on_another_tree() {
    let (mut member, _) = holding(Duration::ZERO);
    member.tree = TestMember::new().tree;
    join(&mut member, 3, &[], new_leader(3));
}

/// Regression: a member that had been frozen sent the write again, long after its client had given it up.
#[test]
fn a_write_is_dropped_if_the_hold_of_its_session_is_over() {
    let (mut member, _) = holding(Duration::from_secs(2));
    join(&mut member, 3, &[], new_leader(3));
    assert_eq!(forwarded(&mut member), []);
    assert_eq!(delivered(&mut member), ["release: Timeout", "resume"]);
}

/// Regression: without a hold, a core with a full queue could go on reading while the next leader changed the tree.
#[test]
fn the_synchronization_waits_until_all_workers_know_that_the_role_has_ended() {
    for (timeout_ms, told) in [(1000, "hold"), (0, "all: close")] {
        let hold = HoldOptions::new(Duration::from_millis(timeout_ms));
        let mut member = TestMember::with(ReplicaOptions { hold, ..of_the_first_of(3) });
        let link = join(&mut member, 2, &[], new_leader(2));
        member.replica.lost(member.now, link, "the link broke");

        member.replica.take_delivery(1, None, member.now);
        assert!(member.replica.clients().outbox().stops_readers(), "{told}");
        assert_eq!(delivered(&mut member), [told]);
        assert!(!member.replica.clients().outbox().stops_readers());
    }
}

#[test]
fn clients_are_released_at_once_if_the_other_voters_are_down() {
    let (mut member, _) = holding(Duration::ZERO);
    let now = member.now;
    for (voter, told) in [(3, &[][..]), (2, &["release: NoQuorum"])] {
        member.replica.on_zab_event(now, |peer, _| peer.has_gone(now, ServerId(voter)));
        member.pass(Duration::ZERO);
        assert_eq!(delivered(&mut member), told);
    }
}

fn designation(successor: i64, timeout: Option<Duration>) -> Message {
    Designation { successor: ServerId(successor), timeout }.to_message()
}

/// Regression: after a late designation it waited for followers for the whole `initLimit`.
#[test]
fn a_designated_leader_to_which_nobody_comes_starts_an_election_after_a_tick() {
    let (mut member, link) = with_client();
    member.on_message(link, designation(1, Some(Duration::from_millis(TICK_MS))));
    assert_eq!(member.sent.last(), Some(&designation(1, None)));
    assert!(member.replica.zab().leadership().is_some());

    member.pass(Duration::from_millis(TICK_MS));
    assert_eq!(member.replica.phase(), "election");
}

/// Regression: the clients were closed when the old leader won the election after a failed transfer.
#[test]
fn clients_stay_if_the_target_is_gone_and_the_old_leader_is_elected_again() {
    let (mut member, link) = with_client();
    member.on_message(link, designation(2, Some(Duration::from_millis(TICK_MS))));
    assert_eq!(delivered(&mut member), ["hold"]);

    let began = member.now;
    while member.replica.phase() != "election" {
        member.replica.dialed(member.now, ServerId(2), None);
        member.pass(Duration::from_millis(10));
    }
    assert!(member.now - began < Duration::from_millis(100));

    join(&mut member, 3, &[], new_leader(3));
    assert_eq!(delivered(&mut member), ["resume"]);
}

/// Regression: the client went on reading while its ephemeral nodes disappeared.
#[test]
fn a_pending_sync_does_not_keep_the_client_of_a_closing_session_connected() {
    let (mut member, link) = with_client();
    member.request(1, SESSION, 5, Request::Sync(Some("/")));

    let zxid = Zxid::new(2, 1);
    let marker = txn_record(SESSION, Xid(0), zxid, Txn::CreateSession { timeout_ms: 0 });
    member.commit(link, zxid, marker);
    member.apply();
    assert_eq!(delivered(&mut member), [format!("{}: close", id(1).slot)]);
}
