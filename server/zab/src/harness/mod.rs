//! An ensemble in memory, which can be copied, compared and hashed. It drives real [`ZabPeer`]s, and simulates their
//! disks, links and votes. The random test, the model checker and the scenario files differ only in how they choose the
//! next [`Step`].
//!
//! A disk has a log, of which a part is durable, the epochs and the membership. A link keeps its order. Each end can be
//! closed, and the other end may still read any part of what is in flight before it notices. TCP behaves like this when
//! a process dies, a link is cut, or a timeout expires. Votes may be lost, and may overtake each other.
//!
//! **Invariants**: equal clusters behave alike. A step that violates a safety property panics ([`safety`]).
//!
//! **Not here**: the tree, sessions, and the files of the real log.

mod safety;
pub(crate) mod text;

use crate::VoteAnnex;
use crate::committed_log::{BYTES_MAX, CommittedLog};
use crate::dialect::{Designation, Dialect, Promise};
use crate::ensemble::Voter;
use crate::fencing::UNKNOWN_ADDRESS;
use crate::leadership::LogReach;
use crate::log_range::{LogRange, LogRangeWalk};
use crate::message::{MemberEpochs, Message};
use crate::reconfig::{ReconfigRules, Refusal};
use crate::roster::Credentials;
use crate::{
    Action, Configuration, ElectionCause, Ensemble, LinkId, Membership, PeerOptions, PeerPort, Suspicion,
    TransferStatus, Transition, ZabPeer,
};
use bytes::Bytes;
use corral_engine::txnlog::{Durable, RecordRun};
use corral_proto::peer::vote::VERSION;
use corral_proto::peer::{Notification, PacketKind, PeerState, Vote};
use corral_proto::request::ReconfigRequest;
use corral_proto::{Jute, ServerId, SessionId, Txn, TxnEntry, TxnHeader, Xid, Zxid};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

pub(crate) const TICK: Duration = Duration::from_millis(100);
pub(crate) const RECONFIG: ReconfigRules = ReconfigRules { voters_min: 1, allows_multiple_addresses: false };

pub(crate) type Entry = (Zxid, Bytes);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Disk {
    /// The whole history, also the part that came in a snapshot.
    pub(crate) log: Vec<Entry>,
    /// The number of log entries that survive a crash.
    pub(crate) durable: usize,
    /// The zxid of the last snapshot that was loaded. It may be the start of an epoch.
    snapshot: Zxid,
    pub(crate) accepted: u32,
    pub(crate) current: u32,
    pub(crate) membership: Membership,
    /// `None` for a server without credentials, such as ZooKeeper.
    pub(crate) credentials: Option<Credentials>,
}

impl Disk {
    fn last(&self) -> Zxid {
        self.log.last().map_or(Zxid::ZERO, |(zxid, _)| *zxid).max(self.snapshot)
    }

    fn truncate(&mut self, peer: &mut ZabPeer, now: Duration, to: Zxid, out: &mut Vec<Action>) {
        let record = self.log.iter().find(|(zxid, _)| *zxid == to).map(|(_, record)| record.to_vec());
        if let Err(why) = peer.check_truncation(to, Zxid::ZERO, || record.clone()) {
            return peer.request_snapshot(now, &why, out);
        }
        if record.is_none() {
            return peer.truncation_refused(now, self.last(), "the log lacks that transaction", out);
        }

        self.log.truncate(self.upto(to).len());
        self.durable = self.log.len();
        self.snapshot = self.snapshot.min(to);
        peer.truncated(to);
    }

