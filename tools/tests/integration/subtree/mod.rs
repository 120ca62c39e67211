//! `corral-tool restore --path`, which puts a subtree back into a running server.
//!
//! **Not here**: ZooKeeper as the target (`interop`), and the rules for `--time` and for gaps (`backup`).

mod counters;
mod history;
mod interruptions;
mod logins;
mod site;

use corral_proto::acl::{encode_acls, perms};
use corral_proto::request::{CreateRequest, PathVersion, SetAclRequest};
use corral_proto::response::Response;
use corral_proto::{Acl, AclList, Request};
use corral_testkit::ensemble::Ensemble;
use corral_testkit::sequences::cli;
use corral_testkit::subtrees::{NODES, OWNER, Sample, owner};
use corral_testkit::{connect, create, create_many, get, set, wait_until};
use std::net::SocketAddr;

const CONFIG: &str = "/apps/a/config";
const PRIVATE: &str = "/apps/a/private";

/// Gives a node the ACL that an interrupted run leaves, with these permissions for everybody.
fn mark_unfinished(server: SocketAddr, path: &str, permissions: i32) {
    let everybody = Acl { perms: permissions, scheme: Some("world"), id: Some("anyone") };
    let marker = Acl { perms: 0, scheme: Some("digest"), id: Some("corral-restore:unfinished") };
    let acl = encode_acls([everybody, marker].into_iter());
    let request = SetAclRequest { path, acl: AclList::from_encoded(&acl).unwrap(), version: -1 };
    connect(&[server]).request(&Request::SetAcl(request)).unwrap();
}

fn target() -> (Ensemble, SocketAddr) {
    let target = Ensemble::started(1, 0, "forceSync=no\nsnapCount=10000000");
    let address = target.address(1);
    (target, address)
}

#[test]
fn the_plan_comes_first_and_the_restore_keeps_bytes_and_acls() {
    let sample = Sample::new(0);
    let (_target, address) = target();

    let plan = sample.restore(address, "--auth operator:x").expect_success();
    for words in ["ephemeral at the restore point", "Versions, zxids", "Add --apply"] {
        assert!(plan.contains(words), "{plan}");
    }
    sample.restore(address, "--apply").expect_message(1, "the restore needs an identity");
    assert_eq!(get(&mut connect(&[address]), "/apps"), None);

    // Whoever restores a node keeps no access to it.
    assert!(sample.restore(address, "--apply --auth operator:x").expect_success().contains("Restored 7 nodes."));
    sample.assert_restored(address);
    let again = sample.restore(address, &format!("--apply --auth {OWNER}")).expect_success();
    assert!(again.contains("There is nothing to restore."), "{again}");
}

#[test]
fn nodes_that_exist_are_replaced_only_on_request() {
    let sample = Sample::new(0);
    let (_target, address) = target();
    let apply = format!("--apply --auth {OWNER}");
    sample.restore(address, &apply).expect_success();

    let mut client = owner(address);
    set(&mut client, CONFIG, b"newer").unwrap();
    create(&mut client, "/apps/a/new", b"kept").unwrap();
    assert!(sample.restore(address, &apply).expect_success().contains("--overwrite replaces them"));
    assert_eq!(get(&mut client, CONFIG).unwrap(), b"newer");

    sample.restore(address, "--apply --overwrite").expect_message(1, "cannot be compared");
    assert!(sample.restore(address, &format!("{apply} --overwrite")).expect_success().contains("Restored 1 node."));
    sample.assert_restored(address);
    assert_eq!(get(&mut client, "/apps/a/new").unwrap(), b"kept");
}

#[test]
fn a_restore_that_was_interrupted_is_finished_by_the_next() {
    let sample = Sample::new(1);
    let (_target, address) = target();
    let mut client = owner(address);
    for (path, data, _) in &NODES[..3] {
        client.request(&Request::Create(CreateRequest { path, data: *data, acl: AclList::OPEN, flags: 0 })).unwrap();
    }

    // One write is refused, so the private directory is left with its temporary ACL.
    create(&mut client, "/apps/a/empty", b"other").unwrap();
    cli(address, "setAcl /apps/a/empty world:anyone:cdrw");
    let failed = sample.restore(address, "--apply --overwrite --auth operator:x");
    for words in ["the restore is incomplete", "repeat the command", "temporary ACLs may lock clients out"] {
        failed.expect_message(1, words);
    }
    client.request(&Request::Delete(PathVersion { path: "/apps/a/empty", version: -1 })).unwrap();

    let finished = sample.restore(address, "--apply --auth operator:x").expect_success();
    assert!(finished.contains("left by an interrupted run"), "{finished}");
    sample.assert_restored(address);
}

/// Regression: the run succeeded without a word, and the ancestor kept its temporary ACL.
#[test]
fn an_ancestor_whose_marker_cannot_be_read_is_reported() {
    let sample = Sample::new(0);
    for permissions in [perms::CREATE, perms::CREATE | perms::READ] {
        let (_target, address) = target();
        create(&mut connect(&[address]), "/apps", b"").unwrap();
        mark_unfinished(address, "/apps", permissions);

        let done = sample.restore(address, &format!("--apply --overwrite --auth {OWNER}"));
        if permissions & perms::READ == 0 {
            assert!(done.expect_success().contains("1 node could not be checked"));
        } else {
            done.expect_message(1, "has left temporary ACLs on 1 node, such as /apps;");
        }
    }
}

