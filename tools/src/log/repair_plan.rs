//! Decides where a repaired log begins, what it leaves out, and which snapshots fit it.
//!
//! **Invariants**: corruption that a usable snapshot covers costs no transaction; the snapshot that the new log needs
//! is never among those to move away.
//!
//! **Not here**: copying the transactions ([`super::repair`]).

use super::analysis::Analysis;
use super::source::{Segment, open_all};
use super::walk::{LogStart, Record, find_batch};
use crate::failure::Failure;
use crate::prediction::Server;
use corral_engine::history::base_snapshot::{Snapshots, is_before};
use corral_engine::history::epochs::Epochs;
use corral_engine::history::quarantine;
use corral_engine::txnlog::Position;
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
    pub(super) fn new(segments: Vec<Segment>, analysis: Analysis, after: Option<Zxid>) -> Result<Plan, Failure> {
        let mut plan = Plan { segments, analysis, is_empty: false };
        let last = plan.last_before_corruption()?;

        let analysis = &mut plan.analysis;
        if let Some(first) = analysis.history.iter().rposition(|extent| Some(extent.prev_last) <= after)
            && (last < analysis.history[first].prev_last || !analysis.covered.is_empty())
        {
            analysis.history.drain(..first);
            let extent = &analysis.history[0];
            analysis.begin = LogStart { prev: extent.prev, after: extent.prev_last, at: extent.at };
        }
        Ok(plan)
    }

    /// Begins at the newest usable snapshot of `server` instead, if that recovers more. A `salvage` also counts the
    /// batches after corruption.
    pub(super) fn or_after_snapshot(self, server: &Server, salvage: bool) -> Result<Plan, Failure> {
        let last_intact =
            if salvage { self.analysis.history.iter().rfind(|extent| extent.broken.is_none()) } else { None };
        let whole = self.last_before_corruption()?.max(last_intact.map_or(Zxid::ZERO, |extent| extent.last));

        // The last candidate, or the failure that has ended the search.
        let mut chosen = Ok(None);
        server.snapshots.select(|start, path| {
            if start <= whole || chosen.is_err() {
                return Ok(None);
            }
            let footer = server.snapshots.verify(path)?;
            chosen = self.after_snapshot(server, start, footer.end);
            Ok(matches!(chosen, Ok(Some(_))).then_some(footer))
        })?;

        Ok(chosen?.unwrap_or(self))
    }

    /// The plan that begins at a snapshot of `start`, if the readable log reaches the `end` of its fuzzy range.
    fn after_snapshot(&self, server: &Server, start: Zxid, end: Zxid) -> Result<Option<Plan>, Failure> {
        // The corruption may be in the first batch of a segment, which says where it begins. So all are analyzed.
        let analysis = Analysis::take(&self.segments, start)?;
        let mut plan = Plan::new(open_all(&server.files.log)?, analysis, Some(start))?;

        let last = plan.last_before_corruption()?;
        if last < start {
            // A server refuses a log that ends before its snapshot, but accepts an empty one.
            plan.is_empty = true;
            plan.analysis.history.retain(|extent| extent.last > start);
            plan.analysis.begin = LogStart { after: start, ..LogStart::default() };
        }
        Ok((!is_before(last.max(start), end)).then_some(plan))
    }

    fn last_before_corruption(&self) -> Result<Zxid, Failure> {
        let mut end = self.analysis.begin.prev;
        let mut last = self.analysis.begin.after;

        for extent in &self.analysis.history {
            if extent.prev != end {
                break;
            }
            if extent.broken.is_some() {
                let Some(found) = find_batch(&self.segments, extent.at)? else { break };
                let contents = found.contents();
                return Ok(contents.records[..contents.before_flaw()].last().map_or(last, |record| record.zxid()));
            }

            end = extent.end;
            last = extent.last;
        }
        Ok(last)
    }
}

/// The evidence of truncations. A truncation overwrites nothing: it writes a batch that bypasses the discarded
/// transactions. If that batch is corrupt, they look like a part of the log again.
pub(super) struct Truncations {
    /// Where the log continues from an earlier transaction than the last one before it, and that transaction.
    in_log: Vec<(Position, Zxid)>,
    /// The member's established epochs in order, each with the end of the shortest history that it or a later one
    /// continues. They also show a truncation if the batch after it is lost, too.
    epoch_starts: Vec<(u32, Zxid)>,
}

impl Truncations {
    /// `dir` has the segments of the log.
    pub(super) fn find(analysis: &Analysis, dir: &Path, server: Option<&Server>) -> Truncations {
        let mut in_log = Vec::new();
        for (before, next) in analysis.history.iter().zip(analysis.history.iter().skip(1)) {
            // A truncation is one batch, and a later epoch follows it. Anything else is a segment of another log.
            let is_foreign = next.batches > 1 && next.last.epoch() <= before.last.epoch();
            if next.prev != before.end && next.prev_last < before.last && !is_foreign {
                in_log.push((next.at, next.prev_last));
            }
        }

        // A member quarantines its corrupt log beside its epochs. It may have joined a history since that has lost
        // acknowledged writes of this log, so later epochs prove nothing. Other copies may be of any history.
        let newest = analysis.history.iter().map(|run| run.last.epoch()).max().unwrap_or_default();
        let real = dir.canonicalize().unwrap_or_default();
        let mut epoch_starts = match (server.map(|server| server.files.layout()), real.parent()) {
            (Some(layout), _) => Epochs::peek_starts(&layout.data_dir, &layout.log_home),
            (None, Some(home)) if quarantine::is_named_corrupt(&real) => {
                Epochs::peek_starts(home, home).into_iter().filter(|(epoch, _)| *epoch <= newest).collect()
            }
            (None, _) => Vec::new(),
        };

        epoch_starts.sort_unstable();
        let mut shortest = Zxid(i64::MAX);
        for (_, kept) in epoch_starts.iter_mut().rev() {
            shortest = shortest.min(*kept);
            *kept = shortest;
        }
        Truncations { in_log, epoch_starts }
    }

    pub(super) fn have_discarded(&self, record: &Record<'_>) -> bool {
        let zxid = record.zxid();
        let next_epoch = self.epoch_starts.partition_point(|(epoch, _)| *epoch <= zxid.epoch());
        self.in_log.iter().any(|(at, kept)| record.at < *at && zxid > *kept)
            || self.epoch_starts.get(next_epoch).is_some_and(|(_, kept)| zxid > *kept)
    }
}

/// The snapshots that need more than a log that begins after `from` and ends with `last`. `None` if the remaining ones
/// do not reach back to that log, or if no data would remain at all.
pub(super) fn snapshots_ahead(snapshots: &Snapshots, from: Zxid, last: Zxid) -> Result<Option<Vec<PathBuf>>, Failure> {
    let selection = snapshots.select(|start, path| {
        if is_before(last, start) {
            return Ok(None);
        }
        let footer = snapshots.verify(path)?;
        Ok((!is_before(last, footer.end)).then_some(footer))
    })?;

    // The server skips a corrupt snapshot by itself if the log reaches it.
    let mut ahead = selection.skipped.clone();
    ahead.retain(|path| selection.corrupt.iter().all(|corruption| corruption.file != *path));

    let drops_everything = selection.base.is_none() && last == Zxid::ZERO && !ahead.is_empty();
    Ok((selection.start() >= from && !drops_everything).then_some(ahead))
}
