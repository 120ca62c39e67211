//! Ensembles whose members talk to each other with TLS, and log in with SASL: how a running one changes to that, and
//! who is kept out.

use corral_testkit::ensemble::{CORRAL, Ensemble};
use corral_testkit::tls::{Ca, give_to_members, peer_stores};
use corral_testkit::writers::Writers;
use corral_testkit::{WAIT_MAX, connect, create, create_nodes, set, temp_dir};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

/// The steps of a change in a running ensemble, in order. Each one is taken by all members before the next.
const STEPS: [&str; 6] = [
    "portUnification=true",
    "sslQuorum=true",
    "portUnification=false",
    "quorum.auth.enableSasl=true",
    "quorum.auth.learnerRequireSasl=true",
    "quorum.auth.serverRequireSasl=true",
];

/// Opens a connection to a port for members, and says `bytes`. Returns true if the member closes it.
fn is_refused(ensemble: &Ensemble, id: usize, port: u16, bytes: &[u8]) -> bool {
    let mut stream = TcpStream::connect(SocketAddr::new(ensemble.address(id).ip(), port)).unwrap();
    stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
    stream.write_all(bytes).unwrap();
    // A reset is an end, too.
    !stream.read(&mut [0; 10]).is_ok_and(|size| size > 0)
}

/// What a member says to its leader first.
const FOLLOWERINFO: &[u8] =
    b"\0\0\0\x0b\0\0\0\0\0\0\0\0\0\0\0\x14\0\0\0\0\0\0\0\x01\0\x01\0\0\0\0\0\0\0\0\0\0\xff\xff\xff\xff";

#[test]
fn a_running_ensemble_changes_to_tls_and_sasl_without_losing_a_write() {
    let dir = temp_dir();
    let mut ensemble = Ensemble::new(3, 0);
    give_to_members(&Ca::new(dir.path(), "ca"), &ensemble);
    ensemble.give_password();
    ensemble.start_all(&CORRAL);
    let writers = Writers::start(&ensemble.addresses(), 3);
    writers.await_more(50);
    for step in STEPS {
        for id in 1..=3 {
            ensemble.set_for_member(id, step);
            ensemble.restart(id, &CORRAL);
            writers.await_more(50);
        }
    }
    let promised = writers.finish();
    ensemble.check(&promised);
    let leader = ensemble.leader();
    assert!(is_refused(&ensemble, leader, 2888, FOLLOWERINFO));
    ensemble.await_log(leader, "it does not use TLS; set sslQuorum=true");
}

/// Snapshots are large, and a member with TLS takes them in pieces of any length.
#[test]
fn histories_travel_over_tls() {
    let dir = temp_dir();
    let mut ensemble = Ensemble::new(3, 0);
    let ca = Ca::new(dir.path(), "ca");
    give_to_members(&ca, &ensemble);
    ensemble.set("sslQuorum=true");
    ensemble.start_all(&CORRAL);
    let mut client = connect(&ensemble.addresses());
    let data: Vec<u8> = (0..900_000_u32).map(|n| (n % 253) as u8).collect();
    create_nodes(&mut client, "/large-", 40, &data);
    let away = (1..=3).find(|id| *id != ensemble.leader()).unwrap();
    ensemble.kill(away);
    set(&mut connect(&[ensemble.address(ensemble.leader())]), "/large-1", b"changed").unwrap();
    ensemble.wipe(away);
    let own = ca.issue_for("new", &[ensemble.address(away).ip().to_string()], 4000);
    ensemble.set_for_member(away, &format!("{}\nsslQuorum=true", peer_stores(&own, &ca.path)));
    let writers = Writers::start(&[ensemble.address(ensemble.leader())], 2);
    ensemble.start(away, &CORRAL);
    ensemble.await_serving(away);
    assert!(ensemble.log_text(away).contains("receiving a snapshot of"));
    ensemble.check(&writers.finish());
}

