//! Reports the active sessions of a worker to the replica, and holds back the output of those whose lease has ended.
//!
//! **Invariants**: the activity of a session is in the next report, even if its connection is closed before then. A
//! session counts as active while the server does not read its connection for reasons of its own, and while its client
//! makes progress with a long reply.
//!
//! **Not here**: what a confirmed report allows ([`super::session_lease`]), the timeouts of connections
//! ([`super::timeouts`]), and the expiry of sessions ([`crate::replica`]).

use super::Worker;
use super::conn::{Conn, Phase};
use super::queue::ByteQueue;
use super::session_lease::SessionLease;
use crate::clients::delivery::ReportNumber;
use crate::clients::hold::ReleaseReason;
use crate::coverage::Probe;
use corral_proto::{OpCode, SessionId};
use std::time::Duration;

#[derive(Debug, Default)]
pub struct ActiveSessions {
    pub core: usize,
    /// The number with which the replica confirms the report.
    pub number: ReportNumber,
    pub sessions: Vec<SessionId>,
    /// Those of them that may be [marked](crate::requests::session_mark) from now on.
    pub to_mark: Vec<SessionId>,
}

/// The unreported activity, in addition to that which each open connection records itself.
#[derive(Default)]
pub(super) struct SessionActivity {
    /// Active sessions whose connection closed before they were reported.
    disconnected: Vec<SessionId>,
    /// Sessions that must not wait for the next full report: they were silent for long, or need a new lease.
    urgent: Vec<SessionId>,
    to_mark: Vec<SessionId>,
    /// The connections whose output waits for a new lease. Some may have been closed since.
    awaiting_lease: Vec<u32>,
    reported: ReportNumber,
    confirmed: ReportNumber,
    /// When the last full report was made.
    reported_all_at: Duration,
}

impl SessionActivity {
    /// Records that the client of a connection is alive.
    #[inline]
    pub(super) fn record(&mut self, conn: &mut Conn, now: Duration) {
        if conn.record_activity(now) {
            self.on_urgent_activity(conn, now);
        }
    }

    #[cold]
    fn on_urgent_activity(&mut self, conn: &mut Conn, now: Duration) {
        if conn.out.rest().is_empty() && std::mem::take(&mut conn.awaits_mark) {
            self.to_mark.extend(conn.session.map(|(session, _)| session));
        }
        self.report_at_once(conn, now);
    }

    #[cold]
    fn report_at_once(&mut self, conn: &mut Conn, now: Duration) {
        if let Some(session) = self.take_for_report(conn, now) {
            self.urgent.push(session);
        }
    }

    /// Returns the session of a connection, which the caller puts into the next report.
    fn take_for_report(&self, conn: &mut Conn, now: Duration) -> Option<SessionId> {
        let was_active = std::mem::take(&mut conn.is_active);
        if let Some(lease) = &mut conn.lease {
            lease.on_report(self.reported.next(), self.confirmed, now);
            if was_active {
                lease.on_activity(now, conn.counters.last_op == Some(OpCode::Ping));
            }
        }
        conn.session.map(|(session, _)| session)
    }

    /// Returns true if the lease of a connection lets its output leave. Otherwise this asks for a new one, if the
    /// client is active or waits for a reply. A watch event is no sign of life.
    #[inline]
    pub(super) fn allows_output(&mut self, conn: &mut Conn, slot: u32, now: Duration) -> bool {
        let Some(lease) = &mut conn.lease else { return true };
        if lease.allows_output(now, self.confirmed) || conn.out.rest().is_empty() {
            if !conn.out.rest().is_empty() {
                lease.on_output(now);
            }
            conn.has_new_reply = false;
            conn.awaits_lease = false;
            return true;
        }

        // Nobody waits for a connection that is being closed. Only a client that gives up its session needs no lease.
        if matches!(conn.phase, Phase::Closing) {
            if !conn.has_final_reply {
                conn.out = ByteQueue::default();
            }
            conn.awaits_lease = false;
            return true;
        }

        Probe::OutputWaitsForLease.hit();
        if !lease.awaits_confirmation() && (conn.has_new_reply || conn.is_active || lease.lets_event_renew(now)) {
            self.report_at_once(conn, now);
        }
        if !std::mem::replace(&mut conn.awaits_lease, true) {
            self.awaiting_lease.push(slot);
        }
        false
    }

    /// Keeps the unreported activity of a connection that is gone.
    pub(super) fn on_close(&mut self, conn: &Conn) {
        if conn.is_active
            && let Some((session, _)) = conn.session
        {
            self.disconnected.push(session);
        }
    }
}

