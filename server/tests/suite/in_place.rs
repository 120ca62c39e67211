//! The server starts on directories that ZooKeeper has used, and `--revert` gives them back, whichever step a crash interrupts.
//! The data is a snapshot and a log of a real ZooKeeper.
//!
//! **Not here**: running ZooKeeper servers (`outside/swap.rs`).

use crate::common::ensemble::{Node, dump};
use crate::common::{Server, command, create, has_strace, temp_dir};
use crate::start::refused;
use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

const SNAPSHOT: &[u8] = include_bytes!("../../../tools/tests/golden/snapshot.0");
const LOG: &[u8] = include_bytes!("../../../tools/tests/golden/log.100000001");
/// The offset of the last record in the log.
const LAST_RECORD: usize = 1511;

/// The system calls that change a name. An architecture has only some of them.
const STEPS: [&str; 8] = ["rename", "renameat", "renameat2", "mkdir", "mkdirat", "unlink", "unlinkat", "rmdir"];

/// The directories of one server.
struct Volumes {
    _dir: tempfile::TempDir,
    data: PathBuf,
    log: PathBuf,
    setting: String,
}

impl Volumes {
    fn of_zookeeper(is_log_separate: bool) -> Volumes {
        let dir = temp_dir();
        let (data, log) = (dir.path().join("data"), dir.path().join(if is_log_separate { "log" } else { "data" }));
        let volumes = Volumes { setting: format!("dataLogDir={}", log.display()), _dir: dir, data, log };
        volumes.write_zookeepers_files();
        volumes
    }

    fn files(&self, level: &str) -> [(PathBuf, &'static [u8]); 2] {
        [(self.data.join(level).join("snapshot.0"), SNAPSHOT), (self.log.join(level).join("log.100000001"), LOG)]
    }

    fn write_zookeepers_files(&self) {
        for (path, bytes) in self.files("version-2") {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, bytes).unwrap();
        }
    }

    fn has_zookeepers_files(&self, level: &str) -> bool {
        self.files(level).iter().all(|(path, bytes)| fs::read(path).is_ok_and(|found| found == *bytes))
    }

    fn is_fenced(&self) -> bool {
        self.data.join("version-2").is_file()
    }

    fn settings(&self) -> [&str; 3] {
        [&self.setting, "preAllocSize=64", "skipACL=yes"]
    }

    fn start(&self) -> Server {
        Server::start(&self.data, &self.settings())
    }

    fn tree(&self) -> BTreeMap<String, Node> {
        let server = self.start();
        dump(server.address)
    }

    fn refuses(&self, words: &[&str]) {
        refused(&self.data, &self.settings(), 3, words);
    }

    fn revert(&self) -> Output {
        command(&self.data, &self.settings()).arg("--revert").output().unwrap()
    }

    /// Runs the server, and kills it before the `nth` call of `step`. Returns false if it ends before that.
    fn kill_at(&self, step: &str, nth: usize, can_exchange: bool, arguments: &[&str]) -> bool {
        let (server, mut strace) = (command(&self.data, &self.settings()), Command::new("strace"));
        strace.args(["-o", "/dev/null", "-e", &format!("inject=?{step}:signal=KILL:when={nth}")]);
        strace.args(["-e", "inject=io_uring_setup:error=ENOSYS"]);
        if !can_exchange {
            strace.args(["-e", "inject=renameat2:error=EINVAL"]);
        }
        let output = strace.arg(server.get_program()).args(server.get_args()).args(arguments).output().unwrap();
        output.status.signal() == Some(libc::SIGKILL)
    }
}

