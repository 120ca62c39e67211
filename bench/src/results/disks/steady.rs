//! `corral-bench disks --steady`: the performance of a configuration under sustained load.
//!
//! Disks slow down under load when burst credits run out, when a fast cache fills up, or during flash garbage
//! collection. Statistics over the whole run then describe none of its phases. The run is therefore split wherever the
//! throughput or the p99 shows a lasting change, and each phase is reported separately. A run is called steady only if
//! it has no gradual decline and no short collapse either.
//!
//! **Invariant**: no I/O, no randomness.
//!
//! **Not here**: finding the changes ([`corral_measure::statistics::trends`]); measuring
//! ([`crate::commands::disks::run::measurement`]).

use super::plan::Scenario;
use crate::numbers::grouped;
use crate::results::load::{LongStall, Outcome};
use corral_measure::host::origin::{Origin, Record};
use corral_measure::load::intensity::Load;
use corral_measure::load::intervals::IntervalSample;
use corral_measure::statistics::change_points::SIDE_MIN;
use corral_measure::statistics::trends::{Throughput, Trend, collapses, slowest};
use corral_measure::statistics::{median_of, tenths};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The run is recorded in this number of intervals, unless they would be shorter than [`INTERVAL_MIN`].
const INTERVALS: u32 = 180;
const INTERVAL_MIN: Duration = Duration::from_millis(100);
/// Least changes of the throughput, and of the slowest hundredth, which varies more by itself.
const SLOWER: f64 = 1.3;
const TAIL_LONGER: f64 = 2.0;

/// The length of an interval in a run of `duration`. It is rounded up, so that no rest is left at the end.
pub(crate) fn interval(duration: Duration) -> Duration {
    let rounded = duration.as_nanos().div_ceil(INTERVALS.into());
    Duration::from_nanos(u64::try_from(rounded).unwrap_or(u64::MAX)).max(INTERVAL_MIN)
}

/// How a configuration did over time.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct TimeSeries {
    /// Index into the report's cells.
    pub cell: usize,
    /// The scenario and the load, as in a [`super::ranking::Table`].
    pub nodes: usize,
    pub noise: String,
    pub load: String,
    /// The parts of the run, each with about the same metrics throughout.
    pub phases: Vec<Phase>,
    /// What happened, as a sentence without a full stop.
    pub summary: String,
    /// The course of the run.
    pub intervals: Vec<IntervalSample>,
    pub longest_stalls: Vec<LongStall>,
}

/// A part of a run. Times are in seconds since the start of the measured time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Phase {
    pub from_s: f64,
    pub until_s: f64,
    pub ops_per_s: f64,
    pub p50_us: Option<f64>,
    pub p99_us: Option<f64>,
    pub max_us: Option<f64>,
    /// What had been written to the disk when it began; `None` if the machine does not tell.
    pub written_gib: Option<f64>,
    /// Why it was slower than the one before; `None` if it was not.
    pub origin: Option<Origin>,
}

impl TimeSeries {
    pub(crate) fn of(cell: usize, scenario: Scenario, load: Load, outcome: &Outcome) -> TimeSeries {
        let Outcome { report, record, .. } = outcome;
        let measured = report.intervals.iter().filter(|interval| interval.at_s >= 0.0 && interval.ops_per_s.is_some());
        let intervals: Vec<IntervalSample> = measured.cloned().collect();
        let trends = Trends::of(&intervals);
        let phases = phases(&intervals, &trends, report.seconds, record);

        TimeSeries {
            cell,
            nodes: scenario.nodes,
            noise: scenario.noise.to_string(),
            load: load.to_string(),
            summary: summary(&phases, &intervals, &trends),
            phases,
            intervals,
            longest_stalls: report.longest_stalls.clone(),
        }
    }

    /// The measured time.
    pub(crate) fn seconds(&self) -> f64 {
        self.phases.last().map_or(0.0, |phase| phase.until_s)
    }
}

/// The trends of the two metrics by which a run is judged.
struct Trends {
    throughput: Trend,
    /// `None` if an interval had too few writes for a p99.
    p99: Option<Trend>,
}

