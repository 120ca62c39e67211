//! Dynamic reconfiguration of an ensemble of Corral's servers, as its clients and its operator see it.
//!
//! **Not here**: the files (`membership_files.rs`), ensembles with Apache's members and the comparison with them
//! (`interop`).

use corral_net::client::{BlockingClient, ClientError};
use corral_proto::acl::{encode_acls, perms};
use corral_proto::request::{AddWatchMode, PathWatch, ReconfigRequest, Request, SetAclRequest};
use corral_proto::{Acl, AclList, EventType};
use corral_testkit::ensemble::{CORRAL, Ensemble, rounds};
use corral_testkit::load::Load;
use corral_testkit::membership::{
    CONFIG_NODE, NO_CHANGE, OBSERVER, PARTICIPANT, WAS_REMOVED, add, bulk, code_of, read_configuration, reconfig,
    remove,
};
use corral_testkit::sockets::listener;
use corral_testkit::tls::{Ca, peer_stores};
use corral_testkit::{Server, connect, create, eventually, get, identities, metric, temp_dir};
use std::net::TcpStream;

const MARSHALLING_ERROR: i32 = -5;
const UNIMPLEMENTED: i32 = -6;
const BAD_ARGUMENTS: i32 = -8;
const NEW_CONFIG_NO_QUORUM: i32 = -13;
const RECONFIG_IN_PROGRESS: i32 = -14;
const NO_AUTH: i32 = -102;
const BAD_VERSION: i32 = -103;
const RECONFIG_DISABLED: i32 = -123;

#[test]
fn an_ensemble_of_one_grows_to_five_and_shrinks_to_one_without_losing_a_write() {
    let mut ensemble = Ensemble::reconfigurable(5);
    ensemble.start_alone(1, &CORRAL);
    let mut load = Load::start(&ensemble, &[1, 1]);
    let first = ensemble.configuration(1);
    assert_eq!((first.members(), first.version()), (&*ensemble.line(1, PARTICIPANT), 1 << 32));

    for id in [2, 3] {
        ensemble.start_joiners(1, &[(id, &CORRAL)]);
        load.add_client(id);
        ensemble.reconfigure(id, add(&ensemble.line(id, PARTICIPANT)));
        load.await_more(3);
    }
    ensemble.start_joiners(2, &[(4, &CORRAL), (5, &CORRAL)]);
    for id in [4, 5] {
        load.add_client(id);
    }
    let five = ensemble.reconfigure(2, add(&ensemble.participants(&[4, 5])));
    assert_eq!(five.members(), ensemble.participants(&[1, 2, 3, 4, 5]).replace(',', "\n"));

    // The new members really vote: they are two of the three that are left.
    ensemble.kill_members([1, 2]);
    load.await_more(3);
    ensemble.start_members([1, 2], &CORRAL);
    ensemble.await_all();

    // The leader is not among the three that stay, and then not the one that stays.
    let leader = ensemble.leader();
    let three: Vec<usize> = (1..=5).rev().filter(|id| *id != leader).take(3).collect();
    ensemble.reconfigure(three[0], bulk(&ensemble.participants(&three)));
    for id in (1..=5).filter(|id| !three.contains(id)) {
        ensemble.await_log(id, WAS_REMOVED);
        ensemble.kill(id);
    }
    load.await_more(3);
    let leader = ensemble.leader();
    let last = *three.iter().find(|id| **id != leader).unwrap();
    let leaving: Vec<usize> = three.into_iter().filter(|id| *id != last).collect();
    let one = ensemble.reconfigure(last, remove(&format!("{},{}", leaving[0], leaving[1])));
    assert_eq!(one.members(), ensemble.line(last, PARTICIPANT));
    ensemble.kill_members(leaving);
    load.await_more(3);
    assert!(!ensemble.log_text(last).contains(WAS_REMOVED));
    assert_eq!(ensemble.restart(last, &CORRAL), "leader");
    ensemble.assert_configuration(&one);
    load.finish(&ensemble);
}

