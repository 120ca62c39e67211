//! The directories of a server during a conversion: which server has data in them, and the steps that both directions
//! share.
//!
//! **Invariant**: each step is durable when it returns, and can be repeated after a crash.

use crate::conversion::apache::directory::{FENCE, LEVEL, is_data};
use crate::conversion::error::ConversionError;
use corral_engine::StorageError;
use corral_engine::disk::files::{Files, RealFiles};
use corral_engine::disk::replace_file::{replace_file, sync_dir};
use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};
use rustix::io::Errno;
use std::fs::{self, Metadata};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The name of ZooKeeper's directory after an import, before its number.
pub(super) const IMPORTED: &str = "version-2.imported-";

/// `dataDir` and `dataLogDir`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Volumes<'a> {
    pub(crate) data: &'a Path,
    /// `None` if the log is in `dataDir`.
    pub(crate) log: Option<&'a Path>,
}

impl<'a> Volumes<'a> {
    pub(crate) fn new(data: &'a Path, log_home: &'a Path) -> Volumes<'a> {
        Volumes { data, log: (log_home != data).then_some(log_home) }
    }

    /// Each directory once, `dataDir` first.
    pub(crate) fn each(self) -> impl DoubleEndedIterator<Item = &'a Path> {
        [self.data].into_iter().chain(self.log)
    }

    pub(super) fn log_home(self) -> &'a Path {
        self.log.unwrap_or(self.data)
    }

    /// Returns true if ZooKeeper would find a snapshot or a log here.
    pub(super) fn has_apache_data(self) -> Result<bool, StorageError> {
        for dir in self.each() {
            if has_apache_data(dir)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// ZooKeeper's directory from before the latest import, if it is still here.
    pub(super) fn imported(self) -> Result<Option<PathBuf>, StorageError> {
        Ok(numbered(self.data, IMPORTED)?.map(|number| path_of(self.data, IMPORTED, number)))
    }

    /// Puts up the fences that are missing. ZooKeeper has no data here.
    pub(super) fn fence(self) -> Result<(), ConversionError> {
        let number = self.free_number(IMPORTED)?;
        for dir in self.each() {
            fence(dir, number)?;
        }
        Ok(())
    }

    /// A number for which no directory's name is `prefix` and that number. It is higher than all that are in use.
    pub(super) fn free_number(self, prefix: &str) -> Result<u32, StorageError> {
        let mut highest = 0;
        for dir in self.each() {
            highest = numbered(dir, prefix)?.unwrap_or(0).max(highest);
        }
        Ok(highest.saturating_add(1))
    }

    /// Fails unless each volume has this much free space.
    pub(super) fn check_space(self, data_bytes: u64, log_bytes: u64) -> Result<(), ConversionError> {
        let device = |dir: &Path| fs::metadata(dir).map(|dir| dir.dev()).ok();
        let needs = match self.log {
            Some(log) if device(log) != device(self.data) => vec![(self.data, data_bytes), (log, log_bytes)],
            _ => vec![(self.data, data_bytes + log_bytes)],
        };

        for (dir, needed) in needs {
            let free = RealFiles.room(dir).map_err(StorageError::io("read the free space of", dir))?;
            if free < needed {
                return Err(ConversionError::Failed(format!(
                    "{}: the conversion needs about {} MiB, but only {} MiB are free. Nothing was changed. Enlarge the \
                     volume, or delete the copies from earlier conversions (version-2.imported-*, corral.reverted-*)",
                    dir.display(),
                    needed.div_ceil(1 << 20),
                    free >> 20
                )));
            }
        }
        Ok(())
    }
}

/// Returns true if `version-2` in `dir` has a snapshot or a log.
pub(super) fn has_apache_data(dir: &Path) -> Result<bool, StorageError> {
    Ok(names(&dir.join(LEVEL))?.iter().any(|name| is_data(name)))
}

/// Makes `version-2` in `dir` a fence. If it is a directory, that becomes `version-2.imported-N`, which must be no
/// directory yet.
pub(super) fn fence(dir: &Path, number: u32) -> Result<(), StorageError> {
    let theirs = dir.join(LEVEL);
    let quarantined = format!("{IMPORTED}{number}");

    match metadata(&theirs)? {
        // The process that put it up may have died before it was durable.
        Some(found) if !found.is_dir() => sync_dir(&RealFiles, dir),
        Some(_) => {
            replace_file(&RealFiles, dir, &quarantined, FENCE.as_bytes())?;
            let quarantined = dir.join(quarantined);
            if exchange(&theirs, &quarantined).inspect_err(|_| _ = RealFiles.remove(&quarantined))? {
                return sync_dir(&RealFiles, dir);
            }

            // Nothing slow may happen between the last two renames, because ZooKeeper could start empty there.
            let waiting = theirs.with_extension("new");
            rename(&quarantined, &waiting)?;
            rename(&theirs, &quarantined)?;
            rename(&waiting, &theirs)?;
            sync_dir(&RealFiles, dir)
        }
        None => replace_file(&RealFiles, dir, LEVEL, FENCE.as_bytes()),
    }
}

/// Takes the fence in `dir` down: the directory `exported` becomes `version-2`.
pub(super) fn unfence(dir: &Path, exported: &Path) -> Result<(), StorageError> {
    let theirs = dir.join(LEVEL);
    let is_fenced = metadata(&theirs)?.is_some_and(|found| !found.is_dir());
    if is_fenced && exchange(exported, &theirs)? {
        sync_dir(&RealFiles, dir)?;
        // This is the fence now.
        return remove(exported);
    }

    if is_fenced {
        RealFiles.remove(&theirs).map_err(StorageError::io("delete", &theirs))?;
    }
    rename(exported, &theirs)?;
    sync_dir(&RealFiles, dir)
}

/// Exchanges two names atomically. Returns false if the file system cannot do that, such as NFS.
fn exchange(one: &Path, other: &Path) -> Result<bool, StorageError> {
    match RealFiles.exchange(one, other) {
        Ok(()) => Ok(true),
        Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP)) => {
            Ok(false)
        }
        Err(error) => Err(StorageError::io("rename", one)(error)),
    }
}

