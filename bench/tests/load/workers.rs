//! Several load generators that share a load.

use crate::servers::{SHORT_SESSIONS, children, server};
use crate::{load_at, problems, text, wait_for};
use corral_server::process::embedded::Embedded;
use serde_json::Value;
use std::process::{Child, Output};

fn worker(server: &Embedded, arguments: &str) -> Child {
    let address = server.address();
    load_at(&[address], &format!("--coordinate {address} --json - {arguments}")).spawn().unwrap()
}

fn report(output: &Output) -> Value {
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{}", text(&output.stderr)))
}

#[test]
fn all_workers_report_the_result_of_all() {
    let (server, _dir) = server(&[]);
    let arguments = "--workers 3 --connections 7 --rate 300 --workload mixed --duration 1500ms --interval 500ms";
    let workers = [(); 3].map(|()| worker(&server, arguments));
    let reports = workers.map(|worker| report(&worker.wait_with_output().unwrap()));
    for own in &reports {
        assert_eq!(own["environment"]["workers"].as_array().unwrap().len(), 3);
        assert_eq!((&own["errors"]["total"], &own["requests"]["due"]), (&0.into(), &450.into()), "{own:#}");
        assert_eq!(own["generator"]["threads"], 3);
        for same in ["requests", "latency_us", "latency_by_operation_us", "intervals", "longest_silence_ms"] {
            assert_eq!(own[same], reports[0][same], "{same}");
        }
        let replies =
            own["intervals"].as_array().unwrap().iter().map(|it| it["ops_per_s"].as_f64().unwrap_or(0.0) / 2.0);
        assert!((replies.sum::<f64>() - own["ops"].as_f64().unwrap()).abs() < 1.0, "{own:#}");
    }
    assert_eq!(children(&server, "/"), ["zookeeper"]);
    server.stop().unwrap();
}

#[test]
fn workers_with_different_settings_refuse_to_run() {
    let (server, _dir) = server(&[]);
    let workers = ["100ms", "200ms"].map(|time| worker(&server, &format!("--workers 2 --duration {time}")));
    for worker in workers {
        let output = worker.wait_with_output().unwrap();
        let stderr = text(&output.stderr);
        assert!(stderr.contains("different settings: duration_s is 0."), "{stderr}");
        assert_eq!(output.status.code(), Some(1));
    }
    server.stop().unwrap();
}

#[test]
fn a_missing_worker_is_an_error_after_a_while() {
    let (server, _dir) = server(&[]);
    let output = worker(&server, "--workers 2 --join-within 300ms").wait_with_output().unwrap();
    let stderr = text(&output.stderr);
    assert!(stderr.contains("only 1 of 2 workers joined within 300ms (--join-within): "), "{stderr}");
    assert_eq!((output.status.code(), children(&server, "/")), (Some(1), vec!["zookeeper".to_owned()]));
    server.stop().unwrap();
}

#[test]
fn the_report_says_that_a_worker_was_lost() {
    let (server, _dir) = server(&[SHORT_SESSIONS]);
    let arguments = "--workers 2 --connections 2 --rate 50 --duration 3s";
    let [mut lost, other] = [(); 2].map(|()| worker(&server, arguments));
    let root = "/corral-bench/workers";
    let is_ready = |run: &String| children(&server, &format!("{root}/{run}")).contains(&"ready".to_owned());
    wait_for(|| (children(&server, root).iter().filter(|run| is_ready(run)).count() == 2).then_some(()));
    lost.kill().unwrap();
    lost.wait().unwrap();
    let output = other.wait_with_output().unwrap();
    let report = report(&output);
    assert_eq!(output.status.code(), Some(3), "{report:#}");
    let at = problems(&report).iter().position(|kind| *kind == "workers").unwrap_or_else(|| panic!("{report:#}"));
    assert!(report["problems"][at]["why"].as_str().unwrap().contains(&format!("pid {}", lost.id())), "{report:#}");
    server.stop().unwrap();
}
