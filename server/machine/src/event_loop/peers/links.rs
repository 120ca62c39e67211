//! The links between learners and their leader on `core-0`: their streams, received bytes and send queues.
//!
//! Writes in flight do not count against the bound of a send queue ([`super::send_queue`]), because admission control
//! ([`crate::event_loop::cores::admission`]) bounds them. Everything else in a leader's queue was committed without
//! that learner. So a learner is disconnected for its queue only if the quorum can do without it.
//!
//! Requests that a learner has forwarded wait here for admission, while the acknowledgements behind them are read on.
//!
//! **Invariants**: packets of a link arrive in order or not at all; a link's number is never reused.
//!
//! **Not here**: what packets mean ([`crate::replica`]), dialling and listening
//! ([`crate::event_loop::CoreEnvironment`]).

mod oversized;
mod pacing;

use super::deferred::{DeferredRequests, bytes_of, session_of};
use super::flow::{Flow, Load};
use super::send_queue::{SendQueue, StreamChunk};
use crate::budget::BudgetState;
use crate::coverage::Probe;
use bytes::{Buf, BytesMut};
use corral_proto::jute::JuteError;
use corral_proto::peer::{Packet, PacketKind, Parsed};
use corral_proto::{Jute, SessionId};
use corral_zab::LinkId;
use corral_zab::message::Message;
use crossbeam::channel::Receiver;
use oversized::OversizedRequest;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Bytes that are read from one link before the other links get their turn and the bounds are checked again.
const READ: usize = 256 << 10;
/// Upper bound in bytes for a link's first packet, which may have a full roster. The sender has not identified itself
/// yet.
const HANDSHAKE_MAX: usize = 32 << 10;
/// Upper bound for open links. An ensemble needs a handful.
pub(in crate::event_loop) const LINKS_MAX: usize = 1024;

/// How much of the send queue the other side has taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::event_loop) enum FlushProgress {
    Nothing,
    Some,
    /// Everything, which makes this many bytes since the link was opened.
    All(u64),
}

/// A connection to another member.
struct Link<S> {
    stream: S,
    remote: SocketAddr,
    /// The other side has opened it, so it is a learner.
    is_accepted: bool,
    inbound: BytesMut,
    /// Set while `inbound` begins inside a request that is being discarded.
    oversized: Option<OversizedRequest>,
    outbound: SendQueue,
    deferred: DeferredRequests,
    flow: Flow,
    /// The load on which the last admissions were based.
    load: Option<Load>,
    /// The link with the lowest value is admitted next. It grows by the bytes that are admitted (start-time fair
    /// queueing).
    turn: usize,
    /// Upper bound in bytes for the data of the next packet.
    data_max: usize,
    readable: bool,
    /// The other side will send no more. Bytes that it sent before may still be unread.
    half_closed: bool,
    /// Why a write to the leader has failed. The link ends when everything that the leader sent before has been read.
    write_error: Option<String>,
    ended: Option<String>,
}

impl<S> Link<S> {
    /// The part of the send queue that counts against its bound.
    fn lag(&self, in_flight: usize) -> BudgetState {
        let queue = self.outbound.budget.of("learner");
        BudgetState { bytes: queue.bytes.saturating_sub(in_flight), ..queue }
    }
}

/// Registers the stream of a new link for events.
pub(in crate::event_loop) type Watch<'a, S> = &'a mut dyn FnMut(&mut S, LinkId) -> io::Result<()>;

/// What has arrived on a link.
pub(in crate::event_loop) enum LinkEvent {
    Message(Message),
    /// The link was closed, for this reason.
    End(String),
    /// The link was closed because another thread could not complete a stream for it.
    StreamFailed(String),
}

pub(in crate::event_loop) struct Links<S> {
    links: BTreeMap<LinkId, Link<S>>,
    next: u64,
    data_max: usize,
    /// Upper bound in bytes for the memory that is charged for one send queue.
    queue_max: usize,
    /// The same for the requests of one link that wait for admission.
    deferred_max: usize,
    /// Links that must be written or read although no event announces it.
    dirty: Vec<LinkId>,
    /// The [`Link::turn`] of the request that was admitted last.
    turn: usize,
    scratch: Box<[u8]>,
}

