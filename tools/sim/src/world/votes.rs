//! The election thread of each member. It runs the production state machine (`corral_machine::event_loop::VoteConns`)
//! over simulated connections.
//!
//! **Invariant** that is checked: a vote counts for the server that has sent it, wherever a name leads.
//!
//! **Not here**: the contents of votes; when anything arrives (`links`).

use super::super::member::ProcessState;
use super::super::network::{LifeId, Pipe, Purpose, host_at};
use super::super::plan::StaleAnswer;
use super::super::votes::{ResolvedMember, VoteCommand, VoteThread};

use super::*;
use corral_machine::event_loop::{Attempt, PeerEvent, PeerPort, VoteEnvironment};
use corral_zab::Membership;
use corral_zab::server_spec::Endpoint;
use std::io;
use std::net::{IpAddr, SocketAddr};

/// The way from the state machine to the simulated network.
struct Calls<'a> {
    world: &'a mut World,
    id: LifeId,
    /// The members that the thread knows. `None` while it reads, because then it may call any server back.
    known: Option<Membership>,
}

impl Calls<'_> {
    fn open(&mut self, to: ServerId, port: PeerPort, numbers: Vec<u16>) -> Attempt<Pipe> {
        let world = &mut *self.world;
        // The worst case for two hosts with one name: it leads to the one that the caller can reach.
        let hosts = world.members.iter().filter(|host| host.id == to && !host.is_decommissioned);
        let host = hosts.map(|host| host.index).find(|host| world.network.passes(world.now, self.id.member, *host));

        let host = host.unwrap_or(to.0 as usize - 1);

        match world.network.stale_name(world.now, host) {
            None => self.call(host, port, numbers),
            Some((StaleAnswer::Negative, _)) => Attempt::Failed(io::Error::other("the name has no address")),
            Some((StaleAnswer::Reused(other), _)) => self.call(other, port, numbers),
            Some((answer, old)) => self.call_nobody(old, port, answer == StaleAnswer::Refusing),
        }
    }

    fn call(&mut self, host: usize, port: PeerPort, numbers: Vec<u16>) -> Attempt<Pipe> {
        let world = &mut *self.world;
        let (wire, pipe) = world.network.dial(self.id, host, port, &mut world.random);
        world.transmit(Event::Call(wire, numbers, 0));
        let remote = pipe.remote();
        Attempt::Opening(pipe, remote)
    }

    /// Calls an address that its host has left.
    fn call_nobody(&mut self, address: IpAddr, port: PeerPort, refuses: bool) -> Attempt<Pipe> {
        let world = &mut *self.world;
        let (wire, pipe) = world.network.dial(self.id, host_at(address), port, &mut world.random);
        world.network.wires.borrow_mut().misdirect(wire, address);
        if refuses {
            world.transmit(Event::Opened(wire, Err(ErrorKind::ConnectionRefused)));
        }
        let remote = pipe.remote();
        Attempt::Opening(pipe, remote)
    }
}

impl VoteEnvironment<Pipe> for Calls<'_> {
    fn dial(&mut self, to: ServerId, port: PeerPort, addresses: Vec<Endpoint>) -> Attempt<Pipe> {
        let is_known = self.known.as_ref().is_none_or(|known| known.server(to).is_some());
        assert!(is_known, "membership: server {} dials server {to}, which is no member", self.id.member + 1);

        let numbers = addresses.iter().map(|address| address.port).collect();
        match self.world.random.random_range(0..100) {
            0 => Attempt::Failed(io::Error::other("the name has no address")),
            1..4 => {
                let at = self.world.within(20_000);
                self.world.at(at, Event::Found(self.id, to, port, numbers));
                Attempt::LookingUp
            }
            _ => self.open(to, port, numbers),
        }
    }

    fn dial_fallback(&mut self, _: ServerId, port: PeerPort, address: SocketAddr, _: &str) -> Attempt<Pipe> {
        let network = &self.world.network;
        let host = host_at(address.ip());
        if network.wires.borrow().address(host) == address.ip() {
            return self.call(host, port, vec![address.port()]);
        }

        match network.stale_name(self.world.now, host).map(|(answer, _)| answer) {
            Some(StaleAnswer::Reused(other)) => self.call(other, port, vec![address.port()]),
            answer => self.call_nobody(address.ip(), port, answer == Some(StaleAnswer::Refusing)),
        }
    }

    fn watch(&mut self, stream: &mut Pipe, conn: usize) -> io::Result<()> {
        stream.is_for(Purpose::Votes(conn));
        Ok(())
    }
}

