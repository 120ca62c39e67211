//! A session that moves from one member to another while its requests are on their way. Its client begins its request
//! numbers anew on each connection, as kazoo does.

use super::one_of_three::{START, TestMember};
use super::*;
use crate::clients::delivery::Item;
use corral_proto::peer::PacketKind;
use corral_proto::peer::learner::{ActiveSession, ForwardedRequest};
use corral_proto::txn::CreateTxn;

const SESSION: SessionId = SessionId(77);

fn creation(zxid: Zxid, cxid: Xid, path: &str) -> Vec<u8> {
    let create = CreateTxn { path, data: None, acl: AclList::OPEN, ephemeral: false, parent_cversion: 1 };
    txn_record(SESSION, cxid, zxid, Txn::Create(create))
}

/// The client has sent its first request through another member.
#[test]
fn a_learner_does_not_take_an_earlier_request_for_its_own() {
    let (mut member, link) = hostile::follows(4);
    member.resume_session(link, SESSION, TIMEOUT_MS);
    member.request(1, SESSION, 1, create("/second", 0));
    let message = member.take_sends(link, PacketKind::Request).remove(0);
    let number = ForwardedRequest::decode(message.bytes()).unwrap().xid;
    member.replica.take_delivery(usize::from(id(1).core), None, Duration::ZERO);
    for (counter, cxid, path, replies) in [(1, Xid(1), "/first", 0), (2, number, "/second", 1)] {
        let zxid = Zxid::new(2, counter);
        member.commit(link, zxid, creation(zxid, cxid, path));
        member.apply();
        let items = member.replica.take_delivery(usize::from(id(1).core), None, Duration::ZERO).items;
        assert_eq!(items.len(), replies, "{path}: {items:?}");
        assert!(items.iter().all(|item| matches!(item, Item::Reply { xid: Xid(1), .. })), "{items:?}");
    }
}

/// Apache's learners know a request by the client's own number. They must have heard of all earlier ones before the
/// client sends the next.
#[test]
fn a_leader_confirms_a_session_after_its_move_is_committed() {
    let (mut member, link) = hostile::leads(4);
    member.on_message(link, hostile::create_session());
    let now = Now { uptime: Duration::ZERO, wall_ms: 0 };
    member.replica.take_actions();
    let deliver =
        |member: &mut TestMember, message| member.replica.on_message(&member.tree, &mut member.log, now, link, message);
    deliver(&mut member, hostile::forwarded(SESSION, OpCode::Create, &create("/first", 0).to_vec()));
    let revalidation = ActiveSession { session: SESSION, timeout_ms: TIMEOUT_MS }.to_vec();
    deliver(&mut member, Message::with(PacketKind::Revalidate, Zxid(-1), revalidation));
    member.replica.order_resumptions(&member.tree, &mut member.log, now);
    member.on_message(link, Message::about(PacketKind::Ping, START));
    let moved = member.sent.last().expect("the move is proposed").clone();
    let entry = TxnEntry::decode(moved.bytes()).expect("it is a proposal");
    assert_eq!((entry.header.session, entry.txn), (SESSION, Txn::Error(ErrorCode::BadArguments.code())));
    assert_eq!(entry.header.cxid, Xid(-1), "a ZooKeeper follower would take it for the result of a client's request");

    member.on_message(link, Message::about(PacketKind::Ack, moved.zxid));
    member.apply();
    member.pass(Duration::ZERO);
    let sent = member.sent.iter().filter(|message| message.kind != PacketKind::Ping);
    let last: Vec<_> = sent.rev().take(2).map(|message| (message.kind, message.zxid)).collect();
    assert_eq!(last, [(PacketKind::Revalidate, moved.zxid), (PacketKind::Commit, moved.zxid)]);
}

/// Regression: the connection stayed open, and its valid writes failed with `BadArguments`.
#[test]
fn a_local_session_that_an_observer_master_refuses_loses_its_connection() {
    let (mut member, _) = hostile::follows(4);
    let conn = ConnId { core: 0, slot: 1, generation: 1 };
    let session = SessionId(9);
    member.replica.clients.open_local(member.now, conn, session, 4000);
    member.replica.clients.on_session_moved(session);
    let delivery = member.replica.take_delivery(0, None, member.now);
    assert!(matches!(delivery.items.last(), Some(Item::Close { conn: closed }) if *closed == conn));
    assert!(member.replica.clients.local_sessions.timeout(session).is_some(), "its client can resume it");
}
