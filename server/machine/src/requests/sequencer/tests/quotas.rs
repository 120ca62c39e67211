//! Hard quotas while txns are outstanding.

use super::*;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

/// Sequences 20 creates below `/q`, and returns how many succeed.
fn accepted_creates(rig: &mut Rig) -> usize {
    let answers: Vec<String> = (0..20).map(|_| rig.request(create("/q/n", 2))).collect();
    answers.iter().filter(|answer| *answer != "QuotaExceeded").count()
}

/// Regression: only applied txns counted, so a pipeline exceeded the limit by its own length.
#[test]
fn a_pipeline_of_creates_stops_at_the_limit() {
    let mut rig = enforcing();
    rig.request(create("/q", 0));
    set_quota(&mut rig, "/q", "countHardLimit=10");
    rig.apply();

    assert_eq!(accepted_creates(&mut rig), 9);
    rig.request(delete("/q/n0000000000", -1));
    assert_eq!(accepted_creates(&mut rig), 1);
    rig.apply();
    assert_eq!(rig.tree.quota("/q").unwrap().stats.count, 10);
}

#[test]
fn a_new_quota_counts_the_creates_that_were_sequenced_before_it_applied() {
    let mut rig = enforcing();
    for path in ["/other", "/q"] {
        rig.request(create(path, 0));
    }
    set_quota(&mut rig, "/other", "countHardLimit=10");
    rig.apply();

    set_quota(&mut rig, "/q", "countHardLimit=25");
    assert_eq!(accepted_creates(&mut rig), 20);
    rig.request(create("/other/a", 0));
    while rig.tree.quota("/q").is_none() {
        rig.apply_one();
    }
    assert_eq!(accepted_creates(&mut rig), 4);
}

#[test]
fn a_request_gets_the_same_answer_however_many_txns_are_outstanding() {
    let paths = ["/q/a", "/q/b", "/q/c", "/q/a/x", "/q/inner/a", "/q/inner/b", "/q/inner/c", "/r/a", "/r/b", "/free"];
    let random = &mut SmallRng::seed_from_u64(1);
    let mut rigs = [enforcing(), enforcing()];
    for rig in &mut rigs {
        for (path, nodes, bytes) in [("/q", 6, 25), ("/q/inner", 3, 12), ("/r", 9, 10)] {
            rig.request(create(path, 0));
            set_quota(rig, path, &format!("countHardLimit={nodes};byteHardLimit={bytes}"));
        }
        rig.apply();
    }

    let mut refusals = 0;
    for _ in 0..5000 {
        let [first, second] = [(); 2].map(|()| {
            let path = *paths.choose(random).unwrap();
            let data = &b"12345678"[random.random_range(0..8)..];
            match random.random_range(0..4) {
                0 => delete(path, -1),
                1 => Request::SetData(SetDataRequest { path, data: Some(data), version: -1 }),
                _ => with_data(path, data, random.random_range(0..2)),
            }
        });
        let kind = random.random_range(0..20);
        let [sequential, pipelined] = rigs.each_mut().map(|rig| match kind {
            0 => rig.raw(US, OpCode::CloseSession, &[]),
            1..6 => rig.multi(&[part(first), part(second)]),
            _ => rig.request(first),
        });
        assert_eq!(pipelined, sequential);
        refusals += usize::from(sequential.contains("QuotaExceeded"));

        rigs[0].apply();
        while random.random_ratio(9, 20) {
            rigs[1].apply_one();
        }
    }
    assert!(refusals > 100, "{refusals}");
}