    fn upto(&self, upto: Zxid) -> &[Entry] {
        &self.log[..self.log.partition_point(|(zxid, _)| *zxid <= upto)]
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Member {
    pub(crate) options: PeerOptions,
    pub(crate) commits_early: bool,
    pub(crate) disk: Disk,
    /// `None` while the member is down.
    pub(crate) peer: Option<ZabPeer>,
    suspicion: Option<Suspicion>,
    listens: Option<PeerPort>,
    dials: Option<(ServerId, PeerPort)>,
}

/// An end of a link. The master is a leader or an observer master.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum End {
    Master,
    Learner,
}

/// How the stream of a snapshot or of a range of the log ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Stream {
    Complete,
    FailedAtOnce,
    FailedMidway,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Socket {
    pub(crate) owner: ServerId,
    pub(crate) is_open: bool,
    /// The packets on their way to this end.
    pub(crate) inbox: VecDeque<Message>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Link {
    /// Indexed by [`End`].
    pub(crate) ends: [Socket; 2],
    /// The snapshot in flight, with its `/zookeeper/config`.
    snapshot: Option<(Vec<Entry>, Arc<Configuration>)>,
    stream: Option<Stream>,
}

impl Link {
    pub(crate) fn carries(&self) -> bool {
        self.ends.iter().all(|socket| socket.is_open)
    }
}

/// A notification in flight, with the committed configuration of its sender.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Ballot {
    pub(crate) from: ServerId,
    pub(crate) to: ServerId,
    pub(crate) notification: Notification<'static>,
    pub(crate) configuration: Arc<Configuration>,
    annex: VoteAnnex,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// A member starts, and reads this many of its newest transactions into memory.
    Start(ServerId, usize),
    /// A member crashes, and this many entries of its log survive.
    Crash(ServerId, usize),
    /// A member's log becomes durable up to this many entries.
    Flush(ServerId, usize),
    Tick(ServerId),
    /// A member leaves its role, as after a timeout.
    TimeOut(ServerId),
    Propose(ServerId),
    /// A leader is asked to transfer its leadership to the second server, which it may refuse.
    Transfer(ServerId, ServerId),
    /// A follower asks its leader for the leadership.
    RequestLeadership(ServerId),
    /// The vote at this position arrives.
    Vote(usize),
    /// A member's attempt to connect succeeds, or fails.
    Connect(ServerId, bool),
    /// The next packet arrives at this end of a link.
    Deliver(LinkId, End),
    /// This end closes a link, or notices that the other end has closed it.
    Close(LinkId, End),
    /// The master has finished the stream on a link.
    Streamed(LinkId),
}

/// The circumstances of a step, and the record of what was done in it.
#[derive(Default)]
pub(crate) struct Run {
    /// The member crashes after this many actions. Only the durable part of its log survives.
    pub(crate) crashes_after: Option<usize>,
    /// Learners may be sent the log on disk after this transaction.
    pub(crate) log_reach: Option<Zxid>,
    /// This many entries at the start of the log were deleted.
    pub(crate) purged: usize,
    /// Reading the log fails at this entry.
    pub(crate) unreadable: Option<usize>,
    pub(crate) actions: Vec<(ServerId, Action)>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Cluster {
    pub(crate) now: Duration,
    /// The servers by their ids. A second server for an id has a number of its own here, and nobody can dial it.
    pub(crate) members: BTreeMap<ServerId, Arc<Member>>,
    pub(crate) links: BTreeMap<LinkId, Arc<Link>>,
    pub(crate) votes: Vec<Ballot>,
    /// The server whose ports for learners refuse connections.
    pub(crate) firewalled: Option<ServerId>,
    /// The number of transactions that leaders have ordered. Each has its number as its `cxid`, so no two are equal.
    pub(crate) ordered: i32,
    /// Everything that was ever committed, in order.
    pub(crate) committed: Vec<Entry>,
    pub(crate) established: BTreeSet<u32>,
    /// The first configuration and all that were activated, oldest first.
    pub(crate) configurations: Vec<Arc<Configuration>>,
}

/// A configuration with a simple majority, and without a version.
pub(crate) fn configuration(voters: &[i64], observers: &[i64]) -> Configuration {
    let voters = voters.iter().map(|id| (ServerId(*id), Voter { weight: 1, group: None }));
    Configuration::without_addresses(&Ensemble::new(voters, observers.iter().copied().map(ServerId)).unwrap())
}

/// The configuration that a transaction proposes. `None` for an ordinary write.
pub(crate) fn proposed_configuration(record: &[u8]) -> Option<Configuration> {
    let Txn::Reconfig { data, .. } = TxnEntry::decode(record).unwrap().txn else { return None };
    Some(Configuration::parse(str::from_utf8(data?).unwrap()).unwrap())
}

/// The next leader that a packet of a transfer names. `None` for any other packet.
pub(crate) fn designated(message: &Message) -> Option<ServerId> {
    Designation::of(message).map(|named| named.successor)
}

impl Cluster {
    /// Servers that are down and have empty disks. A spare one is no member yet. Its own file lists it as an observer.
    pub(crate) fn new(voters: &[i64], observers: &[i64], spares: &[i64], options: PeerOptions) -> Cluster {
        let first = Arc::new(configuration(voters, observers));
        let member = |id: &i64| {
            let own = if spares.contains(id) { Arc::new(configuration(voters, &[*id])) } else { first.clone() };
            let membership = Membership::new(own, None);
            let disk = Disk {
                log: vec![],
                durable: 0,
                snapshot: Zxid::ZERO,
                accepted: 0,
                current: 0,
                membership,
                credentials: None,
            };
            let options = PeerOptions { me: ServerId(*id), ..options };
            let member =
                Member { options, commits_early: true, disk, peer: None, suspicion: None, listens: None, dials: None };
            (options.me, Arc::new(member))
        };

        let members = [voters, observers, spares].into_iter().flatten().map(member).collect();
        Cluster { members, configurations: vec![first], ..Cluster::default() }
    }

