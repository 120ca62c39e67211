//! Hostname verification: the hosts for which a certificate is valid, and the hosts of an ensemble.
//!
//! **Not here**: whether a certificate is trusted (`trust`).

use super::certificate::Certificate;
use super::leaf::Leaf;
use rustls::client::verify_server_name;
use rustls::pki_types::ServerName;
use rustls::server::ParsedCertificate;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The hosts of an ensemble. Whoever connects must prove to be one of them.
///
/// Which one it is does not matter. Its address would tell, but not reliably: containers and gateways change it, and
/// whoever has an address decides which name the DNS gives for it. So the DNS is never queried.
#[derive(Debug, Default)]
pub struct Hosts(Mutex<Vec<String>>);

impl Hosts {
    /// The hosts as the configuration names them, IPv6 without brackets.
    pub fn new(hosts: impl IntoIterator<Item = String>) -> Hosts {
        Hosts(Mutex::new(hosts.into_iter().collect()))
    }

    /// The members are others now. This counts from the next connection on.
    pub fn replace(&self, hosts: impl IntoIterator<Item = String>) {
        *self.lock() = hosts.into_iter().collect();
    }

    pub fn contains(&self, host: &str) -> bool {
        self.lock().iter().any(|known| known.eq_ignore_ascii_case(host))
    }

    /// Returns true if the certificate is for one of these hosts.
    pub(super) fn has_one_with(&self, certificate: &Certificate) -> bool {
        self.all().iter().any(|host| is_for(certificate, host))
    }

    pub fn all(&self) -> Vec<String> {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, Vec<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns true if a certificate is for a name or address. As in Java, the common name counts if the certificate lists
/// no hosts. The name constraints of its CAs apply to that, too (`leaf`).
pub(super) fn is_for(certificate: &Certificate, host: &str) -> bool {
    let Ok(name) = ServerName::try_from(host) else { return false };
    match &certificate.common_name {
        Some(common) if certificate.alternative_hosts.is_empty() => matches_common_name(common, &name),
        _ => matches_alternative_name(certificate, &name),
    }
}

fn matches_alternative_name(certificate: &Certificate, name: &ServerName<'_>) -> bool {
    // The normalized copy lists the common name, too, if there is no host of its kind.
    let has_kind = |listed: &String| listed.parse::<IpAddr>().is_ok() == matches!(name, ServerName::IpAddress(_));
    if !certificate.alternative_hosts.iter().any(has_kind) {
        return false;
    }

    let Some(leaf) = Leaf::new(certificate, true) else { return false };
    ParsedCertificate::try_from(&leaf.normalized).is_ok_and(|parsed| verify_server_name(&parsed, name).is_ok())
}

fn matches_common_name(common: &str, name: &ServerName<'_>) -> bool {
    let text = name.to_str();
    if common.eq_ignore_ascii_case(&text) {
        return true;
    }

    // A wildcard stands for the first label of a name, never for a part of an address.
    let Some(wildcard_domain) = common.strip_prefix("*.") else { return false };
    let Some((_, domain)) = text.split_once('.') else { return false };
    matches!(name, ServerName::DnsName(_)) && wildcard_domain.eq_ignore_ascii_case(domain)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::samples::bob;

    #[test]
    fn one_host_of_an_ensemble_is_enough() {
        let hosts = Hosts::new(["zk1.example.com".to_owned(), "not a host".to_owned()]);
        assert!(hosts.contains("ZK1.example.com"));
        assert!(!hosts.contains("zk2.example.com"));
        // It is for localhost and 127.0.0.1.
        let certificate = bob();
        assert!(!hosts.has_one_with(&certificate));
        hosts.replace(["zk1.example.com".to_owned(), "127.0.0.1".to_owned()]);
        assert!(hosts.has_one_with(&certificate));
        assert!(!hosts.contains("not a host"));
    }
}
