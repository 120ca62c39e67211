//! A request of a client with its header read.
//!
//! **Not here**: the body of a standard request. A write is decoded for its decision, a read for its reply.

use corral_proto::keeper::{CHECK_NOT_EXISTS, FILTERED_LIST, LIST_WITH_STAT_AND_DATA, Operation, TRY_REMOVE};
use corral_proto::{Decoder, OpCode, RequestHeader, Xid};

const HEADER_BYTES: usize = 8;

#[derive(Clone, Copy, Debug)]
pub(super) struct Incoming<'a> {
    pub(super) xid: Xid,
    /// `None` if no such operation exists.
    pub(super) op: Option<OpCode>,
    /// Header and body.
    pub(super) frame: &'a [u8],
}

impl<'a> Incoming<'a> {
    /// Reads the header. `None` if the frame is too short for one. An operation of ClickHouse Keeper is read as the
    /// standard operation that resembles it.
    pub(super) fn read(frame: &'a [u8]) -> Option<Incoming<'a>> {
        let RequestHeader { xid, op } = RequestHeader::decode(&mut Decoder::new(frame)).ok()?;
        let op = match op {
            FILTERED_LIST | LIST_WITH_STAT_AND_DATA => Some(OpCode::GetChildren2),
            CHECK_NOT_EXISTS..=TRY_REMOVE => Some(OpCode::Multi),
            _ => OpCode::from_code(op),
        };
        Some(Incoming { xid, op, frame })
    }

    /// Wraps a frame that has no request header, such as a handshake, so that it can be queued.
    pub(super) fn without_header(frame: &'a [u8]) -> Incoming<'a> {
        Incoming { xid: Xid(0), op: None, frame }
    }

    /// The operation number in the header, if it is one of ClickHouse Keeper.
    pub(super) fn keeper_op(&self) -> Option<i32> {
        let header = RequestHeader::decode(&mut Decoder::new(self.frame)).ok()?;
        (FILTERED_LIST..=LIST_WITH_STAT_AND_DATA).contains(&header.op).then_some(header.op)
    }

    /// Decodes a request that has such a number. `None` if it is not a valid `T`.
    pub(super) fn decode_keeper_op<T: Operation<'a>>(&self) -> Option<T> {
        T::decode(self.keeper_op()?, &mut Decoder::new(self.body())).ok()
    }

    pub(super) fn body(&self) -> &'a [u8] {
        &self.frame[HEADER_BYTES..]
    }
}
