//! Schedules the multiRead and getEphemerals requests that exceed one slice, and sends their replies.
//!
//! Such a reply reflects the tree at its last slice. The events of earlier changes are sent as usual, and so precede it
//! (R3).
//!
//! **Invariants**: a worker executes one such request at a time, in the order of arrival unless one waits for memory;
//! the requests behind it on its connection wait; no delivery comes between its last slice and its reply.
//!
//! **Not here**: the slices ([`super::multi_read`], [`super::ephemerals`]), getChildren ([`super::long_lists`]).

use super::attribution::REPLY_HEADER_BYTES;
use super::conn::Phase;
use super::connections::Connections;
use super::ephemerals::EphemeralScan;
use super::large_reads::{LARGE, LargeReads, Share};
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
use std::collections::VecDeque;
use std::time::Duration;

/// The request of a long read, and its result so far.
pub(super) enum Query {
    Multi(Box<MultiRead>),
    Ephemerals(EphemeralScan),
}

impl Query {
    fn step(&mut self, view: &View<'_>, limits: SliceLimits) -> Result<Progress, ErrorCode> {
        match self {
            Query::Multi(multi) => multi.step(view, limits),
            Query::Ephemerals(scan) => scan.step(view, limits),
        }
    }

    /// About the size of its result so far.
    fn bytes(&self) -> usize {
        match self {
            Query::Multi(multi) => multi.payload(),
            Query::Ephemerals(scan) => scan.encoded_len(),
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

struct LongRead {
    slot: u32,
    query: Query,
    /// Its share of the budget for replies, once it is large.
    share: Option<Share>,
    /// Its right to an oversized reply, once it needs that.
    oversized: Option<Share>,
    /// It has given up the share of its request, while it waited for that right.
    has_released_request: bool,
    /// How its last slice ended, and the zxid of the tree at that time.
    outcome: Option<(Result<Progress, ErrorCode>, Zxid)>,
}

impl LongRead {
    fn has_share(&self) -> bool {
        self.share.is_some() || self.oversized.is_some()
    }

    fn can_continue(&self) -> bool {
        self.share.iter().chain(&self.oversized).all(Share::is_granted)
    }
}

/// The long reads of one worker. Only the first one has begun, and those directly behind it that have requested a
/// share.
#[derive(Default)]
pub(super) struct LongReads {
    queue: VecDeque<LongRead>,
}

impl LongReads {
    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Returns true if there is a read that does not wait for its share.
    pub(super) fn can_continue(&self) -> bool {
        self.queue.iter().any(LongRead::can_continue)
    }

    pub(super) fn has_share(&self) -> bool {
        self.queue.iter().any(LongRead::has_share)
    }

    pub(super) fn push(&mut self, slot: u32, query: Query) {
        self.queue.push_back(LongRead {
            slot,
            query,
            share: None,
            oversized: None,
            has_released_request: false,
            outcome: None,
        });
    }

    /// Moves the first read that can continue to the front, and returns it.
    fn schedule_next(&mut self) -> Option<&mut LongRead> {
        let index = self.queue.iter().position(LongRead::can_continue)?;
        let read = self.queue.remove(index)?;
        self.queue.push_front(read);
        self.queue.front_mut()
    }

    /// Drops the request of a connection that is gone.
    pub(super) fn close(&mut self, slot: u32) {
        self.queue.retain(|read| read.slot != slot);
    }

    pub(super) fn on_change(&mut self, change: ChangeRef<'_>) {
        for (index, read) in self.queue.iter_mut().enumerate() {
            let has_begun = index == 0 || read.has_share();
            if !has_begun {
                break;
            }

            match &mut read.query {
                Query::Multi(multi) => multi.on_change(change),
                Query::Ephemerals(scan) => scan.on_change(change),
            }
        }
    }

    /// Executes one slice of the first long read, if there is one.
    pub(super) fn step(
        &mut self,
        tree: &Tree,
        access: &Authorizer,
        limits: SliceLimits,
        conns: &Connections,
        watches: &mut Watches,
        large_reads: &mut LargeReads,
    ) {
        let Some(read) = self.schedule_next() else { return };
        let conn = &conns[read.slot];
        let progress = match conn.phase {
            Phase::Open(session) => {
                let view = View { tree, access, who: &conn.identities, session };
                read.query.step(&view, limits)
            }
            _ => Ok(Progress::Lost),
        };

        if progress == Ok(Progress::Complete)
            && let Query::Multi(multi) = &read.query
        {
            multi.set_watches(watches, read.slot);
        }

        if progress == Err(ErrorCode::MarshallingError)
            && let Query::Multi(multi) = &mut read.query
            && read.oversized.is_none()
        {
            multi.allow_oversized(tree.bytes());
            let share = read.oversized.insert(large_reads.request_oversized());
            if !share.is_granted() {
                // It may wait for a slow client, so it keeps no memory from the others.
                multi.restart();
                read.share = None;
                read.has_released_request = true;
                large_reads.answered(read.slot);
            }
            return;
        }

        let is_finished = progress != Ok(Progress::Partial);
        read.outcome = is_finished.then(|| (progress, tree.last_applied()));
        if !is_finished && read.query.bytes() > LARGE && read.share.is_none() {
            read.share = Some(large_reads.request_reply());
        }
    }

    /// Answers the read that [`LongReads::step`] has completed, if any.
    pub(super) fn finish(&mut self, conns: &mut Connections, large_reads: &mut LargeReads, now: Duration) {
        let finished = self.queue.pop_front_if(|read| read.outcome.is_some());
        let Some(LongRead { slot, query, share, oversized, has_released_request, outcome: Some((progress, zxid)) }) =
            finished
        else {
            return;
        };

        if !has_released_request {
            large_reads.answered(slot);
        }
        if let Some(share) = oversized.or(share) {
            large_reads.sends(slot, share, query.bytes());
        }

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
