//! Runs `corral-bench disks` as users do: with real server processes on real directories, also when it is
//! interrupted or killed.

#![expect(clippy::disallowed_methods, reason = "waits need a time limit")]

use serde_json::Value;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;

const TIMEOUT: Duration = Duration::from_secs(60);
const TINY: [&str; 7] = ["--duration", "200ms", "--warmup", "10ms", "--load", "1x1,4x8", "--no-html"];

fn disks(dir: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_corral-bench"));
    command.current_dir(dir).arg("disks").args(arguments).stderr(Stdio::piped()).stdout(Stdio::piped());
    command
}

fn temp_dir() -> TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

fn left_in(dir: &Path) -> Vec<String> {
    fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

fn text(output: &Output) -> (String, String) {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    (text(&output.stdout), text(&output.stderr))
}

/// How the command lines of servers differ from those of other programs.
const CORRAL: &str = "\0serve\0";
const APACHE: &str = "QuorumPeerMain";
const DEBIANS_JARS: &str = "/usr/share/java";

fn has_apaches_server() -> bool {
    let java = Command::new("java").arg("-version").output();
    prerequisite("Java and Debian's zookeeper", java.is_ok() && Path::new(DEBIANS_JARS).join("zookeeper.jar").exists())
}

/// Returns `is_there`. With `CORRAL_TEST_STRICT`, a missing prerequisite fails the test instead.
fn prerequisite(what: &str, is_there: bool) -> bool {
    assert!(is_there || std::env::var_os("CORRAL_TEST_STRICT").is_none(), "a prerequisite is missing: {what}");
    is_there
}

/// Number of running servers with directories below `dir`.
fn servers_below(dir: &Path, kind: &str) -> usize {
    let below = dir.display().to_string();
    let processes = fs::read_dir("/proc").unwrap().flatten();
    let commands = processes.filter_map(|process| fs::read_to_string(process.path().join("cmdline")).ok());
    commands.filter(|command| command.contains(kind) && command.contains(&below)).count()
}

fn eventually(what: &str, mut check: impl FnMut() -> bool) {
    let until = Instant::now() + TIMEOUT;
    while !check() {
        assert!(Instant::now() < until, "timed out waiting for {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Runs a comparison that measures something. Returns its full text and its JSON.
fn compare(dir: &Path, arguments: &[&str]) -> (String, Value) {
    summarize(dir, &[arguments, &["--verbose"]].concat())
}

/// The same with the default output.
fn summarize(dir: &Path, arguments: &[&str]) -> (String, Value) {
    let json = dir.join("report.json");
    let output = disks(dir, &[&TINY[..], arguments, &["--json", json.to_str().unwrap()]].concat()).output().unwrap();
    let (table, stderr) = text(&output);
    assert!(output.status.success(), "{table}{stderr}");
    let report = serde_json::from_str(&fs::read_to_string(&json).unwrap()).unwrap();
    fs::remove_file(json).unwrap();
    (table, report)
}

fn list<'a>(report: &'a Value, name: &str) -> &'a [Value] {
    report[name].as_array().unwrap()
}

#[test]
fn every_combination_is_measured_or_reported_as_failed_and_nothing_is_left() {
    let (logs, data) = (temp_dir(), temp_dir());
    // The second port is in use, so the cells with it fail and the others do not.
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let ports = format!("clientPort=0,{}", taken.local_addr().unwrap().port());
    let (log_dir, data_dir) = (logs.path().to_str().unwrap(), data.path().to_str().unwrap());
    let axes = ["--log-dir", log_dir, "--data-dir", data_dir, "--log-io", "pwrite", "--log-sync", "fdatasync,none"];
    let (table, report) = compare(data.path(), &[&axes[..], &["--rounds", "2", "-o", &ports]].concat());
    assert_eq!((list(&report, "cells").len(), list(&report, "tables").len()), (4, 2));
    let failures = list(&report, "failures");
    assert_eq!(failures.len(), 2, "{failures:?}");
    assert!(failures.iter().all(|failure| failure["why"].as_str().unwrap().contains("in use")), "{failures:?}");
    let single = &report["tables"][0];
    let winner = &report["cells"][single["winner"].as_u64().unwrap() as usize];
    assert!(winner["why_not_durable"].is_null() && winner["settings"][1] == "log.sync=fdatasync", "{winner}");
    let row = list(single, "rows").iter().find(|row| row["cell"] == single["winner"]).unwrap();
    assert_eq!(list(&row["rounds"], "p50_us").len(), 2);
    assert!(row["to_floor"].as_f64().unwrap() > 0.0);
    let (all, log) = (row["p50_us"].as_f64().unwrap(), row["log_p50_us"].as_f64().unwrap());
    assert!(0.0 < log && log <= all, "the log's time is a part of the client's latency: {row}");
    for part in ["\n  pwrite/fdatasync", "! pwrite/none", "failed ", "\nresult     4x8: "] {
        assert!(table.contains(part), "{part} is not in\n{table}");
    }
    assert_eq!((left_in(logs.path()).len(), left_in(data.path()).len()), (0, 0));
}

#[test]
fn a_matrix_file_defines_scenes_and_cells() {
    let dir = temp_dir();
    let matrix = "log.io = 'auto'\nlog.sync = 'auto'\nnodes = [0, 3000]\nnoise = ['writer']\nrounds = 9\n";
    fs::write(dir.path().join("matrix.toml"), matrix).unwrap();
    let (table, report) = compare(dir.path(), &["--matrix", "matrix.toml", "--rounds", "1", "--load", "1x1"]);
    assert_eq!((list(&report, "tables").len(), &report["parameters"]["rounds"]), (2 * 2, &1.into()));
    let picked = report["cells"][0]["picked"].as_str().unwrap();
    assert!(table.contains(&format!("auto/auto ({picked})")), "{table}");
    assert!(table.contains("\n1x1, 3,000 nodes, with a background writer"), "{table}");
    assert_eq!(left_in(dir.path()), ["matrix.toml"]);
}

#[test]
fn the_production_mix_runs_on_the_deep_tree() {
    let dir = temp_dir();
    let arguments = "--log-io pwrite --log-sync dsync --workload production --nodes 2000 --rounds 1 --load 100/s";
    let (table, report) = compare(dir.path(), &arguments.split(' ').collect::<Vec<_>>());
    assert!(table.contains("production mix, with values of 47 bytes on a deep tree; "), "{table}");
    assert_eq!(
        (&report["parameters"]["tree"], &report["parameters"]["workload"]),
        (&"deep".into(), &"production".into())
    );
    assert_eq!(list(&report, "tables").len(), 3);
    for measured in list(&report, "tables") {
        let row = &measured["rows"][0];
        assert!(measured["nodes"] == 2000 && row["errors"] == 0 && row["writes"].as_u64() > Some(0), "{table}");
    }
    // The open loop sends 500 requests per second, and only the multis among them are counted.
    assert!(report["tables"][2]["rows"][0]["ops_per_s"].as_f64().unwrap() < 300.0, "{table}");
    fs::write(dir.path().join("deep.json"), report.to_string()).unwrap();
    let mut page = Command::new(env!("CARGO_BIN_EXE_corral-bench"));
    let output = page.current_dir(dir.path()).args(["report", "deep.json", "--html", "deep.html"]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(fs::read_to_string(dir.path().join("deep.html")).unwrap().contains("on a deep tree"));
}

#[test]
fn snapshots_disturb_on_request() {
    let dir = temp_dir();
    let arguments = ["--log-io", "pwrite", "--log-sync", "dsync", "--nodes", "5000", "--noise", "snapshots"];
    let (table, _) = compare(dir.path(), &[&arguments[..], &["--rounds", "1"]].concat());
    assert!(table.contains("\nresult     4x8, 5,000 nodes, during snapshots: pwrite/dsync"), "{table}");
}

#[test]
fn a_disk_that_fills_up_is_a_scene() {
    let dir = temp_dir();
    // The mount ends with the process that made it.
    let script = "truncate -s 3G image && mkfs.ext4 -q image && mkdir disk && mount -o loop image disk && exec \"$@\"";
    let own_mounts = |program: &[&str]| {
        let mut command = Command::new("unshare");
        command.args(["--mount", "--propagation", "private", "sh", "-c", script, "sh"]).args(program);
        command.current_dir(dir.path());
        command
    };
    let is_installed = |program: &str| prerequisite(program, Command::new(program).arg("-V").output().is_ok());
    if !["mkfs.ext4", "unshare", "mount"].into_iter().all(is_installed) {
        return;
    }
    // No installer can provide loop devices or the right to mount.
    if !own_mounts(&["true"]).output().is_ok_and(|output| output.status.success()) {
        return;
    }
    fs::remove_dir(dir.path().join("disk")).unwrap();
    let bench = [env!("CARGO_BIN_EXE_corral-bench"), "disks", "--log-dir", "disk"];
    let arguments = ["--noise", "none,filler", "-v", "--log-io", "pwrite", "--log-sync", "dsync", "--rounds", "1"];
    let output = own_mounts(&[&bench[..], &TINY, &arguments].concat()).output().unwrap();
    let (table, stderr) = text(&output);
    assert!(table.contains("\nresult     1x1, on a disk that fills up: pwrite/dsync"), "{table}{stderr}");
}

#[test]
fn a_bad_directory_fails_its_cells_only() {
    let dir = temp_dir();
    fs::write(dir.path().join("file"), "").unwrap();
    fs::create_dir(dir.path().join("good")).unwrap();
    // A directory of the kernel accepts no files, even from root.
    let dirs = ["good", "missing", "file", "/proc"].iter().flat_map(|dir| ["--log-dir", dir]);
    let arguments: Vec<&str> = dirs.chain(["--log-io", "pwrite", "--log-sync", "dsync", "--rounds", "1"]).collect();
    let (table, report) = compare(dir.path(), &arguments);
    assert_eq!((list(&report, "failures").len(), list(&report["tables"][0], "rows").len()), (3, 1), "{table}");
    for why in ["cannot use missing: No such file", "file is not a directory", "cannot write to /proc: "] {
        assert!(
            table.lines().any(|line| line.starts_with("failed ") && line.contains(why)),
            "{why} is not in\n{table}"
        );
    }
    let output = disks(dir.path(), &["--log-dir", "missing"]).output().unwrap();
    let (table, stderr) = text(&output);
    assert_eq!((output.status.code(), &*table), (Some(1), ""), "{stderr}");
    assert!(stderr.lines().last().unwrap().contains("cannot use missing: No such file"), "{stderr}");
}

#[test]
fn a_setting_that_the_host_refuses_fails_its_cell() {
    let dir = temp_dir();
    let arguments = ["--log-io", "pwrite", "--log-sync", "dsync", "-o", "cpu.pin=off,1023", "--rounds", "1"];
    let (table, report) = compare(dir.path(), &arguments);
    assert_eq!((list(&report, "failures").len(), list(&report["tables"][0], "rows").len()), (1, 1), "{table}");
    assert!(table.contains("this host refuses cpu.pin=1023"), "{table}");
}

#[test]
fn a_directory_in_memory_never_wins() {
    let (dir, memory) = (temp_dir(), Path::new("/dev/shm"));
    if !fs::read_to_string("/proc/mounts").unwrap().contains(" /dev/shm tmpfs ") {
        return;
    }
    let dirs = ["--log-dir", dir.path().to_str().unwrap(), "--log-dir", memory.to_str().unwrap()];
    let modes = ["--log-io", "uring-direct,pwrite", "--log-sync", "fdatasync", "--rounds", "1"];
    let (table, report) = compare(dir.path(), &[&dirs[..], &modes].concat());
    let winner = report["tables"][0]["winner"].as_u64().unwrap() as usize;
    assert_eq!(report["cells"][winner]["log_dirs"][0], dirs[1], "{table}");
    assert!(table.contains("! pwrite/fdatasync in B") && table.contains("NOT DURABLE: tmpfs is in memory"), "{table}");
    let failed = table.lines().find(|line| line.starts_with("failed ")).unwrap();
    assert!(failed.contains("uring-direct/fdatasync in /dev/shm: ") && failed.contains("O_DIRECT"), "{failed}");
}

#[test]
fn an_ensemble_and_a_peer_that_does_not_start_are_in_the_report() {
    let dir = temp_dir();
    fs::create_dir(dir.path().join("empty")).unwrap();
    let peers = ["--peer", "ensemble=.", "--peer", "apache=empty", "--log-io", "pwrite", "--log-sync", "dsync"];
    let (table, report) = compare(dir.path(), &[&peers[..], &["--rounds", "1"]].concat());
    assert_eq!(list(&report["tables"][1], "rows").len(), 2, "{table}");
    assert!(
        table.contains("ensemble of 3 (") && table.contains("failed     ZooKeeper: no zookeeper-*.jar in empty"),
        "{table}"
    );
    assert_eq!(left_in(dir.path()), ["empty"]);
}

#[test]
fn apaches_server_is_measured_in_the_same_rounds() {
    if !has_apaches_server() {
        return;
    }
    let (dir, peer) = (temp_dir(), format!("apache={DEBIANS_JARS}"));
    let arguments = ["--peer", &peer, "--log-io", "pwrite", "--log-sync", "dsync", "--rounds", "1"];
    let (table, report) = summarize(dir.path(), &arguments);
    let headline = table.lines().next().unwrap();
    assert!(headline.starts_with("Corral is ") && headline.contains(" as ZooKeeper at 1x1 and "), "{table}");
    assert!(headline.ends_with(" times as fast at 4x8."), "{table}");
    let count = |name: &str| table.lines().filter(|line| line.get(2..).is_some_and(|it| it.starts_with(name))).count();
    assert_eq!([count("Corral  "), count("ZooKeeper  ")], [2, 2], "{table}");
    let rows = list(&report["tables"][0], "rows");
    assert!(rows.len() == 2 && rows.iter().all(|row| list(&row["rounds"], "p50_us").len() == 1), "{table}");
    assert!(left_in(dir.path()).is_empty());
}

#[test]
fn invalid_options_are_refused_before_anything_runs() {
    let dir = temp_dir();
    fs::write(dir.path().join("matrix.toml"), "log-dri = '.'").unwrap();
    for (arguments, word) in [
        (&["--log-io", "paper"][..], "uring-direct"),
        (&["-o", "clientPrt=1"], "clientPort"),
        (&["--load", "much"], "16x64"),
        (&["--matrix", "matrix.toml"], "log-dir"),
    ] {
        let output = disks(dir.path(), arguments).output().unwrap();
        let (_, stderr) = text(&output);
        assert_eq!(output.status.code(), Some(2), "{stderr}");
        let last = stderr.lines().last().unwrap();
        assert!(last.starts_with("corral-bench: ") && last.contains(word), "{stderr}");
    }
    assert_eq!(left_in(dir.path()), ["matrix.toml"]);
}

/// A long run whose first server is up. It is killed at the end of the test.
struct LongRun(Option<Child>);

impl LongRun {
    fn start(dir: &Path, kind: &str, arguments: &[&str]) -> LongRun {
        let log_dir = dir.to_str().unwrap();
        let run = disks(dir, &[&["--log-dir", log_dir, "--log-io", "pwrite"], arguments].concat()).spawn().unwrap();
        let run = LongRun(Some(run));
        eventually("a server", || servers_below(dir, kind) == 1);
        run
    }

    fn end(mut self) -> Output {
        self.0.take().unwrap().wait_with_output().unwrap()
    }
}

impl Drop for LongRun {
    fn drop(&mut self) {
        if let Some(mut run) = self.0.take() {
            let _ = run.kill();
            let _ = run.wait();
        }
    }
}

#[test]
fn an_interrupt_leaves_no_server_and_no_directory() {
    let dir = temp_dir();
    let run = LongRun::start(dir.path(), CORRAL, &["--duration", "10m"]);
    // Send two interrupts, as people do.
    for _ in 0..2 {
        let sent = Command::new("kill").args(["-INT", &run.0.as_ref().unwrap().id().to_string()]).status().unwrap();
        assert!(sent.success());
    }
    let output = run.end();
    let (table, stderr) = text(&output);
    assert_eq!(output.status.code(), Some(1), "{table}{stderr}");
    assert!(stderr.lines().last().unwrap().contains("interrupted"), "{stderr}");
    assert_eq!(servers_below(dir.path(), CORRAL), 0);
    assert!(left_in(dir.path()).is_empty(), "{:?}", left_in(dir.path()));
}

#[test]
fn an_interrupt_after_the_first_verdict_has_a_report() {
    let dir = temp_dir();
    let options = ["--log-io", "pwrite", "--duration", "50ms", "--warmup", "10ms", "--rounds", "1000", "--no-html"];
    let mut run = LongRun(Some(disks(dir.path(), &options).spawn().unwrap()));
    let run_now = run.0.as_mut().unwrap();
    let stderr = BufReader::new(run_now.stderr.take().unwrap());
    let mut verdicts = stderr.lines().map(Result::unwrap).filter(|line| line.contains(" is ahead with "));
    let first = verdicts.next().expect("a line when everything was measured once");
    assert!(first.contains(" s, 1x1: pwrite/"), "{first}");
    let sent = Command::new("kill").args(["-INT", &run_now.id().to_string()]).status().unwrap();
    assert!(sent.success());
    // Nobody may wait for a reader.
    verdicts.for_each(drop);
    let output = run.end();
    let (table, _) = text(&output);
    assert!(output.status.success() && table.contains("interrupted: some rounds are missing"), "{table}");
    assert!(table.lines().next().unwrap().contains(" at 1x1") && table.contains("\n* pwrite/"), "{table}");
    assert!(left_in(dir.path()).is_empty());
}

#[test]
fn a_steady_run_has_a_course_and_a_picture_of_it() {
    let dir = temp_dir();
    let page = dir.path().join("page.html");
    let arguments = ["--steady", "2s", "--warmup", "10ms", "--html", "page.html", "--json", "report.json", "-v"];
    let output = disks(dir.path(), &arguments).output().unwrap();
    let (table, stderr) = text(&output);
    assert!(output.status.success() && stderr.contains("this takes 2 s"), "{table}{stderr}");
    let report: Value = serde_json::from_str(&fs::read_to_string(dir.path().join("report.json")).unwrap()).unwrap();
    let [series] = list(&report, "courses") else { panic!("{report}") };
    assert!(list(series, "intervals").len() > 8 && !list(series, "phases").is_empty(), "{series}");
    assert_eq!((&series["load"], &report["parameters"]["rounds"]), (&"10x1".into(), &1.into()));
    let summary = series["summary"].as_str().unwrap();
    assert!(table.contains("\nover time  10x1, auto/auto (") && table.contains(summary), "{table}");
    assert!(fs::read_to_string(page).unwrap().contains(" over time</h2>"));
}

#[test]
fn a_killed_run_leaves_no_server() {
    let peer = format!("apache={DEBIANS_JARS}");
    let rounds: [&[&str]; 2] = [&["--duration", "10m"], &["--duration", "100ms", "--rounds", "1000", "--peer", &peer]];
    let is_full = std::env::var_os("CORRAL_TEST_FULL").is_some_and(|value| value == "1");
    for (kind, arguments) in [CORRAL, APACHE].into_iter().zip(rounds) {
        if kind == APACHE && !(is_full && has_apaches_server()) {
            continue;
        }
        let dir = temp_dir();
        let run = LongRun::start(dir.path(), kind, arguments);
        drop(run);
        eventually("the server to end by itself", || servers_below(dir.path(), kind) == 0);
    }
}
