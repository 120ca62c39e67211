//! One member of three, driven by the packets of its leaders: its history is truncated, its transfers are
//! interrupted, and it passes its history on to others.

use super::*;
use corral_engine::disk::BlockSize;
use corral_engine::snapshot::fuzzy_range::{FuzzyEnd, FuzzyRange};
use corral_engine::tree::image::Builder;
use corral_engine::txnlog::{Durable, GroupCommit, Position};
use corral_proto::peer::learner::Revalidated;
use corral_proto::peer::vote::VERSION;
use corral_proto::peer::{Notification, PacketKind, PeerState, Vote};
use corral_proto::{TreeDigest, TxnEntry, TxnHeader};
use corral_zab::dialect::{Greeting, Heartbeat};
use corral_zab::election::BootstrapPolicy;
use corral_zab::{Ensemble, LogState, PeerPort, UNKNOWN_ADDRESS, VoteAnnex};
use std::collections::BTreeSet;

const ME: ServerId = ServerId(1);
const LEADER: ServerId = ServerId(3);
pub(super) const START: Zxid = Zxid::new(1, 1);
pub(super) const READ_ONLY_AFTER: Duration = Duration::from_secs(3);
const PROPOSED: [Zxid; 2] = [Zxid::new(2, 1), Zxid::new(2, 2)];

/// The settings of the first of `members` members.
pub(super) fn of_the_first_of(members: i64) -> ReplicaOptions {
    ReplicaOptions {
        peer: PeerOptions {
            is_standalone: members == 1,
            newcomer: BootstrapPolicy::IsNew,
            ..PeerOptions::new(ServerId(1), Duration::from_millis(TICK_MS))
        },
        membership: Membership::of(&Ensemble::of_equals((1..=members).map(ServerId))),
        leader_serves: true,
        early_commit: true,
        read_only_after: Some(READ_ONLY_AFTER),
        hold: HoldOptions::new(Duration::from_secs(1)),
        local_sessions: LocalSessions::Off,
        first_session: FIRST,
        seed: 1,
        access: AccessOptions::default(),
        rules: SequencerOptions::default(),
        reaping: ReaperOptions::default(),
        throttle: None,
        cores: CORES,
    }
}

pub(super) struct TestMember {
    pub(super) tree: Tree,
    pub(super) replica: Replica,
    pub(super) log: GroupCommit,
    pub(super) now: Duration,
    links: u64,
    /// The links that the member has not closed.
    open: BTreeSet<LinkId>,
    /// The packets that the member has sent.
    pub(super) sent: Vec<Message>,
    /// The learner on this link replies to pings.
    pub(super) answers_pings: Option<LinkId>,
}

impl TestMember {
    pub(super) fn new() -> TestMember {
        TestMember::with(of_the_first_of(3))
    }

    pub(super) fn with(options: ReplicaOptions) -> TestMember {
        let mut tree = Tree::new(1);
        tree.apply(&TxnEntry::decode(&record(START)).expect("it was just encoded"), None);
        let mut history = CommittedLog::new();
        history.push(START, &record(START));

        let epochs = MemberEpochs { accepted: 1, current: 1, last: START };
        let replica = Replica::new(options, epochs, history, &mut tree, Duration::ZERO);
        let log = GroupCommit::new(START, BlockSize::DEFAULT, Duration::ZERO);
        TestMember {
            tree,
            replica,
            log,
            now: Duration::ZERO,
            links: 0,
            open: BTreeSet::new(),
            sent: Vec::new(),
            answers_pings: None,
        }
    }

    /// The member's uptime. Its wall clock stands still.
    pub(super) fn clock(&self) -> Now {
        Now { uptime: self.now, wall_ms: 0 }
    }

    /// A member that looks for a leader casts this vote.
    fn on_vote(&mut self, from: ServerId, vote: Vote, round: i64) {
        let now = self.now;
        let notification = Notification { state: PeerState::Looking, vote, round, version: VERSION, config: None };
        self.replica.on_zab_event(now, |zab, out| {
            zab.on_notification(now, from, UNKNOWN_ADDRESS, &notification, &VoteAnnex::default(), out)
        });
    }

    /// The other members cast this vote, which ends the election. Returns the member's commands.
    pub(super) fn elect(&mut self, leader: ServerId, epoch: u32, zxid: Zxid) -> Vec<Action> {
        let round = self.replica.zab().election().round();
        let vote = Vote { leader, zxid, epoch: epoch.into() };
        for other in [2, 3] {
            self.on_vote(ServerId(other), vote, round);
        }

        self.now += Duration::from_millis(200);
        self.replica.tick(self.now);
        self.replica.take_actions()
    }

    /// The member follows the leader of this epoch, up to and including the packet `begin`, which starts the
    /// synchronization.
    pub(super) fn follow(&mut self, epoch: u32, begin: Message) -> LinkId {
        self.follow_elected(epoch - 1, epoch, begin)
    }

