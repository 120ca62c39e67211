//! The coverage probes ([`crate::coverage`]) of the paths that only large snapshots take.
//!
//! **Not here**: the sizes from which they are taken ([`crate::disk::thresholds`]).

crate::probes! {
    /// A snapshot has overwritten the file of a purged one.
    SnapshotRecycled,
    /// The file of a purged snapshot was deleted, because it could not be overwritten.
    SpareSnapshotInUse,
    /// Several threads have read a snapshot.
    SnapshotReadInParallel,
}
