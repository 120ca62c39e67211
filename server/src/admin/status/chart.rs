//! Draws the last hour ([`super::time_series`]): throughput and write latency, and below them the events that may
//! explain them.
//!
//! The charts have no fixed size. They stretch to the width of the page, so they contain no text: labels and scales are
//! next to them. One unit of the axis is a second. A server that started a moment ago has a shorter axis.
//!
//! **Not here**: what the marks look like (`status.css`).

use super::time_series::{KEPT_MS, STALL_MS, Sample, TimeSeries};
use super::{duration, short, time};
use crate::admin::report::ServerReport;
use jiff::Timestamp;
use maud::{Markup, html};
use std::fmt::Write;
use std::time::Duration;

/// The lengths that the axis can have, in seconds. It has six parts of whole minutes.
const LENGTHS: [u64; 3] = [6 * 60, 30 * 60, KEPT_MS / 1000];
const PARTS: u64 = 6;
/// The height of a line's picture.
const HEIGHT: f64 = 100.0;
/// The shortest mark of an event is this part of the axis. On a small screen it is 2 pixels wide.
const MARK: u64 = 120;
/// The scale of the latencies has at most this many labels.
const LABELS: i32 = 5;

/// The section of the page. Empty before the first sample.
pub(super) fn last_hour(time_series: &TimeSeries, report: &ServerReport) -> Markup {
    let axis = Axis::new(report);
    let samples = || time_series.samples().iter();
    let top = samples().map(|sample| sample.rate).fold(1.0, f64::max);
    let rates = samples().map(|sample| (sample, Some(HEIGHT * (1.0 - sample.rate / top))));
    let latencies = Decades::of(samples().filter_map(|sample| sample.p99_us));
    let p99 = samples().map(|sample| (sample, sample.p99_us.map(|us| latencies.height(us))));

    let ended = |sample: &Sample, ms: u64| Event {
        from_ms: sample.until_ms.saturating_sub(ms),
        until_ms: sample.until_ms,
        label: span(ms),
    };
    let elections = samples().filter(|sample| sample.has_election).map(|sample| Event {
        from_ms: sample.from_ms,
        until_ms: sample.until_ms,
        label: "an election, or no leader".to_owned(),
    });
    let snapshots = samples().filter(|sample| sample.snapshot_ms > 0).map(|sample| ended(sample, sample.snapshot_ms));
    let stalls = samples().filter(|sample| sample.stall_ms > 0).map(|sample| ended(sample, sample.stall_ms));

    let length = match axis.length / 60 {
        60 => "hour".to_owned(),
        minutes => format!("{minutes} minutes"),
    };
    html! {
        @if !time_series.samples().is_empty() {
            section aria-labelledby="hour" {
                h2 id="hour" { "The last " (length) }
                div.course {
                    span { "requests per second" }
                    (axis.picture("Requests per second", &axis.line(rates), ""))
                    div.scale { span style="top:0" { (short(top)) } span style="top:100%" { "0" } }
                    span { "p99 write latency" }
                    (axis.picture("99th percentile of write latency", &axis.line(p99), &latencies.grid(axis.length)))
                    div.scale {
                        @for (down, label) in latencies.labels() { span style={ "top:" (down) "%" } { (label) } }
                    }
                    (axis.lane("elections", elections))
                    (axis.lane("snapshots", snapshots))
                    (axis.lane("log stalls", stalls))
                    span { "minutes ago" }
                    div.minutes { @for part in (0..=PARTS).rev() { span { (part * axis.length / PARTS / 60) } } }
                }
                p.about { "A log stall is a log write that took " (STALL_MS) " ms or more." }
            }
        }
    }
}

/// A mark below the charts. Its times count from the server's start.
struct Event {
    from_ms: u64,
    until_ms: u64,
    label: String,
}

/// The axis of time, which ends now.
struct Axis<'a> {
    report: &'a ServerReport,
    /// Its length in seconds.
    length: u64,
}

impl Axis<'_> {
    fn new(report: &ServerReport) -> Axis<'_> {
        let has_all = |length: &u64| report.uptime_ms <= length * 1000;
        let length = LENGTHS.into_iter().find(has_all).unwrap_or(LENGTHS[LENGTHS.len() - 1]);
        Axis { report, length }
    }

    fn position(&self, at_ms: u64) -> u64 {
        self.length.saturating_sub(self.report.uptime_ms.saturating_sub(at_ms) / 1000)
    }

    fn picture(&self, label: &str, path: &str, grid: &str) -> Markup {
        html! {
            svg.line viewBox={ "0 0 " (self.length) " " (HEIGHT) } preserveAspectRatio="none" role="img" aria-label=(label) {
                path.grid d=(grid) {}
                path d=(path) {}
            }
        }
    }

    /// A path with a step for each sample. Samples without a value leave a gap.
    fn line<'a>(&self, heights: impl Iterator<Item = (&'a Sample, Option<f64>)>) -> String {
        let mut path = String::new();
        let mut before = None;
        for (sample, height) in heights {
            let height = height.map(|height| height.round() as i64);
            if let Some(height) = height {
                let _ = match before {
                    None => write!(path, "M{} {height}", self.position(sample.from_ms)),
                    Some(before) if before != height => write!(path, "V{height}"),
                    Some(_) => Ok(()),
                };
                let _ = write!(path, "H{}", self.position(sample.until_ms));
            }
            before = height;
        }
        path
    }

    /// A row of marks with their number. Events without a pause between them are one.
    fn lane(&self, name: &str, all: impl Iterator<Item = Event>) -> Markup {
        let mut events: Vec<Event> = Vec::new();
        for event in all {
            match events.last_mut() {
                Some(last) if event.from_ms <= last.until_ms => {
                    *last = Event { from_ms: last.from_ms.min(event.from_ms), ..event }
                }
                _ => events.push(event),
            }
        }

        let clock = |at_ms| {
            let at = self.report.wall_ms_of(Duration::from_millis(at_ms));
            Timestamp::from_millisecond(at).unwrap_or_default().strftime("%H:%M:%S").to_string()
        };
        let shortest = self.length / MARK;
        html! {
            span { (name) }
            svg class={ "lane " (name) } viewBox={ "0 0 " (self.length) " 10" } preserveAspectRatio="none" role="img" aria-label={ (events.len()) " " (name) } {
                @for event in &events {
                    @let from = self.position(event.from_ms).min(self.length - shortest);
                    @let width = self.position(event.until_ms).saturating_sub(from).max(shortest);
                    rect x=(from) width=(width) height="10" {
                        title { (clock(event.until_ms)) " UTC: " (event.label) }
                    }
                }
            }
            span { (events.len()) }
        }
    }
}

