//! Reads a snapshot back. Every block is checked, and the snapshot counts as valid only after the last one.
//!
//! **Invariants**: a length is compared with the rest of the file before memory is allocated for it; the footer
//! is the last block and nothing follows it; every error names the file and an offset.

use super::format::{BlockHeader, Compression, Footer, Header, Kind, NodeRecord, RecordError, decode_record};
use super::fuzzy_range;
use crate::error::StorageError;
use crate::tree::Tree;
use crate::tree::image::{Builder, NodeImage};
use corral_proto::jute::Decoder;
use corral_proto::{AclList, JuteError, SessionId};
use crossbeam::channel::{Sender, bounded};
use std::fs::File;
use std::io::{BufReader, Read};
use std::path::{Path, PathBuf};

/// A part of a snapshot, as [`read`] returns it.
#[derive(Clone, Copy, Debug)]
pub enum SnapshotItem<'a> {
    /// An open session and its timeout in ms.
    Session(SessionId, i32),
    /// A node with its path and its access control list.
    Node(&'a str, NodeImage<'a>),
    /// Progress, after each block.
    Progress(ReadProgress),
}

/// Header, footer and size of a snapshot.
#[derive(Clone, Copy, Debug)]
pub struct Summary {
    /// The header of the file.
    pub header: Header,
    /// The footer of the file.
    pub footer: Footer,
    /// Number of blocks, including the footer.
    pub blocks: u64,
    /// Size of the file in bytes.
    pub file_bytes: u64,
}

/// How much of a snapshot has been read and checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReadProgress {
    /// Bytes read so far.
    pub bytes: u64,
    /// Size of the file in bytes.
    pub of: u64,
    /// Nodes read so far.
    pub nodes: u64,
}

/// Upper bound for the number of nodes that memory is reserved for. The estimate comes from the first block,
/// and a block that compresses well leads to any number.
const RESERVE_MAX: u128 = 1 << 20;

/// Number of blocks that the reader thread may be ahead.
const AHEAD: usize = 8;

