//! Measures one cell in one scenario: a new server in new directories, and one load after the other.
//!
//! The Apache ZooKeeper server is kept from round to round. The JVM needs many requests to reach full speed, so it is
//! warmed up once.
//!
//! A server preallocates the next log segment while it fills the current one, and rolls over when that is full. One
//! load writes less than a segment, so each round starts at a different offset in the segment. Together, the rounds
//! include as much of this work as a server does until it has old segments to reuse.
//!
//! **Invariants**: each load begins when the disks are idle, so that nothing is left of the cell before. No server and
//! no directory is left behind.
//!
//! **Not here**: the order of the visits; what the results say.

use super::servers::Servers;
use super::testbed::Testbed;
use crate::commands::disks::analysis::hosts::MemberSample;
use crate::commands::disks::analysis::steady::{self, TimeSeries};
use crate::commands::disks::analysis::{metrics, snapshots};
use crate::commands::disks::plan::noise::Noise;
use crate::commands::disks::plan::options::DisksOptions;
use crate::commands::disks::plan::sampling::Sampling;
use crate::commands::disks::plan::{Cell, Scenario, Server};
use crate::commands::load;
use crate::commands::load::options::{LoadOptions, RunOptions};
use crate::commands::load::report::Outcome;
use crate::host::placement;
use corral_measure::load::intensity::Load;
use corral_measure::load::progress::Progress;
use corral_measure::load::workload::layout::Layout;
use corral_measure::load::workload::{Mix, PRODUCTION_MULTIS};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

/// The result of one load.
#[derive(Debug, Default)]
pub(crate) struct Measurement {
    pub round: metrics::Round,
    /// The members on other hosts.
    pub members: Vec<MemberSample>,
    /// Only in a steady run.
    pub time_series: Option<TimeSeries>,
    /// True if the disks did not become idle before it, because another program used them.
    pub was_disturbed: bool,
}

/// How long Apache's server is warmed up, with many requests at once.
const WARM_UP: Duration = Duration::from_secs(15);

/// An open loop may have enough writes in flight for this latency.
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
    pub testbed: &'a Testbed,
    pub cell: &'a Cell,
    /// Its index in the plan.
    pub index: usize,
    pub scenario: Scenario,
    pub loads: &'a [Load],
    pub samplings: &'a [Sampling],
}

/// Measures a subject. `kept` has the servers that continue from the round before. `filling` shows the progress while
/// the tree is filled. Each load adds its result to `results`.
///
/// # Errors
/// One line: why this cell cannot be measured.
pub(crate) fn measure(
    subject: Subject<'_>,
    options: &DisksOptions,
    round: Round,
    kept: &mut Option<Servers>,
    filling: Progress,
    stop: &Arc<AtomicBool>,
    results: &mut Vec<Measurement>,
) -> Result<(), String> {
    let is_java = matches!(subject.cell.server, Server::Apache(_));
    let is_new = kept.is_none();
    let servers = match kept.take() {
        Some(servers) => servers,
        None => subject.testbed.start(subject.cell, subject.scenario)?,
    };
    let base = base_options(options, subject.scenario);
    let driver = LoadDriver { subject, options, servers: &servers, base, stop };

    if is_new {
        let is_deep = options.tree == Layout::Deep;
        let flat_nodes = if is_deep { 0 } else { subject.scenario.nodes };
        driver.fill_flat_tree(flat_nodes, &filling)?;
        if is_deep {
            driver.fill_deep_tree(filling)?;
        }
    }
    if !is_java {
        servers.use_segment(round.segment_used, stop).map_err(|why| driver.explain(why))?;
    } else if is_new {
        driver.warm_up_jvm()?;
    }

    for (load, sampling) in subject.loads.iter().zip(subject.samplings) {
        driver.measure(*load, *sampling, round.seed, results)?;
    }

    if is_java {
        *kept = Some(servers);
    } else {
        servers.stop()?;
    }
    Ok(())
}

/// The options that all loads in a scenario have in common.
fn base_options(options: &DisksOptions, scenario: Scenario) -> LoadOptions {
    let mut base = LoadOptions {
        workload: options.workload.into(),
        value_size: options.value_size.into(),
        measures_writes_only: true,
        ..LoadOptions::plain()
    };

    // All loads share the deep tree. The flat tree only takes up memory, and each load has its own hot keys beside it.
    if options.tree == Layout::Deep {
        base.tree = Layout::Deep;
        base.keys = scenario.nodes;
        base.reuse = true;
    }
    base
}

