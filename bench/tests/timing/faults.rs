//! What the load generator says about a server that fails at known moments.
//!
//! **Not here**: the same scenarios with scripted timestamps and exact results (`src/commands/load/tests.rs`).

use corral_testkit::bench::{measure, problems};
use corral_testkit::stub::{Fault, Stub};
use std::time::Duration;

#[test]
fn a_lost_connection_shows_its_requests_and_the_exact_outage() {
    // The server stalls, loses all connections 100 ms later, and is back 1260 ms after the stall began.
    let stub = Stub::start(&[(500, 1_660, Fault::Down), (400, 1_660, Fault::Stall)]);
    let (code, report, table) = measure(&[&stub], "--duration 3s --connections 4");
    assert_eq!((&report["requests"]["lost"], &report["errors"]["total"]), (&4.into(), &4.into()), "{table}");
    assert_eq!(report["latency_us"]["count"], report["requests"]["due"].as_u64().unwrap() - 4);
    let silence = report["longest_silence_ms"].as_u64().unwrap();
    let attempts = &report["connection_errors"]["total"];
    assert!((1_255..1_400).contains(&silence), "the outage took 1260 ms, and {silence} ms are reported");
    assert!(attempts.as_u64().unwrap() >= 100, "4 clients try every 10 ms for a second: {attempts}");
    assert_eq!((code, problems(&report), &report["reconnects"]), (Some(4), vec!["outage"], &4.into()));
}

#[test]
fn a_missed_rate_is_not_valid() {
    let stub = Stub::start(&[]);
    let (code, report, table) = measure(&[&stub], "--duration 200ms --rate 50000000 --connections 1");
    assert!(problems(&report).contains(&"missed_rate"), "{table}");
    assert_eq!(code, Some(3));
    assert!(table.lines().any(|line| line.starts_with("NOT VALID: ")), "{table}");
    assert!(table.lines().last().unwrap().starts_with("corral-bench: NOT VALID: "), "{table}");
    assert!(report["achieved_share"].as_f64().unwrap() < 0.5);
    assert!(report["generator"]["cpu_share"].is_number());
    assert!(report["generator"]["lateness_us"]["p99"].is_number());
}

#[test]
fn the_intervals_show_when_the_server_stalled() {
    let stub = Stub::start(&[(400, 700, Fault::Stall)]);
    let (_, report, _) = measure(&[&stub], "--duration 1s --connections 2 --interval 100ms");
    let intervals = report["intervals"].as_array().unwrap();
    let metric = |at: usize, name: &str| intervals[at][name].as_f64();
    assert_eq!((metric(5, "at_s"), metric(5, "ops_per_s"), metric(5, "p50_us")), (Some(0.5), Some(0.0), None));
    assert!(metric(2, "ops_per_s") > Some(100.0));
    assert!(metric(2, "p99_us").unwrap() < 1e5);
    let longest = (6..8).filter_map(|at| metric(at, "max_us")).fold(0.0, f64::max);
    assert!(longest > 2.8e5, "the requests of the stall end with it: {longest} us");
    let sum: f64 = (0..10).filter_map(|at| metric(at, "ops_per_s")).sum();
    assert!((sum / 10.0 - report["ops"].as_f64().unwrap()).abs() < 1.0, "{report:#}");
}

#[test]
fn a_sweep_finds_the_rate_that_the_server_sustains() {
    // One request at a time, each in 5 ms or a little more: at most 200 a second.
    let stub = Stub::start(&[(0, 1_000_000, Fault::Slow(Duration::from_millis(5)))]);
    // Each step has the 100 requests that a p99 needs.
    let (code, report, table) = measure(&[&stub], "--sweep --p99 500ms --rate 60 --duration 2s --connections 4");
    let [low, high] = ["sustained_per_s", "broken_per_s"].map(|name| report[name].as_f64().expect(&table));
    assert!((110.0..=205.0).contains(&low), "{table}");
    assert!(high <= low * 1.06, "{table}");
    assert!(table.contains("/s at p99 <= 500 ms"), "{table}");
    assert!(code.is_some(), "{table}");
    let points = report["points"].as_array().unwrap();
    assert!(points.iter().any(|point| point["held"] == false));
    assert!(points[0]["latency_us"]["p50"].is_number());
}
