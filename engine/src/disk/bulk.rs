//! A file that is written in large pieces: a snapshot, or a segment that is being prepared. The writes bypass the page
//! cache where the file system allows it, so that a later sync has no backlog to write at once.
//!
//! **Invariant**: a file system that rejects direct writes never causes the file to fail.
//!
//! **Not here**: the writes of the log itself, whose I/O mode is chosen at startup ([`super::WriteMode`]).

use super::aligned::AlignedBuf;
use super::files::{Files, RealFiles};
use super::{BlockSize, LogIo, LogSync, WriteMode, direct, in_place};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

/// Makes a durable file of these pieces, for a measurement that stands for the log. Like a segment, it is overwritten
/// in place, and is not in the page cache: large writes leave large pages there, in which each small write takes some
/// microseconds more.
pub fn make_like_segment<'a>(path: &Path, pieces: impl IntoIterator<Item = &'a AlignedBuf>) -> io::Result<File> {
    let mut bulk = BulkFile::create(&RealFiles, path)?;
    in_place::prefer(&bulk.file);

    let mut at = 0;
    for piece in pieces {
        bulk.write(&RealFiles, piece.as_slice(), at)?;
        at += piece.len() as u64;
    }

    bulk.file.sync_all()?;
    Ok(bulk.file)
}

#[derive(Debug)]
pub(crate) struct BulkFile {
    path: PathBuf,
    file: File,
    is_direct: bool,
}

impl BulkFile {
    /// Creates an empty file, and replaces any file of that name.
    pub(crate) fn create(files: &dyn Files, path: &Path) -> io::Result<BulkFile> {
        BulkFile::new(path, |is_direct| files.create(path, is_direct))
    }

    pub(crate) fn open(files: &dyn Files, path: &Path) -> io::Result<BulkFile> {
        let mode =
            WriteMode { io: LogIo::UringDirect, sync: LogSync::None, block: BlockSize::DEFAULT, why: String::new() };
        BulkFile::new(path, |is_direct| files.open(path, is_direct.then_some(&mode)))
    }

    fn new(path: &Path, open: impl Fn(bool) -> io::Result<File>) -> io::Result<BulkFile> {
        let (file, is_direct) = match open(true) {
            Ok(file) => (file, true),
            Err(_) => (open(false)?, false),
        };
        Ok(BulkFile { path: path.to_owned(), file, is_direct })
    }

    /// The file, for everything but writes.
    pub(crate) fn file(&self) -> &File {
        &self.file
    }

    /// Returns true if the writes bypass the page cache.
    pub(crate) fn is_direct(&self) -> bool {
        self.is_direct
    }

    /// Writes whole blocks from aligned memory.
    pub(crate) fn write(&mut self, files: &dyn Files, bytes: &[u8], at: u64) -> io::Result<()> {
        match files.write(&self.file, bytes, at) {
            // A file system may accept the flag and refuse the writes, or only those of some lengths (open(2)).
            Err(error) if self.is_direct && direct::is_refusal(&error) => {
                self.file = files.open(&self.path, None)?;
                self.is_direct = false;
                files.write(&self.file, bytes, at)
            }
            written => written,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    /// Regression test: such files were filled through the page cache, so `pwrite` seemed 5 to 8 % slower than it is in
    /// the log.
    #[test]
    fn a_file_for_a_measurement_is_filled_as_a_segment_is() {
        let dir = crate::temp_dir();
        let segment = BulkFile::create(&RealFiles, &dir.path().join("segment")).unwrap();
        let zeros = AlignedBuf::zeroed(8192);
        let mut ones = AlignedBuf::zeroed(4096);
        ones.as_mut_slice().fill(1);
        let path = dir.path().join("file");
        let file = make_like_segment(&path, [&zeros, &ones]).unwrap();
        assert_eq!(rustix::fs::fcntl_getfl(&file), rustix::fs::fcntl_getfl(segment.file()));
        assert!(fs::read(&path).unwrap() == [zeros.as_slice(), ones.as_slice()].concat());
    }

    /// Regression test: no snapshot was ever taken on a file system that refuses direct writes. Here, a write that is
    /// not aligned is refused.
    #[test]
    fn refused_direct_writes_go_through_the_page_cache() {
        let dir = crate::temp_dir();
        let path = dir.path().join("file");
        let bytes = [7; 100];
        let mut file = BulkFile::create(&RealFiles, &path).unwrap();
        file.write(&RealFiles, &bytes, 0).unwrap();
        file.write(&RealFiles, &bytes, 100).unwrap();
        assert_eq!(fs::read(&path).unwrap(), [7; 200]);
        let mut again = BulkFile::open(&RealFiles, &path).unwrap();
        again.write(&RealFiles, &[8], 199).unwrap();
        assert_eq!(fs::read(&path).unwrap()[198..], [7, 8]);
        assert!(BulkFile::open(&RealFiles, &dir.path().join("none")).is_err());
    }
}
