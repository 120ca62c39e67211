//! The file system of a directory, its device, its mount options and its space. The banner and reports show them.
//!
//! **Invariant**: the search never fails; unknown values are left out.
//!
//! **Not here**: what follows for the durability of files ([`super::durability`]).

use rustix::fs::{AtFlags, CWD, StatxFlags};
use serde::{Deserialize, Serialize};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// Total size in bytes of the file system that holds `dir`. `None` if the system does not report it.
pub fn volume_bytes(dir: &Path) -> Option<u64> {
    let system = rustix::fs::statvfs(dir).ok()?;
    system.f_blocks.checked_mul(system.f_frsize).filter(|bytes| *bytes > 0)
}

/// Bytes that this process can still write to the file system that holds `dir`. `None` if the system does not report
/// it.
pub fn free_bytes(dir: &Path) -> io::Result<Option<u64>> {
    let system = rustix::fs::statvfs(dir)?;
    Ok(free_of(system.f_blocks, system.f_bavail, system.f_frsize))
}

/// What a file system does not know is 0 (statfs(2)), so one without any blocks says nothing about free ones.
fn free_of(blocks: u64, available: u64, block_bytes: u64) -> Option<u64> {
    (blocks > 0).then(|| available.saturating_mul(block_bytes))
}

/// The mount that a directory is on, as far as the kernel says so.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MountedAs {
    /// Its number, the first column of the mount table.
    id: Option<u64>,
    /// The number of its device, the third column. btrfs reports others for the directories of a subvolume.
    device: Option<(u32, u32)>,
}

impl MountedAs {
    fn of(dir: &Path) -> MountedAs {
        let Ok(stat) = rustix::fs::statx(CWD, dir, AtFlags::empty(), StatxFlags::MNT_ID) else {
            return MountedAs::default();
        };
        let has_id = StatxFlags::from_bits_retain(stat.stx_mask).contains(StatxFlags::MNT_ID);
        MountedAs { id: has_id.then_some(stat.stx_mnt_id), device: Some((stat.stx_dev_major, stat.stx_dev_minor)) }
    }

    /// Compares it with an entry of the mount table.
    fn compare(self, mount: &MountEntry<'_>) -> MountMatch {
        MountMatch {
            has_id: self.id.is_some() && self.id == mount.numbers.id,
            has_device: self.device.is_some() && self.device == mount.numbers.device,
            depth: mount.point.components().count(),
        }
    }
}

/// How well a line of the mount table matches a directory. The fields are in the order of their precedence.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct MountMatch {
    has_id: bool,
    has_device: bool,
    /// The number of components in the mount point.
    depth: usize,
}

/// The file system of a directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct FileSystem {
    /// The directory, with symbolic links resolved.
    pub dir: String,
    /// Type of the file system: `ext4`, `xfs`, `tmpfs`, …
    #[serde(rename = "file_system")]
    pub kind: String,
    /// The mounted device, as named in the kernel's mount table: usually a block device.
    pub device: String,
    /// Options of the mount and of the file system.
    #[serde(rename = "mount_options", default)]
    pub options: String,
}

impl FileSystem {
    /// Looks up `dir` in the kernel's mount table.
    pub fn of(dir: &Path) -> Option<FileSystem> {
        let dir = fs::canonicalize(dir).ok()?;
        let mounts = fs::read("/proc/self/mountinfo").ok()?;
        find(&String::from_utf8_lossy(&mounts), &dir, MountedAs::of(&dir))
    }

    pub(super) fn is_in_memory(&self) -> bool {
        matches!(self.kind.as_str(), "tmpfs" | "ramfs" | "rootfs" | "devtmpfs")
    }

    /// Returns true if another process or host writes to the device. The time and the durability of a write
    /// then depend on it.
    pub fn is_served(&self) -> bool {
        let served = ["nfs", "nfs4", "cifs", "smb3", "9p", "virtiofs", "ceph", "lustre", "afs"];
        self.kind.starts_with("fuse") || served.contains(&self.kind.as_str())
    }

    /// Returns true if the file system accepts `O_DIRECT` but writes data through the page cache into its
    /// journal first. Kernels before 6.1 do not report this.
    pub(super) fn journals_data(&self) -> bool {
        self.kind.starts_with("ext") && self.has_option("data=journal")
    }

