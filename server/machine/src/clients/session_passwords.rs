//! Issues and verifies the passwords with which clients resume their sessions.
//!
//! A password is a function of the session id, so any member can verify it and nothing is stored. With a secret, it is
//! an HMAC-SHA-256 truncated to the protocol's 16 bytes. Without one, it is ZooKeeper's public function.
//!
//! A member issues passwords with one key and may accept further keys. Clients adopt the password in every handshake
//! reply, so a rolling restart moves all sessions to the issuing key.
//!
//! By default, the key is the *automatic* secret, once all members have it. Sessions with such a password get a
//! [mark](crate::requests::session_mark), and then refuse the public one. The reply to a handshake may be lost, so an
//! older session is marked only when its client has sent a request after that reply, or has used the new password.
//!
//! **Invariants**: passwords are compared in constant time. No error or description contains any part of a secret.
//!
//! **Not here**: reading the settings (`corral_server::auth::session_secrets`), the handshake ([`super::worker`]).

use crate::requests::session_mark::marked_sessions;
use corral_engine::Tree;
use corral_engine::history::session_secret::SessionSecret;
use corral_proto::SessionId;
use hmac::{Hmac, KeyInit, Mac};
use parking_lot::RwLock;
use sha2::Sha256;
use std::fmt;
use std::sync::Arc;
use subtle::ConstantTimeEq;

/// The entry that stands for ZooKeeper's public function.
const PUBLIC: &str = "public";
/// Every client can test guesses offline against its own password, so a secret must be long.
const SECRET_CHARS_MIN: usize = 32;
/// Bounds the work of a handshake. A rotation needs two keys.
const KEYS_MAX: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Wrong,
    Right,
    /// It is right unless the session is marked. Only the leader knows that, or the member that has it as a local one.
    Public,
    /// This member cannot tell, for example because it has yet to learn the secret. The client must try again.
    Unknown,
}

