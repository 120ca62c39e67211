//! Checks a write request and turns it into a txn. The txn fixes the whole result: success or error, the name
//! of a new node, and the new versions.
//!
//! The checks run in the order of Apache's `PrepRequestProcessor`, because the order decides which of several
//! errors a client gets. A refused request becomes a txn too ([`Txn::Error`]). So it has a zxid, and its reply
//! keeps its place in the order.
//!
//! **Invariants**: a txn depends only on the request, the tree and the txns sequenced before it. The same state
//! and request give the same txn. A multi succeeds or fails as a whole, and a failed multi changes nothing.
//!
//! **Not here**: whether the session is alive (the replica checks this first), zxids (the replica passes them
//! in), the log.

use super::keeper::NO_CHANGE;
use super::outstanding::{NodeState, Outstanding};
use super::prefetch;
use super::subtree::{self, DELETE_LEN, SearchBudget};
use crate::mutation::{self, Mutation};
use crate::options::AccessOptions;
pub use crate::options::SequencerOptions;
use crate::requests::identity::Identities;
use corral_engine::Tree;
use corral_engine::tree::quota::Quota;
use corral_engine::tree::{BUILT_IN, CONFIG, path};
use corral_proto::acl::perms;
use corral_proto::jute::{StrList, put_string};
use corral_proto::keeper::{Batch, Write};
use corral_proto::request::{CreateRequest, Lifetime, PathVersion, SetAclRequest, SetDataRequest};
use corral_proto::txn::CreateTxn;
use corral_proto::{
    AclList, CreateMode, ErrorCode, MultiOp, OpCode, Request, SessionId, StatPersisted, SubTxns, TreeDigest, Txn, Zxid,
};
use std::borrow::Cow;
use std::sync::Arc;

/// Upper bound on the bytes of deletions in one `closeSession` txn, and in each multi that precedes it.
/// Apache's learners accept at most 1 MiB (`jute.maxbuffer`).
const CLOSE_BYTES_MAX: usize = 512 << 10;
/// Upper bound on the bytes of a multi's log entry in addition to its parts.
const MULTI_OVERHEAD: usize = 64;

/// Upper bound on the bytes that the ACLs of one request may grow when `auth` entries are replaced by the
/// client's identities. It keeps the txn small enough for learners.
pub(super) const ACL_GROWTH_MAX: usize = 1 << 20;

/// The TTL of a create request that has none.
const NO_TTL: i64 = -1;

/// Turns write requests into txns.
pub struct Sequencer {
    outstanding: Outstanding,
    access: AccessOptions,
    options: SequencerOptions,
    /// The last ACL check that passed, for an ACL that is not open to everybody: identities, ACL and wanted
    /// permission. The next write often comes from the same client and goes to a node with the same ACL. Without this, one
    /// to a node with a `digest` ACL costs 8 % more CPU than one to an open node, and with it 1 %.
    last_allowed: Option<(Identities, Arc<[u8]>, i32)>,
    /// Bytes of [`ACL_GROWTH_MAX`] that the current request has left.
    acl_growth_left: usize,
    /// See [`Sequencer::take_search_work`].
    search_work: usize,
}

/// The zxid, time and origin of the txn that a request becomes.
#[derive(Clone, Copy)]
pub struct TxnContext<'a> {
    /// The zxid of the txn.
    pub zxid: Zxid,
    /// The time of the txn, in ms since the epoch.
    pub time_ms: i64,
    /// The session that sent the request.
    pub session: SessionId,
    /// The identities of the client, for ACL checks.
    pub identities: &'a Identities,
}

