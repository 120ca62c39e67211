//! One running server with its directories: standalone or a member of an ensemble, Corral or ZooKeeper.
//!
//! **Invariants**: it uses new directories inside those that the user named, removes them afterwards, and touches
//! nothing else there. It listens on one address, and answers only the four-letter words that a measurement needs.
//!
//! **Not here**: how a process is started and ended ([`super::process`]); which servers a cell has
//! ([`super::servers`]).

#![expect(clippy::disallowed_methods, reason = "ZooKeeper does not say when it listens, and the wait has a time limit")]

use super::apache;
use super::process::Process;
use crate::results::disks::noise::Noise;
use crate::results::disks::plan::{Cell, Scenario, Server};
use corral_measure::host::origin::Watched;
use corral_measure::host::scratch::ScratchDir;
use serde::{Deserialize, Serialize};
use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

/// Time limit for servers until they serve clients.
pub(super) const START_TIMEOUT: Duration = Duration::from_secs(60);
/// The lowest `snapCount`. The next snapshot becomes due while one is running, so they run back to back.
const SNAP_COUNT: u32 = 2;
/// ZooKeeper rolls its log whenever a snapshot is due, so a lower count would measure the creation of log files.
const ZOOKEEPER_SNAP_COUNT: u32 = 1000;
const FOUR_LETTER_WORDS: &str = "srvr,envi,conf,mntr,hist,slow";

/// The place of a server in its ensemble.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Seat {
    /// The client address of each member, in the order of their ids. The quorum port and the election port follow the
    /// client port. A single server is standalone.
    pub members: Vec<SocketAddr>,
    /// Which of them this server is.
    pub index: usize,
}

impl Seat {
    fn settings(&self) -> Vec<String> {
        let mut settings = Vec::new();
        if self.members.len() > 1 {
            for (index, client) in self.members.iter().enumerate() {
                let quorum_address = SocketAddr::new(client.ip(), client.port() + 1);
                let election_port = client.port() + 2;
                settings.push(format!("server.{}={quorum_address}:{election_port}", index + 1));
            }
        }

        let own = self.members[self.index];
        settings.push(format!("clientPortAddress={}", own.ip()));
        settings.push(format!("clientPort={}", own.port()));
        settings.push(format!("4lw.commands.whitelist={FOUR_LETTER_WORDS}"));
        settings
    }
}

/// A running server. It is stopped when this is dropped.
#[derive(Debug)]
pub(super) struct Member {
    pub process: Process,
    pub address: SocketAddr,
    pub watched: Watched,
    /// Dropped last: the process writes there.
    _dirs: [ScratchDir; 2],
}

impl Member {
    /// Starts a server of `cell` for `scenario`, and waits until it listens. Without a `seat`, Corral takes a free
    /// loopback port. An error has the server's last line.
    pub(super) fn start(cell: &Cell, scenario: Scenario, seat: Option<&Seat>) -> Result<Member, String> {
        let mut settings = cell.settings();
        if scenario.noise == Noise::Snapshots {
            let count = if matches!(cell.server, Server::Apache(_)) { ZOOKEEPER_SNAP_COUNT } else { SNAP_COUNT };
            settings.push(format!("snapCount={count}"));
        }
        if let Some(seat) = seat {
            settings.extend(seat.settings());
        }

        let log = ScratchDir::make(&cell.log_dir, "")?;
        let data = ScratchDir::make(&cell.data_dir, "")?;
        let log_dir = log.path().join("log");
        let data_dir = data.path().join("data");
        if let Some(seat) = seat.filter(|seat| seat.members.len() > 1) {
            let id = (seat.index + 1).to_string();
            let made = fs::create_dir(&data_dir).and_then(|()| fs::write(data_dir.join("myid"), id));
            made.map_err(|error| format!("cannot write to {}: {error}", data_dir.display()))?;
        }

        let (process, address) = match (&cell.server, seat) {
            (Server::Apache(jars), Some(seat)) => {
                let mut process = apache::start(jars, log.path(), data.path(), &settings, scenario.nodes)?;
                wait_until_listening(&mut process, seat.members[seat.index])?;
                (process, seat.members[seat.index])
            }
            _ => {
                settings.push(format!("dataLogDir={}", log_dir.display()));
                Process::serve(&data_dir, &settings, data.path().join("said"))?
            }
        };

        let is_unsynced =
            |setting: &String| ["log.sync=none", "forceSync=no", "forceSync=false"].contains(&setting.as_str());
        let syncs_log = !settings.iter().any(is_unsynced);
        let watched = Watched { syncs_log, ..Watched::new(process.pid(), &log_dir, &data_dir) };
        Ok(Member { process, address, watched, _dirs: [log, data] })
    }
}

fn wait_until_listening(process: &mut Process, address: SocketAddr) -> Result<(), String> {
    let deadline = Instant::now() + START_TIMEOUT;
    while TcpStream::connect_timeout(&address, Duration::from_secs(1)).is_err() {
        process.check()?;
        if Instant::now() > deadline {
            return Err(format!("the server was not listening after {} s", START_TIMEOUT.as_secs()));
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_listens_only_on_its_own_address() {
        let members = ["192.0.2.1:7000", "[fd00::2]:7000"].map(|address| address.parse().unwrap()).to_vec();
        let expected = [
            "server.1=192.0.2.1:7001:7002",
            "server.2=[fd00::2]:7001:7002",
            "clientPortAddress=fd00::2",
            "clientPort=7000",
        ];
        assert_eq!(Seat { members, index: 1 }.settings()[..4], expected);
    }
}
