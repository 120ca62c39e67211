//! Loads on an ensemble that also holds other people's data.

#![expect(clippy::disallowed_methods, reason = "the proxy needs threads")]

use corral_proto::acl::{Acl, encode_acls, perms};
use corral_proto::request::{CreateRequest, SetAclRequest};
use corral_proto::{AclList, OpCode, Request};
use corral_testkit::bench::{children, finish, interrupt, load_at, outcome, ready_workers, server, text, worker};
use corral_testkit::{Process, Server, signal, wait_until};
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::thread;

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
    assert!(printed.contains("deleteall /etl/run-1002f3a`"), "{printed}");
    assert_eq!(children(&server, "/etl").len(), foreign.len());
}

#[test]
fn clean_recognizes_an_earlier_release_below_a_root_that_it_created() {
    let (server, _dir) = server(&[]);
    create_all(&server, &[("/old", "corral-bench"), ("/old/run-1002f3a", "host, pid 7"), ("/old/run-17", "nightly")]);

    load(&server, "--root /old --clean");
    assert_eq!(children(&server, "/old"), ["run-17"]);
}

#[test]
fn every_session_authenticates_and_needs_no_access_above_the_root() {
    let (server, _dir) = server(&[]);
    create_all(&server, &[("/team", ""), ("/open", "")]);
    let creator = encode_acls([Acl { perms: perms::ALL, scheme: Some("auth"), id: Some("") }].into_iter());
    let acl = AclList::from_encoded(&creator).unwrap();
    for (path, identity) in [("/team", "team:secret"), ("/", "admin:other")] {
        let mut client = server.client();
        client.request(&Request::Auth { scheme: Some("digest"), auth: Some(identity.as_bytes()) }).unwrap();
        client.request(&Request::SetAcl(SetAclRequest { path, acl, version: -1 })).unwrap();
    }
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

/// Starts a proxy that forwards the create or delete number `nth`, and drops that connection before the reply.
fn lossy_proxy(server: SocketAddr, nth: usize) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let writes = Arc::new(AtomicUsize::new(0));
    thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let writes = writes.clone();
            thread::spawn(move || forward(client, server, || writes.fetch_add(1, Relaxed) == nth));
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
            Process::spawn(&mut load_at(&[lossy_proxy(server.address, nth)], &arguments))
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
