//! A member without a quorum that serves read-only clients.

use super::one_of_three::{READ_ONLY_AFTER, START, TestMember, of_the_first_of};
use super::*;
use corral_proto::peer::PacketKind;

const MS: Duration = Duration::from_millis(1);

fn read_only() -> TestMember {
    let mut member = TestMember::new();
    member.pass(READ_ONLY_AFTER);
    let delivered = delivered(&mut member);
    assert_eq!(delivered, ["all: close, read-only from now on"; CORES], "every core is told");
    member
}

/// What all workers are told.
fn delivered(member: &mut TestMember) -> Vec<String> {
    (0..CORES).flat_map(|core| lines(&member.replica.take_delivery(core, None, Duration::ZERO))).collect()
}

fn open(member: &mut TestMember, conn: u32) -> Vec<String> {
    let now = member.clock();
    member.replica.open_session(&member.tree, &mut member.log, now, id(conn), TIMEOUT_MS);
    delivered(member)
}

fn send_request(member: &mut TestMember, conn: u32, session: SessionId, xid: i32, request: Request<'_>) -> Vec<String> {
    member.request(conn, session, xid, request);
    delivered(member)
}

#[test]
fn the_service_lasts_from_some_time_without_a_quorum_until_a_synchronization_begins() {
    let mut member = TestMember::new();
    member.pass(READ_ONLY_AFTER - MS);
    assert_eq!(open(&mut member, 1), ["1: close"], "a quorum may be found at any moment");
    assert!(member.replica.deadline().unwrap() <= READ_ONLY_AFTER);
    assert!(!member.replica.clients().is_read_only());
    member.pass(MS);
    assert!(member.replica.clients().is_read_only());
    assert!(!member.replica.is_serving());
    delivered(&mut member);
    assert_eq!(open(&mut member, 11), ["11: session 0x100 9000ms"]);
    member.follow(2, Message::about(PacketKind::Diff, START));
    assert_eq!(delivered(&mut member), ["all: close"; CORES]);
    assert_eq!(open(&mut member, 1), ["1: close"]);
    assert_eq!(member.log.last(), START, "nothing was logged");
}

/// Regression: each election ended the service, although its winner never got a quorum.
#[test]
fn an_election_does_not_end_the_service() {
    for winner in [1, 3] {
        let mut member = read_only();
        member.elect(ServerId(winner), 1, START);

        assert_eq!(open(&mut member, 1), ["1: session 0x100 9000ms"]);
        assert_eq!(member.log.last(), START, "nothing was logged");
    }
}

#[test]
fn writes_are_refused_and_a_session_belongs_to_its_last_connection() {
    let mut member = read_only();
    let applied = START.0;
    let session = FIRST;
    open(&mut member, 1);
    let refused = |xid: i32| vec![format!("1: {xid} NotReadOnly @{applied}")];
    assert_eq!(send_request(&mut member, 1, session, 1, create("/a", 0)), refused(1));
    assert_eq!(send_request(&mut member, 1, session, 2, Request::Sync(Some("/"))), refused(2));
    member.replica.renew_session(member.clock(), renewal(id(11), Some(session), TIMEOUT_MS));
    assert_eq!(delivered(&mut member), ["1: close", "11: session 0x100 9000ms"]);
    assert_eq!(send_request(&mut member, 1, session, 3, create("/a", 0)), NOTHING);
    assert_eq!(send_request(&mut member, 11, session, 1, Request::CloseSession), [format!("11: 1 ok @{applied} last")]);
    member.replica.renew_session(member.clock(), renewal(id(1), Some(session), TIMEOUT_MS));
    assert_eq!(delivered(&mut member), ["1: no session"]);
    assert_eq!((member.log.last(), member.tree.sessions().len()), (START, 1), "only {START} is in the log");
}

#[test]
fn a_silent_session_ends() {
    let mut member = read_only();
    open(&mut member, 1);
    let at = member.replica.next_expiry().expect("the session can expire");
    assert!(at >= member.now + Duration::from_millis(TIMEOUT_MS as u64));
    member.replica.touch(&[FIRST], at - MS);
    let later = member.replica.next_expiry().expect("the session can expire");
    assert!(later > at);
    let mut expire = |uptime| member.replica.expire(&member.tree, &mut member.log, Now { uptime, wall_ms: 0 });
    assert_eq!((expire(at), expire(later)), (vec![], vec![FIRST]));
    assert_eq!(delivered(&mut member), ["1: close"]);
}

#[test]
fn a_tree_that_clients_must_not_see_is_not_served() {
    let long = READ_ONLY_AFTER * 10;
    let mut lost = TestMember::with(ReplicaOptions {
        peer: PeerOptions { is_lost: true, ..of_the_first_of(3).peer },
        ..of_the_first_of(3)
    });
    lost.pass(long);
    assert!(!lost.replica.clients().is_read_only(), "it has lost its history");
    let epochs = MemberEpochs { accepted: 0, current: 0, last: Zxid::ZERO };
    let mut new = Replica::new(of_the_first_of(3), epochs, CommittedLog::new(), &mut Tree::new(1), Duration::ZERO);
    new.tick(long);
    assert!(!new.clients().is_read_only(), "it has never had a history");

    // The link breaks behind a snapshot, so the rest of the transactions in it is missing.
    let mut member = TestMember::new();
    let link = member.follow(2, Message::about(PacketKind::Snap, Zxid::new(1, 9)));
    member.replica.loaded();
    member.replica.lost(member.now, link, "the link broke");
    member.pass(long);
    assert!(!member.replica.clients().is_read_only(), "it has only a part of a leader's history");
    // After a restart too, which the disk remembers.
    let mut restarted = TestMember::new();
    restarted.replica.resume_incomplete(&[], &restarted.tree, restarted.now);
    restarted.pass(long);
    assert!(!restarted.replica.clients().is_read_only());
    // A leader completes the tree.
    let link = member.follow(3, Message::about(PacketKind::Diff, Zxid::new(1, 9)));
    member.finish_sync(link, 3);
    assert!(member.replica.is_serving());
    member.replica.lost(member.now, link, "the link broke");
    member.pass(READ_ONLY_AFTER - MS);
    assert!(!member.replica.clients().is_read_only());
    member.pass(MS);
    assert!(member.replica.clients().is_read_only());
}
