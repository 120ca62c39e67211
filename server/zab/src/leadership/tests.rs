//! Tests a leader packet by packet: whom it waits for, what it sends to whom, and when.

mod runs;

use super::LeaderAction::*;
use super::*;
use crate::{Ensemble, Membership};
use bytes::Bytes;
use corral_engine::txnlog::RecordRun;

const ME: ServerId = ServerId(3);
const A: LinkId = LinkId(1);
const B: LinkId = LinkId(2);

fn bytes(zxid: Zxid) -> Bytes {
    zxid.to_string().into_bytes().into()
}

fn about(kind: PacketKind, zxid: Zxid) -> Message {
    Message::about(kind, zxid)
}

fn proposal(zxid: Zxid) -> Message {
    Message::with(PacketKind::Proposal, zxid, bytes(zxid))
}

fn info(kind: PacketKind, sid: i64, accepted: u32) -> Message {
    use corral_proto::Jute;
    let info = LearnerInfo { sid: ServerId(sid), protocol: PROTOCOL, config_version: 0 };
    Message::with(kind, Zxid::new(accepted, 0), info.to_vec())
}

fn ack_epoch(have: Zxid, current: i32) -> Message {
    Message::with(PacketKind::AckEpoch, have, current.to_be_bytes().to_vec())
}

struct Rig(Leadership);

impl Rig {
    /// Server 3 of three voters, with an observer (9). Its log has three transactions of epoch 2, all in
    /// memory.
    fn new() -> Rig {
        let voter = |id| (ServerId(id), super::super::ensemble::Voter { weight: 1, group: None });
        let ensemble = Ensemble::new((1..=3).map(voter), [ServerId(9)]).unwrap();
        let mut recent = CommittedLog::new();
        for counter in 1..=3 {
            let zxid = Zxid::new(2, counter);
            recent.push(zxid, &bytes(zxid));
        }
        let epochs = MemberEpochs { accepted: 2, current: 2, last: Zxid::new(2, 3) };
        let mut out = vec![];
        let mut leadership = Leadership::new(ME, Membership::of(&ensemble), epochs, recent);
        leadership.discover(&mut out);
        assert_eq!(out, [], "a single voter is no quorum");
        Rig(leadership)
    }

    fn on_message(&mut self, link: LinkId, message: Message) -> Vec<LeaderAction> {
        let mut out = vec![];
        self.0.on_message(link, message, &mut out);
        out
    }

    fn comes(&mut self, link: LinkId, kind: PacketKind, sid: i64, accepted: u32) -> Vec<LeaderAction> {
        self.0.connected(link);
        self.on_message(link, info(kind, sid, accepted))
    }

    fn durable(&mut self, upto: Zxid) -> Vec<LeaderAction> {
        let mut out = vec![];
        self.0.durable(Durable::simulated(upto), &mut out);
        out
    }

    fn propose(&mut self, zxid: Zxid) -> Vec<LeaderAction> {
        let mut out = vec![];
        assert_eq!(self.0.assign_zxid(u32::MAX), Some(zxid));
        self.0.propose(RecordRun::single(zxid, bytes(zxid)), &mut |link, message| out.push(Send(link, message)));
        out
    }

    fn streamed(&mut self, link: LinkId) -> Vec<LeaderAction> {
        let mut out = vec![];
        self.0.streamed(link, &mut out);
        out
    }

    /// Server 2 joins with the leader's history. Returns the reply to its acknowledgement of the epoch.
    fn add_follower(&mut self, link: LinkId) -> Vec<LeaderAction> {
        self.comes(link, PacketKind::FollowerInfo, 2, 2);
        self.on_message(link, ack_epoch(Zxid::new(2, 3), 2));
        self.on_message(link, about(PacketKind::Ack, Zxid::new(3, 0)))
    }

