//! Txns: the changes that are logged and replicated. The bytes are the same as in Apache ZooKeeper
//! (`TxnHeader`, body, `TxnDigest`), so one encoding serves the log, an Apache peer, and replay.
//!
//! A [`TxnEntry`] is a header and a body. Decoding borrows from the log record. The parts of a multi are
//! decoded only when needed ([`SubTxns`]).
//!
//! **Not here**: checksums and lengths around an entry (the segment format of the log), the effect of a txn
//! (the tree).

use crate::acl::AclList;
use crate::ids::{SessionId, TreeDigest, Xid, Zxid};
use crate::jute::{Decoder, Jute, JuteError, StrList, buffer_len, put_buffer, put_string, string_len};
use crate::opcode::OpCode;
use crate::request::PathVersion;
use bytes::BufMut;

/// Where a txn comes from, and its position in the order of all writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TxnHeader {
    pub session: SessionId,
    /// The client's xid for the request. 0 for txns of the server itself.
    pub cxid: Xid,
    pub zxid: Zxid,
    /// The leader's wall clock when it created the txn, in ms since the epoch.
    pub time_ms: i64,
}

impl TxnHeader {
    /// Encoded size in bytes, including the type of the body.
    pub const LEN: usize = 32;

    /// Decodes only the header of an encoded transaction.
    pub fn peek(record: &[u8]) -> Result<TxnHeader, JuteError> {
        let mut d = Decoder::new(record);
        Ok(TxnHeader { session: SessionId(d.long()?), cxid: Xid(d.int()?), zxid: Zxid(d.long()?), time_ms: d.long()? })
    }
}

