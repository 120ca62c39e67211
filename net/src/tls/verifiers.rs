//! The certificate verifiers that the TLS library calls to check the peer's certificate: whether it is trusted, whether
//! it is for the right host, and whether the other side has its private key.
//!
//! **Invariants**: the signature of the handshake is checked in every case, so a certificate without its private key is
//! worth nothing; a rejection names the certificate's subject and issuer.
//!
//! **Not here**: who is trusted (`trust`), hostname matching (`hosts`).

use super::certificate::Certificate;
use super::hosts::{Hosts, is_for};
use super::leaf::Leaf;
use super::provider::provider;
use super::trust::{ALGORITHMS, Purpose, Trust};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme};
use std::sync::Arc;

/// Why a certificate is rejected, as one sentence. "It" is the side that has shown it.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Rejection(String);

/// Parses a certificate and applies a check, whose error continues the words "its certificate".
fn check_certificate<T>(
    presented: &CertificateDer<'_>,
    check: impl FnOnce(&Certificate) -> Result<T, String>,
) -> Result<T, Error> {
    let certificate = Certificate::parse(presented).ok_or_else(|| rejection("cannot be read"))?;
    let Certificate { subject, issuer, .. } = &certificate;
    check(&certificate).map_err(|why| rejection(&format!("{why} (subject {subject:.200}; issuer {issuer:.200})")))
}

fn rejection(why: &str) -> Error {
    let rejection = Rejection(format!("its certificate {why}"));
    CertificateError::Other(OtherError(Arc::new(rejection))).into()
}

/// The library's check of a handshake's signature, for one version of TLS.
type SignatureCheck = fn(
    &[u8],
    &CertificateDer<'_>,
    &DigitallySignedStruct,
    &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error>;

/// Checks that the other side has the private key of its certificate.
fn check_signature(
    check: SignatureCheck,
    message: &[u8],
    presented: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    check_certificate(presented, |certificate| {
        let leaf = Leaf::new(certificate, false).ok_or("is not valid DER")?;
        check(message, &leaf.normalized, signed, &provider().signature_verification_algorithms)
            .map_err(|_| format!("has a key that does not verify the handshake signature; {ALGORITHMS}"))
    })
}

/// The part that both of the library's traits have.
macro_rules! signature_checks {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            presented: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            check_signature(verify_tls12_signature, message, presented, signed)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            presented: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            check_signature(verify_tls13_signature, message, presented, signed)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            provider().signature_verification_algorithms.supported_schemes()
        }
    };
}

#[derive(Debug)]
pub(super) struct Clients {
    trust: Trust,
    hints: Vec<DistinguishedName>,
    is_mandatory: bool,
    hosts: Option<Arc<Hosts>>,
}

impl Clients {
    /// If there are `hosts`, the certificate must be for one of them.
    pub(super) fn new(trust: Trust, is_mandatory: bool, hosts: Option<Arc<Hosts>>) -> Clients {
        Clients { hints: trust.hints(), trust, is_mandatory, hosts }
    }
}

impl ClientCertVerifier for Clients {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        presented: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        check_certificate(presented, |certificate| {
            self.trust.verify(certificate, intermediates, Purpose::Client, self.hosts.is_some(), now)?;
            if self.hosts.as_ref().is_some_and(|hosts| !hosts.has_one_with(certificate)) {
                let advice = "add its host to it, or set ssl.quorum.clientHostnameVerification=false";
                return Err(format!("matches none of the members' hosts; {advice}"));
            }
            Ok(ClientCertVerified::assertion())
        })
    }

    signature_checks!();
}

#[derive(Debug)]
pub(super) struct Servers {
    pub(super) trust: Trust,
    /// If the certificate must be for the name or address that was dialled: the key that turns this check off.
    pub(super) name_check: Option<&'static str>,
}

impl ServerCertVerifier for Servers {
    fn verify_server_cert(
        &self,
        presented: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        check_certificate(presented, |certificate| {
            self.trust.verify(certificate, intermediates, Purpose::Server, self.name_check.is_some(), now)?;
            let name = name.to_str();
            if let Some(key) = self.name_check
                && !is_for(certificate, &name)
            {
                let hosts = certificate.hosts().join(", ");
                return Err(format!(
                    "is not valid for name {name:?}, only for [{hosts:.200}]; use one of these, reissue it, or set {key}=false"
                ));
            }
            Ok(ServerCertVerified::assertion())
        })
    }

    signature_checks!();
}