/// A scale on which each power of ten takes the same height.
struct Decades {
    /// The powers of ten at its ends, in µs.
    from: i32,
    to: i32,
}

impl Decades {
    fn of(values: impl Iterator<Item = u64>) -> Decades {
        let mut from = i32::MAX;
        let mut to = i32::MIN;
        for value in values {
            let power = value.max(1).ilog10() as i32;
            from = from.min(power);
            to = to.max(power + 1);
        }
        if from > to { Decades { from: 2, to: 4 } } else { Decades { from, to } }
    }

    fn height(&self, us: u64) -> f64 {
        self.down((us.max(1) as f64).log10())
    }

    fn down(&self, power: f64) -> f64 {
        HEIGHT * (f64::from(self.to) - power) / f64::from(self.to - self.from)
    }

    /// A line of this length for each power of ten.
    fn grid(&self, length: u64) -> String {
        let lines = (self.from + 1..self.to).map(|power| format!("M0 {:.0}H{length}", self.down(f64::from(power))));
        lines.collect()
    }

    /// How far down each label stands, and its text.
    fn labels(&self) -> Vec<(f64, String)> {
        let step = (self.to - self.from) / LABELS + 1;
        let powers = (self.from..=self.to).rev().step_by(step as usize);
        powers.map(|power| (self.down(power.into()).round(), time(10f64.powi(power) * 1e3))).collect()
    }
}

/// A time in ms, for people.
fn span(ms: u64) -> String {
    if ms < 10_000 { time(ms as f64 * 1e6) } else { duration(ms / 1000) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_steps_and_gaps() {
        let report = ServerReport { uptime_ms: 3_620_000, wall_ms: 3_620_000, ..ServerReport::default() };
        let axis = Axis::new(&report);
        let sample = |from_ms| Sample { from_ms, until_ms: from_ms + 5000, ..Sample::default() };
        let samples: Vec<Sample> = (0..6).map(|nth| sample(15_000 + nth * 5000)).collect();
        let heights = [Some(90.2), Some(89.8), Some(10.0), None, Some(50.0), Some(0.0)];
        assert_eq!(axis.line(samples.iter().zip(heights)), "M0 90H0H5V10H10M15 50H20V0H25");
        let event = |from_ms, until_ms, label: &str| Event { from_ms, until_ms, label: label.to_owned() };
        let events = [event(0, 50_000, ""), event(50_000, 90_000, "both"), event(3_619_000, 3_619_500, "x < y")];
        let lane = axis.lane("stalls", events.into_iter()).into_string();
        assert!(lane.contains("<rect x=\"3570\" width=\"30\""), "{lane}");
        assert!(lane.contains("01:00:19 UTC: x &lt; y"), "{lane}");
        assert!(lane.contains("<rect x=\"0\" width=\"70\""), "{lane}");
        assert!(lane.contains("2 stalls"), "{lane}");
    }

    /// Regression test: after two minutes, everything was in the last twentieth of the picture.
    #[test]
    fn the_axis_is_as_long_as_the_server_has_run() {
        let lengths = [5, 360, 361, 1801, 90_000].map(|seconds| {
            let uptime_ms = seconds * 1000;
            let report = ServerReport { uptime_ms, ..ServerReport::default() };
            let axis = Axis::new(&report);
            assert_eq!(axis.position(uptime_ms), axis.length);
            axis.length
        });
        assert_eq!(lengths, [360, 360, 1800, 3600, 3600]);
    }

    #[test]
    fn latencies_have_a_scale_of_decades() {
        let scale = Decades::of([180, 950, 20_000].into_iter());
        assert_eq!((scale.from, scale.to), (2, 5));
        assert_eq!([100, 1000, 100_000].map(|us| scale.height(us).round()), [100.0, 67.0, 0.0]);
        let labels = scale.labels();
        let texts: Vec<&str> = labels.iter().map(|(_, label)| label.as_str()).collect();
        assert_eq!(texts, ["100 ms", "10 ms", "1 ms", "100 µs"]);
        assert_eq!(scale.grid(3600), "M0 67H3600M0 33H3600");
        assert!(Decades::of([1, 10_000_000].into_iter()).labels().len() <= 5);
        assert_eq!(Decades::of(std::iter::empty()).labels().len(), 3);
    }
}
