//! Clients write on while the leader fails or stops, or while an operator moves the leadership with
//! `transfer_leadership`, `ydld` and `rqld`.

use corral_net::client::four_letter_word;
use corral_proto::acl::{encode_acls, perms};
use corral_proto::request::{SetAclRequest, SetDataRequest};
use corral_proto::{Acl, AclList, Decoder, ReplyHeader, Request, Xid};
use corral_testkit::ensemble::{CORRAL, Ensemble};
use corral_testkit::operator::{admin, await_disconnection, enable_admin, query};
use corral_testkit::raw::{RawClient, payload};
use corral_testkit::{Server, StopGuard, WAIT_MAX, connect, create, http, signal, temp_dir, timed, wait_until};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use std::time::Duration;

/// The writes that each client has in flight.
const WINDOW: i32 = 32;

/// Three voters. Their ticks and their hold are so long that a busy host does not make a transfer fail.
fn start(settings: &str) -> Ensemble {
    let mut ensemble = Ensemble::new(3, 0);
    enable_admin(&ensemble);
    ensemble.set(&format!("tickTime=8000\nfailover.holdTimeoutMs=10000\n{settings}"));
    ensemble.start_all(&CORRAL);
    ensemble
}

/// Sends the command, and returns the status and the body of the response.
fn transfer_as(admin: SocketAddr, authorization: &str, target: Option<usize>) -> (u16, Value) {
    let body = target.map_or(String::new(), |id| json!({ "server_id": id }).to_string());
    let head = format!("POST /commands/transfer_leadership HTTP/1.1\r\nAuthorization: {authorization}\r\n");
    let answer = http::exchange(admin, &format!("{head}Content-Length: {}\r\n\r\n{body}", body.len()));
    (answer.status, serde_json::from_str(answer.text()).unwrap())
}

fn transfer(ensemble: &Ensemble, through: usize, target: Option<usize>) -> (u16, Value) {
    transfer_as(admin(ensemble, through), "ip", target)
}

fn success(from: usize, to: usize) -> (u16, Value) {
    (200, json!({"leader_id": to, "previous_leader_id": from, "command": "transfer_leadership", "error": null}))
}

fn failure(status: u16, leader: usize, why: &str) -> (u16, Value) {
    (status, json!({"leader_id": leader, "command": "transfer_leadership", "error": why}))
}

fn word(ensemble: &Ensemble, id: usize, word: &str) -> String {
    four_letter_word(ensemble.address(id), word, WAIT_MAX).unwrap()
}

/// Pipelines writes on one connection until `stop` is set, and returns the longest time between two replies. Each write
/// requires the version that the one before it has left, so one that is lost, repeated or reordered causes an error.
fn write_in_order(address: SocketAddr, path: &str, answered: &AtomicI32, stop: &AtomicBool) -> Duration {
    create(&mut connect(&[address]), path, b"").unwrap();
    let mut client = RawClient::with_session(address, WAIT_MAX);
    let write = |version| payload(version + 1, &Request::SetData(SetDataRequest { path, data: None, version }));
    client.send((0..WINDOW).map(write)).unwrap();

    let mut sent = WINDOW;
    let mut longest_pause = Duration::ZERO;
    while answered.load(Ordering::Relaxed) < sent {
        let mut reply = Vec::new();
        let pause = timed(|| reply = client.receive().expect("the connection stays open"));
        longest_pause = longest_pause.max(pause);

        let header = ReplyHeader::decode(&mut Decoder::new(&reply)).unwrap();
        let xid = answered.fetch_add(1, Ordering::Relaxed) + 1;
        assert_eq!((header.xid, header.error), (Xid(xid), 0), "{address}");
        if !stop.load(Ordering::Relaxed) {
            client.send([write(sent)]).unwrap();
            sent += 1;
        }
    }
    longest_pause
}

/// Waits until each client has got replies to writes that it has not sent yet.
fn await_writes(answered: &[AtomicI32]) {
    for count in answered {
        let wanted = count.load(Ordering::Relaxed) + 2 * WINDOW;
        wait_until("each client writes on", || count.load(Ordering::Relaxed) >= wanted);
    }
}

