//! ZooKeeper's wrong digests after a create with the container flag. Members, the import and `migrate --check` must
//! accept them, and must still find a tree that really differs.
//!
//! The clients here pipeline their writes, so the leader's error lasts through snapshots, imports and restarts.

use corral_net::client::BlockingClient;
use corral_proto::request::{CreateRequest, PathVersion};
use corral_proto::{AclList, Request};
use corral_testkit::ensemble::{CORRAL, Ensemble, ZOOKEEPER};
use corral_testkit::output::{Run, run};
use corral_testkit::{
    Server, StopGuard, built, connect, create, create_many, get, metric, succeed, temp_dir, wait_until,
};
use std::net::SocketAddr;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

const CONTAINER_FLAG: i32 = 4;
const LEADER: usize = 3;

fn mismatches(ensemble: &Ensemble, id: usize) -> f64 {
    metric(ensemble.address(id), "zk_digest_mismatches_count")
}

/// Creates parents with the flag, changes them while that is outstanding, and deletes those of the previous batch.
/// Returns false if the connection is lost.
fn write_batch(client: &mut BlockingClient, writer: usize, batch: usize) -> bool {
    let parent = |batch: usize, number| format!("/{writer}-{}-{number}", batch % 2);
    let paths: Vec<_> = (0..50).map(|n| [parent(batch, n), parent(batch, n) + "/kid", parent(batch + 1, n)]).collect();
    let create = |path| Request::Create2(CreateRequest { path, data: None, acl: AclList::OPEN, flags: CONTAINER_FLAG });
    let delete = |path| Request::Delete(PathVersion { path, version: -1 });

    let mut requests = Vec::new();
    for [parent, child, previous] in &paths {
        requests.extend([create(parent), create(child), delete(child)]);
        if batch > 0 {
            requests.push(delete(previous));
        }
    }
    client.pipeline(&requests, |_, header, _| assert_eq!(header.error, 0)).is_ok()
}

/// Runs `during` while three clients write to a server.
fn under_load(server: SocketAddr, during: impl FnOnce()) {
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _guard = StopGuard(&stop);
        for writer in 0..3 {
            let stop = &stop;
            scope.spawn(move || {
                let mut client = connect(&[server]);
                let mut batch = 0;
                while !stop.load(Ordering::Relaxed) && write_batch(&mut client, writer, batch) {
                    batch += 1;
                }
            });
        }
        during();
    });
}

fn await_more_mismatches(ensemble: &Ensemble) {
    let before = mismatches(ensemble, LEADER);
    wait_until("ZooKeeper counts mismatches", || mismatches(ensemble, LEADER) > before + 2000.0);
}

/// The findings of `migrate --check` that block a migration, each with its servers.
fn blocking_findings(ensemble: &Ensemble) -> Vec<String> {
    let servers: Vec<String> = ensemble.addresses().iter().map(ToString::to_string).collect();
    let check = run(Command::new(built("corral-tool")).args(["migrate", "--json", "--check", &servers.join(",")]));
    let report: serde_json::Value = serde_json::from_str(&check.out).unwrap_or_else(|_| panic!("{check:#?}"));
    let findings = report["findings"].as_array().unwrap().iter().filter(|finding| finding["weight"] == "blocks");
    findings.map(|finding| format!("{} {}", finding["servers"], finding["what"])).collect()
}

fn import(ensemble: &Ensemble, id: usize, to: &std::path::Path) -> Run {
    run(Command::new(built("corral-tool")).arg("import").arg(ensemble.dir(id)).arg(to))
}

#[test]
fn members_import_follow_restart_and_take_over_while_the_digests_are_wrong() {
    let mut ensemble = Ensemble::new(3, 0);
    // The import needs a snapshot from before the error began.
    ensemble.set_for_member(1, "snapCount=100000000");
    ensemble.start_each(&[&ZOOKEEPER; 3]);
    ensemble.set_for_member(1, "snapCount=2000");

    under_load(ensemble.address(LEADER), || {
        await_more_mismatches(&ensemble);
        assert_eq!(blocking_findings(&ensemble), [""; 0]);

        // The first one imports its data, and the second one gets a snapshot. Then each starts from its own.
        for (id, is_wiped) in [(1, false), (2, true), (1, false), (2, false)] {
            ensemble.kill(id);
            if is_wiped {
                ensemble.wipe(id);
            }
            ensemble.start(id, &CORRAL);
            ensemble.await_all();

            let snapshots = metric(ensemble.address(id), "zk_cnt_snapshottime");
            wait_until("it takes a snapshot", || metric(ensemble.address(id), "zk_cnt_snapshottime") > snapshots + 1.0);
            await_more_mismatches(&ensemble);
            assert_eq!((ensemble.leader(), mismatches(&ensemble, id)), (LEADER, 0.0), "{}", ensemble.log_text(id));
        }
        ensemble.kill(LEADER);
    });

    create(&mut connect(&[ensemble.address(ensemble.leader())]), "/after", b"").unwrap();
    ensemble.check_digests();
}

