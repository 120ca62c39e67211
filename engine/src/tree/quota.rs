//! Quotas: limits for the number of nodes and bytes below a path, and the current numbers.
//!
//! As in Apache ZooKeeper, a quota consists of two nodes that clients create below `/zookeeper/quota` and the
//! path. `zookeeper_limits` holds the limits. `zookeeper_stats` holds the current numbers. The tree itself
//! updates it, without a new version or time, and without an event. Only the deepest limits above a node apply to it.
//!
//! A restore must count the nodes again, because a fuzzy image does not say which changes its numbers include. For all
//! members to agree, the numbers are therefore always those of such a count: data that a client writes to a stats node
//! is replaced, a stats node is kept current without its limits, and it includes the nodes of deeper quotas.
//!
//! **Invariants**: `quotas` holds exactly the paths that have one of the two nodes, so a write parses nothing. A stats
//! node spells the size of its subtree. While the tree is fuzzy both may be wrong, and only stats nodes are changed.
//!
//! **Not here**: refusing requests above a quota (the sequencer does, with [`Tree::quota`]).

use super::{BUILT_IN, Hint, NodeId, Tree};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Bound;

/// Parent of all quota nodes.
pub const ROOT: &str = "/zookeeper/quota";
pub const LIMITS: &str = "zookeeper_limits";
pub const STATS: &str = "zookeeper_stats";

/// Numbers of nodes and bytes: the current ones or the limits. -1 means no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuotaNumbers {
    /// Number of nodes, or the soft limit for it.
    pub count: i64,
    /// Bytes of data, or the soft limit for them.
    pub bytes: i64,
    /// Hard limit for the number of nodes.
    pub count_hard: i64,
    /// Hard limit for the bytes of data.
    pub bytes_hard: i64,
}

impl QuotaNumbers {
    pub const ANY: QuotaNumbers = QuotaNumbers { count: -1, bytes: -1, count_hard: -1, bytes_hard: -1 };

    /// Parses `count=3,bytes=10=;byteHardLimit=20;countHardLimit=5` or a part of it, like Apache's
    /// `StatsTrack`. `None` if the text is invalid.
    pub fn parse(data: &[u8]) -> Option<QuotaNumbers> {
        let mut numbers = QuotaNumbers::ANY;
        for pair in str::from_utf8(data).ok()?.split([',', ';']).filter(|pair| !pair.is_empty()) {
            let mut parts = pair.split('=');
            let key = parts.next()?;
            let value = parts.next()?;
            let value = if value.is_empty() { -1 } else { value.parse().ok()? };

            match key {
                "count" => numbers.count = value,
                "bytes" => numbers.bytes = value,
                "countHardLimit" => numbers.count_hard = value,
                "byteHardLimit" => numbers.bytes_hard = value,
                _ => {}
            }
        }
        Some(numbers)
    }

    fn usage(count: i64, bytes: i64) -> QuotaNumbers {
        QuotaNumbers { count, bytes, ..QuotaNumbers::ANY }
    }

    /// Replaces `text` with the data of a stats node. Every write below a quota does this, and `write!` is slow.
    fn put_usage(self, text: &mut String) {
        let mut digits = itoa::Buffer::new();
        text.clear();
        text.push_str("count=");
        text.push_str(digits.format(self.count));
        text.push_str(",bytes=");
        text.push_str(digits.format(self.bytes));
    }
}

/// The data of a limits node. Releases before 3.7 read it up to the second `=`.
impl fmt::Display for QuotaNumbers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let QuotaNumbers { count, bytes, count_hard, bytes_hard } = self;
        write!(f, "count={count},bytes={bytes}=;byteHardLimit={bytes_hard};countHardLimit={count_hard}")
    }
}

/// The quota that applies to a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quota<'a> {
    pub path: &'a str,
    pub limits: QuotaNumbers,
    pub stats: QuotaNumbers,
}

/// The contents of a quota's two nodes.
#[derive(Debug)]
struct Entry {
    has_limits_node: bool,
    /// `None` if the node is missing or invalid.
    limits: Option<QuotaNumbers>,
    /// `None` if the node is missing.
    stats: Option<QuotaNumbers>,
    stats_path: String,
    stats_hint: Hint,
}

#[derive(Debug, Default)]
pub(super) struct Quotas {
    /// The position in `entries` for each path that has a quota.
    by_path: BTreeMap<Box<str>, usize>,
    entries: slab::Slab<Entry>,
    /// Memory for the data of a stats node.
    text: String,
    changes: u64,
}

