//! All changes to files that must survive a crash.
//!
//! Segments, snapshots, epochs, identities and their directories are created, written, renamed, linked and
//! deleted only through [`Files`]. There are two implementations: the real file system ([`RealFiles`]), and a
//! simulated disk that loses whatever was not synced. Reads do not go through this trait.
//!
//! **Invariant**: nothing is durable before a sync: contents need [`Files::sync`], names need
//! [`Files::sync_dir`].
//!
//! **Not here**: crash-safe sequences of these steps ([`super::replace_file`], [`super::removal`] and their
//! callers); the writes of the log ([`super::Disk`]).

use super::thresholds::Thresholds;
use super::{WriteMode, filesystem, in_place, lease};
use rustix::fs::{CWD, FallocateFlags, RenameFlags, fallocate, renameat_with, syncfs};
use rustix::io::Errno;
use std::fmt;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;

/// Operations that change files and names. Paths are absolute, or all relative to the same directory.
pub trait Files: fmt::Debug + Send + Sync {
    /// Creates an empty file and replaces any file of that name. With `is_direct`, writes bypass the page
    /// cache.
    fn create(&self, path: &Path, is_direct: bool) -> io::Result<File>;

    /// Opens a file for writing. With `mode`, opens it as a log segment.
    fn open(&self, path: &Path, mode: Option<&WriteMode>) -> io::Result<File>;

    /// Reserves space for a file of `len` bytes, if the file system can. If the file is new, overwriting it later needs
    /// no more space, where that can be chosen ([`in_place`]).
    fn reserve(&self, file: &File, len: u64) -> io::Result<()>;

    fn write(&self, file: &File, bytes: &[u8], at: u64) -> io::Result<()>;

    /// Sets the length of a file. A longer file is filled with zeros.
    fn set_len(&self, file: &File, len: u64) -> io::Result<()>;

    /// Makes the contents of a file durable, including writes of other processes.
    fn sync(&self, file: &File) -> io::Result<()>;

    /// Makes the contents of all files durable that are on the same file system as this directory.
    fn sync_all(&self, dir: &Path) -> io::Result<()>;

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Two files exchange their names, both at once. Some file systems cannot do this, such as NFS.
    fn exchange(&self, one: &Path, other: &Path) -> io::Result<()>;

    fn link(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Deletes a name. The file is freed with its last name.
    fn remove(&self, path: &Path) -> io::Result<()>;

    fn make_dir(&self, path: &Path) -> io::Result<()>;

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        std::fs::remove_dir(path)
    }

    /// Makes the names in a directory durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;

    /// Free bytes for new files in a directory. `u64::MAX` if the file system does not say.
    fn room(&self, dir: &Path) -> io::Result<u64>;

    /// Returns true if this or another process has the file open. Fails if the file system cannot tell.
    fn is_open_elsewhere(&self, path: &Path) -> io::Result<bool> {
        lease::is_open_elsewhere(path)
    }

    /// The sizes from which snapshots on this disk are recycled, read by several threads, and so on.
    fn thresholds(&self) -> Thresholds {
        Thresholds::PRODUCTION
    }
}

/// The real file system. It gives others no permissions, also where Corral's umask does not apply: in another program,
/// or below a default ACL.
#[derive(Debug)]
pub struct RealFiles;

pub fn real() -> Arc<dyn Files> {
    Arc::new(RealFiles)
}

impl Files for RealFiles {
    fn create(&self, path: &Path, is_direct: bool) -> io::Result<File> {
        let mut open = OpenOptions::new();
        open.write(true).create(true).truncate(true).mode(0o660);
        if is_direct {
            open.custom_flags(libc::O_DIRECT);
        }

        let file = open.open(path)?;
        in_place::keep_checksums(&file);
        Ok(file)
    }

    fn open(&self, path: &Path, mode: Option<&WriteMode>) -> io::Result<File> {
        match mode {
            Some(mode) => mode.open(path),
            None => File::options().write(true).open(path),
        }
    }

    fn reserve(&self, file: &File, len: u64) -> io::Result<()> {
        in_place::prefer(file);
        match fallocate(file, FallocateFlags::KEEP_SIZE, 0, len) {
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(()),
            reserved => Ok(reserved?),
        }
    }

    fn write(&self, file: &File, bytes: &[u8], at: u64) -> io::Result<()> {
        file.write_all_at(bytes, at)
    }

    fn set_len(&self, file: &File, len: u64) -> io::Result<()> {
        file.set_len(len)
    }

    fn sync(&self, file: &File) -> io::Result<()> {
        file.sync_all()
    }

    fn sync_all(&self, dir: &Path) -> io::Result<()> {
        Ok(syncfs(File::open(dir)?)?)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn exchange(&self, one: &Path, other: &Path) -> io::Result<()> {
        Ok(renameat_with(CWD, one, CWD, other, RenameFlags::EXCHANGE)?)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::hard_link(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn make_dir(&self, path: &Path) -> io::Result<()> {
        DirBuilder::new().mode(0o770).create(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        File::open(dir)?.sync_all()
    }

    fn room(&self, dir: &Path) -> io::Result<u64> {
        Ok(filesystem::free_bytes(dir)?.unwrap_or(u64::MAX))
    }
}
