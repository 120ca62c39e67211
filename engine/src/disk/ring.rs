//! Log writes with io_uring, and the place where the thread that owns the ring sleeps.
//!
//! The ring uses `SINGLE_ISSUER | DEFER_TASKRUN`: one thread submits and collects completions, and completions
//! cost nothing until it asks for them. A thread that also has sockets sleeps *in the ring* ([`Ring::wait`]). A
//! one-shot poll of its epoll descriptor is submitted together with the writes. So one system call submits,
//! waits for either, and returns. (The reverse, with the ring's descriptor in an edge-triggered epoll set,
//! loses wake-ups with `DEFER_TASKRUN`, and an eventfd takes 10 to 15 % longer for one client.) A few sockets can be
//! watched by the ring itself ([`Ring::watch`]), which saves the way through epoll.
//!
//! Linux counts a sleep in the ring as iowait and as I/O pressure while any request is pending, and a poll always is.
//! So a wait without a write in flight passes `NO_IOWAIT`. Kernels before 6.15 lack that flag, and there such a wait
//! sleeps outside the ring. The ring then uses `COOP_TASKRUN` instead of `DEFER_TASKRUN`: a completion ends that sleep,
//! and appears in the queue without a further system call.
//!
//! Kernels before 6.1 behave alike without any flags. There the ring is used only for writes, syncs and the one-shot
//! poll.
//!
//! The kernel hands syncs and some writes to worker threads, and cancels them if it cannot start one
//! (`io_uring/io-wq.c`). A server then repeats the whole write with blocking calls, which need no thread
//! ([`Ring::repeat_cancelled_writes`]).
//!
//! **Invariants**: the memory and the file of a write stay alive until its completion was collected; a short
//! write is an error (a block is written completely or not at all); if the mode needs a sync after a write, the
//! write is reported only after the sync has succeeded; a sync that ran and failed is not repeated; a wait counts as
//! I/O only while a write is in flight.
//!
//! **Not here**: `SQPOLL`, and linked or drained operations. Each was measured slower (`server/README.md`).

#![expect(clippy::disallowed_methods, reason = "the time that the device takes is measured here")]

use super::{Completion, Disk, LogSync, Write, WriteTimes, pwrite};
use io_uring::types::{Fd, FsyncFlags, SubmitArgs, Timespec};
use io_uring::{EnterFlags, IoUring, cqueue, opcode, squeue};
use rustix::event::{PollFd, PollFlags, epoll};
use rustix::io::Errno;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Upper bound for writes in flight, far above `log.pipelineDepth`.
const ENTRIES: u32 = 64;

/// Token of the poll. Tokens of writes count up from zero and never reach it.
const POLL: u64 = u64::MAX;
const SYNC_BIT: u64 = 1 << 63;
/// Bit in the tokens of watched sockets. With [`SYNC_BIT`], it is the order to watch the socket no longer.
const SOCKET_BIT: u64 = 1 << 62;

/// Upper bound for the sockets that a ring watches. With more, epoll is as fast.
const WATCHED_MAX: usize = 32;
/// Upper bound for the additional watches of [`Ring::watch_reserved`].
const RESERVED_MAX: usize = 16;

/// How long writes bypass the ring after a cancellation. The kernel can take tens of milliseconds for each one.
const BYPASS: Duration = Duration::from_secs(60);

/// epoll rounds a timeout up to whole milliseconds, which is too coarse for those below this one.
const EPOLL_TIMEOUT_MIN: Duration = Duration::from_millis(10);

/// epoll takes at most 24 days as its timeout.
const SLEEP_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// The next number of a ring or a watch. None is used twice in a process, so a watch of one ring means nothing to
/// another.
static NEXT_NUMBER: AtomicU64 = AtomicU64::new(0);

fn next_number() -> u64 {
    NEXT_NUMBER.fetch_add(1, Ordering::Relaxed)
}

/// One of the rings of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RingId(u64);

/// A socket that a ring watches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WatchId(u64);

/// Something has happened on a watched socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SocketEvent {
    /// The number that the caller has given to the socket.
    pub number: u32,
    pub is_readable: bool,
    pub is_writable: bool,
    /// The other side will send no more, or the connection broke.
    pub is_closed: bool,
}

impl SocketEvent {
    fn new(number: u32, result: i32) -> SocketEvent {
        // A watch that failed is reported like a broken connection: reading shows what is wrong.
        let flags = if result < 0 { libc::POLLERR } else { result as i16 };
        let has = |any: i16| flags & any != 0;
        SocketEvent {
            number,
            is_readable: has(libc::POLLIN | libc::POLLRDHUP | libc::POLLHUP | libc::POLLERR),
            is_writable: has(libc::POLLOUT | libc::POLLHUP | libc::POLLERR),
            is_closed: has(libc::POLLRDHUP | libc::POLLHUP | libc::POLLERR),
        }
    }
}

