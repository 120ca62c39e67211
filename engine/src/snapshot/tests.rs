//! Tests of snapshots: written, read back, truncated and corrupted.

use super::format::{BLOCK_BYTES, BLOCK_BYTES_MAX, BlockHeader, Compression, Kind};
use super::received::ReceivedSnapshot;
use super::writer::{LogDependency, SnapshotOptions, take, write_after_log};
use super::{file_name, fuzzy_range, list, reader, spare};
use crate::disk::lease;
use crate::error::StorageError;
use crate::history::retention::take_snapshot;
use crate::tree::Tree;
use crate::tree::image::SiblingWalk;
use crate::txnlog::SyncBarrier;
use corral_proto::txn::CreateTxn;
use corral_proto::{AclList, Jute, SessionId, Txn, TxnEntry, TxnHeader, Xid, Zxid};
use parking_lot::RwLock;
use std::fs;
use std::io::Read;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::sync::atomic::AtomicBool;

fn entry(zxid: i64, txn: Txn<'_>) -> TxnEntry<'_> {
    let header = TxnHeader { session: SessionId(7), cxid: Xid(1), zxid: Zxid(zxid), time_ms: 1000 + zxid };
    TxnEntry { header, txn, digest: None }
}

fn apply(tree: &mut Tree, zxid: i64, txn: Txn<'_>) {
    tree.apply(&entry(zxid, txn), None);
}

fn grown(nodes: i64) -> Tree {
    let mut tree = Tree::new(1);
    apply(&mut tree, 1, Txn::CreateSession { timeout_ms: 4000 });
    for n in 0..nodes {
        let path = format!("/n{n}");
        let data = vec![n as u8; 100 + n as usize % 300];
        let acl = if n % 3 == 0 { AclList::READ_ONLY } else { AclList::OPEN };
        let create =
            CreateTxn { path: &path, data: Some(&data), acl, ephemeral: n % 5 == 0, parent_cversion: n as i32 + 1 };
        apply(&mut tree, n + 2, Txn::Create(create));
    }
    tree
}

fn dump(tree: &Tree) -> Vec<String> {
    let mut nodes = Vec::new();
    tree.walk(0, usize::MAX, |path, image| {
        nodes.push(format!("{path} {image:?}"));
        true
    });
    nodes.sort();
    nodes
}

fn options(dir: &tempfile::TempDir, compression: Compression) -> SnapshotOptions {
    SnapshotOptions { files: crate::disk::files::real(), dir: dir.path().to_owned(), compression, rate_limit: 0 }
}

#[test]
fn a_snapshot_gives_the_tree_back_in_every_compression() {
    let tree = RwLock::new(grown(6000));
    for compression in Compression::ALL {
        let dir = crate::temp_dir();
        let options = options(&dir, compression);
        let taken = take(&options, &tree, 99, &AtomicBool::new(false)).unwrap().unwrap();
        assert_eq!(list(dir.path()).unwrap(), [(Zxid(6001), taken.path.clone())]);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "nothing else is left");
        assert_eq!(fs::metadata(&taken.path).unwrap().len(), taken.file_bytes);
        let (back, summary) = reader::load(&taken.path, 2, |_| ()).unwrap();
        assert_eq!(back.check_whole(), Ok(()));
        assert_eq!(dump(&back), dump(&tree.read()));
        assert_eq!(back.sessions(), tree.read().sessions());
        assert_eq!((back.ephemeral_count(), back.bytes()), (tree.read().ephemeral_count(), tree.read().bytes()));
        assert!(summary.blocks > 3, "{summary:?}");
        assert!(summary.footer.nodes == 6004, "{summary:?}");
        assert_eq!(summary.header.wall_ms, 99);
        let others = summary.footer.raw_bytes - back.snapshot_bytes();
        assert!(others < 100, "beside the nodes there are one session and two lists: {others} bytes");
    }
}

