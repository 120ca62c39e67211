//! Runs whole ensembles from a seed, with lost votes, broken links, partitions, crashes between any two actions,
//! reconfigurations and leadership transfers. The harness checks safety after every step. When the faults have ended,
//! all members of the last configuration must serve again and commit another write.
//!
//! `CORRAL_ZAB_SEEDS` sets the number of seeds, and `CORRAL_ZAB_SEED` the first one. A single seed prints every action.
//!
//! **Not here**: the real log and its files, sessions and requests. The simulator has those.

#![expect(clippy::disallowed_methods, reason = "the environment sets the number of seeds")]

use crate::dialect::Dialect;
use crate::election::{BootstrapPolicy, ElectionTimeouts};
use crate::harness::{Cluster, End, Member, RECONFIG, Run, Step, TICK, configuration, designated, take, text};
use crate::{Action, PeerOptions, PeerPort, Transition};
use corral_proto::peer::PacketKind;
use corral_proto::{ServerId, Zxid};
use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom, IteratorRandom};
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

struct Simulation {
    cluster: Cluster,
    random: SmallRng,
    is_traced: bool,
    /// About one in this many steps is a fault. `None` once the faults have ended.
    fault_interval: Option<u32>,
    /// One side of a partition. Only members on the same side hear each other.
    cut_off: BTreeSet<ServerId>,
    /// The members that take hardly any steps for a while.
    slow: BTreeSet<ServerId>,
    reached: BTreeSet<&'static str>,
}

impl Simulation {
    fn new(seed: u64, is_traced: bool) -> Simulation {
        let mut random = SmallRng::seed_from_u64(seed);
        let options = PeerOptions {
            election_timeouts: ElectionTimeouts { finish: TICK / 10, repeat_min: TICK / 2, repeat_max: TICK * 4 },
            newcomer: if random.random() { BootstrapPolicy::IsNew } else { BootstrapPolicy::Unknown },
            epoch_max: if random.random_ratio(1, 10) { 5 } else { u32::MAX },
            reconfig: random.random_ratio(3, 4).then_some(RECONFIG),
            has_observer_masters: random.random_ratio(1, 3),
            ..PeerOptions::new(ServerId(0), TICK)
        };

        let ids: Vec<i64> = (1..=6).collect();
        let (voters, rest) = ids.split_at(random.random_range(1..=5));
        let (observers, rest) = rest.split_at(random.random_range(0..=1));
        let spares = &rest[..options.reconfig.map_or(0, |_| random.random_range(0..=rest.len()))];
        let mut cluster = Cluster::new(voters, observers, spares, options);

        // In some ensembles, a part of the servers runs ZooKeeper.
        let share = [0.0, 0.5, 1.0, 1.0][seed as usize % 4];
        for id in Vec::from_iter(cluster.members.keys().copied()) {
            if random.random_bool(share) {
                cluster.identify(id);
            } else {
                cluster.member(id).options.dialect = Dialect::ZooKeeper;
            }
        }

        let fault_interval = [20, 60, 200].choose(&mut random).copied();
        Simulation {
            cluster,
            random,
            is_traced,
            fault_interval,
            cut_off: BTreeSet::new(),
            slow: BTreeSet::new(),
            reached: BTreeSet::new(),
        }
    }

    fn is_fault(&mut self, rarity: u32) -> bool {
        self.fault_interval.is_some_and(|interval| self.random.random_ratio(1, interval * rarity))
    }

    /// Does something to the cluster under random circumstances, and checks the result.
    fn run(&mut self, act: impl FnOnce(&mut Cluster, &mut Run)) {
        let is_doomed = self.is_fault(2);
        let random = &mut self.random;
        let committed = &self.cluster.committed;
        let mut run = Run {
            crashes_after: is_doomed.then(|| random.random_range(1..4)),
            log_reach: committed.choose(random).map(|(zxid, _)| if random.random() { *zxid } else { Zxid::ZERO }),
            purged: random.random_range(0..=committed.len()),
            unreadable: random.random_ratio(1, 5).then(|| random.random_range(0..=committed.len())),
            actions: vec![],
        };

        let outcome = catch_unwind(AssertUnwindSafe(|| act(&mut self.cluster, &mut run)));
        for (id, action) in &run.actions {
            if self.is_traced
                && let Some(line) = text::action(*id, action)
            {
                println!("{:?} {line}", self.cluster.now);
            }
            self.reached.extend(landmark(*id, action));
        }
        if let Err(panic) = outcome {
            std::panic::resume_unwind(panic);
        }

        if is_doomed && run.crashes_after.is_none() {
            self.reached.insert("a crash between two actions");
        }
        self.cluster.check();
    }

