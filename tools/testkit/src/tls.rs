//! Certificates for tests, made anew for each one, and clients that use them.
//!
//! **Invariant**: they are valid whatever the clock of the machine says.

use crate::WAIT_MAX;
use crate::ensemble::Ensemble;
use corral_net::Endpoint;
use corral_net::client::{BlockingClient, ClientError, Session};
use corral_net::tls::{ClientConfig, ClientOptions, Offer, Password, StoreFile};
use corral_proto::request::Request;
use corral_proto::response::Response;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair, PKCS_ECDSA_P256_SHA256,
};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub struct Ca {
    dir: PathBuf,
    /// The file with its own certificate.
    pub path: PathBuf,
    issuer: Issuer<'static, KeyPair>,
}

/// `O=Lab, CN=name`, for these hosts.
fn parameters(name: &str, hosts: &[String]) -> CertificateParams {
    let mut parameters = CertificateParams::new(hosts).expect("valid names");
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::OrganizationName, "Lab");
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters
}

fn this_machine() -> [String; 2] {
    ["localhost", "127.0.0.1"].map(str::to_owned)
}

fn key() -> KeyPair {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).expect("there are random numbers")
}

impl Ca {
    /// Writes `<name>.pem` with its certificate into the directory.
    pub fn new(dir: &Path, name: &str) -> Ca {
        let mut parameters = parameters(name, &this_machine());
        let key = key();
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let certificate = parameters.self_signed(&key).expect("the parameters are good");
        let path = dir.join(name).with_extension("pem");
        std::fs::write(&path, certificate.pem()).expect("the directory is writable");
        Ca { dir: dir.to_owned(), path, issuer: Issuer::new(parameters, key) }
    }

    /// Writes `<name>.pem` with a key and its certificate into the directory.
    pub fn issue(&self, name: &str) -> PathBuf {
        self.issue_for(name, &this_machine(), 4000)
    }

    /// The same with a certificate that expires at the begin of this year.
    pub fn issue_until(&self, name: &str, year: i32) -> PathBuf {
        self.issue_for(name, &this_machine(), year)
    }

    /// The same with a certificate for these hosts.
    pub fn issue_for(&self, name: &str, hosts: &[String], year: i32) -> PathBuf {
        let mut parameters = parameters(name, hosts);
        parameters.not_after = rcgen::date_time_ymd(year, 1, 1);
        self.sign(name, &parameters)
    }

    /// The same with a certificate that no server may use.
    pub fn issue_for_clients_only(&self, name: &str) -> PathBuf {
        let mut parameters = parameters(name, &this_machine());
        parameters.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ClientAuth];
        self.sign(name, &parameters)
    }

    fn sign(&self, name: &str, parameters: &CertificateParams) -> PathBuf {
        let key = key();
        let certificate = parameters.signed_by(&key, &self.issuer).expect("the parameters are good");
        let path = self.dir.join(name).with_extension("pem");
        std::fs::write(&path, key.serialize_pem() + &certificate.pem()).expect("the directory is writable");
        path
    }
}

/// The settings of a server with any free port for TLS.
pub fn settings(own: &Path, trusted: &Path) -> Vec<String> {
    settings_at(([127, 0, 0, 1], 0).into(), own, trusted)
}

/// The settings of a server with a port for TLS.
pub fn settings_at(address: SocketAddr, own: &Path, trusted: &Path) -> Vec<String> {
    let own = own.display();
    let trusted = trusted.display();
    vec![
        format!("secureClientPort={}", address.port()),
        format!("secureClientPortAddress={}", address.ip()),
        format!("ssl.keyStore.location={own}"),
        format!("ssl.trustStore.location={trusted}"),
    ]
}

/// The key store and the trust store for other servers.
pub fn peer_stores(own: &Path, trusted: &Path) -> String {
    let own = own.display();
    let trusted = trusted.display();
    format!("ssl.quorum.keyStore.location={own}\nssl.quorum.trustStore.location={trusted}")
}

/// Gives each member a certificate for its address. Whether they use it is another setting. Apache's members look at
/// the address from which another one connects, and on loopback that is `127.0.0.1`.
pub fn give_to_members(ca: &Ca, ensemble: &Ensemble) {
    for id in 1..=ensemble.count() {
        let own = ca.issue_for(
            &format!("member-{id}"),
            &[ensemble.address(id).ip().to_string(), "127.0.0.1".to_owned()],
            4000,
        );
        ensemble.set_for_member(id, &peer_stores(&own, &ca.path));
    }
}

pub fn options(own: Option<&Path>, trusted: &Path) -> ClientOptions {
    let store = |path: &Path| StoreFile { setting: "store".into(), path: path.into(), password: Password::None };
    let key_store = own.map(store);
    let trust_store = store(trusted);
    ClientOptions { key_store, trust_store, checks_name: true, offer: Offer::default() }
}

pub fn config(options: &ClientOptions) -> Arc<ClientConfig> {
    options.load(1_800_000_000).expect("the certificates are good")
}

pub fn connect(server: SocketAddr, config: &Arc<ClientConfig>) -> Result<BlockingClient, ClientError> {
    let endpoint = Endpoint::with_tls(server, "localhost", config).expect("a valid name");
    BlockingClient::connect(endpoint, Session::new(WAIT_MAX), WAIT_MAX)
}

/// What the server knows of a client.
pub fn who_am_i(client: &mut BlockingClient) -> Vec<(String, String)> {
    match client.request(&Request::WhoAmI).expect("the server answers") {
        Response::WhoAmI(ids) => ids.iter().map(|(scheme, id)| (scheme.to_owned(), id.to_owned())).collect(),
        other => panic!("{other:?}"),
    }
}
