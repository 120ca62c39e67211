//! Messages from other members, and the peer's actions other than logging and applying: votes, links,
//! epochs, memberships, and histories that are sent.
//!
//! **Invariants**: actions are carried out in order; an epoch, a roster or a membership is durable before anything is
//! sent that depends on it.
//!
//! **Not here**: decisions ([`crate::replica`]), what changes the history here ([`super::replacement`]), the send
//! queues of links ([`super::links`]), sockets and threads ([`CoreEnvironment`]).

use super::deferred::session_of;
use super::driver::ReplicaDriver;
use super::links::{LINKS_MAX, LinkEvent};
use super::peers::{Arrival, Peers};
use super::replacement::retry_while_full;
use super::{CoreEnvironment, PeerEvent, StreamChunk, TransferRequest, TurnError, TurnEvent};
use crate::coverage::Probe;
use crate::mutation::{self, Mutation};
use crate::replica::Now;
use crate::requests::prefetch;
use bytes::Buf;
use corral_engine::disk::Disk;
use corral_engine::tree::prefetch::BATCH;
use corral_proto::Zxid;
use corral_proto::peer::{Notification, PacketKind, PeerState};
use corral_zab::Action;
use corral_zab::LinkId;
use corral_zab::message::Message;
use crossbeam::channel::{Sender, bounded};
use std::io::{Read, Write};
use std::sync::{Arc, Weak};

/// Chunks of a snapshot or log range that may be queued for a link.
const QUEUED_CHUNKS_MAX: usize = 4;

impl<D: Disk, S: Read + Write> ReplicaDriver<D, S> {
    pub(super) fn link_event(&mut self, link: LinkId, readable: bool, half_closed: bool) {
        if let Some(peers) = &mut self.peers {
            peers.links.event(link, readable, half_closed);
        }
    }

    pub(super) fn mark_accept_ready(&mut self) {
        if let Some(peers) = &mut self.peers {
            peers.is_accept_ready = true;
        }
    }

    /// Takes votes, connections and packets from other members.
    pub(super) fn receive_from_peers(
        &mut self,
        now: Now,
        environment: &mut dyn CoreEnvironment<D, S>,
    ) -> Result<(), TurnError> {
        let Some(peers) = &mut self.peers else { return Ok(()) };
        peers.links.poll_streams();
        if let Some(arrival) = &mut peers.arrival {
            arrival.apply_backpressure(now.uptime, self.options.tick / 2);
        }

        while let Some(event) = environment.next_peer_event() {
            self.on_peer_event(now, event, environment);
            self.execute_actions(now, environment)?;
        }

        if std::mem::take(&mut self.peers().is_accept_ready) {
            self.accept(now, environment);
        }

        if !Probe::BacklogPausesLink.hit_if(self.is_behind()) && !self.peers().is_arrival_paused() {
            for link in self.peers().links.take_dirty() {
                if self.peers().links.is_paused(link) {
                    self.peers().links.event(link, false, false);
                } else {
                    self.receive_from_link(now, link, environment)?;
                }
            }
        }
        self.replica.tick(now.uptime);

        let foreign_servers = self.replica.zab().foreign_servers();
        let known_foreign_servers = std::mem::replace(&mut self.peers().foreign_servers, foreign_servers);
        if foreign_servers > known_foreign_servers {
            // That server could win the next election, so this one must know its commit point even after a crash.
            self.maintenance.hasten_high_water_mark();
        }
        self.execute_actions(now, environment)
    }

