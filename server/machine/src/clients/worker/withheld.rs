//! Restores the one-shot watches of a resumed session, and withholds the events that its client may not see yet.
//!
//! Some libraries send setWatches on a new connection before their credentials. A watch on a protected node is then set
//! whether or not the node has changed, and is remembered with the zxid that its client had seen. When the connection
//! gains an identity, each remembered watch is restored again, which finds the changes from before and after
//! setWatches. A watch on a missing node is remembered only when a protected node appears there, so that it usually
//! costs no more than any other watch.
//!
//! The connection may break before the login. The next one finds the change only if its client names the same zxid
//! again, so no reply shows a later one while a watch waits for a change. A write or a `sync` ends that, because the
//! zxid is also the only evidence that a client has seen a write which a recovery has lost, such as that of its lock.
//!
//! **Invariants**: a watch is forgotten when its event is sent, so it fires once. What is set, charged or lost at the
//! bound depends only on the requests, on whether a node exists and is readable, and on whether a watched node was
//! created. `exists` and checkWatches reveal as much, so nothing discloses a change of a protected node
//! (CVE-2026-59739).

use super::queue::ByteQueue;
use crate::budget::{Budget, BudgetState};
use crate::clients::watch::{WatchKind, Watches};
use crate::requests::authorizer::Authorizer;
use crate::requests::identity::Identities;
use corral_engine::Tree;
use corral_engine::mutation::{self, Mutation};
use corral_engine::tree::NodeId;
use corral_proto::acl::perms;
use corral_proto::request::WatcherType;
use corral_proto::{AclList, EventType, Jute, ReplyHeader, WatcherEvent, Xid, Zxid};
use std::collections::BTreeMap;
use std::sync::Arc;

/// What a remembered watch takes beside its path, in a half-empty node of its map.
const WATCH_BYTES: usize = 2 * size_of::<(Box<str>, Awaited)>();

/// What a one-shot watch waits for.
#[derive(Clone, Copy, Debug)]
pub(super) enum Awaited {
    /// A change of the data after this zxid, or the deletion.
    Data(Zxid),
    /// The creation.
    Creation,
    /// A change of the children after this zxid, or the deletion.
    Children(Zxid),
}

impl Awaited {
    fn kind(self) -> WatchKind {
        if matches!(self, Awaited::Children(_)) { WatchKind::Child } else { WatchKind::Data }
    }
}

/// What has become of a restored watch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Restored {
    /// It has fired, or is set on a node that is missing or that its client may read.
    Done,
    /// It is set on a node that its client may not read.
    OnProtectedNode,
}

/// The restored watches of one connection that wait for its login.
#[derive(Debug)]
pub(super) struct WithheldWatches {
    /// By their [`WatchKind`], and then by their paths.
    watches: [BTreeMap<Box<str>, Awaited>; 2],
    budget: Budget,
    /// The connection has gained an identity since the last [`WithheldWatches::release`].
    is_due: bool,
    /// The oldest zxid with which a watch was remembered, since there last was none, or a write.
    seen: Option<Zxid>,
}

impl WithheldWatches {
    pub(super) fn new(bytes_max: usize) -> WithheldWatches {
        WithheldWatches { watches: Default::default(), budget: Budget::new(bytes_max), is_due: false, seen: None }
    }

    #[inline]
    pub(super) fn on_write(&mut self) {
        self.seen = None;
    }

    /// The zxid for the header of a reply that reflects the transaction `zxid`.
    #[inline]
    pub(super) fn shown(&self, zxid: Zxid) -> Zxid {
        match self.seen {
            Some(seen) if self.budget.charged() > 0 => zxid.min(seen),
            _ => zxid,
        }
    }

    #[inline]
    pub(super) fn is_due(&self) -> bool {
        self.is_due
    }

    pub(super) fn on_new_identity(&mut self) {
        self.is_due = self.budget.charged() > 0;
    }

    /// Remembers a watch, unless an earlier one of its kind waits on that path. Returns false if the bound is reached.
    pub(super) fn insert(&mut self, awaited: Awaited, path: &str) -> bool {
        let watches = &mut self.watches[awaited.kind() as usize];
        if watches.contains_key(path) {
            return true;
        }
        if self.budget.is_full() {
            return false;
        }

        watches.insert(path.into(), awaited);
        if self.budget.charged() == 0 {
            self.seen = None;
        }
        if let Awaited::Data(seen) | Awaited::Children(seen) = awaited {
            self.seen = Some(self.seen.map_or(seen, |oldest| oldest.min(seen)));
        }
        self.budget.charge(WATCH_BYTES + path.len());
        true
    }

    pub(super) fn has(&self, path: &str, what: WatcherType) -> bool {
        one_shot_kinds(what).iter().any(|kind| self.watches[*kind as usize].contains_key(path))
    }

