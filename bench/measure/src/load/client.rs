//! One client of the load: its session, its current connection, and its requests in flight.
//!
//! **Invariants**: at most `outstanding` requests are in flight, and none after a closeSession. Replies are
//! matched to requests in order, and a reply with an unexpected xid ends the connection. Every request that was
//! taken from the source is counted once: when it is answered, when its connection is lost, or at the end of the
//! run. The exception is a background read that succeeds ([`Workload::is_background`]).
//!
//! **Not here**: waiting. The worker calls the client when its socket has an event, when an arrival is due,
//! and at the time that [`Client::check_at`] returns.

#![expect(clippy::disallowed_methods, reason = "latency is measured here")]

use super::hosts::Hosts;
use super::intervals::Window;
use super::measure::{InFlight, Tally, UnexpectedReply};
use super::recipe::Recipe;
use super::source::Source;
use super::watches::Watches;
use super::workload::generator::due_time;
use super::workload::{Operation, Workload};
use super::write_check::Tracker;
use corral_net::client::{ClientError, Connection, Session, is_drained};
use corral_proto::{Decoder, ErrorCode, EventType, MultiResult, OpCode, ReplyHeader, Request, WatcherEvent, Xid};
use mio::event::Event;
use mio::{Registry, Token};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// All clients together try to reconnect about once in this time, so a report is that precise about the end
/// of an outage.
const RETRY_NS: u64 = 1_000_000;
/// Limits of the pause between two attempts of one client.
const PAUSE_NS: std::ops::RangeInclusive<u64> = 10_000_000..=1_000_000_000;

/// A clock in nanoseconds since the start of the run, the same for all threads.
#[derive(Clone, Copy, Debug)]
pub struct Clock(Instant);

impl Clock {
    pub fn start() -> Clock {
        Clock(Instant::now())
    }

    pub fn now(&self) -> u64 {
        self.0.elapsed().as_nanos() as u64
    }
}

/// What the clients of one thread share.
#[derive(Debug)]
pub struct Context {
    pub registry: Registry,
    pub clock: Clock,
    pub hosts: Hosts,
    /// Number of clients of all threads.
    pub connections: usize,
    pub session_timeout: Duration,
    /// Maximum number of requests in flight on each connection. 0 means that nothing may be sent any more.
    pub outstanding: usize,
    pub workload: Arc<Workload>,
    /// Before the run starts, its end is 0, so nothing is sent.
    pub window: Window,
    pub tally: Tally,
    /// Buffer for reading sockets.
    pub scratch: Vec<u8>,
}

/// The accounting of one client's requests. It uses no socket, and takes the time as an argument.
#[derive(Debug, Default)]
pub struct Pipeline {
    source: Source,
    in_flight: VecDeque<InFlight>,
    /// The xids of the unanswered `sync` requests that belong to linearizable reads. Each pair counts as one request.
    syncs: VecDeque<i32>,
    /// The error of the `sync` before the next read, or 0.
    sync_error: i32,
    /// The recipe in progress. It follows all requests in flight, and no other request starts until it is complete.
    recipe: Option<Recipe>,
    /// The type of the last recipe. Requests of other types may have waited for it in this generator.
    last_recipe: Option<Operation>,
    watches: Option<Watches>,
    writes: Option<Tracker>,
    /// Since when it can send; `u64::MAX` while it cannot.
    free_since: u64,
}

impl Pipeline {
    pub fn new(source: Source, context: &Context) -> Pipeline {
        let in_flight = VecDeque::with_capacity(context.outstanding);
        Pipeline { source, in_flight, free_since: u64::MAX, ..Pipeline::default() }
    }

    /// True if another request may be in flight.
    fn has_capacity(&self, context: &Context) -> bool {
        let is_closing = self.in_flight.back().is_some_and(|request| request.operation.kind == Operation::Close);
        self.in_flight.len() < context.outstanding && !is_closing && self.recipe.is_none()
    }

