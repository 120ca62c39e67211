//! Data moves from a real Apache server to a Corral server and back. Clients see the same tree on each side, and
//! keep their sessions.

use corral_net::client::{BlockingClient, Session};
use corral_proto::acl::{Acl, encode_acls, perms};
use corral_proto::request::{CreateRequest, PathVersion, PathWatch, Request};
use corral_proto::response::Response;
use corral_proto::{AclList, Stat};
use corral_server::process::embedded::{Embedded, EmbeddedOptions};
use corral_testkit::output::{Run, run};
use corral_testkit::ports::Ports;
use corral_testkit::subtrees::Sample;
use corral_testkit::zookeeper::{Release, Standalone};
use corral_testkit::{Server, WAIT_MAX, create, http, set, temp_dir};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// A password for nodes that not everybody may read.
const USER: &[u8] = b"user:secret";

#[test]
fn data_of_3_9_moves_to_corral_and_back() {
    data_moves_to_corral_and_back(Release::V3_9, "");
}

/// The snapshots of 3.8.0 have no last zxid at their end.
#[test]
fn data_of_3_8_moves_to_corral_and_back() {
    data_moves_to_corral_and_back(Release::V3_8, "");
}

#[test]
fn data_with_snappy_moves_to_corral_and_back() {
    data_moves_to_corral_and_back(Release::V3_9, "snappy");
}

#[test]
fn data_with_gzip_moves_to_corral_and_back() {
    data_moves_to_corral_and_back(Release::V3_9, "gz");
}

/// Starts a server that takes frequent snapshots, with `more` lines in its configuration.
fn start(release: Release, data: &Path, logs: &Path, compression: &str, more: &str) -> Standalone {
    let settings =
        format!("dataLogDir={}\nextendedTypesEnabled=true\nmaxSessionTimeout=600000\n{more}", logs.display());
    let properties = ["snapCount=20", "preAllocSize=64", &format!("snapshot.compression.method={compression}")];
    Standalone::start(release, data, &settings, &properties.map(|property| format!("zookeeper.{property}")))
}

fn connect(address: SocketAddr, session: Session) -> BlockingClient {
    let mut client = BlockingClient::connect(address, session, WAIT_MAX).unwrap();
    client.request(&Request::Auth { scheme: Some("digest"), auth: Some(USER) }).unwrap();
    client
}

/// Creates nodes of every kind, and enough transactions for several snapshots.
fn fill(client: &mut BlockingClient) {
    let node = |path, data| CreateRequest { path, data, acl: AclList::OPEN, flags: 0 };
    let own = [Acl { perms: perms::ALL, scheme: Some("auth"), id: Some("") }];
    let read = [
        Acl { perms: perms::READ, scheme: Some("world"), id: Some("anyone") },
        Acl { perms: perms::ALL, scheme: Some("ip"), id: Some("127.0.0.1") },
    ];
    let own = encode_acls(own.into_iter());
    let read = encode_acls(read.into_iter());
    let [own, read] = [&own, &read].map(|list| AclList::from_encoded(list).unwrap());
    let big: Vec<u8> = (0..900_000u32).map(|n| (n * 7) as u8).collect();

    let requests = [
        Request::Create(node("/a", Some(b"data"))),
        Request::Create(node("/a/null", None)),
        Request::Create(node("/a/\u{e9}\u{20ac}", Some(b""))),
        Request::Create(node("/a/big", Some(&big))),
        Request::Create(CreateRequest { acl: own, ..node("/a/own", Some(b"secret")) }),
        Request::Create(CreateRequest { acl: read, ..node("/a/read", None) }),
        Request::Create(CreateRequest { flags: 2, ..node("/a/n-", None) }),
        Request::Create(CreateRequest { flags: 1, ..node("/a/ephemeral", Some(b"mine")) }),
        Request::CreateContainer(CreateRequest { flags: 4, ..node("/container", None) }),
        Request::Create(node("/container/child", None)),
        Request::CreateTtl(CreateRequest { flags: 5, ..node("/ttl", None) }, 1 << 35),
        Request::Create(node("/zookeeper/quota/a", None)),
        Request::Create(node("/zookeeper/quota/a/zookeeper_limits", Some(b"count=100,bytes=-1"))),
        Request::Create(node("/zookeeper/quota/a/zookeeper_stats", Some(b"count=0,bytes=0"))),
    ];
    for request in &requests {
        client.request(request).unwrap_or_else(|error| panic!("{error}: {request:?}"));
    }

    for n in 0..60 {
        let path = format!("/a/gone-{n}");
        create(client, &path, b"x").unwrap();
        set(client, "/a", path.as_bytes()).unwrap();
        client.request(&Request::Delete(PathVersion { path: &path, version: 0 })).unwrap();
    }
}

type Node = (Option<Vec<u8>>, Stat, Vec<u8>);

