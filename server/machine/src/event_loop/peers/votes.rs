//! The connections to the election ports of the other members, as a state machine. It also opens the connection to the
//! leader's quorum port.
//!
//! Two members share one connection for votes, opened by the member with the larger id. A member that dials a
//! larger id says who it is, and is dialled back (Apache's `QuorumCnxManager`). For a member that
//! cannot be reached, only the newest vote is kept. This member tries again in each [`VoteOptions::retry`], so that an
//! election begins as soon as the network is back, and so that one of the two learns if it has been replaced
//! ([`corral_zab::retirement`]). When a connection breaks during an election, it tries at once: a member that refuses
//! has ended, and the election need not wait for its vote.
//!
//! The addresses follow the membership ([`VoteConns::set_membership`]). If that can change, a server that is not a
//! member yet, or has moved, is dialled back at the addresses that it has announced.
//!
//! A name may be stale, or not resolve. So a member is also dialled at fallback addresses ([`super::fallbacks`]): the
//! remote address of its election connection, or without one, wherever this or another member has seen it last. Any
//! address may belong to another member by now, so a connection is closed if its votes name another sender.
//!
//! Two processes may use one id. Both keep a connection and get this member's votes, so that they do not evict each
//! other. During an election, the votes of the one that does not hold the id are ignored ([`corral_zab::roster`]).
//!
//! The caller passes in what arrived ([`VoteConns::event`], [`VoteConns::accepted`], [`VoteConns::looked_up`]), and
//! takes out the events for `core-0` ([`VoteConns::take_events`]).
//!
//! **Invariants**: at most two connections for each id are used for votes, and a few more are being opened; another
//! member can make this one buffer at most one frame.
//!
//! **Not here**: the contents of votes ([`crate::replica`]); the links between learners and the leader
//! ([`super::links`]), which include a dialled leader's connection; sockets, names and clocks.

use super::fallbacks::Fallbacks;
use super::unreached::Unreached;
use super::vote_addresses::Addresses;
use crate::event_loop::PeerEvent;
use corral_zab::roster::{Credentials, Incarnation, Roster};

use crate::coverage::Probe;
use bytes::{Buf, BufMut, BytesMut};
use corral_engine::mutation::{self, Mutation};
use corral_proto::peer::vote::FRAME_MAX;
use corral_proto::peer::{Hello, Notification, Parsed, PeerState};
use corral_proto::{Jute, ServerId, Zxid};
use corral_zab::retirement::Retirement;
use corral_zab::server_spec::{Endpoint, ServerSpec};
use corral_zab::{Configuration, Membership, PeerPort, Suspicion, VoteAnnex};
use slab::Slab;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// The first pause between two attempts after a connection has broken. It doubles each time. The sockets of a process
/// that ends are closed one after the other, so the first attempt may come too early.
const INITIAL_BACKOFF: Duration = Duration::from_millis(2);

/// A duplicate that keeps requesting a connection is reported again after this many connect timeouts.
const REPORT_TIMEOUTS: u32 = 12;

/// A stream to another member, which may still be opening.
pub trait PeerStream: Read + Write {
    /// Returns true once the stream is open.
    fn is_open(&self) -> io::Result<bool>;

    /// Says who this member is, in one chunk. A stream on which members prove that first has sent it already.
    fn introduce(&mut self, hello: &[u8]) -> io::Result<()> {
        self.write_all(hello)
    }
}

/// How an attempt to open a connection has begun.
pub enum Attempt<S> {
    /// The stream is opening. [`VoteConns::event`] follows.
    Opening(S, SocketAddr),
    /// The member's name is looked up first. [`VoteConns::looked_up`] follows, or
    /// [`VoteConns::fallback_dialed`] for a fallback address.
    LookingUp,
    Failed(io::Error),
}

/// What the connections need from outside.
pub trait VoteEnvironment<S> {
    /// Starts to open a connection to another member, at whichever of these addresses answers first. There is at least
    /// one.
    fn dial(&mut self, to: ServerId, port: PeerPort, addresses: Vec<Endpoint>) -> Attempt<S>;
    /// Starts to open a connection to a fallback address of a member, without a lookup. The other side must prove to be
    /// `host`, if members authenticate each other.
    fn dial_fallback(&mut self, to: ServerId, port: PeerPort, address: SocketAddr, host: &str) -> Attempt<S>;
    /// Registers a stream for events, which are reported with this number.
    fn watch(&mut self, stream: &mut S, conn: usize) -> io::Result<()>;
}

#[derive(Clone, Debug)]
pub struct VoteOptions {
    pub me: ServerId,
    /// The membership can change (`reconfigEnabled`).
    pub is_reconfigurable: bool,
    /// The port on which followers accept observers (`observerMasterPort`).
    pub observer_master_port: Option<u16>,
    /// The interval between two checks for late connections, and for members that an election needs. TCP itself tries
    /// less and less often to open a connection.
    pub retry: Duration,
    /// How long a connection may take to open (`cnxTimeout`).
    pub connect_timeout: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// This member is opening it.
    Dialing(ServerId, PeerPort),
    /// The same at a fallback address.
    DialingFallback(ServerId, PeerPort),
    /// It is open at a fallback address, but no vote has shown yet that this member is there.
    Unverified(ServerId),
    /// This member has asked to be dialled back, and waits until the other side answers or hangs up.
    Asking(ServerId),
    /// The other side opened it and has not yet identified itself.
    Called,
    Open(ServerId),
}

