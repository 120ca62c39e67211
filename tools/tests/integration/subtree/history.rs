//! The restore finds the deletion, in a backup or in the files of a server.

use super::site::Site;
use crate::common::corral_tool;
use corral_engine::shell::quoted_path;
use corral_engine::snapshot;
use corral_proto::request::PathVersion;
use corral_proto::{Request, Zxid};
use corral_testkit::backups::back_up;
use corral_testkit::ensemble::{CORRAL, Ensemble};
use corral_testkit::sequences::{children, cli, fill, push, restore_path, stat};
use corral_testkit::{connect, create, create_many, get, segments, set, temp_dir, wait_until};

/// The server soon takes snapshots, and keeps only the last ten and their log.
const PURGING: [&str; 4] =
    ["snapCount=200", "preAllocSize=64", "autopurge.purgeInterval=1", "autopurge.snapRetainCount=10"];

fn snapshots(site: &Site) -> Vec<Zxid> {
    let listed = snapshot::list(&site.dir.path().join("corral-snapshots")).unwrap();
    listed.into_iter().map(|(start, _)| start).collect()
}

/// Writes outside the subtree until the condition holds.
fn write_until(site: &mut Site, what: &str, holds: impl Fn(&Site) -> bool) {
    wait_until(what, || {
        for _ in 0..20 {
            set(&mut site.client, "/", &[7; 200]).unwrap();
        }
        holds(site)
    });
}

/// Regression: the manual said to find the first deletion, which brought finished jobs and an old value back.
#[test]
fn without_a_point_the_state_before_the_deletion_is_restored() {
    let mut site = Site::start(&[]);
    site.fill_queue(20, 15);
    site.cli("create /application");
    site.cli("create /app/config new");
    site.cli("delete /application");
    site.cli("deleteall -b 2 /app");
    let backup = temp_dir();
    back_up(site.dir.path(), backup.path()).expect_success();

    let done = restore_path(backup.path(), "/app", site.server.address, "--apply").expect_success();
    for words in
        ["that session 0x", "deleted /app (8 nodes) at 2", "This is the state just before", "command with --zxid 0x"]
    {
        assert!(done.contains(words), "{done}");
    }
    assert_eq!(children(&mut site.client, "/app/queue").unwrap().len(), 5);
    assert_eq!(get(&mut site.client, "/app/config").unwrap(), b"new");
}

#[test]
fn the_deletion_is_named_if_the_path_exists_again_or_the_point_is_too_late() {
    let mut site = Site::start(&[]);
    create(&mut site.client, "/app", b"old").unwrap();
    let before = site.now();
    site.client.request(&Request::Delete(PathVersion { path: "/app", version: -1 })).unwrap();
    let after = site.now();
    site.restore("/app", &after).expect_message(1, &format!("the state before that is {before}"));
    site.restore("/typo", "").expect_message(1, "its log has no deletion of that node");

    create(&mut site.client, "/app", b"new").unwrap();
    let plan = site.restore("/app", "--apply --overwrite");
    plan.expect_message(1, &format!("pass {before},"));
    let plan = plan.out;
    assert!(plan.contains(&format!("session {} deleted /app", site.client.session().id)), "{plan}");
    assert!(plan.contains(&format!("use {before}.")), "{plan}");
    assert_eq!(get(&mut site.client, "/app").unwrap(), b"new");
}

/// The restore point that undoes all the recent deletions in a plan.
fn earliest_point(plan: &str) -> &str {
    let (_, rest) = plan.split_once("To undo all of that as well, pass ").expect(plan);
    rest.split('.').next().unwrap()
}

/// Regression: only the largest recursive deletion was mentioned, so a part stayed deleted without a word.
#[test]
fn all_deletions_shortly_before_the_restore_point_are_counted() {
    let mut site = Site::start(&[]);
    site.fill_queue(20, 0);
    site.cli("create /app/config");
    site.cli("delete /app/config");
    site.cli("delete /app/queue/n-0000000019");
    site.cli("deleteall /app/queue");
    site.cli("deleteall /app");
    let backup = temp_dir();
    back_up(site.dir.path(), backup.path()).expect_success();

    let plans = [site.restore("/app", ""), restore_path(backup.path(), "/app", site.server.address, "")];
    let plans = plans.map(|plan| plan.expect_success());
    for plan in &plans {
        assert!(plan.contains("3 sessions deleted 22 nodes of /app"), "{plan}");
    }
    site.restore("/app", &format!("{} --apply", earliest_point(&plans[0]))).expect_success();
    assert_eq!(children(&mut site.client, "/app").unwrap(), ["config", "queue"]);
    assert_eq!(children(&mut site.client, "/app/queue").unwrap().len(), 20);
}

/// Regression: all jobs came back, although a consumer had finished them.
#[test]
fn a_container_that_the_server_has_removed_needs_a_restore_point() {
    let mut site = Site::start(&["znode.container.checkIntervalMs=50"]);
    site.cli("create -c /queue");
    fill(&mut site.client, "/queue", 5, 5);
    wait_until("the server removes the container", || get(&mut site.client, "/queue").is_none());

    let refused = site.restore("/queue", "--apply");
    refused.expect_message(1, "the server removed /queue when it was empty");
    assert_eq!(get(&mut site.client, "/queue"), None);

    let plan = site.restore("/queue", earliest_point(&refused.out)).expect_success();
    assert!(plan.lines().any(|line| line.starts_with("missing") && line.contains(" 6 ")), "{plan}");
}

