//! Measures what `doctor` needs: a quick probe, and a commit after a pause.

use crate::cli::progress::Progress;
use crate::commands::probe::rounds::Results;
use crate::commands::probe::{floor_of, probe, why_no_floor};
use crate::results::probe::diagnostics::{Diagnostics, ModeStats};
use crate::results::probe::metrics::{Metrics, Repeats, best, write_only};
use crate::results::probe::{CellReport, ProbeReport, cells, find};
use corral_measure::probe::commits;
use corral_measure::probe::files::Files;
use corral_measure::probe::plan::{Cell, Extent, FLOOR_BYTES, Item, Plan, State};
use corral_measure::statistics::rounds::seed;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

/// Long enough for cores, disk and hypervisor to fall asleep. NVMe disks may do so after 100 ms.
const PAUSE: Duration = Duration::from_millis(120);

impl Diagnostics {
    /// Measures commits of `bytes` in `dir`. That takes about eight seconds, and four more unless they have the default
    /// size.
    pub(crate) fn measure(dir: &Path, bytes: usize, stop: &AtomicBool) -> Result<Diagnostics, String> {
        let (mut report, mut best) = probe(dir, Extent::Quick, "quick", seed(None), stop)?;
        if bytes != FLOOR_BYTES {
            best = repeat_commits(&mut report, dir, bytes, stop)?;
        }

        let measured = &report.cells;
        let metrics = find(&report.last_cells, best).expect("the floor is one of the last cells");
        let baseline = Cell::baseline(bytes);
        let prepared = Cell { state: State::Zeroed, ..baseline };
        let p50 = |cell| find(measured, cell).map(|metrics| metrics.p50_us);
        let mode = |row: &CellReport| {
            let Metrics { p50_us, p50_us_low, .. } = row.metrics;
            ModeStats { mode: row.cell.mode.clone(), p50_us, p50_us_low }
        };

        Ok(Diagnostics {
            floor_range_us: (metrics.p50_us_low, metrics.p50_us_high),
            write_us: report.write_p50_us,
            flush_us: report.flush_p50_us,
            flush_is_free: report.flush_is_free,
            growing_us: p50(baseline),
            prepared_us: p50(prepared),
            modes: measured.iter().filter(|row| row.cell.state == State::Zeroed.name()).map(mode).collect(),
            after_pause_us: after_pause(dir, &best, stop)?,
            stalled_time: report.stalled_time,
            larger_write: report.larger_write,
            floor: report.floor,
        })
    }
}

/// Replaces the commits in `report` by commits of `bytes`, and returns the fastest durable cell.
fn repeat_commits(report: &mut ProbeReport, dir: &Path, bytes: usize, stop: &AtomicBool) -> Result<Cell, String> {
    let seed = seed(None);
    let mut files = Files::make(dir, seed, stop)?;
    let results = Results::of(&Plan::all_modes(bytes), seed, &mut files, stop, &Progress::hidden())?;

    let mut durable = results.cells();
    durable.retain(|(cell, _)| cell.is_durable() && results.metrics(Item::Commits(*cell)).is_some());
    let (fastest, _) = best(&durable).ok_or_else(|| why_no_floor(&results, dir))?;

    let measured = results.measured();
    report.floor = floor_of(&results, fastest).expect("the cell was measured");
    report.write_p50_us = results.metrics(Item::Commits(write_only(bytes))).map(|metrics| metrics.p50_us);
    report.cells = cells(&measured);
    report.last_cells = cells(&measured);
    Ok(fastest)
}

fn after_pause(dir: &Path, cell: &Cell, stop: &AtomicBool) -> Result<Option<f64>, String> {
    let mut files = Files::make(dir, seed(None), stop)?;
    let mut target = files.target(cell)?;
    let mut repeats = Repeats::default();
    repeats.add(&commits::measure(cell, &mut target, PAUSE, Duration::from_millis(500), stop)?);
    Ok(repeats.metrics().map(|metrics| metrics.p50_us))
}