    /// True if the server owes no reply.
    fn is_idle(&self) -> bool {
        self.in_flight.is_empty() && self.recipe.as_ref().is_none_or(Recipe::awaits_lock)
    }

    /// Records that the connection is ready at `now`. If it has capacity, further delay is the generator's lateness.
    pub fn resume(&mut self, now: u64, context: &Context) {
        if self.has_capacity(context) {
            self.free_since = self.free_since.min(now);
        }
    }

    /// Passes the requests that are due at `now` to `send`, up to the limit in flight.
    pub fn fill(&mut self, now: u64, context: &mut Context, mut send: impl FnMut(&Request<'_>) -> Xid) {
        if now < context.window.begin {
            return;
        }
        let send_step = |request: &Request<'_>| {
            let xid = send(request);
            if let Some(watches) = &mut self.watches {
                watches.on_lock_step(request, xid.0, now, &context.workload);
            }
            xid
        };
        if let Some(recipe) = &mut self.recipe
            && recipe.advance(now, &mut context.tally, send_step)
        {
            self.recipe = None;
            self.free_since = now;
        }

        while self.has_capacity(context) {
            let next = self.source.take(&context.workload, now, context.window);
            let Some((intended, operation, request)) = next else { return };
            if context.workload.is_linearizable(operation) {
                // A server carries out the requests of a session in order, so the read need not wait for the reply.
                self.syncs.push_back(send(&Request::Sync(Some(context.workload.root()))).0);
            }
            let xid = send(&request).0;
            if let Some(watches) = &mut self.watches {
                watches.on_request(&request, xid, now, &context.workload);
            }
            if let Some(writes) = &mut self.writes
                && !matches!(operation.kind, Operation::Lock | Operation::Check)
            {
                writes.on_request(&request, xid, &context.workload);
            }

            let request = InFlight { intended, sent: now, xid, operation };
            let free_since =
                if self.last_recipe.is_some_and(|kind| kind != operation.kind) { 0 } else { self.free_since };
            context.tally.late(&request, now.saturating_sub(intended.max(free_since)));
            match operation.kind {
                Operation::Session | Operation::Lock => {
                    self.recipe = Some(Recipe::new(request));
                    self.last_recipe = Some(operation.kind);
                }
                _ => self.in_flight.push_back(request),
            }
        }
        self.free_since = u64::MAX;
    }

    /// Counts a reply and returns its operation.
    #[inline]
    pub fn on_reply(
        &mut self,
        header: ReplyHeader,
        body: &[u8],
        now: u64,
        workload: &Workload,
        tally: &mut Tally,
    ) -> Result<Operation, UnexpectedReply> {
        tally.on_zxid(header.zxid, now);
        if self.syncs.pop_front_if(|xid| *xid == header.xid.0).is_some() {
            self.sync_error = header.error;
            return Ok(Operation::Sync);
        }

        let error = match std::mem::take(&mut self.sync_error) {
            0 => self.in_flight.front().map_or(header.error, |request| error_of(request, header.error, body)),
            code => code,
        };
        if let Some(watches) = &mut self.watches {
            watches.on_reply(header.xid.0, (error == 0).then_some(header.zxid), now, tally);
        }
        if let Some(writes) = &mut self.writes {
            writes.on_reply(header, error, body, &mut tally.writes);
        }

        let Some(request) = self.in_flight.pop_front() else {
            return self
                .recipe
                .as_mut()
                .ok_or(UnexpectedReply { expected_xid: None })?
                .on_reply(header, body, now, tally);
        };
        if request.xid != header.xid.0 {
            return Err(UnexpectedReply { expected_xid: Some(request.xid) });
        }

        match error {
            0 if workload.is_background(request.operation.kind) => {}
            0 => tally.answered(&request, now),
            code if self.source.expects(code) => tally.expected(&request, code, now),
            code => tally.refused(&request, code, now),
        }
        Ok(request.operation.kind)
    }

