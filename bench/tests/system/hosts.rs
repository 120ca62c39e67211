//! Measures round trips between two hosts with networks of their own.

use corral_testkit::network::Network;
use corral_testkit::{Process, temp_dir};
use serde_json::Value;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;

#[test]
fn two_hosts_are_measured_over_their_network() {
    let bench = Path::new(env!("CARGO_BIN_EXE_corral-bench"));
    let dir = temp_dir();
    let network = Network::new([10, 77, 0], 2);
    let mut listening = Process::spawn(network.inside(1, bench).args(["probe", "--listen"]).stdout(Stdio::piped()));
    let mut line = String::new();
    BufReader::new(listening.stdout.take().unwrap()).read_line(&mut line).unwrap();
    assert!(line.starts_with("0.0.0.0:2889 "), "{line}");
    let measure = |to: &str| {
        let mut command = network.inside(2, bench);
        command.current_dir(dir.path()).args(["probe", "--to", to, "--quick", "--json", "-"]).output().unwrap()
    };
    let done = measure("10.77.0.1");
    let report: Value = serde_json::from_slice(&done.stdout).unwrap_or_else(|_| panic!("{done:?}"));
    assert!(report["link"]["round_trip_us"]["50"].as_f64() > Some(0.0), "{report}");
    assert_eq!(report["to"], "10.77.0.1:2889");
    drop(listening);
    let why = String::from_utf8(measure("10.77.0.1").stderr).unwrap();
    assert!(why.contains("cannot connect to 10.77.0.1:2889: Connection refused"), "{why}");
}
