//! The send queue of one link, in order.
//!
//! The data of proposals is not copied into the queue. Its parts are slices of the memory that the log
//! writes, and they go out in vectored writes. A snapshot or a range of the on-disk log is also one part.
//! Another thread makes its bytes as fast as the socket takes them, and later parts wait.
//!
//! **Invariants**: nothing is sent after an incomplete stream; the queue counts all memory that its parts
//! keep alive.
//!
//! **Not here**: what happens when the queue reaches its bound ([`super::links`]).

use crate::budget::Budget;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use corral_proto::peer::{Packet, PacketKind};
use corral_proto::{IdList, Jute};
use corral_zab::message::Message;
use crossbeam::channel::{Receiver, TryRecvError};
use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice, Write};
use std::sync::Arc;

/// Upper bound for the parts in one vectored write.
const SLICES: usize = 256;

/// The encoding of a packet's list of identities, if it has none.
const NO_FIELDS: [u8; 4] = (-1i32).to_be_bytes();

enum Part {
    /// Bytes in shared memory, such as a proposal in the log's memory, and the number of bytes that this part
    /// keeps alive.
    Shared(Bytes, usize),
    /// This many bytes of [`SendQueue::own`]: packets, or the framing around a proposal.
    Own(usize),
    /// A stream that another thread makes. That thread holds a weak reference, and stops when this part is
    /// dropped.
    Stream(
        Receiver<StreamChunk>,
        #[expect(dead_code, reason = "dropped to stop the thread that makes the stream")] Arc<()>,
    ),
}

/// A chunk of a stream that another thread makes.
pub enum StreamChunk {
    Bytes(Bytes),
    End,
    /// The stream ended early, for this reason. Nothing may be sent after it.
    Broken(String),
}

pub(super) struct SendQueue {
    parts: VecDeque<Part>,
    own: BytesMut,
    /// Bytes of memory that the parts keep alive.
    pub(super) budget: Budget,
    /// All bytes that were ever queued, and those of them that were written.
    pub(super) queued: u64,
    pub(super) sent: u64,
    /// Whether a chunk of the stream at the front has been taken.
    begun: bool,
    pub(super) has_streamed: bool,
    pub(super) broken: Option<String>,
    /// A stream ended before its first chunk. The queue was emptied, and the replica must send something
    /// else. Until then nothing is sent: what was queued since follows the stream.
    pub(super) failed_before_start: bool,
}

impl SendQueue {
    pub(super) fn new(max: usize) -> SendQueue {
        SendQueue {
            parts: VecDeque::new(),
            own: BytesMut::new(),
            budget: Budget::new(max),
            queued: 0,
            sent: 0,
            begun: false,
            has_streamed: false,
            broken: None,
            failed_before_start: false,
        }
    }

    fn own(&mut self, write: impl FnOnce(&mut BytesMut)) {
        let before = self.own.len();
        write(&mut self.own);
        let len = self.own.len() - before;
        self.budget.charge(len);
        self.queued += len as u64;

        match self.parts.back_mut() {
            Some(Part::Own(last)) => *last += len,
            _ => self.parts.push_back(Part::Own(len)),
        }
    }

