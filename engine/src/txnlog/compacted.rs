//! Compacted segments: their format, and how they are read.
//!
//! A batch is padded to a whole block, so a log of single writes consists mostly of zeros. A compacted file has the
//! name of its segment and holds the same bytes, compressed in chunks. Positions, checksums and the chain of batches
//! are unchanged, and readers see no difference. `engine/README.md` has the layout.
//!
//! **Invariants**: a chunk that cannot be decompressed reads as [`FILLER`], which is neither a batch nor unwritten
//! space; no length in the file is trusted beyond the size of a chunk.
//!
//! **Not here**: how a segment is replaced by its compacted form ([`crate::history::compaction`]).

use super::format::{SEGMENT_MAGIC, has_plain_version, u32_at};
use super::segment::SEGMENT_BYTES_MAX;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;

/// Bytes of a segment in one chunk. A reader decompresses this much for one batch, and one flipped bit can destroy this
/// much.
pub(crate) const CHUNK: usize = 256 << 10;
/// Upper bound in bytes for a compressed chunk.
const PACKED_MAX: usize = 2 * CHUNK;
const FILLER: u8 = 0xff;

const VERSION: u32 = 2;
const CODEC: &[u8; 4] = b"zstd";
const HEADER_LEN: usize = 40;
/// Bytes of an entry in the index.
const ENTRY: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    /// Bytes of the segment.
    pub(crate) len: u32,
}

impl Header {
    pub(crate) fn encode(self) -> [u8; HEADER_LEN] {
        let mut bytes = [0; HEADER_LEN];
        bytes[..8].copy_from_slice(SEGMENT_MAGIC);
        bytes[8..12].copy_from_slice(&VERSION.to_be_bytes());
        bytes[12..16].copy_from_slice(CODEC);
        bytes[16..20].copy_from_slice(&self.len.to_be_bytes());
        let crc = crc32c::crc32c(&bytes[..36]);
        bytes[36..].copy_from_slice(&crc.to_be_bytes());
        bytes
    }

    fn parse(bytes: &[u8]) -> Option<Header> {
        let header = Header { len: u32_at(bytes.get(..HEADER_LEN)?, 16) };
        (header.encode() == bytes && u64::from(header.len) <= SEGMENT_BYTES_MAX).then_some(header)
    }

    /// Parses a header and corrects one flipped bit, which would otherwise make all chunks unreadable.
    fn parse_or_correct(bytes: [u8; HEADER_LEN]) -> Option<Header> {
        if let Some(header) = Header::parse(&bytes) {
            return Some(header);
        }

        // One flipped bit can give a compacted header the version of a plain one, but leaves its codec.
        if has_plain_version(&bytes) && &bytes[12..16] != CODEC {
            return None;
        }

        (0..8 * HEADER_LEN).find_map(|bit| {
            let mut corrected = bytes;
            corrected[bit / 8] ^= 1 << (bit % 8);
            Header::parse(&corrected)
        })
    }

    pub(crate) fn chunks(self) -> usize {
        (self.len as usize).div_ceil(CHUNK)
    }

    /// Bytes of the segment in this chunk.
    pub(crate) fn chunk_len(self, chunk: usize) -> usize {
        (self.len as usize - chunk * CHUNK).min(CHUNK)
    }

    /// The offset of the first chunk in the file, after the header and the index.
    pub(crate) fn first_chunk(self) -> u32 {
        (HEADER_LEN + (self.chunks() + 1) * ENTRY) as u32
    }

    fn unpack(self, chunk: usize, packed: &[u8]) -> Vec<u8> {
        let len = self.chunk_len(chunk);
        match zstd::bulk::decompress(packed, len) {
            Ok(bytes) if bytes.len() == len => bytes,
            _ => vec![FILLER; len],
        }
    }
}

/// The offset and the size of a chunk in the file, from its entry in the index and the next one.
fn extent(entries: &[u8]) -> (u64, usize) {
    let begin = u32_at(entries, 0);
    let end = u32_at(entries, ENTRY);
    (begin.into(), (end.saturating_sub(begin) as usize).min(PACKED_MAX))
}

/// The file of a segment, plain or compacted, for reads at any offset.
#[derive(Debug)]
pub(crate) struct SegmentFile {
    file: File,
    header: Option<Header>,
    /// The chunk that was read last, and its number.
    cached: Option<(usize, Vec<u8>)>,
}

impl SegmentFile {
    pub(crate) fn new(file: File) -> io::Result<SegmentFile> {
        let mut bytes = [0; HEADER_LEN];
        let header = if read_fully(&file, &mut bytes, 0)? { Header::parse_or_correct(bytes) } else { None };
        Ok(SegmentFile { file, header, cached: None })
    }

