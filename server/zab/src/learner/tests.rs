//! Tests a learner packet by packet, with packets recorded from Apache's leaders, and with situations that
//! Apache's learners once handled wrongly.

use super::LearnerAction::*;
use super::*;
use crate::dialect::run_of;
use corral_proto::peer::{Packet, Parsed};
use serde_json::Value;
use std::time::Duration;

const EPOCH: u32 = 5;

fn z(counter: u32) -> Zxid {
    Zxid::new(EPOCH, counter)
}

fn about(kind: PacketKind, zxid: Zxid) -> Message {
    Message::about(kind, zxid)
}

fn proposal(zxid: Zxid) -> Message {
    Message::with(PacketKind::Proposal, zxid, zxid.to_string().into_bytes())
}

fn inform(zxid: Zxid) -> Message {
    Message { kind: PacketKind::Inform, ..proposal(zxid) }
}

fn append(zxid: Zxid) -> LearnerAction {
    Append(RecordRun::single(zxid, zxid.to_string().into()))
}

fn ack(zxid: Zxid) -> LearnerAction {
    Send(about(PacketKind::Ack, zxid))
}

struct Rig(Learner);

impl Rig {
    /// A member with the last transaction 0x400000009. It has promised epoch 4 and is told of epoch 5.
    fn new(is_observer: bool) -> Rig {
        let epochs = MemberEpochs { accepted: 4, current: 4, last: Zxid::new(4, 9) };
        let mut rig = Rig(Learner::new(is_observer, epochs));
        let actions = rig.on_message(about(PacketKind::LeaderInfo, z(0)));
        let answer = Message::with(PacketKind::AckEpoch, Zxid::new(4, 9), 4i32.to_be_bytes().to_vec());
        assert_eq!(actions, [Promise(EPOCH), Send(answer)], "it stores the promise before it replies");
        rig
    }

    fn on_message(&mut self, message: Message) -> Vec<LearnerAction> {
        let mut out = vec![];
        self.0.on_message(message, &mut out);
        out.retain(|action| !matches!(action, Greeted(_)));
        out
    }

    fn durable(&mut self, upto: Zxid) -> Vec<LearnerAction> {
        let mut out = vec![];
        self.0.durable(Durable::simulated(upto), &mut out);
        out
    }

    #[track_caller]
    fn leaves(&mut self, message: Message) {
        let actions = self.on_message(message.clone());
        assert!(matches!(actions.last(), Some(Leave(_))), "{message:?}: {actions:?}");
    }
}

/// A learner that was sent one committed transaction and one that is not committed yet.
fn with_history() -> Rig {
    let mut rig = Rig::new(false);
    assert_eq!(rig.on_message(about(PacketKind::Diff, z(1))), []);
    assert_eq!(rig.on_message(proposal(z(1))), []);
    assert_eq!(
        rig.on_message(about(PacketKind::Commit, z(1))),
        [append(z(1))],
        "it does not collect the history in memory"
    );
    assert_eq!(rig.on_message(proposal(z(2))), []);
    assert_eq!(rig.on_message(about(PacketKind::Ping, z(2))), []);
    rig
}

/// Regression: it kept them in a list of its own, which no bound counted, and grew by 580 MiB while its disk was full.
#[test]
fn transactions_that_are_committed_before_uptodate_go_to_the_log() {
    let mut rig = with_history();
    assert_eq!(rig.on_message(about(PacketKind::NewLeader, z(0))), []);
    assert_eq!(rig.on_message(about(PacketKind::Commit, z(2))), [append(z(2))]);
    assert_eq!(rig.durable(z(1)), [AdoptEpoch(EPOCH), ack(z(0))], "only the history delays the ACK");
    assert_eq!(rig.durable(z(2)), [CatchUp(z(2))]);
    assert_eq!(rig.on_message(about(PacketKind::UpToDate, Zxid(-1))), [UpToDate, ack(z(0)), ack(z(2)), Serve]);
}

