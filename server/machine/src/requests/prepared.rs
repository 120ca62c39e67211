//! The part of a write's work that needs no ordering, and that the client's core can therefore do: decoding the
//! request, validating its paths, computing the checksums of its data, and finding its nodes.
//!
//! A leader decodes the writes that its learners forward by the same code. Invalid paths and flags are only recorded,
//! because the order of the sequencer's checks decides which error a client gets.
//!
//! **Invariant**: a request becomes the same txn wherever it was prepared, and however stale its hints are.
//!
//! **Not here**: all checks that depend on the tree ([`super::sequencer`]).

use corral_engine::Tree;
use corral_engine::tree::digest::ContentChecksum;
use corral_engine::tree::prefetch::{Access, BATCH};
use corral_engine::tree::{Hint, path};
use corral_proto::keeper::{Batch, Features, Write};
use corral_proto::request::{CreateRequest, Lifetime, PathVersion};
use corral_proto::{AclList, CreateMode, JuteError, MultiOp, OpCode, Request};
use std::cell::Cell;
use std::ops::Range;

/// The TTL of a create request that has none.
const NO_TTL: i64 = -1;
/// The operations whose nodes are prefetched together.
const PREFETCHED: usize = 2 * BATCH;
/// [`PreparedWrites::clear`] frees the memory of more than this many bytes.
const RETAINED_BYTES: usize = 64 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Create(CreateOptions),
    CreateIfNotExists(CreateOptions),
    Delete {
        version: i32,
    },
    RemoveRecursive {
        limit: u32,
    },
    SetData {
        version: i32,
    },
    SetAcl {
        version: i32,
    },
    Check {
        version: i32,
    },
    CheckNotExists {
        version: i32,
    },
    /// The operation's data is the encoded stat.
    CheckStat {
        version: i32,
    },
    TryRemove {
        version: i32,
    },
}

/// The kind of node that a client asks for. The fields may contradict each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CreateOptions {
    pub(super) op: OpCode,
    /// `None` if the flags are unknown.
    pub(super) mode: Option<CreateMode>,
    pub(super) ttl_ms: i64,
}

/// A path with its hint.
#[derive(Clone, Copy, Debug)]
pub(super) struct Target<'a> {
    pub(super) path: &'a str,
    pub(super) hint: Hint,
}

impl<'a> From<&'a str> for Target<'a> {
    fn from(path: &'a str) -> Target<'a> {
        Target { path, hint: Hint::NONE }
    }
}

/// The data of a node, with its checksum if that has been computed.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Content<'a> {
    pub(super) data: Option<&'a [u8]>,
    pub(super) checksum: Option<ContentChecksum>,
}

/// A single write, or one operation of a multi.
#[derive(Clone, Copy, Debug)]
pub(super) struct Operation<'a> {
    pub(super) action: Action,
    pub(super) node: Target<'a>,
    /// Whether the path [is valid](path::is_valid), without the number of a sequential node.
    pub(super) has_valid_path: bool,
    /// The parent of a node that is created or deleted. `None` if the path has no slash, or has a null character.
    pub(super) parent: Option<Target<'a>>,
    pub(super) content: Content<'a>,
    /// The ACL as the client has encoded it. Empty if it has no entries.
    acl: &'a [u8],
}

impl<'a> Operation<'a> {
    pub(super) fn acl(&self) -> AclList<'a> {
        AclList::from_encoded(self.acl).unwrap_or(AclList::NULL)
    }
}

/// An operation as it is in its request.
struct RequestedOperation<'a> {
    action: Action,
    path: &'a str,
    data: Option<&'a [u8]>,
    acl: AclList<'a>,
}

