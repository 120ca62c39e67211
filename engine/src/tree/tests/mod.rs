//! Compares the tree with a simple model, and tests Apache's rules for replayed transactions by name.

mod replay;
mod skew;

use super::apply::{self, CHECKED};
use super::*;
use corral_proto::jute::put_string;
use corral_proto::txn::CreateTxn;
use corral_proto::{EventType, SubTxns, Txn, TxnEntry, TxnHeader, Xid};
use proptest::prelude::*;

pub(super) fn header(zxid: i64) -> TxnHeader {
    TxnHeader { session: SessionId(7), cxid: Xid(1), zxid: Zxid(zxid), time_ms: 1000 + zxid }
}

pub(super) fn apply(tree: &mut Tree, zxid: i64, txn: Txn<'_>) -> Applied {
    tree.apply(&TxnEntry { header: header(zxid), txn, digest: None }, None)
}

pub(super) fn apply_next(tree: &mut Tree, txn: Txn<'_>) -> Vec<Change> {
    let mut changes = Vec::new();
    tree.apply(&TxnEntry { header: header(tree.last_applied().0 + 1), txn, digest: None }, Some(&mut changes));
    changes
}

/// Creates the node, or deletes it if it exists. Does nothing if it has children.
pub(super) fn toggle(tree: &mut Tree, path: &str) -> Vec<Change> {
    match tree.find(path) {
        Some(id) if tree.num_children(id) > 0 => Vec::new(),
        Some(_) => apply_next(tree, Txn::Delete { path }),
        None => apply_next(tree, create(path, -1)),
    }
}

/// A tree with the node `/p`, whose children have these names.
pub(super) fn with_children(names: impl IntoIterator<Item = impl std::fmt::Display>) -> Tree {
    let mut tree = Tree::new(1);
    apply_next(&mut tree, create("/p", -1));
    for name in names {
        apply_next(&mut tree, create(&format!("/p/{name}"), -1));
    }
    tree
}

pub(super) fn create(path: &str, parent_cversion: i32) -> Txn<'_> {
    Txn::Create(CreateTxn { path, data: Some(b"x"), acl: AclList::OPEN, ephemeral: false, parent_cversion })
}

pub(super) fn ephemeral(path: &str, parent_cversion: i32) -> Txn<'_> {
    Txn::Create(CreateTxn { path, data: None, acl: AclList::OPEN, ephemeral: true, parent_cversion })
}

pub(super) fn stat(tree: &Tree, path: &str) -> Stat {
    tree.stat(tree.find(path).unwrap())
}

#[test]
fn a_new_tree_is_the_same_as_in_apache() {
    let tree = Tree::new(1);
    assert_eq!(tree.len(), 4);
    let seen =
        BUILT_IN.map(|path| (stat(&tree, path).cversion, stat(&tree, path).aversion, stat(&tree, path).num_children));
    assert_eq!(seen, [(-1, 0, 1), (-2, 0, 2), (0, 0, 0), (0, -1, 0)]);
    assert_eq!(tree.acl(tree.find("/zookeeper/config").unwrap()), AclList::READ_ONLY);
    assert_eq!(tree.find(""), tree.find("/"));
    assert_eq!(tree.find("zookeeper"), None);
    assert_eq!(tree.find("/zookeeper/"), None);
}

#[test]
fn a_node_is_found_by_its_exact_path_only() {
    let mut tree = Tree::new(1);
    let paths = ["/", "/a", "/ab", "/ab/b", "/a/b", "/a/b/b"];
    for (zxid, path) in (1..).zip(&paths[1..]) {
        apply(&mut tree, zxid, create(path, 1));
    }
    for (zxid, path) in (10..).zip(paths.iter().chain(paths.iter().rev())) {
        apply(&mut tree, zxid, Txn::SetData { path, data: None, version: 1 });
        assert_eq!(paths.map(|path| tree.path(tree.find(path).unwrap())), paths, "after {path}");
        assert_eq!(["a", "/b", "//a", "/a/", "/a//b", "/abb", "/a/bb"].map(|path| tree.find(path)), [None; 7]);
        assert_eq!(tree.find(""), Some(NodeId::ROOT));
    }
    apply(&mut tree, 30, Txn::Delete { path: "/ab/b" });
    apply(&mut tree, 31, Txn::Delete { path: "/ab" });
    apply(&mut tree, 32, create("/c", 1));
    apply(&mut tree, 33, create("/c/b", 1));
    assert_eq!(["/ab", "/ab/b"].map(|path| tree.find(path)), [None; 2], "other nodes have their numbers now");
}

