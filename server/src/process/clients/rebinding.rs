//! Moves the ports for clients when a reconfiguration changes this server's line. A thread does that, because a name may have to be
//! looked up, and an address may be in use for some time.
//!
//! **Invariants**: a port that has not changed is not touched. The new socket is opened before the old one is closed, unless they have
//! the same port. Connected clients stay.
//!
//! **Not here**: opening sockets ([`super::listening`]), the ports for other members ([`crate::process::peers::ports`]).

use super::listening::listen;
use crate::process::host::retrying::Retrying;
use crate::process::shared::Shared;
use corral_net::listener::Listener;
use corral_zab::server_spec::{Endpoint, ServerSpec};
use std::sync::Arc;

/// The two ports for clients.
pub(crate) struct ClientPorts {
    shared: Arc<Shared>,
    /// The plain port and the secure one, each with the attempts to open it.
    ports: [(Option<Endpoint>, Option<Retrying>); 2],
}

impl ClientPorts {
    /// The ports of a server that has started with this line.
    pub(crate) fn new(shared: &Arc<Shared>, own: &ServerSpec) -> ClientPorts {
        let config = &shared.config;
        let secure = config.tls.as_ref().and_then(|tls| tls.port.clone());
        let bound = |host: Option<String>, port| Endpoint { host: host.unwrap_or_else(|| "0.0.0.0".to_owned()), port };
        let plain = own.client.clone().or(config.client_port.map(|port| bound(config.client_address.clone(), port)));
        let secure = own.secure_client.clone().or(secure.map(|(host, port)| bound(host, port)));
        ClientPorts { shared: shared.clone(), ports: [(plain, None), (secure, None)] }
    }

    /// Moves the ports that differ in `own`. A line without a port leaves it as it is.
    pub(crate) fn follow(&mut self, own: &ServerSpec) {
        for ((current, attempts), (wanted, is_secure)) in
            self.ports.iter_mut().zip([(&own.client, false), (&own.secure_client, true)])
        {
            let Some(wanted) = wanted.clone().filter(|wanted| Some(wanted) != current.as_ref()) else { continue };
            if is_secure && self.shared.tls.is_none() {
                tracing::warn!(
                    "TLS clients are not served on {wanted}, because this server was started without TLS for clients"
                );
                continue;
            }
            let mut closes_first = current.replace(wanted.clone()).is_some_and(|before| before.port == wanted.port);
            let shared = self.shared.clone();
            *attempts = Some(Retrying::start(move || {
                if std::mem::take(&mut closes_first) {
                    shared.replace_listeners(is_secure, Vec::new());
                }
                rebind(&shared, &wanted, is_secure)
            }));
        }
    }
}

fn rebind(shared: &Shared, wanted: &Endpoint, is_secure: bool) -> Result<(), String> {
    let key = if is_secure { "secureClientPort" } else { "clientPort" };
    // A wildcard in the line does not widen the address that the operator has set.
    let narrower =
        shared.config.settings.iter().rfind(|setting| wanted.is_wildcard() && setting.key == format!("{key}Address"));
    let host = narrower.map_or(&*wanted.host, |setting| setting.value.trim_matches(['[', ']']));
    let (address, listeners): (_, Vec<Listener>) =
        listen(Some(host), wanted.port, key, shared.listener_count(is_secure), &shared.config)?;
    shared.replace_listeners(is_secure, listeners);
    shared.update_facts(|facts| {
        facts.set_conf(key, address.port());
        if !is_secure || shared.config.client_port.is_none() {
            facts.client_address = Some(address);
        }
    });
    tracing::info!("{key} has moved to {address}");
    Ok(())
}
