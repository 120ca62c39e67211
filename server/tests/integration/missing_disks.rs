//! Directories that are missing or wrong: a disk that is not mounted, swapped disks, a disk that is mounted too
//! late. The server must never lose acknowledged writes silently.

use corral_engine::disk::files::real;
use corral_engine::history::high_water_mark::{self, HighWaterMark};
use corral_engine::history::identity::Identity;
use corral_engine::history::restore::restore;
use corral_engine::snapshot;
use corral_engine::snapshot::format::Compression;
use corral_engine::snapshot::writer::{SnapshotOptions, take};
use corral_testkit::ensemble::three_members;
use corral_testkit::output::without_data_report;
use corral_testkit::{
    Server, assert_nodes, assert_refused, connect, create, create_nodes, eventually, external, get, run_to_end,
    succeed, temp_dir,
};
use std::fs;
use std::path::{Path, PathBuf};

/// The directories of a server that keeps its data and its log apart.
struct Dirs {
    _dir: tempfile::TempDir,
    data: PathBuf,
    log: PathBuf,
}

impl Dirs {
    fn new() -> Dirs {
        let dir = temp_dir();
        let [data, log] = ["data", "log"].map(|name| dir.path().join(name));
        Dirs { _dir: dir, data, log }
    }

    /// Starts the server with additional settings.
    fn start_with(&self, more: &[&str]) -> Server {
        Server::start(&self.data, &[&[self.log_setting().as_str(), "snapCount=100"], more].concat())
    }

    fn start(&self) -> Server {
        self.start_with(&[])
    }

    /// Starts the server with additional settings and expects it to refuse. Returns its stderr.
    fn refused_with(&self, more: &[&str]) -> String {
        let log = self.log_setting();
        let (code, stderr) = run_to_end(&self.data, &[&[log.as_str(), "snapCount=100"], more].concat());
        assert_eq!(code, Some(3), "{stderr}");
        stderr
    }

    fn log_setting(&self) -> String {
        format!("dataLogDir={}", self.log.display())
    }

    /// Starts the server and expects it to refuse, with these words in its last line.
    fn refuses(&self, words: &[&str]) {
        assert_refused(&self.data, &[&self.log_setting(), "snapCount=100"], 3, words);
    }

    /// Runs a server that makes 300 nodes, takes a snapshot, makes one more node, and is killed.
    fn fill(&self) {
        let server = self.start();
        let mut client = server.client();
        create_nodes(&mut client, "/n", 300, b"");
        eventually("a snapshot is taken", || (server.metric("zk_cnt_snapshottime") > 0.0).then_some(()));
        create(&mut client, "/last", b"").unwrap();
        server.kill();
    }

    /// Checks that a server has all nodes of [`Dirs::fill`].
    fn has_all(&self) {
        let server = self.start();
        let mut client = server.client();
        assert_nodes(&mut client, "/n", 300);
        assert!(get(&mut client, "/last").is_some());
    }
}

fn move_away(path: &Path) -> PathBuf {
    let away = path.with_extension("away");
    fs::rename(path, &away).unwrap();
    away
}

fn copy(from: &Path, to: &Path) {
    succeed(external("cp").arg("-a").args([from, to]));
}

fn put_back(away: &Path, path: &Path) {
    let _ = fs::remove_dir_all(path);
    fs::rename(away, path).unwrap();
}

/// Regression: the server took its own lock for that of another one.
#[test]
fn the_directory_of_the_log_may_be_that_of_the_data_under_another_name() {
    let mut dirs = Dirs::new();
    fs::create_dir(&dirs.data).unwrap();
    std::os::unix::fs::symlink(&dirs.data, &dirs.log).unwrap();
    // At the first start, this directory does not exist yet.
    dirs.data = dirs.data.join("zk");
    dirs.log = dirs.log.join("zk");
    dirs.fill();
    dirs.has_all();
}

