//! Compares the floor with what `fio` and `pg_test_fsync` measure on the same disk, in alternating rounds, and prints the medians.
//!
//! ```sh
//! CORRAL_FLOOR_ROUNDS=51 cargo test --release -p corral-bench --test outside floor
//! ```
//!
//! Single rounds differ by a fifth on a virtual disk. So with many rounds, it fails if they show that a difference is above 5 %. The
//! one round of an ordinary test shares its disk with others, so there only a wrong unit or a write that is not durable fails.

use crate::temp_dir;
use crate::trials::{Test, test};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use serde_json::Value;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Nothing but a mistake makes one program so many times slower than the other.
const FACTOR_MAX: f64 = 20.0;
/// From this number of rounds on, the programs may differ by this factor only.
const CLOSE: (usize, f64) = (15, 1.05);

/// The tests of this module.
pub(crate) fn tests() -> Vec<Test> {
    let pg_test_fsync = pg_test_fsync();
    let has_fio = Command::new("fio").arg("--version").output().is_ok_and(|output| output.status.success());
    let missing = match (has_fio, &pg_test_fsync) {
        (false, _) => Some("needs fio".to_owned()),
        (_, None) => Some("needs pg_test_fsync of PostgreSQL".to_owned()),
        _ => None,
    };
    vec![test("other_programs_measure_the_same", missing, move || compare(&pg_test_fsync.unwrap()))]
}

/// Debian has it outside the search path, in a directory for each version.
fn pg_test_fsync() -> Option<PathBuf> {
    let versions = fs::read_dir("/usr/lib/postgresql").ok()?.flatten();
    versions.map(|version| version.path().join("bin/pg_test_fsync")).find(|path| path.exists())
}

/// A way to write, measured by both sides: the median of each round in µs, or the mean for `pg_test_fsync`, which has no other.
struct Row {
    what: &'static str,
    other: &'static str,
    /// Ours, and theirs.
    rounds: [Vec<f64>; 2],
}

#[expect(clippy::disallowed_methods, reason = "the number of rounds is for people, who want more than a test needs")]
fn compare(pg_test_fsync: &Path) {
    let rounds = std::env::var("CORRAL_FLOOR_ROUNDS").map_or(1, |rounds| rounds.parse().expect("a number of rounds"));
    // Another test can slow the disk down for a whole round, but a mistake shows in every attempt.
    let (factor_max, attempts) = if rounds >= CLOSE.0 { (CLOSE.1, 1) } else { (FACTOR_MAX, 3) };
    let mut apart = Vec::new();
    for _ in 0..attempts {
        apart = measure(pg_test_fsync, rounds, factor_max);
        if apart.is_empty() {
            return;
        }
    }
    panic!("{apart:?} differ by more than a factor of {factor_max}");
}

/// Prints the comparison, and returns the programs whose results differ from ours by more than `factor_max`.
fn measure(pg_test_fsync: &Path, rounds: usize, factor_max: f64) -> Vec<&'static str> {
    let row = |what, other| Row { what, other, rounds: Default::default() };
    let mut rows = [
        row("4 KiB, direct, dsync", "fio --sync=dsync"),
        row("4 KiB, fdatasync", "fio --fdatasync=1"),
        row("8 KiB, fdatasync (mean)", "pg_test_fsync"),
    ];
    let dir = temp_dir();
    // A write is faster on the processor that takes the disk's interrupts, so all programs get the same one.
    let (allowed, mut one) = (sched_getaffinity(None).unwrap(), CpuSet::new());
    one.set((0..CpuSet::MAX_CPU).rfind(|cpu| allowed.is_set(*cpu)).unwrap());
    sched_setaffinity(None, &one).unwrap();
    for _ in 0..rounds {
        let floor = probe(dir.path(), &["--quick"]);
        let cell = |mode: &str| {
            let cells = floor["cells"].as_array().unwrap();
            let found = cells.iter().find(|cell| cell["mode"] == mode && cell["state"] == "zeroed");
            found.map(|cell| cell["p50_us"].as_f64().unwrap())
        };
        // Without io_uring, there is no direct write.
        if let Some(us) = cell("uring-direct/dsync") {
            let theirs = fio(dir.path(), &["--ioengine=io_uring", "--direct=1", "--sync=dsync"]);
            rows[0].add(us, theirs);
        }
        rows[1].add(cell("pwrite/fdatasync").unwrap(), fio(dir.path(), &["--ioengine=psync", "--fdatasync=1"]));
        let postgres = probe(dir.path(), &["--quick", "--for", "postgres"]);
        rows[2].add(postgres["mean_us"].as_f64().unwrap(), test_fsync(pg_test_fsync, dir.path()));
    }
    sched_setaffinity(None, &allowed).unwrap();
    println!(
        "\n| µs, medians of {rounds} | corral-bench probe | the other program | ratio (95 %) |\n|---|---:|---:|---:|"
    );
    let mut apart = Vec::new();
    for Row { what, other, rounds } in rows.into_iter().filter(|row| !row.rounds[0].is_empty()) {
        // Round by round, because the disk drifts.
        let [low, ratio, high] = median(rounds[0].iter().zip(&rounds[1]).map(|(ours, theirs)| ours / theirs).collect());
        let [[_, ours, _], [_, theirs, _]] = rounds.map(median);
        println!("| {what}; {other} | {ours:.1} | {theirs:.1} | {ratio:.2} ({low:.2}–{high:.2}) |");
        apart.extend((low.max(1.0 / high) > factor_max).then_some(other));
    }
    apart
}

