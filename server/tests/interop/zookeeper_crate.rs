//! The tests that are published with the Rust crate zookeeper. They cover its requests, persistent watches, its cache
//! and its leader latch, and none is left out.
//!
//! Each of them runs a Java program to get its servers. `tests/clients/zookeeper_crate/java` stands in for that
//! program, and asks this test to run the servers.

use corral_testkit::ensemble::{CORRAL, Ensemble, Implementation, ZOOKEEPER};
use corral_testkit::suites::script;
use corral_testkit::{Process, WAIT_MAX, eventually, installed, search_path, wait};
use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Stdio};

/// The number of tests in the crate.
const TESTS: usize = 13;

#[test]
fn own_tests() {
    run_own_tests(&CORRAL);
}

#[test]
#[ignore = "it tests ZooKeeper, for comparison"]
fn own_tests_with_zookeeper() {
    run_own_tests(&ZOOKEEPER);
}

fn run_own_tests(kind: &Implementation) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    listener.set_nonblocking(true).unwrap();

    let mut path = script("zookeeper_crate").into_os_string();
    path.push(":");
    path.push(search_path());
    let mut command = Command::new(installed("bin/zookeeper_crate_tests"));
    command.arg("--test-threads=1").stdout(Stdio::piped()).env("PATH", path);
    command.env("CLUSTER_HOST", address.ip().to_string()).env("CLUSTER_PORT", address.port().to_string());
    let mut tests = Process::spawn(&mut command);

    for _ in 0..TESTS {
        let (stand_in, _) = eventually("the next test asks for its servers", || listener.accept().ok());
        run_servers(&stand_in, kind);
    }

    let status = wait(&mut tests);
    let output = io::read_to_string(tests.stdout.take().unwrap()).unwrap();
    assert!(status.success(), "{output}");
    assert!(output.contains(&format!("{TESTS} passed")), "{output}");
}

/// Runs the servers for one test, until the stand-in exits.
fn run_servers(mut stand_in: &TcpStream, kind: &Implementation) {
    stand_in.set_read_timeout(Some(2 * WAIT_MAX)).unwrap();
    let mut lines = BufReader::new(stand_in).lines().map(|line| line.expect("the test ends"));

    let size = lines.next().expect("the first line has the size").parse().unwrap();
    let mut ensemble = Ensemble::new(size, 0);
    ensemble.start_all(kind);
    let addresses: Vec<String> = ensemble.addresses().iter().map(ToString::to_string).collect();
    writeln!(stand_in, "{}", addresses.join(",")).unwrap();

    for (id, letter) in (1..).zip(lines) {
        assert_eq!(letter, "k");
        ensemble.kill(id);
    }
}
