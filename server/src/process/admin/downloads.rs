//! Produces the snapshots that operators request over HTTP, one at a time, on a separate thread.
//!
//! A downloaded snapshot is exact (not fuzzy) and in Apache's format ([`crate::admin::exact_snapshot`]). It is built in
//! unlinked temporary files, so nothing is left behind when the server stops. One that stays on the server is an
//! ordinary snapshot.
//!
//! **Invariants**: memory is bounded by [`CHANGES_MAX`] and the nodes changed meanwhile; the tree's lock is held for a
//! few nodes at a time; disk writes are throttled like those of ordinary snapshots.

#![expect(clippy::disallowed_methods, reason = "this is where the thread waits")]

use crate::admin::authorization::may_read;
use crate::admin::exact_snapshot::{Walk, write_exact};
use crate::admin::report::Extra;
use crate::admin::storage::newest_snapshot;
use crate::os::spawn;
use crate::process::state::ServerState;
use corral_engine::disk::pace::Pace;
use corral_engine::txnlog::LiveLogReader;
use corral_engine::yielding::Yielder;
use corral_machine::requests::identity::Identities;
use corral_machine::streaming::SnapshotEncoder;
use corral_proto::Zxid;
use crossbeam::channel::{Receiver, bounded};
use lz4_flex::frame::{BlockMode, BlockSize, FrameDecoder, FrameEncoder, FrameInfo};
use std::fs::File;
use std::io::{self, Seek, Write};
use std::ops::ControlFlow::Break;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Upper bound in bytes for the transactions that are applied while the tree is read.
const CHANGES_MAX: usize = 256 << 20;
/// Nodes and bytes that are read while the tree's lock is held once.
const STEP_NODES: usize = 64;
const STEP_BYTES: usize = 256 << 10;
/// Pause between two looks at something that another thread does.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(crate) struct Downloads {
    current: Weak<()>,
    /// When the newest one was requested.
    last: Option<Duration>,
}

/// A snapshot that is being made. Dropping it cancels that.
pub(crate) struct Download {
    result: Receiver<Result<FinishedSnapshot, DownloadError>>,
    /// Present until the snapshot has been sent. Until then there is no other one.
    pub(crate) permit: Arc<()>,
}

pub(crate) struct FinishedSnapshot {
    pub(crate) zxid: Zxid,
    pub(crate) bytes: u64,
    /// The contents, if they are to be sent.
    pub(crate) file: Option<Contents>,
}

pub(crate) type Contents = FrameDecoder<File>;

pub(crate) enum DownloadError {
    NotServing,
    /// One line for the operator.
    Error(String),
    Cancelled,
}

impl From<String> for DownloadError {
    fn from(why: String) -> DownloadError {
        DownloadError::Error(why)
    }
}

impl Downloads {
    /// Starts to make a snapshot, which stays on the server unless it has a `recipient`. `None` if it is too early for
    /// another one.
    pub(crate) fn start(
        &mut self,
        shared: &Arc<ServerState>,
        interval: Duration,
        recipient: Option<Identities>,
    ) -> Option<Result<Download, String>> {
        let now = shared.uptime();
        if self.current.strong_count() > 0 || self.last.is_some_and(|last| now < last + interval) {
            return None;
        }

        let permit = Arc::new(());
        self.current = Arc::downgrade(&permit);
        self.last = Some(now);

        let (outbox, result) = bounded(1);
        let shared = shared.clone();
        let wanted = self.current.clone();
        let thread = spawn("download", move || {
            let job = Job { shared: &shared, wanted };
            let make = |served| match &recipient {
                Some(recipient) => job.exact(served, recipient),
                None => job.ordinary(),
            };
            let _ = outbox.send(job.serves().and_then(make));
            shared.wake_admin();
        });
        Some(thread.map(|_| Download { result, permit }))
    }
}

impl Download {
    pub(crate) fn is_ready(&self) -> bool {
        !self.result.is_empty()
    }

    /// The result, once.
    pub(crate) fn take(&self) -> Option<Result<FinishedSnapshot, DownloadError>> {
        self.result.try_recv().ok()
    }
}

/// Identifies a period in which the server serves clients without interruption.
#[derive(Clone, Copy, PartialEq, Eq)]
struct ServingPeriod {
    /// The number of elections so far.
    elections: u64,
    /// A read-only server may find a leader without another election, which changes only its mode.
    mode: &'static str,
}

struct Job<'a> {
    shared: &'a ServerState,
    wanted: Weak<()>,
}

