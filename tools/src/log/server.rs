//! Checks a log against the server's other files: which gaps a snapshot covers, and where the log must end.
//!
//! **Invariant**: a snapshot covers a gap only after it was read completely.
//!
//! **Not here**: checking the log in isolation ([`super::analysis`]).

use super::analysis::Analysis;
use super::fault::{Fault, Lost};
use super::source::{Segment, log_dir};
use crate::backup::base;
use crate::failure::Failure;
use corral_engine::StorageError;
use corral_engine::history::layout::SNAPSHOT_DIR;
use corral_engine::history::restore::is_before;
use corral_engine::history::{History, StoredHistory, adoption, high_water_mark};
use corral_engine::snapshot;
use corral_proto::Zxid;
use std::io::Write;
use std::path::{Path, PathBuf};

/// What the commands print about a log whose server they have not found.
pub(super) const NOT_FOUND: &str =
    "only the log was read; specify the server's dataDir to take its snapshots into account";

/// The directory of the segments, and the files of their server if the user has `named` its `dataDir` or the log is in that directory.
///
/// # Errors
/// When there is no log, or `named` is a `dataDir` that lacks its snapshots or its own log.
pub(super) fn find(named: &Path) -> Result<(PathBuf, Option<StoredHistory>), Failure> {
    let alone = "to read a log by itself, specify the directory with its segments";
    let snapshots = named.join(SNAPSHOT_DIR);
    if snapshots.is_dir() {
        if let Err(error) = History::read(named, None) {
            // The advice after the semicolon names an option that these commands do not have.
            let text = error.to_string();
            let Some((what, _)) = text.split_once("; specify") else { return Err(error.into()) };
            return Err(Failure::Usage(format!("{what}; {alone}")));
        }
    } else if named.join(high_water_mark::FILE).exists() {
        return Err(Failure::Failed(format!("{} is missing; {alone}", snapshots.display())));
    }
    let dir = log_dir(named)?;
    let real = dir.canonicalize().map_err(StorageError::io("find", &dir))?;
    let mut histories = [named].into_iter().chain(real.parent()).filter_map(|data| History::read(data, None).ok());
    Ok((dir, histories.find(|history| history.log.canonicalize().is_ok_and(|log| log == real))))
}

/// The zxid of a leader's snapshot that `server` has stored, and that replaces its whole history at the next start.
///
/// # Errors
/// When that snapshot is corrupt or cannot be read.
pub(super) fn adopted_snapshot(server: &StoredHistory) -> Result<Option<Zxid>, Failure> {
    if !adoption::is_unfinished(&server.snapshots) {
        return Ok(None);
    }
    let Some((zxid, path)) = snapshot::list(&adoption::staging_dir(&server.snapshots))?.into_iter().next() else {
        return Ok(None);
    };
    match base::check(&path) {
        Ok(_) => Ok(Some(zxid)),
        // A running server has moved it meanwhile.
        Err(_) if !path.exists() => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Like [`Analysis::of`], but without `after` it skips the log before missing segments that a snapshot of `server` covers, and
/// says so. A shutdown of an earlier release could leave such a gap. Also returns the zxid after which the log was analyzed.
///
/// # Errors
/// As [`Analysis::of`].
pub(super) fn analysis(
    dir: &Path,
    after: Option<Zxid>,
    server: Option<&StoredHistory>,
    out: &mut dyn Write,
) -> Result<(Vec<Segment>, Analysis, Option<Zxid>), Failure> {
    let (segments, analysis) = Analysis::of(dir, after)?;
    let Some(server) = server.filter(|_| after.is_none()) else { return Ok((segments, analysis, after)) };
    let snapshots = snapshot::list(&server.snapshots)?;
    let gap_end = |fault: &Fault| match fault.lost {
        Lost::Between { upto, .. } if !fault.file.exists() => Some(upto),
        _ => None,
    };
    // The oldest snapshot leaves the longest part of the log to be checked.
    let cover = |upto| snapshots.iter().rev().find(|(start, path)| *start >= upto && base::check(path).is_ok());
    let Some((start, path)) = analysis.faults.iter().rev().filter_map(gap_end).find_map(cover) else {
        return Ok((segments, analysis, None));
    };
    writeln!(
        out,
        "gap: old segments are missing, but {} has their transactions; only the log after it is needed",
        path.display()
    )?;
    let (segments, analysis) = Analysis::of(dir, Some(*start))?;
    Ok((segments, analysis, Some(*start)))
}

/// Says in one sentence what `server` has logged beyond `last`, the last transaction of its log.
///
/// # Errors
/// When a file cannot be read.
pub(super) fn missing_end(server: &StoredHistory, last: Zxid) -> Result<Option<String>, Failure> {
    if server.is_given_up() {
        return Ok(None);
    }
    // A log with transactions is measured by itself, because a running server may have taken a snapshot since it was read.
    let newest = snapshot::list(&server.snapshots)?.first().filter(|_| last == Zxid::ZERO).map(|(start, _)| *start);
    Ok(server.missing(newest.unwrap_or(last), last)?)
}

/// The snapshot that a server would start from, chosen as in [`corral_engine::history::restore`], but without the memory of a tree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct StartSnapshot {
    /// The zxid in its name. Zero if there is no intact snapshot.
    pub(super) start: Zxid,
    /// The last transaction of which it may have parts.
    end: Zxid,
    /// The zxid in the name of the newest snapshot, even if that is corrupt.
    newest: Zxid,
}

impl StartSnapshot {
    /// Call it before reading the log, which a running server extends before it takes the next snapshot.
    ///
    /// # Errors
    /// When a snapshot cannot be read.
    pub(super) fn of(server: &StoredHistory) -> Result<StartSnapshot, Failure> {
        let snapshots = snapshot::list(&server.snapshots)?;
        let newest = snapshots.first().map_or(Zxid::ZERO, |(start, _)| *start);
        for (start, path) in snapshots {
            match base::check(&path) {
                Ok(footer) => return Ok(StartSnapshot { start, end: footer.end, newest }),
                Err(error) if path.exists() && !matches!(error, StorageError::Corrupt { .. }) => {
                    return Err(error.into());
                }
                Err(_) => {}
            }
        }
        Ok(StartSnapshot { newest, ..StartSnapshot::default() })
    }

    /// What the snapshot directory lacks for a log that begins after `from` and ends with `last`, as a phrase that follows its name.
    pub(super) fn shortfall(&self, from: Zxid, last: Zxid) -> Option<String> {
        let last = last.max(self.start);
        if self.start < from || is_before(last, self.newest) {
            return Some(format!("has no intact snapshot that covers transaction {}", from.max(self.newest)));
        }
        is_before(last, self.end).then(|| format!("has a snapshot that needs the log up to transaction {}", self.end))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_must_cover_the_beginning_of_the_log_and_end_within_it() {
        for (zxids, is_enough) in [
            ([0, 0, 0, 0, 9], true),
            ([5, 7, 8, 5, 9], true),
            ([5, 5, 5, 0, 0], true),
            ([0, 0, 0, 5, 9], false),
            ([0, 0, 5, 0, 0], false),
            ([5, 7, 5, 0, 0], false),
        ] {
            let [start, end, newest, from, last] = zxids.map(Zxid);
            assert_eq!(StartSnapshot { start, end, newest }.shortfall(from, last).is_none(), is_enough, "{zxids:?}");
        }
    }
}
