//! Weighs the findings with what was measured: sets their costs, and adds what only a measurement shows.
//!
//! **Invariants**: no I/O. A finding whose measured cost is no more than noise is informational. Possible losses stay
//! what they are.

use crate::host::finding::{Finding, Part, Severity, info, loss, slow, sort};
use crate::results::probe::diagnostics::Diagnostics;
use crate::results::probe::write_size::CAUSE;
use corral_engine::disk::durability::Durability;
use corral_engine::disk::{LogSync, WriteMode};
use serde::{Deserialize, Serialize};

/// Differences below this part of the floor, or below so many µs, are noise.
const NOISE: f64 = 0.1;
const NOISE_US: f64 = 5.0;
/// A quarter of a turn at 15,000 rpm.
const ROTATION_MIN_US: f64 = 1_000.0;
/// So many writes per second are normal on a machine that does nothing.
const QUIET_WRITES: u64 = 20;
/// A disk that others keep busy for more than this share of the time, in percent, is a finding.
const BUSY_PERCENT: u64 = 25;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Measured {
    /// The parts of a commit.
    #[serde(flatten)]
    pub diagnostics: Diagnostics,
    /// The p50 and the p99 of a commit while snapshots are written, in µs.
    pub beside_snapshots_us: Option<(f64, Option<f64>)>,
    pub log_mode: String,
    /// Whether that mode bypasses the page cache here. Reports show this as a finding.
    #[serde(skip)]
    pub is_log_direct: bool,
    /// Who else wrote to the log's disk before the measurement.
    pub other_writers: Option<OtherWriters>,
}

/// Writes of others to a disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct OtherWriters {
    /// Writes per second.
    pub writes: u64,
    /// Bytes per second.
    pub bytes: u64,
    /// Name and id of the process that wrote most in that time, to any disk.
    pub biggest: Option<String>,
    /// Share of the time in percent in which the busiest disk had a request of any kind in flight.
    #[serde(default)]
    pub busy_percent: u64,
}

impl Measured {
    /// How much longer a commit takes because of this part, in µs.
    fn cost_us(&self, part: Part) -> Option<f64> {
        let floor = self.diagnostics.floor.p50_us;
        match part {
            Part::Flush => Some(floor - self.diagnostics.write_us?),
            Part::WakeUp => Some(self.diagnostics.after_pause_us? - floor),
            Part::Snapshot => Some(self.beside_snapshots_us?.0 - floor),
        }
    }

    /// How much longer a commit takes than in the fastest repeat, in µs.
    fn disturbance_us(&self) -> f64 {
        self.diagnostics.floor.p50_us - self.diagnostics.floor_range_us.0
    }

    fn is_noise(&self, cost_us: f64) -> bool {
        cost_us < NOISE_US.max(self.diagnostics.floor.p50_us * NOISE).max(self.disturbance_us())
    }
}

/// Weighs the `known` findings and adds those of the measurement. `mode` is how the server writes its log, and
/// `durability` what a power loss does to its directory.
pub(crate) fn weigh(
    known: Vec<Finding>,
    measured: &Measured,
    mode: &WriteMode,
    durability: &Durability,
) -> Vec<Finding> {
    // Where the kernel does not flush, it is no wonder that a flush takes no time.
    let is_flushed = !known.iter().any(|finding| matches!(finding.id.as_str(), "no-barriers" | "in-memory"));
    let weigh = |finding: Finding| match finding.id.as_str() {
        "volatile-cache" if measured.diagnostics.flush_is_free && is_flushed => free_flush(&finding),
        "controller-cache" if measured.diagnostics.flush_is_free => Finding { severity: Severity::Info, ..finding },
        "rotating-disk" if measured.diagnostics.floor.p50_us < ROTATION_MIN_US => info(
            "no-rotational-latency",
            format!("the kernel says that {}, but commits are faster than any rotation", finding.what),
            "they end on an SSD or in a cache, as behind a RAID controller",
            "make sure that such a cache has a working battery or capacitor",
        ),
        _ => with_cost(finding, measured),
    };
    let mut found: Vec<Finding> = known.into_iter().map(weigh).collect();
    charge_once(&mut found);

    found.extend(unsynced(measured, mode, durability).or_else(|| log_mode(measured, mode, &found)));
    found.extend(small_writes(measured, mode));
    found.extend(slow_after_pause(measured, &found));
    if let Some(writers) = measured.other_writers.as_ref().and_then(|others| disturbed(measured, others)) {
        // It says the same, and can name the process.
        found.retain(|finding| finding.id != "other-io");
        found.push(writers);
    }
    found.extend(measured.other_writers.as_ref().and_then(busy_disk));
    found.extend(growing_file(measured));
    found.extend(stalls(measured));
    sort(&mut found);
    found
}

