//! `corral-bench probe DIR`: measures the baseline latency (the *floor*) of a directory's disk, with which other
//! measurements are compared. Three variants of the command have their own modules: `floors` compares several disks,
//! `programs` measures the log of a program and checks it against a limit, and `hosts` measures the network path to
//! another host.
//!
//! It reports the file system and the devices of the directory. Then it appends to files in every mode in
//! which a server can write its log, through the same code, and names the best mode.
//!
//! ```text
//! options ─ plan ─ rounds ─┬─ files ─ commits ─┐
//!                          └─ engine, echo ────┴─ metrics ─ verdict ─ report
//! ```
//!
//! **Invariants**: a mode that the file system refuses is reported with its reason, and the others go on. A disk that
//! fails in any measurement gets no floor. The files are removed, however the run ends. An interrupt ends the run
//! early, with a report if everything was measured at least once.
//!
//! **Not here**: a server, and so batches and queues. One commit here is one write.

pub(crate) mod diagnostics;
mod floors;
mod hosts;
mod model_input;
mod options;
mod programs;
mod rounds;

pub(crate) use options::ProbeOptions;

use crate::cli::failure::CommandError::{self, Failed, Usage};
use crate::cli::interrupt;
use crate::cli::output::{Output, SCHEMA, width};
use crate::cli::progress::Progress;
use crate::host::quota::QuotaMeter;
use crate::host::storage::Storage;
use crate::host::volume::VolumeGuard;
use crate::host::{Machine, cpu_usage, warn_if_debug};
use crate::results::probe::floors::FloorsReport;
use crate::results::probe::metrics::{Floor, Measured, Metrics, best, finalists, write_only};
use crate::results::probe::write_size::LargerWrite;
use crate::results::probe::{Parameters, ProbeReport, Refused, cells};
use corral_measure::host::origin::watch::DiskMeter;
use corral_measure::host::scheduler::load_average;
use corral_measure::probe::files::Files;
use corral_measure::probe::plan::{Cell, Extent, FLOOR_BYTES, Item, Plan, block_sizes};
use corral_measure::probe::service_times::ServiceTimes;
use corral_measure::statistics::omission::StalledTime;
use corral_measure::statistics::rounds::{seed, shuffled};
use programs::Length;
use rounds::Results;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// Runs the probe and prints the report. Returns the exit code.
pub(crate) fn run(options: &ProbeOptions) -> Result<u8, CommandError> {
    if let Some(address) = &options.listen {
        return hosts::listen(address).map(|()| 0).map_err(Failed);
    }
    let dirs = options.dirs().map_err(Usage)?;
    warn_if_debug();

    let json = options.json.as_deref();
    let Some(dir) = dirs.first() else {
        let host = options.to.as_deref().expect("clap requires it without a directory");
        // There are five rounds.
        let round = Duration::from_millis(if options.quick { 200 } else { 1_000 });
        return cpu_usage::watch(|| hosts::measure(host, round, seed(options.seed), json)).map(|_| 0).map_err(Failed);
    };

    match options.program() {
        Some(program) => {
            let length = if options.quick { Length::QUICK } else { Length::DEFAULT };
            programs::run(program, dir, options.p99, length, json).map_err(Usage)
        }
        None => cpu_usage::watch(|| floor(dirs, options)).map(|_| 0).map_err(Failed),
    }
}

fn floor(dirs: &[PathBuf], options: &ProbeOptions) -> Result<(), String> {
    let stop = interrupt::listen(interrupt::SecondInterrupt::HasNoEffect)?;
    let _guard = VolumeGuard::start(dirs, &stop)?;
    let output = Output::open(options.json.as_deref())?;

    let [dir] = dirs else {
        let rounds = if options.quick { 10 } else { 30 };
        let report = FloorsReport::measure(dirs, rounds, seed(options.seed), &stop)?;
        return output.write(&report.document().full_text(width()), &report);
    };

    let (extent, name) = match (options.quick, options.full) {
        (true, _) => (Extent::Quick, "quick"),
        (_, true) => (Extent::Full, "full"),
        _ => (Extent::Default, "default"),
    };
    let (report, _) = probe(dir, extent, name, seed(options.seed), &stop)?;
    output.write(&report.document().full_text(width()), &report)
}

/// The floor for a server's write: the lowest latency of a durable append in a directory, one at a time, on a zeroed
/// file, with the best of the modes that `auto` can pick. It is measured round by round, between measurements of
/// servers.
#[derive(Debug)]
pub(crate) struct FloorRounds {
    plan: Plan,
    results: Results,
}

impl FloorRounds {
    /// For appends of `bytes`. Measures nothing yet.
    pub(crate) fn new(bytes: usize) -> FloorRounds {
        let plan = Plan::floor(bytes);
        FloorRounds { results: Results::none(&plan), plan }
    }

