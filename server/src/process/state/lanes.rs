//! The threads that answer operators' requests which would take too long on a core or on the `admin` thread.
//!
//! A job writes its reply into a short queue, and waits while that is full. Each lane runs one job at a time, so health
//! checks and metrics do not wait behind a million watches. While other jobs wait for the lane, the job does not wait
//! for a slow reader, and compresses the rest of its reply into a backlog.
//!
//! **Invariants**: a connection has at most one job, and that of a closed connection is skipped or ended. A reply takes
//! at most `QUEUED_CHUNKS` chunks beside those that are being written and sent, and the backlogs of a lane exceed
//! `BACKLOG_MAX` by at most one chunk. A lane never cuts a reply off: a reader that stalls loses its connection.

use super::ServerState;
use super::core_calls::STOP_CHECK;
use crate::admin::listings::Listing;
use crate::os::spawn;
use corral_net::WakeUp;
use crossbeam::channel::{Receiver, RecvTimeoutError, Sender, bounded, unbounded};
use parking_lot::{Condvar, Mutex};
use std::collections::VecDeque;
use std::io::{self, ErrorKind, Write};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;

const CHUNK_BYTES: usize = 128 << 10;
const QUEUED_CHUNKS: usize = 2;
/// Upper bound in bytes for the compressed chunks of one lane.
const BACKLOG_MAX: usize = 32 << 20;

/// Each has a queue and a thread.
#[derive(Clone, Copy)]
pub(crate) enum Lane {
    Metrics,
    /// Replies that grow with the connections.
    Lists,
    /// Replies that grow with the watches or nodes. The listings of watches rely on running one at a time.
    Dumps,
    Interventions,
}

impl Lane {
    pub(crate) const ALL: [Lane; 4] = [Lane::Metrics, Lane::Lists, Lane::Dumps, Lane::Interventions];

    pub(crate) fn of(listing: Listing) -> Lane {
        match listing {
            Listing::Connections | Listing::Stats | Listing::WatchSummary => Lane::Lists,
            Listing::Dump | Listing::WatchesBySession | Listing::WatchesByPath => Lane::Dumps,
        }
    }

    pub(crate) fn start_thread(self, shared: Arc<ServerState>) -> Result<JoinHandle<()>, String> {
        let name = match self {
            Lane::Metrics => "words",
            Lane::Lists => "lists",
            Lane::Dumps => "dumps",
            Lane::Interventions => "interventions",
        };

        spawn(name, move || {
            let queue = &shared.lanes[self as usize];
            while let Some(Job { work, chunks, taken, reader, has_ended }) = queue.next(&shared) {
                let mut out = ChunkWriter { shared: &shared, queue, chunks, taken, reader, buffer: Vec::new() };
                if let Err(error) = work(&shared, &mut out).and_then(|()| out.send(true))
                    && error.kind() == ErrorKind::TimedOut
                    && !shared.stopping()
                {
                    tracing::warn!("the reply to an operator's command is cut off: {error}; repeat the command");
                }

                if let Some(has_ended) = has_ended.upgrade() {
                    has_ended.store(true, Ordering::SeqCst);
                    out.reader.wake();
                }
            }
        })
    }

    /// Queues a job. `reader` is woken whenever its reply has news.
    pub(crate) fn run(
        self,
        shared: &ServerState,
        reader: Arc<WakeUp>,
        work: impl FnOnce(&ServerState, &mut dyn Write) -> io::Result<()> + Send + 'static,
    ) -> StreamedReply {
        let (chunks, received) = unbounded();
        let (on_taken, taken) = bounded(1);
        let reply = StreamedReply { chunks: received, taken: on_taken, has_ended: Arc::default() };
        let has_ended = Arc::downgrade(&reply.has_ended);

        let queue = &shared.lanes[self as usize];
        let mut waiting = queue.waiting.lock();
        waiting.retain(Job::is_wanted);
        waiting.push_back(Job { work: Box::new(work), chunks, taken, reader, has_ended });
        queue.changed.notify_one();
        reply
    }
}

pub(crate) enum Chunk {
    More(Vec<u8>),
    Last(Vec<u8>),
    /// The reply ends early.
    Failed,
}

/// A chunk on its way to the reader.
struct Queued {
    bytes: Vec<u8>,
    is_last: bool,
    /// The size of the lane's backlog, if the bytes are compressed and count towards it.
    backlog: Option<Arc<AtomicUsize>>,
}