/// Regression: a first backup began at the newest snapshot, so the deletion could no longer be undone.
#[test]
fn all_history_that_the_server_still_has_is_used() {
    let mut site = Site::start(&PURGING);
    site.fill_queue(20, 15);
    let first_segment = segments(site.dir.path()).remove(0).file_stem().unwrap().to_owned();
    let is_purged = |site: &Site| segments(site.dir.path())[0].file_stem() != Some(&first_segment);
    write_until(&mut site, "the log is purged", |site| snapshots(site).len() >= 10 && is_purged(site));

    site.cli("deleteall /app");
    let deleted = stat(&mut site.client, "/").pzxid;
    write_until(&mut site, "there are two later snapshots", |site| snapshots(site)[1] > deleted);
    let plan = site.restore("/app", "").expect_success();
    assert!(plan.contains("deleted /app (7 nodes)"), "{plan}");

    let mut target = Site::start(&[]);
    restore_path(site.dir.path(), "/app", target.server.address, "--apply").expect_success();
    assert_eq!(children(&mut target.client, "/app/queue").unwrap().len(), 5);

    write_until(&mut site, "the deletion is purged", |site| {
        snapshots(site).iter().all(|start| start.0 > deleted.0 + 1000)
    });
    site.restore("/app", &format!("--zxid {}", deleted.0 - 1)).expect_message(1, "no longer has the state");
}

#[test]
fn a_deletion_before_a_gap_of_the_backup_is_found_and_later_numbers_count() {
    let mut site = Site::start(&PURGING);
    let backup = temp_dir();
    let back_up_after_gap = |site: &mut Site| {
        let end = stat(&mut site.client, "/").pzxid.0.max(snapshots(site).first().map_or(0, |start| start.0));
        write_until(site, "the log is purged", |site| snapshots(site).last().is_some_and(|start| start.0 > end + 1500));
        let run = back_up(site.dir.path(), backup.path());
        assert!(run.out.contains("a complete copy"), "{run:?}");
    };
    site.fill_queue(20, 15);
    let point = site.now();
    site.cli("deleteall /app");
    back_up(site.dir.path(), backup.path()).expect_success();

    back_up_after_gap(&mut site);
    let plan = restore_path(backup.path(), "/app", site.server.address, "").expect_success();
    assert!(plan.contains("This is the state just before"), "{plan}");

    site.fill_queue(60, 60);
    back_up_after_gap(&mut site);
    let mut target = Site::start(&[]);
    let plan = restore_path(backup.path(), "/app", target.server.address, "").expect_success();
    assert!(plan.contains("To restore the state just before that"), "{plan}");

    restore_path(backup.path(), "/app", target.server.address, &format!("{point} --apply")).expect_success();
    assert!(target.push("/app/queue") >= 60);
}

#[test]
fn the_files_of_a_running_or_stopped_member_are_read_across_epochs() {
    let mut ensemble = Ensemble::new(3, 0);
    let log_dir = temp_dir();
    ensemble.set_for_member(1, &format!("dataLogDir={}", log_dir.path().display()));
    ensemble.start_each(&[&CORRAL; 3]);
    let target = ensemble.address(2);
    let mut client = connect(&[target]);
    create(&mut client, "/queue", b"").unwrap();
    fill(&mut client, "/queue", 20, 15);
    let filled_ms = stat(&mut client, "/queue/n-0000000019").ctime;

    ensemble.kill(3);
    ensemble.leader();
    ensemble.start(3, &CORRAL);
    ensemble.await_all();
    cli(target, "deleteall /queue");

    let restore = |ensemble: &Ensemble, options: &str| restore_path(ensemble.dir(1), "/queue", target, options);
    let plan = restore(&ensemble, &format!("--log-dir {}", quoted_path(log_dir.path()))).expect_success();
    assert!(plan.contains("deleted /queue (6 nodes)"), "{plan}");
    for point in ["--zxid 0x1ffffffff", &format!("--time {filled_ms}")] {
        let plan = restore(&ensemble, point).expect_success();
        assert!(plan.contains("/queue as of transaction 0x1000000"), "{plan}");
    }
    restore(&ensemble, "--time 1").expect_message(1, "no longer has the state");
    restore(&ensemble, "--zxid 0xff00000000").expect_message(1, "the history ends with");

    ensemble.kill(1);
    ensemble.leader();
    ensemble.await_all();
    let done = restore(&ensemble, "--apply").expect_code(0);
    assert!(done.err.contains("this member is stopped"), "{done:?}");
    assert!(push(&mut connect(&[target]), "/queue", b"").unwrap() >= 20);
}

/// Regression: the lock of the running server was taken for that of a backup, and the command waited for ever.
#[test]
fn a_data_directory_is_no_backup_for_a_whole_server() {
    let site = Site::start(&[]);
    let to = temp_dir();
    corral_tool(&["restore"], &[site.dir.path(), to.path()]).expect_message(2, "is the data directory of a server");
    restore_path(to.path(), "/app", site.server.address, "").expect_message(2, "not a dataDir either");
}

#[test]
fn only_sessions_that_may_not_know_of_their_loss_are_listed() {
    let mut site = Site::start(&[]);
    site.cli("create /app");
    let [holder, closed, mut releaser] = ["held", "closed", "released"].map(|name| {
        let mut client = connect(&[site.server.address]);
        create_many(&mut client, &[format!("/app/{name}")], 1);
        client
    });
    let point = site.now();
    releaser.request(&Request::Delete(PathVersion { path: "/app/released", version: -1 })).unwrap();
    create_many(&mut site.client, &["/app/later".to_owned()], 1);
    site.cli("deleteall /app");
    closed.close().unwrap();

    let plan = site.restore("/app", &point).expect_success();
    let listed =
        Vec::from_iter(plan.lines().filter(|line| line.starts_with("0x")).map(|line| line.split(' ').next().unwrap()));
    let mut expected = [&site.client, &holder].map(|client| client.session().id.to_string());
    expected.sort();
    assert_eq!(listed, expected, "{plan}");
}
