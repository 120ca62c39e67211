//! Standalone servers of both kinds become an ensemble.

use corral_testkit::ensemble::{Ensemble, Implementation, ZOOKEEPER};
use corral_testkit::{Server, connect, create, eventually, get};

const CORRAL: Implementation = Implementation::Corral;

/// Three members, of which the first has created `/kept` as a standalone ZooKeeper server.
fn with_zookeeper_data() -> Ensemble {
    let mut ensemble = Ensemble::new(3, 0);
    ensemble.set("digest.enabled=false");
    let path = ensemble.config(1);
    let as_member = std::fs::read(&path).unwrap();

    ensemble.unset(1, &["server."]);
    ensemble.start(1, &ZOOKEEPER);
    ensemble.await_all();
    create(&mut connect(&[ensemble.address(1)]), "/kept", b"").unwrap();
    ensemble.kill(1);

    std::fs::write(path, as_member).unwrap();
    ensemble
}

/// Regression: both have epoch 0, so the greater zxid won.
#[test]
fn sessions_alone_do_not_outrank_zookeepers_writes() {
    let mut ensemble = with_zookeeper_data();
    let mut server = Server::start(ensemble.dir(3), &[]);
    for _ in 0..10 {
        server.client();
    }
    server.terminate(libc::SIGTERM);

    for (id, kind) in [(1, &ZOOKEEPER), (2, &CORRAL), (3, &CORRAL)] {
        ensemble.start(id, kind);
    }
    ensemble.await_all();
    for id in 1..=3 {
        assert!(get(&mut connect(&[ensemble.address(id)]), "/kept").is_some(), "server {id}");
    }
}

/// Regression: the zxids matched, so the leader sent a DIFF, and the members served different trees.
#[test]
fn zookeeper_does_not_continue_another_standalone_history() {
    let mut ensemble = with_zookeeper_data();
    let mut server = Server::start(ensemble.dir(3), &[]);
    create(&mut server.client(), "/other", b"").unwrap();
    server.terminate(libc::SIGTERM);
    for id in [1, 2] {
        ensemble.start(id, &ZOOKEEPER);
    }
    ensemble.await_all();

    ensemble.start(3, &CORRAL);
    assert_eq!(eventually("server 3 exits", || ensemble.try_wait(3)).code(), Some(1));
    assert!(ensemble.log_text(3).contains("had its own data before it became a member"));
}