    /// Server 1 follows on link A, and epoch 3 is established.
    fn established() -> Rig {
        let mut rig = Rig::new();
        rig.comes(A, PacketKind::FollowerInfo, 1, 2);
        rig.on_message(A, ack_epoch(Zxid::new(2, 3), 2));
        let actions = rig.on_message(A, about(PacketKind::Ack, Zxid::new(3, 0)));
        assert_eq!(actions, [AdoptEpoch(3), Serve(3), Send(A, UP_TO_DATE)]);
        rig
    }
}

#[test]
fn a_quorum_starts_an_epoch_newer_than_all_promised_and_the_leader_promises_it_before_it_announces_it() {
    let mut rig = Rig::new();
    assert_eq!(rig.comes(B, PacketKind::ObserverInfo, 9, 8), [], "an observer does not count for the quorum");
    let actions = rig.comes(A, PacketKind::FollowerInfo, 1, 6);
    let leader_info = Message::with(PacketKind::LeaderInfo, Zxid::new(9, 0), PROTOCOL.to_be_bytes().to_vec());
    assert_eq!(actions, [Promise(9), Send(A, leader_info.clone()), Send(B, leader_info)]);
}

#[test]
fn zookeeper_3104_a_learner_is_sent_what_it_lacks_then_newleader_then_new_proposals() {
    let mut rig = Rig::new();
    rig.comes(A, PacketKind::FollowerInfo, 1, 2);
    let two = Zxid::new(2, 2);
    let three = Zxid::new(2, 3);
    let new = Zxid::new(3, 0);
    let sent = [
        about(PacketKind::Diff, three),
        proposal(two),
        about(PacketKind::Commit, two),
        proposal(three),
        about(PacketKind::Commit, three),
        about(PacketKind::NewLeader, new),
    ];
    assert_eq!(rig.on_message(A, ack_epoch(Zxid::new(2, 1), 2)), sent.map(|message| Send(A, message)));
    assert_eq!(rig.on_message(A, about(PacketKind::Ack, new)), [AdoptEpoch(3), Serve(3), Send(A, UP_TO_DATE)]);
    assert_eq!(rig.on_message(A, about(PacketKind::Ack, new)), [], "every learner acknowledges the epoch twice");
}

#[test]
fn a_learner_that_is_ahead_is_disconnected() {
    for (have, current) in [(Zxid::new(2, 4), 2), (Zxid::new(1, 1), 3)] {
        let mut rig = Rig::new();
        rig.comes(A, PacketKind::FollowerInfo, 1, 2);
        let actions = rig.on_message(A, ack_epoch(have, current));
        assert!(matches!(&actions[..], [Drop(A, why)] if why.contains("ahead")), "{actions:?}");
    }
}

/// The member may have promised the same epoch to another candidate. Two leaders of one epoch would break the
/// protocol.
#[test]
fn an_earlier_promise_of_the_same_epoch_does_not_count() {
    let mut rig = Rig::new();
    rig.comes(A, PacketKind::FollowerInfo, 1, 2);
    assert_eq!(rig.on_message(A, ack_epoch(Zxid::new(2, 3), -1)), []);
    assert!(!rig.0.is_established());
}

#[test]
fn the_leader_gives_up_for_a_voter_that_promised_a_later_epoch_but_not_for_an_observer() {
    let mut rig = Rig::established();
    assert!(matches!(&rig.comes(B, PacketKind::ObserverInfo, 9, 7)[..], [Send(B, _)]));
    let actions = rig.comes(LinkId(3), PacketKind::FollowerInfo, 2, 7);
    assert!(matches!(&actions[..], [GiveUp(_, why)] if why.contains("epoch 7")), "{actions:?}");
}

#[test]
fn transactions_on_a_quorum_are_committed_in_order() {
    let mut rig = Rig::established();
    let one = Zxid::new(3, 1);
    let two = Zxid::new(3, 2);
    assert_eq!(rig.propose(one), [Send(A, proposal(one))]);
    rig.propose(two);
    // The follower's disk is faster. A quorum needs two of three, so the commit waits for the leader's own
    // disk.
    assert_eq!(rig.on_message(A, about(PacketKind::Ack, one)), []);
    assert_eq!(rig.on_message(A, about(PacketKind::Ack, two)), []);
    assert_eq!(rig.durable(one), [Send(A, about(PacketKind::Commit, one)), Commit(one)]);
    assert_eq!(rig.durable(two), [Send(A, about(PacketKind::Commit, two)), Commit(two)]);
}

