//! The bounds for one connection, and requests that find no capacity at the replica.

use super::*;
use corral_proto::request::AddWatchMode;

#[test]
fn requests_wait_in_order_while_the_replica_is_full() {
    let (mut rig, a) = with_client(&["/a"]);
    let b = rig.connect();
    rig.port.capacity = 0;
    rig.request(a, 1, set("/a"));
    rig.request(a, 2, get("/a"));
    rig.request(a, 3, set("/a"));
    rig.request(b, 1, set("/a"));
    assert!(rig.worker.is_stalled());
    rig.request(b, 2, set("/a"));
    assert_eq!((rig.sent(), rig.worker.outstanding()), (vec![], 5));
    rig.dirty();
    rig.retry();
    assert!(rig.worker.is_stalled(), "there is no capacity yet");
    rig.dirty();
    rig.port.capacity = 1;
    rig.retry();
    assert_eq!(rig.sent(), [1]);
    assert!(rig.dirty().contains(&a), "fewer requests are queued, so its socket may be read again");
    assert_eq!((rig.received(a), rig.received(b)), (vec![], vec![]));
    assert!(rig.worker.is_stalled(), "B still waits");
    rig.settle();
    assert!(!rig.worker.is_stalled());
    assert_eq!(rig.received(a), ["1: ok v1 @2", "2: ok set v1 @2", "3: ok v2 @3"]);
    assert_eq!(rig.received(b), ["1: ok v3 @4", "2: ok v4 @5"]);
    assert_eq!(rig.worker.outstanding(), 0);
}

/// No wake-up announces new capacity for these writes. They continue after the reply to the write that was sent.
#[test]
fn a_write_without_capacity_is_sent_after_the_reply_to_an_earlier_one() {
    let (mut rig, a) = with_client(&["/a"]);
    rig.port.capacity = 2;
    for xid in 1..=5 {
        rig.request(a, xid, set("/a"));
    }
    assert_eq!(rig.sent(), [1, 2]);
    rig.complete_write();
    assert_eq!(rig.sent(), [2, 3]);
    rig.port.capacity = 1;
    rig.complete_write();
    assert_eq!(rig.sent(), [3]);
    rig.settle();
    let answers: Vec<String> = (1..=5).map(|n| format!("{n}: ok v{n} @{}", n + 1)).collect();
    assert_eq!(rig.received(a), answers);
}

/// Regression: the connection was closed without a reply. After a change of leader, many clients were sent away so.
#[test]
fn a_handshake_waits_while_the_replica_is_full() {
    let mut rig = Rig::new();
    rig.port.capacity = 0;
    let [new, known, gone] = [SessionId::NONE, SessionId(5), SessionId::NONE].map(|session| {
        let slot = rig.accept();
        assert!(!rig.raw(slot, &hello(session).to_vec()), "nothing is read before the reply");
        slot
    });
    rig.retry();
    assert!(rig.worker.is_stalled());
    assert!(!rig.is_closing(new));
    assert!(rig.worker.owes_replies(new));
    assert_eq!(rig.worker.outstanding(), 3);
    rig.close(gone);
    rig.port.capacity = 1;
    rig.dirty();
    rig.retry();
    assert!(!rig.worker.is_stalled());
    assert!(rig.dirty().contains(&new));
    assert_eq!(rig.port.opened, [(rig.clients[&new].id, TIMEOUT_MS)]);
    assert_eq!(rig.port.renewed, [(rig.clients[&known].id, Some(SessionId(5)), TIMEOUT_MS)]);
    assert_eq!((rig.worker.outstanding(), rig.worker.counters().handshakes), (0, 3));
    rig.welcome(new, Some((SessionId(0x77), TIMEOUT_MS)));
    assert_eq!(rig.bytes(new).len(), 4 + 36);
    rig.request(new, 1, Request::Ping);
    assert_eq!(rig.received(new), ["-2: ok @0"]);
}