    /// Measures one round in `dir`. Takes about a third of a second. The floor must not be used after an error.
    pub(crate) fn add(&mut self, dir: &Path, seed: u64, stop: &AtomicBool) -> Result<(), String> {
        let mut files = Files::make(dir, seed, stop)?;
        let order = shuffled(&self.plan.items, 1, seed).remove(0);
        self.results.add_round(&order, &mut files, stop, &Progress::hidden())?;
        if self.results.cells().is_empty() { Err(why_no_floor(&self.results, dir)) } else { Ok(()) }
    }

    pub(crate) fn stalled_time(&self) -> StalledTime {
        stalled_time(&[&self.results])
    }

    /// The floor and the p50 of a TCP echo in µs, over all rounds.
    pub(crate) fn floor(&self) -> Option<(Floor, f64)> {
        let (cell, _) = best(&self.results.cells())?;
        Some((floor_of(&self.results, cell)?, self.results.metrics(Item::Echo)?.p50_us))
    }
}

/// Measures in `dir` what a prediction needs. Takes about five seconds.
pub(crate) fn service_times(dir: &Path, seed: u64, stop: &AtomicBool) -> Result<ServiceTimes, String> {
    let mut files = Files::make(dir, seed, stop)?;
    let auto = files.log_mode()?;
    let plan = Plan::short(model_input::items(auto.io, auto.sync));
    let sustained = Plan::sustained(auto.io, auto.sync);

    let bar = progress(plan.len() + sustained.len());
    let quota = QuotaMeter::start();
    let results = Results::of(&plan, seed, &mut files, stop, &bar)?;
    let sustained = Results::of(&sustained, seed, &mut files, stop, &bar)?;
    bar.clear();

    if stop.load(Relaxed) {
        return Err("interrupted before everything was measured".into());
    }
    let Some(mut times) = model_input::service_times(&results, &auto) else {
        return Err(why_no_floor(&results, dir));
    };

    sustained.add_to(&mut times.stalls);
    times.stalls = times.stalls.rounded();
    match quota.exhausted() {
        Some(why) => Err(format!("cannot measure {}: {why}", dir.display())),
        None => Ok(times),
    }
}

fn stalled_time(all: &[&Results]) -> StalledTime {
    let mut time = StalledTime::default();
    for results in all {
        results.add_to(&mut time);
    }
    time
}

/// The floor of this cell. The same cell with pauses gives the median with pauses.
fn floor_of(results: &Results, cell: Cell) -> Option<Floor> {
    let Metrics { p50_us, p99_us, mean_us, .. } = results.metrics(Item::Commits(cell))?;
    Some(Floor {
        mode: cell.mode(),
        state: cell.state.name().to_owned(),
        bytes: cell.bytes,
        p50_us,
        p99_us,
        paced_p50_us: results.metrics(Item::Paced(cell)).map(|metrics| metrics.p50_us),
        mean_us,
        rounds_p50_us: results.p50s_us(Item::Commits(cell)),
    })
}

/// `None` if no larger size among `cells` is clearly faster than the first one, or one could not be measured.
fn larger_write(results: &Results, cells: &[Cell]) -> Option<LargerWrite> {
    LargerWrite::find(&cells.iter().map(|cell| floor_of(results, *cell)).collect::<Option<Vec<_>>>()?)
}

fn why_no_floor(results: &Results, dir: &Path) -> String {
    let why = results.refused.iter().find(|(item, _)| matches!(item, Item::Commits(cell) if cell.is_durable()));
    let why = why.map_or("nothing was measured".to_owned(), |(item, why)| format!("{item}: {why}"));
    format!("no durable write works in {} ({why})", dir.display())
}

