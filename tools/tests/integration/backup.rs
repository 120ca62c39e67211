//! Backups of a server that is running, and restores to many moments. Each must equal what the server's log says.

use crate::common::{self, copy_dir, corral_tool, log_options, read_back};
use corral_engine::disk::files::real;
use corral_engine::disk::pwrite::Pwrite;
use corral_engine::disk::{LogSync, WriteMode};
use corral_engine::history::epochs::Epochs;
use corral_engine::history::{DataLayout, from_backup, quarantine, restore};
use corral_engine::tree::image::Builder;
use corral_engine::txnlog::chain::BatchRef;
use corral_engine::txnlog::{LiveLogReader, Log, LogOptions, recover_after, segment};
use corral_engine::{Corruption, Tree, snapshot};
use corral_net::client::{BlockingClient, Session};
use corral_proto::request::{CreateRequest, Request, SetDataRequest};
use corral_proto::{AclList, SessionId, Txn, TxnEntry, TxnHeader, Xid, Zxid};
use corral_server::conversion::log_writer::Writer;
use corral_server::process::embedded::Embedded;
use corral_testkit::backups::{CAVEAT, back_up};
use corral_testkit::ensemble::PUBLIC_PASSWORDS;
use corral_testkit::output::{Run, run};
use corral_testkit::{StopGuard, WAIT_MAX, build_dir, succeed, temp_dir, wait_until, write_snapshot};
use corral_tools::backup::manifest::Manifest;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

fn start(dir: &Path, retained: usize) -> Embedded {
    let retained = format!("autopurge.snapRetainCount={retained}");
    common::embedded(dir, &["snapCount=300", "preAllocSize=64", "log.sync=none", &retained])
}

/// Writes to the server while `during` runs. That gets a function which waits for this many more writes.
fn under_load(server: &Embedded, during: impl FnOnce(&dyn Fn(u64))) {
    let written = AtomicU64::new(0);
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for number in 0..2 {
            let written = &written;
            let stop = &stop;
            let address = server.address();
            scope.spawn(move || {
                let mut client = BlockingClient::connect(address, Session::new(WAIT_MAX), WAIT_MAX).unwrap();
                for n in 0.. {
                    let path = format!("/{number}-{}-{n}", client.session().id);
                    let create = CreateRequest { path: &path, data: None, acl: AclList::OPEN, flags: n % 2 };
                    client.request(&Request::Create(create)).unwrap();
                    let set = SetDataRequest { path: &path, data: Some(&[7; 100]), version: 0 };
                    client.request(&Request::SetData(set)).unwrap();
                    written.fetch_add(2, Ordering::Relaxed);
                    if stop.load(Ordering::Relaxed) {
                        return;
                    }
                }
            });
        }

        let more = |count: u64| {
            let before = written.load(Ordering::Relaxed);
            for total in before..=before + count {
                wait_until("the next write completes", || written.load(Ordering::Relaxed) >= total);
            }
        };
        let _stop = StopGuard(&stop);
        during(&more);
    });
}

fn write_and_stop(server: Embedded, writes: u64) {
    under_load(&server, |more| more(writes));
    server.stop().unwrap();
}

fn dump(tree: &Tree) -> (Vec<String>, Zxid) {
    (corral_testkit::contents(tree), tree.last_applied())
}

fn restored(dir: &Path) -> Tree {
    restore::restore(&dir.join("corral-snapshots"), &dir.join("corral-log"), 1, |_| ()).unwrap().tree
}

fn bases(backup: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(backup).unwrap().map(|entry| entry.unwrap().path());
    let mut bases: Vec<_> = entries.filter(|path| path.is_dir()).collect();
    bases.sort();
    bases
}

