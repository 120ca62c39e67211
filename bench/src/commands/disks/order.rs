//! The measurement schedule, which puts everything needed for a first result at the start.
//!
//! The first rounds measure only the main (first) load. A few seconds are then enough to compare all configurations, so
//! a run that is interrupted early still has a report. The other loads of these rounds follow.
//!
//! **Invariant**: in the end, every round has measured every configuration under every load.
//!
//! **Not here**: the order of the configurations, which is random ([`crate::rounds`]).

use std::ops::Range;

/// In this number of rounds, the main load comes first. Two rounds are the fewest that say how sure an order is.
const EARLY: usize = 2;

/// A part of the work: every configuration once, under some of the loads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Pass {
    /// The round that it belongs to, from 0 on.
    pub round: usize,
    /// The loads, as indexes into those of the plan.
    pub loads: Range<usize>,
}

/// All passes of a run. If it takes long to prepare a server, each round is a single pass.
pub(crate) fn passes(rounds: usize, loads: usize, takes_long: bool) -> Vec<Pass> {
    let early = if loads > 1 && !takes_long { rounds.min(EARLY) } else { 0 };

    let main_load = (0..early).map(|round| Pass { round, loads: 0..1 });
    let other_loads = (0..early).map(|round| Pass { round, loads: 1..loads });
    let whole_rounds = (early..rounds).map(|round| Pass { round, loads: 0..loads });
    main_load.chain(other_loads).chain(whole_rounds).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_main_load_comes_first_and_nothing_is_left_out() {
        let of = |passes: Vec<Pass>| Vec::from_iter(passes.into_iter().map(|pass| (pass.round, pass.loads)));
        assert_eq!(of(passes(4, 3, false)), [(0, 0..1), (1, 0..1), (0, 1..3), (1, 1..3), (2, 0..3), (3, 0..3)]);
        assert_eq!(of(passes(1, 2, false)), [(0, 0..1), (0, 1..2)]);
        assert_eq!(of(passes(2, 1, false)), [(0, 0..1), (1, 0..1)]);
        assert_eq!(of(passes(2, 2, true)), [(0, 0..2), (1, 0..2)]);
    }
}