struct Conn<S> {
    stream: S,
    remote: SocketAddr,
    stage: Stage,
    is_dialed_at_listed_address: bool,
    since: Duration,
    inbound: BytesMut,
    outbound: Vec<u8>,
    /// The newest vote that has yet to be sent.
    next: Option<Notification<'static>>,
    /// The state and the incarnation in the last vote that has arrived.
    sender: Option<(PeerState, Incarnation)>,
    /// That vote came from the ensemble that this server has left in a recovery.
    is_former_member: bool,
}

/// An unbroken series of requests to be dialled back, under an id that has a connection.
struct Callbacks {
    last: Duration,
    /// If the series lasts until then, the requests come from another process.
    report_at: Duration,
    is_reported: bool,
}

/// The next attempt to connect after a connection has broken.
#[derive(Clone, Copy)]
struct Redial {
    at: Duration,
    /// The pause after that attempt.
    backoff: Duration,
}

pub struct VoteConns<S> {
    options: VoteOptions,
    /// The first message on a connection that this member has opened.
    hello: Vec<u8>,
    own: ServerSpec,
    /// The committed configuration, as votes carry it.
    config_text: String,
    annex: VoteAnnex,
    /// The holders of the ids, also from the votes that `core-0` has not seen yet.
    roster: Roster,
    addresses: Addresses,
    conns: Slab<Conn<S>>,
    /// The open connections of each id that has any, oldest first.
    open: BTreeMap<ServerId, Vec<usize>>,
    callbacks: BTreeMap<ServerId, Callbacks>,
    /// The newest vote for each member. It is sent again over a new connection, because the old one may have
    /// lost it.
    last: BTreeMap<ServerId, Notification<'static>>,
    is_looking: bool,
    /// Empty unless this member votes. They get votes only on request, but may be the survivors of a recovery.
    observers: Vec<ServerId>,
    is_alone: bool,
    /// The members that had a connection for votes. One of these that refuses another connection has ended.
    known: BTreeSet<ServerId>,
    /// The members whose last connection was opened at a fallback address. Their names may be stale, so only a refusal
    /// at that address shows that they have ended.
    reached_at: BTreeMap<ServerId, IpAddr>,
    /// The members whose last vote has named no sender. ZooKeeper drops a connection when a second one comes, so these
    /// get no attempt at a fallback address while they have one.
    anonymous: BTreeSet<ServerId>,
    fallbacks: Fallbacks,
    /// The port to which the last dial of a link has succeeded at a fallback address.
    linked_by_fallback: Option<(ServerId, PeerPort)>,
    misdirected: Unreached<ServerId>,
    redial: Option<Redial>,
    next_check: Duration,
    unreached: Unreached<(ServerId, PeerPort)>,
    events: Vec<PeerEvent<S>>,
}

impl<S: PeerStream> VoteConns<S> {
    /// No connections yet. `own` is the line of this server, which need not be in `membership`.
    pub fn new(options: VoteOptions, membership: &Membership, own: &ServerSpec) -> VoteConns<S> {
        let mut conns = VoteConns {
            fallbacks: Fallbacks::new(options.retry),
            options,
            hello: Vec::new(),
            own: own.clone(),
            config_text: String::new(),
            annex: VoteAnnex::default(),
            roster: Roster::default(),
            addresses: Addresses::default(),
            conns: Slab::new(),
            open: BTreeMap::new(),
            callbacks: BTreeMap::new(),
            last: BTreeMap::new(),
            is_looking: false,
            observers: Vec::new(),
            is_alone: false,
            known: BTreeSet::new(),
            reached_at: BTreeMap::new(),
            anonymous: BTreeSet::new(),
            linked_by_fallback: None,
            misdirected: Unreached::new(),
            redial: None,
            next_check: Duration::ZERO,
            unreached: Unreached::new(),
            events: Vec::new(),
        };
        conns.annex.sender = Some(conns.options.me);
        conns.set_membership(membership, own);
        conns
    }

    /// Uses the addresses of `membership` from now on. Members that have left are forgotten, and connections to old
    /// addresses are closed.
    pub fn set_membership(&mut self, membership: &Membership, own: &ServerSpec) {
        self.hello = hello(self.options.me, own);
        self.own = own.clone();
        self.is_alone = membership.ensemble().is_alone(self.options.me);
        self.observers = membership.ensemble().members().filter(|id| !membership.is_voter(*id)).collect();
        if !membership.is_voter(self.options.me) {
            self.observers.clear();
        }
        self.annex.set_membership(membership);
        let committed = Configuration::clone(membership.committed());
        self.config_text = if self.options.is_reconfigurable {
            committed.to_string()
        } else {
            // Apache's servers restart their election for ever if they see a newer version that they may not adopt.
            committed.without_secure_ports().with_version(Zxid::ZERO).to_string()
        };

        for id in self.addresses.set_membership(membership) {
            for conn in self.open.remove(&id).unwrap_or_default() {
                self.conns.remove(conn);
            }
            self.known.remove(&id);
            self.reached_at.remove(&id);
            self.misdirected.reached(&id);
            self.anonymous.remove(&id);
            self.fallbacks.forget(id);
            self.callbacks.remove(&id);
            if !self.addresses.is_member(id) {
                self.last.remove(&id);
            }
        }
    }

