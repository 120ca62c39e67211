//! Logins with SASL at a real server: what they give, where the users come from, and that bad input harms nobody.

use corral_proto::acl::{AclList, encode_acls, perms};
use corral_proto::request::{CreateRequest, PathWatch, Request};
use corral_proto::response::Response;
use corral_proto::{Acl, ErrorCode};
use corral_testkit::output::without_data_report;
use corral_testkit::sasl::{bobs_sections, log_in, write_jaas};
use corral_testkit::tls::who_am_i;
use corral_testkit::{Server, assert_refused, create, get, high_water_mib, plain_temp_dir, temp_dir};
use std::path::Path;
use std::process::{Command, Stdio};

/// A server with the users `bob` and `root`, and these settings.
fn start(dir: &Path, more: &[&str]) -> Server {
    let jaas = format!("sasl.jaasFile={}", write_jaas(dir, &bobs_sections()).display());
    Server::start(&dir.join("data"), &[&[&*jaas], more].concat())
}

#[test]
fn a_login_is_an_identity_for_access_lists() {
    let dir = temp_dir();
    let server = start(dir.path(), &["superUser=root"]);
    assert!(server.banner.contains("DIGEST-MD5, 2 users"), "{}", server.banner);
    let mut bob = log_in(server.address, "bob", "bobsecret").unwrap();
    let mut root = log_in(server.address, "root", "rootsecret").unwrap();
    let id = |scheme: &str, id: &str| (scheme.to_owned(), id.to_owned());
    assert_eq!(who_am_i(&mut bob), [id("ip", "127.0.0.1"), id("sasl", "bob")]);
    let own = encode_acls([Acl { perms: perms::ALL, scheme: Some("sasl"), id: Some("bob") }].into_iter());
    let acl = AclList::from_encoded(&own).unwrap();
    bob.request(&Request::Create(CreateRequest { path: "/bob", data: Some(b"1"), acl, flags: 0 })).unwrap();
    let read = Request::GetData(PathWatch { path: "/bob", watch: false });
    for (client, expected) in [(&mut bob, None), (&mut root, None), (&mut server.client(), Some(ErrorCode::NoAuth))] {
        assert_eq!(client.request(&read).err().and_then(|error| error.code()), expected);
    }
}

/// An existing installation names the file, and demands logins, only in the flags of Java.
#[test]
fn the_users_of_a_java_server_are_taken_over() {
    let data = temp_dir();
    let dir = plain_temp_dir();
    let at = |name: &str| dir.path().join(name);
    write_jaas(dir.path(), &bobs_sections());
    let flags = "export SERVER_JVMFLAGS=\"$SERVER_JVMFLAGS -Djava.security.auth.login.config=$ZOOCFGDIR/jaas.conf\"\n\
                 CLIENT_JVMFLAGS=-Djava.security.auth.login.config=/client.conf\n";
    std::fs::write(at("java.env"), flags).unwrap();
    let settings = "clientPort=0\nclientPortAddress=127.0.0.1\nadmin.enableServer=false";
    std::fs::write(at("zoo.cfg"), format!("dataDir={}\n{settings}\n", data.path().display())).unwrap();
    let program = || {
        let mut command = Command::new(env!("CARGO_BIN_EXE_corral-server"));
        command.arg("--config").arg(at("zoo.cfg")).stdin(Stdio::null()).stdout(Stdio::piped());
        command.env("SERVER_JVMFLAGS", "-Xmx1g -Dzookeeper.sessionRequireClientSASLAuth=true");
        command
    };
    let checked = program().arg("--check-config").output().unwrap();
    let expected = "security: sessionRequireClientSASLAuth=true ($SERVER_JVMFLAGS)\n\
                    security: sasl.jaasFile=DIR/jaas.conf (DIR/java.env:1)\n\
                    access: clients: with a SASL login; snapshots: nobody; \
                    sessions: only their owners, once all members support the automatic secret\nsasl: DIGEST-MD5, 2 users\nok\n";
    assert_eq!(without_data_report(&checked.stdout), expected.replace("DIR", dir.path().to_str().unwrap()));
    let server = Server::run(program());
    assert!(server.banner.contains("  access    clients: with a SASL login; snapshots: nobody"), "{}", server.banner);
    assert_eq!(get(&mut log_in(server.address, "bob", "bobsecret").unwrap(), "/none"), None);
    let refused = server.client().request(&Request::WhoAmI).unwrap_err();
    assert_eq!(refused.code(), Some(ErrorCode::SessionClosedRequireSaslAuth));
    drop(server);
    std::fs::remove_file(at("jaas.conf")).unwrap();
    assert_eq!(program().output().unwrap().status.code(), Some(1));
}

