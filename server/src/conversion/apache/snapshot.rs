//! Reads and writes the snapshots of an Apache server.
//!
//! **Not here**: the frame of a snapshot file ([`corral_proto::snapshot_file`]), the log that completes a snapshot
//! ([`super::log`]).

use super::PROGRESS_INTERVAL;
use super::directory::Directory;
use crate::progress::ProgressTimer;
use corral_engine::disk::files::Files;
use corral_engine::disk::replace_file::sync_dir;
use corral_engine::{StorageError, Tree};
use corral_machine::streaming::{SnapshotDecoder, SnapshotEncoder};
use corral_proto::jute::Decoder;
use corral_proto::peer::snapshot::SnapshotRecord;
use corral_proto::snapshot_file::{DIGEST_VERSION, FileSum, HEADER, SEAL};
use corral_proto::{Jute, TreeDigest, Zxid};
use std::fs::File;
use std::io::{self, BufReader, Read, Seek};
use std::path::{Path, PathBuf};

/// Upper bound for one node, in bytes. Memory is used only for bytes that the file has.
const NODE_BYTES_MAX: usize = 1 << 30;
/// Snappy needs at least three bytes for a copy of 64, so a block that claims to expand more than this is corrupt.
const SNAPPY_RATIO_MAX: usize = 22;
/// Bytes that are read or written at once.
const CHUNK: usize = 1 << 20;
/// Marks a snapshot that has everything its server had. It stands where Apache's servers write a number that nobody
/// reads, and the epoch that the server had promised stands behind it. Each start of Apache's server replaces the
/// snapshot, except that of a follower, which promises a later epoch. So what is written after the mark cannot go
/// unnoticed.
const COMPLETE: &[u8; 4] = b"CRRL";

#[derive(Debug)]
pub struct Image {
    pub tree: Tree,
    /// The last transaction before the snapshot was finished, and the digest of the server's tree after it.
    pub digest: Option<(Zxid, TreeDigest)>,
}

/// Reads the snapshot that is named after transaction `start`. The log must complete the tree.
pub fn read(path: &Path, start: Zxid) -> Result<Image, StorageError> {
    parse(path, start, |_| start)
}

/// Reads a snapshot that no log completes, with everything in it. The tree is as of the newest transaction that the
/// file, its name (`named`) or any of its nodes has. It is zero if there is none.
pub fn read_alone(path: &Path, named: Option<Zxid>) -> Result<Image, StorageError> {
    const ALL: Zxid = Zxid(i64::MAX);
    let image = parse(path, ALL, |digest| named.max(digest).unwrap_or_default())?;
    let newest = image.tree.newest_write();
    if newest > image.tree.last_applied() {
        return parse(path, ALL, |_| newest);
    }
    Ok(image)
}

/// Returns true if [`write()`] made the newest snapshot of this directory, and ZooKeeper has not written there since.
/// The snapshot then has everything and needs no log.
pub fn is_exported(dir: &Directory) -> Result<bool, StorageError> {
    if !dir.logs.is_empty() {
        return Ok(false);
    }
    let Some((_, path)) = dir.snapshots.first() else { return Ok(false) };

    let mut header = Vec::new();
    let read = File::open(path).and_then(|file| file.take(HEADER.len() as u64).read_to_end(&mut header));
    read.map_err(StorageError::io("read", path))?;
    let epoch = header.strip_prefix(&HEADER[..8]).and_then(|number| number.strip_prefix(COMPLETE));
    Ok(epoch == Some(&dir.epochs.accepted.unwrap_or_default().to_be_bytes()))
}

