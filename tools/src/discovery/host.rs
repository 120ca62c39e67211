//! The client address of a member, and what a tool can learn there without a session.
//!
//! **Invariant**: substitution into a command cannot inject shell syntax, because a [`Host`] contains no character
//! that is special to a shell, quoted or not.

use corral_net::client::{endpoints, four_letter_word};
use corral_net::srvr::Srvr;
use corral_net::{ClientSecurity, Endpoint};
use corral_server::admin::overview::Overview;
use corral_server::config::FourLetterWords;
use std::net::Ipv6Addr;
use std::str::FromStr;
use std::time::Duration;

/// Where a command looks for a member if the operator names none.
pub(crate) const DEFAULT_HOST: &str = "localhost:2181";
pub(crate) const OVERVIEW_TIMEOUT: Duration = Duration::from_secs(10);
const SRVR_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Host {
    /// `host:port`, with an IPv6 address in brackets.
    pub(crate) name: String,
    host: String,
    pub(crate) port: u16,
}

impl FromStr for Host {
    type Err = String;

    fn from_str(text: &str) -> Result<Host, String> {
        let invalid = || format!("{text:?} is not HOST:PORT with the name or address of a host");
        let (host, port) = text.rsplit_once(':').ok_or_else(invalid)?;
        let port = port.parse().ok().filter(|port| *port > 0).ok_or_else(invalid)?;

        let address = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        let is_host = match address {
            Some(address) => address.parse::<Ipv6Addr>().is_ok(),
            None => is_host_name(host),
        };
        if !is_host {
            return Err(invalid());
        }
        Ok(Host { name: text.to_owned(), host: address.unwrap_or(host).to_owned(), port })
    }
}

impl Host {
    /// The command for this member.
    pub(crate) fn insert_into(&self, command: &str) -> String {
        command.replace("{host}", &self.host).replace("{port}", &self.port.to_string())
    }
}

/// A label does not begin with a hyphen, so the name is no option of a command either.
fn is_host_name(text: &str) -> bool {
    let is_label = |label: &str| {
        let mut bytes = label.bytes();
        (1..=63).contains(&label.len())
            && !label.starts_with('-')
            && bytes.all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_')
    };
    text.len() <= 253 && text.strip_suffix('.').unwrap_or(text).split('.').all(is_label)
}

/// Tries all addresses of `name`, which is `host:port`. Returns the first success, or the last error. An error is a
/// phrase that follows the name of the member.
pub(crate) fn at_any_endpoint<T>(
    name: &str,
    security: &ClientSecurity,
    mut each: impl FnMut(&Endpoint) -> Result<T, String>,
) -> Result<T, String> {
    let mut last = Err("has no address".to_owned());
    for endpoint in endpoints(name, security).map_err(|error| format!("cannot be queried: {error}"))? {
        last = each(&endpoint);
        if last.is_ok() {
            break;
        }
    }
    last
}

/// A server that has answered `srvr`, which every server allows. It need not serve clients.
pub(crate) struct Contact {
    pub(crate) endpoint: Endpoint,
    pub(crate) srvr: Srvr,
}

impl Contact {
    /// The error is a phrase that follows the name of the member.
    pub(crate) fn new(name: &str, security: &ClientSecurity) -> Result<Contact, String> {
        Contact::with_timeout(name, security, SRVR_TIMEOUT)
    }

    pub(crate) fn with_timeout(name: &str, security: &ClientSecurity, timeout: Duration) -> Result<Contact, String> {
        at_any_endpoint(name, security, |endpoint| match Srvr::query(endpoint, timeout) {
            Ok(srvr) if srvr.0.to_lowercase().contains("zookeeper") => Ok(Contact { endpoint: endpoint.clone(), srvr }),
            Ok(_) => Err("does not answer srvr like a client port without TLS".to_owned()),
            Err(error) => Err(format!("does not answer: {error}")),
        })
    }

    /// Returns true if it is known to run ZooKeeper. A server that serves no clients does not show its version.
    pub(crate) fn is_zookeeper(&self) -> bool {
        self.srvr.mode().is_some() && !self.srvr.0.contains("-corral-")
    }

    /// The number of its clients, if it serves any.
    pub(crate) fn clients(&self) -> Option<u64> {
        // The query itself is a connection.
        self.srvr.field("Connections")?.parse::<u64>().ok()?.checked_sub(1)
    }

    /// Its reply to the word `tops`, if it has that word and allows it.
    pub(crate) fn overview(&self) -> Option<Overview> {
        if self.is_zookeeper() {
            return None;
        }
        serde_json::from_str(&four_letter_word(&self.endpoint, FourLetterWords::TOP, OVERVIEW_TIMEOUT).ok()?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_names_or_addresses_with_a_port() {
        for text in ["zk1:2181", "zk-1.example.:1", "10.0.0.1:65535", "a_b:2181", "[::1]:2181"] {
            assert_eq!(text.parse::<Host>().map(|host| host.name), Ok(text.to_owned()));
        }
        let long = format!("{}:1", "a".repeat(64));
        for text in [
            "",
            "zk1",
            ":2181",
            "zk1:",
            "zk1:0",
            "zk1:65536",
            "zk1:x",
            "-oProxyCommand=x:22",
            "a..b:1",
            "a b:1",
            "a;b:1",
            "$(a):1",
            "`a`:1",
            "a'b:1",
            "::1:2181",
            "[::1:2181",
            "[x]:2181",
            "b\u{fc}cher:1",
            "user@a:1",
            "a/b:1",
            &long,
        ] {
            assert!(text.parse::<Host>().is_err(), "{text}");
        }
    }

    #[test]
    fn the_address_is_inserted_everywhere() {
        let command = |host: &str, command| host.parse::<Host>().unwrap().insert_into(command);
        assert_eq!(
            command("zk1:2181", "ssh {host} \"restart zk@{port}\" # {host}"),
            "ssh zk1 \"restart zk@2181\" # zk1"
        );
        assert_eq!(command("[::1]:2181", "ssh {host} ${x} {}"), "ssh ::1 ${x} {}");
    }
}
