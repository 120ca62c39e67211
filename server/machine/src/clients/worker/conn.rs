//! The state of one client connection.

use super::accounts::{MemoryUse, SMALL};
use super::attribution::{Requester, SampledMultis};
use super::extended_writes::ExtendedWrite;
use super::incoming::Incoming;
use super::piggyback::WritesInFlight;
use super::queue::ByteQueue;
use super::session_lease::SessionLease;
use super::withheld::WithheldWatches;
use crate::budget::{Bounds, Budget, BudgetState};
use crate::clients::watch_filter::FilterKey;
use crate::requests::goes_to_replica;
use crate::requests::identity::Identities;
use crate::requests::session::ConnId;
use crate::stages::TimedWrite;
use crate::stages::client::Client;
use crate::stages::distribution::Tally;
use corral_engine::Tree;
use corral_net::sasl::Acceptor;
use corral_net::split_frames;
use corral_proto::{OpCode, SessionId, Xid, Zxid};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// Upper bound for the reads that go along with one write.
const READS_MAX: usize = 64;

/// How far the login of a connection is.
#[derive(Debug, Default)]
pub(super) enum Login {
    #[default]
    None,
    /// The client has a token, or another thread has the acceptor.
    Begun(Option<Box<Acceptor>>),
    /// It was successful. There is no second one.
    Over,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Phase {
    /// No handshake yet.
    New,
    /// The handshake waits, because the replica cannot take it now. Nothing is read until that is done.
    Queued,
    /// The handshake waits for the replica, and nothing is read until it has answered. `read_only` is the
    /// flag from the handshake, or `None` if the client does not know it.
    Opening {
        read_only: Option<bool>,
        is_renewal: bool,
        /// The negotiated timeout, without a mark.
        timeout_ms: i32,
    },
    /// The connection belongs to this session.
    Open(SessionId),
    /// No more requests are read or answered. The connection is closed when all output is sent.
    Closing,
}

/// A request without a reply.
#[derive(Debug)]
pub(super) enum PendingRequest {
    /// The replica has the request.
    Sent {
        xid: Xid,
        since: Duration,
        bytes: usize,
        /// An extended write has an entry in [`Conn::extended_writes`].
        kind: RequestKind,
    },
    /// The request waits for earlier requests or for capacity in the replica's queue. Its frame is in
    /// [`Conn::frames`].
    Queued {
        xid: Xid,
        /// `None` if no such operation exists.
        op: Option<OpCode>,
        since: Duration,
        bytes: usize,
        /// Whether it can go to the replica before earlier requests are answered.
        kind: RequestKind,
    },
    /// A step of the client's login runs elsewhere, or a long read is executed for it. There is no request before it,
    /// and those behind it wait.
    Deferred { xid: Xid, since: Duration, bytes: usize },
}

impl PendingRequest {
    pub(super) fn bytes(&self) -> usize {
        let (PendingRequest::Sent { bytes, .. }
        | PendingRequest::Queued { bytes, .. }
        | PendingRequest::Deferred { bytes, .. }) = self;
        *bytes
    }

    /// The request itself, which is queued at the beginning of `frames`.
    pub(super) fn incoming<'a>(&self, frames: &'a [u8]) -> Incoming<'a> {
        let PendingRequest::Queued { xid, op, .. } = *self else { unreachable!("the replica has it") };
        Incoming { xid, op, frame: split_frames(frames).next().expect("its frame is queued") }
    }
}

/// The replies to writes that a connection's socket has not taken yet.
#[derive(Debug)]
pub struct UnsentReplies {
    /// When the oldest one was applied.
    pub applied: Duration,
    pub count: u64,
    /// The slowest of these writes, if it was also the slowest one of its core in its step.
    pub slowest: Option<Box<TimedWrite>>,
}

/// How a request can pass earlier requests of its connection that have no reply yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestKind {
    /// A write. It goes to the replica and takes the reads before it along.
    Write,
    /// A sent write that has turned out to use an extension of ClickHouse Keeper.
    ExtendedWrite,
    /// A `sync`. It goes to the replica.
    Sync,
    /// A read. It can go along with a write if its reply is small.
    Read { sets_watch: bool },
    /// Any other request. It waits for its turn.
    Other,
    /// It is too short for a request. When its turn comes, the connection is closed.
    Unreadable,
    /// Not a request, but the handshake.
    Handshake,
}