    fn take(&mut self, step: Step) {
        if self.is_traced && matches!(step, Step::Start(..) | Step::Crash(..) | Step::Close(..) | Step::Flush(..)) {
            println!("{step:?}");
        }
        self.run(|cluster, run| cluster.take(step, run));
    }

    fn step(&mut self) {
        let id = *self.cluster.members.keys().choose(&mut self.random).expect("there are members");
        if self.is_fault(1) {
            return self.fault(id);
        }

        match (self.random.random_range(0..100), self.cluster.peer(id)) {
            (0..10, None) => {
                let in_memory = self.random.random_range(0..8);
                self.take(Step::Start(id, in_memory));
            }
            (0..4, Some(peer)) if peer.accepts_proposals() && self.fault_interval.is_some() => self.reconfigure(id),
            (4..14, Some(peer)) if peer.accepts_proposals() && self.fault_interval.is_some() => {
                self.take(Step::Propose(id))
            }
            (14, _) => self.pass_time(TICK / 10),
            (15, Some(peer)) if peer.serves() && self.fault_interval.is_some() => self.transfer(id),
            _ => self.advance(),
        }
    }

    /// Takes one of the pending steps. If there is none, time passes.
    fn advance(&mut self) {
        let mut steps = self.cluster.pending();
        while !steps.is_empty() {
            let step = steps.swap_remove(self.random.random_range(0..steps.len()));
            let (id, other) = self.cluster.parties(step);
            let is_cut = self.cut_off.contains(&id) != self.cut_off.contains(&other);
            match step {
                Step::Vote(at) if is_cut || self.is_fault(1) => {
                    self.cluster.votes.remove(at);
                    return;
                }
                Step::Connect(..) if is_cut => return self.take(Step::Connect(id, false)),
                _ if is_cut || self.slow.contains(&id) && self.random.random_ratio(19, 20) => {}
                _ if self.cluster.loses_packets(step) && (self.fault_interval.is_none() || self.random.random()) => {}
                _ => return self.take(step),
            }
        }
        self.pass_time(TICK / 4);
    }

    fn pass_time(&mut self, most: Duration) {
        self.cluster.now += self.random.random_range(Duration::ZERO..most);
        let is_due = |at: Duration| at <= self.cluster.now;
        let due = self.cluster.peers().filter(|(_, peer)| peer.deadline().is_some_and(is_due));
        let due: Vec<ServerId> = due.map(|(id, _)| id).collect();
        for id in due {
            self.take(Step::Tick(id));
        }
    }

    fn some_members(&mut self) -> BTreeSet<ServerId> {
        let mut chosen = BTreeSet::new();
        if self.random.random() {
            for id in self.cluster.members.keys() {
                if self.random.random_ratio(2, 5) {
                    chosen.insert(*id);
                }
            }
        }
        chosen
    }

    fn fault(&mut self, id: ServerId) {
        match self.random.random_range(0..20) {
            0..4 => self.crash(id),
            // The power fails for several members at once.
            4 => {
                for id in self.some_members() {
                    self.crash(id);
                }
            }
            5..10 => {
                let end = if self.random.random() { End::Master } else { End::Learner };
                let links = self.cluster.links.iter().filter(|(_, link)| link.carries()).map(|(link, _)| *link);
                if let Some(link) = links.choose(&mut self.random) {
                    self.take(Step::Close(link, end));
                }
            }
            10..14 => self.cut_off = self.some_members(),
            14..18 => self.slow = self.some_members(),
            _ if self.cluster.peer(id).is_some() => self.take(Step::TimeOut(id)),
            _ => {}
        }
    }

    fn crash(&mut self, id: ServerId) {
        // Any prefix of what was not flushed may have reached the disk.
        let disk = &self.cluster.members[&id].disk;
        let kept = self.random.random_range(disk.durable..=disk.log.len());
        self.take(Step::Crash(id, kept));

        let now = self.cluster.now;
        let others = self.some_members();
        for other in others {
            if let Some(peer) = &mut self.cluster.member(other).peer {
                peer.has_gone(now, id);
            }
        }
    }

    /// Asks a leader to transfer its leadership to any server, or makes a learner ask for it.
    fn transfer(&mut self, id: ServerId) {
        let target = self.cluster.members.keys().copied().choose(&mut self.random).expect("there are members");
        let leads = self.cluster.peer(id).is_some_and(|peer| peer.leadership().is_some());
        self.take(if leads { Step::Transfer(id, target) } else { Step::RequestLeadership(id) });
    }

