//! Measures the memory that clients cost, and checks that large things work: idle connections, a million
//! watches, long lists of children, the largest values, a watch on a large subtree.
//!
//! With `--nocapture` each test prints its measurements. The kernel's memory for sockets does not count.

use corral_net::client::{BlockingClient, Session};
use corral_proto::jute::{StrList, put_string};
use corral_proto::keeper::{Batch, FEATURE_FLAGS_PATH, ReadKind};
use corral_proto::request::{AddWatchMode, PathWatch, Request, SetWatchesRequest};
use corral_proto::response::Response;
use corral_proto::{EventType, OpCode, Zxid};
use corral_testkit::crowd::raise_descriptor_limit;
use corral_testkit::raw::{RawClient, payload};
use corral_testkit::{
    Server, WAIT_MAX, command, create, create_many, eventually, get, high_water_mib, keeper, temp_dir,
};
use std::path::Path;

/// Number of packets for as many paths as one client may watch again at once.
const PACKETS: usize = 12;

/// Starts a server with one core, so that one worker has all the connections, and raises the descriptor limit
/// to the maximum. Small segments keep the buffers of their preallocation out of the measurements.
fn server(dir: &Path) -> Server {
    raise_descriptor_limit();
    Server::start(dir, &["maxClientCnxns=0", "maxSessionTimeout=600000", "coreThreads=1", "preAllocSize=128"])
}

fn client(server: &Server) -> BlockingClient {
    BlockingClient::connect(server.address, Session::new(10 * WAIT_MAX), WAIT_MAX)
        .expect("the server accepts a session")
}

/// The resident memory of the server without its program, in bytes.
fn resident(server: &Server) -> usize {
    corral_engine::proc::memory_bytes(server.pid(), "RssAnon").expect("the server runs") as usize
}

/// The memory in bytes that each of `count` things takes, if `add` makes all of them.
fn bytes_each(server: &Server, what: &str, count: usize, add: impl FnOnce()) -> usize {
    let before = resident(server);
    add();
    let each = resident(server).saturating_sub(before) / count;
    println!("{each} bytes for each of {count} {what}");
    each
}

#[test]
#[ignore = "needs more than 1,024 descriptors; .ci/run runs it"]
fn in_a_crowd_an_idle_connection_takes_less_than_4_kib() {
    idle_connections(1_000);
}

#[test]
#[ignore = "large; `.ci/full scale` runs it"]
fn idle_connections_at_full_scale() {
    idle_connections(10_000);
}

fn idle_connections(count: usize) {
    let dir = temp_dir();
    let server = server(dir.path());
    let connect = |count: usize| (0..count).map(|_| client(&server)).collect::<Vec<_>>();
    let warm = connect(100);
    let mut crowd = Vec::new();
    let each = bytes_each(&server, "idle connections", count, || crowd = connect(count));
    assert!(each <= 4096, "{each} bytes");
    drop((warm, crowd));
}

/// Regression: each kept the buffers of its largest reply and its longest pipeline, 80 kB.
#[test]
#[ignore = "needs more than 1,024 descriptors; .ci/run runs it"]
fn in_a_crowd_idle_connections_return_their_buffers() {
    let dir = temp_dir();
    let server = server(dir.path());
    create(&mut server.client(), "/config", &[7; 30_000]).unwrap();
    let mut crowd = Vec::from_iter((0..900).map(|_| client(&server)));
    let each = bytes_each(&server, "connections that were busy", crowd.len(), || {
        for client in crowd.iter_mut() {
            get(client, "/config");
        }
    });
    assert!(each * crowd.len() < 12 << 20, "{each} bytes");
}

/// Regression: each client had its whole request and its whole reply in memory at the same time.
#[test]
fn large_multi_reads_share_one_budget() {
    // With a fixed threshold, glibc returns every large buffer to the kernel, so only memory in use counts.
    let in_use = growth_by_multi_reads(&[("MALLOC_MMAP_THRESHOLD_", "131072")]);
    assert!(in_use < 200, "{in_use} MiB");

    // By default, it retains freed buffers in the arena of each thread.
    let resident = growth_by_multi_reads(&[]);
    assert!(resident < 200 + 4 * 64, "{resident} MiB");
}

/// By how many MiB the peak memory of a server with four cores grows while 32 clients each send a large multiRead.
fn growth_by_multi_reads(environment: &[(&str, &str)]) -> u64 {
    let dir = temp_dir();
    let mut command = command(dir.path(), &["coreThreads=4"]);
    command.envs(environment.iter().copied());
    let server = Server::run(command);

    let path = format!("/{}", "p".repeat(100_000));
    create(&mut server.client(), &path, &[7; 200_000]).unwrap();
    let reads = Batch::encode(&[keeper::read(ReadKind::GetData, &path); 80]);
    let request = [&1i32.to_be_bytes()[..], &OpCode::MultiRead.code().to_be_bytes(), &reads].concat();
    let before = high_water_mib(server.pid());
    std::thread::scope(|scope| {
        for _ in 0..32 {
            scope.spawn(|| {
                let mut client = RawClient::with_session(server.address, WAIT_MAX);
                client
                    .send([payload(1, &Request::GetData(PathWatch { path: FEATURE_FLAGS_PATH, watch: false }))])
                    .unwrap();
                client.receive().unwrap();
                client.send([request.clone()]).unwrap();
                assert!(client.receive().unwrap().len() > 16_000_000);
            });
        }
    });
    high_water_mib(server.pid()) - before
}

