//! Converts Corral's data back into ZooKeeper's format, in the directories that hold it.
//!
//! 1. The data is exported into `version-2.export` in `dataDir`. Corral could still start.
//! 2. That directory is renamed to `version-2.export-N`. This is the commit point.
//! 3. Corral's files move into `corral.reverted-N` in each directory.
//! 4. The fences come down, the one in `dataDir` last: the exported directory takes its place.
//!
//! ZooKeeper's files from before the import stay in `version-2.imported-N`. Beside the new snapshot, their logs would end before a
//! gap that ZooKeeper does not detect. It could replay an uncommitted tail from them, or send them to a follower.

use super::volumes::{Volumes, exchange, is_dir, metadata, move_entries, names, numbered, path_of, remove, rename};
use crate::process::conversion::apache::directory::LEVEL;
use crate::process::conversion::error::ConversionError;
use crate::process::conversion::export::{Export, members_reminder};
use crate::process::conversion::summary;
use corral_engine::StorageError;
use corral_engine::disk::files::RealFiles;
use corral_engine::disk::replace_file::{make_dir, sync_dir};
use corral_engine::history::layout::{LOG_DIR, SNAPSHOT_DIR};
use corral_engine::history::restore::Progress;
use corral_engine::history::{History, from_backup, identity, known_end};
use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::Path;

/// The name of the exported directory until it is complete.
const STAGED: &str = "version-2.export";
/// Its name from the commit point on, before the number.
const COMMITTED: &str = "version-2.export-";
/// The name of the directories that keep Corral's files, before the number.
pub(super) const REVERTED: &str = "corral.reverted-";

/// What belongs to Corral's history. The stored members stay, because the operator may need them for ZooKeeper's configuration.
const HISTORY: [&str; 7] =
    [LOG_DIR, SNAPSHOT_DIR, identity::FILE, known_end::FILE, from_backup::FILE, "epochs", "epochs.spare"];

/// Converts Corral's data. ZooKeeper has none here. Returns a line for the operator.
pub(super) fn run(volumes: Volumes<'_>, progress: impl FnMut(Progress<'_>)) -> Result<String, ConversionError> {
    let files = History::read(volumes.data, Some(volumes.log.unwrap_or(volumes.data)))
        .map_err(|error| explain(error.into()))?;
    let export = Export::read(volumes.data, &files, progress, &mut |note| tracing::warn!("{note}")).map_err(explain)?;
    volumes.check_space(export.tree.snapshot_bytes(), 0)?;
    let (staged, number) = (volumes.data.join(STAGED), volumes.free_number(REVERTED)?);
    export.write(&staged).and_then(|()| hand_over(&staged, volumes.data)).inspect_err(|_| _ = remove(&staged))?;
    // Directories that were never imported have no fence yet.
    volumes.fence()?;
    volumes.each().try_for_each(|dir| make_dir(&RealFiles, &path_of(dir, REVERTED, number)))?;
    rename(&staged, &path_of(volumes.data, COMMITTED, number))?;
    recover(volumes)?;
    let reminder = members_reminder(volumes.data).map_or(String::new(), |reminder| format!(". {reminder}"));
    Ok(format!(
        "{}: converted {}, and ZooKeeper can start here. Corral's files are kept in {REVERTED}{number}{reminder}",
        volumes.data.display(),
        summary(&export.tree)
    ))
}

/// Completes a committed revert, and discards the staged data of any other.
pub(super) fn recover(volumes: Volumes<'_>) -> Result<(), ConversionError> {
    remove(&volumes.data.join(STAGED))?;
    let Some(number) = numbered(volumes.data, COMMITTED)? else { return Ok(()) };
    sync_dir(&RealFiles, volumes.data)?;
    volumes.refuse_apache_data()?;
    for dir in volumes.each() {
        let aside = path_of(dir, REVERTED, number);
        if !is_dir(&aside)? {
            let why = "this directory of an interrupted revert is missing; is its disk mounted?";
            return Err(ConversionError::Failed(format!("{}: {why}", aside.display())));
        }
        let mut ours = names(dir)?;
        ours.retain(|name| HISTORY.contains(&name.as_str()));
        move_entries(&ours, dir, &aside)?;
    }
    if let Some(log) = volumes.log {
        let theirs = log.join(LEVEL);
        if !is_dir(&theirs)? {
            remove(&theirs)?;
        }
        make_dir(&RealFiles, &theirs)?;
        hand_over(&theirs, log)?;
    }
    let (exported, theirs) = (path_of(volumes.data, COMMITTED, number), volumes.data.join(LEVEL));
    let is_fenced = metadata(&theirs)?.is_some_and(|found| !found.is_dir());
    if is_fenced && exchange(&exported, &theirs)? {
        sync_dir(&RealFiles, volumes.data)?;
        // This is the fence now.
        return Ok(remove(&exported)?);
    }
    if is_fenced {
        remove(&theirs)?;
    }
    rename(&exported, &theirs)?;
    Ok(sync_dir(&RealFiles, volumes.data)?)
}

/// If root converts the data, gives a new directory and its files to the owner of `home`, who will run ZooKeeper.
fn hand_over(dir: &Path, home: &Path) -> Result<(), StorageError> {
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    let owner = fs::metadata(home).map_err(StorageError::io("read the owner of", home))?;
    for path in names(dir)?.iter().map(|name| dir.join(name)).chain([dir.to_owned()]) {
        // Root may lack the capability, as in many containers.
        if let Err(error) = chown(&path, Some(owner.uid()), Some(owner.gid())) {
            tracing::warn!(
                "cannot change the owner of {}: {error}; ZooKeeper must be able to write to it",
                path.display()
            );
        }
    }
    Ok(())
}

/// The exporter's messages name the option of `corral-tool export`, which is a key here.
fn explain(error: ConversionError) -> ConversionError {
    ConversionError::Failed(error.to_string().replace(" with --log-dir", " in the configuration"))
}