impl<'a> RequestedOperation<'a> {
    fn single(request: Request<'a>) -> Option<RequestedOperation<'a>> {
        let standard = match request {
            Request::Create(create) => MultiOp::Create(without_container_flag(create)),
            Request::Create2(create) => MultiOp::Create2(without_container_flag(create)),
            Request::CreateContainer(create) => MultiOp::CreateContainer(create),
            Request::CreateTtl(create, ttl_ms) => MultiOp::CreateTtl(create, ttl_ms),
            Request::Delete(delete) => MultiOp::Delete(delete),
            Request::SetData(set) => MultiOp::SetData(set),
            Request::SetAcl(set) => {
                return Some(RequestedOperation {
                    acl: set.acl,
                    ..RequestedOperation::at(set.path, Action::SetAcl { version: set.version })
                });
            }
            _ => return None,
        };
        Some(RequestedOperation::standard(standard))
    }

    fn part(write: Write<'a>) -> RequestedOperation<'a> {
        match write {
            // In a multi, ZooKeeper derives the opcode from the flag.
            Write::Standard(MultiOp::Create(create) | MultiOp::Create2(create)) if has_container_flag(create) => {
                RequestedOperation::standard(MultiOp::CreateContainer(create))
            }
            Write::Standard(op) => RequestedOperation::standard(op),
            Write::CheckNotExists(check) => {
                RequestedOperation::at(check.path, Action::CheckNotExists { version: check.version })
            }
            Write::CreateIfNotExists(create) => {
                RequestedOperation::create(create, Action::CreateIfNotExists, OpCode::Create, NO_TTL)
            }
            Write::RemoveRecursive { path, limit } => RequestedOperation::at(path, Action::RemoveRecursive { limit }),
            Write::CheckStat(PathVersion { path, version }, stat) => {
                RequestedOperation { data: Some(stat), ..RequestedOperation::at(path, Action::CheckStat { version }) }
            }
            Write::TryRemove(PathVersion { path, version }) => {
                RequestedOperation::at(path, Action::TryRemove { version })
            }
        }
    }

    fn standard(op: MultiOp<'a>) -> RequestedOperation<'a> {
        match op {
            MultiOp::Create(create) | MultiOp::Create2(create) | MultiOp::CreateContainer(create) => {
                RequestedOperation::create(create, Action::Create, op.op(), NO_TTL)
            }
            MultiOp::CreateTtl(create, ttl_ms) => RequestedOperation::create(create, Action::Create, op.op(), ttl_ms),
            MultiOp::Delete(delete) => RequestedOperation::at(delete.path, Action::Delete { version: delete.version }),
            MultiOp::SetData(set) => RequestedOperation {
                data: set.data,
                ..RequestedOperation::at(set.path, Action::SetData { version: set.version })
            },
            MultiOp::Check(check) => RequestedOperation::at(check.path, Action::Check { version: check.version }),
        }
    }

    fn create(
        request: CreateRequest<'a>,
        action: fn(CreateOptions) -> Action,
        op: OpCode,
        ttl_ms: i64,
    ) -> RequestedOperation<'a> {
        let CreateRequest { path, data, acl, flags } = request;
        RequestedOperation {
            action: action(CreateOptions { op, mode: CreateMode::from_flags(flags), ttl_ms }),
            path,
            data,
            acl,
        }
    }

    fn at(path: &'a str, action: Action) -> RequestedOperation<'a> {
        RequestedOperation { action, path, data: None, acl: AclList::NULL }
    }
}

fn has_container_flag(create: CreateRequest<'_>) -> bool {
    CreateMode::from_flags(create.flags).is_some_and(|mode| mode.lifetime == Lifetime::Container)
}

/// Several libraries send the container flag with an ordinary create, and ZooKeeper then creates a persistent node.
/// Their applications rely on that: a container would vanish with its last child.
fn without_container_flag(create: CreateRequest<'_>) -> CreateRequest<'_> {
    if has_container_flag(create) { CreateRequest { flags: CreateMode::PERSISTENT.flags(), ..create } } else { create }
}

#[derive(Clone, Copy, Debug, Default)]
struct Span {
    start: u32,
    len: u32,
}

impl Span {
    /// The place of `part` in the `body` from which it was decoded.
    fn within(body: &[u8], part: &[u8]) -> Span {
        let start = part.as_ptr().addr().wrapping_sub(body.as_ptr().addr());
        assert!(start <= body.len(), "a decoded field borrows from its request");
        Span { start: start as u32, len: part.len() as u32 }
    }

    fn range(self) -> Range<usize> {
        self.start as usize..self.start as usize + self.len as usize
    }
}

/// An [`Operation`] in a form that can be sent to another core. Its data and its ACL stay in the request's body.
#[derive(Clone, Debug)]
struct Stored {
    action: Action,
    /// The place of the path in [`PreparedWrites::paths`].
    path: Span,
    has_valid_path: bool,
    /// The length of the parent's path, with which the node's path begins.
    parent_len: Option<u32>,
    data: Option<Span>,
    checksum: Option<ContentChecksum>,
    acl: Span,
    node_hint: Cell<Hint>,
    parent_hint: Cell<Hint>,
}

/// What a request has turned out to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// It cannot be decoded as a write of nodes.
    Malformed,
    Single,
    Multi {
        /// The number of its operations.
        count: u32,
        /// One of them is an extension of ClickHouse Keeper.
        has_extensions: bool,
    },
    CloseSession,
}

impl Shape {
    fn operations(self) -> usize {
        match self {
            Shape::Malformed | Shape::CloseSession => 0,
            Shape::Single => 1,
            Shape::Multi { count, .. } => count as usize,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct DecodeOutcome {
    /// `None` if the operations were not stored, because they take too much memory.
    pub shape: Option<Shape>,
    /// The extensions of ClickHouse Keeper that it uses.
    pub extensions: Features,
    pub error: Option<JuteError>,
}

/// The operations of a queue of requests.
#[derive(Debug, Default)]
pub struct PreparedWrites {
    operations: Vec<Stored>,
    /// Copies of their paths, whose type says that they are UTF-8.
    paths: String,
    /// How many operations [`PreparedWrites::find_nodes`] has handled.
    found: usize,
    /// How many belong to requests that were taken.
    taken: usize,
    /// How many have been prefetched for the sequencer.
    prefetched: Cell<usize>,
}

/// A request that is ready to be sequenced.
#[derive(Clone, Copy, Debug)]
pub struct PreparedWrite<'a> {
    pub(super) shape: Shape,
    pub(super) body: &'a [u8],
    queue: &'a PreparedWrites,
    first: usize,
}

impl PreparedWrites {
    pub fn bytes(&self) -> usize {
        size_of_val(&self.operations[..]) + self.paths.len()
    }

    /// Decodes a request, and appends its operations unless they take more than `bytes_max` of memory.
    pub fn decode(&mut self, op: OpCode, body: &[u8], bytes_max: usize) -> DecodeOutcome {
        let operations_before = self.operations.len();
        let paths_before = self.paths.len();
        let limit = self.bytes().saturating_add(bytes_max);

        let mut fits = true;
        let mut extensions = Features::NONE;
        let shape = decode_request(op, body, &mut extensions, |decoded| {
            fits &= self.bytes() + size_of::<Stored>() + decoded.path.len() <= limit;
            if fits {
                self.store(body, decoded);
            }
        });

        if !fits || shape.is_err() {
            self.operations.truncate(operations_before);
            self.paths.truncate(paths_before);
        }
        DecodeOutcome { shape: fits.then(|| shape.unwrap_or(Shape::Malformed)), extensions, error: shape.err() }
    }

    /// Appends a write for another core, with its checksums, unless that takes more than `bytes_max` of memory. It must
    /// be the only write in its own queue. A write that stays on its core gets its checksums from the sequencer, which
    /// computes them faster, together with the stats.
    pub fn push(&mut self, write: PreparedWrite<'_>, bytes_max: usize) -> Option<Shape> {
        let PreparedWrite { shape, body, queue, .. } = write;
        assert_eq!(queue.operations.len(), shape.operations(), "the write is alone in its queue");
        if queue.bytes() > bytes_max {
            return None;
        }

        for stored in &queue.operations {
            let has_final_path = match stored.action {
                Action::Create(options) => options.mode.is_some_and(|mode| !mode.sequential),
                action => matches!(action, Action::SetData { .. }),
            };
            let data = stored.data.map(|data| &body[data.range()]);
            let checksum =
                if has_final_path { ContentChecksum::of(&queue.paths[stored.path.range()], data) } else { None };
            let path = Span { start: stored.path.start + self.paths.len() as u32, ..stored.path };
            self.operations.push(Stored { path, checksum, ..stored.clone() });
        }
        self.paths.push_str(&queue.paths);
        Some(shape)
    }

    fn store(&mut self, body: &[u8], RequestedOperation { action, path, data, acl }: RequestedOperation<'_>) {
        let has_valid_path = path::is_valid(path);
        let changes_parent = matches!(
            action,
            Action::Create(_)
                | Action::CreateIfNotExists(_)
                | Action::Delete { .. }
                | Action::RemoveRecursive { .. }
                | Action::TryRemove { .. }
        );
        let split = if changes_parent && (has_valid_path || !path.contains('\0')) { path::split(path) } else { None };

        self.operations.push(Stored {
            action,
            path: Span { start: self.paths.len() as u32, len: path.len() as u32 },
            has_valid_path,
            parent_len: split.map(|(parent, _)| parent.len() as u32),
            data: data.map(|data| Span::within(body, data)),
            checksum: None,
            acl: if acl.is_empty() { Span::default() } else { Span::within(body, acl.encoded()) },
            node_hint: Cell::new(Hint::NONE),
            parent_hint: Cell::new(Hint::NONE),
        });
        self.paths.push_str(path);
    }

    /// The number of operations that [`PreparedWrites::find_nodes`] has not handled yet.
    pub fn without_nodes(&self) -> usize {
        self.operations.len() - self.found
    }

    /// Finds the nodes of the next few operations, so that the sequencer only has to verify their handles.
    pub fn find_nodes(&mut self, tree: &Tree) {
        let range = self.found..self.operations.len().min(self.found + BATCH);
        self.found = range.end;

        self.prefetch(tree, range.clone());
        self.update_hints(range, |path, hint| _ = tree.locate(path, hint));
    }

    fn prefetch(&self, tree: &Tree, range: Range<usize>) {
        tree.prefetch(|batch| {
            self.update_hints(range, |path, hint| {
                *hint = tree.hashed(path, *hint);
                batch.hinted(*hint, Access::Stat);
            });
        });
    }

    /// Calls `update` for each path that these operations look up.
    fn update_hints(&self, range: Range<usize>, mut update: impl FnMut(&str, &mut Hint)) {
        let mut update = |path, cell: &Cell<Hint>| {
            let mut hint = cell.get();
            update(path, &mut hint);
            cell.set(hint);
        };

        for stored in &self.operations[range] {
            let path = &self.paths[stored.path.range()];
            update(path, &stored.node_hint);
            if let Some(len) = stored.parent_len {
                update(&path[..len as usize], &stored.parent_hint);
            }
        }
    }

    /// Moves the requests of `later` to the end of this queue.
    pub fn append(&mut self, later: &mut PreparedWrites) {
        for stored in &mut later.operations {
            stored.path.start += self.paths.len() as u32;
        }
        self.operations.append(&mut later.operations);
        self.paths.push_str(&later.paths);
        later.clear();
    }

    /// Takes the oldest request, which has this `shape` and `body`.
    pub fn take<'a>(&'a mut self, shape: Shape, body: &'a [u8]) -> PreparedWrite<'a> {
        let first = self.taken;
        self.taken += shape.operations();
        PreparedWrite { shape, body, queue: self, first }
    }

    /// The only request in this queue.
    pub fn sole_request<'a>(&'a self, shape: Shape, body: &'a [u8]) -> PreparedWrite<'a> {
        PreparedWrite { shape, body, queue: self, first: 0 }
    }

    /// Removes all requests, and frees the memory of large ones.
    pub fn clear(&mut self) {
        self.operations.clear();
        self.operations.shrink_to(RETAINED_BYTES / size_of::<Stored>());
        self.paths.clear();
        self.paths.shrink_to(RETAINED_BYTES);

        self.found = 0;
        self.taken = 0;
        self.prefetched.set(0);
    }
}

impl<'a> PreparedWrite<'a> {
    /// The operation at `index`. The nodes of the next ones, also of later requests, are prefetched along with it.
    #[inline]
    pub(super) fn operation(&self, tree: &Tree, index: usize) -> Operation<'a> {
        let PreparedWrite { shape, body, queue, first } = *self;
        assert!(index < shape.operations(), "the operation belongs to this request");

        let at = first + index;
        let end = queue.operations.len().min(at + PREFETCHED);
        if at >= queue.prefetched.get() && end > at + 1 {
            queue.prefetch(tree, at..end);
            queue.prefetched.set(end);
        }

        let stored = &queue.operations[at];
        let path = &queue.paths[stored.path.range()];
        Operation {
            action: stored.action,
            node: Target { path, hint: stored.node_hint.get() },
            has_valid_path: stored.has_valid_path,
            parent: stored.parent_len.map(|len| Target { path: &path[..len as usize], hint: stored.parent_hint.get() }),
            content: Content { data: stored.data.map(|data| &body[data.range()]), checksum: stored.checksum },
            acl: &body[stored.acl.range()],
        }
    }
}

/// Passes the operations of a request to `each`, and adds the `extensions` that they use. A malformed multi may have
/// some.
fn decode_request<'a>(
    op: OpCode,
    body: &'a [u8],
    extensions: &mut Features,
    mut each: impl FnMut(RequestedOperation<'a>),
) -> Result<Shape, JuteError> {
    match op {
        OpCode::CloseSession => Ok(Shape::CloseSession),
        OpCode::Multi => {
            let batch = Batch::decode_with(body, |write: Write<'a>| {
                *extensions = extensions.union(write.feature());
                each(RequestedOperation::part(write));
            })?;
            Ok(Shape::Multi { count: batch.iter().len() as u32, has_extensions: *extensions != Features::NONE })
        }
        _ => {
            let Some(decoded) = RequestedOperation::single(Request::decode(op, body)?) else {
                return Ok(Shape::Malformed);
            };
            each(decoded);
            Ok(Shape::Single)
        }
    }
}