impl Queued {
    fn compressed(bytes: &[u8], is_last: bool, backlog: &Arc<AtomicUsize>) -> io::Result<Queued> {
        // The encoder's own vector has the capacity for the worst case.
        let bytes = snap::raw::Encoder::new().compress_vec(bytes)?.as_slice().to_vec();
        backlog.fetch_add(bytes.len(), Ordering::Relaxed);
        Ok(Queued { bytes, is_last, backlog: Some(backlog.clone()) })
    }

    fn into_chunk(mut self) -> Chunk {
        let bytes = match self.backlog {
            Some(_) => snap::raw::Decoder::new().decompress_vec(&self.bytes).expect("this process has compressed it"),
            None => std::mem::take(&mut self.bytes),
        };
        if self.is_last { Chunk::Last(bytes) } else { Chunk::More(bytes) }
    }
}

impl Drop for Queued {
    fn drop(&mut self) {
        if let Some(backlog) = &self.backlog {
            backlog.fetch_sub(self.bytes.len(), Ordering::Relaxed);
        }
    }
}

/// The reply of a job. Dropping it takes the job back.
pub(crate) struct StreamedReply {
    chunks: Receiver<Queued>,
    /// Tells the job that the queue has become shorter.
    taken: Sender<()>,
    has_ended: Arc<AtomicBool>,
}

impl StreamedReply {
    pub(crate) fn is_ready(&self) -> bool {
        self.has_ended.load(Ordering::SeqCst) || !self.chunks.is_empty()
    }

    /// The next chunk, if it is ready.
    pub(crate) fn take(&self) -> Option<Chunk> {
        if !self.is_ready() {
            return None;
        }

        let queued = self.chunks.try_recv();
        let _ = self.taken.try_send(());
        Some(queued.map_or(Chunk::Failed, Queued::into_chunk))
    }
}

type Work = dyn FnOnce(&ServerState, &mut dyn Write) -> io::Result<()> + Send;

struct Job {
    work: Box<Work>,
    chunks: Sender<Queued>,
    taken: Receiver<()>,
    reader: Arc<WakeUp>,
    has_ended: Weak<AtomicBool>,
}

impl Job {
    fn is_wanted(&self) -> bool {
        self.has_ended.strong_count() > 0
    }
}

#[derive(Default)]
pub(crate) struct LaneQueue {
    waiting: Mutex<VecDeque<Job>>,
    changed: Condvar,
    backlog: Arc<AtomicUsize>,
}

impl LaneQueue {
    /// The bytes of the compressed chunks that slow readers have yet to take.
    pub(crate) fn backlog_bytes(&self) -> usize {
        self.backlog.load(Ordering::Relaxed)
    }

    /// Returns true if the running job should go on without waiting for its reader.
    fn may_run_ahead(&self, shared: &ServerState) -> bool {
        self.backlog_bytes() < shared.exchange.memory.shares().scaled(BACKLOG_MAX)
            && self.waiting.lock().iter().any(Job::is_wanted)
    }

    /// Waits for the next job. `None` if the server stops.
    fn next(&self, shared: &ServerState) -> Option<Job> {
        let mut waiting = self.waiting.lock();
        loop {
            self.changed.wait_while(&mut waiting, |waiting| waiting.is_empty() && !shared.stopping());
            let job = waiting.pop_front()?;
            if job.is_wanted() {
                return Some(job);
            }
        }
    }

    /// Lets the thread see that the server stops.
    pub(crate) fn wake(&self) {
        let _waiting = self.waiting.lock();
        self.changed.notify_one();
    }
}

struct ChunkWriter<'a> {
    shared: &'a ServerState,
    queue: &'a LaneQueue,
    chunks: Sender<Queued>,
    taken: Receiver<()>,
    reader: Arc<WakeUp>,
    buffer: Vec<u8>,
}

impl ChunkWriter<'_> {
    fn send(&mut self, is_last: bool) -> io::Result<()> {
        let bytes = std::mem::take(&mut self.buffer);
        let chunk = loop {
            if self.chunks.len() < QUEUED_CHUNKS {
                break Queued { bytes, is_last, backlog: None };
            }
            if self.queue.may_run_ahead(self.shared) {
                break Queued::compressed(&bytes, is_last, &self.queue.backlog)?;
            }

            let is_abandoned = self.taken.recv_timeout(STOP_CHECK) == Err(RecvTimeoutError::Disconnected);
            if is_abandoned || self.shared.stopping() {
                return Err(ErrorKind::BrokenPipe.into());
            }
        };

        self.chunks.send(chunk).map_err(|_| ErrorKind::BrokenPipe)?;
        self.reader.wake();
        Ok(())
    }
}

impl Write for ChunkWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() == CHUNK_BYTES {
            self.send(false)?;
        }

        let len = bytes.len().min(CHUNK_BYTES - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..len]);
        Ok(len)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
