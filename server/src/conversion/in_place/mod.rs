//! Converts the directories of a server in place: from ZooKeeper's format at startup, and back on request.
//!
//! The directories belong to one of the two servers at a time. While they are Corral's, `version-2` is a regular file, the
//! *fence*, so ZooKeeper cannot start with stale data or with none. Each direction writes the new data under a staging name, and
//! has one rename as its commit point. After a crash, the staged data is discarded before that point and published after it.
//!
//! | direction | staged as | commit point | the old data is kept as |
//! |---|---|---|---|
//! | import | `corral-import-N` | `version-2` in `dataDir` is exchanged with the fence | `version-2.imported-N` |
//! | revert | `version-2.export` | it is renamed to `version-2.export-N` | `corral.reverted-N` |
//!
//! **Invariants**: no file of the old data is changed or deleted. ZooKeeper can start only when `version-2` has every
//! acknowledged write. Corral does not start while `version-2` has data beside its own, because each may have writes that the
//! other lacks.
//!
//! **Not here**: the locks on the directories, which the caller holds.

mod import;
mod late_writes;
mod revert;
mod volumes;

pub(crate) use volumes::Volumes;

use super::apache::directory::LEVEL;
use super::error::ConversionError;
use crate::config::Config;
use corral_engine::history::restore::Progress;

/// Makes the directories ready for a Corral server: imports ZooKeeper's data if they have any.
///
/// # Errors
/// The data cannot be imported, or both servers have data here. ZooKeeper's files are unchanged then.
pub(crate) fn take_over(volumes: Volumes<'_>, config: &Config) -> Result<(), ConversionError> {
    recover(volumes)?;
    if volumes.has_apache_data()? {
        return import::run(volumes, config);
    }
    match volumes.imported()? {
        Some(imported) if !volumes.has_corral_data()? => Err(ConversionError::Failed(format!(
            "{}: the data that Corral imported here is missing. To import ZooKeeper's files again, without any later \
             write, replace version-2 by {} in dataDir and dataLogDir. To start empty, move that directory away",
            volumes.data.display(),
            imported.file_name().unwrap_or_default().display()
        ))),
        _ => Ok(()),
    }
}

/// Puts up the fences that an operator has removed, or that the configuration asks for. Corral has opened its data.
pub(crate) fn keep_fences(volumes: Volumes<'_>, config: &Config) {
    let was_imported = matches!(volumes.imported(), Ok(Some(_)));
    if was_imported && let Some(fence) = volumes.each().map(|dir| dir.join(LEVEL)).find(|fence| !fence.is_file()) {
        tracing::warn!(
            "{}: the fence is missing, and is put back. Removing it does not reset Corral's data; to start empty, stop the \
             server and move everything except myid out of dataDir and dataLogDir",
            fence.display()
        );
    }

    let is_wanted = config.fences_data_dir || was_imported;
    // A server must start on a full disk.
    if is_wanted && let Err(error) = volumes.fence() {
        tracing::warn!("{error}; nothing keeps ZooKeeper from starting here without Corral's data");
    }
}

/// Gives the directories back to ZooKeeper, with all data. Returns a line for the operator.
///
/// # Errors
/// Corral's data is incomplete or cannot be converted, or both servers have data here.
pub(crate) fn give_back(
    volumes: Volumes<'_>,
    config: &Config,
    progress: impl FnMut(Progress<'_>),
) -> Result<String, ConversionError> {
    recover(volumes)?;
    let data = volumes.data.display();
    if volumes.has_corral_data()? {
        revert::run(volumes, config, progress)
    } else if volumes.has_apache_data()? {
        Ok(format!("{data}: the data is in ZooKeeper's format, and ZooKeeper can start here"))
    } else {
        Err(ConversionError::Usage(format!("{data}: there is no data to convert here; check dataDir")))
    }
}

/// Completes or discards an interrupted conversion, and checks that only one of the servers has data.
fn recover(volumes: Volumes<'_>) -> Result<(), ConversionError> {
    revert::recover(volumes)?;
    import::recover(volumes)?;
    if volumes.has_corral_data()? {
        volumes.refuse_apache_data()?;
        late_writes::check(volumes)?;
    }
    Ok(())
}
