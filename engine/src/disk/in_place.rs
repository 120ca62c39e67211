//! Whether new data goes to the blocks that a file has, or always to new ones (copy on write).
//!
//! btrfs copies by default. Then each write of the log needs free space, also in a segment that was filled before, and
//! since Linux 6.15 `O_DIRECT` goes through the page cache. So new segments get the attribute that `chattr +C` sets.
//! btrfs keeps no checksums for them; the log has its own.
//!
//! A btrfs RAID is the exception. Without checksums, btrfs cannot tell a stale copy from the current one after a crash
//! or the return of a disk, and reads either. So all files are copied on write there.
//!
//! **Not here**: blocks that a file shares with a copy or a snapshot of the volume. The first write to them needs free
//! space on every file system, and the log waits for it ([`crate::txnlog::log`]).

use super::stack::StorageStack;
use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

const BTRFS: u64 = 0x9123_683e;

/// Attributes of compressed files, and of those that are never compressed (FS_COMPR_FL and FS_NOCOMP_FL). A file
/// inherits them from its directory, and btrfs does not let them change together with the other one.
const COMPRESSION: u32 = 0x4 | 0x400;

/// The number of the file system's type, as in statfs(2).
pub(super) fn type_of(file: &File) -> io::Result<u64> {
    Ok(rustix::fs::fstatfs(file)?.f_type as u64 & 0xffff_ffff)
}

/// Has an empty file overwritten in place from now on, where that is possible and safe.
/// [`copies`] tells whether it worked.
pub fn prefer(file: &File) {
    let Ok(flags) = ioctl_getflags(file) else { return };
    if flags.contains(IFlags::NOCOW) {
        return keep_checksums(file);
    }
    if type_of(file).ok() != Some(BTRFS) || needs_checksums(file) {
        return;
    }

    let plain = IFlags::from_bits_retain(flags.bits() & !COMPRESSION);
    if plain != flags {
        let _ = ioctl_setflags(file, plain);
    }
    let _ = ioctl_setflags(file, plain | IFlags::NOCOW);
}

/// On a btrfs RAID, removes the attribute that an empty file may have inherited from its directory.
pub(super) fn keep_checksums(file: &File) {
    if let Ok(flags) = ioctl_getflags(file)
        && flags.contains(IFlags::NOCOW)
        && needs_checksums(file)
    {
        let _ = ioctl_setflags(file, flags - IFlags::NOCOW);
    }
}

/// Returns true if the file is on a btrfs RAID.
pub(crate) fn needs_checksums(file: &File) -> bool {
    if type_of(file).ok() != Some(BTRFS) {
        return false;
    }

    let Ok(path) = fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd())) else { return false };
    path.parent().is_some_and(|dir| StorageStack::of(dir).is_btrfs_raid())
}

/// Returns true if btrfs writes each change of this file to new blocks.
pub fn copies(file: &File) -> bool {
    type_of(file).ok() == Some(BTRFS) && !ioctl_getflags(file).is_ok_and(|flags| flags.contains(IFlags::NOCOW))
}

/// Returns true if btrfs does so with new segments in `dir`: on a RAID, and on zoned disks.
/// Leaves no file there.
pub fn copies_in(dir: &Path) -> bool {
    let Ok(file) = OpenOptions::new().write(true).custom_flags(libc::O_TMPFILE).open(dir) else { return false };
    prefer(&file);
    copies(&file)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// On any file system. The tests with real mounts have btrfs.
    #[test]
    fn a_new_file_is_overwritten_in_place() {
        let dir = crate::temp_dir();
        let file = File::create(dir.path().join("file")).unwrap();
        prefer(&file);
        assert!(!copies(&file));
        assert!(!copies_in(dir.path()));
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
