//! Everything that clients see apart from the order of messages: handshakes, refusals, the last reply, and
//! watches that are set again.

use super::*;
use corral_proto::Txn;

#[test]
fn a_ping_is_always_answered_with_the_xid_of_pings() {
    let (mut rig, a) = with_client(&["/a"]);
    for xid in [-2, 55, 0, i32::MIN] {
        rig.request(a, xid, Request::Ping);
        assert_eq!(rig.received(a), ["-2: ok @1"]);
    }
    // A ping is answered in request order, like any other request.
    rig.request(a, 1, set("/a"));
    rig.request(a, -2, Request::Ping);
    assert_eq!(rig.received(a), [""; 0]);
    rig.settle();
    assert_eq!(rig.received(a), ["1: ok v1 @2", "-2: ok @2"]);
}

#[test]
fn an_unknown_operation_gets_an_error_and_closes_the_connection() {
    // 13, -10 and -1 are operations, but a client must not request them directly.
    for op in [0, 10, 13, 20, 99, 108, -1, -10, i32::MAX] {
        let (mut rig, a) = with_client(&[]);
        rig.dirty();
        assert!(!rig.raw(a, &frame(77, op, b"whatever")));
        assert!(rig.is_closing(a));
        assert_eq!(rig.dirty(), [a]);
        let expected = [&16u32.to_be_bytes()[..], &frame(77, -1, &[0xff; 4]), &(-6i32).to_be_bytes()].concat();
        assert_eq!(rig.bytes(a), expected, "operation {op}: xid 77, zxid -1, error -6");
        rig.raw(a, &frame(78, 11, &[]));
        assert!(rig.bytes(a).is_empty(), "nothing more is read");
    }
}

#[test]
fn an_unknown_operation_waits_for_its_turn_and_drops_later_requests() {
    let (mut rig, a) = with_client(&[]);
    rig.request(a, 1, create("/a"));
    rig.raw(a, &frame(2, 99, &[]));
    rig.request(a, 3, create("/b"));
    rig.request(a, 4, Request::Ping);
    rig.settle();
    let bytes = rig.bytes(a);
    assert_eq!(bytes.len(), 4 + 16 + 4 + 2 + 4 + 16, "only the reply to the create and the refusal");
    assert_eq!(bytes[26..34], [0, 0, 0, 16, 0, 0, 0, 2]);
    assert!(rig.is_closing(a));
    assert!(rig.tree.find("/b").is_none());
}

#[test]
fn a_frame_without_a_whole_header_closes_without_a_reply() {
    for len in 0..8 {
        let (mut rig, a) = with_client(&[]);
        assert!(!rig.raw(a, &vec![0; len]));
        assert!(rig.is_closing(a));
        assert!(rig.bytes(a).is_empty());
    }
}

/// Nothing follows the last reply, whatever happens before its bytes are sent.
#[test]
fn nothing_is_sent_after_the_last_reply() {
    let last_words: [fn(&mut Rig, u32); 4] = [
        |rig, a| _ = rig.raw(a, &frame(9, 99, &[])),
        |rig, a| _ = rig.raw(a, &frame(9, OpCode::Auth.code(), &[0xff; 12])),
        |rig, a| {
            rig.raw(a, &frame(9, OpCode::CloseSession.code(), &[]));
            rig.complete_write();
        },
        |rig, a| rig.deliver(Item::Close { conn: rig.clients[&a].id }),
    ];
    for (index, last_word) in last_words.iter().enumerate() {
        let (mut rig, a) = with_client(&["/a"]);
        rig.request(a, 1, watch("/a"));
        last_word(&mut rig, a);
        assert!(rig.is_closing(a));
        rig.bytes(a);
        rig.elsewhere(set("/a"));
        rig.hand_over();
        assert_eq!(rig.bytes(a), [0; 0], "after last reply {index}");
    }
}

/// Another connection has taken over the session. The former one is closed without a message, even if replies
/// to it are in flight.
#[test]
fn a_connection_that_lost_its_session_gets_no_replies() {
    let (mut rig, a) = with_client(&[]);
    rig.request(a, 1, create("/a"));
    rig.request(a, 2, get("/a"));
    let conn = rig.clients[&a].id;
    rig.open.items.push(Item::Close { conn });
    rig.settle();
    assert!(rig.is_closing(a));
    assert_eq!(rig.bytes(a), [0; 0]);
}

