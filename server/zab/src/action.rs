//! What a [`ZabPeer`](crate::ZabPeer) tells its driver to do.
//!
//! **Invariant**: the driver carries out actions in order. What one of them stores is durable before the next one
//! starts. The exception is [`Action::Append`], whose durability is reported later.

use crate::annex::Suspicion;
use crate::cause::ElectionCause;
use crate::dialect::Greeting;
use crate::leadership::LinkId;
use crate::log_range::LogRange;
use crate::membership::Membership;
use crate::message::Message;
use corral_engine::txnlog::RecordRun;
use corral_proto::peer::{Notification, PeerState};
use corral_proto::{ServerId, TreeDigest, Zxid};

/// A port on which a member accepts other members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PeerPort {
    /// For votes.
    Election,
    /// For learners, while the member leads.
    Quorum,
    /// For observers, while the member is a follower and an observer master (`observerMasterPort`).
    Observer,
}

/// An instruction to the driver of a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Send this notification to another member over the election port, with the text of the committed configuration.
    /// It may be lost.
    Notify(ServerId, Notification<'static>),
    /// Put this into the annex of the notifications from now on.
    ShowSuspicion(Option<Suspicion>),
    /// Connect to this port of a member. Report the result with [`ZabPeer::dialed`](crate::ZabPeer::dialed).
    Dial(ServerId, PeerPort),
    /// Close all links that were accepted, and accept learners on this port from now on, or on none.
    Listen(Option<PeerPort>),
    /// Send this packet over a link, [completed](Message::completed_by) with the driver's state.
    Send(LinkId, Message),
    /// Send `SNAP` and a snapshot of the tree over a link. The tree must have this transaction, and may have later
    /// ones. Then call [`ZabPeer::streamed`](crate::ZabPeer::streamed).
    Snapshot(LinkId, Zxid),
    /// Send a range of the log on disk over a link, and then call [`ZabPeer::streamed`](crate::ZabPeer::streamed). If
    /// it fails before anything was sent, call [`ZabPeer::log_lacks`](crate::ZabPeer::log_lacks), otherwise
    /// [`ZabPeer::log_failed`](crate::ZabPeer::log_failed).
    SendLogRange(LinkId, LogRange),
    /// Send what is queued on a link if that is possible at once, and close it, for this reason.
    Drop(LinkId, String),
    /// Store the promise never to follow the leader of an epoch before this one.
    Promise(u32),
    /// Store this epoch as the epoch of this member's history.
    AdoptEpoch(u32),
    /// Store this membership, and use its addresses from now on.
    StoreMembership(Membership),
    /// Append these valid transactions to the log. Then call [`ZabPeer::logged`](crate::ZabPeer::logged), and later
    /// [`ZabPeer::durable`](crate::ZabPeer::durable).
    Append(RecordRun),
    /// If [`ZabPeer::check_truncation`](crate::ZabPeer::check_truncation) allows it, truncate the log to this
    /// transaction and restore the tree from it. Then call
    /// [`ZabPeer::truncated`](crate::ZabPeer::truncated) or
    /// [`ZabPeer::truncation_refused`](crate::ZabPeer::truncation_refused).
    Truncate(Zxid),
    /// Load the snapshot of this transaction, which follows on this link. It replaces the tree, the snapshots and the
    /// log. Call [`ZabPeer::snapshot_arrived`](crate::ZabPeer::snapshot_arrived) before it is stored, and
    /// [`ZabPeer::loaded`](crate::ZabPeer::loaded) when it is durable.
    Load(LinkId, Zxid),
    /// Compare the tree after this transaction with the digest of the leader on this link. Then call
    /// [`ZabPeer::verified`](crate::ZabPeer::verified) or [`ZabPeer::diverged`](crate::ZabPeer::diverged).
    Verify(LinkId, Zxid, TreeDigest),
    /// Apply what is committed, and start to serve clients.
    Serve,
    /// Everything up to here is committed. Apply it, and call [`ZabPeer::applied`](crate::ZabPeer::applied). On a
    /// leader it may not be durable yet, because a quorum of others can be faster.
    Commit(Zxid),
    /// A packet about sessions or requests has arrived on this link. The driver handles it.
    Deliver(LinkId, Message),
    /// Stop for good, because another ensemble has replaced this one. This is the evidence.
    Retire(String),
    /// The role of the peer has changed.
    Transition(Transition),
    /// Another member has said something on which sessions or digests depend.
    Learn(PeerNews),
}

/// What a peer has learned about the kinds of other members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerNews {
    /// Its leader or observer master in this epoch has ended the synchronization with this greeting.
    Greeted(u32, Greeting),
    /// Its leader's heartbeat says whether it [excludes](crate::dialect::DriverState::excludes_zookeeper) that a
    /// ZooKeeper member is serving.
    ZooKeeperExcluded(bool),
    /// It has synchronized a ZooKeeper member, which is about to serve.
    ZooKeeperLearner,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transition {
    /// It has left its role, and serves no clients.
    Left,
    /// It leaves a leadership that was not established, because a voter that it needs looks for a leader again.
    Abandons,
    /// It has started an election.
    Looking(ElectionCause),
    /// An election or a reconfiguration has made this server the leader, and this is the peer's own state.
    Elected(ServerId, PeerState),
    /// It is connected to its leader over this link.
    Connected(LinkId),
    /// Its lease has ended, so it serves no clients until it has caught up.
    Stale,
}
