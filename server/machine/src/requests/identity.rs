//! The identities of the client of a connection. They are checked against the ACLs of nodes.
//!
//! A new connection has the identity `ip:<its address>`. Each successful `auth` adds one, and none is ever
//! removed. The list is kept in its wire format. So it can be sent to a leader, received from a learner and
//! passed to another core without a copy.
//!
//! **Invariants**: the bytes are a valid [`IdList`]. A client of this server can add only a bounded number of
//! identities ([`IDS_MAX`], [`BYTES_MAX`]). The link to a learner bounds the lists that the learner sends.
//!
//! **Not here**: how a client proves an identity ([`super::scheme`]), what an identity may do ([`super::acl`]).

use crate::options::Scheme;
use bytes::Bytes;
use corral_proto::IdList;
use corral_proto::identity::encode_ids;
use std::fmt;
use std::net::IpAddr;

/// Upper bound on the identities of one connection. (Apache has no bound.)
pub const IDS_MAX: usize = 64;
pub const BYTES_MAX: usize = 8 << 10;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identities(Bytes);

impl Identities {
    /// No identity at all. Requests that a member makes by itself have this.
    pub const NOBODY: Identities = Identities(Bytes::from_static(IdList::EMPTY.encoded()));

    pub fn from_address(remote: IpAddr) -> Identities {
        Identities(encode_ids([("ip", &*address(remote))].into_iter()).into())
    }

    /// Identities from a packet. The reader of the packet has validated them. None means no identity.
    pub fn from_encoded(encoded: Option<Bytes>) -> Identities {
        encoded.map_or(Identities::NOBODY, Identities)
    }

    /// Adds identities, without duplicates. None if the result exceeds [`IDS_MAX`] or [`BYTES_MAX`].
    pub fn with(&self, more: &[(&str, &str)]) -> Option<Identities> {
        let mut ids: Vec<(&str, &str)> = self.list().iter().collect();
        for id in more {
            if !ids.contains(id) {
                ids.push(*id);
            }
        }

        let encoded = encode_ids(ids.iter().copied());
        (ids.len() <= IDS_MAX && encoded.len() <= BYTES_MAX).then(|| Identities(encoded.into()))
    }

    pub fn list(&self) -> IdList<'_> {
        IdList::from_encoded(&self.0).expect("the list was validated when it arrived, or encoded here")
    }

    pub fn encoded(&self) -> &Bytes {
        &self.0
    }
}

/// The client's address, and the subject of its certificate, for the log.
impl fmt::Display for Identities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = |scheme: Scheme| self.list().iter().find(|(name, _)| *name == scheme.name()).map(|(_, id)| id);
        write!(f, "{:.64}", id(Scheme::Ip).unwrap_or_default())?;
        match id(Scheme::X509) {
            Some(subject) => write!(f, " ({subject:.200})"),
            None => Ok(()),
        }
    }
}

/// Decodes an id or a password as Java does: with one replacement character for each invalid sequence, and also for
/// each surrogate, which Java's client sends for a character above U+FFFF.
pub(super) fn decode_as_java(mut bytes: &[u8]) -> String {
    let mut text = String::new();
    while let Some(chunk) = bytes.utf8_chunks().next() {
        text.push_str(chunk.valid());
        bytes = &bytes[chunk.valid().len()..];
        let invalid_len = match bytes {
            [] => break,
            [0xed, 0xa0..=0xbf, 0x80..=0xbf, ..] => 3,
            [0xed, 0xa0..=0xbf, ..] => 2,
            _ => chunk.invalid().len(),
        };
        text.push(char::REPLACEMENT_CHARACTER);
        bytes = &bytes[invalid_len..];
    }
    text
}

/// Formats an address as Java's `InetAddress.getHostAddress` does: IPv6 with all eight groups, and an
/// IPv4-mapped IPv6 address as IPv4.
fn address(remote: IpAddr) -> String {
    match remote.to_canonical() {
        IpAddr::V4(address) => address.to_string(),
        IpAddr::V6(address) => address.segments().map(|group| format!("{group:x}")).join(":"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(remote: &str) -> Identities {
        Identities::from_address(remote.parse().unwrap())
    }

    #[test]
    fn an_address_is_written_as_java_writes_it() {
        for (remote, text) in [
            ("127.0.0.1", "127.0.0.1"),
            ("::1", "0:0:0:0:0:0:0:1"),
            ("2001:db8::fe:0:1", "2001:db8:0:0:0:fe:0:1"),
            ("::ffff:10.1.2.3", "10.1.2.3"),
        ] {
            assert_eq!(of(remote).list().iter().collect::<Vec<_>>(), [("ip", text)]);
        }
    }

    /// The expected values come from Java 17.
    #[test]
    fn invalid_text_gets_the_replacement_characters_of_java() {
        for (bytes, text) in [
            (&b"\xc3\xa9\xff:3"[..], "é?:3"),
            (b"u\xed\xa0\xbd\xed\xb8\x80:p", "u??:p"),
            (b"\xed\xa0:\xe2\x82", "?:?"),
            (b"\xc0\x80", "??"),
        ] {
            assert_eq!(decode_as_java(bytes), text.replace('?', "\u{fffd}"));
        }
    }

    #[test]
    fn identities_are_added_without_duplicates_and_up_to_a_bound() {
        let two = of("::1").with(&[("super", ""), ("digest", "a:b")]).unwrap();
        assert_eq!(
            two.list().iter().collect::<Vec<_>>(),
            [("ip", "0:0:0:0:0:0:0:1"), ("super", ""), ("digest", "a:b")]
        );
        assert_eq!(two.with(&[("digest", "a:b")]).unwrap(), two);
        let mut many = of("::1");
        for n in 1..IDS_MAX {
            many = many.with(&[("digest", &format!("{n}:"))]).unwrap();
        }
        assert_eq!((many.with(&[("digest", "more:")]), many.with(&[("digest", "1:")])), (None, Some(many.clone())));
        assert_eq!(two.with(&[("digest", &"x".repeat(BYTES_MAX))]), None);
    }
}
