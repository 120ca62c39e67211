//! Disk writes of the log: submit a write, collect its completion.
//!
//! [`Disk`] has two devices: [`ring`] (io_uring) and [`pwrite`] (where io_uring is refused). A [`WriteMode`] says
//! which one is used and how a write becomes durable. It is chosen once at start-up ([`WriteMode::choose`]).
//!
//! **Invariants**: a successful completion means that all bytes were written *and* are durable as the mode
//! defines it. After an error in [`Completion::result`] a device retries nothing, because a failed fsync may have
//! marked dirty pages clean.
//!
//! **Not here**: what is written ([`crate::txnlog`]) and when (group commit).

#![expect(unsafe_code, reason = "the ring and aligned memory need it; each block says why it is sound")]

use bytes::Bytes;
use durability::Durability;
use mode_error::ModeError;
use ring_support::RingRefusal;
use stack::StorageStack;
use std::fmt::{self, Write as _};
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use trial::Trial;

pub mod aligned;
pub mod block;
pub mod block_size;
pub mod bulk;
pub mod cold_read;
pub mod corrupt_files;
pub mod device;
mod direct;
pub mod durability;
pub mod files;
pub mod filesystem;
pub mod in_place;
#[cfg(feature = "simulated-disk")]
mod inode_pin;
pub(crate) mod lease;
pub(crate) mod metadata_file;
#[cfg(feature = "simulated-disk")]
pub mod metered;
pub mod mode_error;
pub mod opened_dir;
pub mod pace;
pub mod pwrite;
pub mod removal;
pub mod replace_file;
pub mod ring;
pub mod ring_support;
#[cfg(feature = "simulated-disk")]
pub mod simulated;
pub mod socket_buffers;
pub mod stack;
pub mod thresholds;
pub mod trial;

pub use block_size::BlockSize;

/// Rounds up to a multiple of the default block, which direct I/O accepts everywhere.
pub const fn round_up(len: usize) -> usize {
    BlockSize::DEFAULT.round_up(len)
}

/// How writes reach the device (`log.io`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogIo {
    /// io_uring with direct I/O, past the page cache.
    UringDirect,
    /// io_uring, through the page cache.
    UringBuffered,
    /// A blocking `pwrite`. It uses the page cache, unless the mode [prefers direct I/O](WriteMode::prefers_direct).
    Pwrite,
}

/// How writes become durable (`log.sync`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogSync {
    /// Each write is durable when it completes (`RWF_DSYNC`): one FUA command if the device supports it, else a
    /// write and a flush.
    Dsync,
    Fdatasync,
    Fsync,
    /// Writes are not made durable: a power loss loses acknowledged writes, and may leave a log that recovery rightly
    /// calls corrupt.
    None,
}

impl LogIo {
    pub const ALL: [LogIo; 3] = [LogIo::UringDirect, LogIo::UringBuffered, LogIo::Pwrite];
}

impl LogSync {
    pub const ALL: [LogSync; 4] = [LogSync::Dsync, LogSync::Fdatasync, LogSync::Fsync, LogSync::None];
}

impl fmt::Display for LogIo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            LogIo::UringDirect => "uring-direct",
            LogIo::UringBuffered => "uring-buffered",
            LogIo::Pwrite => "pwrite",
        })
    }
}

impl fmt::Display for LogSync {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            LogSync::Dsync => "dsync",
            LogSync::Fdatasync => "fdatasync",
            LogSync::Fsync => "fsync",
            LogSync::None => "none",
        })
    }
}

/// The chosen settings for log writes, and the reason for the start-up banner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteMode {
    pub io: LogIo,
    pub sync: LogSync,
    /// Block size of new segments.
    pub block: BlockSize,
    /// Reasons for this choice, for the operator.
    pub why: String,
}

