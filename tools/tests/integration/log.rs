//! Runs the real binary with `corral-tool log ls` and `dump`, on logs that the engine wrote.
//!
//! **Not here**: corrupt logs (`log_corruption.rs`).

use crate::common::*;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::ValueEnum;
use corral_proto::txn::CreateTxn;
use corral_proto::{AclList, Txn, TxnEntry};
use corral_testkit::temp_dir;
use corral_tools::log::transaction::Op;
use serde_json::{Value, json};
use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::Stdio;

/// One transaction of most kinds in one batch, then one batch per transaction. This fills two segments, and a
/// third is prepared.
fn sample(dir: &Path) -> Vec<Vec<u8>> {
    let mut batches = vec![everything()];
    batches.extend((13..=40).map(|zxid| vec![set(zxid, 3000)]));
    write_log(dir, &batches);
    batches.concat()
}

/// The cells of a table, without spaces inside a cell.
fn table(text: &str) -> Vec<Vec<&str>> {
    text.lines().map(|line| line.split_whitespace().collect()).collect()
}

#[test]
fn ls_shows_every_segment_and_a_total() {
    let dir = temp_dir();
    let records = sample(dir.path());
    let out = run_on_dir("ls", dir.path(), &[]).expect_success();
    let rows = table(&out);
    assert_eq!(rows[0][0..3], ["SEGMENT", "FILE", "SIZE"]);
    assert_eq!(rows[1][0..3], ["1", "log-0000000001", "65536"]);
    assert_eq!(rows[1][4..8], ["15", "26", "0x1", "0x1a"]);
    assert_eq!(rows[1][8..], ["2026-11-21T23:34:18.121Z", "2026-11-21T23:34:18.146Z", "65536", "intact"]);
    assert_eq!(rows[2][4..8], ["14", "14", "0x1b", "0x28"]);
    assert_eq!(rows[2][10..], ["61440", "intact"]);
    assert_eq!(rows[3][4..], ["0", "0", "-", "-", "-", "-", "4096", "empty"]);
    let total = records.len().to_string();
    assert_eq!(rows[4][0..6], ["total", "3", "segments", "196608", "29", &total]);
    assert_eq!(rows.len(), 5);
    let salt = rows[1][3];
    assert!(salt.len() == 16);
    assert!(salt != rows[2][3]);
    assert!(salt.chars().all(|digit| digit.is_ascii_hexdigit()));
}

#[test]
fn a_log_is_found_in_the_directory_of_a_server() {
    let data = temp_dir();
    let dir = data.path().join("corral-log");
    fs::create_dir(&dir).unwrap();
    assert!(run_on_dir("ls", data.path(), &[]).expect_success().contains("0 segments"));
    assert!(run_on_dir("verify", data.path(), &[]).expect_success().contains("0 transactions"));
    sample(&dir);
    for what in ["ls", "verify", "dump"] {
        assert_eq!(run_on_dir(what, data.path(), &[]).expect_success(), run_on_dir(what, &dir, &[]).expect_success());
    }
}

