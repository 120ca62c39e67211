//! Runs `corral-bench disks` as users do: with real server processes on real directories, also when it is
//! interrupted or killed.

use crate::{assert_contains, assert_exit, assert_refused, read_json, run_in};
use corral_engine::disk::filesystem::free_bytes;
use corral_engine::disk::{LogIo, WriteMode};
use corral_testkit::bench::{finish, servers_below};
use corral_testkit::disks::{TINY, compare, disks, is_durable, left_in, list};
use corral_testkit::output::{Run, run};
use corral_testkit::{Process, WAIT_MAX, eventually_within, signal, temp_dir, wait_until};
use serde_json::Value;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

/// How the command lines of servers differ from those of other programs.
const CORRAL: &str = "\0serve\0";

#[test]
fn a_matrix_file_defines_scenes_and_cells() {
    let dir = temp_dir();
    let matrix = "log.io = 'auto'\nlog.sync = 'auto'\nnodes = [0, 3000]\nnoise = ['writer']\nrounds = 9\n";
    fs::write(dir.path().join("matrix.toml"), matrix).unwrap();
    let (table, report) = compare(dir.path(), &["--matrix", "matrix.toml", "--rounds", "1"]);
    assert_eq!((list(&report, "tables").len(), &report["parameters"]["rounds"]), (2, &1.into()));
    let picked = report["cells"][0]["picked"].as_str().unwrap();
    assert!(table.contains(&format!("auto/auto ({picked})")), "{table}");
    assert!(table.contains("\n4 clients × 8, 3,000 nodes, with a background writer"), "{table}");
    assert_eq!(left_in(dir.path()), ["matrix.toml"]);
}

#[test]
fn the_floor_has_the_block_size_of_the_log() {
    let dir = temp_dir();
    let arguments = "--log-io pwrite --log-sync fdatasync -o log.blockBytes=512,1024 --rounds 1 --load 1x1";
    let (_, report) = compare(dir.path(), &arguments.split(' ').collect::<Vec<_>>());
    assert_eq!(report["places"][0]["floor"]["bytes"], 1024);

    let table = list(&report, "tables").iter().find(|table| table["load"] == "1x1").unwrap();
    for row in list(table, "rows") {
        assert_eq!(row["to_floor"].is_number(), row["cell"] == 1, "{row}");
    }
}

#[test]
fn the_production_mix_runs_on_the_deep_tree() {
    let dir = temp_dir();
    let arguments = "--log-io pwrite --log-sync dsync --workload production --nodes 2000 --rounds 1 --load 100/s";
    let (table, report) = compare(dir.path(), &arguments.split(' ').collect::<Vec<_>>());
    assert!(table.contains("production mix, with values of 47 bytes on a deep tree; "), "{table}");
    assert_eq!(report["parameters"]["tree"], "deep");
    assert_eq!(report["parameters"]["workload"], "production");
    assert_eq!(list(&report, "tables").len(), 2);
    for measured in list(&report, "tables") {
        let row = &measured["rows"][0];
        assert!(measured["nodes"] == 2000, "{table}");
        assert!(row["errors"] == 0, "{table}");
        assert!(row["writes"].as_u64() > Some(0), "{table}");
    }
    // The open loop sends 500 requests per second, and only the multis among them are counted.
    assert!(report["tables"][1]["rows"][0]["ops_per_s"].as_f64().unwrap() < 300.0, "{table}");
    fs::write(dir.path().join("deep.json"), report.to_string()).unwrap();
    assert_exit(run_in(&dir, "report deep.json --html deep.html"), 0, &[]);
    assert!(fs::read_to_string(dir.path().join("deep.html")).unwrap().contains("on a deep tree"));
}

#[test]
#[ignore = "only a durable disk gets a verdict; .ci/run runs it"]
fn on_a_disk_snapshots_of_a_tiny_tree_give_no_verdict() {
    let dir = temp_dir();
    let arguments = ["--log-io", "pwrite", "--log-sync", "dsync", "--nodes", "10", "--noise", "snapshots"];
    let (table, report) = compare(dir.path(), &[&arguments[..], &["--rounds", "1"]].concat());
    assert_contains(&table, &["\n4 clients × 8, 10 nodes, during snapshots", "There is no recommendation, because "]);
    assert!(report["advice"].is_null(), "{table}");
}

