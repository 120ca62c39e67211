//! Shared code of the log tests: [`LogRun`] runs a log on a real device or on [`ManualDisk`], and other functions
//! inspect the files that the log leaves.
//!
//! A *life* is one run of a log: recovery, then appends, then a crash or a normal end. Every record of a life
//! differs from all records of other lives, even from those with the same zxid. So a test notices when a
//! dropped record comes back. Zxids count from 1 without gaps: the record with zxid `z` is `history[z - 1]`.
//!
//! **Invariants**: nothing here sleeps or reads a clock. A life that waits for a segment is woken up by the
//! log. All directories are on the file system of the build. It must be a real one, because the tests include
//! direct I/O and syncs.

#![allow(dead_code, reason = "each test binary uses its part")]

use corral_engine::disk::device::Device;
use corral_engine::disk::files::real;
use corral_engine::disk::{BlockSize, Completion, Disk, LogIo, LogSync, Write, WriteMode, WriteTimes};
use corral_engine::history::restore::{Restored, restore};
use corral_engine::snapshot::format::Compression;
use corral_engine::snapshot::writer::{SnapshotOptions, take};
use corral_engine::txnlog::chain::BatchRef;
use corral_engine::txnlog::format::{Batch, BatchHeader, FIRST_BATCH, SegmentHeader};
use corral_engine::txnlog::segment_factory::SegmentFactory;
use corral_engine::txnlog::{Durable, GroupCommit, Log, LogOptions, Position, Recovered, recover_after, segment};
use corral_engine::{StorageError, Tree};
use corral_proto::{Jute, SessionId, Txn, TxnEntry, TxnHeader, Xid, Zxid};
use parking_lot::RwLock;
use rand::rngs::SmallRng;
use rand::{Rng, RngExt, SeedableRng};
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;
use tempfile::TempDir;

/// The time that the tests pass to the log. No test waits for time to pass.
pub(crate) const NOW: Duration = Duration::from_secs(1);

/// The block size of the logs in these tests, unless a test sets another one.
pub(crate) const BLOCK: usize = BlockSize::DEFAULT.bytes();

/// The longest wait for a new segment. It is far longer than any disk needs for a small segment, so only a lost
/// wake-up exceeds it.
const SEGMENT_MADE_MAX: Duration = Duration::from_secs(60);

pub(crate) fn tempdir() -> TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

/// A new temporary directory in memory if possible. It is for tests that simulate the disk or corrupt files themselves,
/// and so decide what is durable.
pub(crate) fn memory_dir() -> TempDir {
    let memory = Path::new("/dev/shm");
    if memory.is_dir() { tempfile::tempdir_in(memory).unwrap() } else { tempdir() }
}

/// A random generator with the same seed in every run. `CORRAL_TEST_SEED=… cargo test` sets another seed.
pub(crate) fn seeded() -> SmallRng {
    let seed = option_env!("CORRAL_TEST_SEED").map_or(1, |seed| seed.parse().unwrap());
    eprintln!("CORRAL_TEST_SEED={seed}");
    SmallRng::seed_from_u64(seed)
}

/// The mode that works everywhere. On [`ManualDisk`], the test itself decides when a write is durable.
pub(crate) fn plain_mode() -> WriteMode {
    mode(LogIo::Pwrite, LogSync::Fdatasync)
}

pub(crate) fn mode(io: LogIo, sync: LogSync) -> WriteMode {
    WriteMode { io, sync, block: BlockSize::DEFAULT, why: String::new() }
}

