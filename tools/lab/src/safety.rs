//! The safety properties that every protocol guarantees to its clients, checked while it runs.
//!
//! **Not here**: liveness. It depends on which members are up, so each scenario states its own expectation.

use crate::member::{Answer, Decision, Id, Write};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// A promise about decisions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SafetyProperty {
    /// No two members decide differently, and no member changes its mind, not even by a restart.
    Agreement,
    /// Only what a client requested is committed.
    Validity,
    /// A write is committed at most once, and the answer to the client is true.
    Integrity,
}

impl SafetyProperty {
    pub const ALL: [SafetyProperty; 3] =
        [SafetyProperty::Agreement, SafetyProperty::Validity, SafetyProperty::Integrity];
}

impl fmt::Display for SafetyProperty {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            SafetyProperty::Agreement => "agreement",
            SafetyProperty::Validity => "validity",
            SafetyProperty::Integrity => "integrity",
        })
    }
}

/// Everything that was requested, decided and answered, and the safety properties that this broke.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct History {
    requested: BTreeSet<Write>,
    /// The first decision about each slot, and who made it.
    decided: BTreeMap<u64, (Decision, Id)>,
    /// The slot of each committed write, and the members that know it.
    slots: BTreeMap<Write, (u64, BTreeSet<Id>)>,
    answers: BTreeMap<Write, Answer>,
    broken: BTreeMap<SafetyProperty, String>,
}

impl History {
    pub fn request(&mut self, write: Write) {
        self.requested.insert(write);
    }

    pub fn decide(&mut self, by: Id, slot: u64, decision: Decision) {
        let (first, who) = *self.decided.entry(slot).or_insert((decision, by));
        if first != decision {
            self.fail(SafetyProperty::Agreement, || format!("{who} {first}, {by} {decision}"));
        }

        let Decision::Commit(write) = decision else { return };
        if !self.requested.contains(&write) {
            self.fail(SafetyProperty::Validity, || format!("{by} commits {write}, which no client requested"));
        }

        let (known, members) = self.slots.entry(write).or_insert((slot, BTreeSet::new()));
        members.insert(by);
        if *known != slot {
            self.fail(SafetyProperty::Integrity, || format!("{write} is committed twice"));
        }
        if self.answers.get(&write) == Some(&Answer::Aborted) {
            self.fail(SafetyProperty::Integrity, || {
                format!("{by} commits {write}, but its client was told that it is aborted")
            });
        }
    }

    pub fn answer(&mut self, write: Write, answer: Answer) {
        self.answers.insert(write, answer);
        if (answer == Answer::Committed) != self.slots.contains_key(&write) {
            self.fail(SafetyProperty::Integrity, || format!("the client's answer for {write} is wrong: {answer:?}"));
        }
    }

    pub fn answer_for(&self, write: Write) -> Option<Answer> {
        self.answers.get(&write).copied()
    }

    /// The number of members that have committed a write.
    pub fn knowing(&self, write: Write) -> usize {
        self.slots.get(&write).map_or(0, |(_, members)| members.len())
    }

    pub fn committed(&self) -> usize {
        self.slots.len()
    }

    /// How a safety property was broken for the first time. `None` if it was kept.
    pub fn broken(&self, property: SafetyProperty) -> Option<&str> {
        self.broken.get(&property).map(String::as_str)
    }

    pub fn is_sound(&self) -> bool {
        self.broken.is_empty()
    }

    fn fail(&mut self, property: SafetyProperty, how: impl FnOnce() -> String) {
        self.broken.entry(property).or_insert_with(how);
    }
}
