//! TLS for clients, with a real server: who is served, who is not and why, and that nobody suffers from others.

use corral_net::Endpoint;
use corral_net::client::{BlockingClient, Session, four_letter_word};
use corral_net::tls::{ClientConfig, ServerName, Stream};
use corral_proto::acl::{AclList, encode_acls, perms};
use corral_proto::request::{CreateRequest, PathWatch, Request, SetAclRequest};
use corral_proto::{Acl, ErrorCode};
use corral_testkit::output::{run, without_data_report};
use corral_testkit::tls::{Ca, config, connect, options, peer_stores, settings, who_am_i};
use corral_testkit::{
    self, Server, WAIT_MAX, assert_refused, command, create, eventually, get, high_water_mib, http, set, temp_dir,
    wait_until,
};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::sync::Arc;

/// A server with these settings besides those for TLS, and the CA that it trusts.
fn start(dir: &Path, more: &[&str]) -> (Server, Ca) {
    let ca = Ca::new(dir, "ca");
    let own = settings(&ca.issue("server"), &ca.path);
    let own: Vec<&str> = own.iter().map(String::as_str).chain(more.iter().copied()).collect();
    (Server::start(&dir.join("data"), &own), ca)
}

fn secure(server: &Server) -> SocketAddr {
    server.secure.expect("it has a port for TLS")
}

#[test]
fn a_certificate_is_an_identity_for_access_lists() {
    let dir = temp_dir();
    let (server, ca) = start(dir.path(), &["X509AuthenticationProvider.superUser=CN=root,O=Lab"]);
    let as_client = |name: &str| connect(secure(&server), &config(&options(Some(&ca.issue(name)), &ca.path))).unwrap();
    let mut bob = as_client("bob");
    let mut eve = as_client("eve");
    let mut root = as_client("root");
    let id = |scheme: &str, id: &str| (scheme.to_owned(), id.to_owned());
    assert_eq!(who_am_i(&mut bob), [id("ip", "127.0.0.1"), id("x509", "CN=bob,O=Lab")]);
    let ids = [id("ip", "127.0.0.1"), id("super", "CN=root,O=Lab"), id("x509", "CN=root,O=Lab")];
    assert_eq!(who_am_i(&mut root), ids);
    let only_bob = encode_acls([Acl { perms: perms::ALL, scheme: Some("x509"), id: Some("CN=bob,O=Lab") }].into_iter());
    let acl = AclList::from_encoded(&only_bob).unwrap();
    let create = Request::Create(CreateRequest { path: "/bob", data: Some(b"1"), acl, flags: 0 });
    bob.request(&create).unwrap();
    let read = Request::GetData(PathWatch { path: "/bob", watch: false });
    for (client, expected) in [
        (&mut bob, None),
        (&mut root, None),
        (&mut eve, Some(ErrorCode::NoAuth)),
        (&mut server.client(), Some(ErrorCode::NoAuth)),
    ] {
        assert_eq!(client.request(&read).err().and_then(|error| error.code()), expected);
    }
    // The identity needs no proof beyond the handshake, and there is none without TLS.
    let prove = Request::Auth { scheme: Some("x509"), auth: Some(b"") };
    bob.request(&prove).unwrap();
    assert_eq!(server.client().request(&prove).unwrap_err().code(), Some(ErrorCode::AuthFailed));
}

#[test]
fn large_nodes_words_and_both_versions_work_with_tls() {
    let dir = temp_dir();
    let (server, ca) = start(dir.path(), &[]);
    let bob = ca.issue("bob");
    let large: Vec<u8> = (0..1_000_000_u32).map(|n| (n % 251) as u8).collect();
    for version in ["TLSv1.2", "TLSv1.3"] {
        let mut options = options(Some(&bob), &ca.path);
        assert!(options.offer.set_versions(version).is_empty());
        let config = config(&options);
        let mut client = connect(secure(&server), &config).unwrap();
        let path = format!("/{version}");
        create(&mut client, &path, b"").unwrap();
        set(&mut client, &path, &large).unwrap();
        assert!(get(&mut client, &path) == Some(large.clone()), "{version}");
        for (word, answer) in [("ruok", "imok"), ("isro", "rw")] {
            let endpoint = Endpoint::with_tls(secure(&server), "127.0.0.1", &config).unwrap();
            assert_eq!(four_letter_word(endpoint, word, WAIT_MAX).unwrap(), answer);
        }
        client.close().unwrap();
    }
    assert_eq!(server.metric("zk_unsuccessful_handshake"), 0.0);
    assert!(server.metric("zk_tls_certificate_days_left") > 365.0);
}

