//! Several writes in flight, of which a crash can lose any. The disk in these tests does only what the test
//! tells it.
//!
//! After a crash, each block of an unreported write is in the file or is not, in any combination. Reported
//! writes are in the file. If only the process died, a write may even reach the file after the next life has
//! begun, because the kernel owns it from its submission on.
//!
//! **Not here**: real devices (`log.rs`), bytes that change on the disk (`log_corruption.rs`).

use crate::common::*;
use corral_engine::StorageError;
use corral_engine::disk::{BlockSize, LogIo, LogSync, Write, WriteMode};
use corral_engine::txnlog::segment::file_name;
use proptest::prelude::*;
use proptest::sample::select;
use std::path::Path;
use std::time::Duration;
use tempfile::TempDir;

const SEGMENT: u64 = 64 << 10;

/// Starts a life on a [`ManualDisk`].
fn start(dir: &Path, depth: usize) -> (LogRun<ManualDisk>, ManualDisk) {
    start_in(dir, BlockSize::DEFAULT, depth)
}

fn start_in(dir: &Path, block: BlockSize, depth: usize) -> (LogRun<ManualDisk>, ManualDisk) {
    let held = ManualDisk::default();
    (LogRun::start(dir, held.clone(), &WriteMode { block, ..plain_mode() }, SEGMENT, depth), held)
}

/// Appends one record and makes it durable.
fn commit_one(life: &mut LogRun<ManualDisk>, held: &ManualDisk, len: usize) {
    life.submit_one(len);
    held.finish(held.len() - 1);
    life.complete().unwrap();
}

/// Creates a log after a crash with two unreported batches, n and n + 1. Batch n + 1 is complete. Of batch n
/// only those blocks are there for which `reaches` returns true. Each batch has one record; batch n takes
/// `blocks` blocks and batch n + 1 two. Before them are `before` durable batches. Returns the directory, the
/// durable records and the two writes.
fn hole(before: usize, blocks: usize, reaches: impl Fn(usize) -> bool) -> (TempDir, Vec<Vec<u8>>, [Write; 2]) {
    let dir = tempdir();
    let (mut life, held) = start(dir.path(), 2);
    for _ in 0..before {
        commit_one(&mut life, &held, data_len(1, 10));
    }
    life.submit_one(data_len(blocks, 10));
    life.submit_one(data_len(2, 10));
    let writes: [Write; 2] = held.take().try_into().expect("both are in flight");
    land_blocks(&writes[0], BlockSize::DEFAULT, reaches);
    land(&writes[1]);
    (dir, life.history[..before].to_vec(), writes)
}

/// Appends batches after the hole, also some of the same size as the lost one, and restarts many times. Dropped
/// batches must never come back, and every restart must succeed.
fn check_hole(dir: &Path, wanted: &[Vec<u8>], blocks: usize) {
    let (records, recovered) = read_back(dir).unwrap();
    assert_same(&records, wanted, "before the hole");
    assert_eq!(read_back(dir).unwrap().1, recovered, "a second recovery agrees");

    let mut wanted = wanted.to_vec();
    for sizes in [vec![blocks], vec![], vec![1, blocks, 2], vec![2, blocks], vec![15, blocks, 15]] {
        let (mut life, held) = start(dir, 2);
        assert_same(&life.history, &wanted, "after a restart");
        for blocks in sizes.iter() {
            commit_one(&mut life, &held, data_len(*blocks, 10));
        }
        wanted = life.history.clone();

        // Then the same crash again, in every life.
        life.submit_one(data_len(blocks, 10));
        life.submit_one(data_len(2, 10));
        held.lose_first();
    }

    assert_same(&read_back(dir).unwrap().0, &wanted, "at the end");
}

#[test]
fn a_batch_after_a_lost_one_is_not_corruption_and_never_comes_back() {
    for before in [0, 1, 5] {
        for blocks in [1, 2, 4] {
            let (dir, wanted, _) = hole(before, blocks, |_| false);
            check_hole(dir.path(), &wanted, blocks);
        }
    }
}

