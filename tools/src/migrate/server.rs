//! Queries a running server through the four-letter words, of which most servers allow only `srvr`, and through the
//! admin server, which is enabled by default and also shows the configuration.

use super::local_process;
use crate::discovery::admin;
use crate::discovery::host::Contact;
use crate::http::Route;
use corral_net::ClientSecurity;
use corral_net::Endpoint;
use corral_net::client::four_letter_word;
use corral_net::srvr::Srvr;
use serde_json::Value;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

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
    pub(super) id: Option<i64>,
    /// The address of its admin server, if that was found.
    pub(super) admin: Option<SocketAddr>,
}

impl ServerView {
    /// Queries the server at `name` (`host:port`), with TLS if there is a configuration for it. `admin_port` is that of
    /// its admin server, if the user has named one. The error is a phrase that follows its name.
    pub(super) fn query(
        name: &str,
        security: &ClientSecurity,
        admin_port: Option<u16>,
    ) -> Result<(ServerView, Endpoint), String> {
        let contact = Contact::with_timeout(name, security, TIMEOUT)?;
        let admin = admin::search(name, security, admin_port, contact.overview().as_ref()).ok();
        let Contact { endpoint, srvr } = contact;
        Ok((ServerView::at(name, &endpoint, srvr, admin), endpoint))
    }

    fn at(name: &str, endpoint: &Endpoint, srvr: Srvr, admin: Option<SocketAddr>) -> ServerView {
        let address = endpoint.address;
        let fields = |command: &str| admin.map(|admin| admin_fields(admin, command)).unwrap_or_default();
        let settings = fields("configuration");
        let config = fields("initial_configuration").remove("initial_configuration");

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
        let has_id = srvr.mode() != Some("standalone");
        let id = if has_id { settings.get("server_id").and_then(|id| id.parse().ok()) } else { None };

        let view = ServerView {
            name: name.to_owned(),
            srvr,
            metrics: BTreeMap::new(),
            config,
            has_unknown_flags: properties.is_none() && !is_corral,
            properties: properties.unwrap_or_default(),
            id,
            admin,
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
    let fields = Route::Direct(admin)
        .send(&format!("GET /commands/{command}"), &[("Host", &admin.to_string())], "", TIMEOUT)
        .ok()?
        .fields;
    fields["error"].is_null().then_some(fields)
}
