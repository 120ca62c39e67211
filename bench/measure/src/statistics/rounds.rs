//! The order of measurements in rounds.
//!
//! Every round measures everything once, in a new random order. So a periodic disturbance of the machine does not
//! always hit the same thing, and nothing always follows the same other one.
//!
//! **Invariant**: the order depends only on the seed.

use rand::rngs::SmallRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

/// The given seed, or a random one that is short enough to type.
pub fn seed(given: Option<u64>) -> u64 {
    given.unwrap_or_else(|| rand::make_rng::<SmallRng>().random::<u32>().into())
}

/// The items in the order of each round.
pub fn shuffled<T: Clone>(items: &[T], rounds: usize, seed: u64) -> Vec<Vec<T>> {
    let mut random = SmallRng::seed_from_u64(seed);
    let mut orders = vec![items.to_vec(); rounds];
    for order in &mut orders {
        order.shuffle(&mut random);
    }
    orders
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_round_has_everything_in_a_different_order() {
        let items: Vec<usize> = (0..24).collect();
        let rounds = shuffled(&items, 3, 1);
        assert_eq!(rounds, shuffled(&items, 3, 1));
        assert!(rounds != shuffled(&items, 3, 2));
        assert!(rounds[0] != rounds[1]);
        for mut round in rounds {
            round.sort_unstable();
            assert_eq!(round, items);
        }
        assert_eq!(seed(Some(5)), 5);
    }
}