impl<S: Read + Write> Links<S> {
    /// No links yet. `data_max` bounds the data of one packet, `queue_max` the memory of one send queue, both
    /// in bytes.
    pub(in crate::event_loop) fn new(data_max: usize, queue_max: usize) -> Links<S> {
        Links {
            links: BTreeMap::new(),
            next: 1,
            data_max,
            queue_max,
            deferred_max: queue_max,
            dirty: Vec::new(),
            turn: 0,
            scratch: vec![0; READ].into(),
        }
    }

    /// Changes the bounds of all links.
    pub(in crate::event_loop) fn limit(&mut self, queue_max: usize, deferred_max: usize) {
        self.queue_max = queue_max;
        self.deferred_max = deferred_max;
        for link in self.links.values_mut() {
            link.outbound.budget.set_max(queue_max);
            link.deferred.bytes.set_max(deferred_max);
        }
    }

    pub(in crate::event_loop) fn len(&self) -> usize {
        self.links.len()
    }

    /// Closes all links to learners.
    pub(in crate::event_loop) fn close_accepted(&mut self) {
        self.links.retain(|_, link| !link.is_accepted);
    }

    /// Adds the connection of a learner.
    pub(in crate::event_loop) fn accepted(
        &mut self,
        stream: S,
        remote: SocketAddr,
        watch: Watch<'_, S>,
    ) -> io::Result<LinkId> {
        self.add(stream, remote, true, watch)
    }

    /// Adds a connection that this member has made to its leader.
    pub(in crate::event_loop) fn dialed(
        &mut self,
        stream: S,
        remote: SocketAddr,
        watch: Watch<'_, S>,
    ) -> io::Result<LinkId> {
        self.add(stream, remote, false, watch)
    }

    fn add(&mut self, mut stream: S, remote: SocketAddr, is_accepted: bool, watch: Watch<'_, S>) -> io::Result<LinkId> {
        let id = LinkId(self.next);
        watch(&mut stream, id)?;
        self.next += 1;

        let link = Link {
            stream,
            remote,
            is_accepted,
            inbound: BytesMut::new(),
            oversized: None,
            outbound: SendQueue::new(self.queue_max),
            deferred: DeferredRequests::new(self.deferred_max),
            flow: Flow::default(),
            load: None,
            turn: 0,
            data_max: if is_accepted { HANDSHAKE_MAX } else { self.data_max },
            readable: true,
            half_closed: false,
            write_error: None,
            ended: None,
        };
        self.links.insert(id, link);
        self.dirty.push(id);
        Ok(id)
    }

    pub(in crate::event_loop) fn remote(&self, id: LinkId) -> Option<SocketAddr> {
        self.links.get(&id).map(|link| link.remote)
    }

    pub(in crate::event_loop) fn queued(&self, id: LinkId) -> usize {
        self.links.get(&id).map_or(0, |link| link.outbound.budget.charged())
    }

    pub(in crate::event_loop) fn event(&mut self, id: LinkId, readable: bool, half_closed: bool) {
        if let Some(link) = self.links.get_mut(&id) {
            link.half_closed |= half_closed;
            link.readable |= readable || half_closed;
            self.dirty.push(id);
        }
    }

    /// Another thread may have new chunks for a stream: looks at all links with a stream at the front.
    pub(in crate::event_loop) fn poll_streams(&mut self) {
        for (id, link) in &self.links {
            if link.outbound.is_streaming() {
                self.dirty.push(*id);
            }
        }
    }

    /// Returns true if a stream has a chunk that could be sent now. Its thread cannot wake a core that is still awake.
    pub(in crate::event_loop) fn has_chunks(&self) -> bool {
        self.links.values().any(|link| link.outbound.has_chunk() && link.ended.is_none())
    }

    /// Queues a packet on a link. `in_flight` are the bytes of this member's writes in flight.
    pub(in crate::event_loop) fn send(&mut self, id: LinkId, message: Message, in_flight: usize) {
        let Some(link) = self.links.get_mut(&id).filter(|link| link.ended.is_none()) else { return };
        if link.outbound.is_empty() {
            self.dirty.push(id);
        }
        link.outbound.packet(message);

        if link.lag(in_flight).is_exceeded() {
            Probe::SlowLearnerDropped.hit();
            link.ended = Some(format!("it reads too slowly: {} KiB are queued", link.outbound.budget.charged() >> 10));
            self.dirty.push(id);
        }
    }

