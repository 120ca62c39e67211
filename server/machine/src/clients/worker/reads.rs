//! Requests that are answered from the tree, without the replica: reads, pings, and requests for watches.
//!
//! **Not here**: the order of requests. The worker decides when a request is answered. A read that exceeds one slice is
//! only recognized here, and executed as long work ([`super::long_lists`], [`super::long_reads`]).

use super::accounts::SMALL;
use super::incoming::Incoming;
use super::queue::{ByteQueue, SpareBuffers};
use super::set_watches;
use super::slices::{LOOKUP_COST, SliceLimits};
use super::withheld::{Restorer, WithheldWatches};
use crate::clients::watch::{WatchKind, Watches};
use crate::options::MultiReadLimits;
use crate::requests::acl;
use crate::requests::authorizer::Authorizer;
use crate::requests::identity::Identities;
use corral_engine::Tree;
use corral_engine::tree::NodeId;
use corral_proto::acl::perms;
use corral_proto::jute::{StrList, put_string};
use corral_proto::keeper::{Batch, LIST_WITH_STAT_AND_DATA, Read, ReadKind};
use corral_proto::multi::{MultiReadRequest, MultiResult, ReadOp};
use corral_proto::request::AddWatchMode;
use corral_proto::response::Response;
use corral_proto::{AclList, Decoder, ErrorCode, IdList, Jute, OpCode, ReplyHeader, Request, SessionId, Xid, Zxid};

/// The most children of a list that is worth measuring.
const SHORT_LIST_CHILDREN_MAX: i32 = 1000;

/// Upper bound in bytes for the names in the reply to a piggybacked read. They were few when it was sent, but the
/// writes in flight can add more.
const PIGGYBACKED_BYTES_MAX: usize = 64 << 20;
/// Upper bound in bytes for the names in a list that is made in one slice.
const SHORT_LIST_BYTES_MAX: usize = 1 << 20;
/// The result of a valid read that exceeds its limits.
const TOO_LONG: ErrorCode = ErrorCode::MarshallingError;

/// The tree as one client may see it.
#[derive(Clone, Copy)]
pub struct View<'a> {
    pub tree: &'a Tree,
    pub access: &'a Authorizer,
    pub who: &'a Identities,
    pub session: SessionId,
}

impl View<'_> {
    /// The session's ephemeral nodes after `cursor`, in a stable order. All of them come after the root.
    pub(super) fn ephemerals_after(&self, cursor: NodeId) -> impl Iterator<Item = NodeId> {
        let all = self.tree.ephemerals_after(Some((self.session, cursor)));
        all.take_while(|(owner, _)| *owner == self.session).map(|(_, id)| id)
    }

    fn allows(&self, id: NodeId, wanted: i32) -> bool {
        self.access.allows(self.who, self.tree.acl(id), wanted)
    }

    pub(super) fn readable(&self, path: &str, wanted: i32) -> Result<NodeId, ErrorCode> {
        let id = self.tree.find(path).ok_or(ErrorCode::NoNode)?;
        self.access.check(self.who, self.tree.acl(id), wanted)?;
        Ok(id)
    }
}

/// Gets each operation of a multiRead with its path, and the bytes of its result or its error.
type OnPart<'a> = dyn FnMut(OpCode, &str, Result<usize, ErrorCode>) + 'a;

/// The header fields of a reply, and the output to which it is appended.
pub(super) struct ReplyTarget<'a> {
    pub(super) xid: Xid,
    pub(super) zxid: Zxid,
    pub(super) out: &'a mut ByteQueue,
    pub(super) spare_buffers: &'a mut SpareBuffers,
    pub(super) withheld: &'a mut WithheldWatches,
    /// Counts the watches that could not be withheld.
    pub(super) lost_watches: &'a mut usize,
    /// Gets the error in the header of the reply.
    pub(super) error: &'a mut Option<ErrorCode>,
    pub(super) on_part: &'a mut OnPart<'a>,
}

/// Returns true if the names of a node's children are few, and take at most `bytes_max`.
pub(super) fn has_short_list(tree: &Tree, id: NodeId, bytes_max: usize) -> bool {
    let cached = tree.cached_children(id);
    if tree.num_children(id) > SHORT_LIST_CHILDREN_MAX {
        return false;
    }

    match cached {
        Some(names) => names.encoded_len() <= bytes_max,
        None => tree.children_within(id, bytes_max, &mut Vec::new()).is_some(),
    }
}

