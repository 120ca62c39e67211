//! A multiRead that is executed in slices, while transactions are applied in between.
//!
//! Each result is kept until a change of its node invalidates it, and is then read again. The request is complete when a slice ends
//! with all results valid, so the reply is a snapshot of the tree at that last slice (R4).
//!
//! Invalidated results are read again in rounds. If a round does not halve their number, the slices double in size. Under any write
//! load the remaining results therefore fit into one slice after a logarithmic number of rounds.
//!
//! **Invariant**: the caller passes in every change before the next slice.
//!
//! **Not here**: a multiRead that fits into one slice ([`super::reads`]), scheduling and the reply ([`super::long_reads`]).

use super::reads::{View, short_list};
use super::slices::{LOOKUP_COST, SliceLimits};
use crate::coverage::Probe;
use crate::mutation::{self, Mutation};
use corral_engine::tree::Change;
use corral_engine::tree::child_list::{ChildList, Progress};
use corral_proto::acl::perms;
use corral_proto::jute::StrList;
use corral_proto::multi::{MultiReadRequest, MultiResult, ReadOp};
use corral_proto::{ErrorCode, EventType, Zxid};
use foldhash::fast::FixedState;
use std::collections::{BTreeSet, VecDeque};
use std::hash::BuildHasher;
use std::ops::{Range, RangeInclusive};

/// Upper bound in bytes for the data and names in the reply. A small request can name the same large node thousands of times.
const BYTES_MAX: usize = 16 << 20;
/// The children that are listed between two checks of the slice's limit.
const CHILDREN_STEP: u32 = 256;
/// The key of all nodes that hold quota statistics. Any transaction may update them without a [`Change`].
const QUOTA_KEY: u64 = 0;

/// Identifies the results that a change invalidates. A hash collision only causes an unnecessary read.
fn key(path: &str, is_list: bool) -> u64 {
    match path {
        "" => key("/", is_list),
        _ if path.starts_with("/zookeeper/quota/") => QUOTA_KEY,
        _ => FixedState::with_seed(0).hash_one((path, is_list)),
    }
}

/// One operation of the request.
struct Read {
    /// The range of its path in [`MultiRead::paths`].
    path: Range<usize>,
    is_list: bool,
    /// The encoded result, or the names so far while it is being listed.
    result: Vec<u8>,
    /// The bytes of data or names in `result`.
    payload: usize,
}

