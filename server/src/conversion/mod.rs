//! Converts the data of a stopped server between Apache ZooKeeper's format and Corral's. The server does this on its
//! own volumes, and `corral-tool` between two directories.
//!
//! - [`apache`] reads and writes ZooKeeper's files.
//! - [`log_writer`] and [`new_dir`] write the files of a new Corral server.
//! - [`import`] and [`export`] convert into a new directory.
//! - `in_place` converts a server's own directories, crash-safely and in both directions.
//!
//! **Invariant**: the contents of the source's files are only read.

#![expect(clippy::disallowed_methods, reason = "a conversion works on real files, and no simulation runs it")]

pub mod apache;
pub mod error;
pub mod export;
pub mod import;
pub(crate) mod in_place;
pub mod log_writer;
pub mod new_dir;

use corral_engine::Tree;

/// Describes a tree in the report of a conversion: `5 nodes and 1 session, up to transaction 0x9`.
pub fn summary(tree: &Tree) -> String {
    let counted = |count: usize, what: &str| format!("{count} {what}{}", if count == 1 { "" } else { "s" });
    let nodes = counted(tree.len(), "node");
    let sessions = counted(tree.sessions().len(), "session");
    format!("{nodes} and {sessions}, up to transaction {}", tree.last_applied())
}