#[test]
fn dump_prints_one_line_for_each_transaction_and_indents_the_parts_of_a_multi() {
    let dir = temp_dir();
    sample(dir.path());
    let out = run_on_dir("dump", dir.path(), &["--to", "12", "--data"]).expect_success();
    let lines: Vec<_> = out.lines().collect();
    let expected = [
        "createSession timeoutMs=10000 @1:4160",
        "create /a acl=world:anyone:cdrwa parentCversion=1 dataLength=5 data=\"hello\" @1:4204",
        "create2 /a/e1 acl=world:anyone:cdrwa,digest:\"a b:é\":r+0x40 ephemeral parentCversion=1 dataLength=0 data=\"\" @",
        "create /a/n-0000000006 acl=world:anyone:cdrwa sequence=6 parentCversion=7 dataLength=null @",
        "setData /a version=4 dataLength=7 data=\"\\x00\\xff\\\"\\n\\xe2\\x82\\xac\" @",
        "setAcl \"/a/white space\" version=1 acl=world:anyone:cdrwa,digest:\"a b:é\":r+0x40 @",
        "delete /a/é @",
        "error NodeExists (-110) @",
        "multi parts=3 @",
        "    check /a version=3",
        "    create /m/x acl=world:anyone:cdrwa parentCversion=1 dataLength=10 data=\"in a multi\"",
        "    delete /m/y",
        "multi parts=4 failed @",
        "    error Ok (0)",
        "    error NoNode (-101)",
        "    error RuntimeInconsistency (-2)",
        "    error unknown (-4242)",
        "closeSession ephemerals=2 /a/e1 /a/e2 @",
        "closeSession @",
    ];
    assert_eq!(lines.len(), expected.len(), "{out}");
    let mut zxid = 0;
    for (line, expected) in lines.iter().zip(expected) {
        if expected.starts_with(' ') {
            assert_eq!(*line, expected);
            continue;
        }
        zxid += 1;
        let head = format!("2026-11-21T23:34:18.{:03}Z {:<11} ", 120 + zxid, format!("{zxid:#x}"));
        let head = format!("{head}session=0x1000000000000001 cxid={zxid} {expected}");
        assert!(line.starts_with(&head), "{line}\n{head}");
    }
}

#[test]
fn dump_shows_data_only_on_demand() {
    let dir = temp_dir();
    sample(dir.path());
    assert!(!run_on_dir("dump", dir.path(), &[]).expect_success().contains("hello"));
    let out = run_on_dir("dump", dir.path(), &["--json"]).expect_success();
    assert!(!out.contains("hello"));
    assert!(!out.contains("dataBase64"));
    assert!(out.contains("\"dataLength\":5"));
}

/// The fields of a transaction as the engine decodes them, in the shape of the tool's JSON.
fn facts(txn: &Txn<'_>) -> Value {
    let data = |data: Option<&[u8]>| (json!(data.map(<[u8]>::len)), json!(data.map(|data| STANDARD.encode(data))));
    match txn {
        Txn::Create(create) | Txn::Create2(create) | Txn::CreateContainer(create) | Txn::CreateTtl(create, _) => {
            let (len, base64) = data(create.data);
            json!({"path": create.path, "dataLength": len, "dataBase64": base64, "ephemeral": create.ephemeral,
                "parentCversion": create.parent_cversion, "acl": create.acl.iter().map(acl).collect::<Vec<_>>()})
        }
        Txn::Delete { path } | Txn::DeleteContainer { path } => json!({"path": path}),
        Txn::SetData { path, data: bytes, version } | Txn::Reconfig { path, data: bytes, version } => {
            let (len, base64) = data(*bytes);
            json!({"path": path, "dataLength": len, "dataBase64": base64, "version": version})
        }
        Txn::SetAcl { path, acl: list, version } => {
            json!({"path": path, "version": version, "acl": list.iter().map(acl).collect::<Vec<_>>()})
        }
        Txn::CreateSession { timeout_ms } => json!({"timeoutMs": timeout_ms}),
        Txn::CloseSession { paths } => json!({"paths": paths.map(|paths| paths.iter().collect::<Vec<_>>())}),
        Txn::Check(check) => json!({"path": check.path, "version": check.version}),
        Txn::Error(code) => json!({"code": code}),
        Txn::Multi(parts) => {
            json!({"failed": parts.failed(), "parts": parts.iter().map(|part| facts(&part)).collect::<Vec<_>>()})
        }
    }
}

fn acl(acl: corral_proto::Acl<'_>) -> Value {
    json!({"perms": acl.perms, "scheme": acl.scheme, "id": acl.id})
}

/// Asserts that `found` has every field of `facts` with the same value. It may have more fields.
#[track_caller]
fn assert_contains(found: &Value, facts: &Value) {
    match facts {
        Value::Object(fields) => {
            for (name, fact) in fields {
                assert_contains(&found[name], fact);
            }
        }
        Value::Array(items) => {
            assert_eq!(found.as_array().unwrap().len(), items.len());
            for (fact, found) in items.iter().zip(found.as_array().unwrap()) {
                assert_contains(found, fact);
            }
        }
        fact => assert_eq!(found, fact),
    }
}

