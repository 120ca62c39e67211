//! A deterministic simulator: it runs whole ensembles in one thread.
//! A seed reproduces a run. `corral-tool sim` is its command line.
//!
//! Every core of every member runs the production state machine (`corral_machine::event_loop`), with the engine's
//! log, snapshots and recovery, the codecs of packets, records and frames, and the workers that serve
//! clients. Network, disk and clock are simulated. After every step the simulator checks the guarantees R1 to R8
//! (listed in `client`, `history` and `world`) and the properties of ZAB. It also checks that a ready reply is never
//! delayed until a timer fires, that no core spins, that no member serves stale data, and that overload without an
//! injected fault never closes a connection between a leader and a learner.
//!
//! - [`plan`]: the faults of a run, drawn before the run begins. [`settings`]: its limits and sizes.
//! - [`aim`]: targeted (*aimed*) crashes, which a protocol state transition triggers.
//! - [`change`]: the reconfigurations that an operator requests. `configurations`: what all members must agree on about
//!   them.
//! - [`enumeration`]: tries every crash point during one synchronization of a learner.
//! - [`coverage`]: which coverage markers (*probes*) in the production code the runs have reached.
//! - `world`: the event queue with the virtual clock, and what each event does. `network`, `member` and `start` are its
//!   parts.
//! - `history`: what all members together must agree on. `client`: what each client is guaranteed.
//! - [`journal`]: one line per event.
//!
//! A failure is a panic: a failed check here, or an assertion in the production code.
//!
//! **Not here**: threads, sockets and real disks (`server/tests` covers them).
//!
//! # Example
//!
//! A short run of three servers, with the settings and faults of seed 1. Memory bounds are checked only if
//! [`corral_engine::disk::metered::Metered`] is the global allocator.
//!
//! ```
//! use corral_sim::plan::{Plan, Size};
//!
//! let size = Size { servers: 3, observers: 0, clients: 2, steps: 1000 };
//! let scratch = tempfile::tempdir().unwrap();
//!
//! // This panics if the ensemble violates a guarantee, or does not recover.
//! let counts = corral_sim::simulate(Plan::new(1, size), scratch.path(), false);
//! assert!(counts.commits > 0);
//! ```

pub mod aim;
pub mod change;
pub mod coverage;
pub mod enumeration;
pub mod journal;
pub mod plan;
pub mod settings;

mod client;
mod configurations;
mod history;
mod member;
mod network;
mod start;
mod votes;
mod world;

pub use world::Counts;

use coverage::Coverage;
use plan::Plan;
use std::fs;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use world::World;

/// The default number of steps (simulated events) in a run's fault-injection phase. A fault-free phase follows, in
/// which the ensemble must recover.
pub const DEFAULT_STEPS: u64 = 8000;

/// Calls `run` with each of the `run_ids`, which are seeds or indices of enumerated crash points, on several threads.
/// Returns the sums of all runs.
pub fn in_parallel(run_ids: Range<u64>, threads: usize, run: impl Fn(u64) -> Counts + Sync) -> (Counts, Coverage) {
    let run_ids = parking_lot::Mutex::new(run_ids);
    let sum = parking_lot::Mutex::new((Counts::default(), Coverage::default()));

    std::thread::scope(|scope| {
        for _ in 0..threads.max(1) {
            scope.spawn(|| {
                for run_id in std::iter::from_fn(|| run_ids.lock().next()) {
                    let counts = run(run_id);
                    sum.lock().0.add(&counts);
                }
                sum.lock().1.add(&Coverage::take());
            });
        }
    });
    sum.into_inner()
}

/// Simulates one run, with its disks in a new directory below `scratch`. `writes` turns the event journal on. A
/// violated guarantee is a panic.
pub fn simulate(plan: Plan, scratch: &Path, writes: bool) -> Counts {
    journal::begin(writes);
    journal::record(0, Duration::ZERO, None, || format!("{:?}, {:?}", plan.size, plan.settings));
    with_world(plan, scratch, World::run)
}

/// Calls `work` with a new world, whose disks are in a new directory below `scratch`.
fn with_world<R>(plan: Plan, scratch: &Path, work: impl FnOnce(&mut World) -> R) -> R {
    static NUMBER: AtomicU64 = AtomicU64::new(0);
    let dir = scratch.join(NUMBER.fetch_add(1, Ordering::Relaxed).to_string());
    fs::create_dir_all(&dir).expect("the directory for the disks is writable");
    let result = work(&mut World::new(plan, &dir));
    fs::remove_dir_all(&dir).expect("the directory for the disks is writable");
    result
}

impl Counts {
    fn add(&mut self, other: &Counts) {
        self.time += other.time;
        self.longest_commit_gap = self.longest_commit_gap.max(other.longest_commit_gap);
        self.longest_election = self.longest_election.max(other.longest_election);
        self.longest_time_until_all_serve = self.longest_time_until_all_serve.max(other.longest_time_until_all_serve);

        self.steps += other.steps;
        self.commits += other.commits;
        self.epochs += other.epochs;
        self.changes += other.changes;
        // Replies that the simulated clients received.
        self.answers += other.answers;
        self.extended_answers += other.extended_answers;
        self.partial_edits += other.partial_edits;
        self.process_crashes += other.process_crashes;
        self.aimed_crashes += other.aimed_crashes;
        self.truncations += other.truncations;
        self.snapshots += other.snapshots;
        self.log_ranges += other.log_ranges;
        self.lost_histories += other.lost_histories;
        self.corrupted_files += other.corrupted_files;
        // Corrupted files that a running server has replaced by itself.
        self.repairs += other.repairs;
        self.faults += other.faults;
    }
}
