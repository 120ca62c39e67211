//! A real ZooKeeper writes, Corral imports its directories and reverts them, and ZooKeeper must serve exactly the
//! committed writes.
//!
//! **Not here**: rolling swaps under load ([`super::swap`]).

use corral_testkit::ensemble::{CORRAL, Ensemble, Implementation};
use corral_testkit::zookeeper::Release;
use corral_testkit::{connect, create, create_many, create_nodes, dump, is_logged, succeed, wait_until};
use std::fs;
use std::process::Command;

const WITHOUT_DIGESTS: &str = "digest.enabled=false\nsnapshot.compression.method=gz";
const WITH_SHORT_RECORDS: &str = "serializeLastProcessedZxid.enabled=false\ncloseSessionTxn.enabled=false";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Role {
    Standalone,
    Member,
    /// The leader stops with an uncommitted write, and Corral finds no quorum on its directories.
    WithTail,
}

#[test]
fn a_sample() {
    round_trip(Release::V3_9, WITHOUT_DIGESTS, Role::WithTail, Files { has_log_dir: true, has_snapshot: false });
}

#[test]
#[ignore = "slow; `.ci/full interop` runs it"]
fn with_3_4() {
    matrix(Release::V3_4, &[""]);
}

#[test]
#[ignore = "slow; `.ci/full interop` runs it"]
fn with_3_8() {
    matrix(Release::V3_8, &["", WITHOUT_DIGESTS]);
}

#[test]
#[ignore = "slow; `.ci/full interop` runs it"]
fn with_3_9() {
    matrix(Release::V3_9, &["", WITHOUT_DIGESTS]);
}

#[test]
#[ignore = "slow; `.ci/full interop` runs it"]
fn with_short_records() {
    round_trip(Release::V3_9, WITH_SHORT_RECORDS, Role::Member, Files { has_log_dir: false, has_snapshot: true });
}

fn matrix(release: Release, settings: &[&str]) {
    for settings in settings {
        for role in [Role::Standalone, Role::Member, Role::WithTail] {
            for has_snapshot in [false, true] {
                for has_log_dir in [false, true] {
                    round_trip(release, settings, role, Files { has_log_dir, has_snapshot });
                }
            }
        }
    }
}

/// The files that ZooKeeper leaves for the import.
struct Files {
    has_log_dir: bool,
    has_snapshot: bool,
}

fn round_trip(release: Release, settings: &str, role: Role, Files { has_log_dir, has_snapshot }: Files) {
    println!("{release:?}, {settings:?}, {role:?}, dataLogDir: {has_log_dir}, snapshot: {has_snapshot}");
    let apache = Implementation::Apache(release);
    let mut ensemble = Ensemble::new(if role == Role::Standalone { 1 } else { 3 }, 0);
    let all = 1..=ensemble.count();
    let log_dirs =
        Vec::from_iter(all.clone().map(|id| ensemble.dir(id).with_extension(if has_log_dir { "datalog" } else { "" })));
    for id in all.clone() {
        let log_dir = log_dirs[id - 1].display();
        let count = if has_snapshot { 20 } else { 2000 };
        ensemble.set_for_member(id, &format!("{settings}\ndataLogDir={log_dir}\nsnapCount={count}"));
    }
    ensemble.start_all(&apache);

    let first = if role == Role::Standalone { 1 } else { ensemble.leader() };
    let address = ensemble.address(first);
    let others = all.clone().filter(|id| *id != first);
    let mut client = connect(&[address]);
    create_nodes(&mut client, "/n", 30, b"value");
    let mut tree = dump(address);
    for id in others.clone() {
        assert_eq!(dump(ensemble.address(id)), tree);
    }

    std::thread::scope(|scope| {
        if role == Role::WithTail {
            for id in others.clone() {
                ensemble.pause(id);
            }
            scope.spawn(|| create(&mut client, "/uncommitted", b"").unwrap_err());
            wait_until("the leader logs the write", || is_logged(&log_dirs[first - 1], b"/uncommitted"));
        }
        ensemble.kill_members(all.clone());
    });
    for file in fs::read_dir(ensemble.dir(first).join("version-2")).unwrap().flatten() {
        if !has_snapshot && file.file_name().to_string_lossy().starts_with("snapshot.") {
            fs::remove_file(file.path()).unwrap();
        }
    }

    if role == Role::WithTail {
        ensemble.start(first, &CORRAL);
        ensemble.await_log(first, "restored in");
    } else {
        ensemble.start_all(&CORRAL);
        assert_eq!(dump(address), tree);
        let mut client = connect(&[address]);
        create_many(&mut client, &["/ephemeral-1", "/ephemeral-2"].map(str::to_owned), 1);
        create(&mut client, "/later", b"").unwrap();
        client.close().unwrap();
        tree = dump(address);
    }

    let converted = ensemble.running();
    ensemble.kill_all();
    for id in converted.iter() {
        succeed(Command::new(&ensemble.corral).arg(ensemble.config(*id)).args(["--revert", "--end-sessions"]));
    }

    ensemble.start_members(others, &apache);
    ensemble.await_all();
    ensemble.start(first, &apache);
    ensemble.await_all();

    for id in all {
        assert_eq!(dump(ensemble.address(id)), tree, "server {id}");
        assert!(!ensemble.log_text(id).contains("Digests are not matching"));
    }
}
