//! Reads PEM files: certificates, private keys in all usual forms, and certificate revocation lists (CRLs).
//!
//! **Invariant**: a file that was written only in part is an error, not a shorter list.

use super::contents::{Contents, Unreadable, certificate};
use super::pkcs12;
use pem::Pem;
use rustls::pki_types::{CertificateRevocationListDer, PrivatePkcs1KeyDer, PrivatePkcs8KeyDer, PrivateSec1KeyDer};

/// The start of each part.
pub(super) const BEGIN: &[u8] = b"-----BEGIN ";

/// Reads a key or trust store. Parts of other kinds are ignored.
pub(super) fn read(file: &[u8], password: Option<&str>) -> Result<Contents, Unreadable> {
    let mut contents = Contents::default();
    for part in parts(file)? {
        let is_encrypted = part.headers().get("Proc-Type").is_some();
        let encoded = part.contents().to_vec();
        match part.tag() {
            "CERTIFICATE" => contents.certificates.push(certificate(&encoded)?),
            "RSA PRIVATE KEY" | "EC PRIVATE KEY" if is_encrypted => {
                let why = "its key is encrypted in a way that is not supported; convert it with `openssl pkcs8 -topk8`";
                return Err(Unreadable::Other(why.into()));
            }
            "PRIVATE KEY" => contents.keys.push(PrivatePkcs8KeyDer::from(encoded).into()),
            "RSA PRIVATE KEY" => contents.keys.push(PrivatePkcs1KeyDer::from(encoded).into()),
            "EC PRIVATE KEY" => contents.keys.push(PrivateSec1KeyDer::from(encoded).into()),
            "ENCRYPTED PRIVATE KEY" => {
                let key = pkcs12::open_key(&encoded, password.ok_or(Unreadable::Password)?)?;
                contents.keys.push(key.into());
            }
            _ => {}
        }
    }

    contents.trusted = contents.certificates.clone();
    Ok(contents)
}

/// Reads lists of revoked certificates.
pub(super) fn read_revoked(file: &[u8]) -> Result<Vec<CertificateRevocationListDer<'static>>, Unreadable> {
    let lists = parts(file)?.into_iter().filter(|part| part.tag() == "X509 CRL");
    Ok(lists.map(|part| part.into_contents().into()).collect())
}

fn parts(file: &[u8]) -> Result<Vec<Pem>, Unreadable> {
    let parts = pem::parse_many(file).map_err(|error| Unreadable::Other(format!("it is corrupt: {error}")))?;
    // The parser ends at a part without an end.
    let begun = file.windows(BEGIN.len()).filter(|bytes| *bytes == BEGIN).count();
    if parts.len() == begun { Ok(parts) } else { Err(Unreadable::corrupt()) }
}
