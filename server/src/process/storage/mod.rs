//! The data directories of a running server: opening and locking them, monitoring them, and the threads for snapshots and scrubbing.

pub(super) mod directory_monitor;
mod forecast;
pub(super) mod jobs;
pub(super) mod last_end;
pub(super) mod newcomer;
pub(super) mod restore_progress;
pub(super) mod revert;
pub mod store;
pub(super) mod volume_size;
