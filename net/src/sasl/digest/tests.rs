//! Tests with what Java clients and servers have sent, and with what nobody should send.

use super::*;
use crate::sasl::{Acceptors, Initiators, Jaas};
use std::path::Path;

/// What a Java client sent to a server with this nonce, and what the server replied.
const NONCE: &str = "bF7ydHe9QAjXeIAzi2qSLifbPE/Es1eqe4Zo3g2k";
const CNONCE: &str = "vPev791VHh2clzWrq8t5ep6kN4sUSBNibzlx4V0B";
const CHALLENGE: &str =
    r#"realm="zk-sasl-md5",nonce="bF7ydHe9QAjXeIAzi2qSLifbPE/Es1eqe4Zo3g2k",charset=utf-8,algorithm=md5-sess"#;
const RESPONSE: &str = r#"charset=utf-8,username="bob",realm="zk-sasl-md5",nonce="bF7ydHe9QAjXeIAzi2qSLifbPE/Es1eqe4Zo3g2k",nc=00000001,cnonce="vPev791VHh2clzWrq8t5ep6kN4sUSBNibzlx4V0B",digest-uri="zookeeper/zk-sasl-md5",maxbuf=65536,response=89ae9dca357ee3ab46171c5ecdecd7a2,qop=auth,authzid="bob""#;
const REPLY: &str = "rspauth=8ca2595c4e00981c9d34875b30c600e7";

/// The same without `authzid`, as C clients and kazoo send it.
const PLAIN_NONCE: &str = "D5y7RQM+2RlRzck/LTm//0sce6UmvekMOCO+K5Pw";
const PLAIN_RESPONSE: &str = r#"charset=utf-8,username="bob",realm="zk-sasl-md5",nonce="D5y7RQM+2RlRzck/LTm//0sce6UmvekMOCO+K5Pw",nc=00000001,cnonce="ob964V0cO1tbW/gN",digest-uri="zookeeper/zk-sasl-md5",maxbuf=65536,response=dad46e1a9993db7a1523511a8556c76c,qop=auth"#;
const PLAIN_REPLY: &str = "rspauth=41c8429f33b8c99397e7dde719547c8b";

/// Between two Java members, with the user `test` and the password `test`.
const MEMBERS_NONCE: &str = "HKeYfiepsUEw61TJ3zZv47pUwGNZd34lnaVtwBzs";
const MEMBERS_RESPONSE: &str = r#"charset=utf-8,username="test",realm="zk-quorum-sasl-md5",nonce="HKeYfiepsUEw61TJ3zZv47pUwGNZd34lnaVtwBzs",nc=00000001,cnonce="rmmpJ38iaw2wIun62iokBOEQtECTSfhd7frwySLe",digest-uri="zookeeper-quorum/zk-quorum-sasl-md5",maxbuf=65536,response=a390888f460f20e7380a073d87802fb3,qop=auth,authzid="test""#;
const MEMBERS_REPLY: &str = "rspauth=1e1eebe2f7d44cb3b2341e04ce3c9873";

fn nonce(text: &str) -> Nonce {
    STANDARD.decode(text).unwrap().try_into().unwrap()
}

fn login(options: &str) -> Login {
    let text = format!("S {{ org.apache.zookeeper.server.auth.DigestLoginModule required {options}; }};");
    Jaas::parse(Path::new("jaas.conf"), &text, &|_| None).unwrap().section("S").unwrap().clone()
}

fn users() -> Acceptors {
    Acceptors::new(&login("user_bob=bobsecret user_test=test"), Names::CLIENTS, None).unwrap()
}

/// The result of a login with this response, after the recorded challenge.
fn answer(response: &[u8]) -> Result<Step, Refused> {
    let mut acceptor = users().begin(nonce(NONCE));
    acceptor.step(b"").unwrap();
    acceptor.step(response)
}

#[test]
fn recorded_clients_are_accepted() {
    let members = Acceptors::new(&login("user_test=test"), Names::MEMBERS, None).unwrap();
    for (acceptors, sent, response, reply, name) in [
        (users(), NONCE, RESPONSE, REPLY, "bob"),
        (users(), PLAIN_NONCE, PLAIN_RESPONSE, PLAIN_REPLY, "bob"),
        (members, MEMBERS_NONCE, MEMBERS_RESPONSE, MEMBERS_REPLY, "test"),
    ] {
        let mut acceptor = acceptors.begin(nonce(sent));
        let Ok(Step::Continue(challenge)) = acceptor.step(b"anything") else { panic!("no challenge") };
        assert!(String::from_utf8(challenge).unwrap().contains(sent));
        let done = Step::Done { reply: Some(reply.as_bytes().to_vec()), name: name.to_owned() };
        assert_eq!(acceptor.step(response.as_bytes()), Ok(done));
        assert!(acceptor.step(response.as_bytes()).is_err(), "a login happens once");
    }
    let mut acceptor = users().begin(nonce(NONCE));
    assert_eq!(acceptor.step(b""), Ok(Step::Continue(CHALLENGE.as_bytes().to_vec())));
}

#[test]
fn the_variants_that_java_accepts_are_accepted() {
    let done = Step::Done { reply: Some(REPLY.as_bytes().to_vec()), name: "bob".to_owned() };
    for (from, to) in [(",", " "), ("\",", "\""), ("nc=00000001,", ""), ("nc=00000001", "nc=1")] {
        assert_eq!(answer(RESPONSE.replace(from, to).as_bytes()), Ok(done.clone()), "{from:?} as {to:?}");
    }
}

