//! Checks the end of sessions against what their clients believe.
//!
//! **Invariants** that are checked, if no member is ZooKeeper:
//! - R7: a session expires only when its client has given up its connection, or has been sent nothing for two thirds of
//!   its timeout. No two clients hold the lock at once.
//! - A leader expires a session only if it has heard from a quorum since the session's deadline.
//! - No client is told of an expiry that is not committed.
//!
//! With ZooKeeper members, a new leader expires no session that one of them serves under an earlier leader.
//!
//! **Not here**: that active sessions stay alive (`sessions`).

use super::super::history::Entry;
use super::super::member::CLOCK_DRIFT_MAX;
use super::*;
use corral_machine::replica::NO_REQUEST;
use corral_machine::replica::Replica;
use corral_proto::{ServerId, SessionId, Txn, TxnEntry};
use corral_zab::dialect::Dialect;
use std::collections::BTreeSet;

/// What a transaction does to its session.
#[derive(Clone, Copy)]
enum Effect {
    Opens,
    Closes,
    Expires,
}

#[derive(Default)]
pub(super) struct Expiries {
    proposed: BTreeMap<Entry, (SessionId, Effect)>,
    /// The sessions of the committed history, of which this many transactions were checked.
    open: BTreeSet<SessionId>,
    checked: usize,
    /// The sessions whose clients have asked to close them.
    pub(super) closed_by_client: BTreeSet<SessionId>,
    /// When bytes from the second member last arrived at the first.
    pub(super) heard: BTreeMap<(usize, usize), Duration>,
    pub(super) established: BTreeMap<u32, Duration>,
}

impl Expiries {
    pub(super) fn proposes(&mut self, entry: Entry, record: &[u8]) {
        let Ok(TxnEntry { header, txn, .. }) = TxnEntry::decode(record) else { return };
        let effect = match txn {
            Txn::CreateSession { timeout_ms: 1.. } => Effect::Opens,
            Txn::CloseSession { .. } if header.cxid == NO_REQUEST => Effect::Expires,
            Txn::CreateSession { .. } | Txn::CloseSession { .. } => Effect::Closes,
            _ => return,
        };
        self.proposed.insert(entry, (header.session, effect));
    }
}

/// The sessions of a leader whose deadlines have passed, each with the time since then.
pub(super) fn overdue(replica: &Replica, now: Duration) -> Vec<(SessionId, Duration)> {
    let Some(leading) = replica.leading() else { return Vec::new() };
    if !replica.is_expiry_due(now) {
        return Vec::new();
    }

    let buckets = leading.expiries().into_iter().take_while(|(at, _)| *at <= now);
    buckets.flat_map(|(at, sessions)| sessions.into_iter().map(move |session| (session, now - at))).collect()
}

impl World {
    /// Returns true if a client that heeds R7 still relies on its session.
    fn relies_on_session(&self, host: &ClientHost) -> bool {
        let timeout = self.plan.settings.session_timeout();
        // The member's clock may be slow for a third of the timeout, and the leader's fast for all of it.
        let read_timeout = timeout * 2 / 3 - (timeout * 4 / 3).mul_f64(CLOCK_DRIFT_MAX);
        host.answered.is_some_and(|(conn, at)| host.conn == Some(conn) && self.now < at + read_timeout)
    }

    /// Checks the transactions that were committed since the last call.
    pub(super) fn check_expiries(&mut self) {
        if !self.plan.settings.has_session_guarantees() {
            return;
        }

        let checked = std::mem::replace(&mut self.expiries.checked, self.history.committed.len());
        for entry in self.history.committed.get(checked..).unwrap_or_default() {
            let Some((session, effect)) = self.expiries.proposed.remove(entry) else { continue };
            match effect {
                Effect::Opens => _ = self.expiries.open.insert(session),
                Effect::Closes | Effect::Expires => _ = self.expiries.open.remove(&session),
            }

            // A client with a full pipeline sends no pings.
            let is_running =
                |host: &ClientHost| self.now < host.client.sent_at + self.plan.settings.session_timeout() / 2;
            let is_connected =
                |host: &ClientHost| host.client.session == session && host.conn.is_some() && is_running(host);
            let is_sent_away = matches!(effect, Effect::Expires) && self.clients.iter().any(is_connected);
            self.counts.clients_sent_away += u64::from(is_sent_away);

            let is_relied_on = |host: &ClientHost| host.client.session == session && self.relies_on_session(host);
            let is_early = matches!(effect, Effect::Expires) && self.clients.iter().any(is_relied_on);
            assert!(!is_early, "R7: session {session} expires while its client is connected and was just answered");
        }
    }

    /// Checks the holders of the lock, after a client has received something.
    pub(super) fn check_lock(&self) {
        let holders = self.clients.iter().filter(|host| host.client.holds_lock() && self.relies_on_session(host));
        assert!(holders.count() <= 1, "R7: two clients hold the lock");
    }

    /// A member with a quorum has told a client that its session has expired.
    pub(super) fn check_rejection(&self, session: SessionId) {
        // The upgrade of a local session may be committed after another member has rejected its client.
        let is_early = self.expiries.open.contains(&session) && !self.plan.settings.has_local_sessions;
        assert!(!is_early, "expiry: the client of session {session} is told of an expiry that is not committed");
    }

    /// Checks those of the `overdue` sessions that the leader at `index` has begun to expire in its last turn.
    pub(super) fn check_expiring(&self, index: usize, replica: &Replica, overdue: &[(SessionId, Duration)]) {
        let Some(leading) = replica.leading() else { return };
        if !replica.zab().options().has_failover() {
            return;
        }

        let expires = |session| leading.is_closing(session) && !self.expiries.closed_by_client.contains(&session);

        for (session, since) in overdue.iter().filter(|(session, _)| expires(*session)) {
            let deadline = self.now.saturating_sub(since.mul_f64(1.0 + 2.0 * CLOCK_DRIFT_MAX));
            let was_heard = |voter: ServerId| {
                let mut hosts = (0..self.members.len()).filter(|other| self.members[*other].id == voter);
                voter == replica.zab().options().me
                    || hosts.any(|other| self.expiries.heard.get(&(index, other)).is_some_and(|at| *at >= deadline))
            };
            assert!(
                replica.zab().membership().is_quorum(was_heard),
                "expiry: server {} expires {session}, but has not heard from a quorum since its deadline",
                index + 1
            );
            self.check_zookeeper_members(replica, *session);
        }
    }

    fn check_zookeeper_members(&self, leader: &Replica, session: SessionId) {
        let Settings { sync_limit, .. } = self.plan.settings;
        let epoch = leader.epochs().current;
        let is_new = |began: &Duration| self.now < *began + self.plan.settings.tick() * sync_limit;
        if !self.expiries.established.get(&epoch).is_some_and(is_new) {
            return;
        }

        for member in self.members.iter().filter(|member| leader.zab().membership().server(member.id).is_some()) {
            let Some(replica) = member.life.as_ref().map(|life| life.replica()) else { continue };
            let is_left_behind = replica.is_serving() && replica.epochs().current + 1 == epoch;
            let has_session = replica.clients().last_connection(session).is_some();
            assert!(
                !(replica.zab().options().dialect == Dialect::ZooKeeper && is_left_behind && has_session),
                "expiry: {session} expires while ZooKeeper member {} serves it under the last leader",
                member.id
            );
        }
    }
}
