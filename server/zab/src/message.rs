//! The messages between a learner and its leader, as the state machines produce and consume them.
//!
//! **Not here**: the encoding ([`corral_proto::peer::packet`]); what Corral adds to a packet ([`crate::dialect`]);
//! links, which keep messages in order.

use bytes::Bytes;
use corral_engine::txnlog::RecordRun;
use corral_proto::Zxid;
use corral_proto::peer::PacketKind;

/// A packet to send, or one that was received. The data of a proposal is a slice of the memory that the log
/// writes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Message {
    pub kind: PacketKind,
    /// The transaction or epoch that the packet refers to. Its meaning depends on `kind`.
    pub zxid: Zxid,
    pub data: Option<Bytes>,
    /// An encoded [`corral_proto::IdList`]: the identities of the client whose request is forwarded, or Corral's
    /// fields.
    pub auth: Option<Bytes>,
    /// Bytes of memory that `data` keeps allocated. For a slice of a log batch this includes its share of the
    /// batch's header and padding.
    pub charge: usize,
}

impl Message {
    /// A `PING` that is no heartbeat. It only carries something for a Corral member.
    pub const NOTICE: Message = Message { kind: PacketKind::Ping, zxid: Zxid(-1), data: None, auth: None, charge: 0 };

    /// A received packet. Its data has its own memory.
    pub fn new(kind: PacketKind, zxid: Zxid, data: Option<Bytes>) -> Message {
        let charge = data.as_ref().map_or(0, Bytes::len);
        Message { kind, zxid, data, auth: None, charge }
    }

    /// A packet without data. `zxid` is a transaction or the start of an epoch.
    pub fn about(kind: PacketKind, zxid: Zxid) -> Message {
        Message::new(kind, zxid, None)
    }

    pub fn with(kind: PacketKind, zxid: Zxid, data: impl Into<Bytes>) -> Message {
        Message::new(kind, zxid, Some(data.into()))
    }

    pub(crate) fn carrying(kind: PacketKind, run: &RecordRun) -> Message {
        Message { kind, zxid: run.first(), data: Some(run.bytes().clone()), auth: None, charge: run.held() }
    }

    pub fn is_heartbeat(&self) -> bool {
        self.kind == PacketKind::Ping && !self.is_notice()
    }

    pub fn is_notice(&self) -> bool {
        self.kind == PacketKind::Ping && self.zxid == Message::NOTICE.zxid
    }

    /// Returns true for the `ACK` of `NEWLEADER`, and for the one that repeats it after `UPTODATE`.
    pub(crate) fn acknowledges_epoch(&self) -> bool {
        self.kind == PacketKind::Ack && self.zxid.counter() == 0
    }

    /// The data. Empty if there is none.
    pub fn bytes(&self) -> &[u8] {
        self.data.as_deref().unwrap_or_default()
    }
}

/// The highest epoch allowed. An `ACKEPOCH` carries the epoch as an `i32`.
pub(crate) const EPOCH_MAX: u32 = i32::MAX as u32 - 1;

/// The epochs that a member has stored, and the end of its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct MemberEpochs {
    /// The newest epoch that it has promised (Apache's `acceptedEpoch`).
    pub accepted: u32,
    /// The epoch of the last leader whose history it has adopted (Apache's `currentEpoch`).
    pub current: u32,
    /// The newest transaction in its log.
    pub last: Zxid,
}
