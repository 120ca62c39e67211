//! The scopes in which the leader of three voters transfers its leadership, beside the proposals and faults of their
//! budget. The transfer may begin at any time, and each of its steps may time out.
//!
//! Elections are [`Forged`], so a member that has lost its role may be told to lead, or to follow any leader. A target
//! that waits in vain for followers, or a member that cannot reach it, gives up with [`Step::TimeOut`].
//!
//! **Invariants**: all safety properties of the harness, which include that a designated target has every proposal. A
//! leader whose transfer has failed accepts proposals again. With real elections, the ensemble recovers from every
//! state in which nothing is in flight.
//!
//! **Not here**: the other events and properties ([`super`]), and why a transfer is refused (`crate::peer`).

use super::Elections::Forged;
use super::{Budget, CALM, Event, LOST, SAFE, Scope, State, TRUNC, TWO, Twist, check, established, recovers};
use crate::exhaustive::Search::{BreadthFirst, DepthFirst};
use crate::harness::{Cluster, Run, Step, TICK, designated, is_transferring};
use crate::{Action, TransferError, TransferStatus, Transition, ZabPeer};
use corral_engine::mutation::Mutation;
use corral_proto::ServerId;
use stateright::{Checker, Model, Property};
use std::time::Duration;

/// An election among equal histories would not choose this server.
const TARGET: ServerId = ServerId(1);
const LEADER: ServerId = ServerId(3);
const STEP_TIMEOUT: Duration = TICK.checked_div(4).unwrap();

/// The harness moves the clock this far when a transfer begins. An acceptance that arrives after its timeout counts as
/// a request, and begins another transfer. That one gets no answer anyway, because the target has closed its link.
pub(super) const CLOCK_MAX: Duration = Duration::from_micros(1);

/// What has happened to the transfer so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Progress {
    has_begun: bool,
    /// The leader has told the target to take over.
    is_designated: bool,
    /// The target has accepted, and the leader has told the other follower.
    is_handed_over: bool,
}

impl Progress {
    pub(super) fn record(&mut self, event: Event, run: &Run) {
        self.has_begun |= matches!(event, Event::Step(Step::Transfer(..) | Step::RequestLeadership(_)));

        let designates = |(id, action): &(ServerId, Action)| {
            *id == LEADER && matches!(action, Action::Send(_, message) if designated(message).is_some())
        };
        if run.actions.iter().any(designates) {
            self.is_designated = true;
            self.is_handed_over |= run.actions.contains(&(LEADER, Action::Transition(Transition::Left)));
        }
    }
}

/// Adds the `first` step of the transfer and its timeout to the `events`, if they are possible. Removes the faults
/// before the transfer and after the next epoch is established, because the other scopes have those.
pub(super) fn adjust_events(State { cluster, transfer, .. }: &State, first: Step, events: &mut Vec<Event>) {
    if !transfer.has_begun || cluster.established.len() > 1 {
        events.retain(|event| match event {
            Event::Step(Step::Crash(..)) => false,
            Event::Step(Step::Close(link, _)) => !cluster.links[link].carries(),
            _ => true,
        });
    }
    if !transfer.has_begun {
        events.push(Event::Step(first));
    }
    if fails_at_timeout(cluster) {
        events.push(Event::TransferTimeout(LEADER));
    }
}

/// Shows a leader the time at which the current step of its transfer ends. No other timer is due by then, and a failed
/// transfer stores no time, so the clock can return.
pub(super) fn time_out(cluster: &mut Cluster, leader: ServerId, run: &mut Run) {
    let now = cluster.now;
    cluster.now += STEP_TIMEOUT;
    cluster.take(Step::Tick(leader), run);
    cluster.now = now;
}

/// Returns true if the transfer would fail if its timeout expired now.
fn fails_at_timeout(cluster: &Cluster) -> bool {
    cluster.peer(LEADER).filter(|leader| is_transferring(leader)).is_some_and(|leader| {
        let mut leader = leader.clone();
        leader.tick(cluster.now + STEP_TIMEOUT, &mut vec![]);
        leader.transfer_status() == TransferStatus::Failed(TransferError::Behind(TARGET))
    })
}

fn accepts_proposals(cluster: &Cluster, id: ServerId) -> bool {
    cluster.peer(id).is_some_and(ZabPeer::accepts_proposals)
}

// These two need a proposal.
const NOT_DRAINED: &str = "the proposals do not drain in time";
const OVERTAKEN: &str = "the leader commits what its designated target lacks";

