//! The extensions of ClickHouse Keeper with real peers: ClickHouse itself, embedded in Python (chdb), and Apache's
//! servers as members.
//!
//! **Not here**: replication between ClickHouse servers, for which chdb has no port.

use corral_proto::AclList;
use corral_proto::request::{Request, SetAclRequest};
use corral_testkit::ensemble::{CORRAL, Ensemble, ZOOKEEPER};
use corral_testkit::keeper::{KeeperClient, check_only_reads, check_writes, remove};
use corral_testkit::suites::script;
use corral_testkit::{
    Process, Server, connect, create, create_many, dump, eventually_within, get, installed, temp_dir,
};
use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::process::{ChildStdout, Command, Stdio};
use std::time::Duration;

/// ClickHouse waits between its attempts to reconnect.
const RETRY_TIMEOUT: Duration = Duration::from_secs(120);

/// A ClickHouse process.
pub(crate) struct Engine {
    child: Process,
    answers: BufReader<ChildStdout>,
    _dir: tempfile::TempDir,
}

impl Engine {
    pub(crate) fn start(servers: &[SocketAddr]) -> Engine {
        let dir = temp_dir();
        let mut command = Command::new(installed("chdb/bin/python"));
        command.arg(script("clickhouse.py")).arg(dir.path()).args(servers.iter().map(SocketAddr::to_string));
        let mut child = Process::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()));
        Engine { answers: BufReader::new(child.stdout.take().expect("piped")), child, _dir: dir }
    }

    pub(crate) fn try_sql(&mut self, sql: &str) -> Result<String, String> {
        writeln!(self.child.stdin.as_mut().expect("piped"), "{sql}").expect("ClickHouse runs");
        let mut answer = String::new();
        assert!(
            self.answers.read_line(&mut answer).expect("the answer is UTF-8") > 0,
            "ClickHouse has exited at {sql}"
        );
        if answer.starts_with("ERROR") { Err(answer) } else { Ok(answer.trim().to_owned()) }
    }

    fn sql(&mut self, sql: &str) -> String {
        self.try_sql(sql).unwrap_or_else(|error| panic!("{sql}: {error}"))
    }

    /// Repeats a statement that a failover has interrupted, as an application must.
    fn retry(&mut self, sql: &str) -> String {
        eventually_within(RETRY_TIMEOUT, sql, || self.try_sql(sql).ok())
    }

    /// One of ClickHouse's own counters.
    pub(crate) fn event(&mut self, name: &str) -> u64 {
        self.sql(&format!("SELECT sum(value) FROM system.events WHERE event = '{name}'")).parse().expect("a number")
    }
}

const CREATE_MAP: &str = "CREATE TABLE m (k UInt64, v UInt8) ENGINE = KeeperMap('/m') PRIMARY KEY k";

fn create_replica(name: &str) -> String {
    format!("CREATE TABLE t (k UInt64) ENGINE = ReplicatedMergeTree('/t', '{name}') ORDER BY k")
}

