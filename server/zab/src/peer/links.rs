//! What happens on a peer's links: packets, progress, streams and closed connections. Each event goes to the role
//! that owns the link.
//!
//! **Not here**: the roles ([`super::leading`], [`super::following`]).

use super::repetition::newcomer_hint;
use super::{Role, ZabPeer};
use crate::action::{Action, PeerNews};
use crate::cause::ElectionCause;
use crate::dialect::{Designation, Dialect};
use crate::leadership::{LeaderAction, LinkId, LogReach};
use crate::learner::epoch_in;
use crate::message::Message;
use corral_proto::Zxid;
use corral_proto::peer::PacketKind;
use std::net::SocketAddr;
use std::time::Duration;

impl ZabPeer {
    pub(super) fn is_link_to_leader(&self, link: LinkId) -> bool {
        self.learner().is_some_and(|(own, _)| own == link)
    }

    /// `None` if the link is unknown, or its learner is not synchronized.
    pub fn dialect_of(&self, link: LinkId) -> Option<Dialect> {
        if self.is_link_to_leader(link) { Some(self.dialect()) } else { self.learner_master()?.dialect(link) }
    }

    pub fn accepted(&mut self, now: Duration, link: LinkId, address: SocketAddr, out: &mut Vec<Action>) {
        match self.role.leading_mut() {
            Some(leading) => leading.connected(link, address, now),
            None => out.push(Action::Drop(link, "this member does not lead".to_owned())),
        }
    }

    /// Returns true if this packet, which has yet to be handled, ends discovery. The tree may change from then on.
    pub fn begins_synchronization(&self, link: LinkId, kind: PacketKind, data: &[u8]) -> bool {
        match kind {
            PacketKind::Diff | PacketKind::Trunc | PacketKind::Snap => self.is_link_to_leader(link),
            PacketKind::AckEpoch if matches!(epoch_in(data), Ok(Some(_))) => {
                self.leadership().is_some_and(|leadership| leadership.completes_promises(link))
            }
            _ => false,
        }
    }

    pub fn on_message(&mut self, now: Duration, link: LinkId, message: Message, out: &mut Vec<Action>) {
        self.progress(now, link);
        let Some(message) = self.screen(now, link, message, out) else { return };
        if let Some(designation) = Designation::of(&message) {
            return self.on_designation(now, link, designation, out);
        }
        if let Role::Following(following) = &mut self.role
            && following.link == link
        {
            match message.kind {
                PacketKind::Ping if message.is_notice() && message.has_keepalive() => return,
                PacketKind::LeaderInfo if message.has_keepalive() && self.options.has_early_election() => {
                    following.learner.takes_keepalives = true;
                    following.liveness.expect_keepalives(now);
                }
                _ => {}
            }
            return self.follow(now, out, |learner, actions| learner.on_message(message, actions));
        }

        let ends_synchronization = message.acknowledges_epoch();
        if ends_synchronization {
            self.check_secret_is_supported(link);
        }
        self.lead(now, out, |leading, actions| {
            if matches!(message.kind, PacketKind::Ping | PacketKind::Ack) {
                // The leader echoes the learner's timestamp in its next ping, which renews the learner's lease.
                leading.timeouts.record_reply(&leading.leadership, link, &message, now);
            }
            leading.leadership.on_message(link, message, actions);
        });
        if ends_synchronization {
            self.review_applicants(now, out);
            self.broadcast_progress(now, out);
        }
        self.repeat_election_if_due(now, out);

        if ends_synchronization && self.dialect_of(link) == Some(Dialect::ZooKeeper) {
            out.push(Action::Learn(PeerNews::ZooKeeperLearner));
        }
    }

    /// A part of a larger packet or snapshot has arrived on a link. This restarts its timeout.
    pub fn progress(&mut self, now: Duration, link: LinkId) {
        if self.is_link_to_leader(link) {
            self.reset_leader_timeout(now);
        } else if let Some(leading) = self.role.leading_mut() {
            leading.timeouts.record_activity(&leading.leadership, link, now);
        }
    }

