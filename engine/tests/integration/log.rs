//! A restart finds every record that the log reported durable: in every mode, with records of every size, after
//! many restarts.
//!
//! **Not here**: torn tails and corruption (`log_corruption.rs`). Several writes in flight, lost writes, failed writes
//! and the model test (`log_pipeline.rs`).

use crate::common::*;
use corral_engine::StorageError;
use corral_engine::disk::device::Device;
use corral_engine::disk::simulated::SimulatedDisk;
use corral_engine::disk::{BlockSize, LogIo, LogSync, WriteMode};
use corral_engine::txnlog::chain::BatchRef;
use corral_engine::txnlog::format::SegmentHeader;
use corral_engine::txnlog::group::BATCH_BYTES;
use corral_engine::txnlog::segment::file_name;
use corral_engine::txnlog::{LiveLogReader, LogOptions, Position, Released, segment};
use corral_proto::Zxid;
use rand::RngExt;
use rand::rngs::SmallRng;
use std::fs;
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::Duration;

/// The smallest segment size in these tests. With it, the log often changes to a new segment.
const SMALL: u64 = 64 << 10;

/// The mode that a server chooses by itself and the one that works everywhere, each with the largest and the
/// smallest blocks.
fn main_modes(dir: &Path) -> Vec<WriteMode> {
    modes_in(dir, &[BlockSize::DEFAULT, BlockSize::MIN])
}

fn modes_in(dir: &Path, blocks: &[BlockSize]) -> Vec<WriteMode> {
    let wanted = [(None, None), (Some(LogIo::Pwrite), Some(LogSync::Fdatasync))];
    blocks
        .iter()
        .flat_map(|block| wanted.map(|(io, sync)| WriteMode::choose(dir, io, sync, Some(*block)).unwrap()))
        .collect()
}

/// Runs several lives, each with a few batches of a few records. At the end of each life the log is dropped
/// without a shutdown. The records on the disk must then be those that were reported durable, and the batches
/// must form the chain that the format defines.
fn live_on(mode: &WriteMode, segment_bytes: u64, depth: usize, lives: usize, size: impl Fn(&mut SmallRng) -> usize) {
    let dir = tempdir();
    let mut rng = seeded();
    let mut history: Vec<Vec<u8>> = Vec::new();
    for life in 0..lives {
        let what = format!("life {life} of {}/{}/{}, segments of {segment_bytes}", mode.io, mode.sync, mode.block);
        let before = batches(dir.path()).len();
        let mut log = LogRun::on_device(dir.path(), mode, segment_bytes, depth);
        assert_same(&log.history, &history, &what);
        let recovered = log.recovered.clone();
        for _ in 0..rng.random_range(1..8) {
            for _ in 0..rng.random_range(1..6) {
                log.append(size(&mut rng));
            }
            log.submit();
            log.wait();
        }
        log.settle();
        let counters = log.log.counters();
        let written = log.history[history.len()..].iter();
        assert_eq!(counters.records, written.clone().count() as u64);
        assert_eq!(counters.record_bytes, written.map(|record| record.len() as u64).sum::<u64>());
        history = log.end();

        let found = batches(dir.path());
        assert_eq!(counters.batches, (found.len() - before) as u64);
        let found_bytes: u64 = found[before..].iter().map(|batch| (batch.end() - batch.at) as u64).sum();
        assert_eq!(counters.written_bytes, found_bytes);
        assert!(found[before].segment >= recovered.next_segment, "a new life starts a new segment");
        assert_eq!(found[before].header.durable, recovered.end, "it marks the recovered log as durable");
        let mut end = Position::START;
        for batch in &found {
            assert_eq!(batch.header.prev, end, "{what}: each batch names the end of the previous one");
            assert!(batch.header.durable <= end, "a batch is not durable before it is written");
            assert!(depth > 1 || batch.header.durable == end, "all earlier batches are durable");
            end = batch.end_position();
            let bytes = fs::read(&batch.path).unwrap();
            let padding = &bytes[batch.data_end()..batch.end()];
            assert!(padding.iter().all(|byte| *byte == 0), "the padding contains only zeros");
        }
        let (_, recovered) = read_back(dir.path()).unwrap();
        assert_eq!((recovered.end, recovered.torn), (end, None));
        let last_file = segment::list(dir.path()).unwrap().pop().unwrap().0;
        assert_eq!(recovered.next_segment, last_file + 1);
        assert!(recovered.unused.iter().all(|path| found.iter().all(|batch| batch.path != *path)));
    }
    assert_same(&read_back(dir.path()).unwrap().0, &history, "at the end");
}

