//! `corral-bench load` and `corral-bench replay`: put a server under load and measure it.
//!
//! The main thread prepares the nodes, follows the threads, and queries
//! the servers for their metrics before and after the measured window.
//!
//! ```text
//! options ─ run ─┬─ setup                        the nodes
//!                └─ worker_pool ─ worker × threads ──────────────── report
//!                           └ client × connections                  ▲
//!                              ├ source    which request, and when  │
//!                              └ measure   the result ──────────────┘
//! ```
//!
//! **Not here**: interpreting the results ([`crate::results::load`]).

mod claim;
mod cleanup;
mod embedded;
mod events;
mod footprint;
mod liveness;
mod local_servers;
pub(crate) mod observe;
pub(crate) mod options;
mod ownership;
pub(crate) mod plan;
mod rendezvous;
pub(crate) mod replay_options;
mod run;
mod sweep;
mod time_series;

#[cfg(test)]
pub(crate) mod tests;

use crate::cli::command_line;
use crate::cli::interrupt::{self, SecondInterrupt};
use crate::cli::output::{self, Output, PageFile};
use crate::cli::progress::Progress;
use crate::commands::load::plan::LoadPlan;
use crate::host::volume::VolumeGuard;
use crate::host::{live_servers, warn_if_debug};
use crate::results::load::checks::Check;
use crate::results::load::threshold::Limits;
use crate::results::load::{Outcome, Status};
use crate::results::warnings::Concern;
use corral_engine::disk::filesystem::FileSystem;
use corral_engine::proc::Stat;
use corral_measure::host::scratch::ScratchDir;
use corral_measure::load::hosts::Hosts;
use corral_measure::load::setup::{SetupError, create_nodes};
use corral_measure::load::workload::Workload;
use corral_measure::load::{hdr, setup};
use corral_measure::messages::print_stderr;
use corral_net::ClientSecurity;
use options::LoadOptions;
use rendezvous::Rendezvous;
use run::Run;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::cell::RefCell;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

/// Descriptors that are not connections of clients: files, the poll, pipes.
const OTHER_DESCRIPTORS: u64 = 64;

/// Runs the load and prints the report. Returns the exit code. An error is one line.
pub(crate) fn run(options: &LoadOptions) -> Result<u8, String> {
    if options.print_workload {
        output::print(&options.shape().to_toml())?;
        return Ok(0);
    }

    // The embedded server replies or fails soon. Clean-up at another server may take as long as that server
    // needs, so a second interrupt ends it.
    let second =
        if options.run.hosts.is_empty() { SecondInterrupt::HasNoEffect } else { SecondInterrupt::EndsTheProcess };
    let stop = interrupt::listen(second)?;
    if options.run.hosts.is_empty() {
        print_stderr("testing a temporary embedded server; to test your own servers, use --hosts");
    }
    warn_if_debug();
    if let Some(pid) = options.run.server_pid.iter().find(|pid| Stat::of(**pid).is_none()) {
        return Err(format!("there is no process {pid} (--server-pid)"));
    }

    if options.clean {
        cleanup::clean(options, &stop)?;
        return Ok(0);
    }

    let output = Output::open(options.run.json.as_deref())?;
    let hgrm = options.run.hgrm.as_deref().map(PageFile::open).transpose()?;
    let page = options.run.html.as_deref().map(PageFile::open).transpose()?;
    check_connection_limits(options)?;

    let done = if options.sweep {
        find_rate(options, &stop, output, page)
    } else {
        load_once(options, &stop, output, hgrm, page)
    };
    match done {
        Err(Failure::Other(why)) if stop.load(Relaxed) => {
            print_stderr(&why);
            Ok(Status::Interrupted.exit_code())
        }
        Err(Failure::Other(why) | Failure::OutOfSpace(why)) => Err(why),
        Ok(code) => Ok(code),
    }
}

/// Why a run ends with an error. Each is one line.
enum Failure {
    /// The volume guard has stopped the run, which is not an interrupt by the user.
    OutOfSpace(String),
    Other(String),
}

