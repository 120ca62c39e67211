//! Key stores, certificates and connections in memory for the tests of this module. The files were made for this
//! folder with `keytool` and `openssl`, and their password is `secret`.

pub(super) use super::self_test::End;
use super::self_test::{FixedTime, connect};
use super::{
    Certificate, ClientAuth, ClientConfig, ClientOptions, Offer, Password, ServerConfig, ServerOptions, StoreFile,
    Stores, Stream,
};
use std::sync::Arc;

/// A time at which the certificates are valid.
pub(super) const NOW: i64 = 1_798_000_000;

/// A file of the folder, with the right password.
pub(super) fn store(name: &str) -> StoreFile {
    let path = format!("{}/tests/keystores/{name}", env!("CARGO_MANIFEST_DIR")).into();
    StoreFile { setting: "ssl.keyStore.location".into(), path, password: Password::Text("secret".into()) }
}

/// The certificate in `bob.pem`.
pub(super) fn bob() -> Certificate {
    store("bob.pem").read().unwrap().certificates.remove(0)
}

/// The certificate that signed it.
pub(super) fn ca() -> Certificate {
    store("ca.pem").read().unwrap().certificates.remove(0)
}

/// Certificates with the identities that a Java server has found in them.
pub(super) fn java_names() -> Vec<(String, Certificate)> {
    let text = std::fs::read_to_string(store("java-names.txt").path).unwrap();
    let lines: Vec<&str> = text.lines().collect();
    let certificate = |hex: &str| {
        let digits: Vec<u8> = hex.chars().map(|digit| digit.to_digit(16).unwrap() as u8).collect();
        Certificate::parse(&digits.chunks(2).map(|pair| pair[0] << 4 | pair[1]).collect::<Vec<_>>()).unwrap()
    };
    lines.chunks(2).map(|pair| (pair[0].to_owned(), certificate(pair[1]))).collect()
}

pub(super) fn server_options(key_store: &str, trust_store: &str) -> ServerOptions {
    ServerOptions {
        key_store: store(key_store),
        trust_store: Some(store(trust_store)),
        revoked: None,
        client_auth: ClientAuth::Need,
        offer: Offer::default(),
    }
}

/// A server that lives at [`NOW`].
pub(super) fn server(options: &ServerOptions) -> Arc<ServerConfig> {
    options.load(NOW).unwrap().config.with_clock(Arc::new(FixedTime(NOW)))
}

pub(super) fn client_options(key_store: Option<&str>, trust_store: &str) -> ClientOptions {
    let key_store = key_store.map(store);
    let trust_store = store(trust_store);
    ClientOptions { key_store, trust_store, checks_name: true, offer: Offer::default() }
}

/// A client that lives at [`NOW`].
pub(super) fn client(options: &ClientOptions) -> Arc<ClientConfig> {
    let mut config = ClientConfig::clone(&options.load(NOW).unwrap());
    config.time_provider = Arc::new(FixedTime(NOW));
    Arc::new(config)
}

/// Connects a client to a server. Returns both sides, the server's first, or the first error.
pub(super) fn meet(
    server: &Arc<ServerConfig>,
    client: &Arc<ClientConfig>,
    name: &str,
) -> Result<(Stream<End>, Stream<End>), String> {
    connect(server, client, name, NOW).map_err(|error| error.to_string())
}
