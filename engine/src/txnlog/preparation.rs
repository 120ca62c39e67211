//! Zero-fills the next segment at a rate that follows the log's write rate.
//!
//! Zero-filling competes with commits for the same disk. A flush covers everything that was written since the last one,
//! so a commit also waits for any zero-fill writes before it. Therefore the next segment is filled in small pieces, at
//! twice the log's write rate. If the load rises, the pace rises with it, and an idle log costs nothing. When the disk
//! can barely keep up, the pieces become large, because these take less of its time. A piece begins when the log has no
//! write in flight, if there is such a moment. With `corral-bench load --connections 4 --rate 2000`, p99 is 0.4 ms. It
//! is 0.7 ms if pieces begin at any time, and 3.6 ms with pieces of 1 MiB.
//!
//! The members of an ensemble log the same data, so their segments fill up at the same time. Each preparation begins a
//! random part of a segment later, so that its syncs and renames do not coincide with those of the others.
//!
//! **Invariants**: the pace depends only on how much the log has used, never on a clock; a segment is complete before
//! the one in use is full, unless the disk is too slow.
//!
//! **Not here**: names, headers and syncs ([`super::segment_factory`]); when the log reports what it has used
//! ([`super::allocator`]).

use super::format::{FIRST_BATCH, SegmentHeader};
use crate::disk::aligned::AlignedBuf;
use crate::disk::bulk::BulkFile;
use crate::disk::files::Files;
use crate::disk::round_up;
use std::io;
use std::path::PathBuf;

/// Upper bound in bytes for one write of zeros. A commit may have to wait for all of it.
const CHUNK_MAX: usize = 1 << 20;

/// Bytes that are due from the beginning, whatever the log has used. Smaller segments are made in one go.
const DUE_MIN: u64 = 64 << 10;

/// How many writes of the log are between two reports of what it has used. The next segment is filled in pieces of
/// about twice that, so the share of its time that a write may wait for a piece does not depend on the load.
///
/// Each report is a futex call. With 16, one client's median latency is a tenth lower, but p99 is 1.3 to 2 times as
/// high, whether the zeros are written in one piece or in four.
pub(super) const STEP: u64 = 4;

/// A part of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Share(u32);

impl Share {
    pub(super) const NONE: Share = Share(0);
    pub(super) const ALL: Share = Share(1 << 16);
    /// The longest delay of a preparation.
    pub(super) const DELAY_MAX: Share = Share(Share::ALL.0 / 16);

    pub(super) fn of(part: u64, whole: u64) -> Share {
        Share((part.min(whole) * u64::from(Share::ALL.0) / whole.max(1)) as u32)
    }

    pub(super) fn twice(self) -> Share {
        Share(self.0 * 2)
    }

    /// A part of this share, drawn by `random`.
    pub(super) fn part(self, random: u16) -> Share {
        Share(((u64::from(self.0) * u64::from(random)) >> 16) as u32)
    }

    /// Returns true if this is at least `step` more than `before`.
    pub(super) fn is_step_after(self, before: Share, step: Share) -> bool {
        self.0 >= before.0 + step.0.max(1)
    }
}

/// How much of the next segment must be prepared when the log has used `used` of the one in use.
fn due(used: Share, delay: Share) -> Share {
    Share((used.0.saturating_sub(delay.0) * 2).min(Share::ALL.0))
}

pub(super) struct Preparation {
    /// The header, which is written last.
    pub(super) header: SegmentHeader,
    /// The name of the file until the segment is complete.
    pub(super) unnamed: PathBuf,
    pub(super) file: BulkFile,
    /// The part of the file that has blocks of its own: it was written before, or holds zeros now.
    pub(super) written: u64,
    /// What was written before.
    reused: u64,
    delay: Share,
}

impl Preparation {
    /// Begins with a file of which the first `reused` bytes were written before. They may hold anything: the checksums
    /// of all batches cover the segment's salt.
    pub(super) fn new(
        header: SegmentHeader,
        unnamed: PathBuf,
        file: BulkFile,
        reused: u64,
        delay: Share,
    ) -> Preparation {
        Preparation { header, unnamed, file, written: reused, reused, delay }
    }

    /// Writes a large piece, whatever is due. Returns true when the segment is filled.
    pub(super) fn catch_up(&mut self, files: &dyn Files) -> io::Result<bool> {
        self.fill(files, (self.written + CHUNK_MAX as u64).min(self.header.size))
    }

    /// Makes the segment as short as the part that is filled.
    pub(super) fn end_early(&mut self, files: &dyn Files) -> io::Result<()> {
        if self.written < self.header.size {
            self.header.size = self.written;
            files.set_len(self.file.file(), self.written)?;
        }
        Ok(())
    }

    /// Writes what is due when the log has used `used` of the segment in use. Returns true when the segment is filled.
    pub(super) fn advance(&mut self, files: &dyn Files, used: Share) -> io::Result<bool> {
        let missing = self.header.size - self.reused;
        let due_bytes = missing * u64::from(due(used, self.delay).0) / u64::from(Share::ALL.0);
        let aligned = round_up(due_bytes as usize) as u64;
        let minimum = DUE_MIN.min(missing);
        self.fill(files, self.reused + aligned.max(minimum))
    }

    fn fill(&mut self, files: &dyn Files, due: u64) -> io::Result<bool> {
        if self.written >= due {
            return Ok(self.written == self.header.size);
        }

        let zeros = AlignedBuf::zeroed(CHUNK_MAX.min((due - self.written) as usize));
        while self.written < due {
            let len = zeros.len().min((due - self.written) as usize);
            self.file.write(files, &zeros.as_slice()[..len], self.written)?;
            if !self.file.is_direct() {
                // Otherwise the last sync would write everything at once.
                files.sync(self.file.file())?;
            }
            self.written += len as u64;
        }
        Ok(self.written == self.header.size)
    }

    /// Writes the header and makes everything durable.
    pub(super) fn complete(&mut self, files: &dyn Files) -> io::Result<()> {
        let mut block = AlignedBuf::zeroed(FIRST_BATCH as usize);
        block.as_mut_slice().copy_from_slice(&self.header.encode());
        self.file.write(files, block.as_slice(), 0)?;
        files.sync(self.file.file())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The log writes at any speed; only what it has used counts.
    #[test]
    fn a_segment_is_complete_when_little_more_than_half_of_the_one_in_use_is_full() {
        let percent = |part| Share::of(part, 100);
        let latest = Share::DELAY_MAX;
        assert_eq!(due(Share::NONE, Share::NONE), Share::NONE);
        assert_eq!(due(percent(25), Share::NONE), percent(50));
        assert_eq!(due(percent(50), Share::NONE), Share::ALL);
        assert_eq!(due(latest, latest), Share::NONE);
        assert_eq!(due(percent(57), latest), Share::ALL);
        assert_eq!(due(Share::ALL, latest), Share::ALL, "a log that waits gets everything");
        assert!((0..=u16::MAX).all(|random| latest.part(random) < latest));
    }

    #[test]
    fn reports_are_a_step_apart() {
        let used = Share::of(5, 10);
        let step = Share::of(1, 1000);
        assert!(!used.is_step_after(used, step));
        assert!(Share::ALL.is_step_after(used, step));
        assert!(Share(used.0 + step.0).is_step_after(used, step));
        assert!(!Share(used.0 + 1).is_step_after(used, step));
        assert!(!used.is_step_after(used, Share::NONE), "a huge segment");
        assert_eq!((Share::of(7, 0), Share::of(9, 3)), (Share::NONE, Share::ALL));
    }
}