    fn on_peer_event(&mut self, now: Now, event: PeerEvent<S>, environment: &mut dyn CoreEnvironment<D, S>) {
        match event {
            PeerEvent::Vote((from, address), vote, config, annex) => {
                let vote = Notification { config: config.as_deref(), ..vote };
                self.replica.on_zab_event(now.uptime, |zab, out| {
                    zab.on_notification(now.uptime, from, address, &vote, &annex, out)
                });
            }
            PeerEvent::Duplicate(id, incumbent, rival) => {
                self.replica.on_zab_event(now.uptime, |peer, out| {
                    peer.found_duplicate(now.uptime, id, [incumbent, rival], out)
                });
            }
            PeerEvent::Gone(member) => {
                self.replica.on_zab_event(now.uptime, |peer, _| peer.has_gone(now.uptime, member))
            }
            PeerEvent::Dialed(leader, connection) => {
                let links = &mut self.peers().links;
                let mut watch = |stream: &mut S, link| environment.watch(stream, link);
                let link = match connection {
                    Some((stream, remote)) => links.dialed(stream, remote, &mut watch).ok(),
                    None => None,
                };
                self.replica.dialed(now.uptime, leader, link);
            }
        }
    }

    fn accept(&mut self, now: Now, environment: &mut dyn CoreEnvironment<D, S>) {
        while let Some((stream, remote)) = environment.accept() {
            let links = &mut self.peers().links;
            if links.len() >= LINKS_MAX {
                tracing::warn!("refused learner {remote}: {LINKS_MAX} links are open, which is the limit");
                continue;
            }
            if let Ok(link) = links.accepted(stream, remote, &mut |stream, link| environment.watch(stream, link)) {
                self.replica.on_zab_event(now.uptime, |peer, out| peer.accepted_from(now.uptime, link, remote, out));
            }
        }
    }

    pub(super) fn peers(&mut self) -> &mut Peers<S> {
        self.peers.as_mut().expect("only a member of an ensemble has links")
    }

    /// Returns true if this learner's log backlog exceeds its bound. The learner then stops reading from the
    /// leader until the disk has caught up. The leader misses the acknowledgements and goes on without this
    /// member.
    pub(super) fn is_behind(&self) -> bool {
        self.replica.follows() && self.backlog().is_exceeded()
    }

    /// Returns true if other members need work that no event announces.
    pub(super) fn has_peer_work(&self, environment: &dyn CoreEnvironment<D, S>) -> bool {
        let Some(peers) = &self.peers else { return false };
        peers.is_accept_ready
            || environment.has_peer_events()
            || (peers.links.has_dirty() && !self.is_behind() && !peers.is_arrival_paused())
            || (peers.links.has_chunks() && !mutation::is_on(Mutation::TransfersWaitForATimer))
    }

    fn receive_from_link(
        &mut self,
        now: Now,
        link: LinkId,
        environment: &mut dyn CoreEnvironment<D, S>,
    ) -> Result<(), TurnError> {
        let peers = self.peers.as_mut().expect("only a member of an ensemble has links");
        peers.flush(&mut self.replica, now, link);
        let stream_failed_to_start = peers.links.take_start_failure(link);
        if peers.links.fill(link) {
            self.replica.on_zab_event(now.uptime, |peer, _| peer.progress(now.uptime, link));
        }
        if stream_failed_to_start {
            self.replica.on_zab_event(now.uptime, |peer, out| peer.log_lacks(now.uptime, link, out));
            self.execute_actions(now, environment)?;
        }

        let mut requests = 0;
        loop {
            if self.must_disconnect_readers(link) {
                // The next turn continues here.
                self.peers().links.event(link, true, false);
                return Ok(());
            }

            let peers = self.peers();
            let event = match &mut peers.arrival {
                Some(Arrival { link: from, decoder, file, .. }) if *from == link => {
                    let Some(bytes) = peers.links.raw(link) else { return Ok(()) };
                    match decoder.take_into(bytes, file) {
                        Ok(used) => {
                            bytes.advance(used);
                            if decoder.is_complete() {
                                self.adopt_snapshot(now, environment)?;
                                continue;
                            }
                            peers.links.end(link)
                        }
                        Err(why) => {
                            peers.links.close(link);
                            Some(LinkEvent::End(format!("it sent an invalid snapshot: {why}")))
                        }
                    }
                }
                _ => peers.links.next(link),
            };

            match event {
                None => return Ok(()),
                Some(LinkEvent::Message(message)) if self.must_wait(link, &message) => self.defer(now, link, message),
                Some(LinkEvent::Message(message)) => {
                    if message.kind == PacketKind::Request {
                        if requests % BATCH == 0 {
                            self.prefetch_forwarded(link);
                        }
                        requests += 1;
                    }
                    self.on_message(now, link, message, environment)?;
                }
                Some(LinkEvent::End(why)) => {
                    self.replica.lost(now.uptime, link, &why);
                    return self.execute_actions(now, environment);
                }
                Some(LinkEvent::StreamFailed(why)) => {
                    self.replica.on_zab_event(now.uptime, |peer, out| peer.log_failed(now.uptime, link, &why, out));
                    return self.execute_actions(now, environment);
                }
            }
        }
    }

