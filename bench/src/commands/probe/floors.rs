//! Which of several disks has the lowest floor: `corral-bench probe DIR DIR…`, and a part of the report of `disks`.
//!
//! **Invariants**: the disks are measured alternately and compared within rounds. Volatile storage is not compared.
//!
//! **Not here**: one round on one disk ([`FloorRounds`]).

use super::metrics::Floor;
use super::{FloorRounds, progress};
use crate::cli::output::{SCHEMA, as_text};
use crate::host::Machine;
use crate::host::quota::QuotaMeter;
use crate::host::storage::{Storage, disk_names};
use corral_engine::disk::filesystem::FileSystem;
use corral_measure::numbers::cell;
use corral_measure::probe::plan::FLOOR_BYTES;
use corral_measure::statistics::omission::StalledTime;
use corral_measure::statistics::rounds::shuffled;
use corral_measure::statistics::{Candidate, Ratio, rank};
use corral_table::Table;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The disk of a directory, compared with the fastest one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct DiskFloor {
    /// The directory, as given in the options.
    pub dir: PathBuf,
    /// The least time of a durable append there, in µs.
    pub p50_us: f64,
    /// The same, compared with the fastest disk in the same rounds.
    pub to_fastest: Ratio,
}

/// Compares floors that were measured in the same rounds, the fastest first. Empty if there is only one.
pub(crate) fn compare(floors: &[(&Path, &Floor)]) -> Vec<DiskFloor> {
    // An interrupt may have come between two directories.
    let rounds = floors.iter().map(|(_, floor)| floor.rounds_p50_us.len()).min().unwrap_or(0);
    let candidates: Vec<_> = floors
        .iter()
        .map(|(_, floor)| Candidate { may_win: true, time: floor.p50_us, rounds: &floor.rounds_p50_us[..rounds] })
        .collect();
    let Some(ranking) = rank(&candidates) else { return Vec::new() };
    if floors.len() < 2 {
        return Vec::new();
    }

    let mut found: Vec<DiskFloor> = floors
        .iter()
        .zip(ranking.ratios)
        .map(|((dir, floor), to_fastest)| DiskFloor { dir: as_text(dir), p50_us: floor.p50_us, to_fastest })
        .collect();
    found.sort_by(|a, b| a.to_fastest.ratio.total_cmp(&b.to_fastest.ratio));
    found
}

/// What [`compare`] has found, in one line.
fn verdict(floors: &[DiskFloor]) -> Option<String> {
    let (fastest, others) = floors.split_first()?;
    let dir = fastest.dir.display();
    let p50_us = fastest.p50_us;
    let (slower, equal): (Vec<_>, Vec<_>) = others.iter().partition(|floor| floor.to_fastest.is_slower());
    let equal: Vec<String> = equal.iter().map(|floor| floor.dir.display().to_string()).collect();

    let mut text = match (&equal[..], &slower[..]) {
        (_, []) => format!("the disks are not significantly different; {dir} makes 4 KiB durable in {p50_us:.1} us"),
        ([], _) => format!("{dir} is the fastest disk: it makes 4 KiB durable in {p50_us:.1} us"),
        _ => format!(
            "{dir} makes 4 KiB durable in {p50_us:.1} us, which is not significantly different from {}",
            equal.join(", ")
        ),
    };

    for DiskFloor { dir, p50_us, to_fastest } in slower {
        let _ = write!(
            text,
            "; {} takes {p50_us:.1} us ({:.2} times as long, paired by round)",
            dir.display(),
            to_fastest.ratio
        );
    }
    Some(text)
}

/// Explains a ratio that contradicts the medians beside it.
fn ratio_explanation(floors: &[DiskFloor]) -> Option<String> {
    let (fastest, others) = floors.split_first()?;
    let lower = others.iter().find(|floor| floor.p50_us < fastest.p50_us)?;
    Some(format!(
        "the ratios are paired by round: {} has the lower p50 over all rounds, but {} was faster within rounds",
        lower.dir.display(),
        fastest.dir.display()
    ))
}

