//! What the operator on call sees and can do: the members, the load, the listings, and the end of a session.

use corral_net::client::{BlockingClient, four_letter_word};
use corral_proto::acl::{encode_acls, perms};
use corral_proto::multi::{MultiReadRequest, ReadOp};
use corral_proto::request::{CreateRequest, PathVersion, PathWatch, SetAclRequest, SetDataRequest};
use corral_proto::{Acl, AclList, ErrorCode, MultiOp, MultiRequest, Request, SessionId};
use corral_testkit::ensemble::{CORRAL, Ensemble};
use corral_testkit::operator::{
    admin, assert_expired, await_disconnection, check_that_sessions_end, enable_admin, order, query,
};
use corral_testkit::pinned::names_in;
use corral_testkit::{
    Server, WAIT_MAX, connect, create, create_many, eventually, get, high_water_mib, http, set, temp_dir,
};
use serde_json::Value;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;

fn start(dir: &Path, settings: &[&str]) -> Server {
    Server::start(dir, &[&["admin.enableServer=true", "admin.serverPort=0", "coreThreads=2"], settings].concat())
}

/// Three voters and an observer, all of which know each other's status.
fn ensemble_with(settings: &str) -> Ensemble {
    let mut ensemble = Ensemble::new(4, 1);
    enable_admin(&ensemble);
    ensemble.set(settings);
    ensemble.start_all(&CORRAL);
    for id in 1..=4 {
        let knows_all =
            || rows(&query(admin(&ensemble, id), "top")["members"]).all(|member| member["clients"].is_u64());
        eventually("each member knows the others", || knows_all().then_some(()));
    }
    ensemble
}

fn rows(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().expect("it is a list").iter()
}

fn log_in(client: &mut BlockingClient, credentials: &str) {
    client.request(&Request::Auth { scheme: Some("digest"), auth: Some(credentials.as_bytes()) }).unwrap();
}

fn watch_all(client: &mut BlockingClient, paths: &[String]) {
    for some in paths.chunks(200) {
        let requests: Vec<_> = some.iter().map(|path| Request::Exists(PathWatch { path, watch: true })).collect();
        client.pipeline(&requests, |_, _, _| ()).unwrap();
    }
}

#[test]
fn every_way_to_use_a_path_is_attributed_to_it() {
    let dir = temp_dir();
    let server = start(dir.path(), &[]);
    let mut client = server.client();
    log_in(&mut client, "<u>:p");
    log_in(&mut client, "a secret without a user");
    for (path, bytes) in
        [("/plain", 1), ("/between", 1), ("/small", 1), ("/large", 20_000), ("/huge", 900_000), ("/wide", 0)]
    {
        create(&mut client, path, &vec![0; bytes]).unwrap();
    }
    create_many(&mut client, &(0..1500).map(|number| format!("/wide/{number:020}")).collect::<Vec<_>>(), 1);

    let read = |path| PathWatch { path, watch: false };
    let write = |path| SetDataRequest { path, data: None, version: -1 };
    let [mut writes, mut short_reads, mut long_reads] = [const { Vec::new() }; 3];
    let requests = [
        Request::GetData(read("/plain")),
        Request::Multi(MultiRequest::of(&["/plain", "/small"].map(write).map(MultiOp::SetData), &mut writes)),
        Request::GetData(read("/between")),
        Request::SetData(write("/plain")),
        Request::MultiRead(MultiReadRequest::of(&["/small", "/large"].map(ReadOp::GetData), &mut short_reads)),
        Request::MultiRead(MultiReadRequest::of(&[ReadOp::GetData("/huge"); 2], &mut long_reads)),
        Request::GetChildren(read("/wide")),
    ];
    client.pipeline(&requests, |_, header, _| assert_eq!(header.error, 0)).unwrap();

    let top = query(server.admin.unwrap(), "top");
    let load = &top["load"];
    let count = |list: &str, path: &str, measure: &str| {
        let row = rows(&load[list]).find(|row| row["name"] == path).unwrap_or_else(|| panic!("{path}: {load:#}"));
        (row["per_second"][measure].as_f64().unwrap() * load["seconds"].as_f64().unwrap()).round() as u64
    };
    let paths = ["/plain", "/between", "/small", "/large", "/huge", "/wide"];
    assert_eq!(paths.map(|path| count("paths", path, "reads")), [1, 1, 1, 1, 2, 1]);
    assert_eq!(paths.map(|path| count("paths", path, "writes")), [3, 1, 2, 1, 1, 1]);
    assert_eq!(paths.map(|path| count("paths", path, "bytes") / 10_000), [0, 0, 0, 4, 270, 3]);
    assert_eq!(count("subtrees", "/wide", "writes"), 1500);
    assert_eq!(load["sessions"][0]["name"]["identity"], "digest:<u>,digest");
    assert_eq!(top["holders"][0]["client"], load["sessions"][0]["name"]);
    assert_eq!(top["holders"][0]["ephemerals"], 1500);

    assert_eq!(server.metric("zk_cnt_huge_read_per_namespace"), 2.0);
    assert_eq!(server.metric("zk_sum_large_write_per_namespace"), 20_006.0);
    let (_, page) = http::get(server.admin.unwrap(), "/");
    assert!(page.contains("digest:&lt;u&gt;"), "{page}");
    assert!(page.contains("/wide/**"), "{page}");
}

