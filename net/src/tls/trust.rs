//! Whose certificates are accepted, on both sides of a connection.
//!
//! A certificate that is itself in the trust store is *pinned*: as in Java, its extensions do not matter. For every
//! other one, webpki builds and validates the path to a CA, from a normalized copy of the leaf (`leaf`). Key usage and
//! revocation, which webpki leaves out or judges differently from Java, are checked on each path that it finds.
//!
//! **Invariant**: only a certificate that says that it is a CA, and whose key may sign certificates, can vouch for
//! others.
//!
//! **Not here**: reading the trust store (`store`), hosts (`hosts`), the proof of the private key (`verifiers`).

use super::TlsError;
use super::certificate::{Certificate, date};
use super::leaf::Leaf;
use super::provider::provider;
use super::revocation::Revocations;
use super::store::StoreFile;
use rustls::DistinguishedName;
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, TrustAnchor, UnixTime};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Arc;
use webpki::{EndEntityCert, ExtendedKeyUsageValidator, KeyPurposeId, KeyPurposeIdIter, VerifiedPath};

/// Upper bound for the names that a server sends so that clients choose a fitting certificate, in bytes. With
/// more than this it sends none, and clients choose among all they have.
const HINTS_MAX: usize = 16 << 10;

/// What a key or a signature must be.
pub(super) const ALGORITHMS: &str =
    "use RSA with at least 2048 bits, EC with P-256, P-384 or P-521, or Ed25519, and SHA-2";

/// The side of a connection on which a certificate is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Server,
    Client,
}

impl Purpose {
    /// Checks the key usage and the extended key usage of a leaf.
    pub(super) fn check(self, leaf: &Certificate) -> Result<(), String> {
        let (name, is_listed) = match self {
            Purpose::Server => ("serverAuth", leaf.usage.server),
            Purpose::Client => ("clientAuth", leaf.usage.client),
        };

        if !leaf.usage.signs {
            return Err("has a keyUsage without digitalSignature; reissue it with that bit".into());
        }
        if !is_listed {
            return Err(format!("has an extendedKeyUsage without {name}; reissue it with that purpose"));
        }
        Ok(())
    }
}

/// webpki applies this to intermediate CAs, too. Unlike its own validator, it accepts `anyExtendedKeyUsage`.
impl ExtendedKeyUsageValidator for Purpose {
    fn validate(&self, listed: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        let oid = [0x2b, 6, 1, 5, 5, 7, 3, if *self == Purpose::Server { 1 } else { 2 }];
        let accepted = [KeyPurposeId::new(&oid), KeyPurposeId::new(&[0x55, 0x1d, 37, 0])];
        let listed = listed.collect::<Result<Vec<_>, _>>()?;
        if listed.is_empty() || listed.iter().any(|purpose| accepted.contains(purpose)) {
            Ok(())
        } else {
            Err(webpki::Error::EmptyEkuExtension)
        }
    }
}

/// The certificates of a trust store, and those that are revoked.
#[derive(Clone, Debug)]
pub(super) struct Trust {
    pub(super) certificates: Vec<Certificate>,
    /// Those that vouch for others.
    anchors: Vec<TrustAnchor<'static>>,
    revoked: Arc<Revocations>,
    /// Those of the certificates that are revoked, or are below others of them that are.
    withdrawn: Vec<Certificate>,
}

impl Trust {
    /// Reads a trust store, and a file with revocation lists. Each CA that has no list there gets a warning.
    pub(super) fn read(
        store: &StoreFile,
        lists: Option<&StoreFile>,
        warnings: &mut Vec<String>,
    ) -> Result<Trust, TlsError> {
        Trust::new(store.read()?.trusted, store, lists, warnings)
    }

