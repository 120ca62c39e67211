//! Memory for small copies of requests, which share blocks so that most of them need no allocation.
//!
//! A copy keeps its whole block alive. Requests are answered in about the order in which they came, so a block does not
//! live much longer than its requests.

use bytes::{Bytes, BytesMut};

const BLOCK_BYTES: usize = 4 << 10;
/// A larger copy gets memory of its own, so that at most this much of a block stays unused.
const SHARED_BYTES_MAX: usize = BLOCK_BYTES / 8;

/// The unused rest of the newest block.
#[derive(Default)]
pub struct SharedBlock(BytesMut);

impl SharedBlock {
    /// Returns the `len` bytes that `write` appends.
    pub fn put(&mut self, len: usize, write: impl FnOnce(&mut BytesMut)) -> Bytes {
        if len > SHARED_BYTES_MAX {
            let mut own = BytesMut::with_capacity(len);
            write(&mut own);
            return own.freeze();
        }

        if self.0.capacity() < len {
            self.0 = BytesMut::with_capacity(BLOCK_BYTES);
        }
        write(&mut self.0);
        self.0.split().freeze()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::BufMut;

    /// Regression: a request of just over half a block took a whole one, but was charged only its own size.
    #[test]
    fn small_copies_are_adjacent_and_a_large_one_takes_no_block() {
        let mut block = SharedBlock::default();
        let lengths = [100, BLOCK_BYTES / 2 + 1, 100];
        let [first, large, second] = lengths.map(|len| block.put(len, |copy| copy.put_bytes(7, len)));

        assert_eq!(first.as_ptr_range().end, second.as_ptr());
        assert_eq!(large.try_into_mut().unwrap().capacity(), lengths[1]);
    }
}
