//! A running comparison: measures pass by pass, and collects the results.
//!
//! **Invariants**: a cell that failed once is not tried again, and has no results. A pass that is interrupted counts
//! for nobody, except in a steady run, which compares nothing within rounds.
//!
//! **Not here**: one measurement ([`super::visit`]); what the results say ([`crate::commands::disks::analysis::report`]).

use super::live::Live;
use super::remote::Hosts;
use super::servers::Servers;
use super::sites::Sites;
use super::testbed::Testbed;
use super::visit::{self, Round, Subject};
use crate::cli::command_line;
use crate::cli::output::SCHEMA;
use crate::commands::disks::analysis::advice::Advice;
use crate::commands::disks::analysis::directory::DirReport;
use crate::commands::disks::analysis::figures::{self, Series};
use crate::commands::disks::analysis::hosts::MemberSample;
use crate::commands::disks::analysis::names::Names;
use crate::commands::disks::analysis::ranking::{self, CellReport, Table};
use crate::commands::disks::analysis::report::{DisksReport, Failure, Parameters};
use crate::commands::disks::analysis::steady::TimeSeries;
use crate::commands::disks::plan::options::DisksOptions;
use crate::commands::disks::plan::order::Pass;
use crate::commands::disks::plan::{Cell, Load, Plan, Scene};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// A cell in a scene, with its results under each load.
#[derive(Debug)]
struct Entry {
    cell: usize,
    scene: Scene,
    series: Vec<Series>,
    /// The members on other hosts, under each load.
    samples: Vec<Vec<MemberSample>>,
    failed: Option<String>,
    /// Servers that continue in the next round.
    kept: Option<Servers>,
}

/// What a pass has brought so far: the results of the entries that were measured, under each of its loads.
#[derive(Debug, Default)]
struct Brought {
    results: Vec<(usize, Vec<figures::Round>)>,
    samples: Vec<(usize, Vec<Vec<MemberSample>>)>,
    time_series: Vec<TimeSeries>,
    disturbed: usize,
}

/// The results so far.
#[derive(Debug)]
pub(crate) struct Comparison {
    cells: Vec<Cell>,
    /// The same cells as the report shows them.
    described: Vec<CellReport>,
    scenes: Vec<Scene>,
    loads: Vec<Load>,
    is_steady: bool,
    testbed: Testbed,
    entries: Vec<Entry>,
    time_series: Vec<TimeSeries>,
    /// Number of complete rounds of the main load.
    pub rounds: usize,
    measurements: usize,
    disturbed: usize,
}

/// A steady run has one round, but its floor needs some.
const FLOORS_STEADY: u64 = 5;

impl Comparison {
    /// Inspects the directories, on this machine unless there are `hosts`. Cells that cannot use theirs have failed already.
    pub(crate) fn new(plan: Plan, hosts: Option<Rc<Hosts>>) -> Comparison {
        let Plan { cells, scenes, loads, is_steady } = plan;
        let testbed = hosts.map_or_else(|| Testbed::Local(Sites::new(&cells, is_steady)), Testbed::Remote);
        let entry = |cell: usize, scene: &Scene| Entry {
            cell,
            scene: *scene,
            series: loads.iter().map(|_| Series::none()).collect(),
            samples: vec![Vec::new(); loads.len()],
            failed: testbed.why_unusable(&cells[cell]),
            kept: None,
        };
        let entries = (0..cells.len()).flat_map(|cell| scenes.iter().map(move |scene| (cell, scene)));
        let entries = entries.map(|(cell, scene)| entry(cell, scene)).collect();
        let described = testbed.describe(&cells);
        let (time_series, rounds, measurements, disturbed) = (Vec::new(), 0, 0, 0);
        Comparison {
            cells,
            described,
            scenes,
            loads,
            is_steady,
            testbed,
            entries,
            time_series,
            rounds,
            measurements,
            disturbed,
        }
    }

    /// What each pass measures, for [`Comparison::add_pass`].
    pub(crate) fn entries(&self) -> Vec<usize> {
        (0..self.entries.len()).filter(|at| self.entries[*at].failed.is_none()).collect()
    }

    /// Why directories cannot be used, one line for each.
    pub(crate) fn unusable(&self) -> impl Iterator<Item = String> {
        self.testbed.dir_reports().into_iter().filter_map(|dir_report| dir_report.why_unusable)
    }