impl Row {
    fn add(&mut self, ours: f64, theirs: f64) {
        self.rounds[0].push(ours);
        self.rounds[1].push(theirs);
    }
}

/// The median, between the ends of its 95 % interval. Those of n values are about √n ranks away from it.
fn median(mut values: Vec<f64>) -> [f64; 3] {
    values.sort_by(f64::total_cmp);
    let middle = values.len() / 2;
    let outside = middle.saturating_sub(values.len().isqrt());
    [outside, middle, values.len() - 1 - outside].map(|rank| values[rank])
}

/// The report of `corral-bench probe`. Its exit code may be that of a slow disk.
fn probe(dir: &Path, arguments: &[&str]) -> Value {
    let mut command = Command::new(env!("CARGO_BIN_EXE_corral-bench"));
    let output = command.arg("probe").arg(dir).args(arguments).args(["--json", "-"]).output().unwrap();
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{arguments:?}: {output:?}"))
}

/// Writes 4 KiB again and again to blocks that were written before. Returns the median until they are durable.
fn fio(dir: &Path, arguments: &[&str]) -> f64 {
    let mut command = Command::new("fio");
    command.current_dir(dir).args(["--name=floor", "--rw=write", "--bs=4k", "--size=32m", "--overwrite=1"]);
    command.args(["--time_based", "--runtime=1", "--lat_percentiles=1", "--output-format=json"]).args(arguments);
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    // Notes may stand before the report.
    let text = String::from_utf8(output.stdout).unwrap();
    let report: Value = serde_json::from_str(&text[text.find('{').unwrap()..]).unwrap();
    let job = &report["jobs"][0];
    let p50 = |part: &str| job[part]["lat_ns"]["percentile"]["50.000000"].as_f64().unwrap_or(0.0) / 1e3;
    assert!(p50("write") > 0.0, "{job:#}");
    fs::remove_file(dir.join("floor.0.0")).unwrap();
    // With `fdatasync`, the sync is counted by itself.
    p50("write") + p50("sync")
}

/// The mean time of 8 KiB with `fdatasync`. The program is stopped then: its other tests would take many seconds.
fn test_fsync(program: &Path, dir: &Path) -> f64 {
    let mut command = Command::new(program);
    command.current_dir(dir).args(["-s", "1"]).stdout(Stdio::piped());
    let mut process = command.spawn().unwrap();
    let mut lines = BufReader::new(process.stdout.take().unwrap()).lines();
    let line = lines.find_map(|line| line.ok().filter(|line| line.trim_start().starts_with("fdatasync ")));
    let _ = process.kill();
    let _ = process.wait();
    // For example `fdatasync  9876.543 ops/sec  101 usecs/op`.
    let line = line.expect("it tests fdatasync");
    let per_s: f64 = line.split_whitespace().nth(1).and_then(|it| it.parse().ok()).unwrap_or_else(|| panic!("{line}"));
    1e6 / per_s
}
