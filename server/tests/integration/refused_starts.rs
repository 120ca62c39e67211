//! A refused start leaves the directories as they were, and `--check-config` predicts a start without changing them.

use corral_testkit::output::run;
use corral_testkit::volumes::Volumes;
use corral_testkit::{Server, assert_refused, command, create, external, succeed, temp_dir};
use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};

/// Every file and directory below `dir`, with its contents.
fn contents(dir: &Path) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(contents(&path));
        }
        found.insert(path.clone(), fs::read(path).ok());
    }
    found
}

fn assert_unchanged<T>(dir: &Path, action: impl FnOnce() -> T) -> T {
    let before = contents(dir);
    let result = action();
    let after = contents(dir);

    let changed: Vec<_> =
        before.keys().chain(after.keys()).filter(|path| before.get(*path) != after.get(*path)).collect();
    assert!(changed.is_empty(), "{changed:?}");
    result
}

fn assert_predicted(dir: &Path, settings: &[&str], expected: &str) {
    let stdout = succeed(command(dir, settings).arg("--check-config"));
    assert!(stdout.contains(expected), "{stdout}");
}

/// The directories of a ZooKeeper member, with a member list that Corral has left there before a revert.
fn zookeeper_member() -> Volumes {
    let volumes = Volumes::of_zookeeper(true);
    for name in ["myid", "version-2/acceptedEpoch", "version-2/currentEpoch"] {
        fs::write(volumes.data.join(name), "1").unwrap();
    }
    fs::create_dir(volumes.data.join("membership")).unwrap();
    volumes
}

#[test]
fn a_wrong_log_directory_is_neither_created_nor_recorded() {
    let root = temp_dir();
    let data = root.path().join("data");
    let server = Server::start(&data, &[]);
    create(&mut server.client(), "/a", b"").unwrap();
    server.kill();

    let wrong = format!("dataLogDir={}", root.path().join("disk/log").display());
    assert_unchanged(root.path(), || {
        assert_predicted(&data, &[&wrong], "warning: a start would be refused: ");
        assert_refused(&data, &[&wrong], 3, &["Move the log"]);
    });
}

#[test]
fn a_new_server_whose_port_is_in_use_creates_nothing() {
    let root = temp_dir();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = format!("clientPort={}", taken.local_addr().unwrap().port());

    assert_unchanged(root.path(), || assert_refused(&root.path().join("data"), &[&port], 1, &["in use"]));
}

#[test]
fn an_unusable_io_mode_is_refused_before_anything_is_created() {
    let root = tempfile::tempdir_in("/dev/shm").unwrap();
    let data = root.path().join("data");

    assert_unchanged(root.path(), || assert_refused(&data, &["log.io=uring-direct"], 3, &["use log.io=pwrite"]));
}

#[test]
fn an_import_is_not_committed_if_a_port_is_in_use_or_voters_were_dropped() {
    let volumes = zookeeper_member();
    let root = volumes.data.parent().unwrap();
    let taken = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let [quorum, election] = taken.each_ref().map(|listener| listener.local_addr().unwrap().port());
    let line = format!("server.1=localhost:{quorum}:{election}");
    let settings = [&volumes.setting, &line, "standaloneEnabled=false", "electionPortBindRetry=1"];

    assert_unchanged(root, || assert_refused(&volumes.data, &settings, 14, &["election port"]));

    let mut container = command(&volumes.data, &settings);
    let stderr = assert_unchanged(root, || run(container.env("CORRAL_IMAGE", ""))).expect_code(3).err;
    assert!(stderr.contains("CORRAL_DROP_VOTERS"), "{stderr}");
}

#[test]
fn the_check_describes_new_imported_running_and_stopped_servers() {
    let volumes = Volumes::of_zookeeper(true);
    let root = volumes.data.parent().unwrap();
    let predicts = |expected| assert_predicted(&volumes.data, &volumes.settings(), expected);

    assert_unchanged(root, || assert_predicted(&root.join("new"), &[], "data: none; a start would begin"));
    assert_unchanged(root, || predicts("data: a start would import"));

    let server = volumes.start();
    create(&mut server.client(), "/later", b"").unwrap();
    predicts("data: not checked, because a server is running");
    server.kill();

    fs::remove_file(volumes.data.join("corral-identity")).unwrap();
    assert_unchanged(root, || predicts("data: a start would recover up to transaction 0x1000000"));
    predicts("corral-identity was missing");
}

#[test]
fn a_copy_of_both_directories_can_be_reverted() {
    let volumes = Volumes::of_zookeeper(true);
    volumes.start().kill();
    let copy = temp_dir();
    succeed(external("cp").arg("-a").args([&volumes.data, &volumes.log]).arg(copy.path()));

    let log = format!("dataLogDir={}", copy.path().join("log").display());
    succeed(command(&copy.path().join("data"), &[&log]).arg("--revert"));
}