#[test]
fn the_reply_to_close_session_is_the_last() {
    let (mut rig, a) = with_client(&[]);
    rig.request(a, 1, create("/a"));
    rig.request(a, 2, get("/a"));
    rig.request(a, 3, Request::CloseSession);
    rig.raw(a, &frame(4, OpCode::GetAcl.code(), &Request::GetAcl("/a").to_vec()));
    rig.raw(a, &frame(5, OpCode::Create.code(), &create("/b").to_vec()));
    rig.complete_write();
    assert!(!rig.is_closing(a));
    assert_eq!(rig.received(a), ["1: ok /a @1"]);
    rig.settle();
    assert_eq!(rig.received(a), ["2: ok new v0 @1", "3: ok @2"]);
    assert!(rig.is_closing(a));
    assert!(rig.tree.find("/b").is_none(), "requests after closeSession are not carried out");
}

/// Regression: the leader answered the `sync` while it was still closing a large session, and the client got no reply.
#[test]
fn nothing_is_sent_behind_close_session() {
    let (mut rig, a) = with_client(&[]);
    rig.request(a, 1, Request::CloseSession);
    rig.request(a, 2, Request::Sync(Some("/")));
    assert_eq!(rig.sent(), [1]);
}

#[test]
fn the_reply_has_a_read_only_flag_only_if_the_request_had_one() {
    for (read_only, len) in [(None, 36), (Some(false), 37), (Some(true), 37)] {
        let mut rig = Rig::new();
        let a = rig.handshake(ConnectRequest { read_only, timeout_ms: 8000, ..hello(SessionId::NONE) });
        rig.welcome(a, Some((SessionId(0x77), 8000)));
        let bytes = rig.bytes(a);
        assert_eq!(bytes.len(), 4 + len);
        let answer = ConnectResponse::decode(&bytes[4..]).unwrap();
        assert_eq!((answer.session_id, answer.timeout_ms), (SessionId(0x77), 8000));
        assert_eq!(answer.password, SessionPasswords::default().issue(SessionId(0x77), false));
        assert_eq!(answer.read_only, read_only.map(|_| false), "this server takes writes");
        assert!(rig.worker.wants_more(a));
    }
}

#[test]
fn a_read_only_server_takes_only_clients_that_need_no_quorum() {
    let (mut rig, before) = with_client(&[]);
    let known = SessionId(0x55);
    let header = TxnHeader { session: known, cxid: Xid(0), zxid: Zxid(1), time_ms: 0 };
    rig.tree.apply(&TxnEntry { header, txn: Txn::CreateSession { timeout_ms: TIMEOUT_MS }, digest: None }, None);
    rig.deliver(Item::CloseAll { read_only: true });
    assert!(rig.is_closing(before));
    for (read_only, session, is_taken) in [
        (None, SessionId::NONE, false),
        (Some(false), SessionId::NONE, false),
        (Some(true), known, false),
        (Some(true), SessionId::NONE, true),
        (Some(true), SessionId(0x77), true),
    ] {
        let a = rig.handshake(ConnectRequest { read_only, ..hello(session) });
        assert_eq!((rig.bytes(a), rig.is_closing(a)), (vec![], !is_taken), "{read_only:?} {session}");
        if is_taken {
            rig.welcome(a, Some((SessionId(0x78), 8000)));
            assert_eq!(ConnectResponse::decode(&rig.bytes(a)[4..]).unwrap().read_only, Some(true));
        }
    }
    let a = rig.accept();
    rig.open.items.push(Item::CloseAll { read_only: false });
    assert!(!rig.raw(a, &hello(known).to_vec()), "the replica is asked about the session");
    assert!(!rig.is_closing(a), "the replica is asked about the session");
}

/// Clients recognise a lost session only by the zeros.
#[test]
fn a_refused_session_is_answered_with_zeros_and_closed() {
    for (read_only, len) in [(None, 36u8), (Some(true), 37)] {
        let mut rig = Rig::new();
        let a = rig.handshake(ConnectRequest { read_only, ..hello(SessionId(5)) });
        rig.welcome(a, None);
        let mut expected = vec![0; 4 + usize::from(len)];
        (expected[3], expected[23]) = (len, 16);
        assert_eq!(rig.bytes(a), expected);
        assert!(rig.is_closing(a));
        assert!(!rig.worker.wants_more(a));
    }
}

