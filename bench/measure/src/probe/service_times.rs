//! What [`crate::predict`] needs to know about a disk and a host: how long the parts of a commit take there, in the
//! mode that a server picks. The JSON of a probe has it, so a prediction can be made elsewhere.
//!
//! **Not here**: the prediction.

use super::distribution::{Distribution, Time};
use super::plan::{FLOOR_BYTES, LARGE_BYTES, NAP, PAUSE, REST};
use crate::statistics::omission::StalledTime;
use corral_engine::disk::LogIo;
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::time::Duration;

/// The times in µs. All are measured, except for the last two: those are constants that fit one machine.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ServiceTimes {
    /// The device that `predict` has probed, if it is known.
    pub device: Option<String>,
    /// The mode of the server's log, such as `uring-direct/dsync`.
    pub mode: String,
    /// The block size of that log. `None` means 4 KiB.
    pub block_bytes: Option<u32>,
    /// A durable write of 4 KiB after a pause ([`PAUSE`]).
    pub paced_us: Distribution,
    /// The same after a long pause ([`REST`]).
    pub rested_us: Distribution,
    /// The same right after another one.
    pub write_us: Distribution,
    /// The lowest and the highest p50 of `write_us` in any round.
    pub write_p50_us_range: (Time, Time),
    /// The p50 of the same with two in flight. `None` if the mode writes one at a time.
    pub two_p50_us: Option<Time>,
    /// The p50 of a durable write of 64 KiB.
    pub large_p50_us: Time,
    /// CPU time of a write of 4 KiB.
    pub write_cpu_us: Time,
    /// The stalls of the disk, which the percentiles omit. Reports of earlier versions have none.
    #[serde(default)]
    pub stalls: StalledTime,
    /// A TCP echo over loopback.
    pub echo_us: Distribution,
    /// How much later threads wake up after a longer sleep.
    pub wake_us: WakeUp,
    /// CPU time to send a message and to receive it, without sleeping.
    pub message_us: Time,
    /// CPU time of a turn of the server's thread ([`TURN_US`]).
    pub turn_us: Time,
    /// CPU time of a write in the server's code ([`REQUEST_US`]).
    pub request_us: Time,
}

/// How much later a thread wakes up because its core sleeps too. Without a pause, the delay is a part of the echo.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WakeUp {
    /// After [`NAP`].
    pub after_nap: Time,
    /// After [`REST`].
    pub after_rest: Time,
}

impl WakeUp {
    /// The delay in µs after a sleep of this length.
    pub fn after(&self, slept_us: f64) -> f64 {
        let WakeUp { after_nap: Time(nap), after_rest: Time(rest) } = *self;
        if slept_us < us(NAP) {
            interpolate(slept_us, BUSY_US..us(NAP), 0.0, nap)
        } else {
            interpolate(slept_us, us(NAP)..us(REST), nap, rest)
        }
    }
}

/// A turn's system calls: to sleep, to look at the ring and the sockets, and to read the clock. With this value, one
/// client's write to a log in memory takes as long as `corral-bench load` has measured, 31 us.
pub const TURN_US: Time = Time(4.0);
/// The code of a server takes about 1.1 us for a write when many clients saturate it.
pub const REQUEST_US: Time = Time(1.0);

/// A disk or thread that waits for a shorter time does not fall asleep.
const BUSY_US: f64 = 10.0;

fn us(time: Duration) -> f64 {
    time.as_secs_f64() * 1e6
}

/// A value between two known ones, on a logarithmic axis of time. Outside, it stays the same.
fn interpolate(time: f64, span: Range<f64>, at_start: f64, at_end: f64) -> f64 {
    let fraction = (time / span.start).ln() / (span.end / span.start).ln();
    at_start + (at_end - at_start) * fraction.clamp(0.0, 1.0)
}

impl ServiceTimes {
    /// A disk and a network whose times never vary.
    pub fn constant(write_us: f64, two_us: f64, echo_us: f64) -> ServiceTimes {
        ServiceTimes {
            device: None,
            mode: "uring-direct/dsync".to_owned(),
            block_bytes: None,
            paced_us: Distribution::constant(write_us),
            rested_us: Distribution::constant(write_us),
            write_us: Distribution::constant(write_us),
            write_p50_us_range: (Time(write_us), Time(write_us)),
            two_p50_us: Some(Time(two_us)),
            large_p50_us: Time(write_us),
            stalls: StalledTime::default(),
            write_cpu_us: Time(0.0),
            echo_us: Distribution::constant(echo_us),
            wake_us: WakeUp { after_nap: Time(0.0), after_rest: Time(0.0) },
            message_us: Time(echo_us / 4.0),
            turn_us: TURN_US,
            request_us: REQUEST_US,
        }
    }

    pub(crate) fn uses_pwrite(&self) -> bool {
        self.mode.starts_with(&LogIo::Pwrite.to_string())
    }

    /// CPU time to submit a write, in ns. `None` if the thread waits until the write is done, which the member of an
    /// ensemble never does.
    pub(crate) fn submit_ns(&self, is_member: bool) -> Option<u64> {
        (is_member || !self.uses_pwrite()).then_some((self.write_cpu_us.0 * 1e3) as u64)
    }

    /// The time of a write of 4 KiB on a disk that does nothing else, at a quantile from 0 to 1. `idle_us` is the time
    /// since its last write.
    pub(crate) fn alone_us(&self, idle_us: f64, quantile: f64) -> f64 {
        if idle_us < BUSY_US {
            return self.write_us.at(quantile);
        }

        let paced = self.paced_us.at(quantile);
        let rested = self.rested_us.at(quantile);
        interpolate(idle_us, us(PAUSE)..us(REST), paced, rested)
    }

    /// The same times, with threads that wake up late.
    #[cfg(test)]
    pub(crate) fn with_late_threads(self, after_nap: f64, after_rest: f64) -> ServiceTimes {
        ServiceTimes { wake_us: WakeUp { after_nap: Time(after_nap), after_rest: Time(after_rest) }, ..self }
    }

    /// How much longer than one of 4 KiB a write of this size takes.
    pub(crate) fn extra_us(&self, bytes: usize) -> f64 {
        let per_byte = (self.large_p50_us.0 - self.write_us.p50()).max(0.0) / (LARGE_BYTES - FLOOR_BYTES) as f64;
        bytes.saturating_sub(FLOOR_BYTES) as f64 * per_byte
    }

    /// The speed of each of `writes` in flight, relative to one that is alone. Beyond two, the disk does no more in the
    /// same time.
    pub fn speed(&self, writes: usize) -> f64 {
        let two = self.two_p50_us.map_or(0.5, |two| (self.write_us.p50() / two.0.max(0.1)).clamp(0.01, 1.0));
        if writes < 2 { 1.0 } else { two * 2.0 / writes as f64 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longer_pauses_make_threads_and_disks_slower() {
        let mut times = ServiceTimes::constant(100.0, 200.0, 20.0).with_late_threads(10.0, 40.0);
        times.rested_us = Distribution::constant(160.0);
        let wake = [0.0, 5.0, 100.0, 316.228, 1_000.0, 1e9].map(|slept| times.wake_us.after(slept).round());
        assert_eq!(wake, [0.0, 0.0, 10.0, 25.0, 40.0, 40.0]);
        let alone = [0.0, 50.0, 223.607, 1_000.0, 1e9].map(|idle| times.alone_us(idle, 0.5).round());
        assert_eq!(alone, [100.0, 100.0, 130.0, 160.0, 160.0]);
    }
}
