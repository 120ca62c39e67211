//! Keeps the logins that `ZOO_ENABLE_AUTH` requires by default from locking out the clients of an existing ensemble.
//!
//! **Invariant**: the marker exists while the server requires logins, and is written before the first data.

use super::RealContainer;
use super::layouts::bitnami::{ENABLE_AUTH, REQUIRE_LOGIN};
use super::probes::{TIMEOUT, any, resolve};
use super::runtime_dir::write_durably;
use super::volumes::Container;
use crate::config::Config;
use corral_net::ClientSecurity;
use corral_net::client::{BlockingClient, Session};
use corral_proto::request::Request;
use corral_zab::server_spec::Endpoint;
use std::{fs, io};

const MARKER: &str = "corral-logins-required";

/// Fails if only the default requires logins, and clients may have been served without one.
pub(super) fn check(config: &Config) -> Result<(), String> {
    let setting = config.settings.iter().rfind(|setting| setting.key == REQUIRE_LOGIN);
    let is_default = setting.is_some_and(|setting| setting.origin.to_string() == ENABLE_AUTH);
    if !is_default || config.data_dir.join(MARKER).exists() {
        return Ok(());
    }

    // An empty member cannot tell from its own volume whether its ensemble is new.
    let peers = config.members.iter().flat_map(|members| members.all.iter().filter(|(id, _)| **id != members.me));
    let peers = peers.filter_map(|(_, peer)| Some(Endpoint { host: peer.host.clone(), port: config.client_port? }));
    let reason = if (&RealContainer as &dyn Container).has_data(&config.data_dir) {
        format!("the data in {} may have clients without a login", config.data_dir.display())
    } else if let Ok(peer) = any(peers, serves_anonymous_client) {
        format!("the member at {peer} serves clients without a login")
    } else {
        return Ok(());
    };
    Err(format!(
        "{reason}, which {ENABLE_AUTH} would lock out; set ZOO_CFG_{REQUIRE_LOGIN}=true to refuse them, or \
         ALLOW_ANONYMOUS_LOGIN=yes to serve them"
    ))
}

fn serves_anonymous_client(peer: Endpoint) -> Result<Endpoint, String> {
    any(resolve(&peer.to_string(), &ClientSecurity::default())?, |address| {
        let client = BlockingClient::connect(address, Session::new(TIMEOUT), TIMEOUT);
        let mut client = client.map_err(|error| error.to_string())?;
        // No ACL applies to this request.
        client.request(&Request::Sync(Some("/"))).map_err(|error| error.to_string())?;
        _ = client.close();
        Ok(peer.clone())
    })
}

/// Records whether this start requires logins.
pub(super) fn record(config: &Config) -> io::Result<()> {
    let marker = config.data_dir.join(MARKER);
    match (config.access.enforced.is_empty(), marker.exists()) {
        (true, true) => fs::remove_file(marker),
        (false, false) => fs::create_dir_all(&config.data_dir).and_then(|()| write_durably(&marker, "")),
        _ => Ok(()),
    }
}