impl Quotas {
    /// The deepest path with a quota, which is `path` itself or an ancestor, and the position of its entry.
    fn covering<'a>(&self, mut path: &'a str) -> Option<(&'a str, usize)> {
        // An ancestor sorts before `path`, so it is the greatest such key, or a prefix of that key.
        loop {
            let before = self.by_path.range::<str, _>((Bound::Unbounded, Bound::Included(path))).next_back();
            let (other, position) = before?;
            let rest = path.strip_prefix(&**other);
            if rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/')) {
                return Some((&path[..other.len()], *position));
            }

            let common = path.bytes().zip(other.bytes()).take_while(|(own, others)| own == others).count();
            path = &path[..memchr::memrchr(b'/', &path.as_bytes()[..=common])?];
        }
    }

    /// The next path with a quota above `subtree`, and the position of its entry.
    fn above<'a>(&self, subtree: &'a str) -> Option<(&'a str, usize)> {
        self.covering(subtree.rsplit_once('/')?.0)
    }

    /// All paths with a quota that are `path` itself or an ancestor, deepest first.
    fn all_covering<'a>(&self, path: &'a str) -> impl Iterator<Item = (&'a str, &Entry)> {
        let mut deeper = None;
        std::iter::from_fn(move || {
            let (subtree, position) = match deeper {
                Some(deeper) => self.above(deeper)?,
                None => self.covering(path)?,
            };
            deeper = Some(subtree);
            Some((subtree, &self.entries[position]))
        })
    }

    fn set(&mut self, subtree: &str, entry: Option<Entry>) {
        self.changes += 1;
        if let Some(position) = self.by_path.remove(subtree) {
            self.entries.remove(position);
        }
        if let Some(entry) = entry {
            self.by_path.insert(subtree.into(), self.entries.insert(entry));
        }
    }
}

/// Splits the path of a quota node into the path that has the quota and the name of the quota node.
#[inline]
fn split_quota_node(path: &str) -> Option<(&str, &str)> {
    path.strip_prefix(ROOT)?.rsplit_once('/').filter(|(subtree, _)| can_have_quota(subtree))
}

/// A quota has no effect on the root, nor on the nodes that change without a transaction.
fn can_have_quota(subtree: &str) -> bool {
    let is_below_quotas = subtree.strip_prefix(ROOT).is_some_and(|rest| rest.starts_with('/'));
    subtree.starts_with('/') && !BUILT_IN.contains(&subtree) && !is_below_quotas
}

/// The path that gets a hard limit when `data` is written to the node at `path`.
#[inline]
pub fn hard_limited_by<'a>(path: &'a str, data: &[u8]) -> Option<&'a str> {
    let (subtree, LIMITS) = split_quota_node(path)? else { return None };
    let limits = QuotaNumbers::parse(data)?;
    (limits.count_hard >= 0 || limits.bytes_hard >= 0).then_some(subtree)
}

