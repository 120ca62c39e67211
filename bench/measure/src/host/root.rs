//! Reads the small text files of `/proc` and `/sys`.
//!
//! **Invariants**: reading never fails. A file that does not exist, is empty or may not be read is `None`.
//!
//! **Not here**: what the texts mean.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// The directory that contains `proc` and `sys`: `/`, or a recorded sample of another machine in a test.
#[derive(Clone, Debug)]
pub struct Root(PathBuf);

impl Root {
    pub fn real() -> Root {
        Root("/".into())
    }

    pub fn sample(dir: &Path) -> Root {
        Root(dir.to_owned())
    }

    /// The place of an absolute path below this root.
    pub fn path(&self, path: &str) -> PathBuf {
        self.0.join(path.trim_start_matches('/'))
    }

    pub fn text(&self, path: &str) -> Option<String> {
        text(&self.path(path))
    }

    /// The names in a directory, sorted.
    pub fn names(&self, dir: &str) -> Vec<String> {
        let entries = fs::read_dir(self.path(dir)).into_iter().flatten().flatten();
        let mut names: Vec<String> = entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
        names.sort();
        names
    }
}

/// The first bytes of a file of the kernel, which generates them for each read.
pub(super) fn reread<'a>(file: &File, buffer: &'a mut [u8]) -> Option<&'a str> {
    let length = file.read_at(buffer, 0).ok()?;
    str::from_utf8(&buffer[..length]).ok()
}

pub fn text(path: &Path) -> Option<String> {
    let text = fs::read_to_string(path).ok()?.trim().to_owned();
    (!text.is_empty()).then_some(text)
}
