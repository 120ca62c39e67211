//! Certificate revocation lists (CRLs) from a file.
//!
//! The file is configuration, like the trust store, and a list can only take rights away. So every list counts,
//! whatever its age, its version or its place in the file. As in RFC 5280, a CA is known by its name, so its lists
//! survive a change of its key. A signature only decides whether the operator is warned that a CA has no list.
//!
//! **Invariant**: a certificate is revoked if any list of its issuer names it. Otherwise the lists change nothing for
//! it.
//!
//! **Not here**: reading the file (`store`), which certificates are looked up (`trust`).

use super::certificate::{Certificate, PublicKey};
use super::provider::provider;
use super::{der, distinguished_name};
use rustls::pki_types::CertificateRevocationListDer;
use std::collections::BTreeSet;
use x509_parser::oid_registry::OID_X509_EXT_ISSUER;
use x509_parser::x509::ReasonCode;

#[derive(Debug, Default)]
pub(super) struct Revocations(Vec<List>);

#[derive(Debug)]
struct List {
    /// The issuer's name as text in lower case, because a CA may encode it differently in lists and in certificates.
    issuer: String,
    /// The key in the trust store that has signed it.
    key: Option<PublicKey>,
    /// Serial numbers without leading zeros.
    serials: BTreeSet<Vec<u8>>,
}

impl Revocations {
    /// Parses the lists. `trusted` are the certificates of the trust store.
    pub(super) fn new(
        lists: &[CertificateRevocationListDer<'_>],
        trusted: &[Certificate],
    ) -> Result<Revocations, String> {
        lists.iter().map(|list| List::parse(list, trusted)).collect::<Result<_, _>>().map(Revocations)
    }

    pub(super) fn contains(&self, certificate: &Certificate) -> bool {
        let issuer = certificate.issuer.to_lowercase();
        self.0.iter().any(|list| list.issuer == issuer && list.serials.contains(without_zeros(&certificate.serial)))
    }

    /// Returns true if this CA has signed one of the lists.
    pub(super) fn has_list_of(&self, ca: &Certificate) -> bool {
        self.0.iter().any(|list| list.issuer == ca.subject.to_lowercase() && list.key.as_ref() == Some(&ca.public_key))
    }
}

impl List {
    fn parse(encoded: &[u8], trusted: &[Certificate]) -> Result<List, String> {
        let corrupt = || "a CRL in it is corrupt; write it again, as PEM or as one DER file".to_owned();
        let Ok(([], list)) = x509_parser::parse_x509_crl(encoded) else { return Err(corrupt()) };
        let name = der::split(list.issuer().as_raw()).and_then(|(name, _)| distinguished_name::text(name.content));
        let name = name.ok_or_else(corrupt)?;

        let mut serials = BTreeSet::new();
        for entry in list.iter_revoked_certificates() {
            if entry.find_extension(&OID_X509_EXT_ISSUER).is_some() {
                return Err(format!("the CRL of {name} is indirect, which is not supported; use each CA's own CRL"));
            }
            if entry.reason_code().is_none_or(|(_, reason)| reason != ReasonCode::RemoveFromCRL) {
                serials.insert(without_zeros(entry.raw_serial()).to_vec());
            }
        }

        let issuer = name.to_lowercase();
        let mut named = trusted.iter().filter(|ca| ca.subject.to_lowercase() == issuer);
        let key = named.find(|ca| has_signed(&ca.public_key, encoded)).map(|ca| ca.public_key.clone());
        Ok(List { issuer, key, serials })
    }
}

fn without_zeros(serial: &[u8]) -> &[u8] {
    &serial[serial.iter().take_while(|byte| **byte == 0).count()..]
}

fn has_signed(key: &PublicKey, list: &[u8]) -> bool {
    let Some(Ok([body, algorithm, signature])) = der::sequence(list).map(<[der::Element<'_>; 3]>::try_from) else {
        return false;
    };
    // The first byte counts unused bits, of which signatures have none.
    let signature = signature.content.get(1..).unwrap_or_default();
    provider().signature_verification_algorithms.all.iter().any(|known| {
        *known.signature_alg_id() == *algorithm.content
            && *known.public_key_alg_id() == *key.algorithm
            && known.verify_signature(&key.bits, body.whole, signature).is_ok()
    })
}
