//! Latency and CPU time with large numbers of clients: more than the descriptor limit allows, and sessions that all
//! expire at once. Also a slow member that joins a large history under load.

#![expect(
    clippy::disallowed_methods,
    reason = "the tests measure latencies and CPU time, and send load at a fixed rate"
)]

use corral_engine::Tree;
use corral_engine::history::restore::restore;
use corral_machine::budget::Bounds;
use corral_net::client::{BlockingClient, Session, four_letter_word};
use corral_proto::acl::AclList;
use corral_proto::request::{CreateRequest, Request, SetDataRequest};
use corral_testkit::crowd::{BATCH, Crowd, SPARE_DESCRIPTORS, open_connection, raise_descriptor_limit};
use corral_testkit::ensemble::{CORRAL, Ensemble, SHORT_SYNC_LIMIT};
use corral_testkit::raw::RawClient;
use corral_testkit::tls::{self, Ca};
use corral_testkit::{
    Server, StopGuard, WAIT_MAX, command_with_ulimit, connect, create, eventually, eventually_within, get,
    high_water_mib, processor_time, set, temp_dir,
};
use std::io::{self, ErrorKind, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// Ids in an ensemble of three: the leader, and the member that joins later.
const LEADER: usize = 3;
const JOINS: usize = 1;

fn create_request<'a>(path: &'a str, data: &'a [u8], flags: i32) -> Request<'a> {
    Request::Create(CreateRequest { path, data: Some(data), acl: AclList::OPEN, flags })
}

fn set_request<'a>(path: &'a str, data: &'a [u8]) -> Request<'a> {
    Request::SetData(SetDataRequest { path, data: Some(data), version: -1 })
}

/// Regression: clients could take all descriptors. Then the log could not create its next segment, and all
/// writes waited.
#[test]
fn when_descriptors_are_scarce_only_new_clients_are_refused() {
    let limit = 4_000;
    let dir = temp_dir();
    assert!(raise_descriptor_limit() > limit + SPARE_DESCRIPTORS);
    let settings = ["maxClientCnxns=0", "maxSessionTimeout=600000", "preAllocSize=64", "snapCount=100"];
    let start = || Server::run(command_with_ulimit(&format!("-n {limit}"), dir.path(), &settings));
    let server = start();
    let timeout = Duration::from_secs(600);
    let come = || -> io::Result<RawClient> {
        let mut client = open_connection(server.address)?;
        client.handshake(&Session::new(timeout).connect_request()).map(|_| client)
    };
    let mut crowd = Crowd::default();
    crowd.grow(server.address, limit / 2, timeout);
    let refused = loop {
        match come() {
            Ok(stream) => crowd.clients.push(stream),
            Err(error) => break error,
        }
        assert!(crowd.clients.len() < limit, "there cannot be more connections than descriptors");
    };
    let is_refusal = |error: &io::Error| {
        matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe)
    };
    assert!(is_refusal(&refused), "{refused}");
    let count = crowd.clients.len();
    for _ in 0..50 {
        let refused = come().expect_err("descriptors are still scarce");
        assert!(is_refusal(&refused), "{refused}");
    }
    assert!(server.log_text().contains("the limit of open files"), "{}", server.log_text());
    // The server must stay idle for this second, so there is no condition to wait for.
    let before = processor_time(server.pid());
    thread::sleep(Duration::from_secs(1));
    let spent = processor_time(server.pid()) - before;
    assert!(spent < Duration::from_millis(200), "an idle server used {spent:?} of CPU time in a second");
    // The server can still make segments and snapshots.
    let paths: Vec<String> = (0..count).map(|n| format!("/n{n}")).collect();
    crowd.request_each(|n| create_request(&paths[n], &[7; 10_000], 0));
    eventually("snapshots are taken", || {
        crowd.request_all(&set_request("/n0", b""));
        let names = corral_engine::snapshot::list(&dir.path().join("corral-snapshots")).expect("the server made it");
        (names.len() > 2).then_some(())
    });
    crowd.request_all(&Request::Ping);
    let log_text = server.log_text();
    assert!(!log_text.contains("ERROR"), "{log_text}");
    assert!(!log_text.contains("no snapshot was taken"), "{log_text}");
    eprintln!("{count} clients with {limit} descriptors, {spent:?} of CPU time per second when full");
    // Closed connections make room for new ones.
    crowd.clients.truncate(count - 10);
    let back = eventually("a new client is accepted", || come().ok());
    drop(back);
    server.kill();
    drop(crowd);
    let server = start();
    let mut client = server.client();
    assert!((1..count).all(|n| get(&mut client, &paths[n]) == Some(vec![7; 10_000])));
}

