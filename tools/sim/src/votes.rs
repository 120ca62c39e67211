//! The pending input of a member's election thread, which exchanges votes.
//!
//! **Not here**: what the thread does with it (`world/votes.rs`).

use super::network::Pipe;
use corral_proto::ServerId;
use corral_proto::peer::Notification;
use corral_server::machine::{PeerPort, VoteConns, VoteOptions};
use corral_zab::Membership;
use std::collections::VecDeque;
use std::time::Duration;

/// [`VoteOptions::connect_timeout`]: five seconds at a `tickTime` of two, as in production.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_millis(125);
/// [`VoteOptions::retry`], in the same proportion.
const RETRY: Duration = Duration::from_micros(12_500);

/// What `core-0` orders.
pub(super) enum VoteCommand {
    Send(ServerId, Notification<'static>),
    Dial(ServerId, PeerPort),
}

/// The thread's connections, and what waits for it.
pub(super) struct VoteThread {
    pub(super) conns: VoteConns<Pipe>,
    pub(super) commands: VecDeque<VoteCommand>,
    pub(super) called: Vec<Pipe>,
    pub(super) events: Vec<usize>,
    /// Members whose names were looked up.
    pub(super) found: Vec<(ServerId, PeerPort)>,
    /// When its timer fires next.
    pub(super) wakes_at: Duration,
}

impl VoteThread {
    pub(super) fn new(me: ServerId, membership: &Membership) -> VoteThread {
        let options = VoteOptions {
            me,
            is_reconfigurable: false,
            observer_master_port: None,
            retry: RETRY,
            connect_timeout: CONNECT_TIMEOUT,
        };
        VoteThread {
            conns: VoteConns::new(options, membership, membership.server(me).expect("it is a member")),
            commands: VecDeque::new(),
            called: Vec::new(),
            events: Vec::new(),
            found: Vec::new(),
            wakes_at: Duration::MAX,
        }
    }
}