/// `CORRAL_ENSEMBLE_ROUNDS` sets how often the leader leaves in each way.
#[test]
fn the_leader_hands_over_when_it_is_removed_becomes_an_observer_or_changes_its_port() {
    let mut ensemble = Ensemble::reconfigurable(3);
    ensemble.grow(&[&CORRAL; 3], 3);
    let load = Load::start(&ensemble, &[1, 2, 3]);
    for _ in 0..rounds(1) {
        for way in ["removed", "observer", "port"] {
            let old = ensemble.leader();
            let id = old.to_string();
            let observer = ensemble.line(old, OBSERVER);
            let moved = ensemble.line_with_ports(old, PARTICIPANT, [2889, 3888, 2181]);
            let (request, mode) = match way {
                "removed" => (remove(&id), "follower"),
                "observer" => (add(&observer), "observer"),
                _ => (add(&moved), "follower"),
            };
            // The client of the leader that leaves gets its reply, too.
            ensemble.reconfigure(old, request);
            ensemble.await_mode(old, mode);
            load.await_more(3);
            ensemble.reconfigure(ensemble.leader(), add(&ensemble.line(old, PARTICIPANT)));
            ensemble.await_mode(old, "follower");
        }
    }
    load.finish(&ensemble);
}

/// If it stayed, it would win every election and lead nobody.
#[test]
fn a_member_that_is_to_lead_and_cannot_open_its_quorum_port_stops() {
    let mut ensemble = Ensemble::reconfigurable(2);
    ensemble.grow(&[&CORRAL; 2], 2);
    let _occupant = std::net::TcpListener::bind(ensemble.port(2, 2888)).unwrap();
    reconfig(&mut connect(&[ensemble.address(1)]), remove("1")).unwrap();
    ensemble.await_log(2, "2888: cannot listen for learners");
    eventually("the member has stopped", || listener(ensemble.port(2, 3888)).is_none().then_some(()));
}

#[test]
fn roles_and_ports_change_and_unchanged_listeners_stay() {
    let mut ensemble = Ensemble::reconfigurable(3);
    ensemble.grow(&[&CORRAL; 3], 3);
    let load = Load::start(&ensemble, &[1, 2, 3]);
    let unchanged = [(1, 2181), (1, 2888), (1, 3888), (2, 2181), (2, 3888)].map(|(id, port)| ensemble.port(id, port));
    let listeners = || unchanged.map(|address| eventually("the member listens", || listener(address)));
    let before = listeners();
    let mut bystanders = [1, 2].map(|id| connect(&[ensemble.address(id)]));

    for (role, mode) in [(OBSERVER, "observer"), (PARTICIPANT, "follower")] {
        ensemble.reconfigure(2, add(&ensemble.line(3, role)));
        ensemble.await_mode(3, mode);
        load.await_more(3);
    }

    let mut old_client = connect(&[ensemble.address(3)]);
    let moved = reconfig(&mut old_client, add(&ensemble.line_with_ports(3, PARTICIPANT, [2888, 3888, 2182]))).unwrap();
    assert_eq!(read_configuration(&mut connect(&[ensemble.port(3, 2182)])).unwrap().text, moved.text);
    eventually("the old client port is closed", || TcpStream::connect(ensemble.address(3)).err());
    create(&mut old_client, "/through-the-old-connection", b"").unwrap();

    ensemble.reconfigure(1, add(&ensemble.line_with_ports(3, PARTICIPANT, [2889, 3889, 2181])));
    eventually("the new election port is open", || listener(ensemble.port(3, 3889)));
    let is_closed = |port: &u16| listener(ensemble.port(3, *port)).is_none();
    eventually("the old ports are closed", || [2182, 2888, 3888].iter().all(is_closed).then_some(()));
    assert!(get(&mut old_client, "/through-the-old-connection").is_some());
    assert_eq!(listeners(), before);
    for (index, client) in bystanders.iter_mut().enumerate() {
        create(client, &format!("/bystander-{index}"), b"").expect("the other members have kept their clients");
    }

    // An election needs the new election port, and then member 3 leads on its new quorum port.
    ensemble.kill(1);
    load.await_more(3);
    ensemble.reconfigure(3, remove("1,2"));
    ensemble.await_mode(3, "leader");
    ensemble.await_mode(2, "follower");
    load.finish(&ensemble);
}