/// About the size of the reply to a request, as far as one slice builds it. This has no effect.
#[cold]
pub(super) fn expected_bytes(tree: &Tree, request: Incoming<'_>) -> usize {
    let names = |id| match tree.cached_children(id) {
        Some(names) => names.encoded_len(),
        None if has_short_list(tree, id, SMALL) => 0,
        None => SHORT_LIST_BYTES_MAX,
    };
    let node = || tree.find(Decoder::new(request.body()).string("a path").ok()?);
    let slice_max = SHORT_LIST_BYTES_MAX.max(tree.longest_data());

    match request.op {
        _ if request.keeper_op() == Some(LIST_WITH_STAT_AND_DATA) => slice_max,
        Some(OpCode::GetData) => node().map_or(0, |id| tree.data_len(id)),
        Some(OpCode::GetAcl) => node().map_or(0, |id| tree.acl(id).encoded().len()),
        Some(OpCode::GetChildren | OpCode::GetChildren2) => node().map_or(0, names),
        Some(OpCode::MultiRead) => {
            let Ok(reads) = Batch::<Read<'_>>::decode(request.body()) else { return 0 };
            let slice = reads.iter().take(SliceLimits::PRODUCTION.bytes / LOOKUP_COST);
            let sizes = slice.map(|read| match (read.kind, tree.find(read.path)) {
                (ReadKind::Exists, _) | (_, None) => 0,
                (ReadKind::GetData, Some(id)) => tree.data_len(id),
                (ReadKind::DetailedList(..), _) => slice_max,
                (_, Some(id)) => names(id),
            });
            sizes.sum::<usize>().min(slice_max)
        }
        _ => 0,
    }
}

/// Answers one request. Returns false, and has no effect, if the request exceeds one slice.
pub(super) fn answer(
    view: &View<'_>,
    limits: SliceLimits,
    multi_limits: &MultiReadLimits,
    watches: &mut Watches,
    slot: u32,
    request: Result<Request<'_>, ErrorCode>,
    reply: ReplyTarget<'_>,
) -> bool {
    let ReplyTarget { xid, zxid, out, spare_buffers, withheld, lost_watches, error, on_part } = reply;
    let mut scratch = Vec::new();
    let response = match request {
        Ok(Request::SetWatches(request) | Request::SetWatches2(request)) => {
            if set_watches::work_of(&request) > limits.bytes {
                return false;
            }
            let mut restorer = Restorer::new(view.tree, view.access, view.who, watches, slot, out);
            *lost_watches += set_watches::restore_all(&request, &mut restorer, withheld);
            Ok(Response::Empty)
        }
        Ok(Request::MultiRead(request)) => {
            let results = read_all(view, limits, multi_limits, &request, &mut scratch);
            for (ReadOp::GetData(path) | ReadOp::GetChildren(path), result) in
                request.iter().zip(results.iter().flatten())
            {
                match result {
                    MultiResult::Data { data, stat } => {
                        on_part(OpCode::GetData, path, Ok(Response::Data(*data, *stat).encoded_len()));
                    }
                    MultiResult::Children(names) => on_part(OpCode::GetChildren, path, Ok(names.encoded_len())),
                    MultiResult::Error(Some(error)) => on_part(OpCode::MultiRead, path, Err(*error)),
                    _ => unreachable!("a read has no other result"),
                }
            }
            results.map(Response::Multi)
        }
        // A withheld watch counts as set, even if a change that its client may not see has used it up.
        Ok(Request::CheckWatches(path, what)) if withheld.has(path, what) => Ok(Response::Empty),
        Ok(Request::RemoveWatches(path, what)) if withheld.remove(path, what) => {
            watches.remove(slot, path, what);
            Ok(Response::Empty)
        }
        Ok(request) => read(view, limits, watches, slot, request, &mut scratch),
        Err(error) => Err(error),
    };

    let bytes = match &response {
        Err(TOO_LONG) if request.is_ok() => return false,
        Ok(Response::Data(Some(data), _)) => data.len(),
        Ok(Response::Children(names) | Response::ChildrenStat(names, _)) => names.encoded_len(),
        _ => 0,
    };
    *error = response.as_ref().err().copied();
    spare_buffers.lend(out, bytes);
    out.put_frame(|out| encode(&response, xid, withheld.shown(zxid), out));
    true
}

