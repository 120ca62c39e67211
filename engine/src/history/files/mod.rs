//! The directories of a history, and the small files that identify it and record what its member has promised.

pub mod catalog;
pub mod cluster_id;
pub mod epochs;
pub mod from_backup;
pub mod high_water_mark;
pub mod identity;
pub mod layout;
pub mod log_location;
pub mod retired;
pub mod session_secret;
pub(super) mod snapshot_dir;
