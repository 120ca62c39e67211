//! The TLS settings of a client, and the TLS configuration built from them.
//!
//! **Not here**: connecting (`crate::client`), how certificates are validated (`trust`).

use super::TlsError;
use super::offer::Offer;
use super::own_key::OwnKey;
use super::store::StoreFile;
use super::trust::Trust;
use super::verifiers::Servers;
use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::sign::SingleCertAndKey;
use std::sync::Arc;

#[derive(Clone, Debug)]
pub struct ClientOptions {
    /// The key and certificate of the client, if servers request one.
    pub key_store: Option<StoreFile>,
    pub trust_store: StoreFile,
    /// A server's certificate must be for the name or address that was dialled.
    pub checks_name: bool,
    pub offer: Offer,
}

impl ClientOptions {
    /// Reads all files. `now` is in seconds since 1970. Fails if the certificate is outside its dates.
    pub fn load(&self, now: i64) -> Result<Arc<ClientConfig>, TlsError> {
        let trust = Trust::read(&self.trust_store, None, &mut Vec::new())?;
        let own = match &self.key_store {
            Some(store) => Some(OwnKey::choose(&store.read()?, now).map_err(|why| store.error(why))?),
            None => None,
        };

        let name_check = self.checks_name.then_some("zookeeper.ssl.hostnameVerification");
        client_config(&self.offer, own.as_ref(), Servers { trust, name_check })
    }
}

/// What the TLS library needs to connect. Sessions are not resumed, so each connection proves both identities anew.
pub(super) fn client_config(
    offer: &Offer,
    own: Option<&OwnKey>,
    servers: Servers,
) -> Result<Arc<ClientConfig>, TlsError> {
    let builder = ClientConfig::builder_with_provider(Arc::new(offer.provider()))
        .with_protocol_versions(offer.versions())
        .map_err(|error| TlsError(format!("TLS versions and cipher suites: {error}")))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(servers));
    let mut config = match own {
        Some(own) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own.certified()))),
        None => builder.with_no_client_auth(),
    };
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}