impl From<String> for Failure {
    fn from(why: String) -> Failure {
        Failure::Other(why)
    }
}

/// What happened around a run, mostly to the embedded server.
#[derive(Default)]
struct Incidents {
    server_failed: Option<String>,
    /// Why the volume guard stopped the run.
    out_of_space: Option<String>,
    warnings: Vec<String>,
}

/// Runs one load. Returns the exit code.
fn load_once(
    options: &LoadOptions,
    stop: &Arc<AtomicBool>,
    output: Output,
    hgrm: Option<PageFile>,
    page: Option<PageFile>,
) -> Result<u8, Failure> {
    let (outcome, Incidents { server_failed, out_of_space, warnings }) =
        with_workers(options, stop, |run| run.measure())?;
    let Outcome { mut report, latencies, log_error, .. } = outcome;
    let out_of_space = if report.interrupted { out_of_space } else { None };
    if report.seconds == 0.0 {
        print_warnings(&warnings);
        return Err(match out_of_space {
            Some(why) => Failure::OutOfSpace(format!("nothing was measured after the --warmup: {why}")),
            None => Failure::Other("interrupted before the measurement started".to_owned()),
        });
    }

    if let Some(why) = &server_failed {
        report.server_failed(why);
    }
    if let Some(why) = &out_of_space {
        report.ran_out_of_space(why);
    }
    report.warnings.add(Concern::Setup, warnings);
    if let Some(recording) = &options.recording {
        report.warnings.add(Concern::Workload, replay_options::warnings(recording));
    }
    if report.errors.total > 0 {
        report.warnings.add(Concern::Workload, run::request_size_warning(&options.plan()));
    }
    report.conditions = options.fail_if.iter().map(|threshold| Check::of_run(threshold, &report)).collect();

    report.command = command_line::repeat(report.environment.parameters.seed);
    let document = report.document();
    let written =
        output.write(&document.text(options.run.verbose, options.run.html.as_deref(), output::width()), &report);
    if let Some(file) = hgrm {
        file.write(&hdr::percentiles(&latencies))?;
    }
    let page_written = page.map_or(Ok(()), |page| page.write(&document.html()));
    written?;
    page_written?;

    if let Some(why) = log_error {
        return Err(why.into());
    }
    let verdict = report.verdict();
    if verdict.status.exit_code() != 0 && verdict.status != Status::Interrupted {
        print_stderr(&verdict.headline());
    }
    Ok(verdict.status.exit_code())
}

/// Searches the highest rate that meets the objective. Returns the exit code.
fn find_rate(
    options: &LoadOptions,
    stop: &Arc<AtomicBool>,
    output: Output,
    page: Option<PageFile>,
) -> Result<u8, Failure> {
    let limits = Limits { p99: options.p99, thresholds: options.fail_if.clone() };
    let search =
        |run: &Run<'_>| run.with_nodes(|prepared| sweep::sweep(prepared, options, &limits, &run.progress, stop));
    let (mut report, Incidents { server_failed, out_of_space, warnings }) = with_workers(options, stop, search)?;

    let out_of_space = if report.interrupted { out_of_space } else { None };
    report.incomplete = out_of_space.or(server_failed.clone()).or(report.incomplete);
    report.warnings.add(Concern::Setup, warnings);
    if report.sustained_per_s.is_none() && !report.interrupted {
        report.warnings.add(Concern::Workload, run::request_size_warning(&options.plan()));
    }

    report.command = command_line::repeat(report.environment.parameters.seed);
    let document = report.document();
    let written =
        output.write(&document.text(options.run.verbose, options.run.html.as_deref(), output::width()), &report);
    let page_written = page.map_or(Ok(()), |page| page.write(&document.html()));
    written?;
    page_written?;

    match server_failed {
        Some(why) => Err(why.into()),
        None => Ok(report.status().exit_code()),
    }
}

