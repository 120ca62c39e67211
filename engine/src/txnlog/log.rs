//! Writes batches to the disk in order. This is the only place that says what is durable.
//!
//! The owner calls [`Log::submit`] after each append to [`Log::group`] and after each completed write, and
//! [`Log::complete`] to collect what the disk has completed. Up to `log.pipelineDepth` writes are in flight.
//! They may complete in any order, but [`Durable`] only moves when all earlier writes are done.
//!
//! When a part of the log on the disk is corrupt, the owner takes a snapshot and then discards that part. The snapshot
//! alone is not enough: the corrupt segment may still be written to, and a log must not end before its newest snapshot.
//! So the log first continues in a new segment, which begins with a mark ([`Log::renew`]). Once the snapshot is
//! durable, everything before the mark can go ([`Log::release`]).
//!
//! A write to a preallocated segment needs no free space, except where the file system copies on write, or shares the
//! blocks with a copy. If the disk is full then, the write waits and is repeated as a whole. That is safe because all
//! its bytes are still in memory, so nothing depends on what the page cache has kept of them.
//!
//! **Invariants**: a batch's position and predecessor are fixed when it is submitted; [`Durable`] values are
//! created only here, only from completed writes, and never decrease; after the first write that failed for another
//! reason than a full disk there are no new ones.
//!
//! **Not here**: how a batch is built ([`super::group`]), how a write reaches the device ([`crate::disk`]).

use super::allocator::{AllocationFailure, RETRY, SegmentAllocator, Wake};
use super::format::{FIRST_BATCH, Position, batch_crc, first_batch};
use super::full_segments::{DurablePart, FullSegments, Obsolete};
use super::group::{GroupCommit, PlacedBatch, SealedBatch};
use super::options::LogOptions;
use super::recovery::{Extent, Recovered};
use super::segment::{Segment, file_name};
use super::segment_factory::{Reserve, SegmentFactory};
use super::sync_barrier::SyncBarrier;
use super::sync_horizon::SyncHorizon;
use crate::disk::device::Device;
use crate::disk::durability::Durability;
use crate::disk::{Completion, Disk, LogIo, LogSync, Write};
use crate::error::StorageError;
use crate::histogram::Histogram;
use corral_proto::Zxid;
use std::cmp::Ordering;
use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::mpsc::Receiver;
use std::time::Duration;

/// Proof that every transaction up to this one is on the disk. Only a completed write creates one. With
/// `log.sync=none`, a power loss can still undo that write until the next [`SyncBarrier::sync`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Durable(Zxid);

impl Durable {
    /// For simulations with their own disk.
    #[cfg(feature = "simulated")]
    pub fn simulated(upto: Zxid) -> Durable {
        Durable(upto)
    }

    pub fn upto(self) -> Zxid {
        self.0
    }
}

/// Counters of the log since the server started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogCounters {
    /// Transactions that became durable.
    pub records: u64,
    /// Batches that became durable. Each batch is one write.
    pub batches: u64,
    /// Bytes of the encoded transactions.
    pub record_bytes: u64,
    /// Bytes written for them, including heads, headers and padding.
    pub written_bytes: u64,
    /// How often a segment was needed and none was ready.
    pub segment_waits: u64,
    pub segment_failures: u64,
    /// Segments that were taken into use.
    pub segments: u64,
}

/// Histograms of the log's writes since the server started.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LogHistograms {
    /// Time of each write at the device, in ns ([`crate::disk::WriteTimes::write`]).
    pub write: Histogram,
    /// Time of each sync after a write, in ns, in the modes that have a separate sync
    /// ([`crate::disk::WriteTimes::flush`]).
    pub flush: Histogram,
    pub batch_records: Histogram,
    /// Bytes per batch, including padding.
    pub batch_bytes: Histogram,
    /// Time that batches waited for a segment, in ns.
    pub segment_wait: Histogram,
}

