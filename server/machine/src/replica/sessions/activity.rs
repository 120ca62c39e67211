//! The reports of active sessions, and their confirmation, on which the leases of these sessions rest (R7).
//!
//! A worker reports to its replica, a learner to its leader, and an observer to its master. The leader restarts the
//! timeouts of these sessions, and confirms the report when a quorum has followed it since. Any later leader begins
//! after that, with full timeouts. A ZooKeeper leader confirms nothing, so its learners do it at once.
//!
//! **Invariants**: reports are confirmed in order, and only in the role in which they were made. If a report names a
//! session that has expired, its connection is closed before the confirmation arrives.
//!
//! **Not here**: the leases ([`crate::clients::worker`]), and the expiry ([`super::expiry`]).

use crate::clients::delivery::ReportNumber;
use crate::clients::worker::ActiveSessions;
use crate::replica::{Replica, Role};
use crate::requests::session::{Owner, contact_timeout};
use crate::requests::session_mark::with_mark;
use corral_engine::mutation::{self, Mutation};
use corral_proto::peer::learner::ActiveSession;
use corral_proto::{SessionId, Zxid};
use corral_zab::dialect::{Dialect, SessionNotice};
use corral_zab::{LinkId, Round};
use std::collections::VecDeque;
use std::time::Duration;

/// A learner whose report would exceed this many unconfirmed ones is dropped. They take 16 MiB.
pub(in crate::replica) const REPORTS_MAX: usize = (16 << 20) / size_of::<Report>();

#[derive(Clone, Copy)]
enum Reporter {
    Core(usize, ReportNumber),
    Learner(LinkId),
}

/// What the confirmation of a report waits for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Awaited {
    Round(Round),
    Leader,
    Applied(Zxid),
}

struct Report {
    from: Reporter,
    since: Duration,
    awaits: Awaited,
}

/// The reports that are not confirmed yet. Those of the cores need no bound, because a connection is in at most one
/// urgent report at a time, and is closed if that takes long.
#[derive(Default)]
pub(in crate::replica) struct Reports {
    /// Oldest first.
    queue: VecDeque<Report>,
    /// This many of the oldest are known not to wait for the leader.
    searched: usize,
    has_busy_links: bool,
}

impl Reports {
    pub(in crate::replica) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Returns true while the clients with this timeout lose their connections here for lack of contact, and can still
    /// keep their sessions on another member. A handshake is then refused, because its client might wait for all of its
    /// timeout. Later ones wait, so that a client's backoff stays short while no member has a leader.
    pub(in crate::replica) fn sends_clients_away(&self, timeout: Duration, now: Duration) -> bool {
        let silence = self.queue.front().map(|oldest| now.saturating_sub(oldest.since));
        silence.is_some_and(|silence| (contact_timeout(timeout, self.has_busy_links)..timeout).contains(&silence))
    }

    /// The leader has confirmed the oldest report that it was sent, for a tree that has applied `barrier`.
    pub(in crate::replica) fn on_confirmation(&mut self, barrier: Zxid) {
        for report in self.queue.range_mut(self.searched..) {
            self.searched += 1;
            if report.awaits == Awaited::Leader {
                report.awaits = Awaited::Applied(barrier);
                return;
            }
        }
    }
}

impl Replica {
    pub fn set_busy_links(&mut self, are_busy: bool) {
        self.reports.has_busy_links = are_busy;
    }

    pub fn on_active_sessions(&mut self, report: &ActiveSessions, now: Duration) {
        for session in &report.to_mark {
            self.clients.local_sessions.set_mark(*session, true);
            self.clients.attachments.mark(*session);
        }

        let has_global = self.touch(&report.sessions, now);
        if self.is_serving() {
            self.take_report(Reporter::Core(report.core, report.number), has_global, now);
        }
    }

    /// Restarts the timeouts of sessions of this member's clients. Returns true if one of them is global.
    pub fn touch(&mut self, sessions: &[SessionId], now: Duration) -> bool {
        let mut has_global = false;
        for session in sessions {
            self.clients.local_sessions.touch(*session, now);
            let client = self.clients.attachments.client(*session);
            has_global |= client.is_some();

            match (&mut self.role, client) {
                (Role::Leading(leading), Some(client)) => {
                    leading.on_active_session(*session, client.timeout_ms, Owner::Client(client.conn), now);
                }
                (Role::Leading(leading), None) => _ = leading.sessions.touch(*session, now),
                (Role::Following(following), Some(client)) => {
                    following.touched_sessions.insert(*session, client.timeout_ms);
                }
                _ => {}
            }
        }
        has_global
    }

    /// Keeps the session in a learner's `REVALIDATE` alive while that packet waits for admission.
    pub fn on_waiting_revalidation(&mut self, packet: &[u8], now: Duration) {
        let Ok(ActiveSession { session, timeout_ms }) = ActiveSession::decode(packet) else { return };
        if let Role::Following(following) = &mut self.role {
            following.touched_sessions.entry(session).or_insert(with_mark(timeout_ms, false));
        } else {
            self.touch(&[session], now);
        }
    }

    /// Takes the end of a learner's report.
    pub(in crate::replica) fn on_learner_report(&mut self, link: LinkId, now: Duration) {
        if self.unconfirmed_reports() < REPORTS_MAX {
            self.take_report(Reporter::Learner(link), true, now);
        } else {
            self.refuse(now, link, "more reports of active sessions than can wait for a confirmation");
        }
    }

    pub fn unconfirmed_reports(&self) -> usize {
        self.reports.queue.len()
    }

    /// Queues a report whose sessions have been touched. One without a global session needs no proof.
    fn take_report(&mut self, from: Reporter, has_global: bool, now: Duration) {
        let awaits = match (&mut self.role, from) {
            _ if !has_global || mutation::is_on(Mutation::ReportsAreConfirmedAtOnce) => Awaited::Applied(Zxid::ZERO),
            (Role::Leading(_), Reporter::Core(..)) => Awaited::Round(self.zab.request_round(None)),
            (Role::Leading(_), Reporter::Learner(link)) => Awaited::Round(self.zab.request_round(Some(link))),
            (Role::Following(following), _) if self.zab.dialect() == Dialect::Corral => {
                following.send_report(&mut self.actions);
                Awaited::Leader
            }
            _ => Awaited::Applied(Zxid::ZERO),
        };
        self.reports.queue.push_back(Report { from, since: now, awaits });
        self.confirm_reports();
    }

    /// Confirms the reports that wait for nothing more.
    pub(in crate::replica) fn confirm_reports(&mut self) {
        while let Some(report) = self.reports.queue.front_mut() {
            if let (Awaited::Round(round), Role::Leading(leading)) = (report.awaits, &self.role)
                && self.zab.is_confirmed(round)
            {
                report.awaits = Awaited::Applied(leading.expiry.barrier());
            }
            let Awaited::Applied(barrier) = report.awaits else { return };
            if self.proposals.front().is_some_and(|next| next.zxid <= barrier) || self.zab.epochs().last < barrier {
                return;
            }

            match report.from {
                Reporter::Core(core, number) => self.clients.output().confirm_report(core, number),
                Reporter::Learner(link) => self.actions.send(link, SessionNotice::Confirmation(barrier).to_message()),
            }
            self.reports.queue.pop_front();
            self.reports.searched = self.reports.searched.saturating_sub(1);
        }
    }
}
