//! Turns a comparison into the steps of a restore: decides how each missing node is created, and when each counter is
//! advanced.
//!
//! A counter is advanced before the children of its directory are restored, because a running client would otherwise
//! take their numbers. The first increments are in the transaction that creates the directory. If there are more, and
//! this client has logged in, the directory stays closed to the children of other clients. A container or a TTL node
//! gets its first child before the remaining increments, because the server deletes it while it is empty.
//!
//! **Invariants**: nothing is changed. The client needs no identity if the nodes' own ACLs permit the restore.

use super::access::{Access, Operation};
use super::comparison::{CREATE_BYTES_MAX, Comparison, Directory, Nodes, find_reused};
use super::counters::{Counter, Obstacle, apply_limit};
use super::multi::{INCREMENT_BYTES_MAX, increment_bytes};
use super::step::{Action, Expected, Markers, Step, THIS_CLIENT};
use crate::notation::Tally;
use corral_engine::Tree;
use corral_engine::tree::{NodeId, path};
use corral_net::client::{BlockingClient, ClientError};
use corral_proto::ErrorCode;
use std::collections::{BTreeMap, BTreeSet};

pub(super) struct Plan {
    pub(super) steps: Vec<Step>,
    pub(super) nodes: Nodes,
    /// The counters that are behind, or that the restore moves.
    pub(super) counters: Vec<(NodeId, Counter)>,
    /// The nodes that clients have already created with old sequence numbers.
    pub(super) reused: Tally,
    /// An existing node in which the server refuses the children that it is to get.
    pub(super) refused_parent: Option<(NodeId, ErrorCode)>,
    /// The client has logged in, so a temporary ACL can name it.
    pub(super) has_identity: bool,
    pub(super) markers: Markers,
}

impl Plan {
    pub(super) fn make(
        client: &mut BlockingClient,
        tree: &Tree,
        Comparison { nodes, steps, mut directories, parents, .. }: Comparison,
        increments_max: u64,
        progress: &mut dyn FnMut(&str),
    ) -> Result<Plan, ClientError> {
        directories.retain(|_, Directory { counter, .. }| counter.gap() > 0 || counter.restored > 0);

        let mut reused = Tally::default();
        for (id, directory) in &directories {
            if directory.counter.gap() > 0 && !directory.counter.is_optional && directory.has_new_children() {
                find_reused(client, tree, &tree.path(*id), 0..directory.counter.target, &mut reused)?;
            }
        }

        let first_parent = path::split(&nodes.missing.example).map_or("/", |(parent, _)| parent);
        let access = Access::new(client, first_parent, progress);
        let mut planner = Planner { tree, access, has_identity: None, steps: Vec::new(), deferred: BTreeMap::new() };
        let refused_parent = planner.find_refused_parent(parents, &steps)?;
        for (id, directory) in &mut directories {
            directory.counter.obstacle = planner.find_obstacle(*id, directory)?;
        }
        apply_limit(directories.values_mut().map(|directory| &mut directory.counter), increments_max);

        for (id, directory) in directories.iter().filter(|(_, directory)| !directory.is_missing) {
            planner.add_increments(*id, directory, directory.counter.increments());
        }
        for step in steps {
            if step.action == Action::Create {
                planner.add_creation(step.id, directories.get(&step.id))?;
            } else {
                planner.steps.push(step);
            }
        }

        let has_identity = planner.steps.iter().any(|step| step.action.needs_identity()) && planner.has_identity()?;
        let lacks_digest = has_identity && !planner.access.is_valid(Markers::DIGEST.locked)?;
        let markers = if lacks_digest { Markers::IP } else { Markers::DIGEST };

        let counters = Vec::from_iter(directories.iter().map(|(id, directory)| (*id, directory.counter)));
        Ok(Plan { steps: planner.steps, nodes, counters, reused, refused_parent, has_identity, markers })
    }
}

/// The steps that advance the counter of the node at `path` by so many increments.
pub(super) fn advance(id: NodeId, path: &str, increments: u32) -> impl Iterator<Item = Step> + use<> {
    let per_step = increments_within(INCREMENT_BYTES_MAX, path).max(1);
    (0..increments).step_by(per_step as usize).map(move |done| Step {
        increments: per_step.min(increments - done),
        ..Step::new(id, Action::Advance, Expected::Any)
    })
}

fn increments_within(bytes: usize, path: &str) -> u32 {
    (bytes / increment_bytes(path)) as u32
}

