//! Early commit with real servers. The leader's packets arrive but those of its followers are dropped, so it cannot
//! commit anything.

use corral_net::client::BlockingClient;
use corral_proto::request::CreateRequest;
use corral_proto::{AclList, ConnectRequest, Decoder, Jute, ReplyHeader, Request, SessionId, Zxid};
use corral_testkit::ensemble::{CORRAL, Ensemble};
use corral_testkit::raw::{RawClient, payload};
use corral_testkit::{WAIT_MAX, connect, eventually, get};

fn create(path: &str) -> Vec<u8> {
    payload(1, &Request::Create(CreateRequest { path, data: Some(b"new"), acl: AclList::OPEN, flags: 0 }))
}

/// Makes the leader deaf, and lets it propose the creation of `/early`. Returns that zxid, and a client of each
/// follower.
fn propose_unheard(ensemble: &Ensemble, leader: usize, followers: [usize; 2]) -> (Zxid, [BlockingClient; 2]) {
    let mut readers = followers.map(|id| connect(&[ensemble.address(id)]));
    let mut writer = RawClient::with_session(ensemble.address(leader), WAIT_MAX);
    writer.send([create("/before")]).unwrap();
    let before = ReplyHeader::decode(&mut Decoder::new(&writer.receive().unwrap())).unwrap().zxid;
    for reader in readers.iter_mut() {
        eventually("the follower is up to date", || get(reader, "/before"));
    }
    ensemble.network().drop_packets(&followers, &[leader]);
    writer.send([create("/early")]).unwrap();
    (before.next().unwrap(), readers)
}

fn started() -> (Ensemble, usize, [usize; 2]) {
    let mut ensemble = Ensemble::with_cuttable_network(3);
    ensemble.set("replica.earlyCommit=true");
    ensemble.start_all(&CORRAL);
    let leader = ensemble.leader();
    (ensemble, leader, [leader % 3 + 1, (leader + 1) % 3 + 1])
}

#[test]
fn a_follower_commits_without_the_leader_unless_that_is_turned_off() {
    let (mut ensemble, leader, [early, classic]) = started();
    ensemble.kill(classic);
    ensemble.set_for_member(classic, "replica.earlyCommit=false");
    ensemble.start(classic, &CORRAL);
    ensemble.await_all();
    let (_, [mut first, mut second]) = propose_unheard(&ensemble, leader, [early, classic]);
    eventually("the follower applies the write", || get(&mut first, "/early"));
    assert_eq!(get(&mut second, "/early"), None);
    ensemble.kill(leader);
    eventually("another leads", || {
        [early, classic].into_iter().find(|id| ensemble.mode(*id).as_deref() == Some("leader"))
    });
    ensemble.await_serving(classic);
    assert_eq!(get(&mut connect(&[ensemble.address(classic)]), "/early").as_deref(), Some(&b"new"[..]));
}

#[test]
fn the_leader_lets_a_client_wait_that_has_seen_an_early_commit() {
    let (ensemble, leader, followers) = started();
    let (last_zxid_seen, [mut reader, _other]) = propose_unheard(&ensemble, leader, followers);
    eventually("the follower applies the write", || get(&mut reader, "/early"));
    let hello = ConnectRequest {
        protocol_version: 0,
        last_zxid_seen,
        timeout_ms: 30_000,
        session_id: SessionId::NONE,
        password: None,
        read_only: None,
    };
    let mut moved = RawClient::connect(ensemble.address(leader)).unwrap();
    moved.send([hello.to_vec()]).unwrap();
    let from_the_future = ConnectRequest { last_zxid_seen: Zxid(last_zxid_seen.0 + 100), ..hello };
    assert!(RawClient::connect(ensemble.address(leader)).unwrap().handshake(&from_the_future).is_err());
    ensemble.network().heal();
    assert_eq!(moved.receive().expect("the connection stays open").len(), 36);
}
