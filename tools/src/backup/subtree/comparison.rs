//! Compares a subtree of a backup with a running ensemble: its nodes, and their counters for sequential children.
//!
//! **Invariants**: only reads, a bounded number at a time. A step for a node precedes those for its children.
//!
//! **Not here**: how a missing node is created (`plan`).

use super::counters::{Counter, next_number, sequence_number};
use super::sequel::Sequel;
use super::step::{self, Action, Expected, Step};
use super::{PROGRESS_NODES, SYSTEM_NODE};
use crate::notation::Tally;
use corral_engine::Tree;
use corral_engine::tree::{NodeId, path};
use corral_net::client::{BlockingClient, ClientError};
use corral_proto::jute::StrList;
use corral_proto::request::PathWatch;
use corral_proto::response::Response;
use corral_proto::{Acl, AclList, Decoder, ErrorCode, Request, SessionId, Stat};
use corral_server::admin::usage::is_below;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// The requests of one round trip fit into a socket's buffer, because no reply is read before all are sent.
const BATCH_PATH_BYTES: usize = 16 << 10;
const BATCH_NODES: usize = 256;

/// With its ACL, a larger value may exceed the default `jute.maxbuffer`, although it fits into a `setData` request.
pub(super) const CREATE_BYTES_MAX: usize = 1_000_000;

/// The nodes of the backup by their state in the ensemble.
#[derive(Default)]
pub(super) struct Nodes {
    pub(super) missing: Tally,
    pub(super) unfinished: Tally,
    pub(super) different: Tally,
    /// A client has created another sequential node with the same name.
    pub(super) displaced: Tally,
    pub(super) unreadable: Tally,
    /// They are never overwritten, but they may have a marker.
    pub(super) unreadable_ancestors: usize,
    /// They have other data or another ACL, and are never overwritten.
    pub(super) different_ancestors: Vec<String>,
    /// They have a temporary ACL that this client may not change.
    pub(super) marked_by_other: Tally,
    pub(super) blocked: Tally,
    pub(super) ephemeral: Tally,
    pub(super) missing_ephemerals: Vec<NodeId>,
    pub(super) same: Tally,
    /// The backup itself has their temporary ACLs. They are also in one of the other groups.
    pub(super) marked_in_backup: Tally,
}

/// A node of the backup that has had children.
pub(super) struct Directory {
    pub(super) counter: Counter,
    pub(super) is_missing: bool,
    /// It is a container or a TTL node, which the server deletes when it is empty.
    pub(super) is_mortal: bool,
    /// The first child that the restore creates.
    pub(super) first_child: Option<NodeId>,
    /// The number of its children in the ensemble, if that is readable.
    live_children: Option<u32>,
    /// How many children of the backup the ensemble has.
    present: u32,
    is_ancestor: bool,
}

impl Directory {
    pub(super) fn has_new_children(&self) -> bool {
        self.live_children.is_some_and(|count| count > self.present)
    }

    /// Completes the counter after the children were compared.
    fn finish(&mut self, is_container: bool) {
        let counter = &mut self.counter;
        counter.is_unreadable = self.live_children.is_none();
        if counter.is_unreadable {
            counter.current = self.present;
        }

        // The restore must not fail for a node that it does not restore, or that the server is about to delete.
        counter.is_optional = (self.is_ancestor && !self.is_missing && !counter.has_numbered_child)
            || (is_container && counter.restored + self.present == 0);
    }
}

