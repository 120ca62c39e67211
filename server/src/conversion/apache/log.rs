//! Reads and writes the transaction logs of an Apache server.
//!
//! A file has a header, then records, then zero padding. Each record has a checksum, a length, the transaction, and the
//! byte `B`. Apache's own reader treats some kinds of corruption as the end of the file and drops what follows. Here an
//! invalid record is the end only if no valid record follows it, in which case it is a torn write.
//!
//! The files do not refer to each other, so a missing file shows only as a gap between zxids.

use super::{PROGRESS_INTERVAL, failure};
use crate::conversion::error::ConversionError;
use crate::progress::ProgressTimer;
use corral_engine::StorageError;
use corral_engine::disk::files::RealFiles;
use corral_engine::disk::replace_file::sync_dir;
use corral_proto::{Jute, TreeDigest, Txn, TxnEntry, Zxid};
use simd_adler32::{Adler32, adler32};
use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

/// Size of the header of a file, in bytes.
const HEADER: u64 = 16;
const MAGIC: &[u8; 4] = b"ZKLG";
/// Checksum and length of a record, in bytes.
const HEAD: usize = 12;
/// The last byte of a record.
const END: u8 = b'B';
/// Bytes that are read at once. A longer record is allocated only after its checksum was verified.
const CHUNK: usize = 1 << 20;

/// How far a history has been read.
#[derive(Clone, Copy, Debug)]
pub struct Progress {
    /// The last transaction.
    pub last: Zxid,
    /// The digest of the server's tree after it, if the files have it.
    pub digest: Option<TreeDigest>,
    /// The first transactions between which others are missing.
    pub gap: Option<(Zxid, Zxid)>,
}

