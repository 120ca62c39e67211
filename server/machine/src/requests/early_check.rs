//! The access check that a member of an ensemble makes before a write goes to the leader (`enableEagerACLCheck`,
//! Apache's `authWriteRequest`). It keeps requests from the leader that would fail there.
//!
//! The check uses the tree of this member, which may be behind. A write that passes it is checked again by the
//! leader. Everything that this module cannot decide passes, for example a write to a missing node.
//!
//! **Not here**: the rules of access ([`super::acl`]), all other checks of a write ([`super::sequencer`]).

use super::authorizer::Authorizer;
use super::identity::Identities;
use super::prepared::{Action, PreparedWrite, Shape};
use super::sequencer::ACL_GROWTH_MAX;
use corral_engine::Tree;
use corral_engine::tree::BUILT_IN;
use corral_proto::acl::perms;
use corral_proto::{ErrorCode, OpCode};

/// The error with which a write is refused. `None` if the leader must decide.
pub fn early_refusal(
    access: &Authorizer,
    who: &Identities,
    tree: &Tree,
    write: PreparedWrite<'_>,
) -> Option<ErrorCode> {
    if write.shape != Shape::Single {
        return None;
    }

    let operation = write.operation(tree, 0);
    let parent = if BUILT_IN.contains(&operation.node.path) { None } else { operation.parent };
    let (node, wanted, acl) = match operation.action {
        Action::Create(options) if matches!(options.op, OpCode::Create | OpCode::Create2) => {
            (parent?, perms::CREATE, Some(operation.acl()))
        }
        Action::Delete { .. } => (parent?, perms::DELETE, None),
        Action::SetData { .. } => (operation.node, perms::WRITE, None),
        Action::SetAcl { .. } => (operation.node, perms::ADMIN, Some(operation.acl())),
        _ => return None,
    };

    if acl.is_some_and(|acl| access.normalize(who, acl, ACL_GROWTH_MAX).is_err()) {
        return Some(ErrorCode::InvalidAcl);
    }

    let id = tree.find(node.path)?;
    access.check(who, tree.acl(id), wanted).err()
}
