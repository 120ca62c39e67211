//! Takes a snapshot while the tree is in use.
//!
//! The walk holds the tree's read lock for a few nodes at a time, so a writer never waits longer than that.
//! Checksums, compression, writing and [yielding](crate::yielding) happen without the lock. Changes made meanwhile are
//! not tracked: the replay of the log makes up for them. Writes bypass the page cache where the file system allows it.
//! So the one sync at the end has no backlog to flush in a burst.
//!
//! **Invariants**: a file gets its final name only after its contents are durable; a cancelled or failed
//! snapshot leaves no file; no snapshot begins on a tentative tree, because the zxid in its name counts as committed;
//! the fuzzy range is empty or ends with a transaction, never with the beginning of an epoch, which no log reaches.
//!
//! **Not here**: when a snapshot is taken ([`super::schedule`]), on which thread (the server), which snapshots
//! are kept ([`crate::history::retention`]).

#![expect(clippy::disallowed_methods, reason = "the report needs a clock, and the log may not be durable yet")]

use super::block_encoder::BlockEncoder;
use super::file_name;
use super::format::{Compression, Footer, Header};
use super::paced_file::PacedFile;
use super::records::Records;
use crate::disk::files::Files;
use crate::disk::replace_file::sync_dir;
use crate::error::StorageError;
use crate::mutation::{self, Mutation};
use crate::tree::Tree;
use crate::tree::image::SiblingWalk;
use crate::txnlog::SyncBarrier;
use crate::yielding::Yielder;
use corral_proto::{SessionId, Zxid};
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Upper bound for the nodes that are read under one hold of the lock. That takes a few tens of microseconds at
/// most.
const WALK_NODES: usize = 64;
/// Pause between two checks whether the log is durable.
const WAIT: Duration = Duration::from_millis(1);
/// Bytes after which a hold of the lock ends early, because nodes may be large.
const WALK_BYTES: u64 = 256 << 10;

#[derive(Clone, Debug)]
pub struct SnapshotOptions {
    pub files: Arc<dyn Files>,
    pub dir: PathBuf,
    pub compression: Compression,
    /// Upper bound for bytes written per second. 0: no limit.
    pub rate_limit: u64,
}

/// The log without which a snapshot cannot be restored.
pub struct LogDependency<F> {
    /// Returns true once the log has reported this transaction as durable.
    pub is_durable: F,
    pub barrier: SyncBarrier,
}

/// What a snapshot reads from the tree before its walk.
pub struct Beginning {
    start: Zxid,
    sessions: BTreeMap<SessionId, i32>,
}

impl Beginning {
    /// Begins a snapshot of `tree`. Returns `None` if the tree is tentative.
    pub fn of(tree: &Tree) -> Option<Beginning> {
        (!tree.is_tentative()).then(|| Beginning { start: tree.last_applied(), sessions: tree.sessions().clone() })
    }
}

#[derive(Clone, Debug)]
pub struct Taken {
    pub path: PathBuf,
    pub footer: Footer,
    pub file_bytes: u64,
    pub took: Duration,
}

/// Takes a snapshot of `tree`. Returns `None` if `cancel` was set before the end, or if the tree [is
/// tentative](Tree::is_tentative). After an error, the unfinished file is deleted.
pub fn take(
    options: &SnapshotOptions,
    tree: &RwLock<Tree>,
    wall_ms: i64,
    cancel: &AtomicBool,
) -> Result<Option<Taken>, StorageError> {
    let log = LogDependency { is_durable: |_| true, barrier: SyncBarrier::default() };
    write_after_log(options, tree, wall_ms, cancel, log)
}

/// Like [`take`], but the file gets its final name only when the log is durable up to the last transaction in the
/// snapshot, and its barrier is passed. Without that log the snapshot could not be restored.
pub(crate) fn write_after_log(
    options: &SnapshotOptions,
    tree: &RwLock<Tree>,
    wall_ms: i64,
    cancel: &AtomicBool,
    log: LogDependency<impl Fn(Zxid) -> bool>,
) -> Result<Option<Taken>, StorageError> {
    let Some(beginning) = Beginning::of(&tree.read()) else { return Ok(None) };
    write_from(beginning, options, tree, wall_ms, cancel, log)
}