#[test]
fn json_has_one_object_a_line_with_the_same_facts() {
    let dir = temp_dir();
    let records = sample(dir.path());
    let out = run_on_dir("dump", dir.path(), &["--json", "--data"]).expect_success();
    let lines: Vec<Value> = out.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(lines.len(), records.len());
    for (found, bytes) in lines.iter().zip(&records) {
        let TxnEntry { header, txn, .. } = TxnEntry::decode(bytes).unwrap();
        assert_eq!(found["zxid"], header.zxid.to_string());
        assert_eq!(found["session"], "0x1000000000000001");
        assert_eq!((&found["cxid"], &found["timeMs"]), (&json!(header.cxid.0), &json!(header.time_ms)));
        assert_eq!(found["time"], format!("2026-11-21T23:34:18.{:03}Z", header.time_ms % 1000));
        assert_contains(found, &facts(&txn));
        // The position is right: the file has a record head of eight bytes there, then the record.
        let file = file(dir.path(), found["segment"].as_u64().unwrap() as u32);
        let at = found["offset"].as_u64().unwrap() as usize + 8;
        assert_eq!(&fs::read(file).unwrap()[at..at + bytes.len()], bytes);
    }
    let ops: Vec<_> = lines.iter().take(12).map(|line| line["op"].as_str().unwrap()).collect();
    let [session, create] = ["createSession", "create"];
    assert_eq!(ops[..4], [session, create, "create2", create]);
    assert_eq!(ops[4..8], ["setData", "setAcl", "delete", "error"]);
    assert_eq!(ops[8..], ["multi", "multi", "closeSession", "closeSession"]);
    assert_eq!(lines[3]["sequence"], 6);
    assert_eq!(lines[7]["error"], "NodeExists");
    assert_eq!(lines[8]["parts"][1]["op"], create);
}

/// The zxids that `dump` prints.
fn zxids(dir: &Path, more: &[&str]) -> Vec<i64> {
    let out = run_on_dir("dump", dir, &[&["--json"], more].concat()).expect_success();
    let zxid = |line: &str| {
        let line: Value = serde_json::from_str(line).unwrap();
        i64::from_str_radix(line["zxid"].as_str().unwrap().strip_prefix("0x").unwrap(), 16).unwrap()
    };
    out.lines().map(zxid).collect()
}

#[test]
fn dump_filters_by_zxid_time_session_op_and_path() {
    let dir = temp_dir();
    sample(dir.path());
    let dir = dir.path();
    assert_eq!(zxids(dir, &["--from", "0x1a", "--to", "29"]), [26, 27, 28, 29]);
    assert!(zxids(dir, &["--from", "41"]).is_empty());
    assert_eq!(zxids(dir, &["--path", "/a/e"]), [3, 11]);
    assert_eq!(zxids(dir, &["--path", "/m"]), [9], "a part of a multi");
    assert_eq!(zxids(dir, &["--path", "/m", "--path", "/a/e"]), [3, 9, 11]);
    assert!(zxids(dir, &["--subtree", "/a/e"]).is_empty(), "/a/e1 is not below it");
    assert_eq!(zxids(dir, &["--subtree", "/m", "--subtree", "/a/e1/"]), [3, 9, 11]);
    assert_eq!(zxids(dir, &["--subtree", "/a"]), zxids(dir, &["--path", "/a"]));
    assert_eq!(zxids(dir, &["--op", "delete"]), [7, 9]);
    assert_eq!(zxids(dir, &["--op", "error", "--op", "createSession"]), [1, 8, 10]);
    assert_eq!(zxids(dir, &["--session", "0x1000000000000001", "--to", "2"]), [1, 2]);
    assert!(zxids(dir, &["--session", "7"]).is_empty());
    let since = ["--since", "2026-11-21T23:34:18.158Z", "--until"];
    assert_eq!(zxids(dir, &[&since[..], &["2026-11-22T00:34:18.159+01:00"]].concat()), [38, 39]);
    assert!(zxids(dir, &["--until", "2026-11-21"]).is_empty());
}

