//! The four-letter words of a running server, as monitoring tools and clients read them.

use corral_net::client::{BlockingClient, Session, four_letter_word};
use corral_proto::request::{PathWatch, Request};
use corral_testkit::membership::create_with_flags;
use corral_testkit::{Server, WAIT_MAX, create, eventually, get, temp_dir};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

fn word(server: &Server, word: &str) -> String {
    four_letter_word(server.address, word, WAIT_MAX).expect("the server replies")
}

fn watch(client: &mut BlockingClient, path: &str) {
    client.request(&Request::GetData(PathWatch { path, watch: true })).expect("the node exists");
}

/// kazoo and metrics exporters split the version at its dots.
#[test]
fn the_version_begins_with_three_numbers() {
    let dir = temp_dir();
    let server = Server::start(dir.path(), &[]);
    for (word, before) in [
        ("srvr", "Zookeeper version: "),
        ("stat", "Zookeeper version: "),
        ("envi", "zookeeper.version="),
        ("mntr", "zk_version\t"),
    ] {
        let reply = self::word(&server, word);
        let version = reply.lines().find_map(|line| line.strip_prefix(before)).expect("the reply has a version");
        let numbers: Vec<&str> = version.split('-').next().expect("the version is not empty").split('.').collect();
        assert!(numbers.len() == 3, "{version}");
        assert!(numbers.iter().all(|number| number.parse::<u32>().is_ok()), "{version}");
        let (of, built) = version.split_once(", built on ").unwrap_or((version, ""));
        assert!(of.ends_with(concat!("corral-", env!("CARGO_PKG_VERSION"))), "{version}");
        assert!(built.is_empty() || built.starts_with("20") && built.ends_with(" UTC"), "{version}");
    }
    let reply = word(&server, "envi");
    assert!(reply.starts_with("Environment:\n"), "{reply}");
    assert!(reply.contains("\nos.name=Linux\n"), "{reply}");
    assert!(reply.lines().skip(1).all(|line| line.contains('=')), "{reply}");
}

#[test]
fn envi_describes_the_storage_of_the_log() {
    let dir = temp_dir();
    let server = Server::start(dir.path(), &["log.io=pwrite", "log.sync=fdatasync"]);
    let system = corral_engine::disk::filesystem::FileSystem::of(dir.path()).unwrap();
    let reply = word(&server, "envi");
    let kind = format!("log.fileSystem={}", system.kind);
    let device = format!("log.device={}", system.device);
    for expected in [&kind, &device, "log.writeMode=pwrite/fdatasync"] {
        assert!(reply.lines().any(|line| line == expected), "{expected}: {reply}");
    }
}

/// `echo ruok | nc -N` closes its sending side before the reply comes.
#[test]
fn a_half_closed_connection_gets_its_reply() {
    let dir = temp_dir();
    let server = Server::start(dir.path(), &[]);
    for pieces in [&["ruok"][..], &["ruok\n"], &["ru", "ok"]] {
        let mut stream = TcpStream::connect(server.address).unwrap();
        stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
        for piece in pieces.iter() {
            stream.write_all(piece.as_bytes()).unwrap();
        }
        stream.shutdown(Shutdown::Write).unwrap();
        let mut reply = String::new();
        stream.read_to_string(&mut reply).unwrap();
        assert_eq!(reply, "imok", "{pieces:?}");
    }
    assert_eq!([word(&server, "isro"), word(&server, "gtmk")], ["rw", "306"]);
}

