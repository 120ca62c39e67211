//! The data of one participant in an atomic commit: registers, written in place and locked until the transaction
//! ends. The participant logs the old value (undo) and the new one (redo) before it votes.
//!
//! **Not here**: the log, and the decision to commit or abort.

use crate::member::Write;
use std::collections::BTreeMap;

/// The registers, and who has locked them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Registers {
    values: BTreeMap<u32, u32>,
    /// The value of the transaction that holds each locked register.
    locks: BTreeMap<u32, u32>,
}

impl Registers {
    /// The value of a register before the write, or `None` if another transaction has locked it.
    pub fn lock(&mut self, write: Write) -> Option<Undo> {
        if self.locks.contains_key(&write.key) {
            return None;
        }
        let undo = Undo(self.values.get(&write.key).copied());
        self.redo(write);
        Some(undo)
    }

    /// Writes and locks again what the log says was prepared.
    pub fn redo(&mut self, write: Write) {
        self.locks.insert(write.key, write.value);
        self.values.insert(write.key, write.value);
    }

    /// Ends a transaction. If it is aborted, the old value comes back.
    pub fn end(&mut self, write: Write, undo: Undo, commit: bool) {
        self.locks.remove(&write.key);
        if commit {
            return;
        }

        match undo {
            Undo(Some(before)) => self.values.insert(write.key, before),
            Undo(None) => self.values.remove(&write.key),
        };
    }

    pub fn locked(&self) -> Vec<u32> {
        self.locks.keys().copied().collect()
    }
}

/// The value that a register had before a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Undo(pub Option<u32>);

impl std::fmt::Display for Undo {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.0 {
            Some(before) => write!(f, "was {before}"),
            None => f.write_str("was unset"),
        }
    }
}
