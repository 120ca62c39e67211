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

use corral_proto::{CreateMode, OpCode};
use nodes::{InitialTree, Nodes};
use record::{Cut, FRAME_MAX, Record, What, name};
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
}

/// A request at its time.
#[derive(Clone, Debug, PartialEq)]
pub struct Step {
    /// Time since the first request of the recording.
    pub at_ns: u64,
    pub op: Op,
    /// The parts of a multi or multiRead.
    pub parts: Box<[Op]>,
}

/// What a report says about a recording.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Facts {
    pub file: String,
    pub speed: f64,
    /// Number of requests.
    pub requests: usize,
    /// The longest time in ms in which no request was due.
    pub pause_ms: f64,
    /// Requests that are not played, by their names.
    pub left_out: BTreeMap<String, u64>,
    /// Records that the file does not have because the disk was too slow.
    pub missing: u64,
}

/// A captured file.
#[derive(Debug)]
pub struct Recording {
    /// The requests of each connection.
    pub connections: Vec<Vec<Step>>,
    /// The nodes that existed before, parents first, with the sizes of their values.
    pub nodes: Vec<(Arc<str>, usize)>,
    /// The number of nodes whose replies may have other sizes than in the capture.
    pub inexact_nodes: usize,
    /// Time from the first request to the last one.
    pub length_ns: u64,
    /// The smallest and the largest written value, including the largest of the initial tree.
    pub sizes: RangeInclusive<usize>,
    /// Where the file is cut off.
    pub cut: Option<Cut>,
    pub facts: Facts,
}

impl Recording {
    /// Reads a file, to be played `speed` times as fast.
    ///
    /// # Errors
    /// One line: why the file cannot be played.
    pub fn read(file: &Path, speed: f64) -> Result<Recording, String> {
        let mut reader = Reader::default();
        let cut = record::read(file, |record| reader.add(record))?;

        let mean_size = reader.sizes.iter().sum::<usize>() / reader.sizes.len().max(1);
        let tree =
            std::mem::take(&mut reader.nodes).before(mean_size).map_err(|why| format!("{}: {why}", file.display()))?;
        let recording = reader.finish(tree, file.display().to_string(), speed, cut);
        recording.ok_or_else(|| format!("{} contains no requests that can be replayed", file.display()))
    }
}

#[derive(Debug)]
struct Session {
    begin_us: u64,
    /// When its connection ended; `None` while it has one.
    end_us: Option<u64>,
    steps: Vec<Step>,
    /// Steps with sequential nodes whose names follow later in the file.
    unnamed: VecDeque<usize>,
}

/// Collects the records of a file.
#[derive(Debug, Default)]
struct Reader {
    sessions: BTreeMap<u32, Session>,
    /// Each path once.
    paths: BTreeSet<Arc<str>>,
    nodes: Nodes,
    left_out: BTreeMap<String, u64>,
    missing: u64,
    /// The sizes of all written values.
    sizes: Vec<usize>,
}

impl Reader {
    fn add(&mut self, record: Record<'_>) {
        if let What::Missing(count) = record.what {
            self.missing = self.missing.saturating_add(count);
            return;
        }
        if let What::Reply(path, observation) = &record.what {
            self.nodes.observed(path, *observation);
            return;
        }

        let begin_us = record.at_us;
        let new = || Session { begin_us, end_us: None, steps: Vec::new(), unnamed: VecDeque::new() };
        self.sessions.entry(record.session).or_insert_with(new).end_us = None;

        match record.what {
            What::Connect { .. } | What::Missing(_) | What::Reply(..) => {}
            What::Disconnect => self.session(record.session).end_us = Some(record.at_us),
            What::Named(names) => self.assign_names(record.session, &names),
            What::Request(op, parts) => self.add_request(record.session, record.at_us, &op, &parts),
        }
    }

