//! Checks whole peers in every order of events. Messages and disks may be arbitrarily slow, members may crash, links
//! may break, and a leader may propose a reconfiguration or [`transfer`] its leadership. The properties are those of
//! the harness.
//!
//! There are two kinds of scopes:
//!
//! - With [`Real`], the peers exchange votes, so election, synchronization and broadcast are checked together. The
//!   ensemble must also recover from every state in which nothing is in flight. Until then a member starts only while
//!   fewer than two are up, because an election of three alone has a hundred thousand states.
//! - With [`Forged`], any member may be told at any time that it was elected, or that any leader was. ZAB must be safe
//!   whatever an election returns. A member without a role equals one that is down, so it starts only when it gets a
//!   role.
//!
//! Time stands still, except in a transfer. The election's timeouts are zero, and [`Step::TimeOut`] stands for all
//! others. A link breaks when one of its ends closes it without a reason. Of members that are still interchangeable,
//! only the first one is tried.
//!
//! **Not here**: faults of the election port in detail ([`crate::election`]).

mod transfer;

use self::Elections::{Forged, Real};
use super::Search::{self, Bounded, BreadthFirst, DepthFirst};
use super::panic_message;
use crate::election::{BootstrapPolicy, ElectionTimeouts};
use crate::harness::{Cluster, End, RECONFIG, Run, Step, TICK, configuration};
use crate::{Action, Membership, PeerOptions, Phase, Transition};
use corral_engine::mutation::{self, Mutation};
use corral_proto::peer::{PacketKind, PeerState, Vote};
use corral_proto::{ServerId, TxnEntry};
use stateright::{Checker, Model, Property};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Elections {
    Real,
    Forged,
}

/// What else happens in a scope.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Twist {
    /// Server 1 has a second host, [`TWIN`]. Either may take the id from the other, and return later with its old disk.
    Duplicate,
    /// The servers that the change adds are observers before. A quorum must elect a leader without any one other
    /// server.
    Promotion,
    /// A quorum must elect a leader while any one other server is down, or votes and cannot be dialled.
    Outage,
    /// The change is no request, but an edit of the files. Each server reads it when it restarts.
    Edit,
    /// This step begins a leadership transfer.
    Transfer(Step),
}

const TWIN: ServerId = ServerId(9);

/// The limits of a check: how often each kind of event may happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Budget {
    /// A member begins to lead.
    leaderships: u8,
    proposals: u8,
    crashes: u8,
    breaks: u8,
}

#[derive(Clone, Copy, Debug)]
struct Scope {
    elections: Elections,
    /// Servers 1 to this one vote at first.
    voters: i64,
    /// True if the check starts with an established epoch, led by the last voter. Otherwise the disks are empty.
    is_established: bool,
    /// The voters of the one reconfiguration. Empty if there is none.
    change: &'static [i64],
    budget: Budget,
    twist: Option<Twist>,
    commits_early: bool,
    mutation: Option<Mutation>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    cluster: Cluster,
    left: Budget,
    may_reconfigure: bool,
    transfer: transfer::Progress,
    /// The members to which nothing has happened alone, in the order in which they may begin.
    interchangeable: Vec<ServerId>,
    /// The message of the assertion that has failed.
    broken: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Event {
    Step(Step),
    Reconfigure(ServerId),
    Edit(ServerId),
    /// The current step of this leader's transfer reaches its timeout.
    TransferTimeout(ServerId),
    /// A member starts with this many transactions in memory, and is told that `leader` was elected.
    Elect {
        member: ServerId,
        leader: ServerId,
        in_memory: usize,
    },
    /// A member that has no role gets a vote with a newer configuration.
    Notify {
        member: ServerId,
        from: ServerId,
    },
}

impl Scope {
    fn with(self, twist: Twist) -> Scope {
        Scope { twist: Some(twist), ..self }
    }

    fn has_request(&self) -> bool {
        !self.change.is_empty() && self.twist != Some(Twist::Edit)
    }

