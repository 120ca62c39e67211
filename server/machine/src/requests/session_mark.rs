//! Records in the history that a session has a password from the automatic secret.
//!
//! In the log and the snapshots, a session has no other state than its timeout. So that is *marked*: it is rounded up
//! to end in the digit 7, which no other timeout does. The client is told the timeout that it has negotiated.
//!
//! **Not here**: the passwords (`crate::clients::session_passwords`).

use corral_engine::Tree;
use corral_proto::SessionId;

const MARK: i32 = 7;

/// Returns true if a session with this timeout has a password from the automatic secret.
pub fn is_marked(timeout_ms: i32) -> bool {
    timeout_ms % 10 == MARK
}

/// The timeout that the history has for a session with this one.
pub fn with_mark(timeout_ms: i32, has_mark: bool) -> i32 {
    if has_mark {
        timeout_ms + (MARK - timeout_ms % 10).rem_euclid(10)
    } else {
        timeout_ms - i32::from(is_marked(timeout_ms))
    }
}

pub fn marked_sessions(tree: &Tree) -> impl Iterator<Item = SessionId> {
    tree.sessions().iter().filter(|(_, timeout_ms)| is_marked(**timeout_ms)).map(|(id, _)| *id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_changes_a_timeout_by_less_than_10_ms() {
        let timeouts = [30_000, 30_007, 30_008, i32::MAX];
        assert_eq!(timeouts.map(|ms| with_mark(ms, true)), [30_007, 30_007, 30_017, i32::MAX]);
        assert_eq!(timeouts.map(|ms| with_mark(ms, false)), [30_000, 30_006, 30_008, i32::MAX - 1]);
    }
}
