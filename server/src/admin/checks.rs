//! Decides which conditions hold for this server, from its own metrics.
//!
//! The thresholds are those of the alert rules. A condition ends sooner than its alert, so that an operator sees
//! whether a remedy has worked.
//!
//! **Invariant**: a counter counts only for what it has gained between two readings within the window.
//!
//! **Not here**: the conditions that compare members ([`super::health`]), and when readings are taken
//! ([`crate::process`]).

use super::conditions::{self, Condition, Finding};
use super::report::{ServerInfo, ServerReport};
use super::units::{bytes, duration, short};
use crate::cgroup::CgroupMemory;
use corral_machine::traffic::errors::{PERIODS, REJECTIONS};
use corral_machine::traffic::ranking::RECENT_STEP;
use std::collections::VecDeque;
use std::time::Duration;

/// How often the admin server takes a reading. More frequent ones are not kept.
pub(crate) const SAMPLE_EVERY: Duration = RECENT_STEP;

const MINUTE: Duration = Duration::from_secs(60);
const FIVE_MINUTES: Duration = Duration::from_secs(5 * 60);
const WINDOW_MAX: Duration = Duration::from_secs(15 * 60);

const ELECTIONS_MAX: u64 = 2;
const LOG_STALL_MS: u64 = 1000;
const DIRECTORY_STALL_MS: u64 = 10_000;
/// The limit for the p99 of log writes.
const SLOW_WRITE: Duration = Duration::from_millis(50);
/// The log's volume is almost full below both of these. The share keeps a small volume from always being unhealthy.
const LOW_BYTES: u64 = 2_000_000_000;
const LOW_SHARE: f64 = 0.2;
const TREE_SHARE: f64 = 0.8;
const DESCRIPTOR_SHARE: f64 = 0.8;
const CERTIFICATE_DAYS: i64 = 14;
const REJECTIONS_PER_SECOND_MAX: f64 = 0.1;

/// The counters whose increase matters.
#[derive(Clone, Copy, Debug, Default)]
struct Counters {
    at: Duration,
    refused: u64,
    large_replies: u64,
    reelections: u64,
    log_writes: u64,
    slow_log_writes: u64,
    segment_failures: u64,
    corrupt_files: u64,
    digest_mismatches: u64,
    duplicate_ids: u64,
    foreign_servers: u64,
    rollbacks: u64,
    committed_losses: u64,
}

impl Counters {
    fn of(report: &ServerReport) -> Counters {
        let replica = report.replica();
        let writes = replica.histograms.write.summary().count;
        let fast_writes = replica.histograms.write.cumulative(&[SLOW_WRITE.as_nanos() as u64])[0];
        Counters {
            at: Duration::from_millis(report.uptime_ms),
            refused: report.refused(),
            large_replies: report.totals().large_replies,
            reelections: replica.elections.count.saturating_sub(1),
            log_writes: writes,
            slow_log_writes: writes.saturating_sub(fast_writes),
            segment_failures: replica.log.segment_failures,
            corrupt_files: replica.scrub.corrupt,
            digest_mismatches: replica.digest_mismatches,
            duplicate_ids: replica.duplicate_ids,
            foreign_servers: replica.foreign_servers,
            rollbacks: replica.rollbacks,
            committed_losses: replica.committed_losses,
        }
    }
}

/// The readings of the longest window, oldest first.
#[derive(Debug)]
pub(crate) struct Checks(VecDeque<Counters>);

impl Default for Checks {
    /// All counters begin at zero.
    fn default() -> Checks {
        Checks(VecDeque::from([Counters::default()]))
    }
}

