//! The order of the checks. It decides which of several errors a client gets. The tables follow the protocol
//! reference.

use super::*;

/// Section 3.2 of the protocol reference. Each request in the table has several errors. The client gets the one
/// that is checked first.
#[test]
fn create_is_checked_in_the_order_of_the_reference() {
    let bad = acl(BAD);
    let open = AclList::OPEN;
    let read = AclList::READ_ONLY;
    let rows = [
        // The flags are checked before the path, the ACL and the parent.
        ("/missing/x", bad, 7, "BadArguments"),
        ("/missing/x", open, -1, "BadArguments"),
        ("/missing/x", open, 4, "NoNode"),
        ("/missing/x", open, 5, "BadArguments"),
        ("/missing/x", open, 6, "BadArguments"),
        // Then a path without a slash or with a NUL, before the ACL.
        ("", bad, 0, "BadArguments"),
        ("x", bad, 0, "BadArguments"),
        ("/missing/\0", bad, 0, "BadArguments"),
        // Then the ACL, before the parent and all other checks.
        ("/missing/x", bad, 0, "InvalidAcl"),
        ("/locked/kid", bad, 0, "InvalidAcl"),
        ("/mine/x", bad, 2, "InvalidAcl"),
        ("/open/..", bad, 0, "InvalidAcl"),
        // Then the parent, before the syntax of the path.
        ("/missing/../x", open, 0, "NoNode"),
        ("/missing/", open, 0, "NoNode"),
        ("/open//x", open, 0, "NoNode"),
        ("open/x", open, 0, "NoNode"),
        ("/missing/x", open, 3, "NoNode"),
        // Then the permission, before the syntax of the path, the node itself and the type of the parent.
        ("/locked/..", open, 0, "NoAuth"),
        ("/locked/kid", open, 0, "NoAuth"),
        ("/locked/kid", open, 2, "NoAuth"),
        ("/shut/x", open, 0, "NoAuth"),
        ("/zookeeper/config/x", open, 0, "NoAuth"),
        // Then the syntax of the path, before the node itself and the type of the parent.
        ("/mine/..", open, 0, "BadArguments"),
        ("/open/", open, 0, "BadArguments"),
        ("/open/.", open, 1, "BadArguments"),
        ("//open", open, 0, "BadArguments"),
        ("/\u{1}", open, 2, "BadArguments"),
        ("/\u{1f600}", open, 0, "BadArguments"),
        // Then whether the node exists.
        ("/open/kid", open, 0, "NodeExists"),
        ("/open/kid", read, 1, "NodeExists"),
        ("/", open, 0, "NodeExists"),
        ("/zookeeper", open, 0, "NodeExists"),
        // Last, whether the parent is ephemeral.
        ("/mine/x", open, 0, "NoChildrenForEphemerals"),
        ("/mine/x", open, 3, "NoChildrenForEphemerals"),
    ];
    both_ways(|rig| {
        for (path, acl, flags, expected) in rows {
            let request = creation(path, acl, flags);
            assert_eq!(rig.request(Request::Create(request)), expected, "{path:?} {flags}");
            assert_eq!(rig.request(Request::Create2(request)), expected, "{path:?} {flags}");
            // In a multi, an unknown flag makes the whole request undecodable.
            let unknown = CreateMode::from_flags(flags).is_none();
            let expected = if unknown { "MarshallingError".to_owned() } else { format!("[{expected}]") };
            assert_eq!(rig.multi(&[MultiOp::Create(request)]), expected, "{path:?} {flags} in a multi");
            assert_eq!(rig.multi(&[MultiOp::Create2(request)]), expected, "{path:?} {flags} in a multi");
        }
    });
}

