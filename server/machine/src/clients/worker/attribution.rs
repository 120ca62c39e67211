//! Tells the [`Sampler`] which client has used which path.
//!
//! A read is recorded with its reply, whose size matters most. A write is recorded when it is sent to the replica,
//! and its failure with its reply.
//!
//! **Invariants**: no request is decoded for this unless it is sampled. Every error in a reply is counted once.

use super::queue::ByteQueue;
use crate::options::{DigestOptions, Hash, Scheme};
use crate::requests::identity::Identities;
use crate::requests::is_write;
use crate::stages::client::Client;
use crate::traffic::errors::Errors;
use crate::traffic::namespaces::{Names, Namespaces};
use crate::traffic::ranking::Measure;
use crate::traffic::sampler::{Operation, PATH_BYTES_MAX, Sampler, Samples, Selected};
use corral_net::{put_frame, split_frames};
use corral_proto::keeper::{Batch, Write};
use corral_proto::{Decoder, ErrorCode, MultiOp, OpCode, SessionId, Xid};
use std::sync::Arc;
use std::time::Duration;

/// The length field and the header of a reply.
pub(super) const REPLY_HEADER_BYTES: usize = 20;
/// The same for a request.
const REQUEST_HEADER_BYTES: usize = 12;
/// The header of an operation in a multi.
const PART_HEADER_BYTES: usize = 9;
/// The same with the length of its path and a version.
const PART_BYTES_MIN: usize = PART_HEADER_BYTES + 8;
/// What a read takes beside its path and its result.
const READ_OVERHEAD: usize = REQUEST_HEADER_BYTES + 5 + REPLY_HEADER_BYTES;

/// The beginning of the first path in a request. Empty if it has none. A body of another kind may be a password.
#[inline(always)]
pub(super) fn first_path(op: OpCode, body: &[u8]) -> &[u8] {
    use OpCode::*;
    let body = match op {
        Exists | GetData | GetChildren | GetChildren2 | GetAcl | GetAllChildrenNumber | GetEphemerals | Sync => body,
        AddWatch | CheckWatches | RemoveWatches => body,
        Create | Create2 | CreateContainer | CreateTtl | Delete | SetData | SetAcl => body,
        Multi => body.get(PART_HEADER_BYTES..).unwrap_or_default(),
        _ => return &[],
    };
    let path = Decoder::new(body).buffer().ok().flatten().unwrap_or_default();
    &path[..path.len().min(PATH_BYTES_MAX + 1)]
}

pub(super) struct Requester<'a> {
    pub(super) session: SessionId,
    pub(super) identities: &'a Identities,
    /// Its description, with the size of the identities that it had then. They only grow.
    pub(super) cached: &'a mut Option<(usize, Arc<Client>)>,
}

impl Requester<'_> {
    #[cold]
    pub(super) fn client(&mut self) -> &Arc<Client> {
        let size = self.identities.encoded().len();
        self.cached.take_if(|(known, _)| *known != size);

        let (_, client) = self.cached.get_or_insert_with(|| {
            let user = |(scheme, id)| (scheme, public_name(scheme, id));
            (size, Arc::new(Client::new(self.session, self.identities.list().iter().map(user))))
        });
        client
    }
}

/// The part of an identity that anybody may see.
fn public_name<'a>(scheme: &str, id: &'a str) -> &'a str {
    if scheme != Scheme::Digest.name() {
        return id;
    }

    // Credentials without a colon are their own user name.
    let user = Scheme::Digest.user(id);
    let is_secret = Hash::ALL.into_iter().any(|hash| DigestOptions { hash, super_digest: None }.identity(user) == id);
    if is_secret { "" } else { user }
}

/// The sampled multis of a connection that have no reply yet. If one fails, that is attributed to all of its paths,
/// which the reply does not name. Each is a frame with its xid, its [`Selected::scale`], and a frame for each path.
#[derive(Debug, Default)]
pub(super) struct SampledMultis(pub(super) ByteQueue);

impl SampledMultis {
    #[cold]
    fn push(&mut self, xid: Xid, selected: Selected, multi: &[u8]) {
        self.0.put_frame(|out| {
            out.extend(xid.0.to_be_bytes());
            out.extend(selected.scale.to_be_bytes());
            let _ = Batch::<Write<'_>>::decode_with(multi, |write| {
                let (path, _) = path_and_data(write);
                put_frame(out, |out| out.extend_from_slice(&path.as_bytes()[..path.len().min(PATH_BYTES_MAX + 1)]));
            });
        });
    }

    /// The scale and the paths of the oldest one, if it has this xid.
    #[inline]
    fn front(&self, xid: Xid) -> Option<(f32, &[u8])> {
        let frame = split_frames(self.0.rest()).next()?;
        let (scale, paths) = frame.strip_prefix(&xid.0.to_be_bytes())?.split_first_chunk()?;
        Some((f32::from_be_bytes(*scale), paths))
    }

    /// Forgets the oldest one, if it has this xid.
    #[inline]
    pub(super) fn on_reply(&mut self, xid: Xid) {
        if let Some((_, paths)) = self.front(xid) {
            // The length of the frame, the xid and the scale precede the paths.
            self.0.advance_and_shrink(3 * 4 + paths.len());
        }
    }
}

