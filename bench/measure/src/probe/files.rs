//! The files that a probe writes to. Each is prepared in its state, in a separate directory that is removed
//! at the end.
//!
//! The files are made as the log makes its segments, so on btrfs they are overwritten in place.
//!
//! Files with written blocks are made twice, once for direct I/O and once for writes through the page cache.
//! So no cell meets the cached pages of the other kind. They are made anew in each round.
//! Within a round the cells share them: each cell goes on where the last one ended, and wraps at the end of
//! the file. Files that grow, or are only allocated, are made for one cell.
//!
//! **Invariants**: there is no file for a cell whose writes would only look durable. No writes are pending when a cell
//! ends, because they would slow down the next one. At most
//! [`FILES`] files exist at a time. The directory is removed with [`Files`], also after an interrupt.
//!
//! **Not here**: the writes that are measured.

use super::error::ProbeError;
use super::plan::{Cell, FILE_BYTES, State};
use super::trial::find_trial;
use crate::host::idle::Disks;
use crate::host::scratch::ScratchDir;
use corral_engine::disk::aligned::AlignedBuf;
use corral_engine::disk::durability::Durability;
use corral_engine::disk::filesystem::free_bytes;
use corral_engine::disk::{BlockSize, WriteMode, bulk, in_place};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use rustix::fs::{Advice, FallocateFlags, fadvise, fallocate};
use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// Number of files: zeroed and recycled, each direct and buffered, and one that grows or is allocated.
const FILES: u64 = 5;
const FILE_BYTES_MIN: u64 = 4 << 20;
const CHUNK: usize = 1 << 20;
/// A cell begins at a multiple of this: the largest size that is measured. So no write crosses a block of the
/// disk because an earlier cell wrote smaller ones.
const CELL_ALIGN: u64 = 65_536;

#[derive(Debug)]
pub struct Target {
    pub file: Arc<File>,
    path: PathBuf,
    state: State,
    at: u64,
    end: u64,
}

impl Target {
    /// The offset of the next write of `bytes`; `None` if the file is full and must not be overwritten.
    pub fn take(&mut self, bytes: usize) -> Option<u64> {
        let bytes = bytes as u64;
        if self.at + bytes > self.end {
            if !self.state.is_written() {
                return None;
            }
            self.at = 0;
        }
        self.at += bytes;
        Some(self.at - bytes)
    }
}

/// A file with written blocks, and the offset for the next cell.
#[derive(Debug)]
struct Written {
    path: PathBuf,
    next: u64,
}

#[derive(Debug)]
pub struct Files<'a> {
    dir: ScratchDir,
    disks: Disks,
    durability: Durability,
    log_mode: OnceCell<Result<WriteMode, String>>,
    bytes: u64,
    written: BTreeMap<(State, bool), Written>,
    random: SmallRng,
    stop: &'a AtomicBool,
}

