//! Jute, the encoding of every ZooKeeper record: big-endian integers, strings and vectors with a length in
//! front, no type tags.
//!
//! The [`Decoder`] reads a borrowed slice and returns borrowed pieces. It compares every length with the
//! bytes left before it uses the length. So no input can make it allocate or panic.
//!
//! The rules of Apache ZooKeeper's `BinaryInputArchive` apply: a length of -1 is null; any other negative
//! length of a string or buffer is an error; any other negative *count* of a vector means an empty vector; a
//! boolean is true if it is not zero. There is one difference: a string that is not UTF-8 is decoded as
//! `INVALID_UTF8`, not with replacement characters.

use bytes::BufMut;
use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JuteError {
    #[error("the record is truncated: {need} bytes needed, {left} left")]
    Truncated { need: usize, left: usize },
    /// A string or buffer has a negative length other than -1, or a length is above its upper bound.
    #[error("invalid length {0}")]
    BadLength(i32),
    #[error("a string is not UTF-8")]
    NotUtf8,
    #[error("{0} is null")]
    Null(&'static str),
    /// A number has no meaning in its place, for example an unknown operation or watch mode.
    #[error("invalid {what}: {value}")]
    Unknown { what: &'static str, value: i32 },
}

/// A record that can be encoded and knows its length in advance.
pub trait Jute {
    /// The number of bytes that [`Jute::encode`] writes.
    fn encoded_len(&self) -> usize;

    /// Encodes the record into `out`. Panics if `out` has space for fewer than [`Jute::encoded_len`] bytes.
    fn encode<B: BufMut>(&self, out: &mut B);

    fn to_vec(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.encoded_len());
        self.encode(&mut out);
        out
    }
}

/// Decodes jute from a slice and borrows from it.
#[derive(Clone, Copy)]
pub struct Decoder<'a> {
    rest: &'a [u8],
}

impl fmt::Debug for Decoder<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Decoder({} bytes left)", self.rest.len())
    }
}

impl<'a> Decoder<'a> {
    pub const fn new(bytes: &'a [u8]) -> Decoder<'a> {
        Decoder { rest: bytes }
    }

    /// The bytes not read yet.
    pub const fn rest(&self) -> &'a [u8] {
        self.rest
    }

    pub const fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    #[inline]
    fn take(&mut self, n: usize) -> Result<&'a [u8], JuteError> {
        match self.rest.split_at_checked(n) {
            Some((head, rest)) => {
                self.rest = rest;
                Ok(head)
            }
            None => Err(JuteError::Truncated { need: n, left: self.rest.len() }),
        }
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Result<[u8; N], JuteError> {
        match self.rest.split_first_chunk::<N>() {
            Some((head, rest)) => {
                self.rest = rest;
                Ok(*head)
            }
            None => Err(JuteError::Truncated { need: N, left: self.rest.len() }),
        }
    }

    /// Reads `len` bytes without a length in front.
    #[inline]
    pub fn bytes(&mut self, len: usize) -> Result<&'a [u8], JuteError> {
        self.take(len)
    }

    /// Reads one byte. Everything except zero is true.
    #[inline]
    pub fn bool(&mut self) -> Result<bool, JuteError> {
        Ok(self.array::<1>()?[0] != 0)
    }

    /// Reads four bytes, big-endian.
    #[inline]
    pub fn int(&mut self) -> Result<i32, JuteError> {
        Ok(i32::from_be_bytes(self.array()?))
    }

    /// Reads eight bytes, big-endian.
    #[inline]
    pub fn long(&mut self) -> Result<i64, JuteError> {
        Ok(i64::from_be_bytes(self.array()?))
    }

    /// Reads a buffer with its length in front. `None` is null.
    #[inline]
    pub fn buffer(&mut self) -> Result<Option<&'a [u8]>, JuteError> {
        match self.int()? {
            -1 => Ok(None),
            len if len < 0 => Err(JuteError::BadLength(len)),
            len => self.take(len as usize).map(Some),
        }
    }

    /// Reads a string with its length in front. `None` is null. A string that is not UTF-8 is read as
    /// [`INVALID_UTF8`].
    #[inline]
    pub(crate) fn ustring(&mut self) -> Result<Option<&'a str>, JuteError> {
        Ok(self.buffer()?.map(|bytes| simdutf8::basic::from_utf8(bytes).unwrap_or(INVALID_UTF8)))
    }

    /// Reads a string that must not be null. `what` names it in the error message.
    #[inline]
    pub fn string(&mut self, what: &'static str) -> Result<&'a str, JuteError> {
        self.ustring()?.ok_or(JuteError::Null(what))
    }

    /// Reads the count of a vector: `None` for null, 0 for other negative counts. The count is not checked:
    /// fewer elements may follow.
    #[inline]
    pub fn count(&mut self) -> Result<Option<u32>, JuteError> {
        match self.int()? {
            -1 => Ok(None),
            count => Ok(Some(count.max(0) as u32)),
        }
    }
}

