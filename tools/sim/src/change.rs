//! The changes of members that the operator of a run wants, and the `reconfig` requests for them.
//!
//! A plan names only the kind of a change. Which servers it concerns is drawn when the request is sent, from the
//! configuration that is in force then.
//!
//! **Invariant**: in a run in which members may lose their data ([`Reconfig::keeps_redundancy`]), no request leads to
//! groups, and none to fewer than three voters unless there were even fewer before.
//!
//! **Not here**: when a request is sent (`world/operator.rs`), and the checks of its effect (`configurations`).

use super::settings::{Reconfig, pick};
use corral_proto::ServerId;
use corral_proto::request::ReconfigRequest;
use corral_zab::Configuration;
use corral_zab::server_spec::{Endpoint, ServerSpec};
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IteratorRandom;
use std::collections::BTreeMap;

/// The lines of some servers.
pub(super) type Lines = BTreeMap<ServerId, ServerSpec>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// A server that is no member becomes a voter.
    AddVoter,
    /// A server that is no member becomes an observer.
    AddObserver,
    /// All servers that are no members become voters.
    AddAll,
    /// A member leaves.
    Remove(Who),
    /// A member leaves, and a server that is no member becomes a voter.
    Replace(Who),
    /// All members leave, and all other servers become the voters.
    ReplaceAll,
    /// A voter becomes an observer, or the other way round.
    SwapRole(Who),
    /// A member gets another port for learners, votes or clients.
    Move(Who),
    /// An observer becomes a voter.
    Promote,
    /// All members get other ports for learners and votes.
    MoveAll,
    /// All members but one leave.
    ShrinkToOne,
    /// Every server gets a random role or none. The voters may get groups and weights.
    Redraw,
    /// The members stay the same, and get a new version.
    Nothing,
    /// The request is malformed or impossible.
    Invalid,
}

/// The member that a change concerns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Who {
    Leader,
    /// Any other member.
    Learner,
}

impl Change {
    /// Draws the kinds of changes that a run has. A kind is listed several times if it is to be frequent.
    pub(super) fn draw_kinds(random: &mut SmallRng) -> Vec<Change> {
        use {Change::*, Who::*};
        let mut kinds = vec![AddVoter, AddVoter];
        let personal = [Leader, Learner].map(|who| [Remove(who), Replace(who), SwapRole(who), Move(who)]);
        let others = [AddObserver, AddAll, ReplaceAll, ShrinkToOne, Redraw, Nothing, Invalid, Promote, MoveAll];

        for kind in personal.into_iter().flatten().chain(others) {
            kinds.extend(std::iter::repeat_n(kind, pick(random, &[0, 0, 1, 1, 3])));
        }
        kinds
    }
}

/// A `reconfig` request, and what it must lead to.
#[derive(Clone, Debug, Default)]
pub(super) struct ChangeRequest {
    joining: Option<String>,
    leaving: Option<String>,
    members: Option<String>,
    version: i64,
    /// The members afterwards, unless they depend on the changes that come first.
    pub(super) result: Option<Configuration>,
    pub(super) is_invalid: bool,
}

impl ChangeRequest {
    pub(super) fn body(&self) -> ReconfigRequest<'_> {
        ReconfigRequest {
            joining: self.joining.as_deref(),
            leaving: self.leaving.as_deref(),
            members: self.members.as_deref(),
            version: self.version,
        }
    }
}

/// What the operator knows when it writes a request.
pub(super) struct Situation<'a> {
    pub(super) rules: Reconfig,
    pub(super) current: &'a Configuration,
    pub(super) leader: Option<ServerId>,
    /// The servers that are no members.
    pub(super) others: Lines,
}