/// Regression: the plan asked for any login, and the restore then failed halfway.
#[test]
fn a_parent_that_refuses_children_fails_the_restore_before_it_writes() {
    let sample = Sample::new(1);
    let (_target, address) = target();
    let mut client = connect(&[address]);
    for path in ["/apps", "/apps/a", CONFIG] {
        create(&mut client, path, b"").unwrap();
    }

    cli(address, &format!("setAcl {CONFIG} world:anyone:ra"));
    for options in ["", "--apply --auth operator:x"] {
        sample.restore(address, options).expect_message(1, "may not create children in /apps/a/config;");
    }
    assert_eq!(get(&mut client, "/apps/a/empty"), None);
}

#[test]
fn an_ancestor_that_differs_is_listed() {
    let sample = Sample::new(0);
    for (data, permissions, differs) in [("above", "cdrwa", false), ("other", "cdrwa", true), ("above", "cdra", true)] {
        let (_target, address) = target();
        create(&mut connect(&[address]), "/apps", data.as_bytes()).unwrap();
        cli(address, &format!("setAcl /apps world:anyone:{permissions}"));

        let plan = sample.restore(address, "--auth operator:x").expect_success();
        assert_eq!(plan.contains("The ancestor /apps has other data or another ACL"), differs, "{plan}");
    }
}

/// Regression: a node that was not overwritten, because a client had written it meanwhile, kept its temporary ACL.
#[test]
fn an_unfinished_node_gets_its_acl_although_a_client_writes_it() {
    let sample = Sample::new(20_000);
    let (_target, address) = target();
    let mut client = owner(address);
    for path in ["/apps", "/apps/a", PRIVATE] {
        create(&mut client, path, b"above").unwrap();
    }
    mark_unfinished(address, PRIVATE, perms::ALL);

    std::thread::scope(|scope| {
        scope.spawn(|| sample.restore(address, &format!("--apply --overwrite --auth {OWNER}")).expect_success());
        wait_until("the plan is made", || get(&mut client, CONFIG).is_some());
        set(&mut client, PRIVATE, b"newer").unwrap();
    });

    assert_eq!(get(&mut client, PRIVATE).unwrap(), b"newer");
    set(&mut client, PRIVATE, b"secret").unwrap();
    sample.assert_restored(address);
}

/// Regression: the data was written first, so everybody could read it if the ACL could not be changed.
#[test]
fn protected_data_is_never_written_into_an_open_node() {
    let sample = Sample::new(0);
    let (_target, address) = target();
    let mut client = connect(&[address]);
    for path in ["/apps", "/apps/a", PRIVATE] {
        create(&mut client, path, b"open").unwrap();
    }
    let overwrite = format!("--apply --overwrite --auth {OWNER}");

    cli(address, &format!("setAcl {PRIVATE} world:anyone:cdrw"));
    sample.restore(address, &overwrite).expect_message(1, "/apps/a/private was refused with NoAuth");
    assert_eq!(get(&mut client, PRIVATE).unwrap(), b"open");

    let mut client = owner(address);
    for path in ["/apps/a/private/key", PRIVATE] {
        client.request(&Request::Delete(PathVersion { path, version: -1 })).unwrap();
    }
    create(&mut client, PRIVATE, b"open").unwrap();
    set(&mut client, "/apps", b"above").unwrap();
    sample.restore(address, &overwrite).expect_success();
    sample.assert_restored(address);
}

/// Regression: its create request was too large, so the server closed the connection in every run.
#[test]
fn a_value_that_just_fits_into_a_request_is_restored() {
    let value = vec![7; 0xf_ffff - 36];
    let sample = Sample::changed(|client| set(client, CONFIG, &value).unwrap());
    let (_target, address) = target();
    sample.restore(address, "--apply --auth operator:x").expect_success();
    sample.assert_restored(address);
}

#[test]
fn an_ephemeral_node_of_a_client_is_left_alone() {
    let sample = Sample::new(1);
    let (_target, address) = target();
    let mut client = owner(address);
    create(&mut client, "/apps", b"").unwrap();
    create(&mut client, "/apps/a", b"").unwrap();
    create_many(&mut client, &[CONFIG.to_owned()], 1);

    let done = sample.restore(address, &format!("--apply --overwrite --auth {OWNER}")).expect_success();
    assert!(done.contains("ephemeral now"), "{done}");
    assert_eq!(get(&mut client, CONFIG).unwrap(), b"x");
    assert_eq!(get(&mut client, "/apps").unwrap(), b"", "an ancestor is never overwritten");
}

#[test]
#[ignore = "slow; `.ci/full scale` runs it"]
fn a_million_nodes_are_restored_with_progress() {
    let sample = Sample::new(1_000_000);
    let (_target, address) = target();
    let run = sample.restore(address, &format!("--apply --auth {OWNER}"));
    assert!(run.code == Some(0) && run.err.contains("wrote 500000 of 1000007 nodes"), "{run:?}");

    let mut client = owner(address);
    let count = client.request(&Request::GetAllChildrenNumber(CONFIG)).unwrap();
    assert!(matches!(count, Response::Number(1_000_000)), "{count:?}");
}
