//! Compacted segments: every reader finds the same log in them, and their corruption is never mistaken for the end of
//! the log.
//!
//! **Not here**: a power loss during a compaction (`power_cut.rs`).

use crate::common::{LogRun, assert_same, log_options, memory_dir, plain_mode, read_back};
use corral_engine::StorageError;
use corral_engine::disk::cold_read::Series;
use corral_engine::disk::files::RealFiles;
use corral_engine::history::compaction::compact;
use corral_engine::history::scrub::{Checked, check};
use corral_engine::history::truncation::truncate;
use corral_engine::txnlog::reader::OpenSegment;
use corral_engine::txnlog::{DurablePart, LiveLogReader, segment};
use corral_proto::Zxid;
use std::fs;
use std::path::{Path, PathBuf};

/// Two chunks and a part of a third.
const SEGMENT_BYTES: u64 = 600 << 10;

fn series() -> Series {
    Series::new(0, Default::default())
}

/// Appends records of these sizes, each in its own batch. Returns the whole history, and the segments that may be
/// compacted.
fn write(dir: &Path, sizes: impl IntoIterator<Item = usize>) -> (Vec<Vec<u8>>, Vec<DurablePart>) {
    let mut run = LogRun::on_device(dir, &plain_mode(), SEGMENT_BYTES, 1);
    for len in sizes {
        run.commit_one(len);
    }
    let (finished, _) = run.log.finished_segments(0).unwrap();
    let parts = run.log.durable_parts().into_iter().filter(|part| finished.contains(&part.path)).collect();
    (run.history.clone(), parts)
}

fn compact_all(parts: &[DurablePart]) -> u64 {
    parts.iter().map(|part| compact(&RealFiles, &part.path, &mut series()).unwrap()).sum()
}

fn is_intact(part: &DurablePart) -> bool {
    check(&RealFiles, &Checked::Segment(part.clone()), &mut series()).unwrap().is_none()
}

/// Regression: a start needed one call for each of them.
#[test]
fn single_writes_are_read_back_in_large_pieces() {
    let read_calls = || {
        let counters = fs::read_to_string("/proc/thread-self/io").unwrap();
        counters.lines().find_map(|line| line.strip_prefix("syscr: ")?.parse::<u64>().ok()).unwrap()
    };
    let dir = memory_dir();
    let (history, _) = write(dir.path(), [100; 1000]);

    let before = read_calls();
    assert_same(&read_back(dir.path()).unwrap().0, &history, "in pieces");
    assert!(read_calls() - before < 100, "{}", read_calls() - before);
}

#[test]
fn single_writes_take_less_than_twice_their_size_and_read_back_the_same() {
    let dir = memory_dir();
    let (history, parts) = write(dir.path(), [100; 500]);
    assert_eq!(parts.len(), 3);
    assert!(compact_all(&parts) > 0);
    let records = 3 * (SEGMENT_BYTES / 4096 - 1);
    let stored = parts.iter().map(|part| part.path.metadata().unwrap().len());
    assert!(stored.sum::<u64>() < 2 * records * history[0].len() as u64);
    assert_same(&read_back(dir.path()).unwrap().0, &history, "after the compaction");
    assert!(parts.iter().all(is_intact));
    assert_eq!(compact_all(&parts), 0, "a segment is compacted once");

    // The last segment of the first run is closed now, and batches span chunks.
    let (history, parts) = write(dir.path(), [100, 9000, 100, 100, 100, 100].repeat(40));
    assert!(compact_all(&parts[3..4]) > 0);
    assert!(segment::parse_name(&parts[3].path).unwrap().1.is_some());
    compact_all(&parts);
    assert_same(&read_back(dir.path()).unwrap().0, &history, "after a restart");
    let (history, parts) = write(dir.path(), [100]);
    assert_same(&read_back(dir.path()).unwrap().0, &history, "after another restart");
    assert!(parts.iter().all(is_intact));
}

