//! Which of several disks has the lowest floor: `corral-bench probe DIR DIR…`, and a part of the report of `disks`.
//!
//! **Invariants**: the disks are measured alternately and compared within rounds. Volatile storage is not compared.

use super::metrics::Floor;
use crate::cli::output::as_text;
use crate::host::Machine;
use crate::host::device::DeviceSettings;
use crate::host::format::Format;
use crate::host::storage::disk_names;
use crate::numbers::time;
use crate::results::judge::rule::{Disk, Rank, ranks};
use corral_engine::disk::block::BlockDevice;
use corral_engine::disk::filesystem::FileSystem;
use corral_measure::statistics::Ratio;
use corral_measure::statistics::omission::StalledTime;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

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
pub(crate) fn compare<'a>(floors: &[(&Path, &'a Floor)]) -> Vec<DiskFloor> {
    let disk = |(index, (_, floor)): (usize, &(_, &'a Floor))| Disk {
        index,
        p50_us: floor.p50_us,
        rounds_p50_us: &floor.rounds_p50_us,
        tail_us: None,
    };
    let disk_floor = |Rank { index, to_fastest, .. }| {
        let (dir, floor) = floors[index];
        DiskFloor { dir: as_text(dir), p50_us: floor.p50_us, to_fastest }
    };
    if floors.len() < 2 {
        return Vec::new();
    }
    ranks(&Vec::from_iter(floors.iter().enumerate().map(disk))).into_iter().map(disk_floor).collect()
}

/// What [`compare`] has found, in one line.
pub(crate) fn verdict(floors: &[DiskFloor]) -> Option<String> {
    let (fastest, others) = floors.split_first()?;
    let dir = fastest.dir.display();
    let median = time(fastest.p50_us);
    let (slower, equal): (Vec<_>, Vec<_>) = others.iter().partition(|floor| floor.to_fastest.is_slower());
    let equal: Vec<String> = equal.iter().map(|floor| floor.dir.display().to_string()).collect();

    let mut text = match (&equal[..], &slower[..]) {
        (_, []) => {
            format!("No clear winner: the disks are not significantly different; {dir} makes 4 KiB durable in {median}")
        }
        ([], _) => format!("{dir} is the fastest disk: it makes 4 KiB durable in {median}"),
        _ => format!(
            "{dir} makes 4 KiB durable in {median}, which is not significantly different from {}",
            equal.join(", ")
        ),
    };

    for DiskFloor { dir, p50_us, to_fastest } in slower {
        let ratio = to_fastest.ratio;
        text += &format!("; {} takes {} ({ratio:.2} times as long, paired by round)", dir.display(), time(*p50_us));
    }
    Some(text)
}

/// Explains a ratio that contradicts the medians beside it.
pub(crate) fn ratio_explanation(floors: &[DiskFloor]) -> Option<String> {
    let (fastest, others) = floors.split_first()?;
    let lower = others.iter().find(|floor| floor.p50_us < fastest.p50_us)?;
    Some(format!(
        "the ratios are paired by round: {} has the lower median over all rounds, but {} was faster within rounds",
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
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct FloorsReport {
    pub benchmark: String,
    pub schema: u64,
    #[serde(rename = "places")]
    pub dir_reports: Vec<DirReport>,
    pub floors: Vec<DiskFloor>,
    pub seed: u64,
    pub interrupted: bool,
    /// The cgroup quota that throttled the run. The disks are not compared then.
    pub limit: Option<String>,
    pub environment: Machine,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct DirReport {
    pub dir: PathBuf,
    pub storage: Option<FileSystem>,
    pub block_device: Option<BlockDevice>,
    pub format: Option<Format>,
    #[serde(default)]
    pub devices: Vec<DeviceSettings>,
    #[serde(default)]
    pub drives: BTreeSet<String>,
    pub floor: Floor,
    #[serde(default)]
    pub stalled_time: StalledTime,
    pub why_volatile: Option<String>,
    /// How it can lose writes. Without this list, any risk of the report may be its own.
    pub risks: Option<Vec<String>>,
}

impl FloorsReport {
    pub(crate) fn warnings(&self) -> Vec<String> {
        let durable = self.dir_reports.iter().filter(|report| report.why_volatile.is_none());
        let mut lines = [self.environment.data_risks(), self.environment.disk_contention()].concat();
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
        assert!(found.ends_with("b has the lower median over all rounds, but a was faster within rounds"), "{found}");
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
        let slower = "slow takes 148 µs (2.00 times as long, paired by round)";
        assert_eq!(
            verdict_for(&all[..2]),
            format!("fast is the fastest disk: it makes 4 KiB durable in 74 µs; {slower}")
        );
        let both = "fast makes 4 KiB durable in 74 µs, which is not significantly different from equal";
        assert_eq!(verdict_for(&all), format!("{both}; {slower}"));
        assert!(verdict_for(&all[1..]).starts_with("No clear winner: the disks are not significantly different"));
        assert_eq!(verdict_for(&all[..1]), "");
    }
}
