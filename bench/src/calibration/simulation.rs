//! Runs `corral-bench disks` on simulated disks, in simulated time.
//!
//! **Invariant**: only the servers and the load generator are replaced. Options, scheduling, sampling, statistics and ranking are
//! those of production.

use super::disk::{Disk, Model, Spec, log_normal};
use crate::commands::disks::analysis::figures::Round;
use crate::commands::disks::run::comparison::Comparison;
use crate::commands::disks::run::sites::Sites;
use crate::commands::disks::run::testbed::Testbed;
use crate::commands::disks::run::visit::Measurement;
use crate::commands::disks::{DisksOptions, DisksReport, Load, Plan};
use crate::host::Machine;
use crate::statistics::histogram::histogram;
use crate::{Cli, Command};
use clap::Parser;
use hdrhistogram::Histogram;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use std::sync::atomic::AtomicBool;
use std::time::Duration;

/// The standard deviations of the logarithm of the noise: that which all cells share in a round, and that of one measurement.
const SHARED_NOISE: f64 = 0.2;
const OWN_NOISE: f64 = 0.05;

/// A command line, and one disk for each of its cells.
pub(super) struct Simulation {
    pub options: DisksOptions,
    pub plan: Plan,
    specs: Vec<Spec>,
    is_noisy: bool,
    /// If set, it collects the first cell's latencies under the first load, with the same weight for every round of every run.
    pub population: Option<Histogram<u64>>,
}

impl Simulation {
    pub(super) fn new(arguments: &str, specs: &[Spec], is_noisy: bool) -> Simulation {
        let cli = Cli::parse_from(format!("corral-bench disks {arguments}").split(' '));
        let Command::Disks(options) = cli.command else { unreachable!() };
        let mut plan = options.plan().unwrap();
        // A host with many cores would have a third default load.
        plan.loads.truncate(2);
        Simulation { options: options.resolved(), plan, specs: specs.to_vec(), is_noisy, population: None }
    }

    pub(super) fn run(&mut self, seed: u64) -> DisksReport {
        let mut random = SmallRng::seed_from_u64(!seed);
        let mut disks: Vec<Disk> = self.specs.iter().map(|spec| Disk::new(*spec, random.random())).collect();
        let mut visits_left: Vec<i32> = disks.iter().map(|_| random.random_range(4..10)).collect();
        let (noise_seed, stop, mut latencies) = (random.random::<u64>(), AtomicBool::new(false), histogram());
        let mut comparison = Comparison::new(&self.options, &self.plan, Testbed::Local(Sites::default()), seed, &stop);
        comparison.run(None, &mut |subject, round, _, _, results| {
            let (disk, left) = (&mut disks[subject.index], &mut visits_left[subject.index]);
            *left -= 1;
            if self.specs[subject.index].0 == Model::Fails && (*left == 0 || *left < 0 && seed % 2 == 1) {
                return Err("the server was killed".to_owned());
            }
            let shared = log_normal(&mut SmallRng::seed_from_u64(noise_seed ^ round.seed), SHARED_NOISE);
            for load in subject.loads {
                let noise = if self.is_noisy { shared * log_normal(&mut random, OWN_NOISE) } else { 1.0 };
                let (mut elapsed, mut replies) = (Duration::ZERO, 0);
                latencies.reset();
                while let Some(duration) = self.options.sampling().next(replies, elapsed) {
                    replies += generate(*load, disk, noise, duration.as_secs_f64(), &mut latencies);
                    elapsed += duration;
                }
                if let Some(all) =
                    self.population.as_mut().filter(|_| subject.index == 0 && *load == self.plan.loads[0])
                {
                    for it in latencies.iter_recorded() {
                        all.saturating_record_n(it.value_iterated_to(), (it.count_at_value() << 32) / latencies.len());
                    }
                }
                let round = Round::new(&latencies, replies as f64 / elapsed.as_secs_f64());
                results.push(Measurement { round, ..Measurement::default() });
            }
            Ok(())
        });
        comparison.report(Machine::default(), Vec::new()).with_warnings()
    }
}

/// Runs a load against a server with group commit. Returns the number of replies within `seconds`.
fn generate(load: Load, disk: &mut Disk, noise: f64, seconds: f64, latencies: &mut Histogram<u64>) -> u64 {
    disk.resume();
    let (mut now, mut due, mut replies) = (0.0_f64, 0.0, 0);
    while due < seconds {
        let start = now.max(due);
        now = start + disk.commit(noise);
        while due <= start && due < seconds {
            let (count, next) = match load {
                Load::Closed { connections, outstanding } => ((connections * outstanding) as u64, now),
                Load::Open(rate) => (1, due + 1.0 / rate),
            };
            latencies.saturating_record_n(((now - due) * 1e9) as u64, count);
            replies += if now < seconds { count } else { 0 };
            due = next;
        }
    }
    replies
}