pub(super) struct Comparison {
    pub(super) nodes: Nodes,
    /// A missing node has the action [`Action::Create`].
    pub(super) steps: Vec<Step>,
    pub(super) directories: BTreeMap<NodeId, Directory>,
    /// The existing nodes that get a child.
    pub(super) parents: BTreeSet<NodeId>,
    overwrites: bool,
    /// The last node that is missing, or ephemeral, while its parent is not. Its descendants need no request.
    absent: Option<(String, Absence)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Absence {
    Missing,
    Blocked,
}

pub(super) struct Node {
    pub(super) id: NodeId,
    pub(super) path: String,
    /// It is above the restored subtree, so it is only created if it is missing.
    is_ancestor: bool,
    parent: Option<NodeId>,
    /// The first sequence number that it has never handed out.
    pub(super) next_number: u32,
}

/// What the ensemble has at a path. A part that may not be read is `None`.
#[derive(Default)]
struct Live {
    is_missing: bool,
    /// It has no data, and has never had any.
    is_blank: bool,
    has_same_data: Option<bool>,
    acl: Option<AclState>,
    /// From the first reply, so that a change between the two is noticed, too.
    stat: Option<Stat>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum AclState {
    Same,
    Different,
    /// It is one of the temporary ones of an earlier run.
    Unfinished,
    Locked,
    /// It is one of those two, and belongs to another user.
    Hidden,
}

impl Comparison {
    pub(super) fn make(
        client: &mut BlockingClient,
        tree: &Tree,
        top: &str,
        sequel: &Sequel<'_>,
        overwrites: bool,
        progress: &mut dyn FnMut(&str),
    ) -> Result<Comparison, ClientError> {
        let mut comparison = Comparison {
            nodes: Nodes::default(),
            steps: Vec::new(),
            directories: BTreeMap::new(),
            parents: BTreeSet::new(),
            overwrites,
            absent: None,
        };
        let mut batch = Vec::new();
        let mut batch_bytes = 0;

        for (seen, node) in (1..).zip(nodes(tree, top, sequel)) {
            batch_bytes += node.path.len();
            batch.push(node);
            if batch.len() == BATCH_NODES || batch_bytes >= BATCH_PATH_BYTES {
                comparison.compare(client, tree, &std::mem::take(&mut batch))?;
                batch_bytes = 0;
            }
            if seen % PROGRESS_NODES == 0 {
                progress(&format!("compared {seen} nodes"));
                // Nothing else is sent while the walk is below a missing node.
                client.request(&Request::Ping)?;
            }
        }

        comparison.compare(client, tree, &batch)?;
        for (id, directory) in &mut comparison.directories {
            directory.finish(tree.persisted(*id).owner == SessionId::CONTAINER);
        }
        Ok(comparison)
    }

    fn absence_above(&self, path: &str) -> Option<Absence> {
        self.absent.as_ref().filter(|(root, _)| is_below(path, root)).map(|(_, absence)| *absence)
    }

    fn compare(&mut self, client: &mut BlockingClient, tree: &Tree, batch: &[Node]) -> Result<(), ClientError> {
        let mut live = Vec::from_iter(batch.iter().map(|_| Live::default()));
        let asked = Vec::from_iter((0..batch.len()).filter(|at| self.absence_above(&batch[*at].path).is_none()));
        let both = |at: &usize| {
            let path = &*batch[*at].path;
            [Request::GetData(PathWatch { path, watch: false }), Request::GetAcl(path)]
        };
        let requests = Vec::from_iter(asked.iter().flat_map(both));

        let address = client.address();
        let mut failure = None;
        client.pipeline(&requests, |index, header, body| {
            let at = asked[index / 2];
            let op = requests[index].op();
            match ErrorCode::from_code(header.error) {
                _ if header.error == 0 => match Response::decode(op, &mut Decoder::new(body)) {
                    Ok(response) => live[at].take(tree, batch[at].id, &response),
                    Err(why) => failure = Some(ClientError::Protocol { address, why: why.to_string() }),
                },
                Some(ErrorCode::NoNode) => live[at].is_missing = true,
                Some(ErrorCode::NoAuth) => {}
                _ => failure = Some(ClientError::Refused { address, op, code: header.error }),
            }
        })?;
        if let Some(failure) = failure {
            return Err(failure);
        }

        for (node, live) in batch.iter().zip(live) {
            self.add(tree, node, &live);
        }
        Ok(())
    }

    fn add(&mut self, tree: &Tree, node: &Node, live: &Live) {
        let Node { id, path, .. } = node;
        let above = self.absence_above(path);
        let live_owner = live.stat.map(|stat| stat.ephemeral_owner);
        if tree.persisted(*id).owner.is_session() {
            if live.is_missing || above.is_some() || live_owner.is_some_and(|owner| owner != tree.persisted(*id).owner)
            {
                self.nodes.missing_ephemerals.push(*id);
            }
            return self.nodes.ephemeral.add(path);
        }

        let absence = above.or_else(|| {
            let blocked = live_owner.is_some_and(SessionId::is_session).then_some(Absence::Blocked);
            let own = if live.is_missing { Some(Absence::Missing) } else { blocked };
            own.inspect(|absence| self.absent = Some((path.clone(), *absence)))
        });
        if step::is_unfinished(tree.acl(*id)) || step::is_locked(tree.acl(*id)) {
            self.nodes.marked_in_backup.add(path);
        }

        match absence {
            Some(Absence::Blocked) => return self.nodes.blocked.add(path),
            Some(Absence::Missing) => {
                self.steps.push(Step::new(*id, Action::Create, Expected::Missing));
                self.nodes.missing.add(path);
                self.parents.extend(node.parent.filter(|_| above.is_none()));
            }
            None => self.add_existing(tree, node, live),
        }
        self.add_to_counters(tree, node, live, absence.is_some());
    }

