//! Writes a new log with the engine's own code, so the result is what a server would have written.
//!
//! **Invariants**: a finished log is durable; a new log begins in an empty directory.

use super::error::ConversionError;
use corral_engine::StorageError;
use corral_engine::disk::device::Device;
use corral_engine::disk::files::RealFiles;
use corral_engine::disk::replace_file::sync_dir;
use corral_engine::disk::{BlockSize, LogIo, LogSync, WriteMode};
use corral_engine::txnlog::chain::BatchRef;
use corral_engine::txnlog::segment_factory::SegmentFactory;
use corral_engine::txnlog::{Log, LogOptions, LogRecord, Recovered, recover_after};
use corral_proto::{Jute, TxnEntry, Zxid};
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

/// Transactions are gathered up to this size, in bytes, and then written. The last one may go beyond it.
const GATHER_BYTES: usize = 1 << 20;

/// The segment size of a new log, unless there is a reason for another one: the default of ZooKeeper's
/// `preAllocSize`.
pub const SEGMENT_BYTES: u64 = 64 << 20;

/// The time for group commit, which has nothing to wait for here.
const NOW: Duration = Duration::ZERO;

pub struct Writer {
    options: LogOptions,
    log: Log<Device>,
    ready: Receiver<()>,
    after: Zxid,
    gathered: usize,
    written: Written,
}

/// A summary of the written transactions, to compare with what is read back.
#[derive(Clone, Debug, Default)]
pub struct Written {
    pub records: u64,
    pub last: Zxid,
    hasher: DefaultHasher,
}

impl Written {
    fn add(&mut self, zxid: Zxid, bytes: &[u8]) {
        self.records += 1;
        self.last = zxid;
        bytes.hash(&mut self.hasher);
    }
}

/// Creates `dir` if it does not exist, else checks that it is empty.
pub fn prepare(dir: &Path) -> Result<(), ConversionError> {
    let failed = |what: &str, error| ConversionError::Failed(format!("cannot {what} {}: {error}", dir.display()));
    match fs::read_dir(dir) {
        Ok(mut entries) => match entries.next() {
            None => Ok(()),
            Some(_) => Err(ConversionError::Usage(format!("{} is not empty; specify a new directory", dir.display()))),
        },
        Err(error) if error.kind() == ErrorKind::NotFound => {
            fs::create_dir_all(dir).map_err(|error| failed("create the directory", error))?;
            if let Ok(dir) = dir.canonicalize()
                && let Some(parent) = dir.parent()
            {
                sync_dir(&RealFiles, parent)?;
            }
            Ok(())
        }
        Err(error) if error.kind() == ErrorKind::NotADirectory => {
            Err(ConversionError::Usage(format!("{} is a file; specify a new directory", dir.display())))
        }
        Err(error) => Err(failed("read", error)),
    }
}

impl Writer {
    /// Begins a log in an empty directory. Its first batch follows `prev`, a batch that the new log does not
    /// have, and transaction `after`, which a snapshot must hold. With a default `prev` and a zero `after`,
    /// the log is complete from its first transaction.
    pub fn new(dir: &Path, segment_bytes: u64, prev: BatchRef, after: Zxid) -> Result<Writer, ConversionError> {
        let before = Recovered {
            end: prev.at,
            end_crc: prev.crc,
            log_last: after,
            next_segment: prev.at.segment + 1,
            ..Recovered::empty(after)
        };
        Writer::resume(dir, segment_bytes, &before)
    }

    /// Continues a log at its recovered end.
    pub fn resume(dir: &Path, segment_bytes: u64, before: &Recovered) -> Result<Writer, ConversionError> {
        // The default block size works on every disk, and large batches need little padding anyway.
        let block = BlockSize::DEFAULT;
        let mode = WriteMode { io: LogIo::Pwrite, sync: LogSync::Fdatasync, block, why: String::new() };
        let disk = Device::open(&mode).map_err(|source| StorageError::Io {
            op: "open a device for",
            path: dir.to_owned(),
            source,
        })?;
        let options = LogOptions {
            files: corral_engine::disk::files::real(),
            dir: dir.to_owned(),
            mode,
            segment_bytes,
            pipeline_depth: 1,
            group_commit_delay: Duration::ZERO,
        };

        let (wake, ready) = channel();
        // The receiver may be gone when the last segment becomes ready.
        let wake = Arc::new(move || wake.send(()).unwrap_or(()));
        let log = Log::open(&options, disk, before, wake)?;
        Ok(Writer { options, log, ready, after: before.last, gathered: 0, written: Written::default() })
    }

    /// Adds a transaction, whose zxid must be larger than all before. After an error, the new log is useless.
    pub fn append(&mut self, entry: &TxnEntry<'_>) -> Result<(), ConversionError> {
        let bytes = entry.to_vec();
        self.log.group.append(entry, NOW);
        self.written.add(entry.header.zxid, &bytes);
        self.gathered += bytes.len();
        if self.gathered >= GATHER_BYTES { self.write_out() } else { Ok(()) }
    }

    fn write_out(&mut self) -> Result<(), ConversionError> {
        self.gathered = 0;
        Ok(self.log.flush_blocking(&self.ready)?)
    }

    /// Writes the rest, reads everything back that was written, compares, and closes the log.
    pub fn finish(mut self) -> Result<Written, ConversionError> {
        self.write_out()?;
        let Writer { options, log, after, written, .. } = self;
        // This also ends the thread that prepares segments.
        drop(log);

        let mut read_back = Written::default();
        let add = |record: LogRecord<'_>| read_back.add(record.entry.header.zxid, record.bytes);
        let mut recovered = recover_after(&options.dir, after, add)?;
        let is_same = read_back.hasher.finish() == written.hasher.finish()
            && read_back.records == written.records
            && read_back.last == written.last;
        if !is_same || recovered.torn.is_some() {
            return Err(ConversionError::Failed(format!(
                "{} reads back differently from what was written; do not use it",
                options.dir.display()
            )));
        }

        // An empty log keeps its segment. Without any, a server takes the log for missing.
        if written.records > 0 {
            // Later corruption at the end of a closed segment cannot be taken for a torn write.
            SegmentFactory::new(&options, rand::make_rng()).finish(&mut recovered)?;
        }
        Ok(written)
    }
}
