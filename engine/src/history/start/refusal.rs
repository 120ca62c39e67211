//! The reasons for which a server does not start on its data.
//!
//! A [`Refusal`] displays the problem, and each program adds the remedy for its own options. The conversion into a
//! [`StorageError`] adds that of a server.

use crate::error::{Corruption, StorageError};
use crate::history::files::identity::{self, Identity};
use crate::shell::quoted_path;
use corral_proto::{ServerId, Zxid};
use std::fmt;
use std::path::PathBuf;

/// Why no start plan exists. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    /// The parts of the history are incomplete, or do not belong together.
    #[error("{}: {reason}", path.display())]
    Inconsistent { path: PathBuf, reason: Reason },
    /// A file that the server needs is corrupt, unreadable, or from a newer version.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Reason {
    #[error("{loss}")]
    Loss {
        loss: Loss,
        /// The value of `log.acceptLoss` that overrides the refusal, if any does.
        accepted_by: Option<Identity>,
    },
    #[error("the log of this server is still in {}, where it was before dataLogDir was set", data_dir.display())]
    LogNotMoved { data_dir: PathBuf, old_log: PathBuf, log_home: PathBuf },
    #[error("the log in this directory does not belong to {}; were disks swapped?", data_dir.display())]
    ForeignVolume { data_dir: PathBuf },
    #[error("this log is not marked as the current one, and the server last wrote its log in {}", log_home.display())]
    StaleLog { log_home: PathBuf },
    #[error("dataLogDir names the directory of the segments, or one that holds the snapshots")]
    WrongDirectories,
    #[error("this is a symbolic link whose target is missing")]
    DanglingLink,
    #[error("this log belongs to other data than {}", data_dir.display())]
    ForeignLog { data_dir: PathBuf },
    #[error("these snapshots belong to another log")]
    ForeignSnapshots,
    #[error("the digest of this snapshot differs from the log's, so one of them comes from another server")]
    DigestMismatch,
    #[error("this file was written for another log, so either it or the log comes from another server")]
    ForeignMark,
    #[error("{why}, and there is no copy of it. The file only records which data and log directories belong together")]
    CorruptIdentity { why: String, data_dir: PathBuf, log_dir: PathBuf },
    #[error(
        "this is the data of server {owner}, but myid says that this is server {me}. Members replicate the same tree, \
         but each has its own election state"
    )]
    OtherMember { owner: ServerId, me: ServerId, epochs_files: Vec<PathBuf> },
    #[error(
        "this member stopped before it had synchronized with its leader, so its snapshot may hold only parts of \
         transactions"
    )]
    IncompleteSnapshot,
    #[error("this member has lost its history, and no leader has synchronized it since")]
    LostHistory,
}

/// Acknowledged writes that the remaining files prove to be missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Loss {
    /// The whole log.
    Log {
        /// The directory that it belongs to.
        data_dir: PathBuf,
        /// The zxid of the newest snapshot.
        after: Option<Zxid>,
        /// The high-water mark.
        reached: Option<Zxid>,
    },
    /// The end of the log.
    LogEnd {
        /// The last transaction that remains.
        last: Zxid,
        /// The high-water mark.
        reached: Zxid,
    },
    /// All of `dataDir`.
    Snapshots {
        /// The directory in which the log remains.
        log_home: PathBuf,
    },
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Loss::Log { data_dir, after, reached } => {
                let after = after.map(|start| format!(" after {start}")).unwrap_or_default();
                let upto = reached.map(|reached| format!(", up to {reached} or later")).unwrap_or_default();
                write!(
                    f,
                    "the log is missing from this directory. It belongs to {} and holds all writes \
                     acknowledged{after}{upto}; is its disk mounted, or was the directory corral-log moved?",
                    data_dir.display()
                )
            }
            Loss::LogEnd { last, reached } => write!(
                f,
                "the log ends with transaction {last}, but it previously reached {reached}. Either this is an older \
                 copy, or its end was lost, including the writes acknowledged after {last}"
            ),
            Loss::Snapshots { log_home } => write!(
                f,
                "the snapshots are missing from this directory, but their log is in {}; is their disk mounted?",
                log_home.display()
            ),
        }
    }
}

