//! Resumes a session on another connection. The leader logs each attempt as a failed write of that session, and it is
//! answered when that is committed. A member that still has an earlier connection finds the move in the history.
//!
//! **Invariants**: once a resumption has been answered, no write of an earlier connection is ordered, in any epoch. A
//! client is told that its session has expired only when that is committed. The history has the longest negotiated
//! timeout. Each link gets its replies in the order of its requests.
//!
//! A standalone server has no other epochs, so it logs only a change of the password's mark, and waits for the writes
//! that it has ordered. A ZooKeeper leader logs nothing.
//!
//! **Not here**: how a move is noticed ([`super::attachments`]), and new sessions ([`super::life_cycle`]).

use super::attachments::SessionClient;
use crate::replica::{Now, Replica, Role, TxnSource, millis};
use crate::requests::session::{Owner, Renewal};
use crate::requests::session_mark::{is_marked, marked_sessions, with_mark};
use corral_engine::Tree;
use corral_engine::mutation::{self, Mutation};
use corral_engine::txnlog::GroupCommit;
use corral_proto::peer::PacketKind;
use corral_proto::peer::learner::{ActiveSession, Revalidated};
use corral_proto::{ErrorCode, Jute, SessionId, Txn, Zxid};
use corral_zab::LinkId;
use corral_zab::message::Message;
use std::time::Duration;

/// Upper bound for the resumptions that are logged and not answered. Further ones wait.
const LOGGED_MAX: usize = 4096;

/// A resumption that the leader has yet to decide.
pub(in crate::replica) struct Resumption {
    pub(in crate::replica) by: Resumer,
    session: SessionId,
    timeout_ms: i32,
    /// The newest zxid that the client has seen.
    seen: Zxid,
    has_public_password: bool,
}

#[derive(Clone, Copy)]
pub(in crate::replica) enum Resumer {
    Client(Renewal),
    Learner(LinkId),
    /// The session is only marked, before any later attempt with its public password.
    Nobody,
}

impl Resumption {
    pub(in crate::replica) fn of_mark(session: SessionId) -> Resumption {
        Resumption { by: Resumer::Nobody, session, timeout_ms: 0, seen: Zxid::ZERO, has_public_password: false }
    }
}

impl Replica {
    /// Resumes a session on another connection, and closes its former one. Only a member that serves tells a client
    /// that its password is wrong, because the client then gives up its session.
    pub fn renew_session(&mut self, now: Now, renewal: Renewal) {
        let Renewal { conn, session: id, timeout_ms, seen, has_public_password } = renewal;
        if let Some(hold) = self.clients.hold_mut() {
            return hold.unanswered.renewals.push(renewal);
        }

        let is_local = id.is_some_and(|id| self.clients.local_sessions.timeout(id).is_some());
        let is_global = !is_local && !self.clients.is_read_only();
        if !self.admits(true, is_global.then_some(timeout_ms), now.uptime) {
            return self.clients.output().close(conn);
        }

        self.stats.count_resumption();
        let is_guessed = |id| has_public_password && has_mark(self.clients.local_sessions.timeout(id));
        let Some(session) = id.filter(|id| !is_guessed(*id)) else { return self.clients.output().reject_session(conn) };
        match &mut self.role {
            Role::Following(following) if is_global => {
                following.request_revalidation(session, renewal, &self.options.peer, &mut self.actions);
                // Requests that still arrive on the client's earlier connection must not be forwarded after this
                // packet. The leader would order them after those that it has sent through other servers meanwhile.
                self.clients.close_attached(session);
            }
            Role::Leading(_) if is_global => {
                let resumption =
                    Resumption { by: Resumer::Client(renewal), session, timeout_ms, seen, has_public_password };
                if !self.queue_resumption(resumption, now.uptime) {
                    self.clients.output().close(conn);
                }
            }
            _ => self.clients.resume_local(now.uptime, conn, session, timeout_ms),
        }
    }

    /// On a leader: takes the `request` of the learner on `link` to resume a session.
    pub(in crate::replica) fn revalidate(&mut self, now: Duration, link: LinkId, request: &Message) {
        let Ok(ActiveSession { session, timeout_ms }) = ActiveSession::decode(request.bytes()) else {
            return self.refuse(now, link, "a REVALIDATE that cannot be decoded");
        };
        self.stats.count_revalidation();

        let resumption = Resumption {
            by: Resumer::Learner(link),
            session,
            timeout_ms,
            seen: request.last_seen(),
            has_public_password: request.has_public_password(),
        };
        if !self.queue_resumption(resumption, now) {
            self.refuse(now, link, "more REVALIDATE packets than can wait");
        }
    }

    fn queue_resumption(&mut self, resumption: Resumption, now: Duration) -> bool {
        let Role::Leading(leading) = &mut self.role else { return false };
        if !(resumption.has_public_password && has_mark(leading.sessions.timeout(resumption.session))) {
            leading.sessions.touch(resumption.session, now);
        }
        leading.queue_resumption(resumption)
    }

    /// Returns true if [`Replica::order_resumptions`] has something to do. They do not wait for the write window.
    pub fn can_order_resumptions(&self) -> bool {
        self.leading().is_some_and(|leading| {
            let logged = leading.deferred_renewals() + self.clients.resuming.len();
            let may_order = || self.is_serving() && self.zab.accepts_proposals() && !self.may_be_deposed();
            !leading.resumptions.is_empty() && logged < LOGGED_MAX && may_order()
        })
    }

    pub fn order_resumptions(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now) {
        while self.can_order_resumptions()
            && let Role::Leading(leading) = &mut self.role
            && let Some(resumption) = leading.resumptions.pop_front()
        {
            self.order_resumption(tree, log, now, resumption);
        }
        self.answer_waiting(tree);
    }

