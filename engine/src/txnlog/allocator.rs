//! Prepares the next segment before it is needed. Segments are requested from a [`SegmentMaker`], which has a thread of
//! its own or is stepped by a simulation.
//!
//! The log reports how much of the active segment it has used. The maker zero-fills the next one in proportion, and
//! deletes old files in between.
//!
//! **Invariants**: one segment is requested at a time; a failed request is retried.
//!
//! **Not here**: how a segment is created ([`super::segment_factory`]), how much of it is due
//! (`super::preparation`), when one is needed ([`super::log`]).

#![expect(clippy::disallowed_methods, reason = "the thread that prepares segments is part of the engine's I/O")]

use super::format::FIRST_BATCH;
use super::preparation::{STEP, Share};
use super::segment::{SEGMENT_BYTES_MAX, Segment};
use super::segment_factory::{Reserve, SegmentFactory};
use crate::coverage::Probe;
use crate::disk::{removal, round_up};
use crate::error::StorageError;
use crossbeam::channel::{Receiver, RecvTimeoutError, Sender, bounded, unbounded};
use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

enum Job {
    /// Begins a segment. The file of one that was too small may be used for it.
    Make {
        number: u32,
        size: u64,
        used: Share,
        too_small: Option<PathBuf>,
    },
    /// The log has used this much of the segment in use.
    Used(Share),
    /// The log waits for a segment of at least this size in bytes.
    Awaited(u64),
    LeaveFree {
        reserve: Reserve,
        drops_spares: bool,
    },
    Release {
        recycle: Vec<PathBuf>,
        delete: Vec<PathBuf>,
    },
}

/// Carries out the orders, with a [`SegmentFactory`].
pub struct SegmentMaker {
    inbox: Receiver<Job>,
    outbox: Sender<Result<Segment, StorageError>>,
    has_chores: Cell<bool>,
}

impl SegmentMaker {
    /// Carries out one job, or else a small part of the deletions. Returns false if there is nothing to do. For
    /// simulations, which have no thread for this.
    pub fn step(&self, factory: &mut SegmentFactory) -> bool {
        let done = match self.inbox.try_recv() {
            Ok(job) => {
                self.execute(job, factory);
                true
            }
            Err(_) => factory.chore(),
        };
        self.has_chores.set(factory.has_chores());
        done
    }

    /// Returns true if there is something to do for [`SegmentMaker::step`].
    pub fn has_orders(&self) -> bool {
        !self.inbox.is_empty() || self.has_chores.get()
    }

    /// Carries out the remaining jobs and ends the work, as at every shutdown of a log. The deletion of a segment of
    /// more than `long_bytes` takes too long for that, so it stays for the next run, with all later segments.
    pub fn shut_down(&self, factory: &mut SegmentFactory, long_bytes: u64) {
        for job in self.inbox.try_iter() {
            self.execute(job, factory);
        }
        factory.end(long_bytes);
    }

    /// Returns true if a segment was handed over.
    fn execute(&self, job: Job, factory: &mut SegmentFactory) -> bool {
        let made = match job {
            Job::Make { number, size, used, too_small } => {
                if let Some(path) = &too_small {
                    factory.keep(path);
                }
                match factory.begin(number, size) {
                    Ok(()) => factory.advance(used),
                    Err(error) => Some(Err(error)),
                }
            }
            Job::Used(used) => match factory.advance(used) {
                // The log has used more meanwhile.
                None if !self.inbox.is_empty() => factory.catch_up(),
                made => made,
            },
            Job::Awaited(size) => factory.end_early(size),
            Job::LeaveFree { reserve, drops_spares } => {
                factory.leave_free(reserve, drops_spares);
                None
            }
            Job::Release { recycle, delete } => {
                factory.release(recycle, delete);
                None
            }
        };

        let Some(made) = made else { return false };
        self.outbox.send(made).is_ok()
    }

