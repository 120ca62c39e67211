//! Carries out the steps that restore a subtree, in pipelined batches.
//!
//! Some nodes have a temporary ACL until the end. Its marker tells the next run what is left to do if this one is
//! interrupted:
//!
//! - A node whose ACL may not let this client create its children has its own entries, one for this client, and
//!   [`UNFINISHED`].
//! - A node whose data and ACL cannot be written by one request is locked: it has only an entry for this client, and
//!   [`LOCKED`].
//!
//! **Invariants**: the data of the backup is never open to more clients than it was there, except to this one. Each
//! step says what it [expects](Expected) of its node. That is checked one round trip before the write, which is
//! conditional on the version that the check has seen. A run that cannot remove one of its markers fails.

use super::PROGRESS_NODES;
use crate::failure::Failure;
use corral_engine::Tree;
use corral_engine::tree::NodeId;
use corral_net::client::{BlockingClient, error_name};
use corral_proto::acl::{encode_acls, perms};
use corral_proto::request::{CreateMode, CreateRequest, Lifetime, SetAclRequest, SetDataRequest};
use corral_proto::response::Response;
use corral_proto::{Acl, AclList, Decoder, ErrorCode, OpCode, Request, SessionId, Stat, Zxid};
use corral_table::printable;
use std::collections::{BTreeMap, BTreeSet};

/// The markers grant nothing.
pub(super) const UNFINISHED: Acl<'static> =
    Acl { perms: 0, scheme: Some("digest"), id: Some("corral-restore:unfinished") };
pub(super) const LOCKED: Acl<'static> = Acl { perms: 0, scheme: Some("digest"), id: Some("corral-restore:locked") };
/// What a client sees of either marker if it may not change the ACL.
pub(super) const HIDDEN_MARKER: Acl<'static> = Acl { perms: 0, scheme: Some("digest"), id: Some("corral-restore:x") };
/// The server replaces it with an entry for each identity of the client.
const THIS_CLIENT: Acl<'static> = Acl { perms: perms::ALL, scheme: Some("auth"), id: Some("") };

const BATCH_STEPS: usize = 500;
const BATCH_BYTES: usize = 1 << 20;

/// A change of one node of the backup.
#[derive(Clone, Copy)]
pub(super) struct Step {
    pub(super) id: NodeId,
    pub(super) action: Action,
    pub(super) expected: Expected,
}

/// The state of a node in which a step may be taken.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Expected {
    /// The server checks this itself.
    Missing,
    /// A version alone would not reveal that the node was deleted and created again.
    Unchanged { changed_at: Zxid, acl_version: i32 },
    /// It has the marker [`LOCKED`].
    Locked,
    /// It has the marker [`UNFINISHED`]. Clients may write its data meanwhile.
    Unfinished,
}

impl Expected {
    pub(super) fn unchanged(stat: &Stat) -> Expected {
        Expected::Unchanged { changed_at: stat.mzxid, acl_version: stat.aversion }
    }

    /// Takes the reply to a `getACL`. Returns the node's metadata, or `None` if a client has written the node.
    ///
    /// # Errors
    /// The reply says nothing about the node, for example because the request was throttled.
    fn check(self, error: i32, body: &[u8]) -> Result<Option<Stat>, String> {
        match ErrorCode::from_code(error) {
            _ if error == 0 => match Response::decode(OpCode::GetAcl, &mut Decoder::new(body)) {
                Ok(Response::Acl(acl, stat)) => Ok(self.is_met_by(acl, &stat).then_some(stat)),
                _ => Err("the reply is invalid".to_owned()),
            },
            Some(ErrorCode::NoNode | ErrorCode::NoAuth) => Ok(None),
            _ => Err(format!("the request was refused with {}", error_name(error))),
        }
    }

