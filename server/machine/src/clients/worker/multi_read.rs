//! A multiRead that is executed in slices, while transactions are applied in between.
//!
//! Each result is kept until a change of its node invalidates it, and is then read again. The request is complete when
//! a slice ends with all results valid, so the reply is a snapshot of the tree at that last slice (R4).
//!
//! Invalidated results are read again in rounds. If a round does not halve their number, the slices double in size.
//! Under any write load the remaining results therefore fit into one slice after a logarithmic number of rounds.
//!
//! The extended reads of ClickHouse Keeper are executed here whatever their size. Their watches are set after the last
//! slice.
//!
//! **Invariant**: the caller passes in every change before the next slice.
//!
//! **Not here**: a standard multiRead that fits into one slice ([`super::reads`]), scheduling and the reply
//! ([`super::long_reads`]).

use super::filtered_list::FilteredList;
use super::reads::{View, short_list};
use super::slices::{LOOKUP_COST, SliceLimits};
use crate::clients::watch::{WatchKind, Watches};
use crate::coverage::Probe;
use corral_engine::mutation::{self, Mutation};
use corral_engine::tree::ChangeRef;
use corral_engine::tree::child_list::{ChildList, Progress};
use corral_engine::tree::path;
use corral_proto::acl::perms;
use corral_proto::jute::StrList;
use corral_proto::keeper::{self, ChildDetails, ListFilter, OpResult, ReadKind};
use corral_proto::multi::{MultiReadRequest, MultiResult, ReadOp};
use corral_proto::response::Response;
use corral_proto::{ErrorCode, EventType, Jute, OpCode, Stat, Zxid};
use foldhash::fast::FixedState;
use std::collections::{BTreeSet, VecDeque};
use std::hash::BuildHasher;
use std::ops::{Range, RangeInclusive};

/// Upper bound in bytes for the header and the stat of one result, and for the framing of the reply.
const RESULT_OVERHEAD: usize = 128;
/// The children that are listed between two checks of the slice's limit.
const CHILDREN_STEP: u32 = 256;
/// The key of all nodes that hold quota statistics. Any transaction may update them without a change.
const QUOTA_KEY: u64 = 0;

/// What a result depends on.
#[derive(Clone, Copy, Hash)]
enum Scope {
    /// The names of the node's children.
    Names,
    /// The node's stat, which every change of the node modifies.
    Node,
    /// The stats of the node and of its children.
    Children,
}

/// Identifies the results that a change invalidates. A hash collision only causes an unnecessary read.
fn key(path: &str, scope: Scope) -> u64 {
    match path {
        "" => key("/", scope),
        _ if path.starts_with("/zookeeper/quota/") => QUOTA_KEY,
        _ => FixedState::with_seed(0).hash_one((path, scope)),
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ReplyForm {
    /// ZooKeeper's multiRead.
    Standard,
    /// Keeper's multiRead, in which a failed read keeps its operation number.
    Keeper,
    /// The reply to the only read, which was a request of its own.
    Single,
}

/// A list of children in progress.
struct Listing {
    /// The index of its read.
    index: usize,
    stat: Stat,
    cursor: Cursor,
}

enum Cursor {
    All(ChildList),
    Filtered(FilteredList),
}

struct Read {
    /// The range of its path in [`MultiRead::paths`].
    path: Range<usize>,
    kind: ReadKind,
    watch: bool,
    /// The error of its latest result.
    error: Option<ErrorCode>,
    /// The encoded result, or the names so far while it is being listed.
    result: Vec<u8>,
    /// The bytes of data or names in `result`.
    payload: usize,
}

impl Read {
    fn encode(&self, form: ReplyForm, result: Result<Response<'_>, ErrorCode>) -> Vec<u8> {
        let op = self.kind.result_code();
        match (form, result) {
            (ReplyForm::Single, result) => result.map_or(Vec::new(), |body| body.to_vec()),
            (_, Ok(body)) => OpResult::success(op, body).to_vec(),
            (ReplyForm::Keeper, Err(error)) => OpResult::failure(op, error).to_vec(),
            (ReplyForm::Standard, Err(error)) => OpResult::failure(OpCode::Error.code(), error).to_vec(),
        }
    }

    fn list_response<'a>(&self, names: StrList<'a>, stat: Stat) -> Response<'a> {
        if self.kind == ReadKind::GetChildren { Response::Children(names) } else { Response::ChildrenStat(names, stat) }
    }
}

pub(super) struct MultiRead {
    form: ReplyForm,
    paths: String,
    reads: Vec<Read>,
    /// The indices of the reads without a valid result.
    pending: VecDeque<usize>,
    /// The key and index of all other reads.
    valid: BTreeSet<(u64, usize)>,
    listing: Option<Listing>,
    /// The sum of all payloads.
    payload: usize,
    /// Its limit from `multiRead.maxResponseBytes`.
    configured_max: usize,
    /// The number of reads in the current round, and how many of them have not begun.
    round: usize,
    left_in_round: usize,
    /// The factor by which the slices have grown.
    scale: usize,
    /// The state of the tree at the previous slice.
    zxid: Zxid,
    acl_changes: u64,
}

