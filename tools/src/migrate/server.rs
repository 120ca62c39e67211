//! Queries a running server through the four-letter words, of which most servers allow only `srvr`, and through the
//! admin server, which is enabled by default and also shows the configuration.

use super::local_process;
use crate::http::Route;
use corral_net::ClientSecurity;
use corral_net::Endpoint;
use corral_net::client::{ClientError, endpoints, four_letter_word};
use corral_net::srvr::Srvr;
use serde_json::Value;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// The longest wait for a reply.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);

/// One server, as it describes itself.
#[derive(Debug, Default)]
pub(super) struct ServerView {
    /// The address under which it was queried.
    pub(super) name: String,
    /// Its reply to `srvr`. Empty if the server does not answer.
    pub(super) srvr: Srvr,
    /// Its metrics, without the prefix `zk_`. Empty if it does not show them.
    pub(super) metrics: BTreeMap<String, String>,
    /// The text of its configuration file, if it shows that.
    pub(super) config: Option<String>,
    /// The properties of its Java process.
    pub(super) properties: BTreeMap<String, String>,
    /// It is a ZooKeeper server whose properties could not be read.
    pub(super) has_unknown_flags: bool,
    /// Its server id, if it shows that.
    pub(super) id: Option<i64>,
    /// The address of its admin server, unless that belongs to another server.
    pub(super) admin: Option<SocketAddr>,
}

impl ServerView {
    /// Queries the server at `name` (`host:port`), with TLS if there is a configuration for it. `admin_port` is that of
    /// its admin server, if the user has named one.
    ///
    /// # Errors
    /// It does not answer.
    pub(super) fn query(
        name: &str,
        security: &ClientSecurity,
        admin_port: Option<u16>,
    ) -> Result<(ServerView, Endpoint), ClientError> {
        let mut last = None;
        for endpoint in endpoints(name, security)? {
            match Srvr::query(&endpoint, TIMEOUT) {
                Ok(srvr) => {
                    let port = if security.tls.is_some() { "secureClientPort" } else { "clientPort" };
                    return Ok((ServerView::at(name, &endpoint, port, srvr, admin_port), endpoint));
                }
                Err(error) => last = Some(error),
            }
        }
        Err(last.expect("a name has an address"))
    }

    /// `port` is the key of the port at which the server was queried.
    fn at(name: &str, endpoint: &Endpoint, port: &str, srvr: Srvr, admin_port: Option<u16>) -> ServerView {
        let address = endpoint.address;
        let admin = SocketAddr::new(address.ip(), admin_port.unwrap_or(ADMIN_PORT));
        let settings = admin_fields(admin, "configuration");
        let config = admin_fields(admin, "initial_configuration").remove("initial_configuration");

        let is_own = admin_port.is_some() || !is_of_another(&settings, config.as_deref(), port, address.port());
        let fields = |command: &str| if is_own { admin_fields(admin, command) } else { BTreeMap::new() };
        let config = if is_own { config } else { None };

        let mut properties = Some(fields("system_properties")).filter(|shown| !shown.is_empty());
        let is_corral = srvr.field("Zookeeper version").is_some_and(|version| version.contains("corral"));
        if properties.is_none() && !is_corral {
            properties = local_process::properties(address);
        }

        // Wrong quotes can make further flags, with their passwords, a part of a value.
        for value in properties.iter_mut().flat_map(BTreeMap::values_mut) {
            if let Some(end) = value.find(" -D") {
                value.replace_range(end.., " …");
            }
        }

        // A standalone server reports the id 0, whatever its `myid` says.
        let has_id = is_own && srvr.mode() != Some("standalone");
        let id = if has_id { settings.get("server_id").and_then(|id| id.parse().ok()) } else { None };

        let view = ServerView {
            name: name.to_owned(),
            srvr,
            metrics: BTreeMap::new(),
            config,
            has_unknown_flags: properties.is_none() && !is_corral,
            properties: properties.unwrap_or_default(),
            id,
            admin: is_own.then_some(admin),
        };
        ServerView { metrics: view.current_metrics(endpoint), ..view }
    }

