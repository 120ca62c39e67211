//! The log's part of a turn on `core-0`: batches go to the disk, and what the disk has finished is durable.
//!
//! **Invariants**: the replica hears that a transaction is durable only when the disk confirms it; an error of the disk
//! is final; in every mode, the log is synced before a file that depends on it becomes durable.
//!
//! **Not here**: the log itself ([`corral_engine::txnlog::log`]), and what follows from a durable write
//! ([`crate::replica`]).

use super::driver::OPEN;
use super::{CoreEnvironment, ReplicaDriver, TurnError, TurnEvent};
use crate::budget::BudgetState;
use crate::mutation::{self, Mutation};
use crate::replica::Now;
use crate::stages::LoggedBatch;
use corral_engine::disk::{Disk, LogIo};
use corral_engine::txnlog::SyncBarrier;
use corral_proto::Zxid;
use corral_zab::LogState;
use std::io::{Read, Write};
use std::sync::atomic::Ordering;

impl<D: Disk, S: Read + Write> ReplicaDriver<D, S> {
    /// Submits the next batch to the disk if the log allows it, and tells the replica whether the disk keeps
    /// up. A leader's learners do not wait for its disk: they are sent what has no place there yet, too.
    pub(super) fn submit(&mut self, now: Now, environment: &mut dyn CoreEnvironment<D, S>) -> Result<(), TurnError> {
        self.store_membership(now, environment)?;
        if self.has_blocking_log_write() {
            self.propose_waiting(environment);
            self.send(now, environment)?;
            // The turn has replies to make, and comes here again after them.
            if self.disk().has_completions() || self.replica.has_committed() && self.exchange.has_delivery_capacity() {
                return Ok(());
            }
        }

        let leads = self.leads();
        let log = self.log.as_mut().expect(OPEN);
        log.submit(now.uptime, |batch| {
            let logged = LoggedBatch { last: batch.header.last, txns: batch.header.count, bytes: batch.bytes.len() };
            self.timeline.submitted(logged, now.uptime);
            environment.observe(TurnEvent::Submitted(batch.bytes.len()));
            self.replica
                .replicate(batch.unshared().inspect(|record| environment.observe(TurnEvent::Logged(record, leads))));
        })?;
        self.propose_waiting(environment);

        let replica = &mut self.replica;
        let log = self.log.as_mut().expect(OPEN);
        let is_behind = leads
            && self.peers.is_some()
            && log.group.bytes_upto(replica.committed()) > self.options.bounds.backlog / 2;
        self.alarm.check(log, now.uptime);
        replica
            .on_log_state(now.uptime, LogState { waits_since: log.waits_since(), is_full: log.is_full(), is_behind });
        Ok(())
    }

    /// Returns true if there is a batch for `pwrite`. All messages leave before it, because the call blocks this core
    /// on a standalone server.
    pub(super) fn has_blocking_log_write(&self) -> bool {
        self.options.log.mode.io == LogIo::Pwrite && !self.log().group.is_empty()
    }

    /// As a leader, proposes what the log has not taken yet.
    fn propose_waiting(&mut self, environment: &mut dyn CoreEnvironment<D, S>) {
        let has_learners = self.peers.is_some() && self.leads();
        let group = &mut self.log.as_mut().expect(OPEN).group;
        if has_learners && !group.is_empty() {
            let mut waiting = Vec::new();
            group.share_records(|record| waiting.push(record));
            for record in &waiting {
                environment.observe(TurnEvent::Logged(record, true));
            }
            self.replica.replicate(waiting.into_iter());
        }
    }

    /// Takes completed log writes. An error is final.
    pub(super) fn complete(&mut self, now: Now, environment: &mut dyn CoreEnvironment<D, S>) -> Result<(), TurnError> {
        let log = self.log.as_mut().expect(OPEN);
        let durable = log.complete(|took| {
            self.stats.syncs.time(took);
            if took >= self.options.slow_sync {
                self.stats.slow_syncs += 1;
                tracing::warn!(
                    "fsync-ing the write ahead log in core-0 took {}ms which will adversely effect operation latency",
                    took.as_millis()
                );
            }
        })?;

        if let Some(durable) = durable {
            // Other members store a new configuration because of this acknowledgement.
            if self.replica.zab().membership().pending().is_some() {
                log.barrier().sync()?;
            }

            environment.observe(TurnEvent::Durable(durable.upto()));
            self.timeline.durable(durable.upto(), now.uptime);
            self.replica.durable(&mut log.group, now.uptime, durable);
            if self.is_behind() {
                self.replica.on_zab_event(now.uptime, |peer, _| peer.reset_leader_timeout(now.uptime));
            }
        }

        self.timeline.committed(self.replica.committed(), now.uptime);
        self.replica.record_steps(now);
        let Zxid(durable) = self.replica.durable_upto();
        if self.exchange.durable.load(Ordering::Relaxed) != durable {
            self.exchange.durable.store(durable, Ordering::SeqCst);
        }
        Ok(())
    }

    /// The barrier to pass before storing a snapshot, a high-water mark, the epochs or a membership.
    pub(super) fn barrier(&self) -> SyncBarrier {
        if mutation::is_on(Mutation::FilesOutrunAnUnsyncedLog) {
            return SyncBarrier::default();
        }
        self.log().barrier().clone()
    }

    /// Bytes that the log still has to write. At the bound, a learner reads no more from its leader, and no write is
    /// admitted.
    pub(super) fn backlog(&self) -> BudgetState {
        BudgetState { what: "backlog", bytes: self.log().group.bytes(), max: self.options.bounds.backlog }
    }
}
