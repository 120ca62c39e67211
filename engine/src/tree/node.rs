//! One znode, in little memory: with a name of 10 bytes and data of 100, it takes about 190 bytes in all.
//!
//! [`Node`] has the fields that every node needs, in one cache line. [`RareFields`] has the fields that few nodes need:
//! children, an owner, a changed access control list. A node gets its [`RareFields`] with the first of these and keeps
//! them until it is deleted. Name and data lie together in the [heap](super::heap). A [`NodeId`] has 32 bits.

use super::acl::AclId;
use super::heap::StringRef;
use crate::slots::Slots;
use corral_proto::{AclList, SessionId, StatPersisted, Zxid};
use std::num::NonZeroU32;

/// Number of a node in its tree. It is reused after the node is deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodeId(pub(super) u32);

impl NodeId {
    pub const ROOT: NodeId = NodeId(0);
    pub(super) const NONE: NodeId = NodeId(u32::MAX);
}

/// A node without its path: the part that a snapshot stores, and from which a node is created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeImage<'a> {
    /// Data of the node, `None` if null.
    pub data: Option<&'a [u8]>,
    pub acl: AclList<'a>,
    pub stat: StatPersisted,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Node {
    /// The rare fields of the parent, which have its path. [`RareId::NONE`] for the root.
    pub(super) parent: RareId,
    /// The next older and the next newer sibling.
    pub(super) next_sibling: NodeId,
    pub(super) prev_sibling: NodeId,
    pub(super) extra: PackedExtra,
    pub(super) czxid: Zxid,
    pub(super) mzxid: Zxid,
    pub(super) ctime: i64,
    pub(super) mtime: i64,
    pub(super) version: i32,
    /// The node's part of the tree's digest.
    pub(super) number: u32,
    /// The name, then the data.
    pub(super) stored: StringRef,
}

const _: () = assert!(Slots::<Node>::SLOT_BYTES == 64 && Slots::<RareFields>::SLOT_BYTES == 64);

/// A node has either only an access control list, or rare fields, which include that list.
#[derive(Clone, Copy, Debug)]
pub(super) enum Extra {
    Acl(AclId),
    Rare(RareId),
}

/// An [`Extra`] in four bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct PackedExtra(NonZeroU32);

impl PackedExtra {
    const IS_RARE: NonZeroU32 = NonZeroU32::new(1 << 31).expect("one bit is set");

    pub(super) fn new(extra: Extra) -> PackedExtra {
        let (number, packed) = match extra {
            Extra::Acl(AclId(number)) => (number.get(), number),
            Extra::Rare(RareId(number)) => (number, PackedExtra::IS_RARE | number),
        };
        assert!(number < PackedExtra::IS_RARE.get(), "a tree has fewer than 2^31 lists, and nodes with rare fields");
        PackedExtra(packed)
    }

    /// The index of the rare fields, or [`RareId::NONE`].
    pub(super) fn rare(self) -> RareId {
        if let Extra::Rare(rare) = self.unpack() { rare } else { RareId::NONE }
    }

    pub(super) fn unpack(self) -> Extra {
        match self.0.get().checked_sub(PackedExtra::IS_RARE.get()) {
            Some(number) => Extra::Rare(RareId(number)),
            None => Extra::Acl(AclId(self.0)),
        }
    }
}

/// Index of a node's [`RareFields`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RareId(pub(super) u32);

impl RareId {
    pub(super) const NONE: RareId = RareId(u32::MAX);
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RareFields {
    /// The node that has these fields.
    pub(super) node: NodeId,
    /// A copy of [`Node::parent`], so that a walk up to the root touches no nodes.
    pub(super) parent: RareId,
    pub(super) acl: AclId,
    /// What the paths of the children begin with: the node's path and a slash. `None` until there is a child.
    pub(super) prefix: Option<StringRef>,
    /// The newest and the oldest child.
    pub(super) first_child: NodeId,
    pub(super) last_child: NodeId,
    pub(super) num_children: i32,
    /// Number of nodes below this one, at any depth.
    pub(super) below: u32,
    /// Number of children ever created. Sequential names use this counter, and the cversion that clients see is
    /// derived from it.
    pub(super) created: i32,
    pub(super) aversion: i32,
    pub(super) pzxid: Zxid,
    pub(super) owner: SessionId,
    /// The node is known only because a fuzzy image held a child of it. The replay creates or deletes the real
    /// node.
    pub(super) placeholder: bool,
}

impl RareFields {
    /// Returns true if a new node with this stat needs no rare fields.
    pub(super) fn are_implied_by(stat: &StatPersisted) -> bool {
        stat.created == 0 && stat.aversion == 0 && stat.pzxid == stat.czxid && stat.owner == SessionId::NONE
    }

    /// The values for a node that has only an access control list.
    pub(super) fn implied(id: NodeId, node: &Node, acl: AclId) -> RareFields {
        RareFields {
            node: id,
            parent: node.parent,
            acl,
            prefix: None,
            first_child: NodeId::NONE,
            last_child: NodeId::NONE,
            num_children: 0,
            below: 0,
            created: 0,
            aversion: 0,
            pzxid: node.czxid,
            owner: SessionId::NONE,
            placeholder: false,
        }
    }
}
