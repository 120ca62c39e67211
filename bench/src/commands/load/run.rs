//! One run: the nodes, the load threads, the window, and what the servers say before and after it.
//!
//! ```text
//! nodes ─ connections ─┬─ warm-up ─┬─ window ─┬─ last replies ─ writes checked ─ nodes removed
//!                      start      ask servers ask servers
//! ```
//!
//! The servers are queried for their metrics as late before the window as they need to answer. What they count is then
//! what the client measures, except for the requests of about a millisecond.
//!
//! **Invariants**: the load starts when all connections are open and all nodes exist. Nothing queries the servers
//! for metrics during the window. Only the machine's counters are read ([`corral_measure::host::origin`]). The nodes
//! that a run created are removed at the end, also after an error, unless `--keep` is set, or `--reuse` is set and the
//! tree is complete.
//!
//! **Not here**: what a thread does ([`corral_measure::load::worker`]), how a report looks
//! ([`crate::results::load`]).

use super::claim::{self, Claim, Leftover, StakeError};
use super::observe::{self, Reading};
use super::rendezvous::Rendezvous;
use super::time_series::TimeSeriesCollector;
use super::{cleanup, footprint, liveness, local_servers};
use crate::cli::progress::Progress;
use crate::commands::load::events::EventFinder;
use crate::commands::load::plan::LoadPlan;
use crate::host::Machine;
use crate::host::placement::Placement;
use crate::host::quota::QuotaMeter;
use crate::host::storage::Storage;
use crate::numbers::counted;
use crate::results::load::events::{Event, outliers};
use crate::results::load::server::Server;
use crate::results::load::{Environment, Measured, Outcome};
use corral_engine::disk::filesystem::FileSystem;
use corral_engine::proc::Stat;
use corral_measure::host::origin::watch::Watch;
use corral_measure::host::pauses::PauseMeter;
use corral_measure::load::client::Clock;
use corral_measure::load::hdr::LogFile;
use corral_measure::load::hosts::Hosts;
use corral_measure::load::intervals::{IntervalSample, Merger, Window};
use corral_measure::load::measure::Tally;
use corral_measure::load::result;
use corral_measure::load::setup::{SetupError, create_nodes};
use corral_measure::load::watches::Changes;
use corral_measure::load::worker::Job;
use corral_measure::load::worker_pool::{WorkerPool, share};
use corral_measure::load::workload::Workload;
use corral_measure::load::write_check::Ledger;
use corral_net::client::ClientError;
use corral_proto::ErrorCode;
use jiff::Timestamp;
use std::cell::RefCell;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, mpsc};
use std::time::Duration;

/// Time between the start signal and the first request, so that every thread gets the signal in time.
const LEAD_NS: u64 = 10_000_000;
/// How long before the window the servers are queried for their metrics for the first time. That shows how long they
/// take.
const OBSERVE_NS: u64 = 400_000_000;
/// The second time, which counts, begins this much earlier than the answers need. If they need too long, the first one
/// counts.
const RESERVE_NS: u64 = 500_000;
const LATEST_NS: u64 = 200_000_000;
const TIMEOUT: Duration = Duration::from_secs(3);
/// Larger requests are near or above the default `jute.maxbuffer`.
const LARGE_REQUEST_BYTES: usize = 1_000_000;

pub(crate) struct Run<'a> {
    pub plan: &'a LoadPlan,
    pub hosts: &'a Hosts,
    /// The hosts as given on the command line.
    pub names: Vec<String>,
    pub storage: Option<FileSystem>,
    pub embedded: bool,
    pub stop: &'a Arc<AtomicBool>,
    pub progress: Progress,
    /// The workers that share the load with this process.
    pub rendezvous: Option<&'a Rendezvous<'a>>,
    /// A warning for the report if the run leaves nodes behind.
    pub leftover: RefCell<Option<String>>,
}

