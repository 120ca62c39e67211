//! A server with `autopurge.purgeInterval=0` keeps every write, in about the space that ZooKeeper needs for it.

use corral_engine::snapshot;
use corral_engine::txnlog::{recover, recover_after};
use corral_proto::Zxid;
use corral_testkit::ensemble::{CORRAL, Ensemble};
use corral_testkit::{Server, connect, create, eventually, get, segments, set, temp_dir};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

/// The bytes that ZooKeeper logs for the creation of a node with 100 bytes, at least.
const APACHE_BYTES: u64 = 171;
const SEGMENT_BYTES: u64 = 1 << 20;
const WRITES: u64 = 1500;

#[test]
fn single_writes_are_kept_in_less_than_twice_zookeepers_space() {
    let dir = temp_dir();
    let settings = ["autopurge.purgeInterval=0", "snapCount=500", "scrub.intervalSeconds=1"];
    let server = Server::start(dir.path(), &settings);
    let mut client = server.client();
    let mut random = SmallRng::seed_from_u64(1);
    let mut data = [0; 100];
    for n in 0..WRITES {
        random.fill_bytes(&mut data);
        create(&mut client, &format!("/n{n}"), &data).unwrap();
    }
    eventually("all but the current and the preallocated segment are compacted", || {
        let mut sizes: Vec<u64> =
            segments(dir.path()).iter().flat_map(|path| path.metadata()).map(|file| file.len()).collect();
        sizes.retain(|size| *size != SEGMENT_BYTES);
        let is_small = sizes.iter().sum::<u64>() < 2 * APACHE_BYTES * WRITES;
        (sizes.len() as u64 >= WRITES * 4096 / SEGMENT_BYTES && is_small).then_some(())
    });
    let passes = server.metric("zk_scrub_passes");
    eventually("the compacted log is scrubbed", || (server.metric("zk_scrub_passes") >= passes + 2.0).then_some(()));
    assert_eq!(server.metric("zk_scrub_damaged_files"), 0.0);
    server.kill();

    assert!(recover(&dir.path().join("corral-log"), |_| ()).unwrap().records > WRITES, "the log is complete");
    let server = Server::start(dir.path(), &settings);
    assert_eq!(get(&mut server.client(), &format!("/n{}", WRITES - 1)).as_deref(), Some(&data[..]));
}

/// Regression: a member that received a snapshot deleted all its snapshots and segments.
#[test]
fn a_history_that_a_snapshot_replaces_is_kept_until_it_is_purged() {
    let settings = "autopurge.purgeInterval=0\ncommitLogCount=1\nsnapshotSizeFactor=-1";
    let mut ensemble = Ensemble::started_in_order(&[&CORRAL; 3], 0, settings);
    create(&mut connect(&[ensemble.address(1)]), "/early", b"").unwrap();
    ensemble.kill(1);
    for n in 0..3 {
        create(&mut connect(&[ensemble.address(2)]), &format!("/n{n}"), b"").unwrap();
    }
    ensemble.start(1, &CORRAL);
    create(&mut connect(&[ensemble.address(1)]), "/late", b"").unwrap();
    let kept = ensemble.dir(1).join("corral-log.superseded-1");
    assert_eq!(recover_after(&kept, Zxid::new(1, 0), |_| ()).unwrap().records, 2);
    ensemble.set("autopurge.purgeInterval=1\nsnapCount=10");
    ensemble.restart(1, &CORRAL);
    assert!(kept.exists(), "only one snapshot is newer");

    let mut client = connect(&[ensemble.address(1)]);
    eventually("further snapshots displace the copy", || {
        set(&mut client, "/late", b"").unwrap();
        (!kept.exists()).then_some(())
    });
}

/// Regression: each start began to count at zero.
#[test]
fn restarts_do_not_postpone_a_snapshot() {
    let dir = temp_dir();
    let start = || Server::start(dir.path(), &["autopurge.purgeInterval=0", "snapCount=100"]);
    for _ in 0..3 {
        let server = start();
        let mut client = server.client();
        for _ in 0..40 {
            set(&mut client, "/", b"").unwrap();
        }
    }
    let _server = start();
    eventually("there is a snapshot", || snapshot::list(&dir.path().join("corral-snapshots")).unwrap().pop());
}