    /// As `follow`. `elected_in` is the epoch in the leader's vote. It equals `epoch` if the leader already
    /// leads in it.
    fn follow_elected(&mut self, elected_in: u32, epoch: u32, begin: Message) -> LinkId {
        let link = self.dialed_in(elected_in);
        let protocol = 0x10000i32.to_be_bytes().to_vec();
        self.on_message(link, Message::with(PacketKind::LeaderInfo, Zxid::new(epoch, 0), protocol));
        self.on_message(link, begin);
        link
    }

    fn dialed_in(&mut self, epoch: u32) -> LinkId {
        let commands = self.elect(LEADER, epoch, Zxid::new(epoch, 9));
        assert!(commands.contains(&Action::Dial(LEADER, PeerPort::Quorum)), "{commands:?}");
        let link = self.link();
        self.replica.dialed(self.now, LEADER, Some(link));
        link
    }

    /// The member has elected another one and is connected to it.
    pub(super) fn dialed(&mut self) -> LinkId {
        self.dialed_in(1)
    }

    /// Another member connects to this one, as to a leader.
    pub(super) fn connected(&mut self) -> LinkId {
        let link = self.link();
        self.replica.on_zab_event(self.now, |zab, out| zab.accepted(self.now, link, UNKNOWN_ADDRESS, out));
        link
    }

    /// As `connected`, and these packets arrive on the new link.
    pub(super) fn connected_with(&mut self, packets: impl IntoIterator<Item = Message>) -> LinkId {
        let link = self.connected();
        for packet in packets {
            self.on_message(link, packet);
        }
        link
    }

    fn link(&mut self) -> LinkId {
        self.links += 1;
        self.open.insert(LinkId(self.links));
        LinkId(self.links)
    }

    pub(super) fn is_connected(&self, link: LinkId) -> bool {
        self.open.contains(&link)
    }

    pub(super) fn pass(&mut self, time: Duration) {
        self.now += time;
        self.replica.tick(self.now);
        self.carry_out();
    }

    /// Lets time pass while the first follower often sends pings.
    fn pass_with_followers(&mut self, time: Duration) {
        let until = self.now + time;
        while self.now < until {
            self.on_message(LinkId(1), Message::about(PacketKind::Ping, Zxid(0)));
            self.pass(Duration::from_millis(TICK_MS).min(until - self.now));
        }
    }

    /// The member is elected with this vote. Returns the transactions that it has in memory for learners.
    fn committed_log_as_leader(mut self, epoch: u32, zxid: Zxid) -> Vec<Zxid> {
        let commands = self.elect(ME, epoch, zxid);
        assert!(commands.contains(&Action::Listen(Some(PeerPort::Quorum))), "{commands:?}");
        self.replica.zab().leadership().expect("it was elected").history().iter().map(|(zxid, _)| *zxid).collect()
    }

    pub(super) fn on_message(&mut self, link: LinkId, message: Message) {
        if !self.is_connected(link) {
            return;
        }

        let now = self.clock();
        self.replica.on_message(&self.tree, &mut self.log, now, link, message);

        let at = Position { segment: 1, offset: 4096 };
        while let Some(batch) = self.log.take(self.now) {
            let batch = batch.place(1, at, Position::START, 0, Position::START);
            batch.unshared_runs().for_each(|run| self.replica.replicate(run));
            let durable = Durable::simulated(self.log.last());
            self.replica.durable(&mut self.log, self.now, durable);
        }
        self.carry_out();
    }

    /// The leader of `epoch` ends the synchronization.
    pub(super) fn finish_sync(&mut self, link: LinkId, epoch: u32) {
        self.on_message(link, Message::about(PacketKind::NewLeader, Zxid::new(epoch, 0)));
        self.on_message(link, Message::about(PacketKind::UpToDate, Zxid(-1)));
    }

    /// The leader proposes and commits a transaction.
    pub(super) fn commit(&mut self, link: LinkId, zxid: Zxid, record: Vec<u8>) {
        self.on_message(link, Message::with(PacketKind::Proposal, zxid, record));
        self.on_message(link, Message::about(PacketKind::Commit, zxid));
    }

    /// Connection 1 resumes a session, and the leader confirms it.
    pub(super) fn resume_session(&mut self, link: LinkId, session: SessionId, timeout_ms: i32) {
        self.replica.renew_session(self.clock(), renewal(id(1), Some(session), timeout_ms));
        let valid = Revalidated { session, valid: true }.to_vec();
        self.on_message(link, Message::with(PacketKind::Revalidate, Zxid(-1), valid));
    }

    pub(super) fn request(&mut self, conn: u32, session: SessionId, xid: i32, request: Request<'_>) {
        let now = self.clock();
        let body = request.to_vec();
        let request = write_request(id(conn), session, xid, request.op(), &body);
        self.replica.request(&self.tree, &mut self.log, now, &request);
    }

