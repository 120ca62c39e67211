//! Which files the log reuses, shortens and deletes.
//!
//! **Not here**: a power loss between the steps (`power_cut.rs`, `power_loss.rs`); when a segment is prepared (the unit
//! tests of the allocator).

use crate::common::*;
use corral_engine::disk::simulated::SimulatedDisk;
use corral_engine::disk::{LogIo, LogSync};
use corral_engine::txnlog::format::SegmentHeader;
use corral_engine::txnlog::segment_factory::SegmentFactory;
use corral_engine::txnlog::{LogOptions, Released, segment};
use corral_proto::Zxid;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const SEGMENT: u64 = 256 << 10;

fn named(dir: &Path, start: &str) -> Vec<PathBuf> {
    contents(dir).into_keys().filter(|path| path.file_name().unwrap().to_str().unwrap().starts_with(start)).collect()
}

#[test]
fn a_released_file_becomes_a_segment_of_any_size() {
    let dir = tempdir();
    let mut first = segment_factory(&log_options(dir.path(), SEGMENT));
    let old = first.make(1, SEGMENT).unwrap().path;
    overwrite(&old, BLOCK, &[7; 3 * BLOCK]);
    first.release(vec![old], Vec::new());
    while first.chore() {}
    for (number, size) in [(2, SEGMENT), (3, 2 * SEGMENT), (4, SEGMENT / 2)] {
        assert_eq!(named(dir.path(), "").len(), 1, "there is only the spare");
        let mut factory = segment_factory(&log_options(dir.path(), size));
        let made = factory.make(number, size).unwrap().path;
        assert_eq!(named(dir.path(), ""), [made.as_path()]);
        let bytes = fs::read(&made).unwrap();
        assert_eq!((SegmentHeader::decode(&bytes).unwrap().size, bytes.len() as u64), (size, size));
        assert_eq!(bytes[BLOCK..4 * BLOCK], [7; 3 * BLOCK], "what was written before stays");
        assert!(bytes[4 * BLOCK..].iter().all(|byte| *byte == 0));
        factory.release(vec![made], Vec::new());
        while factory.chore() {}
    }
}

#[test]
fn a_log_keeps_as_many_spares_as_it_needs_between_two_releases() {
    struct Round {
        made: usize,
        released: usize,
        spares: usize,
    }

    let dir = tempdir();
    let mut factory = segment_factory(&log_options(dir.path(), SEGMENT));
    let mut next = 0;
    let mut make = |factory: &mut SegmentFactory, count: usize| -> Vec<PathBuf> {
        let make = |_| {
            next += 1;
            factory.make(next, SEGMENT).unwrap().path
        };
        (0..count).map(make).collect()
    };
    let mut held = make(&mut factory, 12);
    let rounds = [
        Round { made: 0, released: 6, spares: 6 },
        Round { made: 6, released: 6, spares: 6 },
        Round { made: 3, released: 1, spares: 3 },
        Round { made: 0, released: 0, spares: 2 },
    ];
    for Round { made, released, spares } in rounds {
        held.extend(make(&mut factory, made));
        let all = contents(dir.path()).len();
        factory.release(held.drain(..released).collect(), Vec::new());
        while factory.chore() {}
        assert_eq!(named(dir.path(), "spare-").len(), spares);
        assert!(contents(dir.path()).len() <= all, "a release never takes space");
    }
}

/// A copy made with hard links, for example before an upgrade, is not changed by what the server does later.
#[test]
fn a_copy_made_with_hard_links_stays_as_it_is() {
    let dir = tempdir();
    let copy = tempdir();
    let history = write_log(dir.path(), SEGMENT, 100, 9000);
    for path in contents(dir.path()).keys() {
        fs::hard_link(path, moved(path, copy.path())).unwrap();
    }
    let before = contents(copy.path());
    for _ in 0..3 {
        write_log(dir.path(), SEGMENT, 100, 9000);
    }
    assert!(contents(copy.path()) == before);
    assert_same(&read_back(copy.path()).unwrap().0, &history, "the copy");
}

