//! Real clients that write to one member while the leader changes, on Corral and on ZooKeeper. The test prints a
//! table of their disconnections. It needs root.
//!
//! Each client library runs in a process of its own. For each line on its standard input, it writes to its node, and
//! answers with two numbers: the node's new version, or -1 if the write failed, and its disconnections so far.

#![expect(clippy::disallowed_methods, reason = "each client has a thread that paces its writes")]

use crate::clickhouse::Engine;
use corral_net::client::four_letter_word;
use corral_testkit::ensemble::{CORRAL, Ensemble, Implementation, ZOOKEEPER, rounds};
use corral_testkit::suites::{python, script};
use corral_testkit::zookeeper::{Release, java};
use corral_testkit::{Process, StopGuard, WAIT_MAX, eventually, eventually_within, installed, signal, wait_until};
use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

/// The member that all clients are connected to.
const HOME: usize = 1;
const CLIENTS: [&str; 5] = ["Curator's `LeaderLatch`", "Java", "C", "kazoo", "ClickHouse"];
const WRITE_INTERVAL: Duration = Duration::from_millis(2);
/// A client may wait for its session's timeout before it connects again.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    Kill,
    Stop,
    Move,
    /// The leader's host stops answering, and resets no connection.
    Silence,
}

/// Writes once. Returns the new version if that has succeeded, and the disconnections so far.
type Client = Box<dyn FnMut() -> (Option<u64>, u64) + Send>;

#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    acknowledged: u64,
    /// Writes that failed, or whose version did not follow the previous one.
    faulty: u64,
    /// For the latch, this is how often it lost its leadership.
    disconnections: u64,
}

fn line_client(command: &mut Command) -> Client {
    let mut child = Process::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()));
    let mut answers = BufReader::new(child.stdout.take().expect("piped")).lines();

    Box::new(move || {
        writeln!(child.stdin.as_mut().expect("piped")).expect("the client runs");
        let answer = answers.next().expect("the client runs").expect("the answer is UTF-8");
        let (version, disconnections) = answer.split_once(' ').expect("two numbers");
        (version.parse().ok(), disconnections.parse().unwrap_or_else(|_| panic!("the client answered {answer:?}")))
    })
}

/// ClickHouse opens a new session after each disconnection. A serial id is the version of a node.
fn clickhouse(server: SocketAddr) -> Client {
    let mut engine = Engine::start(&[server]);

    Box::new(move || {
        let id = engine.try_sql("SELECT generateSerialID('ids')").ok();
        (id.map(|id| id.parse().expect("a number")), engine.event("ZooKeeperInit").saturating_sub(1))
    })
}

/// Starts the [`CLIENTS`].
fn start_clients(server: SocketAddr) -> [Client; 5] {
    let address = server.to_string();
    let class_path = format!("{}:{}", installed("classes").display(), Release::V3_9.class_path());
    let java_client = |mode| {
        let quiet = "-Dorg.apache.logging.log4j.level=OFF";
        line_client(java(&class_path).args([quiet, "FailoverClient", &address, mode]))
    };

    [
        java_client("latch"),
        java_client("plain"),
        line_client(Command::new(installed("bin/failover_client")).arg(&address)),
        line_client(python().arg(script("failover_client.py")).arg(&address)),
        clickhouse(server),
    ]
}

fn keep_writing(mut client: Client, tally: &Mutex<Tally>, stop: &AtomicBool) {
    let mut previous = None;
    while !stop.load(Ordering::Relaxed) {
        let (version, disconnections) = client();
        let is_next = version.is_some_and(|version| previous.is_none_or(|previous| version == previous + 1));
        previous = version.or(previous);

        let mut tally = tally.lock().unwrap();
        tally.acknowledged += u64::from(version.is_some());
        tally.faulty += u64::from(!is_next);
        tally.disconnections = disconnections;
        drop(tally);

        thread::sleep(WRITE_INTERVAL);
    }
}

/// Waits until each client has completed a write that it began after this call. Returns the tallies at that time.
fn await_writes(tallies: &[Mutex<Tally>; 5]) -> [Tally; 5] {
    let read = || tallies.each_ref().map(|tally| *tally.lock().unwrap());
    for (index, before) in read().into_iter().enumerate() {
        eventually_within(RECONNECT_TIMEOUT, &format!("{} writes", CLIENTS[index]), || {
            (read()[index].acknowledged >= before.acknowledged + 2).then_some(())
        });
    }
    read()
}

