//! Tells the operator what endangers the data on the storage below the server's directories.
//!
//! **Not here**: the rules ([`corral_engine::disk::stack`]).

use super::directories::nearest_existing;
use crate::cli::logging::warn_of_settings;
use crate::config::Config;
use corral_engine::disk::stack::{Risk, StorageStack};
use corral_engine::disk::{LogIo, LogSync, WriteMode};
use corral_engine::history::layout::{LOG_DIR, SNAPSHOT_DIR};
use std::path::PathBuf;

/// The warnings that can be given without opening the log.
pub fn storage_warnings(config: &Config) -> Vec<String> {
    // `auto` is assumed to get direct I/O. A configured `pwrite` is buffered by default.
    let io = config.log.io.only().unwrap_or(LogIo::UringDirect);
    let sync = config.log.sync.only().unwrap_or(LogSync::Fdatasync);
    let directories = inspect(config);
    warnings(&directories, &WriteMode::on(&directories[0].stack, io, sync, config.log.block))
}

/// Logs the risks of a server that writes its log in `mode`.
pub(crate) fn log(config: &Config, mode: &WriteMode) {
    let directories = inspect(config);
    warn_of_settings(&warnings(&directories, mode));

    for line in lines(&directories, StorageStack::uninspected) {
        tracing::info!("{line}");
    }
}

/// A directory with the storage below it.
struct Directory {
    path: PathBuf,
    stack: StorageStack,
}

/// The server's directories, the log first. Each may be a mount point or a symbolic link of its own. One that does not
/// exist yet will be on the storage of its parent.
fn inspect(config: &Config) -> [Directory; 3] {
    let paths = [config.log_dir.join(LOG_DIR), config.data_dir.clone(), config.data_dir.join(SNAPSHOT_DIR)];
    paths.map(|path| Directory { stack: StorageStack::of(nearest_existing(&path)), path })
}

fn warnings(directories: &[Directory; 3], mode: &WriteMode) -> Vec<String> {
    let mut warnings = lines(directories, StorageStack::risks);

    let [log, ..] = directories;
    if let Some(risk) = log.stack.torn_write_risk(mode.block, mode.page_bytes()) {
        warnings.push(format!("{}: {risk}", log.path.display()));
    }
    warnings
}

/// One line for each risk, also if several directories have it.
fn lines(directories: &[Directory], find: fn(&StorageStack) -> Vec<Risk>) -> Vec<String> {
    let mut seen = Vec::new();
    let mut lines = Vec::new();

    for directory in directories {
        for risk in find(&directory.stack) {
            if !seen.contains(&risk) {
                lines.push(format!("{}: {risk}", directory.path.display()));
                seen.push(risk);
            }
        }
    }
    lines
}
