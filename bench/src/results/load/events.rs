//! Server events during a run. A slow write carries the time of its reply, by the server's clock.

use super::server::Server;
use super::slow_writes::SlowWrite;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// A write is an event if it took this many times as long as the mean.
const OUTLIER: f64 = 10.0;
/// Most slow writes of a server that are events.
const OUTLIERS: usize = 5;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Event {
    /// The end of its interval, or the time of the reply, in seconds since the start of the measured time.
    pub at_s: f64,
    pub server: String,
    /// `start`, `snapshot`, `log segment`, the server's new role, or `write of 12 ms`.
    pub what: String,
}

/// The writes that took much longer than others. The measured time began at `begin`, and took `seconds`.
pub(crate) fn outliers(host: SocketAddr, server: &Server, begin: Timestamp, seconds: f64) -> Vec<Event> {
    let usual_us = server.timings.mean_us();
    let slow = server.slowest_writes.iter().filter(|write| usual_us > 0.0 && write.total_us > OUTLIER * usual_us);
    let event = |write: &SlowWrite| {
        let at_s = write.answered.parse::<Timestamp>().ok()?.duration_since(begin).as_secs_f64();
        let what = format!("write of {:.*} ms", usize::from(write.total_us < 1e4), write.total_us / 1e3);
        let event = Event { at_s: (at_s * 1e3).round() / 1e3, server: host.to_string(), what };
        (0.0..=seconds).contains(&at_s).then_some(event)
    };
    slow.take(OUTLIERS).filter_map(event).collect()
}
