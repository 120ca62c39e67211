//! Moves the leadership, and checks what a change of leader may not do to clients.
//!
//! **Invariants** that are checked: the committed writes of a client to its own node have increasing numbers, so none
//! has run twice, out of order, or after a later one from another connection; a worker that holds its clients answers
//! nothing.
//!
//! **Not here**: the replies and events on a held connection, which are checked like all others (`client`).

use super::super::client::own_number;
use super::super::history::Entry;
use super::*;
use corral_machine::clients::worker::Worker;
use corral_proto::{Txn, TxnEntry};

/// The writes of the clients to their own nodes.
#[derive(Default)]
pub(super) struct OwnWrites {
    /// The node and the number of each one that was proposed.
    proposed: BTreeMap<Entry, (String, u64)>,
    /// The newest committed number of each node.
    committed: BTreeMap<String, u64>,
    /// How many committed transactions were checked, and the last of them.
    checked: (usize, Option<Entry>),
}

impl OwnWrites {
    pub(super) fn proposes(&mut self, entry: Entry, record: &[u8]) {
        if let Ok(TxnEntry { txn: Txn::SetData { path, data, .. }, .. }) = TxnEntry::decode(record)
            && path.starts_with("/own-")
        {
            self.proposed.insert(entry, (path.to_owned(), own_number(data)));
        }
    }

    /// Checks the transactions that were committed since the last call.
    pub(super) fn check(&mut self, history: &[Entry]) {
        let (mut count, last) = self.checked;
        // A power cut takes committed transactions from logs that are not synced.
        if history.get(..count).and_then(<[Entry]>::last) != last.as_ref() {
            self.committed.clear();
            count = 0;
        }

        for (path, number) in history[count..].iter().filter_map(|entry| self.proposed.get(entry)) {
            let before = self.committed.insert(path.clone(), *number).unwrap_or_default();
            assert!(*number != before, "exactly once: write {number} to {path} has run twice");
            assert!(*number > before, "R1: write {number} to {path} has run after write {before}");
        }
        self.checked = (history.len(), history.last().copied());
    }
}

/// What a worker has sent, and when its hold ends. `None` unless it holds its clients.
pub(super) fn held_output(worker: &Worker) -> Option<(u64, Duration)> {
    worker.holds_until().map(|until| (worker.counters().sent, until))
}

/// Checks that a worker has sent nothing since `before`, unless its hold has ended meanwhile.
pub(super) fn check_silence(before: Option<(u64, Duration)>, worker: &Worker) {
    if let Some(((sent_before, until_before), (sent, until))) = before.zip(held_output(worker)) {
        assert!(sent == sent_before || until != until_before, "hold: a member answers while it holds its clients");
    }
}

impl World {
    /// Asks every member that takes itself for the leader to hand over.
    pub(super) fn transfer_leadership(&mut self, target: usize) {
        for index in 0..self.members.len() {
            let Some(id) = self.members[index].life.as_ref().map(|life| life.process.id) else { continue };
            if !self.members[index].leads() || self.defer_if_blocked(Event::Prompt(id)).is_none() {
                continue;
            }

            let target = (target != index).then_some(self.members[target].id);
            self.on_core(index, 0, Cause::Event, |world, machine, process| {
                let replica = &mut machine.driver.as_mut().expect("the first core has the driver").replica;
                let result = replica.transfer_leadership(process.now(world.now).uptime, target);
                world.trace(Some(index), || format!("is asked to transfer its leadership: {result:?}"));
            });
        }
    }
}