#[test]
fn whoever_says_nothing_keeps_no_member_out() {
    let dir = temp_dir();
    let mut ensemble = Ensemble::new(3, 0);
    give_to_members(&Ca::new(dir.path(), "ca"), &ensemble);
    ensemble.set("sslQuorum=true");
    ensemble.start_all(&CORRAL);
    let leader = ensemble.leader();
    let silent: Vec<TcpStream> = [2888, 3888]
        .into_iter()
        .flat_map(|port| (0..150).map(move |_| port))
        .map(|port| TcpStream::connect(SocketAddr::new(ensemble.address(leader).ip(), port)).unwrap())
        .collect();
    let other = (1..=3).find(|id| *id != leader).unwrap();
    ensemble.restart(other, &CORRAL);
    create(&mut connect(&[ensemble.address(other)]), "/a", b"").unwrap();
    drop(silent);
}

#[test]
fn a_member_without_the_right_certificate_or_password_is_refused_and_told_why() {
    let dir = temp_dir();
    let mut ensemble = Ensemble::new(3, 0);
    let ca = Ca::new(dir.path(), "ca");
    give_to_members(&ca, &ensemble);
    ensemble.give_password();
    ensemble.set("sslQuorum=true\nquorum.auth.enableSasl=true\nquorum.auth.learnerRequireSasl=true");
    ensemble.set("quorum.auth.serverRequireSasl=true\ndb.autocreate=true");
    let elsewhere = dir.path().join("elsewhere");
    std::fs::create_dir(&elsewhere).unwrap();
    let other_ca = Ca::new(&elsewhere, "other-ca");
    let foreign = other_ca.issue_for("foreign", &[ensemble.address(3).ip().to_string()], 4000);
    let of_another_host = ca.issue_for("lost", &["zk9.example.com".to_owned()], 4000);
    let own = dir.path().join("member-3.pem");
    let right = std::fs::read(&own).unwrap();
    std::fs::copy(&foreign, &own).unwrap();
    // Only this member trusts the other CA, so its handshake with itself succeeds.
    let both = [&ca.path, &other_ca.path].map(|path| std::fs::read(path).unwrap());
    std::fs::write(elsewhere.join("both.pem"), both.concat()).unwrap();
    ensemble.set_for_member(3, &peer_stores(&own, &elsewhere.join("both.pem")));
    ensemble.start_members([1, 2, 3], &CORRAL);
    for id in [1, 2] {
        ensemble.await_serving(id);
    }
    ensemble.await_log(1, "its certificate is not signed by any CA in the trust store");
    ensemble.await_log(3, "it does not accept this side's certificate");
    std::fs::copy(&of_another_host, &own).unwrap();
    ensemble.await_log(3, "but the old ones stay in use");
    ensemble.await_log(3, "other members would reject this one: its certificate is not valid for name");
    assert_eq!(ensemble.mode(3), None);
    // A running member takes the right one, and joins.
    std::fs::write(&own, right).unwrap();
    ensemble.await_serving(3);
    // The password is in a file that is read at the start.
    ensemble.kill(3);
    let jaas = ensemble.dir(3).join("jaas.conf");
    let wrong = std::fs::read_to_string(&jaas).unwrap().replace("secret", "guessed");
    std::fs::write(&jaas, wrong).unwrap();
    ensemble.start(3, &CORRAL);
    ensemble.await_log(3, "it does not accept the login of this member");
    ensemble.await_log(1, "its login is refused: ");
    assert_eq!(ensemble.mode(3), None);
    for id in 1..=3 {
        assert!(!ensemble.log_text(id).contains("secret"));
        assert!(!ensemble.log_text(id).contains("guessed"));
    }
}

/// Regression: the log advised `ssl.quorum.quorum.clientHostnameVerification`.
#[test]
fn the_advice_about_a_certificate_for_another_host_works() {
    let dir = temp_dir();
    let mut ensemble = Ensemble::new(2, 0);
    let ca = Ca::new(dir.path(), "ca");
    give_to_members(&ca, &ensemble);
    ensemble.set("sslQuorum=true");
    let lost = ca.issue_for("lost", &["zk9.example.com".to_owned()], 4000);
    ensemble.set_for_member(2, &format!("{}\nssl.quorum.hostnameVerification=false", peer_stores(&lost, &ca.path)));
    ensemble.start_members([1, 2], &CORRAL);
    let advice =
        "matches none of the members' hosts; add its host to it, or set ssl.quorum.clientHostnameVerification=false";
    ensemble.await_log(1, advice);
    ensemble.kill(1);
    ensemble.set_for_member(1, "ssl.quorum.hostnameVerification=false");
    ensemble.start(1, &CORRAL);
    ensemble.await_all();
}
