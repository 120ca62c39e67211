//! The running servers of a cell, on this machine or on other hosts.
//!
//! **Not here**: one server and its directories ([`super::member`]); reaching other hosts ([`super::remote`]).

#![expect(clippy::disallowed_methods, reason = "servers do not say when they serve, and the wait has a time limit")]

use super::member::{Member, START_TIMEOUT, Seat};
use super::neighbour::Neighbour;
use super::remote::{Ensemble, Hosts};
use super::target_dirs::TargetDirs;
use super::testbed::Testbed;
use crate::commands::load;
use crate::results::disks::hosts::MemberSample;
use crate::results::disks::noise::Noise;
use crate::results::disks::plan::{Cell, Scenario, Server};
use crate::results::load::Outcome;
use corral_measure::host::idle::Disks;
use corral_net::client::four_letter_word;
use corral_net::srvr::Srvr;
use rand::RngExt;
use rand::rngs::SmallRng;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::rc::Rc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

/// Size in bytes of a segment of the log, unless the user sets another.
const SEGMENT: f64 = (64 << 20) as f64;
/// Time limit for using a part of a segment. On a slow disk, a load uses less of it, too.
const LOG_TIMEOUT: Duration = Duration::from_secs(1);
/// The servers of a local ensemble.
const MEMBERS: u8 = 3;
const CLIENT_PORT: u16 = 2181;

/// Running servers. They are stopped when this is dropped.
#[derive(Debug)]
pub(crate) struct Servers {
    members: Members,
    /// Their addresses for clients. The leader is the first.
    pub hosts: Vec<SocketAddr>,
}

#[derive(Debug)]
enum Members {
    Local(Vec<Member>),
    Remote(Ensemble),
}

/// A testbed on which servers can be started.
pub(crate) trait Launcher: Testbed {
    /// Starts the servers of `cell` for `scenario`, and waits until they serve. An error has the server's last line.
    fn start(&self, cell: &Cell, scenario: Scenario) -> Result<Servers, String>;
}

impl Launcher for TargetDirs {
    fn start(&self, cell: &Cell, scenario: Scenario) -> Result<Servers, String> {
        let cell = &self.with_mode(cell);
        let mut members = Vec::new();
        match &cell.server {
            Server::Corral => members.push(Member::start(cell, scenario, None)?),
            Server::Apache(_) => {
                let seats = local_seats(1)?;
                members.push(Member::start(cell, scenario, seats.first())?);
            }
            // The members take the directories in turn.
            Server::Ensemble(dirs) => {
                for (seat, dir) in local_seats(MEMBERS)?.iter().zip(dirs.iter().cycle()) {
                    let own_cell = Cell { log_dir: dir.clone(), data_dir: dir.clone(), ..cell.clone() };
                    members.push(Member::start(&own_cell, scenario, Some(seat))?);
                }
            }
        }

        let hosts = members.iter().map(|member| member.address).collect();
        Servers { members: Members::Local(members), hosts }.serving(cell)
    }
}

impl Launcher for Rc<Hosts> {
    fn start(&self, cell: &Cell, scenario: Scenario) -> Result<Servers, String> {
        let ensemble = Ensemble::start(self, cell, scenario)?;
        Servers { hosts: ensemble.clients.clone(), members: Members::Remote(ensemble) }.serving(cell)
    }
}

impl Servers {
    /// Waits until all serve with the settings of `cell`. The leader becomes the first of the hosts.
    fn serving(mut self, cell: &Cell) -> Result<Servers, String> {
        let is_ensemble = self.hosts.len() > 1;
        if is_ensemble {
            self.wait_for("leader")?;
        } else if cell.server != Server::Corral {
            self.wait_for("standalone")?;
        }

        for host in &self.hosts {
            if let Some(why) = refused_setting(*host, cell) {
                return Err(if is_ensemble { format!("{}: {why}", host.ip()) } else { why });
            }
        }
        Ok(self)
    }

    /// The process ids of those on this machine.
    pub(super) fn pids(&self) -> Vec<u32> {
        match &self.members {
            Members::Local(members) => members.iter().map(|member| member.watched.pid).collect(),
            Members::Remote(_) => Vec::new(),
        }
    }

    /// Writes to the log until about this part of a segment is in use.
    pub(crate) fn use_segment(&self, part: f64, stop: &AtomicBool) -> Result<(), String> {
        let until = Instant::now() + LOG_TIMEOUT;
        load::write_log(&self.hosts, (SEGMENT * part) as usize, || Instant::now() > until, stop)
    }

