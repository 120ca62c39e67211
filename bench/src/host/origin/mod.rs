//! Attributes a stall to its origin, as far as the kernel's counters allow: the disk, its queue, other programs that write to
//! it, CPU contention or CPU steal.
//!
//! ```text
//! counters ─ watch ─ record ─ origin
//! ```
//!
//! While a load runs, [`watch`] reads the kernel's counters every few milliseconds. Afterwards, a wait is explained by what they
//! counted meanwhile.
//!
//! **Invariants**: no I/O and no randomness in this file. Without a reading before and after a wait, its origin is unknown.
//!
//! **Not here**: which waits are stalls, and the stages of a write in the server ([`crate::load`]).

pub(crate) mod counters;
pub(crate) mod watch;

use crate::statistics::{median, tenths};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Where a wait came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Origin {
    /// The disk worked on few requests, and needed long for them.
    Device,
    /// Many requests of the server itself were in the disk's queue.
    Queue,
    /// Other programs wrote to the disk.
    Neighbour,
    /// The server was ready to run, and had no core.
    Scheduler,
    /// The hypervisor ran something else on a core.
    Stolen,
    /// Neither the disk nor a core was missing, or the machine does not tell.
    Unknown,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Origin::Device => "device",
            Origin::Queue => "queue",
            Origin::Neighbour => "neighbour",
            Origin::Scheduler => "scheduler",
            Origin::Stolen => "CPU steal",
            Origin::Unknown => "unknown",
        })
    }
}

/// What the machine counted, since some moment or between two.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Counts {
    /// Time in which the disk had something to do.
    pub disk_busy_ms: f64,
    /// Time that all requests together spent in the disk and its queue.
    pub requests_ms: f64,
    /// What was written to the disk.
    pub written_kib: f64,
    /// The part of it that the servers did not write.
    pub others_kib: f64,
    /// Time in which a thread of the servers was ready to run and had no core.
    pub core_wait_ms: f64,
    /// Time that the hypervisor took from a core.
    pub stolen_ms: f64,
}

impl Counts {
    const NUMBER: usize = 6;

    fn all(&self) -> [f64; Self::NUMBER] {
        let Counts { disk_busy_ms, requests_ms, written_kib, others_kib, core_wait_ms, stolen_ms } = *self;
        [disk_busy_ms, requests_ms, written_kib, others_kib, core_wait_ms, stolen_ms]
    }

    /// The result of `of` for each of the counts.
    fn each(of: impl FnMut(usize) -> f64) -> Counts {
        let [disk_busy_ms, requests_ms, written_kib, others_kib, core_wait_ms, stolen_ms] = std::array::from_fn(of);
        Counts { disk_busy_ms, requests_ms, written_kib, others_kib, core_wait_ms, stolen_ms }
    }

    /// These counts without `times` those of `other`. None of them becomes negative.
    fn without(&self, other: &Counts, times: f64) -> Counts {
        let (all, other) = (self.all(), other.all());
        Counts::each(|at| (all[at] - other[at] * times).max(0.0))
    }

    fn times(&self, factor: f64) -> Counts {
        let all = self.all();
        Counts::each(|at| all[at] * factor)
    }

    /// The same with one decimal.
    pub(crate) fn rounded(&self) -> Counts {
        let all = self.all();
        Counts::each(|at| tenths(all[at]))
    }
}

/// A cause explains a wait if it lasted for this share of it.
const ENOUGH: f64 = 0.5;
/// The kernel counts stolen time in steps of 10 ms. Where a core is often stolen, a step can fall into any wait, so it must be
/// this many times as much as usual.
const UNUSUAL: f64 = 5.0;
/// A file system writes up to this to its journal now and then, which is no other program.
const JOURNAL_KIB: f64 = 32.0;
/// From this share of all writes on, others matter.
const OTHERS_SHARE: f64 = 0.1;
/// The server's log has two writes in flight. From this number on, requests wait for each other.
const QUEUED: f64 = 4.0;

/// Where a wait of `ms` came from, if the machine counted `found` meanwhile, and usually counts `usual` in such a time.
pub(crate) fn origin(ms: f64, found: &Counts, usual: &Counts) -> Origin {
    let explains = |part_ms: f64| part_ms >= ms * ENOUGH;
    // A disk that stands still writes so little that any trickle would be a large share of it.
    let written_kib = found.written_kib.max(usual.written_kib);
    match () {
        // A write that waits for a stolen core also keeps the disk busy, so the cores come first.
        () if explains(found.stolen_ms) && found.stolen_ms >= usual.stolen_ms * UNUSUAL => Origin::Stolen,
        () if explains(found.core_wait_ms) => Origin::Scheduler,
        () if !explains(found.disk_busy_ms) => Origin::Unknown,
        () if found.others_kib > JOURNAL_KIB.max(written_kib * OTHERS_SHARE) => Origin::Neighbour,
        () if found.requests_ms >= found.disk_busy_ms * QUEUED => Origin::Queue,
        () => Origin::Device,
    }
}

