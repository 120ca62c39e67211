//! The state that a learner keeps for its clients. It forwards their writes to the leader and matches them with the leader's
//! proposals.
//!
//! A forwarded request comes back as a transaction with the same session and cxid, in the order in which requests were sent. The
//! cxid is not the client's own: clients restart their numbering on each connection, so a request that reached the leader through
//! another member may have the same one. Instead, each member numbers its requests from a range of 2^24 that its server id modulo
//! 128 selects, starting at a random offset ([`RequestNumbers`]). Members whose ids differ modulo 128 never use the same number.
//! Members whose ids are equal modulo 128 share a range, so a collision between them is unlikely but possible.
//!
//! The reply to a forwarded `sync` is a separate packet, also in order. The client gets its reply when everything that was
//! committed before it has been applied here.
//!
//! **Not here**: the protocol on the link ([`Learner`]), and when transactions are applied.

use super::lease::Lease;
use super::{PendingClient, ReplicaOptions, half_tick};
use crate::consensus::leadership::LinkId;
use crate::consensus::learner::Learner;
use crate::consensus::message::{Extension, Message};
use crate::requests::ReadsWithWrite;
use crate::requests::session::ConnId;
use corral_proto::peer::PacketKind;
use corral_proto::peer::learner::ActiveSession;
use corral_proto::{Jute, ServerId, SessionId, TxnHeader, Xid, Zxid};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Upper bound for the active sessions in one reply to a ping, in bytes. Each takes 12. Apache's leaders close the link after a
/// packet of more than 2 MiB.
pub(super) const ACTIVE_SESSIONS_BYTES_MAX: usize = 12 << 16;

/// Adds a learner's clock to its packet ([`super::lease`]).
pub(super) fn stamp(message: Message, now: Duration) -> Message {
    message.with_extension(Extension::Stamp, now.as_micros() as u64)
}

pub(super) struct FollowerState {
    pub(super) learner: Learner,
    pub(super) link: LinkId,
    pub(super) is_observer: bool,
    /// The sessions of the clients connected here, with their timeouts in ms.
    pub(super) clients: BTreeMap<SessionId, (ConnId, i32)>,
    /// Requests that were forwarded to the leader, by session and in order.
    forwarded: BTreeMap<SessionId, VecDeque<Forwarded>>,
    /// The sum of the charges for these and for `syncs`.
    pub(super) forwarded_charge: usize,
    /// Clients that want to resume a session, and that wait until the leader confirms it. With the timeout in
    /// ms.
    pub(super) renewals: BTreeMap<SessionId, VecDeque<(ConnId, i32)>>,
    /// Clients that wait for the leader's reply to their `sync`, each with its path and its charge.
    syncs: VecDeque<(PendingClient, Option<Box<str>>, usize)>,
    /// Clients whose `sync` the leader has answered. They wait until everything up to the zxid is applied
    /// here.
    pub(super) synced: VecDeque<(Zxid, PendingClient, Option<Box<str>>)>,
    /// Sessions that were active since the last report to the leader, with their timeouts in ms.
    pub(super) touched_sessions: BTreeMap<SessionId, i32>,
    /// When the leader has begun to synchronize this learner.
    pub(super) synchronizes_since: Option<Duration>,
    /// How long the leader may be silent before it has synchronized this learner, and after that.
    timeouts: (Duration, Duration),
    silent_until: Duration,
    pub(super) lease: Lease,
    /// The lease has ended, and the clients were disconnected.
    pub(super) is_stale: bool,
    half_tick: Duration,
    /// When the next heartbeat is due without a ping. Only a leader that returns stamps needs those.
    next_heartbeat: Option<Duration>,
}

/// A request that was forwarded to the leader and has not come back.
pub(super) struct Forwarded {
    pub(super) number: Xid,
    pub(super) asker: PendingClient,
    /// The reads that are answered before it.
    pub(super) reads: Option<ReadsWithWrite>,
    /// The memory that it takes here, on the link and at the leader, in bytes.
    pub(super) charge: usize,
}

impl FollowerState {
    pub(super) fn new(learner: Learner, link: LinkId, options: &ReplicaOptions, now: Duration) -> FollowerState {
        let timeouts = (options.tick * options.init_limit, options.tick * options.sync_limit);
        FollowerState {
            learner,
            link,
            is_observer: !options.ensemble.is_voter(options.me),
            clients: BTreeMap::new(),
            forwarded: BTreeMap::new(),
            forwarded_charge: 0,
            renewals: BTreeMap::new(),
            syncs: VecDeque::new(),
            synced: VecDeque::new(),
            touched_sessions: BTreeMap::new(),
            synchronizes_since: None,
            timeouts,
            silent_until: now + timeouts.0,
            lease: Lease::new(timeouts.1 + options.tick),
            is_stale: false,
            half_tick: half_tick(options.tick),
            next_heartbeat: None,
        }
    }

    /// Restarts the time-out, because something came from the leader.
    pub(super) fn record_leader_activity(&mut self, now: Duration) {
        let (before, after) = self.timeouts;
        self.silent_until = now + if self.learner.is_synchronized() { after } else { before };
    }

    /// The time at which this member gives up the leader.
    pub(super) fn deadline(&self) -> Duration {
        self.silent_until
    }

