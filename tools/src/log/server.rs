//! Checks a log against the server's other files: which gaps a snapshot covers, and where the log must end.
//!
//! **Invariant**: a snapshot covers a gap only after it was read completely.
//!
//! **Not here**: checking the log in isolation ([`super::analysis`]).

use super::analysis::Analysis;
use super::fault::{Fault, Lost};
use super::source::Segment;
use crate::backup::base;
use crate::failure::Failure;
use corral_engine::history::{History, StoredHistory};
use corral_engine::snapshot;
use corral_proto::Zxid;
use std::io::Write;
use std::path::Path;

/// The files of the server that writes the log in `dir`, if the user has `named` its `dataDir` or the log is in that directory.
pub(super) fn find(named: &Path, dir: &Path) -> Option<StoredHistory> {
    let dir = dir.canonicalize().ok()?;
    let mut histories = [named, dir.parent()?].into_iter().filter_map(|data| History::read(data, None).ok());
    histories.find(|history| history.log.canonicalize().is_ok_and(|log| log == dir))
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

/// The zxid of the newest intact snapshot that is at least `oldest`.
///
/// # Errors
/// When the directory cannot be read.
pub(super) fn newest_snapshot(server: &StoredHistory, oldest: Zxid) -> Result<Option<Zxid>, Failure> {
    let mut snapshots = snapshot::list(&server.snapshots)?;
    loop {
        if let Some((start, _)) = snapshots.iter().find(|(start, path)| *start >= oldest && base::check(path).is_ok()) {
            return Ok(Some(*start));
        }
        // A running server may have replaced them meanwhile.
        if std::mem::replace(&mut snapshots, snapshot::list(&server.snapshots)?) == snapshots {
            return Ok(None);
        }
    }
}