/// Replaces the leader, and waits until all members serve again.
fn change_leader(ensemble: &mut Ensemble, implementation: &Implementation, change: Change) {
    let old = ensemble.leader();
    match change {
        Change::Kill => ensemble.kill(old),
        Change::Stop => {
            signal(ensemble.pid(old), libc::SIGTERM);
            eventually("the leader exits", || ensemble.try_wait(old));
        }
        Change::Silence => {
            ensemble.network().partition(&[old], &[1, 2, 3]);
            ensemble.kill(old);
            ensemble.leader();
            ensemble.network().heal();
        }
        Change::Move => {
            // The members take turns, so the clients' member also gains and loses the leadership.
            let new = old % ensemble.count() + 1;
            let answer = four_letter_word(ensemble.address(new), "rqld", WAIT_MAX).expect("the member answers");
            wait_until(&format!("member {new} leads after {answer:?}"), || ensemble.leader() == new);
        }
    }

    if change != Change::Move {
        ensemble.leader();
        ensemble.start(old, implementation);
    }
    ensemble.await_all();
}

/// The counters of the connections that the clients' member has closed during a hold.
fn closed_metrics(ensemble: &Ensemble) -> String {
    let metrics = four_letter_word(ensemble.address(HOME), "mntr", WAIT_MAX).expect("the member answers");
    metrics.lines().filter(|line| line.contains("failover_")).collect::<Vec<_>>().join("\n")
}

/// Returns the disconnections of each client in so many `rounds` of each kind of change. On Corral, it also checks that
/// there are none.
fn measure(implementation: &Implementation, changes: &[Change], rounds: usize) -> Vec<[u64; 5]> {
    let is_corral = *implementation == Implementation::Corral;
    let mut ensemble = Ensemble::with_cuttable_network(3);
    // A transfer gives up after a quarter of a tick, so this uses the default tick.
    ensemble.set("tickTime=2000\nsyncLimit=5\n4lw.commands.whitelist=srvr,mntr,rqld");
    ensemble.start_each(&[implementation; 3]);

    let tallies: [Mutex<Tally>; 5] = Default::default();
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        let _guard = StopGuard(&stop);
        for (client, tally) in start_clients(ensemble.address(HOME)).into_iter().zip(&tallies) {
            scope.spawn(|| keep_writing(client, tally, &stop));
        }

        let mut columns = vec![[0; 5]; changes.len()];
        for (&change, column) in changes.iter().zip(&mut columns) {
            for round in 0..rounds {
                // The clients' member must survive. ZooKeeper gives up its leadership only by a restart.
                while change != Change::Move && ensemble.leader() == HOME {
                    change_leader(&mut ensemble, implementation, if is_corral { Change::Move } else { Change::Kill });
                }

                let before = await_writes(&tallies);
                change_leader(&mut ensemble, implementation, change);
                let after = await_writes(&tallies);

                for (index, tally) in after.iter().enumerate() {
                    column[index] += tally.disconnections - before[index].disconnections;
                    if is_corral && (tally.disconnections, tally.faulty) != (0, 0) {
                        panic!("{} after {change:?} {round}: {tally:?}\n{}", CLIENTS[index], closed_metrics(&ensemble));
                    }
                }
            }
        }
        columns
    })
}

/// The same for silent hosts. Each gets a new ensemble, because early elections that recur take longer by design.
fn measure_silences(implementation: &Implementation) -> [u64; 5] {
    let mut total = [0; 5];
    for _ in 0..rounds(3) {
        let column = measure(implementation, &[Change::Silence], 1)[0];
        total = std::array::from_fn(|client| total[client] + column[client]);
    }
    total
}

#[test]
#[ignore = "takes several minutes; part of `.ci/full interop`"]
fn clients_stay_connected_where_zookeeper_disconnects_them() {
    let mut corral = measure(&CORRAL, &[Change::Kill, Change::Stop, Change::Move], rounds(10));
    corral.push(measure_silences(&CORRAL));
    let mut zookeeper = measure(&ZOOKEEPER, &[Change::Kill, Change::Stop], rounds(10));
    zookeeper.push(measure_silences(&ZOOKEEPER));

    println!(
        "\n| Client | Corral: killed | Corral: stopped | Corral: moved | Corral: silent | ZooKeeper: killed | \
         ZooKeeper: stopped | ZooKeeper: silent |"
    );
    println!("|---|---:|---:|---:|---:|---:|---:|---:|");
    for (index, name) in CLIENTS.iter().enumerate() {
        let cells: Vec<_> = corral.iter().chain(&zookeeper).map(|column| column[index].to_string()).collect();
        println!("| {name} | {} |", cells.join(" | "));
    }

    assert!(zookeeper.iter().flatten().all(|&count| count > 0), "a client cannot detect a disconnection");
}