impl RequestKind {
    /// The kind of a request that the replica must answer. `None` for all others.
    #[inline]
    pub(super) fn for_replica(request: Incoming<'_>) -> Option<RequestKind> {
        let op = request.op.filter(|op| goes_to_replica(*op))?;
        Some(if op == OpCode::Sync { RequestKind::Sync } else { RequestKind::Write })
    }
}

/// The counters of a connection that `cons` and `stat` show.
#[derive(Clone, Copy, Debug)]
pub struct ConnCounters {
    pub received: u64,
    pub sent: u64,
    /// Latencies of all requests in µs, from reading each to its reply.
    pub latency: Tally,
    /// When the last reply was made, measured from the server's start. Zero after a reset.
    pub last_at: Duration,
    /// When the client's newest request came, or when its session was opened here. No reset changes it: it tells how
    /// long the client has been silent.
    pub active_at: Duration,
    /// Latency of the last request in µs.
    pub last_us: u64,
    pub last_op: Option<OpCode>,
    pub last_xid: Xid,
    /// The highest zxid in a reply so far. It never goes back.
    pub last_zxid: Zxid,
}

impl ConnCounters {
    #[inline]
    pub(super) fn answered(&mut self, now: Duration, us: u64, op: OpCode, xid: Xid, zxid: Zxid) {
        self.sent += 1;
        self.last_at = now;
        self.latency.add(us);
        self.last_us = us;
        self.last_op = Some(op);
        self.last_xid = xid;
        self.last_zxid = zxid.max(self.last_zxid);
    }

    /// Resets all counters except what the server decides by: the zxid that the client has seen, and when it was
    /// active.
    pub(super) fn reset(&mut self) {
        *self = ConnCounters { last_zxid: self.last_zxid, active_at: self.active_at, ..ConnCounters::default() };
    }
}

impl Default for ConnCounters {
    fn default() -> ConnCounters {
        ConnCounters {
            received: 0,
            sent: 0,
            latency: Tally::default(),
            last_at: Duration::ZERO,
            active_at: Duration::ZERO,
            last_us: 0,
            last_op: None,
            last_xid: Xid(-1),
            last_zxid: Zxid(-1),
        }
    }
}

#[derive(Debug)]
pub(super) struct Conn {
    pub(super) generation: u32,
    pub(super) phase: Phase,
    pub(super) session: Option<(SessionId, i32)>,
    /// The client's identities, as far as the handled requests have proved them.
    pub(super) identities: Identities,
    pub(super) login: Login,
    /// Output that the socket has not taken yet.
    pub(super) out: ByteQueue,
    /// The replies to writes in `out`.
    pub(super) unsent: Option<UnsentReplies>,
    /// With this many bytes in `out`, the connection's requests wait.
    answers_max: usize,
    /// Upper bound for the bytes of events in `out`.
    pub(super) events: Budget,
    /// The restored watches that wait for the client to log in.
    pub(super) withheld: WithheldWatches,
    /// A queued request could continue, but the client has too many unread replies.
    pub(super) waits_to_be_read: bool,
    /// Requests without a reply, in order: first the sent ones, then the queued ones.
    pub(super) waiting: VecDeque<PendingRequest>,
    /// How many requests in `waiting` were sent, and how many of those are reads.
    pub(super) sent: usize,
    pub(super) reads_sent: usize,
    /// The last of them is a `closeSession`. Nothing follows it, because the leader may answer it late.
    pub(super) has_sent_close: bool,
    /// Its output ends with a reply after which the client gives up its session: to `closeSession`, or a failed login.
    pub(super) has_final_reply: bool,
    /// A frame for each sent request, with the beginning of its first path.
    pub(super) sent_paths: ByteQueue,
    pub(super) sampled_multis: SampledMultis,
    /// The watches that the piggybacked reads among them will set, in order.
    pub(super) expected_watches: VecDeque<FilterKey>,
    /// See [`Requester::cached`].
    pub(super) described: Option<(usize, Arc<Client>)>,
    /// The sent requests that are not reads.
    pub(super) writes_in_flight: WritesInFlight,
    /// For the audit log, the client's identities and the body of each sent write.
    pub(super) audited: VecDeque<(Identities, Box<[u8]>)>,
    /// The sent writes whose replies must be translated.
    pub(super) extended_writes: VecDeque<ExtendedWrite>,
    /// The client has read the feature flags, so its multiRead requests get Keeper's replies and limits.
    pub(super) expects_keeper: bool,
    /// The frames of the queued requests.
    pub(super) frames: ByteQueue,
    pub(super) budget: Budget,
    /// Length of the frame of which only a part has arrived. 0 if there is none.
    pub(super) receiving: usize,
    pub(super) usage: MemoryUse,
    /// The session was active since the last report.
    pub(super) is_active: bool,
    /// The reply to the handshake has an automatic password, and the client has not shown yet that it has received it.
    pub(super) awaits_mark: bool,
    pub(super) opened_at: Duration,
    /// `None` unless its session is global.
    pub(super) lease: Option<SessionLease>,
    /// A reply was added to `out` since its lease last allowed output.
    pub(super) has_new_reply: bool,
    /// Its output waits for a new lease.
    pub(super) awaits_lease: bool,
    /// Its socket has not taken all that it was last offered.
    pub(super) is_socket_full: bool,
    pub(super) dirty: bool,
    pub(super) counters: ConnCounters,
}

