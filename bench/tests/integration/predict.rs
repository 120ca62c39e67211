//! Runs `corral-bench predict` on a real directory and on saved reports, good and bad ones.

use corral_testkit::temp_dir;
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::process::{Command, Output};

fn predict(dir: &Path, arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_corral-bench"));
    command.current_dir(dir).args(["predict", "--seed", "1"]).args(arguments).output().unwrap()
}

#[test]
#[ignore = "slow; `.ci/full scale` runs it"]
fn a_saved_prediction_gives_the_same_one_again() {
    let dir = temp_dir();
    // No disk meets this p99, so the work does not depend on its speed. A timing test covers the search for the highest
    // rate.
    let done = predict(dir.path(), &[".", "--load", "1x1", "--p99", "1us", "--json", "one.json"]);
    let text = String::from_utf8(done.stdout).unwrap();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    assert!(text.contains("one server"), "{text}");
    assert!(text.contains("3 servers"), "{text}");
    assert!(text.contains("no rate achieves p99 <= 1 µs"), "{text}");
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "only the report is left");
    let again = predict(dir.path(), &["--from", "one.json", "--load", "1x1", "--p99", "1us", "--json", "two.json"]);
    assert_eq!(String::from_utf8(again.stdout).unwrap(), text);
    let read = |name: &str| serde_json::from_slice::<Value>(&fs::read(dir.path().join(name)).unwrap()).unwrap();
    let one = read("one.json");
    let two = read("two.json");
    assert_eq!((&one["service_times"], &one["predictions"]), (&two["service_times"], &two["predictions"]));
    let row = &one["predictions"][0]["rows"][0];
    assert!(row["load"] == "1x1", "{row}");
    assert!(row["p50_us"].as_f64() > one["service_times"]["paced_us"]["0"].as_f64(), "{row}");
}

#[test]
fn bad_input_is_one_clear_line() {
    let dir = temp_dir();
    let times = json!({ "service_times": { "mode": "uring-direct/dsync", "paced_us": { "50": -5 } } });
    fs::write(dir.path().join("times.json"), times.to_string()).unwrap();
    fs::write(dir.path().join("other.json"), r#"{"benchmark": "load"}"#).unwrap();
    fs::write(dir.path().join("text.json"), "p50 100 us").unwrap();
    for (arguments, words) in [
        (&["none"][..], "cannot access none"),
        (&["text.json"], "text.json is not a directory"),
        (&["--from", "none.json"], "cannot read none.json"),
        (&["--from", "text.json"], "text.json is not a JSON report"),
        (&["--from", "other.json"], "other.json has no `service_times`"),
        (&["--from", "times.json"], "times.json is not a complete report: -5 is not a time"),
        (&["--from", "times.json", "."], "cannot be used with"),
        (&[], "required"),
    ] {
        let done = predict(dir.path(), arguments);
        let why = String::from_utf8(done.stderr).unwrap();
        assert!(why.contains(words), "{arguments:?}: {why}");
        assert!(why.lines().count() == 1, "{arguments:?}: {why}");
        assert_eq!((done.status.code(), done.stdout.len()), (Some(2), 0), "{arguments:?}");
    }
}
