//! The snapshot that follows a `SNAP` packet, read and written piece by piece. The format is Apache's
//! serialization of sessions, access control lists and nodes, without the header and the checksums of its
//! snapshot files.
//!
//! The order is: the number of sessions, then each session; the number of access control lists, then each
//! list with its number; the nodes, parents before their children, the root first with an empty path; a node
//! with only the path `/`, which marks the end of the nodes; [`SIGNATURE`].
//!
//! **Invariant**: a piece is returned as soon as all its bytes have arrived, and never needs more memory than
//! these bytes.
//!
//! **Not here**: the tree, files ([`Parser`] also reads this part of Apache's snapshot files, up to the end
//! of the nodes).

use crate::acl::AclList;
use crate::ids::SessionId;
use crate::jute::{Decoder, Jute, JuteError, buffer_len, put_buffer, put_string, string_len};
use crate::peer::Parsed;
use crate::stat::StatPersisted;
use bytes::BufMut;

/// The string that marks the end of the stream.
pub const SIGNATURE: &str = "BenWasHere";
/// The path that marks the end of the nodes.
const END: &str = "/";
/// The number of the list that allows everything to everybody. This list is not in the stream.
pub const OPEN_ACL: i64 = -1;

/// One piece of the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotRecord<'a> {
    /// The number of sessions that follow.
    Sessions(u32),
    /// An open session, and its timeout in ms.
    Session(SessionId, i32),
    /// The number of access control lists that follow.
    Acls(u32),
    /// An access control list, with the number by which nodes refer to it.
    Acl(i64, AclList<'a>),
    /// A node; the root's path is empty.
    Node {
        path: &'a str,
        data: Option<&'a [u8]>,
        /// The number of its access control list, or [`OPEN_ACL`].
        acl: i64,
        stat: StatPersisted,
    },
    NodesEnd,
    /// The end of the stream.
    Signature,
}

