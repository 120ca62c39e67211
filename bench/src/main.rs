//! `corral-bench`: measures how fast a coordination server is, and where the time goes.
//!
//! `disks` compares disk configurations. `probe` measures what the disk of a directory can do, and `predict` foretells
//! how fast servers would be there. `doctor` finds out what makes commits slow on this machine. `load` puts any server
//! that speaks the ZooKeeper protocol under load. `capture` records what the clients of a service ask for, and `replay`
//! puts another one under the same load. `report` shows a saved result as a page, and `compare` says what changed
//! between two. `powercut` finds out whether a disk keeps its word when the power is cut.
//!
//! The modules from the bottom up. Each uses only modules listed above it:
//! - [`statistics`]: what measured times say;
//! - [`terminal`]: arguments, interrupts, and where a report goes;
//! - [`host`]: the facts about a machine, and what is wrong with it;
//! - [`powercut`]: finds out whether a disk keeps its word;
//! - [`probe`], [`load`]: measure a disk, and a server;
//! - [`capture`], [`disks`], [`doctor`]: commands that build on these two;
//! - [`saved`]: reads the reports that they have written;
//! - [`predict`], [`pages`], [`compare`]: what can be done with a report.
//!
//! Exit codes: 0 if it measured something, 1 if the measurement failed, 2 for invalid options. `load` has more
//! of them. `doctor` ends with 1 if it found something that matters, `probe --for` if a disk is too slow, and `compare` if
//! a condition holds. Errors are one line on stderr.

#[cfg(test)]
#[path = "../../server/tests/common/editors.rs"]
mod editors;

#[cfg(test)]
#[path = "../../server/tests/common/own_certificate.rs"]
mod own_certificate;

mod statistics;

mod terminal;

mod host;

mod powercut;

mod probe;

mod load;

mod capture;

mod disks;

mod doctor;

mod saved;

mod predict;

mod pages;

mod compare;

use capture::CaptureOptions;
use clap::{CommandFactory, Parser, Subcommand};
use compare::CompareOptions;
use corral_server::process::{manuals, usage};
use disks::{AttachedOptions, DisksOptions, ServeOptions};
use doctor::DoctorOptions;
use load::options::LoadOptions;
use load::replay::options::ReplayOptions;
use pages::ReportOptions;
use powercut::PowercutOptions;
use predict::PredictOptions;
use probe::ProbeOptions;
use std::io::{self, Write as _};
use std::process::ExitCode;
use terminal::output::say;

/// Measures coordination servers that speak the ZooKeeper protocol
#[derive(Debug, Parser)]
#[command(name = "corral-bench", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Compare disk configurations: run a server for each combination, and put each under the same load
    Disks(Box<DisksOptions>),
    /// Find out what makes a server's commits slow or unsafe on this machine, and what to do about it
    Doctor(DoctorOptions),
    /// Put a server under load and measure throughput and latency
    Load(Box<LoadOptions>),
    /// Record what the clients of a service ask for, as a proxy in front of its servers
    Capture(CaptureOptions),
    /// Put a server under the load of a captured file
    Replay(Box<ReplayOptions>),
    /// Measure a directory's disk: the floor, which is the least time that a durable write takes there. Or measure the way to
    /// another host
    Probe(ProbeOptions),
    /// Foretell how fast one server and three servers are on a disk, without running a server
    Predict(PredictOptions),
    /// Find out whether a disk loses acknowledged writes when you pull the plug
    Powercut(PowercutOptions),
    /// Show a saved report of `disks` or `load` as an HTML page, or one of `disks` as a picture or a row of Markdown
    Report(ReportOptions),
    /// Say what changed between two saved reports
    Compare(CompareOptions),
    /// Run the server of one cell until standard input ends
    #[command(hide = true)]
    Serve(ServeOptions),
    /// Run another program, which is killed when the parent ends
    #[command(hide = true)]
    Attached(AttachedOptions),
}

/// What to type first. All options are in `--help`.
const FIRST: &str = "\
corral-bench disks                   the fastest way to write the log here (20 s for a first verdict, 3 min for all)
corral-bench disks DIR DIR           the better one of two disks (1 min)
corral-bench probe --quick DIR...    the least time of a durable write on each disk (5 s each)
corral-bench load --hosts HOST:2181  how fast a running server is (12 s)
corral-bench --help                  everything else
";

fn main() -> ExitCode {
    corral_net::names::need_no_plug_ins();
    if let Some(code) = manuals::write_if_asked(Cli::command) {
        return code;
    }
    if std::env::args_os().len() < 2 {
        let _ = io::stderr().write_all(FIRST.as_bytes());
        return ExitCode::from(2);
    }
    let arguments = match disks::matrix::expand(std::env::args_os().collect()) {
        Ok(arguments) => arguments,
        Err(why) => return fail(&why, 2),
    };
    let command = match Cli::try_parse_from(arguments) {
        Ok(cli) => cli.command,
        Err(error) => return usage::explain("corral-bench", &error),
    };
    // The outer error is an invalid option (exit code 2). The inner error is a failed measurement (exit code
    // 1).
    let done = match &command {
        Command::Disks(options) => options.plan().map(|plan| disks::run(options, plan).map(|()| 0)),
        Command::Doctor(options) => options.server().map(|server| doctor::run(options, &server)),
        Command::Load(options) => options.check().map(|()| load::run(options)),
        Command::Capture(options) => options.certificates().map(|both| capture::run(options, both).map(|()| 0)),
        Command::Replay(options) => options.load().map(|load| load::run(&load)),
        Command::Probe(options) => probe::run(options),
        Command::Predict(options) => options.source().map(|source| predict::run(options, source).map(|()| 0)),
        Command::Powercut(options) => powercut::run(options).map(Ok),
        Command::Report(options) => pages::run(options).map(|done| done.map(|()| 0)),
        Command::Compare(options) => compare::run(options).map(|met| met.map(|()| 0)),
        Command::Serve(options) => Ok(disks::serve(options).map(|()| 0)),
        Command::Attached(options) => Ok(disks::attached(options).map(|()| 0)),
    };
    match done {
        Ok(Ok(code)) => ExitCode::from(code),
        Ok(Err(why)) => fail(&why, 1),
        Err(why) => fail(&why, 2),
    }
}

fn fail(why: &str, code: u8) -> ExitCode {
    say(why);
    ExitCode::from(code)
}
