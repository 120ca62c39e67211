//! Replaces this member's log and snapshots with the leader's snapshot, and has the steps that a truncation shares.
//!
//! What the leader lacks decides what is kept ([`Loss`]). A history with committed transactions that it lacks is kept
//! for good, with an error. One that it may lack in part is [`superseded`], and is purged like any other old file.
//!
//! Zxids prove nothing about a standalone server's history, so it is never truncated. It is kept for good unless it has
//! no writes or the leader has the same nodes. The server stops instead if the ensemble is known to have begun without
//! its writes.
//!
//! **Invariants**: the log is closed and no job runs while the files change; a full disk blocks the member but is not
//! fatal; the old tree is freed before a new one is built, so recovery needs no more memory than one tree; the stored
//! commit point is deleted only after the copy that it calls for is complete.
//!
//! **Not here**: the changes on the disk ([`corral_engine::history`]); when a leader orders them
//! ([`corral_zab::sync`]).

use super::peers::Arrival;
use super::{CoreEnvironment, DriverOptions, ReplicaDriver, TurnError, TurnEvent};
use crate::coverage::Probe;
use crate::mutation::{self, Mutation};
use crate::replica::Now;
use crate::transfer::{SnapshotDecoder, TreeSample};
use corral_engine::disk::Disk;
use corral_engine::disk::aligned::release_free_memory;
use corral_engine::disk::replace_file::sync_dir;
use corral_engine::history::purge::{PurgeOrder, collapse, purge};
use corral_engine::history::restore::restore_with;
use corral_engine::history::{adoption, superseded};
use corral_engine::snapshot::fuzzy_range;
use corral_engine::snapshot::received::ReceivedSnapshot;
use corral_engine::tree::summary::WriteSummary;
use corral_engine::txnlog::{Recovered, recover_after, segment};
use corral_engine::{StorageError, Tree, snapshot};
use corral_proto::Zxid;
use corral_zab::{LinkId, Loss};
use std::io::{Read, Write};
use std::path::PathBuf;
use std::time::Duration;

/// The pauses before work is tried again for which the disk had no space. Each is twice as long as the one before.
const DISK_FULL_BACKOFF_MIN: Duration = Duration::from_secs(1);
const DISK_FULL_BACKOFF_MAX: Duration = Duration::from_secs(32);

/// Bounds the epochs file of a member that crashes in every installation of a snapshot.
const FUZZY_RANGES_MAX: usize = 16;

/// Does slow work on the history outside of this core's thread.
pub(super) fn off_thread<D: Disk, S, R: Send>(
    environment: &mut dyn CoreEnvironment<D, S>,
    mut work: impl FnMut() -> Result<R, StorageError> + Send,
) -> Result<R, TurnError> {
    retry_while_full(environment, |environment| {
        let mut done = None;
        environment.run_blocking(&mut || done = Some(work())).map_err(TurnError::BlockingJob)?;
        Ok(done.expect("the work was done"))
    })
}

/// Does work that changes the history or the epochs, and tries again as long as the disk is full. A member that ended
/// instead would fetch the whole history again after each restart.
pub(super) fn retry_while_full<D: Disk, S, R>(
    environment: &mut dyn CoreEnvironment<D, S>,
    mut work: impl FnMut(&mut dyn CoreEnvironment<D, S>) -> Result<Result<R, StorageError>, TurnError>,
) -> Result<R, TurnError> {
    let mut pause = DISK_FULL_BACKOFF_MIN;
    loop {
        match work(environment)? {
            Err(error @ StorageError::Full { .. }) if environment.wait_for_space(&error, pause) => {
                Probe::HistoryWaitsForSpace.hit();
                pause = DISK_FULL_BACKOFF_MAX.min(2 * pause);
            }
            done => return done.map_err(TurnError::Storage),
        }
    }
}

impl<D: Disk, S: Read + Write> ReplicaDriver<D, S> {
    /// Builds the tree from the history on the disk, and opens the log again. Returns the end of the log.
    pub(super) fn restore_tree(&mut self, environment: &mut dyn CoreEnvironment<D, S>) -> Result<Zxid, TurnError> {
        self.free_tree(environment)?;

        let DriverOptions { snapshots, log, seed, .. } = &self.options;
        let mut observer = environment.restore_observer(&log.dir);
        let restored = off_thread(environment, || {
            // A snapshot whose directory sync has failed is visible, and the log is about to continue from it.
            sync_dir(&*snapshots.files, &snapshots.dir)?;
            restore_with(snapshots.files.thresholds(), &snapshots.dir, &log.dir, *seed, &mut observer)
        })?;

        let corruptions = restored.corruptions();
        *self.exchange.tree.write() = restored.tree;
        self.open_log(&restored.recovered, environment)?;
        self.on_corruption(corruptions);
        Ok(restored.recovered.last)
    }