/// Regression: clients whose requests all failed looked like ordinary load.
#[test]
fn every_role_counts_and_shows_the_errors_of_its_own_clients() {
    let ensemble = ensemble_with("enforceQuota=true");
    let mut owner = connect(&[ensemble.address(1)]);
    log_in(&mut owner, "owner:secret");
    let acl = encode_acls([Acl { perms: perms::ALL, scheme: Some("auth"), id: Some("") }].into_iter());
    let acl = AclList::from_encoded(&acl).unwrap();
    owner.request(&Request::Create(CreateRequest { path: "/secret", data: None, acl, flags: 0 })).unwrap();
    for (path, data) in [
        ("/app", ""),
        ("/zookeeper/quota/app", ""),
        ("/zookeeper/quota/app/zookeeper_limits", "count=-1,bytes=-1=;countHardLimit=1"),
        ("/zookeeper/quota/app/zookeeper_stats", ""),
    ] {
        create(&mut owner, path, data.as_bytes()).unwrap();
    }

    let mut stale_check = Vec::new();
    MultiOp::Check(PathVersion { path: "/app", version: 7 }).encode_into(&mut stale_check);
    let requests = [
        Request::Sync(Some("/")),
        Request::GetData(PathWatch { path: "/secret", watch: false }),
        Request::Create(CreateRequest { path: "/app/more", data: None, acl: AclList::OPEN, flags: 0 }),
        Request::Multi(MultiRequest::from_encoded(1, &stale_check)),
    ];
    for id in 1..=4 {
        connect(&[ensemble.address(id)]).pipeline(&requests, |_, _, _| ()).unwrap();
    }

    for id in 1..=4 {
        let (_, metrics) = http::get(admin(&ensemble, id), "/metrics");
        let counted = metrics.lines().filter(|line| !line.ends_with(" 0"));
        let counted = Vec::from_iter(counted.filter_map(|line| line.strip_prefix("error_replies{key=\"")));
        assert_eq!(counted, ["NoAuth\"} 1", "BadVersion\"} 1", "QuotaExceeded\"} 1"], "member {id}");

        let (_, page) = http::get(admin(&ensemble, id), "/");
        for error in ["NoAuth", "BadVersion", "QuotaExceeded"] {
            assert!(page.contains(&format!("error: {error}")), "{error} on member {id}: {page}");
        }
    }
}

/// Regression: the page showed the average since the start as the current rate.
#[test]
fn the_first_page_after_a_burst_shows_no_writes() {
    let dir = temp_dir();
    let server = start(dir.path(), &[]);
    let mut client = server.client();
    create_many(&mut client, &(0..1000).map(|number| format!("/{number}")).collect::<Vec<_>>(), 0);

    let recent_writes = || query(server.admin.unwrap(), "top")["load"]["recent"]["per_second"]["writes"].clone();
    eventually("the burst has left the recent window", || (recent_writes() == 0.0).then_some(()));
    // A handshake is no write.
    let _newcomer = server.client();

    let (_, page) = http::get(server.admin.unwrap(), "/");
    assert!(page.contains("<dt>writes per second</dt><dd>0</dd>"), "{page}");
    assert!(page.contains(" 0 writes, "), "{page}");
}

