//! What clients must see of local sessions in an ensemble, whichever kinds of server its members are.
//!
//! **Invariant**: a check closes the global sessions that it makes, because their expiry would be a transaction.

use crate::ensemble::Ensemble;
use crate::membership::{code_of, create_with_flags, read_at};
use crate::{WAIT_MAX, connect, create, eventually, get};
use corral_net::client::{BlockingClient, ClientError, Session};
use corral_proto::request::{CreateRequest, PathWatch, Request};
use corral_proto::response::Response;
use corral_proto::{AclList, ErrorCode, EventType, MultiOp, MultiRequest, SessionId, Zxid};

/// Settings for local sessions that become global when they need to.
pub const WITH_UPGRADE: &str = "localSessionsEnabled=true\nlocalSessionsUpgradingEnabled=true";

const EPHEMERAL: i32 = 1;
const EPHEMERAL_ON_LOCAL_SESSION: i32 = -120;

/// Continues a session at member `at`.
pub fn resume(ensemble: &Ensemble, at: usize, session: Session) -> Result<BlockingClient, ClientError> {
    // A member refuses a client that has seen more than it has applied.
    last_zxid(ensemble, at);
    BlockingClient::connect(ensemble.address(at), session, WAIT_MAX)
}

/// The zxid of the last transaction, as member `at` knows it after a `sync`.
fn last_zxid(ensemble: &Ensemble, at: usize) -> Zxid {
    read_at(ensemble.address(at), |client| {
        client.request(&Request::Exists(PathWatch { path: "/", watch: false }))?;
        Ok(client.session().last_zxid_seen)
    })
}

/// The owner of a node at member `at`, or `None` if there is no such node.
pub fn owner(ensemble: &Ensemble, at: usize, path: &str) -> Option<SessionId> {
    read_at(ensemble.address(at), |client| match client.request(&Request::Exists(PathWatch { path, watch: false })) {
        Ok(Response::Stat(stat)) => Ok(Some(stat.ephemeral_owner)),
        Ok(other) => panic!("{other:?}"),
        Err(error) if error.code() == Some(ErrorCode::NoNode) => Ok(None),
        Err(error) => Err(error),
    })
}

/// Checks the sessions of member `at` in an ensemble [`WITH_UPGRADE`] that has no other clients. `other` is another
/// member.
pub fn check_with_upgrade(ensemble: &Ensemble, at: usize, other: usize) {
    check_local(ensemble, at, other);

    let mut client = connect(&[ensemble.address(at)]);
    let path = format!("/ephemeral-{at}");
    let before = last_zxid(ensemble, at);
    create_with_flags(&mut client, &path, EPHEMERAL).expect("the session is upgraded");
    create_with_flags(&mut client, &format!("{path}-again"), EPHEMERAL).expect("the session is global");
    assert_eq!(last_zxid(ensemble, other).0, before.0 + 3, "member {at}: one upgrade and two nodes");
    assert_eq!(owner(ensemble, other, &path), Some(client.session().id));
    let moved = resume(ensemble, other, client.session()).expect("an upgraded session can move");
    moved.close().expect("the session is closed");
    assert_eq!(owner(ensemble, at, &path), None);

    let ephemeral = CreateRequest { path: &path, data: None, acl: AclList::OPEN, flags: EPHEMERAL };
    let mut client = connect(&[ensemble.address(at)]);
    let mut ops = Vec::new();
    MultiOp::Create(ephemeral).encode_into(&mut ops);
    client.request(&Request::Multi(MultiRequest::from_encoded(1, &ops))).expect("a multi upgrades the session");
    assert_eq!(owner(ensemble, other, &path), Some(client.session().id));
    client.close().expect("the session is closed");

    // ZOOKEEPER-3471: a session that was closed during its upgrade left its ephemeral nodes behind.
    let mut client = connect(&[ensemble.address(at)]);
    let before = last_zxid(ensemble, at);
    let sent = client.pipeline(&[Request::Create(ephemeral), Request::CloseSession], |_, header, _| {
        assert_eq!(header.error, 0, "member {at}");
    });
    sent.expect("both requests are answered");
    assert_eq!(owner(ensemble, other, &path), None);
    assert_eq!(last_zxid(ensemble, other).0, before.0 + 3, "member {at}: the upgrade, the node and the close");
}

/// The same as [`check_with_upgrade`], for an ensemble whose local sessions stay local.
pub fn check_without_upgrade(ensemble: &Ensemble, at: usize, other: usize) {
    check_local(ensemble, at, other);
    let mut client = connect(&[ensemble.address(at)]);
    for flags in [EPHEMERAL, 3] {
        assert_eq!(
            code_of(create_with_flags(&mut client, "/refused", flags)),
            EPHEMERAL_ON_LOCAL_SESSION,
            "member {at}"
        );
    }
    assert_eq!(owner(ensemble, other, "/refused"), None);
    create(&mut client, &format!("/after-refusal-{at}"), b"").expect("the session goes on");
}

/// A local session costs no transaction, writes and watches as any other, and exists only at its member.
fn check_local(ensemble: &Ensemble, at: usize, other: usize) {
    // Before the first write, the last zxid may still be of an older epoch.
    create(&mut connect(&[ensemble.address(at)]), &format!("/first-{at}"), b"").expect("a local session can write");
    let before = last_zxid(ensemble, at);
    let path = format!("/persistent-{at}");
    let mut watcher = connect(&[ensemble.address(at)]);
    let watched = watcher.request(&Request::Exists(PathWatch { path: &path, watch: true })).map(drop);
    assert_eq!(code_of(watched), ErrorCode::NoNode.code());
    let mut client = connect(&[ensemble.address(at)]);
    create(&mut client, &path, b"local").expect("a local session can write");
    assert_eq!(watcher.wait_event().expect("the connection stays"), Some((EventType::NodeCreated, path.clone())));
    watcher.close().expect("the session is closed");
    assert_eq!(last_zxid(ensemble, other).0, before.0 + 1, "member {at}: only the node is a transaction");

    let session = client.session();
    drop(client);
    let mut client = eventually("the session is resumed at its member", || match resume(ensemble, at, session) {
        Err(error @ ClientError::SessionExpired { .. }) => panic!("{error}"),
        result => result.ok(),
    });
    assert_eq!(get(&mut client, &path).as_deref(), Some(&b"local"[..]));
    // Apache's leader confirms its own local sessions to a learner.
    if ensemble.mode(at).as_deref() != Some("leader") {
        let moved = resume(ensemble, other, session).map(drop);
        assert!(matches!(moved, Err(ClientError::SessionExpired { .. })), "from {at} to {other}: {moved:?}");
    }
}
