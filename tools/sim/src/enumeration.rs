//! Enumerates the crashes during one synchronization in an ensemble of three.
//!
//! For each [`Setup`], a dry run lists the crash points: every file operation of `core-0`, and the end of every turn
//! that takes a step of the election or the synchronization. A [`Case`] crashes one subset of the members at one point,
//! by `kill -9` or by power loss. Then one of the three quorums restarts first and elects its leader, and the third
//! member follows later. After `kill -9`, all members finally lose power. All checks of a random run apply.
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
    pub setup: Setup,
    seed: u64,
    crash: Crash,
}

/// Lists all cases. Each setup uses the first seed from `first_seed` on that leads to its synchronization.
pub fn cases(first_seed: u64, scratch: &Path) -> Vec<Case> {
    let mut cases = Vec::new();
    for kind in [SyncKind::Diff, SyncKind::Trunc, SyncKind::Snap, SyncKind::Log, SyncKind::CheckedTrunc] {
        for is_established in [false, true] {
            let setup = Setup { kind, is_established };
            let (seed, points) = find_seed(setup, first_seed, scratch);
            for (skip, interrupted) in (0..).zip(points) {
                cases.extend(crashes_at(skip, interrupted).into_iter().map(|crash| Case { setup, seed, crash }));
            }
        }
    }
    cases
}

/// Makes dry runs until a seed leads to `setup`. Returns that seed with its crash points.
fn find_seed(setup: Setup, first_seed: u64, scratch: &Path) -> (u64, Vec<Option<usize>>) {
    for offset in 0..SEEDS_MAX {
        let seed = first_seed.wrapping_add(offset);
        journal::begin(false);
        if let Some(points) = with_world(setup.plan(seed), scratch, |world| world.crash_points(setup)) {
            return (seed, points);
        }
    }
    panic!("no seed leads to {setup:?}");
}

/// All crashes at the crash point that follows `skip` others. If that is a file operation, `interrupted` is its member.
fn crashes_at(skip: u32, interrupted: Option<usize>) -> Vec<Crash> {
    let mut crashes = Vec::new();
    for subset in 1..8 {
        // A file operation is interrupted only if its own member crashes.
        if interrupted.is_some_and(|member| subset & (1 << member) == 0) {
            continue;
        }

        for power in [false, true] {
            for last in 0..3 {
                crashes.push(Crash {
                    trigger: Trigger::Anything,
                    skip,
                    delay: Duration::ZERO,
                    victims: Victims::Members(subset),
                    power,
                    corrupts: false,
                    restart: Restart::Last(last),
                });
            }
        }
    }
    crashes
}

impl Case {
    /// Runs the case. `writes` turns the journal on. A violated guarantee is a panic.
    pub fn run(&self, scratch: &Path, writes: bool) -> Counts {
        journal::begin(writes);
        with_world(self.setup.plan(self.seed), scratch, |world| world.run_case(self.setup, self.crash))
    }
}
