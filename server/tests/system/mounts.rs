//! Disks that are mounted too late, read-only or broken, or that hang. The log must never lose an acknowledged write
//! silently, and trouble with the disk of the snapshots must never stop writes.
//!
//! **Not here**: unmounted and swapped disks, which need no root (`missing_disks.rs`); full disks (`disks.rs`).

use corral_net::client::BlockingClient;
use corral_testkit::image::Image;
use corral_testkit::namespaces::isolate_mounts;
use corral_testkit::{
    Server, assert_nodes, assert_refused, create, create_nodes, eventually, external, get, succeed, temp_dir,
};
use std::fs::{self, File};
use std::path::Path;

const FUSE: &str = "/dev/fuse";

/// A file system over a directory that hangs, as one in a network that is down. The kernel waits for the program that
/// serves it, and there is none.
struct Hanging<'a> {
    at: &'a Path,
    device: Option<File>,
}

impl Hanging<'_> {
    fn over(at: &Path) -> Hanging<'_> {
        let device = File::options().read(true).write(true).open(FUSE).expect("root may use it");
        let mut mount = external("mount");
        mount.args(["-i", "-n", "-t", "fuse", "-o", "fd=0,rootmode=40000,user_id=0,group_id=0", "hanging"]).arg(at);
        let input = device.try_clone().expect("it is open");
        assert!(mount.stdin(input).status().expect("mount is installed").success());
        Hanging { at, device: Some(device) }
    }
}

impl Drop for Hanging<'_> {
    fn drop(&mut self) {
        // All calls fail from now on, also those that wait.
        self.device = None;
        let _ = external("umount").arg("--lazy").arg(self.at).status();
    }
}

/// Settings with the log in `log`, and a snapshot after at most 100 writes.
fn settings(log: &Path) -> [String; 2] {
    [format!("dataLogDir={}", log.display()), "snapCount=100".to_owned()]
}

fn start(data: &Path, log: &Path) -> Server {
    Server::start(data, &settings(log).each_ref().map(String::as_str))
}

/// Starts a server that must refuse, with these words in its last line.
fn refuses(data: &Path, log: &Path, words: &[&str]) {
    assert_refused(data, &settings(log).each_ref().map(String::as_str), 3, words);
}

/// Creates 200 nodes, so that a snapshot becomes due.
fn fill(client: &mut BlockingClient, name: &str) {
    create_nodes(client, &format!("/{name}"), 200, b"");
}

fn has(client: &mut BlockingClient, name: &str) {
    assert_nodes(client, &format!("/{name}"), 200);
}

fn await_snapshot(server: &Server) {
    let before = server.metric("zk_cnt_snapshottime");
    eventually("a snapshot is taken", || (server.metric("zk_cnt_snapshottime") > before).then_some(()));
}

/// The server has begun before its log's disk was mounted.
#[test]
fn a_disk_mounted_over_the_log_stops_the_server_and_loses_nothing() {
    let data = temp_dir();
    let log = Image::new("ext4", 64);
    log.unmount();
    let mut server = start(data.path(), log.path());
    create(&mut server.client(), "/a", b"").unwrap();
    log.mount();
    assert_eq!(server.wait().code(), Some(1), "{}", server.log_text());
    assert!(server.log_text().lines().last().unwrap().contains("was a disk mounted over it"), "{}", server.log_text());
    refuses(data.path(), log.path(), &["the log is missing from this directory", "up to 0x"]);
    log.unmount();
    assert!(get(&mut start(data.path(), log.path()).client(), "/a").is_some());
}

