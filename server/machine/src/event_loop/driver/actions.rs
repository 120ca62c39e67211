//! Messages from other members, and the peer's actions other than logging and applying: votes, links,
//! epochs, memberships, and histories that are sent.
//!
//! **Invariants**: actions are carried out in order; an epoch, a roster or a membership is durable before anything is
//! sent that depends on it.
//!
//! **Not here**: decisions ([`crate::replica`]), what changes the history here ([`Resync`]), the send
//! queues of links ([`Peers`]), sockets and threads ([`CoreEnvironment`]).

use super::ReplicaDriver;
use crate::coverage::Probe;
use crate::event_loop::jobs::retry_while_full;
use crate::event_loop::peers::deferred::session_of;
use crate::event_loop::peers::links::{LINKS_MAX, LinkEvent};
use crate::event_loop::peers::{Arrival, Peers};
use crate::event_loop::resync::Resync;
use crate::event_loop::{CoreEnvironment, StreamRequest, TurnError, TurnEvent};
use crate::replica::Now;
use crate::requests::prefetch;
use crate::tree_transfer::TreeFormat;
use bytes::Buf;
use corral_engine::disk::Disk;
use corral_engine::history::retired;
use corral_engine::mutation::{self, Mutation};
use corral_engine::tree::prefetch::BATCH;
use corral_proto::Zxid;
use corral_proto::peer::{PacketKind, PeerState};
use corral_zab::Action;
use corral_zab::LinkId;
use corral_zab::dialect::{Dialect, Receipt};
use corral_zab::message::Message;
use std::io::{Read, Write};

const MEMBER: &str = "only a member of an ensemble has links";

impl<D: Disk, S: Read + Write> ReplicaDriver<D, S> {
    pub(in crate::event_loop) fn link_event(&mut self, link: LinkId, readable: bool, half_closed: bool) {
        if let Some(peers) = &mut self.peers {
            peers.links.event(link, readable, half_closed);
        }
    }

    pub(in crate::event_loop) fn mark_accept_ready(&mut self) {
        if let Some(peers) = &mut self.peers {
            peers.is_accept_ready = true;
        }
    }

    /// Takes votes, connections and packets from other members.
    pub(in crate::event_loop) fn receive_from_peers(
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
            let peers = self.peers.as_mut().expect(MEMBER);
            peers.on_event(&mut self.replica, now, event, &mut |stream, link| environment.watch(stream, link));
            self.execute_actions(now, environment)?;
        }

        if std::mem::take(&mut self.peers().is_accept_ready) {
            self.accept(now, environment);
        }

