//! The other members of the ensemble, from the view of `core-0`: the links to them, and their votes.
//!
//! **Not here**: the actions that use the links ([`super::driver`]).

pub(super) mod deferred;
mod fallbacks;
pub(super) mod flow;
pub(super) mod links;
pub(super) mod notices;
mod recent_latency;
pub(super) mod send_queue;
mod unreached;
mod vote_addresses;
pub(super) mod votes;

use super::{PeerEvent, TurnError};
use crate::coverage::Probe;
use crate::replica::{Now, Replica};
use crate::streaming::TreeSample;
use crate::tree_transfer::TreeReceiver;
use corral_engine::mutation::{self, Mutation};
use corral_engine::tree::summary::WriteSummary;
use corral_proto::peer::Notification;
use corral_zab::LinkId;
use corral_zab::message::Message;
use crossbeam::channel::{Sender, bounded};
use flow::FlowLimits;
use links::{FlushProgress, Links, Watch};
use send_queue::StreamChunk;
use std::io::{Read, Write};
use std::sync::{Arc, Weak};
use std::time::Duration;

const QUEUED_CHUNKS_MAX: usize = 4;

/// How often a paused arrival checks whether the queue of its file has space again.
const QUEUE_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// A snapshot that is being received. Meanwhile the member has no tree of its own in memory.
pub(super) struct Arrival {
    pub(super) link: LinkId,
    pub(super) snapshot: TreeReceiver,
    /// What is left of the tree that the snapshot replaces, if this member has no cluster id.
    pub(super) replaced: Option<TreeSample>,
    /// The summary of that tree, if it is the data of a standalone server.
    pub(super) standalone: Option<WriteSummary>,
    /// Since when the link is not read, because the queue of its file is full.
    pub(super) paused_since: Option<Duration>,
}

impl Arrival {
    /// Pauses the link while the queue of the file is full, so that a disk that is slower than the network sets the
    /// pace. After `pause_max` the file is given up instead, because the leader would soon drop this member.
    pub(super) fn apply_backpressure(&mut self, now: Duration, pause_max: Duration) {
        if !Probe::SnapshotQueuePausesLink.hit_if(self.snapshot.file.is_queue_full()) {
            self.paused_since = None;
            return;
        }

        let paused = now.saturating_sub(*self.paused_since.get_or_insert(now));
        if Probe::ReceivedFileGivenUp.hit_if(paused >= pause_max) {
            tracing::warn!(
                "the snapshot disk has stalled for {} ms; the leader's snapshot is written again when all of it has \
                 arrived",
                paused.as_millis()
            );
            self.snapshot.file.give_up();
            self.paused_since = None;
        }
    }
}

/// The links to other members, and the state that belongs to them.
pub(super) struct Peers<S> {
    pub(super) links: Links<S>,
    pub(super) flow_limits: FlowLimits,
    pub(super) arrival: Option<Arrival>,
    /// A learner may have connected and must be accepted.
    pub(super) is_accept_ready: bool,
    /// How many reports of foreign servers this member has reacted to.
    pub(super) foreign_servers: u64,
    /// How often a learner was sent transactions, and how often a snapshot.
    pub(super) diff_syncs: u64,
    pub(super) snapshot_syncs: u64,
}

impl<S: Read + Write> Peers<S> {
    pub(super) fn new(links: Links<S>, flow_limits: FlowLimits) -> Peers<S> {
        Peers {
            links,
            flow_limits,

            arrival: None,
            is_accept_ready: false,
            foreign_servers: 0,
            diff_syncs: 0,
            snapshot_syncs: 0,
        }
    }

    /// Returns true while the disk holds up a snapshot that arrives.
    pub(super) fn is_arrival_paused(&self) -> bool {
        self.arrival.as_ref().is_some_and(|arrival| arrival.paused_since.is_some())
    }

    /// When the turn after the one at `last_turn` is due, if no event comes first.
    pub(super) fn deadline(&self, last_turn: Duration) -> Option<Duration> {
        self.is_arrival_paused().then_some(last_turn + QUEUE_POLL_INTERVAL)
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

    /// Passes an event to the replica. `watch` registers a dialled connection.
    pub(super) fn on_event(&mut self, replica: &mut Replica, now: Now, event: PeerEvent<S>, watch: Watch<'_, S>) {
        match event {
            PeerEvent::Vote((from, address), vote, config, annex) => {
                let vote = Notification { config: config.as_deref(), ..vote };
                replica.on_zab_event(now.uptime, |zab, out| {
                    zab.on_notification(now.uptime, from, address, &vote, &annex, out)
                });
            }
            PeerEvent::Duplicate(id, incumbent, rival) => {
                replica.on_zab_event(now.uptime, |peer, out| {
                    peer.found_duplicate(now.uptime, id, [incumbent, rival], out)
                });
            }
            PeerEvent::Recovered(from, news) => {
                replica.on_zab_event(now.uptime, |peer, out| peer.on_retirement(now.uptime, from, news, out));
            }
            PeerEvent::Gone(member) => replica.on_zab_event(now.uptime, |peer, _| peer.has_gone(now.uptime, member)),
            PeerEvent::Dialed(leader, connection) => {
                let link = connection.and_then(|(stream, remote)| self.links.dialed(stream, remote, watch).ok());
                replica.dialed(now.uptime, leader, link);
            }
        }
    }

    /// Prepares the replica for the next packet on `link`, which may change the tree. Returns true if that packet must
    /// wait, because a core may still be reading the tree.
    pub(super) fn must_stop_readers(&self, replica: &mut Replica, link: LinkId) -> bool {
        if replica.zab().serves() || self.arrival.is_some() {
            return false;
        }

        let Some(packet) = self.links.peek(link) else { return false };
        replica.prepare_for_packet(link, packet.kind, packet.data.unwrap_or_default());
        replica.clients().outbox().stops_readers()
    }

    pub(super) fn send(&mut self, replica: &Replica, link: LinkId, mut message: Message) {
        if message.is_heartbeat() && replica.zab().options().has_failover() {
            message = self.links.with_receipt(link, message);
        }
        let in_flight = if mutation::is_on(Mutation::BurstsCloseLinks) { 0 } else { replica.in_flight_bytes() };
        self.links.send(link, message, in_flight);
    }

    /// Queues a stream on a link. Another thread makes its chunks.
    pub(super) fn stream(
        &mut self,
        link: LinkId,
        make: impl FnOnce(Sender<StreamChunk>, Weak<()>) -> Result<(), String>,
    ) -> Result<(), TurnError> {
        let (chunks, stream) = bounded(QUEUED_CHUNKS_MAX);
        let wanted = Arc::new(());
        let is_wanted = Arc::downgrade(&wanted);
        self.links.stream(link, stream, wanted);
        make(chunks, is_wanted).map_err(TurnError::Stream)
    }
}
