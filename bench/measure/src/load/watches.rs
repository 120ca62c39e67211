//! Times the events of the watches that reads set, and finds the lost ones.
//!
//! Writers publish the zxid and the send time of each change. A watch that was set at some zxid must fire for the next
//! change of its node, and before its client reads a newer state. An event often precedes the reply to its write, so it
//! is matched with that write a little later.
//!
//! **Invariants**: an event is called lost only if an acknowledged write must have triggered it. One whose cause is
//! unknown is counted, but not timed. A node keeps only the changes of the last few seconds, and the one before them.

use super::measure::Tally;
use super::workload::{Watched, Workload};
use corral_proto::multi::MultiOp;
use corral_proto::{EventType, Request, WatcherEvent, Zxid};
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use parking_lot::{Mutex, MutexGuard};
use std::collections::VecDeque;
use std::hash::BuildHasher;
use std::sync::Arc;

/// The time that the reply to a write gets to arrive.
pub(super) const MATCH_DELAY_NS: u64 = 1_000_000_000;
const RETENTION_NS: u64 = 8 * MATCH_DELAY_NS;
const SHARDS: usize = 256;

/// The hash of a node's path, for either its data or its children.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Target(u64);

impl Target {
    fn data(path: &str) -> Target {
        Target(FixedState::with_seed(1).hash_one(path))
    }

    fn children(path: &str) -> Target {
        Target(!Target::data(path).0)
    }
}

#[derive(Clone, Copy, Debug)]
struct Change {
    zxid: Zxid,
    sent: u64,
}

type Shard = HashMap<Target, VecDeque<Change>, FixedState>;

/// The recent changes by all threads, for each target in the order of their zxids.
#[derive(Debug)]
pub struct Changes {
    watched: Watched,
    shards: Vec<Mutex<Shard>>,
}

impl Changes {
    /// `None` if the workload's reads set no watches.
    pub fn of(workload: &Workload) -> Option<Arc<Changes>> {
        let watched = workload.watched();
        let shards = (0..SHARDS).map(|_| Mutex::default());
        (watched != Watched::default()).then(|| Arc::new(Changes { watched, shards: shards.collect() }))
    }

    fn shard(&self, target: Target) -> MutexGuard<'_, Shard> {
        self.shards[target.0 as usize % SHARDS].lock()
    }

    fn add(&self, target: Target, change: Change) {
        let mut shard = self.shard(target);
        let changes = shard.entry(target).or_default();
        while changes.get(1).is_some_and(|second| second.sent + RETENTION_NS < change.sent) {
            changes.pop_front();
        }
        let newer = changes.iter().rev().take_while(|other| other.zxid > change.zxid).count();
        changes.insert(changes.len() - newer, change);
    }

    fn first_after(&self, target: Target, zxid: Zxid) -> Option<Change> {
        let shard = self.shard(target);
        let changes = shard.get(&target)?;
        changes.get(changes.partition_point(|change| change.zxid <= zxid)).copied()
    }
}

/// What a request does if it succeeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Effect {
    Watch,
    Change { sent: u64 },
}

/// What is evaluated after [`MATCH_DELAY_NS`].
#[derive(Debug)]
enum Observation {
    /// Servers before ZooKeeper 3.9 send no zxid with an event.
    Fired { since: Zxid, zxid: Zxid },
    /// The client has read the node again without an event in between.
    Silent { since: Zxid, until: Zxid },
}

#[derive(Debug)]
pub(super) struct Watches {
    changes: Arc<Changes>,
    /// The effects of the requests in flight, by xid.
    in_flight: VecDeque<(i32, Target, Effect)>,
    /// The zxid at which each watch was last confirmed.
    active: HashMap<Target, Zxid, FixedState>,
    observations: VecDeque<(u64, Target, Observation)>,
    /// The released nodes of locks, whose changes are removed after a while.
    released: VecDeque<(u64, Target)>,
}

impl Watches {
    pub(super) fn new(changes: Arc<Changes>) -> Watches {
        let active = HashMap::default();
        Watches {
            changes,
            active,
            in_flight: VecDeque::new(),
            observations: VecDeque::new(),
            released: VecDeque::new(),
        }
    }

    pub(super) fn on_request(&mut self, request: &Request<'_>, xid: i32, now: u64, workload: &Workload) {
        let Watched { data, children, .. } = self.changes.watched;
        let mut push = |target, effect| {
            if self.in_flight.back() != Some(&(xid, target, effect)) {
                self.in_flight.push_back((xid, target, effect));
            }
        };
        let mut change = |path: &str, changes_parent: bool| {
            if data && workload.may_read(path) {
                push(Target::data(path), Effect::Change { sent: now });
            }
            if children && changes_parent {
                push(Target::children(path.rsplit_once('/').unwrap_or_default().0), Effect::Change { sent: now });
            }
        };

        match request {
            Request::GetData(read) | Request::Exists(read) if read.watch => {
                push(Target::data(read.path), Effect::Watch)
            }
            Request::GetChildren(read) | Request::GetChildren2(read) if read.watch => {
                push(Target::children(read.path), Effect::Watch)
            }
            Request::SetData(set) => change(set.path, false),
            Request::Create(create)
            | Request::Create2(create)
            | Request::CreateContainer(create)
            | Request::CreateTtl(create, _) => change(create.path, true),
            Request::Delete(delete) => change(delete.path, true),
            Request::Multi(multi) => {
                for part in multi.iter() {
                    match part {
                        MultiOp::SetData(set) => change(set.path, false),
                        MultiOp::Create(create) | MultiOp::Create2(create) => change(create.path, true),
                        MultiOp::Delete(delete) => change(delete.path, true),
                        _ => {}
                    }
                }
            }
            _ => {}
        }
    }

