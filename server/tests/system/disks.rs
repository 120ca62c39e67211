//! Runs the real server on real file systems of several kinds, on full disks, and on disks that fail.
//!
//! **Not here**: all the ways in which a disk may lose unsynced writes (the engine's simulated disk).

use corral_engine::disk::files::{Files, RealFiles};
use corral_engine::disk::{LogIo, LogSync, WriteMode, in_place};
use corral_net::client::BlockingClient;
use corral_testkit::ensemble::{CORRAL, Ensemble, three_members};
use corral_testkit::image::Image;
use corral_testkit::namespaces::isolate_mounts;
use corral_testkit::writers::Writers;
use corral_testkit::{
    Process, Server, assert_refused, command_with_default_segments, connect, create, create_nodes, eventually,
    external, get, run_to_end, segments, set, succeed, temp_dir, wait_until,
};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use tempfile::TempDir;

#[test]
fn every_mode_works_on_ext4_or_is_refused() {
    every_mode_works_or_is_refused("ext4");
}

#[test]
fn every_mode_works_on_xfs_or_is_refused() {
    every_mode_works_or_is_refused("xfs");
}

#[test]
fn every_mode_works_on_btrfs_or_is_refused() {
    every_mode_works_or_is_refused("btrfs");
}

#[test]
fn a_failing_ext4_stops_the_server_and_loses_nothing() {
    failing_disk("ext4", &["log.io=auto", "log.sync=auto"]);
}

#[test]
fn a_failing_ext4_under_direct_pwrite_stops_the_server_and_loses_nothing() {
    failing_disk("ext4", &["log.io=pwrite", "log.sync=dsync"]);
}

#[test]
fn a_failing_ext4_under_pwrite_stops_the_server_and_loses_nothing() {
    failing_disk("ext4", &["log.io=pwrite", "log.sync=fdatasync"]);
}

#[test]
fn a_failing_xfs_stops_the_server_and_loses_nothing() {
    failing_disk("xfs", &["log.io=auto", "log.sync=auto"]);
}

#[test]
fn a_failing_xfs_under_buffered_writes_stops_the_server_and_loses_nothing() {
    failing_disk("xfs", &["log.io=uring-buffered", "log.sync=fsync"]);
}

/// Sets `/value` to 1, 2, 3… until a write fails. `acknowledged` is the newest acknowledged number.
fn count_up(mut client: BlockingClient, acknowledged: &AtomicU64) {
    let padding = "x".repeat(5_000);
    for n in acknowledged.load(Ordering::SeqCst) + 1.. {
        if set(&mut client, "/value", format!("{n} {padding}").as_bytes()).is_err() {
            return;
        }
        acknowledged.store(n, Ordering::SeqCst);
    }
}

fn value(client: &mut BlockingClient) -> u64 {
    let value = String::from_utf8(get(client, "/value").expect("`/value` exists")).expect("the value is UTF-8");
    value.split(' ').next().expect("a number and padding").parse().expect("a number")
}

/// Checks that a restarted server has the last acknowledged number, or the one that was in flight. The count goes on
/// from the number that it has, which is returned.
fn assert_recovered(client: &mut BlockingClient, acknowledged: &AtomicU64) -> u64 {
    let found = value(client);
    let promised = acknowledged.swap(found, Ordering::SeqCst);
    assert!((promised..=promised + 1).contains(&found), "found {found}, but {promised} was acknowledged");
    found
}

/// Keeps the running server from freeing its log: it takes no snapshots in a directory that was replaced.
fn prevent_snapshots(data_dir: &Path) {
    let other = tempfile::tempdir_in(data_dir).unwrap().keep();
    RealFiles.exchange(&other, &data_dir.join("corral-snapshots")).unwrap();
}

