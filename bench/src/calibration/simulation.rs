//! Runs `corral-bench disks` on simulated disks, in simulated time.
//!
//! **Invariant**: only the servers and the load generator are replaced. Options, scheduling, sampling, statistics and
//! ranking are those of production.

use super::disk::{BATCH_MAX, Disk, Model, Spec, log_normal};
use crate::cli::arguments::parse_options;
use crate::commands::disks::DisksOptions;
use crate::commands::disks::run::comparison::Comparison;
use crate::commands::disks::run::target_dirs::TargetDirs;
use crate::host::Machine;
use crate::results::disks::DisksReport;
use crate::results::disks::headroom::{Objective, Step};
use crate::results::disks::metrics::Round;
use crate::results::disks::plan::Plan;
use crate::results::disks::ranking::CellReport;
use corral_measure::load::intensity::Load;
use corral_measure::statistics::latencies::Distribution;
use hdrhistogram::Histogram;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::sync::atomic::AtomicBool;
use std::time::Duration;

/// The standard deviations of the logarithm of the noise: that which all cells share in a round, and that of one
/// measurement.
const SHARED_NOISE: f64 = 0.2;
const OWN_NOISE: f64 = 0.05;

/// A command line, and one disk for each of its cells.
pub(super) struct Simulation {
    pub options: DisksOptions,
    pub plan: Plan,
    specs: Vec<Spec>,
    is_noisy: bool,
    /// The machine pauses while the first cell is measured.
    pub has_pauses: bool,
    /// If set, it collects the first cell's latencies under the first load, with the same weight for every round of
    /// every run.
    pub population: Option<Histogram<u64>>,
}

impl Simulation {
    pub(super) fn new(arguments: &str, specs: &[Spec], is_noisy: bool) -> Simulation {
        let options: DisksOptions = parse_options(arguments).unwrap();
        let mut plan = options.plan().unwrap();
        // A host with many cores would have a third default load.
        plan.loads.truncate(2);
        Simulation {
            options: options.resolved(),
            plan,
            specs: specs.to_vec(),
            is_noisy,
            population: None,
            has_pauses: false,
        }
    }

    pub(super) fn run(&mut self, seed: u64) -> DisksReport {
        let mut random = SmallRng::seed_from_u64(!seed);
        let mut disks: Vec<Disk> = self.specs.iter().map(|spec| Disk::new(*spec, random.random())).collect();
        if self.plan.objective.is_some() {
            disks[0].batch_max = BATCH_MAX;
        }
        disks[0].pauses = self.has_pauses.then(Vec::new);
        let mut visits_left: Vec<i32> = disks.iter().map(|_| random.random_range(4..10)).collect();
        let noise_seed: u64 = random.random();
        let stop = AtomicBool::new(false);
        let mut latencies = Recorder::default();

        let mut comparison = Comparison::new(&self.options, &self.plan, testbed(&self.plan), seed, &stop);
        comparison.run(None, |_| (), &mut |subject, round, _, _, results| {
            let disk = &mut disks[subject.index];
            let left = &mut visits_left[subject.index];
            *left -= 1;
            if self.specs[subject.index].0 == Model::Fails && (*left == 0 || *left < 0 && seed % 2 == 1) {
                return Err("the server was killed".to_owned());
            }

            let shared = log_normal(&mut SmallRng::seed_from_u64(noise_seed ^ round.seed), SHARED_NOISE);
            for (load, sampling) in subject.loads.iter().zip(subject.samplings) {
                let noise = if self.is_noisy { shared * log_normal(&mut random, OWN_NOISE) } else { 1.0 };
                let mut elapsed = Duration::ZERO;
                let mut replies = 0;
                while let Some(duration) = sampling.next(replies, elapsed) {
                    replies += generate(*load, disk, noise, duration.as_secs_f64(), &mut latencies);
                    elapsed += duration;
                }

                let recorder = &mut latencies;
                let latencies = recorder.take();
                if subject.index == 0
                    && *load == self.plan.loads[0]
                    && let Some(population) = &mut self.population
                {
                    let total: u64 = latencies.iter().map(|(_, count)| count).sum();
                    for (ns, count) in &latencies {
                        population.saturating_record_n(*ns, (count << 32) / total);
                    }
                }

                let mut round = Round::new(&latencies, replies, elapsed.as_secs_f64());
                round.pauses_s = disk.pauses.as_mut().map(std::mem::take).unwrap_or_default();
                if let Some(search) = subject.search {
                    let Objective { rate_per_s, p99_us } = search.objective;
                    let step = |rate, duration: Duration| {
                        generate(Load::Open(rate), disk, noise, duration.as_secs_f64(), recorder);
                        Ok(judged(rate, Distribution::new(&recorder.take()), p99_us))
                    };
                    let first = judged(rate_per_s, round.latencies.clone(), p99_us);
                    round.search = Some(search.continued(first, sampling.min, step)?);
                }
                results.push(round);
            }
            Ok(())
        });

        comparison.report(Machine::default()).concluded()
    }
}