/// Returns the id of the leader and its epoch.
fn leader_and_epoch(ensemble: &Ensemble) -> (usize, u64) {
    let leader = ensemble.leader();
    let reply = four_letter_word(ensemble.address(leader), "srvr", WAIT_MAX).expect("the leader replies");
    let zxid = reply.lines().find_map(|line| line.strip_prefix("Zxid: 0x")).expect("the reply has a zxid");
    (leader, u64::from_str_radix(zxid, 16).expect("a number") >> 32)
}

/// Writes and reads the same node until `stop` is set. No request may fail. Returns the latency of the slowest
/// write and of the slowest read.
fn write_and_read(server: SocketAddr, path: &str, stop: &AtomicBool, done: &AtomicU64) -> (Duration, Duration) {
    let session = Session::new(Duration::from_secs(40));
    let mut client = BlockingClient::connect(server, session, WAIT_MAX).expect("the server accepts a session");
    let mut write = Duration::ZERO;
    let mut read = Duration::ZERO;
    while !stop.load(Ordering::Relaxed) {
        let text = done.load(Ordering::Relaxed).to_string();
        let began = Instant::now();
        set(&mut client, path, text.as_bytes()).expect("the server keeps serving");
        let written = Instant::now();
        assert_eq!(get(&mut client, path).as_deref(), Some(text.as_bytes()), "a session reads its own writes");
        write = write.max(written - began);
        read = read.max(written.elapsed());
        done.fetch_add(1, Ordering::Relaxed);
    }
    client.close().expect("the server keeps serving");
    (write, read)
}

#[test]
fn sessions_that_expire_at_once_do_not_block_other_clients() {
    const TICK: Duration = Duration::from_millis(500);
    let count = 100_000;
    let timeout = 120;
    let mut ensemble = Ensemble::new(3, 0);
    ensemble.use_short_sync_limit();
    ensemble.set(&format!("maxSessionTimeout=600000\ntickTime={}\nsnapCount=20000", TICK.as_millis()));
    ensemble.start_all(&CORRAL);
    let mut client = connect(&ensemble.addresses());
    for path in ["/owned", "/leader", "/follower"] {
        create(&mut client, path, b"").unwrap();
    }
    client.close().unwrap();
    let began = Instant::now();
    let paths: Vec<String> = (0..BATCH).map(|n| n.to_string()).collect();
    for batch in 0..count / BATCH {
        let mut crowd = Crowd::default();
        crowd.grow(ensemble.address(batch % 3 + 1), BATCH, Duration::from_secs(timeout));
        // A quarter of the sessions own a node. All connections end without a `closeSession`.
        crowd.clients.truncate(BATCH / 4);
        let paths: Vec<String> = paths.iter().map(|n| format!("/owned/{batch}-{n}")).collect();
        crowd.request_each(|n| create_request(&paths[n], b"", 1));
    }
    let owned = count / BATCH * (BATCH / 4);
    let opened = began.elapsed();
    // A new leader restarts all session timeouts. So all sessions will expire at the same time.
    ensemble.kill_members(1..=3);
    ensemble.start_all(&CORRAL);
    let before = leader_and_epoch(&ensemble);
    let leader = before.0;
    let follower = before.0 % 3 + 1;
    let counts = |id: usize| ["zk_global_sessions", "zk_ephemerals_count"].map(|name| metric(&ensemble, id, name));
    let restarted = Instant::now();
    assert!(
        counts(leader) >= [count as u64, owned as u64],
        "{:?}: some sessions expired before the restart",
        counts(leader)
    );
    let stop = AtomicBool::new(false);
    let writes = [const { AtomicU64::new(0) }; 2];
    let slowest = thread::scope(|scope| {
        let _stops = StopGuard(&stop);
        let writers =
            [("/leader", leader), ("/follower", follower)].into_iter().zip(&writes).map(|((path, id), done)| {
                let address = ensemble.address(id);
                let stop = &stop;
                scope.spawn(move || write_and_read(address, path, stop, done))
            });
        let writers: Vec<_> = writers.collect();
        let wait_limit = Duration::from_secs(timeout) + WAIT_MAX;
        let begun = || (counts(leader)[1] < owned as u64).then(|| restarted.elapsed());
        let first = eventually_within(wait_limit, "sessions expire", begun);
        // Only the two writers remain. Only the leader counts the sessions of the whole ensemble.
        for id in 1..=3 {
            let is_over = || counts(id)[1] == 0 && (id != leader || counts(id)[0] == 2);
            eventually(&format!("member {id} has removed all expired sessions"), || is_over().then_some(()));
        }
        eprintln!(
            "{count} sessions with {owned} nodes: opened in {opened:?}, expired from {first:?} to {:?} after the restart",
            restarted.elapsed()
        );
        stop.store(true, Ordering::Relaxed);
        writers.into_iter().map(|writer| writer.join().expect("no request has failed")).collect::<Vec<_>>()
    });
    eprintln!(
        "slowest write and read at the leader {:?}, at a follower {:?}; writes: {writes:?}",
        slowest[0], slowest[1]
    );
    let bound = TICK * SHORT_SYNC_LIMIT;
    assert!(slowest.iter().all(|(write, read)| *write < bound && *read < bound), "{slowest:?}");
    assert_eq!(leader_and_epoch(&ensemble), before, "there must be no election");
    let tree = common_tree(&ensemble);
    assert_eq!((tree.sessions().len(), tree.ephemeral_count()), (0, 0));
    assert!(tree.find("/follower").is_some());
}

