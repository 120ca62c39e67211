//! The report of a probe. Its table and its JSON come from one [`ProbeReport`], which a saved file can be read into.
//!
//! **Invariants**: scripts rely on the names in the JSON. Every cell of the plan is in `cells` or `refused`,
//! unless the run was interrupted. A field that released versions did not write has a default, so that their reports
//! open.
//!
//! **Not here**: measuring; interpreting the results ([`super::probe::verdict`]).

pub(crate) mod diagnostics;
pub(crate) mod floors;
pub(crate) mod metrics;
pub(crate) mod network;
pub(crate) mod program;
pub(crate) mod verdict;
pub(crate) mod write_size;

use crate::host::Machine;
use crate::host::device::DeviceSettings;
use crate::host::format::Format;
use corral_engine::disk::LogIo;
use corral_engine::disk::block::BlockDevice;
use corral_engine::disk::filesystem::FileSystem;
use corral_measure::probe::plan::Cell;
use corral_measure::probe::service_times::ServiceTimes;
use corral_measure::statistics::omission::StalledTime;
use metrics::{Floor, Measured, Metrics};
use serde::{Deserialize, Serialize};
use write_size::LargerWrite;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct CellName {
    pub mode: String,
    pub io: String,
    pub sync: String,
    pub state: String,
    pub bytes: usize,
    pub depth: usize,
}

impl CellName {
    fn of(cell: &Cell) -> CellName {
        let Cell { io, sync, state, bytes, depth } = *cell;
        CellName {
            mode: cell.mode(),
            io: io.to_string(),
            sync: sync.to_string(),
            state: state.name().to_owned(),
            bytes,
            depth,
        }
    }

    pub(crate) fn is_durable(&self) -> bool {
        self.sync != "none"
    }

