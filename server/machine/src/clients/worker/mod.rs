//! The clients of one core, as a state machine over frames. It does the handshakes, answers reads from the
//! tree, keeps each client's replies in request order, and sends watch events.
//!
//! Reads are answered here, from the shared tree. Writes go to the replica through a [`Port`], and their
//! replies come back in a [`Delivery`](crate::clients::delivery::Delivery). A request that must not overtake an
//! earlier one of its connection is queued until that one is answered. But a small read between two writes goes to
//! the replica with the second write, and is answered right before that write is applied. So a pipeline of reads
//! and writes needs no more disk writes than one of writes alone.
//!
//! Frames enter in `dispatch`, which carries out what `decision` says, and the replica's results enter in `deliver`.
//! The parts that own state do not know the [`Worker`], which passes them what they need.
//!
//! **Invariants** (R1–R3 of the design):
//! - Replies leave in request order.
//! - A read sees every earlier write of its connection and no later one.
//! - Before the reply to a read, the client gets all events up to the state that the read saw. For this, the
//!   caller passes in all queued deliveries *after* it has locked the tree and *before* it passes in frames.
//! - The memory for one connection is bounded ([`QUEUED_MAX`], [`Bounds`]), and so is that of all together
//!   (`charges`). At a bound its socket is not read, and received requests wait. A client that does not read its
//!   events is disconnected. Its session lives on, and after a reconnect the client learns what it has missed.
//! - During a graceful shutdown no connection is read, and a request that the worker has accepted for a session gets
//!   its reply before the connection is closed.
//!
//! **Not here**: sockets and frame limits (`corral_server::process`), how writes are carried out
//! ([`crate::replica`]), four-letter words.

mod accounts;
mod activity;
mod attribution;
mod charges;
mod conn;
mod connections;
mod decision;
mod deliver;
mod dispatch;
mod ephemerals;
mod eviction;
mod extended_writes;
mod filtered_list;
mod handshake;
mod hold;
mod incoming;
mod keeper;
mod login;
mod long_lists;
mod long_reads;
mod multi_read;
mod piggyback;
mod queue;
mod reads;
mod restorations;
mod retry_queue;
mod session_lease;
mod set_watches;
mod slices;
mod stats;
mod timeouts;
mod withheld;

pub use accounts::{SMALL, SocketUsage};
pub use conn::{ConnCounters, UnsentReplies};
pub use login::{LoginOptions, LoginStep, LoginStepDone};
pub use piggyback::answer_piggybacked;
pub use queue::ByteQueue;
pub use reads::View;
pub use slices::SliceLimits;
pub use stats::{WorkerCounters, WorkerStats};

use crate::budget::{Bounds, BudgetState, LargeRequests};
use crate::clients::session_passwords::SessionPasswords;
use crate::clients::watch::Watches;
use crate::clients::watch_filter::{FilterEntries, Interest};
use crate::memory::{Account, MemoryBudget};
use crate::options::{AccessOptions, MultiReadLimits};
use crate::requests::WriteRequest;
use crate::requests::authorizer::Authorizer;
use crate::requests::identity::Identities;
use crate::requests::prepared::PreparedWrites;
use crate::requests::session::{ConnId, Renewal};
use crate::stages::client::Client;
use crate::traffic::errors::Errors;
use crate::traffic::namespaces::{Names, Namespaces};
use crate::traffic::sampler::Samples;
use accounts::Charges;
pub use activity::ActiveSessions;
use activity::SessionActivity;
use attribution::Attribution;
use conn::Phase;
use connections::Connections;
use corral_engine::Tree;
use corral_proto::keeper::Features;
use corral_proto::{SessionId, Xid, Zxid};
use hold::Hold;
use login::{AuthExchange, Logins};
use long_lists::LongLists;
use long_reads::LongReads;
use restorations::Restorations;
use slices::ReadSlice;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// Upper bound for the unanswered requests of one connection.
pub const QUEUED_MAX: usize = 2000;

