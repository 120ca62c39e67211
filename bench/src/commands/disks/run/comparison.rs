//! Schedules the measurements of a comparison pass by pass, and collects their results.
//!
//! **Invariants**: an interrupted pass counts for no cell, except in a steady run, which compares nothing within
//! rounds. A failed measurement is repeated once. If that fails too, the cell is not measured any more, and keeps its
//! completed rounds.
//!
//! **Not here**: one measurement, which the caller supplies ([`super::measurement`], or a simulated disk).

use super::live::Live;
use super::measurement::{Round, Subject};
use super::servers::{Launcher, Servers};
use crate::cli::command_line;
use crate::cli::output::SCHEMA;
use corral_measure::messages::value_name;

use crate::cli::progress::Progress;
use crate::commands::disks::options::DisksOptions;
use crate::commands::disks::order::{Pass, passes};
use crate::host::Machine;
use crate::results::disks::headroom::Search;
use crate::results::disks::metrics::{self, Series};
use crate::results::disks::names::Names;
use crate::results::disks::plan::{Plan, Scenario};
use crate::results::disks::ranking::{self, CellReport, Table};
use crate::results::disks::report::{DisksReport, Failure, Parameters};
use crate::results::disks::sampling::Sampling;
use crate::results::disks::steady::TimeSeries;
use corral_measure::load::workload::Mix;
use corral_measure::statistics::rounds::shuffled;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

/// A steady run has one round, but its floor needs several.
const FLOORS_STEADY: u64 = 5;

/// Measures a subject, as [`super::measurement::measure`] does.
pub(crate) type Measure<'a> =
    dyn FnMut(Subject<'_>, Round, &mut Option<Servers>, Progress, &mut Vec<metrics::Round>) -> Result<(), String> + 'a;

/// A cell in a scenario, with its results under each load.
#[derive(Debug)]
struct Entry {
    cell: usize,
    scenario: Scenario,
    series: Vec<Series>,
    /// The results of the current pass.
    pending: Vec<metrics::Round>,
    /// Why it is not measured any more.
    failed: Option<String>,
    /// Servers that continue in the next round.
    kept: Option<Servers>,
}

#[derive(Debug)]
pub(crate) struct Comparison<'a> {
    options: &'a DisksOptions,
    plan: &'a Plan,
    cells: Vec<CellReport>,
    pub testbed: Box<dyn Launcher>,
    seed: u64,
    stop: &'a AtomicBool,
    entries: Vec<Entry>,
    time_series: Vec<TimeSeries>,
    retries: Vec<Failure>,
    /// The number of complete rounds of the main load.
    rounds: usize,
    /// A failed teardown, which ends the run because it may affect all further measurements.
    pub why_stopped: Option<String>,
}

impl<'a> Comparison<'a> {
    pub(crate) fn new(
        options: &'a DisksOptions,
        plan: &'a Plan,
        testbed: Box<dyn Launcher>,
        seed: u64,
        stop: &'a AtomicBool,
    ) -> Comparison<'a> {
        let mut entries = Vec::new();
        for cell in 0..plan.cells.len() {
            for &scenario in &plan.scenarios {
                let mut series = vec![Series::default(); plan.loads.len()];
                series[0].search = plan.objective.map(|objective| Search::new(objective, plan.is_steady));
                entries.push(Entry { cell, scenario, series, pending: Vec::new(), failed: None, kept: None });
            }
        }

