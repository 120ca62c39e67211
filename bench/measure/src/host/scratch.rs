//! The temporary directories that a run creates among the user's files.
//!
//! **Invariants**: a directory is removed when its value is dropped. One left by a killed run is reported by the next
//! run but never deleted, because some file systems do not show the locks of other hosts.
//!
//! **Not here**: the nodes that a load leaves on a server (`load/claim.rs`).

use crate::messages::print_stderr;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use tempfile::TempDir;

const PREFIX: &str = "corral-bench-";
/// This file is locked while its directory is in use. It is empty until then.
const LOCK: &str = "in-use";

#[derive(Debug)]
pub struct ScratchDir {
    /// `None` if the file system has no locks. It is closed first, because NFS keeps a directory with an open file.
    _lock: Option<File>,
    dir: TempDir,
}

impl ScratchDir {
    /// Makes one in `parent`. `purpose` is a part of its name, such as `probe-`.
    pub fn make(parent: &Path, purpose: &str) -> Result<ScratchDir, String> {
        static SEARCHED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());
        let is_first_use = SEARCHED.lock().is_ok_and(|mut searched| searched.insert(parent.to_owned()));
        if is_first_use {
            for left in leftovers(parent) {
                print_stderr(&format!("WARNING: {left:?} was left behind by a run that was killed; you can delete it"));
            }
        }

        // The settings of the measured servers may have passwords.
        let private = std::fs::Permissions::from_mode(0o770);
        let made =
            tempfile::Builder::new().prefix(&format!("{PREFIX}{purpose}")).permissions(private).tempdir_in(parent);
        let dir = made.map_err(|error| format!("cannot create a directory in {}: {error}", parent.display()))?;
        Ok(ScratchDir { _lock: lock(dir.path()).ok(), dir })
    }

    pub fn path(&self) -> &Path {
        self.dir.path()
    }
}

pub fn is_scratch_dir(dir: &Path) -> bool {
    dir.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(PREFIX.as_bytes()))
        && dir.join(LOCK).exists()
}

fn lock(dir: &Path) -> io::Result<File> {
    let mut file = File::create_new(dir.join(LOCK))?;
    file.lock()?;
    writeln!(file, "{}", std::process::id())?;
    Ok(file)
}

fn leftovers(parent: &Path) -> BTreeSet<PathBuf> {
    let entries = fs::read_dir(parent).into_iter().flatten().flatten();
    let ours = entries.filter(|entry| entry.file_name().as_encoded_bytes().starts_with(PREFIX.as_bytes()));
    let is_left = |dir: &PathBuf| {
        let lock = dir.join(LOCK);
        fs::metadata(&lock).is_ok_and(|metadata| metadata.is_file() && metadata.len() > 0)
            && File::open(&lock).is_ok_and(|file| file.try_lock_shared().is_ok())
    };
    ours.map(|entry| entry.path()).filter(is_left).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_directory_whose_run_has_ended_is_left_over() {
        let parent = corral_testkit::temp_dir();
        fs::create_dir(parent.path().join("corral-bench-result")).unwrap();
        let [_running, killed] = ["", "probe-"].map(|purpose| ScratchDir::make(parent.path(), purpose).unwrap());
        assert_eq!(leftovers(parent.path()), BTreeSet::new());
        killed._lock.as_ref().unwrap().unlock().unwrap();
        assert_eq!(leftovers(parent.path()), BTreeSet::from([killed.path().to_owned()]));
    }
}
