//! Connections that are held through a change of leader.

use super::*;
use crate::clients::hold::{HoldLimits, ReleaseReason};

/// Begins a hold of one second, on a member that has not heard from its leader for `silence`.
fn begin_hold(rig: &mut Rig, silence: Duration) {
    rig.now += silence;
    let limits = HoldLimits { until: rig.now + Duration::from_secs(1), last_contact: rig.now - silence };
    rig.deliver(Item::Hold(limits));
    rig.worker.check_hold(rig.now);
}

#[test]
fn a_request_that_is_read_as_the_hold_begins_is_answered_after_it() {
    for (request, reply) in [(Request::Ping, "-2: ok @1"), (exists("/a"), "1: ok v0 @1")] {
        let (mut rig, slot) = with_client(&[]);
        begin_hold(&mut rig, Duration::ZERO);
        assert!(!rig.worker.wants_more(slot));

        // The core has the frame in hand when it takes the delivery.
        rig.request(slot, 1, request);
        rig.elsewhere(create("/a"));
        rig.settle();
        assert!(rig.received(slot).is_empty());

        rig.deliver(Item::Resume);
        assert_eq!(rig.received(slot), [reply]);
    }
}

#[test]
fn a_handshake_waits_for_the_end_of_the_hold() {
    let mut rig = Rig::new();
    begin_hold(&mut rig, Duration::ZERO);
    rig.handshake(hello(SessionId::NONE));
    rig.settle();
    assert!(rig.port.opened.is_empty());

    rig.deliver(Item::Resume);
    assert_eq!(rig.port.opened.len(), 1);
    assert_eq!(rig.worker.counters().resumed_after_hold, 0);
}

#[test]
fn a_hold_ends_at_its_timeout_or_a_third_of_the_session_timeout_after_the_last_contact() {
    let ms = Duration::from_millis;
    for (silence, lasts) in [(ms(0), ms(1000)), (ms(2700), ms(300))] {
        let (mut rig, slot) = with_client(&[]);
        begin_hold(&mut rig, silence);
        assert_eq!(rig.worker.deadline(), Some(rig.now + lasts));

        rig.worker.check_hold(rig.now + lasts - ms(1));
        assert!(!rig.is_closing(slot));
        rig.worker.check_hold(rig.now + lasts);
        assert!(rig.is_closing(slot));
        assert_eq!(rig.worker.counters().released[ReleaseReason::Timeout as usize], 1);
        assert_eq!(rig.worker.deadline(), None);
    }
}

#[test]
fn a_member_that_was_cut_off_for_long_holds_nobody() {
    let (mut rig, slot) = with_client(&[]);
    begin_hold(&mut rig, Duration::from_secs(10));
    assert!(rig.is_closing(slot));

    let late = rig.handshake(hello(SessionId::NONE));
    rig.worker.check_hold(rig.now);
    assert!(rig.is_closing(late));
    assert_eq!(rig.worker.counters().released[ReleaseReason::Timeout as usize], 1, "a handshake does not count");
}