/// An io_uring ring. It belongs to the thread that created it.
pub struct Ring {
    id: RingId,
    ring: IoUring,
    /// An epoll instance that contains only the ring, for waits without a write in flight. `None` if the kernel has
    /// `NO_IOWAIT`.
    idle_epoll: Option<OwnedFd>,
    sync: LogSync,
    in_flight: VecDeque<InFlight>,
    done: Vec<Completion>,
    poll_armed: bool,
    /// The sockets that are watched, with their numbers.
    watched: BTreeMap<WatchId, (RawFd, u32)>,
    /// Those that count against [`RESERVED_MAX`].
    reserved: BTreeSet<WatchId>,
    events: Vec<(WatchId, SocketEvent)>,
    repeats_cancelled_writes: bool,
    /// Writes are blocking calls until then.
    bypassed_until: Option<Instant>,
}

struct InFlight {
    write: Write,
    /// When the kernel got the write. `None` while it is only queued.
    begun: Option<Instant>,
    /// How long the write took. Set while its sync is still running.
    written: Option<Duration>,
}

/// Checks whether this process may use io_uring: creates a ring and waits for an operation that does nothing. A
/// system call filter may allow the first and refuse the second.
pub fn supported() -> io::Result<()> {
    let (mut ring, _) = build_best()?;
    // SAFETY: the operation refers to no memory.
    unsafe { ring.submission().push(&opcode::Nop::new().build()) }.expect("the queue is empty");
    match ring.submit_and_wait(1) {
        Err(error) if error.kind() != io::ErrorKind::Interrupted => Err(error),
        _ => Ok(()),
    }
}

/// When the kernel posts completions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TaskRun {
    /// When the thread asks for them. Only a sleep in the ring notices them, so this needs `NO_IOWAIT`.
    Deferred,
    /// When the thread next returns from the kernel. They end any sleep.
    Cooperative,
    /// At once, by interrupting the thread.
    Interrupting,
}

/// Creates the fastest kind of ring with which this kernel can keep idle waits out of iowait.
fn build_best() -> io::Result<(IoUring, TaskRun)> {
    let task_run = match build(TaskRun::Deferred) {
        Ok(ring) if ring.params().is_feature_no_iowait() => return Ok((ring, TaskRun::Deferred)),
        Ok(_) => TaskRun::Cooperative,
        Err(error) if error.raw_os_error() == Some(libc::EINVAL) => TaskRun::Interrupting,
        Err(error) => return Err(error),
    };
    Ok((build(task_run)?, task_run))
}

fn build(task_run: TaskRun) -> io::Result<IoUring> {
    let mut builder = IoUring::builder();
    let builder = match task_run {
        TaskRun::Deferred => builder.setup_single_issuer().setup_defer_taskrun().setup_taskrun_flag(),
        TaskRun::Cooperative => builder.setup_single_issuer().setup_coop_taskrun().setup_taskrun_flag(),
        TaskRun::Interrupting => &mut builder,
    };
    let ring: IoUring = builder.build(ENTRIES)?;

    // A wait with a timeout needs the first feature. The second rules out the early implementation, whose workers
    // were kernel threads.
    if !ring.params().is_feature_ext_arg() || !ring.params().is_feature_native_workers() {
        return Err(io::Error::from_raw_os_error(libc::EINVAL));
    }
    Ok(ring)
}

/// Creates an epoll instance that is ready while `ring` has completions.
fn epoll_of(ring: &IoUring) -> io::Result<OwnedFd> {
    let instance = epoll::create(epoll::CreateFlags::CLOEXEC)?;
    epoll::add(&instance, ring, epoll::EventData::new_u64(0), epoll::EventFlags::IN)?;
    Ok(instance)
}

/// Returns true if an operation with this result has not run. A sync that was interrupted has run, and may have
/// consumed the report of a failed writeback.
fn was_not_attempted(result: i32, is_sync: bool) -> bool {
    match -result {
        libc::ECANCELED => true,
        libc::EAGAIN | libc::EINTR => !is_sync,
        _ => false,
    }
}

impl Ring {
    /// Creates a ring. Only the calling thread may use it.
    pub fn new(sync: LogSync) -> io::Result<Ring> {
        let (ring, task_run) = build_best()?;
        Ring::with(ring, task_run, sync)
    }