#[test]
fn a_disk_mounted_over_the_snapshots_does_not_stop_writes() {
    let data = Image::new("ext4", 64);
    let log = temp_dir();
    data.unmount();
    let server = start(data.path(), log.path());
    let mut client = server.client();
    fill(&mut client, "a");
    data.mount();
    // A snapshot that is still running names the same cause, before the periodic check does.
    let is_from_check = |line: &str| line.contains("was a disk mounted over it?") && line.contains("Writes continue");
    eventually("the server says what is wrong", || server.log_text().lines().any(is_from_check).then_some(()));
    fill(&mut client, "b");
    eventually("no snapshot is taken", || (server.metric("zk_snapshot_failures") > 0.0).then_some(()));
    let names: Vec<_> = fs::read_dir(data.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(names, ["lost+found"], "the other disk is not touched");
    assert_eq!(server.log_text().matches("Writes continue, but no snapshots are taken").count(), 1);
    data.unmount();
    await_snapshot(&server);
    server.kill();
    let server = start(data.path(), log.path());
    for name in ["a", "b"] {
        has(&mut server.client(), name);
    }
}

#[test]
fn a_read_only_disk_of_the_snapshots_does_not_stop_writes() {
    let data = Image::new("ext4", 64);
    let log = temp_dir();
    let path = data.path().to_str().expect("the path is UTF-8");
    let mut server = start(data.path(), log.path());
    let mut client = server.client();
    // The server has a lock file open for writing, which prevents an ordinary remount as read-only. This is what the
    // kernel does after an error of the device.
    succeed(external("mount").args(["-o", "remount,abort", path]));
    fill(&mut client, "a");
    eventually("no snapshot is taken", || (server.metric("zk_snapshot_failures") > 0.0).then_some(()));
    fill(&mut client, "b");
    // A stop must not wait for that disk either.
    assert_eq!(server.terminate(libc::SIGTERM).code(), Some(0), "{}", server.log_text());
    drop(server);
    refuses(data.path(), log.path(), &[path, "os error 30"]);
    data.unmount();
    data.mount();
    let server = start(data.path(), log.path());
    let mut client = server.client();
    for name in ["a", "b"] {
        has(&mut client, name);
    }
    fill(&mut client, "c");
    eventually("a snapshot is taken", || (server.metric("zk_cnt_snapshottime") > 0.0).then_some(()));
}

#[test]
fn a_broken_disk_of_the_snapshots_does_not_stop_writes() {
    let data = Image::new("ext4", 64);
    let log = temp_dir();
    let server = start(data.path(), log.path());
    let mut client = server.client();
    fill(&mut client, "a");
    data.fail();
    fill(&mut client, "b");
    eventually("no snapshot is taken", || (server.metric("zk_snapshot_failures") > 0.0).then_some(()));
    fill(&mut client, "c");
    server.kill();
    data.unmount();
    data.mount();
    let server = start(data.path(), log.path());
    for name in ["a", "b", "c"] {
        has(&mut server.client(), name);
    }
}

#[test]
fn a_hanging_file_system_of_the_snapshots_does_not_stop_writes() {
    isolate_mounts();
    let data = temp_dir();
    let log = temp_dir();
    let mut server = start(data.path(), log.path());
    let mut client = server.client();
    let hanging = Hanging::over(data.path());
    let mut names = (0..).map(|n| format!("/n{n}"));
    let mut write =
        || create(&mut client, &names.next().expect("there is no last one"), b"").expect("writes must go on");
    let message = format!("{} has not responded for", data.path().display());
    eventually("the server names the directory", || {
        write();
        server.log_text().contains(&message).then_some(())
    });
    for _ in 0..200 {
        write();
    }
    assert!(server.metric("zk_directory_waits_ms") >= 3000.0);
    drop(hanging);
    server.await_log("is responding again");
    eventually("a snapshot is taken", || (server.metric("zk_cnt_snapshottime") > 0.0).then_some(()));

    let hanging = Hanging::over(data.path());
    let times = |server: &Server| server.log_text().matches(&message).count();
    eventually("the server names the directory again", || (times(&server) == 2).then_some(()));
    write();
    // A stop does not wait for it either.
    assert_eq!(server.terminate(libc::SIGTERM).code(), Some(0), "{}", server.log_text());
    drop(hanging);
    let server = start(data.path(), log.path());
    let mut client = server.client();
    let last = names.next().expect("there is no last one");
    let count: usize = last[2..].parse().expect("a number");
    assert_nodes(&mut client, "/n", count);
}
