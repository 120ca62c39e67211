//! The block size of the log.
//!
//! A batch begins and ends on a block boundary, so no write touches a block with acknowledged data. This
//! protects the data only if the block is at least as large as the device's physical block. A device with
//! physical blocks of 4096 bytes handles a write of 512 bytes by reading, changing and rewriting 4096 bytes. A
//! power loss in that moment may tear durable data beside the write. The page cache does the same with its
//! pages.
//!
//! `auto` never takes less than 4096 bytes. Writes below the file system's block take a slow path on ext4 in Linux 6.1,
//! and many drives that report sectors of 512 bytes prefer larger writes.
//!
//! **Not here**: the unit that the storage needs ([`super::stack`]), what is written ([`crate::txnlog`]).

use std::fmt;

/// Block size of a segment: a power of two from 512 bytes to 64 KiB.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BlockSize(u32);

impl BlockSize {
    /// The smallest block size: the sector of most disks.
    pub const MIN: BlockSize = BlockSize(512);
    /// The block size on ordinary storage. Direct I/O accepts it everywhere.
    pub const DEFAULT: BlockSize = BlockSize(4096);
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

    pub const fn bytes(self) -> usize {
        self.0 as usize
    }

    pub const fn round_up(self, len: usize) -> usize {
        len.next_multiple_of(self.bytes())
    }
}

impl fmt::Display for BlockSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
