//! A disk that the test controls. It completes or fails a write only when the test says so.

use corral_engine::disk::{Completion, Disk, Write, WriteTimes};
use std::io;
use std::os::unix::fs::FileExt;

/// A disk that completes its writes one by one on request. Completed writes are in their file, so the log can
/// be recovered from it.
#[derive(Default)]
pub(super) struct SlowDisk {
    pub(super) in_flight: Vec<Write>,
    done: Vec<Completion>,
}

impl SlowDisk {
    /// Completes the write with this index among those in flight.
    pub(super) fn finish(&mut self, index: usize) {
        let write = self.in_flight.remove(index);
        write.file.write_all_at(&write.data, write.offset).expect("the test's disk has space");
        self.done(write.token, Ok(()));
    }

    fn done(&mut self, token: u64, result: io::Result<()>) {
        self.done.push(Completion { token, result, took: WriteTimes::default() });
    }

    pub(super) fn fail(&mut self) {
        let write = self.in_flight.remove(0);
        self.done(write.token, Err(io::Error::other("no such luck")));
    }
}

impl Disk for SlowDisk {
    fn submit(&mut self, write: Write) {
        self.in_flight.push(write);
    }

    fn has_completions(&self) -> bool {
        false
    }

    fn completions(&mut self, out: &mut Vec<Completion>) {
        out.append(&mut self.done);
    }
}