impl WriteMode {
    /// Chooses the settings for log writes. For `None` (`auto`), tests in `dir` what the kernel and the file system
    /// support. How fast the disk is does not matter. If a configured setting does not work here, the error says why,
    /// and what does work.
    pub fn choose(
        dir: &Path,
        io: Option<LogIo>,
        sync: Option<LogSync>,
        block: Option<BlockSize>,
    ) -> Result<WriteMode, String> {
        WriteMode::select(dir, io, sync, block, |_| None).map_err(|error| error.to_string())
    }

    /// The same, but if `sync` is `None` and several modes work, the one that a trial has found to be clearly faster.
    /// `trial` is called only in that case, with the block size to measure.
    pub fn select(
        dir: &Path,
        io: Option<LogIo>,
        sync: Option<LogSync>,
        block: Option<BlockSize>,
        trial: impl FnOnce(BlockSize) -> Option<Trial>,
    ) -> Result<WriteMode, ModeError> {
        let support = Support::probe(dir, io);
        if let Some(io) = io
            && let Some(feature) = support.missing_feature(dir, io)
        {
            return Err(ModeError::MissingFeature { io: io.to_string(), feature });
        }

        let Support { ring, direct } = support;
        let direct = match direct {
            Err(source) if !direct::is_unsupported(&source) && matches!(io, None | Some(LogIo::UringDirect)) => {
                return Err(ModeError::ProbeFailed { dir: dir.to_owned(), source });
            }
            direct => direct,
        };

        let stack = StorageStack::of(dir);
        let durability = Durability::from(&stack);
        let ignores_dsync = durability.why_unsynced(LogSync::Dsync);
        let configured_io = io;
        let (io, mut why) = match io {
            Some(io) => (io, format!("log.io={io} as configured")),
            None => auto_io(&ring, &direct, ignores_dsync.as_deref()),
        };

        // A configured `pwrite` stays buffered by default, as the way to avoid both io_uring and direct I/O.
        let has_direct_pwrite =
            configured_io.is_none() && direct.is_ok() && block.is_none_or(|size| size >= BlockSize::DEFAULT);
        let is_direct = io == LogIo::UringDirect || has_direct_pwrite;
        let preferred_sync = sync.unwrap_or_else(|| auto_sync(is_direct, ignores_dsync.is_some()));
        let preferred = (io, preferred_sync);

        let mut fastest = preferred;
        if let Some(sync) = sync {
            why.push_str(&format!(", log.sync={sync} as configured"));
        } else if preferred_sync == LogSync::Dsync
            && let Some(trial) = trial(block.unwrap_or_else(|| stack.auto_block(None)))
        {
            fastest = trial.fastest(if ring.is_ok() { configured_io } else { Some(LogIo::Pwrite) });
            if fastest != preferred {
                let measured = format!("measured on this disk: {}", trial.latency_summary(fastest));
                why = if ring.is_ok() { measured } else { format!("{why}; {measured}") };
            }
        }
        let (io, sync) = fastest;

        let is_cached = direct.as_ref().is_ok_and(|alignment| stack.caches_direct_writes(*alignment));
        let alignment = if io == LogIo::UringDirect && !is_cached { direct.ok().flatten() } else { None };
        let why_block = match block {
            Some(size) => format!("log.blockBytes={size} as configured"),
            None => "the default for this storage".to_owned(),
        };
        let mode = WriteMode::on(&stack, io, sync, block);
        let block = mode.block;
        if let Some(needed) = alignment.filter(|needed| *needed > block.bytes() as u64) {
            return Err(ModeError::BlockTooSmall { block_bytes: block.bytes(), needed });
        }
        // The default block size was already tested above, and larger ones are multiples of it.
        if io == LogIo::UringDirect
            && block < BlockSize::DEFAULT
            && direct::test(dir, block).is_err_and(|error| direct::is_unsupported(&error))
        {
            return Err(ModeError::BlockRejected { block_bytes: block.bytes(), dir: dir.to_owned() });
        }

        if is_cached {
            why.push_str("; this file system caches small writes even with O_DIRECT");
        }
        let _ = write!(why, "; blocks of {block} B: {why_block}");
        if let Some(unsynced) = durability.why_unsynced(sync) {
            let _ = write!(why, "; NOT DURABLE: {unsynced}, so a power loss loses acknowledged writes");
        }
        Ok(WriteMode { why, ..mode })
    }

