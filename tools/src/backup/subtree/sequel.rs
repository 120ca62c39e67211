//! What the history adds to the state at the restore point: how far the counters of the subtree have ever come, what
//! was deleted shortly before, and which sessions lost their ephemeral nodes afterwards.
//!
//! **Invariant**: memory is bounded by the size of the restored tree, by the ephemeral nodes of one moment, and as in
//! `recent`.

use super::multi::TEMPORARY_CHILD;
use super::recent::Recent;
use crate::backup::restore_point::Timed;
use crate::notation::is_within;
use corral_engine::snapshot::reader::{SnapshotItem, read};
use corral_engine::tree::{NodeId, path};
use corral_engine::{StorageError, Tree};
use corral_proto::{SessionId, Txn, TxnEntry};
use std::collections::BTreeMap;
use std::path::Path;

pub(in crate::backup) struct Sequel<'a> {
    tree: &'a Tree,
    top: &'a str,
    /// The highest counter that any node has had at each path in the subtree and above it.
    counters: BTreeMap<NodeId, i32>,
    /// The ephemeral nodes in the subtree at the end of the history.
    ephemerals: BTreeMap<String, SessionId>,
    /// For each open session, one of its ephemeral nodes that another session has deleted.
    lost: BTreeMap<SessionId, String>,
    pub(super) recent: Recent,
}

impl<'a> Sequel<'a> {
    /// `tree` is the state at the restore point.
    pub(super) fn new(tree: &'a Tree, top: &'a str) -> Sequel<'a> {
        let mut ephemerals = BTreeMap::new();
        for (session, paths) in tree.all_ephemerals() {
            ephemerals.extend(paths.into_iter().filter(|path| is_within(path, top)).map(|path| (path, session)));
        }
        Sequel { tree, top, counters: BTreeMap::new(), ephemerals, lost: BTreeMap::new(), recent: Recent::default() }
    }

    /// Adds a transaction up to the restore point.
    pub(super) fn add_earlier(&mut self, entry: &TxnEntry<'_>) {
        let at = Timed { zxid: entry.header.zxid, time_ms: entry.header.time_ms };
        self.recent.advance(at.time_ms);
        for_each_part(entry, |txn| match *txn {
            Txn::Delete { path } if is_within(path, self.top) && !path.ends_with(TEMPORARY_CHILD) => {
                self.recent.add(entry.header.session, at);
            }
            _ => self.add_creation(txn),
        });
    }

    /// Adds a transaction after the restore point.
    pub(super) fn add(&mut self, entry: &TxnEntry<'_>) {
        for_each_part(entry, |txn| self.add_part(entry.header.session, txn));
    }

    /// Adds the counters in a snapshot. It has the numbers that were handed out before the log begins.
    pub(super) fn add_snapshot(&mut self, file: &Path) -> Result<(), StorageError> {
        let summary = read(file, |item| {
            if let SnapshotItem::Node(path, image) = item {
                self.add_counter(path, image.stat.created);
            }
            Ok(())
        });
        summary.map(drop)
    }

    fn add_creation(&mut self, txn: &Txn<'_>) {
        if let Txn::Create(node) | Txn::Create2(node) | Txn::CreateContainer(node) | Txn::CreateTtl(node, _) = *txn
            && let Some((parent, _)) = path::split(node.path)
        {
            self.add_counter(parent, node.parent_cversion);
        }
    }

    /// Records that the node at `path` has had so many children.
    fn add_counter(&mut self, path: &str, created: i32) {
        if created > 0
            && (is_within(path, self.top) || is_within(self.top, path))
            && let Some(id) = self.tree.find(path)
        {
            let highest = self.counters.entry(id).or_default();
            *highest = created.max(*highest);
        }
    }

    /// The first sequence number that a node of the tree has never handed out.
    pub(super) fn next_number(&self, id: NodeId) -> u32 {
        let highest = self.counters.get(&id).copied().unwrap_or(0);
        self.tree.persisted(id).created.max(highest).unsigned_abs()
    }

    /// The sessions that may not know that an ephemeral node is gone, each with such a node. `missing` has the
    /// ephemeral nodes of the tree that the ensemble lacks.
    pub(super) fn lost_ephemerals(&self, missing: &[NodeId]) -> BTreeMap<SessionId, String> {
        let mut lost = self.lost.clone();
        for &id in missing {
            let path = self.tree.path(id);
            let owner = self.tree.persisted(id).owner;
            if self.ephemerals.get(&path) == Some(&owner) {
                lost.entry(owner).or_insert(path);
            }
        }
        lost
    }

    fn add_part(&mut self, session: SessionId, txn: &Txn<'_>) {
        match *txn {
            Txn::Create(node) | Txn::Create2(node) | Txn::CreateContainer(node) | Txn::CreateTtl(node, _) => {
                self.add_creation(txn);
                if node.ephemeral && is_within(node.path, self.top) {
                    self.ephemerals.insert(node.path.to_owned(), session);
                }
            }
            Txn::Delete { path } => {
                if let Some((path, owner)) = self.ephemerals.remove_entry(path)
                    && owner != session
                {
                    self.lost.insert(owner, path);
                }
            }
            Txn::CloseSession { paths } => {
                self.lost.remove(&session);
                let Some(paths) = paths else { return self.ephemerals.retain(|_, owner| *owner != session) };
                for path in paths.iter() {
                    self.ephemerals.remove(path);
                }
            }
            _ => {}
        }
    }
}

/// Passes the transaction to `each`, or its parts if it is a multi. A failed multi has none.
pub(super) fn for_each_part(entry: &TxnEntry<'_>, mut each: impl FnMut(&Txn<'_>)) {
    match entry.txn {
        Txn::Multi(parts) if parts.failed() => {}
        Txn::Multi(parts) => {
            for part in parts.iter() {
                each(&part);
            }
        }
        txn => each(&txn),
    }
}
