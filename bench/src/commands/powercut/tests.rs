//! Cuts the power of simulated disks: one that keeps acknowledged writes, and others that lose them.

use super::ack_log::RunRecord;
use super::location::Location;
use super::progress::RunId;
use super::run_dir::tests::{MODE, run};
use super::run_dir::{Run, RunDir};
use super::verify::check_blocks;
use super::writer::Writer;
use crate::results::powercut::Verdict;
use corral_engine::disk::simulated::SimulatedDisk;
use corral_engine::disk::{LogIo, LogSync, WriteMode};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::path::Path;

/// Size of the files, so small that the writes go round.
const BYTES: u64 = 8 << 20;
const WRITES: u64 = 3000;

/// Writes to a simulated disk that acknowledges a write too early with the probability `lies`. Then cuts its power, and
/// checks what is left.
fn cut(seed: u64, lies: f64) -> Verdict {
    let memory = Path::new("/dev/shm");
    let dir = tempfile::tempdir_in(memory).unwrap_or_else(|_| corral_testkit::temp_dir());
    let mode = WriteMode { io: LogIo::UringDirect, sync: LogSync::Dsync, ..MODE };
    let disk = SimulatedDisk::new(dir.path(), seed);
    let mut random = SmallRng::seed_from_u64(seed);

    let run_dir = RunDir::of(dir.path());
    let run = Run::new(RunId(seed), &mode, BYTES, Location::default());
    let _claim = run_dir.claim(&disk).unwrap();
    let files = run_dir.make(&disk, &run, &mode).unwrap();

    let mut writer = Writer::new(disk.clone(), &run, files, 4);
    let mut recorded = RunRecord { run: run.run, ..RunRecord::default() };
    while recorded.writes.low < WRITES {
        writer.submit();
        if writer.in_flight > 0 {
            let one = random.random_range(0..disk.in_flight());
            if random.random_bool(lies) { disk.finish_too_early(one) } else { disk.finish(one) }
        }
        let acknowledged = writer.collect().unwrap();
        // The witness is behind, up to the limit.
        if random.random_bool(0.01) || writer.in_flight == 0 {
            recorded.writes = acknowledged;
            writer.recorded(acknowledged).unwrap();
        }
    }

    disk.lose_power();
    check_blocks(&run_dir, &run_dir.run().unwrap().unwrap(), recorded).unwrap()
}

#[test]
fn a_disk_that_keeps_its_word_passes_every_power_cut() {
    for seed in 0..5 {
        let verdict = cut(seed, 0.0);
        assert!(verdict.is_good(), "{verdict:?}");
        assert!(verdict.checked >= 1024, "{verdict:?}");
        assert!(verdict.recorded >= WRITES, "{verdict:?}");
    }
}

#[test]
fn a_disk_that_lies_is_caught() {
    for seed in 0..3 {
        let verdict = cut(seed, 1.0);
        assert!(verdict.gone > 100, "{verdict:?}");
        assert!(verdict.torn > 100, "{verdict:?}");
        assert!(verdict.disordered > 100, "{verdict:?}");
        let rarely = cut(seed, 0.05);
        assert!((1..200).contains(&(rarely.gone + rarely.torn)), "{rarely:?}");
    }
}

#[test]
fn notes_without_writes_are_no_verdict() {
    let dir = corral_testkit::temp_dir();
    let run_dir = RunDir::of(dir.path());
    let run = run(1, Location::default());
    let _claim = run_dir.claim(&corral_engine::disk::files::RealFiles).unwrap();
    run_dir.make(&corral_engine::disk::files::RealFiles, &run, &MODE).unwrap();
    let recorded = RunRecord { run: run.run, ..RunRecord::default() };
    assert!(check_blocks(&run_dir, &run, recorded).unwrap_err().contains("has recorded no write"));
}
