//! TLS with clients and members from elsewhere: Java clients of two releases with their defaults, kazoo, the C client,
//! `openssl s_client`, ensembles in which a certificate counts at members of the other kind, too, and such whose
//! members use TLS and SASL.

use crate::mixed::{leader_dies_and_follows, replace_and_back};
use corral_net::Endpoint;
use corral_proto::acl::{AclList, encode_acls, perms};
use corral_proto::request::{CreateRequest, PathWatch, Request};
use corral_proto::response::Response;
use corral_proto::{Acl, ErrorCode};
use corral_testkit::ensemble::{Ensemble, Implementation, ZOOKEEPER};
use corral_testkit::suites::{python, script};
use corral_testkit::tls::{self, Ca, config, give_to_members, options};
use corral_testkit::writers::Writers;
use corral_testkit::zookeeper::Release;
use corral_testkit::{Server, connect, eventually, installed, succeed, temp_dir};
use std::net::SocketAddr;
use std::process::Command;

/// Apache's servers speak TLS with clients only with this.
pub(crate) const NETTY: &str = "serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory";

/// A server with TLS, and the directory with `bob.pem` and `ca.pem`.
fn start() -> (Server, tempfile::TempDir, SocketAddr) {
    let dir = temp_dir();
    let ca = Ca::new(dir.path(), "ca");
    let settings = tls::settings(&ca.issue("server"), &ca.path);
    ca.issue("bob");
    let settings: Vec<&str> = settings.iter().map(String::as_str).collect();
    let server = Server::start(&dir.path().join("data"), &settings);
    let address = server.secure.expect("it has a port for TLS");
    (server, dir, address)
}

/// Runs a program that must print this.
#[track_caller]
pub(crate) fn assert_prints(command: &mut Command, expected: &str) {
    let output = command.output().expect("the program is installed");
    let out = String::from_utf8_lossy(&output.stdout);
    let err = String::from_utf8_lossy(&output.stderr);
    assert!(out.contains(expected), "{out}\n{err}");
}

#[test]
fn java_client() {
    java_shell(Release::V3_9);
}

#[test]
fn java_client_of_3_8() {
    java_shell(Release::V3_8);
}

/// The client offers only the TLS version that is the default of its release.
fn java_shell(release: Release) {
    let (_server, dir, address) = start();
    let at = |name: &str| dir.path().join(name).display().to_string();
    let mut command = release.shell(&[
        "zookeeper.client.secure=true".to_owned(),
        "zookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty".to_owned(),
        format!("zookeeper.ssl.keyStore.location={}", at("bob.pem")),
        format!("zookeeper.ssl.trustStore.location={}", at("ca.pem")),
    ]);
    command.args(["-waitforconnection", "-server"]);
    assert_prints(command.arg(format!("localhost:{}", address.port())).arg("whoami"), "x509: CN=bob,O=Lab");
}

#[test]
fn kazoo() {
    let (_server, dir, address) = start();
    let program = "import sys, kazoo.client as k\n\
        c = k.KazooClient(sys.argv[1], use_ssl=True, ca='ca.pem', certfile='bob.pem', keyfile='bob.pem')\n\
        c.start(); c.create('/a', b'x' * 100000); print(len(c.get('/a')[0])); c.stop()";
    assert_prints(python().args(["-c", program, &address.to_string()]).current_dir(&dir), "100000");
}

#[test]
fn c_client() {
    let (_server, dir, address) = start();
    let stores = ["ca.pem", "bob.pem", "bob.pem"].map(|name| dir.path().join(name).display().to_string());
    let mut command = Command::new(script("c_client.sh"));
    succeed(command.arg(address.to_string()).arg(installed("bin/cli_secure")).args(["--ssl", &stores.join(",")]));
}

#[test]
fn openssl() {
    let (_server, dir, address) = start();
    let pipe = format!("printf srvr | openssl s_client -quiet -connect {address} -cert bob.pem -key bob.pem");
    assert_prints(Command::new("sh").args(["-c", &pipe]).current_dir(&dir), "Mode: standalone");
}

