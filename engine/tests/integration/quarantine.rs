//! Sets a history aside, because it is corrupt or because the leader does not know it, and cuts the power at every
//! single step. Afterwards every file must still exist, under its old or its new name, and the member must know that it
//! has lost its history.

use crate::common::memory_dir;
use corral_engine::StorageError;
use corral_engine::disk::files::{Files, real};
use corral_engine::disk::simulated::SimulatedDisk;
use corral_engine::history::epochs::Epochs;
use corral_engine::history::layout::{DataLayout, LOG_DIR, SNAPSHOT_DIR};
use corral_engine::history::quarantine;
use corral_proto::{ServerId, Zxid};
use std::fs;
use std::path::Path;
use std::sync::Arc;
use tempfile::TempDir;

/// Makes the directory of a member, with a log of two files and one snapshot.
fn member() -> TempDir {
    let home = memory_dir();
    for (dir, files) in [(LOG_DIR, &["log-1", "log-2"][..]), (SNAPSHOT_DIR, &["snapshot-1"])] {
        fs::create_dir(home.path().join(dir)).unwrap();
        for name in files.iter() {
            fs::write(home.path().join(dir).join(name), name).unwrap();
        }
    }
    Epochs::open(real(), home.path(), Zxid::new(3, 1)).unwrap();
    home
}

fn layout(home: &Path) -> DataLayout {
    let [data_dir, log_home] = [home; 2].map(Path::to_owned);
    DataLayout { data_dir, log_home, member: Some(ServerId(1)), has_others: true, accept_loss: None }
}

/// The directories in `home`, each with the names of its files.
fn contents(home: &Path) -> Vec<(String, Vec<String>)> {
    let names = |dir: &Path| {
        let mut names: Vec<String> =
            fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    };
    let dirs = names(home).into_iter().filter(|name| home.join(name).is_dir());
    dirs.map(|name| (name.clone(), names(&home.join(name)))).collect()
}

/// Runs `work` again and again, with the power cut one step later each time, until it completes.
fn at_every_step(work: impl Fn(&Path, Arc<dyn Files>) -> Result<(), StorageError>) {
    let mut is_done = false;
    let mut steps = 0;
    while !is_done {
        for draw in 0..20 {
            let home = member();
            let sim_disk = SimulatedDisk::new(home.path(), draw);
            sim_disk.cut_power_after(Some(steps));

            is_done = work(home.path(), Arc::new(sim_disk.clone())).is_ok();
            assert!(is_done || !sim_disk.has_power(), "only the power cut may make it fail");
            sim_disk.lose_power();

            let found = contents(home.path());
            let all: Vec<&String> = found.iter().flat_map(|(_, names)| names).collect();
            assert_eq!(all.len(), 3, "each file must exist exactly once: {found:?}");

            let epochs = Epochs::open(real(), home.path(), Zxid::ZERO).unwrap();
            let is_moved = found.iter().any(|(dir, names)| dir.contains(".") && !names.is_empty());
            assert!(epochs.is_lost() || (!is_moved && !is_done), "step {steps}: {found:?}");
            let is_empty = |name: &str| found.iter().any(|(dir, names)| dir == name && names.is_empty());
            assert!(!is_done || (is_empty(LOG_DIR) && is_empty(SNAPSHOT_DIR)), "{found:?}");
        }
        steps += 1;
    }

    assert!(steps > 6, "the work took too few steps to prove anything");
}

#[test]
fn a_corrupt_history_is_kept_whenever_the_power_fails() {
    at_every_step(|home, files| {
        let corruption = StorageError::Corrupt { file: home.join("log-1"), offset: 0, why: "it is".to_owned() };
        quarantine::corrupt(&files, &layout(home), corruption).map(drop)
    });
}

#[test]
fn an_abandoned_history_is_kept_whenever_the_power_fails() {
    at_every_step(|home, files| {
        let mut epochs = Epochs::open(files.clone(), home, Zxid::ZERO)?;
        quarantine::diverged(&*files, &layout(home), &mut epochs).map(drop)
    });
}

/// The copy must not change the original history, however much of the copy exists.
#[test]
fn a_copy_of_a_history_is_complete_once_it_is_reported() {
    let all = |dir: &str, found: &[(String, Vec<String>)]| {
        let names = found.iter().filter(|(name, _)| name == dir).flat_map(|(_, names)| names.clone());
        names.collect::<Vec<_>>()
    };
    let mut is_done = false;
    for step in 0.. {
        for draw in 0..20 {
            let home = member();
            let sim_disk = SimulatedDisk::new(home.path(), draw);
            sim_disk.cut_power_after(Some(step));
            is_done = quarantine::copy(&sim_disk, &layout(home.path())).is_ok();
            sim_disk.lose_power();
            let found = contents(home.path());
            assert_eq!(all(LOG_DIR, &found), ["log-1", "log-2"], "step {step}");
            assert_eq!(all(SNAPSHOT_DIR, &found), ["snapshot-1"], "step {step}");
            if is_done {
                assert_eq!(all("corral-log.given-up-1", &found), ["log-1", "log-2"]);
                assert_eq!(all("corral-snapshots.given-up-1", &found), ["snapshot-1"]);
            }
        }
        if is_done {
            assert!(step > 6, "the copy took too few steps to prove anything");
            return;
        }
    }
}

/// Regression: a copy failed on a member that had once taken a leader's history. That leaves a working
/// directory among the snapshots, and a directory cannot be hard-linked.
#[test]
fn a_directory_among_the_snapshots_does_not_prevent_a_copy() {
    let home = member();
    let snapshots = home.path().join(SNAPSHOT_DIR);
    fs::create_dir(snapshots.join("adopted")).unwrap();
    quarantine::copy(&*real(), &layout(home.path())).unwrap();
    let found = contents(home.path());
    let copied = |name: &str| found.iter().find(|(dir, _)| dir == name).map(|(_, files)| files.join(" "));
    assert_eq!(copied("corral-log.given-up-1").as_deref(), Some("log-1 log-2"));
    assert_eq!(copied("corral-snapshots.given-up-1").as_deref(), Some("snapshot-1"));
}

/// Regression: hard links cannot cross file systems, so the log was not copied.
#[test]
fn a_log_on_another_file_system_is_copied_there() {
    let home = member();
    let other_disk = crate::common::tempdir();
    let log_dir = home.path().join(LOG_DIR);
    fs::remove_dir_all(&log_dir).unwrap();
    std::os::unix::fs::symlink(other_disk.path(), &log_dir).unwrap();
    fs::write(log_dir.join("log-1"), "segment").unwrap();

    let first = quarantine::copy(&*real(), &layout(home.path())).unwrap();
    let second = quarantine::copy(&*real(), &layout(home.path())).unwrap();

    assert_ne!(first, second);
    for copy in [first, second] {
        assert_eq!(fs::read_to_string(copy.join("log-1")).unwrap(), "segment");
    }
}

/// Regression: a start took such a copy for complete, and purging then deleted the other segments.
#[test]
fn an_interrupted_copy_has_the_first_segment_only_if_it_has_all() {
    for steps in 0.. {
        let home = member();
        let sim_disk = SimulatedDisk::new(home.path(), 1);
        sim_disk.cut_power_after(Some(steps));
        let is_done = quarantine::copy(&sim_disk, &layout(home.path())).is_ok();

        let copy = home.path().join("corral-log.given-up-1");
        if is_done || copy.join("log-1").exists() {
            assert!(copy.join("log-2").exists(), "after {steps} steps");
        }
        if is_done {
            break;
        }
    }
}
