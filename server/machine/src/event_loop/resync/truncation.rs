//! Truncates this member's log when its leader orders it.
//!
//! A tail that was never applied costs only the reading of the last segments, whatever the size of the tree. That is
//! the usual case of a deposed leader. After a restart the tree has the tail, too, and is restored from the disk.
//!
//! **Invariant**: a copy of the history is kept before anything is dropped ([`super`]).
//!
//! **Not here**: the changes on the disk ([`corral_engine::history::truncation`]).

use super::Resync;
use crate::coverage::Probe;
use crate::event_loop::jobs::{off_thread, retry_while_full};
use crate::event_loop::{DriverOptions, TurnError, TurnEvent};
use crate::replica::Now;
use corral_engine::StorageError;
use corral_engine::disk::Disk;
use corral_engine::history::{adoption, truncation};
use corral_engine::mutation::{self, Mutation};
use corral_engine::snapshot::holds_more;
use corral_engine::txnlog::LiveLogReader;
use corral_proto::Zxid;
use corral_zab::Loss;

impl<D: Disk, S> Resync<'_, D, S> {
    /// Truncates the log, and the tree with it. If the remaining history would not reach `upto`, this member keeps
    /// everything and requests a snapshot instead. It must not end: the leader may need it for its quorum, and would
    /// send the same `TRUNC` after every restart.
    pub(in crate::event_loop) fn truncate(&mut self, upto: Zxid, now: Now) -> Result<(), TurnError> {
        let committed = self.known_committed()?;
        match self.replica.zab().check_truncation(upto, committed, || LiveLogReader::find(&self.options.log.dir, upto))
        {
            Ok(is_checked) => Probe::TruncatedAcrossEpochs.hit_if(is_checked),
            Err(why) => {
                self.replica.on_zab_event(now.uptime, |peer, out| peer.request_snapshot(now.uptime, &why, out));
                return Ok(());
            }
        };

        let keeps_tree = self.has_applied_nothing_after(upto) && !self.maintenance.scrubbing.is_repairing();
        let discards = upto < self.replica.epochs().last;
        let segments = self.segment_paths();
        self.close_log()?;

        if discards && self.was_standalone() {
            let end = self.restore_tree()?;
            let why = "the leader may have used the zxids of this formerly standalone server for other transactions";
            self.replica.truncation_refused(now.uptime, end, why);
            return Ok(());
        }

        let loses_committed = self.replica.zab().loss(committed, upto) == Loss::Committed;
        if loses_committed {
            self.history.committed_losses += 1;
            self.environment.observe(TurnEvent::LosesCommitted(upto));
            let log = retry_while_full(self.environment, |_| Ok(self.history.files.keep_copy()))?;
            tracing::error!(
                "the leader wants the log truncated to {upto}, but more was committed: the other members have lost \
                 it. A copy of the log and snapshots is quarantined as {}; read it with `corral-tool log`",
                log.display()
            );
        } else if discards {
            tracing::warn!(
                "the leader lacks this server's transactions after {upto}. This server has not seen them committed, but \
                 cannot rule that out; if writes are missing, save the superseded copy"
            );
            self.supersede(&segments)?;
        }
        self.history.files.release()?;

        // Nothing is purged while a truncation waits for space, whereas the installation of a snapshot can free some.
        let DriverOptions { snapshots, log, .. } = self.options;
        let can_purge = !loses_committed && self.environment.retained_snapshots().is_some();
        let needs_snapshot = |error: &StorageError| match error {
            StorageError::Refused { .. } => true,
            StorageError::Full { .. } => can_purge && !adoption::is_unfinished(&snapshots.dir),
            _ => false,
        };

        let truncate_unapplied = || match truncation::truncate_unapplied(&snapshots.dir, log, upto) {
            Err(error) if needs_snapshot(&error) => Ok(None),
            result => result,
        };
        if keeps_tree
            && !loses_committed
            && let Some((records, rest)) = off_thread(self.environment, truncate_unapplied)?
        {
            Probe::TruncationKeptTheTree.hit();
            self.replica.catch_up(&mut self.exchange.tree.write(), upto, now.uptime);
            self.open_log(&rest)?;
            self.truncated(upto, rest.last, records);
            return Ok(());
        }

        let cut = off_thread(self.environment, || match truncation::truncate(&snapshots.dir, log, upto) {
            Err(error) if needs_snapshot(&error) => Ok(Err(error)),
            cut => cut.map(Ok),
        })?;
        let end = self.restore_tree()?;

        match cut {
            Ok(cut) => self.truncated(upto, end, cut.records),
            Err(refused) => self.replica.truncation_refused(now.uptime, end, &refused.to_string()),
        }
        Ok(())
    }

    /// Returns true if neither the tree nor a snapshot of it can hold a part of a transaction after `upto`.
    fn has_applied_nothing_after(&mut self, upto: Zxid) -> bool {
        let is_exact = !self.history.epochs().is_incomplete();
        let tree = self.exchange.tree.read();
        let is_behind = tree.last_txn() <= upto && !holds_more(tree.last_applied(), upto);
        is_exact && (is_behind || mutation::is_on(Mutation::TruncationKeepsAnAppliedTail))
    }

    /// Both the log and the tree end with `end` now, after `records` transactions beyond `upto` were dropped.
    fn truncated(&mut self, upto: Zxid, end: Zxid, records: u64) {
        tracing::info!(
            "the log was truncated to {upto}: the leader does not have the later transactions. {records} transactions \
             were removed"
        );
        self.history.served = self.history.served.min(upto);
        self.replica.truncated(end);
        self.replica.check_position(&self.exchange.tree.read());
        self.environment.observe(TurnEvent::Truncated(end));
    }
}
