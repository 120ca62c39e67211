//! The time during which two clients hold one lock when the holder's member is cut off or frozen, on Corral and on
//! ZooKeeper. The test prints a table, which `docs/internals/performance.md` summarizes. It needs root.
//!
//! The clients are in `LockRivals.java`. They use Curator's `LeaderLatch`, which gives up its lock as soon as its
//! connection is suspended. Each knows only one member, because a holder that could move would keep its lock.

use corral_net::client::Session;
use corral_proto::Jute;
use corral_testkit::ensemble::{CORRAL, Ensemble, Implementation, ZOOKEEPER};
use corral_testkit::raw::RawClient;
use corral_testkit::zookeeper::{Release, java};
use corral_testkit::{Process, WAIT_MAX, installed};
use parking_lot::Mutex;
use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;
use std::thread;

const FOLLOWER: usize = 1;
/// The follower that the rival is connected to. It is always part of the quorum.
const HEALTHY: usize = 2;
const LEADER: usize = 3;
/// This member exists only if the holder is connected to it.
const OBSERVER: usize = 4;

struct Case {
    /// The member that the holder is connected to.
    home: usize,
    description: &'static str,
    fault: fn(&Ensemble),
}

const CASES: [Case; 9] = [
    Case {
        home: FOLLOWER,
        description: "Its link to the leader is cut",
        fault: |ensemble| ensemble.network().partition(&[FOLLOWER], &[LEADER]),
    },
    Case {
        home: FOLLOWER,
        description: "Its packets to the leader are dropped",
        fault: |ensemble| ensemble.network().drop_packets(&[FOLLOWER], &[LEADER]),
    },
    Case {
        home: FOLLOWER,
        description: "The leader's packets to it are dropped",
        fault: |ensemble| ensemble.network().drop_packets(&[LEADER], &[FOLLOWER]),
    },
    Case { home: FOLLOWER, description: "It is frozen", fault: |ensemble| ensemble.pause(FOLLOWER) },
    Case { home: LEADER, description: "It is cut off", fault: isolate_leader },
    Case {
        home: LEADER,
        description: "It is cut off, and the followers notice at once",
        fault: isolate_leader_and_reset_links,
    },
    Case { home: LEADER, description: "It is frozen", fault: |ensemble| ensemble.pause(LEADER) },
    Case { home: OBSERVER, description: "It is cut off with the leader", fault: isolate_leader },
    Case {
        home: OBSERVER,
        description: "It is cut off with the leader, and the followers notice at once",
        fault: isolate_leader_and_reset_links,
    },
];

impl Case {
    fn role(&self) -> &'static str {
        match self.home {
            LEADER => "leader",
            OBSERVER => "observer",
            _ => "follower",
        }
    }
}

/// The seconds from the fault until each event.
#[derive(Clone, Copy, Debug)]
struct Outcome {
    holder_stopped: f64,
    rival_acquired: f64,
}

impl Outcome {
    fn overlap(self) -> f64 {
        (self.holder_stopped - self.rival_acquired).max(0.0)
    }

    fn cells(self) -> String {
        format!("{:.1} s | {:.1} s | {:.1} s", self.overlap(), self.holder_stopped, self.rival_acquired)
    }
}

/// An observer stays on the leader's side. Otherwise it would join the new leader, and its client would keep the lock.
fn isolate_leader(ensemble: &Ensemble) {
    ensemble.network().partition(&Vec::from_iter(LEADER..=ensemble.count()), &[FOLLOWER, HEALTHY]);
}

/// The followers elect a new leader at once, while the old leader and its observer do not notice the resets.
fn isolate_leader_and_reset_links(ensemble: &Ensemble) {
    isolate_leader(ensemble);

    for follower in [FOLLOWER, HEALTHY] {
        // A reset answers a packet, and a follower that hears nothing may send none. It does forward a new session.
        let mut client = RawClient::connect(ensemble.address(follower)).expect("the follower listens");
        client.send([Session::new(WAIT_MAX).connect_request().to_vec()]).expect("the follower still serves");
        ensemble.network().reset_connection(follower, ensemble.port(LEADER, 2888));
    }
}

