//! The deadlines that clients of other projects observe.

use corral_testkit::succeed;
use corral_testkit::suites::{kazoo_suite, python, raw_suite, script};

const SLACK: &str = "--slack-seconds=0.75";

#[test]
fn sessions_expire_on_time() {
    kazoo_suite(&["session_expires", SLACK]);
    raw_suite(&["silent_session_expires", SLACK]);
}

#[test]
fn a_connection_without_a_handshake_is_closed_on_time() {
    raw_suite(&["connection_without_a_handshake_is_closed", SLACK]);
}

/// Patroni decides which of two PostgreSQL servers accepts writes.
#[test]
fn patroni_fails_over_on_time() {
    succeed(python().arg(script("patroni.py")));
}
