//! Checks at startup that log and snapshots belong together, and that neither is missing.
//!
//! One of them may be missing or belong to another server, for example because a disk is not mounted. A server that
//! started then would lack acknowledged writes, so it refuses to start. That also holds for a member of an ensemble: it
//! would replace data that is only temporarily inaccessible.
//!
//! **Invariant**: nothing is written here.
//!
//! **Not here**: what follows ([`super::History::open`]); whether the end of the log is missing
//! ([`super::History::restore`]).

use super::high_water_mark::HighWaterMark;
use super::identity::{self, Identity};
use super::layout::{DataLayout, LOG_DIR};
use crate::error::StorageError;
use crate::snapshot;
use crate::txnlog::segment;
use corral_proto::Zxid;
use std::fs;
use std::path::{Path, PathBuf};

/// A part of the history that is missing.
pub(super) struct Missing {
    pub(super) dir: PathBuf,
    pub(super) why: String,
    /// The history that it belongs to, if `log.acceptLoss` lets the server start without it.
    pub(super) lost: Option<Identity>,
}

/// The histories that the data directory and the log belong to.
pub(super) type Found = (Option<Identity>, Option<Identity>);

/// Reads which history the data directory and the log belong to. Each file has a copy: the segments' directory has the
/// number too, and so has the high-water mark. A copy counts where the file is damaged, and where a log was moved
/// without it.
///
/// # Errors
/// A file cannot be read, or is damaged like its copies, or the segments' directory was replaced by that of another
/// history after its identity had been verified.
pub(super) fn identities(data_dir: &Path, log_home: &Path, log_dir: &Path) -> Result<Found, StorageError> {
    let sound = |found: Result<Option<Identity>, StorageError>| match found {
        Ok(found) => Ok(Ok(found)),
        Err(damage @ StorageError::Corrupt { .. }) => Ok(Err(damage)),
        Err(error) => Err(error),
    };
    let [data, home, segments] = [data_dir, log_home, log_dir].map(|dir| sound(Identity::read(dir)));
    let (data, home, segments) = (data?, home?, segments?);
    let copy = segments.as_ref().ok().copied().flatten();
    let home = match home {
        Ok(None) if has_segments(log_dir)? => Ok(copy),
        Err(damage) => copy.map(Some).ok_or(damage),
        found => found,
    };
    let data = match data {
        Err(damage) => {
            let recorded = HighWaterMark::read(data_dir)?.map(|known| known.history);
            let other = home.as_ref().ok().copied().flatten();
            recorded.or(other).map(Some).ok_or(damage)
        }
        found => found,
    };
    let refused = |damage: StorageError| match damage {
        StorageError::Corrupt { file, why, .. } => {
            let why = format!(
                "{why}, and there is no copy of it. The file only records which data and log directories belong \
                 together. If {} and {} belong together, delete the file and restart the server",
                data_dir.display(),
                log_dir.display()
            );
            StorageError::Refused { path: file, why }
        }
        error => error,
    };
    let (data, home) = (data.map_err(refused)?, home.map_err(refused)?);

    // Without an identity in the data directory, a change of identity was interrupted, and the others may differ.
    // Earlier releases served a copied log under its old identity, so a mismatch alone is no reason to refuse it.
    if let Some(own) = data
        && home == data
        && copy.is_some_and(|copy| copy != own)
        && HighWaterMark::is_log_identity_verified(data_dir, own)
    {
        let why = format!(
            "this log belongs to other data than {}. Nothing was changed. Put the right log back; if you have copied this \
             one here together with its snapshots, delete its file {}",
            data_dir.display(),
            identity::FILE
        );
        return Err(StorageError::Refused { path: log_dir.to_owned(), why });
    }
    Ok((data, home))
}

/// Finds the log in the data directory if `dataLogDir` was set since the last start, and has none yet.
pub(super) fn find_log_in_data_dir(
    layout: &DataLayout,
    own: Option<Identity>,
) -> Result<Option<PathBuf>, StorageError> {
    let (old, log_dir) = (layout.data_dir.join(LOG_DIR), layout.log_dir());
    let is_new = old != log_dir && own.is_some() && (!is_there(&log_dir)? || is_empty(&log_dir)?);
    Ok((is_new && has_segments(&old)? && Identity::read(&old)? == own).then_some(old))
}