/// Section 3.2 of the protocol reference. Section 11 says that flags, operation and TTL must match.
#[test]
fn the_flags_of_a_create_must_match_its_operation_and_ttl() {
    let create_request = |op, flags, ttl_ms| {
        let request = creation("/missing/x", acl(BAD), flags);
        match op {
            OpCode::Create => Request::Create(request),
            OpCode::Create2 => Request::Create2(request),
            OpCode::CreateContainer => Request::CreateContainer(request),
            _ => Request::CreateTtl(request, ttl_ms),
        }
    };
    let longest = 0xff_ffff_ffff;
    use OpCode::{Create, Create2, CreateContainer, CreateTtl};
    let rows = [
        // These match, so the next check fails: the ACL.
        (Create, 3, -1, "InvalidAcl"),
        (CreateContainer, 4, -1, "InvalidAcl"),
        (CreateTtl, 5, 1, "InvalidAcl"),
        (CreateTtl, 6, longest, "InvalidAcl"),
        // The flags belong to another operation.
        (Create2, 5, -1, "BadArguments"),
        (CreateContainer, 0, -1, "BadArguments"),
        (CreateContainer, 5, -1, "BadArguments"),
        (CreateTtl, 0, -1, "BadArguments"),
        (CreateTtl, 4, 1, "BadArguments"),
        // The TTL is out of range.
        (CreateTtl, 5, 0, "BadArguments"),
        (CreateTtl, 5, -1, "BadArguments"),
        (CreateTtl, 6, longest + 1, "BadArguments"),
        (CreateTtl, 5, i64::MIN, "BadArguments"),
    ];
    both_ways(|rig| {
        for (op, flags, ttl_ms, expected) in rows {
            let request = create_request(op, flags, ttl_ms);
            assert_eq!(rig.request(request), expected, "{op:?} {flags} {ttl_ms}");
            assert_eq!(rig.multi(&[part(request)]), format!("[{expected}]"), "{op:?} {flags} {ttl_ms} in a multi");
        }
    });
    // If TTL nodes are off, this is checked before the TTL itself.
    let mut rig = Rig::with(SequencerOptions::default());
    for (op, flags) in [(CreateTtl, 5), (CreateTtl, 6), (Create, 5), (Create2, 6)] {
        assert_eq!(rig.request(create_request(op, flags, 0)), "Unimplemented", "{op:?} {flags}");
    }
    assert_eq!(rig.request(create_request(CreateContainer, 4, -1)), "InvalidAcl");
}

#[test]
fn containers_and_ttl_nodes_are_created_alone_and_in_a_multi() {
    let mut rig = Rig::new();
    let [container, ttl] = [creation("/c", AclList::OPEN, 4), creation("/t-", AclList::OPEN, 6)];
    assert_eq!(rig.request(Request::CreateContainer(container)), "container /c #1");
    assert_eq!(rig.request(Request::CreateTtl(ttl, 7)), "ttl /t-0000000001 #2 7 ms");
    assert_eq!(rig.request(create("/c/kid", 1)), "create /c/kid #1 ephemeral");
    let parts = [
        MultiOp::CreateContainer(creation("/c/c", AclList::OPEN, 4)),
        MultiOp::CreateTtl(creation("/c/c/t", AclList::OPEN, 5), 9),
    ];
    assert_eq!(rig.multi(&parts), "[container /c/c #2, ttl /c/c/t #1 9 ms]");
    rig.apply();
    assert_eq!(rig.stat("/c").ephemeral_owner, SessionId::NONE, "the stat shows neither containers nor TTLs");
    assert_eq!(rig.stat("/c/c/t").ephemeral_owner, SessionId::NONE);
    assert_eq!(rig.tree.mortals(None).count(), 4);
    assert_eq!(rig.tree.descendant_count(rig.tree.find("/c").unwrap()), 3);
}

/// An outstanding txn that adds a child or sets the data keeps a node from being deleted.
#[test]
fn a_node_with_outstanding_changes_is_not_reaped() {
    let mut rig = Rig::new();
    rig.request(Request::CreateContainer(creation("/c", AclList::OPEN, 4)));
    assert!(!rig.sequencer.is_settled(&rig.tree, "/c"), "its own create is outstanding");
    rig.apply();
    assert!(rig.sequencer.is_settled(&rig.tree, "/c"));
    rig.request(create("/c/kid", 0));
    assert!(!rig.sequencer.is_settled(&rig.tree, "/c"));
    rig.apply();
    rig.request(delete("/c/kid", -1));
    assert!(!rig.sequencer.is_settled(&rig.tree, "/c"));
    rig.apply();
    assert!(rig.sequencer.is_settled(&rig.tree, "/c"));
    let reaped = rig.sequencer.delete_container(&rig.tree, Zxid(99), "/c");
    assert_eq!(line(&reaped), "reap /c");
    assert_eq!(rig.request(create("/c/late", 0)), "NoNode", "the container is already deleted");
}