/// A client with a certificate creates a node for itself, first at a Corral follower of an Apache leader, then at an
/// Apache follower of a Corral leader.
#[test]
fn certificates_count_everywhere() {
    let corral = Implementation::Corral;
    let apache = ZOOKEEPER;
    for [follower, leader] in [[&corral, &apache], [&apache, &corral]] {
        let mut ensemble = Ensemble::new(3, 0);
        let ca = Ca::new(ensemble.dir(1), "ca");
        let address = SocketAddr::new(ensemble.address(1).ip(), 2281);
        ensemble.set("authProvider.1=org.apache.zookeeper.server.auth.X509AuthenticationProvider");
        ensemble.set_for_member(1, &tls::settings_at(address, &ca.issue("server"), &ca.path).join("\n"));
        ensemble.set_for_member(1, NETTY);
        ensemble.start_each(&[follower, leader, leader]);
        let config = config(&options(Some(&ca.issue("bob")), &ca.path));
        let mut bob = eventually("the follower serves clients with TLS", || tls::connect(address, &config).ok());
        let creator_only = encode_acls([Acl { perms: perms::ALL, scheme: Some("auth"), id: Some("") }].into_iter());
        let acl = AclList::from_encoded(&creator_only).expect("a list");
        bob.request(&Request::Create(CreateRequest { path: "/own", data: None, acl, flags: 0 })).expect("he is known");
        match bob.request(&Request::GetAcl("/own")).expect("he may") {
            Response::Acl(acl, _) => {
                let entries: Vec<_> = acl.iter().map(|entry| (entry.scheme, entry.id)).collect();
                assert_eq!(entries, [(Some("x509"), Some("CN=bob,O=Lab"))]);
            }
            other => panic!("{other:?}"),
        }
        for id in 1..=3 {
            let mut stranger = connect(&[ensemble.address(id)]);
            stranger.request(&Request::Sync(Some("/"))).expect("there is a leader");
            let read = stranger.request(&Request::GetData(PathWatch { path: "/own", watch: false }));
            assert_eq!(read.map(drop).unwrap_err().code(), Some(ErrorCode::NoAuth), "at member {id}");
        }
    }
}

/// Lets members of each kind follow and lead the other, while clients write.
fn each_leads(settings: &str) {
    let corral = Implementation::Corral;
    let apache = ZOOKEEPER;
    for kinds in [[&corral, &apache, &corral], [&apache, &corral, &apache]] {
        let dir = temp_dir();
        let mut ensemble = Ensemble::new(3, 0);
        give_to_members(&Ca::new(dir.path(), "ca"), &ensemble);
        ensemble.give_password();
        ensemble.set(settings);
        ensemble.start_each(&kinds);
        leader_dies_and_follows(&mut ensemble, kinds[2]);
    }
}

#[test]
fn members_of_both_kinds_use_tls() {
    each_leads("sslQuorum=true");
}

#[test]
fn members_of_both_kinds_log_in() {
    each_leads(SASL);
}

/// Members log in at each other, and accept nobody else.
pub(crate) const SASL: &str =
    "quorum.auth.enableSasl=true\nquorum.auth.learnerRequireSasl=true\nquorum.auth.serverRequireSasl=true";

/// All connections use TLS, and members log in at each other.
#[test]
fn secure_members_are_replaced_one_by_one_and_back() {
    let dir = temp_dir();
    let ensemble = Ensemble::new(3, 0);
    let ca = Ca::new(dir.path(), "ca");
    let addresses = [1, 2, 3].map(|id| SocketAddr::new(ensemble.address(id).ip(), 2281));
    let mut hosts = vec!["127.0.0.1".to_owned()];
    hosts.extend(addresses.iter().map(|address| address.ip().to_string()));
    let own = ca.issue_for("member", &hosts, 4000);
    let config = config(&options(Some(&own), &ca.path));
    let servers = addresses.map(|address| Endpoint::with_tls(address, "127.0.0.1", &config).expect("a valid name"));
    replace_and_back(ensemble, &ZOOKEEPER, &servers, |ensemble, id| {
        ensemble.give_password_to(id);
        let for_clients = tls::settings_at(addresses[id - 1], &own, &ca.path).join("\n");
        let for_members = tls::peer_stores(&own, &ca.path);
        ensemble.set_for_member(id, &format!("{for_clients}\n{NETTY}\n{for_members}\nsslQuorum=true\n{SASL}"));
    });
}

/// Members of both kinds change from connections without TLS to such with it, in the order that Apache recommends.
#[test]
fn members_of_both_kinds_change_to_tls_one_by_one() {
    let corral = Implementation::Corral;
    let apache = ZOOKEEPER;
    let kinds = [&corral, &apache, &corral];
    let dir = temp_dir();
    let mut ensemble = Ensemble::new(3, 0);
    give_to_members(&Ca::new(dir.path(), "ca"), &ensemble);
    ensemble.start_each(&kinds);
    let writers = Writers::start(&ensemble.addresses(), 3);
    for step in ["portUnification=true", "sslQuorum=true", "portUnification=false"] {
        for id in 1..=3 {
            ensemble.set_for_member(id, step);
            ensemble.restart(id, kinds[id - 1]);
            writers.await_more(50);
        }
    }
    ensemble.check(&writers.finish());
}