#[test]
fn every_corrupt_byte_and_every_cut_is_found() {
    let tree = RwLock::new(grown(20));
    for compression in Compression::ALL {
        let dir = crate::temp_dir();
        let taken = take(&options(&dir, compression), &tree, 0, &AtomicBool::new(false)).unwrap().unwrap();
        let whole = fs::read(&taken.path).unwrap();
        let path = dir.path().join(file_name(Zxid(1)));
        let check = |bytes: &[u8], what: String| {
            fs::write(&path, bytes).unwrap();
            let result = reader::load(&path, 1, |_| ());
            assert!(matches!(result, Err(StorageError::Corrupt { .. })), "{compression:?}: {what}: {result:?}");
        };
        for at in 0..whole.len() {
            let mut broken = whole.clone();
            broken[at] ^= 1 << (at % 8);
            check(&broken, format!("byte {at}"));
        }
        for len in (0..whole.len()).step_by(7) {
            check(&whole[..len], format!("cut at {len}"));
        }
        check(&[&whole[..], &[0]].concat(), "something behind the footer".to_owned());
    }
}

/// Regression test: a node of more than 1 GiB made every snapshot unreadable, and the log was deleted for them.
#[test]
fn a_block_is_written_only_if_it_can_be_read() {
    let block = |len| BlockHeader::new(Kind::Nodes, 1, len, b"", 7);
    // The largest node, with the payload before it.
    for len in [1_100_000_000, i32::MAX as usize + BLOCK_BYTES + (256 << 10), BLOCK_BYTES_MAX as usize] {
        let header = block(len).unwrap();
        assert_eq!((BlockHeader::parse(&header.encode()), header.raw_len as usize), (Ok(header), len));
    }
    assert_eq!(block(BLOCK_BYTES_MAX as usize + 1), None);
}

#[test]
fn a_cancelled_snapshot_leaves_no_file() {
    let dir = crate::temp_dir();
    let tree = RwLock::new(grown(100));
    let taken = take(&options(&dir, Compression::None), &tree, 0, &AtomicBool::new(true)).unwrap();
    assert!(taken.is_none());
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}

/// Transactions are applied while a snapshot is taken. The replay adds them to the image.
#[test]
fn transactions_go_on_while_a_snapshot_is_taken() {
    let dir = crate::temp_dir();
    let tree = RwLock::new(grown(20_000));
    let start = tree.read().last_applied().0;
    let options = SnapshotOptions { rate_limit: 64 << 20, ..options(&dir, Compression::Lz4) };
    let done = AtomicBool::new(false);
    let mut log = Vec::new();
    let taken = std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let taken = take(&options, &tree, 0, &AtomicBool::new(false));
            done.store(true, std::sync::atomic::Ordering::SeqCst);
            taken
        });
        let mut zxid = start;
        while !done.load(std::sync::atomic::Ordering::SeqCst) {
            zxid += 1;
            let path = format!("/n{}", (zxid * 7919) % 20_000);
            let txn = if zxid % 2 == 0 {
                Txn::Delete { path: &path }
            } else {
                Txn::SetData { path: &path, data: Some(b"later"), version: zxid as i32 }
            };
            log.push((zxid, entry(zxid, txn).to_vec()));
            apply(&mut tree.write(), zxid, txn);
        }
        writer.join().unwrap().unwrap().unwrap()
    });
    assert!(taken.footer.end > taken.footer.start, "something was applied meanwhile");
    let (mut back, _) = reader::load(&taken.path, 1, |_| ()).unwrap();
    for (_, bytes) in log.iter().filter(|(zxid, _)| *zxid > taken.footer.start.0) {
        back.apply(&TxnEntry::decode(bytes).unwrap(), None);
    }
    assert_eq!(back.check_whole(), Ok(()));
    assert_eq!(dump(&back), dump(&tree.read()));
}

/// A leader's tree may be ahead of its log. A snapshot that got its name before the log caught up could not be
/// restored after a power loss.
#[test]
fn a_snapshot_gets_its_name_after_the_log_is_durable() {
    let tree = RwLock::new(grown(10));
    let dir = crate::temp_dir();
    let options = options(&dir, Compression::None);
    let polls = std::cell::Cell::new(0);
    let cancel = AtomicBool::new(false);
    let is_durable = |upto: Zxid| {
        assert_eq!(upto, tree.read().last_applied());
        assert_eq!(list(dir.path()).unwrap(), [], "it has no name yet");
        polls.set(polls.get() + 1);
        polls.get() == 3
    };
    let log = LogDependency { is_durable, barrier: SyncBarrier::default() };
    assert!(write_after_log(&options, &tree, 1, &cancel, log).unwrap().is_some());
    assert_eq!((polls.get(), list(dir.path()).unwrap().len()), (3, 1));
    let never = crate::temp_dir();
    let options = SnapshotOptions { dir: never.path().to_owned(), ..options };
    let stops = |_| {
        cancel.store(true, std::sync::atomic::Ordering::Relaxed);
        false
    };
    let log = LogDependency { is_durable: stops, barrier: SyncBarrier::default() };
    assert!(write_after_log(&options, &tree, 1, &cancel, log).unwrap().is_none());
    assert_eq!(fs::read_dir(never.path()).unwrap().count(), 0, "nothing is left behind");
}