    /// Appends these credentials to the votes from now on.
    pub fn set_credentials(&mut self, credentials: Credentials) {
        self.roster.merge(credentials.roster());
        self.annex.credentials = Some(credentials);
    }

    /// Marks the votes with this from now on.
    pub fn set_suspicion(&mut self, suspicion: Option<Suspicion>) {
        self.annex.suspicion = suspicion;
    }

    fn conns_of(&self, id: ServerId) -> impl Iterator<Item = &Conn<S>> {
        self.open.get(&id).into_iter().flatten().map(|conn| &self.conns[*conn])
    }

    /// Returns true if the process on a connection is known to hold `id`.
    fn is_holder(&self, id: ServerId, conn: &Conn<S>) -> bool {
        conn.sender.is_some_and(|(_, incarnation)| self.roster.is_holder(id, incarnation))
    }

    /// The remote address of a connection on which a vote of `id` has arrived. The holder of the id has priority.
    fn connected_at(&self, id: ServerId) -> Option<IpAddr> {
        let voted = self.conns_of(id).filter(|conn| conn.sender.is_some());
        voted.max_by_key(|conn| self.is_holder(id, conn)).map(|conn| conn.remote.ip().to_canonical())
    }

    /// The same for all members for which it is a fallback address.
    fn peers(&self) -> Vec<(ServerId, IpAddr)> {
        let all = self.open.keys().filter_map(|id| Some((*id, self.connected_at(*id)?)));
        all.filter(|(id, address)| self.addresses.is_fallback(*id, *address)).collect()
    }

    /// Where a port of a member is dialled beside its name.
    fn fallback_addresses(&self, to: ServerId, port: PeerPort) -> Vec<IpAddr> {
        if mutation::is_on(Mutation::OnlyNamesAreDialed) {
            return Vec::new();
        }

        match self.connected_at(to) {
            None if self.anonymous.contains(&to) && self.open.contains_key(&to) => Vec::new(),
            None => self.addresses.seen(to),
            Some(address) if port != PeerPort::Election && self.addresses.is_fallback(to, address) => vec![address],
            Some(_) => Vec::new(),
        }
    }

    /// Takes the votes that have arrived and the results of [`VoteConns::dial`], for `core-0`.
    pub fn take_events(&mut self) -> Vec<PeerEvent<S>> {
        std::mem::take(&mut self.events)
    }

    /// The members that have no connection for votes, because the attempts to open one fail.
    pub fn unreachable(&self, now: Duration) -> impl Iterator<Item = ServerId> {
        let failing = self.unreached.failing(now).filter(|(_, port)| *port == PeerPort::Election);
        failing.map(|(id, _)| *id).filter(|id| !self.open.contains_key(id))
    }

    pub fn deadline(&self) -> Duration {
        let attempts = self.redial.map(|redial| redial.at).into_iter().chain(self.fallbacks.deadline());
        attempts.fold(self.next_check, Duration::min)
    }

    /// Does what is due. Returns true if an interval has passed: the caller then accepts members that it could not
    /// accept before.
    pub fn tick(&mut self, now: Duration, environment: &mut dyn VoteEnvironment<S>) -> bool {
        if let Some(Redial { backoff, .. }) = self.redial.take_if(|redial| redial.at <= now) {
            if backoff < self.options.retry {
                self.redial = Some(Redial { at: now + backoff, backoff: backoff * 2 });
            }
            self.dial_missing(now, environment);
        }

        for (to, port, resolved) in self.fallbacks.take_due(now) {
            self.dial_fallbacks(now, to, port, resolved, environment);
        }

        if now < self.next_check {
            return false;
        }
        self.next_check = now + self.options.retry;
        self.close_late(now);
        self.close_former_members(now);
        self.addresses.expire_seen(now, |id| self.open.contains_key(&id));
        if !mutation::is_on(Mutation::LostVotesAreNotSentAgain) {
            self.dial_missing(now, environment);
            self.dial_absent(now, environment);
        }
        true
    }

    pub fn send(
        &mut self,
        now: Duration,
        to: ServerId,
        notification: &Notification<'_>,
        environment: &mut dyn VoteEnvironment<S>,
    ) {
        let notification = Notification { config: None, ..*notification };
        self.is_looking = notification.state == PeerState::Looking;
        let is_open = self.open.contains_key(&to);
        self.queue(now, to, notification);

        // A server that is no member connects again and repeats its vote.
        if self.addresses.is_member(to) {
            self.last.insert(to, notification);
            if !is_open {
                self.dial(now, to, PeerPort::Election, environment);
            }
        }
    }

