//! Checks that a real run of each command writes only pinned JSON fields. The unit tests of the programs compare the
//! same lists with the schemas of their report types.

use corral_testkit::json_fields::{fields, join};
use corral_testkit::output::run;
use corral_testkit::pinned::pinned_names;
use corral_testkit::{built, temp_dir};
use serde_json::Value;
use std::path::Path;
use std::process::Command;

/// Runs a command in `dir`, and parses its output. The exit code is ignored because it is a verdict on the host.
fn report(dir: &Path, line: &str) -> Value {
    let mut words = line.split(' ');
    let ran = run(Command::new(built(words.next().unwrap())).args(words).current_dir(dir));
    serde_json::from_str(&ran.out).unwrap_or_else(|error| panic!("{line}: {error}: {ran:#?}"))
}

/// Asserts that `list` declares every field of `report`.
#[track_caller]
fn assert_declared(list: &str, report: &Value) {
    let declared = pinned_names(list);
    let written = fields(report, "", &|path| declared.contains(&join(path, "*")));
    assert!(!written.is_empty(), "the report has no fields: {report}");

    // Block devices can be stacked to any depth.
    let undeclared: Vec<_> = written.iter().filter(|path| !declared.contains(&path.replace("below[].", ""))).collect();
    assert!(undeclared.is_empty(), "{list} does not declare {undeclared:#?}");
}

#[test]
#[ignore = "slow: it measures or simulates a disk"]
fn disks_writes_only_declared_fields() {
    let line =
        "corral-bench disks --rounds 1 --duration 50ms --warmup 10ms --load 1x1 --log-io pwrite --no-html --json -";
    assert_declared("json-disks", &report(temp_dir().path(), line));
}

#[test]
fn load_writes_only_declared_fields() {
    let load = report(temp_dir().path(), "corral-bench load --duration 200ms --warmup 0 --json -");
    assert_declared("json-load", &load);
}

#[test]
fn a_sweep_writes_only_declared_fields() {
    // No rate meets this bound, so the search ends at once.
    let line = "corral-bench load --sweep --p99 1us --rate 2 --duration 100ms --warmup 0 --json -";
    assert_declared("json-sweep", &report(temp_dir().path(), line));
}

#[test]
#[ignore = "slow: it measures or simulates a disk"]
fn probe_writes_only_declared_fields() {
    let probe = report(temp_dir().path(), "corral-bench probe . --quick --json -");
    assert_declared("json-probe", &probe);
}

#[test]
#[ignore = "slow: it measures or simulates a disk"]
fn predict_writes_only_declared_fields() {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden");
    let predict = report(&golden, "corral-bench predict --from service-times.json --load 1x1 --seed 1 --json -");
    assert_declared("json-predict", &predict);
}

#[test]
#[ignore = "slow: it measures or simulates a disk"]
fn doctor_writes_only_declared_fields() {
    let doctor = report(temp_dir().path(), "corral-bench doctor . --json -");
    assert_declared("json-doctor", &doctor);
}

#[test]
fn lab_compare_writes_only_declared_fields() {
    let rows = report(temp_dir().path(), "corral-tool lab compare --json");
    assert_declared("json-lab-compare", &rows);
}
