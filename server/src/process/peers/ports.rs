//! The ports for other members: the election port, open from the start, and the quorum port, open only while
//! this member leads.

#![expect(clippy::disallowed_methods, reason = "a start that waits for its address has nothing else to do")]

use crate::config::Members;
use corral_net::listener::Listener;
use corral_proto::ServerId;
use corral_zab::server_spec::{Endpoint, is_loopback};
use std::net::{SocketAddr, ToSocketAddrs};
use std::time::Duration;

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
            match Ports::try_open(members, on_all) {
                Err(error) if retries.is_none_or(|retries| retried < retries) => {
                    retried += 1;
                    tracing::warn!("{error}; trying again in a second");
                    std::thread::sleep(PAUSE);
                }
                result => return result,
            }
        }
    }

    fn try_open(members: &Members, on_all: bool) -> Result<Ports, String> {
        let open = |endpoints: Vec<Endpoint>, what: &str| {
            let all = look_up(&endpoints, on_all);
            listen(&all, members.me, what).map(|listener| (listener, all))
        };
        let (election, _) = open(members.own.election_endpoints(), "election")?;
        let (_, quorum) = open(members.own.quorum_endpoints(), "quorum")?;
        warn_of_loopback(members, &quorum);
        Ok(Ports { election, quorum })
    }
}

/// Warns if this member listens only on loopback although another one is not known to be on this host. Debian's
/// installer maps the host name to 127.0.1.1.
fn warn_of_loopback(members: &Members, own: &[SocketAddr]) {
    if !own.iter().all(|address| address.ip().is_loopback()) {
        return;
    }

    // The other names are not resolved, because a slow name server would delay the start.
    let name = &members.own_address().host;
    let may_be_remote = members.all.values().any(|member| member.host != *name && !is_loopback(&member.host));
    if may_be_remote && let Some(address) = own.first() {
        tracing::warn!(
            "server.{}: {name} resolves to the loopback address {}, so members on other hosts cannot reach this one; \
             correct /etc/hosts or that line, or set quorumListenOnAllIPs=true",
            members.me,
            address.ip()
        );
    }
}

/// Opens the election or quorum port of server `me`.
pub(crate) fn listen(addresses: &[SocketAddr], me: ServerId, what: &str) -> Result<Listener, String> {
    Listener::new(addresses, false, -1).map_err(|error| {
        format!(
            "{}: cannot listen for the other members: {error}; this is the {what} port of server.{me}",
            addresses[0]
        )
    })
}

/// The addresses on which this server listens for these endpoints of its line. There is at least one: of several names,
/// some may be unknown.
pub(crate) fn resolve(endpoints: &[Endpoint], on_all: bool) -> Result<Vec<SocketAddr>, String> {
    let mut all = Vec::new();
    let mut why = String::new();
    for Endpoint { host, port } in endpoints {
        let host = if on_all { "0.0.0.0" } else { host };
        match (host, *port).to_socket_addrs() {
            Ok(found) => {
                let new: Vec<SocketAddr> = found.filter(|address| !all.contains(address)).collect();
                all.extend(new);
            }
            Err(error) => why = format!(": {error}"),
        }
    }

    if all.is_empty() {
        Err(format!("cannot look up {}, the name of this server{why}", endpoints[0].host))
    } else {
        Ok(all)
    }
}

/// Looks up the name of this server until it has an address. In a container, that may be some time after the
/// start.
fn look_up(endpoints: &[Endpoint], on_all: bool) -> Vec<SocketAddr> {
    for attempt in 1u32.. {
        match resolve(endpoints, on_all) {
            Ok(all) => return all,
            Err(error) if attempt.is_power_of_two() => tracing::warn!("{error}; trying again every second"),
            Err(_) => {}
        }
        std::thread::sleep(PAUSE);
    }
    unreachable!("the loop has no end")
}
