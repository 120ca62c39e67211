//! Checks a write request and turns it into a txn. The txn fixes the whole result: success or error, the name
//! of a new node, and the new versions.
//!
//! The checks run in the order of Apache's `PrepRequestProcessor`, because the order decides which of several
//! errors a client gets. A refused request becomes a txn too ([`Txn::Error`]). So it has a zxid, and its reply
//! keeps its place in the order.
//!
//! **Invariants**: a txn depends only on the request, the tree, its capacity and the txns sequenced before it. The same
//! state and request give the same txn. A multi succeeds or fails as a whole, and a failed multi changes nothing.
//!
//! **Not here**: whether the session is alive (the replica checks this first), zxids (the replica passes them
//! in), the log.

use super::acl::AclError;
use super::authorizer::Authorizer;
use super::growth::{GrowthLimit, LOCK_BYTES_MAX, NodeKind};
use super::keeper::NO_CHANGE;
use super::outstanding::{NodeState, Outstanding, ParentUpdate};
use super::prepared::{Action, Content, CreateOptions, Operation, PreparedWrite, PreparedWrites, Shape, Target};
use super::quota_usage::QuotaUsage;
use super::refusal::Refusal;
use super::subtree::{self, DELETE_LEN, SearchBudget};
use crate::options::{AccessOptions, SequencerOptions};
use crate::requests::identity::Identities;
use crate::traffic::namespaces::{Names, Namespaces};
use crate::traffic::sampler::shortened;
use corral_engine::Tree;
use corral_engine::mutation::{self, Mutation};
use corral_engine::tree::quota::Quota;
use corral_engine::tree::{BUILT_IN, CONFIG, Hint, memory, path};
use corral_proto::acl::perms;
use corral_proto::jute::{StrList, put_string};
use corral_proto::request::{Lifetime, PathVersion};
use corral_proto::txn::CreateTxn;
use corral_proto::{
    AclList, CreateMode, Decoder, ErrorCode, OpCode, SessionId, SharedAcl, Stat, StatPersisted, SubTxns, TreeDigest,
    Txn, Zxid,
};
use std::borrow::Cow;
use std::cmp::Ordering;

/// Upper bound on the bytes of deletions in one `closeSession` txn, and in each multi that precedes it.
/// Apache's learners accept at most 1 MiB (`jute.maxbuffer`).
const CLOSE_BYTES_MAX: usize = 512 << 10;
/// Upper bound on the deletions in each of these multis. They take a few milliseconds.
pub(crate) const CLOSE_STEP_NODES: usize = 1024;
/// Upper bound on the bytes of a multi's log entry in addition to its parts.
const MULTI_OVERHEAD: usize = 64;

/// Upper bound on the bytes that the ACLs of one request may grow when `auth` entries are replaced by the
/// client's identities. It keeps the txn small enough for learners.
pub(super) const ACL_GROWTH_MAX: usize = 1 << 20;

/// Turns write requests into txns.
pub struct Sequencer {
    outstanding: Outstanding,
    access: Authorizer,
    options: SequencerOptions,
    /// Bytes of [`ACL_GROWTH_MAX`] that the current request has left.
    acl_growth_left: usize,
    search_work: usize,
    refusal: Option<Refusal>,
    growth: GrowthLimit,
    quota_usage: QuotaUsage,
    quota_refusals: Namespaces,
    /// Memory for [`Sequencer::decode_and_sequence`], which is empty between its calls.
    scratch: PreparedWrites,
}

/// The operation that makes a multi fail.
struct MultiFailure {
    index: usize,
    error: ErrorCode,
}

impl MultiFailure {
    /// Encodes an error for each of the multi's operations.
    fn encode_parts(&self, write_count: usize) -> Vec<u8> {
        let mut parts = Vec::new();
        for index in 0..write_count {
            let code = match index.cmp(&self.index) {
                Ordering::Less => 0,
                Ordering::Equal => self.error.code(),
                Ordering::Greater => ErrorCode::RuntimeInconsistency.code(),
            };
            SubTxns::push(&mut parts, &Txn::Error(code));
        }
        parts
    }
}

/// The zxid, time and origin of the txn that a request becomes.
#[derive(Clone, Copy)]
pub struct TxnContext<'a> {
    pub zxid: Zxid,
    /// The time of the txn, in ms since the epoch.
    pub time_ms: i64,
    pub session: SessionId,
    pub identities: &'a Identities,
}

