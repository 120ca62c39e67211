//! No acknowledged write is lost, whatever happens to the process (R5). Real files, real binary.
//!
//! **Not here**: a power loss that keeps any part of the unsynced blocks. The engine's own tests cover that
//! without a process.

use corral_proto::request::{PathWatch, Request, SetDataRequest};
use corral_testkit::raw::RawClient;
use corral_testkit::{
    Server, WAIT_MAX, assert_nodes, create, create_nodes, eventually, get, segments, set, temp_dir, wait_until,
};
use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

fn snapshots(dir: &Path) -> usize {
    fs::read_dir(dir.join("corral-snapshots"))
        .unwrap()
        .flatten()
        .filter(|entry| entry.file_name() != "corral-identity")
        .count()
}

/// Returns the number of log records per disk write while `load` runs.
fn batch_size(server: &Server, load: impl FnOnce()) -> f64 {
    let sample = || (server.metric("zk_log_records"), server.metric("zk_log_batches"));
    let before = sample();
    load();
    let after = sample();
    (after.0 - before.0) / (after.1 - before.1)
}

#[test]
fn a_disk_write_takes_more_commits_under_more_load() {
    let dir = temp_dir();
    let server = Server::start(dir.path(), &["preAllocSize=16384"]);
    let mut client = server.client();
    create(&mut client, "/x", b"").unwrap();
    let alone = batch_size(&server, || {
        for n in 0..100 {
            set(&mut client, "/x", &[n]).unwrap();
        }
    });
    let together = batch_size(&server, || {
        std::thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| {
                    let requests = [Request::SetData(SetDataRequest { path: "/x", data: Some(b"y"), version: -1 }); 60];
                    let mut client = server.client();
                    for _ in 0..20 {
                        client.pipeline(&requests, |_, header, _| assert_eq!(header.error, 0)).unwrap();
                    }
                });
            }
        });
    });
    assert!(alone < 1.5, "one synchronous client: {alone} commits per disk write");
    assert!(together > 4.0 * alone, "{together} commits per disk write with 480 in flight, {alone} with one");
}

/// The server takes snapshots during writes, and deletes old snapshots and the segments that only these needed.
/// A restart then replays only a little of the log.
#[test]
fn retention_deletes_old_snapshots_and_segments_and_loses_nothing() {
    let dir = temp_dir();
    let settings = ["preAllocSize=64", "snapCount=100", "snapshot.compression=zstd"];
    let server = Server::start(dir.path(), &settings);
    let mut client = server.client();
    for n in 0..3000 {
        create(&mut client, &format!("/n{n}"), n.to_string().as_bytes()).unwrap();
    }
    let first = dir.path().join("corral-log/log-0000000001");
    corral_testkit::eventually("the first segment is deleted", || {
        // The server deletes old files after a snapshot, and takes a snapshot only after writes.
        set(&mut client, "/n0", b"0").unwrap();
        (!first.exists() && snapshots(dir.path()) <= 4).then_some(())
    });
    assert!(server.metric("zk_cnt_snapshottime") >= 3.0);
    server.kill();
    let server = Server::start(dir.path(), &settings);
    let replayed =
        server.banner.lines().find_map(|line| line.split_once('(')?.1.strip_suffix(" transactions replayed)"));
    let replayed: u64 = replayed.unwrap().parse().unwrap();
    assert!(replayed < 1500, "{replayed} transactions were replayed");
    let mut client = server.client();
    for n in 0..3000 {
        assert_eq!(get(&mut client, &format!("/n{n}")), Some(n.to_string().into()));
    }
}

/// A corrupt snapshot is reported and skipped. If the log does not reach back to an older snapshot, the server
/// refuses to start.
#[test]
fn a_damaged_snapshot_is_skipped_if_an_older_one_and_the_log_suffice() {
    let dir = temp_dir();
    let settings = ["preAllocSize=64", "snapCount=100"];
    let server = Server::start(dir.path(), &settings);
    let mut client = server.client();
    create_nodes(&mut client, "/n", 1000, b"x");
    wait_until("three snapshots are taken", || server.metric("zk_cnt_snapshottime") >= 3.0);
    server.kill();
    let whole_snapshots = || corral_engine::snapshot::list(&dir.path().join("corral-snapshots")).unwrap();
    let corrupt = |path: &Path| {
        let mut bytes = fs::read(path).unwrap();
        bytes.truncate(bytes.len() - 1);
        fs::write(path, bytes).unwrap();
    };
    corrupt(&whole_snapshots()[0].1);
    let server = Server::start(dir.path(), &settings);
    let mut client = server.client();
    assert_nodes(&mut client, "/n", 1000);
    server.kill();
    let first = dir.path().join("corral-log/log-0000000001");
    if !first.exists() {
        for (_, path) in whole_snapshots().iter() {
            corrupt(path);
        }
        let (code, stderr) = corral_testkit::run_to_end(dir.path(), &settings);
        assert_eq!(code, Some(3), "{stderr}");
    }
}

