//! A benchmark: the longest pause that a client sees while a member of an ensemble of three is replaced, under 1,000
//! writes per second. Corral and Apache ZooKeeper take turns. It fails if an acknowledged write or a session is lost.
//!
//! Run it with `--profile release-test` and `--ignored --nocapture`. Each round starts a new ensemble of each kind, and
//! replaces first a follower and then the leader. A replacement starts the new server, waits until it follows, swaps
//! the two with one `reconfig`, waits until every client writes again, and kills the old server. A pause is the time
//! from sending a write until the client's next acknowledgement. Clients are connected to all members, and reconnect at
//! once.

use corral_proto::request::ReconfigRequest;
use corral_testkit::ensemble::{Ensemble, Implementation, ZOOKEEPER, rounds};
use corral_testkit::load::Load;
use corral_testkit::membership::{PARTICIPANT, add, reconfig};
use corral_testkit::{connect, eventually_within, timed};
use std::time::Duration;

const CLIENTS: usize = 20;
/// The writes of one client in a second.
const RATE: u64 = 50;
const WARM_UP_SECONDS: u64 = 10;
/// A JVM that starts beside three busy ones takes long on a small machine.
const JOIN_TIMEOUT: Duration = Duration::from_secs(120);
/// The values of `zoo_sample.cfg` and the defaults, instead of those that make tests fast.
pub(crate) const SETTINGS: &str = "tickTime=2000\ninitLimit=10\nsyncLimit=5\nsnapCount=100000\npreAllocSize=65536";
/// The compiler, the collector and the heap that `zkServer.sh` gives a server, instead of those that make it start
/// fast.
pub(crate) const JVM_OPTIONS: &str = "-XX:TieredStopAtLevel=4 -XX:-UseSerialGC -XX:+UseG1GC -Xmx1000m";
const PHASES: [&str; 3] = ["no change", "a follower is replaced", "the leader is replaced"];

#[test]
#[ignore = "a benchmark"]
fn longest_pause() {
    let rounds = rounds(9);
    let kinds = [("Corral", &Implementation::Corral), ("ZooKeeper", &ZOOKEEPER)];
    let mut results = [Vec::new(), Vec::new()];
    for round in 0..rounds {
        for index in [round % 2, 1 - round % 2] {
            let (pauses, rate) = measure(kinds[index].1);
            println!("round {round}, {}: {rate:.0} writes/s, longest pauses {pauses:.1?}", kinds[index].0);
            results[index].push(pauses);
        }
    }
    println!(
        "\nThe longest pause in ms: the median of {rounds} rounds, and their range\n\n| | Corral | ZooKeeper |\n|---|---|---|"
    );
    for (phase, name) in PHASES.iter().enumerate() {
        let [ours, theirs] = results.each_ref().map(|all| summary(all.iter().map(|pauses| pauses[phase]).collect()));
        println!("| {name} | {ours} | {theirs} |");
    }
}

/// The median and the range, in ms.
pub(crate) fn summary(mut pauses: Vec<Duration>) -> String {
    pauses.sort();
    let last = pauses.len() - 1;
    let ms = |pause: Duration| pause.as_secs_f64() * 1000.0;
    let median = (pauses[last / 2] + pauses[last.div_ceil(2)]) / 2;
    format!("{:.0} ({:.0} to {:.0})", ms(median), ms(pauses[0]), ms(pauses[last]))
}

/// Returns the longest pause in each of the [`PHASES`], and the writes per second in the first one.
fn measure(kind: &Implementation) -> ([Duration; 3], f64) {
    let mut ensemble = Ensemble::reconfigurable(5);
    ensemble.set(SETTINGS);
    ensemble.set_variable("_JAVA_OPTIONS", JVM_OPTIONS.into());
    ensemble.grow(&[kind; 3], 3);
    let members: Vec<usize> = (1..=3).cycle().take(CLIENTS).collect();
    let load = Load::with_interval(&ensemble, &members, Duration::from_secs(1) / RATE as u32);
    for _ in 0..WARM_UP_SECONDS {
        load.await_more(RATE);
    }
    load.take_longest_pause();

    let before = load.acknowledged();
    let took = timed(|| load.await_more(2 * RATE));
    let rate = (load.acknowledged() - before) as f64 / took.as_secs_f64();
    let steady = load.take_longest_pause();
    let [follower, leader] = [(3, 4), (1, 5)].map(|(old, new)| {
        assert_eq!(ensemble.leader(), 1);
        replace(&mut ensemble, &load, kind, old, new)
    });
    load.finish(&ensemble);
    ([steady, follower, leader], rate)
}

/// Returns the longest pause from the request on. The start of a JVM on the same machine would disturb the clients,
/// too.
fn replace(ensemble: &mut Ensemble, load: &Load, kind: &Implementation, old: usize, new: usize) -> Duration {
    ensemble.spawn_joiners(2, &[(new, kind)]);
    eventually_within(JOIN_TIMEOUT, "the new server follows", || ensemble.mode(new).filter(|mode| mode == "follower"));

    let mut operator = connect(&[ensemble.address(2)]);
    load.await_more(2 * RATE);
    load.take_longest_pause();

    let joining = ensemble.line(new, PARTICIPANT);
    let leaving = old.to_string();
    // Apache's follower may drop the client before it replies. The configuration below shows whether the request
    // succeeded.
    if let Err(error) = reconfig(&mut operator, ReconfigRequest { leaving: Some(&leaving), ..add(&joining) }) {
        assert_eq!(error.code(), None, "{error}");
    }
    load.await_more(RATE);
    ensemble.kill(old);
    load.await_more(RATE);
    let pause = load.take_longest_pause();

    let members = ensemble.configuration(new).text;
    assert!(members.contains(&joining), "{members}");
    assert!(!members.contains(&format!("server.{old}=")), "{members}");
    pause
}
