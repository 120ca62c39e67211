//! `corral-bench disks --ensemble`: runs the servers of a comparison on other hosts.
//!
//! This process, the *driver*, schedules the rounds and generates the load as in a local comparison. On each host an
//! *agent*, a copy of this program, inspects the directories, measures their floors, runs one member of each ensemble
//! and samples the kernel's counters.
//!
//! ```text
//! driver: Hosts ─ ssh ─ channel ═══ sshd ═══ channel ─ agent ─ target_dirs, member
//!           └ report
//! ```
//!
//! **Invariants**: nothing is measured before every host has its directories and ports, and all can reach each other.
//! Servers listen on one address of their host. A lost connection ends the run like an interrupt. Each host cleans up
//! without the driver's help.

mod agent;
mod channel;
mod ssh;

pub(crate) use agent::run as run_agent;

use super::availability::skip_unavailable_on;
use super::member::Seat;
use super::testbed::Testbed;
use crate::commands::disks::ensemble::EnsembleOptions;
use crate::host::Machine;
use crate::results::disks::directory::DirReport;
use crate::results::disks::hosts::{HostReport, MemberSample, of_quorum};
use crate::results::disks::noise::Noise;
use crate::results::disks::plan::{Cell, Plan, Scenario, Server};
use crate::results::disks::ranking::CellReport;
use crate::results::load::Outcome;
use agent::{Action, HostInfo, Request, reach};
use corral_measure::host::origin::Record;
use corral_measure::messages::print_stderr;
use corral_measure::statistics::once;
use corral_table::printable;
use jiff::Timestamp;
use serde::de::{DeserializeOwned, IgnoredAny};
use ssh::Link;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

/// A member listens for clients, followers and elections.
const PORTS_PER_SLOT: usize = 3;
/// Time limit for a TCP connection between two machines, unless the heartbeat timeout is shorter.
const REACH_TIMEOUT: Duration = Duration::from_secs(5);

/// The connected hosts of a comparison. All lists are in the user's order.
#[derive(Debug)]
pub(crate) struct Hosts {
    links: Vec<Link>,
    addresses: Vec<IpAddr>,
    ports: Vec<u16>,
    used_slots: RefCell<BTreeSet<usize>>,
    facts: RefCell<Vec<HostInfo>>,
}

impl Hosts {
    /// Starts an agent on each host, and checks the ports that `plan` needs. Returns `None` for a local comparison. An
    /// error names the host.
    pub(crate) fn connect(
        options: &EnsembleOptions,
        plan: &Plan,
        stop: &Arc<AtomicBool>,
    ) -> Result<Option<Rc<Hosts>>, String> {
        if options.hosts.is_empty() {
            return Ok(None);
        }

        // ZooKeeper's ensembles keep running between rounds, and Corral's take turns.
        let kept =
            plan.cells.iter().filter(|cell| matches!(cell.server, Server::Apache(_))).count() * plan.scenarios.len();
        let count = (1 + kept) * PORTS_PER_SLOT;
        let ports: Vec<u16> = (options.port..=u16::MAX).take(count).collect();
        if ports.len() < count {
            return Err(format!("the servers need {count} consecutive ports: choose a lower --port"));
        }

        // One after the other, because ssh may prompt for a passphrase.
        let links = options.hosts.iter().map(|host| Link::open(&host.name, options, stop)).collect::<Result<_, _>>()?;
        let mut hosts =
            Hosts { links, addresses: Vec::new(), ports, used_slots: RefCell::default(), facts: RefCell::default() };

        let listen = |at: usize| Request::Listen { address: options.hosts[at].address, ports: hosts.ports.clone() };
        hosts.addresses = hosts.broadcast(listen)?;
        hosts.check_network(options.ssh_timeout.min(REACH_TIMEOUT))?;
        Ok(Some(Rc::new(hosts)))
    }

    /// Checks the directories and programs that `plan` needs. Returns the plan without the modes that a host lacks, and
    /// one line for each reason. An error names the host.
    pub(crate) fn prepare(&self, plan: &Plan) -> Result<(Plan, Vec<String>), String> {
        let missing = self.broadcast(|_| Request::MissingFeatures { cells: plan.cells.clone() })?;
        let by_host: Vec<_> = self.links.iter().map(|link| link.name.as_str()).zip(missing).collect();
        let (plan, skipped) = skip_unavailable_on(plan, &by_host);
        self.facts
            .replace(self.broadcast(|_| Request::Inspect { cells: plan.cells.clone(), is_steady: plan.is_steady })?);

        let addresses = self.addresses.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(", ");
        let first = self.ports[0];
        let last = self.ports[self.ports.len() - 1];
        print_stderr(&format!("unauthenticated test servers listen on {addresses}, ports {first}-{last}"));
        Ok((plan, skipped))
    }

