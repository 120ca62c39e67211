//! Lists the children that a node had at one moment, in steps, while transactions are applied in between.
//!
//! The walk begins with the oldest child and counts down, so it ends before it meets a new one. A child that is deleted
//! before the walk has reached it is listed at once, from its [`ChangeRef`].
//!
//! **Invariants**: each child of that moment is listed once, and no other. For that, the caller passes in every change,
//! in order, before the next step. Beside the names, a list takes one bit for each node of the tree.
//!
//! **Not here**: a walk that needs no changes, and is not exact ([`super::child_walk`]).

use super::{ChangeRef, NodeId, Tree, path};
use corral_proto::EventType;
use corral_proto::jute::{buffer_len, put_buffer};

/// Copying this many bytes of names takes about 0.1 ms.
pub const STEP_BYTES: usize = 256 << 10;

/// Where a node was among its siblings when it changed.
#[derive(Clone, Copy, Debug)]
pub struct Position {
    pub(super) id: NodeId,
    pub(super) newer: NodeId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The list needs another step.
    Partial,
    Complete,
    /// The list cannot be completed: the tree was replaced, or a change was not passed in.
    Lost,
}

#[derive(Debug)]
pub struct ChildList {
    parent: NodeId,
    path: String,
    next: NodeId,
    /// The number of children that are not listed yet.
    missing: u32,
    /// The size of the names that are.
    bytes: usize,
    /// A bit for each node's number. It is set if that node is listed already, or was created later.
    settled: Vec<u64>,
}

impl ChildList {
    /// Begins the list of the children that `parent` has now.
    pub fn new(tree: &Tree, parent: NodeId) -> ChildList {
        let fields = tree.nodes.rare(parent);
        let settled = vec![0; tree.nodes.slots().div_ceil(64)];
        ChildList {
            parent,
            path: tree.path(parent),
            next: fields.last_child,
            missing: fields.num_children as u32,
            bytes: 0,
            settled,
        }
    }

    /// Accounts for a change of the tree. May append an encoded name to `names`.
    pub fn observe(&mut self, change: ChangeRef<'_>, names: &mut Vec<u8>) {
        self.account(change.kind, change.path, change.position, names);
    }

    fn account(&mut self, kind: EventType, path: &str, position: Position, names: &mut Vec<u8>) {
        if !matches!(kind, EventType::NodeCreated | EventType::NodeDeleted) {
            return;
        }
        let Some((parent, name)) = path::split(path) else { return };
        if parent != self.path {
            return;
        }

        let Position { id, newer } = position;
        let was_pending = self.settle(id);
        if was_pending && kind == EventType::NodeDeleted {
            self.list(name.as_bytes(), names);
            if self.next == id {
                self.next = newer;
            }
        }
    }

    /// Appends the encoded names of at most `count` more children to `names`, or of fewer if these have [`STEP_BYTES`].
    pub fn step(&mut self, tree: &Tree, count: u32, names: &mut Vec<u8>) -> Progress {
        let enough = names.len() + STEP_BYTES;
        for _ in 0..count.min(self.missing) {
            if names.len() >= enough {
                break;
            }

            let id = self.next;
            let Some(node) = tree.nodes.find(id) else { return Progress::Lost };
            if tree.nodes.parent(node) != self.parent || !self.settle(id) {
                return Progress::Lost;
            }
            self.next = node.prev_sibling;
            self.list(tree.nodes.name_bytes(id), names);
        }

        if self.missing > 0 {
            return Progress::Partial;
        }

        // The list shows an earlier moment, so the cache needs another walk. That is fast while the nodes are in the
        // processor's cache.
        if let Some(parent) = tree.find(&self.path) {
            tree.nodes.cache_names(parent, self.bytes);
        }
        Progress::Complete
    }

    fn list(&mut self, name: &[u8], names: &mut Vec<u8>) {
        if let Some(missing) = self.missing.checked_sub(1) {
            self.missing = missing;
            self.bytes += buffer_len(Some(name));
            put_buffer(names, Some(name));
        }
    }

    /// Returns true if the node was not settled before. A number that the tree did not have at the beginning always
    /// was.
    fn settle(&mut self, NodeId(number): NodeId) -> bool {
        let Some(word) = self.settled.get_mut(number as usize / 64) else { return false };
        let bit = 1 << (number % 64);
        let was_clear = *word & bit == 0;
        *word |= bit;
        was_clear
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{toggle, with_children};
    use super::*;
    use corral_proto::jute::StrList;
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};

