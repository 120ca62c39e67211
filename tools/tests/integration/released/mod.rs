//! Pins the names that users and their programs depend on: options, shell commands, `zoo.cfg` keys, metrics, admin
//! routes and JSON fields. [`corral_testkit::pinned`] compares them with the lists in `tests/released`.
//!
//! **Invariant**: the names do not depend on the host's hardware, user, load or speed.
//!
//! **Not here**: what a name means.

mod options;
mod reports;
mod server;