/// Apache's server never serves again after this.
#[test]
fn the_only_voter_changes_its_quorum_port() {
    let mut ensemble = Ensemble::reconfigurable(2);
    ensemble.start_alone(1, &CORRAL);
    let load = Load::start(&ensemble, &[1]);
    ensemble.reconfigure(1, add(&ensemble.line_with_ports(1, PARTICIPANT, [2889, 3889, 2181])));
    ensemble.start_joiners(1, &[(2, &CORRAL)]);
    load.finish(&ensemble);
}

#[test]
fn groups_replace_a_majority_and_back() {
    let mut ensemble = Ensemble::reconfigurable(3);
    ensemble.grow(&[&CORRAL; 3], 3);
    let all = ensemble.participants(&[1, 2, 3]);
    let weighted = ensemble.reconfigure(2, bulk(&format!("{all},group.1=1:2:3,weight.1=3")));
    assert!(weighted.members().ends_with("\ngroup.1=1:2:3\nweight.1=3\nweight.2=1\nweight.3=1"), "{weighted:?}");
    for id in 1..=3 {
        ensemble.await_files(id, &weighted);
    }
    ensemble.kill_members([2, 3]);
    let mut client = connect(&[ensemble.address(1)]);
    create(&mut client, "/alone", b"").expect("member 1 has more than half of the weight");
    assert_eq!(code_of(reconfig(&mut client, remove("3"))), BAD_ARGUMENTS);
    let has_noticed = || metric(ensemble.address(1), "zk_synced_followers") == 0.0;
    eventually("the leader has lost its followers", || has_noticed().then_some(()));
    assert_eq!(code_of(reconfig(&mut client, bulk(&all))), NEW_CONFIG_NO_QUORUM);
    ensemble.start(2, &CORRAL);
    ensemble.await_serving(2);
    assert_eq!(ensemble.reconfigure(2, bulk(&all)).members(), all.replace(',', "\n"));
}

#[test]
fn a_refused_request_changes_nothing() {
    let mut ensemble = Ensemble::reconfigurable(5);
    let before = ensemble.grow(&[&CORRAL; 3], 3);
    let host = ensemble.address(4).ip();
    let invalid = [
        "nonsense".to_owned(),
        format!("server.4={host}:2888:3888"),
        format!("server.4={host}:2888;2181"),
        format!("server.4={host}:2888:2888;2181"),
        format!("server.4={host}:2888:port;2181"),
        format!("server.4={host}:2888:3888:king;2181"),
        format!("server.4={host}:2888:3888|{host}:2889:3889;2181"),
    ];
    let unnumbered = format!("server.x={host}:2888:3888;2181");
    let absent = ensemble.participants(&[1, 4, 5]);
    let with_setting = format!("{},tickTime=1", ensemble.participants(&[1, 2, 3]));
    let mut cases = vec![
        (ReconfigRequest { version: before.version() + 1, ..remove("3") }, BAD_VERSION),
        (ReconfigRequest { version: 0, ..add("nonsense") }, BAD_VERSION),
        (add(&unnumbered), MARSHALLING_ERROR),
        (remove("x"), MARSHALLING_ERROR),
        (remove("1,2,3"), BAD_ARGUMENTS),
        (bulk(&with_setting), BAD_ARGUMENTS),
        (bulk(&absent), NEW_CONFIG_NO_QUORUM),
    ];
    cases.extend(invalid.iter().map(|line| (add(line), BAD_ARGUMENTS)));
    for at in [1, 2] {
        let mut client = connect(&[ensemble.address(at)]);
        for (request, code) in &cases {
            assert_eq!(code_of(reconfig(&mut client, *request)), *code, "{request:?} at member {at}");
        }
        let closed = client.pipeline(&[Request::CloseSession, Request::Reconfig(remove("3"))], |index, header, _| {
            assert_eq!(header.error, [0, -112][index]);
        });
        assert!(matches!(closed, Ok(()) | Err(ClientError::Closed { .. } | ClientError::Broken { .. })), "{closed:?}");
    }
    ensemble.assert_configuration(&before);
    for id in 1..=3 {
        ensemble.await_files(id, &before);
    }

    // The first request needs member 2, which does not answer until the second one has arrived.
    let mut client = connect(&[ensemble.address(1)]);
    let mut codes = Vec::new();
    ensemble.pause(2);
    std::thread::scope(|scope| {
        let requests = [remove("3"), remove("2")].map(Request::Reconfig);
        let client = &mut client;
        let codes = &mut codes;
        scope.spawn(move || client.pipeline(&requests, |_, header, _| codes.push(header.error)).unwrap());
        eventually("the change is proposed", || ensemble.beside_config(3, "dynamic.next").exists().then_some(()));
        ensemble.resume(2);
    });
    assert_eq!(codes, [0, RECONFIG_IN_PROGRESS]);
    assert_eq!(ensemble.configuration(2).members(), ensemble.participants(&[1, 2]).replace(',', "\n"));
}

