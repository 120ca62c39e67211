//! Quotas: limits for the number of nodes and bytes below a path, and the current numbers.
//!
//! As in Apache ZooKeeper, a quota consists of two nodes that clients create below `/zookeeper/quota` and the
//! path. `zookeeper_limits` holds the limits. `zookeeper_stats` holds the current numbers. The tree itself
//! updates it, without a new version or time, and without an event. Only the deepest quota above a node counts
//! that node. The numbers are recounted when the stats node of a quota is created, and after a restore.
//!
//! **Invariant**: `quotas` holds exactly the paths whose limits node is in the tree.
//!
//! **Not here**: refusing requests above a quota (the sequencer does, with [`Tree::quota`]).

use super::{NodeId, Tree};
use std::collections::BTreeSet;
use std::fmt;
use std::ops::Bound;

/// Parent of all quota nodes.
pub const ROOT: &str = "/zookeeper/quota";
/// Name of the node with the limits.
pub const LIMITS: &str = "zookeeper_limits";
/// Name of the node with the current numbers.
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
    /// No limits.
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

    fn stats(count: i64, bytes: i64) -> String {
        format!("count={count},bytes={bytes}")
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
    /// The path that has the quota.
    pub path: &'a str,
    /// The limits.
    pub limits: QuotaNumbers,
    /// The current numbers.
    pub stats: QuotaNumbers,
}

/// The paths that have a quota.
pub(super) type Quotas = BTreeSet<Box<str>>;

