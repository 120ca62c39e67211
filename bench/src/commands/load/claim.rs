//! Which nodes belong to which run, so that runs with the same `--root` do not disturb each other.
//!
//! ```text
//! /corral-bench                 the root
//! /corral-bench/lock-1002f3a    ephemeral, as long as the run exists
//! /corral-bench/run-1002f3a     everything that the run creates
//! ```
//!
//! A run is named after the session that holds its lock, so no two runs have the same name. If a run is
//! killed, its session expires, and its nodes stay without a lock. The next run names them, and `--clean`
//! removes them.
//!
//! With `--reuse`, a run marks its tree once it is filled, and keeps it. A later run adopts the tree by creating the
//! lock of the same name, which only one session can do.
//!
//! **Invariants**: a lock exists before the nodes that it protects. Another run is removed only if it has no
//! lock and [`super::ownership`] proves their origin, and a root only if a run created it. A reusable tree is complete:
//! its marker is created last, and removed before any key. Nothing above an existing root needs to be accessible.
//!
//! **Not here**: the nodes below a run's node ([`corral_measure::load::workload`]).

#![expect(clippy::disallowed_methods, reason = "a thread keeps the lock's session alive")]

use super::ownership::{ROOT_MARKER, RUN_PREFIX, has_run_name, marker, owner};
use crate::cli::progress::Progress;
use crate::results::load::describe_tree;
use corral_measure::load::hosts::{ControlSession, Hosts, is_connection_loss};
use corral_measure::load::setup::{SetupError, children, create, get, remove_tree, tolerate};
use corral_measure::load::workload::Workload;
use corral_net::client::{BlockingClient, ClientError};
use corral_proto::acl::{Acl, encode_acls, perms};
use corral_proto::request::{CreateRequest, PathVersion, PathWatch};
use corral_proto::response::Response;
use corral_proto::{AclList, ErrorCode, Request};
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

const LOCK: &str = "lock-";
/// The name of the marker of a reusable tree. Its data is the description of the tree.
const REUSABLE: &str = "reusable";
/// Why a run has no lock.
pub(crate) const NO_LOCK: &str = "the server refuses ephemeral nodes without localSessionsUpgradingEnabled=true";
const EPHEMERAL: i32 = 1;
/// Pause between two attempts to get the lock's session back.
const RETRY: Duration = Duration::from_secs(1);

/// A run's claim on its nodes. It ends when it is released or the process ends.
#[derive(Debug)]
pub(crate) struct Claim {
    /// False if the server refuses ephemeral nodes.
    pub is_locked: bool,
    pub path: String,
    release: Sender<()>,
    keeper: JoinHandle<ControlSession>,
}

#[derive(Debug)]
pub(crate) struct Leftover {
    pub path: String,
    pub error: SetupError,
}

#[derive(Debug)]
pub(crate) struct StakeError {
    pub error: ClientError,
    /// The path of a node that may stay behind.
    pub leftover: Option<String>,
}

impl Claim {
    /// Creates `root` if necessary, and the lock and the node of a new run. A failure is rolled back.
    pub(crate) fn stake(hosts: &Hosts, root: &str, stop: &AtomicBool) -> Result<Claim, StakeError> {
        let mut session = hosts.session();
        let id = session
            .retry(stop, |client| Ok(client.session().id.0))
            .map_err(|error| StakeError { error, leftover: None })?;
        let path = format!("{root}/{RUN_PREFIX}{id:x}");

        let staked = session.retry(stop, |client| {
            let is_locked = match with_parents(client, &path, &|client| lock(client, &path)) {
                Ok(()) => true,
                Err(error) if error.code() == Some(ErrorCode::EphemeralOnLocalSession) => false,
                Err(error) => return Err(error),
            };
            with_parents(client, &path, &|client| create_run(client, &path, hosts.has_identity()))?;
            Ok(is_locked)
        });
        match staked {
            Ok(is_locked) => Ok(Claim::hold(session, path, is_locked)),
            Err(error) => Err(StakeError { error, leftover: roll_back(&mut session, &path) }),
        }
    }