pub(super) fn properties() -> [Property<Scope>; 7] {
    [
        Property::always("a leader whose transfer has failed accepts proposals", |_, State { cluster, .. }: &State| {
            let status = cluster.peer(LEADER).map(ZabPeer::transfer_status);
            !matches!(status, Some(TransferStatus::Failed(_))) || accepts_proposals(cluster, LEADER)
        }),
        Property::always("the ensemble recovers from a transfer", |_, State { cluster, transfer, .. }: &State| {
            !transfer.has_begun || !cluster.pending().is_empty() || recovers(cluster.clone())
        }),
        Property::sometimes("the transfer completes", |scope: &Scope, State { cluster, transfer, .. }: &State| {
            transfer.is_handed_over
                && accepts_proposals(cluster, TARGET)
                && cluster.has_converged()
                && cluster.committed.len() == usize::from(scope.budget.proposals)
        }),
        Property::sometimes("the target does not catch up in time", |_, State { cluster, .. }: &State| {
            accepts_proposals(cluster, LEADER) && fails_at_timeout(cluster)
        }),
        Property::sometimes(NOT_DRAINED, |_, State { cluster, transfer, .. }: &State| {
            !accepts_proposals(cluster, LEADER) && !transfer.is_designated && fails_at_timeout(cluster)
        }),
        Property::sometimes("the target does not accept in time", |_, State { cluster, transfer, .. }: &State| {
            transfer.is_designated && fails_at_timeout(cluster)
        }),
        Property::sometimes(OVERTAKEN, |_, state: &State| {
            let State { cluster, transfer, .. } = state;
            transfer.is_designated
                && cluster.peer(TARGET).is_some_and(|peer| peer.leadership().is_some())
                && cluster.members[&TARGET].disk.log.len() < cluster.committed.len()
        }),
    ]
}

fn transfer(budget: Budget) -> Scope {
    established(Forged, 3, &[], budget).with(Twist::Transfer(Step::Transfer(LEADER, TARGET)))
}

fn request(budget: Budget) -> Scope {
    established(Forged, 3, &[], budget).with(Twist::Transfer(Step::RequestLeadership(TARGET)))
}

/// One proposal, and no fault but a timeout. The one leadership is that of the target, unless another server gets it.
const WRITING: Budget = Budget { leaderships: 1, proposals: 1, ..CALM };

#[test]
fn a_transfer_loses_no_proposal_whichever_step_times_out() {
    check(BreadthFirst, transfer(WRITING), &[TWO, LOST, TRUNC]);
    check(BreadthFirst, request(WRITING), &[TWO, LOST, TRUNC]);
}

#[test]
fn a_transfer_survives_a_crash_or_a_broken_link() {
    let never = &[TWO, LOST, TRUNC, NOT_DRAINED, OVERTAKEN];
    check(BreadthFirst, transfer(Budget { leaderships: 1, crashes: 1, ..CALM }), never);
    check(BreadthFirst, transfer(Budget { leaderships: 1, breaks: 1, ..CALM }), never);
}

#[test]
fn a_leader_must_wait_for_the_acknowledgement_of_its_target() {
    let scope = Scope { mutation: Some(Mutation::TransfersIgnoreTheTargetsLog), ..transfer(WRITING) };
    let checker = scope.checker().spawn_bfs().join();
    let broken = checker.discovery(SAFE).and_then(|path| path.last_state().broken.clone());
    assert_eq!(broken.as_deref(), Some("3 designates 1, which lacks a proposal"));
}

#[test]
#[ignore = "slow; part of `.ci/run`"]
fn in_depth_a_transfer_with_a_proposal_survives_a_crash_or_a_broken_link() {
    check(BreadthFirst, transfer(Budget { crashes: 1, ..WRITING }), &[LOST, TRUNC]);
    check(BreadthFirst, transfer(Budget { breaks: 1, ..WRITING }), &[LOST, TRUNC]);
}

#[test]
#[ignore = "slow; run it in release mode"]
fn larger_scope_a_transfer_with_two_proposals() {
    check(DepthFirst, transfer(Budget { proposals: 2, ..WRITING }), &[TWO, LOST, TRUNC]);
}

/// Another server may lead after the target has begun to.
#[test]
#[ignore = "slow; run it in release mode"]
fn larger_scope_a_transfer_with_a_crash_and_two_new_leaders() {
    let budget = Budget { leaderships: 2, crashes: 1, ..CALM };
    check(DepthFirst, transfer(budget), &[LOST, TRUNC, NOT_DRAINED, OVERTAKEN]);
}
