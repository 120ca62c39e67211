//! TLS settings that name files, and the configuration loaded from them. A running server reloads them when the files
//! change.
//!
//! **Not here**: when that happens (the caller).

use super::TlsError;
use super::certificate::Certificate;
use super::hosts::is_for;
use super::own_key::{OwnKey, last_second};
use super::self_test::unix_time;
use super::store::StoreFile;
use super::trust::{Purpose, Trust};
use std::path::Path;

/// What the TLS library needs, and whose certificate it shows.
#[derive(Clone, Debug)]
pub struct Loaded<C> {
    /// For the TLS library.
    pub config: C,
    /// Whose certificate this side shows.
    pub subject: String,
    /// The last second in which the certificate and those of its issuers are valid, since 1970.
    pub not_after: i64,
    /// What the operator should know about the files, one line each.
    pub warnings: Vec<String>,
    key_store: StoreFile,
    pub(super) own: OwnKey,
    /// The certificates of the trust store. Empty if it is not used.
    pub(super) trust_store: Vec<Certificate>,
    pub(super) roles: RoleStores,
    /// Whether this side's own trust store accepts the certificate as a server's, and why not.
    trusted: Result<(), String>,
}

/// The contents of a member's separate stores, for certificates that allow only one use.
#[derive(Clone, Debug, Default)]
pub(super) struct RoleStores {
    pub(super) client_key: Option<OwnKey>,
    pub(super) server_trust: Option<Trust>,
}

impl<C> Loaded<C> {
    pub(super) fn new(
        config: C,
        key_store: &StoreFile,
        own: &OwnKey,
        trust: Option<&Trust>,
        warnings: Vec<String>,
        now: i64,
    ) -> Loaded<C> {
        let certificate = &own.chain[0];
        let issuers: Vec<_> = own.chain[1..].iter().map(|issuer| issuer.der.clone()).collect();
        let trusted =
            trust.map_or(Ok(()), |trust| trust.verify(certificate, &issuers, Purpose::Server, false, unix_time(now)));
        let trust_store = trust.map_or(Vec::new(), |trust| trust.certificates.clone());

        Loaded {
            config,
            subject: certificate.subject.clone(),
            not_after: last_second(&own.chain),
            warnings,
            key_store: key_store.clone(),
            own: own.clone(),
            trust_store,
            roles: RoleStores::default(),
            trusted,
        }
    }

    /// Of two certificates, it reports the one that expires first.
    pub(super) fn with_roles(mut self, roles: RoleStores) -> Loaded<C> {
        if let Some(key) = &roles.client_key
            && last_second(&key.chain) < self.not_after
        {
            self.subject = key.chain[0].subject.clone();
            self.not_after = last_second(&key.chain);
        }
        Loaded { roles, ..self }
    }

    /// Checks that a renewed certificate may replace the one in use. Nobody here knows which CAs others trust, or which
    /// names they dial. But they accept the old certificate, so the new one must share a host with it, and must be
    /// trusted if that was.
    pub fn may_replace(&self, old: &Loaded<C>) -> Result<(), TlsError> {
        let certificate = &self.own.chain[0];
        let old_certificate = &old.own.chain[0];
        if certificate == old_certificate {
            return Ok(());
        }

        let hosts = certificate.hosts();
        let old_hosts = old_certificate.hosts();
        let shares_a_host = old_certificate.alternative_hosts.is_empty()
            || old_hosts.iter().any(|host| hosts.contains(host) || is_for(certificate, host))
            || hosts.iter().any(|host| is_for(old_certificate, host));

        let why = match (&self.trusted, &old.trusted) {
            (Err(why), Ok(())) => why.clone(),
            _ if !shares_a_host => format!("matches none of the old certificate's hosts ({})", old_hosts.join(", ")),
            _ => return Ok(()),
        };
        let message =
            format!("the new certificate of {} {why}; if that is intended, restart the server", certificate.subject);
        Err(self.key_store.error(message))
    }
}

/// Settings that name key stores and trust stores.
pub trait Stores {
    /// What the TLS library needs.
    type Config;

    /// The files that are read. When one of them changes, all should be loaded again.
    fn files(&self) -> Vec<&Path>;

    /// Reads all files. `now` is in seconds since 1970. Fails if others would reject the certificate.
    fn load(&self, now: i64) -> Result<Loaded<Self::Config>, TlsError>;

    /// Reads only the revocation lists, and keeps the key and the trust store of `old`. A revocation thus counts even
    /// while the other files are rejected. `None` if there are no lists, or they cannot be used.
    fn load_revocations(&self, _old: &Loaded<Self::Config>, _now: i64) -> Option<Loaded<Self::Config>> {
        None
    }
}
