//! Compares a subtree of a backup with a running ensemble, and lists the steps that restore it.
//!
//! **Invariants**: only reads, a bounded number at a time. A step for a node precedes those for its children.

use super::write::{self, Action, Expected, Step};
use super::{PROGRESS_NODES, SYSTEM_NODE};
use corral_engine::Tree;
use corral_engine::tree::NodeId;
use corral_net::client::{BlockingClient, ClientError};
use corral_proto::acl::perms;
use corral_proto::jute::StrList;
use corral_proto::request::PathWatch;
use corral_proto::response::Response;
use corral_proto::{Acl, AclList, Decoder, ErrorCode, Request};
use corral_server::admin::usage::is_below;

/// The requests of one round trip fit into a socket's buffer, because no reply is read before all are sent.
const BATCH_PATH_BYTES: usize = 16 << 10;
const BATCH_NODES: usize = 256;
/// The digits that a server appends to the name of a sequential node.
const SEQUENCE_DIGITS: usize = 10;

/// With its ACL, a larger value may exceed the default `jute.maxbuffer`, although it fits into a `setData` request.
const CREATE_BYTES_MAX: usize = 1_000_000;

/// A number of nodes, and the first of them.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) count: usize,
    pub(super) example: String,
}

impl Tally {
    fn add(&mut self, path: &str) {
        if self.count == 0 {
            path.clone_into(&mut self.example);
        }
        self.count += 1;
    }
}

/// The steps, and the nodes by their state in the ensemble.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) steps: Vec<Step>,
    pub(super) missing: Tally,
    pub(super) unfinished: Tally,
    pub(super) different: Tally,
    pub(super) unreadable: Tally,
    /// They are never overwritten, but they may have a marker.
    pub(super) unreadable_ancestors: usize,
    pub(super) blocked: Tally,
    pub(super) ephemeral: Tally,
    pub(super) same: Tally,
    /// The missing nodes that had sequential children.
    pub(super) reset_counters: Tally,
    overwrites: bool,
    /// The last node that is missing, or ephemeral, while its parent is not. Its descendants need no request.
    absent: Option<(String, Absence)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Absence {
    Missing,
    Blocked,
}

/// A node of the backup.
struct Node {
    id: NodeId,
    path: String,
    /// It is above the restored subtree, so it is only created if it is missing.
    is_ancestor: bool,
    has_sequential_children: bool,
}