    pub(super) fn expire(&mut self) -> Vec<SessionId> {
        let now = self.clock();
        self.replica.expire(&self.tree, &mut self.log, now)
    }

    /// Discards the pending actions, and returns the packets of this kind that they would send on `link`.
    pub(super) fn take_sends(&mut self, link: LinkId, kind: PacketKind) -> Vec<Message> {
        let sends = self.replica.take_actions().into_iter().filter_map(|action| match action {
            Action::Send(to, message) if to == link && message.kind == kind => Some(message),
            _ => None,
        });
        sends.collect()
    }

    pub(super) fn apply(&mut self) {
        self.replica.apply(&mut self.tree, ApplyLimits { txns: usize::MAX, bytes: usize::MAX }, self.now, None);
    }

    fn carry_out(&mut self) {
        for command in self.replica.take_actions() {
            match command {
                Action::Serve => {
                    if let Some(hold) = self.replica.serve(&mut self.tree, self.now) {
                        let now = self.clock();
                        self.replica.resume_clients(hold, &self.tree, &mut self.log, now);
                    }
                }
                Action::Truncate(upto) => {
                    self.log = GroupCommit::new(upto, BlockSize::DEFAULT, Duration::ZERO);
                    self.replica.truncated(upto);
                }
                Action::Send(link, ping) if ping.is_heartbeat() && self.answers_pings == Some(link) => {
                    self.on_message(link, Message::about(PacketKind::Ping, ping.zxid));
                }
                Action::Send(_, message) => self.sent.push(message),
                Action::Drop(link, _) => _ = self.open.remove(&link),
                Action::Listen(None) => self.open.clear(),
                _ => {}
            }
        }
    }
}

pub(super) fn record(zxid: Zxid) -> Vec<u8> {
    txn_record(SessionId(7), Xid(0), zxid, Txn::CreateSession { timeout_ms: 4000 })
}

/// A member that follows the leader of epoch 2. Its log has two proposals, and it does not know yet whether
/// they are committed.
fn with_proposals() -> (TestMember, LinkId) {
    let mut member = TestMember::new();
    let link = member.follow(2, Message::about(PacketKind::Diff, START));
    member.finish_sync(link, 2);
    for zxid in PROPOSED {
        member.on_message(link, Message::with(PacketKind::Proposal, zxid, record(zxid)));
    }
    assert_eq!((member.replica.epochs().last, member.tree.last_applied()), (PROPOSED[1], Zxid::new(2, 0)));
    (member, link)
}

/// The vote contains the end of the log, although these transactions are not in the tree yet.
#[test]
fn zookeeper_2845_what_was_logged_counts_in_the_vote_and_is_cut_off_if_it_must_be() {
    let (mut member, link) = with_proposals();
    member.replica.lost(member.now, link, "the link broke");
    let votes: Vec<Zxid> = member
        .replica
        .take_actions()
        .iter()
        .filter_map(|command| match command {
            Action::Notify(_, notification) => Some(notification.vote.zxid),
            _ => None,
        })
        .collect();
    assert_eq!(votes, [PROPOSED[1]; 2]);
    member.follow(3, Message::about(PacketKind::Trunc, START));
    assert_eq!((member.replica.epochs().last, member.log.last()), (START, START));
}

/// The leader may need this member for its quorum, so the member must come back, and must not get the same `TRUNC`
/// again.
#[test]
fn a_member_that_cannot_truncate_asks_that_leader_for_a_snapshot() {
    let mut member = TestMember::new();
    let reported = |member: &mut TestMember, leader: ServerId, epoch: u32| {
        member.elect(leader, 1, Zxid::new(1, 9));
        let link = member.link();
        member.replica.dialed(member.now, leader, Some(link));
        member.on_message(link, Message::with(PacketKind::LeaderInfo, Zxid::new(epoch, 0), vec![0; 4]));
        (link, member.sent.iter().rfind(|message| message.kind == PacketKind::AckEpoch).expect("it has promised").zxid)
    };
    assert_eq!(reported(&mut member, LEADER, 2).1, START);
    member.replica.truncation_refused(member.now, START, "no snapshot is old enough");
    let (link, last) = reported(&mut member, ServerId(2), 3);
    assert_eq!(last, START, "another leader must see the end of the log");
    member.replica.lost(member.now, link, "the link broke");
    assert_eq!(reported(&mut member, LEADER, 4).1, Zxid::ZERO);
}

