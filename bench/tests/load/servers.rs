//! Loads on real servers: all workloads, the nodes of a run, and what the servers tell.

use crate::own_certificate::certify;
use crate::stub::Stub;
use crate::{load_at, measure, text, wait_for, with_retries};
use corral_engine::disk::filesystem::FileSystem;
use corral_net::client::{BlockingClient, Session};
use corral_proto::Request;
use corral_proto::request::PathWatch;
use corral_proto::response::Response;
use corral_server::process::embedded::{Embedded, EmbeddedOptions};
use serde_json::Value;
use std::process::Command;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// The setting for tests that wait for a session timeout.
pub(crate) const SHORT_SESSIONS: &str = "maxSessionTimeout=3000";

/// A server that does not wait for the disk, and whose sessions survive a pause of the machine.
pub(crate) fn server(settings: &[&str]) -> (Embedded, TempDir) {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let defaults = ["tickTime=100", "maxSessionTimeout=30000", "forceSync=no", "preAllocSize=1024"];
    let settings = defaults.iter().chain(settings).map(|setting| (*setting).to_owned()).collect();
    (Embedded::start(&EmbeddedOptions { dir: dir.path().to_owned(), settings }).unwrap(), dir)
}

pub(crate) fn children(server: &Embedded, path: &str) -> Vec<String> {
    let session = Session::new(Duration::from_secs(30));
    let mut client = BlockingClient::connect(server.address(), session, Duration::from_secs(20)).unwrap();
    let names = match client.request(&Request::GetChildren(PathWatch { path, watch: false })) {
        Ok(Response::Children(names)) => names.iter().map(str::to_owned).collect(),
        _ => Vec::new(),
    };
    client.close().unwrap();
    names
}

#[test]
fn runs_with_the_same_root_leave_each_other_alone() {
    let (server, _dir) = server(&[SHORT_SESSIONS]);
    let hosts = [server.address()];
    let mut killed = load_at(&hosts, "--root /a/b --duration 10m").spawn().unwrap();
    let left = wait_for(|| children(&server, "/a/b").into_iter().find(|name| name.starts_with("run-")));
    wait_for(|| (children(&server, &format!("/a/b/{left}/00000")).len() == 10).then_some(()));
    killed.kill().unwrap();
    killed.wait().unwrap();
    wait_for(|| (children(&server, "/a/b").len() == 1).then_some(()));

    let runs = ["set", "create"].map(|workload| {
        let arguments = format!("--root /a/b --duration 500ms --connections 4 --workload {workload} --json -");
        load_at(&hosts, &arguments).spawn().unwrap()
    });
    for run in runs {
        let output = run.wait_with_output().unwrap();
        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!((&report["errors"]["total"], output.status.code() == Some(1)), (&0.into(), false), "{report:#}");
        let named = format!("WARNING: /a/b/{left} is left from ");
        assert!(text(&output.stderr).contains(&named), "{}", text(&output.stderr));
    }
    assert_eq!(children(&server, "/a/b"), [&*left], "each run has removed its own nodes only");
    let output = load_at(&hosts, "--root /a/b --clean").output().unwrap();
    let stdout = text(&output.stdout);
    // Ten keys, their parent, and the run's node.
    assert!(stdout.starts_with(&format!("removed /a/b/{left} of ")) && stdout.ends_with(": 12 nodes\n"), "{stdout}");
    assert_eq!(children(&server, "/"), ["zookeeper"], "the root and its parent were created by runs");
    server.stop().unwrap();
}

#[test]
fn events_in_the_server_are_reported_on_request() {
    let (server, _dir) = server(&["snapCount=20"]);
    let arguments = "--duration 2s --connections 2 --interval 200ms --events --json -";
    let output = load_at(&[server.address()], arguments).output().unwrap();
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    let events = report["events"].as_array().unwrap();
    assert!(events.iter().any(|event| event["what"] == "snapshot"), "{report:#}");
    assert!(text(&output.stderr).contains("snapshot on "), "{}", text(&output.stderr));
    server.stop().unwrap();
}

#[test]
fn servers_are_not_asked_during_the_measured_time() {
    with_retries(|| {
        let stubs = [Stub::start(&[]), Stub::start(&[])];
        let (_, report, _) = measure(&[&stubs[0], &stubs[1]], "--duration 500ms --connections 4");
        assert_eq!(report["servers"].as_array().unwrap().len(), 2);
        for stub in &stubs {
            let words = stub.words();
            let inside = |at: &Option<Duration>| at.is_some_and(|at| at < Duration::from_millis(440));
            assert!(!words.iter().any(|(_, at)| inside(at)), "{words:?}");
            for word in ["mntr", "hist", "slow"] {
                assert_eq!(words.iter().filter(|(name, _)| name == word).count(), 2, "{words:?}");
            }
        }
    });
}

