//! The decisions of a graceful shutdown.
//!
//! 1. The caller stops accepting connections and calls [`CoreMachine::begin_shutdown`] on every core. No connection is
//!    read from then on, and each is closed as soon as its requests are answered, so that its client can move to
//!    another member. A leader transfers its leadership meanwhile.
//! 2. When every core [is drained](CoreMachine::is_drained), the member waits for the transactions that it has logged
//!    so far. It does not wait for later ones, which come from the clients of other members and may never pause.
//!    A former leader also waits until it follows its successor, which may count on it for the first quorum.
//! 3. When `core-0` [may exit](CoreMachine::may_exit), the caller ends all cores.
//!
//! **Invariants**: no session expires here once the shutdown has begun; every core runs its turns until `core-0` exits,
//! because a core that takes no deliveries keeps the member from applying transactions; the shutdown ends after
//! [`TIMEOUT`].
//!
//! **Not here**: signals, sockets and threads (`corral_server::process`), single connections
//! ([`crate::clients::worker`]).

use super::{CoreEnvironment, CoreMachine, ReplicaDriver};
use crate::replica::Now;
use corral_engine::disk::Disk;
use corral_engine::mutation::{self, Mutation};
use corral_proto::Zxid;
use corral_zab::{TransferError, TransferStatus};
use std::io::{Read, Write};
use std::time::Duration;

/// How long a shutdown waits for requests in flight and for clients that do not read their replies.
const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Shutdown {
    deadline: Duration,
    /// The member's last transaction at the time when all cores were drained.
    barrier: Option<Zxid>,
    /// Until when the member stays for the transfer of its leadership.
    transfer_until: Duration,
}

impl<D: Disk, S: Read + Write> CoreMachine<D, S> {
    /// Begins a graceful shutdown, unless one is in progress. A turn must follow.
    pub fn begin_shutdown(&mut self, now: Now) {
        if self.shutdown.is_some() {
            return;
        }

        let transfer_until = self.driver.as_mut().map_or(Duration::ZERO, |driver| driver.step_down(now));
        self.shutdown = Some(Shutdown { deadline: now.uptime + TIMEOUT, barrier: None, transfer_until });
        self.clients.worker.begin_shutdown();
        // The next turn reports the last activity of this core's clients, which a follower passes on to its leader.
        self.clients.next_report_at = now.uptime;
        if let Some(driver) = &mut self.driver
            && !mutation::is_on(Mutation::SessionsExpireDuringShutdown)
        {
            driver.no_expiry_before = Duration::MAX;
        }
    }

    /// The last step of a turn: during a shutdown, closes the connections whose requests are answered.
    pub(super) fn continue_shutdown(&mut self, now: Now, environment: &mut dyn CoreEnvironment<D, S>) {
        if self.shutdown.is_some() {
            self.clients.worker.hang_up_answered();
            environment.flush(&mut self.clients.worker, now);
        }
    }

    /// Returns true if a shutdown has begun and this core owes its clients nothing.
    pub fn is_drained(&self) -> bool {
        self.shutdown.is_some() && self.clients.worker.is_drained()
    }

    /// Returns true if the shutdown is complete or has timed out. Call it after each turn. `are_others_done` says for
    /// `core-0` that all other cores are drained, and for another core that `core-0` has exited.
    pub fn may_exit(&mut self, now: Now, are_others_done: bool) -> bool {
        let is_drained = are_others_done && self.is_drained();
        let Some(Shutdown { deadline, barrier, transfer_until }) = &mut self.shutdown else { return false };
        if is_drained {
            let Some(driver) = &self.driver else { return true };
            let barrier = *barrier.get_or_insert(driver.replica.epochs().last);
            if driver.has_completed(barrier) && (now.uptime >= *transfer_until || !driver.is_changing_leader()) {
                return true;
            }
        }

        let is_late = now.uptime >= *deadline;
        if is_late && self.driver.is_some() {
            tracing::warn!("the shutdown timed out after {} s; the remaining requests get no reply", TIMEOUT.as_secs());
        }
        is_late
    }
}

impl<D: Disk, S: Read + Write> ReplicaDriver<D, S> {
    /// Begins to transfer the leadership, if this member has it. Returns until when the shutdown waits for that.
    fn step_down(&mut self, now: Now) -> Duration {
        self.replica.on_zab_event(now.uptime, |peer, _| peer.begin_shutdown());
        match self.replica.transfer_leadership(now.uptime, None) {
            Ok(_) | Err(TransferError::Busy) => now.uptime + self.replica.zab().options().tick,
            Err(_) => Duration::ZERO,
        }
    }

    /// Returns true while this member transfers its leadership, and then until it serves under its successor.
    fn is_changing_leader(&self) -> bool {
        let zab = self.replica.zab();
        zab.transfer_status() == TransferStatus::Running || !self.replica.is_serving() && !zab.is_quorum_down()
    }

    /// Returns true if everything up to `barrier` is durable here, and committed unless there is no quorum.
    fn has_completed(&self, barrier: Zxid) -> bool {
        let is_decided = !self.replica.is_serving() || self.replica.committed() >= barrier;
        // After a truncation the log may never reach the barrier.
        self.is_idle() || is_decided && self.replica.durable_upto() >= barrier
    }
}
