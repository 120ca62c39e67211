//! A restored directory never hands out a sequence number again.

use super::site::Site;
use corral_proto::request::CreateRequest;
use corral_proto::{AclList, Request};
use corral_testkit::backups::back_up;
use corral_testkit::sequences::{SETTINGS, check_that_numbers_go_on, children, entry, fill, push, restore_path, stat};
use corral_testkit::subtrees::{OWNER, owner};
use corral_testkit::{connect, create, eventually, get, temp_dir};

/// Regression: the counter equalled the number of restored children, so every create failed or reused a number.
#[test]
fn numbers_go_on_in_every_kind_of_directory() {
    let site = Site::start(&Vec::from_iter(SETTINGS.lines()));
    check_that_numbers_go_on(site.dir.path(), site.server.address);
}

#[test]
fn numbers_from_after_the_restore_point_are_not_reused() {
    let mut site = Site::start(&[]);
    site.fill_queue(5, 0);
    let early = site.now();
    fill(&mut site.client, "/app/queue", 95, 0);
    site.cli("deleteall /app");

    site.restore("/app", &format!("{early} --apply")).expect_success();
    assert_eq!(children(&mut site.client, "/app/queue").unwrap().len(), 5);
    assert!(site.push("/app/queue") >= 100);
}

#[test]
fn the_parent_of_a_restored_entry_goes_on_too() {
    for recreates_parent in [false, true] {
        let mut site = Site::start(&[]);
        site.fill_queue(20, 15);
        site.cli("deleteall /app");
        if recreates_parent {
            site.fill_queue(0, 0);
        }

        site.restore(&entry("/app/queue", 17), "--apply").expect_success();
        assert!(site.push("/app/queue") >= 20);
    }
}

#[test]
fn a_counter_that_is_too_far_behind_needs_a_decision() {
    let mut site = Site::start(&[]);
    site.fill_queue(300, 295);
    site.cli("create /app/ids");
    fill(&mut site.client, "/app/ids", 50, 50);
    let point = site.now();
    site.cli("deleteall /app");

    let options = format!("{point} --apply --max-increments 100");
    let refused = site.restore("/app", &options);
    for words in ["/app/queue would hand out old", "--max-increments 345", "--allow-sequence-reuse"] {
        refused.expect_message(1, words);
    }
    assert_eq!(get(&mut site.client, "/app"), None);

    let accepted = site.restore("/app", &format!("{options} --allow-sequence-reuse")).expect_success();
    assert!(accepted.contains("It leaves 1 counter behind"), "{accepted}");
    assert_eq!(site.push("/app/ids"), 50);
    assert_eq!(site.push("/app/queue"), 5);

    // The counter can still be advanced later, but the entry with the old number remains.
    site.restore("/app", &format!("{point} --apply")).expect_message(1, "the restore is complete, but");
    assert_eq!(site.push("/app/queue"), 300);
}

#[test]
fn counters_near_their_end_are_compared_exactly() {
    let last = i32::MAX.unsigned_abs();
    let source = Site::with_counter(i32::MAX - 10, &[last - 12]);
    let restore = |target: &Site| restore_path(source.dir.path(), "/queue", target.server.address, "--apply");

    let mut behind = Site::with_counter(i32::MAX - 30, &[]);
    restore(&behind).expect_success();
    assert_eq!(behind.push("/queue"), last - 9);

    let nearly_full = Site::with_counter(i32::MAX - 1, &[]);
    assert!(restore(&nearly_full).expect_success().contains("uses up the last sequence numbers of /queue"));
    restore(&Site::start(&[])).expect_message(1, "would take too long");
}

#[test]
fn numbers_of_an_earlier_directory_at_the_same_path_are_not_reused() {
    let mut site = Site::start(&[]);
    for made in [50, 2] {
        site.fill_queue(made, 0);
        site.cli("deleteall /app");
    }
    let backup = temp_dir();
    back_up(site.dir.path(), backup.path()).expect_success();

    for source in [site.dir.path(), backup.path()] {
        let mut target = Site::start(&[]);
        restore_path(source, "/app", target.server.address, "--apply").expect_success();
        assert!(target.push("/app/queue") >= 50);
    }
}

/// Regression: the counter stayed behind, and the restore succeeded.
#[test]
fn a_counter_that_cannot_be_read_needs_a_decision() {
    let mut site = Site::start(&[]);
    site.fill_queue(50, 50);
    let apply = format!("{} --apply", site.now());
    site.cli("deleteall /app");
    site.fill_queue(0, 0);
    site.cli("setAcl /app/queue digest:owner:Vj++wdU3sMAbt+g9TyKj1BT+usI=:cdrwa");

    site.restore("/app", &apply).expect_message(1, "/app/queue is not readable, and may hand out old");
    let accepted = site.restore("/app", &format!("{apply} --allow-sequence-reuse")).expect_success();
    assert!(accepted.contains("It leaves 1 counter behind") && !accepted.contains("advances 0"), "{accepted}");

    site.restore("/app", &format!("{apply} --auth {OWNER}")).expect_success();
    assert_eq!(push(&mut owner(site.server.address), "/app/queue", b"").unwrap(), 50);
}

