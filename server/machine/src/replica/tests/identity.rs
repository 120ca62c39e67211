//! The identities of a client whose request is forwarded: the learner sends them and the leader checks them.
//!
//! **Not here**: access control lists ([`crate::requests::acl`]).

use super::one_of_three::{START, TestMember};
use super::*;
use corral_proto::Acl;
use corral_proto::acl::{encode_acls, perms};
use corral_proto::peer::PacketKind;
use corral_proto::peer::learner::ForwardedRequest;
use corral_proto::request::{PathWatch, RequestHeader};

fn who(ids: &[(&str, &str)]) -> Identities {
    Identities::from_address([10, 1, 2, 3].into()).with(ids).expect("there are only a few identities")
}

/// An access control list for the `auth` scheme. It stands for the identities of the client that sends it.
fn of_the_client() -> Vec<u8> {
    encode_acls([Acl { perms: perms::ALL, scheme: Some("auth"), id: Some("") }].into_iter())
}

fn create<'a>(path: &'a str, acl: &'a [u8]) -> Request<'a> {
    let acl = AclList::from_encoded(acl).expect("the list is valid");
    Request::Create(CreateRequest { path, data: Some(b"secret"), acl, flags: 0 })
}

fn set(path: &str) -> Request<'_> {
    Request::SetData(SetDataRequest { path, data: None, version: -1 })
}

/// The stored list contains the identities of the learner's client. The next request is checked against this
/// list before the list is applied.
#[test]
fn a_forwarded_request_is_checked_with_the_identities_of_its_client() {
    let (mut member, link) = hostile::leads(4);
    member.on_message(link, hostile::create_session());
    let owner = who(&[("digest", "a:1")]);
    let other = who(&[("digest", "b:1")]);
    let acl = of_the_client();
    let refused = Txn::Error(ErrorCode::NoAuth.code());
    for (request, auth, taken) in [
        (create("/a", &acl), Some(&owner), true),
        (set("/a"), Some(&other), false),
        (set("/a"), None, false),
        (set("/a"), Some(&who(&[("super", "")])), true),
        (set("/a"), Some(&owner), true),
    ] {
        let auth = auth.map(|who| who.encoded().clone());
        let message = hostile::forwarded(SessionId(77), request.op(), &request.to_vec());
        member.on_message(link, Message { auth, ..message });
        let record = &member.replica.proposals.iter().next_back().expect("it was ordered").record;
        let txn = TxnEntry::decode(record).expect("encoded here").txn;
        assert_eq!(txn != refused, taken, "{request:?}: {txn:?}");
        if let Txn::Create(create) = txn {
            let entries: Vec<Acl<'_>> = create.acl.iter().collect();
            assert_eq!(entries, [Acl { perms: perms::ALL, scheme: Some("digest"), id: Some("a:1") }]);
        }
    }
}

/// As with Apache, a client's request is forwarded with the client's identities, and a request of the learner
/// itself with none.
#[test]
fn a_learner_forwards_the_identities_of_its_client() {
    let (mut member, link) = hostile::follows(4);
    let forwarded =
        |member: &mut TestMember| member.take_sends(link, PacketKind::Request).pop().expect("it was forwarded");
    let tree = Tree::new(1);
    let now = Now { uptime: Duration::ZERO, wall_ms: 0 };
    member.replica.open_session(&tree, &mut member.log, now, id(1), TIMEOUT_MS);
    let message = forwarded(&mut member);
    assert_eq!(message.auth, None);
    let session = ForwardedRequest::decode(message.bytes()).unwrap().session;
    // The leader has committed the session.
    let zxid = Zxid::new(2, 1);
    let opened = txn_record(session, Xid(0), zxid, Txn::CreateSession { timeout_ms: TIMEOUT_MS });
    member.commit(link, zxid, opened);
    member.apply();
    let who = who(&[("digest", "a:1")]);
    for request in [set("/a"), Request::Sync(Some("/")), Request::CloseSession] {
        let body = request.to_vec();
        let request = WriteRequest { identities: &who, ..write_request(id(1), session, 1, request.op(), &body) };
        member.replica.request(&tree, &mut member.log, now, &request);
        assert_eq!(forwarded(&mut member).auth.as_ref(), Some(who.encoded()), "{:?}", request.op);
    }
    assert_eq!(member.replica.epochs().last, zxid, "only the session was logged after {START}");
}

/// A read that is answered together with a write is checked with the identities of its client.
#[test]
fn reads_answered_with_a_write_use_the_identities_of_their_client() {
    let mut rig = Rig::new();
    let session = rig.opened(1);
    let acl = of_the_client();
    let owner = who(&[("digest", "a:1")]);
    let other = who(&[]);
    let get = Request::GetData(PathWatch { path: "/a", watch: false }).to_vec();
    let read = |xid| {
        let mut reads = Vec::new();
        put_frame(&mut reads, |out| {
            RequestHeader { xid: Xid(xid), op: OpCode::GetData.code() }.encode(out);
            out.extend_from_slice(&get);
        });
        reads
    };
    for (who, xid, request, reads) in
        [(&owner, 1, create("/a", &acl), vec![]), (&owner, 3, set("/a"), read(2)), (&other, 5, set("/a"), read(4))]
    {
        let body = request.to_vec();
        let request =
            WriteRequest { identities: who, reads: &reads, ..write_request(id(1), session, xid, request.op(), &body) };
        rig.replica.request(&rig.tree, &mut rig.log.group, rig.now, &request);
    }
    let delivered = rig.settle();
    assert_eq!(delivered, ["1: 1 ok @2", "1: 2 ok @2", "1: 3 ok @3", "1: 4 NoAuth @3", "1: 5 NoAuth @4"]);
}

/// Before the fix, a request on the earlier connection could follow the renewal on the link to the leader. It
/// then undid what the client had written through another server in the meantime.
#[test]
fn after_a_renewal_on_a_learner_the_old_connection_cannot_use_the_session() {
    let (mut member, link) = hostile::follows(4);
    let session = SessionId(77);
    let send_request = |member: &mut TestMember| {
        member.request(1, session, 1, set("/a"));
        member.take_sends(link, PacketKind::Request).len()
    };
    member.resume_session(link, session, TIMEOUT_MS);
    assert_eq!(send_request(&mut member), 1);
    member.replica.renew_session(member.clock(), renewal(id(2), Some(session), TIMEOUT_MS));
    assert_eq!(send_request(&mut member), 0, "the client has left this connection");
}
