//! A log with `log.sync=none`: a power loss may take any write after the last barrier, and that is not corruption.

use crate::common::{LogRun, batches, memory_dir, mode, overwrite, read_back};
use corral_engine::StorageError;
use corral_engine::disk::device::Device;
use corral_engine::disk::{LogIo, LogSync};
use corral_engine::txnlog::Released;
use corral_proto::Zxid;
use std::fs;
use std::path::Path;

/// A log with twenty batches in several segments.
fn unsynced_log(dir: &Path) -> LogRun<Device> {
    let mut run = LogRun::on_device(dir, &mode(LogIo::Pwrite, LogSync::None), 32 << 10, 1);
    run.commit_many(20, 10);
    run
}

fn lose_batch(dir: &Path, index: usize) {
    let batch = &batches(dir)[index];
    overwrite(&batch.path, batch.end() - 4096, &[0; 4096]);
}

/// The kernel writes pages back in any order.
#[test]
fn a_hole_is_a_torn_tail_after_the_last_sync_and_corruption_before_it() {
    let dir = memory_dir();
    let mut run = unsynced_log(dir.path());
    run.log.barrier().sync().unwrap();
    run.commit_many(20, 10);
    drop(run);

    lose_batch(dir.path(), 22);
    assert_eq!(read_back(dir.path()).unwrap().1.last, Zxid(22));

    lose_batch(dir.path(), 19);
    assert!(matches!(read_back(dir.path()), Err(StorageError::Corrupt { .. })));
}

#[test]
fn a_segment_stays_as_it_is_until_a_later_one_is_synced() {
    let dir = memory_dir();
    let mut run = unsynced_log(dir.path());
    let segments = run.log.segment_numbers();

    assert_eq!(run.log.finished_segments(0), None);
    run.log.release(Zxid(20), Released::Deleted);
    assert_eq!(run.log.segment_numbers(), segments);

    run.log.barrier().sync().unwrap();
    assert_eq!(run.log.finished_segments(0).unwrap().0.len(), segments.len() - 1);
    run.log.release(Zxid(20), Released::Deleted);
    assert_eq!(run.log.segment_numbers().len(), 1);
}

#[test]
fn a_failed_sync_is_final() {
    let dir = memory_dir();
    let mut run = unsynced_log(dir.path());

    // This device cannot be synced.
    let segment = batches(dir.path()).remove(0).path;
    fs::remove_file(&segment).unwrap();
    std::os::unix::fs::symlink("/dev/null", &segment).unwrap();
    assert!(matches!(run.log.barrier().sync(), Err(StorageError::Io { op: "sync the log", .. })));

    fs::remove_file(&segment).unwrap();
    assert!(matches!(run.log.barrier().sync(), Err(StorageError::Poisoned { .. })));
    assert!(matches!(run.complete(), Err(StorageError::Poisoned { .. })));
}
