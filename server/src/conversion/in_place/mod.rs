//! Converts the directories of a server in place: from ZooKeeper's format at startup, and back on request.
//!
//! The directories belong to one of the two servers at a time. While they are Corral's, `version-2` is a regular file,
//! the *fence*, so ZooKeeper cannot start with stale data or with none. Each direction writes the new data under a
//! staging name, and has one rename as its commit point. After a crash, the staged data is discarded before that point
//! and published after it.
//!
//! | direction | staged as | commit point | the old data is quarantined as |
//! |---|---|---|---|
//! | import | `corral-import-N` | `version-2` in `dataDir` is exchanged with the fence | `version-2.imported-N` |
//! | revert | `version-2.export` | it is renamed to `version-2.export-N` | `corral.reverted-N` |
//!
//! **Invariants**: no file of the old data is changed or deleted. ZooKeeper can start only when `version-2` has every
//! acknowledged write. Corral does not start while `version-2` has data beside its own, because each may have writes
//! that the other lacks.
//!
//! **Not here**: the locks on the directories, which the caller holds; whether to convert ([`crate::storage::policy`]).

pub(crate) mod import;
mod late_writes;
pub(crate) mod revert;
mod state;
mod volumes;

pub(crate) use late_writes::LateWrites;
pub(crate) use state::ConversionState;
pub(crate) use volumes::Volumes;

use super::apache::directory::LEVEL;
use crate::config::Config;
use corral_engine::StorageError;

/// A conversion that was interrupted after its commit point, with the number of its directories.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interrupted {
    Import(u32),
    Revert(u32),
}

impl Interrupted {
    /// Completes the conversion. Until then, neither server can run.
    pub(crate) fn finish(self, volumes: Volumes<'_>) -> Result<(), StorageError> {
        match self {
            Interrupted::Import(number) => import::publish(volumes, number),
            Interrupted::Revert(number) => revert::publish(volumes, number),
        }
    }
}

/// Deletes the staged data of conversions that were interrupted before their commit points.
pub(crate) fn discard_staged(volumes: Volumes<'_>) -> Result<(), StorageError> {
    revert::discard(volumes)?;
    import::discard(volumes)
}

/// Puts up the fences of a new server, and those that an operator has removed. Corral has opened its data.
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
