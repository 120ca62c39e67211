//! ZAB, the atomic broadcast protocol of Apache ZooKeeper, with dynamic reconfiguration. This crate does no I/O, reads no clock,
//! and knows nothing of the tree.
//!
//! A [`Peer`] is one member of an ensemble. Its driver gives it messages, durability notices and the time, and carries out the
//! [`Action`]s that it returns. The server, the simulator, the model checker and the protocol lab are such drivers.
//!
//! The leader gives each proposal a zxid. A member acknowledges a proposal when it is durable on that member, and a proposal is
//! committed when a quorum has acknowledged it. A peer moves between three roles:
//!
//! 1. [`election`] elects a leader.
//! 2. [`leadership`] establishes an epoch and broadcasts proposals. [`sync`] and [`log_range`] decide what a learner must be sent.
//! 3. [`learner`] is the part of the members that join this epoch.
//!
//! [`membership`] says who the members are and what a quorum is, also while they change. A standalone server is its own quorum: it
//! leads without an election, and its writes take the same path. [`roster`] says which server holds each id.

pub mod coverage;
pub mod mutation;

pub mod configuration;
pub mod ensemble;
pub mod membership;
pub mod reconfig;
pub mod roster;
pub mod server_spec;

mod candidates;
pub mod committed_log;
pub mod election;
mod last_voters;
pub mod leadership;
pub mod learner;
mod lineage;
pub mod log_range;
pub mod message;
mod quorum;
pub mod sync;

mod action;
mod admission;
mod annex;
mod peer;

pub use action::{Action, PeerPort, Transition};
pub use annex::VoteAnnex;
pub use configuration::Configuration;
pub use ensemble::Ensemble;
pub use leadership::LinkId;
pub use lineage::Loss;
pub use membership::Membership;
pub use peer::{LogState, Peer, PeerOptions, Phase, half_tick};

#[cfg(test)]
mod exhaustive;
#[cfg(test)]
mod harness;
#[cfg(test)]
mod scenarios;
#[cfg(test)]
mod tests;
