//! Directories that are created atomically: [`NewDir`], and the data of a new server ([`NewServer`]).
//!
//! A server starts only if its log is there and belongs to its data ([`corral_engine::history::identity`]). So the
//! identities are written first, and the directory of the log gets its name last. After a crash in between, a
//! server refuses the directory.
//!
//! **Invariants**: an existing file is never touched; an error leaves nothing behind.

use super::apache::directory::{EpochPair, FENCE, LEVEL};
use super::error::ConversionError;
use super::log_writer::{self, Writer};
use corral_engine::disk::files::{Files, RealFiles, real};
use corral_engine::disk::replace_file::{make_dir, replace_file, sync_dir};
use corral_engine::history::epochs::Epochs;
use corral_engine::history::high_water_mark::HighWaterMark;
use corral_engine::history::identity::Identity;
use corral_engine::history::layout::{LOG_DIR, SNAPSHOT_DIR};
use corral_engine::snapshot::format::Compression;
use corral_engine::snapshot::fuzzy_range;
use corral_engine::snapshot::writer::{SnapshotOptions, take};
use corral_engine::tree::Applied;
use corral_engine::txnlog::chain::BatchRef;
use corral_engine::{StorageError, Tree};
use corral_proto::{SessionId, Txn, TxnEntry, TxnHeader, Xid, Zxid};
use parking_lot::RwLock;
use rand::RngExt;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::time::SystemTime;

/// A directory that is being filled. Unless [`NewDir::keep`] is called, its contents are deleted in the end.
#[derive(Debug)]
pub struct NewDir {
    path: PathBuf,
    existed: bool,
    is_kept: bool,
}

impl NewDir {
    /// Creates the directory, or takes an empty one.
    pub fn create(path: &Path) -> Result<NewDir, ConversionError> {
        let existed = path.exists();
        log_writer::prepare(path)?;
        Ok(NewDir { path: path.to_owned(), existed, is_kept: false })
    }

    /// Keeps the contents.
    pub fn keep(mut self) {
        self.is_kept = true;
    }
}

impl Drop for NewDir {
    fn drop(&mut self) {
        if self.is_kept {
            return;
        }
        for entry in fs::read_dir(&self.path).into_iter().flatten().flatten() {
            let path = entry.path();
            let _ = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
        }
        if !self.existed {
            let _ = fs::remove_dir(&self.path);
        }
    }
}

/// The data of a new server: a tree, and the log that led to it.
pub struct NewServer {
    pub tree: Tree,
    /// It must get every transaction that `tree` gets.
    pub log: Writer,
    identity: Identity,
    has_snapshot: bool,
    /// `dataDir` and, if it is another one, `dataLogDir`.
    dirs: Vec<NewDir>,
}

/// The name of the log's directory until everything else is in place.
const UNFINISHED_LOG: &str = "corral-log.new";
/// The timeout of a session whose own one is not known, in ms.
const TIMEOUT_MS: i32 = 30_000;

fn now_ms() -> i64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_millis() as i64
}

/// Stores the epochs of a ZooKeeper member whose history ends with `last`.
fn write_epochs(dir: &Path, EpochPair { accepted, current }: EpochPair, last: Zxid) -> Result<(), StorageError> {
    // Without a leader so far, it is like any standalone server that becomes a member.
    let was_standalone = current == 0 && last.epoch() == 0;
    let mut epochs = Epochs::open(real(), dir, if was_standalone { last } else { Zxid::new(current, 0) })?;

    epochs.promise(accepted.max(epochs.accepted()))?;
    if current > 0 {
        epochs.take_over(current)?;
    }
    Ok(())
}

impl NewServer {
    /// Begins with this tree, in empty or new directories.
    pub fn create(
        data: &Path,
        log: Option<&Path>,
        segment_bytes: u64,
        tree: Tree,
    ) -> Result<NewServer, ConversionError> {
        let mut dirs = vec![NewDir::create(data)?];
        if let Some(log) = log.filter(|log| *log != data) {
            dirs.push(NewDir::create(log)?);
        }

        let identity = Identity(rand::make_rng::<rand::rngs::SmallRng>().random());
        for dir in &dirs {
            replace_file(&RealFiles, &dir.path, LEVEL, FENCE.as_bytes())?;
            identity.write(&RealFiles, &dir.path)?;
        }

        let log = dirs[dirs.len() - 1].path.join(UNFINISHED_LOG);
        make_dir(&RealFiles, &log)?;
        identity.write(&RealFiles, &log)?;
        let log = Writer::new(&log, segment_bytes, BatchRef::default(), tree.last_applied())?;
        Ok(NewServer { tree, log, identity, has_snapshot: false, dirs })
    }

