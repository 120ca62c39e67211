//! The log recovers all durable records after any power loss: thousands of seeded cases on a simulated disk.
//!
//! A case is a few lives of one log. Each life recovers the log, compares it with a model, appends records, and
//! ends with a power loss or the death of its process. The end can come at any moment: while the log is opened,
//! while a segment is created, or with several writes in flight. `CORRAL_POWER_CASES` sets the number of cases.
//! `CORRAL_POWER_SEED` runs a single case and prints its events.
//!
//! **Not here**: the simulated disk ([`corral_engine::disk::simulated`]), the same tests on real devices
//! (`log.rs`).

use crate::common::{BLOCK, NOW, memory_dir};
use corral_engine::StorageError;
use corral_engine::disk::simulated::SimulatedDisk;
use corral_engine::disk::{BlockSize, LogIo, LogSync, WriteMode};
use corral_engine::txnlog::allocator::SegmentAllocator;
use corral_engine::txnlog::format::SegmentHeader;
use corral_engine::txnlog::segment_factory::SegmentFactory;
use corral_engine::txnlog::{Log, LogOptions, Recovered, Released, recover_after};
use corral_proto::{Jute, SessionId, Txn, TxnEntry, TxnHeader, Xid, Zxid};
use rand::rngs::SmallRng;
use rand::{Rng, RngExt, SeedableRng};
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

/// One log over all its lives, and the model of its records.
struct Case {
    dir: TempDir,
    rng: SmallRng,
    sim_disk: SimulatedDisk,
    physical: BlockSize,
    options: LogOptions,
    /// All appended records that may still be in the log. The record with zxid `z` is `history[z - 1]`.
    history: Vec<Vec<u8>>,
    /// The number of records that were reported durable, or that were synced after a recovery.
    durable: usize,
    /// The number of records at the end of each batch.
    batch_ends: Vec<usize>,
    /// The number of records in the newest snapshot.
    snapshot: usize,
    /// The log no longer has to keep this many records.
    released: usize,
    events: Vec<String>,
}

impl Case {
    fn new(seed: u64) -> Case {
        let dir = memory_dir();
        let mut rng = SmallRng::seed_from_u64(seed);
        let sim_disk = SimulatedDisk::new(dir.path(), rng.random());
        let physical = BlockSize::SIZES[rng.random_range(0..BlockSize::SIZES.len())];
        sim_disk.set_physical(physical);

        let options = LogOptions {
            files: Arc::new(sim_disk.clone()),
            dir: dir.path().to_owned(),
            mode: WriteMode { io: LogIo::Pwrite, sync: LogSync::Dsync, block: physical, why: String::new() },
            segment_bytes: (rng.random_range(4..12) * physical.bytes().max(BLOCK)) as u64,
            pipeline_depth: rng.random_range(1..=8),
            group_commit_delay: Duration::ZERO,
        };

        let size = options.segment_bytes;
        let depth = options.pipeline_depth;
        let events = vec![format!("physical blocks of {physical}, segments of {size}, depth {depth}")];
        let history = Vec::new();
        let batch_ends = Vec::new();
        Case {
            dir,
            rng,
            sim_disk,
            physical,
            options,
            history,
            durable: 0,
            batch_ends,
            snapshot: 0,
            released: 0,
            events,
        }
    }

    fn run(&mut self) {
        for life in 0..self.rng.random_range(1..=5) {
            let recovered = self.recover();
            self.live(life, &recovered);
        }
        self.recover();
        if self.rng.random_bool(0.5) {
            self.flip();
        }
    }

    /// Recovers the log after the newest snapshot, twice, and after the oldest snapshot for which the log is
    /// kept.
    fn recover(&mut self) -> Recovered {
        let (records, recovered) = read(self.dir.path(), self.snapshot).unwrap_or_else(|error| panic!("{error}"));
        self.events.push(format!("recovered {} of {}: {recovered:?}", records.len(), self.history.len()));
        assert!(records.len() >= self.durable, "{} of {} durable records", records.len(), self.durable);
        let same = records[self.snapshot..] == self.history[self.snapshot..][..records.len() - self.snapshot];
        assert!(same, "it is a prefix of the appended records");
        assert_eq!(read(self.dir.path(), self.snapshot).unwrap(), (records.clone(), recovered.clone()), "twice");
        let (older, _) = read(self.dir.path(), self.released).unwrap_or_else(|error| panic!("older snapshot: {error}"));
        assert_eq!(older[self.released..], self.history[self.released..records.len()], "after an older snapshot");
        self.history.truncate(records.len());
        self.batch_ends.retain(|end| *end <= records.len());
        recovered
    }