    /// Measures everything once under the loads of `pass`, in this order.
    pub(crate) fn add_pass(
        &mut self,
        pass: &Pass,
        order: &[usize],
        options: &DisksOptions,
        round: Round,
        stop: &Arc<AtomicBool>,
        live: &mut Live,
    ) {
        let is_main = pass.loads.start == 0;
        if is_main {
            live.measures("the floor");
            let times = if self.is_steady { FLOORS_STEADY } else { 1 };
            (0..times).for_each(|time| self.testbed.measure_floors(round.seed + time, stop));
        }
        let loads = self.loads[pass.loads.clone()].to_vec();
        let mut brought = Brought::default();
        for at in order {
            let Entry { cell, scene, failed, kept, .. } = &mut self.entries[*at];
            let (index, scene) = (*cell, *scene);
            live.measures(&names(&self.described, &self.testbed.dir_reports()).short(index));
            let why_unusable = || self.testbed.why_unusable(&self.cells[index]);
            if failed.is_none() {
                *failed = why_unusable();
            }
            if failed.is_none() && !stop.load(Relaxed) {
                let subject = Subject { testbed: &self.testbed, cell: &self.cells[index], scene, loads: &loads };
                match visit::measure(subject, options, round, kept, live.filling(), stop) {
                    // What a steady run has seen until an interrupt is a result, too.
                    Ok(visit) if self.is_steady || !stop.load(Relaxed) => {
                        let results = visit.outcomes.iter().map(|outcomes| figures::Round::of(outcomes)).collect();
                        brought.results.push((*at, results));
                        brought.samples.push((*at, visit.samples));
                        brought.disturbed += visit.disturbed;
                        if self.is_steady {
                            let last =
                                loads.iter().zip(&visit.outcomes).filter_map(|(load, all)| Some((load, all.last()?)));
                            let time_series = last.map(|(load, outcome)| TimeSeries::of(index, scene, *load, outcome));
                            brought.time_series.extend(time_series);
                        }
                    }
                    Err(why) if !stop.load(Relaxed) => *failed = why_unusable().or(Some(why)),
                    // An interrupt looks like a failure.
                    _ => {}
                }
            }
            live.visited();
            if is_main && self.rounds == 0 {
                self.show(&brought, live);
            }
        }
        let is_complete = self.is_steady || !stop.load(Relaxed);
        self.end_pass(pass, brought, is_complete);
        if is_main && is_complete {
            self.show(&Brought::default(), live);
        }
    }

    /// Adds the results of a pass. One that is not complete has no results.
    fn end_pass(&mut self, pass: &Pass, brought: Brought, is_complete: bool) {
        if !is_complete {
            return;
        }
        for (at, results) in brought.results {
            self.measurements += results.len();
            let series = &mut self.entries[at].series[pass.loads.clone()];
            series.iter_mut().zip(results).for_each(|(series, round)| series.add(round));
        }
        for (at, samples) in brought.samples {
            let all = &mut self.entries[at].samples[pass.loads.clone()];
            all.iter_mut().zip(samples).for_each(|(all, samples)| all.extend(samples));
        }
        self.time_series.extend(brought.time_series);
        self.disturbed += brought.disturbed;
        self.rounds += usize::from(pass.loads.start == 0);
    }

    /// Shows how the cells do under the main load. Before the first round is complete, `brought` has their results.
    fn show(&self, brought: &Brought, live: &mut Live) {
        let scene = self.scenes[0];
        let series = |at: usize| {
            let new = brought.results.iter().find(|(measured, _)| *measured == at);
            match new.and_then(|(_, results)| results.first()) {
                Some(round) => {
                    let mut series = Series::none();
                    series.add(round.clone());
                    series
                }
                None => self.entries[at].series[0].clone(),
            }
        };
        let of_scene = |at: &usize| self.entries[*at].scene == scene && self.entries[*at].failed.is_none();
        let results = (0..self.entries.len()).filter(of_scene).map(|at| (self.entries[at].cell, series(at)));
        let dir_reports = self.testbed.dir_reports();
        let table = Table::new(scene, self.loads[0], results.collect(), &self.described, &dir_reports);
        let names = names(&self.described, &dir_reports);
        live.show(&table, &self.described, |cell| names.short(cell), self.rounds > 0);
    }

    /// Stops the servers that would continue in the next round.
    pub(crate) fn stop_servers(&mut self) {
        self.entries.iter_mut().for_each(|entry| entry.kept = None);
    }