/// An operation that passed all checks, with whatever its txn cannot borrow from the request.
enum Decision<'a> {
    Ready(Txn<'a>),
    Create(CheckedCreate<'a>),
    SetAcl { path: &'a str, acl: SharedAcl, version: i32 },
}

impl Decision<'_> {
    fn txn(&self) -> Txn<'_> {
        match self {
            Decision::Ready(txn) => *txn,
            Decision::Create(creation) => creation.txn(),
            Decision::SetAcl { path, acl, version } => Txn::SetAcl { path, acl: acl.list(), version: *version },
        }
    }
}

struct CheckedCreate<'a> {
    path: Cow<'a, str>,
    data: Option<&'a [u8]>,
    acl: SharedAcl,
    op: OpCode,
    lifetime: Lifetime,
    ttl_ms: i64,
    parent_cversion: i32,
}

impl CheckedCreate<'_> {
    fn txn(&self) -> Txn<'_> {
        let create = CreateTxn {
            path: &self.path,
            data: self.data,
            acl: self.acl.list(),
            ephemeral: self.lifetime == Lifetime::Ephemeral,
            parent_cversion: self.parent_cversion,
        };
        match (self.lifetime, self.op) {
            (Lifetime::Container, _) => Txn::CreateContainer(create),
            (Lifetime::Ttl, _) => Txn::CreateTtl(create, self.ttl_ms),
            (_, OpCode::Create) => Txn::Create(create),
            _ => Txn::Create2(create),
        }
    }
}

impl Sequencer {
    /// A sequencer without outstanding txns. It must always be used with the same tree.
    pub fn new(access: AccessOptions, options: SequencerOptions) -> Sequencer {
        Sequencer {
            outstanding: Outstanding::new(options.digests),
            access: Authorizer::new(access),
            options,
            growth: GrowthLimit::new(),
            quota_usage: QuotaUsage::default(),
            quota_refusals: Namespaces::default(),
            acl_growth_left: ACL_GROWTH_MAX,
            search_work: 0,
            refusal: None,
            scratch: PreparedWrites::default(),
        }
    }

    /// The digest that the tree will have after `txn`. `txn` must be the newest one that was sequenced. None
    /// for an error, and if digests are off.
    pub fn digest(&self, tree: &Tree, txn: &Txn<'_>) -> Option<TreeDigest> {
        let has_digest = self.options.digests && !matches!(txn, Txn::Error(_));
        has_digest.then(|| self.outstanding.digest(tree))
    }

    /// The work of recursive removals since the last call, in bytes. A request of a few bytes can cause much of it,
    /// even if it fails.
    pub fn take_search_work(&mut self) -> usize {
        std::mem::take(&mut self.search_work)
    }

    #[inline]
    pub fn take_refusal(&mut self) -> Option<Refusal> {
        self.refusal.take()
    }

    /// Tells the sequencer that all txns up to `zxid` are applied to the tree.
    pub fn applied(&mut self, zxid: Zxid) {
        self.outstanding.applied(zxid);
        self.growth.applied(zxid);
    }

    /// Sets the size up to which writes may grow the tree ([`Tree::memory`]).
    pub fn set_capacity(&mut self, bytes: usize) {
        self.growth.capacity = bytes;
    }

    pub fn outstanding(&self) -> &Outstanding {
        &self.outstanding
    }