    /// These settings, untested. Without a `block`, it takes the one that they need on `stack`.
    pub fn on(stack: &StorageStack, io: LogIo, sync: LogSync, block: Option<BlockSize>) -> WriteMode {
        let mode = WriteMode { io, sync, block: BlockSize::DEFAULT, why: String::new() };
        WriteMode { block: block.unwrap_or_else(|| stack.auto_block(mode.page_bytes())), ..mode }
    }

    /// What `io` needs but does not get in `dir`, with the reason, such as `io_uring, which is not available here (…)`.
    pub fn missing_feature(dir: &Path, io: LogIo) -> Option<String> {
        Support::probe(dir, Some(io)).missing_feature(dir, io)
    }

    /// True if writes bypass the page cache where the file system supports that.
    pub fn prefers_direct(&self) -> bool {
        match self.io {
            LogIo::UringDirect => true,
            LogIo::UringBuffered => false,
            LogIo::Pwrite => self.sync == LogSync::Dsync && self.block >= BlockSize::DEFAULT,
        }
    }

    /// True if writes to a new segment in `dir` bypass the page cache. It tests that with a temporary file.
    pub fn is_direct_in(&self, dir: &Path) -> bool {
        let stack = StorageStack::of(dir);
        let falls_back = self.io == LogIo::Pwrite && Durability::from(&stack).why_unsynced(self.sync).is_some();
        self.prefers_direct()
            && !falls_back
            && direct::test(dir, self.block).is_ok_and(|alignment| !stack.caches_direct_writes(alignment))
    }

    /// The page size, if this mode goes through the page cache. The storage may write
    /// [larger units](StorageStack::torn_write_risk).
    pub fn page_bytes(&self) -> Option<u64> {
        (!self.prefers_direct()).then(|| rustix::param::page_size() as u64)
    }

    /// Opens an existing segment for writing in this mode. Fails if the file system refuses direct I/O.
    pub fn open(&self, path: &Path) -> io::Result<File> {
        let mut flags = 0;
        if self.io == LogIo::UringDirect {
            flags |= libc::O_DIRECT;
        }
        if self.io == LogIo::Pwrite && self.sync == LogSync::Dsync {
            flags |= libc::O_DSYNC;
        }

        let file = OpenOptions::new().write(true).custom_flags(flags).open(path)?;
        if self.io == LogIo::UringDirect {
            direct::alignment(&file)?;
        } else if self.prefers_direct() && Durability::of(path).why_unsynced(self.sync).is_none() {
            direct::prefer(&file);
        }
        Ok(file)
    }
}

/// Whether io_uring and direct I/O work in a directory.
struct Support {
    ring: io::Result<()>,
    /// The alignment that direct I/O needs, if the file system reports it.
    direct: io::Result<Option<u64>>,
}

impl Support {
    fn probe(dir: &Path, configured: Option<LogIo>) -> Support {
        // A seccomp filter may kill a process that tries io_uring.
        let ring = if configured == Some(LogIo::Pwrite) { Ok(()) } else { ring::supported() };
        Support { ring, direct: direct::test(dir, BlockSize::DEFAULT) }
    }

    fn missing_feature(&self, dir: &Path, io: LogIo) -> Option<String> {
        if io != LogIo::Pwrite
            && let Err(error) = &self.ring
        {
            return Some(format!("io_uring, which is not available here ({})", RingRefusal::of(error)));
        }

        if io == LogIo::UringDirect
            && let Err(error) = &self.direct
            && direct::is_unsupported(error)
        {
            return Some(format!("O_DIRECT, which does not work in {} ({error})", dir.display()));
        }
        None
    }
}

