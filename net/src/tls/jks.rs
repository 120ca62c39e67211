//! Reads the key stores of Java before version 9 (type `JKS`).
//!
//! **Invariant**: any bytes are accepted. Memory is bounded by the size of the file.
//!
//! **Not here**: PKCS12, which most files named `.jks` are (`pkcs12`).

use super::contents::{Contents, Unreadable, certificate};
use super::der;
use rustls::pki_types::PrivatePkcs8KeyDer;
use sha1::{Digest, Sha1};

/// The first bytes of a file.
pub(super) const MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
/// A part of the hash over the whole file.
const PEPPER: &[u8] = b"Mighty Aphrodite";
const HASH: usize = 20;

const PRIVATE_KEY: u32 = 1;
const TRUSTED: u32 = 2;

/// Reads a file. Without a password, keys cannot be read, and nobody notices if the file was changed.
pub(super) fn read(file: &[u8], password: Option<&str>) -> Result<Contents, Unreadable> {
    let password: Option<Vec<u8>> = password.map(|text| text.encode_utf16().flat_map(u16::to_be_bytes).collect());
    let (body, expected) = file.split_last_chunk::<HASH>().ok_or_else(Unreadable::corrupt)?;
    if password.as_ref().is_some_and(|password| hash(&[password, PEPPER, body]) != *expected) {
        return Err(Unreadable::Password);
    }

    let mut fields = Fields(&body[MAGIC.len().min(body.len())..]);
    let has_types = fields.number()? > 1;
    let mut contents = Contents::default();
    for _ in 0..fields.number()? {
        let kind = fields.number()?;
        fields.text()?;
        fields.take(8)?; // the time at which the entry was made

        match kind {
            PRIVATE_KEY => {
                let password = password.as_ref().ok_or(Unreadable::Password)?;
                let key = open_key(fields.sized()?, password).ok_or_else(|| {
                    let why =
                        "the key password differs from the store password; make them equal with `keytool -keypasswd`";
                    Unreadable::Other(why.into())
                })?;
                contents.keys.push(PrivatePkcs8KeyDer::from(key).into());

                for index in 0..fields.number()? {
                    let certificate = certificate(fields.certificate(has_types)?)?;
                    // A key's own certificate counts as trusted, those of its issuers do not.
                    if index == 0 {
                        contents.trusted.push(certificate.clone());
                    }
                    contents.certificates.push(certificate);
                }
            }
            TRUSTED => {
                let certificate = certificate(fields.certificate(has_types)?)?;
                contents.trusted.push(certificate.clone());
                contents.certificates.push(certificate);
            }
            _ => return Err(Unreadable::corrupt()),
        }
    }
    Ok(contents)
}

/// Decrypts a private key. `None` if the password is wrong.
fn open_key(info: &[u8], password: &[u8]) -> Option<Vec<u8>> {
    let [_, protected]: [der::Element<'_>; 2] = der::sequence(info)?.try_into().ok()?;
    let (salt, rest) = protected.content.split_first_chunk::<HASH>()?;
    let (body, expected) = rest.split_last_chunk::<HASH>()?;

    let mut key = Vec::with_capacity(body.len());
    let mut stream = hash(&[password, salt]);
    for part in body.chunks(HASH) {
        key.extend(part.iter().zip(stream).map(|(byte, mask)| byte ^ mask));
        stream = hash(&[password, &stream]);
    }

    (hash(&[password, &key]) == *expected).then_some(key)
}

fn hash(parts: &[&[u8]]) -> [u8; HASH] {
    parts.iter().fold(Sha1::new(), |hash, part| hash.chain_update(part)).finalize().into()
}

/// The fields that were not read yet.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn take(&mut self, len: usize) -> Result<&'a [u8], Unreadable> {
        let (field, rest) = self.0.split_at_checked(len).ok_or_else(Unreadable::corrupt)?;
        self.0 = rest;
        Ok(field)
    }

    fn number(&mut self) -> Result<u32, Unreadable> {
        self.take(4).map(|bytes| bytes.iter().fold(0, |number, byte| number << 8 | u32::from(*byte)))
    }

    fn sized(&mut self) -> Result<&'a [u8], Unreadable> {
        let len = self.number()?;
        self.take(len as usize)
    }

    fn text(&mut self) -> Result<&'a [u8], Unreadable> {
        let len = self.take(2)?;
        self.take(usize::from(len[0]) << 8 | usize::from(len[1]))
    }

    fn certificate(&mut self, has_type: bool) -> Result<&'a [u8], Unreadable> {
        if has_type {
            self.text()?;
        }
        self.sized()
    }
}
