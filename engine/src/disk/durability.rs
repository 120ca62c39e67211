//! Whether what is written in a directory survives a power loss, and which system call guarantees that. The server's
//! choice of I/O mode, its banner, and all reports of `corral-bench` rely on this module.
//!
//! **Invariants**: detection never fails. Files are assumed to be durable unless the system reports otherwise.
//!
//! **Not here**: what the disk itself does with a flush. Only a power-cut test shows that.

use super::LogSync;
use super::block::BlockDevice;
use super::filesystem::FileSystem;
use std::fmt;
use std::path::Path;

/// Upper bound for file systems and devices on top of each other. More would be a cycle.
const LEVELS_MAX: usize = 8;

/// What a power loss does to the files of a directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Durability {
    /// Why it deletes even what was synced.
    pub volatile: Option<Volatile>,
    /// The type of the file system, if another program or host stores the files and only a sync reaches it. The kernel
    /// does not pass on that a single write must be durable, so [`LogSync::Dsync`] has no effect.
    pub only_syncs: Option<String>,
}

/// Why a power loss deletes what was synced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Volatile {
    /// This file system or device is in memory.
    InMemory(String),
    /// This mount option makes syncs ineffective.
    Unflushed(String),
}

impl fmt::Display for Volatile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Volatile::InMemory(what) => write!(f, "{what} is in memory"),
            Volatile::Unflushed(option) => write!(f, "the mount option {option} makes syncs ineffective"),
        }
    }
}

impl Durability {
    /// Looks at a directory or file.
    pub fn of(path: &Path) -> Durability {
        Durability::inspect(path, LEVELS_MAX)
    }

    /// The same for a directory whose file system and device are known.
    pub fn new(system: Option<&FileSystem>, device: Option<&BlockDevice>) -> Durability {
        Durability::judge(system, device, LEVELS_MAX)
    }

    fn inspect(path: &Path, levels: usize) -> Durability {
        match levels.checked_sub(1) {
            Some(levels) => Durability::judge(FileSystem::of(path).as_ref(), BlockDevice::of(path).as_ref(), levels),
            None => Durability::default(),
        }
    }

    fn judge(system: Option<&FileSystem>, device: Option<&BlockDevice>, levels: usize) -> Durability {
        let upper = system.and_then(FileSystem::upper_dir).map(|dir| Durability::inspect(&dir, levels));
        let upper = upper.unwrap_or_default();
        let own = system.and_then(|system| volatile_mount(system, device));
        let below = || device.and_then(|device| volatile_device(device, levels));
        let only_syncs = system.filter(|system| passes_only_syncs(system)).map(|system| system.kind.clone());
        Durability { volatile: own.or_else(below).or(upper.volatile), only_syncs: only_syncs.or(upper.only_syncs) }
    }

    /// Why nothing has synced a write that completes with `sync`.
    pub fn why_unsynced(&self, sync: LogSync) -> Option<String> {
        match (sync, &self.only_syncs) {
            (LogSync::None, _) => Some("log writes are not synced".to_owned()),
            (LogSync::Dsync, Some(kind)) => Some(format!("{kind} ignores dsync, and needs fdatasync")),
            _ => None,
        }
    }

    /// Why a power loss deletes what was written with `sync`.
    pub fn why_lost(&self, sync: LogSync) -> Option<String> {
        self.why_unsynced(sync).or_else(|| self.volatile.as_ref().map(Volatile::to_string))
    }
}

/// Direct writes to these return without a sync, also with `RWF_DSYNC`: the kernel leaves it to the program or host behind them,
/// and many of these ignore it.
fn passes_only_syncs(system: &FileSystem) -> bool {
    system.kind.starts_with("fuse") || matches!(system.kind.as_str(), "virtiofs" | "9p" | "cifs" | "smb3")
}

fn volatile_mount(system: &FileSystem, device: Option<&BlockDevice>) -> Option<Volatile> {
    if system.is_in_memory() {
        return Some(Volatile::InMemory(system.kind.clone()));
    }
    // Without a volatile cache in the device there is nothing to flush.
    let has_cache = device.is_none_or(|device| device.write_cache.as_deref() != Some("write through"));
    let skips_sync = |option: &&str| match *option {
        "barrier=0" => has_cache,
        "volatile" | "fsync=volatile" => system.kind == "overlay",
        // f2fs has `fsync_mode=nobarrier`.
        option => has_cache && option.ends_with("nobarrier"),
    };
    system.options.split(',').find(skips_sync).map(|option| Volatile::Unflushed(option.to_owned()))
}