#[test]
fn data_whose_last_digest_is_wrong_is_imported_and_starts() {
    let mut ensemble = Ensemble::new(1, 0);
    ensemble.start_all(&ZOOKEEPER);
    let mut client = connect(&ensemble.addresses());
    create_many(&mut client, &["/flagged".to_owned()], CONTAINER_FLAG);
    assert_eq!(mismatches(&ensemble, 1), 1.0);
    ensemble.kill(1);

    let dir = temp_dir();
    let imported = import(&ensemble, 1, dir.path());
    assert!(imported.code == Some(0) && imported.out.contains("ZooKeeper's are wrong"), "{imported:#?}");

    for _ in 0..2 {
        let server = Server::start(dir.path(), &[]);
        assert_eq!(get(&mut server.client(), "/flagged").as_deref(), Some(&b"x"[..]));
        assert_eq!(server.metric("zk_digest_mismatches_count"), 0.0);
        assert!(!server.log_text().contains("digest"), "{}", server.log_text());
        server.kill();
    }
}

#[test]
fn a_member_finds_a_real_divergence_while_the_digests_are_wrong() {
    // The leader must not send a snapshot unasked.
    let mut ensemble = Ensemble::started_in_order(&[&CORRAL, &ZOOKEEPER, &ZOOKEEPER], 0, "commitLogCount=1000000");

    under_load(ensemble.address(LEADER), || {
        await_more_mismatches(&ensemble);
        create(&mut connect(&[ensemble.address(1)]), "/altered", b"as it was").unwrap();
        assert_eq!(mismatches(&ensemble, 1), 0.0);
        ensemble.kill(1);
        ensemble.alter_tree(1, "/altered");
        ensemble.start(1, &CORRAL);

        ensemble.await_log(1, "tree had diverged");
        ensemble.await_all();
        assert_eq!(get(&mut connect(&[ensemble.address(1)]), "/altered").as_deref(), Some(&b"as it was"[..]));
    });
}

#[test]
fn the_check_and_the_import_find_a_zookeeper_member_that_really_differs() {
    let mut ensemble = Ensemble::started_in_order(&[&CORRAL, &ZOOKEEPER, &ZOOKEEPER], 0, "");
    create(&mut connect(&[ensemble.address(1)]), "/altered", b"as it was").unwrap();
    ensemble.kill(1);
    ensemble.alter_tree(1, "/altered");
    succeed(Command::new(&ensemble.corral).arg(ensemble.config(1)).args(["--revert", "--end-sessions"]));
    ensemble.start(1, &ZOOKEEPER);
    ensemble.await_all();

    let mut client = connect(&[ensemble.address(1)]);
    assert_eq!(get(&mut client, "/altered").as_deref(), Some(&b"altered"[..]));
    create_many(&mut client, &["/flagged".to_owned()], CONTAINER_FLAG);
    let findings = blocking_findings(&ensemble);
    let expected = format!("[\"{}\"] \"its tree differs from that of ", ensemble.address(1));
    assert!(findings.iter().any(|finding| finding.starts_with(&expected)), "{findings:#?}");

    // Its own snapshot has the digest of its wrong tree, which must not pass for a verification.
    let snapshots = || ensemble.log_text(1).matches("Snapshot taken").count();
    let before = snapshots();
    create_many(&mut client, &Vec::from_iter((0..2500).map(|number| format!("/{number}"))), 0);
    wait_until("ZooKeeper takes a snapshot", || snapshots() > before);
    create(&mut client, "/last", b"").unwrap();
    ensemble.kill(1);
    let refused = import(&ensemble, 1, temp_dir().path());
    assert!(refused.code == Some(1) && refused.err.contains("but ZooKeeper's had"), "{refused:#?}");
}