#[test]
fn a_batch_after_a_torn_one_is_not_corruption_and_never_comes_back() {
    for missing in 0..3 {
        let (dir, wanted, writes) = hole(2, 3, |block| block != missing);
        let (_, recovered) = read_back(dir.path()).unwrap();
        if missing > 0 {
            let path = dir.path().join(file_name(recovered.end.segment));
            assert_eq!(recovered.torn, Some((path, writes[0].offset)));
        }
        check_hole(dir.path(), &wanted, 3);
    }
}

#[test]
fn a_lost_batch_at_a_change_of_segments_is_not_corruption() {
    // A segment has space for 15 blocks of batches. The lost batch is the last of its segment, or the first of
    // the next one.
    for (before, blocks) in [(14, 1), (12, 3), (0, 15), (14, 2), (15, 1), (10, 15)] {
        for reaches in [false, true] {
            let (dir, wanted, writes) = hole(before, blocks, |block| reaches && block > 0);
            let switches = before + blocks > 15 || writes[1].offset == BLOCK as u64;
            assert!(switches, "the batches need a second segment");
            check_hole(dir.path(), &wanted, blocks);
        }
    }
}

/// A restart without writes leaves no segment, so the first batch of a log can be in a segment with a higher
/// number than 1. The number does not show that the log begins there.
#[test]
fn a_lost_first_batch_is_not_corruption_if_the_log_begins_in_a_later_segment() {
    let dir = tempdir();
    drop(start(dir.path(), 2));
    let (mut life, held) = start(dir.path(), 2);
    life.submit_one(data_len(15, 10));
    life.submit_one(data_len(1, 10));
    held.lose_first();
    drop(life);
    check_hole(dir.path(), &[], 15);
}

/// Regression test: after a member had taken over a leader's snapshot, a crash in its first two writes looked like
/// corruption.
#[test]
fn a_lost_first_batch_is_not_corruption_if_a_snapshot_holds_everything_before_the_log() {
    for reaches in [false, true] {
        let dir = tempdir();
        let start = || {
            let held = ManualDisk::default();
            (LogRun::after(dir.path(), 7, held.clone(), &plain_mode(), SEGMENT, 2), held)
        };
        let (mut life, held) = start();
        life.submit_one(data_len(15, 10));
        life.submit_one(data_len(1, 10));
        let writes = held.take();
        land_blocks(&writes[0], BlockSize::DEFAULT, |block| reaches && block != 5);
        land(&writes[1]);
        drop(life);
        let (mut life, held) = start();
        assert_eq!(life.history.len(), 7, "neither was acknowledged");
        commit_one(&mut life, &held, 10);
        let wanted = life.end();
        assert_same(&read_back_after(dir.path(), 7).unwrap().0, &wanted, "after the next start");
    }
}

/// Both unreported batches reached the disk, so nothing is lost. In some cases batch n + 1 begins a new
/// segment.
#[test]
fn unreported_batches_that_reached_the_disk_are_recovered() {
    for before in [0, 3, 13, 14] {
        let (dir, _, writes) = hole(before, 1, |_| true);
        let (records, recovered) = read_back(dir.path()).unwrap();
        assert_eq!((records.len(), recovered.torn), (before + 2, None));
        assert_eq!(u64::from(recovered.end.offset), writes[1].offset + 2 * BLOCK as u64);
        check_hole(dir.path(), &records, 1);
    }
}

#[test]
fn records_become_durable_in_order_whatever_the_order_of_completions() {
    // Each pair has the index of the held write that completes next, and the number of durable records after
    // that.
    let orders: [[(usize, usize); 4]; 4] = [
        [(0, 1), (0, 2), (0, 3), (0, 4)],
        [(3, 0), (2, 0), (1, 0), (0, 4)],
        [(1, 0), (0, 2), (1, 2), (0, 4)],
        [(2, 0), (0, 1), (0, 3), (0, 4)],
    ];
    for order in orders {
        let dir = tempdir();
        let (mut life, held) = start(dir.path(), 4);
        // These batches need more than one segment.
        for blocks in [1, 13, 2, 1].iter() {
            life.submit_one(data_len(*blocks, 10));
        }
        assert_eq!((held.len(), life.log.in_flight()), (4, 4));
        for (which, durable) in order {
            let before = life.durable;
            held.finish(which);
            let reported = life.complete().unwrap();
            assert_eq!(reported.is_some(), durable > before);
            assert_eq!(life.durable, durable);
        }
        assert!(life.log.is_idle());
        let wanted = life.end();
        assert_same(&read_back(dir.path()).unwrap().0, &wanted, "all four records");
    }
}

