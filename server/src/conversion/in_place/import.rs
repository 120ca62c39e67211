//! Imports ZooKeeper's data into the directories that hold it.
//!
//! 1. The data is converted into `corral-import-N` in each directory. ZooKeeper could still start.
//! 2. The fence replaces `version-2` in `dataDir`. This is the commit point: `version-2.imported-N` is a directory from
//!    now on.
//! 3. The same happens in `dataLogDir`, and the staged files move to their places, those in `dataDir` last.
//!
//! **Invariant**: staged data is deleted only while `version-2` still has the original.

use super::late_writes;
use super::volumes::{
    IMPORTED, Volumes, check_rename, fence, is_dir, metadata, move_entries, names, numbered, path_of, remove,
};
use crate::config::Config;
use crate::conversion::apache::directory::{Directory, LEVEL};
use crate::conversion::apache::{log, snapshot};
use crate::conversion::error::{ConversionError, ImportError};
use crate::conversion::import::{Target, import_with_log};
use crate::conversion::summary;
use corral_engine::disk::filesystem::volume_bytes;
use corral_engine::history::DataLayout;
use corral_engine::{StorageError, Tree};
use corral_proto::Zxid;
use std::path::PathBuf;
use std::time::SystemTime;

/// The name of the staging directories, before their number.
pub(crate) const STAGED: &str = "corral-import-";

/// The size and the modification time of each of ZooKeeper's files.
type Listing = Vec<(PathBuf, u64, Option<SystemTime>)>;

#[derive(Debug)]
pub struct Source {
    pub(crate) files: Directory,
    /// The zxid of the newest snapshot, if there is no log and the snapshot is not known to be complete.
    pub(crate) snapshot_without_log: Option<Zxid>,
    listing: Listing,
}

impl Source {
    /// Finds the files. Changes nothing.
    pub(crate) fn read(volumes: Volumes<'_>) -> Result<Source, ConversionError> {
        let listing = listing(volumes)?;
        let mut files = Directory::open(volumes.data, volumes.log)?;
        // The file `myid` stays where it is.
        files.id = None;

        let snapshot_without_log = match files.snapshots.first() {
            Some((newest, _)) if files.logs.is_empty() && !snapshot::is_exported(&files)? => Some(*newest),
            _ => None,
        };
        Ok(Source { files, snapshot_without_log, listing })
    }

    fn check_space(&self, volumes: Volumes<'_>, segment_bytes: u64) -> Result<(), ConversionError> {
        let (start, snapshot_bytes) = match self.files.snapshots.first() {
            Some((start, path)) => (*start, metadata(path)?.map_or(0, |file| file.len())),
            None => (Zxid::ZERO, 0),
        };
        let log_bytes = log::written_bytes(log::needed_after(&self.files.logs, start));

        // The running server needs a segment and prepares the next one.
        volumes.check_space(snapshot_bytes, log_bytes + 2 * segment_bytes)
    }

    /// Converts the data into the staging directories. Also returns its tree.
    pub(crate) fn stage(&self, layout: &DataLayout, config: &Config) -> Result<(Staged, Tree), ImportError> {
        tracing::info!("importing the data of Apache ZooKeeper in {}", self.files.path.display());
        let volumes = Volumes::new(&layout.data_dir, &layout.log_home);
        let number = volumes.free_number(IMPORTED)?;
        let mut staged =
            Staged { target: layout.clone(), number, listing: self.listing.clone(), report: String::new() };

        let data = path_of(volumes.data, STAGED, number);
        let log = volumes.log.map(|log| path_of(log, STAGED, number));
        if let Some(log) = &log {
            // A crash during a clean-up may have left this one alone.
            remove(log)?;
        }

        let segment_bytes = config.log.segment_bytes.of(volume_bytes(volumes.log_home()));
        self.check_space(volumes, segment_bytes)?;

        let target = Target { data: &data, log: log.as_deref(), segment_bytes };
        let (tree, evidence) = import_with_log(&self.files, target, &mut |warning| tracing::warn!("{warning}"))?;
        late_writes::record(&data, number, tree.last_applied())?;
        staged.report = format!("{}; {evidence}", summary(&tree));

        for dir in volumes.each() {
            check_rename(&dir.join(LEVEL), &path_of(dir, STAGED, number))?;
        }
        Ok((staged, tree))
    }
}

/// An import before its commit point. Dropping it deletes the staged data.
#[derive(Debug)]
pub(crate) struct Staged {
    target: DataLayout,
    number: u32,
    listing: Listing,
    report: String,
}

impl Staged {
    fn volumes(&self) -> Volumes<'_> {
        Volumes::new(&self.target.data_dir, &self.target.log_home)
    }

    /// The staging directories, as those of a server.
    pub(crate) fn layout(&self) -> DataLayout {
        DataLayout {
            data_dir: path_of(&self.target.data_dir, STAGED, self.number),
            log_home: path_of(&self.target.log_home, STAGED, self.number),
            ..self.target.clone()
        }
    }

    /// Returns true if ZooKeeper's files have changed. A process in another container cannot be seen, but its writes
    /// can.
    pub(crate) fn is_outdated(&self) -> Result<bool, StorageError> {
        Ok(listing(self.volumes())? != self.listing)
    }

    /// Fences the directories, and moves the staged data to its place.
    pub(crate) fn commit(self) -> Result<(), StorageError> {
        let volumes = self.volumes();
        let original = path_of(volumes.data, IMPORTED, self.number);

        // This can also fail after the commit point, and the directory must not be left without a fence then.
        let fenced = fence(volumes.data, self.number);
        if is_dir(&original)? {
            publish(volumes, self.number)?;
        }
        fenced?;

        tracing::info!(
            "imported {}. ZooKeeper's files are kept in {}, and ZooKeeper does not start here until `corral-server \
             --revert` has converted the data back",
            self.report,
            original.display()
        );
        Ok(())
    }
}

impl Drop for Staged {
    fn drop(&mut self) {
        // What is left after an error is found at the next start.
        let _ = discard(self.volumes());
    }
}

/// Completes a committed import.
pub(super) fn publish(volumes: Volumes<'_>, number: u32) -> Result<(), StorageError> {
    for dir in volumes.each() {
        fence(dir, number)?;
    }

    for dir in volumes.each().rev() {
        let staged = path_of(dir, STAGED, number);
        if is_dir(&staged)? {
            move_entries(&names(&staged)?, &staged, dir)?;
            remove(&staged)?;
        }
    }
    Ok(())
}

/// Deletes the staged data of an import that has not reached its commit point.
pub(super) fn discard(volumes: Volumes<'_>) -> Result<(), StorageError> {
    let Some(number) = numbered(volumes.data, STAGED)? else { return Ok(()) };
    if is_dir(&path_of(volumes.data, IMPORTED, number))? || !volumes.has_apache_data()? {
        return Ok(());
    }

    for dir in volumes.each().rev() {
        remove(&path_of(dir, STAGED, number))?;
    }
    Ok(())
}

fn listing(volumes: Volumes<'_>) -> Result<Listing, StorageError> {
    let mut files = Vec::new();
    for dir in volumes.each().map(|dir| dir.join(LEVEL)) {
        for path in names(&dir)?.into_iter().map(|name| dir.join(name)) {
            if let Some(file) = metadata(&path)? {
                files.push((path, file.len(), file.modified().ok()));
            }
        }
    }
    Ok(files)
}