fn is_empty(dir: &Path) -> Result<bool, StorageError> {
    Ok(fs::read_dir(dir).map_err(StorageError::io("list", dir))?.next().is_none())
}

/// Finds the missing part of the history, if any.
///
/// # Errors
/// A directory cannot be read. That does not count as missing.
pub(super) fn find_missing(layout: &DataLayout, found: Found) -> Result<Option<Missing>, StorageError> {
    let (data, log) = (layout.data_dir.display(), layout.log_home.display());
    let missing = |dir: &Path, why: String, lost| Ok(Some(Missing { dir: dir.to_owned(), why, lost }));
    let is_alone = layout.member.is_none();
    match found {
        // It has no log that could be missing, and no vote.
        (Some(_), None) if !is_alone && layout.is_quarantined()? => Ok(None),
        (Some(own), None) => missing(&layout.log_home, missing_log_message(layout, own)?, Some(own)),
        (Some(one), Some(other)) if one != other => {
            let why = format!("the log in this directory does not belong to {data}; were disks swapped?");
            missing(&layout.log_home, why, None)
        }
        (Some(own), Some(_)) if !is_there(&layout.log_dir())? && !layout.is_quarantined()? => {
            missing(&layout.log_home, missing_log_message(layout, own)?, Some(own))
        }
        (Some(own), Some(_)) if is_alone && is_without_log(layout)? => {
            missing(&layout.log_home, missing_log_message(layout, own)?, Some(own))
        }
        (None, Some(own)) if has_segments(&layout.log_dir())? && !is_there(&layout.snapshot_dir())? => {
            let why = format!(
                "the snapshots are missing from this directory, but their log is in {log}; is their disk mounted?"
            );
            // The epochs are missing too, and with them a member's promises. So only a standalone server may
            // accept this loss.
            missing(&layout.data_dir, why, is_alone.then_some(own))
        }
        _ => Ok(None),
    }
}

/// The refusal to start, if the other directory of `layout` shows that `dir` should hold a part of the history.
pub fn missing_volume(layout: &DataLayout, dir: &Path) -> Option<StorageError> {
    let found = identities(&layout.data_dir, &layout.log_home, &layout.log_dir()).ok()?;
    if layout.accept_loss.is_some() || find_log_in_data_dir(layout, found.0).ok()?.is_some() {
        return None;
    }

    let missing = find_missing(layout, found).ok()??;
    (missing.dir == dir).then_some(StorageError::Refused { path: missing.dir, why: missing.why })
}

/// The message for the missing log of history `own`: where it belongs and what a start without it would lose.
pub(super) fn missing_log_message(layout: &DataLayout, own: Identity) -> Result<String, StorageError> {
    let since = newest_snapshot(layout)?.map_or(String::new(), |start| format!(" after {start}"));
    let known = HighWaterMark::read(&layout.data_dir)?.filter(|known| known.history == own);
    let until = known.map_or(String::new(), |known| format!(", up to {} or later", known.logged));
    Ok(format!(
        "the log is missing from this directory. It belongs to {} and holds all writes acknowledged{since}{until}; is \
         its disk mounted, or was the directory {LOG_DIR} moved?",
        layout.data_dir.display()
    ))
}

/// Returns true if the log has no segments although it must have had some: there are snapshots, or this
/// directory is not the one that was created with the history.
pub(super) fn is_without_log(layout: &DataLayout) -> Result<bool, StorageError> {
    let log_dir = layout.log_dir();
    let is_empty = !has_segments(&log_dir)?;
    Ok(is_empty && (newest_snapshot(layout)?.is_some() || Identity::read(&log_dir)?.is_none()))
}

fn newest_snapshot(layout: &DataLayout) -> Result<Option<Zxid>, StorageError> {
    let dir = layout.snapshot_dir();
    let snapshots = if is_there(&dir)? { snapshot::list(&dir)? } else { Vec::new() };
    Ok(snapshots.first().map(|(start, _)| *start))
}

fn has_segments(log_dir: &Path) -> Result<bool, StorageError> {
    Ok(is_there(log_dir)? && !segment::list(log_dir)?.is_empty())
}

fn is_there(dir: &Path) -> Result<bool, StorageError> {
    dir.try_exists().map_err(StorageError::io("check for", dir))
}
