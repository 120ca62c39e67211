//! A differential test of certificate validation: OpenSSL makes chains of all kinds and shows them to Corral and to a
//! Java server.
//!
//! **Invariant**: each chain that the two judge differently is listed in `docs/reference/compatibility.md`.

#![expect(clippy::disallowed_methods, reason = "a thread serves the revocation lists that Java downloads")]

use crate::tls::NETTY;
use corral_net::Endpoint;
use corral_net::client::four_letter_word;
use corral_testkit::ensemble::{Ensemble, Implementation, ZOOKEEPER};
use corral_testkit::tls::{self, options};
use corral_testkit::{Server, WAIT_MAX, temp_dir};
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::process::Command;

const RSA: &str = "rsa:2048";
const P256: &str = "ec -pkeyopt ec_paramgen_curve:P-256";
const P384: &str = "ec -pkeyopt ec_paramgen_curve:P-384";
const P521: &str = "ec -pkeyopt ec_paramgen_curve:P-521";
const KEYS: [(&str, &str); 5] = [("rsa", RSA), ("p256", P256), ("p384", P384), ("p521", P521), ("ed25519", "ed25519")];

const CA: &str = "basicConstraints=critical,CA:TRUE";
const LEAF: &str = "basicConstraints=CA:FALSE";

/// What a chain gets from Corral, and how the manual calls the case if Java may judge it differently.
#[derive(Clone, Copy)]
enum Expected {
    Served,
    Refused,
    OnlyHereServed(&'static str),
    OnlyHereRefused(&'static str),
}

use Expected::{OnlyHereRefused, OnlyHereServed, Refused, Served};

/// Keys and certificates in a directory. `NAME.pem` has a key and its certificate, and `NAME.chain` the intermediate
/// CAs.
struct Pki {
    dir: tempfile::TempDir,
    /// The clients, and further options of `openssl s_client`.
    cases: Vec<(String, &'static str, Expected)>,
}

impl Pki {
    fn new() -> Pki {
        Pki { dir: temp_dir(), cases: Vec::new() }
    }

    fn at(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn sh(&self, script: &str) -> std::process::Output {
        Command::new("sh").args(["-ec", script]).current_dir(&self.dir).output().unwrap()
    }

    #[track_caller]
    fn run(&self, script: &str) {
        let output = self.sh(script);
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    }

    /// Makes a certificate. It is self-signed if `issuer` is its own name, and has version 1 without extensions. The
    /// common name is its name up to a `+`.
    fn issue(&self, name: &str, issuer: &str, key: &str, signing: &str, extensions: &[&str]) {
        fs::write(self.at("extensions"), extensions.join("\n")).unwrap();
        let listed = if extensions.is_empty() { "" } else { "-extfile extensions" };
        let signer =
            if name == issuer { format!("-key '{name}.key'") } else { format!("-CA {issuer}.crt -CAkey {issuer}.key") };
        let common = name.split('+').next().unwrap();
        self.run(&format!(
            "openssl req -new -newkey {key} -nodes -subj '/O=Lab/CN={common}' -keyout '{name}.key' -out request
             openssl x509 -req -in request {signer} -days 9 {listed} {signing} -out '{name}.crt'
             cat '{name}.key' '{name}.crt' >'{name}.pem'
             if [ -e {issuer}.chain ]; then cat {issuer}.crt {issuer}.chain >'{name}.chain'; fi"
        ));
    }

    /// Makes a certificate that is in the trust store.
    fn trusted(&self, name: &str, issuer: &str, key: &str, signing: &str, extensions: &[&str]) {
        self.issue(name, issuer, key, signing, extensions);
        self.run(&format!("cat {name}.crt >>trust.pem"));
    }

    /// Makes a certificate that its clients send along.
    fn intermediate(&self, name: &str, issuer: &str, signing: &str, extensions: &[&str]) {
        self.issue(name, issuer, P256, signing, extensions);
        self.run(&format!("touch {name}.chain"));
    }

    fn client(&mut self, name: &str, issuer: &str, extensions: &[&str], expected: Expected) {
        self.issue(name, issuer, P256, "", extensions);
        self.expect(name, expected);
    }

    fn expect(&mut self, name: &str, expected: Expected) {
        self.cases.push((name.to_owned(), "", expected));
    }

    /// Revokes certificates. Writes the CA's next list to `ISSUER.crl`, and appends it to `lists.pem`.
    fn revoke(&self, issuer: &str, names: &str, has_version_2: bool) {
        let number = if has_version_2 { "crlnumber=number" } else { "" };
        self.run(&format!(
            "touch {issuer}.index; [ -e number ] || echo 01 >number
             printf '%s\\n' [ca] default_ca=it [it] database={issuer}.index {number} default_md=sha256 default_crl_days=9 \
               certificate={issuer}.crt private_key={issuer}.key >ca.cnf
             for name in {names}; do openssl ca -config ca.cnf -revoke $name.crt; done
             openssl ca -config ca.cnf -gencrl | tee -a lists.pem | openssl crl -outform DER -out {issuer}.crl"
        ));
    }

    fn is_served(&self, server: SocketAddr, name: &str, more: &str) -> bool {
        let chain = if self.at(&format!("{name}.chain")).exists() {
            format!("-cert_chain '{name}.chain'")
        } else {
            String::new()
        };
        let client = format!(
            "openssl s_client -quiet -cipher DEFAULT:@SECLEVEL=0 -connect {server} -cert '{name}.pem' {chain} {more}"
        );
        String::from_utf8_lossy(&self.sh(&format!("printf srvr | timeout 30 {client}")).stdout).contains("Mode: ")
    }

    /// Shows each case to both servers, with both versions of TLS. The servers have a key of this kind, and these
    /// settings.
    fn compare(&self, apache: &Implementation, key: &str, own: &str, javas: &str) -> Server {
        self.issue("server", "root", key, "", &["subjectAltName=DNS:localhost"]);
        let server = self.at("server.pem");
        let trusted = self.at("trust.pem");
        let settings = tls::settings(&server, &trusted);
        let corral = Server::start(&self.at("data"), &Vec::from_iter(settings.iter().map(String::as_str).chain([own])));

        let mut java = Ensemble::new(1, 0);
        let addresses = [corral.secure.unwrap(), SocketAddr::new(java.address(1).ip(), 2281)];
        java.set(&tls::settings_at(addresses[1], &server, &trusted).join("\n"));
        java.set(&format!("{NETTY}\nssl.enabledProtocols=TLSv1.2,TLSv1.3\n{javas}"));
        java.start_all(apache);

        let manual = include_str!("../../../docs/reference/compatibility.md");
        let mut wrong = Vec::new();
        for ((name, more, expected), version) in
            self.cases.iter().flat_map(|case| [(case, "-tls1_2"), (case, "-tls1_3")])
        {
            let [here, there] = addresses.map(|address| self.is_served(address, name, &format!("{version} {more}")));
            let (is_served, difference) = match expected {
                Served => (true, None),
                Refused => (false, None),
                OnlyHereServed(difference) => (true, Some(difference)),
                OnlyHereRefused(difference) => (false, Some(difference)),
            };
            println!("{name} {version} {more}: Corral {here}, Java {there}");
            if here != is_served
                || here != there && difference.is_none()
                || difference.is_some_and(|phrase| !manual.contains(phrase))
            {
                wrong.push(format!("{name} {version} {more}: Corral {here}, Java {there}"));
            }
        }
        assert!(wrong.is_empty(), "{}\n{}", wrong.join("\n"), corral.log_text());

        // Regression: with TLS 1.2, a client must list the curve of the server's key, and members are clients of each
        // other.
        let mut options = options(Some(&self.at("usual.pem")), &trusted);
        options.offer.set_versions("TLSv1.2");
        for address in addresses.iter() {
            tls::connect(*address, &options.load(now()).unwrap()).unwrap();
        }
        corral
    }
}

fn now() -> i64 {
    std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() as i64
}

#[test]
fn chains_are_judged_as_java_does() {
    let mut pki = Pki::new();
    pki.trusted("root", "root", P256, "", &[CA]);
    pki.client("usual", "root", &[LEAF], Served);
    algorithms(&mut pki);
    versions_and_usages(&mut pki);
    constraints(&mut pki);
    pki.compare(&ZOOKEEPER, P384, "maxClientCnxns=0", "");
    // Where a certificate stands for a host, even a common name that Java does not constrain must be permitted.
    pki.run("cat '*.zk.example.pem' limited.crt >wildcard-server.pem");
    let settings = tls::settings(&pki.at("wildcard-server.pem"), &pki.at("trust.pem"));
    let server = Server::start(&pki.at("other-data"), &Vec::from_iter(settings.iter().map(String::as_str)));
    let client = options(Some(&pki.at("usual.pem")), &pki.at("trust.pem")).load(now()).unwrap();
    let endpoint = Endpoint::with_tls(server.secure.unwrap(), "a.zk.example", &client).unwrap();
    let error = four_letter_word(endpoint, "srvr", WAIT_MAX).unwrap_err().to_string();
    assert!(error.contains("the name constraints of its CA"), "{error}");
}

fn algorithms(pki: &mut Pki) {
    for (kind, key) in KEYS {
        pki.issue(&format!("key-{kind}"), "root", key, "", &[LEAF]);
        pki.expect(&format!("key-{kind}"), Served);
        pki.trusted(kind, kind, key, "", &[CA]);
        for hash in if kind == "ed25519" { &[""][..] } else { &["-sha256", "-sha384", "-sha512"] } {
            pki.issue(&format!("by-{kind}{hash}"), kind, P256, hash, &[LEAF]);
            pki.expect(&format!("by-{kind}{hash}"), Served);
        }
    }

    for (name, key, signing, expected) in [
        ("pss-signature", P256, "-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest", Served),
        ("pss-key", "rsa-pss", "", OnlyHereRefused("a key of the type RSASSA-PSS")),
        ("short-key", "rsa:1024", "", OnlyHereRefused("an RSA key below 2048 bits")),
        ("sha1", P256, "-sha1", OnlyHereRefused("a signature with SHA-1 or SHA-224")),
        ("sha224", P256, "-sha224", OnlyHereRefused("a signature with SHA-1 or SHA-224")),
        ("md5", P256, "-md5", Refused),
        ("expired", P256, "-days 0", Refused),
    ] {
        pki.issue(name, "rsa", key, signing, &[LEAF]);
        pki.expect(name, expected);
    }

    // With TLS 1.2, the groups must include the curve of the server's key.
    pki.cases.extend([("usual".into(), "-groups P-384", Served), ("usual".into(), "-groups P-521:P-384", Served)]);
}

fn versions_and_usages(pki: &mut Pki) {
    pki.intermediate("issuing", "root", "", &[CA]);
    pki.intermediate("no-ca", "root", "", &[LEAF]);
    pki.intermediate("old-ca", "root", "", &[]);
    pki.intermediate("expired-ca", "root", "-days 0", &[CA]);
    pki.intermediate("no-signer", "root", "", &[CA, "keyUsage=critical,digitalSignature"]);
    pki.intermediate("for-servers", "root", "", &[CA, "extendedKeyUsage=serverAuth"]);
    pki.intermediate("last-ca", "root", "", &["basicConstraints=critical,CA:TRUE,pathlen:0"]);
    pki.intermediate("too-deep", "last-ca", "", &[CA]);

    pki.issue("foreign", "foreign", P256, "", &[CA]);
    pki.issue("root+impostor", "root+impostor", P256, "", &[CA]);
    pki.trusted("old-root", "old-root", P256, "", &[]);
    pki.trusted("root-no-signer", "root-no-signer", P256, "", &[CA, "keyUsage=digitalSignature"]);
    pki.trusted("pinned", "foreign", P256, "", &[LEAF, "extendedKeyUsage=serverAuth"]);
    pki.trusted("pinned-expired", "foreign", P256, "-days 0", &[LEAF]);

    pki.expect("pinned", Served);
    pki.expect("old-root", Served);
    pki.expect("pinned-expired", OnlyHereRefused("an expired certificate that is itself in the trust store"));

    for (name, issuer, extensions, expected) in [
        ("version-1", "root", &[][..], Served),
        ("version-1-below", "issuing", &[], Served),
        ("version-1-below-no-ca", "no-ca", &[], Refused),
        ("version-1-impostor", "root+impostor", &[], Refused),
        ("says-ca", "root", &[CA], Served),
        ("says-ca-below-last", "last-ca", &[CA], Served),
        ("below-old-root", "old-root", &[LEAF], Served),
        ("below-no-ca", "no-ca", &[LEAF], Refused),
        ("below-old-ca", "old-ca", &[LEAF], Refused),
        ("below-expired", "expired-ca", &[LEAF], Refused),
        ("below-no-signer", "no-signer", &[LEAF], Refused),
        ("below-too-deep", "too-deep", &[LEAF], Refused),
        ("below-foreign", "foreign", &[LEAF], Refused),
        ("below-pinned", "pinned", &[LEAF], Refused),
        ("below-root-no-signer", "root-no-signer", &[LEAF], Refused),
        ("below-for-servers", "for-servers", &[LEAF], OnlyHereRefused("whose `extendedKeyUsage` excludes the use")),
        ("signs", "root", &["keyUsage=critical,digitalSignature", "extendedKeyUsage=clientAuth"], Served),
        ("any-purpose", "root", &["extendedKeyUsage=anyExtendedKeyUsage"], Served),
        ("only-server", "root", &["extendedKeyUsage=serverAuth"], Refused),
        ("only-agrees", "root", &["keyUsage=keyAgreement"], Refused),
        ("only-signs-certificates", "root", &[CA, "keyUsage=keyCertSign"], Refused),
        ("netscape-server", "root", &["nsCertType=server"], OnlyHereServed("`nsCertType` excludes the use")),
        ("critical-policy", "root", &["certificatePolicies=critical,1.2.3.4"], Served),
        ("unknown-extension", "root", &["1.2.3.4=ASN1:NULL"], Served),
        ("unknown-critical", "root", &["1.2.3.4=critical,ASN1:NULL"], Refused),
    ] {
        pki.client(name, issuer, extensions, expected);
    }
}

fn constraints(pki: &mut Pki) {
    let permitted = "nameConstraints=critical,permitted;DNS:apps.example,permitted;IP:10.0.0.0/255.0.0.0";
    pki.intermediate("limited", "root", "", &[CA, permitted]);
    pki.intermediate("excluding", "root", "", &[CA, "nameConstraints=critical,excluded;DNS:zk.example"]);
    pki.intermediate("for-lab", "root", "", &[CA, "nameConstraints=critical,permitted;dirName:lab", "[lab]", "O=Lab"]);
    pki.intermediate("excluding-one", "root", "", &[CA, "nameConstraints=critical,excluded;DNS:a.zk.example"]);
    pki.intermediate("for-email", "root", "", &[CA, "nameConstraints=critical,permitted;email:apps.example"]);
    pki.intermediate("demands-policy", "root", "", &[CA, "policyConstraints=requireExplicitPolicy:0"]);

    pki.run(
        "openssl req -new -key usual.key -subj '/CN=Bob S/emailAddress=bob@other.example' |
           openssl x509 -req -CA for-email.crt -CAkey for-email.key | cat usual.key - >subject-email.pem
         cp for-email.crt subject-email.chain",
    );
    pki.expect("subject-email", Refused);

    pki.intermediate("with-policy", "root", "", &[CA, "certificatePolicies=critical,1.2.3.4"]);
    pki.trusted("limited-root", "limited-root", P256, "", &[CA, permitted]);

    for (name, issuer, extensions, expected) in [
        ("a.apps.example", "limited", &[LEAF][..], Served),
        ("10.1.2.3", "limited", &[LEAF], Served),
        ("No Host", "limited", &[LEAF], Served),
        ("zk1.example+listed", "limited", &["subjectAltName=DNS:a.apps.example"], Served),
        ("listed-outside", "limited", &["subjectAltName=DNS:zk1.example"], Refused),
        ("zk1.example", "limited", &[LEAF], Refused),
        ("zk1.example+version-1", "limited", &[], Refused),
        ("zk1.example+address", "limited", &["subjectAltName=IP:10.1.2.3"], Refused),
        ("zk1.example+uri", "limited", &["subjectAltName=URI:spiffe://apps.example/a"], Refused),
        ("192.0.2.1", "limited", &[LEAF], Refused),
        ("*.zk.example", "limited", &[LEAF], Served),
        ("kafka_client", "limited", &[LEAF], Served),
        (
            "wildcard",
            "excluding-one",
            &["subjectAltName=DNS:*.zk.example"],
            OnlyHereRefused("a wildcard that covers a host"),
        ),
        ("with-email", "for-email", &["subjectAltName=email:bob@apps.example"], OnlyHereRefused("e-mail addresses")),
        ("needs-policy", "demands-policy", &[LEAF], OnlyHereServed("without the policy that")),
        ("a.zk.example", "excluding", &[LEAF], Refused),
        ("a.other.example", "excluding", &[LEAF], Served),
        (
            "zk1.example+root",
            "limited-root",
            &[LEAF],
            OnlyHereRefused("outside the name constraints of a CA in the trust store"),
        ),
        ("of-lab", "for-lab", &[LEAF], OnlyHereRefused("name constraints on directory names")),
        (
            "below-policy",
            "with-policy",
            &["certificatePolicies=1.2.3.4"],
            OnlyHereRefused("critical policy extensions"),
        ),
    ] {
        pki.client(name, issuer, extensions, expected);
    }
}

/// Serves the files of a directory over HTTP, until the test program ends.
fn serve_lists(dir: PathBuf) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let head: Vec<String> =
                BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
            let name = head.first().and_then(|line| line.split(['/', ' ']).nth(2)).unwrap_or_default();
            let list = fs::read(dir.join(name)).unwrap_or_default();
            let _ = stream.write_all(
                &[format!("HTTP/1.0 200 OK\r\nContent-Length: {}\r\n\r\n", list.len()).as_bytes(), &list].concat(),
            );
        }
    });
    address
}

