//! The reasons for which a server does not start on its directories, beyond those of the engine.
//!
//! **Not here**: when they apply (`super::policy`).

use crate::conversion::error::ImportError;
use crate::membership_store::MissingVoters;
use corral_engine::disk::mode_error::ModeError;
use corral_engine::history::retired;
use corral_engine::{StorageError, history};
use corral_proto::Zxid;
use std::io;
use std::path::{Path, PathBuf};

/// Why a server does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartRefusal {
    /// A policy of the server forbids it.
    #[error("{}: {reason}", path.display())]
    Policy {
        /// The directory or file at fault.
        path: PathBuf,
        /// What is wrong with it, and the remedy.
        reason: Box<Reason>,
    },
    /// The engine or the membership store refuses the data, or a file cannot be accessed.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The engine has found a loss that `log.acceptLoss` can accept.
    #[error(transparent)]
    AcceptableLoss(StorageError),
}

/// What a policy objects to.
#[derive(Debug, thiserror::Error)]
pub enum Reason {
    #[error("another server is using this directory (it holds corral.lock); stop it or choose another dataDir")]
    InUse,
    #[error("another process has created this directory during the start; start the server again")]
    CreatedMeanwhile,
    #[error("the directory does not exist, and datadir.autocreate=false")]
    NoAutocreate,
    #[error("cannot create the directory: {}{}", .0, creation_hint(.0))]
    CannotCreate(io::Error),
    #[error("{0}")]
    WriteMode(ModeError),

    #[error(
        "Apache ZooKeeper has data in version-2 beside Corral's, so each may have writes that the other lacks. Nothing \
         was changed. To continue with Corral's data, move version-2 away. To continue with ZooKeeper's, move corral-* \
         and epochs* away{}",
        also_in(log_home.as_deref())
    )]
    BothHaveData { log_home: Option<PathBuf> },
    #[error(
        "ZooKeeper was still running, and has logged transactions up to {last} in {} after the import of those up to \
         {imported}. Nothing was changed. Stop it. To continue with Corral's data and lose these writes, delete \
         corral-imported. To continue with ZooKeeper's, replace version-2 by {}, and move corral-* and epochs* away, in \
         dataDir and dataLogDir",
        dir.display(),
        dir.file_name().unwrap_or_default().display()
    )]
    LateWrites { dir: PathBuf, imported: Zxid, last: Zxid },
    #[error(
        "the data that Corral imported here is missing. To import ZooKeeper's files again, without any later write, \
         replace version-2 by {} in dataDir and dataLogDir. To start empty, move that directory away",
        original.file_name().unwrap_or_default().display()
    )]
    ImportedDataMissing { original: PathBuf },
    #[error(
        "an import was interrupted, and ZooKeeper's data is no longer here. Put version-2 back, or move this directory \
         away to start empty"
    )]
    OriginalMissing,
    #[error("the log of an interrupted import is missing from this directory; is its disk mounted?")]
    StagedLogMissing,
    #[error("this directory of an interrupted revert is missing; is its disk mounted?")]
    RevertDirMissing,
    #[error("cannot import the data of Apache ZooKeeper: {0}")]
    Import(ImportRefusal),

    #[error(transparent)]
    MemberData(MemberData),
    #[error(
        "a recovery of this server was interrupted; repeat `corral-tool ensemble recover --apply`. If the old voters \
         are back, take zoo.cfg from before-recovery-unfinished instead, and give this server empty directories"
    )]
    UnfinishedRecovery,
    #[error("this server has learned that another ensemble has replaced its own. {}", retired::REMEDY)]
    Retired,
    #[error(
        "this server was recovered, but is configured as a standalone server; set the server.N lines of the survivors, \
         and standaloneEnabled=false"
    )]
    StandaloneSurvivor,
    #[error(
        "{missing}; restore the server.N lines{}. If the ensemble serves with the configured list, give this member \
         empty directories. Only if it has lost its quorum for good, run `corral-tool ensemble recover`",
        if *is_in_container { CONTAINER_MEMBERS } else { " with which the ensemble last ran" }
    )]
    DroppedVoters { missing: MissingVoters, is_in_container: bool },

    #[error(
        "an anonymous volume at {0} hides that part of the volume at {1}; mount that part at {0}, too, {START_EMPTY}",
        at.display(),
        hidden.display()
    )]
    HiddenVolume { at: PathBuf, hidden: PathBuf },
    #[error(
        "dataDir is empty, but a mounted volume has data in {}; correct dataDir, the mount or CORRAL_IMAGE, \
         {START_EMPTY}",
        dir.display()
    )]
    DataElsewhere { dir: PathBuf },
    #[error("dataDir has no readable data, and {why}; correct the user or the mount, {START_EMPTY}")]
    UnsearchedVolume { why: String },
}