/// The measurement of a part cannot tell its causes apart, so only the first of them keeps the cost.
fn charge_once(findings: &mut [Finding]) {
    let mut charged: Vec<(Part, String)> = Vec::new();
    for finding in findings.iter_mut().filter(|finding| finding.cost_us.is_some()) {
        if let Some((_, id)) = charged.iter().find(|(part, _)| finding.part == Some(*part)) {
            finding.cost_us = None;
            finding.why += &format!("; the cost of {id} includes this");
        } else if let Some(part) = finding.part {
            charged.push((part, finding.id.clone()));
        }
    }
}

fn free_flush(volatile_cache: &Finding) -> Finding {
    loss(
        "free-flush",
        format!("{}, but flushing it takes no time", volatile_cache.what),
        "if the device ignores flushes, a power loss deletes acknowledged writes",
        "check the disk's data sheet for power-loss protection, or ask the provider of the virtual machine",
    )
}

fn with_cost(finding: Finding, measured: &Measured) -> Finding {
    let Some(cost) = finding.part.and_then(|part| measured.cost_us(part)) else { return finding };
    let is_noise = finding.severity == Severity::Slow && measured.is_noise(cost);
    let severity = if is_noise { Severity::Info } else { finding.severity };
    // By chance, a commit can be faster with the cause than without.
    Finding { severity, ..finding }.costing(cost.max(0.0))
}

/// The log is not synced, or in a way that has no effect here.
fn unsynced(measured: &Measured, mode: &WriteMode, durability: &Durability) -> Option<Finding> {
    let why = durability.why_unsynced(mode.sync)?;
    let setting = if mode.sync == LogSync::None { "log.sync=none or forceSync=no" } else { "log.sync" };
    Some(loss(
        "no-sync",
        format!("{why} (the log's mode is {})", measured.log_mode),
        "a power loss deletes acknowledged writes",
        format!("remove {setting} from the configuration"),
    ))
}

/// The mode of the log: through the page cache, or slower than another one.
fn log_mode(measured: &Measured, mode: &WriteMode, known: &[Finding]) -> Option<Finding> {
    let best = &measured.diagnostics.floor.mode;
    let mode_stats = measured.diagnostics.mode(&measured.log_mode)?;

    // Modes differ only if every repeat of one was slower than every repeat of the other.
    let cost_us = mode_stats.p50_us - measured.diagnostics.floor.p50_us;
    if mode_stats.p50_us_low > measured.diagnostics.floor_range_us.1 && cost_us >= NOISE_US {
        let remedy = best.split_once('/').map(|(io, sync)| format!("set log.io={io} and log.sync={sync}"));
        return Some(
            slow(
                "slow-log-mode",
                format!("the log uses the I/O mode {}, but {best} is faster here", measured.log_mode),
                "each commit takes longer",
                remedy.unwrap_or_default(),
            )
            .costing(cost_us),
        );
    }

    let has_cause =
        known.iter().any(|finding| matches!(finding.id.as_str(), "no-io-uring" | "journaled-data" | "in-memory"));
    if measured.is_log_direct || has_cause {
        return None;
    }
    Some(slow(
        "buffered-log",
        format!("the log is written through the page cache: {}", mode.why),
        "each write is copied, and only one is in flight",
        "use a file system with direct I/O for the log, such as ext4 or XFS",
    ))
}

/// The log's block is smaller than one with which commits are clearly faster.
fn small_writes(measured: &Measured, mode: &WriteMode) -> Option<Finding> {
    let larger = measured.diagnostics.larger_write.filter(|larger| mode.block.bytes() < larger.bytes)?;
    let cost_us = (measured.diagnostics.floor.p50_us - larger.p50_us).max(0.0);
    Some(slow("small-writes", larger.what(), CAUSE, larger.remedy()).costing(cost_us))
}