#[test]
fn the_handshake_is_passed_on_with_a_timeout_within_the_limits() {
    for (requested, given) in [(1, 4000), (-5, 4000), (4000, 4000), (9000, 9000), (10_000_000, 40_000)] {
        let mut rig = Rig::new();
        let new = rig.handshake(ConnectRequest { timeout_ms: requested, ..hello(SessionId::NONE) });
        assert_eq!(rig.port.opened, [(rig.clients[&new].id, given)]);
        let right = hello(SessionId(5)).password;
        for password in [right, Some(&[7; 16]), None, Some(&[])] {
            let known = rig.handshake(ConnectRequest { timeout_ms: requested, password, ..hello(SessionId(5)) });
            let expected = (rig.clients[&known].id, (password == right).then_some(SessionId(5)), given);
            assert_eq!(rig.port.renewed.pop(), Some(expected));
        }
    }
}

/// R2: a client that has seen a newer state than this server is not served, whether its session is new or
/// not.
#[test]
fn a_client_that_has_seen_a_newer_state_is_disconnected_without_a_reply() {
    for session in [SessionId::NONE, SessionId(5)] {
        let mut rig = Rig::with_nodes(&["/a"]);
        for (seen, served) in [(0, true), (1, true), (2, false), (i64::MAX, false)] {
            let a = rig.handshake(ConnectRequest { last_zxid_seen: Zxid(seen), ..hello(session) });
            assert_eq!((rig.is_closing(a), rig.bytes(a)), (!served, vec![]), "zxid {seen}");
        }
        assert_eq!(rig.port.opened.len() + rig.port.renewed.len(), 2);
    }
}

#[test]
fn after_a_restore_the_leader_judges_a_client_that_is_ahead() {
    for (session, is_judged) in [(SessionId(5), true), (SessionId::NONE, false)] {
        let mut rig = Rig::new();
        rig.port.is_restored = true;
        let slot = rig.handshake(ConnectRequest { last_zxid_seen: Zxid(9), ..hello(session) });

        assert_eq!((rig.is_closing(slot), rig.bytes(slot)), (!is_judged, vec![]), "the worker itself answers nothing");
        assert_eq!((rig.port.renewed.len(), rig.port.opened.len()), (usize::from(is_judged), 0));
    }
}

#[test]
fn an_unreadable_handshake_gets_no_reply() {
    for len in [0, 4, 43] {
        let mut rig = Rig::new();
        let a = rig.accept();
        assert!(!rig.raw(a, &hello(SessionId::NONE).to_vec()[..len]));
        assert!(rig.is_closing(a));
        assert!(rig.bytes(a).is_empty());
        assert!(rig.port.opened.is_empty());
    }
}

#[test]
fn an_unreadable_body_gets_an_error_and_the_connection_stays() {
    let (mut rig, a) = with_client(&[]);
    let null_path = [0xff, 0xff, 0xff, 0xff, 0];
    let no_lists = [[0; 8], [0xff; 8]].concat();
    let not_utf8 = [0, 0, 0, 2, b'/', 0xff, 0];
    for (op, body, error) in [
        (OpCode::GetData, &[][..], ErrorCode::MarshallingError),
        (OpCode::GetData, &null_path, ErrorCode::MarshallingError),
        (OpCode::Exists, &null_path, ErrorCode::MarshallingError),
        (OpCode::GetChildren, &null_path, ErrorCode::MarshallingError),
        (OpCode::GetChildren2, &null_path[..4], ErrorCode::MarshallingError),
        (OpCode::GetAcl, &null_path, ErrorCode::MarshallingError),
        (OpCode::SetWatches, &no_lists, ErrorCode::MarshallingError),
        // There is no node with such a name. That must not make a whole setWatches fail.
        (OpCode::GetData, &not_utf8, ErrorCode::NoNode),
        (OpCode::Exists, &not_utf8, ErrorCode::NoNode),
        // Writes are refused here too, and never reach the leader.
        (OpCode::Create, &not_utf8, ErrorCode::MarshallingError),
        (OpCode::SetData, &[], ErrorCode::MarshallingError),
        (OpCode::Multi, &null_path, ErrorCode::MarshallingError),
        (OpCode::Sync, &not_utf8[..4], ErrorCode::MarshallingError),
    ] {
        assert!(rig.request_encoded(a, 1, op, body));
        assert_eq!(rig.received(a), [format!("1: {error:?} @0")], "{op:?} {body:02x?}");
    }
    assert!(rig.worker.watches().is_empty());
    assert!(rig.port.writes.is_empty());
    let data = [&[0; 4][..], &not_utf8[..6], &[0, 0, 0, 2], b"/a"].concat();
    let lists = [&[0; 8][..], &[0, 0, 0, 2], &data[4..], &[0; 8]].concat();
    assert!(rig.request_encoded(a, 2, OpCode::SetWatches, &lists));
    assert_eq!(rig.received(a), ["NodeDeleted /\u{fffd} @-1", "NodeDeleted /a @-1", "2: ok @0"]);
}

