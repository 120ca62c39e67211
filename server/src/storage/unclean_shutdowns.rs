//! Counts unclean shutdowns: failures, crashes, kills and power losses. Only the next start can report one, because
//! monitoring does not see the last moments of a process.
//!
//! A file in the data directory holds the count, followed by the word `running` while a server runs. If that word is
//! present at startup, the previous server did not shut down cleanly.
//!
//! The file is only for monitoring: it is not synced, and if it cannot be written, the server continues without it.
//!
//! **Not here**: whether the log and snapshots are complete ([`corral_engine::history`]).

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

const FILE: &str = "corral-ends";
const RUNNING: &str = " running";

/// A server begins in this data directory. Returns how often those before it have ended without being stopped, and
/// whether the last one has.
pub(crate) fn begin(dir: &Path) -> (u64, bool) {
    let (before, is_last) = match fs::read_to_string(dir.join(FILE)) {
        Ok(text) => match text.trim_end().strip_suffix(RUNNING) {
            Some(before) => (before.parse().unwrap_or(0) + 1, true),
            // A power loss can leave it empty.
            None if text.is_empty() => (1, true),
            None => (text.trim_end().parse().unwrap_or(0), false),
        },
        Err(_) => (0, false),
    };

    if let Err(error) = record(dir, &format!("{before}{RUNNING}\n")) {
        tracing::warn!("{}: {error}", dir.join(FILE).display());
    }
    (before, is_last)
}

/// The server in this data directory has ended as it should. Does nothing if its file is gone: another disk may be
/// mounted there now.
pub(crate) fn end(dir: &Path) {
    let text = fs::read_to_string(dir.join(FILE)).unwrap_or_default();
    if let Some(before) = text.trim_end().strip_suffix(RUNNING) {
        let _ = record(dir, &format!("{before}\n"));
    }
}

/// Overwrites the file in place, which also works on a full disk.
fn record(dir: &Path, text: &str) -> io::Result<()> {
    let file = File::options().write(true).create(true).truncate(false).open(dir.join(FILE))?;
    file.write_all_at(text.as_bytes(), 0)?;
    file.set_len(text.len() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ends_that_nobody_asked_for_are_counted() {
        let dir = corral_testkit::temp_dir();
        assert_eq!(begin(dir.path()), (0, false));
        assert_eq!([begin(dir.path()), begin(dir.path())], [(1, true), (2, true)]);
        end(dir.path());
        end(dir.path());
        assert_eq!(fs::read_to_string(dir.path().join(FILE)).unwrap(), "2\n");
        assert_eq!([begin(dir.path()), begin(dir.path())], [(2, false), (3, true)]);
        for (left, counted) in [("", 1), ("x", 0), ("-1 running", 1)] {
            fs::write(dir.path().join(FILE), left).unwrap();
            assert_eq!(begin(dir.path()).0, counted, "{left:?}");
        }
        fs::remove_file(dir.path().join(FILE)).unwrap();
        end(dir.path());
        assert!(!dir.path().join(FILE).exists(), "this may be another disk");
    }
}
