//! The ports for other members: the election port, open from the start, and the quorum port, open only while
//! this member leads.

#![expect(clippy::disallowed_methods, reason = "a start that waits for its address has nothing else to do")]

use crate::config::Members;
use corral_net::listener::Listener;
use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs};
use std::time::Duration;

/// The pause before another attempt to open the ports.
const PAUSE: Duration = Duration::from_secs(1);

/// The open election port and the addresses of the quorum port. They are those of this server's name.
#[derive(Debug)]
pub(crate) struct Ports {
    pub(crate) election: Listener,
    pub(crate) quorum: Vec<SocketAddr>,
}

impl Ports {
    /// Opens the election port, and checks that the quorum port can be opened. Tries again up to `retries` times
    /// (`None`: without end).
    pub(crate) fn open(members: &Members, on_all: bool, retries: Option<u32>) -> Result<Ports, String> {
        let mut retried = 0;
        loop {
            // Each time, because the address may have changed.
            let all = (Ipv4Addr::UNSPECIFIED, 0).into();
            let addresses = if on_all { vec![all] } else { look_up(&members.all[&members.me].host) };
            match Ports::try_open(members, &addresses) {
                Err(error) if retries.is_none_or(|retries| retried < retries) => {
                    retried += 1;
                    tracing::warn!("{error}; trying again in a second");
                    std::thread::sleep(PAUSE);
                }
                result => return result,
            }
        }
    }

    fn try_open(members: &Members, addresses: &[SocketAddr]) -> Result<Ports, String> {
        let own = &members.all[&members.me];
        let listen = |port: u16, what: &str| {
            let all: Vec<SocketAddr> = addresses.iter().map(|address| SocketAddr::new(address.ip(), port)).collect();
            Listener::new(&all, false, -1).map(|listener| (listener, all.clone())).map_err(|error| {
                format!(
                    "{}: cannot listen for the other members: {error}; this is the {what} port of server.{}",
                    all[0], members.me
                )
            })
        };
        let (election, _) = listen(own.election_port, "election")?;
        let (_, quorum) = listen(own.quorum_port, "quorum")?;
        Ok(Ports { election, quorum })
    }
}

/// Looks up the name of this server until it has an address. In a container, that may be some time after the
/// start.
fn look_up(host: &str) -> Vec<SocketAddr> {
    for attempt in 1u32.. {
        let why = match (host, 0).to_socket_addrs().map(Vec::from_iter) {
            Ok(all) if !all.is_empty() => return all,
            Ok(_) => "it has no address".to_owned(),
            Err(error) => error.to_string(),
        };
        if attempt.is_power_of_two() {
            tracing::warn!("cannot look up {host}, the name of this server: {why}; trying again every second");
        }
        std::thread::sleep(PAUSE);
    }
    unreachable!("the loop has no end")
}