#[test]
fn whoever_is_refused_is_told_why() {
    let dir = temp_dir();
    let (server, ca) = start(dir.path(), &[]);
    let other = Ca::new(dir.path(), "other");
    let refused = |own: Option<&Path>, trusted: &Path| {
        connect(secure(&server), &config(&options(own, trusted))).map(drop).unwrap_err().to_string()
    };
    let prefix = format!("{}: cannot connect: ", secure(&server));
    for (error, words) in [
        (refused(None, &ca.path), "it requires a client certificate; configure a key store"),
        (refused(Some(&other.issue("eve")), &ca.path), "it does not accept this side's certificate"),
        (refused(Some(&ca.issue("bob")), &other.path), "its certificate is not signed by any CA in the trust store"),
    ] {
        assert!(error.starts_with(&prefix), "{error}");
        assert!(error.contains(words), "{error}");
    }
    let plain = BlockingClient::connect(secure(&server), Session::new(WAIT_MAX), WAIT_MAX).map(drop).unwrap_err();
    assert!(plain.to_string().ends_with("the server requires TLS on this port"), "{plain}");
    let config = config(&options(Some(&ca.issue("bob")), &ca.path));
    let plain = connect(server.address, &config).map(drop).unwrap_err().to_string();
    assert!(plain.contains("is this its TLS port?") || plain.contains("it does not speak TLS"), "{plain}");
    eventually("all failures are counted", || (server.metric("zk_unsuccessful_handshake") == 4.0).then_some(()));
    let is_about_eve = |line: &str| {
        ["WARN", "127.0.0.1:", "not signed by any CA", "subject CN=eve,O=Lab; issuer CN=other"]
            .iter()
            .all(|part| line.contains(part))
    };
    eventually("the log names address, identity and reason", || {
        server.log_text().lines().find(|line| is_about_eve(line)).map(drop)
    });
}

/// As Kubernetes does it: a link points to another directory.
#[test]
fn new_certificates_are_taken_and_no_connection_is_lost() {
    let dir = temp_dir();
    let at = |name: &str| dir.path().join(name);
    let cas = ["..1", "..2"].map(|version| {
        std::fs::create_dir(at(version)).unwrap();
        let ca = Ca::new(&at(version), "ca");
        ca.issue("server");
        ca
    });
    symlink("..1", at("..data")).unwrap();
    for name in ["ca.pem", "server.pem"] {
        symlink(format!("..data/{name}"), at(name)).unwrap();
    }
    let settings = settings(&at("server.pem"), &at("ca.pem"));
    let settings: Vec<&str> = settings.iter().map(String::as_str).collect();
    let server = Server::start(&at("data"), &settings);
    let [old, new] = cas.each_ref().map(|ca| config(&options(Some(&ca.issue("bob")), &ca.path)));
    let mut client = connect(secure(&server), &old).unwrap();
    assert!(connect(secure(&server), &new).is_err());
    symlink("..2", at("..new")).unwrap();
    std::fs::rename(at("..new"), at("..data")).unwrap();
    eventually("a client of the new CA is served", || connect(secure(&server), &new).ok());
    assert!(connect(secure(&server), &old).is_err());
    create(&mut client, "/still-here", b"").expect("the connection has outlived its CA");
    assert!(server.log_text().contains("the certificates have changed: CN=server,O=Lab, valid until 4000-01-01"));
}

