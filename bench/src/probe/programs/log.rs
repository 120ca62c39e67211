//! Writes the log of another program, one small change after the other, and measures how long each takes until it is durable.
//!
//! Each round has a new file, elsewhere on the disk. On a slow disk there are more rounds, because the p99 of a few changes
//! says little.
//!
//! **Invariants**: a change begins when the one before it is durable. All files are in a directory that the caller removes.
//!
//! **Not here**: how each program writes ([`super::table`]).

#![expect(clippy::disallowed_methods, reason = "latency is measured here")]

use super::table::{Segment, SyncCall, Way};
use crate::probe::files::Files;
use crate::statistics::histogram::histogram;
use hdrhistogram::Histogram;
use rand::rngs::SmallRng;
use rand::{RngCore, SeedableRng};
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// Bytes of a change: a value of 100 bytes, with what a log adds to it.
pub(super) const CHANGE: usize = 256;
const ROUNDS: usize = 5;
/// With fewer changes, there are more rounds, up to [`ROUNDS_MAX`].
const CHANGES_MIN: u64 = 1_000;
const ROUNDS_MAX: usize = 30;
/// The first changes of a file are not counted. They include its set-up.
const WARM_UP: usize = 4;
const CHUNK: usize = 1 << 20;
/// Kafka adds an entry to its indexes for so many bytes of the log.
const INDEX_EVERY: u64 = 4096;
const INDEX_BYTES: u64 = 10 << 20;

/// Writes such a log in rounds of about this length. Returns the latencies in ns.
///
/// # Errors
/// One line: what does not work there.
pub(super) fn measure(
    way: &Way,
    files: &Files<'_>,
    round: Duration,
    stop: &AtomicBool,
) -> Result<Histogram<u64>, String> {
    let mut latencies = histogram();
    for rounds in 0..ROUNDS_MAX {
        if rounds >= ROUNDS && latencies.len() >= CHANGES_MIN {
            break;
        }
        // All files of a probe may have this size, and here are fewer of them.
        let mut log = Log::create(way, files.dir(), files.bytes() * 2)
            .map_err(|error| format!("cannot create a log in {}: {error}", files.dir().display()))?;
        files.settle();
        let failed = |error| format!("cannot write a log in {}: {error}", files.dir().display());
        (0..WARM_UP).try_for_each(|_| log.change()).map_err(failed)?;
        let start = Instant::now();
        let mut now = start;
        while now - start < round && log.has_room() {
            if stop.load(Relaxed) {
                return Err("interrupted before the measurement was complete".to_owned());
            }
            log.change().map_err(failed)?;
            let before = std::mem::replace(&mut now, Instant::now());
            latencies.saturating_record((now - before).as_nanos() as u64);
        }
    }
    Ok(latencies)
}

struct Log<'a> {
    way: &'a Way,
    file: File,
    indexes: Vec<File>,
    /// The end of the last change.
    at: u64,
    bytes: u64,
    /// The bytes of a page or of a change.
    buffer: Vec<u8>,
}

