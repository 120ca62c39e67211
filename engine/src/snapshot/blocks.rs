//! Reads the blocks of a snapshot file, and checks and decompresses them on several threads.
//!
//! One thread reads the file in order. Each header has the checksum that the next block continues, so workers can check
//! the blocks independently. The caller gets them in order, and so the first error in the file.
//!
//! **Invariants**: no unverified number sizes an allocation above [`REUSED_BYTES_MAX`]. A larger block is allocated
//! only after its checksum was verified, and its uncompressed size only as far as the data confirms it. At most
//! [`BLOCKS_IN_FLIGHT`] blocks are in memory, and no further one is read while they exceed [`BYTES_IN_FLIGHT`].
//!
//! **Not here**: the records in a block ([`super::reader`]).

use super::coverage::Probe;
use super::format::{BLOCK_BYTES, BlockHeader, Compression, Header, Kind};
use super::workers::{Pending, Workers};
use crate::error::StorageError;
use crossbeam::channel::{Receiver, Sender, unbounded};
use lz4_flex::block::DecompressError;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;
use std::thread::Builder;
use zstd::zstd_safe::{self, zstd_sys::ZSTD_ErrorCode};

/// Three workers keep up with the one thread that inserts small nodes. The fourth is for larger values.
pub(super) const WORKERS: usize = 4;
pub(super) const BLOCKS_IN_FLIGHT: usize = 2 * WORKERS;
/// Compressed and uncompressed bytes together.
const BYTES_IN_FLIGHT: u64 = 32 << 20;
/// The buffers of a larger block are not reused.
pub(super) const REUSED_BYTES_MAX: usize = 4 * BLOCK_BYTES;
/// The buffer for a larger payload is this many times as large as the compressed data, or as a buffer that it has
/// overflowed.
const GROWTH: usize = 8;
/// Bytes that are read at once to verify a checksum.
const CHUNK_BYTES: usize = 128 << 10;

const TRUNCATED: &str = "the file ends before its footer";
const WRONG_CHECKSUM: &str = "the checksum of a block is wrong";
const WRONG_SIZE: &str = "the size of a block does not match its header";

pub(super) struct Block {
    pub(super) begins: u64,
    pub(super) header: BlockHeader,
    /// Uncompressed, once the block is checked.
    pub(super) payload: Vec<u8>,
    pub(super) stored: Vec<u8>,
    pub(super) prev_crc: u32,
    /// Its checksum was verified while it was read, and its payload was not kept.
    is_skipped: bool,
}

impl Block {
    pub(super) fn new() -> Block {
        let header = BlockHeader { kind: Kind::Sessions, stored_len: 0, raw_len: 0, count: 0, crc: 0 };
        Block { begins: 0, header, payload: Vec::new(), stored: Vec::new(), prev_crc: 0, is_skipped: false }
    }

    pub(super) fn ends(&self) -> u64 {
        self.begins + BlockHeader::LEN as u64 + u64::from(self.header.stored_len)
    }

    pub(super) fn bytes(&self) -> u64 {
        u64::from(self.header.stored_len) + u64::from(self.header.raw_len)
    }

    /// Verifies the checksum, and decompresses the payload.
    pub(super) fn unpack(&mut self, compression: Compression) -> Result<(), String> {
        if self.header.checksum(&self.stored, self.prev_crc) != self.header.crc {
            return Err(WRONG_CHECKSUM.to_owned());
        }

        let len = self.header.raw_len as usize;
        let actual = match compression {
            Compression::None => {
                std::mem::swap(&mut self.stored, &mut self.payload);
                self.payload.len()
            }
            Compression::Zstd => self.decompress_with(decompress_zstd)?,
            Compression::Lz4 => self.decompress_with(decompress_lz4)?,
        };
        if actual == len { Ok(()) } else { Err(WRONG_SIZE.to_owned()) }
    }

    /// Returns the size of the payload. The buffer approaches the size in the header only as the data overflows it.
    fn decompress_with(&mut self, codec: Codec) -> Result<usize, String> {
        let claimed = self.header.raw_len as usize;
        let mut len = claimed.min(REUSED_BYTES_MAX.max(GROWTH * self.stored.len()));
        loop {
            match codec(&self.stored, resized(&mut self.payload, len))? {
                Some(actual) => return Ok(actual),
                None if len == claimed => return Err(WRONG_SIZE.to_owned()),
                None => len = claimed.min(GROWTH * len),
            }
        }
    }
}

/// Decompresses into a buffer. Returns the size of the result, or `None` if the buffer is too small.
type Codec = fn(&[u8], &mut [u8]) -> Result<Option<usize>, String>;

