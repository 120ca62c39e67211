//! Methods that were renamed or have no purpose any more. They keep released programs compiling, and nothing in the
//! workspace uses them.

use crate::disk::files::Files;
use crate::disk::removal::Shrinking;
#[cfg(feature = "simulated-disk")]
use crate::disk::simulated::SimulatedDisk;
use crate::disk::trial::{Mode, Trial};
use crate::disk::{BlockSize, Disk};
use crate::error::{Corruption, StorageError};
use crate::history::epochs::{Epochs, Promised};
use crate::history::high_water_mark::HighWaterMark;
use crate::history::restore::Restored;
use crate::history::{DataLayout, History, SnapshotDir, StoredHistory};
use crate::tree::Change;
use crate::tree::child_list::ChildList;
use crate::txnlog::allocator::SegmentAllocator;
use crate::txnlog::chain::{BatchRef, Chain, Links, Location};
use crate::txnlog::format::{BatchHeader, Position};
use crate::txnlog::group::{PlacedBatch, RecordSlice};
use crate::txnlog::live_reader::LiveLogReader;
use crate::txnlog::{GroupCommit, Log, RecordRun};
use corral_proto::Zxid;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

impl BlockSize {
    /// The former name of [`BlockSize::DEFAULT`].
    #[deprecated(note = "renamed to `DEFAULT`; the largest size is `LARGEST`")]
    pub const MAX: BlockSize = BlockSize::DEFAULT;

    /// The sizes up to the default.
    #[deprecated(note = "use `SIZES`, which also has the larger ones")]
    pub const ALL: [BlockSize; 4] = *BlockSize::SIZES.first_chunk().expect("there are more");
}

impl History {
    /// The former name of [`History::quarantine_diverged`].
    #[deprecated(note = "renamed to `quarantine_diverged`")]
    pub fn give_up(&mut self, epochs: &mut Epochs) -> Result<PathBuf, StorageError> {
        self.quarantine_diverged(epochs)
    }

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
    /// [`GroupCommit::share_runs`], one record at a time.
    #[deprecated(note = "use `share_runs`")]
    pub fn share_records(&mut self, mut each: impl FnMut(RecordSlice)) {
        self.share_runs(|run| slices_of(run).for_each(&mut each));
    }

    /// The same under an earlier name.
    #[deprecated(note = "use `share_runs`")]
    pub fn cut(&mut self, mut each: impl FnMut(RecordSlice)) {
        self.share_runs(|run| slices_of(run).for_each(&mut each));
    }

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

impl Restored {
    /// The former name of [`Restored::corruptions`].
    #[deprecated(note = "renamed to `corruptions`")]
    pub fn damage(&self) -> Vec<Corruption> {
        self.corruptions()
    }
}

impl SegmentAllocator {
    /// The former name of [`SegmentAllocator::take_failure`].
    #[deprecated(note = "renamed to `take_failure`")]
    pub fn give_up(&mut self) -> Option<StorageError> {
        self.take_failure()
    }

    /// The former name of [`SegmentAllocator::record_usage`].
    #[deprecated(note = "renamed to `record_usage`")]
    pub fn note_used(&mut self, part: u64, whole: u64, written: u64) {
        self.record_usage(part, whole, written);
    }

    /// The former name of [`SegmentAllocator::free_bytes`].
    #[deprecated(note = "renamed to `free_bytes`")]
    pub fn room(&self) -> u64 {
        self.free_bytes()
    }
}

impl ChildList {
    /// The former name of [`ChildList::on_change`].
    #[deprecated(note = "renamed to `on_change`")]
    pub fn note(&mut self, change: &Change, names: &mut Vec<u8>) {
        self.on_change(change, names);
    }
}

impl Trial {
    /// The former name of [`Trial::latency_summary`].
    #[deprecated(note = "renamed to `latency_summary`")]
    pub fn figures(&self, mode: Mode) -> String {
        self.latency_summary(mode)
    }
}

#[cfg(feature = "simulated-disk")]
impl SimulatedDisk {
    /// The former name of [`SimulatedDisk::set_free_space`].
    #[deprecated(note = "renamed to `set_free_space`")]
    pub fn set_room(&self, free_space: u64) {
        self.set_free_space(free_space);
    }
}

impl Chain {
    /// Like [`Chain::starting_at`], with the location as a segment index and an offset.
    #[deprecated(note = "use `starting_at`")]
    pub fn new(links: Links, end: BatchRef, (index, offset): (usize, u32)) -> Chain {
        Chain::starting_at(links, end, Location { index, offset })
    }

    /// Like [`Chain::location`], as a segment index and an offset.
    #[deprecated(note = "use `location`")]
    pub fn stop(&self) -> (usize, u32) {
        let Location { index, offset } = self.location();
        (index, offset)
    }

    /// Like [`Chain::seek`], with the location as a segment index and an offset.
    #[deprecated(note = "use `seek`")]
    pub fn skip_to(&mut self, (index, offset): (usize, u32), header: &BatchHeader) {
        self.seek(Location { index, offset }, header);
    }
}

impl StoredHistory {
    /// The former name of [`StoredHistory::needs_resync`].
    #[deprecated(note = "renamed to `needs_resync`")]
    pub fn is_given_up(&self) -> bool {
        self.needs_resync()
    }
}

impl PlacedBatch {
    /// [`PlacedBatch::unshared_runs`], one record at a time.
    #[deprecated(note = "use `unshared_runs`")]
    pub fn unshared(&self) -> impl Iterator<Item = RecordSlice> + '_ {
        self.unshared_runs().flat_map(slices_of)
    }

    /// The same under an earlier name.
    #[deprecated(note = "use `unshared_runs`")]
    pub fn uncut(&self) -> impl Iterator<Item = RecordSlice> + '_ {
        self.unshared_runs().flat_map(slices_of)
    }
}

impl Shrinking {
    /// The former name of [`Shrinking::truncate`].
    #[deprecated(note = "renamed to `truncate`")]
    pub fn cut(files: &dyn Files, path: &Path, end: u64) -> io::Result<Option<Shrinking>> {
        Shrinking::truncate(files, path, end)
    }
}

fn slices_of(run: RecordRun) -> impl Iterator<Item = RecordSlice> {
    run.into_singles().map(|one| RecordSlice { zxid: one.first(), bytes: one.bytes().clone(), held: one.held() })
}
