//! The records of the ZooKeeper protocols: requests, replies, txns in the log, and messages between the
//! members of an ensemble.
//!
//! Plain data, with encoders and decoders over byte slices. Decoding borrows: a [`Request`] or a [`Txn`]
//! points into the frame or log record that it was decoded from, and nothing is copied. Encoding knows its
//! length in advance ([`Jute::encoded_len`]), so a caller can first reserve the space in a log batch.
//!
//! **Invariants**: no I/O, no clock; a length from the wire is checked against the bytes present before
//! anything is allocated for it.
//!
//! **Not here**: frame limits and sockets (`corral-net`), the meaning of requests (`corral-server`), files
//! (`corral-engine`).
//!
//! # Example
//!
//! A client encodes a `getData` request, and a server decodes it without copying the path:
//!
//! ```
//! use corral_proto::request::PathWatch;
//! use corral_proto::{Decoder, Jute, OpCode, Request, RequestHeader, Xid};
//!
//! let request = Request::GetData(PathWatch { path: "/config", watch: true });
//! let mut frame = RequestHeader { xid: Xid(1), op: request.op().code() }.to_vec();
//! request.encode(&mut frame);
//!
//! let mut decoder = Decoder::new(&frame);
//! let header = RequestHeader::decode(&mut decoder)?;
//! let op = OpCode::from_code(header.op).expect("the operation is known");
//! assert_eq!(Request::decode(op, decoder.rest())?, request);
//! # Ok::<(), corral_proto::JuteError>(())
//! ```

pub mod ids;
pub mod jute;

pub mod acl;
pub mod body;
pub mod identity;
pub mod stat;

pub mod connect;
pub mod error;
pub mod event;
pub mod keeper;
pub mod multi;
pub mod opcode;
pub mod request;
pub mod response;

pub mod snapshot_file;
pub mod txn;

pub mod peer;

pub use acl::{Acl, AclList, SharedAcl};
pub use connect::{ConnectRequest, ConnectResponse};
pub use error::ErrorCode;
pub use event::{EventType, WatcherEvent};
pub use identity::IdList;
pub use ids::{ServerId, SessionId, TreeDigest, Xid, Zxid};
pub use jute::{Decoder, Jute, JuteError};
pub use multi::{MultiOp, MultiRequest, MultiResult};
pub use opcode::OpCode;
pub use request::{CreateMode, Request, RequestHeader};
pub use response::ReplyHeader;
pub use stat::{Stat, StatPersisted};
pub use txn::{SubTxns, Txn, TxnEntry, TxnHeader};
