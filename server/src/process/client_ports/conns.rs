//! The client connections of one core. This module passes their frames to the worker, sends replies, closes
//! connections, and answers four-letter words.
//!
//! **Invariants**: a socket has the same slot number here and in the worker; a socket that the worker does
//! not want to read for now is put on a list and read again without an event.
//!
//! **Not here**: where they come from ([`crate::process::state::arrivals`]), a single socket ([`super::sockets`]), what
//! frames mean ([`corral_machine::clients::worker`]), the loop ([`crate::process::core::event_loop`]).

use super::kernel_memory::KernelMemory;
use super::sockets::{ReadOutcome, SCRATCH, Socket, State};
use crate::admin::report::ConnReport;
use crate::admin::words;
use crate::process::peers::socket::PeerSocket;
use crate::process::state::DRAIN;
use crate::process::state::ServerState;
use crate::process::state::arrivals::Arrival;
use crate::process::state::lanes::Chunk;
use crate::process::state::shedding::{Candidate, Part};
use crate::process::state::word_replies::WordReply;
use corral_engine::disk::device::Device;
use corral_engine::disk::ring::{Ring, RingId, SocketEvent, WatchId};
use corral_engine::tree::prefetch::BATCH;
use corral_machine::clients::worker::Worker;
use corral_machine::event_loop::CoreMachine;
use corral_machine::event_loop::ReplicaDriver;
use corral_machine::replica::Now;
use corral_machine::requests::prefetch;
use corral_machine::stages::background_work::BackgroundWork;
use corral_machine::stages::slowest::SlowestWrites;
use corral_machine::stages::{Stage, Stages, TimedWrite};
use mio::{Interest, Registry, Token};
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// A core's machine with a real device and sockets.
pub(crate) type ProductionMachine = CoreMachine<Device, PeerSocket>;

/// How long a client may take to read the remaining bytes of a closing connection.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// The same for those in the kernel's send buffer.
const LINGER_TIMEOUT: Duration = Duration::from_secs(60);
/// Making this many bytes for a client can take a millisecond.
const LONG_REPLY: usize = 256 << 10;

/// A core turns to its other work, such as the heartbeats, after it has read or written sockets for this long.
const TIME_SLICE: Duration = Duration::from_millis(10);

pub(crate) struct Conns {
    core: usize,
    shared: Arc<ServerState>,
    registry: Registry,
    sockets: Vec<Option<Socket>>,
    /// Sockets to read again without an event. They were still readable when the worker wanted no more.
    pending_reads: Vec<u32>,
    /// Some of them have not been read in the last turn for lack of time, and come before all others.
    has_overdue_reads: bool,
    /// The ring in which the core slept last.
    ring: Option<RingId>,
    /// Closed sockets that the ring still watches.
    unwatched: Vec<WatchId>,
    /// The slots of connections that wait for the reply to a four-letter word.
    replies: Vec<(u32, WordReply)>,
    scratch: Vec<u8>,
    kernel_memory: KernelMemory,
    /// Connections to flush without an event. Between turns, those that have sent only a chunk of their output, or
    /// for which there was no time. They continue from the slot `flushes_from`.
    dirty: Vec<u32>,
    flushes_from: u32,
    /// The time that writes spent in the `reply` stage.
    stages: Stages,
    slowest: SlowestWrites,
    /// Connections to close, so that their clients go to other members.
    shedding: Option<Part>,
    /// The number of connections that were closed for that.
    shed: u64,
    /// Connections refused because their address had too many.
    refused: u64,
    dropped: u64,
    sent_bytes: u64,
    /// When [`Conns::close_late`] last checked the connections.
    last_check: Duration,
}

/// The ring in which the core sleeps, if it does.
pub(crate) fn ring_of(machine: &mut ProductionMachine) -> Option<&mut Ring> {
    match machine.driver.as_mut().map(ReplicaDriver::disk) {
        Some(Device::Ring(ring)) => Some(ring),
        _ => None,
    }
}

/// Has a socket watched by the ring in which the core sleeps, or by its poll if the ring watches enough already.
fn watch(socket: &mut Socket, slot: u32, ring: Option<&mut Ring>, registry: &Registry) -> io::Result<()> {
    let stream = socket.stream.socket_mut();
    socket.watch = ring.and_then(|ring| ring.watch(stream.as_raw_fd(), slot));
    match socket.watch {
        Some(_) => Ok(()),
        None => registry.register(stream, Token(slot as usize), Interest::READABLE | Interest::WRITABLE),
    }
}