impl Run<'_> {
    /// Runs one load. An error is one line.
    pub(crate) fn measure(&self) -> Result<Outcome, String> {
        self.with_nodes(|prepared| prepared.load(self.plan))
    }

    /// Creates or adopts the nodes, calls `body`, and removes the nodes.
    pub(crate) fn with_nodes<T>(&self, body: impl FnOnce(&Prepared<'_>) -> Result<T, String>) -> Result<T, String> {
        let plan = self.plan;
        if let Some(rendezvous) = self.rendezvous.filter(|rendezvous| rendezvous.index() > 0) {
            let nodes = rendezvous.read(0, "nodes")?.ok_or("the worker that creates the nodes has exited")?;
            let workload = Arc::new(Workload::new(plan.shape.clone(), &nodes));
            return body(&Prepared { run: self, workload, machine: self.machine() });
        }

        let (claim, is_adopted) = self.claim().map_err(|error| self.cannot_prepare(&error.into()))?;
        if !self.embedded {
            if !claim.is_locked {
                self.progress.print_above(&format!(
                    "WARNING: {}, so --clean could remove the nodes of this run",
                    claim::NO_LOCK
                ));
            }
            self.name_leftovers(&claim.path);
        }

        let workload = Arc::new(Workload::new(plan.shape.clone(), &claim.path));
        let filled = if is_adopted { Ok(()) } else { self.fill(&claim, &workload) };
        let is_filled = filled.is_ok();
        let done = filled.map_err(|error| self.cannot_prepare(&error)).and_then(|()| {
            if let Some(rendezvous) = self.rendezvous {
                rendezvous.publish("nodes", workload.root())?;
            }
            body(&Prepared { run: self, workload: workload.clone(), machine: self.machine() })
        });

        self.leftover.replace(self.release(claim, is_filled));
        self.progress.clear();
        done
    }

    /// Claims a node for the run. Also returns true if that is the filled tree of an earlier run.
    fn claim(&self) -> Result<(Claim, bool), ClientError> {
        let root = &self.plan.root;
        if self.plan.reuse
            && let Some(claim) = Claim::adopt(self.hosts, &Workload::new(self.plan.shape.clone(), root), self.stop)?
        {
            return Ok((claim, true));
        }

        match Claim::stake(self.hosts, root, self.stop) {
            Ok(claim) => Ok((claim, false)),
            Err(StakeError { error, leftover }) => {
                self.leftover.replace(leftover.map(|path| cleanup::possible_leftover(&path, &self.names, self.plan)));
                Err(error)
            }
        }
    }

    fn cannot_prepare(&self, error: &SetupError) -> String {
        let advice = match error {
            SetupError::Client(error) if error.code() == Some(ErrorCode::NoAuth) => {
                "; choose a --root that you may write to, or check --auth and --client-configuration"
            }
            _ => hint(self.plan),
        };
        format!("cannot prepare {}: {error}{advice}", self.plan.root)
    }

    /// Removes the run's nodes unless they are still needed. Returns a warning if any stay behind.
    fn release(&self, claim: Claim, is_filled: bool) -> Option<String> {
        if self.embedded {
            // The server's whole directory is deleted anyway.
            let _ = claim.release(true, &self.progress);
            return None;
        }

        let path = claim.path.clone();
        let reason_to_keep = self.reason_to_keep(is_filled);
        if reason_to_keep.is_none() && self.stop.load(Relaxed) {
            // A second interrupt ends the process without a message.
            let command = cleanup::command(&self.names, self.plan);
            self.progress.print_above(&format!("removing {path}; if you interrupt this too, finish with `{command}`"));
        }

        let warning = |path: &str, reason: &str| cleanup::leftover(path, reason, &self.names, self.plan);
        match claim.release(reason_to_keep.is_some(), &self.progress) {
            Ok(()) => reason_to_keep.map(|reason| warning(&path, reason)),
            Err(Leftover { path, error }) => Some(warning(&path, &format!("could not be removed ({error})"))),
        }
    }

    fn reason_to_keep(&self, is_filled: bool) -> Option<&'static str> {
        if self.plan.keep {
            Some("and its subtree were kept (--keep)")
        } else if !is_filled {
            None
        } else if self.plan.reuse {
            Some("and its subtree were kept (--reuse)")
        } else if self.stop.load(Relaxed) && self.rendezvous.is_some_and(|workers| !workers.wait_until_alone()) {
            Some("and its subtree were kept for the workers that are still running")
        } else {
            None
        }
    }

    /// Creates the nodes of `workload`, and marks them for later runs if `--reuse` is set.
    fn fill(&self, claim: &Claim, workload: &Workload) -> Result<(), SetupError> {
        if !self.embedded {
            if let Some(notice) = footprint::notice(workload.footprint(self.plan.connections)) {
                self.progress.print_above(&notice);
            }
            if let Some(growth) = workload.growth() {
                self.progress.print_above(&footprint::growth_notice(growth));
            }
        }

        let progress =
            self.progress.steps("setup", format!("creating {} nodes below {}", workload.keys(), workload.root()));
        create_nodes(self.hosts, workload, self.plan.connections, &progress, self.stop)?;
        if self.plan.reuse {
            claim.mark_reusable(self.hosts, workload, self.stop)?;
        }
        Ok(())
    }

    /// The machine, with its findings if the server's log is on it.
    fn machine(&self) -> Machine {
        Machine::inspect().with_logs_in(self.storage.iter().map(|storage| Path::new(&storage.dir)))
    }

    /// Warns about nodes of earlier runs.
    fn name_leftovers(&self, own: &str) {
        let inventory = self.hosts.session().retry(self.stop, |client| claim::inventory(client, &self.plan.root));
        let command = cleanup::command(&self.names, self.plan);
        for run in inventory.unwrap_or_default().finished {
            if run.path != own {
                let warning = format!("WARNING: {} is left from {}; remove it with `{command}`", run.path, run.owner);
                self.progress.print_above(&warning);
            }
        }
    }
}

