//! `corral-bench disks`: compares disks, file systems and modes of writing the log.
//!
//! A *cell* is one configuration under test, run as a real server process in its own directories. All cells get the
//! same loads. One request at a time shows the latency of the disk. Many requests at once show group commit. Every
//! round measures every cell once, and also the floor: the latency of a durable append without a server. A *scenario*
//! is a combination of tree size and background I/O. A *pass* is one sweep over all cells, with some or all of a
//! round's loads.
//!
//! [`options`] define what to measure, [`mod@run`] measures it, and [`crate::results::disks`] draws the conclusions.
//!
//! **Invariants**: a cell that fails is reported with its reason, and the others go on. No process is left behind,
//! however the run ends, and no directory unless it is killed. A run that ends early reports the complete rounds
//! and the cause. The JSON file is rewritten after each pass, so that it survives a kill.

pub(crate) mod ensemble;
pub(crate) mod matrix;
pub(crate) mod options;
pub(crate) mod order;
pub(crate) mod run;

pub(crate) use options::DisksOptions;
// `serve` and `attached` are the subcommands for child processes. `serve` runs a Corral server, and `attached` executes
// another program so that it is killed when the benchmark exits.
pub(crate) use run::process::{AttachedOptions, ServeOptions, attached};

use crate::cli::interrupt::{self, SecondInterrupt};
use crate::cli::output;
use crate::cli::output::{Output, PageFile};
use crate::host::volume::VolumeGuard;
use crate::host::{cpu_usage, warn_if_debug};
use crate::numbers::grouped;
use crate::results::disks::headroom::STEPS_PER_ROUND;
use crate::results::disks::plan::{Cell, Plan};
use crate::results::disks::report::{DisksReport, Failure};
use crate::results::disks::sampling::{Sampling, WRITES_PER_ROUND};
use crate::results::disks::steady::format_run_duration;
use crate::results::load::Status;
use corral_measure::host::scheduler::load_average;
use corral_measure::messages::print_stderr;
use corral_measure::statistics::rounds::seed;
use jiff::Timestamp;
use run::availability::skip_unavailable;
use run::comparison::Comparison;
use run::live::Live;
use run::measurement;
use run::remote::Hosts;
use run::servers::Launcher;
use run::target_dirs::TargetDirs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

/// Runs one server, or the agent on a host of an ensemble, until standard input ends.
pub(crate) fn serve(options: &ServeOptions) -> Result<(), String> {
    match options.agent {
        Some(timeout) => run::remote::run_agent(timeout),
        None => run::process::serve(options),
    }
}

/// Runs the comparison and prints the report. Returns the exit code. An error is a one-line message.
pub(crate) fn run(options: &DisksOptions, plan: &Plan) -> Result<u8, String> {
    match measure(options, plan) {
        Ok(_) if plan.objective.is_none() => Ok(0),
        Ok(report) => Ok(report.status().exit_code()),
        Err(why) if plan.objective.is_none() => Err(why),
        // With an objective, the code of an error would mean that all configurations have failed it.
        Err(why) => {
            print_stderr(&why);
            Ok(Status::Undecided.exit_code())
        }
    }
}

fn measure(options: &DisksOptions, plan: &Plan) -> Result<DisksReport, String> {
    let options = &options.resolved();
    // Other hosts check and guard their own directories.
    let local_cells = if options.ensemble.hosts.is_empty() { plan.cells.as_slice() } else { &[] };
    run::apache::check(local_cells)?;

    let stop = interrupt::listen(SecondInterrupt::HasNoEffect)?;

    let output = Output::open(options.json.as_deref())?;
    let page = options.html.as_deref().map(PageFile::open).transpose()?;
    if !options.no_html && page.is_none() && tempfile::tempfile_in(".").is_err() {
        print_stderr("cannot write the HTML report in this directory: choose a file with --html");
    }

    let hosts = Hosts::connect(&options.ensemble, plan, &stop)?;
    if plan.cells.iter().any(|cell| cell.name().is_some()) {
        print_stderr("trying the setup and the teardown of each configuration");
    }
    let (plan, skipped) = match &hosts {
        Some(hosts) => hosts.prepare(plan)?,
        None => skip_unavailable(plan),
    };
    let testbed: Box<dyn Launcher> = match &hosts {
        Some(hosts) => Box::new(hosts.clone()),
        None => Box::new(TargetDirs::new(&plan.cells, plan.is_steady, &stop)?),
    };

    let mut guard =
        VolumeGuard::start(local_cells.iter().filter(|cell| cell.name().is_none()).flat_map(Cell::dirs), &stop)?;
    warn_if_debug();

    let (report, why_stopped) = compare(options, &plan, &skipped, testbed, &output, &stop);

    let why_lost = hosts.as_ref().and_then(|hosts| hosts.why_lost()).or(why_stopped);
    let out_of_space = guard.finish();
    if let Some(why) = &out_of_space {
        print_stderr(why);
    }
    let why_interrupted =
        if report.interrupted { why_lost.clone().or(out_of_space).or_else(interrupt::cause) } else { None };
    let report = DisksReport { why_interrupted, ..report }.concluded();

    // If every cell failed for the same reason, the error message is enough and no report is printed.
    let has_one_reason = report.failures.windows(2).all(|two| two[0].why == two[1].why);
    let prints_report = report.has_metrics() || report.interrupted || !has_one_reason;
    let written = write_page(options, page, &report);
    let page = written.as_ref().ok().and_then(Option::as_deref);
    let text =
        if prints_report { report.document().text(options.verbose, page, output::width()) } else { String::new() };
    output.write(&text, &report)?;
    written?;

    if let Some(why) = why_lost {
        return Err(why);
    }
    if report.has_metrics() {
        return Ok(report);
    }
    if report.interrupted {
        return Err("interrupted before every configuration was measured once".into());
    }
    match report.failures.first() {
        Some(Failure { why, .. }) => Err(format!("no configuration could be measured: {why}")),
        None => Err("no configuration could be measured".into()),
    }
}

