//! Imports files of Apache's servers, intact and corrupt. `golden/` has a snapshot and a log of a real server.
//! `interop/apache.rs` does the same with running servers.

use crate::common::{self, corral_tool};
use corral_engine::tree::digest::number;
use corral_proto::snapshot_file::{FileSum, HEADER, SEAL};
use corral_proto::{Jute, SessionId, StatPersisted, TreeDigest, Txn, TxnEntry, Zxid};
use corral_server::conversion::apache::log::{Progress, replay};
use corral_testkit::output::run;
use corral_testkit::temp_dir;
use simd_adler32::adler32;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const SNAPSHOT: &[u8] = include_bytes!("../golden/snapshot.0");
const LOG: &[u8] = include_bytes!("../golden/log.100000001");
/// Where the last record of the log begins.
const LAST: usize = 1511;

/// The zxids in a log with these contents, and the remarks about it.
fn read(bytes: &[u8]) -> Result<(Vec<i64>, Vec<String>), String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().to_owned();
    std::io::Write::write_all(&mut file.as_file(), bytes).unwrap();
    let mut progress = Progress { last: Zxid::ZERO, digest: None, gap: None };
    let mut zxids = Vec::new();
    let mut warnings = Vec::new();
    let read =
        replay(&[(Zxid::new(1, 1), path)], &mut progress, &mut |warning| warnings.push(warning.to_owned()), |entry| {
            zxids.push(entry.header.zxid.0);
            Ok(())
        });
    read.map(|()| (zxids, warnings)).map_err(|failure| failure.to_string())
}

#[test]
fn a_log_that_is_cut_off_anywhere_gives_the_transactions_before() {
    let all = read(LOG).unwrap();
    assert_eq!((all.0.len(), all.1.len()), (16, 0));
    for len in 0..LOG.len() {
        for zeros in [0, 4096] {
            let (zxids, warnings) = read(&[&LOG[..len], &vec![0; zeros]].concat()).unwrap();
            assert!(all.0.starts_with(&zxids), "{len}: {zxids:x?}");
            assert!(zxids.len() < 16, "{len}: {zxids:x?}");
            assert!(warnings.len() <= 1, "{len}: {warnings:?}");
            assert!(len < LAST || zxids.len() == 15, "{len}: {zxids:x?}");
        }
    }
}

#[test]
fn a_damaged_byte_before_the_last_record_is_an_error_and_never_a_shorter_log() {
    for at in (0..LAST).filter(|at| !(4..16).contains(at)) {
        let mut bytes = LOG.to_vec();
        bytes[at] ^= 0x11;
        let error = read(&bytes).expect_err(&format!("byte {at}"));
        assert!(error.contains("is corrupt at offset"), "{at}: {error}");
        assert!(error.lines().count() == 1, "{at}: {error}");
    }
}

