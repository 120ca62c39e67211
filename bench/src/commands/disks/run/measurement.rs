//! Measures one cell in one scenario: a new server in new directories, and one load after the other.
//!
//! The Apache ZooKeeper server is kept from round to round. The JVM needs many requests to reach full speed, so it is
//! warmed up once.
//!
//! A server preallocates the next log segment while it fills the current one, and rolls over when that is full. One
//! load writes less than a segment, so each round starts at a different offset in the segment. Together, the rounds
//! include as much of this work as a server does until it has old segments to reuse.
//!
//! With an objective, a new server is aged instead: it writes until it has purged a snapshot, and so recycles segments
//! and frees blocks as one that has run for long.
//!
//! **Invariants**: each load begins when the disks are idle, so that nothing is left of the cell before. No server and
//! no directory is left behind.
//!
//! **Not here**: the order of the visits; what the results say.

use super::servers::{Launcher, Servers};
use crate::cli::progress::Progress;
use crate::commands::disks::options::DisksOptions;
use crate::commands::load;
use crate::commands::load::plan::LoadPlan;
use crate::host::placement;
use crate::results::disks::headroom::{Search, Step};
use crate::results::disks::hosts::MemberSample;
use crate::results::disks::noise::Noise;
use crate::results::disks::plan::{Cell, Scenario, Server};
use crate::results::disks::sampling::Sampling;
use crate::results::disks::steady::{self, TimeSeries};
use crate::results::disks::{metrics, snapshots};
use crate::results::load::sweep::Point;
use crate::results::load::threshold::Limits;
use crate::results::load::{Kind, Outcome};
use corral_measure::load::intensity::Load;
use corral_measure::load::plan::Arrivals;
use corral_measure::load::worker::OpenLoop;
use corral_measure::load::workload::layout::Layout;
use corral_measure::load::workload::{Mix, PRODUCTION_MULTIS};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// How long Apache's server is warmed up, with many requests at once.
const WARM_UP: Duration = Duration::from_secs(15);

/// A server that keeps three snapshots purges one after this number.
const AGING_SNAPSHOTS: u64 = 4;
/// With values of this size, the writes between these snapshots fill a few segments.
const AGING_VALUE_BYTES: usize = 700;
/// Aging runs in loads of this length, for three times the duration of the main load, but at most for this time.
const AGING_BURST: Duration = Duration::from_millis(500);
const AGING_MAX: Duration = Duration::from_secs(60);

/// An open loop may have enough writes in flight for this latency, or for that of `--p99`.
const OPEN_LOOP_LATENCY: Duration = Duration::from_millis(500);

/// What differs between rounds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Round {
    /// Decides the requests.
    pub seed: u64,
    /// The part of a log segment that is in use when the first load begins.
    pub segment_used: f64,
}

/// The subject of a measurement: `cell` on `testbed` in `scenario`, under each of `loads`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Subject<'a> {
    pub testbed: &'a dyn Launcher,
    pub cell: &'a Cell,
    /// Its index in the plan.
    pub index: usize,
    pub scenario: Scenario,
    pub loads: &'a [Load],
    pub samplings: &'a [Sampling],
    /// The search for the highest rate, which continues after the first of these loads.
    pub search: Option<&'a Search>,
}

/// Measures a subject. `kept` has the servers that continue from the round before. `filling` shows the progress while
/// the tree is filled. Each load adds its result to `results`.
pub(crate) fn measure(
    subject: Subject<'_>,
    options: &DisksOptions,
    round: Round,
    kept: &mut Option<Servers>,
    filling: Progress,
    stop: &Arc<AtomicBool>,
    results: &mut Vec<metrics::Round>,
) -> Result<(), String> {
    let is_java = matches!(subject.cell.server, Server::Apache(_));
    let is_new = kept.is_none();
    let servers = match kept.take() {
        Some(servers) => servers,
        None => subject.testbed.start(subject.cell, subject.scenario)?,
    };
    let base = base_plan(options, subject.scenario);
    let driver = LoadDriver { subject, options, servers: &servers, base, stop };

    if is_new {
        let is_deep = options.tree == Layout::Deep;
        let flat_nodes = if is_deep { 0 } else { subject.scenario.nodes };
        driver.fill_flat_tree(flat_nodes, &filling)?;
        if is_deep {
            load::prepare(&servers.hosts, &driver.base, filling, stop).map_err(|why| driver.explain(why))?;
        }
    }
    let mut aging_timed_out = false;
    if !is_java && subject.search.is_some() {
        aging_timed_out = !driver.age((subject.samplings[0].min * 3).min(AGING_MAX))?;
    } else if !is_java {
        servers.use_segment(round.segment_used, stop).map_err(|why| driver.explain(why))?;
    } else if is_new {
        driver.warm_up_jvm()?;
    }

    for (nth, (load, sampling)) in subject.loads.iter().zip(subject.samplings).enumerate() {
        let outcomes = driver.measure(*load, *sampling, round.seed, results)?;
        if let (0, Some(search), Some(result)) = (nth, subject.search, results.last_mut()) {
            let first = driver.judge(search.objective.rate_per_s, outcomes, result);
            let step = |rate, duration| driver.step(rate, duration, round.seed, result);
            result.search = Some(search.continued(first, sampling.min, step)?);
            result.aging_timed_out = aging_timed_out;
        }
    }

    if is_java {
        *kept = Some(servers);
    } else {
        servers.stop()?;
    }
    Ok(())
}

