//! The write extensions of ClickHouse Keeper: their txns, their errors and their limits.

use super::*;
use corral_proto::keeper::{Batch, Write};

impl Rig {
    fn extended(&mut self, writes: &[Write<'_>]) -> String {
        self.raw(US, OpCode::Multi, &Batch::encode(writes))
    }
}

fn absent(path: &str, version: i32) -> Write<'_> {
    Write::CheckNotExists(PathVersion { path, version })
}

fn ensure(path: &str, flags: i32) -> Write<'_> {
    Write::CreateIfNotExists(creation(path, AclList::OPEN, flags))
}

fn remove(path: &str, limit: u32) -> Write<'_> {
    Write::RemoveRecursive { path, limit }
}

fn try_remove(path: &str, version: i32) -> Write<'_> {
    Write::TryRemove(PathVersion { path, version })
}

fn any_stat(path: &str, version: i32) -> Write<'_> {
    Write::CheckStat(PathVersion { path, version }, &[0xff; 68])
}

fn standard(request: Request<'_>) -> Write<'_> {
    Write::Standard(part(request))
}

#[test]
fn operations_that_fail_or_change_nothing() {
    both_ways(|rig| {
        for (write, expected) in [
            (absent("/missing/x", -1), "[check /]"),
            (absent("/old", 2), "[check /]"),
            (absent("/old", 3), "[NodeExists]"),
            (absent("/old", -1), "[NodeExists]"),
            (absent("/blind", 7), "[NoAuth]"),
            (absent("/blind", -1), "[NodeExists]"),
            (absent("/old/", -1), "[BadArguments]"),
            (ensure("/old", 0), "[check /]"),
            (ensure("/mine", 1), "[check /]"),
            (ensure("/locked/kid", 0), "[check /]"),
            (ensure("/locked/new", 0), "[NoAuth]"),
            (ensure("/missing/x", 0), "[NoNode]"),
            (ensure("/mine/x", 0), "[NoChildrenForEphemerals]"),
            (ensure("/new", 2), "[BadArguments]"),
            (ensure("/new", 99), "[BadArguments]"),
            (any_stat("/old", 3), "[check /]"),
            (any_stat("/old", 2), "[BadVersion]"),
            (any_stat("/missing", -1), "[NoNode]"),
            (any_stat("/blind", -1), "[NoAuth]"),
            (try_remove("/missing/x", -1), "[check /]"),
            (try_remove("/old", 2), "[check /]"),
            (try_remove("/open", -1), "[check /]"),
            (try_remove("/locked/kid", -1), "[NoAuth]"),
            (try_remove("/zookeeper", -1), "[BadArguments]"),
            (remove("/missing", 0), "[check /]"),
            (remove("/missing/x", 9), "[check /]"),
            (remove("/open", 1), "[NotEmpty]"),
            (remove("/old", 0), "[NotEmpty]"),
            (remove("/locked/kid", 9), "[NoAuth]"),
            (remove("/locked/missing", 9), "[NoAuth]"),
            (remove("/locked", 9), "[NoAuth]"),
            (remove("/", 99), "[BadArguments]"),
            (remove("/zookeeper", 99), "[BadArguments]"),
            (remove("/zookeeper/quota", 99), "[BadArguments]"),
            (remove("/open/", 99), "[BadArguments]"),
            (remove("", 99), "[BadArguments]"),
        ] {
            assert_eq!(rig.extended(&[write]), expected, "{write:?}");
        }
        let locked = standard(create_with("/open/kid/locked", AclList::READ_ONLY, 0));
        assert_eq!(rig.extended(&[locked, remove("/open", 9), absent("/", -1)]), "[Ok, Ok, NodeExists]");
        let undone = [remove("/open", 2), absent("/old", -1), ensure("/new", 0)];
        assert_eq!(rig.extended(&undone), "[Ok, NodeExists, RuntimeInconsistency]");
    });
}

#[test]
fn a_check_compares_each_field_of_the_stat_that_outstanding_txns_leave() {
    let prepare = || {
        let mut rig = Rig::new();
        for request in [create("/a", 0), create("/a/b", 0), create("/a/c", 0), delete("/a/b", -1)] {
            rig.request(request);
        }
        rig
    };
    let mut applied = prepare();
    applied.apply();
    let stat = corral_proto::Jute::to_vec(&applied.tree.stat(applied.tree.find("/a").unwrap()));

    let mut rig = prepare();
    let mut check = |stat: &[u8]| {
        rig.extended(&[Write::CheckStat(PathVersion { path: "/a", version: -1 }, stat.try_into().unwrap())])
    };
    assert_eq!(check(&stat), "[check /]");
    for at in 0..stat.len() {
        let mut other = stat.clone();
        other[at] ^= 1;
        assert_eq!(check(&other), "[BadVersion]", "{at}");
    }
}

#[test]
fn a_removal_sees_outstanding_txns_and_the_earlier_operations_of_its_multi() {
    let mut rig = Rig::new();
    for path in ["/a", "/a/applied", "/a/deleted", "/a/again", "/ab"] {
        rig.request(create(path, 0));
    }
    rig.apply();
    for request in [delete("/a/deleted", -1), delete("/a/again", -1), create("/a/again", 0), create("/a/again/e", 1)] {
        rig.request(request);
    }
    assert_eq!(rig.extended(&[ensure("/a/undone", 0), remove("/a", 4)]), "[Ok, NotEmpty]");
    assert_eq!(
        rig.extended(&[ensure("/a/new", 0), remove("/a", 5), absent("/a/new", -1), ensure("/a", 0), ensure("/a", 0)]),
        "[create /a/new #5, delete /a/new, delete /a/applied, delete /a/again/e, delete /a/again, delete /a, check /, \
         check /, create /a #3, check /]"
    );
    assert_eq!(rig.extended(&[remove("/a", 1)]), "[delete /a, check /]");
    assert_eq!(rig.request(Request::CloseSession), "close", "the ephemeral node is not deleted twice");
    rig.apply();
    assert!(rig.tree.find("/a").is_none());
    assert!(rig.tree.find("/ab").is_some());
}

/// A sequencer with this bound for a txn, and a tree with the node `/a` and this number of children.
fn with_children(removal_bytes_max: usize, children: usize) -> Rig {
    let mut rig = Rig::with(SequencerOptions { removal_bytes_max, ..TTL });
    rig.request(create("/a", 0));
    for _ in 0..children {
        rig.request(create("/a/", 2));
    }
    rig.apply();
    rig
}

#[test]
fn no_txn_with_a_removal_exceeds_the_bound() {
    let succeeds = |children: &usize| {
        let mut rig = with_children(1024, *children);
        let entry = rig.entry(US, OpCode::Multi, &Batch::encode(&[remove("/a", u32::MAX)]));
        rig.apply();
        assert!(entry.len() <= 1024);
        let left = rig.tree.find("/a").map(|id| rig.tree.num_children(id));
        assert!(left.is_none_or(|left| left == *children as i32), "a removal is atomic");
        left.is_none()
    };
    assert!((30..45).filter(succeeds).eq(30..=37));
    let large = SetDataRequest { path: "/", data: Some(&[0; 800]), version: -1 };
    let writes = [remove("/a", 99), standard(Request::SetData(large))];
    assert_eq!(with_children(1024, 10).extended(&writes), "[NotEmpty, RuntimeInconsistency]");
}

#[test]
fn the_removals_of_a_request_share_a_bound_on_their_work() {
    let mut rig = with_children(usize::MAX, 0);
    let long = format!("/{}", "x".repeat(1 << 20));
    assert!(!rig.extended(&[remove(&long, 1); 15]).contains("NotEmpty"));
    assert!(rig.extended(&[remove(&long, 1); 16]).ends_with("Ok, NotEmpty]"));
}

/// Regression: a multi could have a large ACL checked tens of thousands of times.
#[test]
fn checking_an_acl_counts_as_work() {
    let mut rig = with_children(usize::MAX, 0);
    let ids: Vec<String> = (0..1024).map(|number| format!("{number:01000}:digest")).collect();
    let entries = ids.iter().map(|id| corral_proto::Acl { perms: 1, scheme: Some("digest"), id: Some(id) });
    let acl = corral_proto::acl::encode_acls(entries.chain(AclList::OPEN.iter()).collect::<Vec<_>>().into_iter());
    rig.request(create_with("/large", AclList::from_encoded(&acl).unwrap(), 0));
    assert!(!rig.extended(&[remove("/large/missing", 1); 10]).contains("NotEmpty"));
    assert!(rig.sequencer.take_search_work() > 10 * acl.len());
    assert!(rig.extended(&[remove("/large/missing", 1); 20]).contains("NotEmpty"));
}

#[test]
fn quotas_limit_only_real_creations_and_count_removals() {
    let mut rig = enforcing();
    for path in ["/q", "/q/a", "/q/a/b"] {
        rig.request(with_data(path, b"", 0));
    }
    set_quota(&mut rig, "/q", "count=-1,bytes=-1=;countHardLimit=3");
    rig.apply();
    assert_eq!(rig.extended(&[ensure("/q/a", 0)]), "[check /]");
    assert_eq!(rig.extended(&[ensure("/q/c", 0)]), "[QuotaExceeded]");
    rig.extended(&[remove("/q/a", 2)]);
    rig.apply();
    assert_eq!(rig.tree.quota("/q/c").unwrap().stats.count, 1);
    assert_eq!(rig.extended(&[ensure("/q/c", 0)]), "[create /q/c #2]");
    rig.extended(&[remove("/zookeeper/quota/q", 3)]);
    rig.apply();
    assert!(rig.tree.quota("/q/c").is_none());
}

#[test]
fn a_leader_without_the_extensions_cannot_decode_them() {
    let mut rig = Rig::with(SequencerOptions { keeper_extensions: false, ..TTL });
    assert_eq!(rig.extended(&[ensure("/a", 0)]), "MarshallingError");
}
