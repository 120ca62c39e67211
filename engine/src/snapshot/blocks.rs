//! Reads the blocks of a snapshot file, and checks and decompresses them on several threads.
//!
//! One thread reads the file in order. Each header has the checksum that the next block continues, so workers can check
//! the blocks independently. The caller gets them in order, and so the first error in the file.
//!
//! **Invariants**: a length is compared with the rest of the file before memory is allocated for it. At most
//! [`BLOCKS_IN_FLIGHT`] blocks are in memory, and no further one is read while they exceed [`BYTES_IN_FLIGHT`].
//!
//! **Not here**: the records in a block ([`super::reader`]).

use super::format::{BLOCK_BYTES, BlockHeader, Compression, Footer, Header, Kind};
use crate::error::StorageError;
use crossbeam::channel::{Receiver, Sender, bounded, unbounded};
use std::fs::File;
use std::io::Read;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::thread::Builder;

/// Three workers keep up with the one thread that inserts small nodes. The fourth is for larger values.
const WORKERS: usize = 4;
const BLOCKS_IN_FLIGHT: usize = 2 * WORKERS;
/// Compressed and uncompressed bytes together.
const BYTES_IN_FLIGHT: u64 = 32 << 20;
/// A smaller file is read without threads.
const THREADED_BYTES_MIN: u64 = 256 << 10;
/// The buffers of a larger block are not reused.
pub(super) const REUSED_BYTES_MAX: usize = 4 * BLOCK_BYTES;

/// A block, and its buffers.
pub(super) struct Block {
    pub(super) begins: u64,
    pub(super) header: BlockHeader,
    /// Uncompressed, once the block is checked.
    pub(super) payload: Vec<u8>,
    stored: Vec<u8>,
    prev_crc: u32,
}

impl Block {
    fn new() -> Block {
        let header = BlockHeader { kind: Kind::Sessions, stored_len: 0, raw_len: 0, count: 0, crc: 0 };
        Block { begins: 0, header, payload: Vec::new(), stored: Vec::new(), prev_crc: 0 }
    }

    pub(super) fn ends(&self) -> u64 {
        self.begins + BlockHeader::LEN as u64 + u64::from(self.header.stored_len)
    }

    fn bytes(&self) -> u64 {
        u64::from(self.header.stored_len) + u64::from(self.header.raw_len)
    }

    fn decompress(&mut self, compression: Compression) -> Result<(), String> {
        let len = self.header.raw_len as usize;
        let actual = match compression {
            Compression::None => {
                std::mem::swap(&mut self.stored, &mut self.payload);
                self.payload.len()
            }
            Compression::Zstd => zstd::bulk::decompress_to_buffer(&self.stored, resized(&mut self.payload, len))
                .map_err(|why| why.to_string())?,
            Compression::Lz4 => lz4_flex::block::decompress_into(&self.stored, resized(&mut self.payload, len))
                .map_err(|why| why.to_string())?,
        };
        if actual == len { Ok(()) } else { Err("the size of a block does not match its header".to_owned()) }
    }
}

