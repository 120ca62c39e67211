//! The directories of a comparison on this machine, and what they mean for its cells.
//!
//! **Not here**: one directory ([`crate::results::disks::directory`]); the servers.

use super::setup::Setup;
use super::testbed::Testbed;
use crate::commands::probe::FloorRounds;
use crate::host::Machine;
use crate::host::placement::Placement;
use crate::host::storage::Storage;
use crate::host::volume::VolumeGuard;
use crate::results::disks::directory::DirReport;
use crate::results::disks::hosts::HostReport;
use crate::results::disks::plan::{Cell, Server, block_size};
use crate::results::disks::ranking::CellReport;
use corral_engine::disk::filesystem::free_bytes;
use corral_engine::disk::trial::Trial;
use corral_engine::disk::{BlockSize, LogIo, LogSync, WriteMode};
use corral_measure::host::scratch::ScratchDir;
use corral_measure::probe::trial::find_trial;
use corral_measure::statistics::once;
use corral_server::config::{self, Choice, Defaults, LogConfig};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// Free bytes that a directory must have: for the current segment, the next one, and snapshots.
const FREE_BYTES_MIN: u64 = 512 << 20;

/// The same for a server that runs for long. It keeps the log of its last three snapshots.
const LONG_RUN_FREE_BYTES_MIN: u64 = 3 << 30;

#[derive(Debug)]
struct TargetDir {
    dir: PathBuf,
    dir_report: DirReport,
    storage: Storage,
    /// The kernel's number of its file system.
    mounted: Option<u64>,
    has_log: bool,
    rounds: FloorRounds,
    /// How fast its disk takes writes in several modes, for each block size that was needed, or its I/O error.
    trials: RefCell<BTreeMap<BlockSize, Result<Option<Trial>, String>>>,
}

impl TargetDir {
    /// Inspects `dir`, where `log_block` is the smallest configured block. Measures nothing yet.
    fn new(dir: &Path, log_block: Option<BlockSize>) -> TargetDir {
        let storage = Storage { log_block, ..Storage::inspect(dir) };
        TargetDir {
            dir_report: DirReport::new(dir, storage.clone()),
            mounted: mounted(dir),
            has_log: false,
            dir: dir.to_owned(),
            storage,
            rounds: FloorRounds::new(BlockSize::DEFAULT.bytes()),
            trials: RefCell::default(),
        }
    }

    /// How a server writes its log here, with these settings for the log, but this `io` and `sync`. For `None` it
    /// chooses, by the same trial in all calls.
    fn log_mode(&self, log: &LogConfig, io: Option<LogIo>, sync: Option<LogSync>) -> Option<WriteMode> {
        let find = |block| {
            let Ok(dir) = ScratchDir::make(&self.dir, "") else { return Ok(None) };
            find_trial(&self.dir, dir.path(), block)
        };
        let trial = |block| {
            if log.measure {
                self.trials.borrow_mut().entry(block).or_insert_with(|| find(block)).clone().unwrap_or_default()
            } else {
                None
            }
        };
        WriteMode::select(&self.dir, io, sync, log.block, trial).ok()
    }

    /// Says if another file system is there now. Without a disk, its directory still exists and belongs to the disk
    /// above it, which must not be measured under this name.
    fn why_replaced(&self) -> Option<String> {
        let is_same = mounted(&self.dir) == self.mounted;
        (!is_same).then(|| format!("the file system of {} was mounted or unmounted during the run", self.dir.display()))
    }

    fn measure_floor(&mut self, seed: u64, stop: &AtomicBool) {
        if self.dir_report.why_no_floor.is_some() {
            return;
        }

        let failed_trial = self.trials.get_mut().values().find_map(|trial| trial.clone().err());
        self.dir_report.why_no_floor = match self.why_replaced().or(failed_trial) {
            Some(why) => Some(why),
            None => self.rounds.add(&self.dir, seed, stop).err(),
        };

        let floor = if self.dir_report.why_no_floor.is_none() { self.rounds.floor() } else { None };
        (self.dir_report.floor, self.dir_report.echo_p50_us) = floor.unzip();
    }
}

