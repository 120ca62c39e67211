//! The extensions of ClickHouse Keeper at a client's connection: which of them are accepted, the computed nodes below
//! `/keeper`, and the extended reads.
//!
//! A request with one of Keeper's operation numbers is scheduled and counted as the standard operation that resembles
//! it ([`Incoming::read`]). A filtered list without a filter also executes as one.
//!
//! **Invariants**: an extension that is not offered, or cannot be decoded, is answered as ZooKeeper answers it; the
//! offered flags only grow while a connection has a session; nothing is computed below a `/keeper` node that is in
//! the tree.
//!
//! **Not here**: executing the reads ([`super::multi_read`]), the extended writes ([`super::extended_writes`]).

use super::Worker;
use super::conn::Phase;
use super::incoming::Incoming;
use super::long_reads::Query;
use super::multi_read::{MultiRead, ReplyForm};
use super::reads::View;
use super::slices::LOOKUP_COST;
use crate::clients::watch::WatchKind;
use corral_engine::Tree;
use corral_engine::tree::child_list::Progress;
use corral_proto::keeper::{
    API_VERSION_PATH, Batch, FEATURE_FLAGS_PATH, Features, ListFilter, MAX_REQUEST_SIZE_PATH, Read, ReadKind, Write,
};
use corral_proto::response::Response;
use corral_proto::{Decoder, ErrorCode, MultiResult, OpCode, ReplyHeader, Request, Stat};
use std::time::Duration;

/// The parent of the computed nodes. It is not computed itself, so clients that walk the tree never meet them.
const ROOT: &str = "/keeper";
/// The API version that stands for filtered lists and multiRead.
const API_VERSION: &[u8] = b"2";

/// ClickHouse batches reads as soon as it may, without regard to `jute.maxbuffer`. A query that works with ZooKeeper
/// would otherwise fail because of the extensions. It applies the advertised size to every request, so this is also the
/// least size that is advertised.
const MULTI_READ_BYTES_MAX: usize = 16 << 20;
/// Upper bound for the results of one request, because each takes far more memory than its operation's encoding.
const OPERATIONS_MAX: usize = 1 << 17;

/// A read that only Keeper answers, or answers differently.
pub(super) enum ExtendedRead<'a> {
    /// getData or exists of a computed node.
    Computed(Read<'a>),
    FilteredList(Read<'a>),
    Multi(Batch<'a, Read<'a>>),
}

/// Returns true if a request with one of Keeper's operation numbers is valid, and among the `offered` flags.
pub(super) fn is_offered(offered: Features, request: Incoming<'_>) -> bool {
    if let Some(write) = request.decode_keeper_op::<Write<'_>>() {
        return offered.contains(write.feature());
    }
    request.decode_keeper_op::<Read<'_>>().is_some() && offered.contains(Features::FILTERED_LIST)
}

