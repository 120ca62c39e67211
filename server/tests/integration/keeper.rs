//! The extensions of ClickHouse Keeper over real connections: the computed nodes, the replies, the watches, the audit
//! log, and the flags that each member of an ensemble offers.
//!
//! **Not here**: each error of a write (the sequencer's tests), ClickHouse itself and Apache's members (`interop`).

use corral_proto::keeper::ListFilter::{All, Ephemeral, Persistent};
use corral_proto::keeper::ReadKind::{DetailedList, Exists, GetChildren, GetChildren2, GetData};
use corral_proto::keeper::{
    API_VERSION_PATH, Batch, ChildDetails, FEATURE_FLAGS_PATH, FILTERED_LIST, MAX_REQUEST_SIZE_PATH, Read, Write,
};
use corral_proto::request::{CreateRequest, PathVersion, SetAclRequest, SetDataRequest};
use corral_proto::{Acl, AclList, MultiOp, Request};
use corral_testkit::ensemble::{CORRAL, Ensemble};
use corral_testkit::keeper::{
    ALL_FLAGS, EncodedRequest, KeeperClient, absent, check_only_reads, check_writes, encoded, ensure, list, read,
    remove, try_remove,
};
use corral_testkit::local_sessions::WITH_UPGRADE;
use corral_testkit::{Server, create, create_many, eventually, temp_dir};

const BOTH: ChildDetails = ChildDetails { stat: true, data: true };

fn start(settings: &[&str]) -> (Server, KeeperClient, tempfile::TempDir) {
    let dir = temp_dir();
    let server = Server::start(dir.path(), settings);
    let client = KeeperClient::connect(server.address);
    (server, client, dir)
}

