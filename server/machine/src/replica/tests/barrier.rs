//! The confirmation of a commit point by a follower.

use super::one_of_three::{START, TestMember};
use super::*;
use corral_proto::peer::PacketKind;
use corral_proto::peer::learner::ForwardedRequest;

fn follow(member: &mut TestMember, epoch: u32, last: Zxid) -> LinkId {
    let link = member.follow(epoch, Message::about(PacketKind::Diff, last));
    member.finish_sync(link, epoch);
    link
}

fn confirm(member: &mut TestMember, request: u64) -> Confirmation {
    let now = member.clock();
    let confirmation = member.replica.confirm_commit_point(&member.tree, &mut member.log, now, request);
    member.pass(Duration::ZERO);
    confirmation
}

/// The leader's proposal for the one request that the member has sent since the last call.
fn proposal(member: &mut TestMember, zxid: Zxid) -> Message {
    let sent: Vec<Message> = member.sent.drain(..).filter(|message| message.kind == PacketKind::Request).collect();
    assert_eq!(sent.len(), 1);

    let request = ForwardedRequest::decode(sent[0].bytes()).unwrap();
    let txn = Txn::Error(ErrorCode::SessionExpired.code());
    Message::with(PacketKind::Proposal, zxid, txn_record(request.session, request.xid, zxid, txn))
}

fn commit(member: &mut TestMember, link: LinkId, zxid: Zxid) {
    member.on_message(link, Message::about(PacketKind::Commit, zxid));
    member.apply();
}

#[test]
fn only_the_commit_of_its_own_barrier_confirms_a_request() {
    let mut member = TestMember::new();
    assert_eq!(confirm(&mut member, 1), Confirmation::NotServing);
    let link = follow(&mut member, 2, START);

    for request in [1, 2] {
        assert_eq!(confirm(&mut member, request), Confirmation::Pending);
        let proposal = proposal(&mut member, Zxid::new(2, request as u32));
        member.on_message(link, proposal);
    }

    commit(&mut member, link, Zxid::new(2, 1));
    assert_eq!(confirm(&mut member, 2), Confirmation::Pending);
    commit(&mut member, link, Zxid::new(2, 2));
    assert_eq!(confirm(&mut member, 2), Confirmation::Confirmed(Zxid::new(2, 2)));
}

#[test]
fn a_barrier_that_is_lost_with_its_leader_is_sent_again() {
    let mut member = TestMember::new();
    let link = follow(&mut member, 2, START);
    assert_eq!(confirm(&mut member, 1), Confirmation::Pending);
    member.replica.lost(member.now, link, "the link broke");
    assert_eq!(confirm(&mut member, 1), Confirmation::NotServing);

    let link = follow(&mut member, 3, START);
    member.sent.clear();
    assert_eq!(confirm(&mut member, 1), Confirmation::Pending);
    let proposal = proposal(&mut member, Zxid::new(3, 1));
    member.on_message(link, proposal);
    commit(&mut member, link, Zxid::new(3, 1));
    assert_eq!(confirm(&mut member, 1), Confirmation::Confirmed(Zxid::new(3, 1)));
}