#[test]
fn durable_records_survive_many_restarts() {
    let dir = tempdir();
    for mode in main_modes(dir.path()) {
        live_on(&mode, SMALL, 1, 5, |rng| rng.random_range(0..9000));
        live_on(&mode, SMALL, 3, 5, |rng| rng.random_range(0..20_000));
        live_on(&mode, 1 << 20, 1, 3, |rng| if rng.random_bool(0.2) { rng.random_range(0..700_000) } else { 100 });
    }
}

#[test]
fn records_larger_than_a_segment_or_a_batch_are_recovered() {
    let dir = tempdir();
    for mode in main_modes(dir.path()) {
        let larger_than_a_segment = [200, 3 * SMALL as usize, SMALL as usize - BLOCK, 0];
        live_on(&mode, SMALL, 1, 3, |rng| larger_than_a_segment[rng.random_range(0..4)]);
        // These batches fit into a segment exactly, or are one byte smaller or one byte too large.
        let exact = data_len((SMALL as usize / BLOCK) - 1, 0);
        live_on(&mode, SMALL, 2, 3, |rng| exact + rng.random_range(0..3) - 1);
    }
    for mode in main_modes(dir.path()) {
        let dir = tempdir();
        let mut log = LogRun::on_device(dir.path(), &mode, 1 << 20, 2);
        for len in [10, 4 * BATCH_BYTES, 10, BATCH_BYTES, 10] {
            log.append(len);
        }
        log.settle();
        let history = log.end();
        let mut log = LogRun::on_device(dir.path(), &mode, 1 << 20, 2);
        assert_same(&log.history, &history, "after the first restart");
        log.commit_one(4 * BATCH_BYTES);
        let history = log.end();
        assert_same(&read_back(dir.path()).unwrap().0, &history, "after the second restart");
    }
}

#[test]
#[ignore = "needs io_uring and direct I/O; .ci/run runs it"]
fn every_io_and_sync_mode_recovers_durable_records() {
    let dir = tempdir();
    for io in [LogIo::UringDirect, LogIo::UringBuffered, LogIo::Pwrite] {
        for sync in [LogSync::Dsync, LogSync::Fdatasync, LogSync::Fsync, LogSync::None] {
            let mode = WriteMode::choose(dir.path(), Some(io), Some(sync), Some(BlockSize::DEFAULT)).unwrap();
            live_on(&mode, SMALL, 2, 2, |rng| rng.random_range(0..12_000));
        }
    }
}

/// Between two starts, an operator may change the mode, or move the directory to a disk with another block
/// size.
#[test]
fn a_log_continues_in_another_mode_and_with_another_block_size() {
    let dir = tempdir();
    let modes = modes_in(dir.path(), BlockSize::SIZES);
    let mut wanted = Vec::new();
    for mode in modes.iter().chain(modes.iter().rev()) {
        let mut log = LogRun::on_device(dir.path(), mode, SMALL, 1);
        assert_same(&log.history, &wanted, "after a change of the mode");
        for n in 0..12 {
            log.commit_one(if n % 2 == 0 { 10 } else { 12_000 });
        }
        wanted = log.history;
    }
    assert_same(&read_back(dir.path()).unwrap().0, &wanted, "at the end");
    let found = batches(dir.path());
    for &block in BlockSize::SIZES {
        assert!(found.iter().any(|batch| batch.block == block && batch.end() - batch.at == block.bytes()), "{block}");
    }
    let mut excerpt = LiveLogReader::open(dir.path(), Zxid(20)).unwrap();
    let mut read = Vec::new();
    let first = excerpt.last().0 as usize;
    while excerpt.next_batch(|record| read.push(record.bytes.to_vec())).unwrap().is_continue() {}
    assert_same(&read, &wanted[first..], "an excerpt");
}

#[test]
fn an_empty_directory_is_an_empty_log_and_a_missing_one_an_error() {
    let dir = tempdir();
    let (records, recovered) = read_back(dir.path()).unwrap();
    assert!(records.is_empty());
    assert!(recovered.unused.is_empty());
    assert!(recovered.torn.is_none());
    assert_eq!((recovered.end, recovered.next_segment), (Position::START, 1));
    let missing = dir.path().join("missing");
    assert!(matches!(read_back(&missing), Err(StorageError::Io { path, .. }) if path == missing));
}