    /// Like [`Sequencer::sequence`], for a request that is still encoded, such as one that a learner has forwarded.
    pub fn decode_and_sequence<R>(
        &mut self,
        tree: &Tree,
        context: TxnContext<'_>,
        op: OpCode,
        body: &[u8],
        then: impl FnOnce(Txn<'_>, Option<TreeDigest>) -> R,
    ) -> R {
        let mut scratch = std::mem::take(&mut self.scratch);
        let shape = scratch.decode(op, body, usize::MAX).shape.expect("there is no limit");
        let result = self.sequence(tree, context, scratch.sole_request(shape, body), then);

        scratch.clear();
        self.scratch = scratch;
        result
    }

    /// Checks a client's request and passes the resulting txn, with its digest, to `then`.
    pub fn sequence<R>(
        &mut self,
        tree: &Tree,
        context: TxnContext<'_>,
        write: PreparedWrite<'_>,
        then: impl FnOnce(Txn<'_>, Option<TreeDigest>) -> R,
    ) -> R {
        match write.shape {
            Shape::Single => {
                self.limit_acl_growth(write.body.len());
                let decision = self.decide(tree, context, &write.operation(tree, 0));
                let txn = decision.as_ref().map_or_else(|error| Txn::Error(error.code()), Decision::txn);
                then(txn, self.digest(tree, &txn))
            }
            Shape::Multi { count, has_extensions } if !has_extensions || self.options.keeper_extensions => {
                let (count, parts) = self.multi(tree, context, write, count as usize);
                let txn = Txn::Multi(SubTxns::from_encoded(count, &parts));
                then(txn, self.digest(tree, &txn))
            }
            Shape::CloseSession => self.close(tree, context.zxid, context.session, then),
            Shape::Multi { .. } | Shape::Malformed => then(Txn::Error(ErrorCode::MarshallingError.code()), None),
        }
    }

    /// Checks an operation that results in one txn, and records its changes.
    fn decide<'a>(
        &mut self,
        tree: &Tree,
        context: TxnContext<'_>,
        request: &Operation<'a>,
    ) -> Result<Decision<'a>, ErrorCode> {
        match request.action {
            Action::Create(options) => self.create(tree, context, request, options),
            Action::CreateIfNotExists(options) => self.create_if_not_exists(tree, context, request, options),
            Action::Delete { version } => self.delete(tree, context, request, version),
            Action::SetData { version } => self.set_data(tree, context, request, version),
            Action::SetAcl { version } => self.set_acl(tree, context, request, version),
            Action::CheckNotExists { version } => self.check_not_exists(tree, context, request, version),
            Action::Check { version } => {
                let node = self.existing(tree, context.identities, request, perms::READ)?;
                check_version(node.stat.version, version)?;
                Ok(Decision::Ready(Txn::Check(PathVersion { path: request.node.path, version })))
            }
            Action::CheckStat { version } => self.check_stat(tree, context, request, version),
            Action::TryRemove { version } => match self.delete(tree, context, request, version) {
                Err(ErrorCode::NoNode | ErrorCode::BadVersion | ErrorCode::NotEmpty) => Ok(Decision::Ready(NO_CHANGE)),
                decided => decided,
            },
            Action::RemoveRecursive { .. } => unreachable!("its multi expands a recursive removal"),
        }
    }

