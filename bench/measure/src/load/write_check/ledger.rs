//! The last acknowledged write of each node, which all load threads share.
//!
//! A server loses the end of its history: if it has lost any write of a client, it has lost that client's last one. So
//! when the ledger is full, it still takes the last write before each disconnection and election.
//!
//! **Invariants**: no I/O. It takes at most twice [`BYTES_MAX`]. The order in which threads record their writes does
//! not matter. Each write is recorded at most once. The writes to a node that another one has replaced, or that was
//! deleted unnoticed, can no longer be checked, and do not count as checked.

use super::{Loss, WriteCheck};
use corral_proto::{Stat, Zxid};
use foldhash::fast::FixedState;
use hashbrown::HashTable;
use parking_lot::Mutex;
use std::cmp::Ordering;
use std::hash::BuildHasher;

/// The memory for ordinary writes, which is enough for 20,000 to 30,000 nodes. The last writes may take as much again.
const BYTES_MAX: usize = 4 << 20;
/// The approximate memory of an entry besides its path.
const ENTRY_BYTES: usize = 104;
const SHARDS: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Write {
    pub zxid: Zxid,
    pub effect: Effect,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    /// It gave this version to the node that the transaction `czxid` had created.
    Set {
        czxid: Zxid,
        version: i32,
    },
    /// The node's name is used only once, and only its creator deletes it.
    Created,
    Deleted,
}

impl Write {
    /// The write that has left a node with this metadata.
    pub(super) fn set(stat: &Stat) -> Write {
        Write { zxid: stat.mzxid, effect: Effect::Set { czxid: stat.czxid, version: stat.version } }
    }

    /// Says why this write and an `other` one to the same node cannot both be in one history.
    fn conflict_with(self, other: Write) -> Option<String> {
        let Effect::Set { czxid, version } = self.effect else { return None };
        let Effect::Set { czxid: other_czxid, version: other_version } = other.effect else { return None };

        // Versions wrap around, and one multi can write a node twice.
        let is_consistent = czxid != other_czxid
            || match other_version.wrapping_sub(version).cmp(&0) {
                Ordering::Less => other.zxid <= self.zxid,
                Ordering::Equal => false,
                Ordering::Greater => other.zxid >= self.zxid,
            };
        let zxid = other.zxid;
        (!is_consistent).then(|| format!("it got version {version}, and later, write {zxid} got {other_version}"))
    }

    /// True if the `other` write is to a node with the same path, but from another create.
    fn is_to_other_node(self, other: Write) -> bool {
        matches!((self.effect, other.effect), (Effect::Set { czxid, .. }, Effect::Set { czxid: other, .. }) if czxid != other)
    }

    fn is_before(self, other: Write) -> bool {
        match (self.effect, other.effect) {
            (Effect::Set { czxid, version }, Effect::Set { czxid: other_czxid, version: other_version }) => {
                if czxid == other_czxid { other_version.wrapping_sub(version) > 0 } else { czxid < other_czxid }
            }
            _ => true,
        }
    }

    /// Says why a node with this metadata lacks the write.
    fn missing_in(self, stat: Option<&Stat>, may_vanish: bool) -> Option<String> {
        match (self.effect, stat) {
            (Effect::Set { czxid, version }, Some(stat)) => {
                let has_older_version = stat.czxid == czxid && stat.version.wrapping_sub(version) < 0;
                (has_older_version || stat.mzxid < self.zxid).then(|| {
                    format!("it got version {version}, but the node has version {} from {}", stat.version, stat.mzxid)
                })
            }
            (Effect::Set { .. } | Effect::Created, None) if !may_vanish => Some("the node does not exist".to_owned()),
            (Effect::Deleted, Some(_)) => Some("it deleted the node, which still exists".to_owned()),
            _ => None,
        }
    }
}

/// Which part of the memory a write may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Priority {
    Ordinary,
    /// It is the last write of its client before a disconnection, an election or the end of the run.
    Last,
}

