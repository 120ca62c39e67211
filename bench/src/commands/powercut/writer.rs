//! Writes blocks, several at a time, and knows which of them the disk and the witness have acknowledged.
//!
//! **Invariants**: a write begins only when all but the last few before it are acknowledged, by the disk ([`SPAN`]) and
//! by the witness ([`AHEAD`]). So a power cut finds only the newest writes unfinished, and only they have replaced
//! older ones.
//!
//! **Not here**: waiting for the disk and the witness ([`super::run`]).

use super::blocks;
use super::progress::{AHEAD, Acknowledged, SPAN};
use super::run_dir::Run;
use corral_engine::disk::aligned::Pool;
use corral_engine::disk::{Completion, Disk, Write};
use std::fs::File;
use std::sync::Arc;

pub(super) struct Writer<D> {
    pub(super) disk: D,
    run: Run,
    files: Vec<Arc<File>>,
    /// Upper bound for writes in flight.
    depth: usize,
    pub(super) in_flight: usize,
    next: u64,
    acknowledged: Acknowledged,
    recorded: Acknowledged,
    pool: Pool,
    done: Vec<Completion>,
}

impl<D: Disk> Writer<D> {
    /// For a run with new files.
    pub(super) fn new(disk: D, run: &Run, files: Vec<Arc<File>>, depth: usize) -> Writer<D> {
        Writer {
            disk,
            run: run.clone(),
            files,
            depth,
            in_flight: 0,
            next: 0,
            acknowledged: Acknowledged::default(),
            recorded: Acknowledged::default(),
            pool: Pool::new(run.block_bytes()),
            done: Vec::new(),
        }
    }

    /// Begins as many writes as are allowed now. A disk that has finished one at once gets no further ones, because its
    /// acknowledgement must not wait for them.
    pub(super) fn submit(&mut self) {
        let limit = (self.acknowledged.low + SPAN).min(self.recorded.low + AHEAD);
        while self.in_flight < self.depth && self.next < limit && !self.disk.has_completions() {
            let mut block = self.pool.take(self.run.block_bytes());
            blocks::fill(block.as_mut_slice(), self.run.run, self.next);

            let (file_index, offset) = self.run.location(self.next);
            let file = self.files[file_index].clone();
            self.disk.submit(Write { token: self.next, file, offset, data: block.freeze() });
            self.next += 1;
            self.in_flight += 1;
        }
    }

    /// Takes what the disk has acknowledged since the last call. Returns everything that it has acknowledged.
    pub(super) fn collect(&mut self) -> Result<Acknowledged, String> {
        self.disk.completions(&mut self.done);
        for Completion { token, result, .. } in self.done.drain(..) {
            result.map_err(|error| format!("write {token} has failed: {error}"))?;
            self.in_flight -= 1;
            self.acknowledged.add(token);
        }
        Ok(self.acknowledged)
    }

    /// The witness has recorded these writes. Fails if the disk has not acknowledged all of them.
    pub(super) fn recorded(&mut self, writes: Acknowledged) -> Result<(), String> {
        if !writes.is_within(self.acknowledged) {
            return Err("the witness has recorded writes that were never made; restart it".to_owned());
        }
        self.recorded = writes;
        Ok(())
    }
}
