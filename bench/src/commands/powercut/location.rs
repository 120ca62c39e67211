//! Identifies the directory of a run to the witness, so that the run can be found even if the disk has lost all of its
//! files.
//!
//! **Invariants**: a location is the same before and after a reboot, and does not depend on whether the directory
//! exists. Notes files store it, so its hash function never changes.
//!
//! **Not here**: what the witness does with it ([`super::ack_log`]).

use sha2::{Digest, Sha256};
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Where a run writes. Both hashes are zero in notes that do not record it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Location {
    /// A hash of the host name and the canonical path.
    pub(super) dir: u64,
    /// A hash of the mount point above the directory. It changes if the disk is not mounted.
    pub(super) mount: u64,
}

impl Location {
    pub(super) fn of(dir: &Path) -> Location {
        let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
        let resolve = |ancestor: &Path| Some((fs::canonicalize(ancestor).ok()?, dir.strip_prefix(ancestor).ok()?));
        let (existing, missing) = dir.ancestors().find_map(resolve).unwrap_or_else(|| (dir.clone(), Path::new("")));

        let device = |path: &Path| fs::metadata(path).map(|metadata| metadata.dev()).ok();
        let mount = existing.ancestors().take_while(|ancestor| device(ancestor) == device(&existing)).last();

        Location { dir: hash(&existing.join(missing)), mount: hash(mount.unwrap_or(&existing)) }
    }

    /// Returns false if the notes do not record the location.
    pub(super) fn is_known(self) -> bool {
        self != Location::default()
    }
}

/// The first 64 bits of a hash of the host name and `path`.
fn hash(path: &Path) -> u64 {
    let mut hasher = Sha256::new_with_prefix(rustix::system::uname().nodename().to_bytes_with_nul());
    for name in path {
        hasher.update(name.as_bytes());
        hasher.update(b"/");
    }
    hasher.finalize().iter().take(8).fold(0, |hash, byte| hash << 8 | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_has_one_location_by_any_name_and_after_it_is_lost() {
        let parent = corral_testkit::temp_dir();
        let [dir, link, other] = ["dir", "link", "other"].map(|name| parent.path().join(name));
        fs::create_dir(&dir).unwrap();
        std::os::unix::fs::symlink("dir", &link).unwrap();
        let location = Location::of(&dir);
        assert_eq!([Location::of(&link), Location::of(&dir.join("."))], [location; 2]);
        fs::remove_dir(&dir).unwrap();
        assert_eq!(Location::of(&dir), location);
        let other = Location::of(&other);
        assert!(other.dir != location.dir);
        assert!(other.mount == location.mount);
        assert_ne!(Location::of(Path::new("/proc")).mount, location.mount);
    }
}
