//! Reads that travel with a write: their admission, and replies that grow between their arrival and their execution.

use super::*;
use crate::clients::worker::conn::RequestKind;
use crate::clients::worker::incoming::Incoming;
use crate::options::Scheme;

const READS: i32 = 64;

fn set_to(data: &[u8]) -> Request<'_> {
    Request::SetData(SetDataRequest { path: "/a", data: Some(data), version: -1 })
}

/// Sends `writes`, then `read` [`READS`] times, and another write. Returns the rig and the connection.
fn pipeline(writes: &[Request<'_>], read: Request<'_>) -> (Rig, u32) {
    let (mut rig, slot) = with_client(&["/a"]);

    let reads = (0..READS).map(|_| read);
    for (xid, request) in (1..).zip(writes.iter().copied().chain(reads).chain([set("/a")])) {
        rig.request(slot, xid, request);
    }
    (rig, slot)
}

/// Reads all replies, and returns the most bytes that were queued for the client at once.
fn drain(rig: &mut Rig, slot: u32) -> usize {
    let mut peak = 0;
    while !rig.clients[&slot].in_flight.is_empty() {
        rig.settle();
        assert!(!rig.is_closing(slot));

        let bytes = rig.bytes(slot);
        assert!(!bytes.is_empty(), "the pipeline is stuck");
        rig.read(slot, &bytes);
        peak = peak.max(bytes.len());
    }
    peak
}

/// Regression: the reads were judged by the old value, and their replies then closed the connection.
#[test]
fn reads_behind_a_large_write_are_subject_to_backpressure() {
    let value = vec![b'x'; 900_000];
    let mut encoded = Vec::new();
    ReadOp::GetData("/a").encode_into(&mut encoded);
    let multi_read = Request::MultiRead(MultiReadRequest::from_encoded(1, &encoded));

    for read in [get("/a"), watch("/a"), multi_read] {
        let (mut rig, slot) = pipeline(&[set_to(&value)], read);
        assert!(drain(&mut rig, slot) <= 2 * Bounds::PRODUCTION.replies, "{read:?}");
    }
}

#[test]
fn lists_behind_many_small_creates_are_subject_to_backpressure() {
    let paths: Vec<String> = (0..400).map(|number| format!("/a/{number:01000}")).collect();
    let creates: Vec<Request<'_>> = paths.iter().map(|path| create(path)).collect();

    let (mut rig, slot) = pipeline(&creates, children("/a"));
    assert!(drain(&mut rig, slot) <= 2 * Bounds::PRODUCTION.replies);
}

#[test]
fn reads_are_piggybacked_again_once_the_large_write_is_answered() {
    let (mut rig, slot) = pipeline(&[set_to(&vec![b'x'; 900_000]), set("/a")], get("/"));
    assert_eq!(rig.sent(), [1, 2]);

    rig.complete_write();
    assert_eq!(rig.sent(), [2, READS + 3]);
    drain(&mut rig, slot);
}

#[test]
fn piggybacked_reads_are_answered_if_another_client_enlarges_the_value() {
    let (mut rig, slot) = pipeline(&[set("/a")], get("/a"));
    assert_eq!(rig.sent(), [1, READS + 2]);

    rig.apply();
    rig.elsewhere(set_to(&vec![b'x'; 1 << 20]));
    drain(&mut rig, slot);
    assert_eq!(rig.clients[&slot].own_versions, [2; READS as usize]);
}

#[test]
fn the_replies_to_piggybacked_reads_are_bounded() {
    let (mut rig, slot) = pipeline(&[set("/a")], get("/a"));
    rig.apply();
    rig.elsewhere(set_to(&vec![b'x'; 2 << 20]));
    rig.settle();
    assert!(rig.is_closing(slot));
}

/// A connection with a write in flight, and two reads behind it.
fn with_queued_reads(rig: &mut Rig, slot: u32) {
    rig.elsewhere(create("/a"));
    for (xid, request) in (1..).zip([set("/a"), get("/a"), get("/a")]) {
        rig.request(slot, xid, request);
    }
    assert_eq!(rig.sent(), [1]);
}

#[test]
fn a_write_takes_reads_along_only_if_each_of_them_is_admitted() {
    let (mut rig, slot) = with_client(&[]);
    with_queued_reads(&mut rig, slot);

    for (rejected, may_pass) in [(0, true), (2, false), (3, false)] {
        let is_admitted = |_: &Tree, read: Incoming<'_>| read.xid != Xid(rejected);
        assert_eq!(rig.worker.conns[slot].may_pass(Some(&rig.tree), 3, RequestKind::Write, is_admitted), may_pass);
    }
}

#[test]
fn reads_of_a_client_that_is_not_authenticated_are_not_piggybacked() {
    let mut rig = Rig::with(1000, AccessOptions { enforced: vec![Scheme::Digest], ..AccessOptions::default() });
    let slot = rig.connect();
    rig.authenticate(slot, "u:p");
    with_queued_reads(&mut rig, slot);

    // No request takes an identity away today.
    rig.worker.conns[slot].identities = Identities::from_address(REMOTE);
    rig.request(slot, 4, set("/a"));
    assert_eq!(rig.sent(), [1]);

    rig.settle();
    assert_eq!(rig.received(slot), ["1: ok v1 @2", "2: SessionClosedRequireSaslAuth @0"]);
    assert!(rig.is_closing(slot));
}
