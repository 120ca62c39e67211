//! Checks the size of the tree on members with memory limits.
//!
//! **Invariants** that are checked: a node that stays is created only if every voter that serves can hold it; an
//! observer does not go on serving a tree that is too large for it.
//!
//! **Not here**: the writes that a full tree must still take (`client`), and the buffers of clients (`properties`).

use super::super::client::LEAKED;
use super::super::member::ProcessState;
use super::*;
use corral_machine::memory::Shares;
use corral_proto::{Txn, TxnEntry};

#[derive(Default)]
pub(super) struct MemoryLimits {
    /// The capacity in bytes that was in force for each proposal of a leaked node.
    capacities: BTreeMap<Zxid, usize>,
    /// Since when each observer has served a tree that is too large.
    outgrown_since: BTreeMap<usize, Duration>,
}

impl World {
    pub(super) fn record_growth(&mut self, leader: usize, zxid: Zxid, record: &[u8]) {
        let follows = |member: &SimulatedMember| {
            member.serves() && member.life.as_ref().is_some_and(|life| life.replica().epochs().current == zxid.epoch())
        };
        let voters = self.members.iter().enumerate().take(self.plan.size.servers);
        let limits = voters.filter(|(index, member)| *index == leader || follows(member));
        if let Some(limit) = limits.filter_map(|(_, member)| member.memory_limit).min()
            && let Ok(TxnEntry { txn: Txn::Create(create), .. }) = TxnEntry::decode(record)
            && create.path.starts_with(LEAKED)
        {
            self.memory_limits.capacities.insert(zxid, Shares::of(limit).tree_capacity());
        }
    }

    /// Checks each leaked node of the final tree, together with the older ones.
    pub(super) fn check_growth(&self) {
        let Some(life) = self.members.iter().find_map(|member| member.life.as_ref()) else { return };
        let mut leaked = BTreeSet::new();
        life.process.exchange.tree.read().walk(0, usize::MAX, |path, image| {
            leaked.extend(path.starts_with(LEAKED).then_some(image.stat.czxid));
            true
        });

        for (count, zxid) in (1..).zip(leaked) {
            let bytes = count * self.plan.settings.value_max;
            let capacity = self.memory_limits.capacities.get(&zxid).copied().unwrap_or(usize::MAX);
            assert!(bytes <= capacity, "memory: {zxid} grows the tree to {bytes} bytes, and a voter holds {capacity}");
        }
    }

    pub(super) fn check_observer(&mut self, process: &ProcessState) {
        let index = process.id.member;
        let tree_max = process.exchange.memory.shares().tree_max();
        if process.last_role != "observes" || process.exchange.tree.read().memory() <= tree_max + tree_max / 64 {
            self.memory_limits.outgrown_since.remove(&index);
            return;
        }

        let since = *self.memory_limits.outgrown_since.entry(index).or_insert(self.now);
        let timeout = self.plan.settings.tick() * self.plan.settings.sync_limit;
        assert!(self.now <= since + timeout, "memory: observer {} serves a tree that it cannot hold", index + 1);
    }

    /// Gives all members enough memory, without a restart.
    pub(super) fn lift_memory_limits(&mut self) {
        const AMPLE: usize = 1 << 40;
        for member in self.members.iter_mut().filter(|member| member.memory_limit.is_some()) {
            member.memory_limit = Some(AMPLE);
            if let Some(life) = &member.life {
                life.process.exchange.memory.set_limit(AMPLE);
            }
        }
    }
}