/// Regression: it served a tree whose `/zookeeper/config` was two configurations old.
#[test]
fn a_learner_does_not_begin_to_serve_between_the_activation_of_a_change_and_its_transaction() {
    let mut rig = with_history();
    rig.on_message(about(PacketKind::NewLeader, z(0)));
    rig.durable(z(1));
    rig.on_message(about(PacketKind::Commit, z(2)));
    rig.on_message(about(PacketKind::UpToDate, Zxid(-1)));
    rig.on_message(proposal(z(3)));
    rig.on_message(Message::with(PacketKind::CommitAndActivate, z(3), 1i64.to_be_bytes().to_vec()));
    assert_eq!(rig.durable(z(2)), [ack(z(2)), Commit(z(2))]);
    assert_eq!(rig.durable(z(3)), [ack(z(3)), Commit(z(3)), Serve]);
}

#[test]
fn newleader_is_acknowledged_only_after_the_digests_were_compared() {
    let mut rig = with_history();
    let digest = Some(TreeDigest(u64::MAX));
    let greeting = Greeting::Corral { tick: Duration::ZERO, digest, keeper_features: Default::default() };
    assert_eq!(rig.on_message(greeting.attach(about(PacketKind::NewLeader, z(0)))), []);
    assert_eq!(rig.durable(z(1)), [Verify(z(1), TreeDigest(u64::MAX))]);
    let mut out = vec![];
    rig.0.verified(&mut out);
    assert_eq!(out, [AdoptEpoch(EPOCH), ack(z(0))]);
}

/// The member keeps its promise. But if a leader counted on it, that leader might lack transactions that the
/// member had acknowledged.
#[test]
fn the_promise_of_a_member_that_lost_its_history_does_not_count() {
    let epochs = MemberEpochs { accepted: 4, current: 4, last: Zxid::ZERO };
    let mut rig = Rig(Learner::new(false, epochs).with_lost_history());
    let actions = rig.on_message(about(PacketKind::LeaderInfo, z(0)));
    let answer = Message::with(PacketKind::AckEpoch, Zxid::ZERO, ALREADY_PROMISED.to_be_bytes().to_vec());
    assert_eq!(actions, [Promise(EPOCH), Send(answer)]);
    assert_eq!(rig.on_message(about(PacketKind::Snap, z(0))), [Load(z(0))]);
    rig.0.loaded();
    assert_eq!(rig.on_message(proposal(z(1))), []);
    assert_eq!(
        rig.on_message(about(PacketKind::NewLeader, z(0))),
        [append(z(1))],
        "it may have acknowledged this transaction before"
    );
    assert_eq!(rig.durable(z(1)), [AdoptEpoch(EPOCH), ack(z(0))], "it has the leader's history now");
    assert_eq!(rig.on_message(about(PacketKind::UpToDate, Zxid(-1))), [UpToDate, ack(z(0)), ack(z(1)), Serve]);
}

/// Also ZOOKEEPER-3911 and 3023: what a learner claims to have must be durable. ZOOKEEPER-4643 and 4785: a member that
/// claims to be in the new epoch must have the history of that epoch.
#[test]
fn zookeeper_4646_newleader_is_acknowledged_when_the_history_is_durable_and_not_before() {
    let mut rig = with_history();
    assert_eq!(rig.on_message(about(PacketKind::NewLeader, z(0))), []);
    assert_eq!(rig.durable(Zxid::new(4, 9)), []);
    assert_eq!(rig.durable(z(1)), [AdoptEpoch(EPOCH), ack(z(0))]);
}

#[test]
fn zookeeper_4394_what_is_not_committed_at_newleader_is_kept_and_a_commit_right_after_it_finds_it() {
    let mut rig = with_history();
    rig.on_message(about(PacketKind::NewLeader, z(0)));
    rig.durable(z(1));
    assert_eq!(rig.on_message(about(PacketKind::Commit, z(2))), [append(z(2))], "it does not serve clients yet");
    assert_eq!(rig.on_message(proposal(z(3))), []);
    let actions = rig.on_message(about(PacketKind::UpToDate, Zxid(-1)));
    assert_eq!(actions, [UpToDate, ack(z(0)), append(z(3)), Commit(z(1))]);
    assert_eq!(
        rig.durable(z(2)),
        [ack(z(2)), Commit(z(2)), Serve],
        "it serves once everything committed by UPTODATE is durable"
    );
    assert_eq!(rig.durable(z(3)), [ack(z(3))]);
    assert_eq!(rig.on_message(about(PacketKind::Commit, z(3))), [Commit(z(3))]);
}