#[test]
fn a_quorum_can_commit_before_the_leaders_own_disk() {
    let mut rig = Rig::established();
    assert_eq!(rig.add_follower(B), [Send(B, UP_TO_DATE)]);
    let one = Zxid::new(3, 1);
    rig.propose(one);
    rig.on_message(A, about(PacketKind::Ack, one));
    let commit = |link| Send(link, about(PacketKind::Commit, one));
    assert_eq!(rig.on_message(B, about(PacketKind::Ack, one)), [commit(A), commit(B), Commit(one)]);
    assert_eq!(rig.durable(one), []);
}

#[test]
fn a_new_follower_gets_outstanding_proposals_and_an_observer_gets_them_when_committed() {
    let mut rig = Rig::established();
    let one = Zxid::new(3, 1);
    rig.propose(one);
    rig.comes(B, PacketKind::FollowerInfo, 2, 2);
    let actions = rig.on_message(B, ack_epoch(Zxid::new(2, 3), 2));
    let last_two = [Send(B, proposal(one)), Send(B, about(PacketKind::NewLeader, Zxid::new(3, 0)))];
    assert!(actions.ends_with(&last_two), "{actions:?}");
    let observer = LinkId(7);
    rig.comes(observer, PacketKind::ObserverInfo, 9, 2);
    let actions = rig.on_message(observer, ack_epoch(Zxid::new(2, 3), 2));
    assert!(!actions.contains(&Send(observer, proposal(one))));
    rig.on_message(A, about(PacketKind::Ack, one));
    let actions = rig.durable(one);
    let inform = Message { kind: PacketKind::Inform, ..proposal(one) };
    assert!(actions.contains(&Send(observer, inform)));
    assert!(actions.contains(&Send(B, about(PacketKind::Commit, one))));
}

/// Found by the simulation. The voter truncates what it had acknowledged before, so that does not count until
/// it has it again.
#[test]
fn acknowledgements_from_an_earlier_link_do_not_count() {
    let mut rig = Rig::established();
    let one = Zxid::new(3, 1);
    rig.propose(one);
    assert_eq!(rig.on_message(A, about(PacketKind::Ack, one)), []);
    rig.0.connected(B);
    let actions = rig.on_message(B, info(PacketKind::FollowerInfo, 1, 3));
    assert!(matches!(&actions[..], [Drop(A, _), Send(B, _)]), "the older link is closed: {actions:?}");
    assert_eq!(rig.on_message(A, about(PacketKind::Ack, one)), []);
    rig.on_message(B, ack_epoch(one, -1));
    assert_eq!(rig.durable(one), [], "the leader's own disk is no quorum");
    rig.on_message(B, about(PacketKind::Ack, Zxid::new(3, 0)));
    assert_eq!(rig.on_message(B, about(PacketKind::Ack, one)), [Send(B, about(PacketKind::Commit, one)), Commit(one)]);
}

/// Returns what server 2 is sent if it connects on link B with history up to `have`, while the log reaches
/// back to `reach`.
fn sync_with_log(rig: &mut Rig, have: Zxid, reach: Option<Zxid>) -> Vec<LeaderAction> {
    rig.0.set_log_reach(LogReach { usual: reach, whole: reach });
    rig.comes(B, PacketKind::FollowerInfo, 2, 2);
    rig.on_message(B, ack_epoch(have, 1))
}

