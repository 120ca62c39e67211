//! Writes the log of a program, one small change after the other, and measures how long each takes until it is durable.
//!
//! A file is replaced only when it is full, because a stall of the disk that begins between two files is not measured.
//!
//! **Invariants**: a change begins when the one before it is durable. All files are in a directory that the caller
//! removes.
//!
//! **Not here**: how each program writes ([`super::programs`]).

use super::programs::{Segment, SyncCall, WritePattern};
use crate::probe::commits::Committer;
use crate::probe::files::{Files, Target};
use crate::probe::plan::one_at_a_time;
use crate::probe::sample::Sample;
use hdrhistogram::Histogram;
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

/// Bytes of a change: a value of 100 bytes, with what a log adds to it.
const CHANGE: usize = 256;
/// The first changes of a file are not counted. They include its set-up.
const WARM_UP: usize = 4;
const CHUNK: usize = 1 << 20;
/// Kafka adds an entry to its indexes for so many bytes of the log.
const INDEX_EVERY: u64 = 4096;
const INDEX_BYTES: u64 = 10 << 20;

pub struct Writer<'a> {
    files: Files<'a>,
    log: AnyLog,
    /// The size of a write, and for Corral its mode.
    pub description: String,
}

enum AnyLog {
    Corral(Box<Committer>, Target),
    Imitated(Log),
}

impl<'a> Writer<'a> {
    /// Creates the log. Without a `pattern`, it is Corral's.
    pub fn create(
        pattern: Option<WritePattern>,
        mut files: Files<'a>,
        stop: &AtomicBool,
    ) -> Result<Writer<'a>, String> {
        if let Some(pattern) = pattern {
            let log = AnyLog::Imitated(Log::warmed_up(pattern, &files)?);
            return Ok(Writer { files, log, description: format!("{CHANGE} B") });
        }

        let mode = files.log_mode()?;
        let cell = one_at_a_time(mode.io, mode.sync, mode.block.bytes());
        let mut target = files.target(&cell)?;
        let committer = Box::new(Committer::warmed_up(&cell, &mut target, Duration::ZERO, stop)?);
        let description = format!("{} B with {}", cell.bytes, cell.mode());
        Ok(Writer { files, log: AnyLog::Corral(committer, target), description })
    }

    /// Commits for about `time`, or until the file is full. Returns the latencies in ns.
    pub fn commit_for(&mut self, time: Duration, stop: &AtomicBool) -> Result<Histogram<u64>, String> {
        let log = match &mut self.log {
            AnyLog::Corral(committer, target) => return Ok(committer.run_for(target, time, stop)?.latencies),
            AnyLog::Imitated(log) => log,
        };
        if log.capacity() == 0 {
            *log = Log::warmed_up(log.pattern, &self.files)?;
        }

        let capacity = log.capacity();
        let is_over = |changes, elapsed| elapsed >= time || changes == capacity || stop.load(Relaxed);
        let sample = Sample::back_to_back(is_over, || log.change());
        Ok(sample.map_err(|error| cannot("write", &self.files, &error))?.latencies)
    }
}

fn cannot(verb: &str, files: &Files<'_>, error: &io::Error) -> String {
    format!("cannot {verb} a log in {}: {error}", files.dir().display())
}

struct Log {
    pattern: WritePattern,
    file: File,
    indexes: Vec<File>,
    /// The end of the last change.
    at: u64,
    bytes: u64,
    /// The bytes of a page or of a change.
    buffer: Vec<u8>,
}

impl Log {
    /// Makes a new log, and the changes that are not counted.
    fn warmed_up(pattern: WritePattern, files: &Files<'_>) -> Result<Log, String> {
        // All files of a probe may have this size, and here are fewer of them.
        let mut log =
            Log::create(pattern, files.dir(), files.bytes() * 2).map_err(|error| cannot("create", files, &error))?;
        files.settle();

        for _ in 0..WARM_UP {
            log.change().map_err(|error| cannot("write", files, &error))?;
        }
        Ok(log)
    }

