//! The cluster id: a random number that all members of an ensemble share, and that tells their data from that of
//! other ensembles.
//!
//! A member stores it with its [epochs](super::epochs). A backup has it in a file of its own, and restored data has
//! it in its [marker](super::from_backup).
//!
//! **Not here**: how the members agree on it (the replication protocol).

use crate::disk::files::Files;
use crate::disk::metadata_file::MetadataFile;
use crate::error::StorageError;
use corral_proto::Zxid;
use std::fmt;
use std::path::Path;

/// The name of the file in a backup.
const FILE: &str = "corral-cluster-id";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ClusterId(pub u64);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl ClusterId {
    /// Parses what `Display` has written.
    pub fn parse(digits: &str) -> Option<ClusterId> {
        u64::from_str_radix(digits, 16).ok().map(ClusterId)
    }
}

/// The part of a member's epochs that describes its history, and so goes into a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// The id of the ensemble, once its voters have agreed on one.
    pub cluster_id: Option<ClusterId>,
    /// The recent epochs of the history, as a line of the protocol, with an entry "epoch:nonce:zxid" in hexadecimal for
    /// each of the [`Origin::epoch_starts`].
    pub lineage: String,
}

impl Origin {
    /// The last transaction that was committed by establishing `epoch` or an earlier one.
    pub fn committed_before(&self, epoch: u32) -> Option<Zxid> {
        // An epoch without transactions ends with counter 0, which no log holds.
        let starts =
            self.epoch_starts().filter(|(established, previous)| *established <= epoch && previous.counter() > 0);
        starts.map(|(_, previous)| previous).max()
    }

    /// Each established epoch, with the end of the history before it.
    pub fn epoch_starts(&self) -> impl Iterator<Item = (u32, Zxid)> {
        self.lineage.split(' ').filter_map(|entry| {
            let mut numbers = entry.split(':').map(|digits| i64::from_str_radix(digits, 16).ok());
            Some((numbers.next()??.try_into().ok()?, Zxid(numbers.nth(1)??)))
        })
    }

    /// Reads the origin of the backup in `dir`. It is empty if the backup has none.
    pub fn read(dir: &Path) -> Result<Origin, StorageError> {
        match MetadataFile::read(dir, FILE)? {
            Some(file) => Origin::parse(&file),
            None => Ok(Origin::default()),
        }
    }

    /// Durably records this as the origin of the backup in `dir`.
    pub fn write(&self, files: &dyn Files, dir: &Path) -> Result<(), StorageError> {
        MetadataFile::write(files, dir, FILE, &self.lines())
    }

    pub(super) fn parse(file: &MetadataFile) -> Result<Origin, StorageError> {
        Ok(Origin {
            cluster_id: file.optional("cluster", ClusterId::parse)?,
            lineage: file.optional("lineage", |text| Some(text.to_owned()))?.unwrap_or_default(),
        })
    }

    pub(super) fn lines(&self) -> String {
        assert!(!self.lineage.contains('\n'), "the lineage is one line");

        let mut lines = String::new();
        if let Some(cluster_id) = self.cluster_id {
            lines += &format!("cluster={cluster_id}\n");
        }
        if !self.lineage.is_empty() {
            lines += &format!("lineage={}\n", self.lineage);
        }
        lines
    }
}
