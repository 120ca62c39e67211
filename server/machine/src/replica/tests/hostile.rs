//! Invalid packets between members: from strangers, from learners that skip a step, and from a faulty leader.
//! A packet must have no effect outside its place in the protocol, and no packet may cause a panic.
//!
//! **Not here**: bytes that are not packets (the links in `corral_server::process`), the correct course of the
//! protocols.

use super::one_of_three::TestMember;
use super::*;
use corral_proto::peer::PacketKind;
use corral_proto::peer::learner::{ForwardedRequest, LearnerInfo, PROTOCOL};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

const EPOCH: Zxid = Zxid::new(2, 0);

pub(super) fn info(sid: i64) -> Message {
    let info = LearnerInfo { sid: ServerId(sid), protocol: PROTOCOL, config_version: 0 };
    Message::with(PacketKind::FollowerInfo, Zxid::new(1, 0), info.to_vec())
}

/// The promise of an epoch by a learner whose history ends with `last`.
pub(super) fn promise(last: Zxid) -> Message {
    Message::with(PacketKind::AckEpoch, last, 1i32.to_be_bytes().to_vec())
}

pub(super) fn forwarded(session: SessionId, op: OpCode, body: &[u8]) -> Message {
    let request = ForwardedRequest { session, xid: Xid(1), op: op.code(), body };
    Message::with(PacketKind::Request, Zxid(-1), request.to_vec())
}

pub(super) fn create_session() -> Message {
    forwarded(SessionId(77), OpCode::CreateSession, &9000i32.to_be_bytes())
}

/// The packets of a follower to its leader, in order.
pub(super) fn follower() -> Vec<Message> {
    vec![
        info(2),
        promise(one_of_three::START),
        Message::about(PacketKind::Ack, EPOCH),
        Message::about(PacketKind::Ack, EPOCH),
    ]
}

/// The packets of a leader to its follower, in order.
fn leader() -> Vec<Message> {
    let proposed = Zxid::new(2, 1);
    vec![
        Message::with(PacketKind::LeaderInfo, EPOCH, PROTOCOL.to_be_bytes().to_vec()),
        Message::about(PacketKind::Diff, one_of_three::START),
        Message::about(PacketKind::NewLeader, EPOCH),
        Message::about(PacketKind::UpToDate, Zxid(-1)),
        Message::with(PacketKind::Proposal, proposed, one_of_three::record(proposed)),
        Message::about(PacketKind::Commit, proposed),
    ]
}

/// A member that was elected, with a link on which the first `words` packets of a follower have arrived.
pub(super) fn leads(words: usize) -> (TestMember, LinkId) {
    let mut member = TestMember::new();
    member.elect(ServerId(1), 1, one_of_three::START);
    let link = member.connected_with(follower().into_iter().take(words));
    (member, link)
}

/// A member that follows, with its link, on which the first `words` packets of the leader have arrived.
pub(super) fn follows(words: usize) -> (TestMember, LinkId) {
    let mut member = TestMember::new();
    let link = member.dialed();
    for packet in leader().into_iter().take(words) {
        member.on_message(link, packet);
    }
    (member, link)
}

/// Any client that connected to the quorum port could create a session and a node with its first two packets.
/// During discovery the same packet failed an assertion.
#[test]
fn strangers_cannot_write_or_cause_a_panic() {
    for words in 0..=follower().len() {
        let (mut member, _) = leads(words);
        let before = member.replica.epochs().last;
        for handshake in [None, Some(info(2)), Some(info(9))] {
            let stranger = member.connected_with(handshake);
            member.on_message(stranger, create_session());
            member.on_message(stranger, forwarded(SessionId(77), OpCode::Create, b"whatever"));
            assert!(!member.is_connected(stranger), "after {words} packets of a follower");
            assert_eq!(member.replica.epochs().last, before);
        }
    }
    let (mut member, link) = leads(follower().len());
    let before = member.replica.epochs().last;
    member.on_message(link, create_session());
    assert!(member.is_connected(link), "a follower may forward requests");
    assert!(member.replica.epochs().last > before, "a follower may forward requests");
}

