//! Runs the real binary with `corral-tool snapshot`, on snapshots of small trees that the engine wrote.

use crate::common::*;
use corral_engine::Tree;
use corral_engine::disk::files::real;
use corral_engine::snapshot::format::Compression;
use corral_engine::snapshot::writer::{SnapshotOptions, take};
use corral_proto::txn::CreateTxn;
use corral_proto::{AclList, Txn, TxnEntry};
use corral_testkit::output::Run;
use corral_testkit::temp_dir;
use parking_lot::RwLock;
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;

fn snapshot(arguments: &[&str]) -> Run {
    corral_tool(&[&["snapshot"], arguments].concat(), &[])
}

fn create(zxid: i64, path: &str, data: &[u8], ephemeral: bool, nth: i32) -> Vec<u8> {
    let create = CreateTxn { path, data: Some(data), acl: AclList::OPEN, ephemeral, parent_cversion: nth };
    txn(zxid, Txn::Create(create))
}

/// Transactions that create a session, `/a` with two children, one of them ephemeral, and a node whose name
/// needs quotes.
fn history() -> Vec<Vec<u8>> {
    vec![
        txn(1, Txn::CreateSession { timeout_ms: 10_000 }),
        create(2, "/a", b"hello", false, 1),
        create(3, "/a/b", &[7; 3000], false, 1),
        create(4, "/a/e", b"", true, 2),
        create(5, "/two words", b"\0\n", false, 2),
    ]
}

fn tree(transactions: &[Vec<u8>]) -> Tree {
    let mut tree = Tree::new(1);
    for bytes in transactions.iter() {
        drop(tree.apply(&TxnEntry::decode(bytes).unwrap(), None));
    }
    tree
}