/// The change that a txn makes. The leader has already decided everything: sequential names have their
/// numbers, and versions are the new ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Txn<'a> {
    Create(CreateTxn<'a>),
    /// The same change as [`Txn::Create`]. Only the reply to the client differs.
    Create2(CreateTxn<'a>),
    /// Creates a node that the server deletes after its last child.
    CreateContainer(CreateTxn<'a>),
    /// Creates a node with a TTL, in ms. The server deletes it when it has no children and has not been
    /// changed for this long.
    CreateTtl(CreateTxn<'a>, i64),
    Delete {
        path: &'a str,
    },
    /// The same change as [`Txn::Delete`], but made by the server itself.
    DeleteContainer {
        path: &'a str,
    },
    SetData {
        path: &'a str,
        data: Option<&'a [u8]>,
        /// The version after this change.
        version: i32,
    },
    /// The same change as [`Txn::SetData`], on the node that lists the members. Only Apache's leaders create
    /// it.
    Reconfig {
        path: &'a str,
        data: Option<&'a [u8]>,
        version: i32,
    },
    SetAcl {
        path: &'a str,
        acl: AclList<'a>,
        /// The version of the access control list after this change.
        version: i32,
    },
    CreateSession {
        timeout_ms: i32,
    },
    CloseSession {
        /// The ephemeral nodes deleted with the session. `None` in records that do not list them.
        paths: Option<StrList<'a>>,
    },
    /// Only inside a multi. Changes nothing.
    Check(PathVersion<'a>),
    /// A refused write, with its error code. It has a zxid like every other write.
    Error(i32),
    Multi(SubTxns<'a>),
}

/// The content of a txn that creates a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CreateTxn<'a> {
    /// The path, including the number of a sequential node.
    pub path: &'a str,
    /// The data. Null and empty data are different.
    pub data: Option<&'a [u8]>,
    pub acl: AclList<'a>,
    /// Whether the node belongs to the session in the header.
    pub ephemeral: bool,
    /// The number of children ever created under the parent, including this one. -1 means one more than
    /// before.
    pub parent_cversion: i32,
}

impl CreateTxn<'_> {
    /// The length of the fields that all kinds of nodes have.
    fn encoded_len(&self) -> usize {
        string_len(self.path) + buffer_len(self.data) + self.acl.encoded_len() + 4
    }

    fn encode<B: BufMut>(&self, out: &mut B) {
        put_string(out, self.path);
        put_buffer(out, self.data);
        self.acl.encode(out);
    }
}

impl<'a> Txn<'a> {
    /// The type in the header, or in front of a part of a multi.
    pub const fn op(&self) -> OpCode {
        match self {
            Txn::Create(_) => OpCode::Create,
            Txn::Create2(_) => OpCode::Create2,
            Txn::CreateContainer(_) => OpCode::CreateContainer,
            Txn::CreateTtl(..) => OpCode::CreateTtl,
            Txn::Delete { .. } => OpCode::Delete,
            Txn::DeleteContainer { .. } => OpCode::DeleteContainer,
            Txn::SetData { .. } => OpCode::SetData,
            Txn::Reconfig { .. } => OpCode::Reconfig,
            Txn::SetAcl { .. } => OpCode::SetAcl,
            Txn::CreateSession { .. } => OpCode::CreateSession,
            Txn::CloseSession { .. } => OpCode::CloseSession,
            Txn::Check(_) => OpCode::Check,
            Txn::Error(_) => OpCode::Error,
            Txn::Multi(_) => OpCode::Multi,
        }
    }

    /// Decodes any txn but a multi.
    fn decode(op: i32, d: &mut Decoder<'a>) -> Result<Txn<'a>, JuteError> {
        let create = |d: &mut Decoder<'a>, has_ephemeral_flag: bool| {
            Ok(CreateTxn {
                path: d.string("the path")?,
                data: d.buffer()?,
                acl: AclList::decode(d)?,
                ephemeral: has_ephemeral_flag && d.bool()?,
                parent_cversion: d.int()?,
            })
        };

        Ok(match OpCode::from_code(op) {
            Some(OpCode::Create) => Txn::Create(create(d, true)?),
            Some(OpCode::Create2) => Txn::Create2(create(d, true)?),
            Some(OpCode::CreateContainer) => Txn::CreateContainer(create(d, false)?),
            Some(OpCode::CreateTtl) => Txn::CreateTtl(create(d, false)?, d.long()?),
            Some(OpCode::Delete) => Txn::Delete { path: d.string("the path")? },
            Some(OpCode::DeleteContainer) => Txn::DeleteContainer { path: d.string("the path")? },
            Some(OpCode::SetData) => Txn::SetData { path: d.string("the path")?, data: d.buffer()?, version: d.int()? },
            Some(OpCode::Reconfig) => {
                Txn::Reconfig { path: d.string("the path")?, data: d.buffer()?, version: d.int()? }
            }
            Some(OpCode::SetAcl) => {
                Txn::SetAcl { path: d.string("the path")?, acl: AclList::decode(d)?, version: d.int()? }
            }
            Some(OpCode::CreateSession) => Txn::CreateSession { timeout_ms: d.int()? },
            // Apache servers with `closeSessionTxn.enabled=false` write no list of paths, and a digest may
            // follow at once. These 12 bytes could also be a list of two empty paths, but then the digest
            // would be 0.
            Some(OpCode::CloseSession) if d.is_empty() || d.rest().len() == DIGEST_LEN && is_digest(d.rest()) => {
                Txn::CloseSession { paths: None }
            }
            Some(OpCode::CloseSession) => Txn::CloseSession { paths: StrList::decode(d)? },
            Some(OpCode::Check) => Txn::Check(PathVersion::decode(d)?),
            Some(OpCode::Error) => Txn::Error(d.int()?),
            _ => return Err(JuteError::Unknown { what: "txn type", value: op }),
        })
    }
}

impl Jute for Txn<'_> {
    fn encoded_len(&self) -> usize {
        match self {
            Txn::Create(c) | Txn::Create2(c) => c.encoded_len() + 1,
            Txn::CreateContainer(c) => c.encoded_len(),
            Txn::CreateTtl(c, _) => c.encoded_len() + 8,
            Txn::Delete { path } | Txn::DeleteContainer { path } => string_len(path),
            Txn::SetData { path, data, .. } | Txn::Reconfig { path, data, .. } => {
                string_len(path) + buffer_len(*data) + 4
            }
            Txn::SetAcl { path, acl, .. } => string_len(path) + acl.encoded_len() + 4,
            Txn::CreateSession { .. } | Txn::Error(_) => 4,
            Txn::CloseSession { paths } => paths.map_or(0, |p| p.encoded_len()),
            Txn::Check(check) => check.encoded_len(),
            Txn::Multi(subs) => subs.encoded_len(),
        }
    }

    fn encode<B: BufMut>(&self, out: &mut B) {
        match self {
            Txn::Create(c) | Txn::Create2(c) => {
                c.encode(out);
                out.put_u8(c.ephemeral.into());
                out.put_i32(c.parent_cversion);
            }
            Txn::CreateContainer(c) => {
                c.encode(out);
                out.put_i32(c.parent_cversion);
            }
            Txn::CreateTtl(c, ttl_ms) => {
                c.encode(out);
                out.put_i32(c.parent_cversion);
                out.put_i64(*ttl_ms);
            }
            Txn::Delete { path } | Txn::DeleteContainer { path } => put_string(out, path),
            Txn::SetData { path, data, version } | Txn::Reconfig { path, data, version } => {
                put_string(out, path);
                put_buffer(out, *data);
                out.put_i32(*version);
            }
            Txn::SetAcl { path, acl, version } => {
                put_string(out, path);
                acl.encode(out);
                out.put_i32(*version);
            }
            Txn::CreateSession { timeout_ms } => out.put_i32(*timeout_ms),
            Txn::CloseSession { paths } => {
                if let Some(paths) = paths {
                    paths.encode(out);
                }
            }
            Txn::Check(check) => check.encode(out),
            Txn::Error(code) => out.put_i32(*code),
            Txn::Multi(subs) => subs.encode(out),
        }
    }
}

/// The count in front of the parts of a multi is unchecked, so memory is reserved for no more than this.
const RESERVED_PARTS_MAX: u32 = 128;

/// The parts of a multi, still encoded: type and length-prefixed body of each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SubTxns<'a> {
    count: u32,
    raw: &'a [u8],
}

impl<'a> SubTxns<'a> {
    fn decode(d: &mut Decoder<'a>, mut parts: Option<&mut Vec<Txn<'a>>>) -> Result<SubTxns<'a>, JuteError> {
        let count = d.count()?.unwrap_or(0);
        if let Some(parts) = &mut parts {
            parts.reserve(count.min(RESERVED_PARTS_MAX) as usize);
        }

        let start = d.rest();
        for _ in 0..count {
            let part = SubTxns::one(d)?;
            if let Some(parts) = &mut parts {
                parts.push(part);
            }
        }
        Ok(SubTxns { count, raw: &start[..start.len() - d.rest().len()] })
    }

    fn one(d: &mut Decoder<'a>) -> Result<Txn<'a>, JuteError> {
        let op = d.int()?;
        if op == OpCode::Multi.code() {
            return Err(JuteError::Unknown { what: "txn type in a multi", value: op });
        }
        // Apache may leave bytes of the original body after an error code. The length says where the next
        // part starts.
        Txn::decode(op, &mut Decoder::new(d.buffer()?.unwrap_or(&[])))
    }

    /// Appends one part to the encoded parts of a multi.
    pub fn push(raw: &mut Vec<u8>, part: &Txn<'_>) {
        raw.put_i32(part.op().code());
        raw.put_u32(part.encoded_len() as u32);
        part.encode(raw);
    }

    /// Wraps `count` parts that [`SubTxns::push`] has encoded.
    pub const fn from_encoded(count: u32, raw: &'a [u8]) -> SubTxns<'a> {
        SubTxns { count, raw }
    }

    pub fn iter(&self) -> impl Iterator<Item = Txn<'a>> + use<'a> {
        let mut d = Decoder::new(self.raw);
        (0..self.count).map(move |_| SubTxns::one(&mut d).expect("the parts were checked when they were decoded"))
    }

    /// Returns true if a part failed. Nothing of the multi may be applied then.
    pub fn failed(&self) -> bool {
        let mut d = Decoder::new(self.raw);
        for _ in 0..self.count {
            let Ok(op) = d.int() else { break };
            let Ok(_body) = d.buffer() else { break };
            if op == OpCode::Error.code() {
                return true;
            }
        }
        false
    }
}

impl Jute for SubTxns<'_> {
    fn encoded_len(&self) -> usize {
        4 + self.raw.len()
    }

    fn encode<B: BufMut>(&self, out: &mut B) {
        out.put_u32(self.count);
        out.put_slice(self.raw);
    }
}

/// A complete log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TxnEntry<'a> {
    pub header: TxnHeader,
    pub txn: Txn<'a>,
    /// The digest of the leader's tree after this txn. `None` if the leader does not send digests.
    pub digest: Option<TreeDigest>,
}