    fn start(&self) -> State {
        let zero = Duration::ZERO;
        let mut options = PeerOptions {
            election_timeouts: ElectionTimeouts { finish: zero, repeat_min: zero, repeat_max: zero },
            newcomer: BootstrapPolicy::IsNew,
            reconfig: (!self.change.is_empty()).then_some(RECONFIG),
            ..PeerOptions::new(ServerId(0), TICK)
        };
        if matches!(self.twist, Some(Twist::Transfer(_))) {
            // Otherwise a ping is due when a step times out, and its replies multiply the states by ten or more. Forged
            // elections carry no suspicions anyway.
            options.suspicion_timeout = zero;
        }

        let voters: Vec<i64> = (1..=self.voters).collect();
        let spares: Vec<i64> = self.change.iter().copied().filter(|id| *id > self.voters).collect();
        let mut cluster = match self.twist {
            Some(Twist::Promotion) => Cluster::new(&voters, &spares, &[], options),
            _ => Cluster::new(&voters, &[], &spares, options),
        };
        if self.twist == Some(Twist::Duplicate) {
            for id in &voters {
                cluster.identify(ServerId(*id));
            }
        }

        let all = Vec::from_iter(cluster.members.keys().copied());
        let leader = ServerId(self.voters);
        let run = &mut Run::default();
        for id in &all {
            cluster.member(*id).commits_early = self.commits_early;
        }

        if self.is_established {
            for member in std::iter::once(leader).chain(all.iter().copied().filter(|id| *id != leader)) {
                cluster.elect(member, leader, 0, run);
                while let Some(step) = cluster.pending().first() {
                    cluster.take(*step, run);
                }
            }
        }
        if self.twist == Some(Twist::Duplicate) {
            cluster.duplicate(ServerId(1), TWIN);
        }

        let is_symmetric = self.elections == Forged && self.change.is_empty() && self.twist.is_none();
        let interchangeable =
            all.into_iter().filter(|id| is_symmetric && !(self.is_established && *id == leader)).collect();
        State {
            cluster,
            left: self.budget,
            may_reconfigure: self.has_request(),
            transfer: transfer::Progress::default(),
            interchangeable,
            broken: None,
        }
    }

    /// Returns false if this exceeds the budget.
    fn take(&self, state: &mut State, event: Event) -> bool {
        let State { cluster, left, .. } = state;
        let run = &mut Run::default();

        match event {
            Event::Step(step) => {
                match step {
                    Step::Propose(_) => left.proposals -= 1,
                    Step::Crash(..) => left.crashes -= 1,
                    Step::Close(link, _) if cluster.links[&link].carries() => left.breaks -= 1,
                    _ => {}
                }
                cluster.take(step, run);
            }
            Event::Reconfigure(leader)
                if cluster.reconfigure(leader, &configuration(self.change, &[]), run).is_err() =>
            {
                return false;
            }
            Event::Reconfigure(_) => {}
            Event::Edit(member) => {
                cluster.member(member).disk.membership =
                    Membership::new(configuration(self.change, &[]).into(), None).edited()
            }
            Event::TransferTimeout(leader) => transfer::time_out(cluster, leader, run),
            Event::Elect { member, leader, in_memory } => cluster.elect(member, leader, in_memory, run),
            Event::Notify { member, from } => {
                cluster.take(Step::Start(member, 0), run);
                cluster.notify(&cluster.forge(from, member, Vote::NONE), run);
            }
        }

        while let Some(step) = self.unobservable(cluster) {
            cluster.take(step, run);
        }

        // The election port keeps only the newest vote for each member.
        if self.elections == Forged {
            cluster.votes.clear();
        }
        cluster.votes.reverse();
        cluster.votes.sort_by_key(|ballot| (ballot.from, ballot.to));
        cluster.votes.dedup_by_key(|ballot| (ballot.from, ballot.to));
        cluster.check();
        cluster.now = cluster.now.min(transfer::CLOCK_MAX);
        state.transfer.record(event, run);

        let leads = |action: &Action| matches!(action, Action::Transition(Transition::Elected(_, PeerState::Leading)));
        let leaderships = run.actions.iter().filter(|(_, action)| leads(action)).count() as u8;
        let is_within =
            leaderships <= left.leaderships && cluster.peers().all(|(_, peer)| peer.election().round() <= ROUNDS_MAX);
        left.leaderships = left.leaderships.saturating_sub(leaderships);
        is_within
    }

