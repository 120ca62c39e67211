//! What the load generator reports about a server that fails at known requests.
//!
//! **Not here**: latencies and rates under these faults (`src/commands/load/tests.rs`, `tests/timing`).

use crate::{assert_contains, assert_exit, run_in};
use corral_proto::ErrorCode;
use corral_testkit::bench::{load, measure, outcome, problems};
use corral_testkit::output::{Run, run};
use corral_testkit::stub::{Fault, Stub};
use serde_json::json;
use std::fs;
use std::process::Command;

#[test]
fn unanswered_and_unsent_requests_are_in_the_histogram() {
    let stub = Stub::by_request(|nth| (nth >= 120).then_some(Fault::BlackHole));
    let (_, report, table) = measure(&[&stub], "--duration 100ms --rate 2000 --connections 1 --outstanding 50");
    let requests = json!({"due": 200, "answered": 120, "refused": 0, "lost": 0, "unanswered": 50, "unsent": 30});
    assert_eq!((&report["requests"], &report["latency_us"]["count"]), (&requests, &200.into()), "{table}");
    assert!(report["latency_us"]["p99"].as_f64() > Some(5e6), "they have waited for seconds: {table}");
    assert!(table.contains("50 never answered"), "{table}");
    assert!(problems(&report).contains(&"missed_rate"), "{table}");
}

#[test]
fn a_lost_connection_is_replaced_and_its_request_is_counted() {
    let stub = Stub::by_request(|nth| [5, 10].contains(&nth).then_some(Fault::Down));
    let (_, report, table) = measure(&[&stub], "--duration 100ms --rate 200 --connections 2 --outstanding 1");
    let requests = json!({"due": 20, "answered": 18, "refused": 0, "lost": 2, "unanswered": 0, "unsent": 0});
    assert_eq!((&report["requests"], &report["latency_us"]["count"]), (&requests, &18.into()), "{table}");
    assert_eq!((&report["errors"]["by_kind"], &report["reconnects"]), (&json!({"connection_loss": 2}), &2.into()));
}

#[test]
fn lost_connections_are_attributed_to_their_server_and_fail_a_condition() {
    let healthy = Stub::start(&[]);
    let faulty = Stub::by_request(|nth| (nth == 5).then_some(Fault::Down));
    let arguments = "--duration 100ms --rate 400 --connections 2 --outstanding 1 --fail-if reconnects>0 --json -";
    let output = run(&mut load(&[&healthy, &faulty], arguments));
    assert_eq!(output.code, Some(1), "{output:?}");
    assert_contains(&output.err, &["reconnects was 1 (limit 0)", "1 lost; failures: 1"]);

    let mut report: serde_json::Value = serde_json::from_str(&output.out).unwrap();
    assert_eq!(report["by_server"][0]["reconnects"], 0);
    assert_eq!(report["by_server"][1]["reconnects"], 1);

    // Earlier releases did not save the figure for each server.
    let unknown_cells = |report: &serde_json::Value| crate::page(report).matches(">unknown<").count();
    let before = unknown_cells(&report);
    report["by_server"][1].as_object_mut().unwrap().remove("reconnects");
    assert_eq!(unknown_cells(&report), before + 1);
}

#[test]
fn refused_requests_do_not_improve_the_latency() {
    let stub = Stub::by_request(|nth| (nth >= 90).then_some(Fault::Refuse(ErrorCode::NoAuth)));
    let (code, report, table) = measure(&[&stub], "--duration 100ms --rate 3000 --connections 2");
    let requests = &report["requests"];
    let [due, answered, refused] = ["due", "answered", "refused"].map(|name| requests[name].as_u64().unwrap());
    assert_eq!((due, answered, refused), (300, 90, 210), "{requests}");
    assert_eq!(
        (&report["latency_us"]["count"], &report["latency_of_refused_us"]["count"]),
        (&answered.into(), &refused.into())
    );
    assert_eq!(report["errors"]["by_kind"]["no_auth"], refused);
    assert!(code == Some(4), "{table}");
    assert!(problems(&report).contains(&"errors"), "{table}");
}

#[test]
fn errors_are_attributed_to_their_server_and_fail_a_condition() {
    let healthy = Stub::start(&[]);
    let faulty = Stub::by_request(|nth| (nth >= 40).then_some(Fault::Refuse(ErrorCode::NoAuth)));
    let arguments = "--duration 100ms --rate 1000 --connections 2 --fail-if errors>0.1% --json -";
    let output = run(&mut load(&[&healthy, &faulty], arguments));
    assert_eq!(output.code, Some(1), "{output:?}");
    let named = format!("{} had 10 failed requests", faulty.address);
    assert_contains(&output.err, &["errors was 10 % (limit 0.1 %)", &named]);

    let report: serde_json::Value = serde_json::from_str(&output.out).unwrap();
    assert_eq!(report["by_server"][0]["requests"], 50);
    assert_eq!(report["by_server"][0]["errors"], 0);
    assert!(crate::page(&report).contains("Results by server"));
}

#[test]
fn a_member_that_freezes_while_its_clients_are_idle_is_named() {
    // Its only request starts the stall, and is still answered.
    let frozen = Stub::start(&[(0, 3500, Fault::Stall)]);
    let healthy = Stub::start(&[]);
    let (_, report, table) = measure(&[&frozen, &healthy], "--duration 3s --rate 0.5 --connections 2");

    assert_eq!(report["by_server"][0]["requests"], 1, "{table}");
    assert!(table.contains(&format!("{} did not reply for", frozen.address)), "{table}");
    assert!(!table.contains(&format!("{} did not reply for", healthy.address)), "{table}");
}

#[test]
fn a_member_that_is_down_keeps_a_comparison_from_passing() {
    let members = [Stub::start(&[]), Stub::start(&[])];
    let (_, mut report, _) = measure(&[&members[0], &members[1]], "--duration 500ms --rate 100 --connections 2");
    report["problems"] = json!([]);

    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("before.json"), report.to_string()).unwrap();
    report["command"] = json!("another run");

    for (is_down, code) in [(false, 0), (true, 3)] {
        report["by_server"][1]["down_at_end"] = json!(is_down);
        fs::write(dir.path().join("after.json"), report.to_string()).unwrap();

        assert_exit(run_in(&dir, "compare --fail-if errors>1% before.json after.json"), code, &[]);
    }
}

#[test]
fn connections_are_limited_by_the_hard_limit_of_open_files_only() {
    let stub = Stub::start(&[]);
    let limited = |limit: &str| {
        let load = load(&[&stub], "--connections 150 --duration 100ms --rate 1500 --json -");
        let program = [load.get_program()].into_iter().chain(load.get_args());
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("ulimit {limit} && exec \"$0\" \"$@\"")]).args(program).output().unwrap()
    };
    let (_, report, table) = outcome(&limited("-Sn 120"));
    assert_eq!(report["requests"]["answered"], 150, "each connection sends one request: {table}");
    let stderr = Run::from(limited("-n 120")).expect_code(1).err;
    assert!(stderr.contains("only 56 connections are possible"), "{stderr}");
}
