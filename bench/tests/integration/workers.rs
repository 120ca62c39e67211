//! Several load generators that share a load.

use crate::expire;
use corral_testkit::bench::{children, finish, outcome, problems, ready_workers, server, text, worker};
use corral_testkit::output::Run;
use corral_testkit::{get, signal};

#[test]
fn all_workers_report_the_result_of_all() {
    let (server, _dir) = server(&[]);
    let arguments = "--workers 3 --connections 7 --rate 300 --workload mixed --duration 1500ms --interval 500ms";
    let workers = [(); 3].map(|()| worker(&server, arguments));
    let reports = workers.map(|worker| outcome(&finish(worker)).1);
    for own in &reports {
        assert_eq!(own["environment"]["workers"].as_array().unwrap().len(), 3);
        assert_eq!((&own["errors"]["total"], &own["requests"]["due"]), (&0.into(), &450.into()), "{own:#}");
        assert_eq!(own["generator"]["threads"], 3);
        for same in ["requests", "latency_us", "latency_by_operation_us", "intervals", "longest_silence_ms"] {
            assert_eq!(own[same], reports[0][same], "{same}");
        }
        let replies = own["intervals"]
            .as_array()
            .unwrap()
            .iter()
            .map(|interval| interval["ops_per_s"].as_f64().unwrap_or(0.0) / 2.0);
        assert!((replies.sum::<f64>() - own["ops"].as_f64().unwrap()).abs() < 1.0, "{own:#}");
    }
    assert_eq!(children(&server, "/"), ["zookeeper"]);
}

#[test]
fn workers_with_different_settings_refuse_to_run() {
    let (server, _dir) = server(&[]);
    let workers = ["100ms", "200ms"].map(|time| worker(&server, &format!("--workers 2 --duration {time}")));
    for worker in workers {
        let stderr = Run::from(finish(worker)).expect_code(1).err;
        assert!(stderr.contains("different settings: duration_s is 0."), "{stderr}");
    }
}

#[test]
fn a_missing_worker_is_an_error_after_a_while() {
    let (server, _dir) = server(&[]);
    let stderr = Run::from(finish(worker(&server, "--workers 2 --join-within 300ms"))).expect_code(1).err;
    assert!(stderr.contains("only 1 of 2 workers joined within 300ms (--join-within): "), "{stderr}");
    assert_eq!(children(&server, "/"), ["zookeeper"]);
}

#[test]
fn the_report_says_that_a_worker_was_lost() {
    let (server, _dir) = server(&[]);
    let arguments = "--workers 2 --connections 2 --rate 50 --duration 3s";
    let [mut lost, other] = [(); 2].map(|()| worker(&server, arguments));
    let runs = ready_workers(&server, "ready");
    lost.kill().unwrap();
    lost.wait().unwrap();
    let is_lost =
        |run: &&String| text(&get(&mut server.client(), run).unwrap()).contains(&format!("pid {}", lost.id()));
    expire(&server, runs.iter().find(is_lost).unwrap());
    let (_, report, _) = outcome(&finish(other));
    let at = problems(&report).iter().position(|kind| *kind == "workers").unwrap_or_else(|| panic!("{report:#}"));
    assert!(report["problems"][at]["why"].as_str().unwrap().contains(&format!("pid {}", lost.id())), "{report:#}");
}

#[test]
fn workers_take_the_same_steps_of_a_sweep() {
    let (server, _dir) = server(&[]);
    // No rate meets this limit, so the search tries each rate twice and halves it.
    let arguments = "--workers 2 --connections 2 --sweep --fail-if max>1us --rate 80 --duration 100ms";
    let workers = [(); 2].map(|()| worker(&server, arguments));
    let mut reports = workers.map(|worker| outcome(&finish(worker)).1);
    // Each worker reads the metrics of the server itself, and omits them if the reply is late.
    for point in reports.iter_mut().flat_map(|report| report["points"].as_array_mut().unwrap()) {
        point["log_segments"].take();
        // These are about each worker's own machine.
        point["warnings"].take();
        point["warning_kinds"].take();
    }
    let [first, second] = reports;
    let points = first["points"].as_array().unwrap();
    let rates: Vec<f64> = points.iter().map(|point| point["asked_per_s"].as_f64().unwrap()).collect();
    assert_eq!((&rates[..4], &first["points"]), (&[80.0, 80.0, 40.0, 40.0][..], &second["points"]), "{first:#}");
    assert_eq!(first["incomplete"], second["incomplete"]);
    assert!(first["servers"][0]["environment"]["host_name"].is_string(), "{first:#}");
    assert_eq!(children(&server, "/"), ["zookeeper"]);
}

#[test]
fn a_sweep_ends_when_a_worker_leaves() {
    let (server, _dir) = server(&[]);
    let arguments = "--workers 2 --connections 2 --sweep --p99 1us --rate 100 --duration 300ms";
    let [leaving, other] = [(); 2].map(|()| worker(&server, arguments));
    ready_workers(&server, "ready.2");
    signal(leaving.id(), libc::SIGINT);
    let left = finish(leaving);
    let (code, report, table) = outcome(&finish(other));
    assert_eq!((left.status.code(), code), (Some(130), Some(3)), "{table}");
    assert!(report["incomplete"].as_str().unwrap().contains("exited"), "{report:#}");
    assert!(report["points"][0].is_object(), "{report:#}");
    assert!(table.contains("NOT VALID"), "{table}");
    assert!(!table.contains("sustains"), "{table}");
}