#[test]
fn acls_with_unknown_identities_are_invalid() {
    let lists = [
        BAD.to_vec(),
        vec![0; 4],
        vec![0xff; 4],
        encode_acls([Acl { perms: 31, scheme: Some("world"), id: Some("someone") }].into_iter()),
        encode_acls([Acl { perms: 31, scheme: Some("world"), id: None }].into_iter()),
        encode_acls([Acl { perms: 31, scheme: None, id: Some("anyone") }].into_iter()),
        encode_acls([Acl { perms: 31, scheme: Some("auth"), id: Some("") }].into_iter()),
        [&[0, 0, 0, 2], &AclList::OPEN.encoded()[4..], &BAD[4..]].concat(),
    ];
    both_ways(|rig| {
        for list in &lists {
            assert_eq!(rig.request(create_with("/open/x", acl(list), 0)), "InvalidAcl", "{list:02x?}");
            assert_eq!(rig.request(set_acl("/open", acl(list), -1)), "InvalidAcl", "{list:02x?}");
        }
    });
}

/// The log gets the normalized ACL, not the one from the client.
#[test]
fn an_acl_is_logged_without_duplicates() {
    let mut rig = Rig::new();
    let list = world(&[1, 31, 1]);
    let request = create_with("/a", acl(&list), 0);
    let entry = rig.entry(US, request.op(), &request.to_vec());
    let Txn::Create(created) = TxnEntry::decode(&entry).unwrap().txn else { panic!("not created") };
    assert_eq!(created.acl.encoded(), world(&[1, 31]));
}

/// Section 3.3 of the protocol reference.
#[test]
fn delete_is_checked_in_the_order_of_the_reference() {
    let rows = [
        ("", 9, "BadArguments"),
        ("x", 9, "BadArguments"),
        ("/missing/\0", 9, "BadArguments"),
        ("/", 9, "BadArguments"),
        ("/zookeeper", 9, "BadArguments"),
        ("/zookeeper/quota", 9, "BadArguments"),
        ("/zookeeper/config", 9, "BadArguments"),
        // Then the parent, the permission on the parent, the node, its version, and its children.
        ("/missing/x", 9, "NoNode"),
        ("/missing/../x", 9, "NoNode"),
        ("/locked/missing", 9, "NoAuth"),
        ("/locked/kid", 9, "NoAuth"),
        ("/open/missing", 9, "NoNode"),
        ("/open", 9, "BadVersion"),
        ("/open", -2, "BadVersion"),
        ("/open", -1, "NotEmpty"),
        ("/open", 0, "NotEmpty"),
        ("/locked", 0, "NotEmpty"),
        ("/old", 2, "BadVersion"),
        // The syntax of the path is not checked. There is just no such node.
        ("/open/", 9, "NoNode"),
        ("/open/.", 9, "NoNode"),
        ("//open", 9, "NoNode"),
    ];
    both_ways(|rig| {
        for (path, version, expected) in rows {
            assert_eq!(rig.request(delete(path, version)), expected, "{path:?} {version}");
            assert_eq!(rig.multi(&[part(delete(path, version))]), format!("[{expected}]"), "{path:?} in a multi");
        }
    });
}

/// Section 3.6 of the protocol reference.
#[test]
fn set_data_is_checked_in_the_order_of_the_reference() {
    let rows = [
        ("", 9, "BadArguments"),
        ("open", 9, "BadArguments"),
        ("/missing/", 9, "BadArguments"),
        ("/missing/..", 9, "BadArguments"),
        ("/missing/\0", 9, "BadArguments"),
        ("/missing", 9, "NoNode"),
        ("/locked", 9, "NoAuth"),
        ("/shut", 0, "NoAuth"),
        ("/zookeeper/config", 9, "NoAuth"),
        ("/open", 9, "BadVersion"),
        ("/open", -2, "BadVersion"),
        ("/old", 2, "BadVersion"),
        ("/old", 4, "BadVersion"),
    ];
    both_ways(|rig| {
        for (path, version, expected) in rows {
            assert_eq!(rig.request(set(path, version)), expected, "{path:?} {version}");
            assert_eq!(rig.multi(&[part(set(path, version))]), format!("[{expected}]"), "{path:?} in a multi");
        }
    });
}