#[test]
fn a_full_log_disk_delays_writes_and_loses_nothing() {
    let image = Image::new("ext4", 64);
    let data = temp_dir();
    let log_dir = format!("dataLogDir={}", image.path().display());
    let settings = [log_dir.as_str(), "preAllocSize=4096", "snapCount=1000000", "snapSizeLimitInKb=0"];
    let acknowledged = AtomicU64::new(0);
    let mut server = Server::start(data.path(), &settings);
    create(&mut server.client(), "/value", b"0 ").unwrap();
    for life in 0..2 {
        let mut reader = server.client();
        std::thread::scope(|scope| {
            let client = server.client();
            scope.spawn(|| count_up(client, &acknowledged));
            let begun = acknowledged.load(Ordering::SeqCst);
            eventually("writes are acknowledged", || (acknowledged.load(Ordering::SeqCst) > begun + 100).then_some(()));
            prevent_snapshots(data.path());
            let ballast = image.fill(1 << 20);
            server.await_log("KiB of space left");
            eventually("writes wait", || {
                (server.metric("zk_log_segment_waits") > 0.0 && server.log_text().contains("writes wait")).then_some(())
            });
            let stuck = acknowledged.load(Ordering::SeqCst);
            assert!((stuck..=stuck + 1).contains(&value(&mut reader)), "reads must work while writes wait");
            assert!(server.metric("zk_log_segment_failures") > 0.0);
            assert!(server.metric("zk_log_bytes_left") < 5_000.0 + 4096.0);
            if life == 0 {
                std::fs::remove_file(&ballast).unwrap();
                wait_until("writes continue without a restart", || acknowledged.load(Ordering::SeqCst) > stuck + 1000);
                server.await_log("can be created again");
                assert!(
                    server.log_text().matches("writes wait").count() == 1,
                    "the message must come once, not every second: {}",
                    server.log_text()
                );
            }
            server.terminate(libc::SIGKILL);
        });
        let _ = std::fs::remove_file(image.path().join("ballast"));
        server = Server::start(data.path(), &settings);
        assert_recovered(&mut server.client(), &acknowledged);
    }
}

/// Starts an ensemble of three. Each member has a small disk of its own for its log.
fn on_small_disks(settings: &str) -> (Vec<Image>, Ensemble) {
    let images: Vec<Image> = (0..3).map(|_| Image::new("ext4", 64)).collect();
    let mut ensemble = Ensemble::new(3, 0);
    ensemble.set("snapCount=1000000\nsnapSizeLimitInKb=0");
    ensemble.use_short_sync_limit();
    ensemble.set(settings);
    for (id, image) in (1..).zip(&images) {
        ensemble.set_for_member(id, &format!("dataLogDir={}", image.path().display()));
    }
    ensemble.start_all(&CORRAL);
    (images, ensemble)
}

/// Waits until a member other than `from` leads and writes are acknowledged again.
fn await_handover(ensemble: &Ensemble, from: usize, writers: &Writers) {
    let others: Vec<usize> = (1..=3).filter(|id| *id != from).collect();
    eventually("another leads", || others.iter().find(|id| ensemble.mode(**id).as_deref() == Some("leader")));
    writers.await_more(200);
}

#[test]
fn a_leader_whose_log_disk_is_full_hands_over() {
    let (images, mut ensemble) = on_small_disks("");
    let writers = Writers::start(&ensemble.addresses(), 3);
    writers.await_more(100);
    let full = ensemble.leader();
    prevent_snapshots(ensemble.dir(full));
    images[full - 1].fill(1 << 20);
    await_handover(&ensemble, full, &writers);
    let log_text = ensemble.log_text(full);
    assert!(log_text.contains("its log disk is full"), "{log_text}");
    assert!(log_text.contains("syncLimit"), "{log_text}");
    // The member with the full disk must not be elected again after a restart of all members.
    ensemble.kill_members(1..=3);
    ensemble.start_members(1..=3, &CORRAL);
    writers.await_more(200);
    assert_ne!(ensemble.leader(), full);
    // It can take snapshots again, so it frees its log by itself.
    ensemble.await_serving(full);
    ensemble.check(&writers.finish());
}

#[test]
fn a_leader_whose_log_disk_hangs_hands_over() {
    hanging_leader("");
}

#[test]
fn a_leader_whose_pwrite_hangs_hands_over() {
    hanging_leader("log.io=pwrite\nlog.sync=dsync");
}

