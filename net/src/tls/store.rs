//! A key or trust store as a setting names it: a file in one of the usual formats, and its password.
//!
//! The first bytes tell the format, not the name: most files named `.jks` are PKCS12, because `keytool` has
//! written that since Java 9.
//!
//! **Invariants**: an error is one line with the setting, the file, the reason and what to do; passwords are in
//! no message.
//!
//! **Not here**: the formats (`jks`, `pem_file`, `pkcs12`).

use super::contents::{Contents, Unreadable};
use super::{TlsError, jks, pem_file, pkcs12};
use rustls::pki_types::CertificateRevocationListDer;
use std::fmt;
use std::fs::File;
use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};

/// Upper bound for a file, in bytes. The certificates of all public CAs take 250 kB.
const FILE_MAX: u64 = 16 << 20;
const PKCS12_MAGIC: u8 = 0x30;
/// Stores with keys for encryption. Java refuses them for TLS, too.
const JCEKS_MAGIC: [u8; 4] = [0xce; 4];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreFile {
    /// The setting that names the file, for messages. The setting for the password has the same beginning.
    pub setting: String,
    pub path: PathBuf,
    pub password: Password,
}

#[derive(Clone, Default, PartialEq, Eq)]
pub enum Password {
    #[default]
    None,
    Text(String),
    /// A file with the password. One line end after it does not count.
    File(PathBuf),
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Password::None => f.write_str("None"),
            Password::Text(_) => f.write_str("Text(…)"),
            Password::File(path) => f.debug_tuple("File").field(path).finish(),
        }
    }
}

impl StoreFile {
    pub fn files(&self) -> impl Iterator<Item = &Path> {
        let password = match &self.password {
            Password::File(path) => Some(path.as_path()),
            Password::None | Password::Text(_) => None,
        };
        std::iter::once(self.path.as_path()).chain(password)
    }

    pub(super) fn error(&self, why: impl fmt::Display) -> TlsError {
        TlsError(format!("{}: {}: {why}", self.setting, self.path.display()))
    }

    pub(super) fn read(&self) -> Result<Contents, TlsError> {
        let file = self.bytes()?;
        let password = self.password()?;
        parse(&file, password.as_deref()).map_err(|why| self.unreadable(why))
    }

    /// Reads the file as lists of revoked certificates.
    pub(super) fn read_revoked(&self) -> Result<Vec<CertificateRevocationListDer<'static>>, TlsError> {
        let file = self.bytes()?;
        if !is_pem(&file) {
            return Ok(vec![file.into()]);
        }

        let lists = pem_file::read_revoked(&file).map_err(|why| self.unreadable(why))?;
        if lists.is_empty() {
            return Err(self.error("it contains no certificate revocation list (X509 CRL)"));
        }
        Ok(lists)
    }

    fn unreadable(&self, why: Unreadable) -> TlsError {
        let prefix = self.setting.trim_end_matches("location");
        match (why, &self.password) {
            (Unreadable::Other(why), _) => self.error(why),
            (Unreadable::Password, Password::None) => {
                self.error(format!("it needs a password; set {prefix}password or {prefix}passwordPath"))
            }
            (Unreadable::Password, Password::Text(_)) => {
                self.error(format!("the password in {prefix}password is incorrect"))
            }
            (Unreadable::Password, Password::File(path)) => {
                let hint = match self.password() {
                    Ok(Some(text)) if text.trim() != text || text.starts_with('\u{feff}') => {
                        "; remove the spaces, blank lines or byte order mark around it"
                    }
                    _ => "",
                };
                self.error(format!("the password in {} ({prefix}passwordPath) is incorrect{hint}", path.display()))
            }
        }
    }

    fn bytes(&self) -> Result<Vec<u8>, TlsError> {
        read_file(&self.path).map_err(|why| self.error(why))
    }

    fn password(&self) -> Result<Option<String>, TlsError> {
        let path = match &self.password {
            Password::None => return Ok(None),
            Password::Text(text) => return Ok(Some(text.clone())),
            Password::File(path) => path,
        };

        let setting = format!("{}passwordPath", self.setting.trim_end_matches("location"));
        let failed = |why: String| TlsError(format!("{setting}: {}: {why}", path.display()));
        let bytes = read_file(path).map_err(failed)?;
        let text = String::from_utf8(bytes).map_err(|_| failed("it is not UTF-8 text".into()))?;
        let text = text.strip_suffix('\n').map_or(text.as_str(), |text| text.strip_suffix('\r').unwrap_or(text));
        Ok(Some(text.to_owned()))
    }
}

fn parse(file: &[u8], password: Option<&str>) -> Result<Contents, Unreadable> {
    if file.first() == Some(&PKCS12_MAGIC) {
        pkcs12::read(file, password.unwrap_or_default())
    } else if file.starts_with(&jks::MAGIC) {
        jks::read(file, password)
    } else if is_pem(file) {
        pem_file::read(file, password)
    } else {
        Err(unknown(file))
    }
}

fn is_pem(file: &[u8]) -> bool {
    // Other programs write text before the first part.
    file.windows(pem_file::BEGIN.len()).any(|bytes| bytes == pem_file::BEGIN)
}

fn unknown(file: &[u8]) -> Unreadable {
    let why = if file.is_empty() {
        "it is empty"
    } else if file.starts_with(&JCEKS_MAGIC) {
        "the JCEKS format is not supported; convert it with `keytool -importkeystore -deststoretype PKCS12`"
    } else {
        "it is neither PEM nor PKCS12 nor JKS"
    };
    Unreadable::Other(why.into())
}

fn read_file(path: &Path) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(FILE_MAX + 1).read_to_end(&mut bytes));
    match read {
        Ok(_) if bytes.len() as u64 > FILE_MAX => Err("it is too large for a store".into()),
        Ok(_) => Ok(bytes),
        Err(error) if error.kind() == ErrorKind::NotFound => Err("there is no such file".into()),
        Err(error) => Err(format!("cannot read it: {error}")),
    }
}

#[cfg(test)]
mod tests;