impl Trends {
    fn of(intervals: &[IntervalSample]) -> Trends {
        let p99s_us: Option<Vec<f64>> = intervals.iter().map(|interval| interval.p99_us).collect();
        Trends {
            throughput: Trend::of(&rates(intervals), SLOWER),
            p99: p99s_us.map(|series| Trend::of(&series, TAIL_LONGER)),
        }
    }

    /// The indices of the intervals at which the throughput or the p99 changes its level.
    fn phase_boundaries(&self) -> Vec<usize> {
        let throughput_shifts = &self.throughput.level_shifts;
        let mut boundaries = throughput_shifts.clone();
        if let Some(p99) = &self.p99 {
            let is_separate = |shift: &usize| throughput_shifts.iter().all(|other| other.abs_diff(*shift) >= SIDE_MIN);
            boundaries.extend(p99.level_shifts.iter().copied().filter(is_separate));
            boundaries.sort_unstable();
        }
        boundaries
    }
}

fn rates(intervals: &[IntervalSample]) -> Vec<f64> {
    intervals.iter().filter_map(|interval| interval.ops_per_s).collect()
}

/// Cuts a run of `seconds` into parts with about the same metrics throughout.
fn phases(intervals: &[IntervalSample], trends: &Trends, seconds: f64, record: &Record) -> Vec<Phase> {
    let rates = rates(intervals);
    let boundaries = trends.phase_boundaries();
    let begins = [0].into_iter().chain(boundaries.iter().copied());
    let ends = boundaries.iter().copied().chain([intervals.len()]);

    let mut phases: Vec<Phase> = Vec::new();
    for (begin, end) in begins.zip(ends).filter(|(begin, end)| begin < end) {
        let part = &intervals[begin..end];
        let from_s = part[0].at_s;
        let until_s = intervals.get(end).map_or(seconds, |next| next.at_s);
        let ops_per_s = tenths(rates[begin..end].iter().sum::<f64>() / part.len() as f64);

        let mut origin = None;
        if let Some(before) = phases.last() {
            let slowdown = before.ops_per_s / ops_per_s.max(0.1);
            if slowdown >= SLOWER {
                origin = Some(record.why_slower(&(before.from_s..before.until_s), &(from_s..until_s), slowdown));
            }
        }

        phases.push(Phase {
            from_s: tenths(from_s),
            until_s: tenths(until_s),
            ops_per_s,
            p50_us: median_of(part.iter().filter_map(|interval| interval.p50_us)).map(tenths),
            p99_us: median_of(part.iter().filter_map(|interval| interval.p99_us)).map(tenths),
            max_us: part.iter().filter_map(|interval| interval.max_us).reduce(f64::max),
            written_gib: record
                .between(0.0, from_s.max(1e-3))
                .map(|counts| tenths(counts.written_kib / (1 << 20) as f64)),
            origin,
        });
    }
    phases
}

/// What happened, as a sentence without a full stop: the largest slowdown, and the worst interval.
fn summary(phases: &[Phase], intervals: &[IntervalSample], trends: &Trends) -> String {
    let Some(last) = phases.last() else { return "nothing was measured".to_owned() };
    let rates = IntervalSample::throughput(intervals, last.until_s);

    // The bounds of a phase are rounded.
    let part = |phase: &Phase| {
        let from = rates.partition_point(|rate| tenths(rate.at_s) < phase.from_s);
        let until = rates.partition_point(|rate| tenths(rate.at_s) < phase.until_s);
        &rates[from..until.max(from)]
    };
    let collapses: usize = phases.iter().map(|phase| collapses(part(phase))).sum();
    let how_often = if collapses == 1 { "once".to_owned() } else { format!("{collapses} times") };
    let collapsed = format!("the throughput fell below half {how_often}");

    let change = gradual_change(phases, trends).or_else(|| level_shift(phases, last));
    let text = match (change, collapses) {
        (None, 0) => format!("steady for {}", format_run_duration(last.until_s)),
        (None, _) => format!("not steady: {collapsed}"),
        // The interval in which a phase ends can look like one collapse.
        (Some(change), 0 | 1) => change,
        (Some(change), _) => format!("{change}; {collapsed}"),
    };

    let Some(Throughput { at_s, ops_per_s, .. }) = slowest(&rates) else { return text };
    format!("{text}; the worst interval, at {}, had {} writes/s", clock(at_s), grouped(ops_per_s, 0))
}

