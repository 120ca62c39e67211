//! The hosts of the simulated servers, and the network paths between them.
//!
//! Either all hosts are alike, or each of them and each path between two was measured. Then every client is on the host
//! of its server.
//!
//! **Invariant**: the server with the highest number leads, because an election without any history decides so.
//!
//! **Not here**: measuring ([`crate::probe`]).

use super::wire::{Costs, OneWayDelay};
use crate::probe::link::Link;
use crate::probe::service_times::ServiceTimes;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::rc::Rc;
use std::time::Duration;

/// The number of hosts that can be measured one by one.
pub const MEASURED: usize = 3;

/// The hosts of an ensemble. Server number 1 is on the first one.
#[derive(Clone, Debug)]
pub struct Hosts {
    times: Vec<Rc<ServiceTimes>>,
    between: Between,
}

#[derive(Clone, Debug)]
enum Between {
    /// Each message to another server or a client takes so many ns longer than inside a host.
    Same(u64),
    /// The links between each two of [`MEASURED`] hosts, and which of these hosts each server is on.
    Links([Rc<Link>; MEASURED], [usize; MEASURED]),
}

fn ns(us: f64) -> u64 {
    (us * 1e3) as u64
}

impl Hosts {
    /// So many hosts, all like the one that was measured. Servers and clients are this `round_trip` away from each
    /// other.
    pub fn alike(times: &Rc<ServiceTimes>, count: usize, round_trip: Duration) -> Hosts {
        Hosts { times: vec![times.clone(); count], between: Between::Same(round_trip.as_nanos() as u64 / 2) }
    }

    /// These hosts. The links are those between the first and the second one, the first and the third, and the second
    /// and the third. The server of host `leader` will lead.
    pub fn measured(times: &[Rc<ServiceTimes>; MEASURED], links: &[Rc<Link>; MEASURED], leader: usize) -> Hosts {
        let order = [(leader + 1) % MEASURED, (leader + 2) % MEASURED, leader];
        Hosts {
            times: order.iter().map(|host| times[*host].clone()).collect(),
            between: Between::Links(links.clone(), order),
        }
    }

    pub fn len(&self) -> usize {
        self.times.len()
    }

    /// What was measured on the host of this server. The first one is number 0.
    pub fn times(&self, server: usize) -> &ServiceTimes {
        &self.times[server]
    }

    pub(super) fn costs(&self, server: usize) -> Costs {
        let ServiceTimes { turn_us, request_us, wake_us, .. } = self.times(server);
        Costs { message: self.message(server), turn: ns(turn_us.0), request: ns(request_us.0), wake: *wake_us }
    }

    /// CPU time to send or to receive a message.
    fn message(&self, server: usize) -> u64 {
        ns(self.times(server).message_us.0 / 2.0)
    }

    /// The way between a server and its clients. Votes take as long, so that an election ends in the same way however
    /// far apart the servers are.
    pub(super) fn near(&self, server: usize) -> OneWayDelay {
        let more = if let Between::Same(more) = self.between { more } else { 0 };
        let echo = ns(self.times(server).echo_us.p50() / 2.0);
        OneWayDelay::steady(echo.saturating_sub(2 * self.message(server)) + more)
    }

    /// The way from one server to another.
    pub(super) fn between(&self, from: usize, to: usize, random: &mut SmallRng) -> OneWayDelay {
        let Between::Links(links, order) = &self.between else { return self.near(from) };
        // Of three hosts, the sum of two numbers says which two they are.
        let link = &links[order[from] + order[to] - 1];

        // The measured round trips include the CPU time of both hosts, and waking them up.
        let awake = |server: usize| self.times(server).wake_us.after(link.p50_us());
        let delay = ns((link.p50_us() - awake(from) - awake(to)).max(0.0) / 2.0);
        OneWayDelay {
            ns: delay.saturating_sub(self.message(from) + self.message(to)),
            byte_ns: link.byte_us() * 1e3,
            late: Some((link.clone(), SmallRng::seed_from_u64(random.random()))),
        }
    }
}
