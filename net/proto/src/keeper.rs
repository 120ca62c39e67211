//! The extensions that ClickHouse Keeper adds to the client protocol: its feature flags, its operations, and the multi
//! and multiRead requests that may contain them.
//!
//! These types wrap those of ZooKeeper's protocol instead of extending them, so a program that speaks only that
//! protocol never meets an extension.
//!
//! **Not here**: the meaning of the operations, and which of them a server offers (`corral-server`).

use crate::body::{CreateRequest, PathVersion, PathWatch};
use crate::error::ErrorCode;
use crate::jute::{Decoder, Jute, JuteError, put_string};
use crate::multi::{MultiHeader, MultiOp, MultiResult};
use crate::opcode::OpCode;
use crate::response::Response;
use crate::stat::Stat;
use bytes::BufMut;

pub use crate::multi::{Batch, Operation};

/// The node from which a client reads the [`Features`] after it has connected.
pub const FEATURE_FLAGS_PATH: &str = "/keeper/feature_flags";
/// The node that clients read if they predate the feature flags.
pub const API_VERSION_PATH: &str = "/keeper/api_version";
/// The node with the size in bytes above which a client refuses a request itself, as decimal text.
pub const MAX_REQUEST_SIZE_PATH: &str = "/keeper/max_request_size";

pub const FILTERED_LIST: i32 = 500;
pub const CHECK_NOT_EXISTS: i32 = 501;
pub const CREATE_IF_NOT_EXISTS: i32 = 502;
pub const REMOVE_RECURSIVE: i32 = 503;
pub const CHECK_STAT: i32 = 504;
pub const TRY_REMOVE: i32 = 505;
pub const LIST_WITH_STAT_AND_DATA: i32 = 506;

/// A set of feature flags. Flag 0 is the most significant bit, so the big-endian bytes are the data of
/// [`FEATURE_FLAGS_PATH`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Features(pub u64);

impl Features {
    pub const NONE: Features = Features(0);
    pub const FILTERED_LIST: Features = Features::flag(0);
    pub const MULTI_READ: Features = Features::flag(1);
    pub const CHECK_NOT_EXISTS: Features = Features::flag(2);
    pub const CREATE_IF_NOT_EXISTS: Features = Features::flag(3);
    pub const REMOVE_RECURSIVE: Features = Features::flag(4);
    pub const MULTI_WATCHES: Features = Features::flag(5);
    pub const CHECK_STAT: Features = Features::flag(6);
    pub const CREATE_WITH_STATS: Features = Features::flag(8);
    pub const TRY_REMOVE: Features = Features::flag(9);
    pub const LIST_WITH_STAT_AND_DATA: Features = Features::flag(10);
    pub const MAX_REQUEST_SIZE: Features = Features::flag(14);

    const fn flag(number: u32) -> Features {
        Features(1 << (63 - number))
    }

    pub const fn union(self, other: Features) -> Features {
        Features(self.0 | other.0)
    }

    pub const fn intersection(self, other: Features) -> Features {
        Features(self.0 & other.0)
    }

    pub const fn contains(self, other: Features) -> bool {
        self.0 & other.0 == other.0
    }
}

/// Which children a filtered list returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum ListFilter {
    /// All of them, like getChildren2.
    All = 0,
    /// Those that do not belong to a session.
    Persistent = 1,
    /// Those that belong to a session.
    Ephemeral = 2,
}

impl ListFilter {
    fn decode(d: &mut Decoder<'_>) -> Result<ListFilter, JuteError> {
        match d.bytes(1)?[0] {
            0 => Ok(ListFilter::All),
            1 => Ok(ListFilter::Persistent),
            2 => Ok(ListFilter::Ephemeral),
            value => Err(JuteError::Unknown { what: "list filter", value: value.into() }),
        }
    }
}

/// What a list returns of each child beside its name. After the body of a getChildren2, the reply has a vector of
/// stats and one of data, each in the order of the names, or empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChildDetails {
    pub stat: bool,
    pub data: bool,
}

/// What a [`Read`] returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadKind {
    Exists,
    GetData,
    GetChildren,
    GetChildren2,
    FilteredList(ListFilter),
    DetailedList(ListFilter, ChildDetails),
}

