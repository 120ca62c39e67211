//! The messages between a learner and its leader, as the state machines produce and consume them.
//!
//! **Not here**: the encoding ([`corral_proto::peer::packet`]); links, which keep messages in order.

use bytes::Bytes;
use corral_engine::txnlog::RecordRun;
use corral_proto::IdList;
use corral_proto::Zxid;
use corral_proto::identity::encode_ids;
use corral_proto::peer::PacketKind;
use std::time::Duration;

/// A packet to send, or one that was received. The data of a proposal is a slice of the memory that the log
/// writes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Message {
    /// The packet type.
    pub kind: PacketKind,
    /// The transaction or epoch that the packet refers to. Its meaning depends on `kind`.
    pub zxid: Zxid,
    /// The payload. `None` if the packet has none.
    pub data: Option<Bytes>,
    /// An encoded [`IdList`]: the identities of the client whose request is forwarded, or an [`Extension`].
    pub auth: Option<Bytes>,
    /// Bytes of memory that `data` keeps allocated. For a slice of a log batch this includes its share of the
    /// batch's header and padding.
    pub charge: usize,
}

/// A number that only Corral members read. It travels in a packet's list of identities, which Apache's members and
/// earlier releases ignore in these packets, so it needs no negotiation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extension {
    /// In `ACKEPOCH`: the real end of the log of a learner that reports an empty one to get a snapshot.
    LogEnd,
    /// In `NEWLEADER`: the digest of the leader's tree after the last transaction committed before it.
    TreeDigest,
    /// In a learner's `PING` and its `ACK` of an epoch: its clock in µs. In a leader's `PING`: the newest of these.
    Stamp,
    /// In a learner's `ACK` of an epoch: it has ignored the leader's configuration, because it has
    /// `reconfigEnabled=false`.
    StaticMembers,
    /// In an observer master's `PING`, which is then no heartbeat: the id of a session that has left this observer.
    SessionMoved,
    /// In `NEWLEADER`: the feature flags of ClickHouse Keeper whose writes the learner may forward.
    KeeperFeatures,
    /// In `NEWLEADER`: the sender lets only one connection write for a session, even if that has not been resumed.
    FencesSessions,
    /// In a `PING` that is no heartbeat: the id of the member that shall lead next.
    Successor,
    /// In `NEWLEADER`: the sender confirms reports of active sessions. In a learner's `ACK` of an epoch: it answers
    /// clients only while such a confirmation lasts. The value is the sender's tick in milliseconds.
    SessionLeases,
    /// In a learner's `PING` that is no heartbeat: the report of active sessions ends here, and needs a confirmation.
    Report,
    /// In the `PING` that confirms the oldest report, and is no heartbeat: the zxid that must be applied first.
    Confirmation,
    /// In a leader's heartbeat: all members that may be serving have [`Extension::SessionLeases`].
    OnlySessionLeases,
    /// In an observer master's `PING` that is no heartbeat: one of its observers lacks [`Extension::SessionLeases`].
    OlderObserver,
    /// In `ACKEPOCH`: the learner holds clients, which a snapshot would disconnect.
    HoldsClients,
}

/// The field in the `ACK` of an epoch from a learner that takes part in early elections.
pub(crate) const SUSPECTS: &str = "corral-suspects";

/// The field in a leader's periodic `PING` with the µs of silence after which the learner suspects it. Zero turns the
/// early election off.
pub(crate) const SUSPICION_TIMEOUT: &str = "corral-suspicion-timeout";

/// The field in the same `PING` with the µs since the leader has last received something on this link, if that is long.
pub(crate) const UNHEARD: &str = "corral-unheard";

/// The field beside [`Extension::Successor`] with the µs for which the learner waits for that member.
pub(crate) const SUCCESSOR_TIMEOUT: &str = "corral-successor-timeout";

/// The field in the `ACK` of an epoch from a learner that understands [`Extension::Successor`].
pub(crate) const TAKES_TRANSFERS: &str = "corral-takes-transfers";

/// The field in a follower's `ACK` of an epoch that asks the leader for its acknowledgements
/// ([`crate::ZabPeer::enable_early_commit`]).
pub(crate) const EARLY_COMMIT: &str = "corral-early-commit";

/// The field in the `ACKEPOCH` of a follower that commits early, if its log has all that it has acknowledged in this
/// epoch.
pub(crate) const INTACT_LOG: &str = "corral-intact-log";

/// The field with a proposal that a follower may have committed early. After `UPTODATE`, the learner serves only once
/// it has applied that.
pub(crate) const SERVE_FROM: &str = "corral-serve-from";

/// The field in a leader's `PING` with a newer stamp than [`Extension::Stamp`]. It counts once the learner has applied
/// [`SERVE_FROM`].
pub(crate) const CONDITIONAL_STAMP: &str = "corral-held-stamp";

/// The field in the `ACKEPOCH` of a learner that verifies a [`PREFIX_CRC`].
pub(crate) const CHECKS_TRUNC: &str = "corral-checks-trunc";

/// The field in a `TRUNC` across epochs, with the CRC-32C of the last record to keep.
pub(crate) const PREFIX_CRC: &str = "corral-prefix-crc";