#[test]
fn listings_take_little_memory_and_a_stalled_reader_blocks_no_other_one() {
    let dir = temp_dir();
    // The clients send no heartbeats while their watches are listed.
    let server = start(dir.path(), &["tickTime=600000"]);
    let admin = server.admin.unwrap();
    let paths: Vec<String> = (0..10_000).map(|number| format!("/{number:03000}")).collect();
    let mut clients = [(); 6].map(|()| server.client());
    for client in &mut clients {
        watch_all(client, &paths[..300]);
    }
    watch_all(&mut clients[0], &paths);

    let before = high_water_mib(server.pid());
    let mut stalled = TcpStream::connect(server.address).unwrap();
    stalled.write_all(b"wchc").unwrap();
    stalled.read_exact(&mut [0; 2]).unwrap();

    for (word, headings) in [("wchc", 6), ("wchp", 10_000)] {
        let text = four_letter_word(server.address, word, WAIT_MAX).unwrap();
        let items = text.lines().filter(|line| line.starts_with('\t')).count();
        assert_eq!((text.trim_end().lines().count() - items, items), (headings, 11_500), "{word}");
    }
    let by_path = query(admin, "watches_by_path");
    assert_eq!([0, 300].map(|index| rows(&by_path["path_to_session_ids"][&paths[index]]).count()), [6, 1]);
    let by_session = query(admin, "watches");
    assert_eq!(rows(&by_session["session_id_to_watched_paths"][clients[0].session().id.0.to_string()]).count(), 10_000);

    let growth = high_water_mib(server.pid()).saturating_sub(before);
    assert!(growth < 12, "listings of 30 MB have taken {growth} MiB");
    assert_eq!(query(admin, "top")["holders"][0]["watches"], 10_000);
}

/// A server with a listing of 30 MB, which exceeds the buffers of a socket, and the client that has the watches.
fn start_with_long_listing(dir: &Path) -> (Server, BlockingClient) {
    let server = start(dir, &["tickTime=600000", "admin.idleTimeout=600000"]);
    let paths: Vec<String> = (0..10_000).map(|number| format!("/{number:03000}")).collect();
    let mut client = server.client();
    watch_all(&mut client, &paths);
    (server, client)
}

/// Requests the watches over HTTP/1.1 and HTTP/1.0, and returns when both responses have begun.
fn begin_listings(admin: SocketAddr) -> [TcpStream; 2] {
    ["1.1", "1.0"].map(|version| {
        let stream = http::send(admin, &format!("GET /commands/watches HTTP/{version}\r\n\r\n"));
        stream.peek(&mut [0]).unwrap();
        stream
    })
}

/// Regression: a listing was cut off when another one had waited for five seconds.
#[test]
fn a_slow_reader_gets_its_whole_listing_while_others_are_served() {
    let dir = temp_dir();
    let (server, client) = start_with_long_listing(dir.path());
    let admin = server.admin.unwrap();

    let slow = begin_listings(admin);
    let _crowd: Vec<TcpStream> = (0..40).map(|_| TcpStream::connect(admin).unwrap()).collect();
    assert_eq!(query(admin, "dump")["error"], Value::Null);
    assert!(server.metric("zk_listing_backlog_bytes") > 0.0);

    for stream in slow {
        let listing: Value = serde_json::from_slice(&http::receive(stream).unwrap().body).unwrap();
        assert_eq!(rows(&listing["session_id_to_watched_paths"][client.session().id.0.to_string()]).count(), 10_000);
    }
    assert_eq!(server.metric("zk_listing_backlog_bytes"), 0.0);
}

#[test]
fn a_client_can_tell_that_a_listing_is_incomplete() {
    let dir = temp_dir();
    let (server, _client) = start_with_long_listing(dir.path());

    let streams = begin_listings(server.admin.unwrap());
    server.kill();

    let errors = streams.map(|stream| http::receive(stream).err().map(|error| error.kind()));
    assert_eq!(errors, [Some(ErrorKind::UnexpectedEof), Some(ErrorKind::ConnectionReset)]);
}

