//! Applies a log to a tree in batches, which another thread has prepared.
//!
//! One thread applies all transactions, so its work limits the speed of a start. The [`Planner`] does what needs no
//! tree: it hashes the paths, computes the digest numbers of new nodes, and numbers the parents. The [`Replayer`] keeps
//! a handle for each of these numbers, so it compares a parent's path only once.
//!
//! **Invariants**: a batch has the same effect as its transactions one by one; the replayer gets the batches of one
//! planner, in order.
//!
//! **Not here**: reading the log, and the threads ([`crate::history::restore`]).

use super::apply::{Step, new_stat};
use super::hint::HintMaker;
use super::prefetch::{Access, BATCH};
use super::{Hint, Tree, digest, path};
use corral_proto::{Txn, TxnEntry};
use foldhash::quality::FixedState;
use hashbrown::HashMap;

/// The planner forgets the parents when they take this much memory, which about 150,000 do.
const PARENTS_BYTES_MAX: usize = 32 << 20;
/// What a parent takes in both threads beside its path.
const PARENT_OVERHEAD: usize = 96;

/// Encoded transactions with their plans.
#[derive(Default)]
pub(crate) struct TxnBatch {
    bytes: Vec<u8>,
    /// For each transaction, where its record ends in `bytes`, and its plan in `writes`.
    ends: Vec<(usize, usize)>,
    writes: Vec<PlannedWrite>,
}

/// A creation, deletion or update of one node.
struct PlannedWrite {
    node: Step,
    /// `None` for an update.
    parent: Option<Parent>,
}

#[derive(Clone, Copy)]
struct Parent {
    number: usize,
    path_len: usize,
    /// The number stood for another path until now, or for none.
    is_new: bool,
}

impl TxnBatch {
    pub(crate) fn len(&self) -> usize {
        self.ends.len()
    }

    /// The size of their records.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.len()
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = &[u8]> {
        self.txns().map(|(record, _)| record)
    }

    fn txns(&self) -> impl Iterator<Item = (&[u8], &[PlannedWrite])> {
        let begins = std::iter::once(&(0, 0)).chain(&self.ends);
        begins.zip(&self.ends).map(|(begin, end)| (&self.bytes[begin.0..end.0], &self.writes[begin.1..end.1]))
    }
}

/// The path of the node that a transaction, or a part of a multi, writes.
fn written_path<'a>(txn: &Txn<'a>) -> Option<&'a str> {
    match *txn {
        Txn::Create(node) | Txn::Create2(node) | Txn::CreateContainer(node) | Txn::CreateTtl(node, _) => {
            Some(node.path)
        }
        Txn::Delete { path } | Txn::DeleteContainer { path } => Some(path),
        Txn::SetData { path, .. } | Txn::Reconfig { path, .. } | Txn::SetAcl { path, .. } => Some(path),
        Txn::CreateSession { .. } | Txn::CloseSession { .. } | Txn::Check(_) | Txn::Error(_) | Txn::Multi(_) => None,
    }
}

/// Prepares the batches for one tree.
pub(crate) struct Planner {
    hints: HintMaker,
    parents: HashMap<Box<str>, usize, FixedState>,
    parents_bytes: usize,
    parents_bytes_max: usize,
}

impl Planner {
    pub(crate) fn new(tree: &Tree) -> Planner {
        Planner {
            hints: tree.hint_maker(),
            parents: HashMap::with_hasher(FixedState::with_seed(tree.index.hasher.0)),
            parents_bytes: 0,
            parents_bytes_max: PARENTS_BYTES_MAX,
        }
    }

    /// Appends a transaction, which is given both decoded and encoded.
    pub(crate) fn push(&mut self, batch: &mut TxnBatch, entry: &TxnEntry<'_>, record: &[u8]) {
        if self.parents_bytes >= self.parents_bytes_max {
            self.parents.clear();
            self.parents_bytes = 0;
        }

        let parts = match entry.txn {
            Txn::Multi(parts) => parts.iter().collect(),
            _ => Vec::new(),
        };
        // A failed multi changes nothing, and the end of a session deletes nodes that only the tree knows.
        let has_plan = |txn: &Txn<'_>| match txn {
            Txn::Error(_) | Txn::CloseSession { .. } => false,
            _ => written_path(txn).is_none_or(|path| path.starts_with('/')),
        };
        let txns = || parts.iter().chain([&entry.txn]);
        if txns().all(has_plan) {
            batch.writes.extend(txns().filter_map(|txn| self.plan(entry, txn)));
        }

        batch.bytes.extend_from_slice(record);
        batch.ends.push((batch.bytes.len(), batch.writes.len()));
    }

    fn plan(&mut self, entry: &TxnEntry<'_>, txn: &Txn<'_>) -> Option<PlannedWrite> {
        let path = written_path(txn)?;
        let (number, parent) = match txn {
            Txn::Create(node) | Txn::Create2(node) | Txn::CreateContainer(node) | Txn::CreateTtl(node, _) => {
                (Some(digest::number(path, node.data, &new_stat(&entry.header, txn))), Some(self.parent_of(path)))
            }
            Txn::Delete { .. } | Txn::DeleteContainer { .. } => (None, Some(self.parent_of(path))),
            _ => (None, None),
        };
        Some(PlannedWrite { node: Step { hint: self.hints.hint(path), number }, parent })
    }

    fn parent_of(&mut self, path: &str) -> Parent {
        let (parent, _) = path::split(path).expect("the path begins with a slash");
        if let Some(number) = self.parents.get(parent) {
            return Parent { number: *number, path_len: parent.len(), is_new: false };
        }

        let number = self.parents.len();
        self.parents.insert(parent.into(), number);
        self.parents_bytes += PARENT_OVERHEAD + parent.len();
        Parent { number, path_len: parent.len(), is_new: true }
    }
}