#[test]
fn a_restore_gives_what_the_log_of_the_running_server_says_at_any_zxid_and_time() {
    let dir = temp_dir();
    let [data, backup] = ["data", "backup"].map(|name| dir.path().join(name));
    let server = start(&data, 1_000_000);
    under_load(&server, |more| {
        more(1000);
        for run in 0..5 {
            let out = back_up(&data, &backup).expect_success();
            assert!(out.contains(if run == 0 { "a complete copy" } else { " added, up to " }), "{out}");
            more(300);
        }
    });
    server.stop().unwrap();
    assert!(back_up(&data, &backup).expect_success().contains(" added"));
    assert!(back_up(&data, &backup).expect_success().contains(" 0 transactions added"));

    let log = read_back(&data.join("corral-log"), 0);
    let [base] = &bases(&backup)[..] else { panic!("the server has deleted nothing") };
    let first = corral_tool(&["restore", "--zxid", "1"], &[&backup, &dir.path().join("early")]);
    first.expect_message(1, "the backup begins with transaction");
    let count = log.len();
    let mut tree = Tree::new(1);
    let copied = restored(base).last_applied();
    for (index, bytes) in log.iter().enumerate() {
        let entry = corral_proto::TxnEntry::decode(bytes).unwrap();
        tree.apply(&entry, None);
        let zxid = entry.header.zxid;
        if index + 1 == count {
            assert_eq!(zxid, copied);
        } else if index < count * 2 / 3 || index % (count / 12) != 0 {
            continue;
        }
        let new = dir.path().join(format!("{zxid}"));
        let out = corral_tool(&["restore", "--zxid", &zxid.to_string()], &[&backup, &new]).expect_success();
        assert!(out.contains(&format!("up to transaction {zxid}")), "{out}");
        assert_eq!(dump(&restored(&new)), dump(&tree));
        // Several transactions may have the same time. All of them are restored.
        let time = entry.header.time_ms.to_string();
        let timed = dir.path().join(format!("{zxid}-time"));
        corral_tool(&["restore", "--time", &time], &[&backup, &timed]).expect_success();
        let last = restored(&timed).last_applied();
        assert!(last >= zxid, "{last} {zxid}");
        assert!(last.0 < zxid.0 + 100, "{last} {zxid}");
        fs::remove_dir_all(&new).unwrap();
        fs::remove_dir_all(&timed).unwrap();
    }
    let late = corral_tool(&["restore", "--zxid", "0xfffffff"], &[&backup, &dir.path().join("late")]);
    late.expect_message(1, "the backup ends with transaction");
    let late = corral_tool(&["restore", "--time", "2999-01-01"], &[&backup, &dir.path().join("late")]);
    late.expect_message(1, "the backup ends at");

    let new = dir.path().join("new");
    corral_tool(&["restore"], &[&backup, &new]).expect_success();
    assert_eq!(dump(&restored(&new)), dump(&tree));
    write_and_stop(start(&new, 3), 10);
}

/// Creates the directories of a base, and begins its log after this transaction.
fn new_base(base: &Path, after: Zxid) -> Writer {
    for name in ["corral-snapshots", "corral-log"] {
        fs::create_dir_all(base.join(name)).unwrap();
    }
    Writer::new(&base.join("corral-log"), 4 << 20, BatchRef::default(), after).unwrap()
}

/// Makes a backup of these transactions, each with its zxid and its time.
fn write_backup(backup: &Path, txns: &[(i64, i64)]) {
    let mut writer = new_base(&backup.join("base-000001-0000000000000000"), Zxid::ZERO);
    for (zxid, time_ms) in txns {
        let header = TxnHeader { session: SessionId(*zxid), cxid: Xid(0), zxid: Zxid(*zxid), time_ms: *time_ms };
        writer.append(&TxnEntry { header, txn: Txn::CreateSession { timeout_ms: 1000 }, digest: None }).unwrap();
    }
    writer.finish().unwrap();
    Manifest::default().commit(backup).unwrap();
}