#[test]
fn restarts_without_writes_leave_no_segments_behind() {
    let dir = tempdir();
    let wanted = write_log(dir.path(), SMALL, 10, 9000);
    let held = batches(dir.path()).last().unwrap().segment;
    for _ in 0..5 {
        assert_same(&write_log(dir.path(), SMALL, 0, 0), &wanted, "a restart without writes");
        let unused = read_back(dir.path()).unwrap().1.unused;
        assert_eq!(unused.len(), 1, "the last life created one segment and did not use it");
        assert_eq!(segment::list(dir.path()).unwrap().len(), held as usize + 1);
    }
}

/// A crash during the creation of a segment leaves a file without its final name. It can have any length and
/// any content (ZOOKEEPER-2332).
#[test]
fn an_unfinished_segment_is_ignored_and_replaced() {
    let dir = tempdir();
    let mut rng = seeded();
    let mut wanted = Vec::new();
    for len in [0, 1, BLOCK, SMALL as usize, 3 * SMALL as usize] {
        let (_, recovered) = read_back(dir.path()).unwrap();
        let unnamed = dir.path().join(format!("{}.new", file_name(recovered.next_segment)));
        fs::write(&unnamed, garbage(&mut rng, len)).unwrap();
        assert_eq!(read_back(dir.path()).unwrap().1, recovered);
        let mut log = LogRun::on_device(dir.path(), &plain_mode(), SMALL, 1);
        assert_same(&log.history, &wanted, "with an unfinished segment");
        log.commit_many(3, 9000);
        wanted = log.end();
        assert!(!unnamed.exists(), "the new segment replaced it");
        for (_, path) in segment::list(dir.path()).unwrap() {
            let size = segment::parse_name(&path).and_then(|(_, end)| end).map_or(SMALL, u64::from);
            assert_eq!(fs::metadata(path).unwrap().len(), size);
        }
    }
    assert_same(&read_back(dir.path()).unwrap().0, &wanted, "at the end");
}

/// A crash can interrupt the deletion of unused segments. The log is the same, whichever of them are left.
#[test]
fn a_crash_while_unused_segments_are_deleted_changes_nothing() {
    let dir = tempdir();
    let held = ManualDisk::default();
    let mut log = LogRun::start(dir.path(), held.clone(), &plain_mode(), SMALL, 4);
    log.submit_one(data_len(1, 0));
    held.finish(0);
    log.complete().unwrap();
    // Each of these batches fills a segment. The first one is lost, and the others reach the disk.
    for _ in 0..4 {
        log.submit_one(data_len(15, 0));
    }
    held.lose_first();
    let wanted = log.history[..1].to_vec();
    drop(log);
    let (_, recovered) = read_back(dir.path()).unwrap();
    assert!(recovered.unused.len() >= 4, "{recovered:?}");
    for left in 0..1 << recovered.unused.len() {
        let crashed = copy(dir.path());
        for (index, path) in recovered.unused.iter().enumerate() {
            if left & 1 << index == 0 {
                fs::remove_file(moved(path, crashed.path())).unwrap();
            }
        }
        let (records, again) = read_back(crashed.path()).unwrap();
        assert_same(&records, &wanted, "after some deletions");
        assert_eq!((again.end, again.last), (recovered.end, recovered.last));
        if left % 5 == 0 {
            let wanted = write_log(crashed.path(), SMALL, 3, data_len(15, 0));
            assert_same(&read_back(crashed.path()).unwrap().0, &wanted, "after some deletions and new records");
        }
    }
}