    pub(crate) fn open(path: &Path) -> io::Result<SegmentFile> {
        SegmentFile::new(File::open(path)?)
    }

    pub(crate) fn file(&self) -> &File {
        &self.file
    }

    pub(crate) fn is_compacted(&self) -> bool {
        self.header.is_some()
    }

    /// Bytes of the segment.
    pub(crate) fn len(&self) -> io::Result<u64> {
        match self.header {
            Some(header) => Ok(header.len.into()),
            None => Ok(self.file.metadata()?.len()),
        }
    }

    /// Fills `out` with the bytes of the segment from offset `at` on.
    pub(crate) fn read_exact_at(&mut self, mut out: &mut [u8], at: u32) -> io::Result<()> {
        let Some(header) = self.header else { return self.file.read_exact_at(out, at.into()) };

        let mut at = at as usize;
        while !out.is_empty() {
            if at >= header.len as usize {
                return Err(ErrorKind::UnexpectedEof.into());
            }
            let mut available = &self.chunk(header, at / CHUNK)?[at % CHUNK..];
            let len = available.read(out)?;
            out = &mut out[len..];
            at += len;
        }
        Ok(())
    }

    /// The frame of a chunk. Its end is taken from the frame if the next entry of the index is wrong, so that costs
    /// only one chunk.
    fn packed(&self, chunk: usize) -> io::Result<Vec<u8>> {
        let mut entries = [0; 2 * ENTRY];
        if !read_fully(&self.file, &mut entries, (HEADER_LEN + chunk * ENTRY) as u64)? {
            return Ok(Vec::new());
        }

        let (at, indexed) = extent(&entries);
        let rest = self.file.metadata()?.len().saturating_sub(at) as usize;
        for len in [indexed, PACKED_MAX] {
            let mut packed = vec![0; len.min(rest)];
            if read_fully(&self.file, &mut packed, at)?
                && let Ok(len) = zstd::zstd_safe::find_frame_compressed_size(&packed)
            {
                packed.truncate(len);
                return Ok(packed);
            }
        }
        Ok(Vec::new())
    }

    fn chunk(&mut self, header: Header, chunk: usize) -> io::Result<&[u8]> {
        let bytes = match self.cached.take() {
            Some((cached, bytes)) if cached == chunk => bytes,
            _ => header.unpack(chunk, &self.packed(chunk)?),
        };
        Ok(&self.cached.insert((chunk, bytes)).1)
    }
}

/// Returns false if the file ends before `out` is full.
fn read_fully(file: &File, out: &mut [u8], at: u64) -> io::Result<bool> {
    match file.read_exact_at(out, at) {
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(false),
        read => read.map(|()| true),
    }
}

/// Reads the bytes of a segment in order, from a file that is plain or compacted.
pub(crate) struct SegmentStream<R> {
    file: R,
    /// The header and the index of a compacted file.
    compacted: Option<(Header, Vec<u8>)>,
    next_chunk: usize,
    /// Bytes of the chunks that were read.
    packed_bytes: u64,
    ready: io::Cursor<Vec<u8>>,
}

impl<R: Read> SegmentStream<R> {
    /// `file` must be at its beginning.
    pub(crate) fn new(mut file: R) -> io::Result<SegmentStream<R>> {
        let mut ready = read_up_to(&mut file, HEADER_LEN)?;
        let mut compacted = None;
        if let Some(header) = Header::parse(&ready) {
            let index = read_up_to(&mut file, header.first_chunk() as usize - HEADER_LEN)?;
            compacted = Some((header, index));
            ready.clear();
        }
        Ok(SegmentStream { file, compacted, next_chunk: 0, packed_bytes: 0, ready: io::Cursor::new(ready) })
    }
}

impl<R: Read> Read for SegmentStream<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let len = self.ready.read(out)?;
        if len > 0 || out.is_empty() {
            return Ok(len);
        }
        let Some((header, index)) = &self.compacted else { return self.file.read(out) };

        let chunk = self.next_chunk;
        let Some(entries) = index.get(chunk * ENTRY..(chunk + 2) * ENTRY) else { return Ok(0) };
        let (at, len) = extent(entries);
        let mut packed = read_up_to(&mut self.file, len)?;
        // A corrupt index must show here, too, because reads at an offset depend on it.
        if at != u64::from(header.first_chunk()) + self.packed_bytes || packed.len() != len {
            packed.clear();
        }

        self.packed_bytes += len as u64;
        self.ready = io::Cursor::new(header.unpack(chunk, &packed));
        self.next_chunk = chunk + 1;
        self.ready.read(out)
    }
}

fn read_up_to(file: &mut impl Read, len: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(len);
    file.take(len as u64).read_to_end(&mut bytes)?;
    Ok(bytes)
}
