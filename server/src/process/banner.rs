//! The banner that an operator sees at the start: where the server runs, who may use it, where its data is, and how it
//! makes writes durable.

use super::security;
use super::server::Server;
use crate::admin::authorization;
use crate::config::processors::listed;
use crate::config::{Config, HostConfig, Https};
use crate::storage::store::Store;
use corral_engine::disk::durability::Durability;
use corral_engine::disk::filesystem::FileSystem;
use corral_engine::history::restore::Restored;
use std::fmt::Write;
use std::path::Path;

/// The text of the banner, without a final newline.
pub(crate) fn banner(config: &Config, server: &Server, store: &Described) -> String {
    let mut out = format!("Corral {} (pid {})\n", env!("CARGO_PKG_VERSION"), std::process::id());
    let mut line = |what: &str, value: String| {
        let _ = writeln!(out, "  {what:<9} {value}");
    };

    let what = match &config.members {
        None => "standalone".to_owned(),
        Some(members) if !members.all.contains_key(&members.me) => format!("server.{}, not a member", members.me),
        Some(members) => format!("server.{} of {}", members.me, members.all.len()),
    };
    line("serving", format!("{}, {what}, {} core threads", server.address(), config.host.core_threads));

    let shared = &server.shared;
    if let Some((address, tls)) = server.secure_address().zip(shared.tls.as_ref()) {
        line("tls", format!("{address}, {}", tls.certificates.describe()));
    }
    if let Some(logins) = &shared.logins.options {
        line("sasl", logins.acceptors.to_string());
    }
    if let Some(tls) = config.peer_tls.as_ref().and_then(|tls| tls.members)
        && let Some(certificates) = &shared.peer_certificates
    {
        let plain = if tls.takes_plain { "TLS or plaintext" } else { "TLS" };
        line("members", format!("{plain}, {}", certificates.describe()));
    }
    if let Some(address) = server.admin_address() {
        let scheme = if config.http.https == Https::Only { "https" } else { "http" };
        line("admin", format!("{scheme}://{address}/"));
    }
    line("access", security::access(config, &shared.session_passwords, Some(is_root_open(config, server))));

    line("data", store.data.clone());
    line("log", store.log.clone());
    line("log mode", store.mode.clone());

    let tuning = host_tuning(&config.host);
    if !tuning.is_empty() {
        line("host", tuning.join(", "));
    }

    let depth = config.log.pipeline_depth;
    let plural = if depth == 1 { "" } else { "s" };
    line("segments", format!("{} MiB each, {depth} write{plural} in flight", store.segment_bytes >> 20));
    line("tree", store.tree.clone());
    out.trim_end().to_owned()
}

/// Describes the settings for a dedicated host that are in effect.
fn host_tuning(host: &HostConfig) -> Vec<String> {
    let mut tuning = Vec::new();
    if !host.processors.is_empty() {
        tuning.push(format!("core threads pinned to CPUs {}", listed(host.processors.iter().copied())));
    }
    if !host.busy_poll.is_zero() {
        tuning.push(format!("busy polling for {} us", host.busy_poll.as_micros()));
    }
    if host.locks_memory {
        tuning.push("memory locked".to_owned());
    }
    tuning
}

/// Returns true if the ACL of `/` gives all permissions to whoever connects.
pub(super) fn is_root_open(config: &Config, server: &Server) -> bool {
    authorization::is_root_open(&config.access, &server.shared.exchange.tree.read())
}

/// The store's directories, log mode and segment size, and the tree that was recovered from it.
#[derive(Clone, Debug)]
pub(crate) struct Described {
    data: String,
    log: String,
    mode: String,
    segment_bytes: u64,
    tree: String,
}

impl Described {
    /// Reads the file systems of the directories.
    pub(crate) fn new(config: &Config, store: &Store, restored: &Restored) -> Described {
        let Restored { tree, recovered, .. } = restored;
        // As `srvr` counts them.
        let nodes = tree.len() + 1;
        let sessions = tree.sessions().len();
        let zxid = tree.last_applied();
        let replayed = recovered.records;

        let mode = &store.mode;
        Described {
            data: describe_dir(&config.data_dir),
            log: describe_dir(&store.history.layout().log_dir()),
            mode: format!("{} / {} ({})", mode.io, mode.sync, mode.why),
            segment_bytes: store.segment_bytes,
            tree: format!("{nodes} nodes, {sessions} sessions, last zxid {zxid} ({replayed} transactions replayed)"),
        }
    }
}

fn describe_dir(dir: &Path) -> String {
    let Some(system) = FileSystem::of(dir) else { return dir.display().to_string() };
    let warning = match Durability::of(dir).volatile {
        Some(why) => format!(", NOT DURABLE: {why}"),
        None if system.is_served() => ", not a local device: durability depends on its server".to_owned(),
        None => String::new(),
    };
    format!("{} ({} on {}{warning})", dir.display(), system.kind, system.device)
}