/// What the machine counted in the course of a load. All times are in seconds since the same moment.
#[derive(Clone, Debug, Default)]
pub(crate) struct Record {
    /// The time of each reading, and what was counted until then.
    readings: Vec<(f64, Counts)>,
    /// The median of what was counted in a second.
    usual: Counts,
}

impl Record {
    /// From readings in ascending order.
    pub(crate) fn new(readings: Vec<(f64, Counts)>) -> Record {
        let rate = |pair: &[(f64, Counts)]| {
            let ((begin, before), (end, after)) = (pair[0], pair[1]);
            (end > begin).then(|| after.without(&before, 1.0).times(1.0 / (end - begin)).all())
        };
        let rates: Vec<[f64; Counts::NUMBER]> = readings.windows(2).filter_map(rate).collect();
        let usual = match rates.is_empty() {
            true => Counts::default(),
            false => Counts::each(|at| median(rates.iter().map(|rate| rate[at]).collect())),
        };
        Record { readings, usual }
    }

    /// True if nothing was read, such as for servers on other machines.
    pub(crate) fn is_empty(&self) -> bool {
        self.readings.is_empty()
    }

    /// What was counted between two moments; `None` if there is no reading before and after them. For the time between a reading
    /// and its moment, what is usual does not count.
    pub(crate) fn between(&self, from_s: f64, until_s: f64) -> Option<Counts> {
        let before = self.readings.partition_point(|(at, _)| *at <= from_s).checked_sub(1)?;
        let after = self.readings.partition_point(|(at, _)| *at < until_s);
        let ((begin, first), (end, last)) = (self.readings[before], *self.readings.get(after)?);
        let around = ((end - begin) - (until_s - from_s)).max(0.0);
        Some(last.without(&first, 1.0).without(&self.usual, around))
    }

    /// Where a wait between two moments came from, and what was counted meanwhile.
    pub(crate) fn origin(&self, from_s: f64, until_s: f64) -> (Origin, Counts) {
        let Some(found) = self.between(from_s, until_s) else { return (Origin::Unknown, Counts::default()) };
        let seconds = until_s - from_s;
        (origin(seconds * 1e3, &found, &self.usual.times(seconds)), found)
    }

