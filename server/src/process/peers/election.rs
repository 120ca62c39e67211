//! The election thread, which provides sockets, name resolution and a clock to
//! [`corral_machine::event_loop::VoteConns`]. Host names are resolved on other threads ([`crate::process::resolver`]),
//! so a hung lookup delays no vote. TLS and SASL handshakes ([`super::handshake`]) also run on other threads, if a
//! connection needs one.
//!
//! **Not here**: which connections there are, and what they carry ([`corral_machine::event_loop::VoteConns`]).

use super::dialing::{InProgress, RETRY, Route, open, reach_any};
use super::handshake::PeerHandshake;
use super::pending_handshakes::PendingHandshakes;
use super::ports;
use super::socket::PeerSocket;
use crate::config::{Config, Members};
use crate::os::spawn;
use crate::process::moving_port::MovingPort;
use crate::process::resolver::Resolver;
use crate::process::state::ServerState;
use corral_machine::event_loop::{Attempt, PeerEvent, PeerPort, VoteConns, VoteEnvironment, VoteOptions};
use corral_net::WakeUp;
use corral_net::listener::Listener;
use corral_proto::ServerId;
use corral_proto::peer::Notification;
use corral_zab::Suspicion;
use corral_zab::roster::Credentials;
use corral_zab::server_spec::Endpoint;
use crossbeam::channel::{Receiver, Sender, TryRecvError, bounded};
use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Registry, Token};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

/// Upper bound for messages that wait in each direction between `core-0` and this thread.
const QUEUE: usize = 1024;

const WAKE_UP: Token = Token(usize::MAX);
const LISTENER: Token = Token(usize::MAX - 1);

enum ElectionCommand {
    Notify(ServerId, Notification<'static>, Option<Suspicion>),
    Dial(ServerId, PeerPort),
    /// Runs the handshake with this learner.
    Handshake(TcpStream, SocketAddr),
}

/// A member that has connected.
type Caller = (PeerSocket, SocketAddr);

/// What `core-0` has changed, until the thread takes it. It must not be lost like a command, and only the newest
/// counts.
#[derive(Default)]
struct Changes {
    members: Option<Members>,
    credentials: Option<Credentials>,
    listener: Option<Option<Listener>>,
}

pub(crate) struct ElectionHandle {
    commands: Option<Sender<ElectionCommand>>,
    wake_up: Arc<WakeUp>,
    events: Receiver<PeerEvent<PeerSocket>>,
    /// Learners that have completed the handshake.
    learners: Receiver<Caller>,
    /// Whether learners must complete a handshake.
    needs_inbound_handshake: bool,
    /// The mark on the next votes.
    pub(crate) suspicion: Option<Suspicion>,
    changes: Arc<Mutex<Changes>>,
    port: MovingPort,
    listens_on_all: bool,
    thread: Option<JoinHandle<()>>,
}

impl ElectionHandle {
    pub(crate) fn start(
        shared: &Arc<ServerState>,
        members: &Members,
        listener: Listener,
        handshake: PeerHandshake,
    ) -> Result<ElectionHandle, String> {
        let failed = |error: std::io::Error| format!("cannot start the election thread: {error}");
        let poll = Poll::new().map_err(failed)?;
        let wake_up = Arc::new(WakeUp::new(poll.registry(), WAKE_UP).map_err(failed)?);

        let (commands, inbox) = bounded(QUEUE);
        let (outbox, events) = bounded(QUEUE);
        let (learner_sender, learners) = bounded(QUEUE);
        let (called, callers) = bounded(QUEUE);

        let handshake = Arc::new(handshake);
        let needs_inbound_handshake = handshake.is_required_inbound();
        let pending_handshakes = needs_inbound_handshake.then(|| PendingHandshakes::new(handshake.clone(), members));

        let waker = wake_up.clone();
        let wake = Arc::new(move || waker.wake());
        let sockets = Sockets {
            shared: shared.clone(),
            registry: poll.registry().try_clone().map_err(failed)?,
            resolver: Resolver::new(wake.clone()),
            fallbacks: Resolver::new(wake),
            in_progress: InProgress::default(),
            handshake,
            unresolved: BTreeSet::new(),
        };

        let changes = Arc::<Mutex<Changes>>::default();
        let options = VoteOptions {
            me: members.me,
            is_reconfigurable: shared.config.reconfig.is_some(),
            observer_master_port: shared.config.observer_master_port,
            retry: RETRY,
            connect_timeout: shared.config.peer_connect_timeout,
        };
        let election = ElectionThread {
            shared: shared.clone(),
            poll,
            wake_up: wake_up.clone(),
            listener: Some(listener),
            changes: changes.clone(),
            inbox,
            outbox,
            pending_handshakes,
            learner_sender,
            called,
            callers,
            conns: VoteConns::new(options, &members.membership, &members.own),
            sockets,
        };
        let thread = spawn("election", move || election.run())?;

        Ok(ElectionHandle {
            commands: Some(commands),
            wake_up,
            events,
            learners,
            needs_inbound_handshake,
            suspicion: None,
            changes,
            port: MovingPort::new(members.own.election_endpoints()),
            listens_on_all: shared.config.quorum_listen_on_all,
            thread: Some(thread),
        })
    }