    fn queue(&mut self, now: Duration, to: ServerId, notification: Notification<'static>) {
        for conn in self.open.get(&to).cloned().unwrap_or_default() {
            self.conns[conn].next = Some(notification);
            self.flush(now, conn);
        }
    }

    /// Sends the newest vote again. That also ends a connection whose other side is gone.
    fn repeat(&mut self, now: Duration, to: ServerId) {
        if let Some(&last) = self.last.get(&to) {
            self.queue(now, to, last);
        }
    }

    /// Opens the connections that are missing, as long as this member looks for a leader.
    fn dial_missing(&mut self, now: Duration, environment: &mut dyn VoteEnvironment<S>) {
        if !self.is_looking {
            return;
        }

        let members: Vec<ServerId> = self.last.keys().copied().collect();
        for to in members {
            if !self.open.contains_key(&to) {
                self.dial(now, to, PeerPort::Election, environment);
            } else if self.conns_of(to).all(|conn| self.is_outsider(now, to, conn)) {
                let addresses = self.addresses.listed(to, PeerPort::Election);
                self.dial_at(now, to, PeerPort::Election, addresses, environment);
            } else {
                // Whatever has accepted the connection at a stale address may stay silent.
                self.schedule_fallbacks(now, to, PeerPort::Election);
            }
        }
    }

    /// Dials the members without a connection that no election needs now.
    fn dial_absent(&mut self, now: Duration, environment: &mut dyn VoteEnvironment<S>) {
        let voters = if self.is_looking { None } else { Some(self.last.keys()) };
        let members: BTreeSet<_> = voters.into_iter().flatten().chain(&self.observers).copied().collect();
        for to in members {
            let is_dialed = self.conns.iter().any(|(_, conn)| conn.stage == Stage::Dialing(to, PeerPort::Election));
            if !is_dialed && !self.open.contains_key(&to) {
                let addresses = self.addresses.listed(to, PeerPort::Election);
                self.dial_at(now, to, PeerPort::Election, addresses, environment);
            }
        }
    }

    /// Returns true if a connection is older than the connect timeout, and its process is known not to hold `id`.
    fn is_outsider(&self, now: Duration, id: ServerId, conn: &Conn<S>) -> bool {
        let Some((_, incarnation)) = conn.sender else { return false };
        incarnation != Incarnation::NONE
            && self.roster.excludes(id, incarnation)
            && now > conn.since + self.options.connect_timeout
    }

    pub fn dial(&mut self, now: Duration, to: ServerId, port: PeerPort, environment: &mut dyn VoteEnvironment<S>) {
        let mut addresses = self.addresses.listed(to, port);
        match (port, self.options.observer_master_port) {
            (PeerPort::Election, _) => addresses.extend(self.addresses.announced(to)),
            (PeerPort::Observer, Some(number)) => {
                for address in &mut addresses {
                    address.port = number;
                }
            }
            _ => {}
        }
        addresses.dedup();

        self.schedule_fallbacks(now, to, port);
        self.dial_at(now, to, port, addresses, environment);
    }

    fn schedule_fallbacks(&mut self, now: Duration, to: ServerId, port: PeerPort) {
        let addresses = self.fallback_addresses(to, port);
        if port != PeerPort::Election {
            self.linked_by_fallback = None;
            self.fallbacks.schedule_link(now, (to, port), &addresses, now + self.options.connect_timeout);
        } else if !addresses.is_empty() {
            self.fallbacks.schedule_election(now, to);
        }
    }

    /// Dials the fallback addresses of a member, except the one that its name has `resolved` to, and those with a
    /// recent attempt.
    fn dial_fallbacks(
        &mut self,
        now: Duration,
        to: ServerId,
        port: PeerPort,
        resolved: Option<IpAddr>,
        environment: &mut dyn VoteEnvironment<S>,
    ) {
        let mut addresses = self.fallback_addresses(to, port);
        addresses.retain(|address| Some(*address) != resolved);
        for (_, conn) in &self.conns {
            let is_attempt = match conn.stage {
                Stage::Dialing(id, dialed) | Stage::DialingFallback(id, dialed) => (id, dialed) == (to, port),
                Stage::Unverified(id) | Stage::Open(id) => (id, PeerPort::Election) == (to, port),
                Stage::Asking(_) | Stage::Called => false,
            };
            if is_attempt && now < conn.since + self.options.retry {
                addresses.retain(|address| *address != conn.remote.ip());
            }
        }

        // One certificate has all names of a member, so one name for each port number is enough.
        let master_port = if port == PeerPort::Observer { self.options.observer_master_port } else { None };
        let names = self.addresses.names(to, port).into_iter();
        let hosts: BTreeMap<u16, String> = names.map(|name| (master_port.unwrap_or(name.port), name.host)).collect();
        for address in addresses {
            for (number, host) in &hosts {
                let address = SocketAddr::new(address, *number);
                let attempt = environment.dial_fallback(to, port, address, host);
                self.fallback_dialed(now, (to, port), address, attempt, environment);
            }
        }
    }