    fn with(ring: IoUring, task_run: TaskRun, sync: LogSync) -> io::Result<Ring> {
        let idle_epoll = if task_run == TaskRun::Deferred { None } else { Some(epoll_of(&ring)?) };
        Ok(Ring {
            id: RingId(next_number()),
            ring,
            idle_epoll,
            sync,
            in_flight: VecDeque::new(),
            done: Vec::new(),
            poll_armed: false,
            watched: BTreeMap::new(),
            reserved: BTreeSet::new(),
            events: Vec::new(),
            repeats_cancelled_writes: false,
            bypassed_until: None,
        })
    }

    /// Repeats the writes that the kernel has not attempted. By default they fail, so that no measurement mistakes the
    /// delay for the disk's.
    pub fn repeat_cancelled_writes(&mut self) {
        self.repeats_cancelled_writes = true;
    }

    /// Confines the kernel's io_uring workers to the CPUs that the calling thread may use now.
    pub fn confine_workers(&self) -> io::Result<()> {
        // SAFETY: a CPU set is an array of integers, and zeros are the empty set.
        let mut cpus: libc::cpu_set_t = unsafe { std::mem::zeroed() };
        // SAFETY: the kernel writes at most the given size.
        if unsafe { libc::sched_getaffinity(0, size_of_val(&cpus), &raw mut cpus) } != 0 {
            return Err(io::Error::last_os_error());
        }

        self.ring.submitter().register_iowq_aff(&cpus)
    }

    pub fn id(&self) -> RingId {
        self.id
    }

    /// From now on, an event of this socket ends [`Ring::wait`]. The events are edge-triggered, and the first one comes
    /// at once. `None` if enough sockets are watched already, or the kernel is older than 6.1.
    ///
    /// The kernel keeps the socket open until [`Ring::unwatch`], also when the descriptor is closed.
    pub fn watch(&mut self, socket: RawFd, number: u32) -> Option<WatchId> {
        if self.watched.len() - self.reserved.len() == WATCHED_MAX {
            return None;
        }
        self.add_watch(socket, number)
    }

    /// Like [`Ring::watch`], with a separate limit, so that other sockets cannot crowd this descriptor out.
    pub fn watch_reserved(&mut self, descriptor: RawFd, number: u32) -> Option<WatchId> {
        if self.reserved.len() == RESERVED_MAX {
            return None;
        }

        let id = self.add_watch(descriptor, number)?;
        self.reserved.insert(id);
        Some(id)
    }

    fn add_watch(&mut self, socket: RawFd, number: u32) -> Option<WatchId> {
        if !self.ring.params().is_setup_single_issuer() {
            return None;
        }

        let id = WatchId(SOCKET_BIT | next_number());
        self.watched.insert(id, (socket, number));
        self.arm(id, socket);
        Some(id)
    }

    /// Ends a [`Ring::watch`]. There are no more events of this socket. A watch of another ring has ended with that.
    pub fn unwatch(&mut self, id: WatchId) {
        if self.watched.remove(&id).is_some() {
            self.reserved.remove(&id);
            self.events.retain(|(watch, _)| *watch != id);
            self.disarm(id);
        }
    }

    fn disarm(&mut self, id: WatchId) {
        // SAFETY: the operation refers to no memory.
        unsafe { self.push(opcode::PollRemove::new(id.0).build().user_data(id.0 | SYNC_BIT)) };
    }

    fn arm(&mut self, id: WatchId, socket: RawFd) {
        let flags = (libc::POLLIN | libc::POLLOUT | libc::POLLRDHUP) as u32;
        let poll = opcode::PollAdd::new(Fd(socket), flags).multi(true).build().user_data(id.0);
        // SAFETY: a poll refers to no memory.
        unsafe { self.push(poll) };
    }

    /// Moves the events of watched sockets to `out`.
    pub fn take_events(&mut self, out: &mut Vec<SocketEvent>) {
        out.extend(self.events.drain(..).map(|(_, event)| event));
    }

