//! The interface for operators: four-letter words on the client port, the pages of the admin server, and the
//! metrics behind both.
//!
//! **Not here**: collecting the numbers from the cores, and sockets ([`crate::process`]).

pub(crate) mod authorization;
pub(crate) mod checks;
pub(crate) mod command_table;
pub(crate) mod commands;
pub mod conditions;
pub(crate) mod environment;
pub(crate) mod exact_snapshot;
pub mod health;
pub(crate) mod http;
mod json;
pub(crate) mod leadership;
pub(crate) mod listings;
pub(crate) mod metrics;
pub mod overview;
pub(crate) mod pages;
mod prometheus;
pub mod protected;
pub(crate) mod report;
pub(crate) mod slow;
mod status;
pub(crate) mod storage;
mod units;
pub mod usage;
pub(crate) mod words;

pub(crate) use checks::SAMPLE_EVERY;
pub(crate) use status::Readings;