#[test]
fn a_moment_is_found_although_the_clock_went_back() {
    let dir = temp_dir();
    let [backup, new] = ["backup", "new"].map(|name| dir.path().join(name));
    let at = |times: &[i64], time_ms: i64| {
        let _ = (fs::remove_dir_all(&backup), fs::remove_dir_all(&new));
        write_backup(&backup, &(1..).zip(times.iter().copied()).collect::<Vec<_>>());
        corral_tool(&["restore", "--time", &time_ms.to_string()], &[&backup, &new])
    };
    // The clock was ahead at first.
    let out = at(&[9000, 9001, 100, 200, 300], 250).expect_success();
    assert!(out.contains("up to transaction 0x4 of 1970-01-01T00:00:00.200Z"), "{out}");
    // It was ahead for a while.
    let run = at(&[100, 9000, 9001, 200, 300], 250).expect_code(0);
    assert!(run.out.contains("up to transaction 0x4"), "{run:?}");
    assert!(run.err.lines().count() == 1, "{run:?}");
    assert!(run.err.contains("0x1 (1970-01-01T00:00:00.100Z)"), "{run:?}");
    assert!(run.err.contains("--zxid"), "{run:?}");
    at(&[100, 200], 50).expect_message(1, "the backup begins at 1970-01-01T00:00:00.100Z");
    assert!(!new.exists());
}

/// The other members would bring the restored one back to the present.
#[test]
fn a_restore_says_what_the_other_members_of_an_ensemble_need() {
    let dir = temp_dir();
    let [backup, new] = ["backup", "new"].map(|name| dir.path().join(name));
    write_backup(&backup, &[(0x2_0000_0001, 100), (0x2_0000_0002, 200)]);
    let run = corral_tool(&["restore"], &[&backup, &new]).expect_code(0);
    assert!(run.err.lines().count() == 2, "{run:?}");
    assert!(run.err.contains(CAVEAT), "the manifest records no commit point: {run:?}");
    assert!(run.err.contains("All members must stay stopped"), "{run:?}");
    assert!(run.err.contains("either empty or restored with `--zxid 0x200000002`"), "{run:?}");
    assert_eq!(from_backup::read(&new), Some(Zxid::new(2, 2)), "the server says it, too");
}

#[test]
fn a_new_base_begins_when_the_server_has_deleted_what_comes_next() {
    let dir = temp_dir();
    let [data, backup] = ["data", "backup"].map(|name| dir.path().join(name));
    let server = start(&data, 3);
    under_load(&server, |more| {
        for _ in 0..3 {
            more(100);
            let segments = || segment::list(&data.join("corral-log")).unwrap();
            let (newest, _) = segments().pop().unwrap();
            wait_until("the server has deleted these segments", || segments()[0].0 > newest);

            let run = back_up(&data, &backup).expect_code(0);
            assert!(run.out.contains("a complete copy"), "{run:?}");
        }
    });
    server.stop().unwrap();
    let bases = bases(&backup);
    assert_eq!(bases.len(), 3);
    let last = restored(&bases[0]).last_applied();
    for (zxid, code) in [(last, 0), (Zxid(last.0 + 1), 1)] {
        let run =
            corral_tool(&["restore", "--zxid", &zxid.to_string()], &[&backup, &dir.path().join(zxid.to_string())]);
        assert_eq!(run.code, Some(code), "{run:?}");
        assert!(code == 0 || run.expect_exit(1).contains("has a gap between"), "{run:?}");
    }
    let mut log = LiveLogReader::open(&bases[0].join("corral-log"), last).unwrap();
    let mut time_ms = 0;
    while log.next_batch(|record| time_ms = record.entry.header.time_ms).unwrap().is_continue() {}
    for (time_ms, words) in [(time_ms, "has a gap between"), (1, "the backup begins at ")] {
        let run = corral_tool(&["restore", "--time", &time_ms.to_string()], &[&backup, &dir.path().join("time")]);
        run.expect_message(1, words);
    }
}

/// Makes a log of several segments, and records its end.
fn write_some(data: &Path) {
    let server = common::embedded(data, &["preAllocSize=64", "autopurge.snapRetainCount=3", PUBLIC_PASSWORDS]);
    write_and_stop(server, 200);
}

fn segments(data: &Path) -> Vec<PathBuf> {
    segment::list(&data.join("corral-log")).unwrap().into_iter().map(|(_, path)| path).collect()
}

