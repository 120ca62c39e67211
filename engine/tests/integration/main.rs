//! The engine as its users see it: logs, snapshots and restores on real files, and on simulated disks that lose power.
//!
//! **Not here**: single modules, which have their tests beside them; whole servers (`server/tests`).

mod common;

mod adoption;
mod compaction;
mod killed_adoption;
mod layouts;
mod log;
mod log_corruption;
mod log_files;
mod log_pipeline;
mod power_cut;
mod power_loss;
mod quarantine;
mod restore;
mod snapshot_corruption;
mod starts;
mod truncation;
mod unsynced_log;