impl Situation<'_> {
    /// The request for a change. `None` if no server fits, or the rules of the run forbid the result.
    pub(super) fn request(&self, change: Change, random: &mut SmallRng) -> Option<ChangeRequest> {
        if change == Change::Invalid {
            return Some(self.invalid_request(random));
        }

        let current = self.current;
        let servers = self.changed(change, random)?;
        let voters: Vec<ServerId> = servers.iter().filter(|(_, spec)| !spec.is_observer).map(|(id, _)| *id).collect();
        if self.rules.keeps_redundancy && voters.len() < current.ensemble().voters().len().min(3) {
            return None;
        }

        let mut groups = BTreeMap::new();
        let mut weights = BTreeMap::new();
        if change == Change::Redraw && !self.rules.keeps_redundancy && random.random() {
            for (index, id) in voters.iter().enumerate() {
                groups.insert(*id, random.random_range(0..3));
                weights.insert(*id, random.random_range(u32::from(index == 0)..4));
            }
        }

        let is_bulk = current.is_hierarchical() || !groups.is_empty() || random.random_ratio(1, 4);
        let next = Configuration::new(servers, groups, weights).ok()?;
        let is_conditional = self.rules.keeps_redundancy || random.random();
        let version = if is_conditional { current.version().0 } else { -1 };

        let mut request = ChangeRequest { version, ..Default::default() };
        if is_bulk {
            request.members = Some(next.lines().join(","));
        } else {
            let joining = next.servers().iter().filter(|(id, spec)| current.servers().get(id) != Some(spec));
            let leaving = current.servers().keys().filter(|id| !next.servers().contains_key(id));
            request.joining = list(joining.map(|(id, spec)| format!("server.{id}={spec}")));
            request.leaving = list(leaving.map(ServerId::to_string));
        }

        if is_bulk || is_conditional {
            request.is_invalid = voters.len() < 2 && self.rules.is_standalone_enabled;
            request.result = Some(next);
        }
        Some(request)
    }

    /// The lines of the members after a change.
    fn changed(&self, change: Change, random: &mut SmallRng) -> Option<Lines> {
        let mut servers = self.current.servers().clone();
        let member = |who, random: &mut SmallRng| {
            let fits = |id: &ServerId| (Some(*id) == self.leader) == (who == Who::Leader);
            self.current.servers().keys().copied().filter(fits).choose(random)
        };
        let others = |is_observer| self.others.iter().map(move |(id, spec)| (*id, with_role(spec, is_observer)));

        match change {
            Change::AddVoter | Change::AddObserver => {
                let (id, spec) = others(change == Change::AddObserver).choose(random)?;
                servers.insert(id, spec);
            }
            Change::AddAll => servers.extend(others(false)),
            Change::Remove(who) => _ = servers.remove(&member(who, random)?),
            Change::Replace(who) => {
                servers.remove(&member(who, random)?);
                let (id, spec) = others(false).choose(random)?;
                servers.insert(id, spec);
            }
            Change::ReplaceAll => servers = others(false).collect(),
            Change::SwapRole(who) => {
                let spec = servers.get_mut(&member(who, random)?)?;
                *spec = with_role(spec, !spec.is_observer);
            }
            Change::Move(who) => {
                let spec = servers.get_mut(&member(who, random)?)?;
                *spec = with_role(spec, spec.is_observer);
                let ports = random.random_range(1..8u16);
                spec.addresses[0].quorum.port += ports & 1;
                spec.addresses[0].election.port += ports >> 1 & 1;
                spec.client.as_mut()?.port += ports >> 2;
            }
            Change::Promote => {
                let spec = servers.values_mut().filter(|spec| spec.is_observer).choose(random)?;
                *spec = with_role(spec, false);
            }
            Change::MoveAll => {
                for spec in servers.values_mut() {
                    *spec = with_role(spec, spec.is_observer);
                    spec.addresses[0].quorum.port += 1;
                    spec.addresses[0].election.port += 1;
                }
            }
            Change::ShrinkToOne => {
                let last = self.current.ensemble().voters().choose(random)?;
                servers.retain(|id, _| *id == last);
            }
            Change::Redraw => {
                servers.extend(others(false));
                servers.retain(|_, _| random.random_ratio(3, 4));
                for spec in servers.values_mut() {
                    *spec = with_role(spec, random.random_ratio(1, 5));
                }
            }
            Change::Nothing | Change::Invalid => {}
        }
        Some(servers)
    }

    fn invalid_request(&self, random: &mut SmallRng) -> ChangeRequest {
        let invalid = ChangeRequest { version: self.current.version().0, is_invalid: true, ..Default::default() };
        let text = |text: &str| Some(text.to_owned());
        match random.random_range(0..5) {
            0 => ChangeRequest { version: i64::MAX, ..invalid },
            1 => ChangeRequest { joining: text("server.99=host-99:2888"), ..invalid },
            2 => ChangeRequest { leaving: text("first"), ..invalid },
            // No such server runs, so the new voters have no quorum.
            3 => ChangeRequest { members: text("server.98=host-98:2888:3888,server.99=host-99:2888:3888"), ..invalid },
            _ => ChangeRequest { leaving: list(self.current.servers().keys().map(ServerId::to_string)), ..invalid },
        }
    }
}

/// A line with this role, and with the client port that a joining member needs.
pub(super) fn with_role(spec: &ServerSpec, is_observer: bool) -> ServerSpec {
    ServerSpec { is_observer, client: spec.client.clone().or_else(|| Endpoint::parse("2181")), ..spec.clone() }
}

fn list(items: impl Iterator<Item = String>) -> Option<String> {
    let list = items.collect::<Vec<_>>().join(",");
    if list.is_empty() { None } else { Some(list) }
}
