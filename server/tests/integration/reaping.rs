//! Containers and TTL nodes on a running server. It deletes empty containers and expired TTL nodes, with the
//! usual events, also after a restart.
//!
//! **Not here**: that a write restarts the TTL, which the tests of the reaper check with a scripted clock.

#![expect(clippy::disallowed_methods, reason = "waiting for a process needs a clock")]

use corral_net::client::BlockingClient;
use corral_proto::AclList;
use corral_proto::request::{CreateRequest, PathVersion, Request};
use corral_testkit::{Server, create, eventually, get, temp_dir};
use std::time::{Duration, Instant};

const SETTINGS: [&str; 3] =
    ["extendedTypesEnabled=true", "znode.container.checkIntervalMs=100", "znode.container.maxNeverUsedIntervalMs=2000"];
const TTL: Duration = Duration::from_millis(1500);

fn container(client: &mut BlockingClient, path: &str) {
    let create = CreateRequest { path, data: None, acl: AclList::OPEN, flags: 4 };
    client.request(&Request::CreateContainer(create)).expect("the path is free");
}

fn create_with_ttl(client: &mut BlockingClient, path: &str) {
    let create = CreateRequest { path, data: None, acl: AclList::OPEN, flags: 5 };
    client.request(&Request::CreateTtl(create, TTL.as_millis() as i64)).expect("the path is free");
}

fn delete(client: &mut BlockingClient, path: &str) {
    client.request(&Request::Delete(PathVersion { path, version: -1 })).expect("the node exists");
}

#[test]
fn unused_containers_and_expired_ttl_nodes_are_deleted() {
    let dir = temp_dir();
    // Unused containers expire only after the restart, so that none expires before it gets its child.
    let mut server = Server::start(dir.path(), &SETTINGS[..2]);
    let mut client = server.client();
    let began = Instant::now();
    container(&mut client, "/never-used");
    for path in ["/emptied", "/full"] {
        container(&mut client, path);
        create(&mut client, &format!("{path}/kid"), b"").unwrap();
    }
    create_with_ttl(&mut client, "/short");
    delete(&mut client, "/emptied/kid");
    eventually("the empty container is deleted", || get(&mut client, "/emptied").is_none().then_some(()));
    assert!(get(&mut client, "/short").is_some() || began.elapsed() >= TTL, "the node must live for its TTL");
    server.terminate(libc::SIGTERM);
    drop(server);

    let server = Server::start(dir.path(), &SETTINGS);
    let mut client = server.client();
    let gone = |path| {
        let mut client = server.client();
        eventually("the node is deleted", || get(&mut client, path).is_none().then(|| began.elapsed()))
    };
    assert!(gone("/short") >= TTL);
    assert!(gone("/never-used") >= Duration::from_secs(2));
    assert!(get(&mut client, "/full").is_some(), "a container with a child must stay");
    delete(&mut client, "/full/kid");
    gone("/full");
}