    /// Appends a request to its session, or counts it as left out.
    fn add_request(&mut self, session: u32, at_us: u64, request: &record::Op<'_>, parts: &[record::Op<'_>]) {
        let op = self.op(request);
        let parts: Option<Box<[Op]>> = parts.iter().map(|part| self.op(part)).collect();
        let Some((op, parts)) = op.zip(parts) else {
            // The player sends its own pings.
            if request.code != OpCode::Ping.code() {
                *self.left_out.entry(name(request.code)).or_default() += 1;
            }
            return;
        };

        for part in &parts {
            self.update_nodes(part);
        }
        self.update_nodes(&op);

        let session = self.session(session);
        if parts.iter().any(is_sequential) || is_sequential(&op) {
            session.unnamed.push_back(session.steps.len());
        }
        session.steps.push(Step { at_ns: at_us.saturating_mul(1_000), op, parts });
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
        Some(Op { code, path, size: size.unwrap_or(0), flags: op.flags, watch: op.watch })
    }

    /// Records what an operation says about the nodes before the capture.
    fn update_nodes(&mut self, op: &Op) {
        match op.code {
            _ if op.path.is_empty() => {}
            _ if is_sequential(op) => self.nodes.parent_existed(&op.path),
            code if is_create(code) => self.nodes.created(&op.path),
            OpCode::SetData => self.nodes.changed(&op.path, Some(op.size)),
            OpCode::Delete => self.nodes.deleted(&op.path),
            OpCode::GetData => self.nodes.fetched(&op.path),
            OpCode::GetChildren | OpCode::GetChildren2 => self.nodes.listed(&op.path),
            OpCode::Check | OpCode::SetAcl => self.nodes.changed(&op.path, None),
            _ => self.nodes.read(&op.path),
        }
    }

    /// Gives the session's oldest unnamed nodes the names that the server chose. They are created by these names,
    /// so that later requests find them.
    fn assign_names(&mut self, session: u32, names: &[Cow<'_, str>]) {
        let Some(step) = self.session(session).unnamed.pop_front() else { return };
        if !names.iter().all(|name| is_canonical(name, false)) {
            return;
        }

        let names: Vec<Arc<str>> = names.iter().map(|name| self.path(name)).collect();
        for name in &names {
            self.nodes.created(name);
        }

        let step = &mut self.session(session).steps[step];
        let creates = step.parts.iter_mut().chain([&mut step.op]).filter(|op| is_create(op.code));
        for (op, name) in creates.zip(names) {
            op.path = name;
            op.flags = match op.flags {
                2 => 0,
                3 => 1,
                6 => 5,
                flags => flags,
            };
        }
    }

    fn finish(self, tree: InitialTree, file: String, speed: f64, cut: Option<Cut>) -> Option<Recording> {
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
        let facts = Facts {
            file,
            speed,
            requests: times.len(),
            pause_ms: (pause_ns as f64 / 1e6).round(),
            left_out: self.left_out,
            missing: self.missing,
        };

        let InitialTree { nodes, inexact_nodes } = tree;
        let largest = self.sizes.iter().chain(nodes.iter().map(|(_, size)| size)).max();
        let sizes = *self.sizes.iter().min().unwrap_or(&0)..=*largest.unwrap_or(&0);
        Some(Recording { connections, nodes, inexact_nodes, length_ns: scaled(last - first), sizes, cut, facts })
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
            let op = Op { code: OpCode::CloseSession, path: Arc::from(""), size: 0, flags: 0, watch: false };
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
        let steps = |connection: &Vec<Step>| -> Vec<(u64, String)> {
            connection
                .iter()
                .map(|step| (step.at_ns / 1_000_000, format!("{:?}{}", step.op.code, step.op.path)))
                .collect()
        };
        let expected = [
            vec![(0, "GetData/a"), (10, "CloseSession"), (15, "GetData/c"), (30, "CloseSession"), (40, "GetData/e")],
            vec![(5, "GetData/b"), (25, "GetData/d")],
        ];
        let expected =
            expected.map(|steps| steps.into_iter().map(|(at, what)| (at, what.to_owned())).collect::<Vec<_>>());
        assert_eq!(recording.connections.iter().map(steps).collect::<Vec<_>>(), expected);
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
