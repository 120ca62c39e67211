//! The errors that end a server in the middle of a turn.

use corral_engine::StorageError;
use corral_engine::tree::image::PartialTree;
use corral_proto::Zxid;
use std::path::PathBuf;

/// A fatal error of a core. It displays as one line for the operator.
#[derive(Debug, thiserror::Error)]
pub enum TurnError {
    /// The log, a snapshot, the epochs or the membership cannot be read or written.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The message of [`super::CoreEnvironment::listen`].
    #[error("{0}")]
    Listen(String),
    /// The message of [`super::CoreEnvironment::send`].
    #[error("{0}")]
    Stream(String),
    /// The message of [`super::CoreEnvironment::open_log`].
    #[error("{0}")]
    OpenLog(String),
    /// The message of [`super::Jobs::run_blocking`].
    #[error("{0}")]
    BlockingJob(String),
    /// The log lacks transactions when it is reloaded after an incomplete snapshot.
    #[error(
        "{}: the log ends with {end}, but it should contain all transactions up to {expected}; restart this server",
        log_dir.display()
    )]
    ShortLog {
        log_dir: PathBuf,
        /// Its last transaction.
        end: Zxid,
        /// The last transaction that this member has logged.
        expected: Zxid,
    },
    /// The leader would discard the data that this member wrote as a standalone server.
    #[error(
        "{}: this server had its own data before it became a member, up to {last}, but the leader does not have it. \
         Nothing was changed. To keep this data instead of theirs, stop the other servers, empty their directories, and \
         start this server first. To discard it, move it out of the data directories",
        log_dir.display()
    )]
    StandaloneData {
        log_dir: PathBuf,
        /// Its last transaction.
        last: Zxid,
    },
    /// The log does not complete a leader's fuzzy snapshot.
    #[error(
        "{}: the leader's snapshot cannot be served: {missing}. Repair the data on the other members, and restart this \
         server",
        snapshot_dir.display()
    )]
    PartialSnapshot {
        snapshot_dir: PathBuf,
        /// What the tree lacks.
        missing: PartialTree,
    },
}
