//! A captured file as the source of a load: what each connection requests, and when.
//!
//! Each session has its own connection for its recorded lifetime. A later session can then reuse that connection's
//! slot, so the number of connections equals the peak number of concurrent sessions.
//!
//! **Invariants**: the requests of a session keep their order. Nothing is sent that could lock out clients or
//! change an ensemble.
//!
//! **Not here**: sending ([`super::client`]), the format of the file ([`record`]).

mod nodes;
pub(crate) mod player;
pub mod record;

use corral_proto::request::Lifetime;
use corral_proto::{CreateMode, OpCode};
use nodes::{InitialTree, Nodes};
use record::{Contents, Cut, FRAME_MAX, Failure, Observation, Record, What, WriteId, is_write, name};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;

/// A recorded request or a part of one.
#[derive(Clone, Debug, PartialEq)]
pub struct Op {
    pub code: OpCode,
    /// Empty if the request has none.
    pub path: Arc<str>,
    pub size: usize,
    pub flags: i32,
    pub watch: bool,
    /// The error code with which it failed in the capture, or 0. In a multi, only one part has one.
    pub error: i32,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Step {
    /// Time since the first request of the recording.
    pub at_ns: u64,
    pub op: Op,
    /// The parts of a multi or multiRead.
    pub parts: Box<[Op]>,
}

impl Step {
    fn has_failed(&self) -> bool {
        self.parts.iter().chain([&self.op]).any(|op| op.error != 0)
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Facts {
    pub file: String,
    pub speed: f64,
    pub requests: usize,
    /// The longest time in ms in which no request was due.
    pub pause_ms: f64,
    /// Requests that are not played, by their names.
    pub left_out: BTreeMap<String, u64>,
    /// Records that the file does not have because the disk was too slow.
    pub missing: u64,
    /// The played writes that did not fail in the capture. `None` if the file does not record that.
    #[serde(default)]
    pub committed_writes: Option<u64>,
}

#[derive(Debug)]
pub struct Recording {
    pub connections: Vec<Vec<Step>>,
    /// The nodes that existed before, parents first, with the sizes of their values.
    pub nodes: Vec<(Arc<str>, usize)>,
    /// The number of nodes whose replies may have other sizes than in the capture.
    pub inexact_nodes: usize,
    /// Time from the first request to the last one.
    pub length_ns: u64,
    /// The smallest and the largest written value, including the largest of the initial tree.
    pub sizes: RangeInclusive<usize>,
    /// The writes with a version check whose outcome the file does not record.
    pub unknown_outcomes: usize,
    pub cut: Option<Cut>,
    pub facts: Facts,
}

impl Recording {
    /// Reads a file, to be played `speed` times as fast.
    pub fn read(file: &Path, speed: f64) -> Result<Recording, String> {
        let mut reader = Reader::default();
        let contents = record::read(file, |record| reader.add(record))?;

        let mean_size = reader.sizes.iter().sum::<usize>() / reader.sizes.len().max(1);
        let tree = reader.nodes().before(mean_size).map_err(|why| format!("{}: {why}", file.display()))?;
        let recording = reader.finish(tree, file.display().to_string(), speed, contents);
        recording.ok_or_else(|| format!("{} contains no requests that can be replayed", file.display()))
    }

    /// The nodes that a replay deletes, or creates so that the server may delete them.
    pub(crate) fn transient_nodes(&self) -> BTreeSet<&str> {
        let is_transient = |op: &&Op| match op.code {
            OpCode::Delete | OpCode::CreateContainer | OpCode::CreateTtl => true,
            _ => CreateMode::from_flags(op.flags).is_none_or(|mode| mode.lifetime != Lifetime::Persistent),
        };
        let steps = self.connections.iter().flatten().filter(|step| !step.has_failed());
        let ops = steps.flat_map(|step| step.parts.iter().chain([&step.op]));
        ops.filter(is_transient).map(|op| &*op.path).collect()
    }
}

#[derive(Debug, Default)]
struct Session {
    begin_us: u64,
    /// When its connection ended; `None` while it has one.
    end_us: Option<u64>,
    steps: Vec<Step>,
    /// Steps with sequential nodes whose names follow later in the file.
    unnamed: VecDeque<usize>,
    /// Each write with the index of its step, unless it is left out.
    writes: Vec<(WriteId, Option<usize>)>,
}

/// A line that says something about the tree. What a write says is known only with its outcome.
#[derive(Debug)]
enum Evidence {
    Request { session: u32, step: usize },
    Reply(Arc<str>, Observation),
}

#[derive(Debug, Default)]
struct Reader {
    sessions: BTreeMap<u32, Session>,
    /// Each path once.
    paths: BTreeSet<Arc<str>>,
    evidence: Vec<Evidence>,
    conditional_writes: usize,
    left_out: BTreeMap<String, u64>,
    missing: u64,
    sizes: Vec<usize>,
}

impl Reader {
    fn add(&mut self, record: Record<'_>) {
        let Record { at_us, session, what } = record;
        if !matches!(what, What::Missing(_) | What::Reply(..)) {
            let new = || Session { begin_us: at_us, ..Session::default() };
            self.sessions.entry(session).or_insert_with(new).end_us = None;
        }

        match what {
            What::Missing(count) => self.missing = self.missing.saturating_add(count),
            What::Reply(path, observation) => {
                let path = self.path(&path);
                self.evidence.push(Evidence::Reply(path, observation));
            }
            What::Connect { .. } => {}
            What::Disconnect => self.session(session).end_us = Some(at_us),
            What::Named(names) => self.assign_names(session, &names),
            What::Failed(failure) => self.session(session).fail(failure),
            What::Request(op, parts) => self.add_request(session, at_us, &op, &parts),
        }
    }

    /// Appends a request to its session, or counts it as left out.
    fn add_request(&mut self, number: u32, at_us: u64, request: &record::Op<'_>, parts: &[record::Op<'_>]) {
        self.conditional_writes += usize::from(parts.iter().chain([request]).any(|op| op.version));
        let op = self.op(request);
        let parts: Option<Box<[Op]>> = parts.iter().map(|part| self.op(part)).collect();
        let played = op.zip(parts);

        let session = self.session(number);
        let step = session.steps.len();
        if is_write(request.code) {
            let id = WriteId::after(session.writes.last().map(|(id, _)| *id), at_us);
            session.writes.push((id, played.is_some().then_some(step)));
        }

        let Some((op, parts)) = played else {
            // The player sends its own pings.
            if request.code != OpCode::Ping.code() {
                *self.left_out.entry(name(request.code)).or_default() += 1;
            }
            return;
        };

        if parts.iter().any(is_sequential) || is_sequential(&op) {
            session.unnamed.push_back(step);
        }
        session.steps.push(Step { at_ns: at_us.saturating_mul(1_000), op, parts });
        self.evidence.push(Evidence::Request { session: number, step });
    }

    fn session(&mut self, number: u32) -> &mut Session {
        self.sessions.get_mut(&number).expect("it has been added")
    }

    fn path(&mut self, path: &str) -> Arc<str> {
        if let Some(path) = self.paths.get(path) {
            return path.clone();
        }
        let path = Arc::<str>::from(path);
        self.paths.insert(path.clone());
        path
    }

    /// What is played of an operation; `None` if it is left out.
    fn op(&mut self, op: &record::Op<'_>) -> Option<Op> {
        let code = OpCode::from_code(op.code)?;
        let needs_path = match code {
            OpCode::Multi | OpCode::MultiRead | OpCode::CloseSession => false,
            // Identities, and watches that a new connection does not have. `reconfig` would change the ensemble.
            OpCode::Auth | OpCode::Sasl | OpCode::WhoAmI | OpCode::Ping | OpCode::Reconfig => return None,
            OpCode::SetWatches | OpCode::SetWatches2 | OpCode::CheckWatches | OpCode::RemoveWatches => return None,
            OpCode::CreateSession | OpCode::DeleteContainer | OpCode::Error => return None,
            _ => true,
        };
        // The run's node stands in for `/`, and its data and ACL must stay as they are for the cleanup.
        if op.path.as_deref() == Some("/") && matches!(code, OpCode::SetData | OpCode::SetAcl | OpCode::Delete) {
            return None;
        }

        let is_prefix = is_create(code) && CreateMode::from_flags(op.flags)?.sequential;
        let path = match &op.path {
            Some(path) if !is_canonical(path, is_prefix) => return None,
            Some(path) => self.path(path),
            None if needs_path => return None,
            None => self.path(""),
        };

        let size = op.size.map(|size| size.min(FRAME_MAX));
        self.sizes.extend(size);
        Some(Op { code, path, size: size.unwrap_or(0), flags: op.flags, watch: op.watch, error: 0 })
    }

    /// What the file says about the nodes before the capture. A write that has failed needs none of them.
    fn nodes(&mut self) -> Nodes {
        let mut nodes = Nodes::default();
        for evidence in std::mem::take(&mut self.evidence) {
            match evidence {
                Evidence::Reply(path, observation) => nodes.observed(&path, observation),
                Evidence::Request { session, step } => {
                    let step = &self.sessions[&session].steps[step];
                    if !step.has_failed() {
                        for op in step.parts.iter().chain([&step.op]) {
                            update_nodes(&mut nodes, op);
                        }
                    }
                }
            }
        }
        nodes
    }

    /// Gives the session's oldest unnamed nodes the names that the server chose. They are created by these names,
    /// so that later requests find them.
    fn assign_names(&mut self, session: u32, names: &[Cow<'_, str>]) {
        let Some(step) = self.session(session).unnamed.pop_front() else { return };
        if !names.iter().all(|name| is_canonical(name, false)) {
            return;
        }

        let names: Vec<Arc<str>> = names.iter().map(|name| self.path(name)).collect();
        let step = &mut self.session(session).steps[step];
        let creates = step.parts.iter_mut().chain([&mut step.op]).filter(|op| is_create(op.code));
        for (op, name) in creates.zip(names) {
            op.path = name;
            if let Some(mode) = CreateMode::from_flags(op.flags) {
                op.flags = CreateMode { sequential: false, ..mode }.flags();
            }
        }
    }

    fn finish(self, tree: InitialTree, file: String, speed: f64, contents: Contents) -> Option<Recording> {
        let Contents { has_outcomes, cut } = contents;
        let mut connections = assign_connections(self.sessions.into_values().collect());

        let mut times: Vec<u64> = connections.iter().flatten().map(|step| step.at_ns).collect();
        times.sort_unstable();
        let first = *times.first()?;
        let last = *times.last()?;
        let scaled = |ns: u64| (ns as f64 / speed) as u64;
        for step in connections.iter_mut().flatten() {
            step.at_ns = scaled(step.at_ns - first);
        }

        let pause_ns = scaled(times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(0));
        let commits = connections.iter().flatten().filter(|step| is_write(step.op.code.code()) && !step.has_failed());
        let facts = Facts {
            file,
            speed,
            requests: times.len(),
            pause_ms: (pause_ns as f64 / 1e6).round(),
            left_out: self.left_out,
            missing: self.missing,
            committed_writes: has_outcomes.then(|| commits.count() as u64),
        };

        let InitialTree { nodes, inexact_nodes } = tree;
        let largest = self.sizes.iter().chain(nodes.iter().map(|(_, size)| size)).max();
        let sizes = *self.sizes.iter().min().unwrap_or(&0)..=*largest.unwrap_or(&0);
        let length_ns = scaled(last - first);
        let unknown_outcomes = if has_outcomes { 0 } else { self.conditional_writes };
        Some(Recording { connections, nodes, inexact_nodes, length_ns, sizes, unknown_outcomes, cut, facts })
    }
}

impl Session {
    /// Marks the write that has failed. The user may have filtered it out of the file.
    fn fail(&mut self, Failure { write, part, code }: Failure) {
        let Ok(at) = self.writes.binary_search_by_key(&write, |(id, _)| *id) else { return };
        let Some(step) = self.writes[at].1 else { return };

        let Step { op, parts, .. } = &mut self.steps[step];
        let failed = if op.code == OpCode::Multi { parts.get_mut(part) } else { Some(op) };
        if let Some(failed) = failed {
            failed.error = code;
        }
    }
}

/// Records what an operation says about the nodes before the capture.
fn update_nodes(nodes: &mut Nodes, op: &Op) {
    match op.code {
        _ if op.path.is_empty() => {}
        _ if is_sequential(op) => nodes.parent_existed(&op.path),
        code if is_create(code) => nodes.created(&op.path),
        OpCode::SetData => nodes.changed(&op.path, Some(op.size)),
        OpCode::Delete => nodes.deleted(&op.path),
        OpCode::GetData => nodes.fetched(&op.path),
        OpCode::GetChildren | OpCode::GetChildren2 => nodes.listed(&op.path),
        OpCode::Check | OpCode::SetAcl => nodes.changed(&op.path, None),
        _ => nodes.read(&op.path),
    }
}

/// Returns the steps of each connection. A session reuses a connection whose previous session has ended.
fn assign_connections(mut sessions: Vec<Session>) -> Vec<Vec<Step>> {
    sessions.sort_by_key(|session| session.begin_us);

    // The connections by the time at which they are free.
    let mut free: BinaryHeap<Reverse<(u64, usize)>> = BinaryHeap::new();
    let mut connections: Vec<Vec<Step>> = Vec::new();
    for mut session in sessions {
        let is_closed = session.steps.last().is_some_and(|step| step.op.code == OpCode::CloseSession);
        if !is_closed && let Some(end_us) = session.end_us {
            // The client vanished, and its session expired.
            let op = Op { code: OpCode::CloseSession, path: Arc::from(""), size: 0, flags: 0, watch: false, error: 0 };
            session.steps.push(Step { at_ns: end_us.saturating_mul(1_000), op, parts: Box::new([]) });
        }

        let slot = match free.peek() {
            Some(&Reverse((end_us, slot))) if end_us <= session.begin_us => {
                free.pop();
                slot
            }
            _ => {
                connections.push(Vec::new());
                connections.len() - 1
            }
        };
        free.push(Reverse((session.end_us.unwrap_or(u64::MAX), slot)));
        connections[slot].append(&mut session.steps);
    }
    connections
}

/// True if `path` has no empty, `.` or `..` component. The server completes the last component of a prefix.
fn is_canonical(path: &str, is_prefix: bool) -> bool {
    let complete = if is_prefix { path.rsplit_once('/').unwrap_or_default().0 } else { path };
    path == "/" || complete.split('/').skip(1).all(|name| !matches!(name, "" | "." | ".."))
}

fn is_create(code: OpCode) -> bool {
    matches!(code, OpCode::Create | OpCode::Create2 | OpCode::CreateContainer | OpCode::CreateTtl)
}

fn is_sequential(op: &Op) -> bool {
    is_create(op.code) && CreateMode::from_flags(op.flags).is_some_and(|mode| mode.sequential)
}

#[cfg(test)]
mod tests {
    use super::record::head;
    use super::*;
    use std::fs;

    /// Reads a recording of these lines: time in ms, session, operation (0 for the end of a connection) and path.
    fn recording(lines: &[(u64, u32, i32, &str)], speed: f64) -> Option<Recording> {
        let mut text = head();
        for (ms, session, code, path) in lines {
            let path = Some((*path).into()).filter(|path: &Cow<'_, str>| !path.is_empty());
            let request = What::Request(record::Op { code: *code, path, ..record::Op::default() }, vec![]);
            let what = if *code == 0 { What::Disconnect } else { request };
            Record { at_us: ms * 1_000, session: *session, what }.put(&mut text);
        }
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("capture");
        fs::write(&file, text).unwrap();
        Recording::read(&file, speed).ok()
    }

    #[test]
    fn there_are_as_many_connections_as_sessions_at_the_same_time() {
        let get = OpCode::GetData.code();
        let close = OpCode::CloseSession.code();
        let lines = [
            (100, 1, get, "/a"),
            (110, 2, get, "/b"),
            (120, 1, close, ""),
            (121, 1, 0, ""),
            (130, 3, get, "/c"), // It takes the place of session 1.
            (140, 2, 0, ""),     // A lost connection. The session goes on.
            (150, 2, get, "/d"),
            (160, 3, 0, ""), // The client vanished.
            (180, 4, get, "/e"),
            (200, 4, OpCode::Auth.code(), ""),
        ];
        let recording = recording(&lines, 2.0).unwrap();
        let step = |step: &Step| format!("{} {:?}{}", step.at_ns / 1_000_000, step.op.code, step.op.path);
        let steps: Vec<Vec<_>> = recording.connections.iter().map(|steps| steps.iter().map(step).collect()).collect();
        let expected = [
            vec!["0 GetData/a", "10 CloseSession", "15 GetData/c", "30 CloseSession", "40 GetData/e"],
            vec!["5 GetData/b", "25 GetData/d"],
        ];
        assert_eq!(steps, expected);
        assert_eq!((recording.length_ns, recording.facts.pause_ms), (40_000_000, 10.0));
        assert_eq!(recording.facts.left_out, BTreeMap::from([("auth".to_owned(), 1)]));
        assert_eq!(recording.nodes.len(), 5);
    }

    #[test]
    fn a_file_without_requests_or_with_absurd_times_is_no_trap() {
        assert!(recording(&[(0, 1, OpCode::Ping.code(), "")], 1.0).is_none());
        let lines = [(0, 1, OpCode::GetData.code(), "/a"), (u64::MAX / 1_000, 1, OpCode::Check.code(), "/a")];
        assert_eq!(recording(&lines, 1e-9).unwrap().length_ns, u64::MAX);
    }
}
