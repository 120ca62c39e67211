//! The queues for requests from the other cores to `core-0`.
//!
//! Each core has a mailbox with one batch, to which it appends until `core-0` takes it. The busier `core-0` is, the
//! larger the batches become, so its cost for a write does not grow with the number of cores. With a message for each
//! write, the threads would also contend in the memory allocator.
//!
//! **Invariants**: the requests of a core keep their order; a core is queued as a sender at most once, and only while
//! its mailbox has a batch; a mailbox is bounded in bytes, and only the core that waits for its capacity is woken.
//!
//! **Not here**: when requests are taken ([`super::admission`]).

use super::host::Host;
use super::timing::HandOverTiming;
use crate::budget::{Budget, BudgetState};
use crate::clients::worker::ActiveSessions;
use crate::requests::WriteRequest;
use crate::requests::identity::Identities;
use crate::requests::prepared::{PreparedWrite, PreparedWrites, Shape};
use crate::requests::session::{ConnId, Renewal};
use crate::sync::{Mutex, NO_PANIC, SegQueue};
use corral_engine::mutation::{self, Mutation};
use corral_proto::{OpCode, SessionId, Xid, Zxid};
use crossbeam::utils::CachePadded;
use std::collections::VecDeque;
use std::time::Duration;

/// The mailboxes of all cores.
pub(super) struct Inbox {
    mailboxes: Vec<CachePadded<Mutex<Mailbox>>>,
    /// The cores whose mailbox has a batch, the oldest batch first.
    senders: SegQueue<usize>,
}

#[derive(Default)]
struct Mailbox {
    batch: Option<RequestBatch>,
    /// Its core has requests that do not fit.
    sender_waits: bool,
}

