//! Enumerates the crashes during one synchronization in an ensemble of three.
//!
//! For each [`Setup`], a dry run lists the crash points: every file operation of `core-0`, and the end of every turn that
//! takes a step of the election or the synchronization. A [`Case`] crashes one subset of the members at one point, by
//! `kill -9` or by power loss. Then one of the three quorums restarts first and elects its leader, and the third member
//! follows later. After `kill -9`, all members finally lose power. All checks of a random run apply.
//!
//! **Invariant**: up to its crash, a case repeats the dry run of its setup step by step.
//!
//! **Not here**: the script that leads to the synchronization (`world/script.rs`).

use super::aim::{Crash, Restart, Trigger, Victims};
use super::world::Counts;
use super::{journal, with_world};
use std::path::Path;
use std::time::Duration;

pub use super::world::{Setup, SyncKind};

/// The most seeds that are tried for a setup. Some lead to another kind of synchronization.
const SEEDS_MAX: u64 = 200;

/// One crash during one synchronization.
#[derive(Clone, Copy, Debug)]
pub struct Case {
    /// The synchronization.
    pub setup: Setup,
    seed: u64,
    crash: Crash,
}

/// Lists all cases. Each setup uses the first seed from `first_seed` on that leads to its synchronization.
pub fn cases(first_seed: u64, scratch: &Path) -> Vec<Case> {
    let mut cases = Vec::new();
    for kind in [SyncKind::Diff, SyncKind::Trunc, SyncKind::Snap, SyncKind::Log] {
        for is_established in [false, true] {
            let setup = Setup { kind, is_established };
            let dry_run = |seed| {
                journal::begin(false);
                with_world(setup.plan(seed), scratch, |world| world.crash_points(setup)).map(|points| (seed, points))
            };
            let found = (0..SEEDS_MAX).map(|offset| first_seed.wrapping_add(offset)).find_map(dry_run);
            let (seed, points) = found.unwrap_or_else(|| panic!("no seed leads to {setup:?}"));
            for (skip, interrupted) in (0..).zip(points) {
                // A file operation is interrupted only if its own member crashes.
                let subsets = (1..8).filter(|subset| interrupted.is_none_or(|member| subset & (1 << member) != 0));
                for (subset, power) in subsets.flat_map(|subset| [(subset, false), (subset, true)]) {
                    cases.extend((0..3).map(|last| {
                        let (victims, restart) = (Victims::Members(subset), Restart::Last(last));
                        let crash = Crash {
                            trigger: Trigger::Anything,
                            skip,
                            delay: Duration::ZERO,
                            victims,
                            power,
                            corrupts: false,
                            restart,
                        };
                        Case { setup, seed, crash }
                    }));
                }
            }
        }
    }
    cases
}

impl Case {
    /// Runs the case. `writes` turns the journal on. A violated guarantee is a panic.
    pub fn run(&self, scratch: &Path, writes: bool) -> Counts {
        journal::begin(writes);
        with_world(self.setup.plan(self.seed), scratch, |world| world.run_case(self.setup, self.crash))
    }
}