impl Loss {
    /// What ends the sentence that describes it. Some descriptions are questions.
    pub(super) fn full_stop(&self) -> &'static str {
        if matches!(self, Loss::LogEnd { .. }) { "." } else { "" }
    }
}

impl Reason {
    /// Refuses a start because of the file or directory at `path`.
    pub(crate) fn at(self, path: impl Into<PathBuf>) -> Refusal {
        Refusal::Inconsistent { path: path.into(), reason: self }
    }

    /// How the operator gets a running server.
    fn server_remedy(&self) -> String {
        match self {
            Reason::Loss { loss: Loss::LogEnd { .. }, accepted_by: Some(identity) } => format!(
                "Restore the newest log. To start with this one and lose the later writes permanently, set \
                 log.acceptLoss={identity}"
            ),
            Reason::Loss { loss: Loss::Snapshots { .. }, accepted_by: Some(identity) } => format!(
                "If the disk is lost, restore a backup. If the log was never purged, it suffices: set \
                 log.acceptLoss={identity}"
            ),
            Reason::Loss { accepted_by: Some(identity), .. } => {
                format!("To start anyway and lose that data permanently, set log.acceptLoss={identity}")
            }
            Reason::Loss { accepted_by: None, .. } | Reason::ForeignVolume { .. } => {
                "To start empty, move both directories away".to_owned()
            }
            Reason::LogNotMoved { old_log, log_home, .. } => format!(
                "Move the log and restart the server, whose user must own the new directory: mkdir -p {1} && mv {0} {1}",
                quoted_path(old_log),
                quoted_path(log_home)
            ),
            Reason::StaleLog { log_home } => format!(
                "Set dataLogDir={}; if you have moved the current log here, delete corral.lock in dataDir",
                log_home.display()
            ),
            Reason::WrongDirectories => {
                "Set dataDir to the parent of corral-snapshots, and dataLogDir to the parent of corral-log".to_owned()
            }
            Reason::DanglingLink => "Mount the disk of its target; if that is lost, delete the link".to_owned(),
            Reason::ForeignLog { .. } => format!(
                "Put the right log back; if you have copied this one here together with its snapshots, delete its file {}",
                identity::FILE
            ),
            Reason::ForeignSnapshots => format!(
                "Put the right directory back; if this one was copied together with its log, or from a member of the \
                 same ensemble, delete its file {}",
                identity::FILE
            ),
            Reason::DigestMismatch => {
                "Move the foreign files away; to serve the mixed data anyway, set digest.enabled=false and connect \
                 a client"
                    .to_owned()
            }
            Reason::ForeignMark => {
                "Put this server's own files back; if the log and the snapshots belong together, delete the file"
                    .to_owned()
            }
            Reason::CorruptIdentity { data_dir, log_dir, .. } => format!(
                "If {} and {} belong together, delete the file and restart the server",
                data_dir.display(),
                log_dir.display()
            ),
            Reason::OtherMember { epochs_files, .. } => {
                let files: Vec<String> = epochs_files.iter().map(|file| file.display().to_string()).collect();
                let files = files.join(" and ");
                format!("If this server never had data of its own, delete {files} to let it start with this copy")
            }
            Reason::IncompleteSnapshot | Reason::LostHistory => {
                "Use the data of another member; to serve this data anyway, delete epochs in dataDir and dataLogDir"
                    .to_owned()
            }
        }
    }

    fn full_stop(&self) -> &'static str {
        match self {
            Reason::Loss { loss, .. } => loss.full_stop(),
            Reason::ForeignVolume { .. } => "",
            _ => ".",
        }
    }
}

impl From<Corruption> for Refusal {
    fn from(corruption: Corruption) -> Refusal {
        Refusal::Storage(corruption.into())
    }
}

impl From<Refusal> for StorageError {
    fn from(refusal: Refusal) -> StorageError {
        match refusal {
            Refusal::Inconsistent { path, reason } => {
                let why = format!("{reason}{} Nothing was changed. {}", reason.full_stop(), reason.server_remedy());
                StorageError::Refused { path, why }
            }
            Refusal::Storage(error) => error,
        }
    }
}