/// A run whose nodes exist. It can have several loads.
pub(crate) struct Prepared<'a> {
    run: &'a Run<'a>,
    workload: Arc<Workload>,
    machine: Machine,
}

impl Prepared<'_> {
    /// Runs a load, from the connections to the last replies. `plan` may differ from that of the run, but
    /// not in the nodes.
    pub(crate) fn load(&self, plan: &LoadPlan) -> Result<Outcome, String> {
        Ok(Outcome::new(self.measure(plan)?, self.environment(plan)))
    }

    pub(crate) fn environment(&self, plan: &LoadPlan) -> Environment {
        let dir = self.run.storage.as_ref().map(|storage| Path::new(&storage.dir));
        Environment {
            machine: self.machine.clone(),
            hosts: self.run.names.clone(),
            embedded: self.run.embedded,
            storage: self.run.storage.clone(),
            disk: dir.map(|dir| Storage { file_system: None, ..Storage::inspect(dir) }),
            placement: dir.and_then(|dir| Placement::of_server(dir, &plan.server_settings)),
            workers: self.run.rendezvous.iter().flat_map(|rendezvous| rendezvous.names()).map(str::to_owned).collect(),
            parameters: plan.parameters(&self.workload),
        }
    }

    fn measure(&self, plan: &LoadPlan) -> Result<Measured, String> {
        let Run { hosts, stop, progress, rendezvous, .. } = self.run;
        let mut servers: Vec<Server> = hosts.iter().map(observe::identify).collect();
        let mut log_file = plan.hlog.as_deref().map(LogFile::create).transpose()?;

        let (index, workers) = rendezvous.map_or((0, 1), |rendezvous| (rendezvous.index(), rendezvous.names().count()));
        let clients = share(&(0..plan.connections), index, workers);
        let threads = plan.threads.unwrap_or(self.machine.cores / 2).clamp(1, clients.len());
        progress.expect(1);
        progress.phase("connect", counted(clients.len(), "connection", "connections"));

        let (intervals_in, intervals) = mpsc::channel();
        let ns = |time: Duration| time.as_nanos() as u64;
        let clock = Clock::start();
        let interrupted_at = Arc::new(AtomicU64::new(u64::MAX));
        let ledger = plan.checks_writes.then(|| Arc::new(Ledger::default()));
        let job = Job {
            clients,
            connections: plan.connections,
            hosts: Hosts::clone(hosts),
            session_timeout: plan.session_timeout,
            outstanding: plan.outstanding,
            open_loop: plan.open_loop,
            workload: self.workload.clone(),
            changes: Changes::of(&self.workload),
            ledger: ledger.clone(),
            seed: plan.shape.seed,
            clock,
            interval: ns(plan.interval),
            intervals: intervals_in,
            stop: (*stop).clone(),
            interrupted_at: interrupted_at.clone(),
        };
        let worker_pool = WorkerPool::connect(job, threads)?;
        if let Some(rendezvous) = rendezvous {
            rendezvous.begin()?;
        }

        let begin = clock.now() + LEAD_NS + OBSERVE_NS.saturating_sub(ns(plan.warmup));
        let from = begin + ns(plan.warmup);
        let mut window = Window { begin, from, end: from + ns(plan.duration) };
        worker_pool.start(window);
        let now_s = move || (clock.now() as f64 - from as f64) / 1e9;
        let watch = self.watch(plan, &servers, now_s);
        // On a physical host, its wake-ups would only keep the CPUs from sleeping.
        let pause_meter =
            self.machine.host.cpu.virtual_machine.as_ref().and_then(|_| PauseMeter::start(Box::new(now_s)));
        progress.takes(window);

        let mut collector = TimeSeriesCollector {
            clock,
            window,
            stop,
            interrupted_at: interrupted_at.clone(),
            intervals,
            merger: Merger::new(threads),
            interval_samples: Vec::new(),
            texts: rendezvous.map(|_| Vec::new()),
            events: plan.events.then(|| EventFinder::new(hosts)),
            log: log_file.as_mut().map(|file| file.begin(window, clock.now())).transpose()?,
            log_error: None,
            progress,
        };
        let observation = Observation::of_window(&mut collector, hosts, plan);
        collector.finish();
        let TimeSeriesCollector { mut interval_samples, texts, events, log_error, .. } = collector;

        let empty_tally = || Tally::new(window, plan.open_loop.is_some(), ns(plan.interval));
        let mut tally = empty_tally();
        worker_pool.join(&mut tally)?;
        let record = watch.map(Watch::end).unwrap_or_default();
        observe::read_final_modes(hosts, &mut servers);
        liveness::mark_down_members(hosts, &servers, plan, &mut tally);
        if let Some(ledger) = ledger {
            self.check_writes(&ledger, &mut tally);
        }

        let mut incomplete = None;
        if let Some((rendezvous, texts)) = rendezvous.zip(texts) {
            match add_up_workers(rendezvous, &result::text(&tally, &texts), window, empty_tally()) {
                Ok(of_all) => (tally, interval_samples, incomplete) = of_all,
                Err(why) => incomplete = Some(format!("the results cover only this worker: {why}")),
            }
        }
        tally.missing_events((plan.connections - self.workload.senders(plan.connections)) as u64);

        let interrupted = interrupted_at.load(Relaxed) < window.end;
        window.end = window.end.min(interrupted_at.load(Relaxed));
        let seconds = window.end.saturating_sub(from) as f64 / 1e9;
        let mut events = events.map(|finder| finder.events).unwrap_or_default();
        events.extend(observation.add_metrics(hosts, &mut servers, seconds));
        events.sort_by(|a, b| a.at_s.total_cmp(&b.at_s));

        Ok(Measured {
            operations: plan.shape.named_operations(),
            pauses: pause_meter.map(|meter| meter.end(seconds)).unwrap_or_default(),
            tally,
            window,
            interrupted,
            server_cpu_us: observation.server_cpu_us,
            servers,
            interval_samples,
            events,
            began: observation.began,
            record,
            log_error,
            incomplete,
            exhausted_quota: observation.exhausted_quota,
        })
    }

    /// Compares the nodes with the acknowledged writes, and adds the result to `tally`.
    fn check_writes(&self, ledger: &Ledger, tally: &mut Tally) {
        // The clients have been waiting for the servers already. But a server that has lost writes refuses only them.
        let at_once = AtomicBool::new(true);
        let give_up = if tally.ended_disconnected { &at_once } else { &**self.run.stop };

        self.run.progress.phase("check", "reading the written nodes".to_owned());
        match ledger.verify(&mut self.run.hosts.session(), &self.workload, give_up) {
            Err(error) if tally.writes.checked > 0 => tally.writes.why_incomplete = Some(error.to_string()),
            _ => {}
        }
        ledger.add_findings(&mut tally.writes);
    }

    /// Watches what the machine counts, if the servers run on it. `now` is the time in seconds.
    fn watch(&self, plan: &LoadPlan, servers: &[Server], now: impl Fn() -> f64 + Send + 'static) -> Option<Watch> {
        let mut pids = plan.server_pids.clone();
        // Only a server in this process has its storage here.
        if pids.is_empty() && self.run.storage.is_some() {
            pids.push(std::process::id());
        }
        if pids.is_empty() {
            return None;
        }

        Some(Watch::start(&local_servers::find(&pids, servers), now))
    }
}