#[derive(Clone)]
enum Key {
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
        Ok(Key::secret(entry.as_bytes()))
    }

    fn secret(bytes: &[u8]) -> Key {
        Key::Secret(Box::new(Hmac::new_from_slice(bytes).expect("HMAC accepts keys of any length")))
    }

    fn gives(&self, id: SessionId, password: &[u8]) -> bool {
        self.password(id).as_slice().ct_eq(password).into()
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

/// The keys of one member. The default uses the automatic secret.
#[derive(Clone, Default)]
pub struct SessionPasswords {
    /// The first one issues the passwords.
    configured: Vec<Key>,
    /// All cores of a server share it.
    automatic: Arc<RwLock<Option<SessionSecret>>>,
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
        Ok(SessionPasswords { configured: keys, automatic: Arc::default() })
    }

    /// Returns true if the operator has configured no keys.
    pub fn is_automatic(&self) -> bool {
        self.configured.is_empty()
    }

    pub fn secret(&self) -> Option<SessionSecret> {
        *self.automatic.read()
    }

    pub fn set_secret(&self, secret: SessionSecret) {
        *self.automatic.write() = Some(secret);
    }

    fn automatic_key(&self) -> Option<Key> {
        self.secret().map(|secret| Key::secret(&secret.key.to_be_bytes()))
    }

    /// The number of sessions that have no password from the automatic secret, unless public ones are refused anyway.
    pub fn public_sessions(&self, tree: &Tree) -> usize {
        if self.accepts_public() { tree.sessions().len() - marked_sessions(tree).count() } else { 0 }
    }

    /// Returns true if a handshake gets an automatic password now.
    pub fn issues_automatic(&self) -> bool {
        self.is_automatic() && self.secret().is_some_and(|secret| secret.is_active)
    }

    /// The password for the client that has opened or resumed this session, with or without a mark.
    pub fn issue(&self, id: SessionId, has_mark: bool) -> [u8; 16] {
        let automatic = if has_mark || self.issues_automatic() { self.automatic_key() } else { None };
        self.configured.first().or(automatic.as_ref()).unwrap_or(&Key::Public).password(id)
    }

    /// Checks the password of a session. It `has_mark` in this member's tree.
    pub fn verify(&self, id: SessionId, password: &[u8], has_mark: bool) -> Verdict {
        let accepts_automatic = has_mark || self.accepts_public();
        let automatic = if accepts_automatic { self.automatic_key() } else { None };
        if self.configured.iter().chain(&automatic).any(|key| key.gives(id, password)) {
            Verdict::Right
        } else if self.is_automatic() && Key::Public.gives(id, password) {
            if self.issues_automatic() { Verdict::Public } else { Verdict::Right }
        } else if has_mark && self.is_automatic() && !self.issues_automatic() {
            Verdict::Unknown
        } else {
            Verdict::Wrong
        }
    }

    /// Returns true if the operator has chosen passwords that ZooKeeper cannot verify.
    pub fn issues_configured_secret(&self) -> bool {
        matches!(self.configured.first(), Some(Key::Secret(_)))
    }

    pub fn accepts_public(&self) -> bool {
        self.is_automatic() || self.configured.iter().any(|key| matches!(key, Key::Public))
    }

    pub fn has_configured_secret(&self) -> bool {
        self.configured.iter().any(|key| matches!(key, Key::Secret(_)))
    }

    /// The list with a fingerprint in place of each secret, by which operators can compare members.
    pub fn fingerprints(&self) -> String {
        self.configured.iter().map(Key::to_string).collect::<Vec<_>>().join(",")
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
        let issued =
            |list| format!("{:032x}", u128::from_be_bytes(SessionPasswords::parse(list).unwrap().issue(ID, false)));
        assert_eq!(issued("public"), "11131215ca951454d70e903523c481f1");
        assert_eq!(issued(SECRET), "02b24398046b573b9ed26ed31f5d864f");
    }

    #[test]
    fn only_the_whole_password_of_the_same_session_is_accepted() {
        let passwords = SessionPasswords::parse(SECRET).unwrap();
        let right = passwords.issue(ID, false);
        assert_eq!(passwords.verify(ID, &right, false), Verdict::Right);

        let longer = [&right[..], &[0]].concat();
        for wrong in
            [&[][..], &right[..15], &longer, &public_password(ID), &passwords.issue(SessionId(ID.0 + 1), false)]
        {
            assert_eq!(passwords.verify(ID, wrong, false), Verdict::Wrong, "{wrong:?}");
        }
    }

    #[test]
    fn a_marked_session_has_only_its_automatic_password_unless_public_ones_are_configured() {
        use Verdict::{Public, Right, Wrong};
        let automatic = Key::secret(&5_u128.to_be_bytes()).password(ID);
        // The automatic and the public password, each with and without a mark.
        for (list, is_active, expected) in [
            ("", false, [Right, Right, Right, Right]),
            ("", true, [Right, Right, Public, Public]),
            ("public", true, [Right, Right, Right, Right]),
            (SECRET, true, [Right, Wrong, Wrong, Wrong]),
        ] {
            let passwords = SessionPasswords::parse(list).unwrap_or_default();
            passwords.set_secret(SessionSecret { key: 5, is_active });
            let cases =
                [(automatic, true), (automatic, false), (public_password(ID), true), (public_password(ID), false)];
            assert_eq!(cases.map(|(password, has_mark)| passwords.verify(ID, &password, has_mark)), expected, "{list}");
        }
    }

    /// Regression: a leader that had lost its file expired the sessions before a follower had sent it the secret.
    #[test]
    fn a_member_without_the_secret_does_not_judge_a_marked_session() {
        let verdicts = [true, false].map(|has_mark| SessionPasswords::default().verify(ID, &[1; 16], has_mark));
        assert_eq!(verdicts, [Verdict::Unknown, Verdict::Wrong]);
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
