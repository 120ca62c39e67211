//! A client's identities, and how they affect what it may read and which events it gets.

use super::*;
use corral_proto::acl::perms;
use corral_proto::request::{AddWatchMode, WatcherType};

/// The digest identity of the credentials `u:p`.
const U: &str = "u:Jq7wMyA/w2Vd5WIDAKdu4OIIFEQ=";

/// An access control list with all permissions for `u:p` and the permissions `others` for everybody else.
fn list_of_u(others: i32) -> Vec<u8> {
    let own = Acl { perms: perms::ALL, scheme: Some("digest"), id: Some(U) };
    encode_acls([own, Acl { perms: others, scheme: Some("world"), id: Some("anyone") }].into_iter())
}

fn secret<'a>(path: &'a str, acl: &'a [u8]) -> Request<'a> {
    let acl = AclList::from_encoded(acl).expect("a list");
    Request::Create(CreateRequest { path, data: Some(b"secret"), acl, flags: 0 })
}

/// Two connections: one has authenticated as `u:p`, the other has not.
fn known_and_not(rig: &mut Rig) -> (u32, u32) {
    let known = rig.connect();
    let other = rig.connect();
    rig.authenticate(known, "u:p");
    (known, other)
}

/// `auth` does not affect requests before it, but all requests after it. The replies keep their order.
#[test]
fn auth_applies_to_the_requests_after_it() {
    let (mut rig, a) = with_client(&[]);
    rig.request(a, 1, create("/a"));
    rig.request(a, -4, auth("u:p"));
    rig.request(a, 2, create("/b"));
    rig.request(a, 3, Request::WhoAmI);
    rig.request(a, 5, Request::Auth { scheme: Some("ip"), auth: None });
    rig.request(a, 6, Request::WhoAmI);
    assert_eq!((rig.sent(), rig.received(a)), (vec![1], vec![]));
    let who = |rig: &Rig| rig.port.writes[0].who.clone();
    let begins = Identities::from_address(REMOTE);
    assert_eq!(who(&rig), begins);
    rig.complete_write();
    assert_eq!((rig.sent(), rig.received(a)), (vec![2], vec!["1: ok /a @1".into(), "-4: ok @0".to_owned()]));
    assert_eq!(who(&rig), begins.with(&[("digest", U)]).unwrap());
    rig.settle();
    let both = "ok ip:10.1.2.3 digest:u @2";
    assert_eq!(
        rig.received(a),
        ["2: ok /b @2".to_owned(), format!("3: {both}"), "5: ok @0".into(), format!("6: {both}")]
    );
}

/// The session lives on.
#[test]
fn a_failed_auth_gets_an_error_and_closes_the_connection() {
    let long = "u".repeat(10_000);
    for (scheme, sent) in [
        (Some("nope"), Some("u:p")),
        (Some("super"), Some("u:p")),
        (Some("world"), Some("anyone")),
        (None, Some("u:p")),
        (Some("digest"), None),
        (Some("digest"), Some(&*long)),
    ] {
        let (mut rig, a) = with_client(&[]);
        assert!(!rig.request(a, -4, Request::Auth { scheme, auth: sent.map(str::as_bytes) }));
        assert_eq!(rig.received(a), ["-4: AuthFailed @0"], "{scheme:?}");
        assert!(rig.is_closing(a));
        assert!(rig.worker.counters().auth_failures == 1);
    }
}

/// Apache's servers without SASL reply the same. kazoo and the Java client then name their wrong setting.
#[test]
fn sasl_is_answered_as_by_an_apache_server_without_sasl() {
    let (mut rig, a) = with_client(&[]);
    rig.request(a, 1, Request::Sasl(Some(b"")));
    rig.request(a, 2, Request::WhoAmI);
    assert_eq!(rig.received(a), ["1: ok @0", "2: ok ip:10.1.2.3 @0"]);
}

