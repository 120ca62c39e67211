//! The steps of a write on `core-0`, in their order: admission, the log write, the fan-out to the learners, the
//! completion of the log write, the change of the tree, and the delivery of the results to the cores.
//!
//! **Invariants**: the replica hears that a transaction is durable only when the disk confirms it; the tree's lock is
//! held from applying a transaction until its results are queued for every core.
//!
//! **Not here**: sequencing and commits ([`crate::replica`]).

use super::ReplicaDriver;
use crate::budget::BudgetState;
use crate::clients::changes::Changes;
use crate::clients::delivery::Delivery;
use crate::clients::watch_filter::Interest;
use crate::event_loop::cores::recipients::ChangeCollector;
use crate::event_loop::{CoreEnvironment, TurnError, TurnEvent};
use crate::replica::{ApplyLimits, Now, Replica};
use crate::stages::LoggedBatch;
use corral_engine::disk::{Disk, LogIo};
use corral_engine::mutation::{self, Mutation};
use corral_engine::tree::ChangeRef;
use corral_engine::txnlog::RecordRun;
use corral_zab::LogState;
use std::io::{Read, Write};
use std::sync::Arc;
use std::time::Duration;

/// What is applied while the tree's lock is held once. One transaction can change thousands of nodes.
const APPLY_LIMITS: ApplyLimits = ApplyLimits { txns: 256, bytes: 256 << 10 };

impl<D: Disk, S: Read + Write> ReplicaDriver<D, S> {
    /// Gives the replica the requests that wait in the queues of the cores, and on the links of learners.
    pub(in crate::event_loop) fn admit(&mut self, now: Now) {
        if self.admission.has_work(&self.exchange, &self.replica, &self.log().group) {
            let (mut intake, mut peers, _) = self.split_intake(now);
            intake.admit_waiting(&mut || peers.as_mut()?.links.next_deferred());
        }
    }

    /// Submits the next batch to the disk if the log allows it, and tells the replica whether the disk keeps up.
    pub(in crate::event_loop) fn submit(
        &mut self,
        now: Now,
        environment: &mut dyn CoreEnvironment<D, S>,
    ) -> Result<(), TurnError> {
        self.store_membership(now, environment)?;
        if self.has_blocking_log_write() {
            self.fan_out_open_batch(environment);
            self.send(now, environment)?;
            // The turn has replies to make, and comes here again after them.
            if self.disk().has_completions() || self.replica.has_committed() && self.exchange.has_delivery_capacity() {
                return Ok(());
            }
        }

        let leads = self.leads();
        self.history.log_mut().submit(now.uptime, |batch| {
            let logged = LoggedBatch { last: batch.header.last, txns: batch.header.count, bytes: batch.bytes.len() };
            self.timeline.submitted(logged, now.uptime);
            environment.observe(TurnEvent::Submitted(batch.bytes.len()));
            for run in batch.unshared_runs() {
                fan_out(&mut self.replica, run, leads, environment);
            }
        })?;
        self.fan_out_open_batch(environment);

        self.history.check_space(now.uptime);
        let log = self.log();
        let is_behind = leads
            && self.peers.is_some()
            && log.group.bytes_upto(self.replica.committed()) > self.admission.bounds.backlog / 2;
        let state = LogState { waits_since: log.waits_since(), is_full: log.is_full(), is_behind };
        self.replica.on_log_state(now.uptime, state);
        Ok(())
    }

    /// A leader's learners do not wait for its disk: they are also sent what has no place there yet.
    fn fan_out_open_batch(&mut self, environment: &mut dyn CoreEnvironment<D, S>) {
        // That bug needs proposals that are late enough for a revalidation to overtake them.
        if mutation::is_on(Mutation::RequestsKeepTheirClientsNumbers) {
            return;
        }

        let has_learners = self.peers.is_some() && self.leads();
        let group = &mut self.history.log_mut().group;
        if has_learners && !group.is_empty() {
            group.share_runs(|run| fan_out(&mut self.replica, run, true, environment));
        }
    }

    /// Makes the disk start on submitted writes now, because this core is about to do something slow.
    pub(in crate::event_loop) fn start_queued_writes(&mut self) {
        self.disk().submit_queued();
    }

    /// Returns true if there is a batch for `pwrite`. All messages leave before it, because the call blocks this core
    /// on a standalone server.
    pub(in crate::event_loop) fn has_blocking_log_write(&self) -> bool {
        self.options.log.mode.io == LogIo::Pwrite && !self.log().group.is_empty()
    }