    /// Submits what is queued and sleeps until a write completes, a watched socket or `epoll` has an event, or
    /// `timeout` has passed. Returns true if `epoll` is readable. On false the caller can skip its call of
    /// `epoll_wait`.
    pub fn wait(&mut self, epoll: RawFd, timeout: Duration) -> io::Result<bool> {
        // [`Disk::completions`] may have found some after the caller took the last ones.
        let timeout = if self.events.is_empty() { timeout } else { Duration::ZERO };
        if self.idle_epoll.is_some() && self.in_flight.is_empty() && !timeout.is_zero() {
            return self.wait_outside(epoll, timeout);
        }

        self.arm_poll(epoll);
        self.record_start();

        let mut flags = EnterFlags::GETEVENTS | EnterFlags::EXT_ARG;
        flags.set(EnterFlags::NO_IOWAIT, self.idle_epoll.is_none() && self.in_flight.is_empty());
        let timespec = Timespec::from(timeout);
        let arguments = SubmitArgs::new().timespec(&timespec);
        let queued = self.ring.submission().len() as u32;
        // SAFETY: with `EXT_ARG` the kernel expects these arguments, and they outlive the call.
        match unsafe { self.ring.submitter().enter(queued, 1, flags.bits(), Some(&arguments)) } {
            Ok(_) => {}
            Err(error)
                if matches!(error.raw_os_error(), Some(libc::ETIME | libc::EINTR | libc::EBUSY | libc::EAGAIN)) => {}
            Err(error) => return Err(error),
        }

        self.reap();
        Ok(!self.poll_armed)
    }

    /// [`Ring::wait`] without a write in flight, on a kernel that would count a sleep in the ring as iowait.
    fn wait_outside(&mut self, epoll: RawFd, timeout: Duration) -> io::Result<bool> {
        // Only a call of the ring submits changed watches, and moves completions that did not fit into the queue.
        let needs_call = !self.ring.submission().is_empty() || self.ring.submission().cq_overflow();
        if needs_call {
            return self.wait(epoll, Duration::ZERO);
        }

        // SAFETY: the descriptor is only polled, and only during this call.
        let epoll = unsafe { BorrowedFd::borrow_raw(epoll) };
        let mut polled = [PollFd::new(&epoll, PollFlags::IN), PollFd::new(&self.ring, PollFlags::IN)];
        let timespec = rustix::event::Timespec::try_from(timeout.min(SLEEP_MAX)).expect("it is small enough");
        let slept = match &self.idle_epoll {
            // A completion interrupts both calls. The kernel restarts ppoll, which epoll_wait avoids.
            Some(idle_epoll) if self.poll_armed && timeout >= EPOLL_TIMEOUT_MIN => {
                epoll::wait(idle_epoll, &mut [MaybeUninit::uninit()], Some(&timespec)).map(drop)
            }
            _ => rustix::event::poll(&mut polled, Some(&timespec)).map(drop),
        };
        if let Err(error) = slept
            && error != Errno::INTR
        {
            return Err(error.into());
        }

        let is_readable = !polled[0].revents().is_empty();
        let was_armed = self.poll_armed;
        self.reap();
        Ok(is_readable || (was_armed && !self.poll_armed))
    }

    /// Submits what is queued without sleeping. From now on, [`Ring::has_events`] tells when [`Ring::wait`] would
    /// return.
    pub fn begin_polling(&mut self, epoll: RawFd) {
        self.arm_poll(epoll);
        self.submit_queued();
    }

    /// Returns true if a write has completed, or a socket or `epoll` has an event. Makes no system call.
    pub fn has_events(&mut self) -> bool {
        !self.events.is_empty() || self.ring.submission().taskrun() || !self.ring.completion().is_empty()
    }

    fn arm_poll(&mut self, epoll: RawFd) {
        if !self.poll_armed {
            let poll = opcode::PollAdd::new(Fd(epoll), libc::POLLIN as u32).build().user_data(POLL);
            // SAFETY: a poll refers to no memory. If the descriptor is closed before the poll ends, the poll
            // just fails.
            unsafe { self.push(poll) };
            self.poll_armed = true;
        }
    }

    /// Submits what is queued without sleeping, for a thread that has other work first.
    pub fn submit_queued(&mut self) {
        if !self.ring.submission().is_empty() {
            self.record_start();
            // Writes that the kernel does not accept now are submitted when the thread sleeps.
            let _ = self.ring.submit();
        }
    }

    /// Submits what is queued and sleeps until a write completes. For a thread without sockets.
    pub fn wait_for_write(&mut self) -> io::Result<()> {
        while self.done.is_empty() {
            self.record_start();
            match self.ring.submit_and_wait(1) {
                Ok(_) => {}
                Err(error) if error.raw_os_error() == Some(libc::EINTR) => {}
                Err(error) => return Err(error),
            }
            self.reap();
        }
        Ok(())
    }

    /// Records the start time of all queued writes. Call it right before the system call that submits them.
    fn record_start(&mut self) {
        let queued = self.in_flight.iter_mut().rev().take_while(|write| write.begun.is_none());
        let mut now = None;
        for write in queued {
            write.begun = Some(*now.get_or_insert_with(Instant::now));
        }
    }

