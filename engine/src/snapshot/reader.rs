//! Reads a snapshot back. Every block is checked, and the snapshot counts as valid only after the last one.
//!
//! **Invariants**: the footer is the last block and matches the others; every error names the file and an offset.
//!
//! **Not here**: checksums, compression and threads (`blocks`).

use super::blocks::{Block, Blocks, REUSED_BYTES_MAX, SnapshotFile, corrupt};
use super::format::{Footer, Header, Kind, NodeRecord, RecordError, decode_record};
use super::fuzzy_range;
use crate::chunk::{Prefaulter, with_prefaulting};
use crate::disk::thresholds::Thresholds;
use crate::error::StorageError;
use crate::tree::Tree;
use crate::tree::image::{Builder, NodeBatch, NodeImage};
use corral_proto::jute::Decoder;
use corral_proto::{JuteError, SessionId, SharedAcl, Zxid};
use std::fs::File;
use std::io::Read;
use std::path::Path;

#[derive(Clone, Copy, Debug)]
pub enum SnapshotItem<'a> {
    /// An open session and its timeout in ms.
    Session(SessionId, i32),
    /// A node with its path and its access control list.
    Node(&'a str, NodeImage<'a>),
    Progress(ReadProgress),
}

#[derive(Clone, Copy, Debug)]
pub struct Summary {
    pub header: Header,
    pub footer: Footer,
    /// Number of blocks, including the footer.
    pub blocks: u64,
    pub file_bytes: u64,
}

/// How much of a snapshot has been read and checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReadProgress {
    pub bytes: u64,
    pub of: u64,
    pub nodes: u64,
}

/// The tree of a smaller file has too few huge pages to be worth a thread that faults them in.
const PREFAULTED_BYTES_MIN: u64 = 4 << 20;

