//! Copies of a backup in a store that keeps only names and bytes: complete, incomplete, and with a stale manifest.

use super::Rig;
use crate::common::{EPOCH_MS, corral_tool, file, flip, set, write_log};
use corral_engine::disk::files::RealFiles;
use corral_engine::history::cluster_id::{ClusterId, Origin};
use corral_engine::history::from_backup;
use corral_engine::txnlog::segment;
use corral_proto::Zxid;
use corral_testkit::output::Run;
use std::fs;
use std::path::{Path, PathBuf};

const MANIFEST: &str = "manifest.json";
const FIRST_BASE: &str = "base-000001-0000000000000000-v2";

/// Copies the files, but no empty directories, and deletes nothing.
fn upload(from: &Path, to: &Path) {
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        if entry.path().is_dir() {
            upload(&entry.path(), &to.join(entry.file_name()));
        } else {
            fs::create_dir_all(to).unwrap();
            fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
        }
    }
}

fn truncate(path: &Path, removed_bytes: u64) {
    let file = fs::File::options().write(true).open(path).unwrap();
    file.set_len(file.metadata().unwrap().len() - removed_bytes).unwrap();
}

impl Rig {
    fn bucket(&self) -> PathBuf {
        self.backup.with_file_name("bucket")
    }

    /// Extends the log to transaction `last`, backs it up, and uploads the backup.
    fn upload_up_to(&self, last: i64) {
        for (_, path) in segment::list(&self.log).unwrap() {
            fs::remove_file(path).unwrap();
        }
        write_log(&self.log, &(1..=last).map(|zxid| vec![set(zxid, 3000)]).collect::<Vec<_>>());
        self.upload_backup();
    }

    fn upload_backup(&self) {
        self.back_up().expect_code(0);
        upload(&self.backup, &self.bucket());
    }

    fn restore_bucket(&self, options: &[&str]) -> Run {
        let _ = fs::remove_dir_all(&self.new);
        corral_tool(&[&["restore"], options].concat(), &[&self.bucket(), &self.new])
    }

    #[track_caller]
    fn assert_complete(&self, last: i64) {
        self.restore_bucket(&[]).expect_success();
        assert_eq!(from_backup::read(&self.new), Some(Zxid(last)));
    }

    #[track_caller]
    fn assert_unchecked(&self, last: i64) {
        self.restore_bucket(&[]).expect_message(0, "cannot be checked");
        assert_eq!(from_backup::read(&self.new), Some(Zxid(last)));
    }

    /// The restore is refused because of `damage`, and its remedy restores the transactions up to `last`.
    #[track_caller]
    fn assert_incomplete(&self, damage: &str, last: i64) {
        let later = (2 * EPOCH_MS).to_string();
        for target in [&[][..], &["--time", &later]] {
            let refused = self.restore_bucket(target);
            refused.expect_message(1, damage);
            assert!(refused.err.contains("--allow-incomplete"), "{refused:?}");
            assert!(!self.new.exists());

            let allowed = self.restore_bucket(&[target, &["--allow-incomplete"]].concat()).expect_code(0);
            assert!(allowed.err.contains(damage), "{allowed:?}");
            assert_eq!(from_backup::read(&self.new), Some(Zxid(last)));
        }
    }
}

#[test]
fn a_copy_without_empty_directories_is_restored_and_continued() {
    let rig = Rig::new();
    rig.upload_up_to(10);
    rig.assert_complete(10);

    rig.adopt(50);
    rig.upload_backup();
    rig.assert_complete(50);
    assert!(corral_tool(&["backup"], &[&rig.data, &rig.bucket()]).expect_success().contains(" added"));
}

/// Regression: a copy without its newest segment was restored without a warning.
#[test]
fn a_log_that_ends_early_is_restored_only_on_request() {
    let rig = Rig::new();
    for last in [10, 20, 30] {
        rig.upload_up_to(last);
    }
    rig.assert_complete(30);

    let versions = segment::list(&rig.bucket().join(FIRST_BASE).join("corral-log")).unwrap();
    let [(_, oldest), (_, middle), (_, newest)] = &versions[..] else { panic!("{versions:?}") };
    fs::remove_file(middle).unwrap();
    flip(newest, fs::metadata(newest).unwrap().len() - 5000);
    rig.assert_incomplete("is corrupt", 20);
    truncate(newest, 6000);
    rig.assert_incomplete("log-0000000001 has only", 20);
    fs::write(newest, "").unwrap();
    rig.assert_incomplete("log-0000000001 has only", 10);
    fs::remove_file(newest).unwrap();
    rig.assert_incomplete("log-0000000001 has only", 10);

    fs::remove_file(oldest).unwrap();
    rig.restore_bucket(&[]).expect_message(1, "log-0000000001 is missing");
    assert_eq!(rig.restore_bucket(&["--allow-incomplete"]).code, Some(1));
}