/// This member has lost its leader meanwhile, so the client must try another one.
#[test]
fn a_handshake_that_waited_is_checked_again() {
    let mut rig = Rig::new();
    rig.port.capacity = 0;
    let a = rig.handshake(hello(SessionId::NONE));
    rig.deliver(Item::CloseAll { read_only: true });
    rig.port.capacity = 1;
    rig.retry();
    assert!(rig.is_closing(a));
    assert!(rig.bytes(a).is_empty());
    assert!(rig.port.opened.is_empty());
}

#[test]
fn a_connection_with_too_many_requests_is_not_read_until_they_are_answered() {
    let mut rig = Rig::with_outstanding_max(usize::MAX);
    let a = rig.connect();
    rig.request(a, 1, create("/a"));
    for queued in 1..QUEUED_MAX {
        let flow = rig.request(a, 2, Request::Ping);
        assert_eq!(flow, queued + 1 < QUEUED_MAX, "{queued} requests are queued");
    }
    rig.dirty();
    rig.settle();
    assert!(rig.worker.wants_more(a));
    assert_eq!(rig.dirty(), [a], "its socket must be checked again");
    assert_eq!(rig.received(a).len(), QUEUED_MAX);
}

/// If a client does not read its replies, its further reads and writes wait until it does.
#[test]
fn requests_wait_while_the_client_does_not_read_its_replies() {
    let mut rig = Rig::new();
    let data = vec![b'x'; Bounds::PRODUCTION.replies / 4];
    rig.elsewhere(create("/a"));
    rig.elsewhere(Request::SetData(SetDataRequest { path: "/a", data: Some(&data), version: -1 }));
    let a = rig.connect();
    rig.request(a, 1, set("/missing"));
    for xid in 2..=7 {
        assert!(rig.request(a, xid, get("/a")), "the queued requests are small");
    }
    rig.request(a, 8, set("/a"));
    rig.complete_write();
    assert!(!rig.worker.wants_more(a));
    assert_eq!((rig.worker.outstanding(), rig.sent()), (3, vec![]), "four answers fill its buffer");
    rig.retry();
    assert_eq!((rig.worker.outstanding(), rig.worker.has_ready()), (3, false));
    assert!(!rig.worker.owes_replies(a), "it is up to the client");
    let first = rig.some_bytes(a, 10);
    assert!(!rig.worker.has_ready(), "10 bytes are not enough");
    let rest = rig.bytes(a);
    assert!(rig.worker.has_ready());
    assert!(rig.worker.wants_more(a));
    rig.read(a, &[first, rest].concat());
    rig.settle();
    let received = rig.received(a);
    assert_eq!((received.len(), received[2].as_str()), (3, "8: ok v2 @4"));
    assert_eq!(rig.worker.outstanding(), 0);
}

#[test]
fn a_connection_with_too_many_queued_bytes_is_not_read_until_they_are_gone() {
    let (mut rig, a) = with_client(&[]);
    let data = vec![b'x'; Bounds::PRODUCTION.requests / 2];
    let large = Request::SetData(SetDataRequest { path: "/a", data: Some(&data), version: -1 });
    rig.request(a, 1, create("/a"));
    // A write directly behind another is sent at once, whatever its size. Only the read makes later writes
    // wait.
    assert!(rig.request(a, 2, large));
    assert!(rig.request(a, 3, Request::GetAcl("/missing")));
    assert!(rig.request(a, 4, large));
    assert!(!rig.request(a, 5, large));
    rig.complete_write();
    assert!(!rig.worker.wants_more(a));
    rig.complete_write();
    assert_eq!(rig.sent(), [4, 5]);
    assert!(rig.worker.wants_more(a), "sent requests are not queued here");
    rig.settle();
    assert_eq!(rig.received(a).len(), 5);
}