    /// Checks that the driver reaches every client port, and each host the other ports of its peers.
    fn check_network(&self, timeout: Duration) -> Result<(), String> {
        for (host, address) in self.addresses.iter().enumerate() {
            if self.addresses[..host].contains(address) {
                return Err(self.misrouted(host));
            }
        }

        reach(&self.targets(None), timeout).map_err(|why| format!("this machine {why}"))?;
        self.broadcast::<()>(|host| Request::Reach { targets: self.targets(Some(host)), timeout })?;

        // A private address can belong to another machine in another network, and that one must not get the load.
        let expected = self.ports.len() / PORTS_PER_SLOT * (1 + (PORTS_PER_SLOT - 1) * (self.links.len() - 1));
        let arrived: Vec<usize> = self.broadcast(|_| Request::Unlisten)?;
        match arrived.iter().position(|count| *count < expected) {
            Some(host) => Err(self.misrouted(host)),
            None => Ok(()),
        }
    }

    /// The addresses that the host `from` must reach, each with the name of its host. `None` stands for the driver.
    fn targets(&self, from: Option<usize>) -> Vec<(String, SocketAddr)> {
        let mut targets = Vec::new();
        for (host, link) in self.links.iter().enumerate() {
            if Some(host) == from {
                continue;
            }
            for slot in self.ports.chunks(PORTS_PER_SLOT) {
                let (client_port, peer_ports) = slot.split_at(1);
                let ports = if from.is_none() { client_port } else { peer_ports };
                for &port in ports {
                    targets.push((link.name.clone(), SocketAddr::new(self.addresses[host], port)));
                }
            }
        }
        targets
    }

    fn misrouted(&self, host: usize) -> String {
        let name = &self.links[host].name;
        let address = self.addresses[host];
        format!("{address} does not lead to {name} from every machine; name another address as in --ensemble HOST=IP")
    }

    /// Sends a request to every host, so that they work in parallel, and returns their replies or the first error.
    fn broadcast<T: DeserializeOwned>(&self, request: impl Fn(usize) -> Request) -> Result<Vec<T>, String> {
        for (host, link) in self.links.iter().enumerate() {
            link.send(&request(host));
        }

        // Every reply is fetched, also after an error.
        let replies: Vec<Result<T, String>> = self.links.iter().map(Link::reply).collect();
        replies.into_iter().collect()
    }

    pub(crate) fn why_lost(&self) -> Option<String> {
        self.links.iter().find_map(Link::why_lost)
    }

    /// The cell with this index, as the hosts run it. It is durable or a default only if it is so on every host.
    fn describe(&self, cell: usize) -> CellReport {
        let facts = self.facts.borrow();
        let each = || facts.iter().map(|facts| &facts.cells[cell]);
        let lost = |(report, link): (&CellReport, &Link)| {
            Some(format!("{} on {}", report.why_not_durable.as_ref()?, link.name))
        };
        let picked = once(each().filter_map(|report| report.picked.as_deref()));

        CellReport {
            picked: (!picked.is_empty()).then(|| picked.join(", ")),
            is_default: each().all(|report| report.is_default),
            why_not_durable: each().zip(&self.links).find_map(lost),
            risks: once(each().flat_map(|report| report.risks.clone())),
            ..facts[0].cells[cell].clone()
        }
    }
}

impl Testbed for Rc<Hosts> {
    fn measure_floors(&mut self, seed: u64) {
        // The request fails only if a connection is lost, which ends the run.
        let measured: Vec<Vec<DirReport>> = self.broadcast(|_| Request::Floors { seed }).unwrap_or_default();
        for (facts, dir_reports) in self.facts.borrow_mut().iter_mut().zip(measured) {
            facts.dir_reports = dir_reports;
        }
    }

    fn set_up(&mut self, cell: &Cell) -> Result<(), String> {
        self.broadcast::<()>(|_| Request::SetUp { cell: cell.clone() }).map(drop)
    }

    fn tear_down(&mut self) -> Result<(), String> {
        self.broadcast::<()>(|_| Request::TearDown).map(drop)
    }

    fn cells(&self) -> Vec<CellReport> {
        (0..self.facts.borrow()[0].cells.len()).map(|cell| self.describe(cell)).collect()
    }

    /// One report for each directory, which stands for the whole ensemble.
    fn dir_reports(&self) -> Vec<DirReport> {
        of_quorum(&self.hosts())
    }

    /// The hosts check their directories when they connect, and whenever they start a server.
    fn why_replaced(&self, _: &Cell) -> Option<String> {
        None
    }

    fn machine(&self) -> Machine {
        Machine::inspect()
    }

    fn hosts(&self) -> Vec<HostReport> {
        let report = |(at, facts): (usize, &HostInfo)| HostReport {
            name: self.links[at].name.clone(),
            address: self.addresses[at],
            environment: facts.machine.clone(),
            dir_reports: facts.dir_reports.clone(),
            members: Vec::new(),
        };
        self.facts.borrow().iter().enumerate().map(report).collect()
    }
}