#[derive(Clone, Debug)]
pub struct WorkerOptions {
    pub core: u16,
    /// Seeds the hash of watched paths ([`Watches::new`]).
    pub seed: u64,
    pub min_timeout_ms: i32,
    pub max_timeout_ms: i32,
    /// Upper bound for the requests at the replica, over all connections (`globalOutstandingLimit`). At the
    /// bound, only connections without unanswered requests are read.
    pub outstanding_max: usize,
    /// Requests that have waited longer than this are refused (`throttled_op_wait_time`). `None`: never.
    pub throttled_after: Option<Duration>,
    /// `jute.maxbuffer`.
    pub request_bytes_max: usize,
    /// Upper bounds for the memory that clients can make this worker use.
    pub bounds: Bounds,
    /// The limit on large requests of all workers (`largeRequestMaxBytes`).
    pub large_requests: LargeRequests,
    pub access: AccessOptions,
    /// How clients log in with SASL. `None`: they cannot.
    pub login: Option<LoginOptions>,
}

/// The way to the replica: a direct call on its own core, a queue from the others.
pub trait Port {
    /// Returns true if there is capacity for another request. If not, the worker offers the request again later.
    fn has_capacity(&self) -> bool;
    /// Returns true if there is capacity to resume a session. That need not wait behind writes.
    fn has_capacity_to_renew(&self) -> bool {
        self.has_capacity()
    }
    /// Returns true if the replica is likely to sequence a write itself, and so has a use for its decoded form.
    fn sequences(&self) -> bool {
        true
    }
    /// Returns true if the history began with the restore of a backup, so that no server has what clients saw after it.
    fn is_restored(&self) -> bool {
        false
    }

    /// Returns true if this member is a leader or a standalone server.
    fn leads(&self) -> bool {
        false
    }
    /// Returns true if the worker should stop reading for now, because it delays writes.
    fn should_yield(&self) -> bool {
        false
    }
    /// Returns true if a write waits for the tree's lock. This is cheap enough to ask after every read.
    fn blocks_writer(&self) -> bool {
        false
    }
    /// Hands a write over to `core-0`. The caller has checked for capacity, and passes the tree if it has locked it.
    fn hand_over(&mut self, tree: Option<&Tree>, request: &WriteRequest<'_>);
    /// Requests a signal when the transaction that a new client has `seen` is applied. Returns false if this member has
    /// not even logged it, or if the queue to the replica is full.
    fn await_txn(&mut self, tree: &Tree, conn: ConnId, seen: Zxid) -> bool;
    /// Requests a new session. The caller has checked for capacity.
    fn open_session(&mut self, tree: &Tree, conn: ConnId, timeout_ms: i32);
    /// Requests the renewal of an existing session. The caller has checked for capacity.
    fn renew_session(&mut self, renewal: Renewal);
}

/// The clients of one core.
pub struct Worker {
    options: WorkerOptions,
    access: Authorizer,
    conns: Connections,
    watches: Watches,
    long_lists: LongLists,
    long_reads: LongReads,
    restorations: Restorations,
    slice: ReadSlice,
    /// The requests that the replica has. Queued ones do not count, so a client that reads slowly holds up no other.
    in_flight: usize,
    /// When memory was last reviewed, and when stalled clients are next looked for.
    reviewed_at: Duration,
    next_scan: Duration,
    /// The operations of the write that is being handed over.
    decoded: PreparedWrites,
    activity: SessionActivity,
    logins: Logins,
    session_passwords: SessionPasswords,
    multi_read_limits: MultiReadLimits,
    /// This member has no quorum and serves only clients that accept a read-only server.
    read_only: bool,
    /// The extensions of ClickHouse Keeper that this member offers.
    features: Features,
    /// The server is shutting down, and no connection is read any more.
    is_shutting_down: bool,
    /// The member is between two leaders.
    hold: Option<Hold>,
    /// The output of a connection that must not be sent anything.
    nothing: ByteQueue,
}

/// Setup, and the lifecycle of connections.
impl Worker {
    pub fn new(options: WorkerOptions) -> Worker {
        let watches = Watches::new(options.seed);
        let conns = Connections::new(options.large_requests.clone(), options.bounds.spare_buffers);

        Worker {
            access: Authorizer::new(options.access.clone()),
            options,
            conns,
            watches,
            long_lists: LongLists::new(),
            long_reads: LongReads::default(),
            restorations: Restorations::default(),
            slice: ReadSlice::new(SliceLimits::PRODUCTION),
            in_flight: 0,
            reviewed_at: Duration::ZERO,
            next_scan: Duration::ZERO,
            decoded: PreparedWrites::default(),
            activity: SessionActivity::default(),
            logins: Logins::default(),
            session_passwords: SessionPasswords::default(),
            multi_read_limits: MultiReadLimits::DEFAULT,
            read_only: false,
            features: Features::NONE,
            is_shutting_down: false,
            hold: None,
            nothing: ByteQueue::default(),
        }
    }