/// No sequencer makes such transactions, but another member can send them.
#[test]
fn transactions_on_paths_with_empty_names_have_no_effect() {
    let mut tree = Tree::new(1);
    apply(&mut tree, 1, create("/a", 1));
    let digest = tree.digest();
    for (zxid, path) in (2..).step_by(2).zip(["", "/", "//", "//b", "/a/", "/a//b", "a", "a/b"]) {
        assert_eq!(apply(&mut tree, zxid, create(path, 5)), Applied::Nothing, "{path}");
        assert_eq!(apply(&mut tree, zxid + 1, Txn::Delete { path }), Applied::Nothing, "{path}");
    }
    assert_eq!((tree.len(), tree.digest()), (5, digest));
}

#[test]
fn the_size_counts_whole_paths() {
    let mut tree = Tree::new(1);
    let new = tree.bytes();
    assert_eq!(new, BUILT_IN.map(|path| path.len() as u64).iter().sum::<u64>());
    apply(&mut tree, 1, create("/abc", 1));
    apply(&mut tree, 2, create("/abc/d", 1));
    assert_eq!(tree.bytes() - new, "/abc x /abc/d x".replace(' ', "").len() as u64);
    apply(&mut tree, 3, Txn::Delete { path: "/abc/d" });
    apply(&mut tree, 4, Txn::Delete { path: "/abc" });
    assert_eq!(tree.bytes(), new);
}

/// For clients cversion counts creations and deletions. Sequential names count only creations.
#[test]
fn cversion_counts_both_and_the_sequence_only_creations() {
    let mut tree = Tree::new(1);
    apply(&mut tree, 1, create("/q", 1));
    for n in 0..11 {
        apply(&mut tree, 2 + n, create(&format!("/q/{n}"), n as i32 + 1));
    }
    apply(&mut tree, 20, Txn::Delete { path: "/q/3" });
    assert_eq!((stat(&tree, "/q").cversion, tree.persisted(tree.find("/q").unwrap()).created), (12, 11));
    assert_eq!(stat(&tree, "/q").pzxid, Zxid(20));
}

#[test]
fn some_plans_are_ignored_so_that_a_wrong_prediction_is_noticed() {
    let mut tree = Tree::new(1);
    apply(&mut tree, 1, create("/a", 1));
    let wrong = tree.digest().exchange(tree.node_digest(tree.find("/a").unwrap()), 7);

    let txn = Txn::SetData { path: "/a", data: Some(b"y"), version: 1 };
    let plan = std::iter::once(apply::Step { hint: Hint::NONE, number: Some(7) });
    tree.apply_planned(&TxnEntry { header: header(CHECKED), txn, digest: Some(wrong) }, &[], plan, None);
    assert!(tree.difference().is_some());
}

fn hint_for(tree: &Tree, path: &str) -> Hint {
    let mut hint = Hint::NONE;
    tree.locate(path, &mut hint);
    hint
}

#[test]
fn a_stale_hint_does_not_find_the_node_that_has_reused_its_number() {
    let mut tree = Tree::new(1);
    let of_nothing = hint_for(&tree, "/a");
    apply(&mut tree, 1, create("/a", 1));
    let of_deleted = hint_for(&tree, "/a");

    apply(&mut tree, 2, Txn::Delete { path: "/a" });
    apply(&mut tree, 3, create("/b", 2));
    assert_eq!(tree.find("/b"), Some(of_deleted.node));
    assert_eq!(tree.locate("/a", &mut { of_deleted }), None);

    apply(&mut tree, 4, create("/a", 3));
    for mut hint in [of_nothing, of_deleted] {
        assert_eq!(tree.locate("/a", &mut hint), tree.find("/a"));
    }
}

/// A member that reloads its tree numbers the nodes of one multi in another order.
#[test]
fn the_hint_of_another_tree_is_ignored() {
    let [before, after] = ["/a", "/b"].map(|path| {
        let mut tree = Tree::new(1);
        apply(&mut tree, 1, create(path, 1));
        tree
    });
    assert_eq!(after.locate("/a", &mut hint_for(&before, "/a")), None);
}

