//! The writes of which a restore consists.
//!
//! Some nodes have a temporary ACL until the end. Its marker tells the next run what is left to do if this one is
//! interrupted:
//!
//! - A node whose ACL does not let this client create its children, or advance its counter, has its own entries, one
//!   for this client, and the marker [`Markers::unfinished`]. So does a node that is closed to new children.
//! - A node whose data and ACL cannot be written by one request is locked: it has only an entry for this client, and
//!   the marker [`Markers::locked`].
//!
//! **Invariant**: the data of the backup is never open to more clients than it was there, except to this one.

use corral_engine::tree::NodeId;
use corral_net::client::error_name;
use corral_proto::acl::perms;
use corral_proto::response::Response;
use corral_proto::{Acl, AclList, Decoder, ErrorCode, OpCode, Stat, Zxid};

/// The server replaces it with an entry for each identity that the client has proved.
pub(super) const THIS_CLIENT: Acl<'static> = Acl { perms: perms::ALL, scheme: Some("auth"), id: Some("") };
/// What a client sees of the [`Markers::DIGEST`] if it may not change the ACL.
pub(super) const HIDDEN_MARKER: Acl<'static> = marker("digest", "corral-restore:x");

const fn marker(scheme: &'static str, id: &'static str) -> Acl<'static> {
    Acl { perms: 0, scheme: Some(scheme), id: Some(id) }
}

/// Entries of an ACL that grant nothing.
#[derive(Clone, Copy)]
pub(super) struct Markers {
    pub(super) unfinished: Acl<'static>,
    pub(super) locked: Acl<'static>,
}

impl Markers {
    pub(super) const DIGEST: Markers = Markers {
        unfinished: marker("digest", "corral-restore:unfinished"),
        locked: marker("digest", "corral-restore:locked"),
    };
    /// For a server on which the scheme `digest` is disabled.
    pub(super) const IP: Markers = Markers { unfinished: marker("ip", "0.0.0.1"), locked: marker("ip", "0.0.0.2") };
}

pub(super) fn is_unfinished(acl: AclList<'_>) -> bool {
    acl.iter().any(|entry| entry == Markers::DIGEST.unfinished || entry == Markers::IP.unfinished)
}

pub(super) fn is_locked(acl: AclList<'_>) -> bool {
    acl.iter().any(|entry| entry == Markers::DIGEST.locked || entry == Markers::IP.locked)
}

/// A change of one node of the backup.
#[derive(Clone, Copy)]
pub(super) struct Step {
    pub(super) id: NodeId,
    pub(super) action: Action,
    pub(super) expected: Expected,
    /// How far the same transaction advances the node's counter for sequential children.
    pub(super) increments: u32,
}

impl Step {
    pub(super) fn new(id: NodeId, action: Action, expected: Expected) -> Step {
        Step { id, action, expected, increments: 0 }
    }

    /// The steps that give a locked node its data and its ACL.
    pub(super) fn fill_and_unlock(id: NodeId) -> [Step; 2] {
        [Action::SetData, Action::SetAcl].map(|action| Step::new(id, action, Expected::Locked))
    }
}

/// The state of a node in which a step may be taken.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Expected {
    Any,
    /// The server checks this itself.
    Missing,
    /// A version alone would not reveal that the node was deleted and created again.
    Unchanged {
        changed_at: Zxid,
        acl_version: i32,
    },
    /// It was created without data, and nobody has written it since.
    Empty,
    /// It has the marker [`Markers::locked`].
    Locked,
    /// It has the marker [`Markers::unfinished`]. Clients may write its data meanwhile.
    Unfinished,
}

impl Expected {
    pub(super) fn unchanged(stat: &Stat) -> Expected {
        Expected::Unchanged { changed_at: stat.mzxid, acl_version: stat.aversion }
    }

    /// Takes the reply to a `getACL`. Returns the node's metadata, or `None` if a client has written the node. Fails if
    /// the reply says nothing about the node, for example because the request was throttled.
    pub(super) fn check(self, error: i32, body: &[u8]) -> Result<Option<Stat>, String> {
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
            Expected::Locked => is_locked(acl),
            Expected::Empty => stat.version == 0 && stat.data_length == 0,
            Expected::Unfinished => is_unfinished(acl),
            _ => self == Expected::unchanged(stat),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Create,
    CreateUnfinished,
    /// The same, but no other client may create children, because the counter needs further transactions.
    CreateClosed,
    /// The node is created without its data.
    CreateLocked,
    /// The same, but with its own ACL.
    CreateEmpty,
    /// The step has nothing but its increments.
    Advance,
    Lock,
    SetData,
    SetAcl,
}

impl Action {
    /// Only a client that has logged in can be named in a temporary ACL.
    pub(super) fn needs_identity(self) -> bool {
        matches!(self, Action::CreateUnfinished | Action::CreateClosed | Action::CreateLocked | Action::Lock)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use corral_proto::acl::encode_acls;

    /// Regression: protected data was written into nodes that a client had opened or created again.
    #[test]
    fn a_node_that_a_client_has_changed_in_any_way_is_not_as_expected() {
        let seen = Stat { mzxid: Zxid(7), ..Stat::default() };
        let is_unchanged = |stat| Expected::unchanged(&seen).is_met_by(AclList::OPEN, &stat);
        assert!(is_unchanged(Stat { num_children: 1, ..seen }));
        assert!(!is_unchanged(Stat { mzxid: Zxid(8), ..seen }));
        assert!(!is_unchanged(Stat { aversion: 1, ..seen }));

        let locked = encode_acls([THIS_CLIENT, Markers::DIGEST.locked].into_iter());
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
