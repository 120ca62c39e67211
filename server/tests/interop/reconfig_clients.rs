//! Dynamic reconfiguration with the clients of other projects: Java's ZooKeeperAdmin, Curator's EnsembleTracker, and
//! kazoo's own tests. `clients.rs` runs those of kazoo against an ensemble of Corral's servers only, with the rest of
//! its suite.

use crate::clients::run_java;
use corral_testkit::ensemble::{CORRAL, Ensemble, ZOOKEEPER};
use corral_testkit::membership::PARTICIPANT;
use corral_testkit::succeed;
use corral_testkit::suites::{python, script};
use corral_testkit::zookeeper::Release;

/// One JVM tests two ensembles. In the mixed one, Apache's member leads first, and one of ours after it.
#[test]
fn java_and_curator() {
    let ensembles = [&CORRAL, &ZOOKEEPER].map(|leader| {
        let mut ensemble = Ensemble::reconfigurable(4);
        ensemble.grow(&[leader, &CORRAL, &CORRAL, &CORRAL], 3);
        ensemble
    });
    let lines = ensembles.each_ref().map(|ensemble| ensemble.participants(&[1, 2, 3, 4]));
    run_java("Reconfiguration", &lines.join(" "), &[]);
    for ensemble in &ensembles {
        let last = ensemble.configuration(1);
        assert_eq!(last.members(), [1, 2, 3].map(|id| ensemble.line(id, PARTICIPANT)).join("\n"));
        ensemble.assert_configuration(&last);
    }
}

#[test]
fn kazoo_with_an_apache_follower() {
    kazoo("1");
}

/// The member with the highest id wins the first election.
#[test]
fn kazoo_with_an_apache_leader() {
    kazoo("3");
}

fn kazoo(apache_members: &str) {
    let mut command = python();
    command.arg(script("kazoo_own_suite/corral_cluster.py")).env("ZOOKEEPER_CLASSPATH", Release::V3_9.class_path());
    succeed(command.env("APACHE_MEMBERS", apache_members).env("KAZOO_TESTS", "kazoo.tests.test_client::TestReconfig"));
}
