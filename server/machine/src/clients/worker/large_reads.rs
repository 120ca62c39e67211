//! Bounds the memory of large multiRead and getEphemerals requests over all cores, with backpressure.
//!
//! A connection takes a [`Share`] of one budget before it receives a request above `jute.maxbuffer`, and of another
//! before its reply grows beyond [`LARGE`]. Shares are granted in the order in which they were requested. Only one
//! reply at a time may be *oversized*, and its share lasts until the client has read it or has timed out.
//!
//! **Invariants**: whoever has a share for a large reply waits for no other, so there is no deadlock; a client that is
//! slow to send or to read loses its share after [`GRACE`] and counts as a busy connection, so it cannot block the
//! others.
//!
//! **Not here**: executing the reads ([`super::long_reads`]).

use super::conn::{Conn, PendingRequest};
use super::connections::Connections;
use crate::budget::BudgetState;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A reply with more bytes than this needs a share.
pub(super) const LARGE: usize = 1 << 20;
/// The size of each budget in bytes. The last share that is granted may exceed it.
const BYTES_MAX: usize = 16 << 20;
/// A share ends after this time, or after [`STALL`] without progress.
const GRACE: Duration = Duration::from_secs(2);
const STALL: Duration = Duration::from_millis(250);
/// How often a worker that waits for a share checks whether other cores have returned theirs.
const POLL: Duration = Duration::from_millis(1);

/// The sizes of the shares of one budget, by their place in the queue.
type Queue = Arc<Mutex<BTreeMap<u64, usize>>>;

/// The budgets. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct ReadBudgets {
    requests: Queue,
    replies: Queue,
    oversized: Queue,
}

/// A part of a budget, or a place in the queue for one, until it is dropped.
pub(super) struct Share {
    queue: Queue,
    place: u64,
    bytes: usize,
}

impl Share {
    fn request(queue: &Queue, bytes: usize) -> Share {
        let mut shares = queue.lock();
        let place = shares.last_key_value().map_or(0, |(last, _)| last + 1);
        shares.insert(place, bytes);
        Share { queue: queue.clone(), place, bytes }
    }

    pub(super) fn is_granted(&self) -> bool {
        let shares = self.queue.lock();
        shares.range(..self.place).try_fold(BYTES_MAX - 1, |left, (_, bytes)| left.checked_sub(*bytes)).is_some()
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.queue.lock().remove(&self.place);
    }
}

/// What a connection does with its share.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Use {
    /// It is not read until the share is granted.
    Waiting,
    Receiving,
    /// The request has arrived, and is not answered yet.
    Executing,
    Sending,
    SendingOversized,
}

struct Holder {
    slot: u32,
    share: Share,
    usage: Use,
    /// Since when the server has been waiting for the client.
    since: Option<Duration>,
    /// The unsent bytes at the last progress, and its time.
    progress: Option<(usize, Duration)>,
}

impl Holder {
    fn new(slot: u32, share: Share, usage: Use) -> Holder {
        Holder { slot, share, usage, since: None, progress: None }
    }

    /// Returns true if the connection keeps its share.
    fn review(&mut self, conn: &mut Conn, now: Duration) -> bool {
        let is_queued = matches!(conn.waiting.front(), Some(PendingRequest::Deferred { .. }));
        match self.usage {
            Use::Executing if conn.waiting.is_empty() => false,
            Use::Sending | Use::SendingOversized if !conn.has_unread_replies() => {
                conn.out.shrink();
                false
            }
            Use::Waiting | Use::SendingOversized => true,
            Use::Receiving | Use::Executing if is_queued => {
                self.since = None;
                self.progress = None;
                true
            }
            _ => self.check_progress(conn.out.rest().len(), now),
        }
    }

    /// Records the client's progress. Returns false if it has exceeded [`STALL`] or [`GRACE`].
    fn check_progress(&mut self, unsent: usize, now: Duration) -> bool {
        let progress_at = match self.progress {
            Some((unsent_before, at)) if unsent_before == unsent => at,
            _ => now,
        };
        self.progress = Some((unsent, progress_at));
        if now >= progress_at + STALL {
            return false;
        }

        let since = *self.since.get_or_insert(now);
        now < since + GRACE
    }
}

/// The shares of one worker's connections.
#[derive(Default)]
pub(super) struct LargeReads {
    budgets: ReadBudgets,
    holders: Vec<Holder>,
    next_check: Option<Duration>,
}

impl LargeReads {
    pub(super) fn set_budgets(&mut self, budgets: ReadBudgets) {
        self.budgets = budgets;
    }

    /// Records the progress of a frame above `jute.maxbuffer`. Its first part requests a share.
    pub(super) fn receives_oversized(&mut self, conn: &mut Conn, slot: u32, len: usize) {
        if conn.receiving == 0 {
            conn.waits_for_share = true;
            let share = Share::request(&self.budgets.requests, len);
            self.holders.push(Holder::new(slot, share, Use::Waiting));
        }

        for holder in &mut self.holders {
            if holder.slot == slot {
                holder.progress = None;
            }
        }
    }

    /// Releases the shares that are no longer needed, and resumes the connections whose shares are granted.
    pub(super) fn review(&mut self, conns: &mut Connections, now: Duration) {
        self.holders.retain_mut(|holder| {
            if holder.usage == Use::Waiting && holder.share.is_granted() {
                holder.usage = Use::Receiving;
                conns.mark_dirty(holder.slot);

                let conn = &mut conns[holder.slot];
                conn.waits_for_share = false;
                // Its pings could not be read meanwhile.
                conn.counters.active_at = now;
            }
            holder.review(&mut conns[holder.slot], now)
        });
        self.next_check = Some(now + POLL);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.holders.is_empty()
    }

    pub(super) fn next_check(&self) -> Option<Duration> {
        self.next_check
    }

    /// Requests a share with which a reply of unknown size may be built.
    pub(super) fn request_reply(&self) -> Share {
        Share::request(&self.budgets.replies, BYTES_MAX)
    }

    /// Requests the right to build an oversized reply.
    pub(super) fn request_oversized(&self) -> Share {
        Share::request(&self.budgets.oversized, BYTES_MAX)
    }

    /// The reply has these `bytes`, which are charged to its connection until they are sent.
    pub(super) fn sends(&mut self, slot: u32, mut share: Share, bytes: usize) {
        share.bytes = bytes;
        share.queue.lock().insert(share.place, bytes);

        let usage =
            if Arc::ptr_eq(&share.queue, &self.budgets.oversized) { Use::SendingOversized } else { Use::Sending };
        self.holders.push(Holder::new(slot, share, usage));
    }

    /// A request of this connection has been answered, so its oldest share for one is free.
    pub(super) fn answered(&mut self, slot: u32) {
        let oldest = self.holders.iter().position(|holder| holder.slot == slot && holder.usage == Use::Executing);
        if let Some(index) = oldest {
            self.holders.remove(index);
        }
    }

    /// The frame that a connection was receiving is complete.
    pub(super) fn received(&mut self, slot: u32) {
        for holder in &mut self.holders {
            if holder.slot == slot && holder.usage == Use::Receiving {
                holder.usage = Use::Executing;
            }
        }
    }

    pub(super) fn close(&mut self, slot: u32) {
        self.holders.retain(|holder| holder.slot != slot);
    }

    pub(super) fn budget_state(&self) -> BudgetState {
        let granted = self.holders.iter().filter(|holder| holder.usage != Use::Waiting);
        let bytes = granted.map(|holder| holder.share.bytes).sum();
        BudgetState { what: "large_reads", bytes, max: 2 * BYTES_MAX }
    }
}
