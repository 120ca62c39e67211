//! Limits how much a worker reads while it holds the tree's lock, so that reads do not add to the tail latency of
//! writes.
//!
//! Work is measured in bytes of replies, plus a fixed cost for each node that is looked up. A worker that answers a
//! pipeline of reads asks its [`Port`] after each read whether a writer waits, and after each quantum of work whether
//! it should yield for another reason. A single read that exceeds a slice becomes long work ([`super::long_lists`],
//! [`super::long_reads`], [`super::restorations`]).
//!
//! **Invariant**: a worker completes a quantum of work between two yields, so a continuous stream of writes cannot
//! starve it.
//!
//! **Not here**: how a waiting write is detected ([`crate::event_loop`]).

use super::Port;
use crate::coverage::Probe;

/// The work of looking up a node, in bytes of a reply that take about as long to produce.
pub(super) const LOOKUP_COST: usize = 256;
/// The number of quanta in a slice.
const QUANTA: usize = 4;

/// The size of one slice of a long read. A read that fits into a slice is answered at once.
#[derive(Clone, Copy, Debug)]
pub struct SliceLimits {
    /// The children of a getChildren reply, unless their names are cached. At least 1.
    pub children: u32,
    /// The work of a multiRead, getEphemerals or setWatches, in bytes. At least 1.
    pub bytes: usize,
    /// The slices of setWatches requests in one turn of the event loop. At least 1.
    pub restoration_slices: usize,
}

impl SliceLimits {
    /// The limits of a production server.
    pub const PRODUCTION: SliceLimits = SliceLimits { children: 4096, bytes: 32 << 10, restoration_slices: 16 };
    /// One node in each slice, with which small test workloads reach every path.
    pub const MIN: SliceLimits = SliceLimits { children: 1, bytes: 1, restoration_slices: 1 };
}

/// The limits of a worker's reads, and the work that counts against them.
pub(super) struct ReadSlice {
    limits: SliceLimits,
    /// The work since the worker last asked whether it should yield.
    work: usize,
    /// It has completed a quantum since it last yielded.
    may_yield: bool,
}

impl ReadSlice {
    pub(super) fn new(limits: SliceLimits) -> ReadSlice {
        ReadSlice { limits, work: 0, may_yield: false }
    }

    pub(super) fn limits(&self) -> SliceLimits {
        self.limits
    }

    pub(super) fn set_limits(&mut self, limits: SliceLimits) {
        self.limits = limits;
    }

    pub(super) fn charge(&mut self, work: usize) {
        self.work += work;
    }

    /// Accounts for a read that did not fit into a slice.
    pub(super) fn exhaust(&mut self) {
        self.work += self.limits.bytes;
    }

    /// Returns true if the caller must release the tree's lock before it answers another read.
    #[inline]
    pub(super) fn should_yield(&mut self, port: &impl Port) -> bool {
        let ends_quantum = self.work > self.limits.bytes / QUANTA;
        if ends_quantum {
            self.work = 0;
            self.may_yield = true;
        }

        let yields = (self.may_yield && port.blocks_writer()) || (ends_quantum && port.should_yield());
        if yields {
            self.work = 0;
            self.may_yield = false;
        }
        Probe::ReaderYields.hit_if(yields)
    }
}