#[test]
fn the_leader_moves_while_clients_of_all_members_write_on() {
    let ensemble = start("");
    let stop = AtomicBool::new(false);
    let answered = [const { AtomicI32::new(0) }; 3];

    std::thread::scope(|scope| {
        let guard = StopGuard(&stop);
        let writers = [1, 2, 3].map(|id| {
            let address = ensemble.address(id);
            let answered = &answered[id - 1];
            let stop = &stop;
            scope.spawn(move || write_in_order(address, &format!("/{id}"), answered, stop))
        });

        await_writes(&answered);
        for round in 0..10 {
            let old = ensemble.leader();
            let named = (round % 2 == 0).then_some(old % 3 + 1);
            let response = transfer(&ensemble, old, named);

            let new = ensemble.leader();
            assert_ne!(new, old, "{response:?}");
            assert_eq!(response, success(old, named.unwrap_or(new)));
            assert_eq!(query(admin(&ensemble, old), "leader")["leader_id"], response.1["leader_id"]);
            await_writes(&answered);
        }

        drop(guard);
        println!("the longest pauses of the clients: {:?}", writers.map(|writer| writer.join().unwrap()));
    });
    ensemble.check_digests();
}

/// Runs `fail` while a client of each follower writes below a path that starts with `prefix`. Both must go on writing.
fn write_through(ensemble: &mut Ensemble, prefix: &str, fail: impl FnOnce(&mut Ensemble)) {
    let leader = ensemble.leader();
    let followers = [leader % 3 + 1, (leader + 1) % 3 + 1];
    let stop = AtomicBool::new(false);
    let answered = [const { AtomicI32::new(0) }; 2];

    std::thread::scope(|scope| {
        let _guard = StopGuard(&stop);
        for (id, answered) in followers.into_iter().zip(&answered) {
            let address = ensemble.address(id);
            let stop = &stop;
            scope.spawn(move || write_in_order(address, &format!("{prefix}-{id}"), answered, stop));
        }

        await_writes(&answered);
        fail(ensemble);
        await_writes(&answered);
    });
}

#[test]
fn the_clients_of_the_followers_write_on_when_the_leader_is_killed_or_stopped() {
    let mut ensemble = start("");
    for (round, how) in [libc::SIGKILL, libc::SIGTERM].into_iter().enumerate() {
        let leader = ensemble.leader();
        write_through(&mut ensemble, &format!("/{round}"), |ensemble| {
            signal(ensemble.pid(leader), how);
            wait_until("the leader exits", || ensemble.try_wait(leader).is_some());
        });

        let has_handed_over = ensemble.log_text(leader).contains("is the designated leader");
        assert_eq!(has_handed_over, how == libc::SIGTERM);
        ensemble.start(leader, &CORRAL);
        ensemble.await_all();
    }
    ensemble.check_digests();
}

/// Regression: the followers waited for `syncLimit`, which is 320 s here, and then closed all connections.
#[test]
fn the_clients_of_the_followers_write_on_when_the_leader_freezes() {
    let mut ensemble = start("");
    let leader = ensemble.leader();
    write_through(&mut ensemble, "/frozen", |ensemble| ensemble.pause(leader));

    ensemble.resume(leader);
    wait_until("the former leader follows", || ensemble.mode(leader).as_deref() == Some("follower"));
    for id in [leader % 3 + 1, (leader + 1) % 3 + 1] {
        let metrics = word(&ensemble, id, "mntr");
        assert!(metrics.contains("zk_leader_suspected_election_causes\t1\n"), "{metrics}");
    }
    ensemble.check_digests();
}

#[test]
fn a_member_closes_its_clients_if_it_has_no_quorum_or_no_hold() {
    for (settings, kills_all) in [("failover.holdTimeoutMs=60000", true), ("failover.holdTimeoutMs=0", false)] {
        let mut ensemble = start(settings);
        let leader = ensemble.leader();
        let survivor = leader % 3 + 1;
        let mut client = connect(&[ensemble.address(survivor)]);

        if kills_all {
            ensemble.kill(survivor % 3 + 1);
        }
        ensemble.kill(leader);
        await_disconnection(&mut client);

        ensemble.start(leader, &CORRAL);
        ensemble.await_serving(survivor);
        let metrics = query(admin(&ensemble, survivor), "monitor");
        assert_eq!(metrics["failover_resumed_connections"], 0);
        assert_eq!(metrics["failover_closed_no_quorum"], if kills_all { json!(1) } else { Value::Null });
    }
}

