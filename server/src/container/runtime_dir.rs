//! The private directory for the files that the entry point generates. They may contain passwords, so they are kept off
//! the volumes.
//!
//! It is below `/tmp`, or below `/dev/shm`, which container runtimes keep writable when the root file system is
//! read-only.
//!
//! **Invariant**: only its owner can enter it, and a server uses it only if it is that owner.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

const PARENTS: [&str; 2] = ["/tmp", "/dev/shm"];
/// The file that says that the data was converted back, and that no server runs.
pub(super) const REVERTED: &str = "reverted";
/// The file that a server locks until it has loaded or converted its data. Unlike a file, a lock ends with its process.
pub(super) const LOADING: &str = "loading";

pub(super) struct RuntimeDir(PathBuf);

pub(super) fn hostname() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// The host name is part of the path, because containers may share `/dev/shm`.
fn candidates() -> impl Iterator<Item = PathBuf> {
    PARENTS.iter().map(|parent| Path::new(parent).join(format!("corral-{}", hostname())))
}

impl RuntimeDir {
    pub(super) fn create() -> Result<RuntimeDir, String> {
        let uid = rustix::process::geteuid().as_raw();
        for path in candidates() {
            _ = DirBuilder::new().mode(0o700).create(&path);
            if fs::symlink_metadata(&path).is_ok_and(|dir| dir.is_dir() && dir.uid() == uid && dir.mode() & 0o077 == 0)
            {
                return Ok(RuntimeDir(path));
            }
        }

        Err(format!("neither {} is writable; mount a tmpfs or an emptyDir at /tmp", PARENTS.join(" nor ")))
    }

    /// The path of a file that the server has written, if it exists.
    pub(super) fn find(name: &str) -> Option<PathBuf> {
        candidates().map(|dir| dir.join(name)).find(|path| path.exists())
    }

    pub(super) fn write(&self, name: &str, text: &str) -> Result<PathBuf, String> {
        let path = self.0.join(name);
        write_durably(&path, text).map_err(|error| format!("{}: cannot be written: {error}", path.display()))?;
        Ok(path)
    }

    /// Replaces a file by an empty one, which is locked as long as the result is open.
    pub(super) fn lock(&self, name: &str) -> Result<File, String> {
        let path = self.write(name, "")?;
        let explain = |error| format!("{}: cannot be locked: {error}", path.display());

        let file = File::open(&path).map_err(explain)?;
        file.lock().map_err(explain)?;
        Ok(file)
    }

    /// Returns true if a server holds the lock of this file.
    pub(super) fn is_locked(name: &str) -> bool {
        let Some(file) = RuntimeDir::find(name).and_then(|path| File::open(path).ok()) else { return false };
        matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock))
    }

    /// Deletes the state of an earlier run in this container. The data directory has its own copy of a pending
    /// reconfiguration.
    pub(super) fn forget_last_run(&self) {
        for name in [REVERTED, "zoo.cfg.dynamic.next"] {
            _ = fs::remove_file(self.0.join(name));
        }
    }
}

/// Replaces a file atomically, and syncs it and its directory.
pub(super) fn write_durably(path: &Path, text: &str) -> io::Result<()> {
    let temporary = path.with_added_extension(format!("{}.tmp", std::process::id()));
    let mut file = File::create(&temporary)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;

    fs::rename(&temporary, path)?;
    File::open(path.parent().unwrap_or(path))?.sync_all()
}

/// The Java flag that names a JAAS file.
pub(super) fn jaas_flag(path: &Path) -> String {
    format!("-Djava.security.auth.login.config={}", path.display())
}
