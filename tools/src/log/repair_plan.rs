//! Decides where a repaired log begins, and which snapshots fit it.
//!
//! **Invariants**: corruption that a usable snapshot covers costs no transaction; the snapshot that the new log needs is never among
//! those to move away.
//!
//! **Not here**: copying the transactions ([`super::repair`]).

use super::analysis::Analysis;
use super::server::StartSnapshot;
use super::source::{Segment, open_all};
use super::walk::{LogStart, find_batch};
use crate::backup::base;
use crate::failure::Failure;
use corral_engine::history::StoredHistory;
use corral_engine::history::restore::is_before;
use corral_engine::{StorageError, snapshot};
use corral_proto::Zxid;
use std::path::{Path, PathBuf};

/// The part of a log that a repair copies.
pub(super) struct Plan {
    pub(super) segments: Vec<Segment>,
    pub(super) analysis: Analysis,
    /// True if nothing is copied, because the corruption spans the snapshot's zxid.
    pub(super) is_empty: bool,
}

impl Plan {
    /// Begins behind the last corruption that a snapshot of `after` covers.
    ///
    /// # Errors
    /// When a file cannot be read.
    pub(super) fn new(segments: Vec<Segment>, analysis: Analysis, after: Option<Zxid>) -> Result<Plan, Failure> {
        let mut plan = Plan { segments, analysis, is_empty: false };
        let (last, analysis) = (plan.last_before_corruption()?, &mut plan.analysis);
        if let Some(first) = analysis.history.iter().rposition(|extent| Some(extent.prev_last) <= after)
            && (last < analysis.history[first].prev_last || !analysis.covered.is_empty())
        {
            analysis.history.drain(..first);
            let extent = &analysis.history[0];
            analysis.begin = LogStart { prev: extent.prev, after: extent.prev_last, at: extent.at };
        }
        Ok(plan)
    }

    /// Returns true if the log, although it may be intact, does not fit the snapshot that `server` would start from.
    ///
    /// # Errors
    /// When a snapshot cannot be read.
    pub(super) fn misses_snapshot(&self, server: &StoredHistory) -> Result<bool, Failure> {
        let (snapshot, (_, last)) = (StartSnapshot::of(server)?, self.analysis.end());
        let ends_before = last > Zxid::ZERO && is_before(last, snapshot.start);
        Ok(ends_before || snapshot.shortfall(self.analysis.begin.after, last).is_some())
    }

    /// Begins at the newest usable snapshot of `server` instead, if that recovers more. A `salvage` also counts the batches after corruption.
    ///
    /// # Errors
    /// When a file cannot be read.
    pub(super) fn or_after_snapshot(self, server: &StoredHistory, salvage: bool) -> Result<Plan, Failure> {
        let last_intact = self.analysis.history.iter().rfind(|extent| salvage && extent.broken.is_none());
        let whole = self.last_before_corruption()?.max(last_intact.map_or(Zxid::ZERO, |extent| extent.last));
        for (start, path) in snapshot::list(&server.snapshots)?.into_iter().take_while(|(start, _)| *start > whole) {
            let Some(end) = fuzzy_end(&path)? else { continue };
            // The corruption may be in the first batch of a segment, which says where the segment begins. So all are analyzed.
            let analysis = Analysis::take(&self.segments, start)?;
            let mut plan = Plan::new(open_all(&server.log)?, analysis, Some(start))?;
            let last = plan.last_before_corruption()?;
            if last < start {
                // A server refuses a log that ends before its snapshot, but accepts an empty one.
                plan.is_empty = true;
                plan.analysis.history.retain(|extent| extent.last > start);
                plan.analysis.begin = LogStart { after: start, ..LogStart::default() };
            }
            if !is_before(last.max(start), end) {
                return Ok(plan);
            }
        }
        Ok(self)
    }

    fn last_before_corruption(&self) -> Result<Zxid, Failure> {
        let (mut end, mut last) = (self.analysis.begin.prev, self.analysis.begin.after);
        for extent in &self.analysis.history {
            if extent.prev != end {
                break;
            }
            if extent.broken.is_some() {
                let Some(found) = find_batch(&self.segments, extent.at)? else { break };
                let contents = found.contents();
                return Ok(contents.records[..contents.before_flaw()].last().map_or(last, |record| record.zxid()));
            }
            (end, last) = (extent.end, extent.last);
        }
        Ok(last)
    }
}

/// The snapshots that keep `server` from starting with a log that begins after `from` and ends with `last`. `None` if it could not
/// start without them either.
///
/// # Errors
/// When a snapshot cannot be read.
pub(super) fn snapshots_ahead(server: &StoredHistory, from: Zxid, last: Zxid) -> Result<Option<Vec<PathBuf>>, Failure> {
    let mut ahead = Vec::new();
    for (start, path) in snapshot::list(&server.snapshots)? {
        let end = fuzzy_end(&path)?;
        if is_before(last, end.unwrap_or(start).max(start)) {
            ahead.push(path);
        } else if end.is_some() {
            return Ok((start >= from).then_some(ahead));
        }
    }
    Ok((from == Zxid::ZERO && (last > from || ahead.is_empty())).then_some(ahead))
}

/// The last transaction of which a snapshot may have parts. `None` if it is corrupt.
fn fuzzy_end(snapshot: &Path) -> Result<Option<Zxid>, Failure> {
    match base::check(snapshot) {
        Ok(footer) => Ok(Some(footer.end)),
        Err(StorageError::Corrupt { .. }) => Ok(None),
        Err(error) => Err(error.into()),
    }
}