        Comparison {
            entries,
            cells: testbed.cells(),
            options,
            plan,
            testbed,
            seed,
            stop,
            time_series: Vec::new(),
            retries: Vec::new(),
            rounds: 0,
            why_stopped: None,
        }
    }

    pub(crate) fn passes(&self) -> Vec<Pass> {
        // Populating a large tree takes longer than a measurement, so one server then runs all the loads of a round.
        let has_slow_setup = self.plan.scenarios.iter().any(|scenario| scenario.nodes > 0);
        passes(self.options.rounds, self.plan.loads.len(), has_slow_setup)
    }

    /// Runs all passes, unless it is stopped. It calls `checkpoint` after each.
    pub(crate) fn run(
        &mut self,
        mut live: Option<&mut Live>,
        mut checkpoint: impl FnMut(&Self),
        measure: &mut Measure<'_>,
    ) {
        let passes = self.passes();
        let rounds = self.options.rounds;
        // Each round starts with a different fraction of the log segment already filled. The fractions are evenly
        // spaced and in random order (stratified sampling), so that segment rollovers are sampled without bias.
        let strata = shuffled(&(0..rounds).collect::<Vec<_>>(), 1, self.seed).remove(0);

        for (pass, order) in
            passes.iter().zip(shuffled(&Vec::from_iter(0..self.entries.len()), passes.len(), self.seed))
        {
            if self.stop.load(Relaxed) {
                break;
            }

            let segment_used = (strata[pass.round] as f64 + 0.5) / rounds as f64;
            let round = Round { seed: self.seed.wrapping_add(pass.round as u64), segment_used };
            let is_main = pass.loads.start == 0;
            if is_main {
                self.measure_floors(round, live.as_deref());
            }

            for at in order {
                self.measure_entry(at, pass, round, live.as_deref(), measure);
                if self.plan.is_steady {
                    self.end_pass(pass);
                    checkpoint(self);
                }
                if is_main
                    && self.rounds == 0
                    && let Some(live) = &mut live
                {
                    self.show(live);
                }
            }

            if !self.plan.is_steady && !self.stop.load(Relaxed) {
                self.end_pass(pass);
                checkpoint(self);
                if is_main && let Some(live) = &mut live {
                    self.show(live);
                }
            }
        }

        for entry in &mut self.entries {
            entry.kept = None;
        }
    }

    fn measure_floors(&mut self, round: Round, live: Option<&Live>) {
        if let Some(live) = live {
            live.measures("the floor");
        }

        let repeats = if self.plan.is_steady { FLOORS_STEADY } else { 1 };
        for repeat in 0..repeats {
            self.testbed.measure_floors(round.seed.wrapping_add(repeat));
        }
    }

    fn measure_entry(&mut self, at: usize, pass: &Pass, round: Round, live: Option<&Live>, measure: &mut Measure<'_>) {
        let index = self.entries[at].cell;
        let cell = &self.plan.cells[index];
        if self.entries[at].failed.is_none() && !self.stop.load(Relaxed) {
            let set_up = self.testbed.set_up(cell);
            if set_up.is_ok() && cell.name().is_some() && pass.loads.start == 0 {
                self.measure_floors(round, live);
            }
            if let Some(live) = live {
                live.measures(&Names { cells: &self.cells, dir_reports: &self.testbed.dir_reports() }.plain(index));
            }

            match set_up.err().or_else(|| self.testbed.why_replaced(cell)) {
                _ if self.stop.load(Relaxed) => {}
                Some(why) => self.entries[at].failed = Some(why),
                None => self.measure_with_retry(at, pass, round, live, measure),
            }

            if cell.name().is_some() {
                self.entries[at].kept = None;
                if let Err(why) = self.testbed.tear_down() {
                    self.why_stopped = Some(why);
                    self.stop.store(true, Relaxed);
                }
            }
        }

        if let Some(live) = live {
            live.visited();
        }
    }

    /// Measures an entry, and records a failure either as a retry or as the end of the entry.
    fn measure_with_retry(
        &mut self,
        at: usize,
        pass: &Pass,
        round: Round,
        live: Option<&Live>,
        measure: &mut Measure<'_>,
    ) {
        let entry = &mut self.entries[at];
        let testbed = &*self.testbed;
        let cell = &self.plan.cells[entry.cell];
        let subject = Subject {
            testbed,
            cell,
            index: entry.cell,
            scenario: entry.scenario,
            loads: &self.plan.loads[pass.loads.clone()],
            samplings: &self.plan.samplings[pass.loads.clone()],
            search: entry.series[pass.loads.start].search.as_ref(),
        };

        let mut attempt = || {
            let progress = live.map_or_else(Progress::hidden, Live::filling);
            let Err(why) = measure(subject, round, &mut entry.kept, progress, &mut entry.pending) else {
                return Ok(());
            };

            // What a steady run has measured until then is its only result.
            if !self.plan.is_steady {
                entry.pending.clear();
            }
            // An interrupt looks like a failure.
            if self.stop.load(Relaxed) { Ok(()) } else { Err(testbed.why_replaced(cell).unwrap_or(why)) }
        };
        let Err(why) = attempt() else { return };

        let can_retry = !self.plan.is_steady && testbed.why_replaced(cell).is_none();
        if can_retry && attempt().is_ok() && !self.stop.load(Relaxed) {
            self.retries.push(Failure::new(entry.cell, entry.scenario, why));
        } else {
            entry.failed = Some(why);
        }
    }

    /// Adds the results of a complete pass, or those so far of a steady one.
    fn end_pass(&mut self, pass: &Pass) {
        for entry in &mut self.entries {
            for (load, mut round) in pass.loads.clone().zip(entry.pending.drain(..)) {
                self.time_series.extend(round.time_series.take());
                entry.series[load].add(round);
            }
        }
        self.rounds = self.rounds.max(pass.round + 1);
    }

    /// Shows how the cells do under the main load, the current pass included.
    fn show(&self, live: &mut Live) {
        let scenario = self.plan.scenarios[0];
        let result = |entry: &Entry| {
            let mut series = entry.series[0].clone();
            if let Some(round) = entry.pending.first() {
                series.add(round.clone());
            }
            (entry.cell, series)
        };
        let results: Vec<_> = self
            .entries
            .iter()
            .filter(|entry| entry.scenario == scenario && entry.failed.is_none())
            .map(result)
            .collect();
        let results: Vec<_> = results.iter().map(|(cell, series)| (*cell, series)).collect();

        let dir_reports = self.testbed.dir_reports();
        let mut table = Table::new(scenario, self.plan.loads[0], &results, &self.cells, &dir_reports);
        table.rank(&self.cells, self.options.rank_by, self.plan.scenarios.len() * self.plan.loads.len());

        live.show(
            &table,
            Names { cells: &self.cells, dir_reports: &dir_reports },
            self.plan.objective,
            self.rounds > 0,
        );
    }

    /// The report of the complete passes, without its conclusions.
    pub(crate) fn report(&self, environment: Machine) -> DisksReport {
        let Comparison { options, plan, ref cells, ref entries, seed, .. } = *self;
        let dir_reports = self.testbed.dir_reports();
        let failure = |entry: &Entry| Some(Failure::new(entry.cell, entry.scenario, entry.failed.clone()?));
        let failures = entries.iter().filter_map(failure).collect();

        let mut hosts = self.testbed.hosts();
        for Entry { cell, scenario, series, .. } in entries {
            for (load, series) in plan.loads.iter().zip(series) {
                for (index, host) in hosts.iter_mut().enumerate() {
                    host.add_member(
                        index,
                        *cell,
                        *scenario,
                        *load,
                        series.rounds.iter().flat_map(|round| &round.members),
                    );
                }
            }
        }

        let mut tables = Vec::new();
        for &scenario in &plan.scenarios {
            for (index, &load) in plan.loads.iter().enumerate() {
                let in_scenario = entries.iter().filter(|entry| entry.scenario == scenario);
                let results: Vec<_> = in_scenario.map(|entry| (entry.cell, &entry.series[index])).collect();
                tables.push(Table::new(scenario, load, &results, cells, &dir_reports));
            }
        }

        let rounds = || entries.iter().flat_map(|entry| &entry.series).flat_map(|series| &series.rounds);
        let Sampling { min, max } = options.sampling();
        DisksReport {
            benchmark: "disks".to_owned(),
            schema: SCHEMA,
            command: command_line::repeat(Some(seed)),
            time_series: self.time_series.clone(),
            retries: self.retries.clone(),
            floors: ranking::floors(cells, &dir_reports),
            tables,
            cells: cells.clone(),
            failures,
            environment,
            hosts,
            parameters: Parameters {
                rounds: self.rounds,
                duration_s: min.as_secs_f64(),
                max_duration_s: (max > min).then_some(max.as_secs_f64()),
                warmup_s: options.warmup.as_secs_f64(),
                workload: (options.workload != Mix::Set).then(|| value_name(options.workload)),
                tree: options.tree,
                value_size: options.value_size,
                incompressible_values: true,
                rank_by: options.rank_by,
                objective: plan.objective,
                seed,
            },
            measurements: rounds().count(),
            disturbed: rounds().filter(|round| round.was_disturbed).count(),
            aging_timeouts: rounds().filter(|round| round.aging_timed_out).count(),
            interrupted: self.stop.load(Relaxed),
            dir_reports,
            ..DisksReport::default()
        }
    }
}
