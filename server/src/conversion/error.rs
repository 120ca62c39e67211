//! The errors of a conversion. Each is one line for the operator.

use corral_engine::StorageError;
use corral_proto::Zxid;
use std::path::PathBuf;

/// Why a conversion stopped.
#[derive(Debug, thiserror::Error)]
pub enum ConversionError {
    /// A directory or file is not what the conversion needs.
    #[error("{0}")]
    Usage(String),
    /// The data is corrupt or incomplete.
    #[error("{0}")]
    Failed(String),
    /// A file cannot be read or written.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// Why a snapshot and its log cannot be imported. Each program adds the remedy for its own options.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// The snapshots are missing.
    #[error(
        "{}: there is no snapshot here, and the log does not begin with the server's first transaction",
        dir.display()
    )]
    NoBeginning {
        /// ZooKeeper's directory.
        dir: PathBuf,
    },
    /// The log does not complete the snapshot.
    #[error("{}: {why}. Nothing was imported: import the data of another member", dir.display())]
    Incomplete {
        /// ZooKeeper's directory.
        dir: PathBuf,
        /// The evidence.
        why: String,
        /// The zxid of a snapshot that could be imported without the log.
        snapshot: Option<Zxid>,
    },
    /// An error whose remedy is the same for all programs.
    #[error(transparent)]
    Other(#[from] ConversionError),
}

impl From<StorageError> for ImportError {
    fn from(error: StorageError) -> ImportError {
        ImportError::Other(error.into())
    }
}
