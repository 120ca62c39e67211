//! Cuts the network between three real servers while clients write. The clients can always reach every server.
//! A member without a quorum must acknowledge nothing, acknowledged writes must survive, and in the end all
//! trees must be equal.
//!
//! `CORRAL_ENSEMBLE_ROUNDS` sets the number of rounds.

use corral_net::client::{BlockingClient, Session};
use corral_testkit::ensemble::{CORRAL, Ensemble, SHORT_SYNC_LIMIT, rounds};
use corral_testkit::writers::Writers;
use corral_testkit::{WAIT_MAX, connect, create, dump, eventually, metric, wait_until};

/// Runs `scene` on an ensemble of three, round by round, while clients write. Then checks that no acknowledged
/// write is missing.
fn under_load(scene: impl Fn(&Ensemble, &Writers, usize)) {
    under_load_with(SHORT_SYNC_LIMIT, scene);
}

/// The same as [`under_load`], with this `syncLimit`.
fn under_load_with(sync_limit: u32, scene: impl Fn(&Ensemble, &Writers, usize)) {
    let mut ensemble = Ensemble::with_cuttable_network(3);
    ensemble.set(&format!("syncLimit={sync_limit}"));
    ensemble.start_all(&CORRAL);
    let writers = Writers::start(&ensemble.addresses(), 3);
    for round in 0..rounds(1) {
        writers.await_more(200);
        scene(&ensemble, &writers, round);
        ensemble.network().heal();
        ensemble.await_all();
    }
    writers.await_more(200);
    let promised = writers.finish();
    ensemble.check(&promised);
    for (id, tree) in (1..=3).map(|id| (id, dump(ensemble.address(id)))) {
        let never = tree.keys().find(|path| path.starts_with("/never"));
        assert_eq!(never, None, "on {id}: the new leader never had this write");
    }
}

fn others(than: usize) -> Vec<usize> {
    (1..=3).filter(|id| *id != than).collect()
}

/// Checks that a member serves nobody and accepts no session.
fn assert_takes_nobody(ensemble: &Ensemble, id: usize) {
    assert_eq!(ensemble.mode(id), None);
    let taken = BlockingClient::connect(ensemble.address(id), Session::new(WAIT_MAX), WAIT_MAX);
    assert!(taken.is_err(), "member {id} accepts a session without a quorum");
}

fn await_mode(ensemble: &Ensemble, id: usize, mode: Option<&str>) {
    eventually(&format!("{id} is {mode:?}"), || (ensemble.mode(id).as_deref() == mode).then_some(()));
}

/// Sends a write to a member without a quorum. The connection must end without a reply.
fn assert_unanswered(client: &mut BlockingClient, path: &str) {
    let refused = create(client, path, b"").expect_err("there is no quorum");
    assert_eq!(refused.code(), None, "the outcome must stay unknown: {refused}");
}

#[test]
fn a_leader_that_is_cut_off_acknowledges_nothing_and_is_replaced() {
    under_load(|ensemble, writers, round| {
        let leader = ensemble.leader();
        let others = others(leader);
        let mut client = connect(&[ensemble.address(leader)]);
        ensemble.network().partition(&[leader], &others);
        assert_unanswered(&mut client, &format!("/never-{round}"));
        eventually("another leads", || others.iter().find(|id| ensemble.mode(**id).as_deref() == Some("leader")));
        await_mode(ensemble, leader, None);
        writers.await_more(200);
        assert_takes_nobody(ensemble, leader);
        ensemble.network().heal();
        await_mode(ensemble, leader, Some("follower"));
    });
}

/// Cuts a follower off with `lose(ensemble, leader, follower)`. The other two go on under the same leader, also
/// after the follower is back.
fn follower_lost(lose: impl Fn(&Ensemble, usize, usize)) {
    // A pause of the machine must not cause an election. 16 ticks are still less than the writers' request timeout.
    under_load_with(16, |ensemble, writers, round| {
        let leader = ensemble.leader();
        let follower = others(leader)[round % 2];
        let elections = || ensemble.log_text(leader).matches("LEADING - ").count();
        let before = elections();
        lose(ensemble, leader, follower);
        await_mode(ensemble, follower, None);
        writers.await_more(500);
        assert_takes_nobody(ensemble, follower);
        ensemble.network().heal();
        await_mode(ensemble, follower, Some("follower"));
        assert_eq!((ensemble.leader(), elections()), (leader, before), "the others must not hold an election");
    });
}

#[test]
fn a_follower_that_is_cut_off_comes_back_and_the_leader_stays() {
    follower_lost(|ensemble, _, follower| ensemble.network().partition(&[follower], &others(follower)));
}

#[test]
fn a_follower_that_does_not_hear_the_leader_comes_back_and_the_leader_stays() {
    follower_lost(|ensemble, leader, follower| ensemble.network().drop_packets(&[leader], &[follower]));
}

#[test]
fn a_follower_that_the_leader_does_not_hear_comes_back_and_the_leader_stays() {
    follower_lost(|ensemble, leader, follower| ensemble.network().drop_packets(&[follower], &[leader]));
}

/// A virtual machine moves to another host, for example.
///
/// Regression: without acknowledgements, the link broke after `cnxTimeout`, and an election followed.
#[test]
fn a_leader_that_is_silent_for_less_than_the_sync_limit_is_kept() {
    let mut ensemble = Ensemble::with_cuttable_network(3);
    let silence_ms = 1000.0;
    ensemble.set(&format!("cnxTimeout={}\nsyncLimit=80", silence_ms / 5.0));
    ensemble.start_all(&CORRAL);
    let writers = Writers::start(&ensemble.addresses(), 3);
    writers.await_more(200);
    let leader = ensemble.leader();
    let follower = others(leader)[0];
    let elections = || (1..=3).map(|id| metric(ensemble.address(id), "zk_looking_count")).collect::<Vec<_>>();
    let before = elections();
    let since_ms = metric(ensemble.address(follower), "zk_uptime");
    ensemble.network().partition(&[leader], &[follower]);
    wait_until("time passes", || metric(ensemble.address(follower), "zk_uptime") > since_ms + silence_ms);
    ensemble.network().heal();
    create(&mut connect(&[ensemble.address(follower)]), "/after", b"").expect("the leader is heard again");
    assert_eq!((ensemble.leader(), elections()), (leader, before), "{}", ensemble.log_text(follower));
    ensemble.check(&writers.finish());
}

#[test]
fn members_that_are_all_cut_off_acknowledge_nothing_until_they_hear_each_other() {
    under_load(|ensemble, _, round| {
        let mut clients: Vec<_> = ensemble.addresses().iter().map(|address| connect(&[*address])).collect();
        ensemble.network().drop_packets(&[1, 2, 3], &[1, 2, 3]);
        for (index, client) in clients.iter_mut().enumerate() {
            // The leader has logged this write. It may be committed once the leader leads again.
            assert_unanswered(client, &format!("/perhaps-{round}-{index}"));
        }
        for id in 1..=3 {
            await_mode(ensemble, id, None);
        }
        for id in 1..=3 {
            assert_takes_nobody(ensemble, id);
        }
    });
}
