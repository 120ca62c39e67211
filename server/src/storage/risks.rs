//! Tells the operator what endangers the data on the storage below the server's directories.
//!
//! **Not here**: the rules ([`corral_engine::disk::stack`]).

use crate::cli::logging::warn_of_settings;
use crate::config::Config;
use corral_engine::disk::WriteMode;
use corral_engine::disk::block_size::BlockSize;
use corral_engine::disk::stack::{Risk, StorageStack};
use corral_engine::history::layout::{LOG_DIR, SNAPSHOT_DIR};
use std::path::{Path, PathBuf};

/// The warnings that can be given without opening the log.
pub fn storage_warnings(config: &Config) -> Vec<String> {
    let block = config.log.block.unwrap_or(BlockSize::MAX);
    warnings(config, block, None)
}

/// Logs the risks of a server that writes its log in `mode`.
pub(crate) fn log(config: &Config, mode: &WriteMode) {
    warn_of_settings(&warnings(config, mode.block, mode.page_bytes()));

    for line in lines(config, StorageStack::uninspected) {
        tracing::info!("{line}");
    }
}

fn warnings(config: &Config, block: BlockSize, page_bytes: Option<u64>) -> Vec<String> {
    let mut warnings = lines(config, StorageStack::risks);

    let [log_dir, ..] = directories(config);
    if let Some(risk) = stack_below(&log_dir).torn_write_risk(block, page_bytes) {
        warnings.push(format!("{}: {risk}", log_dir.display()));
    }
    warnings
}

/// One line for each risk, also if several directories have it.
fn lines(config: &Config, find: fn(&StorageStack) -> Vec<Risk>) -> Vec<String> {
    let mut seen = Vec::new();
    let mut lines = Vec::new();

    for dir in directories(config) {
        for risk in find(&stack_below(&dir)) {
            if !seen.contains(&risk) {
                lines.push(format!("{}: {risk}", dir.display()));
                seen.push(risk);
            }
        }
    }
    lines
}

/// Each of them may be a mount point or a symbolic link of its own.
fn directories(config: &Config) -> [PathBuf; 3] {
    [config.log_dir.join(LOG_DIR), config.data_dir.clone(), config.data_dir.join(SNAPSHOT_DIR)]
}

/// A directory that does not exist yet will be on the storage of its parent.
fn stack_below(dir: &Path) -> StorageStack {
    StorageStack::of(dir.ancestors().find(|above| above.exists()).unwrap_or(Path::new(".")))
}
