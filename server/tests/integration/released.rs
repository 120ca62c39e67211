//! Opens what earlier versions have stored. Everything is there, new writes work, and it opens again.
//!
//! `engine/tests/released` has a directory for the first version of each format and for recent releases, named by its
//! commit or version. It has the files of a standalone server that was stopped, of one that was killed, of member 1 of
//! three that were killed, and perhaps of servers with compacted segments and with large blocks. `nodes.json` in each
//! archive has what clients of that server read below `/app`.

use corral_engine::disk::files::RealFiles;
use corral_engine::history::StoredHistory;
use corral_engine::history::identity::Identity;
use corral_net::client::BlockingClient;
use corral_proto::request::PathWatch;
use corral_proto::response::Response;
use corral_proto::{Decoder, Request};
use corral_testkit::ensemble::{CORRAL, Ensemble};
use corral_testkit::{Server, connect, create, get, temp_dir};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

fn released() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../engine/tests/released")
}

/// The directories of all released versions.
fn versions() -> Vec<PathBuf> {
    let versions: Vec<_> = fs::read_dir(released()).unwrap().map(|entry| entry.unwrap().path()).collect();
    assert!(versions.len() >= 8, "{versions:?}");
    versions
}

/// Unpacks the files of a server into `dir`. Returns the nodes that its clients read.
fn unpack(version: &Path, server: &str, dir: &Path) -> BTreeMap<String, Value> {
    let archive = version.join(format!("{server}.tar.gz"));
    let unpacked = Command::new("tar").arg("xzf").arg(&archive).arg("-C").arg(dir).status().unwrap();
    assert!(unpacked.success(), "{}", archive.display());
    serde_json::from_slice(&fs::read(dir.join("nodes.json")).unwrap()).unwrap()
}

/// Reads these nodes, as they are in `nodes.json`. Returns them, and the total number of their children.
fn read(client: &mut BlockingClient, paths: &[&String]) -> (Vec<Value>, usize) {
    let both =
        paths.iter().flat_map(|path| [Request::GetData(PathWatch { path, watch: false }), Request::GetAcl(path)]);
    let requests = Vec::from_iter(both);

    let mut nodes = Vec::new();
    let mut children = 0;
    let read = client.pipeline(&requests, |index, header, body| {
        assert_eq!(header.error, 0, "{:?}", requests[index]);
        match Response::decode(requests[index].op(), &mut Decoder::new(body)).unwrap() {
            Response::Data(data, stat) => {
                children += stat.num_children as usize;
                nodes.push(json!({
                    "aversion": stat.aversion,
                    "ctime": stat.ctime,
                    "cversion": stat.cversion,
                    "czxid": stat.czxid.0,
                    "data": data.unwrap_or_default().iter().map(|byte| format!("{byte:02x}")).collect::<String>(),
                    "mtime": stat.mtime,
                    "mzxid": stat.mzxid.0,
                    "pzxid": stat.pzxid.0,
                    "version": stat.version,
                }));
            }
            Response::Acl(acl, _) => {
                let acl = acl.iter().map(|acl| format!("{}:{}:{}", acl.scheme.unwrap(), acl.id.unwrap(), acl.perms));
                nodes[index / 2]["acl"] = acl.collect();
            }
            other => panic!("{other:?}"),
        }
    });
    read.unwrap();
    (nodes, children)
}

#[track_caller]
fn assert_has(client: &mut BlockingClient, nodes: &BTreeMap<String, Value>, what: &str) {
    client.request(&Request::Auth { scheme: Some("digest"), auth: Some(b"u:p") }).unwrap();
    let (found, children) = read(client, &Vec::from_iter(nodes.keys()));
    for ((path, node), found) in nodes.iter().zip(&found) {
        assert_eq!(found, node, "{what}: {path}");
    }
    assert_eq!(children + 1, nodes.len(), "{what}: there is no other node below /app");
}

#[test]
fn the_files_of_a_server_open_whole() {
    for version in versions() {
        let exists = |how: &&str| version.join(format!("{how}.tar.gz")).exists();
        for how in ["stopped", "killed"].into_iter().chain(["compacted", "large-blocks"].into_iter().filter(exists)) {
            let dir = temp_dir();
            let what = format!("{} {how}", version.display());
            let nodes = unpack(&version, how, dir.path());
            let log = format!("dataLogDir={}", dir.path().join("log").display());
            for start in 0..3 {
                let server = Server::start(&dir.path().join("data"), &[&log, "snapCount=100"]);
                let mut client = server.client();
                assert_has(&mut client, &nodes, &what);
                assert!((0..start).all(|n| get(&mut client, &format!("/new-{n}")).is_some()), "{what}");
                create(&mut client, &format!("/new-{start}"), b"").unwrap();
                server.kill();
            }
        }
    }
}

/// Regression: the server and the tools refused a copied log that 0.1.0 had served. Later releases refuse such a log
/// themselves, so it cannot be in their data.
#[test]
fn a_log_that_was_copied_before_the_upgrade_opens() {
    for version in ["26987e6", "35c08be", "78ce20e", "81c6491", "ffe0050"].map(|commit| released().join(commit)) {
        let dir = temp_dir();
        let nodes = unpack(&version, "stopped", dir.path());
        let data_dir = dir.path().join("data");
        let log_home = dir.path().join("log");
        Identity(8).write(&RealFiles, &log_home.join("corral-log")).unwrap();

        for _ in 0..2 {
            StoredHistory::locate(&data_dir, Some(&log_home)).unwrap();
            let server = Server::start(&data_dir, &[&format!("dataLogDir={}", log_home.display())]);
            assert_has(&mut server.client(), &nodes, &version.display().to_string());
            server.kill();
        }
    }
}

#[test]
fn a_member_brings_its_history_into_an_ensemble() {
    for version in versions() {
        let mut ensemble = Ensemble::new(3, 0);
        // The others have never run.
        ensemble.set("db.autocreate=true");
        let old = ensemble.dir(1).join("old");
        fs::create_dir(&old).unwrap();
        let nodes = unpack(&version, "member", &old);
        ensemble.set_for_member(1, &format!("dataDir={0}/data\ndataLogDir={0}/log", old.display()));

        // Two empty members could form a new ensemble by themselves, so the third waits for the first election.
        ensemble.start(1, &CORRAL);
        ensemble.start(2, &CORRAL);
        ensemble.await_serving(2);
        ensemble.start(3, &CORRAL);
        ensemble.await_all();

        for id in 1..=3 {
            let mut client = connect(&[ensemble.address(id)]);
            client.request(&Request::Sync(Some("/"))).unwrap();
            assert_has(&mut client, &nodes, &format!("{} at member {id}", version.display()));
            create(&mut client, &format!("/new-{id}"), b"").unwrap();
        }
        ensemble.check_digests();
    }
}
