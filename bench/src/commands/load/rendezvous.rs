//! Coordinates several load generators that share one load, through a node of any ensemble that speaks the ZooKeeper
//! protocol.
//!
//! Each worker has a [`Claim`] there. Below its own node it publishes texts under keys, and the others wait for them.
//! So each key is also a barrier:
//!
//! | key | text |
//! |---|---|
//! | `settings` | the options of the load, which must be the same everywhere |
//! | `nodes` | from the first worker only: where the nodes of the load are |
//! | `ready` | all connections of the worker are open. When every worker is ready, all begin |
//! | `result` | its counters |
//! | `read` | it needs no more texts of the others |
//!
//! A sweep has several loads. From the second on, `ready` and `result` carry the number of the load.
//!
//! **Invariants**: all workers have the same order. Nobody waits for a worker that has ended.
//!
//! **Not here**: what a result consists of ([`corral_measure::load::result`]).

#![expect(clippy::disallowed_methods, reason = "workers wait for each other, for a limited time")]

use super::claim::{self, Claim, FoundRun, Leftover, StakeError, lock_of};
use super::cleanup;
use super::options::LoadOptions;
use crate::cli::progress::Progress;
use corral_measure::load::hosts::{ControlSession, Hosts};
use corral_measure::load::setup::{SetupError, get, put};
use corral_measure::load::workload::Workload;
use corral_measure::messages::print_stderr;
use corral_measure::messages::value_name;
use corral_net::client::{BlockingClient, ClientError};
use corral_proto::ErrorCode;
use serde_json::{Map, Value, json};
use std::cell::{Cell, RefCell};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// The part of a text that one node holds. Servers refuse packets of 1 MiB.
const PART_BYTES: usize = 512 << 10;
/// The interval at which another worker is polled. The workers begin within about this time.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long an interrupted worker waits to see whether the others were interrupted too.
const EXIT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a worker that has finished waits until the others have its result.
const READERS_TIMEOUT: Duration = Duration::from_secs(20);

/// The workers of a load, as one of them sees them.
pub(crate) struct Rendezvous<'a> {
    /// See [`LoadOptions::for_coordination`].
    coordination: LoadOptions,
    session: RefCell<ControlSession>,
    claim: Claim,
    /// All workers, this one included.
    workers: Vec<FoundRun>,
    /// The number of loads that have begun.
    loads: Cell<usize>,
    stop: &'a AtomicBool,
}

impl<'a> Rendezvous<'a> {
    /// Waits until `count` workers are there, and checks that all have the same settings.
    pub(crate) fn join(count: usize, options: &'a LoadOptions, stop: &'a AtomicBool) -> Result<Rendezvous<'a>, String> {
        let coordination = options.for_coordination();
        let security = coordination.run.client.security()?;
        let hosts = Hosts::any_of(&options.coordinate, &security, coordination.auth.as_deref())?;
        let root = cleanup::workers_root(options);
        let claim = match Claim::stake(&hosts, &root, stop) {
            Ok(claim) => claim,
            Err(StakeError { error, leftover }) => {
                if let Some(path) = leftover {
                    let warning = cleanup::possible_leftover(&path, &options.coordinate, &coordination.plan());
                    print_stderr(&format!("WARNING: {warning}"));
                }
                return Err(cannot_coordinate(&error.into()));
            }
        };

