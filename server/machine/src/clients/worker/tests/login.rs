//! Logins with SASL: what a client is told in each case, and that its other requests keep their order.

use super::*;
use crate::options::{SaslOptions, Scheme};
use corral_net::sasl::{Acceptors, Initiator, Initiators, Jaas, NameRules, Names, Nonce};
use std::path::Path;

const JAAS: &str = "\
    Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_bob=x user_boss=x; };\n\
    bob { org.apache.zookeeper.server.auth.DigestLoginModule required username=bob password=x; };\n\
    boss { org.apache.zookeeper.server.auth.DigestLoginModule required username=boss password=x; };\n\
    eve { org.apache.zookeeper.server.auth.DigestLoginModule required username=bob password=y; };";

fn jaas() -> Jaas {
    Jaas::parse(Path::new("jaas.conf"), JAAS, &|_| None).unwrap()
}

#[derive(Default)]
struct Setup {
    enforced: Vec<Scheme>,
    tolerates_failures: bool,
    may_block: bool,
}

/// A server with the user `bob` and the superuser `boss`.
fn rig(Setup { enforced, tolerates_failures, may_block }: Setup) -> Rig {
    let sasl = Some(SaslOptions { super_users: vec!["boss".into()], any_user: None });
    let mut rig = Rig::with(1000, AccessOptions { sasl, enforced, ..AccessOptions::default() });
    rig.worker.options.login = Some(LoginOptions {
        acceptors: Acceptors::new(jaas().section("Server").unwrap(), Names::CLIENTS, None).unwrap(),
        rules: NameRules::parse("DEFAULT").unwrap().into(),
        tolerates_failures,
        may_block,
        nonce_key: Nonce::default(),
    });
    rig
}

fn initiator(who: &str) -> Initiator {
    Initiators::new(jaas().section(who).unwrap(), Names::CLIENTS).unwrap().begin("", Nonce::default())
}

/// Error and token of the only reply to a token. Another thread does its step, if it must.
fn reply(rig: &mut Rig, slot: u32, token: &[u8]) -> (i32, Option<Vec<u8>>) {
    rig.raw(slot, &frame(7, OpCode::Sasl.code(), &Request::Sasl(Some(token)).to_vec()));
    for step in rig.worker.take_login_steps() {
        assert!(rig.bytes(slot).is_empty());
        rig.worker.login_step_done(rig.now, step.run());
    }
    let bytes = rig.bytes(slot);
    let mut frames = split_frames(&bytes);
    let mut d = Decoder::new(frames.next().expect("a reply"));
    let header = ReplyHeader::decode(&mut d).unwrap();
    assert!((header.xid, header.zxid) == (Xid(7), Zxid::ZERO));
    assert!(frames.next().is_none());
    let Response::Sasl(token) = Response::decode(OpCode::Sasl, &mut d).unwrap() else { unreachable!() };
    (header.error, token.map(<[u8]>::to_vec))
}

/// The last reply of a whole login.
fn log_in(rig: &mut Rig, slot: u32, who: &str) -> (i32, Option<Vec<u8>>) {
    let mut initiator = initiator(who);
    let (_, challenge) = reply(rig, slot, &initiator.first().unwrap());
    let response = initiator.step(&challenge.expect("a challenge")).unwrap().unwrap();
    let last = reply(rig, slot, &response);
    if let (0, Some(token)) = &last {
        initiator.step(token).expect("the server knows the password, too");
        assert!(initiator.is_done());
    }
    last
}

fn who_am_i(rig: &mut Rig, slot: u32) -> String {
    rig.request(slot, 8, Request::WhoAmI);
    rig.received(slot).concat()
}

#[test]
fn a_login_gives_an_identity() {
    for may_block in [false, true] {
        let mut rig = rig(Setup { may_block, ..Setup::default() });
        let [bob, boss] = [rig.connect(), rig.connect()];
        assert!(matches!(log_in(&mut rig, bob, "bob"), (0, Some(_))));
        assert!(matches!(log_in(&mut rig, boss, "boss"), (0, Some(_))));
        assert_eq!(who_am_i(&mut rig, bob), "8: ok ip:10.1.2.3 sasl:bob @0");
        assert_eq!(who_am_i(&mut rig, boss), "8: ok ip:10.1.2.3 sasl:boss super: @0");
        // There is no second login.
        assert_eq!(reply(&mut rig, bob, b""), (ErrorCode::AuthFailed.code(), None));
        assert!(rig.is_closing(bob));
        assert!(!rig.is_closing(boss));
    }
}