/// Writers wait while a snapshot looks at the tree, also if almost all of its nodes were deleted.
#[test]
fn one_step_of_a_walk_is_short_even_if_most_slots_are_free() {
    const MADE: i64 = 20_000;
    let mut tree = Tree::new(1);
    let path = |number: i64| format!("/{number}");
    for number in 1..=MADE {
        apply(&mut tree, number, create(&path(number), number as i32));
    }
    for number in 1..MADE {
        apply(&mut tree, MADE + number, Txn::Delete { path: &path(number) });
    }
    let mut seen = 0;
    let mut steps = Vec::new();
    let mut next = Some(0);
    while let Some(from) = next {
        next = tree.walk(from, 64, |_, _| {
            seen += 1;
            true
        });
        steps.extend(next.map(|to| to - from));
    }
    assert_eq!(seen, tree.len());
    assert!(steps.iter().all(|slots| *slots <= 1024), "{steps:?}");
}

#[test]
fn create_over_an_existing_node_takes_the_acl_and_never_lowers_the_parent() {
    let mut tree = Tree::new(1);
    apply(&mut tree, 1, create("/a", 5));
    let again = CreateTxn { path: "/a", data: None, acl: AclList::READ_ONLY, ephemeral: false, parent_cversion: 3 };
    assert_eq!(apply(&mut tree, 2, Txn::Create(again)), Applied::Nothing);
    assert_eq!(tree.acl(tree.find("/a").unwrap()), AclList::READ_ONLY);
    assert_eq!((tree.persisted(NodeId::ROOT).created, stat(&tree, "/").pzxid), (5, Zxid(1)));
    assert_eq!(tree.data(tree.find("/a").unwrap()), Some(&b"x"[..]));
}

#[test]
fn zookeeper_3145_closing_a_session_raises_pzxid_for_paths_that_are_gone() {
    let mut tree = Tree::new(1);
    apply(&mut tree, 1, create("/a", 1));
    apply(&mut tree, 2, create("/b", 2));
    apply(&mut tree, 3, Txn::CreateSession { timeout_ms: 4000 });
    apply(&mut tree, 4, ephemeral("/b/left", 1));
    let mut raw = Vec::new();
    put_string(&mut raw, "/a/gone");
    apply(&mut tree, 5, Txn::CloseSession { paths: Some(StrList::from_encoded(1, &raw)) });
    assert_eq!((stat(&tree, "/a").pzxid, stat(&tree, "/b").pzxid), (Zxid(5), Zxid(5)));
    assert_eq!((tree.find("/b/left"), tree.ephemeral_count(), tree.sessions().len()), (None, 0, 0));
}

#[test]
fn a_failed_multi_changes_nothing_but_the_zxid() {
    let mut tree = Tree::new(1);
    let mut raw = Vec::new();
    SubTxns::push(&mut raw, &create("/a", 1));
    SubTxns::push(&mut raw, &Txn::Error(-101));
    assert_eq!(apply(&mut tree, 4, Txn::Multi(SubTxns::from_encoded(2, &raw))), Applied::Nothing);
    assert_eq!((tree.find("/a"), tree.last_applied()), (None, Zxid(4)));
}

#[test]
fn changes_come_in_the_order_that_watchers_expect() {
    let mut tree = Tree::new(1);
    let txns = [create("/a", 1), Txn::SetData { path: "/a", data: None, version: 1 }, Txn::Delete { path: "/a" }];
    let mut changes = Vec::new();
    for txn in txns {
        changes.extend(apply_next(&mut tree, txn));
    }
    let seen: Vec<_> = changes.iter().map(|change| (change.zxid.0, change.kind, &*change.path)).collect();
    use EventType::*;
    assert_eq!(
        seen,
        [
            (1, NodeCreated, "/a"),
            (1, NodeChildrenChanged, "/"),
            (2, NodeDataChanged, "/a"),
            (3, NodeDeleted, "/a"),
            (3, NodeChildrenChanged, "/"),
        ]
    );
}

#[test]
fn null_and_empty_data_stay_different() {
    let mut tree = Tree::new(1);
    apply(&mut tree, 1, ephemeral("/null", 1));
    assert_eq!(tree.data(tree.find("/null").unwrap()), None);
    apply(&mut tree, 2, Txn::SetData { path: "/null", data: Some(b""), version: 1 });
    assert_eq!(tree.data(tree.find("/null").unwrap()), Some(&b""[..]));
}

