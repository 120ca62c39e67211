//! Ranks the subtrees of a tree by size and by growth, for a running server and for snapshots.
//!
//! A [`Survey`] keeps only the largest subtrees and those with the most recent changes. The next one knows their exact
//! growth, and that of all new ones. So a small leak is found in a huge tree, and churn is not taken for growth.
//!
//! **Invariant**: a survey keeps at most `KEPT` subtrees for each ranking, each with a bounded path.
//!
//! **Not here**: the walk ([`corral_engine::tree::usage`]), and when it runs ([`crate::process`]).

use corral_engine::tree::usage::{Size, SubtreeUsage};
use corral_machine::traffic::sampler::PATH_BYTES_MAX;
use corral_proto::Zxid;
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

/// The rows of each ranking in a [`TreeUsage`].
pub const ROWS: usize = 10;
/// Growth is measured over about this time, once there are enough surveys.
pub const GROWTH_WINDOW: Duration = Duration::from_secs(60);
const KEPT: usize = 1024;
/// A subtree is not shown if one inside it has this much of its value.
pub(super) const EXPLAINED: f64 = 0.9;

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Subtree {
    /// Its root.
    pub path: String,
    /// Its nodes, including the root.
    pub nodes: u64,
    /// The bytes of their names and data.
    pub bytes: u64,
    /// The children of the root.
    pub children: u64,
    /// The net change per minute. `None` if it was not measured.
    pub growth: Option<Growth>,
}

/// A change of the size of a subtree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Growth {
    pub nodes: i64,
    pub bytes: i64,
}

/// The subtrees that an operator should know about.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct TreeUsage {
    /// The time since its walk began.
    pub age_seconds: u64,
    pub root: Subtree,
    pub most_nodes: Vec<Subtree>,
    pub most_bytes: Vec<Subtree>,
    pub most_children: Vec<Subtree>,
    pub fastest_by_nodes: Vec<Subtree>,
    pub fastest_by_bytes: Vec<Subtree>,
}

/// Returns true if `path` is a descendant of `root`.
pub fn is_below(path: &str, root: &str) -> bool {
    path.strip_prefix(root).is_some_and(|rest| rest.starts_with('/'))
}

/// The `count` subtrees with the highest positive `value`, without those that only repeat one inside them.
pub fn most_specific<T>(all: &[T], count: usize, path: impl Fn(&T) -> &str, value: impl Fn(&T) -> i64) -> Vec<&T> {
    let mut ranked: Vec<&T> = all.iter().filter(|subtree| value(subtree) > 0 && path(subtree) != "/").collect();
    ranked.sort_by_key(|subtree| path(subtree));

    let is_explained = |outer: &T| {
        let prefix = format!("{}/", path(outer));
        let from_first_inner = &ranked[ranked.partition_point(|other| path(other) < &*prefix)..];
        let mut inner = from_first_inner.iter().take_while(|other| is_below(path(other), path(outer)));
        inner.any(|inner| value(inner) as f64 >= EXPLAINED * value(outer) as f64)
    };
    let mut by_value = ranked.clone();
    by_value.sort_by_key(|subtree| Reverse(value(subtree)));
    by_value.into_iter().filter(|subtree| !is_explained(subtree)).take(count).collect()
}

/// The size of a subtree at some time.
#[derive(Clone, Copy)]
struct Reading {
    at: Duration,
    size: Size,
}

/// What one survey leaves to the next.
pub struct Baseline {
    began: Duration,
    zxid: Zxid,
    /// The newest reading of a subtree, and the one with which that was compared.
    readings: HashMap<String, (Reading, Option<Reading>), FixedState>,
}

impl Baseline {
    fn reading(&self, path: &str, now: Duration) -> Option<Reading> {
        let (newest, older) = self.readings.get(path)?;
        Some(older.filter(|older| now - older.at <= GROWTH_WINDOW).unwrap_or(*newest))
    }
}

/// Collects the subtrees of one walk.
pub struct Survey<'a> {
    began: Duration,
    zxid: Zxid,
    baseline: Option<&'a Baseline>,
    rankings: [BinaryHeap<Reverse<(i64, Subtree)>>; 7],
}