/// Regression: the server started without the log and served only what the snapshots had. When the log was
/// back, the writes made in between were missing.
#[test]
fn a_server_whose_log_disk_is_not_mounted_does_not_start() {
    let dirs = Dirs::new();
    dirs.fill();
    let corral_log = dirs.log.join("corral-log");
    for gone in [&dirs.log, &corral_log] {
        let away = move_away(gone);
        let log = dirs.log.to_str().unwrap();
        dirs.refuses(&[log, "missing", "acknowledged after 0x", "mounted", "log.acceptLoss="]);
        assert!(!gone.exists(), "nothing was changed");
        // An unmounted disk leaves an empty mount point.
        fs::create_dir_all(gone).unwrap();
        dirs.refuses(&[dirs.log.to_str().unwrap(), "missing"]);
        put_back(&away, gone);
    }
    dirs.has_all();
}

/// The log gets a disk of its own, which the manual recommends. The server says how to move it, and a member that does
/// so keeps its vote.
#[test]
fn a_log_moves_to_a_disk_of_its_own() {
    let members = three_members();
    for members in [&[][..], &members] {
        let dirs = Dirs::new();
        fs::create_dir(&dirs.data).unwrap();
        for name in ["myid", "initialize"].iter() {
            fs::write(dirs.data.join(name), "1").unwrap();
        }
        // This member is a quorum by itself.
        let weights = ["group.1=1:2:3", "weight.1=3"];
        let weights = &weights[..if members.is_empty() { 0 } else { 2 }];
        let settings: Vec<&str> = members.iter().map(String::as_str).chain(weights.iter().copied()).collect();
        let server = Server::start(&dirs.data, &settings);
        create(&mut connect(&[server.address]), "/a", b"").unwrap();
        server.kill();
        let epochs = || fs::read_to_string(dirs.data.join("epochs")).unwrap_or_default();
        let setting = "log.acceptLoss=".to_owned() + &Identity::read(&dirs.data).unwrap().unwrap().to_string();
        for more in [&[][..], &[setting.as_str()]] {
            let stderr = dirs.refused_with(&[&settings, more].concat());
            assert!(stderr.contains("is still in"), "{stderr}");
            assert!(!stderr.contains("acceptLoss"), "{stderr}");
        }
        let stderr = dirs.refused_with(&settings);
        let command = &stderr[stderr.find("mkdir ").expect("the message has a command")..];
        succeed(external("sh").args(["-c", command]));
        for _ in 0..2 {
            let server = dirs.start_with(&settings);
            let log = without_data_report(server.log_text().as_bytes());
            assert!(!log.contains("loss"), "{log}");
            assert!(get(&mut connect(&[server.address]), "/a").is_some());
            server.kill();
        }
        assert!(!epochs().contains("lost"), "{}", epochs());
        assert!(epochs().is_empty() == members.is_empty(), "{}", epochs());
    }
}

/// The log was copied to its own disk, and the old one stayed to be safe. Moving the old one there later would lose
/// writes.
#[test]
fn an_old_copy_of_the_log_is_not_taken_for_the_log() {
    let dirs = Dirs::new();
    let server = Server::start(&dirs.data, &[]);
    create(&mut server.client(), "/a", b"").unwrap();
    server.kill();
    fs::create_dir(&dirs.log).unwrap();
    copy(&dirs.data.join("corral-log"), &dirs.log);
    let server = dirs.start();
    assert!(server.log_text().contains("is an old copy"), "{}", server.log_text());
    create(&mut server.client(), "/b", b"").unwrap();
    server.kill();
    let away = move_away(&dirs.log);
    fs::create_dir(&dirs.log).unwrap();
    dirs.refuses(&["the log is missing", "mounted"]);
    put_back(&away, &dirs.log);
    let server = dirs.start();
    assert!(get(&mut server.client(), "/b").is_some());
    assert!(!server.log_text().contains("old copy"));
}

