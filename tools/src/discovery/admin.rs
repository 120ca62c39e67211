//! Finds the admin server of a member.
//!
//! The command of `--admin-via` leads to it if there is one. Otherwise its port is that of `--admin-port`, or else the
//! one that the member reports, or else 8080. It is tried at the addresses of the member, and then on loopback if the
//! member is on this machine, because that is where it listens by default.
//!
//! **Invariant**: an address that the operator has not named is not used if the server there says that it is another
//! one. Several servers can share a machine, and a command must not reach the wrong one.

use super::host::{Contact, Host};
use crate::http::Route;
use corral_net::ClientSecurity;
use corral_net::client::resolve;
use corral_server::admin::overview::Overview;
use corral_table::printable;
use serde_json::Value;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

const DEFAULT_PORT: u16 = 8080;
const TIMEOUT: Duration = Duration::from_secs(10);

// How to reach the admin servers.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct AdminOptions {
    /// The port of the admin servers [default: the one that a member reports, or else 8080]
    #[arg(long, value_name = "PORT")]
    admin_port: Option<u16>,
    /// A command that connects its standard input and output with the admin server of a member, for example
    /// 'ssh -W localhost:8080 {host}'. By default, the admin server listens only on localhost
    #[arg(long, value_name = "COMMAND", conflicts_with = "admin_port")]
    admin_via: Option<String>,
    /// Credentials of the superuser, or on the server's own host of a user to whom the ACL of the root node grants all
    /// permissions
    #[arg(long, value_name = "USER:PASSWORD")]
    pub(crate) auth: Option<String>,
}

impl AdminOptions {
    pub(crate) fn has_tunnel(&self) -> bool {
        self.admin_via.is_some()
    }

    /// The header `Authorization`.
    pub(crate) fn identity(&self) -> String {
        // Everybody has an address, and the admin server wants to be told an identity.
        self.auth.as_ref().map_or("ip".to_owned(), |auth| format!("digest {auth}"))
    }

    /// The option that would reach an admin server on the loopback interface of another host.
    pub(crate) fn suggested_tunnel(&self) -> String {
        format!("--admin-via 'ssh -W localhost:{} {{host}}'", self.admin_port.unwrap_or(DEFAULT_PORT))
    }

    /// The way to the admin server of a member. The error is a phrase that follows the name of the member.
    pub(crate) fn find(&self, host: &Host, security: &ClientSecurity) -> Result<Route, String> {
        let contact = if self.has_tunnel() { None } else { Contact::new(&host.name, security).ok() };
        let reported = contact.and_then(|contact| contact.overview());
        self.find_with(host, security, reported.as_ref())
            .map_err(|why| format!("has an admin server that does not answer: {why}"))
    }

    /// The same for a member that was already asked for its overview. The error says what is at each address.
    pub(crate) fn find_with(
        &self,
        host: &Host,
        security: &ClientSecurity,
        reported: Option<&Overview>,
    ) -> Result<Route, String> {
        match &self.admin_via {
            Some(command) => Ok(Route::Command(host.insert_into(command))),
            None => search(&host.name, security, self.admin_port, reported).map(Route::Direct),
        }
    }
}

/// The address of the admin server of the member at `name`, which is `host:port`. `named_port` is the one that the
/// operator has given.
pub(crate) fn search(
    name: &str,
    security: &ClientSecurity,
    named_port: Option<u16>,
    reported: Option<&Overview>,
) -> Result<SocketAddr, String> {
    let clients = resolve(name).map_err(|error| error.to_string())?;
    let port = named_port.or(reported.and_then(|overview| overview.admin_port)).unwrap_or(DEFAULT_PORT);
    let member = Member {
        // Behind a port mapping, the member has other ports than the one at which it was reached.
        ports: reported.map_or(clients.iter().map(SocketAddr::port).collect(), |it| it.client_ports.clone()),
        id: reported.and_then(|overview| overview.server_id),
        has_tls: security.tls.is_some(),
    };

    let own = Vec::from_iter(clients.iter().map(|client| SocketAddr::new(client.ip(), port)));
    let loopback = SocketAddr::new(Ipv4Addr::LOCALHOST.into(), port);
    let tries_loopback = !own.contains(&loopback) && own.iter().any(|address| is_this_machine(address.ip()));

    let is_on_loopback = |settings: &Value| {
        settings["data_dir"].is_string() && member.check(loopback, true).is_ok_and(|other| other == *settings)
    };

    let mut errors = Vec::new();
    for address in own.iter().copied().chain(tries_loopback.then_some(loopback)) {
        let is_named = named_port.is_some() && own.contains(&address);
        match member.check(address, is_named) {
            // A server that listens on all addresses recognizes its own host only on loopback.
            Ok(settings) if tries_loopback && is_on_loopback(&settings) => return Ok(loopback),
            Ok(_) => return Ok(address),
            Err(why) => errors.push(why),
        }
    }
    Err(errors.join(", "))
}

