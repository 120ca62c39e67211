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

mod truncation;

use super::cores::exchange::CoreExchange;
use super::history::LocalHistory;
use super::jobs::{off_thread, retry_while_full};
use super::maintenance::Maintenance;
use super::member::{DriverOptions, MemberState};
use super::peers::Arrival;
use super::{CoreEnvironment, TurnError, TurnEvent};
use crate::coverage::Probe;
use crate::replica::{Now, Replica};
use crate::streaming::TreeSample;
use crate::tree_transfer::TreeReceiver;
use corral_engine::disk::Disk;
use corral_engine::disk::aligned::release_free_memory;
use corral_engine::disk::replace_file::sync_dir;
use corral_engine::history::base_snapshot::Snapshots;
use corral_engine::history::purge::{PurgeOrder, collapse, purge};
use corral_engine::history::restore::restore_from;
use corral_engine::history::{adoption, superseded};
use corral_engine::mutation::{self, Mutation};
use corral_engine::snapshot::fuzzy_range::{self, FuzzyRange};
use corral_engine::snapshot::received::ReceivedSnapshot;
use corral_engine::tree::summary::WriteSummary;
use corral_engine::txnlog::{Recovered, recover_after, segment};
use corral_engine::{StorageError, Tree, snapshot};
use corral_proto::Zxid;
use corral_zab::{LinkId, Loss};
use std::path::PathBuf;

/// Bounds the epochs file of a member that crashes in every installation of a snapshot.
const FUZZY_RANGES_MAX: usize = 16;

/// The parts of the driver that a truncation or a snapshot from the leader changes.
pub(super) struct Resync<'a, D: Disk, S> {
    pub(super) exchange: &'a CoreExchange,
    pub(super) options: &'a DriverOptions,
    pub(super) replica: &'a mut Replica,
    pub(super) history: &'a mut LocalHistory<D>,
    pub(super) maintenance: &'a mut Maintenance,
    pub(super) arrival: &'a mut Option<Arrival>,
    pub(super) environment: &'a mut dyn CoreEnvironment<D, S>,
}

/// A leader's snapshot that has arrived completely, and may replace the history.
pub(super) struct Arrived {
    link: LinkId,
    tree: Tree,
    file: ReceivedSnapshot,
    fuzzy_range: Option<FuzzyRange>,
    /// Nothing shows that it is from this member's ensemble.
    is_unrecognized: bool,
    /// Whether it has all that this member wrote as a standalone server, if it was one.
    has_standalone_writes: Option<bool>,
}

