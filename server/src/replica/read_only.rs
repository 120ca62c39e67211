//! Read-only service: a member without a quorum serves reads from its last tree (`readonlymode.enabled`).
//!
//! The service begins when the member has been without a quorum for some time, and ends when a synchronization
//! begins. An election does not end it, because the winner may never get a quorum. It is for clients that accept a
//! read-only server. They get sessions that only this member knows, and that end with the service. Writes and `sync`
//! are refused, and nothing is logged.
//!
//! **Invariants**: the tree does not change during the service. All connections are closed at the beginning and
//! at the end. The packet that begins a synchronization waits until the workers have been told of the end. So no
//! session sees the tree go back (R2).
//!
//! A tree that is known to be wrong or incomplete is not served. But a restart forgets whether the end of the log was
//! committed.
//!
//! **Not here**: handshakes and reads ([`crate::clients::worker`]).

use super::Replica;
use crate::mutation::{self, Mutation};
use crate::requests::WriteRequest;
use crate::requests::session::Sessions;
use corral_engine::Tree;
use corral_proto::peer::PacketKind;
use corral_proto::{ErrorCode, OpCode, Zxid};
use corral_zab::LinkId;
use std::time::Duration;

/// The state of the read-only service.
pub(super) enum ReadOnly {
    /// It does not begin: it is not enabled, or clients must not see this tree.
    Off,
    /// It begins at this time, unless a synchronization begins before.
    From(Duration),
    /// It has begun. Its clients have local sessions.
    On,
    /// A synchronization has ended it. It begins again if that fails.
    Ended,
    /// A synchronization has begun first. If that fails, it begins at this time.
    Postponed(Duration),
}

impl Replica {
    /// This member has no quorum from now on. Its tree is the one that it has served or restored.
    pub(super) fn plan_read_only(&mut self, now: Duration) {
        let has_history = self.epochs().current > 0 || self.epochs().last > Zxid::ZERO;
        let may_serve = has_history && !self.peer.is_lost() && !self.peer.has_diverged();
        self.read_only = match self.options.read_only_after {
            Some(after) if may_serve => ReadOnly::From(now + after),
            _ => ReadOnly::Off,
        };
    }

    /// The tree may hold parts of transactions that are yet to come. Clients see it when this member has served it.
    pub fn withhold_tree(&mut self) {
        self.read_only = ReadOnly::Off;
    }

    /// The time at which the service begins. `None` if this member is synchronizing or serves, or if it does not begin.
    pub(super) fn read_only_from(&self) -> Option<Duration> {
        match self.read_only {
            ReadOnly::From(at) if !self.peer.serves() => Some(at),
            _ => None,
        }
    }

    /// Begins the service if it is time.
    pub(super) fn begin_read_only(&mut self, now: Duration) {
        if self.read_only_from().is_some_and(|at| at <= now) {
            tracing::warn!("there is no quorum: only clients that accept a read-only server are served");
            self.read_only = ReadOnly::On;
            self.outbox.close_all(true);
            self.publish_features();
        }
    }

    /// Ends the service if this packet, which is the next one on `link`, begins a synchronization.
    pub fn prepare_for_packet(&mut self, link: LinkId, kind: PacketKind, data: &[u8]) {
        if self.peer.begins_synchronization(link, kind, data) {
            self.end_read_only();
        }
    }

    /// Returns true if the workers have yet to be told that the service has ended.
    pub fn is_ending_read_only(&self) -> bool {
        matches!(self.read_only, ReadOnly::Ended) && self.outbox.has_close_all()
    }

    /// Ends the service, because the tree is about to change.
    pub(super) fn end_read_only(&mut self) {
        match self.read_only {
            ReadOnly::From(at) => self.read_only = ReadOnly::Postponed(at),
            ReadOnly::On => {
                self.read_only = ReadOnly::Ended;
                self.local_sessions = Sessions::new(self.tick_time());
                if !mutation::is_on(Mutation::ReadOnlySessionsStay) {
                    self.outbox.close_all(false);
                }
            }
            ReadOnly::Off | ReadOnly::Ended | ReadOnly::Postponed(_) => {}
        }
    }

    /// This member has left its role before it has served.
    pub(super) fn resume_read_only(&mut self, now: Duration) {
        match self.read_only {
            ReadOnly::Ended => self.read_only = ReadOnly::From(now),
            ReadOnly::Postponed(at) => self.read_only = ReadOnly::From(at),
            ReadOnly::Off | ReadOnly::From(_) | ReadOnly::On => {}
        }
    }

    /// Returns true if this member serves read-only clients.
    pub fn is_read_only(&self) -> bool {
        matches!(self.read_only, ReadOnly::On)
    }

    /// Refuses a write or a `sync` of a read-only client, or closes its session.
    pub(super) fn answer_read_only(&mut self, tree: &Tree, request: &WriteRequest<'_>) {
        if self.is_read_only() && self.local_sessions.is_owned_by(request.conn, request.session) {
            let error = if request.op == OpCode::CloseSession { 0 } else { ErrorCode::NotReadOnly.code() };
            self.answer_locally(tree, request, error);
        }
    }
}