/// Regression: such a renewal was taken, and nobody could connect any more.
#[test]
fn a_renewal_that_clients_would_reject_keeps_the_old_certificate_and_raises_the_alert() {
    let dir = temp_dir();
    let (server, ca) = start(dir.path(), &[]);
    let client = config(&options(Some(&ca.issue("bob")), &ca.path));
    for (renewed, why) in [
        (ca.issue_for_clients_only("client"), "extendedKeyUsage without serverAuth"),
        (Ca::new(dir.path(), "other").issue("foreign"), "is not signed by any CA in the trust store"),
        (ca.issue_for("lost", &["zk9.example.com".to_owned()], 4000), "matches none of the old certificate's hosts"),
    ] {
        std::fs::rename(renewed, dir.path().join("server.pem")).unwrap();
        wait_until(why, || server.log_text().contains(why) && server.metric("zk_tls_reload_rejected") == 1.0);
        connect(secure(&server), &client).expect("the old certificate is still in use");
    }
    ca.issue("server");
    eventually("a good one ends the alert", || (server.metric("zk_tls_reload_rejected") == 0.0).then_some(()));
}

#[test]
fn an_expired_key_before_a_valid_one_is_passed_over() {
    let dir = temp_dir();
    let ca = Ca::new(dir.path(), "ca");
    let both = [ca.issue_until("old", 2001), ca.issue("new")].map(|path| std::fs::read(path).unwrap());
    std::fs::write(dir.path().join("both.pem"), both.concat()).unwrap();
    let settings = settings(&dir.path().join("both.pem"), &ca.path);
    let server = Server::start(&dir.path().join("data"), &Vec::from_iter(settings.iter().map(String::as_str)));
    assert!(server.banner.contains("CN=new,O=Lab"), "{}", server.banner);
}

