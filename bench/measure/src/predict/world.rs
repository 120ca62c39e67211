//! Runs a load on simulated servers, in virtual time.
//!
//! Each server and the load generator have a thread with its own clock. The one that has something to do first runs
//! next. So the order depends only on the seed and on the measured times.
//!
//! **Not here**: what a server does ([`super::server`]), and the clients ([`super::clients`]).

use super::clients::Clients;
use super::hosts::Hosts;
use super::server::{REMOTE, Server};
use super::wire::{Lane, Pipe};
use crate::load::intensity::Load;
use crate::load::plan::{Arrivals, Plan, Schedule};
use crate::load::workload::{Shape, Workload};
use corral_machine::event_loop::PeerEvent;
use corral_proto::ServerId;
use corral_proto::peer::PeerState;
use hdrhistogram::Histogram;
use rand::SeedableRng;
use rand::rngs::SmallRng;

/// The longest time that an ensemble may take to elect a leader.
const ELECTION_NS: u64 = 60_000_000_000;

/// The connections and the most requests in flight on each that `corral-bench load` has with a rate.
const OPEN_LOOP_CONNECTIONS: usize = 16;
const OPEN_LOOP_OUTSTANDING: usize = 64;

#[derive(Clone, Debug)]
pub struct Measured {
    /// In ns.
    pub latencies: Histogram<u64>,
    pub per_s: f64,
}

/// Runs `load` on a server for each of these hosts until so many `answers` were measured.
pub fn run(hosts: &Hosts, shape: Shape, load: Load, answers: u64, seed: u64) -> Result<Measured, String> {
    let dir = tempfile::tempdir().map_err(|error| format!("cannot create a temporary directory: {error}"))?;
    let mut random = SmallRng::seed_from_u64(seed);
    let mut servers = Vec::new();
    for index in 0..hosts.len() {
        servers.push(Server::start(dir.path(), hosts, index, &mut random)?);
    }

    let mut world = World { servers, clients: None, hosts, random };
    while !world.servers.iter().all(|server| server.role().is_some()) {
        if world.step()? > ELECTION_NS {
            return Err("the simulated servers elected no leader".to_owned());
        }
    }

    let (connections, outstanding) = match load {
        Load::Closed { connections, outstanding } => (connections, outstanding),
        Load::Open(_) => (OPEN_LOOP_CONNECTIONS, OPEN_LOOP_OUTSTANDING),
    };
    world.connect(shape, connections, outstanding, seed);
    world.run_until(Clients::is_ready)?;

    let plan = |index: usize, now: u64| match load {
        Load::Closed { .. } => Plan::Closed,
        Load::Open(rate) => Plan::Open(Schedule::new(Arrivals::Constant, rate, index, connections, now, seed)),
    };
    let warm_up = answers / 10 + 1;
    world.clients().begin(warm_up, plan);
    world.run_until(|clients| clients.answers >= warm_up + answers)?;

    let Clients { latencies, first_ns, last_ns, answers, .. } = world.clients.expect("connected above");
    let per_s = (answers - warm_up) as f64 * 1e9 / (last_ns - first_ns) as f64;
    Ok(Measured { latencies, per_s })
}

struct World<'a> {
    servers: Vec<Server>,
    clients: Option<Clients>,
    hosts: &'a Hosts,
    random: SmallRng,
}

