//! `corral-tool ensemble recover` on observers whose voters ran ZooKeeper, and so have left no record of themselves.
//!
//! **Not here**: ensembles that Corral has led (the integration tests).

use corral_testkit::ensemble::{CORRAL, Ensemble, ZOOKEEPER};
use corral_testkit::{built, connect, create, get, succeed};
use std::os::unix::fs::{MetadataExt, chown};
use std::process::Command;

/// Regression: the first two survivors elected a leader, and the third gave up an acknowledged write.
#[test]
fn the_first_election_waits_for_the_survivor_with_the_latest_history() {
    let mut ensemble = Ensemble::new(5, 3);
    for id in 1..=5 {
        ensemble.start(id, if id <= 2 { &ZOOKEEPER } else { &CORRAL });
    }
    ensemble.await_all();

    ensemble.kill(4);
    ensemble.kill(5);
    create(&mut connect(&[ensemble.address(3)]), "/node", b"kept").unwrap();
    ensemble.kill_all();

    // A server need not own its `dataDir`, and others cannot read what root writes there.
    chown(ensemble.dir(3).join("corral-log"), Some(1001), None).unwrap();
    for id in 3..=5 {
        let arguments = ["ensemble", "recover", "--survivors", "3,4,5", "--apply", "--config"];
        succeed(Command::new(built("corral-tool")).args(arguments).arg(ensemble.config(id)));
    }
    assert_eq!(ensemble.dir(3).join("epochs").metadata().unwrap().uid(), 1001);

    ensemble.start_members([4, 5], &CORRAL);
    ensemble.await_log(5, "server 3 does not take part");

    ensemble.start(3, &CORRAL);
    assert_eq!(get(&mut connect(&[ensemble.address(5)]), "/node").unwrap(), b"kept");
}
