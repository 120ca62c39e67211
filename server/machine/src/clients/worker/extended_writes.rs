//! Translates a write with an extension of ClickHouse Keeper into a multi for the replica, and that multi's reply back.
//!
//! **Invariant**: a reply that does not match its request never reaches the client, and never causes a panic.
//!
//! **Not here**: the transactions of these writes ([`crate::requests::keeper`]).

use super::incoming::Incoming;
use crate::requests::keeper::outcomes;
use corral_proto::keeper::{Batch, OpResult, Write};
use corral_proto::{Decoder, Jute, MultiResult, ReplyHeader};

/// An extended write that the replica has not answered yet.
#[derive(Debug)]
pub(super) struct ExtendedWrite {
    /// The body of the multi that the replica has got.
    pub(super) multi: Vec<u8>,
    /// The client has sent the multi's only operation as a request of its own.
    is_single: bool,
}

impl ExtendedWrite {
    /// `request` must be a valid write of Keeper, or a multi.
    pub(super) fn new(request: Incoming<'_>) -> ExtendedWrite {
        match request.decode_keeper_op::<Write<'_>>() {
            Some(write) => ExtendedWrite { multi: Batch::encode(&[write]), is_single: true },
            None => ExtendedWrite { multi: request.body().to_vec(), is_single: false },
        }
    }

    /// Translates the replica's reply to the multi into the reply to the client. `None` if it does not match the
    /// request.
    pub(super) fn translate(&self, reply: &[u8]) -> Option<Vec<u8>> {
        let mut decoder = Decoder::new(reply);
        let header = ReplyHeader::decode(&mut decoder).ok()?;
        if header.error != 0 {
            return Some(reply.to_vec());
        }

        let results = MultiResult::decode_all(&mut decoder).ok()?;
        match results.first() {
            Some(MultiResult::Error(error)) if self.is_single => {
                return Some(ReplyHeader { error: (*error)?.code(), ..header }.to_vec());
            }
            Some(MultiResult::Error(_)) => return Some(reply.to_vec()),
            _ => {}
        }

        let writes = Batch::decode(&self.multi).ok()?;
        let outcomes = outcomes(&writes, &results)?;
        let mut out = header.to_vec();
        if self.is_single {
            outcomes.first()?.result.body.encode(&mut out);
        } else {
            for outcome in &outcomes {
                outcome.result.encode(&mut out);
            }
            OpResult::encode_end(&mut out);
        }
        Some(out)
    }
}
