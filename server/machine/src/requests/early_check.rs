//! The access check that a member of an ensemble makes before a write goes to the leader (`enableEagerACLCheck`,
//! Apache's `authWriteRequest`). It keeps requests from the leader that would fail there.
//!
//! The check uses the tree of this member, which may be behind. A write that passes it is checked again by the
//! leader. Everything that this module cannot decide passes, for example a write to a missing node.
//!
//! **Not here**: the rules of access ([`super::acl`]), all other checks of a write ([`super::sequencer`]).

use super::acl::AccessOptions;
use super::identity::Identities;
use super::sequencer::ACL_GROWTH_MAX;
use corral_engine::Tree;
use corral_engine::tree::{BUILT_IN, path};
use corral_proto::acl::perms;
use corral_proto::{ErrorCode, OpCode, Request};

/// The error with which a write is refused. `None` if the leader must decide.
pub fn early_refusal(
    access: &AccessOptions,
    who: &Identities,
    tree: &Tree,
    op: OpCode,
    body: &[u8],
) -> Option<ErrorCode> {
    let (path, wanted, acl) = match Request::decode(op, body).ok()? {
        Request::Create(request) | Request::Create2(request) => {
            (parent(request.path)?, perms::CREATE, Some(request.acl))
        }
        Request::Delete(request) => (parent(request.path)?, perms::DELETE, None),
        Request::SetData(request) => (request.path, perms::WRITE, None),
        Request::SetAcl(request) => (request.path, perms::ADMIN, Some(request.acl)),
        _ => return None,
    };

    if acl.is_some_and(|acl| access.normalize_acl(who, acl, ACL_GROWTH_MAX).is_err()) {
        return Some(ErrorCode::InvalidAcl);
    }

    let id = tree.find(path)?;
    access.check(who, tree.acl(id), wanted).err()
}

/// The parent whose ACL decides whether `child` may be created or deleted. `None` if the leader must decide.
fn parent(child: &str) -> Option<&str> {
    if BUILT_IN.contains(&child) || child.contains('\0') {
        return None;
    }
    path::split(child).map(|(parent, _)| parent)
}