    /// Gives a server that is down a new incarnation.
    pub(crate) fn identify(&mut self, id: ServerId) {
        self.member(id).disk.credentials = Some(Credentials::new(id.0 as u64, None));
    }

    /// Adds server `twin`, which has the id and the history of `original`, but a new incarnation, as after a restore.
    pub(crate) fn duplicate(&mut self, original: ServerId, twin: ServerId) {
        let copy = Member {
            peer: None,
            suspicion: None,
            listens: None,
            dials: None,
            ..Member::clone(&self.members[&original])
        };
        self.members.insert(twin, Arc::new(copy));
        self.identify(twin);
    }

    pub(crate) fn peer(&self, id: ServerId) -> Option<&ZabPeer> {
        self.members[&id].peer.as_ref()
    }

    /// The server that answers at the address of `id`. A twin does so while the original is down.
    fn host_of(&self, id: ServerId) -> ServerId {
        let host = self.members.iter().find(|(_, member)| member.options.me == id && member.peer.is_some());
        host.map_or(id, |(host, _)| *host)
    }

    /// The peers that are up.
    pub(crate) fn peers(&self) -> impl Iterator<Item = (ServerId, &ZabPeer)> {
        self.members.iter().filter_map(|(id, member)| Some((*id, member.peer.as_ref()?)))
    }

    pub(crate) fn member(&mut self, id: ServerId) -> &mut Member {
        Arc::make_mut(self.members.get_mut(&id).expect("the server exists"))
    }

    fn link(&mut self, link: LinkId) -> &mut Link {
        Arc::make_mut(self.links.get_mut(&link).expect("the link exists"))
    }