impl Worker {
    /// Reports the sessions with requests since the last call, also if their connections are closing or closed by now,
    /// and those whose pings the server does not read because of its own backpressure. Closes the connections whose
    /// earlier reports stay unconfirmed. Call it once in each `interval`.
    pub fn take_active_sessions(
        &mut self,
        now: Duration,
        interval: Duration,
        has_busy_links: bool,
    ) -> Option<ActiveSessions> {
        // After a pause of this process, a confirmation may be about to arrive.
        let was_paused = now > std::mem::replace(&mut self.activity.reported_all_at, now) + 2 * interval;
        let may_release = !was_paused && !self.is_holding();

        let mut sessions = std::mem::take(&mut self.activity.disconnected);
        let mut without_contact = Vec::new();
        for slot in self.conns.iter().map(|(slot, _)| slot).collect::<Vec<_>>() {
            let is_open = matches!(self.conns[slot].phase, Phase::Open(_));
            let is_paused = is_open && !self.wants_more(slot) && !self.conns[slot].has_unread_replies();

            let conn = &mut self.conns[slot];
            let confirmed = self.activity.confirmed;
            let has_lost_contact = |lease: &mut SessionLease| lease.has_lost_contact(now, confirmed, has_busy_links);
            if may_release && is_open && conn.lease.as_mut().is_some_and(has_lost_contact) {
                without_contact.push(slot);
            } else {
                conn.is_active |= is_paused;
            }
            if conn.is_active {
                sessions.extend(self.activity.take_for_report(conn, now));
            }
        }

        self.release_without_contact(without_contact);
        self.activity.urgent.append(&mut sessions);
        self.take_urgent_sessions()
    }

    /// Reports only the sessions that need a new lease, or that may expire before the next full report, because their
    /// clients were silent for more than half of their timeout. Clients without requests ping after a third of it.
    pub fn take_urgent_sessions(&mut self) -> Option<ActiveSessions> {
        if !self.has_urgent_sessions() {
            return None;
        }

        self.activity.reported = self.activity.reported.next();
        let sessions = std::mem::take(&mut self.activity.urgent);
        let to_mark = std::mem::take(&mut self.activity.to_mark);
        Some(ActiveSessions { core: self.options.core.into(), number: self.activity.reported, sessions, to_mark })
    }

    pub fn has_urgent_sessions(&self) -> bool {
        !self.activity.urgent.is_empty()
    }

    fn release_without_contact(&mut self, slots: Vec<u32>) {
        if !slots.is_empty() {
            tracing::warn!("{} connections of clients are closed: {}", slots.len(), ReleaseReason::NoContact);
        }
        for slot in slots {
            self.release(slot, ReleaseReason::NoContact);
        }
    }

    /// Gives the session of a connection its first lease.
    pub(super) fn begin_lease(&mut self, slot: u32, slack: Duration, upgraded_at: Option<Duration>) {
        let conn = &mut self.conns[slot];
        let since = upgraded_at.unwrap_or(conn.opened_at);
        conn.lease = conn.session.map(|(_, timeout_ms)| SessionLease::new(timeout_ms, slack, since));
    }

    /// The replica has confirmed the reports up to this one.
    pub(super) fn on_confirmed(&mut self, number: ReportNumber) {
        self.activity.confirmed = number;
        self.retry_output();
    }

    /// Reports those sessions again whose reports a change of leader may have dropped.
    pub(super) fn repeat_reports(&mut self) {
        for (_, conn) in self.conns.iter_mut() {
            conn.is_active |= conn.lease.as_mut().is_some_and(|lease| lease.forget_report(self.activity.confirmed));
        }
        self.retry_output();
    }

    fn retry_output(&mut self) {
        for slot in std::mem::take(&mut self.activity.awaiting_lease) {
            if self.conns.get_mut(slot).is_some_and(|conn| std::mem::take(&mut conn.awaits_lease)) {
                self.conns.mark_dirty(slot);
            }
        }
    }

    /// The socket has taken output. If so much remains that the connection is not read, this stands for the client's
    /// pings.
    pub fn client_reads(&mut self, slot: u32, now: Duration) {
        let conn = &mut self.conns[slot];
        if conn.has_unread_replies() {
            self.activity.record(conn, now);
        }
    }

    /// A socket can take output. If it was full and the lease has ended meanwhile, this is the client's sign of life.
    pub fn on_writable(&mut self, slot: u32, now: Duration) {
        if let Some(conn) = self.conns.get_mut(slot).filter(|conn| conn.awaits_lease && conn.is_socket_full) {
            self.activity.record(conn, now);
            self.conns.mark_dirty(slot);
        }
    }
}