/// Regression test: people were told to start with an empty directory because of a small file that has copies.
#[test]
fn a_damaged_identity_is_written_again() {
    let dirs = Dirs::new();
    dirs.fill();
    let identity_dirs = [dirs.data.clone(), dirs.log.clone(), dirs.log.join("corral-log")];
    let identity = Identity::read(&dirs.data).unwrap();
    let corrupt = |dir: &PathBuf| fs::write(dir.join("corral-identity"), "").unwrap();
    for corrupted in [&identity_dirs[..1], &identity_dirs[1..2], &identity_dirs[2..], &identity_dirs[..2]] {
        for dir in corrupted {
            corrupt(dir);
        }
        dirs.has_all();
        for dir in identity_dirs.iter() {
            assert_eq!(Identity::read(dir).unwrap(), identity, "{}", dir.display());
        }
    }
    // Without any copy, the message says what the file is for, and names it.
    for dir in &identity_dirs {
        corrupt(dir);
    }
    for dir in &identity_dirs[..2] {
        let file = dir.join("corral-identity");
        fs::remove_file(dirs.data.join(high_water_mark::FILE)).unwrap_or_default();
        dirs.refuses(&[file.to_str().unwrap(), "there is no copy", "delete the file"]);
        fs::remove_file(file).unwrap();
    }
    dirs.has_all();
}

#[test]
fn a_server_whose_data_disk_is_not_mounted_does_not_start() {
    let dirs = Dirs::new();
    dirs.fill();
    let away = move_away(&dirs.data);
    dirs.refuses(&[dirs.data.to_str().unwrap(), "snapshots are missing", dirs.log.to_str().unwrap()]);
    put_back(&away, &dirs.data);
    dirs.has_all();
}

#[test]
fn swapped_disks_are_noticed() {
    let one = Dirs::new();
    let other = Dirs::new();
    one.fill();
    other.fill();
    let away = move_away(&one.log);
    fs::rename(&other.log, &one.log).unwrap();
    one.refuses(&[one.log.to_str().unwrap(), one.data.to_str().unwrap(), "swapped"]);
    let stderr = one.refused_with(&["log.acceptLoss=0123456789abcdef"]);
    assert!(stderr.contains("swapped"), "`log.acceptLoss` must not accept another server's log: {stderr}");
    fs::rename(&one.log, &other.log).unwrap();
    put_back(&away, &one.log);
    one.has_all();
    other.has_all();
}

/// `log.acceptLoss` names the lost history. If the setting stays in the configuration, it accepts no other loss.
#[test]
fn an_accepted_loss_is_logged_and_no_other_loss_is_accepted() {
    let dirs = Dirs::new();
    let server = dirs.start();
    // One write is too few for a snapshot. With a snapshot, the server would need the whole log.
    create(&mut server.client(), "/lost", b"").unwrap();
    server.kill();
    fs::remove_dir_all(&dirs.log).unwrap();
    let stderr = dirs.refused_with(&[]);
    let setting = stderr
        .split_whitespace()
        .find(|word| word.starts_with("log.acceptLoss="))
        .expect("the message names the setting");
    let server = dirs.start_with(&[setting]);
    assert!(server.log_text().contains("accepts the loss"), "{}", server.log_text());
    create(&mut server.client(), "/after", b"").unwrap();
    server.kill();
    let server = dirs.start_with(&[setting]);
    assert!(get(&mut server.client(), "/after").is_some(), "the write after the loss must survive");
    server.kill();
    fs::remove_dir_all(&dirs.log).unwrap();
    assert!(dirs.refused_with(&[setting]).contains("the log is missing"));
}

/// A disk is mounted at `corral-log` itself, and there is no snapshot yet. Only the identity files of the
/// earlier run show that the log is missing.
#[test]
fn an_empty_log_is_noticed_before_the_first_snapshot() {
    let dirs = Dirs::new();
    let server = dirs.start();
    create(&mut server.client(), "/a", b"").unwrap();
    server.kill();
    let log = dirs.log.join("corral-log");
    let away = move_away(&log);
    fs::create_dir(&log).unwrap();
    dirs.refuses(&["the log is missing", "mounted"]);
    put_back(&away, &log);
    assert!(get(&mut dirs.start().client(), "/a").is_some());
}