/// Runs one case on a new ensemble. It panics unless the holder stops and the rival gets the lock.
fn run(case: &Case, implementation: &Implementation) -> Outcome {
    // The cases wait side by side, but start in turn: dozens of JVMs that start at once would distort the times.
    static STARTING: Mutex<()> = Mutex::new(());
    let turn = STARTING.lock();

    let observers = usize::from(case.home == OBSERVER);
    let mut ensemble = Ensemble::with_cuttable_network_and_observers(3 + observers, observers);
    ensemble.set("tickTime=2000\ninitLimit=10\nsyncLimit=5");
    ensemble.start_each(&vec![implementation; ensemble.count()]);

    let mut command = java(&format!("{}:{}", installed("classes").display(), Release::V3_9.class_path()));
    command.args(["-Dorg.apache.logging.log4j.level=OFF", "LockRivals"]);
    command.args([case.home, HEALTHY].map(|id| ensemble.address(id).to_string()));
    let mut clients = Process::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()));
    let mut lines = BufReader::new(clients.stdout.take().expect("piped")).lines();
    let mut next_line = || lines.next().expect("the clients succeed; see their error").expect("the line is UTF-8");

    assert_eq!(next_line(), "ready");
    assert_eq!((ensemble.leader(), ensemble.await_serving(case.home).as_str()), (LEADER, case.role()));
    writeln!(clients.stdin.as_mut().expect("piped")).expect("the clients run");
    (case.fault)(&ensemble);
    drop(turn);

    let line = next_line();
    let (stopped, acquired) = line.split_once(' ').expect("two numbers");
    let seconds = |millis: &str| millis.parse::<f64>().expect("a number") / 1000.0;
    let outcome = Outcome { holder_stopped: seconds(stopped), rival_acquired: seconds(acquired) };
    assert!(outcome.holder_stopped > 0.0 && outcome.rival_acquired > 0.0, "the lock was lost before the fault: {line}");

    if *implementation == Implementation::Corral && outcome.overlap() > 0.0 {
        eprintln!("{}: {}: {outcome:?}\n{}", case.role(), case.description, ensemble.all_log_text());
    }
    outcome
}

/// Runs all [`CASES`].
fn measure(implementation: &Implementation) -> [Outcome; CASES.len()] {
    thread::scope(|scope| {
        let threads = CASES.each_ref().map(|case| {
            let name = format!("{implementation:?}, {}: {}", case.role(), case.description);
            thread::Builder::new().name(name).spawn_scoped(scope, || run(case, implementation)).expect("a thread")
        });
        threads.map(|thread| thread.join().expect("the case has a result"))
    })
}

#[test]
#[ignore = "takes two minutes; part of `.ci/full interop`"]
fn the_holder_stops_before_its_rival_gets_the_lock() {
    let corral = measure(&CORRAL);
    let zookeeper = measure(&ZOOKEEPER);

    println!(
        "\n| Holder's member | Fault | Corral: overlap | Corral: holder stops | Corral: rival acquires \
         | ZooKeeper: overlap | ZooKeeper: holder stops | ZooKeeper: rival acquires |"
    );
    println!("|---|---|---:|---:|---:|---:|---:|---:|");
    for ((case, corral), zookeeper) in CASES.iter().zip(corral).zip(zookeeper) {
        println!("| {} | {} | {} | {} |", case.role(), case.description, corral.cells(), zookeeper.cells());
    }

    for (case, outcome) in CASES.iter().zip(corral) {
        assert!(outcome.overlap() <= 0.0, "two holders: {}: {}: {outcome:?}", case.role(), case.description);
    }
    assert!(zookeeper.iter().any(|outcome| outcome.overlap() > 0.0), "the test cannot detect two holders");
}
