//! Records the location of the log in the lock file of the data directory. Other programs that read the data use it to
//! find the log, so they cannot mistake an older copy for it.
//!
//! The record is advisory: it need not survive a power loss, and a server consults it only for a log without an
//! identity.
//!
//! **Not here**: locking ([`FILE`] is locked by the server); whether a log belongs to the directory
//! ([`crate::history::identity`]).

use crate::error::StorageError;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// Name of the file that a running server has locked.
pub const FILE: &str = "corral.lock";

const LOG: &[u8] = b"log=";

/// Writes into the lock file of `data_dir` that the server's log is below `log_home` (`dataLogDir`). After an error,
/// the file is empty, or says the same in part.
pub fn record(lock: &File, data_dir: &Path, log_home: &Path) -> io::Result<()> {
    // The directory may be mounted elsewhere for others, for example in a container.
    let location = if log_home == data_dir { PathBuf::from(".") } else { std::path::absolute(log_home)? };
    lock.set_len(0)?;
    lock.write_all_at(&[LOG, location.as_os_str().as_bytes(), b"\n"].concat(), 0)
}

/// Reads where the server that used `data_dir` last has its log. `None` if the directory does not say.
pub fn read(data_dir: &Path) -> Result<Option<PathBuf>, StorageError> {
    let path = data_dir.join(FILE);
    let bytes = match fs::read(&path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(StorageError::io("read", &path)(error)),
    };

    match bytes.strip_prefix(LOG).and_then(|rest| rest.strip_suffix(b"\n")) {
        None | Some(b"") => Ok(None),
        Some(b".") => Ok(Some(data_dir.to_owned())),
        Some(location) => Ok(Some(data_dir.join(OsStr::from_bytes(location)))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_place_of_the_log_is_read_back() {
        let dir = crate::temp_dir();
        assert_eq!(read(dir.path()).unwrap(), None);
        let lock = File::create(dir.path().join(FILE)).unwrap();
        assert_eq!(read(dir.path()).unwrap(), None, "an earlier version has written nothing");
        for home in [Path::new("/a long name/of a directory"), dir.path(), Path::new("/log")] {
            record(&lock, dir.path(), home).unwrap();
            assert_eq!(read(dir.path()).unwrap().as_deref(), Some(home));
        }
        lock.set_len(6).unwrap();
        assert_eq!(read(dir.path()).unwrap(), None, "cut off");
    }
}