    /// Waits until all serve, one of them in this mode. That one becomes the first of the hosts.
    fn wait_for(&mut self, mode: &str) -> Result<(), String> {
        let until = Instant::now() + START_TIMEOUT;
        loop {
            let modes: Vec<Option<String>> = self.hosts.iter().map(|host| mode_of(*host)).collect();
            if modes.iter().all(Option::is_some)
                && let Some(first) = modes.iter().position(|found| found.as_deref() == Some(mode))
            {
                self.hosts.swap(0, first);
                return Ok(());
            }

            match &mut self.members {
                Members::Local(members) => members.iter_mut().try_for_each(|member| member.process.check())?,
                Members::Remote(ensemble) => ensemble.check()?,
            }
            if Instant::now() > until {
                return Err(format!("the server was not serving clients after {} s", START_TIMEOUT.as_secs()));
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Waits until the disks of `cell` are idle. Returns false if they did not become idle.
    pub(super) fn settle(&self, cell: &Cell) -> Result<bool, String> {
        match &self.members {
            Members::Local(_) => Ok(Disks::below(cell.dirs()).settle(&self.pids())),
            Members::Remote(ensemble) => ensemble.settle(),
        }
    }

    /// Calls `body` while `noise` disturbs the log disks of `cell`.
    pub(super) fn with_noise<T>(
        &self,
        noise: Noise,
        cell: &Cell,
        body: impl FnOnce() -> Result<T, String>,
    ) -> Result<T, String> {
        match &self.members {
            Members::Local(_) => {
                let _neighbour = Neighbour::start(noise, &cell.log_dir)?;
                body()
            }
            Members::Remote(ensemble) => {
                ensemble.disturb(noise)?;
                let result = body()?;
                ensemble.disturb(Noise::None)?;
                Ok(result)
            }
        }
    }

    /// Runs a load. On other hosts, it also returns a sample for each member.
    pub(super) fn observe(
        &self,
        load: impl FnOnce() -> Result<Outcome, String>,
    ) -> Result<(Outcome, Vec<MemberSample>), String> {
        match &self.members {
            // The load itself watches the processes on its machine.
            Members::Local(_) => Ok((load()?, Vec::new())),
            Members::Remote(ensemble) => ensemble.observe(load),
        }
    }

    /// Stops them. If the exit code of a server was not 0, the error is its last line.
    pub(super) fn stop(mut self) -> Result<(), String> {
        match &mut self.members {
            Members::Local(members) => members.iter_mut().try_for_each(|member| member.process.stop()),
            Members::Remote(ensemble) => ensemble.stop(),
        }
    }

    pub(super) fn last_line(&self) -> Option<String> {
        match &self.members {
            Members::Local(members) => members.iter().find_map(|member| member.process.last_line()),
            Members::Remote(ensemble) => ensemble.last_line(),
        }
    }
}

/// A server runs without these settings if the host refuses them. Then it is not what the cell's name says.
const REFUSABLE: [(&str, &str); 3] = [("cpu.pin", "off"), ("cpu.busyPollUs", "0"), ("memory.lock", "false")];

/// One line if the server runs without a setting of its cell.
fn refused_setting(host: SocketAddr, cell: &Cell) -> Option<String> {
    let in_force = four_letter_word(host, "conf", Duration::from_secs(2)).ok()?;
    let is_refused = |key: &str, value: &str| {
        let without = REFUSABLE.iter().find(|(known, _)| *known == key).map(|(_, without)| *without);
        without.is_some_and(|without| {
            !value.eq_ignore_ascii_case(without) && in_force.lines().any(|line| line == format!("{key}={without}"))
        })
    };

    let (key, value) = cell.settings.iter().find(|(key, value)| is_refused(key, value))?;
    Some(format!(
        "this host refuses {key}={value}; start corral-server with this setting and see its log for the reason"
    ))
}

/// `leader`, `follower` or `standalone`; `None` while the server does not serve.
fn mode_of(host: SocketAddr) -> Option<String> {
    Srvr::query(host, Duration::from_secs(2)).ok()?.mode().map(str::to_owned)
}

/// The seats of `count` servers on a free loopback network.
fn local_seats(count: u8) -> Result<Vec<Seat>, String> {
    let network = free_network()?;
    let members: Vec<SocketAddr> = (1..=count).map(|id| (network(id), CLIENT_PORT).into()).collect();
    Ok((0..members.len()).map(|index| Seat { members: members.clone(), index }).collect())
}

/// Finds a loopback network that no other server uses, so that all can use the same ports. Returns the address of each
/// member.
fn free_network() -> Result<impl Fn(u8) -> Ipv4Addr, String> {
    let mut random = rand::make_rng::<SmallRng>();
    for _ in 0..100 {
        let second: u8 = random.random_range(1..=254);
        let third: u8 = random.random_range(1..=254);
        let address_of = move |member| Ipv4Addr::new(127, second, third, member);
        if TcpListener::bind((address_of(1), CLIENT_PORT)).is_ok() {
            return Ok(address_of);
        }
    }
    Err("no free address in 127.0.0.0/8".to_owned())
}