/// A multiRead in progress.
pub(super) struct MultiRead {
    paths: String,
    reads: Vec<Read>,
    /// The indices of the reads without a valid result.
    pending: VecDeque<usize>,
    /// The key and index of all other reads.
    valid: BTreeSet<(u64, usize)>,
    /// The read whose children are being listed: its index, their number, and the cursor.
    listing: Option<(usize, u32, ChildList)>,
    /// The sum of all payloads.
    payload: usize,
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
    pub(super) fn new(request: &MultiReadRequest<'_>) -> MultiRead {
        let mut paths = String::new();
        let read = |op: ReadOp<'_>| {
            let (ReadOp::GetData(path) | ReadOp::GetChildren(path)) = op;
            let (start, is_list) = (paths.len(), matches!(op, ReadOp::GetChildren(_)));
            paths.push_str(path);
            Read { path: start..paths.len(), is_list, result: Vec::new(), payload: 0 }
        };
        let reads: Vec<Read> = request.iter().map(read).collect();
        MultiRead {
            paths,
            pending: (0..reads.len()).collect(),
            valid: BTreeSet::new(),
            listing: None,
            payload: 0,
            round: reads.len(),
            left_in_round: reads.len(),
            scale: 1,
            zxid: Zxid::ZERO,
            acl_changes: 0,
            reads,
        }
    }

    /// Invalidates the results that a change of the tree affects.
    pub(super) fn note(&mut self, change: &Change) {
        if mutation::is_on(Mutation::SlicedReadsIgnoreChanges) {
            return;
        }
        // The result of getData includes the stat, which every kind of change modifies.
        let data = key(&change.path, false);
        self.invalidate(data..=data);
        if change.kind != EventType::NodeDataChanged {
            let list = key(&change.path, true);
            self.invalidate(list..=list);
        }
    }

    fn invalidate(&mut self, keys: RangeInclusive<u64>) {
        for (_, index) in self.valid.extract_if((*keys.start(), 0)..=(*keys.end(), usize::MAX), |_| true) {
            Probe::MultiReadInvalidated.hit();
            let read = &mut self.reads[index];
            read.result = Vec::new();
            self.payload -= std::mem::take(&mut read.payload);
            self.listing.take_if(|(listed, ..)| *listed == index);
            self.pending.push_back(index);
        }
    }

    /// Executes one slice.
    ///
    /// # Errors
    /// The reply would exceed [`BYTES_MAX`].
    pub(super) fn step(&mut self, view: &View<'_>, limits: SliceLimits) -> Result<Progress, ErrorCode> {
        let (zxid, acl_changes) = (view.tree.last_applied(), view.tree.acl_changes());
        if std::mem::replace(&mut self.acl_changes, acl_changes) != acl_changes {
            self.invalidate(0..=u64::MAX);
        }
        if std::mem::replace(&mut self.zxid, zxid) != zxid {
            self.invalidate(QUOTA_KEY..=QUOTA_KEY);
        }
        let mut work = 0;
        while work < limits.bytes.saturating_mul(self.scale) {
            let before = self.payload;
            if self.listing.is_some() {
                if self.list(view, limits) == Progress::Lost {
                    return Ok(Progress::Lost);
                }
            } else if let Some(index) = self.next_pending() {
                self.read(view, limits, index);
            } else {
                break;
            }
            if self.payload > BYTES_MAX {
                return Err(ErrorCode::MarshallingError);
            }
            work += LOOKUP_COST + self.payload - before;
        }
        Ok(if self.pending.is_empty() && self.listing.is_none() { Progress::Complete } else { Progress::Partial })
    }

    fn next_pending(&mut self) -> Option<usize> {
        if self.left_in_round == 0 {
            if 2 * self.pending.len() > self.round {
                self.scale = self.scale.saturating_mul(2);
            }
            (self.round, self.left_in_round) = (self.pending.len(), self.pending.len());
        }
        self.pending.pop_front().inspect(|_| self.left_in_round -= 1)
    }

    /// Executes a read, or begins its listing if the node has many children.
    fn read(&mut self, view: &View<'_>, limits: SliceLimits, index: usize) {
        let (tree, read) = (view.tree, &mut self.reads[index]);
        let path = &self.paths[read.path.clone()];
        self.valid.insert((key(path, read.is_list), index));
        let mut names = Vec::new();
        let (result, payload) = match view.readable(path, perms::READ) {
            Err(error) => (MultiResult::Error(Some(error)), 0),
            Ok(id) if !read.is_list => {
                let data = tree.data(id);
                (MultiResult::Data { data, stat: tree.stat(id) }, data.map_or(0, <[u8]>::len))
            }
            Ok(id) => match short_list(tree, id, limits, &mut names) {
                Some(count) => (MultiResult::Children(StrList::from_encoded(count, &names)), names.len()),
                None => {
                    self.listing = Some((index, tree.num_children(id) as u32, ChildList::new(tree, id)));
                    return;
                }
            },
        };
        (read.result, read.payload) = (encoded(result), payload);
        self.payload += payload;
    }

    /// Continues the listing. It needs no changes, because one that affects it also discards it.
    fn list(&mut self, view: &View<'_>, limits: SliceLimits) -> Progress {
        let Some((index, count, children)) = &mut self.listing else { return Progress::Complete };
        let read = &mut self.reads[*index];
        let progress = children.step(view.tree, limits.children.min(CHILDREN_STEP), &mut read.result);
        self.payload += read.result.len() - read.payload;
        read.payload = read.result.len();
        if progress == Progress::Complete {
            read.result = encoded(MultiResult::Children(StrList::from_encoded(*count, &read.result)));
            self.listing = None;
        }
        progress
    }

    /// The number of bytes that [`MultiRead::encode`] appends.
    pub(super) fn encoded_len(&self) -> usize {
        self.reads.iter().map(|read| read.result.len()).sum::<usize>() + MultiResult::encoded_len_all(&[])
    }

    /// Appends the body of the reply to a complete request.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        self.reads.iter().for_each(|read| out.extend_from_slice(&read.result));
        MultiResult::encode_all(&[], out);
    }
}

/// Encodes one result, without the header that ends a reply.
fn encoded(result: MultiResult<'_>) -> Vec<u8> {
    let results = [result];
    let mut bytes = Vec::with_capacity(MultiResult::encoded_len_all(&results));
    MultiResult::encode_all(&results, &mut bytes);
    bytes.truncate(bytes.len() - MultiResult::encoded_len_all(&[]));
    bytes
}
