//! Applications with the recipes of kazoo and Curator go through a mistaken `deleteall` and its restore, on Corral and
//! on ZooKeeper. The history comes from a Corral follower.

use corral_testkit::applications::{Application, Library, items};
use corral_testkit::ensemble::{CORRAL, Ensemble, Implementation, ZOOKEEPER};
use corral_testkit::operator::enable_admin;
use corral_testkit::output::run;
use corral_testkit::sequences::{SETTINGS, check_that_numbers_go_on, cli, restore_path};
use corral_testkit::{built, wait_until};
use std::process::Command;

/// The member whose files are read.
const SOURCE: usize = 1;
/// The leader, to which all clients are connected.
const TARGET: usize = 3;

fn start(voters: &Implementation) -> Ensemble {
    let mut ensemble = Ensemble::new(3, 0);
    ensemble.set(SETTINGS);
    if *voters == CORRAL {
        enable_admin(&ensemble);
    }
    ensemble.start_each(&[&CORRAL, voters, voters]);
    ensemble
}

fn recipes_go_on(voters: &Implementation) {
    let ensemble = start(voters);
    let target = ensemble.address(TARGET);

    for (library, path) in [(Library::Kazoo, "/kazoo"), (Library::Curator, "/curator")] {
        let start = || Application::start(library, &[target], path);
        let [mut holder, mut worker] = [start(), start()];
        worker.put(&items(0..15));
        assert_eq!(worker.drain(), items(0..15));
        worker.put(&items(15..20));
        assert!(holder.try_acquire());

        cli(target, &format!("deleteall {path}"));
        assert!(holder.holds_lock(), "neither recipe watches its own node");

        // The operator does what the plan says about the holder.
        let plan = restore_path(ensemble.dir(SOURCE), path, target, "").expect_success();
        let session = holder.session().to_string();
        assert!(plan.lines().any(|line| line.starts_with(&session) && line.contains("/lock/")), "{plan}");
        assert!(!plan.lines().any(|line| line.starts_with(&worker.session().to_string())), "{plan}");
        if *voters == CORRAL {
            let options = ["top", "--hosts", &target.to_string(), "--end-session", &session];
            run(Command::new(built("corral-tool")).args(options)).expect_success();
            wait_until("the holder learns of its loss", || holder.lost_sessions() == 1);
        } else {
            holder = start();
        }

        // With its new session, Curator may have created the path again, so the point is taken from the plan.
        let (_, point) = plan.split_once("as of transaction ").unwrap();
        let options = format!("--zxid {} --apply", point.split(' ').next().unwrap());
        restore_path(ensemble.dir(SOURCE), path, target, &options).expect_success();

        worker.put(&items(20..50));
        assert_eq!(worker.drain(), items(15..50), "{library:?}");

        worker.try_acquire();
        wait_until("the lock has a holder", || holder.holds_lock() || worker.holds_lock());
        assert!(!start().try_acquire(), "{library:?}");
        assert_ne!(holder.holds_lock(), worker.holds_lock(), "{library:?}");
    }
}

#[test]
fn recipes_go_on_with_corral() {
    recipes_go_on(&CORRAL);
}

#[test]
fn recipes_go_on_with_zookeeper() {
    recipes_go_on(&ZOOKEEPER);
}

#[test]
fn sequence_numbers_go_on_with_zookeeper() {
    let ensemble = start(&ZOOKEEPER);
    check_that_numbers_go_on(ensemble.dir(SOURCE), ensemble.address(TARGET));
}
