//! The TLS versions and cipher suites that this side offers.
//!
//! **Invariant**: names that the TLS library does not know are returned, so that the caller can report them.

use super::provider::provider;
use rustls::crypto::CryptoProvider;
use rustls::version::{TLS12, TLS13};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};

/// The versions by the names that Java has for them.
static VERSIONS: [(&str, &SupportedProtocolVersion); 2] = [("TLSv1.3", &TLS13), ("TLSv1.2", &TLS12)];

/// Versions and cipher suites. By default everything that the TLS library has: TLS 1.3 and 1.2, with the cipher
/// suites that are considered safe.
#[derive(Clone, Debug)]
pub struct Offer {
    versions: Vec<&'static SupportedProtocolVersion>,
    suites: Vec<SupportedCipherSuite>,
}

impl Default for Offer {
    fn default() -> Offer {
        Offer { versions: VERSIONS.map(|(_, version)| version).to_vec(), suites: provider().cipher_suites }
    }
}

impl Offer {
    /// Offers only the versions of a list with commas. Returns the names that are not known.
    pub fn set_versions<'a>(&mut self, names: &'a str) -> Vec<&'a str> {
        let (versions, unknown) = select(names, |name| {
            VERSIONS.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, version)| *version)
        });
        self.versions = versions;
        unknown
    }

    /// Offers only the cipher suites of a list with commas. Returns the names that are not known.
    pub fn set_suites<'a>(&mut self, names: &'a str) -> Vec<&'a str> {
        let all = provider().cipher_suites;
        let (suites, unknown) = select(names, |name| all.iter().find(|suite| java_name(suite) == name).copied());
        self.suites = suites;
        unknown
    }

    /// Returns false if no connection can be made with this offer.
    pub fn is_usable(&self) -> bool {
        self.suites.iter().any(|suite| self.versions.contains(&suite.version()))
    }

    pub(super) fn versions(&self) -> &[&'static SupportedProtocolVersion] {
        &self.versions
    }

    pub(super) fn provider(&self) -> CryptoProvider {
        CryptoProvider { cipher_suites: self.suites.clone(), ..provider() }
    }
}

/// Splits a list into what is found and the names that are not.
fn select<T>(names: &str, find: impl Fn(&str) -> Option<T>) -> (Vec<T>, Vec<&str>) {
    let mut found = Vec::new();
    let mut unknown = Vec::new();
    for name in names.split(',').map(str::trim).filter(|name| !name.is_empty()) {
        match find(name) {
            Some(known) => found.push(known),
            None => unknown.push(name),
        }
    }
    (found, unknown)
}

/// The name that Java has for a cipher suite, which is the registered one.
fn java_name(suite: &SupportedCipherSuite) -> String {
    suite.suite().as_str().unwrap_or_default().replacen("TLS13_", "TLS_", 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_and_suites_have_the_names_of_java() {
        let mut offer = Offer::default();
        assert_eq!((offer.versions.len(), offer.suites.len()), (2, 9));
        assert_eq!(offer.set_versions("TLSv1.1, tlsv1.2"), ["TLSv1.1"]);
        assert_eq!(offer.versions, [&TLS12]);
        let names = "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA,TLS_AES_256_GCM_SHA384";
        assert_eq!(offer.set_suites(names), ["TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA"]);
        assert_eq!(offer.suites.len(), 2);
        assert!(offer.is_usable());
        assert!(offer.set_suites("TLS_AES_256_GCM_SHA384").is_empty());
        assert!(!offer.is_usable());
        assert!(offer.set_versions("").is_empty());
        assert!(!offer.is_usable());
    }
}