/// Regression: the import aborted when it had buffered as much of such a node as the limit allowed.
#[test]
fn a_corrupt_length_of_a_node_is_reported_under_a_memory_limit() {
    let dir = temp_dir();
    let path = dir.path().join("snapshot.1");
    let no_sessions_and_acls = [0; 8];
    let root_path = [0; 4];
    let data_len = (1_u32 << 29).to_be_bytes();
    fs::write(&path, [&HEADER[..], &no_sessions_and_acls, &root_path, &data_len].concat()).unwrap();
    fs::File::options().write(true).open(&path).unwrap().set_len(1 << 28).unwrap();

    let mut import = Command::new("sh");
    import.args(["-c", r#"ulimit -d 100000 && exec "$0" import "$@""#, env!("CARGO_BIN_EXE_corral-tool")]);
    let import = run(import.args([path, dir.path().join("new")]));
    let error = import.expect_exit(1);
    assert!(error.contains("a node does not fit into the memory"), "{error}");
    assert!(!error.contains("is corrupt at"), "an older snapshot would be imported instead: {error}");
}

/// A directory with an Apache server's files.
fn apache(dir: &Path, log: &[u8]) {
    fs::create_dir_all(dir.join("version-2")).unwrap();
    fs::write(dir.join("version-2/snapshot.0"), SNAPSHOT).unwrap();
    fs::write(dir.join("version-2/log.100000001"), log).unwrap();
    fs::write(dir.join("myid"), "3\n").unwrap();
    fs::write(dir.join("version-2/acceptedEpoch"), "2").unwrap();
    fs::write(dir.join("version-2/currentEpoch"), "1").unwrap();
}

#[test]
fn an_imported_member_keeps_its_id_and_its_epochs_and_can_be_exported_again() {
    let dir = temp_dir();
    let [old, new, back] = ["old", "new", "back"].map(|name| dir.path().join(name));
    apache(&old, LOG);
    let out = corral_tool(&["import"], &[&old, &new]).expect_success();
    assert!(out.contains("up to transaction 0x100000010"), "{out}");
    assert!(out.contains("12809881777"), "{out}");
    assert!(fs::read_to_string(new.join("epochs")).unwrap().starts_with("accepted=2\ncurrent=1\n"));
    corral_tool(&["export"], &[&new, &back]).expect_success();
    for file in ["myid", "version-2/acceptedEpoch", "version-2/currentEpoch"] {
        assert_eq!(fs::read(back.join(file)).unwrap().trim_ascii(), fs::read(old.join(file)).unwrap().trim_ascii());
    }

    // Regression: the snapshot of a member's export counted as complete, although its log had the later writes.
    for log in common::contents(&back.join("version-2")).into_keys().filter(|path| path.file_stem().unwrap() == "log") {
        fs::remove_file(log).unwrap();
    }
    corral_tool(&["import"], &[&back, &dir.path().join("again")]).expect_message(2, "snapshots but no log");
}

/// Some transactions of the log, each after an `edit`.
fn edited(which: std::ops::Range<usize>, mut edit: impl FnMut(&mut TxnEntry<'_>)) -> Vec<u8> {
    let mut log = LOG[..16].to_vec();
    let mut at = 16;
    let mut records = Vec::new();
    while let Some(len) = LOG.get(at + 8..at + 12).map(|len| u32::from_be_bytes(len.try_into().unwrap()) as usize) {
        records.extend((len > 0).then(|| &LOG[at + 12..at + 12 + len]));
        at += 12 + len + 1;
    }
    assert_eq!(records.len(), 16);
    for record in &records[which] {
        let mut entry = TxnEntry::decode(record).unwrap();
        edit(&mut entry);
        let bytes = entry.to_vec();
        log.extend(u64::from(adler32(&bytes.as_slice())).to_be_bytes());
        log.extend((bytes.len() as u32).to_be_bytes());
        log.extend(bytes);
        log.push(b'B');
    }
    log
}

/// The transactions of the log, as 3.4 writes them: without digests. They get other numbers, from the first one of
/// `epoch` on.
fn as_of_3_4(which: std::ops::Range<usize>, epoch: u32) -> Vec<u8> {
    let mut number = 0;
    edited(which, |entry| {
        number += 1;
        entry.header.zxid = Zxid::new(epoch, number);
        entry.digest = None;
    })
}

/// The log of a leader that takes the first persistent node for a container, and is never idle afterwards.
fn with_wrong_digests() -> Vec<u8> {
    let mut error = None;
    edited(0..16, |entry| {
        if let Txn::Create(node) | Txn::Create2(node) = entry.txn
            && !node.ephemeral
        {
            let stat = |owner| StatPersisted::new(entry.header.zxid, entry.header.time_ms, owner);
            let numbers =
                [SessionId::NONE, SessionId::CONTAINER].map(|owner| number(node.path, node.data, &stat(owner)));
            error.get_or_insert(numbers);
        }
        if let Some((digest, [right, wrong])) = entry.digest.as_mut().zip(error) {
            *digest = digest.exchange(right, wrong);
        }
    })
}

/// Regression: a diverged member was imported, because its own snapshot had the digest of its tree. It then led.
#[test]
fn digests_that_are_wrong_since_before_the_newest_snapshot_need_an_older_one() {
    let dir = temp_dir();
    let mut digest = None;
    let (_, snapshot) = exported(&dir.path().join("first"), &edited(0..12, |entry| digest = entry.digest.or(digest)));
    let snapshot = as_apaches(&fs::read(snapshot).unwrap(), digest.map(|digest| (Zxid::new(1, 12), digest)));

    let [old, new] = ["old", "new"].map(|name| dir.path().join(name));
    apache(&old, &with_wrong_digests());
    fs::write(old.join("version-2/snapshot.10000000c"), snapshot).unwrap();
    let refused = corral_tool(&["import"], &[&old, &new]);
    refused.expect_message(1, "the tree has the digest 12809881777, but ZooKeeper's had");
    assert!(!refused.err.contains("--without-log"), "{refused:?}");
    assert!(!new.exists());

    // The log ends with the snapshot's last transaction, a refused write, which has no digest.
    let log = old.join("version-2/log.100000001");
    fs::write(&log, edited(0..12, |entry| entry.digest = entry.digest.map(|digest| digest.exchange(0, 1)))).unwrap();
    corral_tool(&["import"], &[&old, &new]).expect_message(1, "but ZooKeeper's had");

    fs::write(&log, with_wrong_digests()).unwrap();
    fs::write(old.join("version-2/snapshot.100000000"), SNAPSHOT).unwrap();
    let imported = corral_tool(&["import"], &[&old, &new]).expect_code(0);
    assert!(imported.err.contains("trying again from"), "{imported:?}");
    assert!(imported.out.contains("up to transaction 0x100000010"), "{imported:?}");
}

/// Servers of 3.4 may have no snapshot yet, and Apache's later ones do not start with their data.
#[test]
fn a_log_without_a_snapshot_is_imported_if_it_begins_with_the_first_transaction() {
    let dir = temp_dir();
    let [old, new] = ["old", "new"].map(|name| dir.path().join(name));
    let import = |log: &[u8]| {
        apache(&old, log);
        fs::remove_file(old.join("version-2/snapshot.0")).unwrap();
        let _ = fs::remove_dir_all(&new);
        corral_tool(&["import"], &[&old, &new])
    };
    let whole = import(LOG).expect_success();
    assert!(whole.contains("there was no snapshot"), "{whole}");
    assert!(whole.contains("12809881777"), "{whole}");
    let old_one = import(&as_of_3_4(0..16, 1)).expect_success();
    let nodes = |out: &str| out.split(" node").next().unwrap().to_owned();
    assert_eq!(nodes(&old_one), nodes(&whole));
    assert!(old_one.contains("complete from its beginning"), "{old_one}");
    assert!(old_one.contains("no digest"), "{old_one}");
    // The first one here changes a node that an earlier one has created. The second one creates a node beside earlier
    // ones.
    for log in [as_of_3_4(7..8, 5), as_of_3_4(12..15, 5), [&LOG[..16], &LOG[LAST..]].concat()] {
        import(&log).expect_message(2, "does not begin with the server's first transaction");
        assert!(!new.exists());
    }
}

/// Exports the data that the log's beginning gives. Returns the directory and its snapshot.
fn exported(dir: &Path, log: &[u8]) -> (PathBuf, PathBuf) {
    let [old, new, back] = ["old", "new", "back"].map(|name| dir.join(name));
    apache(&old, log);
    corral_tool(&["import"], &[&old, &new]).expect_success();
    // The export of a member has a log, too.
    fs::remove_file(new.join("epochs")).unwrap();
    corral_tool(&["export"], &[&new, &back]).expect_success();
    let snapshot = common::contents(&back.join("version-2")).into_keys().find(|path| path.extension().is_some());
    (back, snapshot.unwrap())
}

/// The same snapshot, as Apache's server writes it. Without a digest, it is one of 3.4.
fn as_apaches(snapshot: &[u8], digest: Option<(Zxid, TreeDigest)>) -> Vec<u8> {
    let end = snapshot.len() - SEAL;
    let mut file = [&HEADER[..], &snapshot[HEADER.len()..end]].concat();
    let mut sum = FileSum::default();
    sum.add(&file);
    file.extend(digest.map_or_else(|| sum.seal(), |(zxid, digest)| sum.clone().end(zxid, digest)));
    file
}

#[test]
fn an_exported_directory_is_complete_until_apaches_server_has_used_it() {
    let dir = temp_dir();
    let again = dir.path().join("again");
    let (back, snapshot) = exported(dir.path(), LOG);
    let out = corral_tool(&["import"], &[&back, &again]).expect_success();
    assert!(out.contains("up to transaction 0x100000010"), "{out}");
    fs::remove_dir_all(&again).unwrap();

    let refused = || {
        // Regression: the empty mount point of a log disk counted as a log.
        let unmounted = temp_dir();
        for command in [&["import"][..], &["import", "--log-dir", unmounted.path().to_str().unwrap()]] {
            let run = corral_tool(command, &[&back, &again]);
            let stderr = run.expect_exit(2);
            let words = ["--log-dir", "--without-log", "after 0x100000010"];
            assert!(words.iter().all(|word| stderr.contains(word)), "{stderr}");
            assert!(!again.exists());
        }
    };
    fs::write(back.join("version-2/acceptedEpoch"), "3").unwrap();
    refused();
    fs::remove_file(back.join("version-2/acceptedEpoch")).unwrap();
    let written = fs::read(&snapshot).unwrap();
    fs::write(&snapshot, as_apaches(&written, Some((Zxid::new(1, 16), TreeDigest(12_809_881_777))))).unwrap();
    refused();
    let out = corral_tool(&["import", "--without-log"], &[&back, &again]).expect_success();
    assert!(out.contains("later writes are lost with the log; the tree has the digest"), "{out}");
}

#[test]
fn a_single_snapshot_says_what_it_is_worth() {
    let dir = temp_dir();
    let new = dir.path().join("new");
    let (_, snapshot) = exported(dir.path(), LOG);
    let written = fs::read(snapshot).unwrap();
    let import = |arguments: &[&str], name: &str, bytes: &[u8]| {
        let _ = fs::remove_dir_all(&new);
        fs::write(dir.path().join(name), bytes).unwrap();
        corral_tool(&[&["import"][..], arguments].concat(), &[&dir.path().join(name), &new])
    };
    let good = (Zxid::new(1, 16), TreeDigest(12_809_881_777));
    let out = import(&[], "snapshot.bin", &as_apaches(&written, Some(good))).expect_success();
    assert!(out.contains("up to transaction 0x100000010; the tree has the digest"), "{out}");

    // 3.4 and 3.5 write no digest, and a server that has just got its leader's snapshot writes zeros.
    for digest in [None, Some((Zxid::ZERO, TreeDigest(0)))] {
        let old = as_apaches(&written, digest);
        let out = import(&[], "snapshot.100000010", &old).expect_success();
        assert!(out.contains("up to transaction 0x100000010; ZooKeeper computed no digest"), "{out}");
        import(&[], "snapshot.bin", &old).expect_message(2, "name it snapshot.N");
        // It began before some of the transactions that it shows.
        let run = import(&[], "snapshot.100000008", &old);
        run.expect_message(1, "clients wrote");
        assert!(run.err.contains("--without-log"), "{run:?}");
        let out = import(&["--without-log"], "snapshot.100000008", &old).expect_success();
        assert!(out.contains("up to transaction 0x100000010; clients wrote"), "{out}");
    }
    let wrong = as_apaches(&written, Some((Zxid::new(1, 17), TreeDigest(7))));
    import(&[], "snapshot.100000010", &wrong).expect_message(1, "clients wrote");
    import(&[], "log.100000001", LOG).expect_message(2, "transaction log");
}

/// An ephemeral node is in the snapshot, but not its session, which was opened while the snapshot was taken.
#[test]
fn sessions_that_only_their_nodes_show_are_opened_so_that_they_can_expire() {
    let dir = temp_dir();
    let (_, snapshot) = exported(dir.path(), &LOG[..637]);
    let written = fs::read(snapshot).unwrap();
    let (head, rest) = written.split_at(HEADER.len());
    assert_eq!(rest[..4], 1u32.to_be_bytes());
    let without_sessions = [head, &[0; 4], &rest[4 + 12..]].concat();
    let file = dir.path().join("snapshot.100000006");
    fs::write(&file, as_apaches(&without_sessions, None)).unwrap();
    let out = corral_tool(&["import"], &[&file, &dir.path().join("again")]).expect_success();
    assert!(out.contains("and 1 session, up to transaction 0x100000007"), "{out}");
}

/// Apache's server refuses to start with this data: "The current epoch is older than the last zxid".
#[test]
fn a_member_that_stopped_while_it_joined_a_leader_keeps_its_epoch() {
    let dir = temp_dir();
    let [old, new] = ["old", "new"].map(|name| dir.path().join(name));
    apache(&old, LOG);
    fs::write(old.join("version-2/currentEpoch"), "0").unwrap();
    let run = corral_tool(&["import"], &[&old, &new]).expect_code(0);
    assert!(run.out.contains("up to transaction 0x100000010"), "{run:?}");
    assert!(run.err.lines().count() == 1, "{run:?}");
    assert!(run.err.contains("Another member may have more"), "{run:?}");
    assert!(fs::read_to_string(new.join("epochs")).unwrap().starts_with("accepted=2\ncurrent=0\n"));
    fs::remove_dir_all(&new).unwrap();
    // It had everything, and only the name of the new file is missing.
    fs::write(old.join("version-2/currentEpoch.tmp"), "1").unwrap();
    corral_tool(&["import"], &[&old, &new]).expect_success();
    assert!(fs::read_to_string(new.join("epochs")).unwrap().starts_with("accepted=2\ncurrent=1\n"));
}

#[test]
fn wrong_input_is_one_line_and_leaves_nothing_behind() {
    let dir = temp_dir();
    let [old, new] = ["old", "new"].map(|name| dir.path().join(name));
    let refused = |code: i32, words: &str| {
        corral_tool(&["import"], &[&old, &new]).expect_message(code, words);
        assert!(!new.exists());
    };
    refused(2, "no such directory");
    fs::create_dir_all(&old).unwrap();
    refused(2, "no Apache ZooKeeper files");
    apache(&old, LOG);
    fs::remove_file(old.join("version-2/log.100000001")).unwrap();
    refused(2, "--log-dir");
    // The record after the first one is missing, and so are all digests that could prove it harmless.
    apache(&old, &[&LOG[..16], &LOG[LAST..]].concat());
    refused(1, "nothing between 0x0 and 0x100000010");
    refused(1, "--without-log");
    let mut corrupted = LOG.to_vec();
    corrupted[100] ^= 1;
    apache(&old, &corrupted);
    refused(1, "log.100000001 is corrupt at offset");
    apache(&old, LOG);
    fs::write(old.join("version-2/snapshot.0"), &SNAPSHOT[..300]).unwrap();
    let run = corral_tool(&["import"], &[&old, &new]).expect_code(1);
    assert!(run.err.lines().last().unwrap().contains("snapshot.0 is corrupt"), "{run:?}");
    assert!(!new.exists());
}

#[test]
fn unsuitable_directories_are_refused_and_left_unchanged() {
    let dir = temp_dir();
    let [old, new] = ["old", "new"].map(|name| dir.path().join(name));
    apache(&old, LOG);
    let before = common::contents(&old.join("version-2"));

    corral_tool(&["import"], &[&old, &old.join("below")]).expect_message(2, "is inside");
    corral_tool(&["import"], &[&old, Path::new("/proc/new")]).expect_message(1, "/proc/new");
    fs::create_dir(&new).unwrap();
    fs::write(new.join("file"), "mine").unwrap();
    corral_tool(&["import"], &[&old, &new]).expect_message(2, "is not empty");
    corral_tool(&["export"], &[&new, &dir.path().join("x")]).expect_message(2, "not the dataDir");
    assert_eq!(common::contents(&new).len(), 1);
    assert_eq!(common::contents(&old.join("version-2")), before);
}
