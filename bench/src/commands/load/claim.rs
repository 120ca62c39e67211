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
//! With `--reuse`, a run marks its tree once it is filled, and keeps it. A later run adopts the tree by creating the lock of the
//! same name, which only one session can do.
//!
//! **Invariants**: a lock exists before the nodes that it protects. Only nodes that had no lock when the clean-up began are
//! removed, and only roots that a run has created. A marked tree is complete: the marker is created last, and it is removed before
//! any key, because it is a leaf directly below the run's node.
//!
//! **Not here**: what stands below a run's node ([`super::workload`]).

#![expect(clippy::disallowed_methods, reason = "a thread keeps the lock's session alive")]

use super::ownership::{Ownership, ROOT_MARKER, RUN_PREFIX, classify, has_run_name};
use super::progress::Progress;
use super::setup::{SESSION_TIMEOUT, SetupError, children, connect, connect_as, create, remove_tree};
use super::workload::Workload;
use corral_net::Endpoint;
use corral_net::client::{BlockingClient, ClientError, Session};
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
    root: String,
    path: String,
    release: Sender<()>,
    keeper: JoinHandle<()>,
}

impl Claim {
    /// Creates `root` if necessary, and the lock of a new run.
    pub(crate) fn stake(hosts: &[Endpoint], root: &str) -> Result<Claim, ClientError> {
        let mut client = connect(hosts, Session::new(SESSION_TIMEOUT))?;
        let id = client.session().id.0;
        let lock = format!("{root}/{LOCK}{id:x}");
        // Another run may remove the root as soon as it is empty, so it may have to be created again.
        let is_locked = loop {
            match create_root(&mut client, root).and_then(|()| create_lock(&mut client, &lock)) {
                Err(error) if error.code() == Some(ErrorCode::NoNode) => {}
                Err(error) if error.code() == Some(ErrorCode::EphemeralOnLocalSession) => break false,
                result => break result.map(|()| true)?,
            }
        };
        Ok(Claim { is_locked, ..Claim::hold(client, hosts, root, format!("{root}/{RUN_PREFIX}{id:x}"), lock) })
    }

    /// Locks a tree below the root of `wanted` that is marked as the one it needs. Returns `None` if no such tree is free.
    pub(crate) fn adopt(hosts: &[Endpoint], wanted: &Workload) -> Result<Option<Claim>, ClientError> {
        let (root, description) = (wanted.root(), wanted.tree_description());
        let mut client = connect_as(hosts, wanted.identity())?;
        for FoundRun { path, .. } in runs(&mut client, root, false)? {
            let lock = lock_of(&path);
            let marker = PathWatch { path: &format!("{path}/{REUSABLE}"), watch: false };
            let matches = client
                .request(&Request::GetData(marker))
                .map(|reply| matches!(reply, Response::Data(Some(data), _) if data == description.as_bytes()));
            match matches.and_then(|matches| matches.then(|| create_lock(&mut client, &lock)).transpose()) {
                Ok(Some(())) => return Ok(Some(Claim::hold(client, hosts, root, path, lock))),
                Err(error) if error.code().is_none() => return Err(error),
                // The tree is different, unmarked or another user's, or another run has just locked it.
                _ => {}
            }
        }
        client.close().map(|()| None)
    }

    /// Marks the filled tree of `workload`, so that later runs can adopt it.
    pub(crate) fn mark_reusable(&self, hosts: &[Endpoint], workload: &Workload) -> Result<(), ClientError> {
        let mut client = connect_as(hosts, workload.identity())?;
        client
            .request(&workload.create(&format!("{}/{REUSABLE}", self.path), workload.tree_description().as_bytes()))?;
        client.close()
    }

    /// Keeps the session of `client` alive, which owns the `lock` of the run at `path`.
    fn hold(client: BlockingClient, hosts: &[Endpoint], root: &str, path: String, lock: String) -> Claim {
        let (release, released) = mpsc::channel();
        let hosts = hosts.to_vec();
        let keeper = thread::spawn(move || keep_alive(client, &hosts, &lock, &released));
        Claim { is_locked: true, root: root.to_owned(), path, release, keeper }
    }

    /// The path of the run's node. It does not exist yet, unless the tree was adopted.
    pub(crate) fn path(&self) -> String {
        self.path.clone()
    }

    /// Removes the run's nodes, unless `keep` is set, and then the lock and the root.
    pub(crate) fn release(
        self,
        hosts: &[Endpoint],
        identity: Option<&str>,
        keep: bool,
        progress: &Progress,
    ) -> Result<(), SetupError> {
        // The interrupt that ended the load must not end the clean-up. A second one ends the process.
        let should_continue = AtomicBool::new(false);
        let remove = || -> Result<(), SetupError> {
            let mut client = connect_as(hosts, identity)?;
            remove_tree(&mut client, &self.path, progress, &should_continue)?;
            Ok(client.close()?)
        };
        let removed = if keep { Ok(()) } else { remove() };
        drop(self.release);
        let _ = self.keeper.join();
        removed?;
        let mut client = connect(hosts, Session::new(SESSION_TIMEOUT))?;
        remove_root(&mut client, &self.root)?;
        Ok(client.close()?)
    }
}