impl Conn {
    pub(super) fn new(generation: u32, who: Identities, bounds: &Bounds) -> Conn {
        Conn {
            generation,
            phase: Phase::New,
            session: None,
            identities: who,
            login: Login::default(),
            out: ByteQueue::default(),
            unsent: None,
            answers_max: bounds.replies,
            events: Budget::new(bounds.events),
            withheld: WithheldWatches::new(bounds.events),
            waits_to_be_read: false,
            waiting: VecDeque::new(),
            sent: 0,
            reads_sent: 0,
            has_sent_close: false,
            has_final_reply: false,
            sent_paths: ByteQueue::default(),
            sampled_multis: SampledMultis::default(),
            expected_watches: VecDeque::new(),
            described: None,
            writes_in_flight: WritesInFlight::default(),
            audited: VecDeque::new(),
            extended_writes: VecDeque::new(),
            expects_keeper: false,
            frames: ByteQueue::default(),
            budget: Budget::new(bounds.requests),
            receiving: 0,
            usage: MemoryUse::default(),
            is_active: false,
            awaits_mark: false,
            opened_at: Duration::ZERO,
            lease: None,
            has_new_reply: false,
            awaits_lease: false,
            is_socket_full: false,
            dirty: false,
            counters: ConnCounters::default(),
        }
    }

    pub(super) fn id(&self, core: u16, slot: u32) -> ConnId {
        ConnId { core, slot, generation: self.generation }
    }

