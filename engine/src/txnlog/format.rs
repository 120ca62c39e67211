//! The byte format of the log, as pure functions over slices.
//!
//! A segment is a header, then batches from [`SegmentHeader::first_batch`] on. A batch starts on a block boundary and
//! is written by one call: a header, then records, then zeros up to the next block. A record is a length, a
//! checksum, and the encoded transaction.
//!
//! Three links keep leftover bytes out of the log:
//!
//! - A batch belongs to its place: its checksum covers the segment's random salt and the batch's offset. So
//!   bytes from an earlier use of the file are never a valid batch.
//! - A record belongs to its batch: the batch's checksum covers the heads (length and checksum) of all its
//!   records.
//! - A batch belongs to *this history*: it names the position where the batch before it ended
//!   ([`BatchHeader::prev`]).
//!
//! A batch also says how much of the log was durable when it was submitted ([`BatchHeader::durable`]). This
//! distinguishes a torn tail from corruption.
//!
//! **Invariants**: all numbers are big-endian, as in jute; parsing never panics; parsing a batch never allocates.

use crate::disk::BlockSize;
use corral_proto::Zxid;
use std::fmt;

/// A position in the log: a segment number and a byte offset in that segment. Positions are ordered like the
/// log, and always lie on a block boundary of the segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// Number of the segment, from 1.
    pub segment: u32,
    /// Byte offset from the beginning of the segment.
    pub offset: u32,
}

impl Position {
    /// The position before the first batch of the first segment.
    pub const START: Position = Position { segment: 0, offset: 0 };

    pub(super) fn to_u64(self) -> u64 {
        (u64::from(self.segment) << 32) | u64::from(self.offset)
    }

    pub(super) fn from_u64(value: u64) -> Position {
        Position { segment: (value >> 32) as u32, offset: value as u32 }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "segment {} offset {}", self.segment, self.offset)
    }
}

