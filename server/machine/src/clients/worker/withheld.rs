//! The events of restored watches that wait for their client to log in.
//!
//! Some libraries send setWatches on a new connection before their credentials. An event for a node that the client may
//! not read yet is then withheld with the node's ACL, and is checked again whenever the connection gains an identity.
//! The client gets what it would have got if it had logged in first.
//!
//! **Invariants**: an event is sent only to identities that could read its node when it happened (CVE-2026-59739); what
//! is withheld, or lost at the bound, has no effect that the client could observe.

use super::queue::ByteQueue;
use crate::budget::{Budget, BudgetState};
use corral_proto::{AclList, EventType, Jute, OpCode, ReplyHeader, SharedAcl, WatcherEvent, Xid, Zxid};
use std::sync::Arc;

#[derive(Debug)]
struct Event {
    kind: EventType,
    path: Box<str>,
    acl: SharedAcl,
    /// What it is charged to the budget.
    bytes: usize,
}

/// The withheld events of one connection.
#[derive(Debug)]
pub(super) struct WithheldEvents {
    events: Vec<Event>,
    budget: Budget,
    is_restoring: bool,
}

impl WithheldEvents {
    pub(super) fn new(bytes_max: usize) -> WithheldEvents {
        WithheldEvents { events: Vec::new(), budget: Budget::new(bytes_max), is_restoring: false }
    }

    /// Returns true if the client has restored its watches, and has only logged in or pinged since. A watch that fires
    /// in that time may be ahead of its login, too.
    pub(super) fn is_restoring(&self) -> bool {
        self.is_restoring
    }

    #[inline]
    pub(super) fn on_answer(&mut self, op: OpCode) {
        match op {
            OpCode::SetWatches | OpCode::SetWatches2 => self.is_restoring = true,
            OpCode::Auth | OpCode::Sasl | OpCode::Ping => {}
            _ => self.is_restoring = false,
        }
    }

    /// Withholds an event. Returns false if it is lost, because the bound is reached.
    pub(super) fn push(&mut self, kind: EventType, path: &str, acl: &SharedAcl) -> bool {
        if self.budget.is_full() {
            return false;
        }

        // Events with the same ACL are released together, so the first of them is charged for it.
        let shares_acl = self.events.last().is_some_and(|last| Arc::ptr_eq(last.acl.encoded(), acl.encoded()));
        let acl_bytes = if shares_acl { 0 } else { acl.encoded().len() };
        let bytes = 2 * size_of::<Event>() + path.len() + acl_bytes;

        self.budget.hold(bytes);
        self.events.push(Event { kind, path: path.into(), acl: acl.clone(), bytes });
        true
    }

    /// Appends the events to `out` whose ACLs the client `may_read` now.
    pub(super) fn release(&mut self, may_read: impl Fn(AclList<'_>) -> bool, out: &mut ByteQueue) {
        for event in self.events.extract_if(.., |event| may_read(event.acl.list())) {
            self.budget.release(event.bytes);
            put_missed_event(out, event.kind, &event.path);
        }
        self.events.shrink_to_fit();
    }

    pub(super) fn held(&self) -> BudgetState {
        self.budget.of("withheld_events")
    }
}

/// Appends an event for an earlier change. It has no zxid, because the client may have seen a later one.
pub(super) fn put_missed_event(out: &mut ByteQueue, kind: EventType, path: &str) {
    out.put_frame(|out| {
        ReplyHeader { xid: Xid::NOTIFICATION, zxid: Zxid(-1), error: 0 }.encode(out);
        WatcherEvent { kind, path }.encode(out);
    });
}
