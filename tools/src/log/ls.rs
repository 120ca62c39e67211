//! `corral-tool log ls`: prints a table of the segments of a log.
//!
//! The states of a segment:
//!
//! - **intact**: part of the valid log;
//! - **torn tail**: part of the valid log, followed by an unacknowledged write that a crash left behind;
//! - **corrupt**: acknowledged data in it cannot be read;
//! - **empty**: prepared, but not used yet;
//! - **unused**: written to, but nothing in it was acknowledged.

use super::analysis::{Analysis, SegmentStats};
use super::counted;
use super::extent::Extent;
use super::source::{Segment, log_dir};
use crate::failure::Failure;
use crate::time;
use corral_table::Table;
use std::io::Write;
use std::path::Path;

const HEADS: [&str; 12] =
    ["SEGMENT", "FILE", "SIZE", "SALT", "BATCHES", "RECORDS", "FIRST", "LAST", "FROM", "TO", "USED", "STATE"];
/// The columns that are not numbers.
const LEFT: [usize; 7] = [1, 3, 6, 7, 8, 9, 11];

type Row = [String; HEADS.len()];

/// Prints the table for the log at `path`.
///
/// # Errors
/// See [`Failure`]. Damage is shown in the table, and is not an error.
pub fn run(path: &Path, out: &mut dyn Write) -> Result<(), Failure> {
    let dir = log_dir(path)?;
    let (segments, analysis) = Analysis::of(&dir, None)?;
    let mut rows = vec![HEADS.map(str::to_owned)];
    for (segment, tally) in segments.iter().zip(&analysis.tallies) {
        rows.push(row(segment, tally, state(segment, tally, &analysis)));
    }
    rows.push(total(&segments, &analysis.tallies));
    Ok(write!(out, "{}", Table::of_text(&rows).align_left(&LEFT))?)
}

fn row(segment: &Segment, tally: &SegmentStats, state: &str) -> Row {
    let [first, last] = zxids(tally);
    let [from, to] = times(tally);
    [
        segment.number().to_string(),
        segment.name(),
        segment.open.file_len().to_string(),
        format!("{:016x}", segment.open.header().salt),
        tally.batches.to_string(),
        tally.records.to_string(),
        first,
        last,
        from,
        to,
        tally.used.to_string(),
        state.to_owned(),
    ]
}

fn total(segments: &[Segment], tallies: &[SegmentStats]) -> Row {
    let mut sum = SegmentStats::default();
    for tally in tallies {
        sum.batches += tally.batches;
        sum.records += tally.records;
        sum.used += tally.used;
        tally.zxids.into_iter().for_each(|(low, high)| sum.widen_zxids(low, high));
        tally.times_ms.into_iter().for_each(|(low, high)| sum.widen_times(low, high));
    }
    let ([first, last], [from, to]) = (zxids(&sum), times(&sum));
    let size: u64 = segments.iter().map(|segment| segment.open.file_len()).sum();
    let count = counted(segments.len() as u64, "segment");
    let (batches, records, used) = (sum.batches.to_string(), sum.records.to_string(), sum.used.to_string());
    let total = "total".to_owned();
    [total, count, size.to_string(), String::new(), batches, records, first, last, from, to, used, String::new()]
}

fn zxids(tally: &SegmentStats) -> [String; 2] {
    tally.zxids.map_or(["-".to_owned(), "-".to_owned()], |(low, high)| [low.to_string(), high.to_string()])
}

fn times(tally: &SegmentStats) -> [String; 2] {
    tally.times_ms.map_or(["-".to_owned(), "-".to_owned()], |(low, high)| [time::format_ms(low), time::format_ms(high)])
}

fn state(segment: &Segment, tally: &SegmentStats, analysis: &Analysis) -> &'static str {
    let here = |extent: &Extent| extent.segments.contains(&segment.number());
    let left_over = tally.trailing || analysis.leftovers.iter().any(here);
    let in_history = analysis.history.iter().any(here);
    if analysis.faults.iter().any(|fault| fault.file == segment.open.path()) {
        "corrupt"
    } else if left_over {
        if in_history { "torn tail" } else { "unused" }
    } else if tally.batches == 0 {
        "empty"
    } else {
        "intact"
    }
}