    /// Carries out all jobs until the allocator is gone. Between two pieces of a deletion, the disk is left to others.
    fn run(&self, mut factory: SegmentFactory, wake: &Wake) {
        let mut next_chore = Instant::now();
        loop {
            let job = if factory.has_chores() {
                self.inbox.recv_deadline(next_chore)
            } else {
                self.inbox.recv().map_err(|_| RecvTimeoutError::Disconnected)
            };
            match job {
                Ok(job) => {
                    if self.execute(job, &mut factory) {
                        wake();
                    }
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }

            let begin = Instant::now();
            if begin >= next_chore && factory.chore() {
                let end = Instant::now();
                next_chore = end + factory.pause_after(end - begin);
            }
        }

        self.shut_down(&mut factory, removal::PIECE);
    }
}

/// Called by the thread that prepares segments when one is ready, to wake up a log that waits for it.
pub type Wake = Arc<dyn Fn() + Send + Sync>;

/// A segment that could not be created, usually because the disk is full, or a write that had no space. Both are
/// retried until they succeed.
#[derive(Debug)]
pub struct AllocationFailure {
    pub error: StorageError,
    /// The missing space in bytes.
    pub bytes: u64,
    pub(super) retry_at: Duration,
}

/// Pause before a failure is retried.
pub(super) const RETRY: Duration = Duration::from_secs(1);

/// Size in bytes of the first segment of a run, if there is no spare, so that a start writes little. The next ones have
/// twice the size of the one before, up to the usual size, unless the disk can hardly follow the log.
const FIRST_BYTES: u64 = 16 << 20;

/// A segment that is being created.
struct Order {
    size: u64,
    /// The usage that was last reported to the maker.
    reported: Share,
    /// The maker knows that the log waits.
    is_awaited: bool,
}

/// Orders segments, one ahead of need.
pub struct SegmentAllocator {
    jobs: Option<Sender<Job>>,
    ready: Receiver<Result<Segment, StorageError>>,
    thread: Option<JoinHandle<()>>,
    size: u64,
    /// The bytes of a segment that hold no batches.
    pub(super) first_batch: u32,
    next: u32,
    order: Option<Order>,
    made: Option<Segment>,
    /// How much the log has used of its segment. [`Share::ALL`] if it has none, or waits for the next one.
    used: Share,
    /// How much more it must have used before the maker hears of it.
    step: Share,
    /// The last segment was ready long before it was needed.
    was_early: bool,
    shortage: Option<AllocationFailure>,
    failures: u64,
}

impl SegmentAllocator {
    /// Orders the first segment. Segments have `size` bytes and are numbered from `next`. The caller must step
    /// the returned maker.
    pub fn new(size: u64, next: u32) -> (SegmentAllocator, SegmentMaker) {
        let size = round_up(size.min(SEGMENT_BYTES_MAX) as usize) as u64;
        let (jobs, inbox) = unbounded();
        let (outbox, ready) = bounded(1);
        let mut allocator = SegmentAllocator {
            jobs: Some(jobs),
            ready,
            thread: None,
            size,
            first_batch: FIRST_BATCH,
            next,
            order: None,
            made: None,
            used: Share::ALL,
            step: Share::NONE,
            was_early: false,
            shortage: None,
            failures: 0,
        };

        allocator.order(size.min(FIRST_BYTES), None);
        (allocator, SegmentMaker { inbox, outbox, has_chores: Cell::new(false) })
    }

    /// Like [`SegmentAllocator::new`], with a thread that steps the maker. That thread calls `wake` when a segment is
    /// ready.
    pub fn start(
        factory: SegmentFactory,
        dir: &Path,
        size: u64,
        next: u32,
        wake: Wake,
    ) -> Result<SegmentAllocator, StorageError> {
        let (mut allocator, maker) = SegmentAllocator::new(size, next);
        let work = move || maker.run(factory, &wake);
        let thread = std::thread::Builder::new().name("prealloc".to_owned()).spawn(work);
        allocator.thread = Some(thread.map_err(StorageError::io("start the segment preallocation thread for", dir))?);
        Ok(allocator)
    }

