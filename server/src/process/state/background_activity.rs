//! Records the server's background work that runs concurrently with log writes, so that the list of slowest writes can
//! name it ([`SideWorks`]).
//!
//! The log and the snapshots modify files through [`Files`]. The implementation here records each call and forwards it.
//!
//! **Not here**: the log's own writes, which do not go through [`Files`].

use super::clock::Clock;
use corral_engine::disk::WriteMode;
use corral_engine::disk::files::{Files, RealFiles};
use corral_machine::stages::background_work::{BackgroundWork, SideWorks};
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

#[derive(Debug)]
pub(crate) struct BackgroundActivity {
    clock: Arc<Clock>,
    /// For each kind, the end of the last call in ns since the start. [`NOW`] during a call.
    ended: [AtomicU64; BackgroundWork::ALL.len()],
}

const NOW: u64 = u64::MAX;

impl BackgroundActivity {
    pub(crate) fn new(clock: Arc<Clock>) -> Arc<BackgroundActivity> {
        Arc::new(BackgroundActivity { clock, ended: Default::default() })
    }

    /// What was done at `from` or later.
    pub(crate) fn since(&self, from: Duration) -> SideWorks {
        let from = from.as_nanos() as u64;
        BackgroundWork::ALL.into_iter().filter(|work| self.ended[*work as usize].load(Relaxed) > from).collect()
    }

    /// Files whose changes count as `work`, except deletions.
    pub(crate) fn files(self: &Arc<BackgroundActivity>, work: BackgroundWork) -> Arc<dyn Files> {
        Arc::new(TrackedFiles { activity: self.clone(), work })
    }

    /// Makes a call that counts as `work`.
    pub(crate) fn track<T>(&self, work: BackgroundWork, call: impl FnOnce() -> T) -> T {
        let ended = &self.ended[work as usize];
        ended.store(NOW, Relaxed);
        let result = call();
        ended.store(self.clock.uptime().as_nanos() as u64, Relaxed);
        result
    }
}

#[derive(Debug)]
struct TrackedFiles {
    activity: Arc<BackgroundActivity>,
    work: BackgroundWork,
}

impl Files for TrackedFiles {
    fn create(&self, path: &Path, is_direct: bool) -> io::Result<File> {
        self.activity.track(self.work, || RealFiles.create(path, is_direct))
    }

    fn open(&self, path: &Path, mode: Option<&WriteMode>) -> io::Result<File> {
        RealFiles.open(path, mode)
    }

    fn reserve(&self, file: &File, len: u64) -> io::Result<()> {
        self.activity.track(self.work, || RealFiles.reserve(file, len))
    }

    fn write(&self, file: &File, bytes: &[u8], at: u64) -> io::Result<()> {
        self.activity.track(self.work, || RealFiles.write(file, bytes, at))
    }

    fn set_len(&self, file: &File, len: u64) -> io::Result<()> {
        self.activity.track(BackgroundWork::Deletion, || RealFiles.set_len(file, len))
    }

    fn sync(&self, file: &File) -> io::Result<()> {
        self.activity.track(self.work, || RealFiles.sync(file))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.activity.track(self.work, || RealFiles.rename(from, to))
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.activity.track(self.work, || RealFiles.link(from, to))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.activity.track(BackgroundWork::Deletion, || RealFiles.remove(path))
    }

    fn make_dir(&self, path: &Path) -> io::Result<()> {
        self.activity.track(self.work, || RealFiles.make_dir(path))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.activity.track(self.work, || RealFiles.sync_dir(dir))
    }

    fn sync_all(&self, dir: &Path) -> io::Result<()> {
        self.activity.track(self.work, || RealFiles.sync_all(dir))
    }

    fn exchange(&self, one: &Path, other: &Path) -> io::Result<()> {
        self.activity.track(self.work, || RealFiles.exchange(one, other))
    }

    fn room(&self, dir: &Path) -> io::Result<u64> {
        RealFiles.room(dir)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_during_a_write_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let one = dir.path().join("one");
        let other = dir.path().join("other");
        let clock = Arc::new(Clock::start());
        let activity = BackgroundActivity::new(clock.clone());
        let files = activity.files(BackgroundWork::Snapshot);
        assert_eq!(activity.since(Duration::ZERO).to_string(), "-");
        let file = files.create(&one, false).unwrap();
        files.write(&file, b"it", 0).unwrap();
        files.rename(&one, &other).unwrap();
        assert_eq!(activity.since(Duration::ZERO).to_string(), "snapshot");
        let later = clock.uptime();
        assert_eq!(activity.since(later).to_string(), "-");
        files.remove(&other).unwrap();
        assert_eq!(activity.since(later).to_string(), "deletion");
        assert_eq!(activity.track(BackgroundWork::Segment, || activity.since(later).to_string()), "segment+deletion");
    }
}