    /// One life, until the power fails or the process dies.
    fn live(&mut self, life: u32, recovered: &Recovered) {
        // The block size of the log may change in each life, but it is never smaller than that of the disk.
        let blocks: Vec<BlockSize> =
            BlockSize::SIZES.iter().copied().filter(|block| *block >= self.physical).take(4).collect();
        self.options.mode.block = blocks[self.rng.random_range(0..blocks.len())];
        self.events.push(format!("a life in blocks of {}", self.options.mode.block));

        let salts = SmallRng::seed_from_u64(self.rng.random());
        let mut factory = SegmentFactory::new(&self.options, salts);
        self.sim_disk.cut_power_after(self.rng.random_bool(0.4).then(|| self.rng.random_range(0..24)));

        let mut recovered = recovered.clone();
        let adopted = factory.adopt(&recovered);
        if adopted.is_ok() {
            self.durable = self.history.len();
        }

        if adopted.and_then(|()| factory.close(&mut recovered)).is_ok() {
            let (supply, maker) = SegmentAllocator::new(self.options.segment_bytes, recovered.next_segment);
            let mut log = Log::with_allocator(&self.options, self.sim_disk.clone(), &recovered, supply);
            for _ in 0..self.rng.random_range(0..160) {
                if !self.sim_disk.has_power() {
                    break;
                }
                match self.rng.random_range(0..20) {
                    0..5 => self.append(life, &mut log),
                    5..10 => self.submit(&mut log),
                    10..14 if self.sim_disk.in_flight() > 0 => {
                        let which = self.rng.random_range(0..self.sim_disk.in_flight());
                        self.events.push(format!("write {which} completes"));
                        self.sim_disk.finish(which);
                    }
                    14..17 => self.reap(&mut log),
                    17..19 if maker.step(&mut factory) => self.events.push("segment job done".to_owned()),
                    19 if self.rng.random_bool(0.4) => {
                        self.snapshot = self.rng.random_range(self.snapshot..=self.durable);
                        self.released = self.rng.random_range(self.released..=self.snapshot);
                        if self.rng.random() {
                            self.snapshot = self.durable;
                            self.released = self.durable;
                        }
                        self.events.push(format!("snapshot {}, released {}", self.snapshot, self.released));
                        log.release(Zxid(self.released as i64), Released::Reused);
                    }
                    _ => {}
                }
            }
        }

        if self.sim_disk.has_power() && self.rng.random_bool(0.3) {
            self.events.push("the process dies".to_owned());
            self.sim_disk.kill();
        } else {
            self.events.push("the power fails".to_owned());
            self.sim_disk.lose_power();
        }
    }

    fn append(&mut self, life: u32, log: &mut Log<SimulatedDisk>) {
        let blocks = self.rng.random_range(0..4) * self.rng.random_range(0..2);
        let mut data = vec![0; blocks * self.physical.bytes().max(BLOCK) + self.rng.random_range(0..300)];
        self.rng.fill_bytes(&mut data);
        let zxid = Zxid(self.history.len() as i64 + 1);
        let header = TxnHeader { session: SessionId(life.into()), cxid: Xid(1), zxid, time_ms: 2 };
        let entry = TxnEntry { header, txn: Txn::SetData { path: "/a", data: Some(&data), version: 3 }, digest: None };
        self.events.push(format!("append {zxid} of {} bytes", data.len()));
        log.group.append(&entry, NOW);
        self.history.push(entry.to_vec());
    }

