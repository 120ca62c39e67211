//! Reconstructs the tree as it was before a capture.
//!
//! A node existed if the first request that changes it is not a successful create, as did its ancestors. A node that
//! is only read existed too, unless the replies say otherwise or an ancestor is created later. The first reply gives a
//! node the size of its value and the number of its children. Placeholders stand in for children that no request names.
//!
//! **Not here**: creating the nodes ([`super::super::setup`]).

use super::record::{FRAME_MAX, Observation};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Limits of the placeholders, which are held in memory.
const PLACEHOLDERS_MAX: usize = 10_000_000;
const PLACEHOLDER_BYTES_MAX: usize = 1 << 30;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Origin {
    /// It existed before.
    Before,
    /// The capture contains its creation.
    Created,
    /// It has only been read so far.
    #[default]
    Unknown,
}

#[derive(Debug, Default)]
pub(super) struct Nodes(BTreeMap<Arc<str>, Node>);

#[derive(Debug, Default)]
struct Node {
    origin: Origin,
    /// Size of the first value that is written to it.
    size: Option<usize>,
    /// The number of creates that are not known to have failed.
    creates: usize,
    /// A read has failed with NoNode.
    was_absent: bool,
    /// Whether it existed when its parent was first listed, if a create or a delete came before that.
    is_in_listing: Option<bool>,
    value: Reads<usize>,
    children: Reads<Listing>,
}

/// The reads of a node's value, or of its children.
#[derive(Debug, Default)]
struct Reads<T> {
    is_requested: bool,
    first_reply: Option<T>,
    varies: bool,
    /// A captured write can explain why the replies vary.
    is_written: bool,
}

impl<T: Copy + PartialEq> Reads<T> {
    fn observe(&mut self, reply: T) {
        self.varies |= *self.first_reply.get_or_insert(reply) != reply;
    }

    /// True if the replay may get replies of other sizes for these reads of `node`.
    fn is_inexact(&self, node: &Node) -> bool {
        if !self.is_requested {
            return false;
        }
        match self.first_reply {
            None => node.origin != Origin::Created && !node.was_absent,
            Some(_) => node.origin == Origin::Unknown || (self.varies && !self.is_written),
        }
    }
}

/// A number of children, and the total length of their names.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Listing {
    count: usize,
    bytes: usize,
}

/// The nodes to create before a replay.
#[derive(Debug)]
pub(super) struct InitialTree {
    /// Paths and value sizes, parents first.
    pub nodes: Vec<(Arc<str>, usize)>,
    /// The number of nodes whose replies may have other sizes than in the capture.
    pub inexact_nodes: usize,
}

fn parent(path: &str) -> &str {
    ancestors(path).next().unwrap_or("/")
}

/// The nodes above a node, from its parent on.
fn ancestors(path: &str) -> impl Iterator<Item = &str> {
    path.rmatch_indices('/').map(|(at, _)| &path[..at]).filter(|path| !path.is_empty())
}

impl Nodes {
    fn entry(&mut self, path: &Arc<str>) -> &mut Node {
        self.0.entry(path.clone()).or_default()
    }

    pub(super) fn read(&mut self, path: &Arc<str>) {
        self.entry(path);
    }

    pub(super) fn fetched(&mut self, path: &Arc<str>) {
        self.entry(path).value.is_requested = true;
    }

    pub(super) fn listed(&mut self, path: &Arc<str>) {
        self.entry(path).children.is_requested = true;
    }

    pub(super) fn observed(&mut self, path: &str, observation: Observation) {
        // The user may have filtered the request out of the file.
        let Some(node) = self.0.get_mut(path) else { return };
        match observation {
            Observation::Data(size) => node.value.observe((size as usize).min(FRAME_MAX)),
            Observation::Children { count, bytes } => {
                node.children.observe(Listing { count: count as usize, bytes: bytes as usize });
            }
            Observation::Absent => node.was_absent = true,
            Observation::Duplicate => {
                node.creates = node.creates.saturating_sub(1);
                if node.creates == 0 && node.origin == Origin::Created {
                    node.origin = Origin::Unknown;
                    self.existed(path);
                }
            }
        }
    }

    pub(super) fn created(&mut self, path: &Arc<str>) {
        let node = self.entry(path);
        node.creates += 1;
        node.value.is_written = true;
        if node.origin == Origin::Unknown {
            node.origin = Origin::Created;
            self.parent_existed(path);
        }
        self.update_parent(path, true);
    }

    pub(super) fn deleted(&mut self, path: &Arc<str>) {
        self.existed(path);
        self.update_parent(path, false);
    }

    fn update_parent(&mut self, child: &Arc<str>, exists: bool) {
        let siblings = &mut self.entry(&parent(child).into()).children;
        siblings.is_written = true;
        if siblings.first_reply.is_none() {
            self.entry(child).is_in_listing = Some(exists);
        }
    }

    /// The node is changed. `size` is that of its new value.
    pub(super) fn changed(&mut self, path: &Arc<str>, size: Option<usize>) {
        self.existed(path);
        if let Some(node) = self.0.get_mut(path) {
            node.size = node.size.or(size);
            node.value.is_written |= size.is_some();
        }
    }

    /// A child of the node's parent is created.
    pub(super) fn parent_existed(&mut self, path: &str) {
        if let Some(parent) = ancestors(path).next() {
            self.existed(parent);
        }
    }