    fn send(&self, job: Job) {
        // The thread ends only after this allocator. In a simulation, the maker may be gone with its process.
        let _ = self.jobs.as_ref().expect("present until dropped").send(job);
    }

    fn order(&mut self, size: u64, too_small: Option<PathBuf>) {
        if self.order.is_none() {
            self.send(Job::Make { number: self.next, size, used: self.used, too_small });
            self.next += 1;
            self.order = Some(Order { size, reported: self.used, is_awaited: false });
        }
    }

    /// Records that the log has used `part` of the `whole` bytes of its segment, and the last `written` bytes of that
    /// in one write. Has the next segment prepared accordingly: at the log's next [`SegmentAllocator::pause`], or soon
    /// if there is none.
    pub fn record_usage(&mut self, part: u64, whole: u64, written: u64) {
        // The server calls this for every write.
        if self.order.is_some() {
            self.used = Share::of(part, whole);
            self.step = Share::of(STEP * written, whole);
            self.report_usage_after(self.step.twice());
        }
    }

    /// The log has no write in flight, so this is the best moment for others.
    pub fn pause(&mut self) {
        self.report_usage_after(self.step);
    }

    fn report_usage_after(&mut self, step: Share) {
        // A maker that is behind needs only the last report.
        if self.order.as_ref().is_some_and(|order| self.used.is_step_after(order.reported, step))
            && self.jobs.as_ref().is_some_and(Sender::is_empty)
        {
            self.report_usage();
        }
    }

    /// Reports the segment usage to the maker if it has grown since the last report.
    fn report_usage(&mut self) {
        if let Some(order) = &mut self.order
            && order.reported < self.used
        {
            order.reported = self.used;
            self.send(Job::Used(self.used));
        }
    }

    /// Has the next segment prepared at full speed, whatever the log uses. For measurements that need a quiet disk
    /// afterwards.
    pub(crate) fn hurry(&mut self) {
        self.used = Share::ALL;
        self.report_usage();
    }

    /// The log waits for a segment of `size` bytes. It gets one as soon as there is space for that, even if it is
    /// shorter than the others.
    pub(crate) fn await_one(&mut self, size: u64) {
        self.used = Share::ALL;
        if let Some(order) = &mut self.order
            && !order.is_awaited
        {
            order.reported = Share::ALL;
            order.is_awaited = true;
            self.send(Job::Awaited(size));
        }
    }

    /// Collects the result of an order, and retries a failed one when its time has come.
    pub fn poll(&mut self, now: Duration) {
        // The server calls this on every step. The channel is not polled while nothing is ordered.
        if let Some(Order { size: bytes, .. }) = self.order
            && !self.ready.is_empty()
            && let Ok(result) = self.ready.try_recv()
        {
            self.order = None;
            self.was_early = self.used < Share::of(3, 4);
            match result {
                Ok(segment) => {
                    assert!(self.made.is_none(), "one segment is prepared at a time");
                    assert!(segment.header.number < self.next, "only a requested segment is made");
                    self.made = Some(segment);
                    self.shortage = None;
                }
                Err(error) => {
                    Probe::SegmentAllocationFailed.hit();
                    self.failures += 1;
                    self.shortage = Some(AllocationFailure { error, bytes, retry_at: now + RETRY });
                }
            }
        }

        if let Some(AllocationFailure { bytes, retry_at, .. }) = self.shortage
            && retry_at <= now
        {
            // The shortage ends only with a whole segment, and a log that is full or idle would never make it due.
            self.used = Share::ALL;
            self.order(bytes, None);
        }
    }

    /// When [`SegmentAllocator::poll`] must be called even if nothing else happens.
    pub fn deadline(&self) -> Option<Duration> {
        match (&self.shortage, &self.order) {
            (_, Some(_)) => (!self.ready.is_empty()).then_some(Duration::ZERO),
            (Some(shortage), None) => Some(shortage.retry_at),
            (None, None) => None,
        }
    }