#[test]
fn a_learner_behind_the_memory_is_sent_the_log_and_then_the_memory() {
    let [have, one, two, three] = [Zxid::new(1, 5), Zxid::new(2, 1), Zxid::new(2, 2), Zxid::new(2, 3)];
    let mut rig = Rig::established();
    rig.propose(Zxid::new(3, 1));
    let actions = sync_with_log(&mut rig, have, Some(have));
    let sid = ServerId(2);
    let commit = |zxid| about(PacketKind::Commit, zxid);
    let log_range = LogRange { sid, have, have_crc: None, upto: one, newest: three, continues: false };
    assert_eq!(actions, [SendLogRange(B, log_range)]);
    let sent = [proposal(two), commit(two), proposal(three), commit(three), proposal(Zxid::new(3, 1))];
    let end = about(PacketKind::NewLeader, Zxid::new(3, 0));
    assert_eq!(rig.streamed(B), sent.into_iter().chain([end]).map(|message| Send(B, message)).collect::<Vec<_>>());
}

/// Nothing collects in memory for a learner that takes a snapshot, however long that takes: what was committed
/// meanwhile comes from the log.
#[test]
fn what_follows_a_snapshot_comes_from_the_log_until_little_is_left() {
    let mut rig = Rig::established();
    // A quarter of this is more than 1,100 of these transactions, and less than 1,500.
    rig.0.history = CommittedLog::keeping(500, 60_000);
    let z = |counter| Zxid::new(3, counter);
    let commits = |rig: &mut Rig, counters: std::ops::RangeInclusive<u32>| {
        for counter in counters {
            rig.propose(z(counter));
            let actions = rig.on_message(A, about(PacketKind::Ack, z(counter)));
            assert!(actions.iter().all(|action| !matches!(action, Send(B, _))), "{actions:?}");
            rig.durable(z(counter));
        }
    };
    let log_range = |from, upto| {
        let sid = ServerId(2);
        let have = z(from);
        let upto = z(upto);
        SendLogRange(B, LogRange { sid, have, have_crc: None, upto, newest: upto, continues: true })
    };
    assert_eq!(sync_with_log(&mut rig, Zxid::ZERO, None), [Snapshot(B, z(0))]);
    commits(&mut rig, 1..=1500);
    assert_eq!(rig.0.needed_from(), Some(z(0)));
    assert_eq!(rig.streamed(B), [log_range(0, 1500)]);
    commits(&mut rig, 1501..=2600);
    let end = Send(B, about(PacketKind::NewLeader, z(0)));
    assert_eq!(rig.streamed(B), [log_range(1500, 2600), end]);
    assert_eq!(rig.propose(z(2601)).len(), 2, "from now on it gets new proposals");
    assert_eq!(rig.0.needed_from(), Some(z(1500)), "the last range is still read");
    assert_eq!((rig.streamed(B), rig.0.needed_from()), (vec![], None));
}

/// A quorum of others can be far ahead of the leader's own disk.
#[test]
fn a_learner_pauses_while_what_follows_its_snapshot_is_not_on_the_leaders_disk() {
    let mut rig = Rig::established();
    let other = LinkId(5);
    let end = Zxid::new(3, 1500);
    rig.add_follower(other);
    rig.0.history = CommittedLog::keeping(500, 60_000);
    rig.comes(B, PacketKind::ObserverInfo, 9, 2);
    assert_eq!(rig.on_message(B, ack_epoch(Zxid::ZERO, 0)), [Snapshot(B, Zxid::new(3, 0))]);
    for counter in 1..=1500 {
        rig.propose(Zxid::new(3, counter));
    }
    rig.on_message(A, about(PacketKind::Ack, end));
    rig.on_message(other, about(PacketKind::Ack, end));
    assert_eq!((rig.0.committed(), rig.streamed(B)), (end, vec![]));
    assert_eq!((rig.0.synchronizing(B), rig.0.needed_from()), (Some(ServerId(9)), Some(Zxid::new(3, 0))));
    let upto = Zxid::new(3, 700);
    let log_range =
        LogRange { sid: ServerId(9), have: Zxid::new(3, 0), have_crc: None, upto, newest: end, continues: true };
    assert_eq!(rig.durable(upto), [SendLogRange(B, log_range)]);
}

