//! Validates `reconfig` requests, and maintains the node `/zookeeper/config`, in which clients read the members.
//!
//! **Invariant**: while a member serves, the node has the newest configuration that its tree has caught up with.
//!
//! **Not here**: what may change and how it is committed ([`corral_zab`]), the files
//! (`corral_server::membership_store`).

use corral_engine::Tree;
use corral_engine::mutation::{self, Mutation};
use corral_proto::{ErrorCode, OpCode, Request, SessionId, Zxid};
use corral_zab::{Configuration, Membership, ZabPeer};
use std::sync::Arc;

/// The text in `/zookeeper/config`, if a reconfiguration has written it.
pub(super) fn reconfigured(tree: &Tree) -> Option<&str> {
    let (text, modified) = tree.config();
    str::from_utf8(text).ok().filter(|text| Configuration::version_in(text) == Some(modified))
}

/// Adds to a stored membership the change that the restored `tree` has, if that was proposed in `epoch`, the epoch of
/// the member's history, or later. Apache's servers delete the file of a pending change when they start, so it may be
/// in the log alone.
pub fn with_logged_change(stored: Membership, tree: &Tree, epoch: u32) -> Membership {
    let Some(text) = reconfigured(tree) else { return stored };
    let Ok(logged) = Configuration::parse(text) else { return stored };

    let version = logged.version();
    let is_pending = stored.version() > Zxid::ZERO && version > stored.latest().version() && version.epoch() >= epoch;
    if is_pending { stored.with_pending(Some(Arc::new(logged))) } else { stored }
}

/// Returns the configuration that a `reconfig` request leads to, if the protocol allows that change.
pub(super) fn check_reconfig(zab: &ZabPeer, session: SessionId, body: &[u8]) -> Result<Configuration, ErrorCode> {
    let Ok(Request::Reconfig(request)) = Request::decode(OpCode::Reconfig, body) else {
        return Err(ErrorCode::MarshallingError);
    };

    match zab.check_reconfig(&request) {
        Ok(next) => Ok(next),
        Err(refusal) => {
            tracing::info!("a reconfiguration of session {session} is refused: {}", refusal.why);
            Err(refusal.code)
        }
    }
}

/// Writes the committed configuration into the tree, unless its transaction is yet to be applied. A pending change
/// that the tree has applied stays, because a learner that gets a snapshot of this tree must store that change
/// first.
pub(super) fn publish_members(zab: &ZabPeer, tree: &mut Tree) {
    let options = zab.options();
    if options.is_standalone {
        return;
    }

    let committed = zab.published_configuration();
    if options.reconfig.is_none() {
        let published = Configuration::clone(committed).without_secure_ports();
        return tree.set_config(&published.to_string());
    }
    if mutation::is_on(Mutation::TheConfigNodeIsNotPublished) {
        return;
    }

    let (_, version_in_tree) = tree.config();
    let pending = zab.membership().pending().map(|pending| pending.version());
    if pending != Some(version_in_tree) && committed.version() <= tree.last_applied() {
        tree.set_config_at(&committed.to_string(), committed.version());
    }
}