/// The only supported version of the digest. The version is an `i32` in front of each digest.
const DIGEST_VERSION: i32 = 2;
/// Encoded size of a digest in bytes, including its version.
const DIGEST_LEN: usize = 12;

impl<'a> TxnEntry<'a> {
    /// Decodes an entry. A digest of another version is ignored.
    pub fn decode(bytes: &'a [u8]) -> Result<TxnEntry<'a>, JuteError> {
        TxnEntry::decode_into(bytes, None)
    }

    /// Decodes an entry. Also returns the parts of a multi, so that they need not be decoded again.
    pub fn decode_with_parts(bytes: &'a [u8]) -> Result<(TxnEntry<'a>, Vec<Txn<'a>>), JuteError> {
        let mut parts = Vec::new();
        Ok((TxnEntry::decode_into(bytes, Some(&mut parts))?, parts))
    }

    #[inline]
    fn decode_into(bytes: &'a [u8], parts: Option<&mut Vec<Txn<'a>>>) -> Result<TxnEntry<'a>, JuteError> {
        let d = &mut Decoder::new(bytes);
        let header =
            TxnHeader { session: SessionId(d.long()?), cxid: Xid(d.int()?), zxid: Zxid(d.long()?), time_ms: d.long()? };
        let op = d.int()?;
        let txn = if op == OpCode::Multi.code() { Txn::Multi(SubTxns::decode(d, parts)?) } else { Txn::decode(op, d)? };
        Ok(TxnEntry { header, txn, digest: digest(d.rest()) })
    }