    pub(in crate::event_loop) fn defer(&mut self, id: LinkId, message: Message) {
        let Some(link) = self.links.get_mut(&id) else { return };
        link.turn = link.turn.max(self.turn);
        link.deferred.push(message);
    }

    /// Returns true if requests of this session, or any revalidations, wait for admission on this link.
    pub(in crate::event_loop) fn delays_revalidation(&self, id: LinkId, session: SessionId) -> bool {
        self.links.get(&id).is_some_and(|link| link.deferred.has(session) || link.deferred.revalidations > 0)
    }

    /// Bytes of the requests that wait for admission on all links.
    pub(in crate::event_loop) fn deferred_bytes(&self) -> usize {
        self.links.values().map(|link| link.deferred.bytes.charged()).sum()
    }

    /// The next request that waits for admission. The links get equal shares of the bytes.
    pub(in crate::event_loop) fn next_deferred(&mut self) -> Option<(LinkId, Message)> {
        let waiting = self.links.iter_mut().filter(|(_, link)| !link.deferred.is_empty());
        let (id, link) = waiting.min_by_key(|(_, link)| link.turn)?;
        let message = link.deferred.pop()?;
        self.turn = link.turn;
        link.turn += bytes_of(&message);
        Some((*id, message))
    }

    /// Sheds waiting writes of each link that has been congested for a `tick` and is not read because too many of them
    /// wait.
    pub(in crate::event_loop) fn shed(&mut self, tick: Duration, now: Duration) {
        for Link { deferred, remote, .. } in self.links.values_mut() {
            if !deferred.must_shed(tick, now) {
                continue;
            }

            let outcome = if deferred.shed() {
                "some of them fail with ThrottledOp"
            } else {
                "its link is not read, so syncLimit may close it"
            };
            tracing::warn!(
                "learner {remote} forwards more writes than this leader can queue, and {outcome}; lower its \
                 globalOutstandingLimit"
            );
        }
    }

    /// Queues a stream on a link. `wanted` lives as long as the stream is queued.
    pub(in crate::event_loop) fn stream(&mut self, id: LinkId, chunks: Receiver<StreamChunk>, wanted: Arc<()>) {
        if let Some(link) = self.links.get_mut(&id) {
            link.outbound.stream(chunks, wanted);
            self.dirty.push(id);
        }
    }

    /// Closes a link after one last attempt to send what is queued.
    pub(in crate::event_loop) fn close(&mut self, id: LinkId) {
        if let Some(mut link) = self.links.remove(&id) {
            let _ = link.outbound.write(&mut link.stream);
        }
    }

    /// The links that need work, each one once.
    pub(in crate::event_loop) fn take_dirty(&mut self) -> Vec<LinkId> {
        let mut dirty = std::mem::take(&mut self.dirty);
        dirty.sort_unstable();
        dirty.dedup();
        dirty
    }

    /// Returns true if a link must not be read, because too many of its requests wait. Only a learner that does not
    /// bound what it forwards gets that far.
    pub(in crate::event_loop) fn is_paused(&self, id: LinkId) -> bool {
        self.links.get(&id).is_some_and(|link| link.deferred.bytes.is_full() && link.ended.is_none())
    }

    /// Keeps a link on the list after it was flushed, if it may have something to read.
    pub(in crate::event_loop) fn keep_dirty(&mut self, id: LinkId) {
        if self.links.get(&id).is_some_and(|link| link.readable || link.ended.is_some()) {
            self.dirty.push(id);
        }
    }

    /// Returns true if a link must be written or read although no event announces it.
    pub(in crate::event_loop) fn has_dirty(&self) -> bool {
        self.dirty.iter().any(|id| !self.is_paused(*id))
    }