/// The log of one server. It belongs to the thread that owns the device.
pub struct Log<D: Disk> {
    /// Collects appended transactions into batches.
    pub group: GroupCommit,
    dir: PathBuf,
    disk: D,
    allocator: SegmentAllocator,
    depth: usize,
    current: Option<Current>,
    end: Position,
    end_crc: u32,
    durable_to: Position,
    durable: Zxid,
    /// The last transaction that has a position in the log.
    placed: Zxid,
    in_flight: VecDeque<InFlight>,
    /// The last error of the writes that had no space, until all of them are done.
    write_failure: Option<AllocationFailure>,
    next_token: u64,
    replayed: u64,
    /// When a batch began to wait for a segment.
    waiting: Option<Duration>,
    renewal: Renewal,
    full: FullSegments,
    sync_horizon: SyncHorizon,
    barrier: SyncBarrier,
    /// Counts the full segments that [`Log::find_missing`] has checked.
    checked_segments: usize,
    poisoned: Option<PathBuf>,
    counters: LogCounters,
    histograms: LogHistograms,
    completions: Vec<Completion>,
}

/// What happens to the files of released segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Released {
    /// New segments reuse them, if possible.
    Reused,
    /// They are deleted, because some are corrupt.
    Deleted,
    Kept,
}

/// Number of full segments that [`Log::find_missing`] checks in one call.
const SEGMENTS_PER_CHECK: usize = 16;

/// Upper bound for writes in flight. It is 1 where a cache reports a failed sync only once per descriptor: the page
/// cache, or that of the program or host that stores the files. Of two syncs in flight, the second could succeed
/// although the first lost its data.
fn depth(options: &LogOptions) -> usize {
    let is_cached = match (options.mode.io, options.mode.sync) {
        (LogIo::UringBuffered, sync) => sync != LogSync::None,
        (LogIo::UringDirect, LogSync::Fdatasync | LogSync::Fsync) => Durability::of(&options.dir).only_syncs.is_some(),
        _ => false,
    };
    if is_cached { 1 } else { options.pipeline_depth }
}

struct Current {
    segment: Segment,
    /// The last transaction before this segment.
    after: Zxid,
    at: u32,
}

/// Progress of [`Log::renew`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Renewal {
    None,
    Wanted,
    /// The mark was submitted. It follows this transaction and ends at this position.
    Marked(Zxid, Position),
}

impl Current {
    fn extent(&self) -> Extent {
        Extent { after: Some(self.after), bytes: self.at.into() }
    }
}

struct InFlight {
    write: Write,
    state: WriteState,
    /// When the write was handed to the disk for the first time.
    since: Duration,
    end: Position,
    last: Zxid,
    records: u32,
    record_bytes: u64,
    written_bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WriteState {
    /// The disk has it.
    Submitted,
    /// The disk was full. It waits to be repeated.
    Refused,
    /// The disk has it again.
    Repeated,
    Done,
}

impl<D: Disk> Log<D> {
    /// Continues the log at the recovered end, in a new segment. Another thread calls `wake` when a segment
    /// that the log waits for is ready.
    pub fn open(options: &LogOptions, disk: D, recovered: &Recovered, wake: Wake) -> Result<Log<D>, StorageError> {
        let mut recovered = recovered.clone();
        let mut factory = SegmentFactory::new(options, rand::make_rng());
        factory.resume(&mut recovered)?;
        let allocator =
            SegmentAllocator::start(factory, &options.dir, options.segment_bytes, recovered.next_segment, wake)?;
        Ok(Log::with_allocator(options, disk, &recovered, allocator))
    }

    /// Continues the log at the recovered end, with segments from `allocator`. Its factory must have adopted the
    /// recovered segments already.
    pub fn with_allocator(
        options: &LogOptions,
        disk: D,
        recovered: &Recovered,
        mut allocator: SegmentAllocator,
    ) -> Log<D> {
        allocator.first_batch = first_batch(options.mode.block);
        Log {
            group: GroupCommit::new(recovered.last, options.mode.block, options.group_commit_delay),
            dir: options.dir.clone(),
            depth: depth(options).min(disk.depth_max()),
            disk,
            allocator,
            current: None,
            end: recovered.end,
            end_crc: recovered.end_crc,
            durable_to: recovered.end,
            durable: recovered.last,
            placed: recovered.last,
            in_flight: VecDeque::new(),
            write_failure: None,
            next_token: 0,
            replayed: recovered.records,
            waiting: None,
            renewal: Renewal::None,
            full: FullSegments::of(recovered),
            sync_horizon: recovered.reach.clone(),
            barrier: SyncBarrier::new(options, recovered),
            checked_segments: 0,
            poisoned: None,
            counters: LogCounters::default(),
            histograms: LogHistograms::default(),
            completions: Vec::new(),
        }
    }

