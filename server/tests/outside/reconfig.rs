//! Dynamic reconfiguration, local sessions, observer masters and several addresses in ensembles of Corral's and Apache's servers,
//! with either kind leading. A JVM takes long to start, so each test takes one ensemble through many steps.
//!
//! There is also a configuration directory that is read-only, which needs a mount.

use crate::common::ensemble::{Ensemble, Implementation, TICK, connect, other_zookeeper, rounds};
use crate::common::eventually;
use crate::common::load::Load;
use crate::common::local_sessions::{WITH_UPGRADE, check_with_upgrade, check_without_upgrade};
use crate::common::membership::{NO_CHANGE, OBSERVER, PARTICIPANT, add, bulk, reconfig, remove};
use crate::common::sockets::has_connection;
use crate::common::trials::{Test, is_full, test};
use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

const CORRAL: Implementation = Implementation::Corral;

/// A test that needs Apache's server 3.9.
pub(crate) fn with_apache(name: &str, run: fn(&Implementation)) -> Test {
    let apache = other_zookeeper();
    let missing = apache.is_none().then(|| "needs CORRAL_TEST_ZOOKEEPER_JARS".to_owned());
    test(name, missing, move || run(&apache.expect("the test is not ignored")))
}

/// The tests of this module. `refused` says why this program has no mounts of its own.
pub(crate) fn tests(refused: Option<&String>) -> Vec<Test> {
    let mut tests = vec![
        with_apache("each_kind_reconfigures_the_other_and_hands_over_to_it", each_reconfigures_the_other),
        with_apache("local_sessions_and_a_corral_observer_master", |apache| relayed([&CORRAL, apache, apache])),
        with_apache("local_sessions_and_an_apache_observer_master", |apache| relayed([apache, &CORRAL, &CORRAL])),
        with_apache("both_kinds_have_several_addresses", several_addresses),
        test("a_read_only_configuration_directory_is_left_alone", refused.cloned(), read_only_directory),
    ];
    if is_full() {
        tests.push(with_apache("local_sessions_without_upgrading", not_upgraded));
    }
    tests
}

/// Members 1 and 3 are Apache's, and 2 and 4 are ours. `CORRAL_ENSEMBLE_ROUNDS` sets how often each kind leads.
fn each_reconfigures_the_other(apache: &Implementation) {
    let mut ensemble = Ensemble::reconfigurable(4);
    ensemble.grow(&[apache, &CORRAL, apache, &CORRAL], 4);
    let load = Load::start(&ensemble, &[1, 2, 3, 4]);
    for _ in 0..rounds(1) {
        for (leading, others) in [([1, 3], [2, 4]), ([2, 4], [1, 3])] {
            assert!(leading.contains(&ensemble.leader()));
            change_a_member(&ensemble, &load, others);

            // Only members of the other kind stay, so one of them is the designated leader.
            let elections = || [1, 3].map(|id| ensemble.log_text(id).matches("New election").count());
            let before = elections();
            let handed_over = ensemble.reconfigure(ensemble.leader(), bulk(&ensemble.participants(&others)));
            leading.into_iter().for_each(|id| ensemble.await_mode(id, "follower"));
            assert!(others.contains(&ensemble.leader()));
            assert_eq!(elections(), before, "a handover needs no election");
            (1..=4).for_each(|id| ensemble.await_files(id, &handed_over));
            load.await_more(3);
            ensemble.reconfigure(leading[0], add(&ensemble.participants(&leading)));
        }
    }
    change_hands(&mut ensemble, apache);
    load.finish(&ensemble);
}

/// Changes the role, the ports and the membership of member `id`. The requests go through member `at`.
fn change_a_member(ensemble: &Ensemble, load: &Load, [id, at]: [usize; 2]) {
    let (name, observer, participant) = (id.to_string(), ensemble.line(id, OBSERVER), ensemble.line(id, PARTICIPANT));
    let moved = ensemble.line_with_ports(id, PARTICIPANT, [2889, 3889, 2181]);
    for (request, mode) in [
        (add(&observer), "observer"),
        (add(&participant), "follower"),
        (add(&moved), "follower"),
        (remove(&name), "follower"),
        (add(&observer), "observer"),
        (remove(&name), "follower"),
        (add(&participant), "follower"),
    ] {
        let configuration = ensemble.reconfigure(at, request);
        ensemble.await_mode(id, mode);
        ensemble.await_files(id, &configuration);
        load.await_more(2);
    }
}

/// Each kind starts with the configuration files that the other has written, and rewrites them. The data come from the leader.
fn change_hands(ensemble: &mut Ensemble, apache: &Implementation) {
    let apaches_follower = if ensemble.leader() == 1 { 3 } else { 1 };
    for (id, kind) in [(apaches_follower, &CORRAL), (2, apache)] {
        let before = ensemble.configuration(id);
        ensemble.await_files(id, &before);
        ensemble.kill(id);
        fs::remove_dir_all(ensemble.dir(id)).unwrap();
        fs::create_dir(ensemble.dir(id)).unwrap();
        fs::write(ensemble.dir(id).join("myid"), id.to_string()).unwrap();
        ensemble.start(id, kind);
        ensemble.await_mode(id, "follower");
        ensemble.assert_configuration(&before);
        ensemble.await_files(id, &ensemble.reconfigure(id, NO_CHANGE));
    }
}

