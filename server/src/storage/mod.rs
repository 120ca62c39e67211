//! A server's data directories: opening and locking them, their capacity, and the markers that a start finds in them.
//!
//! A start locks its `directories`, makes a `plan` by the rules in `policy`, and recovers the tree (`prepared`). Only
//! then does it change anything. [`preview()`] makes the same plan without the locks.
//!
//! **Not here**: the log and the snapshots themselves ([`corral_engine::history`]), and the threads that work on them
//! ([`crate::process`]).

pub(crate) mod bootstrap_policy;
pub mod commit_point;
pub(crate) mod directories;
mod export;
pub(crate) mod forecast;
pub mod plan;
pub(crate) mod policy;
pub(crate) mod prepared;
mod preview;
pub mod refusal;
pub(crate) mod restore_progress;
mod revert;
pub mod risks;
pub(crate) mod store;
pub mod survivors;
pub(crate) mod unclean_shutdowns;
pub(crate) mod volume_size;

pub use preview::preview;
pub use revert::revert;