    /// Leaves an empty tree in the place of this member's. No client is served, and no job may run.
    fn free_tree(&mut self, environment: &mut dyn CoreEnvironment<D, S>) -> Result<(), TurnError> {
        if mutation::is_on(Mutation::RecoveryKeepsTheOldTree) {
            return Ok(());
        }

        let mut old = Some(std::mem::replace(&mut *self.exchange.tree.write(), Tree::new(self.options.seed)));
        environment
            .run_blocking(&mut || {
                drop(old.take());
                release_free_memory();
            })
            .map_err(TurnError::BlockingJob)
    }

    /// Makes space for the snapshot of `zxid`, which follows on `link`. The history on the disk stays until it is
    /// complete.
    pub(super) fn expect_snapshot(
        &mut self,
        link: LinkId,
        zxid: Zxid,
        environment: &mut dyn CoreEnvironment<D, S>,
    ) -> Result<(), TurnError> {
        tracing::info!("receiving a snapshot of {zxid} from the leader");
        let lacks_cluster_id = self.peers().epochs.origin().cluster_id.is_none();
        let replaced = lacks_cluster_id.then(|| TreeSample::of(&self.exchange.tree.read()));
        let standalone = self.was_standalone().then(|| WriteSummary::of(&self.exchange.tree.read()));

        environment.cancel_jobs(&mut self.history);
        self.history.check_directories()?;
        self.free_tree(environment)?;
        let decoder = SnapshotDecoder::new(zxid, self.options.piece_max, self.options.seed);
        let mut file = ReceivedSnapshot::new(&self.options.snapshots, zxid, environment.now().wall_ms);
        environment.write_in_background(&mut file);
        self.peers().arrival = Some(Arrival { link, decoder, file, replaced, standalone, paused_since: None });
        Ok(())
    }

    /// Returns true while a leader's snapshot arrives.
    pub(super) fn receives_snapshot(&self) -> bool {
        self.peers.as_ref().is_some_and(|peers| peers.arrival.is_some())
    }

    /// Restores this member's own tree if `link` has ended in the middle of a snapshot.
    pub(super) fn abandon_snapshot(
        &mut self,
        link: LinkId,
        environment: &mut dyn CoreEnvironment<D, S>,
    ) -> Result<(), TurnError> {
        let Some(mut arrival) = self.peers().arrival.take_if(|arrival| arrival.link == link) else { return Ok(()) };
        if arrival.file.has_begun() {
            environment.run_blocking(&mut || arrival.file.discard()).map_err(TurnError::BlockingJob)?;
        }
        drop(arrival);

        Probe::TreeReloaded.hit();
        tracing::warn!(
            "the leader's snapshot was not received completely, so this server reloads its own tree from disk"
        );

        self.close_log(environment)?;
        let end = self.restore_tree(environment)?;
        let last = self.replica.epochs().last;
        if !self.replica.reloaded(environment.now().uptime, end) {
            return Err(TurnError::ShortLog { log_dir: self.options.log.dir.clone(), end, expected: last });
        }
        Ok(())
    }

    /// Returns true if this member's history is that of a standalone server.
    pub(super) fn was_standalone(&mut self) -> bool {
        let has_history = self.replica.epochs().last > Zxid::ZERO;
        let epochs = &self.peers().epochs;
        has_history && epochs.is_founding() && !epochs.is_incomplete()
    }

    /// Returns true if the leader's `tree` provably has all that this member has written as a standalone server.
    ///
    /// # Errors
    /// These writes have never been in an ensemble, and this one is known to lack them.
    fn check_standalone_writes(
        &self,
        own: WriteSummary,
        tree: &Tree,
        is_unrecognized: bool,
    ) -> Result<bool, TurnError> {
        let last = self.replica.epochs().last;
        let is_shorter = self.replica.zab().loss(own.newest_persistent(), tree.last_applied()) == Loss::Committed;
        // Once the ensemble has had writes, its clients may have deleted the nodes that are missing.
        let is_unrelated = is_unrecognized && tree.newest_write().epoch() == 0;
        if last.epoch() == 0 && (is_unrelated || is_shorter) {
            return Err(TurnError::StandaloneData { log_dir: self.options.log.dir.clone(), last });
        }
        Ok(own.is_empty() || own == WriteSummary::of(tree))
    }

