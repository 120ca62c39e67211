//! Mixed ensembles of our servers and Apache ZooKeeper's. Each kind leads, follows and observes the other, syncs
//! with the other by DIFF, TRUNC and SNAP, and replaces the other while clients write.
//!
//! ZooKeeper 3.8.0 takes part where it behaves differently: it acknowledges the end of a synchronization before that is
//! logged, and its snapshots have no last zxid at their end.

use corral_net::Endpoint;
use corral_proto::request::{CreateRequest, SetDataRequest};
use corral_proto::{AclList, ErrorCode, MultiOp, MultiRequest, Request};
use corral_testkit::backups::assert_confirmed_backup_has;
use corral_testkit::ensemble::{CORRAL, Ensemble, Implementation, ZOOKEEPER, ZOOKEEPER_3_8, rounds};
use corral_testkit::identities::{self, check_identities};
use corral_testkit::operator::{self, check_that_sessions_end, enable_admin};
use corral_testkit::writers::Writers;
use corral_testkit::{StopGuard, connect, create, dump, eventually, http, is_logged, set};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};

/// What only one of the admin servers has. A star stands for the rest.
const DIFFERENCES: [&str; 21] = [
    "command close_connection",
    "command end_session",
    "command top",
    "top*",
    "command restore",
    "command shed_connections",
    "command slowest_writes",
    "command snapshot",
    "command transfer_leadership",
    "environment log.*",
    "server_stats client_response*",
    "server_stats server_stats client_response_stats*",
    "server_stats server_stats non_mtls*",
    "server_stats server_stats provider_null",
    "slowest_writes*",
    "stats client_response*",
    "stats server_stats client_response_stats*",
    "stats server_stats non_mtls*",
    "stats server_stats provider_null",
    "zabstate election_address*",
    "zabstate quorum_address*",
];

#[test]
fn a_corral_member_ends_any_session_under_a_zookeeper_leader() {
    let mut ensemble = Ensemble::new(3, 0);
    enable_admin(&ensemble);
    ensemble.start_each(&[&CORRAL, &ZOOKEEPER, &ZOOKEEPER]);
    assert_ne!(ensemble.leader(), 1);
    check_that_sessions_end(&ensemble, 1);
}

#[test]
fn a_backup_gets_its_commit_point_from_a_zookeeper_leader() {
    let ensemble = Ensemble::started_in_order(&[&CORRAL, &ZOOKEEPER, &ZOOKEEPER, &CORRAL], 1, "");
    assert_ne!(ensemble.leader(), 1);

    let mut client = connect(&[ensemble.address(2)]);
    for id in [1, 4] {
        let path = format!("/before-{id}");
        create(&mut client, &path, b"").unwrap();
        assert_confirmed_backup_has(ensemble.dir(id), &path);
    }
    ensemble.check_digests();
}

/// Compares the names of all commands and fields, for followers and for leaders.
#[test]
fn the_admin_servers_have_the_same_commands_and_fields() {
    let mut ensemble = Ensemble::new(3, 0);
    enable_admin(&ensemble);
    let admins = [1, 2, 3].map(|id| operator::admin(&ensemble, id));
    ensemble.start_each(&[&CORRAL, &ZOOKEEPER, &ZOOKEEPER]);
    // `hash` has one entry for every 128 txns.
    write_some(&ensemble, 1, "/some", 130);
    let clients = [1, 2, 3].map(|id| connect(&[ensemble.address(id)]));
    let [ours, follower, leader] = admins.map(fields);
    assert_same_fields(&ours, &follower);
    drop(clients);
    ensemble.kill(3);
    ensemble.wipe(3);
    ensemble.set_for_member(3, &format!("admin.enableServer=true\nadmin.serverAddress={}", admins[2].ip()));
    ensemble.start(3, &CORRAL);
    ensemble.await_serving(3);
    ensemble.kill(2);
    let id = ensemble.leader();
    write_some(&ensemble, id, "/more", 130);
    let _client = connect(&[ensemble.address(id)]);
    assert_same_fields(&fields(admins[id - 1]), &leader);
}

