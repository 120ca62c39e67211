//! Captures the requests of real clients in front of a real server, and plays them again.

use crate::{assert_exit, assert_refused, run_in};
use corral_net::client::{BlockingClient, Session, endpoints, four_letter_word};
use corral_net::{ClientSecurity, Endpoint};
use corral_proto::request::{CreateRequest, PathVersion, PathWatch, SetDataRequest};
use corral_proto::response::Response;
use corral_proto::{AclList, MultiOp, MultiRequest, Request};
use corral_server::cli::client_security::client_security;
use corral_testkit::bench::{Capture, bench, children, outcome, relative, replay, server};
use corral_testkit::own_certificate::certify;
use corral_testkit::{Server, WAIT_MAX, get, temp_dir};
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};

fn create<'a>(path: &'a str, data: &'a [u8], flags: i32) -> CreateRequest<'a> {
    CreateRequest { path, data: Some(data), acl: AclList::OPEN, flags }
}

/// Uses most kinds of requests.
fn use_everything(client: &mut BlockingClient) {
    let read = |path, watch| PathWatch { path, watch };
    let large = vec![7; 900_000];

    client.request(&Request::Auth { scheme: Some("digest"), auth: Some(b"someone:secret") }).unwrap();
    client.request(&Request::Create(create("/made here", b"secret", 0))).unwrap();
    let named = match client.request(&Request::Create2(create("/made here/x-", b"", 3))).unwrap() {
        Response::PathStat(path, _) => path.to_owned(),
        other => panic!("{other:?}"),
    };
    client.request(&Request::GetData(read(&named, true))).unwrap();
    client.request(&Request::SetData(SetDataRequest { path: "/old/b", data: Some(&large), version: 0 })).unwrap();

    let mut parts = Vec::new();
    MultiOp::Check(PathVersion { path: "/old/b", version: 1 }).encode_into(&mut parts);
    MultiOp::Create(create("/old/y-", b"12345", 2)).encode_into(&mut parts);
    client.request(&Request::Multi(MultiRequest::from_encoded(2, &parts))).unwrap();

    client.request(&Request::Exists(read("/never", false))).unwrap_err();
    client
        .pipeline(&[Request::GetChildren(read("/", false)), Request::Ping, Request::Sync(Some("/old"))], |_, _, _| {})
        .unwrap();
    client.request(&Request::Delete(PathVersion { path: &named, version: -1 })).unwrap();
    client.request(&Request::Create(create("/made here", b"", 0))).unwrap_err();

    match client.request(&Request::GetData(read("/old/b", false))).unwrap() {
        Response::Data(data, _) => assert!(data == Some(&large), "a large value passes unchanged"),
        other => panic!("{other:?}"),
    }
}

/// A server with two nodes, in front of which `use_everything` was captured. Returns the file and its lines.
fn captured(dir: &Path, options: &str) -> (Server, PathBuf, Vec<String>) {
    let server = Server::start(&dir.join("server"), &[]);
    let mut direct = server.client();
    for path in ["/old", "/old/b"].iter() {
        drop(direct.request(&Request::Create(create(path, b"", 0))).unwrap());
    }
    direct.close().unwrap();
    let capture = Capture::start(server.address, dir, options);
    let mut client = capture.client();
    use_everything(&mut client);
    client.close().unwrap();
    assert_eq!(four_letter_word(capture.address, "ruok", WAIT_MAX).unwrap(), "imok");
    let file = capture.file.clone();
    (server, file, capture.end())
}