    /// Continues an attempt at a fallback address.
    pub fn fallback_dialed(
        &mut self,
        now: Duration,
        (to, port): (ServerId, PeerPort),
        address: SocketAddr,
        attempt: Attempt<S>,
        environment: &mut dyn VoteEnvironment<S>,
    ) {
        let stage = Stage::DialingFallback(to, port);
        match attempt {
            Attempt::Opening(stream, remote) => self.add(now, stream, remote, stage, environment),
            Attempt::LookingUp => {}
            Attempt::Failed(error) => self.refused(now, stage, Some(address), &error),
        }
    }

    /// For votes, each attempt gets a little time before the next one begins.
    fn dial_at(
        &mut self,
        now: Duration,
        to: ServerId,
        port: PeerPort,
        addresses: Vec<Endpoint>,
        environment: &mut dyn VoteEnvironment<S>,
    ) {
        let stage = Stage::Dialing(to, port);
        let is_new = |conn: &Conn<S>| conn.stage == stage && now < conn.since + self.options.retry;
        if port == PeerPort::Election && self.conns.iter().any(|(_, conn)| is_new(conn)) {
            return;
        }

        let attempt = if addresses.is_empty() {
            Attempt::Failed(io::Error::other("it is not in the configuration"))
        } else {
            environment.dial(to, port, addresses)
        };
        self.looked_up(now, to, port, attempt, environment);
    }

    /// Continues an attempt whose name was looked up.
    pub fn looked_up(
        &mut self,
        now: Duration,
        to: ServerId,
        port: PeerPort,
        attempt: Attempt<S>,
        environment: &mut dyn VoteEnvironment<S>,
    ) {
        let stage = Stage::Dialing(to, port);
        match attempt {
            Attempt::Opening(stream, remote) => {
                self.fallbacks.resolved((to, port), remote.ip());
                self.add(now, stream, remote, stage, environment);
            }
            Attempt::LookingUp => {}
            Attempt::Failed(error) => self.refused(now, stage, None, &error),
        }
    }

    /// Another member has opened a connection.
    pub fn accepted(&mut self, now: Duration, stream: S, remote: SocketAddr, environment: &mut dyn VoteEnvironment<S>) {
        self.add(now, stream, remote, Stage::Called, environment);
    }

    fn add(
        &mut self,
        now: Duration,
        mut stream: S,
        remote: SocketAddr,
        stage: Stage,
        environment: &mut dyn VoteEnvironment<S>,
    ) {
        let entry = self.conns.vacant_entry();
        match environment.watch(&mut stream, entry.key()) {
            Ok(()) => {
                entry.insert(Conn {
                    stream,
                    remote,
                    stage,
                    is_dialed_at_listed_address: matches!(stage, Stage::Dialing(to, _) if self.addresses.announced(to).is_empty()),
                    is_former_member: false,
                    since: now,
                    inbound: BytesMut::new(),
                    outbound: Vec::new(),
                    next: None,
                    sender: None,
                });
            }
            Err(error) => self.dial_failed(now, stage, &error.to_string()),
        }
    }

    /// A connection could not be opened. `remote` is its address, if that is known.
    fn refused(&mut self, now: Duration, stage: Stage, remote: Option<SocketAddr>, error: &io::Error) {
        if let Stage::Dialing(to, PeerPort::Election) | Stage::DialingFallback(to, PeerPort::Election) = stage
            && error.kind() == ErrorKind::ConnectionRefused
            && self.known.contains(&to)
            && !self.open.contains_key(&to)
        {
            let is_its_address = match self.reached_at.get(&to) {
                Some(reached_at) => remote.is_some_and(|remote| remote.ip() == *reached_at),
                None => matches!(stage, Stage::Dialing(..)),
            };
            if is_its_address {
                self.events.push(PeerEvent::Gone(to));
            }
        }
        self.dial_failed(now, stage, &error.to_string());
    }

    fn dial_failed(&mut self, now: Duration, stage: Stage, why: &str) {
        if let Stage::DialingFallback(to, _) | Stage::Unverified(to) = stage {
            tracing::debug!("server {to} cannot be reached at a fallback address: {why}");
        }

        let Stage::Dialing(to, port) = stage else { return };
        let name = match port {
            PeerPort::Election => "election",
            PeerPort::Quorum => "quorum",
            PeerPort::Observer => "observer master",
        };
        if self.unreached.failed(now, (to, port)) {
            tracing::warn!("server {to} cannot be reached on its {name} port: {why}");
        } else {
            tracing::debug!("server {to} cannot be reached on its {name} port for now: {why}");
        }

        if port != PeerPort::Election {
            self.events.push(PeerEvent::Dialed(to, None));
        }
    }

    fn close(&mut self, now: Duration, conn: usize, why: &str) {
        let Some(Conn { stage, since, remote, .. }) = self.conns.try_remove(conn) else { return };
        if let Stage::Asking(to) = stage {
            let why = "it connects back to this server; if it reaches another one, one of the two has a wrong myid";
            return self.dial_failed(now, Stage::Dialing(to, PeerPort::Election), &format!("{remote}: {why}"));
        }
        if let Stage::Open(sid) = stage
            && let Some(open) = self.open.get_mut(&sid)
        {
            open.retain(|other| *other != conn);
            if !open.is_empty() {
                return;
            }

            self.open.remove(&sid);
            self.callbacks.remove(&sid);
            if !self.addresses.is_member(sid) {
                self.known.remove(&sid);
            }
            if now > since + self.options.retry {
                self.redial = Some(Redial { at: now, backoff: INITIAL_BACKOFF });
            }
        }

        self.dial_failed(now, stage, &format!("{remote}: {why}"));
    }

