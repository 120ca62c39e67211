//! Checks the latencies that `corral-bench disks` reports.

use corral_testkit::bench::{bench, outcome};
use corral_testkit::slow_disk::SlowDisk;
use corral_testkit::{succeed, temp_dir};
use serde_json::Value;
use std::time::Instant;

/// At 2 ms per write, 400 ms yield at most a fifth of the 1,000 writes that a p99 needs.
#[test]
fn a_slow_disk_has_a_tail_latency_on_one_screen() {
    let dir = temp_dir();
    let slow = SlowDisk::new(2, &[]);
    std::os::unix::fs::symlink(slow.path(), dir.path().join("slow")).unwrap();
    let arguments = "disks slow --load 1x1 --rounds 1 --max-duration 1m --log-io pwrite --log-sync fdatasync \
                     --json report.json --html report.html";
    let text = succeed(bench(arguments).current_dir(&dir));
    assert!(text.lines().count() <= 16, "{text}");
    assert!(text.split("\n\n").nth(1).unwrap().lines().all(|row| row.chars().count() <= 100), "{text}");
    assert!(text.starts_with("This disk ("), "{text}");
    assert!(!text.contains("best"), "{text}");

    let report: Value = serde_json::from_slice(&std::fs::read(dir.path().join("report.json")).unwrap()).unwrap();
    let table = &report["tables"][0];
    let row = &report["tables"][0]["rows"][0];
    assert!(row["p50_us"].as_f64() > Some(2_000.0), "{text}");
    assert!(row["writes"].as_u64() >= Some(1_000), "{text}");
    assert!(row["rounds"]["p50_us"].as_array().unwrap().len() == 1, "{table}");
    assert!(table["best_tail"].is_null(), "{table}");
    let line = text.lines().find(|line| line.starts_with("1 client ")).unwrap();
    let shown: Vec<f64> = line.split("  ").filter_map(|cell| cell.trim().strip_suffix(" ms")?.parse().ok()).collect();
    assert_eq!(shown.len(), 2, "{text}");
    for (ms, field) in shown.iter().zip(["p50_us", "corrected_p99_us"]) {
        assert!((ms * 1e3 / row[field].as_f64().unwrap() - 1.0).abs() < 0.01, "{field}: {text}");
    }
}

#[test]
fn the_latency_of_the_log_is_a_part_of_the_latency_of_the_client() {
    let dir = temp_dir();
    let arguments =
        "disks --load 1x1 --rounds 2 --duration 200ms --log-io pwrite --log-sync fdatasync --no-html --json -";
    let (_, report, _) = outcome(&bench(arguments).current_dir(dir.path()).output().unwrap());
    let row = &report["tables"][0]["rows"][0];
    let [all, log] = ["p50_us", "log_p50_us"].map(|name| row[name].as_f64().unwrap());
    assert!(0.0 < log, "{row}");
    assert!(log <= all, "{row}");
}

/// Runs the README's command at its full length, and checks what the README says about it and about the server's
/// latency.
#[test]
#[expect(clippy::disallowed_methods, reason = "it measures time")]
fn the_default_run_takes_three_minutes_and_finds_the_server_near_the_floor() {
    let dir = temp_dir();
    let started = Instant::now();
    let (code, report, text) = outcome(&bench("disks --json -").current_dir(dir.path()).output().unwrap());
    assert!(code == Some(0), "{:?}: {text}", started.elapsed());
    assert!(started.elapsed().as_secs() < 240, "{:?}: {text}", started.elapsed());
    let (before_first_result, _) = text.split_once(" s, 1 client: ").expect(&text);
    let seconds: f64 = before_first_result.split_whitespace().next_back().unwrap().parse().expect(&text);
    assert!(seconds < 30.0, "{text}");
    let rows = report["tables"][0]["rows"].as_array().unwrap();
    assert!(rows.len() == 6, "{text}");
    assert!(rows[0]["to_floor"].as_f64().unwrap() < 2.0, "{text}");
    println!("the first result took {seconds} s, and the best mode has {} times the floor", rows[0]["to_floor"]);
}
