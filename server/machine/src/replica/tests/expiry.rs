//! Many sessions at the same time: they expire, or their clients connect.
//!
//! **Not here**: when a session expires ([`crate::requests::session`]).

use super::*;

/// All sessions expired in one step, and each of them searched everything outstanding. This blocked the
/// ensemble for longer than `syncLimit`.
#[test]
fn a_hundred_thousand_sessions_expire_a_few_hundred_at_a_time() {
    const MANY: i64 = 100_000;
    let mut rig = Rig::new();
    let alive = rig.opened(1);
    let Role::Leading(leading) = &mut rig.replica.role else { panic!("a standalone server leads") };
    for id in 0..MANY {
        leading.sessions.open(SessionId(1_000_000 + id), Duration::ZERO, None, rig.now.uptime);
    }
    rig.now.uptime += Duration::from_millis(TICK_MS);
    let mut expired = 0;
    while expired < MANY as usize {
        assert!(rig.replica.next_expiry().is_some_and(|at| at <= rig.now.uptime));
        let mut steps = 0;
        while rig.replica.next_expiry().is_some_and(|at| at <= rig.now.uptime) {
            let some = rig.replica.expire(&rig.tree, &mut rig.log.group, rig.now).len();
            assert!((1..=256).contains(&some));
            expired += some;
            steps += 1;
            assert!(steps < 10, "the number of closing sessions is bounded");
        }
        rig.request(1, alive, 1, Request::Sync(None));
        rig.submit();
        rig.finish();
        assert!(rig.apply().iter().any(|line| line.starts_with("1: 1 ok")), "other clients are served in between");
    }
    assert_eq!(rig.replica.sessions(), 1);
}

/// `connection_throttle_tokens`. Nothing is sent to the refused clients, so that they try another server.
#[test]
fn too_many_clients_at_once_are_disconnected() {
    let mut rig = Rig::new();
    let session = rig.opened(1);
    let throttle = ThrottleOptions {
        tokens: 2,
        refill: 1,
        refill_every_ms: 100,
        new_session: 1,
        resumed_session: 1,
        random: None,
    };
    rig.replica.session_gate = SessionGate::new(FIRST, Some(Throttle::new(throttle, 1, rig.now.uptime)));
    rig.renew(2, Some(session), TIMEOUT_MS);
    rig.open(3, TIMEOUT_MS);
    rig.open(4, TIMEOUT_MS);
    rig.renew(5, Some(session), TIMEOUT_MS);
    let delivered = rig.settle();
    let closed = |conn: u32| delivered.contains(&format!("{conn}: close"));
    assert_eq!([1, 2, 3, 4, 5].map(closed), [true, false, false, true, true], "{delivered:?}");
    assert_eq!(rig.replica.throttle().refused, 2);
    rig.at(rig.now.uptime.as_millis() as u64 + 100);
    rig.opened(4);
}
