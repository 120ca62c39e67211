//! Reads PKCS12 stores, old and new, and private keys that are encrypted in the same ways.
//!
//! **Not here**: which certificate belongs to a key (`own_key`).

use super::contents::{Contents, Unreadable, certificate};
use super::der::{OCTET_STRING, SEQUENCE, TAGGED, element};
use p12_keystore::Pkcs12Archive;
use p12_keystore::error::Error;
use rustls::pki_types::PrivatePkcs8KeyDer;

/// The encoded OIDs of plain data and of a bag with an encrypted key.
const DATA: &[u8] = &[6, 9, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 7, 1];
const ENCRYPTED_KEY: &[u8] = &[6, 11, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 12, 10, 1, 2];

pub(super) fn read(file: &[u8], password: &str) -> Result<Contents, Unreadable> {
    let archive = Pkcs12Archive::from_pkcs12(file, password).map_err(unreadable)?;
    let mut contents = Contents::default();
    for bag in &archive.certs {
        let certificate = certificate(bag.cert.as_der())?;
        let id = bag.local_key_id.as_ref();
        let has_key = archive.keys.iter().any(|key| id.is_some() && key.local_key_id.as_ref().map(|id| &id.0) == id);
        // Java trusts only certificates with an attribute of its own, which other programs do not write. A store
        // without keys can only be meant as a trust store.
        if archive.keys.is_empty() || bag.trusted || has_key {
            contents.trusted.push(certificate.clone());
        }
        contents.certificates.push(certificate);
    }

    let keys = archive.keys.iter().map(|bag| PrivatePkcs8KeyDer::from(bag.key.as_der().to_vec()).into());
    contents.keys.extend(keys);
    Ok(contents)
}

/// Decrypts an `EncryptedPrivateKeyInfo`.
pub(super) fn open_key(info: &[u8], password: &str) -> Result<PrivatePkcs8KeyDer<'static>, Unreadable> {
    // A store without a checksum that holds nothing but this key.
    let within = |id: &[u8], value: &[u8]| element(SEQUENCE, &[id, &element(TAGGED[0], &[value])]);
    let list = |only: &[u8]| element(OCTET_STRING, &[&element(SEQUENCE, &[only])]);
    let safe = within(DATA, &list(&within(ENCRYPTED_KEY, info)));
    let store = element(SEQUENCE, &[&[2, 1, 3], &within(DATA, &list(&safe))]);

    let archive = Pkcs12Archive::from_pkcs12(&store, password).map_err(unreadable)?;
    let key = archive.keys.first().ok_or_else(Unreadable::corrupt)?;
    Ok(PrivatePkcs8KeyDer::from(key.key.as_der().to_vec()))
}

fn unreadable(error: Error) -> Unreadable {
    match error {
        Error::MacError(_) | Error::UnpadError | Error::Pkcs5Error(_) | Error::InvalidPrivateKey => {
            Unreadable::Password
        }
        Error::DerError(_) | Error::X509Error(_) | Error::InvalidLength => Unreadable::corrupt(),
        other => Unreadable::Other(format!("it cannot be read ({other}); write it again with a current `keytool`")),
    }
}