/// Regression: an Apache leader closed the link to a member with 175,000 active clients, again and again.
#[test]
fn many_active_sessions_are_reported_in_several_packets() {
    let (mut member, link) = with_proposals();
    let Role::Following(following) = &mut member.replica.role else { panic!("it follows") };
    following.touched_sessions.extend((1..=200_000).map(|id| (SessionId(id), TIMEOUT_MS)));
    let lens = |member: &mut TestMember| {
        member.sent.clear();
        member.on_message(link, Message::about(PacketKind::Ping, PROPOSED[1]));
        member.sent.iter().map(|message| message.bytes().len()).collect::<Vec<_>>()
    };
    let max = following::ACTIVE_SESSIONS_BYTES_MAX;
    assert_eq!(lens(&mut member), [max, max, max, 12 * 200_000 - 3 * max]);
    assert_eq!(lens(&mut member), [0], "the leader must hear something");

    member.replica.on_waiting_revalidation(&[1; 12], Duration::ZERO);
    assert_eq!(lens(&mut member), [12], "a session whose resumption waits is reported");
}

/// The `DIFF` packet names the last transaction that will follow. If the link breaks before that, the member
/// must not take this zxid as the end of its own log.
#[test]
fn zookeeper_2355_after_a_diff_that_breaks_off_the_log_ends_with_what_has_arrived() {
    let mut member = TestMember::new();
    let link = member.follow(2, Message::about(PacketKind::Diff, Zxid::new(1, 9)));
    let next = Zxid::new(1, 2);
    member.commit(link, next, record(next));
    member.replica.lost(member.now, link, "the link broke");
    assert_eq!((member.replica.epochs().last, member.log.last()), (next, next));
    assert_eq!(member.replica.epochs().current, 1, "it has not adopted the new epoch");
}

#[test]
fn zookeeper_3642_a_snapshot_that_breaks_off_leaves_the_member_where_it_was() {
    let mut member = TestMember::new();
    let link = member.follow(2, Message::about(PacketKind::Snap, Zxid::new(1, 9)));
    member.replica.zab.progress(member.now, link);
    member.replica.lost(member.now, link, "the link broke");
    assert_eq!((member.replica.epochs().last, member.tree.last_applied()), (START, START));
    // The `DIFF` of the next leader continues from there.
    let link = member.follow(3, Message::about(PacketKind::Diff, Zxid::new(1, 2)));
    let next = Zxid::new(1, 2);
    member.commit(link, next, record(next));
    member.finish_sync(link, 3);
    assert_eq!(member.tree.last_applied(), Zxid::new(3, 0));
    assert_eq!(member.tree.sessions().len(), 1, "both transactions are in the tree");
}

/// The member was synchronized by a `DIFF` and leads next. It must send these transactions to members that
/// lack them.
#[test]
fn zookeeper_4925_what_came_as_a_diff_is_at_hand_for_others() {
    let mut member = TestMember::new();
    let came = [2, 3, 4].map(|counter| Zxid::new(1, counter));
    let link = member.follow(2, Message::about(PacketKind::Diff, came[2]));
    for zxid in came {
        member.commit(link, zxid, record(zxid));
    }
    member.on_message(link, Message::about(PacketKind::NewLeader, Zxid::new(2, 0)));
    member.replica.lost(member.now, link, "the link broke");
    assert_eq!(member.committed_log_as_leader(2, came[2]), [START, came[0], came[1], came[2]]);
}

/// The member had logged two transactions without their commits. The first survived and the second was
/// truncated. The first was then in its log but not in memory, so the member failed an assertion when it was
/// elected.
#[test]
fn after_a_truncation_the_rest_of_the_log_is_in_memory() {
    let (mut member, link) = with_proposals();
    let first = PROPOSED[0];
    member.replica.lost(member.now, link, "the link broke");
    let link = member.follow(3, Message::about(PacketKind::Trunc, first));
    assert_eq!(member.replica.epochs().last, first);
    member.replica.lost(member.now, link, "the link broke");
    assert_eq!(member.committed_log_as_leader(2, first), [START, first]);
}

/// The creation of a session, with this digest of the leader's tree after it.
fn record_with(zxid: Zxid, digest: TreeDigest) -> Vec<u8> {
    let header = TxnHeader { session: SessionId(7), cxid: Xid(0), zxid, time_ms: 0 };
    TxnEntry { header, txn: Txn::CreateSession { timeout_ms: 4000 }, digest: Some(digest) }.to_vec()
}

/// The packets of a leader to a learner that is up to date, and a transaction after which the leader's tree
/// has a different digest.
fn serve_a_difference(member: &mut TestMember, link: LinkId, zxid: Zxid) {
    member.finish_sync(link, 2);
    let other = TreeDigest(member.tree.digest().0 + 1);
    member.commit(link, zxid, record_with(zxid, other));
    member.apply();
}