#[test]
fn the_settings_limit_what_a_request_may_do() {
    let dir = temp_dir();
    let standalone = Server::start(dir.path(), &["reconfigEnabled=true", "skipACL=yes"]);
    assert_eq!(code_of(reconfig(&mut standalone.client(), NO_CHANGE)), UNIMPLEMENTED);

    for (settings, code, version) in
        [("skipACL=yes", RECONFIG_DISABLED, 0), ("skipACL=yes\nreconfigEnabled=true", BAD_ARGUMENTS, 1 << 32)]
    {
        let ensemble = Ensemble::started(2, 0, settings);
        for id in [1, 2] {
            // With `standaloneEnabled`, which is the default, two voters must remain.
            assert_eq!(code_of(reconfig(&mut connect(&[ensemble.address(id)]), remove("1"))), code, "{settings}");
            assert_eq!(ensemble.configuration(id).version(), version, "{settings}");
            assert_eq!(ensemble.dynamic_file(id).is_some(), version != 0, "{settings}");
        }
    }
}

#[test]
fn only_the_super_user_and_whom_it_allows_may_reconfigure() {
    let ensemble = Ensemble::started(2, 0, &format!("reconfigEnabled=true\n{}", identities::SETTINGS));
    let logged_in = |at: usize, credentials: &str| {
        let mut client = connect(&[ensemble.address(at)]);
        client.request(&Request::Auth { scheme: Some("digest"), auth: Some(credentials.as_bytes()) }).unwrap();
        client
    };
    let before = ensemble.configuration(1);
    for at in [1, 2] {
        assert_eq!(code_of(reconfig(&mut connect(&[ensemble.address(at)]), NO_CHANGE)), NO_AUTH);
        assert_eq!(code_of(reconfig(&mut logged_in(at, "owner:secret"), NO_CHANGE)), NO_AUTH);
        // The ACL is checked last.
        assert_eq!(code_of(reconfig(&mut connect(&[ensemble.address(at)]), add("nonsense"))), BAD_ARGUMENTS);
    }
    ensemble.assert_configuration(&before);

    let owner = Acl { perms: perms::WRITE, scheme: Some("digest"), id: Some("owner:Vj++wdU3sMAbt+g9TyKj1BT+usI=") };
    let acl = encode_acls([owner, Acl { perms: perms::READ, scheme: Some("world"), id: Some("anyone") }].into_iter());
    let grant = SetAclRequest { path: CONFIG_NODE, acl: AclList::from_encoded(&acl).unwrap(), version: -1 };
    reconfig(&mut logged_in(1, "super:secret"), NO_CHANGE).unwrap();
    logged_in(2, "super:secret").request(&Request::SetAcl(grant)).unwrap();
    for at in [1, 2] {
        assert_eq!(code_of(reconfig(&mut logged_in(at, "owner:guess"), NO_CHANGE)), NO_AUTH);
        ensemble.assert_configuration(&reconfig(&mut logged_in(at, "owner:secret"), NO_CHANGE).unwrap());
    }
}

