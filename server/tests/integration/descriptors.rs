//! More connections and more segments than the soft descriptor limit of a shell allows. If the hard limit of the
//! machine is too low, a test opens as many connections as it allows.

#![expect(clippy::disallowed_methods, reason = "a test prints how long its clients took")]

use corral_net::client::{BlockingClient, Session};
use corral_proto::request::{PathWatch, Request, SetDataRequest};
use corral_testkit::crowd::{Crowd, SPARE_DESCRIPTORS, raise_descriptor_limit};
use corral_testkit::{
    Server, WAIT_MAX, command_with_ulimit, create, get, high_water_mib, processor_time, segments, set, temp_dir,
};
use std::time::{Duration, Instant};

#[test]
fn the_server_raises_its_descriptor_limit_above_the_shells() {
    connections(2_000);
}

#[test]
#[ignore = "large; `.ci/full scale` runs it"]
fn connections_at_full_scale() {
    connections(60_000);
}

fn connections(wanted: usize) {
    let most = raise_descriptor_limit();
    let dir = temp_dir();
    let count = wanted.min(most.saturating_sub(SPARE_DESCRIPTORS));
    let settings = ["maxClientCnxns=0", "maxSessionTimeout=600000"];
    let server = Server::run(command_with_ulimit("-S -n 256", dir.path(), &settings));
    assert_eq!(server.metric("zk_max_file_descriptor_count"), most as f64);

    let began = Instant::now();
    let mut client = server.client();
    create(&mut client, "/x", b"").unwrap();
    client.close().unwrap();
    let mut crowd = Crowd::default();
    crowd.grow(server.address, count, Duration::from_secs(600));
    let connected = began.elapsed();

    crowd.request_all(&Request::Ping);
    crowd.request_all(&Request::GetData(PathWatch { path: "/x", watch: false }));
    crowd.request_all(&Request::SetData(SetDataRequest { path: "/x", data: Some(b"y"), version: -1 }));
    let high = high_water_mib(server.pid());
    eprintln!(
        "{count} of {wanted} clients: connected in {connected:?}, three replies each after {:?}; {high} MiB, {:?} of CPU time",
        began.elapsed(),
        processor_time(server.pid())
    );

    assert!(server.metric("zk_num_alive_connections") >= count as f64);
    assert!(server.metric("zk_open_file_descriptor_count") > count as f64);
    assert_eq!(server.metric("zk_global_sessions"), count as f64);
    let log_text = server.log_text();
    assert!(!log_text.contains("Too many connections"), "{log_text}");
    assert!(!log_text.contains("cannot accept"), "{log_text}");
}

#[test]
fn a_log_with_more_segments_than_descriptors_is_replayed() {
    replay(150);
}

#[test]
#[ignore = "large; `.ci/full scale` runs it"]
fn replay_at_full_scale() {
    replay(1_500);
}

fn replay(count: usize) {
    let dir = temp_dir();
    // `-n` sets the hard limit, too: the server cannot raise it, so it must not keep a descriptor open for each
    // segment.
    let start = || Server::run(command_with_ulimit("-n 100", dir.path(), &["preAllocSize=64", "snapCount=1000000"]));

    let server = start();
    let mut client = server.client();
    let mut written = 0;
    while segments(dir.path()).len() <= count {
        create(&mut client, &format!("/n{written}"), &[7; 30_000]).unwrap();
        written += 1;
    }
    server.kill();

    for _ in 0..2 {
        let server = start();
        assert!(server.banner.contains("transactions replayed"), "{}", server.banner);
        let mut client = server.client();
        assert!((0..written).all(|n| get(&mut client, &format!("/n{n}")) == Some(vec![7; 30_000])));
        set(&mut client, "/n0", &[7; 30_000]).unwrap();
        server.kill();
    }
}

/// Regression: 32 core threads needed more descriptors than were reserved.
#[test]
fn leaked_connections_do_not_stop_segments_or_snapshots_with_many_cores() {
    let dir = temp_dir();
    let settings = ["coreThreads=48", "maxClientCnxns=0", "preAllocSize=64", "snapCount=20"];
    let server = Server::run(command_with_ulimit("-n 600", dir.path(), &settings));
    let mut client = server.client();
    let leak = |_| BlockingClient::connect(server.address, Session::new(WAIT_MAX), WAIT_MAX).ok();
    let leaked = Vec::from_iter((0..600).map_while(leak));
    for _ in 0..100 {
        set(&mut client, "/", &[7; 30_000]).unwrap();
    }
    let log = server.log_text();
    assert!(leaked.len() > 100, "{log}");
    assert!(log.contains("the limit of open files"), "{log}");
    assert!(!log.contains("ERROR"), "{log}");
}