impl Conns {
    pub(crate) fn new(core: usize, shared: Arc<ServerState>, registry: Registry) -> Conns {
        Conns {
            core,
            shared,
            registry,
            sockets: Vec::new(),
            pending_reads: Vec::new(),
            has_overdue_reads: false,
            ring: None,
            unwatched: Vec::new(),
            replies: Vec::new(),
            scratch: vec![0; SCRATCH],
            kernel_memory: KernelMemory::default(),
            dirty: Vec::new(),
            flushes_from: 0,
            stages: Stages::default(),
            slowest: SlowestWrites::default(),
            shedding: None,
            shed: 0,
            refused: 0,
            dropped: 0,
            sent_bytes: 0,
            last_check: Duration::ZERO,
        }
    }

    /// Takes over a new connection, unless its address already has too many.
    pub(crate) fn adopt(&mut self, machine: &mut ProductionMachine, arrival: Arrival, now: Now) {
        let Arrival { stream, remote, identities, is_counted } = arrival;
        if !is_counted && !self.shared.count(remote.ip()) {
            self.refused += 1;
            return;
        }

        let config = &self.shared.config;
        let _ = stream.socket().set_nodelay(true);
        if config.client_keep_alive {
            let _ = socket2::SockRef::from(stream.socket()).set_keepalive(true);
        }

        let slot = machine.clients.worker.open_as(identities).slot;
        let frame_max = config.frame_bytes_max as usize;
        let index = slot as usize;
        if self.sockets.len() <= index {
            self.sockets.resize_with(index + 1, || None);
        }
        let socket = self.sockets[index].insert(Socket::new(stream, remote, frame_max, now.uptime, now.wall_ms));
        self.shared.cores[self.core].conns.fetch_add(1, Ordering::Relaxed);

        match watch(socket, slot, ring_of(machine), &self.registry) {
            Ok(()) => self.read(machine, slot, now),
            Err(error) => self.close_unwatched(&mut machine.clients.worker, slot, &error),
        }
    }

    /// Sees to it that all sockets are watched while the core sleeps. A member that takes over another history opens
    /// its log anew, with another ring.
    pub(crate) fn register_sockets(&mut self, machine: &mut ProductionMachine) {
        let ended = std::mem::take(&mut self.unwatched);
        let mut id = None;
        if let Some(ring) = ring_of(machine) {
            for watch in ended {
                ring.unwatch(watch);
            }
            id = Some(ring.id());
        }

        if self.ring == id {
            return;
        }
        self.ring = id;

        for slot in 0..self.sockets.len() {
            let Some(socket) = &mut self.sockets[slot] else { continue };
            let Some(old) = socket.watch.take() else { continue };
            let mut ring = ring_of(machine);
            if let Some(ring) = &mut ring {
                ring.unwatch(old);
            }
            if let Err(error) = watch(socket, slot as u32, ring, &self.registry) {
                self.close_unwatched(&mut machine.clients.worker, slot as u32, &error);
            }
        }
    }

    fn close_unwatched(&mut self, worker: &mut Worker, slot: u32, error: &io::Error) {
        if let Some(socket) = &self.sockets[slot as usize] {
            tracing::warn!("cannot poll the connection from {}: {error}", socket.remote);
        }
        self.close(worker, slot);
    }

    pub(crate) fn dropped(&self) -> u64 {
        self.dropped
    }

    /// The number of connections that were closed so that their clients go to other members.
    pub(crate) fn shed(&self) -> u64 {
        self.shed
    }

    pub(crate) fn sent_bytes(&self) -> u64 {
        self.sent_bytes
    }

    /// The number of connections refused because of `maxClientCnxns`.
    pub(crate) fn refused(&self) -> u64 {
        self.refused
    }

    fn close(&mut self, worker: &mut Worker, slot: u32) {
        let Some(mut socket) = self.sockets[slot as usize].take() else { return };
        socket.stream.say_goodbye();
        match socket.watch {
            Some(watch) => self.unwatched.push(watch),
            None => _ = self.registry.deregister(socket.stream.socket_mut()),
        }

        self.replies.retain(|(reply_slot, _)| *reply_slot != slot);
        worker.close(slot);
        self.shared.cores[self.core].conns.fetch_sub(1, Ordering::Relaxed);
        self.shared.release_connection(socket.remote.ip());
    }

