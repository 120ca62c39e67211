//! Samples the kernel's counters of one server process: its I/O by purpose, and how long its threads waited for a CPU.
//!
//! `/proc/PID/io` adds up the I/O to all disks. The threads that write the log are known by their names and have
//! counters of their own, so the remainder went to the snapshot directory.
//!
//! **Invariants**: sampling never fails. The files stay open, and their number has a bound.

use crate::host::root::{reread, text};
use crate::host::scheduler::cpu_wait_ns;
use corral_engine::proc::{Stat, number};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::PathBuf;

/// Upper bound for the threads of each kind that are sampled.
const THREADS_MAX: usize = 32;
/// The prefix of Corral's threads that serve clients.
const CORE: &str = "core-";
/// The thread that appends to the log, in Corral and in Apache ZooKeeper.
const APPENDERS: [&str; 2] = ["core-0", "SyncThread:"];
/// The kernel's workers, which perform the io_uring requests that would block.
const RING_WORKER: &str = "iou-wrk-";
/// Corral's thread that zero-fills the next log segment.
const PREALLOCATOR: &str = "prealloc";

/// What a process did between two samples.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Activity {
    pub log_kib: f64,
    /// KiB written to prepare log segments.
    pub prealloc_kib: f64,
    /// KiB written by all other threads.
    pub rest_kib: f64,
    pub read_kib: f64,
    /// The longest time that one of its threads was runnable without a CPU.
    pub cpu_wait_ms: f64,
    /// The CPUs on which the log's thread had last run at the two samples, if that thread is known.
    pub cpus: Option<[usize; 2]>,
}

/// A counter in a file of `/proc`, with its last value.
#[derive(Debug)]
struct Counter {
    file: File,
    value: f64,
}

impl Counter {
    fn open(path: PathBuf) -> Option<Counter> {
        Some(Counter { file: File::open(path).ok()?, value: 0.0 })
    }

    /// The growth since the last call. `None` if the thread has exited.
    fn growth(&mut self, buffer: &mut [u8], parse: fn(&str) -> Option<f64>) -> Option<f64> {
        let now = parse(reread(&self.file, buffer)?)?;
        let before = std::mem::replace(&mut self.value, now);
        Some((now - before).max(0.0))
    }
}

#[derive(Debug, Default)]
pub(super) struct Process {
    tasks: PathBuf,
    /// The threads whose names have been checked.
    seen: BTreeSet<u32>,
    /// `None` if this user may not read the process's I/O counters.
    io: Option<File>,
    read_kib: f64,
    written_kib: f64,
    log_writers: Vec<Counter>,
    preallocators: Vec<Counter>,
    waits: Vec<Counter>,
    /// The `stat` of the log's thread, and its last CPU.
    appender: Option<(File, usize)>,
}

impl Process {
    /// Opens the counters. The first sample covers the whole life of the process.
    pub(super) fn open(pid: u32) -> Process {
        let io = File::open(format!("/proc/{pid}/io")).ok().filter(|file| reread(file, &mut [0; 64]).is_some());
        let mut process = Process { tasks: format!("/proc/{pid}/task").into(), io, ..Process::default() };

        let threads = process.new_threads();
        let is_appender = |name: &str| APPENDERS.iter().any(|prefix| name.starts_with(prefix));
        if let Some((tid, _)) = threads.iter().find(|(_, name)| is_appender(name)) {
            process.log_writers.extend(Counter::open(process.file(*tid, "io")));
            process.appender = File::open(process.file(*tid, "stat")).ok().map(|file| (file, 0));
        }

        // In Corral, only the core threads are on the path of a request.
        let is_corral = threads.iter().any(|(_, name)| name.starts_with(CORE));
        let serving = threads.iter().filter(|(_, name)| !is_corral || name.starts_with(CORE)).take(THREADS_MAX);
        process.waits = serving.filter_map(|(tid, _)| Counter::open(process.file(*tid, "schedstat"))).collect();

        process.seen.extend(threads.iter().map(|(tid, _)| tid));
        process.add_writers(&threads);
        process
    }

    /// Whether its I/O counters can be read.
    pub(super) fn has_io(&self) -> bool {
        self.io.is_some()
    }

    /// Whether the log's bytes can be told from the others.
    pub(super) fn has_log_thread(&self) -> bool {
        self.appender.is_some()
    }