    fn is_met_by(self, acl: AclList<'_>, stat: &Stat) -> bool {
        match self {
            Expected::Locked => acl.iter().any(|entry| entry == LOCKED),
            Expected::Unfinished => acl.iter().any(|entry| entry == UNFINISHED),
            _ => self == Expected::unchanged(stat),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Create,
    CreateUnfinished,
    /// The node is created without its data.
    CreateLocked,
    Lock,
    SetData,
    SetAcl,
}

impl Action {
    /// Only a client that has logged in can be named in a temporary ACL.
    pub(super) fn needs_identity(self) -> bool {
        matches!(self, Action::CreateUnfinished | Action::CreateLocked | Action::Lock)
    }
}

/// Numbers of nodes.
pub(super) struct Written {
    pub(super) restored: usize,
    /// Another client has written them since the plan was made.
    pub(super) overtaken: usize,
}

/// The ACLs are set last, because they may forbid the creation of children.
pub(super) fn apply(
    client: &mut BlockingClient,
    tree: &Tree,
    steps: &[Step],
    progress: &mut dyn FnMut(&str),
) -> Result<Written, Failure> {
    let (acls, others): (Vec<Step>, Vec<Step>) = steps.iter().partition(|step| step.action == Action::SetAcl);
    let mut writer = Writer { client, tree, overtaken: BTreeSet::new(), progress };
    writer.run("nodes", &others)?;
    writer.run("ACLs", &acls)?;

    let overtaken = writer.overtaken.len();
    Ok(Written { restored: steps.chunk_by(|one, other| one.id == other.id).count() - overtaken, overtaken })
}

struct Writer<'a> {
    client: &'a mut BlockingClient,
    tree: &'a Tree,
    overtaken: BTreeSet<NodeId>,
    progress: &'a mut dyn FnMut(&str),
}

impl Writer<'_> {
    fn run(&mut self, what: &str, steps: &[Step]) -> Result<(), Failure> {
        let all = steps.len();
        let mut done = 0;
        while done < all {
            let mut bytes = 0;
            let fits = |step: &&Step| {
                let before = bytes;
                bytes += self.tree.data_len(step.id);
                before < BATCH_BYTES
            };
            let end = done + steps[done..].iter().take(BATCH_STEPS).take_while(fits).count();

            self.write_batch(&steps[done..end]).map_err(|why| {
                Failure::Failed(format!("{why}. {done} of {all} {what} are written; repeat the command to go on"))
            })?;
            if end / PROGRESS_NODES > done / PROGRESS_NODES {
                (self.progress)(&format!("wrote {end} of {all} {what}"));
            }
            done = end;
        }
        Ok(())
    }

    /// A node gets its marker in the first round.
    fn write_batch(&mut self, steps: &[Step]) -> Result<(), String> {
        let is_marked = |step: &&Step| matches!(step.expected, Expected::Locked | Expected::Unfinished);
        let (marked, others): (Vec<Step>, Vec<Step>) = steps.iter().partition(is_marked);
        for mut round in [others, marked] {
            let stats = self.check(&round)?;
            round.retain(|step| match step.expected {
                Expected::Unfinished => stats.contains_key(&step.id),
                _ => !self.overtaken.contains(&step.id),
            });
            self.send(&round, &stats)?;
        }
        Ok(())
    }

    /// Returns the metadata of the existing nodes that are as expected. The others count as overtaken.
    fn check(&mut self, steps: &[Step]) -> Result<BTreeMap<NodeId, Stat>, String> {
        let steps = Vec::from_iter(steps.iter().filter(|step| step.expected != Expected::Missing));
        let paths = Vec::from_iter(steps.iter().map(|step| self.tree.path(step.id)));
        let requests = Vec::from_iter(paths.iter().map(|path| Request::GetAcl(path)));

        let mut stats = BTreeMap::new();
        let mut failure = None;
        let asked = self.client.pipeline(&requests, |index, header, body| {
            let Step { id, expected, .. } = *steps[index];
            match expected.check(header.error, body) {
                Ok(Some(stat)) => _ = stats.insert(id, stat),
                Ok(None) => _ = self.overtaken.insert(id),
                Err(why) => _ = failure.get_or_insert(format!("{} cannot be checked: {why}", printable(&paths[index]))),
            }
        });

        asked.map_err(|error| error.to_string())?;
        failure.map_or(Ok(stats), Err)
    }

