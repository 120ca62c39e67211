//! Sessions with many ephemeral nodes end in steps.

use super::*;
use crate::requests::sequencer::CLOSE_STEP_NODES;

/// With these paths, the nodes of two steps fit into one transaction, and those of three do not.
fn create_ephemerals(rig: &mut Rig, conn: u32, session: SessionId, count: usize) {
    for number in 0..count {
        rig.request(conn, session, 1, create(&format!("/{conn}-{number:0200}"), 1));
    }
    rig.settle();
}

fn step(rig: &mut Rig) -> Vec<String> {
    rig.replica.continue_closing(&rig.tree, &mut rig.log.group, rig.now);
    assert!(!rig.replica.can_continue_closing(), "a step waits for the one before it");
    rig.settle()
}

#[test]
fn nodes_that_fit_into_one_transaction_go_at_once() {
    let mut rig = Rig::new();
    let session = rig.opened(1);
    create_ephemerals(&mut rig, 1, session, 2 * CLOSE_STEP_NODES);

    let next = rig.logged() + 1;
    rig.request(1, session, 2, Request::CloseSession);
    assert_eq!(rig.settle(), [format!("1: 2 ok @{next} last")]);
    assert_eq!(rig.tree.ephemeral_count(), 0);
}

#[test]
fn other_clients_write_between_the_steps() {
    let mut rig = Rig::new();
    let [session, other] = [1, 2].map(|conn| rig.opened(conn));
    create_ephemerals(&mut rig, 1, session, 3 * CLOSE_STEP_NODES);
    rig.request(1, session, 2, Request::CloseSession);

    // This outstanding change must not hide the node from the first step.
    let first = format!("/1-{:0200}", 0);
    rig.request(2, other, 1, set(&first));
    for left in [2 * CLOSE_STEP_NODES, CLOSE_STEP_NODES] {
        rig.request(2, other, 1, set("/"));
        let replies = step(&mut rig);
        assert!(!replies.is_empty() && replies.iter().all(|line| line.starts_with("2: 1 ok")), "{replies:?}");
        assert_eq!(rig.tree.ephemeral_count(), left);
    }

    let next = rig.logged() + 1;
    assert_eq!(step(&mut rig), [format!("1: 2 ok @{next} last")]);
    assert_eq!((rig.tree.ephemeral_count(), rig.replica.sessions()), (0, 1));
}

/// Regression: the session survived with a part of its nodes, so its client could believe that it still held a lock.
#[test]
fn the_next_leader_finishes_an_interrupted_expiry_and_lets_nobody_resume_the_session() {
    let mut rig = Rig::new();
    let session = rig.opened(1);
    create_ephemerals(&mut rig, 1, session, 3 * CLOSE_STEP_NODES);
    assert_eq!(rig.tick(20_000), [session]);
    assert_eq!(step(&mut rig), ["1: close"], "its client must not believe that it is alive");

    let mut rig = rig.restarted(SessionId(0x200));
    assert_eq!(rig.tree.ephemeral_count(), 2 * CLOSE_STEP_NODES);
    rig.renew(1, Some(session), TIMEOUT_MS);
    assert_eq!(rig.settle(), ["1: no session"]);

    step(&mut rig);
    step(&mut rig);
    assert_eq!((rig.tree.ephemeral_count(), rig.replica.sessions()), (0, 0));
}

#[test]
fn the_sessions_of_a_backup_end_before_any_new_one_begins_wherever_the_server_crashes() {
    let mut rig = Rig::new();
    let sessions = [(1, 1), (2, 3 * CLOSE_STEP_NODES), (3, 1)].map(|(conn, nodes)| {
        let session = rig.opened(conn);
        create_ephemerals(&mut rig, conn, session, nodes);
        session
    });
    let upto = Zxid(rig.logged());
    let restart = |crashed: Rig| {
        let mut rig = crashed.restarted(SessionId(0x200));
        rig.replica.set_restore(Restore::new(upto, Zxid(rig.logged())));
        rig.replica.end_restored_sessions(&rig.tree, &mut rig.log.group, rig.now);
        rig
    };

    // The first start ends before it has written anything, and each later one after one step.
    let mut rig = restart(restart(rig));
    while !rig.tree.sessions().is_empty() {
        assert!(rig.replica.defers_writes(), "new sessions wait");
        rig.renew(9, Some(sessions[0]), TIMEOUT_MS);
        assert_eq!(rig.settle(), ["9: no session"]);
        rig.open(8, TIMEOUT_MS);
        assert_eq!(rig.settle(), ["8: close"], "also if they have bypassed admission");

        rig.replica.continue_closing(&rig.tree, &mut rig.log.group, rig.now);
        rig.settle();
        rig = restart(rig);
    }
    assert_eq!(rig.tree.ephemeral_count(), 0);

    rig.opened(4);
    let rig = restart(rig);
    assert_eq!((rig.replica.defers_writes(), rig.replica.sessions()), (false, 1));
}

#[test]
fn sessions_that_expire_together_do_not_delete_all_their_nodes_in_one_turn() {
    let mut rig = Rig::new();
    for conn in 1..=5 {
        let session = rig.opened(conn);
        create_ephemerals(&mut rig, conn, session, CLOSE_STEP_NODES / 2);
    }
    assert_eq!([(); 4].map(|()| rig.tick(20_000).len()), [2, 2, 1, 0]);
}
