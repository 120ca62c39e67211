//! Shared by the tests of `corral-tool`: logs written by the engine itself, on a real or a simulated disk,
//! and runs of the real binary.
//!
//! **Invariants**: nothing here sleeps or reads a clock; randomness comes from a seed that a failed test
//! prints.

use corral_engine::disk::device::Device;
use corral_engine::disk::{BlockSize, Completion, Disk, LogIo, LogSync, Write, WriteMode};
use corral_engine::txnlog::format::FIRST_BATCH;
use corral_engine::txnlog::reader::OpenSegment;
use corral_engine::txnlog::{Log, LogOptions, recover_after, segment};
use corral_proto::acl::{Acl, encode_acls, perms};
use corral_proto::jute::{StrList, put_string};
use corral_proto::request::PathVersion;
use corral_proto::txn::CreateTxn;
use corral_proto::{AclList, Jute, SessionId, SubTxns, Txn, TxnEntry, TxnHeader, Xid, Zxid};
use corral_server::process::embedded::{Embedded, EmbeddedOptions};
use corral_testkit::output::{Run, run};
use corral_testkit::{TWO_THREADS, overwrite, succeed, temp_dir};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;
use tempfile::TempDir;

/// Segment size in bytes: small, so that a test has several segments.
pub(crate) const SEGMENT: u64 = 64 << 10;

/// The time of the first transaction: 2026-11-21T23:34:18.120Z.
pub(crate) const EPOCH_MS: i64 = 1_795_304_058_120;

pub(crate) const SESSION: SessionId = SessionId(0x1000_0000_0000_0001);

pub(crate) fn mode() -> WriteMode {
    WriteMode { io: LogIo::Pwrite, sync: LogSync::Fdatasync, block: BlockSize::DEFAULT, why: String::new() }
}

pub(crate) fn log_options(dir: &Path) -> LogOptions {
    LogOptions {
        files: corral_engine::disk::files::real(),
        dir: dir.to_owned(),
        mode: mode(),
        segment_bytes: SEGMENT,
        pipeline_depth: 1,
        group_commit_delay: Duration::ZERO,
    }
}

/// An encoded transaction.
pub(crate) fn txn(zxid: i64, txn: Txn<'_>) -> Vec<u8> {
    let header = TxnHeader { session: SESSION, cxid: Xid(zxid as i32), zxid: Zxid(zxid), time_ms: EPOCH_MS + zxid };
    TxnEntry { header, txn, digest: None }.to_vec()
}

/// An encoded change of `/a`, with `len` bytes of data that differ between transactions.
pub(crate) fn set(zxid: i64, len: usize) -> Vec<u8> {
    let data: Vec<u8> = (0..len).map(|at| (at as i64 * 31 + zxid * 7) as u8).collect();
    txn(zxid, Txn::SetData { path: "/a", data: Some(&data), version: zxid as i32 })
}

