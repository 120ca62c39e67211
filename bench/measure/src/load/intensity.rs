//! The intensity of a load, as the option `--load` gives it: a closed loop or a fixed rate.

use std::fmt;
use std::str::FromStr;

/// The requests that clients send.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Load {
    /// Each connection keeps a number of requests in flight.
    Closed {
        connections: usize,
        /// Requests in flight on each.
        outstanding: usize,
    },
    /// Requests are due at a fixed rate per second.
    Open(f64),
}

impl Load {
    /// True if throughput shows the difference between cells, and not the latency of a request: many requests wait
    /// for each other.
    pub fn compares_throughput(self) -> bool {
        matches!(self, Load::Closed { outstanding, .. } if outstanding > 1)
    }

    fn parse_open(rate: &str) -> Option<Load> {
        let rate: f64 = rate.trim().parse().ok()?;
        (1.0..=1e8).contains(&rate).then_some(Load::Open(rate))
    }

    fn parse_closed(text: &str) -> Option<Load> {
        let count = |text: &str, max| text.trim().parse::<usize>().ok().filter(|count| (1..=max).contains(count));
        let (connections, outstanding) = text.split_once('x')?;
        Some(Load::Closed { connections: count(connections, 100_000)?, outstanding: count(outstanding, 1_000_000)? })
    }
}

impl FromStr for Load {
    type Err = String;

    /// Parses `16x64` (connections x requests in flight on each) or `5000/s`.
    fn from_str(text: &str) -> Result<Load, String> {
        let load = match text.strip_suffix("/s") {
            Some(rate) => Load::parse_open(rate),
            None => Load::parse_closed(text),
        };
        load.ok_or_else(|| {
            format!("\"{text}\" is not a load such as 16x64 (connections x requests in flight on each) or 5000/s")
        })
    }
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Load::Closed { connections, outstanding } => write!(f, "{connections}x{outstanding}"),
            Load::Open(rate) => write!(f, "{rate}/s"),
        }
    }
}
