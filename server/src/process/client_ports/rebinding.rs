//! Moves the ports for clients when a reconfiguration changes this server's line. Connected clients stay.
//!
//! **Not here**: opening sockets ([`super::listening`]), the ports for other members
//! ([`crate::process::peers::ports`]).

use super::listening::listen;
use crate::process::moving_port::MovingPort;
use crate::process::state::ServerState;
use corral_zab::server_spec::{Endpoint, ServerSpec};
use std::sync::Arc;

/// The two ports for clients.
pub(crate) struct ClientPorts {
    shared: Arc<ServerState>,
    plain: MovingPort,
    secure: MovingPort,
}

impl ClientPorts {
    pub(crate) fn new(shared: &Arc<ServerState>, own: &ServerSpec) -> ClientPorts {
        let config = &shared.config;
        let secure = config.tls.as_ref().and_then(|tls| tls.port.clone());
        let bound = |host: Option<String>, port| Endpoint { host: host.unwrap_or_else(|| "0.0.0.0".to_owned()), port };
        let plain = own.client.clone().or(config.client_port.map(|port| bound(config.client_address.clone(), port)));
        let secure = own.secure_client.clone().or(secure.map(|(host, port)| bound(host, port)));

        ClientPorts {
            shared: shared.clone(),
            plain: MovingPort::new(Vec::from_iter(plain)),
            secure: MovingPort::new(Vec::from_iter(secure)),
        }
    }

    /// Moves the ports that differ in `own`. A line without a port leaves it as it is.
    pub(crate) fn follow(&mut self, own: &ServerSpec) {
        if let Some(wanted) = &own.client {
            let shared = self.shared.clone();
            self.plain.move_to(vec![wanted.clone()], move |wanted| rebind(&shared, wanted.first(), false));
        }
        if let Some(wanted) = &own.secure_client {
            let shared = self.shared.clone();
            self.secure.move_to(vec![wanted.clone()], move |wanted| rebind(&shared, wanted.first(), true));
        }
    }
}

fn rebind(shared: &ServerState, wanted: Option<&Endpoint>, is_secure: bool) -> Result<(), String> {
    if is_secure && shared.tls.is_none() {
        tracing::warn!("TLS clients are not served, because this server was started without TLS for clients");
        return Ok(());
    }
    let Some(wanted) = wanted else {
        shared.replace_listeners(is_secure, Vec::new());
        return Ok(());
    };

    let key = if is_secure { "secureClientPort" } else { "clientPort" };
    // A wildcard in the line does not widen the address that the operator has set.
    let narrower =
        shared.config.settings.iter().rfind(|setting| wanted.is_wildcard() && setting.key == format!("{key}Address"));
    let host = narrower.map_or(&*wanted.host, |setting| setting.value.trim_matches(['[', ']']));

    let (address, listeners) = listen(Some(host), wanted.port, key, shared.listener_count(is_secure), &shared.config)?;
    shared.replace_listeners(is_secure, listeners);
    shared.update_info(|info| {
        info.set_conf(key, address.port());
        if !is_secure || shared.config.client_port.is_none() {
            info.client_address = Some(address);
        }
    });
    tracing::info!("{key} has moved to {address}");
    Ok(())
}
