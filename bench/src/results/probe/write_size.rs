//! Finds out whether a disk is clearly faster with larger writes, and which block size would use that.
//!
//! **Invariant**: the sizes are compared within rounds. Of those that are about as fast, the smallest is named.

use super::metrics::Floor;
use crate::numbers::time;
use corral_measure::probe::plan::size_name;
use corral_measure::statistics::{Candidate, rank};
use serde::{Deserialize, Serialize};

/// The default block must take this many times as long, to justify the additional bytes.
const GAIN_MIN: f64 = 1.5;
/// A size is about as fast as the fastest one below this ratio.
const AS_FAST: f64 = 1.25;

pub(crate) const CAUSE: &str = "the device probably reads and rewrites a larger unit for each small write \
    (read-modify-write), as large SSDs, parity RAID and some cloud volumes do";

/// A size at which commits are clearly faster than with the default block.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct LargerWrite {
    pub bytes: usize,
    pub p50_us: f64,
    /// The default block, and its median in the same rounds.
    pub default_bytes: usize,
    pub default_p50_us: f64,
}

impl LargerWrite {
    /// `sizes` ascend from the default block.
    pub(crate) fn find(sizes: &[Floor]) -> Option<LargerWrite> {
        let rounds = sizes.iter().map(|size| size.rounds_p50_us.len()).min()?;
        let candidates = sizes.iter().map(|size| Candidate {
            may_win: true,
            time: size.p50_us,
            rounds: &size.rounds_p50_us[..rounds],
        });
        let ratios = rank(&candidates.collect::<Vec<_>>())?.ratios;

        let default = &sizes[0];
        let (larger, ratio) = sizes.iter().zip(&ratios).find(|(_, ratio)| ratio.ratio < AS_FAST)?;
        (ratios[0].is_slower() && ratios[0].ratio >= GAIN_MIN * ratio.ratio).then_some(LargerWrite {
            bytes: larger.bytes,
            p50_us: larger.p50_us,
            default_bytes: default.bytes,
            default_p50_us: default.p50_us,
        })
    }

    pub(crate) fn what(self) -> String {
        let [large, small] = [self.bytes, self.default_bytes].map(size_name);
        let [fast, slow] = [self.p50_us, self.default_p50_us].map(time);
        format!("larger writes are faster on this disk: {large} take {fast}, and {small} take {slow}")
    }

    pub(crate) fn remedy(self) -> String {
        format!("set log.blockBytes={}, which pads every commit to that size", self.bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(p50s_us: [f64; 4], noise: f64) -> Option<usize> {
        let size = |(nth, (bytes, p50_us)): (usize, (usize, f64))| {
            let rounds = (0..8).map(|round| p50_us * if (round + nth / 2) % 2 == 0 { noise } else { 1.0 / noise });
            Floor { bytes, p50_us, rounds_p50_us: rounds.collect(), ..Floor::default() }
        };
        let sizes: Vec<_> = [4096, 16_384, 32_768, 65_536].into_iter().zip(p50s_us).enumerate().map(size).collect();
        LargerWrite::find(&sizes).map(|larger| larger.bytes)
    }

    #[test]
    fn the_smallest_size_with_a_clear_gain_is_named() {
        assert_eq!(found([13_000.0, 13_000.0, 1_100.0, 1_050.0], 1.02), Some(32_768));
        assert_eq!(found([100.0, 110.0, 130.0, 170.0], 1.02), None);
        assert_eq!(found([130.0, 100.0, 100.0, 100.0], 1.02), None, "the gain is small");
        assert_eq!(found([200.0, 200.0, 100.0, 100.0], 3.0), None, "the rounds disagree");
    }
}