#[test]
fn an_open_acl_lets_only_local_programs_end_the_sessions_of_a_secured_server() {
    let dir = temp_dir();
    let server = start(dir.path(), &[&format!("sessionPassword.secrets={}", "s".repeat(32))]);
    let admin = server.admin.unwrap();
    let warning = "anyone that reaches 127.0.0.1 can use the admin commands close_connection, end_session";
    server.await_log(warning);

    let mut client = server.client();
    let body = format!("{{\"session\": \"{}\"}}", client.session().id);
    let send = |method_and_host: &str, headers: &str| {
        let head =
            format!("{method_and_host}/commands/end_session HTTP/1.1\r\nTransfer-Encoding: chunked\r\n{headers}");
        http::exchange(admin, &format!("{head}\r\n{:x}\r\n{body}\r\n0\r\n\r\n", body.len()))
    };

    let forwarded = send("POST ", "Authorization: ip\r\nX-Forwarded-For: 192.0.2.1\r\n");
    assert_eq!(forwarded.status, 403);
    assert!(forwarded.text().contains("admin.trustOpenAcl=true"), "{}", forwarded.text());

    // A page of another origin can send a form, or ask whether it may add the header.
    assert_eq!(send("POST ", "Origin: http://page.example\r\n").status, 401);
    let preflight = send("OPTIONS ", "Origin: http://page.example\r\nAccess-Control-Request-Method: POST\r\n");
    assert_eq!(preflight.status, 405);
    assert!(!preflight.headers.contains("Access-Control"), "{}", preflight.headers);

    // After DNS rebinding, it can add the header without asking.
    assert_eq!(send("POST ", "Authorization: ip\r\nOrigin: http://page.example\r\n").status, 403);
    let download = "GET /commands/snapshot HTTP/1.1\r\nHost: page.example:8080\r\nAuthorization: ip\r\n\r\n";
    assert_eq!(http::exchange(admin, download).status, 403);
    client.request(&Request::Ping).unwrap();

    assert_eq!(send("POST http://localhost", "Authorization: ip\r\n").status, 200);
    assert_expired(client);
}

#[test]
fn any_member_ends_any_session_and_closes_any_connection() {
    let ensemble = ensemble_with("localSessionsEnabled=true\nlocalSessionsUpgradingEnabled=true");
    for through in 1..=4 {
        check_that_sessions_end(&ensemble, through);

        for is_global in [false, true] {
            let mut client = connect(&[ensemble.address(through % 4 + 1)]);
            if is_global {
                create_many(&mut client, &["/lock".to_owned()], 1);
            }
            let session = client.session().id;
            assert_eq!(order(admin(&ensemble, through), "close_connection", "ip", session), 200);
            await_disconnection(&mut client);

            let resumed = BlockingClient::connect(client.address(), client.session(), WAIT_MAX).unwrap();
            assert_eq!(order(admin(&ensemble, through), "end_session", "ip", session), 200);
            assert_expired(resumed);
        }
    }
}

/// Regression: a member confirmed the order for a connection that its client had left.
#[test]
fn closing_a_connection_that_is_gone_is_no_success() {
    let dir = temp_dir();
    let server = start(dir.path(), &[]);
    let client = server.client();
    let close = || order(server.admin.unwrap(), "close_connection", "ip", client.session().id);
    assert_eq!([close(), close()], [200, 504]);
}

#[test]
fn only_the_owner_of_the_root_ends_a_session_and_that_is_audited() {
    let dir = temp_dir();
    let server = start(dir.path(), &["audit.enable=true", "4lw.commands.whitelist=slow"]);
    let admin = server.admin.unwrap();
    let mut client = server.client();
    log_in(&mut client, "root:secret");
    let acl = encode_acls([Acl { perms: perms::ALL, scheme: Some("auth"), id: Some("") }].into_iter());
    client
        .request(&Request::SetAcl(SetAclRequest { path: "/", acl: AclList::from_encoded(&acl).unwrap(), version: -1 }))
        .unwrap();

    let session = client.session().id;
    for command in ["end_session", "close_connection"] {
        assert_eq!(["digest root:wrong", "ip", "none"].map(|who| order(admin, command, who, session)), [403, 403, 401]);
    }
    create(&mut client, "/private", b"").unwrap();
    for word in ["slow", "tops"] {
        assert!(!four_letter_word(server.address, word, WAIT_MAX).unwrap().contains("/private"), "{word}");
    }

    assert_eq!(order(admin, "end_session", "digest root:secret", SessionId(7)), 404);
    assert_eq!(order(admin, "end_session", "digest root:secret", session), 200);
    assert_expired(client);
    for (user, result) in [("127.0.0.1", "failure"), ("127.0.0.1,root", "success")] {
        let line = format!("session={session}\tuser={user}\tip=127.0.0.1\toperation=endSession\tresult={result}");
        server.await_log(&line);
    }
}