/// The first packet after the history must be the acknowledgement of the epoch. Otherwise Apache's leader
/// never counts it.
#[test]
fn no_proposal_is_acknowledged_before_the_epoch() {
    let mut rig = with_history();
    assert_eq!(rig.durable(z(2)), [CatchUp(z(1))]);
    assert_eq!(rig.on_message(about(PacketKind::NewLeader, z(0))), [AdoptEpoch(EPOCH), ack(z(0))]);
}

#[test]
fn a_commit_is_applied_only_when_the_transaction_is_durable_here() {
    let mut rig = serving();
    assert_eq!(rig.on_message(proposal(z(1))), [append(z(1))]);
    assert_eq!(rig.on_message(about(PacketKind::Commit, z(1))), []);
    assert_eq!(rig.durable(z(1)), [ack(z(1)), Commit(z(1))]);
}

fn serving() -> Rig {
    let mut rig = Rig::new(false);
    rig.on_message(about(PacketKind::Diff, Zxid::new(4, 9)));
    assert_eq!(rig.on_message(about(PacketKind::NewLeader, z(0))), [AdoptEpoch(EPOCH), ack(z(0))]);
    assert_eq!(rig.on_message(about(PacketKind::UpToDate, Zxid(-1))), [UpToDate, ack(z(0)), Serve]);
    rig
}

/// ZOOKEEPER-4925 and others started with a gap in the history that a learner had adopted.
#[test]
fn a_learner_leaves_after_a_gap_or_a_commit_out_of_order() {
    let mut rig = serving();
    rig.on_message(proposal(z(1)));
    rig.leaves(proposal(z(3)));
    let mut rig = serving();
    rig.on_message(proposal(z(1)));
    rig.on_message(proposal(z(2)));
    rig.leaves(about(PacketKind::Commit, z(2)));
    serving().leaves(about(PacketKind::Commit, z(7)));
}

#[test]
fn a_learner_leaves_after_an_invalid_packet() {
    Rig::new(false).leaves(about(PacketKind::UpToDate, Zxid(-1)));
    Rig::new(false).leaves(proposal(z(1)));
    with_history().leaves(about(PacketKind::NewLeader, Zxid::new(EPOCH + 1, 0)));
    serving().leaves(about(PacketKind::Snap, z(1)));
}

/// A follower in this phase, with one committed transaction and one that is not committed.
fn in_phase(phase: Phase) -> Rig {
    let mut rig = with_history();
    if phase != Phase::Collecting {
        rig.on_message(about(PacketKind::NewLeader, z(0)));
    }
    if matches!(phase, Phase::Waiting | Phase::Broadcast) {
        rig.durable(z(1));
    }
    if phase == Phase::Broadcast {
        rig.on_message(about(PacketKind::UpToDate, Zxid(-1)));
    }
    assert_eq!(rig.0.phase, phase);
    rig
}

/// Everything that was sent by now, and one more transaction, gets to the clients.
fn assert_progress(rig: &mut Rig) {
    if rig.0.phase == Phase::Collecting {
        rig.on_message(about(PacketKind::NewLeader, z(0)));
    }
    rig.durable(z(1));
    if rig.0.phase == Phase::Waiting {
        rig.on_message(about(PacketKind::UpToDate, Zxid(-1)));
    }
    assert_eq!(rig.0.phase, Phase::Broadcast);
    assert_eq!(rig.on_message(proposal(z(3))), [append(z(3))]);
    rig.durable(z(3));
    rig.on_message(about(PacketKind::Commit, z(2)));
    assert_eq!(rig.on_message(about(PacketKind::Commit, z(3))), [Commit(z(3))]);
    assert!(rig.0.serves());
}

// Sets of phases in which a packet may arrive.
const SYNC: &[Phase] = &[Phase::Collecting, Phase::Flushing, Phase::Waiting];
const LATE: &[Phase] = &[Phase::Flushing, Phase::Waiting, Phase::Broadcast];
const ALL: &[Phase] = &[Phase::Collecting, Phase::Flushing, Phase::Waiting, Phase::Broadcast];
const FIRST: &[Phase] = &[Phase::Collecting];
const LAST: &[Phase] = &[Phase::Broadcast];