/// A write that completed before an earlier one still counts as in flight. Otherwise the distance between the
/// written and the durable end of the log could grow without bound.
#[test]
fn the_number_of_writes_in_flight_is_bounded() {
    for depth in 1..4 {
        let dir = tempdir();
        let (mut life, held) = start(dir.path(), depth);
        for _ in 0..depth + 2 {
            life.append(data_len(1, 0));
        }
        life.submit();
        assert_eq!(held.len(), 1, "records that are appended before the submit make one batch");
        for _ in 0..4 {
            life.submit_one(10);
        }
        assert_eq!((held.len(), life.log.in_flight()), (depth, depth));
        if depth > 1 {
            held.finish(1);
            assert_eq!(life.complete().unwrap(), None);
            life.submit();
            assert_eq!(life.log.in_flight(), depth, "the second write frees no slot before the first completes");
        }
        held.finish(0);
        assert!(life.complete().unwrap().is_some());
    }
}

#[test]
fn a_failed_write_is_final_and_names_the_file_and_the_error() {
    for (before, failing, code) in [(0, 0, libc::EIO), (3, 0, libc::EROFS), (3, 1, libc::EIO), (14, 1, libc::EIO)] {
        let dir = tempdir();
        let (mut life, held) = start(dir.path(), 3);
        for _ in 0..before {
            commit_one(&mut life, &held, data_len(1, 10));
        }
        for _ in 0..3 {
            life.submit_one(data_len(1, 10));
        }
        for _ in 0..failing {
            held.finish(0);
        }
        life.complete().unwrap();
        let durable = life.durable;
        assert_eq!(durable, before + failing);
        let path = dir.path().join(file_name(if before + failing < 15 { 1 } else { 2 }));
        held.fail(0, code);
        match life.complete() {
            Err(StorageError::Io { path: named, source, .. }) => {
                assert_eq!((named, source.raw_os_error()), (path.clone(), Some(code)));
            }
            other => panic!("a failed write returned {other:?}"),
        }
        // Later writes succeed. But records become durable only in order, and the failed write leaves a hole
        // for ever.
        while held.len() > 0 {
            held.finish(0);
        }
        assert!(!matches!(life.complete(), Ok(Some(_))), "nothing further becomes durable");
        for _ in 0..2 {
            life.append(10);
            let refused = life.log.submit(NOW, |_| panic!("nothing further is written"));
            assert!(matches!(refused, Err(StorageError::Poisoned { path: named }) if named == path));
            assert!(!matches!(life.complete(), Ok(Some(_))), "nothing further becomes durable");
        }
        assert_eq!((life.durable, held.len()), (durable, 0), "nothing further was written or reported");
        let wanted = life.history[..durable].to_vec();
        drop(life);
        assert_same(&read_back(dir.path()).unwrap().0, &wanted, "what was durable before the failure");
    }
}

