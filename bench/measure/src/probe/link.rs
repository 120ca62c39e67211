//! The properties of the network path between two hosts that [`crate::predict`] needs. The JSON of `probe --to`
//! contains them.
//!
//! **Not here**: measuring it ([`super::round_trips`]).

use super::round_trips::SIZES;
use crate::probe::distribution::{Distribution, Time};
use crate::statistics::latencies::Latencies;
use serde::{Deserialize, Serialize};

/// Round trips between two hosts, one after the other, in µs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Link {
    /// With a small message.
    pub round_trip_us: Distribution,
    /// The median with one of 16 KiB.
    pub large_p50_us: Time,
}

impl Link {
    pub fn new(small: &Latencies, large: &Latencies) -> Link {
        let round_trip_us = Distribution::new(|quantile| small.percentile_us(quantile));
        Link { round_trip_us, large_p50_us: Time(large.p50_us()) }
    }

    /// A link whose times never vary.
    #[cfg(test)]
    pub fn constant(us: f64) -> Link {
        Link { round_trip_us: Distribution::constant(us), large_p50_us: Time(us) }
    }

    pub fn p50_us(&self) -> f64 {
        self.round_trip_us.p50()
    }

    pub fn longest_us(&self) -> f64 {
        self.round_trip_us.at(1.0).max(self.large_p50_us.0)
    }

    /// How much longer than the median a round trip takes, at a quantile from 0 to 1.
    pub fn late_us(&self, quantile: f64) -> f64 {
        (self.round_trip_us.at(quantile) - self.p50_us()).max(0.0)
    }

    /// How much longer each further byte takes.
    pub fn byte_us(&self) -> f64 {
        (self.large_p50_us.0 - self.p50_us()).max(0.0) / (SIZES[2] - SIZES[0]) as f64
    }
}