impl<'a> Survey<'a> {
    /// The walk begins `now`, when the tree is at `zxid`.
    pub fn new(now: Duration, zxid: Zxid, baseline: Option<&'a Baseline>) -> Survey<'a> {
        Survey { began: now, zxid, baseline, rankings: Default::default() }
    }

    /// Considers a subtree. One with a very long path counts only for its ancestors.
    pub fn add(&mut self, path: &str, usage: &SubtreeUsage) {
        if path.len() > PATH_BYTES_MAX {
            return;
        }

        let SubtreeUsage { total: Size { nodes, bytes }, recent, children, .. } = *usage;
        let growth = self.growth(path, usage);
        let rates = growth.unwrap_or_default();
        let sizes = [nodes, bytes, children, recent.nodes, recent.bytes].map(u64::cast_signed);
        for (ranking, value) in self.rankings.iter_mut().zip(sizes.into_iter().chain([rates.nodes, rates.bytes])) {
            let is_full = ranking.len() == KEPT;
            if value <= 0 || is_full && ranking.peek().is_some_and(|Reverse((least, _))| value <= *least) {
                continue;
            }

            if is_full {
                ranking.pop();
            }
            ranking.push(Reverse((value, Subtree { path: path.to_owned(), nodes, bytes, children, growth })));
        }
    }

    fn growth(&self, path: &str, usage: &SubtreeUsage) -> Option<Growth> {
        let baseline = self.baseline?;
        // A new leaf may only replace another one. Its parent shows that.
        let is_new = usage.created > baseline.zxid && usage.children > 0;
        let empty = is_new.then_some(Reading { at: baseline.began, size: Size::default() });
        let before = baseline.reading(path, self.began).or(empty)?;

        let minutes = (self.began - before.at).as_secs_f64() / 60.0;
        let rate = |now: u64, before: u64| ((now as f64 - before as f64) / minutes).round() as i64;
        Some(Growth {
            nodes: rate(usage.total.nodes, before.size.nodes),
            bytes: rate(usage.total.bytes, before.size.bytes),
        })
    }

    /// Ranks the subtrees after the walk.
    pub fn finish(self) -> (TreeUsage, Baseline) {
        let mut all: Vec<Subtree> = self.rankings.into_iter().flatten().map(|Reverse((_, subtree))| subtree).collect();
        all.sort();
        all.dedup_by(|one, other| one.path == other.path);

        let top = |value: fn(&Subtree) -> i64| {
            most_specific(&all, ROWS, |subtree| &subtree.path, value).into_iter().cloned().collect()
        };
        let mut widest: Vec<&Subtree> = all.iter().filter(|subtree| subtree.children > 0).collect();
        widest.sort_by_key(|subtree| Reverse(subtree.children));
        let usage = TreeUsage {
            age_seconds: 0,
            root: all.first().cloned().unwrap_or_default(),
            most_nodes: top(|subtree| if subtree.children > 0 { subtree.nodes as i64 } else { 0 }),
            most_bytes: top(|subtree| subtree.bytes as i64),
            most_children: widest.into_iter().take(ROWS).cloned().collect(),
            fastest_by_nodes: top(|subtree| subtree.growth.unwrap_or_default().nodes),
            fastest_by_bytes: top(|subtree| subtree.growth.unwrap_or_default().bytes),
        };

        let mut readings = HashMap::default();
        for Subtree { path, nodes, bytes, .. } in all {
            let older = self.baseline.and_then(|baseline| baseline.reading(&path, self.began));
            readings.insert(path, (Reading { at: self.began, size: Size { nodes, bytes } }, older));
        }
        (usage, Baseline { began: self.began, zxid: self.zxid, readings })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use corral_engine::Tree;
    use corral_engine::tree::usage::UsageWalk;
    use corral_proto::txn::CreateTxn;
    use corral_proto::{AclList, SessionId, Txn, TxnEntry, TxnHeader, Xid};

    const OLD: i64 = 0;
    const RECENT: i64 = 1;

    fn apply(tree: &mut Tree, time_ms: i64, txn: Txn<'_>) {
        let zxid = Zxid(tree.last_applied().0 + 1);
        let header = TxnHeader { session: SessionId(1), cxid: Xid(0), zxid, time_ms };
        tree.apply(&TxnEntry { header, txn, digest: None }, None);
    }

    fn create(tree: &mut Tree, time_ms: i64, path: &str, data: &[u8]) {
        let node = CreateTxn { path, data: Some(data), acl: AclList::OPEN, ephemeral: false, parent_cversion: -1 };
        apply(tree, time_ms, Txn::Create(node));
    }

    fn survey(tree: &Tree, seconds: u64, baseline: Option<&Baseline>) -> (TreeUsage, Baseline) {
        let mut survey = Survey::new(Duration::from_secs(seconds), tree.last_applied(), baseline);
        let mut walk = UsageWalk::new(tree, RECENT);
        while walk.step(tree, 7, |path, usage| survey.add(path, usage)) {}
        survey.finish()
    }

    #[test]
    fn a_small_leak_is_found_among_many_larger_subtrees_and_churn_is_no_growth() {
        let mut tree = Tree::new(1);
        for path in ["/app", "/app/locks", "/queue", "/big", "/big/tables"] {
            create(&mut tree, OLD, path, b"");
        }
        create(&mut tree, OLD, "/blob", &[0; 500_000]);
        for table in 0..2 * KEPT {
            for name in ["", "/a", "/b", "/c", "/d"] {
                create(&mut tree, OLD, &format!("/big/tables/{table}{name}"), b"some data");
            }
        }
        create(&mut tree, RECENT, "/app/locks/1", b"");
        create(&mut tree, RECENT, "/queue/1", b"task");

        let (first, baseline) = survey(&tree, 0, None);
        assert_eq!((first.root.nodes, first.root.growth), (tree.len() as u64, None));
        assert_eq!((&*first.most_nodes[0].path, first.most_nodes[0].nodes), ("/big/tables", 10 * KEPT as u64 + 1));
        assert_eq!((&*first.most_bytes[0].path, first.most_bytes[0].bytes), ("/blob", 500_004));
        assert_eq!(first.most_children[0].children, 2 * KEPT as u64);

        create(&mut tree, RECENT, "/app/locks/2", b"");
        create(&mut tree, RECENT, "/queue/2", b"task");
        apply(&mut tree, RECENT, Txn::Delete { path: "/queue/1" });
        let (second, baseline) = survey(&tree, 10, Some(&baseline));
        let (third, _) = survey(&tree, 30, Some(&baseline));
        for (usage, per_minute) in [(second, 6), (third, 2)] {
            let growing: Vec<_> =
                usage.fastest_by_nodes.iter().map(|subtree| (&*subtree.path, subtree.growth)).collect();
            assert_eq!(growing, [("/app/locks", Some(Growth { nodes: per_minute, bytes: per_minute }))]);
        }
    }
}
