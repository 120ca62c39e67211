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
use crate::mutation::{self, Mutation};
use crate::requests::session::Renewal;
use crate::traffic::activity::Activity;
use crate::traffic::ranking::Measure;
use crate::traffic::sampler::Operation;
use corral_engine::Tree;
use corral_proto::{ConnectRequest, ConnectResponse, Jute, SessionId};
use std::time::Duration;

impl Worker {
    /// Handles the first frame of a connection.
    pub(super) fn handshake(&mut self, tree: &Tree, port: &mut impl Port, now: Duration, slot: u32, frame: &[u8]) {
        let conn = &mut self.conns[slot];
        let id = conn.id(self.options.core, slot);
        let Ok(request) = ConnectRequest::decode(frame) else { return self.conns.hang_up(slot) };
        let is_renewal = request.session_id != SessionId::NONE;

        if self.hold.is_some() {
            conn.phase = Phase::Queued;
            self.hold_handshake();
            return self.conns.enqueue(slot, RequestKind::Handshake, Incoming::without_header(frame), now);
        }

        // A client that has seen a newer state than this server must not see the older one (R2). It waits, or tries
        // another server. But if a restore has ended its session, no server has that state. This member may merely lag
        // behind the creation of the session, so the leader decides.
        let is_ahead = request.last_zxid_seen > tree.last_applied();
        let may_have_ended = || {
            is_renewal && port.is_restored() && !self.read_only && !tree.sessions().contains_key(&request.session_id)
        };
        if is_ahead && !may_have_ended() && !mutation::is_on(Mutation::ClientsFromTheFutureAreServed) {
            if port.await_txn(tree, id, request.last_zxid_seen) {
                conn.phase = Phase::Opening { read_only: request.read_only, is_renewal };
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

        let timeout_ms = request.timeout_ms.clamp(self.options.min_timeout_ms, self.options.max_timeout_ms);
        conn.phase = Phase::Opening { read_only: request.read_only, is_renewal };
        conn.opened_at = now;
        match request.session_id {
            SessionId::NONE => port.open_session(tree, id, timeout_ms),
            _ => {
                let session = self.verified_session(slot, &request);
                port.renew_session(Renewal { conn: id, session, timeout_ms, seen: request.last_zxid_seen });
            }
        }
    }

    /// The session that a client wants to resume, if its password is right.
    fn verified_session(&self, slot: u32, request: &ConnectRequest<'_>) -> Option<SessionId> {
        let session = request.session_id;
        if self.session_passwords.verify(session, request.password.unwrap_or_default()) {
            return Some(session);
        }

        tracing::warn!(
            "a client at {} is refused: wrong password for session {session}; if it owns that session, check that all \
             members have the same sessionPassword.secrets",
            self.conns[slot].identities
        );
        None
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
        let Phase::Opening { read_only, is_renewal } = conn.phase else { return };

        let read_only = read_only.map(|_| self.read_only);
        let response = match opened {
            Some((session_id, timeout_ms)) => {
                conn.phase = Phase::Open(session_id);
                conn.session = Some((session_id, timeout_ms));
                conn.counters.active_at = now;
                conn.has_new_reply = true;
                ConnectResponse {
                    timeout_ms,
                    session_id,
                    password: self.session_passwords.issue(session_id),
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