    /// Asks the server for its metrics. They are empty if it does not show them.
    pub(super) fn current_metrics(&self, endpoint: &Endpoint) -> BTreeMap<String, String> {
        let metrics = self.admin.map(|admin| admin_fields(admin, "monitor")).unwrap_or_default();
        if metrics.is_empty()
            && let Ok(reply) = four_letter_word(endpoint, "mntr", TIMEOUT)
        {
            return parse_mntr(&reply);
        }
        metrics
    }

    /// Asks the server for the digests that its tree has had, by their zxids. They are empty if it does not show them.
    pub(super) fn past_digests(&self, endpoint: &Endpoint) -> BTreeMap<i64, i64> {
        if let Some(response) = self.admin.and_then(|admin| command_of(admin, "hash"))
            && let Some(digests) = response["digests"].as_array()
        {
            return digests.iter().filter_map(|entry| entry["zxid"].as_i64().zip(entry["digest"].as_i64())).collect();
        }

        let reply = four_letter_word(endpoint, "hash", TIMEOUT).unwrap_or_default();
        let parse = |line: &str| {
            let (zxid, digest) = line.split_once(": ")?;
            i64::from_str_radix(zxid, 16).ok().zip(digest.parse().ok())
        };
        reply.lines().filter_map(parse).collect()
    }

    /// The release, like `3.9.5`.
    pub(super) fn version(&self) -> &str {
        let version = self.srvr.field("Zookeeper version").unwrap_or_default();
        version.split(['-', ',']).next().unwrap_or_default()
    }

    /// The role. `None` if the server does not serve clients.
    pub(super) fn mode(&self) -> Option<&str> {
        self.srvr.mode()
    }

    /// A metric that is a number. `None` if the server does not show it.
    pub(super) fn metric(&self, name: &str) -> Option<u64> {
        self.metrics.get(name)?.parse().ok()
    }
}

/// The port of admin servers, unless it is configured.
const ADMIN_PORT: u16 = 8080;

/// Returns true if an admin server with these settings does not belong to the server that has this port under this key.
/// Of several servers on a host, only one can have the usual port for admin servers. They name the port for TLS only in
/// the text of their configuration.
fn is_of_another(settings: &BTreeMap<String, String>, config: Option<&str>, key: &str, port: u16) -> bool {
    let shown = match key {
        "clientPort" => settings.get("client_port").map(String::as_str),
        _ => {
            let mut lines = config.unwrap_or_default().lines().filter_map(|line| line.split_once('='));
            lines.rfind(|(name, _)| name.trim() == key).map(|(_, port)| port.trim())
        }
    };
    shown.is_some_and(|shown| shown != port.to_string())
}

fn parse_mntr(reply: &str) -> BTreeMap<String, String> {
    let pairs = reply.lines().filter_map(|line| line.split_once('\t'));
    pairs.map(|(name, value)| (name.trim_start_matches("zk_").to_owned(), value.to_owned())).collect()
}

/// The fields of the response to a command of the admin server, as text. Empty if the command fails.
fn admin_fields(admin: SocketAddr, command: &str) -> BTreeMap<String, String> {
    let Some(Value::Object(fields)) = command_of(admin, command) else { return BTreeMap::new() };
    let text = |value: Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    // A member of a ZooKeeper ensemble may report null as its configuration.
    fields.into_iter().filter(|(_, value)| !value.is_null()).map(|(name, value)| (name, text(value))).collect()
}

/// The response to a command of the admin server. `None` if there is no such server or command.
fn command_of(admin: SocketAddr, command: &str) -> Option<Value> {
    let fields = Route::Direct(vec![admin])
        .send(&format!("GET /commands/{command}"), &[("Host", &admin.to_string())], "", TIMEOUT)
        .ok()?
        .fields;
    fields["error"].is_null().then_some(fields)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_admin_server_of_another_server_on_the_same_host_is_recognized() {
        let settings = BTreeMap::from([("client_port".to_owned(), "2181".to_owned())]);
        assert_eq!([2181, 2187].map(|port| is_of_another(&settings, None, "clientPort", port)), [false, true]);
        assert!(!is_of_another(&BTreeMap::new(), None, "clientPort", 2187), "it does not say whose it is");
        let config = Some("clientPort=2181\nsecureClientPort = 2281\n");
        let is_other = |port| is_of_another(&settings, config, "secureClientPort", port);
        assert_eq!([2281, 2181].map(is_other), [false, true]);
        assert!(!is_of_another(&settings, None, "secureClientPort", 2281));
    }
}