/// A small counter advances in the transaction that creates its directory, and a large one behind a temporary ACL.
#[test]
fn a_waiting_producer_gets_no_old_number() {
    for (made, options) in [(100, "--apply"), (5_000, "--apply --auth operator:x")] {
        let mut site = Site::start(&[]);
        site.fill_queue(made, made - 20);
        site.cli("deleteall /app");

        let mut producer = connect(&[site.server.address]);
        std::thread::scope(|scope| {
            let first =
                scope.spawn(|| eventually("the queue is back", || push(&mut producer, "/app/queue", b"new").ok()));
            let done = site.restore("/app", options).expect_success();
            assert!(!done.contains("can get old numbers"), "{done}");
            assert!(first.join().unwrap() >= made);
        });
    }
}

#[test]
fn the_plan_names_the_numbers_that_the_application_has_reused() {
    let mut site = Site::start(&[]);
    site.fill_queue(6, 2);
    let point = site.now();
    site.cli("deleteall /app");
    site.fill_queue(0, 0);
    assert_eq!([(); 3].map(|()| site.push("/app/queue")), [0, 1, 2]);

    site.restore("/app", &format!("{point} --allow-sequence-reuse")).expect_success();
    let done = site.restore("/app", &format!("{point} --apply"));
    done.expect_message(1, "the restore is complete, but clients have got old");
    let done = done.out;
    assert!(done.contains("clients can get old numbers there"), "{done}");
    assert!(done.contains("Clients have created 2 nodes, such as /app/queue/n-"), "{done}");
    assert!(done.contains("reused the sequence numbers of 1 node, such as /app/queue/n-0000000002"), "{done}");
    assert_eq!(get(&mut site.client, &entry("/app/queue", 2)).unwrap(), b"new");
    assert!(site.push("/app/queue") >= 6);
}

#[test]
fn a_directory_that_forbids_deletions_needs_a_login_only_for_its_counter() {
    let mut site = Site::start(&[]);
    site.fill_queue(20, 15);
    site.cli("setAcl /app/queue world:anyone:cra");
    let restore = |target: &Site, options| restore_path(site.dir.path(), "/app", target.server.address, options);

    let mut target = Site::start(&[]);
    restore(&target, "--apply").expect_message(1, "that needs a temporary ACL; pass any --auth");
    assert_eq!(get(&mut target.client, "/app"), None);
    restore(&target, "--apply --auth operator:x").expect_success();
    assert!(target.push("/app/queue") >= 20);

    let mut target = Site::start(&[]);
    restore(&target, "--apply --allow-sequence-reuse").expect_success();
    assert_eq!(children(&mut target.client, "/app/queue").unwrap().len(), 5);
}

#[test]
fn an_existing_directory_that_refuses_increments_fails_the_restore_before_it_writes() {
    let mut site = Site::start(&["enforceQuota=true"]);
    site.fill_queue(20, 15);
    site.cli("create /app/config");
    let apply = format!("{} --apply", site.now());
    site.cli("deleteall /app");
    site.fill_queue(0, 0);

    site.cli("setquota -N 1 /app/queue");
    site.restore("/app", &apply).expect_message(1, "raise the quota");
    site.cli("setquota -N 7 /app/queue");
    site.cli("setAcl /app/queue world:anyone:cr,digest:owner:Vj++wdU3sMAbt+g9TyKj1BT+usI=:cdrwa");
    site.restore("/app", &apply).expect_message(1, "may not create and delete children");
    assert_eq!(get(&mut site.client, "/app/config"), None);

    site.restore("/app", &format!("{apply} --auth {OWNER}")).expect_success();
    assert!(push(&mut owner(site.server.address), "/app/queue", b"").unwrap() >= 20);
}

#[test]
fn a_container_outlives_its_increments_and_an_empty_one_never_fails_the_restore() {
    let mut source = Site::start(&["znode.container.checkIntervalMs=2000000000"]);
    create(&mut source.client, "/app", b"").unwrap();
    for (path, made, consumed) in [("/app/locks", 6_000, 6_000), ("/app/queue", 5_000, 4_999)] {
        let container = CreateRequest { path, data: None, acl: AclList::OPEN, flags: 4 };
        source.client.request(&Request::CreateContainer(container)).unwrap();
        fill(&mut source.client, path, made, consumed);
    }
    let backup = temp_dir();
    back_up(source.dir.path(), backup.path()).expect_success();

    let mut target = Site::start(&[]);
    let done =
        restore_path(backup.path(), "/app", target.server.address, "--apply --max-increments 5000").expect_success();
    assert!(done.contains("leave: exceeds --max-increments"), "{done}");
    assert!(done.contains("handed out after the end of this backup are unknown"), "{done}");

    let child = stat(&mut target.client, &entry("/app/queue", 4_999));
    let container = stat(&mut target.client, "/app/queue");
    assert_eq!(child.czxid.0, container.czxid.0 + 1, "the container is empty for only one transaction");
    assert!(target.push("/app/queue") >= 5_000);
}

/// Regression: a node that the application had created again counted as a reused sequence number.
#[test]
fn a_name_that_ends_with_a_timestamp_is_no_sequence_number() {
    let mut site = Site::start(&[]);
    site.cli("create /days");
    site.cli("create /days/1700000000 old");
    let point = site.now();
    site.cli("delete /days/1700000000");
    site.cli("create /days/1700000000 new");

    site.restore("/days", &format!("{point} --apply --overwrite")).expect_success();
    assert_eq!(corral_testkit::get(&mut site.client, "/days/1700000000").unwrap(), b"old");
}
