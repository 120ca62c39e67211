//! Issues and verifies the passwords with which clients resume their sessions.
//!
//! A password is a function of the session id, so any member can verify it and nothing is stored. With a secret, it is
//! an HMAC-SHA-256 truncated to the protocol's 16 bytes. Without one, it is ZooKeeper's public function.
//!
//! A member issues passwords with one key and may accept further keys. Clients adopt the password in every handshake
//! reply, so a rolling restart moves all sessions to the issuing key.
//!
//! **Invariants**: passwords are compared in constant time. No error or description contains any part of a secret.
//!
//! **Not here**: reading the settings (`corral_server::auth::session_secrets`), the handshake ([`super::worker`]).

use corral_proto::SessionId;
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use std::fmt;
use subtle::{Choice, ConstantTimeEq};

/// The entry that stands for ZooKeeper's public function.
const PUBLIC: &str = "public";
/// Every client can test guesses offline against its own password, so a secret must be long.
const SECRET_CHARS_MIN: usize = 32;
/// Bounds the work of a handshake. A rotation needs two keys.
const KEYS_MAX: usize = 4;

#[derive(Clone, Default)]
enum Key {
    #[default]
    Public,
    Secret(Box<Hmac<Sha256>>),
}

impl Key {
    fn parse(entry: &str) -> Result<Key, String> {
        if entry == PUBLIC {
            return Ok(Key::Public);
        }
        // A path, a placeholder or a list with other separators must not become a secret that can be guessed.
        if entry.starts_with('/') {
            return Err("begins with a slash, like a path for sessionPassword.secretsPath".to_owned());
        }
        if entry.contains(|c: char| !c.is_ascii_alphanumeric() && !"+/=_-".contains(c)) {
            return Err("contains a character other than letters, digits and +/=_-".to_owned());
        }
        if entry.len() < SECRET_CHARS_MIN {
            return Err(format!("has fewer than {SECRET_CHARS_MIN} characters"));
        }

        let mac = Hmac::new_from_slice(entry.as_bytes()).expect("HMAC accepts keys of any length");
        Ok(Key::Secret(Box::new(mac)))
    }

    fn password(&self, id: SessionId) -> [u8; 16] {
        let Key::Secret(mac) = self else { return public_password(id) };

        let mut mac = Hmac::clone(mac);
        mac.update(b"corral session password");
        mac.update(&id.0.to_be_bytes());
        *mac.finalize().into_bytes().first_chunk().expect("SHA-256 has 32 bytes")
    }
}

/// Shows a secret as a fingerprint: the beginning of the password for the id that no session has.
impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if matches!(self, Key::Public) {
            return f.write_str(PUBLIC);
        }

        for byte in &self.password(SessionId::NONE)[..4] {
            write!(f, "{byte:02x}")?;
        }
        Ok(())
    }
}

/// The keys of one member. The default issues and accepts only ZooKeeper's public passwords.
#[derive(Clone, Default)]
pub struct SessionPasswords {
    issuing: Key,
    also_accepted: Vec<Key>,
}

impl SessionPasswords {
    /// Parses entries that are separated by commas or line breaks. Lines that begin with `#` are comments. An error
    /// does not quote the list.
    pub fn parse(text: &str) -> Result<SessionPasswords, String> {
        if text.trim_end().ends_with(',') {
            return Err("the list ends with a comma, so a space or a line break may have cut it off".to_owned());
        }

        let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
        let entries = lines.flat_map(|line| line.split(',')).map(str::trim).filter(|entry| !entry.is_empty());

        let mut keys = Vec::new();
        for (number, entry) in (1..).zip(entries) {
            if number > KEYS_MAX {
                return Err(format!("the list has more than {KEYS_MAX} entries"));
            }
            keys.push(Key::parse(entry).map_err(|why| format!("entry {number} {why}"))?);
        }

        if keys.is_empty() {
            return Err("the list is empty".to_owned());
        }
        Ok(SessionPasswords { issuing: keys.remove(0), also_accepted: keys })
    }