fn hanging_leader(settings: &str) {
    let (images, ensemble) = on_small_disks(settings);
    let writers = Writers::start(&ensemble.addresses(), 3);
    writers.await_more(100);
    let hanging = ensemble.leader();
    images[hanging - 1].freeze();
    await_handover(&ensemble, hanging, &writers);
    images[hanging - 1].thaw();
    ensemble.await_serving(hanging);
    let log_text = ensemble.log_text(hanging);
    assert!(log_text.contains("its log disk hangs"), "{log_text}");
    ensemble.check(&writers.finish());
}

/// Regression: with `pwrite`, the leader's disk delayed every commit.
#[test]
fn a_leader_commits_while_its_pwrite_blocks() {
    let (images, ensemble) = on_small_disks("log.io=pwrite\nsyncLimit=1000");
    let leader = ensemble.leader();
    let mut client = connect(&[ensemble.address(leader % 3 + 1)]);

    images[leader - 1].freeze();
    let created = create(&mut client, "/a", b"");
    images[leader - 1].thaw();
    created.unwrap();
}

/// With `data=journal`, ext4 accepts O_DIRECT, but writes through the page cache. So does tmpfs.
#[test]
fn writes_through_the_page_cache_are_not_called_direct() {
    let image = Image::new("ext4", 64);
    image.unmount();
    image.mount_with("loop,data=journal");
    let memory = temp_dir();
    succeed(external("mount").args(["-t", "tmpfs", "tmpfs"]).arg(memory.path()));
    for location in [image.path(), memory.path()] {
        let server = Server::start(&location.join("auto"), &["preAllocSize=64"]);
        assert!(server.banner.contains("pwrite"), "{}", server.banner);
        assert!(server.banner.contains("page cache"), "{}", server.banner);
        let (code, stderr) = run_to_end(&location.join("direct"), &["log.io=uring-direct"]);
        assert!(code == Some(3), "{stderr}");
        assert!(stderr.contains("page cache"), "{stderr}");
    }
    assert!(external("umount").arg("--lazy").arg(memory.path()).status().unwrap().success());
}

/// An overlay and a loop device hide what their files are on. Regression test: the banner was silent about both.
#[test]
fn a_log_in_memory_is_not_called_durable() {
    isolate_mounts();
    let memory = temp_dir();
    let path = |name: &str| memory.path().join(name).display().to_string();
    // This one has no limit, and reports a size of 0. That is unknown, and not full.
    succeed(external("mount").args(["-t", "tmpfs", "-o", "size=0", "tmpfs", &path("")]));
    for name in ["lower", "upper", "work", "merged", "mounted"] {
        std::fs::create_dir(path(name)).unwrap();
    }
    let layers = format!("lowerdir={},upperdir={},workdir={}", path("lower"), path("upper"), path("work"));
    succeed(external("mount").args(["-t", "overlay", "overlay", "-o", &layers, &path("merged")]));
    File::create(path("image")).and_then(|file| file.set_len(64 << 20)).unwrap();
    succeed(external("mkfs.ext4").args(["-q", &path("image")]));
    succeed(external("mount").args(["-o", "loop", &path("image"), &path("mounted")]));
    for location in ["", "merged", "mounted"] {
        let server = Server::start(&memory.path().join(location).join("data"), &["preAllocSize=64"]);
        assert!(server.banner.contains("NOT DURABLE: tmpfs is in memory"), "{}", server.banner);
        create(&mut server.client(), "/n", b"").unwrap();
    }
    for name in ["merged", "mounted", ""].iter() {
        succeed(external("umount").args(["--lazy", &path(name)]));
    }
}

/// A mounted directory whose files a program stores in another one (FUSE). The program's syncs are traced. It uses
/// libfuse 3: with the versions before, the kernel syncs direct writes itself.
struct Served {
    at: PathBuf,
    syncs: PathBuf,
    /// The one that stores the files, and the one that watches it.
    _programs: [Process; 2],
    _dir: TempDir,
}