/// The field in a learner's `REVALIDATE` with the newest zxid that the client has seen.
const LAST_SEEN: &str = "corral-last-seen";

impl Extension {
    fn scheme(self) -> &'static str {
        match self {
            Extension::LogEnd => "corral-log-end",
            Extension::TreeDigest => "corral-digest",
            Extension::Stamp => "corral-stamp",
            Extension::StaticMembers => "corral-static-members",
            Extension::SessionMoved => "corral-session-moved",
            Extension::KeeperFeatures => "corral-keeper-features",
            Extension::FencesSessions => "corral-fences-sessions",
            Extension::Successor => "corral-successor",
            Extension::SessionLeases => "corral-session-leases",
            Extension::Report => "corral-report",
            Extension::Confirmation => "corral-confirmation",
            Extension::OnlySessionLeases => "corral-only-session-leases",
            Extension::OlderObserver => "corral-older-observer",
            Extension::HoldsClients => "corral-holds-clients",
        }
    }
}

impl Message {
    /// The zxid of a `PING` that only carries something for a Corral member.
    pub const NO_HEARTBEAT: Zxid = Zxid(-1);

    /// A received packet. Its data has its own memory.
    pub fn new(kind: PacketKind, zxid: Zxid, data: Option<Bytes>) -> Message {
        let charge = data.as_ref().map_or(0, Bytes::len);
        Message { kind, zxid, data, auth: None, charge }
    }

    /// A packet without data. `zxid` is a transaction or the start of an epoch.
    pub fn about(kind: PacketKind, zxid: Zxid) -> Message {
        Message::new(kind, zxid, None)
    }

    /// A packet with data.
    pub fn with(kind: PacketKind, zxid: Zxid, data: impl Into<Bytes>) -> Message {
        Message::new(kind, zxid, Some(data.into()))
    }

    /// A packet with the bytes of a run.
    pub(crate) fn carrying(kind: PacketKind, run: &RecordRun) -> Message {
        Message { kind, zxid: run.first(), data: Some(run.bytes().clone()), auth: None, charge: run.held() }
    }

    /// A `PING` that is no heartbeat, and only carries this extension.
    pub fn notice(extension: Extension, value: u64) -> Message {
        Message::about(PacketKind::Ping, Message::NO_HEARTBEAT).with_extension(extension, value)
    }

    /// Returns true for a `PING` that does more than carry something.
    pub fn is_heartbeat(&self) -> bool {
        self.kind == PacketKind::Ping && self.zxid != Message::NO_HEARTBEAT
    }

    /// The same packet with one more extension.
    pub fn with_extension(self, extension: Extension, value: u64) -> Message {
        self.with_number(extension.scheme(), value)
    }

    /// The same `REVALIDATE`, with the newest zxid that the client has seen.
    pub fn with_last_seen(self, seen: Zxid) -> Message {
        self.with_number(LAST_SEEN, seen.0 as u64)
    }

    /// The zxid of [`Message::with_last_seen`]. Zero if the learner runs ZooKeeper or an earlier release.
    pub fn last_seen(&self) -> Zxid {
        Zxid(self.number(LAST_SEEN).unwrap_or(0) as i64)
    }

    /// The same packet with one more numeric field.
    pub(crate) fn with_number(self, name: &str, value: u64) -> Message {
        self.with_field(name, &format!("{value:x}"))
    }

    /// The same packet with one more field, which has a duration.
    pub(crate) fn with_duration(self, name: &str, value: Duration) -> Message {
        self.with_number(name, value.as_micros() as u64)
    }

    /// The value that [`Message::with_duration`] has added.
    pub(crate) fn duration(&self, name: &str) -> Option<Duration> {
        self.number(name).map(Duration::from_micros)
    }

    /// The same packet with one more entry in its list of identities.
    pub fn with_field(self, name: &str, value: &str) -> Message {
        let mut fields = Vec::new();
        if let Some(encoded) = &self.auth
            && let Ok(existing) = IdList::from_encoded(encoded)
        {
            fields.extend(existing.iter());
        }
        fields.push((name, value));

        let encoded = encode_ids(fields.into_iter());
        Message { auth: Some(encoded.into()), ..self }
    }

    /// The value of an extension. `None` if the sender has not added it.
    pub fn extension(&self, extension: Extension) -> Option<u64> {
        self.number(extension.scheme())
    }

    /// The value that [`Message::with_number`] has added.
    pub(crate) fn number(&self, name: &str) -> Option<u64> {
        u64::from_str_radix(self.field(name)?, 16).ok()
    }

    /// The value that [`Message::with_field`] has added.
    pub fn field(&self, name: &str) -> Option<&str> {
        let mut ids = IdList::from_encoded(self.auth.as_deref()?).ok()?.iter();
        Some(ids.find(|(scheme, _)| *scheme == name)?.1)
    }

    /// The data. Empty if there is none.
    pub fn bytes(&self) -> &[u8] {
        self.data.as_deref().unwrap_or_default()
    }
}

/// The highest epoch allowed. An `ACKEPOCH` carries the epoch as an `i32`.
#[doc(hidden)]
pub const EPOCH_MAX: u32 = i32::MAX as u32 - 1;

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
