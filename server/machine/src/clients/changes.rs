//! A list of changes of the tree that outlives the tree's lock. The paths share one buffer, so a change allocates
//! nothing. All cores share the list, and each change names the cores that it concerns.
//!
//! **Not here**: which changes are kept ([`super::watch_filter`]), and what they fire ([`super::watch`]).

use corral_engine::tree::ChangeRef;
use corral_engine::tree::child_list::Position;
use corral_proto::{EventType, SharedAcl, Zxid};
use std::ops::{BitOr, Range};
use std::sync::Arc;

/// A set of cores. It may report more than were added, because it only knows their numbers modulo 64.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CoreSet(u64);

impl CoreSet {
    /// The number of cores that it can tell apart.
    pub(super) const DISTINCT: usize = u64::BITS as usize;
    pub const NONE: CoreSet = CoreSet(0);
    const ALL: CoreSet = CoreSet(u64::MAX);

    pub fn of(core: usize) -> CoreSet {
        CoreSet(1 << (core % CoreSet::DISTINCT))
    }

    pub fn contains(self, core: usize) -> bool {
        self.0 & CoreSet::of(core).0 != 0
    }
}

impl BitOr for CoreSet {
    type Output = CoreSet;

    fn bitor(self, other: CoreSet) -> CoreSet {
        CoreSet(self.0 | other.0)
    }
}

/// Changes in the order in which they were applied.
#[derive(Debug, Default)]
pub struct Changes {
    entries: Vec<Entry>,
    paths: String,
    /// Consecutive changes with the same ACL share one of these.
    acls: Vec<SharedAcl>,
    /// The cores that any of them concerns.
    cores: CoreSet,
}

#[derive(Debug)]
struct Entry {
    zxid: Zxid,
    kind: EventType,
    path: Range<usize>,
    acl: usize,
    position: Position,
    cores: CoreSet,
}

impl Changes {
    pub fn push(&mut self, change: ChangeRef<'_>) {
        self.push_for(CoreSet::ALL, change);
    }

    /// Appends a copy of a change that concerns these cores.
    pub fn push_for(&mut self, cores: CoreSet, ChangeRef { zxid, kind, path, acl, position }: ChangeRef<'_>) {
        if !self.acls.last().is_some_and(|last| Arc::ptr_eq(last.encoded(), acl.encoded())) {
            self.acls.push(acl.clone());
        }

        let start = self.paths.len();
        self.paths.push_str(path);
        self.entries.push(Entry {
            zxid,
            kind,
            path: start..self.paths.len(),
            acl: self.acls.len() - 1,
            position,
            cores,
        });
        self.cores = self.cores | cores;
    }

    /// The changes, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = ChangeRef<'_>> {
        self.entries.iter().map(|entry| self.change(entry))
    }

    /// Those that concern this core.
    pub fn for_core(&self, core: usize) -> impl Iterator<Item = ChangeRef<'_>> {
        self.entries.iter().filter(move |entry| entry.cores.contains(core)).map(|entry| self.change(entry))
    }

    fn change(&self, Entry { zxid, kind, path, acl, position, .. }: &Entry) -> ChangeRef<'_> {
        ChangeRef {
            zxid: *zxid,
            kind: *kind,
            path: &self.paths[path.clone()],
            acl: &self.acls[*acl],
            position: *position,
        }
    }

    pub fn concern(&self, core: usize) -> bool {
        self.cores.contains(core)
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The memory in use, without the ACLs, which the tree shares.
    pub fn bytes(&self) -> usize {
        size_of_val(&self.entries[..]) + self.paths.len() + size_of_val(&self.acls[..])
    }
}
