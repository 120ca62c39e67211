//! Startup of a member whose disks changed while it was down: it either starts with all its data, or refuses to start
//! and changes nothing.
//!
//! **Not here**: whole servers (`server/tests/integration/missing_disks.rs`); any sequence of such starts (the
//! simulator).

use crate::common::{contents, flip_in_file, memory_dir, restored, snapshots_in, write_log, write_snapshot};
use corral_engine::disk::files::{Files, real};
use corral_engine::disk::simulated::SimulatedDisk;
use corral_engine::history::cluster_id::Origin;
use corral_engine::history::high_water_mark::{self, HighWaterMark};
use corral_engine::history::identity::{self, Identity};
use corral_engine::history::layout::LOG_DIR;
use corral_engine::history::{DataLayout, Inventory, StartPlan, StoredHistory, adoption};
use corral_engine::txnlog::segment;
use corral_engine::{StorageError, Tree, snapshot};
use corral_proto::{ServerId, Zxid};
use parking_lot::RwLock;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tempfile::TempDir;

/// The high-water mark of [`member`], and the file in which earlier releases store it.
const MARK: HighWaterMark = HighWaterMark { history: Identity(7), logged: Zxid(4) };
const RELEASED_MARK: &str = "history=0000000000000007\nlogged=0000000000000004\ncrc32c=b7d65e03\n";

/// Where server 1 keeps its data, with the log on a disk of its own.
fn layout(home: &Path) -> DataLayout {
    let [data_dir, log_home] = ["data", "log"].map(|name| home.join(name));
    DataLayout { data_dir, log_home, member: Some(ServerId(1)), has_others: true, accept_loss: None }
}

/// Starts a member. Returns its last transaction, and whether it has lost its history.
fn start(files: Arc<dyn Files>, layout: DataLayout) -> Result<(Zxid, bool), StorageError> {
    let plan = StartPlan::new(Inventory::read(&layout)?, layout)?;
    let (history, restored) = plan.recover(files.thresholds(), 1, |_| ())?.apply(files, Identity(7), 1)?;

    let last = restored.recovered.last;
    Ok((last, history.epochs(last)?.is_lost()))
}

#[track_caller]
fn assert_refused(layout: &DataLayout, reason: &str) {
    let refused = start(real(), layout.clone()).unwrap_err().to_string();
    assert!(refused.contains(reason), "{refused}");
}

fn write(layout: &DataLayout, count: usize) {
    write_log(&layout.log_dir(), 32 << 10, count, 100);
}

/// Writes a snapshot of the whole history.
fn take_snapshot(layout: &DataLayout) -> PathBuf {
    let dir = layout.snapshot_dir();
    write_snapshot(&dir, &RwLock::new(restored(&dir, &layout.log_dir()).tree))
}

/// A member with four transactions.
fn member() -> (TempDir, DataLayout) {
    let home = memory_dir();
    let layout = layout(home.path());
    for dir in layout.homes() {
        fs::create_dir(dir).unwrap();
    }
    start(real(), layout.clone()).unwrap();
    write(&layout, 4);
    assert_eq!(start(real(), layout.clone()).unwrap(), (Zxid(4), false));
    (home, layout)
}

/// Corrupts the first batch, so that the start of the member sets its history aside.
fn lose_history(layout: &DataLayout) {
    let (_, path) = segment::list(&layout.log_dir()).unwrap().remove(0);
    flip_in_file(&path, 4096 + 100);
    assert_eq!(start(real(), layout.clone()).unwrap(), (Zxid::ZERO, true));
}

/// Regression: a member was killed between the rename of a snapshot and the sync of its directory. It restarted from
/// that snapshot, a power loss undid the rename, and the log that continued from it was corrupt.
#[test]
fn a_start_makes_the_snapshot_that_it_loads_durable() {
    let survives = |seed: u64, restarts: bool| {
        let (home, layout) = member();
        let dir = layout.snapshot_dir();
        let path = take_snapshot(&layout);
        let unnamed = path.with_extension("new");
        fs::rename(&path, &unnamed).unwrap();
        let sim_disk = SimulatedDisk::new(home.path(), seed);
        sim_disk.rename(&unnamed, &path).unwrap();
        if restarts {
            assert_eq!(start(Arc::new(sim_disk.clone()), layout).unwrap(), (Zxid(4), false));
        }
        sim_disk.lose_power();
        !snapshot::list(&dir).unwrap().is_empty()
    };
    assert!((0..20).any(|seed| !survives(seed, false)), "the rename alone is not durable");
    assert!((0..20).all(|seed| survives(seed, true)));
}

