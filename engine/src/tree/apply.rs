//! Applies transactions to the tree. Leaders, learners and recovery all use this code.
//!
//! A leader has found the nodes of a transaction and computed their digest numbers when it sequenced it. It passes them
//! on as a *plan*, which saves the lookups and the checksums.
//!
//! **Invariant**: a transaction has the same effect with and without its plan.
//!
//! **Not here**: how nodes are stored (`nodes`), and how a plan is made (the server's sequencer, and `replay`).

use super::child_list::Position;
use super::node::NodeImage;
use super::skew::Skew;
use super::{Applied, Change, ChangeRef, Hint, NodeId, OnChange, Tree, path};
use corral_proto::jute::StrList;
use corral_proto::txn::CreateTxn;
use corral_proto::{AclList, EventType, SessionId, StatPersisted, Txn, TxnEntry, TxnHeader};

/// The plan of one in this many transactions is ignored, so that the digest also checks the leader's own tree.
pub(super) const CHECKED: i64 = 64;

/// What a leader knows about one change of a node. A creation or deletion has two steps, the parent's first.
#[derive(Clone, Copy, Debug)]
pub struct Step {
    /// The hint for the node's path.
    pub hint: Hint,
    /// The node's digest number after the change.
    pub number: Option<u32>,
}

struct Context<'a> {
    header: &'a TxnHeader,
    plan: &'a mut dyn Iterator<Item = Step>,
    on_change: Option<&'a mut OnChange<'a>>,
}

impl Context<'_> {
    fn next_step(&mut self) -> Step {
        self.plan.next().unwrap_or(Step { hint: Hint::NONE, number: None })
    }
}

/// The stat of the node that `txn` creates.
#[inline]
pub(super) fn new_stat(header: &TxnHeader, txn: &Txn<'_>) -> StatPersisted {
    let owner = match txn {
        Txn::Create(create) | Txn::Create2(create) if create.ephemeral => header.session,
        Txn::CreateContainer(_) => SessionId::CONTAINER,
        Txn::CreateTtl(_, ttl_ms) => SessionId::ttl(*ttl_ms).unwrap_or(SessionId::NONE),
        _ => SessionId::NONE,
    };
    StatPersisted::new(header.zxid, header.time_ms, owner)
}

impl Tree {
    /// Applies a committed transaction. Appends its changes to `changes`, if given.
    pub fn apply(&mut self, entry: &TxnEntry<'_>, changes: Option<&mut Vec<Change>>) -> Applied {
        let parts = match entry.txn {
            Txn::Multi(parts) => parts.iter().collect(),
            _ => Vec::new(),
        };
        self.apply_planned(entry, &parts, std::iter::empty(), changes)
    }

