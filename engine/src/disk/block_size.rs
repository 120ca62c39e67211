//! Chooses the block size of the log.
//!
//! A batch begins and ends on a block boundary, so no write touches a block with acknowledged data. This
//! protects the data only if the block is at least as large as the device's physical block. A device with
//! physical blocks of 4096 bytes handles a write of 512 bytes by reading, changing and rewriting 4096 bytes. A
//! power loss in that moment may tear durable data beside the write. The page cache does the same with its
//! pages.
//!
//! **Not here**: finding the device ([`super::block`]), what is written ([`crate::txnlog`]).

use super::block::BlockDevice;
use std::fmt;

/// Block size of a segment: a power of two from 512 to 4096 bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BlockSize(u32);

impl BlockSize {
    /// The smallest block size: the sector of most disks.
    pub const MIN: BlockSize = BlockSize(512);
    /// The largest block size. It is right for every disk in use today.
    pub const MAX: BlockSize = BlockSize(4096);
    /// All block sizes.
    pub const ALL: [BlockSize; 4] = [BlockSize::MIN, BlockSize(1024), BlockSize(2048), BlockSize::MAX];

    /// The block size with this number of bytes. `None` if that is not a valid block size.
    pub fn new(bytes: u32) -> Option<BlockSize> {
        BlockSize::ALL.into_iter().find(|size| size.0 == bytes)
    }

    /// The size in bytes.
    pub const fn bytes(self) -> usize {
        self.0 as usize
    }

    /// Rounds `len` up to whole blocks.
    pub const fn round_up(self, len: usize) -> usize {
        len.next_multiple_of(self.bytes())
    }

    /// The smallest block size of at least `bytes` bytes, or the largest one if none is large enough.
    fn at_least(bytes: u64) -> BlockSize {
        BlockSize::ALL.into_iter().find(|size| u64::from(size.0) >= bytes).unwrap_or(BlockSize::MAX)
    }
}

impl fmt::Display for BlockSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// How writes reach the device, as far as it matters for the block size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum IoPath {
    /// Through the page cache.
    Buffered,
    /// Past the page cache. Offsets, lengths and memory must be multiples of this number of bytes, if the file
    /// system reports it.
    Direct(Option<u64>),
}

/// Returns the configured block size (`wished`), or else one that no device below tears. Also returns the
/// reason.
///
/// # Errors
/// When direct I/O needs larger blocks than configured.
pub(super) fn choose(
    wished: Option<BlockSize>,
    reach: IoPath,
    device: Option<&BlockDevice>,
) -> Result<(BlockSize, String), String> {
    if let (Some(size), IoPath::Direct(Some(needed))) = (wished, reach)
        && needed > size.0.into()
    {
        return Err(format!("log.blockBytes={size} is too small: direct I/O needs {needed} B here"));
    }
    if let Some(size) = wished {
        return Ok((size, format!("log.blockBytes={size} as configured")));
    }
    let physical = device.and_then(BlockDevice::largest_physical_block);
    Ok(match (reach, physical) {
        (IoPath::Buffered, _) => (BlockSize::MAX, "the page cache writes whole pages".to_owned()),
        (IoPath::Direct(Some(needed)), Some(physical)) if needed > physical => {
            (BlockSize::at_least(needed), format!("direct I/O needs {needed} B"))
        }
        (IoPath::Direct(Some(_)), Some(physical)) => {
            (BlockSize::at_least(physical), format!("the device has physical blocks of {physical} B"))
        }
        (IoPath::Direct(None), Some(_)) => {
            (BlockSize::MAX, "the file system does not report its direct I/O alignment".to_owned())
        }
        (IoPath::Direct(_), None) => (BlockSize::MAX, "the physical block size of the device is unknown".to_owned()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn device(physical: Option<u64>, below: Vec<BlockDevice>) -> BlockDevice {
        BlockDevice { physical_block_bytes: physical, below, ..BlockDevice::default() }
    }

    #[test]
    fn the_block_covers_the_physical_blocks_of_all_devices_below() {
        let auto = |needed, device: &BlockDevice| choose(None, IoPath::Direct(needed), Some(device)).unwrap().0.bytes();
        let (small, large) = (device(Some(512), vec![]), device(Some(4096), vec![]));
        assert_eq!((auto(Some(512), &small), auto(Some(512), &large)), (512, 4096));
        assert_eq!((auto(Some(1), &small), auto(Some(1024), &small), auto(Some(4096), &small)), (512, 1024, 4096));
        assert_eq!(
            auto(Some(512), &device(Some(512), vec![small.clone(), large.clone()])),
            4096,
            "a mirror of two kinds"
        );
        assert_eq!(auto(Some(512), &device(None, vec![small.clone()])), 512, "a volume that does not say");
        assert_eq!(auto(Some(512), &device(Some(16_384), vec![])), 4096, "there are no larger ones");
        assert_eq!((auto(Some(512), &device(None, vec![])), auto(None, &small)), (4096, 4096), "unknown");
        let of_a_file = BlockDevice { file: Some("/image".into()), ..small.clone() };
        assert_eq!(auto(Some(512), &of_a_file), 4096, "a loop device does not know what its file lies on");
        assert_eq!(choose(None, IoPath::Direct(Some(512)), None).unwrap().0.bytes(), 4096, "no device");
        assert_eq!(choose(None, IoPath::Buffered, Some(&small)).unwrap().0.bytes(), 4096, "a page");
    }

    #[test]
    fn the_configured_block_size_is_used_unless_direct_io_needs_more() {
        let large = device(Some(4096), vec![]);
        for wished in BlockSize::ALL {
            for reach in [IoPath::Buffered, IoPath::Direct(Some(512)), IoPath::Direct(None)] {
                assert_eq!(choose(Some(wished), reach, Some(&large)).unwrap().0, wished);
            }
        }
        let refused = choose(BlockSize::new(512), IoPath::Direct(Some(4096)), Some(&large)).unwrap_err();
        assert!(refused.contains("log.blockBytes=512") && refused.contains("4096 B"), "{refused}");
        assert_eq!([0, 256, 513, 8192].map(BlockSize::new), [None; 4]);
    }
}