/// Sections 3.4 to 3.10 and 6.2 of the protocol reference.
#[test]
fn replies_and_watches_of_reads_follow_the_protocol_reference() {
    let mut rig = Rig::with_nodes(&["/a", "/a/b", "/blind"]);
    let blind = encode_acls([Acl { perms: 2, scheme: Some("world"), id: Some("anyone") }].into_iter());
    let acl = AclList::from_encoded(&blind).unwrap();
    rig.elsewhere(Request::SetAcl(SetAclRequest { path: "/blind", acl, version: -1 }));
    let a = rig.connect();
    let rows = [
        (get("/a"), "ok new v0", 0),
        (get(""), "ok  v0", 0),
        (get("/missing"), "NoNode", 0),
        (get("nolead"), "NoNode", 0),
        (watch("/missing"), "NoNode", 0),
        (watch("/blind"), "NoAuth", 0),
        (watch("/a"), "ok new v0", 1),
        (exists("/a"), "ok v0", 1),
        (exists("/missing"), "NoNode", 2),
        (exists("/blind"), "NoAuth", 2),
        (exists("/\0"), "BadArguments", 2),
        (children("/a"), "ok [b]", 3),
        (Request::GetChildren2(PathWatch { path: "/a", watch: true }), "ok [b]", 3),
        (children("/missing"), "NoNode", 3),
        (children("/blind"), "NoAuth", 3),
        (Request::GetAcl("/a"), "ok world:anyone:31", 3),
        (Request::GetAcl("/blind"), "NoAuth", 3),
        (Request::GetAcl("/missing"), "NoNode", 3),
    ];
    for (request, expected, watches) in rows {
        rig.request(a, 1, request);
        assert_eq!(rig.received(a), [format!("1: {expected} @4")], "{request:?}");
        assert_eq!(rig.worker.watches().len(), watches, "{request:?}");
    }
    // The root can be read by its other name, but a watch on that name never fires.
    rig.clients.get_mut(&a).unwrap().unaccounted = true;
    rig.request(a, 2, children(""));
    rig.elsewhere(create("/c"));
    rig.hand_over();
    assert_eq!(rig.received(a).len(), 1);
}

/// Section 3.15 of the protocol reference. No write comes between two reads of one multiRead (R4).
#[test]
fn a_multi_read_answers_each_read_by_itself() {
    let (mut rig, a) = with_client(&["/a", "/a/b", "/a/c"]);
    let ops =
        [ReadOp::GetChildren("/a"), ReadOp::GetData("/none"), ReadOp::GetData("/a/b"), ReadOp::GetChildren("/a/b")];
    rig.multi_read(a, 1, &ops);
    assert_eq!(rig.received(a), ["1: ok [b c] NoNode new v0 [] @3"]);
    // A write operation is not valid in a multiRead.
    let body = MultiRequest::encode(&[MultiOp::Check(PathVersion { path: "/a", version: -1 })]);
    rig.request_encoded(a, 2, OpCode::MultiRead, &body);
    assert_eq!(rig.received(a), ["2: MarshallingError @3"]);
}