/// A simple model of a tree: a map from path to (data, is ephemeral).
type Model = BTreeMap<String, (Vec<u8>, bool)>;

#[derive(Clone, Debug)]
enum Step {
    Create(usize, usize, bool),
    Delete(usize),
    Set(usize, Vec<u8>),
    CloseSession,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        4 => (0..40usize, 0..12usize, any::<bool>()).prop_map(|(parent, name, e)| Step::Create(parent, name, e)),
        2 => (0..40usize).prop_map(Step::Delete),
        2 => (0..40usize, prop::collection::vec(any::<u8>(), 0..20)).prop_map(|(at, data)| Step::Set(at, data)),
        1 => Just(Step::CloseSession),
    ];
    prop::collection::vec(step, 1..120)
}

proptest! {
    #[test]
    fn the_tree_agrees_with_a_map_of_paths(steps in steps(), seed: u64) {
        let mut tree = Tree::new(seed);
        let mut model = Model::new();
        for (zxid, step) in (1..).zip(steps) {
            let paths: Vec<String> = model.keys().cloned().collect();
            let pick = |at: usize| paths.get(at % paths.len().max(1)).cloned();
            match step {
                Step::Create(parent, name, e) => {
                    let parent = pick(parent).filter(|p| !model[p].1).unwrap_or_default();
                    let path = format!("{parent}/n{name}");
                    apply(&mut tree, zxid, if e { ephemeral(&path, -1) } else { create(&path, -1) });
                    model.entry(path).or_insert((if e { vec![] } else { b"x".to_vec() }, e));
                }
                Step::Delete(at) => {
                    let Some(path) = pick(at) else { continue };
                    if !model.keys().any(|other| other.starts_with(&(path.clone() + "/"))) {
                        apply(&mut tree, zxid, Txn::Delete { path: &path });
                        model.remove(&path);
                    }
                }
                Step::Set(at, data) => {
                    let Some(path) = pick(at) else { continue };
                    apply(&mut tree, zxid, Txn::SetData { path: &path, data: Some(&data), version: 1 });
                    model.get_mut(&path).unwrap().0 = data;
                }
                Step::CloseSession => {
                    apply(&mut tree, zxid, Txn::CloseSession { paths: None });
                    model.retain(|_, (_, ephemeral)| !*ephemeral);
                }
            }
            prop_assert_eq!(tree.len(), model.len() + 4);
        }
        for (path, (data, ephemeral)) in &model {
            let id = tree.find(path).unwrap();
            prop_assert_eq!(tree.data(id).unwrap_or_default(), &data[..]);
            prop_assert_eq!(tree.stat(id).ephemeral_owner != SessionId::NONE, *ephemeral);
            prop_assert_eq!(tree.path(id), path.clone());
            let mut raw = Vec::new();
            let count = tree.children(id, &mut raw);
            let children: BTreeSet<String> =
                StrList::from_encoded(count, &raw).iter().map(|name| format!("{path}/{name}")).collect();
            let expected: BTreeSet<String> = model
                .keys()
                .filter(|other| path::split(other).unwrap().0 == path)
                .cloned()
                .collect();
            prop_assert_eq!(children, expected);
            prop_assert_eq!(tree.stat(id).num_children, count as i32);
            let prefix = format!("{path}/");
            prop_assert_eq!(tree.descendant_count(id), model.keys().filter(|other| other.starts_with(&prefix)).count());
        }
        prop_assert_eq!(tree.descendant_count(NodeId::ROOT), model.len() + 3);
        prop_assert_eq!(tree.ephemeral_count(), model.values().filter(|(_, ephemeral)| *ephemeral).count());
    }
}

/// Regression: a server's first own write always has the expected digest, and it erased the differences that the replay
/// had found.
#[test]
fn differences_stay_counted_once_the_tree_is_served() {
    let mut tree = super::image::Builder::new(1).finish(Zxid::ZERO, Zxid::ZERO, None);
    let open = |zxid, digest| {
        let header = TxnHeader { session: SessionId(zxid), cxid: corral_proto::Xid(0), zxid: Zxid(zxid), time_ms: 0 };
        TxnEntry { header, txn: Txn::CreateSession { timeout_ms: 1000 }, digest: Some(digest) }
    };
    tree.apply(&open(1, TreeDigest(7)), None);
    tree.set_fuzzy(false);
    tree.apply(&open(2, tree.digest()), None);
    assert_eq!(tree.differences(), 1);
}
