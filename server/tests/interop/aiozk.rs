//! The Python library aiozk, which implements the protocol itself: its own tests, and migrations under its load.
//!
//! Its `ensure_path` sends create2 with the container flag. ZooKeeper creates a persistent node, but logs a digest that
//! matches no tree. Corral must not take that for a divergence, whether it checks, imports or follows ZooKeeper.

use corral_net::srvr::Srvr;
use corral_proto::request::{PathWatch, Request};
use corral_proto::response::Response;
use corral_testkit::ensemble::{CORRAL, Ensemble, Implementation, PUBLIC_PASSWORDS, ZOOKEEPER};
use corral_testkit::membership::read_at;
use corral_testkit::output::run;
use corral_testkit::suites::{run_suite, script};
use corral_testkit::zookeeper::{Release, Standalone};
use corral_testkit::{
    Process, WAIT_MAX, built, connect, eventually, installed, metric, signal, succeed, temp_dir, wait_until,
};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;

const MEMBERS: [usize; 3] = [1, 2, 3];

/// Leaders keep all transactions in memory, so a member never needs a snapshot only because it started slowly.
const LONG_HISTORY: &str = "commitLogCount=1000000";

fn python(file: &str) -> Command {
    let mut python = Command::new(installed("aiozk/bin/python"));
    python.arg(script(file));
    python
}

#[test]
fn own_tests() {
    run_suite(&mut python("aiozk_own_suite.py"), &[]);
}

#[test]
#[ignore = "it tests ZooKeeper, for comparison"]
fn own_tests_with_zookeeper() {
    let dir = temp_dir();
    let server = Standalone::start(Release::V3_9, &dir.path().join("data"), "tickTime=500\nmaxClientCnxns=0", &[]);
    succeed(python("aiozk_own_suite.py").arg(server.address.to_string()));
}

#[test]
fn its_load_adds_no_election_or_snapshot_to_a_live_migration() {
    // Each member starts empty.
    compare_migrations(Method::Live, Cost { elections: 1, snapshots: 3 });
}

#[test]
fn its_load_adds_no_election_or_snapshot_to_a_migration_in_place() {
    compare_migrations(Method::InPlace, Cost { elections: 1, snapshots: 0 });
}

/// The ways to replace a member that `docs/migration.md` describes.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Method {
    /// The new server starts with an empty directory.
    Live,
    /// Corral imports ZooKeeper's data at its start, and reverts it for the rollback.
    InPlace,
}

/// How often an ensemble has elected a leader, and how often a member has received a snapshot.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Cost {
    elections: u64,
    snapshots: usize,
}

/// Checks that the migration and the rollback each have the `expected` cost, both without and with aiozk's load.
fn compare_migrations(method: Method, expected: Cost) {
    for has_load in [false, true] {
        let mut ensemble = Ensemble::new(3, 0);
        ensemble.set(LONG_HISTORY);
        ensemble.set(PUBLIC_PASSWORDS);
        ensemble.start_each(&[&ZOOKEEPER; 3]);
        let loaded: &[usize] = if has_load { &MEMBERS } else { &[] };
        let mut writers: Vec<Writer> = loaded.iter().map(|id| Writer::start(&ensemble, *id)).collect();

        await_writes(&ensemble, &mut writers);
        for id in MEMBERS {
            assert_eq!(mismatches(&ensemble, id) > 0.0, has_load, "the digest mismatches of member {id}");
        }
        assert_nothing_blocks_a_migration(&ensemble);

        for (step, newcomer) in [("migration", &CORRAL), ("rollback", &ZOOKEEPER)] {
            let cost = replace_all(&mut ensemble, &mut writers, method, newcomer);
            println!("{method:?} {step} with {} writers: {cost:?}", writers.len());
            assert_eq!(cost, expected, "the {step} with {} writers", writers.len());
        }

        for writer in writers {
            writer.finish(&ensemble);
        }
        ensemble.check_digests();
    }
}

/// Only findings that block count. Others ask for changes to this test's Java flags and directories.
fn assert_nothing_blocks_a_migration(ensemble: &Ensemble) {
    let servers: Vec<String> = ensemble.addresses().iter().map(ToString::to_string).collect();
    let mut command = Command::new(built("corral-tool"));
    command.args(["migrate", "--json", "--check", &servers.join(","), "--config"]).arg(ensemble.config(1));
    let check = run(&mut command);

    let report: serde_json::Value = serde_json::from_str(&check.out).unwrap_or_else(|_| panic!("{check:#?}"));
    let findings = report["findings"].as_array().expect("the report has findings");
    assert!(findings.iter().all(|finding| finding["weight"] != "blocks"), "{}", check.out);
}