#[test]
fn a_learner_connects_again_if_what_follows_its_snapshot_is_gone() {
    let mut rig = Rig::established();
    sync_with_log(&mut rig, Zxid::ZERO, None);
    for counter in 1..=1500 {
        rig.propose(Zxid::new(3, counter));
    }
    rig.on_message(A, about(PacketKind::Ack, Zxid::new(3, 1500)));
    rig.durable(Zxid::new(3, 1500));
    assert!(matches!(rig.streamed(B)[..], [SendLogRange(B, _), ..]));
    let mut actions = vec![];
    rig.0.log_lacks(B, &mut actions);
    assert!(matches!(&actions[..], [Drop(B, why)] if why.contains("needs a new snapshot")), "{actions:?}");
    assert_eq!(rig.0.learner(B), None);
}

#[test]
fn the_log_is_read_only_for_learners_that_need_it_and_that_it_reaches() {
    let from_log = |have, reach| {
        let actions = sync_with_log(&mut Rig::established(), have, reach);
        actions.iter().any(|action| matches!(action, SendLogRange(..)))
    };
    let early = Zxid::new(1, 5);
    let late = Zxid::new(1, 6);
    assert!(from_log(late, Some(early)));
    assert!(from_log(early, Some(early)));
    assert!(from_log(Zxid::new(2, 0), Some(early)));
    assert!(!from_log(early, Some(late)), "the log starts later");
    assert!(!from_log(early, None), "the log is not offered");
    assert!(!from_log(Zxid::new(2, 1), Some(early)), "memory is enough");
    assert!(!from_log(Zxid::new(2, 9), Some(early)), "the learner has more and truncates");
    assert!(!from_log(Zxid::ZERO, Some(Zxid::ZERO)), "a learner without history gets a snapshot");
}

#[test]
fn a_learner_that_holds_clients_gets_the_whole_log_although_the_leaders_disk_lags() {
    let [early, late] = [Zxid::new(1, 5), Zxid::new(1, 6)];
    let first_range = |promise: Message, lags: bool| {
        let mut rig = Rig::established();
        rig.0.set_log_reach(LogReach { usual: Some(late), whole: Some(early) });
        if lags {
            rig.0.history.forget();
            rig.0.history.push(Zxid::new(3, 1), &bytes(Zxid::new(3, 1)));
        }

        rig.comes(B, PacketKind::FollowerInfo, 2, 2);
        match &rig.on_message(B, promise)[..] {
            [SendLogRange(B, range)] => Some(range.upto),
            _ => None,
        }
    };

    let holding = || crate::dialect::Promise { holds_clients: true, ..Default::default() }.attach(ack_epoch(early, 1));
    assert_eq!(first_range(ack_epoch(early, 1), false), None);
    assert_eq!(first_range(holding(), false), Some(Zxid::new(2, 1)));
    assert_eq!(first_range(holding(), true), Some(Zxid::new(2, 3)));
}

#[test]
fn after_a_failed_log_stream_a_learner_gets_a_snapshot_and_later_the_log_again() {
    let mut rig = Rig::established();
    let have = Zxid::new(1, 5);
    assert!(matches!(sync_with_log(&mut rig, have, Some(have))[0], SendLogRange(B, _)));
    rig.0.log_failed(B);
    rig.0.disconnected(B, &mut vec![]);
    for (sid, is_snapshot) in [(1, false), (2, true), (2, false)] {
        let link = LinkId(5);
        rig.comes(link, PacketKind::FollowerInfo, sid, 2);
        let actions = rig.on_message(link, ack_epoch(have, 1));
        assert_eq!(actions.contains(&Snapshot(link, Zxid::new(3, 0))), is_snapshot, "{sid}: {actions:?}");
        rig.0.disconnected(link, &mut vec![]);
    }
}

