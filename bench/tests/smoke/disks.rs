//! Runs `corral-bench disks` with real server processes on real directories.

use corral_testkit::disks::{compare, is_durable, left_in, list};
use corral_testkit::temp_dir;
use serde_json::Value;

#[test]
fn every_combination_is_measured_or_reported_as_failed_and_nothing_is_left() {
    let logs = temp_dir();
    let data = temp_dir();
    // The second port is in use, so the cells with it fail and the others do not.
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let ports = format!("clientPort=0,{}", taken.local_addr().unwrap().port());
    let log_dir = logs.path().to_str().unwrap();
    let data_dir = data.path().to_str().unwrap();
    let axes = ["--log-dir", log_dir, "--data-dir", data_dir, "--log-io", "pwrite", "--log-sync", "fdatasync,none"];
    let more = ["--load", "1x1", "--rounds", "2", "-o", &ports, "-o", "ssl.keyStore.password=hush"];
    let (table, report) = compare(data.path(), &[&axes[..], &more].concat());
    assert!(!format!("{table}{report}").contains("hush"), "{table}{report}");
    assert_eq!((list(&report, "cells").len(), list(&report, "tables").len()), (4, 2));
    let failures = list(&report, "failures");
    assert_eq!(failures.len(), 2, "{failures:?}");
    assert!(failures.iter().all(|failure| failure["why"].as_str().unwrap().contains("in use")), "{failures:?}");
    let single = list(&report, "tables").iter().find(|table| table["load"] == "1x1").unwrap();
    let cell = |row: &Value| &report["cells"][row["cell"].as_u64().unwrap() as usize];
    let row = list(single, "rows").iter().find(|row| cell(row)["settings"][1] == "log.sync=fdatasync").unwrap();
    assert_eq!(list(&row["rounds"], "p50_us").len(), 2);
    assert!(row["to_floor"].as_f64().unwrap() > 0.0);

    let durable = is_durable(logs.path());
    assert_eq!(cell(row)["why_not_durable"].is_null(), durable, "{table}");
    let winner = if durable { row["cell"].as_u64() } else { None };
    assert_eq!(single["winner"].as_u64(), winner, "{table}");
    for (part, expected) in
        [("\nzoo.cfg    clientPort=0", durable), ("  not durable\n", true), ("could not measure ", true)]
    {
        assert_eq!(table.contains(part), expected, "{part} in\n{table}");
    }
    assert_eq!((left_in(logs.path()).len(), left_in(data.path()).len()), (0, 0));
}