/// Measures the survey, then the final with its fastest cells. Also returns the best of them.
fn probe(dir: &Path, extent: Extent, name: &str, seed: u64, stop: &AtomicBool) -> Result<(ProbeReport, Cell), String> {
    let survey_plan = Plan::survey(extent);
    let mut files = Files::make(dir, seed, stop)?;
    let Storage { file_system, block_device, format, devices, durability, stack, .. } = Storage::inspect(dir);
    let load_average = load_average();
    let auto = files.log_mode()?;

    let bar = progress(survey_plan.len());
    let quota = QuotaMeter::start();
    let disk = DiskMeter::start(dir);
    let mut first = Results::of(&survey_plan, seed, &mut files, stop, &bar)?;

    let finalists = finalists(&first.measured(), auto.io, auto.sync);
    let sizes = block_sizes(auto.io, auto.sync);
    let final_plan = Plan::last(extent, &finalists)
        .with(model_input::items(auto.io, auto.sync))
        .with(sizes.iter().copied().map(Item::Commits).collect());
    bar.expect_more(final_plan.len());
    let results = Results::of(&final_plan, seed, &mut files, stop, &bar)?;
    let limit = quota.exhausted();
    let other_io = disk.finish();
    first.add_later_refusals(&results);

    bar.phase("clean-up", "removing the files".to_owned());
    let file_bytes = files.bytes();
    drop(files);
    bar.clear();
    if first.rounds == 0 || results.rounds == 0 {
        return Err("interrupted before the first round was complete".into());
    }

    let between: Vec<_> = results.cells().into_iter().filter(|(cell, _)| finalists.contains(cell)).collect();
    let (best, ratios) = best(&between).ok_or_else(|| why_no_floor(&first, dir))?;
    let service_times = if limit.is_none() { model_input::service_times(&results, &auto) } else { None };
    let mut last = results.measured();
    last.retain(|Measured { cell, .. }| cell.bytes == FLOOR_BYTES && cell.depth == 1);

    let p50 = |item| results.metrics(item).map(|metrics| metrics.p50_us);
    let refused = first.refused.iter().filter_map(|(item, why)| match item {
        Item::Commits(cell) => Some(Refused::new(cell, why, block_device.as_ref())),
        _ => None,
    });

    let report = ProbeReport {
        benchmark: "probe".to_owned(),
        schema: SCHEMA,
        floor: floor_of(&results, best).expect("the final has measured it"),
        engine_p50_us: p50(Item::Engine),
        engine_p99_us: results.metrics(Item::Engine).and_then(|metrics| metrics.p99_us),
        echo_p50_us: p50(Item::Echo),
        write_p50_us: p50(Item::Commits(write_only(FLOOR_BYTES))),
        flush_p50_us: p50(Item::Flush),
        stalled_time: stalled_time(&[&first, &results]),
        why_volatile: durability.volatile.as_ref().map(ToString::to_string),
        auto: format!("{}/{}", auto.io, auto.sync),
        auto_block_bytes: auto.block.bytes(),
        larger_write: larger_write(&results, &sizes)
            .filter(|larger| limit.is_none() && larger.bytes > auto.block.bytes()),
        limit,
        refused: refused.collect(),
        file_system,
        format,
        devices,
        service_times,
        environment: Machine::inspect().with_logs_in([dir]).with_other_io(other_io),
        load_average,
        parameters: Parameters {
            extent: name.to_owned(),
            rounds: survey_plan.rounds,
            last_rounds: final_plan.rounds,
            cell_ms: survey_plan.time.as_millis() as u64,
            file_bytes,
            seed,
        },
        interrupted: stop.load(Relaxed),
        cells: cells(&first.measured()),
        last_cells: cells(&last),
        block_device,
        ..ProbeReport::default()
    };
    Ok((report.concluded(best, &ratios, &stack), best))
}

fn progress(measurements: usize) -> Progress {
    let progress = Progress::start();
    progress.expect(measurements);
    progress
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn a_probe_measures_or_explains_every_cell_and_cleans_up() {
        let dir = corral_testkit::temp_dir();
        let (report, _) = probe(dir.path(), Extent::Quick, "quick", 1, &AtomicBool::new(false)).unwrap();
        assert_eq!(report.cells.len() + report.refused.len(), Plan::survey(Extent::Quick).items.len());
        assert!(report.floor.p50_us > 0.0);
        assert!(report.echo_p50_us > Some(0.0));
        assert!(report.flush_p50_us > Some(0.0));
        assert!(report.floor.paced_p50_us > Some(0.0));
        assert!(report.engine_p50_us > Some(0.0));
        assert!(report.document().full_text(usize::MAX).contains(&report.floor.mode), "{report:?}");
        assert!(report.file_system.is_some());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn the_floor_has_the_requested_size() {
        let dir = corral_testkit::temp_dir();
        let mut rounds = FloorRounds::new(65_536);
        assert!(rounds.floor().is_none());
        for seed in 0..2 {
            rounds.add(dir.path(), seed, &AtomicBool::new(false)).unwrap();
        }
        let (floor, echo_us) = rounds.floor().unwrap();
        assert!(echo_us > 0.0);
        assert!(floor.bytes == 65_536, "{floor:?}");
        assert!(floor.p50_us > 0.0, "{floor:?}");
        assert!(floor.paced_p50_us > Some(0.0), "{floor:?}");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn a_refusal_after_the_survey_is_reported_with_its_reason() {
        let dir = corral_testkit::temp_dir();
        let stop = AtomicBool::new(false);
        let mut files = Files::make(dir.path(), 1, &stop).unwrap();
        let plan = Plan { rounds: 1, ..Plan::short(vec![Item::Commits(Cell::baseline(FLOOR_BYTES))]) };
        let mut survey = Results::of(&plan, 1, &mut files, &stop, &Progress::hidden()).unwrap();
        assert_eq!(survey.cells().len(), 1);

        fs::remove_dir_all(files.dir()).unwrap();
        let last = Results::of(&plan, 1, &mut files, &stop, &Progress::hidden()).unwrap();
        survey.add_later_refusals(&last);

        assert_eq!(survey.cells().len(), 0);
        let why = why_no_floor(&survey, dir.path());
        assert!(why.contains("creating the file: No such file or directory"), "{why}");
    }

    #[test]
    fn an_interrupt_leaves_no_files() {
        let dir = corral_testkit::temp_dir();
        let why = probe(dir.path(), Extent::Quick, "quick", 1, &AtomicBool::new(true)).unwrap_err();
        assert!(why.starts_with("interrupted"), "{why}");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
        assert!(probe(&dir.path().join("none"), Extent::Quick, "quick", 1, &AtomicBool::new(false)).is_err());
    }
}
