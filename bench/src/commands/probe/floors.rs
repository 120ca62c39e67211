//! `corral-bench probe DIR DIR…`: measures several disks in alternating rounds.

use crate::cli::output::{SCHEMA, as_text};
use crate::commands::probe::{FloorRounds, progress};
use crate::host::Machine;
use crate::host::quota::QuotaMeter;
use crate::host::storage::Storage;
use crate::results::probe::floors::{DirReport, FloorsReport, compare};
use corral_measure::host::origin::watch::DiskMeter;
use corral_measure::probe::plan::FLOOR_BYTES;
use corral_measure::statistics::rounds::shuffled;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

impl DirReport {
    /// `None` if no round is complete.
    fn new(dir: &Path, rounds: &FloorRounds) -> Option<DirReport> {
        let storage = Storage::inspect(dir);
        let risks = Some(Machine::inspect().with_logs_on([&storage]).data_risks());
        let Storage { file_system, block_device, format, devices, durability, stack, .. } = storage;
        let (floor, _) = rounds.floor()?;

        Some(DirReport {
            dir: as_text(dir),
            storage: file_system,
            block_device,
            format,
            devices,
            drives: stack.drives(),
            floor,
            stalled_time: rounds.stalled_time(),
            why_volatile: durability.volatile.map(|why| why.to_string()),
            risks,
        })
    }
}

impl FloorsReport {
    /// Measures each directory once in each round.
    pub(crate) fn measure(
        dirs: &[PathBuf],
        rounds: usize,
        seed: u64,
        stop: &AtomicBool,
    ) -> Result<FloorsReport, String> {
        let mut measured: Vec<FloorRounds> = dirs.iter().map(|_| FloorRounds::new(FLOOR_BYTES)).collect();
        let turns = shuffled(&(0..dirs.len()).collect::<Vec<_>>(), rounds, seed).concat();
        let bar = progress(turns.len());
        let quota = QuotaMeter::start();
        let disks: Vec<DiskMeter> = dirs.iter().map(|dir| DiskMeter::start(dir)).collect();

        let mut ended = Ok(());
        for (at, turn) in turns.into_iter().zip(0..) {
            if ended.is_err() || stop.load(Relaxed) {
                break;
            }
            bar.advance(dirs[at].display().to_string());
            ended = measured[at].add(&dirs[at], seed.wrapping_add(turn), stop);
        }
        bar.clear();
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
            benchmark: "floors".to_owned(),
            schema: SCHEMA,
            dir_reports,
            floors,
            seed,
            interrupted,
            limit,
            environment: environment.with_other_io(disks.into_iter().filter_map(DiskMeter::finish)),
        })
    }
}