    /// What this server tells the members that a recovery has dropped.
    fn retirement(&self) -> Option<Retirement> {
        let former = self.annex.credentials.as_ref()?.former_ensemble()?;
        if self.is_looking { None } else { former.retirement_at(&self.own) }
    }

    /// Makes the dropped members dial again, in case they have connected while this server had no leader.
    fn close_former_members(&mut self, now: Duration) {
        if self.retirement().is_some() {
            let former = self.conns.iter().filter(|(_, conn)| conn.is_former_member);
            for slot in Vec::from_iter(former.map(|(slot, _)| slot)) {
                self.close(now, slot, "a recovery has dropped it");
            }
        }
    }

    /// Closes connections that took too long to open, or whose other side has not identified itself in time.
    fn close_late(&mut self, now: Duration) {
        let connect_timeout = self.options.connect_timeout;
        let is_late = |conn: &Conn<S>| !matches!(conn.stage, Stage::Open(_)) && now > conn.since + connect_timeout;
        let late: Vec<usize> = self.conns.iter().filter(|(_, conn)| is_late(conn)).map(|(slot, _)| slot).collect();
        for slot in late {
            self.close(now, slot, "no answer");
        }
    }

    /// A stream is readable or writable, or its end has come.
    pub fn event(&mut self, now: Duration, conn: usize, environment: &mut dyn VoteEnvironment<S>) {
        let Some(Conn { stage, stream, .. }) = self.conns.get(conn) else { return };
        if let Stage::Dialing(to, port) | Stage::DialingFallback(to, port) = *stage {
            match stream.is_open() {
                Ok(true) => self.connected(now, conn, to, port),
                Ok(false) => return,
                Err(error) => {
                    let Conn { stage, remote, .. } = self.conns.remove(conn);
                    let error = io::Error::new(error.kind(), format!("{remote}: {error}"));
                    return self.refused(now, stage, Some(remote), &error);
                }
            }
        }

        self.flush(now, conn);
        self.read(now, conn, environment);
    }

    /// A connection that this member has dialled is open.
    fn connected(&mut self, now: Duration, conn: usize, to: ServerId, port: PeerPort) {
        if port != PeerPort::Election {
            return self.link_connected(conn, to, port);
        }

        if self.conns[conn].stream.introduce(&self.hello).is_err() {
            return self.close(now, conn, "it closed the connection");
        }
        if to > self.options.me {
            if self.conns[conn].stage == Stage::Dialing(to, port) {
                self.conns[conn].stage = Stage::Asking(to);
                return;
            }
            return self.close(now, conn, "it connects back to this server");
        }

        let conn_state = &mut self.conns[conn];
        if matches!(conn_state.stage, Stage::DialingFallback(..)) {
            // The other side answers a vote of a member that looks for a leader, or it looks for one itself.
            conn_state.stage = Stage::Unverified(to);
            conn_state.next = if self.is_looking { self.last.get(&to).copied() } else { None };
            return;
        }
        self.opened(now, conn, to);
    }

    /// Passes on a connection to a leader or an observer master, unless it has lost the race.
    fn link_connected(&mut self, conn: usize, to: ServerId, port: PeerPort) {
        let Conn { stream, remote, stage, .. } = self.conns.remove(conn);
        let is_fallback = matches!(stage, Stage::DialingFallback(..));
        let was_racing = self.fallbacks.cancel((to, port));
        if is_fallback && !was_racing || self.linked_by_fallback == Some((to, port)) {
            return;
        }

        if Probe::FallbackReachesLeader.hit_if(is_fallback) {
            self.fallbacks.won(to, remote.ip());
            self.linked_by_fallback = Some((to, port));
        } else {
            self.fallbacks.lost(to);
        }
        self.unreached.reached(&(to, port));
        self.events.push(PeerEvent::Dialed(to, Some((stream, remote))));
    }

    /// Uses this connection for votes to and from member `sid`.
    fn opened(&mut self, now: Duration, conn: usize, sid: ServerId) {
        self.conns[conn].stage = Stage::Open(sid);
        self.known.insert(sid);
        self.unreached.reached(&(sid, PeerPort::Election));

        // A process closes its older connection when it has dialled a new one. So one that stays open belongs to
        // another process.
        let older = self.open.remove(&sid).unwrap_or_default();
        let others = older
            .iter()
            .copied()
            .filter(|slot| sid > self.options.me || self.conns[*slot].remote != self.conns[conn].remote);
        let kept = others.max_by_key(|slot| self.is_holder(sid, &self.conns[*slot]));
        for slot in older {
            if Some(slot) != kept {
                self.conns.remove(slot);
            }
        }

        self.open.insert(sid, kept.into_iter().chain([conn]).collect());
        self.repeat(now, sid);
    }

