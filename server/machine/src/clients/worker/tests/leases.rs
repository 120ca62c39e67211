//! What a worker may send to a client, depending on the lease of its session.

use super::*;
use crate::clients::hold::{HoldLimits, ReleaseReason};

const TIMEOUT: Duration = Duration::from_millis(TIMEOUT_MS as u64);
const SLACK: Duration = Duration::from_secs(1);
const MS: Duration = Duration::from_millis(1);

fn term() -> Duration {
    TIMEOUT / 3 + SLACK
}

fn tell(rig: &mut Rig, item: Item) {
    rig.worker.deliver(rig.now, &Delivery { items: vec![item], ..Delivery::default() });
}

/// A connection with a global session, which watches `/a`.
fn leased() -> (Rig, u32) {
    let (mut rig, slot) = with_client(&["/a"]);
    let conn = rig.clients[&slot].id;
    tell(&mut rig, Item::Lease { conn, slack: SLACK, upgraded_at: None });

    rig.request(slot, 1, watch("/a"));
    assert_eq!(rig.received(slot).len(), 1);
    report_and_confirm(&mut rig);
    (rig, slot)
}

fn report_and_confirm(rig: &mut Rig) {
    let report = rig.worker.take_active_sessions(rig.now, REPORT_INTERVAL, false).expect("a session was active");
    tell(rig, Item::Confirmed(report.number));
}

/// Lets time pass, in which the worker reports and nobody confirms.
fn pass(rig: &mut Rig, time: Duration) {
    let until = rig.now + time;
    while rig.now < until {
        rig.now = until.min(rig.now + REPORT_INTERVAL);
        rig.active_sessions();
    }
}

fn change_node(rig: &mut Rig) {
    rig.elsewhere(set("/a"));
    rig.hand_over();
}

#[test]
fn a_client_that_pings_in_time_never_waits() {
    let (mut rig, slot) = leased();
    for _ in 0..5 {
        rig.now += TIMEOUT / 3;
        rig.request(slot, -2, Request::Ping);
        assert_eq!((rig.received(slot).len(), rig.urgent_sessions()), (1, vec![]));
        report_and_confirm(&mut rig);
    }
}

/// Otherwise a member that froze right after this reply would leave its client believing in an expired session.
#[test]
fn the_reply_to_a_late_ping_waits_for_a_confirmation() {
    let (mut rig, slot) = leased();
    rig.now += term();
    rig.request(slot, -2, Request::Ping);
    assert_eq!(rig.received(slot).len(), 0);

    let report = rig.worker.take_urgent_sessions().expect("the lease must be renewed at once");
    assert_eq!((rig.received(slot).len(), rig.urgent_sessions()), (0, vec![]));
    tell(&mut rig, Item::Confirmed(report.number));
    assert_eq!(rig.received(slot).len(), 1);
}

#[test]
fn an_event_for_a_silent_client_waits_for_its_ping_and_does_not_keep_its_session_alive() {
    let (mut rig, slot) = leased();
    rig.now += term();
    change_node(&mut rig);
    assert_eq!((rig.received(slot).len(), rig.active_sessions()), (0, vec![]));

    rig.request(slot, -2, Request::Ping);
    report_and_confirm(&mut rig);
    assert_eq!(rig.received(slot).len(), 2);
}

#[test]
fn the_events_of_a_client_that_always_pings_late_renew_its_lease_until_its_ping_is_overdue() {
    let (mut rig, slot) = leased();
    for _ in 0..3 {
        rig.now += TIMEOUT * 2 / 3;
        rig.request(slot, -2, Request::Ping);
        assert_eq!(rig.received(slot).len(), 0);
        // Regression: the event of the ping also says that the socket is writable, which counted as a timely ping.
        rig.worker.on_writable(slot, rig.now);
        report_and_confirm(&mut rig);
        assert_eq!(rig.received(slot).len(), 1);
    }

    let pinged_at = rig.now;
    rig.now += term();
    change_node(&mut rig);
    assert_eq!(rig.received(slot).len(), 0);
    report_and_confirm(&mut rig);
    assert_eq!(rig.received(slot).len(), 1);

    rig.request(slot, 2, watch("/a"));
    report_and_confirm(&mut rig);
    assert_eq!(rig.received(slot).len(), 1);
    rig.now = pinged_at + 3 * term();
    change_node(&mut rig);
    assert_eq!((rig.received(slot).len(), rig.active_sessions()), (0, vec![]));
}