/// A drift between the first and the last tenth of the run, unless its phases explain it.
fn gradual_change(phases: &[Phase], trends: &Trends) -> Option<String> {
    let phase_rates: Vec<f64> = phases.iter().map(|phase| phase.ops_per_s).collect();
    if let Some(drift) = trends.throughput.gradual_drift(&phase_rates) {
        let direction = if drift.last < drift.first { "slower" } else { "faster" };
        let first = grouped(drift.first, 0);
        let last = grouped(drift.last, 0);
        return Some(format!("gradually {} times {direction}: from {first} to {last} writes/s", times(drift.ratio())));
    }

    // A level shift of the throughput matters more than a drift of the p99.
    if phases.len() != 1 {
        return None;
    }

    let drift = trends.p99.as_ref()?.drift.filter(|drift| drift.last > drift.first)?;
    let first = grouped(drift.first, 0);
    let last = grouped(drift.last, 0);
    Some(format!("the p99 gradually became {} times as high: from {first} to {last} us", times(drift.ratio())))
}

/// A phase that was worse than an earlier one by `ratio`.
struct Degradation<'a> {
    before: &'a Phase,
    after: &'a Phase,
    ratio: f64,
}

impl<'a> Degradation<'a> {
    /// The pair of phases with the highest `ratio`, if that reaches `ratio_min`.
    fn worst(phases: &'a [Phase], ratio: fn(&Phase, &Phase) -> f64, ratio_min: f64) -> Option<Self> {
        let mut candidates = Vec::new();
        for (index, after) in phases.iter().enumerate() {
            for before in &phases[..index] {
                // A good time is not the usual one if the disk was as bad for longer before.
                let as_bad_s: f64 = phases
                    .iter()
                    .take_while(|earlier| earlier.from_s < before.from_s)
                    .filter(|earlier| ratio(earlier, after) < ratio_min)
                    .map(|earlier| earlier.until_s - earlier.from_s)
                    .sum();
                if as_bad_s <= before.until_s - before.from_s {
                    candidates.push(Degradation { before, after, ratio: ratio(before, after) });
                }
            }
        }

        let worst = candidates.into_iter().max_by(|a, b| a.ratio.total_cmp(&b.ratio))?;
        (worst.ratio >= ratio_min).then_some(worst)
    }
}

/// The largest difference between phases, of which `last` is the last.
fn level_shift(phases: &[Phase], last: &Phase) -> Option<String> {
    throughput_drop(phases, last).or_else(|| p99_increase(phases)).or_else(|| speedup(phases, last))
}

fn throughput_drop(phases: &[Phase], last: &Phase) -> Option<String> {
    let slowdown = |before: &Phase, after: &Phase| before.ops_per_s / after.ops_per_s.max(0.1);
    let Degradation { before, after, ratio } = Degradation::worst(phases, slowdown, SLOWER)?;

    let has_recovered = last.ops_per_s * SLOWER >= before.ops_per_s;
    let end = if has_recovered { format!(", until {}", format_run_duration(after.until_s)) } else { String::new() };
    let origin = match after.origin {
        None | Some(Origin::Unknown) => String::new(),
        Some(origin) => format!(" (origin: {origin})"),
    };

    let rate = grouped(after.ops_per_s, 0);
    let usual = grouped(before.ops_per_s, 0);
    Some(format!("{} {} times slower{end}: {rate} instead of {usual} writes/s{origin}", onset(after), times(ratio)))
}