pub(super) fn encode(response: &Result<Response<'_>, ErrorCode>, xid: Xid, zxid: Zxid, out: &mut Vec<u8>) {
    let (error, body) = match response {
        Ok(body) => (0, body),
        Err(error) => (error.code(), &Response::Empty),
    };
    ReplyHeader { xid, zxid, error }.encode(out);
    body.encode(out);
}

/// Answers a read and registers its watch, or handles a request for watches.
fn read<'a>(
    view: &View<'a>,
    limits: SliceLimits,
    watches: &mut Watches,
    slot: u32,
    request: Request<'a>,
    scratch: &'a mut Vec<u8>,
) -> Result<Response<'a>, ErrorCode> {
    match request {
        Request::AddWatch(path, mode) => {
            match mode {
                AddWatchMode::Persistent => watches.add_persistent(path, slot),
                AddWatchMode::Recursive => watches.add_recursive(path, slot),
            }
            Ok(Response::Zero)
        }
        Request::RemoveWatches(path, what) if watches.remove(slot, path, what) => Ok(Response::Empty),
        Request::CheckWatches(path, what) if watches.has(slot, path, what) => Ok(Response::Empty),
        Request::RemoveWatches(..) | Request::CheckWatches(..) => Err(ErrorCode::NoWatcher),
        _ => {
            let response = execute_read(view, Some(limits), request, scratch);
            if let Some((kind, path)) = watch_of(request, &response) {
                watches.add(kind, path, slot);
            }
            response
        }
    }
}

/// The watch that a read with this result sets. Only `exists` can watch a node that does not exist.
pub(super) fn watch_of<'a>(
    request: Request<'a>,
    response: &Result<Response<'_>, ErrorCode>,
) -> Option<(WatchKind, &'a str)> {
    let (kind, read) = match (request, response) {
        (Request::Exists(read), Ok(_) | Err(ErrorCode::NoNode)) | (Request::GetData(read), Ok(_)) => {
            (WatchKind::Data, read)
        }
        (Request::GetChildren(read) | Request::GetChildren2(read), Ok(_)) => (WatchKind::Child, read),
        _ => return None,
    };
    read.watch.then_some((kind, read.path))
}

/// Answers a request without regard to watches. `scratch` holds the parts of the reply that the tree does not
/// store in encoded form. `limits` is `None` for a piggybacked read, which cannot be executed in slices.
pub(super) fn execute_read<'a>(
    view: &View<'a>,
    limits: Option<SliceLimits>,
    request: Request<'a>,
    scratch: &'a mut Vec<u8>,
) -> Result<Response<'a>, ErrorCode> {
    let tree = view.tree;
    match request {
        Request::Ping => Ok(Response::Empty),
        Request::Exists(request) => {
            if request.path.contains('\0') {
                return Err(ErrorCode::BadArguments);
            }
            view.readable(request.path, perms::READ).map(|id| Response::Stat(tree.stat(id)))
        }
        Request::GetData(request) => {
            let id = view.readable(request.path, perms::READ)?;
            Ok(Response::Data(tree.data(id), tree.stat(id)))
        }
        Request::GetAcl(path) => {
            let id = view.readable(path, perms::READ | perms::ADMIN)?;
            let acl = if view.allows(id, perms::ADMIN) {
                tree.acl(id)
            } else {
                *scratch = acl::mask_hashes(tree.acl(id));
                AclList::from_encoded(scratch).expect("encoded here")
            };
            Ok(Response::Acl(acl, tree.stat(id)))
        }
        Request::WhoAmI => {
            *scratch = view.access.options().client_infos(view.who);
            Ok(Response::WhoAmI(IdList::from_encoded(scratch).expect("encoded here")))
        }
        Request::GetChildren(read) | Request::GetChildren2(read) => {
            let id = view.readable(read.path, perms::READ)?;
            let children = list_children(tree, id, limits, scratch)?;
            Ok(match request {
                Request::GetChildren(_) => Response::Children(children),
                _ => Response::ChildrenStat(children, tree.stat(id)),
            })
        }
        Request::GetAllChildrenNumber(path) => {
            let id = view.readable(path, perms::READ)?;
            Ok(Response::Number(i32::try_from(tree.descendant_count(id)).unwrap_or(i32::MAX)))
        }
        Request::GetEphemerals(prefix) => list_ephemerals(view, prefix, limits, scratch).map(Response::Children),
        request => unreachable!("{:?} is not answered from the tree", request.op()),
    }
}

