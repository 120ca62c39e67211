//! Multi, which runs several operations as one txn, and multiRead. Both are a sequence of (header, record)
//! that ends with a header marked as done.
//!
//! Requests and results have the same framing (`MultiHeader`). A [`Batch`] is checked once and stays
//! encoded. Its operations are decoded at each iteration.

use crate::acl::AclList;
use crate::body::{CreateMode, CreateRequest, PathVersion, SetDataRequest};
use crate::error::ErrorCode;
use crate::jute::{Decoder, Jute, JuteError, StrList, buffer_len, put_buffer, put_string, string_len};
use crate::opcode::OpCode;
use crate::stat::Stat;
use bytes::BufMut;
use std::marker::PhantomData;

pub(crate) struct MultiHeader {
    pub(crate) op: i32,
    pub(crate) done: bool,
    pub(crate) error: i32,
}

impl MultiHeader {
    pub(crate) const LEN: usize = 9;
    pub(crate) const DONE: MultiHeader = MultiHeader { op: -1, done: true, error: -1 };

    pub(crate) fn decode(d: &mut Decoder<'_>) -> Result<MultiHeader, JuteError> {
        Ok(MultiHeader { op: d.int()?, done: d.bool()?, error: d.int()? })
    }

    pub(crate) fn encode<B: BufMut>(&self, out: &mut B) {
        out.put_i32(self.op);
        out.put_u8(self.done.into());
        out.put_i32(self.error);
    }
}

/// An operation that can be a request of its own, or a part of a [`Batch`].
pub trait Operation<'a>: Sized {
    /// Decodes the body of the operation with the number `op`.
    fn decode(op: i32, d: &mut Decoder<'a>) -> Result<Self, JuteError>;
    fn number(&self) -> i32;
    fn encode_body(&self, out: &mut Vec<u8>);
}

/// The operations of a multi or a multiRead: checked, still encoded, without the header that marks the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Batch<'a, T> {
    count: usize,
    raw: &'a [u8],
    operations: PhantomData<T>,
}

impl<'a, T: Operation<'a>> Batch<'a, T> {
    /// Validates a body.
    pub fn decode(body: &'a [u8]) -> Result<Batch<'a, T>, JuteError> {
        Batch::decode_with(body, |_| ())
    }

    /// Validates a body, and passes each operation to `each`, so that it need not be decoded again. The operations
    /// before an error have been passed on.
    pub fn decode_with(body: &'a [u8], mut each: impl FnMut(T)) -> Result<Batch<'a, T>, JuteError> {
        let mut d = Decoder::new(body);
        let mut count = 0;
        loop {
            let raw = &body[..body.len() - d.rest().len()];
            let header = MultiHeader::decode(&mut d)?;
            if header.done {
                return Ok(Batch::from_encoded(count, raw));
            }
            each(T::decode(header.op, &mut d)?);
            count += 1;
        }
    }

    /// Wraps `count` operations that [`MultiOp::encode_into`] or [`ReadOp::encode_into`] has encoded.
    pub fn from_encoded(count: usize, raw: &'a [u8]) -> Batch<'a, T> {
        Batch { count, raw, operations: PhantomData }
    }

    /// Encodes `operations` into `buffer`.
    pub fn of<'b>(operations: &[T], buffer: &'b mut Vec<u8>) -> Batch<'b, T> {
        buffer.clear();
        for operation in operations {
            append(operation, buffer);
        }
        Batch { count: operations.len(), raw: buffer, operations: PhantomData }
    }

    /// The whole body of a request with these operations.
    pub fn encode(operations: &[T]) -> Vec<u8> {
        let mut body = Vec::new();
        Batch::of(operations, &mut body);
        MultiHeader::DONE.encode(&mut body);
        body
    }

    pub fn iter(&self) -> impl ExactSizeIterator<Item = T> + use<'a, T> {
        let mut d = Decoder::new(self.raw);
        (0..self.count).map(move |_| {
            let header = MultiHeader::decode(&mut d).expect("the operations were checked when they were decoded");
            T::decode(header.op, &mut d).expect("the operations were checked when they were decoded")
        })
    }
}

impl<T> Jute for Batch<'_, T> {
    fn encoded_len(&self) -> usize {
        self.raw.len() + MultiHeader::LEN
    }

    fn encode<B: BufMut>(&self, out: &mut B) {
        out.put_slice(self.raw);
        MultiHeader::DONE.encode(out);
    }
}

fn append<'a>(operation: &impl Operation<'a>, out: &mut Vec<u8>) {
    MultiHeader { op: operation.number(), done: false, error: -1 }.encode(out);
    operation.encode_body(out);
}