struct Planner<'a> {
    tree: &'a Tree,
    access: Access<'a>,
    has_identity: Option<bool>,
    steps: Vec<Step>,
    /// The steps that follow the creation of a node.
    deferred: BTreeMap<NodeId, Vec<Step>>,
}

impl Planner<'_> {
    fn has_identity(&mut self) -> Result<bool, ClientError> {
        let has_identity = self.has_identity.map_or_else(|| self.access.is_valid(THIS_CLIENT), Ok)?;
        self.has_identity = Some(has_identity);
        Ok(has_identity)
    }

    fn find_refused_parent(
        &mut self,
        mut parents: BTreeSet<NodeId>,
        steps: &[Step],
    ) -> Result<Option<(NodeId, ErrorCode)>, ClientError> {
        // A lock gives this client all permissions before the children are created.
        for step in steps.iter().filter(|step| step.action == Action::Lock) {
            parents.remove(&step.id);
        }

        for id in parents {
            let refusal = self.access.refusal_of_child(&self.tree.path(id))?;
            if let Some(error @ (ErrorCode::NoAuth | ErrorCode::QuotaExceeded)) = refusal {
                return Ok(Some((id, error)));
            }
        }
        Ok(None)
    }

    fn find_obstacle(&mut self, id: NodeId, directory: &Directory) -> Result<Option<Obstacle>, ClientError> {
        if directory.counter.increments() == 0 {
            return Ok(None);
        }
        if !directory.is_missing {
            return Ok(self.access.refusal_of_increment(&self.tree.path(id))?.map(Obstacle::Refused));
        }

        let is_possible = self.access.permits(self.tree.acl(id), Operation::Increment)? || self.has_identity()?;
        Ok((!is_possible).then_some(Obstacle::NoIdentity))
    }

    fn add_creation(&mut self, id: NodeId, directory: Option<&Directory>) -> Result<(), ClientError> {
        let counter = directory.map(|directory| directory.counter).unwrap_or_default();
        let mut increments = counter.increments();
        if increments > 0 {
            let node_bytes = self.tree.data_len(id) + self.tree.acl(id).encoded().len();
            let room = INCREMENT_BYTES_MAX.saturating_sub(node_bytes);
            increments = increments.min(increments_within(room, &self.tree.path(id)));
        }

        let mut action = self.creation(id, &counter)?;
        let could_reuse = increments < counter.increments() && !counter.is_optional;
        if could_reuse && matches!(action, Action::Create | Action::CreateUnfinished) && self.has_identity()? {
            action = Action::CreateClosed;
        }

        self.steps.push(Step { increments, ..Step::new(id, action, Expected::Missing) });
        match action {
            Action::CreateLocked => self.steps.extend(Step::fill_and_unlock(id)),
            Action::CreateEmpty => self.steps.push(Step::new(id, Action::SetData, Expected::Empty)),
            Action::CreateUnfinished | Action::CreateClosed => {
                self.steps.push(Step::new(id, Action::SetAcl, Expected::Unfinished))
            }
            _ => {}
        }

        self.steps.extend(self.deferred.remove(&id).unwrap_or_default());
        if let Some(directory) = directory {
            self.add_increments(id, directory, counter.increments() - increments);
        }
        Ok(())
    }

    fn creation(&mut self, id: NodeId, counter: &Counter) -> Result<Action, ClientError> {
        let acl = self.tree.acl(id);
        let suits_children = if counter.increments() > 0 {
            self.access.permits(acl, Operation::Increment)?
        } else {
            counter.restored == 0 || self.access.permits(acl, Operation::CreateChild)?
        };

        if self.tree.data_len(id) <= CREATE_BYTES_MAX {
            return Ok(if suits_children { Action::Create } else { Action::CreateUnfinished });
        }

        // A lock is better, because clients cannot read the node before it has its data.
        let stays_open = suits_children && !self.has_identity()? && self.access.permits(acl, Operation::Fill)?;
        Ok(if stays_open { Action::CreateEmpty } else { Action::CreateLocked })
    }

    fn add_increments(&mut self, id: NodeId, directory: &Directory, increments: u32) {
        if increments == 0 {
            return;
        }

        let steps = advance(id, &self.tree.path(id), increments);
        match directory.first_child {
            Some(child) if directory.is_mortal => _ = self.deferred.insert(child, steps.collect()),
            _ => self.steps.extend(steps),
        }
    }
}