#[test]
fn a_capture_has_each_request_and_can_be_played() {
    let dir = temp_dir();
    let (server, file, mut lines) = captured(dir.path(), "");
    lines.pop_if(|last| last == "1 disconnect");
    for line in lines.iter_mut().filter(|line| line.starts_with("1 failed ")) {
        // It begins with the time of the write.
        *line = format!("1 failed {}", line.splitn(4, ' ').last().unwrap());
    }
    let expected = "\
connect 30000
auth
create /made%20here 6
create2 /made%20here/x- 0 flags=3
named /made%20here/x-0000000000
getData /made%20here/x-0000000000 watch
reply /made%20here/x-0000000000 data 0
setData /old/b 900000 version
multi ; check /old/b version ; create /old/y- 5 flags=2
named /old/y-0000000001
exists /never
reply /never absent
getChildren /
ping
sync /old
reply / children 3 21
delete /made%20here/x-0000000000
create /made%20here 0
failed 0 0 -110
getData /old/b
reply /old/b data 900000
closeSession";
    assert_eq!(lines, expected.lines().map(|line| format!("1 {line}")).collect::<Vec<_>>());

    let (report, output) = replay(&file, &server, " --speed 0.5");
    let played = report["latency_by_operation_us"].as_object().unwrap();
    let played: Vec<String> = played.iter().map(|(name, latency)| format!("{} {name}", latency["count"])).collect();
    let expected = ["1 close", "3 create", "1 delete", "1 exists", "2 get", "1 list", "1 multi", "1 set", "1 sync"];
    assert_eq!(played, expected, "{output:?}");
    assert_eq!((&report["errors"]["total"], &report["requests"]["answered"]), (&0.into(), &12.into()), "{report:#}");
    let expected = serde_json::json!({"total": 2, "by_kind": {"node_exists": 1, "no_node": 1}});
    assert_eq!(report["expected_errors"], expected, "the same requests fail as in the capture");
    let parameters = &report["environment"]["parameters"];
    let commits = [&parameters["replay"]["committed_writes"], &report["write_check"]["acknowledged"]];
    assert_eq!(commits, [5, 5]);
    assert_eq!((&parameters["connections"], &parameters["workload"]), (&1.into(), &"replay".into()));
    assert_eq!(parameters["replay"]["left_out"], serde_json::json!({"auth": 1}));
    assert_eq!(children(&server, "/").iter().find(|name| *name == "corral-bench"), None, "it removes its nodes");
}

#[test]
fn nodes_that_a_replay_deletes_or_recreates_are_no_lost_writes() {
    let (server, dir) = server(&[]);
    let capture = Capture::start(server.address, dir.path(), "");
    let mut client = capture.client();
    let set = |path| SetDataRequest { path, data: Some(b"x"), version: -1 };
    let delete = |path| PathVersion { path, version: -1 };

    for (path, flags) in [("/kept", 0), ("/deleted", 0), ("/ephemeral", 1)] {
        client.request(&Request::Create(create(path, b"", flags))).unwrap();
        client.request(&Request::SetData(set(path))).unwrap();
    }
    client.request(&Request::Delete(delete("/deleted"))).unwrap();

    let [make, change] = [MultiOp::Create(create("/twice", b"", 0)), MultiOp::SetData(set("/twice"))];
    let parts = [make, change, MultiOp::Delete(delete("/twice")), make, change];
    client.request(&Request::Multi(MultiRequest::of(&parts, &mut Vec::new()))).unwrap();
    client.close().unwrap();
    let file = capture.file.clone();
    capture.end();

    let (report, _) = replay(&file, &server, "");
    let check = &report["write_check"];
    assert_eq!([&check["acknowledged"], &check["checked"], &check["lost"]], [8, 1, 0], "{check:#}");
}

#[test]
fn a_replay_reproduces_the_sizes_of_replies_or_warns() {
    let (server, dir) = server(&[]);
    let mut direct = server.client();
    direct.request(&Request::Create(create("/app", &vec![7; 200_000], 0))).unwrap();
    for job in 0..50 {
        direct.request(&Request::Create(create(&format!("/app/job-{job}"), b"abc", 0))).unwrap();
    }

    let capture = Capture::start(server.address, dir.path(), "");
    let mut client = capture.client();
    let read = |path| PathWatch { path, watch: false };
    client.request(&Request::Create(create("/app", b"", 0))).unwrap_err();
    client.request(&Request::Create(create("/app/new", b"", 0))).unwrap();
    client.request(&Request::Delete(PathVersion { path: "/app/job-1", version: -1 })).unwrap();
    client.request(&Request::GetChildren(read("/app"))).unwrap();
    client.request(&Request::GetData(read("/app"))).unwrap();
    client.request(&Request::GetData(read("/app/job-7"))).unwrap();
    client.request(&Request::SetData(SetDataRequest { path: "/", data: Some(b"x"), version: -1 })).unwrap();
    client.close().unwrap();
    let file = capture.file.clone();
    capture.end();

    let (report, _) = replay(&file, &server, " --keep");
    assert!(!report["warnings"].to_string().contains("reply sizes"), "{report:#}");
    let run = format!("/corral-bench/{}", children(&server, "/corral-bench")[0]);
    let copy = format!("{run}/app");
    assert!(get(&mut direct, &run).unwrap().starts_with(b"corral-bench"), "the marker is intact");
    assert_eq!(get(&mut direct, &copy).unwrap().len(), 200_000);
    assert_eq!(children(&server, &copy).len(), 50);
    assert_eq!(children(&server, &copy).concat().len(), children(&server, "/app").concat().len());

    let text = fs::read_to_string(&file).unwrap().replace("corral-capture 3", "corral-capture 1");
    let version_1: String = text.split_inclusive('\n').filter(|line| !line.contains(" reply ")).collect();
    fs::write(&file, version_1).unwrap();
    let (report, _) = replay(&file, &server, " --auth team:secret");
    assert!(report["warnings"].to_string().contains("reply sizes"), "{report:#}");
}

