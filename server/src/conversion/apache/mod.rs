//! The files of Apache ZooKeeper, versions 3.4 to 3.9.
//!
//! - [`directory`] finds the files of a server.
//! - [`log`] reads and writes its transaction logs.
//! - [`snapshot`] reads and writes its snapshots.
//!
//! **Invariant**: the files of an existing server are only opened for reading.
//!
//! **Not here**: the format of a transaction and of the nodes in a snapshot (`net/proto`): both are the same on
//! the wire.

pub mod directory;
pub mod log;
pub mod snapshot;

use crate::conversion::error::ConversionError;
use corral_engine::StorageError;
use std::time::Duration;

/// The interval between two progress messages while a file is read.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// The message for an error in Apache's files. Corruption there has another remedy than in the files of a Corral
/// server.
pub fn failure(error: StorageError) -> ConversionError {
    match error {
        StorageError::Corrupt { file, offset, why } => ConversionError::Failed(format!(
            "{} is corrupt at offset {offset}: {why}; use the data of another member, or a copy",
            file.display()
        )),
        error => error.into(),
    }
}