/// Apache's classes `Learner` and `Follower` ignore these packets too.
#[test]
fn harmless_unexpected_packets_are_ignored() {
    let ignored = [
        (SYNC, about(PacketKind::Ping, z(2))),
        (SYNC, about(PacketKind::Revalidate, Zxid(-1))),
        (SYNC, about(PacketKind::Sync, z(0))),
        (ALL, about(PacketKind::Unknown, z(9))),
        (ALL, about(PacketKind::Request, Zxid(-1))),
        (ALL, about(PacketKind::Ack, z(9))),
        (ALL, about(PacketKind::AckEpoch, z(9))),
        (ALL, about(PacketKind::FollowerInfo, z(0))),
        (ALL, about(PacketKind::ObserverInfo, z(0))),
        // Again, and for transactions that were committed before this link.
        (ALL, about(PacketKind::Commit, z(1))),
        (ALL, about(PacketKind::Commit, Zxid::new(4, 2))),
        (ALL, inform(z(1))),
        (ALL, about(PacketKind::LeaderInfo, z(0))),
        (ALL, about(PacketKind::Diff, Zxid::new(4, 2))),
        (LATE, about(PacketKind::NewLeader, z(0))),
        (LAST, about(PacketKind::UpToDate, Zxid(-1))),
    ];

    for (phases, message) in &ignored {
        for phase in *phases {
            let mut rig = in_phase(*phase);
            assert_eq!(rig.on_message(message.clone()), [], "{message:?} in {phase:?}");
            assert_progress(&mut rig);
        }
    }
}

#[test]
fn an_unexpected_packet_that_could_lose_data_makes_the_learner_leave() {
    let later = |kind| about(kind, Zxid::new(EPOCH + 1, 0));
    let refused = [
        // A transaction would be missing. In some of these cases, Apache's followers only warn.
        (ALL, proposal(z(4))),
        (ALL, about(PacketKind::Commit, z(3))),
        // A faulty leader of Apache's does this, and then commits nothing more. So it is good that its followers leave.
        (ALL, proposal(z(2))),
        // The transaction here may be another one.
        (ALL, inform(Zxid::new(4, 9))),
        // The leader wants to change the history. Apache's learners go on with the one that they have.
        (ALL, about(PacketKind::Trunc, Zxid::new(4, 2))),
        (ALL, about(PacketKind::Snap, z(2))),
        // Nobody has promised this epoch.
        (ALL, later(PacketKind::LeaderInfo)),
        (ALL, later(PacketKind::NewLeader)),
        // Only `NEWLEADER` says that the history is complete. Leaders before ZooKeeper 3.4 did not send it.
        (FIRST, about(PacketKind::UpToDate, Zxid(-1))),
    ];

    for (phases, message) in refused {
        for phase in phases {
            in_phase(*phase).leaves(message.clone());
        }
    }
}

/// The packet of a leader that does not wait for the acknowledgement of `NEWLEADER`.
#[test]
fn an_early_uptodate_counts_when_the_history_is_durable() {
    let mut rig = in_phase(Phase::Flushing);
    assert_eq!(rig.on_message(about(PacketKind::UpToDate, Zxid(-1))), []);
    assert_eq!(
        rig.durable(z(1)),
        [AdoptEpoch(EPOCH), ack(z(0)), UpToDate, ack(z(0)), append(z(2)), Commit(z(1)), Serve]
    );
    assert_progress(&mut rig);
}

/// Apache's observers ignore proposals and commits after `UPTODATE`, and take the transaction from the INFORM.
#[test]
fn an_observer_may_get_a_proposal_and_an_inform_of_the_same_transaction() {
    for is_committed in [false, true] {
        let mut rig = Rig::new(true);
        rig.on_message(about(PacketKind::Diff, Zxid::new(4, 9)));
        rig.on_message(about(PacketKind::NewLeader, z(0)));
        rig.on_message(about(PacketKind::UpToDate, Zxid(-1)));
        assert_eq!(rig.on_message(proposal(z(1))), [append(z(1))]);
        assert_eq!(rig.durable(z(1)), []);
        if is_committed {
            assert_eq!(rig.on_message(about(PacketKind::Commit, z(1))), [Commit(z(1))]);
        }
        let expected: &[LearnerAction] = if is_committed { &[] } else { &[Commit(z(1))] };
        assert_eq!(rig.on_message(inform(z(1))), expected);
        assert_eq!(rig.on_message(inform(z(2))), [append(z(2))]);
        assert_eq!(rig.durable(z(2)), [Commit(z(2))]);
    }
}

