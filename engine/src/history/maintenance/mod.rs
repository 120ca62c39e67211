//! Changes and checks of a history while its server runs: retention, scrubbing, truncation and replacement.

pub mod adoption;
pub mod compaction;
mod linked_copy;
pub mod purge;
pub mod quarantine;
pub mod retention;
pub mod scrub;
pub mod superseded;
pub mod truncation;
