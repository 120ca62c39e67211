//! Aimed crashes: crashes that wait for a state change or a file operation, instead of happening at a random time.
//!
//! The windows between the steps of an election or a synchronization are microseconds wide, and most recovery bugs need
//! two of them in a row. A fault therefore consists of a chain of crashes. Each one is armed when the previous one has
//! happened, so it strikes during the recovery from it, and usually hands the ensemble to another quorum. A crash whose
//! trigger does not occur for a while is skipped.
//!
//! **Not here**: how a crash is detected and applied (`world/crashes.rs`); the exhaustive variant
//! ([`super::enumeration`]).

use super::settings::pick;
use rand::RngExt;
use rand::rngs::SmallRng;
use std::time::Duration;

/// A state change of one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// It knows the result of an election.
    Elected,
    /// It has promised an epoch.
    Promised,
    /// As a learner that does not serve yet, it has received data from its leader.
    Received,
    /// It has truncated its history, or installed its leader's snapshot.
    Replaced,
    /// Transactions have become durable while it does not serve.
    CaughtUp,
    /// It has adopted an epoch.
    Adopted,
    /// It begins to serve.
    Serves,
    /// As a leader, it has a durable transaction that no other member has logged.
    Proposed,
    /// As a leader, it has stored a new change of the members, and has sent its proposal.
    ChangeProposed,
    /// It has stored a change as pending.
    ChangeStored,
    /// It has stored the activation of a change.
    ChangeActivated,
}

/// A sequence of file operations that changes what a restart finds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// A write of the epochs, or of the high-water mark.
    Metadata,
    /// A truncation of the history, or the installation of a leader's snapshot.
    Replacement,
    /// A periodic snapshot, and the deletion of older ones.
    Snapshot,
    /// The creation, reuse or deletion of a log segment.
    Segment,
    /// The storing of a pending or an active configuration.
    Membership,
}

/// What a crash waits for. The member at which it happens is the *subject* of the crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trigger {
    /// The end of the turn that takes this step.
    After(Step),
    /// A file operation of this kind. The subject always crashes, and the operation does not take place.
    During(Operation),
    /// The end of a turn that hits one of these coverage probes. Bit `n` selects every probe whose index is `n`
    /// modulo 64.
    Probes(u64),
    /// Any file operation of `core-0`, or the end of any turn that takes a step of an election or a synchronization.
    Anything,
}

/// The members that crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Victims {
    Subject,
    SubjectAndLeader,
    /// Member `n` if bit `n` is set.
    Members(u32),
    All,
}

