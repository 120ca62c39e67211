//! The agent, `corral-bench serve --agent`: does on one host what a local comparison does on its own machine.
//!
//! It reads requests from standard input, and answers each on standard output with a `Result` whose error is one line.
//! Both ends are the same build, so the protocol has no versions.
//!
//! **Invariant**: when its input ends, heartbeats stop or a signal arrives, it stops its servers, removes its
//! directories and runs a pending teardown.
//!
//! **Not here**: removing the program itself ([`super::ssh`]).

#![expect(
    clippy::disallowed_methods,
    reason = "it timestamps counters, and sshd passes the address in the environment"
)]

use super::channel::{Channel, read_lines};
use crate::cli::interrupt::{self, SecondInterrupt};
use crate::cli::output::print;
use crate::commands::disks::run::apache;
use crate::commands::disks::run::availability::missing_features;
use crate::commands::disks::run::member::{Member, Seat};
use crate::commands::disks::run::neighbour::Neighbour;
use crate::commands::disks::run::target_dirs::TargetDirs;
use crate::commands::disks::run::testbed::Testbed;
use crate::host::Machine;
use crate::host::quota::QuotaMeter;
use crate::host::volume::VolumeGuard;
use crate::results::disks::directory::DirReport;
use crate::results::disks::noise::Noise;
use crate::results::disks::plan::{Cell, Scenario};
use crate::results::disks::ranking::CellReport;
use corral_measure::host::idle::Disks;
use corral_measure::host::origin::watch::Watch;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::slice;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// The agent's first line. The messages follow it.
pub(super) const GREETING: &str = "corral-bench agent";

/// A request from the driver to a host. A `slot` identifies one of the ensembles that run at the same time.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Request {
    /// Returns the [`missing_features`] of these cells.
    MissingFeatures { cells: Vec<Cell> },
    /// Checks that these cells can run here. Returns [`HostInfo`].
    Inspect { cells: Vec<Cell>, is_steady: bool },
    /// Listens on these ports until [`Request::Unlisten`]. Returns the address, by default the one that ssh connected
    /// to.
    Listen { address: Option<IpAddr>, ports: Vec<u16> },
    /// Connects to each of these ports of named hosts.
    Reach { targets: Vec<(String, SocketAddr)>, timeout: Duration },
    /// Stops listening. Returns the number of connections that arrived.
    Unlisten,
    /// Runs the setup of a cell.
    SetUp { cell: Cell },
    /// Runs the teardown of the cell that is set up, if there is one.
    TearDown,
    /// Measures one round of the floors. Returns all [`DirReport`]s.
    Floors { seed: u64 },
    /// Starts a member, and waits until it listens.
    Start { slot: usize, cell: Cell, scenario: Scenario, seat: Seat },
    /// Acts on a running member.
    Member { slot: usize, action: Action },
    /// Stops a member, if there is one, and removes its directories.
    Stop { slot: usize },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Action {
    /// Fails if the server has exited.
    Check,
    LastLine,
    /// Waits until its disks are idle. Returns false if they did not become idle.
    Settle,
    /// Replaces the background activity on its log disk.
    Disturb(Noise),
    /// Starts sampling the kernel's counters.
    Watch,
    /// Stops sampling. Returns the record, whose times are in seconds since [`Action::Watch`], and any exhausted quota.
    Record,
}

/// What a host reports before anything is measured.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct HostInfo {
    pub machine: Machine,
    pub dir_reports: Vec<DirReport>,
    pub cells: Vec<CellReport>,
}

/// A member, and what runs beside it. The member is dropped last.
struct Running {
    watch: Option<(Watch, QuotaMeter)>,
    neighbour: Option<Neighbour>,
    cell: Cell,
    member: Member,
}

#[derive(Default)]
struct Agent {
    listeners: Vec<TcpListener>,
    running: BTreeMap<usize, Running>,
    /// It is dropped after the servers, because that runs a teardown.
    target_dirs: TargetDirs,
    /// It ends the agent before a volume is full.
    guard: Option<VolumeGuard>,
}

/// Serves requests until the driver is gone. `timeout` is the longest time without a heartbeat.
pub(crate) fn run(timeout: Duration) -> Result<(), String> {
    let stop = interrupt::listen(SecondInterrupt::HasNoEffect)?;
    print(&format!("\n{GREETING}\n"))?;
    let channel = Channel::open(read_lines(io::stdin())?, io::stdout(), timeout, stop.clone())?;

    let mut agent = Agent::default();
    while let Some(request) = channel.receive(|| stop.load(Relaxed)) {
        if stop.load(Relaxed) {
            break;
        }
        let request = request.map_err(|error| format!("invalid request: {error}"))?;
        channel.send(&agent.handle(request, &stop));
    }
    Ok(())
}

