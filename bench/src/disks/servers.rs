//! The running servers of a cell.
//!
//! **Invariants**: a cell uses new directories inside those that the user named, removes them afterwards, and
//! touches nothing else there.
//!
//! **Not here**: how a process is started and ended ([`super::process`]).

#![expect(clippy::disallowed_methods, reason = "servers do not say when they serve, and the wait has a time limit")]

use super::noise::Noise;
use super::plan::{Cell, Scene, Server};
use super::{apache, process::Process};
use crate::load;
use crate::terminal::scratch::ScratchDir;
use corral_net::client::four_letter_word;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

/// Time limit for servers until they serve clients.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Size in bytes of a segment of the log, unless the user sets another.
const SEGMENT: f64 = (64 << 20) as f64;
/// Time limit for using a part of a segment. On a slow disk, a load uses less of it, too.
const LOG_TIMEOUT: Duration = Duration::from_secs(1);
/// The servers of an ensemble.
const MEMBERS: u8 = 3;
const CLIENT_PORT: u16 = 2181;
/// Writes between two snapshots, if they are to disturb the measurement: so few that one follows the other.
const SNAP_COUNT: u32 = 1000;

/// Running servers. They are stopped when this is dropped.
#[derive(Debug)]
pub(crate) struct Servers {
    processes: Vec<Process>,
    /// Their addresses for clients. The leader is the first.
    pub hosts: Vec<SocketAddr>,
    /// Dropped last: the processes write there.
    _dirs: Vec<ScratchDir>,
}

impl Servers {
    /// Starts the servers of `cell` for `scene`, and waits until they serve.
    ///
    /// # Errors
    /// One line: the server's last line, or why its process could not be started.
    pub(crate) fn start(cell: &Cell, scene: Scene) -> Result<Servers, String> {
        let mut settings = cell.settings();
        if scene.noise == Noise::Snapshots {
            settings.push(format!("snapCount={SNAP_COUNT}"));
        }
        match &cell.server {
            Server::Corral => standalone(cell, settings),
            Server::Ensemble(dirs) => ensemble(dirs, &settings),
            Server::Apache(jars) => apache(jars, cell, &settings, scene.nodes),
        }
    }

    /// Their process ids.
    pub(crate) fn pids(&self) -> Vec<u32> {
        self.processes.iter().map(Process::pid).collect()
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
            let first = modes.iter().position(|found| found.as_deref() == Some(mode));
            if let Some(first) = first.filter(|_| modes.iter().all(Option::is_some)) {
                self.hosts.swap(0, first);
                return Ok(());
            }
            if let Some(ended) = self.processes.iter_mut().find_map(|process| process.has_ended().then_some(process)) {
                return Err(ended.why_failed());
            }
            if Instant::now() > until {
                return Err(format!("the server was not serving clients after {} s", START_TIMEOUT.as_secs()));
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Stops them.
    ///
    /// # Errors
    /// The last line of a server whose exit code was not 0.
    pub(crate) fn stop(mut self) -> Result<(), String> {
        let failed = self.processes.iter_mut().filter_map(|process| (!process.end()).then(|| process.why_failed()));
        failed.last().map_or(Ok(()), Err)
    }

    /// The last line that one of them said, if any.
    pub(crate) fn last_line(&self) -> Option<String> {
        self.processes.iter().find_map(Process::last_line)
    }
}

fn standalone(cell: &Cell, mut settings: Vec<String>) -> Result<Servers, String> {
    let (log, data) = (ScratchDir::make(&cell.log_dir, "")?, ScratchDir::make(&cell.data_dir, "")?);
    settings.push(format!("dataLogDir={}", log.path().join("log").display()));
    let (process, address) = Process::serve(&data.path().join("data"), &settings, data.path().join("said"))?;
    let servers = Servers { processes: vec![process], hosts: vec![address], _dirs: vec![log, data] };
    refused_setting(address, cell).map_or(Ok(servers), Err)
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

fn apache(jars: &Path, cell: &Cell, settings: &[String], nodes: usize) -> Result<Servers, String> {
    let (log, data) = (ScratchDir::make(&cell.log_dir, "")?, ScratchDir::make(&cell.data_dir, "")?);
    let host = SocketAddr::from((free_network()?(1), CLIENT_PORT));
    let process = apache::start(jars, host, log.path(), data.path(), settings, nodes)?;
    let mut servers = Servers { processes: vec![process], hosts: vec![host], _dirs: vec![log, data] };
    servers.wait_for("standalone")?;
    Ok(servers)
}

/// Starts three Corral servers. They take the directories in turn.
fn ensemble(dirs: &[PathBuf], settings: &[String]) -> Result<Servers, String> {
    let network = free_network()?;
    let members: Vec<String> = (1..=MEMBERS).map(|id| format!("server.{id}={}:2888:3888", network(id))).collect();
    let mut servers = Servers { processes: Vec::new(), hosts: Vec::new(), _dirs: Vec::new() };
    for (id, parent) in (1..=MEMBERS).zip(dirs.iter().cycle()) {
        let dir = ScratchDir::make(parent, "")?;
        let data = dir.path().join("data");
        let made = fs::create_dir(&data).and_then(|()| fs::write(data.join("myid"), id.to_string()));
        made.map_err(|error| format!("cannot write to {}: {error}", data.display()))?;
        let settings = [members.as_slice(), settings].concat();
        let (process, address) = Process::serve(&data, &settings, dir.path().join("said"))?;
        servers.processes.push(process);
        servers.hosts.push(address);
        servers._dirs.push(dir);
    }
    servers.wait_for("leader")?;
    Ok(servers)
}

/// `leader`, `follower` or `standalone`; `None` while the server does not serve.
fn mode_of(host: SocketAddr) -> Option<String> {
    let answer = four_letter_word(host, "srvr", Duration::from_secs(2)).ok()?;
    answer.lines().find_map(|line| line.strip_prefix("Mode: ")).map(str::to_owned)
}

/// Finds a loopback network that no other server uses, so that all can use the same ports. Returns the address of each
/// member.
fn free_network() -> Result<impl Fn(u8) -> Ipv4Addr, String> {
    let mut random = SmallRng::from_os_rng();
    let mut networks =
        std::iter::repeat_with(|| (random.random_range(1..=254), random.random_range(1..=254))).take(100);
    let is_free = |(a, b): &(u8, u8)| TcpListener::bind((Ipv4Addr::new(127, *a, *b, 1), CLIENT_PORT)).is_ok();
    let (a, b) = networks.find(is_free).ok_or("no free address in 127.0.0.0/8")?;
    Ok(move |member| Ipv4Addr::new(127, a, b, member))
}