/// Section 3.7 of the protocol reference. The version is that of the ACL.
#[test]
fn set_acl_is_checked_in_the_order_of_the_reference() {
    let bad = acl(BAD);
    let open = AclList::OPEN;
    let rows = [
        ("", bad, 9, "BadArguments"),
        ("open", bad, 9, "BadArguments"),
        ("/missing/.", bad, 9, "BadArguments"),
        ("/missing", bad, 9, "InvalidAcl"),
        ("/locked", bad, 9, "InvalidAcl"),
        ("/missing", open, 9, "NoNode"),
        ("/locked", open, 9, "NoAuth"),
        ("/blind", open, 1, "NoAuth"),
        ("/open", open, 9, "BadVersion"),
        ("/open", open, -2, "BadVersion"),
        ("/old", open, 3, "BadVersion"),
    ];
    both_ways(|rig| {
        for (path, acl, version, expected) in rows {
            assert_eq!(rig.request(set_acl(path, acl, version)), expected, "{path:?} {version}");
        }
    });
}

/// Sections 3.14 and 7.1 of the protocol reference: `check` needs READ, and validates the path like `setData`.
#[test]
fn check_is_checked_in_the_order_of_the_reference() {
    let rows = [
        ("", 9, "BadArguments"),
        ("/missing/", 9, "BadArguments"),
        ("/missing", 9, "NoNode"),
        ("/blind", 9, "NoAuth"),
        ("/open", 9, "BadVersion"),
        ("/open", -2, "BadVersion"),
        ("/old", 0, "BadVersion"),
    ];
    both_ways(|rig| {
        for (path, version, expected) in rows {
            assert_eq!(rig.multi(&[check(path, version)]), format!("[{expected}]"), "{path:?} {version}");
        }
        let found = [check("/open", 0), check("/locked", -1), check("/old", 3), check("/", -1)];
        assert_eq!(rig.multi(&found), "[check /open, check /locked, check /old, check /]");
    });
}

#[test]
fn valid_requests_succeed() {
    for applied in [false, true] {
        let mut rig = Rig::furnished();
        if applied {
            rig.apply();
        }
        assert_eq!(rig.request(create("/open/..x", 0)), "create /open/..x #2");
        assert_eq!(rig.request(create("/open/", 2)), "create /open/0000000002 #3");
        assert_eq!(rig.request(create("/open/.", 3)), "create /open/.0000000003 #4 ephemeral");
        assert_eq!(rig.request(create("/", 2)), "create /0000000006 #7");
        assert_eq!(rig.request(create("/zookeeper/mine", 0)), "create /zookeeper/mine #1");
        let second = creation("/open/two", AclList::OPEN, 1);
        assert_eq!(rig.by(THEM, Request::Create2(second)), "create2 /open/two #5 ephemeral");
        assert_eq!(rig.request(delete("/mine", 0)), "delete /mine");
        assert_eq!(rig.by(THEM, delete("/old", 3)), "delete /old");
        assert_eq!(rig.by(THEM, delete("/shut", -1)), "delete /shut", "only the parent's ACL matters");
        assert_eq!(rig.request(set("/", -1)), "set / v1");
        assert_eq!(rig.request(set("/zookeeper", 0)), "set /zookeeper v1");
        assert_eq!(rig.request(set("/blind", 0)), "set /blind v1");
        assert_eq!(rig.request(set_acl("/open", AclList::READ_ONLY, 0)), "acl /open v1");
        assert_eq!(rig.request(create("/open/late", 0)), "NoAuth", "the new ACL applies at once");
        rig.apply();
    }
}

fn list_of(perms: i32, scheme: &str, id: &str) -> Vec<u8> {
    encode_acls([Acl { perms, scheme: Some(scheme), id: Some(id) }].into_iter())
}

