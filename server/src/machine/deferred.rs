//! The requests that one learner has forwarded and that wait on its leader for admission.
//!
//! **Invariant**: they leave in the order in which they came.
//!
//! **Not here**: when they are admitted ([`super::admission`]), and the turns among the links ([`super::links`]).

use crate::budget::Budget;
use crate::consensus::message::Message;
use bytes::Bytes;
use corral_proto::SessionId;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

/// The waiting requests of one link.
pub(super) struct DeferredRequests {
    requests: VecDeque<Message>,
    /// Their memory. At the bound, the link is not read.
    pub(super) bytes: Budget,
    /// How many of them each session has.
    sessions: BTreeMap<SessionId, usize>,
}

/// The memory of a deferred request.
pub(super) fn bytes_of(message: &Message) -> usize {
    size_of::<Message>() + message.bytes().len() + message.auth.as_ref().map_or(0, Bytes::len)
}

/// The session with which a `REQUEST` or a `REVALIDATE` begins. The replica refuses a packet that is too short for one.
pub(super) fn session_of(message: &Message) -> SessionId {
    message.bytes().first_chunk().map_or(SessionId::NONE, |id| SessionId(i64::from_be_bytes(*id)))
}

impl DeferredRequests {
    /// An empty queue that is full at `max` bytes.
    pub(super) fn new(max: usize) -> DeferredRequests {
        DeferredRequests { requests: VecDeque::new(), bytes: Budget::new(max), sessions: BTreeMap::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Returns true if a request of this session waits.
    pub(super) fn has(&self, session: SessionId) -> bool {
        self.sessions.contains_key(&session)
    }

    pub(super) fn push(&mut self, message: Message) {
        // A slice would keep the link's whole receive buffer alive.
        let copy = |bytes: Option<Bytes>| bytes.as_deref().map(Bytes::copy_from_slice);
        self.bytes.hold(bytes_of(&message));
        *self.sessions.entry(session_of(&message)).or_default() += 1;
        self.requests.push_back(Message { data: copy(message.data), auth: copy(message.auth), ..message });
    }

    pub(super) fn pop(&mut self) -> Option<Message> {
        let message = self.requests.pop_front()?;
        self.bytes.release(bytes_of(&message));
        match self.sessions.entry(session_of(&message)) {
            Entry::Occupied(mut count) if *count.get() > 1 => *count.get_mut() -= 1,
            Entry::Occupied(count) => _ = count.remove(),
            Entry::Vacant(_) => unreachable!("every request is counted"),
        }
        Some(message)
    }
}