    /// Prefetches the nodes of the next writes that have arrived on `link`. To prepare them on another core would add
    /// two hand-overs to their latency.
    fn prefetch_forwarded(&self, link: LinkId) {
        if let Some(peers) = &self.peers
            && self.exchange.leads()
        {
            prefetch::forwarded(&self.exchange.tree.read(), peers.links.upcoming(link));
        }
    }

    /// Keeps a learner's packet on its link until it is admitted.
    fn defer(&mut self, now: Now, link: LinkId, message: Message) {
        if message.kind == PacketKind::Revalidate {
            self.replica.touch(&[session_of(&message)], now.uptime);
        }

        Probe::ForwardedWriteWaitsForAdmission.hit();
        self.admission.has_deferred = true;
        self.peers().links.defer(link, message);
    }

    /// Passes a packet to the replica, and carries out the resulting actions.
    fn on_message(
        &mut self,
        now: Now,
        link: LinkId,
        message: Message,
        environment: &mut dyn CoreEnvironment<D, S>,
    ) -> Result<(), TurnError> {
        if message.kind == PacketKind::Ping && self.take_notice(now, link, &message) {
            return self.execute_actions(now, environment);
        }

        // A snapshot or a truncation before it may have taken long.
        let now = if message.kind == PacketKind::NewLeader { environment.now() } else { now };
        if message.kind == PacketKind::AckEpoch {
            let sync_horizon = self.sync_horizon();
            self.replica.on_zab_event(now.uptime, |peer, _| peer.set_log_reach(sync_horizon));
        }

        let exchange = self.exchange.clone();
        let direct = self.direct_port(now);
        direct.replica.on_message(&exchange.tree.read(), direct.log, now, link, message);
        for (number, zxid) in direct.replica.take_proposed() {
            direct.timeline.proposed(number, zxid, now.uptime);
        }
        self.execute_actions(now, environment)
    }

    /// Ends the read-only service if the next packet on `link` begins a synchronization. Returns true if that packet
    /// must wait, because the cores have yet to be told.
    fn must_disconnect_readers(&mut self, link: LinkId) -> bool {
        let Some(peers) = &self.peers else { return false };
        if self.replica.zab().serves() || peers.arrival.is_some() {
            return false;
        }

        let Some(packet) = peers.links.peek(link) else { return false };
        self.replica.prepare_for_packet(link, packet.kind, packet.data.unwrap_or_default());
        self.replica.is_ending_read_only()
    }

    /// Returns true if a learner's packet must wait for admission. A `REVALIDATE` writes nothing, but it must not
    /// overtake the session's requests.
    fn must_wait(&mut self, link: LinkId, message: &Message) -> bool {
        match message.kind {
            PacketKind::Request => self.leads() && !self.admission.is_clear(&self.replica, &self.log().group),
            PacketKind::Revalidate => self.peers().links.has_deferred(link, session_of(message)),
            _ => false,
        }
    }

    pub(super) fn send_on(&mut self, link: LinkId, message: Message) {
        let in_flight = if mutation::is_on(Mutation::BurstsCloseLinks) { 0 } else { self.replica.in_flight_bytes() };
        self.peers().links.send(link, message, in_flight);
    }