    /// Forgets the watches of this type. Returns false if there were none.
    pub(super) fn remove(&mut self, path: &str, what: WatcherType) -> bool {
        let before = self.budget.charged();
        for kind in one_shot_kinds(what) {
            if self.watches[*kind as usize].remove(path).is_some() {
                self.budget.uncharge(WATCH_BYTES + path.len());
            }
        }
        self.budget.charged() < before
    }

    /// Forgets the watches whose event the client has got.
    #[inline]
    pub(super) fn on_event(&mut self, event: EventType, path: &str) {
        if self.budget.charged() == 0 {
            return;
        }

        let what = match event {
            EventType::NodeCreated | EventType::NodeDataChanged => WatcherType::Data,
            EventType::NodeChildrenChanged => WatcherType::Children,
            EventType::NodeDeleted => WatcherType::Any,
        };
        self.remove(path, what);
    }

    /// Restores the watches again, with the connection's new identities.
    pub(super) fn release(&mut self, restorer: &mut Restorer<'_>) {
        self.is_due = false;
        for (watches, what) in self.watches.iter_mut().zip([WatcherType::Data, WatcherType::Children]) {
            for (path, awaited) in std::mem::take(watches) {
                restorer.watches.remove(restorer.slot, &path, what);
                if restorer.restore(awaited, &path) == Restored::Done {
                    self.budget.uncharge(WATCH_BYTES + path.len());
                } else {
                    watches.insert(path, awaited);
                }
            }
        }
    }

    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.budget.charged()
    }

    pub(super) fn budget_state(&self) -> BudgetState {
        self.budget.of("withheld_watches")
    }
}

fn one_shot_kinds(what: WatcherType) -> &'static [WatchKind] {
    match what {
        WatcherType::Data => &[WatchKind::Data],
        WatcherType::Children => &[WatchKind::Child],
        WatcherType::Any => &[WatchKind::Data, WatchKind::Child],
        WatcherType::Persistent | WatcherType::Recursive => &[],
    }
}

/// Sets the watches of one connection, or sends the events that it has missed.
pub(super) struct Restorer<'a> {
    tree: &'a Tree,
    access: &'a Authorizer,
    who: &'a Identities,
    pub(super) watches: &'a mut Watches,
    pub(super) slot: u32,
    out: &'a mut ByteQueue,
    /// Whether the client may read with each ACL, by its address. An ACL can be very long.
    verdicts: BTreeMap<usize, bool>,
}

impl<'a> Restorer<'a> {
    pub(super) fn new(
        tree: &'a Tree,
        access: &'a Authorizer,
        who: &'a Identities,
        watches: &'a mut Watches,
        slot: u32,
        out: &'a mut ByteQueue,
    ) -> Restorer<'a> {
        Restorer { tree, access, who, watches, slot, out, verdicts: BTreeMap::new() }
    }

    /// For a node that the client may read, the rules are those of Apache's `DataTree.setWatches`.
    pub(super) fn restore(&mut self, awaited: Awaited, path: &str) -> Restored {
        let id = self.tree.find(path);
        let is_protected = id.is_some_and(|id| !self.may_read(id));
        let missed = match (awaited, id.map(|id| self.tree.stat(id))) {
            _ if is_protected => None,
            (Awaited::Creation, stat) => stat.map(|_| EventType::NodeCreated),
            (_, None) => Some(EventType::NodeDeleted),
            (Awaited::Data(seen), Some(stat)) => (stat.mzxid > seen).then_some(EventType::NodeDataChanged),
            (Awaited::Children(seen), Some(stat)) => (stat.pzxid > seen).then_some(EventType::NodeChildrenChanged),
        };
        if let Some(event) = missed {
            self.notify(event, path);
            return Restored::Done;
        }

        match id {
            Some(_) => self.watches.add(awaited.kind(), path, self.slot),
            None => self.watches.add_restored(path, self.slot),
        }
        if is_protected { Restored::OnProtectedNode } else { Restored::Done }
    }

    fn may_read(&mut self, id: NodeId) -> bool {
        let acl = self.tree.shared_acl(id);
        if acl.list() == AclList::OPEN {
            return true;
        }

        let address = Arc::as_ptr(acl.encoded()).addr();
        *self.verdicts.entry(address).or_insert_with(|| self.access.allows(self.who, acl.list(), perms::READ))
    }

    /// The event has no zxid, because the client may have seen a later one.
    fn notify(&mut self, kind: EventType, path: &str) {
        if mutation::is_on(Mutation::MissedEventsAreForgotten) {
            return;
        }

        self.out.put_frame(|out| {
            ReplyHeader { xid: Xid::NOTIFICATION, zxid: Zxid(-1), error: 0 }.encode(out);
            WatcherEvent { kind, path }.encode(out);
        });
    }
}
