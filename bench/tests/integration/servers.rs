//! Loads on real servers: the nodes of a run, and what the servers tell.

use crate::{expire, page};
use corral_engine::disk::filesystem::FileSystem;
use corral_testkit::bench::{children, finish, interrupt, load_at, measure, outcome, server, text};
use corral_testkit::ensemble::Ensemble;
use corral_testkit::stub::Stub;
use corral_testkit::{Process, eventually, temp_root, wait_until};
use std::io::{BufRead, BufReader};

#[test]
fn runs_with_the_same_root_leave_each_other_alone() {
    let (server, _dir) = server(&[]);
    let hosts = [server.address];
    let mut killed = Process::spawn(&mut load_at(&hosts, "--root /a/b --duration 10m"));
    let left = eventually("the run has its node", || {
        children(&server, "/a/b").into_iter().find(|name| name.starts_with("run-"))
    });
    wait_until("the keys exist", || children(&server, &format!("/a/b/{left}/00000")).len() == 10);
    killed.kill().unwrap();
    killed.wait().unwrap();
    expire(&server, &format!("/a/b/{left}"));

    let runs = ["set", "create"].map(|workload| {
        let arguments = format!("--root /a/b --duration 500ms --connections 4 --workload {workload} --json -");
        Process::spawn(&mut load_at(&hosts, &arguments))
    });
    for run in runs {
        let (code, report, table) = outcome(&finish(run));
        assert_eq!((&report["errors"]["total"], code == Some(1)), (&0.into(), false), "{report:#}");
        assert!(table.contains(&format!("WARNING: /a/b/{left} is left from ")), "{table}");
    }
    assert_eq!(children(&server, "/a/b"), [&*left], "each run has removed its own nodes only");
    let output = load_at(&hosts, "--root /a/b --clean").output().unwrap();
    let stdout = text(&output.stdout);
    // Ten keys, their parent, and the run's node.
    assert!(stdout.starts_with(&format!("removed /a/b/{left} of ")), "{stdout}");
    assert!(stdout.ends_with(": 12 nodes\n"), "{stdout}");
    assert_eq!(children(&server, "/"), ["zookeeper"], "the root and its parent were created by runs");
}

#[test]
fn events_in_the_server_are_reported_on_request() {
    let (server, _dir) = server(&["snapCount=20"]);
    let arguments = "--duration 10m --rate 200 --connections 2 --interval 20ms --events --json -";
    let run = Process::spawn(&mut load_at(&[server.address], arguments));
    // Creating the keys causes at most two snapshots.
    wait_until("the load has caused snapshots", || server.metric("zk_cnt_snapshottime") >= 6.0);
    let (_, report, table) = outcome(&interrupt(run));
    let events = report["events"].as_array().unwrap();
    assert!(events.iter().any(|event| event["what"] == "snapshot"), "{report:#}");
    assert!(table.contains("snapshot on "), "{table}");
}

#[test]
fn the_metrics_of_each_server_are_read_twice() {
    let stubs = [Stub::start(&[]), Stub::start(&[])];
    let (_, report, _) = measure(&[&stubs[0], &stubs[1]], "--duration 100ms --interval 10ms --connections 4");
    assert_eq!(report["servers"].as_array().unwrap().len(), 2);
    for words in stubs.iter().map(Stub::words) {
        let counts = ["mntr", "hist", "slow"].map(|word| words.iter().filter(|(name, _)| name == word).count());
        assert_eq!(counts, [2; 3], "{words:?}");
    }
}

#[test]
fn the_requests_of_the_warm_up_are_sent_but_not_counted() {
    let stub = Stub::start(&[]);
    let (_, report, table) = measure(&[&stub], "--warmup 200ms --duration 100ms --rate 500 --connections 2");
    assert_eq!((stub.writes(), &report["requests"]["due"]), (150, &50.into()), "{table}");
}

#[test]
fn the_report_has_the_host_and_disk_of_the_server_or_says_how_to_get_them() {
    let run = |whitelist: &str| {
        let (server, dir) = server(&[&format!("4lw.commands.whitelist={whitelist}")]);
        let file = dir.path().join("page.html");
        let output = load_at(&[server.address], "--duration 10ms --json -").arg("--html").arg(&file).output().unwrap();
        let (_, report, table) = outcome(&output);
        assert!(std::fs::read_to_string(file).unwrap().contains(&server.address.to_string()));
        (report["servers"][0]["environment"].clone(), [table, page(&report)])
    };
    let (environment, shown) = run("*");
    let file_system = FileSystem::of(&temp_root()).unwrap();
    assert_eq!(environment["host_name"], *rustix::system::uname().nodename().to_string_lossy());
    let log = format!("file system {}, device {}, write mode ", file_system.kind, file_system.device);
    assert!(environment["log_write_mode"].as_str().unwrap().ends_with("/none"), "{environment}");
    assert!(shown.iter().all(|text| text.contains(&log) && !text.contains("add envi")), "{}", shown[0]);

    let (environment, shown) = run("srvr");
    assert!(environment["host_name"].is_null(), "{environment}");
    assert!(environment["log_file_system"].is_null(), "{environment}");
    for advice in ["host, disk and settings (add envi,conf to 4lw.commands.whitelist)", "add mntr,slow,hist to 4lw"] {
        assert!(shown.iter().all(|text| text.contains(advice)), "{advice}: {}", shown[0]);
    }
}

#[test]
fn a_sweep_whose_server_dies_reports_the_steps_so_far() {
    let (server, _dir) = server(&[]);
    let mut sweep = Process::spawn(&mut load_at(
        &[server.address],
        "--sweep --p99 10s --rate 64 --duration 300ms --session-timeout 5s --json -",
    ));
    let mut lines = BufReader::new(sweep.stderr.take().unwrap()).lines().map(Result::unwrap);
    lines.find(|line| line.contains("64 requests/s")).unwrap();
    server.kill();
    let (code, report, _) = outcome(&finish(sweep));
    assert!(code == Some(3), "{report}");
    assert!(report["points"][0]["asked_per_s"] == 64.0, "{report}");
    assert!(report["incomplete"].is_string(), "{report}");
    assert!(report["warnings"].to_string().contains("remove it with `corral-bench load --clean"), "{report}");
}

#[test]
fn a_load_needs_no_ephemeral_node() {
    let ensemble = Ensemble::started(2, 0, "localSessionsEnabled=true");
    let (_, report, table) = outcome(&load_at(&[ensemble.address(1)], "--duration 200ms --json -").output().unwrap());
    assert!(report["errors"]["total"] == 0, "{table}");
    assert!(table.contains("localSessionsUpgradingEnabled"), "{table}");
}
