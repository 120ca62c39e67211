//! Members on other hosts, which are restarted by a command that the operator supplies.
//!
//! **Invariant**: no command outlives its [`Remote`].
//!
//! **Not here**: what is restarted when ([`super::roll`]), and how a member is found ([`crate::discovery`]).

use super::admin::Admin;
use super::roll::Target;
use super::view::{Counts, QUERY_TIMEOUT, View, try_session};
use crate::discovery::admin::AdminOptions;
use crate::discovery::host::{Host, at_any_endpoint};
use corral_net::{ClientSecurity, Endpoint};
use rustix::process::{Pid, Signal, kill_process};
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// A member on another host.
pub(super) struct Remote {
    host: Host,
    security: ClientSecurity,
    command: String,
    admin: AdminOptions,
    running: Option<Child>,
    old: Option<Witness>,
}

impl Remote {
    /// `command` restarts the member. `{host}` and `{port}` in commands stand for the member's address. With TLS, that
    /// is its port for TLS.
    pub(super) fn new(host: Host, security: ClientSecurity, command: &str, admin: AdminOptions) -> Remote {
        Remote { command: host.insert_into(command), host, security, admin, running: None, old: None }
    }

    fn first<T>(&self, each: impl FnMut(&Endpoint) -> Result<T, String>) -> Result<T, String> {
        at_any_endpoint(&self.host.name, &self.security, each)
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
        Ok(Admin { route: self.admin.find(&self.host, &self.security)?, identity: self.admin.identity() })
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
