//! The witness's notes: which writes of the last run were acknowledged.
//!
//! The file has two pages that are written in turn. Each has the newest state as a whole, with a number that grows. So the file
//! never grows, and if the witness fails in the middle of a write, the other page has what it promised last.
//!
//! | bytes of a page | |
//! |---|---|
//! | 0–7 | `CorralPn` |
//! | 8–15 | version |
//! | 16–23 | number of the state |
//! | 24–31 | run |
//! | 32–47 | acknowledged writes: the first one that is not, and a bit for each after it |
//! | 48–51 | CRC-32C of all this |
//!
//! **Invariant**: when [`Notes::note`] returns, the file is synced.
//!
//! **Not here**: the connection to the writer ([`super::witness`]).

use super::progress::{Acknowledged, RunId};
use std::fs::{File, TryLockError};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

const MAGIC: u64 = u64::from_be_bytes(*b"CorralPn");
const VERSION: u64 = 1;
const PAGE: u64 = 4096;
const LEN: usize = 48;

/// What the witness has noted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Noted {
    /// 0 if there was no run yet.
    pub(super) run: RunId,
    pub(super) writes: Acknowledged,
}

/// The open file of a witness.
#[derive(Debug)]
pub(super) struct Notes {
    path: PathBuf,
    file: File,
    number: u64,
    pub(super) last: Noted,
}

/// Reads the notes in a file.
///
/// # Errors
/// One line: the file cannot be read, or is something else.
pub(super) fn read(path: &Path) -> Result<Noted, String> {
    let file = File::open(path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    newest(&file, path).map(|(_, noted)| noted)
}

fn newest(file: &File, path: &Path) -> Result<(u64, Noted), String> {
    let pages = [0, PAGE].map(|at| {
        let mut page = [0; LEN + 4];
        file.read_exact_at(&mut page, at).ok().and_then(|()| decode(&page))
    });
    let newest = pages.into_iter().flatten().max_by_key(|(number, _)| *number);
    newest.ok_or_else(|| {
        format!("{} is not a notes file of `corral-bench powercut`; specify another file", path.display())
    })
}

fn encode(number: u64, Noted { run, writes }: Noted) -> [u8; LEN + 4] {
    let mut page = [0; LEN + 4];
    for (at, word) in [MAGIC, VERSION, number, run.0, writes.low, writes.above].into_iter().enumerate() {
        page[8 * at..][..8].copy_from_slice(&word.to_be_bytes());
    }
    let checksum = crc32c::crc32c(&page[..LEN]);
    page[LEN..].copy_from_slice(&checksum.to_be_bytes());
    page
}

fn decode(page: &[u8; LEN + 4]) -> Option<(u64, Noted)> {
    let word = |at: usize| Some(u64::from_be_bytes(page[8 * at..][..8].try_into().ok()?));
    let is_whole =
        word(0)? == MAGIC && word(1)? == VERSION && page[LEN..] == crc32c::crc32c(&page[..LEN]).to_be_bytes();
    let noted = Noted { run: RunId(word(3)?), writes: Acknowledged { low: word(4)?, above: word(5)? } };
    is_whole.then_some((word(2)?, noted))
}

impl Notes {
    /// Opens the file, or makes it.
    ///
    /// # Errors
    /// One line: the file is something else, or another witness uses it.
    pub(super) fn open(path: &Path) -> Result<Notes, String> {
        let failed = |error: io::Error| format!("cannot write {}: {error}", path.display());
        let opened = File::options().read(true).write(true).create(true).truncate(false).open(path);
        let file = opened.map_err(failed)?;
        file.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => format!("another witness is using {}; specify another file", path.display()),
            TryLockError::Error(error) => failed(error),
        })?;
        let is_new = file.metadata().map_err(failed)?.len() == 0;
        let (number, last) = if is_new { (0, Noted::default()) } else { newest(&file, path)? };
        let mut notes = Notes { path: path.to_owned(), file, number, last };
        if is_new {
            notes.file.set_len(2 * PAGE).map_err(failed)?;
            notes.note(last)?;
            let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
            File::open(parent).and_then(|parent| parent.sync_all()).map_err(failed)?;
        }
        Ok(notes)
    }

    /// Replaces what was noted, durably.
    ///
    /// # Errors
    /// One line. It is then unknown what the file has.
    pub(super) fn note(&mut self, noted: Noted) -> Result<(), String> {
        self.number += 1;
        let written = self.file.write_all_at(&encode(self.number, noted), self.number % 2 * PAGE);
        let synced = written.and_then(|()| self.file.sync_data());
        synced.map_err(|error| format!("cannot write {}: {error}", self.path.display()))?;
        self.last = noted;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn the_newest_whole_state_counts() {
        let dir = tempfile::tempdir_in(".").unwrap();
        let path = dir.path().join("notes");
        let noted = |low| Noted { run: RunId(9), writes: Acknowledged { low, above: 2 } };
        let mut notes = Notes::open(&path).unwrap();
        assert_eq!(read(&path), Ok(Noted::default()));
        assert!(Notes::open(&path).unwrap_err().contains("another witness"));
        for low in 1..6 {
            notes.note(noted(low)).unwrap();
            assert_eq!(read(&path), Ok(noted(low)));
        }
        let newest = notes.number % 2 * PAGE;
        drop(notes);
        assert_eq!(Notes::open(&path).unwrap().last, noted(5));
        let good = fs::read(&path).unwrap();
        for at in 0..LEN + 4 {
            let mut torn = good.clone();
            torn[newest as usize + at] ^= 1;
            fs::write(&path, torn).unwrap();
            assert_eq!(read(&path), Ok(noted(4)), "byte {at}");
        }
        for other in [&b"my file"[..], &[0; 8192]] {
            fs::write(&path, other).unwrap();
            assert!(read(&path).unwrap_err().contains("specify another file") && Notes::open(&path).is_err());
            assert_eq!(fs::read(&path).unwrap(), other, "it stays as it is");
        }
    }
}
