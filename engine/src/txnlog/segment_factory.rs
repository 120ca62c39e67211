//! Creates, reuses and deletes segments. The order of writes, syncs and renames is safe against a power loss.
//!
//! Deletions are *chores*: they are queued first, and carried out one small step at a time when no segment is needed.
//!
//! **Invariants**: contents are synced before they get a name that recovery reads; the directory is synced
//! before a segment is handed out; nothing is built on recovered data before that data is synced
//! ([`SegmentFactory::adopt`]); old segments lose their names from the oldest to the newest, so one that stays, after
//! an error or at a shutdown, keeps all later ones.
//!
//! **Not here**: when a segment is created, and the thread that does it ([`super::allocator`]); how fast it is filled
//! (`super::preparation`).

use super::compacted::SegmentFile;
use super::format::{FIRST_BATCH, Position, SegmentHeader};
use super::options::LogOptions;
use super::preparation::{Preparation, Share};
use super::recovery::Recovered;
use super::segment::{Segment, closed_name, file_name, parse_name};
use crate::coverage::Probe;
use crate::disk::bulk::BulkFile;
use crate::disk::files::Files;
use crate::disk::removal::{self, Shrinking};
use crate::disk::replace_file::{replace_file, sync_dir};
use crate::disk::{BlockSize, WriteMode, corrupt_files, in_place, round_up};
use crate::error::StorageError;
use crate::mutation::{self, Mutation};
use rand::RngExt;
use rand::rngs::SmallRng;
use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Lower bound in bytes for a first segment that is made smaller than ordered.
const SMALL_MIN: u64 = 256 << 10;

/// The least size in bytes of a segment that ends early because the log waits.
const SHORT_BYTES: u64 = 4 << 20;

/// With more recovered segments than this, one call syncs all of them. Each sync of a file flushes the device.
const SYNCS_MAX: usize = 64;

/// Number of spares that are always kept.
const SPARES_MIN: usize = 2;

/// Work on files that the log does not need any more.
enum Chore {
    /// Frees the space behind the end of a closed segment.
    Cut(PathBuf),
    /// Takes away the name of a segment, and keeps the file as a spare if there are not enough.
    Recycle(PathBuf),
    Delete(PathBuf),
    /// Frees the rest of a file that has lost its name.
    Free(Shrinking),
}

impl Chore {
    /// Returns true if the chore removes a segment from the log. Such chores must be done in order.
    fn removes_segment(&self) -> bool {
        matches!(self, Chore::Recycle(path) | Chore::Delete(path) if parse_name(path).is_some())
    }
}

/// Closes one of these segments where it begins, because the others are about to be deleted: a snapshot holds
/// everything. A log without any segment counts as missing, and the first one of the next run takes time to fill.
/// Returns the empty segment and the others.
pub(crate) fn close_as_empty(
    files: &dyn Files,
    dir: &Path,
    mut segments: Vec<PathBuf>,
) -> Result<(Option<PathBuf>, Vec<PathBuf>), StorageError> {
    let is_empty = |path: &PathBuf| parse_name(path).is_some_and(|(_, end)| end == Some(FIRST_BATCH));
    if let Some(at) = segments.iter().position(is_empty) {
        // The run that closed it may have ended before the name was durable. Under the old one, a shorter file would
        // count as corrupt.
        sync_dir(files, dir)?;
        return Ok((Some(segments.remove(at)), segments));
    }

    let Some(at) = segments.iter().rposition(|path| has_valid_header(path)) else { return Ok((None, segments)) };
    let path = segments.remove(at);
    let number = parse_name(&path).map_or(0, |(number, _)| number);
    let empty = dir.join(closed_name(number, FIRST_BATCH));
    files.rename(&path, &empty).map_err(StorageError::io("close the segment", &path))?;
    sync_dir(files, dir)?;
    Ok((Some(empty), segments))
}

/// Returns true if the file begins with an intact segment header that matches its name.
fn has_valid_header(path: &Path) -> bool {
    let mut bytes = [0; FIRST_BATCH as usize];
    if File::open(path).and_then(|mut file| file.read_exact(&mut bytes)).is_err() {
        return false;
    }

    let Ok(header) = SegmentHeader::decode(&bytes) else { return false };
    parse_name(path).is_some_and(|(number, _)| number == header.number)
}