/// This includes pings, closeSession and unknown operations. None of them is carried out.
#[test]
fn enforced_auth_refuses_every_request_before_it() {
    let access = AccessOptions { enforced: vec![crate::options::Scheme::Digest], ..AccessOptions::default() };
    let refused = ErrorCode::SessionClosedRequireSaslAuth.code();
    for op in [OpCode::Ping, OpCode::Create, OpCode::CloseSession, OpCode::GetData, OpCode::Error] {
        let mut rig = Rig::with(1000, access.clone());
        let a = rig.connect();
        assert!(!rig.raw(a, &frame(-2, if op == OpCode::Error { 999 } else { op.code() }, &[])));
        let expected = [&20_i32.to_be_bytes()[..4], &(-2_i32).to_be_bytes(), &[0; 8], &refused.to_be_bytes()].concat();
        assert_eq!(rig.bytes(a)[4..], expected[4..], "{op:?}");
        assert!(rig.is_closing(a));
        assert!(rig.sent().is_empty());
    }
    let mut rig = Rig::with(1000, access);
    let (known, _) = known_and_not(&mut rig);
    rig.request(known, 1, create("/a"));
    rig.settle();
    assert_eq!(rig.received(known), ["1: ok /a @1"]);
}

#[test]
fn reads_depend_on_the_clients_identities() {
    let mut rig = Rig::new();
    let (known, other) = known_and_not(&mut rig);
    let acl = list_of_u(0);
    rig.request(known, 1, secret("/secret", &acl));
    rig.settle();
    assert_eq!(rig.received(known), ["1: ok /secret @1"]);
    let no_watch = PathWatch { path: "/secret", watch: false };
    for (request, answer) in [
        (get("/secret"), "ok secret v0"),
        (Request::Exists(no_watch), "ok v0"),
        (Request::GetChildren(no_watch), "ok []"),
        (Request::GetAcl("/secret"), "ok digest:u:Jq7wMyA/w2Vd5WIDAKdu4OIIFEQ=:31 world:anyone:0"),
    ] {
        rig.request(known, 2, request);
        rig.request(other, 2, request);
        assert_eq!(rig.received(known), [format!("2: {answer} @1")], "{request:?}");
        assert_eq!(rig.received(other), ["2: NoAuth @1"], "{request:?}");
    }
    rig.multi_read(known, 3, &[ReadOp::GetData("/secret")]);
    rig.multi_read(other, 3, &[ReadOp::GetData("/secret")]);
    assert_eq!(
        (rig.received(known), rig.received(other)),
        (vec!["3: ok secret v0 @1".into()], vec!["3: ok NoAuth @1".to_owned()])
    );
    // A new connection must authenticate again.
    rig.close(known);
    let again = rig.connect();
    rig.request(again, 1, get("/secret"));
    assert_eq!(rig.received(again), ["1: NoAuth @1"]);
}

#[test]
fn get_acl_shows_hashes_only_to_clients_with_admin_permission() {
    let mut rig = Rig::new();
    let (known, other) = known_and_not(&mut rig);
    rig.elsewhere(secret("/a", &list_of_u(perms::READ)));
    rig.request(known, 1, Request::GetAcl("/a"));
    rig.request(other, 1, Request::GetAcl("/a"));
    assert_eq!(rig.received(known), [format!("1: ok digest:{U}:31 world:anyone:1 @1")]);
    assert_eq!(rig.received(other), ["1: ok digest:u:x:31 world:anyone:1 @1"]);
}

/// CVE-2024-23944, also for events made by setWatches. The watch is used up even if no event is sent.
#[test]
fn events_are_sent_only_to_clients_that_may_read_the_node() {
    let mut rig = Rig::new();
    let (known, other) = known_and_not(&mut rig);
    for client in [known, other] {
        rig.request(client, 1, exists("/secret"));
        rig.received(client);
    }
    rig.elsewhere(secret("/secret", &list_of_u(0)));
    rig.hand_over();
    assert_eq!((rig.received(known), rig.received(other)), (vec!["NodeCreated /secret @1".to_owned()], vec![]));
    assert!(rig.worker.watches().is_empty());
    for (client, expected) in [(known, &["NodeCreated /secret @-1", "2: ok @1"][..]), (other, &["2: ok @1"])] {
        rig.set_watches(client, 2, Zxid::ZERO, Watched { exist: &["/secret"], ..Watched::default() });
        assert_eq!(rig.received(client), expected);
    }
}