    /// Requests another role for one server, or for all.
    fn reconfigure(&mut self, leader: ServerId) {
        let before = self.cluster.members[&leader].disk.membership.committed().ensemble().clone();
        let chosen = self.cluster.members.keys().copied().choose(&mut self.random).expect("there are members");
        let changes_only_one: bool = self.random.random();

        let mut voters = vec![];
        let mut observers = vec![];
        for id in self.cluster.members.keys() {
            let stays = changes_only_one && *id != chosen;
            let role = if stays {
                [5, 3, 0][usize::from(before.is_member(*id)) + usize::from(before.is_voter(*id))]
            } else {
                self.random.random_range(0..6)
            };
            match role {
                0..3 => voters.push(id.0),
                3 => observers.push(id.0),
                _ => {}
            }
        }
        if voters.is_empty() {
            return;
        }

        let next = configuration(&voters, &observers);
        let activated = self.cluster.configurations.len();
        self.run(|cluster, run| _ = cluster.reconfigure(leader, &next, run));
        assert_eq!(self.cluster.configurations.len(), activated, "a change is activated only when it is durable");
    }

    fn play(&mut self) {
        for _ in 0..2000 {
            self.step();
        }

        self.fault_interval = None;
        self.cut_off.clear();
        self.slow.clear();

        let before = self.cluster.committed.len();
        let deadline = self.cluster.now + TICK * 300;
        for steps in 0.. {
            if self.cluster.has_converged() {
                if self.cluster.committed.len() > before {
                    break;
                }
                let leader = self.cluster.peers().find(|(_, peer)| peer.accepts_proposals());
                if let Some((id, _)) = leader {
                    self.take(Step::Propose(id));
                }
            }

            assert!(self.cluster.now < deadline, "the ensemble does not recover");
            assert!(steps < 100_000, "the ensemble does not recover");
            self.step();
        }

        for pair in self.cluster.configurations.windows(2) {
            let old = pair[0].ensemble();
            let new = pair[1].ensemble();
            let kinds = [
                ("growing from one voter", old.voters().len() == 1 && new.voters().len() > 2),
                ("disjoint voters", old.voters().len() > 1 && old.voters().all(|id| !new.is_voter(id))),
                ("an observer that becomes a voter", new.voters().any(|id| old.is_member(id) && !old.is_voter(id))),
            ];
            self.reached.extend(kinds.into_iter().filter(|(_, is_reached)| *is_reached).map(|(kind, _)| kind));
        }
    }
}

/// The number of different things that [`landmark`] and [`Simulation`] report. The seeds together must reach all of
/// them.
const LANDMARKS: usize = 14;

fn landmark(id: ServerId, action: &Action) -> Option<&'static str> {
    Some(match action {
        Action::Load(..) => "a snapshot",
        Action::Truncate(_) => "a truncation",
        Action::SendLogRange(_, range) if range.continues => "a further range of the log",
        Action::SendLogRange(..) => "a range of the log",
        Action::Dial(_, PeerPort::Observer) => "an observer that dials a follower",
        Action::Transition(Transition::Abandons) => "an abandoned leadership",
        Action::Send(_, message) if designated(message).is_some_and(|next| next != id) => "a designated leader",
        Action::Send(_, message) => match message.kind {
            PacketKind::CommitAndActivate if message.bytes() == id.0.to_be_bytes() => "a leader that stays",
            PacketKind::CommitAndActivate => "a leader that leaves",
            PacketKind::InformAndActivate => "an activation on an observer",
            _ => return None,
        },
        _ => return None,
    })
}

#[test]
#[ignore = "slow; part of `.ci/run`"]
fn in_depth_committed_transactions_are_never_lost_and_the_ensemble_recovers() {
    let number = |name: &str, default| std::env::var(name).map_or(default, |text| text.parse().expect("a number"));
    let first = number("CORRAL_ZAB_SEED", 0);
    let seeds = number("CORRAL_ZAB_SEEDS", 1000);
    let mut counts = BTreeMap::<&str, u64>::new();
    let mut failed = vec![];

    for seed in first..first + seeds {
        let mut simulation = Simulation::new(seed, seeds == 1);
        if catch_unwind(AssertUnwindSafe(|| simulation.play())).is_err() {
            println!("seed {seed} has failed:\n{}", text::status(&simulation.cluster).join("\n"));
            failed.push(seed);
        }
        for what in simulation.reached {
            *counts.entry(what).or_default() += 1;
        }
    }

    println!("of {seeds} seeds, so many have reached: {counts:#?}");
    assert!(failed.is_empty(), "these seeds have failed: {failed:?}");
    assert!(seeds < 1000 || counts.len() == LANDMARKS, "something was never reached");
}