    /// The process at `remote`, whose id is smaller, has asked to be dialled back.
    fn call_back(
        &mut self,
        now: Duration,
        sid: ServerId,
        remote: SocketAddr,
        environment: &mut dyn VoteEnvironment<S>,
    ) {
        self.repeat(now, sid);
        let newest = if self.last.contains_key(&sid) { self.conns_of(sid).last() } else { None };
        let Some(&Conn { remote: connected, since, sender, .. }) = newest else {
            return self.dial(now, sid, PeerPort::Election, environment);
        };

        let VoteOptions { retry, connect_timeout, .. } = self.options;
        let mut series = match self.callbacks.remove(&sid) {
            Some(series) if now < series.last + 4 * retry => series,
            _ => Callbacks { last: now, report_at: now + connect_timeout, is_reported: false },
        };

        // A member that has a leader requests no connection.
        let has_leader = sender.is_some_and(|(state, _)| state != PeerState::Looking);
        if now >= series.report_at && has_leader && (series.is_reported || since >= series.last) {
            series.report_at = now + connect_timeout * REPORT_TIMEOUTS;
            series.is_reported = true;
            self.events.push(PeerEvent::Duplicate(sid, connected, remote));
        }

        let announced = self.addresses.announced(sid);
        if !announced.is_empty() {
            self.dial_at(now, sid, PeerPort::Election, announced, environment);
        } else if !series.is_reported {
            self.dial(now, sid, PeerPort::Election, environment);
        }
        self.callbacks.insert(sid, Callbacks { last: now, ..series });
    }

