//! The TLS settings of a server for connections with other servers and with operators, and the TLS configurations built
//! from them.
//!
//! One key store serves all of them: a member presents the same certificate when it connects and when it accepts.
//!
//! **Invariant**: [`PeerOptions::load`] returns everything, after a handshake with itself, or an error.
//!
//! **Not here**: TLS for clients (`server`), how certificates are validated (`trust`).

use super::certificate::Certificate;
use super::client::client_config;
use super::explain::PortKind;
use super::hosts::{Hosts, is_for};
use super::loaded::{Loaded, Stores};
use super::offer::Offer;
use super::own_key::OwnKey;
use super::server::ClientAuth;
use super::server_config::ServerConfig;
use super::store::StoreFile;
use super::trust::Trust;
use super::verifiers::{Clients, Servers};
use super::{TlsError, self_test};
use rustls::ClientConfig;
use std::path::Path;
use std::sync::Arc;

/// The settings of a server for other servers and for operators.
#[derive(Clone, Debug)]
pub struct PeerOptions {
    pub key_store: StoreFile,
    pub trust_store: StoreFile,
    /// Lists of certificates that it does not accept any more.
    pub revoked: Option<StoreFile>,
    pub offer: Offer,
    /// The certificate of a member must be for the host that was dialled.
    pub checks_name: bool,
    /// Whether members that connect have to show a certificate.
    pub client_auth: ClientAuth,
    /// It must be for one of these hosts. `None`: any trusted one will do.
    pub hosts: Option<Arc<Hosts>>,
    /// Whether operators have to show one.
    pub operator_auth: ClientAuth,
    /// Its place in an ensemble. `None` if only operators see the certificate.
    pub member: Option<MemberHosts>,
}

/// The hosts of an ensemble, from the view of one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberHosts {
    /// The host that the others dial. `None` if its own server line does not tell, as with `0.0.0.0`.
    pub own: Option<String>,
    /// The hosts of the others.
    pub others: Vec<String>,
}

/// What the TLS library needs for each purpose.
#[derive(Clone, Debug)]
pub struct PeerConfigs {
    /// For members that connect.
    pub accepts: Arc<ServerConfig>,
    /// To connect to members.
    pub dials: Arc<ClientConfig>,
    /// For operators.
    pub operators: Arc<ServerConfig>,
}

impl Stores for PeerOptions {
    type Config = PeerConfigs;

    fn files(&self) -> Vec<&Path> {
        let stores = [Some(&self.key_store), Some(&self.trust_store), self.revoked.as_ref()];
        stores.into_iter().flatten().flat_map(StoreFile::files).collect()
    }

    fn load(&self, now: i64) -> Result<Loaded<PeerConfigs>, TlsError> {
        let PeerOptions { key_store, trust_store, offer, .. } = self;
        let own = OwnKey::choose(&key_store.read()?, now).map_err(|why| key_store.error(why))?;
        let mut warnings = Vec::new();
        let trust = Trust::read(trust_store, self.revoked.as_ref(), &mut warnings)?;
        let config = self.configs(&own, &trust, true)?;

        let tested = match &self.member {
            Some(member) => self.test_as_member(member, &own, trust.clone(), now),
            None => self_test::as_any_client(offer, &own, PortKind::Admin, now),
        };
        tested.map_err(|why| key_store.error(why))?;
        Ok(Loaded::new(config, key_store, &own, Some(&trust), warnings, now))
    }

    fn load_revocations(&self, old: &Loaded<PeerConfigs>, now: i64) -> Option<Loaded<PeerConfigs>> {
        let lists = self.revoked.as_ref()?;
        let mut warnings = Vec::new();
        let trust = Trust::new(old.trust_store.clone(), &self.trust_store, Some(lists), &mut warnings).ok()?;
        let config = self.configs(&old.own, &trust, true).ok()?;
        Some(Loaded::new(config, &self.key_store, &old.own, Some(&trust), warnings, now))
    }
}

impl PeerOptions {
    /// Without `checks_hosts`, a trusted certificate may be for any host.
    fn configs(&self, own: &OwnKey, trust: &Trust, checks_hosts: bool) -> Result<PeerConfigs, TlsError> {
        let accepts = |auth: ClientAuth, hosts: Option<Arc<Hosts>>| {
            let clients =
                (auth != ClientAuth::None).then(|| Clients::new(trust.clone(), auth == ClientAuth::Need, hosts));
            ServerConfig::new(&self.offer, own, clients)
        };
        let name_check = (self.checks_name && checks_hosts).then_some("ssl.quorum.hostnameVerification");
        let hosts = if checks_hosts { self.hosts.clone() } else { None };

        Ok(PeerConfigs {
            accepts: accepts(self.client_auth, hosts)?,
            dials: client_config(&self.offer, Some(own), Servers { trust: trust.clone(), name_check })?,
            operators: accepts(self.operator_auth, None)?,
        })
    }

    /// Dials this member as another one with the same settings would, which tests the certificate on both sides.
    fn test_as_member(&self, member: &MemberHosts, own: &OwnKey, mut trust: Trust, now: i64) -> Result<(), String> {
        let leaf = &own.chain[0];
        // A trust store that pins each of the others need not have this member. Theirs have it.
        let is_pin = |pinned: &Certificate, host: &str| {
            if self.checks_name {
                is_for(pinned, host) && (!pinned.is_ca || leaf.is_self_issued())
            } else {
                !pinned.is_ca || leaf.is_self_issued() && trust.certificates.len() >= member.others.len()
            }
        };
        if member.others.iter().all(|host| trust.certificates.iter().any(|pinned| is_pin(pinned, host))) {
            trust.certificates.push(leaf.clone());
        }

        let configs = self.configs(own, &trust, member.own.is_some()).map_err(|error| error.0)?;
        let host = member.own.as_deref().unwrap_or("localhost");
        self_test::connect(&configs.accepts, &configs.dials, host, now)
            .map_err(|error| format!("other members would reject this one: {}", PortKind::Quorum.explain(&error)))?;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