/// A segment file may hold a batch from an earlier use. Here such a batch is intact, stands where the next
/// batch would be, continues the chain and claims to be durable. But it has another salt, or was written for
/// another place.
#[test]
fn batches_from_an_earlier_use_of_a_segment_are_ignored() {
    let dir = tempdir();
    let wanted = write_log(dir.path(), SMALL, 3, 100);
    let (_, recovered) = read_back(dir.path()).unwrap();
    let path = dir.path().join(file_name(recovered.end.segment));
    let salt = SegmentHeader::decode(&fs::read(&path).unwrap()).unwrap().salt;
    let end = recovered.end;
    let next = wanted.len() as i64 + 1;
    let further = |blocks: usize| Position { offset: end.offset + (blocks * BLOCK) as u32, ..end };
    let batch = |salt, at| foreign_batch(next, 100, salt, at, BatchRef { at: end, crc: recovered.end_crc }, end);
    let claim = |salt, at| foreign_batch(next + 1, 100, salt, at, BatchRef { at: further(1), crc: 0 }, further(1));

    // The control: with the right salt and in the right place, recovery accepts the same bytes.
    let control = copy(dir.path());
    overwrite(&moved(&path, control.path()), end.offset as usize, &batch(salt, end));
    assert_eq!(read_back(control.path()).unwrap().1.records, 4);
    let control = copy(dir.path());
    overwrite(&moved(&path, control.path()), further(1).offset as usize, &claim(salt, further(1)));
    assert!(matches!(read_back(control.path()), Err(StorageError::Corrupt { .. })));

    let stale = [(salt ^ 1, end), (salt.rotate_left(8), end), (0, end), (salt, further(1)), (salt, Position::START)];
    for (salt, at) in stale {
        let stale = copy(dir.path());
        let path = moved(&path, stale.path());
        overwrite(&path, end.offset as usize, &batch(salt, at));
        overwrite(&path, further(1).offset as usize, &claim(salt ^ 2, further(1)));
        overwrite(&path, further(2).offset as usize, &claim(salt, at));
        let (records, again) = read_back(stale.path()).unwrap();
        assert_same(&records, &wanted, "with stale batches");
        assert_eq!((again.end, again.torn), (end, Some((path, u64::from(end.offset)))));
        let wanted = write_log(stale.path(), SMALL, 1, 100);
        assert_same(&read_back(stale.path()).unwrap().0, &wanted, "with stale batches and a new record");
    }

    // Now the rest of the file comes from another segment: everything behind the end of the log is stale.
    let other = tempdir();
    write_log(other.path(), SMALL, 13, 100);
    let mut bytes = fs::read(&path).unwrap();
    let end = end.offset as usize;
    bytes[end..].copy_from_slice(&fs::read(moved(&path, other.path())).unwrap()[end..]);
    fs::write(&path, bytes).unwrap();
    assert_same(&read_back(dir.path()).unwrap().0, &wanted, "in a file that was another segment before");
    let wanted = write_log(dir.path(), SMALL, 1, 100);
    assert_same(&read_back(dir.path()).unwrap().0, &wanted, "after a new record");
}

/// Segments whose records are all in a snapshot are used again for new segments. They get a new header, and
/// their old batches remain behind it.
#[test]
fn a_recycled_segment_does_not_bring_its_old_records_back() {
    let dir = tempdir();
    for mode in main_modes(dir.path()) {
        let dir = tempdir();
        let mut snapshot = 0;
        let mut history = Vec::new();
        let mut stale = 0;
        // The last lives need one segment each, and find one that was full of batches.
        for records in [20, 20, 2, 2] {
            let mut log = LogRun::after(dir.path(), snapshot, Device::open(&mode).unwrap(), &mode, SMALL, 1);
            assert_same(&log.history[snapshot..], &history[snapshot..], "after the snapshot");
            log.history.splice(..snapshot, history[..snapshot].iter().cloned());
            for _ in 0..3 {
                log.commit_many(records, 5000);
                // The oldest snapshot that is kept ends 15 records before the log.
                snapshot = log.history.len() - 15;
                log.log.release(Zxid(snapshot as i64), Released::Reused);
            }
            history = log.end();
            let segments = segment::list(dir.path()).unwrap();
            assert!(segments.len() < 20, "unneeded segments are released: {segments:?}");
            let bytes: Vec<u8> = segments.iter().flat_map(|(_, path)| fs::read(path).unwrap()).collect();
            let begun = bytes.chunks(mode.block.bytes()).filter(|block| block.starts_with(b"CoBt")).count();
            stale += begun - batches(dir.path()).len();
            let without = read_back(dir.path()).map(|(_, recovered)| recovered);
            assert!(matches!(without, Err(StorageError::Corrupt { .. })), "the log alone is not complete: {without:?}");
        }
        let (records, _) = read_back_after(dir.path(), snapshot).unwrap();
        assert_same(&records[snapshot..], &history[snapshot..], "at the end");
        assert!(stale > 0, "some files still contain old batches");
    }
}

/// The number of pages of a file that are in memory and not yet on the disk, from `cachestat` (since Linux
/// 6.5).
#[expect(unsafe_code, reason = "the standard library has no `cachestat`")]
fn pages_not_on_disk(path: &Path) -> io::Result<u64> {
    const CACHESTAT: libc::c_long = 451;
    let file = fs::File::open(path)?;
    // `range` is an offset and a length, where length 0 means up to the end. `counts` are the pages that are
    // cached, dirty, under writeback, evicted and recently evicted.
    let range = [0u64; 2];
    let mut counts = [0u64; 5];
    // SAFETY: both arrays have the layout that the kernel expects, and both live until the call returns.
    let result = unsafe { libc::syscall(CACHESTAT, file.as_raw_fd(), range.as_ptr(), counts.as_mut_ptr(), 0) };
    if result == 0 { Ok(counts[1] + counts[2]) } else { Err(io::Error::last_os_error()) }
}

