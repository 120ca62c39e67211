//! The directories in which a server keeps its log and snapshots, and the member that owns them.
//!
//! **Not here**: whether everything is in its place (`crate::history::start_plan`).

use super::epochs::Epochs;
use super::identity::Identity;
use crate::disk::files::Files;
use crate::error::StorageError;
use corral_proto::{ServerId, Zxid};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The directory of the log's segments, in `dataLogDir`.
pub const LOG_DIR: &str = "corral-log";

/// The directory of the snapshots, in `dataDir`.
pub const SNAPSHOT_DIR: &str = "corral-snapshots";

/// The directory in `dataDir` in which a member keeps its member list. It has the identity of the history that the list
/// belongs to.
pub const MEMBERSHIP_DIR: &str = "membership";

/// The directories of one server, and what the operator says about them.
#[derive(Clone, Debug)]
pub struct DataLayout {
    /// `dataDir`: holds the snapshots, the epochs and the other metadata files.
    pub data_dir: PathBuf,
    /// `dataLogDir`: holds the log. It can be the same directory.
    pub log_home: PathBuf,
    /// The member of an ensemble that votes with this history. `None`: the server is alone.
    pub member: Option<ServerId>,
    /// The other members can be a quorum without this one, and may have what is missing here.
    pub has_others: bool,
    /// The history that may lose a part (`log.acceptLoss`).
    pub accept_loss: Option<Identity>,
}

impl DataLayout {
    pub fn log_dir(&self) -> PathBuf {
        self.log_home.join(LOG_DIR)
    }

    pub fn snapshot_dir(&self) -> PathBuf {
        self.data_dir.join(SNAPSHOT_DIR)
    }

    /// The directories that hold the others.
    pub fn homes(&self) -> [&Path; 2] {
        [&self.data_dir, &self.log_home]
    }

    /// Reads the epochs of this member. If its log is in another directory, a copy is there. So the log must belong to
    /// the same history: the epochs of another one must not be taken over.
    pub fn epochs(&self, files: &Arc<dyn Files>, last: Zxid) -> Result<Epochs, StorageError> {
        // Before a file of another member is changed.
        if let Some(me) = self.member {
            Epochs::check_owner(&self.data_dir, &self.log_home, me)?;
        }

        let mut epochs = Epochs::open_with_copy(files.clone(), &self.data_dir, &self.log_home, last)?;
        if let Some(me) = self.member {
            epochs.claim(me);
        }
        Ok(epochs)
    }
}