fn watched(read: Read<'_>) -> Read<'_> {
    Read { watch: true, ..read }
}

#[test]
fn the_nodes_are_computed_unless_the_tree_has_its_own() {
    let (server, mut client, _dir) = start(&[]);
    assert_eq!(client.flags(), ALL_FLAGS);
    assert_eq!(client.single(read(GetData, API_VERSION_PATH)), "2");
    assert_eq!(client.single(watched(read(Exists, FEATURE_FLAGS_PATH))), "v0");
    assert_eq!(client.single(read(Exists, "/keeper")), "NoNode");
    assert_eq!(client.single(read(GetChildren, "/")), "[zookeeper]");

    create(&mut server.client(), "/keeper", b"mine").unwrap();
    assert_eq!((client.flags(), client.single(read(GetData, "/keeper"))), (vec![], "mine".to_owned()));
    create(&mut server.client(), FEATURE_FLAGS_PATH, b"stored").unwrap();
    assert_eq!(client.flags(), b"stored");
    assert_eq!(client.events, ["NodeCreated /keeper/feature_flags"]);
    assert_eq!(client.single(remove("/keeper", 2)), "ok");
    assert_eq!(client.flags(), ALL_FLAGS);
}

#[test]
fn without_the_setting_or_with_an_invalid_body_the_answers_are_zookeepers() {
    let (server, mut client, _dir) = start(&["keeper.extensions=false"]);
    assert_eq!(client.flags(), b"");
    assert_eq!(client.single(read(GetData, API_VERSION_PATH)), "NoNode");
    assert_eq!(client.multi(&[absent("/a")]), "MarshallingError");
    assert_eq!(client.multi_read(&[read(Exists, "/")]), "MarshallingError");
    let is_refused = |server: &Server, request| {
        let replies = KeeperClient::connect(server.address).pipeline(&[request, encoded(&read(Exists, "/"))]);
        assert_eq!(replies, ["Unimplemented"], "the connection is closed after the first reply");
    };
    is_refused(&server, encoded(&list(All, "/")));
    is_refused(&server, encoded(&ensure("/a", 0)));

    let (server, _, _dir) = start(&[]);
    is_refused(&server, EncodedRequest { op: FILTERED_LIST, body: encoded(&read(GetChildren2, "/")).body });
    is_refused(&server, EncodedRequest { op: 503, body: Vec::new() });
}

#[test]
fn a_multi_read_has_keepers_form_only_for_clients_of_keeper() {
    let (_server, mut client, _dir) = start(&[]);
    client.multi(&[ensure("/a", 0), ensure("/a/p", 0), ensure("/a/e", 1)]);
    let standard = [watched(read(GetData, "/a")), read(GetData, "/missing")];
    assert_eq!(client.multi_read(&standard), "4 x, -1 NoNode");
    client.standard(Request::SetData(SetDataRequest { path: "/a", data: Some(b"y"), version: -1 }));
    assert_eq!(client.events, [""; 0], "ZooKeeper sets no watch in a multiRead");

    let reads = [read(Exists, "/a"), list(All, "/a"), list(Persistent, "/a"), list(Ephemeral, "/a")];
    assert_eq!(client.multi_read(&reads), "3 v1, 12 [e p] of 2, 12 [p] of 2, 12 [e] of 2");
    assert_eq!(client.multi_read(&[read(GetChildren, "/a"), list(Ephemeral, "/b")]), "8 [e p], 12 NoNode");
    client.flags();
    assert_eq!(client.multi_read(&standard), "4 y, 4 NoNode");
    assert_eq!(client.multi_read(&[]), "");
}

#[test]
fn extended_reads_set_watches_and_a_removal_fires_them_for_each_node() {
    let (_server, mut client, _dir) = start(&[]);
    client.multi(&[ensure("/a", 0), ensure("/a/b", 0), ensure("/a/b/c", 1), ensure("/a/d", 0)]);
    client.multi_read(
        &[read(GetData, "/a/b/c"), read(Exists, "/new"), read(GetData, "/other"), list(All, "/")].map(watched),
    );
    client.single(watched(list(Ephemeral, "/a/b")));
    client.single(watched(list(All, "/a/d")));
    assert_eq!(client.single(remove("/a", 3)), "NotEmpty");
    client.single(ensure("/a/b/c", 0));
    assert_eq!(client.events, [""; 0]);
    client.multi(&[remove("/a", 4), ensure("/new", 0), ensure("/other", 0)]);
    let expected = [
        "NodeDeleted /a/d",
        "NodeDeleted /a/b/c",
        "NodeChildrenChanged /a/b",
        "NodeChildrenChanged /",
        "NodeCreated /new",
    ];
    assert_eq!(client.events, expected);
}

#[test]
fn a_list_has_the_stats_and_the_data_that_are_asked_for() {
    let (_server, mut client, _dir) = start(&[]);
    client.multi(&[ensure("/a", 0), ensure("/a/p", 0), ensure("/a/q", 1)]);
    client.standard(Request::SetData(SetDataRequest { path: "/a/q", data: Some(b"y"), version: -1 }));
    for (filter, stat, data, expected) in [
        (All, true, true, "[p q] of 2 v0 v1 x y"),
        (Ephemeral, false, true, "[q] of 2 y"),
        (Persistent, true, false, "[p] of 2 v0"),
        (All, false, false, "[p q] of 2"),
    ] {
        assert_eq!(client.single(watched(read(DetailedList(filter, ChildDetails { stat, data }), "/a"))), expected);
    }

    let reads = ["/a", "/missing"].map(|path| read(DetailedList(All, BOTH), path));
    let replies = client.exchange(&[encoded(&reads[0]), EncodedRequest { op: 22, body: Batch::encode(&reads) }]);
    let rest = b"\0\0\x01\xfa\0\xff\xff\xff\x9b\xff\xff\xff\xff\x01\xff\xff\xff\xff";
    assert_eq!(replies[1].1, [&b"\0\0\x01\xfa\0\0\0\0\0"[..], &replies[0].1, rest].concat());
    assert_eq!(client.single(try_remove("/a/p", -1)), "ok");
    assert_eq!(client.events, ["NodeChildrenChanged /a"]);
}

#[test]
fn a_list_with_data_above_one_slice_shows_one_state_of_the_children() {
    let (server, mut client, _dir) = start(&[]);
    client.single(ensure("/a", 0));
    let paths: Vec<String> = (0..5000).map(|number| format!("/a/{number}")).collect();
    create_many(&mut server.client(), &paths, 0);
    let set = |path| Write::Standard(MultiOp::SetData(SetDataRequest { path, data: None, version: -1 }));
    let change = EncodedRequest { op: 14, body: Batch::encode(&[set("/a/0"), set("/a/4999")]) };
    let mut writer = KeeperClient::connect(server.address);

    std::thread::scope(|scope| {
        let writing =
            scope.spawn(|| (0..300).map(|_| writer.exchange(std::slice::from_ref(&change)).len()).sum::<usize>());
        while !writing.is_finished() {
            let reply = client.single(read(DetailedList(All, BOTH), "/a"));
            let versions: Vec<&str> = reply.split(' ').filter(|word| word.starts_with('v')).collect();
            assert_eq!((versions.len(), versions[0]), (5000, versions[4999]));
        }
        assert_eq!(writing.join().unwrap(), 300);
    });
}

#[test]
fn a_protected_child_passes_every_filter_and_does_not_prevent_a_removal() {
    let (_server, mut client, _dir) = start(&[]);
    client.multi(&[ensure("/a", 0), ensure("/a/secret", 0), ensure("/a/open", 0)]);
    let nobody =
        corral_proto::acl::encode_acls([Acl { perms: 31, scheme: Some("ip"), id: Some("10.0.0.1") }].into_iter());
    let acl = AclList::from_encoded(&nobody).unwrap();
    client.standard(Request::SetAcl(SetAclRequest { path: "/a/secret", acl, version: -1 }));
    assert_eq!(client.single(list(Persistent, "/a")), "[open secret] of 2");
    let reads = [list(Ephemeral, "/a"), list(All, "/a"), read(Exists, "/a/secret"), list(All, "/a/secret")];
    assert_eq!(client.multi_read(&reads), "12 [secret] of 2, 12 [open secret] of 2, 3 NoAuth, 12 NoAuth");
    assert_eq!(client.single(read(DetailedList(Ephemeral, BOTH), "/a")), "NoAuth");
    assert_eq!(client.single(remove("/a", 9)), "ok");
}

/// Regression: ClickHouse could not read a KeeperMap table of 80 MB.
#[test]
fn replies_that_exceed_the_budget_are_sent_one_at_a_time_and_are_bounded_by_the_tree() {
    let (server, mut client, _dir) = start(&[]);
    for number in 0..3 {
        create(&mut server.client(), &format!("/{number}"), &[b'x'; 1_000_000]).unwrap();
    }
    let reads = |count| [vec![read(GetData, "/0"); count], vec![read(Exists, "/")]].concat();
    let values = |reply: String| reply.len() / 1_000_000;
    let request = EncodedRequest { op: 22, body: Batch::encode(&reads(69)) };
    let mut slow = KeeperClient::connect(server.address);
    slow.send(&request);
    eventually("the first reply is built", || (server.metric("zk_held_bytes") >= 69e6).then_some(()));
    assert_eq!(values(client.multi_read(&reads(15))), 15);
    assert!(server.metric("zk_held_bytes") >= 69e6, "a reply that fits does not wait for the slow client");
    assert_eq!(values(client.multi_read(&reads(69))), 69);
    assert_eq!(server.metric("zk_memory_shortage_refused_requests"), 1.0, "this one waits until that is closed");
    assert_eq!(client.multi_read(&reads(71)), "MarshallingError");
}

#[test]
fn pipelined_requests_keep_their_order_and_their_own_replies() {
    let (_server, mut client, _dir) = start(&[]);
    let create2 = MultiOp::Create2(CreateRequest { path: "/a/", data: None, acl: AclList::OPEN, flags: 2 });
    let delete = Write::Standard(MultiOp::Delete(PathVersion { path: "/a/0000000001", version: -1 }));
    let multi = |writes: &[Write<'_>]| EncodedRequest { op: 14, body: Batch::encode(writes) };
    let (requests, expected): (Vec<_>, Vec<_>) = [
        (encoded(&ensure("/a", 0)), "/a"),
        (encoded(&list(All, "/a")), "[] of 0"),
        (encoded(&ensure("/a/e", 1)), "/a/e"),
        (multi(&[Write::Standard(create2)]), "15 /a/0000000001"),
        (encoded(&list(Ephemeral, "/a")), "[e] of 2"),
        (encoded(&absent("/a")), "NodeExists"),
        (encoded(&read(GetData, API_VERSION_PATH)), "2"),
        (
            multi(&[delete, Write::Standard(create2), remove("/a", 3), absent("/a")]),
            "2 ok, 15 /a/0000000002, 503 ok, 501 ok",
        ),
        (encoded(&list(Persistent, "/a")), "NoNode"),
        (encoded(&absent("/a")), "ok"),
    ]
    .into_iter()
    .unzip();
    assert_eq!(client.pipeline(&requests), expected);
}

#[test]
fn reads_above_one_slice_are_complete_and_a_removal_above_one_txn_is_refused() {
    let (server, mut client, _dir) = start(&["jute.maxbuffer=65536"]);
    client.multi(&[ensure("/a", 0), ensure("/a/e", 1)]);
    let paths: Vec<String> = (0..5000).map(|number| format!("/a/{number}")).collect();
    create_many(&mut server.client(), &paths, 0);
    assert_eq!(client.single(remove("/a", u32::MAX)), "NotEmpty");
    assert_eq!(client.single(list(Ephemeral, "/a")), "[e] of 5001");
    assert_eq!(client.single(list(All, "/a")).split(' ').count(), 5001 + 2);
    let mut reads: Vec<_> = paths[..1000].iter().map(|path| watched(read(Exists, path))).collect();
    reads.extend([list(Persistent, "/a"), list(All, "/a")]);
    let reply = client.multi_read(&reads);
    let words: Vec<usize> = reply.split(", ").map(|result| result.split(' ').count()).collect();
    assert_eq!(words, [&[2; 1000][..], &[5000 + 3, 5001 + 3]].concat());
    client.single(remove("/a/999", 1));
    assert_eq!(client.events, ["NodeDeleted /a/999"]);
}

/// Regression: ClickHouse's batches exceeded `jute.maxbuffer`, so queries failed that work without the extensions.
#[test]
fn only_a_multi_read_of_a_client_of_keeper_may_exceed_the_request_limit() {
    let (server, mut client, _dir) = start(&["jute.maxbuffer=1024"]);
    let reads = vec![read(Exists, "/"); (1 << 17) + 1];
    assert_eq!(KeeperClient::connect(server.address).multi_read(&reads[..100]), "closed");
    client.flags();
    assert_eq!(client.multi_read(&reads[..10_000]), ["3 v0"; 10_000].join(", "));
    assert_eq!(client.multi_read(&reads), "MarshallingError");
    assert_eq!(client.single(read(GetData, MAX_REQUEST_SIZE_PATH)), "16777216");
    assert_eq!(client.single(ensure(&"/a".repeat(600), 0)), "BadArguments");
    let failed = "-1 BadArguments".to_owned() + &", -1 RuntimeInconsistency".repeat(99);
    assert_eq!(client.multi(&[ensure("/a", 0); 100]), failed);
    assert_eq!(client.single(read(Exists, "/a")), "NoNode");
}

/// Regression: the leader sequenced all of them in one turn, sent no heartbeat meanwhile, and lost its followers.
#[test]
fn a_series_of_expensive_removals_is_interleaved_with_commits() {
    let (server, mut client, _dir) = start(&[]);
    let name = "x".repeat(1000);
    let paths = (0..1100).map(|number| format!("/a/{name}{number}"));
    create_many(&mut server.client(), &["/a".to_owned()].into_iter().chain(paths).collect::<Vec<_>>(), 0);
    let batches = || server.metric("zk_log_batches");
    // Each search does more than 1 MiB of work before it exceeds the size of a transaction, and the window has 16 MiB.
    let before = batches();
    let replies = client.pipeline(&vec![encoded(&remove("/a", u32::MAX)); 160]);
    assert!(replies.iter().all(|reply| reply == "NotEmpty"));
    eventually("the requests were committed in many batches", || (batches() >= before + 10.0).then_some(()));
}

#[test]
fn the_audit_log_has_the_changes_and_the_failures() {
    let (server, mut client, _dir) = start(&["audit.enable=true"]);
    client.multi(&[absent("/a"), ensure("/a", 0), ensure("/a", 0), ensure("/a/e", 1), remove("/missing", 1)]);
    client.multi(&[ensure("/b", 0), try_remove("/b", 1), try_remove("/b", 0)]);
    client.single(ensure("/missing/x", 0));
    client.single(remove("/a", 1));
    client.multi(&[remove("/a", 2), absent("/")]);
    client.single(remove("/a", 2));
    let log = server.await_log("nodes=2");
    let lines: Vec<&str> = log.lines().filter_map(|line| Some(line.split_once("\toperation=")?.1)).collect();
    let expected = [
        "serverStart\tresult=success",
        "create\tznode=/a\tznode_type=persistent\tresult=success",
        "create\tznode=/a/e\tznode_type=ephemeral\tresult=success",
        "create\tznode=/b\tznode_type=persistent\tresult=success",
        "delete\tznode=/b\tresult=success",
        "create\tznode=/missing/x\tznode_type=persistent\tresult=failure",
        "delete\tznode=/a\trecursive=true\tnodes=0\tresult=failure",
        "multiOperation\tresult=failure",
        "delete\tznode=/a\trecursive=true\tnodes=2\tresult=success",
    ];
    assert_eq!(lines, expected);
}

/// A leader with the extensions turned off sends the same packets as one of a release without them.
#[test]
fn each_member_offers_what_works_with_its_current_leader() {
    let mut ensemble = Ensemble::new(4, 1);
    ensemble.set(&format!("{WITH_UPGRADE}\nobserverMasterPort=2191\nreadonlymode.enabled=true"));
    ensemble.set_for_member(3, "keeper.extensions=false");
    ensemble.start_each(&[&CORRAL; 4]);
    for (id, mode) in [(1, "follower"), (2, "follower"), (4, "observer")] {
        ensemble.await_mode(id, mode);
        check_only_reads(ensemble.address(id));
    }
    assert_eq!(KeeperClient::connect(ensemble.address(3)).flags(), b"");

    ensemble.kill(3);
    let leader = ensemble.leader();
    for id in [1, 2, 4] {
        let flags = || KeeperClient::try_connect(ensemble.address(id))?.try_flags();
        eventually("the member offers all flags", || flags().filter(|flags| flags == ALL_FLAGS));
        // Its ephemeral node upgrades the local session.
        check_writes(ensemble.address(id), &format!("/{id}"));
    }

    ensemble.kill(leader);
    ensemble.await_mode(3 - leader, "read-only");
    check_only_reads(ensemble.address(3 - leader));
}