/// Whichever of the two members is wrong, clients must not see two different trees for long. But one snapshot
/// per epoch is enough.
#[test]
fn a_member_whose_tree_differs_takes_the_leaders_snapshot_once_per_epoch() {
    let mut member = TestMember::new();
    let link = member.follow(2, Message::about(PacketKind::Diff, START));
    serve_a_difference(&mut member, link, Zxid::new(2, 1));
    assert!(member.replica.zab().has_diverged(), "it does not serve clients from this tree");
    assert!(!member.replica.is_serving(), "it does not serve clients from this tree");
    member.carry_out();
    assert!(!member.is_connected(link));
    let had = member.replica.epochs().last;
    let link = member.follow_elected(2, 2, Message::about(PacketKind::Snap, had));
    let claims =
        member.sent.iter().rev().find(|message| message.kind == PacketKind::AckEpoch).expect("it has sent an ACKEPOCH");
    assert_eq!((claims.zxid, claims.bytes().len()), (Zxid::ZERO, 8), "it reports an empty history and a checksum");
    assert_eq!(member.replica.epochs().last, had, "its vote still has the end of its log");
    member.tree = Builder::new(1).finish(had, had, None);
    member.replica.loaded();
    assert!(!member.replica.zab().has_diverged());
    serve_a_difference(&mut member, link, Zxid::new(2, 2));
    assert!(member.is_connected(link), "it stays connected and logs an error");
    assert!(member.replica.is_serving(), "it stays connected and logs an error");
    assert_eq!(member.tree.difference().map(|difference| difference.zxid), Some(Zxid::new(2, 2)));
}

/// ZooKeeper's digest may be wrong, and followers would take that for their own divergence.
#[test]
fn a_new_leader_passes_on_the_digest_of_an_unapplied_proposal_only_if_corral_has_computed_it() {
    for is_corral in [true, false] {
        let mut member = TestMember::new();
        let link = member.follow(2, Message::about(PacketKind::Diff, START));
        let mut new_leader = Message::about(PacketKind::NewLeader, Zxid::new(2, 0));
        if is_corral {
            new_leader = Greeting::corral(Duration::from_millis(TICK_MS)).attach(new_leader);
        }
        member.on_message(link, new_leader);
        member.on_message(link, Message::about(PacketKind::UpToDate, Zxid(-1)));
        let zxid = Zxid::new(2, 1);
        member.on_message(link, Message::with(PacketKind::Proposal, zxid, record_with(zxid, TreeDigest(7))));

        let digest = member.replica.verifier.digest_after(zxid, &member.replica.proposals);
        assert_eq!(digest, is_corral.then_some(TreeDigest(7)));
    }
}

/// The member loads a fuzzy snapshot from the leader of the epoch of `start`.
fn load_fuzzy(member: &mut TestMember, start: Zxid) -> LinkId {
    let link = member.follow(start.epoch(), Message::about(PacketKind::Snap, start));
    member.tree = Builder::new(1).finish_fuzzy(start);
    member.log = GroupCommit::new(start, BlockSize::DEFAULT, Duration::ZERO);
    member.replica.loaded();
    link
}

#[test]
fn a_tree_from_zookeepers_snapshot_may_begin_with_a_skew_unlike_one_from_corral() {
    for is_corral in [true, false] {
        let mut member = TestMember::new();
        let start = Zxid::new(2, 1);
        let link = load_fuzzy(&mut member, start);

        let new_leader = Message::about(PacketKind::NewLeader, Zxid::new(2, 0));
        if is_corral {
            let digest = member.tree.digest();
            let tick = Duration::from_millis(TICK_MS);
            let greeting = Greeting::Corral { tick, digest: Some(digest), keeper_features: Default::default() };
            member.on_message(link, greeting.attach(new_leader));
            member.replica.verify(&mut member.tree, &mut member.log, member.now, link, start, digest);
        } else {
            member.on_message(link, new_leader);
        }
        member.on_message(link, Message::about(PacketKind::UpToDate, Zxid(-1)));
        assert!(member.replica.is_serving());
        assert_eq!(member.tree.skew().is_none(), is_corral);
    }
}

/// The member loads a snapshot without a named end from the leader of `epoch`.
fn load_unnamed(member: &mut TestMember, epoch: u32) -> LinkId {
    let start = Zxid::new(epoch, 1);
    let link = load_fuzzy(member, start);
    member.replica.set_fuzzy_range(&[FuzzyRange { start, end: FuzzyEnd::InEpoch(epoch) }], &member.tree);
    link
}

/// Regression: the member was no candidate although it was ahead of all others, so no leader was elected.
#[test]
fn after_a_snapshot_without_a_named_end_a_member_is_a_candidate_only_with_an_uncommitted_proposal() {
    for is_committed in [false, true] {
        let mut member = TestMember::new();
        // A member whose history is replaced at its own request logs proposals before they are committed.
        member.replica.on_zab_event(member.now, |zab, out| zab.diverged(Duration::ZERO, out));
        let link = load_unnamed(&mut member, 2);
        member.on_message(link, Message::with(PacketKind::Proposal, PROPOSED[1], record(PROPOSED[1])));
        member.on_message(link, Message::about(PacketKind::NewLeader, Zxid::new(2, 0)));
        if is_committed {
            member.on_message(link, Message::about(PacketKind::Commit, PROPOSED[1]));
        }

        member.replica.lost(member.now, link, "the leader has crashed");
        assert_eq!(member.replica.epochs().last, PROPOSED[1]);
        assert_eq!(member.replica.zab().election().vote().zxid, if is_committed { Zxid::ZERO } else { PROPOSED[1] });
    }
}

