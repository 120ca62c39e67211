//! The connections whose queued requests must be retried, by what they wait for.
//!
//! An entry is only a hint: a slot may be listed twice, and its connection may be gone.
//!
//! **Invariants**: a pass visits the connections that were stalled by backpressure first; when a pass is interrupted,
//! the connections that had no turn are queued before the one that yielded, so none of them starves.
//!
//! **Not here**: the pass itself ([`super::Worker::retry`]).

#[derive(Default)]
pub(super) struct RetryQueue {
    /// Connections with queued requests for which the replica had no capacity.
    stalled_writes: Vec<u32>,
    /// The same for handshakes that resume a session.
    stalled_renewals: Vec<u32>,
    /// Connections whose queued requests can continue now.
    ready: Vec<u32>,
}

impl RetryQueue {
    pub(super) fn push_stalled_write(&mut self, slot: u32) {
        self.stalled_writes.push(slot);
    }

    pub(super) fn push_stalled_renewal(&mut self, slot: u32) {
        self.stalled_renewals.push(slot);
    }

    pub(super) fn push_ready(&mut self, slot: u32) {
        self.ready.push(slot);
    }

    /// Like [`RetryQueue::push_ready`], but consecutive calls for the same connection add only one entry.
    pub(super) fn push_ready_coalesced(&mut self, slot: u32) {
        if self.ready.last() != Some(&slot) {
            self.ready.push(slot);
        }
    }

    /// Removes all entries, and returns them in the order of a pass.
    pub(super) fn take_all(&mut self) -> Vec<u32> {
        let mut slots = std::mem::take(&mut self.stalled_writes);
        slots.append(&mut self.stalled_renewals);
        slots.append(&mut self.ready);
        slots
    }

    /// Queues the rest of a pass that was interrupted at the connection `yielded`.
    pub(super) fn requeue(&mut self, unvisited: &[u32], yielded: u32) {
        self.ready.extend(unvisited);
        self.ready.push(yielded);
    }

    pub(super) fn has_stalled_writes(&self) -> bool {
        !self.stalled_writes.is_empty()
    }

    pub(super) fn has_stalled_renewals(&self) -> bool {
        !self.stalled_renewals.is_empty()
    }

    pub(super) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }
}
