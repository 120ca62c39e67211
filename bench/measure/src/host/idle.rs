//! Waits until the disk has nothing left to do from earlier work: deleted files whose blocks are still being
//! discarded, and log segments that a server is still preparing.
//!
//! **Invariant**: the wait is limited, because another program may use the disk all the time. The caller learns that.
//!
//! **Not here**: facts about the disk ([`corral_engine::disk::stack`]).

#![expect(clippy::disallowed_methods, reason = "a disk sends no message when it becomes idle")]

use corral_engine::disk::stack::StorageStack;
use corral_engine::proc::{Stat, field};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// A disk or server is idle if it has done nothing for this time.
const QUIET: Duration = Duration::from_millis(15);
const POLL_INTERVAL: Duration = Duration::from_millis(3);
/// Time limit for disks, when everything is written out. By then, only another program can still be writing.
const DISK_TIMEOUT: Duration = Duration::from_millis(150);
/// Time limit for servers. A slow disk takes seconds to prepare a segment.
const SERVER_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Debug)]
pub struct Disks {
    dirs: Vec<PathBuf>,
    /// The kernel's counters of each device, in `/sys`.
    counters: Vec<PathBuf>,
}

impl Disks {
    /// The disks of `dirs`. A directory without a block device has none.
    pub fn below<'a>(dirs: impl IntoIterator<Item = &'a Path>) -> Disks {
        let dirs: Vec<PathBuf> = dirs.into_iter().map(Path::to_owned).collect();
        let mut counters = Vec::new();
        for dir in &dirs {
            let stack = StorageStack::of(dir);
            counters.extend(stack.devices().into_iter().flat_map(|device| stack.state(device).counter_files.clone()));
        }
        Disks { dirs, counters }
    }

    /// Waits until the `servers` (process ids) have stopped writing, writes everything out, and waits until the disks
    /// are idle. Returns false if they did not become idle.
    pub fn settle(&self, servers: &[u32]) -> bool {
        if !servers.is_empty() {
            wait_until_quiet(SERVER_TIMEOUT, || servers.iter().map(|pid| written(*pid)).collect());
        }

        for dir in &self.dirs {
            // Ignore an error: the next measurement writes to the same place, and reports it.
            if let Ok(dir) = File::open(dir) {
                let _ = rustix::fs::syncfs(dir);
            }
        }

        wait_until_quiet(DISK_TIMEOUT, || self.counters.iter().map(|file| completed(file)).collect())
    }
}

/// The counters of a device; `None` while it has requests in flight. Their number is the ninth counter.
fn completed(counters: &Path) -> Option<String> {
    let text = fs::read_to_string(counters).unwrap_or_default();
    let in_flight = text.split_ascii_whitespace().nth(8).unwrap_or("0");
    (in_flight == "0").then_some(text)
}

/// How much a process has written; `None` while one of its threads waits for a disk.
fn written(pid: u32) -> Option<String> {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let mut states = threads.filter_map(|thread| fs::read_to_string(thread.path().join("stat")).ok());
    if states.any(|stat| Stat::parse(&stat).is_some_and(|stat| stat.state == 'D')) {
        return None;
    }

    let counters = fs::read_to_string(format!("/proc/{pid}/io")).unwrap_or_default();
    Some(field(&counters, "write_bytes").unwrap_or_default().to_owned())
}

/// Waits until `sample` returns the same for a while, and not `None`. Returns false if that takes too long.
fn wait_until_quiet(timeout: Duration, mut sample: impl FnMut() -> Option<Vec<String>>) -> bool {
    let start = Instant::now();
    let mut previous = sample();
    let mut quiet_since = start;
    while start.elapsed() < timeout {
        sleep(POLL_INTERVAL);
        let current = sample();
        if current.is_none() || current != previous {
            previous = current;
            quiet_since = Instant::now();
        } else if quiet_since.elapsed() >= QUIET {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "the kernel counts only writes to a disk; .ci/run runs it"]
    fn on_a_disk_the_writes_of_a_process_are_seen() {
        let dir = corral_testkit::temp_dir();
        let me = std::process::id();
        // Other tests of this process may make a thread wait for the disk.
        let count = || std::iter::repeat_with(|| written(me)).flatten().next().unwrap();
        let before = count();
        fs::write(dir.path().join("file"), [7; 4096]).unwrap();
        assert!(before.parse::<u64>().is_ok());
        assert!(before != count());
        assert!(completed(Path::new("/no/such/disk")).is_some(), "what cannot be seen does not block");
    }

    #[test]
    fn the_wait_for_a_busy_disk_is_limited() {
        let mut samples = 0;
        let timeout = Duration::from_millis(50);
        assert!(!wait_until_quiet(timeout, || {
            samples += 1;
            Some(vec![samples.to_string()])
        }));
        assert!(!wait_until_quiet(timeout, || None));
        assert!(wait_until_quiet(SERVER_TIMEOUT, || Some(Vec::new())));
    }
}
