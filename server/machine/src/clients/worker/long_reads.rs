//! Schedules the multiRead and getEphemerals requests that exceed one slice, and sends their replies.
//!
//! Such a reply reflects the tree at its last slice. The events of earlier changes are sent as usual, and so precede it
//! (R3).
//!
//! **Invariants**: a worker executes one such request at a time, in the order of arrival; one that must wait for
//! memory begins again afterwards; the requests behind it on its connection wait; no delivery comes between its last
//! slice and its reply.
//!
//! **Not here**: the slices ([`super::multi_read`], [`super::ephemerals`]), getChildren ([`super::long_lists`]).

use super::attribution::REPLY_HEADER_BYTES;
use super::conn::Phase;
use super::connections::Connections;
use super::ephemerals::EphemeralScan;
use super::multi_read::MultiRead;
use super::reads::View;
use super::slices::SliceLimits;
use crate::clients::watch::Watches;
use crate::requests::authorizer::Authorizer;
use crate::requests::refusal::Refusal;
use corral_engine::Tree;
use corral_engine::tree::ChangeRef;
use corral_engine::tree::child_list::Progress;
use corral_proto::response::Response;
use corral_proto::{ErrorCode, Jute, OpCode, ReplyHeader, Zxid};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The most memory of a read beside twice that of the tree. A small request can name the same node thousands of times.
const BEYOND_TREE_MAX: usize = 129 << 20;
/// A slice ends when the reply has outgrown its reservation by this many bytes.
const UNRESERVED_MAX: usize = 1 << 20;

/// The request of a long read, and its result so far.
pub(super) enum Query {
    Multi(Box<MultiRead>),
    Ephemerals(EphemeralScan),
}

impl Query {
    fn step(&mut self, view: &View<'_>, limits: SliceLimits, memory_max: usize) -> Result<Progress, ErrorCode> {
        match self {
            Query::Multi(multi) => multi.step(view, limits, memory_max),
            Query::Ephemerals(scan) => Ok(scan.step(view, limits)),
        }
    }

    fn memory(&self) -> usize {
        match self {
            Query::Multi(multi) => multi.memory(),
            Query::Ephemerals(scan) => scan.memory(),
        }
    }

    fn restart(&mut self) {
        match self {
            Query::Multi(multi) => multi.restart(),
            Query::Ephemerals(scan) => scan.restart(),
        }
    }

    fn op(&self) -> OpCode {
        match self {
            Query::Multi(multi) => multi.op(),
            Query::Ephemerals(_) => OpCode::GetEphemerals,
        }
    }

    /// Encodes the reply to a complete query.
    pub(super) fn answer(
        &self,
        conns: &mut Connections,
        now: Duration,
        since: Duration,
        slot: u32,
        header: ReplyHeader,
    ) {
        let (bytes, error) = match self {
            Query::Multi(multi) => (multi.encoded_len(), multi.error()),
            Query::Ephemerals(scan) => (scan.encoded_len(), None),
        };

        let (conn, spare_buffers) = conns.with_spare_buffers(slot);
        spare_buffers.lend(&mut conn.out, bytes);
        conn.out.put_frame(|out| {
            let zxid = conn.withheld.shown(header.zxid);
            ReplyHeader { xid: header.xid, zxid, error: error.map_or(0, ErrorCode::code) }.encode(out);
            out.reserve(bytes);
            match self {
                Query::Multi(multi) => multi.encode(out),
                Query::Ephemerals(scan) => scan.encode(out),
            }
        });
        conns.measure_reply(REPLY_HEADER_BYTES + bytes);
        conns.count_answer(now, since, slot, self.op(), header.xid, header.zxid);

        let Query::Multi(multi) = self else { return conns.attribute_read(now, slot, self.op(), &[], bytes) };
        for (op, path, result) in multi.parts() {
            conns.attribute_read(now, slot, op, path.as_bytes(), result.unwrap_or(0));
            if let Err(error) = result {
                conns.attribute_error(now, slot, op, path.as_bytes(), error);
            }
        }
    }
}

