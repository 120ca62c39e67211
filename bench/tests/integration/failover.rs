//! Loads on a real ensemble whose leader changes, or that loses acknowledged writes.

use corral_net::client::four_letter_word;
use corral_testkit::WAIT_MAX;
use corral_testkit::bench::{finish, interrupt, load_at, outcome};
use corral_testkit::ensemble::{CORRAL, Ensemble};
use corral_testkit::{Process, signal, succeed, temp_dir, wait_until};
use std::fs;
use std::process::Command;

const LOAD: &str = "--duration 10m --warmup 0 --rate 300 --connections 2 --keys 20 --json -";

/// Waits until a member has applied several hundred more transactions in one epoch, which only the load can cause.
fn await_writes(ensemble: &Ensemble, id: usize) {
    let zxid = || {
        let text = four_letter_word(ensemble.address(id), "srvr", WAIT_MAX).ok()?;
        u64::from_str_radix(text.lines().find_map(|line| line.strip_prefix("Zxid: 0x"))?, 16).ok()
    };

    let mut first = 0;
    wait_until("the load has written", || {
        let Some(now) = zxid() else { return false };
        if now >> 32 != first >> 32 {
            first = now;
        }
        now > first + 300
    });
}

#[test]
fn a_change_of_leader_is_reported_and_loses_no_write() {
    let mut ensemble = Ensemble::started(3, 0, "");
    let leader = ensemble.leader();
    let follower = leader % 3 + 1;

    let load = Process::spawn(&mut load_at(&[ensemble.address(follower)], LOAD));
    await_writes(&ensemble, follower);
    ensemble.kill(leader);
    await_writes(&ensemble, follower);

    let (_, report, _) = outcome(&interrupt(load));
    assert_ne!(report["elections"].as_array().unwrap().len(), 0, "{report:#}");
    let check = &report["write_check"];
    assert!(check["lost"] == 0 && check["why_incomplete"].is_null(), "{check:#}");
    assert!(check["checked"].as_u64() > Some(300), "{check:#}");
    assert!(crate::page(&report).contains("newly elected leader"));
}

/// All members go back to an earlier state, as after a power cut with `forceSync=no`.
#[test]
fn a_lost_write_fails_the_run_and_is_named() {
    let mut ensemble = Ensemble::started(3, 0, "");
    let load = Process::spawn(&mut load_at(&ensemble.addresses(), LOAD));
    await_writes(&ensemble, 1);

    let copies = temp_dir();
    let copy = |id: usize| copies.path().join(id.to_string());
    ensemble.kill_members(1..=3);
    for id in 1..=3 {
        succeed(Command::new("cp").arg("-a").arg(ensemble.dir(id)).arg(copy(id)));
    }
    ensemble.start_all(&CORRAL);
    await_writes(&ensemble, 1);

    ensemble.kill_members(1..=3);
    for id in 1..=3 {
        fs::remove_dir_all(ensemble.dir(id)).unwrap();
        succeed(Command::new("cp").arg("-a").arg(copy(id)).arg(ensemble.dir(id)));
    }
    ensemble.start_all(&CORRAL);
    // They refuse the load's clients, which have seen later zxids.
    ensemble.await_all();

    signal(load.id(), libc::SIGINT);
    let (code, report, _) = outcome(&finish(load));
    let loss = &report["write_check"]["first_loss"];
    assert_eq!(code, Some(4), "{report:#}");
    assert!(loss["path"].as_str().unwrap().starts_with("/corral-bench/run-"), "{loss:#}");
    assert!(loss["zxid"].as_str().unwrap().starts_with("0x"), "{loss:#}");
}