#[test]
fn an_old_base_may_be_deleted_but_the_newest_must_be_complete() {
    let rig = Rig::new();
    rig.upload_up_to(10);
    let name = rig.adopt(0x50).file_name().unwrap().to_owned();
    rig.upload_backup();

    let newest = rig.bucket().join("base-000002-0000000000000050-v2");
    let snapshot = newest.join("corral-snapshots").join(name);
    truncate(&snapshot, 1);
    rig.assert_incomplete("has only", 10);
    fs::remove_file(snapshot).unwrap();
    rig.assert_incomplete("the snapshot of this base is missing", 10);
    fs::remove_dir_all(newest).unwrap();
    rig.assert_incomplete("50-v2 is missing", 10);

    rig.upload_backup();
    fs::remove_dir_all(rig.bucket().join(FIRST_BASE)).unwrap();
    rig.assert_complete(0x50);
}

#[test]
fn only_a_backup_of_an_earlier_release_may_lack_its_manifest() {
    let rig = Rig::new();
    let bucket = rig.bucket();
    rig.upload_up_to(10);

    truncate(&bucket.join(MANIFEST), 10);
    rig.assert_incomplete("manifest.json is corrupt", 10);
    fs::remove_file(bucket.join(MANIFEST)).unwrap();
    rig.assert_incomplete("manifest.json is missing", 10);

    fs::rename(bucket.join(FIRST_BASE), bucket.join("base-000001-0000000000000000")).unwrap();
    rig.assert_unchecked(10);
    corral_tool(&["backup"], &[&rig.data, &bucket]).expect_success();
    rig.assert_complete(10);
}

/// An interrupted run leaves this state, and so does a run of a release that knows no manifest.
#[test]
fn transactions_beyond_a_stale_manifest_are_restored_with_a_warning() {
    let rig = Rig::new();
    rig.upload_up_to(10);
    let stale = fs::read(rig.backup.join(MANIFEST)).unwrap();

    fs::remove_dir_all(rig.bucket()).unwrap();
    rig.upload_up_to(20);
    fs::write(rig.bucket().join(MANIFEST), &stale).unwrap();
    rig.assert_unchecked(20);

    rig.adopt(50);
    rig.upload_backup();
    fs::write(rig.bucket().join(MANIFEST), &stale).unwrap();
    rig.assert_unchecked(50);
}

#[test]
fn a_base_that_has_lost_a_segment_is_not_continued() {
    let rig = Rig::new();
    rig.upload_up_to(10);
    fs::remove_file(file(&rig.backup.join(FIRST_BASE).join("corral-log"), 1)).unwrap();

    rig.back_up().expect_message(0, "is missing; starting a new base backup");
    rig.restore().expect_message(0, "is missing; this restore does not need it");
    assert_eq!(from_backup::read(&rig.new), Some(Zxid(10)));
}

#[test]
fn a_first_backup_that_was_killed_does_not_block_the_next() {
    let rig = Rig::new();
    fs::create_dir_all(&rig.backup).unwrap();
    fs::write(rig.backup.join("corral-identity.new"), "").unwrap();

    rig.upload_up_to(10);
    rig.assert_complete(10);
}

#[test]
fn a_copy_without_its_cluster_id_is_incomplete() {
    let rig = Rig::new();
    let origin = Origin { cluster_id: Some(ClusterId(1)), lineage: String::new() };
    rig.adopt(5);
    from_backup::write(&RealFiles, &rig.data, Zxid(5), &origin).unwrap();
    rig.upload_backup();

    fs::remove_file(rig.bucket().join("corral-cluster-id")).unwrap();
    rig.assert_incomplete("cluster id is missing", 5);
    rig.restore_bucket(&["--new-cluster-id"]).expect_success();
}

#[test]
fn a_later_epoch_does_not_make_a_standalone_server_an_ensemble() {
    let rig = Rig::new();
    let last = Zxid::new(1, 5);
    rig.adopt(last.0);
    rig.upload_backup();
    rig.assert_complete(last.0);
}
