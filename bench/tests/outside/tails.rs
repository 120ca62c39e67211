//! Runs `corral-bench disks` on a slow disk.

use crate::slow_disk::{self, SlowDisk};
use crate::temp_dir;
use crate::trials::{Test, test};
use serde_json::Value;
use std::process::Command;

pub(crate) fn tests(refused: Option<&String>) -> Vec<Test> {
    vec![test("a_slow_disk_has_a_p99_and_a_maximum_on_one_screen", slow_disk::missing(refused), slow_disk_has_a_tail)]
}

/// At 2 ms per write, 400 ms yield at most a fifth of the 1,000 writes that a p99 needs.
fn slow_disk_has_a_tail() {
    let (dir, slow) = (temp_dir(), SlowDisk::new(2, &[]));
    std::os::unix::fs::symlink(slow.path(), dir.path().join("slow")).unwrap();
    let arguments = "disks slow --load 1x1 --rounds 1 --max-duration 1m --log-io pwrite --log-sync fdatasync \
                     --json report.json --html report.html";
    let mut command = Command::new(env!("CARGO_BIN_EXE_corral-bench"));
    let output = command.current_dir(dir.path()).args(arguments.split(' ')).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8(output.stdout).unwrap();
    let fits = |line: &str| line.chars().count() <= 100 || line.starts_with("zoo.cfg ");
    assert!(text.lines().count() <= 30 && text.lines().all(fits), "{text}");
    assert!(text.starts_with("With pwrite/fdatasync, a write takes ") && !text.contains("best"), "{text}");

    let report: Value = serde_json::from_slice(&std::fs::read(dir.path().join("report.json")).unwrap()).unwrap();
    let (table, row) = (&report["tables"][0], &report["tables"][0]["rows"][0]);
    assert!(row["p50_us"].as_f64() > Some(2_000.0) && row["writes"].as_u64() >= Some(1_000), "{text}");
    assert!(row["rounds"]["p50_us"].as_array().unwrap().len() == 1 && table["best_tail"].is_null(), "{table}");
    let line = text.lines().find(|line| line.starts_with("  pwrite/fdatasync ")).unwrap();
    let [_, _, p99, _, max, _] = line.split_whitespace().collect::<Vec<_>>()[..] else { panic!("{text}") };
    assert!(p99 != "-" && max.replace(',', "") == format!("{:.0}", row["max_us"].as_f64().unwrap()), "{text}");
}