    fn order_resumption(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now, resumption: Resumption) {
        let Resumption { by, session, timeout_ms, seen, has_public_password } = resumption;
        let owner = match by {
            Resumer::Client(renewal) => Owner::Client(renewal.conn),
            Resumer::Learner(link) => Owner::Learner(link),
            Resumer::Nobody if self.zab.has_active_secret() => return self.log_mark(tree, log, now, session, true),
            Resumer::Nobody => return,
        };
        let Role::Leading(leading) = &mut self.role else { return };
        let before = leading.sessions.timeout(session);
        // A wrong password leaves no trace in the history.
        let is_guessed = has_public_password && has_mark(before);
        let is_open = before.is_some() && !leading.is_closing(session) && !is_guessed;
        // The lost write may be the creation of a lock. Only the leader knows where every earlier epoch has ended.
        let is_valid = is_open && !self.zab.has_lost(seen);

        // This handshake may have waited in a socket, while a newer connection has a lease for a longer timeout.
        let has_failover = self.options.peer.has_failover();
        let kept_ms = if has_failover { before.unwrap_or_default().as_millis() as i32 } else { 0 };
        // A mark may have added up to 9 ms, which must not add up.
        let is_covered = is_marked(kept_ms) && with_mark(timeout_ms, true) >= kept_ms;
        let longest_ms =
            if is_covered { timeout_ms } else { with_mark(kept_ms.max(timeout_ms), is_marked(timeout_ms)) };
        let is_changed = has_failover && longest_ms != kept_ms || has_mark(before) != is_marked(longest_ms);
        if is_valid {
            leading.sessions.move_to(session, millis(longest_ms), owner, now.uptime);
        } else if is_open {
            tracing::warn!("session {session} expires, because its client has seen {seen}, which was lost");
            self.order_expiry(tree, log, now, session);
        }

        // Each of these transactions may be the last of the epoch.
        let is_logged = has_failover && !is_guessed && !mutation::is_on(Mutation::MovesAreNotLogged);
        if is_valid && is_changed {
            self.log_timeout(tree, log, now, session, longest_ms);
        }
        if is_logged && self.zab.accepts_proposals() {
            let error = if is_valid { ErrorCode::BadArguments } else { ErrorCode::SessionExpired };
            self.append_error(log, now, TxnSource::of_session(session), error);
        }

        let last = self.zab.epochs().last;
        let is_early = !is_valid && mutation::is_on(Mutation::ExpiriesAreToldEarly);
        let awaited = if is_early { Zxid::ZERO } else { last };
        match (by, &mut self.role) {
            (Resumer::Client(renewal), Role::Leading(_)) => {
                if is_valid {
                    self.clients.attach_resumed(session, SessionClient { conn: renewal.conn, timeout_ms }, last, true);
                }
                self.clients.answer_when_applied(awaited, renewal, is_valid);
            }
            (Resumer::Client(renewal), _) => self.renew_session(now, renewal),
            (Resumer::Learner(link), Role::Leading(leading)) => {
                let body = Revalidated { session, valid: is_valid }.to_vec();
                let reply = Message::with(PacketKind::Revalidate, if is_logged { last } else { Zxid(-1) }, body);
                leading.defer_renewal(awaited, link, reply);
                if is_valid {
                    self.clients.close_attached(session);
                }
            }
            (Resumer::Learner(_) | Resumer::Nobody, _) => {}
        }
    }

    /// Logs an open session again, with another timeout.
    pub(in crate::replica) fn log_timeout(
        &mut self,
        tree: &Tree,
        log: &mut GroupCommit,
        now: Now,
        session: SessionId,
        timeout_ms: i32,
    ) {
        self.append_txn(log, now, TxnSource::of_session(session), |leading, _, append| {
            let txn = Txn::CreateSession { timeout_ms };
            append(txn, leading.sequencer.digest(tree, &txn));
        });
    }

    fn log_mark(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now, session: SessionId, has_mark: bool) {
        if self.zab.accepts_proposals()
            && let Role::Leading(leading) = &mut self.role
            && !leading.is_closing(session)
            && let Some(timeout_ms) = leading.sessions.set_mark(session, has_mark)
        {
            self.log_timeout(tree, log, now, session, timeout_ms);
        }
    }

    /// Activates the automatic secret, unless a session has a mark by chance, from a server that knows none. That mark
    /// is removed first, because the session would refuse its public password.
    pub fn activate_secret(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now) {
        let Some(leading) = self.leading() else { return };
        if !self.is_serving() {
            return;
        }

        let marked: Vec<_> = marked_sessions(tree).filter(|id| !leading.is_closing(*id)).take(LOGGED_MAX).collect();
        if marked.is_empty() {
            self.step(now.uptime, |zab, out| zab.activate_secret(now.uptime, out));
        }
        for session in marked {
            self.log_mark(tree, log, now, session, false);
        }
    }

    /// On a learner: handles the leader's reply to a revalidation. Its zxid is that of the move, if that was logged.
    pub(in crate::replica) fn on_revalidated(&mut self, reply: &Message) {
        let Role::Following(following) = &mut self.role else { return };
        let Some((session, renewal)) = following.on_revalidated(reply, &mut self.actions, self.clients.output()) else {
            return;
        };

        let is_logged = reply.zxid > Zxid::ZERO;
        let since = if is_logged { reply.zxid } else { self.zab.epochs().last };
        let client = SessionClient { conn: renewal.conn, timeout_ms: renewal.timeout_ms };
        self.clients.attach_resumed(session, client, since, is_logged);
        self.clients.answer_when_applied(reply.zxid, renewal, true);
    }
}

fn has_mark(timeout: Option<Duration>) -> bool {
    timeout.is_some_and(|timeout| is_marked(timeout.as_millis() as i32))
}