/// Regression: a job that began after its leader had stepped down named the snapshot after an uncommitted transaction.
#[test]
fn no_snapshot_begins_on_a_tentative_tree() {
    let tree = RwLock::new(grown(10));
    let dir = crate::temp_dir();
    let options = options(&dir, Compression::None);
    let cancel = AtomicBool::new(false);
    tree.write().set_tentative(true);
    assert!(take(&options, &tree, 1, &cancel).unwrap().is_none());
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    tree.write().set_tentative(false);
    assert!(take(&options, &tree, 1, &cancel).unwrap().is_some());
}

/// Regression: the walk never ended while clients created nodes faster than it passed them.
#[test]
fn a_walk_ends_although_the_tree_grows_faster() {
    let mut tree = grown(1000);
    let mut walk = SiblingWalk::new(&tree);
    let mut steps = 0;

    while walk.step(&tree, 10, |_, _| true) {
        steps += 1;
        assert!(steps < 120);

        for _ in 0..20 {
            let zxid = tree.last_applied().0 + 1;
            let path = format!("/later{zxid}");
            let create =
                CreateTxn { path: &path, data: None, acl: AclList::OPEN, ephemeral: false, parent_cversion: -1 };
            apply(&mut tree, zxid, Txn::Create(create));
        }
    }
}

#[test]
fn the_workers_report_the_first_error_in_the_file() {
    let dir = crate::temp_dir();
    let path = take(&options(&dir, Compression::None), &RwLock::new(grown(40_000)), 0, &AtomicBool::new(false))
        .unwrap()
        .unwrap()
        .path;
    let mut bytes = fs::read(&path).unwrap();
    assert!(bytes.len() > 10 * BLOCK_BYTES, "there are more blocks than may be in flight");

    bytes.pop();
    for at in (0..bytes.len()).step_by(2 * BLOCK_BYTES).rev() {
        fs::write(&path, &bytes).unwrap();
        let sequential = reader::check(&path, bytes.len() as u64, &bytes[..]).unwrap_err().to_string();
        assert_eq!(reader::load(&path, 1, |_| ()).unwrap_err().to_string(), sequential);
        bytes[at] ^= 1;
    }
}

/// Writes `tree` as if it arrived from a leader.
fn receive(tree: &Tree, file: &mut ReceivedSnapshot) {
    for (id, timeout_ms) in tree.sessions() {
        file.session(*id, *timeout_ms);
    }
    file.acl(AclList::OPEN);
    file.acl(AclList::READ_ONLY);
    tree.walk(0, usize::MAX, |path, image| {
        file.node(path, image.data, (image.acl == AclList::READ_ONLY).into(), image.stat);
        true
    });
}