/// The kernel's number of the file system that a directory is on. With the dot, the kernel mounts what it mounts on
/// demand.
fn mounted(dir: &Path) -> Option<u64> {
    dir.join(".").metadata().ok().map(|metadata| metadata.dev())
}

#[derive(Debug, Default)]
pub(crate) struct TargetDirs {
    target_dirs: Vec<TargetDir>,
    /// The description of each cell.
    pub cells: Vec<CellReport>,
    /// It watches the volumes of `setup`, and so is dropped first.
    guard: Option<VolumeGuard>,
    /// The named configuration whose setup has begun.
    setup: Option<Setup>,
    stop: Arc<AtomicBool>,
}

impl TargetDirs {
    /// Inspects the directories of `cells`. Each named configuration is set up and torn down for that, so that a wrong
    /// command fails before anything is measured.
    pub(crate) fn new(cells: &[Cell], is_steady: bool, stop: &Arc<AtomicBool>) -> Result<TargetDirs, String> {
        let corral_cells = cells.iter().filter(|cell| cell.server == Server::Corral);
        let log_block = corral_cells.clone().filter_map(|cell| block_size(&cell.settings())).min();

        let reports = cells.iter().map(CellReport::new).collect();
        let mut all = TargetDirs { cells: reports, stop: stop.clone(), ..TargetDirs::default() };
        for configuration in once(cells.iter().map(|cell| cell.configuration.as_ref())) {
            let mut setup = configuration.map(|configuration| Setup::new(configuration, stop)).transpose()?;
            setup.as_mut().map(Setup::set_up).transpose()?;
            let is_own = |cell: &&Cell| cell.configuration.as_ref() == configuration;
            for dir in once(cells.iter().filter(is_own).flat_map(Cell::dirs)) {
                check(dir, is_steady)?;
                let mut target_dir = TargetDir::new(dir, log_block);
                target_dir.has_log = cells.iter().filter(is_own).flat_map(Cell::log_dirs).any(|log| log == dir);
                target_dir.dir_report.configuration = setup.as_ref().map(|setup| setup.name().to_owned());
                all.target_dirs.push(target_dir);
            }
            for (index, cell) in cells.iter().enumerate().filter(|(_, cell)| is_own(cell)) {
                all.cells[index] = all.describe(cell);
            }
            setup.as_mut().map(Setup::tear_down).transpose()?;
        }

        // All floors have the same size, so that the disks can be compared.
        let auto = |cell: &Cell| all.logs_of(cell).filter_map(|log| log.dir_report.auto_block).max();
        let blocks = corral_cells.filter_map(|cell| block_size(&cell.settings()).or_else(|| auto(cell)));
        let floor_block = blocks.max().unwrap_or(BlockSize::DEFAULT);
        for target_dir in &mut all.target_dirs {
            target_dir.rounds = FloorRounds::new(floor_block.bytes());
        }
        Ok(all)
    }

    fn of(&self, cell: &Cell) -> impl Iterator<Item = &TargetDir> {
        let named =
            self.target_dirs.iter().filter(|target_dir| target_dir.dir_report.place().configuration == cell.name());
        cell.dirs().filter_map(move |dir| named.clone().find(|target_dir| target_dir.dir == dir))
    }

    fn logs_of(&self, cell: &Cell) -> impl Iterator<Item = &TargetDir> {
        self.of(cell).take(cell.log_dirs().len())
    }