impl Agent {
    fn handle(&mut self, request: Request, stop: &Arc<AtomicBool>) -> Result<Value, String> {
        match request {
            Request::MissingFeatures { cells } => reply(missing_features(&cells)),
            Request::Inspect { cells, is_steady } => {
                let facts = self.inspect(&cells, is_steady, stop)?;
                self.guard = Some(VolumeGuard::start(
                    cells.iter().filter(|cell| cell.name().is_none()).flat_map(Cell::dirs),
                    stop,
                )?);
                reply(facts)
            }
            Request::Listen { address, ports } => {
                let address = address.or_else(ssh_address);
                let address = address.ok_or("ssh does not reveal its address; name it as in --ensemble HOST=IP")?;
                self.listeners = ports.iter().map(|port| listen((address, *port).into())).collect::<Result<_, _>>()?;
                reply(address)
            }
            Request::Reach { targets, timeout } => reach(&targets, timeout).and_then(reply),
            Request::Unlisten => {
                let arrived = |listener: TcpListener| listener.incoming().map_while(Result::ok).count();
                reply(self.listeners.drain(..).map(arrived).sum::<usize>())
            }
            Request::SetUp { cell } => self.target_dirs.set_up(&cell).and_then(reply),
            Request::TearDown => self.target_dirs.tear_down().and_then(reply),
            Request::Floors { seed } => {
                self.target_dirs.measure_floors(seed);
                reply(self.target_dirs.dir_reports())
            }
            Request::Start { slot, cell, scenario, seat } => {
                if let Some(why) = self.target_dirs.why_replaced(&cell) {
                    return Err(why);
                }

                let member = Member::start(&self.target_dirs.with_mode(&cell), scenario, Some(&seat))?;
                self.running.insert(slot, Running { watch: None, neighbour: None, cell, member });
                reply(())
            }
            Request::Member { slot, action } => self.running.get_mut(&slot).ok_or("no server is running")?.act(action),
            Request::Stop { slot } => {
                if let Some(mut running) = self.running.remove(&slot) {
                    running.member.process.stop()?;
                }
                reply(())
            }
        }
    }

    fn inspect(&mut self, cells: &[Cell], is_steady: bool, stop: &Arc<AtomicBool>) -> Result<HostInfo, String> {
        apache::check(cells)?;
        self.target_dirs = TargetDirs::new(cells, is_steady, stop)?;
        let dirs = &self.target_dirs;
        Ok(HostInfo { machine: dirs.machine(), dir_reports: dirs.dir_reports(), cells: dirs.cells.clone() })
    }
}

impl Running {
    fn act(&mut self, action: Action) -> Result<Value, String> {
        let pids = [self.member.watched.pid];
        match action {
            Action::Check => self.member.process.check().and_then(reply),
            Action::LastLine => reply(self.member.process.last_line()),
            Action::Settle => reply(Disks::below(self.cell.dirs()).settle(&pids)),
            Action::Disturb(noise) => {
                self.neighbour = Neighbour::start(noise, &self.cell.log_dir)?;
                reply(())
            }
            Action::Watch => {
                let began = Instant::now();
                let watch = Watch::start(slice::from_ref(&self.member.watched), move || began.elapsed().as_secs_f64());
                self.watch = Some((watch, QuotaMeter::start()));
                reply(())
            }
            Action::Record => {
                let recorded = match self.watch.take() {
                    Some((watch, quota)) => (watch.end(), quota.exhausted()),
                    None => Default::default(),
                };
                reply(recorded)
            }
        }
    }
}

fn reply(value: impl Serialize) -> Result<Value, String> {
    serde_json::to_value(value).map_err(|error| error.to_string())
}

/// The address on which sshd accepted this session: the third word of `SSH_CONNECTION`.
fn ssh_address() -> Option<IpAddr> {
    let address: IpAddr = std::env::var("SSH_CONNECTION").ok()?.split(' ').nth(2)?.parse().ok()?;
    Some(address.to_canonical())
}

fn listen(address: SocketAddr) -> Result<TcpListener, String> {
    let listener = TcpListener::bind(address).and_then(|listener| listener.set_nonblocking(true).map(|()| listener));
    listener.map_err(|error| {
        let option = if error.kind() == io::ErrorKind::AddrNotAvailable { "--ensemble HOST=IP" } else { "--port" };
        format!("cannot listen on {address}: {error}; choose another with {option}")
    })
}

/// Connects to each of these ports of named hosts, and sends nothing.
pub(super) fn reach(targets: &[(String, SocketAddr)], timeout: Duration) -> Result<(), String> {
    for (name, address) in targets {
        TcpStream::connect_timeout(address, timeout).map_err(|error| {
            format!("cannot reach {name} at {address}: {error}; open the port, or use --port or --ensemble HOST=IP")
        })?;
    }
    Ok(())
}
