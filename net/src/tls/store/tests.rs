//! Tests of [`super`] and of the formats: files of Java and OpenSSL, old and new, are read, and errors say what
//! to do.

use super::*;
use crate::tls::Stores;
use crate::tls::own_key::OwnKey;
use crate::tls::samples::{NOW, bob, ca, server_options, store};

/// The key stores that hold bob's key with his certificate, and how many certificates they have.
const BOBS: [(&str, usize); 8] = [
    ("bob.jks", 1),
    ("bob-keytool17.p12", 1),
    ("bob-legacy-rc2-3des.p12", 1),
    ("bob-openssl3.p12", 1),
    ("bob.pem", 1),
    ("bob-pbes1.pem", 1),
    ("bob-pbes2.pem", 1),
    ("bob-pkcs1.pem", 1),
];

const TRUST_STORES: [&str; 4] =
    ["ca.pem", "trust.jks", "trust-keytool17-is-pkcs12.jks", "trust-openssl-no-java-attribute.p12"];

#[test]
fn key_stores_of_all_formats_give_the_same_key() {
    for (name, certificates) in BOBS {
        let contents = store(name).read().unwrap();
        assert_eq!((contents.keys.len(), contents.certificates.len()), (1, certificates), "{name}");
        let own = OwnKey::choose(&contents, NOW).unwrap();
        assert_eq!(own.chain, [bob()], "{name}");
    }
}

#[test]
fn trust_stores_of_all_formats_give_the_same_certificate() {
    for name in TRUST_STORES {
        let contents = store(name).read().unwrap();
        assert!(contents.keys.is_empty(), "{name}");
        assert_eq!(contents.trusted, [ca()], "{name}");
    }
    // A key's own certificate counts, as in Java.
    for (name, _) in BOBS {
        assert_eq!(store(name).read().unwrap().trusted, [bob()], "{name}");
    }
}

#[test]
fn an_elliptic_key_of_keytool_gets_its_public_half_from_the_certificate() {
    let own = OwnKey::choose(&store("bob-keytool17-ec.p12").read().unwrap(), NOW).unwrap();
    assert_eq!(own.chain[0].subject, "CN=bob,O=Example,C=DE");
    assert!(own.key.public_key().is_some());
}

#[test]
fn a_wrong_or_missing_password_is_named_with_its_setting() {
    let folder = store("").path;
    for (name, _) in BOBS.iter().filter(|(name, _)| !matches!(*name, "bob.pem" | "bob-pkcs1.pem")) {
        let mut store = store(name);
        let file = store.path.display().to_string();
        store.password = Password::Text("wrong".into());
        let expected = format!("ssl.keyStore.location: {file}: the password in ssl.keyStore.password is incorrect");
        assert_eq!(store.read().unwrap_err().to_string(), expected);
        store.password = Password::None;
        let error = store.read().unwrap_err().to_string();
        let expected = "it needs a password; set ssl.keyStore.password or ssl.keyStore.passwordPath";
        assert!(error.ends_with(expected), "{error}");
        assert!(!format!("{:?}", self::store(name)).contains("secret"));
    }
    let mut missing = store("bob.jks");
    missing.password = Password::File(folder.join("nothing"));
    let error = missing.read().unwrap_err().to_string();
    assert!(error.starts_with("ssl.keyStore.passwordPath: "), "{error}");
    assert!(error.ends_with(": there is no such file"), "{error}");
    // Java reads the certificates of a JKS store without a password, too.
    let mut trust = store("trust.jks");
    trust.password = Password::None;
    assert_eq!(trust.read().unwrap().trusted, [ca()]);
}

#[test]
fn a_password_file_may_end_with_one_line_end() {
    let dir = std::env::temp_dir().join(format!("corral-password-{}", std::process::id()));
    for (text, is_right) in [("secret", true), ("secret\n", true), ("secret\r\n", true), ("secret\n\n", false)] {
        std::fs::write(&dir, text).unwrap();
        let store = StoreFile { password: Password::File(dir.clone()), ..store("bob.jks") };
        assert_eq!(store.read().is_ok(), is_right, "{text:?}");
        assert_eq!(store.files().count(), 2);
    }
    std::fs::remove_file(dir).unwrap();
}

#[test]
fn files_that_are_cut_off_or_changed_are_errors_and_nothing_worse() {
    for name in BOBS.iter().map(|(name, _)| *name).chain(TRUST_STORES).chain(["bob-keytool17-ec.p12"]) {
        let whole = std::fs::read(store(name).path).unwrap();
        for end in (0..whole.len() - 30).step_by(whole.len() / 40) {
            let read = parse(&whole[..end], Some("secret"));
            assert!(!read.is_ok_and(|contents| !contents.certificates.is_empty()), "{name} ends after {end} bytes");
        }
        // The derivation of keys is slow on purpose, so few offsets are tried.
        for offset in (0..whole.len()).step_by(whole.len() / 15) {
            let mut changed = whole.clone();
            changed[offset] ^= 0x55;
            let _ = parse(&changed, Some("secret"));
        }
    }
}

/// Without a password the checksum is not verified, so the lengths of the fields may have any value.
#[test]
fn a_corrupt_jks_store_without_a_password_causes_no_panic() {
    let whole = std::fs::read(store("trust.jks").path).unwrap();
    for offset in 0..whole.len() {
        let mut changed = whole.clone();
        changed[offset] = 0xff;
        let _ = jks::read(&changed, None);
    }
}

#[test]
fn other_files_are_errors_with_a_reason() {
    let dir = std::env::temp_dir().join(format!("corral-store-{}", std::process::id()));
    for (bytes, expected) in [
        (&b""[..], "it is empty"),
        (b"\xce\xce\xce\xce\0\0\0\x02", "the JCEKS format is not supported; convert it with"),
        (b"hello", "it is neither PEM nor PKCS12 nor JKS"),
        (b"-----BEGIN CERTIFICATE-----\nAAAA\n", "it is corrupt or truncated"),
        (b"-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n", "a certificate in it cannot be read"),
        (
            b"-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,00\n\nAAAA\n-----END RSA PRIVATE KEY-----\n",
            "convert it with `openssl pkcs8 -topk8`",
        ),
    ] {
        std::fs::write(&dir, bytes).unwrap();
        let error = StoreFile { path: dir.clone(), ..store("") }.read().unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
        assert!(!error.contains('\n'));
    }
    std::fs::remove_file(dir).unwrap();
}

#[test]
fn a_certificate_outside_its_dates_is_an_error() {
    let mut options = server_options("bob.pem", "ca.pem");
    let loaded = options.load(NOW).unwrap();
    assert_eq!((loaded.subject.as_str(), loaded.not_after), ("CN=bob,O=Example,C=DE", bob().not_after));
    let error = options.load(bob().not_after + 1).unwrap_err().to_string();
    assert!(error.ends_with("the certificate of CN=bob,O=Example,C=DE expired on 2027-01-20; renew it"), "{error}");
    let error = options.load(bob().not_before - 1).unwrap_err().to_string();
    assert!(error.contains("is not valid before 2026-12-21"), "{error}");
    options.key_store = store("ca.pem");
    let error = options.load(NOW).unwrap_err().to_string();
    assert!(error.contains("ca.pem: it has no private key"), "{error}");
    assert_eq!(options.files().len(), 2);
}