#[test]
fn revocation_is_judged_as_java_does() {
    let mut pki = Pki::new();
    let address = serve_lists(pki.at(""));
    let point = |issuer: &str| format!("crlDistributionPoints=URI:http://{address}/{issuer}.crl");
    for name in ["root", "old-style", "no-list"].iter() {
        pki.trusted(name, name, P256, "", &[CA]);
    }
    for name in ["issuing", "revoked-ca"].iter() {
        pki.intermediate(name, "root", "", &[CA, &point("root")]);
    }
    let unknown = OnlyHereServed("whose revocation status is unknown");
    for (name, issuer, expected) in [
        ("usual", "root", Served),
        ("revoked", "root", Refused),
        ("below", "issuing", Served),
        ("revoked-below", "issuing", Refused),
        ("below-revoked", "revoked-ca", Refused),
        ("of-old-style", "old-style", Served),
        ("revoked-old-style", "old-style", Refused),
        ("without-list", "no-list", unknown),
    ] {
        pki.client(name, issuer, &[&point(issuer)], expected);
    }
    pki.trusted("trusted-ca", "root", P256, "", &[CA]);
    pki.trusted("below-trusted-ca", "trusted-ca", P256, "", &[CA]);
    pki.revoke("below-trusted-ca", "", true);
    let in_store = OnlyHereRefused("below a revoked CA that is in the trust store");
    pki.client("far-below-revoked", "below-trusted-ca", &[&point("below-trusted-ca")], in_store);
    pki.client("version-1", "root", &[], unknown);
    pki.client("revoked-version-1", "root", &[], Refused);
    pki.issue("foreign", "foreign", P256, "", &[CA]);
    pki.trusted("pinned", "foreign", P256, "", &[LEAF]);
    pki.expect("pinned", Served);
    // Regression: only the first list of a CA counted.
    pki.revoke("root", "", true);
    pki.revoke("root", "revoked revoked-ca revoked-version-1 trusted-ca", true);
    pki.revoke("issuing", "revoked-below", true);
    pki.revoke("revoked-ca", "", true);
    pki.revoke("old-style", "revoked-old-style", false);
    let own = format!("ssl.crl.location={}", pki.at("lists.pem").display());
    let log = pki.compare(&ZOOKEEPER, P521, &own, "ssl.crl=true").log_text();
    assert!(log.contains("it has no CRL signed by CN=no-list"), "{log}");
    assert!(log.matches("it has no CRL").count() == 1, "{log}");
}