impl Served {
    fn new() -> Served {
        isolate_mounts();
        let dir = temp_dir();
        let path = |name: &str| dir.path().join(name);
        let at = path("mounted");
        let syncs = path("syncs");
        let dirs = ["lower", "upper", "work"].map(path);
        for dir in dirs.iter().chain([&at]) {
            std::fs::create_dir(dir).expect("the build directory is writable");
        }

        let [lower, upper, work] = dirs.each_ref().map(|dir| dir.display());
        let layers = format!("lowerdir={lower},upperdir={upper},workdir={work}");
        let program = Process::spawn(external("fuse-overlayfs").args(["-f", "-o", &layers]).arg(&at));

        let mut watch = external("strace");
        watch.args(["-f", "-qq", "-e", "trace=fsync,fdatasync", "-p", &program.id().to_string(), "-o"]).arg(&syncs);
        let served = Served { _programs: [program, Process::spawn(&mut watch)], at, syncs, _dir: dir };

        wait_until("the directory is mounted", || {
            rustix::fs::statfs(&served.at).unwrap().f_type == libc::FUSE_SUPER_MAGIC
        });
        eventually("its program is watched", || served.syncs.exists().then_some(()));
        served
    }

    fn synced(&self) -> usize {
        let calls = std::fs::read_to_string(&self.syncs).expect("strace writes it");
        calls.lines().filter(|line| line.contains("sync(")).count()
    }
}

impl Drop for Served {
    fn drop(&mut self) {
        let _ = external("umount").arg("--lazy").arg(&self.at).status();
    }
}

/// Regression test: a write that only had a sync flag was acknowledged, although the flag never reached the program.
#[test]
fn each_write_is_synced_where_a_program_stores_the_files() {
    let served = Served::new();
    let server = Server::start(&served.at.join("data"), &["preAllocSize=64"]);
    assert!(server.banner.contains("pwrite / fdatasync"), "{}", server.banner);
    let mut client = server.client();
    let before = served.synced();
    create_nodes(&mut client, "/n", 20, b"");
    eventually("each write was synced", || (served.synced() >= before + 20).then_some(()));
    server.kill();
}

/// Otherwise each commit needs new blocks, and `O_DIRECT` goes through the page cache.
#[test]
fn the_log_is_overwritten_in_place_on_btrfs() {
    let image = Image::new("btrfs", 320);
    let server = Server::start(image.path(), &["preAllocSize=64"]);
    let mut client = server.client();
    create_nodes(&mut client, "/n", 50, &[7; 5000]);

    // This leaves out the next segment, which gets the attribute only after it is created.
    let segments = corral_engine::txnlog::segment::list(&image.path().join("corral-log")).unwrap();
    assert!(segments.len() > 2, "{segments:?}");
    for (_, path) in segments {
        // The server may rename one just now.
        let Ok(file) = File::open(&path) else { continue };
        assert!(!in_place::copies(&file), "{}", path.display());
    }
}

/// Regression: segments had no checksums, so btrfs read stale copies of them after a missing disk had returned.
#[test]
fn the_log_keeps_its_checksums_on_a_redundant_btrfs() {
    let image = Image::new("btrfs", 1024);
    succeed(external("btrfs").args(["balance", "start", "-dconvert=dup"]).arg(image.path()));
    succeed(external("chattr").arg("+C").arg(image.path()));

    let server = Server::start(image.path(), &["preAllocSize=64", "log.io=uring-direct"]);
    create(&mut server.client(), "/node", b"").unwrap();
    server.kill();

    let first = File::open(&segments(image.path())[0]).unwrap();
    assert!(in_place::copies(&first));
    assert!(in_place::copies(&File::open(image.path().join("corral-identity")).unwrap()));
}