    /// The device, for the thread that sleeps in it.
    pub fn disk(&mut self) -> &mut D {
        &mut self.disk
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The barrier to pass before a file that depends on this log becomes durable.
    pub fn barrier(&self) -> &SyncBarrier {
        &self.barrier
    }

    /// Everything before this position survives a power loss, in every mode.
    fn synced_to(&self) -> Position {
        self.barrier.synced().unwrap_or(self.durable_to)
    }

    pub fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// Returns true if everything appended is durable.
    pub fn is_idle(&self) -> bool {
        self.in_flight.is_empty() && self.group.is_empty()
    }

    pub fn counters(&self) -> LogCounters {
        LogCounters { segment_failures: self.allocator.failures(), ..self.counters }
    }

    pub fn histograms(&self) -> &LogHistograms {
        &self.histograms
    }

    /// When [`Log::submit`] must be called again even if nothing else happens.
    pub fn deadline(&self) -> Option<Duration> {
        // A blocking write completes inside `submit` and causes no wake-up.
        let batch = if self.disk.has_completions() || self.can_mark() {
            Some(Duration::ZERO)
        } else if self.waiting.is_none() && self.in_flight.len() < self.depth {
            self.group.due()
        } else {
            None
        };

        let is_refused = |write: &InFlight| write.state == WriteState::Refused;
        let retry = match &self.write_failure {
            Some(write_failure) if self.in_flight.iter().any(is_refused) => Some(write_failure.retry_at),
            _ => None,
        };

        batch.into_iter().chain(retry).chain(self.allocator.deadline()).min()
    }

    /// Why a write had no space, or else why the last segment could not be created. `None` once that works again.
    /// Without another segment, batches are still written while there is space ([`Log::free_bytes`]), then they wait.
    /// The log retries on its own.
    pub fn shortage(&self) -> Option<&AllocationFailure> {
        self.write_failure.as_ref().or(self.allocator.shortage())
    }

    /// Bytes that can be written before another segment must be created.
    pub fn free_bytes(&self) -> u64 {
        let current = self.current.as_ref().map_or(0, |current| current.segment.header.size - u64::from(current.at));
        current + self.allocator.free_bytes()
    }

    /// Returns true if a batch waits for a segment or for space.
    pub fn is_waiting(&self) -> bool {
        self.waiting.is_some() || self.write_failure.is_some()
    }

    /// Since when the oldest batch waits, for its write or for a segment. `None` if nothing waits.
    pub fn waits_since(&self) -> Option<Duration> {
        let oldest_write = self.in_flight.front().map(|write| write.since);
        oldest_write.into_iter().chain(self.waiting).min()
    }

    /// Returns true if nothing can be written now: there is no space left, and the next segment could not be
    /// created.
    pub fn is_full(&self) -> bool {
        self.shortage().is_some() && (self.is_waiting() || self.free_bytes() == 0)
    }

    /// Submits due batches to the disk, up to the allowed number in flight. `each` sees every batch before it is
    /// written, in order. Returns [`StorageError::Poisoned`] after a failed write.
    pub fn submit(&mut self, now: Duration, mut each: impl FnMut(&PlacedBatch)) -> Result<(), StorageError> {
        if let Some(path) = &self.poisoned {
            return Err(StorageError::Poisoned { path: path.clone() });
        }

        self.retry_refused(now);
        self.allocator.poll(now);

        if self.renewal == Renewal::Wanted {
            self.allocator.await_one(0);
        }
        if self.can_mark() {
            let mark = self.group.mark(self.placed);
            if self.next_segment(mark.padded_len(), now) {
                self.write(mark, now, &mut each);
                self.renewal = Renewal::Marked(self.placed, self.end);
            }
        }

        while self.in_flight.len() < self.depth {
            let Some(batch) = self.group.take(now) else {
                if self.in_flight.is_empty() {
                    self.allocator.pause();
                }
                return Ok(());
            };
            if !self.ensure_capacity(batch.padded_len(), now) {
                self.group.put_back(batch);
                return Ok(());
            }
            self.write(batch, now, &mut each);
        }
        Ok(())
    }

    /// Hands the writes to the disk again that had no space, if it is time.
    fn retry_refused(&mut self, now: Duration) {
        let Some(write_failure) = &mut self.write_failure else { return };
        if now < write_failure.retry_at {
            return;
        }

        write_failure.retry_at = now + RETRY;
        for refused in self.in_flight.iter_mut().filter(|write| write.state == WriteState::Refused) {
            refused.state = WriteState::Repeated;
            self.disk.submit(refused.write.clone());
        }
    }

    /// Hands a batch to the disk, at the end of the current segment, which has space for it.
    fn write(&mut self, batch: SealedBatch, now: Duration, mut each: impl FnMut(&PlacedBatch)) {
        assert!(self.poisoned.is_none(), "nothing is written after a failed write");
        assert!(self.in_flight.len() < self.depth, "the pipeline has room for another write");

        let synced_to = self.synced_to();
        let len = batch.padded_len();
        let current = self.current.as_mut().expect("there is a segment with room");
        let at = Position { segment: current.segment.header.number, offset: current.at };
        assert!(at >= self.end, "a batch never overwrites an earlier one");
        let block = current.segment.header.block.bytes();
        assert!(len.is_multiple_of(block) && (at.offset as usize).is_multiple_of(block), "a batch fills whole blocks");

        let placed = batch.place(current.segment.header.salt, at, self.end, self.end_crc, synced_to);
        assert_eq!(placed.header.prev_last, self.placed, "batches are written in order, without a gap");
        assert_eq!(placed.bytes.len(), len, "a batch has the length that was reserved for it");

        self.end_crc = batch_crc(&placed.bytes);
        current.at += len as u32;
        assert!(u64::from(current.at) <= current.segment.header.size, "a batch ends in the segment in which it begins");
        self.end = Position { offset: current.at, ..at };
        self.allocator.record_usage(current.at.into(), current.segment.header.size, len as u64);
        self.sync_horizon.add(self.placed, at.segment, placed.header.len.into());
        self.placed = placed.header.last;
        each(&placed);

        let record_bytes = placed.record_bytes();
        let write = Write {
            token: self.next_token,
            file: current.segment.file.clone(),
            offset: u64::from(at.offset),
            data: placed.bytes,
        };
        self.in_flight.push_back(InFlight {
            write: write.clone(),
            state: WriteState::Submitted,
            since: now,
            end: self.end,
            last: placed.header.last,
            records: placed.header.count,
            record_bytes,
            written_bytes: len as u64,
        });
        self.disk.submit(write);
        self.next_token += 1;
    }

    /// Makes sure that the current segment has `len` bytes left, and switches to the next segment if needed.
    /// Returns false if no segment is ready.
    fn ensure_capacity(&mut self, len: usize, now: Duration) -> bool {
        if let Some(current) = &self.current
            && u64::from(current.at) + len as u64 <= current.segment.header.size
        {
            return true;
        }
        self.next_segment(len, now)
    }

    /// Switches to the next segment, which must have space for `len` bytes. Returns false if none is ready.
    fn next_segment(&mut self, len: usize, now: Duration) -> bool {
        let Some(segment) = self.allocator.take(len) else {
            if self.waiting.is_none() {
                self.counters.segment_waits += 1;
                self.waiting = Some(now);
            }
            return false;
        };

        if let Some(since) = self.waiting.take() {
            self.histograms.segment_wait.time(now - since);
            tracing::debug!(waited_ms = (now - since).as_millis() as u64, "a log segment became ready");
        }
        self.counters.segments += 1;

        let before = self.current.as_ref().map(|current| current.segment.header.number);
        assert!(before < Some(segment.header.number), "the log goes on in a later segment");
        let at = segment.header.first_batch();
        let full = self.current.replace(Current { segment, after: self.placed, at });
        // All transactions with a position are before the new segment. The batch that waits for it has none
        // yet.
        if let Some(full) = full {
            self.full.add(full.segment.header.number, full.segment.path.clone(), self.placed, full.extent());
        }
        true
    }

    /// Continues in a new segment as soon as one is ready, even if there is nothing to log. Until then, the log
    /// goes on where it is.
    pub fn renew(&mut self) {
        self.renewal = Renewal::Wanted;
        self.allocator.await_one(0);
    }

    /// The last transaction before the segment that [`Log::renew`] has begun. `None` until that segment begins with
    /// a durable mark.
    pub fn renewed_after(&self) -> Option<Zxid> {
        match self.renewal {
            Renewal::Marked(after, end) if end <= self.durable_to => Some(after),
            _ => None,
        }
    }

    fn can_mark(&self) -> bool {
        self.renewal == Renewal::Wanted && self.in_flight.len() < self.depth && self.allocator.free_bytes() > 0
    }

    /// The numbers of all segments that hold a part of the log.
    pub fn segment_numbers(&self) -> Vec<u32> {
        let current = self.current.as_ref().map(|current| current.segment.header.number);
        self.full.numbers().chain(current).collect()
    }

    /// The full segments from number `from` on that a durable batch in a later segment follows, and the number after
    /// them. `None` if the log has not moved past segment `from` yet.
    pub fn finished_segments(&self, from: u32) -> Option<(Vec<PathBuf>, u32)> {
        let next = self.synced_to().segment;
        (from < next).then(|| (self.full.paths_in(from..next), next))
    }

    /// Everything that is durable, oldest first, for readers that check it.
    pub fn durable_parts(&self) -> Vec<DurablePart> {
        let current = self.current.as_ref().map(|Current { segment, at, .. }| DurablePart {
            number: segment.header.number,
            path: segment.path.clone(),
            end: *at,
        });

        let Position { segment, offset } = self.durable_to;
        let durable = |part: DurablePart| match part.number.cmp(&segment) {
            Ordering::Less => part,
            Ordering::Equal => DurablePart { end: part.end.min(offset), ..part },
            Ordering::Greater => DurablePart { end: FIRST_BATCH, ..part },
        };
        self.full.parts().chain(current).map(durable).collect()
    }

    /// The oldest transaction after which a learner can be sent the log on the disk when that may be at most `limit`
    /// bytes. `None` if there is none.
    pub fn oldest_start_within(&self, limit: u64) -> Option<Zxid> {
        self.sync_horizon.oldest_within(limit)
    }

    /// The segment at `path` is corrupt and stays where it is, so learners are sent nothing from before its end.
    pub fn leave(&mut self, path: &Path) {
        if let Some(last) = self.full.last_in(path) {
            self.sync_horizon.begin_after(last);
        }
    }

    /// The last transaction and the size in bytes of each full segment, oldest first.
    pub fn segment_sizes(&self) -> Vec<(Zxid, u64)> {
        self.full.sizes()
    }

    /// The same without the last ones, which [`Log::release`] keeps because no durable batch follows them.
    pub fn releasable_segment_sizes(&self) -> Vec<(Zxid, u64)> {
        let mut sizes = self.full.sizes();
        sizes.truncate(self.full.numbers().take_while(|number| *number < self.durable_to.segment).count());
        sizes
    }

    /// The number of transactions that recovery has replayed after the snapshot.
    pub fn replayed(&self) -> u64 {
        self.replayed
    }

    /// Makes new segments leave this much space free from now on. With `drops_spares`, also deletes the files that wait
    /// for reuse.
    pub fn leave_free(&mut self, reserve: Reserve, drops_spares: bool) {
        self.allocator.leave_free(reserve, drops_spares);
    }

    /// Tries at once to create a segment that has lacked space.
    pub fn retry_allocation(&mut self) {
        self.allocator.retry_soon();
    }

    /// Bytes of the full segments that hold a transaction after `after`.
    pub fn bytes_after(&self, after: Zxid) -> u64 {
        self.full.bytes_after(after)
    }

    /// The used bytes of the current segment, if it holds a transaction after `after`. Otherwise 0.
    pub fn current_bytes_after(&self, after: Zxid) -> u64 {
        self.current.as_ref().filter(|_| self.placed > after).map_or(0, |current| current.at.into())
    }

    /// About the bytes of the transactions after `after`, without padding as far as that is known.
    pub fn record_bytes_after(&self, after: Zxid) -> u64 {
        self.sync_horizon.bytes_after(after).unwrap_or_else(|| self.bytes_after(after))
    }

    /// Returns true if the segment at `path` is full and holds nothing after `upto`.
    pub fn is_covered(&self, path: &Path, upto: Zxid) -> bool {
        self.full.last_in(path).is_some_and(|last| last <= upto)
    }

    /// Releases the segments that are not needed any more because a snapshot that is kept holds everything up
    /// to `upto`. A segment stays as long as nothing after it is durable. The remaining log must begin with a
    /// durable batch: otherwise a torn first batch would look like corruption.
    pub fn release(&mut self, upto: Zxid, files: Released) {
        // The beginning of an epoch is never logged, so without writes several epochs may begin after the last
        // transaction here.
        let is_durable = upto.counter() == 0 || upto <= self.durable;
        assert!(is_durable, "{upto} is in a snapshot before it is durable here, up to {}", self.durable);

        let Obsolete { mut recycle, mut delete } = self.full.obsolete(upto, self.synced_to().segment);
        self.full.forget(recycle.len(), delete.len());
        let first = self.full.extents().chain(self.current.as_ref().map(Current::extent)).next();
        if let Some(after) = first.and_then(|extent| extent.after) {
            self.sync_horizon.begin_after(after);
        }

        if files == Released::Deleted {
            delete.append(&mut recycle);
        }
        if files != Released::Kept && recycle.len() + delete.len() > 0 {
            self.allocator.release(recycle, delete);
            self.allocator.retry_soon();
        }
    }

    /// Has the next segment prepared at once, and not in step with the log. For measurements that need a quiet disk
    /// afterwards.
    pub fn prepare_now(&mut self) {
        self.allocator.hurry();
    }

    /// Looks for segments that another program has deleted or moved away, and returns one. A restart would lack what is
    /// in it, so it must be replaced like a corrupt one. Each call looks for the newest segment and a few of the others
    /// in turn, so that the time of a call does not grow with the log.
    pub fn find_missing(&mut self, now: Duration) -> Option<PathBuf> {
        self.allocator.poll(now);
        self.allocator.replace_missing();

        let current = self.current.as_ref().map(|current| current.segment.path.as_path());
        let mut paths = self.full.some_paths(self.checked_segments, SEGMENTS_PER_CHECK).chain(current);
        let missing = paths.find(|path| matches!(path.try_exists(), Ok(false))).map(Path::to_owned);
        self.checked_segments = self.checked_segments.wrapping_add(SEGMENTS_PER_CHECK);
        missing
    }

    /// Collects completed writes. Returns the new durable zxid if it moved. `each` gets the time of every completed
    /// write. Returns the error of the first write or sync that failed, and then [`StorageError::Poisoned`]. The error
    /// is final: nothing is reported as durable afterwards, not even earlier writes. A full disk is no error
    /// ([`Log::shortage`]).
    pub fn complete(&mut self, mut each: impl FnMut(Duration)) -> Result<Option<Durable>, StorageError> {
        if let Some(path) = &self.poisoned {
            return Err(StorageError::Poisoned { path: path.clone() });
        }
        self.barrier.check()?;

        let mut completions = std::mem::take(&mut self.completions);
        self.disk.completions(&mut completions);
        for completion in completions.drain(..) {
            self.on_completion(completion, &mut each)?;
        }
        self.completions = completions;

        let is_retrying = |write: &InFlight| matches!(write.state, WriteState::Refused | WriteState::Repeated);
        if self.write_failure.is_some() && !self.in_flight.iter().any(is_retrying) {
            self.write_failure = None;
        }

        let durable = self.advance_durable();
        if cfg!(debug_assertions) {
            self.check_invariants();
        }
        Ok(durable)
    }

    fn check_invariants(&self) {
        assert!(self.durable <= self.placed, "only what was written is durable");
        assert!(self.placed <= self.group.last(), "only what was appended is written");
        assert!(self.in_flight.iter().is_sorted_by_key(|write| write.end), "the writes in flight are in log order");

        let (last, end) =
            self.in_flight.back().map_or((self.durable, self.durable_to), |write| (write.last, write.end));
        assert_eq!(last, self.placed, "each written transaction is durable or in flight");
        assert_eq!(end, self.end, "the log ends with its newest write");

        if self.in_flight.iter().any(|write| write.state == WriteState::Refused) {
            assert!(self.write_failure.is_some(), "a write that had no space is scheduled to be repeated");
        }
        if self.is_idle() {
            assert_eq!(self.durable, self.group.last(), "an idle log has made every transaction durable");
        }
    }

    /// Records the result of one write. Any failure other than a full disk poisons the log.
    fn on_completion(&mut self, completion: Completion, mut each: impl FnMut(Duration)) -> Result<(), StorageError> {
        let write = self.in_flight.iter_mut().find(|write| write.write.token == completion.token);
        let write = write.expect("a write completes once");
        assert!(matches!(write.state, WriteState::Submitted | WriteState::Repeated), "the disk had this write");

        if let Err(source) = completion.result {
            let path = self.dir.join(file_name(write.end.segment));
            let error = StorageError::io("write the log", &path)(source);
            if !matches!(error, StorageError::Full { .. }) {
                self.poisoned = Some(path);
                return Err(error);
            }

            write.state = WriteState::Refused;
            // The first time, it is repeated at once: there may have been space for a part of it.
            let retry_at = self.write_failure.as_ref().map_or(Duration::ZERO, |failure| failure.retry_at);
            self.write_failure = Some(AllocationFailure { error, bytes: write.written_bytes, retry_at });
            return Ok(());
        }

        write.state = WriteState::Done;
        self.histograms.write.time(completion.took.write);
        if let Some(flush) = completion.took.flush {
            self.histograms.flush.time(flush);
        }
        each(completion.took.total());
        Ok(())
    }

    /// Moves the durable end up to the oldest incomplete write. Returns the new durable zxid if it moved.
    fn advance_durable(&mut self) -> Option<Durable> {
        assert!(self.poisoned.is_none(), "nothing becomes durable after a failed write");

        let before = self.durable;
        while self.in_flight.front().is_some_and(|write| write.state == WriteState::Done) {
            let write = self.in_flight.pop_front().expect("looked at just now");
            assert!(write.last >= self.durable, "the durable zxid never decreases");
            assert!(write.end > self.durable_to, "each write advances the durable position");
            self.durable = write.last;
            self.durable_to = write.end;
            self.barrier.advance(write.end);

            self.counters.records += u64::from(write.records);
            self.counters.batches += 1;
            self.counters.record_bytes += write.record_bytes;
            self.counters.written_bytes += write.written_bytes;
            if write.records > 0 {
                self.histograms.batch_records.record(write.records.into());
            }
            self.histograms.batch_bytes.record(write.written_bytes);
        }

        (self.durable > before).then_some(Durable(self.durable))
    }
}

impl Log<Device> {
    /// Writes everything that was appended and blocks until it is durable. For callers without other work. `ready` must
    /// receive a message for each call of `wake` ([`Log::open`]). The group commit delay does not apply. A full disk is
    /// an error, because this call does not wait for space.
    pub fn flush_blocking(&mut self, ready: &Receiver<()>) -> Result<(), StorageError> {
        // No time passes in this loop, so an open batch might never become due.
        self.group.seal();

        while !self.is_idle() {
            self.submit(Duration::ZERO, |_| ())?;
            if let Some(error) = self.allocator.take_failure() {
                return Err(error);
            }

            if self.in_flight.is_empty() {
                ready.recv().expect("a log that waits for a segment is woken");
            } else {
                match &mut self.disk {
                    Device::Ring(ring) if !ring.has_completions() => {
                        ring.wait_for_write().map_err(StorageError::io("wait for a write to", &self.dir))?;
                    }
                    Device::Ring(_) => {}
                    Device::Pwrite(pwrite) => pwrite.wait_for_write(),
                }
            }

            self.complete(|_| ())?;
            if let Some(write_failure) = self.write_failure.take() {
                self.poisoned = Some(self.dir.join(file_name(self.end.segment)));
                return Err(write_failure.error);
            }
        }
        Ok(())
    }
}