    /// The steps that complete what is under way. None of them is a fault, except that an end may notice early that its
    /// link is closed.
    pub(crate) fn pending(&self) -> Vec<Step> {
        let mut steps: Vec<Step> = (0..self.votes.len()).map(Step::Vote).collect();
        for (id, link) in &self.links {
            if link.stream.is_some() {
                steps.push(Step::Streamed(*id));
            }
            for (socket, end) in link.ends.iter().zip([End::Master, End::Learner]) {
                if !socket.inbox.is_empty() {
                    steps.push(Step::Deliver(*id, end));
                }
                if socket.is_open && !link.carries() {
                    steps.push(Step::Close(*id, end));
                }
            }
        }

        for (id, member) in &self.members {
            steps.extend((member.disk.durable + 1..=member.disk.log.len()).rev().map(|upto| Step::Flush(*id, upto)));
            if let Some((to, port)) = member.dials {
                let succeeds = self.members[&to].listens == Some(port) && self.firewalled != Some(to);
                steps.push(Step::Connect(*id, succeeds));
            }
            if member.peer.as_ref().is_some_and(|peer| self.transfer_needs_tick(peer)) {
                steps.push(Step::Tick(*id));
            }
        }
        steps
    }

    /// A transfer takes its next step in [`ZabPeer::tick`], which a server calls in every turn of its event loop.
    fn transfer_needs_tick(&self, peer: &ZabPeer) -> bool {
        is_transferring(peer) && {
            let mut ticked = peer.clone();
            ticked.tick(self.now, &mut vec![]);
            ticked != *peer
        }
    }

    /// Returns true if `step` closes a link on which packets have yet to arrive.
    pub(crate) fn loses_packets(&self, step: Step) -> bool {
        matches!(step, Step::Close(link, end) if !self.links[&link].ends[end as usize].inbox.is_empty())
    }

    /// The member that acts in `step`, and the one that it hears from.
    pub(crate) fn parties(&self, step: Step) -> (ServerId, ServerId) {
        let owner = |link: LinkId, end: usize| self.links[&link].ends[end].owner;
        match step {
            Step::Start(id, _) | Step::Crash(id, _) | Step::Flush(id, _) => (id, id),
            Step::Tick(id) | Step::TimeOut(id) | Step::Propose(id) | Step::Connect(id, false) => (id, id),
            Step::Transfer(id, _) | Step::RequestLeadership(id) => (id, id),
            Step::Connect(id, true) => (id, self.members[&id].dials.expect("it dials").0),
            Step::Vote(at) => (self.votes[at].to, self.votes[at].from),
            Step::Deliver(link, end) | Step::Close(link, end) => {
                (owner(link, end as usize), owner(link, 1 - end as usize))
            }
            Step::Streamed(link) => (owner(link, 0), owner(link, 1)),
        }
    }

    pub(crate) fn take(&mut self, step: Step, run: &mut Run) {
        let id = self.parties(step).0;
        let now = self.now;

        match step {
            Step::Start(_, in_memory) => self.start(id, in_memory, run),
            Step::Crash(_, kept) => self.crash(id, kept),
            Step::Flush(_, upto) => {
                let disk = &mut self.member(id).disk;
                disk.durable = upto;
                let durable = Durable::simulated(disk.log[upto - 1].0);
                self.call(id, run, |peer, out| peer.durable(now, durable, out));
            }
            Step::Tick(_) => self.call(id, run, |peer, out| peer.tick(now, out)),
            Step::TimeOut(_) => self.call(id, run, |peer, out| {
                peer.start_election(now, ElectionCause::SyncLimit, "a timeout has expired", out)
            }),
            Step::Propose(_) => self.order(id, None, run),
            Step::Transfer(_, target) => {
                self.call(id, run, |peer, out| _ = peer.transfer_leadership(now, Some(target), out));
            }
            Step::RequestLeadership(_) => self.call(id, run, |peer, out| _ = peer.request_leadership(out)),
            Step::Vote(at) => {
                let ballot = self.votes.remove(at);
                self.notify(&ballot, run);
            }
            Step::Connect(_, succeeds) => {
                let (to, _) = self.member(id).dials.take().expect("it dials");
                let link = succeeds.then(|| self.connect(to, id, run));
                let to = self.members[&to].options.me;
                self.call(id, run, |peer, out| peer.dialed(now, to, link, out));
            }
            Step::Deliver(link, end) => {
                let message = self.link(link).ends[end as usize].inbox.pop_front().expect("a packet is in flight");
                let reach = LogReach { usual: run.log_reach, whole: run.log_reach };
                self.call(id, run, |peer, out| {
                    peer.set_log_reach(reach);
                    peer.on_message(now, link, message, out);
                });
            }
            Step::Close(link, _) => {
                self.close(id, link);
                self.call(id, run, |peer, out| peer.lost(now, link, "by the other end", out));
            }
            Step::Streamed(link) => match self.link(link).stream.take().expect("a stream is under way") {
                Stream::Complete => self.call(id, run, |peer, out| peer.streamed(now, link, out)),
                Stream::FailedAtOnce => self.call(id, run, |peer, out| peer.log_lacks(now, link, out)),
                Stream::FailedMidway => {
                    self.close(id, link);
                    self.call(id, run, |peer, out| peer.log_failed(now, link, "the log was purged", out));
                }
            },
        }
    }