/// Makes what [`close_as_empty`] leaves, for a log that has no segment to close.
pub(crate) fn make_empty(files: &dyn Files, dir: &Path) -> Result<(), StorageError> {
    // It never holds a batch, so any salt will do.
    let header = SegmentHeader { number: 1, salt: 0, size: FIRST_BATCH.into(), block: BlockSize::DEFAULT };
    replace_file(files, dir, &closed_name(header.number, FIRST_BATCH), &header.encode())
}

/// Space that segments must leave to the next snapshot. A log that took it could never be purged again.
#[derive(Clone, Debug, Default)]
pub struct Reserve {
    pub bytes: u64,
    /// Fewer free bytes than this are known to be too few for a snapshot, so the log may have them.
    pub useful_from: u64,
    pub dir: PathBuf,
}

impl Reserve {
    /// Returns true if a segment may take `wanted` of the `free` bytes, if its contents can add `growth` bytes to the
    /// snapshot. A snapshot in progress has used a part of the reserve.
    fn allows(&self, wanted: u64, growth: u64, free: u64) -> bool {
        let Some(remaining) = free.checked_sub(wanted) else { return false };
        if self.bytes == 0 || remaining >= self.bytes + growth {
            return true;
        }

        let protected = self.useful_from..self.bytes + growth + wanted;
        !protected.contains(&(free + self.used_bytes()))
    }

    /// The size of the snapshots that are being written.
    fn used_bytes(&self) -> u64 {
        let entries = fs::read_dir(&self.dir).into_iter().flatten().flatten();
        let unfinished = entries.filter(|entry| entry.path().extension().is_some_and(|extension| extension == "new"));
        unfinished.filter_map(|entry| entry.metadata().ok()).map(|metadata| metadata.len()).sum()
    }
}

/// Creates and deletes the segments in one directory.
pub struct SegmentFactory {
    dir: PathBuf,
    files: Arc<dyn Files>,
    mode: WriteMode,
    /// The usual size of a segment.
    size: u64,
    random: SmallRng,
    spares: Vec<PathBuf>,
    /// Upper bound for the number of spares: what the log has needed from one release to the next. So the directory
    /// never takes more space than before the release.
    spares_max: usize,
    made_since_release: usize,
    preparation: Option<Preparation>,
    /// An empty segment that stays until there is another one ([`close_as_empty`]).
    placeholder: Option<PathBuf>,
    chores: VecDeque<Chore>,
    /// A removal that has failed, and all later ones. They are retried at the next release, or when the disk is full.
    deferred: Vec<Chore>,
    /// Chores that were there before the last release. Without pauses for these, the log could grow faster than old
    /// segments go.
    late_chores: usize,
    shrinking: Option<Shrinking>,
    /// The size to which the first segment may shrink if the disk is nearly full. A server that cannot start cannot
    /// free disk space either.
    smallest: Option<u64>,
    reserve: Reserve,
}

impl SegmentFactory {
    /// Takes the settings of the log. `random` supplies the salts. Spares from an earlier run are reused.
    pub fn new(options: &LogOptions, random: SmallRng) -> SegmentFactory {
        let dir = &options.dir;
        // A spare that a killed server had begun to delete has a name that ends in `.new`. Another thread may be
        // freeing its space.
        let is_spare = |path: &PathBuf| {
            path.extension().is_none()
                && path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("spare-"))
        };
        let entries = fs::read_dir(dir).into_iter().flatten().flatten();
        let mut spares: Vec<_> = entries.map(|entry| entry.path()).filter(is_spare).collect();
        // The last one is taken first. A large one needs no zeros.
        spares.sort_by_key(|path| (fs::metadata(path).map_or(0, |metadata| metadata.len()), path.clone()));

