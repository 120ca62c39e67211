//! Members on other hosts, which are restarted by a command that the operator supplies.
//!
//! **Invariants**: substitution into the command cannot inject shell syntax, because a [`Host`] contains no character
//! that is special to a shell, quoted or not. No command outlives its [`Remote`].
//!
//! **Not here**: what is restarted when ([`super::roll`]).

use super::admin::Admin;
use super::roll::Target;
use super::view::{Counts, QUERY_TIMEOUT, View, try_session};
use crate::http::Route;
use corral_net::ClientSecurity;
use corral_net::Endpoint;
use corral_net::client::{ClientError, endpoints, resolve};
use rustix::process::{Pid, Signal, kill_process};
use std::io::ErrorKind;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, UdpSocket};
use std::process::{Child, Command, Stdio};
use std::str::FromStr;
use std::time::{Duration, Instant};

/// The client address of a member.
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
    fn insert_into(&self, command: &str) -> String {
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

/// A member on another host.
pub(super) struct Remote {
    host: Host,
    security: ClientSecurity,
    /// The command that restarts it.
    command: String,
    admin: AdminEndpoint,
    running: Option<Child>,
    old: Option<Witness>,
}

pub(super) const DEFAULT_ADMIN_PORT: u16 = 8080;

/// Where the admin server of a member is, and who queries it.
#[derive(Clone, Debug)]
pub(crate) struct AdminEndpoint {
    pub(super) port: u16,
    /// A command that connects its standard input and output with it.
    pub(super) via: Option<String>,
    pub(super) identity: String,
}

impl AdminEndpoint {
    pub(crate) fn has_tunnel(&self) -> bool {
        self.via.is_some()
    }

    /// The admin server of `host`.
    pub(crate) fn of(&self, host: &Host) -> Result<Admin, String> {
        let route = match &self.via {
            Some(command) => Route::Command(host.insert_into(command)),
            None => {
                let addresses = resolve(&host.name).map_err(|error| format!("cannot be queried: {error}"))?;
                let admin = |address: SocketAddr| SocketAddr::new(address.ip(), self.port);
                Route::Direct(addresses.into_iter().map(admin).collect())
            }
        };
        Ok(Admin { route, identity: self.identity.clone() })
    }

    /// Like [`AdminEndpoint::of`], but it also tries loopback if `host` is this machine, and prefers the port that the
    /// member has `reported` to the default one. Another server may answer, so it is only for commands that notice
    /// that.
    pub(crate) fn search(&self, host: &Host, reported: Option<u16>) -> Result<Admin, String> {
        let port = match reported {
            Some(port) if self.port == DEFAULT_ADMIN_PORT => port,
            _ => self.port,
        };
        let mut admin = AdminEndpoint { port, ..self.clone() }.of(host)?;
        let Route::Direct(addresses) = &mut admin.route else { return Ok(admin) };

        // Only an address of this machine can be bound.
        if addresses.iter().any(|address| UdpSocket::bind((address.ip(), 0)).is_ok()) {
            let loopback = SocketAddr::new(Ipv4Addr::LOCALHOST.into(), port);
            if !addresses.contains(&loopback) {
                addresses.push(loopback);
            }
        }
        Ok(admin)
    }
}

impl Remote {
    /// `command` restarts the member. `{host}` and `{port}` in commands stand for the member's address. With TLS, that
    /// is its port for TLS.
    pub(super) fn new(host: Host, security: ClientSecurity, command: &str, admin: AdminEndpoint) -> Remote {
        Remote { command: host.insert_into(command), host, security, admin, running: None, old: None }
    }

    /// Tries all addresses of the host. Returns the first success, or the last error.
    fn first<T>(&self, mut each: impl FnMut(&Endpoint) -> Result<T, String>) -> Result<T, String> {
        let endpoints = endpoints(&self.host.name, &self.security);
        let mut last = Err("has no address".to_owned());
        for endpoint in endpoints.map_err(|error: ClientError| format!("cannot be queried: {error}"))? {
            last = each(&endpoint);
            if last.is_ok() {
                break;
            }
        }
        last
    }
}

impl Target for Remote {
    fn name(&self) -> &str {
        &self.host.name
    }

    fn query(&self) -> Result<View, String> {
        self.first(|server| View::query(server))
    }

    fn counts(&self) -> Counts {
        // The address that answers to `srvr` is the one to query.
        let counts = self.first(|server| {
            View::query(server)?;
            Ok(Counts::query(server))
        });
        counts.unwrap_or_default()
    }

    fn accepts_sessions(&self) -> bool {
        self.first(|server| try_session(server)).is_ok()
    }

    fn admin(&self) -> Result<Admin, String> {
        self.admin.of(&self.host)
    }

    fn begin(&mut self) -> Result<(), String> {
        self.old = Some(self.first(|server| Witness::new(server.address))?);
        // The command does not read what a script around this tool has on its standard input.
        let child = Command::new("sh").arg("-c").arg(&self.command).stdin(Stdio::null()).spawn();
        self.running = Some(child.map_err(|error| format!("needs a shell for its command: {error}"))?);
        Ok(())
    }

    fn proceed(&mut self) -> Result<Option<String>, String> {
        if self.old.as_mut().is_some_and(Witness::process_has_exited) {
            self.old = None;
        }

        if let Some(child) = &mut self.running {
            let ended = child
                .try_wait()
                .map_err(|error| format!("has a restart command whose status cannot be read: {error}"))?;
            let Some(status) = ended else { return Ok(Some("has a restart command that is still running".to_owned())) };

            // Its process id may belong to another process from now on.
            self.running = None;
            if !status.success() {
                let state = self.query().map_or_else(|what| what, |view| format!("serves as {}", view.mode));
                return Err(format!("{state}, and its restart command has failed ({status})"));
            }
        }

        if self.old.is_some() {
            return Ok(Some("still runs its old process, although the restart command has ended".to_owned()));
        }
        Ok(None)
    }
}

impl Drop for Remote {
    fn drop(&mut self) {
        if let Some(child) = &mut self.running {
            kill_with_children(child.id());
            let _ = child.wait();
        }
    }
}

/// Kills a process, and what it has started. A process group would be simpler, but it would be in the background, where
/// ssh cannot prompt for a password.
fn kill_with_children(id: u32) {
    let children = std::fs::read_to_string(format!("/proc/{id}/task/{id}/children")).unwrap_or_default();
    if let Some(pid) = i32::try_from(id).ok().and_then(Pid::from_raw) {
        // It may have ended by itself.
        let _ = kill_process(pid, Signal::KILL);
    }
    for child in children.split_whitespace().filter_map(|child| child.parse().ok()) {
        kill_with_children(child);
    }
}

/// A connection to a server's process, which ends with that process. A command may return before the old process has
/// stopped. That one still serves, and would pass for the new one. Nothing is sent on it, so it needs no TLS.
struct Witness {
    address: SocketAddr,
    stream: TcpStream,
    since: Instant,
}

/// Servers close connections without a session after 10 s. An end before this time is that of the process.
const TRUSTED: Duration = Duration::from_secs(6);
/// Then a new connection takes over.
const RENEWED: Duration = Duration::from_secs(3);

impl Witness {
    fn new(address: SocketAddr) -> Result<Witness, String> {
        let failed = |error| format!("does not accept connections at {address}: {error}");
        let stream = TcpStream::connect_timeout(&address, QUERY_TIMEOUT).map_err(failed)?;
        stream.set_nonblocking(true).map_err(failed)?;
        Ok(Witness { address, stream, since: Instant::now() })
    }

    fn process_has_exited(&mut self) -> bool {
        let is_open = match self.stream.peek(&mut [0]) {
            Ok(count) => count > 0,
            Err(error) => error.kind() == ErrorKind::WouldBlock,
        };
        let age = self.since.elapsed();
        if !is_open && age < TRUSTED {
            return true;
        }

        if !is_open || age > RENEWED {
            match Witness::new(self.address) {
                Ok(new) => *self = new,
                Err(_) => return true,
            }
        }
        false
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