#[test]
fn a_wrong_password_is_answered_as_by_apache() {
    let [failed, required] = [ErrorCode::AuthFailed, ErrorCode::SessionClosedRequireSaslAuth].map(ErrorCode::code);
    for (enforced, tolerates_failures, expected) in [
        (vec![], false, failed),
        (vec![Scheme::Sasl], false, required),
        (vec![Scheme::Sasl], true, required),
        (vec![], true, 0),
    ] {
        let mut rig = rig(Setup { enforced, tolerates_failures, ..Setup::default() });
        let eve = rig.connect();
        assert_eq!(log_in(&mut rig, eve, "eve"), (expected, None));
        assert_eq!((rig.is_closing(eve), rig.worker.counters().auth_failures), (expected != 0, 1));
        if expected == 0 {
            assert_eq!(who_am_i(&mut rig, eve), "8: ok ip:10.1.2.3 @0");
        }
    }
}

#[test]
fn a_server_that_wants_logins_serves_only_after_one() {
    let mut rig = rig(Setup { enforced: vec![Scheme::Sasl], ..Setup::default() });
    let [bob, other] = [rig.connect(), rig.connect()];
    log_in(&mut rig, bob, "bob");
    assert_eq!(who_am_i(&mut rig, bob), "8: ok ip:10.1.2.3 sasl:bob @0");
    assert_eq!(who_am_i(&mut rig, other), "8: SessionClosedRequireSaslAuth @0");
    assert!(rig.is_closing(other));
}

#[test]
fn without_a_token_the_connection_is_closed_and_nothing_is_sent() {
    for body in [&(-1_i32).to_be_bytes()[..], &[], &[0, 0, 0, 9]] {
        let mut rig = rig(Setup::default());
        let a = rig.connect();
        assert!(!rig.raw(a, &frame(1, OpCode::Sasl.code(), body)));
        assert!(rig.is_closing(a), "{body:?}");
        assert!(rig.bytes(a).is_empty(), "{body:?}");
    }
}

/// A client may send more before its login is over. (Those that exist do not.)
#[test]
fn requests_wait_for_a_step_on_another_thread() {
    let mut rig = rig(Setup { may_block: true, ..Setup::default() });
    let a = rig.connect();
    rig.request(a, 1, create("/a"));
    rig.raw(a, &frame(2, OpCode::Sasl.code(), &Request::Sasl(Some(b"")).to_vec()));
    rig.request(a, 3, create("/b"));
    rig.request(a, 4, Request::WhoAmI);
    assert!(rig.sent() == [1], "the login waits for the write before it");
    assert!(!rig.worker.has_login_steps(), "the login waits for the write before it");
    rig.settle();
    assert_eq!(rig.received(a), ["1: ok /a @1"]);
    let [step] = <[LoginStep; 1]>::try_from(rig.worker.take_login_steps()).unwrap();
    assert!(!rig.worker.is_idle(a));
    assert!(rig.worker.outstanding() == 3);
    // Events do not wait.
    rig.elsewhere(create("/c"));
    rig.settle();
    assert!(rig.sent().is_empty());
    assert!(rig.bytes(a).is_empty());
    rig.worker.login_step_done(rig.now, step.run());
    rig.settle();
    let bytes = rig.bytes(a);
    let xids: Vec<i32> =
        split_frames(&bytes).map(|frame| ReplyHeader::decode(&mut Decoder::new(frame)).unwrap().xid.0).collect();
    assert_eq!((xids, rig.worker.outstanding()), (vec![2, 3, 4], 0));
}

#[test]
fn a_client_may_leave_during_a_step() {
    let mut rig = rig(Setup { may_block: true, ..Setup::default() });
    let a = rig.connect();
    rig.raw(a, &frame(1, OpCode::Sasl.code(), &Request::Sasl(Some(b"")).to_vec()));
    let steps = rig.worker.take_login_steps();
    rig.close(a);
    let b = rig.connect();
    assert_eq!(a, b, "the next client has its place");
    for step in steps.into_iter() {
        rig.worker.login_step_done(rig.now, step.run());
    }
    assert!(rig.bytes(b).is_empty());
    assert!(rig.worker.outstanding() == 0);
}