        SegmentFactory {
            dir: dir.clone(),
            files: options.files.clone(),
            mode: options.mode.clone(),
            size: round_up(options.segment_bytes as usize) as u64,
            random,
            spares_max: spares.len().max(SPARES_MIN),
            spares,
            made_since_release: 0,
            preparation: None,
            placeholder: None,
            chores: VecDeque::new(),
            deferred: Vec::new(),
            late_chores: 0,
            shrinking: None,
            smallest: Some(SMALL_MIN),
            reserve: Reserve::default(),
        }
    }

    /// Makes the recovered segments durable and deletes the unused ones. The space of large files is freed later.
    pub fn adopt(&mut self, recovered: &Recovered) -> Result<(), StorageError> {
        // Recovery may have read data that was written but not durable when the process died. From now on this
        // data is served, and new batches name it as their predecessor. So it must survive a power loss.
        let has_many = recovered.used.len() > SYNCS_MAX;
        if has_many {
            self.files.sync_all(&self.dir).map_err(StorageError::io("sync the segments in", &self.dir))?;
        }
        for (path, _) in &recovered.used {
            if !has_many {
                let synced = File::open(path).and_then(|file| self.files.sync(&file));
                synced.map_err(StorageError::io("sync the segment", path))?;
            }
            // The run that closed it may have ended before it was cut off.
            let is_closed = parse_name(path).is_some_and(|(_, end)| end.is_some());
            if is_closed {
                self.chores.push_back(Chore::Cut(path.clone()));
            }
        }

        let mut unused = recovered.unused.clone();
        if recovered.used.is_empty() {
            let (empty, others) = close_as_empty(&*self.files, &self.dir, unused)?;
            if let Some(path) = &empty {
                self.chores.push_back(Chore::Cut(path.clone()));
            }
            self.placeholder = empty;
            unused = others;
        }

        for path in &unused {
            // The name goes now: a late write of a killed process could still make this a part of the chain.
            let rest =
                Shrinking::delete(&*self.files, path).map_err(StorageError::io("delete the unused segment", path))?;
            if let Some(rest) = rest {
                self.chores.push_back(Chore::Free(rest));
            }
        }
        Ok(())
    }

    /// Adopts the recovered segments and closes the last one. Every start does this before it appends anything.
    pub fn resume(&mut self, recovered: &mut Recovered) -> Result<(), StorageError> {
        self.adopt(recovered)?;
        self.close(recovered)
    }

    /// Closes the segment that holds the recovered end: gives it a name that says where it ends. The space behind that
    /// is freed later. The segment is never appended to again. Updates the name in `recovered`. The segment
    /// must be durable already.
    pub fn close(&mut self, recovered: &mut Recovered) -> Result<(), StorageError> {
        let Position { segment, offset } = recovered.end;
        let Some((path, _)) = recovered.used.last_mut() else { return Ok(()) };
        if parse_name(path).is_none_or(|(number, _)| number != segment) {
            return Ok(());
        }

        let closed = self.dir.join(closed_name(segment, offset));
        if *path != closed {
            self.files.rename(path, &closed).map_err(StorageError::io("close the segment", path))?;
            *path = closed.clone();
        }

        // The name must be durable first: a shorter file under the old name would count as corrupt.
        sync_dir(&*self.files, &self.dir)?;
        self.chores.push_back(Chore::Cut(closed));
        Ok(())
    }

    /// Records segments that are not needed any more: to be reused (`recycle`) or deleted.
    pub fn release(&mut self, recycle: Vec<PathBuf>, delete: Vec<PathBuf>) {
        let needed = std::mem::take(&mut self.made_since_release).max(recycle.len() + delete.len());
        self.spares_max = needed.max(SPARES_MIN);

        self.retry_deferred();
        self.late_chores = self.chores.len();
        self.chores.extend(delete.into_iter().map(Chore::Delete));
        self.chores.extend(recycle.into_iter().map(Chore::Recycle));
    }

    pub(super) fn leave_free(&mut self, reserve: Reserve, drops_spares: bool) {
        self.reserve = reserve;
        if drops_spares {
            self.spares_max = 0;
        }
    }

    fn retry_deferred(&mut self) {
        for chore in self.deferred.drain(..).rev() {
            self.chores.push_front(chore);
        }
    }

    pub(crate) fn has_chores(&self) -> bool {
        self.shrinking.is_some() || !self.chores.is_empty() || self.spares.len() > self.spares_max
    }

    /// Does a small part of the queued work. Returns false if there was none.
    ///
    /// Segments go from the oldest to the newest, and the directory is synced after each: after a power loss, an older
    /// segment must not be left without the newer ones that continue it.
    pub fn chore(&mut self) -> bool {
        if let Some(mut shrinking) = self.shrinking.take() {
            match shrinking.step(&*self.files) {
                Ok(true) => self.shrinking = Some(shrinking),
                Ok(false) => {}
                Err(error) => tracing::warn!("cannot free disk space in {}: {error}", self.dir.display()),
            }
            return true;
        }

        let chore = match self.chores.pop_front() {
            Some(chore) => chore,
            None if self.spares.len() > self.spares_max => Chore::Delete(self.spares.remove(0)),
            None => return false,
        };
        self.late_chores = self.late_chores.saturating_sub(1);

        if chore.removes_segment() && !self.deferred.is_empty() {
            self.deferred.push(chore);
        } else {
            self.start_chore(chore);
        }
        true
    }

    /// Takes the first step of a chore. The space of a large file is freed by later steps.
    fn start_chore(&mut self, chore: Chore) {
        if let Chore::Recycle(path) = &chore
            && self.spares.len() < self.spares_max
            && self.keep(path)
        {
            return;
        }

        let removes_segment = chore.removes_segment();
        let (result, path) = match chore {
            Chore::Free(rest) => {
                self.shrinking = Some(rest);
                return;
            }
            Chore::Cut(path) => (self.truncate_closed(&path), path),
            Chore::Recycle(path) | Chore::Delete(path) => (self.delete_durably(&path), path),
        };

        match result {
            Ok(rest) => self.shrinking = rest,
            Err(error) if removes_segment => {
                tracing::warn!(
                    "cannot delete the log segment {}: {error}; the log grows until a retry after a later snapshot succeeds",
                    path.display()
                );
                self.deferred.push(Chore::Delete(path));
            }
            Err(error) => tracing::warn!("cannot free the unused space of {}: {error}", path.display()),
        }
    }

    /// Begins to free the space beyond the end of a closed segment.
    fn truncate_closed(&self, path: &Path) -> io::Result<Option<Shrinking>> {
        let Some((_, Some(end))) = parse_name(path) else { return Ok(None) };

        // The offsets of a compacted segment are not those of its file.
        let file = SegmentFile::open(path)?;
        if file.is_compacted() {
            return Ok(None);
        }

        // Keep whole blocks. A file system zeroes the rest of a partly kept block, and so would rewrite
        // acknowledged data.
        Shrinking::truncate(&*self.files, path, round_up(end as usize) as u64)
    }

    fn delete_durably(&self, path: &Path) -> io::Result<Option<Shrinking>> {
        let rest = Shrinking::delete(&*self.files, path)?;
        self.files.sync_dir(&self.dir)?;
        Ok(rest)
    }

    /// How long the disk is left to others after a chore that took this long.
    pub(super) fn pause_after(&self, chore: Duration) -> Duration {
        match self.late_chores {
            0 if self.shrinking.is_some() => removal::pause_after(chore),
            0 => chore,
            _ => Duration::ZERO,
        }
    }

    /// Makes a segment a spare, under a name that recovery does not read. Returns false if that fails.
    pub(super) fn keep(&mut self, path: &Path) -> bool {
        let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let spare = self.dir.join(format!("spare-{name}"));
        let kept = self.files.rename(path, &spare).and_then(|()| self.files.sync_dir(&self.dir));
        if kept.is_ok() {
            Probe::SegmentRecycled.hit();
            self.spares.push(spare);
        }
        kept.is_ok()
    }

    /// Leaves a log that is complete: closes it, and frees all space that it does not need.
    pub fn finish(mut self, recovered: &mut Recovered) -> Result<(), StorageError> {
        self.resume(recovered)?;
        self.finish_chores();
        self.drop_spares();
        Ok(())
    }

    fn finish_chores(&mut self) {
        while self.chore() {}
    }

    /// Ends the work in the directory. The first deletion of more than `long_bytes` and all later removals are left to
    /// the next run, which finds the same files. What was prepared of a segment becomes a spare.
    pub(super) fn end(&mut self, long_bytes: u64) {
        self.spares_max = usize::MAX;

        let is_long = |path: &PathBuf| fs::metadata(path).is_ok_and(|metadata| metadata.len() > long_bytes);
        let mut has_skipped = false;
        self.chores.retain(|chore| {
            let is_skipped =
                matches!(chore, Chore::Delete(path) if is_long(path)) || has_skipped && chore.removes_segment();
            if is_skipped && !mutation::is_on(Mutation::ShutdownLeavesALogGap) {
                has_skipped = true;
            }
            !is_skipped
        });
        self.finish_chores();

        if let Some(Preparation { unnamed, file, written, .. }) = self.preparation.take() {
            // What is reserved behind that was never written.
            let is_kept = written > 0 && self.files.set_len(file.file(), written).is_ok() && self.keep(&unnamed);
            if !is_kept {
                let _ = self.remove(&unnamed);
            }
        }
    }

    /// Deletes all spares. Returns false if there were none.
    fn drop_spares(&mut self) -> bool {
        let spares = std::mem::take(&mut self.spares);
        for spare in &spares {
            let _ = self.remove(spare);
        }
        !spares.is_empty()
    }

    /// Creates a segment at once. See `SegmentFactory::begin`.
    pub fn make(&mut self, number: u32, size: u64) -> Result<Segment, StorageError> {
        self.begin(number, size)?;
        self.advance(Share::ALL).expect("nothing is left to wait for")
    }

    /// Makes a segment of at least `needed` bytes, and of the usual size if there is space.
    pub(crate) fn make_at_least(&mut self, number: u32, needed: usize) -> Result<Segment, StorageError> {
        let needed = round_up(needed) as u64;
        self.smallest = Some(needed);
        let segment = self.make(number, self.size.max(needed))?;
        assert!(segment.header.size >= needed, "a batch must end within its segment");
        Ok(segment)
    }

    /// Begins to prepare a segment for appends, from a spare or as a new file. If that fails, frees what is not needed,
    /// also spares and corrupt segments that were kept, and tries again. If the disk is still full, a first segment is
    /// made smaller.
    pub(super) fn begin(&mut self, number: u32, size: u64) -> Result<(), StorageError> {
        assert!(self.preparation.is_none(), "one segment is ordered at a time");

        let mut begun = self.prepare(number, size);
        if begun.is_err() && self.reclaim_space() {
            begun = self.prepare(number, size);
        }

        let is_full = matches!(begun, Err(StorageError::Full { .. }));
        if is_full
            && let Some(smallest) = self.smallest
            && size > smallest
        {
            let smaller = (size / 2).max(smallest);
            return self.begin(number, round_up(smaller as usize) as u64);
        }

        if begun.is_err() {
            let _ = self.remove(&self.unnamed(number));
        }
        self.preparation = Some(begun?);
        self.smallest = None;
        Ok(())
    }

    /// Continues with the segment that was begun, as far as it is due when the log has used `used` of the one in use.
    /// Returns it when it is complete.
    pub(super) fn advance(&mut self, used: Share) -> Option<Result<Segment, StorageError>> {
        self.fill(|preparation, files| preparation.advance(files, used))
    }

    /// Like [`SegmentFactory::advance`], for a preparation that is slower than the log.
    pub(super) fn catch_up(&mut self) -> Option<Result<Segment, StorageError>> {
        self.fill(Preparation::catch_up)
    }

    /// Ends the segment that was begun as soon as it has `size` bytes, because the log waits for it.
    pub(super) fn end_early(&mut self, size: u64) -> Option<Result<Segment, StorageError>> {
        let size = size.max(SHORT_BYTES);
        self.fill(|preparation, files| {
            while preparation.written < size.min(preparation.header.size) {
                preparation.catch_up(files)?;
            }
            preparation.end_early(files)?;
            Ok(true)
        })
    }

    fn fill(
        &mut self,
        fill: impl FnOnce(&mut Preparation, &dyn Files) -> io::Result<bool>,
    ) -> Option<Result<Segment, StorageError>> {
        let mut preparation = self.preparation.take()?;
        let path = self.dir.join(file_name(preparation.header.number));
        let made = match fill(&mut preparation, &*self.files) {
            Ok(false) => {
                self.preparation = Some(preparation);
                return None;
            }
            Ok(true) => self.complete(&mut preparation, &path),
            Err(error) => Err(StorageError::io("write the segment", &preparation.unnamed)(error)),
        };

        if made.is_err() {
            // The file may already have its final name, which recovery would read.
            let _ = self.remove(&preparation.unnamed);
            let _ = self.remove(&path);
        } else {
            self.made_since_release += 1;
            if let Some(placeholder) = self.placeholder.take() {
                self.chores.push_back(Chore::Delete(placeholder));
            }
        }
        Some(made)
    }

    fn complete(&self, preparation: &mut Preparation, path: &Path) -> Result<Segment, StorageError> {
        preparation.complete(&*self.files).map_err(StorageError::io("write the segment", &preparation.unnamed))?;
        self.files.rename(&preparation.unnamed, path).map_err(StorageError::io("rename the segment to", path))?;
        sync_dir(&*self.files, &self.dir)?;
        let file = self.files.open(path, Some(&self.mode)).map_err(StorageError::io("open the segment", path))?;
        Ok(Segment { header: preparation.header, path: path.to_owned(), file: Arc::new(file) })
    }

    /// Frees everything that is not needed. Returns false if there was nothing.
    fn reclaim_space(&mut self) -> bool {
        self.retry_deferred();
        let had_chores = self.has_chores();
        self.finish_chores();
        let had_spares = self.drop_spares();
        let had_corrupt_files = corrupt_files::delete_all(&*self.files, &self.dir);
        had_corrupt_files || had_chores || had_spares
    }

    /// The name of a segment until it is complete.
    fn unnamed(&self, number: u32) -> PathBuf {
        self.dir.join(format!("{}.new", file_name(number)))
    }

    fn prepare(&mut self, number: u32, size: u64) -> Result<Preparation, StorageError> {
        let unnamed = self.unnamed(number);
        let (file, size, reused) = self.find_file(size, &unnamed).map_err(StorageError::io("create", &unnamed))?;
        let header = SegmentHeader { number, salt: self.random.random(), size, block: self.mode.block };
        let delay = Share::DELAY_MAX.part(self.random.random());
        Ok(Preparation::new(header, unnamed, file, reused, delay))
    }

    /// Finds the file for a segment of at least `size` bytes: a spare of any size, or a new one. Returns it with the
    /// size of the segment, and the number of bytes that were written before.
    fn find_file(&mut self, size: u64, unnamed: &Path) -> io::Result<(BulkFile, u64, u64)> {
        let spare = self.take_spare(unnamed);
        let len = spare.as_ref().map_or(0, |(_, len)| *len);
        let size = size.max(len.min(self.size));

        // A segment that is larger than the others is for one large write.
        let growth = size.saturating_sub(self.size);
        // Without enough space, write nothing: filling the disk again and again would take the last space from other
        // programs.
        if size > len && !self.reserve.allows(size - len, growth, self.files.room(&self.dir)?) {
            return Err(io::ErrorKind::StorageFull.into());
        }

        let file = match spare {
            Some((file, _)) => file,
            None => BulkFile::create(&*self.files, unnamed)?,
        };
        if size > len {
            self.files.reserve(file.file(), size)?;
        } else if let Some(mut surplus) = Shrinking::truncate(&*self.files, unnamed, size)? {
            while surplus.step(&*self.files)? {}
        }
        Ok((file, size, len.min(size)))
    }

    /// Takes a spare and gives it the name `unnamed`. Returns `None` if none can be used; nothing is lost then.
    fn take_spare(&mut self, unnamed: &Path) -> Option<(BulkFile, u64)> {
        while let Some(spare) = self.spares.pop() {
            let Ok(metadata) = fs::metadata(&spare) else { continue };

            // A spare with a second name is part of a copy that was made with hard links. Writing to it would
            // change the copy. One that is, or should be, copied on write saves nothing.
            let is_overwritten = |file: File| !in_place::copies(&file) && !in_place::needs_checksums(&file);
            let is_usable = metadata.nlink() == 1 && File::open(&spare).is_ok_and(is_overwritten);
            if is_usable
                && self.files.rename(&spare, unnamed).is_ok()
                && let Ok(file) = BulkFile::open(&*self.files, unnamed)
            {
                // Only whole blocks can be continued with direct writes.
                return Some((file, metadata.len() - metadata.len() % u64::from(FIRST_BATCH)));
            }
            let _ = self.remove(&spare);
        }
        None
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        removal::remove(&*self.files, path)
    }
}
