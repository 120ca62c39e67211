//! Samples CPU steal while the log is under heavy write load, and reports it to the log for write pacing.
//!
//! The kernel reports steal time in `/proc/stat`. Reading it can take a millisecond on a large machine, so another thread does.
//!
//! **Invariants**: a server with few writes never reads the file. Without the file, or on bare metal, this has no effect.
//!
//! **Not here**: how the log uses the samples ([`corral_engine::txnlog::Log::hear_stolen`]).

use crate::machine::Member;
use crate::process::peers::socket::PeerSocket;
use crate::process::shared::Shared;
use crate::process::shared::background::Background;
use corral_engine::disk::device::Device;
use std::fs;
use std::sync::Arc;
use std::time::Duration;

/// Time between two looks.
const EVERY: Duration = Duration::from_millis(250);
/// With this many log writes between two looks, the log is busy.
const WRITES_MIN: u64 = 200;
/// The same while writes wait for each other, which makes them fewer.
const WAITING_WRITES_MIN: u64 = 100;

/// The way to the thread, and what it said last.
pub(crate) struct StolenTime {
    thread: Background<(), Option<Duration>>,
    /// When the last look began, and the log writes until then.
    looked: (Duration, u64),
    /// When an earlier look began, and the stolen time then. Only if the log was busy since.
    before: Option<(Duration, Duration)>,
}

impl StolenTime {
    /// Starts the thread.
    pub(crate) fn start(shared: &Arc<Shared>) -> Result<StolenTime, String> {
        let thread = Background::start(shared, "stolen-time", |(), _| read())?;
        Ok(StolenTime { thread, looked: (Duration::ZERO, 0), before: None })
    }

    /// Begins a look if one is due, and tells the member's log about the last one.
    pub(crate) fn step(&mut self, member: &mut Member<Device, PeerSocket>, now: Duration) {
        if let Some(stolen) = self.thread.result() {
            let (at, _) = self.looked;
            if let Some((stolen, (before, had))) = stolen.zip(self.before) {
                member.hear_stolen((stolen.saturating_sub(had)).as_secs_f64() / (at - before).as_secs_f64());
            }
            self.before = stolen.map(|stolen| (at, stolen));
        }
        let (last, had) = self.looked;
        if now < last + EVERY {
            return;
        }
        let log = member.log();
        let writes = log.counters().batches;
        let min = if log.distance().is_zero() { WRITES_MIN } else { WAITING_WRITES_MIN };
        let is_busy = writes.saturating_sub(had) >= min;
        if !is_busy {
            self.before = None;
        } else if !self.thread.begin(()) {
            return;
        }
        member.note_load(is_busy);
        self.looked = (now, writes);
    }
}

/// The time that all processors together were taken away since the machine started.
fn read() -> Option<Duration> {
    parse(&fs::read_to_string("/proc/stat").ok()?, rustix::param::clock_ticks_per_second())
}

fn parse(stat: &str, ticks_per_second: u64) -> Option<Duration> {
    let all = stat.lines().next()?.strip_prefix("cpu ")?;
    let ticks: u64 = all.split_whitespace().nth(7)?.parse().ok()?;
    Some(Duration::from_millis(ticks.saturating_mul(1000) / ticks_per_second.max(1)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_eighth_figure_is_the_stolen_time() {
        let stat = "cpu  10 20 30 40 50 60 70 250 90 0\ncpu0 1 2 3 4 5 6 7 8 9 0\n";
        assert_eq!(parse(stat, 100), Some(Duration::from_millis(2500)));
        for other in ["", "cpu  1 2 3\n", "cpu0 1 2 3 4 5 6 7 8\n", "cpu  1 2 3 4 5 6 7 x\n"] {
            assert_eq!(parse(other, 100), None, "{other:?}");
        }
        assert!(read() >= Some(Duration::ZERO), "this machine has the file");
    }
}