    /// Carries out the replica's actions and flushes the links. The disk gets its batch first and writes
    /// while this core sends.
    pub(super) fn send(&mut self, now: Now, environment: &mut dyn CoreEnvironment<D, S>) -> Result<(), TurnError> {
        self.execute_actions(now, environment)?;

        let Some(peers) = &mut self.peers else { return Ok(()) };
        let dirty = peers.links.take_dirty();
        if !dirty.is_empty() {
            self.start_queued_writes();
        }

        let Some(peers) = &mut self.peers else { return Ok(()) };
        for link in dirty {
            peers.flush(&mut self.replica, now, link);
            peers.links.keep_dirty(link);
        }
        Ok(())
    }

    /// Carries out the replica's actions now if one of them stores a membership.
    pub(super) fn store_membership(
        &mut self,
        now: Now,
        environment: &mut dyn CoreEnvironment<D, S>,
    ) -> Result<(), TurnError> {
        if self.replica.has_unstored_membership() { self.execute_actions(now, environment) } else { Ok(()) }
    }

    fn execute_actions(&mut self, now: Now, environment: &mut dyn CoreEnvironment<D, S>) -> Result<(), TurnError> {
        loop {
            if let Some(credentials) = self.replica.take_credentials() {
                self.barrier().sync()?;
                retry_while_full(environment, |_| Ok(credentials.store(&mut self.peers().epochs)))?;
                environment.show_credentials(&credentials);
            }

            let actions = self.replica.take_actions();
            if actions.is_empty() {
                return Ok(());
            }
            for action in actions {
                self.execute(now, action, environment)?;
            }
        }
    }

    fn execute(
        &mut self,
        now: Now,
        action: Action,
        environment: &mut dyn CoreEnvironment<D, S>,
    ) -> Result<(), TurnError> {
        match action {
            Action::Send(link, ping) if ping.kind == PacketKind::Ping && ping.zxid != Message::NO_HEARTBEAT => {
                self.send_heartbeat(link, ping);
            }
            Action::Send(link, message) => {
                if matches!(message.kind, PacketKind::Diff | PacketKind::Trunc) {
                    self.stats.diff_syncs += 1;
                }
                self.send_on(link, message);
            }
            Action::Notify(to, notification) => {
                if notification.state == PeerState::Looking {
                    self.check_position();
                }
                environment.notify(to, notification);
            }
            Action::Dial(to, port) => {
                if !environment.dial(to, port) {
                    self.replica.dialed(now.uptime, to, None);
                }
            }
            Action::Listen(port) => {
                self.peers().links.close_accepted();
                environment.listen(port).map_err(TurnError::Listen)?;
            }
            Action::StoreMembership(membership) => {
                self.barrier().sync()?;
                retry_while_full(environment, |environment| Ok(environment.store_membership(&membership)))?
            }
            Action::Drop(link, why) => {
                let peers = self.peers();
                if let Some(remote) = peers.links.remote(link) {
                    tracing::info!("closing the link to {remote}: {why}");
                    peers.links.close(link);
                }
                self.abandon_snapshot(link, environment)?;
            }
            Action::Promise(epoch) => retry_while_full(environment, |_| Ok(self.peers().epochs.promise(epoch)))?,
            Action::AdoptEpoch(epoch) => {
                self.check_position();
                self.barrier().sync()?;
                retry_while_full(environment, |_| Ok(self.peers().epochs.take_over(epoch)))?;
                self.history.remove_initialize_files();
                environment.observe(TurnEvent::AdoptedEpoch(epoch));
            }
            Action::Snapshot(link, zxid) => self.send_snapshot(now, link, zxid, environment)?,
            Action::SendLogRange(link, log_range) => {
                if !log_range.continues {
                    self.stats.diff_syncs += 1;
                }
                let checks_trunc = self.replica.zab().learner_master().is_some_and(|master| master.checks_trunc(link));
                let request = TransferRequest::Log { range: log_range, checks_trunc };
                self.stream(link, |chunks, wanted| environment.send(request, chunks, wanted))?;
            }
            Action::Load(link, zxid) => self.expect_snapshot(link, zxid, environment)?,
            Action::Verify(link, upto, digest) => {
                let exchange = self.exchange.clone();
                let now = environment.now();
                let direct = self.direct_port(now);
                direct.replica.verify(&mut exchange.tree.write(), direct.log, now.uptime, link, upto, digest);
            }
            Action::Truncate(upto) => self.truncate(upto, now, environment)?,
            Action::Serve => self.serve(environment)?,
            Action::Append(..) | Action::Commit(_) | Action::Deliver(..) | Action::Transition(_) => {
                unreachable!("the replica carries out {action:?}")
            }
        }
        Ok(())
    }