/// One transaction of most kinds, with zxids from 1.
pub(crate) fn everything() -> Vec<Vec<u8>> {
    let acl = [
        Acl { perms: perms::ALL, scheme: Some("world"), id: Some("anyone") },
        Acl { perms: perms::READ | 0x40, scheme: Some("digest"), id: Some("a b:\u{e9}") },
    ];
    let acl = encode_acls(acl.into_iter());
    let acl = AclList::from_encoded(&acl).unwrap();
    let create = |path, data| CreateTxn { path, data, acl: AclList::OPEN, ephemeral: false, parent_cversion: 1 };
    let mut paths = Vec::new();
    for path in ["/a/e1", "/a/e2"].iter() {
        put_string(&mut paths, path);
    }

    let mut parts = Vec::new();
    let mut failed = Vec::new();
    SubTxns::push(&mut parts, &Txn::Check(PathVersion { path: "/a", version: 3 }));
    SubTxns::push(&mut parts, &Txn::Create(create("/m/x", Some(b"in a multi"))));
    SubTxns::push(&mut parts, &Txn::Delete { path: "/m/y" });
    for code in [0, -101, -2, -4242].iter() {
        SubTxns::push(&mut failed, &Txn::Error(*code));
    }

    let sequential = CreateTxn { path: "/a/n-0000000006", parent_cversion: 7, ..create("", None) };
    let txns = [
        Txn::CreateSession { timeout_ms: 10_000 },
        Txn::Create(create("/a", Some(b"hello"))),
        Txn::Create2(CreateTxn { acl, ephemeral: true, ..create("/a/e1", Some(b"")) }),
        Txn::Create(sequential),
        Txn::SetData { path: "/a", data: Some(b"\0\xff\"\n\xe2\x82\xac"), version: 4 },
        Txn::SetAcl { path: "/a/white space", acl, version: 1 },
        Txn::Delete { path: "/a/\u{e9}" },
        Txn::Error(-110),
        Txn::Multi(SubTxns::from_encoded(3, &parts)),
        Txn::Multi(SubTxns::from_encoded(4, &failed)),
        Txn::CloseSession { paths: Some(StrList::from_encoded(2, &paths)) },
        Txn::CloseSession { paths: None },
    ];
    txns.into_iter().zip(1..).map(|(one, zxid)| txn(zxid, one)).collect()
}

/// One life of a log: from a recovery to the next shutdown or crash.
pub(crate) struct Life<D: Disk> {
    pub(crate) log: Log<D>,
    depth: usize,
    ready: Receiver<()>,
}

impl<D: Disk> Life<D> {
    /// Recovers the log in `dir` after transaction `from`, and continues it.
    pub(crate) fn start(dir: &Path, disk: D, depth: usize, from: i64) -> Life<D> {
        Life::start_in(dir, disk, BlockSize::DEFAULT, depth, from)
    }

    /// The same, with blocks of this size.
    pub(crate) fn start_in(dir: &Path, disk: D, block: BlockSize, depth: usize, from: i64) -> Life<D> {
        let recovered = recover_after(dir, Zxid(from), |_| ()).unwrap();
        let (wake, ready) = channel();
        let options = LogOptions { mode: WriteMode { block, ..mode() }, pipeline_depth: depth, ..log_options(dir) };
        // The receiver may be gone when the last segment of a dropped log becomes ready.
        let wake = Arc::new(move || wake.send(()).unwrap_or(()));
        Life { log: Log::open(&options, disk, &recovered, wake).unwrap(), depth, ready }
    }

    /// Hands a batch of these transactions to the disk.
    pub(crate) fn submit(&mut self, entries: &[Vec<u8>]) {
        for entry in entries {
            self.log.group.append(&TxnEntry::decode(entry).unwrap(), Duration::ZERO);
        }
        loop {
            self.log.submit(Duration::ZERO, |_| ()).unwrap();
            if self.log.group.is_empty() {
                return;
            }
            assert!(self.log.in_flight() < self.depth, "the test has more batches in flight than the log allows");
            self.ready.recv_timeout(Duration::from_secs(60)).expect("the log was not woken for its next segment");
        }
    }

    /// Writes a batch of these transactions and makes it durable.
    pub(crate) fn commit(&mut self, entries: &[Vec<u8>]) {
        self.submit(entries);
        self.log.complete(|_| ()).unwrap();
        assert!(self.log.is_idle());
    }
}

/// A life on a disk without faults.
pub(crate) fn life(dir: &Path) -> Life<Device> {
    Life::start(dir, Device::open(&mode()).unwrap(), 1, 0)
}

/// Writes a log of these batches.
pub(crate) fn write_log(dir: &Path, batches: &[Vec<Vec<u8>>]) {
    let mut life = life(dir);
    for batch in batches.iter() {
        life.commit(batch);
    }
}

/// A disk that completes no write. The test decides which writes reach the file before the crash.
#[derive(Clone, Default)]
pub(crate) struct HeldDisk(Rc<RefCell<Vec<Write>>>);

impl Disk for HeldDisk {
    fn submit(&mut self, write: Write) {
        self.0.borrow_mut().push(write);
    }

