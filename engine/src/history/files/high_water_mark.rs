//! Records a high-water mark of the log next to the snapshots. A log that ends earlier after a restart is an older
//! copy, or has lost its end.
//!
//! The mark is written periodically, not for each transaction: a missed case is better than a slow write. It never
//! names a transaction that is not durable in the log, so a power loss causes no false alarm.
//!
//! The file also records that its writer has verified the identity of the segments' directory. Earlier releases drop
//! that line when they rewrite the file, so it does not outlive a downgrade.
//!
//! **Invariant**: before the log is truncated or replaced, the mark is deleted ([`HighWaterMark::forget`]), or the
//! epochs record that the history was quarantined.
//!
//! **Not here**: when the mark is written, and what a server does with a log that is too short.

use crate::disk::files::Files;
use crate::disk::metadata_file::MetadataFile;
use crate::disk::replace_file::sync_dir;
use crate::error::StorageError;
use crate::history::identity::Identity;
use corral_proto::Zxid;
use std::path::Path;

pub const FILE: &str = "corral-log-end";
/// The role in the mark of a standalone server.
pub(super) const STANDALONE: &str = "standalone";

/// A transaction that was durable in the log of this history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HighWaterMark {
    /// The history of the log.
    pub history: Identity,
    pub logged: Zxid,
}

impl HighWaterMark {
    /// Reads the mark in `dir`. Returns `None` if there is none, or if it is corrupt: a server must not refuse
    /// its data because of a mark that is only a help.
    pub fn read(dir: &Path) -> Result<Option<HighWaterMark>, StorageError> {
        match HighWaterMark::read_strictly(dir) {
            Err(error @ StorageError::Corrupt { .. }) => {
                tracing::warn!("{error}. This file is only advisory and is ignored");
                Ok(None)
            }
            result => result,
        }
    }

    fn read_strictly(dir: &Path) -> Result<Option<HighWaterMark>, StorageError> {
        let Some(file) = MetadataFile::read(dir, FILE)? else { return Ok(None) };
        let history = file.required("history", Identity::parse)?;
        let logged = file.required("logged", |digits| i64::from_str_radix(digits, 16).ok().map(Zxid))?;
        Ok(Some(HighWaterMark { history, logged }))
    }

    /// Returns true if the mark in `dir` records that the segments' directory had the identity `history`.
    pub(crate) fn is_log_identity_verified(dir: &Path, history: Identity) -> bool {
        let Ok(Some(file)) = MetadataFile::read(dir, FILE) else { return false };
        file.required("segments", Identity::parse).is_ok_and(|verified| verified == history)
    }

    /// Writes the mark into `dir` and makes it durable. The segments' directory must not have another identity. After
    /// an error, the mark is the old or the new one.
    pub fn write(self, files: &dyn Files, dir: &Path) -> Result<(), StorageError> {
        self.write_with_commit_point(files, dir, Zxid::ZERO, "", None)
    }

    /// Returns true if a standalone server has written the mark in `dir`.
    pub(crate) fn is_standalone(dir: &Path) -> bool {
        let Ok(Some(file)) = MetadataFile::read(dir, FILE) else { return false };
        file.required("role", |role| (role == STANDALONE).then_some(())).is_ok()
    }

    /// The commit point that was written with the mark of `history` in `dir`.
    pub(crate) fn commit_point(dir: &Path, history: Identity) -> Option<Zxid> {
        HighWaterMark::value(dir, history, "committed", |digits| i64::from_str_radix(digits, 16).ok().map(Zxid))
    }

    /// The same for the floors of the members.
    pub(crate) fn floors(dir: &Path, history: Identity) -> Option<String> {
        HighWaterMark::value(dir, history, "floors", |text| Some(text.to_owned()))
    }

    fn value<T>(dir: &Path, history: Identity, name: &str, parse: impl Fn(&str) -> Option<T>) -> Option<T> {
        let file = MetadataFile::read(dir, FILE).ok()??;
        let owner = file.required("history", Identity::parse).ok()?;
        if owner == history { file.required(name, parse).ok() } else { None }
    }

    /// Like [`HighWaterMark::write`], and records how much of the log is `committed`, the members' `floors`, and
    /// the writer's `role`.
    pub(super) fn write_with_commit_point(
        self,
        files: &dyn Files,
        dir: &Path,
        committed: Zxid,
        floors: &str,
        role: Option<&str>,
    ) -> Result<(), StorageError> {
        let HighWaterMark { history, logged } = self;
        let mut lines = format!("history={history}\nlogged={:016x}\nsegments={history}\n", logged.0);
        if committed > Zxid::ZERO {
            lines += &format!("committed={:016x}\n", committed.min(logged).0);
        }
        if !floors.is_empty() {
            lines += &format!("floors={floors}\n");
        }
        if let Some(role) = role {
            lines += &format!("role={role}\n");
        }
        MetadataFile::write(files, dir, FILE, &lines)
    }

    /// Deletes the mark in `dir`, if there is one. After an error, the history must not be shortened.
    pub fn forget(files: &dyn Files, dir: &Path) -> Result<(), StorageError> {
        let path = dir.join(FILE);
        if path.try_exists().map_err(StorageError::io("check for", &path))? {
            files.remove(&path).map_err(StorageError::io("delete", &path))?;
        }
        // An earlier deletion may have stopped before its sync.
        sync_dir(files, dir)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::files::RealFiles;
    use std::fs;

    #[test]
    fn a_mark_is_read_back_until_it_is_deleted_and_a_corrupt_one_is_ignored() {
        let dir = crate::temp_dir();
        assert_eq!(HighWaterMark::read(dir.path()).unwrap(), None);
        let mark = HighWaterMark { history: Identity(7), logged: Zxid::new(2, 5) };
        mark.write(&RealFiles, dir.path()).unwrap();
        assert_eq!(HighWaterMark::read(dir.path()).unwrap(), Some(mark));
        fs::write(dir.path().join(FILE), "damaged").unwrap();
        assert_eq!(HighWaterMark::read(dir.path()).unwrap(), None);
        for _ in 0..2 {
            HighWaterMark::forget(&RealFiles, dir.path()).unwrap();
        }
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