/// An older copy of the log, and no snapshot that shows it. The server has recorded how far the log had reached: when
/// it stopped, or a little before it was killed.
#[test]
fn an_older_copy_of_the_log_is_refused_without_a_snapshot_too() {
    for is_killed in [false, true] {
        let dirs = Dirs::new();
        let server = dirs.start();
        create(&mut server.client(), "/first", b"").unwrap();
        server.kill();
        let [old, new] = ["old", "new"].map(|name| dirs.log.with_extension(name));
        copy(&dirs.log, &old);
        // With this tick, the server records the end of its log every 0.6 s.
        let mut server = dirs.start_with(&["tickTime=20"]);
        create(&mut server.client(), "/second", b"").unwrap();
        let logged = || HighWaterMark::read(&dirs.data).unwrap().map(|known| known.logged);
        if is_killed {
            let end = restore(&dirs.data.join("corral-snapshots"), &old.join("corral-log"), 1, |_| ()).unwrap();
            let end = Some(end.recovered.last);
            eventually("the end of the log is noted", || (logged() > end).then_some(()));
            server.kill();
        } else {
            server.terminate(libc::SIGTERM);
        }
        let known = logged().unwrap();
        fs::rename(&dirs.log, &new).unwrap();
        copy(&old, &dirs.log);
        let known = known.to_string();
        dirs.refuses(&["the log ends with transaction 0x", "it previously reached", &known, "log.acceptLoss="]);
        put_back(&new, &dirs.log);
        assert!(get(&mut dirs.start().client(), "/second").is_some());
        // The loss can be accepted, but only this one.
        put_back(&old, &dirs.log);
        let stderr = dirs.refused_with(&[]);
        let setting = stderr.split_whitespace().find(|word| word.starts_with("log.acceptLoss=")).unwrap();
        let mut server = dirs.start_with(&[setting]);
        assert!(server.log_text().contains("accepts the loss"), "{}", server.log_text());
        assert!(get(&mut server.client(), "/first").is_some());
        assert!(get(&mut server.client(), "/second").is_none());
        server.paused(|| copy(&dirs.log, &old));
        create(&mut server.client(), "/after", b"").unwrap();
        server.terminate(libc::SIGTERM);
        put_back(&old, &dirs.log);
        assert!(dirs.refused_with(&[setting]).contains("it previously reached"));
    }
}

/// Other programs delete old files. The log before the newest snapshots is gone, so a restart needs them.
#[test]
fn a_deleted_snapshot_is_replaced_at_once() {
    let dirs = Dirs::new();
    let server = dirs.start();
    let mut client = server.client();
    create_nodes(&mut client, "/n", 1000, b"");
    let snapshots = dirs.data.join("corral-snapshots");
    let names = || snapshot::list(&snapshots).unwrap().into_iter().map(|(_, path)| path).collect::<Vec<_>>();
    eventually("snapshots are taken", || (server.metric("zk_cnt_snapshottime") > 3.0).then_some(()));
    fs::write(snapshots.join("added by somebody"), "").unwrap();
    eventually("the server notices that they are gone", || {
        for path in names().iter() {
            let _ = fs::remove_file(path);
        }
        server.log_text().contains("was deleted by another program").then_some(())
    });
    eventually("another snapshot is taken without a write", || names().pop());
    server.kill();
    let server = dirs.start();
    let mut client = server.client();
    assert_nodes(&mut client, "/n", 1000);
}

/// A job that deletes old files finds all files of a server that had no writes for days.
#[test]
fn deleted_files_lose_nothing() {
    let dirs = Dirs::new();
    let server = dirs.start();
    let mut client = server.client();
    create(&mut client, "/before", b"").unwrap();
    server.paused(|| {
        for dir in [&dirs.data, &dirs.log, &dirs.log.join("corral-log")] {
            let files = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
            for path in files.filter(|path| path.is_file()) {
                fs::remove_file(path).unwrap();
            }
        }
    });
    eventually("a snapshot replaces the log", || (server.metric("zk_cnt_snapshottime") > 0.0).then_some(()));
    create(&mut client, "/after", b"").unwrap();
    eventually("the directories are marked again", || {
        [&dirs.data, &dirs.log].iter().all(|dir| dir.join("corral-identity").exists()).then_some(())
    });
    server.kill();
    for _ in 0..2 {
        let server = dirs.start();
        let mut client = server.client();
        for path in ["/before", "/after"].iter() {
            assert!(get(&mut client, path).is_some(), "{path} is lost");
        }
    }
}

