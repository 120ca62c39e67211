//! Loads on an ensemble that also holds other people's data.

#![expect(clippy::disallowed_methods, reason = "the proxy needs threads")]

use crate::{assert_exit, run_in};
use corral_proto::acl::{Acl, encode_acls, perms};
use corral_proto::request::SetAclRequest;
use corral_proto::{AclList, OpCode, Request};
use corral_testkit::bench::{
    children, finish, interrupt, load_at, outcome, ready_workers, relative, server, text, worker,
};
use corral_testkit::{Process, Server, create, signal, temp_root, wait_until};
use std::fs;
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::thread;

fn create_all(server: &Server, nodes: &[(&str, &str)]) {
    let mut client = server.client();
    for (path, data) in nodes {
        create(&mut client, path, data.as_bytes()).unwrap();
    }
}

/// Leaves the access to the node at `path` to this identity alone.
fn restrict(server: &Server, path: &str, identity: &str) {
    let creator = encode_acls([Acl { perms: perms::ALL, scheme: Some("auth"), id: Some("") }].into_iter());
    let acl = AclList::from_encoded(&creator).unwrap();
    let mut client = server.client();
    client.request(&Request::Auth { scheme: Some("digest"), auth: Some(identity.as_bytes()) }).unwrap();
    client.request(&Request::SetAcl(SetAclRequest { path, acl, version: -1 })).unwrap();
}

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
    create_all(&server, &[("/etl", "corral-bench")]);
    create_all(&server, &foreign);

    let printed = load(&server, "--root /etl --duration 10ms --keep");
    assert!(!printed.contains("is left from"), "{printed}");
    assert_eq!(children(&server, "/etl").len(), foreign.len() + 1);

    let printed = load(&server, "--root /etl --clean");
    assert!(printed.contains(": 12 nodes"), "{printed}");
    assert_eq!(children(&server, "/etl").len(), foreign.len());
}

#[test]
fn every_session_authenticates_and_needs_no_access_above_the_root() {
    let (server, _dir) = server(&[]);
    create_all(&server, &[("/team", ""), ("/open", "")]);
    restrict(&server, "/team", "team:secret");
    restrict(&server, "/", "admin:other");
    let nodes = server.metric("zk_znode_count");

    for root in ["/open/a/b", "/team --auth team:secret", "/team/a/b --auth team:secret"] {
        let arguments = format!("--workers 2 --connections 2 --rate 100 --duration 100ms --root {root}");
        for worker in [(); 2].map(|()| worker(&server, &arguments)) {
            let (_, report, table) = outcome(&finish(worker));
            assert_eq!(report["requests"]["answered"], 10, "{table}");
            assert!(!table.contains("--clean"), "{table}");
        }
    }

    let printed = load(&server, "--root /team/a --auth team:secret --duration 10ms --keep");
    assert!(printed.contains("--root /team/a --auth USER:PASSWORD`"), "{printed}");
    assert!(!printed.contains("secret"), "{printed}");
    assert!(load(&server, "--root /team/a --clean").contains("with its --auth"));
    load(&server, "--root /team/a --auth team:secret --clean");
    wait_until("all nodes of the runs are gone", || server.metric("zk_znode_count") == nodes);
}

/// Starts a proxy that forwards the creates and deletes numbered `lost`, but disconnects before their replies.
fn lossy_proxy(server: SocketAddr, lost: Range<usize>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let writes = Arc::new(AtomicUsize::new(0));
    thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let writes = writes.clone();
            let lost = lost.clone();
            thread::spawn(move || forward(client, server, || lost.contains(&writes.fetch_add(1, Relaxed))));
        }
    });
    address
}

fn forward(mut client: TcpStream, server: SocketAddr, is_lost: impl Fn() -> bool) -> io::Result<()> {
    let mut upstream = TcpStream::connect(server)?;
    let mut replies = upstream.try_clone()?;
    let mut downstream = client.try_clone()?;
    thread::spawn(move || io::copy(&mut replies, &mut downstream));

    loop {
        let mut length = [0; 4];
        client.read_exact(&mut length)?;
        // Four-letter words get no answer.
        if length[0] != 0 {
            return client.shutdown(Shutdown::Both);
        }
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        client.read_exact(&mut frame)?;

        let is_write = [OpCode::Create, OpCode::Delete].iter().any(|op| frame[4..8] == op.code().to_be_bytes());
        if is_write && is_lost() {
            client.shutdown(Shutdown::Both)?;
        }
        upstream.write_all(&[&length[..], &frame].concat())?;
    }
}

#[test]
fn setup_and_cleanup_survive_a_lost_reply_at_every_step() {
    let (server, _dir) = server(&[]);
    // A run with one key sends six creates and six deletes.
    let runs: Vec<_> = (0..12)
        .map(|nth| {
            let arguments = format!("--root /r{nth} --keys 1 --connections 1 --rate 100 --duration 10ms --json -");
            Process::spawn(&mut load_at(&[lossy_proxy(server.address, nth..nth + 1)], &arguments))
        })
        .collect();

    for run in runs {
        let (_, report, table) = outcome(&finish(run));
        assert_eq!(report["errors"]["total"], 0, "{table}");
        assert!(!table.contains("--clean"), "{table}");
    }
    assert_eq!(children(&server, "/"), ["zookeeper"]);
}

#[test]
fn clean_names_a_locked_run_and_needs_only_one_host() {
    let (server, _dir) = server(&[]);
    let running = Process::spawn(&mut load_at(&[server.address], "--rate 10 --duration 10m"));
    wait_until("the run has its lock and its node", || children(&server, "/corral-bench").len() == 2);

    let broken = TcpListener::bind("127.0.0.1:0").unwrap();
    let clean = Process::spawn(&mut load_at(&[broken.local_addr().unwrap(), server.address], "--clean"));
    drop(broken.accept().unwrap());
    let output = finish(clean);
    assert!(text(&output.stdout).contains("it is locked"), "{output:?}");
    assert_eq!(children(&server, "/corral-bench").len(), 2);
    interrupt(running);
}