#[test]
fn a_log_that_cannot_be_read_on_is_a_failure_and_what_is_whole_is_copied() {
    let dir = temp_dir();
    let [data, copies, new] = ["data", "backup", "new"].map(|name| dir.path().join(name));
    write_some(&data);
    let whole = restored(&data).last_applied();
    let segment = segments(&data)[0].clone();
    common::flip(&segment, 3 * 4096 + 80);
    for _ in 0..2 {
        let run = back_up(&data, &copies);
        let error = run.expect_exit(1);
        assert!(error.contains("is incomplete"), "{error}");
        assert!(error.contains(segment.to_str().unwrap()), "{error}");
        assert!(error.contains("is corrupt at offset"), "{error}");
        assert!(error.contains("snapshot?streaming=false"), "{error}");
    }
    let [base] = &bases(&copies)[..] else { panic!("one base") };
    let copied = restored(base).last_applied();
    assert!(copied > Zxid::ZERO);
    assert!(copied < whole);
    corral_tool(&["restore"], &[&copies, &new]).expect_message(0, "cannot be checked");
    assert_eq!(restored(&new).last_applied(), copied);

    // Once the corruption is gone, the copy goes on. So it does up to a segment whose header is corrupt.
    common::flip(&segment, 3 * 4096 + 80);
    let second = segments(&data)[1].clone();
    common::flip(&second, 20);
    let run = back_up(&data, &copies);
    run.expect_message(1, &format!("{} is corrupt at offset 0", second.display()));
    assert!(!run.err.contains("start empty"), "{run:?}");
    assert!(restored(&bases(&copies)[0]).last_applied() > copied, "{run:?}");
    common::flip(&second, 20);
    assert!(back_up(&data, &copies).expect_success().contains(" added"));
    assert_eq!(dump(&restored(&bases(&copies)[0])), dump(&restored(&data)));

    // The end of the log may be missing, and nothing behind it says so. But the server has recorded how far the log
    // went.
    let last = segments(&data).into_iter().rfind(|path| common::has_batches(path)).unwrap();
    fs::remove_file(last).unwrap();
    fs::remove_dir_all(&copies).unwrap();
    back_up(&data, &copies).expect_message(1, &format!("but the server has logged {whole}"));
}

#[test]
fn a_later_snapshot_replaces_what_cannot_be_copied() {
    let dir = temp_dir();
    let [data, copies] = ["data", "backup"].map(|name| dir.path().join(name));
    write_some(&data);
    let segment = segments(&data)[0].clone();
    common::flip(&segment, 3 * 4096 + 80);
    back_up(&data, &copies).expect_exit(1);
    common::flip(&segment, 3 * 4096 + 80);
    write_and_stop(start(&data, 1_000_000), 1000);
    common::flip(&segment, 3 * 4096 + 80);
    let run = back_up(&data, &copies).expect_code(0);
    assert!(run.err.contains("starting a new base backup"), "{run:?}");
    assert_eq!(bases(&copies).len(), 2);
    common::flip(&segment, 3 * 4096 + 80);
    assert_eq!(dump(&restored(&bases(&copies)[1])), dump(&restored(&data)));
}

/// Regression: a leader's snapshot counted as complete before the transactions had come that make it whole.
#[test]
fn a_leaders_snapshot_is_copied_only_when_it_is_whole() {
    let dir = temp_dir();
    let [data, new] = ["data", "new"].map(|name| dir.path().join(name));
    write_some(&data);
    let mut epochs = Epochs::open(real(), &data, restored(&data).last_applied()).unwrap();
    for what in ["backup", "export"] {
        epochs.set_incomplete(true).unwrap();
        assert!(corral_tool(&[what], &[&data, &new]).expect_exit(1).contains("leader"), "{what}");
        epochs.set_incomplete(false).unwrap();
        let run = corral_tool(&[what], &[&data, &new]);
        if what == "backup" {
            run.expect_message(1, CAVEAT);
        } else {
            run.expect_success();
        }
        fs::remove_dir_all(&new).unwrap();
    }
}