fn assert_same_fields(ours: &BTreeSet<String>, theirs: &BTreeSet<String>) {
    let is_missing = |field: &str| {
        DIFFERENCES
            .iter()
            .any(|known| known.strip_suffix('*').map_or(*known == field, |start| field.starts_with(start)))
    };
    let missing: Vec<_> = theirs.difference(ours).filter(|field| !is_missing(field)).collect();
    let more: Vec<_> = ours.difference(theirs).filter(|field| !is_missing(field)).collect();
    assert!(missing.is_empty(), "missing: {missing:?}, only ours: {more:?}");
    assert!(more.is_empty(), "missing: {missing:?}, only ours: {more:?}");
}

/// The first two have other fields in each release, and the others need arguments.
const NOT_COMPARED: [&str; 9] = [
    "monitor",
    "system_properties",
    "snapshot",
    "restore",
    "set_trace_mask",
    "shed_connections",
    "end_session",
    "close_connection",
    "transfer_leadership",
];

/// The names of all commands of an admin server, and of their fields.
fn fields(admin: SocketAddr) -> BTreeSet<String> {
    let (_, list) = http::get(admin, "/commands");
    let names = list.split("href=\"/commands/").skip(1).filter_map(|rest| rest.split('"').next());
    let mut all = BTreeSet::new();
    for name in names {
        all.insert(format!("command {name}"));
        if !NOT_COMPARED.contains(&name) {
            let (status, reply) = http::get(admin, &format!("/commands/{name}"));
            let reply: serde_json::Value = serde_json::from_str(&reply).expect("a command answers in JSON");
            assert!(status == 200, "{name}: {reply}");
            assert!(reply["error"].is_null(), "{name}: {reply}");
            add_fields(name, &reply, &mut all);
        }
    }
    all
}

fn add_fields(path: &str, json: &serde_json::Value, all: &mut BTreeSet<String>) {
    match json {
        serde_json::Value::Array(items) => {
            for item in items {
                add_fields(path, item, all);
            }
        }
        serde_json::Value::Object(fields) => {
            for (key, value) in fields {
                // Members, sessions and times are keys, too.
                if key.parse::<i64>().is_ok() {
                    add_fields(path, value, all);
                    continue;
                }
                let path = format!("{path} {key}");
                add_fields(&path, value, all);
                all.insert(path);
            }
        }
        _ => {}
    }
}

#[test]
fn members_are_replaced_one_by_one_and_back() {
    let ensemble = Ensemble::new(3, 0);
    let servers = ensemble.addresses();
    replace_and_back(ensemble, &ZOOKEEPER, &servers, |_, _| ());
}

/// Replaces Apache's members by ours, one by one, and back, while clients write to `servers`. Each new member starts
/// with nothing but its id and what `prepare` gives it.
pub(crate) fn replace_and_back<E: Clone + Into<Endpoint>>(
    mut ensemble: Ensemble,
    apache: &Implementation,
    servers: &[E],
    prepare: impl Fn(&Ensemble, usize),
) {
    for id in 1..=3 {
        prepare(&ensemble, id);
    }
    ensemble.start_all(apache);

    let writers = Writers::start(servers, 3);
    for newcomer in [&CORRAL, apache] {
        for id in 1..=3 {
            writers.await_more(200);
            ensemble.kill(id);
            ensemble.wipe(id);
            prepare(&ensemble, id);
            let before = ensemble.log_text(id).len();
            ensemble.start(id, newcomer);
            ensemble.await_serving(id);
            let words = if *newcomer == CORRAL { "receiving a snapshot of" } else { "Getting a snapshot from leader" };
            assert!(ensemble.log_text(id)[before..].contains(words), "member {id} must be sent a snapshot");
        }
    }

    writers.await_more(200);
    let promised = writers.finish();
    ensemble.check(&promised);
}

/// Requests that the busy client sends at once.
const AT_ONCE: usize = 500;

