//! The messages between a writer and its witness: one layout for all, 40 bytes each.
//!
//! | bytes | |
//! |---|---|
//! | 0–7 | `CorralPw` |
//! | 8–11 | version |
//! | 12–15 | kind |
//! | 16–23 | run |
//! | 24–39 | acknowledged writes: the first one that is not, and a bit for each after it. In `Begin`, `Find` and `Found`: a [`Location`] |
//!
//! Messages are cumulative. So only the newest one counts, however many have come.
//!
//! **Invariants**: a reader keeps no more than a few KiB. Bytes from outside lead to an error at most.
//!
//! **Not here**: who sends what ([`super::link`], [`super::witness`]).

use super::location::Location;
use super::progress::{Acknowledged, RunId};
use std::io::{self, ErrorKind, Read};

const MAGIC: [u8; 8] = *b"CorralPw";
const VERSION: u32 = 1;
const LEN: usize = 40;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub(super) enum Kind {
    /// To the witness: a run begins.
    Begin = 1,
    /// To the witness: the disk has acknowledged these writes.
    Written = 2,
    /// To the witness: what is recorded of this run? If it is unknown, the answer is about the latest run.
    Query = 3,
    /// From the witness: these writes are recorded.
    RunRecord = 4,
    /// To the witness: which is the latest run at this location?
    Find = 5,
    /// From the witness: this run, at this location. Run 0 stands for none.
    Found = 6,
    /// To the witness: the user has stopped this run, and its files will be removed.
    Cancel = 7,
    /// From the witness, in answer to `Cancel` or `Find`: this run is cancelled.
    Cancelled = 8,
}

impl Kind {
    const ALL: [Kind; 8] = [
        Kind::Begin,
        Kind::Written,
        Kind::Query,
        Kind::RunRecord,
        Kind::Find,
        Kind::Found,
        Kind::Cancel,
        Kind::Cancelled,
    ];
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Message {
    pub(super) kind: Kind,
    pub(super) run: RunId,
    pub(super) writes: Acknowledged,
}

impl Message {
    /// A message that has a location in the place of the writes.
    pub(super) fn with_location(kind: Kind, run: RunId, location: Location) -> Message {
        Message { kind, run, writes: Acknowledged { low: location.dir, above: location.mount } }
    }

    pub(super) fn location(self) -> Location {
        Location { dir: self.writes.low, mount: self.writes.above }
    }

    pub(super) fn encode(self) -> Vec<u8> {
        let head = [VERSION, self.kind as u32].map(u32::to_be_bytes);
        let numbers = [self.run.0, self.writes.low, self.writes.above].map(u64::to_be_bytes);
        [&MAGIC, head.as_flattened(), numbers.as_flattened()].concat()
    }

    fn decode(bytes: &[u8; LEN]) -> Result<Message, String> {
        let version = u32::from_be_bytes(word(bytes, 8));
        let kind = u32::from_be_bytes(word(bytes, 12));
        let [run, low, above] = [16, 24, 32].map(|at| u64::from_be_bytes(word(bytes, at)));

        if bytes[..8] != MAGIC {
            return Err("the peer is not `corral-bench powercut`".to_owned());
        }
        if version != VERSION {
            return Err(format!(
                "the peer uses protocol version {version}, but this program uses {VERSION}; use the same \
                 corral-bench on both machines"
            ));
        }

        let kind = Kind::ALL.into_iter().find(|known| *known as u32 == kind);
        let kind = kind.ok_or("a message of an unknown kind")?;
        Ok(Message { kind, run: RunId(run), writes: Acknowledged { low, above } })
    }
}

fn word<const N: usize>(bytes: &[u8; LEN], at: usize) -> [u8; N] {
    bytes[at..at + N].try_into().expect("the message has room for all of its numbers")
}

/// Reads the messages of a connection.
#[derive(Debug, Default)]
pub(super) struct Incoming(Vec<u8>);

impl Incoming {
    /// Waits for a message, and returns the newest one that has come. `None`: the connection has ended. Anything but a
    /// message is [`ErrorKind::InvalidData`].
    pub(super) fn newest(&mut self, from: &mut impl Read) -> io::Result<Option<Message>> {
        let mut bytes = [0; 64 * LEN];
        while self.0.len() < LEN {
            match from.read(&mut bytes) {
                Ok(0) => return Ok(None),
                Ok(len) => self.0.extend_from_slice(&bytes[..len]),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }

        let rest = self.0.len() % LEN;
        let whole = self.0.len() - rest;
        let last: &[u8; LEN] = self.0[whole - LEN..whole].try_into().expect("there is a whole message");
        let message = Message::decode(last).map_err(|why| io::Error::new(ErrorKind::InvalidData, why))?;
        self.0.drain(..whole);
        Ok(Some(message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(kind: Kind, low: u64) -> Message {
        Message { kind, run: RunId(u64::MAX), writes: Acknowledged { low, above: 6 } }
    }

    /// A connection that brings its bytes in pieces of this size.
    fn pieces(bytes: &[u8], size: usize) -> Box<dyn Read + '_> {
        bytes.chunks(size).fold(Box::new(io::empty()), |earlier, piece| Box::new(earlier.chain(piece)))
    }

    #[test]
    fn the_newest_message_counts_however_the_bytes_arrive() {
        let all = [Kind::Begin, Kind::Written, Kind::Query, Kind::RunRecord].map(|kind| message(kind, kind as u64));
        let bytes: Vec<u8> = all.iter().flat_map(|message| message.encode()).collect();
        for piece in [1, 39, 40, 41, 100, 160] {
            let mut from = pieces(&bytes, piece);
            let mut incoming = Incoming::default();
            let mut last = None;
            while let Some(message) = incoming.newest(&mut from).unwrap() {
                last = Some(message);
            }
            assert_eq!(last, Some(all[3]), "pieces of {piece}");
        }
    }

    #[test]
    fn other_programs_and_versions_are_named() {
        let good = message(Kind::Begin, 5).encode();
        let error_for = |mut bytes: &[u8]| Incoming::default().newest(&mut bytes).unwrap_err().to_string();
        for (at, words) in [(0, "not `corral-bench powercut`"), (11, "use the same corral-bench"), (15, "unknown kind")]
        {
            let mut bad = good.clone();
            bad[at] ^= 64;
            assert!(error_for(&bad).contains(words), "{}", error_for(&bad));
        }
        assert!(error_for(&[b'x'; 64]).contains("not `corral-bench powercut`"));
        assert!(Incoming::default().newest(&mut &good[..39]).unwrap().is_none(), "it ended too early");
    }
}