/// Apache's learners forward what their clients send, and wait for a transaction with its session and cxid.
#[test]
fn every_forwarded_request_is_answered_and_keeps_the_link() {
    let null_identity = [1, -1, -1].map(i32::to_be_bytes).concat();
    let bodies: [&[u8]; 5] = [&[], &[0; 3], &[0; 64], &[0x7f; 64], &[0xff; 64]];

    for op in (-20..=110).chain(500..=510).chain([i32::MIN, i32::MAX]) {
        for body in bodies {
            let (mut member, link) = leads(follower().len());
            member.on_message(link, create_session());
            member.on_message(link, Message::about(PacketKind::Ack, Zxid::new(2, 1)));
            member.sent.clear();

            let request = ForwardedRequest { session: SessionId(77), xid: Xid(42), op, body };
            let message = Message::with(PacketKind::Request, Zxid(-1), request.to_vec());
            member.on_message(link, Message { auth: Some(null_identity.clone().into()), ..message });
            assert!(member.is_connected(link), "{request:?}");

            let [answer] = &member.sent[..] else { panic!("{request:?}: {:?}", member.sent) };
            if op == OpCode::Sync.code() {
                assert_eq!(answer.kind, PacketKind::Sync);
            } else {
                let header = corral_proto::TxnHeader::peek(answer.bytes()).unwrap();
                assert_eq!((header.session, header.cxid), (request.session, request.xid), "{request:?}");
            }
        }
    }
}

/// Servers outside the configuration may connect, but the epoch that they report does not count, and the
/// leader does not record it.
#[test]
fn strangers_do_not_influence_the_epoch() {
    let mut member = TestMember::new();
    member.elect(ServerId(1), 1, one_of_three::START);
    member.connected_with([Message { zxid: Zxid::new(900, 0), ..info(99) }]);
    member.connected_with([info(2)]);
    assert_eq!(member.replica.epochs().accepted, 2);
}

fn nonsense(random: &mut SmallRng, words: &[Message]) -> Message {
    let epochs = [0, 1, 2, 3, i32::MAX as u32, u32::MAX];
    let counters = [0, 1, 2, 3, u32::MAX];
    let zxid =
        Zxid::new(epochs[random.random_range(0..epochs.len())], counters[random.random_range(0..counters.len())]);
    let kind = PacketKind::ALL[random.random_range(0..PacketKind::ALL.len())];
    let mut data = match random.random_range(0..4) {
        0 => Vec::new(),
        1 => (0..random.random_range(0..60)).map(|_| random.random()).collect(),
        2 => create_session().bytes().to_vec(),
        _ => words[random.random_range(0..words.len())].bytes().to_vec(),
    };
    if !data.is_empty() && random.random() {
        let at = random.random_range(0..data.len());
        data[at] ^= 1 << random.random_range(0..8);
    }
    match random.random_range(0..4) {
        0 => words[random.random_range(0..words.len())].clone(),
        1 => Message::about(kind, zxid),
        _ => Message::with(kind, zxid, data),
    }
}

/// Sends random packets at every stage of both ends. There must be no panic, and only packets in their right
/// place may be logged.
#[test]
fn no_packet_causes_a_panic_at_any_stage() {
    let mut random = SmallRng::seed_from_u64(11);
    for round in 0..6_000 {
        let words = if round % 2 == 0 { follower() } else { leader() };
        let stage = random.random_range(0..=words.len());
        let (mut member, link) = if round % 2 == 0 { leads(stage) } else { follows(stage) };
        let other = if round % 2 == 0 { member.connected() } else { link };
        for _ in 0..random.random_range(1..8) {
            let message = nonsense(&mut random, &words);
            member.on_message(if random.random() { link } else { other }, message);
            member.pass(Duration::from_millis(random.random_range(0..1500)));
        }
    }
}