#[test]
fn a_start_that_fails_at_any_step_takes_nothing_from_the_history() {
    for kind in [None, Some(ErrorKind::Other), Some(ErrorKind::StorageFull), Some(ErrorKind::PermissionDenied)] {
        for step in 0.. {
            let (home, layout) = member();
            let sim_disk = SimulatedDisk::new(home.path(), step.into());
            match kind {
                None => sim_disk.cut_power_after(Some(step)),
                Some(kind) => sim_disk.set_fault(Some((step, kind))),
            }
            let outcome = start(Arc::new(sim_disk.clone()), layout.clone());
            assert!(matches!(outcome, Ok((Zxid(4), false)) | Err(_)), "{kind:?} at step {step}: {outcome:?}");
            let was_met = if kind.is_none() { !sim_disk.has_power() } else { !sim_disk.has_fault() };
            sim_disk.lose_power();
            assert_eq!(start(real(), layout.clone()).unwrap(), (Zxid(4), false), "{kind:?} at step {step}");
            if !was_met {
                assert!(step > 3, "a start has more steps");
                break;
            }
        }
    }
}

#[test]
fn the_data_of_another_member_is_refused_and_not_changed() {
    let (home, layout) = member();
    // The copy beside the log is older, as after a full disk.
    fs::remove_file(home.path().join("log/epochs")).unwrap();
    let before = contents(home.path());
    let other = DataLayout { member: Some(ServerId(2)), ..layout.clone() };
    assert_refused(&other, "this is the data of server 1, but myid says that this is server 2");
    assert!(before == contents(home.path()), "something was changed");
}

#[test]
fn the_log_after_a_lost_history_can_be_moved_to_another_disk_too() {
    let (home, old) = member();
    lose_history(&old);
    // It takes over a leader's history.
    write(&old, 3);
    let mut epochs = old.epochs(&real(), Zxid(3)).unwrap();
    epochs.take_over(epochs.accepted()).unwrap();
    let new = DataLayout { log_home: old.data_dir.clone(), ..old.clone() };
    assert_refused(&new, "or was the directory corral-log moved?");
    fs::rename(old.log_dir(), new.log_dir()).unwrap();
    assert_eq!(start(real(), new.clone()).unwrap().0, Zxid(3));
    fs::create_dir(home.path().join("third")).unwrap();
    let third = DataLayout { log_home: home.path().join("third"), ..new.clone() };
    let refused = start(real(), third.clone()).unwrap_err().to_string();
    let hint = format!("mv {} {}", new.data_dir.join(LOG_DIR).display(), third.log_home.display());
    assert!(refused.ends_with(&hint), "{refused}");
}

/// Regression: until its first segment was filled, the log of such a member counted as missing.
#[test]
fn a_member_that_stops_right_after_it_took_over_a_history_keeps_its_vote() {
    let (_home, layout) = member();
    let theirs = Zxid::new(7, 0);
    lose_history(&layout);
    let mut epochs = layout.epochs(&real(), Zxid::ZERO).unwrap();
    epochs.promise(7).unwrap();
    let mut tree = Tree::new(1);
    tree.begin_epoch(theirs);
    adoption::adopt(&snapshots_in(&layout.snapshot_dir()), &layout.log_dir(), &RwLock::new(tree), 0).unwrap();
    epochs.take_over(7).unwrap();
    assert_eq!(start(real(), layout).unwrap(), (theirs, false));
}

/// A full disk does not even take the number of the history.
#[test]
fn a_member_without_a_history_needs_no_number_beside_its_log() {
    let (_home, layout) = member();
    lose_history(&layout);
    for dir in [layout.log_home.clone(), layout.log_dir()] {
        fs::remove_file(dir.join(identity::FILE)).unwrap();
    }
    assert_eq!(start(real(), layout.clone()).unwrap(), (Zxid::ZERO, true));
    assert!(layout.log_dir().join(identity::FILE).exists(), "it is written again");
}