/// `log.io=auto`, and why. `ignores_dsync` says why a write that completes with [`LogSync::Dsync`] is not durable.
fn auto_io<T>(ring: &io::Result<()>, direct: &io::Result<T>, ignores_dsync: Option<&str>) -> (LogIo, String) {
    match (ring, direct, ignores_dsync) {
        (Ok(()), Ok(_), None) => (LogIo::UringDirect, "io_uring and O_DIRECT work here".to_owned()),
        (Ok(()), Ok(_), Some(why)) => (LogIo::Pwrite, why.to_owned()),
        (Ok(()), Err(error), _) => (LogIo::Pwrite, format!("O_DIRECT does not work here ({error})")),
        (Err(error), ..) => (LogIo::Pwrite, format!("io_uring is not available here ({})", RingRefusal::of(error))),
    }
}

/// `log.sync=auto`. The kernel passes buffered durable writes to worker threads, which doubles their cost. A blocking
/// `fdatasync` avoids that.
fn auto_sync(is_direct: bool, ignores_dsync: bool) -> LogSync {
    if is_direct && !ignores_dsync { LogSync::Dsync } else { LogSync::Fdatasync }
}

/// One write of the log. It completes when all of `data` is durable at `offset` of `file`.
#[derive(Clone, Debug)]
pub struct Write {
    /// Identifies the write. The completion has the same token.
    pub token: u64,
    pub file: Arc<File>,
    /// Byte offset, a multiple of the segment's block.
    pub offset: u64,
    /// The bytes to write: whole blocks, aligned to a block in memory.
    pub data: Bytes,
}

#[derive(Debug)]
pub struct Completion {
    pub token: u64,
    /// `Ok` only if every byte is written and durable.
    pub result: io::Result<()>,
    pub took: WriteTimes,
}

/// Time of a write at the device: from the system call that submitted it to the one that returned its
/// completion.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WriteTimes {
    /// Time of the write, including its durability if both are one command ([`LogSync::Dsync`]).
    pub write: Duration,
    /// Time of the separate sync, in the modes that have one.
    pub flush: Option<Duration>,
}

impl WriteTimes {
    pub fn total(&self) -> Duration {
        self.write + self.flush.unwrap_or_default()
    }
}

/// A device for the writes of the log.
pub trait Disk {
    /// Submits a write. It completes later, through [`Disk::completions`].
    fn submit(&mut self, write: Write);

    /// Starts writes that were only queued so far, for a caller that has other work before it waits.
    fn submit_queued(&mut self) {}

    /// The largest number of writes in flight that is useful for this device.
    fn depth_max(&self) -> usize {
        usize::MAX
    }

    /// Returns true if a completion is known and not yet collected. Does not poll the kernel.
    fn has_completions(&self) -> bool;

    /// Moves all completions into `out`, without waiting.
    fn completions(&mut self, out: &mut Vec<Completion>);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression test: `auto` took `dsync` on file systems that ignore it.
    #[test]
    fn auto_is_durable() {
        let works = || Ok(());
        let refused = || Err::<(), _>(io::Error::from(io::ErrorKind::Unsupported));
        assert_eq!(auto_io(&works(), &works(), None).0, LogIo::UringDirect);
        assert_eq!(auto_io(&works(), &works(), Some("it ignores dsync")), (LogIo::Pwrite, "it ignores dsync".into()));
        assert_eq!(auto_io(&works(), &refused(), None).0, LogIo::Pwrite);
        assert_eq!(auto_io(&refused(), &works(), None).0, LogIo::Pwrite);
        assert_eq!([false, true].map(|ignores| auto_sync(true, ignores)), [LogSync::Dsync, LogSync::Fdatasync]);
        assert_eq!(auto_sync(false, false), LogSync::Fdatasync);
    }
}