#[test]
fn a_leader_of_an_earlier_epoch_is_refused_and_one_of_the_promised_epoch_is_told_of_the_promise() {
    let epochs = MemberEpochs { accepted: 7, current: 3, last: Zxid::new(3, 1) };
    let mut rig = Rig(Learner::new(false, epochs));
    rig.leaves(about(PacketKind::LeaderInfo, Zxid::new(6, 0)));
    let mut rig = Rig(Learner::new(false, epochs));
    let answer = Message::with(PacketKind::AckEpoch, Zxid::new(3, 1), (-1i32).to_be_bytes().to_vec());
    assert_eq!(rig.on_message(about(PacketKind::LeaderInfo, Zxid::new(7, 0))), [Send(answer)]);
}

#[test]
fn trunc_and_snap_are_carried_out_before_new_transactions() {
    let mut rig = Rig::new(false);
    assert_eq!(rig.on_message(about(PacketKind::Trunc, Zxid::new(4, 7))), [Truncate(Zxid::new(4, 7))]);
    assert_eq!(rig.on_message(proposal(z(1))), []);
    let mut rig = Rig::new(false);
    assert_eq!(rig.on_message(about(PacketKind::Snap, Zxid::new(4, 20))), [Load(Zxid::new(4, 20))]);
    rig.0.loaded();
    assert_eq!(rig.on_message(about(PacketKind::NewLeader, z(0))), [AdoptEpoch(EPOCH), ack(z(0))]);
}

/// A busy leader of Apache's proposes what it applied while it prepared the snapshot once more.
#[test]
fn transactions_that_the_snapshot_has_may_come_again_behind_it() {
    for kind in [PacketKind::Proposal, PacketKind::Inform] {
        let again = |zxid| Message { kind, ..proposal(zxid) };
        let mut rig = Rig::new(kind == PacketKind::Inform);
        assert_eq!(rig.on_message(about(PacketKind::Snap, z(20))), [Load(z(20))]);
        rig.0.loaded();
        for counter in 18..=20 {
            assert_eq!(rig.on_message(again(z(counter))), []);
            assert_eq!(rig.on_message(about(PacketKind::Commit, z(counter))), []);
        }
        rig.on_message(again(z(21)));
        assert_eq!(rig.0.proposed, z(21));
        rig.leaves(again(z(20)));
    }
    let mut rig = Rig::new(false);
    rig.on_message(about(PacketKind::Snap, z(20)));
    rig.0.loaded();
    rig.leaves(proposal(z(22)));
}

#[test]
fn an_observer_logs_informs_without_acknowledging_them() {
    let mut rig = Rig::new(true);
    rig.on_message(about(PacketKind::Diff, Zxid::new(4, 9)));
    assert_eq!(
        rig.on_message(about(PacketKind::NewLeader, z(0))),
        [AdoptEpoch(EPOCH), ack(z(0))],
        "it acknowledges only the epoch"
    );
    rig.on_message(about(PacketKind::UpToDate, Zxid(-1)));
    assert_eq!(rig.on_message(inform(z(1))), [append(z(1))]);
    assert_eq!(rig.durable(z(1)), [Commit(z(1))]);
}

