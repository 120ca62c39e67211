//! Tests of [`super`]: whom members accept, with real handshakes in memory.

use super::*;
use crate::tls::samples::{NOW, meet, store};

/// A member with this key store, which trusts one of the two CAs of the samples.
fn member(key_store: &str, hosts: &[&str]) -> PeerOptions {
    let hosts = Hosts::new(hosts.iter().map(|host| (*host).to_owned()));
    PeerOptions {
        key_store: store(key_store),
        trust_store: store("lab-ca.pem"),
        client_key_store: None,
        server_trust_store: None,
        revoked: None,
        offer: Offer::default(),
        checks_name: true,
        client_auth: ClientAuth::Need,
        hosts: Some(Arc::new(hosts)),
        operator_auth: ClientAuth::None,
        member: None,
    }
}

/// Lets one member dial the other at `host`.
fn dial(from: &PeerOptions, to: &PeerOptions, host: &str) -> Result<(), String> {
    let from = from.load(NOW).unwrap().config;
    let to = to.load(NOW).unwrap().config;
    meet(&to.accepts, &from.dials, host).map(drop)
}

const LOCAL: &[&str] = &["zk1.example.com", "localhost"];

#[test]
fn members_check_each_others_hosts() {
    let member = |hosts| member("ann.pem", hosts);
    assert_eq!(dial(&member(LOCAL), &member(LOCAL), "localhost"), Ok(()));
    let error = dial(&member(LOCAL), &member(LOCAL), "zk1.example.com").unwrap_err();
    assert!(error.contains("zk1.example.com"), "{error}");
    assert!(error.contains("ssl.quorum.hostnameVerification=false"), "{error}");
    let other = &["zk1.example.com"][..];
    let error = dial(&member(LOCAL), &member(other), "localhost").unwrap_err();
    let expected = "its certificate matches none of the members' hosts; add its host to it, or set \
         ssl.quorum.clientHostnameVerification=false";
    assert!(error.starts_with(expected), "{error}");
    let careless = PeerOptions { checks_name: false, hosts: None, ..member(other) };
    assert_eq!(dial(&careless, &careless, "zk1.example.com"), Ok(()));
}

#[test]
fn revoked_certificates_are_refused_on_both_sides() {
    let careful = |key_store| PeerOptions { revoked: Some(store("revoked.pem")), ..member(key_store, LOCAL) };
    assert_eq!(dial(&careful("carol.pem"), &careful("carol.pem"), "localhost"), Ok(()));
    for [from, to] in [["ann.pem", "carol.pem"], ["carol.pem", "ann.pem"]] {
        let error = dial(&careful(from), &careful(to), "localhost").unwrap_err();
        assert!(error.starts_with("its certificate is revoked (subject CN=ann,O=Lab; issuer "), "{error}");
    }
    let error = dial(&careful("carol.pem"), &careful("carol.pem"), "example.com").unwrap_err();
    assert!(error.contains("not valid for name"), "{error}");
}

#[test]
fn strangers_are_refused() {
    // Another CA has signed this one.
    let stranger = member("bob.pem", LOCAL);
    let member = member("ann.pem", LOCAL);
    for (from, to) in [(&stranger, &member), (&member, &stranger)] {
        let error = dial(from, to, "localhost").unwrap_err();
        assert!(error.starts_with("its certificate is not signed by any CA in the trust store"), "{error}");
    }
}

#[test]
fn each_role_has_its_own_stores_and_their_revocations() {
    // It shows bob's certificate to those who dial it, and ann's to those whom it dials.
    let split = PeerOptions {
        trust_store: store("ca.pem"),
        client_key_store: Some(store("ann.pem")),
        server_trust_store: Some(store("lab-ca.pem")),
        checks_name: false,
        hosts: None,
        ..member("bob.pem", LOCAL)
    };
    assert_eq!(load_as_member(split.clone(), Some("localhost")), Ok(()));
    for (half, blamed) in [
        (PeerOptions { client_key_store: None, ..split.clone() }, "bob.pem"),
        (PeerOptions { server_trust_store: None, ..split.clone() }, "ann.pem"),
        (PeerOptions { trust_store: store("lab-ca.pem"), ..split.clone() }, "bob.pem"),
    ] {
        let error = load_as_member(half, Some("localhost")).unwrap_err();
        assert!(error.contains(&format!("{blamed}: other members would reject this one")), "{error}");
    }

    let old = split.load(NOW).unwrap();
    let new = PeerOptions { revoked: Some(store("revoked.pem")), ..split }.load_revocations(&old, NOW).unwrap().config;
    assert!(meet(&new.accepts, &new.dials, "localhost").unwrap_err().starts_with("its certificate is revoked"));
}

/// Loads a member of three whose others dial it at `own`.
fn load_as_member(options: PeerOptions, own: Option<&str>) -> Result<(), String> {
    let hosts = MemberHosts { own: own.map(str::to_owned), others: vec!["127.0.0.1".into(); 2] };
    PeerOptions { member: Some(hosts), ..options }.load(NOW).map(drop).map_err(|error| error.to_string())
}

/// Regression: such a member started, and could not join.
#[test]
fn a_certificate_that_the_others_would_reject_is_not_loaded() {
    assert_eq!(load_as_member(member("ann.pem", LOCAL), Some("localhost")), Ok(()));
    let mut only_ecdsa = member("bob.pem", LOCAL);
    only_ecdsa.offer.set_suites("TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256");
    for (options, own, expected) in [
        (member("ann.pem", LOCAL), "zk1.example.com", "set ssl.quorum.hostnameVerification=false"),
        (member("bob.pem", LOCAL), "localhost", "is not signed by any CA in the trust store"),
        (member("self-signed-ca.pem", LOCAL), "localhost", "is not signed by any CA in the trust store"),
        (PeerOptions { revoked: Some(store("revoked.pem")), ..member("ann.pem", LOCAL) }, "localhost", "is revoked"),
        (only_ecdsa, "localhost", "leave ssl.quorum.ciphersuites unset"),
    ] {
        let error = load_as_member(options, Some(own)).unwrap_err();
        assert!(error.contains("other members would reject this one: "), "{error}");
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_member_need_not_know_its_own_host_or_pin_itself() {
    assert_eq!(load_as_member(member("ann.pem", &["0.0.0.0"]), None), Ok(()));
    let pinning = PeerOptions { trust_store: store("carol.pem"), ..member("self-signed-ca.pem", LOCAL) };
    assert_eq!(load_as_member(pinning, Some("localhost")), Ok(()));
}

/// Regression: a list that revoked the member's own certificate was rejected as a whole, so it revoked nobody else
/// either.
#[test]
fn new_revocations_count_although_the_member_rejects_its_own_certificate() {
    let hosts = MemberHosts { own: Some("localhost".into()), others: vec!["127.0.0.1".into(); 2] };
    let before = PeerOptions { member: Some(hosts), ..member("ann.pem", LOCAL) };
    let old = before.load(NOW).unwrap();
    let options = PeerOptions { revoked: Some(store("revoked.pem")), ..before };
    assert!(options.load(NOW).is_err());
    let careless = PeerOptions { trust_store: store("ann.pem"), ..member("ann.pem", LOCAL) }.load(NOW).unwrap().config;
    let accepts = options.load_revocations(&old, NOW).unwrap().config.accepts;
    assert!(meet(&accepts, &careless.dials, "localhost").unwrap_err().starts_with("its certificate is revoked"));
}