    /// The same with the `certificates` that the store has had.
    pub(super) fn new(
        certificates: Vec<Certificate>,
        store: &StoreFile,
        lists: Option<&StoreFile>,
        warnings: &mut Vec<String>,
    ) -> Result<Trust, TlsError> {
        if certificates.is_empty() {
            return Err(store.error("it has no certificate; a trust store holds the trusted CA or peer certificates"));
        }

        let revoked = match lists {
            Some(file) => Revocations::new(&file.read_revoked()?, &certificates).map_err(|why| file.error(why))?,
            None => Revocations::default(),
        };
        let is_revoked = revoked_among(&certificates, &revoked);

        let mut anchors = Vec::new();
        for (ca, is_revoked) in certificates.iter().zip(&is_revoked) {
            if !ca.is_ca || !ca.usage.signs_certificates {
                continue;
            }
            if *is_revoked {
                let why = format!("the CA {} is revoked, and is not trusted; remove it", ca.subject);
                warnings.push(store.error(why).0);
                continue;
            }

            if let Some(file) = lists
                && !revoked.has_list_of(ca)
            {
                let why = format!(
                    "it has no CRL signed by {}, so that CA's certificates are not checked; add one",
                    ca.subject
                );
                warnings.push(file.error(why).0);
            }
            let unusable = |error| store.error(format!("the certificate of {} cannot be used: {error}", ca.subject));
            anchors.push(webpki::anchor_from_trusted_cert(&ca.der).map_err(unusable)?.to_owned());
        }

        let withdrawn = certificates
            .iter()
            .zip(is_revoked)
            .filter(|(_, is_revoked)| *is_revoked)
            .map(|(certificate, _)| certificate.clone())
            .collect();
        Ok(Trust { certificates, anchors, revoked: Arc::new(revoked), withdrawn })
    }

    /// Trusts this one certificate, and nothing that it has signed.
    pub(super) fn only(pinned: &Certificate) -> Trust {
        Trust {
            certificates: vec![pinned.clone()],
            anchors: Vec::new(),
            revoked: Arc::default(),
            withdrawn: Vec::new(),
        }
    }

    /// Checks that a certificate is trusted for this purpose. `is_of_host`: the caller will compare it with a host. The
    /// error is the rest of a sentence that begins with the certificate, and says what to do.
    pub(super) fn verify(
        &self,
        certificate: &Certificate,
        intermediates: &[CertificateDer<'_>],
        purpose: Purpose,
        is_of_host: bool,
        now: UnixTime,
    ) -> Result<(), String> {
        let seconds = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        if seconds > certificate.not_after {
            return Err(format!("expired on {}; renew it", date(certificate.not_after)));
        }
        if seconds < certificate.not_before {
            return Err(format!("is not valid before {}; check both clocks", date(certificate.not_before)));
        }

        if self.certificates.contains(certificate) {
            return if self.withdrawn.contains(certificate) { Err("is revoked".into()) } else { Ok(()) };
        }

        let leaf = Leaf::new(certificate, is_of_host).ok_or("is not valid DER")?;
        let parsed = EndEntityCert::try_from(&leaf.normalized).map_err(|error| explain(&error))?;
        let all = provider().signature_verification_algorithms.all;
        let verifiers: Vec<_> = all.iter().map(|algorithm| leaf.verifier(*algorithm)).collect();
        let algorithms: Vec<&dyn SignatureVerificationAlgorithm> =
            verifiers.iter().map(|verifier| verifier as _).collect();

        let objection = Cell::new(None);
        let check = |path: &VerifiedPath<'_>| {
            if let Err(why) = self.check_path(certificate, path) {
                objection.set(Some(why));
                return Err(webpki::Error::CertRevoked);
            }
            Ok(())
        };

        purpose.check(certificate)?;
        let path = parsed.verify_for_usage(&algorithms, &self.anchors, intermediates, now, purpose, None, Some(&check));
        path.map(drop).map_err(|error| objection.take().unwrap_or_else(|| explain(&error)))
    }