/// Regression: a point inside the fuzzy range of a leader's snapshot gave a state that never existed, and a replay of
/// that range counted as digest mismatches.
#[test]
fn the_fuzzy_range_of_a_leaders_snapshot_cannot_be_restored_and_has_no_mismatches() {
    let dir = temp_dir();
    let [backup, new] = ["backup", "new"].map(|name| dir.path().join(name));
    let base = backup.join("base-000001-0000000000000001");
    let mut writer = new_base(&base, Zxid(1));
    let mut leader = Tree::new(1);
    let mut image = Builder::new(1);
    // The image has transaction 4, but not 2 and 3.
    for (zxid, path, version) in [(1, "/", 1), (2, "/", 2), (3, "/", 3), (4, "/zookeeper", 1), (5, "/", 4)] {
        let header = TxnHeader { session: SessionId(1), cxid: Xid(0), zxid: Zxid(zxid), time_ms: 0 };
        let entry = TxnEntry { header, txn: Txn::SetData { path, data: None, version }, digest: None };
        leader.apply(&entry, None);
        if zxid > 1 {
            writer.append(&TxnEntry { digest: Some(leader.digest()), ..entry }).unwrap();
        }
        if zxid == 1 || zxid == 4 {
            image.node(path, &leader.image(leader.find(path).unwrap())).unwrap();
        }
    }
    writer.finish().unwrap();
    write_snapshot(&base, image.finish_fuzzy(Zxid(1)));
    Manifest::default().commit(&backup).unwrap();

    for zxid in ["1", "3"] {
        let run = corral_tool(&["restore", "--zxid", zxid], &[&backup, &new]);
        run.expect_message(1, "the backup begins with transaction 0x4");
    }
    corral_tool(&["restore", "--zxid", "4"], &[&backup, &new]).expect_success();
    let tree = restored(&base);
    assert_eq!((tree.digest(), tree.differences()), (leader.digest(), 0));
}

/// A server that misses a segment goes on in a new one, with a batch without records, and takes a snapshot.
/// Regression: such a log seemed to end with transaction 0.
#[test]
fn a_copy_during_the_repair_of_a_log_is_not_complete() {
    let dir = temp_dir();
    let [data, copies] = ["data", "backup"].map(|name| dir.path().join(name));
    write_some(&data);
    let last = segments(&data).into_iter().rfind(|path| common::has_batches(path)).unwrap();
    let mode = WriteMode { sync: LogSync::None, ..common::mode() };
    let options = LogOptions { mode, ..log_options(&data.join("corral-log")) };
    let recovered = recover_after(&options.dir, Zxid::ZERO, |_| ()).unwrap();
    let mut log = Log::open(&options, Pwrite::new(LogSync::None), &recovered, Arc::new(|| ())).unwrap();
    log.renew();
    wait_until("the log has a new segment", || {
        log.submit(Duration::ZERO, |_| ()).unwrap();
        log.complete(|_| ()).unwrap();
        log.renewed_after().is_some()
    });
    drop(log);
    fs::remove_file(segments(&data).into_iter().rfind(|path| *path < last).unwrap()).unwrap();
    fs::remove_file(data.join("corral-log-end")).unwrap();
    let run = back_up(&data, &copies);
    run.expect_message(1, "is incomplete");
    assert!(run.err.contains("this segment is missing"), "{run:?}");
}