/// The `sum` of the counters of all workers, their time series, and which workers are missing.
fn add_up_workers(
    rendezvous: &Rendezvous,
    own_result: &str,
    window: Window,
    mut sum: Tally,
) -> Result<(Tally, Vec<IntervalSample>, Option<String>), String> {
    let (results, missing) = rendezvous.exchange_results(own_result)?;
    let samples = result::merge(&results, &mut sum, window)?;
    Ok((sum, samples, missing))
}

/// What the servers and the kernel reported at the start and at the end of the window.
struct Observation {
    began: Timestamp,
    /// One reading for each server.
    before: Vec<Reading>,
    after: Vec<Reading>,
    server_cpu_us: Option<f64>,
    exhausted_quota: Option<String>,
}

impl Observation {
    /// Follows the load until the end of its window, and takes the readings around that.
    fn of_window(collector: &mut TimeSeriesCollector<'_>, hosts: &Hosts, plan: &LoadPlan) -> Observation {
        let clock = collector.clock;
        let window = collector.window;

        collector.follow(window.from - OBSERVE_NS);
        let queried_at = clock.now();
        let timeout = Duration::from_nanos(OBSERVE_NS / 4);
        let mut before = observe::read(hosts, timeout);
        let needed_ns = (clock.now() - queried_at) * 3 / 2 + RESERVE_NS;
        // Without a warm-up, nothing happens until the window.
        if !plan.warmup.is_zero() && needed_ns < LATEST_NS {
            collector.follow(window.from - needed_ns);
            before = observe::read(hosts, timeout);
        }

        collector.follow(window.from);
        let cpu_before = total_cpu_time(&plan.server_pids);
        let late_ns = clock.now().saturating_sub(window.from);
        let began = Timestamp::now() - Duration::from_nanos(late_ns);
        let quota = QuotaMeter::start();

        collector.follow(window.end);
        let cpu = total_cpu_time(&plan.server_pids).zip(cpu_before).map(|(after, before)| after - before);
        let exhausted_quota = quota.exhausted();
        let after = observe::read(hosts, TIMEOUT);

        Observation { began, before, after, server_cpu_us: cpu.map(|cpu| cpu.as_secs_f64() * 1e6), exhausted_quota }
    }

