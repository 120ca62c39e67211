//! Extracts from replies what a replay needs to reproduce their sizes, and the failures of writes.
//!
//! **Invariants**: neither values nor the names of children are recorded. Memory is bounded: past a limit, replies go
//! unrecorded, which `replay` reports, or are recorded more than once.
//!
//! **Not here**: framing ([`super::tap`]).

use crate::load::replay::record::{Failure, Observation, Op, What, WriteId};
use corral_proto::jute::StrList;
use corral_proto::response::Response;
use corral_proto::{Decoder, ErrorCode, MultiResult, OpCode, ReplyHeader, Xid};
use std::collections::{BTreeMap, VecDeque};

/// The memory for the unanswered requests of all connections, and the same again for recent observations.
const BYTES_MAX: usize = 64 << 20;
/// The approximate memory of an entry besides its path.
const ENTRY_BYTES: usize = 128;

/// A request whose reply is of interest.
#[derive(Debug)]
pub(super) struct Pending {
    xid: Xid,
    op: OpCode,
    /// `None` for a read.
    write: Option<WriteId>,
    /// One for each result of a read, as it is recorded.
    paths: Vec<Option<String>>,
}

impl Pending {
    fn bytes(&self) -> usize {
        ENTRY_BYTES + self.paths.iter().map(|path| ENTRY_BYTES + path.as_ref().map_or(0, String::len)).sum::<usize>()
    }
}

/// The state that all connections share. Each connection has its own queue of [`Pending`] requests.
#[derive(Debug, Default)]
pub(super) struct Replies {
    pending_bytes: usize,
    /// The last observation by path, and by whether it is a list. Repetitions are not recorded.
    recent: BTreeMap<(String, bool), Observation>,
    recent_bytes: usize,
}

impl Replies {
    /// Adds a request to `queue` if its reply can reveal something. `write` is its id, unless it is a read.
    pub(super) fn on_request(
        &mut self,
        queue: &mut VecDeque<Pending>,
        xid: Xid,
        write: Option<WriteId>,
        request: &Op<'_>,
        parts: &[Op<'_>],
    ) {
        let Some(op) = OpCode::from_code(request.code) else { return };
        let targets = match op {
            _ if write.is_some() => &[],
            OpCode::MultiRead => parts,
            OpCode::GetData | OpCode::GetChildren | OpCode::GetChildren2 | OpCode::Exists => {
                std::slice::from_ref(request)
            }
            _ => return,
        };

        let paths = targets.iter().map(|target| target.path.as_deref().map(str::to_owned)).collect();
        let pending = Pending { xid, op, write, paths };
        if self.pending_bytes + pending.bytes() <= BYTES_MAX {
            self.pending_bytes += pending.bytes();
            queue.push_back(pending);
        }
    }

    /// What to record of a reply.
    pub(super) fn on_reply(
        &mut self,
        queue: &mut VecDeque<Pending>,
        header: ReplyHeader,
        body: &[u8],
    ) -> Vec<What<'_>> {
        let Some(pending) = queue.pop_front_if(|pending| pending.xid == header.xid) else { return Vec::new() };
        self.pending_bytes -= pending.bytes();

        if let Some(write) = pending.write {
            let failure = failure(pending.op, header.error, body);
            return Vec::from_iter(failure.map(|(part, code)| What::Failed(Failure { write, part, code })));
        }

        let mut findings = Vec::new();
        for pair in pending.paths.into_iter().zip(observe(pending.op, header.error, body)) {
            if let (Some(path), Some(observation)) = pair
                && self.remember(&path, observation)
            {
                findings.push(What::Reply(path.into(), observation));
            }
        }
        findings
    }

    pub(super) fn on_close(&mut self, queue: &VecDeque<Pending>) {
        self.pending_bytes -= queue.iter().map(Pending::bytes).sum::<usize>();
    }

    /// Returns true if the observation must be recorded.
    fn remember(&mut self, path: &str, observation: Observation) -> bool {
        if self.recent_bytes > BYTES_MAX {
            self.recent.clear();
            self.recent_bytes = 0;
        }

        let is_list = matches!(observation, Observation::Children { .. });
        let previous = self.recent.insert((path.to_owned(), is_list), observation);
        if previous.is_none() {
            self.recent_bytes += ENTRY_BYTES + path.len();
        }
        previous != Some(observation)
    }
}

/// The part of a write that has failed, and its error code. A multi has none in its header.
fn failure(op: OpCode, error: i32, body: &[u8]) -> Option<(usize, i32)> {
    if error != 0 {
        return Some((0, error));
    }
    if op != OpCode::Multi {
        return None;
    }

    let results = MultiResult::decode_all(&mut Decoder::new(body)).ok()?;
    results.iter().enumerate().find_map(|(part, result)| match result {
        MultiResult::Error(Some(error)) => Some((part, error.code())),
        _ => None,
    })
}

/// What each result of a reply reveals.
fn observe(op: OpCode, error: i32, body: &[u8]) -> Vec<Option<Observation>> {
    if error != 0 {
        return vec![of_error(ErrorCode::from_code(error))];
    }

    let of_result = |result: &MultiResult<'_>| match result {
        MultiResult::Data { data, .. } => Some(of_data(*data)),
        MultiResult::Children(names) => Some(of_children(names)),
        MultiResult::Error(error) => of_error(*error),
        _ => None,
    };
    match Response::decode(op, &mut Decoder::new(body)) {
        Ok(Response::Data(data, _)) => vec![Some(of_data(data))],
        Ok(Response::Children(names) | Response::ChildrenStat(names, _)) => vec![Some(of_children(&names))],
        Ok(Response::Multi(results)) => results.iter().map(of_result).collect(),
        _ => Vec::new(),
    }
}

fn of_error(error: Option<ErrorCode>) -> Option<Observation> {
    (error == Some(ErrorCode::NoNode)).then_some(Observation::Absent)
}

fn of_data(data: Option<&[u8]>) -> Observation {
    Observation::Data(data.unwrap_or_default().len() as u32)
}

fn of_children(names: &StrList<'_>) -> Observation {
    Observation::Children {
        count: names.iter().count() as u32,
        bytes: names.iter().map(|name| name.len() as u32).sum(),
    }
}