/// The names of a node's children, from the tree's cache if possible.
fn list_children<'a>(
    tree: &'a Tree,
    id: NodeId,
    limits: Option<SliceLimits>,
    scratch: &'a mut Vec<u8>,
) -> Result<StrList<'a>, ErrorCode> {
    if let Some(names) = tree.cached_children(id) {
        return Ok(names);
    }

    let count = match limits {
        Some(limits) => short_list(tree, id, limits, scratch),
        None => tree.children_within(id, PIGGYBACKED_BYTES_MAX, scratch),
    };
    Ok(StrList::from_encoded(count.ok_or(TOO_LONG)?, scratch))
}

/// The paths of the session's ephemeral nodes that begin with `prefix`.
fn list_ephemerals<'a>(
    view: &View<'_>,
    prefix: Option<&str>,
    limits: Option<SliceLimits>,
    scratch: &'a mut Vec<u8>,
) -> Result<StrList<'a>, ErrorCode> {
    let prefix = ephemerals_prefix(prefix);
    let mut count = 0;
    let mut work = 0;
    for id in view.ephemerals_after(NodeId::ROOT) {
        let path = view.tree.path(id);
        work += LOOKUP_COST + path.len();
        if limits.is_some_and(|limits| work > limits.bytes) {
            return Err(TOO_LONG);
        }

        if path.starts_with(prefix) {
            put_string(scratch, &path);
            count += 1;
        }
    }
    Ok(StrList::from_encoded(count, scratch))
}

/// The prefix of the paths that a getEphemerals request selects.
pub(super) fn ephemerals_prefix(requested: Option<&str>) -> &str {
    // Java's `trim` removes all characters up to the space.
    requested.filter(|prefix| !matches!(prefix.trim_matches(|c| c <= ' '), "" | "/")).unwrap_or_default()
}

/// Appends the encoded names of a node's children, and returns their number. `None` if they exceed one slice.
pub(super) fn short_list(tree: &Tree, id: NodeId, limits: SliceLimits, names: &mut Vec<u8>) -> Option<u32> {
    if tree.num_children(id) as u32 > limits.children && tree.cached_children(id).is_none() {
        return None;
    }
    tree.children_within(id, SHORT_LIST_BYTES_MAX, names)
}

/// Answers all reads of a multiRead from the same state of the tree, unless they exceed one slice. (With Apache, other
/// writes may come between them.)
fn read_all<'a>(
    view: &View<'a>,
    limits: SliceLimits,
    multi_limits: &MultiReadLimits,
    request: &MultiReadRequest<'_>,
    names: &'a mut Vec<u8>,
) -> Result<Vec<MultiResult<'a>>, ErrorCode> {
    if multi_limits.ops != usize::MAX && request.iter().nth(multi_limits.ops).is_some() {
        return Err(ErrorCode::BadArguments);
    }

    let tree = view.tree;
    let mut results = Vec::new();
    let mut lists = Vec::new();
    let mut data_bytes = 0;
    let lookups = LOOKUP_COST * request.iter().take(limits.bytes / LOOKUP_COST + 1).count();

    for op in request.iter() {
        if lookups + data_bytes + names.len() > limits.bytes {
            return Err(TOO_LONG);
        }

        let (ReadOp::GetData(path) | ReadOp::GetChildren(path)) = op;
        let result = match (op, view.readable(path, perms::READ)) {
            (_, Err(error)) => MultiResult::Error(Some(error)),
            (ReadOp::GetData(_), Ok(id)) => {
                let data = tree.data(id);
                data_bytes += data.map_or(0, <[u8]>::len);
                MultiResult::Data { data, stat: tree.stat(id) }
            }
            (ReadOp::GetChildren(_), Ok(id)) => {
                let start = names.len();
                let count = short_list(tree, id, limits, names).ok_or(TOO_LONG)?;
                lists.push((results.len(), count, start..names.len()));
                MultiResult::Children(StrList::EMPTY)
            }
        };
        results.push(result);
    }

    if data_bytes + names.len() > multi_limits.bytes {
        return Err(ErrorCode::BadArguments);
    }

    // The results can refer to the names only after the last one was appended.
    let names: &[u8] = names;
    for (index, count, range) in lists {
        results[index] = MultiResult::Children(StrList::from_encoded(count, &names[range]));
    }
    Ok(results)
}