/// The recorded packets of an Apache 3.9.5 leader, and the replies of its follower.
#[test]
fn it_replies_to_a_recorded_leader_as_apaches_learner_did() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../net/proto/tests/golden/diff-with-8-txns-3.9.5.json");
    let recorded: Value = serde_json::from_str(&std::fs::read_to_string(path).unwrap()).unwrap();
    let messages: Vec<(bool, Message)> = recorded["messages"].as_array().unwrap().iter().map(parse).collect();
    let last = messages.iter().find(|(_, message)| message.kind == PacketKind::AckEpoch).unwrap().1.zxid;
    let epochs = MemberEpochs { accepted: last.epoch(), current: last.epoch(), last };
    let info = LearnerInfo::decode(messages[0].1.bytes()).unwrap();
    let mut rig = Rig(Learner::new(false, epochs));
    let mut sent = vec![rig.0.first_packet(info.sid, Zxid(info.config_version))];
    let mut record = |actions: Vec<LearnerAction>| -> Vec<Zxid> {
        let mut appended = vec![];
        for action in actions {
            match action {
                Send(message) => sent.push(message),
                Append(run) => appended.push(run.last()),
                Leave(why) => panic!("{why}"),
                _ => {}
            }
        }
        appended
    };

    // Each write is durable at once.
    for (_, message) in messages.iter().filter(|(is_leader, message)| *is_leader && message.kind != PacketKind::Ping) {
        let appended = record(rig.on_message(message.clone()));
        if let Some(last) = appended.last() {
            record(rig.durable(*last));
        }
    }
    let of_learner = messages.iter().filter(|(is_leader, words)| !is_leader && words.kind != PacketKind::Ping);
    assert_eq!(sent, of_learner.map(|(_, words)| words.clone()).collect::<Vec<_>>());
    assert!(rig.0.serves());
}

fn parse(message: &Value) -> (bool, Message) {
    let hex = message["hex"].as_str().unwrap().as_bytes();
    let digits = hex.chunks(2).map(|pair| u8::from_str_radix(str::from_utf8(pair).unwrap(), 16).unwrap());
    let bytes: Vec<u8> = digits.collect();
    let Ok(Parsed::Complete(packet, _)) = Packet::parse(&bytes, 1 << 20) else { panic!("{message}") };
    let data = packet.data.map(Bytes::copy_from_slice);
    (message["dir"] == "leader->learner", Message::new(packet.kind, packet.zxid, data))
}

/// A follower that serves, after a `NEWLEADER` with or without the offer of runs.
fn serving_with_offer(is_offered: bool) -> Rig {
    let mut rig = Rig::new(false);
    rig.on_message(about(PacketKind::Diff, Zxid::new(4, 9)));

    let greeting = if is_offered { Greeting::corral(Duration::ZERO) } else { Greeting::ZooKeeper };
    let actions = rig.on_message(greeting.attach(about(PacketKind::NewLeader, z(0))));
    assert_eq!(actions, [AdoptEpoch(EPOCH), ack(z(0))]);
    assert_eq!(rig.0.acceptance().dialect, greeting.dialect());
    rig.on_message(about(PacketKind::UpToDate, Zxid(-1)));
    rig
}

#[test]
fn a_run_is_appended_acknowledged_and_committed_as_one() {
    let mut rig = serving_with_offer(true);
    let run = run_of(z(1), ["a", "b", "c", "d"].map(Bytes::from));
    let mut packets = Vec::new();
    Dialect::Corral.send_records(PacketKind::Proposal, &run, |packet| packets.push(packet));
    let [packet] = packets.try_into().unwrap();

    assert_eq!(rig.on_message(packet.clone()), [Append(run)]);
    assert_eq!(rig.durable(z(3)), [ack(z(3))]);
    assert_eq!(rig.on_message(about(PacketKind::Commit, z(4))), [Commit(z(3))]);
    assert_eq!(rig.durable(z(4)), [ack(z(4)), Commit(z(4))]);
    rig.leaves(about(PacketKind::Commit, z(5)));

    let truncated = packet.data.as_ref().map(|data| data.slice(..data.len() - 1));
    serving_with_offer(true).leaves(Message { data: truncated, ..packet.clone() });

    let mut rig = serving_with_offer(true);
    rig.on_message(packet.clone());
    rig.leaves(Message { zxid: z(6), ..packet });
}

#[test]
fn a_leader_that_offers_no_runs_gets_and_owes_a_packet_for_each_proposal() {
    let mut rig = serving_with_offer(false);
    for counter in 1..=3 {
        rig.on_message(proposal(z(counter)));
    }
    assert_eq!(rig.durable(z(2)), [ack(z(1)), ack(z(2))]);
    assert_eq!(rig.durable(z(3)), [ack(z(3))]);
    rig.leaves(about(PacketKind::Commit, z(2)));
}
