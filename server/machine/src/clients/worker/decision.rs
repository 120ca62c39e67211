//! Decides what happens to a request: whether it waits, is refused, goes to the replica, or is executed on this core.
//!
//! [`Situation::decide`] runs right before a request is sent or executed, whether it is new or was queued, and with or
//! without the tree's lock. A new admission check belongs in [`Situation::check`], which also sees the reads that
//! travel with a write. It may run several times for one request, so it must have no side effect.
//!
//! **Invariants**: a request is executed or refused only if no earlier request of its connection is unanswered; a write
//! is decoded only once nothing else keeps it from being sent.
//!
//! **Not here**: carrying out a decision ([`super::dispatch`]).

use super::conn::{Conn, RequestKind};
use super::extended_writes::ExtendedWrite;
use super::incoming::Incoming;
use super::piggyback::{has_small_reply, watch_flag};
use super::{Port, WorkerOptions};
use crate::requests::authorizer::Authorizer;
use crate::requests::early_check::early_refusal;
use crate::requests::prepared::{DecodeOutcome, PreparedWrites, Shape};
use corral_engine::Tree;
use corral_engine::mutation::{self, Mutation};
use corral_proto::keeper::Features;
use corral_proto::{ErrorCode, JuteError, OpCode};
use std::time::Duration;

pub(super) enum Decision {
    /// It waits for earlier requests of its connection or for the end of a hold, or the decision needs the tree.
    Wait,
    /// It is malformed, and is rejected when its turn comes.
    WaitToFail,
    /// It waits until the replica has capacity.
    WaitForCapacity,
    Reject(Rejection),
    Send(DecodedWrite),
    /// This core answers it.
    Execute,
}

pub(super) enum Rejection {
    Unauthenticated,
    /// It has waited longer than `throttled_op_wait_time`.
    Throttled,
    /// An Apache leader would leave such a write without a reply.
    Malformed,
    TooManyWatches,
    /// It exceeds `jute.maxbuffer`, but not the size that was advertised to a client of ClickHouse Keeper.
    TooLarge,
    /// The early ACL check has failed.
    Denied(ErrorCode),
}

/// A request for the replica that has passed all checks.
pub(super) struct DecodedWrite {
    pub(super) kind: RequestKind,
    pub(super) shape: Option<Shape>,
    pub(super) extended: Option<ExtendedWrite>,
}

/// A request, and everything on which the decision about it depends.
pub(super) struct Situation<'a, P> {
    pub(super) request: Incoming<'a>,
    /// The number of unanswered requests before it.
    pub(super) index: usize,
    pub(super) since: Duration,
    pub(super) now: Duration,
    pub(super) conn: &'a Conn,
    pub(super) options: &'a WorkerOptions,
    pub(super) access: &'a Authorizer,
    pub(super) offered: Features,
    /// The member is between two leaders.
    pub(super) is_holding: bool,
    /// The client gets no further watches.
    pub(super) refuses_watches: bool,
    /// The largest reply to a read that may travel with a write, in bytes.
    pub(super) piggybacked_max: usize,
    /// `None` unless this core holds the tree's lock.
    pub(super) tree: Option<&'a Tree>,
    pub(super) port: &'a P,
}