        let session = RefCell::new(hosts.session());
        let mut rendezvous =
            Rendezvous { coordination, session, claim, workers: Vec::new(), loads: Cell::new(0), stop };
        if let Err(why) = rendezvous.handshake(count, &root, options) {
            if let Some(warning) = rendezvous.leave() {
                print_stderr(&format!("WARNING: {warning}"));
            }
            return Err(why);
        }
        Ok(rendezvous)
    }

    /// Publishes the settings of this worker, waits for the others, and compares their settings.
    fn handshake(&mut self, count: usize, root: &str, options: &LoadOptions) -> Result<(), String> {
        self.remove_dead_workers(root)?;
        self.publish("settings", &settings(count, options).to_string())?;
        self.workers = self.wait_for_workers(count, root, options.join_within)?;
        self.compare_settings()
    }

    /// Removes what killed workers have left. Fails if there are no locks, which tell them from live ones.
    fn remove_dead_workers(&self, root: &str) -> Result<(), String> {
        if !self.claim.is_locked {
            return Err(format!("cannot coordinate with the other workers: {}", claim::NO_LOCK));
        }
        for worker in self.retry(|client| claim::inventory(client, root))?.finished {
            claim::remove_run(&mut self.session.borrow_mut(), &worker.path, &Progress::hidden(), self.stop)
                .map_err(|error| cannot_coordinate(&error))?;
        }
        Ok(())
    }

    fn wait_for_workers(&self, count: usize, root: &str, timeout: Duration) -> Result<Vec<FoundRun>, String> {
        print_stderr(&format!("waiting for {count} workers below {root}"));
        let begin = Instant::now();
        loop {
            let inventory = self.retry(|client| claim::inventory(client, root))?;
            for path in &inventory.unreadable {
                if self.retry(|client| get(client, &lock_of(path)))?.is_some() {
                    return Err(format!(
                        "the worker at {path} has other credentials: give all workers the same --auth and \
                         --coordinate-auth"
                    ));
                }
            }

            let found = inventory.locked;
            let names = || found.iter().map(|worker| worker.owner.as_str()).collect::<Vec<_>>().join("; ");
            if found.len() == count {
                return Ok(found);
            }
            if found.len() > count {
                return Err(format!("{} workers joined instead of {count}: {}", found.len(), names()));
            }
            if begin.elapsed() >= timeout {
                let joined = found.len();
                return Err(format!(
                    "only {joined} of {count} workers joined within {timeout:?} (--join-within): {}",
                    names()
                ));
            }
            self.pause(POLL_INTERVAL * 10)?;
        }
    }

    fn compare_settings(&self) -> Result<(), String> {
        let texts = self.read_all("settings")?;
        if let Some(names) = self.missing(&texts) {
            return Err(format!("the load was cancelled because a worker exited: {names}; see its error message"));
        }

        let parse =
            |text: &Option<String>| serde_json::from_str(text.as_deref().unwrap_or_default()).unwrap_or_default();
        let all: Vec<Map<String, Value>> = texts.iter().map(parse).collect();
        for (worker, theirs) in self.workers.iter().zip(&all) {
            if let Some((name, value)) = all[0].iter().find(|(name, value)| theirs.get(*name) != Some(*value)) {
                let first = &self.workers[0].owner;
                let other = &worker.owner;
                let different = theirs.get(name).unwrap_or(&Value::Null);
                // The others must see the same settings before this worker leaves.
                self.wait_for_readers();
                return Err(format!(
                    "the workers have different settings: {name} is {value} on {first}, and {different} on {other}"
                ));
            }
        }
        Ok(())
    }

    /// The place of this worker in the order of all.
    pub(crate) fn index(&self) -> usize {
        self.workers.iter().position(|worker| worker.path == self.claim.path).unwrap_or(0)
    }

    /// Host and process of each worker, in order.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.workers.iter().map(|worker| worker.owner.as_str())
    }

    /// Returns when every worker has all its connections. All return at about the same moment.
    pub(crate) fn begin(&self) -> Result<(), String> {
        self.loads.set(self.loads.get() + 1);
        let key = self.key_of_load("ready");
        self.publish(&key, "")?;
        match self.missing(&self.read_all(&key)?) {
            None => Ok(()),
            Some(names) => Err(format!("the load was cancelled because a worker exited: {names}")),
        }
    }

    /// Publishes the result of this worker. Returns those of all, and says which ones are missing.
    pub(crate) fn exchange_results(&self, result: &str) -> Result<(Vec<String>, Option<String>), String> {
        // An interrupted worker has measured another time than the others.
        self.pause(Duration::ZERO)?;

        let key = self.key_of_load("result");
        self.publish(&key, result)?;
        let results = self.read_all(&key)?;

        let missing = self.missing(&results).map(|names| format!("some workers exited without a result: {names}"));
        Ok((results.into_iter().flatten().collect(), missing))
    }

    /// The key of a text that belongs to the current load.
    fn key_of_load(&self, name: &str) -> String {
        match self.loads.get() {
            1 => name.to_owned(),
            nth => format!("{name}.{nth}"),
        }
    }

    /// The workers without a text.
    fn missing(&self, texts: &[Option<String>]) -> Option<String> {
        let missing = self.names().zip(texts).filter(|(_, text)| text.is_none()).map(|(name, _)| name);
        let names = missing.collect::<Vec<_>>().join("; ");
        if names.is_empty() { None } else { Some(names) }
    }

    pub(crate) fn publish(&self, key: &str, text: &str) -> Result<(), String> {
        let node = format!("{}/{key}", self.claim.path);
        self.retry(|client| {
            for (nth, part) in text.as_bytes().chunks(PART_BYTES).enumerate() {
                put(client, &format!("{node}-{nth}"), part)?;
            }
            // The others wait for this node, so it comes last.
            put(client, &node, &[])
        })
    }

    /// Waits until every worker has published `key`. Returns the texts, and `None` for a worker that ended without it.
    pub(crate) fn read_all(&self, key: &str) -> Result<Vec<Option<String>>, String> {
        (0..self.workers.len()).map(|worker| self.read(worker, key)).collect()
    }

    /// The same for one worker.
    pub(crate) fn read(&self, worker: usize, key: &str) -> Result<Option<String>, String> {
        let run = &self.workers[worker].path;
        let node = format!("{run}/{key}");
        loop {
            // The lock comes first, because a worker may publish its last text and end in between.
            let (is_alive, published) =
                self.retry(|client| Ok((get(client, &lock_of(run))?.is_some(), get(client, &node)?)))?;
            if published.is_some() {
                let part = |nth: usize| self.retry(|client| get(client, &format!("{node}-{nth}"))).transpose();
                let parts = (0..).map_while(part).collect::<Result<Vec<_>, _>>()?;
                return Ok(Some(String::from_utf8_lossy(&parts.concat()).into_owned()));
            }
            if !is_alive {
                return Ok(None);
            }
            self.pause(POLL_INTERVAL)?;
        }
    }

    /// Waits until no other worker needs the texts of this one.
    pub(crate) fn wait_for_readers(&self) {
        let until = Instant::now() + READERS_TIMEOUT;
        let has_read = |worker: &FoundRun| {
            let read_marker = format!("{}/read", worker.path);
            self.retry(|client| {
                Ok(get(client, &read_marker)?.is_some() || get(client, &lock_of(&worker.path))?.is_none())
            })
        };

        if self.publish("read", "").is_err() {
            return;
        }
        for worker in &self.workers {
            while Instant::now() < until && has_read(worker) == Ok(false) {
                if self.pause(POLL_INTERVAL).is_err() {
                    break;
                }
            }
        }
    }

    /// Waits briefly for all other workers to exit. Returns true if they have.
    pub(crate) fn wait_until_alone(&self) -> bool {
        let deadline = Instant::now() + EXIT_TIMEOUT;
        for worker in self.workers.iter().filter(|worker| worker.path != self.claim.path) {
            while self.retry(|client| get(client, &lock_of(&worker.path))) != Ok(None) {
                if Instant::now() >= deadline {
                    return false;
                }
                sleep(POLL_INTERVAL * 10);
            }
        }
        true
    }

    /// Removes what this worker has published. Returns a warning if something stays behind.
    pub(crate) fn leave(self) -> Option<String> {
        let Leftover { path, error } = self.claim.release(false, &Progress::hidden()).err()?;
        let reason = format!("could not be removed ({error})");
        Some(cleanup::leftover(&path, &reason, &self.coordination.coordinate, &self.coordination.plan()))
    }

    fn pause(&self, time: Duration) -> Result<(), String> {
        if self.stop.load(Relaxed) {
            return Err("interrupted while waiting for the other workers".to_owned());
        }
        sleep(time);
        Ok(())
    }

    /// Runs `operation`, again if the connection is lost. So `operation` must not mind that it was carried out already.
    fn retry<T>(&self, operation: impl Fn(&mut BlockingClient) -> Result<T, ClientError>) -> Result<T, String> {
        self.session.borrow_mut().retry(self.stop, operation).map_err(|error| cannot_coordinate(&error.into()))
    }
}