    /// Closes a connection with a reset, which discards its buffers in the kernel.
    fn abort(&mut self, worker: &mut Worker, slot: u32) {
        if let Some(socket) = &self.sockets[slot as usize] {
            let _ = socket2::SockRef::from(socket.stream.socket()).set_linger(Some(Duration::ZERO));
        }
        self.close(worker, slot);
    }

    /// Closes a connection as soon as the kernel has sent its output.
    fn finish(&mut self, worker: &mut Worker, slot: u32) {
        let Some(socket) = self.sockets[slot as usize].as_mut() else { return };
        if !self.kernel_memory.has_unsent(worker, socket, slot) {
            return self.close(worker, slot);
        }

        if socket.state == State::Open {
            socket.shut(Duration::ZERO);
            worker.hang_up(slot);
        }
        socket.state = State::Lingering(self.shared.uptime() + LINGER_TIMEOUT);
    }

    /// Measures the buffers in the kernel, if that is due.
    pub(crate) fn sweep(&mut self, worker: &mut Worker, now: Now) {
        for slot in self.kernel_memory.take_due(worker, now.uptime) {
            let Some(socket) = self.sockets[slot as usize].as_mut().filter(|socket| socket.is_due) else { continue };
            socket.is_due = false;
            self.kernel_memory.measure(worker, socket, slot);
            if matches!(socket.state, State::Lingering(_)) && worker.socket_usage(slot).unsent == 0 {
                self.close(worker, slot);
            }
        }
    }

    /// Handles the `nth` event of the turn that began `now`.
    pub(crate) fn event(&mut self, machine: &mut ProductionMachine, event: SocketEvent, nth: usize, now: Now) {
        self.has_overdue_reads = self.has_overdue_reads || self.is_slice_over(nth, now.uptime);
        let slot = event.number;
        let Some(socket) = self.sockets.get_mut(slot as usize).and_then(Option::as_mut) else { return };
        socket.half_closed |= event.is_closed;
        socket.readable |= event.is_readable || socket.half_closed;

        if self.has_overdue_reads {
            self.pending_reads.extend((!std::mem::replace(&mut socket.listed, true)).then_some(slot));
            self.dirty.extend(event.is_writable.then_some(slot));
        } else {
            self.read(machine, slot, now);
            if event.is_writable {
                self.flush(&mut machine.clients.worker, slot, now);
            }
        }
        if event.is_writable {
            machine.clients.worker.on_writable(slot, now.uptime);
        }
    }

    /// Returns true if the `nth` socket must wait for the next turn. The clock is read only for some.
    fn is_slice_over(&self, nth: usize, began: Duration) -> bool {
        nth % 8 == 7 && self.shared.uptime() >= began + TIME_SLICE
    }

    /// Reads the sockets that need no event.
    pub(crate) fn resume_reads(&mut self, machine: &mut ProductionMachine, now: Now) {
        self.has_overdue_reads = false;
        let slots = std::mem::take(&mut self.pending_reads);
        for (nth, &slot) in slots.iter().enumerate() {
            if self.is_slice_over(nth, now.uptime) {
                self.has_overdue_reads = true;
                self.pending_reads.splice(..0, slots[nth..].iter().copied());
                return;
            }
            if let Some(socket) = self.sockets[slot as usize].as_mut() {
                socket.listed = false;
                self.read(machine, slot, now);
            }
        }
    }

    /// Returns true if there is work that no event announces.
    pub(crate) fn has_work(&self, worker: &Worker) -> bool {
        // The last report may have come while this core was not asleep yet, so no wake-up was sent.
        !self.pending_reads.is_empty()
            || worker.dirty() > 0
            || self.has_long_replies()
            || !self.shared.cores[self.core].shedding.is_empty()
            || self.replies.iter().any(|(slot, reply)| !worker.has_output(*slot) && reply.is_ready(&self.shared))
    }

    /// Returns true if a socket has taken only a chunk of its output, and may take more.
    pub(crate) fn has_long_replies(&self) -> bool {
        !self.dirty.is_empty()
    }