    fn start(&mut self, id: ServerId, in_memory: usize, run: &mut Run) {
        let now = self.now;
        let Member { options, commits_early, disk, peer, .. } = self.member(id);

        let mut history = CommittedLog::keeping(4, BYTES_MAX);
        for (zxid, record) in &disk.log[disk.log.len().saturating_sub(in_memory)..] {
            history.push(*zxid, record);
        }
        if history.newest() != Some(disk.last()) {
            history.forget();
        }

        let mut out = vec![];
        let epochs = MemberEpochs { accepted: disk.accepted, current: disk.current, last: disk.last() };
        let peer = peer.insert(ZabPeer::new(*options, disk.membership.clone(), epochs, history, now, &mut out));
        if let Some(stored) = &disk.credentials {
            peer.identify(stored.clone());
        }
        if *commits_early {
            peer.enable_early_commit();
        }

        self.carry_out(id, out, run);
    }

    /// Gives a member a vote, which need not be one that was sent.
    pub(crate) fn notify(&mut self, ballot: &Ballot, run: &mut Run) {
        let now = self.now;
        let member = &self.members[&ballot.to];
        // Printing is slow, and most votes have nothing new.
        let is_known = Arc::ptr_eq(&ballot.configuration, member.disk.membership.committed());
        let text = (!is_known).then(|| ballot.configuration.to_string());
        let notification = Notification { config: text.as_deref(), ..ballot.notification };

        let from = self.members.get(&ballot.from).map_or(ballot.from, |sender| sender.options.me);
        self.call(ballot.to, run, |peer, out| {
            peer.on_notification(now, from, UNKNOWN_ADDRESS, &notification, &ballot.annex, out)
        });
    }

    /// A vote of the first round that `from` has not sent.
    pub(crate) fn forge(&self, from: ServerId, to: ServerId, vote: Vote) -> Ballot {
        let notification = Notification { state: PeerState::Looking, vote, round: 1, version: VERSION, config: None };
        let membership = &self.members[&from].disk.membership;
        let mut annex = VoteAnnex::default();
        annex.set_membership(membership);
        Ballot { from, to, notification, configuration: membership.committed().clone(), annex }
    }

    /// Starts a member, and tells it that all voters vote for `leader`. These votes have no newer configuration.
    pub(crate) fn elect(&mut self, id: ServerId, leader: ServerId, in_memory: usize, run: &mut Run) {
        self.take(Step::Start(id, in_memory), run);

        let membership = self.members[&id].disk.membership.clone();
        let vote = Vote { leader, zxid: Zxid::ZERO, epoch: i64::MAX };
        for from in membership.voters().filter(|from| *from != id) {
            self.notify(&Ballot { configuration: membership.committed().clone(), ..self.forge(from, id, vote) }, run);
        }

        self.take(Step::Tick(id), run);
        self.votes.retain(|ballot| ballot.from != id);
        assert_eq!(self.peer(id).and_then(ZabPeer::leader), Some(leader), "the forged election has ended");
    }