fn testbed(plan: &Plan) -> Box<TargetDirs> {
    let mut target_dirs = TargetDirs::default();
    target_dirs.cells = plan.cells.iter().map(CellReport::new).collect();
    Box::new(target_dirs)
}

/// The latencies of an open loop, and whether their p99 meets the limit.
fn judged(rate_per_s: f64, latencies: Distribution, limit_us: f64) -> Step {
    let held = latencies.quantile_ns(0.99) as f64 <= limit_us * 1e3;
    Step { rate_per_s, latencies, held, is_excused: false }
}

/// A histogram with a resolution of 0.4 %. Scanning an HdrHistogram would take most of the time of a simulated run.
#[derive(Default)]
struct Recorder(Vec<u64>);

impl Recorder {
    /// A bucket is the exponent of a float and the first eight bits of its mantissa.
    const SHIFT: u32 = 15;
    const FIRST: u32 = 1e-5_f32.to_bits() >> Self::SHIFT;

    fn record(&mut self, seconds: f64, count: u64) {
        let bucket = ((seconds as f32).to_bits() >> Self::SHIFT).saturating_sub(Self::FIRST) as usize;
        if bucket >= self.0.len() {
            self.0.resize(bucket + 1, 0);
        }
        self.0[bucket] += count;
    }

    /// The latencies in ns, each with its count.
    fn take(&mut self) -> Vec<(u64, u64)> {
        let buckets = (Self::FIRST..).zip(self.0.drain(..)).filter(|(_, count)| *count > 0);
        buckets.map(|(bucket, count)| ((f32::from_bits(bucket << Self::SHIFT) * 1e9) as u64, count)).collect()
    }
}

/// Runs a load against a server with group commit. Returns the number of replies within `seconds`.
fn generate(load: Load, disk: &mut Disk, noise: f64, seconds: f64, latencies: &mut Recorder) -> u64 {
    disk.resume();

    let mut now = 0.0_f64;
    let mut due = 0.0;
    let mut replies = 0;
    while due < seconds {
        let start = now.max(due);
        disk.idle(start - now);
        now = start + disk.commit(noise);
        let mut batch = 0;
        while due <= start && due < seconds && batch < disk.batch_max {
            batch += 1;
            let (count, next) = match load {
                Load::Closed { connections, outstanding } => ((connections * outstanding) as u64, now),
                Load::Open(rate) => (1, due + 1.0 / rate),
            };
            latencies.record(now - due, count);
            if now < seconds {
                replies += count;
            }
            due = next;
        }
    }
    replies
}