    pub fn has_option(&self, option: &str) -> bool {
        self.options.split(',').any(|one| one == option)
    }

    /// The directory in which an overlay stores what is written. `None` for other file systems, and if this process
    /// does not see it, as in most containers.
    pub(super) fn upper_dir(&self) -> Option<PathBuf> {
        if self.kind != "overlay" {
            return None;
        }

        let escaped = self.options.split(',').find_map(|option| option.strip_prefix("upperdir="))?;
        let dir = PathBuf::from(unescape(escaped));
        (dir.is_absolute() && dir.is_dir()).then_some(dir)
    }
}

/// A line of `/proc/self/mountinfo`.
#[derive(Debug)]
pub struct MountEntry<'a> {
    numbers: MountedAs,
    /// The directory of the file system that appears at the mount point.
    pub root: String,
    pub point: PathBuf,
    /// The options of this mount, beginning with `ro` or `rw`.
    pub options: &'a str,
    /// The fields after the separator, still escaped: the file system's type, its source and its options.
    pub file_system: Vec<&'a str>,
}

impl MountEntry<'_> {
    /// Parses the format of proc(5): `id parent major:minor root point options [optional…] - type source options`.
    pub fn parse(line: &str) -> Option<MountEntry<'_>> {
        let fields: Vec<&str> = line.split(' ').collect();
        let [id, _, device, root, point, options, rest @ ..] = &fields[..] else { return None };
        let device = device.split_once(':').and_then(|(major, minor)| Some((major.parse().ok()?, minor.parse().ok()?)));

        Some(MountEntry {
            numbers: MountedAs { id: id.parse().ok(), device },
            root: unescape(root),
            point: unescape(point).into(),
            options,
            file_system: rest.iter().copied().skip_while(|field| *field != "-").skip(1).collect(),
        })
    }
}

/// Finds the mount that holds `dir` in the text of `/proc/self/mountinfo`: the one that the kernel names. If that is
/// not known, it is the one with the deepest mount point, and the last of several on the same point.
pub fn find(mountinfo: &str, dir: &Path, mounted: MountedAs) -> Option<FileSystem> {
    let mut found: Option<(MountMatch, FileSystem)> = None;
    for mount in mountinfo.lines().filter_map(MountEntry::parse) {
        let [kind, device, super_options @ ..] = &mount.file_system[..] else { continue };

        // A disk that was mounted over a parent later hides deeper mount points, and they stay in the table.
        let rank = mounted.compare(&mount);
        let holds_dir = rank.has_id || dir.starts_with(&mount.point);
        if holds_dir && found.as_ref().is_none_or(|(best, _)| *best <= rank) {
            let file_system = FileSystem {
                dir: dir.display().to_string(),
                kind: (*kind).to_owned(),
                device: unescape(device),
                options: [&[mount.options], super_options].concat().join(","),
            };
            found = Some((rank, file_system));
        }
    }
    found.map(|(_, file_system)| file_system)
}

/// Decodes a field of the mount table. The kernel writes spaces, line ends, commas in options and some other characters
/// as `\ooo`, three octal digits.
pub fn unescape(field: &str) -> String {
    let mut parts = field.split('\\');
    let mut out = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        if let Some(digits) = part.get(..3)
            && let Ok(code) = u8::from_str_radix(digits, 8)
        {
            out.push(char::from(code));
            out.push_str(&part[3..]);
        } else {
            out.push('\\');
            out.push_str(part);
        }
    }
    out
}

