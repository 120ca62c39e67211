//! The session handshake: a client opens a new session or resumes an existing one.
//!
//! If the queue to the replica is full, the handshake is queued and retried when there is capacity, as requests are.
//! When a member fails, all its clients reconnect at once, and rejecting some of them would only move the load to the
//! next server. A handshake also waits during a change of leader ([`super::hold`]).
//!
//! **Invariant**: the replica learns a session's id only if the password is right, so a failed attempt cannot close,
//! move or prolong that session.
//!
//! **Not here**: which sessions exist ([`crate::requests::session`]), how many clients may come at once
//! ([`crate::requests::throttle`]).

use super::conn::{Phase, RequestKind};
use super::incoming::Incoming;
use super::{Port, Worker};
use crate::clients::session_passwords::Verdict;
use crate::requests::refusal::Refusal;
use crate::requests::session::Renewal;
use crate::requests::session_mark::{is_marked, with_mark};
use crate::traffic::activity::Activity;
use crate::traffic::ranking::Measure;
use crate::traffic::sampler::Operation;
use corral_engine::Tree;
use corral_engine::mutation::{self, Mutation};
use corral_proto::{ConnectRequest, ConnectResponse, Jute, SessionId};
use std::time::Duration;

impl Worker {
    /// Handles the first frame of a connection.
    pub(super) fn handshake(&mut self, tree: &Tree, port: &mut impl Port, now: Duration, slot: u32, frame: &[u8]) {
        let conn = &mut self.conns[slot];
        let id = conn.id(self.options.core, slot);
        let Ok(request) = ConnectRequest::decode(frame) else { return self.conns.hang_up(slot) };
        let is_renewal = request.session_id != SessionId::NONE;
        let timeout_ms = request.timeout_ms.clamp(self.options.min_timeout_ms, self.options.max_timeout_ms);

        if self.hold.is_some() {
            conn.phase = Phase::Queued;
            self.hold_handshake();
            return self.conns.enqueue(slot, RequestKind::Handshake, Incoming::without_header(frame), now);
        }

        // A client that has seen a newer state than this server must not see the older one (R2). It waits, or tries
        // another server. But if that state is lost, its session must end before the zxids are used again, and a
        // restore has ended it already. This member may merely lag behind the creation of the session, so the leader
        // decides.
        let is_ahead = request.last_zxid_seen > tree.last_applied();
        let may_have_ended = || {
            let is_open = tree.sessions().contains_key(&request.session_id);
            is_renewal && !self.read_only && if is_open { port.leads() } else { port.is_restored() }
        };
        if is_ahead && !may_have_ended() && !mutation::is_on(Mutation::ClientsFromTheFutureAreServed) {
            if port.await_txn(tree, id, request.last_zxid_seen) {
                conn.phase = Phase::Opening { read_only: request.read_only, is_renewal, timeout_ms };
                return self.conns.enqueue(slot, RequestKind::Handshake, Incoming::without_header(frame), now);
            }

            // If no server has that state, the client tries them all without end, and does not know why.
            tracing::info!(
                "a client has seen {}, but this server has only {}, so the client must try another one. If all \
                 servers have lost that state, restart the client",
                request.last_zxid_seen,
                tree.last_applied()
            );
            return self.conns.hang_up(slot);
        }

        // A client that wants to write must try another server. So must one whose session belongs to the ensemble,
        // because it may go on there.
        let needs_quorum = || request.read_only != Some(true) || tree.sessions().contains_key(&request.session_id);
        if self.read_only && needs_quorum() {
            return self.conns.hang_up(slot);
        }

        if !is_renewal && !self.conns.charges.shares.admits_session(tree.sessions().len()) {
            self.conns.record_refusal(slot, Refusal::TooManySessions);
            return self.conns.hang_up(slot);
        }

        let conn = &mut self.conns[slot];
        let has_capacity = if is_renewal { port.has_capacity_to_renew() } else { port.has_capacity() };
        if !has_capacity {
            conn.phase = Phase::Queued;
            if is_renewal {
                self.conns.retries_mut().push_stalled_renewal(slot);
            } else {
                self.conns.retries_mut().push_stalled_write(slot);
            }
            return self.conns.enqueue(slot, RequestKind::Handshake, Incoming::without_header(frame), now);
        }

        conn.phase = Phase::Opening { read_only: request.read_only, is_renewal, timeout_ms };
        conn.opened_at = now;

        let is_automatic = self.session_passwords.issues_automatic();
        match request.session_id {
            SessionId::NONE => port.open_session(tree, id, with_mark(timeout_ms, is_automatic)),
            session => {
                let verdict = self.verify_password(tree, port, slot, &request);
                if verdict == Verdict::Unknown {
                    return self.conns.hang_up(slot);
                }
                port.renew_session(Renewal {
                    conn: id,
                    session: (verdict != Verdict::Wrong).then_some(session),
                    timeout_ms: with_mark(timeout_ms, is_automatic && verdict == Verdict::Right),
                    seen: request.last_zxid_seen,
                    has_public_password: verdict == Verdict::Public,
                });
            }
        }
    }

