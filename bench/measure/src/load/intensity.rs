//! The intensity of a load, as the option `--load` gives it: a closed loop or a fixed rate.

use std::fmt;
use std::str::FromStr;

/// The requests that clients send.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Load {
    /// Each connection keeps a number of requests in flight.
    Closed {
        /// Number of connections.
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
}

impl FromStr for Load {
    type Err = String;

    /// Parses `16x64` (connections x requests in flight on each) or `5000/s`.
    fn from_str(text: &str) -> Result<Load, String> {
        let count = |text: &str, max| text.trim().parse::<usize>().ok().filter(|count| (1..=max).contains(count));
        let closed = |(connections, outstanding)| {
            Some(Load::Closed {
                connections: count(connections, 100_000)?,
                outstanding: count(outstanding, 1_000_000)?,
            })
        };
        let open = |rate: &str| rate.trim().parse::<f64>().ok().filter(|rate| (1.0..=1e8).contains(rate));
        let load = match text.strip_suffix("/s") {
            Some(rate) => open(rate).map(Load::Open),
            None => text.split_once('x').and_then(closed),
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