    pub fn set_slice_limits(&mut self, limits: SliceLimits) {
        self.slice.set_limits(limits);
    }

    /// Replaces ZooKeeper's public passwords. Call it before the first connection.
    pub fn set_session_passwords(&mut self, passwords: SessionPasswords) {
        self.session_passwords = passwords;
    }

    pub fn set_multi_read_limits(&mut self, limits: MultiReadLimits) {
        self.multi_read_limits = limits;
    }

    /// Enters the watches of this worker into a filter. Call it before the first request.
    pub fn publish_watches_to(&mut self, filter: FilterEntries) {
        self.watches.publish_to(filter);
    }

    /// Shares a budget with the workers of this many cores. Call it before the first connection.
    pub fn share_memory(&mut self, budget: Arc<MemoryBudget>, cores: usize) {
        self.conns.charges = Charges::new(budget, cores);
    }

    /// Counts the replies above 80 % of `bytes`, the most that its clients are assumed to accept.
    pub fn set_client_reply_limit(&mut self, bytes: usize) {
        self.conns.large_reply_bytes = bytes / 5 * 4;
    }

    /// Records the load together with the other workers. Call it before the first request.
    pub fn share_load(&mut self, samples: Samples, names: Names) {
        let seed = self.options.seed.wrapping_add(self.options.core.into());
        self.conns.attribution = Attribution::new(samples, names, seed);
    }

    pub fn open(&mut self, remote: IpAddr) -> ConnId {
        self.open_as(Identities::from_address(remote))
    }

    pub fn open_as(&mut self, who: Identities) -> ConnId {
        let slot = self.conns.insert(who, &self.options.bounds);
        self.conns[slot].id(self.options.core, slot)
    }

    /// Sends no more on this connection and closes it when all output is sent.
    pub fn hang_up(&mut self, slot: u32) {
        self.conns.hang_up(slot);
    }

    /// Hangs up on a client. Returns false if that connection is closed or closing already.
    pub fn disconnect(&mut self, conn: ConnId) -> bool {
        let open = self.conns.slot(conn).filter(|slot| matches!(self.conns[*slot].phase, Phase::Open(_)));
        let Some(slot) = open else { return false };
        self.hang_up(slot);
        true
    }

    /// Closes all connections that have or request a session.
    pub fn hang_up_all(&mut self) {
        self.conns.hang_up_if(|conn| matches!(conn.phase, Phase::Open(_) | Phase::Opening { .. }));
    }

    /// Stops reading from all connections, including future ones.
    pub fn begin_shutdown(&mut self) {
        self.is_shutting_down = true;
    }

    /// Closes the connections that await no replies, each after its output is sent.
    pub fn hang_up_answered(&mut self) {
        self.conns.hang_up_if(|conn| !conn.awaits_replies() && !matches!(conn.phase, Phase::Closing));
    }

    /// Returns true if no connection awaits a reply or has unsent output.
    pub fn is_drained(&self) -> bool {
        self.conns.iter().all(|(_, conn)| !conn.awaits_replies() && conn.out.rest().is_empty())
    }

    pub fn close(&mut self, slot: u32) {
        let conn = self.conns.remove(slot, &mut self.watches, &self.options.bounds);
        for key in &conn.expected_watches {
            self.watches.forget(*key);
        }
        self.in_flight -= conn.sent;
        self.activity.on_close(&conn);
        self.long_lists.close(slot);
        self.long_reads.close(slot);
        self.restorations.close(slot);
    }
}

/// The output for the sockets.
impl Worker {
    /// Upper bound for the number of connections that [`Worker::take_dirty`] returns.
    pub fn dirty(&self) -> usize {
        self.conns.dirty_count()
    }

    /// Adds to `into` the connections that have output, must be closed, or may be read again since the last
    /// call. A connection may be listed twice or may be gone.
    pub fn take_dirty(&mut self, into: &mut Vec<u32>) {
        self.conns.take_dirty(into);
    }