#[test]
fn if_the_log_lacks_the_range_the_learner_gets_a_snapshot_on_the_same_link() {
    let mut rig = Rig::established();
    let have = Zxid::new(1, 5);
    assert!(matches!(sync_with_log(&mut rig, have, Some(have))[0], SendLogRange(B, _)));
    let mut actions = vec![];
    rig.0.log_lacks(B, &mut actions);
    assert_eq!(actions, [Snapshot(B, Zxid::new(3, 0))]);
    assert_eq!(rig.streamed(B), [Send(B, Message::about(PacketKind::NewLeader, Zxid::new(3, 0)))]);
}

/// Before, only members were recorded, and a learner outside the configuration was offered the same log again
/// and again.
#[test]
fn a_learner_outside_the_configuration_gets_a_snapshot_if_the_log_fails() {
    let mut rig = Rig::established();
    let have = Zxid::new(1, 5);
    rig.0.set_log_reach(LogReach { usual: Some(have), whole: Some(have) });
    rig.comes(B, PacketKind::ObserverInfo, 77, 2);
    assert!(matches!(rig.on_message(B, ack_epoch(have, 1))[0], SendLogRange(B, _)));
    let mut actions = vec![];
    rig.0.log_lacks(B, &mut actions);
    assert_eq!(actions[0], Snapshot(B, Zxid::new(3, 0)), "{actions:?}");
}

#[test]
fn a_log_that_fails_for_many_learners_is_no_longer_read_and_the_list_of_them_is_bounded() {
    let mut rig = Rig::established();
    let have = Zxid::new(1, 5);
    let mut offered = 0;
    for stranger in 100..100 + 2 * sending::LOG_LACKS_MAX as i64 {
        let link = LinkId(stranger as u64);
        rig.0.set_log_reach(LogReach { usual: Some(have), whole: Some(have) });
        rig.comes(link, PacketKind::ObserverInfo, stranger, 2);
        if matches!(rig.on_message(link, ack_epoch(have, 1))[0], SendLogRange(..)) {
            offered += 1;
            rig.0.log_failed(link);
        }
        rig.0.disconnected(link, &mut vec![]);
    }
    assert_eq!((offered, rig.0.log_sync_failed.len()), (sending::LOG_LACKS_MAX, sending::LOG_LACKS_MAX));
}

/// Two of three servers had restarted with empty disks, and reused zxids of the third server's history for
/// other transactions. The third was told that it lacked nothing, and it served data that the others did not
/// have.
#[test]
fn a_different_transaction_under_the_same_zxid_is_detected() {
    let have = Zxid::new(2, 3);
    for (own, theirs, is_same) in [(&b"one"[..], &b"one"[..], true), (b"one", b"another", false)] {
        let mut rig = Rig::established();
        rig.0.history.forget();
        rig.0.history.push(have, own);
        rig.comes(B, PacketKind::FollowerInfo, 2, 2);
        let data = [2i32.to_be_bytes(), crc32c::crc32c(theirs).to_be_bytes()].concat();
        let actions = rig.on_message(B, Message::with(PacketKind::AckEpoch, have, data));
        let is_diff =
            actions.iter().any(|action| matches!(action, Send(B, message) if message.kind == PacketKind::Diff));
        let is_snapshot = actions.iter().any(|action| matches!(action, Snapshot(B, _)));
        assert_eq!((is_diff, is_snapshot), (is_same, !is_same), "{actions:?}");
    }
}

/// A quorum of others may be faster than the leader's own disk. The leader cannot read from its disk what is
/// not there yet.
#[test]
fn the_log_is_read_only_up_to_what_is_durable() {
    let mut rig = Rig::established();
    rig.0.history.forget();
    let one = Zxid::new(3, 1);
    let two = Zxid::new(3, 2);
    let have = Zxid::new(1, 5);
    let log_range = |rig: &Rig| rig.0.log_range(ServerId(2), have).map(|log_range| log_range.upto);
    rig.0.set_log_reach(LogReach { usual: Some(have), whole: Some(have) });
    assert_eq!(log_range(&rig), Some(Zxid::new(2, 3)), "memory is empty, and the log has everything");
    rig.comes(B, PacketKind::FollowerInfo, 2, 2);
    rig.on_message(B, ack_epoch(Zxid::new(2, 3), 2));
    rig.streamed(B);
    rig.on_message(B, about(PacketKind::Ack, Zxid::new(3, 0)));
    rig.propose(one);
    rig.propose(two);
    rig.on_message(A, about(PacketKind::Ack, one));
    rig.on_message(B, about(PacketKind::Ack, one));
    assert_eq!((rig.0.committed(), log_range(&rig)), (one, None));
    rig.durable(one);
    assert_eq!(log_range(&rig), Some(one));
}