/// Calls `then` with the record that has this zxid and `len` bytes of data. `life` and `cxid` make it different
/// from the records of other lives and other logs.
fn with_entry<T>(life: u32, cxid: i32, zxid: i64, len: usize, then: impl FnOnce(&TxnEntry<'_>) -> T) -> T {
    let mut data = vec![0; len];
    SmallRng::seed_from_u64(u64::from(life) << 32 | zxid as u64).fill_bytes(&mut data);
    let header = TxnHeader { session: SessionId(life.into()), cxid: Xid(cxid), zxid: Zxid(zxid), time_ms: 2 };
    then(&TxnEntry { header, txn: Txn::SetData { path: "/a", data: Some(&data), version: 3 }, digest: None })
}

/// The size of a record without its data, in bytes.
pub(crate) fn record_overhead() -> usize {
    with_entry(0, 1, 1, 0, |entry| entry.encoded_len())
}

/// The data length with which a single record makes a batch of exactly `blocks` blocks, with `slack` bytes of
/// padding.
pub(crate) fn data_len(blocks: usize, slack: usize) -> usize {
    blocks * BLOCK - slack - BatchHeader::LEN - corral_engine::txnlog::format::RECORD_HEAD - record_overhead()
}

/// The bytes of a batch with one record, as a log would write them at `at`. For batches that this log has never
/// written.
pub(crate) fn foreign_batch(
    zxid: i64,
    len: usize,
    salt: u64,
    at: Position,
    prev: BatchRef,
    durable: Position,
) -> Vec<u8> {
    let mut group = GroupCommit::new(Zxid(zxid - 1), BlockSize::DEFAULT, Duration::ZERO);
    with_entry(u32::MAX, 1, zxid, len, |entry| group.append(entry, NOW));
    group.take(NOW).unwrap().place(salt, at, prev.at, prev.crc, durable).bytes.to_vec()
}

/// A log in `dir` in [`plain_mode`], with one write in flight.
pub(crate) fn log_options(dir: &Path, segment_bytes: u64) -> LogOptions {
    LogOptions {
        files: real(),
        dir: dir.to_owned(),
        mode: plain_mode(),
        segment_bytes,
        pipeline_depth: 1,
        group_commit_delay: Duration::ZERO,
    }
}

pub(crate) fn segment_factory(options: &LogOptions) -> SegmentFactory {
    SegmentFactory::new(options, SmallRng::seed_from_u64(1))
}

/// Opens a log for appends. The receiver gets a message when a new segment is ready.
pub(crate) fn open_log<D: Disk>(options: &LogOptions, disk: D, recovered: &Recovered) -> (Log<D>, Receiver<()>) {
    let (wake, ready) = channel();
    // The receiver is already gone if the last segment becomes ready after the log was dropped.
    let wake = Arc::new(move || wake.send(()).unwrap_or(()));
    (Log::open(options, disk, recovered, wake).unwrap(), ready)
}

/// Runs one life that commits `count` records with `len` bytes of data, each in its own batch. Returns the whole
/// history.
pub(crate) fn write_log(dir: &Path, segment_bytes: u64, count: usize, len: usize) -> Vec<Vec<u8>> {
    let mut life = LogRun::on_device(dir, &plain_mode(), segment_bytes, 1);
    life.commit_many(count, len);
    life.end()
}

/// A tree that has applied one transaction, which opens a session.
pub(crate) fn tree_at(zxid: Zxid) -> Tree {
    let mut tree = Tree::new(1);
    let header = TxnHeader { session: SessionId(9), cxid: Xid(0), zxid, time_ms: 1 };
    tree.apply(&TxnEntry { header, txn: Txn::CreateSession { timeout_ms: 9000 }, digest: None }, None);
    tree
}

/// Writes a snapshot of `tree` to `dir`, and returns its path.
pub(crate) fn write_snapshot(dir: &Path, tree: &RwLock<Tree>) -> PathBuf {
    take(&snapshots_in(dir), tree, 0, &AtomicBool::new(false)).unwrap().unwrap().path
}

#[track_caller]
pub(crate) fn restored(snapshots: &Path, log: &Path) -> Restored {
    restore(snapshots, log, 1, |_| ()).unwrap()
}

/// Snapshots in `dir` without compression and as fast as possible.
pub(crate) fn snapshots_in(dir: &Path) -> SnapshotOptions {
    SnapshotOptions { files: real(), dir: dir.to_owned(), compression: Compression::None, rate_limit: 0 }
}

/// Recovers the log. Returns all records and the result of the recovery.
pub(crate) fn read_back(dir: &Path) -> Result<(Vec<Vec<u8>>, Recovered), StorageError> {
    read_back_after(dir, 0)
}

/// The same for a log whose first `from` records are in a snapshot. These records are empty in the result.
pub(crate) fn read_back_after(dir: &Path, from: usize) -> Result<(Vec<Vec<u8>>, Recovered), StorageError> {
    let mut records = vec![Vec::new(); from];
    let recovered = recover_after(dir, Zxid(from as i64), |record| {
        assert_eq!(record.entry.header.zxid.0, records.len() as i64 + 1, "the zxids in these tests have no gaps");
        records.push(record.bytes.to_vec());
    })?;
    assert_eq!(recovered.records, (records.len() - from) as u64);
    assert_eq!(recovered.last.0, records.len() as i64);
    Ok((records, recovered))
}

/// Returns true if this segment was closed where it begins.
pub(crate) fn is_closed_as_empty(path: &Path) -> bool {
    segment::parse_name(path).is_some_and(|(_, end)| end == Some(FIRST_BATCH))
}

/// Compares two histories. If they differ, it names the first difference and does not print megabytes of data.
#[track_caller]
pub(crate) fn assert_same(found: &[Vec<u8>], wanted: &[Vec<u8>], what: &str) {
    if let Some(at) = (0..found.len().max(wanted.len())).find(|at| found.get(*at) != wanted.get(*at)) {
        panic!("{what}: {} records instead of {}, the first difference is record {at}", found.len(), wanted.len());
    }
}

/// One run of a log, from its recovery to its end.
pub(crate) struct LogRun<D: Disk> {
    pub(crate) log: Log<D>,
    /// The records that recovery found, then the appended ones.
    pub(crate) history: Vec<Vec<u8>>,
    /// The number of records that were reported durable.
    pub(crate) durable: usize,
    /// The result of the recovery at the start of this life.
    pub(crate) recovered: Recovered,
    /// The cxid of every record. Logs with different records need different values.
    pub(crate) cxid: i32,
    depth: usize,
    id: u32,
    ready: Receiver<()>,
}

impl<D: Disk> LogRun<D> {
    /// Recovers the log in `dir` and opens it for appends.
    pub(crate) fn start(dir: &Path, disk: D, mode: &WriteMode, segment_bytes: u64, depth: usize) -> LogRun<D> {
        LogRun::after(dir, 0, disk, mode, segment_bytes, depth)
    }

    /// The same, with the first `from` records in a snapshot.
    pub(crate) fn after(
        dir: &Path,
        from: usize,
        disk: D,
        mode: &WriteMode,
        segment_bytes: u64,
        depth: usize,
    ) -> LogRun<D> {
        let (history, recovered) = read_back_after(dir, from).unwrap();

        let options = LogOptions { mode: mode.clone(), pipeline_depth: depth, ..log_options(dir, segment_bytes) };
        let (log, ready) = open_log(&options, disk, &recovered);

        let durable = history.len();
        // This number is different in each life, because every start creates a segment.
        let id = recovered.next_segment;
        LogRun { log, history, durable, recovered, cxid: 1, depth, id, ready }
    }

    /// Appends a record with `len` bytes of data to the open batch.
    pub(crate) fn append(&mut self, len: usize) {
        with_entry(self.id, self.cxid, self.history.len() as i64 + 1, len, |entry| {
            self.log.group.append(entry, NOW);
            self.history.push(entry.to_vec());
        });
    }

    /// Submits batches until nothing is left or `depth` writes are in flight. Waits for new segments if needed.
    pub(crate) fn submit(&mut self) {
        loop {
            self.log.submit(NOW, |_| ()).unwrap();
            if self.log.group.is_empty() || self.log.in_flight() == self.depth {
                return;
            }
            self.ready.recv_timeout(SEGMENT_MADE_MAX).expect("the log reports a new segment");
        }
    }

    /// Appends one record and submits it.
    pub(crate) fn submit_one(&mut self, len: usize) {
        self.append(len);
        self.submit();
    }

    /// Processes the completions from the disk. Returns what became durable.
    pub(crate) fn complete(&mut self) -> Result<Option<Durable>, StorageError> {
        let durable = self.log.complete(|_| ())?;
        if let Some(durable) = durable {
            let upto = durable.upto().0 as usize;
            assert!(upto > self.durable, "more appended records are durable");
            assert!(upto <= self.history.len(), "more appended records are durable");
            self.durable = upto;
        }
        Ok(durable)
    }

    /// Drops the log without a shutdown, and returns the history.
    pub(crate) fn end(self) -> Vec<Vec<u8>> {
        self.history
    }
}

impl LogRun<Device> {
    /// Starts with the device for `mode`.
    pub(crate) fn on_device(dir: &Path, mode: &WriteMode, segment_bytes: u64, depth: usize) -> LogRun<Device> {
        LogRun::start(dir, Device::open(mode).unwrap(), mode, segment_bytes, depth)
    }

    /// Waits for at least one write if any is in flight, then processes the completions.
    pub(crate) fn wait(&mut self) {
        if self.log.in_flight() > 0
            && let Device::Ring(ring) = self.log.disk()
        {
            ring.wait_for_write().unwrap();
        }
        self.complete().unwrap();
    }

    /// Submits and waits until all appended records are durable.
    pub(crate) fn settle(&mut self) {
        while !self.log.is_idle() {
            self.submit();
            self.wait();
        }
        assert_eq!(self.durable, self.history.len());
    }

    /// Appends one record and waits until it is durable.
    pub(crate) fn commit_one(&mut self, len: usize) {
        self.append(len);
        self.settle();
    }

    /// Commits `count` records, each in its own batch.
    pub(crate) fn commit_many(&mut self, count: usize, len: usize) {
        for _ in 0..count {
            self.commit_one(len);
        }
    }
}

/// A disk that does nothing by itself. The test decides which bytes reach the file, and when a write is
/// reported. It can outlive its log, as the kernel keeps the writes that a dead process has submitted.
#[derive(Clone, Default)]
pub(crate) struct ManualDisk(Rc<RefCell<HeldState>>);

#[derive(Default)]
struct HeldState {
    writes: VecDeque<Write>,
    done: Vec<Completion>,
}

impl Disk for ManualDisk {
    fn submit(&mut self, write: Write) {
        let block = BlockSize::MIN.bytes();
        assert!(write.offset.is_multiple_of(block as u64), "whole blocks");
        assert!(write.data.len().is_multiple_of(block), "whole blocks");
        assert_eq!(write.data.as_ptr() as usize % block, 0, "aligned memory");
        self.0.borrow_mut().writes.push_back(write);
    }

    fn has_completions(&self) -> bool {
        false
    }

    fn completions(&mut self, out: &mut Vec<Completion>) {
        out.append(&mut self.0.borrow_mut().done);
    }
}

impl ManualDisk {
    pub(crate) fn len(&self) -> usize {
        self.0.borrow().writes.len()
    }

    /// The held write with index `at`, in the order of submission.
    pub(crate) fn write(&self, at: usize) -> Write {
        self.0.borrow().writes[at].clone()
    }

    /// Takes out all held writes. They are lost, as in a crash, unless the test writes them itself.
    pub(crate) fn take(&self) -> Vec<Write> {
        self.0.borrow_mut().writes.drain(..).collect()
    }

    /// Loses the first held write. The others reach their files, but are not reported.
    pub(crate) fn lose_first(&self) {
        for write in &self.take()[1..] {
            land(write);
        }
    }

    /// Writes the held write `at` to its file and reports success.
    pub(crate) fn finish(&self, at: usize) {
        let write = self.0.borrow_mut().writes.remove(at).unwrap();
        land(&write);
        self.0.borrow_mut().done.push(Completion { token: write.token, result: Ok(()), took: WriteTimes::default() });
    }

    /// Reports that the held write `at` failed, and writes nothing.
    pub(crate) fn fail(&self, at: usize, errno: i32) {
        let write = self.0.borrow_mut().writes.remove(at).unwrap();
        let result = Err(io::Error::from_raw_os_error(errno));
        self.0.borrow_mut().done.push(Completion { token: write.token, result, took: WriteTimes::default() });
    }
}

/// Writes all bytes of `write` to its file.
pub(crate) fn land(write: &Write) {
    write.file.write_all_at(&write.data, write.offset).unwrap();
}

/// Writes only those blocks of `write` for which `reaches` returns true.
pub(crate) fn land_blocks(write: &Write, size: BlockSize, reaches: impl Fn(usize) -> bool) {
    let size = size.bytes();
    for (index, block) in write.data.chunks(size).enumerate().filter(|(index, _)| reaches(*index)) {
        write.file.write_all_at(block, write.offset + (index * size) as u64).unwrap();
    }
}

/// A batch that was found on the disk.
#[derive(Clone, Debug)]
pub(crate) struct FoundBatch {
    pub(crate) path: PathBuf,
    pub(crate) segment: u32,
    /// The offset in the file at which the batch begins.
    pub(crate) at: usize,
    pub(crate) block: BlockSize,
    pub(crate) header: BatchHeader,
    /// For each record, the offset of its head in the batch and the length of the record.
    pub(crate) heads: Vec<(usize, usize)>,
}

impl FoundBatch {
    /// The offset in the file at which its records end, without the padding.
    pub(crate) fn data_end(&self) -> usize {
        self.at + self.header.len as usize
    }

    /// The offset in the file at which the batch ends, including the padding.
    pub(crate) fn end(&self) -> usize {
        self.at + self.block.round_up(self.header.len as usize)
    }

    pub(crate) fn end_position(&self) -> Position {
        Position { segment: self.segment, offset: self.end() as u32 }
    }
}

/// All batches in the directory that are valid by themselves, even if they are not part of the history.
pub(crate) fn batches(dir: &Path) -> Vec<FoundBatch> {
    let mut found = Vec::new();
    for (number, path) in segment::list(dir).unwrap() {
        let bytes = fs::read(&path).unwrap();
        let header @ SegmentHeader { salt, block, .. } = SegmentHeader::decode(&bytes).unwrap();
        for at in (header.first_batch() as usize..bytes.len()).step_by(block.bytes()) {
            if let Ok(batch) = Batch::parse(&bytes[at..], salt, at as u32) {
                let heads = batch.entries().map(|(head, entry)| (head, entry.len())).collect();
                found.push(FoundBatch { path: path.clone(), segment: number, at, block, header: batch.header, heads });
            }
        }
    }
    found
}

/// The files in `dir` and in the directories below it.
pub(crate) fn contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let below = |path: PathBuf| {
        if path.is_dir() { contents(&path) } else { BTreeMap::from([(path.clone(), fs::read(&path).unwrap())]) }
    };
    paths.flat_map(below).collect()
}

