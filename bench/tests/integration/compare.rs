//! Runs `corral-bench compare` on copies of a saved report, some of them changed or corrupted.

use corral_testkit::temp_dir;
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The saved report of a valid run of `load --workload get --duration 300ms --warmup 0 --connections 1`.
static REPORT: LazyLock<Value> = LazyLock::new(|| serde_json::from_str(include_str!("load.json")).unwrap());

/// Writes the report of another run, with this p99, and returns the name of the file.
fn with_p99(dir: &Path, name: &str, p99_us: f64) -> String {
    static RUNS: AtomicU64 = AtomicU64::new(1);
    let mut report = REPORT.clone();
    report["latency_us"]["p99"] = json!(p99_us);
    report["environment"]["unix_seconds"] = json!(RUNS.fetch_add(1, Relaxed));
    fs::write(dir.join(name), report.to_string()).unwrap();
    name.to_owned()
}

/// Four runs with p99s near this one.
fn four(dir: &Path, name: &str, p99_us: f64) -> Vec<String> {
    let p99s_us = [1.0, 1.01, 1.3, 0.99].iter().enumerate();
    p99s_us.map(|(nth, factor)| with_p99(dir, &format!("{name}{nth}.json"), p99_us * factor)).collect()
}

/// Returns the exit code, and standard output followed by the error.
fn compare(dir: &Path, arguments: &[&str]) -> (Option<i32>, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_corral-bench"));
    let output = command.current_dir(dir).arg("compare").args(arguments).output().unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

fn compare_groups(dir: &Path, conditions: &[&str], before: &[String], after: &[String]) -> (Option<i32>, String) {
    let conditions = conditions.iter().flat_map(|condition| ["--fail-if", condition]);
    let before = before.iter().map(String::as_str).chain(["--"]);
    compare(dir, &conditions.chain(before).chain(after.iter().map(String::as_str)).collect::<Vec<_>>())
}

#[test]
fn workloads_are_compared_in_a_table_and_a_chart() {
    let dir = temp_dir();
    let side = |name: &str, ops_per_s: &[(&str, f64)]| -> Vec<String> {
        let runs =
            ops_per_s.iter().flat_map(|&(workload, rate)| [0.9, 1.0, 1.0, 1.1].map(|factor| (workload, rate * factor)));
        let write = |(nth, (workload, ops_per_s)): (usize, (&str, f64))| {
            let mut report = REPORT.clone();
            let file = format!("{name}{nth}.json");
            report["environment"]["parameters"]["workload"] = json!(workload);
            report["ops_per_s"] = json!(ops_per_s);
            report["cpu_us_per_op"]["server"] = json!((workload == "set").then_some(if name == "a" { 50 } else { 4 }));
            report["environment"]["unix_seconds"] = json!(nth);
            fs::write(dir.path().join(&file), report.to_string()).unwrap();
            file
        };
        runs.enumerate().map(write).collect()
    };
    let before = side("a", &[("set", 1000.0), ("<b>|", 500.0)]).join(" ");
    let after = side("b", &[("<b>|", 250.0), ("set", 4000.0)]).join(" ");
    let run = |words: String| compare(dir.path(), &Vec::from_iter(words.split(' ')));
    let (code, table) = run(format!("--svg c.svg --names Old,New {before} -- {after}"));
    let rows = [
        "| Workload | Old, ops/s | New, ops/s |",
        "|---",
        "| set 1x1 | 1,000 | 4,000 | 4.0 (3.3–4.9) |",
        r"| \<b\>\| 1x1 | 500 | 250 | 0.5 ",
    ];
    assert!(code == Some(0), "{table}");
    assert!(table.lines().count() == 4, "{table}");
    assert!(table.lines().zip(rows).all(|(line, row)| line.starts_with(row)), "{table}");
    assert!(
        table.contains("| CPU time of each, µs | CPU ratio |\n") && table.contains("| 50.0 / 4.0 | 12.5 |\n"),
        "{table}"
    );
    let chart = fs::read_to_string(dir.path().join("c.svg")).unwrap();
    assert!(
        [">4.0×<", ">0.5×<", "&lt;b&gt;", "width=\"360.0\"", "width=\"45.0\""].iter().all(|part| chart.contains(part)),
        "{chart}"
    );
    for (words, why) in [
        (format!("--svg c.svg {before} -- b0.json"), "set 1x1 has no valid run on one side"),
        (format!("--svg {before} -- {after}"), "--svg would overwrite a0.json"),
        (format!("--svg c.svg --names One {before} -- {after}"), "--names needs two names"),
    ] {
        let (code, error) = run(words);
        assert!(code == Some(2), "{error}");
        assert!(error.contains(why), "{error}");
    }
}

#[test]
fn runs_on_different_trees_are_not_compared() {
    let dir = temp_dir();
    let flat = Some("flat");
    let deep = Some("deep");
    let files = [
        ("old", None, 1_000),
        ("flat", flat, 1_000),
        ("small", deep, 1_000),
        ("a", deep, 1_000_000),
        ("b", deep, 1_000_000),
    ];
    for (nth, (name, tree, keys)) in files.into_iter().enumerate() {
        let mut report = REPORT.clone();
        report["environment"]["unix_seconds"] = json!(nth);
        let parameters = report["environment"]["parameters"].as_object_mut().unwrap();
        parameters.remove("tree");
        parameters.extend(tree.map(|tree| ("tree".to_owned(), json!(tree))));
        parameters["keys"] = json!(keys);
        fs::write(dir.path().join(name), report.to_string()).unwrap();
    }

    for (arguments, expected, words) in [
        ("old flat", 0, "same machine and settings"),
        ("flat small", 2, "a run on a flat tree with one on a deep tree of 1,000 keys"),
        ("small a", 2, "with one on a deep tree of 1,000,000 keys"),
        ("--svg c.svg old a -- flat b", 0, "| get 1x1, deep 1M |"),
        ("--svg c.svg small -- b", 2, "get 1x1, deep 1k has no valid run on one side"),
    ] {
        let (code, text) = compare(dir.path(), &Vec::from_iter(arguments.split(' ')));
        assert!(code == Some(expected), "{arguments}: {text}");
        assert!(text.contains(words), "{arguments}: {text}");
    }
}

#[test]
fn a_condition_decides_the_exit_code() {
    let dir = temp_dir();
    let before = four(dir.path(), "a", 1000.0);
    let after = four(dir.path(), "b", 1500.0);
    let (code, text) = compare_groups(dir.path(), &["p99 > 10%", "ops < -5%"], &before, &after);
    assert!(code == Some(1), "{code:?} {text}");
    assert!(text.contains("  changed"), "{code:?} {text}");
    assert_eq!(text.lines().last().unwrap(), "corral-bench: p99 > 10% holds: +50.0 %");
    assert!(text.starts_with("FAILED: p99 > 10% holds: +50.0 %.\n"), "{text}");
    let (_, text) = compare_groups(dir.path(), &[], &before, &after);
    assert!(text.starts_with("Changed: the p99 by +50.0 %"), "{text}");
    assert!(text.contains(" 1.51 ms "), "{text}");

    let (code, text) = compare_groups(dir.path(), &["p99 > 60%"], &before, &after);
    assert_eq!(code, Some(0), "{text}");
    assert!(text.starts_with("PASSED: ") && text.contains("rules out a change of +120 %"), "{text}");
    let (code, text) = compare_groups(dir.path(), &["p99 > 1%"], &before, &four(dir.path(), "c", 1020.0));
    assert!(code == Some(3), "{code:?} {text}");
    assert!(text.contains("not significant"), "{code:?} {text}");
    assert!(text.contains("may be anywhere from"), "{code:?} {text}");
}

#[test]
fn too_few_repeats_decide_nothing() {
    let dir = temp_dir();
    let a = with_p99(dir.path(), "a.json", 1000.0);
    let b = with_p99(dir.path(), "b.json", 1200.0);
    let (code, text) = compare(dir.path(), &[&a, &b]);
    assert_eq!(code, Some(0), "{text}");
    assert!(text.starts_with("There are too few repeats to test for a change.\n"), "{text}");
    assert!(text.contains("+20.0 %"), "{text}");
    for condition in ["p99 > 10%", "p99 > 25%"] {
        let (code, text) = compare(dir.path(), &[&a, &b, "--fail-if", condition]);
        let last =
            format!("corral-bench: \"{condition}\" cannot be decided: it needs at least four repeats on each side");
        assert_eq!((code, text.lines().last()), (Some(2), Some(last.as_str())));
    }
    let (code, text) = compare(dir.path(), &[&a, "--", &b, "--fail-if", "p99 > 10%"]);
    assert!(code == Some(2), "{text}");
    assert!(text.contains("--fail-if comes after --"), "{text}");
}

#[test]
fn only_complete_and_valid_runs_count_and_each_once() {
    let dir = temp_dir();
    let change = |name: &str, field: &str, value: Value| {
        let mut report = REPORT.clone();
        report[field] = value;
        fs::write(dir.path().join(name), report.to_string()).unwrap();
        name.to_owned()
    };
    let interrupted = change("interrupted.json", "interrupted", json!(true));
    let invalid =
        change("invalid.json", "problems", json!([{"kind": "generator_busy", "why": "the generator was busy"}]));
    let before = four(dir.path(), "a", 1000.0);
    let after = four(dir.path(), "b", 1500.0);
    fs::copy(dir.path().join(&before[0]), dir.path().join("copy.json")).unwrap();
    let more = [&before[..], &["copy.json".to_owned(), interrupted.clone(), invalid]].concat();
    let (code, text) = compare_groups(dir.path(), &["p99 > 10%"], &more, &after);
    assert_eq!(code, Some(1), "{text}");
    let lines: Vec<&str> = text.lines().filter(|line| line.starts_with("LEFT OUT")).collect();
    assert_eq!(lines[0], "LEFT OUT   copy.json is the same run as a0.json");
    assert!(lines[1].starts_with("LEFT OUT   interrupted.json was interrupted after 0."), "{text}");
    assert_eq!(lines[2], "LEFT OUT   invalid.json is not valid: the generator was busy");
    let (code, text) = compare_groups(dir.path(), &["p99 > 500%"], &after, &more);
    assert!(code == Some(3), "{text}");
    assert!(text.contains("cannot decide: interrupted.json was interrupted"), "{text}");
    // One run that is given four times is one repeat.
    let same = vec![before[1].clone(); 4];
    let (code, text) = compare_groups(dir.path(), &["p99 > 10%"], &same, &after);
    assert!(code == Some(2), "{text}");
    assert!(text.lines().last().unwrap().contains("cannot be decided"), "{text}");
    let (code, text) = compare(dir.path(), &[&interrupted, &after[0]]);
    assert!(code == Some(2), "{text}");
    assert!(text.contains("interrupted.json was interrupted"), "{text}");
    assert!(text.lines().count() == 1, "{text}");
}

#[test]
fn differences_of_the_machine_are_listed_and_those_of_the_method_are_in_the_headline() {
    let dir = temp_dir();
    let mut other = REPORT.clone();
    other["environment"]["kernel"] = json!("7.0");
    other["environment"]["parameters"]["connections"] = json!(99);
    fs::write(dir.path().join("b.json"), other.to_string()).unwrap();
    let (_, text) = compare(dir.path(), &[&with_p99(dir.path(), "a.json", 1000.0), "b.json"]);
    assert!(text.lines().next().unwrap().ends_with("the two sides were measured by different methods."), "{text}");
    assert!(text.contains("WARNING    the runs differ in --connections, "), "{text}");
    let lines: Vec<&str> = text.lines().filter(|line| line.starts_with("DIFFERENT")).collect();
    assert_eq!(lines[0], "DIFFERENT  connections: 1 before, 99 after", "{text}");
    assert!(lines[1].starts_with("DIFFERENT  kernel: "), "{text}");
    assert!(lines[1].ends_with(" before, 7.0 after"), "{text}");
}

#[test]
fn files_that_cannot_be_compared_get_one_clear_line() {
    let dir = temp_dir();
    let good = with_p99(dir.path(), "good.json", 1000.0);
    let text = REPORT.to_string();
    let disks = json!({
        "benchmark": "disks", "schema": 1, "command": "", "warnings": [], "cells": [], "tables": [], "failures": [],
        "places": [], "environment": REPORT["environment"], "load_average": "", "parameters": {"rounds": 1, "duration_s": 1},
    });
    for (name, content, words) in [
        ("cut.json", &text[..text.len() / 2], "cut.json is truncated"),
        ("disks.json", &disks.to_string(), "cannot compare a report of \"load\""),
    ] {
        fs::write(dir.path().join(name), content).unwrap();
        let (code, text) = compare(dir.path(), &[&good, name]);
        assert_eq!((code, text.lines().count()), (Some(2), 1), "{text}");
        assert!(text.starts_with("corral-bench: "), "{text}");
        assert!(text.contains(words), "{text}");
    }
    for (arguments, words) in [
        (&["good.json"][..], "expected two files"),
        (&["good.json", "good.json", "good.json"], "expected two files"),
        (&["good.json", "missing.json"], "missing.json"),
        (&["good.json", "good.json", "--fail-if", "p98 > 1%"], "is not a condition"),
    ] {
        let (code, text) = compare(dir.path(), arguments);
        assert!(code == Some(2), "{text}");
        assert!(text.contains(words), "{text}");
        assert!(text.lines().count() == 1, "{text}");
    }
}

#[test]
fn the_disk_of_the_server_is_compared_or_called_unknown() {
    let dir = temp_dir();
    let write = |name: &str, change: &dyn Fn(&mut Value)| {
        let mut report = REPORT.clone();
        report["command"] = json!(name);
        change(&mut report["servers"][0]);
        fs::write(dir.path().join(name), report.to_string()).unwrap();
    };
    for name in ["ext4", "xfs"] {
        write(name, &|server| server["environment"]["log_file_system"] = json!(name));
    }
    for name in ["closed", "closed2"] {
        write(name, &|server| *server = json!({"environment": {}, "refused_words": ["envi", "conf"]}));
    }
    write("old", &|server| drop(server.as_object_mut().unwrap().remove("environment")));
    write("apache", &|server| {
        server["environment"].as_object_mut().unwrap().retain(|name, _| !name.starts_with("log_"))
    });
    for (files, line) in [
        (["ext4", "xfs"], "DIFFERENT  server 1: log file system: ext4 before, xfs after"),
        (["closed", "closed2"], "UNKNOWN    on both sides: the server's host, disk and settings (add envi,conf to 4lw"),
        (["ext4", "closed"], "UNKNOWN    after: the server's host, disk and settings (add envi,conf to 4lw"),
        (["old", "xfs"], "UNKNOWN    before: the server's host and disk (not recorded by that version"),
        (["apache", "xfs"], "UNKNOWN    before: the server's disk (not in its reply to envi"),
    ] {
        let (code, text) = compare(dir.path(), &files);
        assert!(code == Some(0), "{files:?}: {text}");
        assert!(text.lines().any(|found| found.starts_with(line)), "{files:?}: {text}");
        assert!(!text.contains("same machine"), "{files:?}: {text}");
    }
}

#[test]
fn a_condition_can_name_an_operation() {
    let dir = temp_dir();
    let side = |name: &str, p99_us: f64| {
        let mut files = Vec::new();
        for nth in 0..4 {
            let mut report = REPORT.clone();
            report["latency_by_operation_us"]["set"] = json!({"count": 500, "p99": p99_us + f64::from(nth)});
            let file = format!("{name}{nth}.json");
            fs::write(dir.path().join(&file), report.to_string()).unwrap();
            files.push(file);
        }
        files
    };
    let before = side("a", 10_000.0);
    let after = side("b", 20_000.0);

    for (condition, expected, words) in [
        ("set.p99 > 50%", 1, "set.p99 > 50% holds: +100.0 %"),
        ("set.p99 > 150%", 0, "+100.0 %"),
        ("p99 > 50%", 0, "not significant"),
        ("list.p99 > 50%", 2, "the reports do not have list.p99"),
        ("set.ops < -5%", 2, "omit the operation"),
        ("p99 >= 50%", 2, "only > and <"),
    ] {
        let (code, text) = compare_groups(dir.path(), &[condition], &before, &after);
        assert_eq!(code, Some(expected), "{condition}: {text}");
        assert!(text.contains(words), "{condition}: {text}");
    }
}
