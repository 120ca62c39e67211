//! Small text files that servers keep beside their data: lines of `name=value`, and a checksum in the last line.
//!
//! **Invariant**: a file is replaced as a whole ([`super::replace_file`]), and is read only if all of it is valid.
//!
//! **Not here**: which names and values a file has. A reader ignores the names that it does not know.

use super::files::Files;
use super::replace_file::{keep_spare, replace_file, replace_in_turn};
use crate::error::{Corruption, StorageError};
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

#[derive(Debug)]
pub(crate) struct MetadataFile {
    path: PathBuf,
    lines: String,
}

impl MetadataFile {
    /// Reads the file `name` in `dir`. Returns `None` if it does not exist. A wrong checksum is corruption.
    pub(crate) fn read(dir: &Path, name: &str) -> Result<Option<MetadataFile>, StorageError> {
        let path = dir.join(name);
        let bytes = match fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(source) => return Err(StorageError::Io { op: "read", path, source }),
        };

        match verified_lines(&bytes) {
            Some(lines) => Ok(Some(MetadataFile { path, lines: lines.to_owned() })),
            None => Err(corrupt(path, "the checksum of this file is wrong")),
        }
    }

    /// Replaces the file `name` in `dir` with these lines, durably. After an error, the file is the old or the new one.
    pub(crate) fn write(files: &dyn Files, dir: &Path, name: &str, lines: &str) -> Result<(), StorageError> {
        replace_file(files, dir, name, with_checksum(lines).as_bytes())
    }

    /// The same as [`MetadataFile::write`], also on a full disk if the file has a spare.
    pub(crate) fn write_in_turn(files: &dyn Files, dir: &Path, name: &str, lines: &str) -> Result<(), StorageError> {
        replace_in_turn(files, dir, name, with_checksum(lines).as_bytes())
    }

    /// Makes a spare for the file with these lines, if there is space.
    pub(crate) fn keep_spare(files: &dyn Files, dir: &Path, name: &str, lines: &str) {
        keep_spare(files, dir, name, with_checksum(lines).as_bytes());
    }

    /// The value of `name`, or `None` if the file has no such line. The file is corrupt if `parse` returns `None`.
    pub(crate) fn optional<T>(&self, name: &str, parse: impl Fn(&str) -> Option<T>) -> Result<Option<T>, StorageError> {
        let value = self.lines.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
        let Some(value) = value else { return Ok(None) };
        let parsed = parse(value).ok_or_else(|| self.invalid_value(name))?;
        Ok(Some(parsed))
    }

    /// The value of `name`. The file is corrupt if it has no such line, or if `parse` returns `None`.
    pub(crate) fn required<T>(&self, name: &str, parse: impl Fn(&str) -> Option<T>) -> Result<T, StorageError> {
        self.optional(name, parse)?.ok_or_else(|| self.invalid_value(name))
    }

    fn invalid_value(&self, name: &str) -> StorageError {
        corrupt(self.path.clone(), &format!("this file has no valid value for \"{name}\""))
    }
}

const CHECKSUM: &str = "crc32c=";

fn with_checksum(lines: &str) -> String {
    format!("{lines}{CHECKSUM}{:08x}\n", crc32c::crc32c(lines.as_bytes()))
}

/// The lines before the checksum, if that is valid.
fn verified_lines(bytes: &[u8]) -> Option<&str> {
    let text = std::str::from_utf8(bytes).ok()?;
    let lines = &text[..text.rfind(CHECKSUM)?];
    (with_checksum(lines) == text).then_some(lines)
}

fn corrupt(file: PathBuf, why: &str) -> StorageError {
    Corruption { file, offset: 0, why: why.to_owned() }.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::files::RealFiles;

    #[test]
    fn values_are_read_back() {
        let dir = crate::temp_dir();
        assert!(MetadataFile::read(dir.path(), "metadata").unwrap().is_none());
        MetadataFile::write(&RealFiles, dir.path(), "metadata", "one=1\ntwo=zwei\n").unwrap();
        let metadata = MetadataFile::read(dir.path(), "metadata").unwrap().unwrap();
        let number = |text: &str| text.parse().ok();
        assert_eq!(
            (metadata.required("one", number).unwrap(), metadata.optional::<u8>("three", number).unwrap()),
            (1, None)
        );
        for name in ["two", "three"] {
            let refused = metadata.required::<u8>(name, number).unwrap_err().to_string();
            assert!(refused.contains(&format!("no valid value for \"{name}\"")), "{refused}");
        }
    }

    #[test]
    fn every_corrupt_or_missing_byte_is_detected() {
        let dir = crate::temp_dir();
        MetadataFile::write(&RealFiles, dir.path(), "metadata", "one=1\ntwo=zwei\n").unwrap();
        let path = dir.path().join("metadata");
        let good = fs::read(&path).unwrap();
        for at in 0..good.len() {
            let flipped = [1, 0x80].map(|bit| {
                let mut bad = good.clone();
                bad[at] ^= bit;
                bad
            });
            for bad in flipped.into_iter().chain([good[..at].to_vec()]) {
                fs::write(&path, &bad).unwrap();
                let read = MetadataFile::read(dir.path(), "metadata");
                assert!(matches!(read, Err(StorageError::Corrupt { .. })), "byte {at}");
            }
        }
    }
}
