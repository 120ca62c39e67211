//! Reads what a server's directories hold, as the input of every decision about a start.
//!
//! **Invariants**: nothing is written, and neither snapshots nor segments are opened. A missing or corrupt part is a
//! fact in the inventory. A part that cannot be read is an error, and never counts as missing.
//!
//! **Not here**: what follows from it (`start_plan`).

use super::base_snapshot::Snapshots;
use crate::error::{Corruption, StorageError};
use crate::history::files::epochs::StoredEpochs;
use crate::history::files::high_water_mark::HighWaterMark;
use crate::history::files::identity::{self, Identity};
use crate::history::files::layout::{DataLayout, LOG_DIR, SNAPSHOT_DIR};
use crate::history::files::log_location;
use crate::history::maintenance::adoption;
use crate::txnlog::segment;
use corral_proto::Zxid;
use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The contents of an identity file, which may be missing or corrupt.
pub(super) type IdentityFile = Result<Option<Identity>, Corruption>;

/// The contents of a server's directories at one moment.
#[derive(Clone, Debug)]
pub struct Inventory {
    pub data_dir: Directory,
    /// `dataLogDir`, which may be the same directory.
    pub log_home: Directory,
    pub log_dir: Directory,
    /// The snapshots. `None` if their directory is missing.
    pub snapshots: Option<Snapshots>,
    /// A leader's snapshot whose installation was interrupted. It replaces the other snapshots and the log.
    pub adopted: Option<Snapshots>,
    /// The high-water mark, if it is intact.
    pub mark: Option<HighWaterMark>,
    /// The epochs, unless both the file and its copy are unusable.
    pub epochs: Result<StoredEpochs, Corruption>,
    /// A transaction that was committed when a member's last epoch began. It counts like the mark.
    pub committed: Option<Zxid>,
    /// Whether a digest mismatch counts as evidence. A server with `digest.enabled=false` clears this.
    pub trusts_digests: bool,
    /// The writer of the mark has verified the identity of the segments' directory.
    pub(super) is_log_identity_verified: bool,
    /// The identity among the snapshots, if it is there and intact.
    pub(super) snapshot_identity: Option<Identity>,
    /// A log in `dataDir` that is not the configured one.
    pub(super) old_log: Option<Directory>,
    /// The `dataLogDir` of the last start.
    pub(super) last_log_home: Option<PathBuf>,
    /// One of the directories, if it is a symbolic link whose target is missing.
    pub(super) dangling_link: Option<PathBuf>,
}

/// A directory that can hold an identity file.
#[derive(Clone, Debug)]
pub struct Directory {
    pub path: PathBuf,
    pub exists: bool,
    pub names: BTreeSet<String>,
    pub(super) identity: IdentityFile,
}

/// Returns true if an entry with this name shows that a Corral server has stored data in `dataDir` or `dataLogDir`.
pub fn is_data(name: &str) -> bool {
    [identity::FILE, LOG_DIR, SNAPSHOT_DIR].contains(&name)
}

impl Inventory {
    /// Reads the directories of `layout`, which need not exist.
    pub fn read(layout: &DataLayout) -> Result<Inventory, StorageError> {
        Inventory::read_with_log(layout, &layout.log_dir())
    }

    /// Like [`Inventory::read`], for a tool that was given the segments in `log_dir`.
    pub fn read_with_log(layout: &DataLayout, log_dir: &Path) -> Result<Inventory, StorageError> {
        let data_dir = Directory::read(&layout.data_dir)?;
        let log_home = Directory::read(&layout.log_home)?;

        let mark = HighWaterMark::read(&layout.data_dir)?;
        let is_log_identity_verified =
            mark.is_some_and(|mark| HighWaterMark::is_log_identity_verified(&layout.data_dir, mark.history));

        let epochs = match Corruption::catch(StoredEpochs::read(&layout.data_dir, &layout.log_home)) {
            // A standalone server can do without them.
            Err(_) if layout.member.is_none() => Ok(StoredEpochs::default()),
            epochs => epochs?,
        };

        let snapshot_dir = layout.snapshot_dir();
        let staged = unless_missing(Snapshots::list(&adoption::staging_dir(&snapshot_dir)))?;

        let dirs: [&Path; 4] = [&layout.data_dir, &layout.log_home, log_dir, &snapshot_dir];
        let dangling_link = dirs.into_iter().find(|dir| dir.is_symlink() && !dir.exists()).map(Path::to_owned);

        Ok(Inventory {
            data_dir,
            log_home,
            snapshots: unless_missing(Snapshots::list(&snapshot_dir))?,
            adopted: staged.filter(|staged| staged.newest().is_some()),
            log_dir: Directory::read(log_dir)?,
            mark,
            committed: epochs.as_ref().ok().and_then(StoredEpochs::committed),
            epochs,
            trusts_digests: true,
            is_log_identity_verified,
            snapshot_identity: Corruption::catch(Identity::read(&snapshot_dir))?.unwrap_or_default(),
            old_log: old_log(&layout.data_dir, log_dir),
            last_log_home: log_location::read(&layout.data_dir).unwrap_or_default(),
            dangling_link,
        })
    }

    /// Returns true if a Corral server has stored anything here.
    pub fn has_data(&self) -> bool {
        self.data_dir.has_data() || self.log_home.has_data()
    }

    /// The snapshots' identity, unless version 0.1 ran last. That does not update the file when it renews the identity.
    pub(super) fn current_snapshot_identity(&self) -> Option<Identity> {
        let may_be_outdated = self.mark.is_some() && !self.is_log_identity_verified;
        if may_be_outdated { None } else { self.snapshot_identity }
    }

    pub fn has_one_home(&self) -> bool {
        self.data_dir.path == self.log_home.path
    }
}

impl Directory {
    fn read(path: &Path) -> Result<Directory, StorageError> {
        let io = StorageError::io("list", path);
        let mut directory =
            Directory { path: path.to_owned(), exists: false, names: BTreeSet::new(), identity: Ok(None) };

        if let Some(entries) = unless_missing(fs::read_dir(path).map_err(io))? {
            directory.exists = true;
            directory.identity = Corruption::catch(Identity::read(path))?;
            for entry in entries {
                directory.names.insert(entry.map_err(io)?.file_name().to_string_lossy().into_owned());
            }
        }
        Ok(directory)
    }

    /// Its identity, if the file is there and intact.
    pub fn identity(&self) -> Option<Identity> {
        *self.identity.as_ref().ok()?
    }

    /// Returns true if a Corral server has stored anything in it.
    pub fn has_data(&self) -> bool {
        self.names.iter().any(|name| is_data(name))
    }

    pub fn has_segments(&self) -> bool {
        self.names.iter().any(|name| segment::parse_name(Path::new(name)).is_some())
    }
}

/// The log in `data_dir`, if that is certainly another directory than `log_dir`.
fn old_log(data_dir: &Path, log_dir: &Path) -> Option<Directory> {
    let inode = |dir: &Path| fs::metadata(dir).map(|metadata| (metadata.dev(), metadata.ino()));
    let path = data_dir.join(LOG_DIR);
    let old = inode(&path).ok()?;

    let is_other = match inode(log_dir) {
        Ok(current) => current != old,
        Err(error) => error.kind() == ErrorKind::NotFound,
    };
    if is_other { Directory::read(&path).ok() } else { None }
}

fn unless_missing<T>(result: Result<T, StorageError>) -> Result<Option<T>, StorageError> {
    match result {
        Err(StorageError::Io { source, .. }) if source.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
