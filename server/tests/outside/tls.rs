//! TLS with clients and members from elsewhere: Java clients of two releases with their defaults, kazoo, the C client, `openssl s_client`,
//! ensembles in which a certificate counts at members of the other kind, too, and such whose members use TLS and SASL.

use crate::clients::{python, succeeds};
use crate::common::ensemble::{CHEAP_JVM, Ensemble, Implementation, Writers, connect, debians_zookeeper};
use crate::common::tls::{self, Ca, config, give_to_members, options};
use crate::common::trials::{Test, is_full, test};
use crate::common::{Server, eventually, temp_dir};
use crate::mixed::{leader_dies_and_follows, replace_and_back};
use crate::programs::{beside, program, run};
use corral_net::Endpoint;
use corral_proto::acl::{AclList, encode_acls, perms};
use corral_proto::request::{CreateRequest, PathWatch, Request};
use corral_proto::response::Response;
use corral_proto::{Acl, ErrorCode};
use libtest_mimic::Failed;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A test. The argument is the class path of an Apache release.
type Scene = fn(&str);

/// What the releases may do in another way.
const FOR_EACH: [(&str, Scene); 1] = [("java_client", java_client)];

/// The newer release stands for both here.
const SCENES: [(&str, Scene); 4] = [
    ("certificates_count_everywhere", mixed),
    ("members_of_both_kinds_use_tls", members_with_tls),
    ("members_of_both_kinds_log_in", members_with_sasl),
    ("members_of_both_kinds_change_to_tls_one_by_one", members_change),
];

/// Only the long run has these, because they combine what other tests check separately.
const LONG_RUN: [(&str, Scene); 1] = [("secure_members_are_replaced_one_by_one_and_back", members_are_replaced)];

/// Apache's servers speak TLS with clients only with this.
pub(crate) const NETTY: &str = "serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory";

/// The tests of this module.
pub(crate) fn tests() -> Vec<Test> {
    let mut tests = Vec::new();
    let (debian, other) = (debians_zookeeper(), other_with_netty());
    let has_other = other.is_some();
    for (release, kind) in [("debian", debian), ("other", other)] {
        let missing = kind.is_none().then(|| "needs Java, and the jars of ZooKeeper and netty".to_owned());
        let long_run = LONG_RUN.into_iter().filter(|_| is_full());
        let others = SCENES.into_iter().chain(long_run).filter(|_| (release == "other") == has_other);
        for (name, scene) in FOR_EACH.into_iter().chain(others) {
            let class_path = if let Some(Implementation::Apache(path)) = &kind { path.clone() } else { String::new() };
            tests.push(test(format!("{release}::{name}"), missing.clone(), move || scene(&class_path)));
        }
    }
    let kazoo = python().filter(|python| succeeds(Command::new(python).args(["-c", "import kazoo"])));
    let missing = kazoo.is_none().then(|| "needs Python with kazoo".to_owned());
    tests.push(test("kazoo", missing, move || kazoo_client(&kazoo.expect("the test is not ignored"))));
    let openssl = succeeds(Command::new("openssl").arg("version"));
    let (shell, missing) = secure_c_client();
    tests.push(test("c_client", missing, move || c_client(&shell)));
    tests.push(test("openssl", (!openssl).then(|| "needs openssl".to_owned()), openssl_client));
    tests
}

/// The shell of the C client with TLS and SASL, or why it is missing.
pub(crate) fn secure_c_client() -> (PathBuf, Option<String>) {
    let shell = beside("clients/cli_secure");
    let missing = shell.is_none().then(|| "needs what tests/clients/secure_c_client.sh builds".to_owned());
    (shell.unwrap_or_default(), missing)
}

/// The release whose jars `CORRAL_TEST_ZOOKEEPER_JARS` names, with netty and other libraries of Debian's if they are not there.
#[expect(clippy::disallowed_methods, reason = "the environment names the other release")]
pub(crate) fn other_with_netty() -> Option<Implementation> {
    let jars = std::env::var("CORRAL_TEST_ZOOKEEPER_JARS").ok()?;
    let is_complete = std::fs::read_dir(&jars)
        .ok()?
        .flatten()
        .any(|jar| jar.file_name().to_string_lossy().starts_with("netty-common"));
    // Of two jars with the same class, the first one counts.
    if is_complete {
        return Some(Implementation::Apache(format!("{jars}/*:/usr/share/java/*")));
    }
    let parts = ["buffer", "codec", "common", "handler", "resolver", "transport"];
    let debians = parts.map(|part| format!("/usr/share/java/netty-{part}.jar"));
    let is_there = debians.iter().all(|jar| Path::new(jar).exists());
    is_there.then(|| Implementation::Apache(format!("{}:{jars}/*:/usr/share/java/*", debians.join(":"))))
}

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
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(out.contains(expected), "{out}\n{err}");
}

/// The client offers only the TLS version that is the default of its release.
fn java_client(class_path: &str) {
    let (_server, dir, address) = start();
    let at = |name: &str| dir.path().join(name).display().to_string();
    let mut command = Command::new("java");
    command.args(CHEAP_JVM).args(["-cp", class_path, "-Dzookeeper.client.secure=true"]);
    command.arg("-Dzookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty");
    command.arg(format!("-Dzookeeper.ssl.keyStore.location={}", at("bob.pem")));
    command.arg(format!("-Dzookeeper.ssl.trustStore.location={}", at("ca.pem")));
    command.args(["org.apache.zookeeper.ZooKeeperMain", "-waitforconnection", "-server"]);
    assert_prints(command.arg(format!("localhost:{}", address.port())).arg("whoami"), "x509: CN=bob,O=Lab");
}

