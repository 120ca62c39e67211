//! Pins the fields of the JSON reports. `corral-bench compare` reads those of `disks` and `load`, and writes no JSON
//! itself.
//!
//! The names come from the declared types ([`super::schema`]), so they include the fields that this host never
//! produces. A real run of each command then confirms that its output matches the declaration.

use super::schema::Sources;
use super::server::names_in;
use super::{Names, assert_pinned, fields, join};
use corral_testkit::output::run;
use corral_testkit::{Server, built, temp_dir};
use serde_json::Value;
use std::path::Path;
use std::process::Command;
use std::sync::LazyLock;

/// Each list, with the file and the type that declare its report.
const REPORTS: [(&str, &str, &str); 7] = [
    ("json-disks", "bench/src/commands/disks/analysis/report.rs", "DisksReport"),
    ("json-load", "bench/src/commands/load/report/mod.rs", "LoadReport"),
    ("json-sweep", "bench/src/commands/load/report/sweep.rs", "SweepReport"),
    ("json-probe", "bench/src/commands/probe/report.rs", "ProbeReport"),
    ("json-predict", "bench/src/commands/predict/report.rs", "PredictionReport"),
    ("json-doctor", "bench/src/commands/doctor/report.rs", "DoctorReport"),
    ("json-lab-compare", "tools/lab/src/compare.rs", "Vec<Row>"),
];

/// Runs a command in `dir`, and parses its output. The exit code is ignored because it is a verdict on the host.
fn report(dir: &Path, line: &str) -> Value {
    let mut words = line.split(' ');
    let ran = run(Command::new(built(words.next().unwrap())).args(words).current_dir(dir));
    serde_json::from_str(&ran.out).unwrap_or_else(|error| panic!("{line}: {error}: {ran:#?}"))
}

/// The fields that the report of `list` can have.
fn declared(list: &str) -> Names {
    static SOURCES: LazyLock<Sources> = LazyLock::new(Sources::read);
    let (_, file, root) = REPORTS.iter().find(|(name, ..)| *name == list).unwrap();
    SOURCES.fields(Path::new(file), root, "", &|path| map_keys(&SOURCES, path))
}

/// Asserts that `report` has no field that its type does not declare.
#[track_caller]
fn assert_declared(list: &str, report: &Value) {
    let declared = declared(list);
    let written = fields(report, "", &|path| declared.contains(&join(path, "*")));
    // Block devices can be stacked to any depth.
    let undeclared: Vec<_> = written.iter().filter(|path| !declared.contains(&path.replace("below[].", ""))).collect();
    assert!(!written.is_empty(), "the type of {list} does not declare {undeclared:#?}");
    assert!(undeclared.is_empty(), "the type of {list} does not declare {undeclared:#?}");
}

/// The keys of the map at `path` if they are names, or `*` if they are data.
fn map_keys(sources: &Sources, path: &str) -> Names {
    let from_server = |word| {
        let dir = temp_dir();
        let server = Server::start(dir.path(), &[]);
        names_in(server.address, word).into_iter()
    };
    match path.rsplit('.').next().unwrap() {
        "stages_us" => sources.strings("bench/src/commands/load", "STAGES"),
        // This is the only operation of the default workload.
        "latency_by_operation_us" => Names::from(["set".to_owned()]),
        "settings" => from_server("conf").filter(|key| key != "dataDirSize" && key != "dataLogSize").collect(),
        "metrics" => {
            let [parts, summaries] =
                ["OF_INTEREST", "SUMMARY_ENDS"].map(|name| sources.strings("bench/src/commands/load", name));
            let kept = from_server("mntr").filter(|name| parts.iter().any(|part| name.contains(part)));
            kept.filter(|name| !summaries.iter().any(|end| name.ends_with(end))).collect()
        }
        _ => Names::from(["*".to_owned()]),
    }
}

#[test]
fn json_fields_are_pinned() {
    for (list, ..) in REPORTS {
        assert_pinned(list, &declared(list));
    }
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
