//! A queue of bytes. It stores the output of a socket, or the queued requests of a connection.
//!
//! An empty queue should not keep a large buffer, because there are many queues. But memory that is freed goes back to
//! the kernel, and getting it again takes longer than sending a reply from it. So the queues of a core share their
//! large buffers.
//!
//! **Not here**: upper bounds for a queue. The code that appends bytes checks them.

use crate::budget::Budget;
use corral_net::put_frame;

/// A queue of bytes: appended at the end, removed from the front.
#[derive(Debug, Default)]
pub struct ByteQueue {
    bytes: Vec<u8>,
    consumed: usize,
}

/// A buffer with more bytes than this is large.
const KEEP: usize = 64 << 10;
/// Larger buffers are not shared. A client that does not read a short reply would keep one in memory.
const SHARED_MAX: usize = 4 << 20;
/// Moving more bytes to the front would stall writes, because the caller holds the tree's lock. A queue with so many is
/// not given more replies, so it shrinks.
const MOVED_MAX: usize = 8 << 20;

impl ByteQueue {
    pub fn put_frame(&mut self, body: impl FnOnce(&mut Vec<u8>)) {
        self.compact();
        put_frame(&mut self.bytes, body);
    }

    /// Appends bytes that already are frames.
    pub fn extend(&mut self, bytes: &[u8]) {
        self.compact();
        self.bytes.extend_from_slice(bytes);
    }

    /// Appends `bytes` except for the first `headroom`, without copying them: the bytes in the queue are moved into the
    /// headroom instead, if they fit.
    pub(super) fn append(&mut self, mut bytes: Vec<u8>, headroom: usize) {
        let Some(consumed) = headroom.checked_sub(self.rest().len()) else { return self.extend(&bytes[headroom..]) };
        bytes[consumed..headroom].copy_from_slice(self.rest());
        *self = ByteQueue { bytes, consumed };
    }

    /// A queue may never become empty, so the place of its removed bytes is used again.
    fn compact(&mut self) {
        if self.consumed >= KEEP && self.rest().len() <= self.consumed.min(MOVED_MAX) {
            self.bytes.drain(..self.consumed);
            self.consumed = 0;
        }
    }

    pub fn rest(&self) -> &[u8] {
        &self.bytes[self.consumed..]
    }

    pub(super) fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    /// Removes the first `n` bytes.
    pub fn advance(&mut self, n: usize) {
        self.consumed += n;
        if self.consumed == self.bytes.len() {
            self.consumed = 0;
            self.bytes.clear();
        }
    }

    /// The same, and frees a large buffer that is no longer needed.
    pub(super) fn advance_and_shrink(&mut self, n: usize) {
        self.advance(n);
        self.take_large_buffer();
    }

    /// Frees the memory of the bytes that were removed.
    pub(super) fn shrink(&mut self) {
        *self = ByteQueue { bytes: self.rest().to_vec(), consumed: 0 };
    }

    fn take_large_buffer(&mut self) -> Option<Vec<u8>> {
        if !self.bytes.is_empty() || self.bytes.capacity() <= KEEP {
            return None;
        }
        Some(std::mem::take(&mut self.bytes))
    }
}

/// Large buffers that no queue uses now.
#[derive(Debug)]
pub(super) struct SpareBuffers {
    /// The last one was used last, so it is most likely in the processor's cache.
    buffers: Vec<Vec<u8>>,
    budget: Budget,
}

impl SpareBuffers {
    pub(super) fn new(max: usize) -> SpareBuffers {
        SpareBuffers { buffers: Vec::new(), budget: Budget::new(max) }
    }

    /// Gives a buffer to a queue that becomes large with `more` bytes, if there is one.
    pub(super) fn lend(&mut self, queue: &mut ByteQueue, more: usize) {
        if queue.bytes.len() + more > KEEP
            && queue.bytes.capacity() <= KEEP
            && let Some(mut bytes) = self.buffers.pop()
        {
            self.budget.uncharge(bytes.capacity());
            bytes.extend_from_slice(queue.rest());
            *queue = ByteQueue { bytes, consumed: 0 };
        }
    }

    /// Takes the large buffer of a queue that is empty. Frees it if it is too large, or if the budget is exhausted.
    pub(super) fn take_from(&mut self, queue: &mut ByteQueue) {
        let free_space = SHARED_MAX.min(self.budget.max() - self.budget.charged());
        if let Some(bytes) = queue.take_large_buffer()
            && bytes.capacity() <= free_space
        {
            self.budget.charge(bytes.capacity());
            self.buffers.push(bytes);
        }
    }

    pub(super) fn free(&mut self) {
        *self = SpareBuffers::new(self.budget.max());
    }

    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.budget.charged()
    }
}
