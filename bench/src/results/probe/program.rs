//! Says what a disk offers the log of a program, and whether it meets the limit: in one sentence, and as JSON.
//!
//! **Invariants**: no I/O. A disk whose files a power loss deletes always fails. Any other disk passes or fails only
//! against a limit. If only its tail latency fails, the verdict always has a caveat.
//!
//! **Not here**: measuring.

use crate::cli::output::SCHEMA;
use crate::host::Machine;
use crate::host::storage::Storage;
use crate::numbers::{grouped, time};
use crate::results::judge::limit::{Decision, Limit, P99_COMMITS};
use corral_measure::probe::programs::Needs;
use corral_measure::statistics::omission::corrected;
use corral_measure::statistics::tenths;
use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

/// The bounds of the mean commit latency for two of the classes of disks.
pub(crate) const SSD_MAX_US: f64 = 5_000.0;
pub(crate) const HARD_DISK_MAX_US: f64 = 30_000.0;

/// For a disk that fails only by its tail latency. No counter reveals every burst that is long enough to cause that.
pub(crate) const TAIL_CAVEAT: &str = "but other programs can cause such a tail, so confirm it on an idle machine";

/// The result of `probe --for`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ProgramReport {
    /// Always `probe-for`.
    pub benchmark: String,
    /// Version of this layout ([`SCHEMA`]).
    pub schema: u64,
    pub program: String,
    pub dir: String,
    /// Whether the disk is good enough; `None` without a limit, with too few commits to check it, or under throttling.
    pub fits: Option<bool>,
    /// The same in a sentence.
    pub verdict: String,
    /// How the program writes its log, and where that is written down.
    pub writes: String,
    pub writes_in: String,
    /// The size of a commit, and for Corral its I/O mode.
    pub commit: String,
    /// The number of commits, and their latencies.
    pub changes: u64,
    pub mean_us: f64,
    pub p50_us: f64,
    /// `None` if there are too few commits.
    pub p99_us: Option<f64>,
    /// The same, corrected for coordinated omission. The limit applies to this one.
    pub corrected_p99_us: Option<f64>,
    pub max_us: f64,
    /// What one client gets.
    pub commits_per_s: f64,
    /// The kind of disk for which the mean latency is typical.
    pub disk_class: String,
    /// The p99 must be less.
    pub limit_us: Option<f64>,
    /// Where the limit comes from, or that there is none.
    pub limit_is: String,
    /// Why the latencies say nothing about the disk.
    pub why_invalid: Option<String>,
    /// What the directory is on.
    #[serde(default)]
    pub log: Storage,
    pub environment: Machine,
}

#[derive(Debug)]
pub(crate) struct Measured<'a> {
    pub dir: &'a str,
    pub device: Option<String>,
    /// In ns.
    pub latencies: &'a Histogram<u64>,
    pub commit: String,
    pub why_volatile: Option<String>,
    /// Why the latencies say nothing about the disk.
    pub why_invalid: Option<String>,
    pub cpu_contention: Option<String>,
    /// The limit, and where it comes from.
    pub limit: Option<Limit>,
}

/// The kind of disk for which this mean latency of a commit is typical. The bounds are orders of magnitude, not
/// specifications.
pub(crate) fn disk_class(mean_us: f64) -> &'static str {
    match mean_us {
        ..300.0 => "typical of an SSD with power-loss protection, or of a write cache",
        ..SSD_MAX_US => "typical of a cloud volume, or of an SSD without power-loss protection",
        ..HARD_DISK_MAX_US => "typical of a hard disk",
        _ => "slower than a typical hard disk",
    }
}

