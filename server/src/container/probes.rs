//! The health checks, which run in processes of their own and ask the server with `srvr`, the word that is always allowed.
//!
//! The server publishes its address in the runtime directory, so a check needs neither the variables nor the configuration. It uses
//! the plaintext port if there is one, and otherwise TLS with the server's own stores.

#![expect(clippy::disallowed_methods, reason = "a check waits for a server")]

use super::layouts::plan::Properties;
use super::runtime_dir::{REVERTED, RuntimeDir};
use crate::cli::client_security::{client_security, client_security_in};
use crate::config::{self, Config, Environment};
use corral_net::client::endpoints;
use corral_net::srvr::Srvr;
use corral_net::{ClientSecurity, Endpoint};
use corral_zab::server_spec;
use std::time::{Duration, Instant};

/// The client settings for the local server, with the additional key [`ADDRESS`].
const CLIENT_FILE: &str = "client.properties";
const ADDRESS: &str = "address";
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);
/// The time between two attempts.
const PAUSE: Duration = Duration::from_millis(100);

/// Writes how the server with this configuration is reached from within its container.
pub(super) fn publish(dir: &RuntimeDir, config: &Config) -> Result<(), String> {
    let mut properties = Properties::default();
    let mut set = |key: &str, value: &str| properties.set(key, value, "");
    let (host, port) = match (config.client_port, config.tls.as_ref().and_then(|tls| tls.port.clone())) {
        (None, Some(secure)) => {
            set("zookeeper.client.secure", "true");
            set("zookeeper.ssl.hostnameVerification", "false");
            let has_trust_store = config.tls.as_ref().is_some_and(|tls| tls.options.trust_store.is_some());
            let trusted = if has_trust_store { "ssl.trustStore." } else { "ssl.keyStore." };
            for (from, to) in [("ssl.keyStore.", "keyStore"), (trusted, "trustStore")] {
                for setting in &config.settings {
                    if let Some(part) = setting.key.strip_prefix(from) {
                        set(&format!("zookeeper.ssl.{to}.{part}"), &setting.value);
                    }
                }
            }
            secure
        }
        (port, _) => (config.client_address.clone(), port.unwrap_or_default()),
    };
    let named = host.map(|host| server_spec::Endpoint { host, port }).filter(|it| !it.is_wildcard());
    set(ADDRESS, &named.map_or(format!("127.0.0.1:{port}"), |it| it.to_string()));
    dir.write(CLIENT_FILE, &properties.text()).map(drop)
}

/// The server in this container. `flags` are the client's Java flags.
pub(super) fn local_server(flags: &str) -> Result<Endpoint, String> {
    let file = RuntimeDir::find(CLIENT_FILE);
    let settings = file.as_ref().and_then(|path| config::parse(path, &config::text::read(path).ok()?).ok());
    let address = settings.into_iter().flatten().find(|setting| setting.key == ADDRESS);
    let address = address.map_or("127.0.0.1:2181".to_owned(), |setting| setting.value);
    let security = client_security_in(&Environment::from([("JVMFLAGS".into(), flags.into())]), file.as_deref())?;
    let found = endpoints(&address, &security).map_err(|error| error.to_string())?;
    found.into_iter().next().ok_or_else(|| format!("{address} has no address"))
}

/// Returns true if the container has converted its data back and only waits to be stopped.
pub(super) fn is_reverted() -> bool {
    RuntimeDir::find(REVERTED).is_some()
}

/// The local server's answer to `srvr`.
fn query(environment: &Environment) -> Result<Srvr, String> {
    let seconds = environment.get("ZOO_HC_TIMEOUT").and_then(|seconds| seconds.parse().ok()).filter(|it| *it > 0);
    let answer = Srvr::query(local_server("")?, seconds.map_or(TIMEOUT, Duration::from_secs));
    Some(answer.map_err(|error| error.to_string())?)
        .filter(|it| it.first_line().is_some())
        .ok_or("the server did not answer".into())
}

fn mode(answer: &Srvr) -> Result<&str, String> {
    answer.mode().ok_or_else(|| "the server is running, but has no leader and serves no clients".into())
}

pub(super) fn live(environment: &Environment) -> Result<(), String> {
    if is_reverted() { Ok(()) } else { query(environment).map(drop) }
}

pub(super) fn ready(environment: &Environment) -> Result<(), String> {
    if is_reverted() { Ok(()) } else { mode(&query(environment)?).map(drop) }
}

/// `zkServer.sh status`.
pub(super) fn status(environment: &Environment) -> Result<(), String> {
    let mode = if is_reverted() { "reverted".to_owned() } else { mode(&query(environment)?)?.to_owned() };
    println!("Mode: {mode}");
    Ok(())
}

/// `cub zk-ready`. `hosts` is a connection string.
pub(super) fn await_ready(hosts: &str, timeout: Duration) -> Result<(), String> {
    let security = client_security(None)?;
    let serves = |host: &str| {
        let found = resolve(host, &security)?;
        let query = |endpoint| mode(&Srvr::query(endpoint, TIMEOUT).map_err(|it| it.to_string())?).map(drop);
        any(found, query)
    };
    retry(timeout, || any(hosts.split('/').next().unwrap_or_default().split(','), serves))
}

pub(super) fn resolve(host: &str, security: &ClientSecurity) -> Result<Vec<Endpoint>, String> {
    endpoints(host.trim(), security).map_err(|error| error.to_string())
}

/// The first success among the candidates, or else the last error.
pub(super) fn any<C, T>(
    candidates: impl IntoIterator<Item = C>,
    attempt: impl Fn(C) -> Result<T, String>,
) -> Result<T, String> {
    let none = Err("there is no server".to_owned());
    candidates.into_iter().fold(none, |result, candidate| result.or_else(|_| attempt(candidate)))
}

/// Repeats an attempt until it succeeds, or until `timeout` has passed.
pub(super) fn retry<T>(timeout: Duration, mut attempt: impl FnMut() -> Result<T, String>) -> Result<T, String> {
    let began = Instant::now();
    loop {
        match attempt() {
            Err(_) if began.elapsed() < timeout => std::thread::sleep(PAUSE),
            result => return result,
        }
    }
}