impl Jute for SnapshotRecord<'_> {
    fn encoded_len(&self) -> usize {
        match self {
            SnapshotRecord::Sessions(_) | SnapshotRecord::Acls(_) => 4,
            SnapshotRecord::Session(..) => 12,
            SnapshotRecord::Acl(_, list) => 8 + list.encoded_len(),
            SnapshotRecord::Node { path, data, .. } => string_len(path) + buffer_len(*data) + 8 + StatPersisted::LEN,
            SnapshotRecord::NodesEnd => string_len(END),
            SnapshotRecord::Signature => string_len(SIGNATURE),
        }
    }

    fn encode<B: BufMut>(&self, out: &mut B) {
        match self {
            SnapshotRecord::Sessions(count) | SnapshotRecord::Acls(count) => out.put_u32(*count),
            SnapshotRecord::Session(id, timeout_ms) => {
                out.put_i64(id.0);
                out.put_i32(*timeout_ms);
            }
            SnapshotRecord::Acl(number, list) => {
                out.put_i64(*number);
                list.encode(out);
            }
            SnapshotRecord::Node { path, data, acl, stat } => {
                put_string(out, path);
                put_buffer(out, *data);
                out.put_i64(*acl);
                stat.encode(out);
            }
            SnapshotRecord::NodesEnd => put_string(out, END),
            SnapshotRecord::Signature => put_string(out, SIGNATURE),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expected {
    SessionCount,
    Sessions(u32),
    AclCount,
    Acls(u32),
    Nodes,
    Signature,
    Nothing,
}

/// Parses a stream piece by piece.
#[derive(Clone, Debug)]
pub struct Parser {
    expected: Expected,
    piece_max: usize,
}

impl Parser {
    /// Starts at the beginning of a stream. A piece longer than `piece_max` bytes is an error.
    pub fn new(piece_max: usize) -> Parser {
        Parser { expected: Expected::SessionCount, piece_max }
    }

    pub fn is_done(&self) -> bool {
        self.expected == Expected::Nothing
    }

    /// Returns true if the end of the nodes has been read. In Apache's snapshot files other data follows there.
    pub fn has_all_nodes(&self) -> bool {
        matches!(self.expected, Expected::Signature | Expected::Nothing)
    }

    /// Parses the piece at the start of `bytes` and returns it with its length. If more bytes are needed, the
    /// parser does not change. Call it again with the same bytes and more after them.
    pub fn next<'a>(&mut self, bytes: &'a [u8]) -> Result<Parsed<SnapshotRecord<'a>>, JuteError> {
        let mut d = Decoder::new(bytes);
        let decoded = self.piece(&mut d);
        let used = bytes.len() - d.rest().len();

        match Parsed::of(decoded.map(|piece| (piece, used)))? {
            Parsed::Complete((piece, expected), used) => {
                self.expected = expected;
                Ok(Parsed::Complete(piece, used))
            }
            Parsed::Incomplete if bytes.len() > self.piece_max => Err(JuteError::BadLength(bytes.len() as i32)),
            Parsed::Incomplete => Ok(Parsed::Incomplete),
        }
    }

    fn piece<'a>(&self, d: &mut Decoder<'a>) -> Result<(SnapshotRecord<'a>, Expected), JuteError> {
        let count = |d: &mut Decoder<'a>| {
            let count = d.int()?;
            u32::try_from(count).map_err(|_| JuteError::BadLength(count))
        };
        let sessions = |left: u32| if left == 0 { Expected::AclCount } else { Expected::Sessions(left) };
        let acls = |left: u32| if left == 0 { Expected::Nodes } else { Expected::Acls(left) };

        Ok(match self.expected {
            Expected::SessionCount => {
                let count = count(d)?;
                (SnapshotRecord::Sessions(count), sessions(count))
            }
            Expected::Sessions(left) => (SnapshotRecord::Session(SessionId(d.long()?), d.int()?), sessions(left - 1)),
            Expected::AclCount => {
                let count = count(d)?;
                (SnapshotRecord::Acls(count), acls(count))
            }
            Expected::Acls(left) => (SnapshotRecord::Acl(d.long()?, AclList::decode(d)?), acls(left - 1)),
            Expected::Nodes => match d.string("the path")? {
                END => (SnapshotRecord::NodesEnd, Expected::Signature),
                path => {
                    let data = d.buffer()?;
                    let acl = d.long()?;
                    (SnapshotRecord::Node { path, data, acl, stat: StatPersisted::decode(d)? }, Expected::Nodes)
                }
            },
            Expected::Signature => match d.string("the signature")? {
                SIGNATURE => (SnapshotRecord::Signature, Expected::Nothing),
                _ => return Err(JuteError::Unknown { what: "snapshot signature", value: 0 }),
            },
            Expected::Nothing => return Err(JuteError::Unknown { what: "data after the snapshot", value: 0 }),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::Zxid;

    fn stat(n: i64) -> StatPersisted {
        StatPersisted {
            czxid: Zxid(n),
            mzxid: Zxid(n + 1),
            ctime: 3,
            mtime: 4,
            version: 5,
            created: 6,
            aversion: 7,
            owner: SessionId(8),
            pzxid: Zxid(9),
        }
    }

    fn pieces() -> Vec<SnapshotRecord<'static>> {
        let node = |path, data, acl| SnapshotRecord::Node { path, data, acl, stat: stat(1) };
        vec![
            SnapshotRecord::Sessions(2),
            SnapshotRecord::Session(SessionId(1), 4000),
            SnapshotRecord::Session(SessionId(2), 6000),
            SnapshotRecord::Acls(1),
            SnapshotRecord::Acl(1, AclList::READ_ONLY),
            node("", Some(&b""[..]), OPEN_ACL),
            node("/a", None, 1),
            node("/a/b", Some(b"data"), OPEN_ACL),
            SnapshotRecord::NodesEnd,
            SnapshotRecord::Signature,
        ]
    }

    #[test]
    fn a_stream_survives_a_round_trip_in_chunks_of_any_size() {
        let stream: Vec<u8> = pieces().iter().flat_map(Jute::to_vec).collect();
        for chunk in 1..=stream.len() {
            let mut parser = Parser::new(100);
            let mut read = vec![];
            let mut at = 0;
            let mut have = 0;
            while !parser.is_done() {
                match parser.next(&stream[at..have]).unwrap() {
                    Parsed::Complete(piece, used) => {
                        assert_eq!(used, piece.encoded_len());
                        read.push(piece);
                        at += used;
                    }
                    Parsed::Incomplete => have = (have + chunk).min(stream.len()),
                }
            }
            assert_eq!((read, at), (pieces(), stream.len()), "in chunks of {chunk} bytes");
        }
    }

    #[test]
    fn an_invalid_or_endless_snapshot_is_refused() {
        assert!(Parser::new(100).next(&(-1i32).to_be_bytes()).is_err());
        let mut parser = Parser::new(100);
        for piece in [SnapshotRecord::Sessions(0), SnapshotRecord::Acls(0)] {
            parser.next(&piece.to_vec()).unwrap();
        }
        let huge = [&[0x7f, 0xff, 0xff, 0xff][..], &[b'x'; 200]].concat();
        assert_eq!(parser.clone().next(&huge[..50]), Ok(Parsed::Incomplete));
        assert!(parser.clone().next(&huge).is_err());
        parser.next(&SnapshotRecord::NodesEnd.to_vec()).unwrap();
        let mut other = Vec::new();
        put_string(&mut other, "BenWasNotHere");
        assert!(parser.next(&other).is_err());
    }
}