    /// Checks the password of a client that wants to resume a session.
    fn verify_password(&self, tree: &Tree, port: &impl Port, slot: u32, request: &ConnectRequest<'_>) -> Verdict {
        let session = request.session_id;
        let has_mark = tree.sessions().get(&session).is_some_and(|timeout_ms| is_marked(*timeout_ms));
        let verdict = self.session_passwords.verify(session, request.password.unwrap_or_default(), has_mark);
        let is_guess = verdict == Verdict::Public && has_mark;
        if verdict != Verdict::Wrong && !is_guess {
            return verdict;
        }

        tracing::warn!(
            "a client at {} is refused: wrong password for session {session}; if it owns that session, check that all \
             members have the same sessionPassword.secrets",
            self.conns[slot].identities
        );
        // A learner may lag behind the removal of the mark, and asking the leader would disconnect the owner.
        if is_guess && !port.leads() { Verdict::Unknown } else { verdict }
    }

    /// Offers the replica a handshake that was queued. It is queued again if there is still no capacity.
    pub(super) fn retry_handshake(&mut self, tree: &Tree, port: &mut impl Port, now: Duration, slot: u32) {
        let queued = self.conns.pop_request(slot).expect("the handshake is queued");
        let conn = &mut self.conns[slot];
        let frames = std::mem::take(&mut conn.frames);
        let Incoming { frame, .. } = queued.incoming(frames.rest());

        conn.budget.uncharge(frame.len());
        self.handshake(tree, port, now, slot, frame);
    }

    /// Lets a handshake continue that has waited for a transaction.
    pub(super) fn caught_up(&mut self, slot: u32) {
        let conn = &mut self.conns[slot];
        if matches!(conn.phase, Phase::Opening { .. }) {
            conn.phase = Phase::Queued;
            self.conns.retries_mut().push_ready(slot);
        }
    }

    /// The replica has opened or resumed the session, or there is none (`None`).
    pub(super) fn finish_handshake(&mut self, now: Duration, slot: u32, opened: Option<(SessionId, i32)>) {
        let conn = &mut self.conns[slot];
        let Phase::Opening { read_only, is_renewal, timeout_ms } = conn.phase else { return };

        let read_only = read_only.map(|_| self.read_only);
        let response = match opened {
            Some((session_id, logged_ms)) => {
                conn.phase = Phase::Open(session_id);
                conn.session = Some((session_id, timeout_ms));
                conn.counters.active_at = now;
                conn.has_new_reply = true;
                conn.awaits_mark = !is_marked(logged_ms) && self.session_passwords.issues_automatic();
                ConnectResponse {
                    timeout_ms,
                    session_id,
                    password: self.session_passwords.issue(session_id, is_marked(logged_ms)),
                    read_only,
                }
            }
            None => {
                conn.phase = Phase::Closing;
                ConnectResponse { read_only, ..ConnectResponse::REFUSED }
            }
        };

        conn.out.put_frame(|out| response.encode(out));
        self.conns.mark_dirty(slot);
        let activity = if is_renewal { Activity::Reconnection } else { Activity::NewSession };
        self.conns.attribute(now, slot, Measure::Writes, Operation { activity, path: &[] }, 1);
    }
}
