//! Logins with SASL of clients from elsewhere: the Java client, the C client and kazoo, with passwords and with tickets
//! of a real Kerberos server, and ensembles in which a login counts at members of the other kind, too.

use crate::tls::assert_prints;
use corral_proto::acl::{AclList, encode_acls, perms};
use corral_proto::request::{CreateRequest, PathWatch, Request};
use corral_proto::{Acl, ErrorCode};
use corral_testkit::ensemble::{Ensemble, Implementation, ZOOKEEPER};
use corral_testkit::kdc::Kdc;
use corral_testkit::output::run;
use corral_testkit::sasl::{PROVIDER, bobs_sections, log_in, write_jaas};
use corral_testkit::suites::{python, script};
use corral_testkit::zookeeper::Release;
use corral_testkit::{Server, connect, eventually, installed, succeed, temp_dir};
use std::path::Path;
use std::process::Command;

const ONLY_LOGINS: &str = "sessionRequireClientSASLAuth=true";

/// A server, its directory and that of its JAAS file, with the user `bob`.
fn start(settings: &[&str]) -> (Server, tempfile::TempDir) {
    let dir = temp_dir();
    let jaas = format!("sasl.jaasFile={}", write_jaas(dir.path(), &bobs_sections()).display());
    (Server::start(&dir.path().join("data"), &[settings, &[&jaas]].concat()), dir)
}

/// A server that accepts tickets, with the KDC that issues them.
fn start_with_tickets(client: &str, settings: &[&str]) -> (Server, Kdc, tempfile::TempDir) {
    let dir = temp_dir();
    let kdc = Kdc::start(dir.path());
    let sections = kdc.section("Server", "zookeeper/localhost") + &kdc.section("Client", client);
    let jaas = format!("sasl.jaasFile={}", write_jaas(dir.path(), &sections).display());
    let mut command = corral_testkit::command(&dir.path().join("data"), &[settings, &[&jaas]].concat());
    // The library's own place for its replay cache cannot be written, as in a container with a read-only root.
    command.envs(kdc.environment()).env("KRB5RCACHEDIR", dir.path().join("missing"));
    (Server::run(command), kdc, dir)
}

#[test]
fn what_kerberos_needs_is_tried_at_the_start() {
    let (server, kdc, dir) = start_with_tickets("bob", &[]);
    drop(server);

    // Nobody has logged in, so the file does not exist yet. Not even root can write a directory in its place.
    std::fs::create_dir(dir.path().join("data/kerberos-replay-cache")).unwrap();

    let jaas = format!("sasl.jaasFile={}", dir.path().join("jaas.conf").display());
    let mut command = corral_testkit::command(&dir.path().join("data"), &[&jaas]);
    let stderr = run(command.envs(kdc.environment())).expect_code(1).err;
    assert!(stderr.contains("cannot write the replay cache"), "{stderr}");
}

/// ZooKeeper's shell, which logs in with the section `Client`.
fn java_shell(dir: &Path, server: &Server) -> Command {
    let mut command = Release::V3_9.shell(&[
        "zookeeper.fips-mode=false".to_owned(),
        format!("java.security.auth.login.config={}", dir.join("jaas.conf").display()),
        format!("java.security.krb5.conf={}", dir.join("krb5.conf").display()),
    ]);
    command.args(["-waitforconnection", "-server"]);
    command.arg(format!("localhost:{}", server.address.port()));
    command
}

#[test]
fn java_client_with_password() {
    let (server, dir) = start(&[]);
    assert_prints(java_shell(dir.path(), &server).arg("whoami"), "sasl: bob");
}

#[test]
fn java_client_with_ticket() {
    let (server, _kdc, dir) = start_with_tickets("svc/host1", &[]);
    assert_prints(java_shell(dir.path(), &server).arg("whoami"), "sasl: svc/host1@LAB.EXAMPLE");
}

/// Runs the suite of the C client. Only who has logged in gets a session.
fn c_client(server: &Server, login: &str, kdc: Option<&Kdc>) {
    let mut command = Command::new(script("c_client.sh"));
    command.arg(format!("localhost:{}", server.address.port())).arg(installed("bin/cli_secure")).args(login.split(' '));
    succeed(command.envs(kdc.map(Kdc::environment).into_iter().flatten()));
}