impl MultiRead {
    /// ZooKeeper's multiRead, which sets no watches.
    pub(super) fn standard(request: &MultiReadRequest<'_>, configured_max: usize) -> MultiRead {
        let read = |op| match op {
            ReadOp::GetData(path) => keeper::Read { kind: ReadKind::GetData, path, watch: false },
            ReadOp::GetChildren(path) => keeper::Read { kind: ReadKind::GetChildren, path, watch: false },
        };
        MultiRead::new(ReplyForm::Standard, request.iter().map(read), configured_max)
    }

    pub(super) fn new<'a>(
        form: ReplyForm,
        ops: impl Iterator<Item = keeper::Read<'a>>,
        configured_max: usize,
    ) -> MultiRead {
        let mut paths = String::new();
        let mut reads = Vec::with_capacity(ops.size_hint().0);
        for keeper::Read { kind, path, watch } in ops {
            let start = paths.len();
            paths.push_str(path);
            reads.push(Read { path: start..paths.len(), kind, watch, error: None, result: Vec::new(), payload: 0 });
        }

        MultiRead {
            form,
            paths,
            pending: (0..reads.len()).collect(),
            valid: BTreeSet::new(),
            listing: None,
            payload: 0,
            configured_max,
            round: reads.len(),
            left_in_round: reads.len(),
            scale: 1,
            zxid: Zxid::ZERO,
            acl_changes: 0,
            reads,
        }
    }

    /// Each operation with its path, and the bytes of its result or its error.
    pub(super) fn parts(&self) -> impl Iterator<Item = (OpCode, &str, Result<usize, ErrorCode>)> {
        self.reads.iter().map(|read| {
            let result = read.error.map_or(Ok(read.result.len()), Err);
            (read.kind.result_op(), &self.paths[read.path.clone()], result)
        })
    }

    /// Discards all results.
    pub(super) fn restart(&mut self) {
        self.invalidate(0..=u64::MAX);
        self.left_in_round = self.round;
    }

    pub(super) fn on_change(&mut self, change: ChangeRef<'_>) {
        if mutation::is_on(Mutation::SlicedReadsIgnoreChanges) {
            return;
        }

        let mut invalidate = |path, scope| {
            let key = key(path, scope);
            self.invalidate(key..=key);
        };
        invalidate(change.path, Scope::Node);
        invalidate(change.path, Scope::Children);
        if let Some((parent, _)) = path::split(change.path) {
            invalidate(parent, Scope::Children);
        }
        if change.kind != EventType::NodeDataChanged {
            invalidate(change.path, Scope::Names);
        }
    }

    fn invalidate(&mut self, keys: RangeInclusive<u64>) {
        let entries = (*keys.start(), 0)..=(*keys.end(), usize::MAX);
        for (_, index) in self.valid.extract_if(entries, |_| true) {
            Probe::MultiReadInvalidated.hit();
            let read = &mut self.reads[index];
            read.result = Vec::new();
            self.payload -= std::mem::take(&mut read.payload);
            self.listing.take_if(|listing| listing.index == index);
            self.pending.push_back(index);
        }
    }

    /// Executes one slice. Fails with BADARGUMENTS if the reply exceeds the configured limit.
    pub(super) fn step(
        &mut self,
        view: &View<'_>,
        limits: SliceLimits,
        memory_max: usize,
    ) -> Result<Progress, ErrorCode> {
        let acl_changes = view.tree.acl_changes();
        if self.acl_changes != acl_changes {
            self.acl_changes = acl_changes;
            self.invalidate(0..=u64::MAX);
        }

        let zxid = view.tree.last_applied();
        if self.zxid != zxid {
            self.zxid = zxid;
            self.invalidate(QUOTA_KEY..=QUOTA_KEY);
        }

        let mut work = 0;
        while work < limits.bytes.saturating_mul(self.scale) {
            let before = self.payload;
            if self.listing.is_some() {
                if self.list(view, limits, &mut work) == Progress::Lost {
                    return Ok(Progress::Lost);
                }
            } else if let Some(index) = self.next_pending() {
                self.read(view, limits, index);
            } else {
                break;
            }

            if self.payload > self.configured_max {
                return Err(ErrorCode::BadArguments);
            }
            work += LOOKUP_COST + self.payload.saturating_sub(before);
            // Slices grow under a write load, but not beyond the memory that is reserved.
            if self.memory() > memory_max {
                break;
            }
        }

        let is_complete = self.pending.is_empty() && self.listing.is_none();
        Ok(if is_complete { Progress::Complete } else { Progress::Partial })
    }

    fn next_pending(&mut self) -> Option<usize> {
        if self.left_in_round == 0 {
            if 2 * self.pending.len() > self.round {
                self.scale = self.scale.saturating_mul(2);
            }
            self.round = self.pending.len();
            self.left_in_round = self.round;
        }

        let index = self.pending.pop_front()?;
        self.left_in_round -= 1;
        Some(index)
    }

    /// Executes a read, or begins its listing if it has a filter or the node has many children.
    fn read(&mut self, view: &View<'_>, limits: SliceLimits, index: usize) {
        let tree = view.tree;
        let read = &mut self.reads[index];
        let path = &self.paths[read.path.clone()];
        let (scope, filtered) = match read.kind {
            ReadKind::GetChildren => (Scope::Names, None),
            ReadKind::FilteredList(filter) if filter != ListFilter::All => {
                (Scope::Node, Some((filter, ChildDetails::default())))
            }
            ReadKind::DetailedList(filter, details) => (Scope::Children, Some((filter, details))),
            _ => (Scope::Node, None),
        };
        self.valid.insert((key(path, scope), index));

        let mut names = Vec::new();
        let node = view.readable(path, perms::READ);
        read.error = node.err();
        let (result, payload) = match (node, read.kind) {
            (Err(error), _) => (Err(error), 0),
            (Ok(id), ReadKind::Exists) => (Ok(Response::Stat(tree.stat(id))), 0),
            (Ok(id), ReadKind::GetData) => {
                let data = tree.data(id);
                (Ok(Response::Data(data, tree.stat(id))), data.map_or(0, <[u8]>::len))
            }
            (Ok(id), _) => {
                let short = if filtered.is_some() { None } else { short_list(tree, id, limits, &mut names) };
                let Some(count) = short else {
                    let cursor = match filtered {
                        Some((filter, details)) => Cursor::Filtered(FilteredList::new(tree, id, filter, details)),
                        None => Cursor::All(ChildList::new(tree, id)),
                    };
                    self.listing = Some(Listing { index, stat: tree.stat(id), cursor });
                    return;
                };
                let response = read.list_response(StrList::from_encoded(count, &names), tree.stat(id));
                (Ok(response), names.len())
            }
        };

        read.result = read.encode(self.form, result);
        read.payload = payload;
        self.payload += payload;
    }

    /// Continues the listing, and adds the work of a filter to `work`. It needs no changes, because one that affects it
    /// also discards it.
    fn list(&mut self, view: &View<'_>, limits: SliceLimits, work: &mut usize) -> Progress {
        let Some(Listing { index, stat, cursor }) = &mut self.listing else { return Progress::Complete };
        let read = &mut self.reads[*index];

        let step = limits.children.min(CHILDREN_STEP);
        let (progress, count, detail_bytes) = match cursor {
            Cursor::All(all) => (Ok(all.step(view.tree, step, &mut read.result)), stat.num_children as u32, 0),
            Cursor::Filtered(list) => (list.step(view, step, &mut read.result, work), list.count, list.detail_bytes()),
        };
        self.payload -= read.payload;
        read.payload = if progress.is_ok() { read.result.len() + detail_bytes } else { 0 };
        self.payload += read.payload;
        if let Ok(unfinished @ (Progress::Partial | Progress::Lost)) = progress {
            return unfinished;
        }

        let names = std::mem::take(&mut read.result);
        let response = progress.map(|_| read.list_response(StrList::from_encoded(count, &names), *stat));
        read.error = progress.err();
        read.result = read.encode(self.form, response);
        if let (Cursor::Filtered(list), ReadKind::DetailedList(..), None) = (cursor, read.kind, read.error) {
            list.encode_details(&mut read.result);
        }
        self.listing = None;
        Progress::Complete
    }

    /// Sets the watches of a complete request. The caller must hold the tree's lock since the last slice.
    pub(super) fn set_watches(&self, watches: &mut Watches, slot: u32) {
        for read in self.reads.iter().filter(|read| read.watch) {
            let kind = match (read.kind, read.error) {
                (ReadKind::Exists, None | Some(ErrorCode::NoNode)) | (ReadKind::GetData, None) => WatchKind::Data,
                (_, None) => WatchKind::Child,
                (_, Some(_)) => continue,
            };
            watches.add(kind, &self.paths[read.path.clone()], slot);
        }
    }

    /// The memory of the results so far, and of their encoding.
    pub(super) fn memory(&self) -> usize {
        2 * (self.payload + RESULT_OVERHEAD * self.valid.len())
    }

    pub(super) fn read_count(&self) -> usize {
        self.reads.len()
    }

    /// The operation as which the request is counted.
    pub(super) fn op(&self) -> OpCode {
        if self.form == ReplyForm::Single { self.reads[0].kind.result_op() } else { OpCode::MultiRead }
    }

    /// The error in the header of the reply to a complete request.
    pub(super) fn error(&self) -> Option<ErrorCode> {
        if self.form == ReplyForm::Single { self.reads[0].error } else { None }
    }

    pub(super) fn encoded_len(&self) -> usize {
        self.reads.iter().map(|read| read.result.len()).sum::<usize>() + MultiResult::encoded_len_all(&[])
    }

    /// Appends the body of the reply to a complete request.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        for read in &self.reads {
            out.extend_from_slice(&read.result);
        }
        if self.form != ReplyForm::Single {
            OpResult::encode_end(out);
        }
    }
}
