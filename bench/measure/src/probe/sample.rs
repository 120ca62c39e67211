//! What each timed loop of a probe returns.

use hdrhistogram::Histogram;

#[derive(Clone, Debug)]
pub struct Sample {
    /// Latencies of the commits, in ns.
    pub latencies: Histogram<u64>,
    pub seconds: f64,
    /// CPU time of the process during the repeat, including kernel workers on its behalf.
    pub cpu_us: f64,
}