/// Writes the HTML report and returns its path. Without `--html`, a failure to create the default file is only printed,
/// so that the run does not fail.
fn write_page(options: &DisksOptions, page: Option<PageFile>, report: &DisksReport) -> Result<Option<PathBuf>, String> {
    if options.no_html || !report.has_metrics() {
        return Ok(None);
    }

    let page = match page {
        Some(page) => page,
        None => {
            let time = Timestamp::from_second(report.environment.unix_seconds as i64).unwrap_or_default();
            let name = format!("corral-bench-disks-{}.html", time.strftime("%Y%m%d-%H%M%S"));
            match PageFile::open(Path::new(&name)) {
                Ok(page) => page,
                Err(why) => {
                    print_stderr(&why);
                    return Ok(None);
                }
            }
        }
    };

    page.write(&report.document().html())?;
    Ok(Some(page.name().to_owned()))
}

/// Returns the report, and the failed teardown that has ended the run, if there was one.
fn compare(
    options: &DisksOptions,
    plan: &Plan,
    skipped: &[String],
    testbed: Box<dyn Launcher>,
    output: &Output,
    stop: &Arc<AtomicBool>,
) -> (DisksReport, Option<String>) {
    let load_average = load_average();
    let cpu_busy_percent = cpu_usage::busy_percent();
    let mut cpu_busy_max_percent = cpu_busy_percent;

    let mut comparison = Comparison::new(options, plan, testbed, seed(options.seed), stop);
    let passes = comparison.passes();

    // An entry is one cell (configuration) paired with one scenario.
    let entries = plan.cells.len() * plan.scenarios.len();
    print_expected_duration(options, plan, entries);

    let report = |comparison: &Comparison<'_>, cpu_busy_max_percent| DisksReport {
        cpu_busy_percent,
        cpu_busy_max_percent,
        load_average: load_average.clone(),
        skipped: skipped.to_vec(),
        ..comparison.report(comparison.testbed.machine())
    };
    let checkpoint = |comparison: &Comparison<'_>| {
        cpu_busy_max_percent = cpu_busy_max_percent.into_iter().chain(cpu_usage::busy_percent()).reduce(f64::max);
        let so_far = || report(comparison, cpu_busy_max_percent);
        let why_interrupted = Some("the process was killed, or is still running".to_owned());
        output.checkpoint(|| DisksReport { interrupted: true, why_interrupted, ..so_far() }.concluded());
    };

    let mut live = Live::start(passes.len() * entries, options.steady.is_some());
    comparison.run(Some(&mut live), checkpoint, &mut |subject, round, kept, filling, results| {
        measurement::measure(subject, options, round, kept, filling, stop, results)
    });
    live.end();
    (report(&comparison, cpu_busy_max_percent), comparison.why_stopped)
}

/// Tells the user how long the loads of this number of entries will take.
fn print_expected_duration(options: &DisksOptions, plan: &Plan, entries: usize) {
    let total = |bound: fn(&Sampling) -> Duration| {
        let round_s: f64 = plan.samplings.iter().map(|sampling| bound(sampling).as_secs_f64()).sum();
        let steps = if plan.objective.is_some() && !plan.is_steady { STEPS_PER_ROUND as f64 } else { 0.0 };
        let round_s = round_s + steps * plan.samplings[0].min.as_secs_f64() / 2.0;
        format_run_duration(round_s * (options.rounds * entries) as f64)
    };
    let least = total(|sampling| sampling.min);
    let most = total(|sampling| sampling.max);

    if options.steady.is_some() {
        print_stderr(&format!("this takes {least}; press Ctrl-C to stop early with a report"));
    } else if most != least {
        let writes = grouped(WRITES_PER_ROUND as f64, 0);
        print_stderr(&format!(
            "the loads take {least}, or up to {most} on slow disks ({writes} writes per round), plus the time to start \
             and warm up each server"
        ));
    }
}
