//! The server-side configuration of the TLS library.
//!
//! Of the key exchange groups that a client offers, the library's server chooses P-384 or P-521, whatever either side
//! prefers. That takes most of the time of a handshake, and one more round trip. So only a client that has nothing else
//! is offered these.
//!
//! **Invariant**: sessions are not resumed, so each connection proves its identity anew, and a change of the trust
//! store counts for the next connection.

use super::TlsError;
use super::offer::Offer;
use super::own_key::OwnKey;
use super::provider::FAST_GROUPS;
use super::verifiers::Clients;
use rustls::crypto::CryptoProvider;
use rustls::server::{ClientHello, NoServerSessionStorage};
use rustls::sign::SingleCertAndKey;
use rustls::time_provider::TimeProvider;
use std::sync::Arc;

/// The key, the certificates and the rules with which a server accepts connections.
#[derive(Clone, Debug)]
pub struct ServerConfig {
    /// With the fast groups only.
    pub(super) usual: Arc<rustls::ServerConfig>,
    with_all_groups: Arc<rustls::ServerConfig>,
}

impl ServerConfig {
    /// Without `clients`, no client certificate is requested.
    pub(super) fn new(offer: &Offer, own: &OwnKey, clients: Option<Clients>) -> Result<Arc<ServerConfig>, TlsError> {
        let clients = clients.map(Arc::new);
        let key = Arc::new(SingleCertAndKey::from(own.certified()));
        let build = |provider: CryptoProvider| {
            let builder = rustls::ServerConfig::builder_with_provider(Arc::new(provider))
                .with_protocol_versions(offer.versions())
                .map_err(|error| TlsError(format!("TLS versions and cipher suites: {error}")))?;
            let builder = match &clients {
                Some(clients) => builder.with_client_cert_verifier(clients.clone()),
                None => builder.with_no_client_auth(),
            };

            let mut config = builder.with_cert_resolver(key.clone());
            // As with Java's servers, the order of the setting counts.
            config.ignore_client_order = true;
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
            Ok(Arc::new(config))
        };

        let usual = build(CryptoProvider { kx_groups: FAST_GROUPS.to_vec(), ..offer.provider() })?;
        Ok(Arc::new(ServerConfig { usual, with_all_groups: build(offer.provider())? }))
    }

    /// The library's configuration for the client that has sent this.
    pub(super) fn choose(&self, hello: &ClientHello<'_>) -> Arc<rustls::ServerConfig> {
        let has_fast_group =
            hello.named_groups().is_none_or(|offered| FAST_GROUPS.iter().any(|fast| offered.contains(&fast.name())));
        Arc::clone(if has_fast_group { &self.usual } else { &self.with_all_groups })
    }

    /// A copy that judges the dates of certificates by another clock.
    pub(super) fn with_clock(&self, clock: Arc<dyn TimeProvider>) -> Arc<ServerConfig> {
        let copy = |original: &rustls::ServerConfig| {
            let mut config = original.clone();
            config.time_provider = clock.clone();
            Arc::new(config)
        };
        Arc::new(ServerConfig { usual: copy(&self.usual), with_all_groups: copy(&self.with_all_groups) })
    }
}
