//! Checks which parts of a log `corral-tool log` treats as history, as leftovers of a crash, and as corruption.
//! The result must always match recovery, whatever happened to the log.

use crate::common::*;
use corral_engine::StorageError;
use corral_engine::disk::device::Device;
use corral_engine::disk::{BlockSize, LogSync, WriteMode};
use corral_engine::txnlog::reader::OpenSegment;
use corral_engine::txnlog::{Released, recover, recover_after, segment};
use corral_proto::{TxnEntry, Zxid};
use corral_testkit::{overwrite, temp_dir};
use corral_tools::log::analysis::Analysis;
use rand::rngs::SmallRng;
use rand::{Rng, RngExt, SeedableRng};
use std::fs;
use std::path::{Path, PathBuf};

const SECTOR: usize = BlockSize::MIN.bytes();

/// Three writes are in flight when the server dies, and only the second and third reach the disk. After the
/// restart, the server reuses their zxids for new transactions.
#[test]
fn leftovers_of_a_crash_are_neither_history_nor_damage() {
    let dir = temp_dir();
    write_log(dir.path(), &[vec![set(1, 10)], vec![set(2, 10)]]);
    let disk = HeldDisk::default();
    let mut life = Life::start(dir.path(), disk.clone(), 3, 0);
    for zxid in 3..=5 {
        life.submit(&[set(zxid, 20)]);
    }
    drop(life);
    disk.land(&[1, 2]);
    let out = run_on_dir("verify", dir.path(), &[]).expect_success();
    assert!(out.contains("left over: segment 3 offset 8192: 2 transactions 0x4..0x5, left by a crash"), "{out}");
    assert_eq!(state(dir.path(), 2), "unused", "{out}");

    let mut life = Life::start(dir.path(), disk.clone(), 3, 0);
    for zxid in 3..=4 {
        life.submit(&[set(zxid, 30)]);
    }
    drop(life);
    // Now only the first write reaches the disk. The leftovers of the earlier crash are gone with their
    // segment.
    disk.land(&[3]);
    write_log(dir.path(), &[vec![set(4, 40)]]);
    let out = run_on_dir("verify", dir.path(), &[]).expect_success();
    let expected = [set(1, 10), set(2, 10), set(3, 30), set(4, 40)];
    assert_eq!(read_back(dir.path(), 0), expected);
    for more in [&[][..], &["--salvage"]] {
        let (new, _) = repair(dir.path(), more);
        assert_eq!(read_back(new.path(), 0), expected, "{out}");
    }
}

/// A killed process had handed writes to the kernel. They reach the file only after the next process has
/// recovered the log and closed that segment.
#[test]
fn late_writes_of_a_killed_process_are_not_history() {
    let dir = temp_dir();
    let disk = HeldDisk::default();
    let mut life = Life::start(dir.path(), disk.clone(), 3, 0);
    for zxid in 1..=3 {
        life.submit(&[set(zxid, 20)]);
    }
    drop(life);
    disk.land(&[0]);
    write_log(dir.path(), &[vec![set(2, 30)], vec![set(3, 30)]]);
    disk.land(&[1, 2]);
    let expected = [set(1, 20), set(2, 30), set(3, 30)];
    assert_eq!(read_back(dir.path(), 0), expected);
    let out = run_on_dir("verify", dir.path(), &[]).expect_success();
    assert!(out.contains("ok: "), "{out}");
    assert!(!out.contains("left over"), "{out}");
    assert_eq!((state(dir.path(), 1), state(dir.path(), 2)), ("intact".into(), "intact".into()));
    assert_eq!(run_on_dir("dump", dir.path(), &[]).expect_success().lines().count(), 3);
    let (new, _) = repair(dir.path(), &["--salvage"]);
    assert_eq!(read_back(new.path(), 0), expected);
}

