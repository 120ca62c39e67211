//! `corral-tool`: reads the files that a server left on its disks, without a server. It also starts local
//! ensembles and runs the simulator.
//!
//! Exit codes: 0 success, 1 corruption or failure, 2 invalid input. An error is one line on stderr.

use clap::{CommandFactory, Parser, Subcommand};
use corral_engine::disk::metered::Metered;
use corral_server::cli::{manuals, usage};
use corral_tools::{backup, ensemble, export, import, log, migrate, notices, sim, snapshot, top};
use std::io::{BufWriter, Write};
use std::process::ExitCode;

/// The simulator measures the memory of its members with this allocator.
#[global_allocator]
static ALLOCATOR: Metered = Metered;

/// Back up, restore, migrate and inspect a server's data, or run, watch and simulate ensembles
#[derive(Debug, Parser)]
#[command(name = "corral-tool", version, long_version = corral_server::cli::version::long_version())]
struct Cli {
    #[command(subcommand)]
    tool: Tool,
}

#[derive(Debug, Subcommand)]
enum Tool {
    /// Back up a running or stopped server; later runs are incremental
    Backup(backup::Options),
    /// Run an ensemble on this machine, or restart, change and recover the members of any ensemble
    Ensemble(ensemble::Options),
    /// Export the data of a stopped server in Apache ZooKeeper's format
    Export(export::Options),
    /// Import the data of a stopped Apache ZooKeeper server into a new data directory
    Import(import::Options),
    /// Show how 2PC, 3PC, Paxos, Raft and ZAB work, how they fail, and what they cost
    #[command(subcommand)]
    Lab(corral_lab::Command),
    /// List, print, check and repair a transaction log
    Log(log::Options),
    /// Check whether Corral can replace the servers of a running ZooKeeper ensemble
    Migrate(migrate::Options),
    /// Print the licences of all linked libraries, for packages
    #[command(hide = true)]
    Notices(notices::Options),
    /// Restore a backup to a point in time, or put a subtree back into a running ensemble
    Restore(backup::restore::Options),
    /// Simulate ensembles with random faults, and check every step
    Sim(sim::Options),
    /// List, print, check and compare snapshots
    Snapshot(snapshot::Options),
    /// Show which member is slow, who causes the load and what grows, or end a session
    Top(top::Options),
}

fn main() -> ExitCode {
    corral_net::names::need_no_plug_ins();
    if let Some(code) = manuals::write_if_requested(Cli::command) {
        return code;
    }
    corral_server::cli::hide_new_files_from_others();

    let tool = match Cli::try_parse() {
        Ok(cli) => cli.tool,
        Err(error) => return usage::explain("corral-tool", &error),
    };

    let mut out = BufWriter::with_capacity(64 << 10, std::io::stdout().lock());
    let mut warn = |warning: &str| eprintln!("corral-tool: {warning}");
    let result = match tool {
        Tool::Backup(options) => backup::run(&options, &mut out, &mut warn),
        Tool::Ensemble(options) => ensemble::run(&options, &mut out),
        Tool::Export(options) => export::run(&options, &mut out, &mut warn),
        Tool::Import(options) => import::run(&options, &mut out, &mut warn),
        Tool::Lab(command) => corral_lab::run(&command, &mut out).map_err(Into::into),
        Tool::Log(options) => log::run(&options, &mut out, &mut warn),
        Tool::Migrate(options) => migrate::run(&options, &mut out),
        Tool::Notices(options) => notices::run(&options, &mut out),
        Tool::Restore(options) => backup::restore::run(&options, &mut out, &mut warn),
        Tool::Sim(options) => sim::run(&options, &mut out),
        Tool::Snapshot(options) => snapshot::run(&options, &mut out, &mut warn),
        Tool::Top(options) => top::run(&options, &mut out, &mut warn),
    };

    let flushed = out.flush().map_err(Into::into);
    // If the flush failed, a second write would fail too. `into_parts` drops the buffer without one.
    let _ = out.into_parts();

    match result.and(flushed) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            if !failure.is_quiet() {
                eprintln!("corral-tool: {failure}");
            }
            ExitCode::from(failure.code())
        }
    }
}
