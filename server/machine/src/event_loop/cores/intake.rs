//! Where requests enter the replica on `core-0`: those of this member's clients in [`Intake::admit_write`], and the
//! packets of other members in [`Intake::receive`].
//!
//! **Not here**: when a write must wait ([`super::admission`]).

use super::admission::Admission;
use super::exchange::CoreExchange;
use super::inbox::{Inbox, ReplicaRequest};
use super::timing::{HandOverTiming, ReplicaPosition};
use crate::event_loop::peers::deferred::bytes_of;
use crate::replica::{Now, Replica};
use crate::requests::WriteRequest;
use crate::requests::prepared::PreparedWrites;
use crate::stages::Timeline;
use corral_engine::Tree;
use corral_engine::txnlog::GroupCommit;
use corral_proto::peer::PacketKind;
use corral_zab::LinkId;
use corral_zab::message::Message;
use std::time::Duration;

/// A turn takes no further batch from the other cores after this many requests of each inbox.
const REQUESTS_PER_TURN: usize = 1024;

/// The replica, with everything that it needs to take a write.
pub(in crate::event_loop) struct Intake<'a> {
    pub(in crate::event_loop) exchange: &'a CoreExchange,
    pub(in crate::event_loop) replica: &'a mut Replica,
    pub(in crate::event_loop) log: &'a mut GroupCommit,
    pub(in crate::event_loop) timeline: &'a mut Timeline,
    pub(in crate::event_loop) admission: &'a mut Admission,
    pub(in crate::event_loop) now: Now,
}

impl Intake<'_> {
    pub(super) fn is_clear(&self) -> bool {
        self.admission.is_clear(self.replica, self.log)
    }

    /// Has a write of a local client sequenced or forwarded. Returns the time at which that was done.
    pub(super) fn admit_write(&mut self, tree: &Tree, request: &WriteRequest<'_>, timing: HandOverTiming) -> Duration {
        let before = self.position();
        self.admission.use_headroom(request.body.len());
        self.replica.request(tree, self.log, self.now, request);

        let after = self.position();
        let done = self.exchange.host.uptime();
        timing.record(self.timeline, request, [before, after], done);
        done
    }

    fn position(&self) -> ReplicaPosition {
        ReplicaPosition { logged: self.log.last(), forwarded: self.replica.last_forwarded() }
    }

    /// Gives the replica a packet, such as a write that a learner has forwarded.
    pub(in crate::event_loop) fn receive(&mut self, tree: &Tree, link: LinkId, message: Message) {
        if message.kind == PacketKind::Request {
            self.admission.use_headroom(message.bytes().len());
        }
        self.replica.on_message(tree, self.log, self.now, link, message);
        for (number, zxid) in self.replica.take_proposed() {
            self.timeline.proposed(number, zxid, self.now.uptime);
        }
    }

    /// Takes the queued requests that write nothing, and as many waiting writes as [`Admission`] allows.
    /// `next_forwarded` takes the next packet that waits on a learner's link.
    pub(in crate::event_loop) fn admit_waiting(
        &mut self,
        next_forwarded: &mut dyn FnMut() -> Option<(LinkId, Message)>,
    ) {
        let exchange = self.exchange;
        let tree = exchange.tree.read();
        let mut at = exchange.host.uptime();

        let pop = |inbox: &Inbox, taken: &mut usize| {
            if *taken >= REQUESTS_PER_TURN {
                return None;
            }
            let batch = inbox.pop(&*exchange.host)?;
            *taken += batch.messages.len();
            Some(batch)
        };

        let mut session_requests = 0;
        while let Some(mut batch) = pop(&exchange.session_inbox, &mut session_requests) {
            for request in batch.messages {
                self.admit(&tree, request, &mut &[][..], &mut batch.prepared, at);
            }
        }

        let mut writes = 0;
        loop {
            self.admission.refill(|| pop(&exchange.inbox, &mut writes));
            if !self.admission.has_admissible_writes(self.replica, self.log) {
                break;
            }

            if !self.admission.is_learners_turn() {
                at = self.admit_next(&tree, at);
            } else if let Some((link, message)) = next_forwarded() {
                self.admission.admitted(bytes_of(&message), true);
                self.receive(&tree, link, message);
            } else {
                self.admission.has_deferred = false;
            }
        }
    }

    /// Admits the next request of the current batch. `now` is the time at which the request before it was done, and so
    /// is the result.
    fn admit_next(&mut self, tree: &Tree, now: Duration) -> Duration {
        let current = &mut self.admission.current;
        let request = current.messages.pop_front().expect("it is the learners' turn if the batch is empty");
        let bytes = std::mem::take(&mut current.bytes);
        let mut rest = &bytes[current.taken..];
        let mut prepared = std::mem::take(&mut current.prepared);
        let done = self.admit(tree, request, &mut rest, &mut prepared, now);

        let current = &mut self.admission.current;
        let taken = bytes.len() - rest.len() - current.taken;
        current.taken += taken;
        if !current.is_empty() {
            current.bytes = bytes;
            current.prepared = prepared;
        }
        self.admission.admitted(size_of::<ReplicaRequest>() + taken, false);
        done
    }

    /// Admits a queued request, which is at the front of `bytes` and of `prepared`.
    fn admit(
        &mut self,
        tree: &Tree,
        request: ReplicaRequest,
        bytes: &mut &[u8],
        prepared: &mut PreparedWrites,
        now: Duration,
    ) -> Duration {
        match request {
            ReplicaRequest::Write { conn, session, identities, xid, op, received_at, body, reads, shape, handed } => {
                let body = bytes.split_off(..body).expect("the batch holds the body of each write");
                let reads = bytes.split_off(..reads).expect("the batch holds the reads of each write");
                let prepared = shape.map(|shape| prepared.take(shape, body));
                let identities = &identities;
                let request = WriteRequest { conn, session, identities, xid, op, body, prepared, received_at, reads };
                return self.admit_write(tree, &request, handed.dequeued(now));
            }
            ReplicaRequest::Open { conn, timeout_ms } => {
                self.replica.open_session(tree, self.log, self.now, conn, timeout_ms)
            }
            ReplicaRequest::Renew(renewal) => self.replica.renew_session(self.now, renewal),
            ReplicaRequest::AwaitTxn(conn, seen) => self.replica.await_txn(tree, conn, seen),
            ReplicaRequest::ActiveSessions(report) => self.replica.on_active_sessions(&report, self.now.uptime),
        }
        now
    }
}
