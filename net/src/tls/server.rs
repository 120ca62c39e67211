//! The TLS settings of a server that accepts clients, and the TLS configuration built from them.
//!
//! **Invariant**: [`ServerOptions::load`] returns everything, after a handshake with itself, or an error.
//!
//! **Not here**: how certificates are validated (`trust`), when files are read again (the caller).

use super::explain::PortKind;
use super::loaded::{Loaded, Stores};
use super::offer::Offer;
use super::own_key::OwnKey;
use super::server_config::ServerConfig;
use super::store::StoreFile;
use super::trust::Trust;
use super::verifiers::Clients;
use super::{TlsError, self_test};
use std::path::Path;
use std::sync::Arc;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientAuth {
    /// A client without a certificate is refused.
    Need,
    /// A client may show a certificate, which must be a good one then.
    Want,
    /// No client certificate is requested.
    None,
}

#[derive(Clone, Debug)]
pub struct ServerOptions {
    pub key_store: StoreFile,
    /// Whose certificates it accepts. Not needed with [`ClientAuth::None`].
    pub trust_store: Option<StoreFile>,
    /// Lists of certificates that it does not accept any more.
    pub revoked: Option<StoreFile>,
    pub client_auth: ClientAuth,
    pub offer: Offer,
}

impl Stores for ServerOptions {
    type Config = Arc<ServerConfig>;

    fn files(&self) -> Vec<&Path> {
        let stores = [Some(&self.key_store), self.trust_store.as_ref(), self.revoked.as_ref()];
        stores.into_iter().flatten().flat_map(StoreFile::files).collect()
    }

    fn load(&self, now: i64) -> Result<Loaded<Arc<ServerConfig>>, TlsError> {
        let ServerOptions { key_store, offer, .. } = self;
        let own = OwnKey::choose(&key_store.read()?, now).map_err(|why| key_store.error(why))?;
        let mut warnings = Vec::new();
        let trust = match &self.trust_store {
            Some(store) if self.client_auth != ClientAuth::None => {
                Some(Trust::read(store, self.revoked.as_ref(), &mut warnings)?)
            }
            _ => None,
        };

        self_test::as_any_client(offer, &own, PortKind::Client, now).map_err(|why| key_store.error(why))?;
        self.assemble(&own, trust, warnings, now)
    }

    fn load_revocations(&self, old: &Loaded<Arc<ServerConfig>>, now: i64) -> Option<Loaded<Arc<ServerConfig>>> {
        let store = self.trust_store.as_ref()?;
        let lists = self.revoked.as_ref()?;
        let mut warnings = Vec::new();
        let trust = Trust::new(old.trust_store.clone(), store, Some(lists), &mut warnings).ok()?;
        self.assemble(&old.own, Some(trust), warnings, now).ok()
    }
}

impl ServerOptions {
    fn assemble(
        &self,
        own: &OwnKey,
        trust: Option<Trust>,
        warnings: Vec<String>,
        now: i64,
    ) -> Result<Loaded<Arc<ServerConfig>>, TlsError> {
        let clients = trust.clone().map(|trust| Clients::new(trust, self.client_auth == ClientAuth::Need, None));
        let config = ServerConfig::new(&self.offer, own, clients)?;
        Ok(Loaded::new(config, &self.key_store, own, trust.as_ref(), warnings, now))
    }
}