fn kazoo_client(python: &Path) {
    let (_server, dir, address) = start();
    let program = "import sys, kazoo.client as k\n\
        c = k.KazooClient(sys.argv[1], use_ssl=True, ca='ca.pem', certfile='bob.pem', keyfile='bob.pem')\n\
        c.start(); c.create('/a', b'x' * 100000); print(len(c.get('/a')[0])); c.stop()";
    assert_prints(Command::new(python).args(["-c", program, &address.to_string()]).current_dir(&dir), "100000");
}

fn c_client(shell: &Path) -> Result<(), Failed> {
    let (_server, dir, address) = start();
    let stores = ["ca.pem", "bob.pem", "bob.pem"].map(|name| dir.path().join(name).display().to_string());
    let mut command = Command::new(program("c_client.sh"));
    run(command.arg(address.to_string()).arg(shell).args(["--ssl", &stores.join(",")]))
}

fn openssl_client() {
    let (_server, dir, address) = start();
    let pipe = format!("printf srvr | openssl s_client -quiet -connect {address} -cert bob.pem -key bob.pem");
    assert_prints(Command::new("sh").args(["-c", &pipe]).current_dir(&dir), "Mode: standalone");
}

/// A client with a certificate creates a node for itself, first at a Corral follower of an Apache leader, then at an Apache
/// follower of a Corral leader.
fn mixed(class_path: &str) {
    let (corral, apache) = (Implementation::Corral, Implementation::Apache(class_path.to_owned()));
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
        let whoever_asks = encode_acls([Acl { perms: perms::ALL, scheme: Some("auth"), id: Some("") }].into_iter());
        let acl = AclList::from_encoded(&whoever_asks).expect("a list");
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
fn each_leads(class_path: &str, settings: &str) {
    let (corral, apache) = (Implementation::Corral, Implementation::Apache(class_path.to_owned()));
    for kinds in [[&corral, &apache, &corral], [&apache, &corral, &apache]] {
        let (dir, mut ensemble) = (temp_dir(), Ensemble::new(3, 0));
        give_to_members(&Ca::new(dir.path(), "ca"), &ensemble);
        ensemble.give_password();
        ensemble.set(settings);
        ensemble.start_each(&kinds);
        leader_dies_and_follows(&mut ensemble, kinds[2]);
    }
}

fn members_with_tls(class_path: &str) {
    each_leads(class_path, "sslQuorum=true");
}

fn members_with_sasl(class_path: &str) {
    each_leads(class_path, SASL);
}

/// Members log in at each other, and accept nobody else.
pub(crate) const SASL: &str =
    "quorum.auth.enableSasl=true\nquorum.auth.learnerRequireSasl=true\nquorum.auth.serverRequireSasl=true";

/// All connections use TLS, and members log in at each other.
fn members_are_replaced(class_path: &str) {
    let (dir, ensemble) = (temp_dir(), Ensemble::new(3, 0));
    let ca = Ca::new(dir.path(), "ca");
    let addresses = [1, 2, 3].map(|id| SocketAddr::new(ensemble.address(id).ip(), 2281));
    let mut hosts = vec!["127.0.0.1".to_owned()];
    hosts.extend(addresses.iter().map(|address| address.ip().to_string()));
    let own = ca.issue_for("member", &hosts, 4000);
    let config = config(&options(Some(&own), &ca.path));
    let servers = addresses.map(|address| Endpoint::with_tls(address, "127.0.0.1", &config).expect("a valid name"));
    let apache = Implementation::Apache(class_path.to_owned());
    replace_and_back(ensemble, &apache, &servers, |ensemble, id| {
        ensemble.give_password_to(id);
        let for_clients = tls::settings_at(addresses[id - 1], &own, &ca.path).join("\n");
        let for_members = tls::peer_stores(&own, &ca.path);
        ensemble.set_for_member(id, &format!("{for_clients}\n{NETTY}\n{for_members}\nsslQuorum=true\n{SASL}"));
    });
}

/// Members of both kinds change from connections without TLS to such with it, in the order that Apache recommends.
fn members_change(class_path: &str) {
    let (corral, apache) = (Implementation::Corral, Implementation::Apache(class_path.to_owned()));
    let kinds = [&corral, &apache, &corral];
    let (dir, mut ensemble) = (temp_dir(), Ensemble::new(3, 0));
    give_to_members(&Ca::new(dir.path(), "ca"), &ensemble);
    ensemble.start_each(&kinds);
    let writers = Writers::start(&ensemble.addresses(), 3);
    for step in ["portUnification=true", "sslQuorum=true", "portUnification=false"] {
        for id in 1..=3 {
            ensemble.set_for_member(id, step);
            ensemble.kill(id);
            ensemble.start(id, kinds[id - 1]);
            ensemble.await_serving(id);
            writers.await_more(50);
        }
    }
    ensemble.check(&writers.finish());
}