fn names(dir: &Path) -> Vec<String> {
    let mut names: Vec<_> =
        fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Calls `attempt` for each step until it reports that the process was not killed. A file system that can exchange two names has
/// two volumes here, and one that cannot has one.
fn at_each_step(attempt: impl Fn(Volumes, &str, usize, bool) -> bool) {
    if !has_strace() {
        return;
    }
    for can_exchange in [true, false] {
        let steps = STEPS.iter().filter(|step| can_exchange || **step != "renameat2");
        let kills = |step: &&str| {
            (1..).take_while(|nth| attempt(Volumes::of_zookeeper(can_exchange), step, *nth, can_exchange)).count()
        };
        assert!(steps.map(kills).sum::<usize>() > 5);
    }
}

#[test]
fn the_data_moves_to_corral_and_back_any_number_of_times() {
    for is_log_separate in [true, false] {
        let volumes = Volumes::of_zookeeper(is_log_separate);
        let mut tree = volumes.tree();
        assert!(tree.len() > 1 && volumes.is_fenced() && volumes.has_zookeepers_files("version-2.imported-1"));
        for round in 1..3 {
            let server = volumes.start();
            assert_eq!(dump(server.address), tree);
            create(&mut server.client(), &format!("/round-{round}"), b"").unwrap();
            tree = dump(server.address);
            assert!(stderr(&volumes.revert()).contains("another server is using"));
            server.kill();
            (0..2).for_each(|_| assert!(volumes.revert().status.success()));
            assert!(volumes.log.join("version-2").is_dir() && !volumes.log.join("corral-log").exists());
            assert!(volumes.log.join(format!("corral.reverted-{round}/corral-log")).is_dir());
        }
        assert!(volumes.has_zookeepers_files("version-2.imported-1"));
    }
}

#[test]
fn an_import_that_is_killed_at_any_step_loses_nothing() {
    let tree = Volumes::of_zookeeper(false).tree();
    at_each_step(|volumes, step, nth, can_exchange| {
        // The server exits after the import, because it gets no io_uring.
        let is_killed = volumes.kill_at(step, nth, can_exchange, &["-o", "log.io=uring-direct"]);
        let is_untouched = volumes.has_zookeepers_files("version-2");
        let is_between_renames = !can_exchange && !volumes.data.join("version-2").exists();
        assert!(is_untouched || volumes.is_fenced() || is_between_renames, "{step} {nth}");
        let is_complete = volumes.is_fenced() && !volumes.data.join("corral-import-1").exists();
        assert_eq!(volumes.tree(), tree, "{step} {nth}");
        assert!(volumes.is_fenced() && volumes.has_zookeepers_files("version-2.imported-1"), "{step} {nth}");
        assert!([&volumes.data, &volumes.log].iter().all(|dir| !dir.join("corral-import-1").exists()));
        is_killed && !is_complete
    });
}

#[test]
fn a_revert_that_is_killed_at_any_step_loses_nothing() {
    at_each_step(|volumes, step, nth, can_exchange| {
        let server = volumes.start();
        create(&mut server.client(), "/later", b"").unwrap();
        let tree = dump(server.address);
        server.kill();
        let is_killed = volumes.kill_at(step, nth, can_exchange, &["--revert"]);
        let is_reverted = volumes.data.join("version-2").is_dir();
        assert!(is_reverted || volumes.is_fenced() || !can_exchange, "{step} {nth}");
        assert!(!is_reverted || volumes.log.join("version-2").is_dir(), "{step} {nth}");
        // The operator tries again, or stays with Corral.
        if nth % 2 == 0 {
            let output = volumes.revert();
            assert!(output.status.success() && volumes.data.join("version-2").is_dir(), "{}", stderr(&output));
        }
        assert_eq!(volumes.tree(), tree, "{step} {nth}");
        is_killed
    });
}

#[test]
fn data_that_zookeeper_has_written_in_between_stops_the_start_and_the_revert() {
    let volumes = Volumes::of_zookeeper(true);
    let tree = volumes.tree();
    let fences = [&volumes.data, &volumes.log].map(|dir| dir.join("version-2"));
    fences.iter().for_each(|fence| fs::remove_file(fence).unwrap());
    volumes.write_zookeepers_files();
    volumes.refuses(&["each may have writes that the other lacks", "move version-2 away"]);
    assert!(stderr(&volumes.revert()).contains("each may have writes that the other lacks"));
    assert!(volumes.has_zookeepers_files("version-2"));

    fences.iter().for_each(|dir| fs::remove_dir_all(dir).unwrap());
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
    assert!(stderr(&volumes.revert()).contains("ZooKeeper was still running"));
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
fn new_directories_are_fenced_on_request_and_can_be_given_to_zookeeper() {
    let dir = temp_dir();
    let theirs = dir.path().join("version-2");
    Server::start(dir.path(), &[]);
    assert!(!theirs.exists());
    Server::start(dir.path(), &["datadir.fence=true"]);
    assert!(theirs.is_file());
    // ZooKeeper may run as another member of the group.
    fs::set_permissions(dir.path().join("corral-snapshots"), Permissions::from_mode(0o2775)).unwrap();
    assert!(command(dir.path(), &[]).arg("--revert").output().unwrap().status.success());
    let modes = [theirs.join("snapshot.0"), theirs].map(|path| path.metadata().unwrap().permissions().mode() & 0o777);
    assert_eq!(modes, [0o664, 0o775]);
}

#[test]
fn input_that_cannot_be_imported_stops_the_start_and_changes_nothing() {
    let refuses = |damage: fn(&Volumes), words: &[&str]| {
        let volumes = Volumes::of_zookeeper(true);
        damage(&volumes);
        let before = [&volumes.data, &volumes.log].map(|dir| names(dir));
        volumes.refuses(words);
        assert_eq!([&volumes.data, &volumes.log].map(|dir| names(dir)), before);
    };
    let corrupt_log = |volumes: &Volumes| crate::common::overwrite(&volumes.files("version-2")[1].0, 100, b"?");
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

    let (volumes, taken) = (Volumes::of_zookeeper(true), TcpListener::bind("127.0.0.1:0").unwrap());
    let port = format!("clientPort={}", taken.local_addr().unwrap().port());
    refused(&volumes.data, &[&volumes.setting, &port], 3, &["stop the ZooKeeper server first"]);
    // Regression: with a forgotten dataLogDir, the first snapshot was imported as the whole data.
    refused(&volumes.data, &[], 3, &["there is no log here", "set dataLogDir"]);
    assert!(volumes.has_zookeepers_files("version-2"));

    let empty = temp_dir();
    let output = command(empty.path(), &[]).arg("--revert").output().unwrap();
    assert!(output.status.code() == Some(3) && stderr(&output).contains("no data to convert"), "{}", stderr(&output));
}
