//! Classifies a whole log: which batches are valid (its *history*), which ones a crash left behind, and what is
//! corrupt.
//!
//! Recovery stops at the first batch that it cannot follow, and reports either a torn tail or corruption at that
//! position. The analysis also reads what comes after it. It reaches the same verdict in three steps:
//!
//! 1. *Extents.* Find every batch with a valid header. Whole batches that follow each other form one extent.
//!    This includes batches from before and after a restart, because the first batch after a restart names
//!    the end that recovery found. (Any batch after that end in the old segment was written too late.) A
//!    batch with broken records is an extent of its own.
//! 2. *Groups.* Join extents that name each other's end. Nothing is missing inside a group.
//! 3. *History.* The group at the beginning of the log is history. (Segments before it may have been deleted
//!    because a snapshot covers them.) Each batch names the position up to which the log was durable when the
//!    batch was submitted. If a later batch names a position after the end of the history, acknowledged
//!    transactions are missing there: a hole. The group after the hole is history too if one of its batches,
//!    or a batch after it in the same segment, proves that everything before the group was durable. A group
//!    without this proof was left over by a crash and was never acknowledged. A broken batch that no batch
//!    calls durable is a torn tail.
//!
//! The name of a closed segment is a proof too: everything up to the end offset in it was durable.
//!
//! **Invariants**: memory grows with the number of extents, not with the size of the log; the analysis finds
//! faults if and only if recovery refuses the log (`tools/tests/integration/log_judgement.rs` compares them).
//!
//! **Not here**: repairs.

use super::extent::{Broken, Extent};
use super::fault::{Fault, Lost, headers, locate_gap};
use super::source::{self, Segment};
use super::walk::{Contents, Flaw, FoundBatch, LogStart, Scan, links};
use crate::failure::Failure;
use corral_engine::txnlog::Position;
use corral_engine::txnlog::chain::BatchRef;
use corral_engine::txnlog::reader::TailKind;
use corral_proto::Zxid;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// The contents of one segment, history or not.
#[derive(Clone, Debug, Default)]
pub struct SegmentStats {
    /// Number of batches with a valid header.
    pub batches: u64,
    /// Number of transactions that can be read.
    pub records: u64,
    /// The smallest and the largest zxid.
    pub zxids: Option<[Zxid; 2]>,
    /// The earliest and the latest time, in ms since 1970.
    pub times_ms: Option<[i64; 2]>,
    /// Bytes from the beginning of the file to the end of the last batch.
    pub used: u64,
    /// True if a torn or corrupt write follows the last batch.
    pub trailing: bool,
    /// The highest position that a batch here names as durable.
    claim: Position,
}

#[derive(Debug, Default)]
pub struct Analysis {
    pub begin: LogStart,
    /// One entry for each segment, in the order of the log.
    pub tallies: Vec<SegmentStats>,
    /// The extents of the history, in order.
    pub history: Vec<Extent>,
    /// The extents that a crash left over and that were never acknowledged.
    pub leftovers: Vec<Extent>,
    /// The corruption, by file and offset.
    pub faults: Vec<Fault>,
    /// Corruption that does not matter, because a snapshot holds everything that was there.
    pub covered: Vec<Fault>,
}

/// The most passes over a log that seems corrupt but looks different each time.
const PASSES_MAX: usize = 20;
/// So many different segments may disappear besides.
const DELETIONS_MAX: usize = 1_000;

impl Analysis {
    /// Analyzes the log in `dir`. With `after`, only those parts count that a server needs if its snapshot holds
    /// everything up to that transaction.
    ///
    /// A write of a running server can look like corruption for a moment, and it may delete a segment meanwhile. So the
    /// analysis repeats until two in a row find the same corruption, at most `PASSES_MAX` times. Fails if transactions
    /// between `after` and the log are missing.
    pub fn of(dir: &Path, after: Option<Zxid>) -> Result<(Vec<Segment>, Analysis), Failure> {
        let mut previous_faults = None;
        let mut passes = 1;
        let mut deleted = BTreeSet::new();

        while passes < PASSES_MAX {
            match Analysis::once(dir, after) {
                Ok((segments, analysis)) => {
                    if analysis.faults.is_empty() || previous_faults.as_ref() == Some(&analysis.faults) {
                        return Ok((segments, analysis));
                    }
                    previous_faults = Some(analysis.faults);
                }
                Err(Failure::Missing(why)) => {
                    // One purge deletes many segments in a row, each of which can be the one that an attempt reads
                    // first.
                    if deleted.len() < DELETIONS_MAX && deleted.insert(why) {
                        continue;
                    }
                }
                Err(failure) => return Err(failure),
            }
            passes += 1;
        }

        Analysis::once(dir, after)
    }

