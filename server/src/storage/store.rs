//! The opened directories of one server, and how its log is written.
//!
//! **Not here**: locking and checking them (`prepared`); whether they stay in place (`directory_monitor`).

use super::directories::DirectoryLock;
use super::refusal::Reason;
use super::volume_size;
use crate::config::{Choice, Config};
use crate::os::spawn;
use corral_engine::StorageError;
use corral_engine::disk::files::RealFiles;
use corral_engine::disk::mode_error::ModeError;
use corral_engine::disk::removal;
use corral_engine::disk::trial::Trial;
use corral_engine::disk::{LogIo, WriteMode};
use corral_engine::history::History;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;

/// A smaller segment would hold too few batches.
const SEGMENT_BLOCKS_MIN: u64 = 16;

#[derive(Debug)]
pub(crate) struct Store {
    pub history: History,
    pub mode: WriteMode,
    pub segment_bytes: u64,
    /// Upper bound in bytes for the log between two snapshots. 0 means no bound.
    pub snapshot_after_bytes: u64,
    /// How far that bound may grow with the tree.
    pub(crate) snapshot_after_bytes_max: u64,
    /// The locks of the directories. They must be held as long as the server runs.
    pub(crate) locks: Vec<DirectoryLock>,
}

impl Store {
    /// Chooses how the log of an opened history is written.
    pub(crate) fn new(config: &Config, mut history: History, locks: Vec<DirectoryLock>) -> Result<Store, StorageError> {
        delete(history.take_unfinished());

        let log_home = &history.layout().log_home;
        let log_dir = history.layout().log_dir();
        let chosen =
            ChosenMode::select(config, log_home, &log_dir).map_err(|why| Reason::WriteMode(why).at(&log_dir))?;
        chosen.report(config, log_home);

        let volume = volume_size::for_defaults(history.layout());
        Ok(Store {
            history,
            segment_bytes: config
                .log
                .segment_bytes
                .of(volume)
                .max(SEGMENT_BLOCKS_MIN * chosen.mode.block.bytes() as u64),
            mode: chosen.mode,
            snapshot_after_bytes: config.snapshots.log_bytes.of(volume),
            snapshot_after_bytes_max: config.snapshots.log_bytes.largest_of(volume),
            locks,
        })
    }
}

/// Deletes files in a thread, because other servers may use the disk.
fn delete(files: Vec<PathBuf>) {
    if files.is_empty() {
        return;
    }

    // What is left after an error is found at the next start.
    let _ = spawn("clean-up", move || {
        for path in &files {
            let _ = removal::remove_gently(&RealFiles, path, &AtomicBool::new(false));
        }
    });
}

#[derive(Clone, Debug)]
pub(crate) struct ChosenMode {
    pub mode: WriteMode,
    /// What decided between several modes that work.
    pub trial: Option<Trial>,
    /// The trial was made just now.
    is_new: bool,
    /// Why no trial could be made.
    failed: Option<String>,
}

impl ChosenMode {
    /// Chooses how a log below `log_home` is written. If a trial is needed and none is kept there, its files are in
    /// `dir`, on the same disk. Fails if a configured setting does not work there.
    fn select(config: &Config, log_home: &Path, dir: &Path) -> Result<ChosenMode, ModeError> {
        let log = &config.log;
        let mut used = None;
        let mut is_new = false;
        let mut failed = None;
        let trial = |block| {
            if !log.measure {
                return None;
            }
            used = Trial::kept(log_home, dir, block);
            if used.is_none() {
                match Trial::run(dir, block) {
                    Ok(trial) => {
                        used = Some(trial);
                        is_new = true;
                    }
                    Err(error) => failed = Some(error.to_string()),
                }
            }
            used.clone()
        };

        let mode = WriteMode::select(dir, log.io.only(), log.sync.only(), log.block, trial)?;
        Ok(ChosenMode { mode, trial: used, is_new, failed })
    }

    /// Tells the operator what is new about it, and keeps the times of a new trial for the next start.
    fn report(&self, config: &Config, log_home: &Path) {
        let mode = &self.mode;
        if let Some(why) = &self.failed {
            tracing::info!("the log's disk could not be measured ({why}); this is tried again at the next start");
        }

        let has_measured_io_uring =
            self.trial.as_ref().is_some_and(|trial| trial.default_mode().0 == LogIo::UringDirect);
        if config.log.io == Choice::Auto && mode.io == LogIo::Pwrite && !has_measured_io_uring {
            tracing::warn!("the log is written with pwrite, not with io_uring: {}", mode.why);
        }

        let Some(trial) = &self.trial else { return };
        if !self.is_new {
            return;
        }

        let chosen = (mode.io, mode.sync);
        let others = if chosen == trial.default_mode() {
            "; no other mode is clearly faster"
        } else {
            ", so the log uses this mode"
        };
        tracing::info!("measured the log's disk: {}{others}", trial.latency_summary(chosen));
        if let Err(error) = trial.keep(&RealFiles, log_home) {
            tracing::warn!("{error}; the log's disk is measured again at the next start");
        }
    }
}
