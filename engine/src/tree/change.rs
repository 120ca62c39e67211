//! The changes that a transaction reports for watches, and for reads that take several steps.
//!
//! Most changes concern nobody. So the tree lends each one to its caller, which copies only those that it needs.

use super::child_list::Position;
use corral_proto::{EventType, SharedAcl, Zxid};
use std::sync::Arc;

/// A change that may trigger watches. It owns its data, so it can be used after the tree's lock is released.
#[derive(Clone, Debug)]
pub struct Change {
    /// The transaction that made the change.
    pub zxid: Zxid,
    /// What happened to the node. Each creation and deletion is followed by `NodeChildrenChanged` for the
    /// parent.
    pub kind: EventType,
    pub path: Box<str>,
    /// The access control list that decides who may be notified: that of the node, or that of the parent for a
    /// change of its children.
    pub acl: Arc<[u8]>,
    /// For a list of its siblings that is being made ([`child_list`](super::child_list)).
    pub position: Position,
}

/// A [`Change`] that borrows its data.
#[derive(Clone, Copy, Debug)]
pub struct ChangeRef<'a> {
    pub zxid: Zxid,
    pub kind: EventType,
    pub path: &'a str,
    pub acl: &'a SharedAcl,
    pub position: Position,
}

/// A function that gets the changes of transactions, in order.
pub type OnChange<'a> = dyn FnMut(ChangeRef<'_>) + 'a;

impl From<ChangeRef<'_>> for Change {
    fn from(ChangeRef { zxid, kind, path, acl, position }: ChangeRef<'_>) -> Change {
        Change { zxid, kind, path: path.into(), acl: acl.encoded().clone(), position }
    }
}