        if Probe::BacklogPausesLink.hit_if(self.is_behind()) || self.peers().is_arrival_paused() {
            self.replica.on_zab_event(now.uptime, |peer, _| peer.excuse_leader(now.uptime));
        } else {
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

    fn accept(&mut self, now: Now, environment: &mut dyn CoreEnvironment<D, S>) {
        while let Some((stream, remote)) = environment.accept() {
            let links = &mut self.peers().links;
            if links.len() >= LINKS_MAX {
                tracing::warn!("refused learner {remote}: {LINKS_MAX} links are open, which is the limit");
                continue;
            }
            if let Ok(link) = links.accepted(stream, remote, &mut |stream, link| environment.watch(stream, link)) {
                self.replica.on_zab_event(now.uptime, |peer, out| peer.accepted(now.uptime, link, remote, out));
            }
        }
    }

    fn peers(&mut self) -> &mut Peers<S> {
        self.peers.as_mut().expect(MEMBER)
    }

    fn resync<'a>(&'a mut self, environment: &'a mut dyn CoreEnvironment<D, S>) -> Resync<'a, D, S> {
        let ReplicaDriver { exchange, options, replica, history, maintenance, peers, .. } = self;
        let arrival = &mut peers.as_mut().expect(MEMBER).arrival;
        Resync { exchange, options, replica, history, maintenance, arrival, environment }
    }

    /// Returns true if the replica has actions, for example to send a proposal to the learners.
    pub(in crate::event_loop) fn has_actions(&self) -> bool {
        self.peers.is_some() && self.replica.has_actions()
    }

    /// Sheds writes of links that have been congested for a tick. A ZooKeeper leader would not answer a shed write.
    pub(in crate::event_loop) fn shed_forwarded_writes(&mut self, now: Now) {
        let may_shed = self.leads() || self.replica.zab().dialect() == Dialect::Corral;
        if may_shed && let Some(peers) = &mut self.peers {
            peers.links.shed(self.options.tick, now.uptime);
        }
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
            || (peers.links.has_chunks() && !mutation::is_on(Mutation::StreamsWaitForATimer))
    }

    fn receive_from_link(
        &mut self,
        now: Now,
        link: LinkId,
        environment: &mut dyn CoreEnvironment<D, S>,
    ) -> Result<(), TurnError> {
        let peers = self.peers.as_mut().expect(MEMBER);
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
            let peers = self.peers.as_mut().expect(MEMBER);
            if peers.must_stop_readers(&mut self.replica, link) {
                // The next turn continues here.
                peers.links.event(link, true, false);
                return Ok(());
            }

            let event = match &mut peers.arrival {
                Some(Arrival { link: from, snapshot, .. }) if *from == link => {
                    let Some(bytes) = peers.links.raw(link) else { return Ok(()) };
                    match snapshot.take(bytes) {
                        Ok(used) => {
                            bytes.advance(used);
                            if snapshot.is_complete() {
                                let arrived = self.resync(environment).finish_arrival(now)?;
                                self.store_membership(now, environment)?;
                                self.resync(environment).adopt_snapshot(arrived, now)?;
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
            self.replica.on_waiting_revalidation(message.bytes(), now.uptime);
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
        if message.kind == PacketKind::Ping
            // ZooKeeper's learners return the fields of a heartbeat.
            && (message.is_notice() || self.replica.zab().dialect_of(link) == Some(Dialect::Corral))
            && let Some(receipt) = Receipt::of(&message)
        {
            let Peers { links, flow_limits, .. } = self.peers();
            links.on_receipt(link, receipt, *flow_limits, now.uptime);
            if message.is_notice() {
                return Ok(());
            }
        }
        if message.kind == PacketKind::Ping
            && self.with_notices(now, |notices, intake| notices.take(intake, link, &message))
        {
            return self.execute_actions(now, environment);
        }

        // A snapshot or a truncation before it may have taken long.
        let now = if message.kind == PacketKind::NewLeader { environment.now() } else { now };
        if message.kind == PacketKind::AckEpoch {
            let (maintenance, member) = self.maintenance();
            let reach = maintenance.log_reach(&member);
            self.replica.on_zab_event(now.uptime, |peer, _| peer.set_log_reach(reach));
        }

        let mut intake = self.intake(now);
        intake.receive(&intake.exchange.tree.read(), link, message);
        self.execute_actions(now, environment)
    }

    /// Returns true if a learner's packet must wait for admission. A `REVALIDATE` must not overtake the session's
    /// requests, nor another one, because ZooKeeper's observer masters need the replies in order.
    fn must_wait(&mut self, link: LinkId, message: &Message) -> bool {
        match message.kind {
            PacketKind::Request => !self.admission.is_clear(&self.replica, &self.log().group),
            PacketKind::Revalidate => self.peers().links.delays_revalidation(link, session_of(message)),
            _ => false,
        }
    }

    pub(super) fn send_on(&mut self, link: LinkId, message: Message) {
        self.peers.as_mut().expect(MEMBER).send(&self.replica, link, message);
    }

    /// Carries out the replica's actions and flushes the links. The disk gets its batch first and writes
    /// while this core sends.
    pub(in crate::event_loop) fn send(
        &mut self,
        now: Now,
        environment: &mut dyn CoreEnvironment<D, S>,
    ) -> Result<(), TurnError> {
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
    pub(in crate::event_loop) fn store_membership(
        &mut self,
        now: Now,
        environment: &mut dyn CoreEnvironment<D, S>,
    ) -> Result<(), TurnError> {
        if self.replica.has_unstored_membership() { self.execute_actions(now, environment) } else { Ok(()) }
    }

    pub(super) fn execute_actions(
        &mut self,
        now: Now,
        environment: &mut dyn CoreEnvironment<D, S>,
    ) -> Result<(), TurnError> {
        loop {
            self.store_secret();
            if let Some(credentials) = self.replica.take_credentials() {
                self.history.barrier().sync()?;
                retry_while_full(environment, |_| Ok(credentials.store(self.history.epochs())))?;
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
            Action::Send(link, ping) if ping.is_heartbeat() => {
                self.send_on(link, ping);
                for message in self.notices.after_heartbeat(&self.replica, link) {
                    self.send_on(link, message);
                }
            }
            Action::Send(link, message) => {
                if matches!(message.kind, PacketKind::Diff | PacketKind::Trunc) {
                    self.peers().diff_syncs += 1;
                }
                self.send_on(link, message);
            }
            Action::Notify(to, notification) => {
                if notification.state == PeerState::Looking {
                    self.check_position();
                }
                environment.notify(to, notification);
            }
            Action::ShowSuspicion(suspicion) => environment.show_suspicion(suspicion),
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
                self.history.barrier().sync()?;
                retry_while_full(environment, |environment| Ok(environment.store_membership(&membership)))?
            }
            Action::Drop(link, why) => {
                let peers = self.peers();
                if let Some(remote) = peers.links.remote(link) {
                    tracing::info!("closing the link to {remote}: {why}");
                    peers.links.close(link);
                }
                self.resync(environment).abandon_snapshot(link)?;
            }
            Action::Promise(epoch) => retry_while_full(environment, |_| Ok(self.history.epochs().promise(epoch)))?,
            Action::AdoptEpoch(epoch) => {
                self.check_position();
                self.history.barrier().sync()?;
                retry_while_full(environment, |_| Ok(self.history.epochs().take_over(epoch)))?;
                self.history.files.remove_initialize_files();
                environment.observe(TurnEvent::AdoptedEpoch(epoch));
            }
            Action::Snapshot(link, zxid) => self.send_snapshot(now, link, zxid, environment)?,
            Action::SendLogRange(link, log_range) => {
                if !log_range.continues {
                    self.peers().diff_syncs += 1;
                }
                let checks_trunc = self.replica.zab().learner_master().is_some_and(|master| master.checks_trunc(link));
                let request = StreamRequest::Log { range: log_range, checks_trunc };
                self.peers().stream(link, |chunks, wanted| environment.send(request, chunks, wanted))?;
            }
            Action::Load(link, zxid) => self.resync(environment).expect_snapshot(link, zxid)?,
            Action::Verify(link, upto, digest) => {
                let now = environment.now().uptime;
                let log = &mut self.history.log_mut().group;
                self.replica.verify(&mut self.exchange.tree.write(), log, now, link, upto, digest);
            }
            Action::Truncate(upto) => self.resync(environment).truncate(upto, now)?,
            Action::Retire(why) => {
                return Err(retired::mark(&*self.options.log.files, &self.history.files.layout().data_dir, &why).into());
            }
            Action::Serve => self.serve(environment)?,
            Action::Append(..) | Action::Commit(_) | Action::Deliver(..) | Action::Transition(_) | Action::Learn(_) => {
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
        if !self.replica.is_serving() {
            // No client is served yet, so no worker needs to hear of these changes.
            let mut tree = self.exchange.tree.write();
            self.replica.catch_up(&mut tree, zxid, now.uptime);
            self.replica.compare(&tree, now.uptime);
        }
        let Some(master) = self.replica.zab().learner_master() else { return Ok(()) };
        let format = if master.takes_blocks(link) {
            TreeFormat::Blocks
        } else {
            TreeFormat::Stream { names_fuzzy_end: self.replica.zab().is_identified(link) }
        };

        self.peers().snapshot_syncs += 1;
        self.send_on(link, Message::about(PacketKind::Snap, zxid));
        let request = StreamRequest::Tree { link, zxid, format };
        self.peers().stream(link, |chunks, wanted| environment.send(request, chunks, wanted))
    }

    fn check_position(&mut self) {
        if self.peers().arrival.is_none() {
            self.replica.check_position(&self.exchange.tree.read());
        }
    }

    fn serve(&mut self, environment: &mut dyn CoreEnvironment<D, S>) -> Result<(), TurnError> {
        // The epoch was stored before, which may have taken long. Sessions get their full timeout from here on.
        let now = environment.now().uptime;
        let hold = self.replica.serve(&mut self.exchange.tree.write(), now);
        self.history.served = self.exchange.tree.read().last_applied();
        self.exchange.memory.set_tree(self.exchange.tree.read().memory());
        self.timeline.clear();
        if !self.replica.is_serving() {
            // Its tree has turned out to be wrong, or its role has ended.
            return Ok(());
        }
        self.resync(environment).complete_snapshot()?;

        let epochs = self.replica.epochs();
        // The tree may be at the beginning of an epoch, which says nothing about the transactions before it. The log
        // does.
        if let Some(last) = self.history.files.take_from_backup()
            && self.replica.follows()
            && last != epochs.last
            && self.replica.restore().is_none_or(|restore| restore.upto != last)
        {
            tracing::warn!(
                "the data of this server was restored from a backup, up to {last}. It has now been synchronized with \
                 the other members, up to {}. To restore an ensemble, restore the same backup on every member",
                epochs.last
            );
        }

        tracing::info!("serving in epoch {}, from {}", epochs.current, epochs.last);
        environment.observe(TurnEvent::Serves(&self.replica, &self.exchange.tree.read()));
        self.complete_restore(environment.now());
        if let Some(hold) = hold {
            let log = &mut self.history.log_mut().group;
            self.replica.resume_clients(hold, &self.exchange.tree.read(), log, environment.now());
        }
        Ok(())
    }
}