/// The long reads of one worker, each with its connection. Only the first one has begun.
#[derive(Default)]
pub(super) struct LongReads {
    queue: VecDeque<(u32, Query)>,
    /// Those that wait for memory.
    blocked: BTreeMap<u32, Query>,
    /// How the last slice of the first one has ended, and the zxid of the tree at that time.
    outcome: Option<(Result<Progress, ErrorCode>, Zxid)>,
}

impl LongReads {
    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty() && self.blocked.is_empty()
    }

    pub(super) fn can_continue(&self) -> bool {
        !self.queue.is_empty()
    }

    pub(super) fn push(&mut self, slot: u32, query: Query) {
        self.queue.push_back((slot, query));
    }

    /// A connection has got the memory for which it has waited.
    pub(super) fn resume(&mut self, slot: u32) {
        self.queue.extend(self.blocked.remove_entry(&slot));
    }

    /// Drops the request of a connection that is gone.
    pub(super) fn close(&mut self, slot: u32) {
        self.queue.retain(|(own, _)| *own != slot);
        self.blocked.remove(&slot);
    }

    pub(super) fn on_change(&mut self, change: ChangeRef<'_>) {
        match self.queue.front_mut() {
            Some((_, Query::Multi(multi))) => multi.on_change(change),
            Some((_, Query::Ephemerals(scan))) => scan.on_change(change),
            None => {}
        }
    }

    /// Executes one slice of the first long read, if there is one.
    pub(super) fn step(
        &mut self,
        tree: &Tree,
        access: &Authorizer,
        limits: SliceLimits,
        conns: &mut Connections,
        watches: &mut Watches,
    ) {
        let Some(&mut (slot, ref mut query)) = self.queue.front_mut() else { return };
        let conn = &conns[slot];
        let mut progress = match conn.phase {
            Phase::Open(session) => {
                let view = View { tree, access, who: &conn.identities, session };
                query.step(&view, limits, conn.usage.reply + UNRESERVED_MAX)
            }
            _ => Ok(Progress::Lost),
        };

        // The length of a frame is a signed 32-bit number, and the reply is half of the memory.
        let memory_max = (BEYOND_TREE_MAX + 2 * tree.bytes() as usize).min(2 * (i32::MAX as usize - UNRESERVED_MAX));
        if query.memory() > memory_max.min(conns.charges.shares.oversized()) {
            progress = progress.and(Err(ErrorCode::MarshallingError));
        }
        if matches!(progress, Ok(Progress::Partial | Progress::Complete)) && !conns.grow_reply(slot, query.memory()) {
            query.restart();
            self.blocked.extend(self.queue.pop_front());
            return;
        }

        if progress == Ok(Progress::Complete)
            && let Query::Multi(multi) = query
        {
            multi.set_watches(watches, slot);
        }
        self.outcome = (progress != Ok(Progress::Partial)).then(|| (progress, tree.last_applied()));
    }

    /// Answers the read that [`LongReads::step`] has completed, if any.
    pub(super) fn finish(&mut self, conns: &mut Connections, now: Duration) {
        let Some((progress, zxid)) = self.outcome.take() else { return };
        let (slot, query) = self.queue.pop_front().expect("the first read has the outcome");

        let Some((xid, since)) = conns.end_deferral(slot) else { return };
        let header = ReplyHeader { xid, zxid, error: 0 };
        match progress {
            Ok(Progress::Complete) => query.answer(conns, now, since, slot, header),
            Ok(_) => conns.hang_up(slot),
            Err(error) => {
                conns.record_refusal(slot, Refusal::ReplyTooLong);
                let header = ReplyHeader { error: error.code(), ..header };
                conns.attribute_read(now, slot, query.op(), &[], 0);
                conns.answer(now, since, slot, query.op(), header, &Response::Empty);
            }
        }
    }
}