    fn add_existing(&mut self, tree: &Tree, node: &Node, live: &Live) {
        let Node { id, ref path, is_ancestor, .. } = *node;
        let if_unchanged = |action| Step::new(id, action, Expected::unchanged(&live.stat.expect("the node was read")));
        let overwrites = self.overwrites && !is_ancestor;
        let nodes = &mut self.nodes;

        match (live.has_same_data, live.acl) {
            (_, Some(AclState::Hidden)) => nodes.marked_by_other.add(path),
            (_, Some(AclState::Locked)) => {
                self.steps.extend(Step::fill_and_unlock(id));
                nodes.unfinished.add(path);
            }
            (has_same_data, Some(AclState::Unfinished)) => {
                if overwrites && has_same_data == Some(false) {
                    self.steps.push(if_unchanged(Action::SetData));
                }
                self.steps.push(Step::new(id, Action::SetAcl, Expected::Unfinished));
                nodes.unfinished.add(path);
            }
            (_, Some(AclState::Same)) if live.is_blank && tree.data_len(id) > CREATE_BYTES_MAX => {
                self.steps.push(Step::new(id, Action::SetData, Expected::Empty));
                nodes.unfinished.add(path);
            }
            (Some(false), _) | (_, Some(AclState::Different)) if is_ancestor => {
                nodes.different_ancestors.push(path.clone());
            }
            (_, acl) if is_ancestor => nodes.unreadable_ancestors += usize::from(acl.is_none()),
            (Some(true), Some(AclState::Same)) => nodes.same.add(path),
            (Some(has_same_data), Some(acl)) => {
                match (has_same_data, acl) {
                    _ if !overwrites => {}
                    (false, AclState::Same) => self.steps.push(if_unchanged(Action::SetData)),
                    (true, _) => self.steps.push(if_unchanged(Action::SetAcl)),
                    // Either order of two plain writes would open one of the values to the wrong clients.
                    (false, _) => {
                        self.steps.push(if_unchanged(Action::Lock));
                        self.steps.extend(Step::fill_and_unlock(id));
                    }
                }

                // Other data that nobody has written over is that of another node.
                let is_other_node =
                    live.stat.is_some_and(|stat| stat.version == 0 && stat.czxid != tree.stat(id).czxid);
                // A name may also end with a timestamp, which the counter has never reached.
                let handed_out = node.parent.map_or(0, |parent| tree.persisted(parent).created.unsigned_abs());
                if !has_same_data && is_other_node && sequence_number(path).is_some_and(|number| number < handed_out) {
                    nodes.displaced.add(path);
                } else {
                    nodes.different.add(path);
                }
            }
            _ => nodes.unreadable.add(path),
        }
    }

