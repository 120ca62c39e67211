//! Dynamic reconfiguration, local sessions, observer masters and several addresses in ensembles of Corral's and
//! Apache's servers, with either kind leading. A JVM takes long to start, so each test takes one ensemble through many
//! steps.

use corral_testkit::ensemble::{CORRAL, Ensemble, Implementation, PUBLIC_PASSWORDS, ZOOKEEPER, rounds};
use corral_testkit::load::Load;
use corral_testkit::local_sessions::{WITH_UPGRADE, check_with_upgrade, check_without_upgrade};
use corral_testkit::membership::{NO_CHANGE, OBSERVER, PARTICIPANT, add, bulk, remove};
use corral_testkit::sockets::has_connection;
use std::fs;

/// Members 1 and 3 are Apache's, and 2 and 4 are ours. `CORRAL_ENSEMBLE_ROUNDS` sets how often each kind leads.
#[test]
fn each_kind_reconfigures_the_other_and_hands_over_to_it() {
    let mut ensemble = Ensemble::reconfigurable(4);
    ensemble.set(PUBLIC_PASSWORDS);
    ensemble.grow(&[&ZOOKEEPER, &CORRAL, &ZOOKEEPER, &CORRAL], 4);
    let load = Load::start(&ensemble, &[1, 2, 3, 4]);
    for _ in 0..rounds(1) {
        for (leading, others) in [([1, 3], [2, 4]), ([2, 4], [1, 3])] {
            assert!(leading.contains(&ensemble.leader()));
            change_a_member(&ensemble, &load, others);

            // Only members of the other kind stay, so one of them is the designated leader.
            let elections = || [1, 3].map(|id| ensemble.log_text(id).matches("New election").count());
            let refusals = || [2, 4].map(|id| ensemble.log_text(id).matches(" is ahead: ").count());
            let before = (elections(), refusals());
            let handed_over = ensemble.reconfigure(ensemble.leader(), bulk(&ensemble.participants(&others)));
            for id in leading {
                ensemble.await_mode(id, "follower");
            }
            assert!(others.contains(&ensemble.leader()));
            // ZooKeeper goes on proposing after the change, so another member may be ahead of its successor, which must
            // refuse that one.
            if leading == [2, 4] || refusals() == before.1 {
                assert_eq!(elections(), before.0, "a handover needs no election");
            }
            for id in 1..=4 {
                ensemble.await_files(id, &handed_over);
            }
            load.await_more(3);
            ensemble.reconfigure(leading[0], add(&ensemble.participants(&leading)));
        }
    }
    change_hands(&mut ensemble, &ZOOKEEPER);
    load.finish(&ensemble);
}

/// Changes the role, the ports and the membership of member `id`. The requests go through member `at`.
fn change_a_member(ensemble: &Ensemble, load: &Load, [id, at]: [usize; 2]) {
    let name = id.to_string();
    let observer = ensemble.line(id, OBSERVER);
    let participant = ensemble.line(id, PARTICIPANT);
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

/// Each kind starts with the configuration files that the other has written, and rewrites them. The data come from the
/// leader.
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

#[test]
fn local_sessions_and_a_corral_observer_master() {
    relayed([&CORRAL, &ZOOKEEPER, &ZOOKEEPER]);
}

#[test]
fn local_sessions_and_an_apache_observer_master() {
    relayed([&ZOOKEEPER, &CORRAL, &CORRAL]);
}

/// Member 2 leads, member 1 follows it, and member 3 observes through member 1. So each link is between the two kinds.
fn relayed(kinds: [&Implementation; 3]) {
    let mut ensemble = Ensemble::new(3, 1);
    ensemble.set(&format!("{WITH_UPGRADE}\nobserverMasterPort=2191\nreconfigEnabled=true\nskipACL=yes"));
    for id in 1..=3 {
        if id == 3 && *kinds[2] == CORRAL {
            ensemble.await_all();
        }
        ensemble.start(id, kinds[id - 1]);
    }
    for (id, mode) in [(1, "follower"), (2, "leader"), (3, "observer")] {
        ensemble.await_mode(id, mode);
    }
    assert!(has_connection(ensemble.port(1, 2191)), "the observer is connected to the follower");

    for (at, other) in [(1, 2), (2, 1), (3, 1)] {
        check_with_upgrade(&ensemble, at, other);
    }

    let load = Load::start(&ensemble, &[1, 2, 3]);
    let configuration = ensemble.reconfigure(3, NO_CHANGE);
    for id in 1..=3 {
        ensemble.await_files(id, &configuration);
    }

    // Our member starts again, so the observer synchronizes with its master during writes.
    let ours = if *kinds[0] == CORRAL { 1 } else { 3 };
    ensemble.restart(ours, &CORRAL);
    ensemble.await_all();
    load.await_more(10);
    load.finish(&ensemble);
}

#[test]
fn local_sessions_without_upgrading() {
    for kinds in [[&CORRAL, &ZOOKEEPER], [&ZOOKEEPER, &CORRAL]] {
        let ensemble = Ensemble::started_in_order(&kinds, 0, "localSessionsEnabled=true");
        for (at, other) in [(1, 2), (2, 1)] {
            check_without_upgrade(&ensemble, at, other);
        }
    }
}

#[test]
fn both_kinds_have_several_addresses() {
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
    ensemble.start_each(&[&CORRAL, &ZOOKEEPER]);
    let load = Load::start(&ensemble, &[1, 2]);
    assert_eq!(ensemble.reconfigure(1, NO_CHANGE).members(), lines.join("\n"));
    ensemble.reconfigure(2, remove("2"));
    ensemble.await_mode(1, "leader");
    ensemble.await_mode(2, "follower");
    let both = ensemble.reconfigure(2, add(&typed[1]));
    assert_eq!(both.members(), lines.join("\n"));
    for id in [1, 2] {
        ensemble.await_files(id, &both);
    }
    load.finish(&ensemble);
}