    /// The output of a connection that may be sent `now`, and whether to close the connection after it. `None` if the
    /// connection is gone. The caller must have just read the clock, because the process may have been paused.
    pub fn output(&mut self, slot: u32, now: Duration) -> Option<(&mut ByteQueue, bool)> {
        let conn = self.conns.take_for_output(slot)?;
        let is_closing = matches!(conn.phase, Phase::Closing);
        let out = if self.activity.allows_output(conn, slot, now) { &mut conn.out } else { &mut self.nothing };
        Some((out, is_closing))
    }

    /// Appends the text of a four-letter word to the output of a connection. Returns false if that is closing.
    pub fn send_text(&mut self, slot: u32, text: &[u8]) -> bool {
        let (conn, spare_buffers) = self.conns.with_spare_buffers(slot);
        if matches!(conn.phase, Phase::Closing) {
            return false;
        }

        spare_buffers.lend(&mut conn.out, text.len());
        conn.out.extend(text);
        self.conns.mark_dirty(slot);
        true
    }

    /// Returns true if the socket has not taken all output of a connection.
    pub fn has_output(&self, slot: u32) -> bool {
        !self.conns[slot].out.rest().is_empty()
    }

    /// Called after the socket has taken output. Requests that waited for that continue with the next
    /// [`Worker::retry`].
    pub fn sent(&mut self, slot: u32) {
        let conn = &mut self.conns[slot];
        if !conn.awaits_lease {
            conn.is_socket_full = !conn.out.rest().is_empty();
        }
        let deferred_events = self.long_lists.events_of(slot).map_or(0, |events| events.rest().len());
        self.conns.on_sent(slot, deferred_events);
    }

    /// The replies to writes in [`Worker::output`] since the last call.
    pub fn take_unsent(&mut self, slot: u32) -> Option<UnsentReplies> {
        let conn = &mut self.conns[slot];
        if conn.awaits_lease { None } else { conn.unsent.take() }
    }

    /// Frees the buffers that no connection uses. Call it now and then.
    pub fn free_spare_buffers(&mut self) {
        self.conns.free_spare_buffers();
        self.decoded.clear();
        for account in Account::ALL {
            self.conns.charges.publish(account);
        }
    }
}

/// Long work, which would delay the writes of all clients if it were done at once. It is done in slices or by another
/// thread, and a request that needs it is deferred meanwhile.
impl Worker {
    /// Returns true if [`Worker::run_long_work_slice`] or [`Worker::restore_watches`] has work.
    pub fn has_long_work(&self) -> bool {
        let has_reads = !self.long_lists.is_idle() || self.long_reads.can_continue();
        !self.is_holding() && (has_reads || !self.restorations.is_empty() || self.conns.has_tombstones())
    }

    /// Takes one step of it. Call [`Worker::finish_long_read`] afterwards. Requests that waited for it continue with
    /// the next [`Worker::retry`].
    pub fn run_long_work_slice(&mut self, tree: &Tree, now: Duration) {
        if self.is_holding() {
            return;
        }

        let access = &self.access;
        let limits = self.slice.limits();

        self.conns.continue_closing(&mut self.watches);
        self.long_lists.step(tree, access, limits, &mut self.conns, &mut self.watches, now);
        self.long_reads.step(tree, access, limits, &mut self.conns, &mut self.watches);
    }

    /// Encodes the reply to a read that [`Worker::run_long_work_slice`] has completed. Call it after releasing the
    /// tree's lock, and before the next [`Worker::deliver`].
    pub fn finish_long_read(&mut self, now: Duration) {
        self.long_reads.finish(&mut self.conns, now);
    }

    /// How often a turn calls [`Worker::restore_watches`]. It is 0 if that has no work.
    pub fn restoration_slices(&self) -> usize {
        if self.restorations.is_empty() || self.is_holding() { 0 } else { self.slice.limits().restoration_slices }
    }

    /// Returns true if it must be called before another socket is read.
    pub fn has_restoration_backlog(&self) -> bool {
        self.restorations.have_backlog(self.slice.limits()) && !self.is_holding()
    }

    /// Executes one slice of a large setWatches. Requests that waited for it continue with the next [`Worker::retry`].
    pub fn restore_watches(&mut self, tree: &Tree, now: Duration) {
        if !self.is_holding() {
            self.restorations.step(tree, &self.access, self.slice.limits(), &mut self.conns, &mut self.watches, now);
        }
    }

