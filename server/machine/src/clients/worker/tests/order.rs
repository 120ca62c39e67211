//! Replies in request order, and events before any reply that may reflect them (R1–R3).

use super::*;

#[test]
fn replies_leave_in_request_order() {
    let (mut rig, a) = with_client(&["/a"]);
    rig.request(a, 1, set("/a"));
    rig.request(a, 2, get("/a"));
    rig.request(a, 3, Request::Ping);
    rig.request(a, 4, set("/a"));
    rig.request(a, 5, set("/missing"));
    rig.request(a, 6, get("/a"));
    assert_eq!(rig.received(a), [""; 0], "the reads wait for the write before them");
    assert_eq!(rig.sent(), [1], "a write behind a queued read is not sent, because the read must not see it");
    rig.complete_write();
    assert_eq!(rig.received(a), ["1: ok v1 @2", "2: ok set v1 @2", "-2: ok @2"]);
    assert_eq!(rig.sent(), [4, 5]);
    rig.settle();
    assert_eq!(rig.received(a), ["4: ok v2 @3", "5: NoNode @4", "6: ok set v2 @4"]);
    assert_eq!(rig.worker.outstanding(), 0);
}

#[test]
fn a_connection_does_not_wait_for_the_writes_of_others() {
    let (mut rig, a) = with_client(&[]);
    let b = rig.connect();
    rig.request(a, 1, create("/a"));
    rig.request(b, 1, get("/a"));
    rig.request(b, 2, Request::Ping);
    assert_eq!(rig.received(b), ["1: NoNode @0", "-2: ok @0"]);
    rig.apply();
    rig.request(b, 3, get("/a"));
    assert_eq!(rig.received(b), ["3: ok new v0 @1"]);
    assert_eq!(rig.received(a), ["1: ok /a @1"]);
}

#[test]
fn an_event_comes_before_the_reply_to_the_write_that_caused_it() {
    let (mut rig, a) = with_client(&["/a"]);
    rig.request(a, 1, watch("/a"));
    rig.request(a, 2, children("/a"));
    rig.request(a, 3, exists("/a/b"));
    rig.request(a, 4, set("/a"));
    rig.request(a, 5, create("/a/b"));
    while rig.apply() {}
    rig.hand_over();
    let expected = [
        "1: ok new v0 @1",
        "2: ok [] @1",
        "3: NoNode @1",
        "NodeDataChanged /a @2",
        "4: ok v1 @2",
        "NodeCreated /a/b @3",
        "NodeChildrenChanged /a @3",
        "5: ok /a/b @3",
    ];
    assert_eq!(rig.received(a), expected);
}

/// Other clients' changes surround the connection's own write. Events and replies come in zxid order, in one
/// delivery or in several.
#[test]
fn events_and_replies_come_in_zxid_order() {
    for cut in [false, true] {
        let (mut rig, a) = with_client(&["/a", "/b", "/c"]);
        for (xid, path) in [(1, "/a"), (2, "/b"), (3, "/c")] {
            rig.request(a, xid, watch(path));
        }
        rig.received(a);
        rig.request(a, 4, set("/b"));
        rig.request(a, 5, delete("/b"));
        for step in 0..4 {
            match step {
                0 => rig.elsewhere(set("/a")),
                3 => rig.elsewhere(set("/c")),
                _ => assert!(rig.apply()),
            }
            if cut {
                rig.cut();
            }
        }
        rig.request(a, 6, get("/c"));
        let expected = [
            "NodeDataChanged /a @4",
            "NodeDataChanged /b @5",
            "4: ok v1 @5",
            "5: ok @6",
            "NodeDataChanged /c @7",
            "6: ok set v1 @7",
        ];
        assert_eq!(rig.received(a), expected);
    }
}

/// R4: all events of a multi come before its reply, in the order of its operations.
#[test]
fn the_events_of_a_multi_come_together() {
    let (mut rig, a) = with_client(&["/old"]);
    rig.request(a, 1, exists("/new"));
    rig.request(a, 2, watch("/old"));
    rig.request(a, 3, children("/"));
    rig.received(a);
    let request = CreateRequest { path: "/new", data: None, acl: AclList::OPEN, flags: 0 };
    rig.multi(a, 4, &[MultiOp::Create(request), MultiOp::Delete(PathVersion { path: "/old", version: 0 })]);
    rig.settle();
    let expected = ["NodeCreated /new @2", "NodeChildrenChanged / @2", "NodeDeleted /old @2", "4: ok @2"];
    assert_eq!(rig.received(a), expected);
}

#[test]
fn a_watch_is_not_fired_by_a_change_that_the_read_has_seen() {
    let (mut rig, a) = with_client(&["/a"]);
    let b = rig.connect();
    // B already has a watch, so this worker gets the changes.
    rig.request(b, 1, watch("/a"));
    rig.received(b);
    rig.elsewhere(set("/a"));
    rig.cut();
    rig.elsewhere(set("/a"));
    rig.request(a, 1, watch("/a"));
    rig.settle();
    assert_eq!(rig.received(a), ["1: ok set v2 @3"]);
    assert_eq!(rig.received(b), ["NodeDataChanged /a @2"]);
    rig.elsewhere(set("/a"));
    rig.hand_over();
    assert_eq!(rig.received(a), ["NodeDataChanged /a @4"]);
}