    /// Sends what is queued on a link, as far as the socket takes it.
    pub(in crate::event_loop) fn flush(&mut self, id: LinkId) -> FlushProgress {
        let Some(link) = self.links.get_mut(&id) else { return FlushProgress::Nothing };
        let before = link.outbound.sent;
        if let Err(error) = link.outbound.write(&mut link.stream) {
            if link.is_accepted || link.ended.is_some() {
                link.ended.get_or_insert_with(|| error.to_string());
            } else {
                // A leader that hands over closes the link right after the activation, which a slow learner has yet to
                // read.
                link.write_error.get_or_insert_with(|| error.to_string());
                link.readable = true;
                link.half_closed = true;
            }
            self.dirty.push(id);
        } else if link.outbound.failed_before_start {
            self.dirty.push(id);
        }

        let outbound = &link.outbound;
        if outbound.sent == before {
            FlushProgress::Nothing
        } else if outbound.is_empty() && !outbound.failed_before_start {
            FlushProgress::All(outbound.sent)
        } else {
            FlushProgress::Some
        }
    }

    /// The memory that is charged for each send queue beside the writes `in_flight`, in bytes. Links that have ended
    /// are left out, because they are about to be closed.
    pub(in crate::event_loop) fn budgets(&self, in_flight: usize) -> impl Iterator<Item = BudgetState> {
        self.links.values().filter(|link| link.ended.is_none()).map(move |link| link.lag(in_flight))
    }

    /// Reads from a link. True if any bytes arrived.
    pub(in crate::event_loop) fn fill(&mut self, id: LinkId) -> bool {
        let Some(link) = self.links.get_mut(&id) else { return false };
        let mut budget = READ;
        while budget > 0 {
            if !link.readable || link.ended.is_some() {
                return budget < READ;
            }

            match link.stream.read(&mut self.scratch[..budget]) {
                Ok(0) => link.ended = Some("closed by the peer".to_owned()),
                Ok(n) => {
                    link.inbound.extend_from_slice(&self.scratch[..n]);
                    link.flow.received += n as u64;
                    budget -= n;
                    // A short read has emptied the socket, and the poll announces new bytes. The end of the
                    // stream may already have been announced, so read on in that case.
                    link.readable = link.half_closed || budget == 0;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    link.readable = false;
                    link.ended = link.write_error.take();
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => link.ended = Some(error.to_string()),
            }
        }

        self.dirty.push(id);
        true
    }

    /// Returns true once if a stream failed before its first chunk. Everything queued after it was dropped.
    pub(in crate::event_loop) fn take_start_failure(&mut self, id: LinkId) -> bool {
        self.links.get_mut(&id).is_some_and(|link| link.outbound.take_start_failure())
    }

    pub(in crate::event_loop) fn sent_bytes(&self, id: LinkId) -> u64 {
        self.links.get(&id).map_or(0, |link| link.outbound.sent)
    }

    /// Returns true once after a stream was sent completely.
    pub(in crate::event_loop) fn has_streamed(&mut self, id: LinkId) -> bool {
        self.links.get_mut(&id).is_some_and(|link| std::mem::take(&mut link.outbound.has_streamed))
    }

    /// The next packet, or the end of the link. A run of acknowledgements is returned as its last one, which
    /// covers those before it.
    pub(in crate::event_loop) fn next(&mut self, id: LinkId) -> Option<LinkEvent> {
        let link = self.links.get_mut(&id)?;
        if link.oversized.is_some() {
            return self.discard_oversized(id);
        }

        let may_forward = link.is_accepted && link.data_max == self.data_max;
        let (mut packet, mut end) = match Packet::parse(&link.inbound, link.data_max) {
            Ok(Parsed::Complete(packet, len)) => (packet, len),
            Ok(Parsed::Incomplete) => return self.end(id),
            Err(_) if may_forward && link.inbound.starts_with(&(PacketKind::Request as i32).to_be_bytes()) => {
                return self.discard_oversized(id);
            }
            Err(error) => return Some(self.close_invalid(id, &error)),
        };
        // The replica disconnects a peer whose first packet is wrong, so later packets get the full limit.
        link.data_max = self.data_max;

        let mut begin = 0;
        while acknowledges(&packet)
            && let Ok(Parsed::Complete(next, len)) = Packet::parse(&link.inbound[end..], self.data_max)
            && acknowledges(&next)
            && next.zxid > packet.zxid
        {
            packet = next;
            begin = end;
            end += len;
        }

        let Packet { kind, zxid, .. } = packet;
        let data_len = packet.data.map(<[u8]>::len);
        let auth_start = packet.auth.map(|ids| end - begin - ids.encoded_len());

        link.inbound.advance(begin);
        let encoded = link.inbound.split_to(end - begin).freeze();
        let data = data_len.map(|len| encoded.slice(DATA..DATA + len));
        let auth = auth_start.map(|start| encoded.slice(start..));
        Some(LinkEvent::Message(Message { auth, ..Message::new(kind, zxid, data) }))
    }

    /// The complete packets that have arrived on a link. They stay there.
    pub(in crate::event_loop) fn upcoming(&self, id: LinkId) -> impl Iterator<Item = Packet<'_>> {
        let mut rest = self.links.get(&id).map_or(&[][..], |link| &link.inbound);
        std::iter::from_fn(move || {
            let Ok(Parsed::Complete(packet, len)) = Packet::parse(rest, self.data_max) else { return None };
            rest = &rest[len..];
            Some(packet)
        })
    }

