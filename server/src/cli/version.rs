//! The text of `--version`, from which an operator can tell whether a downgrade needs a conversion.
//!
//! **Invariant**: it is one line that begins with the version number, for the scripts that parse it.

use corral_engine::{snapshot, txnlog};
use std::sync::LazyLock;

/// The version, the commit if it is known, and the newest on-disk formats.
pub fn long_version() -> &'static str {
    static TEXT: LazyLock<String> = LazyLock::new(|| describe(env!("CARGO_PKG_VERSION"), option_env!("CORRAL_COMMIT")));
    &TEXT
}

fn describe(version: &str, commit: Option<&str>) -> String {
    let formats = format!("log format {}, snapshot format {}", txnlog::NEWEST_FORMAT, snapshot::NEWEST_FORMAT);
    match commit {
        Some(commit) => format!("{version} (commit {commit}, {formats})"),
        None => format!("{version} ({formats})"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_commit_is_named_only_if_it_is_known() {
        assert_eq!(describe("1.2.3", Some("abc1234")), "1.2.3 (commit abc1234, log format 3, snapshot format 2)");
        assert_eq!(describe("1.2.3", None), "1.2.3 (log format 3, snapshot format 2)");
    }
}