    fn once(dir: &Path, after: Option<Zxid>) -> Result<(Vec<Segment>, Analysis), Failure> {
        let mut segments = source::open_all(dir)?;
        if let Some(after) = after {
            segments.drain(..source::needed_after(&segments, after)?);
        }

        let mut analysis = Analysis::take(&segments, after.unwrap_or(Zxid::ZERO))?;
        analysis.faults.extend(headers(&segments)?);
        analysis.faults.sort_by(|a, b| (&a.file, a.offset).cmp(&(&b.file, b.offset)));
        Ok((segments, analysis))
    }

    /// Analyzes all of these segments for a server with a snapshot of `snapshot`.
    pub(super) fn take(segments: &[Segment], snapshot: Zxid) -> Result<Analysis, Failure> {
        let mut analysis = Analysis { begin: LogStart::of(segments)?, ..Analysis::default() };
        let mut extents = Vec::new();
        let mut claims: BTreeMap<u32, Position> = BTreeMap::new();
        let links = links(segments)?;
        let mut last = Zxid::ZERO;

        for (index, segment) in segments.iter().enumerate() {
            let used = segment.open.file_len().min(segment.open.first_batch().into());
            let mut stats = SegmentStats { used, ..SegmentStats::default() };
            let mut scan = Scan::new(segment);
            while let Some(found) = scan.next_batch()? {
                let contents = found.contents();
                last = found.header.last.max(last);
                stats.add(&found, &contents);
                let late = links.later(BatchRef::before(&found.header), index).is_some();
                add_batch(&mut extents, &found, &contents, late);
            }

            let end = stats.used.try_into().unwrap_or(u32::MAX);
            stats.trailing = segment.open.trace(end, last)? == TailKind::Something;

            let closed = segment.open.closed_at().map(|end| segment.open.position(end));
            let claim = claims.entry(segment.number()).or_default();
            *claim = stats.claim.max(closed.unwrap_or_default()).max(*claim);

            analysis.tallies.push(stats);
            segment.open.close_file();
        }

        analysis.classify(segments, group(extents), &claims, snapshot)?;
        analysis.check_end(segments)?;
        Ok(analysis)
    }

    /// The last batch of the history, and its last transaction.
    pub fn end(&self) -> (BatchRef, Zxid) {
        self.history.last().map_or((self.begin.prev, self.begin.after), |extent| (extent.end, extent.last))
    }

    /// Number of readable transactions in the history.
    pub fn records(&self) -> u64 {
        self.history.iter().map(|extent| extent.records).sum()
    }

    fn classify(
        &mut self,
        segments: &[Segment],
        groups: Vec<Vec<Extent>>,
        claims: &BTreeMap<u32, Position>,
        snapshot: Zxid,
    ) -> Result<(), Failure> {
        let mut pending_hole = None;
        for group in groups {
            let durable = group.iter().map(|extent| claimed_durable(extent, claims)).max().unwrap_or_default();
            let (end, after) = self.end();
            let first = &group[0];

            if first.late {
                self.leftovers.extend(group);
                continue;
            }

            if first.prev != end {
                let all = durable >= first.prev.at;
                if durable > end.at {
                    let (file, offset, why) = locate_gap(segments, end.at, first)?;
                    let lost = Lost::Between { after, upto: first.prev_last, all };
                    // Do not report the hole yet: a later group may show that it is larger.
                    pending_hole = Some(Fault { file, offset, why, lost });
                }

                // A group that names a different batch at exactly this position belongs to another log.
                if durable <= end.at || !all || first.prev.at == end.at {
                    self.leftovers.extend(group);
                    continue;
                }
                self.faults.extend(pending_hole.take());
            }

            self.extend_history(segments, group, durable, snapshot);
        }

        self.faults.extend(pending_hole);
        Ok(())
    }

    /// Appends `group` to the history, up to a torn tail. The log is known to be durable up to `durable`.
    fn extend_history(&mut self, segments: &[Segment], group: Vec<Extent>, durable: Position, snapshot: Zxid) {
        let mut extents = group.into_iter();
        for extent in extents.by_ref() {
            if let Some(broken) = &extent.broken {
                // If older segments were deleted, recovery needs the first batch of the log. A broken
                // first batch is then corruption, even if it is only torn.
                let begins_purged_log = self.history.is_empty() && !self.begin.is_start();
                if extent.at >= durable && !broken.as_written && !begins_purged_log {
                    self.leftovers.push(extent);
                    break;
                }

                let file = path_of(segments, extent.at.segment).unwrap_or_default();
                let (_, after) = self.end();
                let lost = Lost::Within {
                    first: extent.first,
                    last: extent.last,
                    count: broken.count,
                    readable: extent.records,
                    after,
                };
                self.faults.push(Fault { file, offset: broken.offset, why: broken.why.clone(), lost });
            } else if extent.prev_last <= snapshot {
                // A server can go on here.
                self.covered.append(&mut self.faults);
            }
            self.history.push(extent);
        }

        self.leftovers.extend(extents);
    }