    /// Locks a reusable tree below the root of `wanted` that matches it. Returns `None` if no such tree is free.
    pub(crate) fn adopt(hosts: &Hosts, wanted: &Workload, stop: &AtomicBool) -> Result<Option<Claim>, ClientError> {
        let description = tree_description(wanted);
        let mut session = hosts.session();
        for run in session.retry(stop, |client| inventory(client, wanted.root()))?.finished {
            match session.retry(stop, |client| lock_if_reusable(client, &run.path, &description)) {
                Ok(true) => return Ok(Some(Claim::hold(session, run.path, true))),
                Err(error) if is_connection_loss(&error) => return Err(error),
                // The tree is different, unmarked or another user's, or another run has just locked it.
                _ => {}
            }
        }
        Ok(None)
    }

    /// Marks the filled tree of `workload`, so that later runs can adopt it.
    pub(crate) fn mark_reusable(
        &self,
        hosts: &Hosts,
        workload: &Workload,
        stop: &AtomicBool,
    ) -> Result<(), ClientError> {
        let path = format!("{}/{REUSABLE}", self.path);
        let description = tree_description(workload);
        let request = workload.create(&path, description.as_bytes());
        hosts.session().retry(stop, |client| tolerate(client.request(&request), ErrorCode::NodeExists))
    }

    /// Keeps `session` alive, which owns the lock of the run at `path`.
    fn hold(session: ControlSession, path: String, is_locked: bool) -> Claim {
        let (release, released) = mpsc::channel();
        let run = path.clone();
        let keeper = thread::spawn(move || keep_alive(session, &run, &released));
        Claim { is_locked, path, release, keeper }
    }

    /// Releases the lock. Unless `keep` is set, it removes the run's nodes first, and an empty root afterwards.
    pub(crate) fn release(self, keep: bool, progress: &Progress) -> Result<(), Leftover> {
        let Claim { path, release, keeper, .. } = self;
        drop(release);
        let mut session = keeper.join().expect("the lock's thread does not panic");

        // The interrupt that ended the load must not end the cleanup. A second one ends the process.
        let never = AtomicBool::new(false);
        if keep {
            // If this fails, the lock expires with its session.
            let _ = session.retry(&never, |client| unlock(client, &path));
            return Ok(());
        }
        let progress = progress.steps("clean-up", format!("removing {path}"));
        if let Err(error) = remove_tree(&mut session, &path, &progress, &never) {
            return Err(Leftover { path, error });
        }

        let removed = session.retry(&never, |client| leave_root(client, &path));
        removed.map_err(|error| Leftover { path: parent(&path).to_owned(), error: error.into() })
    }
}

/// Removes what a failed [`Claim::stake`] has created. Returns the path of a node that may stay behind.
///
/// It does not wait for a server, because the failed step has already done so.
fn roll_back(session: &mut ControlSession, run: &str) -> Option<String> {
    let removed = session.attempt(|client| match get(client, run) {
        Ok(Some(data)) if data == marker(run).as_bytes() => delete(client, run),
        Err(error) if is_connection_loss(&error) => Err(error),
        _ => Ok(()),
    });
    if removed.is_err() {
        return Some(run.to_owned());
    }

    session.attempt(|client| leave_root(client, run)).is_err().then(|| parent(run).to_owned())
}

/// Keeps `session` alive until `released` ends. Locks `run` again if the session has expired.
fn keep_alive(mut session: ControlSession, run: &str, released: &Receiver<()>) -> ControlSession {
    let mut owner = session.granted().id;
    let mut is_healthy = true;
    loop {
        let third = Duration::from_millis(session.granted().timeout_ms.max(3) as u64 / 3);
        let pause = if is_healthy { third } else { third.min(RETRY) };
        if released.recv_timeout(pause) != Err(RecvTimeoutError::Timeout) {
            return session;
        }

        let result = session.attempt(|client| {
            if client.session().id != owner {
                lock(client, run)?;
                owner = client.session().id;
            }
            client.request(&Request::Ping).map(drop)
        });
        is_healthy = result.is_ok();
    }
}

