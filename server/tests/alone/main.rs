//! Tests that measure time or memory. They run one after the other, with nothing beside them.
//!
//! **Not here**: tests whose time limits are long enough for a busy machine (`suite`).

#[path = "../common/mod.rs"]
mod common;

mod backpressure;
mod crowds;
mod memory;
mod slow_followers;

use common::trials::run;
use std::process::ExitCode;

fn main() -> ExitCode {
    let modules = [
        ("backpressure", backpressure::tests()),
        ("crowds", crowds::tests()),
        ("memory", memory::tests()),
        ("slow_followers", slow_followers::tests()),
    ];
    run(Some(1), modules)
}