/// Regression: a ZooKeeper leader that had lost the fuzzy range sent an empty `DIFF`, and the member served.
#[test]
fn a_later_leader_replaces_a_snapshot_without_a_named_end_once() {
    let mut member = TestMember::new();
    for epoch in 2..=4 {
        // The later transfers break off.
        let begin = Message::about(PacketKind::Snap, Zxid::new(epoch, 1));
        let link = if epoch == 2 { load_unnamed(&mut member, epoch) } else { member.follow(epoch, begin) };
        member.replica.lost(member.now, link, "the leader has crashed");
        // By then it votes for that leader again.
        member.pass(Duration::from_millis(TICK_MS));
    }

    let reported = member.sent.iter().filter(|message| message.kind == PacketKind::AckEpoch).map(|ack| ack.zxid);
    assert_eq!(reported.collect::<Vec<_>>(), [START, Zxid::ZERO, Zxid::new(2, 1)]);
}

fn votes(commands: &[Action]) -> bool {
    commands.iter().any(|command| matches!(command, Action::Notify(..)))
}

/// Before the fix, the leader went on leading, and all members waited for its disk although their own disks
/// had space.
#[test]
fn a_leader_with_a_stuck_disk_gives_up_and_does_not_vote_while_it_is_full() {
    for is_full in [false, true] {
        let (mut member, _) = hostile::leads(4);
        let full = LogState { waits_since: Some(member.now), is_full, ..LogState::default() };
        member.replica.on_log_state(member.now, full);
        let timeout = Duration::from_millis(5 * TICK_MS);
        member.replica.tick(member.now + timeout - Duration::from_millis(1));
        assert!(member.replica.take_actions().iter().all(|command| matches!(command, Action::Send(..))));
        member.now += timeout + Duration::from_millis(TICK_MS);
        member.replica.tick(member.now);
        let commands = member.replica.take_actions();
        assert!(commands.contains(&Action::Listen(None)), "{commands:?}");
        assert_eq!(votes(&commands), !is_full, "it votes unless its disk is full");
        member.replica.on_log_state(member.now, LogState::default());
        let commands = member.replica.take_actions();
        assert_eq!(votes(&commands), is_full, "it votes again once the disk works");
    }
}

/// A burst of writes may fill the queue of any disk. Only a leader that stays behind slows the others.
#[test]
fn a_leader_whose_disk_stays_slower_than_the_others_gives_up() {
    let (mut member, link) = hostile::leads(4);
    let behind = LogState { is_behind: true, ..LogState::default() };
    member.replica.take_actions();
    let mut passes = |ticks: u32, state| {
        for _ in 0..2 * ticks {
            member.replica.on_log_state(member.now, state);
            member.now += Duration::from_millis(TICK_MS / 2);
            member.replica.zab.progress(member.now, link);
            member.replica.tick(member.now);
        }
        member.replica.take_actions().contains(&Action::Listen(None))
    };
    assert!(!passes(4, behind));
    assert!(!passes(1, LogState::default()));
    assert!(!passes(4, behind));
    assert!(passes(2, behind));
}

/// Otherwise the member would be elected again after a restart, and all members would wait for its disk
/// again.
#[test]
fn a_member_whose_log_is_full_does_not_vote() {
    let mut member = TestMember::new();
    let full = LogState { is_full: true, ..LogState::default() };
    assert!(votes(&member.replica.take_actions()));
    member.replica.on_log_state(member.now, full);
    let vote = Vote { leader: ServerId(1), zxid: START, epoch: 1 };
    member.on_vote(ServerId(2), vote, 1);
    member.replica.tick(member.now + Duration::from_secs(60));
    assert_eq!(member.replica.take_actions(), []);
    member.replica.on_log_state(member.now, LogState::default());
    assert!(votes(&member.replica.take_actions()));
}

/// Regression: a new member that got its history faster than its disk could take it left its leader, and began again.
#[test]
fn a_member_that_waits_for_its_own_disk_does_not_take_its_leader_for_silent() {
    let (mut member, link) = hostile::follows(3);
    for is_connected in [true, true, true, false] {
        member.pass(Duration::from_millis(4 * TICK_MS));
        if is_connected {
            member.replica.zab.reset_leader_timeout(member.now);
        }
        member.pass(Duration::from_millis(4 * TICK_MS));
        assert_eq!(member.is_connected(link), is_connected);
        if is_connected {
            member.replica.zab.reset_leader_timeout(member.now);
        }
    }
}

fn ping_returning(stamp: Duration) -> Message {
    Heartbeat { stamp: Some(stamp), ..Heartbeat::default() }.attach(Message::about(PacketKind::Ping, START))
}

