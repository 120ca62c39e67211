//! A run of requests on one core, such as those of one socket read. It takes the tree's lock when a request first needs
//! it, so that pings and writes on the other cores usually do not contend with `core-0`.
//!
//! **Invariants** (R3 of the design): a worker reads the tree only under its lock, and only after it got every delivery
//! that led to that state of the tree; a new interest in changes is published before the lock is released.
//!
//! **Not here**: which requests need the tree ([`crate::clients::worker`]).

use super::exchange::CoreExchange;
use super::port::ReplicaPort;
use crate::clients::delivery::Delivery;
use crate::clients::watch_filter::Interest;
use crate::clients::worker::{Port, Worker};
use crate::sync::RwLockReadGuard;
use corral_engine::Tree;
use corral_engine::mutation::{self, Mutation};
use std::ops::ControlFlow;
use std::time::Duration;

/// A worker with its access to the tree and to the replica.
pub struct Run<'a> {
    pub(super) core: usize,
    pub(super) exchange: &'a CoreExchange,
    pub(super) worker: &'a mut Worker,
    pub(super) port: ReplicaPort<'a>,
    /// The interest that `core-0` knows of.
    pub(super) published: &'a mut Interest,
    pub(super) now: Duration,
    pub(super) tree: Option<RwLockReadGuard<'a, Tree>>,
}

impl Run<'_> {
    /// Passes a frame to the worker ([`Worker::frame`]). If that needs the tree, `before` is called with it first.
    #[inline(always)]
    pub fn frame(&mut self, slot: u32, frame: &[u8], before: impl FnOnce(&Worker, &Tree)) -> ControlFlow<()> {
        self.port.next_frame();

        // The two halves are not generic, so that they are optimized with this crate instead of the caller's.
        if self.tree.is_none()
            && let Some(flow) = self.frame_without_tree(slot, frame)
        {
            return flow;
        }
        self.with_tree(|worker, tree, _| before(worker, tree));
        self.frame_with_tree(slot, frame)
    }

    fn frame_without_tree(&mut self, slot: u32, frame: &[u8]) -> Option<ControlFlow<()>> {
        // A delivery may close this connection.
        if !self.exchange.queues[self.core].deliveries.is_empty() {
            self.catch_up();
        }
        if self.tree.is_some() || self.port.is_direct() || !self.port.has_capacity() {
            return None;
        }

        let read_at = self.port.timer.began;
        let applied = || self.exchange.delivered_to(self.core);
        self.worker.frame_without_tree(&mut self.port, read_at, slot, frame, applied)
    }

    fn frame_with_tree(&mut self, slot: u32, frame: &[u8]) -> ControlFlow<()> {
        let flow = self.with_tree(|worker, tree, port| worker.frame(tree, port, port.timer.began, slot, frame));
        if flow.is_break() {
            // The caller now copies the remaining frames, for which a writer need not wait.
            self.release();
        }
        flow
    }

    /// Runs `work` under the tree's lock, and keeps the lock.
    #[inline(always)]
    pub(in crate::event_loop) fn with_tree<R>(
        &mut self,
        work: impl FnOnce(&mut Worker, &Tree, &mut ReplicaPort<'_>) -> R,
    ) -> R {
        if self.tree.is_none() {
            self.lock(None);
        }
        work(self.worker, self.tree.as_ref().expect("it was just locked"), &mut self.port)
    }

    /// Locks the tree, and catches up with it. `taken` is a delivery that the worker has not got yet.
    fn lock(&mut self, taken: Option<Delivery>) {
        // The worker of `core-0` gets its deliveries as soon as they are applied.
        if self.port.is_direct() {
            self.tree = Some(self.exchange.tree.read());
            return;
        }

        let tree = self.exchange.reader_gate.read(&self.exchange.tree);
        if let Some(delivery) = taken {
            self.worker.deliver(self.now, &delivery);
        }
        if !mutation::is_on(Mutation::CoresReadBeforeTheyAreTold) {
            while let Some(delivery) = self.next_delivery() {
                self.worker.deliver(self.now, &delivery);
            }
            self.worker.retry(&tree, &mut self.port, self.now);
        }
        self.tree = Some(tree);
    }

    /// Gives the worker its deliveries, and retries the requests that had to wait.
    pub(in crate::event_loop) fn catch_up(&mut self) {
        while self.tree.is_none()
            && let Some(delivery) = self.next_delivery()
        {
            // Replies are bounded by this worker's own requests. Changes are not, so the lock must keep `core-0` from
            // making them faster than their watches fire. The reply to a piggybacked read may add a watch.
            if delivery.changes.is_some()
                || self.worker.interest() == Interest::All
                || self.worker.watches().expects_any()
            {
                self.lock(Some(delivery));
            } else {
                self.worker.deliver(self.now, &delivery);
            }
        }

        if self.worker.is_stalled() {
            let now = self.now;
            self.with_tree(|worker, tree, port| worker.retry(tree, port, now));
        }
    }

    /// Executes one slice of a large setWatches, and lets a waiting writer proceed.
    pub(in crate::event_loop) fn restore_watches(&mut self) {
        if self.worker.restoration_slices() > 0 {
            let now = self.now;
            self.with_tree(|worker, tree, _| worker.restore_watches(tree, now));
            self.release();
        }
    }

    fn next_delivery(&self) -> Option<Delivery> {
        let delivery = self.exchange.queues[self.core].deliveries.pop()?;
        self.exchange.notify_capacity();
        Some(delivery)
    }

    /// Tells `core-0` which changes the worker wants, and then releases the lock. Every run ends with this.
    pub(super) fn release(&mut self) {
        if !self.port.is_direct() {
            self.publish_interest();
        }
        self.tree = None;
    }

    fn publish_interest(&mut self) {
        let interest = self.worker.interest();
        // A store in every run would take the cache line away from `core-0`.
        if interest != *self.published {
            self.exchange.queues[self.core].set_interest(interest);
            *self.published = interest;
        }
    }
}