#[test]
fn only_the_log_that_the_server_writes_is_copied() {
    let dir = temp_dir();
    let [data, other, fast, copies, new] = ["data", "other", "fast", "backup", "new"].map(|name| dir.path().join(name));
    for dir in [&data, &other] {
        write_some(dir);
    }
    // The log moves to its own disk, and the old copy stays.
    fs::create_dir(&fast).unwrap();
    copy_dir(&data.join("corral-log"), &fast.join("corral-log"));
    fs::copy(data.join("corral-identity"), fast.join("corral-identity")).unwrap();
    let log_home = format!("dataLogDir={}", fast.display());
    let server = common::embedded(&data, &[&log_home, "preAllocSize=64", PUBLIC_PASSWORDS]);
    under_load(&server, |more| more(100));
    let copied = back_up(&data, &copies).expect_success();
    server.stop().unwrap();
    let tree = restore::restore(&data.join("corral-snapshots"), &fast.join("corral-log"), 1, |_| ()).unwrap().tree;
    assert!(back_up(&data, &copies).expect_success().contains(" added"), "{copied}");
    assert_eq!(dump(&restored(&bases(&copies)[0])), dump(&tree));

    let listed = |dir: &Path| corral_tool(&["log", "dump"], &[dir]).expect_success();
    assert!(listed(&data) == listed(&fast));
    assert!(listed(&data) != listed(&data.join("corral-log")));

    let named = |what: &str, log: &Path| corral_tool(&[what, "--log-dir", log.to_str().unwrap()], &[&data, &new]);
    for what in ["backup", "export"] {
        let stale = named(what, &data);
        let foreign = named(what, &other);
        let log = data.join("corral-log");
        let words = [log.to_str().unwrap(), "is a copy of the log", fast.to_str().unwrap(), "--log-dir"];
        assert!(words.iter().all(|words| stale.expect_exit(2).contains(words)), "{stale:?}");
        foreign.expect_message(2, "does not belong to");
        assert!(foreign.err.contains(other.to_str().unwrap()), "{foreign:?}");
        assert!(foreign.err.contains("--log-dir"), "{foreign:?}");
        assert!(!new.exists());
    }
    // Earlier servers did not record where their log is.
    fs::write(data.join("corral.lock"), "").unwrap();
    for what in ["backup", "export"] {
        named(what, &data).expect_message(1, "this is an older copy");
        let _ = fs::remove_dir_all(&new);
        named(what, &fast).expect_success();
        fs::remove_dir_all(&new).unwrap();
    }
}

#[test]
fn after_a_rollback_the_copies_follow_the_server() {
    let dir = temp_dir();
    let [data, yesterday, copies, new] = ["data", "yesterday", "backup", "new"].map(|name| dir.path().join(name));
    write_some(&data);
    copy_dir(&data, &yesterday);
    for _ in 0..2 {
        write_some(&data);
        back_up(&data, &copies).expect_success();
    }
    let mut given_up = Vec::new();
    recover_after(&data.join("corral-log"), Zxid::ZERO, |record| given_up.push(record.entry.header)).unwrap();
    fs::remove_dir_all(&data).unwrap();
    copy_dir(&yesterday, &data);
    // It has fewer transactions than the copy, and writes others with the same numbers.
    for run in 0..3 {
        write_and_stop(start(&data, 3), 20);
        let copied = back_up(&data, &copies);
        assert_eq!(copied.out.contains("a complete copy"), run == 0, "{copied:?}");
        assert_eq!((copied.code, bases(&copies).len()), (Some(0), 2), "{copied:?}");
    }
    corral_tool(&["restore"], &[&copies, &new]).expect_success();
    assert_eq!(dump(&restored(&new)), dump(&restored(&data)));
    // What was given up can still be had by its time.
    fs::remove_dir_all(&new).unwrap();
    let before_last = given_up[given_up.len() - 50].time_ms;
    let last = given_up.iter().rfind(|header| header.time_ms <= before_last).unwrap().zxid;
    let out = corral_tool(&["restore", "--time", &before_last.to_string()], &[&copies, &new]).expect_success();
    assert!(out.contains(&format!("up to transaction {last} of")), "{last}: {out}");
}

/// Regression: a member that had quarantined a corrupt history had an empty one, and that became the newest part of the
/// backup.
#[test]
fn a_lost_history_is_not_copied() {
    let dir = temp_dir();
    let [data, copies, new] = ["data", "backup", "new"].map(|name| dir.path().join(name));
    write_some(&data);
    let before = restored(&data);
    back_up(&data, &copies).expect_success();
    drop(Epochs::open(real(), &data, before.last_applied()).unwrap());
    let [data_dir, log_home] = [&data; 2].map(PathBuf::clone);
    let layout = DataLayout { data_dir, log_home, member: None, has_others: true, accept_loss: None };
    let corruption = Corruption { file: segments(&data)[0].clone(), offset: 0, why: "damaged".to_owned() };
    quarantine::corrupt(&real(), &layout, corruption.into()).unwrap();
    for copies in [&copies, &dir.path().join("other")] {
        back_up(&data, copies).expect_message(1, "has discarded its data");
    }
    assert_eq!(bases(&copies).len(), 1);
    corral_tool(&["restore"], &[&copies, &new]).expect_success();
    assert_eq!(dump(&restored(&new)), dump(&before));
}

