//! Imports what servers of old ZooKeeper releases have left behind, and starts a Corral server from it. Its clients see
//! what the clients of the old server saw, and go on with their sessions.
//!
//! The files were recorded from real servers, which were killed in the end: `golden/releases/record.sh`. They hold
//! several snapshots and logs. `interop/apache.rs` has the newer releases.

use crate::common::{self, corral_tool};
use base64::prelude::{BASE64_STANDARD, Engine};
use corral_net::client::{BlockingClient, Session};
use corral_proto::request::{PathWatch, Request};
use corral_proto::response::Response;
use corral_proto::{SessionId, Zxid};
use corral_testkit::output::run;
use corral_testkit::{WAIT_MAX, temp_dir};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// What the clients of a server saw.
#[derive(Debug)]
struct Seen {
    sessions: Vec<Session>,
    zxid: Zxid,
    /// One line for each node: path, stat, data and access control list.
    nodes: Vec<String>,
}

/// Unpacks the files of a release below `dir`.
fn unpack(release: &str, dir: &Path) -> (PathBuf, Seen) {
    let archive = format!("{}/tests/golden/releases/{release}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    run(Command::new("tar").arg("xzf").arg(archive).arg("-C").arg(dir)).expect_success();

    let mut seen = Seen { sessions: Vec::new(), zxid: Zxid::ZERO, nodes: Vec::new() };
    for line in fs::read_to_string(dir.join(release).join("seen")).unwrap().lines() {
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["session", id, timeout_ms, password] => seen.sessions.push(Session {
                id: SessionId(i64::from_str_radix(id, 16).unwrap()),
                password: BASE64_STANDARD.decode(password).unwrap().try_into().unwrap(),
                timeout_ms: timeout_ms.parse().unwrap(),
                ..Session::new(WAIT_MAX)
            }),
            ["zxid", zxid] => seen.zxid = Zxid(i64::from_str_radix(&zxid[2..], 16).unwrap()),
            _ => seen.nodes.push(line.to_owned()),
        }
    }

    assert!(seen.sessions.len() == 2, "{seen:?}");
    assert!(seen.zxid > Zxid::ZERO, "{seen:?}");
    assert!(seen.nodes.len() > 30, "{seen:?}");
    (dir.join(release), seen)
}

/// Describes a node and those below it, as the recording does.
fn describe(client: &mut BlockingClient, path: &str, lines: &mut Vec<String>) {
    let watched = PathWatch { path, watch: false };
    let Response::Data(data, stat) = client.request(&Request::GetData(watched)).unwrap() else { panic!() };
    let data = data.map_or("null".to_owned(), |data| format!("\"{}\"", std::str::from_utf8(data).unwrap()));
    let numbers = [stat.czxid.0, stat.mzxid.0, stat.pzxid.0, stat.ctime, stat.mtime];
    let versions = [stat.version, stat.cversion, stat.aversion].map(i64::from);
    let mut words = vec![path.to_owned()];
    words.extend(numbers.iter().chain(&versions).chain([&stat.ephemeral_owner.0]).map(i64::to_string));
    words.push(data);
    let Response::Acl(acl, _) = client.request(&Request::GetAcl(path)).unwrap() else { panic!() };
    words.extend(acl.iter().map(|acl| format!("{}:{}:{}", acl.perms, acl.scheme.unwrap(), acl.id.unwrap())));
    lines.push(words.join("\t"));
    let Response::Children(names) = client.request(&Request::GetChildren(watched)).unwrap() else { panic!() };
    let mut names: Vec<String> = names.iter().map(str::to_owned).collect();
    names.sort();
    let prefix = if path == "/" { "" } else { path };
    for name in names.iter() {
        describe(client, &format!("{prefix}/{name}"), lines);
    }
}

/// The nodes of the server in `dir`, as the clients with these sessions see them.
fn nodes(dir: &Path, sessions: &[Session]) -> Vec<String> {
    let server = common::embedded(dir, &["preAllocSize=1024", "maxSessionTimeout=600000"]);
    let mut lines = Vec::new();
    for session in sessions {
        let mut client = BlockingClient::connect(server.address(), *session, WAIT_MAX).unwrap();
        assert_eq!((client.session().id, client.session().timeout_ms), (session.id, 600_000));
        client.request(&Request::Auth { scheme: Some("digest"), auth: Some(b"user:secret") }).unwrap();
        lines.clear();
        describe(&mut client, "/", &mut lines);
    }
    server.stop().unwrap();
    lines
}

/// The lines of all other nodes.
fn except(mut lines: Vec<String>, nodes: &[&str]) -> Vec<String> {
    lines.retain(|line| !nodes.contains(&line.split('\t').next().unwrap()));
    lines
}

fn check(release: &str) {
    let dir = temp_dir();
    let (old, seen) = unpack(release, dir.path());
    let new = dir.path().join("new");
    let out = corral_tool(&["import"], &[&old, &new]).expect_success();
    assert!(out.contains(&format!("2 sessions, up to transaction {};", seen.zxid)), "{out}");
    // Since 3.5, servers add a node that also changes its parent. Apache's do that with old data, too.
    let added = ["/zookeeper", "/zookeeper/config"];
    let is_old = !seen.nodes.iter().any(|line| line.starts_with("/zookeeper/config\t"));
    let mut changed = if is_old { added.to_vec() } else { Vec::new() };
    assert_eq!(except(nodes(&new, &seen.sessions), &changed), except(seen.nodes.clone(), &changed));

    // The same after a power failure that has torn the last record.
    let logs = fs::read_dir(old.join("version-2")).unwrap().map(|entry| entry.unwrap().path());
    let zxid = |path: &PathBuf| i64::from_str_radix(path.to_str()?.rsplit_once("/log.")?.1, 16).ok();
    let newest = logs.max_by_key(zxid).unwrap();
    let mut log = fs::read(&newest).unwrap();
    let end = log.iter().rposition(|byte| *byte != 0).unwrap();
    log[end - 10..].fill(0);
    fs::write(&newest, log).unwrap();
    let torn = dir.path().join("torn");
    let run = corral_tool(&["import"], &[&old, &torn]).expect_code(0);
    assert!(run.err.contains("the last write was torn by a crash"), "{run:?}");
    assert!(run.out.contains(&format!("up to transaction {};", Zxid(seen.zxid.0 - 1))), "{run:?}");
    // The last transaction changed the data of this node.
    changed.push("/multi");
    assert_eq!(except(nodes(&torn, &seen.sessions), &changed), except(seen.nodes, &changed));
}

#[test]
fn data_of_old_releases_is_imported() {
    for release in ["3.4.14", "3.5.9", "3.6.3", "3.7.1"] {
        println!("ZooKeeper {release}");
        check(release);
    }
}
