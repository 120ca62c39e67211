//! A server's data directories: opening and locking them, their capacity, and the markers that a start finds in them.
//!
//! **Not here**: the log and the snapshots themselves ([`corral_engine::history`]), and the threads that work on them ([`crate::process`]).

pub(crate) mod bootstrap_policy;
pub(crate) mod forecast;
pub(crate) mod restore_progress;
mod revert;
pub mod risks;
pub mod store;
pub(crate) mod unclean_shutdowns;
pub(crate) mod volume_size;

pub use revert::revert;