/// Regression: only the identity in the parent directory was compared, so the server replayed another server's log.
#[test]
fn a_directory_of_segments_from_another_server_is_refused() {
    let (_home, layout) = member();
    MARK.write(&*real(), &layout.data_dir).unwrap();
    Identity(8).write(&*real(), &layout.log_dir()).unwrap();
    assert_refused(&layout, "this log belongs to other data than");
    assert!(StoredHistory::locate(&layout.data_dir, Some(&layout.log_home)).is_err());
    fs::remove_file(layout.log_dir().join(identity::FILE)).unwrap();
    assert_eq!(start(real(), layout).unwrap(), (Zxid(4), false));
}

/// Regression: a mark of another identity was ignored, so the server replayed a foreign log onto its own snapshots.
#[test]
fn the_mark_reveals_a_log_that_was_swapped_together_with_all_identity_files() {
    let (_home, layout) = member();
    MARK.write(&*real(), &layout.data_dir).unwrap();
    Identity(8).write_all(&*real(), &layout.data_dir, &[&layout.log_dir(), &layout.log_home]).unwrap();

    assert_refused(&layout, "was written for another log");

    // Version 0.1 kept its mark for a while after it had accepted a loss.
    fs::write(layout.data_dir.join(high_water_mark::FILE), RELEASED_MARK).unwrap();
    assert_eq!(start(real(), layout).unwrap(), (Zxid(4), false));
}

#[test]
fn a_log_that_was_swapped_together_with_its_mark_is_refused() {
    let (_home, layout) = member();
    HighWaterMark { history: Identity(8), ..MARK }.write(&*real(), &layout.data_dir).unwrap();
    Identity(8).write(&*real(), &layout.log_dir()).unwrap();

    assert_refused(&layout, "this log belongs to other data than");
}

#[test]
fn a_log_that_was_copied_during_a_downgrade_is_accepted() {
    let (_home, layout) = member();
    MARK.write(&*real(), &layout.data_dir).unwrap();

    Identity(8).write(&*real(), &layout.log_dir()).unwrap();
    fs::write(layout.data_dir.join(high_water_mark::FILE), RELEASED_MARK).unwrap();
    assert_eq!(HighWaterMark::read(&layout.data_dir).unwrap(), Some(MARK));

    StoredHistory::locate(&layout.data_dir, Some(&layout.log_home)).unwrap();
    assert_eq!(start(real(), layout.clone()).unwrap(), (Zxid(4), false));
    assert_eq!(Identity::read(&layout.log_dir()).unwrap(), Some(Identity(7)));
}

/// Version 0.1 served such a log, and gave the snapshots no identity.
fn released_member_with_a_copied_log() -> (TempDir, DataLayout) {
    let (home, layout) = member();
    Identity(8).write(&*real(), &layout.log_dir()).unwrap();
    fs::remove_file(layout.snapshot_dir().join(identity::FILE)).unwrap();
    (home, layout)
}

#[test]
fn a_copied_log_opens_after_a_power_loss_at_any_step_of_claiming_it() {
    for seed in 0..8 {
        for step in 0.. {
            let (home, layout) = released_member_with_a_copied_log();

            let disk = SimulatedDisk::new(home.path(), seed);
            disk.cut_power_after(Some(step));
            let marked =
                start(Arc::new(disk.clone()), layout.clone()).and_then(|_| MARK.write(&disk, &layout.data_dir));
            disk.lose_power();

            assert_eq!(start(real(), layout).unwrap(), (Zxid(4), false), "seed {seed}, step {step}");
            if marked.is_ok() {
                break;
            }
        }
    }
}

#[test]
fn a_copied_log_opens_on_a_full_disk() {
    let (home, layout) = released_member_with_a_copied_log();

    let disk = SimulatedDisk::new(home.path(), 1);
    disk.set_free_space(0);
    assert_eq!(start(Arc::new(disk), layout.clone()).unwrap(), (Zxid(4), false));

    MARK.write(&*real(), &layout.data_dir).unwrap();
    assert_eq!(start(real(), layout).unwrap(), (Zxid(4), false));
}

/// Regression: after `rm -r corral-*`, it voted for an empty history with its old epoch.
#[test]
fn a_member_of_which_only_the_epochs_remain_does_not_vote() {
    let home = memory_dir();
    let layout = layout(home.path());
    for dir in layout.homes() {
        fs::create_dir(dir).unwrap();
    }
    layout.epochs(&real(), Zxid::new(3, 1)).unwrap();

    assert_eq!(start(real(), layout).unwrap(), (Zxid::ZERO, true));
}

fn standalone(layout: &DataLayout) -> DataLayout {
    DataLayout { member: None, has_others: false, ..layout.clone() }
}

