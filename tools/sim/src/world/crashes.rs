//! Detects the triggers of aimed crashes ([`super::super::aim`]), and applies the crashes.
//!
//! A crash in the middle of a turn uses the fuse of the simulated disk: from the chosen file operation on, every
//! operation fails, and the process is killed when the turn returns. The disk then holds exactly what a crash before
//! that operation leaves. If the server ignores the error and sends something, that is checked like any other message,
//! because a real disk may fail in the same way.
//!
//! **Invariant**: a fuse is lit only during one turn or one job of one member.
//!
//! **Not here**: which history a restart may find afterwards (`member/model.rs`).

use super::super::aim::{Crash, Operation, Restart, Step, Trigger, Victims};
use super::super::coverage::{self, Probe};
use super::super::settings::pick;
use super::*;
use rand::seq::SliceRandom;

/// The most chains that wait at the same time. Further ones are ignored.
const ARMED_MAX: usize = 2;
/// A crash whose trigger has not occurred in this time is skipped.
const TRIGGER_TIMEOUT: Duration = Duration::from_millis(120);
/// How long the members that restart last stay down, in ms. The first is about the duration of an election.
const HEAD_STARTS: [u64; 4] = [30, 80, 300, 300];

/// A chain of crashes whose first one waits for its trigger.
pub(super) struct Chain {
    crashes: Vec<Crash>,
    /// The longest downtime of a victim.
    lasts: Duration,
    /// When the first crash is skipped.
    expires: Duration,
}

impl Chain {
    /// Counts an occurrence of the first crash's trigger, if a turn with these `steps` and `probes` is one. Returns
    /// true if the crash is due.
    fn advance(&mut self, steps: &[Step], probes: &[(usize, &str)]) -> bool {
        let crash = &mut self.crashes[0];
        let occurs = match crash.trigger {
            Trigger::After(step) => steps.contains(&step),
            Trigger::Probes(mask) => probes.iter().any(|(index, _)| mask & (1 << (index % 64)) != 0),
            Trigger::Anything => is_crash_point(steps),
            Trigger::During(_) => false,
        };

        if occurs && crash.skip > 0 {
            crash.skip -= 1;
            return false;
        }
        occurs
    }
}

/// True if a turn with these steps is an occurrence of [`Trigger::Anything`].
fn is_crash_point(steps: &[Step]) -> bool {
    steps.iter().any(|step| *step != Step::Proposed)
}

struct Fuse {
    /// The index of the armed chain, if there is one. A dry run only counts.
    chain: Option<usize>,
    operation: Operation,
    /// The file operations of the disk before the fuse was lit.
    calls: u64,
}

/// The aimed crashes that have yet to happen.
#[derive(Default)]
pub(super) struct Crashes {
    armed: Vec<Chain>,
    fuse: Option<Fuse>,
    /// The chain whose fuse has blown in the current turn.
    blown: Option<usize>,
    /// The steps that the current turn has taken.
    pub(super) steps: Vec<Step>,
    /// In a dry run, the occurrences of [`Trigger::Anything`] so far. A file operation has its member.
    pub(super) points: Option<Vec<Option<usize>>>,
}

impl Crashes {
    /// Arms a crash that is never skipped. The member that restarts last stays down until all faults end.
    pub(super) fn arm_scripted(&mut self, crash: Crash, forever: Duration) {
        self.armed.push(Chain { crashes: vec![crash], lasts: forever, expires: forever });
    }

    pub(super) fn disarm(&mut self) {
        self.armed.clear();
    }

    pub(super) fn has_blown(&self) -> bool {
        self.blown.is_some()
    }

    fn waits_for_probes(&self) -> bool {
        self.armed.iter().any(|chain| matches!(chain.crashes[0].trigger, Trigger::Probes(_)))
    }
}

impl World {
    /// Arms the first crash of a chain.
    pub(super) fn arm(&mut self, crashes: Vec<Crash>, lasts: Duration) {
        if !crashes.is_empty() && self.crashes.armed.len() < ARMED_MAX {
            self.crashes.armed.push(Chain {
                crashes,
                lasts,
                expires: self.now + self.plan.settings.scaled(TRIGGER_TIMEOUT),
            });
        }
    }