    /// Discards what has arrived of a request that is too large. Returns its substitute after its last byte.
    fn discard_oversized(&mut self, id: LinkId) -> Option<LinkEvent> {
        let link = self.links.get_mut(&id)?;
        let substitute = match link.oversized.get_or_insert_default().discard(&mut link.inbound) {
            Ok(Some(substitute)) => substitute,
            Ok(None) => return self.end(id),
            Err(error) => return Some(self.close_invalid(id, &error)),
        };

        link.oversized = None;
        tracing::warn!(
            "learner {} forwarded a request of session {} with more than {} bytes of data or identities, and such \
             writes fail; check that client, and give all members the same jute.maxbuffer",
            link.remote,
            session_of(&substitute),
            self.data_max
        );
        Some(LinkEvent::Message(substitute))
    }

    fn close_invalid(&mut self, id: LinkId, error: &JuteError) -> LinkEvent {
        self.links.remove(&id);
        LinkEvent::End(format!("it sent an invalid packet: {error}"))
    }

    /// The next packet on a link, if it is complete. It stays there.
    pub(in crate::event_loop) fn peek(&self, id: LinkId) -> Option<Packet<'_>> {
        let link = self.links.get(&id).filter(|link| link.oversized.is_none())?;
        match Packet::parse(&link.inbound, link.data_max) {
            Ok(Parsed::Complete(packet, _)) => Some(packet),
            _ => None,
        }
    }

    /// The end of the link, if everything before it was taken.
    pub(in crate::event_loop) fn end(&mut self, id: LinkId) -> Option<LinkEvent> {
        let why = self.links.get(&id)?.ended.clone()?;
        let link = self.links.remove(&id)?;
        Some(link.outbound.broken.map_or(LinkEvent::End(why), LinkEvent::StreamFailed))
    }

    /// Received bytes that are not packets but a snapshot.
    pub(in crate::event_loop) fn raw(&mut self, id: LinkId) -> Option<&mut BytesMut> {
        self.links.get_mut(&id).map(|link| &mut link.inbound)
    }
}

/// Returns true for the acknowledgement of a transaction, and false for that of an epoch.
fn acknowledges(packet: &Packet<'_>) -> bool {
    packet.kind == PacketKind::Ack && packet.data.is_none() && packet.zxid.counter() != 0
}

