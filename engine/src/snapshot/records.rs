//! Packs sessions and nodes into the payloads of blocks. This only copies, so it may happen under the tree's lock.
//!
//! **Invariants**: sessions come first, and each access control list before its nodes. A payload exceeds the block size
//! by less than one record.
//!
//! **Not here**: compression and checksums (`block_encoder`).

use super::format::{Footer, Kind, put_acl, put_node};
use crate::tree::image::NodeImage;
use bytes::BufMut;
use corral_proto::{AclList, SessionId, TreeDigest, Zxid};
use std::collections::{BTreeMap, VecDeque};

pub(super) struct RawBlock {
    pub(super) kind: Kind,
    pub(super) count: u32,
    pub(super) payload: Vec<u8>,
}

impl RawBlock {
    pub(super) fn footer(footer: &Footer) -> RawBlock {
        let mut payload = Vec::new();
        footer.encode(&mut payload);
        RawBlock { kind: Kind::Footer, count: 1, payload }
    }
}

pub(super) struct Records {
    block_bytes: usize,
    block: RawBlock,
    /// The blocks that are complete, which the owner takes.
    pub(super) full: VecDeque<RawBlock>,
    /// The buffer for the next block. A new one would cost page faults.
    pub(super) spare: Vec<u8>,
    acls: BTreeMap<Vec<u8>, u32>,
    nodes: u64,
    raw_bytes: u64,
}

impl Records {
    pub(super) fn new(block_bytes: usize) -> Records {
        Records {
            block_bytes,
            block: RawBlock { kind: Kind::Sessions, count: 0, payload: Vec::new() },
            full: VecDeque::new(),
            spare: Vec::new(),
            acls: BTreeMap::new(),
            nodes: 0,
            raw_bytes: 0,
        }
    }

    /// The size of all payloads so far.
    pub(super) fn bytes(&self) -> u64 {
        self.raw_bytes + self.block.payload.len() as u64
    }

    pub(super) fn session(&mut self, SessionId(id): SessionId, timeout_ms: i32) {
        let payload = self.record(Kind::Sessions);
        payload.put_i64(id);
        payload.put_i32(timeout_ms);
    }

    /// Appends a node, and its access control list if that is new.
    pub(super) fn node(&mut self, path: &str, image: &NodeImage<'_>) {
        let acl = self.acls.get(image.acl.encoded()).copied().unwrap_or_else(|| {
            let number = self.acls.len() as u32;
            self.acls.insert(image.acl.encoded().to_vec(), number);
            self.acl(image.acl);
            number
        });
        self.numbered_node(path, image, acl);
    }

    /// Appends a list for [`Records::numbered_node`]. The lists are numbered from zero.
    pub(super) fn acl(&mut self, list: AclList<'_>) {
        put_acl(self.record(Kind::Nodes), list);
    }

    /// Appends a node with the list of number `acl` in place of its own.
    pub(super) fn numbered_node(&mut self, path: &str, image: &NodeImage<'_>, acl: u32) {
        self.nodes += 1;
        put_node(self.record(Kind::Nodes), path, image, acl);
    }

    /// Counts a record, and returns the payload to append it to.
    fn record(&mut self, kind: Kind) -> &mut Vec<u8> {
        if kind != self.block.kind || self.block.payload.len() >= self.block_bytes {
            self.end_block(kind);
        }
        self.block.count += 1;
        &mut self.block.payload
    }

    fn end_block(&mut self, kind: Kind) {
        let mut payload = std::mem::take(&mut self.spare);
        payload.clear();
        payload.shrink_to(2 * self.block_bytes);
        payload.reserve(self.block.payload.capacity().min(2 * self.block_bytes));

        self.raw_bytes = self.bytes();
        self.full.push_back(std::mem::replace(&mut self.block, RawBlock { kind, count: 0, payload }));
    }

    /// Completes the last block, and appends the footer.
    pub(super) fn finish(&mut self, start: Zxid, end: Zxid, digest: Option<TreeDigest>) -> Footer {
        self.end_block(Kind::Footer);
        let footer = Footer { start, end, nodes: self.nodes, raw_bytes: self.raw_bytes, digest };
        self.full.push_back(RawBlock::footer(&footer));
        footer
    }
}