/// Something falls asleep, but no fact says what.
fn slow_after_pause(measured: &Measured, known: &[Finding]) -> Option<Finding> {
    let cost = measured.cost_us(Part::WakeUp).filter(|cost| *cost > measured.diagnostics.floor.p50_us)?;
    let is_explained = known.iter().any(|finding| finding.part == Some(Part::WakeUp));
    if is_explained {
        return None;
    }

    let finding = slow(
        "slow-after-pause",
        "after 0.1 s of idle time, a commit takes more than twice as long",
        "the disk, the CPUs or the hypervisor enter a sleep state",
        "check the power-saving settings of the machine and, if it is virtual, of its host",
    );
    Some(finding.costing(cost))
}

fn disturbed(measured: &Measured, others: &OtherWriters) -> Option<Finding> {
    if others.writes <= QUIET_WRITES {
        return None;
    }

    let who = others.biggest.as_ref().map_or(String::new(), |who| format!(", mostly from {who}"));
    let writes = others.writes;
    let kib = others.bytes >> 10;
    let finding = slow(
        "other-writers",
        format!("other processes write to the log's disk: {writes} writes and {kib} KiB per second{who}"),
        "commits wait in the same queue, and each flush writes their data too",
        "give the log a dedicated disk",
    );
    Some(finding.costing(measured.disturbance_us()))
}

fn busy_disk(others: &OtherWriters) -> Option<Finding> {
    let percent = others.busy_percent;
    if percent <= BUSY_PERCENT {
        return None;
    }

    Some(slow(
        "busy-disks",
        format!("other processes kept the log's disk busy for {percent} % of a second"),
        "a commit waits in the same queue",
        "find the processes with iotop or pidstat -d",
    ))
}

/// All other costs are differences of medians, in which a stall of any length is one commit.
fn stalls(measured: &Measured) -> Option<Finding> {
    let time = measured.diagnostics.stalled_time;
    let finding = slow(
        "stalls",
        time.warning()?,
        "every write that arrives during a stall waits for its end, although the median is low",
        "run `corral-bench disks` on this directory, which names the cause of each stall",
    );
    // The mean grows by the ratio of the stalled time to the rest.
    let ratio = time.stalled_s / (time.measured_s - time.stalled_s).max(1e-3);
    Some(finding.costing(measured.diagnostics.floor.p50_us * ratio))
}