#[test]
fn two_engines_lose_and_repeat_nothing_when_the_leader_is_killed() {
    const INSERTS: usize = 40;
    let mut ensemble = Ensemble::started_in_order(&[&CORRAL; 3], 0, "audit.enable=true");
    let mut engines = [(); 2].map(|()| Engine::start(&ensemble.addresses()));
    for engine in &mut engines {
        assert!(engine.sql("SELECT version()").starts_with("26."));
        engine.sql(CREATE_MAP);
    }

    // The channel has no buffer, so both engines still have statements to run when the leader is killed.
    let (sender, ids) = std::sync::mpsc::sync_channel(0);
    let mut ids = std::thread::scope(|scope| {
        for (number, engine) in engines.iter_mut().enumerate() {
            let sender = sender.clone();
            scope.spawn(move || {
                for first in (0..INSERTS).map(|insert| (number * INSERTS + insert) * 50) {
                    engine.retry(&format!("INSERT INTO m SELECT {first} + number, 0 FROM numbers(50)"));
                    sender.send(engine.retry("SELECT generateSerialID('ids')")).unwrap();
                }
            });
        }
        drop(sender);
        let before: Vec<String> = ids.iter().take(INSERTS / 2).collect();
        ensemble.kill(3);
        before.into_iter().chain(ids).collect::<Vec<_>>()
    });
    ids.sort();
    ids.dedup();
    assert_eq!(ids.len(), 2 * INSERTS, "no serial number is given twice");
    ensemble.start(3, &CORRAL);
    ensemble.await_all();

    let [first, second] = &mut engines;
    let await_answer = |engine: &mut Engine, sql: &str, expected: &str| {
        eventually_within(RETRY_TIMEOUT, sql, || engine.try_sql(sql).ok().filter(|answer| answer == expected));
    };
    await_answer(first, "SELECT count(), uniqExact(k) FROM m", "4000 4000");
    first.sql("ALTER TABLE m UPDATE v = 1 WHERE k < 250 SETTINGS keeper_map_strict_mode = 1");
    await_answer(second, "SELECT count(), sum(v) FROM m", "4000 250");
    // A multiRead with missing keys needs Keeper's form of an error.
    assert_eq!(second.sql("SELECT count() FROM m WHERE k IN (1, 2, 900001, 900002)"), "2");
    assert!(second.try_sql("INSERT INTO m SETTINGS keeper_map_strict_mode = 1 VALUES (1, 2)").is_err());
    first.sql(&create_replica("r1"));
    second.sql(&create_replica("r2"));
    assert!(dump(ensemble.address(3)).contains_key("/t/replicas/r2"));
    for engine in &mut engines {
        engine.sql("DROP TABLE t, m SYNC");
        assert!(engine.event("ZooKeeperMultiRead") > 0, "ClickHouse uses the flags");
    }
    eventually_within(RETRY_TIMEOUT, "the nodes of the tables are gone", || {
        let is_left = |path: &String| path.starts_with("/t/replicas") || path.starts_with("/maps/m/");
        (!dump(ensemble.address(3)).keys().any(is_left)).then_some(())
    });
    assert!((1..=3).any(|id| ensemble.log_text(id).contains("recursive=true")), "ClickHouse removes recursively");
    ensemble.check_digests();
}

/// ClickHouse reads its log of transactions with lists that have data, alone and in multiReads.
#[test]
fn transactions_are_committed_and_rolled_back() {
    let dir = temp_dir();
    let server = Server::start(dir.path(), &[]);
    let mut engine = Engine::start(&[server.address]);
    engine.sql("CREATE TABLE t (k UInt64) ENGINE = MergeTree ORDER BY k");
    for (key, end) in [(1, "COMMIT"), (2, "ROLLBACK"), (3, "COMMIT")] {
        engine.sql("BEGIN TRANSACTION");
        engine.sql(&format!("INSERT INTO t SETTINGS async_insert = 0 VALUES ({key})"));
        engine.sql(end);
    }
    assert_eq!(engine.sql("SELECT k FROM t ORDER BY k"), "1 3");
}

#[test]
fn a_write_above_the_request_limit_fails_and_keeps_the_session() {
    let dir = temp_dir();
    let server = Server::start(dir.path(), &[]);
    let mut engine = Engine::start(&[server.address]);
    engine.sql("CREATE TABLE m (k UInt64, v String) ENGINE = KeeperMap('/m') PRIMARY KEY k");
    for (rows, expected) in [(200, "Coordination error: Bad arguments"), (2000, "server max_request_size = 16777216")] {
        let error = engine.try_sql(&format!("INSERT INTO m SELECT number, repeat('x', 10000) FROM numbers({rows})"));
        assert!(error.as_ref().is_err_and(|error| error.contains(expected)), "{error:?}");
    }
    assert_eq!(engine.sql("SELECT count() FROM m"), "0");
    assert_eq!(engine.event("ZooKeeperInit"), 1);
}

