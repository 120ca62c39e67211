//! Timeouts of sessions and connections while requests wait for the replica.

use super::*;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_millis(TIMEOUT_MS as u64);

/// When the connection times out while its client's side is open, and after the client has closed it.
fn timeouts(rig: &Rig, slot: u32) -> [Option<Duration>; 2] {
    [false, true].map(|is_half_closed| rig.worker.timeout_at(slot, Duration::ZERO, is_half_closed, HANDSHAKE_TIMEOUT))
}

/// Regression: the session expired, because its pings were not read.
#[test]
fn a_session_is_active_while_backpressure_keeps_its_connection_from_being_read() {
    let mut rig = Rig::with_outstanding_max(1);
    let a = rig.connect();
    let _idle = rig.connect();
    assert!(!rig.request(a, 1, create("/a")), "the replica has too many requests");
    for _ in 0..3 {
        assert_eq!(rig.active_sessions(), [SessionId(0x101)]);
    }
    rig.settle();
    assert_eq!(rig.active_sessions(), []);
}

#[test]
fn a_session_is_not_active_while_its_client_does_not_read_its_replies() {
    let (mut rig, a) = with_client(&[]);
    rig.worker.output(a, rig.now).unwrap().0.extend(&vec![0; Bounds::PRODUCTION.replies]);
    assert!(!rig.worker.wants_more(a));
    assert_eq!(rig.active_sessions(), []);
}

/// Regression: the session expired during a long reply, because its pings were not read.
#[test]
fn a_session_is_active_while_its_client_makes_progress_with_a_long_reply() {
    let (mut rig, a) = with_client(&[]);
    rig.worker.output(a, rig.now).unwrap().0.extend(&vec![0; 2 * Bounds::PRODUCTION.replies]);
    rig.now += 10 * TIMEOUT;
    rig.some_bytes(a, 1000);
    rig.worker.client_reads(a, rig.now);
    assert_eq!(rig.active_sessions(), [SessionId(0x101)]);
    assert_eq!(timeouts(&rig, a), [Some(rig.now + TIMEOUT + HANDSHAKE_TIMEOUT); 2]);
}

/// Regression: on a full disk, each client that gave up left a connection behind.
#[test]
fn a_waiting_handshake_times_out_only_after_its_client_has_closed() {
    let mut rig = Rig::new();
    for capacity in [0, 1] {
        rig.port.capacity = capacity;
        let slot = rig.accept();
        assert_eq!(timeouts(&rig, slot), [Some(HANDSHAKE_TIMEOUT); 2]);
        rig.raw(slot, &hello(SessionId::NONE).to_vec());
        assert_eq!(timeouts(&rig, slot), [None, Some(HANDSHAKE_TIMEOUT)]);
    }
}

#[test]
fn waiting_requests_time_out_only_after_their_client_has_closed_and_each_reply_restarts_the_timeout() {
    let (mut rig, a) = with_client(&[]);
    rig.request(a, 1, create("/a"));
    rig.request(a, 2, create("/b"));
    assert_eq!(timeouts(&rig, a), [None, Some(rig.now + TIMEOUT)]);
    rig.now += 10 * TIMEOUT;
    rig.complete_write();
    assert_eq!(timeouts(&rig, a), [None, Some(rig.now + TIMEOUT)]);
    rig.now += 10 * TIMEOUT;
    rig.settle();
    assert_eq!(timeouts(&rig, a), [Some(rig.now + TIMEOUT + HANDSHAKE_TIMEOUT); 2]);
}

#[test]
fn a_shutdown_closes_each_connection_when_it_is_owed_nothing_and_keeps_its_session_active_until_then() {
    let (mut rig, writer) = with_client(&[]);
    let idle = rig.connect();
    let new = rig.accept();
    rig.request(writer, 1, create("/a"));
    rig.active_sessions();
    rig.worker.begin_shutdown();
    rig.worker.hang_up_answered();
    assert_eq!([writer, idle, new].map(|slot| rig.is_closing(slot)), [false, true, true]);
    assert!(!rig.worker.wants_more(writer));
    assert!(!rig.worker.is_drained());
    assert_eq!(rig.active_sessions(), [SessionId(0x101)]);
    rig.settle();
    rig.worker.hang_up_answered();
    assert!(rig.is_closing(writer), "the reply is not sent yet");
    assert!(!rig.worker.is_drained(), "the reply is not sent yet");
    assert_eq!(rig.received(writer), ["1: ok /a @1"]);
    assert!(rig.worker.is_drained());
}
