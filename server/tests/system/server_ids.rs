//! Two hosts with one server id: a replaced host that boots again, and a clone. Host 4 is the second one.

use corral_testkit::ensemble::{CORRAL, Ensemble, TICK};
use corral_testkit::membership::{OBSERVER, PARTICIPANT, add, remove};
use corral_testkit::{connect, create, dump, eventually, external, metric, wait_until};
use std::fs;

const RECONFIGURABLE: &str = "reconfigEnabled=true\nskipACL=yes";

/// Three running voters, led by server 3. Host 4 has the same configuration, and the id `twin`.
fn three_and_a_twin(twin: usize, settings: impl Fn(usize) -> String) -> Ensemble {
    let mut ensemble = Ensemble::with_cuttable_network(4);
    ensemble.use_short_sync_limit();
    for host in 1..=4 {
        ensemble.unset(host, &["server.4"]);
        ensemble.set_for_member(host, &settings(if host == 4 { twin } else { host }));
    }
    fs::write(ensemble.dir(4).join("myid"), twin.to_string()).unwrap();
    ensemble.start_members(1..=3, &CORRAL);
    ensemble.await_all();
    create(&mut connect(&[ensemble.address(1)]), "/before", b"").unwrap();
    ensemble
}

fn own_wildcard(id: usize) -> String {
    format!("server.{id}=0.0.0.0:2888:3888")
}

/// Regression: both sides of a partition had a server 3 and a leader, and the writes of one side were lost.
#[test]
fn a_server_whose_line_has_moved_to_another_host_stops() {
    let mut ensemble = three_and_a_twin(3, |_| RECONFIGURABLE.to_owned());
    ensemble.kill(3);
    let [joiner, voter] = [OBSERVER, PARTICIPANT].map(|role| ensemble.line(4, role).replace("server.4", "server.3"));
    ensemble.reconfigure(ensemble.leader(), remove("3"));
    ensemble.set_for_member(4, &joiner);
    ensemble.start(4, &CORRAL);
    ensemble.await_all();
    ensemble.reconfigure(1, add(&voter));
    // The second time, it remembers.
    for _ in 0..2 {
        ensemble.start(3, &CORRAL);
        assert!(!eventually("the old server exits", || ensemble.try_wait(3)).success());
        assert!(ensemble.log_text(3).lines().last().unwrap().contains("this server was replaced"));
        ensemble.network().partition(&[3], &[1, 2]);
    }
    assert!(dump(ensemble.address(4)).contains_key("/before"));
}

/// The members are static, so the old server cannot know that it must stop.
#[test]
fn a_replaced_server_gives_no_quorum_to_the_member_that_it_reaches() {
    let mut ensemble = three_and_a_twin(3, |id| own_wildcard(id) + "\ninitLimit=12");
    ensemble.kill(3);
    for id in [1, 2] {
        ensemble.set_for_member(id, &format!("server.3={}:2888:3888", ensemble.address(4).ip()));
        ensemble.restart(id, &CORRAL);
    }
    let leader = ensemble.leader();
    ensemble.start(4, &CORRAL);
    ensemble.await_all();
    let other = 3 - leader;
    ensemble.network().partition(&[leader, 4], &[other, 3]);
    ensemble.start(3, &CORRAL);
    ensemble.await_log(other, "server 3 is not confirmed as the holder of its id");
    assert_eq!([ensemble.mode(other), ensemble.mode(3)], [None, None]);
    create(&mut connect(&[ensemble.address(4)]), "/during", b"").unwrap();
    ensemble.network().heal();
    assert!(dump(ensemble.address(other)).contains_key("/during"));
}