    /// Applies and logs the next transaction. Returns what it did to the tree.
    pub fn apply(&mut self, entry: &TxnEntry<'_>) -> Result<Applied, ConversionError> {
        let applied = self.tree.apply(entry, None);
        self.log.append(entry)?;
        Ok(applied)
    }

    /// Opens the sessions that have ephemeral nodes but are not open. Only a snapshot without its log has them: its
    /// server wrote the sessions first, and the nodes later. Clients may resume these sessions. The others expire, and
    /// their nodes are deleted.
    pub fn open_missing_sessions(&mut self) -> Result<(), ConversionError> {
        let owners = self.tree.all_ephemerals().map(|(session, _)| session);
        let missing: Vec<SessionId> = owners.filter(|owner| !self.tree.sessions().contains_key(owner)).collect();
        for session in missing {
            let last = self.tree.last_applied();
            let Some(zxid) = last.next() else {
                let dir = self.dirs[0].path.display();
                return Err(ConversionError::Failed(format!(
                    "{dir}: {last} is the highest possible zxid of its epoch"
                )));
            };
            let header = TxnHeader { session, cxid: Xid(0), zxid, time_ms: now_ms() };
            self.apply(&TxnEntry { header, txn: Txn::CreateSession { timeout_ms: TIMEOUT_MS }, digest: None })?;
        }
        Ok(())
    }

    /// Writes the server's only snapshot now, unless it has one. Later transactions are then only in the log, from
    /// which a leader can have them truncated.
    pub fn ensure_snapshot(&mut self) -> Result<(), ConversionError> {
        if self.has_snapshot {
            return Ok(());
        }
        self.has_snapshot = true;

        let dir = self.dirs[0].path.join(SNAPSHOT_DIR);
        make_dir(&RealFiles, &dir)?;
        self.identity.write(&RealFiles, &dir)?;

        let options = SnapshotOptions { files: real(), dir, compression: Compression::Zstd, rate_limit: 0 };
        let tree = RwLock::new(std::mem::replace(&mut self.tree, Tree::new(0)));
        let taken = take(&options, &tree, now_ms(), &AtomicBool::new(false));
        self.tree = tree.into_inner();
        taken?;
        Ok(())
    }

    /// Writes the rest: a snapshot, the promised and the current epoch if they are known, and the server's id.
    pub fn finish(mut self, epochs: Option<EpochPair>, id: Option<&str>) -> Result<Tree, ConversionError> {
        self.ensure_snapshot()?;
        // After an error the log is dropped first: its thread may be creating a segment.
        let NewServer { dirs, tree, log, identity, .. } = self;

        let data = &dirs[0].path;
        if let Some(epochs) = epochs {
            write_epochs(data, epochs, tree.last_applied())?;
        }
        if let Some(id) = id {
            replace_file(&RealFiles, data, "myid", id.as_bytes())?;
        }

        log.finish()?;
        // The log may be empty. Without the mark, a server whose snapshot is then lost would start with an empty tree.
        HighWaterMark { history: identity, logged: tree.last_applied() }.write(&RealFiles, data)?;
        fuzzy_range::record(&RealFiles, &data.join(SNAPSHOT_DIR), tree.exact_from(), false)?;

        let log_dir = &dirs[dirs.len() - 1].path;
        let final_path = log_dir.join(LOG_DIR);
        let named = RealFiles.rename(&log_dir.join(UNFINISHED_LOG), &final_path);
        named.map_err(StorageError::io("rename the log to", &final_path))?;
        sync_dir(&RealFiles, log_dir)?;

        for dir in dirs {
            dir.keep();
        }
        Ok(tree)
    }
}