#[derive(Debug)]
struct Node {
    path: Box<str>,
    last: Write,
    /// The number of writes for which the last one stands.
    writes: u64,
}

#[derive(Debug, Default)]
struct Shard {
    nodes: HashTable<Node>,
    /// The number of recorded writes that can no longer be checked.
    unchecked: u64,
    bytes: usize,
}

#[derive(Debug)]
pub struct Ledger {
    shards: Box<[Mutex<Shard>]>,
    losses: Mutex<WriteCheck>,
}

fn hash(path: &str) -> u64 {
    FixedState::with_seed(1).hash_one(path)
}

impl Default for Ledger {
    fn default() -> Ledger {
        Ledger { shards: (0..SHARDS).map(|_| Mutex::default()).collect(), losses: Mutex::default() }
    }
}

impl Ledger {
    fn shard(&self, hash: u64) -> &Mutex<Shard> {
        // The table itself uses the lowest and the highest bits.
        &self.shards[(hash >> 32) as usize % SHARDS]
    }

    /// Compares a write with the last one to its node, and keeps the later one. Returns false if there is no space.
    pub(super) fn record(&self, path: &str, write: Write, priority: Priority) -> bool {
        let path_hash = hash(path);
        let shard = &mut *self.shard(path_hash).lock();

        if let Some(node) = shard.nodes.find_mut(path_hash, |node| *node.path == *path) {
            let conflict = node.last.conflict_with(write);
            let is_last = conflict.is_some() || node.last.is_before(write);
            if let Some(evidence) = conflict {
                self.add_loss(path, node.last, evidence);
            }

            match (node.last.is_to_other_node(write), is_last) {
                (false, _) => node.writes += 1,
                (true, false) => shard.unchecked += 1,
                (true, true) => shard.unchecked += std::mem::replace(&mut node.writes, 1),
            }
            if is_last {
                node.last = write;
            }
            return true;
        }

        let bytes = shard.bytes + ENTRY_BYTES + path.len();
        let shares = if priority == Priority::Last { 2 } else { 1 };
        if bytes > shares * BYTES_MAX / SHARDS {
            return false;
        }
        shard.bytes = bytes;
        shard
            .nodes
            .insert_unique(path_hash, Node { path: path.into(), last: write, writes: 1 }, |node| hash(&node.path));
        true
    }

    /// Drops a node that may or may not exist.
    pub(super) fn forget(&self, path: &str) {
        let path_hash = hash(path);
        let shard = &mut *self.shard(path_hash).lock();
        if let Ok(entry) = shard.nodes.find_entry(path_hash, |node| *node.path == *path) {
            shard.unchecked += entry.remove().0.writes;
            shard.bytes -= ENTRY_BYTES + path.len();
        }
    }

    pub(super) fn paths(&self) -> Vec<Box<str>> {
        let mut paths = Vec::new();
        for shard in &self.shards {
            paths.extend(shard.lock().nodes.iter().map(|node| node.path.clone()));
        }
        paths
    }

    /// Compares the last write to a node with its metadata at the end of the run. With `may_vanish`, the node can have
    /// been deleted without a record of that.
    pub(super) fn compare(&self, path: &str, stat: Option<&Stat>, may_vanish: bool) {
        let path_hash = hash(path);
        let shard = &mut *self.shard(path_hash).lock();
        let Some(node) = shard.nodes.find(path_hash, |node| *node.path == *path) else { return };

        if let Some(evidence) = node.last.missing_in(stat, may_vanish) {
            self.add_loss(path, node.last, evidence);
        } else if stat.map_or(may_vanish, |stat| node.last.is_to_other_node(Write::set(stat))) {
            shard.unchecked += node.writes;
        }
    }

    fn add_loss(&self, path: &str, write: Write, evidence: String) {
        let mut losses = self.losses.lock();
        losses.lost += 1;
        losses.first_loss.get_or_insert_with(|| Loss { path: path.to_owned(), zxid: write.zxid.to_string(), evidence });
    }