pub(crate) fn copy(dir: &Path) -> TempDir {
    let copy = memory_dir();
    copy_into(dir, copy.path());
    copy
}

fn copy_into(from: &Path, to: &Path) {
    for entry in fs::read_dir(from).unwrap() {
        let path = entry.unwrap().path();
        let destination = moved(&path, to);
        if path.is_dir() {
            fs::create_dir(&destination).unwrap();
            copy_into(&path, &destination);
        } else {
            fs::copy(&path, &destination).unwrap();
        }
    }
}

/// The path of the same file in another directory.
pub(crate) fn moved(path: &Path, dir: &Path) -> PathBuf {
    dir.join(path.file_name().unwrap())
}

pub(crate) fn overwrite(path: &Path, at: usize, bytes: &[u8]) {
    fs::File::options().write(true).open(path).unwrap().write_all_at(bytes, at as u64).unwrap();
}

/// Flips the lowest bit of the byte at `at` in a file.
pub(crate) fn flip_in_file(path: &Path, at: usize) {
    let byte = fs::read(path).unwrap()[at];
    overwrite(path, at, &[byte ^ 1]);
}

/// Random bytes. A disk may return such bytes for a torn block.
pub(crate) fn garbage(rng: &mut SmallRng, len: usize) -> Vec<u8> {
    let mut bytes = vec![0; len];
    rng.fill_bytes(&mut bytes);
    bytes
}

/// Flips one random bit of the byte at `at`.
pub(crate) fn flip(bytes: &mut [u8], at: usize, rng: &mut SmallRng) {
    bytes[at] ^= 1 << rng.random_range(0..8);
}