#[test]
fn all_learners_share_the_memory_of_a_proposal() {
    let mut rig = Rig::established();
    rig.comes(B, PacketKind::FollowerInfo, 2, 2);
    rig.on_message(B, ack_epoch(Zxid::new(2, 3), 2));
    let one = Zxid::new(3, 1);
    let data = bytes(Zxid::new(3, 1));
    let mut out = vec![];
    assert_eq!(rig.0.assign_zxid(u32::MAX), Some(one));
    rig.0.propose(RecordRun::single(one, data.clone()), &mut |link, message| out.push(Send(link, message)));
    let sent: Vec<*const u8> = out
        .iter()
        .map(|action| match action {
            Send(_, message) => message.bytes().as_ptr(),
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(sent, [data.as_ptr(), data.as_ptr()]);
}

#[test]
fn zookeeper_1277_an_epoch_that_is_used_up_ends() {
    let mut rig = Rig::established();
    rig.0.ordered = Zxid::new(3, u32::MAX - 1);
    assert_eq!(rig.0.assign_zxid(u32::MAX), Some(Zxid::new(3, u32::MAX)));
    assert_eq!(rig.0.assign_zxid(u32::MAX), None, "the counter never overflows into the epoch");
    // A standalone server starts the next epoch without an election.
    let me = Membership::of(&Ensemble::of_equals([ME]));
    let mut alone = Leadership::alone(ME, me, Zxid::new(3, u32::MAX - 1));
    assert_eq!(alone.assign_zxid(u32::MAX), Some(Zxid::new(3, u32::MAX)));
    assert_eq!(alone.assign_zxid(u32::MAX), Some(Zxid::new(4, 1)));
}

/// A learner that is slower than the others acknowledges transactions that are already committed. After that
/// it has nothing left to acknowledge.
#[test]
fn an_acknowledgement_after_the_commit_is_still_recorded() {
    let mut rig = Rig::established();
    rig.add_follower(B);
    let one = Zxid::new(3, 1);
    rig.propose(one);
    rig.durable(one);
    rig.on_message(A, about(PacketKind::Ack, one));
    assert_eq!((rig.0.committed(), rig.0.acknowledged(B)), (one, Some(Zxid::new(3, 0))));
    assert_eq!(rig.on_message(B, about(PacketKind::Ack, one)), []);
    assert_eq!(rig.0.acknowledged(B), Some(one));
}

#[test]
fn a_sync_is_answered_right_after_the_commit_that_it_waits_for() {
    let mut rig = Rig::established();
    let sync = |rig: &mut Rig| {
        let mut out = vec![];
        rig.0.sync(A, None, Round::default(), &mut out);
        out
    };
    assert_eq!(sync(&mut rig), [Send(A, SYNCED)], "nothing is outstanding");
    let one = Zxid::new(3, 1);
    let two = Zxid::new(3, 2);
    rig.propose(one);
    assert_eq!(sync(&mut rig), []);
    rig.propose(two);
    rig.durable(two);
    assert_eq!(
        rig.on_message(A, about(PacketKind::Ack, two)),
        [
            Send(A, about(PacketKind::Commit, one)),
            Send(A, SYNCED),
            Send(A, about(PacketKind::Commit, two)),
            Commit(two)
        ]
    );
}

#[test]
fn a_standalone_server_commits_what_is_durable_on_its_own_disk() {
    let mut alone = Leadership::alone(ME, Membership::of(&Ensemble::of_equals([ME])), Zxid(5));
    let mut out = vec![];
    assert_eq!((alone.assign_zxid(u32::MAX), alone.assign_zxid(u32::MAX)), (Some(Zxid(6)), Some(Zxid(7))));
    for zxid in [6, 7] {
        alone.propose(RecordRun::single(Zxid(zxid), bytes(Zxid(zxid))), &mut |_, _| unreachable!());
    }
    alone.durable(Durable::simulated(Zxid(6)), &mut out);
    assert_eq!(out, [Commit(Zxid(6))]);
}

#[test]
fn an_invalid_packet_closes_the_link_and_has_no_other_effect() {
    let mut rig = Rig::established();
    for message in [
        about(PacketKind::Ack, Zxid::new(3, 99)),
        about(PacketKind::UpToDate, Zxid::ZERO),
        info(PacketKind::FollowerInfo, 1, u32::MAX),
    ] {
        rig.add_follower(B);
        let actions = rig.on_message(B, message.clone());
        assert!(matches!(&actions[..], [Drop(B, _)]), "{message:?}: {actions:?}");
        assert!(rig.0.is_established(), "the link is gone");
        assert!(rig.on_message(B, message).is_empty(), "the link is gone");
    }
    rig.0.connected(B);
    let actions = rig.on_message(B, info(PacketKind::FollowerInfo, 2, u32::MAX));
    assert!(matches!(&actions[..], [Drop(B, why)] if why.contains("impossible epoch")), "{actions:?}");
}

/// Followers count, but they never wait. Snapshots are limited separately.
#[test]
fn observers_wait_while_too_many_learners_are_synchronized() {
    let mut rig = Rig::established();
    rig.0.set_sync_limits(SyncLimits { snapshots: 1, transactions: 1 });
    let end = Zxid::new(2, 3);
    let acknowledged = about(PacketKind::Ack, Zxid::new(3, 0));
    let mut joins = |link: u64, kind, sid, have| {
        rig.comes(LinkId(link), kind, sid, 2);
        !rig.on_message(LinkId(link), ack_epoch(have, 2)).is_empty()
    };
    let mut observes = |link, have| joins(link, PacketKind::ObserverInfo, link as i64, have);
    assert_eq!([observes(7, end), observes(8, end)], [true, false]);
    assert_eq!([observes(9, Zxid::ZERO), observes(10, Zxid::ZERO)], [true, false]);
    assert!(joins(2, PacketKind::FollowerInfo, 2, end));
    assert_eq!(rig.on_message(LinkId(2), acknowledged.clone()), [Send(LinkId(2), UP_TO_DATE)], "7 is not done yet");
    let actions = rig.on_message(LinkId(7), acknowledged);
    assert!(matches!(actions[..], [Send(LinkId(7), _), Send(LinkId(8), _), ..]), "{actions:?}");
    let mut actions = vec![];
    rig.0.disconnected(LinkId(9), &mut actions);
    assert!(matches!(actions[..], [Snapshot(LinkId(10), _), ..]), "{actions:?}");
}

/// Until a learner has sent its id, the leader remembers -1 for it. A peer with that id once counted as the same
/// server, and the links of all such learners were closed.
#[test]
fn a_peer_with_a_negative_server_id_is_refused_and_closes_no_other_link() {
    let mut rig = Rig::established();
    rig.0.connected(B);
    let actions = rig.comes(LinkId(7), PacketKind::FollowerInfo, -1, 2);
    assert!(matches!(&actions[..], [Drop(LinkId(7), why)] if why.contains("invalid server id: -1")), "{actions:?}");
    assert!(matches!(rig.on_message(B, info(PacketKind::FollowerInfo, 2, 2))[..], [Send(B, _)]));
}

#[test]
fn a_leader_detects_that_it_has_lost_its_quorum() {
    let mut rig = Rig::established();
    assert!(rig.0.has_quorum());
    rig.0.disconnected(A, &mut vec![]);
    assert!(!rig.0.has_quorum());
}
