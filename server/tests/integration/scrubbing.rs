//! A bit flips on the disk of a running server. The server finds it, replaces the corrupt file, and goes on serving.
//! Afterwards a restart works as if nothing had happened.

use corral_engine::snapshot;
use corral_testkit::ensemble::{CORRAL, Ensemble};
use corral_testkit::output::without_data_report;
use corral_testkit::writers::Writers;
use corral_testkit::{Server, dump, eventually, metric, overwrite, segments, temp_dir, wait_until};
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// Checks every second. Snapshots are only taken for repairs.
const SETTINGS: [&str; 2] = ["scrub.intervalSeconds=1", "snapCount=1000000"];

/// Corrupts one file in the directory of a server, and returns its path.
type Corruption = fn(&Path) -> PathBuf;

const CORRUPTIONS: [Corruption; 4] =
    [corrupt_oldest_segment, corrupt_snapshot, corrupt_segment_in_use, corrupt_segment_header];

fn flip_bit(path: &Path, at: usize) {
    let byte = fs::read(path).unwrap()[at];
    overwrite(path, at as u64, &[byte ^ 4]);
}

fn corrupt_oldest_segment(dir: &Path) -> PathBuf {
    let oldest = segments(dir).remove(0);
    // A compacted segment has version 2. If it has one chunk, that begins at offset 48.
    let is_compacted = fs::read(&oldest).unwrap()[11] == 2;
    flip_bit(&oldest, if is_compacted { 48 } else { 4096 + 100 });
    oldest
}

/// The newest segment with transactions. The server has prepared a newer one that is still empty, and may still delete
/// those that the last repair has replaced, between the list and a look into them.
fn segment_in_use(dir: &Path) -> PathBuf {
    let written = |path: &PathBuf| fs::read(path).is_ok_and(|bytes| bytes.get(4096..4100) == Some(b"CoBt"));
    eventually("a segment has transactions", || segments(dir).into_iter().rfind(written))
}

fn corrupt_segment_in_use(dir: &Path) -> PathBuf {
    let newest = segment_in_use(dir);
    flip_bit(&newest, 4096 + 30);
    newest
}

fn corrupt_segment_header(dir: &Path) -> PathBuf {
    let newest = segment_in_use(dir);
    flip_bit(&newest, 17);
    newest
}

/// Corrupts the newest snapshot, which the repair before this one has made.
fn corrupt_snapshot(dir: &Path) -> PathBuf {
    let (_, newest) = snapshot::list(&dir.join("corral-snapshots")).unwrap().remove(0);
    flip_bit(&newest, fs::metadata(&newest).unwrap().len() as usize / 2);
    newest
}

/// Waits until the server has repaired this many files, the last of which is `corrupted`.
fn check_repaired(address: SocketAddr, count: u32, corrupted: &Path) {
    wait_until("the server has repaired its disk", || metric(address, "zk_scrub_repaired_files") >= f64::from(count));
    assert_eq!(metric(address, "zk_scrub_damaged_files"), f64::from(count));
    let kept = corrupted.with_file_name(format!("damaged-{}", corrupted.file_name().unwrap().display()));
    assert!(kept.exists(), "the damaged file is kept as {}", kept.display());
    // The segment is deleted a moment after it was given up.
    eventually("the damaged file is replaced", || (!corrupted.exists()).then_some(()));
}

#[test]
fn a_standalone_server_replaces_damaged_files() {
    let dir = temp_dir();
    let mut server = Server::start(dir.path(), &SETTINGS);
    let writers = Writers::start(&[server.address], 2);
    writers.await_more(500);
    for (count, corrupt) in (1..).zip(CORRUPTIONS) {
        check_repaired(server.address, count, &corrupt(dir.path()));
        writers.await_more(100);
    }
    let promised = writers.finish();
    let log_text = server.log_text();
    assert!(log_text.contains("log-0000000001 is corrupt at offset 4"), "{log_text}");
    assert!(metric(server.address, "zk_scrub_passes") > 0.0);
    assert!(metric(server.address, "zk_scrub_read_bytes") > 0.0);
    server.kill();
    server = Server::start(dir.path(), &SETTINGS);
    promised.check(&dump(server.address));
    let log = without_data_report(server.log_text().as_bytes());
    assert!(!log.contains("corrupt"), "{log}");
}

/// The leader, a follower and the observer are corrupted at the same time.
#[test]
fn members_in_all_roles_replace_damaged_files() {
    let mut ensemble = Ensemble::started(4, 1, &SETTINGS.join("\n"));
    let writers = Writers::start(&ensemble.addresses(), 4);
    writers.await_more(500);
    let leader = ensemble.leader();
    let roles = [leader, leader % 3 + 1, 4];
    for (count, corrupt) in (1..).zip(CORRUPTIONS) {
        let corrupted = roles.map(|id| corrupt(ensemble.dir(id)));
        for (id, path) in roles.iter().zip(&corrupted) {
            check_repaired(ensemble.address(*id), count, path);
        }
        writers.await_more(100);
    }
    assert_eq!(ensemble.leader(), leader, "nobody had to leave the ensemble");
    // A leader that is killed under writes can have an uncommitted tail, which is rightly quarantined.
    let promised = writers.finish();
    ensemble.kill_members(roles);
    ensemble.start_members(roles, &CORRAL);
    ensemble.await_all();
    ensemble.check(&promised);
    for id in roles.iter() {
        assert!(!ensemble.log_text(*id).contains("quarantined"), "{}", ensemble.log_text(*id));
    }
}

/// Regression test: each start reported such files as errors, and wrote a snapshot because of them.
#[test]
fn damaged_files_that_nothing_needs_stay_without_a_repair() {
    let dir = temp_dir();
    let settings = ["autopurge.purgeInterval=0", "scrub.intervalSeconds=1", "preAllocSize=64"];
    let server = Server::start(dir.path(), &[&settings[..], &["snapCount=100"]].concat());
    let writers = Writers::start(&[server.address], 2);
    eventually("snapshots are taken", || (metric(server.address, "zk_cnt_snapshottime") > 2.0).then_some(()));
    let promised = writers.finish();
    server.kill();
    let snapshots = snapshot::list(&dir.path().join("corral-snapshots")).unwrap();
    let oldest = &snapshots.last().unwrap().1;
    flip_bit(oldest, 100);
    let corrupted = [corrupt_oldest_segment(dir.path()), oldest.clone()];
    for _ in 0..2 {
        let server = Server::start(dir.path(), &[&settings[..], &["snapCount=1000000"]].concat());
        eventually("all files are checked twice", || (metric(server.address, "zk_scrub_passes") > 1.0).then_some(()));
        let log_text = server.log_text();
        for path in &corrupted {
            let lines = log_text.lines().filter(|line| line.contains(&format!("{} is corrupt", path.display())));
            let lines: Vec<&str> = lines.collect();
            assert!(lines.len() == 1, "{log_text}");
            assert!(lines[0].contains("WARN"), "{log_text}");
            assert!(lines[0].contains("Recovery does not need"), "{log_text}");
        }
        assert!(!log_text.contains("ERROR"), "{log_text}");
        assert!(metric(server.address, "zk_cnt_snapshottime") == 0.0, "{log_text}");
        promised.check(&dump(server.address));
        server.kill();
    }
}