/// Connecting a UDP socket sends nothing, and shows the source address of the route. Binding the address would prove
/// nothing on a host that allows binding any address.
fn is_this_machine(ip: IpAddr) -> bool {
    let any: IpAddr = if ip.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let source = || {
        let socket = UdpSocket::bind((any, 0))?;
        socket.connect((ip, DEFAULT_PORT))?;
        socket.local_addr()
    };
    ip.is_loopback() || source().is_ok_and(|source| source.ip() == ip)
}

/// What is known about the member whose admin server is wanted.
struct Member {
    ports: Vec<u16>,
    id: Option<i64>,
    /// It was reached with TLS.
    has_tls: bool,
}

impl Member {
    /// Checks that an admin server answers at `address`, and unless that `is_named`, that it can be this member's.
    /// Returns its settings.
    fn check(&self, address: SocketAddr, is_named: bool) -> Result<Value, String> {
        let route = Route::Direct(address);
        let get =
            |command| route.send(&format!("GET /commands/{command}"), &[("Host", &address.to_string())], "", TIMEOUT);
        let response = get("configuration")?;
        if is_named {
            return Ok(response.fields);
        }
        if response.fields["command"].is_null() {
            return Err(format!("{address}: another service answers {:?}", printable(&response.status_line)));
        }

        // The port for TLS is only in the text of the configuration.
        let initial = if self.has_tls { get("initial_configuration")?.fields } else { Value::Null };
        if self.is_other(&response.fields, initial["initial_configuration"].as_str().unwrap_or_default()) {
            return Err(format!("{address}: this is the admin server of another server"));
        }
        Ok(response.fields)
    }

    /// Returns true if an admin server with these settings and this configuration file belongs to another server.
    fn is_other(&self, settings: &Value, config: &str) -> bool {
        let plain = settings["client_port"].as_i64();
        let mut lines = config.lines().filter_map(|line| line.split_once('='));
        let secure =
            lines.rfind(|(key, _)| key.trim() == "secureClientPort").and_then(|(_, port)| port.trim().parse().ok());

        let is_own = |port: i64| self.ports.iter().any(|own| i64::from(*own) == port);
        let shows_port = if self.has_tls { secure.is_some() } else { plain.is_some() };
        let has_other_port = shows_port && !plain.into_iter().chain(secure).any(is_own);
        let has_other_id = self.id.zip(settings["server_id"].as_i64()).is_some_and(|(own, shown)| own != shown);
        has_other_port || has_other_id
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_admin_server_of_another_server_on_the_same_host_is_recognized() {
        let settings = json!({"client_port": 2181, "server_id": 1});
        let plain = |port| Member { ports: vec![port], id: None, has_tls: false };
        assert_eq!([2181, 2187].map(|port| plain(port).is_other(&settings, "")), [false, true]);
        assert!(!plain(2187).is_other(&json!({}), ""), "it does not say whose it is");
        assert_eq!([1, 2].map(|id| Member { id: Some(id), ..plain(2181) }.is_other(&settings, "")), [false, true]);

        let secure = |port| Member { has_tls: true, ..plain(port) };
        let config = "clientPort=2181\nsecureClientPort = 2281\n";
        assert_eq!([2281, 2282].map(|port| secure(port).is_other(&settings, config)), [false, true]);
        assert!(!secure(2181).is_other(&settings, config), "it may take TLS on its plain port, too");
        assert!(!secure(2281).is_other(&settings, ""), "it does not show its port for TLS");
    }
}