impl ReadKind {
    /// The standard operation whose result it has, or extends.
    pub const fn result_op(self) -> OpCode {
        match self {
            ReadKind::Exists => OpCode::Exists,
            ReadKind::GetData => OpCode::GetData,
            ReadKind::GetChildren => OpCode::GetChildren,
            ReadKind::GetChildren2 | ReadKind::FilteredList(_) | ReadKind::DetailedList(..) => OpCode::GetChildren2,
        }
    }

    /// The operation number in its result.
    pub const fn result_code(self) -> i32 {
        if matches!(self, ReadKind::DetailedList(..)) { LIST_WITH_STAT_AND_DATA } else { self.result_op().code() }
    }
}

/// A read that Keeper allows in a multiRead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Read<'a> {
    pub kind: ReadKind,
    pub path: &'a str,
    pub watch: bool,
}

impl<'a> Operation<'a> for Read<'a> {
    fn decode(op: i32, d: &mut Decoder<'a>) -> Result<Read<'a>, JuteError> {
        let PathWatch { path, watch } = PathWatch::decode(d)?;
        let kind = match OpCode::from_code(op) {
            Some(OpCode::Exists) => ReadKind::Exists,
            Some(OpCode::GetData) => ReadKind::GetData,
            Some(OpCode::GetChildren) => ReadKind::GetChildren,
            Some(OpCode::GetChildren2) => ReadKind::GetChildren2,
            None if op == FILTERED_LIST => ReadKind::FilteredList(ListFilter::decode(d)?),
            None if op == LIST_WITH_STAT_AND_DATA => {
                ReadKind::DetailedList(ListFilter::decode(d)?, ChildDetails { stat: d.bool()?, data: d.bool()? })
            }
            _ => return Err(JuteError::Unknown { what: "multiRead operation", value: op }),
        };
        Ok(Read { kind, path, watch })
    }

    fn number(&self) -> i32 {
        match self.kind {
            ReadKind::FilteredList(_) => FILTERED_LIST,
            kind => kind.result_code(),
        }
    }

    fn encode_body(&self, out: &mut Vec<u8>) {
        put_string(out, self.path);
        out.put_u8(self.watch.into());
        match self.kind {
            ReadKind::FilteredList(filter) => out.put_u8(filter as u8),
            ReadKind::DetailedList(filter, details) => {
                out.extend([filter as u8, details.stat.into(), details.data.into()])
            }
            _ => {}
        }
    }
}