/// `globalOutstandingLimit`, section 8.5 of the protocol reference. At the limit, a connection with
/// unanswered requests is not read. Any other connection may still send a request, so that it can ping.
#[test]
fn at_the_global_limit_only_connections_without_requests_are_read() {
    let mut rig = Rig::with_outstanding_max(3);
    let a = rig.connect();
    let b = rig.connect();
    let c = rig.connect();
    assert!(rig.request(a, 1, create("/a")));
    assert!(rig.request(a, 2, Request::Ping));
    assert!(rig.request(b, 1, create("/b")));
    assert!(!rig.request(b, 2, create("/b2")));
    assert!(!rig.worker.wants_more(a));
    assert!(!rig.worker.wants_more(b));
    assert!(rig.worker.wants_more(c));
    assert!(rig.request(c, 1, Request::Ping));
    assert_eq!(rig.received(c), ["-2: ok @0"]);
    assert!(!rig.request(c, 2, create("/c")), "now it has an unanswered request too");
    rig.dirty();
    rig.apply();
    rig.complete_write();
    assert_eq!(rig.worker.outstanding(), 2);
    assert!([a, b, c].into_iter().all(|slot| rig.worker.wants_more(slot)));
    assert!(rig.dirty().contains(&a));
    rig.settle();
    assert!(rig.dirty().contains(&c), "a connection is listed when its own reply comes");
}

/// `throttled_op_wait_time`, section 8.5 of the protocol reference. Pings and closeSession are never refused.
#[test]
fn requests_that_waited_too_long_are_refused_if_configured() {
    let mut rig = Rig::throttled(1000, AccessOptions::default(), Some(Duration::from_millis(5)));
    let a = rig.connect();
    rig.request(a, 1, create("/a"));
    rig.request(a, 2, watch("/"));
    rig.now += Duration::from_millis(4);
    rig.request(a, 3, watch("/a"));
    rig.request(a, 4, Request::Ping);
    rig.now += Duration::from_millis(4);
    rig.complete_write();
    assert_eq!(rig.received(a), ["1: ok /a @1", "2: ThrottledOp @1", "3: ok new v0 @1", "-2: ok @1"]);
    rig.request(a, 5, Request::CloseSession);
    rig.now += Duration::from_millis(40);
    rig.settle();
    assert_eq!(rig.received(a), ["5: ok @2"]);
}

/// A new connection can get the slot of a closed one. It must not get messages for the old connection.
#[test]
fn messages_for_a_closed_connection_do_not_reach_the_next_one_in_its_slot() {
    let (mut rig, old) = with_client(&[]);
    rig.request(old, 1, create("/a"));
    rig.request(old, 2, Request::GetAcl("/"));
    rig.request(old, 3, create("/b"));
    let id = rig.clients[&old].id;
    rig.close(old);
    assert_eq!(rig.worker.outstanding(), 0, "its requests no longer count");
    let new = rig.connect();
    assert_eq!(old, new);
    assert!(rig.clients[&new].id.generation != id.generation);
    rig.request(new, 1, create("/c"));
    rig.open.items.push(Item::Close { conn: id });
    rig.open.items.push(Item::Session { conn: id, opened: None });
    rig.settle();
    assert_eq!(rig.received(new), ["1: ok /c @2"]);
    assert!(!rig.is_closing(new));
    assert!(rig.worker.outstanding() == 0);
}