    pub(super) fn begin_turn(&mut self, member: usize) {
        if let Some(chain) = self.crashes.armed.iter().position(|chain| chain.expires <= self.now) {
            let Chain { mut crashes, lasts, .. } = self.crashes.armed.remove(chain);
            self.arm(crashes.split_off(1), lasts);
        }

        if self.crashes.waits_for_probes() {
            coverage::collect();
        }
        self.begin_operation(member, Operation::Metadata);
    }

    /// The following file operations of a member belong to `operation`. Lights the fuse if a crash waits for them.
    pub(super) fn begin_operation(&mut self, member: usize, operation: Operation) {
        if self.end_operation(member) {
            return;
        }

        let is_on_core = !matches!(operation, Operation::Snapshot | Operation::Segment);
        let waits = |chain: &Chain| match chain.crashes[0].trigger {
            Trigger::During(awaited) => awaited == operation,
            trigger => trigger == Trigger::Anything && is_on_core,
        };
        let chain = self.crashes.armed.iter().position(waits);

        if chain.is_some() || self.crashes.points.is_some() && is_on_core {
            let sim_disk = &self.members[member].sim_disk;
            sim_disk.cut_power_after(chain.map(|chain| self.crashes.armed[chain].crashes[0].skip));
            self.crashes.fuse = Some(Fuse { chain, operation, calls: sim_disk.file_calls() });
        }
    }

    /// Ends the current operation of a member. Returns true if the fuse has blown; the caller must then call
    /// [`World::crash_if_due`].
    pub(super) fn end_operation(&mut self, member: usize) -> bool {
        let Some(fuse) = self.crashes.fuse.take() else { return self.crashes.has_blown() };
        let sim_disk = &self.members[member].sim_disk;
        let calls = (sim_disk.file_calls() - fuse.calls) as u32;
        if let Some(points) = &mut self.crashes.points {
            points.extend(std::iter::repeat_n(Some(member), calls as usize));
        }

        if let Some(chain) = fuse.chain {
            let crash = &mut self.crashes.armed[chain].crashes[0];
            if calls > crash.skip {
                self.crashes.blown = Some(chain);
                Probe::CrashDuringMetadataWrite.hit_if(fuse.operation == Operation::Metadata);
                Probe::CrashDuringMembershipWrite.hit_if(fuse.operation == Operation::Membership);
                Probe::CrashDuringSnapshot.hit_if(fuse.operation == Operation::Snapshot);
                Probe::CrashDuringSegmentWork.hit_if(fuse.operation == Operation::Segment);
                return true;
            }
            crash.skip -= calls;
        }

        sim_disk.cut_power_after(None);
        self.crashes.has_blown()
    }

    /// Applies the crash that the last turn or job of `subject` has triggered, if any.
    pub(super) fn crash_if_due(&mut self, subject: usize) {
        let steps = std::mem::take(&mut self.crashes.steps);
        self.trigger_changes(&steps);

        if let Some(chain) = self.crashes.blown.take() {
            let chain = self.crashes.armed.remove(chain);
            return self.crash(subject, chain, true);
        }

        if is_crash_point(&steps)
            && let Some(points) = &mut self.crashes.points
        {
            points.push(None);
        }

        let probes = if self.crashes.waits_for_probes() { coverage::collect() } else { Vec::new() };
        let Some(due) = self.crashes.armed.iter_mut().position(|chain| chain.advance(&steps, &probes)) else { return };
        let chain = self.crashes.armed.remove(due);
        match chain.crashes[0].delay {
            Duration::ZERO => self.crash(subject, chain, false),
            delay => self.at(self.now + delay, Event::Crash(subject, chain)),
        }
    }