/// Regression: an observer that went on hearing from its leader served an old tree for as long as its link lagged.
#[test]
fn a_learner_whose_pings_are_late_stops_serving_until_it_has_caught_up() {
    let tick = Duration::from_millis(TICK_MS);
    for lag_per_tick in [Duration::ZERO, tick * 3 / 4] {
        let (mut member, link) = hostile::follows(9);
        let began = member.now;
        for ticks in 1..=12 {
            member.pass(tick);
            let sent = began + (tick - lag_per_tick) * ticks;
            member.on_message(link, ping_returning(sent));
        }
        assert_eq!(member.replica.takes_clients(), lag_per_tick.is_zero());
        member.on_message(link, ping_returning(member.now));
        member.pass(tick);
        assert!(member.replica.takes_clients(), "it has kept its link, and has caught up");
    }
}

/// Regression: stamps were made only in reply to pings, so a long queue towards the learner counted twice against its
/// lease.
#[test]
fn a_learner_sends_stamps_while_no_ping_arrives() {
    let (mut member, link) = hostile::follows(9);
    member.on_message(link, ping_returning(member.now));
    for _ in 0..4 {
        member.pass(Duration::from_millis(TICK_MS / 2));
        let newest = member.sent.last().and_then(|message| Heartbeat::of(message).stamp);
        assert_eq!(newest, Some(member.now));
    }
}

/// Regression: after an interrupted transfer, a member whose newest snapshot was taken at the beginning of an epoch
/// exited.
#[test]
fn a_reloaded_history_may_end_at_the_beginning_of_the_next_epoch() {
    let mut member = TestMember::new();
    let next_epoch = Zxid::new(2, 0);
    for (end, is_same) in [(Zxid(START.0 - 1), false), (Zxid(START.0 + 1), false), (START, true), (next_epoch, true)] {
        assert_eq!(member.replica.reloaded(member.now, end), is_same, "{end}");
    }
    assert_eq!(member.replica.epochs().last, next_epoch);
}

/// Regression: after a pause, a sole voter with observers disconnected its clients, and their sessions expired.
#[test]
fn a_leader_that_is_a_quorum_by_itself_needs_no_lease() {
    assert!(hostile::leads(4).0.replica.lease_end().is_some());
    let ensemble =
        Ensemble::new([(ME, corral_zab::ensemble::Voter { weight: 1, group: None })], [ServerId(9)]).unwrap();
    let mut leader = TestMember::with(ReplicaOptions { membership: Membership::of(&ensemble), ..of_the_first_of(3) });
    leader.pass(Duration::from_secs(1));
    assert!(leader.replica.is_serving());
    assert_eq!(leader.replica.lease_end(), None);
}

#[test]
fn a_leader_that_awaits_a_silent_replacement_takes_no_clients_and_keeps_their_sessions() {
    let mut leader = TestMember::new();
    leader.replica.zab.identify(Credentials::new(1, None));
    leader.elect(ME, 1, START);
    let [follower, replacement] = [leader.connected(), leader.connected()];
    for packet in hostile::follower() {
        leader.on_message(follower, packet);
    }
    leader.on_message(replacement, hostile::info(3));
    leader.on_message(replacement, Message::with(PacketKind::AckEpoch, Zxid::ZERO, vec![0; 4]));
    leader.replica.lost(leader.now, follower, "it has crashed");
    let after = |leader: &mut TestMember, ticks| {
        for _ in 0..2 * ticks {
            leader.pass(Duration::from_millis(TICK_MS / 2));
        }
        let expired = leader.expire();
        (leader.replica.takes_clients(), expired)
    };
    assert_eq!(after(&mut leader, 7), (false, vec![]));
    let now = leader.now;
    leader.replica.step(now, |zab, out| zab.streamed(now, replacement, out));
    leader.on_message(replacement, Message::about(PacketKind::Ack, Zxid::new(2, 0)));
    assert_eq!(after(&mut leader, 1), (true, vec![]));
    assert_eq!(after(&mut leader, 3), (true, vec![]), "no quorum has answered since the deadline");

    // It has been without a quorum for more than `syncLimit`, so its links get that long to recover.
    leader.answers_pings = Some(replacement);
    assert_eq!(after(&mut leader, 5), (true, vec![]));
    assert_eq!(after(&mut leader, 1), (true, vec![]));
    assert_eq!(after(&mut leader, 1), (true, vec![SessionId(7)]));
}

/// Regression: the acknowledgements of an Apache follower waited behind its large writes, and those for its
/// acknowledgements.
#[test]
fn a_large_write_that_is_shed_fails_in_its_place() {
    let (mut leader, link) = hostile::leads(4);
    for request in [hostile::create_session(), hostile::forwarded(SessionId(77), OpCode::Error, &[])] {
        leader.on_message(link, request);
    }
    // The log takes its batch with the next packet.
    leader.on_message(link, Message::about(PacketKind::Ping, START));
    let txns: Vec<_> =
        leader.replica.proposals.iter().map(|logged| TxnEntry::decode(&logged.record).unwrap().txn).collect();
    assert_eq!(
        txns,
        [Txn::CreateSession { timeout_ms: 9000 }, Txn::Error(corral_proto::ErrorCode::ThrottledOp.code())]
    );
}

