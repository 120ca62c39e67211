//! Finds the size to which a leader lets the tree grow: the capacity of the voter with the least memory.
//!
//! Each member reports its capacity when it connects, and with each heartbeat. A voter that is down still counts for a
//! while, so that it can hold the tree when it returns. A new leader has not heard from such a voter, and assumes what
//! its predecessor has announced.
//!
//! **Invariants**: a voter that reports no limit does not count. An observer never counts, and leaves a Corral leader
//! whose tree it cannot hold.
//!
//! **Not here**: a member's own capacity ([`crate::memory`]), and the refusal ([`crate::requests::growth`]).

use super::{Replica, Role};
use crate::memory::Shares;
use corral_engine::Tree;
use corral_engine::mutation::{self, Mutation};
use corral_proto::ServerId;
use corral_proto::peer::{PacketKind, PeerState};
use corral_zab::LinkId;
use corral_zab::dialect::TreeMemory;
use corral_zab::message::Message;
use std::collections::BTreeMap;
use std::time::Duration;

/// For how many ticks a report counts, which is five minutes by default.
const REPORT_TICKS: u32 = 150;

/// A capacity in bytes, and when it was reported.
type Report = (u64, Duration);

#[derive(Default)]
pub(super) struct Capacities {
    /// `None` if this member has no limit.
    own: Option<Shares>,
    voters: BTreeMap<ServerId, Report>,
    /// What the last leader has announced.
    inherited: Option<Report>,
    /// The memory of that leader's tree, while this member follows it.
    leaders_tree: Option<(LinkId, u64)>,
    /// The memory of this member's tree when it connected to that leader.
    tree_at_connect: usize,
    effective: Option<u64>,
}

impl Replica {
    /// Takes this member's share of memory, and the size of its tree.
    pub fn set_memory(&mut self, shares: Shares, now: Duration) {
        if shares.is_limited() && self.capacities.own.replace(shares) != Some(shares) {
            self.update_capacity(now);
        }
    }

    /// Takes the report in a packet that may have one.
    pub(super) fn on_memory_report(&mut self, tree: &Tree, link: LinkId, message: &Message, now: Duration) {
        let report = TreeMemory::of(message);
        let capacity = report.map_or(u64::MAX, |report| report.capacity);
        if self.zab.learner().is_some_and(|(upstream, _)| upstream == link) {
            if message.kind == PacketKind::LeaderInfo {
                self.capacities.tree_at_connect = tree.memory();
                if let Some(why) = report.and_then(|report| self.why_too_large(report.used as usize))
                    && self.zab.state() == PeerState::Following
                {
                    tracing::error!("the kernel may kill this server, because {why}");
                }
            }
            self.capacities.voters.clear();
            self.capacities.inherited = Some((capacity, now));
            self.capacities.leaders_tree = report.map(|report| (link, report.used));
        } else if let Some(id) = self.zab.leadership().and_then(|leadership| leadership.learner(link))
            && self.zab.membership().server(id).is_some()
        {
            self.capacities.voters.insert(id, (capacity, now));
        }
        self.update_capacity(now);
    }

    pub(super) fn update_capacity(&mut self, now: Duration) {
        let Capacities { own, voters, inherited, .. } = &self.capacities;
        let mut capacity = own.map_or(u64::MAX, |own| own.tree_capacity() as u64);

        if let Role::Leading(leading) = &mut self.role {
            let others = self.zab.membership().voters().filter(|id| *id != self.options.peer.me);
            for (reported, at) in others.filter_map(|id| voters.get(&id).or(inherited.as_ref())) {
                let is_recent = now <= *at + self.options.peer.tick * REPORT_TICKS;
                if is_recent && !mutation::is_on(Mutation::OnlyTheLeadersMemoryCounts) {
                    capacity = capacity.min(*reported);
                }
            }
            leading.sequencer.set_capacity(capacity as usize);
        }
        self.capacities.effective = (capacity < u64::MAX).then_some(capacity);
    }

    pub(super) fn own_tree_memory(&self) -> Option<TreeMemory> {
        let used = self.capacities.own.map_or(0, |own| own.tree as u64);
        Some(TreeMemory { used, capacity: self.capacities.effective? })
    }

    /// Says why this observer must leave its leader before the kernel kills it.
    #[inline]
    pub(super) fn why_outgrown(&self, tree: &Tree) -> Option<String> {
        let (link, leaders_tree) = self.capacities.leaders_tree?;
        if self.zab.state() != PeerState::Observing || self.zab.learner()?.0 != link {
            return None;
        }

        // A tree that it has brought along is about to be replaced.
        let own_tree =
            Some(tree.memory()).filter(|bytes| self.is_serving() || *bytes > self.capacities.tree_at_connect);
        let bytes = own_tree.unwrap_or(0).max(leaders_tree as usize);
        self.why_too_large(bytes).filter(|_| !mutation::is_on(Mutation::ObserversOutgrowTheirMemory))
    }

    fn why_too_large(&self, tree_bytes: usize) -> Option<String> {
        let own = self.capacities.own.filter(|own| tree_bytes > own.tree_max())?;
        let [tree, limit, left] = [tree_bytes, own.limit, own.tree_max()].map(|bytes| bytes >> 20);
        Some(format!(
            "the tree takes {tree} MiB, and its memory limit of {limit} MiB leaves {left} MiB for that; raise the limit, or \
             delete nodes"
        ))
    }

    /// The capacity that this member reports, and enforces if it leads.
    pub fn tree_capacity(&self) -> Option<usize> {
        self.capacities.effective.map(|bytes| bytes as usize)
    }
}