/// Applies the batches of a [`Planner`].
#[derive(Default)]
pub(crate) struct Replayer {
    /// The hint for each of the planner's parents.
    parents: Vec<Hint>,
    steps: Vec<Step>,
}

impl Replayer {
    /// Applies a batch, and calls `each` after every transaction.
    pub(crate) fn apply(&mut self, tree: &mut Tree, batch: &TxnBatch, mut each: impl FnMut(&TxnEntry<'_>, &Tree)) {
        let mut applied = 0;
        let mut prefetched = 0;
        for (record, writes) in batch.txns() {
            applied += writes.len();
            if applied > prefetched {
                let end = applied.max(prefetched + 2 * BATCH).min(batch.writes.len());
                self.prefetch(tree, &batch.writes[prefetched..end]);
                prefetched = end;
            }

            let (entry, parts) = TxnEntry::decode_with_parts(record).expect("the planner has got it decoded");
            let paths = parts.iter().chain([&entry.txn]).filter_map(written_path);
            for (write, path) in writes.iter().zip(paths) {
                if let Some(parent) = write.parent {
                    let hint = self.locate(tree, parent, &path[..parent.path_len]);
                    self.steps.push(Step { hint, number: None });
                }
                self.steps.push(write.node);
            }

            tree.apply_observed(&entry, &parts, self.steps.drain(..), None);
            each(&entry, tree);
        }
    }

    fn prefetch(&self, tree: &Tree, writes: &[PlannedWrite]) {
        tree.prefetch(|batch| {
            for PlannedWrite { node, parent } in writes {
                batch.hinted(node.hint, if parent.is_some() { Access::Siblings } else { Access::Data });
                if let Some(parent) = parent.filter(|parent| !parent.is_new)
                    && let Some(hint) = self.parents.get(parent.number)
                {
                    batch.hinted(*hint, Access::Parent);
                }
            }
        });
    }

    fn locate(&mut self, tree: &Tree, parent: Parent, path: &str) -> Hint {
        if parent.is_new {
            self.parents.truncate(parent.number);
            self.parents.push(Hint::NONE);
        }

        let hint = &mut self.parents[parent.number];
        tree.locate(path, hint);
        *hint
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{create, header};
    use super::*;
    use corral_proto::txn::CreateTxn;
    use corral_proto::{AclList, Jute, SubTxns};
    use rand::rngs::SmallRng;
    use rand::seq::IndexedRandom;
    use rand::{RngExt, SeedableRng};

    /// Many of them do not fit the tree, as during a replay over a fuzzy snapshot.
    fn any_txn(random: &mut SmallRng, tree: &Tree) -> Txn<'static> {
        let paths = ["/a", "/b", "/a/a", "/a/b", "/b/a", "/a/a/a", "/a/a/b", "/b/a/c", "//a", "/a/", "a"];
        let path = *paths.choose(random).unwrap();
        let node = CreateTxn { path, data: Some(b"new"), acl: AclList::OPEN, ephemeral: false, parent_cversion: -1 };
        match random.random_range(0..20) {
            0 => Txn::Error(-101),
            1 => Txn::CloseSession { paths: None },
            2 => Txn::CreateContainer(node),
            3 => Txn::CreateTtl(node, 5),
            4 if path == "/b/a/c" => Txn::Create2(CreateTxn { ephemeral: true, ..node }),
            5 => Txn::SetAcl { path, acl: AclList::READ_ONLY, version: 3 },
            6..8 => Txn::SetData { path, data: None, version: 7 },
            8..16 if tree.find(path).is_none_or(|id| tree.num_children(id) == 0) => Txn::Delete { path },
            _ => create(path, -1),
        }
    }

    fn nodes(tree: &Tree) -> Vec<String> {
        let mut nodes = Vec::new();
        tree.walk(0, usize::MAX, |path, image| {
            nodes.push(format!("{path} {image:?}"));
            true
        });
        nodes
    }

    #[test]
    fn batches_have_the_effect_of_their_transactions_while_parents_come_and_go() {
        for seed in 0..100 {
            let random = &mut SmallRng::seed_from_u64(seed);
            let mut expected = Tree::new(1);
            let mut tree = Tree::new(2);
            let mut planner = Planner { parents_bytes_max: random.random_range(0..800), ..Planner::new(&tree) };
            let mut replayer = Replayer::default();
            let mut batch = TxnBatch::default();

            for zxid in 1..300 {
                let mut raw = Vec::new();
                let mut txn = any_txn(random, &expected);
                let second = any_txn(random, &expected);
                if !matches!(second, Txn::Delete { .. }) {
                    SubTxns::push(&mut raw, &txn);
                    SubTxns::push(&mut raw, &second);
                    txn = Txn::Multi(SubTxns::from_encoded(2, &raw));
                }
                let entry = TxnEntry { header: header(zxid), txn, digest: None };
                expected.apply(&entry, None);
                planner.push(&mut batch, &entry, &entry.to_vec());

                if random.random_ratio(1, 10) {
                    replayer.apply(&mut tree, &std::mem::take(&mut batch), |_, _| ());
                    assert_eq!((nodes(&tree), tree.digest()), (nodes(&expected), expected.digest()), "seed {seed}");
                }
            }
        }
    }
}
