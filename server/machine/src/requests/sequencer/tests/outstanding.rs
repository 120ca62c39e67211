//! Requests whose result depends on outstanding txns: sequential names, sessions, multis and versions. Also
//! requests with bodies that cannot be decoded.

use super::*;

/// ZOOKEEPER-1046: two outstanding creates of different sessions must not get the same number.
#[test]
fn sequential_names_count_outstanding_creates() {
    let mut rig = Rig::new();
    rig.request(create("/q", 0));
    assert_eq!(rig.request(create("/q/n-", 2)), "create /q/n-0000000000 #1");
    assert_eq!(rig.by(THEM, create("/q/n-", 3)), "create /q/n-0000000001 #2 ephemeral");
    assert_eq!(rig.request(create("/q/other-", 2)), "create /q/other-0000000002 #3");
    rig.apply_one();
    rig.apply_one();
    assert_eq!(rig.request(create("/q/n-", 2)), "create /q/n-0000000003 #4");
    rig.apply();
    assert_eq!(rig.request(create("/q/n-", 2)), "create /q/n-0000000004 #5");
}

/// The counter counts all creates, sequential or not. Deletions and refused requests do not change it
/// (ZOOKEEPER-1046, ZOOKEEPER-1624).
#[test]
fn sequential_names_count_only_successful_creates() {
    for applied in [false, true] {
        let mut rig = Rig::new();
        rig.request(create("/q", 0));
        for n in 0..11 {
            rig.request(create(&format!("/q/{n}"), 0));
        }
        assert_eq!(rig.request(delete("/q/3", -1)), "delete /q/3");
        if applied {
            rig.apply();
        }
        assert_eq!(rig.request(create("/q/4", 0)), "NodeExists");
        assert_eq!(rig.request(create_with("/q/n-", acl(BAD), 2)), "InvalidAcl");
        assert_eq!(rig.request(create("/q/\u{1}", 2)), "BadArguments");
        let failing = [part(create("/q/n-", 2)), part(create("/q/n-", 2)), part(delete("/missing", -1))];
        assert_eq!(rig.multi(&failing), "[Ok, Ok, NoNode]");
        assert_eq!(rig.request(create("/q/n-", 2)), "create /q/n-0000000011 #12");
        let passing = [part(create("/q/n-", 2)), part(delete("/q/n-0000000012", 0)), part(create("/q/n-", 2))];
        assert_eq!(
            rig.multi(&passing),
            "[create /q/n-0000000012 #13, delete /q/n-0000000012, create /q/n-0000000013 #14]"
        );
        rig.apply();
        assert_eq!(rig.stat("/q").cversion, 16, "14 creates and 2 deletions");
    }
}

#[test]
fn a_parent_that_is_created_again_counts_from_zero() {
    let mut rig = Rig::new();
    rig.request(create("/q", 0));
    assert_eq!(rig.request(create("/q/n-", 2)), "create /q/n-0000000000 #1");
    assert_eq!(rig.request(delete("/q/n-0000000000", -1)), "delete /q/n-0000000000");
    assert_eq!(rig.request(delete("/q", -1)), "delete /q");
    assert_eq!(rig.request(create("/q/n-", 2)), "NoNode");
    assert_eq!(rig.request(create("/q", 0)), "create /q #2");
    assert_eq!(rig.request(create("/q/n-", 2)), "create /q/n-0000000000 #1");
    rig.apply();
    assert_eq!(rig.request(create("/q/n-", 2)), "create /q/n-0000000001 #2");
}

/// It takes 2^31 creates to reach the last number, so the test writes a high counter into a txn. No name is
/// given twice, and creates without a sequence number still work. (Apache gives out 2147483647 once. Then it
/// answers NodeExists, or gives the same number to another prefix.)
#[test]
fn sequential_creates_fail_after_the_last_number() {
    for applied in [false, true] {
        let mut rig = Rig::new();
        rig.request(create("/q", 0));
        rig.apply();
        let many = CreateTxn {
            path: "/q/old",
            data: None,
            acl: AclList::OPEN,
            ephemeral: false,
            parent_cversion: i32::MAX - 1,
        };
        rig.apply_foreign(Txn::Create(many));
        assert_eq!(rig.request(create("/q/n-", 2)), "create /q/n-2147483646 #2147483647");
        if applied {
            rig.apply();
        }
        for _ in 0..2 {
            assert_eq!(rig.request(create("/q/n-", 2)), "BadArguments");
            assert_eq!(rig.request(create("/q/other-", 3)), "BadArguments");
            assert_eq!(rig.multi(&[part(create("/q/n-", 2))]), "[BadArguments]");
        }
        assert_eq!(rig.request(create("/q/plain", 0)), "create /q/plain #2147483647");
        assert_eq!(rig.request(delete("/q/plain", -1)), "delete /q/plain");
        assert_eq!(rig.request(create("/q/plain", 0)), "create /q/plain #2147483647");
        rig.apply();
        assert_eq!((rig.stat("/q").pzxid, rig.stat("/q").num_children), (Zxid(rig.decided), 3));
    }
}