/// The response to a request over HTTPS, in which the sender's certificate is its identity.
fn https(admin: SocketAddr, config: &Arc<ClientConfig>, path: &str) -> std::io::Result<String> {
    let name = ServerName::try_from("localhost").unwrap();
    let mut stream = Stream::client(TcpStream::connect(admin)?, config.clone(), name, true)?;
    write!(stream, "GET {path} HTTP/1.1\r\nHost: localhost\r\nAuthorization: x509\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}

#[test]
fn operators_may_use_https() {
    let dir = temp_dir();
    let ca = Ca::new(dir.path(), "ca");
    let stores = peer_stores(&ca.issue("server"), &ca.path);
    let stores: Vec<&str> = stores.lines().collect();
    let start = |name: &str, more: &[&str]| {
        let settings = [&["admin.enableServer=true", "admin.serverPort=0"], &stores[..], more].concat();
        Server::start(&dir.path().join(name), &settings)
    };
    let [bob, nobody] = [Some(ca.issue("bob")), None].map(|own| config(&options(own.as_deref(), &ca.path)));
    // One port for both.
    let server = start("both", &["admin.portUnification=true"]);
    let admin = server.admin.unwrap();
    for path in ["/", "/metrics", "/commands/stat"] {
        assert!(https(admin, &nobody, path).unwrap().starts_with("HTTP/1.1 200 OK"), "{path}");
        assert_eq!(http::get(admin, path).0, 200, "{path}");
    }
    assert!(server.metric("zk_quorum_tls_certificate_days_left") > 365.0);
    // HTTPS alone, and only for those with a certificate.
    let server = start("secure", &["admin.forceHttps=true", "admin.needClientAuth=true"]);
    assert!(server.banner.contains("https://"), "{}", server.banner);
    let admin = server.admin.unwrap();
    let page = https(admin, &bob, "/").unwrap();
    assert!(page.contains("Strict-Transport-Security"));
    assert!(page.contains("CN=server,O=Lab, valid until 4000"));
    let error = https(admin, &nobody, "/").unwrap_err().to_string();
    assert!(error.contains("it requires a client certificate"), "{error}");
    let mut plain = TcpStream::connect(admin).unwrap();
    plain.write_all(b"GET / HTTP/1.1\r\n\r\n").unwrap();
    let mut answer = Vec::new();
    plain.read_to_end(&mut answer).unwrap();
    assert_eq!(answer.first(), Some(&0x15), "an alert");
    // A certificate is an identity for the commands that need one.
    let only_bob = encode_acls([Acl { perms: perms::ALL, scheme: Some("x509"), id: Some("CN=bob,O=Lab") }].into_iter());
    let acl = AclList::from_encoded(&only_bob).unwrap();
    server.client().request(&Request::SetAcl(SetAclRequest { path: "/", acl, version: -1 })).unwrap();
    let eve = config(&options(Some(&ca.issue("eve")), &ca.path));
    let statuses =
        [&bob, &eve].map(|who| https(admin, who, "/commands/snapshot?streaming=false").unwrap()[9..12].to_owned());
    assert_eq!(statuses, ["200", "403"]);
}

#[test]
fn others_are_served_whatever_some_clients_do() {
    let dir = temp_dir();
    let limits = ["netty.server.outstandingHandshake.limit=20", "maxClientCnxns=0"];
    let ca = Ca::new(dir.path(), "ca");
    let own = settings(&ca.issue("server"), &ca.path);
    let own: Vec<&str> = own.iter().map(String::as_str).chain(limits).collect();
    let mut command = command(&dir.path().join("data"), &own);
    command.args(["--log", "info,corral_server::process::client_ports::tls_acceptor=debug"]);
    let server = Server::run(command);
    let open = || {
        let stream = TcpStream::connect(secure(&server)).unwrap();
        stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
        stream
    };
    let mut garbage = open();
    garbage.write_all(&[b'x'; 100]).unwrap();
    // An alert, and then the end.
    let mut answer = Vec::new();
    garbage.read_to_end(&mut answer).unwrap();
    assert_eq!(answer.first(), Some(&0x15));
    // Half of a ClientHello, and clients that say nothing at all.
    let mut half = open();
    half.write_all(b"\x16\x03\x01\x02\0\x01\0\x01\xfc\x03\x03").unwrap();
    let silent: Vec<TcpStream> = (0..40).map(|_| open()).collect();
    let config = config(&options(Some(&ca.issue("bob")), &ca.path));
    let mut client = connect(secure(&server), &config).expect("the oldest handshakes make room");
    create(&mut client, "/a", b"").unwrap();
    assert!(server.metric("zk_tls_handshake_exceeded") > 0.0);
    assert!(server.metric("zk_outstanding_tls_handshake") <= 20.0);
    assert!(high_water_mib(server.pid()) < 500);
    drop(silent);
    assert!(server.log_text().contains("has failed: it does not speak TLS"), "{}", server.log_text());
}

#[test]
fn a_client_that_says_nothing_is_closed_in_time() {
    let dir = temp_dir();
    let (server, _) = start(dir.path(), &["nio.sessionlessCnxnTimeout=200"]);
    for sent in [&b""[..], b"\x16\x03\x01\x02\0\x01"] {
        let mut stream = TcpStream::connect(secure(&server)).unwrap();
        stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
        stream.write_all(sent).unwrap();
        assert_eq!(stream.read(&mut [0; 10]).unwrap_or(0), 0);
    }
}

#[test]
fn a_server_does_not_start_with_certificates_that_cannot_be_used() {
    let dir = temp_dir();
    let ca = Ca::new(dir.path(), "ca");
    let data = dir.path().join("data");
    let missing = dir.path().join("nothing.pem");
    let old = ca.issue_until("old", 2001);
    let refused = |own: &Path, trusted: &Path, words: &str| {
        let settings = settings(own, trusted);
        assert_refused(&data, &settings.iter().map(String::as_str).collect::<Vec<_>>(), 1, &[words]);
    };
    refused(&missing, &ca.path, &format!("ssl.keyStore.location: {}: there is no such file", missing.display()));
    refused(&old, &ca.path, "old.pem: the certificate of CN=old,O=Lab expired on 2001-01-01; renew it");
    refused(&ca.issue("server"), &missing, "ssl.trustStore.location: ");
    let check = |own: &Path| {
        let settings = settings(own, &ca.path);
        let mut command = command(&data, &settings.iter().map(String::as_str).collect::<Vec<_>>());
        let checked = run(command.arg("--check-config"));
        (checked.code, without_data_report(checked.out.as_bytes()))
    };
    let (code, output) = check(&ca.issue("server"));
    assert!(code == Some(0), "{output}");
    assert!(output.ends_with("\ncertificate: CN=server,O=Lab, valid until 4000-01-01\nok\n"), "{output}");
    let (code, output) = check(&ca.issue_for_clients_only("client"));
    assert!(code == Some(2), "{output}");
    assert!(output.contains("clients would reject the certificate of CN=client,O=Lab"), "{output}");
    let (code, output) = check(&old);
    assert!(code == Some(2), "{output}");
    assert!(output.starts_with("error: ssl.keyStore.location: "), "{output}");
}