    /// The nodes that an encoded entry creates, deletes or sets, each with its operation. Nothing else is decoded or
    /// checked, and the result for an invalid entry is unspecified.
    pub fn peek_paths(bytes: &'a [u8]) -> impl Iterator<Item = (OpCode, &'a [u8])> {
        let mut d = Decoder::new(bytes.get(TxnHeader::LEN - size_of::<i32>()..).unwrap_or_default());
        let whole = d.int().ok().map(|op| (op, d.rest()));
        let count = if matches!(whole, Some((op, _)) if op == OpCode::Multi.code()) { d.int().unwrap_or(0) } else { 0 };
        let parts = (0..count).map_while(move |_| Some((d.int().ok()?, d.buffer().ok()??)));
        whole.into_iter().chain(parts).filter_map(|(op, body)| peek_path(op, body))
    }
}

/// The operation and the path of an encoded txn body, if it creates, deletes or sets a node.
#[inline]
fn peek_path(op: i32, body: &[u8]) -> Option<(OpCode, &[u8])> {
    use OpCode::*;
    let op = OpCode::from_code(op)?;
    if !matches!(op, Create | Create2 | CreateContainer | CreateTtl | Delete | DeleteContainer | SetData | SetAcl) {
        return None;
    }

    let path = Decoder::new(body).buffer().ok()??;
    Some((op, path))
}

/// Returns true if `rest` is a digest, and not a list of two empty strings.
fn is_digest(rest: &[u8]) -> bool {
    digest(rest).is_some_and(|digest| digest.0 != 0)
}

fn digest(rest: &[u8]) -> Option<TreeDigest> {
    let d = &mut Decoder::new(rest);
    if d.int() != Ok(DIGEST_VERSION) {
        return None;
    }
    d.long().ok().map(|sum| TreeDigest(sum as u64))
}

impl Jute for TxnEntry<'_> {
    fn encoded_len(&self) -> usize {
        TxnHeader::LEN + self.txn.encoded_len() + self.digest.map_or(0, |_| DIGEST_LEN)
    }

    fn encode<B: BufMut>(&self, out: &mut B) {
        out.put_i64(self.header.session.0);
        out.put_i32(self.header.cxid.0);
        out.put_i64(self.header.zxid.0);
        out.put_i64(self.header.time_ms);
        out.put_i32(self.txn.op().code());
        self.txn.encode(out);
        if let Some(digest) = self.digest {
            out.put_i32(DIGEST_VERSION);
            out.put_u64(digest.0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_changed_paths_are_found_without_decoding() {
        let set = Txn::SetData { path: "/a", data: None, version: 1 };
        let mut parts = Vec::new();
        for part in [Txn::Check(PathVersion { path: "/c", version: 0 }), set, Txn::Delete { path: "/b" }] {
            SubTxns::push(&mut parts, &part);
        }
        let header = TxnHeader { session: SessionId(1), cxid: Xid(2), zxid: Zxid(3), time_ms: 4 };
        let changed = [(OpCode::SetData, &b"/a"[..]), (OpCode::Delete, b"/b")];
        for (txn, count) in [(Txn::Error(0), 0), (set, 1), (Txn::Multi(SubTxns::from_encoded(3, &parts)), 2)] {
            let bytes = TxnEntry { header, txn, digest: Some(TreeDigest(5)) }.to_vec();
            assert_eq!(TxnEntry::peek_paths(&bytes).collect::<Vec<_>>(), changed[..count]);
            assert!((0..bytes.len()).all(|len| TxnEntry::peek_paths(&bytes[..len]).count() <= count));
        }
    }
}