    fn send(&mut self, steps: &[Step], stats: &BTreeMap<NodeId, Stat>) -> Result<(), String> {
        let tree = self.tree;
        let parts = Vec::from_iter(steps.iter().map(|step| (tree.path(step.id), temporary_acl(tree, *step))));
        let requests = steps
            .iter()
            .zip(&parts)
            .map(|(step, (path, acl))| request(tree, *step, stats.get(&step.id), path, acl.as_deref()));

        let mut refusal = None;
        let mut answered = 0;
        let sent = self.client.pipeline(&Vec::from_iter(requests), |index, header, _| {
            answered = index + 1;
            let Step { id, expected, .. } = steps[index];
            match (ErrorCode::from_code(header.error), expected) {
                _ if header.error == 0 => {}
                (Some(ErrorCode::NodeExists), Expected::Missing)
                | (Some(ErrorCode::BadVersion), Expected::Unchanged { .. }) => _ = self.overtaken.insert(id),
                _ => _ = refusal.get_or_insert((index, header.error)),
            }
        });
        if let Err(error) = sent {
            let path = parts.get(answered).map_or(String::new(), |(path, _)| printable(path));
            return Err(format!("{error}, at {path}; if that recurs, a node may exceed the server's jute.maxbuffer"));
        }

        let Some((index, code)) = refusal else { return Ok(()) };
        let remedy = match ErrorCode::from_code(code) {
            Some(ErrorCode::NoAuth) => "; pass --auth of the superuser, or of a user with that permission",
            Some(ErrorCode::Unimplemented) => "; a TTL node needs extendedTypesEnabled=true",
            Some(ErrorCode::QuotaExceeded) => "; raise the quota",
            _ => "",
        };
        Err(format!("{} was refused with {}{remedy}", printable(&parts[index].0), error_name(code)))
    }
}

fn temporary_acl(tree: &Tree, step: Step) -> Option<Vec<u8>> {
    let entries = match step.action {
        Action::CreateUnfinished => Vec::from_iter(tree.acl(step.id).iter().chain([THIS_CLIENT, UNFINISHED])),
        Action::CreateLocked | Action::Lock => vec![THIS_CLIENT, LOCKED],
        _ => return None,
    };
    Some(encode_acls(entries.into_iter()))
}

/// `stat` is that of the node if it exists.
fn request<'a>(
    tree: &'a Tree,
    step: Step,
    stat: Option<&Stat>,
    path: &'a str,
    temporary_acl: Option<&'a [u8]>,
) -> Request<'a> {
    let Step { id, action, .. } = step;
    let data = if action == Action::CreateLocked { None } else { tree.data(id) };
    let acl = temporary_acl.map_or(tree.acl(id), |acl| AclList::from_encoded(acl).expect("it was just encoded"));
    let create =
        |lifetime| CreateRequest { path, data, acl, flags: CreateMode { lifetime, sequential: false }.flags() };

    let owner = tree.persisted(id).owner;
    let checked = || stat.expect("an existing node was checked");
    match action {
        Action::SetData => Request::SetData(SetDataRequest { path, data, version: checked().version }),
        Action::Lock | Action::SetAcl => Request::SetAcl(SetAclRequest { path, acl, version: checked().aversion }),
        _ if owner == SessionId::CONTAINER => Request::CreateContainer(create(Lifetime::Container)),
        _ if let Some(ttl_ms) = owner.ttl_ms() => Request::CreateTtl(create(Lifetime::Ttl), ttl_ms),
        _ => Request::Create(create(Lifetime::Persistent)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: protected data was written into nodes that a client had opened or created again.
    #[test]
    fn a_node_that_a_client_has_changed_in_any_way_is_not_as_expected() {
        let seen = Stat { mzxid: Zxid(7), ..Stat::default() };
        let is_unchanged = |stat| Expected::unchanged(&seen).is_met_by(AclList::OPEN, &stat);
        assert!(is_unchanged(Stat { num_children: 1, ..seen }));
        assert!(!is_unchanged(Stat { mzxid: Zxid(8), ..seen }));
        assert!(!is_unchanged(Stat { aversion: 1, ..seen }));

        let locked = encode_acls([THIS_CLIENT, LOCKED].into_iter());
        assert!(Expected::Locked.is_met_by(AclList::from_encoded(&locked).unwrap(), &seen));
        assert!(!Expected::Locked.is_met_by(AclList::OPEN, &seen));
    }

    /// Regression: any error counted as a client's write, so a node kept its temporary ACL after a successful run.
    #[test]
    fn a_check_that_says_nothing_about_the_node_fails_the_run() {
        let check = |error: ErrorCode| Expected::Locked.check(error as i32, &[]);
        assert_eq!([check(ErrorCode::NoNode), check(ErrorCode::NoAuth)], [Ok(None), Ok(None)]);
        assert!(check(ErrorCode::SessionMoved).unwrap_err().contains("SessionMoved"));
        assert_eq!(Expected::Locked.check(0, &[1]), Err("the reply is invalid".to_owned()));
    }
}