pub(super) fn rename(from: &Path, to: &Path) -> Result<(), StorageError> {
    RealFiles.rename(from, to).map_err(StorageError::io("rename", from))
}

/// Checks that `path` can be renamed, if it exists, without changing anything. `occupied` is a directory beside it that
/// has entries. Nothing can replace such a directory, but the kernel reports all other obstacles of a rename first.
pub(super) fn check_rename(path: &Path, occupied: &Path) -> Result<(), StorageError> {
    assert!(!names(occupied)?.is_empty(), "a rename would replace the empty {}", occupied.display());
    let tried = if is_mount_point(path) { Err(Errno::BUSY.into()) } else { RealFiles.rename(path, occupied) };
    tried.or_else(|error| match Errno::from_io_error(&error) {
        Some(Errno::NOTEMPTY | Errno::EXIST | Errno::ISDIR | Errno::NOENT) => Ok(()),
        _ => Err(StorageError::io("rename", path)(error)),
    })
}

pub(super) fn is_mount_point(path: &Path) -> bool {
    let found = statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::TYPE);
    found.is_ok_and(|found| found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
}

/// Moves the entries with these names from one directory to another.
pub(super) fn move_entries(names: &[String], from: &Path, to: &Path) -> Result<(), StorageError> {
    for name in names {
        rename(&from.join(name), &to.join(name))?;
    }
    sync_dir(&RealFiles, to)?;
    sync_dir(&RealFiles, from)
}

/// Deletes a file, or a directory with its contents, if it exists.
pub(super) fn remove(path: &Path) -> Result<(), StorageError> {
    let Some(found) = metadata(path)? else { return Ok(()) };
    let removed = if found.is_dir() { fs::remove_dir_all(path) } else { RealFiles.remove(path) };
    removed.map_err(StorageError::io("delete", path))?;
    sync_dir(&RealFiles, path.parent().unwrap_or(path))
}

/// The path in `dir` whose name is `prefix` and this number.
pub(super) fn path_of(dir: &Path, prefix: &str, number: u32) -> PathBuf {
    dir.join(format!("{prefix}{number}"))
}

/// The highest number of a directory in `dir` whose name is `prefix` and a number.
pub(super) fn numbered(dir: &Path, prefix: &str) -> Result<Option<u32>, StorageError> {
    let mut highest = None;
    for number in names(dir)?.iter().filter_map(|name| name.strip_prefix(prefix)?.parse().ok()) {
        if is_dir(&path_of(dir, prefix, number))? {
            highest = highest.max(Some(number));
        }
    }
    Ok(highest)
}

/// The names in a directory, sorted. There are none if `dir` is no directory.
pub(super) fn names(dir: &Path) -> Result<Vec<String>, StorageError> {
    if !is_dir(dir)? {
        return Ok(Vec::new());
    }

    let io = StorageError::io("list", dir);
    let entries = fs::read_dir(dir).map_err(io)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names: Vec<String> = entries.collect::<Result<_, _>>().map_err(io)?;
    names.sort();
    Ok(names)
}

/// Returns true for a directory. An I/O error does not count as a missing one.
pub(super) fn is_dir(path: &Path) -> Result<bool, StorageError> {
    Ok(metadata(path)?.is_some_and(|found| found.is_dir()))
}

/// `None` if nothing is at `path`.
pub(super) fn metadata(path: &Path) -> Result<Option<Metadata>, StorageError> {
    match fs::metadata(path) {
        Ok(found) => Ok(Some(found)),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        Err(error) => Err(StorageError::io("check for", path)(error)),
    }
}