    /// Finds corruption behind the history, in a segment whose name says that the log was longer.
    fn check_end(&mut self, segments: &[Segment]) -> Result<(), Failure> {
        let (BatchRef { at: end, .. }, after) = self.end();
        let first = segments.iter().position(|segment| segment.number() == end.segment).unwrap_or(0);

        for Segment { open, wrong } in &segments[first..] {
            let at = if open.header().number == end.segment { end.offset } else { open.first_batch() };
            if open.closed_at().is_some_and(|closed| closed > at) {
                let (offset, why) = match open.batch(at)? {
                    Err(_) if wrong.is_some() && at > open.first_batch() && open.is_zero_at(at)? => {
                        (u64::from(at), "without the header, it is unknown whether this is padding or a lost batch")
                    }
                    Err(unreadable) => (unreadable.offset, unreadable.why),
                    Ok(_) => (u64::from(at), "the batch here does not follow the one before it"),
                };
                let file = open.path().to_owned();
                self.faults.push(Fault { file, offset, why: why.to_owned(), lost: Lost::End { after } });
                break;
            }
        }
        Ok(())
    }
}

impl SegmentStats {
    fn add(&mut self, found: &FoundBatch, contents: &Contents<'_>) {
        self.batches += 1;
        self.records += contents.records.len() as u64;
        self.used = self.used.max(u64::from(found.end.offset));
        self.claim = self.claim.max(found.header.durable);

        for record in &contents.records {
            widen(&mut self.zxids, [record.zxid()]);
            widen(&mut self.times_ms, [record.entry.header.time_ms]);
        }
    }
}

/// Extends `range` so that it includes `values`.
pub(super) fn widen<T: Copy + Ord>(range: &mut Option<[T; 2]>, values: impl IntoIterator<Item = T>) {
    for value in values {
        let [low, high] = range.unwrap_or([value; 2]);
        *range = Some([low.min(value), high.max(value)]);
    }
}

/// The highest position that `extent`, or its first or last segment, proves to be durable.
fn claimed_durable(extent: &Extent, claims: &BTreeMap<u32, Position>) -> Position {
    let segment_claim = |position: Position| claims.get(&position.segment).copied().unwrap_or_default();
    extent.max_durable.max(segment_claim(extent.at)).max(segment_claim(extent.end.at))
}

/// Appends a batch to the extent that it continues, or begins a new extent with it.
fn add_batch(extents: &mut Vec<Extent>, found: &FoundBatch, contents: &Contents<'_>, late: bool) {
    let header = &found.header;
    let prev = BatchRef::before(header);
    let mut flaw = contents.flaw.clone();
    let (first, last) = match (&contents.records[..], &flaw) {
        ([first, .., last], None) => (first.zxid(), last.zxid()),
        ([only], None) => (only.zxid(), only.zxid()),
        _ => (header.first, header.last),
    };

    if flaw.is_none() && !late {
        let before = extents.iter_mut().rev().find(|extent| extent.broken.is_none() && extent.end == prev);
        match before {
            // A mark has no transactions.
            Some(extent) if first > extent.last || header.count == 0 => {
                if extent.records == 0 {
                    extent.first = first;
                }
                extent.end = found.link();
                if extent.segments.last() != Some(&found.at.segment) {
                    extent.segments.push(found.at.segment);
                }
                extent.last = last;
                extent.batches += 1;
                extent.records += contents.records.len() as u64;
                extent.max_durable = extent.max_durable.max(header.durable);
                return;
            }
            Some(extent) => {
                let why = format!("transaction {first} follows {}", extent.last);
                flaw = Some(Flaw { offset: u64::from(found.at.offset), why, as_written: true });
            }
            None => {}
        }
    }

    extents.push(Extent {
        at: found.at,
        prev,
        end: found.link(),
        segments: vec![found.at.segment],
        first,
        last,
        prev_last: header.prev_last,
        batches: 1,
        records: contents.records.len() as u64,
        broken: flaw.map(|flaw| Broken {
            offset: flaw.offset,
            why: flaw.why,
            count: u64::from(header.count),
            as_written: flaw.as_written,
        }),
        max_durable: header.durable,
        late,
    });
}

/// Joins extents that follow each other into groups. Groups keep the order of their first batches.
fn group(extents: Vec<Extent>) -> Vec<Vec<Extent>> {
    let mut groups: Vec<Vec<Extent>> = Vec::new();
    for extent in extents {
        let follows =
            |group: &&mut Vec<Extent>| !extent.late && group.last().is_some_and(|last| last.end == extent.prev);
        match groups.iter_mut().rev().find(follows) {
            Some(group) => group.push(extent),
            None => groups.push(vec![extent]),
        }
    }
    groups
}

fn path_of(segments: &[Segment], number: u32) -> Option<PathBuf> {
    segments.iter().find(|segment| segment.number() == number).map(|segment| segment.open.path().to_owned())
}
