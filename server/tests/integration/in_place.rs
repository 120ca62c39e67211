//! The server starts on directories that ZooKeeper has used, and `--revert` gives them back.
//!
//! **Not here**: crashes (`system/in_place.rs`), running ZooKeeper servers (`interop/swap.rs`).

use corral_testkit::output::run;
use corral_testkit::volumes::{LOG, Volumes};
use corral_testkit::{Server, assert_refused, command, create, dump, temp_dir};
use std::fs::{self, Permissions};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// The offset of the last record in the log.
const LAST_RECORD: usize = 1511;

fn names(dir: &Path) -> Vec<String> {
    let mut names: Vec<_> =
        fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

#[test]
fn the_data_moves_to_corral_and_back_any_number_of_times() {
    for is_log_separate in [true, false] {
        let volumes = Volumes::of_zookeeper(is_log_separate);
        let mut tree = volumes.tree();
        assert!(tree.len() > 1);
        assert!(volumes.is_fenced());
        assert!(volumes.has_zookeepers_files("version-2.imported-1"));
        for round in 1..3 {
            let server = volumes.start();
            assert_eq!(dump(server.address), tree);
            create(&mut server.client(), &format!("/round-{round}"), b"").unwrap();
            tree = dump(server.address);
            assert!(volumes.revert().err.contains("another server is using"));
            server.kill();
            for _ in 0..2 {
                volumes.revert().expect_code(0);
            }
            assert!(volumes.log.join("version-2").is_dir());
            assert!(!volumes.log.join("corral-log").exists());
            assert!(volumes.log.join(format!("corral.reverted-{round}/corral-log")).is_dir());
        }
        assert!(volumes.has_zookeepers_files("version-2.imported-1"));
    }
}

#[test]
fn data_that_zookeeper_has_written_in_between_stops_the_start_and_the_revert() {
    let volumes = Volumes::of_zookeeper(true);
    let tree = volumes.tree();
    let fences = [&volumes.data, &volumes.log].map(|dir| dir.join("version-2"));
    for fence in fences.iter() {
        fs::remove_file(fence).unwrap();
    }
    volumes.write_zookeepers_files();
    volumes.refuses(&["each may have writes that the other lacks", "move version-2 away"]);
    assert!(volumes.revert().err.contains("each may have writes that the other lacks"));
    assert!(volumes.has_zookeepers_files("version-2"));

    for dir in fences.iter() {
        fs::remove_dir_all(dir).unwrap();
    }
    assert_eq!(volumes.tree(), tree);
    assert!(fences.iter().all(|fence| fence.is_file()), "the fences are back");
}

#[test]
fn writes_of_a_zookeeper_that_was_still_running_stop_the_next_start() {
    let volumes = Volumes::of_zookeeper(true);
    fs::write(&volumes.files("version-2")[1].0, &LOG[..LAST_RECORD]).unwrap();
    volumes.start();
    let log = &volumes.files("version-2.imported-1")[1].0;
    // A copy of the volume has new modification times.
    fs::write(log, &LOG[..LAST_RECORD]).unwrap();
    volumes.start();
    fs::write(log, LOG).unwrap();
    volumes.refuses(&["ZooKeeper was still running", "0x100000010", "delete corral-imported"]);
    assert!(volumes.revert().err.contains("ZooKeeper was still running"));
    fs::remove_file(volumes.data.join("corral-imported")).unwrap();
    volumes.start();
}

#[test]
fn imported_directories_do_not_start_empty() {
    let volumes = Volumes::of_zookeeper(false);
    volumes.start();
    for name in ["corral-log", "corral-snapshots", "corral-identity"] {
        fs::rename(volumes.data.join(name), volumes.data.join(format!("moved-{name}"))).unwrap();
    }
    volumes.refuses(&["the data that Corral imported here is missing", "version-2.imported-1"]);
}

#[test]
fn new_directories_are_fenced_and_can_be_given_to_zookeeper() {
    let dir = temp_dir();
    let theirs = dir.path().join("version-2");
    Server::start(dir.path(), &[]);
    assert!(theirs.is_file());
    // ZooKeeper may run as another member of the group.
    fs::set_permissions(dir.path().join("corral-snapshots"), Permissions::from_mode(0o2775)).unwrap();
    run(command(dir.path(), &[]).arg("--revert")).expect_code(0);
    let modes = [theirs.join("snapshot.0"), theirs].map(|path| path.metadata().unwrap().permissions().mode() & 0o777);
    assert_eq!(modes, [0o660, 0o770]);
}

#[test]
fn input_that_cannot_be_imported_stops_the_start_and_changes_nothing() {
    let refuses = |inject_fault: fn(&Volumes), words: &[&str]| {
        let volumes = Volumes::of_zookeeper(true);
        inject_fault(&volumes);
        let before = [&volumes.data, &volumes.log].map(|dir| names(dir));
        volumes.refuses(words);
        assert_eq!([&volumes.data, &volumes.log].map(|dir| names(dir)), before);
    };
    let corrupt_log = |volumes: &Volumes| corral_testkit::overwrite(&volumes.files("version-2")[1].0, 100, b"?");
    refuses(corrupt_log, &["cannot import", "log.100000001 is corrupt at offset"]);
    let unmounted = |volumes: &Volumes| fs::remove_dir_all(volumes.log.join("version-2")).unwrap();
    refuses(unmounted, &["version-2 is missing", "mounted"]);
    let misplaced_log = |volumes: &Volumes| fs::write(volumes.data.join("version-2/log.100000011"), LOG).unwrap();
    refuses(misplaced_log, &["logs in dataDir"]);
    // Nothing replaces this snapshot, so the older one and the log lack writes.
    let corrupt_snapshot =
        |volumes: &Volumes| fs::write(volumes.data.join("version-2/snapshot.200000005"), b"?").unwrap();
    refuses(corrupt_snapshot, &["snapshot.200000005 is corrupt", "instead of 0x200000005"]);
    let linked = |volumes: &Volumes| {
        fs::rename(volumes.log.join("version-2"), volumes.log.join("elsewhere")).unwrap();
        std::os::unix::fs::symlink("elsewhere", volumes.log.join("version-2")).unwrap();
    };
    refuses(linked, &["symbolic link or a mount point"]);
    let too_large = |volumes: &Volumes| {
        fs::File::options().write(true).open(&volumes.files("version-2")[0].0).unwrap().set_len(15 << 40).unwrap()
    };
    refuses(too_large, &["the conversion needs about", "are free"]);

    let volumes = Volumes::of_zookeeper(true);
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = format!("clientPort={}", taken.local_addr().unwrap().port());
    assert_refused(&volumes.data, &[&volumes.setting, &port], 3, &["stop the ZooKeeper server first"]);
    // Regression: with a forgotten dataLogDir, the first snapshot was imported as the whole data.
    assert_refused(&volumes.data, &[], 3, &["there is no log here", "set dataLogDir"]);
    assert!(volumes.has_zookeepers_files("version-2"));

    let empty = temp_dir();
    let stderr = run(command(empty.path(), &[]).arg("--revert")).expect_code(3).err;
    assert!(stderr.contains("no data to convert"), "{stderr}");
}

#[test]
fn a_removed_fence_is_reported() {
    let volumes = Volumes::of_zookeeper(true);
    let mut server = volumes.start();
    server.terminate(libc::SIGTERM);
    assert!(!server.log_text().contains("the fence is missing"));

    fs::remove_file(volumes.data.join("version-2")).unwrap();
    let mut server = volumes.start();
    server.terminate(libc::SIGTERM);
    assert!(server.log_text().contains("the fence is missing"));
}