    /// The other side of a link has read some of the data that was waiting for it. If it has read all of it, `total`
    /// has the bytes that it has read since the link was opened.
    pub fn sent(&mut self, now: Duration, link: LinkId, total: Option<u64>) {
        if let Some(leading) = self.role.leading_mut() {
            leading.timeouts.sent(&leading.leadership, link, now, total);
        }
    }

    /// A stream has ended on a link, after `total` bytes on it. The learner may read nothing until it has stored them.
    pub fn allow_for_storing(&mut self, now: Duration, link: LinkId, total: u64) {
        if let Some(leading) = self.role.leading_mut() {
            leading.timeouts.allow_for_storing(&leading.leadership, link, now, total);
        }
    }

    /// A link is closed. `why` is for the server's log.
    pub fn lost(&mut self, now: Duration, link: LinkId, why: &str, out: &mut Vec<Action>) {
        if !self.is_link_to_leader(link) {
            if let Some(sid) = self.learner_master().and_then(|leadership| leadership.learner(link)) {
                tracing::warn!("the link to server {sid} was closed: {why}");
            }
            self.lead(now, out, |leading, actions| leading.disconnected(link, actions));
            return self.review_applicants(now, out);
        }

        // A leader that has handed over closes its links.
        if self.awaits_handover() {
            return;
        }

        let hint = if self.serving {
            ""
        } else if !self.election.may_count() {
            &newcomer_hint(&self.election)
        } else {
            " before this member was synchronized; if it was too slow, a larger initLimit gives it more time"
        };
        let why = format!("the link to the leader was closed ({why}){hint}");
        self.start_election(now, ElectionCause::LinkClosed, &why, out);
    }

    pub fn drop_learner(&mut self, now: Duration, link: LinkId, why: String, out: &mut Vec<Action>) {
        self.lead(now, out, |_, actions| actions.push(LeaderAction::Drop(link, why)));
    }

    /// Drops the learners that need the log from before `zxid`, for this reason.
    pub fn drop_learners_before(&mut self, now: Duration, zxid: Zxid, why: &str, out: &mut Vec<Action>) {
        self.lead(now, out, |leading, actions| {
            let behind = leading.leadership.log_readers().filter(|(_, have)| *have < zxid);
            actions.extend(behind.map(|(link, _)| LeaderAction::Drop(link, why.to_owned())));
        });
    }

    /// Answers a learner's `sync` request when everything that was ordered before is committed, and a quorum has
    /// confirmed this leader. An observer master calls this when its own leader has answered.
    pub fn sync(&mut self, now: Duration, link: LinkId, out: &mut Vec<Action>) {
        let known = self.learner().map(|(_, learner)| learner.committed());
        let round = self.request_round(Some(link));
        self.lead(now, out, |leading, actions| leading.leadership.sync(link, known, round, actions));
    }

    /// Sets how much of the log on disk may be sent to learners. Call this before an `ACKEPOCH` is handled.
    pub fn set_log_reach(&mut self, reach: LogReach) {
        if let Some(leading) = self.role.leading_mut() {
            leading.leadership.set_log_reach(reach);
        }
    }

    /// A snapshot or a range of the log was sent over a link.
    pub fn streamed(&mut self, now: Duration, link: LinkId, out: &mut Vec<Action>) {
        self.lead(now, out, |leading, actions| leading.leadership.streamed(link, actions));
    }

    /// The log does not have the range that was to be sent on `link`. Nothing was sent yet, neither from the range nor
    /// what was to follow it. The learner gets a snapshot instead.
    pub fn log_lacks(&mut self, now: Duration, link: LinkId, out: &mut Vec<Action>) {
        self.lead(now, out, |leading, actions| {
            leading.fencing.resend(link);
            leading.leadership.log_lacks(link, actions);
        });
    }

    /// The stream from the log failed after something was sent, and the link is closed.
    pub fn log_failed(&mut self, now: Duration, link: LinkId, why: &str, out: &mut Vec<Action>) {
        if let Some(leading) = self.role.leading_mut() {
            leading.leadership.log_failed(link);
        }
        self.lost(now, link, why, out);
    }
}