/// The hardest case of R3. The reply to a write releases a queued read, and the tree that the read sees is
/// newer than that write. Events for the changes in between must come before the read's reply.
#[test]
fn a_queued_read_is_answered_after_every_event_that_it_may_reflect() {
    for cut in [false, true] {
        let (mut rig, a) = with_client(&["/a", "/b"]);
        rig.request(a, 1, watch("/b"));
        rig.request(a, 2, set("/a"));
        rig.request(a, 3, get("/b"));
        assert_eq!(rig.received(a), ["1: ok new v0 @2"]);
        rig.apply();
        if cut {
            rig.cut();
        }
        rig.elsewhere(set("/b"));
        rig.hand_over();
        let expected = ["2: ok v1 @3", "NodeDataChanged /b @4", "3: ok set v1 @4"];
        assert_eq!(rig.received(a), expected, "in one delivery, or (cut = {cut}) in two");
    }
}

/// The same for a watch that the queued read sets. It must not fire for a change that the read has seen.
#[test]
fn a_watch_that_a_queued_read_sets_is_not_fired_by_what_the_read_has_seen() {
    for cut in [false, true] {
        let (mut rig, a) = with_client(&["/a", "/b"]);
        rig.request(a, 1, set("/a"));
        rig.request(a, 2, watch("/b"));
        rig.apply();
        if cut {
            rig.cut();
        }
        rig.elsewhere(set("/b"));
        rig.hand_over();
        assert_eq!(rig.received(a), ["1: ok v1 @3", "2: ok set v1 @4"], "in one delivery, or (cut = {cut}) in two");
        rig.elsewhere(set("/b"));
        rig.hand_over();
        assert_eq!(rig.received(a), ["NodeDataChanged /b @5"]);
    }
}

/// Reads between writes go along with the next write, so no request of the pipeline waits for a reply. Each
/// read sees the writes before it and no later ones.
#[test]
fn a_pipeline_of_writes_and_reads_is_sent_at_once() {
    let (mut rig, a) = with_client(&["/a"]);
    for xid in [1, 3, 5] {
        rig.request(a, xid, set("/a"));
        rig.request(a, xid + 1, get("/a"));
    }
    assert_eq!(rig.sent(), [1, 3, 5]);
    rig.settle();
    let received = rig.received(a);
    let versions: Vec<&str> =
        received.iter().filter_map(|line| line.split(' ').find(|word| word.starts_with('v'))).collect();
    assert_eq!(versions, ["v1", "v1", "v2", "v2", "v3", "v3"], "{received:?}");
}

#[test]
fn the_watch_of_a_piggybacked_read_fires_for_the_first_change_that_the_read_has_not_seen() {
    let (mut rig, a) = with_client(&["/a"]);
    for (xid, request) in (1..).zip([set("/a"), watch("/a"), watch("/missing"), set("/a"), create("/missing")]) {
        rig.request(a, xid, request);
    }
    assert_eq!(rig.sent(), [1, 4, 5]);
    assert_eq!(rig.worker.interest(), Interest::Watched);
    rig.apply();
    rig.elsewhere(set("/a"));
    while rig.apply() {}
    rig.hand_over();
    let expected =
        ["1: ok v1 @2", "2: ok set v2 @3", "3: NoNode @3", "NodeDataChanged /a @4", "4: ok v3 @4", "5: ok /missing @5"];
    assert_eq!(rig.received(a), expected);
    assert_eq!(rig.worker.interest(), Interest::None);
}

#[test]
fn a_piggybacked_read_of_a_closed_connection_sets_no_watch() {
    let (mut rig, a) = with_client(&[]);
    for (xid, request) in (1..).zip([create("/a"), watch("/a"), create("/b")]) {
        rig.request(a, xid, request);
    }
    rig.worker.close(a);
    assert_eq!(rig.connect(), a, "the slot is used again");
    rig.settle();
    assert_eq!(rig.worker.interest(), Interest::None);
}

#[test]
fn a_client_that_has_seen_a_logged_transaction_waits_until_it_is_applied() {
    let mut rig = Rig::new();
    rig.port.logged = Zxid(1);
    let [waiting, refused] =
        [1, 2].map(|seen| rig.handshake(ConnectRequest { last_zxid_seen: Zxid(seen), ..hello(SessionId(7)) }));
    rig.retry();
    assert_eq!([waiting, refused].map(|slot| rig.worker.output(slot, rig.now).unwrap().1), [false, true]);
    assert!(rig.port.renewed.is_empty());
    rig.elsewhere(create("/a"));
    rig.deliver(Item::CaughtUp { conn: rig.clients[&waiting].id });
    assert_eq!((rig.port.renewed.len(), rig.worker.outstanding()), (1, 0));
}

#[test]
fn a_malformed_write_fails_in_its_turn_on_a_leader_and_on_a_learner() {
    for forwards in [false, true] {
        let mut rig = Rig::new();
        rig.port.forwards = forwards;
        let slot = rig.connect();

        rig.request(slot, 1, create("/a"));
        rig.request_encoded(slot, 2, OpCode::SetData, &[0, 0]);
        rig.request(slot, 3, set("/a"));
        assert_eq!(rig.sent(), [1]);
        assert!(rig.received(slot).is_empty());

        rig.settle();
        assert_eq!(rig.received(slot), ["1: ok /a @1", "2: MarshallingError @1", "3: ok v1 @2"]);
    }
}