/// Replaces one member after the other, and the leader last.
fn replace_all(ensemble: &mut Ensemble, writers: &mut [Writer], method: Method, newcomer: &Implementation) -> Cost {
    let before = cost_so_far(ensemble);
    let leader = ensemble.leader();
    let followers = MEMBERS.into_iter().filter(|id| *id != leader);
    for id in followers.chain([leader]) {
        await_writes(ensemble, writers);
        replace(ensemble, id, method, newcomer);
    }
    await_writes(ensemble, writers);

    let after = cost_so_far(ensemble);
    Cost { elections: after.elections - before.elections, snapshots: after.snapshots - before.snapshots }
}

fn replace(ensemble: &mut Ensemble, id: usize, method: Method, newcomer: &Implementation) {
    signal(ensemble.pid(id), libc::SIGTERM);
    eventually("the member exits", || ensemble.try_wait(id));
    // If it was the leader, the others elect a new one before it returns.
    ensemble.leader();
    ensemble.await_all();

    if method == Method::Live {
        ensemble.wipe(id);
        ensemble.set_for_member(id, &format!("{LONG_HISTORY}\n{PUBLIC_PASSWORDS}"));
    } else if *newcomer == ZOOKEEPER {
        succeed(Command::new(&ensemble.corral).arg(ensemble.config(id)).arg("--revert"));
    }
    ensemble.start(id, newcomer);
    ensemble.await_all();

    let has_imported = ensemble.log_text(id).contains("ZooKeeper's files are kept in");
    assert_eq!(has_imported, method == Method::InPlace, "member {id}");
}

fn cost_so_far(ensemble: &Ensemble) -> Cost {
    // Opening a session is a transaction, so the leader's last zxid then has the current epoch.
    let leader = ensemble.address(ensemble.leader());
    connect(&[leader]).close().unwrap();
    let status = Srvr::query(leader, WAIT_MAX).unwrap();
    let zxid = status.field("Zxid").expect("the leader serves").trim_start_matches("0x");
    let epoch = u64::from_str_radix(zxid, 16).unwrap() >> 32;

    let logs = ensemble.all_log_text();
    let transfers = ["receiving a snapshot of", "Getting a snapshot from leader"];
    Cost { elections: epoch, snapshots: transfers.iter().map(|words| logs.matches(words).count()).sum() }
}

/// Waits until every writer has created more nodes. If ZooKeeper leads, it must count further digest mismatches.
fn await_writes(ensemble: &Ensemble, writers: &mut [Writer]) {
    let leader = ensemble.leader();
    let status = Srvr::query(ensemble.address(leader), WAIT_MAX).unwrap();
    let is_zookeeper = !status.first_line().expect("the leader serves").contains("-corral-");
    let before = mismatches(ensemble, leader);

    let targets: Vec<usize> = writers.iter().map(|writer| writer.acknowledged().len() + 40).collect();
    for (writer, target) in writers.iter_mut().zip(targets) {
        wait_until("aiozk creates more nodes", || {
            assert_eq!(writer.process.try_wait().unwrap(), None, "aiozk has failed at member {}", writer.member);
            writer.acknowledged().len() >= target
        });
    }

    let has_counted = mismatches(ensemble, leader) > before;
    assert_eq!(has_counted, is_zookeeper && !writers.is_empty(), "the digest mismatches of the leader {leader}");
}

fn mismatches(ensemble: &Ensemble, id: usize) -> f64 {
    metric(ensemble.address(id), "zk_digest_mismatches_count")
}

/// A process that calls `ensure_path` at one member.
struct Writer {
    process: Process,
    member: usize,
    parent: String,
    /// The file that receives the names of the acknowledged nodes.
    output: PathBuf,
}

impl Writer {
    fn start(ensemble: &Ensemble, member: usize) -> Writer {
        let parent = format!("/aiozk-{member}");
        let output = ensemble.dir(member).with_extension("acknowledged");
        let mut command = python("aiozk_load.py");
        command.arg(ensemble.address(member).to_string()).arg(&parent).stdout(File::create(&output).unwrap());
        Writer { process: Process::spawn(&mut command), member, parent, output }
    }

    fn acknowledged(&self) -> BTreeSet<String> {
        fs::read_to_string(&self.output).unwrap().lines().map(str::to_owned).collect()
    }

    /// Stops the process, and checks that every member has all acknowledged nodes.
    fn finish(mut self, ensemble: &Ensemble) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();

        let acknowledged = self.acknowledged();
        let request = Request::GetChildren(PathWatch { path: &self.parent, watch: false });
        for id in MEMBERS {
            let found: BTreeSet<String> = read_at(ensemble.address(id), |client| match client.request(&request)? {
                Response::Children(names) => Ok(names.iter().map(str::to_owned).collect()),
                other => panic!("{other:?}"),
            });
            let lost: Vec<&String> = acknowledged.difference(&found).collect();
            assert!(lost.is_empty(), "member {id} lacks these acknowledged children of {}: {lost:?}", self.parent);
        }
    }
}
