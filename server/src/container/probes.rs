//! The health checks, which run in processes of their own and query the server with `srvr`, the word that is always
//! allowed.
//!
//! The server publishes its address in the runtime directory, so a check needs neither the variables nor the
//! configuration. It uses the plaintext port if there is one, and otherwise TLS with the server's own stores.

#![expect(clippy::disallowed_methods, reason = "a check waits for a server")]

use super::layouts::plan::Properties;
use super::runtime_dir::{LOADING, REVERTED, RuntimeDir};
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
const PAUSE: Duration = Duration::from_millis(100);

/// Writes how the server with this configuration is reached from within its container.
pub(super) fn publish(dir: &RuntimeDir, config: &Config) -> Result<(), String> {
    let mut properties = Properties::default();
    let (host, port) = match (config.client_port, config.tls.as_ref().and_then(|tls| tls.port.clone())) {
        (None, Some(secure)) => {
            add_tls_settings(&mut properties, config);
            secure
        }
        (port, _) => (config.client_address.clone(), port.unwrap_or_default()),
    };

    let address = match host.map(|host| server_spec::Endpoint { host, port }) {
        Some(endpoint) if !endpoint.is_wildcard() => endpoint.to_string(),
        _ => format!("127.0.0.1:{port}"),
    };
    properties.set(ADDRESS, &address, "");

    dir.write(CLIENT_FILE, &properties.text())?;
    Ok(())
}

pub(super) fn is_published() -> bool {
    RuntimeDir::find(CLIENT_FILE).is_some()
}

/// Makes a client connect with the server's own key store and trust store.
fn add_tls_settings(properties: &mut Properties, config: &Config) {
    properties.set("zookeeper.client.secure", "true", "");
    properties.set("zookeeper.ssl.hostnameVerification", "false", "");

    let or_key_store = |store: &'static str| {
        let location = format!("{store}location");
        if config.settings.iter().any(|setting| setting.key == location && !setting.value.is_empty()) {
            store
        } else {
            "ssl.keyStore."
        }
    };
    for (from, to) in
        [(or_key_store("ssl.client.keyStore."), "keyStore"), (or_key_store("ssl.trustStore."), "trustStore")]
    {
        for setting in &config.settings {
            if let Some(part) = setting.key.strip_prefix(from) {
                properties.set(&format!("zookeeper.ssl.{to}.{part}"), &setting.value, "");
            }
        }
    }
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
    let timeout = match environment.get("ZOO_HC_TIMEOUT").map(|seconds| seconds.parse::<u64>()) {
        Some(Ok(seconds)) if seconds > 0 => Duration::from_secs(seconds),
        _ => TIMEOUT,
    };

    let answer = Srvr::query(local_server("")?, timeout).map_err(|error| error.to_string())?;
    if answer.first_line().is_none() {
        return Err("the server did not answer".into());
    }
    Ok(answer)
}

fn mode(answer: &Srvr) -> Result<&str, String> {
    answer.mode().ok_or_else(|| "the server is running, but has no leader and serves no clients".into())
}

/// A server listens before it releases the lock, so this order of the two checks leaves no gap.
pub(super) fn live(environment: &Environment) -> Result<(), String> {
    if RuntimeDir::is_locked(LOADING) { Ok(()) } else { answers(environment) }
}

pub(super) fn answers(environment: &Environment) -> Result<(), String> {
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
    let without_chroot = hosts.split('/').next().unwrap_or_default();
    let check_host = |host: &str| any(resolve(host, &security)?, check_serving);
    retry(timeout, || any(without_chroot.split(','), check_host))
}

fn check_serving(endpoint: Endpoint) -> Result<(), String> {
    let answer = Srvr::query(endpoint, TIMEOUT).map_err(|error| error.to_string())?;
    mode(&answer)?;
    Ok(())
}

pub(super) fn resolve(host: &str, security: &ClientSecurity) -> Result<Vec<Endpoint>, String> {
    endpoints(host.trim(), security).map_err(|error| error.to_string())
}

/// The first success among the candidates, or else the last error.
pub(super) fn any<C, T>(
    candidates: impl IntoIterator<Item = C>,
    attempt: impl Fn(C) -> Result<T, String>,
) -> Result<T, String> {
    let mut last_error = "there is no server".to_owned();
    for candidate in candidates {
        match attempt(candidate) {
            Ok(value) => return Ok(value),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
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