/// All nodes as a client sees them, except those that each server writes by itself.
fn dump(client: &mut BlockingClient) -> BTreeMap<String, Node> {
    let mut tree = BTreeMap::new();
    let mut todo = vec!["/".to_owned()];
    while let Some(path) = todo.pop() {
        let watched = PathWatch { path: &path, watch: false };
        let Response::Children(names) = client.request(&Request::GetChildren(watched)).unwrap() else { panic!() };
        let prefix = if path == "/" { "" } else { &path };
        let names = names.iter().filter(|name| !["config", "zookeeper_stats"].contains(name));
        todo.extend(names.map(|name| format!("{prefix}/{name}")));
        let Response::Acl(acl, _) = client.request(&Request::GetAcl(&path)).unwrap() else { panic!() };
        let acl = acl.encoded().to_vec();
        let Response::Data(data, stat) = client.request(&Request::GetData(watched)).unwrap() else { panic!() };
        tree.insert(path.clone(), (data.map(<[u8]>::to_vec), stat, acl));
    }
    tree
}

fn tool<const N: usize>(arguments: [&dyn AsRef<OsStr>; N]) -> Run {
    run(Command::new(env!("CARGO_BIN_EXE_corral-tool")).args(arguments.map(AsRef::as_ref)))
}

fn data_moves_to_corral_and_back(release: Release, compression: &str) {
    let dir = temp_dir();
    let [apache, logs, corral, back] = ["apache", "logs", "corral", "back"].map(|name| dir.path().join(name));
    let server = start(release, &apache, &logs, compression, "");
    let mut client = connect(server.address, Session::new(Duration::from_secs(600)));
    fill(&mut client);
    let before = dump(&mut client);
    let session = client.session();
    assert_eq!(before.len(), 16, "{:?}", before.keys());
    let words: [&dyn AsRef<OsStr>; 5] = [&"import", &apache, &corral, &"--log-dir", &logs];
    tool(words).expect_message(2, "stop the ZooKeeper server first");
    drop(server);

    let out = tool(words).expect_success();
    assert!(out.contains("the tree has the digest that the server computed"), "{out}");
    let settings = ["preAllocSize=1024", "sessionPassword.secrets=public"].map(str::to_owned).to_vec();
    let options = EmbeddedOptions { dir: corral.clone(), settings };
    let server = Embedded::start(&options).unwrap();
    let mut client = connect(server.address(), session);
    assert_eq!(client.session().id, session.id, "the session goes on");
    assert_eq!(dump(&mut client), before);
    let create = CreateRequest { path: "/a/n-", data: None, acl: AclList::OPEN, flags: 3 };
    let Response::Path(path) = client.request(&Request::Create(create)).unwrap() else { panic!() };
    assert_eq!(before.keys().rfind(|path| path.starts_with("/a/n-")).map(|old| old.as_str() < path), Some(true));
    let words: [&dyn AsRef<OsStr>; 3] = [&"export", &corral, &back];
    tool(words).expect_message(1, "a server is running here");
    let before = dump(&mut client);
    let session = client.session();
    server.stop().unwrap();

    tool(words).expect_success();
    let server = start(release, &back, &back, compression, "");
    let mut client = connect(server.address, session);
    assert_eq!(client.session().id, session.id, "the session goes on");
    assert_eq!(dump(&mut client), before);
    client.request(&Request::Create(CreateRequest { path: "/last", flags: 0, ..create })).unwrap();
    let log_text = fs::read_to_string(back.with_extension("log")).unwrap();
    assert!(!log_text.contains("Digests are not matching"), "{log_text}");
}

#[test]
fn a_downloaded_snapshot_starts_both_servers() {
    let dir = temp_dir();
    let [apache, corral, copy] = ["apache", "corral", "copy"].map(|name| dir.path().join(name));
    let server =
        Server::start(&corral, &["admin.serverPort=0", "admin.enableServer=true", "extendedTypesEnabled=true"]);
    let admin = server.admin.unwrap();
    let mut client = connect(server.address, Session::new(Duration::from_secs(600)));
    fill(&mut client);
    let before = dump(&mut client);

    let answer = http::exchange(admin, "GET /commands/snapshot HTTP/1.0\r\nAuthorization: digest user:secret\r\n\r\n");
    let zxid = answer.header("last_zxid").strip_prefix("0x").expect("it succeeds");
    let file = apache.join("version-2").join(format!("snapshot.{zxid}"));
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    fs::write(&file, &answer.body).unwrap();

    tool([&"import", &file, &copy]).expect_success();
    let copied = Embedded::start(&EmbeddedOptions { dir: copy, settings: Vec::new() }).unwrap();
    assert_eq!(dump(&mut connect(copied.address(), Session::new(WAIT_MAX))), before);
    let server = start(Release::V3_9, &apache, &apache, "", "");
    assert_eq!(dump(&mut connect(server.address, Session::new(WAIT_MAX))), before);
    let log_text = fs::read_to_string(apache.with_extension("log")).unwrap();
    assert!(!log_text.contains("Digests are not matching"), "{log_text}");
}

