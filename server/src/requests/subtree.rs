//! Finds the nodes that a recursive removal deletes, in the state after all outstanding txns.
//!
//! **Invariants**: the search changes nothing; its result does not depend on which txns are applied already; all searches of one
//! request together stay within one [`SearchBudget`], whatever the size of the tree.
//!
//! **Not here**: the deletions ([`super::sequencer`]).

use super::outstanding::{NodeState, Outstanding};
use corral_engine::Tree;
use corral_proto::ErrorCode;
use std::collections::BTreeSet;

/// The work of one request, counted as the bytes of the paths and ACLs that it looks up plus [`LOOKUP_COST`] for each. That allows
/// 43,000 nodes with paths of 100 bytes and the open ACL, and never more than 65,536.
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
        spend(&mut self.work, node.acl.len())
    }
}

fn spend(left: &mut usize, amount: usize) -> Result<(), ErrorCode> {
    *left = left.checked_sub(amount).ok_or(TOO_LARGE)?;
    Ok(())
}

/// The paths of `root` and all its descendants, in which each node precedes its children. Empty if `root` does not exist.
///
/// # Errors
/// The error of `authorize` for a node with children, or [`TOO_LARGE`] if there are more than `limit` or the budget is exhausted.
pub(super) fn collect(
    (tree, outstanding): (&Tree, &Outstanding),
    root: &str,
    limit: u32,
    budget: &mut SearchBudget,
    authorize: impl Fn(&NodeState) -> Result<(), ErrorCode>,
) -> Result<BTreeSet<String>, ErrorCode> {
    let (mut found, mut nodes_left) = (BTreeSet::new(), limit as usize);
    let mut parents = Vec::new();
    let mut visit = |path: String, parents: &mut Vec<(String, NodeState)>| {
        spend(&mut budget.work, LOOKUP_COST + path.len())?;
        let Some(node) = outstanding.get(tree, &path).filter(|_| !found.contains(&path)) else { return Ok(()) };
        budget.spend_on_acl(&node)?;
        if node.num_children > 0 {
            authorize(&node)?;
        }
        // Children count as soon as their parent is found, so that a wide subtree fails before it is listed.
        spend(&mut nodes_left, usize::from(found.is_empty()) + node.num_children as usize)?;
        spend(&mut budget.txn_bytes, DELETE_LEN + path.len())?;
        if node.num_children > 0 {
            parents.push((path.clone(), node));
        }
        found.insert(path);
        Ok(())
    };
    visit(root.to_owned(), &mut parents)?;
    while let Some((path, node)) = parents.pop() {
        outstanding.child_candidates(tree, &path, &node).try_for_each(|child| visit(child, &mut parents))?;
    }
    Ok(found)
}