    /// Makes a new log, with files of at most `bytes_max`.
    fn create(pattern: WritePattern, dir: &Path, bytes_max: u64) -> io::Result<Log> {
        let create = |name: &str| {
            let path = dir.join(name);
            match fs::remove_file(&path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
                _ => File::create(path),
            }
        };

        let file = create("log")?;
        let bytes = match pattern.segment {
            Segment::Growing => bytes_max,
            Segment::Allocated(bytes) | Segment::Sparse(bytes) | Segment::Zeroed(bytes) => bytes.min(bytes_max),
        };
        match pattern.segment {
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

        let mut indexes = Vec::new();
        for number in 0..pattern.indexes {
            let index = create(&format!("index-{number}"))?;
            index.set_len(INDEX_BYTES)?;
            index.sync_all()?;
            indexes.push(index);
        }

        // Random data: some disks do not store zeros, and some compress.
        let mut buffer = vec![0; pattern.page.unwrap_or(CHANGE)];
        crate::random::fill(&mut buffer, 1);
        Ok(Log { pattern, file, indexes, at: 0, bytes, buffer })
    }

    /// The number of changes that still fit.
    fn capacity(&self) -> u64 {
        self.bytes.saturating_sub(self.at) / CHANGE as u64
    }

    /// Makes one change durable.
    fn change(&mut self) -> io::Result<()> {
        let size = self.buffer.len() as u64;
        // A page may have space for more than one change.
        let page = self.at / size * size;
        let inside = (self.at % size) as usize;
        self.buffer[inside..inside + 8].copy_from_slice(&self.at.to_be_bytes());
        self.file.write_all_at(&self.buffer, page)?;
        self.at += CHANGE as u64;

        if self.at.is_multiple_of(INDEX_EVERY) {
            let entry = self.at / INDEX_EVERY * 8 % INDEX_BYTES;
            for index in &self.indexes {
                index.write_all_at(&self.at.to_be_bytes(), entry)?;
            }
        }

        match self.pattern.sync {
            SyncCall::Fdatasync => self.file.sync_data()?,
            SyncCall::Fsync => self.file.sync_all()?,
        }
        // Kafka maps its indexes into memory. Syncing such a map is the same for the file system.
        for index in &self.indexes {
            index.sync_data()?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::programs::Program;
    use super::*;
    use clap::ValueEnum;
    use std::os::unix::fs::MetadataExt;

    #[test]
    fn each_log_is_written_as_its_program_does() {
        let parent = corral_testkit::temp_dir();
        for program in Program::value_variants() {
            let Some(pattern) = program.needs().pattern else { continue };
            let mut log = Log::create(pattern, parent.path(), 1 << 20).unwrap();
            let (length, blocks) = log.file.metadata().map(|found| (found.len(), found.blocks() * 512)).unwrap();
            let expected = match pattern.segment {
                Segment::Growing => length == 0,
                Segment::Allocated(_) | Segment::Zeroed(_) => length == 1 << 20 && blocks >= length,
                Segment::Sparse(_) => length == 1 << 20 && blocks < length,
            };
            assert!(expected, "{program:?}: {length} bytes, {blocks} of them allocated");
            for _ in 0..3 {
                log.change().unwrap();
            }
            let text = fs::read(parent.path().join("log")).unwrap();
            let numbers = [0, CHANGE, 2 * CHANGE].map(|at| u64::from_be_bytes(text[at..at + 8].try_into().unwrap()));
            assert_eq!(numbers, [0, 256, 512], "{program:?}");
            log.at = log.bytes - CHANGE as u64;
            assert_eq!(log.capacity(), 1, "{program:?}");
            assert!(log.change().is_ok(), "{program:?}");
            assert_eq!(log.capacity(), 0, "{program:?}");
        }
    }

    #[test]
    fn a_full_file_is_replaced() {
        let parent = corral_testkit::temp_dir();
        let stop = AtomicBool::new(false);
        let files = Files::make(parent.path(), 1, &stop).unwrap();
        let mut writer = Writer::create(Program::Redis.needs().pattern, files, &stop).unwrap();
        let AnyLog::Imitated(log) = &mut writer.log else { panic!("Redis is imitated") };
        log.bytes = log.at + 3 * CHANGE as u64;
        assert_eq!(writer.commit_for(Duration::MAX, &stop).unwrap().len(), 3);
        assert!(!writer.commit_for(Duration::from_millis(20), &stop).unwrap().is_empty());
    }
}
