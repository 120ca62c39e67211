//! Runs `corral-bench disks` on a slow disk.

use crate::slow_disk::{self, SlowDisk};
use crate::temp_dir;
use crate::trials::{Test, test};
use serde_json::Value;
use std::process::Command;

pub(crate) fn tests(refused: Option<&String>) -> Vec<Test> {
    vec![test("a_slow_disk_has_a_p99_and_the_summary_names_the_fast_one", slow_disk::missing(refused), slow_and_fast)]
}

/// At 2 ms per write, two rounds of 400 ms have less than half of the 1,000 writes that a p99 needs.
fn slow_and_fast() {
    let (dir, slow) = (temp_dir(), SlowDisk::new(2, &[]));
    std::fs::create_dir(dir.path().join("fast")).unwrap();
    std::os::unix::fs::symlink(slow.path(), dir.path().join("slow")).unwrap();
    let arguments = "disks fast slow --load 1x1 --rounds 2 --max-duration 1m --log-io pwrite --log-sync fdatasync \
                     -o preAllocSize=4096 --json report.json --html report.html";
    let mut command = Command::new(env!("CARGO_BIN_EXE_corral-bench"));
    let output = command.current_dir(dir.path()).args(arguments.split(' ')).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(text.lines().count() <= 30 && text.lines().all(|line| line.chars().count() <= 100), "{text}");
    // Two rounds on a busy machine need not be significant, but they must not favour the slow disk.
    assert!(text.starts_with("fast ") && text.contains("\n* fast "), "{text}");

    let report: Value = serde_json::from_slice(&std::fs::read(dir.path().join("report.json")).unwrap()).unwrap();
    let row = &report["tables"][0]["rows"][1];
    assert!(row["cell"] == 1 && row["p50_us"].as_f64() > Some(2_000.0), "{text}");
    assert!(row["writes"].as_u64() >= Some(2_000) && row["p99_us"].is_number(), "{text}");
    assert_eq!(row["rounds"]["p50_us"].as_array().unwrap().len(), 2);
    let line = text.lines().find(|line| line.get(2..).is_some_and(|rest| rest.starts_with("slow  "))).unwrap();
    let [_, _, p99, _, max, ..] = line[2..].split_whitespace().collect::<Vec<_>>()[..] else { panic!("{text}") };
    assert!(p99 != "-" && max.replace(',', "") == format!("{:.0}", row["max_us"].as_f64().unwrap()), "{text}");
}