    /// # Safety
    /// What `entry` points to must stay valid until its completion.
    unsafe fn push(&mut self, entry: squeue::Entry) {
        // SAFETY: the caller keeps the memory valid until the completion.
        while unsafe { self.ring.submission().push(&entry) }.is_err() {
            // The queue is full of entries that were not submitted yet. Submit them and try again.
            self.ring.submit().expect("a submit without waiting succeeds");
        }
    }

    fn reap(&mut self) {
        let mut now = None;
        loop {
            let Some(entry) = self.ring.completion().next() else { return };
            let token = entry.user_data();
            if token == POLL {
                self.poll_armed = false;
            } else if token & SOCKET_BIT != 0 {
                self.on_socket_completion(&entry);
            } else {
                self.on_write_completion(&entry, &mut now);
            }
        }
    }

    /// Handles an event of a watched socket, or the result of removing its watch.
    fn on_socket_completion(&mut self, entry: &cqueue::Entry) {
        let id = WatchId(entry.user_data() & !SYNC_BIT);
        let is_removal = entry.user_data() & SYNC_BIT != 0;
        let result = entry.result();

        if is_removal {
            // The kernel was about to report an event.
            if result == -libc::EALREADY {
                self.disarm(id);
            }
            return;
        }

        let Some((socket, number)) = self.watched.get(&id).copied() else { return };
        self.events.push((id, SocketEvent::new(number, result)));
        // The kernel ends a watch when it has no space for an event.
        if result >= 0 && !cqueue::more(entry.flags()) {
            self.arm(id, socket);
        }
    }

    /// Handles the result of a write or of its sync. Completions reaped together share the clock reading `now`.
    fn on_write_completion(&mut self, entry: &cqueue::Entry, now: &mut Option<Instant>) {
        let token = entry.user_data() & !SYNC_BIT;
        let is_sync = entry.user_data() & SYNC_BIT != 0;
        let at = self.in_flight.iter().position(|pending| pending.write.token == token).expect("completed once");
        let pending = &mut self.in_flight[at];
        assert_eq!(is_sync, pending.written.is_some(), "a sync is submitted only after its write has completed");

        let age = match pending.begun {
            Some(begun) => *now.get_or_insert_with(Instant::now) - begun,
            // If the queue was full, the kernel may have got the write before its start time was recorded.
            None => Duration::ZERO,
        };
        let took = match pending.written {
            Some(written) => WriteTimes { write: written, flush: Some(age - written) },
            None => WriteTimes { write: age, flush: None },
        };

        let result = entry.result();
        let len = pending.write.data.len();
        if self.repeats_cancelled_writes && was_not_attempted(result, is_sync) {
            self.begin_bypass(&io::Error::from_raw_os_error(-result));
            self.write_blocking(at, age);
            *now = None;
        } else if result < 0 {
            self.finish(at, Err(io::Error::from_raw_os_error(-result)), took);
        } else if !is_sync && result as usize != len {
            // There was no space for the rest (write(2)).
            let why = format!("short write: {result} of {len} bytes were written");
            self.finish(at, Err(io::Error::new(io::ErrorKind::StorageFull, why)), took);
        } else if !is_sync && matches!(self.sync, LogSync::Fdatasync | LogSync::Fsync) {
            pending.written = Some(age);
            self.queue_sync(at);
        } else {
            self.finish(at, Ok(()), took);
        }
    }

    fn begin_bypass(&mut self, cause: &io::Error) {
        if self.bypassed_until.replace(Instant::now() + BYPASS).is_none() {
            tracing::warn!(
                "io_uring did not run a log write, so the log uses blocking calls for a minute: {cause}. The thread \
                 limit is probably reached; raise ulimit -u, pids.max or TasksMax, or set log.io=pwrite"
            );
        }
    }

    /// Writes and syncs the write in flight with index `at` in this thread. It has spent `waited` in the ring.
    fn write_blocking(&mut self, at: usize, waited: Duration) {
        // The ring's files are not opened with `O_DSYNC`.
        let sync = if self.sync == LogSync::Dsync { LogSync::Fdatasync } else { self.sync };
        match pwrite::write_durably(&self.in_flight[at].write, sync) {
            Ok(took) => self.finish(at, Ok(()), WriteTimes { write: waited + took.write, ..took }),
            Err(error) => self.finish(at, Err(error), WriteTimes::default()),
        }
    }

    /// Queues the sync for the write in flight with index `at`.
    fn queue_sync(&mut self, at: usize) {
        let write = &self.in_flight[at].write;
        let flags = if self.sync == LogSync::Fsync { FsyncFlags::empty() } else { FsyncFlags::DATASYNC };
        let sync =
            opcode::Fsync::new(Fd(write.file.as_raw_fd())).flags(flags).build().user_data(write.token | SYNC_BIT);
        // SAFETY: the file stays open as long as its write is in `in_flight`.
        unsafe { self.push(sync) };
    }