/// A run that has nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FoundRun {
    pub path: String,
    /// Host and process of the run.
    pub owner: String,
}

/// The children of a root that belong to runs, or may. Each list is sorted by path.
#[derive(Debug, Default)]
pub(crate) struct Inventory {
    pub locked: Vec<FoundRun>,
    pub finished: Vec<FoundRun>,
    /// Nodes with the name of a run that this session may not read.
    pub unreadable: Vec<String>,
}

pub(crate) fn inventory(client: &mut BlockingClient, root: &str) -> Result<Inventory, ClientError> {
    // One listing is enough, because a lock is older than the run's node.
    let mut paths = children(client, root)?;
    paths.sort_unstable();

    let mut inventory = Inventory::default();
    for path in paths.iter().filter(|path| has_run_name(path)) {
        let data = match get(client, path) {
            Err(error) if error.code() == Some(ErrorCode::NoAuth) => {
                inventory.unreadable.push(path.clone());
                continue;
            }
            other => other?.unwrap_or_default(),
        };
        let Some(owner) = owner(path, &data) else { continue };

        let is_locked = paths.binary_search(&lock_of(path)).is_ok();
        let runs = if is_locked { &mut inventory.locked } else { &mut inventory.finished };
        runs.push(FoundRun { path: path.clone(), owner: owner.to_owned() });
    }
    Ok(inventory)
}

/// Removes a finished run. Returns the number of its nodes, or `None` if another run has adopted it.
pub(crate) fn remove_run(
    session: &mut ControlSession,
    run: &str,
    progress: &Progress,
    stop: &AtomicBool,
) -> Result<Option<u64>, SetupError> {
    let reusable = format!("{run}/{REUSABLE}");
    if session.retry(stop, |client| get(client, &reusable))?.is_some() {
        match session.retry(stop, |client| lock(client, run)) {
            Err(error) if error.code() == Some(ErrorCode::NodeExists) => return Ok(None),
            other => tolerate(other, ErrorCode::EphemeralOnLocalSession)?,
        }
    }

    let nodes = remove_tree(session, run, &progress.steps("clean-up", format!("removing {run}")), stop)?;
    session.retry(stop, |client| unlock(client, run))?;
    Ok(Some(nodes))
}

/// Releases the lock of `run`, and removes the root if nothing else is left in it.
fn leave_root(client: &mut BlockingClient, run: &str) -> Result<(), ClientError> {
    unlock(client, run)?;
    remove_root(client, parent(run))
}

/// Removes the root and its ancestors, as far as they are empty and a run created them.
pub(crate) fn remove_root(client: &mut BlockingClient, root: &str) -> Result<(), ClientError> {
    let mut path = root;
    while !path.is_empty() {
        match get(client, path) {
            Ok(Some(data)) if data == ROOT_MARKER && children(client, path)?.is_empty() => match delete(client, path) {
                Err(error) if error.code() == Some(ErrorCode::NotEmpty) => break,
                other => other?,
            },
            Ok(None) => {}
            Err(error) if is_connection_loss(&error) => return Err(error),
            _ => break,
        }
        path = parent(path);
    }
    Ok(())
}

pub(crate) fn lock_of(run: &str) -> String {
    let (root, name) = run.rsplit_once('/').unwrap_or_default();
    format!("{root}/{}", name.replacen(RUN_PREFIX, LOCK, 1))
}

fn parent(path: &str) -> &str {
    path.rsplit_once('/').unwrap_or_default().0
}

