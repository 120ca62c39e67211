//! A getEphemerals request that is executed in slices, while transactions are applied in between.
//!
//! A cursor visits the session's ephemeral nodes once. Deleted nodes are removed from the result, and each slice checks
//! the owner of the nodes that were created since the previous one. The reply is therefore a snapshot of the tree at
//! the last slice.
//!
//! **Invariants**: the caller passes in every change before the next slice; every slice advances the cursor.
//!
//! **Not here**: a request that fits into one slice ([`super::reads`]), scheduling and the reply
//! ([`super::long_reads`]).

use super::reads::{View, ephemerals_prefix};
use super::slices::{LOOKUP_COST, SliceLimits};
use corral_engine::tree::child_list::Progress;
use corral_engine::tree::{ChangeRef, NodeId};
use corral_proto::EventType;
use corral_proto::jute::{put_string, string_len};
use std::collections::BTreeSet;

pub(super) struct EphemeralScan {
    prefix: String,
    /// The last node that was visited.
    cursor: NodeId,
    paths: BTreeSet<Box<str>>,
    /// The encoded size of `paths`.
    bytes: usize,
    /// The nodes with the prefix that were created since the previous slice, by any session.
    created: Vec<Box<str>>,
}

impl EphemeralScan {
    pub(super) fn new(prefix: Option<&str>) -> EphemeralScan {
        let prefix = ephemerals_prefix(prefix).to_owned();
        EphemeralScan { prefix, cursor: NodeId::ROOT, paths: BTreeSet::new(), bytes: 0, created: Vec::new() }
    }

    /// Discards the result so far.
    pub(super) fn restart(&mut self) {
        *self = EphemeralScan::new(Some(&self.prefix));
    }

    /// The memory of the result so far, and of its encoding.
    pub(super) fn memory(&self) -> usize {
        2 * self.bytes + 3 * size_of::<Box<str>>() * self.paths.len()
    }

    pub(super) fn on_change(&mut self, change: ChangeRef<'_>) {
        if change.kind == EventType::NodeCreated && change.path.starts_with(&self.prefix) {
            self.created.push(change.path.into());
        } else if change.kind == EventType::NodeDeleted && self.paths.remove(change.path) {
            self.bytes -= string_len(change.path);
        }
    }

    /// Executes one slice.
    pub(super) fn step(&mut self, view: &View<'_>, limits: SliceLimits) -> Progress {
        let tree = view.tree;
        for path in std::mem::take(&mut self.created) {
            if tree.find(&path).is_some_and(|id| tree.stat(id).ephemeral_owner == view.session) {
                self.add(path);
            }
        }

        let mut work = 0;
        let mut progress = Progress::Complete;
        for id in view.ephemerals_after(self.cursor) {
            if work >= limits.bytes {
                progress = Progress::Partial;
                break;
            }

            let path = tree.path(id);
            work += LOOKUP_COST + path.len();
            self.cursor = id;
            if path.starts_with(&self.prefix) {
                self.add(path.into());
            }
        }

        progress
    }

    fn add(&mut self, path: Box<str>) {
        let bytes = string_len(&path);
        if self.paths.insert(path) {
            self.bytes += bytes;
        }
    }

    pub(super) fn encoded_len(&self) -> usize {
        size_of::<i32>() + self.bytes
    }

    /// Appends the body of the reply to a complete request.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend((self.paths.len() as i32).to_be_bytes());
        for path in &self.paths {
            put_string(out, path);
        }
    }
}
