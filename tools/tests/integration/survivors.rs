//! `corral-tool ensemble recover`, on the files of real members.
//!
//! **Not here**: the failover to a second site, and the return of the first (`server/tests/interop/operations`).

use corral_testkit::ensemble::{Ensemble, Implementation};
use corral_testkit::output::{Run, run};
use corral_testkit::{connect, create, get, wait_until};
use std::fs;
use std::process::Command;

const CORRAL: Implementation = Implementation::Corral;

fn recover(ensemble: &Ensemble, id: usize, options: &str) -> Run {
    let mut command = Command::new(env!("CARGO_BIN_EXE_corral-tool"));
    run(command.args(["ensemble", "recover", "--config"]).arg(ensemble.config(id)).args(options.split(' ')))
}

fn refusal(ensemble: &Ensemble, id: usize, options: &str) -> String {
    let run = recover(ensemble, id, options);
    assert!(run.code != Some(0) && run.err.lines().count() == 1, "{run:?}");
    run.err
}

#[test]
fn one_survivor_goes_on_alone_and_keeps_what_is_replaced() {
    let mut ensemble = Ensemble::new(3, 0);
    ensemble.set("reconfigEnabled=true");
    ensemble.start_all(&CORRAL);
    create(&mut connect(&[ensemble.address(1)]), "/node", b"kept").unwrap();
    let before = fs::read(ensemble.config(1)).unwrap();

    assert!(refusal(&ensemble, 1, "--survivors 1 --apply").contains("another"), "the server still runs");
    for id in [2, 3, 1] {
        ensemble.kill(id);
    }
    for (survivors, why) in [("2", "run it on the survivors"), ("1,9", "is not a member"), ("1,2", "are a quorum")] {
        assert!(refusal(&ensemble, 1, &format!("--survivors {survivors} --apply")).contains(why), "{survivors}");
    }
    let plan = recover(&ensemble, 1, "--survivors 1").expect_success();
    assert!(plan.contains("Dropped members: 2, 3.") && plan.contains("All later writes are lost"), "{plan}");
    assert_eq!(fs::read(ensemble.config(1)).unwrap(), before);

    recover(&ensemble, 1, "--survivors 1 --apply").expect_success();
    let kept = ensemble.dir(1).join("before-recovery-1");
    assert_eq!(fs::read(kept.join(ensemble.config(1).file_name().unwrap())).unwrap(), before);
    assert!(kept.join("epochs").is_file() && kept.join("membership").is_dir());

    ensemble.start(1, &CORRAL);
    let mut client = connect(&[ensemble.address(1)]);
    assert_eq!(get(&mut client, "/node").unwrap(), b"kept");
    create(&mut client, "/later", b"").unwrap();
}

/// Regression: the server started with the old members, but without the cluster id that protected its data.
#[test]
fn a_server_does_not_start_until_an_interrupted_recovery_is_repeated() {
    let mut ensemble = Ensemble::new(3, 0);
    ensemble.start_all(&CORRAL);
    create(&mut connect(&[ensemble.address(1)]), "/node", b"kept").unwrap();
    for id in 1..=3 {
        ensemble.kill(id);
    }
    let epochs = fs::read(ensemble.dir(1).join("epochs")).unwrap();

    // A directory in place of the temporary file makes the last write fail.
    let obstacle = ensemble.config(1).with_added_extension("tmp");
    fs::create_dir(&obstacle).unwrap();
    assert!(refusal(&ensemble, 1, "--survivors 1 --apply").contains("repeat this command"));
    ensemble.start(1, &CORRAL);
    wait_until("the server exits", || ensemble.try_wait(1).is_some());
    assert!(ensemble.log_text(1).contains("a recovery of this server was interrupted"));

    fs::remove_dir(&obstacle).unwrap();
    recover(&ensemble, 1, "--survivors 1 --apply").expect_success();
    assert_eq!(fs::read(ensemble.dir(1).join("before-recovery-1/epochs")).unwrap(), epochs);
    ensemble.start(1, &CORRAL);
    assert_eq!(get(&mut connect(&[ensemble.address(1)]), "/node").unwrap(), b"kept");
}

#[test]
fn the_survivor_with_the_latest_history_leads() {
    let mut ensemble = Ensemble::new(5, 2);
    ensemble.start_all(&CORRAL);
    ensemble.kill(5);
    create(&mut connect(&[ensemble.address(4)]), "/node", b"kept").unwrap();
    for id in 1..=4 {
        ensemble.kill(id);
    }

    for id in [5, 4] {
        recover(&ensemble, id, "--survivors 4,5 --apply").expect_success();
        ensemble.start(id, &CORRAL);
    }
    assert_eq!(get(&mut connect(&[ensemble.address(5)]), "/node").unwrap(), b"kept");
}

/// Regression: the recovered survivor adopted the old members from the other's vote, which undid its recovery.
#[test]
fn a_survivor_that_was_forgotten_can_be_recovered_later() {
    let mut ensemble = Ensemble::new(5, 2);
    ensemble.set("reconfigEnabled=true");
    ensemble.start_all(&CORRAL);
    for id in 1..=5 {
        ensemble.kill(id);
    }

    recover(&ensemble, 4, "--survivors 4,5 --apply").expect_success();
    ensemble.start(4, &CORRAL);
    ensemble.start(5, &CORRAL);
    wait_until("a warning names the remedy", || ensemble.log_text(4).contains("server 5 has other members than"));

    ensemble.kill(5);
    recover(&ensemble, 5, "--survivors 4,5 --apply").expect_success();
    ensemble.start(5, &CORRAL);
    create(&mut connect(&[ensemble.address(4)]), "/later", b"").unwrap();
}