/// Regression: the leader and its observers served without an early commit for as long as the other follower was
/// synchronizing.
#[test]
fn nobody_serves_for_long_without_a_write_that_was_committed_early() {
    let [early, slow, leader, observer, joiner] = [1, 2, 3, 4, 5].map(ServerId);
    let election_timeouts = ElectionTimeouts { finish: TICK / 10, repeat_min: TICK, repeat_max: TICK };
    let options = PeerOptions { election_timeouts, ..PeerOptions::new(ServerId(0), TICK) };
    let cluster = &mut Cluster::new(&[1, 2, 3], &[4, 5], &[], options);
    let is_fast = |_: &Cluster, step| !matches!(step, Step::Flush(id, _) if id == slow);

    let starts = [early, slow, leader, observer].map(|id| Step::Start(id, 9));
    let restart = [Step::Crash(slow, 1), Step::Propose(leader)];
    for steps in [&starts[..], &[Step::Propose(leader)], &restart, &starts[1..2]] {
        for step in steps {
            take(cluster, *step);
        }
        cluster.stabilize(TICK * 2, is_fast, take);
    }

    take(cluster, Step::Propose(leader));
    cluster.stabilize(
        Duration::ZERO,
        |cluster, step| is_fast(cluster, step) && !matches!(step, Step::Deliver(_, End::Master)),
        take,
    );
    assert_eq!(cluster.committed.len(), 3);

    let link_of = |cluster: &Cluster, id| cluster.peer(id).unwrap().learner().unwrap().0;
    for step in [Step::Close(link_of(cluster, early), End::Master), Step::Crash(early, 3), Step::Start(joiner, 9)] {
        take(cluster, step);
    }

    let serving = |cluster: &Cluster| {
        [leader, observer, joiner].map(|id| cluster.peer(id).is_some_and(|peer| peer.serves() && !peer.is_stale()))
    };
    for _ in 0..options.sync_limit + 2 {
        let now = cluster.now;
        let link = link_of(cluster, slow);
        cluster.member(leader).peer.as_mut().unwrap().progress(now, link);
        cluster.stabilize(TICK, is_fast, take);
        assert!(!serving(cluster)[2]);
    }
    assert_eq!(serving(cluster), [false; 3]);

    cluster.stabilize(TICK * 3, |_, _| true, take);
    // A server checks its lease in every turn, and the harness only when a timer expires.
    for id in [observer, joiner] {
        take(cluster, Step::Tick(id));
    }
    assert_eq!((serving(cluster), cluster.established.len()), ([true; 3], 1));
}

/// Regression: a stamp waited for the leader's commit, so leases lapsed if a round trip took more than half of
/// `syncLimit`.
#[test]
fn early_commit_does_not_shorten_the_leases_on_slow_links() {
    let leader = ServerId(3);
    // The delay begins at once, so the leader hears nobody for seven ticks.
    let options = PeerOptions { sync_limit: 10, suspicion_timeout: TICK * 10, ..PeerOptions::new(ServerId(0), TICK) };
    let cluster = &mut Cluster::new(&[1, 2, 3], &[], &[], options);
    for id in 1..=3 {
        take(cluster, Step::Start(ServerId(id), 9));
    }
    cluster.stabilize(TICK * 4, |_, _| true, take);

    // The packets that the followers have sent in each of the last seven ticks.
    let mut delayed = std::collections::VecDeque::from(vec![vec![]; 7]);
    for _ in 0..40 {
        take(cluster, Step::Propose(leader));
        cluster.stabilize(TICK, |_, step| !matches!(step, Step::Deliver(_, End::Master)), take);

        let sent = cluster.links.iter().flat_map(|(id, link)| {
            let earlier = delayed.iter().flatten().filter(|other| *other == id).count();
            vec![*id; link.ends[End::Master as usize].inbox.len() - earlier]
        });
        delayed.push_back(sent.collect());
        for link in delayed.pop_front().into_iter().flatten() {
            take(cluster, Step::Deliver(link, End::Master));
        }
        assert!(cluster.peers().all(|(_, peer)| peer.serves() && !peer.is_stale()));
    }
}

