//! The value of a `server.N` line: where a member can be reached, and its role.
//!
//! ```text
//! host:quorumPort:electionPort[|host:quorumPort:electionPort…][:participant|:observer][;[host:]clientPort[;[host:]securePort]]
//! ```
//!
//! **Invariants**: a parsed line prints as Apache prints it, and that text parses to an equal line. A host has no
//! character with a meaning in a configuration file, so a printed line stays one line.
//!
//! **Not here**: resolving host names.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};

/// The longest host name that DNS allows.
const HOST_MAX: usize = 255;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Endpoint {
    /// A host name or an address, IPv6 without brackets.
    pub host: String,
    pub port: u16,
}

impl Endpoint {
    /// Parses `host:port` or `[address]:port`. A port alone stands for all addresses.
    pub fn parse(text: &str) -> Option<Endpoint> {
        let (host, port) = text.rsplit_once(':').unwrap_or(("0.0.0.0", text));
        Some(Endpoint { host: parse_host(host)?, port: port.trim().parse().ok()? })
    }

    /// Returns true if the host stands for all addresses of a machine.
    pub fn is_wildcard(&self) -> bool {
        self.host.parse().is_ok_and(|address: IpAddr| address.is_unspecified())
    }

    /// Returns true if only this machine can be reached there.
    pub fn is_loopback(&self) -> bool {
        is_loopback(&self.host)
    }
}

/// Returns true if only this machine can be reached under the name or address.
pub fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.parse::<Ipv6Addr>() {
            // Java prints all eight groups.
            Ok(address) => write!(f, "[{}]", address.segments().map(|group| format!("{group:x}")).join(":"))?,
            Err(_) if self.host.contains(':') => write!(f, "[{}]", self.host)?,
            Err(_) => f.write_str(&self.host)?,
        }
        write!(f, ":{}", self.port)
    }
}

/// One address of a member for the other members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerAddress {
    /// Where it accepts learners while it leads.
    pub quorum: Endpoint,
    /// Where it accepts votes. The host is the same.
    pub election: Endpoint,
}

/// A member's line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerSpec {
    /// At least one address. Several need `multiAddress.enabled`.
    pub addresses: Vec<PeerAddress>,
    pub is_observer: bool,
    /// Where it serves clients, if the line says so.
    pub client: Option<Endpoint>,
    /// Where it serves clients with TLS, if the line says so. Apache reads this part from 3.10 on.
    pub secure_client: Option<Endpoint>,
}

impl ServerSpec {
    /// The most addresses of one member. They must fit into the first message of an election connection.
    pub const ADDRESSES_MAX: usize = 7;
    /// The form of a line, for error messages.
    pub const SYNTAX: &str = "host:port:port[:participant|:observer][;[host:]port[;[host:]port]]";

    /// Parses the value of a `server.N` line. `None` if it does not have the form [`ServerSpec::SYNTAX`].
    pub fn parse(text: &str) -> Option<ServerSpec> {
        let mut parts = text.split(';').map(str::trim);
        let mut addresses = Vec::new();
        let mut role = None;
        for text in parts.next()?.split('|') {
            let (address, is_observer) = parse_address(text.trim())?;
            if addresses.len() == ServerSpec::ADDRESSES_MAX
                || role.zip(is_observer).is_some_and(|(one, other)| one != other)
            {
                return None;
            }
            role = role.or(is_observer);
            addresses.push(address);
        }
        // Apache sorts them by host, too. Otherwise a line that one of its leaders has printed would look like a
        // change.
        addresses.sort_by(|one, other| one.quorum.cmp(&other.quorum));

        // As with Apache, nothing behind a semicolon is the same as no semicolon.
        let mut next_endpoint = || match parts.next() {
            None | Some("") => Some(None),
            Some(part) => Endpoint::parse(part).map(Some),
        };
        let client = next_endpoint()?;
        let secure_client = next_endpoint()?;
        if parts.next().is_some() {
            return None;
        }

        Some(ServerSpec { addresses, is_observer: role == Some(true), client, secure_client })
    }

    /// Returns true if an address has the same port for learners and for votes.
    pub fn has_port_conflict(&self) -> bool {
        self.addresses.iter().any(|address| address.quorum.port == address.election.port)
    }

    /// Returns true if no address names a host that other members could dial.
    pub fn is_wildcard(&self) -> bool {
        self.addresses.iter().all(|address| address.quorum.is_wildcard())
    }

    /// The same line with this host in its addresses for other members.
    pub fn with_host(mut self, host: &str) -> ServerSpec {
        for PeerAddress { quorum, election } in &mut self.addresses {
            quorum.host = host.to_owned();
            election.host = host.to_owned();
        }
        self
    }

