//! Local sessions in an ensemble of Corral's servers: at the leader, at followers and at observers.

use corral_net::client::{BlockingClient, ClientError, Session};
use corral_proto::Request;
use corral_testkit::ensemble::{CORRAL, Ensemble};
use corral_testkit::local_sessions::{WITH_UPGRADE, check_with_upgrade, check_without_upgrade, owner, resume};
use corral_testkit::membership::create_with_flags;
use corral_testkit::{WAIT_MAX, connect, create, eventually, metric};
use std::time::Duration;

/// Member 3 leads, and member 4 observes.
fn start(settings: &str) -> Ensemble {
    Ensemble::started_in_order(&[&CORRAL; 4], 1, settings)
}

fn assert_expired(ensemble: &Ensemble, at: usize, session: Session) {
    let resumed = resume(ensemble, at, session).map(drop);
    assert!(matches!(resumed, Err(ClientError::SessionExpired { .. })), "member {at}: {resumed:?}");
}

#[test]
fn a_local_session_becomes_global_with_its_first_ephemeral_node() {
    let mut ensemble = start(WITH_UPGRADE);
    for (at, other) in [(1, 2), (2, 3), (3, 1), (4, 1)] {
        check_with_upgrade(&ensemble, at, other);
    }

    // A local session ends with its server, and an upgraded one survives that.
    let [local, mut upgraded] = [(); 2].map(|()| connect(&[ensemble.address(3)]));
    create_with_flags(&mut upgraded, "/survivor", 1).unwrap();
    assert_expired(&ensemble, 1, local.session());
    ensemble.restart(3, &CORRAL);
    assert_expired(&ensemble, 3, local.session());
    let mut upgraded = resume(&ensemble, 3, upgraded.session()).unwrap();
    create(&mut upgraded, "/after-the-failover", b"").unwrap();
    assert_eq!(owner(&ensemble, 1, "/survivor"), Some(upgraded.session().id));
}

#[test]
fn without_upgrading_a_local_session_cannot_create_an_ephemeral_node() {
    let ensemble = start("localSessionsEnabled=true");
    for (at, other) in [(1, 3), (3, 1), (4, 2)] {
        check_without_upgrade(&ensemble, at, other);
    }
}

#[test]
fn silent_sessions_expire_and_active_ones_do_not() {
    let ensemble = start(WITH_UPGRADE);
    let open = |at: usize, seconds: u64| {
        BlockingClient::connect(ensemble.address(at), Session::new(Duration::from_secs(seconds)), WAIT_MAX).unwrap()
    };
    let members = [1, 3, 4];
    // The active sessions are older, so they would expire first.
    let mut active = members.map(|at| [open(at, 2), open(at, 2)]);
    for (at, [_, upgraded]) in members.iter().zip(&mut active) {
        create_with_flags(upgraded, &format!("/active-{at}"), 1).unwrap();
    }
    let silent = members.map(|at| {
        let local = open(at, 2);
        let mut upgraded = open(at, 2);
        create_with_flags(&mut upgraded, &format!("/silent-{at}"), 1).unwrap();
        assert_eq!(metric(ensemble.address(at), "zk_local_sessions"), 2.0, "member {at}");
        local.session()
    });
    for (at, session) in members.into_iter().zip(silent) {
        eventually("the silent sessions expire", || {
            for client in active.iter_mut().flatten() {
                client.request(&Request::Ping).unwrap();
            }
            let is_upgraded_gone = owner(&ensemble, at, &format!("/silent-{at}")).is_none();
            (is_upgraded_gone && metric(ensemble.address(at), "zk_local_sessions") == 1.0).then_some(())
        });
        assert_expired(&ensemble, at, session);
        assert!(owner(&ensemble, at, &format!("/active-{at}")).is_some());
    }
}