    /// Starts to send a learner the snapshot of `zxid`.
    fn send_snapshot(
        &mut self,
        now: Now,
        link: LinkId,
        zxid: Zxid,
        environment: &mut dyn CoreEnvironment<D, S>,
    ) -> Result<(), TurnError> {
        if self.replica.state().is_none() {
            // No client is served yet, so no worker needs to hear of these changes.
            let mut tree = self.exchange.tree.write();
            self.replica.catch_up(&mut tree, zxid, now.uptime);
            self.replica.compare(&tree, now.uptime);
        }
        if self.replica.zab().learner_master().is_none() {
            return Ok(());
        }

        self.stats.snapshot_syncs += 1;
        self.send_on(link, Message::about(PacketKind::Snap, zxid));
        let names_fuzzy_end = self.replica.zab().is_identified(link);
        let request = TransferRequest::Tree { link, zxid, names_fuzzy_end };
        self.stream(link, |chunks, wanted| environment.send(request, chunks, wanted))
    }

    /// See [`crate::replica::Replica::check_position`].
    fn check_position(&mut self) {
        if self.peers().arrival.is_none() {
            self.replica.check_position(&self.exchange.tree.read());
        }
    }

    fn serve(&mut self, environment: &mut dyn CoreEnvironment<D, S>) -> Result<(), TurnError> {
        // The epoch was stored before, which may have taken long. Sessions get their full timeout from here on.
        let now = environment.now().uptime;
        self.replica.serve(&mut self.exchange.tree.write(), now);
        self.served = self.exchange.tree.read().last_applied();
        self.timeline.clear();
        if self.replica.state().is_none() {
            // Its tree has turned out to be wrong, or its role has ended.
            return Ok(());
        }
        self.complete_snapshot()?;

        let epochs = self.replica.epochs();
        // The tree may be at the beginning of an epoch, which says nothing about the transactions before it. The log
        // does.
        if let Some(last) = self.history.take_from_backup()
            && self.replica.follows()
            && last != epochs.last
        {
            tracing::warn!(
                "the data of this server was restored from a backup, up to {last}. It has now been synchronized with \
                 the other members, up to {}. To restore an ensemble, restore the same backup on every member",
                epochs.last
            );
        }

        tracing::info!("serving in epoch {}, from {}", epochs.current, epochs.last);
        environment.observe(TurnEvent::Serves(&self.replica, &self.exchange.tree.read()));
        Ok(())
    }

    /// Queues a stream on a link. Another thread makes its chunks.
    fn stream(
        &mut self,
        link: LinkId,
        make: impl FnOnce(Sender<StreamChunk>, Weak<()>) -> Result<(), String>,
    ) -> Result<(), TurnError> {
        let (chunks, stream) = bounded(QUEUED_CHUNKS_MAX);
        let wanted = Arc::new(());
        let is_wanted = Arc::downgrade(&wanted);
        self.peers().links.stream(link, stream, wanted);
        make(chunks, is_wanted).map_err(TurnError::Transfer)
    }
}