    /// Checks the key usage of the intermediate CAs, and that nothing on the path is revoked.
    fn check_path(&self, leaf: &Certificate, path: &VerifiedPath<'_>) -> Result<(), String> {
        let unreadable = "has an issuer whose certificate cannot be read";
        let issuers = path.intermediate_certificates().map(|issuer| Certificate::parse(&issuer.der()));
        let issuers: Vec<Certificate> = issuers.collect::<Option<_>>().ok_or(unreadable)?;
        if let Some(ca) = issuers.iter().find(|ca| !ca.usage.signs_certificates) {
            return Err(format!("chains to the CA {}, whose keyUsage lacks keyCertSign; reissue that CA", ca.subject));
        }

        if self.revoked.contains(leaf) {
            return Err("is revoked".into());
        }
        if let Some(ca) = issuers.iter().find(|ca| self.revoked.contains(ca)) {
            return Err(format!("chains to the CA {}, which is revoked", ca.subject));
        }
        Ok(())
    }

    /// The names by which a client finds a certificate that this side accepts.
    pub(super) fn hints(&self) -> Vec<DistinguishedName> {
        let mut names: Vec<&[u8]> = Vec::new();
        for certificate in &self.certificates {
            let name = if certificate.is_ca { &certificate.subject_name } else { &certificate.issuer_name };
            if !names.contains(&name.as_slice()) {
                names.push(name);
            }
        }

        if names.iter().map(|name| name.len()).sum::<usize>() > HINTS_MAX {
            names.clear();
        }
        names.into_iter().map(DistinguishedName::in_sequence).collect()
    }
}

/// Says for each certificate of a trust store whether it is revoked, or all of its issuers in the store are.
fn revoked_among(certificates: &[Certificate], revoked: &Revocations) -> Vec<bool> {
    // A root does not revoke itself. It may have given its own serial number to another certificate, too.
    let is_root = |certificate: &Certificate| certificate.is_ca && certificate.is_self_issued();
    let mut marks: Vec<bool> =
        certificates.iter().map(|certificate| !is_root(certificate) && revoked.contains(certificate)).collect();

    while marks.contains(&true) {
        let mut revoked_names = BTreeSet::new();
        let mut valid_names = BTreeSet::new();
        for (certificate, is_revoked) in certificates.iter().zip(&marks) {
            let names = if *is_revoked { &mut revoked_names } else { &mut valid_names };
            names.insert(&certificate.subject_name);
        }

        let mut has_changed = false;
        for (certificate, is_revoked) in certificates.iter().zip(&mut marks) {
            let issuer = &certificate.issuer_name;
            if !*is_revoked && revoked_names.contains(issuer) && !valid_names.contains(issuer) {
                *is_revoked = true;
                has_changed = true;
            }
        }
        if !has_changed {
            break;
        }
    }
    marks
}

/// An error of webpki as the rest of a sentence that begins with the certificate.
fn explain(error: &webpki::Error) -> String {
    use webpki::Error;
    let text = match error {
        Error::UnknownIssuer => {
            "is not signed by any CA in the trust store; add its CA there, or the certificate itself"
        }
        Error::InvalidSignatureForPublicKey => {
            "has a signature that does not verify against the trusted CA with its issuer's name; add the right CA to \
             the trust store, and check that an RSA key has at least 2048 bits"
        }
        Error::CertExpired { .. } | Error::CertNotValidYet { .. } => {
            "chains to an intermediate CA that is expired or not yet valid; renew that CA"
        }
        Error::NameConstraintViolation | Error::MalformedDnsIdentifier => {
            "has a name that the name constraints of its CA do not permit; only constraints on DNS names and IP addresses can be met"
        }
        Error::EndEntityUsedAsCa | Error::PathLenConstraintViolated => {
            "is signed by a certificate that is not allowed to act as its CA; check the basicConstraints of its \
             issuers"
        }
        Error::EmptyEkuExtension => {
            "chains to a CA whose extendedKeyUsage excludes this use; reissue it from another CA"
        }
        Error::UnsupportedSignatureAlgorithmContext(_) | Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            return format!("is signed with an algorithm that is not supported; {ALGORITHMS}");
        }
        other => return format!("cannot be used ({other}); reissue it"),
    };
    text.into()
}

#[cfg(test)]
mod tests;