impl World {
    /// A name was looked up for the thread.
    pub(super) fn found(&mut self, id: LifeId, to: ServerId, port: PeerPort, numbers: Vec<u16>) {
        self.votes_of(id).resolved.push(ResolvedMember { to, port, numbers });
        self.votes_turn(id);
    }

    pub(super) fn command_votes(&mut self, process: &mut ProcessState, command: VoteCommand) {
        process.votes.as_mut().expect("only members of an ensemble have votes").commands.push_back(command);
        let at = self.within(40);
        self.at(at, Event::Votes(process.id));
    }

    fn votes_of(&mut self, id: LifeId) -> &mut VoteThread {
        let process: &mut ProcessState = &mut self.members[id.member].life.as_mut().expect("it lives").process;
        process.votes.as_mut().expect("only members of an ensemble have votes")
    }

    pub(super) fn votes_turn(&mut self, id: LifeId) {
        let mut life = self.members[id.member].life.take().expect("the caller has checked that the member runs");
        let now = life.process.now(self.now).uptime;
        let votes = life.process.votes.as_mut().expect("only members of an ensemble have votes");

        let mut calls = Calls { world: self, id, known: None };
        for conn in std::mem::take(&mut votes.events) {
            votes.conns.event(now, conn, &mut calls);
        }

        calls.known = Some(votes.members.membership.clone());
        for command in std::mem::take(&mut votes.commands) {
            match command {
                VoteCommand::Send(to, notification) => votes.conns.send(now, to, &notification, &mut calls),
                VoteCommand::Dial(to, port) => votes.conns.dial(now, to, port, &mut calls),
                VoteCommand::Credentials(credentials) => votes.conns.set_credentials(credentials),
                VoteCommand::Suspicion(suspicion) => votes.conns.set_suspicion(suspicion),
                VoteCommand::Members(members) => {
                    votes.conns.set_membership(&members.membership, &members.own);
                    calls.known = Some(members.membership.clone());
                    votes.members = *members;
                }
            }
        }

        for ResolvedMember { to, port, numbers } in std::mem::take(&mut votes.resolved) {
            let attempt = calls.open(to, port, numbers);
            votes.conns.looked_up(now, to, port, attempt, &mut calls);
        }
        for pipe in std::mem::take(&mut votes.called) {
            let remote = pipe.remote();
            votes.conns.accepted(now, pipe, remote, &mut calls);
        }
        votes.conns.tick(now, &mut calls);
        let peer_events = votes.conns.take_events();
        for event in &peer_events {
            if let PeerEvent::Vote((from, remote), ..) = event {
                let sender = self.members[host_at(remote.ip())].id;
                assert!(sender == *from, "names: a vote of server {sender} counts for server {from}");
            }
        }

        let deadline = votes.conns.deadline();
        let at = life.true_time(deadline).max(self.now);
        let wakes_at = &mut life.process.votes.as_mut().expect("as above").wakes_at;
        if at < *wakes_at || *wakes_at <= self.now {
            *wakes_at = at;
            self.at(at, Event::Votes(id));
        }

        let has_events = !peer_events.is_empty();
        life.process.peer_events.extend(peer_events);
        self.members[id.member].life = Some(life);
        self.plan_wires();
        if has_events {
            self.prompt(id);
        }
    }
}