    /// The password for the client that has opened or resumed this session.
    pub fn issue(&self, id: SessionId) -> [u8; 16] {
        self.issuing.password(id)
    }

    /// Returns true if any of the keys gives the session this password.
    pub fn verify(&self, id: SessionId, password: &[u8]) -> bool {
        let mut is_valid = Choice::from(0);
        for key in self.keys() {
            is_valid |= key.password(id).as_slice().ct_eq(password);
        }
        is_valid.into()
    }

    /// Returns true if ZooKeeper can verify the passwords that this member issues.
    pub fn issues_public(&self) -> bool {
        matches!(self.issuing, Key::Public)
    }

    pub fn accepts_public(&self) -> bool {
        self.keys().any(|key| matches!(key, Key::Public))
    }

    pub fn has_secret(&self) -> bool {
        self.keys().any(|key| matches!(key, Key::Secret(_)))
    }

    /// The list with a fingerprint in place of each secret, by which operators can compare members.
    pub fn fingerprints(&self) -> String {
        self.keys().map(Key::to_string).collect::<Vec<_>>().join(",")
    }

    fn keys(&self) -> impl Iterator<Item = &Key> {
        std::iter::once(&self.issuing).chain(&self.also_accepted)
    }
}

/// ZooKeeper's `generatePasswd`: 16 bytes of `java.util.Random`, seeded with the id.
fn public_password(id: SessionId) -> [u8; 16] {
    const MULTIPLIER: u64 = 0x5_DEEC_E66D;
    const MASK: u64 = (1 << 48) - 1;
    const SEED: u64 = 0xB341_5C00;

    let mut state = (id.0 as u64 ^ SEED ^ MULTIPLIER) & MASK;
    let mut password = [0; 16];
    for word in password.chunks_mut(4) {
        state = (state.wrapping_mul(MULTIPLIER).wrapping_add(0xB)) & MASK;
        // Java's `Random.nextBytes` emits the low byte of each word first.
        word.copy_from_slice(&((state >> 16) as u32).to_be_bytes());
        word.reverse();
    }
    password
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &str = "0123456789abcdef0123456789abcdef";
    const ID: SessionId = SessionId(0x1000_0001_2345_0000);

    /// Members of different releases must agree. The values come from `java.util.Random` and from Python's `hmac`.
    #[test]
    fn passwords_match_other_implementations() {
        let issued = |list| format!("{:032x}", u128::from_be_bytes(SessionPasswords::parse(list).unwrap().issue(ID)));
        assert_eq!(issued("public"), "11131215ca951454d70e903523c481f1");
        assert_eq!(issued(SECRET), "02b24398046b573b9ed26ed31f5d864f");
    }

    #[test]
    fn only_the_whole_password_of_the_same_session_is_accepted() {
        let passwords = SessionPasswords::parse(SECRET).unwrap();
        let right = passwords.issue(ID);
        assert!(passwords.verify(ID, &right));

        let longer = [&right[..], &[0]].concat();
        for wrong in [&[][..], &right[..15], &longer, &public_password(ID), &passwords.issue(SessionId(ID.0 + 1))] {
            assert!(!passwords.verify(ID, wrong), "{wrong:?}");
        }
    }

    #[test]
    fn an_invalid_list_is_explained_without_its_text() {
        for (list, expected) in [
            ("# SECRET\n", "the list is empty"),
            ("SECRET,Public", "entry 2 has fewer than 32 characters"),
            ("SECRET public", "entry 1 contains a character"),
            ("\"SECRET\"", "entry 1 contains a character"),
            ("SECRET;SECRET", "entry 1 contains a character"),
            ("${SECRET}", "entry 1 contains a character"),
            ("/etc/SECRET", "entry 1 begins with a slash"),
            ("SECRET,", "the list ends with a comma"),
            ("SECRET,SECRET,SECRET,SECRET,SECRET", "the list has more than 4 entries"),
        ] {
            let error = SessionPasswords::parse(&list.replace("SECRET", SECRET)).err().unwrap();
            assert!(error.starts_with(expected), "{error}");
            assert!(!error.contains(SECRET), "{error}");
        }
    }
}
