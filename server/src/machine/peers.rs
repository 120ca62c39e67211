//! The other members of the ensemble, from the view of `core-0`: the links to them, and the epochs promised
//! to them.
//!
//! **Not here**: the messages on the links ([`super::actions`]).

use super::links::{FlushProgress, Links};
use crate::replica::{Now, Replica};
use crate::transfer::{SnapshotDecoder, TreeSample};
use corral_engine::history::epochs::Epochs;
use corral_engine::snapshot::received::ReceivedSnapshot;
use corral_engine::tree::summary::WriteSummary;
use corral_zab::LinkId;
use std::io::{Read, Write};

/// A snapshot that is being received. Meanwhile the member has no tree of its own in memory.
pub(super) struct Arrival {
    pub(super) link: LinkId,
    pub(super) decoder: SnapshotDecoder,
    pub(super) file: ReceivedSnapshot,
    /// What is left of the tree that the snapshot replaces, if this member has no cluster id.
    pub(super) replaced: Option<TreeSample>,
    /// The summary of that tree, if it is the data of a standalone server.
    pub(super) standalone: Option<WriteSummary>,
}

/// The links to other members, and the state that belongs to them.
pub(super) struct Peers<S> {
    pub(super) links: Links<S>,
    pub(super) epochs: Epochs,
    pub(super) arrival: Option<Arrival>,
    /// A learner may have connected and must be accepted.
    pub(super) is_accept_ready: bool,
    /// How many reports of foreign servers this member has reacted to.
    pub(super) foreign_servers: u64,
}

impl<S: Read + Write> Peers<S> {
    pub(super) fn new(links: Links<S>, epochs: Epochs) -> Peers<S> {
        Peers { links, epochs, arrival: None, is_accept_ready: false, foreign_servers: 0 }
    }

    /// Flushes a link. The replica counts it as a sign of life if the other side takes any bytes, and continues when a
    /// stream was sent.
    pub(super) fn flush(&mut self, replica: &mut Replica, now: Now, link: LinkId) {
        match self.links.flush(link) {
            FlushProgress::Nothing => {}
            FlushProgress::Some => replica.on_zab_event(now.uptime, |peer, _| peer.sent(now.uptime, link, None)),
            FlushProgress::All(bytes) => {
                replica.on_zab_event(now.uptime, |peer, _| peer.sent(now.uptime, link, Some(bytes)))
            }
        }
        if self.links.has_streamed(link) {
            replica.on_zab_event(now.uptime, |peer, _| {
                peer.allow_for_storing(now.uptime, link, self.links.sent_bytes(link))
            });
            replica.on_zab_event(now.uptime, |peer, out| peer.streamed(now.uptime, link, out));
        }
    }
}