/// Passes the transactions after `progress.last` to `each`, in order. `logs` are all logs of the server, oldest
/// first. Reports writes that a crash has cut off to `warn`.
pub fn replay(
    logs: &[(Zxid, PathBuf)],
    progress: &mut Progress,
    warn: &mut dyn FnMut(&str),
    mut each: impl FnMut(&TxnEntry<'_>) -> Result<(), ConversionError>,
) -> Result<(), ConversionError> {
    let logs = needed_after(logs, progress.last);
    let total = written_bytes(logs);
    let mut done = 0;
    let mut timer = ProgressTimer::start(PROGRESS_INTERVAL);

    for (_, path) in logs {
        let mut log = LogFile::open(path)?;
        let mut bytes = Vec::new();
        while log.next(&mut bytes, warn).map_err(failure)? {
            let entry = TxnEntry::decode(&bytes).map_err(|error| {
                let why = format!("the transaction before this offset cannot be read: {error}");
                failure(StorageError::Corrupt { file: path.clone(), offset: log.at, why })
            })?;

            let zxid = entry.header.zxid;
            // After some crashes, Apache's servers log a transaction again.
            if zxid <= progress.last {
                continue;
            }
            if !follows(progress.last, zxid) {
                progress.gap.get_or_insert((progress.last, zxid));
            }
            progress.last = zxid;
            // A refused write changes nothing and has no digest.
            if !matches!(entry.txn, Txn::Error(_)) {
                progress.digest = entry.digest;
            }
            each(&entry)?;

            done += LogWriter::record_bytes(&bytes);
            if timer.is_due() {
                tracing::info!("replaying {}: {}", path.display(), timer.describe(done, total));
            }
        }
    }
    Ok(())
}

/// The digest that the leader had after the transaction `zxid`. `None` if the logs do not show it, or cannot be read.
pub(crate) fn digest_at(logs: &[(Zxid, PathBuf)], zxid: Zxid) -> Option<TreeDigest> {
    // A refused write has no digest, so the transaction before it may be in the previous file.
    let started = logs.partition_point(|(first, _)| *first <= zxid);
    let logs = &logs[started.saturating_sub(2)..started];

    let mut progress = Progress { last: Zxid::ZERO, digest: None, gap: None };
    let mut newest: Option<(Zxid, Option<TreeDigest>)> = None;
    let replayed = replay(logs, &mut progress, &mut |_| (), |entry| {
        let at = entry.header.zxid;
        if at <= zxid {
            let unchanged = newest.filter(|(before, _)| before.next() == Some(at)).and_then(|(_, digest)| digest);
            newest = Some((at, if matches!(entry.txn, Txn::Error(_)) { unchanged } else { entry.digest }));
        }
        Ok(())
    });

    replayed.ok()?;
    newest.filter(|(at, _)| *at == zxid)?.1
}

/// The logs that may hold transactions after `last`. `logs` are all logs of the server, oldest first.
pub fn needed_after(logs: &[(Zxid, PathBuf)], last: Zxid) -> &[(Zxid, PathBuf)] {
    let next = last.0.saturating_add(1);
    let started = logs.partition_point(|(first, _)| first.0 <= next);
    &logs[started.saturating_sub(1)..]
}

/// Estimates the bytes of the transactions in these logs. ZooKeeper preallocates a log as a sparse file, so its size
/// says little.
pub fn written_bytes(logs: &[(Zxid, PathBuf)]) -> u64 {
    logs.iter().filter_map(|(_, path)| fs::metadata(path).ok()).map(|file| file.len().min(file.blocks() * 512)).sum()
}

fn follows(last: Zxid, next: Zxid) -> bool {
    last.next() == Some(next) || next.epoch() > last.epoch() && next.counter() == 1
}

/// What a log has at the offset of the next record.
enum NextRecord {
    Valid,
    /// The end of the file, or its preallocated zeros.
    End,
    /// A torn write or corruption, with its description.
    Invalid(&'static str),
}

struct LogFile<'a> {
    path: &'a Path,
    reader: BufReader<File>,
    /// The offset of the next record.
    at: u64,
    size: u64,
}

impl<'a> LogFile<'a> {
    fn open(path: &'a Path) -> Result<LogFile<'a>, StorageError> {
        let file = File::open(path).map_err(StorageError::io("open the log", path))?;
        let size = file.metadata().map_err(StorageError::io("read the size of the log", path))?.len();
        Ok(LogFile { path, reader: BufReader::with_capacity(1 << 20, file), at: 0, size })
    }

    /// Reads the next transaction into `bytes`. Returns false at the end.
    fn next(&mut self, bytes: &mut Vec<u8>, warn: &mut dyn FnMut(&str)) -> Result<bool, StorageError> {
        let io = StorageError::io("read the log", self.path);
        let why = match self.read_record(bytes).map_err(io)? {
            NextRecord::Valid => return Ok(true),
            NextRecord::End => None,
            NextRecord::Invalid(why) => Some(why),
        };

        if let Some(next) = self.find_record().map_err(io)? {
            let why =
                format!("{}, but a valid transaction follows at offset {next}", why.unwrap_or("the log ends here"));
            return Err(StorageError::Corrupt { file: self.path.to_owned(), offset: self.at, why });
        }
        if let Some(why) = why {
            let path = self.path.display();
            let at = self.at;
            warn(&format!("{path} offset {at}: {why}: the last write was torn by a crash and is ignored"));
        }
        Ok(false)
    }

    /// Reads the header. Returns what is wrong with it, if anything.
    fn read_header(&mut self) -> io::Result<Option<&'static str>> {
        if self.size < HEADER {
            return Ok(Some("the file has no header"));
        }

        let mut header = [0; HEADER as usize];
        self.reader.read_exact(&mut header)?;
        if !header.starts_with(MAGIC) {
            return Ok(Some("the file has no valid log header"));
        }
        self.at = HEADER;
        Ok(None)
    }

    /// Reads one record, and before the first one the header.
    fn read_record(&mut self, bytes: &mut Vec<u8>) -> io::Result<NextRecord> {
        if self.at == 0
            && let Some(why) = self.read_header()?
        {
            return Ok(NextRecord::Invalid(why));
        }

        let left = self.size - self.at;
        if left == 0 {
            return Ok(NextRecord::End);
        }
        if left <= HEAD as u64 {
            return Ok(NextRecord::Invalid("the file ends in the middle of a record"));
        }

        let mut head = [0; HEAD];
        self.reader.read_exact(&mut head)?;
        if head == [0; HEAD] {
            return Ok(NextRecord::End);
        }
        let (sum, len) = split(&head);
        if len == 0 || u64::from(len) >= left - HEAD as u64 {
            return Ok(NextRecord::Invalid("a record has an invalid length"));
        }

        let wrong_checksum = NextRecord::Invalid("the checksum of a record is wrong");
        if len as usize > CHUNK && !self.is_whole_at(self.at + HEAD as u64, len, sum)? {
            return Ok(wrong_checksum);
        }
        bytes.resize(len as usize + 1, 0);
        self.reader.read_exact(bytes)?;
        if !is_whole(sum, bytes) {
            return Ok(wrong_checksum);
        }

        bytes.pop();
        self.at += HEAD as u64 + u64::from(len) + 1;
        Ok(NextRecord::Valid)
    }

    /// Finds a whole record after the end of the records.
    fn find_record(&self) -> io::Result<Option<u64>> {
        const LEN_MIN: u64 = corral_proto::TxnHeader::LEN as u64;

        let file = self.reader.get_ref();
        let mut at = self.at + 1;
        let mut chunk = vec![0; CHUNK];
        while self.size.saturating_sub(at) > HEAD as u64 {
            let chunk = &mut chunk[..(CHUNK as u64).min(self.size - at) as usize];
            file.read_exact_at(chunk, at)?;

            for (head, at) in chunk.windows(HEAD).zip(at..) {
                let (sum, len) = split(head.try_into().expect("the size of a window"));
                let begin = at + HEAD as u64;
                if u32::try_from(sum).is_err() || u64::from(len) < LEN_MIN || begin + u64::from(len) >= self.size {
                    continue;
                }

                if self.is_whole_at(begin, len, sum)? {
                    return Ok(Some(at));
                }
            }
            at += (chunk.len() - HEAD + 1) as u64;
        }
        Ok(None)
    }

    /// Like [`is_whole`], for the transaction of `len` bytes at offset `begin`. It is read in chunks.
    fn is_whole_at(&self, begin: u64, len: u32, sum: u64) -> io::Result<bool> {
        let file = self.reader.get_ref();
        let end = begin + u64::from(len);
        let mut last = [0];
        file.read_exact_at(&mut last, end)?;
        if last != [END] {
            return Ok(false);
        }

        let mut actual = Adler32::new();
        let mut chunk = Vec::new();
        for at in (begin..end).step_by(CHUNK) {
            chunk.resize(CHUNK.min((end - at) as usize), 0);
            file.read_exact_at(&mut chunk, at)?;
            actual.write(&chunk);
        }
        Ok(u64::from(actual.finish()) == sum)
    }
}

/// The checksum and the length in the head of a record.
fn split(head: &[u8; HEAD]) -> (u64, u32) {
    let (sum, len) = head.split_at(8);
    (u64::from_be_bytes(sum.try_into().expect("8 bytes")), u32::from_be_bytes(len.try_into().expect("4 bytes")))
}

/// True if `bytes` are a transaction with this checksum, and the end of its record.
fn is_whole(sum: u64, bytes: &[u8]) -> bool {
    bytes.split_last().is_some_and(|(end, entry)| *end == END && u64::from(adler32(&entry)) == sum)
}

pub struct LogWriter {
    path: PathBuf,
    file: BufWriter<File>,
}

impl LogWriter {
    /// Creates a log in `dir` that begins with this transaction.
    pub fn create(dir: &Path, first: &TxnEntry<'_>) -> Result<LogWriter, StorageError> {
        let path = dir.join(format!("log.{:x}", first.header.zxid.0));
        let io = StorageError::io("write the log", &path);
        let mut file = BufWriter::with_capacity(1 << 20, File::create(&path).map_err(io)?);
        // The format version, and a database id that ZooKeeper does not use.
        file.write_all(&[&MAGIC[..], &2u32.to_be_bytes(), &[0; 8]].concat()).map_err(io)?;

        let mut writer = LogWriter { path, file };
        writer.append(&first.to_vec())?;
        Ok(writer)
    }

    /// The bytes that an encoded transaction takes in a log.
    pub fn record_bytes(txn: &[u8]) -> u64 {
        (HEAD + txn.len() + 1) as u64
    }

    /// Appends an encoded transaction.
    pub fn append(&mut self, txn: &[u8]) -> Result<(), StorageError> {
        let sum = u64::from(adler32(&txn)).to_be_bytes();
        let len = (txn.len() as u32).to_be_bytes();
        for bytes in [&sum[..], &len, txn, &[END]] {
            self.file.write_all(bytes).map_err(StorageError::io("write the log", &self.path))?;
        }
        Ok(())
    }

    /// Makes the log durable.
    pub fn finish(mut self) -> Result<(), StorageError> {
        let io = StorageError::io("write the log", &self.path);
        self.file.flush().map_err(io)?;
        self.file.get_ref().sync_all().map_err(io)?;
        sync_dir(&RealFiles, self.path.parent().unwrap_or(&self.path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_record_is_allocated_only_if_its_checksum_is_valid() {
        let dir = corral_testkit::temp_dir();
        let path = dir.path().join("log.1");
        let entry = vec![7; 2 * CHUNK + 1];
        let valid = u64::from(adler32(&&entry[..]));

        for sum in [valid, valid ^ 1] {
            let len = (entry.len() as u32).to_be_bytes();
            fs::write(&path, [&MAGIC[..], &[0; 12], &sum.to_be_bytes(), &len, &entry, &[END]].concat()).unwrap();

            let mut bytes = Vec::new();
            let next = LogFile::open(&path).unwrap().read_record(&mut bytes).unwrap();
            assert_eq!(matches!(next, NextRecord::Valid), sum == valid);
            assert_eq!(bytes.capacity() > 0, sum == valid);
        }
    }
}