    fn sorted(count: u32, names: &[u8]) -> Vec<&str> {
        let mut names: Vec<&str> = StrList::from_encoded(count, names).iter().collect();
        names.sort_unstable();
        names
    }

    #[test]
    fn a_list_has_the_children_of_its_first_moment_whatever_happens_later() {
        for seed in 0..2000 {
            let mut random = SmallRng::seed_from_u64(seed);
            let (parent, above) = if seed % 4 == 0 { ("/", "") } else { ("/p", "/p") };
            let names = random.random_range(1..100);
            let mut tree = Tree::new(seed);
            toggle(&mut tree, "/p");
            toggle(&mut tree, "/pp");
            let any = |random: &mut SmallRng| match (random.random_range(0..8), random.random_range(0..names)) {
                (0, name) => format!("/pp/{name}"),
                (1, name) => format!("{above}/{name}/below"),
                (_, name) => format!("{above}/{name}"),
            };
            for _ in 0..2 * names {
                toggle(&mut tree, &any(&mut random));
            }
            let id = tree.find(parent).unwrap();
            let mut wanted = Vec::new();
            let mut listed = Vec::new();
            let count = tree.children(id, &mut wanted);
            let mut list = ChildList::new(&tree, id);
            loop {
                for _ in 0..random.random_range(0..6) {
                    let path = if random.random_bool(0.2) { "/p".to_owned() } else { any(&mut random) };
                    for change in toggle(&mut tree, &path).iter() {
                        list.account(change.kind, &change.path, change.position, &mut listed);
                    }
                }
                match list.step(&tree, random.random_range(1..4), &mut listed) {
                    Progress::Partial => {}
                    progress => break assert_eq!(progress, Progress::Complete, "seed {seed}"),
                }
            }
            assert_eq!((listed.len(), sorted(count, &listed)), (wanted.len(), sorted(count, &wanted)), "seed {seed}");
        }
    }

    #[test]
    fn children_are_listed_oldest_first_in_steps_at_once_and_from_the_cache() {
        let created = ["c", "a", "d", "b", "j", "e", "i", "f", "h", "g"];
        let mut tree = with_children(created);
        let id = tree.find("/p").unwrap();

        let mut at_once = Vec::new();
        tree.children(id, &mut at_once);
        let mut list = ChildList::new(&tree, id);
        let mut in_steps = Vec::new();
        while list.step(&tree, 3, &mut in_steps) == Progress::Partial {}
        for names in [&at_once, &in_steps] {
            assert_eq!(Vec::from_iter(StrList::from_encoded(10, names).iter()), created);
        }

        toggle(&mut tree, "/p/0");
        assert!(tree.cached_children(id).unwrap().iter().eq(created.into_iter().chain(["0"])));
    }

    #[test]
    fn a_completed_list_leaves_the_current_names_in_the_cache() {
        let mut tree = with_children(10..30);
        let id = tree.find("/p").unwrap();
        let mut list = ChildList::new(&tree, id);
        let mut names = Vec::new();
        for change in [toggle(&mut tree, "/p/10"), toggle(&mut tree, "/p/30")].concat() {
            list.account(change.kind, &change.path, change.position, &mut names);
        }

        assert_eq!(list.step(&tree, 20, &mut names), Progress::Complete);
        assert!(tree.cached_children(id).unwrap().iter().eq((11..=30).map(|number| number.to_string())));
    }

    #[test]
    fn a_step_lists_fewer_children_if_their_names_are_long() {
        let tree = with_children((0..5).map(|number| format!("{number}{}", "n".repeat(STEP_BYTES / 2))));
        let mut list = ChildList::new(&tree, tree.find("/p").unwrap());
        let mut names = Vec::new();
        let steps = [(); 3].map(|()| (list.step(&tree, 9, &mut names), names.len() / (STEP_BYTES / 2)));
        assert_eq!(steps, [(Progress::Partial, 2), (Progress::Partial, 4), (Progress::Complete, 5)]);
    }

    #[test]
    fn a_list_is_lost_with_its_tree_or_with_a_change() {
        let mut tree = with_children(["a", "b"]);
        let [mut one, mut other] = [(); 2].map(|()| ChildList::new(&tree, tree.find("/p").unwrap()));
        assert_eq!(one.step(&Tree::new(2), 9, &mut Vec::new()), Progress::Lost);
        toggle(&mut tree, "/p/b");
        assert_eq!(other.step(&tree, 9, &mut Vec::new()), Progress::Lost);
    }
}