#[test]
fn watches_are_listed_by_session_and_by_path() {
    let dir = temp_dir();
    // With the replica on a core of its own, at least one client is on another core.
    let server = Server::start(dir.path(), &["coreThreads=2", "replica.ownCore=true"]);
    let [mut one, mut other] = [server.client(), server.client()];
    for path in ["/a", "/b"] {
        create(&mut one, path, b"").unwrap();
    }
    watch(&mut one, "/a");
    watch(&mut one, "/b");
    watch(&mut other, "/a");
    let [first, second] = [&one, &other].map(|client| format!("{}", client.session().id));
    assert_eq!(word(&server, "wchs"), "2 connections watching 2 paths\nTotal watches:3\n");
    assert_eq!(word(&server, "wchc"), format!("{first}\n\t/a\n\t/b\n{second}\n\t/a\n\n"));
    assert_eq!(word(&server, "wchp"), format!("/a\n\t{first}\n\t{second}\n/b\n\t{first}\n\n"));
    drop(one);
    eventually("the watches of a closed connection are removed", || {
        (word(&server, "wchs") == "1 connections watching 1 paths\nTotal watches:1\n").then_some(())
    });
}

/// Another thread writes the replies, while connections end and their slots go to new ones.
#[test]
fn each_of_many_connections_gets_the_reply_to_its_own_word() {
    let dir = temp_dir();
    let server = Server::start(dir.path(), &["coreThreads=2", "maxClientCnxns=0"]);
    let mut client = server.client();
    create(&mut client, "/a", b"").unwrap();
    watch(&mut client, "/a");
    let send_word = |word: &str| {
        let mut stream = TcpStream::connect(server.address).unwrap();
        stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
        stream.write_all(word.as_bytes()).unwrap();
        stream
    };
    let words = [("wchs", "1 connections watching 1 paths"), ("mntr", "zk_"), ("ruok", "imok"), ("wchp", "/a\n")];
    let mut waiting = Vec::new();
    for (word, begins) in words.into_iter().cycle().take(200) {
        drop(send_word("envi"));
        waiting.push((send_word(word), begins));
    }
    for (mut stream, begins) in waiting {
        let mut reply = String::new();
        stream.read_to_string(&mut reply).unwrap();
        assert!(reply.starts_with(begins), "{reply:?} instead of {begins:?}");
    }
}

#[test]
fn srst_and_crst_reset_the_statistics() {
    let dir = temp_dir();
    let server = Server::start(dir.path(), &[]);
    let mut client = server.client();
    create(&mut client, "/a", b"").unwrap();
    for _ in 0..100 {
        get(&mut client, "/a");
    }
    let number = |reply: &str, before: &str| {
        let line = reply.lines().find_map(|line| line.trim().strip_prefix(before)).expect("the reply has this line");
        line.split(['/', ',', ')']).map(|number| number.parse::<f64>().expect("a number")).collect::<Vec<_>>()
    };
    let reply = word(&server, "srvr");
    let latency = number(&reply, "Latency min/avg/max: ");
    assert!(latency[0] <= latency[1], "{reply}");
    assert!(latency[1] <= latency[2], "{reply}");
    assert!(number(&reply, "Received: ")[0] > 100.0, "{reply}");
    assert_eq!(word(&server, "srst"), "Server stats reset.\n");
    assert!(number(&word(&server, "srvr"), "Received: ")[0] < 10.0);
    let received = |reply: String| {
        let own =
            reply.lines().find(|line| line.contains("sid=")).expect("the client's connection is listed").to_owned();
        own.split("recved=").nth(1).and_then(|rest| rest.split(',').next()?.parse::<u64>().ok()).expect("a number")
    };
    assert!(received(word(&server, "cons")) > 100);
    assert_eq!(word(&server, "crst"), "Connection stats reset.\n");
    assert!(received(word(&server, "cons")) < 10);
    // The reset changes only statistics. The connection still works.
    create(&mut client, "/b", b"").unwrap();
}