    /// Records the counter of a node, and counts the node for its parent's.
    fn add_to_counters(&mut self, tree: &Tree, node: &Node, live: &Live, is_missing: bool) {
        if let Some(parent) = node.parent.and_then(|parent| self.directories.get_mut(&parent)) {
            if is_missing {
                parent.counter.restored += 1;
                parent.counter.has_numbered_child |= sequence_number(&node.path).is_some();
                parent.first_child.get_or_insert(node.id);
            } else {
                parent.present += 1;
            }
        }
        if node.next_number == 0 && tree.num_children(node.id) == 0 {
            return;
        }

        let stat = if is_missing { Some(Stat::default()) } else { live.stat };
        let owner = tree.persisted(node.id).owner;
        let directory = Directory {
            counter: Counter {
                target: node.next_number,
                current: stat.as_ref().map_or(0, next_number),
                ..Counter::default()
            },
            is_missing,
            is_mortal: owner == SessionId::CONTAINER || owner.ttl_ms().is_some(),
            first_child: None,
            live_children: stat.map(|stat| stat.num_children.unsigned_abs()),
            present: 0,
            is_ancestor: node.is_ancestor,
        };
        self.directories.insert(node.id, directory);
    }
}

/// Adds the children of the node at `path` that have one of these sequence numbers, but are not in the backup.
pub(super) fn find_reused(
    client: &mut BlockingClient,
    tree: &Tree,
    path: &str,
    numbers: Range<u32>,
    reused: &mut Tally,
) -> Result<(), ClientError> {
    let names = match client.request(&Request::GetChildren(PathWatch { path, watch: false })) {
        Ok(Response::Children(names)) => names,
        Err(error) if !matches!(error.code(), Some(ErrorCode::NoNode | ErrorCode::NoAuth)) => return Err(error),
        _ => return Ok(()),
    };

    for name in names.iter().filter(|name| sequence_number(name).is_some_and(|number| numbers.contains(&number))) {
        let child = format!("{}/{name}", path.trim_end_matches('/'));
        if tree.find(&child).is_none() {
            reused.add(&child);
        }
    }
    Ok(())
}

impl Live {
    fn take(&mut self, tree: &Tree, id: NodeId, response: &Response<'_>) {
        let stat = match response {
            Response::Data(data, stat) => {
                self.has_same_data = Some(*data == tree.data(id));
                self.is_blank = data.is_none() && stat.version == 0;
                stat
            }
            Response::Acl(acl, stat) => {
                self.acl = compare_acls(*acl, tree.acl(id));
                stat
            }
            _ => return,
        };
        self.stat.get_or_insert(*stat);
    }
}

/// `None` if the answer depends on password hashes, which a server hides from those who may not change the ACL.
fn compare_acls(live: AclList<'_>, wanted: AclList<'_>) -> Option<AclState> {
    let is_hidden = |entry: &Acl<'_>| entry.scheme == Some("digest") && entry.id.is_some_and(|id| id.ends_with(":x"));
    let may_be_equal =
        |(live, wanted): (Acl<'_>, Acl<'_>)| live == wanted || is_hidden(&live) && live.perms == wanted.perms;

    if live == wanted {
        Some(AclState::Same)
    } else if step::is_unfinished(live) {
        Some(AclState::Unfinished)
    } else if step::is_locked(live) {
        Some(AclState::Locked)
    } else if live.iter().any(|entry| entry == step::HIDDEN_MARKER) {
        Some(AclState::Hidden)
    } else if live.iter().count() == wanted.iter().count() && live.iter().zip(wanted.iter()).all(may_be_equal) {
        None
    } else {
        Some(AclState::Different)
    }
}

/// The ancestors of `top`, and then its subtree in preorder. Siblings are sorted, so sequential nodes keep their order.
pub(super) fn nodes<'a>(tree: &'a Tree, top: &'a str, sequel: &'a Sequel<'_>) -> impl Iterator<Item = Node> + 'a {
    let node = move |path: String, is_ancestor| {
        let id = tree.find(&path).expect("the tree has the node");
        let parent = path::split(&path).filter(|_| path != "/").and_then(|(parent, _)| tree.find(parent));
        Node { id, path, is_ancestor, parent, next_number: sequel.next_number(id) }
    };

    // The root is never deleted, so its counter matters only if a sequential node is restored into another ensemble.
    let has_numbered_start = top.split('/').nth(1).and_then(sequence_number).is_some();
    let ends = top.match_indices('/').skip(usize::from(!has_numbered_start)).map(|(end, _)| end.max(1));
    let ancestors = ends.map(move |end| node(top[..end].to_owned(), true));

    let mut pending = vec![top.to_owned()];
    ancestors.chain(std::iter::from_fn(move || {
        let next = node(pending.pop()?, false);
        let mut raw = Vec::new();
        let count = tree.children(next.id, &mut raw);
        let mut names = Vec::from_iter(StrList::from_encoded(count, &raw).iter());
        names.sort_unstable();

        let children = names.iter().rev().map(|name| format!("{}/{name}", next.path.trim_end_matches('/')));
        pending.extend(children.filter(|child| child != SYSTEM_NODE));
        Some(next)
    }))
}
