//! Whether what is written in a directory survives a power loss, and which system call guarantees that. The server's
//! choice of I/O mode, its banner, and all reports of `corral-bench` rely on this module.
//!
//! **Invariants**: detection never fails. Files are assumed to be durable unless the system reports otherwise.
//!
//! **Not here**: the devices and the rules that this summarizes ([`super::stack`]).

use super::LogSync;
use super::block::BlockDevice;
use super::filesystem::FileSystem;
use super::stack::{StorageStack, Volatile};
use std::path::Path;

/// What a power loss does to the files of a directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Durability {
    /// Why it deletes even what was synced.
    pub volatile: Option<Volatile>,
    /// The type of the file system, if another program or host stores the files and only a sync reaches it. The kernel
    /// does not pass on that a single write must be durable, so [`LogSync::Dsync`] has no effect.
    pub only_syncs: Option<String>,
}

impl From<&StorageStack> for Durability {
    fn from(stack: &StorageStack) -> Durability {
        Durability {
            volatile: stack.risks().into_iter().find_map(|risk| risk.volatile),
            only_syncs: stack.ignores_dsync().map(str::to_owned),
        }
    }
}

impl Durability {
    pub fn of(path: &Path) -> Durability {
        Durability::from(&StorageStack::of(path))
    }

    /// For a directory whose file system and device are known.
    pub fn new(system: Option<&FileSystem>, device: Option<&BlockDevice>) -> Durability {
        Durability::from(&StorageStack::read(Path::new("/"), system.cloned(), device.cloned()))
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

#[cfg(test)]
mod tests {
    use super::*;

    fn system(kind: &str, options: &str) -> FileSystem {
        let dir = "/x".to_owned();
        let device = "/dev/x".to_owned();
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
