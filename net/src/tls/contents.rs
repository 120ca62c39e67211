//! What a key or trust store holds, whatever its format, and why it cannot be read.
//!
//! **Not here**: the formats (`jks`, `pem_file`, `pkcs12`), finding out which one a file has (`store`).

use super::certificate::Certificate;
use rustls::pki_types::PrivateKeyDer;

/// The contents of a store, in the order of the file.
#[derive(Debug, Default)]
pub(super) struct Contents {
    pub(super) keys: Vec<PrivateKeyDer<'static>>,
    pub(super) certificates: Vec<Certificate>,
    /// Those that count if the file is used as a trust store.
    pub(super) trusted: Vec<Certificate>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Unreadable {
    /// The store has another password, or needs one.
    Password,
    /// The reason, and what to do if that is not obvious.
    Other(String),
}

impl Unreadable {
    pub(super) fn corrupt() -> Unreadable {
        Unreadable::Other("it is corrupt or truncated".into())
    }
}

pub(super) fn certificate(encoded: &[u8]) -> Result<Certificate, Unreadable> {
    Certificate::parse(encoded).ok_or_else(|| Unreadable::Other("a certificate in it cannot be read".into()))
}