/// Keeps the session of `lock` alive until `released` ends. Gets it back if its connection is lost.
fn keep_alive(client: BlockingClient, hosts: &[Endpoint], lock: &str, released: &Receiver<()>) {
    let mut session = client.session();
    let mut client = Some(client);
    loop {
        let third = Duration::from_millis(session.timeout_ms.max(3) as u64 / 3);
        let pause = if client.is_some() { third } else { third.min(RETRY) };
        if released.recv_timeout(pause) != Err(RecvTimeoutError::Timeout) {
            break;
        }
        client = match client {
            Some(mut client) => client.request(&Request::Ping).is_ok().then_some(client),
            None => match connect(hosts, session) {
                // The lock has expired, too.
                Err(ClientError::SessionExpired { .. }) => connect(hosts, Session::new(SESSION_TIMEOUT))
                    .and_then(|mut client| create_lock(&mut client, lock).map(|()| client))
                    .ok(),
                other => other.ok(),
            },
        };
        session = client.as_ref().map_or(session, BlockingClient::session);
    }
    let _ = client.map(BlockingClient::close);
}

/// A run that has nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FoundRun {
    /// The run's node.
    pub path: String,
    /// Host and process of the run, as far as it can be read.
    pub owner: String,
}

/// The runs below `root` that have ended without removing their nodes.
pub(crate) fn find_leftovers(hosts: &[Endpoint], root: &str) -> Result<Vec<FoundRun>, ClientError> {
    let mut client = connect(hosts, Session::new(SESSION_TIMEOUT))?;
    let found = runs(&mut client, root, false)?;
    client.close().map(|()| found)
}

/// The lock of the run with this node.
pub(crate) fn lock_of(run: &str) -> String {
    let (root, name) = run.rsplit_once('/').unwrap_or_default();
    format!("{root}/{}", name.replacen(RUN_PREFIX, LOCK, 1))
}

/// The runs below `root` that have a lock, or those that have none. They are sorted by their nodes.
pub(crate) fn runs(client: &mut BlockingClient, root: &str, locked: bool) -> Result<Vec<FoundRun>, ClientError> {
    // One reading of the names is enough, because a lock is older than the run's node.
    let mut names = children(client, root)?;
    names.sort_unstable();
    let is_locked = |path: &String| names.binary_search(&lock_of(path)).is_ok();
    let is_own_root = readable_data(client, root)? == ROOT_MARKER;

    let mut found = Vec::new();
    for path in names.iter().filter(|path| has_run_name(path) && is_locked(path) == locked) {
        if let Ownership::Run(owner) = classify(path, &readable_data(client, path)?, is_own_root) {
            found.push(FoundRun { path: path.clone(), owner: owner.to_owned() });
        }
    }
    Ok(found)
}

/// The data of a node; empty if the server refuses the read.
fn readable_data(client: &mut BlockingClient, path: &str) -> Result<Vec<u8>, ClientError> {
    match client.request(&Request::GetData(PathWatch { path, watch: false })) {
        Ok(Response::Data(Some(data), _)) => Ok(data.to_vec()),
        Err(error) if error.code().is_none() => Err(error),
        _ => Ok(Vec::new()),
    }
}

/// Removes all runs without a lock, and the root if nothing else is there. Passes each removed run to
/// `removed`, with the number of its nodes.
pub(crate) fn clean(
    hosts: &[Endpoint],
    root: &str,
    identity: Option<&str>,
    progress: &Progress,
    stop: &AtomicBool,
    mut removed: impl FnMut(&FoundRun, u64),
) -> Result<(), SetupError> {
    let mut client = connect_as(hosts, identity)?;
    for run in runs(&mut client, root, false)? {
        let nodes = remove_tree(&mut client, &run.path, progress, stop)?;
        removed(&run, nodes);
    }
    remove_root(&mut client, root)?;
    Ok(client.close()?)
}

fn create_root(client: &mut BlockingClient, root: &str) -> Result<(), ClientError> {
    for (end, _) in root.match_indices('/').skip(1).chain([(root.len(), "")]) {
        match client.request(&create(&root[..end], ROOT_MARKER)) {
            Err(error) if error.code() != Some(ErrorCode::NodeExists) => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

fn create_lock(client: &mut BlockingClient, path: &str) -> Result<(), ClientError> {
    let lock = CreateRequest { path, data: Some(&[]), acl: AclList::OPEN, flags: EPHEMERAL };
    client.request(&Request::Create(lock)).map(drop)
}

/// Removes the root and its parents, as far as they are empty and a run has created them.
fn remove_root(client: &mut BlockingClient, root: &str) -> Result<(), ClientError> {
    let mut path = root;
    while !path.is_empty() {
        match client.request(&Request::GetData(PathWatch { path, watch: false })) {
            Ok(Response::Data(Some(ROOT_MARKER), _)) => {}
            Err(error) if error.code() == Some(ErrorCode::NoNode) => {}
            other => return other.map(drop),
        }
        match client.request(&Request::Delete(PathVersion { path, version: -1 })) {
            Err(error) if error.code() == Some(ErrorCode::NotEmpty) => return Ok(()),
            Err(error) if error.code() != Some(ErrorCode::NoNode) => return Err(error),
            _ => {}
        }
        path = &path[..path.rfind('/').unwrap_or(0)];
    }
    Ok(())
}
