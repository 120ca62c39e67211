//! Frees the space of large files incrementally, to avoid stalls.
//!
//! A file system mounted with `discard` tells the device about every block that it frees, and the writes of the log
//! wait for that (`docs/internals/design.md`).
//!
//! **Invariants**: a partly deleted file never has its original name; a file with another name, such as a copy
//! made with hard links, stays whole under that name.
//!
//! **Not here**: the pauses between the pieces of a log segment ([`crate::txnlog::segment_factory`]).

#![expect(clippy::disallowed_methods, reason = "other programs and the log use the disk during the pauses")]

use super::files::Files;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Bytes that are freed at a time.
pub(crate) const PIECE: u64 = 8 << 20;

/// After each piece comes a pause that is this many times as long as the piece took.
const REST: u32 = 4;

/// The longest pause.
const REST_MAX: Duration = Duration::from_millis(100);

/// A file whose space is being freed.
#[derive(Debug)]
pub struct Shrinking {
    file: File,
    len: u64,
    end: u64,
    /// The name to delete at the end.
    unnamed: Option<PathBuf>,
}

impl Shrinking {
    /// Begins to cut the file at `path` off at `end`. `None` if it is not longer, or has another name.
    pub fn truncate(files: &dyn Files, path: &Path, end: u64) -> io::Result<Option<Shrinking>> {
        let metadata = fs::metadata(path)?;
        if metadata.len() <= end || metadata.nlink() > 1 {
            return Ok(None);
        }
        Ok(Some(Shrinking { file: files.open(path, None)?, len: metadata.len(), end, unnamed: None }))
    }

    /// Takes the name of the file at `path` away. `None` if nothing is left to do then. If a crash interrupts the rest,
    /// the file has a name that ends in `.new`, like other leftovers.
    pub fn delete(files: &dyn Files, path: &Path) -> io::Result<Option<Shrinking>> {
        let metadata = match fs::metadata(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            metadata => metadata?,
        };
        if metadata.len() <= PIECE || metadata.nlink() > 1 {
            files.remove(path)?;
            return Ok(None);
        }

        let unnamed = path.with_extension("new");
        files.rename(path, &unnamed)?;
        files.sync_dir(path.parent().unwrap_or(path))?;
        let file = files.open(&unnamed, None)?;
        Ok(Some(Shrinking { file, len: metadata.len(), end: 0, unnamed: Some(unnamed) }))
    }

    /// Frees a piece. Returns false when that was the last one.
    pub fn step(&mut self, files: &dyn Files) -> io::Result<bool> {
        let is_shared = self.file.metadata()?.nlink() > 1;
        if let Some(unnamed) = &self.unnamed
            && (is_shared || self.len <= PIECE)
        {
            files.remove(unnamed)?;
            return Ok(false);
        }
        if is_shared {
            return Ok(false);
        }

        self.len = self.len.saturating_sub(PIECE).max(self.end);
        files.set_len(&self.file, self.len)?;
        // Sync now, so that these blocks are freed before the next ones and not together with them.
        files.sync(&self.file)?;
        Ok(self.len > self.end)
    }
}

/// Deletes the file at `path`, unless another program has done so already.
pub fn remove(files: &dyn Files, path: &Path) -> io::Result<()> {
    if let Some(mut rest) = Shrinking::delete(files, path)? {
        while rest.step(files)? {}
    }
    Ok(())
}

/// Cuts the file at `path` off at `end`, unless it is shorter or has another name.
pub fn truncate(files: &dyn Files, path: &Path, end: u64) -> io::Result<()> {
    if let Some(mut rest) = Shrinking::truncate(files, path, end)? {
        while rest.step(files)? {}
    }
    Ok(())
}

/// Like [`remove`], with pauses in which others can use the disk. There are none once `hurry` is set.
pub fn remove_gently(files: &dyn Files, path: &Path, hurry: &AtomicBool) -> io::Result<()> {
    let Some(mut rest) = Shrinking::delete(files, path)? else { return Ok(()) };
    loop {
        let begin = Instant::now();
        if !rest.step(files)? {
            return Ok(());
        }
        if !hurry.load(Ordering::Relaxed) {
            std::thread::sleep(pause_after(begin.elapsed()));
        }
    }
}

/// How long the disk is left to others after a piece that took this long.
pub(crate) fn pause_after(piece: Duration) -> Duration {
    (piece * REST).min(REST_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::files::RealFiles;

    #[test]
    fn small_and_large_files_are_deleted() {
        let dir = crate::temp_dir();
        let path = |name: &str| dir.path().join(name);
        for (name, len) in
            [("small", 1), ("piece", PIECE), ("large", 3 * PIECE + 1), ("gently", 2 * PIECE), ("kept", 5)]
        {
            File::create(path(name)).unwrap().set_len(len).unwrap();
        }
        for name in ["small", "piece", "large"].iter() {
            remove(&RealFiles, &path(name)).unwrap();
        }
        remove_gently(&RealFiles, &path("gently"), &AtomicBool::new(false)).unwrap();
        let left: Vec<_> = fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(left, ["kept"]);
        remove(&RealFiles, &path("small")).expect("it is gone already");
    }

    #[test]
    fn a_file_is_cut_off_in_pieces_unless_it_has_another_name() {
        let dir = crate::temp_dir();
        let path = dir.path().join("file");
        let copy = dir.path().join("copy");
        let file = File::create(&path).unwrap();
        file.set_len(2 * PIECE + 5).unwrap();
        let mut lens = Vec::new();
        let mut cutting = Shrinking::truncate(&RealFiles, &path, 4096).unwrap().expect("it is longer");
        while cutting.step(&RealFiles).unwrap() {
            lens.push(file.metadata().unwrap().len());
        }
        assert_eq!((lens, file.metadata().unwrap().len()), (vec![PIECE + 5], 4096));
        assert!(Shrinking::truncate(&RealFiles, &path, 4096).unwrap().is_none());
        fs::hard_link(&path, &copy).unwrap();
        assert!(Shrinking::truncate(&RealFiles, &path, 0).unwrap().is_none());
    }

    /// Regression test: the file was shortened under both names.
    #[test]
    fn a_file_with_another_name_stays_whole_under_it() {
        let dir = crate::temp_dir();
        let path = dir.path().join("large");
        let copy = dir.path().join("copy");
        File::create(&path).unwrap().set_len(2 * PIECE).unwrap();
        fs::hard_link(&path, &copy).unwrap();
        remove(&RealFiles, &path).unwrap();
        assert_eq!(copy.metadata().unwrap().len(), 2 * PIECE);
        assert!(!path.exists());
    }
}
