//! `corral-tool log ls`: prints a table of the segments of a log.
//!
//! The states of a segment:
//!
//! - **intact**: part of the valid log;
//! - **torn tail**: part of the valid log, followed by an unacknowledged write that a crash left behind;
//! - **corrupt**: acknowledged data in it cannot be read;
//! - **empty**: prepared, but not used yet;
//! - **unused**: written to, but nothing in it was acknowledged.

use super::analysis::{Analysis, SegmentStats, widen};
use super::counted;
use super::extent::Extent;
use super::source::{Segment, log_dir};
use crate::failure::Failure;
use crate::time;
use corral_table::Table;
use std::io::Write;
use std::path::Path;

const HEADERS: [&str; 12] =
    ["SEGMENT", "FILE", "SIZE", "SALT", "BATCHES", "RECORDS", "FIRST", "LAST", "FROM", "TO", "USED", "STATE"];
/// The columns that are not numbers.
const LEFT: [usize; 7] = [1, 3, 6, 7, 8, 9, 11];

type Row = [String; HEADERS.len()];

/// Corruption is shown in the table, and is not an error.
pub fn run(path: &Path, out: &mut dyn Write) -> Result<(), Failure> {
    let dir = log_dir(path)?;
    let (segments, analysis) = Analysis::of(&dir, None)?;

    let mut rows = vec![HEADERS.map(str::to_owned)];
    for (segment, stats) in segments.iter().zip(&analysis.tallies) {
        let salt = format!("{:016x}", segment.open.header().salt);
        let labels = [segment.number().to_string(), segment.name(), segment.open.file_len().to_string(), salt];
        rows.push(row(labels, stats, state(segment, stats, &analysis)));
    }
    rows.push(total(&segments, &analysis.tallies));

    Ok(write!(out, "{}", Table::of_text(&rows).align_left(&LEFT))?)
}

/// `labels` are the first four columns, which do not come from `stats`.
fn row(labels: [String; 4], stats: &SegmentStats, state: &str) -> Row {
    let [number, file, size, salt] = labels;
    let [first, last] = bounds(stats.zxids, |zxid| zxid.to_string());
    let [from, to] = bounds(stats.times_ms, time::format_ms);
    let batches = stats.batches.to_string();
    let records = stats.records.to_string();
    [number, file, size, salt, batches, records, first, last, from, to, stats.used.to_string(), state.to_owned()]
}

fn total(segments: &[Segment], segment_stats: &[SegmentStats]) -> Row {
    let mut sum = SegmentStats::default();
    for stats in segment_stats {
        sum.batches += stats.batches;
        sum.records += stats.records;
        sum.used += stats.used;
        widen(&mut sum.zxids, stats.zxids.into_iter().flatten());
        widen(&mut sum.times_ms, stats.times_ms.into_iter().flatten());
    }

    let count = counted(segments.len() as u64, "segment");
    let size: u64 = segments.iter().map(|segment| segment.open.file_len()).sum();
    row(["total".to_owned(), count, size.to_string(), String::new()], &sum, "")
}

fn bounds<T>(range: Option<[T; 2]>, format: impl Fn(T) -> String) -> [String; 2] {
    range.map_or_else(|| ["-"; 2].map(str::to_owned), |range| range.map(format))
}

fn state(segment: &Segment, stats: &SegmentStats, analysis: &Analysis) -> &'static str {
    let here = |extent: &Extent| extent.segments.contains(&segment.number());
    let left_over = stats.trailing || analysis.leftovers.iter().any(here);
    let in_history = analysis.history.iter().any(here);

    if analysis.faults.iter().any(|fault| fault.file == segment.open.path()) {
        "corrupt"
    } else if left_over {
        if in_history { "torn tail" } else { "unused" }
    } else if stats.batches == 0 {
        "empty"
    } else {
        "intact"
    }
}