/// A crash left batches over, and the next process cut them off. Corruption before that place must not bring them
/// back.
#[test]
fn leftovers_of_a_crash_are_never_salvaged() {
    let dir = temp_dir();
    write_log(dir.path(), &[vec![set(1, 10)], vec![set(2, 10)], vec![set(3, 10)]]);
    let disk = HeldDisk::default();
    let mut life = Life::start(dir.path(), disk.clone(), 4, 0);
    for zxid in 4..=7 {
        life.submit(&[set(zxid, 20)]);
    }
    drop(life);
    disk.land(&[0, 2, 3]);
    write_log(dir.path(), &[vec![set(5, 30)], vec![set(6, 30)], vec![set(7, 30)]]);
    flip(&file(dir.path(), 1), 8192 + 100);
    assert!(recover(dir.path(), |_| ()).is_err());
    let (new, out) = repair(dir.path(), &["--salvage"]);
    let expected = [set(1, 10), set(3, 10), set(4, 20), set(5, 30), set(6, 30), set(7, 30)];
    assert_eq!(read_back(new.path(), 0), expected, "{out}");
    assert!(!out.contains("segment 3"), "the leftovers in segment 3 are gone: {out}");
}

/// Number of random logs. Each round writes two new logs to the disk.
const ROUNDS: usize = 6;

/// Compares recovery, survey and repair on logs with random corruption of every kind.
#[test]
fn survey_and_recovery_agree_on_random_damage() {
    // The same seed in every run, unless the build sets another one.
    let seed: u64 = option_env!("CORRAL_TEST_SEED").map_or(1, |seed| seed.parse().unwrap());
    let rng = &mut SmallRng::seed_from_u64(seed);
    for round in 0..ROUNDS {
        let dir = temp_dir();
        some_lives(dir.path(), rng);
        if rng.random_range(0..4) == 0 {
            trim(dir.path(), rng);
        }
        let begin = Analysis::of(dir.path(), None).unwrap().1.begin.after.0;
        let records = read_back(dir.path(), begin);
        let beginnings = beginnings(dir.path());
        let files: Vec<_> = segment::list(dir.path()).unwrap().into_iter().map(|(_, path)| path).collect();
        for _ in 0..rng.random_range(1..4) {
            let file = &files[rng.random_range(0..files.len())];
            let Some(bytes) = fs::read(file).ok().filter(|bytes| !bytes.is_empty()) else { continue };
            let used = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0) + 1;
            let at = rng.random_range(0..used);
            let mut garbage = vec![0; rng.random_range(1..24 * SECTOR).min(bytes.len() - at)];
            match rng.random_range(0..12) {
                0 if segment::list(dir.path()).unwrap().len() > 1 => fs::remove_file(file).unwrap(),
                1 => fs::File::options().write(true).open(file).unwrap().set_len(at as u64).unwrap(),
                2 => overwrite(file, at as u64, &garbage),
                3 => {
                    rng.fill_bytes(&mut garbage);
                    overwrite(file, at as u64, &garbage);
                }
                4 => overwrite(file, (at / SECTOR * SECTOR) as u64, &[0; SECTOR]),
                _ => flip(file, at as u64),
            }
        }
        let known = beginnings == self::beginnings(dir.path());
        check(dir.path(), &records, known, &format!("seed {seed} round {round}"));
    }
}

/// Writes a few lives of a log. Each commits some batches one by one. Half of them end with a crash with up
/// to three batches in flight. Some of these reach the disk at once, others only after the next life has
/// begun.
fn some_lives(dir: &Path, rng: &mut SmallRng) {
    let mut in_flight = HeldDisk::default();
    for _ in 0..rng.random_range(1..4) {
        let mut last = read_back(dir, 0).last().map_or(0, |bytes| zxid(bytes).0);
        let mut batch = |rng: &mut SmallRng| {
            let first = last + 1;
            last += rng.random_range(1..4);
            (first..=last).map(|zxid| set(zxid, rng.random_range(0..5000))).collect::<Vec<_>>()
        };
        let block = |rng: &mut SmallRng| BlockSize::SIZES[rng.random_range(0..6)];
        let mut life = Life::start_in(dir, Device::open(&mode()).unwrap(), block(rng), 1, 0);
        life.commit(&batch(rng));
        in_flight.land_some(rng);
        for _ in 0..rng.random_range(0..20) {
            life.commit(&batch(rng));
        }
        drop(life);
        if rng.random_range(0..2) == 0 {
            in_flight = HeldDisk::default();
            let mut life = Life::start_in(dir, in_flight.clone(), block(rng), 3, 0);
            for _ in 0..rng.random_range(1..4) {
                life.submit(&batch(rng));
            }
            drop(life);
            in_flight.land_some(rng);
        }
    }
}

