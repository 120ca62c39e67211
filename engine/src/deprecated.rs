//! Methods that were renamed or have no purpose any more. They keep released programs compiling, and nothing in the
//! workspace uses them.

use crate::disk::Disk;
use crate::disk::files::Files;
use crate::error::StorageError;
use crate::history::epochs::{Epochs, Promised};
use crate::history::high_water_mark::HighWaterMark;
use crate::history::{DataLayout, History, SnapshotDir};
use crate::txnlog::format::Position;
use crate::txnlog::live_reader::LiveLogReader;
use crate::txnlog::{GroupCommit, Log};
use corral_proto::Zxid;
use std::path::Path;
use std::time::Duration;

impl History {
    /// The former name of [`History::high_water_mark`].
    #[deprecated(note = "renamed to `high_water_mark`")]
    pub fn known_end(&self, logged: Zxid) -> HighWaterMark {
        self.high_water_mark(logged)
    }

    /// The former name of [`History::record_high_water_mark`].
    #[deprecated(note = "renamed to `record_high_water_mark`")]
    pub fn note_end(&self, logged: Zxid) -> Result<(), StorageError> {
        self.record_high_water_mark(logged)
    }

    /// The former name of [`History::layout`].
    #[deprecated(note = "renamed to `layout`")]
    pub fn places(&self) -> &DataLayout {
        self.layout()
    }
}

impl Epochs {
    /// The former name of [`Epochs::peek`].
    #[deprecated(note = "renamed to `peek`")]
    pub fn look(dir: &Path, copy_dir: &Path) -> Result<Option<Promised>, StorageError> {
        Epochs::peek(dir, copy_dir)
    }
}

impl SnapshotDir {
    /// The former name of [`SnapshotDir::store_high_water_mark`].
    #[deprecated(note = "renamed to `store_high_water_mark`")]
    pub fn write_note(&self, files: &dyn Files, mark: HighWaterMark) -> Result<(), StorageError> {
        self.store_high_water_mark(files, mark)
    }

    /// The former name of [`SnapshotDir::monitor`].
    #[deprecated(note = "renamed to `monitor`")]
    pub fn look(&mut self, files: &dyn Files) -> bool {
        self.monitor(files)
    }
}

impl LiveLogReader {
    /// The former name of [`LiveLogReader::batch_position`].
    #[deprecated(note = "renamed to `batch_position`")]
    pub fn place(&self) -> Option<Position> {
        self.batch_position()
    }
}

impl<D: Disk> Log<D> {
    /// The former name of [`Log::free_bytes`].
    #[deprecated(note = "renamed to `free_bytes`")]
    pub fn room(&self) -> u64 {
        self.free_bytes()
    }

    /// Does nothing, and returns false.
    #[deprecated(note = "the log does not react to CPU steal; set a group commit delay instead")]
    pub fn hear_stolen(&mut self, _stolen: f64) -> bool {
        false
    }

    /// Does nothing.
    #[deprecated(note = "the log does not react to CPU steal; set a group commit delay instead")]
    pub fn note_load(&mut self, _is_busy: bool) {}

    /// The group commit delay.
    #[deprecated(note = "use `GroupCommit::delay`")]
    pub fn distance(&self) -> Duration {
        self.group.delay()
    }
}

impl GroupCommit {
    /// Raises the group commit delay to `distance`, which also keeps batches that are not full at least this far apart.
    #[deprecated(note = "pass a delay to `GroupCommit::new`")]
    pub fn keep_apart(&mut self, distance: Duration) {
        self.delay = self.delay.max(distance);
    }

    /// The former name of [`GroupCommit::delay`].
    #[deprecated(note = "renamed to `delay`")]
    pub fn distance(&self) -> Duration {
        self.delay()
    }
}