    /// Why the last segment could not be created. `None` once one was created.
    pub fn shortage(&self) -> Option<&AllocationFailure> {
        self.shortage.as_ref()
    }

    /// Takes the error of a failed order and stops the retries. For callers that do not wait for disk space.
    pub(crate) fn take_failure(&mut self) -> Option<StorageError> {
        self.shortage.take().map(|shortage| shortage.error)
    }

    pub fn failures(&self) -> u64 {
        self.failures
    }

    /// Bytes of batches that fit into the segment that is ready. Zero if none is ready.
    pub fn free_bytes(&self) -> u64 {
        self.made.as_ref().map_or(0, |segment| segment.header.size.saturating_sub(self.first_batch.into()))
    }

    /// Hands over segments that are not needed any more, to be reused (`recycle`) or deleted (`delete`).
    pub fn release(&self, recycle: Vec<PathBuf>, delete: Vec<PathBuf>) {
        self.send(Job::Release { recycle, delete });
    }

    /// Retries a failed order with the next poll, because space is being freed.
    pub(super) fn retry_soon(&mut self) {
        if let Some(shortage) = &mut self.shortage {
            shortage.retry_at = Duration::ZERO;
        }
    }

    pub(super) fn leave_free(&self, reserve: Reserve, drops_spares: bool) {
        self.send(Job::LeaveFree { reserve, drops_spares });
    }

    /// Takes the next segment if it is ready and has space for `len` bytes of batches, and orders the one after
    /// it. On `None`, call [`SegmentAllocator::poll`] after a wake-up or at the deadline, then try again.
    pub fn take(&mut self, len: usize) -> Option<Segment> {
        let needed = round_up(len + self.first_batch as usize) as u64;
        match self.made.take() {
            Some(made) if made.header.size >= needed => {
                self.used = Share::NONE;
                let next_size = if self.was_early { made.header.size * 2 } else { made.header.size };
                self.order(next_size.max(FIRST_BYTES).min(self.size), None);
                Some(made)
            }
            // A batch with one huge record needs a larger segment, which is ordered now. The ready segment has
            // a lower number, so it must stay empty. Its file is reused under another number.
            Some(made) => {
                self.used = Share::ALL;
                self.order(needed, Some(made.path));
                None
            }
            // The segment that failed may also be too small for this batch.
            None => {
                if let Some(shortage) = &mut self.shortage {
                    shortage.bytes = shortage.bytes.max(needed);
                }
                self.await_one(needed);
                None
            }
        }
    }

    /// Orders another segment if a different program has deleted the one that is ready.
    pub(crate) fn replace_missing(&mut self) {
        let is_gone = |made: &mut Segment| matches!(made.path.try_exists(), Ok(false));
        if let Some(made) = self.made.take_if(is_gone) {
            self.order(made.header.size, None);
        }
    }
}

impl Drop for SegmentAllocator {
    fn drop(&mut self) {
        let Some(thread) = self.thread.take() else { return };
        self.jobs = None;
        // A finished segment may still be in the channel and block the thread. Empty the channel, so that the
        // thread sees that there are no more orders.
        while self.ready.recv().is_ok() {}
        let _ = thread.join();
    }
}

#[cfg(test)]
mod tests {
    use super::super::format::SegmentHeader;
    use super::super::segment::list;
    use super::*;
    use crate::disk::{BlockSize, LogIo, LogSync, WriteMode};
    use crate::txnlog::LogOptions;
    use rand::SeedableRng;
    use rand::rngs::SmallRng;
    use std::fs;

    fn factory(dir: &Path) -> SegmentFactory {
        let options = LogOptions {
            files: crate::disk::files::real(),
            dir: dir.to_owned(),
            mode: WriteMode { io: LogIo::Pwrite, sync: LogSync::Fdatasync, block: BlockSize::MIN, why: String::new() },
            segment_bytes: 100_000,
            pipeline_depth: 1,
            group_commit_delay: Duration::ZERO,
        };
        SegmentFactory::new(&options, SmallRng::seed_from_u64(1))
    }