    /// Counts the requests in flight as lost to an error of this `kind`.
    pub fn lose(&mut self, kind: &str, now: u64, context: &mut Context) {
        for request in self.in_flight.drain(..) {
            context.tally.lost(&request, kind, now);
        }
        if let Some(recipe) = &mut self.recipe
            && let Some(operation) = recipe.abort(now, &mut context.tally)
        {
            context.tally.lost(&operation, kind, now);
        }
        if let Some(writes) = &mut self.writes {
            writes.on_end(&mut context.tally.writes);
        }

        self.source.restart();
        self.on_disconnect();
    }

    fn on_disconnect(&mut self) {
        self.free_since = u64::MAX;
        self.syncs.clear();
        self.sync_error = 0;
        if let Some(watches) = &mut self.watches {
            watches.on_disconnect();
        }
    }

    /// Counts the requests that are unanswered or unsent when the run ends.
    pub fn count_unfinished(&mut self, now: u64, context: &mut Context) {
        let Context { workload, window, tally, .. } = context;
        for request in self.in_flight.drain(..) {
            tally.unanswered(&request, now);
        }
        if let Some(recipe) = &mut self.recipe
            && let Some(operation) = recipe.abort(now, tally)
        {
            tally.unanswered(&operation, now);
        }
        if let Some(watches) = &mut self.watches {
            watches.finish(now, tally);
        }
        if let Some(writes) = &mut self.writes {
            writes.on_end(&mut tally.writes);
        }
        self.source.backlog(workload, *window, |due, operation, count| tally.unsent(due, operation, count, now));
    }

    /// Times a watch event, and passes it to the recipe in progress.
    fn on_notification(&mut self, header: ReplyHeader, body: &[u8], now: u64, tally: &mut Tally) {
        let Ok(event) = WatcherEvent::decode(&mut Decoder::new(body)) else { return };
        if self.source.times_events()
            && event.kind == EventType::NodeCreated
            && let Some(due) = due_time(event.path)
        {
            tally.event(due, now);
        }
        if let Some(watches) = &mut self.watches {
            watches.on_event(&event, header.zxid, now);
        }
        if let Some(recipe) = &mut self.recipe {
            recipe.on_event(event.path);
        }
    }
}

#[derive(Debug)]
pub struct Client {
    token: Token,
    index: usize,
    /// The index of its current host.
    pub(super) server: usize,
    session: Session,
    connection: Option<Connection>,
    pipeline: Pipeline,
    /// Number of replies to `auth` and `setWatches` that are missing. Requests wait for them.
    pending_setup_replies: usize,
    sent_at: u64,
    pub(super) received_at: u64,
    /// When the oldest unanswered ping was sent.
    pinged_at: Option<u64>,
    retry_at: u64,
    /// When its last working connection ended.
    disconnected_at: u64,
    /// How often it has lost its connection or failed to connect since it last got a reply.
    pub(super) failures: usize,
}

impl Client {
    /// Client number `index`, without a connection. `rank` selects its first host.
    pub fn new(token: Token, index: usize, rank: usize, context: &Context) -> Client {
        Client {
            token,
            index,
            server: rank % context.hosts.len(),
            session: Session::new(context.session_timeout),
            connection: None,
            pipeline: Pipeline::new(Source::Idle, context),
            pending_setup_replies: 0,
            sent_at: 0,
            received_at: 0,
            pinged_at: None,
            retry_at: 0,
            disconnected_at: 0,
            failures: 0,
        }
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.pending_setup_replies == 0 && self.connection.as_ref().is_some_and(Connection::is_ready)
    }

    /// True if it is ready and expects no reply, so that it would not notice a frozen server.
    pub(crate) fn is_idle(&self) -> bool {
        self.is_ready() && self.pinged_at.is_none() && self.pipeline.is_idle()
    }

    /// Sends a ping. The connection must be ready.
    pub(crate) fn ping(&mut self, now: u64) -> Result<(), ClientError> {
        let Some(connection) = &mut self.connection else { return Ok(()) };
        self.sent_at = now;
        // A ping that is queued behind requests includes their latency, so it is not timed.
        if self.pipeline.is_idle() {
            self.pinged_at.get_or_insert(now);
        }

        connection.ping();
        connection.flush()
    }