/// An operation that Keeper allows in a multi.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Write<'a> {
    /// One that ZooKeeper allows, too.
    Standard(MultiOp<'a>),
    /// Fails if the node exists with this version. The version -1 matches any.
    CheckNotExists(PathVersion<'a>),
    /// Creates the node, and succeeds without a change if it exists.
    CreateIfNotExists(CreateRequest<'a>),
    /// Deletes a node and all its descendants.
    RemoveRecursive {
        /// The root of the subtree.
        path: &'a str,
        /// The operation fails if the subtree has more nodes than this, including its root.
        limit: u32,
    },
    /// A check that also fails unless the node [matches](Stat::matches) this encoded stat.
    CheckStat(PathVersion<'a>, &'a [u8; Stat::LEN]),
    /// Deletes the node, and succeeds without a change if it is missing, has another version, or has children.
    TryRemove(PathVersion<'a>),
}

impl Write<'_> {
    /// The flag that a server must offer for this operation.
    pub const fn feature(&self) -> Features {
        match self {
            Write::Standard(_) => Features::NONE,
            Write::CheckNotExists(_) => Features::CHECK_NOT_EXISTS,
            Write::CreateIfNotExists(_) => Features::CREATE_IF_NOT_EXISTS,
            Write::RemoveRecursive { .. } => Features::REMOVE_RECURSIVE,
            Write::CheckStat(..) => Features::CHECK_STAT,
            Write::TryRemove(_) => Features::TRY_REMOVE,
        }
    }
}

impl<'a> Operation<'a> for Write<'a> {
    fn decode(op: i32, d: &mut Decoder<'a>) -> Result<Write<'a>, JuteError> {
        Ok(match op {
            CHECK_NOT_EXISTS => Write::CheckNotExists(PathVersion::decode(d)?),
            CREATE_IF_NOT_EXISTS => Write::CreateIfNotExists(CreateRequest::decode(d)?),
            REMOVE_RECURSIVE => Write::RemoveRecursive { path: d.string("the path")?, limit: d.int()?.cast_unsigned() },
            CHECK_STAT => {
                Write::CheckStat(PathVersion::decode(d)?, d.bytes(Stat::LEN)?.try_into().expect("it has this length"))
            }
            TRY_REMOVE => Write::TryRemove(PathVersion::decode(d)?),
            _ => Write::Standard(MultiOp::decode(op, d)?),
        })
    }

    fn number(&self) -> i32 {
        match self {
            Write::Standard(op) => op.number(),
            Write::CheckNotExists(_) => CHECK_NOT_EXISTS,
            Write::CreateIfNotExists(_) => CREATE_IF_NOT_EXISTS,
            Write::RemoveRecursive { .. } => REMOVE_RECURSIVE,
            Write::CheckStat(..) => CHECK_STAT,
            Write::TryRemove(_) => TRY_REMOVE,
        }
    }

    fn encode_body(&self, out: &mut Vec<u8>) {
        match self {
            Write::Standard(op) => op.encode_body(out),
            Write::CheckNotExists(node) | Write::TryRemove(node) => node.encode(out),
            Write::CheckStat(node, stat) => {
                node.encode(out);
                out.put_slice(*stat);
            }
            Write::CreateIfNotExists(create) => create.encode(out),
            Write::RemoveRecursive { path, limit } => {
                put_string(out, path);
                out.put_u32(*limit);
            }
        }
    }
}

/// The result of one operation of a [`Batch`].
///
/// Keeper reports a failed read with the number of its operation and no body. ZooKeeper uses [`OpCode::Error`] and
/// repeats the code as the body, and both do so for the operations of a failed multi.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpResult<'a> {
    pub op: i32,
    /// 0 or an error code.
    pub error: i32,
    /// [`Response::Empty`] after an error.
    pub body: Response<'a>,
}

impl<'a> OpResult<'a> {
    pub const fn success(op: i32, body: Response<'a>) -> OpResult<'a> {
        OpResult { op, error: 0, body }
    }

    pub const fn failure(op: i32, error: ErrorCode) -> OpResult<'a> {
        OpResult { op, error: error.code(), body: Response::Empty }
    }

    /// Decodes all results in the body of a reply.
    pub fn decode_all(d: &mut Decoder<'a>) -> Result<Vec<OpResult<'a>>, JuteError> {
        use OpCode::*;
        let mut results = Vec::new();
        loop {
            let MultiHeader { op, done, error } = MultiHeader::decode(d)?;
            if done {
                return Ok(results);
            }

            let body = match (op, OpCode::from_code(op)) {
                (_, Some(Error)) => {
                    let _repeated_code = d.int()?;
                    Response::Empty
                }
                _ if error != 0 => Response::Empty,
                (CHECK_NOT_EXISTS | REMOVE_RECURSIVE..=TRY_REMOVE, _) | (_, Some(Check | Delete)) => Response::Empty,
                (CREATE_IF_NOT_EXISTS, _) => Response::decode(Create, d)?,
                (_, Some(op @ (Create | Create2 | SetData | Exists | GetData | GetChildren | GetChildren2))) => {
                    Response::decode(op, d)?
                }
                _ => return Err(JuteError::Unknown { what: "result type of a multi", value: op }),
            };
            results.push(OpResult { op, error, body });
        }
    }

    /// Appends the marker that follows the last result.
    pub fn encode_end<B: BufMut>(out: &mut B) {
        MultiHeader::DONE.encode(out);
    }
}

impl<'a> From<&MultiResult<'a>> for OpResult<'a> {
    fn from(result: &MultiResult<'a>) -> OpResult<'a> {
        let (op, body) = match *result {
            MultiResult::Create { path } => (OpCode::Create, Response::Path(path)),
            MultiResult::Create2 { path, stat } => (OpCode::Create2, Response::PathStat(path, stat)),
            MultiResult::Delete => (OpCode::Delete, Response::Empty),
            MultiResult::SetData { stat } => (OpCode::SetData, Response::Stat(stat)),
            MultiResult::Check => (OpCode::Check, Response::Empty),
            MultiResult::Data { data, stat } => (OpCode::GetData, Response::Data(data, stat)),
            MultiResult::Children(names) => (OpCode::GetChildren, Response::Children(names)),
            MultiResult::Error(Some(error)) => return OpResult::failure(OpCode::Error.code(), error),
            MultiResult::Error(None) => (OpCode::Error, Response::Empty),
        };
        OpResult::success(op.code(), body)
    }
}

impl Jute for OpResult<'_> {
    fn encoded_len(&self) -> usize {
        MultiHeader::LEN + if self.op == OpCode::Error.code() { 4 } else { self.body.encoded_len() }
    }

    fn encode<B: BufMut>(&self, out: &mut B) {
        MultiHeader { op: self.op, done: false, error: self.error }.encode(out);
        if self.op == OpCode::Error.code() {
            out.put_i32(self.error);
        } else {
            self.body.encode(out);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const END: &[u8] = b"\xff\xff\xff\xff\x01\xff\xff\xff\xff";

    #[test]
    fn flag_zero_is_the_highest_bit_of_the_first_byte() {
        let flags = Features::FILTERED_LIST.union(Features::REMOVE_RECURSIVE).union(Features::CREATE_WITH_STATS);
        assert_eq!(flags.0.to_be_bytes(), [0x88, 0x80, 0, 0, 0, 0, 0, 0]);
    }

    #[test]
    fn operations_have_keepers_encoding() {
        let removal = Write::RemoveRecursive { path: "/a", limit: u32::MAX };
        let body = [b"\0\0\x01\xf7\0\xff\xff\xff\xff\0\0\0\x02/a\xff\xff\xff\xff", END].concat();
        assert_eq!(Batch::encode(&[removal]), body);
        assert!(Batch::<Write<'_>>::decode(&body).unwrap().iter().eq([removal]));
        assert!(Batch::<Read<'_>>::decode(&body).is_err());

        let list = Read { kind: ReadKind::FilteredList(ListFilter::Ephemeral), path: "/a", watch: true };
        let body = [b"\0\0\x01\xf4\0\xff\xff\xff\xff\0\0\0\x02/a\x01\x02", END].concat();
        assert_eq!(Batch::encode(&[list]), body);
        assert!(Batch::<Read<'_>>::decode(&body).unwrap().iter().eq([list]));
        assert!((0..body.len()).all(|len| Batch::<Read<'_>>::decode(&body[..len]).is_err()));
        assert!(Read::decode(FILTERED_LIST, &mut Decoder::new(b"\0\0\0\x02/a\0\x03")).is_err());

        let details = ChildDetails { stat: false, data: true };
        let list = Read { kind: ReadKind::DetailedList(ListFilter::Persistent, details), ..list };
        let body = [b"\0\0\x01\xfa\0\xff\xff\xff\xff\0\0\0\x02/a\x01\x01\0\x01", END].concat();
        assert_eq!(Batch::encode(&[list]), body);
        assert!(Batch::<Read<'_>>::decode(&body).unwrap().iter().eq([list]));

        let node = PathVersion { path: "/a", version: 7 };
        let writes = [Write::CheckStat(node, &[9; 68]), Write::TryRemove(node)];
        let node = b"\0\xff\xff\xff\xff\0\0\0\x02/a\0\0\0\x07";
        let body = [&b"\0\0\x01\xf8"[..], node, &[9; 68], b"\0\0\x01\xf9", node, END].concat();
        assert_eq!(Batch::encode(&writes), body);
        assert!(Batch::<Write<'_>>::decode(&body).unwrap().iter().eq(writes));
    }

    #[test]
    fn a_failed_read_has_no_body_unless_it_is_in_zookeepers_form() {
        let keepers = OpResult::failure(OpCode::Exists.code(), ErrorCode::NoNode);
        assert_eq!(keepers.to_vec(), b"\0\0\0\x03\0\xff\xff\xff\x9b");
        let standard = [MultiResult::Error(Some(ErrorCode::NoNode))];
        let mut expected = Vec::new();
        let zookeepers = OpResult::from(&standard[0]);
        MultiResult::encode_all(&standard, &mut expected);
        assert_eq!([&zookeepers.to_vec(), END].concat(), expected);
        let both = [keepers.to_vec(), expected].concat();
        assert_eq!(OpResult::decode_all(&mut Decoder::new(&both)), Ok(vec![keepers, zookeepers]));
    }
}