    fn has_completions(&self) -> bool {
        false
    }

    fn completions(&mut self, _out: &mut Vec<Completion>) {}
}

impl HeldDisk {
    /// Writes these of the held writes to the file, whole. The others are lost.
    pub(crate) fn land(&self, which: &[usize]) {
        for write in which.iter().map(|at| self.0.borrow()[*at].clone()) {
            write.file.write_all_at(&write.data, write.offset).unwrap();
        }
    }

    /// Writes some of the held writes, chosen at random.
    pub(crate) fn land_some(&self, rng: &mut impl rand::RngExt) {
        let count = self.0.borrow().len();
        let mut chosen = Vec::new();
        for index in 0..count {
            if rng.random_range(0..3) > 0 {
                chosen.push(index);
            }
        }
        self.land(&chosen);
    }
}

/// The encoded transactions after `from`, in order, as recovery returns them.
pub(crate) fn read_back(dir: &Path, from: i64) -> Vec<Vec<u8>> {
    let mut records = Vec::new();
    recover_after(dir, Zxid(from), |record| records.push(record.bytes.to_vec())).unwrap();
    records
}

pub(crate) fn corral_tool(arguments: &[&str], paths: &[&Path]) -> Run {
    run(Command::new(env!("CARGO_BIN_EXE_corral-tool")).args(arguments).args(paths))
}

pub(crate) fn command() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_corral-tool"));
    command.arg("log");
    command
}

/// Starts a server in this process, whose descriptors it shares with the other tests.
pub(crate) fn embedded(dir: &Path, settings: &[&str]) -> Embedded {
    let settings = [&[TWO_THREADS], settings].concat().into_iter().map(str::to_owned).collect();
    Embedded::start(&EmbeddedOptions { dir: dir.to_owned(), settings }).unwrap()
}

/// Runs the `corral-tool log` command `what` on a directory.
pub(crate) fn run_on_dir(what: &str, dir: &Path, more: &[&str]) -> Run {
    run(command().arg(what).arg(dir).args(more))
}

/// The contents of all files in a directory.
pub(crate) fn contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths.map(|path| (path.clone(), fs::read(&path).unwrap())).collect()
}

/// Copies the contents of a directory into `to`, which need not exist.
pub(crate) fn copy_dir(from: &Path, to: &Path) {
    succeed(Command::new("cp").arg("-aT").args([from, to]));
}

/// Flips all bits of one byte.
pub(crate) fn flip(path: &Path, at: u64) {
    let byte = fs::read(path).unwrap()[at as usize];
    overwrite(path, at, &[!byte]);
}

/// The path of a segment, closed or not. For a missing segment, the path that it would have.
pub(crate) fn file(dir: &Path, number: u32) -> PathBuf {
    let found = segment::list(dir).unwrap().into_iter().find(|(found, _)| *found == number);
    found.map_or_else(|| dir.join(segment::file_name(number)), |(_, path)| path)
}

/// Returns true if a segment holds any batch.
pub(crate) fn has_batches(path: &Path) -> bool {
    let (number, _) = segment::parse_name(path).unwrap();
    OpenSegment::open(number, path.to_owned()).unwrap().batch(FIRST_BATCH).unwrap().is_ok()
}

/// Repairs `dir` into a temporary directory. Returns that directory and the tool's output.
pub(crate) fn repair(dir: &Path, more: &[&str]) -> (TempDir, String) {
    let new = temp_dir();
    let out = run_on_dir("repair", dir, &[&["--to", new.path().to_str().unwrap()], more].concat()).expect_success();
    (new, out)
}

/// The state that `ls` shows in this row of its table, counted from 1.
pub(crate) fn state(dir: &Path, number: usize) -> String {
    let out = run_on_dir("ls", dir, &[]).expect_success();
    let line = out.lines().nth(number).unwrap().to_owned();
    line.split_whitespace().skip(11).collect::<Vec<_>>().join(" ")
}