#[test]
fn a_failed_measurement_is_repeated_and_erases_no_round() {
    let mut simulation =
        Simulation::new("/a /b --duration 1s", &[(Model::Fails, 0.001), (Model::Constant, 0.005)], false);
    let [once, for_good] = [0, 1].map(|seed| simulation.run(seed));
    let rounds = |report: &DisksReport| report.tables[0].row(0).unwrap().rounds.p50_us.len();
    assert_eq!((rounds(&once), once.retries.len(), once.advice.unwrap().cell), (10, 1, 0));
    assert!((2..8).contains(&rounds(&for_good)) && for_good.failures.len() == 1 && for_good.advice.is_none());
}

#[test]
fn an_interrupted_pass_counts_for_no_cell() {
    let Simulation { options, plan, .. } = Simulation::new("/a /b --load 1x1", &[], false);
    let stop = AtomicBool::new(false);
    let mut visits = 0;
    let mut comparison = Comparison::new(&options, &plan, testbed(&plan), 1, &stop);
    comparison.run(None, |_| (), &mut |_, _, _, _, results| {
        visits += 1;
        stop.store(visits == 6, std::sync::atomic::Ordering::Relaxed);
        results.push(Round::new(&[(1_000, 10)], 10, 1.0));
        Ok(())
    });
    let report = comparison.report(Machine::default());
    assert_eq!((report.parameters.rounds, report.measurements, report.interrupted), (2, 4, true));
}

#[test]
fn a_steady_run_recommends_the_disk_that_keeps_its_speed() {
    let report =
        Simulation::new("/a /b --steady 30s", &[(Model::Throttled, 0.001), (Model::Constant, 0.003)], false).run(1);
    assert_eq!((report.tables[0].rows[0].cell, report.advice.unwrap().cell), (0, 1));
}

#[test]
fn the_luckiest_mode_of_a_freezing_disk_does_not_win() {
    let specs = [[(Model::Freezes, 0.0003); 6], [(Model::Constant, 0.002); 6]].concat();
    let mut simulation = Simulation::new("--log-dir /a --log-dir /b --load 1x1 --duration 400ms", &specs, true);
    assert!((0..5).all(|seed| simulation.run(seed).advice.unwrap().cell >= 6));
}

#[test]
fn the_luckiest_mode_of_a_disk_with_rare_stalls_has_a_caveat() {
    let specs = [[(Model::RareStalls, 0.0003); 6], [(Model::Constant, 0.002); 6]].concat();
    let mut simulation = Simulation::new("--log-dir /a --log-dir /b --load 1x1 --duration 400ms", &specs, true);
    let stalled = (0..5)
        .map(|seed| simulation.run(seed))
        .filter(|report| report.tables[0].rows.iter().any(|row| row.metrics.max_us > 250e3));
    let are_warned: Vec<bool> =
        stalled.map(|report| super::has_caveat(&report) || report.advice.unwrap().cell >= 6).collect();
    assert!(are_warned.len() >= 3 && !are_warned.contains(&false), "{are_warned:?}");
}

#[test]
fn the_verdict_on_an_objective_opens_with_the_answer() {
    let specs = [(Model::Constant, 0.002), (Model::Freezes, 0.001)];
    for (options, code, start) in [
        ("--p99 20ms", 0, "PASSED: /a holds 500 writes/s with a p99 below 20 ms. With 500 writes/s, /a has a p99 of "),
        ("--p99 1ms", 1, "FAILED: no configuration holds 500 writes/s with a p99 below 1 ms; the best p99 is 2 ms. "),
        (
            "--p99 20ms --rounds 3",
            3,
            "UNDECIDED: no configuration is proven to hold 500 writes/s with a p99 below 20 ms; ",
        ),
    ] {
        let report = Simulation::new(&format!("/a /b --load 500/s {options}"), &specs, false).run(1);
        let document = report.document();
        let verdict = format!("{}. {}", document.headline, document.lead);
        assert!(verdict.starts_with(start), "{verdict}");
        assert_eq!(report.status().exit_code(), code);
        assert_eq!(document.summary.table.rows[1][5..7], ["fails", "none"]);
        assert_eq!(document.summary.chart.0.matches("<polyline").count(), 2);
    }
}
