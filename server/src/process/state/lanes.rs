//! The threads that answer operators' requests which would take too long on a core or on the `admin` thread.
//!
//! A job writes its reply into a short queue, and waits while that is full. Each lane runs one job at a time, so health
//! checks and metrics do not wait behind a million watches.
//!
//! **Invariants**: a connection has at most one job, and that of a closed connection is skipped or ended. A reply takes
//! at most `QUEUED_CHUNKS` chunks beside those that are being written and sent. A slow reader delays other jobs by at
//! most `SLOW_READER_MAX`.

use super::ServerState;
use super::core_calls::STOP_CHECK;
use crate::admin::listings::Listing;
use crate::os::spawn;
use corral_net::WakeUp;
use crossbeam::channel::{Receiver, SendTimeoutError, Sender, bounded};
use parking_lot::{Condvar, Mutex};
use std::collections::VecDeque;
use std::io::{self, ErrorKind, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Duration;

const CHUNK_BYTES: usize = 128 << 10;
const QUEUED_CHUNKS: usize = 2;
const SLOW_READER_MAX: Duration = Duration::from_secs(5);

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
            while let Some(Job { work, chunks, reader, has_ended }) = queue.next(&shared) {
                let mut out =
                    ChunkWriter { shared: &shared, queue, chunks, reader, buffer: Vec::new(), delayed: Duration::ZERO };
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
        let (chunks, received) = bounded(QUEUED_CHUNKS);
        let reply = StreamedReply { chunks: received, has_ended: Arc::default() };

        let queue = &shared.lanes[self as usize];
        let mut waiting = queue.waiting.lock();
        waiting.retain(Job::is_wanted);
        waiting.push_back(Job { work: Box::new(work), chunks, reader, has_ended: Arc::downgrade(&reply.has_ended) });
        queue.changed.notify_one();
        reply
    }
}

/// A part of a reply.
pub(crate) enum Chunk {
    More(Vec<u8>),
    Last(Vec<u8>),
    /// The reply ends early.
    Failed,
}

/// The reply of a job. Dropping it takes the job back.
pub(crate) struct StreamedReply {
    chunks: Receiver<Chunk>,
    has_ended: Arc<AtomicBool>,
}

impl StreamedReply {
    pub(crate) fn is_ready(&self) -> bool {
        self.has_ended.load(Ordering::SeqCst) || !self.chunks.is_empty()
    }

    /// The next chunk, if it is ready.
    pub(crate) fn take(&self) -> Option<Chunk> {
        self.is_ready().then(|| self.chunks.try_recv().unwrap_or(Chunk::Failed))
    }
}

type Work = dyn FnOnce(&ServerState, &mut dyn Write) -> io::Result<()> + Send;

struct Job {
    work: Box<Work>,
    chunks: Sender<Chunk>,
    reader: Arc<WakeUp>,
    has_ended: Weak<AtomicBool>,
}

impl Job {
    fn is_wanted(&self) -> bool {
        self.has_ended.strong_count() > 0
    }
}

/// The jobs that wait for one thread.
#[derive(Default)]
pub(crate) struct LaneQueue {
    waiting: Mutex<VecDeque<Job>>,
    changed: Condvar,
}

impl LaneQueue {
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
    chunks: Sender<Chunk>,
    reader: Arc<WakeUp>,
    buffer: Vec<u8>,
    /// How long other jobs have waited for this one's reader.
    delayed: Duration,
}

impl ChunkWriter<'_> {
    fn send(&mut self, is_last: bool) -> io::Result<()> {
        let bytes = std::mem::take(&mut self.buffer);
        let mut chunk = if is_last { Chunk::Last(bytes) } else { Chunk::More(bytes) };
        loop {
            chunk = match self.chunks.send_timeout(chunk, STOP_CHECK) {
                Ok(()) => break,
                Err(SendTimeoutError::Timeout(chunk)) if !self.shared.stopping() => chunk,
                Err(_) => return Err(ErrorKind::BrokenPipe.into()),
            };

            if self.queue.waiting.lock().iter().any(Job::is_wanted) {
                self.delayed += STOP_CHECK;
            }
            if self.delayed > SLOW_READER_MAX {
                return Err(io::Error::new(ErrorKind::TimedOut, "it is read too slowly, and other commands wait"));
            }
        }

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
