//! A queue of bytes. It holds the output of a socket, or the held requests of a connection.
//!
//! **Invariant**: an empty queue does not keep a large buffer.
//!
//! **Not here**: upper bounds. The code that appends bytes checks them.

use corral_net::put_frame;

/// A queue of bytes: appended at the end, removed from the front.
#[derive(Debug, Default)]
pub struct ByteQueue {
    bytes: Vec<u8>,
    gone: usize,
}

/// A buffer larger than this many bytes is freed when the queue is empty.
const KEEP: usize = 64 << 10;

impl ByteQueue {
    /// Appends a frame with this body.
    pub fn put_frame(&mut self, body: impl FnOnce(&mut Vec<u8>)) {
        self.make_room();
        put_frame(&mut self.bytes, body);
    }

    /// Appends bytes that already are frames.
    pub fn extend(&mut self, bytes: &[u8]) {
        self.make_room();
        self.bytes.extend_from_slice(bytes);
    }

    /// The same, without a copy if the queue is empty.
    pub(super) fn append(&mut self, bytes: Vec<u8>) {
        match self.bytes.is_empty() {
            true => self.bytes = bytes,
            false => self.extend(&bytes),
        }
    }

    /// A queue may never become empty, so the place of its removed bytes is used again.
    fn make_room(&mut self) {
        if self.gone >= KEEP && self.gone * 2 >= self.bytes.len() {
            self.bytes.drain(..self.gone);
            self.gone = 0;
        }
    }

    /// The bytes in the queue.
    pub fn rest(&self) -> &[u8] {
        &self.bytes[self.gone..]
    }

    /// Removes the first `n` bytes.
    pub fn advance(&mut self, n: usize) {
        self.gone += n;
        if self.gone == self.bytes.len() {
            self.gone = 0;
            self.bytes.clear();
            if self.bytes.capacity() > KEEP {
                self.bytes = Vec::new();
            }
        }
    }
}