    /// A step that can be taken at once, because no member can tell when it happens.
    fn unobservable(&self, cluster: &Cluster) -> Option<Step> {
        for (id, peer) in cluster.peers() {
            // Leaving a role and crashing before the log is flushed equals crashing at once.
            if self.elections == Forged && peer.phase() == Phase::Election {
                return Some(Step::Crash(id, cluster.members[&id].disk.log.len()));
            }
        }

        cluster.pending().into_iter().find(|step| match *step {
            Step::Streamed(_) => true,
            Step::Connect(_, succeeds) => succeeds && self.elections == Forged,
            Step::Deliver(link, end) => {
                let socket = &cluster.links[&link].ends[end as usize];
                let peer = cluster.peer(socket.owner).expect("its end is open");
                let message = &socket.inbox[0];
                match message.kind {
                    // The leader ignores the second acknowledgement of an epoch.
                    PacketKind::Ack if end == End::Master => {
                        message.zxid.counter() == 0
                            && peer.leadership().is_some_and(|leadership| leadership.is_synchronized(link))
                    }
                    // If a learner does not act on a packet, that changes only state which ends with the link.
                    PacketKind::Ack
                    | PacketKind::Diff
                    | PacketKind::Proposal
                    | PacketKind::Commit
                    | PacketKind::NewLeader => {
                        let mut actions = vec![];
                        peer.clone().on_message(cluster.now, link, message.clone(), &mut actions);
                        actions.is_empty()
                    }
                    _ => false,
                }
            }
            _ => false,
        })
    }

    /// Appends the events that are possible at a member that is down.
    fn events_while_down(&self, state: &State, id: ServerId, events: &mut Vec<Event>) {
        let State { cluster, left, .. } = state;
        if self.elections == Real {
            if cluster.peers().count() < 2 {
                events.push(Event::Step(Step::Start(id, usize::MAX)));
            }
            return;
        }

        let disk = &cluster.members[&id].disk;
        let is_unedited = **disk.membership.latest().ensemble() == **cluster.configurations[0].ensemble();
        if self.twist == Some(Twist::Edit) && self.change.contains(&id.0) && is_unedited {
            events.push(Event::Edit(id));
        }

        let may_lead = |leader: ServerId| disk.membership.ensemble().may_lead(leader);
        let elect = |leader, in_memory| Event::Elect { member: id, leader, in_memory };
        if may_lead(id) && left.leaderships > 0 {
            events.extend((0..=disk.log.len()).map(|in_memory| elect(id, in_memory)));
        }
        for (leader, peer) in cluster.peers() {
            if peer.leadership().is_some() && may_lead(leader) && leader != cluster.members[&id].options.me {
                events.push(elect(leader, 0));
            }
        }

        for (from, other) in &cluster.members {
            if other.disk.membership.version() > disk.membership.version() {
                events.push(Event::Notify { member: id, from: *from });
            }
        }
    }