    /// Checks that a client may reconfigure the ensemble, and returns the txn that writes this `configuration`.
    pub fn reconfigure<'a>(
        &mut self,
        tree: &Tree,
        context: TxnContext<'_>,
        configuration: &'a str,
    ) -> Result<Txn<'a>, ErrorCode> {
        let mut node = self.accessible(tree, context.identities, CONFIG.into(), perms::WRITE)?;
        let data = Some(configuration.as_bytes());
        node.stat = StatPersisted { version: -1, mzxid: context.zxid, mtime: context.time_ms, ..node.stat };
        self.outstanding.set_data(tree, context.zxid, CONFIG, node, Content { data, checksum: None });
        Ok(Txn::Reconfig { path: CONFIG, data, version: -1 })
    }

    /// Returns true if one `closeSession` txn can delete all ephemeral nodes of the session.
    pub fn closes_at_once(&self, tree: &Tree, session: SessionId) -> bool {
        let mut bytes = 0;
        self.outstanding.ephemerals(tree, session).all(|path| {
            bytes += DELETE_LEN + path.len();
            bytes <= CLOSE_BYTES_MAX
        })
    }

    /// Divides the ephemeral nodes of a session into pieces, each for one multi, and returns up to `count` of them. The
    /// last piece is left for the `closeSession` txn.
    pub fn excess_ephemerals(&self, tree: &Tree, session: SessionId, count: usize) -> Vec<Vec<String>> {
        let mut pieces = Vec::new();
        let mut piece = Vec::new();
        let mut bytes = 0;
        for path in self.outstanding.ephemerals(tree, session) {
            let len = DELETE_LEN + path.len();
            if piece.len() == CLOSE_STEP_NODES || bytes + len > CLOSE_BYTES_MAX && !piece.is_empty() {
                pieces.push(std::mem::take(&mut piece));
                bytes = 0;
            }
            if pieces.len() == count {
                break;
            }

            bytes += len;
            piece.push(path);
        }
        pieces
    }

    /// Deletes all nodes in `paths` and returns the encoded parts of the multi that does so. The nodes must
    /// have no children.
    pub fn delete_all(&mut self, tree: &Tree, zxid: Zxid, paths: &[String]) -> Vec<u8> {
        let mut parts = Vec::new();
        for path in paths {
            self.delete_unchecked(tree, zxid, path);
            SubTxns::push(&mut parts, &Txn::Delete { path });
        }
        parts
    }

    /// Deletes all ephemeral nodes of the session, including those that outstanding txns create, and passes the
    /// `closeSession` txn to `then`.
    pub fn close<R>(
        &mut self,
        tree: &Tree,
        zxid: Zxid,
        session: SessionId,
        then: impl FnOnce(Txn<'_>, Option<TreeDigest>) -> R,
    ) -> R {
        let mut paths: Vec<String> = self.outstanding.ephemerals(tree, session).collect();
        paths.sort();
        self.growth.on_close(session);
        if mutation::is_on(Mutation::ClosingTakesTheNodesOfOthers)
            && let Some(other) = tree.sessions().keys().find(|id| **id > session)
        {
            paths.extend(self.outstanding.ephemerals(tree, *other));
        }

        let mut raw = Vec::new();
        for path in &paths {
            put_string(&mut raw, path);
            self.delete_unchecked(tree, zxid, path);
        }
        let txn = Txn::CloseSession { paths: Some(StrList::from_encoded(paths.len() as u32, &raw)) };
        then(txn, self.digest(tree, &txn))
    }

    /// Deletes a node without children, and without permission checks. Returns its memory.
    fn delete_unchecked(&mut self, tree: &Tree, zxid: Zxid, path: &str) -> usize {
        let (parent_path, name) = path::split(path).expect("the root is never deleted");
        let parent = self.outstanding.get(tree, parent_path).expect("the node and its parent exist");
        let node = self.outstanding.get(tree, path).expect("the node and its parent exist");
        let bytes = memory::of_node(name, node.data_len, &node.stat);

        self.unlink(tree, zxid, parent_path, parent);
        self.outstanding.remove(tree, zxid, path, node);
        bytes
    }

    /// Removes one child from the state of the node at `path`.
    fn unlink(&mut self, tree: &Tree, zxid: Zxid, path: &str, mut parent: NodeState) {
        let before = parent.stat;
        parent.num_children -= 1;
        // The tree does the same. A fuzzy snapshot that was imported without its log can have a pzxid from the future.
        parent.stat.pzxid = zxid.max(before.pzxid);
        self.outstanding.set_stat(tree, zxid, path, parent, &before);
    }

    fn create<'a>(
        &mut self,
        tree: &Tree,
        context: TxnContext<'_>,
        request: &Operation<'a>,
        options: CreateOptions,
    ) -> Result<Decision<'a>, ErrorCode> {
        let CreateOptions { op, ttl_ms, .. } = options;
        let CreateMode { lifetime, sequential } = self.mode(options)?;
        let parent_target = request.parent.ok_or(ErrorCode::BadArguments)?;
        let acl = self.normalize_acl(context.identities, request.acl())?;
        let mut parent = self.accessible(tree, context.identities, parent_target, perms::CREATE)?;

        let path = if sequential {
            // The last sequence number is used up. Refuse the request, so that no name is given twice.
            if parent.stat.created == i32::MAX {
                self.refusal = Some(Refusal::SequenceExhausted);
                return Err(ErrorCode::BadArguments);
            }
            Cow::Owned(format!("{}{:010}", request.node.path, parent.stat.created))
        } else {
            Cow::Borrowed(request.node.path)
        };

        let is_valid = if sequential { path::is_valid(&path) } else { request.has_valid_path };
        if !is_valid {
            return Err(ErrorCode::BadArguments);
        }
        let hint = tree.hashed(&path, if sequential { Hint::NONE } else { request.node.hint });
        if self.outstanding.get(tree, Target { path: &path, hint }).is_some() {
            return Err(ErrorCode::NodeExists);
        }
        if parent.stat.owner.is_session() {
            return Err(ErrorCode::NoChildrenForEphemerals);
        }
        self.check_quota(tree, &path, 1, request.content.data.map_or(0, <[u8]>::len) as i64)?;

        let before = parent.stat;
        parent.stat.created = parent.stat.created.saturating_add(1);
        // The tree does the same once the counter is at its maximum.
        parent.stat.pzxid = if before.created == i32::MAX { context.zxid.max(before.pzxid) } else { context.zxid };
        parent.num_children += 1;
        let parent_cversion = parent.stat.created;

        let owner = match lifetime {
            Lifetime::Persistent => SessionId::NONE,
            Lifetime::Ephemeral => context.session,
            Lifetime::Container => SessionId::CONTAINER,
            Lifetime::Ttl => SessionId::ttl(ttl_ms).expect("`mode` checked the TTL"),
        };
        let stat = StatPersisted::new(context.zxid, context.time_ms, owner);
        let node = NodeState::new(acl.clone(), stat, hint);

        let bytes = memory_of(&path, request.content.data.map_or(0, <[u8]>::len), &stat)
            + if before.created == 0 { memory::RARE_BYTES + parent_target.path.len() } else { 0 }
            + if acl.list() == parent.acl.list() { 0 } else { tree.memory_of_acl(acl.list()) };
        let is_empty = request.content.data.is_none_or(<[u8]>::is_empty);
        let kind =
            if is_empty && owner != context.session { NodeKind::Parent } else { kind_of(&stat, context.session) };
        self.grow(tree, context, &path, bytes as isize, kind)?;

        let parent = ParentUpdate { path: parent_target.path, state: parent, stat_before: &before };
        self.outstanding.create(tree, context.zxid, parent, &path, node, request.content);
        let data = request.content.data;
        Ok(Decision::Create(CheckedCreate { path, data, acl, op, lifetime, ttl_ms, parent_cversion }))
    }

    /// Checks that the flags of a create request are known, and that the operation and the TTL match them. Apache
    /// accepts some combinations that do not match, and gives the node a lifetime that its client has not asked for.
    fn mode(&mut self, CreateOptions { op, mode, ttl_ms }: CreateOptions) -> Result<CreateMode, ErrorCode> {
        let mode = mode.ok_or(ErrorCode::BadArguments)?;
        let fits = match mode.lifetime {
            Lifetime::Persistent | Lifetime::Ephemeral => matches!(op, OpCode::Create | OpCode::Create2),
            Lifetime::Container => op == OpCode::CreateContainer,
            Lifetime::Ttl if !self.options.ttl_nodes => return Err(ErrorCode::Unimplemented),
            Lifetime::Ttl => op == OpCode::CreateTtl && SessionId::ttl(ttl_ms).is_some(),
        };
        if fits {
            return Ok(mode);
        }

        // Apache refuses a missing or invalid TTL, too.
        if mode.lifetime != Lifetime::Ttl {
            self.refusal = Some(Refusal::CreateFlags);
        }
        Err(ErrorCode::BadArguments)
    }

    /// Returns true if no outstanding txn changes the node.
    pub fn is_settled(&self, tree: &Tree, path: &str) -> bool {
        !self.outstanding.has(tree, path)
    }

    /// Deletes a container or TTL node that is no longer needed. The node must be
    /// [settled](Sequencer::is_settled).
    pub fn delete_container<'a>(&mut self, tree: &Tree, zxid: Zxid, path: &'a str) -> Txn<'a> {
        self.delete_unchecked(tree, zxid, path);
        Txn::DeleteContainer { path }
    }

    fn delete<'a>(
        &mut self,
        tree: &Tree,
        context: TxnContext<'_>,
        request: &Operation<'a>,
        expected: i32,
    ) -> Result<Decision<'a>, ErrorCode> {
        let parent_target = request.parent.ok_or(ErrorCode::BadArguments)?;
        if BUILT_IN.contains(&request.node.path) {
            return Err(ErrorCode::BadArguments);
        }

        let parent = self.accessible(tree, context.identities, parent_target, perms::DELETE)?;
        let node = self.outstanding.get(tree, request.node).ok_or(ErrorCode::NoNode)?;
        check_version(node.stat.version, expected)?;
        if node.num_children > 0 {
            return Err(ErrorCode::NotEmpty);
        }

        let bytes = memory_of(request.node.path, node.data_len, &node.stat);
        self.grow(tree, context, request.node.path, -(bytes as isize), kind_of(&node.stat, context.session))?;

        self.unlink(tree, context.zxid, parent_target.path, parent);
        self.outstanding.remove(tree, context.zxid, request.node.path, node);
        Ok(Decision::Ready(Txn::Delete { path: request.node.path }))
    }

    fn set_data<'a>(
        &mut self,
        tree: &Tree,
        context: TxnContext<'_>,
        request: &Operation<'a>,
        expected: i32,
    ) -> Result<Decision<'a>, ErrorCode> {
        let mut node = self.existing(tree, context.identities, request, perms::WRITE)?;
        let data_len = request.content.data.map_or(0, <[u8]>::len);
        self.check_quota(tree, request.node.path, 0, data_len as i64 - node.data_len as i64)?;
        check_version(node.stat.version, expected)?;
        if data_len != node.data_len {
            let kind = kind_of(&node.stat, context.session);
            self.grow(tree, context, request.node.path, data_len as isize - node.data_len as isize, kind)?;
        }

        let version = next_version(node.stat.version);
        node.stat = StatPersisted { version, mzxid: context.zxid, mtime: context.time_ms, ..node.stat };
        self.outstanding.set_data(tree, context.zxid, request.node.path, node, request.content);
        Ok(Decision::Ready(Txn::SetData { path: request.node.path, data: request.content.data, version }))
    }

    fn set_acl<'a>(
        &mut self,
        tree: &Tree,
        context: TxnContext<'_>,
        request: &Operation<'a>,
        expected: i32,
    ) -> Result<Decision<'a>, ErrorCode> {
        if !request.has_valid_path {
            return Err(ErrorCode::BadArguments);
        }
        let acl = self.normalize_acl(context.identities, request.acl())?;
        let mut node = self.existing(tree, context.identities, request, perms::ADMIN)?;
        check_version(node.stat.aversion, expected)?;

        let before = node.stat;
        let version = next_version(before.aversion);
        node.stat.aversion = version;
        let bytes = memory::of_node("", 0, &node.stat) + tree.memory_of_acl(acl.list());
        self.grow(
            tree,
            context,
            request.node.path,
            bytes as isize - memory::of_node("", 0, &before) as isize,
            NodeKind::Other,
        )?;

        node.acl = acl.clone();
        self.outstanding.set_stat(tree, context.zxid, request.node.path, node, &before);
        Ok(Decision::SetAcl { path: request.node.path, acl, version })
    }

    /// Returns the number of a multi's parts, and their encoding. If one operation fails, each becomes one error: code
    /// 0 before the failed one, its own code for the failed one, and RuntimeInconsistency after it.
    fn multi(
        &mut self,
        tree: &Tree,
        context: TxnContext<'_>,
        request: PreparedWrite<'_>,
        write_count: usize,
    ) -> (u32, Vec<u8>) {
        // A part of the txn is at most a few bytes longer than that of the request, unless it is expanded.
        let unexpanded_bytes = request.body.len() + 16 * write_count;
        self.limit_acl_growth(unexpanded_bytes);
        let mut parts = Vec::with_capacity(unexpanded_bytes);
        let mut budget = SearchBudget::new(self.removal_bytes_max());

        let writes = (0..write_count).map(|index| request.operation(tree, index));
        self.outstanding.begin(tree);
        let result = self.sequence_writes(tree, context, writes, &mut budget, &mut parts);
        self.search_work += budget.spent();
        self.growth.discard();
        self.outstanding.end(context.zxid, result.is_ok());

        match result {
            Ok(removed) => ((write_count + removed) as u32, parts),
            Err(failure) => (write_count as u32, failure.encode_parts(write_count)),
        }
    }

    /// Appends the parts for the operations of a multi, up to the first failure. Returns the number of nodes that its
    /// recursive removals delete.
    fn sequence_writes<'a>(
        &mut self,
        tree: &Tree,
        context: TxnContext<'_>,
        writes: impl Iterator<Item = Operation<'a>>,
        budget: &mut SearchBudget,
        parts: &mut Vec<u8>,
    ) -> Result<usize, MultiFailure> {
        let mut last_removal = None;
        let mut removed = 0;
        let mut first_growth = None;
        for (index, write) in writes.enumerate() {
            let failure = |error| MultiFailure { index, error };
            if let Action::RemoveRecursive { limit } = write.action {
                last_removal = Some(index);
                removed += self.remove_recursive(tree, context, &write, limit, budget, parts).map_err(failure)?;
            } else {
                SubTxns::push(parts, &self.decide(tree, context, &write).map_err(failure)?.txn());
            }
            if first_growth.is_none() && self.growth.is_growing() {
                first_growth = Some((index, write.node.path));
            }
        }

        if let Some(index) = last_removal
            && parts.len() > self.removal_bytes_max()
        {
            return Err(MultiFailure { index, error: subtree::TOO_LARGE });
        }
        let (index, path) = first_growth.unwrap_or_default();
        self.admit_growth(tree, context, path).map_err(|error| MultiFailure { index, error })?;
        Ok(removed)
    }

    /// The last check of an operation that changes the memory of the tree by `bytes`. A multi is checked as a whole.
    fn grow(
        &mut self,
        tree: &Tree,
        context: TxnContext<'_>,
        path: &str,
        bytes: isize,
        kind: NodeKind,
    ) -> Result<(), ErrorCode> {
        self.growth.add(bytes, if bytes > LOCK_BYTES_MAX as isize { NodeKind::Other } else { kind });
        if self.outstanding.is_in_multi() { Ok(()) } else { self.admit_growth(tree, context, path) }
    }

    fn admit_growth(&mut self, tree: &Tree, context: TxnContext<'_>, path: &str) -> Result<(), ErrorCode> {
        if self.growth.admit(tree, context.zxid, context.session) {
            return Ok(());
        }

        self.refusal = Some(Refusal::TreeFull);
        tracing::warn!(
            "the tree is full, so session {} of a client at {} cannot write {:?}: the voter with the least memory holds \
             {} MiB. Delete nodes (`corral-tool top` shows what grows), or raise that voter's memory limit",
            context.session,
            context.identities,
            shortened(path.as_bytes()),
            self.growth.capacity >> 20
        );
        Err(ErrorCode::QuotaExceeded)
    }

    /// Upper bound on the bytes of the parts of a multi that has a recursive removal.
    fn removal_bytes_max(&self) -> usize {
        self.options.removal_bytes_max.saturating_sub(MULTI_OVERHEAD)
    }

    fn check_not_exists<'a>(
        &mut self,
        tree: &Tree,
        context: TxnContext<'_>,
        request: &Operation<'a>,
        expected: i32,
    ) -> Result<Decision<'a>, ErrorCode> {
        match self.existing(tree, context.identities, request, perms::READ) {
            Ok(node) if check_version(node.stat.version, expected).is_ok() => Err(ErrorCode::NodeExists),
            Ok(_) | Err(ErrorCode::NoNode) => Ok(Decision::Ready(NO_CHANGE)),
            // Only the version needs the permission.
            Err(ErrorCode::NoAuth) if expected == -1 => Err(ErrorCode::NodeExists),
            Err(error) => Err(error),
        }
    }

    fn check_stat<'a>(
        &self,
        tree: &Tree,
        context: TxnContext<'_>,
        request: &Operation<'a>,
        expected: i32,
    ) -> Result<Decision<'a>, ErrorCode> {
        let node = self.existing(tree, context.identities, request, perms::READ)?;
        check_version(node.stat.version, expected)?;

        let pattern = Stat::decode(&mut Decoder::new(request.content.data.unwrap_or_default()));
        let matches = node.stat.visible(node.data_len, node.num_children).matches(&pattern.expect("it was decoded"));
        if matches { Ok(Decision::Ready(NO_CHANGE)) } else { Err(ErrorCode::BadVersion) }
    }

    fn create_if_not_exists<'a>(
        &mut self,
        tree: &Tree,
        context: TxnContext<'_>,
        request: &Operation<'a>,
        options: CreateOptions,
    ) -> Result<Decision<'a>, ErrorCode> {
        if options.mode.is_some_and(|mode| mode.sequential) {
            return Err(ErrorCode::BadArguments);
        }

        match self.create(tree, context, request, options) {
            Err(ErrorCode::NodeExists) => Ok(Decision::Ready(NO_CHANGE)),
            // ClickHouse sends this for every ancestor of its root path, which it would not touch otherwise. `exists`
            // reveals as much.
            Err(ErrorCode::NoAuth) if self.outstanding.get(tree, request.node).is_some() && request.has_valid_path => {
                Ok(Decision::Ready(NO_CHANGE))
            }
            decided => decided,
        }
    }

    /// Returns the number of deleted nodes. As with single deletions, the client needs DELETE on the parent of each.
    fn remove_recursive(
        &mut self,
        tree: &Tree,
        context: TxnContext<'_>,
        request: &Operation<'_>,
        limit: u32,
        budget: &mut SearchBudget,
        parts: &mut Vec<u8>,
    ) -> Result<usize, ErrorCode> {
        let root = request.node.path;
        if !request.has_valid_path || BUILT_IN.contains(&root) {
            return Err(ErrorCode::BadArguments);
        }

        let authorize = |node: &NodeState| self.access.check(context.identities, node.acl.list(), perms::DELETE);
        let parent = request.parent.expect("a valid path has a slash");
        if let Some(parent) = self.outstanding.get(tree, parent) {
            budget.spend_on_acl(&parent)?;
            authorize(&parent)?;
        }

        let paths = subtree::collect(tree, &self.outstanding, root, limit, budget, authorize)?;
        for path in paths.iter().rev() {
            let bytes = self.delete_unchecked(tree, context.zxid, path);
            self.growth.add(-(bytes as isize), NodeKind::Other);
            SubTxns::push(parts, &Txn::Delete { path });
        }
        SubTxns::push(parts, &NO_CHANGE);
        Ok(paths.len())
    }

    /// Checks that `count` more nodes and `bytes` more bytes fit into the quota of `path`, if quotas are
    /// enforced. A write over a hard limit fails. If only a soft limit is set, a write that crosses it logs a
    /// warning. Outstanding txns count as if they were applied.
    fn check_quota(&mut self, tree: &Tree, path: &str, count: i64, bytes: i64) -> Result<(), ErrorCode> {
        if !self.options.enforces_quotas || count == 0 && bytes == 0 {
            return Ok(());
        }
        let Some(Quota { path, limits, stats }) = tree.quota(path) else { return Ok(()) };

        let outstanding = self.quota_usage.growth(tree, &self.outstanding, path);
        let used_nodes = stats.count + outstanding.nodes;
        let used_bytes = stats.bytes + outstanding.bytes;
        let checked = check_quota_limit(path, "nodes", used_nodes, count, limits.count, limits.count_hard)
            .and_then(|()| check_quota_limit(path, "bytes", used_bytes, bytes, limits.bytes, limits.bytes_hard));
        if checked.is_err() {
            self.quota_refusals.record(path.as_bytes(), 1);
        }
        checked
    }

    /// Counts refused writes under these names from now on.
    pub(crate) fn share_namespaces(&mut self, names: Names) {
        self.quota_refusals = Namespaces::sharing(names);
    }

    pub fn quota_refusals(&self) -> &Namespaces {
        &self.quota_refusals
    }

    /// Sets how much the ACLs may grow in a txn that otherwise has this size. Apache's learners close the link on a txn
    /// of more than twice `jute.maxbuffer`.
    fn limit_acl_growth(&mut self, unexpanded_bytes: usize) {
        let txn_bytes_max = self.options.removal_bytes_max.saturating_mul(2);
        self.acl_growth_left = ACL_GROWTH_MAX.min(txn_bytes_max.saturating_sub(unexpanded_bytes + MULTI_OVERHEAD));
    }

    fn normalize_acl(&mut self, who: &Identities, acl: AclList<'_>) -> Result<SharedAcl, ErrorCode> {
        let normalized = self.access.normalize(who, acl, self.acl_growth_left);
        if matches!(normalized, Err(AclError::TooLong)) {
            self.refusal = Some(Refusal::AclTooLong);
        }

        let normalized = normalized.map_err(|_| ErrorCode::InvalidAcl)?;
        self.acl_growth_left -= normalized.encoded().len().saturating_sub(acl.encoded().len());
        Ok(normalized)
    }

    /// The node of an operation that needs a valid path.
    fn existing(
        &self,
        tree: &Tree,
        who: &Identities,
        request: &Operation<'_>,
        wanted: i32,
    ) -> Result<NodeState, ErrorCode> {
        if !request.has_valid_path {
            return Err(ErrorCode::BadArguments);
        }
        self.accessible(tree, who, request.node, wanted)
    }

    /// A node on which the client has the permission `wanted`.
    fn accessible(&self, tree: &Tree, who: &Identities, node: Target<'_>, wanted: i32) -> Result<NodeState, ErrorCode> {
        let node = self.outstanding.get(tree, node).ok_or(ErrorCode::NoNode)?;
        self.access.check(who, node.acl.list(), wanted)?;
        Ok(node)
    }
}

