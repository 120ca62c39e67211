//! Torn tails and corruption: recovery drops a torn last batch, and reports everything else that it cannot read as
//! corruption.
//!
//! The logs in these tests have one write in flight at a time, so each batch says that all earlier batches were
//! durable. Therefore only corruption in the last batch can stay unnoticed: it looks like a write that was torn before
//! it was acknowledged.
//!
//! **Not here**: several writes in flight (`log_pipeline.rs`).

use crate::common::*;
use corral_engine::StorageError;
use corral_engine::disk::device::Device;
use corral_engine::disk::{BlockSize, WriteMode};
use corral_engine::txnlog::format::{BatchHeader, SegmentHeader};
use corral_engine::txnlog::segment::{self, file_name};
use rand::RngExt;
use rand::rngs::SmallRng;
use std::fs;
use std::path::Path;
use tempfile::TempDir;

const SEGMENT: u64 = 64 << 10;

fn plain(block: BlockSize) -> WriteMode {
    WriteMode { block, ..plain_mode() }
}

/// A log with two lives and at least four segments, and its records. `last` are the lengths of the records in
/// the last batch.
fn sample(rng: &mut SmallRng, block: BlockSize, last: &[usize]) -> (TempDir, Vec<Vec<u8>>) {
    let dir = memory_dir();
    let mut live = || {
        let mut log = LogRun::on_device(dir.path(), &plain(block), SEGMENT, 1);
        for _ in 0..12 {
            log.append(rng.random_range(4000..9000));
            for _ in 0..rng.random_range(0..3) {
                log.append(rng.random_range(0..3000));
            }
            log.settle();
        }
        log
    };
    drop(live());

    let mut log = live();
    for len in last {
        log.append(*len);
    }
    log.settle();
    (dir, log.end())
}

/// Appends batches of several sizes, one of them with `len` bytes of data, and restarts twice. The log must
/// then contain the old and the new records, and nothing else.
fn append_and_restart(dir: &Path, block: BlockSize, wanted: &[Vec<u8>], len: usize) {
    let mut wanted = wanted.to_vec();
    for _ in 0..2 {
        let mut log = LogRun::on_device(dir, &plain(block), SEGMENT, 1);
        assert_same(&log.history, &wanted, "before new records");
        for len in [len, 10, 9000].into_iter() {
            log.commit_one(len);
        }
        wanted = log.history;
    }
    let (records, recovered) = read_back(dir).unwrap();
    assert_same(&records, &wanted, "after new records");
    assert_eq!(recovered.torn, None);
}

/// Recovers a log whose last batch may be torn. The result must be all of `history` if that batch is `whole`,
/// else everything before that batch.
fn check_torn(dir: &Path, history: &[Vec<u8>], last: &FoundBatch, whole: bool, what: &str) -> Vec<Vec<u8>> {
    let before = contents(dir);
    let (records, recovered) = read_back(dir).unwrap_or_else(|error| panic!("{what}: {error}"));
    let kept = if whole { history.len() } else { history.len() - last.header.count as usize };
    assert_same(&records, &history[..kept], what);
    assert_eq!(recovered.end, if whole { last.end_position() } else { last.header.prev }, "{what}");
    let path = moved(&last.path, dir);
    let end = if whole { last.end() } else { last.at };
    let beyond = &before[&path];
    if beyond[end..].iter().take(last.block.bytes()).any(|byte| *byte != 0) {
        assert_eq!(recovered.torn, Some((path, end as u64)), "{what}: recovery reports the torn tail");
    } else if beyond[end..].iter().all(|byte| *byte == 0) {
        assert_eq!(recovered.torn, None, "{what}: there is no torn tail");
    }
    assert_eq!(read_back(dir).unwrap(), (records.clone(), recovered), "{what}: a second recovery agrees");
    assert!(contents(dir) == before, "{what}: recovery changes no file");
    records
}