#[test]
fn a_target_that_cannot_take_over_leaves_the_leader_in_place() {
    let mut ensemble = start("");
    let leader = ensemble.leader();
    let target = leader % 3 + 1;
    let mut client = connect(&[ensemble.address(leader)]);

    let elsewhere = format!("this server is not the leader; send the command to server {leader}");
    assert_eq!(transfer(&ensemble, target, None), failure(409, leader, &elsewhere));
    for through in [leader, target] {
        assert_eq!(transfer(&ensemble, through, Some(leader)), success(leader, leader));
    }
    let unknown = "server 9 cannot take over; name another voter that has a weight";
    assert_eq!(transfer(&ensemble, leader, Some(9)), failure(400, leader, unknown));

    ensemble.pause(target);
    let behind = format!("server {target} has not caught up within a quarter of a tick; check its disk and its link");
    assert_eq!(transfer(&ensemble, leader, Some(target)), failure(504, leader, &behind));
    create(&mut client, "/after-the-pause", b"").unwrap();

    ensemble.kill(target);
    let dead = format!("server {target} is not a synchronized follower; check that it is running");
    assert_eq!(transfer(&ensemble, leader, Some(target)), failure(409, leader, &dead));
    create(&mut client, "/after-the-kill", b"").unwrap();

    assert_eq!(transfer(&ensemble, leader, None), success(leader, target % 3 + 1));
    create(&mut client, "/after-the-transfer", b"").unwrap();
}

#[test]
fn only_the_owner_of_the_root_moves_the_leader_and_that_is_audited() {
    let ensemble = start("audit.enable=true");
    let leader = ensemble.leader();
    let leader_admin = admin(&ensemble, leader);
    let mut client = connect(&[ensemble.address(leader)]);
    client.request(&Request::Auth { scheme: Some("digest"), auth: Some(b"root:secret") }).unwrap();
    let acl = encode_acls([Acl { perms: perms::ALL, scheme: Some("auth"), id: Some("") }].into_iter());
    let acl = AclList::from_encoded(&acl).unwrap();
    client.request(&Request::SetAcl(SetAclRequest { path: "/", acl, version: -1 })).unwrap();

    assert_eq!(["digest root:wrong", "ip", "none"].map(|who| transfer_as(leader_admin, who, None).0), [403, 403, 401]);
    assert_eq!(http::get(leader_admin, "/commands/transfer_leadership").0, 401);
    // The whitelist of these members is `*`.
    for (id, name) in [(leader, "ydld"), (leader % 3 + 1, "rqld")] {
        assert_eq!(word(&ensemble, id, name), format!("{name} is not executed because it is not in the whitelist.\n"));
    }
    assert!(!ensemble.log_text(leader).contains("transferring the leadership"));

    let target = leader % 3 + 1;
    assert_eq!(transfer_as(leader_admin, "digest root:secret", Some(target)), success(leader, target));
    for line in [
        "\toperation=transferLeadership\tresult=failure",
        ",root\tip=127.0.0.1\toperation=transferLeadership\tresult=success",
        &format!("transfer_leadership from 127.0.0.1 has succeeded: server {target} leads"),
    ] {
        wait_until(line, || ensemble.log_text(leader).contains(line));
    }
}

#[test]
fn keepers_words_move_the_leader_if_they_are_whitelisted_by_name() {
    const YIELDED: &str = "Sent yield leadership request to leader.";
    const REQUESTED: &str = "Sent leadership request to leader.";

    let ensemble = start("4lw.commands.whitelist=*,ydld,rqld");
    let first = ensemble.leader();
    assert_eq!(word(&ensemble, first, "rqld"), REQUESTED);
    assert_eq!(word(&ensemble, first % 3 + 1, "ydld"), YIELDED);
    for name in ["ydld", "rqld"] {
        assert_eq!(query(admin(&ensemble, first), name)["error"], format!("Unknown command: {name}"));
    }
    assert!(!ensemble.log_text(first).contains("transferring the leadership"));

    assert_eq!(word(&ensemble, first, "ydld"), YIELDED);
    wait_until("the leader has yielded", || ensemble.mode(first).as_deref() == Some("follower"));
    ensemble.await_all();

    assert_eq!(word(&ensemble, first, "rqld"), REQUESTED);
    wait_until("it leads again", || ensemble.mode(first).as_deref() == Some("leader"));
}

#[test]
fn a_standalone_server_has_no_leadership_to_move() {
    let dir = temp_dir();
    let server =
        Server::start(dir.path(), &["admin.enableServer=true", "admin.serverPort=0", "4lw.commands.whitelist=ydld"]);
    assert!(server.banner.contains("; ydld: anyone that reaches the client port"), "{}", server.banner);

    let why = "this server is standalone; send the command to the leader of an ensemble";
    let (status, body) = transfer_as(server.admin.unwrap(), "ip", None);
    assert_eq!((status, &body["error"]), (409, &json!(why)));
    let reply = four_letter_word(server.address, "ydld", WAIT_MAX).unwrap();
    assert_eq!(reply, format!("Failed to send yield leadership request to leader.\n{why}\n"));
}