    fn finish(&mut self, at: usize, result: io::Result<()>, took: WriteTimes) {
        let finished = self.in_flight.remove(at).expect("the caller has found it");
        self.done.push(Completion { token: finished.write.token, result, took });
    }
}

impl Disk for Ring {
    /// Queues the write. The next [`Ring::wait`] submits it, in the same system call in which it sleeps.
    fn submit(&mut self, write: Write) {
        assert!(write.token < SOCKET_BIT, "tokens are counted up from zero");
        let flags = if self.sync == LogSync::Dsync { libc::RWF_DSYNC } else { 0 };
        let entry = opcode::Write::new(Fd(write.file.as_raw_fd()), write.data.as_ptr(), write.data.len() as u32)
            .offset(write.offset)
            .rw_flags(flags)
            .build()
            .user_data(write.token);

        self.in_flight.push_back(InFlight { write, begun: None, written: None });

        self.bypassed_until.take_if(|until| *until <= Instant::now());
        if self.bypassed_until.is_some() {
            return self.write_blocking(self.in_flight.len() - 1, Duration::ZERO);
        }

        // SAFETY: `in_flight` owns the bytes and the file until the completion was collected, and `Bytes`
        // neither moves nor changes its contents.
        unsafe { self.push(entry) };
    }

    fn has_completions(&self) -> bool {
        !self.done.is_empty()
    }

    fn completions(&mut self, out: &mut Vec<Completion>) {
        self.reap();
        out.append(&mut self.done);
    }
}