/// Apache's leader goes on while it prepares a snapshot. What it applies meanwhile is in the snapshot, and comes again
/// behind it. `CORRAL_ENSEMBLE_ROUNDS` sets how often a member joins.
///
/// Regression: the member left its leader then, because "transactions are missing".
#[test]
fn empty_corral_members_join_a_busy_apache_leader() {
    // Nothing holds these leaders up.
    let mut ensemble = Ensemble::started_in_order(&[&ZOOKEEPER; 3], 0, "forceSync=no\nsnapCount=10000000");
    let busy = ensemble.address(3);
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _end = StopGuard(&is_over);
        scope.spawn(|| {
            let mut client = connect(&[busy]);
            create(&mut client, "/busy", b"").expect("the node is created");
            let set = Request::SetData(SetDataRequest { path: "/busy", data: Some(&[7; 100]), version: -1 });
            while !is_over.load(Ordering::Relaxed) {
                let sent = client.pipeline(&[set; AT_ONCE], |_, header, _| assert_eq!(header.error, 0));
                sent.expect("the leader goes on");
            }
        });
        for round in 0..rounds(5) {
            ensemble.kill(1);
            ensemble.wipe(1);
            let before = ensemble.log_text(1).len();
            ensemble.start(1, &CORRAL);
            assert_eq!(ensemble.await_serving(1), "follower");
            let log_text = &ensemble.log_text(1)[before..];
            assert_eq!(
                log_text.matches("receiving a snapshot of").count(),
                1,
                "round {round}: the first attempt counts: {log_text}"
            );
            assert!(!log_text.contains("transactions are missing"), "round {round}: {log_text}");
        }
    });
    let writers = Writers::start(&ensemble.addresses(), 3);
    writers.await_more(200);
    ensemble.check(&writers.finish());
}

/// How a leader syncs a learner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SyncMode {
    Diff,
    Trunc,
    Snap,
}

/// Checks how member `id`, which has just started to serve, was synced. The learner and its leader must be of
/// different kinds. The proof is in the log of the Apache server, and also in ours if ours is the learner.
/// `before` has the length of each member's log when `id` was started.
fn assert_synced_by(ensemble: &Ensemble, kinds: [&Implementation; 3], id: usize, by: SyncMode, before: &[usize]) {
    let leader = ensemble.leader();
    assert_ne!(kinds[id - 1], kinds[leader - 1], "the leader {leader} and the learner {id} must be of different kinds");
    let (of_learner, of_leader) = match by {
        SyncMode::Diff => ("Getting a diff from the leader", "Sending DIFF zxid="),
        // Apache's leaders do not always log a TRUNC.
        SyncMode::Trunc => ("Truncating log to get in sync", ""),
        SyncMode::Snap => ("Getting a snapshot from leader", "Sending snapshot last zxid"),
    };

    let new_log_text = |id: usize| ensemble.log_text(id)[before[id - 1]..].to_owned();
    let learner_log = new_log_text(id);
    let leader_log = new_log_text(leader);
    let all = format!("{by:?} to {id}: {learner_log}\n--- {leader}:\n{leader_log}");

    if kinds[id - 1] != &CORRAL {
        assert!(learner_log.contains(of_learner), "{all}");
        return;
    }
    assert!(leader_log.contains(of_leader), "{all}");
    for (sync, words) in [(SyncMode::Trunc, "the log was truncated to"), (SyncMode::Snap, "receiving a snapshot of")] {
        assert_eq!(learner_log.contains(words), sync == by, "{all}");
    }
}

/// Creates `count` nodes through this member. A write may take several attempts: Apache 3.8.0 may forget the request of
/// an only client (ZOOKEEPER-4537).
fn write_some(ensemble: &Ensemble, at: usize, prefix: &str, count: usize) {
    let mut client = connect(&[ensemble.address(at)]);
    for n in 0..count {
        eventually("a node is created", || match create(&mut client, &format!("{prefix}-{n}"), b"") {
            Ok(()) => Some(()),
            Err(error) if error.code() == Some(ErrorCode::NodeExists) => Some(()),
            Err(error) => {
                assert_eq!(error.code(), None, "{error}");
                client = connect(&[ensemble.address(at)]);
                None
            }
        });
    }
}

/// Returns the current length of each member's log.
fn log_lengths(ensemble: &Ensemble) -> Vec<usize> {
    (1..=ensemble.count()).map(|id| ensemble.log_text(id).len()).collect()
}

#[test]
fn each_follows_the_other_and_no_write_is_lost() {
    each_follows_the_other(&ZOOKEEPER);
}

#[test]
fn each_follows_the_other_and_no_write_is_lost_with_3_8() {
    each_follows_the_other(&ZOOKEEPER_3_8);
}