#[test]
fn dump_selects_every_kind_of_transaction_by_its_name() {
    let dir = temp_dir();
    let create = CreateTxn { path: "/c", data: None, acl: AclList::OPEN, ephemeral: false, parent_cversion: 1 };
    let others = [
        Txn::CreateContainer(create),
        Txn::CreateTtl(create, 1000),
        Txn::DeleteContainer { path: "/c" },
        Txn::Reconfig { path: "/zookeeper/config", data: None, version: -1 },
    ];
    let others = others.into_iter().zip(13..).map(|(other, zxid)| txn(zxid, other));
    write_log(dir.path(), &[everything().into_iter().chain(others).collect()]);
    let out = run_on_dir("dump", dir.path(), &[]).expect_success();
    for op in Op::value_variants() {
        let op = op.to_possible_value().unwrap();
        let selected = run_on_dir("dump", dir.path(), &["--op", op.get_name()]).expect_success();
        let named = format!(" {} ", op.get_name());
        assert!(selected.contains(&named), "{named}: {selected}");
        assert_eq!(selected.matches(&named).count(), out.matches(&named).count(), "{named}");
    }
}

#[test]
fn dump_prints_single_segment_files() {
    let dir = temp_dir();
    sample(dir.path());
    let [one, two] = [1, 2].map(|number| file(dir.path(), number));
    assert_eq!(zxids(&two, &[]), (27..=40).collect::<Vec<_>>());
    let copy = dir.path().join("a copy");
    fs::copy(&one, &copy).unwrap();
    assert_eq!(zxids(&copy, &[]), (1..=26).collect::<Vec<_>>());
    assert_eq!(zxids(&two, &[one.to_str().unwrap()]).len(), 40);
    // Transactions after a broken place are printed as well, and a note says where that place is.
    flip(&two, 4096 * 3 + 10);
    let run = run_on_dir("dump", &two, &["--json"]);
    assert_eq!((run.code, run.out.lines().count()), (Some(1), 13));
    run.expect_message(1, "log-0000000002 offset 12288: the checksum of the batch header is wrong");
}

#[test]
fn dump_ends_quietly_when_its_output_is_closed() {
    let dir = temp_dir();
    // Far more than fits into a pipe.
    let batches = Vec::from_iter((1..=3000).map(|zxid| set(zxid, 500)));
    write_log(dir.path(), &batches.chunks(100).map(<[_]>::to_vec).collect::<Vec<_>>());
    let mut child = command()
        .args(["dump", "--data", dir.path().to_str().unwrap()])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut out = BufReader::new(child.stdout.take().unwrap());
    let mut line = String::new();
    out.read_line(&mut line).unwrap();
    assert!(line.contains(" 0x1 "));
    drop(out);
    let mut err = String::new();
    child.stderr.take().unwrap().read_to_string(&mut err).unwrap();
    assert_eq!((child.wait().unwrap().code(), err.as_str()), (Some(0), ""));
}

#[test]
fn wrong_input_is_one_line_and_exit_code_2() {
    let dir = temp_dir();
    let path = dir.path().to_str().unwrap();
    let file = dir.path().join("file");
    let none = dir.path().join("none");
    fs::write(&file, [b'x'; 10_000]).unwrap();
    let file = file.to_str().unwrap();
    let none = none.to_str().unwrap();
    for (args, expected) in [
        (vec!["ls", path], "there is no log here"),
        (vec!["ls", none], "no such directory"),
        (vec!["verify", file], "this is a file"),
        (vec!["dump", none], "no such file"),
        (vec!["dump", file], "this is not a segment of a Corral log"),
        (vec!["dump", path, file], "not both"),
        (vec!["dump", path, "--from", "0xg"], "not a zxid"),
        (vec!["dump", path, "--since", "noon"], "not a time"),
        (vec!["dump", path, "--op", "mkdir"], "mkdir"),
        (vec!["dump"], "required"),
        (vec!["repair", path], "--to"),
        (vec!["list", path], "list"),
    ] {
        let run = corral_tool(&[&["log"], &args[..]].concat(), &[]);
        assert!(run.expect_exit(2).contains(expected), "{args:?}: {run:?}");
        assert_eq!(run.out, "");
    }
}