/// The size of a segment's header, and so the lowest offset of a batch. [`SegmentHeader::first_batch`] is later only
/// with blocks that are larger than the default.
pub const FIRST_BATCH: u32 = BlockSize::DEFAULT.bytes() as u32;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SegmentHeaderError {
    #[error("the file ends inside the segment header")]
    Truncated,
    #[error("this is not a segment of a Corral log")]
    Magic,
    #[error("the checksum of the segment header is wrong")]
    Checksum,
    #[error("format version {version} with blocks of {block_bytes} bytes is not supported")]
    Unsupported { version: u32, block_bytes: u32 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentHeader {
    /// Number of the segment, also in the file name.
    pub number: u32,
    /// Random number, new each time the file is created or reused.
    pub salt: u64,
    /// Size of the file in bytes, a multiple of the default block.
    pub size: u64,
    /// Block size of the segment: batches begin and end on a block boundary.
    pub block: BlockSize,
}

pub(super) const SEGMENT_MAGIC: &[u8; 8] = b"CORRALTL";
const FORMAT_VERSION: u32 = 1;
/// The version of a segment whose blocks are larger than the default. Releases that do not know such blocks then refuse
/// it as newer, instead of taking it for corrupt.
pub(super) const LARGE_BLOCKS_VERSION: u32 = 3;
const SEGMENT_HEADER_LEN: usize = 40;

/// The offset of the first batch in a segment with this block size. It shares no block with the header.
pub(crate) fn first_batch(block: BlockSize) -> u32 {
    block.round_up(FIRST_BATCH as usize) as u32
}

fn version_with(block: BlockSize) -> u32 {
    if block > BlockSize::DEFAULT { LARGE_BLOCKS_VERSION } else { FORMAT_VERSION }
}

/// Returns true if the header at the beginning of `bytes` has the version of a segment that is not compacted.
pub(super) fn has_plain_version(bytes: &[u8]) -> bool {
    matches!(u32_at(bytes, 8), FORMAT_VERSION | LARGE_BLOCKS_VERSION)
}

impl SegmentHeader {
    pub fn first_batch(&self) -> u32 {
        first_batch(self.block)
    }

    /// Encodes the header, padded with zeros.
    pub fn encode(&self) -> [u8; FIRST_BATCH as usize] {
        let mut block = [0; FIRST_BATCH as usize];
        block[0..8].copy_from_slice(SEGMENT_MAGIC);
        block[8..12].copy_from_slice(&version_with(self.block).to_be_bytes());
        block[12..16].copy_from_slice(&self.number.to_be_bytes());
        block[16..24].copy_from_slice(&self.salt.to_be_bytes());
        block[24..32].copy_from_slice(&self.size.to_be_bytes());
        block[32..36].copy_from_slice(&(self.block.bytes() as u32).to_be_bytes());

        let crc = crc32c::crc32c(&block[..36]);
        block[36..SEGMENT_HEADER_LEN].copy_from_slice(&crc.to_be_bytes());
        block
    }

    /// The format version, if it is unknown here and the header's checksum is valid. `None` otherwise. The
    /// checksum has the same place in every version.
    pub(crate) fn other_version(block: &[u8]) -> Option<u32> {
        let header = block.get(..SEGMENT_HEADER_LEN).filter(|header| &header[..8] == SEGMENT_MAGIC)?;
        let is_intact = crc32c::crc32c(&header[..36]) == u32_at(header, 36);
        (is_intact && !has_plain_version(header)).then(|| u32_at(header, 8))
    }

    pub fn decode(block: &[u8]) -> Result<SegmentHeader, SegmentHeaderError> {
        let header = block.get(..SEGMENT_HEADER_LEN).ok_or(SegmentHeaderError::Truncated)?;
        if &header[..8] != SEGMENT_MAGIC {
            return Err(SegmentHeaderError::Magic);
        }
        if crc32c::crc32c(&header[..36]) != u32_at(header, 36) {
            return Err(SegmentHeaderError::Checksum);
        }

        let version = u32_at(header, 8);
        let block_bytes = u32_at(header, 32);
        match BlockSize::new(block_bytes) {
            Some(block) if version == version_with(block) => Ok(SegmentHeader {
                number: u32_at(header, 12),
                salt: u64_at(header, 16),
                size: u64_at(header, 24),
                block,
            }),
            _ => Err(SegmentHeaderError::Unsupported { version, block_bytes }),
        }
    }

    /// The salt of a header that is not valid, as it stands there. A batch that is valid with this salt proves
    /// it right.
    pub(crate) fn salt_as_it_is(block: &[u8]) -> u64 {
        if block.len() < SEGMENT_HEADER_LEN { 0 } else { u64_at(block, 16) }
    }

    /// The block size of a header that is not valid: the one with which its checksum is right, or else the one in its
    /// field, or else the smallest, with which every batch is found.
    pub(crate) fn block_as_it_is(block: &[u8]) -> BlockSize {
        let Some(header) = block.get(..SEGMENT_HEADER_LEN) else { return BlockSize::MIN };
        let crc = crc32c::crc32c(&header[..32]);
        let matches_checksum =
            |size: &BlockSize| crc32c::crc32c_append(crc, &(size.bytes() as u32).to_be_bytes()) == u32_at(header, 36);

        let checked = BlockSize::SIZES.iter().copied().find(matches_checksum);
        checked.or(BlockSize::new(u32_at(header, 32))).unwrap_or(BlockSize::MIN)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchHeader {
    /// Bytes from the beginning of the header to the end of the last record, without the padding.
    pub len: u32,
    /// Number of records. Zero for a mark ([`super::group::GroupCommit::mark`]).
    pub count: u32,
    /// The zxid of the first record. For a mark: of the last record before it.
    pub first: Zxid,
    /// The zxid of the last record. For a mark: of the last record before it.
    pub last: Zxid,
    /// Position where the batch before this one ended.
    pub prev: Position,
    /// Zxid of the last record before this batch, or zero if there is none. If everything before this batch is
    /// gone, a snapshot must reach this zxid.
    pub prev_last: Zxid,
    /// Checksum in the header of the batch before this one, or zero if there is none. Through it a batch
    /// identifies the whole history before it, so a segment of another log cannot take the place of one of this
    /// log.
    pub prev_crc: u32,
    /// Everything before this position was durable when this batch was submitted.
    pub durable: Position,
    /// Checksum over the heads of all records.
    pub heads_crc: u32,
}

const BATCH_MAGIC: u32 = u32::from_be_bytes(*b"CoBt");

impl BatchHeader {
    pub const LEN: usize = 64;

    /// Writes the header of a batch at `offset` in a segment with `salt`.
    pub fn encode(&self, salt: u64, offset: u32, out: &mut [u8]) {
        out[0..4].copy_from_slice(&BATCH_MAGIC.to_be_bytes());
        out[8..12].copy_from_slice(&self.len.to_be_bytes());
        out[12..16].copy_from_slice(&self.count.to_be_bytes());
        out[16..24].copy_from_slice(&self.first.0.to_be_bytes());
        out[24..32].copy_from_slice(&self.last.0.to_be_bytes());
        out[32..40].copy_from_slice(&self.prev.to_u64().to_be_bytes());
        out[40..48].copy_from_slice(&self.durable.to_u64().to_be_bytes());
        out[48..52].copy_from_slice(&self.heads_crc.to_be_bytes());
        out[52..60].copy_from_slice(&self.prev_last.0.to_be_bytes());
        out[60..64].copy_from_slice(&self.prev_crc.to_be_bytes());

        let crc = BatchHeader::crc(salt, offset, &out[8..BatchHeader::LEN]);
        out[4..8].copy_from_slice(&crc.to_be_bytes());
    }

    fn crc(salt: u64, offset: u32, fields: &[u8]) -> u32 {
        let crc = crc32c::crc32c(&salt.to_be_bytes());
        let crc = crc32c::crc32c_append(crc, &offset.to_be_bytes());
        crc32c::crc32c_append(crc, fields)
    }

    /// Parses the header at the beginning of `bytes`, which were read at `offset` of a segment with `salt`.
    pub fn parse(bytes: &[u8], salt: u64, offset: u32) -> Result<BatchHeader, &'static str> {
        let header = bytes.get(..BatchHeader::LEN).ok_or("the segment ends inside a batch header")?;
        if u32_at(header, 0) != BATCH_MAGIC {
            return Err("no batch begins here");
        }
        if BatchHeader::crc(salt, offset, &header[8..]) != u32_at(header, 4) {
            return Err("the checksum of the batch header is wrong");
        }

        Ok(BatchHeader {
            len: u32_at(header, 8),
            count: u32_at(header, 12),
            first: Zxid(u64_at(header, 16) as i64),
            last: Zxid(u64_at(header, 24) as i64),
            prev: Position::from_u64(u64_at(header, 32)),
            durable: Position::from_u64(u64_at(header, 40)),
            heads_crc: u32_at(header, 48),
            prev_last: Zxid(u64_at(header, 52) as i64),
            prev_crc: u32_at(header, 60),
        })
    }

    /// A salt with which `bytes` are a valid header, if they look like that of a batch that directly follows another
    /// one at `at`. It need not be the segment's salt, but gives the same checksums. It is found by running the CRC
    /// backwards.
    pub(super) fn implied_salt(bytes: &[u8], at: Position) -> Option<u64> {
        const POLYNOMIAL: u32 = 0x82f6_3b78;

        let header = bytes.get(..BatchHeader::LEN)?;
        if u32_at(header, 0) != BATCH_MAGIC || u64_at(header, 32) != at.to_u64() {
            return None;
        }

        let covered = [&[0; 4], &at.offset.to_be_bytes(), &header[8..]].concat();
        let mut state = !u32_at(header, 4);
        for byte in covered.iter().rev() {
            for _ in 0..8 {
                state = if state >> 31 == 1 { (state ^ POLYNOMIAL) << 1 | 1 } else { state << 1 };
            }
            state ^= u32::from(*byte);
        }
        Some((state ^ !crc32c::crc32c(&[0; 4])).swap_bytes().into())
    }

    /// Returns true if a batch after transaction `last` was begun with these bytes, even if one field of its header is
    /// corrupt.
    pub fn is_begun(bytes: &[u8], salt: u64, offset: u32, last: Zxid) -> bool {
        let Some(header) = bytes.get(..BatchHeader::LEN) else { return false };
        let is_later = |at| Zxid(u64_at(header, at) as i64) > last;
        let is_valid = BatchHeader::crc(salt, offset, &header[8..]) == u32_at(header, 4);
        is_valid || u32_at(header, 0) == BATCH_MAGIC && (is_later(16) || is_later(24))
    }

    /// The last zxid in something that looks like a batch header, valid or not. `None` if it does not even look
    /// like one.
    pub(crate) fn last_as_it_is(bytes: &[u8]) -> Option<Zxid> {
        let header = bytes.get(..BatchHeader::LEN).filter(|header| u32_at(header, 0) == BATCH_MAGIC)?;
        Some(Zxid(u64_at(header, 24) as i64))
    }
}

/// The checksum in the header of an encoded batch. The next batch repeats it ([`BatchHeader::prev_crc`]).
pub fn batch_crc(batch: &[u8]) -> u32 {
    u32_at(batch, 4)
}

/// Size in bytes of a record's head: the length and the checksum in front of every record.
pub const RECORD_HEAD: usize = 8;

pub fn record_head(entry: &[u8]) -> [u8; RECORD_HEAD] {
    let mut head = [0; RECORD_HEAD];
    head[..4].copy_from_slice(&(entry.len() as u32).to_be_bytes());
    head[4..].copy_from_slice(&crc32c::crc32c(entry).to_be_bytes());
    head
}

/// A batch whose checksums are all valid.
#[derive(Clone, Copy, Debug)]
pub struct Batch<'a> {
    pub header: BatchHeader,
    records: &'a [u8],
    crc: u32,
}

impl<'a> Batch<'a> {
    /// Parses and checks the whole batch at the beginning of `bytes`, which were read at `offset` of a segment with
    /// `salt`. The error has the byte offset in the segment where the batch is not valid, and the reason.
    pub fn parse(bytes: &'a [u8], salt: u64, offset: u32) -> Result<Batch<'a>, (u64, &'static str)> {
        let at = |inner: usize| u64::from(offset) + inner as u64;
        let header = BatchHeader::parse(bytes, salt, offset).map_err(|why| (at(0), why))?;
        let batch = bytes.get(..header.len as usize).ok_or((at(0), "the batch extends beyond the segment"))?;
        let records = batch.get(BatchHeader::LEN..).ok_or((at(0), "the batch is shorter than its header"))?;

        let mut rest = records;
        let mut heads_crc = 0;
        for _ in 0..header.count {
            let here = at(batch.len() - rest.len());
            let (head, after) =
                rest.split_first_chunk::<RECORD_HEAD>().ok_or((here, "the batch ends inside a record"))?;
            let entry = after.get(..u32_at(head, 0) as usize).ok_or((here, "the batch ends inside a record"))?;
            if crc32c::crc32c(entry) != u32_at(head, 4) {
                return Err((here, "the checksum of a record is wrong"));
            }
            heads_crc = crc32c::crc32c_append(heads_crc, head);
            rest = &after[entry.len()..];
        }

        if !rest.is_empty() || heads_crc != header.heads_crc {
            return Err((at(0), "the records do not match the batch header"));
        }
        Ok(Batch { header, records, crc: batch_crc(batch) })
    }

    /// The batch with this header at the beginning of `bytes`, which [`Batch::parse`] has checked before.
    pub(super) fn checked(header: BatchHeader, bytes: &'a [u8]) -> Batch<'a> {
        Batch { header, records: &bytes[BatchHeader::LEN..header.len as usize], crc: batch_crc(bytes) }
    }

    pub fn crc(&self) -> u32 {
        self.crc
    }

    /// The encoded transactions, each with the offset of its head in the batch.
    pub fn entries(&self) -> impl Iterator<Item = (usize, &'a [u8])> + use<'a> {
        let mut rest = self.records;
        let total = rest.len();
        std::iter::from_fn(move || {
            let (head, after) = rest.split_first_chunk::<RECORD_HEAD>()?;
            let at = BatchHeader::LEN + total - rest.len();
            let (entry, next) = after.split_at(u32_at(head, 0) as usize);
            rest = next;
            Some((at, entry))
        })
    }
}

pub(super) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_be_bytes(bytes[at..at + 4].try_into().expect("four bytes"))
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_be_bytes(bytes[at..at + 8].try_into().expect("eight bytes"))
}

const _: () = assert!(SEGMENT_HEADER_LEN <= FIRST_BATCH as usize && BatchHeader::LEN < BlockSize::MIN.bytes());

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn batch(entries: &[Vec<u8>], salt: u64, offset: u32) -> Vec<u8> {
        let mut bytes = vec![0; BatchHeader::LEN];
        let mut heads_crc = 0;
        for entry in entries {
            let head = record_head(entry);
            heads_crc = crc32c::crc32c_append(heads_crc, &head);
            bytes.extend_from_slice(&head);
            bytes.extend_from_slice(entry);
        }
        let header = BatchHeader {
            len: bytes.len() as u32,
            count: entries.len() as u32,
            first: Zxid(1),
            last: Zxid(entries.len() as i64),
            prev: Position { segment: 3, offset: 8192 },
            prev_last: Zxid::ZERO,
            prev_crc: 7,
            durable: Position { segment: 3, offset: 4096 },
            heads_crc,
        };
        header.encode(salt, offset, &mut bytes);
        bytes
    }

    #[test]
    fn a_segment_header_survives_and_every_flipped_bit_is_found() {
        for &block in BlockSize::SIZES {
            let header = SegmentHeader { number: 7, salt: 0xfeed, size: 1 << 26, block };
            let bytes = header.encode();
            assert_eq!(SegmentHeader::decode(&bytes), Ok(header));
            for bit in 0..SEGMENT_HEADER_LEN * 8 {
                let mut broken = bytes;
                broken[bit / 8] ^= 1 << (bit % 8);
                assert!(SegmentHeader::decode(&broken).is_err(), "bit {bit}");
                assert_eq!(SegmentHeader::block_as_it_is(&broken), block, "bit {bit}");
            }
        }
    }

    #[test]
    fn only_large_blocks_change_the_version_and_the_first_batch() {
        let layout = |block| {
            let header = SegmentHeader { number: 7, salt: 0xfeed, size: 1 << 26, block };
            (u32_at(&header.encode(), 8), header.first_batch())
        };
        let sizes = [512, 4096, 8192, 65_536].map(|bytes| BlockSize::new(bytes).unwrap());
        assert_eq!(sizes.map(layout), [(1, 4096), (1, 4096), (3, 8192), (3, 65_536)]);
    }

    #[test]
    fn other_block_sizes_are_refused() {
        for bytes in [0u32, 1, 256, 513, 8192, u32::MAX] {
            let mut header =
                SegmentHeader { number: 7, salt: 0xfeed, size: 1 << 26, block: BlockSize::DEFAULT }.encode();
            header[32..36].copy_from_slice(&bytes.to_be_bytes());
            let crc = crc32c::crc32c(&header[..36]);
            header[36..SEGMENT_HEADER_LEN].copy_from_slice(&crc.to_be_bytes());
            let wrong = SegmentHeader::decode(&header).unwrap_err().to_string();
            assert_eq!(wrong, format!("format version 1 with blocks of {bytes} bytes is not supported"));
        }
    }

    proptest! {
        #[test]
        fn a_batch_survives_and_every_flipped_bit_is_found(
            entries in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..60), 1..6),
            salt: u64, offset: u32, flip: prop::sample::Index,
        ) {
            let bytes = batch(&entries, salt, offset);
            let parsed = Batch::parse(&bytes, salt, offset).unwrap();
            prop_assert_eq!(parsed.entries().map(|(_, entry)| entry.to_vec()).collect::<Vec<_>>(), entries);
            prop_assert!(Batch::parse(&bytes, salt ^ 1, offset).is_err(), "another segment's batch");
            prop_assert!(Batch::parse(&bytes, salt, offset ^ 4096).is_err(), "another place's batch");
            let bit = flip.index(bytes.len() * 8);
            let mut broken = bytes.clone();
            broken[bit / 8] ^= 1 << (bit % 8);
            prop_assert!(Batch::parse(&broken, salt, offset).is_err());
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes: Vec<u8>, salt: u64, offset: u32) {
            let _ = Batch::parse(&bytes, salt, offset);
            let _ = SegmentHeader::decode(&bytes);
            let _ = SegmentHeader::block_as_it_is(&bytes);
        }
    }
}