fn metric(ensemble: &Ensemble, id: usize, name: &str) -> u64 {
    corral_testkit::metric(ensemble.address(id), name) as u64
}

/// Lets a member run for only a fifth of the time, until `stop` is set. Then it runs normally.
fn slow_down(ensemble: &Ensemble, id: usize, stop: &AtomicBool) {
    while !stop.load(Ordering::Relaxed) {
        ensemble.pause(id);
        thread::sleep(Duration::from_millis(160));
        ensemble.resume(id);
        thread::sleep(Duration::from_millis(40));
    }
}

/// Writes `bytes` bytes once every `pace` until `stop` is set, and the first `rush` times twice as often. Returns the
/// number of writes.
fn write_at(server: SocketAddr, path: &str, bytes: usize, pace: Duration, rush: u64, stop: &AtomicBool) -> u64 {
    let mut client = connect(&[server]);
    let mut written = 0;
    let mut next = Instant::now();
    while !stop.load(Ordering::Relaxed) {
        thread::sleep(next.saturating_duration_since(Instant::now()));
        next = (next + if written < rush { pace / 2 } else { pace }).max(Instant::now() - 10 * pace);
        set(&mut client, path, format!("{written:bytes$}").as_bytes()).expect("the server keeps serving");
        written += 1;
    }
    client.close().expect("the server keeps serving");
    written
}

/// Waits until all three members have the same last txn on disk, checks that their restored trees are equal,
/// and returns the tree.
fn common_tree(ensemble: &Ensemble) -> Tree {
    let restored = |id: usize| {
        let dir = ensemble.dir(id);
        // The members run. If one deletes a segment in the meantime, the restore fails and is tried again.
        let mut tree = restore(&dir.join("corral-snapshots"), &dir.join("corral-log"), 1, |_| ()).ok()?.tree;
        // Each member writes its own configuration into the tree when it starts to serve, without a txn.
        tree.set_config("the same");
        Some(tree)
    };

    let [tree, others @ ..] = eventually("all members have the same txns on disk", || {
        let [Some(one), Some(two), Some(three)] = [1, 2, 3].map(restored) else { return None };
        let trees = [one, two, three];
        trees.iter().all(|tree| tree.last_applied() == trees[0].last_applied()).then_some(trees)
    });

    for other in others {
        assert_eq!((other.len(), other.sessions()), (tree.len(), tree.sessions()));
        tree.walk(0, usize::MAX, |path, image| {
            assert_eq!(other.find(path).map(|id| other.image(id)), Some(image), "{path}");
            true
        });
    }
    tree
}

/// Starts members 2 and 3 of an ensemble with this `initLimit`, and creates these nodes. Member 3 leads.
fn with_history(paths: &[String], init_limit: u32) -> Ensemble {
    let mut ensemble = Ensemble::new(3, 0);
    ensemble.set(&format!(
        "tickTime=500\ninitLimit={init_limit}\nsyncLimit={SHORT_SYNC_LIMIT}\nsnapCount=1000000\n\
         preAllocSize=16384\ndb.autocreate=true"
    ));
    ensemble.start_members([2, LEADER], &CORRAL);
    ensemble.await_all();
    assert_eq!(ensemble.leader(), LEADER);
    let mut client = connect(&[ensemble.address(LEADER)]);
    for paths in paths.chunks(500) {
        let requests: Vec<_> = paths.iter().map(|path| create_request(path, &[7; 100], 0)).collect();
        client.pipeline(&requests, |_, header, _| assert_eq!(header.error, 0)).unwrap();
    }
    client.close().unwrap();
    ensemble
}

fn numbered(count: usize) -> Vec<String> {
    (0..count).map(|n| format!("/n{n}")).collect()
}