#[test]
fn an_unusable_directory_is_refused_before_anything_is_measured() {
    let dir = temp_dir();
    fs::write(dir.path().join("file"), "").unwrap();
    fs::create_dir(dir.path().join("good")).unwrap();

    // A directory of the kernel accepts no files, even from root.
    for (bad, why) in [
        ("--log-dir=missing", "cannot use missing: No such file"),
        ("--log-dir=file", "file is not a directory"),
        ("--log-dir=/proc", "cannot write to /proc: "),
        ("--peer=apache=good", "no zookeeper-*.jar in good"),
    ] {
        assert_refused(run_in(&dir, &format!("disks --log-dir good {bad}")), 1, why);
    }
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
    let dir = temp_dir();
    let memory = Path::new("/dev/shm");
    let mounts = fs::read_to_string("/proc/mounts").unwrap();
    assert!(mounts.contains(" /dev/shm tmpfs "), "this test needs a tmpfs at /dev/shm");
    let dirs = ["--log-dir", dir.path().to_str().unwrap(), "--log-dir", memory.to_str().unwrap()];

    // A container has too little space there for a server.
    if free_bytes(memory).unwrap().is_some_and(|free| free < 512 << 20) {
        assert_refused(run(&mut disks(dir.path(), &dirs)), 1, "/dev/shm has only ");
        return;
    }

    let modes = ["--log-io", "uring-direct,pwrite", "--log-sync", "fdatasync,dsync", "--rounds", "1"];
    let (table, report) = compare(dir.path(), &[&dirs[..], &modes].concat());
    let winner = report["tables"][0]["winner"].as_u64();
    let winning_dir = winner.map(|cell| report["cells"][cell as usize]["log_dirs"][0].as_str().unwrap());
    assert_eq!(winning_dir, is_durable(dir.path()).then_some(dirs[1]), "{table}");

    assert!(table.lines().any(|line| line.contains(" /dev/shm ") && line.ends_with("not durable")), "{table}");
    assert!(table.contains("NOT DURABLE: tmpfs is in memory"), "{table}");
    let missing = WriteMode::missing_feature(memory, LogIo::UringDirect).expect("tmpfs has no direct I/O");
    assert!(table.contains(&format!("skipped the modes that need {missing}")), "{table}");
    assert_eq!(report["failures"], serde_json::json!([]));
}

#[test]
fn an_ensemble_is_in_the_report() {
    let dir = temp_dir();
    let peers = ["--peer", "ensemble=.", "--log-io", "pwrite", "--log-sync", "dsync"];
    let (table, report) = compare(dir.path(), &[&peers[..], &["--rounds", "1"]].concat());
    assert_eq!(list(&report["tables"][0], "rows").len(), 2, "{table}");
    assert!(table.contains("ensemble of 3 ("), "{table}");
    assert_eq!(left_in(dir.path()), [""; 0]);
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
        assert_refused(run(&mut disks(dir.path(), arguments)), 2, word);
    }
    assert_eq!(left_in(dir.path()), ["matrix.toml"]);
}

#[test]
fn an_interrupt_leaves_no_server_and_no_directory_and_runs_the_teardown() {
    let dir = temp_dir();
    let matrix = format!("configuration = [{{ name = 'a', dir = {:?}, teardown = 'echo >> count' }}]", dir.path());
    fs::write(dir.path().join("matrix.toml"), matrix).unwrap();
    let run = Process::spawn(&mut disks(dir.path(), &["--matrix", "matrix.toml", "--duration", "10m"]));
    eventually_within(4 * WAIT_MAX, "a server runs", || (servers_below(dir.path(), CORRAL) == 1).then_some(()));
    // Send two interrupts, as people do.
    for _ in 0..2 {
        signal(run.id(), libc::SIGINT);
    }
    let stderr = Run::from(finish(run)).expect_code(1).err;
    assert!(stderr.lines().last().unwrap().contains("interrupted"), "{stderr}");
    assert_eq!(servers_below(dir.path(), CORRAL), 0);
    assert_eq!(fs::read_to_string(dir.path().join("count")).unwrap(), "\n\n", "after the trial and the interrupt");
    assert_eq!(left_in(dir.path()).len(), 2, "{:?}", left_in(dir.path()));
}

