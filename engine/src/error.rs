//! Storage errors, worded for the operator: one line that says what failed, where, and what to do.
//!
//! Four cases are kept apart: a *corrupt* file ([`StorageError::Corrupt`]), a file from a *newer* version, a file that
//! is *unavailable* now ([`StorageError::Io`]: device, permissions, descriptors), and a *full* disk. Only a corrupt
//! file may be skipped, and only corruption lets a member discard its log and snapshots.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

/// A place in a file that does not hold what was written there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Corruption {
    pub file: PathBuf,
    /// Byte offset of the corruption in the file.
    pub offset: u64,
    pub why: String,
}

impl Corruption {
    /// Separates corruption, which a caller may be able to work around, from all other errors.
    pub fn catch<T>(result: Result<T, StorageError>) -> Result<Result<T, Corruption>, StorageError> {
        match result {
            Err(StorageError::Corrupt { file, offset, why }) => Ok(Err(Corruption { file, offset, why })),
            result => result.map(Ok),
        }
    }
}

impl fmt::Display for Corruption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} is corrupt at offset {}: {}", self.file.display(), self.offset, self.why)
    }
}

impl From<Corruption> for StorageError {
    fn from(Corruption { file, offset, why }: Corruption) -> StorageError {
        StorageError::Corrupt { file, offset, why }
    }
}

/// What else can be done about a corrupt file.
fn corruption_remedy(file: &Path) -> &'static str {
    let is_log = file.file_name().is_some_and(|name| name.to_string_lossy().starts_with("log-"));
    if is_log { ", salvage the readable transactions with `corral-tool log repair`" } else { "" }
}

/// What to do about the errors of a rename, whose usual texts name no cause.
fn remedy(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::CrossesDevices => {
            "; it is in a lower layer of an overlay file system, or on another mount. Copy the data to a volume"
        }
        io::ErrorKind::ResourceBusy => {
            "; if it is a mount point, mount the volume at dataDir or dataLogDir instead, with this directory in it"
        }
        _ => "",
    }
}

#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    #[error("cannot {op} {}: {source}{}", path.display(), remedy(source))]
    Io {
        /// The operation that failed, as a verb phrase that follows "cannot".
        op: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// The disk or a quota is full. Nothing is lost. The operation works again when there is space.
    #[error("cannot {op} {}: {source}; free up space on that disk", path.display())]
    Full {
        /// The operation that failed, as a verb phrase that follows "cannot".
        op: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// The disk does not hold what was acknowledged. Serving clients without it would silently lose writes.
    #[error(
        "{} is corrupt at offset {offset}: {why}; nothing was changed. Restore the directory from a backup{}, or move \
         it away to start empty",
        file.display(),
        corruption_remedy(file)
    )]
    Corrupt { file: PathBuf, offset: u64, why: String },
    /// A newer version of this program wrote the file. The file is not corrupt, so it must not be skipped and
    /// no history may be quarantined for it.
    #[error(
        "{} has format version {version}, which this release does not support; nothing was changed. Run the release \
         that wrote it, or a newer one",
        file.display()
    )]
    Newer { file: PathBuf, version: u32 },
    /// The directory is in use, or holds something that must not be touched, or does not hold what was asked
    /// for.
    #[error("{}: {why}", path.display())]
    Refused {
        path: PathBuf,
        /// The reason, and what to do.
        why: String,
    },
    /// A write or sync of the log failed earlier. Nothing is acknowledged after that.
    #[error(
        "an earlier write to the log {} failed, so it accepts no more writes; check the disk, then restart the server",
        path.display()
    )]
    Poisoned { path: PathBuf },
}

impl StorageError {
    /// Turns an I/O error into a storage error about `path`. `op` is a verb phrase that follows "cannot". A
    /// full disk or quota becomes [`StorageError::Full`].
    pub fn io(op: &'static str, path: &Path) -> impl Fn(io::Error) -> StorageError + Copy {
        move |source| {
            let path = path.to_owned();
            match source.kind() {
                io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => StorageError::Full { op, path, source },
                _ => StorageError::Io { op, path, source },
            }
        }
    }
}
