//! Hands new listening sockets to the threads that accept clients, after a reconfiguration has moved a port.
//!
//! **Not here**: opening them ([`crate::process::client_ports::rebinding`]).

use super::ServerState;
use corral_net::listener::Listener;

impl ServerState {
    /// Returns true if the TLS threads accept the clients of this port, and not the cores.
    fn has_tls(&self, is_secure: bool) -> bool {
        is_secure || self.config.tls.as_ref().is_some_and(|tls| tls.is_unified)
    }

    /// The number of threads that accept clients on the secure port, or on the plain one.
    pub(crate) fn listener_count(&self, is_secure: bool) -> usize {
        match &self.tls {
            Some(tls) if self.has_tls(is_secure) => tls.wake_ups.len(),
            _ => self.cores.len() - usize::from(self.config.host.replica_own_core),
        }
    }

    /// Gives each of these threads one of `listeners` in place of the one that it has. If there are none, the port is
    /// closed.
    pub(crate) fn replace_listeners(&self, is_secure: bool, mut listeners: Vec<Listener>) {
        match &self.tls {
            Some(tls) if self.has_tls(is_secure) => {
                for (queue, wake_up) in tls.new_listeners.iter().zip(&tls.wake_ups) {
                    queue.push((listeners.pop(), !is_secure));
                    wake_up.wake();
                }
            }
            _ => {
                for core in self.cores.iter().rev().take(self.listener_count(is_secure)) {
                    core.new_listener.push(listeners.pop());
                    core.wake_up.wake();
                }
            }
        }
    }
}
