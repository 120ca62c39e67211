//! Runs `corral-tool` and `corral-cli` as users do, on intact and corrupt files and with Corral servers. Also checks
//! the released names and the rules of the source tree.
//!
//! **Not here**: what needs other programs (`system`, `interop`) or asserts on time (`timing`); the simulator (`sim`).

mod advice;
mod backup;
mod bad_input;
mod common;
mod completeness;
mod corpus;
mod data_directory_page;
mod digests;
mod docs;
mod ensemble;
mod foreign_data;
mod import;
mod live;
mod log;
mod log_corruption;
mod log_judgement;
mod member_backups;
mod members;
mod migrate;
mod move_leader;
mod notices;
mod reconfigured;
mod released;
mod releases;
mod roll;
mod secure;
mod shell;
mod sim;
mod snapshot;
mod startup;
mod subtree;
mod survivors;
mod tidy;
mod top;
