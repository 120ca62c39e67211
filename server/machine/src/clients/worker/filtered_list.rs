//! A list of children that examines each of them: ClickHouse Keeper's list with a filter, or with stats and data.
//!
//! **Invariant**: it reveals only the name of a child that the client may not read. Such a child passes every filter,
//! as it would with ZooKeeper, and a list with details fails.
//!
//! **Not here**: slices, and changes between them ([`super::multi_read`]).

use super::reads::View;
use corral_engine::Tree;
use corral_engine::tree::NodeId;
use corral_engine::tree::child_list::{Progress, STEP_BYTES};
use corral_engine::tree::child_walk::ChildWalk;
use corral_proto::acl::perms;
use corral_proto::jute::{put_buffer, put_string};
use corral_proto::keeper::{ChildDetails, ListFilter};
use corral_proto::{ErrorCode, Jute};

/// The least work of checking the owner and the ACL of a child, in bytes.
const CHILD_COST: usize = 32;

pub(super) struct FilteredList {
    walk: ChildWalk,
    filter: ListFilter,
    details: ChildDetails,
    /// The number of children that have passed the filter.
    pub(super) count: u32,
    stats: Vec<u8>,
    data: Vec<u8>,
}

impl FilteredList {
    pub(super) fn new(tree: &Tree, parent: NodeId, filter: ListFilter, details: ChildDetails) -> FilteredList {
        let walk = ChildWalk::oldest_first(tree, parent);
        FilteredList { walk, filter, details, count: 0, stats: Vec::new(), data: Vec::new() }
    }

    /// Examines at most `children` more, appends the names of those that pass the filter, and adds its cost to `work`.
    pub(super) fn step(
        &mut self,
        view: &View<'_>,
        children: u32,
        names: &mut Vec<u8>,
        work: &mut usize,
    ) -> Result<Progress, ErrorCode> {
        let tree = view.tree;
        let enough = names.len() + self.detail_bytes() + *work + STEP_BYTES;
        for _ in 0..children {
            let Some((id, name)) = self.walk.next(tree) else { return Ok(Progress::Complete) };
            let acl = tree.acl(id);
            *work += CHILD_COST.max(acl.encoded().len());

            let permission = view.access.check(view.who, acl, perms::READ);
            if self.details.stat || self.details.data {
                permission?;
            }
            let excluded =
                if tree.persisted(id).owner.is_session() { ListFilter::Persistent } else { ListFilter::Ephemeral };
            if permission.is_err() || self.filter != excluded {
                put_string(names, name);
                self.add(tree, id);
            }

            if names.len() + self.detail_bytes() + *work >= enough {
                break;
            }
        }
        Ok(Progress::Partial)
    }

    fn add(&mut self, tree: &Tree, child: NodeId) {
        self.count += 1;
        if self.details.stat {
            tree.stat(child).encode(&mut self.stats);
        }
        if self.details.data {
            put_buffer(&mut self.data, tree.data(child));
        }
    }

    pub(super) fn detail_bytes(&self) -> usize {
        self.stats.len() + self.data.len()
    }

    /// Appends the vector of stats and that of data.
    pub(super) fn encode_details(&self, out: &mut Vec<u8>) {
        out.reserve_exact(8 + self.detail_bytes());
        for (is_wanted, encoded) in [(self.details.stat, &self.stats), (self.details.data, &self.data)] {
            out.extend(if is_wanted { self.count } else { 0 }.to_be_bytes());
            out.extend_from_slice(encoded);
        }
    }
}
