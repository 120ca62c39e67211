//! Decides whether this program created a node, and may therefore delete it.
//!
//! A name proves nothing: applications also have nodes such as `run-20261201`. So the data of a run's node is a marker
//! that names this program, the node itself and the process.
//!
//! **Not here**: locks and deletion ([`super::claim`]).

use corral_table::is_terminal_control;

/// The data of a root, and of its ancestors, if a run created them.
pub(super) const ROOT_MARKER: &[u8] = b"corral-bench";
/// The name of a run's node is this prefix and a session id.
pub(super) const RUN_PREFIX: &str = "run-";

/// The data of the node at `path` for a run of this process.
pub(super) fn marker(path: &str) -> String {
    let system = rustix::system::uname();
    format!("{}{}, pid {}", marker_prefix(path), system.nodename().to_string_lossy(), std::process::id())
}

fn marker_prefix(path: &str) -> String {
    format!("corral-bench {} of ", name(path))
}

fn name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

pub(super) fn has_run_name(path: &str) -> bool {
    let Some(digits) = name(path).strip_prefix(RUN_PREFIX) else { return false };
    u64::from_str_radix(digits, 16).is_ok_and(|id| format!("{id:x}") == digits)
}

/// The host and process of the run that created the node at `path`. `None` unless its `data` proves that a run did.
pub(super) fn owner<'a>(path: &str, data: &'a [u8]) -> Option<&'a str> {
    let text = str::from_utf8(data).ok()?;
    if !has_run_name(path) || text.contains(is_terminal_control) {
        return None;
    }
    text.strip_prefix(&marker_prefix(path))
}