    /// Why everything took `ratio` times as long in the time `slow` as in the time `before`. Both are two moments.
    pub(crate) fn why_slower(&self, before: (f64, f64), slow: (f64, f64), ratio: f64) -> Origin {
        let second = |(from, until): (f64, f64)| Some(self.between(from, until)?.times(1.0 / (until - from).max(1e-3)));
        let Some((before, slow)) = second(before).zip(second(slow)) else { return Origin::Unknown };
        // The disk is busy all the time, also when it is fast.
        let Counts { disk_busy_ms, requests_ms, written_kib, .. } = slow;
        let found = Counts { disk_busy_ms, requests_ms, written_kib, ..slow.without(&before, 1.0) };
        origin(1e3 * (1.0 - 1.0 / ratio.max(1.0)), &found, &Counts::default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: f64 = 1e-3;

    /// A second of a server whose log keeps the disk busy for 80 % of the time, read every 10 ms. From 503 to 543 ms, the
    /// machine counts `instead` in each ms.
    fn record(instead: Counts) -> Record {
        let usual = Counts {
            disk_busy_ms: 0.8,
            requests_ms: 0.9,
            written_kib: 40.0,
            others_kib: 0.1,
            core_wait_ms: 0.01,
            stolen_ms: 0.0,
        };
        let mut sum = Counts::default();
        let mut readings = Vec::new();
        for ms in 0..1_000 {
            if ms % 10 == 0 {
                readings.push((f64::from(ms) * MS, sum));
            }
            let (now, more) = (sum.all(), if (503..543).contains(&ms) { instead } else { usual }.all());
            sum = Counts::each(|at| now[at] + more[at]);
        }
        Record::new(readings)
    }

    fn found(instead: Counts) -> Origin {
        record(instead).origin(503.0 * MS, 543.0 * MS).0
    }

    #[test]
    fn each_origin_is_told_from_what_was_counted() {
        let busy = Counts { disk_busy_ms: 1.0, requests_ms: 1.3, ..Counts::default() };
        assert_eq!(found(busy), Origin::Device);
        assert_eq!(found(Counts { requests_ms: 9.0, written_kib: 90.0, ..busy }), Origin::Queue);
        assert_eq!(found(Counts { requests_ms: 9.0, written_kib: 90.0, others_kib: 50.0, ..busy }), Origin::Neighbour);
        assert_eq!(found(Counts { core_wait_ms: 0.9, ..Counts::default() }), Origin::Scheduler);
        assert_eq!(found(Counts { stolen_ms: 0.9, core_wait_ms: 0.9, ..busy }), Origin::Stolen);
        assert_eq!(found(Counts::default()), Origin::Unknown, "nothing was missing");
    }

    #[test]
    fn the_journal_of_the_file_system_is_no_neighbour() {
        let journal =
            Counts { disk_busy_ms: 1.0, requests_ms: 1.0, written_kib: 0.6, others_kib: 0.6, ..Counts::default() };
        assert_eq!(found(journal), Origin::Device, "24 KiB in 40 ms");
    }

    /// Regression: the 84 KiB of another program were blamed for 172 ms, in which that had waited, too.
    #[test]
    fn a_trickle_of_other_writes_does_not_explain_a_long_stall() {
        let found = Counts {
            disk_busy_ms: 176.0,
            requests_ms: 560.0,
            written_kib: 162.0,
            others_kib: 84.0,
            ..Counts::default()
        };
        let usual = Counts { written_kib: 1500.0, others_kib: 138.0, ..Counts::default() };
        assert_eq!(origin(172.0, &found, &usual), Origin::Device);
        assert_eq!(
            origin(172.0, &Counts { written_kib: 9000.0, others_kib: 8900.0, ..found }, &usual),
            Origin::Neighbour
        );
    }

    #[test]
    fn a_step_of_stolen_time_tells_nothing_where_it_is_usual() {
        let found = Counts { stolen_ms: 10.0, disk_busy_ms: 12.0, requests_ms: 12.0, ..Counts::default() };
        let usual = |stolen_ms| Counts { stolen_ms, ..Counts::default() };
        assert_eq!(origin(12.0, &found, &usual(0.5)), Origin::Stolen);
        assert_eq!(origin(12.0, &found, &usual(4.0)), Origin::Device);
    }

    #[test]
    fn a_wait_without_readings_around_it_is_unknown() {
        let record = record(Counts::default());
        assert_eq!(record.origin(980.0 * MS, 1_020.0 * MS), (Origin::Unknown, Counts::default()));
        assert_eq!(Record::new(vec![(5.0, Counts::default())]).origin(1.0, 2.0).0, Origin::Unknown);
        assert_eq!((Record::default().between(0.0, 1.0), Record::default().is_empty()), (None, true));
        // Between two readings, the usual counts are taken off for the rest of the time.
        let quiet = record.between(205.0 * MS, 206.0 * MS).unwrap();
        assert!((quiet.disk_busy_ms - 0.8).abs() < 0.01 && quiet.written_kib < 41.0, "{quiet:?}");
    }

    #[test]
    fn a_slower_time_has_an_origin_too() {
        let second = |rate: Counts| (0..100).map(move |_| rate.times(10.0));
        let usual = Counts { disk_busy_ms: 0.9, requests_ms: 1.0, written_kib: 40.0, ..Counts::default() };
        let why = |slow: Counts| {
            let mut sum = Counts::default();
            let readings = second(usual).chain(second(slow)).zip(0..).map(|(more, nth)| {
                let (now, more) = (sum.all(), more.all());
                sum = Counts::each(|at| now[at] + more[at]);
                (f64::from(nth) * 10.0 * MS, sum)
            });
            let record = Record::new(readings.collect());
            record.why_slower((0.0, 0.9), (1.1, 1.9), 4.0)
        };
        assert_eq!(why(Counts { written_kib: 10.0, ..usual }), Origin::Device);
        assert_eq!(why(Counts { others_kib: 30.0, ..usual }), Origin::Neighbour);
        assert_eq!(why(Counts { stolen_ms: 0.6, ..usual }), Origin::Stolen);
        assert_eq!(why(Counts { disk_busy_ms: 0.1, requests_ms: 0.1, ..usual }), Origin::Unknown);
    }
}
