//! The memory of a leader whose followers are paused, or take a snapshot while clients write.

use crate::backpressure::create_numbered;
use corral_testkit::connect;
use corral_testkit::ensemble::{CORRAL, Ensemble};
use corral_testkit::writers::Writers;

/// Regression: each record that waited for the follower kept the whole buffer of its batch alive, a megabyte
/// for a few bytes.
#[test]
fn a_paused_follower_does_not_use_up_its_leaders_memory() {
    let ensemble = Ensemble::started(3, 0, "syncLimit=1000");
    let leader = ensemble.leader();
    let stopped = leader % 3 + 1;
    ensemble.pause(stopped);
    let writers = Writers::start(&[ensemble.address(leader)], 4);
    writers.await_more(4000);
    let high = ensemble.high_water_mib(leader);
    assert!(high < 150, "{high} MiB");
    ensemble.resume(stopped);
    writers.await_more(100);
    let promised = writers.finish();
    ensemble.check(&promised);
}

/// Regression: while a learner took its snapshot, the leader kept the following txns in memory as whole
/// buffers, and never freed them. This cost half a gigabyte per join, and gigabytes if the learner was paused.
#[test]
#[ignore = "large; `.ci/full scale` runs it"]
fn learners_that_join_under_load_do_not_use_up_their_leaders_memory() {
    let mut ensemble = Ensemble::started(3, 0, "syncLimit=1000");
    let leader = ensemble.leader();
    let joins = leader % 3 + 1;
    let mut client = connect(&[ensemble.address(leader)]);
    create_numbered(&mut client, 2000, &[7; 10_000]);
    drop(client);
    let writers = Writers::start(&[ensemble.address(leader)], 4);
    for _ in 0..2 {
        ensemble.kill(joins);
        ensemble.wipe(joins);
        ensemble.start(joins, &CORRAL);
        // Pause the learner during its synchronization, or just after.
        writers.await_more(100);
        ensemble.pause(joins);
        writers.await_more(1500);
        ensemble.resume(joins);
        ensemble.await_serving(joins);
    }
    let high = ensemble.high_water_mib(leader);
    assert!(high < 250, "{high} MiB for 20 MiB of data");
    let promised = writers.finish();
    ensemble.check(&promised);
}