/// Sections 3.16 and 6 of the protocol reference.
#[test]
fn persistent_watches_fire_until_they_are_removed() {
    use corral_proto::request::{AddWatchMode, WatcherType};
    let (mut rig, a) = with_client(&[]);
    rig.clients.get_mut(&a).unwrap().unaccounted = true;
    rig.request(a, 1, Request::AddWatch("/a", AddWatchMode::Recursive));
    rig.request(a, 2, Request::AddWatch("/b", AddWatchMode::Persistent));
    assert_eq!(rig.received(a), ["1: ok @0", "2: ok @0"]);
    for request in [create("/a"), create("/a/b"), set("/a/b"), set("/a/b"), create("/b"), create("/b/c"), set("/b")] {
        rig.elsewhere(request);
    }
    rig.hand_over();
    let expected = [
        "NodeCreated /a @1",
        "NodeCreated /a/b @2",
        "NodeDataChanged /a/b @3",
        "NodeDataChanged /a/b @4",
        "NodeCreated /b @5",
        "NodeChildrenChanged /b @6",
        "NodeDataChanged /b @7",
    ];
    assert_eq!(rig.received(a), expected);
    for (xid, request, expected) in [
        (3, Request::CheckWatches("/a", WatcherType::Recursive), "ok"),
        (4, Request::CheckWatches("/a", WatcherType::Data), "NoWatcher"),
        (5, Request::RemoveWatches("/a", WatcherType::Persistent), "NoWatcher"),
        (6, Request::RemoveWatches("/a", WatcherType::Recursive), "ok"),
        (7, Request::RemoveWatches("/b", WatcherType::Any), "ok"),
        (8, Request::CheckWatches("/b", WatcherType::Any), "NoWatcher"),
    ] {
        rig.request(a, xid, request);
        assert_eq!(rig.received(a), [format!("{xid}: {expected} @7")]);
    }
    rig.elsewhere(set("/a"));
    rig.hand_over();
    assert_eq!(rig.received(a), [""; 0]);
    // After a reconnect the watches are set again. They do not report changes that the client has missed.
    rig.set_watches(a, 9, Zxid(1), Watched { recursive: &["/a"], ..Watched::default() });
    assert_eq!(rig.received(a), ["9: ok @8"]);
    rig.elsewhere(set("/a/b"));
    rig.hand_over();
    assert_eq!(rig.received(a), ["NodeDataChanged /a/b @9"]);
}

/// CVE-2024-23944: a client that may not read a node gets no events for it. The watch is used up anyway.
#[test]
fn no_event_is_sent_for_a_node_that_the_client_may_not_read() {
    let (mut rig, a) = with_client(&["/a"]);
    let blind = encode_acls([Acl { perms: 2, scheme: Some("world"), id: Some("anyone") }].into_iter());
    let acl = AclList::from_encoded(&blind).unwrap();
    rig.request(a, 1, watch("/a"));
    rig.request(a, 2, exists("/secret"));
    rig.received(a);
    rig.elsewhere(Request::SetAcl(SetAclRequest { path: "/a", acl, version: -1 }));
    rig.elsewhere(set("/a"));
    rig.elsewhere(Request::Create(CreateRequest { path: "/secret", data: None, acl, flags: 0 }));
    rig.hand_over();
    assert_eq!(rig.received(a), [""; 0]);
    assert!(rig.worker.watches().is_empty());
}

/// The table in section 6.6 of the protocol reference. A watch whose event is sent at once is not registered.
#[test]
fn set_watches_reports_missed_changes() {
    let mut rig = Rig::with_nodes(&["/old", "/set", "/grown"]);
    rig.elsewhere(set("/set"));
    rig.elsewhere(create("/grown/kid"));
    let a = rig.connect();
    let watched = Watched {
        data: &["/old", "/set", "/gone", "/grown"],
        exist: &["/old", "/coming"],
        child: &["/old", "/grown", "/gone"],
        recursive: &[],
    };
    rig.set_watches(a, -8, Zxid(3), watched);
    let expected = [
        "NodeDataChanged /set @-1",
        "NodeDeleted /gone @-1",
        "NodeCreated /old @-1",
        "NodeChildrenChanged /grown @-1",
        "NodeDeleted /gone @-1",
        "-8: ok @5",
    ];
    assert_eq!(rig.received(a), expected);
    assert_eq!(rig.worker.watches().len(), 4);
    for request in [set("/set"), create("/gone"), set("/old"), create("/coming"), set("/grown"), create("/old/kid")] {
        rig.elsewhere(request);
    }
    rig.hand_over();
    let expected = [
        "NodeDataChanged /old @8",
        "NodeCreated /coming @9",
        "NodeDataChanged /grown @10",
        "NodeChildrenChanged /old @11",
    ];
    assert_eq!(rig.received(a), expected);
}

