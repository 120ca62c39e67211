//! Changes of leader in quick succession, and sessions on members that have lost contact.

use crate::plans::{
    SIZE, with_changes_of_leader, with_gray_failures, with_short_sessions, with_slow_links, with_unequal_ticks,
};
use crate::{assert_reached, number, run_plans, scratch, threads};
use corral_sim::plan::Size;
use corral_sim::{in_parallel, simulate};

/// A client that times out and reconnects would hide a request that its member has forgotten.
#[test]
fn every_request_of_a_held_connection_is_answered() {
    let scratch = scratch();
    let run = |seed: u64| {
        let size = Size { servers: [3, 5][seed as usize % 2], observers: seed as usize % 3, ..SIZE };
        let mut plan = with_changes_of_leader(seed, size);
        plan.settings.has_observer_masters = seed.is_multiple_of(5);
        plan.settings.has_local_sessions = seed % 4 < 2;

        let counts = simulate(plan, scratch.path(), false);
        assert_eq!(counts.client_timeouts, 0, "seed {seed}");
        counts
    };

    let (_, coverage) = in_parallel(0..number("CORRAL_SIM_SEEDS", 12), threads(), run);
    let probes = ["AnsweredFromHistory", "RequestForwardedAgain", "ForwardedRequestSequenced", "LeadershipTransferred"];
    assert_reached(&coverage, &probes);

    // Regression: without Keeper's extensions, a member that became the leader closed its connections.
    assert!(coverage.unreached().contains(&"ReleasedAsIncompatible"), "all members have the same settings");
}

/// R7, R8 and the rules of expiry, where they are hardest to keep. Every third run has ZooKeeper members.
#[test]
fn a_lock_has_one_holder_although_members_without_contact_still_serve() {
    let (_, coverage) = run_plans(0..number("CORRAL_SIM_SEEDS", 36), |seed| {
        let mut plan = if seed % 6 == 5 { with_unequal_ticks(seed) } else { with_short_sessions(seed) };
        plan.settings.has_zookeeper_members = seed.is_multiple_of(3);
        plan
    });
    assert_reached(&coverage, &["OutputWaitsForLease", "ReleasedWithoutContact", "ExpiryWaitsForZooKeeper"]);
}

#[test]
fn no_load_on_a_slow_link_costs_a_client_its_connection() {
    let scratch = scratch();
    in_parallel(0..number("CORRAL_SIM_SEEDS", 10), threads(), |seed| {
        let counts = simulate(with_slow_links(seed), scratch.path(), false);
        assert_eq!((counts.clients_sent_away, counts.epochs), (0, 1), "seed {seed}: {counts:?}");
        counts
    });
}

#[test]
fn a_failed_leader_is_replaced_within_a_second_and_a_minority_replaces_none() {
    let (_, coverage) = run_plans(0..number("CORRAL_SIM_SEEDS", 30), with_gray_failures);
    assert_reached(&coverage, &["SuspicionWithdrawn", "LeaderDeposed", "LaterEpochSeen"]);
}