fn growing_file(measured: &Measured) -> Option<Finding> {
    let cost = measured.diagnostics.growing_us? - measured.diagnostics.prepared_us?;
    if measured.is_noise(cost) {
        return None;
    }

    let finding = info(
        "growing-file",
        "appending to a growing file is slower than overwriting preallocated, zero-filled blocks",
        "each commit also writes the metadata of the file system",
        "no action is needed for corral-server, which preallocates its log; for other programs, zero-fill the \
         file first",
    );
    Some(finding.costing(cost))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::results::probe::diagnostics::ModeStats;
    use crate::results::probe::metrics::tests::floor;
    use crate::results::probe::write_size::LargerWrite;
    use corral_engine::disk::{BlockSize, LogIo};
    use corral_measure::statistics::omission::StalledTime;

    /// A quiet machine: half of a commit is the flush.
    pub(crate) fn measured() -> Measured {
        let mode = |mode: &str, p50_us| ModeStats { mode: mode.into(), p50_us, p50_us_low: p50_us - 2.0 };
        Measured {
            diagnostics: Diagnostics {
                floor: floor(100.0),
                floor_range_us: (98.0, 104.0),
                write_us: Some(50.0),
                flush_us: Some(52.0),
                flush_is_free: false,
                growing_us: Some(107.0),
                prepared_us: Some(105.0),
                modes: vec![
                    mode("uring-direct/dsync", 100.0),
                    mode("pwrite/fdatasync", 105.0),
                    mode("pwrite/fsync", 140.0),
                ],
                after_pause_us: Some(130.0),
                stalled_time: StalledTime::default(),
                larger_write: None,
            },
            beside_snapshots_us: Some((180.0, Some(900.0))),
            log_mode: "uring-direct/dsync".into(),
            is_log_direct: true,
            other_writers: None,
        }
    }

    #[test]
    fn a_faster_block_size_is_a_finding_until_it_is_configured() {
        let mut measured = measured();
        measured.diagnostics.larger_write =
            Some(LargerWrite { bytes: 32_768, p50_us: 40.0, default_bytes: 4096, default_p50_us: 100.0 });
        let remedy = |bytes| {
            let block = BlockSize::new(bytes).unwrap();
            let mode = WriteMode { io: LogIo::UringDirect, sync: LogSync::Dsync, block, why: String::new() };
            small_writes(&measured, &mode).map(|finding| finding.remedy)
        };
        assert!(remedy(4096).unwrap().starts_with("set log.blockBytes=32768"));
        assert_eq!(remedy(32_768), None);
    }

    fn weighed(known: Vec<Finding>, measured: &Measured, io: LogIo, sync: LogSync) -> Vec<Finding> {
        let measured =
            Measured { log_mode: format!("{io}/{sync}"), is_log_direct: io == LogIo::UringDirect, ..measured.clone() };
        let mode = WriteMode { io, sync, block: BlockSize::DEFAULT, why: "for a reason".into() };
        weigh(known, &measured, &mode, &Durability::default())
    }

    fn by_default(known: Vec<Finding>, measured: &Measured) -> Vec<Finding> {
        weighed(known, measured, LogIo::UringDirect, LogSync::Dsync)
    }

    fn known() -> Vec<Finding> {
        let parts = [("deep-sleep", Part::WakeUp), ("volatile-cache", Part::Flush), ("shared-disk", Part::Snapshot)];
        parts.map(|(id, part)| slow(id, "", "", "").slows(part)).into()
    }

    fn costs(found: &[Finding]) -> Vec<(&str, Severity, Option<f64>)> {
        found.iter().map(|finding| (finding.id.as_str(), finding.severity, finding.cost_us)).collect()
    }

    #[test]
    fn findings_are_ordered_by_their_measured_cost() {
        use Severity::{Info, Slow};
        let expected =
            [("shared-disk", Slow, Some(80.0)), ("volatile-cache", Slow, Some(50.0)), ("deep-sleep", Slow, Some(30.0))];
        assert_eq!(costs(&by_default(known(), &measured())), expected);
        let mut noisy = measured();
        noisy.diagnostics.floor_range_us.0 = 60.0;
        assert_eq!(
            costs(&by_default(known(), &noisy))[2],
            ("deep-sleep", Info, Some(30.0)),
            "the repeats differ by 40"
        );
        noisy.beside_snapshots_us = Some((87.5, None));
        assert_eq!(costs(&by_default(known(), &noisy))[2], ("shared-disk", Info, Some(0.0)), "nothing costs less");
    }

    #[test]
    fn one_cost_is_charged_to_one_finding() {
        let known = ["deep-sleep", "disk-sleep"].map(|id| slow(id, "", "", "").slows(Part::WakeUp));
        let found = by_default(known.into(), &measured());
        assert_eq!(costs(&found), [("deep-sleep", Severity::Slow, Some(30.0)), ("disk-sleep", Severity::Slow, None)]);
    }

    #[test]
    fn a_volatile_cache_that_needs_no_time_is_suspicious() {
        let mut free = measured();
        free.diagnostics.flush_is_free = true;
        assert_eq!(costs(&by_default(known(), &free))[0], ("free-flush", Severity::Loss, None));
        let unflushed = [known(), vec![loss("no-barriers", "", "", "")]].concat();
        assert!(by_default(unflushed, &free).iter().all(|finding| finding.id != "free-flush"), "the cause is known");
    }

    #[test]
    fn a_disk_that_is_frozen_half_the_time_needs_action() {
        let mut frozen = measured();
        frozen.diagnostics.stalled_time = StalledTime { measured_s: 6.0, stalled_s: 3.0, longest_s: 1.0 };
        assert_eq!(costs(&by_default(vec![], &frozen)), [("stalls", Severity::Slow, Some(100.0))]);
    }

    #[test]
    fn pwrite_with_dsync_is_buffered_where_direct_io_does_not_work() {
        let mut measured = measured();
        measured.diagnostics.modes[1].mode = "pwrite/dsync".into();
        assert_eq!(weighed(vec![], &measured, LogIo::Pwrite, LogSync::Dsync)[0].id, "buffered-log");
    }

    #[test]
    fn no_mode_is_changed_for_a_microsecond() {
        let mut in_memory = measured();
        in_memory.diagnostics.floor.p50_us = 2.4;
        in_memory.diagnostics.floor_range_us = (2.2, 2.6);
        in_memory.diagnostics.modes[2].p50_us = 3.2;
        in_memory.diagnostics.modes[2].p50_us_low = 3.0;
        let found = weighed(vec![], &in_memory, LogIo::Pwrite, LogSync::Fsync);
        assert!(found.iter().all(|finding| finding.id != "slow-log-mode"), "{found:?}");
    }

    #[test]
    fn the_mode_of_the_log_is_compared_with_the_best() {
        let check = |io, sync, expected| {
            let found = weighed(vec![], &measured(), io, sync);
            assert_eq!(costs(&found).first().map(|finding| (finding.0, finding.2)), expected, "{io}/{sync}");
        };
        check(LogIo::UringDirect, LogSync::Dsync, None);
        check(LogIo::Pwrite, LogSync::Fsync, Some(("slow-log-mode", Some(40.0))));
        // Its repeats overlap those of the best one.
        check(LogIo::Pwrite, LogSync::Fdatasync, Some(("buffered-log", None)));
        check(LogIo::UringDirect, LogSync::None, Some(("no-sync", None)));
        let mode = WriteMode { io: LogIo::Pwrite, sync: LogSync::Dsync, block: BlockSize::DEFAULT, why: String::new() };
        let served = Durability { only_syncs: Some("fuse.sshfs".into()), volatile: None };
        assert_eq!(costs(&weigh(vec![], &measured(), &mode, &served))[0], ("no-sync", Severity::Loss, None));
        let known = vec![slow("journaled-data", "", "", "")];
        let found = weighed(known, &measured(), LogIo::Pwrite, LogSync::Fdatasync);
        assert_eq!(found.len(), 1, "the page cache has a known cause: {found:?}");
    }

    #[test]
    fn what_only_a_measurement_shows_is_added() {
        let mut bad = measured();
        bad.diagnostics.after_pause_us = Some(450.0);
        bad.diagnostics.growing_us = Some(205.0);
        bad.other_writers =
            Some(OtherWriters { writes: 500, bytes: 1 << 20, biggest: Some("cat (7)".into()), busy_percent: 5 });
        let found = by_default(vec![], &bad);
        let expected = [
            ("slow-after-pause", Severity::Slow, Some(350.0)),
            ("other-writers", Severity::Slow, Some(2.0)),
            ("growing-file", Severity::Info, Some(100.0)),
        ];
        assert_eq!(costs(&found), expected);
        assert!(
            found[1].what.ends_with("500 writes and 1024 KiB per second, mostly from cat (7)"),
            "{}",
            found[1].what
        );
        let found = by_default(known(), &bad);
        assert_eq!(costs(&found)[0], ("deep-sleep", Severity::Slow, Some(350.0)), "the cause is known");
        assert!(found.iter().all(|finding| finding.id != "slow-after-pause"));
    }

    #[test]
    fn a_disk_is_busy_by_its_own_counters_even_without_writes() {
        let with_busy = |busy_percent| {
            let other_writers = Some(OtherWriters { busy_percent, ..OtherWriters::default() });
            by_default(vec![], &Measured { other_writers, ..measured() })
        };
        assert_eq!(costs(&with_busy(25)), []);
        assert_eq!(costs(&with_busy(90)), [("busy-disks", Severity::Slow, None)]);
    }

    #[test]
    fn a_fast_raid_controller_passes_and_a_real_hard_disk_does_not() {
        let claims =
            || vec![slow("rotating-disk", "", "", ""), slow("controller-cache", "", "", "").slows(Part::Flush)];
        let serious =
            |measured| by_default(claims(), measured).iter().filter(|found| found.severity != Severity::Info).count();

        let mut cached = measured();
        cached.diagnostics.flush_is_free = true;
        let mut rotating = measured();
        rotating.diagnostics.floor.p50_us = 8_000.0;
        rotating.diagnostics.floor_range_us = (7_900.0, 8_100.0);
        assert_eq!([serious(&cached), serious(&rotating)], [0, 2]);
    }
}