/// The space that a file of one byte takes in `dir`. On ext4 with `bigalloc`, that is a cluster of several blocks.
/// `None` if no file can be created there. The file has no name, so nothing is left behind.
pub fn allocation_bytes(dir: &Path) -> Option<u64> {
    use rustix::fs::{FallocateFlags, Mode, OFlags, fallocate, fstat, open};

    let file = open(dir, OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC, Mode::RUSR).ok()?;
    // Inherited attributes may take a block of their own.
    let sectors_before = fstat(&file).ok()?.st_blocks;
    fallocate(&file, FallocateFlags::empty(), 0, 1).ok()?;
    let sectors = fstat(&file).ok()?.st_blocks.checked_sub(sectors_before)?;
    (sectors > 0).then(|| sectors as u64 * 512)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOUNTS: &str = "\
22 1 259:2 / / rw,relatime shared:1 - ext4 /dev/vda rw,discard
30 22 0:26 / /tmp rw,nosuid - tmpfs tmpfs rw,size=8g
31 30 0:27 / /tmp/two\\040words rw - xfs /dev/sdb rw
32 30 0:28 / /tmp rw - tmpfs later rw
";

    fn file_system_of(mounts: &str, dir: &str, mounted: MountedAs) -> FileSystem {
        find(mounts, Path::new(dir), mounted).unwrap()
    }

    #[test]
    fn the_deepest_and_last_mount_holds_a_directory() {
        let device = |dir: &str| file_system_of(MOUNTS, dir, MountedAs::default()).device;
        assert_eq!(device("/home/me"), "/dev/vda");
        assert_eq!(device("/tmp/x"), "later");
        assert_eq!(device("/tmpfoo"), "/dev/vda");
        assert_eq!(device("/tmp/two words/x"), "/dev/sdb");
        let root = file_system_of(MOUNTS, "/", MountedAs::default());
        assert_eq!((root.kind.as_str(), root.options.as_str()), ("ext4", "rw,relatime,rw,discard"));
        assert!(!root.is_in_memory());
        assert!(file_system_of(MOUNTS, "/tmp", MountedAs::default()).is_in_memory());
    }

    /// Regression test: the mount that `/tmp` hides since the last line was named.
    #[test]
    fn a_mount_below_a_later_one_is_hidden() {
        let device = |id, device| file_system_of(MOUNTS, "/tmp/two words/x", MountedAs { id, device }).device;
        assert_eq!(device(Some(32), Some((0, 28))), "later");
        assert_eq!(device(None, Some((0, 28))), "later");
        assert_eq!(device(Some(31), Some((0, 99))), "/dev/sdb", "a subvolume has a device number of its own");
        assert_eq!(device(None, Some((0, 99))), "/dev/sdb");
    }

    #[test]
    fn the_mount_of_this_directory_is_known_by_its_number() {
        let here = MountedAs::of(Path::new("."));
        assert!(here.device.is_some(), "{here:?}");
        assert!(FileSystem::of(Path::new(".")).is_some(), "{here:?}");
        assert_eq!(MountedAs::of(Path::new("/no/such/dir")), MountedAs::default());
    }

    #[test]
    fn remote_file_systems_and_journaled_data_are_recognized() {
        let of = |kind: &str, options: &str| {
            file_system_of(&format!("22 1 0:2 / / rw shared:1 - {kind} from {options}"), "/x", MountedAs::default())
        };
        assert!(of("fuse.sshfs", "rw").is_served());
        assert!(of("nfs4", "rw").is_served());
        assert!(!of("xfs", "rw").is_served());
        assert!(of("ext4", "rw,data=journal").journals_data());
        assert!(!of("ext4", "rw,data=ordered").journals_data());
    }

    #[test]
    fn an_overlay_names_the_directory_with_its_files() {
        let dir = crate::temp_dir();
        let upper = dir.path().canonicalize().unwrap().join("one, two");
        fs::create_dir(&upper).unwrap();
        let option = upper.display().to_string().replace(',', "\\054").replace(' ', "\\040");
        let of = |kind: &str, upper: &str| {
            let mounts = format!("22 1 0:2 / / rw - {kind} {kind} rw,lowerdir=/l,upperdir={upper},workdir=/w");
            file_system_of(&mounts, "/x", MountedAs::default()).upper_dir()
        };
        assert_eq!(of("overlay", &option), Some(upper));
        assert_eq!((of("overlay", "/no/such/dir"), of("overlay", "src"), of("ext4", "/")), (None, None, None));
    }

    /// Regression test: a file system that does not know its size counted as full.
    #[test]
    fn no_blocks_at_all_is_unknown_and_not_full() {
        assert_eq!([free_of(0, 0, 4096), free_of(9, 0, 4096), free_of(9, 2, 4096)], [None, Some(0), Some(8192)]);
        assert!(free_bytes(Path::new(".")).unwrap() > Some(0));
    }
}