#[test]
fn an_active_session_is_reported_once_for_all_its_requests() {
    let (mut rig, a) = with_client(&[]);
    let b = rig.connect();
    let _ = rig.accept();
    assert_eq!(rig.active_sessions(), []);
    rig.request(a, 1, Request::Ping);
    rig.request(a, 1, Request::Ping);
    assert_eq!(rig.active_sessions(), [SessionId(0x101)]);
    assert_eq!(rig.active_sessions(), []);
    rig.request(b, 1, create("/b"));
    rig.request(a, 1, Request::Ping);
    assert_eq!(rig.active_sessions(), [SessionId(0x101), SessionId(0x102)]);
    // A client has its whole time-out for the way back, also if the server has closed the connection.
    rig.request(a, 1, Request::Ping);
    rig.worker.hang_up(a);
    assert_eq!(rig.active_sessions(), [SessionId(0x101)]);
}

/// Regression: with the others, the replica heard of it up to a second later. Until then the session could expire.
#[test]
fn a_session_that_was_silent_for_long_is_reported_at_once() {
    let (mut rig, a) = with_client(&[]);
    for (silent_ms, is_long) in [(TIMEOUT_MS / 3, false), (TIMEOUT_MS / 2 + 1, true), (TIMEOUT_MS / 2, false)] {
        rig.active_sessions();
        rig.now += Duration::from_millis(silent_ms as u64);
        rig.request(a, 1, Request::Ping);
        rig.request(a, 1, Request::Ping);
        let expected = if is_long { vec![SessionId(0x101)] } else { vec![] };
        assert_eq!(rig.urgent_sessions(), expected, "{silent_ms} ms");
        assert_eq!(rig.urgent_sessions(), []);
    }
}

#[test]
fn the_latency_of_a_queued_request_counts_from_its_arrival() {
    let (mut rig, a) = with_client(&[]);
    rig.request(a, 1, create("/a"));
    rig.now += Duration::from_micros(300);
    rig.request(a, 2, get("/a"));
    rig.now += Duration::from_micros(200);
    rig.settle();
    assert_eq!(rig.received(a).len(), 2);
    let counters = rig.worker.counters();
    let latency = counters.latency();
    assert_eq!((latency.max, latency.min, latency.sum), (500, 200, 700));
    assert_eq!((counters.received, latency.count, counters.sent), (2, 2, 2));
    let (session, counters, waiting) = rig.worker.describe(a);
    assert_eq!((session, waiting), (Some((SessionId(0x101), TIMEOUT_MS)), 0));
    assert_eq!((counters.last_op, counters.last_xid, counters.last_zxid), (Some(OpCode::GetData), Xid(2), Zxid(1)));
}

/// Returns a rig and a connection. The tree has persistent nodes, and ephemeral nodes of this session and of another.
fn rig_with_ephemerals() -> (Rig, u32) {
    let (mut rig, a) = with_client(&[]);
    for (path, flags) in [("/a", 0), ("/a/mine", 1), ("/ab", 1), ("/b", 0), ("/b/c", 0)] {
        rig.request(a, 1, Request::Create(CreateRequest { path, data: None, acl: AclList::OPEN, flags }));
        rig.complete_write();
    }
    rig.elsewhere(Request::Create(CreateRequest { path: "/theirs", data: None, acl: AclList::OPEN, flags: 1 }));
    rig.hand_over();
    rig.received(a);
    (rig, a)
}

/// Section 3.9 of the protocol reference. A prefix is compared as a string, so `/a` also matches `/ab`.
#[test]
fn get_ephemerals_lists_own_nodes() {
    let (mut rig, a) = rig_with_ephemerals();
    for (prefix, expected) in [
        (None, "[/a/mine /ab]"),
        (Some(""), "[/a/mine /ab]"),
        (Some(" / "), "[/a/mine /ab]"),
        (Some("/a"), "[/a/mine /ab]"),
        (Some("/a/"), "[/a/mine]"),
        (Some("/none"), "[]"),
    ] {
        rig.request(a, 2, Request::GetEphemerals(prefix));
        assert_eq!(rig.received(a), [format!("2: ok {expected} @6")], "{prefix:?}");
    }
}

#[test]
fn get_all_children_number_counts_all_descendants() {
    let (mut rig, a) = rig_with_ephemerals();
    for (path, expected) in [("/", "9"), ("/a", "1"), ("/b", "1"), ("/b/c", "0")] {
        rig.request(a, 3, Request::GetAllChildrenNumber(path));
        assert_eq!(rig.received(a), [format!("3: ok {expected} @6")], "{path:?}");
    }
    rig.request(a, 4, Request::GetAllChildrenNumber("/none"));
    assert_eq!(rig.received(a), ["4: NoNode @6"]);
}
