//! Starting on a history: what the directories hold, whether a server may use it, and the recovery of the tree.
//!
//! **Invariant**: a start changes files only in `apply`.

pub(super) mod apply;
pub mod base_snapshot;
pub mod inventory;
mod provenance;
pub mod recovery;
pub mod refusal;
pub mod restore;
pub mod start_plan;
mod step;