#[test]
fn a_received_snapshot_has_the_tree_once_it_is_finished_and_is_deleted_unless_it_is_adopted() {
    let tree = grown(6000);
    for has_thread in [false, true] {
        let dir = crate::temp_dir();
        let mut file = ReceivedSnapshot::new(&options(&dir, Compression::Zstd), tree.last_applied(), 0);
        if has_thread {
            file.start_thread();
        }
        receive(&tree, &mut file);
        assert_eq!(file.durable_file(), None);

        file.finish(tree.digest());
        let (back, summary) = reader::load(&file.durable_file().unwrap(), 2, |_| ()).unwrap();
        assert_eq!((dump(&back), back.sessions()), (dump(&tree), tree.sessions()));
        assert_eq!((summary.footer.digest, back.last_applied()), (Some(back.digest()), tree.last_applied()));

        drop(file);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}

/// Regression: the caller waited for a writer whose disk had stalled.
#[test]
fn a_received_snapshot_is_given_up_instead_of_waiting_for_its_writer() {
    let tree = grown(2000);
    let stat = tree.persisted(tree.find("/n1").unwrap());
    let value = vec![0; 1 << 20];
    let dir = crate::temp_dir();
    let mut file = ReceivedSnapshot::new(&options(&dir, Compression::None), tree.last_applied(), 0);
    let writer = file.detach_writer();
    let files = || fs::read_dir(dir.path()).unwrap().count();

    receive(&tree, &mut file);
    assert_eq!(files(), 0, "only the writer uses the disk");
    writer.step();
    assert_eq!(files(), 1);

    let mut is_full_after = |nodes| {
        for _ in 0..nodes {
            file.node("/large", Some(&value), 0, stat);
        }
        file.is_queue_full()
    };
    assert!(!is_full_after(3));
    assert!(is_full_after(3));
    assert!(!is_full_after(20), "a caller that does not pause loses the file");

    assert!(writer.has_work());
    writer.step();
    assert_eq!(files(), 0);
    file.finish(tree.digest());
    assert_eq!(file.durable_file(), None);
}

#[test]
fn a_prepared_block_with_an_invalid_record_is_corrupt() {
    let tree = grown(10);
    let stat = tree.persisted(tree.find("/n1").unwrap());
    for (path, acl, why) in [("/a//b", 0, "a node has an invalid path"), ("/a", 2, "a missing access control list")] {
        let dir = crate::temp_dir();
        let mut file = ReceivedSnapshot::new(&options(&dir, Compression::None), tree.last_applied(), 0);
        receive(&tree, &mut file);
        file.node(path, None, acl, stat);
        file.acl(AclList::UNKNOWN);
        file.finish(tree.digest());

        let error = reader::load(&file.durable_file().unwrap(), 1, |_| ()).unwrap_err().to_string();
        assert!(error.contains(why), "{error}");
    }
}

#[test]
fn a_purged_snapshot_is_overwritten_unless_it_has_a_reader_or_another_name() {
    let dir = crate::temp_dir();
    let options = options(&dir, Compression::None);
    let mut zxid = 10_000;
    // Each snapshot is smaller than the file that it may overwrite.
    let mut next = || {
        zxid += 100;
        let mut tree = grown(15_000 - zxid);
        apply(&mut tree, zxid, Txn::Error(-1));
        let digest = tree.digest();
        let log = LogDependency { is_durable: |_| true, barrier: SyncBarrier::default() };
        take_snapshot(log, &options, &RwLock::new(tree), &[], Some(1), 0, &AtomicBool::new(false));

        let [(_, path)] = list(dir.path()).unwrap().try_into().unwrap();
        assert_eq!(reader::load(&path, 1, |_| ()).unwrap().0.digest(), digest);
        path
    };

    let first = next();
    let has_leases = lease::is_open_elsewhere(&first).is_ok();
    let inode = fs::metadata(first).unwrap().ino();
    next();
    assert_eq!(spare::bytes(dir.path()) > 0, has_leases);
    let third = next();
    assert!(!has_leases || fs::metadata(&third).unwrap().ino() == inode);

    let expected = fs::read(&third).unwrap();
    let mut reader = fs::File::open(&third).unwrap();
    let link = dir.path().join("link");
    fs::hard_link(next(), &link).unwrap();
    let linked = fs::read(&link).unwrap();
    fs::set_permissions(next(), fs::Permissions::from_mode(0o777)).unwrap();
    for _ in 0..3 {
        assert_eq!(fs::metadata(next()).unwrap().mode() & 0o111, 0, "permissions are not inherited");
    }

    let mut read = Vec::new();
    reader.read_to_end(&mut read).unwrap();
    assert!(read == expected && fs::read(&link).unwrap() == linked);
}

/// Regression: after a restart, a member took the skew of its leader for a divergence if the fuzzy range was empty.
#[test]
fn only_a_snapshot_that_is_recorded_so_may_begin_with_a_skew() {
    for (end, may_have_skew) in [(5, true), (9, true), (5, false), (9, false)] {
        let dir = tempfile::tempdir().unwrap();
        let options = options(&dir, Compression::None);
        let mut tree = Tree::new(1);
        apply(&mut tree, 5, Txn::Error(-101));
        let path = take(&options, &tree.into(), 0, &false.into()).unwrap().unwrap().path;

        fuzzy_range::record(&*options.files, &options.dir, Zxid(end), may_have_skew).unwrap();
        let (tree, summary) = reader::load(&path, 1, |_| ()).unwrap();
        assert_eq!((tree.skew().is_some(), summary.footer.end), (may_have_skew, Zxid(end)));
    }
}