/// Regression: what was left of the old history counted as all of it.
#[test]
fn a_history_that_a_leaders_snapshot_replaces_is_not_copied() {
    let dir = temp_dir();
    let [data, new] = ["data", "new"].map(|name| dir.path().join(name));
    write_some(&data);
    let adopted = data.join("corral-snapshots/adopted");
    fs::create_dir(&adopted).unwrap();
    fs::write(adopted.join(snapshot::file_name(Zxid::new(2, 0))), "").unwrap();
    for (what, why) in [("backup", "discarded its data"), ("export", "not finished synchronizing")] {
        corral_tool(&[what], &[&data, &new]).expect_message(1, why);
        let _ = fs::remove_dir_all(&new);
    }
    // Once that is complete, the directory is empty.
    fs::remove_dir_all(&adopted).unwrap();
    fs::create_dir(&adopted).unwrap();
    back_up(&data, &new).expect_success();
}

#[test]
fn a_long_log_is_copied_with_few_open_files() {
    let dir = temp_dir();
    let [data, copies] = ["data", "backup"].map(|name| dir.path().join(name));
    let server = common::embedded(&data, &["preAllocSize=64", "log.sync=none"]);
    under_load(&server, |more| {
        while segments(&data).len() < 50 {
            more(100);
        }
    });
    server.stop().unwrap();
    let limited = r#"ulimit -n 32 && exec "$0" backup "$1" "$2""#;
    let run = run(Command::new("sh").args(["-c", limited, env!("CARGO_BIN_EXE_corral-tool")]).args([&data, &copies]));
    assert!(run.expect_success().contains("a complete copy"));
    assert_eq!(dump(&restored(&bases(&copies)[0])), dump(&restored(&data)));
}

/// Regression: both wrote into the same unfinished copy.
#[test]
fn of_two_first_backups_at_the_same_time_one_waits_or_is_refused() {
    let dir = temp_dir();
    let data = dir.path().join("data");
    write_some(&data);
    for round in 0..20 {
        let copies = dir.path().join(format!("backup-{round}"));
        let runs = std::thread::scope(|scope| {
            let both = [(); 2].map(|()| scope.spawn(|| back_up(&data, &copies)));
            both.map(|run| run.join().unwrap())
        });
        // If the first one has ended, the second one finds nothing new.
        let is_right = |run: &Run| run.code == Some(0) || run.expect_exit(1).contains("another backup or restore");
        assert!(runs.iter().all(is_right), "{runs:?}");
        assert!(runs.iter().any(|run| run.code == Some(0)), "{runs:?}");
        let [base] = &bases(&copies)[..] else { panic!("one base") };
        assert_eq!(dump(&restored(base)), dump(&restored(&data)));
    }
}

#[test]
fn frequent_copies_write_only_what_is_new() {
    let dir = temp_dir();
    let [data, copies] = ["data", "backup"].map(|name| dir.path().join(name));
    let server = start(&data, 1_000_000);
    under_load(&server, |more| more(10));
    let mut ends = Vec::new();
    for run in 0..30 {
        under_load(&server, |more| more(1));
        assert_eq!(back_up(&data, &copies).expect_success().contains("a complete copy"), run == 0);
        let [base] = &bases(&copies)[..] else { panic!("one base") };
        let [segment] = &segments(base)[..] else { panic!("one segment") };
        ends.push(segment::parse_name(segment).unwrap().1.expect("a closed segment"));
        // A run that breaks off leaves bytes behind the end, or an unfinished segment.
        let mut file = fs::File::options().append(true).open(segment).unwrap();
        file.write_all(&[7; 5000]).unwrap();
        fs::write(base.join("corral-log/log-0000000002.new"), [7; 5000]).unwrap();
    }
    server.stop().unwrap();
    assert!(ends.is_sorted(), "{ends:?}");
    assert!(ends[29] <= ends[0] + 29 * 8192, "{ends:?}");
    // What was copied is not read again, on neither side.
    common::flip(&segments(&data)[0], 4096 + 80);
    assert!(back_up(&data, &copies).expect_success().contains(" added"));
    common::flip(&segments(&data)[0], 4096 + 80);
    assert_eq!(dump(&restored(&bases(&copies)[0])), dump(&restored(&data)));
}