    pub fn quorum_endpoints(&self) -> Vec<Endpoint> {
        self.addresses.iter().map(|address| address.quorum.clone()).collect()
    }

    pub fn election_endpoints(&self) -> Vec<Endpoint> {
        self.addresses.iter().map(|address| address.election.clone()).collect()
    }

    /// All addresses on which it listens.
    pub fn endpoints(&self) -> impl Iterator<Item = &Endpoint> {
        let for_peers = self.addresses.iter().flat_map(|address| [&address.quorum, &address.election]);
        for_peers.chain(&self.client).chain(&self.secure_client)
    }
}

impl fmt::Display for ServerSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, PeerAddress { quorum, election }) in self.addresses.iter().enumerate() {
            write!(f, "{}{quorum}:{}", if index == 0 { "" } else { "|" }, election.port)?;
        }
        f.write_str(if self.is_observer { ":observer" } else { ":participant" })?;
        match (&self.client, &self.secure_client) {
            (None, None) => Ok(()),
            (Some(client), None) => write!(f, ";{client}"),
            (None, Some(secure)) => write!(f, ";;{secure}"),
            (Some(client), Some(secure)) => write!(f, ";{client};{secure}"),
        }
    }
}

/// Parses `host:port:port[:role]`. The flag is true for an observer, and `None` without a role.
fn parse_address(text: &str) -> Option<(PeerAddress, Option<bool>)> {
    let end = if text.starts_with('[') { text.find(']')? + 1 } else { text.find(':')? };
    let host = parse_host(&text[..end])?;

    let mut rest = text[end..].strip_prefix(':')?.split(':').map(str::trim);
    let mut endpoint =
        || Some(Endpoint { host: host.clone(), port: rest.next()?.parse().ok().filter(|port| *port > 0)? });
    let address = PeerAddress { quorum: endpoint()?, election: endpoint()? };

    let is_observer = match rest.next().map(str::to_ascii_lowercase).as_deref() {
        None => None,
        Some("participant") => Some(false),
        Some("observer") => Some(true),
        Some(_) => return None,
    };
    rest.next().is_none().then_some((address, is_observer))
}

/// Checks a host, and removes the brackets around an IPv6 address.
fn parse_host(text: &str) -> Option<String> {
    let text = text.trim();
    let host = match text.strip_prefix('[') {
        Some(rest) => rest.strip_suffix(']')?,
        None => text,
    };

    if !(1..=HOST_MAX).contains(&host.len()) || !host.chars().all(|c| c.is_alphanumeric() || "-._:%".contains(c)) {
        return None;
    }
    // Only an IPv6 address has colons. It may have a zone.
    if host.contains(':') && host.split('%').next()?.parse::<Ipv6Addr>().is_err() {
        return None;
    }

    match host.parse::<Ipv6Addr>() {
        Ok(address) => Some(address.to_string()),
        Err(_) => Some(host.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_print_as_apache_prints_them_and_parse_again() {
        for (typed, printed) in [
            ("zk1:2888:3888", "zk1:2888:3888:participant"),
            ("zk1:2888:3888:OBSERVER;2181", "zk1:2888:3888:observer;0.0.0.0:2181"),
            ("zk1:2888:3888;", "zk1:2888:3888:participant"),
            ("[::1]:1:2;[::1]:3", "[0:0:0:0:0:0:0:1]:1:2:participant;[0:0:0:0:0:0:0:1]:3"),
            ("a:1:2:observer|b:3:4;c:5", "a:1:2|b:3:4:observer;c:5"),
            ("b:1:2|a:3:4", "a:3:4|b:1:2:participant"),
            ("a:1:2;;2182", "a:1:2:participant;;0.0.0.0:2182"),
        ] {
            let spec = ServerSpec::parse(typed).unwrap();
            assert_eq!((spec.to_string().as_str(), ServerSpec::parse(printed)), (printed, Some(spec)));
        }
    }

    #[test]
    fn malformed_lines_are_refused() {
        let injections = ["a\nskipACL=yes\nb:1:2", "a\\:1:2", "a:1:2;b c:3", "a:1:2;b:3:4"];
        let others = ["", "a", "a:1", "a:1:x", "a:0:2", "a:1:65536", ":1:2", "a:1:2:king", "a:1:2;3;4;5", "[::1:1:2"];
        for text in injections.into_iter().chain(others).chain(["a:1:2:observer|b:1:2:participant"]) {
            assert_eq!(ServerSpec::parse(text), None, "{text:?}");
        }
    }
}