/// After the copy, a write to a segment that was filled before needs new blocks. Regression test: the server stopped.
#[test]
fn a_full_disk_delays_writes_to_blocks_that_a_copy_shares() {
    let image = Image::new("xfs", 320);
    let data = temp_dir();
    let log_dir = format!("dataLogDir={}", image.path().display());
    let settings = [log_dir.as_str(), "preAllocSize=4096", "snapCount=1000000", "snapSizeLimitInKb=0"];
    let mut server = Server::start(data.path(), &settings);
    let acknowledged = AtomicU64::new(0);
    let mut reader = server.client();
    create(&mut reader, "/value", b"0 ").unwrap();
    // A session needs a write, too.
    let client = server.client();
    let path = |name: &str| image.path().join(name).display().to_string();
    succeed(external("cp").args(["--recursive", "--reflink=always", &path("corral-log"), &path("copy")]));
    let ballast = image.fill(0);
    std::thread::scope(|scope| {
        scope.spawn(|| count_up(client, &acknowledged));
        eventually("a write to the segment waits", || {
            let log_text = server.log_text();
            (log_text.contains("writes wait") && log_text.contains("cannot write the log")).then_some(())
        });
        let stuck = acknowledged.load(Ordering::SeqCst);
        assert!((stuck..=stuck + 1).contains(&value(&mut reader)), "reads must work while writes wait");
        std::fs::remove_file(&ballast).unwrap();
        wait_until("writes continue without a restart", || acknowledged.load(Ordering::SeqCst) > stuck + 1000);
        server.terminate(libc::SIGKILL);
    });
    let server = Server::start(data.path(), &settings);
    assert_recovered(&mut server.client(), &acknowledged);
}

/// Segments and snapshot intervals have their default sizes. A snapshot must be due before the log fills the
/// disk, and old segments must be deleted.
#[test]
fn single_writes_do_not_fill_a_small_disk() {
    let image = Image::new("ext4", 64);
    let server = Server::run(command_with_default_segments(image.path(), &["log.blockBytes=4096"]));
    let mut client = server.client();
    create(&mut client, "/value", b"").unwrap();
    // Each write takes two blocks. Together the writes need one and a half times the size of the disk.
    let data = [7; 5000];
    for n in 0..12_000 {
        set(&mut client, "/value", &data).unwrap_or_else(|error| panic!("write {n}: {error}"));
    }
    assert!(server.metric("zk_log_written_bytes") > 96e6);
    assert!(server.metric("zk_log_segment_failures") == 0.0);
}

/// A direct write cannot be smaller than a sector of the device. (The file system is so large that `mkfs.ext4` chooses
/// blocks of 4096 bytes.)
#[test]
fn blocks_too_small_for_direct_writes_are_refused() {
    let image = Image::new("ext4", 640);
    image.unmount();
    image.mount_with_sectors(4096);
    let reason = "log.blockBytes=512 is too small: direct I/O needs 4096 B";
    assert_refused(&image.path().join("small"), &["log.io=uring-direct", "log.blockBytes=512"], 3, &[reason]);
    let server = Server::start(&image.path().join("auto"), &[]);
    assert!(server.banner.contains("blocks of 4096 B: "), "{}", server.banner);
}

#[test]
fn a_full_data_disk_delays_snapshots_only() {
    let image = Image::new("ext4", 32);
    let log = temp_dir();
    let log_dir = format!("dataLogDir={}", log.path().display());
    // A compressed snapshot of these values has a few blocks, which even a full file system may still find.
    let settings = [&log_dir, "preAllocSize=64", "snapCount=100", "snapshot.compression=none"];
    let server = Server::start(image.path(), &settings);
    let mut client = server.client();
    let ballast = image.fill(0);
    let payload = vec![7; 10_000];
    create_nodes(&mut client, "/n", 300, &payload);
    let failures = || server.metric("zk_snapshot_failures");
    eventually("a snapshot has failed", || (failures() > 0.0).then_some(()));
    let snapshots = || {
        std::fs::read_dir(image.path().join("corral-snapshots"))
            .unwrap()
            .flatten()
            .filter(|entry| entry.file_name() != "corral-identity")
            .count()
    };
    let log_text = server.log_text();
    assert!(log_text.contains("no snapshot was taken"), "{log_text}");
    assert!(log_text.contains(image.path().to_str().unwrap()), "{log_text}");
    assert!(log.path().join("corral-log/log-0000000001").exists(), "the log must be kept");
    eventually("the server tries again without a write", || (failures() > 1.0).then_some(()));
    eventually("no unfinished snapshot is left", || (snapshots() == 0).then_some(()));
    std::fs::remove_file(ballast).unwrap();
    eventually("a snapshot is taken once there is room", || (server.metric("zk_cnt_snapshottime") > 0.0).then_some(()));
    assert_eq!(snapshots(), 1);
}