#[test]
#[ignore = "only a durable disk gets a verdict; .ci/run runs it"]
fn on_a_disk_an_interrupt_after_the_first_verdict_has_a_report() {
    let dir = temp_dir();
    let options = ["--log-io", "pwrite", "--duration", "200ms", "--warmup", "10ms", "--rounds", "1000", "--no-html"];
    let mut run = Process::spawn(&mut disks(dir.path(), &options));
    let stderr = BufReader::new(run.stderr.take().unwrap());
    let mut verdicts = stderr.lines().map(Result::unwrap).filter(|line| line.contains(" is ahead with "));
    let first = verdicts.next().expect("a line when everything was measured once");
    assert!(first.contains(" s, 1 client: pwrite/"), "{first}");
    signal(run.id(), libc::SIGINT);
    // Drain the pipe, so that the process does not block on it.
    for _ in verdicts {}
    let table = Run::from(finish(run)).expect_code(0).out;
    assert!(table.contains("interrupted: some rounds are missing (received SIGINT)"), "{table}");
    assert!(table.starts_with("This disk ("), "{table}");
    assert!(table.contains("\n1 client "), "{table}");
    assert!(left_in(dir.path()).is_empty());
}

#[test]
#[ignore = "slow; `.ci/full scale` runs it"]
fn a_steady_run_has_a_course_and_a_picture_of_it() {
    let dir = temp_dir();
    let page = dir.path().join("page.html");
    let arguments = ["--steady", "2s", "--warmup", "10ms", "--html", "page.html", "--json", "report.json", "-v"];
    let table = assert_exit(run(&mut disks(dir.path(), &arguments)), 0, &["this takes 2 s"]);
    let report = read_json(dir.path().join("report.json"));
    let [series] = list(&report, "courses") else { panic!("{report}") };
    assert!(list(series, "intervals").len() > 8, "{series}");
    assert!(!list(series, "phases").is_empty(), "{series}");
    assert_eq!((&series["load"], &report["parameters"]["rounds"]), (&"10x1".into(), &1.into()));
    assert_contains(&table, &["\nThe phases of auto/auto (", series["summary"].as_str().unwrap()]);
    assert!(fs::read_to_string(page).unwrap().contains(" over time<"));
}

#[test]
fn a_run_survives_a_hangup_under_nohup_and_its_report_survives_a_kill() {
    let dir = temp_dir();
    let mut nohup = Command::new("sh");
    nohup.args(["-c", "trap '' HUP; exec \"$0\" \"$@\"", env!("CARGO_BIN_EXE_corral-bench"), "disks"]).args(TINY);
    nohup.args("--log-io pwrite --log-sync dsync --rounds 1000 --json report.json".split(' ')).arg(dir.path());
    let run = Process::spawn(nohup.current_dir(dir.path()).stderr(Stdio::null()));
    let after = |rounds: u64| {
        eventually_within(4 * WAIT_MAX, "another round is saved", || {
            let report: Value = serde_json::from_slice(&fs::read(dir.path().join("report.json")).ok()?).ok()?;
            Some(report).filter(|report| report["parameters"]["rounds"].as_u64() > Some(rounds))
        })
    };
    let rounds = after(0)["parameters"]["rounds"].as_u64().unwrap();
    signal(run.id(), libc::SIGHUP);
    assert_eq!(after(rounds)["why_interrupted"], "the process was killed, or is still running");
    drop(run);
    wait_until("the server exits by itself", || servers_below(dir.path(), CORRAL) == 0);
}
