//! Incompressible data for the writes that the program itself makes.

use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

/// Fills `bytes` with pseudorandom data. The generator's own methods would be compiled in the unoptimized caller.
#[inline(never)]
pub fn fill(bytes: &mut [u8], seed: u64) {
    SmallRng::seed_from_u64(seed).fill_bytes(bytes);
}
