//! ZAB, the atomic broadcast protocol of Apache ZooKeeper, with dynamic reconfiguration. This crate does no I/O, reads
//! no clock, and knows nothing of the tree.
//!
//! A [`ZabPeer`] is one member of an ensemble. Its driver gives it messages, durability notices and the time, and
//! carries out the [`Action`]s that it returns. The server, the simulator, the model checker and the protocol lab are
//! such drivers.
//!
//! The leader gives each proposal a zxid. A member acknowledges a proposal when it is durable on that member, and a
//! proposal is committed when a quorum has acknowledged it. A peer moves between three roles:
//!
//! 1. [`election`] elects a leader.
//! 2. [`leadership`] establishes an epoch and broadcasts proposals. [`sync`] and [`log_range`] decide what a learner
//!    must be sent.
//! 3. [`learner`] is the part of the members that join this epoch.
//!
//! [`membership`] says who the members are and what a quorum is, also while they change. A standalone server is its own
//! quorum: it leads without an election, and its writes take the same path. [`roster`] says which server holds each id.
//! [`dialect`] tells ZooKeeper peers from Corral ones, and has all that Corral adds to the packets.
//!
//! # Example
//!
//! The only voter of an ensemble elects itself, establishes an epoch, and commits a proposal once it is durable:
//!
//! ```
//! use bytes::Bytes;
//! use corral_engine::txnlog::{Durable, RecordRun};
//! use corral_proto::{ServerId, Zxid};
//! use corral_zab::committed_log::CommittedLog;
//! use corral_zab::message::MemberEpochs;
//! use corral_zab::{Action, Ensemble, Membership, ZabPeer, PeerOptions};
//! use std::time::Duration;
//!
//! let options = PeerOptions::new(ServerId(1), Duration::from_secs(2));
//! let membership = Membership::of(&Ensemble::of_equals([ServerId(1)]));
//! let epochs = MemberEpochs { accepted: 0, current: 0, last: Zxid::ZERO };
//! let mut actions = Vec::new();
//! let mut peer = ZabPeer::new(options, membership, epochs, CommittedLog::new(), Duration::ZERO, &mut actions);
//!
//! // The driver owns the clock.
//! let now = peer.deadline().expect("an election is running");
//! peer.tick(now, &mut actions);
//! assert!(actions.ends_with(&[Action::Promise(1), Action::AdoptEpoch(1), Action::Serve]));
//! actions.clear();
//!
//! let zxid = peer.assign_zxid(now, &mut actions).expect("the epoch has zxids left");
//! peer.logged(RecordRun::single(zxid, Bytes::from_static(b"an encoded transaction")), &mut actions);
//! assert!(actions.is_empty());
//!
//! // A server gets this proof from its log. Only tests and simulations may use this constructor.
//! peer.durable(now, Durable::simulated(zxid), &mut actions);
//! assert_eq!(actions, [Action::Commit(Zxid::new(1, 1))]);
//! ```

pub mod coverage;

pub mod configuration;
pub mod ensemble;
pub mod membership;
pub mod reconfig;
pub mod retirement;
pub mod roster;
pub mod server_spec;

mod candidates;
pub mod committed_log;
pub mod dialect;
pub mod election;
pub mod floors;
mod last_voters;
pub mod leadership;
pub mod learner;
mod lineage;
pub mod log_range;
pub mod message;
mod queues;
mod quorum;
pub mod sync;

mod action;
mod annex;
mod cause;
mod fencing;
mod peer;

pub use action::{Action, PeerNews, PeerPort, Transition};
pub use annex::{Suspicion, VoteAnnex};
pub use cause::ElectionCause;
pub use configuration::Configuration;
pub use ensemble::Ensemble;
pub use fencing::UNKNOWN_ADDRESS;
pub use leadership::{LinkId, Round};
pub use lineage::{Loss, Restore};
pub use membership::Membership;
pub use peer::{
    LogState, Obstacle, PeerOptions, Phase, TransferError, TransferStatus, ZabPeer, half_tick, precedes_recovery,
};

#[cfg(test)]
mod exhaustive;
#[cfg(test)]
mod harness;
#[cfg(test)]
mod scenarios;
#[cfg(test)]
mod tests;
