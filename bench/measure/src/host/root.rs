//! Reads the small text files of `/proc` and `/sys`.
//!
//! **Invariants**: reading never fails. A file that does not exist, is empty or may not be read is `None`.
//!
//! **Not here**: what the texts mean.

use std::fs;
use std::path::{Path, PathBuf};

/// The directory that contains `proc` and `sys`: `/`, or a recorded sample of another machine in a test.
#[derive(Clone, Debug)]
pub struct Root(PathBuf);

impl Root {
    /// This machine.
    pub fn real() -> Root {
        Root("/".into())
    }

    /// A sample that was unpacked to `dir`.
    pub fn sample(dir: &Path) -> Root {
        Root(dir.to_owned())
    }

    /// The place of an absolute path below this root.
    pub fn path(&self, path: &str) -> PathBuf {
        self.0.join(path.trim_start_matches('/'))
    }

    /// The text of a file without spaces around it.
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

/// The text of a file without spaces around it.
pub fn text(path: &Path) -> Option<String> {
    let text = fs::read_to_string(path).ok()?.trim().to_owned();
    (!text.is_empty()).then_some(text)
}

/// The value of the first line `NAME: VALUE` or `NAME VALUE`, as `/proc` and cgroups write them.
pub fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let value = |line: &'a str| line.strip_prefix(name)?.strip_prefix([':', ' ', '\t']);
    text.lines().find_map(value).map(|value| value.trim_start_matches([':', ' ', '\t']).trim_end())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_found_by_their_whole_name() {
        let text = "model\t\t: 2\nmodel name\t: Fast One\nSeccomp:\t2\nnr_throttled 7\nMax open files            1024   4096   files";
        assert_eq!((field(text, "model name"), field(text, "model")), (Some("Fast One"), Some("2")));
        assert_eq!((field(text, "Seccomp"), field(text, "nr_throttled")), (Some("2"), Some("7")));
        assert_eq!((field(text, "Max open files"), field(text, "nr")), (Some("1024   4096   files"), None));
    }
}