impl<'a> Files<'a> {
    pub fn make(parent: &Path, seed: u64, stop: &'a AtomicBool) -> Result<Files<'a>, String> {
        let dir = ScratchDir::make(parent, "probe-")?;
        let free = free_bytes(dir.path())
            .map_err(|error| format!("cannot read the free space of {}: {error}", parent.display()))?;
        let bytes =
            file_bytes(free.unwrap_or(u64::MAX), FILE_BYTES).map_err(|why| format!("{} {why}", parent.display()))?;

        let disks = Disks::below([dir.path()]);
        let durability = Durability::of(dir.path());
        let random = SmallRng::seed_from_u64(seed);
        Ok(Files { dir, disks, durability, log_mode: OnceCell::new(), bytes, written: BTreeMap::new(), random, stop })
    }

    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// The directory that is probed, which contains [`Files::dir`].
    pub fn parent(&self) -> &Path {
        self.dir().parent().unwrap_or(self.dir())
    }

    /// How a server writes its log here. The first call may try the disk for a second, as the server does.
    pub fn log_mode(&self) -> Result<WriteMode, String> {
        self.log_mode.get_or_init(|| self.choose_log_mode()).clone()
    }

    fn choose_log_mode(&self) -> Result<WriteMode, String> {
        let mut trial = Ok(None);
        let mode = WriteMode::select(self.dir(), None, None, None, |block| {
            trial = find_trial(self.parent(), self.dir(), block);
            trial.clone().unwrap_or_default()
        });

        trial?;
        mode.map_err(|error| error.to_string())
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Deletes the written files, so that the next round makes new ones, elsewhere on the disk.
    pub fn next_round(&mut self) {
        for written in std::mem::take(&mut self.written).into_values() {
            let _ = fs::remove_file(written.path);
        }
        self.settle();
    }

    pub fn target(&mut self, cell: &Cell) -> Result<Target, ProbeError> {
        if let Some(why) = self.durability.why_unsynced(cell.sync)
            && cell.is_durable()
        {
            return Err(ProbeError::Refused(why));
        }

        let direct = mode(cell).prefers_direct();
        let (path, at) = match cell.state {
            State::Grow | State::Prealloc => {
                let path = self.dir.path().join(cell.state.name());
                let file = make(&path)?;
                if cell.state == State::Prealloc {
                    fallocate(&file, FallocateFlags::empty(), 0, self.bytes)
                        .map_err(|error| error_context("fallocate")(error.into()))?;
                }
                file.sync_all().map_err(error_context("fsync"))?;
                self.settle();
                (path, 0)
            }
            State::Zeroed | State::Recycled => self.written(cell.state, direct)?,
        };

        let context = if direct { "O_DIRECT" } else { "opening the file" };
        let file = mode(cell).open(&path).map_err(error_context(context))?;
        Ok(Target { file: Arc::new(file), path, state: cell.state, at, end: self.bytes })
    }

    /// A written file without pending writes.
    pub fn clean(&mut self) -> Result<File, ProbeError> {
        let (path, _) = self.written(State::Zeroed, false)?;
        OpenOptions::new().write(true).open(&path).map_err(error_context("opening the file"))
    }

    /// Takes back a file from [`Files::target`] and syncs it. Buffered writes report their errors only then.
    pub fn put_back(&mut self, cell: &Cell, target: Target) -> Result<(), ProbeError> {
        let Target { file, path, state, at, .. } = target;
        let synced = file.sync_all().map_err(error_context("fsync"));
        if state == State::Recycled {
            drop_cache(&file);
        }

        if let Some(written) = self.written.get_mut(&(state, mode(cell).prefers_direct())) {
            written.next = at.next_multiple_of(CELL_ALIGN);
        } else {
            let _ = fs::remove_file(path);
            self.settle();
        }
        synced
    }

    fn written(&mut self, state: State, direct: bool) -> Result<(PathBuf, u64), ProbeError> {
        if let Some(written) = self.written.get(&(state, direct)) {
            return Ok((written.path.clone(), written.next));
        }

        let path = self.dir.path().join(format!("{}-{}", state.name(), if direct { "direct" } else { "buffered" }));
        if let Err(error) = self.fill(&path, state) {
            let _ = fs::remove_file(&path);
            return Err(error);
        }

        self.settle();
        self.written.insert((state, direct), Written { path: path.clone(), next: 0 });
        Ok((path, 0))
    }

    /// Fills a file in large pieces, and syncs it.
    fn fill(&mut self, path: &Path, state: State) -> Result<(), ProbeError> {
        let unnamed = path.with_extension("new");
        let first = if state == State::Recycled { unnamed.as_path() } else { path };
        let mut chunk = AlignedBuf::zeroed(CHUNK);
        if state == State::Recycled {
            self.random.fill_bytes(chunk.as_mut_slice());
        }

        let chunks = std::iter::repeat_n(&chunk, self.bytes as usize / CHUNK).take_while(|_| !self.stop.load(Relaxed));
        let file = bulk::make_like_segment(first, chunks).map_err(error_context("filling the file"))?;
        if self.stop.load(Relaxed) {
            return Err(ProbeError::Refused("interrupted".into()));
        }

        if state == State::Recycled {
            drop_cache(&file);
            fs::rename(first, path).map_err(error_context("renaming the file"))?;
        }
        Ok(())
    }

    /// Waits for postponed work, such as the removal of files, so that it does not slow down the next cell.
    pub fn settle(&self) {
        // A disk that other programs keep busy shows in the metrics, as noise.
        let _ = self.disks.settle(&[]);
    }
}

/// Creates an empty file.
fn make(path: &Path) -> Result<File, ProbeError> {
    let file = File::create(path).map_err(error_context("creating the file"))?;
    in_place::prefer(&file);
    Ok(file)
}

/// A recycled segment was written long ago, so its pages are no longer in memory.
fn drop_cache(file: &File) {
    let _ = fadvise(file, 0, None, Advice::DontNeed);
}

fn error_context(what: &'static str) -> impl FnOnce(io::Error) -> ProbeError {
    move |error| ProbeError::of(what, &error)
}

pub fn mode(cell: &Cell) -> WriteMode {
    let block = u32::try_from(cell.bytes).ok().and_then(BlockSize::new).unwrap_or(BlockSize::DEFAULT);
    WriteMode { io: cell.io, sync: cell.sync, block, why: String::new() }
}

/// The size of each file. All files together take at most half of the free space, because others may use the
/// disk.
fn file_bytes(free: u64, wanted: u64) -> Result<u64, String> {
    let mib = |bytes: u64| bytes >> 20;
    let space_per_file = free / 2 / FILES;
    if space_per_file < FILE_BYTES_MIN {
        let needed = mib(FILE_BYTES_MIN * FILES * 2);
        return Err(format!("has only {} MiB free; the probe needs {needed} MiB and uses half of it", mib(free)));
    }
    Ok(wanted.min(space_per_file / CHUNK as u64 * CHUNK as u64))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::probe::plan::STATES;
    use corral_engine::disk::LogSync;
    use std::os::unix::fs::MetadataExt;

    #[test]
    fn the_file_size_depends_on_the_free_space() {
        let mib = 1 << 20;
        assert_eq!(file_bytes(10_000 * mib, 64 * mib), Ok(64 * mib));
        assert_eq!(file_bytes(105 * mib, 64 * mib), Ok(10 * mib));
        assert_eq!(file_bytes(40 * mib, 64 * mib), Ok(4 * mib));
        let why = file_bytes(39 * mib, 64 * mib).unwrap_err();
        assert_eq!(why, "has only 39 MiB free; the probe needs 40 MiB and uses half of it");
    }

    /// Regression test: where `dsync` has no effect, it looked like the fastest way to commit.
    #[test]
    fn a_sync_without_effect_is_not_measured() {
        let parent = corral_testkit::temp_dir();
        let stop = AtomicBool::new(false);
        let mut files = Files::make(parent.path(), 1, &stop).unwrap();
        files.bytes = 1 << 20;
        files.durability = Durability { only_syncs: Some("virtiofs".into()), volatile: None };
        let cell = |sync| Cell { sync, state: State::Zeroed, ..Cell::baseline(4096) };
        assert!(files.target(&cell(LogSync::Dsync)).unwrap_err().to_string().starts_with("virtiofs"));
        for sync in [LogSync::Fdatasync, LogSync::None] {
            let cell = cell(sync);
            let target = files.target(&cell).unwrap();
            files.put_back(&cell, target).unwrap();
        }
    }

    #[test]
    fn each_state_is_prepared_and_all_files_are_removed() {
        let parent = corral_testkit::temp_dir();
        let stop = AtomicBool::new(false);
        let mut files = Files::make(parent.path(), 1, &stop).unwrap();
        files.bytes = 1 << 20;
        for state in STATES {
            let cell = Cell { state, ..Cell::baseline(4096) };
            let mut target = files.target(&cell).unwrap();
            let found = fs::metadata(&target.path).unwrap();
            let length = if state == State::Grow { 0 } else { 1 << 20 };
            assert_eq!((found.len(), found.blocks() * 512 >= length), (length, true), "{state:?}");
            let bytes = fs::read(&target.path).unwrap();
            assert_eq!(bytes.iter().any(|byte| *byte != 0), state == State::Recycled, "{state:?}");
            let offsets: Vec<_> = (0..257).map(|_| target.take(4096)).collect();
            let last = state.is_written().then_some(0);
            assert_eq!((offsets[0], offsets[255], offsets[256]), (Some(0), Some(255 * 4096), last), "{state:?}");
            files.put_back(&cell, target).unwrap();
        }
        let cell = Cell { state: State::Zeroed, ..Cell::baseline(4096) };
        assert_eq!(
            files.target(&cell).unwrap().take(4096),
            Some(65_536),
            "it goes on where the last cell ended, aligned"
        );
        let mut kept: Vec<_> = fs::read_dir(files.dir()).unwrap().map(|file| file.unwrap().file_name()).collect();
        kept.sort();
        assert_eq!(kept, ["in-use", "recycled-buffered", "zeroed-buffered"], "the written files are kept");
        files.next_round();
        assert_eq!(files.target(&cell).unwrap().take(4096), Some(0), "the file is new");
        stop.store(true, Relaxed);
        files.next_round();
        assert_eq!(files.target(&cell).unwrap_err().to_string(), "interrupted");
        drop(files);
        assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 0);
    }
}