#[test]
fn a_disk_mounted_over_the_log_stops_the_server() {
    let dirs = Dirs::new();
    let mut server = dirs.start();
    create(&mut server.client(), "/a", b"").unwrap();
    let log = dirs.log.join("corral-log");
    let away = move_away(&log);
    fs::create_dir(&log).unwrap();
    assert_eq!(server.wait().code(), Some(1), "{}", server.log_text());
    assert!(server.log_text().lines().last().unwrap().contains("no longer the directory that the server opened"));
    drop(server);
    put_back(&away, &log);
    assert!(get(&mut dirs.start().client(), "/a").is_some());
}

#[test]
fn a_deleted_snapshot_directory_is_made_again() {
    let dirs = Dirs::new();
    let server = dirs.start();
    let snapshots = dirs.data.join("corral-snapshots");
    let identity = fs::read(snapshots.join("corral-identity")).unwrap();
    server.paused(|| fs::remove_dir_all(&snapshots).unwrap());

    let recreated = eventually("the directory has an identity", || fs::read(snapshots.join("corral-identity")).ok());
    assert_eq!(recreated, identity);

    let mut client = server.client();
    create_nodes(&mut client, "/n", 300, b"");
    eventually("a snapshot is taken", || (server.metric("zk_cnt_snapshottime") > 0.0).then_some(()));
    assert!(server.log_text().contains("was deleted; recreating it"));
}

/// Regression: the server served a mix of both trees, and then purged its own snapshots and log.
#[test]
fn a_snapshot_file_of_another_server_is_refused() {
    let other = Dirs::new();
    other.fill();
    let (_, foreign) = snapshot::list(&other.data.join("corral-snapshots")).unwrap().remove(0);

    let dirs = Dirs::new();
    // The log gets an earlier segment, which recovery skips.
    create(&mut dirs.start_with(&["preAllocSize=8192"]).client(), "/first", b"").unwrap();
    let server = dirs.start_with(&["snapCount=100000", "preAllocSize=8192"]);
    let mut client = server.client();
    create_nodes(&mut client, "/own", 400, b"");
    server.kill();

    let copy = dirs.data.join("corral-snapshots").join(foreign.file_name().unwrap());
    fs::copy(foreign, &copy).unwrap();
    dirs.refuses(&[copy.to_str().unwrap(), "the digest of this snapshot differs"]);

    for _ in 0..2 {
        dirs.start_with(&["snapCount=100000", "digest.enabled=false"]).kill();
    }
    assert!(!dirs.log.join("corral-log.given-up-2").exists());
    assert!(dirs.log.join("corral-log.given-up-1").is_dir());

    fs::remove_file(copy).unwrap();
    assert!(get(&mut dirs.start().client(), "/own0").is_some());
}

#[test]
fn a_server_that_is_seeded_with_snapshots_warns_of_the_missing_log() {
    let source = Dirs::new();
    source.fill();

    let seeded = Dirs::new();
    fs::create_dir(&seeded.data).unwrap();
    let restored = restore(&source.data.join("corral-snapshots"), &source.log.join("corral-log"), 1, |_| ()).unwrap();
    let dir = seeded.data.join("corral-snapshots");
    fs::rename(source.data.join("corral-snapshots"), &dir).unwrap();

    // The server's own snapshots may be fuzzy, and those cannot be loaded without their log.
    let options = SnapshotOptions { files: real(), dir, compression: Compression::None, rate_limit: 0 };
    take(&options, &restored.tree.into(), 0, &false.into()).unwrap();

    let server = seeded.start();
    server.await_log("snapshots are here without their log");
}

#[test]
fn a_snapshot_without_a_digest_is_no_mismatch() {
    let dirs = Dirs::new();
    let server = dirs.start_with(&["digest.enabled=false"]);
    let mut client = server.client();
    create_nodes(&mut client, "/n", 150, b"");
    eventually("a snapshot is taken", || (server.metric("zk_cnt_snapshottime") > 0.0).then_some(()));
    server.kill();

    assert_eq!(dirs.start().metric("zk_digest_mismatches_count"), 0.0);
    assert!(!dirs.log.join("corral-log.given-up-1").exists());
}
