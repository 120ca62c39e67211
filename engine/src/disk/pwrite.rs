//! Log writes as blocking calls, for kernels and containers that refuse io_uring.
//!
//! By default a write is durable when [`Disk::submit`] returns. Requests that arrive meanwhile wait in the sockets and
//! form the next batch, so group commit still works. An owner that must not block gives the calls to a helper thread.
//!
//! **Invariants**: one write runs at a time, in the order of submission; none runs after the device was dropped.

#![expect(clippy::disallowed_methods, reason = "the time that the device takes is measured here")]

use super::{Completion, Disk, LogSync, Write, WriteTimes, direct};
use crossbeam::channel::{Receiver, Sender, unbounded};
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Instant;

#[derive(Debug)]
pub struct Pwrite {
    sync: LogSync,
    done: Vec<Completion>,
    helper: Option<Helper>,
}

/// The thread that makes the calls. The log's pipeline depth bounds both queues.
#[derive(Debug)]
struct Helper {
    /// `None` ends the thread.
    writes: Sender<Option<Write>>,
    completions: Receiver<Completion>,
    thread: Option<JoinHandle<()>>,
}

impl Drop for Helper {
    /// The owner may truncate the log next, so this waits for the write in flight.
    fn drop(&mut self) {
        let _ = self.writes.send(None);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

impl Pwrite {
    /// Creates the device. `sync` says how writes become durable. (For [`LogSync::Dsync`] the file itself is
    /// opened with `O_DSYNC`.)
    pub fn new(sync: LogSync) -> Pwrite {
        Pwrite { sync, done: Vec::new(), helper: None }
    }

    /// The same, but a helper thread writes, and calls `wake` after each completion.
    pub fn in_thread(sync: LogSync, wake: Arc<dyn Fn() + Send + Sync>) -> io::Result<Pwrite> {
        let (writes, submitted) = unbounded();
        let (completed, completions) = unbounded();

        let thread = thread::Builder::new().name("log-writer".to_owned()).spawn(move || {
            while let Ok(Some(write)) = submitted.recv() {
                // The receiver outlives this thread.
                let _ = completed.send(complete(write, sync));
                wake();
            }
        })?;

        let helper = Helper { writes, completions, thread: Some(thread) };
        Ok(Pwrite { helper: Some(helper), ..Pwrite::new(sync) })
    }

    /// Blocks until there is a completion. A write must have been submitted.
    pub(crate) fn wait_for_write(&mut self) {
        if let Some(helper) = &self.helper
            && self.done.is_empty()
            && let Ok(completion) = helper.completions.recv()
        {
            self.done.push(completion);
        }
    }
}

fn complete(write: Write, sync: LogSync) -> Completion {
    match write_durably(&write, sync) {
        Ok(took) => Completion { token: write.token, result: Ok(()), took },
        Err(error) => Completion { token: write.token, result: Err(error), took: WriteTimes::default() },
    }
}

pub(super) fn write_durably(write: &Write, sync: LogSync) -> io::Result<WriteTimes> {
    let begin = Instant::now();
    let write_all = || write.file.write_all_at(&write.data, write.offset);
    match write_all() {
        // Some file systems accept `O_DIRECT` and then reject the writes. `O_DSYNC` stays in effect.
        Err(error) if direct::is_refusal(&error) && direct::disable(&write.file) => {
            tracing::warn!("a direct write was rejected ({error}), so this log segment uses the page cache");
            write_all()?;
        }
        result => result?,
    }
    let written = begin.elapsed();

    match sync {
        LogSync::Dsync | LogSync::None => return Ok(WriteTimes { write: written, flush: None }),
        LogSync::Fdatasync => write.file.sync_data()?,
        LogSync::Fsync => write.file.sync_all()?,
    }
    Ok(WriteTimes { write: written, flush: Some(begin.elapsed() - written) })
}

impl Disk for Pwrite {
    fn submit(&mut self, write: Write) {
        match &self.helper {
            Some(helper) => helper.writes.send(Some(write)).expect("the thread runs until the device is dropped"),
            None => self.done.push(complete(write, self.sync)),
        }
    }

    /// A second batch would only wait in the helper's queue, where it cannot grow any more.
    fn depth_max(&self) -> usize {
        if self.helper.is_some() { 1 } else { usize::MAX }
    }

    fn has_completions(&self) -> bool {
        !self.done.is_empty() || self.helper.as_ref().is_some_and(|helper| !helper.completions.is_empty())
    }

    fn completions(&mut self, out: &mut Vec<Completion>) {
        out.append(&mut self.done);
        if let Some(helper) = &self.helper {
            out.extend(helper.completions.try_iter());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{BlockSize, LogIo, WriteMode};
    use super::*;
    use rustix::fs::{OFlags, fcntl_getfl};
    use std::fs::{self, File};
    use tempfile::NamedTempFile;

    fn write(file: &Arc<File>, token: u64) -> Write {
        Write { token, file: file.clone(), offset: token, data: vec![7].into() }
    }

    #[test]
    fn the_helper_announces_a_completion_and_finishes_before_it_is_dropped() {
        let dir = crate::temp_dir();
        let segment = NamedTempFile::new_in(&dir).unwrap();
        let file = Arc::new(segment.reopen().unwrap());
        let (wake, woken) = unbounded();
        let mut device = Pwrite::in_thread(LogSync::Fdatasync, Arc::new(move || wake.send(()).unwrap())).unwrap();

        device.submit(write(&file, 0));
        woken.recv().unwrap();
        assert!(device.has_completions());

        device.submit(write(&file, 1));
        drop(device);
        assert_eq!(fs::read(&segment).unwrap(), [7, 7]);
    }

    #[test]
    #[ignore = "needs direct I/O; .ci/run runs it"]
    fn dsync_is_direct_and_stays_durable_if_a_direct_write_is_rejected() {
        let dir = crate::temp_dir();
        let segment = NamedTempFile::new_in(&dir).unwrap();
        let mode = WriteMode { io: LogIo::Pwrite, sync: LogSync::Dsync, block: BlockSize::DEFAULT, why: String::new() };
        let file = Arc::new(mode.open(segment.path()).unwrap());
        assert!(fcntl_getfl(&file).unwrap().contains(OFlags::DIRECT));

        complete(write(&file, 1), mode.sync).result.unwrap();
        assert_eq!(fs::read(&segment).unwrap(), [0, 7]);
        assert_ne!(fcntl_getfl(&file).unwrap().bits() & libc::O_DSYNC as u32, 0);
    }
}