impl<D: Disk, S> Resync<'_, D, S> {
    fn with_maintenance<R>(&mut self, work: impl FnOnce(&mut Maintenance, &mut MemberState<'_, D>) -> R) -> R {
        let Resync { exchange, options, replica, history, maintenance, .. } = self;
        work(maintenance, &mut MemberState { exchange, options, replica, history })
    }

    /// Builds the tree from the history on the disk, and opens the log again. Returns the end of the log.
    fn restore_tree(&mut self) -> Result<Zxid, TurnError> {
        self.free_tree()?;

        let DriverOptions { snapshots, log, seed, .. } = self.options;
        let mut observer = self.environment.restore_observer(&log.dir);
        let (restored, _) = off_thread(self.environment, || {
            // A snapshot whose directory sync has failed is visible, and the log is about to continue from it.
            sync_dir(&*snapshots.files, &snapshots.dir)?;
            let listed = Snapshots::list(&snapshots.dir)?;
            restore_from(snapshots.files.thresholds(), &listed, Some(&log.dir), *seed, &mut observer)
        })?;

        let corruptions = restored.corruptions();
        *self.exchange.tree.write() = restored.tree;
        self.open_log(&restored.recovered)?;
        self.with_maintenance(|maintenance, member| maintenance.on_corruption(member, corruptions));
        Ok(restored.recovered.last)
    }

    /// Leaves an empty tree in the place of this member's. No client is served, and no job may run.
    fn free_tree(&mut self) -> Result<(), TurnError> {
        self.replica.before_tree_is_replaced();
        if mutation::is_on(Mutation::RecoveryKeepsTheOldTree) {
            return Ok(());
        }

        let mut old = Some(std::mem::replace(&mut *self.exchange.tree.write(), Tree::new(self.options.seed)));
        self.environment
            .run_blocking(&mut || {
                drop(old.take());
                release_free_memory();
            })
            .map_err(TurnError::BlockingJob)
    }

    /// Makes space for the snapshot of `zxid`, which follows on `link`. The history on the disk stays until it is
    /// complete.
    pub(super) fn expect_snapshot(&mut self, link: LinkId, zxid: Zxid) -> Result<(), TurnError> {
        tracing::info!("receiving a snapshot of {zxid} from the leader");
        let lacks_cluster_id = self.history.epochs().origin().cluster_id.is_none();
        let replaced = lacks_cluster_id.then(|| TreeSample::of(&self.exchange.tree.read()));
        let standalone = self.was_standalone().then(|| WriteSummary::of(&self.exchange.tree.read()));

        self.environment.cancel_jobs(&mut self.history.files);
        self.history.files.check_directories()?;
        self.free_tree()?;
        let file = ReceivedSnapshot::new(&self.options.snapshots, zxid, self.environment.now().wall_ms);
        let mut snapshot = TreeReceiver::new(zxid, self.options.piece_max, self.options.seed, file);
        self.environment.receive_in_background(&mut snapshot);
        self.maintenance.suspend();
        *self.arrival = Some(Arrival { link, snapshot, replaced, standalone, paused_since: None });
        Ok(())
    }

    /// Restores this member's own tree if `link` has ended in the middle of a snapshot.
    pub(super) fn abandon_snapshot(&mut self, link: LinkId) -> Result<(), TurnError> {
        let Some(mut arrival) = self.arrival.take_if(|arrival| arrival.link == link) else { return Ok(()) };
        if arrival.snapshot.file.has_begun() {
            self.environment.run_blocking(&mut || arrival.snapshot.file.discard()).map_err(TurnError::BlockingJob)?;
        }
        drop(arrival);

        Probe::TreeReloaded.hit();
        tracing::warn!(
            "the leader's snapshot was not received completely, so this server reloads its own tree from disk"
        );

        self.close_log()?;
        let end = self.restore_tree()?;
        let last = self.replica.epochs().last;
        if !self.replica.reloaded(self.environment.now().uptime, end) {
            return Err(TurnError::ShortLog { log_dir: self.options.log.dir.clone(), end, expected: last });
        }
        Ok(())
    }

    /// Returns true if this member's history is that of a standalone server.
    fn was_standalone(&mut self) -> bool {
        let has_history = self.replica.epochs().last > Zxid::ZERO;
        let epochs = self.history.epochs();
        has_history && epochs.is_founding() && !epochs.is_incomplete()
    }

    /// Returns true if the leader's `tree` provably has all that this member has written as a standalone server. Fails
    /// if these writes have never been in an ensemble, and this one is known to lack them.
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

    /// Checks the snapshot that has just arrived completely. The replica then wants its membership stored.
    pub(super) fn finish_arrival(&mut self, now: Now) -> Result<Arrived, TurnError> {
        let Arrival { link, snapshot, replaced, standalone, .. } =
            self.arrival.take().expect("called only when a snapshot is complete");
        let zab = self.replica.zab();
        let fuzzy_range = snapshot.fuzzy_range(zab.learner().map_or(zab.epochs().accepted, |(_, own)| own.epoch()));
        let mut snapshot = Some(snapshot);
        let (tree, mut file) = off_thread(self.environment, || Ok(snapshot.take().expect("it runs once").finish()))?;
        let zxid = tree.last_applied();
        tracing::info!("the leader's snapshot of {zxid} has arrived: {} nodes", tree.len());

        let is_unrecognized = match replaced {
            Some(sample) => !sample.is_continued_by(&tree),
            None => !self.replica.zab().shares_cluster_id_with_leader(),
        };
        let has_standalone_writes = match standalone {
            Some(own) => Some(self.check_standalone_writes(own, &tree, is_unrecognized)?),
            None => None,
        };

        self.environment.run_blocking(&mut || file.finish(tree.digest())).map_err(TurnError::BlockingJob)?;
        self.replica.snapshot_arrived(now, &tree);
        Ok(Arrived { link, tree, file, fuzzy_range, is_unrecognized, has_standalone_writes })
    }

    /// Replaces the history by a leader's snapshot.
    pub(super) fn adopt_snapshot(&mut self, arrived: Arrived, now: Now) -> Result<(), TurnError> {
        let Arrived { link, tree, mut file, fuzzy_range, is_unrecognized, has_standalone_writes } = arrived;
        let zxid = tree.last_applied();
        let segments = self.segment_paths();
        let order = self.environment.retained_snapshots().map(|keep| PurgeOrder {
            lacked_space: true,
            segments: Vec::new(),
            ..self.with_maintenance(|maintenance, member| maintenance.purge_order(member, keep))
        });
        self.close_log()?;
        match has_standalone_writes {
            Some(true) => self.supersede(&segments)?,
            Some(false) => self.keep_standalone_history()?,
            None => self.keep_replaced_history(zxid, is_unrecognized, &segments, &mut file)?,
        }
        self.history.files.release()?;

        // A crash leaves either the old history or the new one.
        let either: Vec<_> =
            self.replica.zab().fuzzy_ranges().iter().copied().take(FUZZY_RANGES_MAX).chain(fuzzy_range).collect();
        retry_while_full(self.environment, |_| Ok(self.history.epochs().set_fuzzy_ranges(&either)))?;
        // Collapsing the old history loads its tree, which may be as large as the last one that was served.
        let memory = self.exchange.memory.shares();
        let may_collapse = memory.tree + tree.memory() <= memory.tree_max();
        *self.exchange.tree.write() = tree;
        self.history.served = Zxid::ZERO;

        let log = self.options.log.dir.clone();
        let snapshots = &self.options.snapshots;
        let tree = &self.exchange.tree;
        let recovered = off_thread(self.environment, || {
            let adopted = adoption::adopt_received(snapshots, &log, tree, now.wall_ms, &file);
            if let Err(StorageError::Full { .. }) = &adopted
                && let Some(order) = &order
                && purge(snapshots, order).is_ok_and(|purged| purged.freed == 0)
                && may_collapse
            {
                collapse(snapshots, &log, now.wall_ms)?;
            }
            adopted?;
            recover_after(&log, zxid, |_| ())
        })?;

        retry_while_full(self.environment, |_| Ok(self.history.epochs().set_fuzzy_ranges(fuzzy_range.as_slice())))?;
        self.open_log(&recovered)?;
        self.replica.loaded();
        if let Some(range) = fuzzy_range {
            self.replica.set_fuzzy_range(&[range], &self.exchange.tree.read());
        }
        self.environment.observe(TurnEvent::Loaded(link, zxid));
        Ok(())
    }

    /// This member is about to serve, so it has applied everything of which a leader's snapshot may hold parts.
    pub(super) fn complete_snapshot(&mut self) -> Result<(), TurnError> {
        if !self.history.epochs().is_incomplete() {
            return Ok(());
        }

        let tree = self.exchange.tree.read();
        let snapshots = &self.options.snapshots;
        let partial = |missing| TurnError::PartialSnapshot { snapshot_dir: snapshots.dir.clone(), missing };
        tree.check_whole().map_err(partial)?;

        let end = tree.last_txn().min(self.replica.durable_upto());
        drop(tree);
        self.history.barrier().sync()?;
        let recorded = fuzzy_range::record(&*snapshots.files, &snapshots.dir, end, self.replica.may_have_skew());
        if let Err(error) = recorded.and_then(|()| self.history.epochs().set_incomplete(false)) {
            tracing::warn!("{error}; this server cannot be backed up or reverted until it has been restarted");
        }
        Ok(())
    }

    /// The newest transaction that this member knows to be committed.
    fn known_committed(&mut self) -> Result<Zxid, TurnError> {
        // A leader's snapshot is known to be committed only if its range says so, or this member has served with it.
        if self.history.epochs().is_incomplete() {
            let committed = self.replica.zab().fuzzy_ranges().iter().filter(|range| range.is_committed());
            return Ok(committed.map(|range| range.start).fold(self.history.served, Zxid::max));
        }
        let snapshots = snapshot::list(&self.options.snapshots.dir)?;
        Ok(snapshots.first().map_or(self.history.served, |(start, _)| self.history.served.max(*start)))
    }

    /// Keeps a copy of the closed history, unless the leader's snapshot of `zxid` makes that unnecessary. It
    /// `is_unrecognized` if nothing shows that it is from this member's ensemble.
    fn keep_replaced_history(
        &mut self,
        zxid: Zxid,
        is_unrecognized: bool,
        segments: &[PathBuf],
        received: &mut ReceivedSnapshot,
    ) -> Result<(), TurnError> {
        let last = self.replica.epochs().last;
        if last == Zxid::ZERO {
            return Ok(());
        }

        let committed = self.known_committed()?;
        let why = match self.replica.zab().loss(committed, zxid) {
            _ if self.replica.zab().has_diverged() => "this server's tree had diverged from the leader's",
            Loss::Committed => {
                self.history.committed_losses += 1;
                self.environment.observe(TurnEvent::LosesCommitted(zxid));
                "the leader does not have this server's data: it lacks committed transactions, so one of the two has \
                 the data of a clone, of a backup or of another ensemble, or has lost power with forceSync=no"
            }
            Loss::Unknown if is_unrecognized => {
                "nothing shows that the leader has this server's data, so check that no writes are missing. This is \
                 expected if the leader was downgraded or reverted to ZooKeeper"
            }
            Loss::Nothing if self.environment.retained_snapshots().is_some() => {
                tracing::info!("the leader's snapshot replaces the local data, which ended at {last}");
                return Ok(());
            }
            Loss::Nothing => return self.supersede(segments),
            Loss::Unknown => {
                tracing::warn!(
                    "the leader's snapshot may lack a part of this server's log, which ends at {last}. This server cannot \
                     tell whether a quorum had that part; if writes are missing, save the superseded copy"
                );
                return self.supersede(segments);
            }
        };

        // The file would move to the quarantine with its directory.
        self.environment.run_blocking(&mut || received.discard()).map_err(TurnError::BlockingJob)?;
        Probe::HistoryGivenUp.hit();
        self.environment.observe(TurnEvent::GivesUpHistory);
        let LocalHistory { files, epochs, .. } = &mut *self.history;
        let epochs = epochs.as_mut().expect("a snapshot comes from a leader");
        let log = retry_while_full(self.environment, |_| Ok(files.quarantine_diverged(epochs)))?;
        tracing::error!(
            "{why}. The local data, which ends at {last}, is replaced, and a copy is quarantined as {}; read it with \
             `corral-tool log`",
            log.display()
        );
        Ok(())
    }

    /// Keeps a copy of the closed history for good. This member keeps its vote, because it has acknowledged nothing to
    /// a leader.
    fn keep_standalone_history(&mut self) -> Result<(), TurnError> {
        let copy = retry_while_full(self.environment, |_| Ok(self.history.files.keep_copy()))?;
        tracing::error!(
            "nothing shows that the leader has this server's data from when it ran standalone. Unless that was only an \
             older copy, check that no writes are missing. It is quarantined as {}; read it with `corral-tool log`",
            copy.display()
        );
        Ok(())
    }

    /// Keeps hard links to the closed history until they are purged.
    fn supersede(&mut self, segments: &[PathBuf]) -> Result<(), TurnError> {
        let purges = self.environment.retained_snapshots().is_some();
        let files = &*self.options.log.files;
        let layout = self.history.files.layout();
        let copy = off_thread(self.environment, || match superseded::keep(files, layout, segments) {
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

    fn segment_paths(&self) -> Vec<PathBuf> {
        self.history.log().durable_parts().into_iter().map(|part| part.path).collect()
    }

    /// Closes the log before the history on the disk is truncated or replaced.
    fn close_log(&mut self) -> Result<(), TurnError> {
        self.history.barrier().sync()?;
        self.history.log = None;
        self.replica.on_zab_event(self.environment.now().uptime, |peer, _| peer.set_synced(Zxid::ZERO));
        self.maintenance.forget_files();
        self.environment.cancel_jobs(&mut self.history.files);
        self.history.files.check_directories().map_err(TurnError::Storage)
    }

    fn open_log(&mut self, recovered: &Recovered) -> Result<(), TurnError> {
        self.history.log = Some(self.environment.open_log(&self.options.log, recovered).map_err(TurnError::OpenLog)?);
        Ok(self.with_maintenance(|maintenance, member| maintenance.restart(member))?)
    }
}