/// Regression: the history got a new identity, so the mark no longer counted.
#[test]
fn the_mark_proves_a_loss_without_the_identity_file() {
    let (home, layout) = member();
    let layout = standalone(&layout);
    HighWaterMark { logged: Zxid(9), ..MARK }.write(&*real(), &layout.data_dir).unwrap();
    fs::remove_file(layout.data_dir.join(identity::FILE)).unwrap();
    let before = contents(home.path());

    let refused = start(real(), layout.clone()).unwrap_err().to_string();
    assert!(refused.ends_with("log.acceptLoss=0000000000000007"), "{refused}");
    assert!(before == contents(home.path()), "something was changed");

    let accepting = DataLayout { accept_loss: Some(Identity(7)), ..layout.clone() };
    assert_eq!(start(real(), accepting).unwrap().0, Zxid(4));
    assert_eq!(start(real(), layout).unwrap().0, Zxid(4));
}

#[test]
fn a_member_that_has_lost_its_history_does_not_serve_an_empty_tree_standalone() {
    let (_home, layout) = member();
    lose_history(&layout);

    assert_refused(&standalone(&layout), "has lost its history");
}

/// Regression: it started, and waited for ever for a leader.
#[test]
fn a_sole_voter_that_has_lost_its_history_is_refused_like_a_standalone_server() {
    let (_home, layout) = member();
    lose_history(&layout);

    let sole_voter = DataLayout { has_others: false, ..layout.clone() };
    let refused = start(real(), sole_voter).unwrap_err().to_string();
    assert_eq!(refused, start(real(), standalone(&layout)).unwrap_err().to_string());
}

#[test]
fn a_log_directory_that_is_yet_to_be_created_recovers_like_an_empty_one() {
    let home = memory_dir();
    let layout = layout(home.path());
    let plan = StartPlan::new(Inventory::read(&layout).unwrap(), layout).unwrap();

    let planned = plan.verify().unwrap().into_data().unwrap().recovered;
    assert_eq!(planned, restored(home.path(), home.path()).recovered);
}

/// A member that has taken over an epoch, and has a snapshot of its four transactions.
fn member_with_snapshot() -> (TempDir, DataLayout) {
    let (home, layout) = member();
    let mut epochs = layout.epochs(&real(), Zxid(4)).unwrap();
    epochs.promise(2).unwrap();
    epochs.take_over(2).unwrap();

    take_snapshot(&layout);
    (home, layout)
}

/// Regression: it kept its vote, and as a leader replaced the complete data of the others.
#[test]
fn a_member_without_log_and_identity_neither_votes_nor_serves_standalone() {
    let (_home, layout) = member_with_snapshot();
    fs::remove_dir_all(layout.log_dir()).unwrap();
    for dir in layout.homes() {
        fs::remove_file(dir.join(identity::FILE)).unwrap();
    }

    assert_eq!(start(real(), layout.clone()).unwrap(), (Zxid(4), true));

    // The member prepares an empty segment while it waits for a leader.
    write(&layout, 0);
    assert!(start(real(), standalone(&layout)).is_err());
}

/// Regression: it waited for ever for a leader, even after its log was put back.
#[test]
fn a_sole_voter_without_segments_is_refused_and_keeps_its_vote() {
    let (_home, layout) = member_with_snapshot();
    let layout = DataLayout { has_others: false, ..layout };
    fs::remove_dir_all(layout.log_dir()).unwrap();
    fs::create_dir(layout.log_dir()).unwrap();

    assert_refused(&layout, "the log is missing");

    let accepting = DataLayout { accept_loss: Some(Identity(7)), ..layout };
    assert_eq!(start(real(), accepting).unwrap(), (Zxid(4), false));
}

#[test]
fn a_disowned_copy_of_the_log_is_not_taken_back() {
    let (_home, moved) = member();
    let rolled_back = DataLayout { log_home: moved.data_dir.clone(), ..moved.clone() };
    fs::create_dir(rolled_back.log_dir()).unwrap();
    write(&rolled_back, 2);
    fs::write(moved.data_dir.join("corral.lock"), format!("log={}\n", moved.log_home.display())).unwrap();

    assert_refused(&rolled_back, "is not marked as the current one");
}

#[test]
fn swapped_settings_are_named() {
    let (_home, layout) = member();

    let swapped = DataLayout { data_dir: layout.log_home.clone(), log_home: layout.data_dir.clone(), ..layout.clone() };
    assert_refused(&swapped, "Set dataDir to the parent of corral-snapshots");
}

