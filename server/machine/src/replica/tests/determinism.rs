//! Random requests: the same inputs give the same log and the same replies.

use super::*;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};

#[derive(Clone, Debug)]
enum Step {
    Open(u32),
    Renew(u32, i64, bool),
    Create(u32, i64, usize, i32),
    Set(u32, i64, usize),
    Delete(u32, i64, usize),
    CloseSession(u32, i64),
    Touch(i64),
    Pass(u64),
    Submit,
    Finish(usize),
    Apply(usize),
}

fn step() -> impl Strategy<Value = Step> {
    let conn = || prop_oneof![0..3u32, Just(10u32)];
    let session = || 0..4i64;
    let node = || 0..3usize;
    prop_oneof![
        2 => conn().prop_map(Step::Open),
        3 => (conn(), session(), prop::bool::weighted(0.8)).prop_map(|(a, b, right)| Step::Renew(a, b, right)),
        6 => (conn(), session(), node(), 0..4i32).prop_map(|(a, b, node, flags)| Step::Create(a, b, node, flags)),
        3 => (conn(), session(), node()).prop_map(|(a, b, node)| Step::Set(a, b, node)),
        3 => (conn(), session(), node()).prop_map(|(a, b, node)| Step::Delete(a, b, node)),
        1 => (conn(), session()).prop_map(|(a, b)| Step::CloseSession(a, b)),
        1 => session().prop_map(Step::Touch),
        2 => (0..3000u64).prop_map(Step::Pass),
        6 => Just(Step::Submit),
        6 => (0..3usize).prop_map(Step::Finish),
        6 => (1..5usize).prop_map(Step::Apply),
    ]
}

/// All written records, by batch (without the batch headers, which contain the random salt of a segment), and
/// everything that the workers were told.
type Life = (Vec<Vec<Vec<u8>>>, Vec<String>);

fn live(steps: &[Step], seed: u64) -> Life {
    let mut rig = Rig::with(RigOptions { depth: 2, seed });
    let mut delivered = Vec::new();
    let mut ms = 0;
    let session = |n: &i64| SessionId(FIRST.0 + n);
    let path = |node: &usize| ["/a", "/a/b", "/n-"][*node];
    for (xid, step) in (1..).zip(steps) {
        match step {
            Step::Open(conn) => rig.open(*conn, TIMEOUT_MS),
            Step::Renew(conn, of, right) => {
                rig.renew(*conn, right.then(|| session(of)), 4000);
            }
            Step::Create(conn, of, node, flags) => rig.request(*conn, session(of), xid, create(path(node), *flags)),
            Step::Set(conn, of, node) => rig.request(*conn, session(of), xid, set(path(node))),
            Step::Delete(conn, of, node) => rig.request(*conn, session(of), xid, delete(path(node))),
            Step::CloseSession(conn, of) => rig.request(*conn, session(of), xid, Request::CloseSession),
            Step::Touch(of) => _ = rig.replica.touch(&[session(of)], rig.now.uptime),
            Step::Pass(time) => {
                ms += time;
                delivered.extend(rig.tick(ms).iter().map(|session| format!("{session} expires")));
            }
            Step::Submit => drop(rig.submit()),
            Step::Finish(index) => {
                let in_flight = rig.log.disk().in_flight.len();
                if in_flight > 0 {
                    rig.finish_at(index % in_flight);
                }
            }
            Step::Apply(limit) => delivered.extend(rig.apply_some(*limit)),
        }
    }
    delivered.extend(rig.settle());
    (rig.written, delivered)
}

proptest! {
    #![proptest_config(Config {
        cases: 24, rng_seed: RngSeed::Fixed(0x4e71), failure_persistence: None, ..Config::default()
    })]

    /// The simulator relies on this: the same inputs give the same records in the same batches and the same
    /// replies, whatever the seed. The seed only keeps clients from predicting positions in hash tables.
    #[test]
    fn the_same_inputs_give_the_same_log_and_the_same_replies(steps in prop::collection::vec(step(), 20..200)) {
        let (written, delivered) = live(&steps, 1);
        let (written_again, delivered_again) = live(&steps, 0xdead_beef);
        prop_assert_eq!(delivered, delivered_again);
        prop_assert!(written == written_again, "the log differs");
    }
}