    /// Finds out what `auto` means for a cell, and whether its writes are durable.
    fn describe(&self, cell: &Cell) -> CellReport {
        let (config, _) = config::load(None, &cell.settings(), &Defaults { cores: 1 })
            .expect("the options have checked the settings");
        let io = config.log.io.only();
        let sync = config.log.sync.only();
        let is_auto = io.is_none() || sync.is_none();

        let chosen = |io, sync| self.logs_of(cell).next()?.log_mode(&config.log, io, sync);

        let picked = if is_auto && !matches!(cell.server, Server::Apache(_)) { chosen(io, sync) } else { None };
        let names = |mode: WriteMode| (mode.io, mode.sync);
        let is_default = cell.server == Server::Corral
            && chosen(None, None).is_some_and(|default| chosen(io, sync).map(names) == Some(names(default)));
        let risks = self.risks(cell, chosen(io, sync).as_ref());

        // Apache's server writes, and then calls fdatasync.
        let sync = sync.or(picked.as_ref().map(|mode| mode.sync)).unwrap_or(LogSync::Fdatasync);
        let why_lost = self.logs_of(cell).find_map(|target_dir| target_dir.storage.durability.why_lost(sync));
        let why_volatile = || self.of(cell).find_map(|target_dir| target_dir.dir_report.why_volatile.clone());

        let picked = picked.map(|mode| format!("{}/{}", mode.io, mode.sync));
        let placements = cell.log_dirs().iter().filter_map(|dir| Placement::of_server(dir, &cell.settings())).collect();
        let why_not_durable = why_lost.or_else(why_volatile);
        CellReport { picked, is_default, why_not_durable, risks, placements, ..CellReport::new(cell) }
    }

    /// What endangers the data of a cell whose log is written in `mode`.
    fn risks(&self, cell: &Cell, mode: Option<&WriteMode>) -> Vec<String> {
        let mut risks = Vec::new();
        for TargetDir { dir, storage: Storage { stack, .. }, .. } in self.of(cell) {
            risks.extend(stack.risks());
            if let Some(mode) = mode
                && cell.log_dirs().contains(dir)
            {
                risks.extend(stack.torn_write_risk(mode.block, mode.page_bytes()));
            }
        }
        // A layer that cannot be inspected is a warning of the report, but is not known to lose anything.
        risks.retain(|risk| !risk.id.starts_with("uninspected-"));
        once(risks.iter().map(|risk| format!("{}: {}", risk.what, risk.why)))
    }

    /// The cell as its servers are started. If it leaves the mode of the log open, that is chosen here: each server has
    /// a new log, and would try the disk again.
    pub(super) fn with_mode(&self, cell: &Cell) -> Cell {
        let (config, _) = config::load(None, &cell.settings(), &Defaults { cores: 1 })
            .expect("the options have checked the settings");
        let mut cell = cell.clone();
        if matches!(cell.server, Server::Apache(_)) || config.log.sync != Choice::Auto {
            return cell;
        }

        let modes = self.logs_of(&cell).map(|target_dir| {
            target_dir.log_mode(&config.log, config.log.io.only(), None).map(|mode| (mode.io, mode.sync))
        });
        // The members of an ensemble choose by themselves if their disks differ.
        if let [Some((io, sync))] = once(modes)[..] {
            cell.settings.push(("log.io".to_owned(), io.to_string()));
            cell.settings.push(("log.sync".to_owned(), sync.to_string()));
        }
        cell
    }
}

impl Testbed for TargetDirs {
    fn cells(&self) -> Vec<CellReport> {
        self.cells.clone()
    }

    fn hosts(&self) -> Vec<HostReport> {
        Vec::new()
    }

    fn set_up(&mut self, cell: &Cell) -> Result<(), String> {
        let Some(configuration) = &cell.configuration else { return Ok(()) };
        let before: Vec<_> = self.target_dirs.iter().map(|target_dir| mounted(&target_dir.dir)).collect();
        self.setup.insert(Setup::new(configuration, &self.stop)?).set_up()?;

        // A file system that is mounted again may get another number.
        for (target_dir, before) in self.target_dirs.iter_mut().zip(before) {
            let now = mounted(&target_dir.dir);
            if target_dir.dir_report.place().configuration == cell.name() && now != before {
                target_dir.mounted = now;
            }
        }
        self.guard = Some(VolumeGuard::start(cell.dirs(), &self.stop)?);
        Ok(())
    }