    /// Reads a socket once and passes its frames to the worker. Frames that the worker did not want before
    /// come first.
    fn read(&mut self, machine: &mut ProductionMachine, slot: u32, now: Now) {
        let index = slot as usize;
        let Some(socket) = self.sockets[index].as_mut() else { return };
        if socket.state != State::Open {
            if socket.drain(&mut self.scratch) && matches!(socket.state, State::Draining(_)) {
                self.finish(&mut machine.clients.worker, slot);
            }
            return;
        }
        if socket.has_sent_word || !machine.clients.worker.wants_more(slot) {
            if socket.readable {
                self.kernel_memory.on_unread(&mut machine.clients.worker, socket, slot);
            }
            return;
        }

        let kept = socket.frames.kept().len();
        let frame_max = machine.clients.worker.frame_bytes_max(slot);
        socket.frames.set_limit(frame_max);

        // A worker that yields leaves complete frames behind. Reading further ahead would only make their buffer grow.
        let limit = machine.clients.worker.read_limit(slot).min(SCRATCH);
        let has_backlog = kept >= limit && socket.frames.incoming().is_some_and(|len| kept >= 4 + len);
        let mut chunk = 0..0;
        let mut ended = false;
        if kept < 4 + frame_max && !has_backlog && socket.readable {
            match socket.read(&mut self.scratch[..limit]) {
                ReadOutcome::Bytes(start, len) => chunk = start..start + len,
                ReadOutcome::Nothing => {}
                ReadOutcome::End => ended = true,
                ReadOutcome::Word(word) => {
                    socket.has_sent_word = true;
                    return self.word(&mut machine.clients.worker, slot, word);
                }
            }
        }

        // A handshake that has waited in the socket would take the session from the client's next connection.
        if !chunk.is_empty() && !machine.clients.worker.has_session(slot) && socket.is_abandoned() {
            self.dropped += 1;
            return self.close(&mut machine.clients.worker, slot);
        }

        let sequences = machine.driver.as_ref().is_some_and(|driver| driver.replica.zab().leadership().is_some());
        let received = chunk.len() as u64;
        let fed = machine.run(now, |run| {
            let mut nth = 0;
            socket.frames.feed_with_lookahead(&self.scratch[chunk], |frame, following| {
                run.frame(slot, frame, |worker, tree| {
                    if nth % BATCH == 0 && !following.is_empty() && worker.has_session(slot) {
                        prefetch::frames(tree, frame, following, sequences);
                    }
                    nth += 1;
                })
            })
        });

        let worker = &mut machine.clients.worker;
        if let Err(error) = fed {
            // The client only sees that its connection is closed. Without a session it may be anything, such as a
            // scanner.
            if worker.has_session(slot) {
                tracing::warn!("the client {} is disconnected: {error}", socket.remote);
            }
            return worker.hang_up(slot);
        }

        if ended {
            self.dropped += 1;
            socket.ended = true;
            socket.readable = false;
        }
        socket.fed = fed.is_ok_and(|flow| flow.is_continue());
        if socket.fed
            && let Some(len) = socket.frames.incoming()
        {
            worker.receives(slot, len);
        }

        worker.update_socket(slot, |usage| {
            usage.buffered = socket.frames.kept().len();
            usage.transferred += received;
        });
        if socket.readable && !worker.wants_more(slot) {
            self.kernel_memory.on_unread(worker, socket, slot);
        }

        if socket.readable || !socket.fed {
            self.schedule_read(worker, slot);
        }
        self.close_if_ended(worker, slot);
    }

    /// Puts a socket on the list of sockets to read again without an event, if the worker wants more.
    fn schedule_read(&mut self, worker: &Worker, slot: u32) {
        let socket = self.sockets[slot as usize].as_mut().expect("only open sockets are read");
        if !socket.listed && worker.wants_more(slot) {
            socket.listed = true;
            self.pending_reads.push(slot);
        }
    }

    pub(crate) fn flush_all(&mut self, worker: &mut Worker, now: Now) {
        if self.dirty.is_empty() && worker.dirty() == 0 {
            return;
        }

        let mut dirty = std::mem::take(&mut self.dirty);
        worker.take_dirty(&mut dirty);
        let from = std::mem::take(&mut self.flushes_from);
        if from > 0 {
            dirty.sort_unstable_by_key(|slot| slot.wrapping_sub(from));
        }

        let began = if dirty.len() < 8 { now.uptime } else { self.shared.uptime() };
        let mut flushed = 0;
        while let Some(&slot) = dirty.get(flushed) {
            if self.is_slice_over(flushed, began) {
                self.flushes_from = slot.max(1);
                break;
            }
            self.flush(worker, slot, now);
            flushed += 1;
        }

        dirty.drain(..flushed);
        dirty.append(&mut self.dirty);
        dirty.sort_unstable();
        dirty.dedup();
        self.dirty = dirty;
    }