fn resident_bytes(pid: u32) -> u64 {
    corral_engine::proc::memory_bytes(pid, "VmRSS").unwrap()
}

/// Some connections announce a frame and never complete it, others never read their replies. The server's
/// memory must depend on the bytes that it received, not on what the clients announced or requested.
#[test]
fn hostile_connections_cost_bounded_memory_and_do_not_block_others() {
    use std::io::Write;
    let dir = temp_dir();
    let server = Server::start(dir.path(), &["maxClientCnxns=0"]);
    let mut client = server.client();
    create(&mut client, "/big", &vec![1; 500_000]).unwrap();
    let before = resident_bytes(server.pid());
    let stop = AtomicBool::new(false);
    let served = AtomicU64::new(0);
    std::thread::scope(|scope| {
        let steady = scope.spawn(|| {
            let mut client = server.client();
            while !stop.load(Ordering::Relaxed) {
                set(&mut client, "/big", b"small").unwrap();
                set(&mut client, "/big", &vec![1; 500_000]).unwrap();
                served.fetch_add(2, Ordering::Relaxed);
            }
        });
        let mut held = Vec::new();
        for _ in 0..200 {
            let mut stream = std::net::TcpStream::connect(server.address).unwrap();
            stream.write_all(&1_000_000u32.to_be_bytes()).unwrap();
            stream.write_all(&[0; 5000]).unwrap();
            held.push(stream);
        }
        for _ in 0..4 {
            // This client requests 2,000 × 500 kB and reads none of it.
            let mut greedy = RawClient::with_session(server.address, WAIT_MAX).stream;
            let mut requests = Vec::new();
            for xid in 0..2000 {
                corral_net::put_frame(&mut requests, |out| {
                    use corral_proto::Jute;
                    let op = corral_proto::OpCode::GetData.code();
                    corral_proto::RequestHeader { xid: corral_proto::Xid(xid), op }.encode(out);
                    Request::GetData(PathWatch { path: "/big", watch: false }).encode(out);
                });
            }
            greedy.write_all(&requests).unwrap();
            held.push(greedy);
        }
        // Another client is served in the meantime. After its 40 writes the server has handled the hostile
        // requests as far as it ever will.
        wait_until("the steady client is served", || served.load(Ordering::Relaxed) >= 40);
        let after = resident_bytes(server.pid());
        stop.store(true, Ordering::Relaxed);
        steady.join().unwrap();
        let grown = after.saturating_sub(before) >> 20;
        assert!(grown < 64, "grown by {grown} MiB");
    });
}

/// Regression: a member whose log was full took no snapshot, so it never released the log that its snapshots covered.
#[test]
fn startup_releases_the_log_that_the_retained_snapshots_cover() {
    let dir = temp_dir();
    let settings = ["preAllocSize=64", "snapCount=40"];
    let server = Server::start(dir.path(), &[&settings[..], &["autopurge.purgeInterval=0"]].concat());
    let mut client = server.client();
    eventually("there are many snapshots", || {
        for _ in 0..40 {
            set(&mut client, "/", &[7; 3000]).unwrap();
        }
        (corral_engine::snapshot::list(&dir.path().join("corral-snapshots")).unwrap().len() >= 12).then_some(())
    });
    server.kill();
    let before = segments(dir.path()).len();
    let server = Server::start(dir.path(), &["preAllocSize=64", "snapCount=1000000", "snapSizeLimitInKb=0"]);
    eventually("the covered segments are gone", || (segments(dir.path()).len() < before * 2 / 3).then_some(()));
    server.kill();
    assert_eq!(get(&mut Server::start(dir.path(), &settings).client(), "/"), Some(vec![7; 3000]));
}
