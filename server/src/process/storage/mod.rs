//! The data directories of a running server: opening and locking them, monitoring them, and the threads for snapshots and scrubbing.

pub(super) mod directory_monitor;
pub(super) mod jobs;
pub(super) mod last_end;
pub(super) mod newcomer;
pub(super) mod restore_progress;
pub mod store;
