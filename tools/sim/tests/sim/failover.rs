//! Changes of leader in quick succession, with clients that wait for as long as it takes.

use crate::plans::{SIZE, with_changes_of_leader};
use crate::{number, scratch, threads};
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
    for probe in ["AnsweredFromHistory", "RequestForwardedAgain", "ForwardedRequestSequenced", "LeadershipTransferred"]
    {
        assert!(!coverage.unreached().contains(&probe), "{probe} is not reached");
    }

    // Regression: without Keeper's extensions, a member that became the leader closed its connections.
    assert!(coverage.unreached().contains(&"ReleasedAsIncompatible"), "all members have the same settings");
}
