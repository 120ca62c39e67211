//! A leader with learners that take runs of transactions, and one that does not.

use super::*;
use crate::dialect::run_of;
use PacketKind::{Ack, Inform, Proposal};

const OBSERVER: LinkId = LinkId(9);

fn z(counter: u32) -> Zxid {
    Zxid::new(3, counter)
}

fn corrals_ack() -> Message {
    Acceptance { dialect: Dialect::Corral, ..Acceptance::default() }.attach(about(Ack, z(0)))
}

/// The follower on link A takes single packets. The one on B and the observer take runs.
fn mixed() -> Rig {
    let mut rig = Rig::established();
    for (link, kind, sid) in [(B, PacketKind::FollowerInfo, 2), (OBSERVER, PacketKind::ObserverInfo, 9)] {
        rig.comes(link, kind, sid, 2);
        rig.on_message(link, ack_epoch(Zxid::new(2, 3), 2));
        rig.on_message(link, corrals_ack());
    }
    rig
}

fn assign(rig: &mut Rig, count: u32) {
    for _ in 0..count {
        rig.0.assign_zxid(u32::MAX).unwrap();
    }
}

fn propose(rig: &mut Rig, count: u32) -> Vec<LeaderAction> {
    let mut out = vec![];
    let run = run_of(z(1), (1..=count).map(z).map(bytes));
    rig.0.propose(run, &mut |link, message| out.push(Send(link, message)));
    out
}

/// The packets for a link, each with the counters of its transactions.
fn sent_to(link: LinkId, actions: &[LeaderAction]) -> String {
    let describe = |message: &Message| match message.kind {
        Proposal | Inform => {
            let run = Dialect::Corral.records_in(message.clone()).unwrap();
            assert!(run.records().all(|(zxid, record)| record == bytes(zxid)));
            format!("{:?} {}-{}", message.kind, run.first().counter(), run.last().counter())
        }
        kind => format!("{kind:?} {}", message.zxid.counter()),
    };
    let packets = actions.iter().filter_map(|action| match action {
        Send(to, message) if *to == link => Some(describe(message)),
        _ => None,
    });
    packets.collect::<Vec<_>>().join(", ")
}

#[test]
fn each_link_gets_a_batch_in_its_own_framing() {
    let mut rig = mixed();
    assign(&mut rig, 3);
    let mut actions = propose(&mut rig, 3);
    actions.extend(rig.durable(z(3)));
    actions.extend(rig.on_message(B, about(Ack, z(2))));
    actions.extend(rig.on_message(B, about(Ack, z(3))));

    assert_eq!(sent_to(A, &actions), "Proposal 1-1, Proposal 2-2, Proposal 3-3, Commit 1, Commit 2, Commit 3");
    assert_eq!(sent_to(B, &actions), "Proposal 1-3, Commit 2, Commit 3");
    assert_eq!(sent_to(OBSERVER, &actions), "Inform 1-2, Inform 3-3");
}

#[test]
fn the_reply_to_a_sync_splits_a_commit() {
    let mut rig = mixed();
    assign(&mut rig, 2);
    for link in [B, OBSERVER] {
        rig.0.sync(link, None, Round::default(), &mut vec![]);
    }
    assign(&mut rig, 2);
    propose(&mut rig, 4);
    rig.durable(z(4));

    let actions = rig.on_message(B, about(Ack, z(4)));
    assert_eq!(sent_to(B, &actions), "Commit 2, Sync 0, Commit 4");
    assert_eq!(sent_to(OBSERVER, &actions), "Inform 1-2, Sync 0, Inform 3-4");
}

#[test]
fn a_reconfiguration_ends_a_run_and_is_committed_alone() {
    let mut rig = mixed();
    assign(&mut rig, 5);
    let next = rig.0.membership.committed().as_ref().clone().with_version(z(3));
    rig.0.set_membership(rig.0.membership.with_pending(Some(Arc::new(next))));
    assert_eq!(sent_to(B, &propose(&mut rig, 5)), "Proposal 1-3");
    rig.durable(z(5));

    let actions = rig.on_message(B, about(Ack, z(3)));
    assert_eq!(sent_to(B, &actions), "Commit 2, CommitAndActivate 3, Proposal 4-5");
    assert_eq!(sent_to(OBSERVER, &actions), "Inform 1-2, InformAndActivate 3");
}

#[test]
fn an_observer_master_relays_a_reconfiguration_inside_a_run_alone() {
    let membership = Rig::new().0.membership;
    let mut rig = Rig(Leadership::relaying(ME, membership, 3, z(0), CommittedLog::new()));
    rig.comes(OBSERVER, PacketKind::ObserverInfo, 9, 3);
    rig.on_message(OBSERVER, ack_epoch(z(0), 3));
    rig.on_message(OBSERVER, corrals_ack());

    let mut actions = vec![];
    rig.0.relay(run_of(z(1), (1..=5).map(z).map(bytes)), &[(z(3), ServerId(1))], &mut actions);
    assert_eq!(sent_to(OBSERVER, &actions), "Inform 1-2, InformAndActivate 3, Inform 4-5");
}
