//! Loads on an ensemble that also holds other people's data.

use corral_proto::request::CreateRequest;
use corral_proto::{AclList, Request};
use corral_testkit::Server;
use corral_testkit::bench::{children, load_at, server, text};

fn create_all(server: &Server, nodes: &[(&str, &str)]) {
    let mut client = server.client();
    for (path, data) in nodes {
        let request = CreateRequest { path, data: Some(data.as_bytes()), acl: AclList::OPEN, flags: 0 };
        client.request(&Request::Create(request)).unwrap();
    }
}

/// Runs `load`, and returns everything that it prints.
fn load(server: &Server, arguments: &str) -> String {
    let output = load_at(&[server.address], arguments).output().unwrap();
    text(&output.stdout) + &text(&output.stderr)
}

#[test]
fn clean_deletes_only_nodes_with_a_marker() {
    let (server, _dir) = server(&[]);
    let foreign = [
        ("/etl/run-2026-12-01", "nightly"),
        ("/etl/run-0000000001", "etl1, pid 7"),
        ("/etl/run-20261201", ""),
        ("/etl/run-1002f3a", "etl1, pid 7"),
        ("/etl/run-1002f3b", "corral-bench run-1002f3c of host, pid 7"),
    ];
    create_all(&server, &[("/etl", "")]);
    create_all(&server, &foreign);

    let printed = load(&server, "--root /etl --duration 10ms --keep");
    assert!(!printed.contains("is left from"), "{printed}");
    assert_eq!(children(&server, "/etl").len(), foreign.len() + 1);

    let printed = load(&server, "--root /etl --clean");
    assert!(printed.contains(": 12 nodes"), "{printed}");
    assert_eq!(children(&server, "/etl").len(), foreign.len());
}

#[test]
fn clean_recognizes_an_earlier_release_below_a_root_that_it_created() {
    let (server, _dir) = server(&[]);
    create_all(&server, &[("/old", "corral-bench"), ("/old/run-1002f3a", "host, pid 7"), ("/old/run-17", "nightly")]);

    load(&server, "--root /old --clean");
    assert_eq!(children(&server, "/old"), ["run-17"]);
}
