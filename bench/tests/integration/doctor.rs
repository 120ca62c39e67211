//! Runs `corral-bench doctor` on a directory of this machine.
//!
//! **Not here**: samples of other machines (`src/host/tests.rs`).

use corral_testkit::bench::doctor;
use corral_testkit::temp_dir;
use serde_json::Value;
use std::fs;
use std::path::Path;

fn text(path: &Path) -> &str {
    path.to_str().expect("the path is UTF-8")
}

fn is_empty(dir: &Path) -> bool {
    fs::read_dir(dir).expect("the directory exists").next().is_none()
}

#[test]
#[ignore = "slow; `.ci/full scale` runs it"]
fn a_directory_of_this_machine_is_examined() {
    let dir = temp_dir();
    let (output, stderr) = doctor(&[text(dir.path()), "--json", "-"]);
    let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error}: {stderr}"));
    let serious = report["findings"].as_array().unwrap().iter().filter(|one| one["severity"] != "note").count();
    assert_eq!(output.status.code(), Some(i32::from(serious > 0)), "{stderr}");
    let measured = &report["measured"];
    let floor = measured["floor"]["p50_us"].as_f64().unwrap();
    assert!(floor > 0.0, "{measured}");
    assert!(measured["after_pause_us"].as_f64().unwrap() > 0.0, "{measured}");
    assert!(stderr.contains("cores "), "the table goes to stderr: {stderr}");
    assert!(stderr.contains("A commit takes "), "the table goes to stderr: {stderr}");
    assert_eq!(report["hardware"].as_array().unwrap().is_empty(), report["log"]["block_device"].is_null());
    for disk in report["hardware"].as_array().unwrap() {
        assert!(stderr.contains(&format!("{}: temperature ", disk["disk"].as_str().unwrap())), "{stderr}");
    }
    assert!(is_empty(dir.path()));
}

#[test]
fn invalid_options_are_one_line_and_exit_code_2() {
    let dir = temp_dir();
    let config = dir.path().join("zoo.cfg");
    fs::write(&config, "dataDr=/x\n").unwrap();
    for (arguments, words) in
        [(&["/no/such/dir"][..], "/no/such/dir"), (&["--config", text(&config)], "dataDir"), (&[], "--config")]
    {
        let (output, stderr) = doctor(arguments);
        assert_eq!((output.status.code(), stderr.lines().count()), (Some(2), 1), "{stderr}");
        assert!(stderr.starts_with("corral-bench: "), "{stderr}");
        assert!(stderr.contains(words), "{stderr}");
    }
}