/// Section 7 of the protocol reference: a request is checked against all earlier txns, with the identities of
/// its own client.
#[test]
fn only_clients_that_an_acl_names_may_use_a_node() {
    let somebody = Identities::from_address([10, 1, 2, 3].into());
    let owner = somebody.with(&[("digest", "a:1")]).unwrap();
    let root = somebody.with(&[("super", "")]).unwrap();
    let own = list_of(31, "auth", "");
    let nobodys = list_of(0, "ip", "10.0.0.0/8");
    for at_once in [true, false] {
        let mut rig = Rig::new();
        for (who, request, expected) in [
            (&somebody, create_with("/own", acl(&own), 0), "InvalidAcl"),
            (&owner, create_with("/own", acl(&own), 0), "create /own #1"),
            (&somebody, set("/own", -1), "NoAuth"),
            (&somebody, create("/own/x", 0), "NoAuth"),
            (&somebody, set_acl("/own", AclList::OPEN, -1), "NoAuth"),
            (&owner, set("/own", -1), "set /own v1"),
            (&root, set("/own", -1), "set /own v2"),
            (&owner, create("/own/x", 0), "create /own/x #1"),
            // A delete needs a permission on the parent. The ACL of the node itself does not matter.
            (&somebody, delete("/own/x", -1), "NoAuth"),
            (&owner, delete("/own/x", -1), "delete /own/x"),
            (&root, set_acl("/own", acl(&nobodys), -1), "acl /own v1"),
            (&owner, set("/own", -1), "NoAuth"),
            (&somebody, delete("/own", -1), "delete /own"),
        ] {
            rig.who = who.clone();
            assert_eq!(rig.request(request), expected, "{request:?}");
            if at_once {
                rig.apply();
            }
        }
    }
}

/// The bound applies to all ACLs of one request together, because a multi can contain thousands of them.
#[test]
fn the_acls_of_one_request_grow_only_up_to_a_bound() {
    let mut rig = Rig::new();
    let ids: Vec<String> = (0..50).map(|n| format!("{n}:{}", "x".repeat(100))).collect();
    let ids: Vec<(&str, &str)> = ids.iter().map(|id| ("digest", &**id)).collect();
    rig.who = Identities::NOBODY.with(&ids).unwrap();
    let own = list_of(31, "auth", "");
    let paths: Vec<String> = (0..1000).map(|n| format!("/{n}")).collect();
    let ops: Vec<MultiOp<'_>> = paths.iter().map(|path| MultiOp::Create(creation(path, acl(&own), 0))).collect();
    assert!(rig.multi(&ops[..100]).starts_with("[create /0"));
    let refused = rig.multi(&ops[100..]);
    assert!(refused.contains("InvalidAcl"), "{refused}");
    assert!(!refused.contains("create"), "{refused}");
    assert!(rig.multi(&ops[900..]).starts_with("[create /900"), "the next request has the full budget again");
}

#[test]
fn expanded_acls_do_not_make_a_txn_too_large_for_apaches_learners() {
    let mut rig = Rig::new();
    rig.who = Identities::NOBODY.with(&[("digest", &"x".repeat(1030))]).unwrap();
    let own = list_of(31, "auth", "");
    let data = [0; 1000];
    let sequential = CreateRequest { data: Some(&data), ..creation("/", acl(&own), 2) };
    let ops = vec![MultiOp::Create(sequential); 900];
    assert!(rig.multi(&ops).starts_with("[create /0"));

    // Sequence numbers make the parts longer than their requests.
    let mut ops = vec![MultiOp::Create(CreateRequest { data: None, ..sequential }); 1000];
    ops.extend(vec![MultiOp::Create(creation("/", AclList::OPEN, 2)); 20_000]);
    let request = multi(&ops);
    assert!(request.len() < TTL.removal_bytes_max);
    assert!(rig.entry(US, OpCode::Multi, &request).len() <= 2 * TTL.removal_bytes_max);

    let lowered = SequencerOptions { removal_bytes_max: 256 << 10, ..TTL };
    let mut rig = Rig { who: rig.who, ..Rig::with(lowered) };
    assert!(rig.multi(&ops[..800]).contains("InvalidAcl"));
}

