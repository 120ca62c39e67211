//! Time series of the last hour for the status page: throughput, write latency, and events that
//! may explain them.
//!
//! A sample is the difference between two reports, so it includes every event between them, however brief.
//!
//! **Invariant**: memory is bounded. The samples of an hour take 50 KB.
//!
//! **Not here**: when samples are taken ([`crate::process`]), drawing ([`super::chart`]).

use crate::admin::report::ServerReport;
use corral_engine::histogram::Histogram;
use corral_machine::stages::distribution::Distribution;
use std::collections::VecDeque;

/// How far back the samples go.
pub(super) const KEPT_MS: u64 = 3_600_000;
/// Upper bound for the samples.
const SAMPLES_MAX: usize = 750;
/// A log write that takes this long is a stall.
pub(super) const STALL_MS: u64 = 100;

/// What happened between two reports. Times count from the server's start.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Sample {
    pub(super) from_ms: u64,
    pub(super) until_ms: u64,
    /// Answered requests a second.
    pub(super) rate: f64,
    /// 99 of 100 writes took no longer, in µs. `None` if there were none.
    pub(super) p99_us: Option<u64>,
    /// There was an election, or there is no leader.
    pub(super) has_election: bool,
    /// The time that snapshots took which ended then. 0 if none did.
    pub(super) snapshot_ms: u64,
    /// The longest log write, if it was a stall. Otherwise 0.
    pub(super) stall_ms: u64,
}

/// What grows from one report to the next.
#[derive(Debug, Default)]
struct Totals {
    at_ms: u64,
    requests: u64,
    writes: Distribution,
    syncs: Histogram,
    elections: u64,
    snapshots: u64,
    /// How long these snapshots took.
    snapshot_ms: f64,
}

#[derive(Debug, Default)]
pub(super) struct TimeSeries {
    samples: VecDeque<Sample>,
    before: Totals,
}

impl TimeSeries {
    /// The samples, oldest first.
    pub(super) fn samples(&self) -> &VecDeque<Sample> {
        &self.samples
    }

    /// There was no write since `from_ms`. Returns since when there was none, as far as the samples tell.
    pub(super) fn quiet_since(&self, from_ms: u64) -> u64 {
        // Something may have come between the last sample and that moment.
        let is_covered = self.samples.back().is_some_and(|newest| newest.until_ms >= from_ms);
        if !is_covered {
            return from_ms;
        }

        let last = self.samples.iter().rev().find(|sample| sample.p99_us.is_some()).map(|sample| sample.until_ms);
        last.unwrap_or(self.samples[0].from_ms).min(from_ms)
    }

    /// Adds what has happened since the last report, or since the start.
    pub(super) fn add(&mut self, report: &ServerReport) {
        let replica = report.replica();
        let totals = report.totals();
        let snapshots = replica.snapshots.summary();
        let now = Totals {
            at_ms: report.uptime_ms,
            requests: totals.reads.count + totals.writes.count,
            writes: report.stats().writes,
            syncs: replica.syncs.clone(),
            elections: replica.elections.count,
            snapshots: snapshots.count,
            snapshot_ms: snapshots.sum / 1e6,
        };
        if now.at_ms <= self.before.at_ms {
            return;
        }

        let before = std::mem::replace(&mut self.before, now);
        let now = &self.before;
        // `srst` sets the counters of requests to 0.
        let requests = now.requests.checked_sub(before.requests).unwrap_or(now.requests);
        let longest_ms = (now.syncs.since(&before.syncs).summary().max / 1_000_000).max(replica.oldest_batch_wait_ms);
        let sample = Sample {
            from_ms: before.at_ms,
            until_ms: now.at_ms,
            rate: requests as f64 * 1e3 / (now.at_ms - before.at_ms) as f64,
            p99_us: now.writes.quantile_since(&before.writes, 0.99),
            has_election: now.elections > before.elections || replica.state.is_none(),
            snapshot_ms: if now.snapshots > before.snapshots {
                (now.snapshot_ms - before.snapshot_ms).max(1.0) as u64
            } else {
                0
            },
            stall_ms: if longest_ms >= STALL_MS { longest_ms } else { 0 },
        };

        self.samples.push_back(sample);
        while self.samples.len() > SAMPLES_MAX || self.samples[0].until_ms + KEPT_MS < report.uptime_ms {
            self.samples.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::report::{CoreReport, ReplicaReport};
    use corral_proto::peer::PeerState;
    use std::time::Duration;

    fn report(uptime_ms: u64, core: CoreReport) -> ServerReport {
        ServerReport { cores: vec![core], uptime_ms, ..ServerReport::default() }
    }

    #[test]
    fn a_sample_has_what_happened_since_the_last_one() {
        let mut time_series = TimeSeries::default();
        let replica = Some(ReplicaReport { state: Some((PeerState::Leading, (0, 0))), ..ReplicaReport::default() });
        let mut core = CoreReport { replica, ..CoreReport::default() };
        let replica = |core: &mut CoreReport, change: fn(&mut ReplicaReport)| change(core.replica.as_mut().unwrap());
        core.workers.reads.count = 100;
        time_series.add(&report(10_000, core.clone()));
        let quiet = Sample { from_ms: 0, until_ms: 10_000, rate: 10.0, ..Sample::default() };
        assert_eq!(time_series.samples().back(), Some(&quiet));

        core.workers.writes.count = 50;
        core.stats.writes.record_n(200, 50);
        replica(&mut core, |replica| {
            replica.elections.count = 1;
            replica.snapshots.time(Duration::from_millis(2500));
            replica.syncs.time(Duration::from_millis(2));
            replica.syncs.time(Duration::from_millis(512));
        });
        time_series.add(&report(15_000, core.clone()));
        let busy = time_series.samples().back().unwrap();
        assert_eq!((busy.from_ms, busy.rate, busy.has_election), (10_000, 10.0, true));
        assert!((2475..=2525).contains(&busy.snapshot_ms), "{busy:?}");
        assert!((500..=512).contains(&busy.stall_ms), "{busy:?}");
        assert!((188..=200).contains(&busy.p99_us.unwrap()), "{busy:?}");

        // Nothing of that is repeated. The counters of requests were reset, and a write hangs.
        core.workers = Default::default();
        core.stats = Default::default();
        replica(&mut core, |replica| replica.oldest_batch_wait_ms = 700);
        time_series.add(&report(20_000, core.clone()));
        let after = Sample { from_ms: 15_000, until_ms: 20_000, rate: 0.0, stall_ms: 700, ..quiet };
        assert_eq!(time_series.samples().back(), Some(&after));
        assert_eq!([14_000, 18_000, 21_000].map(|from| time_series.quiet_since(from)), [14_000, 15_000, 21_000]);
        time_series.add(&report(20_000, core));
        assert_eq!(time_series.samples().len(), 3, "no time has passed");
    }

    #[test]
    fn an_hour_is_kept() {
        let mut time_series = TimeSeries::default();
        for n in 1..=800 {
            time_series.add(&report(n * 5000, CoreReport::default()));
        }
        let samples = time_series.samples();
        assert_eq!((samples.len(), samples[0].until_ms), (721, 4_000_000 - KEPT_MS));
        assert!(samples[0].has_election, "this server never had a leader");
        for n in 1..=100 {
            time_series.add(&report(4_000_000 + n, CoreReport::default()));
        }
        assert_eq!(time_series.samples().len(), SAMPLES_MAX);
    }
}
