//! Runs `corral-bench load` as users do, against real servers and against one whose faults are known.

#![expect(clippy::disallowed_methods, reason = "waits need a time limit")]

mod deep_tree;
mod faults;
mod output;
mod overhead;
#[path = "../../../server/tests/common/own_certificate.rs"]
mod own_certificate;
mod servers;
mod stub;
mod workers;

use serde_json::Value;
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use stub::Stub;

/// A load without a warm-up, unless they say otherwise. `arguments` are separated by spaces.
fn load(hosts: &[&Stub], arguments: &str) -> Command {
    load_at(&hosts.iter().map(|stub| stub.address).collect::<Vec<_>>(), arguments)
}

fn load_at(hosts: &[SocketAddr], arguments: &str) -> Command {
    let hosts: Vec<String> = hosts.iter().map(SocketAddr::to_string).collect();
    let mut command = Command::new(env!("CARGO_BIN_EXE_corral-bench"));
    command.current_dir(env!("CARGO_TARGET_TMPDIR")).args(["load", "--hosts", &hosts.join(",")]);
    if !arguments.contains("--warmup") {
        command.args(["--warmup", "0"]);
    }
    if !arguments.contains("--keys") {
        command.args(["--keys", "10"]);
    }
    command.args(arguments.split(' '));
    command.stderr(Stdio::piped()).stdout(Stdio::piped());
    command
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

/// Runs a load to its end. Returns its exit code, its JSON and its table.
fn measure(hosts: &[&Stub], arguments: &str) -> (Option<i32>, Value, String) {
    let output = load(hosts, &format!("{arguments} --json -")).output().unwrap();
    let (json, table) = (text(&output.stdout), text(&output.stderr));
    (output.status.code(), serde_json::from_str(&json).unwrap_or_else(|_| panic!("{json}{table}")), table)
}

fn problems(report: &Value) -> Vec<&str> {
    report["problems"].as_array().unwrap().iter().map(|problem| problem["kind"].as_str().unwrap()).collect()
}

/// Runs a wall-clock measurement up to three times, until it passes. A pause of the machine spoils one attempt, whereas
/// a bug spoils all of them. A test that has a condition to wait for uses [`wait_for`] instead.
fn with_retries(attempt: impl Fn()) {
    if !(0..2).any(|_| catch_unwind(AssertUnwindSafe(&attempt)).is_ok()) {
        attempt();
    }
}

/// Waits until `what` finds something.
fn wait_for<T>(what: impl Fn() -> Option<T>) -> T {
    let until = Instant::now() + Duration::from_secs(60);
    loop {
        if let Some(found) = what() {
            return found;
        }
        assert!(Instant::now() < until, "timed out");
        std::thread::sleep(Duration::from_millis(10));
    }
}