/// Reads a snapshot without the nodes that were created after `start`. `last` gets the transaction of the digest, and
/// returns that of the tree.
fn parse(path: &Path, start: Zxid, last: impl Fn(Option<Zxid>) -> Zxid) -> Result<Image, StorageError> {
    let opened = File::open(path).map_err(StorageError::io("open the snapshot", path))?;
    let file = BufReader::with_capacity(CHUNK, &opened);
    let mut timer = ProgressTimer::start(PROGRESS_INTERVAL);
    let reader: Box<dyn Read + '_> = match path.extension().and_then(|extension| extension.to_str()) {
        Some("gz") => Box::new(flate2::bufread::MultiGzDecoder::new(file)),
        Some("snappy") => Box::new(Snappy { file, is_begun: false, block: Vec::new(), at: 0 }),
        _ => Box::new(file),
    };
    let mut source = Source { reader, bytes: Vec::new(), at: 0, offset: 0, sum: FileSum::default() };

    let report_progress = || {
        if timer.is_due() {
            let progress = timer.describe((&opened).stream_position()?, opened.metadata()?.len());
            tracing::info!("reading {}: {progress}", path.display());
        }
        Ok(())
    };
    let parsed = source.read_nodes(start, report_progress).and_then(|nodes| {
        let digest = source.read_digest()?;
        let last = last(digest.map(|(zxid, _)| zxid));
        Ok(Image { tree: nodes.finish_at(last), digest })
    });

    parsed.map_err(|error| match error.kind() {
        // A decompressor reports corruption with one of these kinds.
        io::ErrorKind::InvalidData | io::ErrorKind::InvalidInput | io::ErrorKind::UnexpectedEof => {
            StorageError::Corrupt { file: path.to_owned(), offset: source.offset, why: error.to_string() }
        }
        _ => StorageError::io("read the snapshot", path)(error),
    })
}

fn invalid(why: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.to_string())
}

/// The uncompressed bytes of a snapshot, with their checksum.
struct Source<'a> {
    reader: Box<dyn Read + 'a>,
    bytes: Vec<u8>,
    /// Number of used bytes in `bytes`.
    at: usize,
    /// Number of used bytes so far.
    offset: u64,
    sum: FileSum,
}

impl Source<'_> {
    /// Reads the header, the nodes and their checksum. `on_chunk` is called whenever more nodes have been buffered.
    fn read_nodes(&mut self, start: Zxid, mut on_chunk: impl FnMut() -> io::Result<()>) -> io::Result<SnapshotDecoder> {
        if self.take(HEADER.len())?.is_none_or(|header| header[..8] != HEADER[..8]) {
            return Err(invalid("the file has no valid snapshot header"));
        }

        let mut nodes = SnapshotDecoder::new(start, NODE_BYTES_MAX, 0);
        loop {
            let used = nodes.take_nodes(&self.bytes[self.at..]).map_err(invalid)?;
            self.advance(used);
            if nodes.has_all_nodes() {
                break;
            }
            if !self.fill()? {
                return Err(invalid("the file ends before its last node"));
            }
            on_chunk()?;
        }

        if !self.seal()? {
            return Err(invalid("the file ends before its checksum"));
        }
        Ok(nodes)
    }

    /// Reads the digest that may follow the nodes, with its transaction.
    fn read_digest(&mut self) -> io::Result<Option<(Zxid, TreeDigest)>> {
        let Some(bytes) = self.take(12)? else { return Ok(None) };
        let mut decoder = Decoder::new(bytes);
        let zxid = Zxid(decoder.long().map_err(invalid)?);
        if decoder.int() != Ok(DIGEST_VERSION) {
            return Ok(None);
        }

        let Some(bytes) = self.take(8)? else { return Ok(None) };
        let digest = TreeDigest(Decoder::new(bytes).long().map_err(invalid)? as u64);
        self.seal()?;
        Ok(Some((zxid, digest)))
    }

    /// Reads more bytes. Returns false at the end.
    fn fill(&mut self) -> io::Result<bool> {
        self.bytes.drain(..std::mem::take(&mut self.at));

        // The format has no checksum before its end, so a corrupt length makes a node seem as long as the file. But
        // the node may be intact, so this error must not make the import fall back to an older snapshot.
        if self.bytes.try_reserve(CHUNK).is_err() {
            let why =
                "a node does not fit into the memory; raise the memory limit, or move the file away if it is corrupt";
            return Err(io::Error::new(io::ErrorKind::OutOfMemory, why));
        }
        Ok(self.reader.by_ref().take(CHUNK as u64).read_to_end(&mut self.bytes)? > 0)
    }

    fn advance(&mut self, len: usize) {
        self.sum.add(&self.bytes[self.at..self.at + len]);
        self.at += len;
        self.offset += len as u64;
    }

    /// The next `len` bytes, or `None` if the file ends before.
    fn take(&mut self, len: usize) -> io::Result<Option<&[u8]>> {
        while self.bytes.len() - self.at < len {
            if !self.fill()? {
                return Ok(None);
            }
        }
        self.advance(len);
        Ok(Some(&self.bytes[self.at - len..self.at]))
    }

    /// Checks a seal. Returns false if the file ends before it.
    fn seal(&mut self) -> io::Result<bool> {
        let expected = self.sum.seal();
        match self.take(SEAL)? {
            Some(found) if found != expected => Err(invalid("the checksum is wrong")),
            found => Ok(found.is_some()),
        }
    }
}