/// Member 2 leads, member 1 follows it, and member 3 observes through member 1. So each link is between the two kinds.
fn relayed(kinds: [&Implementation; 3]) {
    let mut ensemble = Ensemble::new(3, 1);
    ensemble.set(&format!("{WITH_UPGRADE}\nobserverMasterPort=2191\nreconfigEnabled=true\nskipACL=yes\nsyncLimit=40"));
    for id in 1..=3 {
        if id == 3 && *kinds[2] == CORRAL {
            ensemble.await_all();
        }
        ensemble.start(id, kinds[id - 1]);
    }
    [(1, "follower"), (2, "leader"), (3, "observer")].into_iter().for_each(|(id, mode)| ensemble.await_mode(id, mode));
    assert!(has_connection(ensemble.port(1, 2191)), "the observer is connected to the follower");
    for (at, other) in [(1, 2), (2, 1), (3, 1)] {
        check_with_upgrade(&ensemble, at, other);
    }
    let load = Load::start(&ensemble, &[1, 2, 3]);
    let configuration = ensemble.reconfigure(3, NO_CHANGE);
    (1..=3).for_each(|id| ensemble.await_files(id, &configuration));
    // Our member starts again, so the observer synchronizes with its master during writes.
    let ours = if *kinds[0] == CORRAL { 1 } else { 3 };
    ensemble.restart(ours, &CORRAL);
    ensemble.await_all();
    load.await_more(10);
    load.finish(&ensemble);
}

fn not_upgraded(apache: &Implementation) {
    for kinds in [[&CORRAL, apache], [apache, &CORRAL]] {
        let mut ensemble = Ensemble::new(2, 0);
        ensemble.set("localSessionsEnabled=true");
        ensemble.start_each(&kinds);
        [(1, 2), (2, 1)].into_iter().for_each(|(at, other)| check_without_upgrade(&ensemble, at, other));
    }
}

fn several_addresses(apache: &Implementation) {
    let mut ensemble = Ensemble::reconfigurable(2);
    // The second address of a member has the last digit of the first one twice. Servers print them sorted.
    let line = |id: usize, is_sorted: bool| {
        let host = ensemble.address(id).ip();
        let mut addresses = [format!("{host}:2888:3888"), format!("{host}{id}:2889:3889")];
        addresses.rotate_left(usize::from(!is_sorted));
        format!("server.{id}={}:{PARTICIPANT};{host}:2181", addresses.join("|"))
    };
    let [lines, typed] = [true, false].map(|is_sorted| [1, 2].map(|id| line(id, is_sorted)));
    ensemble.set(&format!("multiAddress.enabled=true\n{}", typed.join("\n")));
    // Apache's server checks the lines against the system property.
    ensemble.set_variable("JAVA_TOOL_OPTIONS", "-Dzookeeper.multiAddress.enabled=true".into());
    ensemble.start_each(&[&CORRAL, apache]);
    let load = Load::start(&ensemble, &[1, 2]);
    assert_eq!(ensemble.reconfigure(1, NO_CHANGE).members(), lines.join("\n"));
    ensemble.reconfigure(2, remove("2"));
    ensemble.await_mode(1, "leader");
    ensemble.await_mode(2, "follower");
    let both = ensemble.reconfigure(2, add(&typed[1]));
    assert_eq!(both.members(), lines.join("\n"));
    [1, 2].into_iter().for_each(|id| ensemble.await_files(id, &both));
    load.finish(&ensemble);
}

/// A directory that is mounted read-only over itself, as a config map is in Kubernetes.
struct ReadOnly<'a>(&'a Path);

impl ReadOnly<'_> {
    fn mount(dir: &Path) -> ReadOnly<'_> {
        let status = Command::new("mount").args(["--bind", "-o", "ro"]).args([dir, dir]).status();
        assert!(status.expect("mount is installed").success());
        ReadOnly(dir)
    }
}

impl Drop for ReadOnly<'_> {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(self.0).status();
    }
}

fn read_only_directory() {
    let mut ensemble = Ensemble::reconfigurable(2);
    ensemble.set_for_member(1, &ensemble.line(1, PARTICIPANT));
    let (dir, original) = (ensemble.config(1).with_file_name(""), ensemble.config_text(1));
    let _mounted = ReadOnly::mount(&dir);
    ensemble.start(1, &CORRAL);
    ensemble.start_joiners(1, &[(2, &CORRAL)]);
    let two = reconfig(&mut connect(&[ensemble.address(1)]), add(&ensemble.line(2, PARTICIPANT))).unwrap();
    let dynamic = ensemble.dir(1).join("membership/zoo.cfg.dynamic");
    eventually("the members are in the data directory", || {
        fs::read_to_string(&dynamic).ok().filter(|text| text.trim_end() == two.text)
    });
    assert_eq!(ensemble.config_text(1), original);

    // The file still says that member 1 is alone, and the server knows better.
    [1, 2].into_iter().for_each(|id| ensemble.kill(id));
    ensemble.start(1, &CORRAL);
    eventually("the member has started", || TcpStream::connect(ensemble.port(1, 3888)).ok());
    ensemble.assert_nobody_serves_for(TICK * 3);
    ensemble.start(2, &CORRAL);
    ensemble.assert_configuration(&two);
}
