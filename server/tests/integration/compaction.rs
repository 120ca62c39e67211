//! A server with `autopurge.purgeInterval=0` keeps every write, in about the space that ZooKeeper needs for it.

use corral_engine::txnlog::recover;
use corral_testkit::{Server, create, eventually, get, segments, temp_dir};
use rand::rngs::SmallRng;
use rand::{RngCore, SeedableRng};

/// The bytes that ZooKeeper logs for the creation of a node with 100 bytes, at least.
const APACHE_BYTES: u64 = 171;
const SEGMENT_BYTES: u64 = 1 << 20;
const WRITES: u64 = 1500;

#[test]
fn single_writes_are_kept_in_less_than_twice_zookeepers_space() {
    let (dir, settings) = (temp_dir(), ["autopurge.purgeInterval=0", "snapCount=500", "scrub.intervalSeconds=1"]);
    let server = Server::start(dir.path(), &settings);
    let (mut client, mut random, mut data) = (server.client(), SmallRng::seed_from_u64(1), [0; 100]);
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