/// What the ensemble has at a path. A part that may not be read is `None`.
#[derive(Default)]
struct Live {
    is_missing: bool,
    is_ephemeral: bool,
    has_same_data: Option<bool>,
    acl: Option<AclState>,
    /// From the first reply, so that a change between the two is noticed, too.
    seen: Option<Expected>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum AclState {
    Same,
    Different,
    /// It is one of the temporary ones of an earlier run.
    Unfinished,
    Locked,
}

impl Plan {
    pub(super) fn make(
        client: &mut BlockingClient,
        tree: &Tree,
        top: &str,
        overwrites: bool,
        progress: &mut dyn FnMut(&str),
    ) -> Result<Plan, ClientError> {
        let mut plan = Plan { overwrites, ..Plan::default() };
        let mut batch = Vec::new();
        let mut batch_bytes = 0;

        for (seen, node) in (1..).zip(nodes(tree, top)) {
            batch_bytes += node.path.len();
            batch.push(node);
            if batch.len() == BATCH_NODES || batch_bytes >= BATCH_PATH_BYTES {
                plan.compare(client, tree, &std::mem::take(&mut batch))?;
                batch_bytes = 0;
            }
            if seen % PROGRESS_NODES == 0 {
                progress(&format!("compared {seen} nodes"));
                // Nothing else is sent while the walk is below a missing node.
                client.request(&Request::Ping)?;
            }
        }

        plan.compare(client, tree, &batch)?;
        Ok(plan)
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
        let path = &node.path;
        if tree.persisted(node.id).owner.is_session() {
            return self.ephemeral.add(path);
        }

        let absence = self.absence_above(path).or_else(|| {
            let own =
                if live.is_missing { Some(Absence::Missing) } else { live.is_ephemeral.then_some(Absence::Blocked) };
            own.inspect(|absence| self.absent = Some((path.clone(), *absence)))
        });
        let id = node.id;
        let step = |action, expected| Step { id, action, expected };
        let [fill, unlock] = [Action::SetData, Action::SetAcl].map(|action| step(action, Expected::Locked));
        let finish = step(Action::SetAcl, Expected::Unfinished);
        let if_unchanged = |action| step(action, live.seen.expect("the node was read"));
        let overwrites = self.overwrites && !node.is_ancestor;

        match (absence, live.has_same_data, live.acl) {
            (Some(Absence::Blocked), ..) => self.blocked.add(path),
            (Some(Absence::Missing), ..) => {
                let creation = creation(tree, id);
                self.steps.push(step(creation, Expected::Missing));
                match creation {
                    Action::CreateLocked => self.steps.extend([fill, unlock]),
                    Action::CreateUnfinished => self.steps.push(finish),
                    _ => {}
                }

                self.missing.add(path);
                if node.has_sequential_children {
                    self.reset_counters.add(path);
                }
            }
            (None, _, Some(AclState::Locked)) => {
                self.steps.extend([fill, unlock]);
                self.unfinished.add(path);
            }
            (None, has_same_data, Some(AclState::Unfinished)) => {
                if overwrites && has_same_data == Some(false) {
                    self.steps.push(if_unchanged(Action::SetData));
                }
                self.steps.push(finish);
                self.unfinished.add(path);
            }
            (None, _, acl) if node.is_ancestor => self.unreadable_ancestors += usize::from(acl.is_none()),
            (None, Some(true), Some(AclState::Same)) => self.same.add(path),
            (None, Some(has_same_data), Some(acl)) => {
                match (has_same_data, acl) {
                    _ if !overwrites => {}
                    (false, AclState::Same) => self.steps.push(if_unchanged(Action::SetData)),
                    (true, _) => self.steps.push(if_unchanged(Action::SetAcl)),
                    // Either order of two plain writes would open one of the values to the wrong clients.
                    (false, _) => self.steps.extend([if_unchanged(Action::Lock), fill, unlock]),
                }
                self.different.add(path);
            }
            _ => self.unreadable.add(path),
        }
    }
}

/// How a missing node is created.
fn creation(tree: &Tree, id: NodeId) -> Action {
    let lets_anybody_create = |entry: Acl<'_>| entry.scheme == Some("world") && entry.perms & perms::CREATE != 0;
    if tree.data_len(id) > CREATE_BYTES_MAX {
        Action::CreateLocked
    } else if tree.num_children(id) > 0 && !tree.acl(id).iter().any(lets_anybody_create) {
        Action::CreateUnfinished
    } else {
        Action::Create
    }
}

impl Live {
    fn take(&mut self, tree: &Tree, id: NodeId, response: &Response<'_>) {
        let stat = match response {
            Response::Data(data, stat) => {
                self.has_same_data = Some(*data == tree.data(id));
                stat
            }
            Response::Acl(acl, stat) => {
                self.acl = compare_acls(*acl, tree.acl(id));
                stat
            }
            _ => return,
        };
        self.is_ephemeral |= stat.ephemeral_owner.is_session();
        self.seen.get_or_insert(Expected::unchanged(stat));
    }
}

/// `None` if the answer depends on password hashes, which a server hides from those who may not change the ACL.
fn compare_acls(live: AclList<'_>, wanted: AclList<'_>) -> Option<AclState> {
    let is_hidden = |entry: &Acl<'_>| entry.scheme == Some("digest") && entry.id.is_some_and(|id| id.ends_with(":x"));
    let may_be_equal =
        |(live, wanted): (Acl<'_>, Acl<'_>)| live == wanted || is_hidden(&live) && live.perms == wanted.perms;

    if live == wanted {
        Some(AclState::Same)
    } else if live.iter().any(|entry| entry == write::UNFINISHED) {
        Some(AclState::Unfinished)
    } else if live.iter().any(|entry| entry == write::LOCKED) {
        Some(AclState::Locked)
    } else if live.iter().any(|entry| entry == write::HIDDEN_MARKER)
        || live.iter().count() == wanted.iter().count() && live.iter().zip(wanted.iter()).all(may_be_equal)
    {
        None
    } else {
        Some(AclState::Different)
    }
}

/// The ancestors of `top`, and then its subtree in preorder. Siblings are sorted, so sequential nodes keep their order.
fn nodes<'a>(tree: &'a Tree, top: &'a str) -> impl Iterator<Item = Node> + 'a {
    let find = |path: &str| tree.find(path).expect("the tree has the node");
    let ancestors = top.match_indices('/').skip(1).map(move |(end, _)| &top[..end]);
    let ancestors = ancestors.map(move |path| Node {
        id: find(path),
        path: path.to_owned(),
        is_ancestor: true,
        has_sequential_children: false,
    });

    let mut pending = vec![top.to_owned()];
    ancestors.chain(std::iter::from_fn(move || {
        let path = pending.pop()?;
        let id = find(&path);
        let mut raw = Vec::new();
        let count = tree.children(id, &mut raw);
        let mut names = Vec::from_iter(StrList::from_encoded(count, &raw).iter());
        names.sort_unstable();

        let children = names.iter().rev().map(|name| format!("{}/{name}", path.trim_end_matches('/')));
        pending.extend(children.filter(|child| child != SYSTEM_NODE));

        let sequence = |name: &&str| name.get(name.len().checked_sub(SEQUENCE_DIGITS)?..)?.parse::<u32>().ok();
        let has_sequential_children = names.iter().any(|name| sequence(name).is_some());
        Some(Node { id, path, is_ancestor: false, has_sequential_children })
    }))
}