impl ProgramReport {
    pub(crate) fn new(needs: &Needs, measured: Measured<'_>, environment: Machine) -> ProgramReport {
        let Needs { name, .. } = *needs;
        let Measured { dir: path, device, latencies, commit, why_volatile, why_invalid, cpu_contention, limit } =
            measured;
        let dir = device.map_or(path.to_owned(), |device| format!("{path} (on {device})"));

        let us = |ns: u64| tenths(ns as f64 / 1e3);
        let changes = latencies.len();
        let mean_us = latencies.mean() / 1e3;
        let p50_us = us(latencies.value_at_quantile(0.5));
        let max_us = us(latencies.max());
        let p99_us = |of: &Histogram<u64>| (changes >= P99_COMMITS).then(|| us(of.value_at_quantile(0.99)));
        let commits_per_s = tenths(1e6 / mean_us.max(1e-3));
        let disk_class = disk_class(mean_us);
        let rate = grouped(commits_per_s, usize::from(commits_per_s < 10.0));

        let limit_us = limit.as_ref().map(|limit| limit.p99.as_micros() as f64);
        let decision = limit.as_ref().map(|limit| Decision::of(latencies, limit.p99));
        let fits = if why_volatile.is_some() {
            Some(false)
        } else if why_invalid.is_some() {
            None
        } else {
            decision.and_then(Decision::fits)
        };

        let result = format!("{dir} is {} for {name}", if fits == Some(true) { "fast enough" } else { "too slow" });
        let bound = limit_us.map(time).unwrap_or_default();
        let mut verdict = match (&why_volatile, decision) {
            (Some(why), _) => format!("{dir} is not suitable for {name}: {why}, so a power loss deletes its log"),
            _ if let Some(why) = &why_invalid => format!("no verdict for {dir}: {why}"),
            (None, None) => {
                format!("{dir} gives one client of {name} {rate} commits per second, which is {disk_class}")
            }
            (None, Some(Decision::P99 { ns, .. })) => {
                format!("{result}: the p99 latency of a durable write is {}, and the limit is {bound}", time(us(ns)))
            }
            (None, Some(Decision::AllBelow)) => {
                format!(
                    "{result}: the slowest of {changes} durable writes took {}, and the limit is {bound}",
                    time(max_us)
                )
            }
            (None, Some(Decision::TooMany(share))) => {
                format!(
                    "{result}: {:.1} % of durable writes reach the limit of {bound}, and a p99 allows 1 %",
                    share * 100.0
                )
            }
            (None, Some(Decision::Undecided)) => format!(
                "no verdict for {dir}: {changes} commits are too few to check a p99 of {bound}; one client of \
                 {name} gets {rate} commits per second"
            ),
        };

        // Contention only adds latency, so a pass needs no caveat.
        let blames_disk = fits != Some(true) && why_volatile.is_none() && why_invalid.is_none();
        let contention = [environment.disk_contention(), Vec::from_iter(cpu_contention)].concat();
        if blames_disk && !contention.is_empty() {
            verdict += &format!("; the disk may be faster than this, because {}", contention.join(", and "));
        } else if blames_disk && fits == Some(false) && limit_us.is_some_and(|limit_us| p50_us < limit_us) {
            verdict += &format!("; only the tail fails, {TAIL_CAVEAT}");
        }

        let no_limit = || format!("{name} publishes no p99 limit for disks; use --p99 for a pass or a fail");
        ProgramReport {
            benchmark: "probe-for".to_owned(),
            schema: SCHEMA,
            program: name.to_owned(),
            dir: path.to_owned(),
            fits,
            verdict,
            writes: needs.writes.to_owned(),
            writes_in: needs.writes_in.to_string(),
            commit,
            changes,
            mean_us: tenths(mean_us),
            p50_us,
            p99_us: p99_us(latencies),
            corrected_p99_us: p99_us(&corrected(latencies)),
            max_us,
            commits_per_s,
            disk_class: disk_class.to_owned(),
            limit_us,
            limit_is: limit.map_or_else(no_limit, |limit| limit.source),
            why_invalid,
            log: Storage::default(),
            environment,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::finding::slow;
    use corral_measure::probe::programs::Program;
    use corral_measure::statistics::histogram::histogram;
    use std::time::Duration;

    /// The report of `count` commits of `us` each.
    fn report(count: u64, us: u64, why_volatile: Option<&str>, limit_ms: Option<u64>) -> ProgramReport {
        let mut latencies = histogram();
        latencies.record_n(us * 1_000, count).unwrap();
        report_of(&latencies, why_volatile, limit_ms)
    }

    fn report_of(latencies: &Histogram<u64>, why_volatile: Option<&str>, limit_ms: Option<u64>) -> ProgramReport {
        let measured = Measured { why_volatile: why_volatile.map(str::to_owned), ..measured(latencies, limit_ms) };
        ProgramReport::new(&Program::Redis.needs(), measured, Machine::default())
    }

    fn measured(latencies: &Histogram<u64>, limit_ms: Option<u64>) -> Measured<'_> {
        Measured {
            dir: "/disk",
            device: None,
            latencies,
            commit: "256 B".into(),
            why_volatile: None,
            why_invalid: None,
            cpu_contention: None,
            limit: limit_ms.map(|ms| Limit { p99: Duration::from_millis(ms), source: "--p99".to_owned() }),
        }
    }

    #[test]
    fn contention_adds_a_caveat_unless_the_disk_passes() {
        let mut latencies = histogram();
        latencies.record_n(4_000_000, 1_000).unwrap();
        let caveat = "; the disk may be faster than this, because the disk was busy, and the CPUs were busy";

        for (limit_ms, fits, ending) in
            [(Some(10), Some(true), "the limit is 10 ms"), (Some(1), Some(false), caveat), (None, None, caveat)]
        {
            let measured =
                Measured { cpu_contention: Some("the CPUs were busy".into()), ..measured(&latencies, limit_ms) };
            let machine =
                Machine { findings: vec![slow("other-io", "the disk was busy", "", "")], ..Machine::default() };
            let report = ProgramReport::new(&Program::Redis.needs(), measured, machine);
            assert_eq!(report.fits, fits);
            assert!(report.verdict.ends_with(ending), "{}", report.verdict);
        }
    }

    /// Regression test: a burst of CPU contention was too short to be detected, and the disk was blamed.
    #[test]
    fn a_failure_of_the_tail_alone_has_a_caveat_without_detected_contention() {
        // With and without enough commits for a p99.
        for fast_commits in [10_000, 100] {
            let mut latencies = histogram();
            latencies.record_n(200_000, fast_commits).unwrap();
            latencies.record_n(20_000_000, 5).unwrap();

            let failed = report_of(&latencies, None, Some(2));
            assert_eq!(failed.fits, Some(false));
            assert!(failed.verdict.ends_with(TAIL_CAVEAT), "{}", failed.verdict);

            let within_limit = report_of(&latencies, None, Some(50));
            let volatile = report_of(&latencies, Some("tmpfs is in memory"), Some(2));
            let always_slow = report(fast_commits, 4_000, None, Some(2));
            for other in [within_limit, volatile, always_slow] {
                assert!(!other.verdict.contains(TAIL_CAVEAT), "{}", other.verdict);
            }
        }
    }

    #[test]
    fn only_a_limit_or_volatile_storage_passes_or_fails_a_disk() {
        let volatile = Some("tmpfs is in memory");
        for (report, fits, words) in [
            (report(1_000, 2_000, None, Some(10)), Some(true), "is fast enough for Redis: the p99 latency of a"),
            (report(1_000, 2_000, None, Some(1)), Some(false), "is 2 ms, and the limit is 1 ms"),
            (report(300, 2_000, None, Some(10)), Some(true), "the slowest of 300 durable writes took 2 ms"),
            (report(50, 40_000, None, Some(10)), Some(false), "is too slow for Redis: 100.0 % of durable writes"),
            (report(50, 40_000, None, Some(99)), None, "no verdict for /disk: 50 commits are too few"),
            (report(50, 40_000, None, None), None, "25 commits per second, which is slower than a typical hard disk"),
            (report(1_000, 2, volatile, None), Some(false), "is not suitable for Redis: tmpfs is in memory"),
        ] {
            let text = report.document().full_text(usize::MAX);
            assert!(report.fits == fits, "{text}");
            assert!(report.verdict.contains(words), "{text}");
            assert!(text.starts_with(&format!("{}.\n", report.verdict)), "{text}");
            assert_eq!(report.p99_us.is_some(), report.changes == 1_000);
        }
    }
}
