//! Work that would make the writes of all clients wait if it were done at once. It is done in steps, or by another
//! thread, and a request that needs it is set aside meanwhile.
//!
//! **Invariant**: no request passes one of its connection that is set aside.
//!
//! **Not here**: the work itself ([`super::long_lists`], [`super::long_reads`], [`super::closing`], [`super::login`]).

use super::Worker;
use super::conn::{PendingRequest, Phase};
use super::ephemerals::EphemeralScan;
use super::incoming::Incoming;
use super::long_reads::Query;
use super::multi_read::MultiRead;
use corral_engine::Tree;
use corral_proto::{Request, Xid};
use std::time::Duration;

impl Worker {
    /// Returns true if [`Worker::run_long_work_slice`] has work.
    pub fn has_long_work(&self) -> bool {
        !self.long_lists.is_idle() || self.long_reads.can_continue() || !self.closed_with_watches.is_empty()
    }

    /// Takes one step of it. Call [`Worker::finish_long_read`] afterwards. Requests that waited for it continue with
    /// the next [`Worker::retry`].
    pub fn run_long_work_slice(&mut self, tree: &Tree, now: Duration) {
        self.continue_closing();
        self.continue_listing(tree, now);
        self.continue_long_read(tree);
    }

    /// Queues a read that exceeds one slice.
    pub(super) fn defer_read(&mut self, slot: u32, xid: Xid, read: Request<'_>) {
        match read {
            Request::GetChildren(list) | Request::GetChildren2(list) => {
                self.long_lists.push(slot, xid, read.op(), list)
            }
            Request::MultiRead(multi) => {
                self.long_reads.push(slot, Query::Multi(Box::new(MultiRead::standard(&multi))))
            }
            Request::GetEphemerals(prefix) => self.long_reads.push(slot, Query::Ephemerals(EphemeralScan::new(prefix))),
            _ => unreachable!("{:?} always fits into a slice", read.op()),
        }
    }

    /// Lets the other requests of a connection wait for this one, whose turn it is, until [`Worker::end_deferral`].
    pub(super) fn defer(&mut self, slot: u32, request: Incoming<'_>, since: Duration) {
        let bytes = request.frame.len();
        self.conns[slot as usize].waiting.push_front(PendingRequest::Deferred { xid: request.xid, since, bytes });
        self.unanswered.add(bytes);
    }

    /// Returns the xid of the request that was set aside, and when it was read, so that the caller answers it. `None`
    /// if the connection is closing, and so has got its last message.
    pub(super) fn end_deferral(&mut self, slot: u32) -> Option<(Xid, Duration)> {
        let conn = &mut self.conns[slot as usize];
        let Some(PendingRequest::Deferred { xid, since, bytes }) = conn.waiting.pop_front() else {
            unreachable!("nothing passes a request that is set aside");
        };
        self.unanswered.remove(bytes);

        if !matches!(conn.phase, Phase::Open(_)) {
            return None;
        }
        self.retries.push_ready(slot);
        Some((xid, since))
    }
}