/// The results with which a multi is refused for its size. ClickHouse expects a failed operation, and reports an error
/// in the header as a bug of its own.
pub(super) fn results_if_too_large(request: Incoming<'_>) -> Option<Response<'static>> {
    if request.op != Some(OpCode::Multi) || request.keeper_op().is_some() {
        return None;
    }

    let count = Batch::<Write<'_>>::decode(request.body()).ok()?.iter().len();
    let error = |index| if index == 0 { ErrorCode::BadArguments } else { ErrorCode::RuntimeInconsistency };
    let results = (0..count).map(|index| MultiResult::Error(Some(error(index))));
    (1..=OPERATIONS_MAX).contains(&count).then(|| Response::Multi(results.collect()))
}

/// Returns true if the reply to a read of one node may depend on an extension, so that only the worker can answer it.
pub(super) fn may_be_extended_read(request: Incoming<'_>) -> bool {
    let path = Decoder::new(request.body()).buffer().ok().flatten();
    path.is_some_and(|path| path.starts_with(ROOT.as_bytes())) || filtered_list(request).is_some()
}

/// The request, if it is a list that excludes some children, or has their details.
fn filtered_list(request: Incoming<'_>) -> Option<Read<'_>> {
    request.decode_keeper_op::<Read<'_>>().filter(|read| read.kind != ReadKind::FilteredList(ListFilter::All))
}

impl Worker {
    /// The size of the largest frame that does not close a connection.
    pub fn frame_bytes_max(&self, slot: u32) -> usize {
        let standard = self.options.request_bytes_max;
        if self.conns[slot].expects_keeper { standard.max(MULTI_READ_BYTES_MAX) } else { standard }
    }

    /// Recognizes an extended read. `standard` is the result of decoding the request as a standard one.
    pub(super) fn extended_read<'a>(
        &self,
        tree: &Tree,
        slot: u32,
        request: Incoming<'a>,
        standard: &Result<Request<'a>, ErrorCode>,
    ) -> Option<ExtendedRead<'a>> {
        if self.features == Features::NONE {
            return None;
        }

        match (request.op?, standard) {
            (op, Ok(Request::GetData(read) | Request::Exists(read)))
                if [FEATURE_FLAGS_PATH, API_VERSION_PATH, MAX_REQUEST_SIZE_PATH].contains(&read.path)
                    && tree.find(ROOT).is_none() =>
            {
                let kind = if op == OpCode::GetData { ReadKind::GetData } else { ReadKind::Exists };
                Some(ExtendedRead::Computed(Read { kind, path: read.path, watch: read.watch }))
            }
            (OpCode::GetChildren2, _) => filtered_list(request).map(ExtendedRead::FilteredList),
            (OpCode::MultiRead, _) if standard.is_err() || self.conns[slot].expects_keeper => {
                Batch::decode(request.body()).ok().map(ExtendedRead::Multi)
            }
            _ => None,
        }
    }

    /// Answers an extended read, or queues it as long work if it exceeds one slice.
    pub(super) fn answer_extended_read(
        &mut self,
        tree: &Tree,
        now: Duration,
        since: Duration,
        slot: u32,
        request: Incoming<'_>,
        read: ExtendedRead<'_>,
    ) {
        let header = ReplyHeader { xid: request.xid, zxid: tree.last_applied(), error: 0 };
        let limits = self.multi_read_limits;
        let mut multi = match read {
            ExtendedRead::Computed(read) => return self.answer_computed(now, since, slot, header, read),
            ExtendedRead::FilteredList(read) => MultiRead::new(ReplyForm::Single, std::iter::once(read), usize::MAX),
            ExtendedRead::Multi(reads) if reads.iter().len() > limits.ops.min(OPERATIONS_MAX) => {
                self.slice.charge(request.frame.len());
                let error =
                    if reads.iter().len() > limits.ops { ErrorCode::BadArguments } else { ErrorCode::MarshallingError };
                let header = ReplyHeader { error: error.code(), ..header };
                return self.conns.answer(now, since, slot, OpCode::MultiRead, header, &Response::Empty);
            }
            ExtendedRead::Multi(reads) => MultiRead::new(ReplyForm::Keeper, reads.iter(), limits.keeper_bytes),
        };

        let conn = &self.conns[slot];
        let Phase::Open(session) = conn.phase else { return };
        let view = View { tree, access: &self.access, who: &conn.identities, session };

        if multi.step(&view, self.slice.limits(), usize::MAX) == Ok(Progress::Complete) {
            self.slice.charge(LOOKUP_COST * multi.read_count() + request.frame.len() + multi.encoded_len());
            multi.set_watches(&mut self.watches, slot);
            Query::Multi(Box::new(multi)).answer(&mut self.conns, now, since, slot, header);
        } else {
            // It gets no changes until it is the first in the queue, so its results so far cannot be kept.
            multi.restart();
            self.slice.exhaust();
            self.long_reads.push(slot, Query::Multi(Box::new(multi)));
            self.conns.defer(slot, request, since);
        }
    }

    fn answer_computed(&mut self, now: Duration, since: Duration, slot: u32, header: ReplyHeader, read: Read<'_>) {
        let gets_data = read.kind == ReadKind::GetData;
        self.conns[slot].expects_keeper |= gets_data;
        let data = match read.path {
            FEATURE_FLAGS_PATH => self.features.0.to_be_bytes().to_vec(),
            MAX_REQUEST_SIZE_PATH => self.frame_bytes_max(slot).to_string().into_bytes(),
            _ => API_VERSION.to_vec(),
        };
        let stat = Stat { data_length: data.len() as i32, ..Stat::default() };
        let body = if gets_data { Response::Data(Some(&data), stat) } else { Response::Stat(stat) };

        if read.watch {
            self.watches.add(WatchKind::Data, read.path, slot);
        }
        self.slice.charge(LOOKUP_COST);
        self.conns.answer(now, since, slot, read.kind.result_op(), header, &body);
    }
}