/// Releases the oldest segments, as a server does after a snapshot.
fn trim(dir: &Path, rng: &mut SmallRng) {
    let last = read_back(dir, 0).last().map_or(0, |bytes| zxid(bytes).0);
    let mut life = life(dir);
    life.commit(&[set(last + 1, 10)]);
    life.log.release(Zxid(rng.random_range(0..=last)), Released::Reused);
    life.commit(&[set(last + 2, 10)]);
}

/// The numbers of the segments whose first batch is readable, and with it the link to the batch before.
fn beginnings(dir: &Path) -> Vec<u32> {
    let first = |path: PathBuf| {
        let (open, _) = OpenSegment::open_unchecked(0, path).unwrap();
        open.batch(open.first_batch()).unwrap().is_ok().then_some(open.header().number)
    };
    segment::list(dir).unwrap().into_iter().filter_map(|(_, path)| first(path)).collect()
}

/// Checks a corrupt log against the transactions that were written. `known` is false if the corruption hit the
/// first batch of a segment, and with it the link to the batch before. Then nothing may show that the log
/// continued elsewhere, and both recovery and the survey may take a late write for history.
fn check(dir: &Path, records: &[Vec<u8>], known: bool, what: &str) {
    let before = contents(dir);
    let (_, analysis) = Analysis::of(dir, None).unwrap();
    let mut handed_on = Vec::new();
    let verdict = recover_after(dir, analysis.begin.after, |record| handed_on.push(record.bytes.to_vec()));
    assert!(!matches!(verdict, Err(StorageError::Io { .. })), "{what}: {verdict:?}");
    assert_eq!(analysis.faults.is_empty(), verdict.is_ok(), "{what}: {:#?}\n{verdict:?}", analysis.faults);
    let run = run_on_dir("verify", dir, &[]);
    assert_eq!(run.code, Some(i32::from(verdict.is_err())), "{what}: {run:?}");

    let first = analysis.begin.after;
    let history: Vec<_> = records.iter().filter(|bytes| zxid(bytes) > first).cloned().collect();
    assert!(!known || history.starts_with(&handed_on), "{what}");

    let (cut, out) = repair(dir, &[]);
    let cut = read_back(cut.path(), first.0);
    assert!(!known || history.starts_with(&cut), "{what}: the repaired log has a gap\n{out}\n{run:?}");
    assert!(!known || cut.starts_with(&handed_on), "{what}: the repaired log has less than recovery can read");
    assert!(verdict.is_err() || cut == handed_on, "{what}: the repaired log differs from what recovery reads");

    let (salvaged, out) = repair(dir, &["--salvage"]);
    let salvaged = read_back(salvaged.path(), first.0);
    let made_up: Vec<_> = salvaged.iter().filter(|record| !history.contains(record)).map(|one| zxid(one)).collect();
    assert!(!known || made_up.is_empty(), "{what}: {made_up:?} were never written\n{out}\n{:#?}", analysis.history);
    assert!(salvaged.starts_with(&cut), "{what}: --salvage keeps less than a plain repair");

    run_on_dir("ls", dir, &[]).expect_success();
    assert!(contents(dir) == before, "{what}: the original was changed");
}

fn zxid(bytes: &[u8]) -> Zxid {
    TxnEntry::decode(bytes).unwrap().header.zxid
}

/// A server writes to the log all the time. A half-written batch must not be reported as corruption.
#[test]
fn a_log_in_use_is_never_reported_as_damaged() {
    let dir = temp_dir();
    // Without syncs, so that much is written while the tool reads.
    let mode = WriteMode { sync: LogSync::None, ..mode() };
    let mut life = Life::start(dir.path(), Device::open(&mode).unwrap(), 1, 0);
    life.commit(&[set(1, 10)]);
    let mut zxid = 1;
    for what in ["verify", "dump", "ls"].repeat(10) {
        let mut child =
            command().args([what, dir.path().to_str().unwrap()]).stdout(std::process::Stdio::null()).spawn().unwrap();
        let status = loop {
            zxid += 1;
            life.commit(&[set(zxid, (zxid % 9000) as usize)]);
            if let Some(status) = child.try_wait().unwrap() {
                break status;
            }
        };
        assert_eq!(status.code(), Some(0), "{what}");
    }
    assert!(zxid > 100, "{zxid}");
}