    #[test]
    fn segments_are_zero_written_named_and_numbered() {
        let dir = crate::temp_dir();
        let (wake, ready) = unbounded();
        let wake = Arc::new(move || wake.send(()).unwrap_or(()));
        let mut allocator = SegmentAllocator::start(factory(dir.path()), dir.path(), 100_000, 5, wake).unwrap();
        let mut next = |capacity| {
            allocator.hurry();
            ready.recv().unwrap();
            allocator.poll(Duration::ZERO);
            allocator.take(capacity)
        };
        let five = next(4096).unwrap();
        assert!(next(1 << 20).is_none(), "too small for a huge batch");
        let seven = next(1 << 20).unwrap();
        drop(allocator);
        assert_eq!((five.header.number, seven.header.number), (5, 7));
        assert!(five.header.salt != seven.header.salt);
        let bytes = fs::read(&five.path).unwrap();
        assert_eq!(bytes.len(), round_up(100_000));
        assert_eq!(SegmentHeader::decode(&bytes), Ok(five.header));
        assert!(bytes[FIRST_BATCH as usize..].iter().all(|byte| *byte == 0));
        let names: Vec<_> = list(dir.path()).unwrap().into_iter().map(|(number, _)| number).collect();
        assert!(names.starts_with(&[5, 7]), "the segment that was too small is reused: {names:?}");
    }

    /// Regression: the retry waited for writes that a member with a full log never gets, so that member never voted
    /// again.
    #[test]
    fn a_failed_segment_is_completed_without_further_writes() {
        let dir = crate::temp_dir();
        let mut factory = factory(&dir.path().join("log"));
        let away = dir.path().join("away");
        let (mut allocator, maker) = SegmentAllocator::new(100_000, 1);
        let mut work = |allocator: &mut SegmentAllocator, now| {
            while maker.step(&mut factory) {}
            allocator.poll(now);
        };
        fs::create_dir(dir.path().join("log")).unwrap();
        work(&mut allocator, Duration::ZERO);
        fs::rename(dir.path().join("log"), &away).unwrap();
        assert!(allocator.take(4096).is_some());
        work(&mut allocator, Duration::ZERO);
        assert!(allocator.shortage().is_some());
        fs::rename(&away, dir.path().join("log")).unwrap();
        for _ in 0..2 {
            work(&mut allocator, RETRY);
        }
        assert!(allocator.shortage().is_none());
        assert!(allocator.free_bytes() > 0);
    }

    /// Regression: the next segment was made only when all old ones were deleted, and writes waited for a second.
    #[test]
    fn a_segment_does_not_wait_for_deletions() {
        let dir = crate::temp_dir();
        let mut factory = factory(dir.path());
        let old: Vec<PathBuf> = (1..=10).map(|number| factory.make(number, 8192).unwrap().path).collect();
        let left = || old.iter().filter(|path| path.exists()).count();
        let (mut allocator, maker) = SegmentAllocator::new(8192, 11);
        allocator.release(Vec::new(), old.clone());
        while left() == 10 {
            assert!(maker.step(&mut factory));
        }
        for number in 11..14 {
            allocator.poll(Duration::ZERO);
            assert_eq!(allocator.take(4096).map(|segment| segment.header.number), Some(number));
            maker.step(&mut factory);
        }
        assert_eq!(left(), 9);
        while maker.step(&mut factory) {}
        assert_eq!(left(), 0);
    }

    /// Regression: a shutdown skipped the long deletions and recycled the segments after them, which left a gap.
    #[test]
    fn a_shutdown_keeps_all_segments_from_the_first_long_deletion_on() {
        let dir = crate::temp_dir();
        let mut factory = factory(dir.path());
        let sizes = [8192, 16384, 8192, 8192, 8192];
        let old: Vec<PathBuf> =
            (1..).zip(sizes).map(|(number, size)| factory.make(number, size).unwrap().path).collect();
        let (allocator, maker) = SegmentAllocator::new(8192, 6);
        allocator.release(old[3..].to_vec(), old[..3].to_vec());
        drop(allocator);
        maker.shut_down(&mut factory, 8192);
        let left: Vec<_> = list(dir.path()).unwrap().into_iter().map(|(number, _)| number).collect();
        assert_eq!(left, [2, 3, 4, 5, 6]);
    }