/// Like [`with_servers`], together with the other `--workers` if there are any.
fn with_workers<T>(
    options: &LoadOptions,
    stop: &Arc<AtomicBool>,
    body: impl FnOnce(&Run<'_>) -> Result<T, String>,
) -> Result<(T, Incidents), Failure> {
    let rendezvous = options.workers.map(|count| Rendezvous::join(count, options, stop)).transpose()?;
    let mut done = with_servers(options, stop, rendezvous.as_ref(), body);
    if let Some(rendezvous) = rendezvous {
        if done.is_ok() {
            rendezvous.wait_for_readers();
        }
        let leftover = rendezvous.leave();
        match &mut done {
            Ok((_, incidents)) => incidents.warnings.extend(leftover),
            Err(_) => print_warnings(leftover.as_slice()),
        }
    }
    done
}

/// Prints the warnings of a run that ends without a report.
fn print_warnings(warnings: &[String]) {
    for warning in warnings {
        print_stderr(&format!("WARNING: {warning}"));
    }
}

/// Calls `body` with the servers of `--hosts`, or with one that is started for it.
fn with_servers<T>(
    options: &LoadOptions,
    stop: &Arc<AtomicBool>,
    rendezvous: Option<&Rendezvous<'_>>,
    body: impl FnOnce(&Run<'_>) -> Result<T, String>,
) -> Result<(T, Incidents), Failure> {
    let progress = Progress::start();
    let plan = options.plan();
    if !options.run.hosts.is_empty() {
        let security = options.run.client.security()?;
        let hosts = Hosts::all_of(&options.run.hosts, &security, options.auth.as_deref(), options.run.session_timeout)?;
        let names = options.run.hosts.clone();
        let run = Run { names, embedded: false, rendezvous, ..own_run(&hosts, &plan, progress, stop) };
        let done = body(&run);

        let warnings = Vec::from_iter(run.leftover.take());
        if done.is_err() {
            print_warnings(&warnings);
        }
        return Ok((done?, Incidents { warnings, ..Incidents::default() }));
    }

    let parent = options.run.dir.as_deref().unwrap_or(Path::new("."));
    let dir = ScratchDir::make(parent, "")?;
    let storage = FileSystem::of(dir.path());
    let other_dirs = options.run.settings.iter().filter_map(|setting| live_servers::data_dir(setting)).map(Path::new);
    let mut guard = VolumeGuard::start([parent].into_iter().chain(other_dirs), stop)?;
    let (server, small_segments) = embedded::start(dir.path(), &options.run.settings, guard.tightest())?;

    let security = options.run.client.security()?;
    let address = match (&security.tls, server.secure_address()) {
        (None, _) => server.address(),
        (Some(_), Some(address)) => address,
        (Some(_), None) => {
            return Err("the embedded server has no TLS port: add -o secureClientPort=0".to_owned().into());
        }
    };
    // A SASL login is meant for the user's own servers: the embedded one has no accounts.
    let security = ClientSecurity { login: None, ..security };
    let hosts = Hosts::own(vec![security.endpoint(address, "localhost")?], options.auth.as_deref());

    let done = body(&Run { storage, rendezvous, ..own_run(&hosts, &plan, progress, stop) });
    let server_failed = server.stop().err().map(|why| format!("the embedded server failed: {why}"));
    let warnings = guard.warnings().into_iter().chain(small_segments).collect();

    match (done, server_failed, guard.finish()) {
        // Either is the cause of the client's error.
        (Err(_), _, Some(why)) => Err(Failure::OutOfSpace(why)),
        (Err(_), Some(why), None) => Err(why.into()),
        (done, server_failed, out_of_space) => Ok((done?, Incidents { server_failed, out_of_space, warnings })),
    }
}

/// The node below which [`fill`] works.
const FILLED: &str = "/corral-bench-tree";

/// Creates `nodes` nodes with values of `value_size` bytes. They stay, next to those of later loads.
pub(crate) fn fill(
    hosts: &[SocketAddr],
    nodes: usize,
    value_size: usize,
    progress: &Progress,
    stop: &AtomicBool,
) -> Result<(), String> {
    let mut plan = LoadPlan::default();
    plan.shape.keys = nodes;
    plan.shape.values = value_size.into();
    let workload = Workload::new(plan.shape.clone(), FILLED);
    let hosts = Hosts::plaintext(hosts, None);
    let cannot_create = |error: SetupError| format!("cannot create {nodes} nodes: {error}{}", run::hint(&plan));
    hosts
        .session()
        .retry(stop, |client| setup::put(client, FILLED, &[]))
        .map_err(|error| cannot_create(error.into()))?;
    let progress = progress.steps("setup", format!("creating {nodes} nodes"));
    create_nodes(&hosts, &workload, 1, &progress, stop).map_err(cannot_create)
}

/// Has the servers log about `bytes` bytes. Stops early when `is_late` says so. Needs a node that [`fill`] has made.
pub(crate) fn write_log(
    hosts: &[SocketAddr],
    bytes: usize,
    is_late: impl Fn() -> bool,
    stop: &AtomicBool,
) -> Result<(), String> {
    const STEP: usize = 1 << 20;
    let mut session = Hosts::plaintext(hosts, None).session();
    for _ in 0..bytes / STEP {
        if is_late() {
            break;
        }
        setup::write_log(&mut session, FILLED, STEP, stop)
            .map_err(|error| format!("cannot write to the log: {error}"))?;
    }
    Ok(())
}

/// Runs the load against servers that the caller has started and will stop.
pub(crate) fn against(
    hosts: &[SocketAddr],
    plan: &LoadPlan,
    progress: Progress,
    stop: &Arc<AtomicBool>,
) -> Result<Outcome, String> {
    own_run(&Hosts::plaintext(hosts, plan.shape.identity.as_deref()), plan, progress, stop).measure()
}

/// Fills the tree of a load with `--reuse` on such servers, so that later loads start without a delay.
pub(crate) fn prepare(
    hosts: &[SocketAddr],
    plan: &LoadPlan,
    progress: Progress,
    stop: &Arc<AtomicBool>,
) -> Result<(), String> {
    own_run(&Hosts::plaintext(hosts, plan.shape.identity.as_deref()), plan, progress, stop).with_nodes(|_| Ok(()))
}

fn own_run<'a>(hosts: &'a Hosts, plan: &'a LoadPlan, progress: Progress, stop: &'a Arc<AtomicBool>) -> Run<'a> {
    let names = hosts.iter().map(|host| host.address.to_string()).collect();
    Run {
        plan,
        hosts,
        names,
        storage: None,
        embedded: true,
        stop,
        progress,
        rendezvous: None,
        leftover: RefCell::default(),
    }
}