    fn flush(&mut self, worker: &mut Worker, slot: u32, now: Now) {
        let Some(socket) = self.sockets.get_mut(slot as usize).and_then(Option::as_mut) else { return };
        if worker.is_evicted(slot) {
            return self.abort(worker, slot);
        }
        let Some((out, closing)) = worker.output(slot, self.shared.clock.checked_uptime()) else { return };
        if socket.state != State::Open {
            return;
        }

        let pending = out.rest();
        let written = if pending.len() < LONG_REPLY {
            socket.write(pending)
        } else {
            self.shared.background_activity.track(BackgroundWork::LongReply, || socket.write(pending))
        };
        let Ok((n, takes_more)) = written else { return self.close(worker, slot) };
        out.advance(n);
        self.sent_bytes += n as u64;
        if takes_more {
            self.dirty.push(slot);
        }

        let unsent = !out.rest().is_empty();
        if unsent && n > 0 {
            worker.client_reads(slot, now.uptime);
        }
        if closing && unsent {
            // A client that does not read its last bytes must not keep the connection open.
            socket.close_by.get_or_insert(now.uptime + DRAIN_TIMEOUT);
        }

        if !unsent && let Some(replies) = worker.take_unsent(slot) {
            let sent = self.shared.uptime();
            self.stages.record(Stage::Reply, sent.saturating_sub(replies.applied), replies.count);
            if let Some(mut write) = replies.slowest {
                write.end(Stage::Reply, sent);
                write.beside = self.shared.background_activity.since(write.received);
                self.slowest.add(&write);
            }
        }
        worker.sent(slot);
        self.kernel_memory.on_written(worker, socket, slot, n);

        if closing && !unsent {
            socket.shut(now.uptime + DRAIN);
            if socket.drain(&mut self.scratch) {
                self.finish(worker, slot);
            }
        } else if !socket.listed && (socket.readable || !socket.frames.kept().is_empty()) {
            self.schedule_read(worker, slot);
        }
        self.close_if_ended(worker, slot);
    }

    /// Closes a connection whose client has shut its side, once all its requests are answered.
    fn close_if_ended(&mut self, worker: &mut Worker, slot: u32) {
        let Some(socket) = self.sockets[slot as usize].as_ref() else { return };
        if socket.ended && socket.fed && worker.is_idle(slot) {
            self.finish(worker, slot);
        }
    }

    fn word(&mut self, worker: &mut Worker, slot: u32, word: &'static str) {
        if !self.shared.config.words.allows(word) {
            send_chunk(worker, slot, Chunk::Last(words::not_allowed(word).into()));
            return;
        }

        let Some(socket) = &self.sockets[slot as usize] else { return };
        self.replies.push((slot, WordReply::begin(&self.shared, self.core, word, socket.remote.ip())));
    }

    /// Sends the replies to four-letter words that are ready.
    pub(crate) fn send_four_letter_replies(&mut self, worker: &mut Worker, now: Now) {
        if self.replies.is_empty() {
            return;
        }

        self.replies.retain(|(slot, reply)| {
            if worker.has_output(*slot) {
                return true;
            }
            // The client's timeout runs only while it has something to read.
            if let Some(socket) = &mut self.sockets[*slot as usize]
                && matches!(reply, WordReply::Streamed(_))
            {
                socket.since = now.uptime;
            }

            let Some(chunk) = reply.take(&self.shared) else { return true };
            send_chunk(worker, *slot, chunk)
        });
        self.flush_all(worker, now);
    }

    pub(crate) fn open_count(&self) -> usize {
        self.sockets.iter().flatten().filter(|socket| socket.state == State::Open).count()
    }

    pub(crate) fn stages(&self) -> &Stages {
        &self.stages
    }

    /// The number of slots for connections, which may be free.
    pub(crate) fn slots(&self) -> usize {
        self.sockets.len()
    }

    /// The connections in these slots.
    pub(crate) fn list(&self, worker: &Worker, slots: Range<usize>) -> impl Iterator<Item = ConnReport> {
        slots.filter_map(|slot| {
            let socket = self.sockets.get(slot)?.as_ref().filter(|socket| socket.state == State::Open)?;
            let (session, counters, outstanding) = worker.describe(slot as u32);
            Some(ConnReport {
                remote: socket.remote,
                is_secure: socket.stream.is_secure(),
                session,
                since_ms: socket.since_ms,
                counters,
                outstanding,
            })
        })
    }