/// Server 3 logs 1.2 alone, and returns after the others have committed 2.1 and 2.2. Returns true if it was truncated
/// without a snapshot. `prepare` changes it while it is down.
fn rejoins_by_truncation(leaders_memory: usize, prepare: impl FnOnce(&mut Member)) -> bool {
    let [one, two, deposed] = [1, 2, 3].map(ServerId);
    let cluster = &mut Cluster::new(&[1, 2, 3], &[], &[], PeerOptions::new(ServerId(0), TICK));
    let run = &mut Run { log_reach: Some(Zxid::ZERO), ..Run::default() };
    let mut play = |cluster: &mut Cluster, steps: &[Step]| {
        run.actions.clear();
        for step in steps {
            cluster.take(*step, run);
        }
        cluster.stabilize(TICK * 8, |_, _| true, |cluster, step| cluster.take(step, run));
        !run.actions.iter().any(|(_, action)| matches!(action, Action::Load(..)))
    };

    play(cluster, &[one, two, deposed].map(|id| Step::Start(id, 9)));
    play(cluster, &[Step::Propose(deposed)]);
    play(cluster, &[Step::Propose(deposed), Step::Crash(deposed, 2), Step::Crash(one, 1), Step::Crash(two, 1)]);
    play(cluster, &[Step::Start(one, 9), Step::Start(two, 9)]);
    play(cluster, &[Step::Propose(two), Step::Propose(two)]);
    play(cluster, &[Step::Crash(one, 3), Step::Crash(two, 3), Step::Start(one, 9), Step::Start(two, leaders_memory)]);

    prepare(cluster.member(deposed));
    let is_truncated = play(cluster, &[Step::Start(deposed, 1)]);
    assert!(cluster.peers().all(|(_, peer)| peer.serves()));
    assert_eq!(cluster.members[&deposed].disk.log, cluster.members[&two].disk.log);
    is_truncated
}

#[test]
fn a_tail_is_truncated_across_epochs_only_if_the_learner_verifies_the_common_prefix() {
    for leaders_memory in [9, 1, 0] {
        assert!(rejoins_by_truncation(leaders_memory, |_| ()));
        assert!(!rejoins_by_truncation(leaders_memory, |member| member.options.dialect = Dialect::ZooKeeper));
        assert!(!rejoins_by_truncation(leaders_memory, |member| member.disk.log[0].1 = member.disk.log[1].1.clone()));
        assert!(!rejoins_by_truncation(leaders_memory, |member| {
            member.disk.log.remove(0);
            member.disk.durable = 1;
        }));
    }
}

/// Regression: under writes, the log that follows a snapshot stalled in the socket, so this time was never granted.
#[test]
fn a_learner_gets_time_to_store_a_snapshot_when_its_stream_ends() {
    let [joiner, follower, leader] = [1, 2, 3].map(ServerId);
    let options = PeerOptions { newcomer: BootstrapPolicy::IsNew, ..PeerOptions::new(ServerId(0), TICK) };
    let cluster = &mut Cluster::new(&[1, 2, 3], &[], &[], options);
    take(cluster, Step::Start(follower, 9));
    take(cluster, Step::Start(leader, 9));
    cluster.stabilize(TICK * 4, |_, _| true, take);
    take(cluster, Step::Propose(leader));
    cluster.stabilize(TICK, |_, _| true, take);

    take(cluster, Step::Start(joiner, 9));
    let stalls = |_: &Cluster, step| !matches!(step, Step::Streamed(_) | Step::Close(..)) && step != Step::Tick(joiner);
    cluster.stabilize(TICK, stalls, take);
    let (link, _) = cluster.peer(joiner).unwrap().learner().unwrap();
    let is_kept = |cluster: &Cluster| cluster.peer(leader).unwrap().leadership().unwrap().synchronizing(link).is_some();

    let now = cluster.now;
    cluster.member(leader).peer.as_mut().unwrap().allow_for_storing(now, link, 64 << 20);
    cluster.stabilize(TICK * 34, stalls, take);
    assert!(is_kept(cluster));
    cluster.stabilize(TICK * 2, stalls, take);
    assert!(!is_kept(cluster));
}

