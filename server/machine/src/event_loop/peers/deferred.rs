//! The requests that one learner has forwarded and that wait on its leader or observer master for admission.
//!
//! A write that is *shed* keeps its place, but only its session and its number. When it is admitted, it fails with
//! `ThrottledOp`.
//!
//! **Invariant**: they leave in the order in which they came.
//!
//! **Not here**: when they are admitted ([`crate::event_loop::cores::admission`]), and the turns among the links
//! ([`super::links`]).

use crate::budget::Budget;
use crate::requests::is_write;
use bytes::Bytes;
use corral_proto::peer::PacketKind;
use corral_proto::peer::learner::ForwardedRequest;
use corral_proto::{Jute, OpCode, SessionId};
use corral_zab::message::Message;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Shedding makes two passes over the queue, and each sheds the writes whose body has more bytes than its entry here.
/// The first spares small writes, which free little memory. The second sheds every write that has not been shed yet.
const SHED_ABOVE: [usize; 2] = [1 << 10, 0];

/// The waiting requests of one link.
pub(super) struct DeferredRequests {
    requests: VecDeque<Message>,
    /// Their memory. At the bound, the link is not read.
    pub(super) bytes: Budget,
    /// How many of them each session has.
    sessions: BTreeMap<SessionId, usize>,
    pub(super) revalidations: usize,
    /// For each pass of [`SHED_ABOVE`], the index in `requests` at which it resumes. No request is examined twice by a
    /// pass.
    searched: [usize; 2],
    /// Since when the queue has been at least half full.
    congested_since: Option<Duration>,
}

pub(in crate::event_loop) fn bytes_of(message: &Message) -> usize {
    size_of::<Message>() + message.bytes().len() + message.auth.as_ref().map_or(0, Bytes::len)
}

/// The session with which a `REQUEST` or a `REVALIDATE` begins. The replica refuses a packet that is too short for one.
pub(in crate::event_loop) fn session_of(message: &Message) -> SessionId {
    message.bytes().first_chunk().map_or(SessionId::NONE, |id| SessionId(i64::from_be_bytes(*id)))
}

impl DeferredRequests {
    pub(super) fn new(max: usize) -> DeferredRequests {
        DeferredRequests {
            requests: VecDeque::new(),
            bytes: Budget::new(max),
            sessions: BTreeMap::new(),
            revalidations: 0,
            searched: [0; 2],
            congested_since: None,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    pub(super) fn has(&self, session: SessionId) -> bool {
        self.sessions.contains_key(&session)
    }

    pub(super) fn push(&mut self, message: Message) {
        // A slice would keep the link's whole receive buffer alive.
        let copy = |bytes: Option<Bytes>| bytes.as_deref().map(Bytes::copy_from_slice);
        self.bytes.charge(bytes_of(&message));
        *self.sessions.entry(session_of(&message)).or_default() += 1;
        self.revalidations += usize::from(message.kind == PacketKind::Revalidate);
        self.requests.push_back(Message { data: copy(message.data), auth: copy(message.auth), ..message });
    }

    /// Returns true if the queue is full and has been at least half full for a `tick`. Call it in every event-loop
    /// iteration.
    pub(super) fn must_shed(&mut self, tick: Duration, now: Duration) -> bool {
        let is_congested = self.bytes.charged() >= self.bytes.max() / 2;
        self.congested_since = is_congested.then(|| self.congested_since.unwrap_or(now));
        self.bytes.is_full() && self.congested_since.is_some_and(|since| now >= since + tick)
    }

    /// Sheds the oldest writes, the large ones first, until the queue is below its bound. Returns false if that is not
    /// enough.
    pub(super) fn shed(&mut self) -> bool {
        for (above, searched) in SHED_ABOVE.into_iter().zip(&mut self.searched) {
            while self.bytes.is_full()
                && let Some(message) = self.requests.get_mut(*searched)
            {
                *searched += 1;
                if message.kind != PacketKind::Request {
                    continue;
                }
                let Ok(request) = ForwardedRequest::decode(message.bytes()) else { continue };
                if request.body.len() <= above || !OpCode::from_code(request.op).is_some_and(is_write) {
                    continue;
                }

                let data = ForwardedRequest { op: OpCode::Error.code(), body: &[], ..request }.to_vec();
                self.bytes.uncharge(bytes_of(message));
                message.data = Some(data.into());
                message.auth = None;
                self.bytes.charge(bytes_of(message));
            }
        }
        !self.bytes.is_full()
    }

    pub(super) fn pop(&mut self) -> Option<Message> {
        let message = self.requests.pop_front()?;
        self.searched = self.searched.map(|count| count.saturating_sub(1));
        self.bytes.uncharge(bytes_of(&message));
        self.revalidations -= usize::from(message.kind == PacketKind::Revalidate);

        match self.sessions.entry(session_of(&message)) {
            Entry::Occupied(mut count) if *count.get() > 1 => *count.get_mut() -= 1,
            Entry::Occupied(count) => _ = count.remove(),
            Entry::Vacant(_) => unreachable!("every request is counted"),
        }
        Some(message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use corral_proto::{Xid, Zxid};

    /// Regression: each acknowledgement that got through admitted one write, and then the link was not read for another
    /// tick.
    #[test]
    fn only_draining_half_of_the_queue_ends_the_congestion() {
        let write = || Message::with(PacketKind::Request, Zxid(-1), vec![0; 100]);
        let mut deferred = DeferredRequests::new(8 * bytes_of(&write()));
        let s = Duration::from_secs;
        let sheds = [(8, 10), (8, 11), (8, 12), (7, 13), (8, 14), (3, 15), (8, 16), (8, 18)].map(|(waiting, at)| {
            while deferred.pop().is_some() {}
            for _ in 0..waiting {
                deferred.push(write());
            }
            deferred.must_shed(s(2), s(at))
        });
        assert_eq!(sheds, [false, false, true, false, true, false, false, true]);
    }

    /// Regression: shed writes became transactions at once, which took memory without a bound, or deadlocked at a
    /// bound.
    #[test]
    fn shed_writes_keep_their_places_and_the_large_ones_go_first() {
        let sizes = [(OpCode::SetData, 900), (OpCode::Sync, 2000), (OpCode::SetData, 50_000), (OpCode::SetData, 800)];
        let shed = |max| {
            let mut deferred = DeferredRequests::new(max);
            for (xid, (op, len)) in (0..).zip(sizes) {
                let request =
                    ForwardedRequest { session: SessionId(7), xid: Xid(xid), op: op.code(), body: &vec![0; len] };
                deferred.push(Message::with(PacketKind::Request, Zxid(-1), request.to_vec()));
            }
            let is_enough = deferred.shed();
            let left = (0..).zip(std::iter::from_fn(|| deferred.pop())).map(|(xid, message)| {
                let request = ForwardedRequest::decode(message.bytes()).unwrap();
                assert_eq!((request.xid, request.op == OpCode::Error.code()), (Xid(xid), request.body.is_empty()));
                request.body.len()
            });
            (is_enough, left.collect::<Vec<_>>(), deferred.bytes.charged())
        };
        assert_eq!(shed(10_000), (true, vec![900, 2000, 0, 800], 0));
        assert_eq!(shed(4000), (true, vec![0, 2000, 0, 800], 0));
        assert_eq!(shed(1000), (false, vec![0, 2000, 0, 0], 0));
    }
}