/// A warning for each group of directories that share a disk. A mount point without its disk is on the disk above it.
pub(crate) fn shared_disks<'a>(dirs: impl Iterator<Item = (&'a Path, BTreeSet<&'a str>)>) -> Vec<String> {
    let mut dirs_by_disk = BTreeMap::<&str, Vec<_>>::new();
    for (dir, disks) in dirs {
        for disk in disks {
            dirs_by_disk.entry(disk).or_default().push(dir.to_string_lossy());
        }
    }

    // The disks of an array get one warning.
    let mut disks_by_group = BTreeMap::<String, Vec<&str>>::new();
    for (disk, dirs) in dirs_by_disk {
        if dirs.len() > 1 {
            disks_by_group.entry(dirs.join(" and ")).or_default().push(disk);
        }
    }

    let warning = |(dirs, disks): (String, Vec<&str>)| {
        let disks = disks.join(" and ");
        format!("the directories {dirs} are on the same disk, {disks}: check that each disk to compare is mounted")
    };
    disks_by_group.into_iter().map(warning).collect()
}

/// The report of a probe of several directories. Its names are those of `disks`.
#[derive(Debug, Serialize)]
pub(super) struct FloorsReport {
    benchmark: &'static str,
    schema: u64,
    #[serde(rename = "places")]
    dir_reports: Vec<DirReport>,
    floors: Vec<DiskFloor>,
    seed: u64,
    interrupted: bool,
    /// The cgroup quota that throttled the run. The disks are not compared then.
    limit: Option<String>,
    environment: Machine,
}

#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct DirReport {
    dir: PathBuf,
    storage: Option<FileSystem>,
    drives: BTreeSet<String>,
    floor: Floor,
    stalled_time: StalledTime,
    why_volatile: Option<String>,
}

impl DirReport {
    /// `None` if no round is complete.
    fn new(dir: &Path, rounds: &FloorRounds) -> Option<DirReport> {
        let Storage { file_system, durability, stack, .. } = Storage::inspect(dir);
        let (floor, _) = rounds.floor()?;

        Some(DirReport {
            dir: as_text(dir),
            storage: file_system,
            drives: stack.drives(),
            floor,
            stalled_time: rounds.stalled_time(),
            why_volatile: durability.volatile.map(|why| why.to_string()),
        })
    }
}

impl FloorsReport {
    /// Measures each directory once in each round.
    ///
    /// # Errors
    /// One line: why a directory has no floor.
    pub(super) fn measure(
        dirs: &[PathBuf],
        rounds: usize,
        seed: u64,
        stop: &AtomicBool,
    ) -> Result<FloorsReport, String> {
        let mut measured: Vec<FloorRounds> = dirs.iter().map(|_| FloorRounds::new(FLOOR_BYTES)).collect();
        let turns = shuffled(&(0..dirs.len()).collect::<Vec<_>>(), rounds, seed).concat();
        let bar = progress(turns.len());
        let quota = QuotaMeter::start();

        let mut ended = Ok(());
        for (at, turn) in turns.into_iter().zip(0..) {
            if ended.is_err() || stop.load(Relaxed) {
                break;
            }
            bar.set_message(dirs[at].display().to_string());
            bar.set_position(turn);
            ended = measured[at].add(&dirs[at], seed.wrapping_add(turn), stop);
        }
        bar.finish_and_clear();
        ended?;
        let interrupted = stop.load(Relaxed);

        let dir_reports: Option<Vec<DirReport>> =
            dirs.iter().zip(&measured).map(|(dir, rounds)| DirReport::new(dir, rounds)).collect();
        let dir_reports = dir_reports.ok_or("interrupted before the first round was complete")?;

        let limit = quota.exhausted();
        let durable = dir_reports.iter().filter(|dir_report| dir_report.why_volatile.is_none() && limit.is_none());
        let floors = compare(&durable.map(|dir_report| (&*dir_report.dir, &dir_report.floor)).collect::<Vec<_>>());
        let environment = Machine::inspect().with_logs_in(dirs.iter().map(PathBuf::as_path));
        Ok(FloorsReport {
            benchmark: "floors",
            schema: SCHEMA,
            dir_reports,
            floors,
            seed,
            interrupted,
            limit,
            environment,
        })
    }