fn write(dir: &Path, transactions: &[Vec<u8>], compression: Compression) -> PathBuf {
    let options = SnapshotOptions { files: real(), dir: dir.to_owned(), compression, rate_limit: 0 };
    let tree = RwLock::new(tree(transactions));
    take(&options, &tree, EPOCH_MS, &AtomicBool::new(false)).unwrap().unwrap().path
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[test]
fn ls_and_verify_list_snapshots_newest_first() {
    let data = temp_dir();
    let dir = data.path().join("corral-snapshots");
    fs::create_dir(&dir).unwrap();
    let old = write(&dir, &history()[..3], Compression::Zstd);
    let new = write(&dir, &history(), Compression::Lz4);
    let out = snapshot(&["ls", text(data.path())]).expect_success();
    let rows: Vec<Vec<&str>> = out.lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(rows.len(), 3, "{out}");
    // Every tree starts with the root and the /zookeeper nodes.
    let base = tree(&[]).len();
    assert_eq!(rows[1][2..], [&(base + 4).to_string(), "1", "0x5..0x5", "lz4", "2026-11-21T23:34:18.120Z", "intact"]);
    assert_eq!(rows[2][2..6], [&(base + 2).to_string(), "1", "0x3..0x3", "zstd"]);
    let out = snapshot(&["verify", text(&dir)]).expect_success();
    assert!(out.lines().next().unwrap().starts_with(text(&new)), "{out}");
    assert!(out.contains("transactions up to 0x5"), "{out}");

    let end = fs::metadata(&new).unwrap().len();
    flip(&new, end / 2);
    let run = snapshot(&["verify", text(&dir)]);
    run.expect_message(1, "1 of 2 snapshots");
    assert!(run.out.contains(text(&new)), "{run:?}");
    assert!(run.out.contains("offset"), "{run:?}");
    assert!(snapshot(&["ls", text(&dir)]).expect_success().contains("corrupt at "));
    flip(&old, 40);
    snapshot(&["verify", text(&dir)]).expect_message(1, "any of them");
}

#[test]
fn dump_has_the_same_content_as_text_and_as_json() {
    let dir = temp_dir();
    let file = write(dir.path(), &history(), Compression::None);
    let plain = snapshot(&["dump", text(&file)]).expect_success();
    assert!(plain.contains(&format!("session {SESSION} timeout=10000ms\n")), "{plain}");
    let line = plain.lines().find(|line| line.starts_with("/a/e ")).unwrap();
    assert!(line.contains(&format!("ephemeralOwner={SESSION}")));
    assert!(line.ends_with("acl=world:anyone:cdrwa dataLength=0"));
    assert!(plain.lines().any(|line| line.starts_with("\"/two words\" ")), "{plain}");
    let data = snapshot(&["dump", text(&file), "--data", "--path", "/a", "--path", "/two words"]).expect_success();
    assert!(data.contains("dataLength=5 data=\"hello\""), "{data}");
    assert!(data.contains("data=\"\\x00\\n\""), "{data}");
    assert_eq!(data.lines().count(), 4, "only the selected nodes: {data}");
    let lines = snapshot(&["dump", text(&file), "--json", "--data"]).expect_success();
    let values: Vec<Value> = lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(values.len(), plain.lines().count());
    let a = values.iter().find(|value| value["path"] == "/a").unwrap();
    assert_eq!((&a["dataBase64"], &a["mzxid"], &a["created"]), (&json!("aGVsbG8="), &json!("0x2"), &json!(2)));
}

#[test]
fn dump_of_a_damaged_snapshot_says_that_it_is_incomplete() {
    let dir = temp_dir();
    let file = write(dir.path(), &history(), Compression::None);
    let end = fs::metadata(&file).unwrap().len();
    flip(&file, end - 1);
    let run = snapshot(&["dump", text(&file)]);
    run.expect_message(1, "a part of the snapshot");
    assert!(run.out.contains("/a/b "), "{run:?}");
}

#[test]
fn stat_counts_by_subtree_and_lists_the_largest_nodes() {
    let dir = temp_dir();
    let file = write(dir.path(), &history(), Compression::Zstd);
    let out = snapshot(&["stat", text(&file), "--depth", "1", "--top", "3"]).expect_success();
    let rows: Vec<Vec<&str>> = out.lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(rows[1][1..], ["1", "3007", rows[1][3], "/"], "{out}");
    assert_eq!(rows[2], ["3", "1", "3005", "10", "/a"], "{out}");
    let largest = out.split("LARGEST NODES").nth(1).unwrap();
    assert_eq!(largest.lines().nth(1).unwrap().split_whitespace().collect::<Vec<_>>(), ["3000", "/a/b"]);
    assert_eq!(largest.lines().count(), 4, "{out}");
}

/// Regression: `stat` ranked only by bytes, and `diff` printed a line for each lock.
#[test]
fn stat_and_diff_name_a_leak_of_empty_nodes() {
    let dir = temp_dir();
    let mut leaked = history();
    leaked.extend([create(6, "/app", b"", false, 3), create(7, "/app/locks", b"", false, 1)]);
    leaked
        .extend((1..=500).map(|count| create(7 + i64::from(count), &format!("/app/locks/{count}"), b"", false, count)));
    let old = write(dir.path(), &history(), Compression::None);
    let new = write(dir.path(), &leaked, Compression::None);
    let row_below = |out: &str, title: &str| {
        let row: Vec<&str> = out.split(title).nth(1).unwrap().lines().nth(1).unwrap().split_whitespace().collect();
        format!("{} {}", row[0], row[row.len() - 1])
    };

    let stat = snapshot(&["stat", text(&new), "--top", "1"]).expect_success();
    assert_eq!(row_below(&stat, "THE MOST NODES"), "501 /app/locks");
    let diff = snapshot(&["diff", text(&old), text(&new)]);
    assert_eq!(row_below(&diff.err, "CHANGES BY NODES"), "+501 /app/locks");
    assert_eq!(diff.out.lines().count(), 503);
}

#[test]
fn containers_and_ttl_nodes_are_not_ephemeral() {
    let dir = temp_dir();
    let node = |path| CreateTxn { path, data: None, acl: AclList::OPEN, ephemeral: false, parent_cversion: -1 };
    let mut all = history();
    all.extend([txn(6, Txn::CreateContainer(node("/c"))), txn(7, Txn::CreateTtl(node("/t"), 1000))]);
    let file = write(dir.path(), &all, Compression::None);
    let out = snapshot(&["stat", text(&file), "--depth", "0"]).expect_success();
    assert_eq!(out.lines().nth(1).unwrap().split_whitespace().nth(1), Some("1"), "only /a/e is ephemeral: {out}");
    let out = snapshot(&["dump", text(&file), "--path", "/c", "--path", "/t"]).expect_success();
    assert!(out.contains(" container acl="), "{out}");
    assert!(out.contains(" ttlMs=1000 acl="), "{out}");
    assert!(!out.contains("Owner"), "{out}");
}

#[test]
fn verify_reports_a_damaged_log() {
    let dir = temp_dir();
    let log = temp_dir();
    write(dir.path(), &history()[..1], Compression::None);
    write_log(log.path(), &history().chunks(1).map(<[_]>::to_vec).collect::<Vec<_>>());
    let arguments = ["verify", "--log", text(log.path()), text(dir.path())];
    assert!(snapshot(&arguments).expect_success().contains("restores"));
    // Corrupt the batch of the third transaction.
    flip(&file(log.path(), 1), 3 * 4096 + 100);
    let run = snapshot(&arguments);
    run.expect_message(1, "no server can start with it");
    assert!(run.out.contains("is corrupt at"), "{run:?}");
}

#[test]
fn diff_lists_differences_and_replays_a_log_onto_both() {
    let dir = temp_dir();
    let log = temp_dir();
    let mut changed = history();
    changed.extend([set(6, 10), txn(7, Txn::Delete { path: "/a/b" }), create(8, "/c", b"new", false, 3)]);
    let old = write(dir.path(), &history(), Compression::None);
    let new = write(dir.path(), &changed, Compression::Lz4);
    assert_eq!(snapshot(&["diff", text(&old), text(&old)]).expect_success(), "");
    let run = snapshot(&["diff", text(&old), text(&new)]);
    run.expect_message(1, "1 only in A, 1 only in B, 2 changed");
    let lines: Vec<&str> = run.out.lines().collect();
    assert!(lines[0].starts_with("~ / created: 2 -> 3"), "{lines:?}");
    assert!(lines[1].starts_with("~ /a "), "{lines:?}");
    assert!(lines[1].contains("dataLength: 5 -> 10"), "{lines:?}");
    assert!(lines[1].contains("mzxid: \"0x2\" -> \"0x6\""), "{lines:?}");
    assert_eq!(lines[2..], ["- /a/b", "+ /c"]);
    let json = snapshot(&["diff", "--json", text(&old), text(&new)]).out;
    let first: Value = serde_json::from_str(json.lines().next().unwrap()).unwrap();
    assert_eq!((&first["name"], &first["fields"]["created"]), (&json!("/"), &json!({"a": 2, "b": 3})));

    write_log(log.path(), &[changed]);
    assert_eq!(snapshot(&["diff", "--log", text(log.path()), text(&old), text(&new)]).expect_success(), "");
    let verified = snapshot(&["verify", "--log", text(log.path()), text(dir.path())]).expect_success();
    assert_eq!(verified.matches("a server restores").count(), 2, "{verified}");
    assert!(verified.contains("no start was checked"), "{verified}");
}

#[test]
fn other_files_are_refused_with_one_line() {
    let dir = temp_dir();
    let apache = dir.path().join("snapshot.1");
    let other = dir.path().join("other");
    fs::write(&apache, b"ZKSN\0\0\0\x02 and so on").unwrap();
    fs::write(&other, b"x").unwrap();
    for what in ["dump", "stat", "verify", "ls"] {
        assert!(snapshot(&[what, text(&apache)]).expect_exit(2).contains("Apache"), "{what}");
        assert!(snapshot(&[what, text(&other)]).expect_exit(2).contains("not a Corral snapshot"), "{what}");
        assert!(snapshot(&[what, "/no/such/file"]).expect_exit(2).contains("/no/such/file"), "{what}");
    }
    snapshot(&["dump", text(dir.path())]).expect_message(2, "directory");
    snapshot(&["verify", text(dir.path())]).expect_message(2, "no snapshot");
    let good = write(dir.path(), &history(), Compression::None);
    assert_eq!(snapshot(&["diff", text(&good), text(&other)]).code, Some(2), "2, not 1: the two cannot be compared");
    let segment = temp_dir();
    write_log(segment.path(), &[history()]);
    snapshot(&["dump", text(&file(segment.path(), 1))]).expect_message(2, "snapshot");
}
