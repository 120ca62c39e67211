//! The server with clients of other projects: kazoo and its own tests, the C client, the whole API of the Java client,
//! Curator's recipes, clients in JavaScript and Go, and raw bytes. Curator and the client in Go connect with TLS.
//!
//! The suites are in `tests/clients`. They also run by hand, and against ZooKeeper; the head of each one says what it
//! proves.
//!
//! **Not here**: how soon timeouts fire, and Patroni (`timing/clients.rs`); [`super::aiozk`] and
//! [`super::zookeeper_crate`].

use corral_testkit::ensemble::{CORRAL, Ensemble};
use corral_testkit::suites::{kazoo_suite, python, raw_suite, run_suite, script};
use corral_testkit::tls::{self, Ca};
use corral_testkit::zookeeper::{Release, java};
use corral_testkit::{Server, external, installed, succeed, temp_dir};
use std::net::SocketAddr;
use std::process::Command;

const NODE_TYPE_SETTINGS: &str = "extendedTypesEnabled=true\nznode.container.checkIntervalMs=200";

/// Runs a class of `tests/clients/java`. All processes that it starts get the `options`, too.
pub(crate) fn run_java(class: &str, servers: &str, options: &[String]) {
    let class_path = format!("{}:{}", installed("classes").display(), Release::V3_9.class_path());
    succeed(java(&class_path).args([class, servers]).env("JAVA_TOOL_OPTIONS", options.join(" ")));
}

#[test]
fn kazoo() {
    kazoo_suite(&[]);
}

/// Without it, a kazoo client that keeps sending notices no silence.
#[test]
fn the_manuals_watchdog_stops_a_busy_kazoo_client_in_time() {
    let manual = include_str!("../../../docs/ensembles.md");
    let watchdog = manual.split_once("```python\n").and_then(|(_, rest)| rest.split_once("```")).unwrap().0;
    let program = "
import os, signal, sys, threading
from kazoo.client import KazooClient
client, stopped = KazooClient(sys.argv[1], timeout=12), threading.Event()
client.start()
threading.Thread(target=watchdog, args=(client, 12, stopped.set), daemon=True).start()
assert not stopped.wait(4)
os.kill(int(sys.argv[2]), signal.SIGSTOP)
has_stopped = any(client.exists_async('/') and stopped.wait(1) for _ in range(8))
os._exit(0 if has_stopped and client.state == 'CONNECTED' else 1)";

    let dir = temp_dir();
    let server = Server::start(dir.path(), &["tickTime=2000"]);
    let arguments = [format!("{watchdog}{program}"), server.address.to_string(), server.pid().to_string()];
    succeed(python().arg("-c").args(arguments));
}

#[test]
fn the_manuals_pytest_fixture() {
    let (_, blocks) = corral_testkit::pages::parse("docs/test-servers.md".as_ref());
    let dir = corral_testkit::temp_dir();
    let (_, code) = blocks.iter().find(|(language, _)| language == "python").unwrap();
    std::fs::write(dir.path().join("test_manual.py"), code).unwrap();
    let programs = corral_testkit::built("corral-server").with_file_name("");
    let report = succeed(python().args(["-m", "pytest"]).env("PATH", programs).current_dir(dir.path()));
    assert!(report.contains(" 2 passed"), "{report}");
}

#[test]
fn kazoos_own_tests() {
    succeed(python().arg(script("kazoo_own_suite/corral_cluster.py")));
}

#[test]
fn raw_bytes() {
    raw_suite(&[]);
}

#[test]
fn c_shell() {
    run_suite(
        &mut Command::new(script("c_client.sh")),
        &[installed("/usr/lib/zookeeper/bin/cli_mt").to_str().unwrap()],
    );
}

#[test]
fn c_library() {
    run_suite(&mut Command::new(installed("bin/c_client")), &[]);
}

#[test]
fn a_client_in_javascript() {
    run_suite(external("node").env("NODE_PATH", installed("node/node_modules")).arg(script("node_client.js")), &[]);
}

/// Runs Curator's recipes with clients at every member of an ensemble.
#[test]
fn curators_recipes() {
    let mut ensemble = Ensemble::new(3, 0);
    ensemble.set(NODE_TYPE_SETTINGS);
    let ca = Ca::new(ensemble.dir(1), "ca");
    let addresses = ensemble.addresses();
    let mut hosts = vec!["localhost".to_owned(), "127.0.0.1".to_owned()];
    let mut servers = Vec::new();
    hosts.extend(addresses.iter().map(|address| address.ip().to_string()));
    let own = ca.issue_for("everybody", &hosts, 4000);
    for (id, address) in (1..).zip(addresses) {
        let address = SocketAddr::new(address.ip(), 2281);
        ensemble.set_for_member(id, &tls::settings_at(address, &own, &ca.path).join("\n"));
        servers.push(address.to_string());
    }
    ensemble.start_all(&CORRAL);
    let options = [
        "-Dzookeeper.client.secure=true".to_owned(),
        "-Dzookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty".to_owned(),
        format!("-Dzookeeper.ssl.keyStore.location={}", own.display()),
        format!("-Dzookeeper.ssl.trustStore.location={}", ca.path.display()),
    ];
    run_java("CuratorRecipes", &servers.join(","), &options)
}

#[test]
fn the_java_client() {
    let dir = temp_dir();
    let settings: Vec<&str> =
        NODE_TYPE_SETTINGS.lines().chain(["tickTime=500", "minSessionTimeout=1000", "maxClientCnxns=0"]).collect();
    let server = Server::start(dir.path(), &settings);
    run_java("JavaClient", &server.address.to_string(), &[])
}

#[test]
fn a_client_in_go() {
    let dir = temp_dir();
    let ca = Ca::new(dir.path(), "ca");
    let mut settings = tls::settings(&ca.issue("server"), &ca.path);
    settings.extend(["ssl.clientAuth=none", "tickTime=500", "maxClientCnxns=0"].map(str::to_owned));
    let server = Server::start(&dir.path().join("data"), &settings.iter().map(String::as_str).collect::<Vec<_>>());
    let address = server.secure.expect("it has a port for TLS").to_string();
    succeed(Command::new(installed("bin/go_client")).arg("-trusted").arg(ca.path).arg(address));
}