/// Regression: a leader that woke up after it was replaced synchronized a new observer, which then served the stale
/// tree.
#[test]
fn a_leader_that_was_paused_until_its_followers_left_gives_up_at_once() {
    for (ticks, leads) in [(4, true), (7, false)] {
        let (mut leader, link) = hostile::leads(4);
        leader.now += Duration::from_millis(ticks * TICK_MS);
        // This packet has waited in the socket during the pause.
        leader.on_message(link, Message::about(PacketKind::Ping, Zxid(0)));
        leader.pass(Duration::ZERO);
        assert_eq!(leader.replica.zab().leadership().is_some(), leads, "after {ticks} ticks");
    }
}

/// Before the fix, a learner was given up after a fixed time although it made progress, and started again
/// from nothing.
#[test]
fn a_learner_that_reads_its_data_is_not_late_and_gets_more_time_at_the_next_attempt() {
    let (mut leader, _) = hostile::leads(4);
    let limit = Duration::from_millis(15 * TICK_MS);
    let joins = |leader: &mut TestMember, bytes: u64, silent: Duration| {
        let link = leader.connected_with([hostile::info(3), hostile::promise(Zxid::new(1, 0))]);
        for _ in 0..10 {
            leader.pass_with_followers(limit - Duration::from_millis(TICK_MS));
            leader.replica.zab.sent(leader.now, link, None);
            assert!(leader.is_connected(link), "it reads what it is sent");
        }
        leader.replica.on_zab_event(leader.now, |zab, out| zab.streamed(leader.now, link, out));
        // Data that fits into the socket buffer after that, such as pings, does not prove that the learner is
        // alive.
        leader.replica.zab.sent(leader.now, link, Some(bytes));
        for part in [silent / 2, silent - silent / 2] {
            leader.replica.zab.sent(leader.now, link, Some(bytes));
            leader.pass_with_followers(part);
        }
        leader.is_connected(link)
    };
    assert!(!joins(&mut leader, 1000, limit + Duration::from_millis(TICK_MS)));
    assert!(
        joins(&mut leader, 1000, limit + Duration::from_millis(TICK_MS)),
        "the next attempt may take twice as long"
    );
    for (seconds, stays) in [(9, true), (11, false)] {
        let silent = limit + Duration::from_secs(seconds);
        assert_eq!(joins(&mut hostile::leads(4).0, 320 << 20, silent), stays, "a large snapshot takes longer to write");
    }
}

/// `leader.maxTimeToWaitForEpoch`. A voter that has just started is in an earlier round. It says nothing about the
/// election that this member has won.
#[test]
fn a_leader_without_a_quorum_gives_up_if_a_voter_looks_for_a_leader_again() {
    let peer = PeerOptions { epoch_wait: Some(Duration::from_secs(1)), ..of_the_first_of(3).peer };
    let mut member = TestMember::with(ReplicaOptions { peer, ..of_the_first_of(3) });
    member.elect(ME, 1, START);
    let round = member.replica.zab().election().round();
    let mut leads_after = |ms, from, round| {
        member.now += Duration::from_millis(ms);
        member.on_vote(ServerId(from), Vote { leader: ServerId(from), zxid: START, epoch: 1 }, round);
        matches!(member.replica.role, Role::Leading(_))
    };
    assert!(leads_after(900, 2, round + 1));
    assert!(leads_after(100, 2, round));
    assert!(leads_after(0, 9, round + 1));
    assert!(!leads_after(0, 2, round + 1));

    let mut member = TestMember::new();
    member.elect(ME, 1, START);
    let vote = Vote { leader: ServerId(2), zxid: START, epoch: 1 };
    let round = member.replica.zab().election().round() + 1;
    for leads in [true, false] {
        member.on_vote(ServerId(2), vote, round);
        assert_eq!(matches!(member.replica.role, Role::Leading(_)), leads, "by default it waits for half a tick");
        member.now += Duration::from_millis(TICK_MS / 2);
    }
}

/// Regression: one server grew into three, and its first transfer to a new member broke off. It had adopted the new
/// epoch, so it no longer looked like a server that had always been alone, and the new member did not count for it ever
/// after.
#[test]
fn a_leader_adopts_its_epoch_only_when_a_quorum_has_its_history() {
    let (mut member, link) = hostile::leads(2);
    assert!(
        member.sent.iter().any(|message| message.kind == PacketKind::NewLeader),
        "the follower is sent the history"
    );
    assert_eq!(member.replica.epochs().current, 1);
    member.on_message(link, Message::about(PacketKind::Ack, Zxid::new(2, 0)));
    assert_eq!(member.replica.epochs().current, 2);
}
