//! Coverage probes: named recovery and limit branches that count how often they are taken.
//!
//! The simulator reports every probe that no seed has reached, because such a branch is untested however many seeds
//! pass. A probe is a thread-local counter that nothing in the server reads, so it never influences a decision.
//!
//! **Not here**: the probes of the server, which declares its own with [`probes!`](crate::probes), and the report (the
//! simulator).

/// Declares an enum `Probe` with a thread-local hit counter for each variant.
#[macro_export]
macro_rules! probes {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// A recovery or limit branch that the simulator must reach.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Probe {
            $($(#[$doc])* $name,)*
        }

        const NAMES: &[&str] = &[$(stringify!($name)),*];

        thread_local! {
            static HITS: [std::cell::Cell<u64>; NAMES.len()] = const { [const { std::cell::Cell::new(0) }; NAMES.len()] };
        }

        impl Probe {
            /// Records that this thread has taken the branch.
            pub fn hit(self) {
                HITS.with(|hits| hits[self as usize].update(|count| count + 1));
            }

            /// Records a hit if `condition` holds, and returns it.
            pub fn hit_if(self, condition: bool) -> bool {
                if condition {
                    self.hit();
                }
                condition
            }

            /// The name of every probe with its hits in this thread since the last call, including those without any.
            pub fn take_hits() -> Vec<(&'static str, u64)> {
                HITS.with(|hits| NAMES.iter().copied().zip(hits.iter().map(std::cell::Cell::take)).collect())
            }
        }
    };
}

probes! {
    /// Startup has completed the installation of a leader's snapshot that a crash interrupted.
    SnapshotInstallResumed,
    /// Startup has quarantined a history that cannot be restored.
    CorruptHistorySetAside,
    /// The log ends before its last recorded end.
    LogEndMissing,
    /// A restore has skipped a corrupt snapshot.
    CorruptSnapshotSkipped,
    /// Recovery has found a torn tail.
    TornTail,
    /// Recovery has skipped corruption that a snapshot covers.
    CoveredCorruptionSkipped,
    /// A truncation has continued the log in a new segment.
    TruncatedWithinLog,
    /// A truncation has kept no record of the log.
    TruncatedWholeLog,
    /// A truncation has deleted a snapshot.
    TruncationDeletedSnapshot,
    /// A truncation was refused, because the rest would not have reached its target.
    TruncationRefused,
    /// A segment could not be created.
    SegmentAllocationFailed,
    /// A segment's file was kept for reuse.
    SegmentRecycled,
}