#[test]
fn interrupted_workers_remove_their_tree_or_name_it() {
    let (server, _dir) = server(&[]);
    let workers = [(); 2].map(|()| worker(&server, "--workers 2 --connections 2 --rate 10 --duration 10m"));
    ready_workers(&server, "ready");
    for worker in &workers {
        signal(worker.id(), libc::SIGINT);
    }

    let printed = workers.map(|worker| text(&finish(worker).stderr)).concat();
    for name in children(&server, "/corral-bench") {
        assert!(printed.contains(&format!("{name} and its subtree were kept")), "{printed}");
    }
}

#[test]
fn a_run_that_cannot_create_its_node_removes_the_root_or_warns() {
    let (server, _dir) = server(&[]);
    let stderr = |lost| text(&load_at(&[lossy_proxy(server.address, lost)], "").output().unwrap().stderr);

    // The fourth write creates the run's node, and a step is attempted ten times.
    let printed = stderr(3..13);
    assert!(printed.contains("cannot prepare"), "{printed}");
    assert!(!printed.contains("--clean"), "{printed}");
    assert_eq!(children(&server, "/"), ["zookeeper"]);

    let printed = stderr(3..usize::MAX);
    assert!(printed.contains("failed setup; remove it with `corral-bench load --clean"), "{printed}");
}

#[test]
fn a_separate_coordinator_gets_only_its_own_credentials() {
    let (coordinator, _coordinator_dir) = server(&[]);
    let (server, _dir) = server(&[]);
    restrict(&coordinator, "/", "team:s3cret");
    let arguments = format!("--duration 10ms --json - --workers 1 --coordinate {}", coordinator.address);

    for others in [String::new(), format!(",{}", server.address)] {
        let printed = load(&server, &format!("{arguments}{others} --auth team:s3cret"));
        assert!(printed.contains("NoAuth (-102); check --root and --coordinate-auth"), "{printed}");
    }

    let printed = load(&server, &format!("{arguments} --auth other:s3cret --coordinate-auth team:s3cret"));
    assert!(printed.contains("--coordinate-auth USER:PASSWORD"), "{printed}");
    assert!(!printed.contains("s3cret"), "{printed}");
}

#[test]
fn a_worker_without_the_credentials_of_the_others_says_so() {
    let (coordinator, _coordinator_dir) = server(&[]);
    let (server, _dir) = server(&[]);
    for (address, expected) in [(server.address, "the same --auth"), (coordinator.address, "settings: --auth is")] {
        let arguments = format!("--workers 2 --coordinate {address}");
        let _other = Process::spawn(&mut load_at(&[server.address], &format!("{arguments} --auth team:secret")));
        let printed = load(&server, &arguments);
        assert!(printed.contains(expected), "{printed}");
    }
}

#[test]
fn malformed_credentials_are_not_echoed() {
    let (server, _dir) = server(&[]);
    let workers = format!("load --hosts {0} --workers 1 --coordinate {0} --coordinate-auth", server.address);
    let with_space =
        ["load --auth user", "load --auth=user:", "replay file --auth user:two", "load --coordinate-auth user"];
    for command in ["load --auth", "replay file --auth", &workers].into_iter().chain(with_space) {
        let printed = assert_exit(run_in(temp_root(), &format!("{command} s3cret")), 2, &["expected USER:PASSWORD"]);
        assert!(!printed.contains("s3cret"), "{printed}");
    }
}

#[test]
fn a_load_says_that_all_hosts_must_reply() {
    let (server, _dir) = server(&[]);
    let broken = TcpListener::bind("127.0.0.1:0").unwrap();
    let run = Process::spawn(&mut load_at(&[server.address, broken.local_addr().unwrap()], ""));
    drop(broken.accept().unwrap());

    let printed = text(&finish(run).stderr);
    assert!(printed.contains("all of --hosts must reply"), "{printed}");
}

/// Runs a short load of these operations, which are inline tables of TOML.
fn load_operations(operations: &str) -> String {
    let (server, dir) = server(&[]);
    let file = dir.path().join("workload.toml");
    fs::write(&file, format!("operation = [{operations}]")).unwrap();
    load(&server, &format!("--workload {} --keys 200 --connections 2 --rate 20 --duration 100ms", relative(&file)))
}

#[test]
fn the_memory_notice_includes_what_the_load_writes() {
    for operation in ["{type='set', value_size=500000}", "{type='create', value_size=500000, max_nodes=100}"] {
        let printed = load_operations(operation);
        assert!(printed.contains("200 nodes, which need about 100 MB"), "{printed}");
    }
}

#[test]
fn only_unbounded_creates_get_a_growth_notice() {
    for (operations, is_unbounded) in [
        ("{type='create', sequential=true}", true),
        ("{type='create', weight=2}, {type='delete'}", true),
        ("{type='create'}, {type='delete'}", false),
        ("{type='create', max_nodes=5}", false),
        ("{type='create', ephemeral=true}, {type='session'}", false),
    ] {
        let printed = load_operations(operations);
        assert_eq!(printed.contains("without a bound"), is_unbounded, "{operations}: {printed}");
    }
}

#[test]
fn an_oversized_multi_gets_a_hint() {
    let printed = load_operations("{type='multi', size=20, value_size=100000}");
    assert!(printed.contains("jute.maxbuffer"), "{printed}");
}