    /// The same with one commit in flight.
    pub(crate) fn alone(&self) -> CellName {
        CellName { depth: 1, ..self.clone() }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct CellReport {
    #[serde(flatten)]
    pub cell: CellName,
    #[serde(flatten)]
    pub metrics: Metrics,
    /// Its p50 divided by the p50 of the baseline of its size.
    pub p50_to_baseline: Option<f64>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Refused {
    #[serde(flatten)]
    pub cell: CellName,
    pub why: String,
}

impl Refused {
    /// `why` is the error of the system. If the write was smaller than the device's block, the reason says
    /// so.
    pub(crate) fn new(cell: &Cell, why: &str, device: Option<&BlockDevice>) -> Refused {
        let block = device.and_then(|device| device.logical_block_bytes).unwrap_or(0);
        let is_below = cell.io == LogIo::UringDirect && (cell.bytes as u64) < block;
        let why = if is_below {
            format!("smaller than the device's block size of {block} B ({why})")
        } else {
            why.to_owned()
        };
        Refused { cell: CellName::of(cell), why }
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Parameters {
    pub extent: String,
    pub rounds: usize,
    /// Rounds of the fastest cells.
    pub last_rounds: usize,
    pub cell_ms: u64,
    pub file_bytes: u64,
    pub seed: u64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct ProbeReport {
    /// Always `probe`.
    pub benchmark: String,
    /// The version of the names below.
    #[serde(default)]
    pub schema: u64,
    /// The lowest latency of a durable commit of 4 KiB.
    pub floor: Floor,
    /// The p50 of a commit of 100 bytes through the server's log, in µs.
    pub engine_p50_us: Option<f64>,
    /// The p99 of the same, in µs.
    pub engine_p99_us: Option<f64>,
    /// The p50 of a TCP echo over loopback, in µs.
    pub echo_p50_us: Option<f64>,
    /// The p50 of a direct write of 4 KiB that is not made durable, in µs.
    pub write_p50_us: Option<f64>,
    /// The p50 of a flush of the device's cache, in µs.
    pub flush_p50_us: Option<f64>,
    /// True if making a write durable costs nothing ([`super::probe::verdict`]).
    pub flush_is_free: bool,
    /// The time that durable commits spent in stalls, which the percentiles do not show.
    #[serde(default)]
    pub stalled_time: StalledTime,
    pub why_volatile: Option<String>,
    /// The mode that a server picks by default.
    pub auto: String,
    /// The block size that a server picks by default, in bytes.
    pub auto_block_bytes: usize,
    /// A larger block with which commits are clearly faster.
    pub larger_write: Option<LargerWrite>,
    /// What `predict` needs; `None` if something could not be measured.
    pub service_times: Option<ServiceTimes>,
    /// The lines that interpret the metrics.
    pub verdict: Vec<String>,
    /// The cgroup quota that throttled the run. The results then say nothing about the disk.
    pub limit: Option<String>,
    pub file_system: Option<FileSystem>,
    pub block_device: Option<BlockDevice>,
    pub format: Option<Format>,
    /// Settings of the device and of those below it.
    #[serde(default)]
    pub devices: Vec<DeviceSettings>,
    pub environment: Machine,
    /// Load of the machine before the run: the kernel's average over one minute.
    pub load_average: String,
    pub parameters: Parameters,
    pub interrupted: bool,
    pub cells: Vec<CellReport>,
    /// The fastest cells and what they are compared with, measured again.
    pub last_cells: Vec<CellReport>,
    pub refused: Vec<Refused>,
}

impl ProbeReport {
    /// Conditions that make the metrics misleading.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut warnings = [self.environment.data_risks(), self.environment.disk_contention()].concat();
        if self.interrupted {
            warnings.push("interrupted: some configurations are missing or were measured too few times".to_owned());
        }
        if self.limit.is_none()
            && let Some(warning) = self.stalled_time.warning()
        {
            warnings.push(format!("{warning}, which the percentiles do not show"));
        }
        if let Some(FileSystem { dir, kind, .. }) = self.file_system.as_ref().filter(|system| system.is_served()) {
            warnings.push(format!("{dir} is on {kind}: the results depend on the file server, not on a local device"));
        }
        warnings
    }
}

pub(crate) fn find(cells: &[CellReport], cell: Cell) -> Option<&Metrics> {
    named(cells, &CellName::of(&cell))
}

pub(crate) fn named<'a>(cells: &'a [CellReport], cell: &CellName) -> Option<&'a Metrics> {
    cells.iter().find(|row| row.cell == *cell).map(|row| &row.metrics)
}

pub(crate) fn cells(measured: &[Measured]) -> Vec<CellReport> {
    let report = |row: &Measured| {
        let baseline = measured.iter().find(|other| other.cell == Cell::baseline(row.cell.bytes));
        let ratio = baseline.map(|baseline| row.metrics.p50_us / baseline.metrics.p50_us);
        let p50_to_baseline = ratio.map(|ratio| (ratio * 1000.0).round() / 1000.0);
        CellReport { cell: CellName::of(&row.cell), metrics: row.metrics.clone(), p50_to_baseline }
    };
    measured.iter().map(report).collect()
}

#[cfg(test)]
mod tests {
    use super::super::probe::metrics::tests::{floor, measured};
    use super::*;
    use corral_engine::disk::LogSync;
    use corral_measure::probe::plan::State;

    fn report() -> ProbeReport {
        let mut all = vec![
            measured(LogIo::UringDirect, LogSync::Dsync, State::Grow, 190.0, 40.0),
            measured(LogIo::UringDirect, LogSync::Dsync, State::Zeroed, 100.0, 27.0),
            measured(LogIo::UringDirect, LogSync::None, State::Zeroed, 50.0, 20.0),
            measured(LogIo::Pwrite, LogSync::Fdatasync, State::Grow, 200.0, 40.0),
            measured(LogIo::Pwrite, LogSync::Fdatasync, State::Zeroed, 110.0, 42.0),
        ];
        let mut deep = all[1].clone();
        deep.cell.depth = 8;
        all.push(deep);

        let file_system =
            FileSystem { dir: "/x".into(), kind: "tmpfs".into(), device: "tmpfs".into(), options: "rw".into() };
        let below = BlockDevice { name: "sda".into(), logical_block_bytes: Some(4096), ..BlockDevice::default() };
        let device = BlockDevice { name: "dm-0".into(), below: vec![below.clone()], ..BlockDevice::default() };
        let refused = |sync, bytes| {
            let cell = Cell { io: LogIo::UringDirect, sync, state: State::Zeroed, bytes, depth: 1 };
            Refused::new(&cell, "writing: Invalid argument (os error 22)", Some(&below))
        };

        ProbeReport {
            floor: floor(100.0),
            echo_p50_us: Some(16.0),
            write_p50_us: Some(50.0),
            why_volatile: Some("tmpfs is in memory".into()),
            auto: "uring-direct/dsync".into(),
            auto_block_bytes: 4096,
            verdict: vec!["best mode: this one".into()],
            file_system: Some(file_system),
            block_device: Some(device),
            environment: Machine::inspect(),
            cells: cells(&all),
            last_cells: cells(&all[1..4]),
            refused: vec![refused(LogSync::Dsync, 512), refused(LogSync::None, 512), refused(LogSync::Dsync, 512)],
            ..ProbeReport::default()
        }
    }

    fn text(report: &ProbeReport) -> String {
        report.document().full_text(usize::MAX)
    }

    #[test]
    fn a_cell_has_its_name_and_its_ratio_to_the_baseline() {
        let CellReport { cell, metrics, p50_to_baseline } = report().cells.remove(0);
        assert_eq!([cell.io, cell.sync, cell.state], ["uring-direct", "dsync", "grow"]);
        assert_eq!((metrics.p50_us, metrics.cpu_us_per_commit, p50_to_baseline), (190.0, 40.0, Some(0.95)));
    }

    #[test]
    fn a_saved_report_is_read_as_it_was() {
        let json = serde_json::to_value(report()).unwrap();
        let read: ProbeReport = serde_json::from_value(json.clone()).unwrap();
        assert_eq!(serde_json::to_value(&read).unwrap(), json);
        assert_eq!(text(&read), text(&report()));
    }

    #[test]
    fn the_text_has_every_part() {
        let text = text(&report());
        let words = text.split(' ').filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ");
        for part in [
            "Nothing in /x is durable: tmpfs is in memory.\n",
            "directory /x: tmpfs on tmpfs (rw)",
            "device dm-0: model unknown",
            " on sda: model unknown",
            "blocks 4096 B logical, unknown physical",
            "log a server uses uring-direct/dsync here, with blocks of 4096 B",
            "uring-direct/dsync 190 µs (0.95) 100 µs (0.50)\n",
            "uring-direct/none (unsafe) n/a 50 µs (0.25)\n",
            "\n* uring-direct/dsync, zeroed file",
            "uring-direct/dsync, 4 KiB, zeroed, 8 in flight",
            "smaller than the device's block size of 4096 B (writing: Invalid argument (os error 22)): \
             uring-direct/dsync 512 B, uring-direct/none 512 B\n",
            "write only 50 µs",
            "best mode this one\n",
        ] {
            assert!(words.contains(part), "{part} is not in\n{text}");
        }

        let details = text.lines().skip_while(|line| !line.starts_with("4 KiB, zeroed file")).nth(2).unwrap();
        assert!(details.starts_with("uring-direct/dsync "), "{details}");
    }
}
