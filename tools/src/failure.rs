//! Errors of the tools. A tool that fails prints one line on stderr and returns an exit code for scripts.
//!
//! Exit codes: 0 success, 1 corruption or failure, 2 invalid input. If the reader of the output closes the pipe
//! (`| head`), that is not a failure.
//!
//! **Invariant**: no tool advises replacing or discarding the files of a running server.

use corral_engine::history::log_location;
use corral_engine::{Corruption, StorageError};
use corral_server::conversion::error::ConversionError;
use std::fmt;
use std::fs::{File, TryLockError};
use std::io;
use std::path::Path;

/// The remedy for the files of a running server.
pub(crate) const KEEP_RUNNING: &str = "the server has its data in memory, so keep it running, and make it take a \
                                       snapshot (/commands/snapshot?streaming=false on its admin port)";

/// Returns true if a running server has locked this directory, or the one with this log, segment or snapshot.
pub(crate) fn is_in_use(path: &Path) -> bool {
    let is_locked = |lock: File| matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock));
    let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());

    path.ancestors().take(3).any(|home| File::open(home.join(log_location::FILE)).is_ok_and(is_locked))
}

#[derive(Debug)]
pub enum Failure {
    Usage(String),
    /// The tool failed, or the files that it read are corrupt.
    Failed(String),
    /// A file is not there. A running server deletes files that it no longer needs, so a second look may succeed.
    Missing(String),
    Output(io::Error),
}

impl Failure {
    /// The failure for an error about a place that the user has named.
    pub(crate) fn of_argument(error: StorageError) -> Failure {
        match error {
            StorageError::Refused { .. } => Failure::Usage(error.to_string()),
            error => error.into(),
        }
    }

    pub fn code(&self) -> u8 {
        match self {
            Failure::Usage(_) => 2,
            Failure::Failed(_) | Failure::Missing(_) => 1,
            Failure::Output(_) if self.is_quiet() => 0,
            Failure::Output(_) => 1,
        }
    }

    /// True if the reader of the output closed the pipe. Then the tool prints no error.
    pub fn is_quiet(&self) -> bool {
        matches!(self, Failure::Output(error) if error.kind() == io::ErrorKind::BrokenPipe)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::Usage(why) | Failure::Failed(why) | Failure::Missing(why) => f.write_str(why),
            Failure::Output(error) => write!(f, "cannot write the output: {error}"),
        }
    }
}

impl From<corral_lab::Failure> for Failure {
    fn from(failure: corral_lab::Failure) -> Failure {
        match failure {
            corral_lab::Failure::Usage(why) => Failure::Usage(why),
            corral_lab::Failure::Failed(why) => Failure::Failed(why),
            corral_lab::Failure::Output(error) => Failure::Output(error),
        }
    }
}

impl From<ConversionError> for Failure {
    fn from(error: ConversionError) -> Failure {
        match error {
            ConversionError::Usage(why) => Failure::Usage(why),
            ConversionError::Failed(why) => Failure::Failed(why),
            ConversionError::Storage(error) => error.into(),
        }
    }
}

impl From<StorageError> for Failure {
    fn from(error: StorageError) -> Failure {
        match error {
            StorageError::Corrupt { file, offset, why } if is_in_use(&file) => {
                Failure::Failed(format!("{}; {KEEP_RUNNING}", Corruption { file, offset, why }))
            }
            // A server deletes a large file by truncating it in steps, so a reader that has it open finds it shorter.
            StorageError::Io { ref source, .. }
                if matches!(source.kind(), io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof) =>
            {
                Failure::Missing(error.to_string())
            }
            _ => Failure::Failed(error.to_string()),
        }
    }
}

/// For writes to the output only. Errors of other files carry their path ([`StorageError`]).
impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        Failure::Output(error)
    }
}