    /// Uses these members from the next vote on. The election port moves if its address has changed.
    pub(crate) fn set_members(&mut self, members: &Members) {
        self.changes.lock().members = Some(members.clone());
        self.wake_up.wake();

        let changes = self.changes.clone();
        let wake_up = self.wake_up.clone();
        let me = members.me;
        let on_all = self.listens_on_all;
        self.port.move_to(members.own.election_endpoints(), move |wanted| {
            let listener = if wanted.is_empty() {
                None
            } else {
                let addresses = ports::resolve(wanted, on_all)?;
                Some(ports::listen(&addresses, me, "election")?)
            };
            changes.lock().listener = Some(listener);
            wake_up.wake();
            Ok(())
        });
    }

    /// Appends these credentials to the votes from now on.
    pub(crate) fn set_credentials(&self, credentials: &Credentials) {
        self.changes.lock().credentials = Some(credentials.clone());
        self.wake_up.wake();
    }

    /// Sends a vote to a member. The vote is lost if the queue is full.
    pub(crate) fn notify(&self, to: ServerId, notification: Notification<'static>) {
        self.send(ElectionCommand::Notify(to, notification, self.suspicion));
    }

    /// Starts to connect to a leader or an observer master. False if the queue is full.
    pub(crate) fn dial(&self, to: ServerId, port: PeerPort) -> bool {
        self.send(ElectionCommand::Dial(to, port))
    }

    fn send(&self, command: ElectionCommand) -> bool {
        let taken = self.commands.as_ref().expect("present until dropped").try_send(command).is_ok();
        self.wake_up.wake();
        taken
    }

    /// The next vote or dialled connection.
    pub(crate) fn next(&self) -> Option<PeerEvent<PeerSocket>> {
        self.events.try_recv().ok()
    }

    /// Takes a learner that has connected to the quorum port. Returns it if it needs no handshake. Otherwise
    /// [`ElectionHandle::next_learner`] follows, or the connection is closed.
    pub(crate) fn receive(&self, socket: TcpStream, remote: SocketAddr) -> Option<Caller> {
        if self.needs_inbound_handshake {
            self.send(ElectionCommand::Handshake(socket, remote));
            return None;
        }
        Some((PeerSocket::plain(socket), remote))
    }

    pub(crate) fn next_learner(&self) -> Option<Caller> {
        self.learners.try_recv().ok()
    }

    pub(crate) fn has_pending_learners(&self) -> bool {
        !self.learners.is_empty()
    }