    /// Like [`Watches::on_request`], for a step of the lock recipe.
    pub(super) fn on_lock_step(&mut self, request: &Request<'_>, xid: i32, now: u64, workload: &Workload) {
        let Request::Delete(release) = request else { return self.on_request(request, xid, now, workload) };
        while let Some((_, old)) = self.released.pop_front_if(|(at, _)| *at + RETENTION_NS < now) {
            self.changes.shard(old).remove(&old);
        }

        let target = Target::data(release.path);
        self.released.push_back((now, target));
        self.in_flight.push_back((xid, target, Effect::Change { sent: now }));
    }

    /// `zxid` is `None` if the request has failed.
    pub(super) fn on_reply(&mut self, xid: i32, zxid: Option<Zxid>, now: u64, tally: &mut Tally) {
        while let Some((_, target, effect)) = self.in_flight.pop_front_if(|(own, ..)| *own == xid) {
            let Some(zxid) = zxid else { continue };
            if let Effect::Change { sent } = effect {
                self.changes.add(target, Change { zxid, sent });
            } else if let Some(since) = self.active.insert(target, zxid).filter(|since| *since < zxid) {
                self.observations.push_back((now, target, Observation::Silent { since, until: zxid }));
            }
        }
        self.evaluate(now, tally);
    }

    pub(super) fn on_event(&mut self, event: &WatcherEvent<'_>, zxid: Zxid, now: u64) {
        let is_of_children = event.kind == EventType::NodeChildrenChanged;
        let target = if is_of_children { Target::children(event.path) } else { Target::data(event.path) };
        if event.kind == EventType::NodeDeleted {
            self.active.remove(&Target::children(event.path));
        }

        let since = self.active.remove(&target).unwrap_or(Zxid(i64::MAX));
        self.observations.push_back((now, target, Observation::Fired { since, zxid }));
    }

    /// Counts the observations that are old enough at `now`.
    pub(super) fn evaluate(&mut self, now: u64, tally: &mut Tally) {
        while let Some((at, target, observation)) =
            self.observations.pop_front_if(|(at, ..)| *at + MATCH_DELAY_NS <= now)
        {
            match observation {
                Observation::Fired { since, zxid } => {
                    let cause = self.changes.first_after(target, since);
                    let cause =
                        cause.filter(|change| zxid.0 <= 0 || change.zxid == zxid || change.sent + RETENTION_NS < now);
                    tally.watch_fired(cause.map(|change| change.sent).filter(|sent| *sent <= at), at);
                }
                Observation::Silent { since, until } => {
                    if let Some(change) = self.changes.first_after(target, since).filter(|change| change.zxid <= until)
                    {
                        tally.watch_missed(change.sent);
                    }
                }
            }
        }
    }

    /// The client does not restore its watches on the next connection.
    pub(super) fn on_disconnect(&mut self) {
        self.in_flight.clear();
        self.active.clear();
    }

    /// Forgets the watches that have not been triggered. Returns true if an event is outstanding.
    pub(super) fn awaits_events(&mut self) -> bool {
        self.active.retain(|target, since| self.changes.first_after(*target, *since).is_some());
        !self.active.is_empty()
    }

    /// Counts everything at the end of the run.
    pub(super) fn finish(&mut self, now: u64, tally: &mut Tally) {
        let outstanding = self.active.drain().filter_map(|(target, since)| self.changes.first_after(target, since));
        for change in outstanding {
            tally.watch_missed(change.sent);
        }
        self.evaluate(now + MATCH_DELAY_NS, tally);
    }
}

#[cfg(test)]
mod tests {
    use super::super::intervals::Window;
    use super::super::workload::tests::from_file;
    use super::*;
    use corral_proto::request::PathWatch;

    /// Sets a watch at zxid 10. Writes with the zxids 9, 11 and 12 are sent at 100, 200 and 300 ns, and acknowledged
    /// out of order after `act`. Returns the number of events, the longest latency, and the number of lost events.
    fn outcome(act: impl FnOnce(&mut Watches, &mut dyn FnMut(&mut Watches, i64))) -> (u64, u64, u64) {
        let workload = from_file("operation = [{type='get', watch=1}]");
        let mut tally = Tally::new(Window { begin: 0, from: 0, end: 1_000 }, false, 1_000);
        let mut watches = Watches::new(Changes::of(&workload).unwrap());
        let mut read = |watches: &mut Watches, zxid| {
            watches.on_request(&Request::GetData(PathWatch { path: "/a", watch: true }), 1, 0, &workload);
            watches.on_reply(1, Some(Zxid(zxid)), 0, &mut tally);
        };

        read(&mut watches, 10);
        act(&mut watches, &mut read);
        for (zxid, sent) in [(12, 300), (9, 100), (11, 200)] {
            watches.changes.add(Target::data("/a"), Change { zxid: Zxid(zxid), sent });
        }
        watches.finish(1_000, &mut tally);
        (tally.triggered.requests.answered, tally.triggered.latencies.max(), tally.triggered.requests.errors())
    }

    #[test]
    fn an_event_is_timed_from_the_first_write_after_its_watch() {
        let event = WatcherEvent { kind: EventType::NodeDataChanged, path: "/a" };
        for zxid in [11, -1] {
            assert_eq!(outcome(|watches, _| watches.on_event(&event, Zxid(zxid), 900)), (1, 700, 0));
        }
    }

    #[test]
    fn an_event_is_lost_if_a_newer_state_or_the_end_comes_first_on_the_same_connection() {
        assert_eq!(outcome(|watches, read| read(watches, 12)), (0, 0, 1));
        assert_eq!(outcome(|_, _| ()), (0, 0, 1));
        assert_eq!(outcome(|watches, _| watches.on_disconnect()), (0, 0, 0));
    }
}