/// Member `id` comes back in this mode with its old data, and lacks either a few txns (DIFF) or many (SNAP).
fn catch_up(ensemble: &mut Ensemble, kinds: [&Implementation; 3], id: usize, mode: &str) {
    // With a txn of the current epoch in its log, the member can be sent a DIFF from the leader's memory.
    write_some(ensemble, id, "/seen", 1);
    for (missed, by) in [(50, SyncMode::Diff), (1500, SyncMode::Snap)] {
        ensemble.kill(id);
        write_some(ensemble, ensemble.leader(), &format!("/{by:?}"), missed);
        let before = log_lengths(ensemble);
        ensemble.start(id, kinds[id - 1]);
        assert_eq!(ensemble.await_serving(id), mode);
        assert_synced_by(ensemble, kinds, id, by, &before);
    }
}

fn each_follows_the_other(apache: &Implementation) {
    for kinds in [[apache, apache, &CORRAL], [&CORRAL, &CORRAL, apache]] {
        let mut ensemble = Ensemble::new(3, 0);
        // Our leader must not send its log from disk. Apache's leaders do not do so here either, and a snapshot
        // is expected.
        ensemble.set("snapshotSizeFactor=-1");
        ensemble.start_each(&kinds);
        catch_up(&mut ensemble, kinds, 1, "follower");
        leader_dies_and_follows(&mut ensemble, kinds[2]);
    }
}

/// Member 3, the leader, dies while clients write. It comes back, and follows a member of the other kind.
pub(crate) fn leader_dies_and_follows(ensemble: &mut Ensemble, kind: &Implementation) {
    let writers = Writers::start(&ensemble.addresses(), 3);
    writers.await_more(100);
    ensemble.kill(3);
    writers.await_more(200);
    ensemble.start(3, kind);
    assert_eq!(ensemble.await_serving(3), "follower", "a member of the other kind must lead");
    writers.await_more(100);
    ensemble.check(&writers.finish());
}

/// The old leader has logged a txn that no other member has. The new leader is of the other kind, and tells the
/// old one to truncate the txn.
#[test]
fn a_tail_that_no_quorum_has_is_truncated_by_either_leader() {
    for (old, new) in [(&ZOOKEEPER, &CORRAL), (&CORRAL, &ZOOKEEPER)] {
        let mut ensemble = Ensemble::started_in_order(&[new, new, old], 0, "");
        let mut client = connect(&[ensemble.address(3)]);
        create(&mut client, "/before", b"").unwrap();
        for id in [1, 2] {
            ensemble.pause(id);
        }
        std::thread::scope(|scope| {
            scope.spawn(|| create(&mut client, "/never", b"").expect_err("no quorum has the write"));
            eventually("the write is in the leader's log", || is_logged(ensemble.dir(3), b"/never").then_some(()));
            ensemble.kill_members(1..=3);
        });
        ensemble.start_members([1, 2], new);
        ensemble.await_all();
        let before = log_lengths(&ensemble);
        ensemble.start(3, old);
        ensemble.await_serving(3);
        assert_synced_by(&ensemble, [new, new, old], 3, SyncMode::Trunc, &before);
        for id in 1..=3 {
            let tree = dump(ensemble.address(id));
            assert!(tree.contains_key("/before"), "{id}: {:?}", tree.keys());
            assert!(!tree.contains_key("/never"), "{id}: {:?}", tree.keys());
        }
    }
}

#[test]
fn each_observes_the_other() {
    for kinds in [[&ZOOKEEPER, &ZOOKEEPER, &CORRAL], [&CORRAL, &CORRAL, &ZOOKEEPER]] {
        let mut ensemble = Ensemble::new(3, 1);
        ensemble.set("snapshotSizeFactor=-1");
        for id in 1..=3 {
            ensemble.start(id, kinds[id - 1]);
        }
        ensemble.await_all();
        assert_eq!(ensemble.mode(3).as_deref(), Some("observer"));
        catch_up(&mut ensemble, kinds, 3, "observer");
        let writers = Writers::start(&ensemble.addresses(), 3);
        writers.await_more(300);
        let promised = writers.finish();
        ensemble.check(&promised);
    }
}

/// Tests clients at both kinds of follower, with both kinds of leader.
#[test]
fn client_credentials_count_with_every_leader() {
    for kinds in [[&CORRAL, &ZOOKEEPER, &ZOOKEEPER], [&ZOOKEEPER, &CORRAL, &CORRAL]] {
        let ensemble = Ensemble::started_in_order(&kinds, 0, identities::SETTINGS);
        check_identities(&ensemble);
    }
}