/// Regression: the server then took all clients for dead that were connected for longer than their timeout.
#[test]
fn crst_closes_no_connection() {
    let dir = temp_dir();
    let server =
        Server::start(dir.path(), &["tickTime=100", "maxSessionTimeout=5000", "nio.sessionlessCnxnTimeout=1000"]);
    let session = Session::new(Duration::from_secs(5));
    let mut client = BlockingClient::connect(server.address, session, WAIT_MAX).expect("the server serves");
    let uptime_ms = || server.metric("zk_uptime");
    let began = uptime_ms();
    eventually("the connection is older than its timeout", || {
        get(&mut client, "/");
        (uptime_ms() > began + 5200.0).then_some(())
    });
    assert_eq!(word(&server, "crst"), "Connection stats reset.\n");
    let reset = uptime_ms();
    eventually("the server has looked at its connections twice", || {
        assert!(word(&server, "cons").contains("sid="), "the client was heard a moment ago");
        (uptime_ms() > reset + 2500.0).then_some(())
    });
    get(&mut client, "/");
}

#[test]
fn sessions_their_nodes_and_connections_are_dumped() {
    let dir = temp_dir();
    let server = Server::start(dir.path(), &[]);
    let mut client = server.client();
    create_with_flags(&mut client, "/e", 1).unwrap();
    let session = client.session().id;
    let reply = word(&server, "dump");
    let lines: Vec<&str> = reply.lines().collect();
    let is_date = |line: &str| {
        let date = line.strip_prefix("1 expire at ").and_then(|rest| rest.strip_suffix(':')).unwrap_or_default();
        let words: Vec<&str> = date.split(' ').collect();
        words.len() == 6 && words[3].len() == 8 && words[4] == "UTC" && words[5].starts_with("20")
    };
    assert!(is_date(lines[2]), "{reply}");
    assert!(is_date(lines[10]), "{reply}");
    let id = format!("\t{session}");
    let rest = [lines[2], lines[10]];
    let ip = lines[11].strip_suffix(&format!(" sessionId: {session}")).expect("the session");
    assert!(ip.starts_with("\tip: /127.0.0.1:"), "{reply}");
    let all = [
        "SessionTracker dump:",
        "Session Sets (1)/(1):",
        rest[0],
        &id,
        "ephemeral nodes dump:",
        "Sessions with Ephemerals (1):",
        &format!("{session}:"),
        "\t/e",
        "Connections dump:",
        "Connections Sets (1)/(1):",
        rest[1],
        lines[11],
    ];
    assert_eq!(lines, all);
}

/// The digests of two members can be compared: the same txns give the same digest.
#[test]
fn hash_reports_the_tree_digest_of_every_128th_txn() {
    let dir = temp_dir();
    let server = Server::start(dir.path(), &[]);
    assert_eq!(word(&server, "hash"), "");
    let mut client = server.client();
    // The first txn opened the session.
    for n in 2..=300 {
        create(&mut client, &format!("/n{n}"), b"data").unwrap();
    }
    let reply = word(&server, "hash");
    let lines: Vec<(&str, &str)> = reply.lines().filter_map(|line| line.split_once(": ")).collect();
    assert_eq!(lines.iter().map(|line| line.0).collect::<Vec<_>>(), ["80", "100"], "{reply}");
    assert!(lines.iter().all(|line| line.1.parse::<i64>().is_ok()), "{reply}");
    assert!(lines[0].1 != lines[1].1, "{reply}");
    drop(client);
    drop(server);
    let again = Server::start(dir.path(), &[]);
    assert_eq!(word(&again, "hash"), reply, "a restart computes the digests again from the log");
    assert_eq!(again.metric("zk_digest_mismatches_count"), 0.0);
}

/// Regression: Zabbix's template marked these items as unsupported.
#[test]
fn a_standalone_server_without_tls_reports_zero_where_zookeeper_does() {
    let dir = temp_dir();
    let server = Server::start(dir.path(), &[]);
    create(&mut server.client(), "/a", b"").unwrap();
    let names = "diff_count snap_count looking_count revalidate_count avg_election_time cnt_election_time proposal_count \
        cnt_follower_sync_time unsuccessful_handshake outstanding_tls_handshake";
    for name in names.split(' ') {
        assert_eq!(server.metric(&format!("zk_{name}")), 0.0, "{name}");
    }
}
