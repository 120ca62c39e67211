//! Opens what earlier versions have stored. Everything is there, new writes work, and it opens again.
//!
//! `engine/tests/released` has a directory for the first version of each format and for the last release, named by its commit. It
//! has the files of a standalone server that was stopped, of one that was killed, of member 1 of three that were killed, and perhaps
//! of a server with compacted segments. `nodes.json` in each archive has what clients of that server read below `/app`.

use corral_net::client::BlockingClient;
use corral_proto::Request;
use corral_proto::request::PathWatch;
use corral_proto::response::Response;
use corral_testkit::ensemble::{Ensemble, Implementation};
use corral_testkit::{Server, built, connect, create, get, succeed, temp_dir};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The directories of all released versions.
fn versions() -> Vec<PathBuf> {
    let released = Path::new(env!("CARGO_MANIFEST_DIR")).join("../engine/tests/released");
    let versions: Vec<_> = fs::read_dir(released).unwrap().map(|entry| entry.unwrap().path()).collect();
    assert!(versions.len() >= 4, "{versions:?}");
    versions
}

/// Unpacks the files of a server into `dir`. Returns the nodes that its clients read.
fn unpack(version: &Path, server: &str, dir: &Path) -> BTreeMap<String, Value> {
    let archive = version.join(format!("{server}.tar.gz"));
    let unpacked = Command::new("tar").arg("xzf").arg(&archive).arg("-C").arg(dir).status().unwrap();
    assert!(unpacked.success(), "{}", archive.display());
    serde_json::from_slice(&fs::read(dir.join("nodes.json")).unwrap()).unwrap()
}

/// Reads the node at `path` and those below it, as they are in `nodes.json`.
fn read(client: &mut BlockingClient, path: &str, into: &mut BTreeMap<String, Value>) {
    let watch = PathWatch { path, watch: false };
    let Response::Data(data, stat) = client.request(&Request::GetData(watch)).unwrap() else { panic!() };
    let data = data.unwrap_or_default().iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let Response::Acl(acl, _) = client.request(&Request::GetAcl(path)).unwrap() else { panic!() };
    let acl = acl.iter().map(|acl| format!("{}:{}:{}", acl.scheme.unwrap(), acl.id.unwrap(), acl.perms));
    let node = json!({
        "acl": acl.collect::<Vec<_>>(),
        "aversion": stat.aversion,
        "ctime": stat.ctime,
        "cversion": stat.cversion,
        "czxid": stat.czxid.0,
        "data": data,
        "mtime": stat.mtime,
        "mzxid": stat.mzxid.0,
        "pzxid": stat.pzxid.0,
        "version": stat.version,
    });
    into.insert(path.to_owned(), node);
    let Response::Children(names) = client.request(&Request::GetChildren(watch)).unwrap() else { panic!() };
    let names: Vec<String> = names.iter().map(|name| format!("{path}/{name}")).collect();
    names.iter().for_each(|path| read(client, path, into));
}

#[track_caller]
fn assert_has(client: &mut BlockingClient, nodes: &BTreeMap<String, Value>, what: &str) {
    client.request(&Request::Auth { scheme: Some("digest"), auth: Some(b"u:p") }).unwrap();
    let mut found = BTreeMap::new();
    read(client, "/app", &mut found);
    let differs = nodes.iter().find(|(path, node)| found.get(*path) != Some(node));
    assert!(differs.is_none(), "{what}: {differs:?} is {:?}", differs.map(|(path, _)| found.get(path)));
    assert_eq!(found.len(), nodes.len(), "{what}");
}

#[test]
fn the_files_of_a_server_open_whole() {
    for version in versions() {
        let compacted = version.join("compacted.tar.gz").exists().then_some("compacted");
        for how in ["stopped", "killed"].into_iter().chain(compacted) {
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
        ensemble.start_all(&Implementation::Corral);
        for id in 1..=3 {
            let mut client = connect(&[ensemble.address(id)]);
            client.request(&Request::Sync(Some("/"))).unwrap();
            assert_has(&mut client, &nodes, &format!("{} at member {id}", version.display()));
            create(&mut client, &format!("/new-{id}"), b"").unwrap();
        }
        ensemble.check_digests();
    }
}

/// `tests/released/program.rs` uses the libraries as they were released. Cargo builds it as an example.
#[test]
fn a_program_written_against_the_libraries_still_works() {
    let dir = temp_dir();
    assert_eq!(succeed(Command::new(built("examples/released_program")).arg(dir.path())), "released program: ok\n");
}