    fn tear_down(&mut self) -> Result<(), String> {
        self.guard = None;
        self.setup.take().map_or(Ok(()), |mut setup| setup.tear_down())
    }

    fn dir_reports(&self) -> Vec<DirReport> {
        self.target_dirs.iter().map(|target_dir| target_dir.dir_report.clone()).collect()
    }

    /// This machine, with its findings for these directories.
    fn machine(&self) -> Machine {
        Machine::inspect().with_logs_on(self.target_dirs.iter().map(|target_dir| &target_dir.storage))
    }

    fn measure_floors(&mut self, seed: u64) {
        let setup = self.setup.as_ref().map(Setup::name);
        for target_dir in &mut self.target_dirs {
            if target_dir.has_log && target_dir.dir_report.place().configuration == setup {
                target_dir.measure_floor(seed, &self.stop);
            }
        }
    }

    fn why_replaced(&self, cell: &Cell) -> Option<String> {
        self.of(cell).find_map(TargetDir::why_replaced)
    }
}

/// Checks that servers can use a directory, and that it has enough free space for this kind of run.
fn check(dir: &Path, is_steady: bool) -> Result<(), String> {
    let name = dir.display();
    if !dir.metadata().map_err(|error| format!("cannot use {name}: {error}"))?.is_dir() {
        return Err(format!("{name} is not a directory"));
    }

    let cannot_write = |error| format!("cannot write to {name}: {error}");
    tempfile::tempfile_in(dir).map_err(cannot_write)?;

    let needed = if is_steady { LONG_RUN_FREE_BYTES_MIN } else { FREE_BYTES_MIN } >> 20;
    match free_bytes(dir).map_err(cannot_write)?.map(|free| free >> 20) {
        Some(free) if free < needed => Err(format!("{name} has only {free} MiB free; a server needs {needed} MiB")),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::disks::report::tests::cell;

    /// Otherwise a comparison would take a second longer for each server, and luck could give each another mode.
    #[test]
    fn all_servers_of_a_cell_write_in_the_mode_that_was_chosen_once() {
        let dir = corral_testkit::temp_dir();
        let in_dir = |io, sync| Cell { log_dir: dir.path().into(), data_dir: dir.path().into(), ..cell(io, sync) };
        let target_dirs = TargetDirs::new(&[in_dir("auto", "auto")], false, &Arc::default()).unwrap();
        let with = |io, sync| target_dirs.with_mode(&in_dir(io, sync)).mode();
        let auto = with("auto", "auto");
        assert!(!auto.contains("auto"), "{auto}");
        assert!((0..3).all(|_| with("auto", "auto") == auto), "{auto}");
        assert_eq!([with("pwrite", "auto"), with("pwrite", "none")], ["pwrite/fdatasync", "pwrite/none"]);
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    use std::fs;
    use std::os::unix::fs::symlink;

    #[test]
    fn another_file_system_in_the_same_place_is_noticed() {
        let parent = corral_testkit::temp_dir();
        let dir = parent.path().join("disk");
        fs::create_dir(&dir).unwrap();
        let mut target_dir = TargetDir::new(&dir, None);
        assert_eq!(target_dir.why_replaced(), None);
        fs::remove_dir(&dir).unwrap();
        symlink("/proc", &dir).unwrap();
        target_dir.measure_floor(1, &AtomicBool::new(false));
        let why = target_dir.dir_report.why_no_floor.unwrap();
        assert!(why.contains("/disk was mounted or unmounted"), "{why}");
        assert!(target_dir.dir_report.floor.is_none(), "{why}");
    }

    #[test]
    fn an_error_discards_the_floor_of_the_earlier_rounds() {
        let dir = corral_testkit::temp_dir();
        let stop = AtomicBool::new(false);
        let mut target_dir = TargetDir::new(dir.path(), None);
        target_dir.measure_floor(1, &stop);
        assert!(target_dir.dir_report.floor.is_some());

        dir.close().unwrap();
        target_dir.measure_floor(2, &stop);
        assert!(target_dir.dir_report.floor.is_none());
    }
}
