//! Lets the path validator, webpki, handle leaf certificates that Java accepts but that webpki would reject or not
//! check strictly enough.
//!
//! The validator gets a *normalized* copy of the leaf:
//!
//! - it has X.509 version 3, because `openssl x509 -req` makes version 1;
//! - it has no basic constraints, because `openssl req -x509` writes `CA:TRUE`, and no policies, which nobody
//!   evaluates;
//! - a common name that looks like a host is among its alternative names. The CAs' name constraints then apply to it,
//!   as in Java. So do those on e-mail addresses if its subject has one.
//!
//! **Invariants**: the issuer's signature is verified over the original bytes; the copy has the key, names, dates and
//! all other extensions of the original; the copy is no CA, so it cannot appear higher in a path.
//!
//! **Not here**: the validation (`trust`).

use super::certificate::Certificate;
use super::der::{self, Element, OCTET_STRING, SEQUENCE, TAGGED, element};
use rustls::pki_types::{AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm};
use std::net::IpAddr;

const VERSION_3: &[u8] = &[TAGGED[0], 3, 2, 1, 2];
/// `[3]` around the extensions.
const EXTENSIONS: u8 = 0xa3;
/// The encoded OIDs of extensions.
const ALTERNATIVE_NAMES: &[u8] = &[6, 3, 0x55, 0x1d, 17];
const BASIC_CONSTRAINTS: &[u8] = &[6, 3, 0x55, 0x1d, 19];
const POLICIES: &[u8] = &[6, 3, 0x55, 0x1d, 32];
/// The tags of three kinds of alternative names.
const EMAIL: u8 = 0x81;
const DNS_NAME: u8 = 0x82;
const IP_ADDRESS: u8 = 0x87;

/// How an e-mail address begins in the text of a subject.
const EMAIL_ATTRIBUTE: &str = "1.2.840.113549.1.9.1=";

/// The normalized copy of a leaf certificate.
#[derive(Debug)]
pub(super) struct Leaf<'a> {
    pub(super) normalized: CertificateDer<'static>,
    /// The signed part of the copy.
    body: Vec<u8>,
    /// The signed part of the original.
    original_body: &'a [u8],
}

impl<'a> Leaf<'a> {
    /// `is_of_host`: the common name may be compared with a host. `None` if the certificate is not DER.
    pub(super) fn new(original: &'a Certificate, is_of_host: bool) -> Option<Leaf<'a>> {
        let [signed, algorithm, signature]: [Element<'_>; 3] = der::sequence(&original.der)?.try_into().ok()?;
        let mut fields = der::sequence(signed.whole)?;
        if fields.first()?.tag == TAGGED[0] {
            fields.remove(0);
        }
        let listed = match fields.pop_if(|field| field.tag == EXTENSIONS) {
            Some(field) => der::sequence(field.content)?,
            None => Vec::new(),
        };

        let host = original.common_name.as_deref().and_then(|name| as_host(name, is_of_host));
        // The validator refuses any address below such constraints, so its text does not matter.
        let email = original.subject.contains(EMAIL_ATTRIBUTE).then(|| element(EMAIL, &[b"@"]));
        let extensions = extensions(&listed, host, email)?;
        let extensions = (!extensions.is_empty()).then(|| element(EXTENSIONS, &[&element(SEQUENCE, &[&extensions])]));

        let fields = fields.iter().map(|field| field.whole);
        let parts: Vec<&[u8]> = [VERSION_3].into_iter().chain(fields).chain(extensions.as_deref()).collect();
        let body = element(SEQUENCE, &parts);
        let normalized = element(SEQUENCE, &[&body, algorithm.whole, signature.whole]).into();
        Some(Leaf { normalized, body, original_body: signed.whole })
    }

    /// A signature algorithm that verifies the original when it is asked for the copy.
    pub(super) fn verifier(&'a self, algorithm: &'static dyn SignatureVerificationAlgorithm) -> OverOriginal<'a> {
        OverOriginal { leaf: self, algorithm }
    }
}

/// A common name as an encoded alternative name. `None` if it is no host's for Java. With `is_of_host`, it is one
/// whenever it could match a host here, which includes wildcards and underscores.
fn as_host(name: &str, is_of_host: bool) -> Option<Vec<u8>> {
    let consists_of = |text: &str, more: &[u8]| {
        !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || more.contains(&byte))
    };
    let is_dns_name = if is_of_host {
        consists_of(name, b".-_*")
    } else {
        name.split('.').all(|label| consists_of(label, b"-") && !label.starts_with('-'))
    };

    match name.parse() {
        Ok(IpAddr::V4(address)) => Some(element(IP_ADDRESS, &[&address.octets()])),
        Ok(IpAddr::V6(address)) => Some(element(IP_ADDRESS, &[&address.octets()])),
        Err(_) => is_dns_name.then(|| element(DNS_NAME, &[name.as_bytes()])),
    }
}

/// The encoded extensions of the copy. `host` is added unless there is an alternative name of its kind, and `email`
/// unless there is any.
fn extensions(listed: &[Element<'_>], mut host: Option<Vec<u8>>, mut email: Option<Vec<u8>>) -> Option<Vec<u8>> {
    let with_names =
        |names: &[&[u8]]| element(SEQUENCE, &[ALTERNATIVE_NAMES, &element(OCTET_STRING, &[&element(SEQUENCE, names)])]);

    let mut copied = Vec::new();
    for extension in listed {
        let parts = der::sequence(extension.whole)?;
        match parts.first()?.whole {
            BASIC_CONSTRAINTS | POLICIES => {}
            ALTERNATIVE_NAMES => {
                email = None;
                let names = der::sequence(parts.last()?.content)?;
                let host = host.take().filter(|host| names.iter().all(|name| name.tag != host[0]));
                let names: Vec<&[u8]> = names.iter().map(|name| name.whole).chain(host.as_deref()).collect();
                copied.extend(with_names(&names));
            }
            _ => copied.extend(extension.whole),
        }
    }

    let added: Vec<&[u8]> = host.iter().chain(&email).map(Vec::as_slice).collect();
    if !added.is_empty() {
        copied.extend(with_names(&added));
    }
    Some(copied)
}

/// See [`Leaf::verifier`].
#[derive(Debug)]
pub(super) struct OverOriginal<'a> {
    leaf: &'a Leaf<'a>,
    algorithm: &'static dyn SignatureVerificationAlgorithm,
}

impl SignatureVerificationAlgorithm for OverOriginal<'_> {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let message = if message == self.leaf.body { self.leaf.original_body } else { message };
        self.algorithm.verify_signature(key, message, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}
