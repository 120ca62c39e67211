//! Writes the bytes of a snapshot to its file, at a limited rate.
//!
//! **Invariant**: a finished file is durable and ends with its last block, also if it was recycled.
//!
//! **Not here**: the bytes (`block_encoder`), and the file's final name (`writer`, `received`).

use super::spare;
use crate::disk::aligned::AlignedBuf;
use crate::disk::bulk::BulkFile;
use crate::disk::files::Files;
use crate::disk::pace::Pace;
use crate::disk::{removal, round_up};
use crate::error::StorageError;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Writes to a file through one aligned buffer.
pub(super) struct PacedFile {
    files: Arc<dyn Files>,
    file: BulkFile,
    path: PathBuf,
    buf: AlignedBuf,
    filled: usize,
    written: u64,
    pace: Pace,
}

impl PacedFile {
    pub(super) fn create(files: Arc<dyn Files>, path: &Path, rate_limit: u64) -> Result<PacedFile, StorageError> {
        let file = spare::reuse_or_create(&*files, path).map_err(StorageError::io("create the snapshot", path))?;
        let buf = AlignedBuf::zeroed(chunk(rate_limit));
        Ok(PacedFile { files, file, path: path.to_owned(), buf, filled: 0, written: 0, pace: Pace::new(rate_limit) })
    }

    pub(super) fn put(&mut self, mut bytes: &[u8]) -> Result<(), StorageError> {
        while !bytes.is_empty() {
            let free_space = self.buf.len() - self.filled;
            let (part, rest) = bytes.split_at(free_space.min(bytes.len()));
            self.buf.as_mut_slice()[self.filled..self.filled + part.len()].copy_from_slice(part);
            self.filled += part.len();
            bytes = rest;

            if self.filled == self.buf.len() {
                self.flush(self.filled)?;
            }
        }
        Ok(())
    }

    fn flush(&mut self, len: usize) -> Result<(), StorageError> {
        let io = StorageError::io("write the snapshot", &self.path);
        self.file.write(&*self.files, &self.buf.as_slice()[..len], self.written).map_err(io)?;
        self.written += len as u64;
        self.filled = 0;
        self.pace.after(len as u64);
        Ok(())
    }

    /// Writes the rest, makes the file durable, and returns its size in bytes.
    pub(super) fn finish(mut self) -> Result<u64, StorageError> {
        let size = self.written + self.filled as u64;

        // Direct writes are whole blocks. The file is cut to its real length afterwards.
        let len = round_up(self.filled);
        self.buf.as_mut_slice()[self.filled..len].fill(0);
        if len > 0 {
            self.flush(len)?;
        }

        // A recycled file may be much longer, and is freed in steps.
        removal::truncate(&*self.files, &self.path, size + removal::PIECE)
            .and_then(|()| self.files.set_len(self.file.file(), size))
            .map_err(StorageError::io("set the length of the snapshot", &self.path))?;
        self.files.sync(self.file.file()).map_err(StorageError::io("sync the snapshot", &self.path))?;
        Ok(size)
    }
}

/// Size of a write in bytes. With a rate limit, writes are small and the pauses between them short: a commit
/// that waits for the disk behind a write waits for all of it.
fn chunk(rate_limit: u64) -> usize {
    let wanted = if rate_limit == 0 { *CHUNK.end() } else { rate_limit / WRITES_PER_S };
    wanted.next_power_of_two().clamp(*CHUNK.start(), *CHUNK.end()) as usize
}

/// Bounds for the size of a write, in bytes.
const CHUNK: RangeInclusive<u64> = 64 << 10..=1 << 20;
/// Intended number of writes per second with a rate limit. [`CHUNK`] bounds the resulting size.
const WRITES_PER_S: u64 = 512;
