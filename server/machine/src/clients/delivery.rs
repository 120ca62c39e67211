//! Results from the replica for the workers: replies, opened sessions, connections to close, and changes of
//! the tree.
//!
//! The replica makes one [`Delivery`] per worker and step, not one per message. All replies are encoded into
//! one buffer, and the workers share the list of changes.
//!
//! **Invariants**: a delivery is queued before the tree's write lock is released, so a worker that reads the
//! tree finds everything that led to this state in its queue; replies and changes are each in zxid order.

use super::changes::Changes;
use super::hold::{HoldLimits, ReleaseReason};
use super::watch::WatchKind;
use crate::requests::session::ConnId;
use crate::stages::TimedWrite;
use corral_proto::keeper::Features;
use corral_proto::{OpCode, SessionId, Xid, Zxid};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// The number of a worker's report of active sessions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReportNumber(u64);

impl ReportNumber {
    pub(super) fn next(self) -> ReportNumber {
        ReportNumber(self.0 + 1)
    }
}

/// The results of one step for one worker.
#[derive(Debug, Default)]
pub struct Delivery {
    /// The changes that some worker needs, if one of them may concern a watch or a long read of this one.
    pub changes: Option<Arc<Changes>>,
    /// Messages for connections of this worker, in order.
    pub items: Vec<Item>,
    /// The encoded replies. Each [`Item::Reply`] names its range.
    pub bytes: Vec<u8>,
    /// When these results were applied to the tree, measured from the server's start.
    pub applied: Duration,
    /// The slowest of the writes of this worker's clients that were applied in this step.
    pub slowest: Option<Box<TimedWrite>>,
}

/// A message for one connection, or for all.
#[derive(Debug)]
pub enum Item {
    /// The reply to a request.
    Reply {
        conn: ConnId,
        xid: Xid,
        op: OpCode,
        /// The zxid of the reply. The reply is sent after all events up to this zxid.
        zxid: Zxid,
        /// The range of the frame in [`Delivery::bytes`], including its length field.
        frame: Range<usize>,
        /// True for the last reply on the connection: its session was closed.
        last: bool,
    },
    /// The watch that the piggybacked read before this item has set.
    Watch {
        conn: ConnId,
        kind: WatchKind,
        /// The range of its path in [`Delivery::bytes`].
        path: Range<usize>,
    },
    /// The tree has the transaction for which the connection's handshake has waited.
    CaughtUp { conn: ConnId },
    /// The result of a handshake: the opened or renewed session, or `None` if there is no such session.
    Session {
        conn: ConnId,
        /// The session and its timeout in ms.
        opened: Option<(SessionId, i32)>,
    },
    /// The session of a connection is global, so it needs a lease from now on. This follows the result of its
    /// handshake, or the upgrade of a local session.
    Lease {
        conn: ConnId,
        /// By how much a lease outlasts a third of the session's timeout.
        slack: Duration,
        /// The time of the upgrade. Otherwise the lease begins with the handshake.
        upgraded_at: Option<Duration>,
    },
    /// This worker's reports of active sessions are confirmed up to this one.
    Confirmed(ReportNumber),
    /// The connection has lost its session and must be closed without another message.
    Close { conn: ConnId },
    /// This member stops serving, or serves in another way. All connections that have or request a session are
    /// closed.
    CloseAll { read_only: bool },
    /// This member has lost its leader or its leadership. Connections stay open, and get no further reply or event.
    Hold(HoldLimits),
    /// The hold is over, and the connections continue.
    Resume,
    /// A change of leader closes a connection.
    Release {
        /// The connection. `None` stands for all of them, and ends a hold.
        conn: Option<ConnId>,
        reason: ReleaseReason,
    },
    /// This member begins to serve, and offers these extensions of ClickHouse Keeper.
    Features(Features),
}

/// Upper bound for the items that a delivery preallocates.
const PREALLOCATED_ITEMS_MAX: usize = 1024;
/// The same for the bytes of its replies.
const PREALLOCATED_BYTES_MAX: usize = 128 << 10;

impl Delivery {
    /// Takes everything out, and keeps as much capacity. The next step is probably like this one, and growing means
    /// copying.
    pub(crate) fn take(&mut self) -> Delivery {
        let items = Vec::with_capacity(self.items.len().next_power_of_two().min(PREALLOCATED_ITEMS_MAX));
        let bytes = Vec::with_capacity(self.bytes.len().next_power_of_two().min(PREALLOCATED_BYTES_MAX));
        std::mem::replace(self, Delivery { items, bytes, ..Delivery::default() })
    }

    pub(crate) fn append(&mut self, later: Delivery) {
        let offset = self.bytes.len();
        self.bytes.extend_from_slice(&later.bytes);
        for mut item in later.items {
            if let Item::Reply { frame: range, .. } | Item::Watch { path: range, .. } = &mut item {
                *range = range.start + offset..range.end + offset;
            }
            self.items.push(item);
        }
    }
}