/// Regression test: a full disk ended the server where even a write to a prepared segment needs new blocks.
#[test]
fn a_write_without_space_waits_and_is_repeated() {
    for code in [libc::ENOSPC, libc::EDQUOT] {
        let dir = tempdir();
        let (mut life, held) = start(dir.path(), 2);
        life.submit_one(10);
        life.submit_one(20);
        let first = held.write(0);
        held.fail(0, code);
        held.finish(0);
        assert_eq!(life.complete().unwrap(), None, "the second write does not count without the first");
        assert!(life.log.is_full());
        assert!(life.log.is_waiting());
        // At once, and then every second.
        let again = NOW + Duration::from_secs(1);
        for (now, repeats) in [(NOW, 1), (NOW, 0), (again, 1)] {
            life.log.submit(now, |_| panic!("the batch is not a new one")).unwrap();
            assert_eq!(held.len(), repeats, "at {now:?}");
            if repeats > 0 && now < again {
                held.fail(0, code);
                assert_eq!(life.complete().unwrap(), None);
                assert!(life.log.deadline().is_some_and(|at| at <= again));
            }
        }
        let repeated = held.write(0);
        assert_eq!((repeated.offset, repeated.data), (first.offset, first.data));
        assert!(life.log.is_full(), "there is no answer yet");
        held.finish(0);
        assert_eq!(life.complete().unwrap().map(|durable| durable.upto().0), Some(2));
        assert!(!life.log.is_full());
        assert!(life.log.shortage().is_none());
        commit_one(&mut life, &held, 10);
        let wanted = life.end();
        assert_same(&read_back(dir.path()).unwrap().0, &wanted, "after a full disk");
    }
}

/// Regression test: with `dsync` there were two. The sync of the second could take the error of the first.
#[test]
fn one_write_at_a_time_goes_through_the_page_cache() {
    for (sync, most) in [(LogSync::Dsync, 1), (LogSync::Fdatasync, 1), (LogSync::Fsync, 1), (LogSync::None, 2)] {
        let dir = tempdir();
        let held = ManualDisk::default();
        let mut life = LogRun::start(dir.path(), held.clone(), &mode(LogIo::UringBuffered, sync), SEGMENT, 2);
        life.submit_one(10);
        life.append(10);
        life.log.submit(NOW, |_| ()).unwrap();
        assert_eq!(life.log.in_flight(), most, "{sync}");
        held.take();
    }
}

/// After a failed sync, a later sync of the same file may succeed although the page is lost. The kernel reports
/// the error only once and then treats the page as clean. So even a write that was submitted *before* the
/// failed one must not be reported durable after the failure.
#[test]
fn after_a_failure_not_even_an_earlier_write_becomes_durable() {
    let dir = tempdir();
    let (mut life, held) = start(dir.path(), 2);
    life.submit_one(10);
    life.submit_one(10);
    held.fail(1, libc::EIO);
    assert!(matches!(life.complete(), Err(StorageError::Io { .. })));
    held.finish(0);
    let reported = life.complete();
    assert!(!matches!(reported, Ok(Some(_))), "{reported:?} after a failure");
}

/// The process died, but the machine did not. The next life recovers the log without batch n and appends its
/// own batches. Only then the kernel finishes the write of batch n. The records that the new life acknowledged
/// must survive.
#[test]
fn a_late_write_of_a_dead_process_does_not_replace_acknowledged_records() {
    struct Case {
        before: usize,
        blocks: usize,
        later: usize,
    }

    let cases = [
        Case { before: 3, blocks: 1, later: 1 },
        Case { before: 3, blocks: 1, later: 2 },
        Case { before: 3, blocks: 2, later: 5 },
        Case { before: 0, blocks: 1, later: 1 },
        Case { before: 14, blocks: 1, later: 3 },
    ];
    for Case { before, blocks, later } in cases {
        let dir = tempdir();
        let (mut life, held) = start(dir.path(), 1);
        for _ in 0..before {
            commit_one(&mut life, &held, data_len(1, 10));
        }
        life.submit_one(data_len(blocks, 10));
        let late = held.take();
        drop(life);

        let (mut life, held) = start(dir.path(), 1);
        assert_eq!(life.history.len(), before);
        for _ in 0..later {
            commit_one(&mut life, &held, data_len(blocks, 10));
        }
        let wanted = life.history.clone();
        assert_eq!(life.durable, wanted.len());
        for write in &late {
            land(write);
        }
        drop(life);

        let what = format!("{before} batches, a late one of {blocks} blocks, {later} acknowledged ones");
        let (records, recovered) = read_back(dir.path()).unwrap_or_else(|error| panic!("{what}: {error}"));
        assert_same(&records, &wanted, &what);
        let unused = recovered.unused.iter().filter(|path| !is_closed_as_empty(path)).count();
        assert!(unused <= 1, "{what}: no acknowledged segment is deleted: {recovered:?}");
    }
}