    /// Replaces the history by the snapshot that has just arrived completely.
    pub(super) fn adopt_snapshot(
        &mut self,
        now: Now,
        environment: &mut dyn CoreEnvironment<D, S>,
    ) -> Result<(), TurnError> {
        let Arrival { link, decoder, mut file, replaced, standalone, .. } =
            self.peers().arrival.take().expect("called only when a snapshot is complete");
        let zab = self.replica.zab();
        let fuzzy_range = decoder.fuzzy_range(zab.learner().map_or(zab.epochs().accepted, |(_, own)| own.epoch()));
        let tree = decoder.finish();
        let zxid = tree.last_applied();
        tracing::info!("the leader's snapshot of {zxid} has arrived: {} nodes", tree.len());

        let is_unrecognized = match replaced {
            Some(sample) => !sample.is_continued_by(&tree),
            None => !self.replica.zab().shares_cluster_id_with_leader(),
        };
        let leader_has_writes = match standalone {
            Some(own) => Some(self.check_standalone_writes(own, &tree, is_unrecognized)?),
            None => None,
        };

        environment.run_blocking(&mut || file.finish(tree.digest())).map_err(TurnError::BlockingJob)?;
        self.replica.snapshot_arrived(now, &tree);
        self.store_membership(now, environment)?;
        let segments = self.segment_paths();
        let order = environment.retained_snapshots().map(|keep| PurgeOrder {
            lacked_space: true,
            segments: Vec::new(),
            ..self.purge_order(keep)
        });
        self.close_log(environment)?;
        match leader_has_writes {
            Some(true) => self.supersede(&segments, environment)?,
            Some(false) => self.keep_standalone_history(environment)?,
            None => self.keep_replaced_history(zxid, is_unrecognized, &segments, &mut file, environment)?,
        }
        self.history.release()?;

        // A crash leaves either the old history or the new one.
        let either: Vec<_> =
            self.replica.zab().fuzzy_ranges().iter().copied().take(FUZZY_RANGES_MAX).chain(fuzzy_range).collect();
        retry_while_full(environment, |_| Ok(self.peers().epochs.set_fuzzy_ranges(&either)))?;
        *self.exchange.tree.write() = tree;
        self.served = Zxid::ZERO;

        let log = self.options.log.dir.clone();
        let snapshots = &self.options.snapshots;
        let tree = &self.exchange.tree;
        let recovered = off_thread(environment, || {
            let adopted = adoption::adopt_received(snapshots, &log, tree, now.wall_ms, &file);
            if let Err(StorageError::Full { .. }) = &adopted
                && let Some(order) = &order
                && purge(snapshots, order).is_ok_and(|purged| purged.freed == 0)
            {
                collapse(snapshots, &log, now.wall_ms)?;
            }
            adopted?;
            recover_after(&log, zxid, |_| ())
        })?;

        retry_while_full(environment, |_| Ok(self.peers().epochs.set_fuzzy_ranges(fuzzy_range.as_slice())))?;
        self.open_log(&recovered, environment)?;
        self.replica.loaded();
        if let Some(range) = fuzzy_range {
            self.replica.set_fuzzy_range(&[range], &self.exchange.tree.read());
        }
        environment.observe(TurnEvent::Loaded(link, zxid));
        Ok(())
    }

    /// This member is about to serve, so it has applied everything of which a leader's snapshot may hold parts.
    pub(super) fn complete_snapshot(&mut self) -> Result<(), TurnError> {
        if !self.peers().epochs.is_incomplete() {
            return Ok(());
        }

        let tree = self.exchange.tree.read();
        let snapshots = &self.options.snapshots;
        let partial = |missing| TurnError::PartialSnapshot { snapshot_dir: snapshots.dir.clone(), missing };
        tree.check_whole().map_err(partial)?;

        let end = tree.last_txn().min(self.replica.durable_upto());
        drop(tree);
        self.barrier().sync()?;
        let recorded = fuzzy_range::record(&*snapshots.files, &snapshots.dir, end);
        if let Err(error) = recorded.and_then(|()| self.peers().epochs.set_incomplete(false)) {
            tracing::warn!("{error}; this server cannot be backed up or reverted until it has been restarted");
        }
        Ok(())
    }

    /// The newest transaction that this member knows to be committed.
    pub(super) fn known_committed(&mut self) -> Result<Zxid, TurnError> {
        // A leader's snapshot is known to be committed only if its range says so, or this member has served with it.
        if self.peers().epochs.is_incomplete() {
            let committed = self.replica.zab().fuzzy_ranges().iter().filter(|range| range.is_committed());
            return Ok(committed.map(|range| range.start).fold(self.served, Zxid::max));
        }
        let snapshots = snapshot::list(&self.options.snapshots.dir)?;
        Ok(snapshots.first().map_or(self.served, |(start, _)| self.served.max(*start)))
    }

