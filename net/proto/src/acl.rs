//! Access control lists on the wire: a vector of (permissions, scheme, id), kept encoded until it is needed.
//!
//! **Not here**: access checks (`corral-server`), sharing of lists between nodes (the tree interns them).

use crate::identity::utf8_or_none;
use crate::jute::{Decoder, Jute, JuteError, buffer_len, put_ustring};
use bytes::BufMut;
use std::sync::Arc;

pub mod perms {
    /// Read data and children, receive watch events.
    pub const READ: i32 = 1;
    /// Change the data.
    pub const WRITE: i32 = 2;
    pub const CREATE: i32 = 4;
    pub const DELETE: i32 = 8;
    /// Change the access control list.
    pub const ADMIN: i32 = 16;
    pub const ALL: i32 = 31;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acl<'a> {
    /// Permission bits ([`perms`]). Unknown bits are stored and returned unchanged.
    pub perms: i32,
    /// `world`, `ip`, `digest`, … `None` if it is null or not UTF-8: such an entry matches no client.
    /// [`AclList`] keeps the original bytes.
    pub scheme: Option<&'a str>,
    /// The id within the scheme. `None` as for `scheme`.
    pub id: Option<&'a str>,
}

impl<'a> Acl<'a> {
    fn decode(d: &mut Decoder<'a>) -> Result<Acl<'a>, JuteError> {
        Ok(Acl { perms: d.int()?, scheme: utf8_or_none(d)?, id: utf8_or_none(d)? })
    }
}

impl Jute for Acl<'_> {
    fn encoded_len(&self) -> usize {
        4 + buffer_len(self.scheme.map(str::as_bytes)) + buffer_len(self.id.map(str::as_bytes))
    }

    fn encode<B: BufMut>(&self, out: &mut B) {
        out.put_i32(self.perms);
        put_ustring(out, self.scheme);
        put_ustring(out, self.id);
    }
}

/// A list of [`Acl`]s, still encoded, with its count in front, or the null list.
///
/// There is only one encoding of a list, so lists are equal if their bytes are equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AclList<'a> {
    encoded: &'a [u8],
}

const NULL: &[u8] = &[0xff; 4];

impl<'a> AclList<'a> {
    /// `world:anyone` with all permissions.
    pub const OPEN: AclList<'static> = AclList { encoded: b"\0\0\0\x01\0\0\0\x1f\0\0\0\x05world\0\0\0\x06anyone" };
    /// `world:anyone` with READ. The list of `/zookeeper/config`.
    pub const READ_ONLY: AclList<'static> = AclList { encoded: b"\0\0\0\x01\0\0\0\x01\0\0\0\x05world\0\0\0\x06anyone" };

    /// Stands for a list that a fuzzy snapshot lacks, until the replay sets it. It grants nothing, and no client can
    /// set it.
    pub const UNKNOWN: AclList<'static> = AclList { encoded: b"\0\0\0\x01\0\0\0\0\0\0\0\x06corral\0\0\0\x07unknown" };

    /// The null list. It has no entries.
    pub const NULL: AclList<'static> = AclList { encoded: &[0xff; 4] };

    /// Decodes and checks a list. Negative counts other than -1 mean the empty list, as in Apache ZooKeeper.
    pub fn decode(d: &mut Decoder<'a>) -> Result<AclList<'a>, JuteError> {
        let start = d.rest();
        // Most lists are this one, and a write decodes its list several times.
        if start.starts_with(AclList::OPEN.encoded) {
            return Ok(AclList { encoded: d.bytes(AclList::OPEN.encoded.len())? });
        }

        let Some(count) = d.count()? else { return Ok(AclList { encoded: NULL }) };
        // Any bytes are a scheme or an id, so only their lengths can be wrong.
        for _ in 0..count {
            d.int()?;
            d.buffer()?;
            d.buffer()?;
        }

        let encoded = &start[..start.len() - d.rest().len()];
        // Every negative count other than -1 becomes 0, so that the empty list has one encoding.
        Ok(AclList { encoded: if count == 0 { &[0; 4] } else { encoded } })
    }

    /// Decodes bytes returned by [`AclList::encoded`].
    pub fn from_encoded(encoded: &'a [u8]) -> Result<AclList<'a>, JuteError> {
        AclList::decode(&mut Decoder::new(encoded))
    }

    pub const fn encoded(&self) -> &'a [u8] {
        self.encoded
    }

    /// Returns true for the null list and the empty list.
    pub fn is_empty(&self) -> bool {
        self.encoded == NULL || self.encoded == [0; 4]
    }

    pub fn iter(&self) -> impl Iterator<Item = Acl<'a>> + use<'a> {
        let mut d = Decoder::new(self.encoded);
        let count = d.count().expect("the list was checked when it was decoded").unwrap_or(0);
        (0..count).map(move |_| Acl::decode(&mut d).expect("the list was checked when it was decoded"))
    }
}

impl Jute for AclList<'_> {
    fn encoded_len(&self) -> usize {
        self.encoded.len()
    }

    fn encode<B: BufMut>(&self, out: &mut B) {
        out.put_slice(self.encoded);
    }
}

/// An [`AclList`] that owns its bytes. A clone shares them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedAcl(Arc<[u8]>);

impl SharedAcl {
    /// The list. It was checked when it was first decoded, so this takes no time.
    #[inline]
    pub fn list(&self) -> AclList<'_> {
        AclList { encoded: &self.0 }
    }

    #[inline]
    pub fn encoded(&self) -> &Arc<[u8]> {
        &self.0
    }
}

impl From<AclList<'_>> for SharedAcl {
    fn from(list: AclList<'_>) -> SharedAcl {
        SharedAcl(list.encoded.into())
    }
}

pub fn encode_acls<'a>(entries: impl ExactSizeIterator<Item = Acl<'a>>) -> Vec<u8> {
    let mut out = Vec::new();
    out.put_u32(entries.len() as u32);
    for acl in entries {
        acl.encode(&mut out);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_constant_lists_are_encoded_correctly() {
        let entry = Acl { perms: perms::ALL, scheme: Some("world"), id: Some("anyone") };
        assert_eq!(AclList::OPEN.iter().collect::<Vec<_>>(), [entry]);
        assert_eq!(encode_acls([entry].into_iter()), AclList::OPEN.encoded());
        let read = Acl { perms: perms::READ, ..entry };
        assert_eq!(encode_acls([read].into_iter()), AclList::READ_ONLY.encoded());
    }

    /// Apache's leaders log a user name with a character above U+FFFF in this form.
    #[test]
    fn an_id_that_is_not_utf8_is_kept_and_matches_nobody() {
        let bytes = b"\0\0\0\x01\0\0\0\x1f\0\0\0\x06digest\0\0\0\x08\xed\xa0\xbd\xed\xb8\x80:x";
        let list = AclList::from_encoded(bytes).unwrap();
        assert_eq!(list.iter().collect::<Vec<_>>(), [Acl { perms: perms::ALL, scheme: Some("digest"), id: None }]);
        assert_eq!(list.encoded(), bytes);
    }

    #[test]
    fn null_and_negative_counts_are_empty() {
        for count in [-1, 0, -5] {
            let bytes = i32::to_be_bytes(count);
            assert!(AclList::from_encoded(&bytes).unwrap().is_empty());
        }
        assert!(AclList::from_encoded(&[0x7f, 0xff, 0xff, 0xff]).is_err());
    }
}