/// Regression: the multiRead of these keys exceeds `jute.maxbuffer`, so the query failed only with the extensions.
#[test]
fn a_table_above_the_request_limit_is_read_and_dropped() {
    let dir = temp_dir();
    let server = Server::start(dir.path(), &[]);
    let mut engine = Engine::start(&[server.address]);
    engine.sql("CREATE TABLE m (k String, v UInt8) ENGINE = KeeperMap('/m') PRIMARY KEY k");
    for first in [0, 500, 1000, 1500] {
        engine
            .sql(&format!("INSERT INTO m SELECT toString({first} + number) || repeat('x', 600), 1 FROM numbers(500)"));
    }
    assert_eq!(engine.sql("SELECT sum(v) FROM m"), "2000");
    engine.sql("DROP TABLE m SYNC");
    assert_eq!(get(&mut server.client(), "/maps/m/data"), None);
}

/// Regression: both worked with ZooKeeper, and failed with the extensions.
#[test]
fn a_table_of_80_mb_below_a_read_only_root_is_created_and_read() {
    let dir = temp_dir();
    let server = Server::start(dir.path(), &["jute.maxbuffer=12000000"]);
    let mut client = server.client();
    for path in ["/maps", "/sessions"] {
        create(&mut client, path, b"").unwrap();
    }
    client.request(&Request::SetAcl(SetAclRequest { path: "/", acl: AclList::READ_ONLY, version: -1 })).unwrap();
    let mut engine = Engine::start(&[server.address]);
    engine.sql("CREATE TABLE m (k UInt64, v String) ENGINE = KeeperMap('/m') PRIMARY KEY k");
    for thousand in 0..8 {
        engine.sql(&format!("INSERT INTO m SELECT {thousand} * 1000 + number, repeat('x', 10000) FROM numbers(1000)"));
    }
    assert_eq!(engine.sql("SELECT sum(length(v)) FROM m SETTINGS max_threads = 1"), "80000000");
}

/// Member 1 runs Apache's server, and is first the leader's follower and then the leader. Member 4 observes through a
/// follower.
#[test]
fn the_flags_follow_the_leader_of_a_mixed_ensemble() {
    let mut ensemble =
        Ensemble::started_in_order(&[&ZOOKEEPER, &CORRAL, &CORRAL, &CORRAL], 1, "observerMasterPort=2191");
    assert_eq!(KeeperClient::connect(ensemble.address(1)).flags(), b"");
    let elections = |ensemble: &Ensemble| ensemble.log_text(1).matches("LEADER ELECTION TOOK").count();
    let elections_before = elections(&ensemble);
    assert!(elections_before > 0);
    for id in [2, 3] {
        check_writes(ensemble.address(id), &format!("/{id}"));
    }

    // The deletions of this subtree nearly fill the largest transaction.
    let mut client = connect(&[ensemble.address(3)]);
    create(&mut client, "/large", b"").unwrap();
    let paths: Vec<String> = (0..1000).map(|number| format!("/large/{number:01029}")).collect();
    create_many(&mut client, &paths, 0);
    assert_eq!(KeeperClient::connect(ensemble.address(2)).single(remove("/large", u32::MAX)), "ok");
    let tree = dump(ensemble.address(3));
    assert!(tree.keys().eq(["/", "/2", "/2/c", "/3", "/3/c"]));
    assert_eq!(dump(ensemble.address(1)), tree);
    assert_eq!(elections(&ensemble), elections_before, "Apache's follower has accepted every transaction");
    assert!(!ensemble.log_text(1).contains("Digests are not matching"));
    ensemble.check_digests();

    // Apache's server replays these transactions from its own log, and wins the election because member 2 lacks the
    // last ones.
    ensemble.kill(2);
    create(&mut client, "/last", b"").unwrap();
    ensemble.kill_members([1, 3, 4]);
    for (id, kind) in [(1, &ZOOKEEPER), (2, &CORRAL), (4, &CORRAL)] {
        ensemble.start(id, kind);
    }
    ensemble.await_all();
    assert_eq!(ensemble.leader(), 1);
    for id in [2, 4] {
        check_only_reads(ensemble.address(id));
    }
    assert!(dump(ensemble.address(1)).keys().eq(["/", "/2", "/2/c", "/3", "/3/c", "/last"]));
}
