//! The settings of a member, and the state that all parts of its driver share.

use super::cores::exchange::CoreExchange;
use super::history::LocalHistory;
use crate::budget::Bounds;
use crate::replica::Replica;
use corral_engine::disk::Disk;
use corral_engine::snapshot::writer::SnapshotOptions;
use corral_engine::txnlog::LogOptions;
use std::ops::RangeInclusive;
use std::time::Duration;

#[derive(Clone, Debug)]
pub struct DriverOptions {
    /// One tick (`tickTime`).
    pub tick: Duration,
    pub log: LogOptions,
    pub snapshots: SnapshotOptions,
    /// The upper bound for the transactions between two snapshots.
    pub snapshot_after_txns: u64,
    /// The limit for the bytes of log between two snapshots, which grows with the tree within this range. 0 is none.
    pub snapshot_after_bytes: RangeInclusive<u64>,
    /// The bound for transactions also waits for a log of about the snapshot's size.
    pub snapshots_follow_size: bool,
    pub scrub: ScrubOptions,
    /// A learner is sent a range of the log instead of a snapshot if that range is at most this fraction of
    /// the newest snapshot's uncompressed size. `None`: the on-disk log is never sent.
    pub snapshot_size_factor: Option<f64>,
    /// A log write that takes at least this long is counted as slow and logged as a warning.
    pub slow_sync: Duration,
    /// Upper bound in bytes for the data of one packet from another member, and for one record of a snapshot
    /// from a leader.
    pub piece_max: usize,
    /// Upper bounds for the memory that other parties can make this member use.
    pub bounds: Bounds,
    /// Seeds the hash functions ([`corral_engine::Tree::new`]) and the random intervals between snapshots.
    pub seed: u64,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct ScrubOptions {
    /// Time between the beginnings of two checks. `None`: files are not checked.
    pub every: Option<Duration>,
    /// False if the operator wants to keep all files. Then corrupt ones stay too.
    pub deletes: bool,
}

/// What the driver lends to a part for one call.
pub(super) struct MemberState<'a, D: Disk> {
    pub(super) exchange: &'a CoreExchange,
    pub(super) options: &'a DriverOptions,
    pub(super) replica: &'a mut Replica,
    pub(super) history: &'a mut LocalHistory<D>,
}

impl<D: Disk> MemberState<'_, D> {
    /// A leader may have applied what only the others have logged. No snapshot completes before its own log has that,
    /// too.
    pub(super) fn is_ahead_of_blocked_log(&self) -> bool {
        self.history.log().is_full() && self.exchange.tree.read().last_txn() > self.replica.durable_upto()
    }
}
