//! The byte format of a snapshot, as pure functions over slices.
//!
//! A file is a header, then blocks. The last block is the footer. A block has a kind, a payload (plain or
//! compressed), and a checksum over its header, its payload *and the checksum of the block before it*. So a
//! missing or repeated block, or one from another file, breaks the chain.
//!
//! **Invariants**: all numbers are big-endian; sizes are checked against `BLOCK_BYTES_MAX` before anything is
//! allocated; parsing never panics.

use crate::tree::image::NodeImage;
use bytes::BufMut;
use corral_proto::jute::{Decoder, put_buffer, put_string};
use corral_proto::{AclList, JuteError, SessionId, StatPersisted, TreeDigest, Zxid};
use std::ops::RangeInclusive;

/// Compression of the payloads (`snapshot.compression`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
pub enum Compression {
    #[default]
    None = 0,
    /// zstd, level 1: about a third of the size, at a few hundred MB/s.
    Zstd = 1,
    /// lz4: compresses less than zstd, and faster.
    Lz4 = 2,
}

impl Compression {
    pub const ALL: [Compression; 3] = [Compression::None, Compression::Zstd, Compression::Lz4];

    /// The value of the setting `snapshot.compression`.
    pub const fn name(self) -> &'static str {
        match self {
            Compression::None => "none",
            Compression::Zstd => "zstd",
            Compression::Lz4 => "lz4",
        }
    }

    /// The size of the payload at which a block ends. An LZ4 block is compressed in one step, so it is only as large as
    /// LZ4's window.
    pub(super) fn block_bytes(self) -> usize {
        if self == Compression::Lz4 { 64 << 10 } else { BLOCK_BYTES }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeaderError {
    #[error("the file ends inside its header")]
    Truncated,
    #[error("this is not a Corral snapshot")]
    Magic,
    #[error("the checksum of the header is wrong")]
    Checksum,
    #[error("format version {0} is not supported")]
    Version(u32),
    #[error("compression {0} is not supported")]
    Compression(u8),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// The last transaction that was applied when the walk began. Also in the file name.
    pub start: Zxid,
    /// When the walk began, in ms since the Unix epoch.
    pub wall_ms: i64,
    pub compression: Compression,
}

pub const MAGIC: &[u8; 8] = b"CORRALSN";
/// Version 1 has no digest in its footer, so the tree is first compared at the next transaction.
pub(super) const FORMAT_VERSIONS: RangeInclusive<u32> = 1..=2;

impl Header {
    pub const LEN: usize = 36;

    /// Encodes the header. Also returns its checksum, with which the chain begins.
    pub fn encode(&self) -> ([u8; Header::LEN], u32) {
        let mut bytes = [0; Header::LEN];
        bytes[0..8].copy_from_slice(MAGIC);
        bytes[8..12].copy_from_slice(&FORMAT_VERSIONS.end().to_be_bytes());
        bytes[12..20].copy_from_slice(&self.start.0.to_be_bytes());
        bytes[20..28].copy_from_slice(&self.wall_ms.to_be_bytes());
        bytes[28] = self.compression as u8;

        let crc = crc32c::crc32c(&bytes[..32]);
        bytes[32..].copy_from_slice(&crc.to_be_bytes());
        (bytes, crc)
    }

    /// The format version, if it is unknown here and the header's checksum is valid. `None` otherwise. The
    /// checksum has the same place in every version.
    pub(crate) fn other_version(bytes: &[u8]) -> Option<u32> {
        let bytes = bytes.get(..Header::LEN).filter(|bytes| &bytes[..8] == MAGIC)?;
        let version = u32_at(bytes, 8);
        let is_intact = u32_at(bytes, 32) == crc32c::crc32c(&bytes[..32]);
        (is_intact && !FORMAT_VERSIONS.contains(&version)).then_some(version)
    }

    /// Decodes a header. Also returns its checksum, with which the chain begins.
    pub fn decode(bytes: &[u8]) -> Result<(Header, u32), HeaderError> {
        let bytes = bytes.get(..Header::LEN).ok_or(HeaderError::Truncated)?;
        if &bytes[..8] != MAGIC {
            return Err(HeaderError::Magic);
        }
        let crc = crc32c::crc32c(&bytes[..32]);
        if u32_at(bytes, 32) != crc {
            return Err(HeaderError::Checksum);
        }

        let version = u32_at(bytes, 8);
        if !FORMAT_VERSIONS.contains(&version) {
            return Err(HeaderError::Version(version));
        }
        let compression = Compression::ALL.into_iter().find(|known| *known as u8 == bytes[28]);
        let compression = compression.ok_or(HeaderError::Compression(bytes[28]))?;

        let header = Header { start: Zxid(i64_at(bytes, 12)), wall_ms: i64_at(bytes, 20), compression };
        Ok((header, crc))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    Sessions = 1,
    /// Access control lists and nodes.
    Nodes = 2,
    Footer = 3,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlockHeader {
    pub kind: Kind,
    /// Size of the payload in the file, in bytes.
    pub stored_len: u32,
    /// Size of the uncompressed payload, in bytes.
    pub raw_len: u32,
    /// Number of records in the payload.
    pub count: u32,
    /// Checksum of the block, chained to the block before it.
    pub crc: u32,
}

const BLOCK_MAGIC: u32 = u32::from_be_bytes(*b"CoSb");

/// A block is written at the latest when its payload has this many bytes.
pub(crate) const BLOCK_BYTES: usize = 1 << 20;

/// Upper bound for a block in bytes: a full payload and one more record. A node has at most 2 GiB, like every value in
/// jute, and data that cannot be compressed grows a little.
pub(crate) const BLOCK_BYTES_MAX: u32 = (1 << 31) + (1 << 26);

impl BlockHeader {
    pub const LEN: usize = 24;

    /// Builds the header of a block with the payload `stored`. `prev` is the checksum of the block before it. Returns
    /// `None` if [`BlockHeader::parse`] would refuse the block, because it is too large.
    pub fn new(kind: Kind, count: u32, raw_len: usize, stored: &[u8], prev: u32) -> Option<BlockHeader> {
        let len = |len: usize| u32::try_from(len).ok().filter(|len| *len <= BLOCK_BYTES_MAX);
        let mut header = BlockHeader { kind, stored_len: len(stored.len())?, raw_len: len(raw_len)?, count, crc: 0 };
        header.crc = header.checksum(stored, prev);
        Some(header)
    }

    pub fn encode(&self) -> [u8; BlockHeader::LEN] {
        let mut bytes = [0; BlockHeader::LEN];
        bytes[0..4].copy_from_slice(&BLOCK_MAGIC.to_be_bytes());
        bytes[4] = self.kind as u8;
        bytes[8..12].copy_from_slice(&self.stored_len.to_be_bytes());
        bytes[12..16].copy_from_slice(&self.raw_len.to_be_bytes());
        bytes[16..20].copy_from_slice(&self.count.to_be_bytes());
        bytes[20..].copy_from_slice(&self.crc.to_be_bytes());
        bytes
    }

    pub fn parse(bytes: &[u8; BlockHeader::LEN]) -> Result<BlockHeader, &'static str> {
        if u32_at(bytes, 0) != BLOCK_MAGIC {
            return Err("no block begins here");
        }
        let kind = match bytes[4..8] {
            [1, 0, 0, 0] => Kind::Sessions,
            [2, 0, 0, 0] => Kind::Nodes,
            [3, 0, 0, 0] => Kind::Footer,
            _ => return Err("a block has an unknown kind"),
        };

        let header = BlockHeader {
            kind,
            stored_len: u32_at(bytes, 8),
            raw_len: u32_at(bytes, 12),
            count: u32_at(bytes, 16),
            crc: u32_at(bytes, 20),
        };
        if header.stored_len > BLOCK_BYTES_MAX || header.raw_len > BLOCK_BYTES_MAX {
            return Err("a block has an invalid size");
        }
        Ok(header)
    }

    /// Computes the checksum of the block. `prev` is the checksum of the block before it.
    pub fn checksum(&self, stored: &[u8], prev: u32) -> u32 {
        let bytes = self.encode();
        crc32c::crc32c_append(crc32c::crc32c_append(prev, &bytes[..20]), stored)
    }
}

/// A record of a [`Kind::Nodes`] block.
#[derive(Clone, Copy, Debug)]
pub enum NodeRecord<'a> {
    /// An access control list. Lists are numbered in the order in which they appear.
    Acl(AclList<'a>),
    /// A node. Its access control list is number `acl`.
    Node {
        /// Path of the node.
        path: &'a str,
        /// The node, with the open ACL in place of its own.
        image: NodeImage<'a>,
        /// Number of its access control list.
        acl: u32,
    },
}

pub fn put_acl(out: &mut Vec<u8>, acl: AclList<'_>) {
    out.put_u8(0);
    put_buffer(out, Some(acl.encoded()));
}

pub fn put_node(out: &mut Vec<u8>, path: &str, image: &NodeImage<'_>, acl: u32) {
    out.put_u8(1);
    put_string(out, path);
    put_buffer(out, image.data);

    // The rest has a fixed size, so it needs only one check of the capacity.
    let mut fixed = [0; 64];
    let stat = &image.stat;
    fixed[..4].copy_from_slice(&acl.to_be_bytes());
    let longs = [stat.czxid.0, stat.mzxid.0, stat.pzxid.0, stat.ctime, stat.mtime, stat.owner.0];
    fixed[4..52].copy_from_slice(longs.map(i64::to_be_bytes).as_flattened());
    fixed[52..].copy_from_slice([stat.version, stat.created, stat.aversion].map(i32::to_be_bytes).as_flattened());
    out.extend_from_slice(&fixed);
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    #[error("a record cannot be read: {0}")]
    Malformed(#[from] JuteError),
    #[error("a list is null")]
    NullAcl,
}

pub fn decode_record<'a>(d: &mut Decoder<'a>) -> Result<NodeRecord<'a>, RecordError> {
    if !d.bool()? {
        let bytes = d.buffer()?.ok_or(RecordError::NullAcl)?;
        return AclList::from_encoded(bytes).map(NodeRecord::Acl).map_err(RecordError::Malformed);
    }

    let path = d.string("a path")?;
    let data = d.buffer()?;
    let acl = d.int()? as u32;

    // The fields are in the order of the encoding.
    let stat = StatPersisted {
        czxid: Zxid(d.long()?),
        mzxid: Zxid(d.long()?),
        pzxid: Zxid(d.long()?),
        ctime: d.long()?,
        mtime: d.long()?,
        owner: SessionId(d.long()?),
        version: d.int()?,
        created: d.int()?,
        aversion: d.int()?,
    };
    Ok(NodeRecord::Node { path, image: NodeImage { data, acl: AclList::OPEN, stat }, acl })
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Footer {
    /// The last transaction that was applied when the walk began. The image holds this transaction and all
    /// before it completely.
    pub start: Zxid,
    /// The last transaction that was applied when the walk ended. The image may hold any part of the
    /// transactions from `start` up to this one.
    pub end: Zxid,
    pub nodes: u64,
    /// Size of all payloads before compression, in bytes.
    pub raw_bytes: u64,
    /// Digest of the tree when the walk ended, or zero if that is unknown. `None` in files of format version 1, and if
    /// the log may have another one because of a [skew](crate::tree::skew).
    pub digest: Option<TreeDigest>,
}

impl Footer {
    /// Encoded size in bytes: with the digest, and without it.
    const LEN: usize = 40;
    const LEN_BEFORE: usize = 32;

    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_i64(self.start.0);
        out.put_i64(self.end.0);
        out.put_u64(self.nodes);
        out.put_u64(self.raw_bytes);
        if let Some(digest) = self.digest {
            out.put_u64(digest.0);
        }
    }

    pub fn parse(bytes: &[u8]) -> Result<Footer, &'static str> {
        let digest = match bytes.len() {
            Footer::LEN => Some(TreeDigest(i64_at(bytes, 32) as u64)),
            Footer::LEN_BEFORE => None,
            _ => return Err("the footer has the wrong size"),
        };

        Ok(Footer {
            start: Zxid(i64_at(bytes, 0)),
            end: Zxid(i64_at(bytes, 8)),
            nodes: i64_at(bytes, 16) as u64,
            raw_bytes: i64_at(bytes, 24) as u64,
            digest,
        })
    }
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_be_bytes(bytes[at..at + 4].try_into().expect("four bytes"))
}

fn i64_at(bytes: &[u8], at: usize) -> i64 {
    i64::from_be_bytes(bytes[at..at + 8].try_into().expect("eight bytes"))
}
