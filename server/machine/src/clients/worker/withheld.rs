//! Restores the one-shot watches of a resumed session, and withholds those on nodes that its client may not read yet.
//!
//! Some libraries send setWatches on a new connection before their credentials. A watch on a protected node is then
//! neither set nor fired. It waits with the zxid that its client had seen, and is restored when the connection gains an
//! identity, or an ACL changes, so that the client may read the node.
//!
//! **Invariant**: what is withheld, charged or lost at the bound depends only on the requests, and on whether a node
//! exists and is readable. `exists` reveals as much, so nothing discloses a change of such a node (CVE-2026-59739).

use super::queue::ByteQueue;
use crate::budget::{Budget, BudgetState};
use crate::clients::watch::{WatchKind, Watches};
use crate::mutation::{self, Mutation};
use crate::requests::authorizer::Authorizer;
use crate::requests::identity::Identities;
use corral_engine::Tree;
use corral_engine::tree::NodeId;
use corral_proto::acl::perms;
use corral_proto::{AclList, EventType, Jute, ReplyHeader, WatcherEvent, Xid, Zxid};
use std::collections::BTreeMap;
use std::sync::Arc;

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

/// The withheld watches of one connection.
#[derive(Debug)]
pub(super) struct WithheldWatches {
    watches: Vec<(Awaited, Box<str>)>,
    budget: Budget,
    /// The [`Tree::acl_changes`] of the last check. `None` if the connection has gained an identity since.
    checked_at: Option<u64>,
    /// The client has sent setWatches.
    pub(super) has_restored: bool,
}

impl WithheldWatches {
    pub(super) fn new(bytes_max: usize) -> WithheldWatches {
        WithheldWatches { watches: Vec::new(), budget: Budget::new(bytes_max), checked_at: None, has_restored: false }
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.watches.is_empty()
    }

    /// Returns true if the client may have become able to read some of the nodes.
    #[inline]
    pub(super) fn is_due(&self, tree: &Tree) -> bool {
        !self.is_empty() && self.checked_at != Some(tree.acl_changes())
    }

    pub(super) fn on_new_identity(&mut self) {
        self.checked_at = None;
    }

    /// Withholds a watch. Returns false if it is lost, because the bound is reached.
    pub(super) fn push(&mut self, awaited: Awaited, path: &str) -> bool {
        if self.budget.is_full() {
            return false;
        }

        self.budget.hold(charge(path));
        self.watches.push((awaited, path.into()));
        true
    }

    /// Restores the watches whose nodes the client may read now.
    pub(super) fn release(&mut self, restorer: &mut Restorer<'_>) {
        self.checked_at = Some(restorer.tree.acl_changes());
        for (awaited, path) in std::mem::take(&mut self.watches) {
            if restorer.restore(awaited, &path, true) {
                self.budget.release(charge(&path));
            } else {
                self.watches.push((awaited, path));
            }
        }
    }

    pub(super) fn held(&self) -> BudgetState {
        self.budget.of("withheld_watches")
    }
}

/// The list grows by doubling.
fn charge(path: &str) -> usize {
    2 * size_of::<(Awaited, Box<str>)>() + path.len()
}

/// Sets the watches of one connection, or sends the events that it has missed.
pub(super) struct Restorer<'a> {
    pub(super) tree: &'a Tree,
    pub(super) access: &'a Authorizer,
    pub(super) who: &'a Identities,
    pub(super) watches: &'a mut Watches,
    pub(super) slot: u32,
    pub(super) out: &'a mut ByteQueue,
    /// Whether the client may read with each ACL, by its address. An ACL can be very long.
    pub(super) verdicts: BTreeMap<usize, bool>,
}

impl Restorer<'_> {
    /// Returns false, and has no effect, if the client may not read the node. The rules are those of Apache's
    /// `DataTree.setWatches`. `has_existed` says that the node was there when the watch was withheld.
    pub(super) fn restore(&mut self, awaited: Awaited, path: &str, has_existed: bool) -> bool {
        let id = self.tree.find(path);
        if id.is_some_and(|id| !self.may_read(id)) {
            return false;
        }

        match (awaited, id.map(|id| self.tree.stat(id))) {
            (Awaited::Creation, None) if !has_existed => self.watches.add(WatchKind::Data, path, self.slot),
            (Awaited::Creation, _) => self.notify(EventType::NodeCreated, path),
            (_, None) => self.notify(EventType::NodeDeleted, path),
            (Awaited::Data(seen), Some(stat)) if stat.mzxid > seen => self.notify(EventType::NodeDataChanged, path),
            (Awaited::Data(_), _) => self.watches.add(WatchKind::Data, path, self.slot),
            (Awaited::Children(seen), Some(stat)) if stat.pzxid > seen => {
                self.notify(EventType::NodeChildrenChanged, path);
            }
            (Awaited::Children(_), _) => self.watches.add(WatchKind::Child, path, self.slot),
        }
        true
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