impl Drop for Ring {
    /// The kernel may still read the memory of writes in flight, so wait for them.
    fn drop(&mut self) {
        while !self.in_flight.is_empty() {
            if self.ring.submit_and_wait(1).is_err_and(|error| error.raw_os_error() != Some(libc::EINTR)) {
                // Waiting failed. Leak the buffers, because the kernel may still read them.
                for pending in std::mem::take(&mut self.in_flight) {
                    std::mem::forget(pending);
                }
                return;
            }
            self.reap();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{BlockSize, LogIo, WriteMode};
    use super::*;
    use bytes::Bytes;
    use std::io::{Read as _, Write as _};
    use std::os::unix::net::UnixStream;
    use std::sync::Arc;

    const BLOCK: usize = BlockSize::MIN.bytes();
    const LONG: Duration = Duration::from_secs(60);

    /// A ring as this kernel gets it, and one as each older kernel does.
    fn rings(sync: LogSync) -> Vec<Ring> {
        let (_, best) = build_best().unwrap();
        let all = [TaskRun::Deferred, TaskRun::Cooperative, TaskRun::Interrupting];
        let supported = all.into_iter().skip_while(|task_run| *task_run != best);
        supported.map(|task_run| Ring::with(build(task_run).unwrap(), task_run, sync).unwrap()).collect()
    }

    /// Waits in `ring` until another thread has seen this one asleep and has called `wake`. Returns whether the kernel
    /// may count that sleep as iowait, and the result of the wait.
    fn observe_wait(ring: &mut Ring, epoll: RawFd, wake: impl FnOnce() + Send) -> (bool, bool) {
        let thread = std::fs::canonicalize("/proc/thread-self").unwrap();
        let observe = move || {
            let late = Instant::now() + LONG;
            loop {
                assert!(Instant::now() < late, "the thread does not sleep");
                // The number of the system call in which the thread is blocked, and its arguments.
                let call = std::fs::read_to_string(thread.join("syscall")).unwrap();
                let fields: Vec<&str> = call.split(' ').collect();
                let is_in = |number: libc::c_long| fields[0] == number.to_string();
                if [libc::SYS_io_uring_enter, libc::SYS_epoll_pwait, libc::SYS_ppoll].into_iter().any(is_in) {
                    wake();
                    let flags = u64::from_str_radix(&fields[4][2..], 16).unwrap();
                    return is_in(libc::SYS_io_uring_enter) && flags & u64::from(EnterFlags::NO_IOWAIT.bits()) == 0;
                }
                std::thread::yield_now();
            }
        };

        std::thread::scope(|scope| {
            let observer = scope.spawn(observe);
            // The teardown of an earlier ring of this thread interrupts a sleep, which then has no result.
            let late = Instant::now() + LONG;
            let mut is_readable = false;
            while !is_readable && ring.events.is_empty() && !ring.has_completions() {
                is_readable = ring.wait(epoll, LONG).unwrap();
                assert!(Instant::now() < late, "the wake-up was lost");
            }
            (observer.join().unwrap(), is_readable)
        })
    }

    #[test]
    #[ignore = "needs io_uring; .ci/run runs it"]
    fn a_wait_counts_as_io_only_while_a_write_is_in_flight() {
        for ring in &mut rings(LogSync::None) {
            let (mut far, mut epoll) = UnixStream::pair().unwrap();
            for is_armed in [false, true] {
                if is_armed {
                    ring.begin_polling(epoll.as_raw_fd());
                }
                let (is_iowait, is_readable) = observe_wait(ring, epoll.as_raw_fd(), || far.write_all(b"x").unwrap());
                assert!(!is_iowait, "armed: {is_armed}");
                assert!(is_readable, "armed: {is_armed}");
                epoll.read_exact(&mut [0]).unwrap();
            }

            // A write to a full socket stays in flight.
            let (full, mut reader) = UnixStream::pair().unwrap();
            full.set_nonblocking(true).unwrap();
            let filled: usize = std::iter::from_fn(|| (&full).write(&[0; BLOCK]).ok()).sum();
            full.set_nonblocking(false).unwrap();
            let file = Arc::new(OwnedFd::from(full).into());
            ring.submit(Write { token: 1, file, offset: 0, data: Bytes::from_static(b"data") });
            let drain = || reader.read_exact(&mut vec![0; filled]).unwrap();
            let (is_iowait, _) = observe_wait(ring, epoll.as_raw_fd(), drain);
            assert!(is_iowait);
        }
    }

    #[test]
    #[ignore = "needs io_uring; .ci/run runs it"]
    fn a_watched_socket_ends_an_idle_wait() {
        for ring in &mut rings(LogSync::None) {
            let (mut far, near) = UnixStream::pair().unwrap();
            let (_silent, epoll) = UnixStream::pair().unwrap();
            if ring.watch(near.as_raw_fd(), 7).is_none() {
                continue;
            }
            ring.wait(epoll.as_raw_fd(), LONG).unwrap();
            ring.take_events(&mut Vec::new());

            let (is_iowait, is_readable) = observe_wait(ring, epoll.as_raw_fd(), || far.write_all(b"x").unwrap());
            assert!(!is_iowait);
            assert!(!is_readable);
            let mut events = Vec::new();
            ring.take_events(&mut events);
            assert!(matches!(events[..], [SocketEvent { number: 7, is_readable: true, .. }]), "{events:?}");
        }
    }

    #[test]
    fn only_an_operation_that_has_not_run_is_repeated() {
        struct Case {
            result: i32,
            repeats_write: bool,
            repeats_sync: bool,
        }

        let cases = [
            Case { result: -libc::ECANCELED, repeats_write: true, repeats_sync: true },
            Case { result: -libc::EAGAIN, repeats_write: true, repeats_sync: false },
            Case { result: -libc::EINTR, repeats_write: true, repeats_sync: false },
            Case { result: -libc::EIO, repeats_write: false, repeats_sync: false },
            Case { result: -libc::ENOSPC, repeats_write: false, repeats_sync: false },
            Case { result: 0, repeats_write: false, repeats_sync: false },
        ];
        for Case { result, repeats_write: write, repeats_sync: sync } in cases {
            assert_eq!(was_not_attempted(result, false), write, "a write with {result}");
            assert_eq!(was_not_attempted(result, true), sync, "a sync with {result}");
        }
    }

    #[test]
    #[ignore = "needs io_uring; .ci/run runs it"]
    fn writes_complete_with_every_sync_and_reach_their_offsets() {
        let dir = crate::temp_dir();
        for sync in [LogSync::Dsync, LogSync::Fdatasync, LogSync::Fsync, LogSync::None] {
            let path = dir.path().join(sync.to_string());
            std::fs::write(&path, vec![0; 4 * BLOCK]).unwrap();
            let mode = WriteMode { io: LogIo::UringBuffered, sync, block: BlockSize::MIN, why: String::new() };
            let file = Arc::new(mode.open(&path).unwrap());
            let mut ring = Ring::new(sync).unwrap();
            for token in 0..3u64 {
                let block = [token as u8 + 1; BLOCK];
                let offset = token * BLOCK as u64;
                ring.submit(Write { token, file: file.clone(), offset, data: Bytes::from_owner(block) });
            }
            let mut done = Vec::new();
            while done.len() < 3 {
                ring.wait_for_write().unwrap();
                ring.completions(&mut done);
            }
            assert!(done.iter().all(|completion| completion.result.is_ok()));
            let bytes = std::fs::read(&path).unwrap();
            assert_eq!([bytes[0], bytes[BLOCK], bytes[2 * BLOCK], bytes[3 * BLOCK]], [1, 2, 3, 0]);
        }
    }

    #[test]
    #[ignore = "needs io_uring; .ci/run runs it"]
    fn polling_sees_sockets_and_writes_without_a_wait() {
        for ring in &mut rings(LogSync::None) {
            check_polling(ring);
        }
    }

    fn check_polling(ring: &mut Ring) {
        let (mut here, there) = UnixStream::pair().unwrap();
        ring.begin_polling(there.as_raw_fd());
        assert!(!ring.has_events());
        here.write_all(b"x").unwrap();
        assert!(ring.has_events());
        assert!(ring.wait(there.as_raw_fd(), Duration::ZERO).unwrap(), "it is readable");

        let (_silent, other) = UnixStream::pair().unwrap();
        let file = Arc::new(tempfile::tempfile().unwrap());
        ring.submit(Write { token: 1, file, offset: 0, data: Bytes::from_static(b"data") });
        ring.begin_polling(other.as_raw_fd());
        let late = Instant::now() + Duration::from_secs(60);
        while !ring.has_events() {
            assert!(Instant::now() < late, "the write does not complete");
            std::thread::yield_now();
        }
        assert!(!ring.wait(other.as_raw_fd(), Duration::ZERO).unwrap());
        assert!(ring.has_completions());
    }

    #[test]
    #[ignore = "needs io_uring; .ci/run runs it"]
    fn the_ring_reports_what_happens_on_its_sockets() {
        for ring in &mut rings(LogSync::None) {
            if ring.ring.params().is_setup_single_issuer() {
                check_watches(ring);
            }
        }
    }

    fn check_watches(ring: &mut Ring) {
        #[derive(Debug, PartialEq)]
        struct Seen {
            number: u32,
            is_readable: bool,
            is_closed: bool,
        }

        let (mut far, mut near) = UnixStream::pair().unwrap();
        let (_silent, epoll) = UnixStream::pair().unwrap();
        let events = |ring: &mut Ring, timeout| {
            assert!(!ring.wait(epoll.as_raw_fd(), timeout).unwrap());
            let mut events = Vec::new();
            ring.take_events(&mut events);
            events
                .into_iter()
                .map(|event| Seen { number: event.number, is_readable: event.is_readable, is_closed: event.is_closed })
                .collect::<Vec<_>>()
        };
        let long = Duration::from_secs(60);
        let none = Duration::ZERO;
        let id = ring.watch(near.as_raw_fd(), 7).unwrap();
        assert_eq!(events(ring, long), [Seen { number: 7, is_readable: false, is_closed: false }]);
        assert_eq!(events(ring, none), []);
        for _ in 0..3 {
            far.write_all(b"x").unwrap();
            assert_eq!(events(ring, long), [Seen { number: 7, is_readable: true, is_closed: false }]);
            assert_eq!(events(ring, none), [], "only news count");
            near.read_exact(&mut [0]).unwrap();
        }

        // An event that came to light with a completion keeps the thread awake.
        far.write_all(b"x").unwrap();
        while !ring.has_events() {}
        ring.completions(&mut Vec::new());
        assert!(ring.has_events());
        assert_eq!(events(ring, long), [Seen { number: 7, is_readable: true, is_closed: false }]);

        // A closed socket stays open for the other side until it is not watched any more. Its last events are gone,
        // too.
        far.write_all(b"x").unwrap();
        while !ring.has_events() {}
        ring.completions(&mut Vec::new());
        drop(near);
        ring.unwatch(id);
        far.set_nonblocking(true).unwrap();
        let late = Instant::now() + long;
        while far.read(&mut [0]).is_err() {
            assert!(Instant::now() < late, "the socket stays open");
            assert_eq!(events(ring, none), []);
        }

        let (far, near) = UnixStream::pair().unwrap();
        ring.watch(near.as_raw_fd(), 8).unwrap();
        assert_eq!(events(ring, long).len(), 1);
        drop(far);
        assert_eq!(events(ring, long), [Seen { number: 8, is_readable: true, is_closed: true }]);
        let ids: Vec<_> = (0..WATCHED_MAX).map(|number| ring.watch(near.as_raw_fd(), number as u32)).collect();
        assert_eq!(ids.iter().flatten().count(), WATCHED_MAX - 1, "one is watched already");
        let reserved = std::iter::from_fn(|| ring.watch_reserved(near.as_raw_fd(), 0));
        assert_eq!(reserved.count(), RESERVED_MAX);
    }
}