impl Inbox {
    pub(super) fn new(cores: usize) -> Inbox {
        Inbox { mailboxes: (0..cores).map(|_| CachePadded::default()).collect(), senders: SegQueue::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.senders.is_empty()
    }

    /// Moves `requests` into the mailbox of `core`. If they do not fit, they stay where they are.
    pub(super) fn push(&self, host: &dyn Host, core: usize, requests: &mut RequestBatch) {
        if requests.is_empty() {
            return;
        }

        let empty = RequestBatch::new(requests.budget.max());
        let mut mailbox = self.mailboxes[core].lock().expect(NO_PANIC);
        match &mut mailbox.batch {
            Some(batch) if batch.has_capacity_for(requests) => batch.append(requests),
            Some(_) if mutation::is_on(Mutation::RefusedRequestsAreDropped) => *requests = empty,
            Some(_) => {}
            None => {
                mailbox.batch = Some(std::mem::replace(requests, empty));
                drop(mailbox);
                self.senders.push(core);
                host.wake(0);
            }
        }
    }

    /// Returns true if there are `requests`, and they fit into the mailbox of `core`. If they do not fit, that core is
    /// woken when they do.
    pub(super) fn can_push(&self, core: usize, requests: &RequestBatch) -> bool {
        if requests.is_empty() {
            return false;
        }

        let mut mailbox = self.mailboxes[core].lock().expect(NO_PANIC);
        let fits = mailbox.batch.as_ref().is_none_or(|batch| batch.has_capacity_for(requests));
        mailbox.sender_waits = !fits && !mutation::is_on(Mutation::NobodyWaitsForCapacity);
        fits
    }

    /// Takes the oldest batch.
    pub(super) fn pop(&self, host: &dyn Host) -> Option<RequestBatch> {
        let core = self.senders.pop()?;
        let Mailbox { batch, sender_waits } = std::mem::take(&mut *self.mailboxes[core].lock().expect(NO_PANIC));
        if sender_waits {
            host.wake(core);
        }
        Some(batch.expect("a queued sender has a batch"))
    }
}

/// A batch of requests from one core to the replica, in order.
pub(super) struct RequestBatch {
    pub(super) messages: VecDeque<ReplicaRequest>,
    /// For each write, its body and then the reads that go along with it.
    pub(super) bytes: Vec<u8>,
    /// How many of these belong to requests that the replica has taken.
    pub(super) taken: usize,
    pub(super) prepared: PreparedWrites,
    budget: Budget,
}

impl RequestBatch {
    pub(super) fn new(max: usize) -> RequestBatch {
        RequestBatch {
            messages: VecDeque::new(),
            bytes: Vec::new(),
            taken: 0,
            prepared: PreparedWrites::default(),
            budget: Budget::new(max),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.budget.is_full()
    }

    pub(super) fn budget_state(&self) -> BudgetState {
        self.budget.of("request batch")
    }

    fn has_capacity_for(&self, later: &RequestBatch) -> bool {
        self.budget_state().bytes + later.budget_state().bytes <= self.budget.max()
    }

    /// Moves the requests of `later` to the end of this batch.
    fn append(&mut self, later: &mut RequestBatch) {
        self.messages.append(&mut later.messages);
        self.bytes.append(&mut later.bytes);
        self.prepared.append(&mut later.prepared);

        let bytes = later.budget_state().bytes;
        later.budget.uncharge(bytes);
        self.budget.charge(bytes);
    }

    pub(super) fn put(&mut self, message: ReplicaRequest) {
        self.budget.charge(size_of::<ReplicaRequest>());
        self.messages.push_back(message);
    }

    /// Keeps the decoded form of a write if that fits into this batch. Otherwise the sequencer decodes it again.
    fn prepare(&mut self, write: PreparedWrite<'_>) -> Option<Shape> {
        let before = self.prepared.bytes();
        let shape = self.prepared.push(write, self.budget.max().saturating_sub(self.budget.charged()));
        self.budget.charge(self.prepared.bytes() - before);
        shape
    }

    pub(super) fn write(&mut self, request: &WriteRequest<'_>, handed: HandOverTiming) {
        let WriteRequest { conn, session, identities, xid, op, body, prepared, received_at, reads } = *request;
        let shape = prepared.and_then(|write| self.prepare(write));

        self.bytes.extend_from_slice(body);
        self.bytes.extend_from_slice(reads);
        self.budget.charge(body.len() + reads.len());

        self.put(ReplicaRequest::Write {
            conn,
            session,
            identities: identities.clone(),
            xid,
            op,
            received_at,
            body: body.len(),
            reads: reads.len(),
            shape,
            handed,
        });
    }
}

pub(super) enum ReplicaRequest {
    Write {
        conn: ConnId,
        session: SessionId,
        identities: Identities,
        xid: Xid,
        op: OpCode,
        received_at: Duration,
        /// Lengths in [`RequestBatch::bytes`] of the body and of the reads behind it, in bytes.
        body: usize,
        reads: usize,
        /// `None` unless the write is in [`RequestBatch::prepared`].
        shape: Option<Shape>,
        handed: HandOverTiming,
    },
    Open {
        conn: ConnId,
        timeout_ms: i32,
    },
    Renew(Renewal),
    AwaitTxn(ConnId, Zxid),
    ActiveSessions(ActiveSessions),
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Records the cores that are woken.
    #[derive(Default)]
    pub(crate) struct Woken(parking_lot::Mutex<Vec<usize>>);

    impl Host for Woken {
        fn uptime(&self) -> Duration {
            Duration::ZERO
        }

        fn wake(&self, core: usize) {
            self.0.lock().push(core);
        }
    }

    /// Regression: each write of a synchronous client took a slot, and a full inbox then woke all cores.
    #[test]
    fn requests_share_a_batch_and_only_a_waiting_sender_is_woken() {
        let host = Woken::default();
        let inbox = Inbox::new(64);
        for (core, count) in [(7, 100), (3, 101)] {
            let mut requests = RequestBatch::new(100 * size_of::<ReplicaRequest>());
            for _ in 0..count {
                requests.put(ReplicaRequest::ActiveSessions(Default::default()));
                inbox.push(&host, core, &mut requests);
            }
            assert_eq!(requests.messages.len(), count - 100);
            assert!(!inbox.can_push(core, &requests));
        }

        let sizes: Vec<usize> = std::iter::from_fn(|| inbox.pop(&host)).map(|batch| batch.messages.len()).collect();
        assert_eq!(sizes, [100, 100]);
        assert_eq!(*host.0.lock(), [0, 0, 3]);
    }
}
