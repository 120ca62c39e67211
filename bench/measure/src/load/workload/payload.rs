//! The bytes of values.
//!
//! A value is one shared block of random words, each XORed with a random mask that belongs to that value. No byte
//! sequence repeats within a value or across values, so zstd, LZ4 and gzip gain nothing with a window of any size.
//! Masking is a vectorized copy from cached memory. Cutting values from a pool that is much larger than a compressor's
//! window would cost cache misses on every request.
//!
//! **Not here**: the sizes of values ([`super::values`]).

use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

const WORD_BYTES: usize = size_of::<u64>();

/// Generates incompressible values.
#[derive(Debug)]
pub(super) struct Payloads(Vec<[u8; WORD_BYTES]>);

impl Payloads {
    /// Prepares values of up to `size_max` bytes.
    pub(super) fn new(size_max: usize, seed: u64) -> Payloads {
        // The masks come from generators with seeds near `seed`. A mask that equals a word would cancel it.
        let mut rng = SmallRng::seed_from_u64(!seed);
        Payloads((0..size_max.div_ceil(WORD_BYTES)).map(|_| rng.next_u64().to_be_bytes()).collect())
    }

    /// Writes a new value to the start of `buffer`, which grows if it is too short, and returns the value.
    pub(super) fn generate<'a>(&self, size: usize, rng: &mut SmallRng, buffer: &'a mut Vec<u8>) -> &'a [u8] {
        let words = &self.0[..size.div_ceil(WORD_BYTES)];
        if buffer.len() < size_of_val(words) {
            buffer.resize(size_of_val(words), 0);
        }

        let mask = rng.next_u64();
        let (chunks, _) = buffer.as_chunks_mut::<WORD_BYTES>();
        for (chunk, word) in chunks.iter_mut().zip(words) {
            // The two byte swaps cancel out.
            *chunk = (u64::from_be_bytes(*word) ^ mask).to_be_bytes();
        }
        &buffer[..size]
    }
}
