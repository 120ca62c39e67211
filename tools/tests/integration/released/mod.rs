//! Pins the names that users and their programs depend on: options, shell commands, `zoo.cfg` keys, metrics, admin
//! routes, JSON fields and log targets. [`corral_testkit::pinned`] compares them with the released lists.
//!
//! **Invariant**: the names do not depend on the host's hardware, user, load or speed.
//!
//! **Not here**: what a name means.

mod log_targets;
mod options;
mod reports;
mod server;