    /// Queues a stream. `wanted` lives as long as the stream is in the queue.
    pub(super) fn stream(&mut self, chunks: Receiver<StreamChunk>, wanted: Arc<()>) {
        self.parts.push_back(Part::Stream(chunks, wanted));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Returns true once if a stream failed before its first chunk. Everything queued after it is dropped.
    pub(super) fn take_start_failure(&mut self) -> bool {
        let has_failed = self.failed_before_start;
        if has_failed {
            self.clear();
        }
        has_failed
    }

    fn clear(&mut self) {
        *self = SendQueue { queued: self.sent, sent: self.sent, ..SendQueue::new(self.budget.max()) };
    }

    /// Returns true if a stream is at the front of the queue.
    pub(super) fn is_streaming(&self) -> bool {
        matches!(self.parts.front(), Some(Part::Stream(..)))
    }

    /// Returns true if the stream at the front of the queue has a chunk that no write has taken yet.
    pub(super) fn has_chunk(&self) -> bool {
        matches!(self.parts.front(), Some(Part::Stream(chunks, _)) if !chunks.is_empty())
    }

    pub(super) fn packet(&mut self, message: Message) {
        let Message { kind, zxid, data, auth, charge } = message;
        match data {
            Some(data) if kind == PacketKind::Proposal || kind == PacketKind::Inform => {
                self.own(|out| {
                    out.put_i32(kind as i32);
                    out.put_i64(zxid.0);
                    out.put_i32(data.len() as i32);
                });
                self.budget.charge(charge);
                self.queued += data.len() as u64;
                self.parts.push_back(Part::Shared(data, charge));
                self.own(|out| out.put_slice(auth.as_deref().unwrap_or(&NO_FIELDS)));
            }
            data => {
                let auth = auth.as_deref().map(|ids| IdList::from_encoded(ids).expect("encoded by this server"));
                self.own(|out| Packet { kind, zxid, data: data.as_deref(), auth }.encode(out));
            }
        }
    }

    /// Writes as much as the socket takes.
    pub(super) fn write(&mut self, stream: &mut impl Write) -> io::Result<()> {
        while !self.parts.is_empty() && !self.failed_before_start {
            if let Some(Part::Stream(chunks, _)) = self.parts.front() {
                match chunks.try_recv() {
                    Ok(StreamChunk::Bytes(chunk)) => {
                        self.begun = true;
                        let charge = chunk.len();
                        self.budget.charge(charge);
                        self.queued += charge as u64;
                        self.parts.push_front(Part::Shared(chunk, charge));
                    }
                    Ok(StreamChunk::End) => {
                        self.begun = false;
                        self.has_streamed = true;
                        self.parts.pop_front();
                        continue;
                    }
                    // The other thread wakes this core when the next chunk is ready.
                    Err(TryRecvError::Empty) => return Ok(()),
                    Ok(StreamChunk::Broken(_)) if !self.begun => {
                        self.clear();
                        self.failed_before_start = true;
                        return Ok(());
                    }
                    Ok(StreamChunk::Broken(why)) => return Err(self.abort_stream(why)),
                    Err(TryRecvError::Disconnected) => return Err(self.abort_stream("its thread is gone".to_owned())),
                }
            }

            let mut slices = [IoSlice::new(&[]); SLICES];
            let count = self.gather(&mut slices);
            match stream.write_vectored(&slices[..count]) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(written) => self.wrote(written),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Fills `slices` with the parts before the first stream. Returns how many it has filled.
    fn gather<'a>(&'a self, slices: &mut [IoSlice<'a>; SLICES]) -> usize {
        let mut count = 0;
        let mut own = &self.own[..];
        for part in self.parts.iter().take(SLICES) {
            let slice = match part {
                Part::Shared(bytes, _) => &bytes[..],
                Part::Own(len) => {
                    let (front, rest) = own.split_at(*len);
                    own = rest;
                    front
                }
                Part::Stream(..) => break,
            };
            slices[count] = IoSlice::new(slice);
            count += 1;
        }
        count
    }

    /// Records why the stream ended early. Nothing can be sent after the gap.
    fn abort_stream(&mut self, why: String) -> io::Error {
        io::Error::other(self.broken.get_or_insert(why).clone())
    }

    fn wrote(&mut self, mut written: usize) {
        self.sent += written as u64;
        while let Some(part) = self.parts.front_mut() {
            let (taken, is_sent) = match part {
                Part::Shared(bytes, charge) => {
                    let taken = written.min(bytes.len());
                    bytes.advance(taken);
                    let is_sent = bytes.is_empty();
                    self.budget.uncharge(if is_sent { *charge } else { 0 });
                    (taken, is_sent)
                }
                Part::Own(len) => {
                    let taken = written.min(*len);
                    *len -= taken;
                    self.budget.uncharge(taken);
                    self.own.advance(taken);
                    (taken, *len == 0)
                }
                Part::Stream(..) => return,
            };

            written -= taken;
            if !is_sent {
                return;
            }
            self.parts.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::budget::Bounds;
    use crate::requests::identity::Identities;
    use corral_proto::Zxid;
    use corral_proto::peer::Parsed;
    use std::io::Read;

    const QUEUE_MAX: usize = Bounds::PRODUCTION.learner;

    /// From the moment a record is encoded, its bytes are not copied on their way to a learner.
    #[test]
    fn proposals_are_sent_from_the_logs_memory_without_a_copy() {
        let record = Bytes::from_static(b"a transaction");
        let mut outbound = SendQueue::new(QUEUE_MAX);
        outbound.packet(Message::about(PacketKind::Commit, Zxid(1)));
        outbound.packet(Message::with(PacketKind::Proposal, Zxid(2), record.clone()));
        outbound.packet(Message::about(PacketKind::Commit, Zxid(2)));
        let shared: Vec<&Bytes> = outbound
            .parts
            .iter()
            .filter_map(|part| match part {
                Part::Shared(bytes, _) => Some(bytes),
                _ => None,
            })
            .collect();
        assert_eq!(shared.len(), 1);
        assert_eq!(shared[0].as_ptr(), record.as_ptr());
        assert_eq!(outbound.parts.len(), 3, "adjacent packets and framing share one part");
    }

    /// Recorded between two Apache servers: the requests that the follower forwarded for its client at
    /// 127.0.0.1.
    #[test]
    fn a_forwarded_request_has_the_same_bytes_as_apaches() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../net/proto/tests/golden/follower-session.json");
        let recorded: serde_json::Value = serde_json::from_str(&std::fs::read_to_string(path).unwrap()).unwrap();
        let of_clients = recorded["messages"].as_array().unwrap().iter().filter(|message| {
            message["type"] == "REQUEST" && message["decoded"].as_str().is_some_and(|text| text.contains("127.0.0.1"))
        });
        let mut count = 0;
        for message in of_clients {
            let hex = message["hex"].as_str().unwrap().as_bytes();
            let digit = |pair| u8::from_str_radix(str::from_utf8(pair).unwrap(), 16).unwrap();
            let bytes: Vec<u8> = hex.chunks(2).map(digit).collect();
            let Ok(Parsed::Complete(packet, _)) = Packet::parse(&bytes, 1 << 20) else { panic!("{message}") };
            let auth = Some(Identities::from_address([127, 0, 0, 1].into()).encoded().clone());
            let request = Message::with(PacketKind::Request, Zxid(-1), packet.data.unwrap().to_vec());
            let mut outbound = SendQueue::new(QUEUE_MAX);
            outbound.packet(Message { auth, ..request });
            assert_eq!(outbound.own, bytes);
            count += 1;
        }
        assert_eq!(count, 3, "the recording has three client requests");
    }

    /// The queue counts the memory that a slice keeps alive, not the length of the slice.
    #[test]
    fn a_slice_counts_the_memory_that_it_keeps_alive() {
        let mut outbound = SendQueue::new(QUEUE_MAX);
        outbound.packet(Message { charge: 4096, ..Message::with(PacketKind::Proposal, Zxid(1), "small") });
        assert_eq!(outbound.budget.charged(), 4096 + 16 + 4);
        outbound.wrote(16 + 2);
        assert_eq!(outbound.budget.charged(), 4096 + 4, "half a record keeps all of its memory alive");
        outbound.wrote(3 + 4);
        assert_eq!((outbound.budget.charged(), outbound.parts.len()), (0, 0));
    }

    #[test]
    fn nothing_is_sent_after_an_incomplete_stream() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        for (last, is_whole) in
            [(Some(StreamChunk::End), true), (Some(StreamChunk::Broken("gone".to_owned())), false), (None, false)]
        {
            let mut ours = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            ours.set_nonblocking(true).unwrap();
            let mut theirs = listener.accept().unwrap().0;
            let (chunks, stream) = crossbeam::channel::bounded(2);
            chunks.send(StreamChunk::Bytes(Bytes::from_static(b"part"))).unwrap();
            for last in last.into_iter() {
                chunks.send(last).unwrap();
            }
            drop(chunks);
            let mut outbound = SendQueue::new(QUEUE_MAX);
            outbound.parts.push_back(Part::Stream(stream, Arc::new(())));
            outbound.packet(Message::about(PacketKind::NewLeader, Zxid(1)));
            for _ in 0..2 {
                assert_eq!(outbound.write(&mut ours).is_ok(), is_whole);
            }
            assert_eq!(outbound.broken.is_some(), !is_whole);
            drop(ours);
            let mut sent = Vec::new();
            theirs.read_to_end(&mut sent).unwrap();
            let after = Packet { kind: PacketKind::NewLeader, zxid: Zxid(1), data: None, auth: None }.to_vec();
            assert_eq!(sent, [&b"part"[..], if is_whole { &after } else { &[] }].concat());
        }
    }

    /// Regression: a learner whose snapshot was of the last epoch got the newest transactions of this one without those
    /// before them, and logged them.
    #[test]
    fn nothing_is_sent_that_follows_a_stream_without_a_beginning() {
        let (chunks, stream) = crossbeam::channel::bounded(1);
        chunks.send(StreamChunk::Broken("gone".to_owned())).unwrap();
        let mut outbound = SendQueue::new(QUEUE_MAX);
        let mut sent = Vec::<u8>::new();
        outbound.stream(stream, Arc::new(()));
        outbound.write(&mut sent).unwrap();
        outbound.packet(Message::with(PacketKind::Inform, Zxid(7), &b"seven"[..]));
        outbound.write(&mut sent).unwrap();
        assert!(sent.is_empty());
        assert!(outbound.take_start_failure());
        assert!(!outbound.take_start_failure());
        outbound.packet(Message::about(PacketKind::Snap, Zxid(9)));
        outbound.write(&mut sent).unwrap();
        assert_eq!(sent, Packet { kind: PacketKind::Snap, zxid: Zxid(9), data: None, auth: None }.to_vec());
    }

    #[test]
    fn a_partial_write_continues_where_it_stopped() {
        let packets = [
            Message::with(PacketKind::Proposal, Zxid(1), &b"one"[..]),
            Message::about(PacketKind::Commit, Zxid(1)),
            Message::with(PacketKind::Inform, Zxid(2), &b"two"[..]),
        ];
        let encoded: Vec<u8> = packets
            .iter()
            .flat_map(|Message { kind, zxid, data, .. }| {
                Packet { kind: *kind, zxid: *zxid, data: data.as_deref(), auth: None }.to_vec()
            })
            .collect();
        for step in 1..encoded.len() {
            let mut outbound = SendQueue::new(QUEUE_MAX);
            let mut at = 0;
            for packet in packets.iter().cloned() {
                outbound.packet(packet);
            }
            assert_eq!(outbound.budget.charged(), encoded.len());
            while at < encoded.len() {
                let mut rest = Vec::new();
                let mut own = &outbound.own[..];
                for part in &outbound.parts {
                    match part {
                        Part::Shared(bytes, _) => rest.extend_from_slice(bytes),
                        Part::Own(len) => {
                            rest.extend_from_slice(&own[..*len]);
                            own = &own[*len..];
                        }
                        Part::Stream(..) => unreachable!("this test queues no stream"),
                    }
                }
                assert_eq!(rest, encoded[at..], "in steps of {step}");
                let now = step.min(rest.len());
                outbound.wrote(now);
                at += now;
            }
            assert!(outbound.parts.is_empty());
            assert!(outbound.budget.charged() == 0);
        }
    }
}