#[test]
fn the_stages_of_the_server_leave_the_warm_up_out() {
    with_retries(|| {
        let stub = Stub::start(&[]);
        let (_, report, table) = measure(&[&stub], "--warmup 600ms --duration 600ms --rate 500 --connections 2");
        let stage = &report["servers"][0]["stages"][0];
        assert_eq!((&stage["name"], &report["requests"]["due"]), (&"stage_log".into(), &300.into()), "{table}");
        let count = stage["count"].as_u64().unwrap();
        assert!((270..=360).contains(&count), "300 writes were due, and {count} are in the stages of the server");
    });
}

#[test]
fn every_workload_runs_without_errors() {
    let (server, _dir) = server(&[]);
    for (workload, operations) in [
        ("get", "get"),
        ("mixed --distribution zipf", "get set"),
        ("multi --multi-size 3 --value-size 10:9,500-900:1", "multi"),
        ("list", "list"),
        ("create", "create"),
        ("sequential", "create"),
        ("ephemeral --outstanding 3", "create delete"),
        ("watch", "create event"),
        ("watch --rate 200 --auth user:secret", "create event"),
    ] {
        let arguments = format!("--duration 300ms --connections 4 --json - --workload {workload}");
        let output = load_at(&[server.address()], &arguments).output().unwrap();
        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(
            (&report["errors"]["total"], &report["connection_errors"]["total"]),
            (&0.into(), &0.into()),
            "{report:#}"
        );
        let latencies = report["latency_by_operation_us"].as_object().unwrap();
        assert_eq!(latencies.keys().cloned().collect::<Vec<_>>().join(" "), operations);
        if operations == "create event" {
            let [created, events] = ["create", "event"].map(|name| latencies[name]["count"].as_u64().unwrap());
            assert_eq!((events, created > 0), (3 * created, true), "each of three connections gets every event");
        }
    }
    assert_eq!(children(&server, "/"), ["zookeeper"]);
    server.stop().unwrap();
}

#[test]
fn idle_connections_stay_alive() {
    // The client asks for 30 s, and the server grants 3 s. Each connection is idle for 4 s between its requests.
    let (server, _dir) = server(&[SHORT_SESSIONS]);
    let arguments = "--duration 2m --rate 1 --connections 4 --json -";
    let run = load_at(&[server.address()], arguments).spawn().unwrap();
    let nodes = || children(&server, "/corral-bench");
    wait_for(|| nodes().iter().any(|name| name.starts_with("run-")).then(Instant::now));
    let begin = Instant::now();
    let later = wait_for(|| Some(nodes()).filter(|_| begin.elapsed() > Duration::from_secs(5)));
    assert!(Command::new("sh").args(["-c", &format!("kill -INT {}", run.id())]).status().unwrap().success());
    assert!(later.iter().any(|name| name.starts_with("lock-")), "the run's lock lives as long as the run: {later:?}");
    let output = run.wait_with_output().unwrap();
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!((&report["reconnects"], &report["connection_errors"]["total"]), (&0.into(), &0.into()), "{report:#}");
    server.stop().unwrap();
}

#[test]
fn a_load_may_use_tls() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let (settings, file) = certify(dir.path());
    let (server, _dir) = server(&settings.iter().map(String::as_str).collect::<Vec<_>>());
    let arguments = format!("--workload mixed --duration 300ms --json - --client-configuration {}", file.display());
    let output = load_at(&[server.secure_address().unwrap()], &arguments).output().unwrap();
    let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{}", text(&output.stderr)));
    assert_eq!(report["errors"]["total"], 0, "{report:#}");
    // Without the file, the client is told what is missing.
    let output = load_at(&[server.secure_address().unwrap()], "--duration 300ms").output().unwrap();
    assert!(text(&output.stderr).contains("the server requires TLS on this port"), "{}", text(&output.stderr));
}

#[test]
fn the_report_has_the_host_and_disk_of_the_server_or_says_how_to_get_them() {
    let run = |whitelist: &str| {
        let (server, dir) = server(&[&format!("4lw.commands.whitelist={whitelist}")]);
        let page = dir.path().join("page.html");
        let output = load_at(&[server.address()], "--duration 200ms --json - --html").arg(&page).output().unwrap();
        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        (report["servers"][0]["environment"].clone(), [text(&output.stderr), std::fs::read_to_string(page).unwrap()])
    };
    let (environment, shown) = run("*");
    let file_system = FileSystem::of(env!("CARGO_TARGET_TMPDIR").as_ref()).unwrap();
    assert_eq!(environment["host_name"], *rustix::system::uname().nodename().to_string_lossy());
    let log = format!("file system {}, device {}, write mode ", file_system.kind, file_system.device);
    assert!(environment["log_write_mode"].as_str().unwrap().ends_with("/none"), "{environment}");
    assert!(shown.iter().all(|text| text.contains(&log) && !text.contains("add envi")), "{}", shown[0]);

    let (environment, shown) = run("srvr");
    assert!(environment["host_name"].is_null() && environment["log_file_system"].is_null(), "{environment}");
    for advice in ["host, disk and settings (add envi,conf to 4lw.commands.whitelist)", "add mntr,slow,hist to 4lw"] {
        assert!(shown.iter().all(|text| text.contains(advice)), "{advice}: {}", shown[0]);
    }
}