#[test]
fn a_member_with_a_fifth_of_a_cpu_joins_under_load() {
    const INIT_LIMIT: u32 = 2;
    const INIT: Duration = Duration::from_millis(500 * INIT_LIMIT as u64);
    const WRITERS: usize = 4;
    const VALUE: usize = 25_000;
    let paths = numbered(600_000);
    let mut ensemble = with_history(&paths, INIT_LIMIT);
    let before = leader_and_epoch(&ensemble);
    ensemble.start(JOINS, &CORRAL);
    let stop_writes = AtomicBool::new(false);
    let stop_pauses = AtomicBool::new(false);
    let (joined, mib) = thread::scope(|scope| {
        let _stops = (StopGuard(&stop_writes), StopGuard(&stop_pauses));
        scope.spawn(|| slow_down(&ensemble, JOINS, &stop_pauses));
        let address = ensemble.address(LEADER);
        let stop = &stop_writes;
        let pace = Duration::from_millis(5);
        // The first writes alone are more than the leader keeps in memory for a learner.
        let rush = (160 << 20) / (WRITERS * VALUE) as u64;
        let writers =
            paths[..WRITERS].iter().map(|path| scope.spawn(move || write_at(address, path, VALUE, pace, rush, stop)));
        let writers: Vec<_> = writers.collect();
        ensemble.await_log(JOINS, "receiving a snapshot");
        let taking = Instant::now();
        eventually_within(4 * WAIT_MAX, "the member joins", || ensemble.mode(JOINS));
        let joined = taking.elapsed();
        stop_writes.store(true, Ordering::Relaxed);
        let written: u64 = writers.into_iter().map(|writer| writer.join().expect("no request has failed")).sum();
        (joined, (written as usize * VALUE) >> 20)
    });
    let log_text = [ensemble.log_text(LEADER), ensemble.log_text(JOINS)];
    let sent = log_text[0].matches("SNAP of").count();
    let high = ensemble.high_water_mib(LEADER);
    eprintln!(
        "{} nodes: joined {joined:?} after {sent} snapshots, {mib} MiB were written in the meantime, leader {high} MiB",
        paths.len()
    );
    assert!(joined > INIT, "{joined:?}: the join was too fast to prove anything");
    assert!(mib > Bounds::PRODUCTION.learner >> 20, "{mib} MiB would fit into the leader's memory for this learner");
    assert!(sent <= 4, "{sent} snapshots: {}", log_text[0]);
    assert!(sent == 1 || log_text.iter().all(|log_text| log_text.contains("initLimit")), "{log_text:?}");
    assert!(high < 250, "{high} MiB");
    assert_eq!(leader_and_epoch(&ensemble), before, "the others must not hold an election");
    assert_eq!(common_tree(&ensemble).len(), paths.len() + 4);
}

/// Half of them say nothing, and the others begin to speak TLS.
#[test]
fn open_handshakes_keep_nobody_out() {
    let dir = temp_dir();
    let ca = Ca::new(dir.path(), "ca");
    let own = tls::settings(&ca.issue("server"), &ca.path);
    let settings: Vec<&str> = own.iter().map(String::as_str).chain(["maxClientCnxns=0"]).collect();
    let server = Server::start(&dir.path().join("data"), &settings);
    let address = server.secure.expect("it has a port for TLS");
    let count = 10_000.min(raise_descriptor_limit() - SPARE_DESCRIPTORS);
    let open = |number: usize| {
        let mut stream = open_connection(address).expect("the server listens").stream;
        if number.is_multiple_of(2) {
            stream.write_all(b"\x16\x03\x01\x02\0\x01\0\x01\xfc\x03\x03").expect("just connected");
        }
        stream
    };
    let crowd: Vec<TcpStream> = (0..count).map(open).collect();
    let config = tls::config(&tls::options(Some(&ca.issue("bob")), &ca.path));
    let began = Instant::now();
    let mut client = tls::connect(address, &config).expect("there is a place for it");
    create(&mut client, "/a", b"").expect("it is served");
    let took = began.elapsed();
    let high = high_water_mib(server.pid());
    eprintln!("{count} handshakes are open: a client is served after {took:?}, {high} MiB");
    assert!(took < Duration::from_secs(10), "{took:?}");
    assert!(high < 250, "{high} MiB");
    drop(crowd);
}

/// Regression: pings that fitted into the learner's socket buffer counted as progress. The leader then waited
/// forever for a learner that had stopped.
#[test]
fn an_aborted_snapshot_transfer_is_explained_in_both_logs() {
    let mut ensemble = with_history(&numbered(200_000), 4);
    ensemble.start(JOINS, &CORRAL);
    ensemble.await_log(LEADER, "SNAP of");
    ensemble.pause(JOINS);
    ensemble.await_log(LEADER, "closing the link");
    ensemble.resume(JOINS);
    eventually("the member joins", || ensemble.mode(JOINS));
    for id in [LEADER, JOINS] {
        let log_text = ensemble.log_text(id);
        assert!(log_text.contains("a larger initLimit") || log_text.contains("for initLimit ticks"), "{log_text}");
    }
    // One snapshot is enough if it fitted into the socket buffers as a whole.
    assert!(ensemble.log_text(LEADER).matches("SNAP of").count() <= 4, "{}", ensemble.log_text(LEADER));
    common_tree(&ensemble);
}