    /// Renews the lease with the leader's ping, and returns the packets that answer it.
    pub(super) fn pinged(&mut self, ping: &Message, now: Duration) -> Vec<Message> {
        let returned = ping.extension(Extension::Stamp).map(|us| Duration::from_micros(us).min(now));
        self.lease.renew(self.learner.committed(), returned.unwrap_or(now), now);
        self.lease.advance(self.learner.applicable());
        self.next_heartbeat = returned.map(|_| now + self.half_tick);
        self.heartbeat(ping.zxid, now)
    }

    /// The time at which [`FollowerState::due_heartbeat`] has packets.
    pub(super) fn next_heartbeat(&self) -> Option<Duration> {
        self.next_heartbeat
    }

    /// The packets of a heartbeat that no ping has asked for, if one is due. They keep the leader's stamp fresh while its pings
    /// wait in a long queue, or are rarer than this member's ticks.
    pub(super) fn due_heartbeat(&mut self, now: Duration) -> Vec<Message> {
        let Some(due) = self.next_heartbeat.as_mut().filter(|due| **due <= now) else { return Vec::new() };
        *due = now + self.half_tick;
        self.heartbeat(self.learner.committed(), now)
    }

    /// Stamped pings that report the sessions which were active since the last report.
    fn heartbeat(&mut self, zxid: Zxid, now: Duration) -> Vec<Message> {
        let touched = std::mem::take(&mut self.touched_sessions).into_iter();
        let data: Vec<u8> =
            touched.flat_map(|(session, timeout_ms)| ActiveSession { session, timeout_ms }.to_vec()).collect();
        let parts = data.chunks(ACTIVE_SESSIONS_BYTES_MAX).chain(data.is_empty().then_some(&[][..]));
        parts.map(|part| stamp(Message::with(PacketKind::Ping, zxid, part.to_vec()), now)).collect()
    }

    /// The configuration key that sets this time-out.
    pub(super) fn limit(&self) -> &'static str {
        if self.learner.is_synchronized() { "syncLimit" } else { "initLimit" }
    }

    /// Records a request of `session` that is sent to the leader.
    pub(super) fn forward(&mut self, session: SessionId, request: Forwarded) {
        self.forwarded_charge += request.charge;
        self.forwarded.entry(session).or_default().push_back(request);
    }

    /// Records a `sync` that is sent to the leader.
    pub(super) fn forward_sync(&mut self, asker: PendingClient, path: Option<Box<str>>, charge: usize) {
        self.forwarded_charge += charge;
        self.syncs.push_back((asker, path, charge));
    }

    /// The leader has answered the oldest `sync`.
    pub(super) fn sync_answered(&mut self) {
        if let Some((asker, path, charge)) = self.syncs.pop_front() {
            self.forwarded_charge -= charge;
            self.synced.push_back((self.learner.committed(), asker, path));
        }
    }

    /// Forgets the requests of a session that has ended. If a leader has left one of them unanswered, its charge ends here.
    pub(super) fn forget(&mut self, session: SessionId) {
        let requests = self.forwarded.remove(&session).unwrap_or_default();
        self.forwarded_charge -= requests.iter().map(|request| request.charge).sum::<usize>();
    }

    /// The local client that requested this transaction, with the reads to answer before it. `None` if no
    /// local client did.
    pub(super) fn take_requesting_client(
        &mut self,
        header: &TxnHeader,
    ) -> Option<(PendingClient, Option<ReadsWithWrite>)> {
        let waiting = self.forwarded.get_mut(&header.session)?;
        let asker = waiting.pop_front_if(|request| request.number == header.cxid);
        if waiting.is_empty() {
            self.forwarded.remove(&header.session);
        }
        let Forwarded { asker, reads, charge, .. } = asker?;
        self.forwarded_charge -= charge;
        Some((asker, reads))
    }
}

/// Numbers the requests that this member forwards, from the range for its id modulo 128. Each process starts at a random
/// offset, which makes a collision with an earlier process, or with a member that shares the range, unlikely.
pub(super) struct RequestNumbers {
    me: i32,
    last: i32,
}

/// How many numbers each member has. Far fewer requests are in flight.
const NUMBERS: i32 = 1 << 24;

impl RequestNumbers {
    pub(super) fn new(me: ServerId, seed: u64) -> RequestNumbers {
        RequestNumbers { me: (me.0 % 128) as i32, last: (seed % NUMBERS as u64) as i32 }
    }

    /// Never 0, which is the number of the transactions that the leader itself makes for a session.
    pub(super) fn next(&mut self) -> Xid {
        self.last = self.last % (NUMBERS - 1) + 1;
        Xid(self.me * NUMBERS + self.last)
    }
}

const _: () = assert!(NUMBERS as u64 * 128 == 1 << 31, "a number fits into a positive xid");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_begin_anew_without_zero() {
        let mut numbers = RequestNumbers::new(ServerId(128), NUMBERS as u64 - 3);
        assert_eq!([numbers.next(), numbers.next(), numbers.next()].map(|xid| xid.0), [NUMBERS - 2, NUMBERS - 1, 1]);
        assert_eq!(RequestNumbers::new(ServerId(127), 7).next(), Xid(127 * NUMBERS + 8));
    }
}
