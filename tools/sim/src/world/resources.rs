//! Compares the memory and the disk space that members really take with the formulas of `docs/reference/limits.md`.
//!
//! Memory is what the allocator has handed out on a member's account ([`corral_engine::disk::metered`]), so a queue
//! that the server's own accounting misses is still seen. Disk space is the size of the files in the log's directory.
//!
//! **Not here**: the single bounds that the server accounts for (`properties`), and the formulas ([`Bounds`]).

use super::super::member::{CHUNK, KEEP, ProcessState};
use super::properties::{READ_MAX, RECORD_MAX};
use super::*;
use corral_engine::snapshot;
use corral_engine::txnlog::segment;
use corral_machine::budget::{Bounds, Shape};
use std::fs;

/// The memory of a tree beside its nodes.
const TREE_BYTES: usize = 64 << 10;
/// The memory of a node beside its path and value.
const NODE_BYTES: usize = 256;

/// The largest demands of a run so far.
#[derive(Default)]
pub(super) struct Peaks {
    /// The memory of a tree. A member keeps memory that its tree no longer needs, and may be loading the tree of
    /// another.
    tree: usize,
    /// The size of a file of the log, and of a snapshot.
    segment: u64,
    snapshot: u64,
    /// The number of segments from one snapshot of a member to its next.
    interval: u64,
    /// The newest segment of each member at its last snapshot.
    segment_at_snapshot: BTreeMap<usize, u32>,
}

impl World {
    /// Checks the memory of a process.
    pub(super) fn check_memory(&mut self, process: &mut ProcessState) {
        let tree = process.exchange.tree.read();
        self.peaks.tree = self.peaks.tree.max(TREE_BYTES + NODE_BYTES * tree.len() + tree.bytes() as usize);
        // A core keeps the slots of closed connections.
        process.connections_max = process.connections_max.max(process.conns.iter().map(BTreeMap::len).sum());

        let shape = Shape {
            learners: if process.learner_port.is_some() { self.members.len() - 1 } else { 0 },
            cores: process.conns.len(),
            connections: process.connections_max,
            item: RECORD_MAX + self.plan.settings.value_max,
            chunk: CHUNK,
            read: READ_MAX,
        };
        let bytes = process.account.bytes();
        let max = self.plan.settings.bounds.memory_max(self.peaks.tree, shape);
        assert!(
            bytes <= max,
            "memory: server {} has allocated {bytes} bytes; the bound is {max}, for a tree of {} bytes and {shape:?}",
            process.id.member + 1,
            self.peaks.tree
        );
    }

    /// Checks the disk space of a member's log. Call it when a snapshot was taken: the log is then at its largest.
    pub(super) fn check_log_space(&mut self, index: usize) {
        const READABLE: &str = "the disk can be read";
        let process = &self.members[index].life.as_ref().expect("it lives").process;
        let peaks = &mut self.peaks;

        let files = fs::read_dir(&process.log_dir).expect(READABLE).map(|entry| entry?.metadata());
        let sizes: Vec<u64> = files.map(|file| file.expect(READABLE).len()).collect();
        peaks.segment = sizes.iter().copied().fold(peaks.segment, u64::max);
        if let Some((_, newest)) = snapshot::list(&process.snapshots.dir).expect(READABLE).iter().max() {
            peaks.snapshot = peaks.snapshot.max(fs::metadata(newest).expect(READABLE).len());
        }

        let newest = segment::list(&process.log_dir).expect(READABLE).last().map_or(0, |(number, _)| *number);
        let before = peaks.segment_at_snapshot.insert(index, newest).filter(|before| *before <= newest);
        peaks.interval = peaks.interval.max(u64::from(newest - before.unwrap_or(0)) + 1);

        let learner_log = self.plan.settings.bounds.learner_log(peaks.snapshot);
        let max = Bounds::log_disk_max(KEEP, peaks.interval * peaks.segment, learner_log, peaks.segment);
        let bytes: u64 = sizes.iter().sum();
        assert!(bytes <= max, "disk: the log of server {} takes {bytes} bytes; the bound is {max}", index + 1);
    }
}