    /// Bytes that the log still has to write. At the bound, a learner reads no more from its leader, and no write is
    /// admitted.
    pub(in crate::event_loop) fn backlog(&self) -> BudgetState {
        BudgetState { what: "backlog", bytes: self.log().group.bytes(), max: self.admission.bounds.backlog }
    }

    /// Tells the replica which log writes have completed. An error is final.
    pub(in crate::event_loop) fn complete(
        &mut self,
        now: Now,
        environment: &mut dyn CoreEnvironment<D, S>,
    ) -> Result<(), TurnError> {
        if let Some(durable) = self.history.complete_writes(self.options.slow_sync)? {
            let log = self.history.log_mut();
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
        self.exchange.set_durable(self.replica.durable_upto());
        Ok(())
    }

    /// Applies committed transactions and delivers the results to the other cores. Returns the deliveries for this
    /// core's worker, which must get them before it reads again. It has this `interest` in changes.
    pub(in crate::event_loop) fn apply(
        &mut self,
        interest: Interest,
        now: Now,
        environment: &mut dyn CoreEnvironment<D, S>,
    ) -> Vec<Delivery> {
        let mut local_deliveries = Vec::new();
        if let Some(upto) = self.replica.lags() {
            self.replica.catch_up(&mut self.exchange.tree.write(), upto, now.uptime);
        }

        // One core with a full queue holds up all cores: queues are bounded, and a delivery must not be lost.
        while (self.replica.has_committed() || !self.replica.clients().outbox().is_empty())
            && self.exchange.has_delivery_capacity()
        {
            let exchange = self.exchange.clone();
            let mut tree = exchange.tree.write();
            let mut collector = ChangeCollector::new(&exchange, interest);
            let mut offer = collector.as_mut().map(|collector| |change: ChangeRef<'_>| collector.offer(change));
            let before = tree.last_applied();
            self.replica.apply(&mut tree, APPLY_LIMITS, now.uptime, offer.as_mut().map(|offer| offer as _));

            let applied_at = exchange.host.uptime();
            let upto = tree.last_applied();
            if upto > before {
                self.history.served = upto;
                exchange.memory.set_tree(tree.memory());
                self.timeline.applied(upto, applied_at);
                self.replica.record_applied(upto, Now { uptime: applied_at, ..now });
                environment.observe(TurnEvent::Applied(&tree, self.leads()));
            }

            let changes = collector.and_then(ChangeCollector::finish);
            let mut tree = Some(tree);
            if mutation::is_on(Mutation::TheTreeIsFreeBeforeCoresAreTold) {
                drop(tree.take());
            }
            let cores_to_wake =
                exchange.deliver_upto(upto, || self.deliver(changes.as_ref(), applied_at, &mut local_deliveries));

            // Wake-ups are system calls, for which readers must not wait.
            drop(tree);
            exchange.wake(&cores_to_wake);
        }
        local_deliveries
    }

    /// Queues each core's results of the transactions that were just applied. Those of `core-0` are appended to
    /// `local_deliveries`. Returns the cores that must be woken.
    fn deliver(
        &mut self,
        changes: Option<&Arc<Changes>>,
        applied_at: Duration,
        local_deliveries: &mut Vec<Delivery>,
    ) -> Vec<usize> {
        let mut cores_to_wake = Vec::new();
        for core in 0..self.exchange.cores() {
            let slowest = self.timeline.take_slowest(core);
            let changes = changes.filter(|changes| changes.concern(core));
            if changes.is_none() && !self.replica.clients().outbox().has_delivery(core) {
                continue;
            }

            let delivery = Delivery { slowest, ..self.replica.take_delivery(core, changes, applied_at) };
            if core == 0 {
                local_deliveries.push(delivery);
            } else {
                self.exchange.push_delivery(core, delivery);
                cores_to_wake.push(core);
            }
        }
        cores_to_wake
    }
}

/// Passes logged transactions to the replica, which queues a proposal for each learner.
fn fan_out<D: Disk, S>(
    replica: &mut Replica,
    run: RecordRun,
    leads: bool,
    environment: &mut dyn CoreEnvironment<D, S>,
) {
    environment.observe(TurnEvent::Logged(&run, leads));
    replica.replicate(run);
}