impl World<'_> {
    fn clients(&mut self) -> &mut Clients {
        self.clients.as_mut().expect("they are connected before they are used")
    }

    /// Connects the clients: the first one to the leader, the others to each server in turn.
    fn connect(&mut self, shape: Shape, connections: usize, outstanding: usize, seed: u64) {
        let leads = |server: &Server| server.role() == Some(PeerState::Leading);
        let leader = self.servers.iter().position(leads).expect("all servers have a role");

        let mut lanes = Vec::new();
        for connection in 0..connections {
            let server = (leader + connection) % self.servers.len();
            lanes.push(self.servers[server].accept(&self.hosts.near(server)));
        }

        let now = self.servers.iter().map(|server| server.outside.clock.now()).max().unwrap_or_default();
        let workload = Workload::new(shape, "/load");
        self.clients = Some(Clients::connect(lanes, outstanding, workload, self.hosts.costs(leader), seed, now));
    }

    fn run_until(&mut self, is_over: impl Fn(&Clients) -> bool) -> Result<(), String> {
        while !is_over(self.clients()) {
            self.step()?;
        }
        Ok(())
    }

    /// Lets the thread run that is the next one. Returns the time.
    fn step(&mut self) -> Result<u64, String> {
        let servers = self.servers.iter().map(Server::next).enumerate();
        let (index, at) = servers.min_by_key(|(_, at)| *at).expect("there is a server");
        if let Some(clients) = &mut self.clients
            && clients.next() <= at
        {
            let at = clients.next();
            clients.turn(at);
            return Ok(at);
        }

        self.servers[index].turn(at)?;
        self.deliver(index);
        Ok(at)
    }

    /// Carries votes to the other members, and connects learners to their leader.
    fn deliver(&mut self, from: usize) {
        let outside = &mut self.servers[from].outside;
        let votes = std::mem::take(&mut outside.votes);
        let dials = std::mem::take(&mut outside.dials);
        let travel = self.hosts.near(from).ns;
        let at = outside.clock.now() + travel;
        let index_of = |server: ServerId| server.0 as usize - 1;

        for (to, vote) in votes {
            let sender = (ServerId(from as i64 + 1), ([127, 0, 0, 1], 0).into());
            let event = PeerEvent::Vote(sender, vote, None, Default::default());
            self.servers[index_of(to)].outside.peer_events.push_back((at, event));
        }

        for leader in dials {
            let (own, theirs) = self.connect_members(from, index_of(leader));
            let listens = self.servers[index_of(leader)].outside.is_listening;
            if listens {
                self.servers[index_of(leader)].outside.learners.push_back((at, theirs));
            }
            let dialed = PeerEvent::Dialed(leader, listens.then_some((own, REMOTE)));
            self.servers[from].outside.peer_events.push_back((at + travel, dialed));
        }
    }

    /// Connects a learner to its leader. Returns the learner's end and the leader's.
    fn connect_members(&mut self, learner: usize, leader: usize) -> (Pipe, Pipe) {
        let to_leader = Lane::new(self.hosts.between(learner, leader, &mut self.random));
        let to_learner = Lane::new(self.hosts.between(leader, learner, &mut self.random));

        let clock = |server: usize| self.servers[server].outside.clock.clone();
        let learner_end = Pipe::new(clock(learner), self.hosts.costs(learner), to_learner.clone(), to_leader.clone());
        let leader_end = Pipe::new(clock(leader), self.hosts.costs(leader), to_leader, to_learner);
        (learner_end, leader_end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::workload::Mix;
    use crate::load::workload::tests::shape;
    use crate::probe::link::Link;
    use crate::probe::service_times::ServiceTimes;
    use std::rc::Rc;
    use std::time::Duration;

    const ONE: Load = Load::Closed { connections: 1, outstanding: 1 };

    fn writes() -> Shape {
        Shape { values: 100.into(), ..shape(Mix::Set, 1000) }
    }

    fn run(times: &ServiceTimes, servers: usize, load: Load, seed: u64) -> Measured {
        run_apart(times, servers, Duration::ZERO, load, seed)
    }

    fn run_apart(times: &ServiceTimes, servers: usize, apart: Duration, load: Load, seed: u64) -> Measured {
        super::run(&Hosts::alike(&Rc::new(times.clone()), servers, apart), writes(), load, 1_000, seed).unwrap()
    }

    fn p50_us(measured: &Measured) -> f64 {
        measured.latencies.value_at_quantile(0.5) as f64 / 1e3
    }

    #[test]
    fn one_write_takes_an_echo_the_code_and_the_disk() {
        let times = ServiceTimes::constant(100.0, 150.0, 20.0);
        let own_us = 2.0 * times.turn_us.0 + times.request_us.0;
        let one = run(&times, 1, ONE, 1);
        assert!((p50_us(&one) - (20.0 + own_us + 100.0)).abs() < 0.5, "{}", p50_us(&one));
        // Some writes share the disk with the zeros for the next segment.
        assert!((0.8..1.01).contains(&(one.per_s * p50_us(&one) / 1e6)), "{}", one.per_s);
        let far = run_apart(&times, 1, Duration::from_micros(500), ONE, 1);
        assert!((p50_us(&far) - p50_us(&one) - 500.0).abs() < 0.5, "{}", p50_us(&far));
    }

    /// The write of a client at the leader waits for the second one of three disks, with the way to it.
    #[test]
    fn each_host_has_its_disk_and_its_links() {
        let disks = [100.0, 100.0, 5_000.0].map(|us| Rc::new(ServiceTimes::constant(us, us * 1.5, 20.0)));
        let links = [400.0, 2_000.0, 3_000.0].map(|us| Rc::new(Link::constant(us)));
        let p50 = |leader| {
            let hosts = Hosts::measured(&disks, &links, leader);
            p50_us(&super::run(&hosts, writes(), ONE, 200, 1).unwrap())
        };
        // The first two hosts are near each other. The third one has a slow disk, so it waits for both of the others.
        let [first, second, third] = [0, 1, 2].map(p50);
        for (measured, expected) in [(first, 500.0..620.0), (second, 500.0..620.0), (third, 3_000.0..3_300.0)] {
            assert!(expected.contains(&measured), "{first}, {second} and {third} instead of {expected:?}");
        }
    }

    #[test]
    fn a_leader_with_pwrite_does_not_wait_for_its_own_disk() {
        let disks = [5_000.0, 100.0, 100.0].map(|us| {
            let mut times = ServiceTimes::constant(us, us * 1.5, 20.0);
            times.mode = "pwrite/dsync".to_owned();
            Rc::new(times)
        });
        let links = [400.0; 3].map(|us| Rc::new(Link::constant(us)));

        let latency_us = p50_us(&super::run(&Hosts::measured(&disks, &links, 0), writes(), ONE, 200, 1).unwrap());
        assert!((500.0..620.0).contains(&latency_us), "{latency_us}");
    }

    /// The client sleeps for 140 µs in the meantime, and the server for less than an echo.
    #[test]
    fn threads_wake_up_late_after_a_long_sleep() {
        let times = ServiceTimes::constant(100.0, 150.0, 20.0);
        let late = times.clone().with_late_threads(30.0, 60.0);
        let more = |load| p50_us(&run(&late, 1, load, 1)) - p50_us(&run(&times, 1, load, 1));
        assert!((30.0..65.0).contains(&more(ONE)), "{}", more(ONE));
        assert!(
            (130.0..175.0).contains(&more(Load::Open(500.0))),
            "a timer and two messages: {}",
            more(Load::Open(500.0))
        );
    }

    /// The leader and the followers write at the same time.
    #[test]
    fn an_ensemble_needs_another_round_trip() {
        let times = ServiceTimes::constant(100.0, 150.0, 20.0);
        let more = p50_us(&run(&times, 3, ONE, 1)) - p50_us(&run(&times, 1, ONE, 1));
        assert!((20.0..40.0).contains(&more), "{more}");
    }

    /// Regression: only the member with the client paid for a write, so three servers had three times the processor.
    #[test]
    fn three_servers_write_less_than_one() {
        let times = Rc::new(ServiceTimes::constant(50.0, 60.0, 20.0));
        let load = Load::Closed { connections: 16, outstanding: 64 };
        let per_s = |servers| {
            super::run(&Hosts::alike(&times, servers, Duration::ZERO), writes(), load, 20_000, 1).unwrap().per_s
        };
        let one = per_s(1);
        let three = per_s(3);
        assert!((0.4..0.75).contains(&(three / one)), "{three} and {one}");
    }

    #[test]
    fn more_clients_share_a_write_to_the_disk() {
        let times = ServiceTimes::constant(100.0, 200.0, 20.0);
        let per_s = |connections| run(&times, 1, Load::Closed { connections, outstanding: 1 }, 1).per_s;
        let one = per_s(1);
        let many = per_s(16);
        // Without batches, the disk would do 10,000 writes a second.
        assert!(one < 10_000.0, "{one} and {many}");
        assert!(many > 40_000.0, "{one} and {many}");
    }

    #[test]
    fn the_seed_decides_everything() {
        let mut times = ServiceTimes::constant(100.0, 150.0, 20.0);
        times.write_us = serde_json::from_str(r#"{"0": 50, "50": 100, "99": 400}"#).unwrap();
        times.paced_us = times.write_us.clone();
        let same = |a: &Measured, b: &Measured| a.latencies == b.latencies && a.per_s == b.per_s;
        for servers in [1, 3] {
            let [one, again, other] = [1, 1, 2].map(|seed| run(&times, servers, Load::Open(9_000.0), seed));
            assert!(same(&one, &again), "{servers} servers");
            assert!(!same(&one, &other), "{servers} servers");
        }
    }
}