    /// Attributes what is counted next to this client's current host, if there are several.
    pub fn select_server(&self, context: &mut Context) {
        if context.hosts.len() > 1 {
            context.tally.select_server(self.server);
        }
    }

    /// True if there is a connection, ready or not.
    pub(crate) fn is_connected(&self) -> bool {
        self.connection.is_some()
    }

    fn connect(&mut self, now: u64, context: &Context) -> Result<(), ClientError> {
        let host = &context.hosts[self.server];
        self.received_at = now;
        self.connection = Some(Connection::start(&context.registry, self.token, host, self.session)?);
        Ok(())
    }

    /// Sets the requests of the load.
    pub(super) fn set_source(&mut self, source: Source, watches: Option<Watches>, writes: Option<Tracker>) {
        self.pipeline.source = source;
        self.pipeline.watches = watches;
        self.pipeline.writes = writes;
    }

    pub(super) fn watches(&mut self) -> Option<&mut Watches> {
        self.pipeline.watches.as_mut()
    }

    /// Handles an event of the socket: reads replies, then sends as many requests as are due and allowed.
    pub(crate) fn on_event(&mut self, event: &Event, context: &mut Context) -> Result<(), ClientError> {
        let now = loop {
            let Client { connection, pipeline, pending_setup_replies, pinged_at, .. } = self;
            let Some(connection) = connection else { return Ok(()) };
            let was_open = connection.is_ready();
            let Context { clock, tally, scratch, workload, .. } = context;

            let mut now = 0;
            let mut out_of_order = None;
            let mut refused = None;
            let mut is_closed = false;
            let size = connection.receive(scratch, |header, body| {
                // One clock read for all replies of one socket read. All of them had arrived by then.
                if now == 0 {
                    now = clock.now();
                }

                match header.xid {
                    Xid::NOTIFICATION => pipeline.on_notification(header, body, now, tally),
                    Xid::AUTH | Xid::SET_WATCHES => {
                        *pending_setup_replies = pending_setup_replies.saturating_sub(1);
                        if header.error != 0 {
                            refused.get_or_insert(header);
                        }
                    }
                    Xid::PING => end_ping(pinged_at, now, tally),
                    Xid(xid) if xid < 0 => {}
                    Xid(xid) => match pipeline.on_reply(header, body, now, workload, tally) {
                        Ok(operation) => is_closed |= operation == Operation::Close,
                        Err(UnexpectedReply { expected_xid }) => {
                            out_of_order.get_or_insert((xid, expected_xid));
                        }
                    },
                }
            })?;

            let address = connection.address();
            if let Some((xid, expected)) = out_of_order {
                let why = format!("received xid {xid}, expected {expected:?}");
                return Err(ClientError::Protocol { address, why });
            }
            if let Some(header) = refused {
                let op = if header.xid == Xid::AUTH { OpCode::Auth } else { OpCode::SetWatches2 };
                return Err(ClientError::Refused { address, op, code: header.error });
            }

            if now == 0 {
                now = clock.now();
            }
            if is_closed {
                self.begin_session(now, context);
                return Ok(());
            }
            if size > 0 {
                self.received_at = now;
                // Not at the handshake: a server may accept connections and close them at once.
                if was_open {
                    self.failures = 0;
                }
            }

            if !was_open && connection.is_ready() {
                if self.failures >= context.hosts.len() {
                    context.tally.gaps().on_outage(self.disconnected_at, now);
                }
                self.session = connection.session();
                self.sent_at = now;
                self.pending_setup_replies += context.hosts.authenticate(connection);
                if let Some(path) = context.workload.watched_by(self.index) {
                    connection.watch_tree(&path);
                    self.pending_setup_replies += 1;
                }
            }

            if is_drained(event, size, context.scratch.len()) {
                break now;
            }
        };

        if self.is_ready() {
            self.pipeline.resume(now, context);
        }
        self.fill(now, context)
    }