impl Log<'_> {
    /// Makes a new log, with files of at most `bytes_max`.
    fn create<'a>(way: &'a Way, dir: &Path, bytes_max: u64) -> io::Result<Log<'a>> {
        let create = |name: &str| {
            let path = dir.join(name);
            match fs::remove_file(&path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
                _ => File::create(path),
            }
        };
        let file = create("log")?;
        let bytes = match way.segment {
            Segment::Growing => bytes_max,
            Segment::Allocated(bytes) | Segment::Sparse(bytes) | Segment::Zeroed(bytes) => bytes.min(bytes_max),
        };
        match way.segment {
            Segment::Growing => {}
            Segment::Allocated(_) => match fallocate(&file, FallocateFlags::empty(), 0, bytes) {
                // So does etcd.
                Err(Errno::OPNOTSUPP) => file.set_len(bytes)?,
                done => done?,
            },
            Segment::Sparse(_) => file.write_all_at(&[0], bytes - 1)?,
            Segment::Zeroed(_) => {
                let zeros = vec![0; CHUNK];
                for at in (0..bytes).step_by(CHUNK) {
                    file.write_all_at(&zeros[..CHUNK.min((bytes - at) as usize)], at)?;
                }
            }
        }
        file.sync_all()?;
        let index = |number| {
            let index = create(&format!("index-{number}"))?;
            index.set_len(INDEX_BYTES)?;
            index.sync_all()?;
            Ok(index)
        };
        let indexes = (0..way.indexes).map(index).collect::<io::Result<_>>()?;
        // Random data: some disks do not store zeros, and some compress.
        let mut buffer = vec![0; way.page.unwrap_or(CHANGE)];
        SmallRng::seed_from_u64(1).fill_bytes(&mut buffer);
        Ok(Log { way, file, indexes, at: 0, bytes, buffer })
    }

    fn has_room(&self) -> bool {
        self.at + CHANGE as u64 <= self.bytes
    }

    /// Makes one change durable.
    fn change(&mut self) -> io::Result<()> {
        let size = self.buffer.len() as u64;
        // A page may have room for more than one change.
        let (page, inside) = (self.at / size * size, (self.at % size) as usize);
        self.buffer[inside..inside + 8].copy_from_slice(&self.at.to_be_bytes());
        self.file.write_all_at(&self.buffer, page)?;
        self.at += CHANGE as u64;
        if self.at.is_multiple_of(INDEX_EVERY) {
            let entry = self.at / INDEX_EVERY * 8 % INDEX_BYTES;
            self.indexes.iter().try_for_each(|index| index.write_all_at(&self.at.to_be_bytes(), entry))?;
        }
        match self.way.sync {
            SyncCall::Fdatasync => self.file.sync_data()?,
            SyncCall::Fsync => self.file.sync_all()?,
        }
        // Kafka maps its indexes into memory. Syncing such a map is the same for the file system.
        self.indexes.iter().try_for_each(File::sync_data)
    }
}

#[cfg(test)]
mod tests {
    use super::super::table::Program;
    use super::*;
    use clap::ValueEnum;
    use std::os::unix::fs::MetadataExt;

    #[test]
    fn each_log_is_written_as_its_program_does() {
        let parent = tempfile::tempdir_in(".").unwrap();
        for program in Program::value_variants() {
            let way = program.needs().way;
            let mut log = Log::create(&way, parent.path(), 1 << 20).unwrap();
            let (length, blocks) = log.file.metadata().map(|found| (found.len(), found.blocks() * 512)).unwrap();
            let expected = match way.segment {
                Segment::Growing => length == 0,
                Segment::Allocated(_) | Segment::Zeroed(_) => length == 1 << 20 && blocks >= length,
                Segment::Sparse(_) => length == 1 << 20 && blocks < length,
            };
            assert!(expected, "{program:?}: {length} bytes, {blocks} of them allocated");
            (0..3).for_each(|_| log.change().unwrap());
            let text = fs::read(parent.path().join("log")).unwrap();
            let numbers = [0, CHANGE, 2 * CHANGE].map(|at| u64::from_be_bytes(text[at..at + 8].try_into().unwrap()));
            assert_eq!(numbers, [0, 256, 512], "{program:?}");
            log.at = log.bytes - CHANGE as u64;
            assert!(log.has_room() && log.change().is_ok() && !log.has_room(), "{program:?}");
        }
    }

    #[test]
    fn a_round_ends_after_its_time_and_an_interrupt_ends_all() {
        let parent = tempfile::tempdir_in(".").unwrap();
        let stop = AtomicBool::new(false);
        let files = Files::make(parent.path(), 1, &stop).unwrap();
        let way = Program::Redis.needs().way;
        let latencies = measure(&way, &files, Duration::from_millis(20), &stop).unwrap();
        assert!(latencies.len() >= ROUNDS as u64 && latencies.min() > 0, "{} changes", latencies.len());
        stop.store(true, Relaxed);
        let why = measure(&way, &files, Duration::from_millis(20), &stop).unwrap_err();
        assert!(why.starts_with("interrupted"), "{why}");
    }
}