#[test]
fn what_is_wrong_with_a_jaas_file_is_one_line() {
    let dir = temp_dir();
    let jaas = write_jaas(dir.path(), "Server {\n  a.B required x=y;\n};");
    let setting = format!("sasl.jaasFile={}", jaas.display());
    assert_refused(&dir.path().join("data"), &[&setting], 1, &["jaas.conf:1: section Server: it has no users"]);
}

#[test]
fn the_users_may_be_in_the_login_module_of_kafka() {
    let dir = temp_dir();
    let module = "org.apache.kafka.common.security.plain.PlainLoginModule";
    let jaas =
        write_jaas(dir.path(), &format!("Server {{ {module} required username=a password=b user_bob=bobsecret; }};"));
    let server = Server::start(&dir.path().join("data"), &[&format!("sasl.jaasFile={}", jaas.display())]);
    assert_eq!(who_am_i(&mut log_in(server.address, "bob", "bobsecret").unwrap())[1].1, "bob");
}

#[test]
fn a_jaas_file_without_a_section_for_clients_gets_a_warning() {
    let dir = temp_dir();
    let jaas = write_jaas(dir.path(), &bobs_sections().replace("Server", "Other"));
    let server = Server::start(&dir.path().join("data"), &[&format!("sasl.jaasFile={}", jaas.display())]);
    server.await_log("no client can log in: ");
}

/// Wrong passwords, long tokens and noise cost nobody else anything, and the log says what happened without a secret.
#[test]
fn bad_logins_harm_nobody() {
    let dir = temp_dir();
    let server = start(dir.path(), &["maxClientCnxns=0"]);
    let mut other = log_in(server.address, "bob", "bobsecret").unwrap();
    create(&mut other, "/a", b"1").unwrap();
    let before = high_water_mib(server.pid());
    let refusal = |tokens: &[Option<&[u8]>]| {
        let mut client = server.client();
        let (last, first) = tokens.split_last().unwrap();
        for token in first.iter() {
            client.request(&Request::Sasl(*token)).unwrap();
        }
        client.request(&Request::Sasl(*last)).err().and_then(|error| error.code())
    };
    let long = vec![b'a'; 1_000_000];
    let failed = Some(ErrorCode::AuthFailed);
    for _ in 0..50 {
        assert_eq!(refusal(&[Some(b""), Some(&long)]), failed);
        assert_eq!(refusal(&[Some(&long), Some(b"\xff\0=\"")]), failed);
        // Apache closes the connection without a word.
        assert_eq!(refusal(&[None]), None);
        let error = log_in(server.address, "bob", "hunter2").unwrap_err().to_string();
        assert!(error.contains("cannot log in: the server rejected the login: AuthFailed (-115)"), "{error}");
        assert_eq!(get(&mut other, "/a"), Some(b"1".to_vec()));
    }
    assert!(matches!(other.request(&Request::WhoAmI), Ok(Response::WhoAmI(_))));
    let grown = high_water_mib(server.pid()) - before;
    assert!(grown < 64, "{grown} MiB more");
    let log = server.log_text();
    for part in
        ["a client at 127.0.0.1 cannot log in: there is no user \"bob\" with this password", "a token of 1000000 bytes"]
    {
        assert!(log.contains(part), "{part}: {log}");
    }
    assert!(!log.contains("hunter2"));
    assert!(!log.contains("bobsecret"));
    assert!(log.matches("cannot log in").count() < 100, "the log has a rate limit: {log}");
}