    /// Applies the first crash of a chain, and arms the next. With `is_interrupted`, the fuse of the subject has blown.
    pub(super) fn crash(&mut self, subject: usize, chain: Chain, is_interrupted: bool) {
        let Chain { mut crashes, lasts, .. } = chain;
        let Crash { trigger, victims, power, corrupts, restart, .. } = crashes.remove(0);
        if corrupts && !is_interrupted {
            self.rot(subject);
        }

        let leader = self.members[subject].life.as_ref().and_then(|life| life.replica().zab().leader());
        let leader = leader.map_or(subject, |leader| leader.0 as usize - 1);
        let is_victim = |member: &usize| match victims {
            _ if self.members[*member].life.is_none() => false,
            _ if is_interrupted && *member == subject => true,
            Victims::Subject => *member == subject,
            Victims::SubjectAndLeader => [subject, leader].contains(member),
            Victims::Members(mask) => mask & (1 << member) != 0,
            Victims::All => true,
        };
        let victims: Vec<usize> = (0..self.members.len()).filter(is_victim).collect();
        let last = self.choose_late_members(restart, &victims, leader);

        self.counts.aimed_crashes += 1;
        self.trace(Some(subject), || {
            let ids = |members: &[usize]| members.iter().map(|member| member + 1).collect::<Vec<_>>();
            let how = if power { "lose power" } else { "are killed" };
            format!("triggers {trigger:?}: servers {:?} {how}, and {:?} restart last", ids(&victims), ids(&last))
        });

        let late = match restart {
            Restart::Random | Restart::Last(_) => self.now + lasts,
            _ => self.now + self.plan.settings.scaled(Duration::from_millis(pick(&mut self.random, &HEAD_STARTS))),
        };
        self.disturb(late);
        if matches!(restart, Restart::LeaderLast | Restart::FollowersLast) && self.random.random() {
            self.quiet_until = late + Duration::from_millis(20);
        }

        for victim in victims {
            let back = if restart == Restart::Random { self.within(lasts.as_micros() as u64) } else { late };
            self.die(victim, power, back);
        }
        if restart != Restart::Random {
            self.plan_restarts(&last, late);
        }

        self.arm(crashes, lasts);
    }

    /// Chooses the members that restart last after a crash.
    fn choose_late_members(&mut self, restart: Restart, victims: &[usize], leader: usize) -> Vec<usize> {
        match restart {
            Restart::Random => Vec::new(),
            Restart::LeaderLast => victims.iter().copied().filter(|victim| *victim == leader).collect(),
            Restart::FollowersLast => {
                let ensemble = self.configurations.current().ensemble();
                let is_follower = |victim: &usize| *victim != leader && ensemble.is_voter(self.members[*victim].id);
                let mut others: Vec<usize> = victims.iter().copied().filter(is_follower).collect();
                others.shuffle(&mut self.random);
                others.truncate((ensemble.voters().len() - 1) / 2);
                others
            }
            Restart::Last(member) => vec![member],
        }
    }

    /// Keeps the `last` members down or partitioned until `late`, and restarts all others soon.
    fn plan_restarts(&mut self, last: &[usize], late: Duration) {
        for member in 0..self.members.len() {
            if last.contains(&member) {
                self.members[member].kept_down_until = late;
                match self.members[member].life {
                    Some(_) => self.isolate(member, late),
                    None => self.at(late, Event::Start(member)),
                }
            } else {
                let at = self.within(10_000);
                self.release(member, at);
            }
        }
    }

    /// Lets a member that is down start at the given time.
    pub(super) fn release(&mut self, member: usize, at: Duration) {
        self.members[member].kept_down_until = Duration::ZERO;
        if self.members[member].life.is_none() {
            self.at(at, Event::Start(member));
        }
    }

    pub(super) fn isolate(&mut self, member: usize, until: Duration) {
        self.network.divide((0..self.members.len()).map(|other| other == member).collect(), until);
    }

    /// True if a member has a durable transaction that is newer than all that the others have logged.
    pub(super) fn is_alone_ahead(&self, index: usize) -> bool {
        let own = &self.members[index];
        let newest = own.entries[..own.durable].last().map(|(zxid, _)| *zxid);
        let mut others = self.members.iter().filter(|other| other.id != own.id);
        others.all(|other| other.entries.last().map(|(zxid, _)| *zxid) < newest)
    }
}