    /// For the terminal.
    pub(super) fn table(&self) -> String {
        let mut table = Table::new().align_left(&[2, 3, 4, 5]);
        table.row("p50 us", ["p99 us", "vs best (95% CI)", "mode", "device", "directory (durable 4 KiB appends)"]);
        for DirReport { dir, floor, storage, .. } in &self.dir_reports {
            let slower = self.floors.iter().skip(1).find(|disk| disk.dir == *dir);
            let ratio = slower.map_or(String::new(), |disk| disk.to_fastest.with_interval('-'));
            let p50 = cell(Some(floor.p50_us), 1);
            let p99 = cell(floor.p99_us, 0);
            let device = storage.as_ref().map_or("unknown", |system| &system.device);
            table.row(&p50, [&*p99, &ratio, &floor.mode, device, &dir.to_string_lossy()]);
        }

        let mut out = format!("{table}\n");
        let mut line = |name: &str, text: &str| writeln!(out, "{name:<10} {text}").expect("a string grows");
        for warning in self.warnings() {
            line("WARNING", &warning);
        }
        if let Some(explanation) = ratio_explanation(&self.floors) {
            line("vs best", &explanation);
        }
        if let Some(verdict) = verdict(&self.floors) {
            line("floor", &verdict);
        }
        out
    }

    fn warnings(&self) -> Vec<String> {
        let durable = self.dir_reports.iter().filter(|report| report.why_volatile.is_none());
        let mut lines = self.environment.data_risks();
        lines.extend(shared_disks(
            durable.map(|report| (&*report.dir, disk_names(&report.drives, report.storage.as_ref()))),
        ));

        for DirReport { dir, why_volatile, stalled_time, .. } in &self.dir_reports {
            if self.limit.is_none()
                && let Some(stalls) = stalled_time.warning()
            {
                lines.push(format!("in {}, {stalls}; the floor is only a median", dir.display()));
            }
            if let Some(why) = why_volatile {
                lines.push(format!("nothing in {} is durable: {why}", dir.display()));
            }
        }

        if let Some(why) = &self.limit {
            lines.push(format!("no verdict: {why}"));
        }
        if self.interrupted {
            lines.push("interrupted, so the results are based on fewer rounds".to_owned());
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ratio_that_contradicts_the_medians_is_explained() {
        let floor = |p50_us, us| Floor { p50_us, rounds_p50_us: vec![us; 8], ..Floor::default() };
        let explanation =
            |a: Floor, b: Floor| ratio_explanation(&compare(&[(Path::new("a"), &a), (Path::new("b"), &b)]));
        let found = explanation(floor(1_013.0, 800.0), floor(755.0, 896.0)).unwrap();
        assert!(found.ends_with("b has the lower p50 over all rounds, but a was faster within rounds"), "{found}");
        assert_eq!(explanation(floor(800.0, 800.0), floor(896.0, 896.0)), None);
    }

    /// Regression: one of two equal disks was called the fastest if a third one was slower.
    #[test]
    fn a_disk_is_the_fastest_only_if_all_others_are_slower() {
        let floor = |rounds: [f64; 8]| Floor { p50_us: rounds[0], rounds_p50_us: rounds.to_vec(), ..Floor::default() };
        let times = [74.0, 80.0, 150.0, 73.0, 75.0, 70.0, 76.0, 74.0];
        let [fast, equal, slow] =
            [times, [75.0, 78.0, 155.0, 72.0, 77.0, 72.0, 75.0, 76.0], times.map(|us| us * 2.0)].map(floor);
        let all = [("slow", &slow), ("fast", &fast), ("equal", &equal)].map(|(dir, floor)| (Path::new(dir), floor));
        let verdict_for = |floors| verdict(&compare(floors)).unwrap_or_default();
        let slower = "slow takes 148.0 us (2.00 times as long, paired by round)";
        assert_eq!(
            verdict_for(&all[..2]),
            format!("fast is the fastest disk: it makes 4 KiB durable in 74.0 us; {slower}")
        );
        let both = "fast makes 4 KiB durable in 74.0 us, which is not significantly different from equal";
        assert_eq!(verdict_for(&all), format!("{both}; {slower}"));
        assert!(verdict_for(&all[1..]).starts_with("the disks are not significantly different"));
        assert_eq!(verdict_for(&all[..1]), "");
    }
}