#[test]
fn a_dangling_link_is_named() {
    let (_home, layout) = member();

    fs::remove_dir_all(layout.snapshot_dir()).unwrap();
    std::os::unix::fs::symlink("unmounted", layout.snapshot_dir()).unwrap();
    assert_refused(&layout, "symbolic link whose target is missing");
}

/// Regression: the tools took it for a `dataLogDir`, and passed a log that the server refuses.
#[test]
fn a_data_directory_is_recognized_without_its_snapshots_and_its_mark() {
    let dir = memory_dir();
    fs::write(dir.path().join("corral-ends"), "0\n").unwrap();

    assert!(StoredHistory::is_data_dir(dir.path()));
}

#[test]
fn without_a_mark_the_start_of_the_last_epoch_proves_a_loss() {
    for (previous, expected) in [(4, (Zxid(4), false)), (5, (Zxid::ZERO, true))] {
        let (_home, layout) = member_with_snapshot();
        let origin = Origin { cluster_id: None, lineage: format!("- 2:abc:{previous}") };
        layout.epochs(&real(), Zxid(4)).unwrap().set_identity("none", origin).unwrap();

        assert_eq!(start(real(), standalone(&layout)).is_ok(), previous == 4);
        assert_eq!(start(real(), layout).unwrap(), expected);
    }
}

/// Regression: the member renounced its vote only if `dataDir` had the epochs.
#[test]
fn the_copy_of_the_epochs_suffices_to_record_a_lost_log() {
    let (_home, layout) = member_with_snapshot();
    fs::remove_file(layout.data_dir.join("epochs")).unwrap();
    fs::remove_dir_all(layout.log_dir()).unwrap();
    fs::create_dir(layout.log_dir()).unwrap();

    assert_eq!(start(real(), layout).unwrap(), (Zxid(4), true));
}

#[test]
fn snapshots_of_another_history_are_refused_except_after_a_downgrade() {
    let (_home, layout) = member_with_snapshot();
    Identity(8).write(&*real(), &layout.snapshot_dir()).unwrap();

    assert_refused(&layout, "these snapshots belong to another log");

    fs::write(layout.data_dir.join(high_water_mark::FILE), RELEASED_MARK).unwrap();
    assert_eq!(start(real(), layout.clone()).unwrap(), (Zxid(4), false));
    assert_eq!(Identity::read(&layout.snapshot_dir()).unwrap(), Some(Identity(7)));
}

#[test]
fn without_a_mark_the_snapshots_reveal_a_foreign_log() {
    let (_home, layout) = member_with_snapshot();
    Identity(8).write(&*real(), &layout.log_dir()).unwrap();

    assert_refused(&layout, "this log belongs to other data than");
}

/// A former member whose epochs prove a fifth transaction, which its log lacks.
fn rolled_back_after_a_standalone_start() -> (TempDir, DataLayout) {
    let (home, layout) = member_with_snapshot();
    let mut epochs = layout.epochs(&real(), Zxid(4)).unwrap();
    epochs.set_identity("none", Origin { cluster_id: None, lineage: "- 2:abc:5".to_owned() }).unwrap();
    epochs.mark_standalone(Zxid(5)).unwrap();
    (home, layout)
}

#[test]
fn a_standalone_start_keeps_the_evidence_of_the_epochs() {
    let (_home, layout) = rolled_back_after_a_standalone_start();

    assert_refused(&standalone(&layout), "previously reached 0x5");
    assert_eq!(start(real(), layout.clone()).unwrap(), (Zxid::ZERO, true));
}

#[test]
fn a_loss_that_only_the_copy_of_the_epochs_proves_is_accepted_once() {
    let (_home, layout) = rolled_back_after_a_standalone_start();
    let layout = standalone(&layout);
    fs::remove_file(layout.data_dir.join("epochs")).unwrap();

    let accepting = DataLayout { accept_loss: Some(Identity(7)), ..layout.clone() };
    let plan = StartPlan::new(Inventory::read(&accepting).unwrap(), accepting).unwrap();
    let recovery = plan.recover(real().thresholds(), 1, |_| ()).unwrap();
    let (history, restored) = recovery.apply(real(), Identity(8), 1).unwrap();
    history.mark_standalone(restored.recovered.last).unwrap();

    assert_eq!(start(real(), layout).unwrap(), (Zxid(4), false));
}