/// Raises the limit of open files as far as the system allows. Returns the new limit.
pub(crate) fn raise_file_limit() -> u64 {
    let limit = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Fails if the system does not allow all connections.
fn check_connection_limits(options: &LoadOptions) -> Result<(), String> {
    let limit = raise_file_limit();
    // An embedded server has the other end of each connection.
    let ends = if options.run.hosts.is_empty() { 2 } else { 1 };
    let by_files = limit.saturating_sub(OTHER_DESCRIPTORS) / ends;

    // Each connection to the same server needs a local port of its own.
    let range = fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap_or_default();
    let range: Vec<u64> = range.split_whitespace().filter_map(|port| port.parse().ok()).collect();
    let ports = if let [low, high] = range[..] { high.saturating_sub(low) + 1 } else { u64::MAX };
    let by_ports = ports.saturating_mul(options.run.hosts.len().max(1) as u64);

    let (possible, why) = if by_files <= by_ports {
        (by_files, format!("this process may open {limit} files (ulimit -Hn)"))
    } else {
        (by_ports, format!("only {ports} local ports are available per server (net.ipv4.ip_local_port_range)"))
    };
    if options.connections.div_ceil(options.workers.unwrap_or(1)) as u64 > possible {
        return Err(format!("only {possible} connections are possible, because {why}"));
    }
    Ok(())
}