/// The first released version began a segment with each run, and named a base after its first transaction.
#[test]
fn a_backup_of_an_earlier_version_is_continued() {
    let dir = temp_dir();
    let [data, copies, new] = ["data", "backup", "new"].map(|name| dir.path().join(name));
    write_some(&data);
    let base = copies.join("base-0000000000000000");
    let log = base.join("corral-log");
    let mut writer = new_base(&base, Zxid::ZERO);
    fs::copy(data.join("corral-identity"), copies.join("corral-identity")).unwrap();
    let records = read_back(&data.join("corral-log"), 0);
    for part in records[..60].chunks(20) {
        for bytes in part.iter() {
            writer.append(&TxnEntry::decode(bytes).unwrap()).unwrap();
        }
        writer.finish().unwrap();
        let before = recover_after(&log, Zxid::ZERO, |_| ()).unwrap();
        writer = Writer::resume(&log, 4 << 20, &before).unwrap();
    }
    drop(writer);
    let out = back_up(&data, &copies).expect_success();
    assert!(out.contains(&format!("base-0000000000000000: {} transactions added", records.len() - 60)), "{out}");
    corral_tool(&["restore"], &[&copies, &new]).expect_success();
    assert_eq!(dump(&restored(&new)), dump(&restored(&data)));
}

/// Regression: people were told to export the backup itself, which cannot be done.
#[test]
fn what_an_export_says_about_a_running_server_and_a_backup_works() {
    let dir = temp_dir();
    let [data, copies, new] = ["Bob's data", "BACKUP", "new data"].map(|name| dir.path().join(name));
    let server = start(&data, 3);
    under_load(&server, |more| more(10));
    let run = corral_tool(&["export"], &[&data, &new]);
    let stderr = run.expect_exit(1);
    let commands: Vec<&str> = stderr.split('`').skip(1).step_by(2).collect();
    assert_eq!(commands.len(), 3, "{stderr}");
    for command in commands {
        succeed(Command::new("/bin/sh").args(["-c", command]).env("PATH", build_dir()).current_dir(&dir));
    }
    server.stop().unwrap();
    assert!(new.join("version-2").is_dir());
    let other = dir.path().join("other");
    corral_tool(&["export"], &[&copies, &other]).expect_message(2, "this is a backup");
}

#[test]
fn wrong_input_is_one_line_and_changes_nothing() {
    let dir = temp_dir();
    let [data, other, backup, new] = ["data", "other", "backup", "new"].map(|name| dir.path().join(name));
    for dir in [&data, &other] {
        write_and_stop(start(dir, 3), 10);
    }
    back_up(&new, &backup).expect_message(2, "not the dataDir");
    corral_tool(&["backup"], &[&data, &data.join("below")]).expect_message(2, "is inside");
    corral_tool(&["backup"], &[&data, &other.join("corral-log")]).expect_message(2, "another server");
    back_up(&data, &backup).expect_success();
    back_up(&other, &backup).expect_message(2, "backups of another server");
    corral_tool(&["restore"], &[&data, &new]).expect_message(2, "there is no backup here");
    corral_tool(&["restore"], &[&backup, &other]).expect_message(2, "is not empty");
    let segment = common::file(&bases(&backup)[0].join("corral-log"), 1);
    common::flip(&segment, 4096 + 80);
    corral_tool(&["restore"], &[&backup, &new]).expect_message(1, "corrupt");
    assert!(!new.exists());
}