/// Simulates a write that a power loss interrupted: the last batch is zeroed or filled with garbage, at every
/// block and at many other offsets.
fn tear_everywhere(last: &[usize], rng: &mut SmallRng) {
    for block in [BlockSize::MIN, BlockSize::DEFAULT] {
        tear(block, last, rng);
    }
}

fn tear(size: BlockSize, last: &[usize], rng: &mut SmallRng) {
    let (dir, history) = sample(rng, size, last);
    let last = batches(dir.path()).pop().unwrap();
    assert_eq!(last.block, size);
    assert!(last.at == BLOCK || last.header.len < 14 * BLOCK as u32 - 100);
    let intact = fs::read(&last.path).unwrap();

    let mut offsets: Vec<usize> = (last.at..last.end()).step_by(BLOCK).collect();
    let blocks = offsets.len();
    offsets.extend((0..24).map(|_| rng.random_range(last.at..last.data_end())));
    offsets.extend((0..24).map(|_| rng.random_range(last.at..last.data_end()) / size.bytes() * size.bytes()));
    offsets.extend([last.end(), last.at + 1, last.at + BatchHeader::LEN, last.data_end() - 1]);

    for (index, from) in offsets.into_iter().enumerate() {
        if from == intact.len() {
            continue;
        }

        let block = (from + 1).next_multiple_of(size.bytes());
        let end = last.end().max(from);
        let until = rng.random_range(from..intact.len()) + 1;
        let ways = [
            (end, true, "zeros from here to the end of the batch"),
            (end, false, "garbage from here to the end of the batch"),
            (intact.len(), false, "garbage from here to the end of the segment"),
            (block, true, "a block of zeros"),
            (block, false, "a block of garbage"),
            (until, false, "a range of garbage"),
            (from + 1, false, "a byte"),
        ];

        for (way, (to, zeros, what)) in ways.into_iter().enumerate() {
            let what = format!("{what}, {} of {} bytes", from - last.at, last.header.len);
            let mut torn = intact.clone();
            torn[from..to].copy_from_slice(&if zeros { vec![0; to - from] } else { garbage(rng, to - from) });
            fs::write(&last.path, &torn).unwrap();

            let data = last.at..last.data_end();
            let whole = torn[data.clone()] == intact[data];
            let records = check_torn(dir.path(), &history, &last, whole, &what);

            // A restart is slow, because it syncs. So there is one at every block, but not for every kind of
            // corruption.
            if (index < blocks || index % 16 == 0) && (index + way) % 3 == 0 {
                append_and_restart(copy(dir.path()).path(), size, &records, last.heads[0].1 - record_overhead());
            }
        }
    }
}

#[test]
fn a_torn_batch_of_one_block_is_left_out() {
    tear_everywhere(&[300], &mut seeded());
}

#[test]
fn a_torn_batch_of_many_blocks_is_left_out() {
    tear_everywhere(&[9000, 0, 4096, 5000], &mut seeded());
}

#[test]
fn a_torn_batch_without_padding_is_left_out() {
    tear_everywhere(&[data_len(3, 0)], &mut seeded());
}

/// If the torn batch is the first of its segment, the whole segment holds nothing and may be deleted.
#[test]
fn a_torn_batch_in_a_new_segment_is_left_out() {
    // This batch takes 14 of the 15 blocks of a segment, and every other batch takes more than one block. So it
    // cannot share a segment.
    tear_everywhere(&[data_len(14, 100)], &mut seeded());
}

#[test]
fn corruption_in_the_padding_is_harmless() {
    let rng = &mut seeded();
    let (dir, history) = sample(rng, BlockSize::DEFAULT, &[100]);
    for batch in batches(dir.path()) {
        let mut bytes = fs::read(&batch.path).unwrap();
        bytes[batch.data_end()..batch.end()].fill_with(|| rng.random());
        fs::write(&batch.path, bytes).unwrap();
    }
    let (records, recovered) = read_back(dir.path()).unwrap();
    assert_same(&records, &history, "with corrupt padding");
    assert_eq!(recovered.torn, None);
    append_and_restart(dir.path(), BlockSize::DEFAULT, &history, 100);
}

