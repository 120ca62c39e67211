//! Converts Corral's data back into ZooKeeper's format, in the directories that hold it.
//!
//! 1. The data is exported into `version-2.export` in each directory. The renames of steps 3 and 4 are tested. Corral
//!    could still start.
//! 2. The one in `dataDir` is renamed to `version-2.export-N`. This is the commit point.
//! 3. Corral's files move into `corral.reverted-N` in each directory.
//! 4. The fences come down, the one in `dataDir` last: the exported directories take their places.
//!
//! ZooKeeper's files from before the import stay in `version-2.imported-N`. Beside the new snapshot, their logs would
//! end before a gap that ZooKeeper does not detect. It could replay an uncommitted tail from them, or send them to a
//! follower.

use super::volumes::{
    IMPORTED, Volumes, check_rename, is_dir, metadata, move_entries, names, numbered, path_of, remove, rename, unfence,
};
use crate::config::Config;
use crate::conversion::apache::directory::LEVEL;
use crate::conversion::error::ConversionError;
use crate::conversion::export::{Export, members_reminder};
use crate::conversion::summary;
use corral_engine::StorageError;
use corral_engine::disk::files::RealFiles;
use corral_engine::disk::replace_file::{make_dir, sync_dir};
use corral_engine::history::layout::{LOG_DIR, SNAPSHOT_DIR};
use corral_engine::history::{LocateError, StoredHistory, catalog};
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;

/// The name of the exported directories.
const STAGED: &str = "version-2.export";
/// The name of the one in `dataDir` from the commit point on, before the number.
pub(super) const COMMITTED: &str = "version-2.export-";
/// The name of the directories that keep Corral's files, before the number.
pub(super) const REVERTED: &str = "corral.reverted-";

/// Converts Corral's data, which `read` recovers. ZooKeeper has none here. Returns a line for the operator.
pub(crate) fn run(
    volumes: Volumes<'_>,
    config: &Config,
    read: impl FnOnce(&StoredHistory) -> Result<Export, ConversionError>,
) -> Result<String, ConversionError> {
    let files = locate(volumes).map_err(explain)?;
    // Directories that were never imported have no fence yet. ZooKeeper must not start empty after a failed revert.
    volumes.fence()?;

    let mut export = read(&files)?;
    let setting = config.settings.iter().rfind(|setting| setting.key == "closeSessionTxn.enabled");
    export.lists_ephemerals = setting.is_none_or(|setting| setting.value.eq_ignore_ascii_case("true"));
    volumes.check_space(export.tree.snapshot_bytes(), export.log_bytes()?)?;

    let staged = volumes.data.join(STAGED);
    let number = volumes.free_number(REVERTED)?;
    let converted = summary(&export.tree);
    if let Err(error) = stage(export, volumes) {
        _ = discard(volumes);
        return Err(error.into());
    }

    for dir in volumes.each() {
        make_dir(&RealFiles, &path_of(dir, REVERTED, number))?;
    }
    rename(&staged, &path_of(volumes.data, COMMITTED, number))?;
    publish(volumes, number)?;

    let reminder = members_reminder(volumes.data).map_or(String::new(), |reminder| format!(". {reminder}"));
    Ok(format!(
        "{}: converted {converted}, and ZooKeeper can start here. Corral's files are kept in {REVERTED}{number}{reminder}",
        volumes.data.display()
    ))
}

/// Writes ZooKeeper's files into the staging directories.
fn stage(export: Export, volumes: Volumes<'_>) -> Result<(), StorageError> {
    export.write_with_log(&volumes.data.join(STAGED), &volumes.log_home().join(STAGED))?;
    for dir in volumes.each() {
        prepare(dir)?;
    }
    Ok(())
}

/// Completes a committed revert.
pub(super) fn publish(volumes: Volumes<'_>, number: u32) -> Result<(), StorageError> {
    sync_dir(&RealFiles, volumes.data)?;

    for dir in volumes.each() {
        let mut ours = names(dir)?;
        // The stored members stay, because the operator may need them for ZooKeeper's configuration.
        ours.retain(|name| catalog::history_names().any(|known| known == name));
        move_entries(&ours, dir, &path_of(dir, REVERTED, number))?;
    }

    if let Some(log) = volumes.log
        && is_dir(&log.join(STAGED))?
    {
        unfence(log, &log.join(STAGED))?;
    }
    unfence(volumes.data, &path_of(volumes.data, COMMITTED, number))
}

/// Makes sure that no step after the commit point can fail for good in this directory, and that ZooKeeper can use the
/// result.
fn prepare(home: &Path) -> Result<(), StorageError> {
    for name in catalog::history_names().chain([LEVEL]) {
        check_rename(&home.join(name), &home.join(STAGED))?;
    }

    inherit_ownership(home)
}

/// Deletes the staged data of a revert that has not reached its commit point.
pub(super) fn discard(volumes: Volumes<'_>) -> Result<(), StorageError> {
    // A `dataDir` that is not mounted hides the commit point, and the staged log may be the only one.
    let has_original = [LOG_DIR, SNAPSHOT_DIR, LEVEL].iter().any(|name| volumes.data.join(name).is_dir());
    if has_original {
        for dir in volumes.each() {
            remove(&dir.join(STAGED))?;
        }
    }
    Ok(())
}

/// Gives the exported files in `home` the owner and the permissions of ZooKeeper's earlier directory, or else of
/// Corral's, except those of others. The conversion may run as root, while ZooKeeper runs as another user.
fn inherit_ownership(home: &Path) -> Result<(), StorageError> {
    let imported = numbered(home, IMPORTED)?.map(|number| path_of(home, IMPORTED, number));
    let mut models = imported.into_iter().chain([SNAPSHOT_DIR, LOG_DIR].map(|name| home.join(name)));
    let Some(model) = models.find_map(|dir| metadata(&dir).ok().flatten()) else { return Ok(()) };

    let dir = home.join(STAGED);
    let files = names(&dir)?.into_iter().map(|name| (dir.join(name), 0o660));
    for (path, bits) in files.chain([(dir.clone(), 0o7770)]) {
        let mut changed = fs::set_permissions(&path, Permissions::from_mode(model.mode() & bits | 0o600));
        if rustix::process::geteuid().is_root() {
            changed = changed.and(chown(&path, Some(model.uid()), Some(model.gid())));
        }
        // Some file systems have no owners, and root lacks the capability in many containers.
        if let Err(error) = changed {
            tracing::warn!(
                "cannot set the owner or mode of {}: {error}; ZooKeeper must be able to write to it",
                path.display()
            );
        }
    }
    Ok(())
}

/// Finds Corral's files. As at a start, the configuration outranks the recorded location of the log, which in a copy of
/// the directories is that of the original.
fn locate(volumes: Volumes<'_>) -> Result<StoredHistory, LocateError> {
    let files = StoredHistory::locate_unchecked(volumes.data, Some(volumes.log_home()))?;
    match files.check_location() {
        Ok(()) | Err(LocateError::CopyOfLog { .. }) => Ok(files),
        Err(error) => Err(error),
    }
}

/// Adds the server's remedy for a log that was not found.
fn explain(error: LocateError) -> ConversionError {
    let remedy = if error.needs_log_dir() { "; specify the server's dataLogDir in the configuration" } else { "" };
    ConversionError::Failed(format!("{error}{remedy}"))
}
