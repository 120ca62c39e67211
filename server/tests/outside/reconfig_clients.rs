//! Dynamic reconfiguration with the clients of other projects: Java's ZooKeeperAdmin, Curator's EnsembleTracker, and kazoo's own
//! tests. `programs.rs` runs those of kazoo against an ensemble of Corral's servers only, with the rest of its suite.

use crate::common::ensemble::{Ensemble, Implementation};
use crate::common::membership::PARTICIPANT;
use crate::common::trials::{Test, is_full};
use crate::programs::{KAZOOS_IMPORTS, java, java_jars, program, python_with, run, with_program};
use libtest_mimic::Failed;
use std::path::Path;
use std::process::Command;

const CORRAL: Implementation = Implementation::Corral;

/// The tests of this module.
pub(crate) fn tests() -> Vec<Test> {
    let jars = java_jars();
    let python = python_with(KAZOOS_IMPORTS).filter(|_| jars.is_some());
    let with_kazoo = |name: &str, apache_members: &'static str| {
        let jars = jars.clone().unwrap_or_default();
        let needs = "kazoo[sasl,test], and the jars of ZooKeeper";
        with_program(name, python.clone(), needs, move |python| kazoo(python, &jars, apache_members))
    };
    let mut tests = vec![
        with_program("java_and_curator", jars.clone(), "a Java compiler, and the jars of Curator", java_and_curator),
        with_kazoo("kazoo_with_an_apache_member_1", "1"),
    ];
    // The member with the highest id wins the first election.
    if is_full() {
        tests.push(with_kazoo("kazoo_with_an_apache_member_3", "3"));
    }
    tests
}

/// One JVM tests two ensembles. In the mixed one, Apache's member leads first, and one of ours after it.
fn java_and_curator(jars: &Path) -> Result<(), Failed> {
    let apache = Implementation::Apache(format!("{}/*", jars.display()));
    let ensembles = [&CORRAL, &apache].map(|leader| {
        let mut ensemble = Ensemble::reconfigurable(4);
        ensemble.grow(&[leader, &CORRAL, &CORRAL, &CORRAL], 3);
        ensemble
    });
    let lines = ensembles.each_ref().map(|ensemble| ensemble.participants(&[1, 2, 3, 4]));
    java(jars, "Reconfiguration", "Reconfiguration", &lines.join(" "), &[])?;
    for ensemble in &ensembles {
        let last = ensemble.configuration(1);
        assert_eq!(last.members(), [1, 2, 3].map(|id| ensemble.line(id, PARTICIPANT)).join("\n"));
        ensemble.assert_configuration(&last);
    }
    Ok(())
}

fn kazoo(python: &Path, jars: &Path, apache_members: &str) -> Result<(), Failed> {
    let mut command = Command::new(python);
    command.arg(program("kazoo_own_suite/corral_cluster.py")).env("ZOOKEEPER_CLASSPATH", jars.join("*"));
    run(command.env("APACHE_MEMBERS", apache_members).env("KAZOO_TESTS", "kazoo.tests.test_client::TestReconfig"))
}
