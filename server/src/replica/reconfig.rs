//! The `reconfig` request, and the node `/zookeeper/config`, in which clients read the members.
//!
//! **Invariant**: while a member serves, the node has the newest configuration that its tree has caught up with.
//!
//! **Not here**: what may change and how it is committed ([`corral_zab`]), the files ([`crate::membership_store`]).

use super::clients::Ordered;
use super::{Now, Replica};
use crate::mutation::{self, Mutation};
use crate::requests::sequencer::TxnContext;
use corral_engine::Tree;
use corral_engine::txnlog::GroupCommit;
use corral_proto::{ErrorCode, Request, Txn, Zxid};
use corral_zab::{Configuration, Membership};
use std::sync::Arc;

/// The text in `/zookeeper/config`, if a reconfiguration has written it.
fn reconfigured(tree: &Tree) -> Option<&str> {
    let (text, modified) = tree.config();
    str::from_utf8(text).ok().filter(|text| Configuration::version_in(text) == Some(modified))
}

/// Adds to a stored membership the change that the restored `tree` has, if that was proposed in `epoch`, the epoch of the member's
/// history, or later. Apache's servers delete the file of a pending change when they start, so it may be in the log alone.
pub fn with_logged_change(stored: Membership, tree: &Tree, epoch: u32) -> Membership {
    let is_pending = |logged: &Configuration| {
        stored.version() > Zxid::ZERO
            && logged.version() > stored.latest().version()
            && logged.version().epoch() >= epoch
    };
    match reconfigured(tree).and_then(|text| Configuration::parse(text).ok()).filter(is_pending) {
        Some(logged) => stored.with_pending(Some(Arc::new(logged))),
        None => stored,
    }
}

impl Replica {
    /// Decides a `reconfig` request, and appends the resulting transaction to the log.
    pub(super) fn reconfigure(&mut self, tree: &Tree, log: &mut GroupCommit, now: Now, request: Ordered<'_>) {
        let Ordered { session, who, cxid, from, op, body, reads } = request;
        let checked = match Request::decode(op, body) {
            Ok(Request::Reconfig(request)) => self.peer.check_reconfig(&request).map_err(|refusal| {
                tracing::info!("a reconfiguration of session {session} is refused: {}", refusal.why);
                refusal.code
            }),
            _ => Err(ErrorCode::MarshallingError),
        };
        let mut accepted = None;
        self.append_txn(log, now, (session, cxid), (from, reads), |leading, zxid, append| {
            let next = checked.map(|next| next.with_version(zxid));
            let text = next.as_ref().map(Configuration::to_string).map_err(|code| *code);
            let context = TxnContext { zxid, time_ms: now.wall_ms, session, identities: who };
            let decided = text
                .as_deref()
                .map_err(|code| *code)
                .and_then(|text| leading.sequencer.reconfigure(tree, context, text));
            accepted = decided.and(next).ok();
            let txn = decided.unwrap_or_else(|code| Txn::Error(code.code()));
            append(txn, leading.sequencer.digest(tree, &txn));
        });
        if let Some(next) = accepted {
            self.step(now.uptime, |peer, out| peer.reconfigure(next, out));
        }
    }

    /// A leader's snapshot has arrived, and is about to replace the history.
    pub fn snapshot_arrived(&mut self, now: Now, tree: &Tree) {
        if let Some(text) = reconfigured(tree) {
            self.step(now.uptime, |peer, out| peer.snapshot_arrived(text.as_bytes(), out));
        }
    }

    /// Writes the committed configuration into the tree, unless its transaction is yet to be applied. A pending change that the tree
    /// has applied stays, because a learner that gets a snapshot of this tree must store that change first.
    pub(super) fn publish_members(&self, tree: &mut Tree) {
        let (options, committed) = (self.peer.options(), self.peer.published_configuration());
        let pending = self.peer.membership().pending().map(|pending| pending.version());
        match options.reconfig {
            _ if options.is_standalone => {}
            None => tree.set_config(&Configuration::clone(committed).without_secure_ports().to_string()),
            Some(_) if mutation::is_on(Mutation::TheConfigNodeIsNotPublished) => {}
            Some(_) if pending == Some(tree.config().1) => {}
            Some(_) if committed.version() <= tree.last_applied() => {
                tree.set_config_at(&committed.to_string(), committed.version())
            }
            Some(_) => {}
        }
    }
}