pub(super) struct Attribution {
    pub(super) sampler: Sampler,
    pub(super) namespace_reads: Namespaces,
    pub(super) errors: Errors,
}

/// A worker that shares no samples keeps a few of its own.
impl Default for Attribution {
    fn default() -> Attribution {
        Attribution::new(Samples::new(16), Names::default(), 0)
    }
}

impl Attribution {
    pub(super) fn new(samples: Samples, names: Names, seed: u64) -> Attribution {
        Attribution {
            sampler: Sampler::new(samples, seed),
            namespace_reads: Namespaces::sharing(names),
            errors: Errors::default(),
        }
    }

    #[inline(always)]
    pub(super) fn record(
        &mut self,
        now: Duration,
        by: &mut Requester<'_>,
        measure: Measure,
        what: Operation<'_>,
        weight: usize,
    ) {
        if let Some(selected) = self.sampler.select(now, measure, weight) {
            self.sampler.offer(selected, weight, by.client(), what);
        }
    }

    /// Records a read whose reply has `result_bytes` behind its header. A failed one has none.
    #[inline(always)]
    pub(super) fn read(&mut self, now: Duration, by: &mut Requester<'_>, op: OpCode, path: &[u8], result_bytes: usize) {
        let bytes = path.len() + result_bytes;
        let what = Operation::request(op, path);
        self.record(now, by, Measure::Reads, what, 1);
        self.record(now, by, Measure::Bytes, what, READ_OVERHEAD + bytes);

        let reads_node = matches!(op, OpCode::Exists | OpCode::GetData | OpCode::GetChildren | OpCode::GetChildren2);
        if reads_node && result_bytes > 0 {
            self.namespace_reads.record(path, bytes as u64);
        }
    }

    /// Records that an operation has failed. The operation itself is recorded separately.
    #[inline]
    pub(super) fn fail(&mut self, now: Duration, by: &mut Requester<'_>, op: OpCode, path: &[u8], error: ErrorCode) {
        self.errors.record(now, error);
        if let Some(selected) = self.sampler.select_failure(now, error) {
            self.sampler.offer(selected, 1, by.client(), Operation::request(op, path));
        }
    }

    /// Records that the multi with this `xid` has failed. It is one reply, and a failure of each of its operations.
    pub(super) fn fail_multi(
        &mut self,
        now: Duration,
        by: &mut Requester<'_>,
        sampled: &SampledMultis,
        xid: Xid,
        error: ErrorCode,
    ) {
        self.errors.record(now, error);
        let Some((scale, paths)) = sampled.front(xid) else { return };

        let selected = self.sampler.inherit_failure(now, error, scale);
        for path in split_frames(paths) {
            self.sampler.offer(selected, 1, by.client(), Operation::request(OpCode::Multi, path));
        }
    }

    #[inline(always)]
    pub(super) fn write(&mut self, now: Duration, by: &mut Requester<'_>, op: OpCode, path: &[u8], body: &[u8]) {
        let what = Operation::request(op, path);
        self.record(now, by, if is_write(op) { Measure::Writes } else { Measure::Reads }, what, 1);
        self.record(now, by, Measure::Bytes, what, REQUEST_HEADER_BYTES + body.len());
    }

    #[inline(always)]
    pub(super) fn multi(
        &mut self,
        now: Duration,
        by: &mut Requester<'_>,
        sampled: &mut SampledMultis,
        xid: Xid,
        body: &[u8],
    ) {
        let estimated_parts = 1 + body.len() / (PART_BYTES_MIN + first_path(OpCode::Multi, body).len());
        if let Some(selected) = self.sampler.select(now, Measure::Writes, estimated_parts) {
            self.offer_parts(selected, by, body, |_| 1);
            sampled.push(xid, selected, body);
        }
        if let Some(selected) = self.sampler.select(now, Measure::Bytes, body.len()) {
            self.offer_parts(selected, by, body, |bytes| bytes);
        }
    }

    /// `weigh` gets the size of an operation.
    #[cold]
    fn offer_parts(&mut self, selected: Selected, by: &mut Requester<'_>, multi: &[u8], weigh: fn(usize) -> usize) {
        let mut is_empty = true;
        let _ = Batch::<Write<'_>>::decode_with(multi, |write| {
            let (path, data) = path_and_data(write);
            let bytes = PART_BYTES_MIN + path.len() + data.map_or(0, <[u8]>::len);
            self.sampler.offer(selected, weigh(bytes), by.client(), Operation::request(OpCode::Multi, path.as_bytes()));
            is_empty = false;
        });

        if is_empty {
            self.sampler.offer(selected, weigh(multi.len()), by.client(), Operation::request(OpCode::Multi, &[]));
        }
    }
}

fn path_and_data(write: Write<'_>) -> (&str, Option<&[u8]>) {
    use MultiOp::*;
    match write {
        Write::Standard(Create(create) | Create2(create) | CreateContainer(create) | CreateTtl(create, _))
        | Write::CreateIfNotExists(create) => (create.path, create.data),
        Write::Standard(SetData(set)) => (set.path, set.data),
        Write::Standard(Delete(node) | Check(node))
        | Write::CheckNotExists(node)
        | Write::CheckStat(node, _)
        | Write::TryRemove(node) => (node.path, None),
        Write::RemoveRecursive { path, .. } => (path, None),
    }
}