    /// Adds the losses to the counts of the trackers, and subtracts the writes that could not be checked after all.
    pub fn add_findings(&self, check: &mut WriteCheck) {
        let unchecked: u64 = self.shards.iter().map(|shard| shard.lock().unchecked).sum();
        check.add(&self.losses.lock());
        check.checked = check.checked.saturating_sub(unchecked);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng;
    use rand::rngs::SmallRng;
    use rand::seq::SliceRandom;

    fn stat(czxid: i64, version: i32, mzxid: i64) -> Stat {
        Stat { czxid: Zxid(czxid), version, mzxid: Zxid(mzxid), ..Stat::default() }
    }

    /// The zxid of the first loss after these acknowledged sets, if the node ends with the metadata `end`.
    fn first_loss(sets: &[Stat], end: Option<Stat>) -> Option<String> {
        let ledger = Ledger::default();
        for set in sets {
            assert!(ledger.record("/a", Write::set(set), Priority::Ordinary));
        }
        ledger.compare("/a", end.as_ref(), false);
        ledger.losses.into_inner().first_loss.map(|loss| loss.zxid)
    }

    #[test]
    fn one_history_has_no_loss_in_any_order() {
        let mut sets =
            [stat(1, i32::MAX, 2), stat(1, i32::MIN, 3), stat(1, i32::MIN + 1, 3), stat(5, 1, 6), stat(5, 3, 8)];
        let mut random = SmallRng::seed_from_u64(1);
        for _ in 0..200 {
            sets.shuffle(&mut random);
            for end in [stat(5, 3, 8), stat(5, 4, 9), stat(9, 0, 9)] {
                assert_eq!(first_loss(&sets, Some(end)), None, "{sets:?}");
            }
        }
    }

    #[test]
    fn a_loss_is_found_although_later_writes_have_covered_it() {
        let lost = stat(1, 7, 0x20);
        let end = Some(stat(1, 99, 0x1_0000_0099));
        for reused in [stat(1, 7, 0x1_0000_0001), stat(1, 5, 0x1_0000_0001), stat(1, 7, 0x20), stat(1, 8, 0x1f)] {
            assert_eq!(first_loss(&[lost, reused], end).as_deref(), Some("0x20"), "{reused:?}");
        }
    }

    #[test]
    fn the_end_of_the_run_shows_an_older_or_a_missing_node() {
        for end in [Some(stat(2, 6, 0x1f)), Some(stat(2, 6, 0x30)), Some(stat(1, 9, 1)), None] {
            assert_eq!(first_loss(&[stat(2, 7, 0x20)], end).as_deref(), Some("0x20"), "{end:?}");
        }
    }

    /// Regression: a loss of such writes was missed, and they were all reported as checked.
    #[test]
    fn writes_to_a_node_that_was_replaced_or_may_have_been_deleted_are_not_checked() {
        for (end, expected) in [(Some(stat(5, 1, 6)), 1), (Some(stat(9, 0, 9)), 0), (None, 0)] {
            let ledger = Ledger::default();
            for set in [stat(1, 1, 2), stat(1, 2, 3), stat(5, 1, 6), stat(1, 3, 4)] {
                ledger.record("/a", Write::set(&set), Priority::Ordinary);
            }
            ledger.compare("/a", end.as_ref(), true);

            let mut check = WriteCheck { checked: 4, ..WriteCheck::default() };
            ledger.add_findings(&mut check);
            assert_eq!((check.checked, check.lost), (expected, 0), "{end:?}");
        }
    }

    #[test]
    fn memory_is_bounded_and_a_full_ledger_takes_last_writes() {
        let ledger = Ledger::default();
        let write = Write { zxid: Zxid(1), effect: Effect::Created };
        for (priority, shares) in [(Priority::Ordinary, 1), (Priority::Last, 2)] {
            for number in 0..100_000 {
                ledger.record(&format!("/{shares}/{number:029}"), write, priority);
            }
            assert_eq!(ledger.paths().len(), shares * BYTES_MAX / SHARDS / (ENTRY_BYTES + 32) * SHARDS);
        }
    }
}