#[test]
fn a_path_can_be_created_and_deleted_many_times_while_all_txns_are_outstanding() {
    let mut rig = Rig::new();
    assert_eq!(rig.request(create("/a", 0)), "create /a #1");
    assert_eq!(rig.request(create("/a", 0)), "NodeExists");
    assert_eq!(rig.request(set("/a", 0)), "set /a v1");
    assert_eq!(rig.request(set_acl("/a", AclList::OPEN, 0)), "acl /a v1");
    assert_eq!(rig.request(delete("/a", 0)), "BadVersion");
    assert_eq!(rig.request(delete("/a", 1)), "delete /a");
    assert_eq!(rig.request(delete("/a", -1)), "NoNode");
    assert_eq!(rig.request(set("/a", -1)), "NoNode");
    // The second node with this name inherits nothing from the first: no versions, children or owner.
    assert_eq!(rig.by(THEM, create("/a", 1)), "create /a #2 ephemeral");
    assert_eq!(rig.request(create("/a/b", 0)), "NoChildrenForEphemerals");
    assert_eq!(rig.request(set("/a", 0)), "set /a v1");
    assert_eq!(rig.request(delete("/a", -1)), "delete /a");
    assert_eq!(rig.request(create("/a", 0)), "create /a #3");
    assert_eq!(rig.request(create("/a/b", 0)), "create /a/b #1");
    assert_eq!(rig.request(delete("/a", -1)), "NotEmpty");
    assert_eq!(rig.request(delete("/a/b", -1)), "delete /a/b");
    assert_eq!(rig.request(delete("/a", -1)), "delete /a");
    assert_eq!(rig.request(create("/a/b", 0)), "NoNode");
    assert_eq!(rig.request(create("/a", 0)), "create /a #4");
    rig.apply();
    let stat = rig.stat("/a");
    assert_eq!((stat.version, stat.aversion, stat.num_children, stat.ephemeral_owner), (0, 0, 0, SessionId::NONE));
    assert_eq!(rig.stat("/").num_children, 2);
}

/// Section 3.19 of the protocol reference: the list includes ephemeral nodes whose create is outstanding, but
/// not those whose deletion is outstanding.
#[test]
fn closing_a_session_deletes_its_ephemeral_nodes_including_outstanding_ones() {
    let mut rig = Rig::new();
    for (session, path, flags) in
        [(US, "/p", 0), (US, "/p/there", 1), (US, "/p/leaving", 1), (US, "/p/set", 1), (THEM, "/p/theirs", 1)]
    {
        rig.by(session, create(path, flags));
    }
    rig.apply();
    rig.request(create("/p/coming", 1));
    rig.request(create("/p/stays", 0));
    rig.request(delete("/p/leaving", -1));
    rig.request(set("/p/set", -1));
    rig.request(create("/p/brief", 1));
    rig.by(THEM, delete("/p/brief", -1));
    // Deleted and created again by the other session, so it is not ours any more. Then the same the other way
    // round.
    rig.request(create("/p/swapped", 1));
    rig.request(delete("/p/swapped", -1));
    rig.by(THEM, create("/p/swapped", 1));
    rig.request(delete("/p/theirs", -1));
    rig.request(create("/p/theirs", 1));
    rig.multi(&[part(create("/p/in-a-multi", 1)), part(create("/p/n-", 3))]);
    rig.multi(&[part(create("/p/failed", 1)), check("/missing", -1)]);
    let close = "close /p/coming /p/in-a-multi /p/n-0000000011 /p/set /p/theirs /p/there";
    assert_eq!(rig.request(Request::CloseSession), close);
    assert_eq!(rig.request(Request::CloseSession), "close", "the first close deletes all nodes");
    assert_eq!(rig.by(THEM, delete("/p/there", -1)), "NoNode");
    assert_eq!(rig.by(THEM, create("/p/there", 0)), "create /p/there #13");
    assert_eq!(rig.by(THEM, delete("/p", -1)), "NotEmpty");
    for path in ["/p/there", "/p/stays", "/p/swapped"] {
        assert_eq!(rig.by(THEM, delete(path, -1)), format!("delete {path}"));
    }
    assert_eq!(rig.by(THEM, delete("/p", -1)), "delete /p", "the nodes of the closed session do not count as children");
    rig.apply();
    assert_eq!((rig.tree.ephemeral_count(), rig.tree.len()), (0, 4));
}