/// The next run needs a segment at once. It finds the one that the last run had prepared.
#[test]
fn a_restart_reuses_what_was_prepared() {
    let dir = tempdir();
    write_log(dir.path(), SEGMENT, 1, 100);
    let spares = named(dir.path(), "spare-");
    assert_eq!(spares.len(), 1, "{spares:?}");
    assert_eq!(write_log(dir.path(), SEGMENT, 0, 0).len(), 1);
    assert!(named(dir.path(), "spare-").is_empty());
    assert_eq!(segment::list(dir.path()).unwrap().len(), 2, "the closed segment and the new one");
}

/// Regression: a new segment was made of such a file, and the thread that was deleting it cut off what was logged
/// there.
#[test]
fn a_file_that_is_being_deleted_is_no_spare() {
    let dir = tempdir();
    let deleted = dir.path().join("spare-log-0000000001.old.new");
    fs::write(&deleted, [7; 4 * BLOCK]).unwrap();
    segment_factory(&log_options(dir.path(), SEGMENT)).make(2, SEGMENT).unwrap();
    assert_eq!(fs::read(&deleted).unwrap(), [7; 4 * BLOCK]);
}

/// Old segments go in small steps. A server that stops in between leaves the rest to the next one.
#[test]
fn a_log_that_ends_during_a_release_loses_nothing() {
    let dir = tempdir();
    let mut log = LogRun::on_device(dir.path(), &plain_mode(), SEGMENT, 1);
    log.commit_many(200, 9000);
    log.log.release(Zxid(100), Released::Deleted);
    let history = log.end();
    let (records, _) = read_back_after(dir.path(), 100).unwrap();
    assert_same(&records[100..], &history[100..], "after the release");
}

/// Regression: without any writes, three leaders one after the other and a snapshot in the epoch of each ended the
/// server.
#[test]
fn a_snapshot_of_the_beginning_of_an_epoch_releases_the_log_before_it() {
    let dir = tempdir();
    let mut log = LogRun::on_device(dir.path(), &plain_mode(), SEGMENT, 1);
    log.commit_many(100, 9000);
    assert!(log.log.segment_numbers().len() > 1);
    log.log.release(Zxid::new(7, 0), Released::Reused);
    assert_eq!(log.log.segment_numbers().len(), 1);
}

/// With thousands of segments, a start would take minutes on a disk that needs some milliseconds for a flush.
#[test]
fn a_start_does_not_sync_every_segment_of_a_long_log() {
    let dir = tempdir();
    let mode = mode(LogIo::Pwrite, LogSync::None);
    let mut log = LogRun::on_device(dir.path(), &mode, 3 * BLOCK as u64, 1);
    log.commit_many(100, 6000);
    drop(log);
    let (_, mut recovered) = read_back(dir.path()).unwrap();
    assert!(recovered.used.len() >= 100);
    let disk = SimulatedDisk::new(dir.path(), 1);
    let options = LogOptions { files: Arc::new(disk.clone()), ..log_options(dir.path(), BLOCK as u64) };
    segment_factory(&options).resume(&mut recovered).unwrap();
    assert!(disk.file_calls() < 20, "{} calls", disk.file_calls());
}

/// Regression: later segments were removed although an older one had stayed, which left a gap.
#[test]
fn a_failed_removal_keeps_all_later_segments_until_it_is_retried() {
    let mut deferrals = 0;
    for steps in 0..12 {
        let dir = tempdir();
        let disk = SimulatedDisk::new(dir.path(), steps.into());
        let options = LogOptions { files: Arc::new(disk.clone()), ..log_options(dir.path(), SEGMENT) };
        let mut factory = segment_factory(&options);
        let old: Vec<PathBuf> = (1..=6).map(|number| factory.make(number, 8192).unwrap().path).collect();
        disk.set_fault(Some((steps, std::io::ErrorKind::PermissionDenied)));
        factory.release(old[3..5].to_vec(), old[..3].to_vec());
        while factory.chore() {}
        let left = named(dir.path(), "log-");
        assert!(old.ends_with(&left), "a fault after {steps} steps leaves {left:?}");
        deferrals += usize::from(left.len() > 1);
        disk.set_fault(None);
        factory.release(old[5..].to_vec(), Vec::new());
        while factory.chore() {}
        assert_eq!(named(dir.path(), "log-"), [] as [PathBuf; 0]);
    }
    assert!(deferrals >= 3, "each of the three deletions has failed once");
}
