//! Compares our server with the reference, Apache ZooKeeper. The same random scripts run against both, and the
//! clients must be told exactly the same. The scripts leave out the known differences, which are listed in
//! `docs/reference/compatibility.md`, except for these:
//!
//! | a client does | Apache | Corral |
//! |---|---|---|
//! | use its old connection to the leader after the session has moved | refuses it, which uses up a zxid | has closed it |
//! | getAllChildrenNumber of the empty path | one more than for `/` | the same as for `/` |
//! | connect from a link-local IPv6 address | identity with `%<interface>`, which no ACL matches | identity without it |
//! | send a large request when `largeRequestMaxBytes` is nearly used up | counts it at its end | counts it from its first bytes |
//!
//! `CORRAL_ORACLE_STEPS` sets the number of steps. A failure names the script and the step.

mod client;
mod counters;
mod release;
mod script;
mod transcript;
mod values;

use corral_testkit::ensemble::{CORRAL, Ensemble, Implementation};
use corral_testkit::zookeeper::Release;
use script::{Script, authentication};
use std::thread;
use transcript::Run;

/// Number of steps in a script.
const SCRIPT: u64 = 250;
/// The most scripts for one pair of ensembles. The trees grow with each script, and some requests go through all
/// nodes.
const SCRIPTS_MAX: usize = 400;
/// How often the lists of watches and ephemeral nodes are read until they must be equal.
const INVENTORIES_MAX: usize = 300;
/// Settings that make both servers fast, tolerant of a slow machine, and enable the same features in both.
const SETTINGS: &str = "forceSync=no\nsnapCount=100000000\nsyncLimit=120\nextendedTypesEnabled=true\n\
    enforceQuota=true\nznode.container.checkIntervalMs=2000000000\n";
const ENFORCED_AUTHENTICATION: &str = "enforce.auth.enabled=true\nenforce.auth.schemes=digest\n";
/// No client is on `core-0`, so every watch goes through the watch filter. Apache's servers ignore these keys.
const MANY_CORES: &str = "coreThreads=8\nreplica.ownCore=true\n";

/// What a test compares with an ensemble of Apache's servers only.
#[derive(Clone, Copy)]
struct Scenario {
    release: Release,
    /// Which members are ours.
    are_ours: &'static [bool],
    /// Divides the number of scripts.
    part: u64,
    /// Only clients with credentials are served.
    enforces_authentication: bool,
    has_many_cores: bool,
}

const ALONE: Scenario = Scenario {
    release: Release::V3_9,
    are_ours: &[true],
    part: 1,
    enforces_authentication: false,
    has_many_cores: false,
};

#[test]
fn alone() {
    compare(ALONE);
}

#[test]
fn alone_like_3_8() {
    compare(Scenario { release: Release::V3_8, part: 5, ..ALONE });
}

#[test]
fn with_enforced_authentication() {
    compare(Scenario { part: 10, enforces_authentication: true, ..ALONE });
}

#[test]
fn on_eight_cores() {
    compare(Scenario { part: 6, has_many_cores: true, ..ALONE });
}

#[test]
fn ensemble() {
    compare(Scenario { are_ours: &[true, true, true], part: 10, ..ALONE });
}

#[test]
fn under_apaches_leader() {
    compare(Scenario { are_ours: &[true, true, false], part: 20, ..ALONE });
}

#[test]
fn over_apaches_followers() {
    compare(Scenario { are_ours: &[false, false, true], part: 20, ..ALONE });
}

#[expect(clippy::disallowed_methods, reason = "the environment sets the number of steps")]
fn steps() -> u64 {
    std::env::var("CORRAL_ORACLE_STEPS").map_or(15_000, |text| text.parse().expect("a number"))
}

/// Runs the scripts against two ensembles: one of Apache's servers only, and that of the scene.
fn compare(scenario: Scenario) {
    let apache = &Implementation::Apache(scenario.release);
    let scripts: Vec<u64> = (0..steps() / SCRIPT / scenario.part).collect();
    for scripts in scripts.chunks(SCRIPTS_MAX) {
        let mut ensembles = start(apache, scenario);
        let credentials = scenario.enforces_authentication.then(|| authentication("digest", b"a:1"));
        let [theirs, ours] = ensembles.each_ref().map(Ensemble::addresses);
        let mut runs = [(theirs, vec![false; scenario.are_ours.len()]), (ours, scenario.are_ours.to_vec())]
            .map(|(members, are_ours)| Run::new(members, are_ours, credentials.clone(), scenario.release));
        if let [_, .., true] = scenario.are_ours {
            runs[0].log_resumptions();
        }

        for number in scripts {
            // Half-way, a server that is alone is killed. It must find everything in its log.
            if scenario.are_ours.len() == 1 && *number == scripts[scripts.len() / 2] {
                for (ensemble, kind) in ensembles.iter_mut().zip([apache, &CORRAL]) {
                    ensemble.kill(1);
                    ensemble.start_all(kind);
                }
                for run in &mut runs {
                    run.reconnect_all();
                }
            }
            compare_script(*number, &mut runs, scenario);
        }
        for ensemble in &ensembles {
            ensemble.check_digests();
        }
    }
}

/// Starts both ensembles. The last member leads.
fn start(apache: &Implementation, scenario: Scenario) -> [Ensemble; 2] {
    let count = scenario.are_ours.len();
    let ours = scenario.are_ours.iter().map(|is_ours| if *is_ours { &CORRAL } else { apache });
    [vec![apache; count], ours.collect()].map(|kinds| {
        let mut ensemble = Ensemble::new(count, 0);
        ensemble.set(SETTINGS);
        if scenario.has_many_cores {
            ensemble.set(MANY_CORES);
        }
        if count > 1 {
            ensemble.start_each(&kinds);
            return ensemble;
        }
        counters::prepare(&mut ensemble, kinds[0]);
        if scenario.enforces_authentication {
            ensemble.set(ENFORCED_AUTHENTICATION);
        }
        ensemble.start_all(kinds[0]);
        ensemble
    })
}

fn compare_script(number: u64, runs: &mut [Run; 2], scenario: Scenario) {
    let [mut theirs, mut ours] = thread::scope(|scope| {
        let threads = runs.each_mut().map(|run| {
            scope.spawn(move || {
                let mut script = Script::new(number, scenario.are_ours.len(), scenario.release);
                (0..SCRIPT).map(|_| run.step(&mut script)).collect::<Vec<String>>()
            })
        });
        threads.map(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    });

    // A member may hear a little later than the others that a session has moved, and lists its watches until then.
    let mut lists = runs.each_ref().map(Run::inventory);
    for _ in 0..INVENTORIES_MAX {
        if lists[0] == lists[1] {
            break;
        }
        lists = runs.each_ref().map(Run::inventory);
    }
    let [their_list, our_list] = lists;
    theirs.extend(their_list);
    ours.extend(our_list);

    let Some(at) = (0..theirs.len().max(ours.len())).find(|at| theirs.get(*at) != ours.get(*at)) else { return };
    let before = theirs[at.saturating_sub(12)..at].join("\n  ");
    let [theirs, ours] =
        [theirs, ours].map(|mut lines| if at < lines.len() { lines.swap_remove(at) } else { String::new() });
    panic!("script {number}, step {at}:\n  {before}\ntheirs {theirs}\nours   {ours}");
}
