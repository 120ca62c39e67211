//! Tests `corral-tool ensemble move-leader`.
//!
//! **Not here**: what clients notice, which the server's tests check.

use crate::common::corral_tool;
use corral_proto::acl::{encode_acls, perms};
use corral_proto::request::SetAclRequest;
use corral_proto::{Acl, AclList, Request};
use corral_testkit::local_ensemble::{Kind, LocalEnsemble};
use corral_testkit::{connect, eventually};
use std::io::{Read, Write};
use std::net::TcpListener;

/// The target of a transfer has a quarter of a tick, which must be enough on a busy host.
const LONG_TICK: &str = "tickTime=8000";

/// Waits until both followers serve, and returns the leader and one of them.
fn roles(ensemble: &LocalEnsemble) -> (String, String) {
    let followers =
        eventually("two members follow", || Some(ensemble.with_mode("follower")).filter(|ids| ids.len() == 2));
    (ensemble.with_mode("leader").remove(0), followers[0].clone())
}

#[test]
fn the_leadership_moves_to_a_named_voter_or_to_any_other() {
    let ensemble = LocalEnsemble::start(Kind::Corral, &["-o", LONG_TICK, "-o", "4lw.commands.whitelist=srvr"]);
    let (first, second) = roles(&ensemble);

    let output = ensemble.tool(&["move-leader", &second]).unwrap();
    assert_eq!(output, format!("moved the leadership from server {first} to server {second}\n"));
    assert_eq!(roles(&ensemble).0, second);
    assert_eq!(ensemble.tool(&["move-leader", &second]).unwrap(), format!("server {second} leads already\n"));

    let admin_port = (ensemble.address(second.parse().unwrap()).port() + 3000).to_string();
    let output = ensemble.remote(&["move-leader"], &["--admin-port", &admin_port]).expect_success();
    let (third, _) = roles(&ensemble);
    assert_ne!(third, second);
    assert_eq!(output, format!("moved the leadership from server {second} to server {third}\n"));
}

#[test]
fn each_failure_is_one_line_that_says_what_to_do() {
    let ensemble = LocalEnsemble::start(Kind::Corral, &["-o", LONG_TICK]);
    let (leader, follower) = roles(&ensemble);
    let not_moved =
        |what: &str| format!("corral-tool: the leadership was not moved: the leader, member {leader}, {what}\n");

    let wrong_id = not_moved("reports that server 7 cannot take over; name another voter that has a weight");
    assert_eq!(ensemble.tool(&["move-leader", "7"]), Err(wrong_id));

    let unreachable = ensemble.remote(&["move-leader"], &["--admin-port", &ensemble.spare_port().to_string()]);
    unreachable.expect_message(1, "add --admin-via 'ssh -W localhost:");

    let mut client = connect(&[ensemble.address(leader.parse().unwrap())]);
    client.request(&Request::Auth { scheme: Some("digest"), auth: Some(b"root:secret") }).unwrap();
    let acl = encode_acls([Acl { perms: perms::ALL, scheme: Some("auth"), id: Some("") }].into_iter());
    let acl = AclList::from_encoded(&acl).unwrap();
    client.request(&Request::SetAcl(SetAclRequest { path: "/", acl, version: -1 })).unwrap();
    let refused = not_moved("refuses the command (Not authorized); pass --auth with all permissions on /");
    assert_eq!(ensemble.tool(&["move-leader"]), Err(refused));

    ensemble.tool(&["kill", &follower]).unwrap();
    let down =
        not_moved(&format!("reports that server {follower} is not a synchronized follower; check that it is running"));
    assert_eq!(ensemble.tool(&["move-leader", &follower, "--auth", "root:secret"]), Err(down));
    assert_eq!(ensemble.with_mode("leader"), [leader]);

    ensemble.tool(&["move-leader", "--auth", "root:secret"]).unwrap();

    ensemble.tool(&["kill"]).unwrap();
    let nobody = ensemble.tool(&["move-leader"]).unwrap_err();
    assert!(nobody.contains("no leader was found: member 1 is down"), "{nobody}");
}

#[test]
fn a_leader_that_runs_zookeeper_is_named() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let host = listener.local_addr().unwrap().to_string();
    let answer_srvr = move || {
        let (mut stream, _) = listener.accept().unwrap();
        stream.read_exact(&mut [0; 4]).unwrap();
        write!(stream, "Zookeeper version: 3.9.5-abcdef\nZxid: 0x100000001\nMode: leader\n").unwrap();
    };

    let words = ["ensemble", "move-leader", "--hosts", &host, "--admin-via", "false"];
    let refused = std::thread::scope(|scope| {
        scope.spawn(answer_srvr);
        corral_tool(&words, &[])
    });
    let expected = format!("member {host}, runs ZooKeeper, which cannot hand over; restart it to cause an election\n");
    assert!(refused.expect_exit(1).ends_with(&expected), "{refused:?}");
}