fn decompress_zstd(stored: &[u8], into: &mut [u8]) -> Result<Option<usize>, String> {
    // zstd returns its error codes negated.
    const TOO_SMALL: usize = (ZSTD_ErrorCode::ZSTD_error_dstSize_tooSmall as usize).wrapping_neg();

    match zstd_safe::decompress(into, stored) {
        Ok(len) => Ok(Some(len)),
        // zstd also blames the buffer for a corrupt length within its stream.
        Err(TOO_SMALL) if zstd_overflows(stored, into.len()) => Ok(None),
        Err(TOO_SMALL) => Err(WRONG_SIZE.to_owned()),
        Err(code) => Err(zstd_safe::get_error_name(code).to_owned()),
    }
}

/// Returns true if `stored` really decompresses to more than `len` bytes.
fn zstd_overflows(stored: &[u8], len: usize) -> bool {
    let Ok(decoder) = zstd::Decoder::with_buffer(stored) else { return false };
    let wanted = len as u64 + 1;
    io::copy(&mut decoder.take(wanted), &mut io::sink()).is_ok_and(|produced| produced == wanted)
}

fn decompress_lz4(stored: &[u8], into: &mut [u8]) -> Result<Option<usize>, String> {
    match lz4_flex::block::decompress_into(stored, into) {
        Ok(len) => Ok(Some(len)),
        Err(DecompressError::OutputTooSmall { .. }) => Ok(None),
        Err(why) => Err(why.to_string()),
    }
}

/// A large buffer is a new allocation, which takes no memory until it is written.
fn resized(buffer: &mut Vec<u8>, len: usize) -> &mut [u8] {
    if len > REUSED_BYTES_MAX {
        drop(std::mem::take(buffer));
        *buffer = vec![0; len];
    }
    buffer.resize(len, 0);
    buffer
}

/// A snapshot file whose header has been read.
#[derive(Clone, Copy)]
pub(super) struct SnapshotFile<'a> {
    pub(super) path: &'a Path,
    pub(super) size: u64,
    pub(super) header: Header,
}

impl SnapshotFile<'_> {
    fn check(&self, block: &mut Block) -> Result<(), StorageError> {
        if !block.is_skipped {
            block.unpack(self.header.compression).map_err(|why| corrupt(self.path, block.begins, why))?;
        }

        if block.header.kind == Kind::Footer && block.ends() != self.size {
            return Err(corrupt(self.path, block.ends(), "unexpected data follows the footer"));
        }
        Ok(())
    }
}

pub(super) fn corrupt(path: &Path, offset: u64, why: impl ToString) -> StorageError {
    StorageError::Corrupt { file: path.to_owned(), offset, why: why.to_string() }
}

fn read_part(
    reader: &mut impl Read,
    path: &Path,
    size: u64,
    at: u64,
    len: usize,
    into: &mut Vec<u8>,
) -> Result<(), StorageError> {
    if size - at < len as u64 {
        return Err(corrupt(path, at, TRUNCATED));
    }
    reader.read_exact(resized(into, len)).map_err(StorageError::io("read the snapshot", path))
}

/// A block with what a worker has prepared from it.
type Slot<T> = (Block, T);
type Outcome<T> = Result<Slot<T>, StorageError>;

/// The blocks that are yet to be read.
pub(super) struct Blocks<'a, R> {
    pub(super) file: SnapshotFile<'a>,
    reader: R,
    /// The file that `reader` reads, unless it is a stream.
    seekable: Option<&'a File>,
    at: u64,
    crc: u32,
}

impl<'a> Blocks<'a, &'a File> {
    /// Reads the header of a snapshot of `size` bytes.
    pub(super) fn of_file(path: &'a Path, size: u64, file: &'a File) -> Result<Blocks<'a, &'a File>, StorageError> {
        Ok(Blocks { seekable: Some(file), ..Blocks::of_stream(path, size, file)? })
    }
}