/// Asserts that recovery reports corruption of `file` at one of the `offsets` and changes no file. Returns the
/// reason that it gives.
#[track_caller]
fn check_corrupt(dir: &Path, file: &Path, offsets: impl std::ops::RangeBounds<u64>, what: &str) -> String {
    let before = contents(dir);
    match read_back(dir) {
        Err(StorageError::Corrupt { file: named, offset, why }) => {
            assert_eq!(named, file, "{what}: the error names the corrupt file ({why})");
            assert!(offsets.contains(&offset), "{what}: the corruption is not at {offset} ({why})");
            assert!(contents(dir) == before, "{what}: recovery changes no file");
            why
        }
        other => panic!("{what}: expected corruption, got {:?}", other.map(|(_, recovered)| recovered)),
    }
}

/// Flips a bit in every byte of the batch header and of the record heads, and in some bytes of the records.
/// Every flip must be reported as corruption.
fn flip_everywhere(first_of_segment: bool) {
    for block in [BlockSize::MIN, BlockSize::DEFAULT] {
        flip_in(block, first_of_segment);
    }
}

fn flip_in(block: BlockSize, first_of_segment: bool) {
    let rng = &mut seeded();
    let (dir, history) = sample(rng, block, &[100, 200]);
    let found = batches(dir.path());
    let last = found.len() - 1;

    let mut tried = 0;
    for (index, batch) in found[..last].iter().enumerate() {
        if (index > 0 && found[index - 1].segment != batch.segment) != first_of_segment {
            continue;
        }
        tried += 1;

        let mut offsets: Vec<usize> = (batch.at..batch.at + BatchHeader::LEN).collect();
        for (head, len) in &batch.heads {
            offsets.extend((0..8).map(|byte| batch.at + head + byte));
            offsets.extend((0..8).map(|_| batch.at + head + 8 + rng.random_range(0..*len)));
        }

        let intact = fs::read(&batch.path).unwrap();
        for offset in offsets {
            let mut corrupt = intact.clone();
            flip(&mut corrupt, offset, rng);
            fs::write(&batch.path, &corrupt).unwrap();
            let what = format!("byte {} of batch {index}", offset - batch.at);
            check_corrupt(dir.path(), &batch.path, batch.at as u64..batch.data_end() as u64, &what);
        }
        fs::write(&batch.path, &intact).unwrap();
    }

    assert!(tried > 1, "the sample has several such batches");
    assert_same(&read_back(dir.path()).unwrap().0, &history, "after the repair");
}

#[test]
fn a_flipped_bit_is_corruption_if_a_later_batch_says_that_this_one_was_durable() {
    flip_everywhere(false);
}

/// The chain ends in the previous segment, but that segment is intact. The error must name the corrupt file.
#[test]
fn a_flipped_bit_in_the_first_batch_of_a_later_segment_is_corruption_of_that_segment() {
    flip_everywhere(true);
}

#[test]
fn the_report_of_corruption_says_what_was_lost_and_what_to_do() {
    let rng = &mut seeded();
    let (dir, _) = sample(rng, BlockSize::DEFAULT, &[100]);
    let batch = batches(dir.path()).remove(2);
    overwrite(&batch.path, batch.at + 60, &[0xaa; 4]);
    let why = check_corrupt(dir.path(), &batch.path, batch.at as u64..batch.data_end() as u64, "a corrupt record");
    let message = read_back(dir.path()).unwrap_err().to_string();
    let kept = batch.header.first.0 - 1;
    assert!(why.contains(&format!("the last transaction before it is {}", corral_proto::Zxid(kept))), "{why}");
    assert!(message.contains("nothing was changed"), "{message}");
    assert!(message.contains("Restore the directory"), "{message}");
}

