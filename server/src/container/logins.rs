//! Keeps the logins that `ZOO_ENABLE_AUTH` requires by default from locking out the clients of an existing ensemble.
//!
//! **Invariant**: the marker exists while the server requires SASL logins, and is written before the first data.

use super::RealContainer;
use super::layouts::bitnami::{ENABLE_AUTH, REQUIRE_LOGIN, lacks_choice_of_logins};
use super::probes::{TIMEOUT, any, resolve};
use super::runtime_dir::write_durably;
use super::volumes::Container;
use crate::config::{Config, Environment};
use crate::conversion::apache::directory::LEVEL;
use corral_machine::options::Scheme;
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
    // After a revert, ZooKeeper may have served anybody.
    let is_marked = config.data_dir.join(MARKER).exists() && !config.data_dir.join(LEVEL).is_dir();
    if !is_default || is_marked {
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

/// Fails if the variables ask for logins, but a mounted `zoo.cfg`, which replaces them, does not say who is served.
pub(super) fn check_own_file(environment: &Environment, config: &Config) -> Result<(), String> {
    if config.needs_client_certificate() || !lacks_choice_of_logins(environment, &RealContainer, &config.settings)? {
        return Ok(());
    }

    Err(format!(
        "{ENABLE_AUTH} is set, but the mounted zoo.cfg serves clients without a login; set sasl.jaasFile and \
         {REQUIRE_LOGIN}=true there to refuse them, or set ALLOW_ANONYMOUS_LOGIN=yes to serve them"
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
    match (config.access.enforced != [Scheme::Sasl], marker.exists()) {
        (true, true) => fs::remove_file(marker),
        (false, false) => fs::create_dir_all(&config.data_dir).and_then(|()| write_durably(&marker, "")),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::from_arguments;

    #[test]
    fn a_mounted_file_must_say_whether_logins_are_required() {
        for (variables, setting, starts) in [
            (&[ENABLE_AUTH][..], "tickTime=1", false),
            (&[ENABLE_AUTH], "sessionRequireClientSASLAuth=false", true),
            (&[ENABLE_AUTH, "ALLOW_ANONYMOUS_LOGIN"], "tickTime=1", true),
            (&["ALLOW_EMPTY_PASSWORD"], "tickTime=1", true),
        ] {
            let environment = variables.iter().map(|name| (name.to_string(), "yes".to_owned())).collect();
            let (config, _) = from_arguments([setting]).unwrap();
            assert_eq!(check_own_file(&environment, &config).is_ok(), starts, "{variables:?} {setting}");
        }
    }
}