/// Regression test: it exited, and fetched the whole tree again after each restart.
#[test]
fn a_learner_waits_for_room_for_its_snapshot() {
    let image = Image::new("ext4", 64);
    let data = image.path().join("data");
    std::fs::create_dir(&data).unwrap();
    std::fs::write(data.join("myid"), "3").unwrap();
    let mut ensemble = Ensemble::new(3, 0);
    // A member that was away is always sent a snapshot.
    ensemble.set("snapshotSizeFactor=-1\ncommitLogCount=1\nsnapCount=1000000\nsnapSizeLimitInKb=0");
    ensemble.set("snapshot.compression=none");
    ensemble.set_for_member(3, &format!("dataDir={}\ndataLogDir={}", data.display(), ensemble.dir(3).display()));
    ensemble.start_all(&CORRAL);
    ensemble.await_all();
    ensemble.kill(3);
    let mut client = connect(&ensemble.addresses()[..2]);
    create_nodes(&mut client, "/n", 100, &[7; 50_000]);
    let ballast = image.fill(1 << 20);
    ensemble.start(3, &CORRAL);
    ensemble.await_log(3, "takes no part");
    let log_text = ensemble.log_text(3);
    assert!(log_text.contains("cannot write the snapshot"), "{log_text}");
    assert!(log_text.contains("free up space on that disk"), "{log_text}");
    std::fs::remove_file(ballast).unwrap();
    ensemble.await_serving(3);
    assert!(get(&mut connect(&[ensemble.address(3)]), "/n99").is_some());
}

/// Regression test: without free space for the file with which a start tests direct I/O, it counted as not supported.
#[test]
fn a_full_disk_does_not_change_how_the_log_is_written() {
    let image = Image::new("ext4", 64);
    let mode = |server: &Server| {
        let line = server.banner.lines().find(|line| line.trim_start().starts_with("log mode"));
        line.expect("the banner says how the log is written").to_owned()
    };
    let server = Server::start(image.path(), &[]);
    let before = mode(&server);
    create(&mut server.client(), "/n", b"").unwrap();
    server.kill();
    let _ballast = image.fill(0);
    let io = if before.contains("uring-direct") { "log.io=uring-direct" } else { "log.io=auto" };
    for settings in [&[][..], &[io]] {
        let server = Server::start(image.path(), settings);
        assert_eq!(mode(&server).split('(').next(), before.split('(').next(), "{}", server.log_text());
        assert!(get(&mut server.client(), "/n").is_some());
        server.kill();
    }
}

/// The member is a quorum by itself, so each start is an election. Without a spare for its epochs it waits for free
/// space.
#[test]
fn a_member_with_a_full_data_disk_is_elected() {
    let image = Image::new("ext4", 32);
    let log = temp_dir();
    let data = image.path().join("data");
    std::fs::create_dir(&data).unwrap();
    for name in ["myid", "initialize"].iter() {
        std::fs::write(data.join(name), "1").unwrap();
    }
    let members = three_members();
    let log_dir = format!("dataLogDir={}", log.path().display());
    let settings: Vec<&str> =
        members.iter().map(String::as_str).chain(["group.1=1:2:3", "weight.1=3", "tickTime=200", &log_dir]).collect();
    let serves = |server: &Server| {
        server.await_log("serving in epoch");
        create(&mut server.client(), "/n", b"")
    };
    let server = Server::start(&data, &settings);
    serves(&server).unwrap();
    server.kill();
    let ballast = image.fill(0);
    let server = Server::start(&data, &settings);
    assert!(serves(&server).is_err(), "it has the node");
    server.kill();
    std::fs::remove_file(data.join("epochs.spare")).unwrap();
    std::fs::remove_file(ballast).unwrap();
    let ballast = image.fill(0);
    let server = Server::start(&data, &settings);
    server.await_log("takes no part");
    let log_text = server.log_text();
    assert!(log_text.contains(data.to_str().unwrap()), "{log_text}");
    assert!(log_text.contains("free up space on that disk"), "{log_text}");
    std::fs::remove_file(ballast).unwrap();
    assert!(serves(&server).is_err(), "it has the node");
}

