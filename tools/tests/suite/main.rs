//! Runs the subcommands of `corral-tool` as users do, side by side, on good and on damaged files. Also checks the rules of the
//! source tree.
//!
//! **Not here**: what needs programs that a machine may lack (`outside`); the simulator, which uses all processors (`sim`).

#[path = "../common/mod.rs"]
mod common;
#[path = "../../../server/tests/common/own_certificate.rs"]
mod own_certificate;

mod advice;
mod backup;
mod bad_input;
mod completeness;
mod corpus;
mod import;
mod live;
mod log;
mod log_damage;
mod log_judgement;
mod notices;
mod releases;
mod secure;
mod snapshot;
mod tidy;