    /// Marks a node and all above it, unless one of them is created in the capture.
    fn existed(&mut self, path: &str) {
        let is_created = |path| self.0.get(path).is_some_and(|node| node.origin == Origin::Created);
        if path == "/" || ancestors(path).chain([path]).any(is_created) {
            return;
        }

        for path in ancestors(path).chain([path]) {
            if let Some(node) = self.0.get_mut(path) {
                node.origin = Origin::Before;
            } else {
                self.0.insert(path.into(), Node { origin: Origin::Before, ..Node::default() });
            }
        }
    }

    /// The tree before the capture. Values of unknown size get `default_size` bytes. Fails if the tree needs too many
    /// placeholders.
    pub(super) fn before(mut self, default_size: usize) -> Result<InitialTree, String> {
        let was_found =
            |node: &Node| !node.was_absent || node.value.first_reply.is_some() || node.children.first_reply.is_some();
        let unknown = self.0.iter().filter(|(_, node)| node.origin == Origin::Unknown && was_found(node));
        for path in unknown.map(|(path, _)| path.clone()).collect::<Vec<_>>() {
            self.existed(&path);
        }
        self.entry(&"/".into()).origin = Origin::Before;

        let unnamed = self.unnamed_children();
        let count: usize = unnamed.values().map(|listing| listing.count).sum();
        let bytes = unnamed.iter().map(|(path, listing)| listing.bytes + listing.count * path.len());
        if count > PLACEHOLDERS_MAX || bytes.sum::<usize>() > PLACEHOLDER_BYTES_MAX {
            return Err(format!(
                "its lists have more than {PLACEHOLDERS_MAX} children or 1 GiB of paths; filter out some of the requests"
            ));
        }

        let mut tree = InitialTree { nodes: Vec::new(), inexact_nodes: 0 };
        for (path, node) in &self.0 {
            let missing = unnamed.get(&**path).copied().unwrap_or_default();
            let existed = node.origin == Origin::Before;
            if node.value.is_inexact(node) || node.children.is_inexact(node) || (!existed && missing.count > 0) {
                tree.inexact_nodes += 1;
            }
            if !existed {
                continue;
            }

            if &**path != "/" {
                tree.nodes.push((path.clone(), node.value.first_reply.or(node.size).unwrap_or(default_size)));
            }
            self.add_placeholders(path, missing, &mut tree.nodes);
        }
        Ok(tree)
    }

    /// For each listed node, the children in the first reply that no request names.
    fn unnamed_children(&self) -> BTreeMap<&str, Listing> {
        let mut listings: BTreeMap<&str, Listing> =
            self.0.iter().filter_map(|(path, node)| Some((&**path, node.children.first_reply?))).collect();
        for (path, node) in &self.0 {
            let name = path.rsplit('/').next().unwrap_or_default();
            if !name.is_empty()
                && node.is_in_listing.unwrap_or(node.origin == Origin::Before)
                && let Some(listing) = listings.get_mut(parent(path))
            {
                listing.count = listing.count.saturating_sub(1);
                listing.bytes = listing.bytes.saturating_sub(name.len());
            }
        }
        listings
    }

    /// Appends empty children of `parent`, with the number and the total name length of `missing`.
    fn add_placeholders(&self, parent: &str, mut missing: Listing, nodes: &mut Vec<(Arc<str>, usize)>) {
        let parent = parent.trim_end_matches('/');
        let mut number = 0_u64;
        while missing.count > 0 {
            let digits = format!("{number:x}");
            let padding = "_".repeat((missing.bytes / missing.count).saturating_sub(digits.len()));
            let path = format!("{parent}/{padding}{digits}");
            number += 1;

            if !self.0.contains_key(path.as_str()) {
                missing.count -= 1;
                missing.bytes = missing.bytes.saturating_sub(padding.len() + digits.len());
                nodes.push((path.into(), 0));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_that_are_unknown_or_change_without_a_captured_write_are_inexact() {
        for (replies, expected) in [(&[][..], 1), (&[5], 0), (&[5, 900], 1)] {
            let mut nodes = Nodes::default();
            nodes.fetched(&"/a".into());
            for size in replies {
                nodes.observed("/a", Observation::Data(*size));
            }
            assert_eq!(nodes.before(0).unwrap().inexact_nodes, expected, "{replies:?}");
        }
    }

    #[test]
    fn an_absurd_number_of_children_is_refused() {
        let mut nodes = Nodes::default();
        nodes.listed(&"/a".into());
        nodes.observed("/a", Observation::Children { count: u32::MAX, bytes: u32::MAX });
        assert!(nodes.before(0).is_err());
    }

    #[test]
    fn a_node_existed_before_if_its_first_change_is_not_its_creation() {
        let mut nodes = Nodes::default();
        let path = |path: &str| Arc::<str>::from(path);
        nodes.read(&path("/app/new")); // It did not exist, so the client created it.
        nodes.created(&path("/app/new"));
        nodes.changed(&path("/app/new"), Some(5));
        nodes.changed(&path("/old/a/b"), Some(7));
        nodes.changed(&path("/old/a/b"), None); // Deleted, and created again.
        nodes.created(&path("/old/a/b"));
        nodes.read(&path("/read/only"));
        nodes.created(&path("/made"));
        nodes.read(&path("/made/never"));
        nodes.changed(&path("/made/elsewhere"), Some(1));
        nodes.read(&path("/"));
        let before = nodes.before(9).unwrap().nodes;
        let before: Vec<(&str, usize)> = before.iter().map(|(path, size)| (&**path, *size)).collect();
        assert_eq!(before, [("/app", 9), ("/old", 9), ("/old/a", 9), ("/old/a/b", 7), ("/read", 9), ("/read/only", 9)]);
    }
}
