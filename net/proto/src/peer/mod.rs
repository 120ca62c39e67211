//! The messages between members of an ensemble: who has connected and its proof, votes on the election connections, and
//! packets on the link between a learner and its leader. The bytes are the same as in Apache ZooKeeper 3.8 and 3.9
//! (`QuorumCnxManager`, `FastLeaderElection`, `QuorumPacket`).
//!
//! The first message of an election connection and the packets of a learner link have no length in front.
//! They end with their last field. So they are read with `parse`, which returns the number of bytes used, or
//! says that more bytes are needed.
//!
//! **Not here**: the reaction of a member to these messages (the replica), sockets.

pub mod auth;
pub mod hello;
pub mod learner;
pub mod packet;
pub mod snapshot;
pub mod vote;

pub use auth::{AuthPacket, AuthStatus};
pub use hello::Hello;
pub use packet::{Packet, PacketKind};
pub use vote::{Notification, PeerState, Vote};

use crate::jute::JuteError;

/// The result of parsing the start of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Parsed<T> {
    /// A complete message and its length in bytes.
    Complete(T, usize),
    Incomplete,
}

impl<T> Parsed<T> {
    /// Converts the result of a decoder that read all bytes received so far. A truncated record is not an
    /// error: the rest may still arrive.
    fn of(result: Result<(T, usize), JuteError>) -> Result<Parsed<T>, JuteError> {
        match result {
            Ok((value, used)) => Ok(Parsed::Complete(value, used)),
            Err(JuteError::Truncated { .. }) => Ok(Parsed::Incomplete),
            Err(error) => Err(error),
        }
    }
}
