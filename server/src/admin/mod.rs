//! The interface for operators: four-letter words on the client port, the pages of the admin server, and the
//! metrics behind both.
//!
//! **Not here**: collecting the numbers from the cores, and sockets ([`crate::process`]).

pub(crate) mod authorization;
pub mod checks;
pub(crate) mod command_table;
pub mod commands;
pub mod conditions;
pub mod environment;
pub mod exact_snapshot;
pub mod health;
pub mod http;
mod json;
pub(crate) mod leadership;
pub mod listings;
pub mod metrics;
pub mod overview;
pub mod pages;
mod prometheus;
pub mod protected;
pub mod report;
pub mod slow;
mod status;
pub mod storage;
mod units;
pub mod usage;
pub mod words;

pub use checks::SAMPLE_EVERY;
pub use report::{ConnReport, CoreReport, ServerReport};
pub use status::Readings;
