//! The longest stalls of a load, each with its cause.
//!
//! **Not here**: telling stalls apart ([`corral_measure::load::stalls`]), and finding their origin
//! ([`corral_measure::host::origin`]).

use super::slow_writes::SlowWrite;
use corral_measure::host::origin::{Counts, Origin, Record};
use corral_measure::load::latency::Latency;
use corral_measure::load::stalls::Stall;
use corral_measure::statistics::tenths;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// The machine's counters are read every 10 ms, so they say nothing about shorter waits.
const LEAST_MS: f64 = 5.0;
/// A wait is long if it is this many times as long as usual.
const UNUSUAL: f64 = 10.0;
/// The median of fewer samples may itself be a stall.
const SAMPLES_MIN: u64 = 10;
/// How many stalls a report has.
const COUNT: usize = 20;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct LongStall {
    /// When it began, in seconds since the start of the measured time.
    pub at_s: f64,
    pub ms: f64,
    pub origin: Origin,
    /// What the machine counted meanwhile.
    #[serde(flatten)]
    pub counts: Counts,
    /// What the server itself did to its disks meanwhile, if it tells.
    pub beside: Option<String>,
}

/// What is known about a load beside its stalls.
#[derive(Debug)]
pub(crate) struct StallContext<'a> {
    /// What the machine counted, in seconds since the start of the measured time.
    pub record: &'a Record,
    pub pauses: &'a [std::ops::Range<f64>],
    /// The start of the measured time, in ns of the load's clock.
    pub began_ns: u64,
    /// The same in UTC.
    pub began: Timestamp,
    /// The slowest writes of the servers.
    pub slow_writes: Vec<&'a SlowWrite>,
}

impl LongStall {
    /// The long ones of `stalls`, longest first. `usual_us` is the time of most requests.
    pub(crate) fn find(stalls: &[Stall], usual_us: f64, context: &StallContext<'_>) -> Vec<LongStall> {
        let is_long = |stall: &&Stall| stall.ns as f64 / 1e6 >= LEAST_MS.max(usual_us * UNUSUAL / 1e3);
        stalls.iter().filter(is_long).take(COUNT).map(|stall| LongStall::new(stall, context)).collect()
    }

    fn new(stall: &Stall, context: &StallContext<'_>) -> LongStall {
        let from_s = stall.due.saturating_sub(context.began_ns) as f64 / 1e9;
        let until_s = from_s + stall.ns as f64 / 1e9;
        let (origin, counts) = context.record.origin(from_s, until_s);
        let paused_s: f64 =
            context.pauses.iter().map(|pause| (pause.end.min(until_s) - pause.start.max(from_s)).max(0.0)).sum();
        let origin = if 2.0 * paused_s >= until_s - from_s { Origin::Stolen } else { origin };

        LongStall {
            at_s: (from_s * 1e3).round() / 1e3,
            ms: tenths(stall.ns as f64 / 1e6),
            origin,
            counts: counts.rounded(),
            beside: context.beside(from_s, until_s),
        }
    }

    /// Its origin according to a record, and what was counted meanwhile.
    pub(crate) fn origin_in(&self, record: &Record) -> (Origin, Counts) {
        record.origin(self.at_s, self.at_s + self.ms / 1e3)
    }
}

impl StallContext<'_> {
    /// What a server did to its disks between two moments, if one of its slow writes waited then.
    fn beside(&self, from_s: f64, until_s: f64) -> Option<String> {
        let overlaps = |write: &&&SlowWrite| {
            let Ok(answered) = write.answered.parse::<Timestamp>() else { return false };
            let end_s = answered.duration_since(self.began).as_secs_f64();
            from_s < end_s && end_s - write.total_us / 1e6 < until_s
        };
        let mut works = self.slow_writes.iter().filter(overlaps).filter_map(|write| write.beside.clone());
        works.find(|beside| beside != "-")
    }
}

/// The median of the slowest operation of a mix. A wait must be unusual even for that one to be listed.
pub(crate) fn usual_us<'a>(all: &Latency, operations: impl Iterator<Item = &'a Latency>) -> f64 {
    let medians = operations.filter(|latency| latency.count >= SAMPLES_MIN).filter_map(|latency| latency.p50);
    medians.chain(all.p50).fold(0.0, f64::max)
}

#[cfg(test)]
mod tests {
    use super::super::slow_writes;
    use super::*;

    const MS: u64 = 1_000_000;

    #[test]
    fn long_stalls_have_an_origin_and_what_the_server_did() {
        // The disk is busy for 40 ms, from 5.62 s on. The example's writes were answered at 5.678 s.
        let busy = |ms| Counts { disk_busy_ms: ms, requests_ms: ms, ..Counts::default() };
        let readings =
            vec![(0.0, busy(0.0)), (3.0, busy(0.0)), (5.62, busy(0.0)), (5.67, busy(40.0)), (7.0, busy(40.0))];
        let record = Record::new(readings);
        let writes = slow_writes::tests::example();
        let began = "2026-01-02T03:04:00Z".parse().unwrap();
        let context = StallContext {
            record: &record,
            pauses: &[],
            began_ns: 1_000 * MS,
            began,
            slow_writes: writes.iter().collect(),
        };
        let stall = |from: u64, ms: u64| Stall { ns: ms * MS, due: (1_000 + from) * MS };
        let stalls = [stall(5_628, 42), stall(3_100, 20), stall(1_000, 4)];
        let found = LongStall::find(&stalls, 100.0, &context);
        let seen: Vec<(f64, f64, Origin)> = found.iter().map(|stall| (stall.at_s, stall.ms, stall.origin)).collect();
        assert_eq!(seen, [(5.628, 42.0, Origin::Device), (3.1, 20.0, Origin::Unknown)], "4 ms are too short");
        assert_eq!((found[0].beside.as_deref(), found[1].beside.as_deref()), (Some("segment"), None));
        assert_eq!(LongStall::find(&stalls, 3_000.0, &context).len(), 1, "30 ms are usual there");
        let paused = StallContext { pauses: &[1.0..1.1, 5.63..5.66], slow_writes: Vec::new(), ..context };
        assert_eq!(LongStall::find(&stalls, 100.0, &paused)[0].origin, Origin::Stolen);

        let elsewhere = StallContext { record: &Record::default(), ..context };
        let unknown = LongStall::find(&stalls, 100.0, &elsewhere);
        assert_eq!((unknown[0].origin, unknown[0].origin_in(&record).0), (Origin::Unknown, Origin::Device));
        let later = LongStall { at_s: unknown[0].at_s + 100.0, ..unknown[0].clone() };
        assert_eq!(later.origin_in(&record.delayed(100.0)).0, Origin::Device, "the clock of another host");
    }
}