/// If a process dies between a buffered write and its sync, the batch can be read but is not on the disk. The
/// next life serves this batch and appends after it. Before that it must sync the batch, because a power loss
/// could still take it.
#[test]
#[ignore = "needs Linux 6.5 and a file system with writeback; .ci/run runs it"]
fn recovered_records_are_synced_before_the_log_continues() {
    let dir = tempdir();
    let held = ManualDisk::default();
    let mut life = LogRun::start(dir.path(), held.clone(), &plain_mode(), SMALL, 1);
    life.submit_one(10_000);
    for write in &held.take() {
        land(write);
    }
    drop(life);
    let path = dir.path().join(file_name(1));
    assert!(pages_not_on_disk(&path).unwrap() > 0, "the record is only in the page cache");
    let life = LogRun::on_device(dir.path(), &plain_mode(), SMALL, 1);
    assert_eq!(life.history.len(), 1, "recovery found the record");
    let (_, path) = segment::list(dir.path()).unwrap().remove(0);
    assert_eq!(pages_not_on_disk(&path).unwrap(), 0, "the record is on the disk now");
}

/// Before, every start began a new segment and kept the old one at its full size. Each restart took 64 MiB,
/// until the disk was full.
#[test]
fn a_restart_with_one_write_takes_only_a_few_blocks() {
    let dir = memory_dir();
    let mode = mode(LogIo::Pwrite, LogSync::None);
    let bytes = || -> u64 { contents(dir.path()).values().map(|bytes| bytes.len() as u64).sum() };
    for restart in 1..=500 {
        let mut life = LogRun::on_device(dir.path(), &mode, SMALL, 1);
        assert_eq!(life.history.len() as u64, restart - 1);
        life.commit_one(100);
        drop(life);
        assert!(bytes() <= 2 * SMALL + restart * 2 * BLOCK as u64, "{} bytes after {restart} restarts", bytes());
    }
}

/// A server must start even if its disk is nearly full, because it can free space only while it runs.
#[test]
fn the_first_segment_of_a_life_is_smaller_if_the_disk_is_nearly_full() {
    let dir = tempdir();
    let sim_disk = SimulatedDisk::new(dir.path(), 1);
    sim_disk.set_free_space(1 << 20);
    let mut factory = segment_factory(&LogOptions { files: Arc::new(sim_disk), ..log_options(dir.path(), SMALL) });
    assert_eq!(factory.make(1, 8 << 20).unwrap().header.size, 1 << 20);
    assert!(factory.make(2, 8 << 20).is_err(), "later segments always have the full size");
}

/// Nothing frees space for a tool that writes a log. So the tool stops with an error, where a server waits and
/// tries again.
#[test]
fn a_tool_that_writes_a_log_gets_an_error_if_the_disk_is_full() {
    let dir = tempdir();
    let recovered = read_back(dir.path()).unwrap().1;
    let sim_disk = SimulatedDisk::new(dir.path(), 1);
    sim_disk.set_free_space(0);
    let options = LogOptions { files: Arc::new(sim_disk), ..log_options(dir.path(), SMALL) };
    let (mut log, ready) = open_log(&options, Device::open(&options.mode).unwrap(), &recovered);
    log.group.append_encoded(Zxid(1), b"a transaction", NOW);
    let error = log.flush_blocking(&ready).unwrap_err();
    assert!(matches!(error, StorageError::Full { .. }), "{error}");
}

#[test]
#[expect(clippy::disallowed_methods, reason = "a scope would wait for a thread that hangs")]
fn a_blocking_flush_writes_a_batch_that_is_not_due_yet() {
    for (group_commit_delay, appended_at) in [(Duration::from_secs(3600), Duration::ZERO), (Duration::ZERO, NOW)] {
        let dir = tempdir();
        let recovered = read_back(dir.path()).unwrap().1;
        let options = LogOptions { group_commit_delay, ..log_options(dir.path(), SMALL) };

        // The flush has its own thread, so that the test fails instead of hanging.
        let (done, flushed) = channel();
        let writer = std::thread::spawn(move || {
            let (mut log, ready) = open_log(&options, Device::open(&options.mode).unwrap(), &recovered);
            log.group.append_encoded(Zxid(1), b"a transaction", appended_at);
            log.flush_blocking(&ready).unwrap();
            done.send(log.counters().records).unwrap();
        });

        let durable_records = flushed.recv_timeout(Duration::from_secs(60));
        assert_eq!(durable_records, Ok(1), "with a delay of {group_commit_delay:?}");
        writer.join().unwrap();
    }
}
