//! Says whether a disk is fast enough for the log of a program: in one sentence, and as JSON.
//!
//! **Invariants**: no I/O. A disk whose files a power loss deletes is never good enough.
//!
//! **Not here**: measuring.

use super::log::CHANGE;
use super::table::Needs;
use crate::host::Machine;
use crate::statistics::tenths;
use crate::terminal::output::SCHEMA;
use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The result of `probe --for`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Report {
    /// Always `probe-for`.
    pub benchmark: String,
    /// Version of this layout ([`SCHEMA`]).
    pub schema: u64,
    pub program: String,
    pub dir: String,
    /// Whether the disk is good enough.
    pub fits: bool,
    /// The same in a sentence.
    pub verdict: String,
    /// How the program writes its log, and where that is written down.
    pub writes: String,
    pub writes_in: String,
    /// The times of a change until it is durable.
    pub changes: u64,
    pub mean_us: f64,
    pub p50_us: f64,
    pub p99_us: f64,
    pub max_us: f64,
    /// The p99 must be less.
    pub limit_us: f64,
    /// Where the limit comes from.
    pub limit_is: String,
    pub environment: Machine,
}

/// What was measured, and where.
#[derive(Debug)]
pub(super) struct Measured<'a> {
    pub dir: &'a str,
    /// In ns.
    pub latencies: &'a Histogram<u64>,
    /// Why a power loss deletes what is synced there.
    pub why_volatile: Option<String>,
    /// The user's limit, instead of that of the program.
    pub limit: Option<Duration>,
}

/// A time in µs as a text with the decimals that it needs.
fn ms(us: f64) -> String {
    let decimals = if us < 100.0 { 3 } else { 2 };
    let text = format!("{:.decimals$}", us / 1e3);
    format!("{} ms", text.trim_end_matches('0').trim_end_matches('.'))
}

impl Report {
    pub(super) fn new(needs: &Needs, measured: Measured<'_>, environment: Machine) -> Report {
        let Needs { name, .. } = *needs;
        let Measured { dir, latencies, why_volatile, limit } = measured;
        let us = |quantile| tenths(latencies.value_at_quantile(quantile) as f64 / 1e3);
        let (p99_us, limit_us) = (us(0.99), limit.unwrap_or(needs.limit).as_micros() as f64);
        let is_fast = p99_us < limit_us;
        let verdict = match &why_volatile {
            Some(why) => format!("{dir} is not suitable for {name}: {why}, so a power loss deletes its log"),
            None => {
                let fast = if is_fast { "fast enough" } else { "too slow" };
                format!(
                    "{dir} is {fast} for {name}: the p99 latency of a durable write is {}, and the limit is {}",
                    ms(p99_us),
                    ms(limit_us)
                )
            }
        };
        let limit_is = match limit {
            Some(_) => "--p99".to_owned(),
            None => format!("{} ({})", needs.limit_is, needs.limit_in),
        };
        Report {
            benchmark: "probe-for".to_owned(),
            schema: SCHEMA,
            program: name.to_owned(),
            dir: dir.to_owned(),
            fits: is_fast && why_volatile.is_none(),
            verdict,
            writes: needs.writes.to_owned(),
            writes_in: needs.writes_in.to_string(),
            changes: latencies.len(),
            mean_us: tenths(latencies.mean() / 1e3),
            p50_us: us(0.5),
            p99_us,
            max_us: us(1.0),
            limit_us,
            limit_is,
            environment,
        }
    }

    /// The report for people. The last line is the verdict.
    pub(super) fn table(&self) -> String {
        let Report { program, writes, writes_in, changes, limit_is, verdict, .. } = self;
        let [p50, p99, max, limit] = [self.p50_us, self.p99_us, self.max_us, self.limit_us].map(ms);
        format!(
            "log        {program} {writes}\n           {writes_in}\n\
             measured   {changes} writes of {CHANGE} B, one at a time: p50 {p50}, p99 {p99}, max {max}\n\
             limit      {limit}: {limit_is}\n\
             verdict    {verdict}\n"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::super::table::Program;
    use super::*;
    use crate::statistics::histogram::histogram;

    /// A log in which one of 50 changes takes `slow_us`, and the others 200 µs.
    fn report(slow_us: u64, why_volatile: Option<&str>, limit: Option<Duration>) -> Report {
        let mut latencies = histogram();
        latencies.record_n(200_000, 980).unwrap();
        latencies.record_n(slow_us * 1_000, 20).unwrap();
        let why_volatile = why_volatile.map(str::to_owned);
        let measured = Measured { dir: "/disk", latencies: &latencies, why_volatile, limit };
        Report::new(&Program::Etcd.needs(), measured, Machine::inspect())
    }

    #[test]
    fn the_fastest_disks_do_not_take_0_ms() {
        assert_eq!([2.1, 14.0, 280.0, 10_000.0].map(ms), ["0.002 ms", "0.014 ms", "0.28 ms", "10 ms"]);
    }

    #[test]
    fn the_verdict_is_one_sentence_with_its_reason() {
        let good = report(9_000, None, None);
        assert!(good.fits && good.table().ends_with(&format!("{}\n", good.verdict)));
        let begin = "/disk is fast enough for etcd: the p99 latency of a durable write is 9";
        assert!(good.verdict.starts_with(begin) && good.verdict.ends_with("the limit is 10 ms"), "{}", good.verdict);
        assert_eq!((good.changes, good.p50_us.round()), (1_000, 200.0));
        let slow = report(11_000, None, None);
        assert!(!slow.fits && slow.verdict.starts_with("/disk is too slow for etcd: "), "{}", slow.verdict);
        let volatile = report(300, Some("tmpfs is in memory"), None);
        let expected = "/disk is not suitable for etcd: tmpfs is in memory, so a power loss deletes its log";
        assert_eq!((volatile.fits, volatile.verdict.as_str()), (false, expected));
        let strict = report(9_000, None, Some(Duration::from_micros(5_500)));
        assert!(!strict.fits && strict.table().contains("limit      5.5 ms: --p99\n"), "{}", strict.table());
    }
}
