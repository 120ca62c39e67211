//! Runs `corral-bench doctor` as users do: on a directory of this machine, and on a file system with bad settings.
//!
//! **Not here**: samples of other machines (`src/host/tests.rs`).

use crate::image::{Image, can_make};
use crate::temp_dir;
use crate::trials::{Test, test, tests};
use serde_json::Value;
use std::fs;
use std::path::Path;
use std::process::{Command, Output};

/// The tests of this module. `refused` says why this program has no mounts of its own.
pub(crate) fn tests(refused: Option<&String>) -> Vec<Test> {
    let missing = refused.cloned().or_else(|| (!can_make("ext4")).then(|| "needs mkfs.ext4".to_owned()));
    let mut tests = tests![a_directory_of_this_machine_is_examined, invalid_options_are_one_line_and_exit_code_2];
    tests.push(test("bad_mount_options_are_found", missing, bad_mount));
    tests.push(test("an_overlay_in_memory_is_found", refused.cloned(), overlay_in_memory));
    tests
}

fn doctor(arguments: &[&str]) -> (Output, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_corral-bench"));
    let output = command.arg("doctor").args(arguments).output().expect("the program starts");
    let stderr = String::from_utf8(output.stderr.clone()).expect("messages are UTF-8");
    (output, stderr)
}

fn text(path: &Path) -> &str {
    path.to_str().expect("the path is UTF-8")
}

fn is_empty(dir: &Path) -> bool {
    fs::read_dir(dir).expect("the directory exists").next().is_none()
}

fn ids(report: &Value) -> Vec<&str> {
    report["findings"].as_array().expect("a list").iter().map(|one| one["id"].as_str().expect("an id")).collect()
}

fn a_directory_of_this_machine_is_examined() {
    let dir = temp_dir();
    let (output, stderr) = doctor(&[text(dir.path()), "--json", "-"]);
    let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error}: {stderr}"));
    let serious = report["findings"].as_array().unwrap().iter().filter(|one| one["severity"] != "note").count();
    assert_eq!(output.status.code(), Some(i32::from(serious > 0)), "{stderr}");
    let measured = &report["measured"];
    let floor = measured["floor"]["p50_us"].as_f64().unwrap();
    assert!(floor > 0.0 && measured["after_pause_us"].as_f64().unwrap() > 0.0, "{measured}");
    assert!(stderr.contains("cores ") && stderr.contains(&format!("{floor:.1}")), "the table goes to stderr: {stderr}");
    assert_eq!(report["hardware"].as_array().unwrap().is_empty(), report["log"]["block_device"].is_null());
    for disk in report["hardware"].as_array().unwrap() {
        assert!(stderr.contains(&format!("{}: temperature ", disk["disk"].as_str().unwrap())), "{stderr}");
    }
    assert!(is_empty(dir.path()));
}

fn bad_mount() {
    let image = Image::new("ext4", 256);
    image.unmount();
    image.mount_with("loop,nobarrier,data=journal");
    let dir = temp_dir();
    let (config, json) = (dir.path().join("zoo.cfg"), dir.path().join("report.json"));
    fs::write(&config, format!("clientPort=2181\nforceSync=no\ndataDir={}\n", text(image.path()))).unwrap();
    let (output, stderr) = doctor(&["--config", text(&config), "--json", text(&json)]);
    let table = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(1), "{table}{stderr}");
    let report: Value = serde_json::from_str(&fs::read_to_string(&json).unwrap()).unwrap();
    let found = ids(&report);
    for id in ["no-barriers", "no-sync", "journaled-data", "loop-device"] {
        assert!(found.contains(&id) && table.contains(id), "{id} is not in {found:?}\n{table}");
    }
    assert_eq!(found[..2], ["no-barriers", "no-sync"], "possible losses come first");
    assert_eq!(report["log"]["journal"], "journal");
    let left: Vec<_> = fs::read_dir(image.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(left, ["lost+found"]);
}

/// Regression test: only the overlay itself was looked at.
fn overlay_in_memory() {
    let memory = temp_dir();
    let path = |name: &str| text(memory.path()).to_owned() + name;
    let run = |arguments: &[&str]| assert!(Command::new("mount").args(arguments).status().unwrap().success());
    run(&["-t", "tmpfs", "tmpfs", &path("")]);
    ["/lower", "/upper", "/work", "/merged"].iter().for_each(|name| fs::create_dir(path(name)).unwrap());
    let layers = format!("lowerdir={},upperdir={},workdir={}", path("/lower"), path("/upper"), path("/work"));
    run(&["-t", "overlay", "overlay", "-o", &layers, &path("/merged")]);
    let (output, stderr) = doctor(&[&path("/merged"), "--json", "-"]);
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!(["in-memory", "container-layer"].iter().all(|id| ids(&report).contains(id)), "{stderr}");
    for name in ["/merged", ""] {
        assert!(Command::new("umount").args(["--lazy", &path(name)]).status().unwrap().success());
    }
}

fn invalid_options_are_one_line_and_exit_code_2() {
    let dir = temp_dir();
    let config = dir.path().join("zoo.cfg");
    fs::write(&config, "dataDr=/x\n").unwrap();
    for (arguments, words) in
        [(&["/no/such/dir"][..], "/no/such/dir"), (&["--config", text(&config)], "dataDir"), (&[], "--config")]
    {
        let (output, stderr) = doctor(arguments);
        assert_eq!((output.status.code(), stderr.lines().count()), (Some(2), 1), "{stderr}");
        assert!(stderr.starts_with("corral-bench: ") && stderr.contains(words), "{stderr}");
    }
}