fn write_capture(dir: &Path, records: &[&str]) -> PathBuf {
    let mut text = "corral-capture 2\n".to_owned();
    for (at_us, record) in records.iter().enumerate() {
        let line = format!("{at_us} 1 {record}");
        text += &format!("{line} {:08x}\n", crc32c::crc32c(line.as_bytes()));
    }

    let file = dir.join("written.capture");
    fs::write(&file, text).unwrap();
    file
}

#[test]
fn no_path_leads_outside_the_node_of_the_run() {
    let (server, dir) = server(&[]);
    let records = [
        "create / 0 flags=2",
        "named /../outside",
        "multi ; create / 0 flags=2",
        "create /queue/ 0 flags=2",
        "create /../outside 0",
        "create / 0 flags=10",
        "delete //",
    ];
    let (report, _) = replay(&write_capture(dir.path(), &records), &server, " --keep");
    assert_eq!(report["errors"]["total"], 0, "{report:#}");
    assert_eq!(report["requests"]["answered"], 3, "{report:#}");

    let runs = children(&server, "/corral-bench");
    assert_eq!(runs.len(), 1, "{runs:?}");
    assert_eq!(children(&server, &format!("/corral-bench/{}", runs[0])).len(), 3);
    assert_eq!(children(&server, &format!("/corral-bench/{}/queue", runs[0])), ["0000000000"]);
}

#[test]
fn a_replay_warns_of_replies_whose_sizes_are_not_captured() {
    let (server, dir) = server(&[]);
    let (report, _) = replay(&write_capture(dir.path(), &["getAcl /a", "getEphemerals /"]), &server, "");
    assert_eq!(report["errors"]["total"], 0, "{report:#}");
    for name in ["getACL", "getEphemerals"] {
        assert!(report["warnings"].to_string().contains(&format!("{name} (one request)")), "{report:#}");
    }
}

#[test]
fn hashed_paths_hide_all_names() {
    let dir = temp_dir();
    let (server, file, lines) = captured(dir.path(), " --hash-paths");
    for secret in ["made", "here", "old", "x-", "y-", "never", "someone", "secret"] {
        assert!(!lines.iter().any(|line| line.contains(secret)), "{secret} is in {lines:#?}");
    }
    let path = |line: usize| lines[line].split(' ').find(|word| word.starts_with('/')).unwrap();
    assert_eq!((path(2).len(), path(4).len(), path(12)), (17, 34, "/"), "the shape stays: {lines:#?}");
    assert_eq!((path(4), &path(4)[..17]), (path(5), path(2)), "equal names have equal hashes");
    let (report, _) = replay(&file, &server, "");
    assert_eq!((&report["errors"]["total"], &report["requests"]["answered"]), (&0.into(), &12.into()), "{report:#}");
}