#[test]
fn a_connection_may_close_at_any_moment() {
    let mut rig = Rig::with_nodes(&["/a"]);
    // Close connections before the handshake, during it, with watches, and with sent, queued and stalled
    // requests.
    let before = rig.accept();
    rig.close(before);
    let amid = rig.handshake(hello(SessionId::NONE));
    let id = rig.clients[&amid].id;
    rig.close(amid);
    rig.deliver(Item::Session { conn: id, opened: Some((SessionId(7), TIMEOUT_MS)) });
    let watching = rig.connect();
    rig.request(watching, 1, watch("/a"));
    rig.request(watching, 2, set("/a"));
    rig.request(watching, 3, watch("/"));
    assert_eq!((rig.worker.watches().len(), rig.worker.outstanding()), (1, 2));
    rig.close(watching);
    assert_eq!((rig.worker.watches().len(), rig.worker.outstanding()), (0, 0));
    rig.port.capacity = rig.port.writes.len();
    let stalled = rig.connect();
    rig.request(stalled, 1, set("/a"));
    rig.request(stalled, 2, set("/a"));
    assert!(rig.worker.is_stalled());
    rig.close(stalled);
    // The new connection gets the slot of the stalled one, but has nothing to retry.
    let new = rig.connect();
    rig.request(new, 1, get("/a"));
    rig.settle();
    assert_eq!(rig.received(new), ["1: ok new v0 @1"]);
    assert_eq!((rig.sent(), rig.worker.outstanding()), (vec![], 0));
}

/// Otherwise the server would have to keep every event for a client that never reads.
#[test]
fn a_client_that_does_not_read_its_events_is_disconnected_at_the_bound() {
    let path = format!("/{}", "long".repeat(500));
    let (mut rig, slow) = with_client(&[&path]);
    let reads = rig.connect();
    for client in [slow, reads] {
        rig.request(client, 1, Request::AddWatch(&path, AddWatchMode::Persistent));
        rig.received(client);
        rig.worker.sent(client);
    }
    for _ in 0..=Bounds::PRODUCTION.events / path.len() {
        rig.elsewhere(set(&path));
        rig.hand_over();
        assert!(
            rig.worker.output(slow, rig.now).expect("an open connection").0.rest().len() <= Bounds::PRODUCTION.events
        );
        assert!(!rig.bytes(reads).is_empty());
    }
    assert!(rig.is_closing(slow));
    assert!(!rig.is_closing(reads));
    assert_eq!(rig.worker.counters().refusals.count(Refusal::UnreadEvents), 1);
}

/// Regression: events counted until the client had read everything. So one that was always a little behind was
/// disconnected.
#[test]
fn a_client_that_reads_its_events_late_stays_connected() {
    let path = format!("/{}", "long".repeat(500));
    let (mut rig, late) = with_client(&[&path]);
    rig.request(late, 1, Request::AddWatch(&path, AddWatchMode::Persistent));
    rig.received(late);
    for _ in 0..=Bounds::PRODUCTION.events / path.len() {
        rig.elsewhere(set(&path));
        rig.hand_over();
        let unread = rig.worker.output(late, rig.now).expect("an open connection").0.rest().len();
        assert!(unread > path.len());
        rig.some_bytes(late, unread - 1);
    }
    assert!(!rig.is_closing(late));
    assert_eq!(rig.worker.counters().refusals.count(Refusal::UnreadEvents), 0);
}

/// `largeRequestMaxBytes`, section 1.3 of the protocol reference. Small requests are always taken.
#[test]
fn a_large_request_without_capacity_closes_its_connection() {
    let mut rig = Rig::new();
    let large = LargeRequests::new(100, 1000);
    rig.worker.conns = Connections::new(large.clone(), Bounds::PRODUCTION.spare_buffers);
    let data = vec![b'x'; 400];
    let write = Request::SetData(SetDataRequest { path: "/a", data: Some(&data), version: -1 });
    let a = rig.connect();
    let b = rig.connect();
    let c = rig.connect();
    rig.request(a, 1, create("/a"));
    rig.request(a, 2, write);
    rig.request(a, 3, watch("/a"));
    rig.request(a, 4, write);
    assert!(rig.request(b, 1, set("/a")), "one is sent, one is queued behind a read");
    assert!(!large.has_capacity(200), "one is sent, one is queued behind a read");
    assert!(!rig.request(b, 2, write));
    assert!(rig.is_closing(b));
    // The first part of a frame is enough to know that there is no capacity.
    rig.worker.receives(c, 500);
    assert!(rig.is_closing(c));
    assert!(rig.worker.counters().large_requests_rejected == 2);
    rig.settle();
    assert!(rig.received(a).iter().any(|line| line.starts_with("4: ok")));
    assert!(large.has_capacity(1000));
}

