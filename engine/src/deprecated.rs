//! The former names of methods. They keep released programs compiling, and nothing in the workspace uses them.

use crate::disk::files::Files;
use crate::error::StorageError;
use crate::history::epochs::{Epochs, Promised};
use crate::history::{DataLayout, History, SnapshotDir};
use crate::txnlog::format::Position;
use crate::txnlog::live_reader::LiveLogReader;
use std::path::Path;

impl History {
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
