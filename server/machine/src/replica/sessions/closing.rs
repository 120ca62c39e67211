//! Ends the sessions whose ephemeral nodes do not fit into one transaction, without holding up the other clients.
//!
//! The leader first logs the session again with [`CLOSING_TIMEOUT_MS`]. It then deletes the nodes in multis, each after
//! the previous one has been applied, and ends with the `closeSession` transaction.
//!
//! **Invariant**: a session that has lost a part of its nodes in this way cannot be resumed. The next leader finds the
//! timeout in its tree, and continues.
//!
//! **Not here**: which nodes go into which transaction ([`crate::requests::sequencer`]).

use crate::replica::{Now, PendingClient, Replica, Role, TxnOrigin, TxnSource};
use crate::requests::audit::log_ephemeral;
use corral_engine::Tree;
use corral_engine::txnlog::GroupCommit;
use corral_proto::{OpCode, SessionId, SubTxns, Txn, TxnEntry, Zxid};
use corral_zab::LinkId;
use corral_zab::dialect::Dialect;
use std::collections::VecDeque;

/// The timeout that marks a session as closing. ZooKeeper lets it expire at its next tick, unless its client resumes it
/// first.
pub(in crate::replica) const CLOSING_TIMEOUT_MS: i32 = 0;

/// After this many sessions of the queue, a leader waits until they are applied. That bounds what is in flight.
const SESSIONS_PER_STEP: usize = 256;

/// The sessions that a leader closes in steps, one after the other.
#[derive(Default)]
pub(in crate::replica) struct Closings {
    /// The sources of their `closeSession` transactions.
    queue: VecDeque<TxnSource>,
    /// The transaction of the last step.
    last_step: Zxid,
    /// The queue has all sessions that exist.
    is_closing_all: bool,
}

impl Closings {
    pub(in crate::replica) fn push(&mut self, source: TxnSource) {
        self.queue.push_back(source);
    }

    /// Replaces the queue by all `sessions` that exist.
    pub(in crate::replica) fn close_all(&mut self, sessions: impl Iterator<Item = SessionId>) {
        self.queue = sessions.map(TxnSource::of_session).collect();
        self.is_closing_all = true;
    }

    /// Returns true until the last transaction of [`Closings::close_all`] is ordered.
    pub(in crate::replica) fn is_closing_all(&self) -> bool {
        self.is_closing_all
    }

    /// The clients of this member that wait for the end of their sessions.
    pub(in crate::replica) fn clients(&self) -> impl Iterator<Item = PendingClient> {
        self.queue.iter().filter_map(|source| match source.from {
            TxnOrigin::Client(client) => Some(client),
            TxnOrigin::Nobody => None,
        })
    }
}

impl Replica {
    /// Orders the end of a session, or its first step.
    pub(in crate::replica) fn close_session(
        &mut self,
        tree: &Tree,
        log: &mut GroupCommit,
        now: Now,
        source: TxnSource,
    ) {
        let session = source.session;
        let Role::Leading(leading) = &self.role else { return self.drop_write(source.from) };
        if leading.sequencer.closes_at_once(tree, session) {
            return self.append_close(tree, log, now, source);
        }

        let before = log.last();
        self.append_txn(log, now, TxnSource::of_session(session), |leading, _, append| {
            leading.sessions.start_closing(session);
            let txn = Txn::CreateSession { timeout_ms: CLOSING_TIMEOUT_MS };
            append(txn, leading.sequencer.digest(tree, &txn));
        });
        match &mut self.role {
            Role::Leading(leading) if log.last() > before => leading.closings.push(source),
            _ => self.drop_write(source.from),
        }
    }

    fn append_close(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now, source: TxnSource) {
        let session = source.session;
        self.append_txn(log, now, source, |leading, zxid, append| {
            leading.sessions.start_closing(session);
            leading.sequencer.close(tree, zxid, session, append);
        });
    }