#[test]
fn a_large_request_counts_from_its_first_part_until_its_connection_closes() {
    let mut rig = Rig::new();
    let large = LargeRequests::new(100, 1000);
    rig.worker.conns = Connections::new(large.clone(), Bounds::PRODUCTION.spare_buffers);
    let a = rig.connect();
    for _ in 0..2 {
        rig.worker.receives(a, 700);
        assert!(large.has_capacity(300));
        assert!(!large.has_capacity(301));
    }
    let data = vec![b'x'; 700];
    rig.request(a, 1, Request::SetData(SetDataRequest { path: "/a", data: Some(&data), version: -1 }));
    assert!(large.has_capacity(200));
    assert!(!large.has_capacity(301));
    rig.worker.receives(a, 200);
    rig.close(a);
    assert!(large.has_capacity(1000));
}

#[test]
fn many_watches_of_a_closed_connection_go_in_steps_and_reach_nobody_else() {
    let (mut rig, a) = with_client(&[]);
    let count = 3 * connections::CLOSE_STEP;
    for number in 0..count {
        rig.request(a, number as i32, exists(&format!("/n{number}")));
    }
    rig.request(a, count as i32, create("/late"));
    rig.close(a);
    assert_eq!((rig.worker.watches().len(), rig.worker.outstanding()), (2 * connections::CLOSE_STEP, 0));
    let b = rig.connect();
    rig.elsewhere(create("/n0"));
    rig.settle();
    assert!(b != a);
    assert!(rig.received(b).is_empty());
    assert!(rig.worker.watches().is_empty());
    assert_eq!(rig.connect(), a, "the slot is free again");
}

#[test]
fn connections_share_their_large_buffers_up_to_a_bound() {
    let mut rig = Rig::new();
    rig.worker.conns = Connections::new(LargeRequests::none(), 250_000);
    rig.elsewhere(create("/a"));
    rig.elsewhere(Request::SetData(SetDataRequest { path: "/a", data: Some(&[b'x'; 100_000]), version: -1 }));
    let spare = |rig: &mut Rig| rig.worker.conns.with_spare_buffers(0).1.bytes();
    let [a, b, c] = [(); 3].map(|()| rig.connect());
    rig.request(a, 1, get("/a"));
    let reply = rig.bytes(a);
    let one = spare(&mut rig);
    assert!((100_000..250_000).contains(&one), "{one}");

    // What waits in the queue moves into the buffer, without what the socket has taken.
    rig.request(b, 1, get("/missing"));
    let begun = rig.some_bytes(b, 3);
    assert_eq!(spare(&mut rig), one);
    rig.request(b, 1, get("/a"));
    assert_eq!(spare(&mut rig), 0);
    let both = [begun, rig.bytes(b)].concat();
    assert_eq!((&both[..4], &both[20..], spare(&mut rig)), (&[0, 0, 0, 16][..], &reply[..], one));

    for slot in [a, b, c].into_iter() {
        rig.request(slot, 1, get("/a"));
    }
    for slot in [a, b, c].into_iter() {
        assert_eq!(rig.bytes(slot), reply);
    }
    assert_eq!(spare(&mut rig), 250_000 / one * one);
    rig.worker.free_spare_buffers();
    assert_eq!(spare(&mut rig), 0);

    let (_, spare_buffers) = rig.worker.conns.with_spare_buffers(a);
    *spare_buffers = queue::SpareBuffers::new(usize::MAX);
    rig.elsewhere(Request::SetData(SetDataRequest { path: "/a", data: Some(&vec![b'x'; 5 << 20]), version: -1 }));
    rig.request(a, 2, get("/a"));
    assert!(rig.bytes(a).len() > 5 << 20, "nobody else gets a buffer that large");
    assert!(spare(&mut rig) == 0, "nobody else gets a buffer that large");
}