#[test]
fn every_member_names_a_frozen_and_a_missing_one() {
    let mut ensemble = ensemble_with("");
    let victim = ensemble.leader() % 3 + 1;
    let await_verdict = |ensemble: &Ensemble, cause: &str| {
        for id in (1..=4).filter(|id| *id != victim) {
            let verdict = || query(admin(ensemble, id), "top")["verdict"]["text"].to_string();
            eventually(cause, || verdict().contains(&format!("erver {victim} {cause}")).then_some(()));
        }
    };

    ensemble.pause(victim);
    await_verdict(&ensemble, "has been silent for");
    ensemble.kill(victim);
    await_verdict(&ensemble, "is not connected to the leader");
}

#[test]
fn the_slowest_writes_of_a_learner_have_all_stages_and_name_their_origin() {
    let ensemble = ensemble_with("");
    for id in [ensemble.leader() % 3 + 1, 4] {
        let mut client = connect(&[ensemble.address(id)]);
        let path = format!("/through-{id}");
        create(&mut client, &path, b"").unwrap();

        let write = &query(admin(&ensemble, id), "slowest_writes")["slowest_writes"][0];
        assert_eq!(write["path"], path);
        assert_eq!(write["client"]["session"], client.session().id.to_string());
        let stages = &write["stages_us"];
        let sum: f64 = stages.as_object().unwrap().values().filter_map(Value::as_f64).sum();
        assert!((sum / write["total_us"].as_f64().unwrap() - 1.0).abs() < 0.01, "{write}");
        assert!(stages["sequence"].as_f64() > Some(0.0), "{write}");
        assert!(stages["log"].as_f64() > Some(0.0), "{write}");
    }
}

#[test]
fn reads_and_writes_share_their_namespaces_and_deleted_ones_leave() {
    let dir = temp_dir();
    let server = start(dir.path(), &[]);
    let series = |metric: &str| -> Vec<String> {
        let names = names_in(server.address, "mntr");
        names.iter().filter_map(|name| Some(name.strip_prefix("zk_cnt_")?.strip_suffix(metric)?.to_owned())).collect()
    };

    let mut client = server.client();
    for number in 0..100 {
        let path = format!("/deleted{number}");
        create(&mut client, &path, b"").unwrap();
        get(&mut client, &path).unwrap();
        client.request(&Request::Delete(PathVersion { path: &path, version: -1 })).unwrap();
    }
    create(&mut client, "/app", b"").unwrap();
    get(&mut client, "/app").unwrap();
    assert_eq!([series("_read_per_namespace"), series("_write_per_namespace")], [["app"], ["app"]]);

    let mut owner = server.client();
    for number in 0..100 {
        let path = format!("/ephemeral{number}");
        owner
            .request(&Request::Create(CreateRequest { path: &path, data: None, acl: AclList::OPEN, flags: 1 }))
            .unwrap();
    }
    get(&mut owner, "/ephemeral99").unwrap();
    assert_eq!(series("_read_per_namespace"), ["_other", "app"]);
    owner.request(&Request::CloseSession).unwrap();
    assert_eq!(series("_write_per_namespace"), ["_other", "app"]);
}

#[test]
fn a_hard_quota_is_enforced_and_counted_or_else_reported() {
    for is_enforced in [false, true] {
        let dir = temp_dir();
        let server = start(dir.path(), &[&format!("enforceQuota={is_enforced}")]);
        let mut client = server.client();
        for path in [
            "/app",
            "/zookeeper/quota/app",
            "/zookeeper/quota/app/zookeeper_limits",
            "/zookeeper/quota/app/zookeeper_stats",
        ] {
            create(&mut client, path, b"").unwrap();
        }
        set(&mut client, "/zookeeper/quota/app/zookeeper_limits", b"count=-1,bytes=-1=;countHardLimit=1").unwrap();

        let created = create(&mut client, "/app/more", b"");
        assert_eq!(server.metric("zk_app_quota_count_limit_per_namespace"), 1.0);
        if is_enforced {
            assert_eq!(created.unwrap_err().code(), Some(ErrorCode::QuotaExceeded));
            assert_eq!(server.metric("zk_app_quota_exceeded_error_per_namespace"), 1.0);
        } else {
            assert!(get(&mut client, "/app/more").is_some());
            assert_eq!(server.metric("zk_app_quota_count_usage_per_namespace"), 2.0);
            server.await_log("set enforceQuota=true");
        }
    }
}