/// The members of one cell, one on each host. They are stopped when this is dropped.
#[derive(Debug)]
pub(crate) struct Ensemble {
    hosts: Rc<Hosts>,
    slot: usize,
    /// The client address of each member, in the order of the hosts.
    pub clients: Vec<SocketAddr>,
}

impl Ensemble {
    /// Starts the members. They have not elected a leader yet.
    pub(crate) fn start(hosts: &Rc<Hosts>, cell: &Cell, scenario: Scenario) -> Result<Ensemble, String> {
        let is_free = |(slot, _): &(usize, &[u16])| !hosts.used_slots.borrow().contains(slot);
        let (slot, ports) = hosts.ports.chunks(PORTS_PER_SLOT).enumerate().find(is_free).ok_or("no port is free")?;
        hosts.used_slots.borrow_mut().insert(slot);

        let clients: Vec<SocketAddr> = hosts.addresses.iter().map(|address| (*address, ports[0]).into()).collect();
        // Among empty members the highest id wins. The first host has it and starts first, so all cells have the same
        // leader.
        let members: Vec<SocketAddr> = clients.iter().rev().copied().collect();
        let ensemble = Ensemble { hosts: hosts.clone(), slot, clients };

        for (link, index) in hosts.links.iter().zip((0..members.len()).rev()) {
            link.send(&Request::Start {
                slot,
                cell: cell.clone(),
                scenario,
                seat: Seat { members: members.clone(), index },
            });
            link.reply::<()>()?;
        }
        Ok(ensemble)
    }

    fn broadcast<T: DeserializeOwned>(&self, action: &Action) -> Result<Vec<T>, String> {
        self.hosts.broadcast(|_| Request::Member { slot: self.slot, action: action.clone() })
    }

    /// Fails if a member has exited.
    pub(crate) fn check(&self) -> Result<(), String> {
        self.broadcast::<()>(&Action::Check).map(drop)
    }

    pub(crate) fn last_line(&self) -> Option<String> {
        let lines: Vec<Option<String>> = self.broadcast(&Action::LastLine).ok()?;
        let named = |(line, link): (Option<String>, &Link)| Some(format!("{}: {}", link.name, printable(&line?)));
        lines.into_iter().zip(&self.hosts.links).find_map(named)
    }

    /// Waits until the disks of all members are idle. Returns false if they did not become idle.
    pub(crate) fn settle(&self) -> Result<bool, String> {
        Ok(!self.broadcast(&Action::Settle)?.contains(&false))
    }

    /// Replaces the background activity on every log disk.
    pub(crate) fn disturb(&self, noise: Noise) -> Result<(), String> {
        self.broadcast::<()>(&Action::Disturb(noise)).map(drop)
    }

    /// Runs a load while the hosts sample their counters, and attributes its stalls. Also returns a sample for each
    /// host.
    pub(crate) fn observe(
        &self,
        load: impl FnOnce() -> Result<Outcome, String>,
    ) -> Result<(Outcome, Vec<MemberSample>), String> {
        // A host's clock starts just before its reply, so it is off by half a round trip. The wall clocks need not
        // agree.
        let mut starts = Vec::new();
        for link in &self.hosts.links {
            link.send(&Request::Member { slot: self.slot, action: Action::Watch });
            link.reply::<()>()?;
            starts.push(Timestamp::now());
        }

        let mut outcome = load()?;

        // What the clients have measured survives the loss of a host, which ends the run.
        let Ok(replies) = self.broadcast::<(Record, Option<String>)>(&Action::Record) else {
            return Ok((outcome, Vec::new()));
        };
        let (records, quotas): (Vec<_>, Vec<_>) = replies.into_iter().unzip();
        for (link, quota) in self.hosts.links.iter().zip(quotas) {
            outcome.report.was_throttled(quota.map(|why| printable(&format!("on host {}, {why}", link.name))));
        }

        let mut members = Vec::new();
        for (host, (record, start)) in records.into_iter().zip(starts).enumerate() {
            let record = record.delayed(start.duration_since(outcome.began).as_secs_f64());
            let origins = outcome.unattributed_stalls.iter().map(|stall| stall.origin_in(&record).0).collect();
            let address = self.clients[host].to_string();
            let server = outcome.report.servers.iter().find(|server| server.address == address);
            members.push((MemberSample::new(host, server, origins), record));
        }

        members.sort_by_key(|(sample, _)| !sample.is_leader);
        let (samples, records): (Vec<MemberSample>, Vec<Record>) = members.into_iter().unzip();
        outcome.attribute_stalls(records.into_iter().collect());
        Ok((outcome, samples))
    }

    /// Stops the members. If the exit code of a server was not 0, the error is its last line.
    pub(crate) fn stop(&mut self) -> Result<(), String> {
        let was_running = self.hosts.used_slots.borrow_mut().remove(&self.slot);
        if was_running {
            self.hosts.broadcast::<IgnoredAny>(|_| Request::Stop { slot: self.slot })?;
        }
        Ok(())
    }
}

impl Drop for Ensemble {
    fn drop(&mut self) {
        let _ = self.stop();
    }
}
