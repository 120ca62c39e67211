//! The path of a write request: checks, txn and reply.
//!
//! A write is first decoded and [`prepared`], if possible on its client's core.
//! The [`sequencer`] checks it against the tree and all [`outstanding`] txns, and turns it into a txn. `quota_usage`
//! has what these txns add to each quota, and `growth` decides whether the tree may grow.
//! When the txn is committed and applied, [`answer`] builds the reply. [`session`] tracks the sessions.
//! [`identity`] holds the identities of a client, a [`scheme`] verifies them, and the [`authorizer`] checks
//! permissions by the rules in [`acl`].
//! A member of an ensemble may check a write before the leader does ([`early_check`]).
//! The [`reaper`] finds containers and TTL nodes that the server must delete. The [`throttle`] limits how many
//! sessions are opened. The [`audit`] log says who changed what. [`keeper`] maps the extensions of ClickHouse Keeper to
//! ordinary txns, and `subtree` finds the nodes of a recursive removal. A [`refusal`] that ZooKeeper lacks is counted.
//!
//! **Not here**: zxids and quorums ([`corral_zab`]), the log, connections.

pub mod acl;
pub mod answer;
pub mod audit;
pub mod authorizer;
pub mod early_check;
pub mod growth;
pub mod identity;
pub mod keeper;
pub mod outstanding;
pub mod prefetch;
pub mod prepared;
mod quota_usage;
pub mod reaper;
pub mod refusal;
pub mod scheme;
pub mod sequencer;
pub mod session;
pub mod session_mark;
pub mod shared_block;
mod subtree;
pub mod throttle;

use crate::requests::identity::Identities;
use crate::requests::prepared::PreparedWrite;
use crate::requests::session::ConnId;
use bytes::Bytes;
use corral_proto::keeper::{Batch, Write};
use corral_proto::request::{CreateRequest, Lifetime};
use corral_proto::{CreateMode, MultiOp, OpCode, Request, SessionId, Xid};
use shared_block::SharedBlock;
use std::time::Duration;

/// A client request that a worker hands to the replica: a write, a `closeSession` or a `sync`.
#[derive(Clone, Copy, Debug)]
pub struct WriteRequest<'a> {
    pub conn: ConnId,
    pub session: SessionId,
    pub identities: &'a Identities,
    /// The client's number for the request. The reply repeats it.
    pub xid: Xid,
    /// The operation. [`goes_to_replica`] returns true for it.
    pub op: OpCode,
    pub body: &'a [u8],
    /// The decoded body. It is left out if it is very large, or if this member is a learner.
    pub prepared: Option<PreparedWrite<'a>>,
    /// When the worker read the request from its socket, as time since the start of the server.
    pub received_at: Duration,
    /// Reads of the same connection that are answered right before this write is applied. One frame for each
    /// read.
    pub reads: &'a [u8],
}

/// Reads that travel with a write of the same connection. The client sent them before that write and after
/// other writes that are still outstanding. The replica answers them right before it applies the write.
#[derive(Clone, Debug)]
pub struct ReadsWithWrite {
    pub conn: ConnId,
    pub session: SessionId,
    pub identities: Identities,
    /// The reads in order, one frame for each. There is at least one.
    pub frames: Bytes,
}

impl ReadsWithWrite {
    /// Copies the reads out of `request`. None if the request has none.
    pub fn of(request: &WriteRequest<'_>, block: &mut SharedBlock) -> Option<ReadsWithWrite> {
        let WriteRequest { conn, session, identities, reads, .. } = *request;
        if reads.is_empty() {
            return None;
        }

        let frames = block.put(reads.len(), |copy| copy.extend_from_slice(reads));
        Some(ReadsWithWrite { conn, session, identities: identities.clone(), frames })
    }
}

/// Upper bound on the bytes of replies to the reads of one write. A connection that exceeds it is closed. It
/// suffices even if other clients enlarge every value that is read to the default `jute.maxbuffer`.
pub const READS_WITH_WRITE_BYTES_MAX: usize = 64 << 20;

/// Returns true if the operation goes through the log.
pub const fn is_write(op: OpCode) -> bool {
    use corral_proto::OpCode::*;
    matches!(
        op,
        Create | Create2 | CreateContainer | CreateTtl | Delete | SetData | SetAcl | Multi | Reconfig | CloseSession
    )
}

/// Returns true if the replica answers the operation: every write, and `sync`, which waits for writes.
pub const fn goes_to_replica(op: OpCode) -> bool {
    is_write(op) || matches!(op, OpCode::Sync)
}

pub(crate) fn creates_ephemeral(op: OpCode, body: &[u8]) -> bool {
    let is_ephemeral = |create: CreateRequest<'_>| {
        CreateMode::from_flags(create.flags).is_some_and(|mode| mode.lifetime == Lifetime::Ephemeral)
    };
    let is_ephemeral_write = |write: Write<'_>| match write {
        Write::Standard(MultiOp::Create(create) | MultiOp::Create2(create)) | Write::CreateIfNotExists(create) => {
            is_ephemeral(create)
        }
        _ => false,
    };

    if op == OpCode::Multi {
        return Batch::decode(body).is_ok_and(|writes| writes.iter().any(is_ephemeral_write));
    }
    match Request::decode(op, body) {
        Ok(Request::Create(create) | Request::Create2(create)) => is_ephemeral(create),
        _ => false,
    }
}
