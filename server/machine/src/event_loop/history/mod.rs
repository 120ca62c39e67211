//! What this member has on its disks: the open log, the snapshots, and its epochs.
//!
//! **Invariants**: an error of the disk is final; in every mode, the log is synced before a file that depends on it
//! becomes durable.
//!
//! **Not here**: the log itself ([`corral_engine::txnlog::log`]), and when it is written ([`super::driver`]).

mod alarm;

use super::jobs::LogProgress;
use alarm::Alarm;
use corral_engine::StorageError;
use corral_engine::disk::Disk;
use corral_engine::histogram::Histogram;
use corral_engine::history::History;
use corral_engine::history::epochs::Epochs;
use corral_engine::mutation::{self, Mutation};
use corral_engine::txnlog::{Durable, Log, SyncBarrier};
use corral_proto::Zxid;
use corral_zab::floors::Floors;
use std::time::Duration;

const OPEN: &str = "the log is closed only while the history is replaced";

pub(super) struct LocalHistory<D: Disk> {
    /// `None` only while the history on the disk is being replaced.
    pub(super) log: Option<Log<D>>,
    pub(super) files: History,
    /// The promises to the ensemble. `None` for a standalone server.
    pub(super) epochs: Option<Epochs>,
    /// The newest transaction of this history that is known to be committed and was applied.
    pub(super) served: Zxid,
    /// How often it has given up committed transactions for a leader's history.
    pub(super) committed_losses: u64,
    pub(super) alarm: Alarm,
    /// The latencies of the log writes, and the number of slow ones.
    pub(super) syncs: Histogram,
    pub(super) slow_syncs: u64,
}

impl<D: Disk> LocalHistory<D> {
    pub(super) fn new(log: Log<D>, files: History, epochs: Option<Epochs>) -> LocalHistory<D> {
        let served = files.recorded_commit_point();
        let syncs = Histogram::default();
        LocalHistory {
            log: Some(log),
            files,
            epochs,
            served,
            committed_losses: 0,
            alarm: Alarm::default(),
            syncs,
            slow_syncs: 0,
        }
    }

    pub(super) fn log(&self) -> &Log<D> {
        self.log.as_ref().expect(OPEN)
    }

    pub(super) fn log_mut(&mut self) -> &mut Log<D> {
        self.log.as_mut().expect(OPEN)
    }

    pub(super) fn epochs(&mut self) -> &mut Epochs {
        self.epochs.as_mut().expect("only a member of an ensemble has epochs")
    }

    pub(super) fn check_space(&mut self, now: Duration) {
        self.alarm.check(self.log.as_ref().expect(OPEN), now);
    }

    /// Takes completed log writes, and warns of those that took `slow` or longer.
    pub(super) fn complete_writes(&mut self, slow: Duration) -> Result<Option<Durable>, StorageError> {
        self.log.as_mut().expect(OPEN).complete(|took| {
            self.syncs.time(took);
            if took >= slow {
                self.slow_syncs += 1;
                tracing::warn!(
                    "fsync-ing the write ahead log in core-0 took {}ms which will adversely effect operation latency",
                    took.as_millis()
                );
            }
        })
    }

    /// The barrier to pass before storing a snapshot, a high-water mark, the epochs or a membership.
    pub(super) fn barrier(&self) -> SyncBarrier {
        if mutation::is_on(Mutation::FilesOutrunAnUnsyncedLog) {
            return SyncBarrier::default();
        }
        self.log().barrier().clone()
    }

    /// The high-water mark for a log that is `durable` so far.
    pub(super) fn progress(&self, durable: Zxid, floors: &Floors) -> LogProgress {
        LogProgress {
            dir: self.files.snapshots().clone(),
            mark: self.files.high_water_mark(durable),
            committed: self.served,
            floors: floors.to_string(),
            barrier: self.barrier(),
        }
    }
}