/// Reads the snapshot at `path` and passes every part to `each`. Another thread reads and checks the next
/// blocks meanwhile. The parts belong to a valid snapshot only if this function returns without an error.
///
/// # Errors
/// [`StorageError::Corrupt`] with the offset of the corrupt block, also if `each` rejects a part;
/// [`StorageError::Newer`] when a newer version wrote the file; [`StorageError::Io`] when the file cannot be
/// opened or read.
pub fn read(
    path: &Path,
    mut each: impl FnMut(SnapshotItem<'_>) -> Result<(), String>,
) -> Result<Summary, StorageError> {
    let file = File::open(path).map_err(StorageError::io("open the snapshot", path))?;
    let size = file.metadata().map_err(StorageError::io("read the size of the snapshot", path))?.len();
    let mut source = Source { reader: BufReader::with_capacity(1 << 20, file), path: path.to_owned(), at: 0, size };
    let (header, crc) = source.header()?;

    let corrupt = |offset: u64, why: String| StorageError::Corrupt { file: path.to_owned(), offset, why };
    std::thread::scope(|scope| {
        let (sender, blocks) = bounded(AHEAD);
        std::thread::Builder::new()
            .name("replay".to_owned())
            .spawn_scoped(scope, move || source.check_all(header, crc, &sender))
            .map_err(StorageError::io("start the reader thread for", path))?;

        let mut state = Contents { header, acls: Vec::new(), blocks: 0, nodes: 0, raw_bytes: 0 };
        loop {
            let block = blocks.recv().expect("the last message is an error or the footer")?;
            let footer = state.take(&block, &mut each).map_err(|error| corrupt(block.begins, error.to_string()))?;
            if let Some(footer) = footer {
                let footer = fuzzy_range::widen(path, &header, footer)?;
                return Ok(Summary { header, footer, blocks: state.blocks, file_bytes: size });
            }

            let done = ReadProgress { bytes: block.ends, of: size, nodes: state.nodes };
            each(SnapshotItem::Progress(done)).map_err(|why| corrupt(block.begins, why))?;
        }
    })
}

/// Checks the blocks of a snapshot of `size` bytes that comes from `reader`, without looking at the nodes. `path` is
/// only for errors.
///
/// # Errors
/// As [`read`].
pub fn check(path: &Path, size: u64, reader: impl Read) -> Result<(), StorageError> {
    let mut source = Source { reader, path: path.to_owned(), at: 0, size };
    let (header, mut crc) = source.header()?;
    while source.block(header.compression, &mut crc)?.kind != Kind::Footer {}
    Ok(())
}

/// Why the contents of a block with a valid checksum cannot be used.
#[derive(Debug, thiserror::Error)]
enum BlockError {
    #[error(transparent)]
    Session(#[from] JuteError),
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error("a node refers to a missing access control list")]
    MissingAcl,
    #[error("{0}")]
    InvalidFooter(&'static str),
    #[error("the footer does not match the blocks before it")]
    FooterMismatch,
    #[error("a block holds more bytes than its records")]
    TrailingBytes,
    /// The caller of [`read`] has rejected an item.
    #[error("{0}")]
    Rejected(String),
}

/// A checked block, with its payload uncompressed.
struct Block {
    begins: u64,
    ends: u64,
    kind: Kind,
    count: u32,
    payload: Vec<u8>,
}

/// Totals of the blocks so far, to compare with the footer.
struct Contents {
    header: Header,
    acls: Vec<Vec<u8>>,
    blocks: u64,
    nodes: u64,
    raw_bytes: u64,
}

impl Contents {
    /// Passes the parts of a block to `each`. Returns the footer if the block is that.
    fn take(
        &mut self,
        block: &Block,
        each: &mut impl FnMut(SnapshotItem<'_>) -> Result<(), String>,
    ) -> Result<Option<Footer>, BlockError> {
        self.blocks += 1;

        let d = &mut Decoder::new(&block.payload);
        match block.kind {
            Kind::Sessions => {
                for _ in 0..block.count {
                    let id = d.long()?;
                    let timeout_ms = d.int()?;
                    each(SnapshotItem::Session(SessionId(id), timeout_ms)).map_err(BlockError::Rejected)?;
                }
            }
            Kind::Nodes => {
                for _ in 0..block.count {
                    match decode_record(d)? {
                        NodeRecord::Acl(acl) => self.acls.push(acl.encoded().to_vec()),
                        NodeRecord::Node { path, image, acl } => {
                            let list = self.acls.get(acl as usize).ok_or(BlockError::MissingAcl)?;
                            let acl = AclList::from_encoded(list).expect("checked when it was read");
                            self.nodes += 1;
                            each(SnapshotItem::Node(path, NodeImage { acl, ..image })).map_err(BlockError::Rejected)?;
                        }
                    }
                }
            }
            Kind::Footer => {
                let footer = Footer::parse(&block.payload).map_err(BlockError::InvalidFooter)?;
                if footer.start != self.header.start || footer.nodes != self.nodes || footer.raw_bytes != self.raw_bytes
                {
                    return Err(BlockError::FooterMismatch);
                }
                return Ok(Some(footer));
            }
        }

        self.raw_bytes += block.payload.len() as u64;
        if d.is_empty() { Ok(None) } else { Err(BlockError::TrailingBytes) }
    }
}

/// Builds a tree from a snapshot and reports the progress after each block. The log must be replayed before the
/// tree is complete.
///
/// # Errors
/// As [`read`].
pub fn load(path: &Path, seed: u64, mut progress: impl FnMut(ReadProgress)) -> Result<(Tree, Summary), StorageError> {
    let mut tree = Builder::new(seed);
    let mut reserved = false;
    let summary = read(path, |item| {
        match item {
            SnapshotItem::Session(id, timeout_ms) => tree.session(id, timeout_ms),
            SnapshotItem::Node(path, image) => tree.node(path, &image)?,
            SnapshotItem::Progress(done) => {
                // Estimate the number of nodes from the size of the first ones.
                if done.nodes > 0 && !reserved {
                    let nodes = u128::from(done.nodes) * u128::from(done.of) / u128::from(done.bytes);
                    tree.reserve(nodes.min(RESERVE_MAX) as usize);
                    reserved = true;
                }
                progress(done);
            }
        }
        Ok(())
    })?;

    let Footer { start, end, digest, .. } = summary.footer;
    if end < start {
        let why = "the footer's range ends before it begins".to_owned();
        return Err(StorageError::Corrupt { file: path.to_owned(), offset: summary.file_bytes, why });
    }
    Ok((tree.finish(start, end, digest), summary))
}

struct Source<R> {
    reader: R,
    path: PathBuf,
    at: u64,
    size: u64,
}

impl<R: Read> Source<R> {
    /// Reads the header. Also returns its checksum, with which the chain of blocks begins.
    fn header(&mut self) -> Result<(Header, u32), StorageError> {
        let header = self.take(Header::LEN as u64)?;
        if let Some(version) = Header::other_version(&header) {
            return Err(StorageError::Newer { file: self.path.clone(), version });
        }
        Header::decode(&header).map_err(|why| self.corrupt(0, why))
    }

    /// Sends all blocks up to the footer or the first corrupt one. Stops early if the receiver is gone.
    fn check_all(&mut self, header: Header, mut crc: u32, sender: &Sender<Result<Block, StorageError>>) {
        loop {
            let block = self.block(header.compression, &mut crc);
            let has_more = block.as_ref().is_ok_and(|block| block.kind != Kind::Footer);
            if sender.send(block).is_err() || !has_more {
                return;
            }
        }
    }

    fn block(&mut self, compression: Compression, crc: &mut u32) -> Result<Block, StorageError> {
        let begins = self.at;
        let bytes = self.take(BlockHeader::LEN as u64)?;
        let bytes: &[u8; BlockHeader::LEN] = bytes.as_slice().try_into().expect("take returns the requested length");
        let block = BlockHeader::parse(bytes).map_err(|why| self.corrupt(begins, why))?;

        let stored = self.take(block.stored_len.into())?;
        if block.checksum(&stored, *crc) != block.crc {
            return Err(self.corrupt(begins, "the checksum of a block is wrong"));
        }
        *crc = block.crc;

        let len = block.raw_len as usize;
        let payload = match compression {
            Compression::None => stored,
            Compression::Zstd => zstd::bulk::decompress(&stored, len).map_err(|why| self.corrupt(begins, why))?,
            Compression::Lz4 => lz4_flex::block::decompress(&stored, len).map_err(|why| self.corrupt(begins, why))?,
        };
        if payload.len() != len {
            return Err(self.corrupt(begins, "the size of a block does not match its header"));
        }

        if block.kind == Kind::Footer && self.at != self.size {
            return Err(self.corrupt(self.at, "unexpected data follows the footer"));
        }
        Ok(Block { begins, ends: self.at, kind: block.kind, count: block.count, payload })
    }

    fn take(&mut self, len: u64) -> Result<Vec<u8>, StorageError> {
        if self.size - self.at < len {
            return Err(self.corrupt(self.at, "the file ends before its footer"));
        }

        let mut bytes = vec![0; len as usize];
        self.reader.read_exact(&mut bytes).map_err(StorageError::io("read the snapshot", &self.path))?;
        self.at += len;
        Ok(bytes)
    }

    fn corrupt(&self, offset: u64, why: impl ToString) -> StorageError {
        StorageError::Corrupt { file: self.path.clone(), offset, why: why.to_string() }
    }
}
