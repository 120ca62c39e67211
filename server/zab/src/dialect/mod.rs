//! The two kinds of peer, and everything that Corral adds to ZooKeeper's packets.
//!
//! The additions are fields in a packet's list of identities, which ZooKeeper ignores in these packets. The other
//! modules and the driver see them only as typed values:
//!
//! - `handshake`: what the two ends of a link say while they synchronize, which decides the link's [`Dialect`];
//! - `framing`: how ranges of transactions travel in each dialect;
//! - `pings`: heartbeats, and the notices about links, transfers, sessions and operators;
//! - `identity`: credentials, floors, the session secret, and the notices about server ids.
//!
//! **Invariants**: only this module knows the name or the encoding of a field. Each end decides the dialect of a link
//! once, and treats the other as ZooKeeper until then.
//!
//! **Not here**: what Corral appends to a vote ([`crate::VoteAnnex`]).

mod fields;
mod framing;
mod handshake;
mod identity;
mod pings;

#[cfg(test)]
pub(crate) use framing::run_of;
pub use handshake::Greeting;
pub(crate) use handshake::{Acceptance, Promise};
pub(crate) use identity::{Claim, Notice, Progress, Sighting};
pub use pings::{Designation, Heartbeat, Receipt, SessionNotice};

use crate::message::Message;
use corral_proto::TreeDigest;
use corral_proto::keeper::Features;
use corral_proto::peer::PacketKind;
use fields::{TREE_CAPACITY, TREE_MEMORY};

/// The kind of a peer. A Corral release before 0.5.0 counts as ZooKeeper.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Dialect {
    /// It takes a packet for each transaction, and offers nothing.
    #[default]
    ZooKeeper,
    /// It takes runs of transactions and follows a leadership transfer. As a leader it confirms reports of active
    /// sessions, and lets only one connection write for a session. As a learner it answers clients only while such a
    /// confirmation lasts.
    Corral,
}

/// The memory of a member's tree, and what that may grow to, in bytes. A leader names the capacity of all voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TreeMemory {
    pub used: u64,
    pub capacity: u64,
}

impl TreeMemory {
    /// Returns true if a Corral member sends it in this packet: before any data, and with each heartbeat.
    #[inline]
    pub fn is_carried_by(message: &Message) -> bool {
        matches!(message.kind, PacketKind::LeaderInfo | PacketKind::AckEpoch) || message.is_heartbeat()
    }

    /// `None` if the sender reports no limit.
    pub fn of(message: &Message) -> Option<TreeMemory> {
        Some(TreeMemory { used: message.number(TREE_MEMORY)?, capacity: message.number(TREE_CAPACITY)? })
    }
}

/// What the packets of a peer say about the state of its driver.
pub trait DriverState {
    /// Returns true if clients are held, which a snapshot would disconnect.
    fn holds_clients(&self) -> bool;

    /// Returns true if this member leads, and knows that no ZooKeeper member can be serving.
    fn excludes_zookeeper(&self) -> bool;

    /// The digest of the tree after everything that the learners of `epoch` were told is committed, if it is known.
    fn committed_digest(&self, epoch: u32) -> Option<TreeDigest>;

    /// The feature flags of ClickHouse Keeper whose writes a learner may forward.
    fn keeper_features(&self) -> Features;

    /// `None` if this member has no memory limit.
    fn tree_memory(&self) -> Option<TreeMemory>;
}

impl Message {
    /// Completes the packet of an [`Action::Send`](crate::Action::Send) with the state of the driver.
    #[inline]
    pub fn completed_by(self, driver: &impl DriverState) -> Message {
        let message = match self.kind {
            PacketKind::AckEpoch => {
                Promise { holds_clients: driver.holds_clients(), takes_blocks: true, ..Promise::default() }.attach(self)
            }
            PacketKind::NewLeader => Greeting::complete(self, driver),
            PacketKind::Ping if self.is_heartbeat() => {
                Heartbeat { excludes_zookeeper: driver.excludes_zookeeper(), ..Heartbeat::default() }.attach(self)
            }
            _ => self,
        };

        if TreeMemory::is_carried_by(&message) { message.with_tree_memory(driver.tree_memory()) } else { message }
    }

    pub fn with_tree_memory(self, memory: Option<TreeMemory>) -> Message {
        let message = self.with_number(TREE_MEMORY, memory.map(|memory| memory.used));
        message.with_number(TREE_CAPACITY, memory.map(|memory| memory.capacity))
    }
}