/// Section 3.14 of the protocol reference: OK for the parts before the failed one, RuntimeInconsistency for
/// those after it.
#[test]
fn the_results_of_a_failed_multi_say_which_part_failed() {
    both_ways(|rig| {
        let ops = [part(create("/x", 0)), part(set("/missing", -1)), part(delete("/open/kid", -1))];
        assert_eq!(rig.multi(&ops), "[Ok, NoNode, RuntimeInconsistency]");
        let ops = [check("/open", 5), part(create("/x", 0)), check("/missing", -1)];
        assert_eq!(rig.multi(&ops), "[BadVersion, RuntimeInconsistency, RuntimeInconsistency]");
        let ops = [check("/open", -1), check("/open", 0), part(delete("/open", -1))];
        assert_eq!(rig.multi(&ops), "[Ok, Ok, NotEmpty]");
    });
}

#[test]
fn the_parts_of_a_multi_see_each_other() {
    for applied in [false, true] {
        let mut rig = Rig::furnished();
        if applied {
            rig.apply();
        }
        let ops = [
            part(create("/x", 0)),
            part(create("/x/y", 0)),
            check("/x", 0),
            part(set("/x", 0)),
            check("/x", 1),
            part(delete("/x/y", -1)),
            part(Request::Create2(creation("/x/n-", AclList::OPEN, 2))),
            part(delete("/x/n-0000000001", 0)),
            part(delete("/x", 1)),
            part(create("/x", 1)),
        ];
        assert_eq!(
            rig.multi(&ops),
            "[create /x #7, create /x/y #1, check /x, set /x v1, check /x, delete /x/y, create2 /x/n-0000000001 #2, \
             delete /x/n-0000000001, delete /x, create /x #8 ephemeral]"
        );
        assert_eq!(rig.multi(&[part(create("/x/y", 0))]), "[NoChildrenForEphemerals]");
        assert_eq!(rig.multi(&[part(create("/z", 0)), part(create("/z", 0))]), "[Ok, NodeExists]");
        rig.apply();
    }
}

#[test]
fn an_empty_multi_succeeds() {
    let mut rig = Rig::new();
    assert_eq!(rig.multi(&[]), "[]");
    let (error, body) = rig.apply_one().unwrap();
    assert_eq!((error, body), (0, vec![0xff, 0xff, 0xff, 0xff, 1, 0xff, 0xff, 0xff, 0xff]));
    assert_eq!(rig.tree.last_applied(), Zxid(1));
}

/// In ZOOKEEPER-2052 the node could not be deleted any more. This test also covers everything else that a part
/// can change before a later part fails, with the earlier txns applied or outstanding.
#[test]
fn zookeeper_2052_a_failed_multi_changes_nothing() {
    for applied in [false, true] {
        let mut rig = Rig::furnished();
        if applied {
            rig.apply();
        }
        let fails = check("/missing", -1);
        assert_eq!(rig.multi(&[part(delete("/open/kid", -1)), part(delete("/open", -1)), fails]), "[Ok, Ok, NoNode]");
        assert_eq!(rig.request(delete("/open", -1)), "NotEmpty");
        assert_eq!(rig.multi(&[part(create("/x", 0)), part(create("/x/y", 0)), fails]), "[Ok, Ok, NoNode]");
        assert_eq!(rig.request(create("/x/y", 0)), "NoNode");
        assert_eq!(rig.multi(&[part(set("/old", 3)), part(set("/old", 4)), fails]), "[Ok, Ok, NoNode]");
        assert_eq!(rig.request(set("/old", 3)), "set /old v4");
        assert_eq!(rig.multi(&[part(create("/open/n-", 2)), part(create("/open/n-", 3)), fails]), "[Ok, Ok, NoNode]");
        assert_eq!(rig.request(create("/open/n-", 2)), "create /open/n-0000000001 #2");
        assert_eq!(rig.multi(&[part(delete("/mine", -1)), part(create("/mine", 0)), fails]), "[Ok, Ok, NoNode]");
        assert_eq!(rig.request(create("/mine/x", 0)), "NoChildrenForEphemerals");
        assert_eq!(rig.multi(&[part(create("/brief", 1)), part(delete("/shut", -1)), fails]), "[Ok, Ok, NoNode]");
        assert_eq!(rig.request(Request::CloseSession), "close /mine /shut");
        assert_eq!(rig.request(delete("/open/n-0000000001", -1)), "delete /open/n-0000000001");
        assert_eq!(rig.request(delete("/open/kid", -1)), "delete /open/kid");
        assert_eq!(rig.request(delete("/open", -1)), "delete /open");
        rig.apply();
        assert_eq!((rig.tree.find("/x"), rig.tree.find("/brief")), (None, None));
    }
}