    pub(crate) fn has_events(&self) -> bool {
        !self.events.is_empty()
    }
}

impl Drop for ElectionHandle {
    fn drop(&mut self) {
        self.commands = None;
        self.wake_up.wake();
        while self.events.recv().is_ok() {}
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

struct ElectionThread {
    shared: Arc<ServerState>,
    poll: Poll,
    wake_up: Arc<WakeUp>,
    /// `None` while the port moves.
    listener: Option<Listener>,
    changes: Arc<Mutex<Changes>>,
    inbox: Receiver<ElectionCommand>,
    outbox: Sender<PeerEvent<PeerSocket>>,
    /// The handshakes of inbound connections. `None` if no handshake is required.
    pending_handshakes: Option<PendingHandshakes>,
    /// For learners that have completed the handshake.
    learner_sender: Sender<Caller>,
    /// For members that have completed the handshake on the election port.
    called: Sender<Caller>,
    callers: Receiver<Caller>,
    conns: VoteConns<PeerSocket>,
    sockets: Sockets,
}

/// Opens the streams to other members.
struct Sockets {
    shared: Arc<ServerState>,
    registry: Registry,
    resolver: Resolver<(ServerId, PeerPort), Route>,
    /// The attempts at fallback addresses that need a handshake. They do not wait for an attempt by name.
    fallbacks: Resolver<(ServerId, PeerPort, SocketAddr), Attempt<PeerSocket>>,
    in_progress: InProgress,
    /// The resolver's threads run the handshake, if outbound connections need one.
    handshake: Arc<PeerHandshake>,
    /// The members whose names were last looked up without a result.
    unresolved: BTreeSet<ServerId>,
}

impl ElectionThread {
    fn run(mut self) {
        self.watch_listener();
        let mut events = Events::with_capacity(64);
        loop {
            self.wake_up.about_to_sleep();
            let due = self.conns.deadline().saturating_sub(self.shared.now().uptime);
            let timeout = if self.has_work() { Duration::ZERO } else { due };
            let polled = self.poll.poll(&mut events, Some(timeout));
            self.wake_up.awake();
            if let Err(error) = polled
                && error.kind() != ErrorKind::Interrupted
            {
                return self.shared.fail(format!("cannot poll the election connections: {error}"));
            }

            let now = self.shared.now().uptime;
            for event in &events {
                match event.token() {
                    WAKE_UP => {}
                    LISTENER => self.accept(now),
                    Token(conn) => self.conns.event(now, conn, &mut self.sockets),
                }
            }
            if self.run_commands(now).is_break() {
                return;
            }

            while let Ok((stream, remote)) = self.callers.try_recv() {
                self.conns.accepted(now, stream, remote, &mut self.sockets);
            }
            while let Some((to, port, attempt)) = self.sockets.looked_up() {
                self.conns.looked_up(now, to, port, attempt, &mut self.sockets);
            }
            while let Some(((to, port, address), found)) = self.sockets.fallbacks.next() {
                let attempt = found.unwrap_or_else(|why| Attempt::Failed(io::Error::other(why)));
                self.conns.fallback_dialed(now, (to, port), address, attempt, &mut self.sockets);
            }
            if self.conns.tick(now, &mut self.sockets) {
                self.accept(now);
            }

            self.shared.health.set_unreachable(self.conns.unreachable(now).collect());
            for event in self.conns.take_events() {
                self.send_event(event);
            }
        }
    }

    /// Returns true if another thread has queued work for this one.
    fn has_work(&self) -> bool {
        let has_changes = !matches!(*self.changes.lock(), Changes { members: None, credentials: None, listener: None });
        let has_dialed = self.sockets.resolver.has_found() || self.sockets.fallbacks.has_found();
        has_changes || !self.inbox.is_empty() || !self.callers.is_empty() || has_dialed
    }

    /// Runs the queued commands of `core-0`. Breaks if its handle has been dropped.
    fn run_commands(&mut self, now: Duration) -> ControlFlow<()> {
        loop {
            let command = self.inbox.try_recv();
            // A vote must carry the configuration that was stored before it.
            self.take_changes();

            match command {
                Ok(ElectionCommand::Notify(to, notification, suspicion)) => {
                    self.conns.set_suspicion(suspicion);
                    self.conns.send(now, to, &notification, &mut self.sockets)
                }
                Ok(ElectionCommand::Dial(to, port)) => self.conns.dial(now, to, port, &mut self.sockets),
                Ok(ElectionCommand::Handshake(socket, remote)) => {
                    self.start_handshake(now, socket, remote, PeerPort::Quorum)
                }
                Err(TryRecvError::Empty) => return ControlFlow::Continue(()),
                Err(TryRecvError::Disconnected) => return ControlFlow::Break(()),
            }
        }
    }

    fn watch_listener(&mut self) {
        if let Some(listener) = &mut self.listener
            && let Err(error) = self.poll.registry().register(listener, LISTENER, Interest::READABLE)
        {
            self.shared.fail(format!("cannot poll the election connections: {error}"));
        }
    }

    fn take_changes(&mut self) {
        let Changes { members, credentials, listener } = std::mem::take(&mut *self.changes.lock());
        if let Some(credentials) = credentials {
            self.conns.set_credentials(credentials);
        }
        if let Some(members) = members {
            self.conns.set_membership(&members.membership, &members.own);
            self.sockets.handshake.set_members(&members);
            if let Some(pending_handshakes) = &mut self.pending_handshakes {
                pending_handshakes.set_members(&members);
            }
        }
        if let Some(listener) = listener {
            self.listener = listener;
            self.watch_listener();
        }
    }

    fn send_event(&self, event: PeerEvent<PeerSocket>) {
        // A vote may be lost, because it is sent again. The result of dialling must not be lost.
        match event {
            PeerEvent::Vote(..) | PeerEvent::Gone(_) | PeerEvent::Duplicate(..) | PeerEvent::Recovered(..) => {
                let _ = self.outbox.try_send(event);
            }
            PeerEvent::Dialed(leader, link) => {
                let link = link.map(|(stream, remote)| (hand_over(self.poll.registry(), stream), remote));
                let _ = self.outbox.send(PeerEvent::Dialed(leader, link));
            }
        }
        self.shared.cores[0].wake_up.wake();
    }

    fn accept(&mut self, now: Duration) {
        while let Some(listener) = &self.listener {
            match listener.accept() {
                Ok((socket, remote)) if self.pending_handshakes.is_some() => {
                    self.start_handshake(now, socket, remote, PeerPort::Election);
                }
                Ok((socket, remote)) => {
                    self.conns.accepted(now, PeerSocket::plain(socket), remote, &mut self.sockets);
                }
                Err(error) if matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::ConnectionAborted) => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(error) => {
                    // Usually there are no free descriptors. There is no new event, and the next interval tries again.
                    tracing::warn!("cannot accept another member on the election port: {error}");
                    return;
                }
            }
        }
    }

    /// Starts the handshake with a member that has connected to one of the ports of this one.
    fn start_handshake(&mut self, now: Duration, socket: TcpStream, remote: SocketAddr, port: PeerPort) {
        let Some(pending_handshakes) = &mut self.pending_handshakes else { return };
        let (waiting, wake_up) = match port {
            PeerPort::Election => (self.called.clone(), self.wake_up.clone()),
            PeerPort::Quorum | PeerPort::Observer => {
                (self.learner_sender.clone(), self.shared.cores[0].wake_up.clone())
            }
        };

        pending_handshakes.start(now, socket, remote, port, move |member| {
            // If nobody takes it for so long, it has to connect again.
            let _ = waiting.try_send((member, remote));
            wake_up.wake();
        });
    }
}

impl Sockets {
    /// The next member whose name was looked up, and the stream to it.
    fn looked_up(&mut self) -> Option<(ServerId, PeerPort, Attempt<PeerSocket>)> {
        let ((to, port), found) = self.resolver.next()?;
        let attempt = match found {
            Ok(route) => {
                self.unresolved.remove(&to);
                match route {
                    Route::Address(address) => connect(address),
                    Route::Open(stream, address) => Attempt::Opening(stream, address),
                    Route::Closed(error) => Attempt::Failed(error),
                }
            }
            Err(why) => {
                if self.unresolved.insert(to) {
                    tracing::warn!("cannot look up the name of server {to}: {why}; trying again with each vote");
                }
                Attempt::Failed(io::Error::other(why))
            }
        };
        Some((to, port, attempt))
    }
}

fn connect(address: SocketAddr) -> Attempt<PeerSocket> {
    match TcpStream::connect(address) {
        Ok(socket) => Attempt::Opening(PeerSocket::plain(socket), address),
        Err(error) => Attempt::Failed(error),
    }
}

/// How long an election connection is idle before it is probed.
const KEEP_ALIVE_TIME: Duration = Duration::from_secs(2);

/// Begins to watch a connection to or from another member.
fn watch(registry: &Registry, stream: &mut PeerSocket, conn: usize, config: &Config) -> io::Result<()> {
    registry.register(stream.socket_mut(), Token(conn), Interest::READABLE | Interest::WRITABLE)?;
    let _ = stream.socket().set_nodelay(true);
    corral_net::retransmission::shorten(stream.socket());
    let socket = socket2::SockRef::from(stream.socket());
    // A peer that acknowledges nothing for so long is gone. A new connection is better than waiting for
    // this one.
    let _ = socket.set_tcp_user_timeout(Some(config.peer_connect_timeout));
    // Members that have a leader send no votes. A firewall would forget the connection, and a dead one would stay.
    let probes = socket2::TcpKeepalive::new().with_time(KEEP_ALIVE_TIME).with_interval(Duration::from_secs(1));
    let _ = socket.set_tcp_keepalive(&probes);
    Ok(())
}

/// Gives away a connection that is now the link to the leader.
fn hand_over(registry: &Registry, mut stream: PeerSocket) -> PeerSocket {
    let _ = registry.deregister(stream.socket_mut());
    // From now on, `syncLimit` says how long the leader may be silent.
    let socket = socket2::SockRef::from(stream.socket());
    let _ = socket.set_tcp_user_timeout(None);
    let _ = socket.set_keepalive(false);
    stream
}

impl VoteEnvironment<PeerSocket> for Sockets {
    fn dial(&mut self, to: ServerId, port: PeerPort, addresses: Vec<Endpoint>) -> Attempt<PeerSocket> {
        let handshake = self.handshake.is_required_outbound().then(|| self.handshake.clone());
        if handshake.is_none()
            && let [Endpoint { host, port }] = &addresses[..]
            && let Ok(ip) = host.parse::<IpAddr>()
        {
            return connect(SocketAddr::new(ip, *port));
        }

        // Look up the name each time, because the address may have changed.
        let name = addresses[0].host.clone();
        let timeout = self.shared.config.peer_connect_timeout;
        let in_progress = self.in_progress.clone();
        self.resolver.resolve((to, port), &name, move || {
            let run_handshake = handshake
                .map(|handshake| move |socket, address, host: &str| handshake.dialed(socket, address, host, port));
            reach_any(addresses, timeout, &in_progress, run_handshake)
        });
        Attempt::LookingUp
    }