/// Calls `create_node`, which needs the parent of `path`, and creates only those ancestors that turn out to be missing.
fn with_parents(
    client: &mut BlockingClient,
    path: &str,
    create_node: &impl Fn(&mut BlockingClient) -> Result<(), ClientError>,
) -> Result<(), ClientError> {
    // Another run may remove the root as soon as it is empty, so an ancestor may be missing more than once.
    let mut missing: Vec<&str> = Vec::new();
    loop {
        let result = match missing.last() {
            Some(ancestor) => tolerate(client.request(&create(ancestor, ROOT_MARKER)), ErrorCode::NodeExists),
            None => create_node(client),
        };
        let next = parent(missing.last().copied().unwrap_or(path));
        match result {
            Err(error) if error.code() == Some(ErrorCode::NoNode) && !next.is_empty() => missing.push(next),
            Ok(()) if !missing.is_empty() => missing.truncate(missing.len() - 1),
            other => return other,
        }
    }
}

/// Creates the node of a run. An existing one is accepted only if an earlier attempt of this process created it.
fn create_run(client: &mut BlockingClient, path: &str, is_restricted: bool) -> Result<(), ClientError> {
    let creator = encode_acls([Acl { perms: perms::ALL, scheme: Some("auth"), id: Some("") }].into_iter());
    let acl = if is_restricted { AclList::from_encoded(&creator).expect("a valid ACL") } else { AclList::OPEN };
    let data = marker(path).into_bytes();

    let result = client.request(&Request::Create(CreateRequest { path, data: Some(&data), acl, flags: 0 })).map(drop);
    match result {
        Err(error) if error.code() == Some(ErrorCode::NodeExists) && get(client, path)?.as_ref() == Some(&data) => {
            Ok(())
        }
        other => other,
    }
}

/// Locks `run`. Fails with `NodeExists` if another session holds the lock.
fn lock(client: &mut BlockingClient, run: &str) -> Result<(), ClientError> {
    let request = CreateRequest { path: &lock_of(run), data: Some(&[]), acl: AclList::OPEN, flags: EPHEMERAL };
    let result = client.request(&Request::Create(request)).map(drop);
    match result {
        Err(error) if error.code() == Some(ErrorCode::NodeExists) && holds_lock(client, run)? => Ok(()),
        other => other,
    }
}

fn lock_if_reusable(client: &mut BlockingClient, run: &str, description: &str) -> Result<bool, ClientError> {
    let reusable = format!("{run}/{REUSABLE}");
    if get(client, &reusable)?.as_deref() != Some(description.as_bytes()) {
        return Ok(false);
    }
    lock(client, run)?;

    // `--clean` may have held the lock in between.
    let is_intact = get(client, &reusable)?.is_some();
    if !is_intact {
        unlock(client, run)?;
    }
    Ok(is_intact)
}

fn holds_lock(client: &mut BlockingClient, run: &str) -> Result<bool, ClientError> {
    let id = client.session().id;
    match client.request(&Request::Exists(PathWatch { path: &lock_of(run), watch: false })) {
        Ok(Response::Stat(stat)) => Ok(stat.ephemeral_owner == id),
        Err(error) if is_connection_loss(&error) => Err(error),
        _ => Ok(false),
    }
}

fn unlock(client: &mut BlockingClient, run: &str) -> Result<(), ClientError> {
    if holds_lock(client, run)? {
        delete(client, &lock_of(run))?;
    }
    Ok(())
}

fn delete(client: &mut BlockingClient, path: &str) -> Result<(), ClientError> {
    tolerate(client.request(&Request::Delete(PathVersion { path, version: -1 })), ErrorCode::NoNode)
}

/// Describes the nodes that the workload needs. Workloads with the same description can use the same tree.
fn tree_description(workload: &Workload) -> String {
    let access = if workload.identity().is_some() { "restricted" } else { "open" };
    let access = match workload.shape.mix.acl_entries() {
        1 => access.to_owned(),
        entries => format!("{access}, {entries} ACL entries"),
    };
    format!(
        "{}, incompressible values of {} bytes, {access}",
        describe_tree(workload.shape.tree, workload.keys()),
        workload.shape.values
    )
}