#[test]
fn a_check_finds_what_must_change() {
    let dir = temp_dir();
    let [apache, old] = ["apache", "old"].map(|name| dir.path().join(name));
    // The admin server listens on all addresses.
    let ports = Ports::reserve();
    // A sample of Apache's, which nobody uses.
    let own = "authProvider.1=org.apache.zookeeper.server.auth.KeyAuthenticationProvider";
    let more = format!("admin.enableServer=true\nadmin.serverPort={}\n{own}\nmisspelt.key=1\n", ports.first);
    let server = start(Release::V3_9, &apache, &apache, "", &more);
    let address = server.address.to_string();
    let config = apache.with_extension("cfg");
    let port = ports.first.to_string();
    let by_file = tool([&"migrate", &"--check", &address, &"--admin-port", &port, &"--config", &config]);
    by_file.expect_exit(1);
    assert!(by_file.out.contains("misspelt.key: unknown key"), "{}", by_file.out);

    let everybody = Acl { perms: perms::READ, scheme: Some("world"), id: Some("anyone") };
    let own = [Acl { perms: perms::ALL, scheme: Some("key"), id: Some("1") }, everybody];
    let acl = encode_acls(own.into_iter());
    let create = CreateRequest { path: "/bobs", data: None, acl: AclList::from_encoded(&acl).unwrap(), flags: 0 };
    connect(server.address, Session::new(WAIT_MAX)).request(&Request::Create(create)).unwrap();
    let found = tool([&"migrate", &"--check", &address, &"--admin-port", &port]);
    found.expect_exit(1);
    let unsupported = "key identities, which Corral does not support, have permissions on 1 node: ";
    for part in [unsupported, "misspelt.key: unknown key", "add snapCount=20 to zoo.cfg"] {
        assert!(found.out.contains(part), "{part}: {}", found.out);
    }
    let closed = ports.last.to_string();
    let blind = tool([&"migrate", &"--check", &address, &"--admin-port", &closed]);
    assert!(blind.out.contains("its configuration is not known"), "{}", blind.out);
    let json = tool([&"migrate", &"--check", &address, &"--admin-port", &port, &"--json"]);
    assert!(json.out.contains("\"weight\": \"blocks\""), "{}", json.out);
    drop(server);

    let server = start(Release::V3_9, &old, &old, "", "");
    let address = server.address.to_string();
    let config = old.with_extension("cfg");
    let check = || tool([&"migrate", &"--check", &address, &"--admin-port", &closed, &"--config", &config]);
    let from_process = check();
    from_process.expect_exit(1);
    assert!(from_process.out.contains("add snapCount=20 to zoo.cfg"), "{}", from_process.out);

    let flags = "snapCount=20\npreAllocSize=64\nznode.container.checkIntervalMs=2000000000\n";
    fs::write(&config, fs::read_to_string(&config).unwrap() + flags).unwrap();
    let fine = check();
    assert!(fine.expect_success().contains("nothing blocks a migration to Corral"));
}

#[test]
fn a_check_hides_passwords_and_accepts_a_standalone_servers_own_line() {
    let dir = temp_dir();
    fs::create_dir(dir.path().join("data")).unwrap();
    fs::write(dir.path().join("data/myid"), "1").unwrap();
    let ports = Ports::reserve();
    let settings = format!("admin.enableServer=true\nadmin.serverPort={}\nserver.1=localhost:2888:3888", ports.first);
    let flags = ["zookeeper.ssl.keyStore.password=secret".to_owned()];
    let server = Standalone::start(Release::V3_9, &dir.path().join("data"), &settings, &flags);

    let address = server.address.to_string();
    let config = dir.path().join("data.cfg");
    for port in [ports.first, ports.last] {
        let found = tool([&"migrate", &"--check", &address, &"--admin-port", &port.to_string(), &"--config", &config]);
        assert!(found.out.contains("ssl.keyStore.password=(hidden)"), "{found:#?}");
        assert!(!found.out.contains("secret"), "{found:#?}");
        assert!(!found.out.contains("is not in the list"), "{found:#?}");
    }
}

#[test]
fn a_subtree_is_restored_into_zookeeper() {
    let dir = temp_dir();
    let target = Standalone::start(Release::V3_9, &dir.path().join("data"), "", &[]);
    let sample = Sample::new(1_000);

    let done = sample.restore(target.address, "--apply --auth operator:x").expect_success();
    assert!(done.contains("Restored 1007 nodes."), "{done}");
    sample.assert_restored(target.address);
}