impl<'a, R: Read> Blocks<'a, R> {
    /// Like [`Blocks::of_file`], but large blocks have no payload, because a stream cannot be read twice. `path` is
    /// only for errors.
    pub(super) fn of_stream(path: &'a Path, size: u64, mut reader: R) -> Result<Blocks<'a, R>, StorageError> {
        let mut bytes = Vec::new();
        read_part(&mut reader, path, size, 0, Header::LEN, &mut bytes)?;
        if let Some(version) = Header::other_version(&bytes) {
            return Err(StorageError::Newer { file: path.to_owned(), version });
        }

        let (header, crc) = Header::decode(&bytes).map_err(|why| corrupt(path, 0, why))?;
        Ok(Blocks { file: SnapshotFile { path, size, header }, reader, seekable: None, at: Header::LEN as u64, crc })
    }

    fn read(&mut self, block: &mut Block) -> Result<(), StorageError> {
        let SnapshotFile { path, size, .. } = self.file;
        let mut bytes = Vec::new();
        read_part(&mut self.reader, path, size, self.at, BlockHeader::LEN, &mut bytes)?;
        let bytes = bytes.first_chunk().expect("the requested length was read");
        block.header = BlockHeader::parse(bytes).map_err(|why| corrupt(path, self.at, why))?;
        block.begins = self.at;
        block.prev_crc = std::mem::replace(&mut self.crc, block.header.crc);

        let payload_at = self.at + BlockHeader::LEN as u64;
        self.at = block.ends();
        let len = block.header.stored_len as usize;
        block.is_skipped = false;
        if len > REUSED_BYTES_MAX {
            self.verify_in_chunks(block, payload_at)?;
            let Some(mut file) = self.seekable else {
                block.is_skipped = true;
                return Ok(());
            };
            file.seek(SeekFrom::Start(payload_at)).map_err(StorageError::io("read the snapshot", path))?;
        }
        read_part(&mut self.reader, path, size, payload_at, len, &mut block.stored)
    }

    /// Reads past the payload of `block`, and verifies its checksum, and with it its length.
    fn verify_in_chunks(&mut self, block: &mut Block, payload_at: u64) -> Result<(), StorageError> {
        let SnapshotFile { path, size, .. } = self.file;
        if block.ends() > size {
            return Err(corrupt(path, payload_at, TRUNCATED));
        }

        let mut crc = block.header.checksum(&[], block.prev_crc);
        for at in (payload_at..block.ends()).step_by(CHUNK_BYTES) {
            let len = CHUNK_BYTES.min((block.ends() - at) as usize);
            read_part(&mut self.reader, path, size, at, len, &mut block.stored)?;
            crc = crc32c::crc32c_append(crc, &block.stored);
        }
        if crc == block.header.crc { Ok(()) } else { Err(corrupt(path, block.begins, WRONG_CHECKSUM)) }
    }

    /// Passes each checked block to `each`, up to the footer. Everything happens on this thread.
    pub(super) fn check_each(
        mut self,
        mut each: impl FnMut(&Block) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let mut block = Block::new();
        while block.header.kind != Kind::Footer {
            self.read(&mut block)?;
            self.file.check(&mut block)?;
            each(&block)?;
        }
        Ok(())
    }

    /// Like [`Blocks::check_each`], but workers check the blocks and `prepare` them. A `T` is reused for later blocks.
    /// A file of less than `threaded_bytes_min` is read without threads.
    pub(super) fn prepare_each<T: Default + Send + 'static>(
        self,
        threaded_bytes_min: u64,
        prepare: impl Fn(&Block, &mut T) + Clone + Send + 'static,
        mut each: impl FnMut(&Block, &T) -> Result<(), StorageError>,
    ) -> Result<(), StorageError>
    where
        R: Send,
    {
        let file = self.file;
        if file.size < threaded_bytes_min {
            let mut prepared = T::default();
            return self.check_each(|block| {
                prepare(block, &mut prepared);
                each(block, &prepared)
            });
        }

        Probe::SnapshotReadInParallel.hit();
        let no_thread = StorageError::io("start the reader thread for", file.path);
        let SnapshotFile { size, header, .. } = file;
        let path = file.path.to_owned();
        let work = move |(): &mut (), (mut block, mut prepared): Slot<T>| {
            SnapshotFile { path: &path, size, header }.check(&mut block)?;
            prepare(&block, &mut prepared);
            Ok((block, prepared))
        };
        let workers = Workers::start("load", WORKERS, work).map_err(no_thread)?;

        std::thread::scope(|scope| {
            let (announce, in_order) = unbounded();
            let (give_back, used) = unbounded();
            let read = move || self.dispatch_all(&workers, &announce, &used);
            Builder::new().name("replay".to_owned()).spawn_scoped(scope, read).map_err(no_thread)?;

            for outcome in in_order {
                let (block, prepared) = outcome?.wait()?;
                each(&block, &prepared)?;
                let _ = give_back.send((block, prepared));
            }
            Ok(())
        })
    }

    /// Hands the blocks to the workers, up to the footer or an error. Returns `None` if the caller has given up.
    fn dispatch_all<T: Default + Send + 'static>(
        mut self,
        workers: &Workers<Slot<T>, Outcome<T>>,
        in_order: &Sender<Result<Pending<Outcome<T>>, StorageError>>,
        used: &Receiver<Slot<T>>,
    ) -> Option<()> {
        let mut blocks = 0;
        let mut bytes = 0;
        loop {
            let mut free = None;
            while blocks >= BLOCKS_IN_FLIGHT || bytes > BYTES_IN_FLIGHT {
                let (block, prepared) = used.recv().ok()?;
                blocks -= 1;
                bytes -= block.bytes();
                free = (block.payload.len() <= REUSED_BYTES_MAX).then_some((block, prepared));
            }

            let (mut block, prepared) = free.unwrap_or_else(|| (Block::new(), T::default()));
            if let Err(error) = self.read(&mut block) {
                return in_order.send(Err(error)).ok();
            }

            blocks += 1;
            bytes += block.bytes();
            let is_last = block.header.kind == Kind::Footer;
            in_order.send(Ok(workers.submit((block, prepared)))).ok()?;
            if is_last {
                return Some(());
            }
        }
    }
}
