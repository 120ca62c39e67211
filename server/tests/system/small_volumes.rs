//! A server that purges keeps taking writes on a volume that its usual retention would fill.

use corral_engine::disk::filesystem::free_bytes;
use corral_engine::snapshot;
use corral_testkit::ensemble::{CORRAL, Ensemble};
use corral_testkit::image::Image;
use corral_testkit::namespaces::isolate_mounts;
use corral_testkit::{Server, connect, create, create_nodes, get, set, temp_dir, wait_until};
use std::fs;

/// Regression: three snapshot intervals did not fit, and writes blocked for good.
#[test]
fn snapshots_are_taken_early_and_fewer_are_retained() {
    isolate_mounts();
    let image = Image::new("ext4", 64);
    image.fill(14 << 20);
    let settings = ["snapSizeLimitInKb=1000000", "snapshot.compression=none"];
    let server = Server::start(image.path(), &settings);
    let mut client = server.client();
    create_nodes(&mut client, "/n", 20, &[0; 100_000]);
    for n in 0..=255 {
        set(&mut client, "/n0", &[n; 200_000]).unwrap();
    }
    let log = server.log_text();
    assert!(log.contains("taking a snapshot early"), "{log}");
    assert!(log.contains("disk space is short"), "{log}");
    server.kill();
    assert_eq!(get(&mut Server::start(image.path(), &settings).client(), "/n0"), Some(vec![255; 200_000]));
    assert!(Server::start(image.path(), &["preAllocSize=4096"]).log_text().contains("so writes may block"));
}

/// Regression: purging followed only a successful snapshot.
#[test]
fn a_full_snapshot_volume_is_purged_at_startup() {
    isolate_mounts();
    let image = Image::new("ext4", 64);
    let log = temp_dir();
    let log_dir = format!("dataLogDir={}", log.path().display());
    let count = || snapshot::list(&image.path().join("corral-snapshots")).unwrap().len();
    let server = Server::start(image.path(), &[&log_dir, "snapCount=4", "autopurge.purgeInterval=0"]);
    let mut client = server.client();
    wait_until("there are many snapshots", || set(&mut client, "/", b"").is_ok() && count() > 6);
    server.kill();
    image.fill(0);
    let _server = Server::start(image.path(), &[&log_dir]);
    wait_until("the old ones are purged", || count() == 3);
}

/// Regression: the log took the freed space while the snapshot waited for its retry, and then no snapshot fitted.
#[test]
fn a_volume_that_was_full_for_a_while_recovers() {
    isolate_mounts();
    let image = Image::new("ext4", 64);
    image.fill(32 << 20);
    let server = Server::start(image.path(), &["snapSizeLimitInKb=1000000", "snapshot.compression=none"]);
    let mut client = server.client();
    create_nodes(&mut client, "/n", 30, &[0; 200_000]);
    let other = image.path().join("other");
    fs::write(&other, vec![1; free_bytes(image.path()).unwrap().unwrap() as usize - (2 << 20)]).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for n in 0..=255 {
                set(&mut client, "/n0", &[n; 200_000]).unwrap();
            }
        });
        wait_until("two snapshots have failed", || server.metric("zk_snapshot_failures") >= 2.0);
        fs::remove_file(other).unwrap();
    });
}

/// Regression: the member's own log left no space for the leader's snapshot.
#[test]
fn a_returning_member_makes_space_for_its_leaders_snapshot() {
    isolate_mounts();
    let image = Image::new("ext4", 64);
    let mut ensemble = Ensemble::new(3, 0);
    fs::write(image.path().join("myid"), "1").unwrap();
    ensemble.set("snapSizeLimitInKb=1000000\nsnapshot.compression=none\ncommitLogCount=1\nsnapshotSizeFactor=-1");
    ensemble.set_for_member(1, &format!("dataDir={}", image.path().display()));
    ensemble.start_each(&[&CORRAL; 3]);
    let mut client = connect(&[ensemble.address(1)]);
    for n in 0..50 {
        set(&mut client, "/", &[n; 200_000]).unwrap();
    }
    ensemble.kill(1);
    image.fill(5 << 20);
    let mut client = connect(&[ensemble.address(3)]);
    create_nodes(&mut client, "/n", 40, &[0; 200_000]);
    ensemble.start(1, &CORRAL);
    ensemble.await_all();
    assert!(ensemble.log_text(1).contains("is replaced by a snapshot"));
}

/// Regression: the server reserved three segments, and purged nothing for a write that needed more.
#[test]
fn a_write_of_many_segments_gets_its_space() {
    isolate_mounts();
    let image = Image::new("ext4", 64);
    image.fill(40 << 20);
    let settings =
        ["preAllocSize=256", "jute.maxbuffer=5000000", "autopurge.snapRetainCount=30", "snapshot.compression=none"];
    let server = Server::start(image.path(), &settings);
    let mut client = server.client();
    for n in 1..=16 {
        set(&mut client, "/", &vec![n; 4_000_000]).unwrap();
    }
    assert!(server.log_text().contains("disk space is short"));
}

/// Regression: the uncommitted writes took the space of the snapshot, and the member never voted again.
#[test]
fn a_deposed_leader_whose_writes_exceed_its_volume_serves_again() {
    isolate_mounts();
    let images = [(); 3].map(|()| Image::new("ext4", 64));
    let mut ensemble = Ensemble::new(3, 0);
    ensemble.set("preAllocSize=1024\nsnapshot.compression=none");
    ensemble.use_short_sync_limit();
    for (id, image) in (1..).zip(&images) {
        image.fill(14 << 20);
        fs::write(image.path().join("myid"), id.to_string()).unwrap();
        ensemble.set_for_member(id, &format!("dataDir={}", image.path().display()));
    }
    ensemble.start_each(&[&CORRAL; 3]);
    assert_eq!(ensemble.leader(), 3);

    let clients: Vec<_> = (0..20).map(|_| connect(&[ensemble.address(3)])).collect();
    ensemble.pause(1);
    ensemble.pause(2);
    std::thread::scope(|scope| {
        for (number, mut client) in clients.into_iter().enumerate() {
            let path = format!("/{number}");
            scope.spawn(move || create(&mut client, &path, &vec![1; 900_000]).expect_err("there is no quorum"));
        }
    });

    // The next leader lacks those writes.
    ensemble.kill_members([1, 2]);
    ensemble.pause(3);
    ensemble.start_members([1, 2], &CORRAL);
    set(&mut connect(&[ensemble.address(1)]), "/", b"").unwrap();
    ensemble.resume(3);
    ensemble.await_all();
    let mut client = connect(&[ensemble.address(3)]);
    for n in 0..100 {
        set(&mut client, "/", &[n; 200_000]).unwrap();
    }
    ensemble.check_digests();
    assert!(!ensemble.all_log_text().contains("within initLimit"), "no learner has waited for space until its timeout");
}