/// Conditions, each with a phrase that follows the name of the server.
type Found = Vec<(&'static Condition, String)>;

impl Checks {
    /// Takes a reading, and returns the conditions that hold.
    pub(crate) fn assess(&mut self, info: &ServerInfo, report: &ServerReport) -> Vec<Finding> {
        let now = Counters::of(report);
        self.0.retain(|reading| reading.at + WINDOW_MAX >= now.at);
        if self.0.back().is_none_or(|last| now.at >= last.at + SAMPLE_EVERY) {
            self.0.push_back(now);
        }

        let mut found = self.recent_events(&now, report);
        found.extend(rejections(report));
        found.extend(resources(report));
        found.extend(certificates(report));
        if info.is_member_list_stale {
            found.push((conditions::MEMBER_LIST, conditions::MEMBER_LIST.summary.to_owned()));
        }
        if info.follows_unclean_end && now.at < WINDOW_MAX {
            let ago = duration(now.at.as_secs());
            found.push((conditions::CRASHED, format!("restarted after an unclean shutdown {ago} ago")));
        }

        let id = info.members.as_ref().map(|members| members.me.0);
        found.into_iter().map(|(condition, phrase)| Finding::new(condition, id, &phrase)).collect()
    }

    /// The oldest reading in the `window` that ends with `end`.
    fn start_of(&self, window: Duration, end: &Counters) -> Counters {
        *self.0.iter().find(|reading| reading.at + window >= end.at && reading.at <= end.at).unwrap_or(end)
    }

    fn recent_events(&self, now: &Counters, report: &ServerReport) -> Found {
        let gained = |window, of: fn(&Counters) -> u64| of(now).saturating_sub(of(&self.start_of(window, now)));
        let mut found = Found::new();

        let refused = gained(MINUTE, |counters| counters.refused);
        if refused > 0 {
            let plural = if refused == 1 { "" } else { "s" };
            let phrase = format!("has refused {} connection{plural} in the last minute", short(refused as f64));
            found.push((conditions::REFUSALS, phrase));
        }
        let elections = gained(WINDOW_MAX, |counters| counters.reelections);
        if elections > ELECTIONS_MAX {
            found.push((conditions::ELECTIONS, format!("has had {elections} leader elections in the last 15 min")));
        }
        if gained(MINUTE, |counters| counters.large_replies) > 0 {
            let largest = bytes(report.totals().largest_reply);
            let phrase =
                format!("has sent replies near the Java client's limit in the last minute (its largest had {largest})");
            found.push((conditions::LARGE_REPLIES, phrase));
        }
        if self.has_slow_tail(now) && self.has_slow_tail(&self.start_of(FIVE_MINUTES, now)) {
            let phrase = format!("has a log disk whose p99 latency is above {} ms", SLOW_WRITE.as_millis());
            found.push((conditions::LOG_SLOW, phrase));
        }

        let scrub = report.replica().scrub;
        let others = [
            (conditions::LOG_FULL, gained(MINUTE, |counters| counters.segment_failures) > 0),
            (conditions::DIVERGED, gained(FIVE_MINUTES, |counters| counters.digest_mismatches) > 0),
            (conditions::DUPLICATE_ID, gained(FIVE_MINUTES, |counters| counters.duplicate_ids) > 0),
            (conditions::FOREIGN, gained(FIVE_MINUTES, |counters| counters.foreign_servers) > 0),
            (conditions::ROLLBACK, gained(FIVE_MINUTES, |counters| counters.rollbacks) > 0),
            (conditions::LOST_WRITES, now.committed_losses > 0),
            (
                conditions::CORRUPTION,
                scrub.corrupt > scrub.repaired || gained(WINDOW_MAX, |counters| counters.corrupt_files) > 0,
            ),
        ];
        for (condition, _) in others.into_iter().filter(|(_, holds)| *holds) {
            found.push((condition, condition.summary.to_owned()));
        }
        found
    }

    /// Returns true if more than 1 % of the log writes were slow in the five minutes up to `end`.
    fn has_slow_tail(&self, end: &Counters) -> bool {
        let start = self.start_of(FIVE_MINUTES, end);
        100 * end.slow_log_writes.saturating_sub(start.slow_log_writes)
            > end.log_writes.saturating_sub(start.log_writes)
    }
}

/// Rejections are a condition if each quarter of the last minute has some. So a burst of up to 30 s is none, however
/// large it is, and the condition ends within 15 s.
fn rejections(report: &ServerReport) -> Option<(&'static Condition, String)> {
    let now = Duration::from_millis(report.uptime_ms);
    let mut by_quarter = [0; 4];
    let mut by_error = [0; REJECTIONS.len()];
    for core in &report.cores {
        for age in 0..PERIODS {
            for (error, count) in core.errors.rejections(now, age).into_iter().enumerate() {
                by_quarter[4 * age / PERIODS] += count;
                by_error[error] += count;
            }
        }
    }

    let total: u64 = by_error.iter().sum();
    if by_quarter.contains(&0) || total as f64 / MINUTE.as_secs_f64() <= REJECTIONS_PER_SECOND_MAX {
        return None;
    }

    let (main, count) = REJECTIONS.into_iter().zip(by_error).max_by_key(|(_, count)| *count)?;
    let which = if count == total { "all" } else { "most often" };
    let phrase =
        format!("has rejected {} requests in the last minute, {which} with {}", short(total as f64), main.name());
    Some((conditions::REJECTIONS, phrase))
}

/// The disks, the memory and the file descriptors.
fn resources(report: &ServerReport) -> Found {
    let replica = report.replica();
    let storage = &report.storage;
    let mut found = Found::new();

    if replica.oldest_batch_wait_ms > LOG_STALL_MS {
        let stall = duration(replica.oldest_batch_wait_ms / 1000);
        found.push((conditions::LOG_STUCK, format!("has a log disk that has completed no write for {stall}")));
    }
    if storage.log.free < LOW_BYTES && (storage.log.free as f64) < LOW_SHARE * storage.log.volume as f64 {
        found.push((conditions::LOG_LOW, format!("has only {} left on its log disk", bytes(storage.log.free))));
    }
    if replica.has_last_snapshot_failed {
        let free = bytes(storage.data.free);
        found.push((conditions::SNAPSHOTS, format!("cannot write snapshots ({free} are free), so its log grows")));
    }

    let waits = storage.waits(Duration::from_millis(report.uptime_ms));
    if let Some((dir, _)) = &storage.reading
        && waits > Duration::from_millis(DIRECTORY_STALL_MS)
    {
        let phrase = format!("has had no response from {} for {}", dir.display(), duration(waits.as_secs()));
        found.push((conditions::DIRECTORY, phrase));
    }

    if replica.tree_memory as f64 > TREE_SHARE * replica.tree_capacity as f64 {
        let [used, capacity] = [replica.tree_memory, replica.tree_capacity].map(|size| bytes(size as u64));
        found.push((conditions::TREE_FULL, format!("has a tree of {used}, which writes may grow only to {capacity}")));
    }
    if let Some(memory) = report.cgroup_memory
        && memory.used_percent() >= CgroupMemory::WARN_PERCENT
    {
        let phrase = format!("uses {} % of its memory limit of {}", memory.used_percent(), bytes(memory.limit_bytes));
        found.push((conditions::MEMORY, phrase));
    }
    if report.open_descriptors as f64 > DESCRIPTOR_SHARE * report.descriptors_max as f64 {
        let phrase = format!("uses {} of its {} file descriptors", report.open_descriptors, report.descriptors_max);
        found.push((conditions::DESCRIPTORS, phrase));
    }
    found
}

fn certificates(report: &ServerReport) -> Found {
    let of_clients = report.tls.as_ref().map(|tls| (conditions::CERTIFICATE, "clients", &tls.certificate));
    let of_peers = report.peer_certificate.as_ref().map(|own| (conditions::PEER_CERTIFICATE, "other servers", own));

    let mut found = Found::new();
    for (condition, whom, certificate) in of_clients.into_iter().chain(of_peers) {
        if certificate.is_reload_rejected {
            found.push((conditions::RELOAD, format!("has rejected the changed certificate files for {whom}")));
        }

        let when = match certificate.days_left(report.wall_ms) {
            CERTIFICATE_DAYS.. => continue,
            ..0 => "has expired".to_owned(),
            days @ 0..=1 => format!("expires within {} hours", 24 * (days + 1)),
            days => format!("expires in {days} days"),
        };
        found.push((condition, format!("has a certificate for {whom} that {when}")));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::report::{CertificateReport, CoreReport, ReplicaReport, TlsReport};
    use corral_proto::ErrorCode;
    use std::collections::BTreeSet;
    use std::ops::Range;

    fn texts(checks: &mut Checks, seconds: u64, core: &CoreReport) -> Vec<String> {
        let report = ServerReport { cores: vec![core.clone()], uptime_ms: seconds * 1000, ..ServerReport::default() };
        checks.assess(&ServerInfo::default(), &report).into_iter().map(|finding| finding.text).collect()
    }

    #[test]
    fn the_alert_rules_have_the_same_conditions_and_thresholds() {
        let rules = std::fs::read_to_string(corral_testkit::workspace().join("docs/monitoring/alerts.yml")).unwrap();
        let rules = Vec::from_iter(rules.split("- alert: ").skip(1).map(|rule| rule.split_once('\n').unwrap()));
        let rule = |condition: &Condition| rules.iter().find(|(name, _)| Some(*name) == condition.alert).unwrap().1;

        let alerts = BTreeSet::from_iter(conditions::ALL.iter().filter_map(|condition| condition.alert));
        assert_eq!(alerts, rules.iter().map(|(name, _)| *name).collect());

        let page = std::fs::read_to_string(corral_testkit::workspace().join("docs/troubleshooting.md")).unwrap();
        for condition in conditions::ALL {
            assert!(page.contains(&format!("\n## {}\n", condition.entry)), "{condition:?}");
            let link = format!("#{}\n", corral_testkit::pages::anchor(condition.entry));
            assert!(condition.alert.is_none() || rule(condition).contains(&link), "{condition:?}");
        }

        for (condition, threshold) in [
            (conditions::ELECTIONS, format!("[{}m]) > {ELECTIONS_MAX}\n", WINDOW_MAX.as_secs() / 60)),
            (conditions::LOG_STUCK, format!("> {LOG_STALL_MS}\n")),
            (conditions::DIRECTORY, format!("> {DIRECTORY_STALL_MS}\n")),
            (conditions::LOG_SLOW, format!("> {}\n", SLOW_WRITE.as_secs_f64())),
            (conditions::LOG_LOW, format!("< {LOW_BYTES} ")),
            (conditions::MEMORY, format!("> {} * ", CgroupMemory::WARN_PERCENT as f64 / 100.0)),
            (conditions::TREE_FULL, format!("> {TREE_SHARE} * ")),
            (conditions::DESCRIPTORS, format!("> {DESCRIPTOR_SHARE} * ")),
            (conditions::CERTIFICATE, format!("< {CERTIFICATE_DAYS}\n")),
            (conditions::PEER_CERTIFICATE, format!("< {CERTIFICATE_DAYS}\n")),
            (conditions::REJECTIONS, format!("> {REJECTIONS_PER_SECOND_MAX}\n")),
            (conditions::REJECTIONS, format!("key=~\"{}\"", REJECTIONS.map(ErrorCode::name).join("|"))),
        ] {
            assert!(rule(condition).contains(&threshold), "{condition:?} lacks {threshold:?}");
        }
    }

    #[test]
    fn refusals_count_for_a_minute() {
        let mut checks = Checks::default();
        let core = CoreReport { refused: 140, ..CoreReport::default() };
        let refusing = ["the server has refused 140 connections in the last minute"];
        assert_eq!(texts(&mut checks, 10, &core), refusing);
        assert_eq!(texts(&mut checks, 60, &core), refusing);
        assert_eq!(texts(&mut checks, 61, &core), [""; 0]);

        assert_eq!(texts(&mut Checks::default(), 86_400, &core), [""; 0], "nobody knows when that was");
    }

    /// Records 100 errors in each of these seconds. Returns what a first look would find in each second.
    fn with_errors(error: ErrorCode, during: Range<u64>) -> Vec<(u64, String)> {
        let mut core = CoreReport::default();
        let mut found = Vec::new();
        for second in 0..300 {
            if during.contains(&second) {
                for _ in 0..100 {
                    core.errors.record(Duration::from_secs(second), error);
                }
            }
            found.extend(texts(&mut Checks::default(), second, &core).into_iter().map(|text| (second, text)));
        }
        found
    }

    /// Regression: a server that rejected every request was called healthy.
    #[test]
    fn lasting_rejections_are_a_condition_even_if_nobody_was_watching() {
        let found = with_errors(ErrorCode::QuotaExceeded, 100..200);
        let text = "the server has rejected 4\u{202f}600 requests in the last minute, all with QuotaExceeded";
        assert_eq!(found[0], (145, text.to_owned()));
        assert_eq!(Vec::from_iter(found.iter().map(|(second, _)| *second)), Vec::from_iter(145..210));
    }

    #[test]
    fn a_burst_of_rejections_and_the_errors_of_locks_are_no_condition() {
        for start in 100..115 {
            assert_eq!(with_errors(ErrorCode::ThrottledOp, start..start + 30), []);
        }
        for error in [ErrorCode::NoNode, ErrorCode::NodeExists, ErrorCode::BadVersion] {
            assert_eq!(with_errors(error, 0..300), []);
        }
    }

    #[test]
    fn a_slow_tail_must_last_for_two_windows() {
        let mut checks = Checks::default();
        let mut core = CoreReport { replica: Some(ReplicaReport::default()), ..CoreReport::default() };
        let mut first_slow = None;
        for seconds in (5..2000).step_by(5) {
            let writes = &mut core.replica.as_mut().unwrap().histograms.write;
            for nth in 0..50 {
                writes.time(Duration::from_millis(if nth < 5 && seconds > 1000 { 80 } else { 1 }));
            }
            if !texts(&mut checks, seconds, &core).is_empty() {
                first_slow.get_or_insert(seconds);
            }
        }
        assert_eq!(first_slow, Some(1335));
        assert!(checks.0.len() <= 181);
    }

    #[test]
    fn a_small_volume_is_not_almost_full_while_it_is_mostly_empty() {
        let is_low = |free: u64, volume: u64| {
            let mut report = ServerReport::default();
            report.storage.log.free = free << 20;
            report.storage.log.volume = volume << 20;
            !resources(&report).is_empty()
        };
        assert_eq!([is_low(900, 1000), is_low(100, 1000), is_low(5000, 1_000_000)], [false, true, false]);
    }

    #[test]
    fn a_certificate_that_expires_soon_is_a_condition() {
        let found = |days: i64| {
            let certificate = CertificateReport { not_after: days * 86_400 + 1, ..CertificateReport::default() };
            let tls = Some(TlsReport { certificate, ..TlsReport::default() });
            certificates(&ServerReport { tls, ..ServerReport::default() }).pop().map(|(_, phrase)| phrase)
        };
        assert_eq!(found(14), None);
        assert_eq!(found(13).unwrap(), "has a certificate for clients that expires in 13 days");
        assert_eq!(found(0).unwrap(), "has a certificate for clients that expires within 24 hours");
        assert_eq!(found(-1).unwrap(), "has a certificate for clients that has expired");
    }
}