#[test]
fn a_whole_batch_that_was_zeroed_is_corruption() {
    let rng = &mut seeded();
    let (dir, _) = sample(rng, BlockSize::DEFAULT, &[100]);
    let found = batches(dir.path());
    for batch in &found[..found.len() - 1] {
        let corrupt = copy(dir.path());
        overwrite(&moved(&batch.path, corrupt.path()), batch.at, &vec![0; batch.end() - batch.at]);
        assert!(matches!(read_back(corrupt.path()), Err(StorageError::Corrupt { .. })), "{batch:?}");
    }
}

#[test]
fn a_missing_segment_in_the_middle_is_corruption() {
    let rng = &mut seeded();
    let (dir, _) = sample(rng, BlockSize::DEFAULT, &[100]);
    let last = batches(dir.path()).last().unwrap().segment;
    for (number, path) in segment::list(dir.path()).unwrap() {
        let without = copy(dir.path());
        fs::remove_file(moved(&path, without.path())).unwrap();
        let found = read_back(without.path()).map(|(_, recovered)| recovered);
        assert_eq!(matches!(found, Err(StorageError::Corrupt { .. })), number < last, "segment {number}: {found:?}");
    }
}

#[test]
fn a_corrupt_segment_header_is_corruption_of_that_segment() {
    let rng = &mut seeded();
    let (dir, history) = sample(rng, BlockSize::DEFAULT, &[100]);
    for (_, path) in segment::list(dir.path()).unwrap() {
        let intact = fs::read(&path).unwrap();
        for offset in 0..40 {
            let mut corrupt = intact.clone();
            flip(&mut corrupt, offset, rng);
            fs::write(&path, corrupt).unwrap();
            check_corrupt(dir.path(), &path, 0..1, "a corrupt segment header");
        }
        fs::write(&path, &intact).unwrap();
    }
    assert_same(&read_back(dir.path()).unwrap().0, &history, "after the repair");
}

/// The size of a segment never changes until it is closed. So a file with another length was changed from
/// outside. Recovery ignores everything behind the end of a closed segment.
#[test]
fn a_segment_file_with_the_wrong_length_is_corruption() {
    let rng = &mut seeded();
    let (dir, _) = sample(rng, BlockSize::DEFAULT, &[9000]);
    for (_, path) in segment::list(dir.path()).unwrap() {
        for len in [0, 1, 39, 40, BLOCK as u64, SEGMENT / 2, SEGMENT - 1, SEGMENT + 1, 2 * SEGMENT] {
            let cut = copy(dir.path());
            let path = moved(&path, cut.path());
            let closed = segment::parse_name(&path).and_then(|(_, end)| end);
            fs::File::options().write(true).open(&path).unwrap().set_len(len).unwrap();
            if closed.is_some_and(|end| u64::from(end) <= len) {
                assert!(read_back(cut.path()).is_ok());
                continue;
            }
            let why = check_corrupt(cut.path(), &path, 0..1, "a file with the wrong length");
            assert!(why.contains(&format!("{len} bytes")) || len < 40, "{why}");
        }
    }
}

#[test]
fn a_segment_with_the_name_of_another_segment_is_corruption() {
    let rng = &mut seeded();
    let (dir, _) = sample(rng, BlockSize::DEFAULT, &[100]);
    let segments = segment::list(dir.path()).unwrap();
    for (number, path) in &segments {
        for (other, source) in &segments {
            if number != other {
                let mixed = copy(dir.path());
                let path = moved(path, mixed.path());
                fs::copy(source, &path).unwrap();
                let why = check_corrupt(mixed.path(), &path, 0..1, "another segment under this name");
                assert!(why.contains(&number.to_string()), "{why}");
                assert!(why.contains(&other.to_string()), "{why}");
            }
        }
    }
}

