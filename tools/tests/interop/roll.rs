//! Tests `corral-tool ensemble roll` with ZooKeeper servers.

use corral_testkit::load::Writer;
use corral_testkit::local_ensemble::{Kind, LocalEnsemble, steps};

#[test]
fn apaches_servers_are_restarted_by_a_command() {
    let ensemble = LocalEnsemble::start(Kind::Apache, &[]);
    let started = ensemble.processes();
    let mut writer = Writer::new(ensemble.addresses());
    writer.create("/a", 0);
    // Otherwise the end of the session would be one more txn.
    writer.client.close().unwrap();
    let command = ensemble.restart_command();
    let output = ensemble.roll_hosts(&command, &[]).expect_success();
    let now = ensemble.processes();
    assert!(now.iter().zip(&started).all(|(now, old)| now.0 != old.0 && now.0 != "-"), "{output}{now:?}");
    let restarts: Vec<&str> = steps(&output).into_iter().filter(|step| step.ends_with(": restart")).collect();
    assert!(restarts.len() == 3, "{output}");
    assert!(restarts[2].ends_with(" (leader): restart"), "{output}");

    // The new leader shows the zxid with which its epoch begins. Back as a follower, it shows that of the last txn,
    // which is older.
    let leader = now.iter().position(|(_, role)| role == "leader").unwrap();
    ensemble.roll_hosts(&command, &["--timeout", "2m", &ensemble.addresses()[leader].to_string()]).expect_success();
}