    fn events_of(&self, state: &State, id: ServerId, events: &mut Vec<Event>) {
        let State { cluster, left, .. } = state;
        let Some(peer) = cluster.peer(id) else {
            self.events_while_down(state, id, events);
            return;
        };

        let is_stuck = match peer.leadership() {
            Some(leadership) => !leadership.is_established() || !leadership.has_quorum(),
            None => cluster.pending().contains(&Step::Connect(id, false)),
        };
        if peer.accepts_proposals() && left.proposals > 0 {
            events.push(Event::Step(Step::Propose(id)));
        }
        if peer.accepts_proposals() && state.may_reconfigure {
            events.push(Event::Reconfigure(id));
        }
        if peer.phase() == Phase::Election {
            events.push(Event::Step(Step::Tick(id)));
        }
        if is_stuck {
            events.push(Event::Step(Step::TimeOut(id)));
        }

        if left.crashes > 0 {
            let disk = &cluster.members[&id].disk;
            events.extend((disk.durable..=disk.log.len()).map(|kept| Event::Step(Step::Crash(id, kept))));
        }
    }
}

/// Members that give up again and again would make the number of states infinite.
const ROUNDS_MAX: i64 = 2;

/// The member that is no longer interchangeable with others after `event`. For a step on a link this is the learner.
fn concerned(cluster: &Cluster, event: Event) -> ServerId {
    match event {
        Event::Step(Step::Deliver(link, _) | Step::Close(link, _)) => {
            cluster.links[&link].ends[End::Learner as usize].owner
        }
        Event::Step(step) => cluster.parties(step).0,
        Event::Reconfigure(member)
        | Event::Edit(member)
        | Event::TransferTimeout(member)
        | Event::Elect { member, .. }
        | Event::Notify { member, .. } => member,
    }
}

/// Returns true if the members soon serve together, once all are up and timeouts are longer than the delivery of
/// messages.
fn recovers(cluster: Cluster) -> bool {
    reaches(cluster, |_| true, Cluster::has_converged)
}

/// Returns true if there is soon a new leader although server `lost` is down, or else cannot be dialled. Also true if a
/// quorum needs it.
fn elects_without(mut cluster: Cluster, lost: ServerId, is_down: bool) -> bool {
    if !cluster.members.values().all(|member| member.disk.membership.is_quorum(|voter| voter != lost)) {
        return true;
    }

    let leaders = cluster.peers().filter(|(_, peer)| peer.leadership().is_some()).map(|(id, _)| id);
    for id in Vec::from_iter(leaders.chain([lost])) {
        cluster.take(Step::Crash(id, cluster.members[&id].disk.durable), &mut Run::default());
    }
    cluster.firewalled = Some(lost);

    let allowed = |step| !(is_down && matches!(step, Step::Start(id, _) if id == lost));
    reaches(cluster, allowed, |cluster| cluster.peers().any(|(_, peer)| peer.accepts_proposals()))
}

/// Returns true if `goal` is reached within five `initLimit`s, in which the members that `allowed` lets start run
/// without a fault.
fn reaches(mut cluster: Cluster, allowed: impl Fn(Step) -> bool, goal: impl Fn(&Cluster) -> bool) -> bool {
    let run = &mut Run::default();
    for _ in 0..100 {
        if goal(&cluster) {
            return true;
        }

        cluster.now += TICK / 2;
        for id in Vec::from_iter(cluster.members.keys().copied()) {
            let step = if cluster.peer(id).is_some() { Step::Tick(id) } else { Step::Start(id, usize::MAX) };
            if allowed(step) {
                cluster.take(step, run);
            }
            cluster.stabilize(
                Duration::ZERO,
                |_, step| !matches!(step, Step::Tick(_)),
                |cluster, step| cluster.take(step, run),
            );
        }
    }
    false
}

const SAFE: &str = "the assertions of the harness and the peers pass";
const COMMITTED: &str = "all proposals are committed";
const ESTABLISHED: &str = "the last leadership is established";
/// With one proposal, no other can take its place.
const LOST: &str = "an uncommitted transaction is lost";
const TRUNC: &str = "a learner truncates its log";
const SNAP: &str = "a learner gets a snapshot";
/// Not reachable if a quorum needs both servers, or if a scope has too few faults.
const TWO: &str = "two leaders at once";
const COMPLETED: &str = "a later leader activates a change that nobody has applied";
const DROPPED: &str = "a later leader drops the change";

impl Model for Scope {
    type State = State;
    type Action = Event;

    fn init_states(&self) -> Vec<State> {
        vec![self.start()]
    }