/// What all loads in a scenario have in common.
fn base_plan(options: &DisksOptions, scenario: Scenario) -> LoadPlan {
    // The servers never restart, and reading the nodes would lengthen every round.
    let mut plan = LoadPlan { checks_writes: false, ..LoadPlan::default() };
    plan.shape.mix = options.workload.into();
    plan.shape.values = options.value_size.into();
    plan.shape.measures_writes_only = true;
    // All loads share the deep tree. The flat tree only takes up memory, and each load has its own hot keys beside it.
    if options.tree == Layout::Deep {
        plan.shape.tree = Layout::Deep;
        plan.shape.keys = scenario.nodes;
        plan.reuse = true;
    }
    plan
}

/// The results of a load and its extensions so far.
#[derive(Default)]
struct Samples {
    outcomes: Vec<Outcome>,
    members: Vec<MemberSample>,
    ops: u64,
    was_disturbed: bool,
}

struct LoadDriver<'a> {
    subject: Subject<'a>,
    options: &'a DisksOptions,
    servers: &'a Servers,
    base: LoadPlan,
    stop: &'a Arc<AtomicBool>,
}

impl LoadDriver<'_> {
    fn fill_flat_tree(&self, nodes: usize, progress: &Progress) -> Result<(), String> {
        // The line would only flicker without nodes to create.
        let progress = if nodes > 0 { progress } else { &Progress::hidden() };
        load::fill(&self.servers.hosts, nodes, self.options.value_size, progress, self.stop)
            .map_err(|why| self.explain(why))?;
        progress.clear();
        Ok(())
    }

    fn warm_up_jvm(&self) -> Result<(), String> {
        let mut plan = LoadPlan { duration: WARM_UP, warmup: Duration::ZERO, outstanding: 64, ..self.base.clone() };
        if self.options.tree == Layout::Flat {
            plan.shape.values = LoadPlan::default().shape.values;
        }
        self.run(&plan)?;
        Ok(())
    }

    /// Writes until the server has purged a snapshot. Returns false if that takes longer than `limit`.
    #[expect(clippy::disallowed_methods, reason = "aging has a time limit")]
    fn age(&self, limit: Duration) -> Result<bool, String> {
        let deadline = Instant::now() + limit;
        let mut plan = LoadPlan {
            duration: (limit / 8).min(AGING_BURST),
            warmup: Duration::ZERO,
            connections: 16,
            outstanding: 64,
            checks_writes: false,
            ..LoadPlan::default()
        };
        plan.shape.values = AGING_VALUE_BYTES.into();

        let mut outcomes = Vec::new();
        while Instant::now() < deadline && !self.stop.load(Relaxed) {
            outcomes.push(self.run(&plan)?);
            if snapshots::during(&outcomes).is_some_and(|activity| activity.completed >= AGING_SNAPSHOTS) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Measures one step of the search, which follows `round`.
    fn step(&self, rate_per_s: f64, duration: Duration, seed: u64, round: &mut metrics::Round) -> Result<Step, String> {
        let mut samples = Samples::default();
        self.sample_when_idle(Load::Open(rate_per_s), Sampling { min: duration, max: duration }, seed, &mut samples)?;
        if samples.ops == 0 {
            return Ok(Step::unanswered(rate_per_s, duration, self.stop.load(Relaxed)));
        }

        let own = self.summary(&samples);
        // A step may overload the server on purpose, which explains all its other warnings and its failed writes.
        round.problems.extend(own.problems.get(&Kind::SharedDisk));
        Ok(self.judge(rate_per_s, samples.outcomes, &own))
    }

    /// Judges the loads at one rate, which `round` sums up.
    fn judge(&self, rate_per_s: f64, outcomes: Vec<Outcome>, round: &metrics::Round) -> Step {
        let limits = Limits { p99: self.options.p99, thresholds: Vec::new() };
        let judged = outcomes.into_iter().map(|outcome| Point::new(outcome.report, rate_per_s, &limits));
        // A part with too few writes for a p99 is no miss. Its latencies still count.
        let missed: Vec<Point> = judged.filter(|point| !point.held && point.undecided.is_none()).collect();
        let is_excused = self.stop.load(Relaxed)
            || round.problems.contains(&Kind::SharedDisk)
            || missed.iter().all(|point| point.generator_was_limit);
        Step { rate_per_s, latencies: round.latencies.clone(), held: missed.is_empty(), is_excused }
    }

    /// Measures one load. If any write has succeeded, the result is added to `results` even after an error.
    fn measure(
        &self,
        load: Load,
        sampling: Sampling,
        seed: u64,
        results: &mut Vec<metrics::Round>,
    ) -> Result<Vec<Outcome>, String> {
        let mut samples = Samples::default();
        let ended = self.sample_when_idle(load, sampling, seed, &mut samples);
        if samples.ops == 0 {
            return ended.and(Err(self.explain(format!("no write succeeded under the load {load}"))));
        }

        let mut round = self.summary(&samples);
        let steady = samples.outcomes.last().filter(|_| self.options.steady.is_some());
        round.time_series =
            steady.map(|outcome| TimeSeries::of(self.subject.index, self.subject.scenario, load, outcome));
        round.members = samples.members;
        round.was_disturbed = samples.was_disturbed;
        results.push(round);
        ended.map(|()| samples.outcomes)
    }

    fn sample_when_idle(&self, load: Load, sampling: Sampling, seed: u64, samples: &mut Samples) -> Result<(), String> {
        let Subject { cell, scenario, .. } = self.subject;
        samples.was_disturbed = !self.servers.settle(cell)?;
        let plan = self.plan(load, sampling, seed);
        self.servers.with_noise(scenario.noise, cell, || self.sample(&plan, sampling, samples))
    }

    fn summary(&self, samples: &Samples) -> metrics::Round {
        let mut round = metrics::Round::of(&samples.outcomes);
        if matches!(self.subject.scenario.noise, Noise::Writer(_) | Noise::Filler) {
            round.problems.remove(&Kind::SharedDisk);
        }
        round
    }

    fn plan(&self, load: Load, sampling: Sampling, seed: u64) -> LoadPlan {
        let mut plan = LoadPlan { warmup: self.options.warmup, server_pids: self.servers.pids(), ..self.base.clone() };
        plan.shape.seed = seed;
        if self.options.steady.is_some() {
            plan.interval = steady::interval(sampling.min);
        }

        match load {
            Load::Closed { connections, outstanding } => LoadPlan { connections, outstanding, ..plan },
            Load::Open(writes_per_s) => {
                let rate =
                    writes_per_s / if self.options.workload == Mix::Production { PRODUCTION_MULTIS } else { 1.0 };
                plan.at_rate(
                    OpenLoop { rate, arrivals: Arrivals::Constant },
                    self.options.p99.unwrap_or(OPEN_LOOP_LATENCY),
                )
            }
        }
    }

    /// Runs a load, and extends it for as long as `sampling` requires.
    fn sample(&self, plan: &LoadPlan, sampling: Sampling, samples: &mut Samples) -> Result<(), String> {
        let mut elapsed = Duration::ZERO;
        while !self.stop.load(Relaxed) {
            let mut next = sampling.next(samples.ops, elapsed);
            let needs_snapshot = self.subject.scenario.noise == Noise::Snapshots
                && snapshots::during(&samples.outcomes).is_none_or(|activity| activity.completed == 0);
            if needs_snapshot {
                next = next.or(sampling.extension(elapsed));
            }
            let Some(duration) = next else { break };

            let (outcome, members) = self.servers.observe(|| self.run(&LoadPlan { duration, ..plan.clone() }))?;
            samples.members.extend(members);
            elapsed += duration;
            // Throughput counts replies, and latency counts requests. Both are needed.
            samples.ops += outcome.report.ops.min(outcome.latencies.len());
            samples.outcomes.push(outcome);
        }
        Ok(())
    }

    fn run(&self, plan: &LoadPlan) -> Result<Outcome, String> {
        let run = || {
            let progress = if self.options.steady.is_some() { Progress::start() } else { Progress::hidden() };
            load::against(&self.servers.hosts, plan, progress, self.stop).map_err(|why| self.explain(why))
        };

        // The generator shares the NUMA node of a single local server, so that its distance is the same for all disks.
        let cell = self.subject.cell;
        if self.servers.pids().len() == 1 { placement::near_log(&cell.log_dir, &cell.settings(), run) } else { run() }
    }

    /// If a server failed, its last line is the cause of the client's error.
    fn explain(&self, why: String) -> String {
        match self.servers.last_line() {
            Some(line) => format!("{why} ({line})"),
            None => why,
        }
    }
}