/// Regression: node-zookeeper-client pings a third of its timeout after an event, so the next event waited for that.
#[test]
fn an_event_that_postpones_a_ping_lets_the_next_one_renew_the_lease_once() {
    let (mut rig, slot) = leased();
    rig.request(slot, 2, Request::AddWatch("/a", corral_proto::request::AddWatchMode::Persistent));
    rig.received(slot);
    rig.clients.get_mut(&slot).unwrap().unaccounted = true;
    report_and_confirm(&mut rig);

    let mut arrives = || {
        rig.now += TIMEOUT / 3;
        change_node(&mut rig);
        let at_once = rig.received(slot).len();
        if let Some(report) = rig.worker.take_urgent_sessions() {
            tell(&mut rig, Item::Confirmed(report.number));
        }
        at_once + rig.received(slot).len() > 0
    };
    assert_eq!([(); 4].map(|()| arrives()), [true, true, true, false]);
}

/// Regression: the connection is read for the sake of a ping, and all of its reads were executed.
#[test]
fn replies_that_wait_for_a_lease_are_bounded() {
    let (mut rig, slot) = leased();
    let data = vec![0; 600_000];
    rig.elsewhere(Request::SetData(SetDataRequest { path: "/a", data: Some(&data), version: -1 }));
    rig.hand_over();
    rig.received(slot);

    rig.now += term();
    for xid in 2..12 {
        assert!(rig.request(slot, xid, get("/a")) || xid == 3);
        assert_eq!(rig.received(slot).len(), 0);
    }
    assert!(rig.worker.conns[slot].out.rest().len() < 3 * data.len());

    report_and_confirm(&mut rig);
    let mut replies = 0;
    for _ in 0..5 {
        replies += rig.received(slot).len();
        rig.retry();
    }
    assert_eq!(replies, 10);
}

#[test]
fn a_failed_login_is_reported_without_a_lease() {
    let (mut rig, slot) = leased();
    rig.now += term();
    rig.request(slot, -4, Request::Auth { scheme: Some("unknown"), auth: Some(b"secret") });
    assert_eq!((rig.received(slot).len(), rig.is_closing(slot)), (1, true));
}

#[test]
fn a_slow_write_is_answered_although_its_client_has_not_pinged() {
    let (mut rig, slot) = leased();
    rig.request(slot, 2, create("/b"));
    report_and_confirm(&mut rig);
    rig.now += term();
    rig.settle();
    assert_eq!(rig.received(slot).len(), 0);

    report_and_confirm(&mut rig);
    assert_eq!(rig.received(slot).len(), 1);
    rig.now += term();
    change_node(&mut rig);
    assert_eq!((rig.received(slot).len(), rig.active_sessions()), (0, vec![]), "that reply counts only once");
}

#[test]
fn a_member_without_contact_falls_silent_and_then_closes_the_connection() {
    let (mut rig, slot) = leased();
    rig.request(slot, -2, Request::Ping);
    pass(&mut rig, term() - MS);
    assert_eq!(rig.received(slot).len(), 1);

    pass(&mut rig, MS);
    rig.request(slot, -2, Request::Ping);
    pass(&mut rig, TIMEOUT / 6 - MS);
    assert_eq!((rig.received(slot).len(), rig.is_closing(slot)), (0, false));

    pass(&mut rig, MS);
    assert_eq!((rig.received(slot).len(), rig.is_closing(slot)), (0, true));
    assert_eq!(rig.worker.counters().released[ReleaseReason::NoContact as usize], 1);
}

#[test]
fn busy_links_postpone_the_closing_until_the_client_would_give_up() {
    let (mut rig, slot) = leased();
    rig.request(slot, -2, Request::Ping);
    rig.active_sessions();
    for (time, is_closing) in [(TIMEOUT * 2 / 3 - MS, false), (MS, true)] {
        rig.now += time;
        rig.worker.take_active_sessions(rig.now, TIMEOUT, true);
        assert_eq!(rig.is_closing(slot), is_closing);
    }
}

#[test]
fn a_pause_of_the_member_closes_no_connection() {
    let (mut rig, slot) = leased();
    rig.request(slot, -2, Request::Ping);
    rig.active_sessions();
    rig.now += TIMEOUT * 2 / 3;
    rig.active_sessions();
    assert!(!rig.is_closing(slot));
}

/// The confirmation of a later report says nothing about one that the replica has dropped with its role.
#[test]
fn a_report_from_before_a_hold_is_repeated() {
    let (mut rig, slot) = leased();
    rig.now += term() - MS;
    rig.request(slot, -2, Request::Ping);
    rig.received(slot);
    let dropped = rig.worker.take_active_sessions(rig.now, REPORT_INTERVAL, false).expect("it has pinged");

    let limits = HoldLimits { until: rig.now + TIMEOUT, last_contact: rig.now };
    tell(&mut rig, Item::Hold(limits));
    tell(&mut rig, Item::Resume);
    tell(&mut rig, Item::Confirmed(dropped.number));
    rig.now += MS;
    change_node(&mut rig);
    assert_eq!(rig.received(slot).len(), 0);

    report_and_confirm(&mut rig);
    assert_eq!(rig.received(slot).len(), 1);
}