const CONTAINER_MEMBERS: &str = ", the variables or the number of replicas with which the ensemble last ran. If this is \
                                 that list, set CORRAL_DROP_VOTERS=true";
const START_EMPTY: &str = "or set CORRAL_START_EMPTY=true to start with an empty tree";

/// A standalone server is configured on the data of an ensemble's member.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error(
    "this is the data of an ensemble's member, and a standalone server would diverge from that ensemble; restore the \
     server.N lines. Only if the other members are lost for good, then run `corral-tool ensemble recover`, or \
     instead set datadir.allowStandalone=true"
)]
pub struct MemberData;

/// Why ZooKeeper's data is not imported.
#[derive(Debug, thiserror::Error)]
pub enum ImportRefusal {
    #[error(
        "{}: the directory version-2 is missing here; check that the disk is mounted, and that dataDir and dataLogDir \
         are the same as ZooKeeper's",
        home.display()
    )]
    VolumeMissing { home: PathBuf },
    #[error(
        "{}: this is a symbolic link or a mount point, which cannot be fenced; mount or name the directory above it, or \
         import a copy with `corral-tool import`",
        dir.display()
    )]
    CannotFence { dir: PathBuf },
    #[error("there are logs in dataDir although dataLogDir is set; use the same dataDir and dataLogDir as ZooKeeper")]
    LogsInDataDir,
    #[error(
        "there are snapshots but no log; set dataLogDir as it was for ZooKeeper. If the log is lost, `corral-tool import \
         --without-log {} NEW_DIR` imports the newest snapshot, without the writes after {snapshot}",
        data_dir.display()
    )]
    LogMissing { data_dir: PathBuf, snapshot: Zxid },
    #[error(
        "there is no log here; set dataLogDir as it was for ZooKeeper. If ZooKeeper had none and has logged nothing yet, \
         set dataLogDir to the same directory as dataDir"
    )]
    LogDirNotSet,
    #[error("there is no snapshot, and the log has no transaction; `corral-tool import` can import a copy")]
    Empty,
    #[error("the client port {0} is in use; stop the ZooKeeper server first")]
    PortInUse(u16),
    #[error("the files changed during the import; stop the ZooKeeper server first")]
    FilesChanged,
    #[error(transparent)]
    MemberData(#[from] MemberData),
    #[error("{error}{}", import_remedy(error))]
    Failed { error: ImportError },
}

fn creation_hint(error: &io::Error) -> String {
    if error.kind() != io::ErrorKind::PermissionDenied {
        return String::new();
    }

    let uid = rustix::process::geteuid().as_raw();
    format!("; the server runs as uid {uid}, so create the directory, and give it to the server with chown {uid}")
}

fn also_in(log_home: Option<&Path>) -> String {
    log_home.map(|dir| format!(". Do the same in {}", dir.display())).unwrap_or_default()
}

fn import_remedy(error: &ImportError) -> String {
    match error {
        ImportError::NoBeginning { .. } => "; use the same dataDir and dataLogDir as ZooKeeper".to_owned(),
        ImportError::Incomplete { snapshot: Some(start), .. } => {
            format!(", or with `corral-tool import --without-log` only the newest snapshot, up to {start}")
        }
        _ => String::new(),
    }
}

impl Reason {
    /// Refuses a start because of the file or directory at `path`.
    pub(super) fn at(self, path: &Path) -> StartRefusal {
        StartRefusal::Policy { path: path.to_owned(), reason: Box::new(self) }
    }
}

impl ImportRefusal {
    pub(super) fn failed(error: impl Into<ImportError>) -> ImportRefusal {
        ImportRefusal::Failed { error: error.into() }
    }

    /// Refuses a start on `data_dir`.
    pub(super) fn at(self, data_dir: &Path) -> StartRefusal {
        Reason::Import(self).at(data_dir)
    }
}

impl From<history::Refusal> for StartRefusal {
    fn from(refusal: history::Refusal) -> StartRefusal {
        match refusal {
            history::Refusal::Inconsistent {
                reason: history::refusal::Reason::Loss { accepted_by: Some(_), .. },
                ..
            } => StartRefusal::AcceptableLoss(refusal.into()),
            _ => StartRefusal::Storage(refusal.into()),
        }
    }
}

impl From<StartRefusal> for StorageError {
    fn from(refusal: StartRefusal) -> StorageError {
        match refusal {
            StartRefusal::Policy { path, reason } => StorageError::Refused { path, why: reason.to_string() },
            StartRefusal::Storage(error) | StartRefusal::AcceptableLoss(error) => error,
        }
    }
}
