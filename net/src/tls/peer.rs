//! The TLS settings of a server for connections with other servers and with operators, and the TLS configurations built
//! from them.
//!
//! One key store and one trust store serve all of them, unless a member has separate ones for its two roles.
//!
//! **Invariant**: [`PeerOptions::load`] returns everything, after a handshake with itself, or an error.
//!
//! **Not here**: TLS for clients (`server`), how certificates are validated (`trust`).

use super::certificate::Certificate;
use super::client::client_config;
use super::explain::PortKind;
use super::hosts::{Hosts, is_for};
use super::loaded::{Loaded, RoleStores, Stores};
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
    /// Replaces the key store when it connects to a member.
    pub client_key_store: Option<StoreFile>,
    /// Replaces the trust store when a member connects.
    pub server_trust_store: Option<StoreFile>,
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
        let optional = [&self.client_key_store, &self.server_trust_store, &self.revoked].into_iter().flatten();
        [&self.key_store, &self.trust_store].into_iter().chain(optional).flat_map(StoreFile::files).collect()
    }

    fn load(&self, now: i64) -> Result<Loaded<PeerConfigs>, TlsError> {
        let mut warnings = Vec::new();
        let read_key = |store: &StoreFile| OwnKey::choose(&store.read()?, now).map_err(|why| store.error(why));
        let mut read_trust = |store: &StoreFile| Trust::read(store, self.revoked.as_ref(), &mut warnings);
        let own = read_key(&self.key_store)?;
        let trust = read_trust(&self.trust_store)?;
        let roles = RoleStores {
            client_key: self.client_key_store.as_ref().map(read_key).transpose()?,
            server_trust: self.server_trust_store.as_ref().map(read_trust).transpose()?,
        };
        let config = self.configs(&own, &trust, &roles, true)?;

        let tested = match &self.member {
            Some(member) => self.test_as_member(member, &own, &trust, &roles, now),
            None => self_test::as_any_client(&self.offer, &own, PortKind::Admin, now),
        };
        tested.map_err(|why| match (&self.client_key_store, &self.member) {
            (Some(store), Some(member)) if self.passes_as_server(member, &own, &trust, now) => store.error(why),
            _ => self.key_store.error(why),
        })?;
        Ok(Loaded::new(config, &self.key_store, &own, Some(&trust), warnings, now).with_roles(roles))
    }

    fn load_revocations(&self, old: &Loaded<PeerConfigs>, now: i64) -> Option<Loaded<PeerConfigs>> {
        let lists = self.revoked.as_ref()?;
        let mut warnings = Vec::new();
        let mut renew =
            |trusted: &[Certificate], store| Trust::new(trusted.to_vec(), store, Some(lists), &mut warnings).ok();
        let trust = renew(&old.trust_store, &self.trust_store)?;
        let mut roles = old.roles.clone();
        if let Some((trust, store)) = roles.server_trust.as_mut().zip(self.server_trust_store.as_ref()) {
            *trust = renew(&trust.certificates, store)?;
        }

        let config = self.configs(&old.own, &trust, &roles, true).ok()?;
        Some(Loaded::new(config, &self.key_store, &old.own, Some(&trust), warnings, now).with_roles(roles))
    }
}

impl PeerOptions {
    /// Without `checks_hosts`, a trusted certificate may be for any host.
    fn configs(
        &self,
        own: &OwnKey,
        trust: &Trust,
        roles: &RoleStores,
        checks_hosts: bool,
    ) -> Result<PeerConfigs, TlsError> {
        let accepts = |trust: &Trust, auth: ClientAuth, hosts: Option<Arc<Hosts>>| {
            let clients =
                (auth != ClientAuth::None).then(|| Clients::new(trust.clone(), auth == ClientAuth::Need, hosts));
            ServerConfig::new(&self.offer, own, clients)
        };
        let name_check = (self.checks_name && checks_hosts).then_some("ssl.quorum.hostnameVerification");
        let hosts = if checks_hosts { self.hosts.clone() } else { None };
        let client_key = roles.client_key.as_ref().unwrap_or(own);

        Ok(PeerConfigs {
            accepts: accepts(roles.server_trust.as_ref().unwrap_or(trust), self.client_auth, hosts)?,
            dials: client_config(&self.offer, Some(client_key), Servers { trust: trust.clone(), name_check })?,
            // ZooKeeper's admin server does not use the separate stores either.
            operators: accepts(trust, self.operator_auth, None)?,
        })
    }

    /// Dials this member as another one with the same settings would, which tests the certificates of both sides.
    fn test_as_member(
        &self,
        member: &MemberHosts,
        own: &OwnKey,
        trust: &Trust,
        roles: &RoleStores,
        now: i64,
    ) -> Result<(), String> {
        let client_key = roles.client_key.as_ref().unwrap_or(own);
        let server_trust = self.as_others_have(member, roles.server_trust.as_ref().unwrap_or(trust), client_key);
        let roles = RoleStores { server_trust: Some(server_trust), ..roles.clone() };
        let trust = self.as_others_have(member, trust, own);

        let configs = self.configs(own, &trust, &roles, member.own.is_some()).map_err(|error| error.0)?;
        let host = member.own.as_deref().unwrap_or("localhost");
        self_test::connect(&configs.accepts, &configs.dials, host, now)
            .map_err(|error| format!("other members would reject this one: {}", PortKind::Quorum.explain(&error)))?;
        Ok(())
    }

    fn passes_as_server(&self, member: &MemberHosts, own: &OwnKey, trust: &Trust, now: i64) -> bool {
        let anonymous = PeerOptions { client_auth: ClientAuth::None, ..self.clone() };
        anonymous.test_as_member(member, own, trust, &RoleStores::default(), now).is_ok()
    }

    /// A trust store that pins each of the others need not have this member's `key`. Theirs have it.
    fn as_others_have(&self, member: &MemberHosts, trust: &Trust, key: &OwnKey) -> Trust {
        let leaf = &key.chain[0];
        let is_pin = |pinned: &Certificate, host: &str| {
            if self.checks_name {
                is_for(pinned, host) && (!pinned.is_ca || leaf.is_self_issued())
            } else {
                !pinned.is_ca || leaf.is_self_issued() && trust.certificates.len() >= member.others.len()
            }
        };

        let mut theirs = trust.clone();
        if member.others.iter().all(|host| trust.certificates.iter().any(|pinned| is_pin(pinned, host))) {
            theirs.certificates.push(leaf.clone());
        }
        theirs
    }
}

#[cfg(test)]
mod tests;