    /// Sends the requests that are due at `now`, up to the limit in flight.
    pub fn fill(&mut self, now: u64, context: &mut Context) -> Result<(), ClientError> {
        let is_ready = self.is_ready();
        let Some(connection) = &mut self.connection else { return Ok(()) };

        if is_ready {
            self.pipeline.fill(now, context, |request| {
                self.sent_at = now;
                connection.send(request)
            });
        }
        connection.flush()
    }

    /// After the end of a session: prepares the next one, if there are requests for it.
    fn begin_session(&mut self, now: u64, context: &Context) {
        self.connection = None;
        self.session = Session::new(context.session_timeout);
        self.pinged_at = None;
        self.pipeline.on_disconnect();
        self.disconnected_at = now;
        self.pipeline.source.on_session_closed(&context.workload);

        let is_needed = self.pipeline.recipe.is_some() || self.pipeline.source.due(context.window.end).is_some();
        self.retry_at = if is_needed { now } else { u64::MAX };
    }

    /// When the next request is due, if the client waits only for that moment.
    pub fn due(&self, context: &Context) -> Option<u64> {
        let due = self.pipeline.source.due(context.window.end)?;
        let can_send = self.is_ready() && self.pipeline.has_capacity(context);
        can_send.then_some(due)
    }

    /// True if nothing is in flight and nothing is left to send, or sending is over.
    pub(crate) fn is_done(&self, context: &Context) -> bool {
        self.pipeline.in_flight.is_empty()
            && self.pipeline.recipe.is_none()
            && (context.outstanding == 0 || self.pipeline.source.due(context.window.end).is_none())
    }

    /// When to call [`Client::check`]: at the next attempt to connect, ping or timeout.
    pub(crate) fn check_at(&self, context: &Context) -> u64 {
        let (silent_max, idle_max) = self.limits(context);
        match self.connection {
            None => self.retry_at,
            Some(_) if self.is_ready() => (self.received_at + silent_max).min(self.sent_at + idle_max),
            Some(_) => self.received_at + silent_max,
        }
    }

    /// Connects, pings, or gives up a silent connection, if it is time for that.
    pub fn check(&mut self, now: u64, context: &mut Context) -> Result<(), ClientError> {
        let (silent_max, idle_max) = self.limits(context);
        let Some(connection) = &mut self.connection else {
            return if now >= self.retry_at { self.connect(now, context) } else { Ok(()) };
        };

        if now >= self.received_at + silent_max {
            return Err(ClientError::TimedOut { address: connection.address() });
        }
        if connection.is_ready() && now >= self.sent_at + idle_max {
            return self.ping(now);
        }
        connection.flush()
    }

    /// How long the server may be silent, and how long the client may be, in ns. As in the Java client: two
    /// thirds and one third of the session timeout, and a share of it for each host while connecting.
    fn limits(&self, context: &Context) -> (u64, u64) {
        let timeout = self.session.timeout_ms.max(3) as u64 * 1_000_000;
        let silent_max = if self.is_ready() { timeout * 2 / 3 } else { timeout / context.hosts.len() as u64 };
        (silent_max, timeout / 3)
    }

    /// Drops the connection and counts the requests in flight as lost. Keeps the session, unless it has
    /// expired. The first attempt to reconnect has no pause.
    pub fn lose(&mut self, error: &ClientError, context: &mut Context) {
        let now = context.clock.now();
        if let Some(connection) = self.connection.take() {
            if connection.is_ready() {
                context.tally.connection_lost();
                self.disconnected_at = now;
            }
            self.session = connection.session();
        }
        if matches!(error, ClientError::SessionExpired { .. }) {
            self.session = Session::new(context.session_timeout);
        }

        self.pipeline.lose(error.kind(), now, context);
        end_ping(&mut self.pinged_at, now, &mut context.tally);
        self.pending_setup_replies = 0;
        context.tally.connection_failed(error.kind(), now);
        context.tally.gaps().on_outage(self.disconnected_at, now);

        self.server = (self.server + 1) % context.hosts.len();
        self.retry_at = now + reconnect_delay(self.failures, self.index, context.connections);
        self.failures += 1;
    }

