//! Tests of [`super`]: who is accepted, with real handshakes in memory.

use crate::tls::samples::{NOW, client, client_options, meet, server, server_options, store};
use crate::tls::self_test::unix_time;
use crate::tls::{ClientAuth, Offer, ServerOptions};

/// Connects a client with a key store to a server with a trust store.
fn handshake(options: &ServerOptions, key_store: Option<&str>) -> Result<Option<String>, String> {
    let client = client(&client_options(key_store, "ca.pem"));
    let (server, _) = meet(&server(options), &client, "localhost")?;
    Ok(server.certificate().map(|der| crate::tls::Certificate::parse(der).unwrap().subject))
}

fn options(trust_store: &str) -> ServerOptions {
    server_options("bob.pem", trust_store)
}

#[test]
fn a_client_is_known_by_its_certificate_with_both_versions() {
    for version in ["TLSv1.2", "TLSv1.3"] {
        for (key_store, subject) in [("ann.pem", "CN=ann,O=Lab"), ("plain-version1.pem", "CN=plain,O=Lab")] {
            let mut options = options("lab-ca.pem");
            options.offer.set_versions(version);
            assert_eq!(handshake(&options, Some(key_store)), Ok(Some(subject.into())), "{version}");
        }
    }
}

#[test]
fn a_certificate_in_the_trust_store_is_trusted_whatever_it_says_of_itself() {
    for name in ["self-signed-ca.pem", "ann.pem", "plain-version1.pem"] {
        for version in ["TLSv1.2", "TLSv1.3"] {
            let mut options = options(name);
            options.offer.set_versions(version);
            assert!(handshake(&options, Some(name)).is_ok(), "{name} {version}");
        }
        // It does not vouch for others, even if the same CA has signed them.
        let error = handshake(&options(name), Some("carol.pem")).unwrap_err();
        assert!(error.starts_with("its certificate is not signed by any CA in the trust store"), "{error}");
    }
}

#[test]
fn client_auth_decides_about_clients_without_a_certificate() {
    let mut options = options("lab-ca.pem");
    let error = handshake(&options, None).unwrap_err();
    assert!(error.starts_with("it presented no certificate"), "{error}");
    options.client_auth = ClientAuth::Want;
    assert_eq!(handshake(&options, None), Ok(None));
    assert_eq!(handshake(&options, Some("ann.pem")), Ok(Some("CN=ann,O=Lab".into())));
    assert!(handshake(&options, Some("bob.pem")).is_err());
    options.client_auth = ClientAuth::None;
    assert_eq!(handshake(&options, Some("bob.pem")), Ok(None));
}

#[test]
fn revoked_certificates_are_refused() {
    let options = ServerOptions { revoked: Some(store("revoked.pem")), ..options("lab-ca.pem") };
    assert_eq!(handshake(&options, Some("carol.pem")), Ok(Some("CN=carol,O=Lab".into())));
    let error = handshake(&options, Some("ann.pem")).unwrap_err();
    assert!(error.starts_with("its certificate is revoked (subject CN=ann,O=Lab"), "{error}");
    // Regression: any list locked out the certificates of version 1.
    assert_eq!(handshake(&options, Some("plain-version1.pem")), Ok(Some("CN=plain,O=Lab".into())));
    let pinned = ServerOptions { trust_store: Some(store("ann.pem")), ..options };
    assert!(handshake(&pinned, Some("ann.pem")).unwrap_err().starts_with("its certificate is revoked"));
}

/// The signature must cover what is judged, although the validator sees a copy.
#[test]
fn no_byte_of_a_certificate_can_be_changed() {
    let trust = super::Trust::read(&store("lab-ca.pem"), None, &mut Vec::new()).unwrap();
    let verify = |der: &[u8]| {
        let certificate = crate::tls::Certificate::parse(der)?;
        trust.verify(&certificate, &[], super::Purpose::Client, true, unix_time(NOW)).ok()
    };
    for name in ["ann.pem", "plain-version1.pem"] {
        let der = store(name).read().unwrap().certificates.remove(0).der.to_vec();
        assert_eq!(verify(&der), Some(()));
        for (offset, bit) in (0..der.len()).flat_map(|offset| [(offset, 1), (offset, 0x20)]) {
            let mut changed = der.clone();
            changed[offset] ^= bit;
            assert_eq!(verify(&changed), None, "{name}: byte {offset}");
        }
    }
}

#[test]
fn a_client_checks_who_the_server_is() {
    let known = server(&options("lab-ca.pem"));
    let handshake = |client_options, name| meet(&known, &client(&client_options), name).map(drop);
    let options = |trust_store| client_options(Some("ann.pem"), trust_store);
    assert_eq!(handshake(options("ca.pem"), "localhost"), Ok(()));
    assert_eq!(handshake(options("ca.pem"), "127.0.0.1"), Ok(()));
    assert_eq!(handshake(options("bob.pem"), "localhost"), Ok(()));
    let error = handshake(options("ca.pem"), "example.com").unwrap_err();
    assert!(error.contains("example.com"), "{error}");
    assert!(error.contains("zookeeper.ssl.hostnameVerification=false"), "{error}");
    let mut any_name = options("ca.pem");
    any_name.checks_name = false;
    assert_eq!(handshake(any_name, "example.com"), Ok(()));
    let error = handshake(options("lab-ca.pem"), "localhost").unwrap_err();
    assert!(error.starts_with("its certificate is not signed by any CA in the trust store"), "{error}");
}

#[test]
fn the_common_name_counts_without_a_list_of_names() {
    for (key_store, name, is_right) in [
        ("self-signed-ca.pem", "localhost", true),
        ("self-signed-ca.pem", "LOCALHOST", true),
        ("self-signed-ca.pem", "other", false),
        ("plain-version1.pem", "plain", true),
        ("plain-version1.pem", "localhost", false),
    ] {
        let known = server(&server_options(key_store, "lab-ca.pem"));
        let client = client(&client_options(Some("ann.pem"), key_store));
        assert_eq!(meet(&known, &client, name).is_ok(), is_right, "{key_store} {name}");
    }
}

#[test]
fn both_sides_need_a_common_version() {
    let mut options = options("lab-ca.pem");
    options.offer.set_versions("TLSv1.2");
    let mut client_options = client_options(Some("ann.pem"), "ca.pem");
    client_options.offer.set_versions("TLSv1.3");
    let error = meet(&server(&options), &client(&client_options), "localhost").map(drop).unwrap_err();
    assert!(error.starts_with("there is no common TLS version; allow TLSv1.2 and TLSv1.3"), "{error}");
    client_options.offer = Offer::default();
    assert!(meet(&server(&options), &client(&client_options), "localhost").is_ok());
}
