//! Faults of real file systems that end by themselves, and so must need no operator.

use super::trial::{Outcome, Trial};
use corral_testkit::ensemble::{Ensemble, Implementation};
use corral_testkit::image::Image;
use corral_testkit::{eventually, external, succeed, wait_until};
use std::fs;
use std::time::Instant;

const VOTERS: [usize; 3] = [1, 2, 3];
const UNIT: &str = include_str!("../../../packaging/debian/corral-server.corral.service");

/// A running ensemble in which each member has a disk of its own.
fn on_own_disks(implementation: Implementation, settings: &str) -> ([Image; 3], Trial) {
    let disks = VOTERS.map(|_| Image::new("ext4", 128));
    let mut trial = Trial::new(implementation, Ensemble::new(3, 0));
    trial.ensemble.set(&format!("log.io=pwrite\n{settings}"));
    for (id, disk) in VOTERS.into_iter().zip(&disks) {
        fs::write(disk.path().join("myid"), id.to_string()).unwrap();
        trial.ensemble.set_for_member(id, &format!("dataDir={}", disk.path().display()));
    }

    trial.bootstrap(&VOTERS);
    (disks, trial)
}

fn write_back(disk: &Image) {
    succeed(external("sync").arg("--file-system").arg(disk.path()));
}

/// The number of complete snapshots, of either implementation.
fn count_snapshots(disk: &Image) -> usize {
    let dirs = ["corral-snapshots", "version-2"].map(|name| fs::read_dir(disk.path().join(name)));
    let names = dirs.into_iter().flatten().flatten().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.filter(|name| name.starts_with("snapshot") && !name.ends_with(".new")).count()
}

pub(super) fn power_cut_without_syncs(implementation: Implementation) -> Outcome {
    let (disks, mut trial) = on_own_disks(implementation, "forceSync=no\nsnapCount=600");

    let unsynced_since = Instant::now();
    trial.await_writes_at(&VOTERS);
    for disk in &disks {
        write_back(disk);
    }

    for (disk, before) in disks.iter().zip(disks.each_ref().map(count_snapshots)) {
        wait_until("a snapshot is taken", || count_snapshots(disk) > before);
    }
    trial.await_writes_at(&VOTERS);

    for id in VOTERS {
        trial.ensemble.pause(id);
    }
    for (id, disk) in VOTERS.into_iter().zip(&disks) {
        disk.fail();
        trial.kill(id);
        disk.unmount();
        disk.mount();
    }
    trial.allow_loss_since(unsynced_since);

    for id in VOTERS {
        trial.start(id);
    }
    trial.finish()
}

/// Waits until a server exits, and checks that the packaged unit would restart it.
fn await_retried_exit(trial: &mut Trial, id: usize) {
    let status = eventually("the server exits", || trial.ensemble.try_wait(id));
    if trial.is_corral() {
        let code = status.code().expect("it does not crash").to_string();
        let lists = UNIT.lines().filter_map(|line| line.strip_prefix("RestartPreventExitStatus="));
        let mut final_codes = lists.flat_map(str::split_whitespace).chain(["0"]);
        assert!(!final_codes.any(|listed| listed == code), "the unit gives up after exit code {code}");
    }
}

pub(super) fn disk_returns(implementation: Implementation) -> Outcome {
    let (disks, mut trial) = on_own_disks(implementation, "");
    let [follower, ..] = trial.roles();
    let disk = &disks[follower - 1];

    write_back(disk);
    disk.fail();
    if trial.is_corral() {
        await_retried_exit(&mut trial, follower);
    } else {
        trial.kill(follower);
    }
    trial.start(follower);
    await_retried_exit(&mut trial, follower);

    disk.unmount();
    trial.start(follower);
    await_retried_exit(&mut trial, follower);

    disk.mount();
    trial.join(follower);
    trial.finish()
}