/// Checks that an `increase` of the `usage` of nodes or bytes fits into the quota on `path`. A negative limit is unset.
fn check_quota_limit(path: &str, unit: &str, usage: i64, increase: i64, soft: i64, hard: i64) -> Result<(), ErrorCode> {
    let is_hard = hard >= 0;
    let limit = if is_hard { hard } else { soft };
    let total = usage.saturating_add(increase);
    if increase == 0 || limit < 0 || total <= limit {
        return Ok(());
    }

    if is_hard {
        return Err(ErrorCode::QuotaExceeded);
    }
    if usage <= limit {
        tracing::warn!("{path} exceeds its soft quota: {total} {unit}, limit {limit}; delete data or raise the quota");
    }
    Ok(())
}

fn kind_of(stat: &StatPersisted, session: SessionId) -> NodeKind {
    if stat.owner == session { NodeKind::Lock } else { NodeKind::Other }
}

fn memory_of(path: &str, data_len: usize, stat: &StatPersisted) -> usize {
    memory::of_node(path::split(path).map_or(path, |(_, name)| name), data_len, stat)
}

fn check_version(actual: i32, expected: i32) -> Result<(), ErrorCode> {
    if expected == -1 || expected == actual { Ok(()) } else { Err(ErrorCode::BadVersion) }
}

/// The data or ACL version after `current`. It wraps, and skips -1, which in a request means any version. The txn
/// carries the result, so the members agree even if another leader would have chosen -1.
fn next_version(current: i32) -> i32 {
    if current == -2 { 0 } else { current.wrapping_add(1) }
}

#[cfg(test)]
mod tests;
