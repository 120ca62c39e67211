//! The errors of a conversion. Each is one line for the operator.

use corral_engine::StorageError;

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
