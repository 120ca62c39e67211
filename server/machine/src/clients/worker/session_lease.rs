//! The lease of a global session: how long its member may send anything to the client (R7).
//!
//! A client gives up two thirds of its timeout after it has last received something. A worker reports active sessions,
//! and the replica confirms a report once every leader will keep these sessions for their timeout and a grace period.
//! `docs/internals/sessions.md` has the argument.
//!
//! **Invariant**: output leaves only within a third of the timeout, and a part of that grace period, after a confirmed
//! report. Closing the connection only helps the client to move in time; safety does not depend on it.
//!
//! **Not here**: which sessions are active ([`super::activity`]), and the confirmation ([`crate::replica`]).

use crate::clients::delivery::ReportNumber;
use crate::requests::session::{contact_timeout, lease_slack_max};
use corral_engine::mutation::{self, Mutation};
use std::time::Duration;

/// A client that is late with this many pings in a row does not ping after a third of its timeout.
const LATE_PINGS_MAX: u8 = 2;

#[derive(Debug)]
pub(super) struct SessionLease {
    timeout: Duration,
    /// How long after a confirmed report output may leave.
    term: Duration,
    ends_at: Duration,
    /// The oldest report of this session that is not known to be confirmed, and when it was made.
    pending: Option<(ReportNumber, Duration)>,
    /// When a request of the client was last reported.
    active_at: Duration,
    late_pings: u8,
    /// When output has last left.
    output_at: Duration,
    /// An event has renewed the lease since the client's last request.
    has_event_renewed: bool,
}

impl SessionLease {
    /// The lease of a session that the leader has heard of at `since` or later. `slack` is the part of the grace period
    /// that the member may use.
    pub(super) fn new(timeout_ms: i32, slack: Duration, since: Duration) -> SessionLease {
        let timeout = Duration::from_millis(timeout_ms.max(0) as u64);
        let term = timeout / 3 + slack.min(lease_slack_max(timeout));
        SessionLease {
            timeout,
            term,
            ends_at: since + term,
            pending: None,
            active_at: since,
            late_pings: 0,
            output_at: since,
            has_event_renewed: false,
        }
    }

    /// Extends the lease if its pending report is among those up to `confirmed`.
    fn renew(&mut self, confirmed: ReportNumber) {
        if let Some((_, at)) = self.pending.take_if(|(number, _)| *number <= confirmed) {
            self.ends_at = self.ends_at.max(at + self.term);
        }
    }

    /// Returns true if output may leave now.
    #[inline]
    pub(super) fn allows_output(&mut self, now: Duration, confirmed: ReportNumber) -> bool {
        if now < self.ends_at {
            return true;
        }

        self.renew(confirmed);
        now < self.ends_at || mutation::is_on(Mutation::SessionLeasesNeverEnd)
    }

    pub(super) fn awaits_confirmation(&self) -> bool {
        self.pending.is_some()
    }

    pub(super) fn on_output(&mut self, now: Duration) {
        self.output_at = now;
    }

    /// Returns true if a watch event may renew the lease, because it would otherwise wait for a ping that is not
    /// overdue. Some clients always ping late, and others count from the last output. One event after each request
    /// may do that, so events cannot keep a dead client's session.
    pub(super) fn lets_event_renew(&mut self, now: Duration) -> bool {
        let is_late = self.late_pings == LATE_PINGS_MAX && now < self.active_at + 2 * self.term;
        (is_late || now < self.output_at + self.term) && !std::mem::replace(&mut self.has_event_renewed, true)
    }

    /// The session is in the report with this `number`.
    pub(super) fn on_report(&mut self, number: ReportNumber, confirmed: ReportNumber, now: Duration) {
        self.renew(confirmed);
        self.pending.get_or_insert((number, now));
    }

    /// The client has sent something since the last report. `has_pinged` says that its last request was a ping.
    pub(super) fn on_activity(&mut self, now: Duration, has_pinged: bool) {
        let is_late = now > std::mem::replace(&mut self.active_at, now) + self.term;
        self.has_event_renewed = false;
        if has_pinged {
            self.late_pings = if is_late { LATE_PINGS_MAX.min(self.late_pings + 1) } else { 0 };
        }
    }

    /// Forgets a pending report, because a change of leader may have dropped it. Returns true if there was one.
    pub(super) fn forget_report(&mut self, confirmed: ReportNumber) -> bool {
        self.renew(confirmed);
        self.pending.take().is_some()
    }

    /// Returns true if the member has lost contact, so that the client must move to keep its session. It then has about
    /// half of its timeout left, or a third if it was idle.
    pub(super) fn has_lost_contact(&mut self, now: Duration, confirmed: ReportNumber, has_busy_links: bool) -> bool {
        self.renew(confirmed);
        let wait = contact_timeout(self.timeout, has_busy_links);
        self.pending.is_some_and(|(_, at)| now >= (at + wait).max(self.ends_at + self.timeout / 6))
    }
}
