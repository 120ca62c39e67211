//! Decides whether this program created a node, and may therefore delete it.
//!
//! A name proves nothing: applications also have nodes such as `run-20261201`. So the data of a run's node is a marker
//! that names this program, the node itself and the process. Earlier releases wrote only `HOST, pid N`, which counts as
//! proof only below a root that this program created.
//!
//! **Not here**: locks and deletion ([`super::claim`]).

use corral_table::is_terminal_control;

/// The data of a root, and of its ancestors, if a run created them.
pub(super) const ROOT_MARKER: &[u8] = b"corral-bench";
/// The name of a run's node is this prefix and a session id.
pub(super) const RUN_PREFIX: &str = "run-";

/// Who created a node directly below the root.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ownership<'a> {
    /// A run of this host and process.
    Run(&'a str),
    /// Possibly a run of an earlier release. The user must decide.
    Unproven,
    /// Another program.
    Foreign,
}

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

/// True if a run could have given its node this name.
pub(super) fn has_run_name(path: &str) -> bool {
    let Some(digits) = name(path).strip_prefix(RUN_PREFIX) else { return false };
    u64::from_str_radix(digits, 16).is_ok_and(|id| format!("{id:x}") == digits)
}

/// Classifies the node at `path` by its `data`. `is_own_root` says whether its parent has the [`ROOT_MARKER`].
pub(super) fn classify<'a>(path: &str, data: &'a [u8], is_own_root: bool) -> Ownership<'a> {
    let Ok(text) = str::from_utf8(data) else { return Ownership::Foreign };
    if !has_run_name(path) || text.contains(is_terminal_control) {
        return Ownership::Foreign;
    }
    if let Some(owner) = text.strip_prefix(&marker_prefix(path)) {
        return Ownership::Run(owner);
    }

    let is_legacy =
        text.split_once(", pid ").is_some_and(|(host, pid)| !host.contains(' ') && pid.parse::<u32>().is_ok());
    match (is_legacy, is_own_root) {
        (true, true) => Ownership::Run(text),
        (true, false) => Ownership::Unproven,
        (false, _) => Ownership::Foreign,
    }
}