/// Writes across segment rotations and snapshots, kills the server, and checks that all nodes are back. Returns
/// the first banner.
fn write_and_find_again(dir: &Path, settings: &[&str]) -> String {
    let payload = |n: u32| format!("{n}").repeat(200).into_bytes();
    let server = Server::start(dir, settings);
    let mut client = server.client();
    for n in 0..200 {
        create(&mut client, &format!("/n{n}"), &payload(n)).unwrap();
    }
    let banner = server.banner.clone();
    server.kill();
    let server = Server::start(dir, settings);
    let mut client = server.client();
    for n in 0..200 {
        assert_eq!(get(&mut client, &format!("/n{n}")), Some(payload(n)), "{settings:?}");
    }
    banner
}

fn every_mode_works_or_is_refused(kind: &str) {
    // The minimum size for `mkfs.xfs`, in MiB.
    let image = Image::new(kind, 320);
    let mut worked = 0;
    let ios = [None, Some(LogIo::UringDirect), Some(LogIo::UringBuffered), Some(LogIo::Pwrite)];
    let syncs = [None, Some(LogSync::Dsync), Some(LogSync::Fdatasync), Some(LogSync::Fsync), Some(LogSync::None)];
    let name = |wish: Option<&dyn std::fmt::Display>| wish.map_or("auto".to_owned(), |wish| wish.to_string());

    for wished in ios {
        for sync_wished in syncs {
            let io = name(wished.as_ref().map(|io| io as _));
            let sync = name(sync_wished.as_ref().map(|sync| sync as _));
            let dir = image.path().join(format!("{io}-{sync}"));
            let settings = [format!("log.io={io}"), format!("log.sync={sync}")];
            let settings = [&settings[0], &settings[1], "preAllocSize=64", "snapCount=100"];
            if let Err(why) = WriteMode::choose(image.path(), wished, sync_wished, None) {
                let (code, stderr) = run_to_end(&dir, &settings);
                assert!(code == Some(3), "{why}: {stderr}");
                assert!(stderr.contains(&format!("log.io={io}")), "{why}: {stderr}");
                continue;
            }
            let banner = write_and_find_again(&dir, &settings);
            assert!(banner.contains(kind), "{banner}");
            let named = |word: &str, chosen: &str| chosen == "auto" || banner.contains(word) && banner.contains(chosen);
            assert!(named("log mode", &io), "{banner}");
            assert!(named("log mode", &sync), "{banner}");
            worked += 1;
        }
    }
    assert!(worked >= 10, "`auto` and `pwrite` must work on every file system");
}

fn failing_disk(kind: &str, settings: &[&str; 2]) {
    let image = Image::new(kind, 320);
    let settings = [settings[0], settings[1], "preAllocSize=256", "snapCount=200"];
    let acknowledged = AtomicU64::new(0);

    for round in 1..=4 {
        let mut server = Server::start(image.path(), &settings);
        let mut client = server.client();
        if round == 1 {
            create(&mut client, "/value", b"0 ").unwrap();
        }
        let found = assert_recovered(&mut client, &acknowledged);

        std::thread::scope(|scope| {
            scope.spawn(|| count_up(client, &acknowledged));
            wait_until("writes are acknowledged", || acknowledged.load(Ordering::SeqCst) > found + 300 * round);
            image.fail();
        });

        let status = server.wait();
        assert_eq!(status.code(), Some(1), "{}", server.log_text());
        let log_text = server.log_text();
        let last = log_text.lines().last().unwrap();
        assert!(last.starts_with("corral-server: "), "{log_text}");
        assert!(last.contains("corral-log"), "{log_text}");
        assert!(last.contains("os error 5"), "{log_text}");

        drop(server);
        image.unmount();
        image.mount();
    }
    assert!(!segments(image.path()).is_empty());
}