    fn actions(&self, state: &State, events: &mut Vec<Event>) {
        let cluster = &state.cluster;
        if state.broken.is_some() {
            return;
        }

        events.extend(
            cluster.pending().into_iter().filter(|step| !matches!(step, Step::Connect(_, false))).map(Event::Step),
        );
        for (link, _) in cluster.links.iter().filter(|(_, link)| link.carries() && state.left.breaks > 0) {
            events.extend([End::Master, End::Learner].map(|end| Event::Step(Step::Close(*link, end))));
        }
        for id in cluster.members.keys() {
            self.events_of(state, *id, events);
        }
        if let Some(Twist::Transfer(first)) = self.twist {
            transfer::adjust_events(state, first, events);
        }

        events.retain(|event| !state.interchangeable.iter().skip(1).any(|id| *id == concerned(cluster, *event)));
    }

    fn next_state(&self, before: &State, event: Event) -> Option<State> {
        mutation::set(self.mutation);
        let mut state = before.clone();
        state.interchangeable.retain(|id| *id != concerned(&before.cluster, event));
        state.may_reconfigure &= !matches!(event, Event::Reconfigure(_));

        match catch_unwind(AssertUnwindSafe(|| self.take(&mut state, event))) {
            Ok(is_within_budget) => is_within_budget.then_some(state),
            Err(panic) => Some(State { broken: Some(panic_message(panic.as_ref())), ..before.clone() }),
        }
    }

