//! The device that a [`WriteMode`] selects, as one type, and how its owner thread waits for it.

use super::pwrite::Pwrite;
use super::ring::Ring;
use super::{Completion, Disk, LogIo, Write, WriteMode};
use std::io;

#[expect(clippy::large_enum_variant, reason = "a process has only one of these")]
pub enum Device {
    /// The owner waits in [`Ring::wait`].
    Ring(Ring),
    /// The owner waits in its own poll.
    Pwrite(Pwrite),
}

impl Device {
    /// Opens the device for `mode`. Only the calling thread may use it.
    pub fn open(mode: &WriteMode) -> io::Result<Device> {
        Ok(match mode.io {
            LogIo::UringDirect | LogIo::UringBuffered => Device::Ring(Ring::new(mode.sync)?),
            LogIo::Pwrite => Device::Pwrite(Pwrite::new(mode.sync)),
        })
    }
}

impl Disk for Device {
    fn submit(&mut self, write: Write) {
        match self {
            Device::Ring(ring) => ring.submit(write),
            Device::Pwrite(pwrite) => pwrite.submit(write),
        }
    }

    fn submit_queued(&mut self) {
        if let Device::Ring(ring) = self {
            ring.submit_queued();
        }
    }

    fn depth_max(&self) -> usize {
        match self {
            Device::Ring(ring) => ring.depth_max(),
            Device::Pwrite(pwrite) => pwrite.depth_max(),
        }
    }

    fn has_completions(&self) -> bool {
        match self {
            Device::Ring(ring) => ring.has_completions(),
            Device::Pwrite(pwrite) => pwrite.has_completions(),
        }
    }

    fn completions(&mut self, out: &mut Vec<Completion>) {
        match self {
            Device::Ring(ring) => ring.completions(out),
            Device::Pwrite(pwrite) => pwrite.completions(out),
        }
    }
}