    /// Counts the requests that will not be answered or sent any more.
    pub fn count_unfinished(&mut self, context: &mut Context) {
        let now = context.clock.now();
        self.pipeline.count_unfinished(now, context);
        if self.failures > 0 && !self.is_ready() {
            context.tally.ended_disconnected = true;
            context.tally.gaps().on_outage(self.disconnected_at, now);
        }
        end_ping(&mut self.pinged_at, now, &mut context.tally);
    }

    pub(crate) fn close_session(&mut self) {
        if let Some(connection) = &mut self.connection
            && connection.is_ready()
        {
            connection.send(&Request::CloseSession);
            if connection.flush().is_ok() {
                return;
            }
        }
        self.connection = None;
    }

    /// After [`Client::close_session`]: drops the connection once the server has closed it.
    pub(crate) fn on_closing_event(&mut self, context: &mut Context) {
        let Some(connection) = &mut self.connection else { return };

        let is_closed = loop {
            match connection.receive(&mut context.scratch, |_, _| {}) {
                Ok(0) => break connection.flush().is_err(),
                Ok(_) => {}
                Err(_) => break true,
            }
        };
        if is_closed {
            self.connection = None;
        }
    }
}

fn end_ping(pinged_at: &mut Option<u64>, now: u64, tally: &mut Tally) {
    if let Some(sent) = pinged_at.take() {
        tally.gaps().on_ping(sent, now);
    }
}

/// The delay in ns before client `index` of `connections` reconnects, after this number of earlier `failures` in a row.
pub fn reconnect_delay(failures: usize, index: usize, connections: usize) -> u64 {
    let pause = (connections as u64 * RETRY_NS).clamp(*PAUSE_NS.start(), *PAUSE_NS.end());
    match failures {
        0 => 0,
        // All clients may have lost their connections at the same moment. They take turns from here on.
        1 => pause * (index as u64 + 1) / connections as u64,
        _ => pause,
    }
}

/// The error code of a reply. A multi has none in its header. If a transaction fails, all its results are errors,
/// whereas reads fail one by one.
fn error_of(request: &InFlight, code: i32, body: &[u8]) -> i32 {
    let malformed = ErrorCode::MarshallingError.code();
    let otherwise = match request.operation.kind {
        Operation::Multi | Operation::Check if body.starts_with(&OpCode::Error.code().to_be_bytes()) => malformed,
        Operation::MultiRead if code == 0 => 0,
        _ => return code,
    };

    let Ok(results) = MultiResult::decode_all(&mut Decoder::new(body)) else { return malformed };
    let first_error = results.iter().find_map(|result| match result {
        MultiResult::Error(error) => *error,
        _ => None,
    });
    first_error.map_or(otherwise, ErrorCode::code)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_multi_read_fails_if_any_part_fails() {
        let part = |op: i32, done: u8, value: i32| {
            [&op.to_be_bytes()[..], &[done], &value.to_be_bytes(), &value.to_be_bytes()].concat()
        };
        let no_children = part(OpCode::GetChildren.code(), 0, 0);
        let no_node = part(OpCode::Error.code(), 0, ErrorCode::NoNode.code());
        let end = &part(-1, 1, -1)[..9];

        let request = InFlight { intended: 0, sent: 0, xid: 1, operation: Operation::MultiRead.into() };
        assert_eq!(error_of(&request, 0, &[&no_children, end].concat()), 0);
        assert_eq!(error_of(&request, 0, &no_children), ErrorCode::MarshallingError.code());
        assert_eq!(error_of(&request, ErrorCode::Unimplemented.code(), &[]), ErrorCode::Unimplemented.code());
        assert_eq!(error_of(&request, 0, &[&no_children, &no_node, end].concat()), ErrorCode::NoNode.code());
    }
}