    /// Asks a leader to replace all members.
    pub(crate) fn reconfigure(&mut self, id: ServerId, next: &Configuration, run: &mut Run) -> Result<(), Refusal> {
        let members = next.lines().join(",");
        let request = ReconfigRequest { joining: None, leaving: None, members: Some(&members), version: -1 };
        let next = self.peer(id).expect("the leader is up").check_reconfig(&request)?;
        self.order(id, Some(next), run);
        Ok(())
    }

    fn order(&mut self, id: ServerId, change: Option<Configuration>, run: &mut Run) {
        self.ordered += 1;
        let now = self.now;
        let cxid = Xid(self.ordered);

        self.call(id, run, |peer, out| {
            let Some(zxid) = peer.assign_zxid(now, out) else { return };
            let change = change.map(|next| next.with_version(zxid));
            let text = change.as_ref().map(Configuration::to_string);
            if let Some(next) = change {
                peer.reconfigure(next, out);
            }

            let txn = match &text {
                Some(text) => Txn::Reconfig { path: "/zookeeper/config", data: Some(text.as_bytes()), version: -1 },
                None => Txn::SetData { path: "/", data: None, version: -1 },
            };
            let header = TxnHeader { session: SessionId(1), cxid, zxid, time_ms: 0 };
            out.push(Action::Append(RecordRun::single(zxid, TxnEntry { header, txn, digest: None }.to_vec().into())));
        });
    }

    fn connect(&mut self, master: ServerId, learner: ServerId, run: &mut Run) -> LinkId {
        // Ids that are free are used again, which limits the number of different states.
        let first = (master.0 * 10 + learner.0) as u64 * 100;
        let link = (first..).map(LinkId).find(|link| !self.links.contains_key(link)).expect("an id is free");
        let ends = [master, learner].map(|owner| Socket { owner, is_open: true, inbox: VecDeque::new() });
        self.links.insert(link, Arc::new(Link { ends, snapshot: None, stream: None }));

        let now = self.now;
        self.call(master, run, |peer, out| peer.accepted(now, link, UNKNOWN_ADDRESS, out));
        link
    }

    /// Closes a member's end of a link. What was on its way there is lost.
    fn close(&mut self, id: ServerId, link: LinkId) {
        let Some(open) = self.links.get_mut(&link).map(Arc::make_mut) else { return };
        let end = usize::from(open.ends[0].owner != id);
        open.ends[end] = Socket { owner: id, is_open: false, inbox: VecDeque::new() };
        if end == End::Master as usize {
            open.stream = None
        } else {
            open.snapshot = None
        }

        if !open.ends[1 - end].is_open {
            self.links.remove(&link);
        }
    }

    fn close_all(&mut self, id: ServerId, end: End) {
        let own = self.links.iter().filter(|(_, link)| link.ends[end as usize].owner == id);
        let own: Vec<LinkId> = own.map(|(link, _)| *link).collect();
        for link in own {
            self.close(id, link);
        }
    }

    fn crash(&mut self, id: ServerId, kept: usize) {
        for end in [End::Master, End::Learner] {
            self.close_all(id, end);
        }
        self.votes.retain(|ballot| ballot.to != id);

        let member = self.member(id);
        member.disk.log.truncate(kept);
        member.disk.durable = kept;
        member.peer = None;
        member.suspicion = None;
        member.listens = None;
        member.dials = None;
    }

    fn call(&mut self, id: ServerId, run: &mut Run, call: impl FnOnce(&mut ZabPeer, &mut Vec<Action>)) {
        let mut out = vec![];
        let peer = self.member(id).peer.as_mut().expect("the member is up");
        let was_transferring = is_transferring(peer);
        call(peer, &mut out);

        // The target must answer later than the transfer has begun, and packets take no time here.
        if is_transferring(peer) && !was_transferring {
            self.now += Duration::from_micros(1);
        }
        self.carry_out(id, out, run);
    }