impl Tree {
    /// The paths after `after` that have a quota, in order.
    pub fn quota_paths_after(&self, after: &str) -> impl Iterator<Item = &str> + use<'_> {
        let quotas = self.quotas.by_path.range::<str, _>((Bound::Excluded(after), Bound::Unbounded));
        quotas.filter(|(_, position)| self.quotas.entries[**position].has_limits_node).map(|(path, _)| &**path)
    }

    /// The quota that limits a node at `path`. `None` if there is none, if its stats node is missing, or if its limits
    /// are invalid.
    pub fn quota<'a>(&self, path: &'a str) -> Option<Quota<'a>> {
        let (subtree, entry) = self.quotas.all_covering(path).find(|(_, entry)| entry.has_limits_node)?;
        Some(Quota { path: subtree, limits: entry.limits?, stats: entry.stats? })
    }

    /// The paths of all quotas whose numbers include a node at `path`.
    pub fn quotas_counting<'a>(&self, path: &'a str) -> impl Iterator<Item = &'a str> {
        self.quotas.all_covering(path).filter(|(_, entry)| entry.stats.is_some()).map(|(subtree, _)| subtree)
    }

    /// A number that grows whenever a quota is set, changed or removed.
    pub fn quota_changes(&self) -> u64 {
        self.quotas.changes
    }

    /// Updates the quotas after a transaction has changed the node at `path`, and has added `count` nodes and `bytes`
    /// bytes with that.
    #[inline]
    pub(super) fn update_quotas(&mut self, path: &str, count: i64, bytes: i64) {
        if let Some((subtree, LIMITS | STATS)) = split_quota_node(path) {
            self.read_quota(subtree);
        }
        if !self.quotas.by_path.is_empty() {
            self.add_usage(path, count, bytes);
        }
    }

    fn add_usage(&mut self, path: &str, count: i64, bytes: i64) {
        let mut next = self.quotas.covering(path);
        while let Some((subtree, position)) = next {
            next = self.quotas.above(subtree);
            let entry = &self.quotas.entries[position];
            let Some(before) = entry.stats else { continue };
            let mut hint = entry.stats_hint;
            let Some(id) = self.locate(&entry.stats_path, &mut hint) else { continue };

            let after = QuotaNumbers::usage(before.count + count, before.bytes + bytes);
            let entry = &mut self.quotas.entries[position];
            entry.stats = Some(after);
            entry.stats_hint = hint;
            self.write_usage(id, after);
        }
    }

    fn write_usage(&mut self, stats_node: NodeId, usage: QuotaNumbers) {
        usage.put_usage(&mut self.quotas.text);
        self.nodes.replace_data(stats_node, self.quotas.text.as_bytes());
    }

    /// Parses the limits of the quota of `subtree`, and writes its current numbers. They are counted if its stats node
    /// is new.
    fn read_quota(&mut self, subtree: &str) {
        let stats_path = format!("{ROOT}{subtree}/{STATS}");
        let stats_node = self.find(&stats_path);
        let known = self.quotas.by_path.get(subtree).and_then(|position| self.quotas.entries[*position].stats);
        let mut stats = None;
        if let Some(id) = stats_node {
            let usage = known.unwrap_or_else(|| self.count_usage(subtree));
            self.write_usage(id, usage);
            stats = Some(usage);
        }

        let limits_node = self.find(&format!("{ROOT}{subtree}/{LIMITS}"));
        let limits = limits_node.and_then(|id| QuotaNumbers::parse(self.data(id)?));
        let has_limits_node = limits_node.is_some();
        let entry = Entry { has_limits_node, limits, stats, stats_path, stats_hint: Hint::NONE };
        self.quotas.set(subtree, (has_limits_node || stats.is_some()).then_some(entry));
    }

    fn count_usage(&self, subtree: &str) -> QuotaNumbers {
        let mut usage = QuotaNumbers::usage(0, 0);
        let mut stack: Vec<NodeId> = self.find(subtree).into_iter().collect();
        while let Some(at) = stack.pop() {
            usage.count += 1;
            usage.bytes += self.data_len(at) as i64;
            stack.extend(self.nodes.children(at));
        }
        usage
    }

    /// Finds all quotas and recounts each. Used after a restore, when the tree is complete.
    pub(super) fn find_quotas(&mut self) {
        let mut subtrees = BTreeSet::new();
        let mut stack: Vec<NodeId> = self.find(ROOT).into_iter().collect();
        while let Some(at) = stack.pop() {
            if matches!(self.nodes.name(at), LIMITS | STATS)
                && let Some((subtree, _)) = split_quota_node(&self.path(at))
            {
                subtrees.insert(subtree.to_owned());
            }
            stack.extend(self.nodes.children(at));
        }

        self.quotas = Quotas { changes: self.quotas.changes + 1, ..Quotas::default() };
        for subtree in subtrees {
            self.read_quota(&subtree);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::image::Builder;
    use super::super::tests::{apply, apply_next};
    use super::*;
    use corral_proto::txn::CreateTxn;
    use corral_proto::{AclList, Txn};
    use rand::rngs::SmallRng;
    use rand::seq::IndexedRandom;
    use rand::{RngExt, SeedableRng};

    fn with_data<'a>(path: &'a str, data: &'a [u8]) -> Txn<'a> {
        Txn::Create(CreateTxn { path, data: Some(data), acl: AclList::OPEN, ephemeral: false, parent_cversion: -1 })
    }

    /// Creates nodes one after the other.
    fn grow(tree: &mut Tree, nodes: &[(&str, &[u8])]) {
        for (path, data) in nodes {
            apply_next(tree, with_data(path, data));
        }
    }

    fn data_text(tree: &Tree, path: &str) -> String {
        String::from_utf8(tree.data(tree.find(path).unwrap()).unwrap().to_vec()).unwrap()
    }

    const STATS_OF_A: &str = "/zookeeper/quota/a/zookeeper_stats";

    fn with_quota() -> Tree {
        let mut tree = Tree::new(1);
        grow(
            &mut tree,
            &[
                ("/a", b"12"),
                ("/a/b", b"345"),
                ("/zookeeper/quota/a", b""),
                ("/zookeeper/quota/a/zookeeper_limits", b"count=5,bytes=-1=;byteHardLimit=;countHardLimit=9"),
                (STATS_OF_A, b"count=0,bytes=0"),
            ],
        );
        tree
    }

    #[test]
    fn a_new_quota_is_counted_at_once_and_kept_up_to_date() {
        let mut tree = with_quota();
        assert_eq!(data_text(&tree, STATS_OF_A), "count=2,bytes=5");
        let before = tree.stat(tree.find(STATS_OF_A).unwrap());
        grow(&mut tree, &[("/a/c", b"6"), ("/ab", b"no part of it")]);
        assert_eq!(data_text(&tree, STATS_OF_A), "count=3,bytes=6");
        apply_next(&mut tree, Txn::SetData { path: "/a", data: None, version: 1 });
        assert_eq!(data_text(&tree, STATS_OF_A), "count=3,bytes=4");
        apply_next(&mut tree, Txn::Delete { path: "/a/b" });
        assert_eq!(data_text(&tree, STATS_OF_A), "count=2,bytes=1");
        let quota = tree.quota("/a/x/y").unwrap();
        assert_eq!((quota.path, quota.limits), ("/a", QuotaNumbers { count: 5, count_hard: 9, ..QuotaNumbers::ANY }));
        assert_eq!((quota.stats.count, quota.stats.bytes), (2, 1));
        let after = tree.stat(tree.find(STATS_OF_A).unwrap());
        assert_eq!(
            (after.version, after.mzxid, after.mtime),
            (before.version, before.mzxid, before.mtime),
            "the update leaves no trace"
        );
    }

    #[test]
    fn only_the_deepest_quota_applies_until_its_limits_are_deleted() {
        let mut tree = with_quota();
        grow(
            &mut tree,
            &[
                ("/zookeeper/quota/a/b", b""),
                ("/zookeeper/quota/a/b/zookeeper_limits", b"count=1"),
                ("/zookeeper/quota/a/b/zookeeper_stats", b""),
                ("/a/b/c", b"x"),
            ],
        );
        assert_eq!(data_text(&tree, "/zookeeper/quota/a/b/zookeeper_stats"), "count=2,bytes=4");
        assert_eq!(data_text(&tree, STATS_OF_A), "count=3,bytes=6");
        assert_eq!(tree.quota("/a/b/c").map(|quota| quota.path), Some("/a/b"));
        apply_next(&mut tree, Txn::Delete { path: "/zookeeper/quota/a/b/zookeeper_limits" });
        grow(&mut tree, &[("/a/b/d", b"y")]);
        assert_eq!(data_text(&tree, STATS_OF_A), "count=4,bytes=7");
        assert_eq!(tree.quota("/a/b").map(|quota| quota.path), Some("/a"));
    }

    #[test]
    fn invalid_quotas_and_a_quota_of_the_root_have_no_effect() {
        let mut tree = Tree::new(1);
        grow(
            &mut tree,
            &[
                ("/zookeeper/quota/zookeeper_limits", b"count=1"),
                ("/zookeeper/quota/zookeeper_stats", b"count=1"),
                ("/zookeeper/quota/a", b""),
                ("/zookeeper/quota/a/zookeeper_limits", b"\xff\xfe"),
                (STATS_OF_A, b""),
                ("/a", b"12"),
            ],
        );
        assert_eq!((tree.quota("/b"), tree.quota("/a")), (None, None));
        assert_eq!(data_text(&tree, STATS_OF_A), "count=1,bytes=2");
        apply_next(&mut tree, Txn::SetData { path: STATS_OF_A, data: Some(b"count=one"), version: 1 });
        grow(&mut tree, &[("/a/b", b"3")]);
        assert_eq!(data_text(&tree, STATS_OF_A), "count=2,bytes=3");
        apply_next(&mut tree, Txn::Delete { path: STATS_OF_A });
        grow(&mut tree, &[("/a/c", b"3")]);
    }

    #[test]
    fn quotas_are_recounted_after_a_restore() {
        let mut tree = with_quota();
        apply_next(&mut tree, Txn::SetData { path: STATS_OF_A, data: Some(b"count=77,bytes=77"), version: 1 });
        let mut restored = Builder::new(2);
        tree.walk(0, usize::MAX, |path, image| restored.node(path, &image).is_ok());
        let mut restored = restored.finish(tree.last_applied(), tree.last_applied(), Some(tree.digest()));
        assert_eq!(data_text(&restored, STATS_OF_A), "count=2,bytes=5");
        grow(&mut restored, &[("/a/c", b"6")]);
        assert_eq!((data_text(&restored, STATS_OF_A).as_str(), restored.difference()), ("count=3,bytes=6", None));
    }

    /// Regression: a restore counted again, but the other members kept what a client had written, what was counted
    /// before the limits existed, and what lacked the nodes of a deeper quota.
    #[test]
    fn the_numbers_do_not_depend_on_when_a_snapshot_was_taken() {
        let subtrees = ["/a", "/a/b", "/a/b/c", "/ab"];
        let stats = |tree: &Tree| {
            let nodes = subtrees.map(|subtree| tree.find(&format!("{ROOT}{subtree}/{STATS}")));
            nodes.map(|node| tree.data(node?).map(<[u8]>::to_vec))
        };
        let random = &mut SmallRng::seed_from_u64(1);
        let mut tree = with_quota_directories(&subtrees);

        for zxid in 100..1000 {
            change_at_random(&mut tree, zxid, &subtrees, random);
            let mut image = Builder::new(2);
            tree.walk(0, usize::MAX, |path, node| image.node(path, &node).is_ok());
            let restored = image.finish(tree.last_applied(), tree.last_applied(), None);
            assert_eq!(stats(&restored), stats(&tree), "after {zxid}");
        }
    }

    fn with_quota_directories(subtrees: &[&str]) -> Tree {
        let mut tree = Tree::new(1);
        for subtree in subtrees {
            apply_next(&mut tree, with_data(&format!("{ROOT}{subtree}"), b""));
        }
        tree
    }

    /// Creates, changes or deletes one of the `subtrees`, or a node of its quota.
    fn change_at_random(tree: &mut Tree, zxid: i64, subtrees: &[&str], random: &mut SmallRng) {
        let texts = ["count=5,bytes=7", "countHardLimit=3", "", "count=x"];
        let subtree = subtrees.choose(random).unwrap();
        let paths = [subtree.to_string(), format!("{ROOT}{subtree}/{LIMITS}"), format!("{ROOT}{subtree}/{STATS}")];
        let path = paths.choose(random).unwrap();
        let data = texts.choose(random).unwrap().as_bytes();
        let txn = match tree.find(path) {
            None => with_data(path, data),
            Some(id) if tree.num_children(id) == 0 && random.random_bool(0.5) => Txn::Delete { path },
            Some(_) => Txn::SetData { path, data: Some(data), version: 1 },
        };
        apply(tree, zxid, txn);
    }

    /// The model finds and parses the nodes for each question. The names sort on both sides of the slash.
    #[test]
    fn the_numbers_are_those_of_the_deepest_quotas_nodes_after_any_changes() {
        let subtrees = ["/a", "/a-", "/a-/b", "/a/b", "/a/b-", "/a/b/c", "/a/é", "/a/è", "/ab"];
        let random = &mut SmallRng::seed_from_u64(1);
        let mut tree = with_quota_directories(&subtrees);

        let mut found = 0;
        for zxid in 100..5000 {
            change_at_random(&mut tree, zxid, &subtrees, random);

            let node = |subtree: &str, name| tree.find(&format!("{ROOT}{subtree}/{name}"));
            let parse = |subtree, name| QuotaNumbers::parse(tree.data(node(subtree, name)?)?);
            for path in subtrees.iter().chain(&["/", "/a/b/c/d", "/a/c", "/b"]) {
                let mut ancestors = std::iter::successors(Some(*path), |path| Some(path.rsplit_once('/')?.0));
                let deepest = ancestors.find(|subtree| node(subtree, LIMITS).is_some());
                let expected = deepest
                    .and_then(|path| Some(Quota { path, limits: parse(path, LIMITS)?, stats: parse(path, STATS)? }));
                assert_eq!(tree.quota(path), expected, "{path} after {zxid}");
                found += usize::from(expected.is_some());
            }
        }
        assert!(found > 10_000, "{found}");
    }

    #[test]
    fn limits_are_parsed_as_in_apache() {
        for (text, numbers) in [
            ("", Some(QuotaNumbers::ANY)),
            ("count=3,bytes=4", Some(QuotaNumbers { count: 3, bytes: 4, ..QuotaNumbers::ANY })),
            (
                "count=3,bytes=4=;byteHardLimit=5;countHardLimit=6",
                Some(QuotaNumbers { count: 3, bytes: 4, count_hard: 6, bytes_hard: 5 }),
            ),
            ("bytes==5;;other=7", Some(QuotaNumbers::ANY)),
            ("count", None),
            ("count=x", None),
            ("count=9223372036854775808", None),
        ] {
            assert_eq!(QuotaNumbers::parse(text.as_bytes()), numbers, "{text}");
        }
    }
}