/// Walks the tree for a snapshot that has begun. A simulation can change the tree in between.
pub fn write_from(
    Beginning { start, sessions }: Beginning,
    options: &SnapshotOptions,
    tree: &RwLock<Tree>,
    wall_ms: i64,
    cancel: &AtomicBool,
    log: LogDependency<impl Fn(Zxid) -> bool>,
) -> Result<Option<Taken>, StorageError> {
    let began = Instant::now();
    let path = options.dir.join(file_name(start));
    let unnamed = path.with_extension("new");
    let header = Header { start, wall_ms, compression: options.compression };

    let published = match write_file(options, &unnamed, &header, &sessions, tree, cancel) {
        Ok(Some(file)) => publish(options, file, &unnamed, &path, cancel, log),
        unfinished => unfinished,
    };
    if !matches!(published, Ok(Some(_))) {
        let _ = options.files.remove(&unnamed);
    }

    let Some(WrittenFile { footer, file_bytes }) = published? else { return Ok(None) };
    Ok(Some(Taken { path, footer, file_bytes, took: began.elapsed() }))
}

/// A snapshot that is durable under its temporary name.
struct WrittenFile {
    footer: Footer,
    file_bytes: u64,
}

/// Writes a whole snapshot to `path` and syncs it. Returns `None` if it was cancelled.
fn write_file(
    options: &SnapshotOptions,
    path: &Path,
    header: &Header,
    sessions: &BTreeMap<SessionId, i32>,
    tree: &RwLock<Tree>,
    cancel: &AtomicBool,
) -> Result<Option<WrittenFile>, StorageError> {
    let mut file = PacedFile::create(options.files.clone(), path, options.rate_limit)?;
    let mut encoder = BlockEncoder::new(path.to_owned(), header).leaving_a_core();
    let mut records = Records::new(header.compression.block_bytes());
    for (id, timeout_ms) in sessions {
        records.session(*id, *timeout_ms);
    }

    let mut walk = SiblingWalk::new(&tree.read());
    let mut yielder = Yielder::default();
    while !cancel.load(Ordering::Relaxed) {
        let footer = walk_step(&mut walk, &tree.read(), header.start, &mut records);
        yielder.yield_if_due();
        encoder.drain(&mut records, &mut |bytes| file.put(bytes))?;

        if let Some(footer) = footer {
            return Ok(Some(WrittenFile { footer, file_bytes: file.finish()? }));
        }
    }
    Ok(None)
}

/// Renames `file` from `unnamed` to `path` once the log is durable up to its last transaction. Returns `None` if the
/// snapshot was cancelled before that.
fn publish(
    options: &SnapshotOptions,
    file: WrittenFile,
    unnamed: &Path,
    path: &Path,
    cancel: &AtomicBool,
    log: LogDependency<impl Fn(Zxid) -> bool>,
) -> Result<Option<WrittenFile>, StorageError> {
    while !(log.is_durable)(file.footer.end) {
        if cancel.load(Ordering::Relaxed) {
            return Ok(None);
        }
        std::thread::sleep(WAIT);
    }
    log.barrier.sync()?;

    options.files.rename(unnamed, path).map_err(StorageError::io("rename the snapshot to", path))?;
    sync_dir(&*options.files, &options.dir)?;
    Ok(Some(file))
}

/// Adds the next few nodes. After the last one it returns the footer, with the tree's last transaction and digest.
fn walk_step(walk: &mut SiblingWalk, tree: &Tree, start: Zxid, records: &mut Records) -> Option<Footer> {
    let enough = records.bytes() + WALK_BYTES;
    let has_more = walk.step(tree, WALK_NODES, |path, image| {
        records.node(path, &image);
        records.bytes() < enough
    });
    if has_more {
        return None;
    }

    let end = if mutation::is_on(Mutation::SnapshotsEndWithAnEpoch) {
        tree.last_applied()
    } else {
        tree.last_txn().max(start)
    };
    // With a skew, the digest would contradict the log.
    Some(records.finish(start, end, tree.skew().is_none().then(|| tree.digest())))
}
