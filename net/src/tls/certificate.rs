//! Parses the fields of an X.509 certificate that this crate needs.
//!
//! **Invariant**: any bytes can be given to [`Certificate::parse`].
//!
//! **Not here**: whether to trust it (`trust`), the text of its subject (`distinguished_name`).

use super::{der, distinguished_name};
use rustls::pki_types::CertificateDer;
use std::net::IpAddr;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{ExtendedKeyUsage, GeneralName, KeyUsage};
use x509_parser::time::ASN1Time;
use x509_parser::x509::X509Version;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    pub der: CertificateDer<'static>,
    /// Its subject as Java writes it. ACLs and settings name clients by this text.
    pub subject: String,
    /// When it becomes valid, in seconds since 1970.
    pub not_before: i64,
    /// The last second in which it is valid.
    pub not_after: i64,
    /// Its issuer, written in the same way as its subject.
    pub(super) issuer: String,
    /// The encoded elements of the two names.
    pub(super) subject_name: Vec<u8>,
    pub(super) issuer_name: Vec<u8>,
    pub(super) serial: Vec<u8>,
    pub(super) common_name: Option<String>,
    /// The DNS names and IP addresses among its subject alternative names.
    pub(super) alternative_hosts: Vec<String>,
    pub(super) public_key: PublicKey,
    pub(super) usage: Usage,
    /// It says that it is a CA, or is a root of X.509 version 1, which cannot say so.
    pub(super) is_ca: bool,
}

/// What the extensions for key usage allow. A missing extension allows everything, and one that cannot be read nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Usage {
    /// `digitalSignature`.
    pub(super) signs: bool,
    /// `keyCertSign`.
    pub(super) signs_certificates: bool,
    /// `serverAuth`.
    pub(super) server: bool,
    /// `clientAuth`.
    pub(super) client: bool,
}

impl Usage {
    fn of(certificate: &X509Certificate<'_>) -> Usage {
        let has_bit = |bit: fn(&KeyUsage) -> bool| match certificate.key_usage() {
            Ok(Some(usage)) => bit(usage.value),
            Ok(None) => true,
            Err(_) => false,
        };
        let has_purpose = |purpose: fn(&ExtendedKeyUsage<'_>) -> bool| match certificate.extended_key_usage() {
            Ok(Some(usage)) => usage.value.any || purpose(usage.value),
            Ok(None) => true,
            Err(_) => false,
        };

        Usage {
            signs: has_bit(KeyUsage::digital_signature),
            signs_certificates: has_bit(KeyUsage::key_cert_sign),
            server: has_purpose(|listed| listed.server_auth),
            client: has_purpose(|listed| listed.client_auth),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PublicKey {
    /// The content of the `AlgorithmIdentifier`.
    pub(super) algorithm: Vec<u8>,
    pub(super) bits: Vec<u8>,
}

impl PublicKey {
    /// Reads a `SubjectPublicKeyInfo`.
    pub(super) fn parse(info: &[u8]) -> Option<PublicKey> {
        let [algorithm, key]: [der::Element<'_>; 2] = der::sequence(info)?.try_into().ok()?;
        // The first byte counts unused bits, of which keys have none.
        let bits = key.content.get(1..)?.to_vec();
        Some(PublicKey { algorithm: algorithm.content.to_vec(), bits })
    }
}

impl Certificate {
    /// Reads an encoded certificate. `None` if it is not one.
    pub fn parse(encoded: &[u8]) -> Option<Certificate> {
        let (rest, parsed) = x509_parser::parse_x509_certificate(encoded).ok()?;
        if !rest.is_empty() {
            return None;
        }

        let name = |raw: &[u8]| der::split(raw).map(|(name, _)| name.content.to_vec());
        let subject_name = name(parsed.subject().as_raw())?;
        let issuer_name = name(parsed.issuer().as_raw())?;
        let is_version_1 = parsed.version() == X509Version::V1;
        let alternative_hosts = match parsed.subject_alternative_name() {
            Ok(names) => names.iter().flat_map(|names| &names.value.general_names).filter_map(host_of).collect(),
            Err(_) => vec!["?".to_owned()],
        };

        Some(Certificate {
            der: CertificateDer::from(encoded.to_vec()),
            subject: distinguished_name::text(&subject_name)?,
            not_before: parsed.validity().not_before.timestamp(),
            not_after: parsed.validity().not_after.timestamp(),
            common_name: distinguished_name::common_name(&subject_name),
            issuer: distinguished_name::text(&issuer_name)?,
            serial: parsed.raw_serial().to_vec(),
            alternative_hosts,
            public_key: PublicKey::parse(parsed.public_key().raw)?,
            usage: Usage::of(&parsed),
            is_ca: parsed.is_ca() || is_version_1 && subject_name == issuer_name,
            subject_name,
            issuer_name,
        })
    }

    /// The hosts for which it is: those that it lists, or else its common name.
    pub(super) fn hosts(&self) -> Vec<String> {
        if self.alternative_hosts.is_empty() {
            self.common_name.iter().cloned().collect()
        } else {
            self.alternative_hosts.clone()
        }
    }

    /// Returns true if it names the issuer as its subject.
    pub(super) fn is_self_issued(&self) -> bool {
        self.subject_name == self.issuer_name
    }
}

/// The host in a subject alternative name. `None` for other kinds of names.
fn host_of(name: &GeneralName<'_>) -> Option<String> {
    match *name {
        GeneralName::DNSName(name) => Some(name.to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            let v6 = <[u8; 16]>::try_from(bytes).map(IpAddr::from);
            Some(v4.or(v6).map_or_else(|_| "?".to_owned(), |address| address.to_string()))
        }
        // It counts as a host that nobody has, so that the common name does not take its place.
        GeneralName::Invalid(..) => Some("?".to_owned()),
        _ => None,
    }
}

/// The day of a time in seconds since 1970, in UTC.
pub fn date(seconds: i64) -> String {
    ASN1Time::from_timestamp(seconds).map_or_else(|_| "?".into(), |time| time.to_datetime().date().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::samples;

    #[test]
    fn a_certificate_tells_what_is_needed() {
        let bob = samples::bob();
        assert_eq!(bob.subject, "CN=bob,O=Example,C=DE");
        assert_eq!((date(bob.not_before), date(bob.not_after)), ("2026-12-21".into(), "2027-01-20".into()));
        assert!(!bob.is_ca);
        assert!(!bob.is_self_issued());
        assert_eq!(bob.hosts(), ["localhost", "127.0.0.1"]);
        let ca = samples::ca();
        assert!(ca.is_ca);
        assert!(ca.is_self_issued());
        assert_eq!((ca.subject.as_str(), ca.common_name.as_deref()), ("CN=ca", Some("ca")));
        assert_eq!(bob.issuer_name, ca.subject_name);
    }

    #[test]
    fn other_bytes_are_no_certificate() {
        let whole = samples::bob().der.to_vec();
        for end in 0..whole.len() {
            assert_eq!(Certificate::parse(&whole[..end]), None);
        }
        assert_eq!(Certificate::parse(&[&whole[..], b"x"].concat()), None);
        for offset in 0..whole.len() {
            for changed in [0, 0x7f, 0x80, 0xff] {
                let mut other = whole.clone();
                other[offset] = changed;
                let _ = Certificate::parse(&other);
            }
        }
    }
}
