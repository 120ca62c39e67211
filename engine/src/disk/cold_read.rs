//! Reads whole files in the background: bypassing the page cache, at a bounded rate, and yielding the CPU.
//!
//! Direct reads return what is on the device and do not pollute the cache. Where the file system refuses them, the
//! pages are dropped from the cache after each read.
//!
//! **Invariant**: nothing is written.
//!
//! **Not here**: what the files must hold ([`crate::history::scrub`]).

use super::aligned::AlignedBuf;
use super::pace::Pace;
use super::round_up;
use crate::yielding::Yielder;
use rustix::fs::{Advice, fadvise};
use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind, Read};
use std::num::NonZeroU64;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Bytes of one read. A log write that waits for the disk behind a read waits for all of it.
const CHUNK: usize = 128 << 10;

/// A series of files that are read one after the other, and the way to stop it.
pub struct Series {
    pace: Pace,
    yielder: Yielder,
    cancel: Arc<AtomicBool>,
}

impl Series {
    /// Reads at most `limit` bytes per second (0: no limit), until `cancel` is set.
    pub fn new(limit: u64, cancel: Arc<AtomicBool>) -> Series {
        Series { pace: Pace::new(limit), yielder: Yielder::default(), cancel }
    }

    pub fn is_cancelled(&self) -> bool {
        self.cancel.load(Ordering::Relaxed)
    }

    pub fn bytes(&self) -> u64 {
        self.pace.bytes()
    }
}

/// A file that is read from its beginning to its end.
pub struct ColdFile<'a> {
    path: PathBuf,
    file: File,
    is_direct: bool,
    len: u64,
    buf: AlignedBuf,
    /// The part of `buf` that was not returned yet, and its offset in the file.
    rest: std::ops::Range<usize>,
    at: u64,
    series: &'a mut Series,
}

impl<'a> ColdFile<'a> {
    pub fn open(path: &Path, series: &'a mut Series) -> io::Result<ColdFile<'a>> {
        let direct = OpenOptions::new().read(true).custom_flags(libc::O_DIRECT).open(path);
        let is_direct = direct.is_ok();
        let file = direct.or_else(|_| ColdFile::open_buffered(path))?;

        let len = file.metadata()?.len();
        let buf = AlignedBuf::zeroed(len.min(CHUNK as u64) as usize);
        Ok(ColdFile { path: path.to_owned(), file, is_direct, len, buf, rest: 0..0, at: 0, series })
    }

    /// Kernel read-ahead is off. Otherwise blocks could enter the page cache that the log has yet to write past it.
    fn open_buffered(path: &Path) -> io::Result<File> {
        let file = File::open(path)?;
        let _ = fadvise(&file, 0, None, Advice::Random);
        Ok(file)
    }

    pub fn file(&self) -> &File {
        &self.file
    }

    pub fn size(&self) -> u64 {
        self.len
    }

    /// Offset of the next byte.
    pub fn offset(&self) -> u64 {
        self.at
    }

    fn fill(&mut self) -> io::Result<()> {
        if self.series.is_cancelled() {
            return Err(io::Error::other("cancelled"));
        }

        // A read may end early. The next one must still begin at a whole block.
        let skipped = self.at as usize % round_up(1);
        let from = self.at - skipped as u64;
        let read = match self.file.read_at(self.buf.as_mut_slice(), from) {
            Err(error) if self.is_direct && error.kind() == ErrorKind::InvalidInput => {
                self.file = ColdFile::open_buffered(&self.path)?;
                self.is_direct = false;
                self.file.read_at(self.buf.as_mut_slice(), from)?
            }
            read => read?,
        };
        if !self.is_direct {
            let _ = fadvise(&self.file, from, NonZeroU64::new(read as u64), Advice::DontNeed);
        }

        self.rest = skipped.min(read)..read;
        self.series.pace.after(self.rest.len() as u64);
        Ok(())
    }
}

impl Read for ColdFile<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        self.series.yielder.yield_if_due();
        if self.rest.is_empty() && self.at < self.len {
            self.fill()?;
        }

        let len = out.len().min(self.rest.len());
        out[..len].copy_from_slice(&self.buf.as_slice()[self.rest.start..self.rest.start + len]);
        self.rest.start += len;
        self.at += len as u64;
        Ok(len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_of_any_length_is_read_as_it_is() {
        let dir = crate::temp_dir();
        let path = dir.path().join("file");
        for len in [0, 1, 4095, 4096, CHUNK, CHUNK + 4097, 3 * CHUNK - 1] {
            let bytes: Vec<u8> = (0..len).map(|at| (at * 7 / 5) as u8).collect();
            std::fs::write(&path, &bytes).unwrap();
            let mut series = Series::new(0, Arc::default());
            let mut found = Vec::new();
            ColdFile::open(&path, &mut series).unwrap().read_to_end(&mut found).unwrap();
            assert!(found == bytes, "{len} bytes");
            assert_eq!(series.bytes(), len as u64);
        }
    }

    #[test]
    fn reads_can_be_cancelled() {
        let dir = crate::temp_dir();
        let path = dir.path().join("file");
        std::fs::write(&path, [1]).unwrap();
        let mut series = Series::new(0, Arc::new(AtomicBool::new(true)));
        assert!(ColdFile::open(&path, &mut series).unwrap().read(&mut [0]).is_err());
    }
}