    fn flush(&mut self, now: Duration, slot: usize) {
        self.annex.peers = self.peers();
        let Some(conn) = self.conns.get_mut(slot) else { return };
        loop {
            if conn.outbound.is_empty() {
                let Some(next) = conn.next.take() else { return };
                let body = Notification { config: Some(&self.config_text), ..next };
                let annex = self.annex.to_string();
                conn.outbound.put_u32((body.encoded_len() + annex.len()) as u32);
                body.encode(&mut conn.outbound);
                conn.outbound.put_slice(annex.as_bytes());
            }

            match conn.stream.write(&conn.outbound) {
                Ok(n) => drop(conn.outbound.drain(..n)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return self.close(now, slot, &error.to_string()),
            }
        }
    }

    fn read(&mut self, now: Duration, slot: usize, environment: &mut dyn VoteEnvironment<S>) {
        let mut scratch = [0; 4096];
        loop {
            let Some(conn) = self.conns.get_mut(slot) else { return };
            match conn.stream.read(&mut scratch) {
                Ok(0) => return self.close(now, slot, "closed by the peer"),
                Ok(n) => {
                    conn.inbound.extend_from_slice(&scratch[..n]);
                    if let Err(why) = self.process_inbound(now, slot, environment) {
                        return self.close(now, slot, &why);
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return self.close(now, slot, &error.to_string()),
            }
        }
    }

    /// Handles the bytes received so far.
    fn process_inbound(
        &mut self,
        now: Duration,
        slot: usize,
        environment: &mut dyn VoteEnvironment<S>,
    ) -> Result<(), String> {
        if self.conns[slot].stage == Stage::Called {
            self.receive_hello(now, slot, environment)?;
        }

        loop {
            let Some(conn) = self.conns.get_mut(slot) else { return Ok(()) };
            let (Stage::Open(sid) | Stage::Unverified(sid) | Stage::Asking(sid)) = conn.stage else { return Ok(()) };
            let Some(prefix) = conn.inbound.first_chunk::<4>() else { return Ok(()) };
            let Ok(len @ 1..=FRAME_MAX) = usize::try_from(i32::from_be_bytes(*prefix)) else {
                return Err("it sent a frame of invalid length".to_owned());
            };
            if conn.inbound.len() < 4 + len {
                return Ok(());
            }

            let frame = conn.inbound.split_to(4 + len);
            if let Some(news) = Retirement::decode(&frame[4..]) {
                if conn.is_dialed_at_listed_address {
                    self.events.push(PeerEvent::Recovered(sid, news));
                }
            } else if conn.stage != Stage::Asking(sid) {
                self.receive_vote(now, slot, sid, &frame[4..])?;
            }
        }
    }

    /// Handles the first message of an accepted connection, if it is complete. An error is the reason to close it.
    fn receive_hello(
        &mut self,
        now: Duration,
        slot: usize,
        environment: &mut dyn VoteEnvironment<S>,
    ) -> Result<(), String> {
        let conn = &mut self.conns[slot];
        let parsed = Hello::parse(&conn.inbound).map_err(|error| error.to_string())?;
        let Parsed::Complete(hello, used) = parsed else { return Ok(()) };
        let sid = hello.sid;
        let addresses = hello.addresses.into_iter().filter_map(Endpoint::parse).collect();
        conn.inbound.advance(used);

        let remote = conn.remote;
        if sid == self.options.me {
            tracing::warn!(
                "{remote} says that it is server {sid}, like this server; one of the two has a wrong myid, or another \
                 member's name resolves to this server"
            );
            return Err("it has this server's own id".to_owned());
        }

        if let Some(news) = self.retirement() {
            let conn = &mut self.conns[slot];
            let body = news.encode();
            conn.outbound.put_u32(body.len() as u32);
            conn.outbound.put_slice(&body);
            self.flush(now, slot);
            if !self.conns.contains(slot) {
                return Ok(());
            }
        }

        if sid < self.options.me {
            // An only voter must hear from an ensemble that has grown from it.
            if self.options.is_reconfigurable || self.is_alone {
                self.addresses.announce(sid, addresses);
            }
            self.addresses.see(self.options.me, sid, remote.ip().to_canonical());
            self.call_back(now, sid, remote, environment);
            return Err("this server connects back to it".to_owned());
        }

        self.opened(now, slot, sid);
        Ok(())
    }

    /// Checks that the `sender` of a vote is server `sid`. ZooKeeper names no sender, and is
    /// believed except at a fallback address. An error is the reason to close the connection.
    fn verify(&mut self, now: Duration, slot: usize, sid: ServerId, sender: Option<ServerId>) -> Result<(), String> {
        if sender.is_some() {
            self.anonymous.remove(&sid);
        } else if self.addresses.is_member(sid) {
            self.anonymous.insert(sid);
        }

        let Conn { stage, remote, .. } = self.conns[slot];
        if stage == Stage::Unverified(sid) {
            if !Probe::FallbackReachesMember.hit_if(sender == Some(sid)) {
                return Err("it does not identify itself as that server".to_owned());
            }
            self.opened(now, slot, sid);
            self.reached_at.insert(sid, remote.ip());
            return Ok(());
        }

        if let Some(other) = sender.filter(|sender| *sender != sid)
            && !mutation::is_on(Mutation::MisdirectedVotesAreCounted)
        {
            Probe::MisdirectedConnectionClosed.hit();
            if self.addresses.is_member(sid) && self.misdirected.failed(now, sid) {
                tracing::warn!(
                    "server {other} answers at {remote}, the address of server {sid}; check the name resolution and \
                     the myid files"
                );
            }
            // If this address refuses later, that says nothing about server `sid`.
            if self.connected_at(sid).is_none() && !self.reached_at.contains_key(&sid) {
                self.known.remove(&sid);
            }
            return Err(format!("it is server {other}"));
        }

        self.reached_at.retain(|id, reached_at| *id != sid || *reached_at == remote.ip());
        Ok(())
    }

    /// Learns where server `sid` has connections with other members. Two members that have both moved find each other
    /// only this way, until one of their names is current.
    fn learn_peers(&mut self, now: Duration, sid: ServerId, peers: &[(ServerId, IpAddr)]) {
        for &(id, address) in peers {
            if id != self.options.me && self.addresses.see(sid, id, address) && self.last.contains_key(&id) {
                self.schedule_fallbacks(now, id, PeerPort::Election);
            }
        }
    }

    /// Decodes a vote of server `sid`, and queues it for `core-0`. An error is the reason to close the connection.
    fn receive_vote(&mut self, now: Duration, slot: usize, sid: ServerId, body: &[u8]) -> Result<(), String> {
        let notification = match Notification::decode(body) {
            Ok(notification) => notification,
            Err(error) => {
                tracing::debug!("server {sid} sent an invalid vote: {error}");
                return Ok(());
            }
        };
        let annex = VoteAnnex::parse(body.get(notification.encoded_len()..).unwrap_or_default());
        let incarnation = annex.credentials.as_ref().map_or(Incarnation::NONE, Credentials::incarnation);
        self.verify(now, slot, sid, annex.sender)?;
        // A failed write has closed the connection if it is gone.
        let Some(conn) = self.conns.get_mut(slot) else { return Ok(()) };
        conn.sender = Some((notification.state, incarnation));
        conn.is_former_member = self
            .annex
            .credentials
            .as_ref()
            .zip(annex.credentials.as_ref())
            .is_some_and(|(own, theirs)| own.has_left(theirs));
        if let Some(address) = self.connected_at(sid) {
            self.addresses.see(self.options.me, sid, address);
        }

        if let Some(theirs) = &annex.credentials
            && self.addresses.is_member(sid)
            && !self.annex.credentials.as_ref().is_some_and(|own| own.is_foreign_to(theirs))
        {
            self.roster.merge(theirs.roster());
            self.learn_peers(now, sid, &annex.peers);
        }

        let is_outranked =
            self.roster.excludes(sid, incarnation) && self.conns_of(sid).any(|conn| self.is_holder(sid, conn));
        if self.is_looking && is_outranked {
            return Ok(());
        }

        let from = (sid, self.conns[slot].remote);
        let config = notification.config.map(str::to_owned);
        self.events.push(PeerEvent::Vote(from, Notification { config: None, ..notification }, config, annex));
        Ok(())
    }
}

/// The first message of server `me` on an election connection. It must be sent in one chunk, because Apache reads it
/// with a single read.
pub fn hello(me: ServerId, own: &ServerSpec) -> Vec<u8> {
    let addresses: Vec<String> = own.election_endpoints().iter().map(Endpoint::to_string).collect();
    Hello { sid: me, addresses: addresses.iter().map(String::as_str).collect() }.to_vec()
}
