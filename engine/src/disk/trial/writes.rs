//! The writes of a trial: small commits like the log's, through the devices that the log itself uses, into files whose
//! blocks were written before.
//!
//! **Invariants**: the files are removed, also after an error. If the process is killed, their names say that nobody
//! needs them: the next start of the server deletes what ends in `.new`.
//!
//! **Not here**: which writes are made, and what their times mean ([`super::times`]).

use super::super::aligned::AlignedBuf;
use super::super::device::Device;
use super::super::{BlockSize, Completion, Disk, Write, WriteMode, bulk};
use super::times::{Mode, TimedDisk};
use bytes::Bytes;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Size of each file. When it is full, the writes begin again at its start.
const FILE_BYTES: usize = 2 << 20;

pub(super) struct Writes {
    lanes: Vec<(Device, Arc<File>)>,
    /// The block that is written. It is random, because some disks do not store zeros.
    data: Bytes,
    count: u64,
    done: Vec<Completion>,
    _files: Removed,
}

/// Files that are removed with this value.
struct Removed([PathBuf; 2]);

impl Drop for Removed {
    fn drop(&mut self) {
        for path in &self.0 {
            let _ = fs::remove_file(path);
        }
    }
}

impl Writes {
    /// Makes the files in `dir`. Fails if a mode does not work there.
    pub(super) fn open(dir: &Path, modes: &[Mode], block: BlockSize) -> io::Result<Writes> {
        // Direct writes would meet the cached pages of the others in the same file.
        let files = Removed([dir.join("trial-direct.new"), dir.join("trial-cached.new")]);
        for path in &files.0 {
            bulk::make_like_segment(path, [&AlignedBuf::zeroed(FILE_BYTES)])?;
        }

        let [direct, cached] = &files.0;
        let mut lanes = Vec::new();
        for &(io, sync) in modes {
            let mode = WriteMode { io, sync, block, why: String::new() };
            let file = mode.open(if mode.prefers_direct() { direct } else { cached })?;
            lanes.push((Device::open(&mode)?, Arc::new(file)));
        }

        let mut data = AlignedBuf::zeroed(block.bytes());
        SmallRng::seed_from_u64(1).fill_bytes(data.as_mut_slice());
        let data = Bytes::from_owner(data).slice(..block.bytes());
        Ok(Writes { lanes, data, count: 0, done: Vec::new(), _files: files })
    }
}

impl TimedDisk for Writes {
    fn write(&mut self, mode: usize) -> io::Result<Duration> {
        let (device, file) = &mut self.lanes[mode];
        self.count += 1;
        let offset = self.count * self.data.len() as u64 % FILE_BYTES as u64;
        device.submit(Write { token: self.count, file: file.clone(), offset, data: self.data.clone() });

        if let Device::Ring(ring) = device {
            ring.wait_for_write()?;
        }
        device.completions(&mut self.done);
        let Completion { result, took, .. } = self.done.pop().expect("the write is complete");
        result.map(|()| took.total())
    }
}
