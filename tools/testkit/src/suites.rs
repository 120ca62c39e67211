//! The test suites in other languages, which are in `server/tests/clients`. `.ci/install` compiles them and installs
//! their libraries.

use crate::{Server, built, identities, installed, succeed, temp_dir, workspace};
use std::path::PathBuf;
use std::process::Command;

/// Short ticks make sessions expire soon.
const TICK_MS: &str = "500";
const HANDSHAKE_TIMEOUT_MS: &str = "3000";

/// A file of `server/tests/clients`.
pub fn script(name: &str) -> PathBuf {
    workspace().join("server/tests/clients").join(name)
}

/// The Python that has the client libraries. Scripts that start their own servers find the program in its environment.
pub fn python() -> Command {
    let mut python = Command::new(installed("python/bin/python"));
    python.env("CORRAL_SERVER", built("corral-server"));
    python
}

/// Starts a server, and runs a suite with its address and then `arguments`. The suite must succeed, and skip no case.
#[track_caller]
pub fn run_suite(suite: &mut Command, arguments: &[&str]) {
    let dir = temp_dir();
    let settings = format!(
        "tickTime={TICK_MS} nio.sessionlessCnxnTimeout={HANDSHAKE_TIMEOUT_MS} maxClientCnxns=0 {} \
         4lw.commands.whitelist=conf,cons,crst,dirs,dump,envi,hash,isro,mntr,ruok,srst,srvr,stat,wchc,wchp,wchs",
        identities::SETTINGS
    );
    let server = Server::start(dir.path(), &Vec::from_iter(settings.split(' ')));
    let output = succeed(suite.arg(server.address.to_string()).args(arguments));
    assert!(!output.lines().any(|line| line.starts_with("skip ")), "{output}");
}

pub fn kazoo_suite(arguments: &[&str]) {
    let options = ["--tick-ms", TICK_MS, "--super", "super:secret"];
    run_suite(python().arg(script("kazoo_suite.py")).args(options), arguments);
}

/// Runs the suite that sends raw bytes, with more arguments.
pub fn raw_suite(arguments: &[&str]) {
    let options = ["--tick-ms", TICK_MS, "--sessionless-ms", HANDSHAKE_TIMEOUT_MS];
    run_suite(python().arg(script("raw_suite.py")).args(options), arguments);
}