impl<P: Port> Situation<'_, P> {
    /// Decides about the request. The operations of a write that is to be sent are left in `decoded`.
    #[inline(always)]
    pub(super) fn decide(&self, decoded: &mut PreparedWrites) -> Decision {
        let Situation { request, index, conn, tree, .. } = *self;
        if self.is_holding && !(request.op == Some(OpCode::Ping) && mutation::is_on(Mutation::HeldPingsAreAnswered)) {
            return Decision::Wait;
        }
        // Such a connection is read only to renew its lease.
        if conn.has_unread_replies() {
            return Decision::Wait;
        }

        let kind = RequestKind::for_replica(request);
        let is_first = index == 0 || (mutation::is_on(Mutation::ReadsOvertakeWrites) && kind.is_none());
        let is_admitted = |tree: &Tree, read: Incoming<'_>| {
            read.op.is_some_and(|op| has_small_reply(tree, op, read.body(), self.piggybacked_max))
                && self.check(read).is_ok()
        };
        if !is_first && !kind.is_some_and(|kind| conn.may_pass(tree, index, kind, is_admitted)) {
            return Decision::Wait;
        }

        let decision = self.check(request).and_then(|()| match kind {
            Some(kind) => self.decide_write(kind, decoded),
            None => Ok(Decision::Execute),
        });
        match decision {
            Ok(decision) => decision,
            Err(rejection) if is_first => Decision::Reject(rejection),
            Err(Rejection::Malformed) => Decision::WaitToFail,
            // Replies leave in request order. The check is repeated, because an earlier write may change its result.
            Err(_) => Decision::Wait,
        }
    }

    /// The admission checks of all requests, in the order that determines the error.
    #[inline(always)]
    fn check(&self, request: Incoming<'_>) -> Result<(), Rejection> {
        let is_login = matches!(request.op, Some(OpCode::Auth | OpCode::Sasl));
        if !is_login && !self.options.access.is_authenticated(&self.conn.identities) {
            return Err(Rejection::Unauthenticated);
        }

        if request.frame.len() > self.options.request_bytes_max && request.op != Some(OpCode::MultiRead) {
            return Err(Rejection::TooLarge);
        }

        let is_late = self.options.throttled_after.is_some_and(|limit| self.now.saturating_sub(self.since) > limit);
        // Clients do not repeat a setWatches that has failed, so they would lose their watches.
        let is_restoration = matches!(request.op, Some(OpCode::SetWatches | OpCode::SetWatches2));
        let is_exempt =
            is_login || is_restoration || matches!(request.op, None | Some(OpCode::Ping | OpCode::CloseSession));
        if is_late && self.index == 0 && !is_exempt {
            return Err(Rejection::Throttled);
        }

        let sets_watch = |op| op == OpCode::AddWatch || watch_flag(op, request.body()) == Some(true);
        if self.refuses_watches && request.op.is_some_and(sets_watch) {
            return Err(Rejection::TooManyWatches);
        }
        Ok(())
    }

    /// The rest of the decision about a request for the replica.
    #[inline(always)]
    fn decide_write(&self, kind: RequestKind, decoded: &mut PreparedWrites) -> Result<Decision, Rejection> {
        let Situation { request, conn, options, tree, .. } = *self;
        if !self.port.has_capacity() {
            return Ok(Decision::WaitForCapacity);
        }
        if options.access.checks_early && tree.is_none() {
            return Ok(Decision::Wait);
        }

        let bytes_max = match request.op {
            // A learner forwards the encoded body, so it only validates that.
            _ if !self.port.sequences() && !options.access.checks_early => 0,
            Some(OpCode::Multi) => options.bounds.request_batch,
            _ => usize::MAX,
        };
        let write = decode(request, kind, self.offered, bytes_max, decoded)?;
        if options.access.checks_early
            && let Some((tree, shape)) = tree.zip(write.shape)
            && let Some(error) =
                early_refusal(self.access, &conn.identities, tree, decoded.sole_request(shape, request.body()))
        {
            return Err(Rejection::Denied(error));
        }
        Ok(Decision::Send(write))
    }
}

/// Decodes a write into at most `bytes_max` of memory. An operation of ClickHouse Keeper is first wrapped in a multi.
fn decode(
    request: Incoming<'_>,
    kind: RequestKind,
    offered: Features,
    bytes_max: usize,
    decoded: &mut PreparedWrites,
) -> Result<DecodedWrite, Rejection> {
    let op = request.op.expect("the replica gets only operations that exist");
    let wrapped = request.keeper_op().map(|_| ExtendedWrite::new(request));
    let body = wrapped.as_ref().map_or(request.body(), |write| &write.multi);

    decoded.clear();
    let DecodeOutcome { shape, extensions, error } = decoded.decode(op, body, bytes_max);
    let is_valid = match error {
        None => wrapped.is_some() || offered.contains(extensions),
        // A create or delete without a path becomes a transaction, as with Apache.
        Some(JuteError::Null(_)) => matches!(op, OpCode::Create | OpCode::Create2 | OpCode::Delete),
        Some(_) => false,
    };
    if !is_valid {
        return Err(Rejection::Malformed);
    }

    let extended = wrapped.or_else(|| (extensions != Features::NONE).then(|| ExtendedWrite::new(request)));
    let kind = if extended.is_some() { RequestKind::ExtendedWrite } else { kind };
    Ok(DecodedWrite { kind, shape, extended })
}