#[test]
fn what_cannot_be_used_is_named_in_one_line() {
    let (server, dir) = server(&[]);
    for (name, text) in
        [("other", "latency us 12\n"), ("newer", "corral-capture 99\n"), ("empty", "corral-capture 1\n")]
    {
        fs::write(dir.path().join(name), text).unwrap();
    }
    for (code, arguments, words) in [
        (2, "replay other --hosts SERVER", "was not written by corral-bench capture"),
        (2, "replay newer --hosts SERVER", "has version 99 of the capture format"),
        (2, "replay empty --hosts SERVER", "contains no requests"),
        (2, "replay missing --hosts SERVER", "cannot read"),
        (2, "replay other --speed 0", "--speed"),
        // A name with an empty label fails without a DNS query.
        (1, "capture --to no-such-host..invalid new", "no such host"),
        (1, "capture --to SERVER --listen SERVER new", "cannot listen on 127.0.0.1"),
        (1, "capture --to SERVER --listen 127.0.0.1:0 other", "cannot write"),
        (2, "capture new", "--to"),
        (2, "capture --to SERVER --secure-clients new", "--client-configuration"),
        (2, "capture --to SERVER --client-configuration missing new", "cannot be read"),
    ] {
        assert_refused(run_in(&dir, &arguments.replace("SERVER", &server.address.to_string())), code, words);
        assert!(!dir.path().join("new").exists());
    }
}

#[test]
fn a_full_file_does_not_stop_the_clients() {
    let (server, dir) = server(&[]);
    let mut capture = Capture::start(server.address, dir.path(), " --max-size 1");
    let mut client = capture.client();
    let path = format!("/{}", "n".repeat(50_000));
    for _ in 0..30 {
        client.request(&Request::Exists(PathWatch { path: &path, watch: false })).unwrap_err();
    }
    client.close().unwrap();
    let stderr = BufReader::new(capture.process.stderr.take().unwrap()).lines().next().unwrap().unwrap();
    assert!(stderr.contains("has reached --max-size"), "{stderr}");
    let lines = capture.end();
    assert_eq!(lines.len(), 1 + (1 << 20) / 50_000, "the handshake, and the records that fit");
}

/// The server has a port for TLS. Clients connect to the proxy without TLS, and then with it.
#[test]
fn each_side_may_use_tls() {
    let dir = temp_dir();
    let (settings, file) = certify(dir.path());
    let (server, _dir) = server(&settings.iter().map(String::as_str).collect::<Vec<_>>());
    let secure = server.secure.unwrap();
    let file = relative(&file);
    let options = format!(" --client-configuration {file}");
    let security = client_security(Some(&dir.path().join("client.cfg"))).unwrap();
    for (number, secure_clients) in ["", " --secure-clients"].into_iter().enumerate() {
        let case_dir = dir.path().join(number.to_string());
        fs::create_dir(&case_dir).unwrap();
        let capture = Capture::start(secure, &case_dir, &format!("{options}{secure_clients}"));
        let security = if secure_clients.is_empty() { ClientSecurity::default() } else { security.clone() };
        let endpoint: Endpoint = endpoints(&capture.address.to_string(), &security).unwrap().remove(0);
        let mut client = BlockingClient::connect(&endpoint, Session::new(WAIT_MAX), WAIT_MAX).unwrap();
        let Response::WhoAmI(ids) = client.request(&Request::WhoAmI).unwrap() else {
            panic!("not the reply to whoAmI")
        };
        assert!(ids.iter().any(|(scheme, _)| scheme == "x509"), "the server knows the proxy");
        let large = vec![7; 900_000];
        client.request(&Request::Create(create(&format!("/{number}"), &large, 0))).unwrap();
        client.close().unwrap();
        assert_eq!(four_letter_word(&endpoint, "ruok", WAIT_MAX).unwrap(), "imok");
        let captured = capture.file.clone();
        let mut lines = capture.end();
        lines.pop_if(|last| last == "1 disconnect");
        assert_eq!(lines[2..], [format!("1 create /{number} 900000"), "1 closeSession".to_owned()]);
        let replay = format!("replay {} --hosts {secure} --json -{options}", relative(&captured));
        let (_, report, _) = outcome(&bench(&replay).output().unwrap());
        assert_eq!((&report["errors"]["total"], &report["requests"]["answered"]), (&0.into(), &2.into()), "{report:#}");
    }
    // Without the option, both are told what is missing.
    for arguments in [format!("capture --to {secure} new"), format!("load --hosts {secure}")] {
        assert_exit(run_in(&dir, &arguments), 1, &["the server requires TLS on this port"]);
    }
}