/// The stream format of snappy-java: a header of 16 bytes, then blocks, each after its length.
struct Snappy<R> {
    file: R,
    is_begun: bool,
    block: Vec<u8>,
    at: usize,
}

impl<R: Read> Read for Snappy<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if !self.is_begun {
            self.is_begun = true;
            let mut header = [0; 16];
            self.file.read_exact(&mut header)?;
            if !header.starts_with(b"\x82SNAPPY\0") {
                return Err(invalid("the file has no valid Snappy header"));
            }
        }

        while self.at == self.block.len() {
            let mut head = Vec::new();
            self.file.by_ref().take(4).read_to_end(&mut head)?;
            if head.is_empty() {
                return Ok(0);
            }
            let len = Decoder::new(&head).int().map_err(invalid)?;
            let len = u64::try_from(len).map_err(invalid)?;

            let mut packed = Vec::new();
            self.file.by_ref().take(len).read_to_end(&mut packed)?;
            if snap::raw::decompress_len(&packed).map_err(invalid)?
                > NODE_BYTES_MAX.min(SNAPPY_RATIO_MAX * packed.len())
            {
                return Err(invalid("a block has an invalid size"));
            }
            self.block = snap::raw::Decoder::new().decompress_vec(&packed).map_err(invalid)?;
            self.at = 0;
        }

        let len = (&self.block[self.at..]).read(out)?;
        self.at += len;
        Ok(len)
    }
}

/// Writes `tree` as a snapshot into `dir` and makes it durable. If it is everything that its server has, `complete_in`
/// is the epoch that the server has promised. Returns its path.
pub fn write(files: &dyn Files, dir: &Path, tree: &Tree, complete_in: Option<u32>) -> Result<PathBuf, StorageError> {
    let path = dir.join(format!("snapshot.{:x}", tree.last_applied().0));
    let io = StorageError::io("write the snapshot", &path);
    let file = files.create(&path, false).map_err(io)?;

    let mut written = 0;
    let mut timer = ProgressTimer::start(PROGRESS_INTERVAL);
    let mut put = |out: &mut Vec<u8>| {
        files.write(&file, out, written).map_err(io)?;
        written += out.len() as u64;
        if timer.is_due() {
            tracing::info!("writing {}: {}", path.display(), timer.describe(written, tree.snapshot_bytes()));
        }
        out.clear();
        Ok::<_, StorageError>(())
    };

    let mut out = complete_in.map_or(HEADER.to_vec(), |epoch| [&HEADER[..8], COMPLETE, &epoch.to_be_bytes()].concat());
    let mut sum = FileSum::default();
    let mut nodes = SnapshotEncoder::new(tree, tree.last_applied(), &mut out);
    while nodes.step(tree, usize::MAX, CHUNK, &mut out) {
        sum.add(&out);
        put(&mut out)?;
    }

    // Only a stream to a learner ends with a signature.
    out.truncate(out.len() - SnapshotRecord::Signature.encoded_len());
    sum.add(&out);
    // What may follow depends on `digest.enabled` and `serializeLastProcessedZxid.enabled`, which are often Java
    // properties that cannot be seen from here. Every release reads a file that ends here, with any settings.
    out.extend(sum.seal());
    put(&mut out)?;

    files.sync(&file).map_err(io)?;
    sync_dir(files, dir)?;
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snappy_block_that_claims_more_than_it_can_hold_is_not_allocated() {
        let stream = |block: &[u8]| [b"\x82SNAPPY\0", &[0; 8][..], &(block.len() as u32).to_be_bytes(), block].concat();
        let read = |file: &[u8]| {
            let mut snappy = Snappy { file, is_begun: false, block: Vec::new(), at: 0 };
            io::copy(&mut snappy, &mut io::sink()).map_err(|error| error.to_string())
        };

        let most_compressible = snap::raw::Encoder::new().compress_vec(&vec![0; CHUNK]).unwrap();
        assert_eq!(read(&stream(&most_compressible)), Ok(CHUNK as u64));

        let claims_512_mib = [0x80, 0x80, 0x80, 0x80, 0x02, 0, 0];
        assert_eq!(read(&stream(&claims_512_mib)), Err("a block has an invalid size".to_owned()));
    }
}
