//! Finds the nodes that upcoming requests will access, so that the tree can prefetch them together.
//!
//! **Invariant**: the requests are unchecked input. One that cannot be read is skipped here, and refused when its turn
//! comes.
//!
//! **Not here**: why and how nodes are prefetched ([`corral_engine::tree::prefetch`]).

use corral_engine::Tree;
use corral_engine::tree::prefetch::{BATCH, Prefetch};
use corral_net::split_frames;
use corral_proto::peer::learner::ForwardedRequest;
use corral_proto::peer::{Packet, PacketKind};
use corral_proto::{Decoder, OpCode, RequestHeader};

/// A longer path is not prefetched, because hashing it a second time takes longer than its cache misses.
const PATH_MAX: usize = 1024;

/// Prefetches for the first few requests, each given as its operation and its body.
fn requests<'a>(tree: &Tree, requests: impl Iterator<Item = (OpCode, &'a [u8])>) {
    tree.prefetch(|batch| {
        for (op, body) in requests.take(2 * BATCH) {
            add(batch, op, body);
        }
    });
}

/// Prefetches for a client's request `frame`, and for the next complete frames in the bytes that `follow` it, [`BATCH`]
/// in all. Writes count only if this core `sequences` them.
pub fn frames(tree: &Tree, frame: &[u8], follow: &[u8], sequences: bool) {
    // A frame is encoded like a buffer.
    let mut follow = Decoder::new(follow);
    let frames = std::iter::once(frame).chain(std::iter::from_fn(|| follow.buffer().ok().flatten()));
    let is_read = |op| matches!(op, OpCode::Exists | OpCode::GetData | OpCode::GetChildren | OpCode::GetChildren2);
    requests(tree, frames.take(BATCH).filter_map(request).filter(|(op, _)| sequences || is_read(*op)));
}

/// Prefetches for the piggybacked reads of several writes, each given as its frames.
pub fn piggybacked<'a>(tree: &Tree, reads: impl Iterator<Item = &'a [u8]>) {
    let mut reads = reads.flat_map(split_frames).filter_map(request).peekable();
    if reads.peek().is_some() {
        requests(tree, reads);
    }
}

/// Prefetches for the requests among the next few `packets` of a learner.
pub fn forwarded<'a>(tree: &Tree, packets: impl Iterator<Item = Packet<'a>>) {
    let forwarded = packets.take(2 * BATCH).filter(|packet| packet.kind == PacketKind::Request).filter_map(|packet| {
        let request = ForwardedRequest::decode(packet.data?).ok()?;
        Some((OpCode::from_code(request.op)?, request.body))
    });

    let mut forwarded = forwarded.take(BATCH).peekable();
    if forwarded.peek().is_some() {
        requests(tree, forwarded);
    }
}

fn request(frame: &[u8]) -> Option<(OpCode, &[u8])> {
    let mut decoder = Decoder::new(frame);
    let header = RequestHeader::decode(&mut decoder).ok()?;
    let op = OpCode::from_code(header.op)?;
    Some((op, decoder.rest()))
}

/// The body of each of these operations begins with its path.
fn add(batch: &mut Prefetch<'_>, op: OpCode, body: &[u8]) {
    let Ok(Some(path)) = Decoder::new(body).buffer() else { return };
    if path.len() > PATH_MAX {
        return;
    }

    match op {
        OpCode::GetData => batch.node(path),
        OpCode::Exists | OpCode::SetData => batch.stat(path),
        OpCode::GetChildren | OpCode::GetChildren2 => batch.children(path),
        OpCode::Create | OpCode::Create2 | OpCode::CreateContainer | OpCode::CreateTtl | OpCode::Delete => {
            batch.stat_and_parent(path)
        }
        _ => {}
    }
}