    fn carry_out(&mut self, id: ServerId, mut actions: Vec<Action>, run: &mut Run) {
        loop {
            let Member { peer, disk, .. } = self.member(id);
            disk.credentials = peer.as_mut().and_then(ZabPeer::take_credentials).or(disk.credentials.take());
            if actions.is_empty() {
                return;
            }

            for action in std::mem::take(&mut actions) {
                if run.crashes_after.take_if(|left| *left == 0).is_some() {
                    self.crash(id, self.members[&id].disk.durable);
                    return;
                }
                run.crashes_after = run.crashes_after.map(|left| left - 1);
                run.actions.push((id, action.clone()));
                self.check_action(id, &action);
                self.act(id, action, run, &mut actions);
            }
        }
    }

    fn act(&mut self, id: ServerId, action: Action, run: &Run, out: &mut Vec<Action>) {
        let now = self.now;
        let member = Arc::make_mut(self.members.get_mut(&id).expect("the server exists"));
        let disk = &mut member.disk;
        let peer = member.peer.as_mut().expect("the member is up");

        match action {
            Action::Notify(to, notification) => {
                let mut annex = VoteAnnex { credentials: disk.credentials.clone(), ..VoteAnnex::default() };
                annex.suspicion = member.suspicion;
                annex.set_membership(&disk.membership);
                let ballot =
                    Ballot { from: id, to, notification, configuration: disk.membership.committed().clone(), annex };
                let to = self.host_of(to);
                if self.peer(to).is_some() {
                    self.votes.push(Ballot { to, ..ballot });
                }
            }
            Action::Retire(why) => panic!("no server is replaced here: {why}"),
            Action::ShowSuspicion(suspicion) => member.suspicion = suspicion,
            Action::Dial(to, port) => self.member(id).dials = Some((self.host_of(to), port)),
            Action::Transition(Transition::Left) => member.dials = None,
            Action::Listen(port) => {
                member.listens = port;
                self.close_all(id, End::Master);
            }
            Action::Send(link, ack)
                if ack.kind == PacketKind::AckEpoch && member.options.dialect == Dialect::ZooKeeper =>
            {
                let promise = Promise { checks_trunc: false, ..Promise::of(&ack) };
                self.send(id, link, promise.attach(Message { auth: None, ..ack }));
            }
            Action::Send(link, message) => self.send(id, link, message),
            Action::Drop(link, _) => self.close(id, link),
            Action::Snapshot(link, upto) => {
                let entries = disk.upto(upto).to_vec();
                let applied = entries.iter().rev().find_map(|(_, record)| proposed_configuration(record));
                let newer = applied.filter(|applied| applied.version() > disk.membership.version());
                let configuration = newer.map_or_else(|| disk.membership.committed().clone(), Arc::new);

                self.send(id, link, Message::about(PacketKind::Snap, upto));
                let link = self.link(link);
                link.snapshot = link.carries().then_some((entries, configuration));
                link.stream = Some(Stream::Complete);
            }
            Action::SendLogRange(link, range) => {
                let mut packets = vec![];
                let checks_trunc = peer.learner_master().is_some_and(|leadership| leadership.checks_trunc(link));
                let stream = match read_log(&disk.log[..disk.durable], range, checks_trunc, run, &mut packets) {
                    Ok(()) => Stream::Complete,
                    Err(_) if packets.is_empty() => Stream::FailedAtOnce,
                    Err(_) => Stream::FailedMidway,
                };

                for packet in packets {
                    self.send(id, link, packet);
                }
                self.link(link).stream = Some(stream);
            }
            Action::Promise(epoch) => disk.accepted = epoch,
            Action::AdoptEpoch(epoch) => disk.current = epoch,
            Action::StoreMembership(membership) => disk.membership = membership,
            Action::Append(records) => {
                disk.log.extend(records.records().map(|(zxid, record)| (zxid, records.bytes().slice_ref(record))));
                peer.logged(records, out);
            }
            Action::Truncate(to) => disk.truncate(peer, now, to, out),
            Action::Load(link, zxid) => {
                let snapshot = self.links.get_mut(&link).and_then(|link| Arc::make_mut(link).snapshot.take());
                let (log, configuration) = snapshot.expect("a snapshot is in flight");
                let mut first = vec![];
                peer.snapshot_arrived(configuration.to_string().as_bytes(), &mut first);

                // What the peer requests now must be done before the snapshot is stored, so this action is repeated
                // after it.
                if !first.is_empty() {
                    self.link(link).snapshot = Some((log, configuration));
                    out.extend(first);
                    out.push(action);
                    return;
                }

                disk.durable = log.len();
                disk.log = log;
                disk.snapshot = zxid;
                peer.loaded();
            }
            Action::Serve => peer.applied(now, peer.committed(), out),
            Action::Commit(upto) => peer.applied(now, upto, out),
            Action::Verify(..) => unreachable!("these leaders have no tree, and send no digest"),
            Action::Deliver(..) | Action::Transition(_) | Action::Learn(_) => {}
        }
    }