/// To Apache's leader, our corrupt member looks like a server that does not trust its empty disk.
#[test]
fn a_corral_member_that_lost_its_history_is_sent_apaches() {
    let mut ensemble = Ensemble::started_in_order(&[&CORRAL, &ZOOKEEPER, &ZOOKEEPER], 0, "");
    let writers = Writers::start(&ensemble.addresses(), 3);
    writers.await_more(200);
    ensemble.kill(1);
    ensemble.corrupt_log(1);
    ensemble.start(1, &CORRAL);
    assert_eq!(ensemble.await_serving(1), "follower");
    let log_text = ensemble.log_text(1);
    assert!(log_text.contains("does not vote: its data is lost"), "{log_text}");
    assert!(log_text.contains("receiving a snapshot of"), "{log_text}");
    writers.await_more(200);
    let promised = writers.finish();
    ensemble.check(&promised);
}

#[test]
fn a_corral_member_whose_tree_differs_takes_apaches_tree() {
    let mut ensemble = Ensemble::started_in_order(&[&CORRAL, &ZOOKEEPER, &ZOOKEEPER], 0, "");
    ensemble.check_that_an_altered_tree_is_replaced(1, &CORRAL);
}

/// Apache's learners are far behind our leader, which has no snapshot. The leader sends its log from disk, and
/// they must accept it.
#[test]
fn an_apache_learner_that_is_far_behind_is_sent_our_log() {
    let mut ensemble = Ensemble::started_in_order(&[&ZOOKEEPER, &CORRAL, &CORRAL, &ZOOKEEPER], 1, "snapCount=1000000");
    let writers = Writers::start(&ensemble.addresses()[1..3], 4);
    writers.await_more(200);
    ensemble.kill_members([1, 4]);
    writers.await_more(3000);
    for away in [1, 4] {
        ensemble.start(away, &ZOOKEEPER);
        ensemble.await_serving(away);
        let line = format!("server {away}, which has ");
        let log_text = ensemble.log_text(3);
        assert!(
            log_text
                .lines()
                .any(|logged| logged.contains(&line) && logged.contains("is synchronized from the log: DIFF")),
            "{log_text}"
        );
    }
    writers.await_more(200);
    let promised = writers.finish();
    ensemble.check(&promised);
}

/// Regression: the txn that closes a session named all its ephemeral nodes. With many nodes, this was more than
/// Apache's learners accept in one packet, and they disconnected with "Unreasonable length".
#[test]
fn a_session_with_many_ephemerals_ends_under_a_corral_leader() {
    let ensemble = Ensemble::started_in_order(&[&ZOOKEEPER, &ZOOKEEPER, &CORRAL], 0, "");
    for id in [3, 1] {
        end_a_session_with_many_ephemerals(&ensemble, id);
    }
}

fn end_a_session_with_many_ephemerals(ensemble: &Ensemble, connected_to: usize) {
    let mut client = connect(&[ensemble.address(connected_to)]);
    let mut writer = connect(&[ensemble.address(connected_to)]);
    let name = "x".repeat(60);
    let count = 20_000;
    let at_once = 1000;
    for from in (0..count).step_by(at_once) {
        let paths: Vec<String> = (from..from + at_once).map(|n| format!("/{name}-{n}")).collect();
        let mut ops = Vec::new();
        for path in &paths {
            MultiOp::Create(CreateRequest { path, data: None, acl: AclList::OPEN, flags: 1 }).encode_into(&mut ops);
        }
        let request = Request::Multi(MultiRequest::from_encoded(at_once, &ops));
        client.request(&request).expect("the nodes are created");
    }

    // An Apache follower would not answer a write that overtakes the close.
    std::thread::scope(|scope| {
        let close = scope.spawn(|| client.request(&Request::CloseSession).map(drop).expect("the session is closed"));
        while !close.is_finished() {
            set(&mut writer, "/", b"meanwhile").expect("other clients can write");
        }
    });
    for id in 1..=3 {
        let mut client = connect(&[ensemble.address(id)]);
        client.request(&Request::Sync(Some("/"))).expect("the member serves");
        assert!(
            !dump(ensemble.address(id)).keys().any(|path| path.contains(&name)),
            "member {id} still has some of the nodes"
        );
        assert!(!ensemble.log_text(id).contains("Unreasonable length"), "{id}: {}", ensemble.log_text(id));
    }
    assert_eq!(ensemble.leader(), 3, "the leader must not change");
    ensemble.check_digests();
}