    /// Disconnects the client of a session that is about to lose its nodes, unless it waits for the reply to its close.
    pub(in crate::replica) fn on_marked_as_closing(&mut self, session: SessionId) {
        let Some(conn) = self.clients.attachments.connection(session) else { return };
        let is_own_close = |client: PendingClient| client.conn == conn && client.op == OpCode::CloseSession;

        let is_unordered = match &self.role {
            Role::Leading(leading) => leading.closings.clients().any(is_own_close),
            Role::Following(following) => following.writes.clients_of(session).any(is_own_close),
            Role::Idle => false,
        };
        let is_ordered =
            || self.proposals.iter().any(|it| matches!(it.from, TxnOrigin::Client(client) if is_own_close(client)));
        if !is_unordered && !is_ordered() {
            self.clients.close_attached(session);
        }
    }

    pub fn can_continue_closing(&self) -> bool {
        let Role::Leading(leading) = &self.role else { return false };
        let Closings { queue, last_step, .. } = &leading.closings;
        !queue.is_empty() && self.can_propose() && self.proposals.front().is_none_or(|next| next.zxid > *last_step)
    }

    pub fn continue_closing(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now) {
        if self.can_continue_closing() {
            self.take_closing_steps(tree, log, now, 0, 1);
        }
    }

    /// Takes all steps for the session that the learner on `link` has just asked to close, unless its later requests
    /// may overtake that one. Apache's learners need their transactions in the order of their requests, also if they
    /// are observers behind a follower.
    pub(in crate::replica) fn keep_order_of_close(
        &mut self,
        tree: &Tree,
        log: &mut GroupCommit,
        now: Now,
        link: LinkId,
        session: SessionId,
    ) {
        let Role::Leading(leading) = &self.role else { return };
        let is_corral = self.zab.leadership().and_then(|leadership| leadership.dialect(link)) == Some(Dialect::Corral);
        if (!is_corral || self.options.peer.has_observer_masters)
            && let Some(index) = leading.closings.queue.iter().rposition(|source| source.session == session)
        {
            self.take_closing_steps(tree, log, now, index, usize::MAX);
        }
    }

    /// Appends up to `count` transactions for the session at this `index` of the queue.
    fn take_closing_steps(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now, index: usize, count: usize) {
        let Role::Leading(leading) = &self.role else { return };
        let pieces = leading.sequencer.excess_ephemerals(tree, leading.closings.queue[index].session, count);

        for paths in &pieces {
            let before = log.last();
            self.append_txn(log, now, TxnSource::LEADER, |leading, zxid, append| {
                leading.closings.last_step = zxid;
                let parts = leading.sequencer.delete_all(tree, zxid, paths);
                let txn = Txn::Multi(SubTxns::from_encoded(paths.len() as u32, &parts));
                append(txn, leading.sequencer.digest(tree, &txn));
            });
            if log.last() == before {
                return;
            }
        }

        if pieces.len() < count
            && let Role::Leading(leading) = &mut self.role
            && let Some(source) = leading.closings.queue.remove(index)
        {
            let closings = &mut leading.closings;
            closings.is_closing_all &= !closings.queue.is_empty();
            if (closings.queue.len() + 1).is_multiple_of(SESSIONS_PER_STEP) {
                closings.last_step = log.last();
            }
            self.append_close(tree, log, now, source);
        }
    }
}

/// Writes the audit log's lines for the ephemeral nodes that a transaction is about to delete with their session.
pub(in crate::replica) fn audit_deletions(user: &str, tree: &Tree, entry: &TxnEntry<'_>, parts: &[Txn<'_>]) {
    let session = entry.header.session;
    if matches!(entry.txn, Txn::CloseSession { .. }) {
        for path in tree.ephemerals(session) {
            log_ephemeral(user, session, &path);
        }
    }

    if session == SessionId::NONE {
        for part in parts {
            if let Txn::Delete { path } = part
                && let Some(id) = tree.find(path)
            {
                log_ephemeral(user, tree.persisted(id).owner, path);
            }
        }
    }
}