/// A large buffer is a new allocation, which takes no memory until it is written.
fn resized(buffer: &mut Vec<u8>, len: usize) -> &mut [u8] {
    if len > REUSED_BYTES_MAX {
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
        if block.header.checksum(&block.stored, block.prev_crc) != block.header.crc {
            return Err(corrupt(self.path, block.begins, "the checksum of a block is wrong"));
        }
        block.decompress(self.header.compression).map_err(|why| corrupt(self.path, block.begins, why))?;

        if block.header.kind == Kind::Footer && block.ends() != self.size {
            return Err(corrupt(self.path, block.ends(), "unexpected data follows the footer"));
        }
        Ok(())
    }

    /// What looks like the footer at the end of `file`. Its checksum cannot be verified without the block before it.
    pub(super) fn unchecked_footer(&self, file: &File) -> Option<Footer> {
        let mut tail = [0; 128];
        file.read_exact_at(&mut tail, self.size.checked_sub(128)?).ok()?;

        (0..tail.len()).find_map(|at| {
            let (header, stored) = tail[at..].split_first_chunk()?;
            let header = BlockHeader::parse(header).ok()?;
            if header.kind != Kind::Footer || header.raw_len as usize > tail.len() {
                return None;
            }

            let mut block = Block { header, stored: stored.to_vec(), ..Block::new() };
            block.decompress(self.header.compression).ok()?;
            Footer::parse(&block.payload).ok()
        })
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
        return Err(corrupt(path, at, "the file ends before its footer"));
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
    at: u64,
    crc: u32,
}

impl<'a, R: Read> Blocks<'a, R> {
    /// Reads the header of a snapshot of `size` bytes. `path` is only for errors.
    pub(super) fn open(path: &'a Path, size: u64, mut reader: R) -> Result<Blocks<'a, R>, StorageError> {
        let mut bytes = Vec::new();
        read_part(&mut reader, path, size, 0, Header::LEN, &mut bytes)?;
        if let Some(version) = Header::other_version(&bytes) {
            return Err(StorageError::Newer { file: path.to_owned(), version });
        }

        let (header, crc) = Header::decode(&bytes).map_err(|why| corrupt(path, 0, why))?;
        Ok(Blocks { file: SnapshotFile { path, size, header }, reader, at: Header::LEN as u64, crc })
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
        read_part(&mut self.reader, path, size, payload_at, block.header.stored_len as usize, &mut block.stored)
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
    pub(super) fn prepare_each<T: Default + Send>(
        self,
        prepare: impl Fn(&Block, &mut T) + Sync,
        mut each: impl FnMut(&Block, &T) -> Result<(), StorageError>,
    ) -> Result<(), StorageError>
    where
        R: Send,
    {
        let file = self.file;
        if file.size < THREADED_BYTES_MIN {
            let mut prepared = T::default();
            return self.check_each(|block| {
                prepare(block, &mut prepared);
                each(block, &prepared)
            });
        }

        let no_thread = StorageError::io("start the reader thread for", file.path);
        let prepare = &prepare;
        std::thread::scope(|scope| {
            let (dispatch, jobs) = unbounded::<(Slot<T>, Sender<Outcome<T>>)>();
            for (number, jobs) in vec![jobs; WORKERS].into_iter().enumerate() {
                let work = move || {
                    for ((mut block, mut prepared), done) in jobs {
                        let checked = file.check(&mut block).map(|()| prepare(&block, &mut prepared));
                        let _ = done.send(checked.map(|()| (block, prepared)));
                    }
                };
                Builder::new().name(format!("load-{number}")).spawn_scoped(scope, work).map_err(no_thread)?;
            }

            let (announce, in_order) = unbounded();
            let (give_back, used) = unbounded();
            let read = move || self.dispatch_all(&dispatch, &announce, &used);
            Builder::new().name("replay".to_owned()).spawn_scoped(scope, read).map_err(no_thread)?;

            for outcome in in_order {
                let (block, prepared) = outcome.recv().expect("each block has an outcome")?;
                each(&block, &prepared)?;
                let _ = give_back.send((block, prepared));
            }
            Ok(())
        })
    }

    /// Hands the blocks to the workers, up to the footer or an error. Returns `None` if the caller has given up.
    fn dispatch_all<T: Default>(
        mut self,
        workers: &Sender<(Slot<T>, Sender<Outcome<T>>)>,
        in_order: &Sender<Receiver<Outcome<T>>>,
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
            let (done, outcome) = bounded(1);
            in_order.send(outcome).ok()?;
            if let Err(error) = self.read(&mut block) {
                return done.send(Err(error)).ok();
            }

            blocks += 1;
            bytes += block.bytes();
            let is_last = block.header.kind == Kind::Footer;
            workers.send(((block, prepared), done)).ok()?;
            if is_last {
                return Some(());
            }
        }
    }
}