    pub(super) fn sample(&mut self, buffer: &mut [u8]) -> Activity {
        let mut activity = Activity::default();
        if let Some(file) = &self.io
            && let Some(io) = reread(file, buffer)
            && let Some(read_kib) = parse_kib(io, "read_bytes")
            && let Some(written_kib) = parse_written(io)
        {
            activity.read_kib = (read_kib - self.read_kib).max(0.0);
            self.read_kib = read_kib;

            self.sample_writers(&mut activity, buffer);
            if written_kib > self.written_kib {
                // The bytes of a snapshot, or of a thread that has just started.
                let threads = self.new_threads();
                if self.add_writers(&threads) {
                    self.sample_writers(&mut activity, buffer);
                }
            }

            // The threads were read later than the process, so they may be ahead of it.
            activity.rest_kib = (written_kib - self.written_kib).max(0.0);
            self.written_kib += activity.rest_kib;
        }

        for wait in &mut self.waits {
            if let Some(wait_ms) = wait.growth(buffer, parse_wait_ms) {
                activity.cpu_wait_ms = activity.cpu_wait_ms.max(wait_ms);
            }
        }

        if let Some((file, last_cpu)) = &mut self.appender
            && let Some(Stat { cpu, .. }) = reread(file, buffer).and_then(Stat::parse)
        {
            activity.cpus = Some([*last_cpu, cpu]);
            *last_cpu = cpu;
        }
        activity
    }

    fn sample_writers(&mut self, activity: &mut Activity, buffer: &mut [u8]) {
        let kinds =
            [(&mut self.log_writers, &mut activity.log_kib), (&mut self.preallocators, &mut activity.prealloc_kib)];
        for (threads, sum) in kinds {
            threads.retain_mut(|thread| {
                let Some(kib) = thread.growth(buffer, parse_written) else { return false };
                *sum += kib;
                self.written_kib += kib;
                true
            });
        }
    }

    /// The ids and names of the threads that have not been seen yet, by ascending id.
    fn new_threads(&mut self) -> Vec<(u32, String)> {
        let entries = fs::read_dir(&self.tasks).into_iter().flatten().flatten();
        let alive: BTreeSet<u32> = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
        self.seen.retain(|tid| alive.contains(tid));
        alive.difference(&self.seen).filter_map(|tid| Some((*tid, text(&self.file(*tid, "comm"))?))).collect()
    }

    /// Opens the counters of those `threads` that write to the log directory. Returns true if there are any.
    fn add_writers(&mut self, threads: &[(u32, String)]) -> bool {
        let mut has_added = false;
        // A new thread has the name of the core thread that started it until it first runs.
        for (tid, name) in threads.iter().filter(|(_, name)| !name.starts_with(CORE)) {
            self.seen.insert(*tid);
            let path = self.file(*tid, "io");
            let writers = match name.as_str() {
                PREALLOCATOR => &mut self.preallocators,
                name if name.starts_with(RING_WORKER) => &mut self.log_writers,
                _ => continue,
            };
            if writers.len() < THREADS_MAX {
                writers.extend(Counter::open(path));
                has_added = true;
            }
        }
        has_added
    }

    fn file(&self, tid: u32, name: &str) -> PathBuf {
        self.tasks.join(format!("{tid}/{name}"))
    }
}

fn parse_kib(io: &str, name: &str) -> Option<f64> {
    Some(number(io, name)? as f64 / 1024.0)
}

fn parse_written(io: &str) -> Option<f64> {
    parse_kib(io, "write_bytes")
}

fn parse_wait_ms(schedstat: &str) -> Option<f64> {
    Some(cpu_wait_ns(schedstat)? as f64 / 1e6)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_formats_of_the_kernel_are_read() {
        let io = "rchar: 7\nread_bytes: 2048\nwrite_bytes: 40960\ncancelled_write_bytes: 8192\n";
        assert_eq!(
            (parse_written(io), parse_kib(io, "read_bytes"), parse_written("rchar: 7\n")),
            (Some(40.0), Some(2.0), None)
        );
        assert_eq!((parse_wait_ms("184467 9000000 12\n"), parse_wait_ms("")), (Some(9.0), None));
    }

    #[test]
    fn a_missing_process_does_nothing() {
        let mut process = Process::open(u32::MAX);
        assert!(!process.has_io());
        assert!(!process.has_log_thread());
        assert_eq!(process.sample(&mut [0; 64]), Activity::default());
    }
}