/// Section 5.7 of the protocol reference: the quota is checked after the existence of the node and before its
/// version.
#[test]
fn writes_over_a_hard_quota_fail_if_quotas_are_enforced() {
    let mut lenient = Rig::new();
    let mut rig = enforcing();
    for rig in [&mut lenient, &mut rig] {
        rig.request(create("/q", 0));
        set_quota(rig, "/q", "count=1,bytes=-1=;byteHardLimit=10;countHardLimit=3");
        rig.apply();
    }
    let data = |path, bytes, version| Request::SetData(SetDataRequest { path, data: Some(bytes), version });
    for (request, expected) in [
        (create("/q/a", 0), "create /q/a #1"),
        (data("/q/a", b"12345678", 0), "set /q/a v1"),
        (create("/q/b", 0), "create /q/b #2"),
        (create("/q/b", 0), "NodeExists"),
        (create("/q/c", 0), "QuotaExceeded"),
        (data("/q/a", b"1234567890", 77), "QuotaExceeded"),
        (data("/q/a", b"12345", 77), "BadVersion"),
        (data("/q/a", b"12345", -1), "set /q/a v2"),
        (delete("/q/b", -1), "delete /q/b"),
        (create("/q/c", 0), "create /q/c #3"),
        (create("/elsewhere", 0), "create /elsewhere #2"),
    ] {
        assert_eq!(rig.request(request), expected, "{request:?}");
        rig.apply();
        if expected == "QuotaExceeded" {
            assert_eq!(rig.multi(&[part(create("/fine", 0)), part(request)]), "[Ok, QuotaExceeded]");
            assert_ne!(lenient.request(request), expected);
        } else {
            lenient.request(request);
        }
        lenient.apply();
    }
}

/// Regression: the predicted digest had the deletion's zxid as the parent's pzxid, so the leader aborted when it
/// applied it.
#[test]
fn a_deletion_below_a_pzxid_from_the_future_has_the_predicted_digest() {
    let mut rig = Rig::new();
    let mut builder = corral_engine::tree::image::Builder::new(1);
    let stat = corral_proto::StatPersisted::new(Zxid(1000), 0, SessionId::NONE);
    let image = corral_engine::tree::image::NodeImage { data: None, acl: AclList::OPEN, stat };
    for path in ["/p", "/p/c"].into_iter() {
        builder.node(path, &image).unwrap();
    }
    rig.tree = builder.finish(Zxid::ZERO, Zxid::ZERO, None);
    assert_eq!(rig.request(delete("/p/c", -1)), "delete /p/c");
    rig.apply();
    assert_eq!((rig.stat("/p").pzxid, rig.tree.difference()), (Zxid(1000), None));
}

/// What ZooKeeper 3.9.5 does with the forms that aiozk, go-zookeeper and the crate `zookeeper` send.
#[test]
fn the_container_flag_makes_a_persistent_node_alone_and_a_container_in_a_multi() {
    let flagged = |path| CreateRequest { path, data: None, acl: AclList::OPEN, flags: 4 };
    let mut rig = Rig::new();
    rig.request(Request::Create(flagged("/a")));
    rig.request(Request::Create2(flagged("/b")));
    rig.multi(&[MultiOp::Create(flagged("/c")), MultiOp::Create2(flagged("/d"))]);
    assert_eq!(rig.sequencer.take_refusal(), None);
    rig.apply();

    let owners = ["/a", "/b", "/c", "/d"].map(|path| rig.tree.persisted(rig.tree.find(path).unwrap()).owner);
    assert_eq!(owners, [SessionId::NONE, SessionId::NONE, SessionId::CONTAINER, SessionId::CONTAINER]);
}

#[test]
fn flags_that_would_give_a_node_a_surprising_lifetime_are_refused_with_a_reason() {
    let mut rig = Rig::new();
    for flags in 0..4 {
        let create = CreateRequest { path: "/a", data: None, acl: AclList::OPEN, flags };
        assert_eq!(rig.request(Request::CreateContainer(create)), "BadArguments");
        assert_eq!(rig.sequencer.take_refusal(), Some(Refusal::CreateFlags));
        assert_eq!(rig.multi(&[MultiOp::CreateTtl(create, 1000)]), "[BadArguments]");
        assert_eq!(rig.sequencer.take_refusal(), Some(Refusal::CreateFlags));
    }
}