#[test]
fn a_dense_segment_and_one_with_another_link_stay_as_they_are() {
    let dir = memory_dir();
    let (_, parts) = write(dir.path(), [50_000; 12].into_iter().chain([100; 200]));
    fs::hard_link(&parts[1].path, dir.path().join("copy")).unwrap();
    let files = || {
        fs::read_dir(dir.path())
            .unwrap()
            .map(|file| file.unwrap().path())
            .filter(|path| path.is_file())
            .collect::<Vec<PathBuf>>()
    };
    let before = files();
    assert_eq!(compact_all(&parts[..2]), 0);
    assert!(parts[..2].iter().all(|part| part.path.metadata().unwrap().len() == SEGMENT_BYTES));
    assert_eq!(files(), before);
    let mut again = series();
    assert_eq!(
        (compact(&RealFiles, &parts[0].path, &mut again).unwrap(), again.bytes()),
        (0, 0),
        "it is not read again"
    );
}

#[test]
fn a_reader_continues_while_its_segments_are_compacted() {
    let dir = memory_dir();
    // There are more segments than a reader keeps open, so it finds some of them in each form.
    let (history, parts) = write(dir.path(), [100; 3200]);
    let mut reader = LiveLogReader::open(dir.path(), Zxid::ZERO).unwrap();
    let mut found = Vec::new();
    while reader.next_batch(|record| found.push(record.bytes.to_vec())).unwrap().is_continue() {
        if found.len() == 10 {
            assert!(compact_all(&parts) > 0);
        }
    }
    assert_same(&found, &history, "the reader's records");
}

#[test]
fn the_log_can_be_truncated_within_a_compacted_segment() {
    let dir = memory_dir();
    let snapshots = memory_dir();
    let (history, parts) = write(dir.path(), [100; 400]);
    compact_all(&parts);
    let options = log_options(dir.path(), SEGMENT_BYTES);
    assert_eq!(truncate(snapshots.path(), &options, Zxid(200)).unwrap().records, 200);
    let (continued, _) = write(dir.path(), [100; 5]);
    assert_same(&continued[..200], &history[..200], "the kept records");
    assert_same(&read_back(dir.path()).unwrap().0, &continued, "the new history");
}

#[test]
fn corruption_of_a_compacted_segment_is_never_a_shorter_log() {
    let dir = memory_dir();
    let (history, parts) = write(dir.path(), [20; 160]);
    compact_all(&parts);
    let path = &parts[0].path;
    let intact = fs::read(&parts[0].path).unwrap();
    let flipped = |at: usize| [&intact[..at], &[intact[at] ^ 0x10], &intact[at + 1..]].concat();
    let offsets = || (0..70).chain((70..intact.len()).step_by(97));
    let mut reported = 0;
    for bytes in offsets().map(flipped).chain(offsets().map(|len| intact[..len].to_vec())) {
        fs::write(path, bytes).unwrap();
        match read_back(dir.path()) {
            // Only padding has changed.
            Ok((found, _)) => assert_same(&found, &history, "a log without reported corruption"),
            Err(error) => {
                assert!(matches!(error, StorageError::Corrupt { .. }), "{error}");
                assert!(!is_intact(&parts[0]), "{error}");
                reported += 1;
            }
        }
    }
    assert!(reported > offsets().count() * 3 / 2, "{reported}");
}

/// Regression: a flipped bit in the header or in the first chunk cost the whole segment, and one in the index two
/// chunks.
#[test]
fn one_flipped_bit_costs_at_most_one_chunk() {
    let dir = memory_dir();
    let (_, parts) = write(dir.path(), [20; 160]);
    compact_all(&parts);
    let path = &parts[0].path;
    let intact = fs::read(&parts[0].path).unwrap();
    for at in (0..200).chain((200..intact.len()).step_by(97)) {
        fs::write(path, [&intact[..at], &[intact[at] ^ 1 << (at % 8)], &intact[at + 1..]].concat()).unwrap();
        let (segment, _) = OpenSegment::open_unchecked(parts[0].number, path.clone()).unwrap();
        let lost = (4096..SEGMENT_BYTES as u32).step_by(4096).filter(|at| segment.batch(*at).unwrap().is_err()).count();
        assert!(lost <= 64, "byte {at} costs {lost} batches");
        assert!(segment.header().block.bytes() == 4096, "byte {at} costs {lost} batches");
    }
}