#[derive(Clone, Debug)]
enum Step {
    Append(usize),
    Submit,
    /// One of the writes in flight completes.
    Complete(prop::sample::Index),
    /// The log processes the completions.
    Reap,
    /// The process dies. Each bit says whether one block of the writes in flight is in the file.
    Crash(u64),
    /// The kernel finishes a write of a dead process.
    Late(prop::sample::Index),
}

fn step(late: bool) -> impl Strategy<Value = Step> {
    let size = prop_oneof![4 => 0..300usize, 3 => 300..9000usize, 1 => 9000..80_000usize, 1 => Just(data_len(1, 0))];
    prop_oneof![
        6 => size.prop_map(Step::Append),
        6 => Just(Step::Submit),
        6 => any::<prop::sample::Index>().prop_map(Step::Complete),
        4 => Just(Step::Reap),
        1 + u32::from(late) => prop_oneof![Just(0), Just(u64::MAX), any::<u64>()].prop_map(Step::Crash),
        2 * u32::from(late) => any::<prop::sample::Index>().prop_map(Step::Late),
    ]
}

/// The model is a list of records. Recovery must return a prefix of it, with at least all records that were
/// reported durable. The list has the records that the life began with and those that it appended. There is one
/// exception: after a late write, recovery may return a prefix of the records of an earlier life. This is
/// allowed only if the later life has reported nothing durable that contradicts it.
fn run(depth: usize, block: BlockSize, steps: Vec<Step>) -> Result<(), TestCaseError> {
    let dir = tempdir();
    let (mut life, mut held) = start_in(dir.path(), block, depth);
    let mut lives: Vec<Vec<Vec<u8>>> = Vec::new();
    let mut late: Vec<Write> = Vec::new();
    let mut landed = false;

    for step in steps.into_iter().chain([Step::Crash(u64::MAX / 3)]) {
        match step {
            Step::Append(len) => life.append(len),
            Step::Submit => life.submit(),
            Step::Complete(which) if held.len() > 0 => held.finish(which.index(held.len())),
            Step::Late(which) if !late.is_empty() => {
                land(&late.remove(which.index(late.len())));
                landed = true;
            }
            Step::Complete(_) | Step::Late(_) => {}
            Step::Reap => drop(life.complete().unwrap()),
            Step::Crash(bits) => {
                let mut before = 0;
                for write in held.take() {
                    land_blocks(&write, block, |index| bits >> ((before + index) % 64) & 1 == 1);
                    before += write.data.len() / block.bytes();
                    late.push(write);
                }

                let appended = life.history.clone();
                let durable = life.durable;
                drop(life);

                let (found, recovered) =
                    read_back(dir.path()).map_err(|error| TestCaseError::fail(error.to_string()))?;
                prop_assert!(found.len() >= durable, "{} of {durable} durable records", found.len());
                prop_assert!(found[..durable] == appended[..durable], "the durable records have changed");
                let other = landed && lives.iter().any(|history| history.starts_with(&found));
                prop_assert!(other || appended.starts_with(&found), "not a prefix of the appended records");

                lives.push(appended);
                prop_assert_eq!(&read_back(dir.path()).unwrap().1, &recovered, "a second recovery agrees");
                (life, held) = start_in(dir.path(), block, depth);
            }
        }
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, max_shrink_iters: 300, ..ProptestConfig::default() })]

    #[test]
    fn after_any_crash_recovery_returns_a_prefix_with_all_durable_records(
        depth in 1..4usize, block in select(BlockSize::SIZES), steps in prop::collection::vec(step(false), 1..120),
    ) {
        run(depth, block, steps)?;
    }

    #[test]
    fn the_same_holds_if_writes_of_dead_processes_reach_the_disk_late(
        depth in 1..4usize, block in select(BlockSize::SIZES), steps in prop::collection::vec(step(true), 1..120),
    ) {
        run(depth, block, steps)?;
    }
}