/// A create request that passed all checks.
struct CheckedCreate<'a> {
    path: Cow<'a, str>,
    data: Option<&'a [u8]>,
    acl: Cow<'a, [u8]>,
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
            acl: AclList::from_encoded(&self.acl).expect("the ACL was normalized before"),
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
    /// A sequencer without outstanding txns. `seed` is for the hash table of node states.
    pub fn new(seed: u64, access: AccessOptions, options: SequencerOptions) -> Sequencer {
        Sequencer {
            outstanding: Outstanding::new(seed, options.digests),
            access,
            options,
            last_allowed: None,
            acl_growth_left: ACL_GROWTH_MAX,
            search_work: 0,
        }
    }

    /// The digest that the tree will have after `txn`. `txn` must be the newest one that was sequenced. None
    /// for an error, and if digests are off.
    pub fn digest(&self, tree: &Tree, txn: &Txn<'_>) -> Option<TreeDigest> {
        let has_digest = self.options.digests && !matches!(txn, Txn::Error(_));
        has_digest.then(|| self.outstanding.digest(tree))
    }

    /// The work of recursive removals since the last call, in bytes. A request of a few bytes can cause much of it, even if it fails.
    pub fn take_search_work(&mut self) -> usize {
        std::mem::take(&mut self.search_work)
    }

    /// Tells the sequencer that all txns up to `zxid` are applied to the tree.
    pub fn applied(&mut self, zxid: Zxid) {
        self.outstanding.applied(zxid);
    }

    /// Checks a client's request and passes the resulting txn, with its digest, to `then`.
    pub fn prepare<R>(
        &mut self,
        tree: &Tree,
        context: TxnContext<'_>,
        op: OpCode,
        body: &[u8],
        then: impl FnOnce(Txn<'_>, Option<TreeDigest>) -> R,
    ) -> R {
        self.acl_growth_left = ACL_GROWTH_MAX;
        let then = |sequencer: &Sequencer, txn: Txn<'_>| then(txn, sequencer.digest(tree, &txn));
        let decided = match Request::decode(op, body) {
            Err(_)
                if op == OpCode::Multi
                    && self.options.keeper_extensions
                    && let Ok(writes) = Batch::<Write<'_>>::decode(body) =>
            {
                let (count, parts) = self.multi(tree, context, writes.iter(), (writes.iter().len(), body.len()));
                return then(self, Txn::Multi(SubTxns::from_encoded(count, &parts)));
            }
            Err(_) => Err(ErrorCode::MarshallingError),
            Ok(Request::Create(request) | Request::Create2(request) | Request::CreateContainer(request)) => {
                match self.create(tree, context, op, &request, NO_TTL) {
                    Ok(creation) => return then(self, creation.txn()),
                    Err(error) => Err(error),
                }
            }
            Ok(Request::CreateTtl(request, ttl_ms)) => match self.create(tree, context, op, &request, ttl_ms) {
                Ok(creation) => return then(self, creation.txn()),
                Err(error) => Err(error),
            },
            Ok(Request::Delete(request)) => self.delete(tree, context, request),
            Ok(Request::SetData(request)) => self.set_data(tree, context, request),
            Ok(Request::SetAcl(request)) => match self.set_acl(tree, context, request) {
                Ok((acl, version)) => {
                    let acl = AclList::from_encoded(&acl).expect("the ACL was normalized before");
                    return then(self, Txn::SetAcl { path: request.path, acl, version });
                }
                Err(error) => Err(error),
            },
            Ok(Request::Multi(request)) => {
                let writes = request.iter().map(Write::Standard);
                let (count, parts) = self.multi(tree, context, writes, (request.len(), body.len()));
                return then(self, Txn::Multi(SubTxns::from_encoded(count, &parts)));
            }
            Ok(Request::CloseSession) => {
                let (count, paths) = self.close_session(tree, context);
                return then(self, Txn::CloseSession { paths: Some(StrList::from_encoded(count, &paths)) });
            }
            Ok(_) => unreachable!("{op:?} does not go through the log"),
        };
        then(self, decided.unwrap_or_else(|error| Txn::Error(error.code())))
    }

    /// Checks that a client may reconfigure the ensemble, and returns the txn that writes this `configuration`.
    ///
    /// # Errors
    /// The client may not write `/zookeeper/config`.
    pub fn reconfigure<'a>(
        &mut self,
        tree: &Tree,
        context: TxnContext<'_>,
        configuration: &'a str,
    ) -> Result<Txn<'a>, ErrorCode> {
        let mut node = self.existing(tree, context.identities, CONFIG, perms::WRITE)?;
        let data = Some(configuration.as_bytes());
        node.stat = StatPersisted { version: -1, mzxid: context.zxid, mtime: context.time_ms, ..node.stat };
        self.outstanding.set_data(tree, context.zxid, CONFIG, node, data);
        Ok(Txn::Reconfig { path: CONFIG, data, version: -1 })
    }

    /// Ephemeral nodes of a session that must be deleted before its `closeSession` txn, because that txn cannot
    /// hold all of them. Each inner list is for one multi. The result is empty if `closeSession` can hold all
    /// nodes.
    pub fn excess_ephemerals(&self, tree: &Tree, session: SessionId) -> Vec<Vec<String>> {
        let (mut pieces, mut bytes) = (vec![Vec::new()], 0);
        for path in self.outstanding.ephemerals(tree, session) {
            let len = DELETE_LEN + path.len();
            if bytes + len > CLOSE_BYTES_MAX {
                pieces.push(Vec::new());
                bytes = 0;
            }
            bytes += len;
            pieces.last_mut().expect("there is at least one piece").push(path);
        }
        // The `closeSession` txn deletes the nodes of the last piece.
        pieces.pop();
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

    /// Deletes all ephemeral nodes of the session, including those that outstanding txns create. Returns the
    /// number of nodes and their encoded paths.
    fn close_session(&mut self, tree: &Tree, context: TxnContext<'_>) -> (u32, Vec<u8>) {
        let mut paths = self.outstanding.ephemerals(tree, context.session);
        if mutation::is_on(Mutation::ClosingTakesTheNodesOfOthers)
            && let Some(other) = tree.sessions().keys().find(|id| **id > context.session)
        {
            paths.extend(self.outstanding.ephemerals(tree, *other));
        }
        let mut raw = Vec::new();
        for path in &paths {
            put_string(&mut raw, path);
            self.delete_unchecked(tree, context.zxid, path);
        }
        (paths.len() as u32, raw)
    }

    /// Deletes a node without children, and without permission checks.
    fn delete_unchecked(&mut self, tree: &Tree, zxid: Zxid, path: &str) {
        let (parent_path, _) = path::split(path).expect("the root is never deleted");
        let [parent, node] = [parent_path, path].map(|path| self.outstanding.get(tree, path));
        let [parent, node] = [parent, node].map(|state| state.expect("the node and its parent exist"));
        self.unlink(tree, zxid, parent_path, parent);
        self.outstanding.remove(tree, zxid, path, &node);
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
        op: OpCode,
        request: &CreateRequest<'a>,
        ttl_ms: i64,
    ) -> Result<CheckedCreate<'a>, ErrorCode> {
        let CreateMode { lifetime, sequential } = self.mode(op, request.flags, ttl_ms)?;
        let (parent_path, _) = split(request.path)?;
        let acl = self.fix_up(context.identities, request.acl)?;
        let mut parent = self.outstanding.get(tree, parent_path).ok_or(ErrorCode::NoNode)?;
        self.check(context.identities, &parent, perms::CREATE)?;
        let path = if sequential {
            // The last sequence number is used up. Refuse the request, so that no name is given twice.
            if parent.stat.created == i32::MAX {
                return Err(ErrorCode::BadArguments);
            }
            Cow::Owned(format!("{}{:010}", request.path, parent.stat.created))
        } else {
            Cow::Borrowed(request.path)
        };
        if !path::is_valid(&path) {
            return Err(ErrorCode::BadArguments);
        }
        if self.outstanding.get(tree, &path).is_some() {
            return Err(ErrorCode::NodeExists);
        }
        if parent.stat.owner.is_session() {
            return Err(ErrorCode::NoChildrenForEphemerals);
        }
        self.check_quota(tree, &path, 1, request.data.map_or(0, <[u8]>::len) as i64)?;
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
        let shared_acl = if *parent.acl == *acl { parent.acl.clone() } else { (&*acl).into() };
        let node = (&*path, NodeState::new(shared_acl, stat), request.data);
        self.outstanding.create(tree, context.zxid, (parent_path, parent, &before), node);
        Ok(CheckedCreate { path, data: request.data, acl, op, lifetime, ttl_ms, parent_cversion })
    }

    /// Decodes the flags of a create request and checks that the operation and the TTL match them. (Apache
    /// accepts some combinations that do not match.)
    fn mode(&self, op: OpCode, flags: i32, ttl_ms: i64) -> Result<CreateMode, ErrorCode> {
        let mode = CreateMode::from_flags(flags).ok_or(ErrorCode::BadArguments)?;
        let fits = match mode.lifetime {
            Lifetime::Persistent | Lifetime::Ephemeral => matches!(op, OpCode::Create | OpCode::Create2),
            Lifetime::Container => op == OpCode::CreateContainer,
            Lifetime::Ttl if !self.options.ttl_nodes => return Err(ErrorCode::Unimplemented),
            Lifetime::Ttl => op == OpCode::CreateTtl && SessionId::ttl(ttl_ms).is_some(),
        };
        if fits { Ok(mode) } else { Err(ErrorCode::BadArguments) }
    }

    /// Returns true if no outstanding txn changes the node.
    pub fn is_settled(&self, path: &str) -> bool {
        !self.outstanding.has(path)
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
        request: PathVersion<'a>,
    ) -> Result<Txn<'a>, ErrorCode> {
        let (parent_path, _) = split(request.path)?;
        if BUILT_IN.contains(&request.path) {
            return Err(ErrorCode::BadArguments);
        }
        let parent = self.outstanding.get(tree, parent_path).ok_or(ErrorCode::NoNode)?;
        self.check(context.identities, &parent, perms::DELETE)?;
        let node = self.outstanding.get(tree, request.path).ok_or(ErrorCode::NoNode)?;
        check_version(node.stat.version, request.version)?;
        if node.num_children > 0 {
            return Err(ErrorCode::NotEmpty);
        }
        self.unlink(tree, context.zxid, parent_path, parent);
        self.outstanding.remove(tree, context.zxid, request.path, &node);
        Ok(Txn::Delete { path: request.path })
    }

    fn set_data<'a>(
        &mut self,
        tree: &Tree,
        context: TxnContext<'_>,
        request: SetDataRequest<'a>,
    ) -> Result<Txn<'a>, ErrorCode> {
        let mut node = self.existing(tree, context.identities, request.path, perms::WRITE)?;
        let data_len = request.data.map_or(0, <[u8]>::len);
        self.check_quota(tree, request.path, 0, data_len as i64 - node.data_len as i64)?;
        check_version(node.stat.version, request.version)?;
        let version = node.stat.version.wrapping_add(1);
        node.stat = StatPersisted { version, mzxid: context.zxid, mtime: context.time_ms, ..node.stat };
        self.outstanding.set_data(tree, context.zxid, request.path, node, request.data);
        Ok(Txn::SetData { path: request.path, data: request.data, version })
    }

    fn set_acl<'a>(
        &mut self,
        tree: &Tree,
        context: TxnContext<'_>,
        request: SetAclRequest<'a>,
    ) -> Result<(Cow<'a, [u8]>, i32), ErrorCode> {
        if !path::is_valid(request.path) {
            return Err(ErrorCode::BadArguments);
        }
        let acl = self.fix_up(context.identities, request.acl)?;
        let mut node = self.existing(tree, context.identities, request.path, perms::ADMIN)?;
        check_version(node.stat.aversion, request.version)?;
        let (before, version) = (node.stat, node.stat.aversion.wrapping_add(1));
        node.stat.aversion = version;
        node.acl = (&*acl).into();
        self.outstanding.set_stat(tree, context.zxid, request.path, node, &before);
        Ok((acl, version))
    }

    /// Returns the number of a multi's parts, and their encoding. If one operation fails, each becomes one error: code 0 before the
    /// failed one, its own code for the failed one, and RuntimeInconsistency after it.
    fn multi<'a>(
        &mut self,
        tree: &Tree,
        context: TxnContext<'_>,
        mut writes: impl Iterator<Item = Write<'a>>,
        (write_count, request_bytes): (usize, usize),
    ) -> (u32, Vec<u8>) {
        // A part of the txn is at most a few bytes longer than that of the request, unless it is expanded.
        let mut parts = Vec::with_capacity(request_bytes + 16 * write_count);
        let bytes_max = self.options.removal_bytes_max.saturating_sub(MULTI_OVERHEAD);
        let (mut budget, mut last_removal, mut removed) = (SearchBudget::new(bytes_max), None, 0);
        // The operations that are prefetched are decoded only once.
        let first: Vec<Write<'_>> = writes.by_ref().take(prefetch::MULTI_OPS).collect();
        prefetch::multi(
            tree,
            first.iter().filter_map(|write| if let Write::Standard(op) = write { Some(*op) } else { None }),
        );
        self.outstanding.begin(tree);
        let failed = first.into_iter().chain(writes).enumerate().find_map(|(index, write)| {
            let result = match write {
                Write::Standard(op) => self.part(tree, context, op, &mut parts),
                Write::CheckNotExists(check) => self.check_not_exists(tree, context, check, &mut parts),
                Write::CreateIfNotExists(create) => self.create_if_not_exists(tree, context, &create, &mut parts),
                Write::RemoveRecursive { path, limit } => {
                    last_removal = Some(index);
                    let count = self.remove_recursive(tree, context, (path, limit), &mut budget, &mut parts);
                    count.map(|count| removed += count)
                }
            };
            result.err().map(|error| (index, error))
        });
        let failed = failed.or(last_removal.filter(|_| parts.len() > bytes_max).map(|at| (at, subtree::TOO_LARGE)));
        self.search_work += budget.spent();
        self.outstanding.end(context.zxid, failed.is_none());
        if let Some((at, error)) = failed {
            (parts, removed) = (Vec::new(), 0);
            for index in 0..write_count {
                let code = match index.cmp(&at) {
                    std::cmp::Ordering::Less => 0,
                    std::cmp::Ordering::Equal => error.code(),
                    std::cmp::Ordering::Greater => ErrorCode::RuntimeInconsistency.code(),
                };
                SubTxns::push(&mut parts, &Txn::Error(code));
            }
        }
        ((write_count + removed) as u32, parts)
    }

    fn check_not_exists(
        &mut self,
        tree: &Tree,
        context: TxnContext<'_>,
        request: PathVersion<'_>,
        parts: &mut Vec<u8>,
    ) -> Result<(), ErrorCode> {
        match self.existing(tree, context.identities, request.path, perms::READ) {
            Ok(node) if check_version(node.stat.version, request.version).is_ok() => return Err(ErrorCode::NodeExists),
            Ok(_) | Err(ErrorCode::NoNode) => SubTxns::push(parts, &NO_CHANGE),
            // Only the version needs the permission.
            Err(ErrorCode::NoAuth) if request.version == -1 => return Err(ErrorCode::NodeExists),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn create_if_not_exists(
        &mut self,
        tree: &Tree,
        context: TxnContext<'_>,
        request: &CreateRequest<'_>,
        parts: &mut Vec<u8>,
    ) -> Result<(), ErrorCode> {
        if CreateMode::from_flags(request.flags).is_some_and(|mode| mode.sequential) {
            return Err(ErrorCode::BadArguments);
        }
        match self.create(tree, context, OpCode::Create, request, NO_TTL) {
            Ok(creation) => SubTxns::push(parts, &creation.txn()),
            Err(ErrorCode::NodeExists) => SubTxns::push(parts, &NO_CHANGE),
            // ClickHouse sends this for every ancestor of its root path, which it would not touch otherwise. `exists` reveals as much.
            Err(ErrorCode::NoAuth)
                if self.outstanding.get(tree, request.path).is_some() && path::is_valid(request.path) =>
            {
                SubTxns::push(parts, &NO_CHANGE)
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Returns the number of deleted nodes. As with single deletions, the client needs DELETE on the parent of each.
    fn remove_recursive(
        &mut self,
        tree: &Tree,
        context: TxnContext<'_>,
        (root, limit): (&str, u32),
        budget: &mut SearchBudget,
        parts: &mut Vec<u8>,
    ) -> Result<usize, ErrorCode> {
        if !path::is_valid(root) || BUILT_IN.contains(&root) {
            return Err(ErrorCode::BadArguments);
        }
        let authorize = |node: &NodeState| self.access.check(context.identities, node.acl(), perms::DELETE);
        if let Some(parent) = self.outstanding.get(tree, split(root)?.0) {
            budget.spend_on_acl(&parent)?;
            authorize(&parent)?;
        }
        let paths = subtree::collect((tree, &self.outstanding), root, limit, budget, authorize)?;
        for path in paths.iter().rev() {
            self.delete_unchecked(tree, context.zxid, path);
            SubTxns::push(parts, &Txn::Delete { path });
        }
        SubTxns::push(parts, &NO_CHANGE);
        Ok(paths.len())
    }

    fn part(
        &mut self,
        tree: &Tree,
        context: TxnContext<'_>,
        op: MultiOp<'_>,
        parts: &mut Vec<u8>,
    ) -> Result<(), ErrorCode> {
        match op {
            MultiOp::Create(request) | MultiOp::Create2(request) | MultiOp::CreateContainer(request) => {
                SubTxns::push(parts, &self.create(tree, context, op.op(), &request, NO_TTL)?.txn());
            }
            MultiOp::CreateTtl(request, ttl_ms) => {
                SubTxns::push(parts, &self.create(tree, context, op.op(), &request, ttl_ms)?.txn());
            }
            MultiOp::Delete(request) => SubTxns::push(parts, &self.delete(tree, context, request)?),
            MultiOp::SetData(request) => SubTxns::push(parts, &self.set_data(tree, context, request)?),
            MultiOp::Check(request) => {
                let node = self.existing(tree, context.identities, request.path, perms::READ)?;
                check_version(node.stat.version, request.version)?;
                SubTxns::push(parts, &Txn::Check(request));
            }
        }
        Ok(())
    }

    /// Checks that the client has the permission `wanted` on a node.
    fn check(&mut self, who: &Identities, node: &NodeState, wanted: i32) -> Result<(), ErrorCode> {
        let is_same =
            |(other, acl, what): &(Identities, Arc<[u8]>, i32)| *what == wanted && *acl == node.acl && other == who;
        if *node.acl == *AclList::OPEN.encoded() || self.last_allowed.as_ref().is_some_and(is_same) {
            return Ok(());
        }
        self.access.check(who, node.acl(), wanted)?;
        self.last_allowed = Some((who.clone(), node.acl.clone(), wanted));
        Ok(())
    }

    /// Checks that `count` more nodes and `bytes` more bytes fit into the quota of `path`, if quotas are
    /// enforced. A write over a hard limit fails. If only a soft limit is set, a write that crosses it logs a
    /// warning. As in Apache, outstanding txns do not count yet.
    fn check_quota(&self, tree: &Tree, path: &str, count: i64, bytes: i64) -> Result<(), ErrorCode> {
        let Some(Quota { path, limits, stats }) = tree.quota(path).filter(|_| self.options.enforces_quotas) else {
            return Ok(());
        };
        for (what, more, now, soft, hard) in [
            ("nodes", count, stats.count, limits.count, limits.count_hard),
            ("bytes", bytes, stats.bytes, limits.bytes, limits.bytes_hard),
        ] {
            let limit = if hard > -1 { hard } else { soft };
            let will_be = now.saturating_add(more);
            if more == 0 || limit < 0 || will_be <= limit {
                continue;
            }
            if hard > -1 {
                return Err(ErrorCode::QuotaExceeded);
            }
            if now <= limit {
                tracing::warn!(
                    "{path} exceeds its soft quota: {will_be} {what}, limit {limit}; delete data or raise the quota"
                );
            }
        }
        Ok(())
    }

    fn fix_up<'a>(&mut self, who: &Identities, acl: AclList<'a>) -> Result<Cow<'a, [u8]>, ErrorCode> {
        let fixed = self.access.normalize_acl(who, acl, self.acl_growth_left)?;
        self.acl_growth_left -= fixed.len().saturating_sub(acl.encoded().len());
        Ok(fixed)
    }

    fn existing(&mut self, tree: &Tree, who: &Identities, path: &str, wanted: i32) -> Result<NodeState, ErrorCode> {
        if !path::is_valid(path) {
            return Err(ErrorCode::BadArguments);
        }
        let node = self.outstanding.get(tree, path).ok_or(ErrorCode::NoNode)?;
        self.check(who, &node, wanted)?;
        Ok(node)
    }
}

fn split(path: &str) -> Result<(&str, &str), ErrorCode> {
    if path.contains('\0') {
        return Err(ErrorCode::BadArguments);
    }
    path::split(path).ok_or(ErrorCode::BadArguments)
}

fn check_version(actual: i32, expected: i32) -> Result<(), ErrorCode> {
    if expected == -1 || expected == actual { Ok(()) } else { Err(ErrorCode::BadVersion) }
}

#[cfg(test)]
#[path = "sequencer_tests/mod.rs"]
mod tests;