fn p99_increase(phases: &[Phase]) -> Option<String> {
    let increase =
        |before: &Phase, after: &Phase| after.p99_us.unwrap_or(0.0) / before.p99_us.unwrap_or(f64::INFINITY).max(0.1);
    let Degradation { before, after, ratio } = Degradation::worst(phases, increase, TAIL_LONGER)?;

    let p99 = grouped(after.p99_us.unwrap_or(0.0), 0);
    let usual = grouped(before.p99_us.unwrap_or(0.0), 0);
    Some(format!("{} the p99 was {} times as high: {p99} instead of {usual} us", onset(after), times(ratio)))
}

fn speedup(phases: &[Phase], last: &Phase) -> Option<String> {
    let first = &phases[0];
    let ratio = last.ops_per_s / first.ops_per_s.max(0.1);

    if ratio >= SLOWER {
        Some(format!("{} {} times faster than at the start", onset(last), times(ratio)))
    } else if phases.iter().any(|phase| phase.ops_per_s >= first.ops_per_s * SLOWER) {
        Some(format!("as fast after {} as at the start, and faster in between", format_run_duration(last.until_s)))
    } else {
        None
    }
}

/// When a phase began, such as `after 12 min and 40 GiB`.
fn onset(phase: &Phase) -> String {
    let time = format_run_duration(phase.from_s);
    match phase.written_gib {
        Some(gib) if gib >= 1.0 => format!("after {time} and {gib:.0} GiB"),
        _ => format!("after {time}"),
    }
}

/// A ratio with two digits.
fn times(ratio: f64) -> String {
    if ratio < 9.95 { format!("{ratio:.1}") } else { grouped(ratio, 0) }
}

/// A time as in `90 s` and `12 min`.
pub(crate) fn format_run_duration(seconds: f64) -> String {
    if seconds < 119.5 { format!("{seconds:.0} s") } else { format!("{:.0} min", seconds / 60.0) }
}