    /// The slowest writes of this core's clients ([`SlowestWrites::read`]).
    pub(crate) fn slowest_writes(&mut self) -> Vec<TimedWrite> {
        self.slowest.read(self.shared.uptime()).to_vec()
    }

    /// Closes connections that have timed out ([`Worker::timeout_at`]), did not read their last bytes in time, or have
    /// been drained long enough.
    pub(crate) fn close_late(&mut self, worker: &mut Worker, now: Now) {
        // After a pause of the whole server, what clients sent meanwhile is still to be read.
        let before = std::mem::replace(&mut self.last_check, now.uptime);
        let handshake_timeout = Duration::from_millis(self.shared.config.sessionless_cnxn_timeout_ms.into());

        for slot in 0..self.sockets.len() as u32 {
            let Some(socket) = self.sockets[slot as usize].as_ref() else { continue };
            let late = match socket.state {
                State::Draining(until) | State::Lingering(until) => now.uptime >= until,
                State::Open => {
                    let timeout_at =
                        worker.timeout_at(slot, socket.since, socket.half_closed || socket.ended, handshake_timeout);
                    let read_until = if worker.has_session(slot) { before } else { now.uptime };
                    timeout_at.is_some_and(|at| read_until >= at) || socket.close_by.is_some_and(|by| now.uptime >= by)
                }
            };
            if late && matches!(socket.state, State::Lingering(_)) {
                self.abort(worker, slot);
            } else if late {
                self.finish(worker, slot);
            }
        }
    }

    /// Closes the next connection whose client shall go to another member, if it is time for that.
    pub(crate) fn shed_next(&mut self, worker: &mut Worker, now: Now) {
        if let Some(order) = self.shared.cores[self.core].shedding.pop() {
            let slots = (0..self.sockets.len()).filter(|slot| self.sockets[*slot].is_some());
            self.shedding = Some(Part::new(order, self.core, slots.map(|slot| slot as u32).collect(), now.uptime));
        }

        let Some(mut part) = self.shedding.take() else { return };
        let began = part.began();
        if let Some(slot) = part.next(now.uptime, |slot| self.candidate(worker, slot, began)) {
            // The client gets its last replies, and then the end of the stream.
            worker.hang_up(slot);
            self.flush(worker, slot, now);
            self.shed += 1;
        }

        if !part.is_done(now.uptime) {
            self.shedding = Some(part);
            return;
        }
        drop(part);
        self.shared.wake_admin();
    }

    fn candidate(&self, worker: &Worker, slot: u32, began: Duration) -> Candidate {
        let Some(socket) = &self.sockets[slot as usize] else { return Candidate::Gone };
        if socket.state != State::Open || socket.has_sent_word || socket.since > began {
            return Candidate::Gone;
        }

        match worker.describe(slot) {
            (None, ..) => Candidate::Gone,
            (Some(_), counters, 0) if socket.frames.kept().is_empty() => Candidate::Idle(counters.active_at),
            _ => Candidate::Busy,
        }
    }

    /// When [`Conns::shed_next`] or [`Conns::sweep`] has something to do, even without an event.
    pub(crate) fn deadline(&self, worker: &Worker) -> Option<Duration> {
        self.shedding.as_ref().map(Part::deadline).into_iter().chain(self.kernel_memory.deadline(worker)).min()
    }

    pub(crate) fn close_all(&mut self, worker: &mut Worker) {
        for slot in 0..self.sockets.len() as u32 {
            self.close(worker, slot);
        }
    }
}

/// Queues a part of the reply to a four-letter word. Returns true if more follows.
fn send_chunk(worker: &mut Worker, slot: u32, chunk: Chunk) -> bool {
    let text: &[u8] = match &chunk {
        Chunk::More(bytes) | Chunk::Last(bytes) => bytes,
        Chunk::Failed => b"\nThis reply is incomplete; the server's log says why.\n",
    };
    // A shutdown may have closed the connection while its reply was being made.
    let is_open = worker.send_text(slot, text);

    let has_more = is_open && matches!(chunk, Chunk::More(_));
    if !has_more {
        worker.hang_up(slot);
    }
    has_more
}