pub type MultiRequest<'a> = Batch<'a, MultiOp<'a>>;
pub type MultiReadRequest<'a> = Batch<'a, ReadOp<'a>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MultiOp<'a> {
    Create(CreateRequest<'a>),
    Create2(CreateRequest<'a>),
    CreateContainer(CreateRequest<'a>),
    CreateTtl(CreateRequest<'a>, i64),
    Delete(PathVersion<'a>),
    SetData(SetDataRequest<'a>),
    Check(PathVersion<'a>),
}

impl<'a> Operation<'a> for MultiOp<'a> {
    fn decode(op: i32, d: &mut Decoder<'a>) -> Result<MultiOp<'a>, JuteError> {
        let create = |d: &mut Decoder<'a>| {
            let request = CreateRequest::decode(d)?;
            match CreateMode::from_flags(request.flags) {
                Some(_) => Ok(request),
                None => Err(JuteError::Unknown { what: "create flags", value: request.flags }),
            }
        };
        // As in Apache, a multi with a null access control list cannot be decoded. Only createTTL accepts it.
        let with_list = |request: CreateRequest<'a>| {
            if request.acl == AclList::NULL {
                return Err(JuteError::Null("the access control list"));
            }
            Ok(request)
        };

        Ok(match OpCode::from_code(op) {
            Some(OpCode::Create) => MultiOp::Create(with_list(create(d)?)?),
            Some(OpCode::Create2) => MultiOp::Create2(with_list(create(d)?)?),
            Some(OpCode::CreateContainer) => MultiOp::CreateContainer(with_list(create(d)?)?),
            Some(OpCode::CreateTtl) => MultiOp::CreateTtl(create(d)?, d.long()?),
            Some(OpCode::Delete) => MultiOp::Delete(PathVersion::decode(d)?),
            Some(OpCode::SetData) => {
                // A single setData with a null path is decoded and then refused with BadArguments. A multi
                // with a null path cannot be decoded. Apache does the same.
                let mut lookahead = *d;
                if lookahead.buffer()?.is_none() {
                    return Err(JuteError::Null("the path"));
                }
                MultiOp::SetData(SetDataRequest::decode(d)?)
            }
            Some(OpCode::Check) => MultiOp::Check(PathVersion::decode(d)?),
            _ => return Err(JuteError::Unknown { what: "multi operation", value: op }),
        })
    }

    fn number(&self) -> i32 {
        self.op().code()
    }

    fn encode_body(&self, out: &mut Vec<u8>) {
        match self {
            MultiOp::Create(r) | MultiOp::Create2(r) | MultiOp::CreateContainer(r) => r.encode(out),
            MultiOp::CreateTtl(r, ttl_ms) => {
                r.encode(out);
                out.put_i64(*ttl_ms);
            }
            MultiOp::Delete(r) | MultiOp::Check(r) => r.encode(out),
            MultiOp::SetData(r) => r.encode(out),
        }
    }
}

impl MultiOp<'_> {
    pub const fn op(&self) -> OpCode {
        match self {
            MultiOp::Create(_) => OpCode::Create,
            MultiOp::Create2(_) => OpCode::Create2,
            MultiOp::CreateContainer(_) => OpCode::CreateContainer,
            MultiOp::CreateTtl(..) => OpCode::CreateTtl,
            MultiOp::Delete(_) => OpCode::Delete,
            MultiOp::SetData(_) => OpCode::SetData,
            MultiOp::Check(_) => OpCode::Check,
        }
    }

    /// Appends the operation, with its header, to the encoded operations of a multi.
    pub fn encode_into(&self, out: &mut Vec<u8>) {
        append(self, out);
    }
}

/// One read of a multiRead. Its watch flag is ignored, as in Apache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadOp<'a> {
    GetData(&'a str),
    GetChildren(&'a str),
}

impl<'a> Operation<'a> for ReadOp<'a> {
    fn decode(op: i32, d: &mut Decoder<'a>) -> Result<ReadOp<'a>, JuteError> {
        let path = d.string("the path")?;
        let _watch = d.bool()?;
        match OpCode::from_code(op) {
            Some(OpCode::GetData) => Ok(ReadOp::GetData(path)),
            Some(OpCode::GetChildren) => Ok(ReadOp::GetChildren(path)),
            _ => Err(JuteError::Unknown { what: "multiRead operation", value: op }),
        }
    }

    fn number(&self) -> i32 {
        if matches!(self, ReadOp::GetData(_)) { OpCode::GetData.code() } else { OpCode::GetChildren.code() }
    }

    fn encode_body(&self, out: &mut Vec<u8>) {
        let (ReadOp::GetData(path) | ReadOp::GetChildren(path)) = self;
        put_string(out, path);
        out.put_u8(0);
    }
}

impl ReadOp<'_> {
    /// Appends the read, with its header, to the encoded reads of a multiRead.
    pub fn encode_into(&self, out: &mut Vec<u8>) {
        append(self, out);
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MultiResult<'a> {
    Create {
        path: &'a str,
    },
    Create2 {
        path: &'a str,
        stat: Stat,
    },
    Delete,
    SetData {
        stat: Stat,
    },
    Check,
    Data {
        data: Option<&'a [u8]>,
        stat: Stat,
    },
    Children(StrList<'a>),
    /// In a failed multi every operation has this result: `None` (code 0) for those before the failed
    /// operation, the error code for the failed one, and RuntimeInconsistency for those after it.
    Error(Option<ErrorCode>),
}

impl<'a> MultiResult<'a> {
    pub fn decode_all(d: &mut Decoder<'a>) -> Result<Vec<MultiResult<'a>>, JuteError> {
        let mut results = Vec::new();
        loop {
            let header = MultiHeader::decode(d)?;
            if header.done {
                return Ok(results);
            }

            let result = match OpCode::from_code(header.op) {
                Some(OpCode::Create) => MultiResult::Create { path: d.string("the path")? },
                Some(OpCode::Create2) => MultiResult::Create2 { path: d.string("the path")?, stat: Stat::decode(d)? },
                Some(OpCode::Delete) => MultiResult::Delete,
                Some(OpCode::SetData) => MultiResult::SetData { stat: Stat::decode(d)? },
                Some(OpCode::Check) => MultiResult::Check,
                Some(OpCode::GetData) => MultiResult::Data { data: d.buffer()?, stat: Stat::decode(d)? },
                Some(OpCode::GetChildren) => {
                    MultiResult::Children(StrList::decode(d)?.ok_or(JuteError::Null("the children"))?)
                }
                Some(OpCode::Error) => {
                    let code = d.int()?;
                    match (code, ErrorCode::from_code(code)) {
                        (0, _) => MultiResult::Error(None),
                        (_, Some(error)) => MultiResult::Error(Some(error)),
                        (value, None) => return Err(JuteError::Unknown { what: "error code", value }),
                    }
                }
                _ => return Err(JuteError::Unknown { what: "result type of a multi", value: header.op }),
            };
            results.push(result);
        }
    }

    /// Encodes all results and the header that marks the end.
    pub fn encode_all<B: BufMut>(results: &[MultiResult<'_>], out: &mut B) {
        for result in results {
            let (op, error) = match result {
                MultiResult::Create { .. } => (OpCode::Create, 0),
                MultiResult::Create2 { .. } => (OpCode::Create2, 0),
                MultiResult::Delete => (OpCode::Delete, 0),
                MultiResult::SetData { .. } => (OpCode::SetData, 0),
                MultiResult::Check => (OpCode::Check, 0),
                MultiResult::Data { .. } => (OpCode::GetData, 0),
                MultiResult::Children(_) => (OpCode::GetChildren, 0),
                MultiResult::Error(error) => (OpCode::Error, error.map_or(0, ErrorCode::code)),
            };
            MultiHeader { op: op.code(), done: false, error }.encode(out);

            match result {
                MultiResult::Create { path } => put_string(out, path),
                MultiResult::Create2 { path, stat } => {
                    put_string(out, path);
                    stat.encode(out);
                }
                MultiResult::SetData { stat } => stat.encode(out),
                MultiResult::Data { data, stat } => {
                    put_buffer(out, *data);
                    stat.encode(out);
                }
                MultiResult::Children(names) => names.encode(out),
                MultiResult::Delete | MultiResult::Check => {}
                MultiResult::Error(_) => out.put_i32(error),
            }
        }

        MultiHeader::DONE.encode(out);
    }

    /// The number of bytes that [`MultiResult::encode_all`] writes.
    pub fn encoded_len_all(results: &[MultiResult<'_>]) -> usize {
        let body = |result: &MultiResult<'_>| match result {
            MultiResult::Create { path } => string_len(path),
            MultiResult::Create2 { path, .. } => string_len(path) + Stat::LEN,
            MultiResult::SetData { .. } => Stat::LEN,
            MultiResult::Data { data, .. } => buffer_len(*data) + Stat::LEN,
            MultiResult::Children(names) => names.encoded_len(),
            MultiResult::Delete | MultiResult::Check => 0,
            MultiResult::Error(_) => 4,
        };
        MultiHeader::LEN + results.iter().map(|r| MultiHeader::LEN + body(r)).sum::<usize>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of the protocol reference: a successful create, a setData on a missing node, a delete.
    #[test]
    fn a_failed_multi_has_the_documented_bytes() {
        let results = [
            MultiResult::Error(None),
            MultiResult::Error(Some(ErrorCode::NoNode)),
            MultiResult::Error(Some(ErrorCode::RuntimeInconsistency)),
        ];
        let mut out = Vec::new();
        MultiResult::encode_all(&results, &mut out);
        let hex: String = out.iter().map(|b| format!("{b:02x}")).collect();
        assert_eq!(
            hex,
            "ffffffff000000000000000000ffffffff00ffffff9bffffff9bffffffff00fffffffefffffffeffffffff01ffffffff"
        );
        assert_eq!(out.len(), MultiResult::encoded_len_all(&results));
        assert_eq!(MultiResult::decode_all(&mut Decoder::new(&out)).unwrap(), results);
    }

    #[test]
    fn a_multi_accepts_only_its_own_operations() {
        let mut bytes = Vec::new();
        MultiHeader { op: OpCode::SetAcl.code(), done: false, error: -1 }.encode(&mut bytes);
        assert!(MultiRequest::decode(&bytes).is_err());
        assert!(MultiRequest::decode(&[]).is_err(), "the header that marks the end is missing");
        let mut done = Vec::new();
        MultiHeader::DONE.encode(&mut done);
        assert!(MultiRequest::decode(&done).unwrap().iter().next().is_none());
    }
}