fn cannot_coordinate(error: &SetupError) -> String {
    let advice = match error {
        SetupError::Client(error) if error.code() == Some(ErrorCode::NoAuth) => "; check --root and --coordinate-auth",
        _ => "",
    };
    format!("cannot coordinate with the other workers: {error}{advice}")
}

/// Everything that must be the same for all workers.
fn settings(count: usize, options: &LoadOptions) -> Value {
    let parameters = options.plan().parameters(&Workload::new(options.shape(), &options.run.root));
    let mut settings = serde_json::to_value(parameters).expect("parameters are JSON");
    settings["workers"] = json!(count);
    let entries =
        options.shape().operations().into_iter().map(|spec| json!([spec.kind.name(), spec.name, spec.settings()]));
    settings["the order of the operations"] = entries.collect();
    settings["p99"] = json!(options.p99.map(|bound| format!("{bound:?}")));
    settings["fail_if"] = options.fail_if.iter().map(|threshold| threshold.text.as_str()).collect();
    if options.sweep {
        settings["arrivals"] = json!(value_name(options.arrivals()));
    }
    settings["--auth"] = json!(if options.auth.is_some() { "set" } else { "not set" });
    settings["hosts"] = json!(options.run.hosts);
    settings["version"] = json!(env!("CARGO_PKG_VERSION"));
    settings
}
