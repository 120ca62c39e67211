//! What was chosen when an ext4 or XFS file system was made. It can change the time of a commit, and the mount table
//! does not show it.
//!
//! **Invariant**: the device is only read. Without the permission to do so, the features are unknown.

use corral_engine::disk::filesystem::{FileSystem, allocation_bytes};
use rustix::fs::statvfs;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

/// The start of a device, which holds the superblock of either file system.
type Start = [u8; 2048];

const EXT4_SUPERBLOCK: usize = 1024;
/// The name of each feature, the offset of its word in the superblock, and its bit.
const EXT4_FEATURES: [(&str, usize, u32); 9] = [
    ("has_journal", 0x5c, 0x4),
    ("fast_commit", 0x5c, 0x400),
    ("orphan_file", 0x5c, 0x1000),
    ("extent", 0x60, 0x40),
    ("flex_bg", 0x60, 0x200),
    ("inline_data", 0x60, 0x8000),
    ("quota", 0x64, 0x100),
    ("bigalloc", 0x64, 0x200),
    ("metadata_csum", 0x64, 0x400),
];
const XFS_FEATURES: [(&str, usize, u32); 3] = [("finobt", 212, 0x1), ("rmapbt", 212, 0x2), ("reflink", 212, 0x4)];

/// The choices of `mkfs`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub(crate) struct Format {
    pub block_bytes: u64,
    /// The unit in which ext4 allocates space, if `bigalloc` makes that larger than a block.
    pub cluster_bytes: Option<u64>,
    /// The width of the RAID stripe to which files are aligned.
    pub stripe_bytes: Option<u64>,
    /// The features that can affect a commit, as `mkfs` names them. `None` if the device cannot be read.
    pub features: Option<Vec<String>>,
}

impl Format {
    /// `None` for other file systems.
    pub(crate) fn inspect(dir: &Path, system: &FileSystem) -> Option<Format> {
        if !matches!(system.kind.as_str(), "ext4" | "xfs") {
            return None;
        }

        let block_bytes = statvfs(dir).ok()?.f_frsize;
        let cluster_bytes = if system.kind == "ext4" { allocation_bytes(dir) } else { None };
        Some(Format {
            block_bytes,
            cluster_bytes: cluster_bytes.filter(|bytes| *bytes > block_bytes),
            stripe_bytes: stripe_bytes(&system.options, block_bytes),
            features: read_start(system.device.as_ref()).and_then(|start| features(&start)),
        })
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "blocks of {} B", self.block_bytes)?;
        if let Some(bytes) = self.cluster_bytes {
            write!(f, ", bigalloc clusters of {bytes} B")?;
        }
        if let Some(bytes) = self.stripe_bytes {
            write!(f, ", a stripe of {bytes} B")?;
        }
        match &self.features {
            Some(features) => write!(f, "; features: {}", features.join(", ")),
            None => write!(f, "; only root can read its features"),
        }
    }
}

/// The kernel lists the stripe among the mount options: ext4 in blocks, and XFS in sectors of 512 bytes.
fn stripe_bytes(options: &str, block_bytes: u64) -> Option<u64> {
    options.split(',').find_map(|option| match option.split_once('=')? {
        ("stripe", blocks) => blocks.parse::<u64>().ok()?.checked_mul(block_bytes),
        ("swidth", sectors) => sectors.parse::<u64>().ok()?.checked_mul(512),
        _ => None,
    })
}

fn read_start(device: &Path) -> Option<Start> {
    if !fs::metadata(device).ok()?.file_type().is_block_device() {
        return None;
    }

    let mut start = [0; size_of::<Start>()];
    File::open(device).ok()?.read_exact(&mut start).ok()?;
    Some(start)
}

#[expect(clippy::little_endian_bytes, reason = "that is the byte order of ext4")]
fn features(start: &Start) -> Option<Vec<String>> {
    let word = |at: usize| [start[at], start[at + 1], start[at + 2], start[at + 3]];
    let names = |features: &[(&str, usize, u32)], read: &dyn Fn(usize) -> u32| {
        features.iter().filter(|(_, at, bit)| read(*at) & bit != 0).map(|(name, ..)| (*name).to_owned()).collect()
    };

    if start.starts_with(b"XFSB") {
        Some(names(&XFS_FEATURES, &|at| u32::from_be_bytes(word(at))))
    } else if word(EXT4_SUPERBLOCK + 0x38).starts_with(&[0x53, 0xef]) {
        Some(names(&EXT4_FEATURES, &|at| u32::from_le_bytes(word(EXT4_SUPERBLOCK + at))))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start(parts: &[(usize, &[u8])]) -> Start {
        let mut start = [0; size_of::<Start>()];
        for (at, bytes) in parts {
            start[*at..][..bytes.len()].copy_from_slice(bytes);
        }
        start
    }

    /// The bytes are those of `mkfs.ext4 -O fast_commit,bigalloc` and of `mkfs.xfs`.
    #[test]
    fn the_features_are_read_from_the_superblock() {
        let ext4 = start(&[(0x438, b"\x53\xef"), (0x45c, b"\x3c\x04\0\0\xc2\x02\0\0\x6b\x06\0\0")]);
        let expected = ["has_journal", "fast_commit", "extent", "flex_bg", "bigalloc", "metadata_csum"];
        assert_eq!(features(&ext4).unwrap(), expected);
        assert_eq!(features(&start(&[(0, b"XFSB"), (212, b"\0\0\0\x0d")])).unwrap(), ["finobt", "reflink"]);
        assert_eq!(features(&start(&[])), None);
    }

    #[test]
    fn the_stripe_is_in_bytes_for_both_file_systems() {
        let options = ["rw,stripe=64", "rw,sunit=128,swidth=512", "rw"];
        assert_eq!(options.map(|options| stripe_bytes(options, 4096)), [Some(262_144), Some(262_144), None]);
    }
}
