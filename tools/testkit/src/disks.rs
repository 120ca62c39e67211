//! Runs `corral-bench disks`, and reads its reports.
//!
//! **Invariant**: nothing here depends on the speed of the machine.

use crate::{built, succeed};
use corral_engine::disk::durability::Durability;
use serde_json::Value;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

/// A load with too few writes is extended to ten times this duration, so a pause of the machine leaves no cell empty.
pub const TINY: [&str; 7] = ["--duration", "200ms", "--warmup", "10ms", "--load", "4x8", "--no-html"];

pub fn disks(dir: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(built("corral-bench"));
    command.current_dir(dir).arg("disks").args(arguments).stderr(Stdio::piped()).stdout(Stdio::piped());
    command
}

pub fn left_in(dir: &Path) -> Vec<String> {
    fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

/// Runs a comparison that measures something. Returns its full text and its JSON.
pub fn compare(dir: &Path, arguments: &[&str]) -> (String, Value) {
    let json = dir.join("report.json");
    let arguments = [&TINY[..], arguments, &["--verbose", "--json", json.to_str().unwrap()]].concat();
    let table = succeed(&mut disks(dir, &arguments));
    let report = serde_json::from_str(&fs::read_to_string(&json).unwrap()).unwrap();
    fs::remove_file(json).unwrap();
    (table, report)
}

/// The build directory, too, may be in memory, and then nothing in it can win.
pub fn is_durable(dir: &Path) -> bool {
    Durability::of(dir).volatile.is_none()
}

pub fn list<'a>(report: &'a Value, name: &str) -> &'a [Value] {
    report[name].as_array().unwrap()
}