/// Reads the snapshot at `path` and passes every part to `each`. Other threads read and check the next blocks
/// meanwhile. The parts belong to a valid snapshot only if this function returns without an error. A part that `each`
/// rejects counts as corruption of its block.
pub fn read(
    path: &Path,
    mut each: impl FnMut(SnapshotItem<'_>) -> Result<(), String>,
) -> Result<Summary, StorageError> {
    let (file, size) = open(path)?;
    let blocks = Blocks::of_file(path, size, &file)?;
    let mut contents = Contents::new(blocks.file.header.start);
    let source = blocks.file;

    blocks.prepare_each(
        Thresholds::PRODUCTION.threaded_bytes_min,
        |_, ()| (),
        |block, ()| {
            contents.take(block, &mut each).map_err(|error| corrupt(path, block.begins, error))?;
            let Some(done) = contents.progress(block, size) else { return Ok(()) };
            each(SnapshotItem::Progress(done)).map_err(|why| corrupt(path, block.begins, why))
        },
    )?;
    contents.summary(source)
}

fn open(path: &Path) -> Result<(File, u64), StorageError> {
    let file = File::open(path).map_err(StorageError::io("open the snapshot", path))?;
    let size = file.metadata().map_err(StorageError::io("read the size of the snapshot", path))?.len();
    Ok((file, size))
}

/// Checks the blocks of a snapshot of `size` bytes that comes from `reader`, without looking at the nodes. Of a block
/// of more than 4 MiB, only the checksum is verified. `path` is only for errors.
pub fn check(path: &Path, size: u64, reader: impl Read) -> Result<(), StorageError> {
    Blocks::of_stream(path, size, reader)?.check_each(|_| Ok(()))
}

/// Why the contents of a block with a valid checksum cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum BlockError {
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

/// A block of nodes, as a worker has decoded it.
pub(super) struct PreparedBlock {
    nodes: NodeBatch,
    acls: Vec<SharedAcl>,
    /// How many access control lists the earlier blocks must have.
    earlier_acls: usize,
}

impl PreparedBlock {
    /// Prepares `block` for a builder with this seed, in the buffers of an earlier one.
    pub(super) fn replace(prepared: &mut Option<PreparedBlock>, block: &Block, seed: u64) {
        let nodes = prepared.take().map_or_else(|| NodeBatch::new(seed), |earlier| earlier.nodes);
        *prepared = PreparedBlock::new(block, nodes);
    }

    /// Returns `None` unless this is a flawless block of nodes of the usual size. [`Contents::take`] handles the rest,
    /// and words all errors.
    fn new(block: &Block, mut nodes: NodeBatch) -> Option<PreparedBlock> {
        if block.header.kind != Kind::Nodes || block.payload.len() > REUSED_BYTES_MAX {
            return None;
        }

        nodes.clear();
        let mut acls = Vec::new();
        let mut earlier_acls = 0;
        let d = &mut Decoder::new(&block.payload);
        for _ in 0..block.header.count {
            match decode_record(d).ok()? {
                NodeRecord::Acl(acl) => acls.push(acl.into()),
                NodeRecord::Node { path, image, acl } => {
                    earlier_acls = earlier_acls.max((acl as usize + 1).saturating_sub(acls.len()));
                    nodes.push(path, image.data, acl, image.stat).ok()?;
                }
            }
        }
        d.is_empty().then_some(PreparedBlock { nodes, acls, earlier_acls })
    }
}

/// Totals of the blocks so far, to compare with the footer.
pub(super) struct Contents {
    start: Zxid,
    acls: Vec<SharedAcl>,
    /// How many of these lists a builder has been given.
    registered_acls: usize,
    blocks: u64,
    nodes: u64,
    raw_bytes: u64,
    pub(super) footer: Option<Footer>,
}

impl Contents {
    pub(super) fn new(start: Zxid) -> Contents {
        Contents { start, acls: Vec::new(), registered_acls: 0, blocks: 0, nodes: 0, raw_bytes: 0, footer: None }
    }

    /// The progress after `block`, unless that is the footer.
    fn progress(&self, block: &Block, of: u64) -> Option<ReadProgress> {
        self.footer.is_none().then(|| ReadProgress { bytes: block.ends(), of, nodes: self.nodes })
    }

    fn summary(&self, SnapshotFile { path, size, header }: SnapshotFile<'_>) -> Result<Summary, StorageError> {
        let footer = fuzzy_range::widen(path, &header, self.footer.expect("the last block is the footer"))?;
        Ok(Summary { header, footer, blocks: self.blocks, file_bytes: size })
    }

    /// Adds the parts of a block to `tree`.
    pub(super) fn build(
        &mut self,
        block: &Block,
        prepared: Option<&PreparedBlock>,
        tree: &mut Builder,
    ) -> Result<(), BlockError> {
        let Some(prepared) = prepared.filter(|prepared| prepared.earlier_acls <= self.acls.len()) else {
            return self.take(block, &mut |item| {
                match item {
                    SnapshotItem::Session(id, timeout_ms) => tree.session(id, timeout_ms),
                    SnapshotItem::Node(path, image) => tree.node(path, &image)?,
                    SnapshotItem::Progress(_) => {}
                }
                Ok(())
            });
        };

        self.acls.extend_from_slice(&prepared.acls);
        for acl in &self.acls[self.registered_acls..] {
            tree.acl(acl.list());
        }
        self.registered_acls = self.acls.len();
        tree.batch(&prepared.nodes);

        self.blocks += 1;
        self.nodes += prepared.nodes.len() as u64;
        self.raw_bytes += block.payload.len() as u64;
        Ok(())
    }

    /// Passes the parts of a block to `each`.
    fn take(
        &mut self,
        block: &Block,
        each: &mut impl FnMut(SnapshotItem<'_>) -> Result<(), String>,
    ) -> Result<(), BlockError> {
        self.blocks += 1;

        let d = &mut Decoder::new(&block.payload);
        match block.header.kind {
            Kind::Sessions => {
                for _ in 0..block.header.count {
                    let id = d.long()?;
                    let timeout_ms = d.int()?;
                    each(SnapshotItem::Session(SessionId(id), timeout_ms)).map_err(BlockError::Rejected)?;
                }
            }
            Kind::Nodes => {
                for _ in 0..block.header.count {
                    match decode_record(d)? {
                        NodeRecord::Acl(acl) => self.acls.push(acl.into()),
                        NodeRecord::Node { path, image, acl } => {
                            let acl = self.acls.get(acl as usize).ok_or(BlockError::MissingAcl)?.list();
                            self.nodes += 1;
                            each(SnapshotItem::Node(path, NodeImage { acl, ..image })).map_err(BlockError::Rejected)?;
                        }
                    }
                }
            }
            Kind::Footer => {
                let footer = Footer::parse(&block.payload).map_err(BlockError::InvalidFooter)?;
                if footer.start != self.start || footer.nodes != self.nodes || footer.raw_bytes != self.raw_bytes {
                    return Err(BlockError::FooterMismatch);
                }
                self.footer = Some(footer);
                return Ok(());
            }
        }

        self.raw_bytes += block.payload.len() as u64;
        if d.is_empty() { Ok(()) } else { Err(BlockError::TrailingBytes) }
    }
}

/// Builds a tree from a snapshot and reports the progress after each block. The log must be replayed before the
/// tree is complete.
pub fn load(path: &Path, seed: u64, progress: impl FnMut(ReadProgress)) -> Result<(Tree, Summary), StorageError> {
    load_with(Thresholds::PRODUCTION, path, seed, progress)
}

pub(crate) fn load_with(
    thresholds: Thresholds,
    path: &Path,
    seed: u64,
    mut progress: impl FnMut(ReadProgress),
) -> Result<(Tree, Summary), StorageError> {
    let (file, size) = open(path)?;
    let blocks = Blocks::of_file(path, size, &file)?;
    let mut contents = Contents::new(blocks.file.header.start);
    let source = blocks.file;

    let mut tree = Builder::new(seed);

    let prepare = move |block: &Block, prepared: &mut _| PreparedBlock::replace(prepared, block, seed);
    let build = || {
        blocks.prepare_each(thresholds.threaded_bytes_min, prepare, |block, prepared| {
            contents.build(block, prepared.as_ref(), &mut tree).map_err(|error| corrupt(path, block.begins, error))?;
            if let Some(done) = contents.progress(block, size) {
                progress(done);
            }
            Ok(())
        })
    };
    with_prefaulting((size >= PREFAULTED_BYTES_MIN).then(Prefaulter::start).as_ref(), build)?;

    let summary = contents.summary(source)?;
    let Footer { start, end, digest, .. } = summary.footer;
    if end < start {
        let why = "the footer's range ends before it begins".to_owned();
        return Err(StorageError::Corrupt { file: path.to_owned(), offset: summary.file_bytes, why });
    }

    let mut tree = tree.finish(start, end, digest);
    if digest.is_none() {
        tree.allow_skew();
    }
    Ok((tree, summary))
}
