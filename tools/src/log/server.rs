//! Finds the server of a log, and the gaps in the log that its snapshots cover.
//!
//! **Invariant**: a snapshot covers a gap only after it was read completely.
//!
//! **Not here**: checking the log in isolation ([`super::analysis`]); whether the server starts (`prediction`).

use super::analysis::Analysis;
use super::fault::{Fault, Lost};
use super::source::{Segment, log_dir};
use crate::failure::Failure;
use crate::prediction::{Server, USE_LOG_DIR};
use corral_engine::StorageError;
use corral_engine::history::{LocateError, StoredHistory};
use corral_proto::Zxid;
use std::io::Write;
use std::path::{Path, PathBuf};

/// What the commands print about a log whose server they have not found.
pub(super) const NOT_FOUND: &str =
    "only the log was read; specify the server's dataDir to take its snapshots into account";

/// The directory of the segments, and the files of their server if the user has `named` its `dataDir` or the log is in
/// that directory. Fails if there is no log, or if `named` is a `dataDir` that lacks its own log.
pub(super) fn find(named: &Path, log_home: Option<&Path>) -> Result<(PathBuf, Option<Server>), Failure> {
    if log_home.is_some() || StoredHistory::is_data_dir(named) {
        let server = Server::locate_unchecked(named, log_home)?;

        // A copy of both directories can be checked, if the user names its log.
        if let Err(error) = server.files.check_location()
            && !matches!(error, LocateError::CopyOfLog { .. })
        {
            let remedy = format!("{USE_LOG_DIR}; to read a log by itself, specify the directory with its segments");
            let message = server.explain(&error, &remedy)?;
            return Err(if error.needs_log_dir() { Failure::Usage(message) } else { Failure::Failed(message) });
        }
        return Ok((server.files.log.clone(), Some(server)));
    }

    let dir = log_dir(named)?;
    let real = dir.canonicalize().map_err(StorageError::io("find", &dir))?;
    let parent = real.parent().and_then(|data_dir| StoredHistory::locate(data_dir, None).ok());
    let owner = parent.filter(|files| files.log.canonicalize().is_ok_and(|log| log == real));
    Ok((dir, owner.map(Server::new)))
}

/// Like [`Analysis::of`], but without `after` it skips the log before missing segments that a snapshot of `server`
/// covers, and says so. A shutdown of an earlier release could leave such a gap. Also returns the zxid after which the
/// log was analyzed.
pub(super) fn analysis(
    dir: &Path,
    after: Option<Zxid>,
    server: Option<&Server>,
    out: &mut dyn Write,
) -> Result<(Vec<Segment>, Analysis, Option<Zxid>), Failure> {
    let (segments, analysis) = Analysis::of(dir, after)?;
    if after.is_some() {
        return Ok((segments, analysis, after));
    }
    let Some(server) = server else { return Ok((segments, analysis, None)) };

    for gap_end in analysis.faults.iter().rev().filter_map(gap_end) {
        // The oldest snapshot leaves the longest part of the log to be checked. A running server may have deleted it.
        let cover = server.snapshots.select_oldest(|start, path| {
            Ok(if start >= gap_end { server.snapshots.verify(path).ok() } else { None })
        })?;
        let Some((path, footer)) = cover else { continue };

        writeln!(
            out,
            "gap: old segments are missing, but {} has their transactions; only the log after it is needed",
            path.display()
        )?;
        let (segments, analysis) = Analysis::of(dir, Some(footer.start))?;
        return Ok((segments, analysis, Some(footer.start)));
    }
    Ok((segments, analysis, None))
}

/// The last lost transaction, if the fault is a missing segment.
fn gap_end(fault: &Fault) -> Option<Zxid> {
    match fault.lost {
        Lost::Between { upto, .. } if !fault.file.exists() => Some(upto),
        _ => None,
    }
}