    fn properties(&self) -> Vec<Property<Scope>> {
        fn sends(state: &State, kind: PacketKind) -> bool {
            let mut sockets = state.cluster.links.values().flat_map(|link| &link.ends);
            sockets.any(|socket| socket.inbox.iter().any(|message| message.kind == kind))
        }

        let mut properties = vec![
            Property::always(SAFE, |_, state: &State| state.broken.is_none()),
            Property::always("the ensemble recovers", |scope: &Scope, State { cluster, .. }: &State| {
                scope.elections == Forged || !cluster.pending().is_empty() || recovers(cluster.clone())
            }),
            // The following states must be reached. This shows that the properties above were not checked on trivial
            // states only.
            Property::sometimes(COMMITTED, |scope: &Scope, state: &State| {
                state.cluster.committed.len() == usize::from(scope.budget.proposals) + usize::from(scope.has_request())
            }),
            Property::sometimes(ESTABLISHED, |scope: &Scope, state: &State| {
                state.cluster.established.last()
                    == Some(&(scope.budget.leaderships + u8::from(scope.is_established)).into())
            }),
            Property::sometimes(LOST, |_, state: &State| {
                state
                    .cluster
                    .committed
                    .first()
                    .is_some_and(|(_, record)| TxnEntry::decode(record).unwrap().header.cxid.0 > 1)
            }),
            Property::sometimes(TRUNC, |_, state| sends(state, PacketKind::Trunc)),
            Property::sometimes(SNAP, |_, state| sends(state, PacketKind::Snap)),
            Property::sometimes(TWO, |_, state: &State| {
                state.cluster.peers().filter(|(_, peer)| peer.accepts_proposals()).count() > 1
            }),
        ];

        match self.twist {
            Some(Twist::Promotion | Twist::Outage) => properties.push(Property::always(
                "a healthy quorum elects a leader",
                |_, State { cluster, .. }: &State| {
                    !cluster.pending().is_empty()
                        || cluster.members.keys().all(|id| {
                            elects_without(cluster.clone(), *id, true) && elects_without(cluster.clone(), *id, false)
                        })
                },
            )),
            Some(Twist::Duplicate) => properties
                .push(Property::sometimes("the second host serves", |_, state: &State| {
                    state.cluster.peer(TWIN).is_some_and(|peer| peer.serves())
                })),
            Some(Twist::Edit) => properties.push(Property::sometimes("the edit is active", |_, state: &State| {
                state.cluster.configurations.len() > 2
            })),
            Some(Twist::Transfer(_)) => properties.extend(transfer::properties()),
            None => {}
        }

        if self.commits_early {
            properties.push(Property::sometimes("a follower commits first", |_, State { cluster, .. }: &State| {
                let newest = cluster.committed.last().map(|(zxid, _)| *zxid);
                cluster.peers().any(|(_, peer)| peer.accepts_proposals() && Some(peer.committed()) < newest)
            }));
        }

        if self.has_request() {
            properties.push(Property::sometimes(COMPLETED, |_, State { cluster, .. }: &State| {
                let version = cluster.configuration().version();
                version.counter() > 0
                    && cluster.established.len() > 1
                    && cluster.committed.iter().all(|(zxid, _)| *zxid != version)
            }));
            properties.push(Property::sometimes(DROPPED, |_, state: &State| {
                let is_unchanged = state.cluster.configuration().version().counter() == 0;
                !state.may_reconfigure && is_unchanged && state.cluster.has_converged()
            }));
        }
        properties
    }
}

const CALM: Budget = Budget { leaderships: 0, proposals: 0, crashes: 0, breaks: 0 };

const fn empty(elections: Elections, voters: i64, budget: Budget) -> Scope {
    Scope {
        elections,
        voters,
        is_established: false,
        change: &[],
        budget,
        twist: None,
        commits_early: false,
        mutation: None,
    }
}

const fn established(elections: Elections, voters: i64, change: &'static [i64], budget: Budget) -> Scope {
    Scope { elections, voters, is_established: true, change, budget, twist: None, commits_early: false, mutation: None }
}

/// The bound of the scopes that are too large to complete: only their first five million transitions are checked.
const FIVE_MILLION: Search = Bounded { transitions: 5_000_000, may_miss: &[LOST, TRUNC, TWO] };

fn check(search: Search, scope: Scope, never: &[&str]) {
    super::check(search, &format!("{scope:?}"), scope, never, |state| format!("{:?}", state.broken));
}

#[test]
#[ignore = "slow; part of `.ci/run`"]
fn in_depth_two_servers_never_lose_committed_transactions() {
    let budget = Budget { leaderships: 2, proposals: 2, crashes: 1, breaks: 1 };
    check(BreadthFirst, empty(Forged, 2, budget), &[TWO]);
}

#[test]
#[ignore = "slow; part of `.ci/run`"]
fn in_depth_three_servers_never_lose_committed_transactions() {
    let budget = Budget { leaderships: 2, proposals: 1, ..CALM };
    check(BreadthFirst, empty(Forged, 3, budget), &[TWO, LOST, TRUNC]);

    let budget = Budget { leaderships: 1, proposals: 2, crashes: 1, ..CALM };
    check(BreadthFirst, established(Forged, 3, &[], budget), &[TWO]);

    let budget = Budget { leaderships: 1, proposals: 1, breaks: 2, ..CALM };
    check(BreadthFirst, established(Forged, 3, &[], budget), &[LOST, TRUNC]);
}

#[test]
fn election_synchronization_and_broadcast_work_together() {
    let budget = Budget { leaderships: 2, proposals: 1, crashes: 1, ..CALM };
    check(BreadthFirst, empty(Real, 2, budget), &[TWO, LOST, TRUNC]);

    let budget = Budget { leaderships: 1, proposals: 1, crashes: 1, ..CALM };
    check(BreadthFirst, established(Real, 3, &[], budget), &[TWO, LOST, TRUNC]);
}

#[test]
#[ignore = "slow; part of `.ci/run`"]
fn in_depth_a_reconfiguration_survives_a_crash() {
    // The ensemble grows from one voter.
    let budget = Budget { leaderships: 1, proposals: 1, crashes: 1, ..CALM };
    check(BreadthFirst, established(Real, 1, &[1, 2], budget), &[TWO, DROPPED]);
    // The leader leaves.
    let budget = Budget { leaderships: 1, proposals: 1, crashes: 1, ..CALM };
    check(BreadthFirst, established(Real, 2, &[1], budget), &[TWO, COMPLETED]);

    let budget = Budget { leaderships: 1, crashes: 1, ..CALM };
    check(BreadthFirst, established(Forged, 3, &[1, 2], budget), &[TWO, LOST, TRUNC]);
}

fn early_commit(change: &'static [i64], budget: Budget) -> Scope {
    Scope { commits_early: true, ..established(Forged, 3, change, budget) }
}

#[test]
fn early_commits_survive_a_crash_a_reconnection_and_a_reconfiguration() {
    let budget = Budget { leaderships: 1, proposals: 1, crashes: 1, ..CALM };
    check(BreadthFirst, early_commit(&[], budget), &[TWO, LOST, TRUNC]);

    let budget = Budget { proposals: 1, breaks: 1, ..CALM };
    check(BreadthFirst, early_commit(&[], budget), &[TWO, LOST, TRUNC]);

    let budget = Budget { proposals: 1, ..CALM };
    check(BreadthFirst, early_commit(&[2, 3], budget), &[TWO, LOST, TRUNC, SNAP, COMPLETED, DROPPED]);
}

#[test]
fn each_condition_of_an_early_commit_is_needed() {
    let cases = [
        (
            Mutation::EarlyCommitsIgnoreTheLeadersDisk,
            early_commit(&[], Budget { proposals: 2, ..CALM }),
            "not durable on a quorum",
        ),
        (
            Mutation::EarlyCommitsIgnoreTheFollowersDisk,
            early_commit(&[], Budget { proposals: 1, ..CALM }),
            "before it is durable",
        ),
        (Mutation::EarlyCommitsIgnoreChanges, early_commit(&[2, 3], CALM), "committed, but not activated"),
        (
            Mutation::EarlyCommitsAreTruncated,
            early_commit(&[], Budget { proposals: 1, breaks: 1, ..CALM }),
            "not durable on a quorum",
        ),
    ];
    for (mutation, scope, expected) in cases {
        let checker = Scope { mutation: Some(mutation), ..scope }.checker().spawn_bfs().join();
        let broken = checker.discovery(SAFE).and_then(|path| path.last_state().broken.clone());
        assert!(broken.as_ref().is_some_and(|why| why.contains(expected)), "{mutation:?}: {broken:?}");
    }
}

#[test]
fn two_hosts_with_one_id_never_make_two_quorums() {
    let budget = Budget { breaks: 1, ..CALM };
    check(BreadthFirst, established(Forged, 3, &[], budget).with(Twist::Duplicate), &[TWO, LOST, TRUNC]);
}

#[test]
fn a_quorum_elects_a_leader_without_an_unreachable_server() {
    let budget = Budget { proposals: 1, crashes: 1, ..CALM };
    check(BreadthFirst, established(Forged, 3, &[], budget).with(Twist::Outage), &[TWO, LOST, TRUNC]);
}

#[test]
fn a_quorum_with_a_promoted_observer_elects_a_leader() {
    let budget = Budget { crashes: 1, ..CALM };
    check(
        BreadthFirst,
        established(Forged, 3, &[1, 2, 3, 4], budget).with(Twist::Promotion),
        &[TWO, LOST, TRUNC, COMPLETED, DROPPED],
    );
}

#[test]
fn edited_files_never_make_two_quorums() {
    let budget = Budget { leaderships: 1, crashes: 1, ..CALM };
    check(BreadthFirst, established(Forged, 2, &[1, 2, 3], budget).with(Twist::Edit), &[TWO, LOST, TRUNC]);
}

#[test]
#[ignore = "slow; run it in release mode"]
fn larger_scope_early_commit() {
    let budget = Budget { proposals: 2, breaks: 1, ..CALM };
    check(DepthFirst, early_commit(&[], budget), &[TWO, LOST]);

    let budget = Budget { leaderships: 1, proposals: 2, crashes: 1, ..CALM };
    check(DepthFirst, early_commit(&[], budget), &[TWO]);

    let budget = Budget { leaderships: 1, proposals: 1, breaks: 2, ..CALM };
    check(DepthFirst, early_commit(&[], budget), &[LOST, TRUNC]);

    let budget = Budget { leaderships: 1, proposals: 1, crashes: 1, breaks: 1 };
    check(DepthFirst, early_commit(&[], budget), &[LOST, TRUNC]);

    let budget = Budget { proposals: 1, breaks: 1, ..CALM };
    check(DepthFirst, early_commit(&[2, 3], budget), &[TWO, LOST, COMPLETED, DROPPED]);

    let budget = Budget { proposals: 1, breaks: 1, ..CALM };
    check(DepthFirst, early_commit(&[], budget).with(Twist::Duplicate), &[TWO, LOST, TRUNC]);
}

/// One broken link frees one member. It could establish a second epoch only together with a host that must not count.
#[test]
#[ignore = "slow; run it in release mode"]
fn larger_scope_two_hosts_with_one_id_and_a_second_leader() {
    let budget = Budget { leaderships: 1, proposals: 1, breaks: 1, ..CALM };
    check(DepthFirst, established(Forged, 3, &[], budget).with(Twist::Duplicate), &[ESTABLISHED, TWO, LOST, TRUNC]);
}

#[test]
#[ignore = "slow; run it in release mode"]
fn larger_scope_edited_files_of_three_voters_up_to_5m_transitions() {
    let budget = Budget { leaderships: 1, crashes: 2, ..CALM };
    check(FIVE_MILLION, established(Forged, 3, &[1, 2, 4], budget).with(Twist::Edit), &[]);
}

#[test]
#[ignore = "slow; run it in release mode"]
fn larger_scope_replacing_one_of_two_voters() {
    let budget = Budget { leaderships: 2, crashes: 1, ..CALM };
    check(DepthFirst, established(Forged, 2, &[2, 3], budget), &[TWO, LOST, TRUNC]);
}

#[test]
#[ignore = "slow; run it in release mode"]
fn larger_scope_replacing_both_voters() {
    let budget = Budget { leaderships: 2, crashes: 1, ..CALM };
    check(DepthFirst, established(Forged, 2, &[3], budget), &[TWO, LOST, TRUNC]);
}

#[test]
#[ignore = "slow; run it in release mode"]
fn larger_scope_established_with_a_crash_and_a_broken_link() {
    let budget = Budget { leaderships: 1, proposals: 1, crashes: 1, breaks: 1 };
    check(DepthFirst, established(Forged, 3, &[], budget), &[LOST, TRUNC]);
}

#[test]
#[ignore = "slow; run it in release mode"]
fn larger_scope_established_with_two_new_leaders() {
    let budget = Budget { leaderships: 2, proposals: 1, crashes: 1, ..CALM };
    check(DepthFirst, established(Forged, 3, &[], budget), &[LOST, TRUNC, TWO]);
}

#[test]
#[ignore = "slow; run it in release mode"]
fn larger_scope_two_servers_with_three_leaders() {
    let budget = Budget { leaderships: 3, proposals: 2, crashes: 1, breaks: 1 };
    check(DepthFirst, empty(Forged, 2, budget), &[TWO]);
}

#[test]
#[ignore = "slow; run it in release mode"]
fn larger_scope_empty_with_a_crash() {
    let budget = Budget { leaderships: 2, proposals: 1, crashes: 1, ..CALM };
    check(DepthFirst, empty(Forged, 3, budget), &[LOST, TRUNC]);
}

#[test]
#[ignore = "slow; run it in release mode"]
fn larger_scope_empty_with_a_broken_link() {
    let budget = Budget { leaderships: 2, proposals: 1, breaks: 1, ..CALM };
    check(DepthFirst, empty(Forged, 3, budget), &[LOST, TRUNC]);
}

#[test]
#[ignore = "slow; run it in release mode"]
fn larger_scope_empty_with_two_proposals_up_to_5m_transitions() {
    let budget = Budget { leaderships: 2, proposals: 2, crashes: 1, ..CALM };
    check(FIVE_MILLION, empty(Forged, 3, budget), &[]);
}

#[test]
#[ignore = "slow; run it in release mode"]
fn larger_scope_two_new_leaders_and_two_proposals_up_to_5m_transitions() {
    let budget = Budget { leaderships: 2, proposals: 2, crashes: 1, ..CALM };
    check(FIVE_MILLION, established(Forged, 3, &[], budget), &[TWO]);
}

#[test]
#[ignore = "slow; run it in release mode"]
fn larger_scope_both_faults_and_two_proposals_up_to_5m_transitions() {
    let budget = Budget { leaderships: 1, proposals: 2, crashes: 1, breaks: 1 };
    check(FIVE_MILLION, established(Forged, 3, &[], budget), &[]);
}