/// The header of one file stands before the batches of another file with the same number. A failed restore from
/// a backup can leave this. Only the salt differs.
#[test]
fn batches_with_another_salt_than_their_segment_are_corruption() {
    let rng = &mut seeded();
    let (dir, _) = sample(rng, BlockSize::DEFAULT, &[100]);
    let found = batches(dir.path());
    let salted = found[0].path.clone();
    let header = SegmentHeader::decode(&fs::read(&salted).unwrap()).unwrap();
    assert_eq!(salted, dir.path().join(file_name(header.number)));
    overwrite(&salted, 0, &SegmentHeader { salt: header.salt ^ 1, ..header }.encode());
    check_corrupt(dir.path(), &salted, BLOCK as u64..SEGMENT, "another salt");
}

/// A segment from the log of another server. Two members of an ensemble can have segments with the same number
/// and with batches of the same sizes, but with other txns.
#[test]
fn a_segment_of_another_log_is_corruption() {
    let logs = [7, 8].map(|cxid| {
        let dir = memory_dir();
        let mut log = LogRun::on_device(dir.path(), &plain_mode(), SEGMENT, 1);
        log.cxid = cxid;
        log.commit_many(40, 5000);
        dir
    });
    let last = batches(logs[0].path()).last().unwrap().segment;
    for (_, path) in segment::list(logs[0].path()).unwrap().iter().filter(|(number, _)| *number < last) {
        let mixed = copy(logs[0].path());
        let path = moved(path, mixed.path());
        fs::copy(moved(&path, logs[1].path()), &path).unwrap();
        let found = read_back(mixed.path()).map(|(_, recovered)| recovered);
        assert!(matches!(found, Err(StorageError::Corrupt { .. })), "{}: got {found:?}", path.display());
    }
}

/// A server repairs corruption that its snapshot covers, but it may be restarted before it has done so.
#[test]
fn corruption_that_a_snapshot_covers_stays_covered_when_the_log_goes_on() {
    let dir = memory_dir();
    let mode = plain(BlockSize::MIN);
    let mut log = LogRun::on_device(dir.path(), &mode, SEGMENT, 1);
    log.commit_many(6, 100);
    let history = log.end();
    let first = batches(dir.path()).remove(0);
    flip_in_file(&first.path, first.at + 100);
    const SNAPSHOT: usize = 3;
    for life in 1..4 {
        let device = Device::open(&mode).unwrap();
        let mut log = LogRun::after(dir.path(), SNAPSHOT, device, &mode, SEGMENT, 1);
        assert_eq!(log.recovered.covered.len(), 1, "life {life}");
        assert_same(&log.history[SNAPSHOT..history.len()], &history[SNAPSHOT..], "behind the snapshot");
        log.commit_one(100);
        assert_eq!(log.history.len(), history.len() + life);
    }
}

/// No later batch says that the last batches of a log were durable. But once the next life has closed their
/// segment, the name of the segment says so.
#[test]
fn corruption_at_the_end_of_a_closed_segment_is_not_a_torn_tail() {
    for batches in 1..=3 {
        corrupt_the_last_of(batches);
    }
}

/// The same for a log of this number of batches. With a single one, nothing of the log can be read.
fn corrupt_the_last_of(batches: usize) {
    let dir = memory_dir();
    write_log(dir.path(), SEGMENT, batches, 100);

    let at = batches * BLOCK + 100;
    let (_, open) = segment::list(dir.path()).unwrap().remove(0);
    let before = copy(dir.path());
    flip_in_file(&moved(&open, before.path()), at);
    assert_eq!(read_back(before.path()).unwrap().0.len(), batches - 1, "the last batch looks like a torn tail");

    write_log(dir.path(), SEGMENT, 0, 0);
    let (_, closed) = segment::list(dir.path()).unwrap().remove(0);
    flip_in_file(&closed, at);
    check_corrupt(dir.path(), &closed, (batches * BLOCK) as u64..((batches + 1) * BLOCK) as u64, "a closed segment");
}
