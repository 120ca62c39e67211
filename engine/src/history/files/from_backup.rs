//! A marker file that records that the data was restored from a backup, and its last zxid at that time. If only one
//! member is restored, it resynchronizes to the current data of the others and logs that. The marker also has the
//! cluster id of the backup, which a member copies into its epochs at its first start.
//!
//! The marker is advisory: servers ignore a corrupt one.
//!
//! **Not here**: restoring (`corral-tool restore`).

use super::cluster_id::Origin;
use crate::disk::files::Files;
use crate::disk::metadata_file::MetadataFile;
use crate::error::StorageError;
use corral_proto::Zxid;
use std::path::Path;

pub const FILE: &str = "corral-restored";

/// Records in `data_dir` that its history was restored up to `last`, from a backup with this `origin`.
pub fn write(files: &dyn Files, data_dir: &Path, last: Zxid, origin: &Origin) -> Result<(), StorageError> {
    MetadataFile::write(files, data_dir, FILE, &format!("last={:016x}\n{}", last.0, origin.lines()))
}

/// The origin in the marker in `data_dir`.
pub(super) fn origin(data_dir: &Path) -> Origin {
    let Ok(Some(marker)) = MetadataFile::read(data_dir, FILE) else { return Origin::default() };
    Origin::parse(&marker).unwrap_or_default()
}

pub fn read(data_dir: &Path) -> Option<Zxid> {
    let marker = MetadataFile::read(data_dir, FILE).ok()??;
    marker.required("last", |digits| i64::from_str_radix(digits, 16).ok().map(Zxid)).ok()
}

pub(crate) fn forget(files: &dyn Files, data_dir: &Path) {
    let _ = files.remove(&data_dir.join(FILE));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::files::RealFiles;
    use std::fs;

    #[test]
    fn the_marker_is_read_back_until_it_is_deleted_and_a_corrupt_one_is_none() {
        let dir = crate::temp_dir();
        assert_eq!(read(dir.path()), None);
        write(&RealFiles, dir.path(), Zxid::new(2, 5), &Origin::default()).unwrap();
        assert_eq!(read(dir.path()), Some(Zxid::new(2, 5)));
        fs::write(dir.path().join(FILE), "last=5\n").unwrap();
        assert_eq!(read(dir.path()), None);
        forget(&RealFiles, dir.path());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
