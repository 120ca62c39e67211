//! A list of changes of the tree that outlives the tree's lock. The paths share one buffer, so a change allocates
//! nothing.
//!
//! **Not here**: which changes are kept ([`super::watch_filter`]), and what they fire ([`super::watch`]).

use corral_engine::tree::ChangeRef;
use corral_engine::tree::child_list::Position;
use corral_proto::{EventType, SharedAcl, Zxid};
use std::ops::Range;
use std::sync::Arc;

/// Changes in the order in which they were applied.
#[derive(Debug, Default)]
pub struct Changes {
    entries: Vec<Entry>,
    paths: String,
    /// Consecutive changes with the same ACL share one of these.
    acls: Vec<SharedAcl>,
}

#[derive(Debug)]
struct Entry {
    zxid: Zxid,
    kind: EventType,
    path: Range<usize>,
    acl: usize,
    position: Position,
}

impl Changes {
    /// Appends a copy of the change.
    pub fn push(&mut self, ChangeRef { zxid, kind, path, acl, position }: ChangeRef<'_>) {
        if !self.acls.last().is_some_and(|last| Arc::ptr_eq(last.encoded(), acl.encoded())) {
            self.acls.push(acl.clone());
        }

        let start = self.paths.len();
        self.paths.push_str(path);
        self.entries.push(Entry { zxid, kind, path: start..self.paths.len(), acl: self.acls.len() - 1, position });
    }

    /// The changes, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = ChangeRef<'_>> {
        self.entries.iter().map(|Entry { zxid, kind, path, acl, position }| ChangeRef {
            zxid: *zxid,
            kind: *kind,
            path: &self.paths[path.clone()],
            acl: &self.acls[*acl],
            position: *position,
        })
    }

    /// Returns true if there is no change.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The memory in use, without the ACLs, which the tree shares.
    pub fn bytes(&self) -> usize {
        size_of_val(&self.entries[..]) + self.paths.len() + size_of_val(&self.acls[..])
    }
}
