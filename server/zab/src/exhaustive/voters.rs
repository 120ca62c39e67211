//! A few members that elect a leader, with the messages in flight between them. The state can be copied,
//! compared and hashed. It runs the real elections over simulated connections that keep their order.
//!
//! A message that repeats the previous one is in flight only once. When a connection is made again, the last
//! message is sent again.
//!
//! **Invariant**: all times are zero, so every timer may expire at once.
//!
//! **Not here**: the possible steps and their limits ([`super`]).

use super::super::*;
use super::Budget;
use crate::Ensemble;
use std::collections::{BTreeSet, VecDeque};

const NOW: Duration = Duration::ZERO;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Voter {
    /// `None` while the member is down.
    pub(super) election: Option<Election>,
    pub(super) zxid: Zxid,
    pub(super) epoch: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Wire {
    pub(super) queue: VecDeque<Notification<'static>>,
    pub(super) last: Option<Notification<'static>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct State {
    pub(super) members: Vec<Voter>,
    /// The connections, by sender and receiver.
    pub(super) wires: BTreeMap<(usize, usize), Wire>,
    pub(super) cut_off: Option<usize>,
    pub(super) left: Budget,
    /// Every vote ever cast: the voter, the round, and the proposed leader.
    pub(super) cast: BTreeSet<(usize, i64, ServerId)>,
    /// The first violation.
    pub(super) broken: Option<String>,
}

pub(super) fn id(index: usize) -> ServerId {
    ServerId(index as i64 + 1)
}

fn index(id: ServerId) -> usize {
    usize::try_from(id.0 - 1).unwrap_or(usize::MAX)
}

/// The epoch that the elected leader establishes. All earlier epochs are smaller.
pub(super) const EPOCH: i64 = 9;

impl State {
    pub(super) fn is_open(&self, from: usize, to: usize) -> bool {
        self.cut_off.is_none_or(|cut_off| from != cut_off && to != cut_off)
    }

    pub(super) fn send(&mut self, from: usize, out: Outbox) {
        for (to, notification) in out {
            let to = index(to);
            let is_open = self.is_open(from, to) && self.members[to].election.is_some();
            let wire = self.wires.get_mut(&(from, to)).expect("each pair has a connection");
            wire.last = Some(notification);

            // Sending the same message twice in a row equals sending it late.
            if is_open && wire.queue.back() != Some(&notification) {
                // If the queue is full, the oldest message is dropped.
                if wire.queue.len() == usize::from(self.left.capacity) {
                    wire.queue.pop_front();
                }
                wire.queue.push_back(notification);
            }
        }
    }

    /// Lets a member act, and checks that its round never goes back and its vote never gets worse.
    pub(super) fn act<R>(&mut self, member: usize, act: impl FnOnce(&mut Election, &mut Outbox) -> R) -> R {
        let mut out = Outbox::new();
        let election = self.members[member].election.as_mut().expect("the member is up");
        let before = (election.round, election.state, election.vote);
        let done = act(election, &mut out);
        election.answered.clear();
        let after = (election.round, election.state, election.vote);

        let (old_round, old_state, old_vote) = before;
        let (round, state, vote) = after;
        let own = election.own;
        let is_looking = state == PeerState::Looking;
        if is_looking {
            self.cast.insert((member, round, vote.leader));
        }

        let is_same_election = is_looking && state == old_state && round == old_round;
        if round < old_round || (is_same_election && vote < old_vote) {
            self.fail(format!("{member} goes back from {before:?} to {after:?}"));
        }
        if is_looking && vote < own {
            self.fail(format!("{member} votes for an older history than its own"));
        }

        self.send(member, out);
        done
    }

    pub(super) fn fail(&mut self, how: String) {
        self.broken.get_or_insert(how);
    }

    pub(super) fn start_election(&mut self, member: usize) {
        let Voter { zxid, epoch, .. } = self.members[member];
        self.act(member, |election, out| election.start(NOW, zxid, epoch, out));
    }

    pub(super) fn start(&mut self, member: usize, ensemble: &Ensemble) {
        let timeouts = ElectionTimeouts { finish: NOW, repeat_min: NOW, repeat_max: NOW };
        self.members[member].election = Some(Election::new(id(member), Membership::of(ensemble), timeouts));
        self.start_election(member);
    }

    pub(super) fn deliver(&mut self, from: usize, to: usize) {
        let notification =
            self.wires.get_mut(&(from, to)).and_then(|wire| wire.queue.pop_front()).expect("a message is in flight");
        let elected = self.act(to, |election, out| election.on_notification(NOW, id(from), &notification, out));
        self.ended(to, elected, false);
    }

    pub(super) fn time_out(&mut self, member: usize) {
        let elected = self.act(member, |election, out| election.tick(NOW, out));
        self.ended(member, elected, true);
    }

    /// Checks the result of an election. `has_counted` is true if the member counted the votes itself, and
    /// false if others told it of their leader.
    pub(super) fn ended(&mut self, member: usize, elected: Option<Elected>, has_counted: bool) {
        let Some(Elected { state, vote }) = elected else { return };
        let count = self.members.len();
        let round = self.election(member).expect("the member is up").round;

        match state {
            PeerState::Leading => {
                // If followers told the member that it leads, it may have won in an earlier round.
                let first = if has_counted { round } else { 1 };
                let voted =
                    |round| (0..count).filter(|voter| self.cast.contains(&(*voter, round, vote.leader))).count();
                if (first..=round).all(|round| voted(round) <= count / 2) {
                    self.fail(format!(
                        "{member} believes that it was elected in round {round}, but no quorum voted for it"
                    ));
                }

                let has = |member: &Voter| (member.epoch, member.zxid);
                let newest = has(&self.members[member]);
                let behind = self.members.iter().filter(|other| has(other) <= newest).count();
                if self.members.iter().all(|other| other.epoch < EPOCH) && behind <= count / 2 {
                    self.fail(format!("{member} is elected, but more than half have a newer history"));
                }
            }
            _ if vote.leader == id(member) => self.fail(format!("{member} follows itself")),
            PeerState::Following if index(vote.leader) < count => {}
            _ => self.fail(format!("{member} is {state:?} with {vote:?}")),
        }
    }

    pub(super) fn election(&self, member: usize) -> Option<&Election> {
        self.members[member].election.as_ref()
    }

    pub(super) fn leads(&self, member: usize) -> bool {
        self.election(member).is_some_and(|election| election.state == PeerState::Leading)
    }

    pub(super) fn follows(&self, member: usize, leader: usize) -> bool {
        let follows =
            |election: &Election| election.state == PeerState::Following && election.vote.leader == id(leader);
        self.election(member).is_some_and(follows)
    }

    pub(super) fn has_quorum(&self, leader: usize) -> bool {
        let count = self.members.len();
        let with = (0..count).filter(|member| *member == leader || self.follows(*member, leader)).count();
        self.leads(leader) && with > count / 2
    }

    /// Returns true if the follower does not know yet that its leader has established the epoch.
    pub(super) fn may_adopt(&self, follower: usize, leader: usize) -> bool {
        let is_newer = |newer: &Election, older: &Election| newer.vote.epoch == EPOCH && older.vote.epoch != EPOCH;
        let follows = self.follows(follower, leader);
        let leads = self.leads(leader);
        follows && leads && is_newer(self.election(leader).expect("leads"), self.election(follower).expect("follows"))
    }

    pub(super) fn establish(&mut self, member: usize, zxid: Zxid) {
        self.members[member].epoch = EPOCH;
        self.members[member].zxid = zxid;
        self.act(member, |election, _| election.established(EPOCH));
    }

    pub(super) fn heal(&mut self) {
        self.cut_off = None;
        // All connections are made again.
        let pairs: Vec<_> = self.wires.keys().copied().collect();
        for (from, to) in pairs {
            self.repeat(from, to);
        }
    }

    pub(super) fn repeat(&mut self, from: usize, to: usize) {
        let is_up = self.members[to].election.is_some();
        let wire = self.wires.get_mut(&(from, to)).expect("each pair has a connection");
        if let Some(last) = wire.last.filter(|last| is_up && wire.queue.back() != Some(last)) {
            wire.queue.push_back(last);
        }
    }

    /// Returns true if all members soon follow one leader once all are up and no message is lost or late.
    pub(super) fn comes_to_rest(&self, ensemble: &Ensemble) -> bool {
        let mut state = self.clone();
        let all = 0..state.members.len();
        state.heal();

        for _ in 0..10 {
            for member in all.clone() {
                let leader = state.election(member).map(|election| (election.state, index(election.vote.leader)));
                match leader {
                    None => state.start(member, ensemble),
                    Some((PeerState::Looking, _)) => state.time_out(member),
                    Some((_, leader)) if !state.has_quorum(leader) => state.start_election(member),
                    Some((_, leader)) if state.may_adopt(member, leader) => {
                        state.establish(member, state.members[leader].zxid);
                    }
                    _ => {}
                }
            }

            while let Some((from, to)) =
                state.wires.iter().find(|(_, wire)| !wire.queue.is_empty()).map(|(pair, _)| *pair)
            {
                state.deliver(from, to);
            }

            let is_led = |leader: usize| all.clone().all(|other| other == leader || state.follows(other, leader));
            if all.clone().any(|leader| state.leads(leader) && is_led(leader)) {
                return state.broken.is_none();
            }
        }
        false
    }
}