    fn order_of(job: Result<Job, crossbeam::channel::TryRecvError>) -> String {
        match job {
            Ok(Job::Make { number, size, used, .. }) => format!("make {number} of {} KiB at {used:?}", size >> 10),
            Ok(Job::Used(used)) => format!("{used:?}"),
            Ok(Job::Awaited(size)) => format!("{size} bytes are awaited"),
            Ok(Job::Release { recycle, delete }) => format!("release {} and {}", recycle.len(), delete.len()),
            Ok(Job::LeaveFree { reserve, .. }) => format!("leave {} bytes", reserve.bytes),
            Err(_) => "nothing".to_owned(),
        }
    }

    /// The log writes blocks of 4 KiB at any speed. The maker hears of it in steps, only while it prepares a segment,
    /// and only when it has heard the last report.
    #[test]
    fn the_maker_hears_what_the_log_uses() {
        let dir = crate::temp_dir();
        let mut factory = factory(dir.path());
        let (mut allocator, maker) = SegmentAllocator::new(64 << 20, 1);
        assert!(maker.step(&mut factory), "the first segment is made in one step");
        allocator.poll(Duration::ZERO);
        let size = allocator.take(4096).unwrap().header.size;
        assert_eq!(size, FIRST_BYTES);
        let order = order_of(maker.inbox.try_recv());
        assert_eq!(order, format!("make 2 of {} KiB at {:?}", FIRST_BYTES >> 10, Share::NONE));
        allocator.record_usage(3 * 4096, size, 4096);
        allocator.pause();
        assert!(maker.inbox.is_empty(), "less than a step");
        allocator.record_usage(5 * 4096, size, 4096);
        assert!(maker.inbox.is_empty(), "the log may soon pause");
        allocator.pause();
        assert_eq!(order_of(maker.inbox.try_recv()), format!("{:?}", Share::of(5 * 4096, size)));
        allocator.pause();
        assert!(maker.inbox.is_empty(), "no news");
        allocator.record_usage(size / 4, size, 4096);
        allocator.record_usage(size / 2, size, 4096);
        assert_eq!(order_of(maker.inbox.try_recv()), format!("{:?}", Share::of(1, 4)));
        assert!(maker.inbox.is_empty());
        allocator.record_usage(size / 2, size, 4096);
        assert!(allocator.take(4096).is_none());
        assert!(allocator.take(4096).is_none());
        assert_eq!(order_of(maker.inbox.try_recv()), format!("{:?}", Share::of(1, 2)));
        assert_eq!(order_of(maker.inbox.try_recv()), "8192 bytes are awaited", "a log that waits is not kept waiting");
        assert!(maker.inbox.is_empty());
    }

    /// Each segment is ready before the one in use is full, if the maker keeps up. At first they are small.
    #[test]
    fn segments_grow_to_their_usual_size_and_are_ready_in_time() {
        let dir = crate::temp_dir();
        let mut factory = factory(dir.path());
        let (mut allocator, maker) = SegmentAllocator::new(24 << 20, 1);
        let mut sizes = Vec::new();
        for _ in 0..3 {
            while maker.step(&mut factory) {}
            allocator.poll(Duration::ZERO);
            let size = allocator.take(4096).expect("it is ready in time").header.size;
            sizes.push(size >> 20);
            for at in (0..=size * 3 / 4).step_by(64 << 10) {
                allocator.record_usage(at, size, 64 << 10);
                while maker.step(&mut factory) {}
                allocator.poll(Duration::ZERO);
            }
        }
        assert_eq!(sizes, [16, 16, 24]);
    }
}