fn with_early_checks() -> Rig {
    Rig::with(1000, AccessOptions { checks_early: true, ..AccessOptions::default() })
}

/// `enableEagerACLCheck`, section 4 of the protocol reference. These replies have no zxid, and the errors come before
/// all others. What this server cannot decide goes to the leader.
#[test]
fn writes_without_access_do_not_reach_the_replica_if_configured() {
    let mut rig = with_early_checks();
    let other = rig.connect();
    let acl = list_of_u(perms::READ);
    let invalid = encode_acls([].into_iter());
    let invalid = AclList::from_encoded(&invalid).unwrap();
    rig.elsewhere(secret("/a", &acl));
    let set_acl = |path, acl| Request::SetAcl(SetAclRequest { path, acl, version: 7 });
    let creation = CreateRequest { path: "/a/b", data: None, acl: AclList::OPEN, flags: 99 };
    for (request, error) in [
        (Request::Create(creation), "NoAuth"),
        (Request::Create2(creation), "NoAuth"),
        (Request::Create(CreateRequest { acl: invalid, ..creation }), "InvalidAcl"),
        (delete("/a/missing"), "NoAuth"),
        (Request::SetData(SetDataRequest { path: "/a", data: None, version: 7 }), "NoAuth"),
        (set_acl("/a", AclList::OPEN), "NoAuth"),
        (set_acl("/missing", invalid), "InvalidAcl"),
    ] {
        rig.request(other, 1, request);
        assert_eq!((rig.received(other), rig.sent()), (vec![format!("1: {error} @0")], vec![]), "{request:?}");
    }
    for request in [
        set("/missing"),
        delete("/"),
        Request::Create(CreateRequest { path: "/zookeeper", acl: invalid, ..creation }),
        Request::CreateContainer(CreateRequest { flags: 4, ..creation }),
    ] {
        rig.request(other, 1, request);
        assert_eq!(rig.sent(), [1], "{request:?}");
        rig.settle();
        assert!(!rig.received(other)[0].ends_with("@0"), "{request:?}");
    }
}

/// Regression: the early check had no such limit, so a request of 1 MB took hundreds of MB while the tree was locked.
#[test]
fn an_early_check_limits_what_stands_for_auth() {
    let mut rig = with_early_checks();
    let a = rig.connect();
    rig.authenticate(a, &"u".repeat(4000));
    let entry = |perms| Acl { perms, scheme: Some("auth"), id: Some("") };
    rig.request(a, 1, secret("/a", &encode_acls((0..300).map(entry))));
    assert_eq!((rig.received(a), rig.sent()), (vec!["1: InvalidAcl @0".to_owned()], vec![]));
}

/// The write is refused for the state that it finds when its turn comes, not for the one when it arrives.
#[test]
fn an_early_check_sees_the_earlier_writes_of_its_connection() {
    let mut rig = with_early_checks();
    let (known, _) = known_and_not(&mut rig);
    let own = |perms| encode_acls([Acl { perms, scheme: Some("digest"), id: Some(U) }].into_iter());
    let [closed, open] = [own(perms::READ | perms::ADMIN), own(perms::ALL)];
    rig.elsewhere(secret("/a", &closed));
    let set_acl = |acl| {
        Request::SetAcl(SetAclRequest { path: "/a", acl: AclList::from_encoded(acl).expect("a list"), version: -1 })
    };
    rig.request(known, 1, set_acl(&open));
    rig.request(known, 2, set("/a"));
    rig.request(known, 3, set("/a"));
    assert_eq!(rig.sent(), [1], "the others would be refused now, so they wait");
    rig.port.capacity = 1;
    rig.complete_write();
    assert_eq!(rig.sent(), [2]);
    rig.settle();
    assert_eq!(rig.received(known), ["1: ok v0 @2", "2: ok v1 @3", "3: ok v2 @4"]);
    rig.request(known, 4, set_acl(&closed));
    rig.request(known, 5, set("/a"));
    assert_eq!(rig.sent(), [4, 5], "now it passes here, and the leader refuses it");
    rig.settle();
    assert_eq!(rig.received(known)[1], "5: NoAuth @6");
}