/// Regression: the sequencer predicted another digest than the tree, which ends a leader. A fuzzy snapshot that was
/// imported without its log can have such a pzxid.
#[test]
fn a_parent_with_its_last_number_keeps_a_pzxid_from_the_future() {
    let mut rig = Rig::new();
    rig.request(create("/q", 0));
    rig.apply();
    let mut imported = corral_engine::tree::image::Builder::new(1);
    rig.tree.walk(0, usize::MAX, |path, mut image| {
        if path == "/q" {
            (image.stat.created, image.stat.pzxid) = (i32::MAX, Zxid(1000));
        }
        imported.node(path, &image).is_ok()
    });
    rig.tree = imported.finish_fuzzy(rig.tree.last_applied());
    rig.tree.set_fuzzy(false);
    rig.request(create("/q/new", 0));
    rig.apply();
    assert_eq!(rig.stat("/q").pzxid, Zxid(1000));
}

/// A version wraps like Java's `int`, but skips -1 (ZOOKEEPER-4743). A ZooKeeper leader without that fix does assign
/// -1, which must be applied as it is.
#[test]
fn versions_wrap_and_skip_minus_one() {
    for applied in [false, true] {
        let mut rig = Rig::new();
        rig.request(create("/a", 0));
        rig.apply();
        for (version, next) in [(i32::MAX, i32::MIN), (-2, 0), (-1, 0)] {
            rig.apply_foreign(Txn::SetData { path: "/a", data: None, version });
            rig.apply_foreign(Txn::SetAcl { path: "/a", acl: AclList::OPEN, version });
            assert_eq!((rig.stat("/a").version, rig.stat("/a").aversion), (version, version));
            assert_eq!(rig.request(set("/a", version.wrapping_sub(1))), "BadVersion");
            assert_eq!(rig.request(set_acl("/a", AclList::OPEN, version.wrapping_sub(1))), "BadVersion");
            assert_eq!(rig.request(set("/a", version)), format!("set /a v{next}"));
            assert_eq!(rig.request(set_acl("/a", AclList::OPEN, version)), format!("acl /a v{next}"));
            if applied {
                rig.apply();
            }
            let after = next.wrapping_add(1);
            assert_eq!(rig.multi(&[check("/a", next), part(set("/a", -1))]), format!("[check /a, set /a v{after}]"));
            assert_eq!(rig.request(set_acl("/a", AclList::OPEN, -1)), format!("acl /a v{after}"));
            rig.apply();
            assert_eq!((rig.stat("/a").version, rig.stat("/a").aversion), (after, after));
        }
    }
}

/// This holds for every length, and whatever other errors the request has.
#[test]
fn truncated_bodies_are_undecodable() {
    let ops = [part(create("/x", 0)), part(delete("/missing", 9)), part(set("/x", 9)), check("/missing", 9)];
    let whole = multi(&ops);
    let requests: [(OpCode, Vec<u8>); 6] = [
        (OpCode::Create, create_with("/missing/x", acl(BAD), 9).to_vec()),
        (OpCode::Create2, create_with("/missing/x", acl(BAD), 9).to_vec()),
        (OpCode::Delete, delete("/", 9).to_vec()),
        (OpCode::SetData, set("", 9).to_vec()),
        (OpCode::SetAcl, set_acl("", acl(BAD), 9).to_vec()),
        (OpCode::Multi, whole.clone()),
    ];
    both_ways(|rig| {
        for (op, body) in &requests {
            for cut in 0..body.len() {
                // A multi may lack only its last header.
                assert_eq!(rig.raw(US, *op, &body[..cut]), "MarshallingError", "{op:?} cut at {cut}");
            }
        }
    });
    let mut longer = whole;
    longer.extend(b"and more");
    assert_eq!(Rig::new().raw(US, OpCode::Multi, &longer), "[Ok, NoNode, RuntimeInconsistency, RuntimeInconsistency]");
}

