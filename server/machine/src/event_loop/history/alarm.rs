//! Warnings for the operator when the log runs out of disk space.
//!
//! The first warning comes while there is still space in the log, the next one when it is full. A warning is
//! repeated every minute until the shortage ends, and the end is logged too.
//!
//! **Not here**: the remedy. The log retries by itself ([`corral_engine::txnlog::allocator::SegmentAllocator`]).

use corral_engine::StorageError;
use corral_engine::disk::Disk;
use corral_engine::txnlog::Log;
use rustix::io::Errno;
use std::path::Path;
use std::time::Duration;

/// Interval at which an unchanged warning is repeated.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Healthy,
    /// The next segment cannot be made, but the current ones still have space.
    Low,
    /// The log is full, and writes wait.
    Full,
}

/// The last warning and its time.
#[derive(Debug, Default)]
pub(in crate::event_loop) struct Alarm {
    reported: State,
    since: Duration,
    repeat_at: Option<Duration>,
}

impl Alarm {
    /// Checks the log, and logs a warning if the state has changed or the last warning is old.
    pub(super) fn check<D: Disk>(&mut self, log: &Log<D>, now: Duration) {
        let Some(shortage) = log.shortage() else {
            if self.reported != State::Healthy {
                let seconds = (now - self.since).as_secs();
                tracing::warn!("log segments can be created again after {seconds} s; no write waits for disk space");
                *self = Alarm::default();
            }
            return;
        };

        let state = if log.is_waiting() { State::Full } else { State::Low };
        if state == self.reported && self.repeat_at.is_some_and(|at| now < at) {
            return;
        }

        if self.reported == State::Healthy {
            self.since = now;
        }
        self.reported = state;
        self.repeat_at = Some(now + REPEAT_INTERVAL);

        let (problem, remedy) = cause(&shortage.error, shortage.bytes, log.dir());
        match state {
            State::Full => tracing::error!(
                "writes wait, reads continue: {problem}, {}; {remedy} (retried every second, nothing is lost)",
                shortage.error
            ),
            _ => tracing::error!(
                "the log has only {} KiB of space left: {}; {remedy} before writes block",
                log.free_bytes() >> 10,
                shortage.error
            ),
        }
    }

    /// When the log must be checked again, even without an event.
    pub(in crate::event_loop) fn deadline(&self) -> Option<Duration> {
        self.repeat_at
    }
}

/// Why a segment of `bytes` could not be created, and what to do.
fn cause(error: &StorageError, bytes: u64, dir: &Path) -> (&'static str, String) {
    let dir = dir.display();
    match error {
        StorageError::Full { .. } => ("the log is full", format!("free {} MiB in {dir}", bytes.div_ceil(1 << 20))),
        StorageError::Io { source, .. } => {
            let remedy = match Errno::from_io_error(source) {
                Some(Errno::PERM | Errno::ACCESS) => format!("allow this server to create files in {dir}"),
                Some(Errno::ROFS) => {
                    format!(
                        "check the kernel log for why the file system of {dir} is read-only, and remount it read-write"
                    )
                }
                Some(Errno::MFILE | Errno::NFILE) => "raise the open-file limit (ulimit -n, LimitNOFILE)".to_owned(),
                _ => format!("make {dir} usable"),
            };
            ("the log cannot grow", remedy)
        }
        _ => ("the log cannot grow", format!("make {dir} usable")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression test: people were told to free space when a directory was immutable.
    #[test]
    fn only_a_full_disk_needs_free_space() {
        let dir = Path::new("/log");
        let cause_of = |errno: Errno| cause(&StorageError::io("create", dir)(errno.into()), 3 << 20, dir);
        for full in [Errno::NOSPC, Errno::DQUOT] {
            assert_eq!(cause_of(full), ("the log is full", "free 3 MiB in /log".to_owned()));
        }
        for (errno, remedy) in [
            (Errno::PERM, "allow this server to create files in /log"),
            (Errno::ACCESS, "allow this server to create files in /log"),
            (Errno::MFILE, "raise the open-file limit"),
            (Errno::ROFS, "read-only"),
            (Errno::IO, "make /log usable"),
        ] {
            let (problem, advice) = cause_of(errno);
            assert!(problem == "the log cannot grow", "{errno}: {advice}");
            assert!(advice.contains(remedy), "{errno}: {advice}");
        }
    }
}