    fn dial_fallback(&mut self, to: ServerId, port: PeerPort, address: SocketAddr, host: &str) -> Attempt<PeerSocket> {
        if self.in_progress.contains(address) {
            return Attempt::Failed(io::Error::other("its name resolves to the same address"));
        }
        if !self.handshake.is_required_outbound() {
            return connect(address);
        }

        let handshake = self.handshake.clone();
        let name = host.to_owned();
        let timeout = self.shared.config.peer_connect_timeout;
        self.fallbacks.resolve((to, port, address), host, move || {
            let stream = open(&address, timeout).and_then(|socket| handshake.dialed(socket, address, &name, port));
            Ok(Some(stream.map_or_else(Attempt::Failed, |stream| Attempt::Opening(stream, address))))
        });
        Attempt::LookingUp
    }

    fn watch(&mut self, stream: &mut PeerSocket, conn: usize) -> io::Result<()> {
        watch(&self.registry, stream, conn, &self.shared.config)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Defaults, load};

    /// Regression: `cnxTimeout` broke links to leaders that were silent for a shorter time than `syncLimit`.
    #[test]
    fn only_connections_for_votes_break_after_cnx_timeout() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        stream.set_nonblocking(true).unwrap();
        let mut stream = PeerSocket::plain(TcpStream::from_std(stream));
        let (config, _) = load(None, &["cnxTimeout=7000".to_owned()], &Defaults { cores: 1 }).unwrap();
        let user_timeout = |stream: &PeerSocket| socket2::SockRef::from(stream.socket()).tcp_user_timeout().unwrap();
        let poll = Poll::new().unwrap();
        watch(poll.registry(), &mut stream, 1, &config).unwrap();
        assert_eq!(user_timeout(&stream), Some(Duration::from_secs(7)));
        assert_eq!(user_timeout(&hand_over(poll.registry(), stream)), None);
    }
}