/// Section 1.4 of the protocol reference: the meaning of null depends on the operation.
#[test]
fn a_null_path_is_an_error() {
    let rest_of_create = &create("", 0).to_vec()[4..];
    let null = |rest: &[u8]| [&[0xff; 4], rest].concat();
    let version = &9i32.to_be_bytes();
    let acl_and_version = [AclList::OPEN.encoded(), &version[..]].concat();
    let rows = [
        (OpCode::Create, null(rest_of_create), "MarshallingError"),
        (OpCode::Create2, null(rest_of_create), "MarshallingError"),
        (OpCode::Delete, null(version), "MarshallingError"),
        (OpCode::SetData, null(&[&[0xff; 4], &version[..]].concat()), "BadArguments"),
        (OpCode::SetAcl, null(&acl_and_version), "BadArguments"),
    ];
    both_ways(|rig| {
        for (op, body, expected) in &rows {
            assert_eq!(rig.raw(US, *op, body), *expected, "{op:?}");
        }
    });
}

#[test]
fn a_path_that_is_not_utf8_is_invalid() {
    for bytes in [&b"/\xff"[..], b"/\xc0\xaf", b"/\xed\xa0\x80", b"/\xf8"] {
        let path = [&(bytes.len() as u32).to_be_bytes()[..], bytes].concat();
        let create = [&path, &create("", 0).to_vec()[4..]].concat();
        let mut rig = Rig::new();
        assert_eq!(rig.raw(US, OpCode::Create, &create), "BadArguments", "{bytes:02x?}");
        assert_eq!(rig.raw(US, OpCode::SetData, &[&path, &set("", 0).to_vec()[4..]].concat()), "BadArguments");
    }
}

/// Section 3.14 of the protocol reference: bodies that are not a valid multi.
#[test]
fn a_multi_with_other_operations_is_undecodable() {
    let header = |op: i32, done: u8| [&op.to_be_bytes()[..], &[done], &(-1i32).to_be_bytes()].concat();
    let done = header(-1, 1);
    let one = |op: i32, body: Vec<u8>| [header(op, 0), body, done.clone()].concat();
    let path_watch = [&delete("/open", 0).to_vec()[..9], &[0]].concat();
    let create_null = [&[0xff; 4][..], &create("", 0).to_vec()[4..]].concat();
    let set_null = [&[0xff; 4][..], &set("", -1).to_vec()[4..]].concat();
    let bodies = [
        vec![],
        one(OpCode::SetAcl.code(), set_acl("/open", AclList::OPEN, -1).to_vec()),
        one(OpCode::GetData.code(), path_watch.clone()),
        one(OpCode::Exists.code(), path_watch),
        one(OpCode::Multi.code(), done.clone()),
        one(OpCode::CloseSession.code(), vec![]),
        one(20, delete("/open/kid", -1).to_vec()),
        one(0, vec![]),
        one(-1, vec![0; 4]),
        one(OpCode::Create.code(), create("/x", 7).to_vec()),
        one(OpCode::Create.code(), create_null),
        one(OpCode::SetData.code(), set_null),
        [header(OpCode::Delete.code(), 0), delete("/open/kid", -1).to_vec()].concat(),
    ];
    both_ways(|rig| {
        for body in &bodies {
            assert_eq!(rig.raw(US, OpCode::Multi, body), "MarshallingError", "{body:02x?}");
        }
    });
    // The server ignores the error in the header of a part. Any `done` byte except 0 marks the last header.
    let odd = [&[0, 0, 0, 13, 0, 0, 0, 0, 5][..], &delete("/", -1).to_vec(), &[0, 0, 0, 1, 7, 0, 0, 0, 0]].concat();
    assert_eq!(Rig::new().raw(US, OpCode::Multi, &odd), "[check /]");
}