/// Splits the path of a quota node into the path that has the quota and the name of the quota node.
#[inline]
fn split_quota_node(path: &str) -> Option<(&str, &str)> {
    // A quota of the root has no effect.
    path.strip_prefix(ROOT)?.rsplit_once('/').filter(|(subtree, _)| !subtree.is_empty())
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
        self.quotas.range::<str, _>((Bound::Excluded(after), Bound::Unbounded)).map(|path| &**path)
    }

    /// The quota that a node at `path` counts for. `None` if there is none, or if one of its two nodes is
    /// missing or invalid.
    pub fn quota<'a>(&self, path: &'a str) -> Option<Quota<'a>> {
        let subtree = self.quota_path(path)?;
        let read = |name| {
            let id = self.find(&format!("{ROOT}{subtree}/{name}"))?;
            QuotaNumbers::parse(self.data(id)?)
        };
        Some(Quota { path: subtree, limits: read(LIMITS)?, stats: read(STATS)? })
    }

    /// The deepest path with a quota: `path` itself or an ancestor.
    fn quota_path<'a>(&self, path: &'a str) -> Option<&'a str> {
        if self.quotas.is_empty() {
            return None;
        }

        let ancestors = std::iter::successors(Some(path), |path| path.rsplit_once('/').map(|(parent, _)| parent));
        let deepest = ancestors.take_while(|path| !path.is_empty()).find(|path| self.quotas.contains(*path))?;
        (deepest != "/zookeeper").then_some(deepest)
    }

    /// Updates the quotas after a node was created.
    pub(super) fn quota_created(&mut self, path: &str, data: Option<&[u8]>) {
        match split_quota_node(path) {
            Some((subtree, LIMITS)) => {
                self.quotas.insert(subtree.into());
            }
            Some((subtree, STATS)) => self.count_for_quota(subtree),
            _ => {}
        }
        self.quota_changed(path, 1, data.map_or(0, <[u8]>::len) as i64);
    }

    /// Updates the quotas after a node with `bytes` bytes of data was deleted.
    pub(super) fn quota_deleted(&mut self, path: &str, bytes: usize) {
        if let Some((subtree, LIMITS)) = split_quota_node(path) {
            self.quotas.remove(subtree);
        }
        self.quota_changed(path, -1, -(bytes as i64));
    }

    /// Adds `count` nodes and `bytes` bytes to the quota that `path` counts for.
    pub(super) fn quota_changed(&mut self, path: &str, count: i64, bytes: i64) {
        let Some(subtree) = self.quota_path(path) else { return };
        let Some(id) = self.find(&format!("{ROOT}{subtree}/{STATS}")) else { return };
        let Some(stats) = self.data(id).and_then(QuotaNumbers::parse) else { return };

        let text = QuotaNumbers::stats(stats.count.wrapping_add(count), stats.bytes.wrapping_add(bytes));
        self.nodes.replace_data(id, text.as_bytes());
    }

    /// Counts the nodes and bytes of the quota of `subtree` and stores the result.
    fn count_for_quota(&mut self, subtree: &str) {
        let Some(id) = self.find(&format!("{ROOT}{subtree}/{STATS}")) else { return };

        let mut count = 0;
        let mut bytes = 0;
        let mut stack: Vec<NodeId> = self.find(subtree).into_iter().collect();
        while let Some(at) = stack.pop() {
            count += 1;
            bytes += self.data(at).map_or(0, <[u8]>::len) as i64;
            stack.extend(self.nodes.children(at));
        }

        self.nodes.replace_data(id, QuotaNumbers::stats(count, bytes).as_bytes());
    }

    /// Finds all quotas and recounts each. Used after a restore, when the tree is complete.
    pub(super) fn find_quotas(&mut self) {
        self.quotas.clear();

        let mut stack: Vec<NodeId> = self.find(ROOT).into_iter().collect();
        while let Some(at) = stack.pop() {
            if self.nodes.name(at) == LIMITS
                && let Some((subtree, LIMITS)) = split_quota_node(&self.path(at))
            {
                self.quotas.insert(subtree.into());
            }
            stack.extend(self.nodes.children(at));
        }

        for subtree in self.quotas.clone() {
            self.count_for_quota(&subtree);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::image::Builder;
    use super::super::tests::apply;
    use super::*;
    use corral_proto::txn::CreateTxn;
    use corral_proto::{AclList, Txn};

    fn with_data<'a>(path: &'a str, data: &'a [u8]) -> Txn<'a> {
        Txn::Create(CreateTxn { path, data: Some(data), acl: AclList::OPEN, ephemeral: false, parent_cversion: -1 })
    }

    /// Creates nodes one after the other.
    fn grow(tree: &mut Tree, nodes: &[(&str, &[u8])]) {
        for (path, data) in nodes {
            apply(tree, tree.last_applied().0 + 1, with_data(path, data));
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
        let next = tree.last_applied().0 + 1;
        apply(&mut tree, next, Txn::SetData { path: "/a", data: None, version: 1 });
        assert_eq!(data_text(&tree, STATS_OF_A), "count=3,bytes=4");
        apply(&mut tree, next + 1, Txn::Delete { path: "/a/b" });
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
    fn only_the_deepest_quota_counts_until_its_limits_are_deleted() {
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
        assert_eq!(data_text(&tree, STATS_OF_A), "count=2,bytes=5", "only the deepest quota counts, as in Apache");
        let next = tree.last_applied().0 + 1;
        apply(&mut tree, next, Txn::Delete { path: "/zookeeper/quota/a/b/zookeeper_limits" });
        grow(&mut tree, &[("/a/b/d", b"y")]);
        assert_eq!(data_text(&tree, STATS_OF_A), "count=3,bytes=6");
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
        let next = tree.last_applied().0 + 1;
        apply(&mut tree, next, Txn::SetData { path: STATS_OF_A, data: Some(b"count=one"), version: 1 });
        grow(&mut tree, &[("/a/b", b"3")]);
        assert_eq!(data_text(&tree, STATS_OF_A), "count=one");
        apply(&mut tree, next + 2, Txn::Delete { path: STATS_OF_A });
        grow(&mut tree, &[("/a/c", b"3")]);
    }

    #[test]
    fn quotas_are_recounted_after_a_restore() {
        let mut tree = with_quota();
        let next = tree.last_applied().0 + 1;
        apply(&mut tree, next, Txn::SetData { path: STATS_OF_A, data: Some(b"count=77,bytes=77"), version: 1 });
        let mut restored = Builder::new(2);
        tree.walk(0, usize::MAX, |path, image| restored.node(path, &image).is_ok());
        let mut restored = restored.finish(tree.last_applied(), tree.last_applied(), Some(tree.digest()));
        assert_eq!(data_text(&restored, STATS_OF_A), "count=2,bytes=5");
        grow(&mut restored, &[("/a/c", b"6")]);
        assert_eq!((data_text(&restored, STATS_OF_A).as_str(), restored.difference()), ("count=3,bytes=6", None));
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