/// A RAM disk, or a loop device whose file is lost, at any depth.
fn volatile_device(device: &BlockDevice, levels: usize) -> Option<Volatile> {
    let BlockDevice { name, file, below, .. } = device;
    let digits =
        |stem: &str| name.strip_prefix(stem).is_some_and(|rest| rest.bytes().all(|byte| byte.is_ascii_digit()));
    if digits("ram") || digits("zram") {
        return Some(Volatile::InMemory(name.clone()));
    }
    let file = file.as_ref().and_then(|file| Durability::inspect(image(file), levels).volatile);
    file.or_else(|| below.iter().find_map(|below| volatile_device(below, levels)))
}

/// The file behind a loop device, or its directory if the file was deleted since. Then the kernel adds a word to its name.
fn image(file: &str) -> &Path {
    match file.strip_suffix(" (deleted)").map(Path::new) {
        Some(deleted) if !Path::new(file).exists() => deleted.parent().unwrap_or(deleted),
        _ => Path::new(file),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn system(kind: &str, options: &str) -> FileSystem {
        let (dir, device) = ("/x".to_owned(), "/dev/x".to_owned());
        FileSystem { dir, kind: kind.to_owned(), device, options: options.to_owned() }
    }

    fn why(system: &FileSystem, device: Option<&BlockDevice>) -> Option<String> {
        Durability::new(Some(system), device).why_lost(LogSync::Fdatasync)
    }

    #[test]
    fn memory_and_mounts_without_barriers_are_volatile() {
        let why = |kind: &str, options: &str, write_cache: &str| {
            let device = BlockDevice { write_cache: Some(write_cache.to_owned()), ..BlockDevice::default() };
            why(&system(kind, options), Some(&device))
        };
        for (kind, options, word) in [
            ("tmpfs", "rw", "tmpfs is in memory"),
            ("ext4", "rw,nobarrier", "nobarrier"),
            ("ext4", "rw,barrier=0", "barrier=0"),
            ("f2fs", "rw,fsync_mode=nobarrier", "fsync_mode"),
            ("overlay", "rw,volatile", "volatile"),
        ] {
            assert!(why(kind, options, "write back").unwrap().contains(word), "{kind} {options}");
        }
        assert_eq!(why("ext4", "rw,nobarrier", "write through"), None);
        assert_eq!(why("xfs", "rw,noatime", "write back"), None);
    }

    #[test]
    fn a_device_in_memory_is_volatile_at_any_depth() {
        let named = |name: &str| BlockDevice { name: name.to_owned(), ..BlockDevice::default() };
        let volume = |part: &str| BlockDevice { below: vec![named("sda"), named(part)], ..named("dm-0") };
        let why = |device: &BlockDevice| why(&system("ext4", "rw"), Some(device));
        assert_eq!(why(&volume("zram0")), Some("zram0 is in memory".to_owned()));
        assert_eq!((why(&volume("sdb")), why(&named("ramble"))), (None, None));
    }

    /// Regression test: the server was silent about both.
    #[test]
    fn what_lies_on_a_volatile_file_system_is_volatile() {
        let memory = ["/dev/shm", "/run", "/dev"]
            .into_iter()
            .find(|dir| FileSystem::of(Path::new(dir)).is_some_and(|system| system.is_in_memory()))
            .expect("every Linux has one of these in memory");
        let memory = Path::new(memory);
        assert!(matches!(Durability::of(memory).volatile, Some(Volatile::InMemory(_))));
        for file in [memory.to_owned(), memory.join("image (deleted)")] {
            let image = BlockDevice { file: Some(file.display().to_string()), ..BlockDevice::default() };
            assert!(why(&system("ext4", "rw"), Some(&image)).unwrap().ends_with("is in memory"), "{}", file.display());
        }
        let overlay = system("overlay", &format!("rw,lowerdir=/,upperdir={},workdir=/w", memory.display()));
        assert!(why(&overlay, None).unwrap().ends_with("is in memory"));
    }

    /// Regression test: the server took `dsync` there, and nothing reached the disk behind the file system.
    #[test]
    fn only_a_sync_reaches_what_other_programs_store() {
        for kind in ["fuse", "fuse.sshfs", "fuseblk", "virtiofs", "9p", "cifs"] {
            let durability = Durability::new(Some(&system(kind, "rw")), None);
            assert!(durability.why_lost(LogSync::Dsync).unwrap().starts_with(kind), "{durability:?}");
            assert_eq!([LogSync::Fdatasync, LogSync::Fsync].map(|sync| durability.why_lost(sync)), [None, None]);
        }
        let local = Durability::new(Some(&system("xfs", "rw")), None);
        assert_eq!((local.why_lost(LogSync::Dsync), local.why_lost(LogSync::None).is_some()), (None, true));
    }
}