#[test]
fn c_client_with_password() {
    let (server, dir) = start(&[ONLY_LOGINS]);
    let password = dir.path().join("password");
    std::fs::write(&password, "bobsecret").expect("the directory is writable");
    let file = password.display();
    let login = format!("--mechlist DIGEST-MD5 --server-fqdn zk-sasl-md5 --user bob --password-file {file}");
    c_client(&server, &login, None)
}

#[test]
fn c_client_with_ticket() {
    let (server, kdc, _dir) = start_with_tickets("bob", &[ONLY_LOGINS]);
    kdc.kinit("bob", 600);
    c_client(&server, "--mechlist GSSAPI --server-fqdn localhost", Some(&kdc))
}

#[test]
fn kazoo_with_password() {
    let (server, _dir) = start(&[]);
    // A refusal may end kazoo's wait for the connection at once. It waits 15 s for a server that says nothing.
    let program = "import sys, time, kazoo.client as k, kazoo.exceptions as e, kazoo.security as s\n\
        def client(password):\n\
        \x20   options = {'mechanism': 'DIGEST-MD5', 'username': 'bob', 'password': password}\n\
        \x20   return k.KazooClient(sys.argv[1], sasl_options=options)\n\
        c = client('bobsecret'); c.start(); c.create('/a', b'x', acl=[s.make_acl('sasl', credential='bob', all=True)])\n\
        print(c.get('/a')[0]); c.stop()\n\
        c = client('wrong'); began = time.monotonic()\n\
        try: c.start(); c.get('/a')\n\
        except e.AuthFailedError: print('refused')\n\
        except c.handler.timeout_exception: print('refused' if time.monotonic() - began < 10 else 'no answer')";
    assert_prints(python().args(["-c", program, &server.address.to_string()]), "b'x'\nrefused");
}

/// kazoo wants the server to prove that it has read the ticket, which takes a round more.
#[test]
fn kazoo_with_ticket() {
    let (server, kdc, _dir) = start_with_tickets("bob", &[]);
    kdc.kinit("bob", 600);
    let program = "import sys, kazoo.client as k\n\
        c = k.KazooClient(sys.argv[1], sasl_options={'mechanism': 'GSSAPI'})\n\
        c.start(); c.create('/a', b'x'); print(c.get('/a')[0]); c.stop()";
    let address = format!("localhost:{}", server.address.port());
    assert_prints(python().args(["-c", program, &address]).envs(kdc.environment()), "b'x'");
}

/// A client that has logged in creates a node for itself, first at a Corral follower of an Apache leader, then at an
/// Apache follower of a Corral leader.
#[test]
fn logins_count_everywhere() {
    let corral = Implementation::Corral;
    let apache = ZOOKEEPER;
    for [follower, leader] in [[&corral, &apache], [&apache, &corral]] {
        let mut ensemble = Ensemble::new(3, 0);
        let jaas = write_jaas(ensemble.dir(1), &bobs_sections());
        ensemble.set(PROVIDER);
        ensemble.set_for_member(1, &format!("sasl.jaasFile={}", jaas.display()));
        ensemble.start_each(&[follower, leader, leader]);
        let address = ensemble.address(1);
        let mut bob = eventually("the follower takes logins", || log_in(address, "bob", "bobsecret").ok());
        let creator_only = encode_acls([Acl { perms: perms::ALL, scheme: Some("auth"), id: Some("") }].into_iter());
        let acl = AclList::from_encoded(&creator_only).expect("a list");
        bob.request(&Request::Create(CreateRequest { path: "/own", data: None, acl, flags: 0 })).expect("he is known");
        let own = Request::GetData(PathWatch { path: "/own", watch: false });
        bob.request(&own).expect("it is his");
        for id in 1..=3 {
            let mut stranger = connect(&[ensemble.address(id)]);
            stranger.request(&Request::Sync(Some("/"))).expect("there is a leader");
            assert_eq!(stranger.request(&own).map(drop).unwrap_err().code(), Some(ErrorCode::NoAuth), "at member {id}");
        }
    }
}
