//! Chooses the block size of the log.
//!
//! A batch begins and ends on a block boundary, so no write touches a block with acknowledged data. This
//! protects the data only if the block is at least as large as the device's physical block. A device with
//! physical blocks of 4096 bytes handles a write of 512 bytes by reading, changing and rewriting 4096 bytes. A
//! power loss in that moment may tear durable data beside the write. The page cache does the same with its
//! pages.
//!
//! The default is 4096 bytes on every device. Writes below the file system's block take a slow path on ext4 in Linux
//! 6.1, and many drives that report sectors of 512 bytes prefer larger writes. Larger blocks are for devices that are
//! slow, or unsafe, unless a write covers a larger unit.
//!
//! **Not here**: finding the device ([`super::block`]), what is written ([`crate::txnlog`]).

use super::mode_error::ModeError;
use std::fmt;

/// Block size of a segment: a power of two from 512 bytes to 64 KiB.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BlockSize(u32);

impl BlockSize {
    /// The smallest block size: the sector of most disks.
    pub const MIN: BlockSize = BlockSize(512);
    /// The default block size. Direct I/O accepts it everywhere.
    pub const DEFAULT: BlockSize = BlockSize(4096);
    /// The largest block size.
    pub const LARGEST: BlockSize = BlockSize(65_536);
    /// All block sizes, the smallest first.
    pub const SIZES: &[BlockSize] = &[
        BlockSize::MIN,
        BlockSize(1024),
        BlockSize(2048),
        BlockSize::DEFAULT,
        BlockSize(8192),
        BlockSize(16_384),
        BlockSize(32_768),
        BlockSize::LARGEST,
    ];

    /// The block size with this number of bytes. `None` if that is not a valid block size.
    pub fn new(bytes: u32) -> Option<BlockSize> {
        BlockSize::SIZES.iter().copied().find(|size| size.0 == bytes)
    }

    /// The size in bytes.
    pub const fn bytes(self) -> usize {
        self.0 as usize
    }

    /// Rounds `len` up to whole blocks.
    pub const fn round_up(self, len: usize) -> usize {
        len.next_multiple_of(self.bytes())
    }
}

impl fmt::Display for BlockSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Returns the configured block size, or else the default, with the reason. `alignment` is what direct I/O needs, if
/// it is used and the file system reports that.
///
/// # Errors
/// When direct I/O needs larger blocks than configured.
pub(super) fn choose(configured: Option<BlockSize>, alignment: Option<u64>) -> Result<(BlockSize, String), ModeError> {
    let Some(size) = configured else { return Ok((BlockSize::DEFAULT, "the default".to_owned())) };

    if let Some(needed) = alignment
        && needed > size.0.into()
    {
        return Err(ModeError::BlockTooSmall { block_bytes: size.bytes(), needed });
    }
    Ok((size, format!("log.blockBytes={size} as configured")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_sectors_do_not_lower_the_default() {
        assert_eq!(choose(None, Some(512)).unwrap().0.bytes(), 4096);
    }

    #[test]
    fn the_configured_block_size_is_used_unless_direct_io_needs_more() {
        for &configured in BlockSize::SIZES {
            for alignment in [None, Some(512)] {
                assert_eq!(choose(Some(configured), alignment).unwrap().0, configured);
            }
        }

        let refused = choose(BlockSize::new(512), Some(4096)).unwrap_err().to_string();
        assert_eq!(refused, "log.blockBytes=512 is too small: direct I/O needs 4096 B here");
        assert_eq!([0, 256, 513, 131_072].map(BlockSize::new), [None; 4]);
    }
}
