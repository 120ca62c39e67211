//! Repeats a few pairs of the simulated calibration on real block devices with injected delays.

#![expect(clippy::disallowed_methods, reason = "a thread freezes the disk on a schedule")]

use corral_testkit::bench::{bench, outcome};
use corral_testkit::slow_disk::SlowDisk;
use serde_json::Value;
use std::thread;
use std::time::Duration;

/// The report, and the words of the summary.
fn compare(disks: &[SlowDisk; 2]) -> (Value, String) {
    let mut command = bench(
        "disks --load 1x1 --duration 1500ms --log-io uring-direct --log-sync dsync -o preAllocSize=4096 --no-html --json -",
    );
    let (_, report, text) = outcome(&command.args(disks.iter().map(SlowDisk::path)).output().unwrap());
    (report, text.split_whitespace().collect::<Vec<_>>().join(" "))
}

#[test]
fn a_difference_of_30_percent_is_found() {
    let (report, text) = compare(&[13, 10].map(|ms| SlowDisk::new(ms, &[])));
    assert!(report["advice"]["cell"] == 1, "{text}");
    assert!(text.contains(" times as fast as "), "{text}");
}

/// A few runs in a hundred call the difference significant, so only its size is checked.
#[test]
fn equal_disks_have_a_ratio_near_one() {
    let (report, text) = compare(&[10, 10].map(|ms| SlowDisk::new(ms, &[])));
    let mut ratios =
        report["tables"][0]["rows"].as_array().unwrap().iter().map(|row| row["to_winner"]["ratio"].as_f64().unwrap());
    assert!(ratios.all(|ratio| (0.95..1.05).contains(&ratio)), "{text}");
    assert!(!text.contains("significantly steadier"), "{text}");
}

#[test]
fn a_faster_disk_that_freezes_is_not_recommended() {
    let disks = [1, 6].map(|ms| SlowDisk::new(ms, &[]));
    let (report, text) = thread::scope(|scope| {
        let comparing = scope.spawn(|| compare(&disks));
        while !comparing.is_finished() {
            disks[0].frozen(|| thread::sleep(Duration::from_millis(250)));
            thread::sleep(Duration::from_millis(750));
        }
        comparing.join().unwrap()
    });
    assert!(report["advice"]["cell"] == 1, "{text}");
    assert!(text.contains(", although its median is "), "{text}");
}

/// Compares snapshots beside the log with snapshots on the `second` disk, and returns the words of the summary.
fn compare_snapshots(log: &SlowDisk, second: &SlowDisk) -> String {
    let mut command = bench(
        "disks --noise snapshots --nodes 2000 --value-size 1000 --load 1x1 --rounds 6 --duration 3s \
         --log-io uring-direct --log-sync dsync -o preAllocSize=4096 --no-html --json -",
    );
    command.arg("--log-dir").arg(log.path());
    command.arg("--data-dir").arg(log.path()).arg("--data-dir").arg(second.path());
    let (_, report, text) = outcome(&command.output().unwrap());
    println!("{text}");

    for row in report["tables"][0]["rows"].as_array().unwrap() {
        let metric = |name: &str| row["snapshots"][name].as_f64().unwrap();
        assert!(metric("active_s") >= 0.8 * metric("observed_s"), "snapshots paused: {}", row["snapshots"]);
        assert!(metric("bytes") >= 2e6 * metric("completed"), "the values were compressed: {}", row["snapshots"]);
    }
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn snapshots_that_saturate_the_log_disk_need_a_second_one() {
    // The rate is in bits per second.
    let parameters = ["rate=64M", "burstiness=0.01"].map(str::to_owned);
    let log = SlowDisk::new(2, &[("rate", &parameters)]);
    let second = SlowDisk::new(2, &[("rate", &parameters)]);

    let text = compare_snapshots(&log, &second);
    assert!(text.contains(" for snapshots. Snapshots need a separate disk: "), "{text}");
}

#[test]
fn snapshots_can_share_a_disk_that_serves_requests_in_parallel() {
    let log = SlowDisk::parallel(25);
    let second = SlowDisk::parallel(25);

    let text = compare_snapshots(&log, &second);
    assert!(text.contains(" for both the log and snapshots. A separate disk for snapshots shows no "), "{text}");
}

/// The disk takes 20 MB/s, which is about 1,000 of these writes.
#[test]
fn the_highest_rate_passes_a_run_of_its_own_and_one_and_a_half_times_that_fails() {
    let disk = SlowDisk::new(2, &[("rate", &["rate=160M", "burstiness=0.05"].map(str::to_owned))]);
    let options = "-o preAllocSize=4096 --value-size 10000 --json -";
    let mut disks = bench(&format!("disks --log-io auto --log-sync auto --load 200/s --p99 200ms --no-html {options}"));
    let (code, report, text) = outcome(&disks.arg(disk.path()).output().unwrap());
    println!("{text}");
    // One round with a stall leaves the verdict undecided.
    assert!(matches!(code, Some(0 | 3)), "{code:?}");

    let highest = report["tables"][0]["rows"][0]["objective"]["sustained_per_s"].as_f64().unwrap();
    let codes = [highest, 1.5 * highest].map(|rate| {
        let mut load = bench(&format!("load --rate {rate} --fail-if p99>200ms {options} --dir"));
        outcome(&load.arg(disk.path()).output().unwrap()).0
    });
    assert_eq!(codes, [Some(0), Some(1)]);
}