/// The result of reading a string that is not UTF-8: a path that no node can have. Apache reads such a string
/// with replacement characters, which are not allowed in a path either. So the request gets a normal error
/// reply, as with Apache, and is not rejected as undecodable.
const INVALID_UTF8: &str = "/\u{fffd}";

#[inline]
pub const fn buffer_len(value: Option<&[u8]>) -> usize {
    4 + match value {
        Some(bytes) => bytes.len(),
        None => 0,
    }
}

#[inline]
pub const fn string_len(value: &str) -> usize {
    4 + value.len()
}

/// Encodes a buffer. Panics if it is longer than a jute length can express (2 GiB).
#[inline]
pub fn put_buffer<B: BufMut>(out: &mut B, value: Option<&[u8]>) {
    match value {
        None => out.put_i32(-1),
        Some(bytes) => {
            out.put_i32(i32::try_from(bytes.len()).expect("a jute buffer is shorter than 2 GiB"));
            out.put_slice(bytes);
        }
    }
}

pub fn put_string<B: BufMut>(out: &mut B, value: &str) {
    put_buffer(out, Some(value.as_bytes()));
}

pub(crate) fn put_ustring<B: BufMut>(out: &mut B, value: Option<&str>) {
    put_buffer(out, value.map(str::as_bytes));
}

/// A vector of strings that stays encoded. It is checked once when it is decoded, and read again at each
/// iteration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StrList<'a> {
    count: u32,
    raw: &'a [u8],
}

impl<'a> StrList<'a> {
    pub const EMPTY: StrList<'static> = StrList { count: 0, raw: &[] };

    /// Decodes a vector of strings, none of which may be null. `None` is a null vector.
    pub fn decode(d: &mut Decoder<'a>) -> Result<Option<StrList<'a>>, JuteError> {
        let Some(count) = d.count()? else { return Ok(None) };
        let start = d.rest;
        for _ in 0..count {
            d.string("an element of a string vector")?;
        }
        Ok(Some(StrList { count, raw: &start[..start.len() - d.rest.len()] }))
    }

    /// Wraps `count` strings that [`put_string`] has encoded one after the other.
    pub fn from_encoded(count: u32, raw: &'a [u8]) -> StrList<'a> {
        let list = StrList { count, raw };
        debug_assert_eq!(list.iter().map(string_len).sum::<usize>(), raw.len());
        list
    }

    pub const fn len(&self) -> usize {
        self.count as usize
    }

    pub const fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub fn iter(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        let mut d = Decoder::new(self.raw);
        (0..self.count).map(move |_| d.string("checked").expect("the list was checked when it was decoded"))
    }
}

impl Jute for StrList<'_> {
    fn encoded_len(&self) -> usize {
        4 + self.raw.len()
    }

    fn encode<B: BufMut>(&self, out: &mut B) {
        out.put_u32(self.count);
        out.put_slice(self.raw);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_are_checked_before_they_are_used() {
        let huge = [0x7f, 0xff, 0xff, 0xff, 1, 2];
        assert_eq!(Decoder::new(&huge).buffer(), Err(JuteError::Truncated { need: 0x7fff_ffff, left: 2 }));
        assert_eq!(Decoder::new(&[0xff, 0xff, 0xff, 0xfe]).buffer(), Err(JuteError::BadLength(-2)));
        assert_eq!(Decoder::new(&[0xff, 0xff, 0xff, 0xff]).buffer(), Ok(None));
        assert_eq!(Decoder::new(&[0, 0, 0, 1, 0xff]).ustring(), Ok(Some(INVALID_UTF8)));
        assert_eq!(StrList::decode(&mut Decoder::new(&[0xff, 0xff, 0xff, 0xf9])).unwrap(), Some(StrList::EMPTY));
        assert!(StrList::decode(&mut Decoder::new(&huge)).is_err());
    }
}
