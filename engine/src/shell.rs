//! Quoting for the commands that messages suggest, so that they can be pasted into a shell.

use std::path::Path;

/// The argument as a shell needs it.
pub fn quoted(argument: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:,=@%+".contains(c);
    if !argument.is_empty() && argument.chars().all(is_plain) {
        return argument.to_owned();
    }
    format!("'{}'", argument.replace('\'', r"'\''"))
}

/// The path as a shell needs it.
pub fn quoted_path(path: &Path) -> String {
    quoted(&path.to_string_lossy())
}
