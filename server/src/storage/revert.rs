//! `corral-server --revert`: converts the directories of a stopped server back into Apache ZooKeeper's format.
//!
//! **Not here**: the conversion itself (`conversion::in_place`).

use super::restore_progress;
use super::store::{layout, lock, refusal, volumes};
use crate::config::Config;
use crate::conversion::in_place;
use corral_engine::StorageError;

/// Converts the data of the server with this configuration. Returns a line for the operator. It is safe to call this again, also
/// after a crash.
///
/// # Errors
/// A server is running, or the data is incomplete or cannot be converted.
pub fn revert(config: &Config) -> Result<String, StorageError> {
    let layout = layout(config);
    let volumes = volumes(&layout);
    let _locks = volumes.each().map(|dir| lock(dir, &layout.log_home)).collect::<Result<Vec<_>, _>>()?;
    in_place::give_back(volumes, config, restore_progress::logger(layout.log_dir()))
        .map_err(|error| refusal(error, &config.data_dir))
}