    /// Like [`Tree::apply`], with the `parts` that [`TxnEntry::decode_with_parts`] has found. The `plan` has all steps
    /// of the transaction in order, or none.
    pub fn apply_planned(
        &mut self,
        entry: &TxnEntry<'_>,
        parts: &[Txn<'_>],
        plan: impl Iterator<Item = Step>,
        changes: Option<&mut Vec<Change>>,
    ) -> Applied {
        match changes {
            Some(changes) => self.apply_observed(entry, parts, plan, Some(&mut |change| changes.push(change.into()))),
            None => self.apply_observed(entry, parts, plan, None),
        }
    }

    /// Like [`Tree::apply_planned`], but it passes the changes to `on_change` instead of copying them.
    pub fn apply_observed(
        &mut self,
        entry: &TxnEntry<'_>,
        parts: &[Txn<'_>],
        plan: impl Iterator<Item = Step>,
        on_change: Option<&mut OnChange<'_>>,
    ) -> Applied {
        let header = &entry.header;
        assert!(header.zxid > self.last_applied, "{} is applied after {}", header.zxid, self.last_applied);

        self.nodes.changes.clear();
        let mut plan = plan.take_while(|_| header.zxid.0 % CHECKED != 0);
        let context = &mut Context { header, plan: &mut plan, on_change: on_change.map(|on_change| on_change as _) };
        let applied = match &entry.txn {
            Txn::Multi(_) if parts.iter().any(|part| matches!(part, Txn::Error(_))) => Applied::Nothing,
            Txn::Multi(_) => Applied::Multi(parts.iter().map(|part| self.apply_one(context, part)).collect()),
            txn => self.apply_one(context, txn),
        };
        assert!(plan.next().is_none(), "{} has made all changes of its plan", header.zxid);

        // Only now, so that the name of a snapshot never points into the middle of a multi (ZOOKEEPER-3127).
        let before = std::mem::replace(&mut self.last_applied, header.zxid);
        self.last_txn = header.zxid;

        if before < self.fuzzy_until && header.zxid >= self.fuzzy_until {
            self.find_quotas();
        }
        self.compare(Some(entry));
        applied
    }

    /// Compares the digest with that of the transaction that was just applied, or with that of the image that the tree
    /// was restored from. Does nothing while the tree may hold parts of transactions that are yet to be applied.
    pub(super) fn compare(&mut self, applied: Option<&TxnEntry<'_>>) {
        let is_known = self.placeholders == 0 && !self.digests.is_fuzzy && self.nodes.is_digest_enabled();
        if self.last_applied < self.fuzzy_until || !is_known {
            return;
        }

        let here = self.digest();
        let leaders = applied.and_then(|entry| entry.digest);
        if leaders == Some(here) {
            self.digests.skew = None;
        } else if let Some((entry, leaders)) = applied.zip(leaders) {
            let error = leaders.0.wrapping_sub(here.0);
            self.digests.skew = Skew::after(self.digests.skew, &entry.header, &self.nodes.changes, error);
        }
        if leaders == Some(here) || self.digests.skew.is_some_and(|skew| skew.is_proven()) {
            self.digests.confirm();
        }

        let image_digest = self.at_fuzzy_end.take();
        let expected = if self.last_applied == self.fuzzy_until { leaders.or(image_digest) } else { leaders };
        self.digests.record(self.last_applied, here, expected);
    }

    fn apply_one(&mut self, context: &mut Context<'_>, txn: &Txn<'_>) -> Applied {
        let header = context.header;
        match txn {
            Txn::Create(create) | Txn::Create2(create) | Txn::CreateContainer(create) | Txn::CreateTtl(create, _) => {
                self.create(context, create, new_stat(header, txn))
            }
            Txn::Delete { path } | Txn::DeleteContainer { path } => self.delete(context, path),
            Txn::SetData { path, data, version } | Txn::Reconfig { path, data, version } => {
                self.set_data(context, path, *data, *version)
            }
            Txn::SetAcl { path, acl, version } => self.set_acl(context, path, *acl, *version),
            Txn::CreateSession { timeout_ms } => {
                self.sessions.insert(header.session, *timeout_ms);
                Applied::Done
            }
            Txn::CloseSession { paths } => self.close_session(context, paths.unwrap_or(StrList::EMPTY)),
            Txn::Check(_) => Applied::Done,
            Txn::Error(_) | Txn::Multi(_) => Applied::Nothing,
        }
    }

    fn create(&mut self, context: &mut Context<'_>, txn: &CreateTxn<'_>, mut stat: StatPersisted) -> Applied {
        let header = context.header;
        let parent_step = context.next_step();
        let mut step = context.next_step();

        let existing = self.locate(txn.path, &mut step.hint);
        let Some((parent_path, parent)) = self.parent(txn.path, existing, parent_step.hint) else {
            return Applied::Nothing;
        };

        self.nodes.knowing(parent_step.number).update(parent, parent_path, |parent_fields| {
            let created =
                if txn.parent_cversion == -1 { parent_fields.created.wrapping_add(1) } else { txn.parent_cversion };
            if created > parent_fields.created {
                parent_fields.created = created;
                parent_fields.pzxid = header.zxid;
            } else if created == i32::MAX {
                // The counter stays at its maximum, but the creation must still be visible.
                parent_fields.pzxid = header.zxid.max(parent_fields.pzxid);
            }
        });

        if let Some(existing) = existing {
            if self.nodes.rare(existing).placeholder {
                stat.created = self.nodes.rare(existing).created;
                self.overwrite(existing, txn.path, &NodeImage { data: txn.data, acl: txn.acl, stat });
            } else {
                self.change_acl(existing, txn.acl);
            }
            return Applied::Nothing;
        }

        let image = NodeImage { data: txn.data, acl: txn.acl, stat };
        self.nodes.knowing(step.number);
        let id = self.insert_hashed(parent, txn.path, step.hint.hash, &image);
        self.update_quotas(txn.path, 1, txn.data.map_or(0, <[u8]>::len) as i64);
        self.report(context, EventType::NodeCreated, txn.path, id);
        self.report(context, EventType::NodeChildrenChanged, parent_path, parent);
        Applied::Stat(self.stat(id))
    }

    fn delete(&mut self, context: &mut Context<'_>, path: &str) -> Applied {
        let header = context.header;
        let parent_step = context.next_step();
        let mut step = context.next_step();

        let existing = self.locate(path, &mut step.hint);
        if existing.is_none() {
            self.last_repeated = header.zxid;
        }

        let Some((parent_path, parent)) = self.parent(path, existing, parent_step.hint) else {
            return Applied::Nothing;
        };
        // Do this even if the node is gone already: otherwise the parent would keep an older pzxid
        // (ZOOKEEPER-3125).
        self.nodes
            .knowing(parent_step.number)
            .update(parent, parent_path, |parent_fields| parent_fields.pzxid = header.zxid.max(parent_fields.pzxid));

        let Some(id) = existing else { return Applied::Nothing };
        self.report(context, EventType::NodeDeleted, path, id);
        if header.zxid <= self.fuzzy_until {
            // During the replay over a fuzzy image, children found here belong to a later node at this path.
            // The replay creates that node and its children again.
            self.remove_children(id);
        }

        let bytes = self.data_len(id);
        self.remove(id, step.hint.hash);
        self.update_quotas(path, -1, -(bytes as i64));
        self.report(context, EventType::NodeChildrenChanged, parent_path, parent);
        Applied::Done
    }

    fn set_data(&mut self, context: &mut Context<'_>, path: &str, data: Option<&[u8]>, version: i32) -> Applied {
        let header = context.header;
        let mut step = context.next_step();
        let Some(id) = self.locate(path, &mut step.hint) else { return Applied::Nothing };
        let growth = data.map_or(0, <[u8]>::len) as i64 - self.data_len(id) as i64;

        self.nodes.knowing(step.number).set(id, path, data, version, header.zxid, header.time_ms);
        // The reply has the length of the client's data, even if a quota's numbers replace that.
        let stat = self.stat(id);
        self.update_quotas(path, 0, growth);
        self.report(context, EventType::NodeDataChanged, path, id);
        Applied::Stat(stat)
    }

    fn set_acl(&mut self, context: &mut Context<'_>, path: &str, acl: AclList<'_>, version: i32) -> Applied {
        let header = context.header;
        let mut step = context.next_step();
        let Some(id) = self.locate(path, &mut step.hint) else { return Applied::Nothing };
        if self.nodes.persisted(id).aversion >= version {
            self.last_repeated = header.zxid;
        }

        self.change_acl(id, acl);
        self.acl_changes += 1;
        self.nodes.knowing(step.number).update(id, path, |node| node.aversion = version);
        Applied::Stat(self.stat(id))
    }

    fn change_acl(&mut self, id: NodeId, acl: AclList<'_>) {
        let acl = self.acls.intern(acl);
        let old = self.nodes.exchange_acl(id, acl);
        self.acls.release(old);
    }

    /// Deletes the nodes that the transaction lists, then all other ephemeral nodes of the session. The list
    /// gives the parents the right pzxid when a node is gone already (ZOOKEEPER-3145). The second step covers
    /// transactions without a list.
    fn close_session(&mut self, context: &mut Context<'_>, paths: StrList<'_>) -> Applied {
        for path in paths.iter() {
            self.delete(context, path);
        }
        for path in self.ephemerals(context.header.session) {
            self.delete(context, &path);
        }
        self.sessions.remove(&context.header.session);
        Applied::Done
    }

    fn report(&self, context: &mut Context<'_>, kind: EventType, path: &str, id: NodeId) {
        if let Some(on_change) = &mut context.on_change {
            let zxid = context.header.zxid;
            let position = Position { id, newer: self.nodes.get(id).prev_sibling };
            on_change(ChangeRef { zxid, kind, path, acl: self.shared_acl(id), position });
        }
    }

    /// The path and the node of the parent of `path`, at which there is the node `existing`. `None` if the parent does
    /// not exist, and for a path with an empty name, whose node could not be found again.
    fn parent<'a>(&self, path: &'a str, existing: Option<NodeId>, mut hint: Hint) -> Option<(&'a str, NodeId)> {
        let (parent_path, name) = path::split(path)?;
        if name.is_empty() || path.starts_with("//") {
            return None;
        }

        let parent = match existing {
            Some(id) => self.nodes.parent(self.nodes.get(id)),
            None => self.locate(parent_path, &mut hint)?,
        };
        Some((parent_path, parent))
    }
}
