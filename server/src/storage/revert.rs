//! `corral-server --revert`: converts the directories of a stopped server back into Apache ZooKeeper's format.
//!
//! **Not here**: the conversion itself (`conversion::in_place`).

use super::directories::{DirectoryLock, layout, volumes};
use super::policy::{self, Conversion};
use super::restore_progress;
use crate::config::Config;
use crate::conversion::error::ConversionError;
use crate::conversion::export::Export;
use crate::conversion::in_place;
use corral_engine::StorageError;
use corral_engine::history::Inventory;

/// Converts the data of the server with this configuration. Returns a line for the operator. It is safe to call this
/// again, also after a crash. Fails if a server is running, the data is incomplete, or sessions would end
/// without `ends_sessions`.
pub fn revert(config: &Config, ends_sessions: bool) -> Result<String, StorageError> {
    let layout = layout(config);
    let volumes = volumes(&layout);
    let _locks = volumes.each().map(DirectoryLock::acquire).collect::<Result<Vec<_>, _>>()?;

    let (inventory, conversion) = loop {
        let inventory = Inventory::read(&layout)?;
        match policy::conversion(&inventory)? {
            Conversion::Finish(interrupted) => interrupted.finish(volumes)?,
            conversion => break (inventory, conversion),
        }
    };
    in_place::discard_staged(volumes)?;

    let data_dir = &layout.data_dir;
    let refused = |why: String| StorageError::Refused { path: data_dir.clone(), why };
    if conversion == Conversion::Import {
        return Ok(format!("{}: the data is in ZooKeeper's format, and ZooKeeper can start here", data_dir.display()));
    }
    if !inventory.has_data() {
        return Err(refused("there is no data to convert here; check dataDir".to_owned()));
    }

    let member = config.members.as_ref().map(|members| members.me);
    let progress = restore_progress::logger(layout.log_dir());
    let read = |files: &_| {
        let export = Export::read(files, member, Some(config), progress, &mut |warning| tracing::warn!("{warning}"))?;
        if !ends_sessions {
            export.check_sessions(data_dir)?;
        }
        Ok(export)
    };
    in_place::revert::run(volumes, config, read).map_err(|error| match error {
        ConversionError::Storage(error) => error,
        error => refused(format!("cannot convert the data: {error}")),
    })
}