#[test]
fn a_learner_checks_a_path_early_that_is_longer_than_its_queue() {
    let mut rig = with_early_checks();
    rig.port.forwards = true;
    let slot = rig.connect();
    rig.elsewhere(secret("/a", &list_of_u(perms::READ)));

    let path = format!("/a/{}", "b".repeat(Bounds::PRODUCTION.request_batch));
    rig.request(slot, 1, create(&path));
    assert_eq!(rig.received(slot), ["1: NoAuth @0"]);
    assert!(rig.sent().is_empty());
}

/// Restores a data watch and a child watch on `/a`, and a watch for the creation of `/b`, as of the first transaction.
fn restore_watches(rig: &mut Rig, client: u32) {
    rig.set_watches(client, -8, Zxid(1), Watched { data: &["/a"], exist: &["/b"], child: &["/a"], recursive: &[] });
    assert_eq!(rig.received(client), ["-8: ok @1"]);
}

/// Fires the watches of `restore_watches`.
fn change_secrets(rig: &mut Rig, acl: &[u8]) {
    for request in [set("/a"), secret("/a/kid", acl), secret("/b", acl)] {
        rig.elsewhere(request);
    }
    rig.hand_over();
}

#[test]
fn watches_that_are_restored_before_the_login_fire_once_for_the_right_identity() {
    let acl = list_of_u(perms::WRITE | perms::CREATE);
    for changes_first in [true, false] {
        let (mut rig, client) = with_client(&[]);
        rig.elsewhere(secret("/a", &acl));
        if changes_first {
            change_secrets(&mut rig, &acl);
            restore_watches(&mut rig, client);
        } else {
            restore_watches(&mut rig, client);
            change_secrets(&mut rig, &acl);
        }

        // Regression: the client learned a later zxid, so it missed the events if this connection broke, too.
        rig.request(client, 1, Request::WhoAmI);
        rig.request(client, -4, auth("u:wrong"));
        assert_eq!(rig.received(client), ["1: ok ip:10.1.2.3 @1", "-4: ok @0"]);

        // After a recovery, the zxid of a write tells whether it was lost.
        rig.request(client, 2, delete("/missing"));
        rig.complete_write();
        rig.request(client, 3, Request::WhoAmI);
        assert_eq!(rig.received(client), ["2: NoNode @5", "3: ok ip:10.1.2.3 digest:u @5"]);

        rig.request(client, -4, auth("u:p"));
        let mut received = rig.received(client);
        assert_eq!(received.remove(0), "-4: ok @0");
        received.sort();
        assert_eq!(received, ["NodeChildrenChanged /a @-1", "NodeCreated /b @-1", "NodeDataChanged /a @-1"]);

        rig.authenticate(client, "v:p");
        assert!(rig.worker.budgets().all(|budget| budget.what != "withheld_watches" || budget.bytes == 0));
    }
}

