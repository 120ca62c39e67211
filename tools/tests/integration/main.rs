//! Runs `corral-tool` and `corral-cli` as users do, on intact and corrupt files and with Corral servers. Also checks
//! the released names.
//!
//! **Not here**: what needs other programs (`system`, `interop`) or asserts on time (`timing`); the simulator (`sim`);
//! the rules of the source tree (`tidy`).

mod backup;
mod bad_input;
mod common;
mod completeness;
mod corpus;
mod data_directory_page;
mod digests;
mod foreign_data;
mod import;
mod live;
mod log;
mod log_corruption;
mod log_judgement;
mod members;
mod migrate;
mod move_leader;
mod notices;
mod permissions;
mod reconfigured;
mod released;
mod releases;
mod roll;
mod secure;
mod shell;
mod snapshot;
mod startup;
mod subtree;
mod survivors;
mod top;