/// Offset of the data in an encoded packet.
const DATA: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::budget::Bounds;
    use bytes::Bytes;
    use corral_proto::identity::encode_ids;
    use corral_proto::peer::learner::ForwardedRequest;
    use corral_proto::{IdList, OpCode, Xid, Zxid};

    const QUEUE_MAX: usize = Bounds::PRODUCTION.learner;

    /// Sends `request` between two pings, in pieces of `step` bytes, on a link with a limit of 100 bytes. Returns what
    /// arrives in its place.
    fn receive_oversized(request: Packet<'_>, step: usize) -> Message {
        let mut links = Links::new(100, QUEUE_MAX);
        let remote = SocketAddr::from(([127, 0, 0, 1], 2888));
        let link = links.accepted(io::empty(), remote, &mut |_, _| Ok(())).unwrap();
        let ping = Packet::without_data(PacketKind::Ping, Zxid(1));

        let mut received = Vec::new();
        for piece in [ping, request, ping].map(|packet| packet.to_vec()).concat().chunks(step) {
            links.raw(link).unwrap().extend_from_slice(piece);
            while let Some(event) = links.next(link) {
                let LinkEvent::Message(message) = event else { panic!("the link was closed") };
                received.push(message);
            }
            assert!(links.raw(link).unwrap().len() < 200, "the request is not buffered");
        }

        let kinds: Vec<_> = received.iter().map(|message| message.kind).collect();
        assert_eq!(kinds, [PacketKind::Ping, PacketKind::Request, PacketKind::Ping]);
        received.swap_remove(1)
    }

    #[test]
    fn an_oversized_request_is_replaced_and_keeps_the_link() {
        let ids = encode_ids(std::iter::repeat_n(("digest", "user:hash"), 100));
        let ids = IdList::from_encoded(&ids).unwrap();
        let large = &[7; 1000][..];

        for (body, auth) in [(large, None), (large, Some(ids)), (&[][..], Some(ids))] {
            for (op, expected) in [(OpCode::SetData, OpCode::Delete), (OpCode::Sync, OpCode::Sync)] {
                let data = ForwardedRequest { session: SessionId(5), xid: Xid(6), op: op.code(), body }.to_vec();
                let packet = Packet { auth, ..Packet::with_data(PacketKind::Request, Zxid(-1), &data) };
                for step in [1, 7, 500] {
                    let message = receive_oversized(packet, step);
                    let got = ForwardedRequest::decode(message.bytes()).unwrap();
                    assert_eq!((got.session, got.xid, got.op), (SessionId(5), Xid(6), expected.code()));
                }
            }
        }
    }

    /// A learner that reads nothing fills a bounded queue and loses its link. Other learners do not wait for
    /// it.
    #[test]
    fn a_learner_that_reads_too_slowly_is_disconnected() {
        let mut links = Links::new(1 << 20, QUEUE_MAX);
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let mut connect = || {
            let ours = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            ours.set_nonblocking(true).unwrap();
            let (theirs, remote) = listener.accept().unwrap();
            (links.dialed(ours, remote, &mut |_, _| Ok(())).unwrap(), theirs)
        };
        let (slow, _theirs) = connect();
        let (other, mut reads) = connect();
        // The record is shared, not copied, so only the queue grows.
        let record = Bytes::from(vec![7; 1 << 20]);
        for sent in 1..=(QUEUE_MAX >> 20) + 8 {
            links.send(slow, Message::with(PacketKind::Proposal, Zxid(sent as i64), record.clone()), sent << 20);
            links.flush(slow);
        }
        assert!(links.next(slow).is_none(), "the quorum may need it for what is not committed yet");
        links.send(slow, Message::about(PacketKind::Commit, Zxid(1)), 0);
        assert!(matches!(links.next(slow), Some(LinkEvent::End(why)) if why.contains("reads too slowly")));
        assert!(!links.links.contains_key(&slow), "its queue is gone");
        links.send(other, Message::about(PacketKind::Ping, Zxid(1)), 0);
        links.flush(other);
        reads.read_exact(&mut [0; 20]).unwrap();
    }

    /// Otherwise the learner would miss a handover, and the client that has requested it would get no reply.
    #[test]
    fn a_learner_reads_the_last_packets_of_its_leader_after_a_failed_write() {
        let mut links = Links::new(1 << 20, QUEUE_MAX);
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let ours = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (mut theirs, remote) = listener.accept().unwrap();
        let link = links.dialed(ours, remote, &mut |_, _| Ok(())).unwrap();
        theirs.write_all(&Packet::without_data(PacketKind::Commit, Zxid(1)).to_vec()).unwrap();
        drop(theirs);
        while links.links[&link].outbound.is_empty() {
            links.send(link, Message::about(PacketKind::Ack, Zxid(1)), 0);
            links.flush(link);
        }
        links.fill(link);
        assert!(matches!(links.next(link), Some(LinkEvent::Message(Message { kind: PacketKind::Commit, .. }))));
        assert!(matches!(links.next(link), Some(LinkEvent::End(_))));
    }

    /// Regression: the chunk came while the core was awake, so no wake-up was sent, and it waited for a timer.
    #[test]
    fn a_piece_that_arrives_after_the_last_write_is_work() {
        let mut links = Links::new(1 << 20, QUEUE_MAX);
        let remote = SocketAddr::from(([127, 0, 0, 1], 2888));
        let link = links.dialed(io::Cursor::new(Vec::new()), remote, &mut |_, _| Ok(())).unwrap();
        let (chunks, stream) = crossbeam::channel::bounded(1);
        links.stream(link, stream, Arc::new(()));
        links.flush(link);
        assert!(!links.has_chunks());
        chunks.send(StreamChunk::End).unwrap();
        assert!(links.has_chunks());
        links.flush(link);
        assert!(!links.has_chunks());
        assert!(links.has_streamed(link));
    }

    #[test]
    fn links_share_admission_by_bytes_and_only_a_full_one_has_an_excess() {
        let mut links = Links::new(1 << 20, 100_000);
        let remote = SocketAddr::from(([127, 0, 0, 1], 2888));
        let [large, small] = [(); 2].map(|()| links.dialed(io::empty(), remote, &mut |_, _| Ok(())).unwrap());
        let request =
            |session: u8, len| Message::with(PacketKind::Request, Zxid(-1), [vec![0; 7], vec![session; len]].concat());
        for _ in 0..3 {
            links.defer(large, request(1, 40_000));
        }
        for _ in 0..5 {
            links.defer(small, request(2, 10));
        }
        assert!(links.is_paused(large));
        assert!(links.delays_revalidation(small, SessionId(2)));
        assert!(!links.delays_revalidation(small, SessionId(1)));
        links.links.get_mut(&large).unwrap().deferred.pop();
        let order: Vec<_> = std::iter::from_fn(|| links.next_deferred()).map(|(link, _)| link).collect();
        assert_eq!(order, [large, small, small, small, small, small, large]);
        assert!(!links.delays_revalidation(small, SessionId(2)));
    }

    /// An unidentified peer cannot make this member buffer megabytes for a first packet.
    #[test]
    fn the_first_packet_of_a_link_has_a_small_limit() {
        let mut links = Links::new(1 << 20, QUEUE_MAX);
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        for (len, is_taken) in [(HANDSHAKE_MAX, true), (HANDSHAKE_MAX + 1, false)] {
            let mut theirs = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let (ours, remote) = listener.accept().unwrap();
            ours.set_nonblocking(true).unwrap();
            let link = links.accepted(ours, remote, &mut |_, _| Ok(())).unwrap();
            let data = Some(&[0; 2 * HANDSHAKE_MAX][..len]);
            let packet = Packet { kind: PacketKind::FollowerInfo, zxid: Zxid(0), data, auth: None };
            theirs.write_all(&packet.to_vec()).unwrap();
            let came = std::iter::repeat_with(|| {
                links.links.get_mut(&link).unwrap().readable = true;
                links.fill(link);
                links.next(link)
            });
            let came = came.flatten().next().unwrap();
            assert_eq!(matches!(came, LinkEvent::Message(_)), is_taken, "{len}");
        }
    }

    #[test]
    fn consecutive_acknowledgements_are_returned_as_the_last_one() {
        let mut links = Links::new(1 << 20, QUEUE_MAX);
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let mut theirs = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (ours, remote) = listener.accept().unwrap();
        let link = links.dialed(ours, remote, &mut |_, _| Ok(())).unwrap();
        let packets = [(PacketKind::Ack, 1 << 32), (PacketKind::Ack, 5), (PacketKind::Ack, 6), (PacketKind::Ping, -1)];
        let packets = packets.into_iter().chain([(PacketKind::Ack, 7), (PacketKind::Ack, 7), (PacketKind::Ack, 9)]);
        let bytes: Vec<u8> = packets.flat_map(|(kind, zxid)| Packet::without_data(kind, Zxid(zxid)).to_vec()).collect();
        theirs.write_all(&bytes).unwrap();
        drop(theirs);
        while links.links[&link].ended.is_none() {
            links.links.get_mut(&link).unwrap().readable = true;
            links.fill(link);
        }
        let came = std::iter::from_fn(|| match links.next(link) {
            Some(LinkEvent::Message(Message { kind, zxid, .. })) => Some((kind, zxid.0)),
            _ => None,
        });
        let expected = [(PacketKind::Ack, 1 << 32), (PacketKind::Ack, 6), (PacketKind::Ping, -1)];
        assert_eq!(came.collect::<Vec<_>>(), [&expected[..], &[(PacketKind::Ack, 7), (PacketKind::Ack, 9)]].concat());
    }
}