    pub(super) fn requester(&mut self) -> Requester<'_> {
        let session = self.session.map_or(SessionId::NONE, |(session, _)| session);
        Requester { session, identities: &self.identities, cached: &mut self.described }
    }

    /// The index of the queued request that may be handled next. If the replica has no request of this connection, that
    /// is the first one. Otherwise it is the next request for the replica, unless too many reads are before it.
    pub(super) fn next_queued(&self) -> Option<usize> {
        if self.has_unread_replies() || !matches!(self.phase, Phase::Open(_)) {
            return None;
        }
        if self.sent == 0 {
            return matches!(self.waiting.front()?, PendingRequest::Queued { .. }).then_some(0);
        }

        let mut queued = self.waiting.range(self.sent..).take(READS_MAX + 1);
        let reads = queued.position(|queued| {
            matches!(queued, PendingRequest::Queued { kind: RequestKind::Write | RequestKind::Sync, .. })
        })?;
        Some(self.sent + reads)
    }

    pub(super) fn queued_at(&self, index: usize) -> Incoming<'_> {
        let PendingRequest::Queued { xid, op, .. } = self.waiting[index] else { unreachable!("the replica has it") };
        Incoming {
            xid,
            op,
            frame: split_frames(self.frames.rest()).nth(index - self.sent).expect("its frame is queued"),
        }
    }

    /// Returns true if the request at `index` may be sent while earlier ones have no reply. That requires that the
    /// queued requests before it can be piggybacked on it, which only the tree can show, and that each
    /// `is_admitted`.
    pub(super) fn may_pass(
        &self,
        tree: Option<&Tree>,
        index: usize,
        kind: RequestKind,
        is_admitted: impl Fn(&Tree, Incoming<'_>) -> bool,
    ) -> bool {
        if self.has_sent_close {
            return false;
        }
        let read_count = index - self.sent;
        if read_count == 0 {
            return true;
        }

        let Some(tree) = tree else { return false };
        let has_space = self.reads_sent + read_count <= READS_MAX && !self.has_unread_replies();
        if self.sent == 0 || kind != RequestKind::Write || !has_space {
            return false;
        }

        let mut queued = self.waiting.range(self.sent..index).zip(split_frames(self.frames.rest()));
        queued.all(|(request, frame)| self.piggybacked(request, frame).is_some_and(|read| is_admitted(tree, read)))
    }

    /// A queued request, if it is a read whose reply the writes in flight cannot make large.
    fn piggybacked<'a>(&self, request: &PendingRequest, frame: &'a [u8]) -> Option<Incoming<'a>> {
        let PendingRequest::Queued { kind: RequestKind::Read { .. }, xid, op: Some(op), .. } = *request else {
            return None;
        };
        (!self.writes_in_flight.may_enlarge_reply(op)).then_some(Incoming { xid, op: Some(op), frame })
    }

    /// Marks the queued reads before `index` as sent. Returns their bytes, without the length fields.
    pub(super) fn piggyback_reads(&mut self, index: usize) -> usize {
        let mut total_bytes = 0;
        for request in self.waiting.range_mut(self.sent..index) {
            let PendingRequest::Queued { xid, since, bytes, kind, .. } = *request else {
                unreachable!("sent requests are in front")
            };
            *request = PendingRequest::Sent { xid, since, bytes, kind };
            total_bytes += bytes;
        }

        self.reads_sent += index - self.sent;
        total_bytes
    }

    /// Accounts for the reply to a sent request, which the caller has removed from `waiting`.
    pub(super) fn on_reply(&mut self, kind: RequestKind, bytes: usize) {
        self.sent -= 1;
        if matches!(kind, RequestKind::Read { .. }) {
            self.reads_sent -= 1;
        } else {
            self.writes_in_flight.remove(bytes);
        }
    }

    /// The client has sent a request that keeps its session alive. Returns true if that was the first one after a
    /// silence of more than half of the session's timeout.
    #[inline]
    pub(super) fn record_activity(&mut self, now: Duration) -> bool {
        let silence = now.saturating_sub(self.counters.active_at);
        let was_active = self.is_active;
        self.counters.active_at = now;
        self.is_active = true;

        let is_late = |(_, timeout_ms): (_, i32)| silence.as_millis() * 2 > timeout_ms.max(0) as u128;
        !was_active && (self.awaits_mark || self.session.is_some_and(is_late))
    }

    pub(super) fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.out.rest().is_empty()
    }

    /// The capacity of its queues in bytes.
    #[inline]
    pub(super) fn buffer_bytes(&self) -> usize {
        fn bytes<T>(queue: &VecDeque<T>) -> usize {
            queue.capacity() * size_of::<T>()
        }

        let requests = bytes(&self.waiting) + bytes(&self.audited) + bytes(&self.extended_writes);
        let paths = self.sent_paths.capacity() + self.sampled_multis.0.capacity();
        requests + self.out.capacity() + self.frames.capacity() + paths
    }

    pub(super) fn shrink(&mut self) {
        self.out.shrink();
        self.frames.shrink();
        self.sent_paths.shrink();
        self.sampled_multis.0.shrink();
        self.waiting.shrink_to_fit();
        self.audited.shrink_to_fit();
        self.extended_writes.shrink_to_fit();
    }

    /// The budgets of the client, with its upper bounds.
    pub(super) fn budgets_for_client(&self) -> [BudgetState; 3] {
        [self.budget.of("requests"), self.events.of("events"), self.withheld.budget_state()]
    }

    /// Returns true if the connection has requests that will still be answered. A handshake does not count: its client
    /// has to connect to another server anyway.
    pub(super) fn awaits_replies(&self) -> bool {
        matches!(self.phase, Phase::Open(_)) && !self.waiting.is_empty()
    }

    /// Returns true if the client has too many unread replies. Its requests then wait until it reads.
    #[inline]
    pub(super) fn has_unread_replies(&self) -> bool {
        self.out.rest().len() >= if self.usage.is_throttled { self.answers_max.min(SMALL) } else { self.answers_max }
    }
}
