//! Tells the [`Sampler`] which client has used which path.
//!
//! A read is recorded with its reply, whose size matters most. A write is recorded when it is sent to the replica.
//!
//! **Invariant**: no request is decoded for this unless it is sampled.

use crate::options::{DigestOptions, Hash};
use crate::requests::identity::Identities;
use crate::requests::is_write;
use crate::requests::scheme::Scheme;
use crate::stages::client::Client;
use crate::traffic::namespaces::{Names, Namespaces};
use crate::traffic::ranking::Measure;
use crate::traffic::sampler::{Operation, PATH_BYTES_MAX, Sampler, Samples, Selected};
use corral_proto::keeper::{Batch, Write};
use corral_proto::{Decoder, MultiOp, OpCode, SessionId};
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

/// The client of a connection.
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

/// What one worker records.
pub(super) struct Attribution {
    pub(super) sampler: Sampler,
    pub(super) namespace_reads: Namespaces,
}

/// A worker that shares no samples keeps a few of its own.
impl Default for Attribution {
    fn default() -> Attribution {
        Attribution::new(Samples::new(16), Names::default(), 0)
    }
}

impl Attribution {
    pub(super) fn new(samples: Samples, names: Names, seed: u64) -> Attribution {
        Attribution { sampler: Sampler::new(samples, seed), namespace_reads: Namespaces::sharing(names) }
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

    /// Records a write or a `sync`.
    #[inline(always)]
    pub(super) fn write(&mut self, now: Duration, by: &mut Requester<'_>, op: OpCode, path: &[u8], body: &[u8]) {
        if op != OpCode::Multi {
            let what = Operation::request(op, path);
            self.record(now, by, if is_write(op) { Measure::Writes } else { Measure::Reads }, what, 1);
            return self.record(now, by, Measure::Bytes, what, REQUEST_HEADER_BYTES + body.len());
        }

        let estimated_parts = 1 + body.len() / (PART_BYTES_MIN + path.len());
        if let Some(selected) = self.sampler.select(now, Measure::Writes, estimated_parts) {
            self.offer_parts(selected, by, body, |_| 1);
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
        Write::Standard(Delete(node) | Check(node)) | Write::CheckNotExists(node) => (node.path, None),
        Write::RemoveRecursive { path, .. } => (path, None),
    }
}
