//! Whether writes with `O_DIRECT` bypass the page cache. Some file systems refuse the flag, some refuse the writes, and
//! some accept both and use the page cache all the same: those in memory, ext4 with `data=journal`, and btrfs for files
//! that it copies on write.
//!
//! **Not here**: what a server does then ([`super::WriteMode`]).

use super::aligned::AlignedBuf;
use super::filesystem::FileSystem;
use super::{BlockSize, in_place};
use rustix::fs::{AtFlags, OFlags, StatxFlags, fcntl_getfl, fcntl_setfl, ioctl_getflags};
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

const TMPFS: u64 = 0x0102_1994;
const RAMFS: u64 = 0x8584_58f6;

/// The attributes with which ext4 may buffer direct writes.
const FS_ENCRYPT_FL: u32 = 0x800;
const FS_JOURNAL_DATA_FL: u32 = 0x4000;

/// Checks that writes to `file`, which was opened with `O_DIRECT`, bypass the page cache. Returns the required
/// alignment of offsets, lengths and memory in bytes, or `None` if it is unknown.
pub(super) fn alignment(file: &File) -> io::Result<Option<u64>> {
    let stat = rustix::fs::statx(file, "", AtFlags::EMPTY_PATH, StatxFlags::DIOALIGN)?;
    // Kernels before 6.1 and some file systems do not report it.
    let is_reported = StatxFlags::from_bits_retain(stat.stx_mask).contains(StatxFlags::DIOALIGN);
    let is_in_memory = [TMPFS, RAMFS].contains(&in_place::type_of(file)?);
    let is_buffered = if is_reported { stat.stx_dio_offset_align == 0 } else { has_buffering_attribute(file) };

    // On a btrfs RAID, copying is the log's own choice, and must not invalidate a configured `uring-direct`.
    let must_copy = in_place::copies(file) && !in_place::needs_checksums(file);
    if is_buffered || is_in_memory || must_copy {
        return Err(not_direct());
    }
    Ok(is_reported.then(|| stat.stx_dio_offset_align.max(stat.stx_dio_mem_align).into()))
}

fn has_buffering_attribute(file: &File) -> bool {
    ioctl_getflags(file).is_ok_and(|flags| flags.bits() & (FS_ENCRYPT_FL | FS_JOURNAL_DATA_FL) != 0)
}

/// Makes writes to `file` bypass the page cache, if its file system supports that.
pub(super) fn prefer(file: &File) {
    if alignment(file).is_ok()
        && let Ok(flags) = fcntl_getfl(file)
    {
        let _ = fcntl_setfl(file, flags | OFlags::DIRECT);
    }
}

/// Makes writes to `file` use the page cache. Returns true if they bypassed it before.
pub(super) fn disable(file: &File) -> bool {
    let Ok(flags) = fcntl_getfl(file) else { return false };
    flags.contains(OFlags::DIRECT) && fcntl_setfl(file, flags - OFlags::DIRECT).is_ok()
}

fn not_direct() -> io::Error {
    io::Error::other("the file system accepts O_DIRECT but still writes through the page cache")
}

/// Returns true if a call with this error failed because the file system does not support direct I/O (open(2),
/// write(2)). Other errors, such as a full disk or too many open files, say nothing about it.
pub(super) fn is_refusal(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EINVAL | libc::EOPNOTSUPP))
}

/// Returns true if this error of [`test`] says that direct I/O does not work.
pub(super) fn is_unsupported(error: &io::Error) -> bool {
    error.raw_os_error().is_none() || is_refusal(error)
}

/// Tests direct I/O in `dir`: writes the second block of a file, from memory that is aligned only to the block. If the
/// disk is full, the file system has at least accepted the flag, for this file or for another one in the directory.
/// Returns the required alignment as [`alignment`] does.
pub(super) fn test(dir: &Path, block: BlockSize) -> io::Result<Option<u64>> {
    let mut system = FileSystem::of(dir);
    // An overlay hides what stores its files.
    if let Some(upper) = system.as_ref().and_then(FileSystem::upper_dir) {
        system = FileSystem::of(&upper);
    }
    if system.is_some_and(|system| system.journals_data() || system.is_in_memory()) {
        return Err(not_direct());
    }

    let path = dir.join(".corral-direct-io-probe");
    let result = write_probe(&path, block);
    let _ = std::fs::remove_file(&path);

    if let Err(error) = &result
        && !is_unsupported(error)
    {
        let others = std::fs::read_dir(dir)?.flatten().map(|entry| entry.path()).filter(|path| path.is_file());
        for other in others {
            if let Ok(file) = OpenOptions::new().read(true).custom_flags(libc::O_DIRECT).open(&other)
                && let Ok(needed) = alignment(&file)
            {
                return Ok(needed);
            }
        }
    }
    result
}

/// Creates a file at `path` and writes its second block with direct I/O. Returns the required alignment.
fn write_probe(path: &Path, block: BlockSize) -> io::Result<Option<u64>> {
    let file = OpenOptions::new().write(true).create(true).truncate(true).custom_flags(libc::O_DIRECT).open(path)?;
    // As new segments are made.
    in_place::prefer(&file);
    let needed = alignment(&file)?;

    let blocks = AlignedBuf::zeroed(2 * block.bytes());
    let second_block = &blocks.as_slice()[block.bytes()..2 * block.bytes()];
    match file.write_all_at(second_block, block.bytes() as u64) {
        Err(error) if is_unsupported(&error) => Err(error),
        _ => Ok(needed),
    }
}