/// An ensemble that has committed a write. All servers are down, and only the first `survivors` still have their disks.
fn with_lost_disks(voters: &[i64], survivors: usize) -> Cluster {
    let election_timeouts = ElectionTimeouts { finish: TICK / 10, repeat_min: TICK / 10, repeat_max: TICK * 30 };
    let options = PeerOptions { election_timeouts, ..PeerOptions::new(ServerId(0), TICK) };
    let mut cluster = Cluster::new(voters, &[], &[], options);
    let empty = cluster.members.clone();

    start_all(&mut cluster);
    run_without(&mut cluster, TICK * 4, |_, _| false);
    cluster.take(Step::Propose(ServerId(voters.len() as i64)), &mut Run::default());
    run_without(&mut cluster, TICK, |_, _| false);
    assert_eq!(cluster.committed.len(), 1);

    for id in voters {
        cluster.take(Step::Crash(ServerId(*id), 1), &mut Run::default());
    }
    cluster.members.extend(empty.into_iter().skip(survivors));
    cluster
}

fn start_all(cluster: &mut Cluster) {
    for id in Vec::from_iter(cluster.members.keys().copied()) {
        cluster.take(Step::Start(id, 9), &mut Run::default());
    }
}

/// Lets `duration` pass, and loses the votes between the servers for which `is_cut` is true.
fn run_without(cluster: &mut Cluster, duration: Duration, is_cut: impl Fn(i64, i64) -> bool) {
    let take_or_lose = |cluster: &mut Cluster, step| match step {
        Step::Vote(at) if is_cut(cluster.votes[at].from.0, cluster.votes[at].to.0) => _ = cluster.votes.remove(at),
        _ => take(cluster, step),
    };
    cluster.stabilize(duration, |_, _| true, take_or_lose);
}

/// Regression: the leader had heard from all voters itself, so it waited for `initLimit`.
#[test]
fn an_election_is_repeated_until_the_empty_members_have_heard_each_other() {
    for (voters, survivors) in [(&[1, 2, 3][..], 1), (&[1, 2, 3, 4, 5], 1), (&[1, 2, 3, 4, 5], 2)] {
        // Each empty member misses the votes of one other.
        let empty = &voters[survivors..];
        let cuts: Vec<_> = empty.iter().zip(empty.iter().cycle().skip(1)).collect();

        for tenths in [1, 2, 5, 15, 45, 300] {
            let cluster = &mut with_lost_disks(voters, survivors);
            start_all(cluster);
            run_without(cluster, TICK * tenths / 10, |from, to| cuts.contains(&(&from, &to)));
            assert!(cluster.peers().all(|(_, peer)| !peer.serves()), "{empty:?}, {tenths}");

            run_without(cluster, TICK * 3 / 2, |_, _| false);
            assert!(cluster.has_converged(), "{empty:?}, {tenths}: {:#?}", text::status(cluster));
        }
    }
}

#[test]
fn an_election_is_repeated_at_once_and_then_with_a_backoff_of_up_to_a_tick() {
    let cluster = &mut with_lost_disks(&[1, 2, 3], 1);
    start_all(cluster);
    let mut rounds_after = |duration| {
        run_without(cluster, duration, |from, to| from != 1 && to != 1);
        cluster.peer(ServerId(1)).unwrap().election().round()
    };

    assert_eq!(rounds_after(Duration::ZERO), 2);
    assert_eq!(rounds_after(TICK * 2), 6);
    assert_eq!(rounds_after(TICK * 20), 26);
}

/// Server 2 and the missing server 3 may have been the only ones with a committed write.
#[test]
fn an_election_is_not_repeated_while_a_voter_is_missing() {
    let cluster = &mut with_lost_disks(&[1, 2, 3], 1);
    for id in [1, 2] {
        cluster.take(Step::Start(ServerId(id), 9), &mut Run::default());
    }
    run_without(cluster, TICK * 5, |_, _| false);

    let leader = cluster.peer(ServerId(1)).unwrap();
    assert_eq!(leader.election().round(), 1);
    assert!(!leader.serves());
}

/// Regression: it advised to start the missing servers, although all were running.
#[test]
fn an_empty_member_names_the_voter_that_it_has_not_heard() {
    let cluster = &mut with_lost_disks(&[1, 2, 3], 1);
    start_all(cluster);
    run_without(cluster, Duration::ZERO, |from, to| from != 1 && to != 1);

    let (link, _) = cluster.peer(ServerId(2)).unwrap().learner().unwrap();
    let run = &mut Run::default();
    cluster.take(Step::Close(link, End::Learner), run);

    let Some((_, Action::Drop(_, why))) = run.actions.first() else { panic!("{:?}", run.actions) };
    assert!(why.contains("It has not heard from server 3 in the election"), "{why}");
    assert!(!why.contains("Start"), "{why}");
}