    fn send(&mut self, from: ServerId, link: LinkId, message: Message) {
        let works = |link: &&mut Arc<Link>| link.carries() && matches!(link.stream, None | Some(Stream::Complete));
        if let Some(link) = self.links.get_mut(&link).filter(works).map(Arc::make_mut) {
            link.ends[usize::from(link.ends[0].owner == from)].inbox.push_back(message);
        }
    }

    /// Takes the pending steps that `may` allows, and lets `duration` pass in between. `take` carries out each step.
    pub(crate) fn stabilize(
        &mut self,
        duration: Duration,
        may: impl Fn(&Cluster, Step) -> bool,
        mut take: impl FnMut(&mut Cluster, Step),
    ) {
        let end = self.now + duration;
        loop {
            let is_next = |step: &Step| may(self, *step) && !self.loses_packets(*step);
            if let Some(step) = self.pending().into_iter().find(is_next) {
                take(self, step);
                continue;
            }

            let timers = self.peers().filter(|(id, _)| may(self, Step::Tick(*id)));
            let next = timers.filter_map(|(id, peer)| Some((peer.deadline()?, id))).min();
            let Some((at, id)) = next.filter(|(at, _)| *at <= end) else {
                self.now = self.now.max(end);
                return;
            };
            self.now = self.now.max(at);
            take(self, Step::Tick(id));
        }
    }
}

/// Takes a step under ordinary circumstances.
pub(crate) fn take(cluster: &mut Cluster, step: Step) {
    cluster.take(step, &mut Run::default());
}

pub(crate) fn is_transferring(peer: &ZabPeer) -> bool {
    peer.transfer_status() == TransferStatus::Running
}

/// Appends the packets for a range of `log` to `packets`.
fn read_log(
    log: &[Entry],
    range: LogRange,
    checks_trunc: bool,
    run: &Run,
    packets: &mut Vec<Message>,
) -> Result<(), String> {
    let purged = run.purged.min(log.partition_point(|(zxid, _)| *zxid <= range.have));
    let mut walk = LogRangeWalk::new(range, log[..purged].last().map_or(Zxid::ZERO, |(zxid, _)| *zxid))
        .with_checked_trunc(checks_trunc);

    for (zxid, record) in log.iter().take(run.unreadable.unwrap_or(usize::MAX)).skip(purged) {
        let step = walk.next(*zxid, record)?;
        packets.extend(step.first);
        if step.send {
            packets.push(Message::with(PacketKind::Proposal, *zxid, record.clone()));
            packets.push(Message::about(PacketKind::Commit, *zxid));
        }
    }

    packets.extend(walk.end()?);
    Ok(())
}
