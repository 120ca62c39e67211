//! Makes a log durable on demand, for the mode in which its writes are not synced (`log.sync=none`).
//!
//! That mode accepts the loss of the last writes. But recovery takes a snapshot, a high-water mark, an epoch or a later
//! batch as evidence of how far the log was durable, and would report that loss as corruption. So whoever stores such
//! evidence first passes the barrier. In the other modes, passing it does nothing.
//!
//! **Invariants**: the synced position never decreases, and is never beyond the written one; a failed sync is final;
//! the log's own calls never wait for a sync.
//!
//! **Not here**: which files depend on the log (the server).

use super::format::Position;
use super::options::LogOptions;
use super::recovery::Recovered;
use super::segment::file_name;
use crate::disk::LogSync;
use crate::disk::files::Files;
use crate::error::StorageError;
use parking_lot::Mutex;
use std::fs::File;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

/// A handle with which any thread can sync a log. The default is that of a log that syncs each write.
#[derive(Clone, Debug, Default)]
pub struct SyncBarrier(Option<Arc<UnsyncedLog>>);

#[derive(Debug)]
struct UnsyncedLog {
    files: Arc<dyn Files>,
    dir: PathBuf,
    /// The segments before this one were synced when the log was opened.
    first_segment: u32,
    /// The end of the completed writes.
    written: AtomicU64,
    synced: AtomicU64,
    /// Held during a sync. The kernel may report an error to only one of two concurrent calls.
    syncing: Mutex<()>,
    /// The segment whose sync has failed.
    failed: OnceLock<PathBuf>,
}

impl SyncBarrier {
    pub(super) fn new(options: &LogOptions, recovered: &Recovered) -> SyncBarrier {
        if options.mode.sync != LogSync::None {
            return SyncBarrier(None);
        }

        SyncBarrier(Some(Arc::new(UnsyncedLog {
            files: options.files.clone(),
            dir: options.dir.clone(),
            first_segment: recovered.next_segment,
            written: recovered.end.to_u64().into(),
            synced: recovered.end.to_u64().into(),
            syncing: Mutex::new(()),
            failed: OnceLock::new(),
        })))
    }

    /// Blocks until all that the log has reported as [`super::Durable`] would survive a power loss. A failed sync also
    /// poisons the log.
    pub fn sync(&self) -> Result<(), StorageError> {
        let Some(log) = &self.0 else { return Ok(()) };
        let _syncing = log.syncing.lock();
        self.check()?;

        let synced = Position::from_u64(log.synced.load(Ordering::Acquire));
        let written = Position::from_u64(log.written.load(Ordering::Acquire));
        assert!(synced <= written, "only completed writes count as synced");
        if synced == written {
            return Ok(());
        }

        for number in synced.segment.max(log.first_segment)..=written.segment {
            log.sync_segment(number)?;
        }
        log.synced.store(written.to_u64(), Ordering::Release);
        Ok(())
    }

    /// Records that all writes before `end` have completed.
    pub(super) fn advance(&self, end: Position) {
        if let Some(log) = &self.0 {
            log.written.store(end.to_u64(), Ordering::Release);
        }
    }

    /// The end of the last sync. `None` if each write is synced.
    pub(super) fn synced(&self) -> Option<Position> {
        self.0.as_ref().map(|log| Position::from_u64(log.synced.load(Ordering::Acquire)))
    }

    pub(super) fn check(&self) -> Result<(), StorageError> {
        match self.0.as_ref().and_then(|log| log.failed.get()) {
            Some(path) => Err(StorageError::Poisoned { path: path.clone() }),
            None => Ok(()),
        }
    }
}

impl UnsyncedLog {
    /// Opens the segment again, so that the number of descriptors does not grow with the unsynced log.
    fn sync_segment(&self, number: u32) -> Result<(), StorageError> {
        let path = self.dir.join(file_name(number));
        let file = match File::open(&path) {
            // The numbers have gaps. And if another program has deleted the segment, a snapshot must replace it.
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            opened => opened.map_err(StorageError::io("open the segment", &path))?,
        };

        if let Err(source) = self.files.sync(&file) {
            // Even a full disk is final here, because the log no longer has the bytes to write them again.
            self.failed.get_or_init(|| path.clone());
            return Err(StorageError::Io { op: "sync the log", path, source });
        }
        Ok(())
    }
}