impl Job<'_> {
    /// Waits until `is_done`.
    fn wait(&self, is_done: impl Fn() -> bool) -> Result<(), DownloadError> {
        while !is_done() {
            self.check_cancelled()?;
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    fn check_cancelled(&self) -> Result<(), DownloadError> {
        if self.shared.stopping() || self.wanted.strong_count() == 0 {
            return Err(DownloadError::Cancelled);
        }
        Ok(())
    }

    /// Checks that the server serves clients. Otherwise its tree may be incomplete.
    fn serves(&self) -> Result<ServingPeriod, DownloadError> {
        let request = self.shared.want_reports(&[]);
        self.wait(|| self.shared.reported(&request))?;

        let report = self.shared.report(&request);
        let replica = report.replica();
        let mode = replica.mode().ok_or(DownloadError::NotServing)?;
        Ok(ServingPeriod { elections: replica.elections.count, mode })
    }

    /// Makes a snapshot that needs no log. `served` is what [`Job::serves`] has returned before.
    fn exact(&self, served: ServingPeriod, recipient: &Identities) -> Result<FinishedSnapshot, DownloadError> {
        let shared = self.shared;
        let dir = &shared.info().snapshot_dir;
        let mut image = TemporaryFile::create(dir, shared.config.snapshots.rate_limit)?;

        let mut bytes = Vec::new();
        let (start, mut walk) = {
            let tree = shared.exchange.tree.read();
            let start = tree.last_applied();
            (start, SnapshotEncoder::new(&tree, start, &mut bytes))
        };
        let (end, digest) = loop {
            self.check_cancelled()?;
            let tree = shared.exchange.tree.read();
            let has_more = walk.step(&tree, STEP_NODES, STEP_BYTES, &mut bytes);
            let end = (tree.last_applied(), tree.digest());
            drop(tree);
            image.yielder.yield_if_due();

            if bytes.len() >= STEP_BYTES || !has_more {
                image.write_all(&bytes).map_err(|error| write_error(dir, &error))?;
                bytes.clear();
            }
            if !has_more {
                break end;
            }
        };

        // Another leader may have had the tree replaced meanwhile.
        if self.serves()? != served {
            return Err("the leader has changed while the tree was read; try again".to_owned().into());
        }

        // A leader's tree may be ahead of its log.
        self.wait(|| shared.exchange.is_durable(end))?;
        let bytes_max = shared.exchange.memory.shares().scaled(CHANGES_MAX);
        let changes = changes(&shared.info().segment_dir, start, end, bytes_max)?;

        let image = image.finish().map_err(|error| write_error(dir, &error))?;
        let mut out = TemporaryFile::create(dir, shared.config.snapshots.rate_limit)?;
        // A node may have been protected since the request was authorized.
        let is_readable = |acl: &[u8]| may_read(&shared.config.access, recipient, acl);
        write_exact(|| contents(&image), Walk { start, end, digest }, &changes, is_readable, &mut out)?;

        let bytes = out.bytes;
        let file = out.finish().and_then(|file| contents(&file)).map_err(|error| write_error(dir, &error))?;
        Ok(FinishedSnapshot { zxid: end, bytes, file: Some(file) })
    }

    /// Lets the server take one of its own snapshots, unless the newest one has everything.
    fn ordinary(&self) -> Result<FinishedSnapshot, DownloadError> {
        let shared = self.shared;
        let upto = shared.exchange.tree.read().last_applied();
        let mut extra = &[Extra::Snapshot][..];
        let mut initial_failures = None;

        loop {
            let newest = newest_snapshot(&shared.info().snapshot_dir).filter(|newest| newest.zxid >= upto);
            if let Some(newest) = newest {
                return Ok(FinishedSnapshot { zxid: newest.zxid, bytes: newest.bytes, file: None });
            }

            let request = shared.want_reports(std::mem::take(&mut extra));
            self.wait(|| shared.reported(&request))?;
            let failures = shared.report(&request).replica().snapshot_failures;
            if failures > *initial_failures.get_or_insert(failures) {
                return Err(DownloadError::Error(
                    "no snapshot was taken; see the server's log messages for the cause".to_owned(),
                ));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

/// The encoded transactions after `start`, up to `end`.
fn changes(dir: &Path, start: Zxid, end: Zxid, bytes_max: usize) -> Result<Vec<Box<[u8]>>, String> {
    if start == end {
        return Ok(Vec::new());
    }
    let read_error = |error| format!("cannot read the log: {error}");
    let mut log = LiveLogReader::open(dir, start).map_err(read_error)?;

    let mut txns = Vec::new();
    let mut bytes = 0;
    let mut keep = |zxid: Zxid, txn: &[u8]| {
        if (start.0 + 1..=end.0).contains(&zxid.0) && bytes <= bytes_max {
            bytes += txn.len();
            txns.push(txn.into());
        }
    };
    while log.last() < end {
        if let Break(stop) =
            log.next_batch(|record| keep(record.entry.header.zxid, record.bytes)).map_err(read_error)?
        {
            return Err(format!(
                "cannot read the log up to transaction {end}: {stop}; try again after the next snapshot"
            ));
        }
    }

    if bytes > bytes_max {
        let limit = bytes_max >> 20;
        return Err(format!(
            "clients wrote more than {limit} MiB while the tree was read; try again under a lower write load"
        ));
    }
    Ok(txns)
}

fn write_error(dir: &Path, error: &io::Error) -> DownloadError {
    DownloadError::Error(format!("cannot write a snapshot in {}: {error}", dir.display()))
}

/// A file without a name that is written slowly, so that clients' writes to the same disk are not held up. It is
/// compressed, because that pace sets the duration.
struct TemporaryFile {
    file: FrameEncoder<PacedWriter>,
    /// Before compression.
    bytes: u64,
    yielder: Yielder,
}

impl TemporaryFile {
    fn create(dir: &Path, limit: u64) -> Result<TemporaryFile, DownloadError> {
        // If the server is killed before it removes the name, the next start does.
        let path = dir.join("download.new");
        let created = File::options().read(true).write(true).create(true).truncate(true).open(&path);
        let file = created.map_err(|error| write_error(dir, &error))?;
        std::fs::remove_file(&path).map_err(|error| write_error(dir, &error))?;

        let format = FrameInfo::new().block_size(BlockSize::Max64KB).block_mode(BlockMode::Linked);
        let file = FrameEncoder::with_frame_info(format, PacedWriter { file, pace: Pace::new(limit) });
        Ok(TemporaryFile { file, bytes: 0, yielder: Yielder::default() })
    }

    fn finish(self) -> io::Result<File> {
        Ok(self.file.finish()?.file)
    }
}

/// Reads a finished [`TemporaryFile`] from its beginning.
fn contents(mut file: &File) -> io::Result<Contents> {
    file.rewind()?;
    Ok(FrameDecoder::new(file.try_clone()?))
}

impl Write for TemporaryFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let len = self.file.write(bytes)?;
        self.bytes += len as u64;
        self.yielder.yield_if_due();
        Ok(len)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

struct PacedWriter {
    file: File,
    pace: Pace,
}

impl Write for PacedWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let len = self.file.write(bytes)?;
        self.pace.after(len as u64);
        Ok(len)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use corral_engine::disk::device::Device;
    use corral_engine::disk::files::real;
    use corral_engine::disk::{BlockSize, LogIo, LogSync, WriteMode};
    use corral_engine::txnlog::{Log, LogOptions, recover, segment};
    use corral_machine::streaming::{StreamError, read_log_range};
    use corral_proto::{ServerId, SessionId, Txn, TxnEntry, TxnHeader, Xid};
    use corral_zab::log_range::LogRange;
    use std::os::unix::fs::FileExt;

    /// A log of ten batches with one transaction each.
    fn write_log(dir: &Path) {
        let block = BlockSize::DEFAULT;
        let options = LogOptions {
            files: real(),
            dir: dir.to_owned(),
            mode: WriteMode { io: LogIo::Pwrite, sync: LogSync::None, block, why: String::new() },
            segment_bytes: 1 << 20,
            pipeline_depth: 1,
            group_commit_delay: Duration::ZERO,
        };
        let (wake, ready) = std::sync::mpsc::channel();
        let device = Device::open(&options.mode).unwrap();
        let wake = Arc::new(move || wake.send(()).unwrap_or_default());
        let mut log = Log::open(&options, device, &recover(dir, |_| ()).unwrap(), wake).unwrap();
        for zxid in 1..=10 {
            let header = TxnHeader { session: SessionId(1), cxid: Xid(2), zxid: Zxid(zxid), time_ms: 3 };
            log.group.append(&TxnEntry { header, txn: Txn::Delete { path: "/a" }, digest: None }, Duration::ZERO);
            log.flush_blocking(&ready).unwrap();
        }
    }

    /// Both know which transactions are durable, so a log that ends early is never taken for the whole.
    #[test]
    fn neither_a_download_nor_a_learner_gets_a_log_that_cannot_be_read_on() {
        let dir = corral_testkit::temp_dir();
        write_log(dir.path());
        let range = |upto| {
            let sid = ServerId(2);
            let have = Zxid(3);
            let newest = Zxid(11);
            LogRange { sid, have, have_crc: None, upto, newest, continues: false }
        };
        let sent = |upto| read_log_range(dir.path(), range(upto), false, |_| Ok::<_, ()>(())).map(|walk| walk.sent());
        assert_eq!(changes(dir.path(), Zxid(3), Zxid(9), CHANGES_MAX).unwrap().len(), 6);
        assert!(matches!(sent(Zxid(9)), Ok(6)));
        let (_, path) = segment::list(dir.path()).unwrap().remove(0);
        // The header takes a block, and each batch another one.
        let offset = 7 * BlockSize::DEFAULT.bytes() as u64;
        File::options().write(true).open(&path).unwrap().write_all_at(b"damaged", offset + 70).unwrap();
        assert_eq!(
            changes(dir.path(), Zxid(3), Zxid(6), CHANGES_MAX).unwrap().len(),
            3,
            "the corruption is behind this"
        );
        let location = format!("{} is corrupt at offset {}", path.display(), offset + 64);
        let why = changes(dir.path(), Zxid(3), Zxid(9), CHANGES_MAX).unwrap_err();
        assert!(why.contains(&location), "{why}");
        match sent(Zxid(9)) {
            Err(StreamError::Lacking(why)) => assert!(why.contains(&location), "{why}"),
            _ => panic!("a part was sent as if it were all"),
        }
    }
}
