//! The kernel's counters that are sampled during a measurement, and scratch directories.

pub mod disk_stat;
pub mod idle;
pub mod origin;
pub mod pauses;
pub mod root;
pub mod scheduler;
pub mod scratch;
