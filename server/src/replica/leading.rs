//! The state that a leader keeps for clients: the sessions of the whole ensemble, and the outstanding transactions.
//!
//! **Not here**: when transactions are committed ([`corral_zab`]), requests of clients ([`super::clients`]).

use super::local_sessions::ClosedSessions;
use super::{ReplicaOptions, WaitingSync, millis};
use crate::requests::reaper::Reaper;
use crate::requests::sequencer::Sequencer;
use crate::requests::session::{ConnId, Sessions};
use corral_engine::Tree;
use corral_proto::Zxid;
use corral_zab::LinkId;
use corral_zab::message::Message;
use std::collections::VecDeque;
use std::time::Duration;

/// The reply to a learner's revalidation, which waits until everything up to `zxid` is proposed.
pub(super) struct WaitingRenewal {
    pub(super) zxid: Zxid,
    pub(super) link: LinkId,
    pub(super) reply: Message,
}

pub(super) struct LeaderState {
    pub(super) sessions: Sessions,
    /// Only with local sessions.
    pub(super) closed_sessions: ClosedSessions,
    pub(super) sequencer: Sequencer,
    pub(super) reaper: Reaper,
    /// The size in bytes of the newest, the smallest and the largest proposal.
    pub(super) proposal_bytes: Option<[usize; 3]>,
    /// `sync` requests of this leader's own clients. Each waits until everything up to the zxid is applied.
    pub(super) syncs: VecDeque<WaitingSync>,
    /// Answers to learners whose clients resume a session. Each waits until everything up to the zxid is proposed. If
    /// it overtook an earlier request of the session, Apache's learners would take that for a request of the new
    /// connection.
    pub(super) renewals: VecDeque<WaitingRenewal>,
    /// Connections whose handshake waits until the zxid is applied ([`super::sessions`]).
    pub(super) handshakes: Vec<(Zxid, ConnId)>,
    /// It has refused clients, so their sessions get their full timeout again before any expires.
    pub(super) was_stale: bool,
}

impl LeaderState {
    pub(super) fn new(options: &ReplicaOptions, now: Duration) -> LeaderState {
        LeaderState {
            sessions: Sessions::new(options.peer.tick),
            closed_sessions: ClosedSessions::new(&options.peer),
            sequencer: Sequencer::new(options.seed, options.access.clone(), options.rules),
            reaper: Reaper::new(options.reaping, now),
            was_stale: false,
            handshakes: Vec::new(),
            proposal_bytes: None,
            syncs: VecDeque::new(),
            renewals: VecDeque::new(),
        }
    }

    /// Gives all sessions in the tree their full timeout.
    pub(super) fn serve(&mut self, tree: &Tree, now: Duration) {
        for (id, timeout_ms) in tree.sessions() {
            self.sessions.open(*id, millis(*timeout_ms), None, now);
        }
    }

    /// Records the size of a proposal.
    pub(super) fn record_proposal(&mut self, bytes: usize) {
        let [_, min, max] = self.proposal_bytes.unwrap_or([bytes; 3]);
        self.proposal_bytes = Some([bytes, min.min(bytes), max.max(bytes)]);
    }
}