    /// Keeps a copy of the closed history, unless the leader's snapshot of `zxid` makes that unnecessary. It
    /// `is_unrecognized` if nothing shows that it is from this member's ensemble.
    fn keep_replaced_history(
        &mut self,
        zxid: Zxid,
        is_unrecognized: bool,
        segments: &[PathBuf],
        received: &mut ReceivedSnapshot,
        environment: &mut dyn CoreEnvironment<D, S>,
    ) -> Result<(), TurnError> {
        let last = self.replica.epochs().last;
        if last == Zxid::ZERO {
            return Ok(());
        }

        let committed = self.known_committed()?;
        let why = match self.replica.zab().loss(committed, zxid) {
            _ if self.replica.zab().has_diverged() => "this server's tree had diverged from the leader's",
            Loss::Committed => {
                environment.observe(TurnEvent::LosesCommitted(zxid));
                "the leader does not have this server's data: it lacks committed transactions, so one of the two has \
                 the data of a clone, of a backup or of another ensemble, or has lost power with forceSync=no"
            }
            Loss::Unknown if is_unrecognized => {
                "nothing shows that the leader has this server's data, so check that no writes are missing. This is \
                 expected if the leader was downgraded or reverted to ZooKeeper"
            }
            Loss::Nothing if environment.retained_snapshots().is_some() => {
                tracing::info!("the leader's snapshot replaces the local data, which ended at {last}");
                return Ok(());
            }
            Loss::Nothing => return self.supersede(segments, environment),
            Loss::Unknown => {
                tracing::warn!(
                    "the leader's snapshot may lack a part of this server's log, which ends at {last}. That is normal \
                     after a failover or with a ZooKeeper leader; if writes are missing, save the superseded copy"
                );
                return self.supersede(segments, environment);
            }
        };

        // The file would move to the quarantine with its directory.
        environment.run_blocking(&mut || received.discard()).map_err(TurnError::BlockingJob)?;
        Probe::HistoryGivenUp.hit();
        environment.observe(TurnEvent::GivesUpHistory);
        let epochs = &mut self.peers.as_mut().expect("a snapshot comes from a leader").epochs;
        let log = retry_while_full(environment, |_| Ok(self.history.quarantine_diverged(epochs)))?;
        tracing::error!(
            "{why}. The local data, which ends at {last}, is replaced, and a copy is quarantined as {}; read it with \
             `corral-tool log`",
            log.display()
        );
        Ok(())
    }

    /// Keeps a copy of the closed history for good. This member keeps its vote, because it has acknowledged nothing to
    /// a leader.
    fn keep_standalone_history(&mut self, environment: &mut dyn CoreEnvironment<D, S>) -> Result<(), TurnError> {
        let copy = retry_while_full(environment, |_| Ok(self.history.keep_copy()))?;
        tracing::error!(
            "nothing shows that the leader has this server's data from when it ran standalone. Unless that was only an \
             older copy, check that no writes are missing. It is quarantined as {}; read it with `corral-tool log`",
            copy.display()
        );
        Ok(())
    }

    /// Keeps hard links to the closed history until they are purged.
    pub(super) fn supersede(
        &mut self,
        segments: &[PathBuf],
        environment: &mut dyn CoreEnvironment<D, S>,
    ) -> Result<(), TurnError> {
        let purges = environment.retained_snapshots().is_some();
        let files = &*self.options.log.files;
        let layout = self.history.layout();
        let copy = off_thread(environment, || match superseded::keep(files, layout, segments) {
            // The next purge would delete the copy anyway.
            Err(StorageError::Full { .. }) if purges => Ok(None),
            copy => copy.map(Some),
        })?;
        let Some(copy) = copy else { return Ok(()) };

        let last = self.replica.epochs().last;
        tracing::info!("the log so far, up to {last}, is quarantined as {} until it is purged", copy.display());
        if !purges {
            let kept = segment::list(&copy)?;
            self.maintenance.superseded.extend(kept.into_iter().map(|(_, path)| path));
        }
        Ok(())
    }

    pub(super) fn segment_paths(&self) -> Vec<PathBuf> {
        self.log().durable_parts().into_iter().map(|part| part.path).collect()
    }

    /// Closes the log before the history on the disk is truncated or replaced.
    pub(super) fn close_log(&mut self, environment: &mut dyn CoreEnvironment<D, S>) -> Result<(), TurnError> {
        self.barrier().sync()?;
        self.log = None;
        self.maintenance.forget_high_water_mark();
        self.scrubbing.reset();
        environment.cancel_jobs(&mut self.history);
        self.history.check_directories().map_err(TurnError::Storage)
    }

    pub(super) fn open_log(
        &mut self,
        recovered: &Recovered,
        environment: &mut dyn CoreEnvironment<D, S>,
    ) -> Result<(), TurnError> {
        self.log = Some(environment.open_log(&self.options.log, recovered).map_err(TurnError::OpenLog)?);
        Ok(self.begin_maintenance()?)
    }
}