/// Sets `count` watches like a client that reconnects, in twelve packets.
fn watch_again(client: &mut BlockingClient, prefix: &str, count: usize) {
    let per_packet = count.div_ceil(PACKETS);
    let numbers: Vec<usize> = (0..count).collect();
    for some in numbers.chunks(per_packet) {
        let mut raw = Vec::new();
        for n in some.iter() {
            put_string(&mut raw, &format!("/{prefix}/{n:07}"));
        }
        let exist = StrList::from_encoded(some.len() as u32, &raw);
        let [data, child, persistent, recursive] = [StrList::EMPTY; 4];
        let relative_zxid = Zxid(i64::MAX);
        let watches = SetWatchesRequest { relative_zxid, data, exist, child, persistent, recursive };
        client.request(&Request::SetWatches2(watches)).expect("the watches are set");
    }
}

#[test]
fn a_watch_takes_at_most_100_bytes() {
    watches(10_000);
}

#[test]
#[ignore = "large; `.ci/full scale` runs it"]
fn watches_at_full_scale() {
    watches(100_000);
}

fn watches(count: usize) {
    let dir = temp_dir();
    let server = server(dir.path());
    let mut clients: Vec<BlockingClient> = (0..10).map(|_| client(&server)).collect();
    watch_again(&mut clients[0], "warm", 1000);

    let each = bytes_each(&server, "watches", 10 * count, || {
        for (n, client) in clients.iter_mut().enumerate() {
            watch_again(client, &format!("w{n}"), count);
        }
    });
    // The allocator may have free memory of threads that have ended, or not.
    let allocator = (1 << 20) / (10 * count);
    assert!(each <= 100 + allocator, "{each} bytes");

    // Check that the watches exist: the first and the last one of a client fire.
    let mut other = client(&server);
    create(&mut other, "/w7", b"").unwrap();
    for n in [0, count - 1] {
        let path = format!("/w7/{n:07}");
        create(&mut other, &path, b"").unwrap();
        assert_eq!(clients[7].wait_event().unwrap(), Some((EventType::NodeCreated, path)));
    }

    // The server removes the watches of closed connections.
    drop(clients);
    eventually("no watches are left", || {
        let reply = corral_net::client::four_letter_word(server.address, "mntr", WAIT_MAX).expect("the server replies");
        reply.contains("zk_watch_count\t0").then_some(())
    });
}

#[test]
fn long_lists_of_children_and_the_largest_values_work() {
    let dir = temp_dir();
    let server = server(dir.path());
    let mut client = client(&server);
    create(&mut client, "/p", b"").unwrap();
    let paths: Vec<String> = (0..10_000).map(|n| format!("/p/child-with-a-name-{n:05}")).collect();
    create_many(&mut client, &paths, 0);
    match client.request(&Request::GetChildren(PathWatch { path: "/p", watch: false })).unwrap() {
        Response::Children(names) => assert_eq!(names.iter().count(), paths.len()),
        other => panic!("{other:?}"),
    }
    // The largest value that fits into a request by default, beside its path, ACL and flags.
    let largest = vec![7; 1_048_575 - 80];
    create(&mut client, "/large", &largest).unwrap();
    assert_eq!(get(&mut client, "/large"), Some(largest));
}

#[test]
fn a_recursive_watch_reports_each_node_of_a_large_subtree() {
    recursive_watch(10_000);
}

#[test]
#[ignore = "large; `.ci/full scale` runs it"]
fn recursive_watch_at_full_scale() {
    recursive_watch(100_000);
}

fn recursive_watch(count: usize) {
    let dir = temp_dir();
    let server = server(dir.path());
    let mut watcher = client(&server);
    let mut writer = client(&server);
    create(&mut writer, "/tree", b"").unwrap();
    watcher.request(&Request::AddWatch("/tree", AddWatchMode::Recursive)).expect("the watch is set");
    let paths: Vec<String> = (0..count).map(|n| format!("/tree/{n:06}")).collect();
    std::thread::scope(|scope| {
        scope.spawn(|| create_many(&mut writer, &paths, 0));
        for path in &paths {
            assert_eq!(watcher.wait_event().unwrap(), Some((EventType::NodeCreated, path.clone())));
        }
    });
}