/// Counts the events for `/zookeeper/config` that a client gets before the event of a later write.
fn configuration_events(client: &mut BlockingClient, marker: &str) -> usize {
    assert!(client.request(&Request::Exists(PathWatch { path: marker, watch: true })).is_err());
    create(client, marker, b"").unwrap();
    let events = std::iter::from_fn(|| Some(client.wait_event().unwrap().expect("the marker fires its watch")));
    let before_marker = events.take_while(|(_, path)| path != marker);
    before_marker.inspect(|event| assert_eq!(*event, (EventType::NodeDataChanged, CONFIG_NODE.to_owned()))).count()
}

#[test]
fn a_change_fires_a_watch_once_and_gives_every_member_the_same_node() {
    let mut ensemble = Ensemble::reconfigurable(4);
    ensemble.grow(&[&CORRAL; 4], 2);
    ensemble.reconfigure(1, add(&ensemble.line(3, OBSERVER)));
    ensemble.await_mode(3, "observer");
    // The leader, a follower, an observer, and a follower without a vote.
    let mut watchers = [1, 2, 3, 4].map(|id| {
        let [mut once, mut persistent] = [(); 2].map(|()| connect(&[ensemble.address(id)]));
        once.request(&Request::GetData(PathWatch { path: CONFIG_NODE, watch: true })).unwrap();
        persistent.request(&Request::AddWatch(CONFIG_NODE, AddWatchMode::Persistent)).unwrap();
        (once, persistent)
    });
    ensemble.reconfigure(3, NO_CHANGE);
    assert_eq!(code_of(reconfig(&mut watchers[0].0, remove("1,2"))), BAD_ARGUMENTS);
    let reply = ensemble.reconfigure(4, NO_CHANGE);
    for (id, (once, persistent)) in (1..).zip(&mut watchers) {
        assert_eq!(configuration_events(once, &format!("/once-{id}")), 1, "member {id}");
        assert_eq!(configuration_events(persistent, &format!("/persistent-{id}")), 2, "member {id}");
        assert_eq!(ensemble.configuration(id), reply, "member {id}");
    }
}

#[test]
fn with_tls_the_accepted_hosts_follow_the_configuration() {
    let dir = temp_dir();
    let mut ensemble = Ensemble::reconfigurable(2);
    let ca = Ca::new(dir.path(), "ca");
    for id in [1, 2] {
        let own = ca.issue_for(&format!("member-{id}"), &[ensemble.address(id).ip().to_string()], 4000);
        ensemble.set_for_member(id, &format!("sslQuorum=true\n{}", peer_stores(&own, &ca.path)));
    }
    let refusal = "matches none of the members' hosts";
    ensemble.start_alone(1, &CORRAL);
    ensemble.set_for_member(2, &format!("{}\n{}", ensemble.line(1, PARTICIPANT), ensemble.line(2, OBSERVER)));
    ensemble.start(2, &CORRAL);
    ensemble.await_log(1, refusal);
    assert_eq!(ensemble.mode(2), None);

    // An observer can be added before it is connected.
    ensemble.reconfigure(1, add(&ensemble.line(2, OBSERVER)));
    ensemble.await_mode(2, "observer");
    let load = Load::start(&ensemble, &[2]);
    load.await_more(3);

    ensemble.kill(2);
    ensemble.reconfigure(1, remove("2"));
    let before = ensemble.log_text(2).len();
    ensemble.start(2, &CORRAL);
    eventually("the removed host is refused", || {
        ensemble.log_text(2)[before..].contains("it does not accept this side's certificate").then_some(())
    });
    assert_eq!(ensemble.mode(2), None);
    ensemble.kill(2);
    load.finish(&ensemble);
}
