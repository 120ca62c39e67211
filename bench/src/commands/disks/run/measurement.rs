//! Measures one cell in one scenario: a new server in new directories, and one load after the other.
//!
//! The Apache ZooKeeper server is kept from round to round. The JVM needs many requests to reach full speed, so it is
//! warmed up once.
//!
//! A server preallocates the next log segment while it fills the current one, and rolls over when that is full. One
//! load writes less than a segment, so each round starts at a different offset in the segment. Together, the rounds
//! include as much of this work as a server does until it has old segments to reuse.
//!
//! **Invariants**: each load begins when the disks are idle, so that nothing is left of the cell before. No server and no
//! directory is left behind.
//!
//! **Not here**: the order of the visits; what the results say.

use super::servers::Servers;
use super::testbed::Testbed;
use crate::commands::disks::analysis::hosts::MemberSample;
use crate::commands::disks::analysis::steady::{self, TimeSeries};
use crate::commands::disks::analysis::{figures, snapshots};
use crate::commands::disks::plan::noise::Noise;
use crate::commands::disks::plan::options::DisksOptions;
use crate::commands::disks::plan::sampling::Sampling;
use crate::commands::disks::plan::{Cell, Scenario, Server};
use crate::commands::load;
use crate::commands::load::options::{LoadOptions, RunOptions};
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
    pub round: figures::Round,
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

/// Measures a subject. `kept` has the servers that continue from the round before. `filling` shows the progress while the tree
/// is filled. Each load adds its result to `results`.
///
/// # Errors
/// One line: why this cell cannot be measured.
pub(crate) fn measure(
    Subject { testbed, cell, index, scenario, loads, samplings }: Subject<'_>,
    options: &DisksOptions,
    round: Round,
    kept: &mut Option<Servers>,
    filling: Progress,
    stop: &Arc<AtomicBool>,
    results: &mut Vec<Measurement>,
) -> Result<(), String> {
    let is_java = matches!(cell.server, Server::Apache(_));
    let is_new = kept.is_none();
    let servers = kept.take().map_or_else(|| testbed.start(cell, scenario), Ok)?;
    let pids = servers.pids();
    // If a server failed, its last line is the cause of the client's error.
    let explain = |why: String| servers.last_line().map_or(why.clone(), |line| format!("{why} ({line})"));
    let progress = || if options.steady.is_some() { Progress::start() } else { Progress::hidden() };
    let run = |load: &LoadOptions| {
        let run = || load::against(&servers.hosts, load, progress(), stop).map_err(explain);
        // The generator shares the NUMA node of a single local server, so that its distance is the same for all disks.
        if pids.len() == 1 { placement::near_log(&cell.log_dir, &cell.settings(), run) } else { run() }
    };
    // All loads share the deep tree. The flat tree only takes up memory, and each load has its own hot keys beside it.
    let is_deep = options.tree == Layout::Deep;
    let mut base = LoadOptions {
        workload: options.workload.into(),
        value_size: options.value_size.into(),
        measures_writes_only: true,
        ..LoadOptions::plain()
    };
    if is_deep {
        (base.tree, base.keys, base.reuse) = (Layout::Deep, scenario.nodes, true);
    }
    if is_new {
        let flat_nodes = if is_deep { 0 } else { scenario.nodes };
        // The line would only flicker without nodes to create.
        let shown = if flat_nodes > 0 { &filling } else { &Progress::hidden() };
        load::fill(&servers.hosts, flat_nodes, options.value_size, shown, stop).map_err(explain)?;
        shown.clear();
        if is_deep {
            load::prepare(&servers.hosts, &base, filling, stop).map_err(explain)?;
        }
    }
    if !is_java {
        servers.use_segment(round.segment_used, stop).map_err(explain)?;
    }
    if is_new && is_java {
        let warm_up = if is_deep {
            base.clone()
        } else {
            LoadOptions { workload: options.workload.into(), ..LoadOptions::plain() }
        };
        run(&LoadOptions { duration: WARM_UP, warmup: Duration::ZERO, outstanding: Some(64), ..warm_up })?;
    }
    for (load, sampling) in loads.iter().zip(samplings) {
        let was_disturbed = !servers.settle(cell)?;
        let run_options = LoadOptions::plain().run;
        let interval = options.steady.as_ref().map_or(run_options.interval, |_| steady::interval(sampling.min));
        let plain = LoadOptions {
            warmup: options.warmup,
            seed: round.seed,
            run: RunOptions { server_pid: pids.clone(), interval, ..run_options },
            ..base.clone()
        };
        let load_options = match *load {
            Load::Closed { connections, outstanding } => {
                LoadOptions { connections, outstanding: Some(outstanding), ..plain }
            }
            // The rate is that of the writes.
            Load::Open(rate) if options.workload == Mix::Production => {
                plain.at_rate(rate / PRODUCTION_MULTIS, OPEN_LOOP_LATENCY)
            }
            Load::Open(rate) => plain.at_rate(rate, OPEN_LOOP_LATENCY),
        };
        let (mut outcomes, mut samples, mut ops, mut elapsed) = (Vec::new(), Vec::new(), 0, Duration::ZERO);
        let ended = servers.with_noise(scenario.noise, cell, || {
            while !stop.load(Relaxed) {
                let mut next = sampling.next(ops, elapsed);
                if scenario.noise == Noise::Snapshots && snapshots::during(&outcomes).is_none_or(|it| it.completed == 0)
                {
                    next = next.or(sampling.extension(elapsed));
                }
                let Some(duration) = next else { break };

                let (outcome, members) = servers.observe(|| run(&LoadOptions { duration, ..load_options.clone() }))?;
                samples.extend(members);
                elapsed += duration;
                // Throughput counts replies, and latency counts requests. Both are needed.
                ops += outcome.report.ops.min(outcome.latencies.len());
                outcomes.push(outcome);
            }
            Ok(())
        });
        if ops == 0 {
            return ended.and(Err(explain(format!("no write succeeded under the load {load}"))));
        }
        let steady = outcomes.last().filter(|_| options.steady.is_some());
        let time_series = steady.map(|outcome| TimeSeries::of(index, scenario, *load, outcome));
        results.push(Measurement {
            round: figures::Round::of(&outcomes),
            members: samples,
            time_series,
            was_disturbed,
        });
        ended?;
    }
    if is_java {
        *kept = Some(servers);
    } else {
        servers.stop()?;
    }
    Ok(())
}
