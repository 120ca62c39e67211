//! The pending input of a member's election thread, which exchanges votes.
//!
//! **Not here**: what the thread does with it (`world/votes.rs`).

use super::network::Pipe;
use super::settings::Settings;
use corral_machine::event_loop::{PeerPort, VoteConns, VoteOptions};
use corral_proto::ServerId;
use corral_proto::peer::Notification;
use corral_server::config::Members;
use corral_zab::Suspicion;
use corral_zab::roster::Credentials;
use std::collections::VecDeque;
use std::time::Duration;

/// [`VoteOptions::connect_timeout`]: five seconds at a `tickTime` of two, as in production.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_millis(125);
/// [`VoteOptions::retry`], in the same proportion.
const RETRY: Duration = Duration::from_micros(12_500);

pub(super) const OBSERVER_MASTER_PORT: u16 = 2191;

pub(super) enum VoteCommand {
    Send(ServerId, Notification<'static>),
    Dial(ServerId, PeerPort),
    Members(Box<Members>),
    Credentials(Credentials),
    Suspicion(Option<Suspicion>),
}

/// A member whose host name has been resolved.
pub(super) struct ResolvedMember {
    pub(super) to: ServerId,
    pub(super) port: PeerPort,
    /// The port numbers to try.
    pub(super) numbers: Vec<u16>,
}

/// The thread's connections, and what waits for it.
pub(super) struct VoteThread {
    pub(super) conns: VoteConns<Pipe>,
    /// The members as the thread knows them. It listens on the election port of its own line.
    pub(super) members: Members,
    pub(super) commands: VecDeque<VoteCommand>,
    pub(super) called: Vec<Pipe>,
    pub(super) events: Vec<usize>,
    pub(super) resolved: Vec<ResolvedMember>,
    pub(super) wakes_at: Duration,
}

impl VoteThread {
    pub(super) fn new(members: &Members, settings: &Settings) -> VoteThread {
        let options = VoteOptions {
            me: members.me,
            is_reconfigurable: settings.reconfig.is_some(),
            observer_master_port: settings.has_observer_masters.then_some(OBSERVER_MASTER_PORT),
            retry: settings.scaled(RETRY),
            connect_timeout: settings.scaled(CONNECT_TIMEOUT),
        };
        VoteThread {
            conns: VoteConns::new(options, &members.membership, &members.own),
            members: members.clone(),
            commands: VecDeque::new(),
            called: Vec::new(),
            events: Vec::new(),
            resolved: Vec::new(),
            wakes_at: Duration::MAX,
        }
    }
}