/// The order in which members restart after a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restart {
    /// Each victim restarts at a random time.
    Random,
    /// The subject's leader stays down. All other members restart at once, including those that were down before.
    LeaderLast,
    /// The same, but a minority of the victims other than the leader stays down.
    FollowersLast,
    /// The same with this member. If it still runs, it is partitioned from the others.
    Last(usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Crash {
    pub trigger: Trigger,
    /// The number of occurrences of the trigger that pass first.
    pub skip: u32,
    /// The time from the trigger to the crash. A crash during a file operation has none.
    pub delay: Duration,
    pub victims: Victims,
    /// The victims lose power. Otherwise their processes are killed.
    pub power: bool,
    /// Just before the crash, a bit flips on the disk of the subject, if the ensemble can do without its history.
    pub corrupts: bool,
    pub restart: Restart,
}

/// The phase of the protocol at which a crash aims.
#[derive(Clone, Copy)]
enum Target {
    /// A leader that serves. A crash here makes the histories diverge.
    Broadcast,
    /// An election and its new epoch. A crash here makes the epochs diverge.
    Election,
    /// The synchronization that has to reconcile both.
    Synchronization,
    /// A change of the members. A crash here leaves them with different views.
    Change,
}

/// Draws a chain of crashes. Each mostly aims at the phase that the previous one has made interesting.
pub(super) fn draw_chain(random: &mut SmallRng) -> Vec<Crash> {
    use Target::*;
    let target = pick(random, &[Broadcast, Broadcast, Election, Synchronization]);
    draw_chain_from(random, target)
}

/// Draws a short chain of crashes that begins with a change of the members.
pub(super) fn draw_chain_for_change(random: &mut SmallRng) -> Vec<Crash> {
    let mut chain = draw_chain_from(random, Target::Change);
    chain.truncate(random.random_range(1..=3));
    chain
}

fn draw_chain_from(random: &mut SmallRng, mut target: Target) -> Vec<Crash> {
    use Target::*;

    let mut chain = Vec::new();
    for _ in 0..8 {
        let crash = draw_crash(random, target);
        target = match (target, crash.restart) {
            (Broadcast, Restart::LeaderLast) => pick(random, &[Broadcast, Election, Synchronization]),
            (Broadcast, _) => pick(random, &[Broadcast, Synchronization, Synchronization]),
            (Election, _) => pick(random, &[Broadcast, Election, Synchronization, Synchronization]),
            (Synchronization, _) => pick(random, &[Broadcast, Election, Synchronization]),
            (Change, _) => pick(random, &[Change, Change, Election, Synchronization]),
        };
        chain.push(crash);
    }

    // The same crash several times in a row lets one member get far ahead, for example in the epochs that it has
    // promised.
    for at in 1..chain.len() {
        if random.random_ratio(1, 5) {
            chain[at].trigger = chain[at - 1].trigger;
            chain[at].skip = chain[at - 1].skip;
        }
    }
    chain
}

fn draw_crash(random: &mut SmallRng, target: Target) -> Crash {
    use {Operation::*, Restart::*, Step::*, Target::*};

    // Each trigger comes with about the number of its occurrences in one phase.
    let (trigger, occurrences) = match (target, random.random_range(0..20)) {
        (_, 19) => (Trigger::Probes(random.random::<u64>() & random.random::<u64>()), 1),
        (Broadcast, 0..16) => (Trigger::After(Proposed), 4),
        (Broadcast, 16 | 17) => (Trigger::During(Snapshot), 8),
        (Broadcast, _) => (Trigger::During(Segment), 12),
        (Election, 0..8) => (Trigger::After(pick(random, &[Adopted, Serves])), 3),
        (Election, 8..14) => (Trigger::After(pick(random, &[Elected, Promised, Promised])), 1),
        (Election, _) => (Trigger::During(Metadata), 40),
        (Synchronization, 0..10) => (Trigger::During(Replacement), pick(random, &[14, 28])),
        (Synchronization, 10..14) => (Trigger::After(Replaced), 1),
        (Synchronization, 14..16) => (Trigger::After(pick(random, &[Received, CaughtUp])), 4),
        (Synchronization, _) => (Trigger::Anything, 80),
        (Change, 0..4) => (Trigger::After(ChangeProposed), 1),
        (Change, 4..8) => (Trigger::After(ChangeStored), 4),
        (Change, 8..13) => (Trigger::After(ChangeActivated), 3),
        (Change, _) => (Trigger::During(Membership), pick(random, &[12, 60])),
    };

    let delay_us = match trigger {
        Trigger::After(Adopted | Serves | Elected) | Trigger::Probes(_) => pick(random, &[0, 0, 400, 1_500, 6_000]),
        Trigger::After(ChangeProposed | ChangeStored | ChangeActivated) => pick(random, &[0, 0, 400, 3_000]),
        _ => 0,
    };

    let some = Victims::Members(random.random());
    Crash {
        trigger,
        skip: random.random_range(0..occurrences),
        delay: Duration::from_micros(random.random_range(0..=delay_us)),
        victims: pick(
            random,
            &[Victims::Subject, Victims::SubjectAndLeader, some, Victims::All, Victims::All, Victims::All],
        ),
        power: random.random(),
        corrupts: random.random_ratio(1, 6),
        restart: match target {
            Broadcast | Change => pick(random, &[Random, LeaderLast, LeaderLast, FollowersLast, FollowersLast]),
            Election => pick(random, &[Random, LeaderLast, FollowersLast, FollowersLast]),
            Synchronization => pick(random, &[Random, LeaderLast, LeaderLast, FollowersLast]),
        },
    }
}