    fn submit(&mut self, log: &mut Log<SimulatedDisk>) {
        let ends = &mut self.batch_ends;
        let events = &mut self.events;
        let submitted = log.submit(NOW, |batch| {
            events.push(format!("submit {:?}", batch.header));
            ends.push(batch.header.last.0 as usize);
        });
        assert!(submitted.is_ok() || !self.sim_disk.has_power(), "{submitted:?}");
    }

    fn reap(&mut self, log: &mut Log<SimulatedDisk>) {
        if let Some(durable) = log.complete(|_| ()).unwrap() {
            self.durable = durable.upto().0 as usize;
            self.events.push(format!("durable up to {}", self.durable));
        }
    }

    /// Flips one bit. Recovery must report corruption, or return at least all records of which a later batch says
    /// that they were durable.
    fn flip(&mut self) {
        let mut files: Vec<_> = fs::read_dir(self.dir.path()).unwrap().map(|entry| entry.unwrap().path()).collect();
        files.retain(|path| fs::metadata(path).unwrap().len() > 0);
        files.sort();
        if files.is_empty() {
            return;
        }

        let path = &files[self.rng.random_range(0..files.len())];
        let mut bytes = fs::read(path).unwrap();
        let unit = SegmentHeader::decode(&bytes).map_or(BLOCK, |header| header.first_batch() as usize);
        let block = self.rng.random_range(0..bytes.len().div_ceil(unit)) * unit;
        let within = [40, 200, unit][self.rng.random_range(0..3)];
        let at = (block + self.rng.random_range(0..within)).min(bytes.len() - 1);
        bytes[at] ^= 1 << self.rng.random_range(0..8);
        fs::write(path, bytes).unwrap();
        self.events.push(format!("flip a bit at {at} of {}", path.display()));

        match read(self.dir.path(), self.snapshot) {
            Ok((records, _)) => {
                let vouched = self.batch_ends.iter().rev().nth(self.options.pipeline_depth).copied().unwrap_or(0);
                assert!(records.len() >= vouched, "{} records, but {vouched} were surely durable", records.len());
                let found = &records[self.snapshot..];
                assert!(self.history[self.snapshot..].starts_with(found), "only appended records are found");
            }
            Err(StorageError::Corrupt { file, offset, why }) => {
                // If the header of a batch is corrupt, the error may name old bytes at the end of the previous
                // segment instead.
                let blamed = file == *path && offset <= at as u64;
                assert!(
                    blamed || file < *path && block == unit && at < unit + 64 || self.released > 0,
                    "corruption at {at} is reported at {offset} of {}: {why}",
                    file.display()
                );
            }
            Err(error) => panic!("{error}"),
        }
    }
}

/// Recovers the log after its first `from` records. These are empty in the result.
fn read(dir: &Path, from: usize) -> Result<(Vec<Vec<u8>>, Recovered), StorageError> {
    let mut records = vec![Vec::new(); from];
    let recovered = recover_after(dir, Zxid(from as i64), |record| records.push(record.bytes.to_vec()))?;
    assert_eq!(recovered.last.0, records.len() as i64);
    Ok((records, recovered))
}

fn run(seed: u64, show: bool) {
    let mut case = Case::new(seed);
    let result = catch_unwind(AssertUnwindSafe(|| case.run()));
    if show || result.is_err() {
        eprintln!("{}", case.events.join("\n").replace(&format!("{}/", case.dir.path().display()), ""));
    }
    assert!(result.is_ok(), "run this case again with CORRAL_POWER_SEED={seed}");
}

#[test]
#[expect(clippy::disallowed_methods, reason = "environment variables choose the cases")]
fn all_durable_records_survive_any_power_loss() {
    let number = |name| std::env::var(name).ok().map(|value| value.parse::<u64>().unwrap());
    match number("CORRAL_POWER_SEED") {
        Some(seed) => run(seed, true),
        None => {
            let cases = number("CORRAL_POWER_CASES").unwrap_or(500);
            // Each case holds descriptors and space in `/dev/shm`.
            let threads = std::thread::available_parallelism().map_or(1, usize::from).min(8) as u64;
            std::thread::scope(|scope| {
                for first in 0..threads {
                    scope.spawn(move || {
                        for seed in (first..cases).step_by(threads as usize) {
                            run(seed, false);
                        }
                    });
                }
            });
        }
    }
}