    /// The report of the complete rounds, without its warnings.
    pub(crate) fn report(self, parameters: Parameters, load_average: String, interrupted: bool) -> DisksReport {
        let Comparison { described: cells, scenes, loads, testbed, mut entries, time_series, .. } = self;
        let Comparison { rounds, measurements, disturbed, is_steady, .. } = self;
        let ((environment, mut hosts), dir_reports) = (testbed.machines(), testbed.dir_reports());
        let failure = |Entry { cell, scene, failed, .. }: &Entry| {
            failed.as_ref().map(|why| Failure::new(*cell, *scene, why.clone()))
        };
        let failures = entries.iter().filter_map(failure).collect();
        entries.retain(|entry| entry.failed.is_none() && rounds > 0);
        for Entry { cell, scene, samples, .. } in &entries {
            for (load, samples) in loads.iter().zip(samples) {
                hosts.iter_mut().enumerate().for_each(|(at, host)| host.add_member(at, *cell, *scene, *load, samples));
            }
        }
        let mut table = |scene: Scene, at: usize| {
            let results = entries.iter_mut().filter(|entry| entry.scene == scene);
            let results = results.map(|entry| (entry.cell, std::mem::replace(&mut entry.series[at], Series::none())));
            Table::new(scene, loads[at], results.collect(), &cells, &dir_reports)
        };
        let tables = scenes.iter().flat_map(|scene| (0..loads.len()).map(|at| (*scene, at)));
        let tables: Vec<Table> = tables.map(|(scene, at)| table(scene, at)).collect();
        DisksReport {
            benchmark: "disks".to_owned(),
            warnings: Vec::new(),
            schema: SCHEMA,
            command: command_line::repeat(Some(parameters.seed)),
            // A single configuration was compared with nothing.
            advice: Advice::of(&cells, &tables).filter(|_| !is_steady || cells.len() > 1),
            time_series,
            floors: ranking::floors(&cells, &dir_reports),
            tables,
            cells,
            failures,
            environment,
            hosts,
            load_average,
            cpu_busy_percent: None,
            parameters,
            measurements,
            disturbed,
            interrupted,
            dir_reports,
        }
    }
}

/// The names of the cells.
fn names<'a>(cells: &'a [CellReport], dir_reports: &'a [DirReport]) -> Names<'a> {
    Names::new(cells, dir_reports.iter().map(|dir_report| dir_report.dir.as_path()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::disks::analysis::figures::tests::round;
    use crate::commands::disks::analysis::report::tests::cell;
    use crate::commands::disks::plan::noise::Noise;

    #[test]
    fn only_complete_rounds_count() {
        let scene = Scene { nodes: 0, noise: Noise::None };
        let loads = vec!["1x1".parse().unwrap(), "16x64".parse().unwrap()];
        let plan = Plan { cells: vec![cell("pwrite", "dsync")], scenes: vec![scene], loads, is_steady: false };
        let mut comparison = Comparison::new(plan, None);
        let brought =
            |us| Brought { results: vec![(0, vec![round(&[(us, 2000)])])], disturbed: 1, ..Brought::default() };
        let pass = |loads| Pass { round: 0, loads };
        comparison.end_pass(&pass(0..1), brought(100.0), true);
        comparison.end_pass(&pass(0..1), brought(9000.0), false);
        let figures = comparison.entries[0].series[0].figures().unwrap();
        assert_eq!((comparison.rounds, comparison.measurements, comparison.disturbed), (1, 1, 1));
        assert_eq!((figures.writes, figures.max_us.round()), (2000, 100.0));
        assert_eq!(comparison.entries[0].series[1].figures(), None, "the other load has not been measured yet");
        comparison.end_pass(&pass(1..2), brought(70.0), true);
        assert!(comparison.rounds == 1 && comparison.entries[0].series[1].figures().is_some());
    }

    #[test]
    fn a_cell_without_a_directory_is_left_out_from_the_beginning() {
        let scene = Scene { nodes: 0, noise: Noise::None };
        let [missing, here] =
            ["/no/such", "."].map(|dir| Cell { log_dir: dir.into(), data_dir: dir.into(), ..cell("pwrite", "dsync") });
        let loads = vec!["1x1".parse().unwrap()];
        let comparison =
            Comparison::new(Plan { cells: vec![missing, here], scenes: vec![scene], loads, is_steady: false }, None);
        assert_eq!(comparison.entries(), [1]);
        assert!(comparison.unusable().all(|why| why.starts_with("cannot use /no/such: ")));
    }
}
