//! `corral-bench` with things that a machine may lack: a browser for its pages, clients and benchmarks of other projects, file
//! systems, networks. What is missing is ignored. `.ci/run` installs everything.

mod browser;
#[path = "../../../server/tests/common/image.rs"]
mod image;
#[expect(clippy::disallowed_methods, reason = "it needs the search path")]
#[path = "../../../server/tests/common/network.rs"]
mod network;
#[path = "../../../server/tests/common/own_certificate.rs"]
mod own_certificate;
mod slow_disk;
#[path = "../../../server/tests/common/trials.rs"]
mod trials;

mod capture;
mod doctor;
mod ensemble;
mod floor;
mod hosts;
mod html;
mod origins;
mod tails;
mod verdicts;
mod volumes;

use std::process::ExitCode;
use std::time::{Duration, Instant};
use tempfile::TempDir;
use trials::run;

fn main() -> ExitCode {
    // Each of them starts this program again.
    let network = network::with_own_network().err();
    let mounts = image::with_own_mounts().err();
    let modules = [
        ("html", html::tests()),
        ("floor", floor::tests()),
        ("doctor", doctor::tests(mounts.as_ref())),
        ("capture", capture::tests()),
        ("hosts", hosts::tests(network.as_ref())),
        ("tails", tails::tests(mounts.as_ref())),
        ("verdicts", verdicts::tests(mounts.as_ref())),
        ("volumes", volumes::tests(mounts.as_ref())),
        ("origins", origins::tests(mounts.as_ref())),
        ("ensemble", ensemble::tests(network.as_ref().or(mounts.as_ref()))),
    ];
    run(None, modules)
}

/// Checks a condition every `interval`. Returns false if it does not hold before the `timeout`.
#[must_use]
#[expect(clippy::disallowed_methods, reason = "it polls with a timeout")]
fn poll(timeout: Duration, interval: Duration, mut holds: impl FnMut() -> bool) -> bool {
    let deadline = Instant::now() + timeout;
    while !holds() {
        if Instant::now() >= deadline {
            return false;
        }
        std::thread::sleep(interval);
    }
    true
}

/// A directory on the disk of the build directory.
fn temp_dir() -> TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("the build directory is writable")
}
