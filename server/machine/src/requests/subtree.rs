//! Finds the nodes that a recursive removal deletes, in the state after all outstanding txns.
//!
//! **Invariants**: the search changes nothing; its result does not depend on which txns are applied already; all
//! searches of one request together stay within one [`SearchBudget`], whatever the size of the tree.
//!
//! **Not here**: the deletions ([`super::sequencer`]).

use super::outstanding::{NodeState, Outstanding};
use corral_engine::Tree;
use corral_proto::ErrorCode;
use std::collections::BTreeSet;

/// The work of one request, counted as the bytes of the paths and ACLs that it looks up plus [`LOOKUP_COST`] for each.
/// That allows 43,000 nodes with paths of 100 bytes and the open ACL, and never more than 65,536.
const WORK_MAX: usize = 16 << 20;
const LOOKUP_COST: usize = 256;
/// Bytes of an encoded deletion in addition to its path.
pub(super) const DELETE_LEN: usize = 12;

/// The error of a removal that exceeds any limit. ClickHouse reacts to it by deleting the subtree in several requests.
pub(super) const TOO_LARGE: ErrorCode = ErrorCode::NotEmpty;

/// What the recursive removals of one request may still use.
pub(super) struct SearchBudget {
    work: usize,
    /// Bytes of deletions in the txn.
    txn_bytes: usize,
}

impl SearchBudget {
    pub(super) fn new(txn_bytes: usize) -> SearchBudget {
        SearchBudget { work: WORK_MAX, txn_bytes }
    }

    /// The work so far.
    pub(super) fn spent(&self) -> usize {
        WORK_MAX - self.work
    }

    /// Pays for checking the ACL of a node.
    pub(super) fn spend_on_acl(&mut self, node: &NodeState) -> Result<(), ErrorCode> {
        spend(&mut self.work, node.acl.encoded().len())
    }
}

fn spend(left: &mut usize, amount: usize) -> Result<(), ErrorCode> {
    *left = left.checked_sub(amount).ok_or(TOO_LARGE)?;
    Ok(())
}

/// The paths of `root` and all its descendants, in which each node precedes its children. Empty if `root` does not
/// exist. Fails with the error of `authorize` for a node with children, or with [`TOO_LARGE`] if there are more than
/// `limit` or the budget is exhausted.
pub(super) fn collect(
    tree: &Tree,
    outstanding: &Outstanding,
    root: &str,
    limit: u32,
    budget: &mut SearchBudget,
    authorize: impl Fn(&NodeState) -> Result<(), ErrorCode>,
) -> Result<BTreeSet<String>, ErrorCode> {
    let mut search = Search {
        tree,
        outstanding,
        budget,
        authorize,
        nodes_left: limit as usize,
        found: BTreeSet::new(),
        parents: Vec::new(),
    };

    search.visit(root.to_owned())?;
    while let Some((path, node)) = search.parents.pop() {
        for child in outstanding.child_candidates(tree, &path, &node) {
            search.visit(child)?;
        }
    }
    Ok(search.found)
}

struct Search<'a, F> {
    tree: &'a Tree,
    outstanding: &'a Outstanding,
    budget: &'a mut SearchBudget,
    authorize: F,
    nodes_left: usize,
    found: BTreeSet<String>,
    /// The found nodes whose children have not been visited yet.
    parents: Vec<(String, NodeState)>,
}

impl<F: Fn(&NodeState) -> Result<(), ErrorCode>> Search<'_, F> {
    /// Adds the node at `path`, unless it does not exist or was found before.
    fn visit(&mut self, path: String) -> Result<(), ErrorCode> {
        spend(&mut self.budget.work, LOOKUP_COST + path.len())?;
        let Some(node) = self.outstanding.get(self.tree, path.as_str()) else { return Ok(()) };
        if self.found.contains(&path) {
            return Ok(());
        }

        self.budget.spend_on_acl(&node)?;
        if node.num_children > 0 {
            (self.authorize)(&node)?;
        }

        // Children count as soon as their parent is found, so that a wide subtree fails before it is listed.
        let is_root = self.found.is_empty();
        spend(&mut self.nodes_left, usize::from(is_root) + node.num_children as usize)?;
        spend(&mut self.budget.txn_bytes, DELETE_LEN + path.len())?;

        if node.num_children > 0 {
            self.parents.push((path.clone(), node));
        }
        self.found.insert(path);
        Ok(())
    }
}