    /// Adds to each server what it counted during a window of `seconds`. Returns the very slow writes and the restarts.
    fn add_metrics(&self, hosts: &Hosts, servers: &mut [Server], seconds: f64) -> Vec<Event> {
        let mut events = Vec::new();
        for (index, (host, server)) in hosts.iter().zip(servers).enumerate() {
            observe::compare(server, &self.before[index], &self.after[index], seconds);
            events.extend(outliers(host.address, server, self.began, seconds));
            if let Some(started_s) = observe::started_at(&self.before[index], &self.after[index], seconds) {
                let at_s = (started_s * 1e3).round() / 1e3;
                events.push(Event { at_s, server: host.address.to_string(), what: "start".to_owned() });
            }
        }
        events
    }
}

/// The CPU time of these processes together. `None` if there are none, or if one has exited.
fn total_cpu_time(pids: &[u32]) -> Option<Duration> {
    if pids.is_empty() {
        return None;
    }
    pids.iter().map(|pid| Some(Stat::of(*pid)?.cpu_time)).sum()
}

/// A server closes the connection without a reason when a frame exceeds its limit. This adds the likely
/// reason to the error.
pub(super) fn hint(plan: &LoadPlan) -> &'static str {
    if plan.shape.value_size_max() > LARGE_REQUEST_BYTES {
        " (are the values larger than its jute.maxbuffer, 1 MiB by default?)"
    } else {
        ""
    }
}

/// Like [`hint`], as a warning for a load whose requests have failed.
pub(super) fn request_size_warning(plan: &LoadPlan) -> Option<String> {
    let bytes = Workload::new(plan.shape.clone(), &plan.root).request_size_max();
    if bytes <= LARGE_REQUEST_BYTES {
        return None;
    }

    Some(format!(
        "the largest requests have about {:.1} MB, and a server closes the connection if one exceeds its \
         jute.maxbuffer (1 MiB by default): use smaller values or multis, or raise that limit",
        bytes as f64 / 1e6
    ))
}
