//! Piggybacked reads: small reads between two writes of a connection go to the replica with the second write, and are
//! answered right before it is applied. So they do not stall the connection's pipeline.
//!
//! Watches belong to the worker. It registers that of a piggybacked read when the reply is delivered, which is after
//! the events of all changes that the read has seen, and before those of all later ones.
//!
//! Backpressure is only possible until the write is sent, because the reads must then be answered before it is applied.
//! So a read stays with the worker if its reply is large, or if the connection's own writes in flight can make it
//! large. Other clients' writes cannot be foreseen, and [`READS_WITH_WRITE_BYTES_MAX`] allows for their effect.
//!
//! **Invariant** (R3): the watch of such a read is in the watch filter from the moment when the read is sent, so the
//! worker gets every later change that fires it.
//!
//! **Not here**: when a write may pass queued reads ([`super::conn`]), and the replies ([`super::reads`]).

use super::accounts::SMALL_READ_BYTES_MAX;
use super::incoming::Incoming;
use super::reads::{View, encode, execute_read, has_short_list, watch_of};
use crate::clients::delivery::{Delivery, Item};
use crate::clients::watch::WatchKind;
use crate::clients::watch_filter::FilterKey;
use crate::requests::READS_WITH_WRITE_BYTES_MAX;
use crate::requests::session::ConnId;
use corral_engine::Tree;
use corral_net::{put_frame, split_frames};
use corral_proto::{Decoder, ErrorCode, OpCode, Request};

/// The sizes of a connection's writes in flight, which bound how much they can enlarge the reply to a later read.
#[derive(Debug, Default)]
pub(super) struct WritesInFlight {
    pub(super) bytes: usize,
    /// The number of writes above [`SMALL_READ_BYTES_MAX`].
    large: usize,
}

impl WritesInFlight {
    pub(super) fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
        self.large += usize::from(bytes > SMALL_READ_BYTES_MAX);
    }

    pub(super) fn remove(&mut self, bytes: usize) {
        self.bytes -= bytes;
        self.large -= usize::from(bytes > SMALL_READ_BYTES_MAX);
    }

    /// Returns true if the writes can make the reply to a read large. A value is replaced, whereas children accumulate.
    pub(super) fn may_enlarge_reply(&self, op: OpCode) -> bool {
        match op {
            OpCode::Exists => false,
            OpCode::GetData => self.large > 0,
            _ => self.bytes > SMALL_READ_BYTES_MAX,
        }
    }
}

/// For a request that reads a single node, whether it requests a watch. `None` for all other requests.
pub(super) fn watch_flag(op: OpCode, body: &[u8]) -> Option<bool> {
    peek_read(op, body).map(|(_, _, watch)| watch)
}

/// The watches that the reads in `frames` request.
pub(super) fn watches_of(frames: &[u8]) -> impl Iterator<Item = FilterKey> {
    split_frames(frames).filter_map(Incoming::read).filter_map(|read| {
        let (kind, path, watch) = peek_read(read.op?, read.body())?;
        watch.then(|| FilterKey::new(kind.scope(), path))
    })
}

/// The path and the flag of a request that reads a single node. The path is decoded once, for the reply.
fn peek_read(op: OpCode, body: &[u8]) -> Option<(WatchKind, &[u8], bool)> {
    let kind = match op {
        OpCode::Exists | OpCode::GetData => WatchKind::Data,
        OpCode::GetChildren | OpCode::GetChildren2 => WatchKind::Child,
        _ => return None,
    };

    let mut body = Decoder::new(body);
    Some((kind, body.buffer().ok()??, body.bool().ok()?))
}

/// Returns true if the reply to the read of a single node is known to have at most about `bytes_max`.
pub(super) fn has_small_reply(tree: &Tree, op: OpCode, body: &[u8], bytes_max: usize) -> bool {
    if op == OpCode::Exists || (op == OpCode::GetData && tree.longest_data() <= bytes_max) {
        return true;
    }

    match Request::decode(op, body) {
        Ok(Request::GetData(read)) => {
            tree.find(read.path).is_none_or(|id| tree.stat(id).data_length as usize <= bytes_max)
        }
        Ok(Request::GetChildren(read) | Request::GetChildren2(read)) => {
            tree.find(read.path).is_none_or(|id| has_short_list(tree, id, bytes_max))
        }
        _ => false,
    }
}

/// Answers the reads in `frames` from the current tree. Closes the connection and returns false if the replies have
/// become too large.
pub fn answer_piggybacked(view: &View<'_>, conn: ConnId, frames: &[u8], out: &mut Delivery) -> bool {
    let zxid = view.tree.last_applied();
    let begin = out.bytes.len();
    for frame in split_frames(frames) {
        let start = out.bytes.len();
        if start - begin > READS_WITH_WRITE_BYTES_MAX {
            out.items.push(Item::Close { conn });
            return false;
        }

        let incoming = Incoming::read(frame).expect("the worker has read the header before");
        let xid = incoming.xid;
        let op = incoming.op.expect("it is one of the reads");
        let request = Request::decode(op, incoming.body()).map_err(|_| ErrorCode::MarshallingError);

        let mut scratch = Vec::new();
        let response = request.and_then(|request| execute_read(view, None, request, &mut scratch));
        put_frame(&mut out.bytes, |out| encode(&response, xid, zxid, out));
        let end = out.bytes.len();
        out.items.push(Item::Reply { conn, xid, op, zxid, frame: start..end, last: false });

        if let Ok(request) = request
            && let Some((kind, path)) = watch_of(request, &response)
        {
            out.bytes.extend_from_slice(path.as_bytes());
            out.items.push(Item::Watch { conn, kind, path: end..out.bytes.len() });
        }
    }
    true
}
