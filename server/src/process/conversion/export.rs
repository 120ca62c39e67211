//! Writes the data of a Corral server for an Apache server.
//!
//! The snapshots and the log are restored as at a start of the server. The resulting tree becomes one snapshot in
//! Apache's format, without a log.
//!
//! **Invariants**: the server's files are only read. The Apache server starts with the same nodes, access control
//! lists, sessions, epochs and last transaction, and checks the digest of the tree.

use super::apache::snapshot;
use super::error::ConversionError;
use corral_engine::disk::files::RealFiles;
use corral_engine::disk::replace_file::{make_dir, replace_file};
use corral_engine::history::StoredHistory;
use corral_engine::history::epochs::Promised;
use corral_engine::history::restore::{self, Progress};
use corral_engine::{StorageError, Tree};
use std::path::Path;

/// The complete state of a stopped server.
#[derive(Debug)]
pub struct Export {
    /// Its tree.
    pub tree: Tree,
    promised: Option<Promised>,
}

impl Export {
    /// Restores the state from the files of the server in `data_dir`, and checks that nothing is missing.
    ///
    /// # Errors
    /// When a file is corrupt or missing, or the server is a member in the middle of a synchronization.
    pub fn read(
        data_dir: &Path,
        files: &StoredHistory,
        progress: impl FnMut(Progress<'_>),
        notes: &mut dyn FnMut(&str),
    ) -> Result<Export, ConversionError> {
        let restored = restore::restore(&files.snapshots, &files.log, 0, progress)?;
        restored.unusable.iter().for_each(|damage| notes(&format!("{damage}; falling back to the previous snapshot")));
        if let Some(why) = files.missing(restored.recovered.last, restored.recovered.log_last)? {
            let why = format!("{why}; if the server has a separate dataLogDir, specify it with --log-dir");
            return Err(ConversionError::Failed(why));
        }
        let (promised, last) = (files.promised()?, restored.tree.last_applied());
        if files.is_given_up() || promised.is_some_and(|promised| promised.current < last.epoch()) {
            return Err(ConversionError::Failed(format!(
                "{}: this member has not finished synchronizing with its leader; start it until it has, or export \
                 another member",
                data_dir.display()
            )));
        }
        Ok(Export { tree: restored.tree, promised })
    }

    /// Creates the directory `dir` with what ZooKeeper keeps in `version-2`, durably.
    ///
    /// # Errors
    /// When a file cannot be written.
    pub fn write(&self, dir: &Path) -> Result<(), StorageError> {
        make_dir(&RealFiles, dir)?;
        if let Some(Promised { accepted, current, .. }) = self.promised {
            for (name, epoch) in [("acceptedEpoch", accepted), ("currentEpoch", current)] {
                replace_file(&RealFiles, dir, name, epoch.to_string().as_bytes())?;
            }
        }
        snapshot::write(&RealFiles, dir, &self.tree, self.promised.map_or(0, |promised| promised.accepted)).map(drop)
    }
}

/// A reminder for a member whose ensemble was reconfigured. Its `zoo.cfg` may be read-only, and have older members.
pub fn members_reminder(data_dir: &Path) -> Option<String> {
    let members = data_dir.join("membership/zoo.cfg.dynamic");
    members.exists().then(|| format!("ZooKeeper's configuration must list the members in {}", members.display()))
}
