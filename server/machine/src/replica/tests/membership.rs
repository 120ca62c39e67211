//! What a replica adds to the protocol when members change, and what a leader allows local sessions.

use super::hostile::{create_session, forwarded, info, promise};
use super::one_of_three::{START, TestMember, of_the_first_of};
use super::*;
use corral_proto::peer::PacketKind;
use corral_proto::request::ReconfigRequest;
use corral_zab::Configuration;
use corral_zab::reconfig::ReconfigRules;

#[test]
fn only_a_recent_change_in_the_log_becomes_pending_at_startup() {
    let configuration = |version: Zxid| Configuration::parse("server.1=a:1:2").unwrap().with_version(version);
    let pending = |stored: Zxid, logged: Zxid, modified: Zxid, epoch: u32| {
        let mut tree = Tree::new(1);
        tree.set_config_at(&configuration(logged).to_string(), modified);
        let stored = Membership::new(Arc::new(configuration(stored)), None);
        with_logged_change(stored, &tree, epoch).pending().map(|pending| pending.version())
    };
    let first = Zxid::new(1, 0);
    let change = Zxid::new(2, 5);
    assert_eq!(pending(first, change, change, 2), Some(change));
    assert_eq!(pending(change, change, change, 2), None, "it is committed");
    assert_eq!(pending(first, change, change, 3), None, "a later leader has decided it");
    assert_eq!(pending(Zxid::ZERO, change, change, 2), None, "the operator has gone back to static members");
    assert_eq!(pending(first, change, Zxid::new(2, 9), 2), None, "a client has written the text");
}

/// Regression: the snapshot of such a member hid the change, and a learner that had stored it later led without the
/// change.
#[test]
fn a_restart_keeps_a_pending_change_in_the_config_node() {
    let first = Zxid::new(1, 0);
    let change = START;
    let node_after_start = |is_pending: bool| {
        let options = of_the_first_of(3);
        let versioned = |version| Arc::new(Configuration::clone(options.membership.committed()).with_version(version));
        let mut tree = Tree::new(1);
        tree.begin_epoch(Zxid::new(2, 0));
        tree.set_config_at(&versioned(change).to_string(), change);
        let membership = Membership::new(versioned(first), is_pending.then(|| versioned(change)));
        let reconfig = Some(ReconfigRules { voters_min: 1, allows_multiple_addresses: false });
        let options = ReplicaOptions { peer: PeerOptions { reconfig, ..options.peer }, membership, ..options };
        let epochs = MemberEpochs { accepted: 2, current: 2, last: tree.last_applied() };
        Replica::new(options, epochs, CommittedLog::new(), &mut tree, Duration::ZERO);
        tree.config().1
    };
    assert_eq!(node_after_start(true), change);
    assert_eq!(node_after_start(false), first, "a configuration that the member does not know is replaced");
}

/// Apache's leaders cannot tell a closed session from a local one, so a client that has lost its lock can still write.
#[test]
fn a_learners_local_session_may_write_but_a_closed_session_may_not() {
    let mut leader =
        TestMember::with(ReplicaOptions { local_sessions: LocalSessions::WithUpgrade, ..of_the_first_of(3) });
    leader.elect(ServerId(1), 1, START);
    let link = leader.connected_with([info(2), promise(START), Message::about(PacketKind::Ack, Zxid::new(2, 0))]);
    let mut is_carried_out = |request: Message| {
        leader.on_message(link, request);
        let proposal = leader.sent.iter().rfind(|message| message.kind == PacketKind::Proposal).unwrap().clone();
        leader.on_message(link, Message::about(PacketKind::Ack, proposal.zxid));
        leader.apply();
        !matches!(TxnEntry::decode(proposal.bytes()).unwrap().txn, Txn::Error(_))
    };
    let create = |session, path, flags| forwarded(SessionId(session), OpCode::Create, &create(path, flags).to_vec());
    assert!(is_carried_out(create(5, "/persistent", 0)));
    assert!(!is_carried_out(create(5, "/ephemeral", 1)));
    assert!(is_carried_out(create_session()));
    assert!(is_carried_out(create(77, "/ephemeral", 1)));
    assert!(is_carried_out(forwarded(SessionId(77), OpCode::CloseSession, &[])));
    assert!(!is_carried_out(create(77, "/late", 0)));
}

/// Regression: such voters acknowledged their own removal, and then elected a second leader.
#[test]
fn a_voter_without_reconfiguration_says_so_and_its_leader_refuses_changes() {
    let mut follower = TestMember::new();
    let link = follower.follow(2, Message::about(PacketKind::Diff, START));
    follower
        .on_message(link, Message::with(PacketKind::NewLeader, Zxid::new(2, 0), "server.1=a:1:2\nversion=200000000"));
    let acknowledgement = follower.sent.pop().unwrap();
    let ordinary = Message::about(PacketKind::Ack, Zxid::new(2, 0));
    let refused = Some(ErrorCode::ReconfigDisabled);
    // The acknowledgements of voter 2 and of server 4, which is no member, and the line that the request adds.
    for (acks, joining, expected) in [
        ([&acknowledgement, &ordinary], None, refused),
        ([&ordinary, &acknowledgement], None, None),
        ([&ordinary, &acknowledgement], Some("server.4=d:1:2:participant;3"), refused),
    ] {
        let reconfig = Some(ReconfigRules { voters_min: 1, allows_multiple_addresses: false });
        let options = of_the_first_of(3);
        let mut leader = TestMember::with(ReplicaOptions { peer: PeerOptions { reconfig, ..options.peer }, ..options });
        leader.elect(ServerId(1), 1, START);
        for (id, ack) in [2, 4].into_iter().zip(acks) {
            leader.connected_with([info(id), promise(START), ack.clone()]);
        }
        let request = ReconfigRequest { joining, leaving: Some("3"), members: None, version: -1 };
        assert_eq!(leader.replica.zab().check_reconfig(&request).err().map(|refusal| refusal.code), expected);
    }
}