/// The results of a load and its extensions so far.
#[derive(Default)]
struct Samples {
    outcomes: Vec<Outcome>,
    members: Vec<MemberSample>,
    ops: u64,
}

/// Runs loads against the servers of a subject.
struct LoadDriver<'a> {
    subject: Subject<'a>,
    options: &'a DisksOptions,
    servers: &'a Servers,
    base: LoadOptions,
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

    fn fill_deep_tree(&self, progress: Progress) -> Result<(), String> {
        load::prepare(&self.servers.hosts, &self.base, progress, self.stop).map_err(|why| self.explain(why))
    }

    fn warm_up_jvm(&self) -> Result<(), String> {
        let base = if self.options.tree == Layout::Deep {
            self.base.clone()
        } else {
            LoadOptions { workload: self.options.workload.into(), ..LoadOptions::plain() }
        };
        self.run(&LoadOptions { duration: WARM_UP, warmup: Duration::ZERO, outstanding: Some(64), ..base })?;
        Ok(())
    }

    /// Measures one load. If any write has succeeded, the result is added to `results` even after an error.
    fn measure(&self, load: Load, sampling: Sampling, seed: u64, results: &mut Vec<Measurement>) -> Result<(), String> {
        let Subject { cell, index, scenario, .. } = self.subject;
        let was_disturbed = !self.servers.settle(cell)?;

        let options = self.load_options(load, sampling, seed);
        let mut samples = Samples::default();
        let ended = self.servers.with_noise(scenario.noise, cell, || self.sample(&options, sampling, &mut samples));
        if samples.ops == 0 {
            let no_writes = self.explain(format!("no write succeeded under the load {load}"));
            ended?;
            return Err(no_writes);
        }

        let time_series = match samples.outcomes.last() {
            Some(outcome) if self.options.steady.is_some() => Some(TimeSeries::of(index, scenario, load, outcome)),
            _ => None,
        };
        let round = metrics::Round::of(&samples.outcomes);
        results.push(Measurement { round, members: samples.members, time_series, was_disturbed });
        ended
    }

    fn load_options(&self, load: Load, sampling: Sampling, seed: u64) -> LoadOptions {
        let mut run = RunOptions { server_pid: self.servers.pids(), ..LoadOptions::plain().run };
        if self.options.steady.is_some() {
            run.interval = steady::interval(sampling.min);
        }
        let plain = LoadOptions { warmup: self.options.warmup, seed, run, ..self.base.clone() };

        match load {
            Load::Closed { connections, outstanding } => {
                LoadOptions { connections, outstanding: Some(outstanding), ..plain }
            }
            // The rate is that of the writes.
            Load::Open(rate) if self.options.workload == Mix::Production => {
                plain.at_rate(rate / PRODUCTION_MULTIS, OPEN_LOOP_LATENCY)
            }
            Load::Open(rate) => plain.at_rate(rate, OPEN_LOOP_LATENCY),
        }
    }

    /// Runs a load, and extends it for as long as `sampling` requires.
    fn sample(&self, options: &LoadOptions, sampling: Sampling, samples: &mut Samples) -> Result<(), String> {
        let mut elapsed = Duration::ZERO;
        while !self.stop.load(Relaxed) {
            let mut next = sampling.next(samples.ops, elapsed);
            let needs_snapshot = self.subject.scenario.noise == Noise::Snapshots
                && snapshots::during(&samples.outcomes).is_none_or(|activity| activity.completed == 0);
            if needs_snapshot {
                next = next.or(sampling.extension(elapsed));
            }
            let Some(duration) = next else { break };

            let (outcome, members) = self.servers.observe(|| self.run(&LoadOptions { duration, ..options.clone() }))?;
            samples.members.extend(members);
            elapsed += duration;
            // Throughput counts replies, and latency counts requests. Both are needed.
            samples.ops += outcome.report.ops.min(outcome.latencies.len());
            samples.outcomes.push(outcome);
        }
        Ok(())
    }

    fn run(&self, options: &LoadOptions) -> Result<Outcome, String> {
        let run = || {
            let progress = if self.options.steady.is_some() { Progress::start() } else { Progress::hidden() };
            load::against(&self.servers.hosts, options, progress, self.stop).map_err(|why| self.explain(why))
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