    /// When [`Worker::review_memory`] or [`Worker::check_hold`] must be called, even without an event.
    pub fn deadline(&self) -> Option<Duration> {
        self.review_deadline().into_iter().chain(self.hold.and_then(|hold| hold.check_at)).min()
    }

    /// The steps that another thread has to do.
    pub fn take_login_steps(&mut self) -> Vec<LoginStep> {
        self.logins.take_steps()
    }

    pub fn has_login_steps(&self) -> bool {
        self.logins.has_steps()
    }

    /// Another thread has done a step. Requests that waited for it continue with the next [`Worker::retry`].
    pub fn login_step_done(&mut self, now: Duration, done: LoginStepDone) {
        let Some(slot) = self.conns.slot(done.conn()) else { return };
        if let Some((xid, since)) = self.conns.end_deferral(slot) {
            self.auth_exchange(now, since, slot, xid).resume_login(done);
        }
    }

    fn auth_exchange(&mut self, now: Duration, since: Duration, slot: u32, xid: Xid) -> AuthExchange<'_> {
        AuthExchange { options: &self.options, conns: &mut self.conns, logins: &mut self.logins, slot, xid, since, now }
    }
}

/// State and metrics.
impl Worker {
    /// The changes of the tree that the worker must be told of.
    pub fn interest(&self) -> Interest {
        if !self.long_lists.is_idle() || self.long_lists.has_blocked() || !self.long_reads.is_empty() {
            Interest::All
        } else if !self.watches.is_empty() || self.watches.expects_any() {
            Interest::Watched
        } else {
            Interest::None
        }
    }

    /// Returns true if all requests of the connection are answered.
    pub fn is_idle(&self, slot: u32) -> bool {
        self.conns[slot].waiting.is_empty() && !self.conns[slot].awaits_lease
    }

    /// Returns true if the client waits for replies. One that does not read those it has got does not.
    pub fn owes_replies(&self, slot: u32) -> bool {
        let conn = &self.conns[slot];
        (!conn.waiting.is_empty() || conn.usage.need.is_some()) && !conn.has_unread_replies()
    }

    /// Returns false while the worker waits for the connection's handshake.
    pub fn has_session(&self, slot: u32) -> bool {
        !matches!(self.conns[slot].phase, Phase::New)
    }

    pub fn outstanding(&self) -> usize {
        self.conns.outstanding()
    }

    pub fn watches(&self) -> &Watches {
        &self.watches
    }

    pub fn watches_mut(&mut self) -> &mut Watches {
        &mut self.watches
    }

    /// The client of a connection that has a session.
    pub fn client(&mut self, slot: u32) -> Client {
        Client::clone(self.conns[slot].requester().client())
    }

    /// The session of a connection. `None` if it has none, or if the slot is free.
    pub fn session(&self, slot: u32) -> Option<SessionId> {
        if !self.conns.contains(slot) {
            return None;
        }
        self.conns[slot].session.map(|(session, _)| session)
    }

    /// Hands the latest samples of the load over to the shared ones.
    pub fn flush_samples(&mut self) {
        self.conns.attribution.sampler.flush();
    }

    /// The bytes of the successful reads in each namespace.
    pub fn namespace_reads(&self) -> &Namespaces {
        &self.conns.attribution.namespace_reads
    }

    pub fn errors(&self) -> &Errors {
        &self.conns.attribution.errors
    }

    pub fn stats(&self) -> &WorkerStats {
        self.conns.stats()
    }

    pub fn counters(&self) -> WorkerCounters {
        self.conns.counters()
    }

    /// Resets the counters of requests (`srst`).
    pub fn reset_counters(&mut self) {
        self.conns.reset_counters();
    }

    /// Resets the counters of each connection (`crst`).
    pub fn reset_connections(&mut self) {
        for (_, conn) in self.conns.iter_mut() {
            conn.counters.reset();
        }
    }

    pub fn budgets(&self) -> impl Iterator<Item = BudgetState> {
        let per_connection = self.conns.iter().flat_map(|(_, conn)| conn.budgets_for_client());
        per_connection.chain(self.conns.account_states())
    }

    /// The details of one connection for `cons`: its session and timeout in ms, its counters, and its
    /// unanswered requests.
    pub fn describe(&self, slot: u32) -> (Option<(SessionId, i32)>, ConnCounters, usize) {
        let conn = &self.conns[slot];
        (conn.session, conn.counters, conn.waiting.len())
    }
}

#[cfg(test)]
mod tests;