#[test]
fn a_recorded_server_is_accepted() {
    let user = Initiators::new(&login("username=bob password=bobsecret"), Names::CLIENTS).unwrap();
    let mut initiator = user.begin("", nonce(CNONCE));
    assert_eq!(initiator.first(), Ok(vec![]));
    let response = initiator.step(CHALLENGE.as_bytes()).unwrap().unwrap();
    let Ok(Step::Done { reply: Some(reply), name }) = answer(&response) else { panic!("refused") };
    assert!(name == "bob");
    assert!(!initiator.is_done());
    assert_eq!((initiator.step(&reply), initiator.is_done()), (Ok(None), true));

    let mut initiator = user.begin("", nonce(CNONCE));
    initiator.step(CHALLENGE.as_bytes()).unwrap();
    let refused = initiator.step(REPLY.as_bytes()).unwrap_err();
    assert_eq!(refused.to_string(), "the server has not proved that it knows the password");
    assert!(!initiator.is_done());
}

/// Names and passwords in all alphabets, and with all marks.
#[test]
fn any_text_can_be_a_name_and_a_password() {
    for text in ["J\u{fc}rgen", "\u{442}\u{435}\u{441}\u{442}", "a,b=\"c\\d\" e", " "] {
        let quoted = text.replace('\\', "\\\\").replace('"', "\\\"");
        let users = login(&format!("\"user_{quoted}\"=\"{quoted}\""));
        let mut acceptor = Acceptors::new(&users, Names::CLIENTS, None).unwrap().begin(nonce(NONCE));
        let user = login(&format!("username=\"{quoted}\" password=\"{quoted}\""));
        let mut initiator = Initiators::new(&user, Names::CLIENTS).unwrap().begin("", nonce(CNONCE));
        let Ok(Step::Continue(challenge)) = acceptor.step(&initiator.first().unwrap()) else { panic!("{text}") };
        let response = initiator.step(&challenge).unwrap().unwrap();
        let Ok(Step::Done { reply: Some(reply), name }) = acceptor.step(&response) else { panic!("{text}") };
        assert_eq!((name.as_str(), initiator.step(&reply)), (text, Ok(None)));
    }
}

#[test]
fn wrong_passwords_and_unknown_users_are_refused_alike() {
    let refused = |from: &str, to: &str| answer(RESPONSE.replace(from, to).as_bytes()).unwrap_err().to_string();
    assert_eq!(refused("=89ae", "=89af"), "there is no user \"bob\" with this password");
    assert_eq!(refused("\"bob\"", "\"eve\""), "there is no user \"eve\" with this password");
    for (from, to, why) in [
        ("=89ae9dca357ee3ab46171c5ecdecd7a2", "=", "no user"),
        ("nc=00000001", "nc=00000002", "its nc does not match"),
        (NONCE, PLAIN_NONCE, "its nonce does not match"),
        ("realm=\"zk-sasl-md5\"", "realm=\"x\"", "its realm does not match"),
        ("zookeeper/", "ldap/", "its digest-uri is not zookeeper/zk-sasl-md5"),
        ("qop=auth", "qop=auth-conf", "use TLS"),
        ("charset=utf-8", "charset=latin", "a charset other than"),
        ("qop=auth", "nc=00000001", "nc appears twice"),
        ("username=\"bob\",", "", "username is missing"),
        ("username=\"bob\"", "username=\"bob", "a value has no name"),
    ] {
        assert!(refused(from, to).contains(why), "{}", refused(from, to));
    }
    assert_eq!(
        answer(&[b'a'; RESPONSE_MAX + 1]).unwrap_err().to_string(),
        "a token of 4097 bytes is too long for DIGEST-MD5"
    );
}

#[test]
fn directives_may_have_quotes_and_spaces() {
    let all = |text: &str| {
        let found = directives(text.as_bytes())?;
        Ok(found
            .into_iter()
            .map(|directive| format!("{}:{}", directive.name, String::from_utf8(directive.value).unwrap()))
            .collect())
    };
    let some: Vec<String> = vec!["a:1".into(), "b:, \"x\"".into(), "c:".into(), "d:2".into()];
    assert_eq!(all(" A=1 ,, b = \", \\\"x\\\"\",c=,d=2"), Ok(some));
    assert_eq!(all(""), Ok(vec![]));
    for (text, why) in [
        ("a", "a name has no value"),
        ("=1", "a value has no name"),
        ("a=\"1", "unterminated quoted value"),
        ("a=\"1\\", "unterminated quoted value"),
        ("a=1 b", "a name has no value"),
    ] {
        assert_eq!(all(text), Err(why), "{text}");
    }
}

#[test]
fn a_section_for_the_other_side_is_an_error() {
    let users = Acceptors::new(&login("username=bob password=x"), Names::CLIENTS, None).unwrap_err().to_string();
    assert_eq!(users, "jaas.conf:1: section S: it has no users; add lines of the form user_NAME=\"PASSWORD\"");
    let user = Initiators::new(&login("user_bob=x"), Names::CLIENTS).unwrap_err().to_string();
    assert_eq!(user, "jaas.conf:1: section S: there is no username; add username=\"…\"");
}