/// Regression: the two evicted each other a hundred times a second.
#[test]
fn a_clone_is_reported_and_does_not_disturb_its_original() {
    // The smallest id gets no election connection, the middle one some, and the largest all.
    for id in 1..=3 {
        let mut ensemble = three_and_a_twin(id, |id| own_wildcard(id) + "\nsyncLimit=40\ncnxTimeout=1000");
        ensemble.kill(id);
        assert!(external("cp").arg("-aT").args([ensemble.dir(id), ensemble.dir(4)]).status().unwrap().success());
        ensemble.leader();
        ensemble.start(id, &CORRAL);
        ensemble.await_all();
        let elections = metric(ensemble.address(id), "zk_looking_count");
        ensemble.start(4, &CORRAL);
        let reports = |other: &usize| metric(ensemble.address(*other), "zk_duplicate_server_id_count") > 0.0;
        let reporter = eventually("a member reports the clone", || (1..=3).find(reports));
        let names_both =
            |line: &str| [id, 4].iter().all(|host| line.contains(&format!("{}:", ensemble.address(*host).ip())));
        wait_until("it logs both addresses", || {
            ensemble.log_text(reporter).lines().any(|line| line.contains("duplicate server id") && names_both(line))
        });
        assert_eq!((metric(ensemble.address(id), "zk_looking_count"), ensemble.mode(4)), (elections, None));
    }
}

/// Regression: the copy took over with the incarnation of its original, so both counted when that one was resumed.
#[test]
fn a_paused_server_no_longer_counts_once_its_copy_has_taken_over() {
    let mut ensemble = three_and_a_twin(3, |id| own_wildcard(id) + "\nsyncLimit=20");
    ensemble.kill(3);
    let leader = ensemble.leader();
    let other = 3 - leader;
    ensemble.start(3, &CORRAL);
    ensemble.await_all();
    ensemble.pause(3);
    assert!(external("cp").arg("-aT").args([ensemble.dir(3), ensemble.dir(4)]).status().unwrap().success());
    ensemble.start(4, &CORRAL);
    ensemble.await_serving(4);
    create(&mut connect(&[ensemble.address(4)]), "/copy", b"").unwrap();
    assert!(dump(ensemble.address(other)).contains_key("/copy"));
    ensemble.network().partition(&[leader, 4], &[other, 3]);
    ensemble.resume(3);
    ensemble.await_log(3, "another server has taken over as server 3");
}

/// Regression: it deleted the pending list when it learned its host, and could go back behind that list after a
/// restart.
#[test]
fn an_edited_server_with_a_wildcard_line_keeps_the_pending_list_that_it_discards() {
    let mut ensemble = three_and_a_twin(3, |_| RECONFIGURABLE.to_owned());
    let first = ensemble.configuration(3);
    ensemble.kill_members(1..=3);
    let pending = ensemble.dir(3).join("membership/zoo.cfg.dynamic.next");
    fs::write(&pending, format!("{}\nversion=900000000", first.members())).unwrap();
    ensemble.unset(3, &["server.", "dynamicConfigFile"]);
    let others = ensemble.participants(&[1, 2, 4]).replace(',', "\n");
    ensemble.set_for_member(3, &format!("{others}\n{};2181", own_wildcard(3)));
    ensemble.start_members([3, 1], &CORRAL);
    ensemble.await_log(3, "a leader needs all of");
    ensemble.assert_nobody_serves_for(TICK * 4);
    assert!(pending.exists());
}

/// Regression: the first leader published its wildcard, and each member showed its own replacement after a restart.
#[test]
fn members_with_wildcard_lines_publish_one_text_with_real_hosts() {
    let mut ensemble = three_and_a_twin(3, |id| format!("{RECONFIGURABLE}\n{}", own_wildcard(id)));
    let first = ensemble.configuration(1);
    assert!(!first.text.contains("=0.0.0.0"), "{}", first.text);
    for id in 1..=3 {
        ensemble.restart(id, &CORRAL);
    }
    ensemble.assert_configuration(&first);
    // A request may still bring one in.
    let leader = ensemble.leader();
    let follower = ensemble.leader() % 3 + 1;
    let second = ensemble.reconfigure(leader, add(&(own_wildcard(6 - leader - follower) + ";2181")));
    ensemble.restart(follower, &CORRAL);
    ensemble.assert_configuration(&second);
}