#[test]
fn a_withheld_watch_fires_once_as_soon_as_its_client_may_read_the_node() {
    let acl = list_of_u(perms::WRITE | perms::ADMIN);
    for logs_in in [true, false] {
        let (mut rig, client) = with_client(&[]);
        rig.elsewhere(secret("/a", &acl));
        restore_watches(&mut rig, client);

        if logs_in {
            rig.authenticate(client, "u:p");
        } else {
            rig.elsewhere(Request::SetAcl(SetAclRequest { path: "/a", acl: AclList::OPEN, version: -1 }));
        }

        rig.elsewhere(set("/a"));
        rig.hand_over();
        assert_eq!(rig.received(client), [format!("NodeDataChanged /a @{}", rig.zxid)]);
        rig.authenticate(client, "v:p");
    }
}

#[test]
fn nothing_is_sent_for_a_removed_watch_or_for_a_protected_node_that_has_come_and_gone() {
    let acl = list_of_u(perms::WRITE);
    let (mut rig, client) = with_client(&[]);
    rig.elsewhere(secret("/a", &acl));
    restore_watches(&mut rig, client);
    for request in [set("/a"), secret("/b", &acl), delete("/b")] {
        rig.elsewhere(request);
    }

    rig.request(client, 1, Request::RemoveWatches("/a", WatcherType::Data));
    rig.request(client, -4, auth("u:p"));
    assert_eq!(rig.received(client), ["1: ok @1", "-4: ok @0"]);

    rig.elsewhere(secret("/b", &acl));
    rig.hand_over();
    assert_eq!(rig.received(client), ["NodeCreated /b @5"]);
}

/// Regression: each restored watch on a missing node was remembered, which doubled its memory.
#[test]
fn a_creation_is_withheld_only_when_it_uses_up_a_restored_watch() {
    let acl = list_of_u(perms::WRITE);
    let (mut rig, client) = with_client(&[]);
    rig.elsewhere(create("/a"));
    restore_watches(&mut rig, client);
    rig.request(client, 1, Request::AddWatch("/c", AddWatchMode::Persistent));
    rig.request(client, 2, Request::Exists(PathWatch { path: "/c", watch: true }));
    rig.elsewhere(secret("/c", &acl));
    rig.hand_over();
    assert!(rig.worker.budgets().all(|budget| budget.what != "withheld_watches" || budget.bytes == 0));

    rig.elsewhere(secret("/b", &acl));
    rig.hand_over();
    rig.request(client, -4, auth("u:p"));
    assert_eq!(rig.received(client), ["1: ok @1", "2: NoNode @1", "-4: ok @0", "NodeCreated /b @-1"]);
}

/// Regression: the bound, and checkWatches, told a client whether a node that it may not read had changed.
#[test]
fn a_client_cannot_tell_whether_the_node_of_a_withheld_watch_has_changed() {
    let observe = |has_changed: bool| {
        let (mut rig, client) = with_client(&[]);
        rig.elsewhere(secret("/a", &list_of_u(perms::WRITE)));
        rig.elsewhere(set(if has_changed { "/a" } else { "/" }));
        restore_watches(&mut rig, client);
        let watch_count = rig.worker.watches().len();
        rig.elsewhere(set(if has_changed { "/a" } else { "/" }));

        rig.request(client, 1, Request::CheckWatches("/a", WatcherType::Data));
        let withheld = rig.worker.budgets().find(|budget| budget.what == "withheld_watches");
        (rig.received(client), withheld, watch_count)
    };
    assert_eq!(observe(true), observe(false));
}

#[test]
fn withheld_watches_are_bounded_and_their_loss_is_counted() {
    let mut rig = Rig::new();
    rig.worker.options.bounds.events = 100;
    let client = rig.connect();
    let acl = list_of_u(perms::WRITE | perms::CREATE);
    rig.elsewhere(secret("/a", &acl));
    change_secrets(&mut rig, &acl);
    restore_watches(&mut rig, client);

    let withheld = rig.worker.budgets().find(|budget| budget.what == "withheld_watches").unwrap();
    assert!((100..200).contains(&withheld.bytes), "{withheld:?}");
    assert_eq!(rig.worker.counters().refusals.count(Refusal::WithheldWatches), 1);
    assert!(!rig.is_closing(client), "it would restore them again in the same order");
}