/// A moment of the run, such as `12:05`.
pub(crate) fn clock(seconds: f64) -> String {
    let seconds = seconds.max(0.0).round() as u64;
    format!("{}:{:02}", seconds / 60, seconds % 60)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};

    /// Intervals of 10 s with these metrics: writes per second, and p99. Both have noise.
    fn run(metrics: impl IntoIterator<Item = (f64, f64)>) -> (Vec<Phase>, Vec<IntervalSample>) {
        let mut random = SmallRng::seed_from_u64(4);
        let moment = |(nth, (rate, p99_us)): (usize, (f64, f64))| IntervalSample {
            at_s: nth as f64 * 10.0,
            ops_per_s: Some(rate * random.random_range(0.9..1.1)),
            errors: 0,
            mean_us: None,
            p50_us: Some(1e7 / rate),
            p99_us: Some(p99_us * random.random_range(0.7..1.4)),
            max_us: Some(p99_us * 2.0),
        };
        let intervals: Vec<IntervalSample> = metrics.into_iter().enumerate().map(moment).collect();
        (phases(&intervals, &Trends::of(&intervals), intervals.len() as f64 * 10.0, &Record::default()), intervals)
    }

    /// The summary without the worst interval.
    fn headline((phases, intervals): &(Vec<Phase>, Vec<IntervalSample>)) -> String {
        summary(phases, intervals, &Trends::of(intervals)).split("; the worst interval").next().unwrap().to_owned()
    }

    const FAST: (f64, f64) = (30_000.0, 600.0);
    const SLOW: (f64, f64) = (9_000.0, 600.0);

    /// Each part is a number of intervals with the same metrics.
    fn run_parts(parts: &[(usize, (f64, f64))]) -> (Vec<Phase>, Vec<IntervalSample>) {
        run(parts.iter().flat_map(|&(count, metrics)| std::iter::repeat_n(metrics, count)))
    }

    #[test]
    fn a_disk_whose_credits_are_used_up_is_slower_from_then_on() {
        let found = run_parts(&[(72, (30_800.0, 600.0)), (108, (3_600.0, 4_000.0))]);
        let phases = &found.0;
        assert_eq!((phases.len(), phases[1].from_s, phases[1].until_s), (2, 720.0, 1_800.0));
        assert_eq!((phases[1].p50_us, phases[1].written_gib), (Some(2_777.8), None));
        let summary_text = headline(&found);
        assert!(summary_text.starts_with("after 12 min 8."), "{summary_text}");
        assert!(summary_text.contains(" times slower: 3,"), "{summary_text}");
        assert!(summary_text.ends_with(" writes/s"), "{summary_text}");
        assert!(phases[1].origin == Some(Origin::Unknown), "{summary_text}");
    }

    #[test]
    fn a_lasting_change_is_named_with_its_beginning_and_its_end() {
        for (parts, start, words) in [
            (&[(60, FAST), (18, SLOW), (102, FAST)][..], "after 10 min 3.", " times slower, until 13 min: "),
            // A slow start does not make the later slowdown the usual speed.
            (&[(9, SLOW), (93, FAST), (78, SLOW)], "after 17 min 3.", " times slower: "),
            // Slow writes alone are a change, too.
            (&[(90, FAST), (90, (30_000.0, 9_000.0))], "after 15 min the p99 was 1", " times as high: "),
        ] {
            let found = headline(&run_parts(parts));
            assert!(found.starts_with(start), "{found}");
            assert!(found.contains(words), "{found}");
        }
    }

    #[test]
    fn the_end_of_a_short_fast_time_is_no_slowdown() {
        let found = run_parts(&[(73, (4_000.0, 9_000.0)), (16, (12_700.0, 3_000.0)), (91, (3_500.0, 9_500.0))]);
        assert_eq!(headline(&found), "as fast after 30 min as at the start, and faster in between");
    }

    #[test]
    fn an_even_decline_is_not_steady() {
        let found = headline(&run((0..180).map(|at| (30_000.0 * (1.0 - 0.35 * f64::from(at) / 179.0), 600.0))));
        assert!(found.starts_with("gradually 1."), "{found}");
        assert!(found.contains(" times slower: from "), "{found}");
    }

    #[test]
    fn a_periodic_collapse_is_not_steady_and_its_worst_interval_is_named() {
        let rate = |at: u32| match at {
            88 => 0.0,
            _ if at % 30 >= 27 => 300.0,
            _ => 30_000.0,
        };
        let (phases, intervals) = run((0..180).map(|at| (rate(at), 600.0)));
        assert_eq!(
            summary(&phases, &intervals, &Trends::of(&intervals)),
            "not steady: the throughput fell below half 6 times; the worst interval, at 14:40, had 0 writes/s"
        );
    }

    #[test]
    fn a_steady_disk_and_a_slow_beginning_are_told_apart() {
        assert_eq!(headline(&run_parts(&[(180, FAST)])), "steady for 30 min");
        let summary_text = headline(&run_parts(&[(9, SLOW), (171, FAST)]));
        assert!(summary_text.starts_with("after 90 s 3."), "{summary_text}");
        assert!(summary_text.ends_with(" times faster than at the start"), "{summary_text}");
        assert_eq!(headline(&run([])), "nothing was measured");
        assert_eq!(
            (interval(Duration::from_secs(1800)).as_secs(), interval(Duration::from_secs(2))),
            (10, INTERVAL_MIN)
        );
        for seconds in [25, 1200, 7 * 3600] {
            let whole = Duration::from_secs(seconds);
            assert!(interval(whole) * INTERVALS >= whole, "{seconds} s have an interval more");
        }
    }

    #[test]
    fn the_summary_says_when_and_why_the_disk_slowed_down() {
        let written = |gib| Some(gib).filter(|gib| *gib > 0.0);
        let phase = |from_s, until_s, ops_per_s, gib| Phase {
            from_s,
            until_s,
            ops_per_s,
            p50_us: Some(210.4),
            p99_us: None,
            max_us: Some(9_000.0),
            written_gib: written(gib),
            origin: (gib > 0.0).then_some(Origin::Device),
        };
        let phases = vec![phase(0.0, 725.0, 30_800.0, 0.0), phase(725.0, 1_800.0, 3_850.0, 86.2)];
        let summary_text =
            "after 12 min and 86 GiB 8.0 times slower: 3,850 instead of 30,800 writes/s (origin: device)";
        assert_eq!(summary(&phases, &[], &Trends::of(&[])), summary_text);
    }
}
